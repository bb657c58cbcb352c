//! Threads, child processes, locks, signals and seeds.

use std::{collections::BTreeSet, io::ErrorKind, path::Path, time::Duration};

use ferret_supervisor::Signal;

use crate::driver::{Driver, replay};

replays! {
    children_are_followed_through_fork_vfork_and_exec: "
import subprocess
assert subprocess.check_output('sleep 5; echo a | cat', shell=True).strip() == b'a'; at(5)
print(os.wait4(os.posix_spawnp('sleep', ['sleep', '5'], {}), 0)); at(10)
fails(FileNotFoundError, subprocess.run, ['/missing'])
fails(subprocess.TimeoutExpired, lambda: subprocess.run(['sleep', '99'], timeout=1)); at(11)";

    a_thread_can_execute_a_program: "
threading.Timer(9, print).start(); threading.Timer(1, os.execvp, ['sleep', ['sleep', '1']]).start()
time.sleep(5); assert False";

    a_process_outlives_its_main_thread: "
threading.Timer(1, os._exit, [0]).start(); libc.syscall(SYS_exit, 1)";

    a_process_pool_shares_semaphores: "
import multiprocessing
def work(n): time.sleep(1); return os.getpid()
with multiprocessing.get_context('fork').Pool(3) as pool: print(pool.map(work, range(9), 1))
assert int(time.monotonic() - start) == 3";

    file_locks_block_until_they_are_released: "
a, b = open('a', 'w'), open('b', 'w'); fcntl.flock(a, fcntl.LOCK_EX); fcntl.lockf(b, fcntl.LOCK_EX)
time.sleep(0.3); a.close(); time.sleep(0.3)", "
time.sleep(0.1)
fcntl.flock(open('a', 'w'), fcntl.LOCK_EX); at(0.3)
fcntl.lockf(open('b', 'w'), fcntl.LOCK_EX); at(0.6)";
}

#[test]
#[ignore = "second tier: real processes"]
fn several_processes_share_a_sqlite_database() {
    let script = "
import sqlite3
db = sqlite3.connect('db', isolation_level=None); db.execute('create table if not exists t (n)')
for _ in range(10): print(db.execute('insert into t values (random())').lastrowid)";
    assert_eq!(replay(1, &[script; 3]).matches('\n').count(), 30);
}

#[test]
#[ignore = "second tier: real processes"]
fn the_seed_decides_every_source_of_randomness() {
    let script = "
libc.getauxval.restype = ctypes.c_void_p
print(hash('a'), os.urandom(8).hex(), open('/dev/urandom', 'rb').read(8).hex())
print(ctypes.string_at(libc.getauxval(25), 16).hex())";
    let output = replay(1, &[script]) + &replay(2, &[script]);
    assert_eq!(output.split_whitespace().collect::<BTreeSet<_>>().len(), 8, "{output}");
}

#[test]
#[ignore = "second tier: real processes"]
fn the_seed_decides_the_order_of_threads_also_in_parallel_supervisors() {
    let script = "
server = socket.create_server(address('PORT')); print(os.getpid(), os.getcwd(), id(server))
for n in range(8): threading.Timer(1, print, [n]).start()";
    let [first, same, other] = std::thread::scope(|scope| {
        [1, 1, 2].map(|seed| scope.spawn(move || replay(seed, &[script]))).map(|thread| thread.join().unwrap())
    });
    assert_eq!(first, same);
    assert_ne!(first.split_once('\n').unwrap().1, other.split_once('\n').unwrap().1);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_paused_command_handles_its_signal_after_resuming() {
    let mut driver = Driver::new(1);
    let process = driver.spawn(&["sh", "-c", "trap 'date +%s; exit 0' TERM; sleep 5 & wait"]);
    driver.run_until(1).unwrap();
    driver.supervisor.signal(process, Signal::Pause);
    driver.supervisor.signal(process, Signal::Terminate);
    driver.run_until(50).unwrap();
    driver.now = Duration::from_secs(50);
    driver.supervisor.signal(process, Signal::Resume);
    driver.finish(process);
    driver.supervisor.signal(process, Signal::Kill);
    driver.finish(process);
    assert_eq!(driver.output, "1767225650\n");
    assert!(driver.supervisor.cpu_time() > Duration::ZERO);
}

#[test]
#[ignore = "second tier: real processes"]
fn only_the_main_process_is_asked_to_terminate() {
    let mut driver = Driver::new(1);
    let process = driver.spawn(&["sh", "-c", "trap : TERM; sleep 5; echo $?"]);
    driver.run_until(1).unwrap();
    driver.supervisor.signal(process, Signal::Terminate);
    driver.finish(process);
    assert_eq!(driver.output, "0\n");
}

#[test]
#[ignore = "second tier: real processes"]
fn descendants_end_with_the_main_process() {
    let mut driver = Driver::new(1);
    let process = driver.spawn(&["sh", "-c", "(sleep 2; echo late) & cat; sleep 1; echo end >&2; exit 3"]);
    driver.run_until(10).unwrap();
    assert_eq!((driver.exits[&process].code(), &*driver.output), (Some(3), "end\n"));
}

#[test]
#[ignore = "second tier: real processes"]
fn a_failed_spawn_leaves_the_supervisor_usable() {
    let mut driver = Driver::new(1);
    for (program, folder, kind) in [
        ("no-such-program", "/", ErrorKind::NotFound),
        ("sh", "/no-such-folder", ErrorKind::NotFound),
        ("/dev/null", "/", ErrorKind::PermissionDenied),
    ] {
        let result = driver.supervisor.spawn("app", &[program.into()], &driver.env, Path::new(folder));
        assert_eq!(result.unwrap_err().kind(), kind);
    }
    let process = driver.spawn(&["sh", "-c", ":"]);
    driver.finish(process);
}

#[test]
fn only_the_launcher_of_a_jvm_gets_further_options() {
    let mut driver = Driver::new(1);
    let script = "mkdir bin lib; cp /bin/echo bin/java; bin/java plain; touch lib/libjli.so; bin/java -jar shop.jar";
    let process = driver.spawn(&["sh", "-c", script]);
    driver.finish(process);
    assert_eq!(driver.output, "plain\n-XX:TieredStopAtLevel=1 -XX:-UsePerfData -jar shop.jar\n");
}
