//! Tests of a test suite that is the load, and gives up at an error.

use super::*;

const SCENARIO: &str = "version = 1
name = 'shop'
run.duration = '20s'
cluster.nodes = 1
processes = [
  { name = 'worker', command = ['python3', 'shop.py', 'worker'], restart = 'always' },
  { name = 'api', command = ['python3', 'shop.py', 'api'], restart = 'always', ready.port = 8000 },
  { name = 'tests', command = ['python3', 'shop.py', 'tests'], role = 'load', depends-on = ['api', 'worker'] },
]
";

/// Each of the two tests places two orders, and waits a second for each bill.
const PROGRAM: &str = r#"
import os, sys, time
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, HTTPServer
from amqp import Channel

mistake = os.environ.get("MISTAKE")
path = os.environ["FERRET_DATA"] + "/bills"
def bills():
    return open(path).read().split() if os.path.exists(path) else []

class Api(BaseHTTPRequestHandler):
    def answer(self, status, text=""):
        self.wfile.write(f"HTTP/1.1 {status} X\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode())
    def do_GET(self):
        self.answer(200, " ".join(bills()))
    def do_POST(self):
        try:
            Channel("orders").publish(self.rfile.read(int(self.headers["Content-Length"])).decode())
        except OSError:
            return self.answer(201 if mistake == "accepts" else 503)
        self.answer(400 if mistake == "refuses" else 201)

def api():
    HTTPServer(("", 8000), Api).serve_forever()

def worker():
    channel = Channel("orders")
    channel.consume()
    channel.socket.settimeout(None)
    while True:
        tag, order = channel.receive()
        if mistake == "ack-early":
            channel.ack(tag)
        if mistake == "twice" or order not in bills():
            with open(path, "a") as file:
                print(order, file=file)
        if mistake != "ack-early":
            channel.ack(tag)

def call(method, body=None):
    connection = HTTPConnection("api", 8000)
    connection.request(method, "/orders", body)
    answer = connection.getresponse()
    assert answer.status < 400
    return answer.read().decode()

def passes(orders):
    try:
        for order in orders:
            call("POST", order)
            time.sleep(1)
            assert order in call("GET")
    except (AssertionError, OSError):
        return False
    return True

def tests():
    sys.exit(not all([passes(["apple", "pear"]), passes(["lemon", "mango"])]))

globals()[sys.argv[1]]()
"#;

fn shop(steps: &str) -> Shop {
    let shop = Shop::with("");
    shop.0.write("shop.toml", &format!("{SCENARIO}timeline.steps = [{steps}]"));
    shop.0.write("shop.py", PROGRAM);
    shop
}

fn assert_passes_after_comparison(shop: &Shop) {
    shop.run("ferret run shop.toml", 0);
    let record = shop.result("shop/seed-1/run.json");
    assert!(record.contains("compared with a run that has the same inputs"), "{record}");
}

#[test]
#[ignore = "second tier: real processes"]
fn an_api_may_refuse_a_request_without_a_confirm_and_must_not_accept_it() {
    let shop = shop("{ before = { published = 1, process = 'api' }, reset.process = 'api' }");
    assert_passes_after_comparison(&shop);
    shop.expect("MISTAKE=accepts ferret run shop.toml", 100, "app-retries");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_request_that_got_an_error_may_count() {
    assert_passes_after_comparison(&shop("{ before = { confirmed = 1, process = 'api' }, reset.process = 'api' }"));
}

#[test]
#[ignore = "second tier: real processes"]
fn an_api_need_not_repeat_the_publish_of_its_last_failed_request() {
    let shop = shop("{ before = { confirmed = 4, process = 'api' }, reset.process = 'api' }");
    assert_passes_after_comparison(&shop);
    assert!(!shop.result("shop/seed-1/run.json").contains("judged before it had finished"));
}

#[test]
#[ignore = "second tier: real processes"]
fn tests_may_give_up_before_the_first_publish() {
    let step = "{ before = { published = 1, process = 'api' }, kill.process = 'api', for = '3s' }";
    assert_passes_after_comparison(&shop(step));
}

#[test]
#[ignore = "second tier: real processes"]
fn a_test_may_give_up_on_late_work_that_is_done_exactly_once() {
    let crash = |moment| {
        shop(&format!("{{ {moment} = {{ acked = 2, process = 'worker' }}, kill.process = 'worker', for = '3s' }}"))
    };
    assert_passes_after_comparison(&crash("before"));
    crash("before").expect("MISTAKE=twice ferret run shop.toml", 100, "app-effects is violated");
    crash("after").expect("MISTAKE=ack-early ferret run shop.toml", 100, "app-effects is violated");
}

#[test]
#[ignore = "second tier: real processes"]
fn tests_that_fail_without_faults_fail_the_run_with_their_request() {
    let shop = shop("{ before = { published = 1, process = 'api' }, reset.process = 'api' }");
    shop.expect("MISTAKE=refuses ferret run shop.toml", 100, "POST /orders to api, which got the answer 400");
}
