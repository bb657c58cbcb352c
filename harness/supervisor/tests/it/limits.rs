//! Programs that cannot run in virtual time, restricted systems, and cleanup.

use std::{
    env,
    fs::File,
    io::{self, BufRead, BufReader},
    process::{Command, Stdio},
    sync::atomic::Ordering::Relaxed,
    time::Duration,
};

use ferret_supervisor::{Error, Event, check_support};

use crate::driver::{CHILD, Driver, this_test};

/// Leaves a detached grandchild that holds a lock.
const HOLD_LOCK: &str = "
file = open(os.environ.get('SUPERVISOR_TEST_CHILD', 'lock'), 'w'); fcntl.flock(file, fcntl.LOCK_EX)
if not os.fork():
    os.setsid()
    if os.fork(): os._exit(0)
threading.Timer(99, print).start()";

#[track_caller]
fn assert_fails(script: &str, expected: &str) {
    let mut driver = Driver::new(1);
    driver.python(&format!("libc.prctl(15, b'worker')\n{script}"));
    let error = driver.run_until(10).unwrap_err();
    for part in ["process `app`", "(worker)", expected] {
        assert!(error.to_string().contains(part), "{error}");
    }
    assert_eq!(driver.run_until(10), Err(error));
}

/// Runs `test` in a child process in which a call fails with `EPERM` if its first argument has a bit of the mask.
fn with_refused(calls_and_masks: &[(i64, i32)], test: fn()) {
    if env::var_os(CHILD).is_some() {
        return test();
    }
    let script = format!(
        "import ctypes, os, struct, sys
rules = []
for call, mask in {calls_and_masks:?}:
    rules += [(0x20, 0, 0, 0), (0x15, 0, 3, call), (0x20, 0, 0, 16), (0x45, 0, 1, mask), (6, 0, 0, 0x50001)]
rules.append((6, 0, 0, 0x7fff0000))
code = ctypes.create_string_buffer(b''.join(struct.pack('HBBi', *rule) for rule in rules))
prctl = ctypes.CDLL(None).prctl
assert prctl(38, 1, 0, 0, 0) == prctl(22, 2, struct.pack('HP', len(rules), ctypes.addressof(code))) == 0
os.execv(sys.argv[1], sys.argv[1:])"
    );
    let output = Command::new("python3").args(["-c", &script]).args(this_test()).env(CHILD, "lock").output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_busy_loop_is_an_error() {
    assert_fails("n = 0\nwhile True: n += 1", "busy loop: it used 10 s of CPU time after its last call, `prctl`");
    assert_fails("function(arm(0x14000000) if ARM else b'\\xeb\\xfe', None)()", "no other thread has ended within 2 s");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_waiting_loop_with_a_counter_is_preempted_with_a_caveat() {
    let mut driver = Driver::new(1);
    let process =
        driver.python("done = []; n = 0; threading.Timer(0.01, done.append, [1]).start()\nwhile not done: n += 1");
    driver.finish(process);
    assert_eq!(driver.supervisor.caveats(), ["app was preempted after 2.5 s of CPU time without a system call"]);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_lock_that_a_preempted_loop_releases_goes_to_the_waiting_thread() {
    // The machine code counts in a register until the byte is set.
    let script = r"
code = arm(0x91000442, 0x39400001, 0x34ffffc1, 0xd65f03c0) if ARM else b'\x48\xff\xc0\x80\x3f\x00\x74\xf8\xc3'
lock = threading.Lock(); is_awaited = ctypes.c_ubyte()
def wait():
    is_awaited.value = 1
    lock.acquire()
lock.acquire()
threading.Timer(0.01, wait).start()
function(code, None, ctypes.c_void_p)(ctypes.byref(is_awaited))
lock.release()
print(lock.acquire(blocking=False), flush=True)
os._exit(0)";
    let mut driver = Driver::new(1);
    let process = driver.python(script);
    driver.finish(process);
    assert_eq!(driver.output.trim(), "False");
}

#[test]
#[ignore = "second tier: real processes"]
fn the_seed_alone_decides_where_a_spinning_thread_stops() {
    // The machine code stores the numbers 1 to 200 in turn, and jumps back to its start.
    let script = r"
if ARM:
    stores = b''.join(arm(0x52800001 | number << 5, 0x39000001) for number in range(1, 201))
    jump = arm(0x18000000 - len(stores) // 4)
else:
    stores = b''.join(b'\xc6\x07' + bytes([number]) for number in range(1, 201))
    jump = b'\xe9' + (-len(stores) - 5).to_bytes(4, 'little', signed=True)
stored = ctypes.c_ubyte()
def watch():
    for _ in range(4): time.sleep(0.1); print(stored.value, flush=True)
    os._exit(0)
threading.Thread(target=watch).start()
function(stores + jump, None, ctypes.c_void_p)(ctypes.byref(stored))";
    let [first, second] = [1, 1].map(|seed| {
        let mut driver = Driver::new(seed);
        let process = driver.python(script);
        driver.finish(process);
        assert!(driver.supervisor.caveats().is_empty());
        driver.output.clone()
    });
    assert_eq!(first, second);
    assert_ne!(first.lines().min(), first.lines().max());
}

#[test]
#[ignore = "second tier: real processes"]
fn a_computation_is_not_preempted() {
    // The machine code counts in memory. On x86-64, only its flags change.
    let script = r"
code = arm(0xb9400001, 0x71000421, 0xb9000001, 0x54ffffa1, 0xd65f03c0) if ARM else b'\xff\x0f\x75\xfc\xc3'
count_down = function(code, None, ctypes.c_void_p)
began = time.monotonic()
count_down(ctypes.byref(ctypes.c_uint(100_000_000)))
print(time.monotonic() - began < 0.001)";
    let mut driver = Driver::new(1);
    let process = driver.python(&format!("time.sleep(1){script}"));
    driver.finish(process);
    assert_eq!(driver.output.trim(), "True");
}

#[test]
#[ignore = "second tier: real processes"]
fn unsupported_calls_are_named() {
    assert_fails("libc.ptrace(0, 0, 0, 0)", "`ptrace`");
    assert_fails("os.kill(os.getpid(), signal.SIGSTOP)", "job control");
    assert_fails("libc.syscall(SYS_futex, longs(0), 6, 0, None)", "priority-inheritance");
    let folder = tempfile::tempdir().unwrap();
    let pipe = folder.path().join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    assert_fails(&format!("open({pipe:?})"), "blocked in `openat`");
}

#[test]
#[ignore = "second tier: real processes"]
fn the_stop_flag_interrupts_a_busy_program() {
    let mut driver = Driver::new(1);
    driver.spawn(&["sh", "-c", ": >started; while :; do :; done"]);
    let stop = driver.stop.clone();
    let started = driver.data.path().join("started");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !started.exists() {
                std::thread::yield_now();
            }
            stop.store(true, Relaxed);
        });
        assert_eq!(driver.run_until(1), Err(Error::Stopped));
    });
}

