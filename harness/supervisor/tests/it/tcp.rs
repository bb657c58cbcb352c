//! The behavior of TCP that Unix sockets lack. The scripts of `replays!` also pass on Linux's loopback interface.

use std::time::Duration;

use ferret_supervisor::{ConnectionId, Event};

use crate::driver::Driver;

replays! {
    buffers_hold_bytes_however_small_the_writes: "
server = socket.create_server(address('PORT')); a = connect('PORT'); b = server.accept()[0]
for _ in range(1500): a.send(b'12345678')
a.setblocking(False); assert a.send(bytes(10**6)) == 10**6
assert len(b.recv(1_012_000, socket.MSG_WAITALL)) == 1_012_000";

    urgent_data_passes_beside_the_stream: "
server = socket.create_server(address('PORT')); a = connect('PORT'); b = server.accept()[0]
try: socket.socketpair()[0].send(b'!', socket.MSG_OOB)
except OSError as error:
    if error.errno == errno.EOPNOTSUPP: sys.exit() # This kernel's Unix sockets lack it.
a.send(b'x!', socket.MSG_OOB); a.send(b'y')
assert select.select([], [], [b])[2] and b.recv(1, socket.MSG_OOB) == b'!' and b.recv(1) + b.recv(1) == b'xy'";

    a_close_is_a_fin_unless_data_is_lost: "
server = socket.create_server(address('PORT'))
def pair(): return connect('PORT'), server.accept()[0]
def events(s): poll = select.poll(); poll.register(s, select.POLLIN); return poll.poll()[0][1]
a, b = pair(); b.close()
assert events(a) == select.POLLIN and a.recv(1) == b'' and a.send(b'x') == 1
assert events(a) == select.POLLIN | select.POLLHUP | select.POLLERR and a.recv(1) == b''
fails(BrokenPipeError, a.send, b'x'); fails(OSError, a.getpeername)
a, b = pair(); a.send(b'unread'); b.send(b'last'); b.close()
assert a.recv(9) == b'last'; fails(ConnectionResetError, a.recv, 1); assert a.recv(1) == b''
a, b = pair(); b.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack('ii', 1, 0)); b.close()
fails(ConnectionResetError, a.send, b'x'); fails(BrokenPipeError, a.send, b'x')
a, b = pair(); a.shutdown(socket.SHUT_WR); assert b.recv(1) == b''; b.send(b'x'); assert a.recv(1) == b'x'";

    a_nonblocking_connect_reports_its_result_later: "
def start_connect():
    s = socket.socket(); s.setblocking(False); assert s.connect_ex(address('PORT')) == errno.EINPROGRESS
    epoll = select.epoll(); epoll.register(s, select.EPOLLOUT); return s, epoll.poll()[0][1]
s, events = start_connect(); assert events == select.EPOLLOUT | select.EPOLLHUP | select.EPOLLERR
assert [s.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) for _ in 'ab'] == [errno.ECONNREFUSED, 0]
server = socket.create_server(address('PORT')); s, events = start_connect(); assert events == select.EPOLLOUT
assert [s.connect_ex(address('PORT')) for _ in 'ab'] == [0, errno.EISCONN]";

    a_port_is_shared_only_as_linux_allows: "
def bound(ip, option=None):
    s = socket.socket(socket.AF_INET6 if ':' in ip else socket.AF_INET)
    if option: s.setsockopt(socket.SOL_SOCKET, option, 1)
    s.bind((ip, address('PORT')[1])); return s
first = bound('127.0.0.1'); bound('127.0.0.2').close()
for ip in '127.0.0.1', '0.0.0.0', '::': fails(OSError, bound, ip, socket.SO_REUSEADDR)
first.close(); a, b = (bound('0.0.0.0', socket.SO_REUSEADDR) for _ in 'ab')
a.listen(); fails(OSError, b.listen); a.close(); b.close()
group = [bound('127.0.0.1', socket.SO_REUSEPORT) for _ in 'ab']; [s.listen() for s in group]
clients = [connect('PORT') for _ in range(20)]; assert select.select(group, [], [])[0] == group";
}

/// Steps until the threads wait, and returns the connection that the program has begun.
fn next_connection(driver: &mut Driver) -> ConnectionId {
    let step = driver.supervisor.step(driver.now).unwrap();
    driver.reconfigured.extend(step.reconfigured);

    let events = step.events;
    let [Event::Connected { connection, .. }] = events[..] else { panic!("{events:?}") };
    connection
}

#[test]
#[ignore = "second tier: real processes"]
fn the_caller_decides_when_and_how_a_handshake_ends() {
    let mut driver = Driver::new(1);
    let port = driver.supervisor.listen_delayed().unwrap();
    driver.env.insert("NODE".into(), port.to_string());
    let process = driver.python(
        "s = socket.socket(); fails(ConnectionRefusedError, s.connect, address('NODE')); at(1)
s.setblocking(False); assert [s.connect_ex(address('NODE')) for _ in 'ab'] == [errno.EINPROGRESS, errno.EALREADY]
s.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1); s.setsockopt(6, socket.TCP_KEEPIDLE, 30)
assert select.select([s], [s], [])[:2] == ([], [s]); at(2)
s.setblocking(True); fails(TimeoutError, s.recv, 1)",
    );
    let refused = next_connection(&mut driver);
    assert_eq!(driver.supervisor.timeouts(refused).keep_alive, None);
    driver.now = Duration::from_secs(1);
    driver.supervisor.fail(refused, libc::ECONNREFUSED);

    let accepted = next_connection(&mut driver);
    assert_eq!(driver.reconfigured.last(), Some(&accepted));
    let keep_alive = driver.supervisor.timeouts(accepted).keep_alive.unwrap();
    assert_eq!((keep_alive.idle.as_secs(), keep_alive.interval.as_secs(), keep_alive.probes), (30, 75, 9));
    driver.now = Duration::from_secs(2);
    driver.supervisor.accept(accepted);
    driver.run_until(2).unwrap();
    driver.supervisor.fail(accepted, libc::ETIMEDOUT);
    driver.finish(process);
}
