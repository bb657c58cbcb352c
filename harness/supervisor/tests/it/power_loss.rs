//! Unsynced changes, held syncs and power losses.

use std::{collections::BTreeSet, ffi::OsString, time::Duration};

use ferret_supervisor::{Disk, PageStore, PowerLoss, ProcessId, Signal, SyncOutcome};

use crate::driver::{Driver, IMPORTS, PYTHON, setup};

const FILES: &str = "
def file(name, flags=0): return os.open(name, os.O_RDWR | os.O_CREAT | flags)
def put(name, text, flags=0): fd = file(name, flags); os.write(fd, text); return fd
";

/// Starts a script on a disk that has the file `old`.
fn start(script: &str) -> (Driver, ProcessId) {
    let mut disk = Disk::default();
    disk.add_file("old", 0o644, b"old");
    let mut driver = Driver::with_own_data(1);
    let process = driver.python(&format!("{FILES}{script}"));
    driver.supervisor.import_disk(&disk);
    (driver, process)
}

fn disk_after(script: &str) -> Disk {
    let (mut driver, process) = start(script);
    driver.finish(process);
    driver.supervisor.export_disk().unwrap()
}

/// Returns the disks after power losses at `seconds`, with many seeds.
fn losses(disk: &Disk, seconds: u64) -> impl Iterator<Item = Disk> {
    (0..200).map(move |seed| {
        let mut disk = disk.clone();
        disk.lose_power(seed, setup(1).epoch + Duration::from_secs(seconds));
        disk
    })
}

/// Returns the possible contents of `files`, joined by spaces. A missing file is `-`.
fn outcomes(disk: &Disk, seconds: u64, files: &[&str]) -> Vec<String> {
    let describe = |disk: Disk| {
        let contents = files.iter().map(|file| String::from_utf8_lossy(disk.read(file).unwrap_or(b"-")));
        contents.collect::<Vec<_>>().join(" ")
    };
    Vec::from_iter(losses(disk, seconds).map(describe).collect::<BTreeSet<_>>())
}

#[test]
#[ignore = "second tier: real processes"]
fn a_write_is_durable_after_a_sync_of_its_file() {
    let disk = disk_after(
        "
import mmap
os.fsync(put('fsync', b'a')); os.fdatasync(put('fdatasync', b'b')); put('dsync', b'c', os.O_DSYNC)
os.pwritev(file('flag'), [b'd'], 0, os.RWF_SYNC); mmap.mmap(put('msync', b'e'), 1).flush()
put('unsynced', b'f'); os.fsync(put('other', b'g'))",
    );
    assert_eq!(outcomes(&disk, 1, &["fsync", "fdatasync", "dsync", "flag", "msync"]), ["a b c d e"]);
    assert_eq!(outcomes(&disk, 1, &["unsynced"]), ["", "f"]);
    assert_eq!(outcomes(&disk_after("put('new', b'a'); os.sync()"), 1, &["new"]), ["a"]);
}

#[test]
#[ignore = "second tier: real processes"]
fn entries_are_durable_after_5_seconds_and_writes_after_35() {
    let disk = disk_after("put('new', b'a')");
    assert_eq!(outcomes(&disk, 4, &["new"]), ["", "-", "a"]);
    assert_eq!(outcomes(&disk, 34, &["new"]), ["", "a"]);
    assert_eq!(outcomes(&disk, 36, &["new"]), ["a"]);
}

