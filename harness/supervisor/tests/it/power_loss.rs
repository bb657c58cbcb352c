//! Unsynced changes, held syncs and power losses.

use std::{collections::BTreeSet, time::Duration};

use ferret_supervisor::{
    ProcessId, Signal,
    internal::{Disk, PageStore, SyncOutcome},
};

use crate::driver::{Driver, setup};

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
