//! Tests of the faults between two processes, with a billing service that calls a payment service.

use super::Shop;

/// Takes the place of the demo's billing: it charges each order over HTTP, and repeats a call that fails.
const BILLING: &str = "import http.client, os, time
from amqp import Channel
MISTAKE = os.environ.get('MISTAKE')
def charge(order):
    server = http.client.HTTPConnection('127.0.0.1', int(os.environ['FERRET_PORT_PAYMENTS']), timeout=1)
    key = {} if MISTAKE == 'no-key' else {'Idempotency-Key': order}
    server.request('POST', '/charges', order, {'Authorization': 'Bearer hunter2hunter2', **key})
    status = server.getresponse().status
    if status != 201: raise OSError(status)
channel = Channel('orders')
channel.consume()
while True:
    tag, order = channel.receive()
    while True:
        try: charge(order); break
        except (OSError, http.client.HTTPException) as error:
            print('failed:', order, repr(error))
            if MISTAKE == 'gives-up': break
            time.sleep(0.2)
    channel.ack(tag)";

const PAYMENTS: &str = "import http.server, os
def note(name, word):
    with open(os.environ['FERRET_DATA'] + '/' + name, 'a+') as file:
        file.seek(0); known = word in file.read().split()
        if name == 'bills' or not known: file.write(word + '\\n')
    return known
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        order = self.rfile.read(int(self.headers['Content-Length'])).decode()
        key = self.headers['Idempotency-Key']
        if not key or not note('keys', key): note('bills', order)
        self.send_response(201); self.send_header('Content-Length', '0'); self.end_headers()
server = http.server.HTTPServer(('127.0.0.1', int(os.environ['FERRET_PORT'])), Handler)
print('listening'); server.serve_forever()";

const HELPER: &str = "[[processes]]\nname = 'payments'\nrole = 'helper'\ncommand = ['python3', '-BS', 'payments.py']
                      restart = 'always'\nready = { output = 'listening' }";
const SECOND_CHARGE: &str = "before = { request = 2, process = 'billing', to = 'payments', name = 'POST /charges' }";

