//! The log of system calls and scheduling decisions. It is switched on by a variable, so each test runs in a child.

use std::{env, fs, path::Path, process::Command, sync::Arc, time::Duration};

use ferret_supervisor::{Config, Signal, Supervisor};

use crate::driver::{CHILD, Driver, this_test};

const VARIABLE: &str = "FERRET_SUPERVISOR_LOG";
/// It is in the program's arguments, environment, paths, thread name and buffers.
const SECRET: &str = "hunter2";
/// Uses threads, processes, signals and sockets, and prints what would show a change of the run.
const BUSY_PROGRAM: &str = "
libc.prctl(15, b'hunter2')
print(sorted(os.environ), ctypes.c_long.in_dll(libc, '__libc_stack_end'), id(object()), os.urandom(4))
def work(name):
    for _ in range(20): os.write(1, name); os.getpid()
threads = [threading.Thread(target=work, args=[name]) for name in [b'a', b'b', b'c']]
for thread in threads: thread.start()
for thread in threads: thread.join()
with open('hunter2', 'w') as file: file.write('hunter2'); os.fsync(file.fileno())
fails(FileNotFoundError, os.stat, 'hunter2.missing')
client = connect('ECHO'); client.send(b'hunter2'); client.recv(100)
signal.signal(signal.SIGALRM, lambda *_: print(time.time())); signal.alarm(1); time.sleep(2)
os.system('echo hunter2 | cat')
for _ in range(60000): os.getppid()
print(time.time())
threading.Thread(target=os.execv, args=['/bin/echo', ['echo', 'hunter2']]).start(); time.sleep(9)";

/// In the parent, runs `child` with the log in `folder`, and returns its result. In the child, returns `None`.
fn run_in_child(folder: Option<&Path>, child: fn() -> String) -> Option<String> {
    if env::var_os(CHILD).is_some() {
        println!("<<<{}>>>", child());
        return None;
    }
    let [program, args @ ..] = this_test();
    let mut command = Command::new(program);
    command.args(args).env(CHILD, "log").env_remove(VARIABLE).envs(folder.map(|folder| (VARIABLE, folder)));
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    Some(text.split_once("<<<").unwrap().1.rsplit_once(">>>").unwrap().0.to_owned())
}

fn trace_of_busy_program() -> String {
    let mut driver = Driver::new(7);
    driver.env.insert("PASSWORD".into(), SECRET.into());
    let process = driver.python(BUSY_PROGRAM);
    driver.finish(process);
    driver.trace.join("\n")
}

#[track_caller]
fn assert_has_lines(log: &str, expected: &[&str]) {
    for part in expected {
        assert!(log.contains(part), "the log lacks {part:?}");
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn the_log_repeats_and_has_no_secret_and_does_not_change_the_run() {
    let Some(without_log) = run_in_child(None, trace_of_busy_program) else { return };
    let folder = tempfile::tempdir().unwrap();
    for _ in 0..2 {
        assert_eq!(run_in_child(Some(folder.path()), trace_of_busy_program).unwrap(), without_log);
    }
    let [first, second] =
        ["seed-7-1.log", "seed-7-2.log"].map(|name| fs::read_to_string(folder.path().join(name)).unwrap());
    assert_eq!(first.lines().zip(second.lines()).find(|(one, other)| one != other), None);
    assert_eq!(first.len(), second.len());
    assert!(!first.contains(SECRET));
    let expected = [
        "0.000000 app#1 drawn: 1 of 1 runnable\n",
        "app#1 drawn: turn of ",
        " futex waiters\n",
        "app#2 starts as thread ",
        "app#2 write(1) = 1\n",
        "app#1 getppid() = 1\n",
        "() = No such file or directory (os error 2)\n",
        "app#1 ... fsync(3) = 0\n",
        "recvfrom(3) = 7\n",
        "app#1 receives signal 14\n",
        "() = interrupted by a signal\n",
        "execve() = 0\n",
        "app#1 ends in exit_group(), exit status: 0\n",
    ];
    assert_has_lines(&first, &expected);
}

#[test]
#[ignore = "second tier: real processes"]
fn the_end_of_the_log_shows_where_each_thread_hangs() {
    let hang = || {
        let mut driver = Driver::new(1);
        driver.python("reader, writer = os.pipe(); threading.Timer(99, print).start(); os.read(reader, 1)");
        driver.run_until(5).unwrap();
        String::new()
    };
    let folder = tempfile::tempdir().unwrap();
    let Some(_) = run_in_child(Some(folder.path()), hang) else { return };
    let log = fs::read_to_string(folder.path().join("seed-1-1.log")).unwrap();
    assert_has_lines(&log, &["app#1 read(3) ...\n", "app#1 waits\n", "app#2 waits until 99."]);
    let (_, end) = log.split_once("supervisor ends\n").unwrap();
    assert_has_lines(end, &["app#1 ends in read(3), signal: 9", "app#2 ends in futex(), signal: 9"]);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_signal_between_two_steps_is_logged_with_its_own_time() {
    let pause = || {
        let mut driver = Driver::new(1);
        let process = driver.python("time.sleep(99)");
        driver.run_until(5).unwrap();
        driver.supervisor.set_log_time(Duration::from_secs(7));
        driver.supervisor.signal(process, Signal::Pause);
        String::new()
    };
    let folder = tempfile::tempdir().unwrap();
    let Some(_) = run_in_child(Some(folder.path()), pause) else { return };
    let log = fs::read_to_string(folder.path().join("seed-1-1.log")).unwrap();
    assert_has_lines(&log, &["\n7.000000 app gets Pause\n"]);
}

#[test]
#[ignore = "second tier: real processes"]
fn an_unusable_folder_is_an_error_and_an_empty_variable_is_not() {
    let start = || {
        let data = tempfile::tempdir().unwrap();
        let config = Config { seed: 1, epoch: Duration::ZERO, data: data.path().into(), stop: Arc::default() };
        Supervisor::new(config).map_or_else(|error| error.to_string(), |_| "started".to_owned())
    };
    let Some(result) = run_in_child(Some(Path::new("")), start) else { return };
    assert_eq!(result, "started");
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("file"), "").unwrap();
    for (name, reason) in [("missing", "No such file or directory"), ("file", "Not a directory")] {
        let path = folder.path().join(name);
        let error = run_in_child(Some(&path), start).unwrap();
        assert!(error.contains(&format!("cannot create a log in `{}`: {reason}", path.display())), "{error}");
        assert!(error.contains(VARIABLE), "{error}");
    }
}
