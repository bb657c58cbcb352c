//! A stall of one command's disk.

use std::time::Duration;

use ferret_supervisor::{PageStore, ProcessId, Signal};

use crate::driver::Driver;

/// Each action runs in its own thread at 2 s, and must end at the given time.
const ACTIONS: &str = "
import tempfile, warnings
warnings.simplefilter('ignore') # Since 3.12, Python warns of a fork beside threads.
def file(name): return os.open(name, os.O_RDWR | os.O_CREAT)
fd, shared, memory, pipe = file('open'), file('/dev/shm/shared'), os.memfd_create('m'), os.pipe()
for name in ('old', 'gone', 'long', 'dated'): os.close(file(name))
folder, scratch = os.open('.', os.O_RDONLY), tempfile.TemporaryFile()
def in_child():
    pid = os.fork()
    if pid == 0: os.write(fd, b'c'); os._exit(0)
    os.waitpid(pid, 0)
def echo(): peer = connect('ECHO'); peer.send(b'x'); peer.recv(1)
waiting = [
    lambda: os.write(fd, b'x'), lambda: os.pwrite(fd, b'x', 9), lambda: os.writev(fd, [b'x']), lambda: os.fsync(fd),
    lambda: os.fdatasync(fd), lambda: os.fsync(folder), lambda: file('new'), lambda: os.open('open', os.O_WRONLY),
    lambda: os.rename('old', 'renamed'), lambda: os.unlink('gone'), lambda: os.mkdir('folder'),
    lambda: os.truncate('long', 5), lambda: os.utime('dated'), lambda: os.write(scratch.fileno(), b'x'), in_child,
]
continuing = [
    lambda: open('open').read(), lambda: os.listdir('.'), lambda: os.write(1, b'alive\\n'), echo,
    lambda: os.write(pipe[1], b'x'), lambda: os.write(shared, b'x'), lambda: file('/dev/shm/other'),
    lambda: os.write(memory, b'x'), lambda: os.write(os.open('/dev/null', os.O_WRONLY), b'x'),
]
ends = {}
def act(action): time.sleep(2); action(); ends[action] = round(time.monotonic() - start)
threads = [threading.Thread(target=act, args=[action]) for action in waiting + continuing]
for thread in threads: thread.start()
for thread in threads: thread.join()
print({ends[action] for action in waiting}, {ends[action] for action in continuing})";

/// Runs until 10 s, with a stall from 1 s on.
fn stall(driver: &mut Driver, process: ProcessId) {
    driver.run_until(1).unwrap();
    driver.supervisor.set_disk_stalled(process, true);
    driver.run_until(10).unwrap();
    driver.now = Duration::from_secs(10);
}

#[test]
#[ignore = "second tier: real processes"]
fn only_changes_of_files_wait_for_a_stalled_disk_also_in_a_copy() {
    let mut original = Driver::with_own_data(1);
    let process = original.python(ACTIONS);
    let other = original.python("time.sleep(2); open('other', 'w').write('x'); at(2)");
    stall(&mut original, process);
    assert!(original.exits[&other].success(), "{}", original.output);
    let copy = original.copier(original.supervisor.snapshot(&PageStore::new(1 << 30)).unwrap());
    let finish = |mut driver: Driver| {
        assert_eq!(driver.supervisor.stalled_calls(process), 15);
        driver.supervisor.set_disk_stalled(process, false);
        driver.finish(process);
        assert_eq!(driver.output, "alive\n{10} {2}\n");
        assert_eq!(driver.supervisor.late_wakeups(), [""; 0]);
        driver.trace
    };
    assert_eq!(finish(original), finish(copy()));
}

#[test]
#[ignore = "second tier: real processes"]
fn a_signal_handler_waits_for_a_stalled_write_and_a_kill_does_not() {
    let script = "
signal.signal(signal.SIGTERM, lambda *_: print('handled'))
fd = os.open('file', os.O_WRONLY | os.O_CREAT); time.sleep(2); print(os.write(fd, b'abc'), os.fstat(fd).st_size)";
    let signalled = |signal| {
        let mut driver = Driver::new(1);
        let process = driver.python(script);
        stall(&mut driver, process);
        driver.supervisor.signal(process, signal);
        driver.run_until(20).unwrap();
        assert_eq!(driver.output, "");
        assert_eq!(driver.exits.contains_key(&process), signal == Signal::Kill);
        driver.supervisor.set_disk_stalled(process, false);
        driver.run_until(30).unwrap();
        driver.output
    };
    assert_eq!(signalled(Signal::Terminate), "handled\n3 3\n");
    assert_eq!(signalled(Signal::Kill), "");
}
