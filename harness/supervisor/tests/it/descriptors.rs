//! The calls that the supervisor answers from what it remembers of descriptors, and their cost.

use std::{
    process::Command,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
};

use ferret_supervisor::{CallCost, CallKind};

use crate::driver::{Driver, replay};

replays! {
    a_number_that_is_used_again_refers_to_its_new_file: "
s = connect('ECHO'); s.send(b'a'); assert s.recv(9) == b'a'
fd = s.detach(); os.close(fd)
r, w = os.pipe(); assert r == fd
os.write(w, b'b'); assert os.read(r, 9) == b'b'
s = connect('ECHO'); os.dup2(s.fileno(), w); os.write(w, b'c')
assert s.recv(9) == b'c' and os.read(r, 9) == b''; at(0)";

    every_way_to_close_a_socket_ends_its_connection_at_once: "
import resource
limit = min(5000, resource.getrlimit(resource.RLIMIT_NOFILE)[1]); resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
def close_high(fd): os.dup2(fd, limit - 1); os.close(fd); time.sleep(0.001); os.close(limit - 1)
listener = socket.create_server(address('PORT'))
for close in [os.close, lambda fd: os.dup2(0, fd), lambda fd: os.closerange(fd, fd + 1), close_high]:
    client = connect('PORT'); server = listener.accept()[0]
    client.send(b'x'); select.select([client], [], [], 0); close(client.detach())
    assert server.recv(9) == b'x' and server.recv(9) == b''
at(0)";

    a_descriptor_blocks_again_after_its_flag_has_changed: "
s = connect('ECHO'); fd = s.fileno(); flags = fcntl.fcntl(fd, fcntl.F_GETFL)
for block in [lambda: s.setblocking(True), lambda: fcntl.fcntl(fd, fcntl.F_SETFL, flags)]:
    s.setblocking(False); fails(BlockingIOError, os.read, fd, 9)
    block(); threading.Timer(0.2, s.send, [b'x']).start(); assert os.read(fd, 9) == b'x'
at(0.4)";

    a_poll_that_times_out_clears_its_old_results: "
r, w = os.pipe()
entries = ctypes.create_string_buffer(struct.pack('ihhihh', -1, 1, 7, r, select.POLLIN, 7), 16)
assert libc.poll(entries, 2, 100) == 0 and struct.unpack('ihhihh', entries) == (-1, 1, 0, r, 1, 0)
os.write(w, b'x')
assert libc.poll(entries, 2, 100) == 1 and struct.unpack('ihhihh', entries) == (-1, 1, 0, r, 1, 1); at(0.1)";

    an_epoll_instance_keeps_the_event_of_a_signal_that_is_already_pending: "
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGURG])
signals = libc.signalfd(-1, longs(1 << signal.SIGURG - 1, *[0] * 15), 0)
epoll = select.epoll(); epoll.register(signals, select.EPOLLIN)
os.kill(os.getpid(), signal.SIGURG); assert epoll.poll(5) and os.read(signals, 128); at(0)
threading.Timer(0.2, os.kill, [os.getpid(), signal.SIGURG]).start(); assert epoll.poll(5); at(0.2)";

    small_and_large_writes_keep_their_order: "
s = connect('ECHO'); parts = [os.urandom(size) for size in (1, 70_000, 5, 200_000, 60_000, 3)]
threading.Thread(target=lambda: [s.sendall(part) for part in parts]).start()
assert s.recv(sum(map(len, parts)), socket.MSG_WAITALL) == b''.join(parts)
assert libc.write(s.fileno(), None, 5) == -1 and ctypes.get_errno() == errno.EFAULT
s.shutdown(socket.SHUT_WR); fails(BrokenPipeError, s.send, b'x')";
}

#[test]
#[ignore = "second tier: real processes"]
fn local_calls_give_the_same_run_as_stops() {
    let script = "
import queue
s = connect('ECHO'); s.setblocking(False); work = queue.Queue(); seen = []
def consume():
    while (item := work.get()) is not None: seen.append((item, time.monotonic_ns()))
threads = [threading.Thread(target=consume) for _ in range(3)]; [thread.start() for thread in threads]
for round in range(900):
    parts = [b'%d' % round, b'', os.urandom(70_000 if round % 300 == 7 else round % 50)]
    left = os.writev(s.fileno(), parts); work.put(round); received = b''
    while len(received) < left:
        try: received += s.recv(left)
        except BlockingIOError: select.select([s], [], [])
    assert received == b''.join(parts)
    if round % 100 == 0:
        fd = s.fileno(); s.close(); fails(OSError, os.writev, fd, parts); s = connect('ECHO'); s.setblocking(False)
[work.put(None) for _ in threads]; [thread.join() for thread in threads]; print(seen)";
    let [(local_calls, without_log), (_, with_log)] = [false, true].map(|has_log| {
        let mut driver = Driver::with_own_data(3);
        driver.supervisor.dedicate();
        if has_log {
            driver.supervisor.begin_log(driver.data.path()).unwrap();
        }
        driver.env.insert("PYTHONHASHSEED".into(), "0".into());
        let process = driver.python(script);
        driver.finish(process);
        (driver.supervisor.call_cost(CallKind::Local).calls, driver.trace)
    });
    assert!(without_log == with_log);

    // Only the C library's code for x86-64 is patched.
    assert!(local_calls > 1_000 || !cfg!(all(target_arch = "x86_64", target_env = "gnu")), "{local_calls}");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_fork_on_another_thread_does_not_delay_a_close() {
    let script = "
for _ in range(1500):
    r, w = os.pipe(); select.select([], [w], [], 0); os.close(w)
    assert select.select([r], [], [], 0)[0]; os.close(r)";
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Relaxed) {
                Command::new("true").status().unwrap();
            }
        });
        let run = scope.spawn(|| replay(1, &[script])).join();
        is_over.store(true, Relaxed);
        run.unwrap();
    });
}

/// Returns the further cost of 100 more executions of `statement`.
fn cost_of(statement: &str, kind: CallKind) -> [u64; 3] {
    let [few, many] = [10, 110].map(|rounds| {
        let prepare = "s = connect('ECHO'); s.setblocking(False); epoll = select.epoll(); word = ctypes.c_int()";
        let mut driver = Driver::new(1);
        let process = driver.python(&format!("{prepare}\nfor _ in range({rounds:3}): {statement}"));
        driver.finish(process);
        let CallCost { calls, effort, .. } = driver.supervisor.call_cost(kind);
        [calls, effort.stops, effort.own_calls]
    });
    std::array::from_fn(|index| many[index] - few[index])
}

#[test]
#[ignore = "second tier: real processes"]
#[cfg(target_arch = "x86_64")]
fn a_frequent_call_costs_one_stop_and_few_calls() {
    // A stop takes three calls: to continue, to wait, and to read the registers. An answer takes one more.
    assert_eq!(cost_of("libc.syscall(SYS_futex, ctypes.byref(word), 129, 1)", CallKind::Futex), [100, 100, 400]);
    assert_eq!(cost_of("epoll.poll(0)", CallKind::Poll), [100, 100, 500]);
    assert_eq!(cost_of("os.write(1, b'x')", CallKind::Transfer), [100, 100, 500]);

    // A read that ends its turn needs a second stop.
    let [calls, stops, own_calls] = cost_of("fails(BlockingIOError, s.recv, 9)", CallKind::Transfer);
    assert!(calls == 100 && stops < 110 && own_calls < 320, "{calls} {stops} {own_calls}");
}