#[test]
#[ignore = "second tier: real processes"]
fn a_step_returns_a_bounded_amount_of_output() {
    let mut driver = Driver::new(1);
    driver.python("while True: os.write(1, bytes(10**7))");
    for _ in 0..100 {
        let step = driver.supervisor.step(Duration::ZERO).unwrap();
        assert!(matches!(&step.events[..], [Event::Output(_, bytes)] if bytes.len() < 400_000));
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn only_changes_outside_the_data_folder_are_caveats() {
    let mut driver = Driver::new(1);
    let other = tempfile::tempdir().unwrap();
    let other = other.path().display();
    let process = driver.spawn(&["sh", "-c", &format!(": >a >/dev/null >$TMPDIR/b >{other}/c")]);
    driver.finish(process);
    assert!(driver.data.path().join("a").exists());
    assert_eq!(driver.supervisor.caveats(), [format!("app changed files outside the data folder, in {other}")]);
}

#[test]
#[ignore = "second tier: real processes"]
fn dropping_the_supervisor_leaves_no_process() {
    let mut driver = Driver::new(1);
    driver.python(HOLD_LOCK);
    driver.run_until(1).unwrap();
    let lock = File::open(driver.data.path().join("lock")).unwrap();
    assert!(lock.try_lock().is_err());
    drop(driver);
    assert!(lock.try_lock().is_ok());
    assert_eq!(std::fs::read_to_string("/proc/thread-self/children").unwrap_or_default(), "");
}

#[test]
#[ignore = "second tier: real processes"]
fn killing_the_supervisor_leaves_no_process() {
    if env::var_os(CHILD).is_some() {
        let mut driver = Driver::new(1);
        driver.python(HOLD_LOCK);
        driver.run_until(1).unwrap();
        println!("locked");
        io::stdin().lines().next();
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let [program, args @ ..] = this_test();
    let path = folder.path().join("lock");
    let mut command = Command::new(program);
    command.args(args).env(CHILD, &path).env("TMPDIR", folder.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    assert!(BufReader::new(child.stdout.take().unwrap()).lines().any(|line| line.unwrap().ends_with("locked")));
    let lock = File::open(path).unwrap();
    assert!(lock.try_lock().is_err());
    child.kill().unwrap();
    child.wait().unwrap();
    lock.lock().unwrap();
}

#[test]
#[ignore = "second tier: real processes"]
fn programs_run_with_caveats_where_namespaces_are_refused() {
    with_refused(&[(libc::SYS_clone, libc::CLONE_NEWPID), (libc::SYS_personality, -1)], || {
        dropping_the_supervisor_leaves_no_process();
        let mut driver = Driver::new(1);
        let process = driver.python("s = connect('ECHO'); s.send(b'x'); s.recv(1); os.system('sleep 9'); at(9)");
        driver.finish(process);
        let caveats = driver.supervisor.caveats().join("\n");
        assert!(caveats.contains("no pid namespace") && caveats.contains("address randomisation"), "{caveats}");
    });
}

#[test]
#[ignore = "second tier: real processes"]
fn the_probe_reports_that_ptrace_is_refused() {
    with_refused(&[(libc::SYS_ptrace, -1)], || {
        assert!(check_support().unwrap_err().to_string().contains("not allow ptrace"))
    });
}

#[test]
#[ignore = "second tier: real processes"]
fn the_probe_reports_that_seccomp_is_refused() {
    with_refused(&[(libc::SYS_seccomp, -1)], || {
        assert!(check_support().unwrap_err().to_string().contains("not allow seccomp"))
    });
}
