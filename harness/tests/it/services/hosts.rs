//! Tests of host names, usual ports, and the faults of name resolution.

use super::Shop;

const SERVER: &str = "
import socket
server = socket.create_server(('0.0.0.0', 8000))
print('listening')
while True: server.accept()[0].sendall(socket.gethostname().encode())";

const CLIENT: &str = "
import socket, time
def addresses(name): return [it[4][0] for it in socket.getaddrinfo(name, 80, type=socket.SOCK_STREAM)]
def answer(host): return socket.create_connection((host, 8000)).recv(99).decode()
def fails(kind, call, *args):
    try: call(*args)
    except kind as error: return error
    raise AssertionError(args)
";

impl Shop {
    /// Adds two servers on one port, and a client that runs `script` after them.
    fn with_client(script: &str, rest: &str) -> Self {
        let shop = Self::with(&format!(
            "[[processes]]\nname = 'api'\ncommand = ['python3', 'server.py']\ncount = 2\nrestart = 'always'\n\
             ready = {{ output = 'listening' }}\n\
             [[processes]]\nname = 'client'\ncommand = ['python3', 'client.py']\ndepends-on = ['api']\n{rest}"
        ));
        shop.0.write("server.py", SERVER);
        shop.0.write("client.py", &format!("{CLIENT}{script}"));
        shop.without_data()
    }

    fn with_broker_at(self, host: &str) -> Self {
        let env = format!("application.env = {{ AMQP_HOST = '{host}', AMQP_PORT = '5672' }}\n[[processes]]");
        self.replace("shop.toml", "[[processes]]", &env)
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn each_process_has_its_own_name_address_and_ports() {
    let script = "
assert socket.gethostname() == socket.getfqdn() == 'client'
assert [answer(host) for host in addresses('api')] == ['api-1', 'api-2'] and answer('web') == 'api-2'
assert answer('localhost').startswith('api-')
assert addresses('rabbitmq') == addresses('n1') + addresses('n2') + addresses('n3')
fails(ConnectionRefusedError, answer, 'traces')
fails(ConnectionRefusedError, answer, 'billing')
own = socket.create_server(('0.0.0.0', 8000)); own.settimeout(1)
socket.create_connection(('localhost', 8000)); own.accept()";
    let shop = Shop::with_client(script, "[hosts]\nweb = ['api-2']\ntraces = []");
    shop.expect("ferret run shop.toml --verify-determinism", 0, "1 of them run twice without a difference");
}

#[test]
#[ignore = "second tier: real processes"]
fn the_usual_port_of_a_node_passes_through_the_proxy_of_its_client() {
    for host in ["rabbitmq", "localhost"] {
        let shop = Shop::with_steps(super::CRASH_AFTER_ACK).replace("shop.py", "0.08", "0.3").with_broker_at(host);
        for verb in super::BOTH {
            shop.expect(&format!("MISTAKE=ack-early ferret {verb} shop.toml"), 100, "billing acked order-2");
        }
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn a_fault_fails_or_changes_a_name_until_it_ends() {
    let script = "
time.sleep(0.75)
assert fails(socket.gaierror, addresses, 'api').errno == socket.EAI_AGAIN and addresses('client') and addresses('n1')
time.sleep(0.5)
assert answer('api') == 'api-2'
time.sleep(0.5)
assert answer('api') == 'api-1'";
    let steps = "[timeline]\nsteps = [\
        { at = '500ms', fail-dns = { process = 'client', host = 'api' }, for = '500ms' }, \
        { at = '1s', change-dns = { process = 'client', host = 'api', to = ['api-2'] }, for = '500ms' }]";
    Shop::with_client(script, steps).expect("ferret run shop.toml --verify-determinism", 0, "without a difference");
    Shop::with_client("time.sleep(2)", steps).expect("ferret run shop.toml", 104, "the process looked up no host name");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_lookup_of_another_name_is_no_effect_of_a_failing_name() {
    let steps =
        "[timeline]\nsteps = [{ at = '500ms', fail-dns = { process = 'client', host = 'api' }, for = '500ms' }]";
    let client = |lookup: &str| Shop::with_client(&format!("time.sleep(0.75)\n{lookup}\ntime.sleep(1)"), steps);
    client("addresses('n1')").expect("ferret run shop.toml", 104, "the process looked up no host name");
    client("fails(socket.gaierror, addresses, 'api')").run("ferret run shop.toml", 0);
}

#[test]
#[ignore = "second tier: real processes"]
fn an_exploration_finds_a_client_that_gives_up_after_a_failed_lookup() {
    let gives_up = "except socket.gaierror:\n            time.sleep(10**6)\n        except OSError as";
    let shop = Shop::with("").with_broker_at("rabbitmq");
    let shop =
        shop.replace("shop.py", "except OSError as", gives_up).replace("shop.py", "import os", "import os, socket");
    shop.expect("ORDERS=2 ferret explore shop.toml", 100, "while no host name resolves");
}

#[test]
#[ignore = "second tier: real processes"]
fn the_port_variables_distinguish_two_servers_with_one_port() {
    let script = "
import os
for number in 1, 1, 2, 2:
    server = socket.create_connection(('127.0.0.1', int(os.environ[f'FERRET_PORT_API_{number}'])))
    assert server.recv(99).decode() == f'api-{number}'";
    let shop = Shop::with_client(script, "").replace("shop.toml", "count = 2", "count = 2\nport = 8000");
    shop.run("ferret run shop.toml", 0);
}
