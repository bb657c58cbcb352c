//! Tests of what a process's socket sees of a node that is down, in virtual time.

use super::Shop;

/// Runs `script` as a further process, with `steps` as the timeline. It has `connect()`, which dials n1.
fn run_probe(steps: &str, script: &str) {
    let shop = Shop::with(&format!(
        "[[processes]]\nname = 'probe'\nrole = 'helper'\ncommand = ['python3', '-S', 'probe.py']
         [[checks]]\nname = 'probed'\ncommand = ['sh', '-c', 'test -e $FERRET_DATA/probed']
         [timeline]\nsteps = [{steps}]"
    ));
    let shop = shop.replace("shop.toml", "\"2s\"", "'15s'").without_data();
    let prelude = "import amqp, os, select, socket, time
def connect(): return socket.create_connection(('127.0.0.1', int(os.environ['AMQP_PORT'])), 2)
def fails(kind, call, *args):
    try: call(*args)
    except kind: return
    assert False";
    let ending = "open(os.environ['FERRET_DATA'] + '/probed', 'w'); time.sleep(999)";
    shop.0.write("probe.py", &format!("{prelude}\n{script}\n{ending}"));
    shop.run("ferret run shop.toml", 0);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_killed_node_refuses_connections() {
    run_probe(
        "{ at = '2s', kill = { node = 'n1' }, for = '2s' }",
        "connect().close(); time.sleep(3); fails(ConnectionRefusedError, connect); time.sleep(3); connect().close()",
    );
}

#[test]
#[ignore = "second tier: real processes"]
fn only_a_socket_with_keep_alive_notices_a_power_loss() {
    run_probe(
        "{ at = '2s', power-loss = { node = 'n1' }, for = '8s' }",
        "plain, probing = amqp.Channel('orders').socket, amqp.Channel('orders').socket
probing.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1); probing.settimeout(None)
for option in socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT: probing.setsockopt(6, option, 1)
fails(TimeoutError, probing.recv, 1); fails(TimeoutError, connect)
assert not select.select([plain], [], [], 8)[0]
plain.send(b'\\x08\\0\\0\\0\\0\\0\\0\\xce'); fails(ConnectionResetError, plain.recv, 1)",
    );
}
