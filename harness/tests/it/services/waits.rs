//! Tests of how long a run waits, and of consumers with automatic acks.

use super::Shop;

const WORKER: &str = r#"
import os, select, socket, sqlite3, time
from amqp import Channel, short
BUG = "BUG" in os.environ
db = sqlite3.connect("shop.db", isolation_level=None)
db.execute("create table if not exists jobs (name unique, status)")
def set_status(name, status): db.execute("insert or replace into jobs values (?, ?)", [name, status])
def pause(seconds):
    # Like an event loop, it hides its timer behind a shorter one.
    for _ in range(seconds): select.select([idle], [], [], 1)
idle, peer = socket.socketpair()
channel = Channel("orders")
channel.socket.settimeout(None)
"#;
const AUTOMATIC: &str = r#"channel.call(60, 20, b"\0\0" + short("orders") + short("c") + b"\2\0\0\0\0")"#;

const SCENARIO: &str = r#"
version = 1
name = "shop"
cluster.nodes = 1
run.duration = "2s"
processes = [{ name = "worker", command = ["python3", "worker.py"], restart = "always" }]
load = [{ publish = { queue = "orders", id = "order-{n}" }, body = "order-{n}", count = 3 }]
application.compare-data = "exact"
"#;
const CRASH: &str = "{ after = { delivered = 2, process = 'worker' }, delay = '20ms', kill = { process = 'worker' } }";
const PAUSE: &str = "{ after = { delivered = 2, process = 'worker' }, for = '1s', pause = { process = 'worker' } }";

fn worker(code: &str, step: &str) -> Shop {
    let shop = Shop::with("");
    shop.0.write("shop.toml", &format!("{SCENARIO}timeline.steps = [{step}]"));
    shop.0.write("worker.py", &format!("{WORKER}{}", code.replace("AUTOMATIC", AUTOMATIC)));
    shop
}

fn virtual_seconds(shop: &Shop) -> f64 {
    shop.record()["virtual_seconds"].as_f64().unwrap()
}

#[test]
#[ignore = "second tier: real processes"]
fn automatic_acks_are_a_warning_if_a_sweep_finishes_the_work_and_the_run_needs_no_long_wait() {
    let code = r#"
AUTOMATIC
for (name,) in [] if BUG else db.execute("select name from jobs").fetchall(): set_status(name, "done")
while True:
    name = channel.receive()[1]; set_status(name, "running"); time.sleep(0.05); set_status(name, "done")
"#;
    let shop = worker(code, CRASH);
    shop.expect("ferret run shop.toml", 0, "warning app-acks");
    shop.expect("BUG=1 ferret run shop.toml", 100, "jobs.status of `order-2` is `running`");

    let shop = worker(code, PAUSE);
    shop.run("ferret run shop.toml", 0);
    assert!(virtual_seconds(&shop) < 60.0);
}

#[test]
#[ignore = "second tier: real processes"]
fn automatic_acks_fail_if_the_work_leaves_no_data() {
    let code = "set_status('start', 'done')\nAUTOMATIC\nwhile True: channel.receive(); time.sleep(0.05)";
    worker(code, CRASH).expect("ferret run shop.toml", 100, "app-acks is violated");
}

#[test]
#[ignore = "second tier: real processes"]
fn automatic_acks_in_a_burst_are_a_warning_only_if_each_message_leaves_data() {
    // All three messages wait in the queue when the worker subscribes. With BUG, the second one leaves no data.
    let code = r#"
ORDERS = ["order-1", "order-3"] if BUG else ["order-1", "order-2", "order-3"]
def work(name):
    if name in ORDERS: set_status(name, "running"); time.sleep(0.03); set_status(name, "done")
for name in ORDERS if db.execute("select * from jobs").fetchall() else []: work(name)
time.sleep(0.5)
AUTOMATIC
while True: work(channel.receive()[1])
"#;
    let shop = worker(code, CRASH);
    shop.expect("ferret run shop.toml", 0, "warning app-acks");
    shop.expect("BUG=1 ferret run shop.toml", 100, "app-acks is violated");
}