#[test]
#[ignore = "second tier: real processes"]
fn changes_of_entries_survive_as_a_prefix() {
    let changes = "os.mkdir('a'); os.link('old', 'a/link'); os.unlink('old'); os.rename('a', 'b')\n";
    let files = ["old", "a/link", "b/link"];
    assert_eq!(outcomes(&disk_after(changes), 1, &files), ["- - old", "- old -", "old - -", "old old -"]);
    assert_eq!(outcomes(&disk_after(&format!("{changes}os.fsync(file('other'))")), 1, &files), ["- - old"]);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_file_that_is_rewritten_can_be_empty_and_one_that_is_replaced_cannot() {
    let rewritten = disk_after("put('old', b'newer', os.O_TRUNC)");
    assert_eq!(outcomes(&rewritten, 1, &["old"]), ["", "newer", "old"]);
    assert_eq!(outcomes(&rewritten, 6, &["old"]), ["newer"]);
    let replaced = disk_after("put('next', b'newer'); os.rename('next', 'old')");
    assert_eq!(outcomes(&replaced, 1, &["old"]), ["newer", "old"]);
    let renamed = disk_after("put('next', b'newer'); os.rename('next', 'new')");
    assert_eq!(outcomes(&renamed, 1, &["new"]), ["", "-", "newer"]);
}

#[test]
#[ignore = "second tier: real processes"]
fn overwritten_sectors_are_torn_and_appended_ones_survive_as_a_prefix() {
    let disk = disk_after("fd = put('file', b'a' * 8192); os.fsync(fd); os.pwrite(fd, b'b' * 16384, 0)");
    let sectors = |disk: Disk| {
        let sectors = disk.read("file").unwrap().chunks(4096);
        assert!(sectors.clone().all(|sector| sector == [sector[0]; 4096]));
        sectors.map(|sector| char::from(sector[0])).collect::<String>()
    };
    let seen: BTreeSet<_> = losses(&disk, 1).map(sectors).collect();
    assert!(["aa", "abbb", "babb", "bbbb"].iter().all(|state| seen.contains(*state)), "{seen:?}");
    assert!(seen.iter().all(|state| !state[2..].contains(['a', '\0'])), "{seen:?}");
    let lost: BTreeSet<_> = (0..200).map(|seed| disk.clone().lose_power(seed, setup(1).epoch)).collect();
    assert_eq!(Vec::from_iter(lost), [0, 4096, 8192, 12288, 16384]);
}

#[test]
#[ignore = "second tier: real processes"]
fn an_imported_disk_has_its_links_modes_times_and_unsynced_writes() {
    let status = "print([(it.st_mode, it.st_nlink, it.st_mtime_ns) for it in map(os.lstat, ['a', 'a/b', 'c', 'd'])])";
    let (mut first, process) = start(&format!(
        "os.mkdir('a', 0o700); os.link('old', 'a/b'); os.symlink('a/b', 'c'); os.fsync(file('d')); os.utime('d', (7, 7))
put('c', b'er', os.O_APPEND); {status}"
    ));
    first.finish(process);
    let mut second = Driver::with_own_data(1);
    second.supervisor.import_disk(&first.supervisor.export_disk().unwrap());
    let process = second.python(status);
    second.finish(process);
    assert_eq!(second.output, first.output);
    let disk = second.supervisor.export_disk().unwrap();
    assert_eq!(disk.stored_bytes(), 5);
    assert_eq!(outcomes(&disk, 1, &["old", "a/b"]), ["old old", "older older"]);
    second.supervisor.write_back();
    assert_eq!(outcomes(&second.supervisor.export_disk().unwrap(), 1, &["old"]), ["older"]);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_held_sync_covers_the_writes_before_it_also_in_a_copy() {
    let (mut original, process) = start(
        "
fd = put('old', b'1', os.O_APPEND)
def sync(name, call):
    try: call(); print(name, 'ok')
    except OSError as error: print(name, errno.errorcode[error.errno])
threading.Thread(target=sync, args=['fsync', lambda: os.fsync(fd)]).start()
time.sleep(0.1); sync('write', lambda: put('old', b'2', os.O_APPEND | os.O_SYNC))",
    );
    original.supervisor.hold_syncs(process);
    original.run_until(1).unwrap();
    assert_eq!(original.trace.concat().matches("Synced").count(), 2);
    let copy = original.copier(original.supervisor.snapshot(&PageStore::new(1 << 30)).unwrap());
    let finish = |mut driver: Driver, tickets: [(u64, SyncOutcome); 2]| {
        for (ticket, outcome) in tickets {
            driver.supervisor.finish_sync(process, ticket, outcome);
            driver.run_until(2).unwrap();
        }
        (driver.output, driver.supervisor.export_disk().unwrap())
    };
    let tickets = [(1, SyncOutcome::Failed), (0, SyncOutcome::Done)];
    let (output, disk) = finish(original, tickets);
    assert_eq!(output, "write EIO\nfsync ok\n");
    assert_eq!(outcomes(&disk, 1, &["old"]), ["old1", "old12"]);
    assert_eq!(finish(copy(), tickets), (output, disk));

    let (output, disk) = finish(copy(), [(0, SyncOutcome::Failed), (1, SyncOutcome::Skipped)]);
    assert_eq!(output, "fsync EIO\nwrite ok\n");
    assert_eq!(outcomes(&disk, 1, &["old"]), ["old", "old1", "old12"]);

    let mut killed = copy();
    killed.supervisor.signal(process, Signal::Kill);
    let (output, disk) = finish(killed, [(1, SyncOutcome::Done), (0, SyncOutcome::Done)]);
    assert_eq!(output, "");
    assert_eq!(outcomes(&disk, 1, &["old"]), ["old12"]);
}

#[test]
#[ignore = "second tier: real processes"]
fn an_fsync_is_durable_only_when_it_returns() {
    let (mut driver, process) = start("fd = put('old', b'er', os.O_APPEND); time.sleep(1); os.fsync(fd)");
    while !driver.supervisor.step(driver.now).unwrap().events.contains(&ferret_supervisor::Event::Synced(process)) {
        driver.now += Duration::from_millis(1);
    }
    assert_eq!(outcomes(&driver.supervisor.export_disk().unwrap(), 2, &["old"]), ["old", "older"]);
    driver.finish(process);
    assert_eq!(outcomes(&driver.supervisor.export_disk().unwrap(), 2, &["old"]), ["older"]);
}

#[test]
#[ignore = "second tier: real processes"]
fn tracking_does_not_change_a_run() {
    let script = "
def work(name):
    for count in range(50):
        os.fsync(put(name, b'a' * count, os.O_TRUNC | os.O_DSYNC)); os.rename(name, 'last'); print(name, time.time())
for name in 'abc': threading.Thread(target=work, args=[name]).start()";
    let [untracked, tracked] = [false, true].map(|tracks| {
        let mut driver = Driver::with_own_data(1);
        if tracks {
            driver.supervisor.import_disk(&Disk::default());
        }
        let process = driver.python(&format!("{FILES}{script}"));
        driver.finish(process);
        driver.trace
    });
    assert_eq!(untracked, tracked);
}

/// Runs the named scripts one after the other, each until it sleeps. Only the first runs before tracking begins.
fn machines(seed: u64, scripts: &[(&str, &str)]) -> Driver {
    let mut driver = Driver::with_own_data(1);
    for (index, (name, script)) in scripts.iter().enumerate() {
        let words = [&*PYTHON, "-SBuc", &format!("{IMPORTS}{FILES}{script}\ntime.sleep(99)")].map(OsString::from);
        let folder = driver.supervisor.data_folder().to_owned();
        driver.supervisor.spawn(name, &words, &driver.env, &folder).unwrap();
        driver.run_until(index as u64 + 1).unwrap();
        if index == 0 {
            driver.supervisor.reseed(seed);
            driver.supervisor.track_unsynced(seed);
        }
    }
    assert_eq!(driver.output, "");
    driver
}

fn cut_power(driver: &mut Driver, names: &[&str], files: &[&str]) -> (PowerLoss, String) {
    let loss = driver.supervisor.lose_power(&Vec::from_iter(names.iter().map(|name| name.to_string())));
    let mut disk = driver.supervisor.export_disk().unwrap();
    disk.lose_power(1, Duration::MAX);
    (loss, outcomes(&disk, 0, files).concat())
}

#[test]
#[ignore = "second tier: real processes"]
fn a_power_loss_undoes_only_the_changes_of_its_commands_also_in_a_copy() {
    let changes = "
os.fsync(put('synced', b'yes')); put('synced', b'no', os.O_APPEND); put('old', b'new', os.O_TRUNC)
os.unlink('gone'); os.unlink('link'); os.rename('folder', 'moved'); put('new', b'x'); put('sdk.jsonl', b'{}')
os.close(put('/dev/shm/outside', b'x')); os.rename('/dev/shm/outside', 'target'); os.chmod('synced', 0o400)";
    let set_up = "
os.mkdir('folder'); os.close(put('old', b'old')); os.link('old', 'link')
for name in ('gone', 'folder/file', 'target'): os.close(put(name, b'kept'))";
    let other = "os.fsync(file('own')); put('own', b'unsynced')";
    let original = machines(1, &[("setup", set_up), ("app", changes), ("other", other)]);
    let copy = original.copier(original.supervisor.snapshot(&PageStore::new(1 << 30)).unwrap());
    let check = |mut driver: Driver| {
        let files = ["synced", "old", "link", "gone", "folder/file", "target", "new", "sdk.jsonl", "own"];
        let (loss, contents) = cut_power(&mut driver, &["app"], &files);
        assert_eq!(contents, "yes old old kept kept kept - {} unsynced");
        assert_eq!([loss.bytes, loss.changes], [6, 6]);
        assert_eq!(
            format!("{:?}", driver.supervisor.file_writers().keys()),
            r#"[{"app"}, {"app", "setup"}, {"other"}]"#
        );
        assert_eq!(cut_power(&mut driver, &["other"], &["own"]).1, "");
    };
    check(original);
    check(copy());
}

#[test]
#[ignore = "second tier: real processes"]
fn a_shared_file_loses_its_writes_only_if_all_of_its_users_lose_power() {
    let scripts = [
        ("early", "put('shared', b'old')"),
        ("app", "os.mkdir('folder'); put('shared', b'er', os.O_APPEND); put('own', b'x')"),
        ("late", "os.fsync(put('folder/file', b'kept'))"),
    ];
    let files = ["shared", "own", "folder/file"];
    let (loss, contents) = cut_power(&mut machines(1, &scripts), &["app"], &files);
    assert_eq!(contents, "older - kept");
    assert_eq!(Vec::from_iter(loss.shared_with), ["early"]);
    assert_eq!(cut_power(&mut machines(1, &scripts), &["app", "early"], &files).1, "old - kept");
    // On one machine, the fsync has also committed the creation of `own`.
    assert_eq!(cut_power(&mut machines(1, &scripts), &["app", "late"], &files).1, "older  kept");
}

#[test]
#[ignore = "second tier: real processes"]
fn sqlite_keeps_its_commits_only_if_it_syncs() {
    let rows_after_loss = |seed, pragmas: &str| {
        let open = "import sqlite3; db = sqlite3.connect('db', isolation_level=None)\n";
        let set_up = format!("{open}db.execute('create table rows (text)'); db.close()");
        let insert = format!(
            "{open}db.executescript('{pragmas}')
for _ in range(9): db.execute('insert into rows values (?)', ['x' * 3000])
os._exit(0)"
        );
        let mut driver = machines(seed, &[("setup", &set_up), ("app", &insert)]);
        driver.supervisor.lose_power(&["app".to_owned()]);
        let query =
            "print(*db.execute('select count(*), integrity_check from rows, pragma_integrity_check').fetchone())";
        let check = driver.python(&format!("{open}{query}"));
        driver.finish(check);
        driver.output
    };
    assert!(rows_after_loss(1, "pragma synchronous = off").starts_with("0 "));
    for seed in 1..=4 {
        for mode in ["delete", "wal"] {
            let pragmas = format!("pragma journal_mode = {mode}; pragma synchronous = extra");
            assert_eq!(rows_after_loss(seed, &pragmas), "9 ok\n", "{mode}");
        }
    }
}