fn shop(rest: &str) -> Shop {
    let shop = Shop::with(&format!("{HELPER}\n{rest}"));
    shop.0.write("billing.py", BILLING);
    shop.0.write("payments.py", PAYMENTS);
    shop.replace("shop.toml", r#""shop.py", "billing""#, "'billing.py'")
}

fn shop_with_steps(steps: &str) -> Shop {
    shop(&format!("[timeline]\nsteps = [{steps}]"))
}

#[test]
#[ignore = "second tier: real processes"]
fn a_lost_reply_repeats_a_charge_without_a_key_and_the_story_shows_it() {
    let shop = shop_with_steps(&format!("{{ {SECOND_CHARGE}, lose-reply = {{}} }}"));
    let output = shop.run("ferret run shop.toml", 0);
    assert!(!output.contains("app-effects"), "{output}");
    shop.expect("MISTAKE=no-key ferret live shop.toml", 100, "order-2 was billed twice");
    shop.expect("MISTAKE=no-key ferret run shop.toml", 100, "POST /charges was repeated without a key");

    let story = &shop.record()["application"]["story"];
    let charges =
        |side: &str| story[side].as_array().unwrap().iter().filter(|it| it["label"] == "POST /charges").count();
    assert_eq!((story["subject"].as_str(), charges("arrows"), charges("without_faults")), (Some("order-2"), 2, 1));
    assert!(shop.result("shop/seed-1/report.html").contains("the reply is lost"));
    shop.run("grep -r hunter2 target/ferret/latest/", 1);
}

#[test]
#[ignore = "second tier: real processes"]
fn an_exploration_finds_a_skipped_charge_without_a_check() {
    let shop =
        shop("[expect]\nfindings.app-effects = 'fail'").replace("shop.toml", r#""shop.py", "check""#, "'-c', ''");
    let output = shop.run("MISTAKE=gives-up ferret explore shop.toml --max-fail 1", 100);
    let cause = "breaks before billing's POST /charges in the handler of orders, the file bills lacks the entry";
    assert!(output.contains(cause), "{output}");
}

#[test]
#[ignore = "second tier: real processes"]
fn an_exploration_cuts_the_power_of_a_mock_only_on_request() {
    let is_spared = |setting| {
        let output = shop(setting).run("ferret explore shop.toml --partition slice:1/100 --jobs 1", 0);
        output.contains("a power loss of payments, because payments is a helper that serves HTTP")
    };
    assert_eq!([is_spared(""), is_spared("faults = true")], [true, false]);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_live_run_says_that_it_did_not_compare_the_writes() {
    let steps = "[timeline]\nsteps = [{ after = { acked = 1 }, reset = { process = 'billing' } }]";
    let shop = shop(&format!("[expect]\nfindings.app-effects = 'warn'\n{steps}"));
    shop.expect("ferret live shop.toml", 0, "app-effects was not checked");
}

#[test]
#[ignore = "second tier: real processes"]
fn the_correct_service_passes_with_an_effect_of_every_fault_of_a_link() {
    let at = |nth: u32| format!("before = {{ request = {nth}, name = 'POST' }}");
    let link = "between = ['payments', 'billing']";
    let steps = [
        format!("{{ {}, lose-request = {{}} }}", at(1)),
        format!("{{ {}, fail-request = {{ error = 'too-many-requests' }} }}", at(2)),
        format!("{{ {}, delay-reply = {{}}, for = '60s' }}", at(3)),
        format!("{{ {}, hold = {{}}, for = '100ms' }}", at(4)),
        format!("{{ {}, link-reset = {{ {link} }} }}", at(5)),
        format!("{{ {}, link-black-hole = {{ {link} }}, for = '100ms' }}", at(6)),
        format!("{{ {}, link-partition = {{ {link} }}, for = '100ms' }}", at(7)),
        format!("{{ {}, link-latency = {{ {link}, add = '20ms' }}, for = '100ms' }}", at(8)),
        format!("{{ {}, link-loss = {{ {link}, share = 0.9 }}, for = '20ms' }}", at(9)),
    ];
    let shop = shop_with_steps(&steps.join(",")).replace("shop.toml", "\"2s\"", "'3s'");
    shop.run("ORDERS=7 ferret run shop.toml", 0);
    let record = shop.record();
    let billing = record["application"]["processes"][1]["output"].to_string();
    for error in ["order-1 ConnectionResetError", "order-1 OSError(429)", "order-1 TimeoutError"] {
        assert!(billing.contains(error), "{error}: {billing}");
    }
    let delay = &record["faults"][2];
    let lasted = delay["ended_ns"].as_u64().unwrap() - delay["began_ns"].as_u64().unwrap();
    assert!(lasted < 2_000_000_000, "the delay ends when the client gives up, not after {lasted} ns");
}

/// Runs `client` beside a server that echoes each connection until its end, and then sends `bye`.
fn run_client(steps: &str, client: &str) {
    let shop = Shop::with(&format!(
        "[[processes]]\nname = 'echo'\nrole = 'helper'\ncommand = ['python3', '-S', 'echo.py']\nready.output = 'up'
         [[processes]]\nname = 'client'\ncommand = ['python3', '-S', 'client.py']
         [[checks]]\nname = 'done'\ncommand = ['sh', '-c', 'test -e $FERRET_DATA/done']
         [timeline]\nsteps = [{steps}]"
    ))
    .without_data();
    shop.0.write(
        "echo.py",
        "import socket, threading
def serve(peer):
    while data := peer.recv(65536): peer.sendall(data)
    peer.sendall(b'bye'); peer.close()
server = socket.create_server(('127.0.0.1', 7000)); print('up')
while True: threading.Thread(target=serve, args=(server.accept()[0],)).start()",
    );
    let prelude = "import os, socket, time
def connect(timeout=None): return socket.create_connection(('127.0.0.1', 7000), timeout)
def fails(kind, call, *args):
    try: call(*args)
    except kind: return
    assert False";
    shop.0.write("client.py", &format!("{prelude}\n{client}\nopen(os.environ['FERRET_DATA'] + '/done', 'w')"));
    shop.replace("shop.toml", "\"2s\"", "'15s'").run("ferret run shop.toml", 0);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_link_without_faults_takes_no_time_changes_no_byte_and_passes_a_half_close() {
    run_client(
        "",
        "data = os.urandom(1 << 20); peer = connect(); began = time.time()
peer.sendall(b'a'); assert peer.recv(1) == b'a' and time.time() - began < 0.001
peer.sendall(data); peer.shutdown(socket.SHUT_WR)
assert peer.makefile('rb').read() == data + b'bye'",
    );
}

#[test]
#[ignore = "second tier: real processes"]
fn a_partition_leaves_a_connect_unanswered_and_fails_only_a_socket_with_keep_alive() {
    run_client(
        "{ at = '1s', link-partition = { between = ['client', 'echo'] }, for = '8s' }",
        "plain, probing = connect(), connect()
probing.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
for option in socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT: probing.setsockopt(6, option, 1)
fails(TimeoutError, probing.recv, 1); fails(TimeoutError, connect, 2)
began = time.time(); plain.send(b'a'); assert plain.recv(1) == b'a' and time.time() - began > 3",
    );
}

#[test]
#[ignore = "second tier: real processes"]
fn latency_delays_each_direction_and_a_killed_server_refuses_connections() {
    run_client(
        "{ at = '1s', link-latency = { between = ['client', 'echo'], add = '300ms' }, for = '2s' },
         { at = '4s', kill = { process = 'echo' }, for = '2s' }",
        "peer = connect(); time.sleep(1.5); began = time.time()
peer.send(b'a'); peer.recv(1); assert 0.59 < time.time() - began < 0.62
assert peer.recv(1) == b''; fails(ConnectionRefusedError, connect)",
    );
}