#[test]
#[ignore = "second tier: real processes"]
fn messages_that_write_nothing_are_excused_only_if_they_merely_wake_a_sweep() {
    // The first message or the sweep does all jobs. With BUG, only the sweep does, and the messages have unseen work.
    let code = r#"
def sweep():
    for name in ["a", "b", "c"]:
        if not db.execute("select * from jobs where name = ?", [name]).fetchall(): set_status(name, "done")
AUTOMATIC
next_sweep = time.monotonic() + 3
while True:
    if select.select([channel.socket], [], [], max(0, next_sweep - time.monotonic()))[0]:
        channel.receive()
        if not BUG: sweep()
    else:
        sweep(); next_sweep += 30
"#;
    let shop = worker(code, CRASH);
    shop.expect("ferret run shop.toml", 0, "warning app-acks");
    shop.expect("BUG=1 ferret run shop.toml", 100, "app-acks is violated");
}

#[test]
#[ignore = "second tier: real processes"]
fn work_that_follows_an_unusual_pause_is_still_compared() {
    let code = r#"
is_restart = db.execute("select * from jobs").fetchall()
AUTOMATIC
for _ in range(1 if is_restart else 3): set_status(channel.receive()[1], "running")
pause(100)
db.execute("update jobs set status = ?", ["lost" if BUG and is_restart else "done"])
time.sleep(1e6)
"#;
    let shop = worker(code, CRASH);
    shop.run("ferret run shop.toml", 0);
    shop.expect("BUG=1 ferret run shop.toml", 100, "(app-effects is violated)");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_late_recovery_job_of_a_restarted_consumer_is_awaited_although_the_data_is_equal() {
    let code = r#"
is_restart = db.execute("select * from jobs").fetchall()
AUTOMATIC
for _ in range(1 if is_restart else 3): set_status(channel.receive()[1], "done")
pause(100)
if BUG and is_restart: set_status("order-1", "done twice")
pause(10000)
"#;
    let shop = worker(code, CRASH);
    shop.run("ferret run shop.toml", 0);
    shop.expect("BUG=1 ferret run shop.toml", 100, "`done twice`");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_periodic_job_gets_as_many_turns_as_without_faults() {
    let code = "AUTOMATIC\nwhile True: set_status(channel.receive()[1], 'done')";
    let clock = "processes = [{ name = 'clock', command = ['python3', 'clock.py'] }, ";
    let shop = worker(code, PAUSE).replace("shop.toml", "processes = [", clock);
    let ticks = "while True:\n    for _ in range(60): select.select([idle], [], [], 1)\n    open('ticks', 'a').write('tick\\n')";
    shop.0.write("clock.py", &format!("import select, socket\nidle, peer = socket.socketpair()\n{ticks}"));
    shop.run("ferret run shop.toml", 0);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_consumer_that_has_lost_its_connection_gets_a_long_wait_only_if_its_job_may_be_long() {
    let code = r#"
channel.consume()
try:
    while True: tag, name = channel.receive(); pause(5); channel.ack(tag)
except Exception: pause(5000)
"#;
    let cut_at = |nth: u32| {
        let step =
            format!("{{ after = {{ delivered = {nth}, process = 'worker' }}, reset = {{ process = 'worker' }} }}");
        let shop = worker(code, &step);
        shop.expect("ferret run shop.toml", 100, "never reconnected");
        virtual_seconds(&shop)
    };
    assert!(cut_at(2) < 400.0);
    // No job has ended, so the run has not seen how long one takes.
    assert!(cut_at(1) > 3_900.0);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_failure_without_faults_says_how_to_explore_despite_it() {
    let shop = worker("channel.consume()\nchannel.receive()\ntime.sleep(1e6)", "");
    let output = shop.run("ferret explore shop.toml", 100);
    assert!(output.contains("app-unacked = \"warn\"") && output.contains("no point was tested"), "{output}");
}
