//! Transfers between descriptors, terminals, named pipes, and the audit of parked threads.

use std::{fs::File, io::Write};

use crate::driver::Driver;

replays! {
    sendfile_and_splice_block_only_where_linux_does: "
data = os.urandom(4_000_000); open('a', 'wb').write(data); source = os.open('a', os.O_RDONLY)
copy = os.open('b', os.O_CREAT | os.O_WRONLY)
assert os.sendfile(copy, source, 0, 1 << 30) == os.copy_file_range(source, copy, 1 << 30, 0) == len(data)
(r, w), (r2, w2) = os.pipe(), os.pipe()
fails(BlockingIOError, lambda: os.splice(r, copy, 9, flags=os.SPLICE_F_NONBLOCK))
threading.Timer(0.3, os.write, [w, b'abc']).start()
assert libc.tee(r, w2, 9, 0) == os.splice(r, copy, 9) == 3 and os.read(r2, 9) == b'abc'; at(0.3)
assert os.get_blocking(r) and os.splice(source, w, 9) == 9
assert libc.vmsplice(w, longs(ctypes.cast(data, ctypes.c_void_p).value, 5), 1, 0) == 5
s = connect('ECHO'); assert os.sendfile(s.fileno(), source, 0, 1 << 30) == len(data)
assert os.splice(s.fileno(), w2, 9) == 9 and s.recv(len(data) - 9, socket.MSG_WAITALL) == data[9:]
os.set_blocking(w2, False); threading.Timer(0.3, s.send, [b'x']).start()
assert os.splice(s.fileno(), w2, 9) == 1; at(0.6)";

    terminals_pass_data_echoes_and_signals: "
import termios, tty
master, slave = os.openpty(); epoll = select.epoll(); epoll.register(master, select.EPOLLIN)
threading.Timer(0.2, os.write, [master, b'a\\n']).start()
assert epoll.poll() and os.read(master, 9) == b'a\\r\\n' and os.read(slave, 9) == b'a\\n'; at(0.2)
tty.setraw(slave); mode = termios.tcgetattr(slave); mode[6][termios.VMIN], mode[6][termios.VTIME] = 0, 3
termios.tcsetattr(slave, termios.TCSANOW, mode); assert os.read(slave, 1) == b''; at(0.5)
child, master = os.forkpty()
if not child: time.sleep(99)
time.sleep(0.2); os.close(master); assert os.wait() == (child, signal.SIGHUP); at(0.7)";

    a_named_pipe_wakes_another_command_at_once: "
os.mkfifo('there'); os.mkfifo('back'); pipe = os.open('there', os.O_RDONLY); at(0.3)
assert os.read(pipe, 1) == b'x' and select.select([pipe], [], [])[0] and os.read(pipe, 1) == b''
os.write(os.open('back', os.O_WRONLY), b'y'); at(0.6)", "
time.sleep(0.3); pipe = os.open('there', os.O_WRONLY); os.write(pipe, b'x'); os.close(pipe)
time.sleep(0.3); assert open('back').read() == 'y'; at(0.6)";
}

#[test]
#[ignore = "second tier: real processes"]
fn a_thread_whose_wakeup_was_missed_continues_and_is_reported() {
    let mut driver = Driver::new(1);
    let process = driver.python("os.mkfifo('pipe'); os.read(os.open('pipe', os.O_RDWR), 1); at(1)");
    driver.run_until(0).unwrap();
    File::options().write(true).open(driver.data.path().join("pipe")).unwrap().write_all(b"x").unwrap();
    driver.finish(process);
    let [wakeup] = &driver.supervisor.late_wakeups()[..] else { panic!("one wake-up was late") };
    assert!(wakeup.contains("of `app` waiting in `read`"), "{wakeup}");
}
