//! Bridged connections, servers among the programs, and servers outside.

use std::{
    io::{ErrorKind, Write},
    net::{TcpListener, UdpSocket},
    os::unix::net::UnixListener,
    time::Duration,
};

use ferret_supervisor::{Allowed, Event, Signal};

use crate::driver::Driver;

replays! {
    large_blocking_transfers_complete: "
s, data = connect('ECHO'), os.urandom(3_000_000)
assert s.send(data) == len(data) and s.sendmsg([data[:9], data[9:], b'end']) == len(data) + 3
assert s.recv(2 * len(data) + 3, socket.MSG_WAITALL) == data + data + b'end'";

    socket_timeouts_are_virtual: "
server = socket.create_server(address('PORT')); client = connect('PORT'); accepted = server.accept()
for s in server, client:
    for option in socket.SO_RCVTIMEO, socket.SO_SNDTIMEO: s.setsockopt(socket.SOL_SOCKET, option, bytes(longs(7, 0)))
fails(BlockingIOError, client.recv, 1); at(7)
fails(BlockingIOError, server.accept); at(14)
assert 0 < client.send(bytes(10**7)) < 10**7; at(21)";

    programs_reach_each_other_over_tcp: "
time.sleep(1)
server = socket.create_server(('::', address('PORT')[1]), family=socket.AF_INET6, dualstack_ipv6=True)
s, peer = server.accept(); assert peer[0] == '::ffff:127.0.0.1'
while s.recv(2, socket.MSG_WAITALL): s.send(b'%d' % peer[1])", "
fails(ConnectionRefusedError, connect, 'PORT'); time.sleep(2)
s = connect('PORT'); assert s.getpeername() == address('PORT')
for _ in range(50):
    s.send(b'a'); s.send(b'b'); assert s.recvfrom(9) == (b'%d' % s.getsockname()[1], None)
s.setsockopt(6, socket.TCP_NODELAY, 1); assert s.getsockopt(6, socket.TCP_NODELAY) == 1
at(2)";

    programs_reach_each_other_over_unix_sockets: "
server = socket.create_server('socket', family=socket.AF_UNIX); server.accept()[0].send(b'x')", "
time.sleep(1); s = socket.socket(socket.AF_UNIX); fails(FileNotFoundError, s.connect, 'missing')
s.connect('socket'); assert s.recv(1) == b'x'; at(1)";

    asyncio_runs: "
import asyncio
async def client(n):
    reader, writer = await asyncio.open_connection('localhost', address('ECHO')[1])
    await asyncio.sleep(n); writer.write(b'x'); assert await reader.read(1) == b'x'
async def main(): await asyncio.gather(*map(client, range(5)))
asyncio.run(main()); at(4)";
}

#[test]
#[ignore = "second tier: real processes"]
fn a_program_can_be_killed_right_after_its_write() {
    let mut driver = Driver::new(1);
    let process = driver.python("s = connect('ECHO'); s.send(b'x'); os.mkdir('after')");
    let step = driver.supervisor.step(Duration::ZERO).unwrap();
    assert!(matches!(step.events[..], [Event::Connected { .. }, Event::Readable(_)]), "{step:?}");
    assert_eq!(step.next, Some(Duration::ZERO));
    driver.supervisor.signal(process, Signal::Kill);
    driver.run_until(1).unwrap();
    assert!(!driver.exits[&process].success() && !driver.data.path().join("after").exists());
}

#[test]
#[ignore = "second tier: real processes"]
fn a_connection_has_backpressure_in_both_directions_until_it_is_closed() {
    let mut driver = Driver::new(1);
    let process = driver.python("fails(ConnectionResetError, connect('ECHO').sendall, bytes(10**8))");
    let supervisor = &mut driver.supervisor;
    let Event::Connected { connection, .. } = supervisor.step(Duration::ZERO).unwrap().events[0] else { panic!() };
    assert!((0..10).any(|_| supervisor.step(Duration::ZERO).unwrap().next != Some(Duration::ZERO)));
    let error = (0..10_000).find_map(|_| supervisor.write(connection, &[0; 10_000]).err());
    assert_eq!(error.unwrap().kind(), ErrorKind::WouldBlock);
    supervisor.close(connection);
    driver.finish(process);
}

#[test]
#[ignore = "second tier: real processes"]
#[expect(clippy::disallowed_methods, reason = "the mock server answers in real time")]
fn a_timeout_does_not_expire_while_an_outside_server_answers() {
    for wait in [
        "s.settimeout(60); s.recv(1)",
        "assert epoll.poll(60) == [(s.fileno(), select.EPOLLIN)]",
        "assert select.select([s], [], [], 60)[0]",
        "assert any(time.sleep(0.5) or select.select([s], [], [], 0)[0] for _ in range(100))",
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            std::thread::sleep(Duration::from_millis(200));
            stream.write_all(b"x").unwrap();
        });
        let mut driver = Driver::new(1);
        driver.supervisor.allow_servers(&Allowed { addresses: [address].into(), ..Allowed::default() });
        driver.env.insert("MOCK".into(), address.port().to_string());
        let connect = "s = socket.socket(); epoll = select.epoll(); epoll.register(s, 1); s.connect(address('MOCK'))";
        let process = driver.python(&format!("{connect}; {wait}; time.sleep(3600)"));
        driver.finish(process);
        assert_eq!(driver.supervisor.outside(), [format!("app connected to {address}")]);
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn outside_unix_and_udp_servers_are_named() {
    let mut driver = Driver::new(1);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().canonicalize().unwrap().join("mock");
    let _unix = UnixListener::bind(&path).unwrap();
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = udp.local_addr().unwrap();
    let sockets = [path.clone()].into();
    driver.supervisor.allow_servers(&Allowed { addresses: [address].into(), sockets, ..Allowed::default() });
    driver.env.insert("MOCK".into(), address.port().to_string());
    driver.env.insert("SOCKET".into(), path.display().to_string());
    let process = driver.python(
        "socket.socket(socket.AF_UNIX).connect(os.environ['SOCKET'])
socket.socket(type=socket.SOCK_DGRAM).sendto(b'x', address('MOCK'))",
    );
    driver.finish(process);
    let contacts = [format!("app connected to {}", path.display()), format!("app sent a datagram to {address}")];
    assert_eq!(driver.supervisor.outside(), contacts);
}
