//! Tests of the comparison of a run's data with that of runs without faults. No scenario here has a check.

use super::Shop;

const WORKER: &str = r#"
import json, os, sqlite3, subprocess, threading, time, uuid
from urllib.request import Request, urlopen
from amqp import Channel
BUG = "BUG" in os.environ
db = sqlite3.connect("shop.db", isolation_level=None, check_same_thread=False)
SETUP
channel = Channel("orders")
channel.consume()
while True:
    tag, order = channel.receive()
    HANDLER
    channel.ack(tag)
"#;

/// The worker handles its second order twice.
const SCENARIO: &str = r#"
version = 1
name = "shop"
cluster.nodes = 1
run.duration = "2s"
expect.findings.app-effects = "fail"
timeline.steps = [{ before = { acked = 2, process = "worker" }, kill = { process = "worker" } }]
processes = [{ name = "worker", command = ["python3", "worker.py"], restart = "always" }]
load = [{ publish = { queue = "orders", id = "order-{n}" }, body = "order-{n}", count = 3 }]
[application]
"#;

const BILLS: &str = r#"db.execute(f"create table if not exists bills (id integer primary key, ref {'' if BUG else 'unique'}, code, at, api_token)")"#;
const ADD_BILL: &str = "db.execute('insert or ignore into bills values (null, ?, ?, ?, ?)', \
                        (order, '<i>' + str(uuid.uuid4()), time.time(), 'hunter' + '22'))";

const EXACT: &str = "compare-data = 'exact'\n";
const LENIENT: &str = "compare-data = 'lenient'\n";

fn worker(setup: &str, handler: &str, rest: &str) -> Shop {
    let shop = Shop::with("");
    shop.0.write("shop.toml", &format!("{SCENARIO}{rest}"));
    shop.0.write("worker.py", &WORKER.replace("SETUP", setup).replace("HANDLER", handler));
    shop
}

#[test]
#[ignore = "second tier: real processes"]
fn a_repeated_row_fails_although_its_id_and_time_vary_and_the_report_shows_it_as_text() {
    let shop = worker(BILLS, ADD_BILL, "");
    shop.run("ferret run shop.toml --seeds 1..2", 0);
    let output = shop.run("BUG=1 ferret run shop.toml --out out", 100);
    assert!(output.contains("`order-2`") && output.contains("2 times") && !output.contains("hunter22"), "{output}");

    let report = shop.0.read("out/shop/seed-1/report.html");
    assert!(report.contains("What is wrong with the data") && report.contains("&lt;i&gt;"));
    shop.run("grep -r hunter22 out", 1);
}

#[test]
#[ignore = "second tier: real processes"]
fn the_printed_line_accepts_repeated_work_and_missing_work_still_fails() {
    let line = r#"may-repeat = ["shop.db:bills"]"#;
    worker(BILLS, ADD_BILL, "").expect("BUG=1 ferret explore shop.toml --max-fail 1", 100, line);
    worker(BILLS, ADD_BILL, line).run("BUG=1 ferret run shop.toml", 0);

    let acks_early = worker(BILLS, &format!("channel.ack(tag); time.sleep(0.01); {ADD_BILL}; continue"), line);
    acks_early.replace("shop.toml", "before =", "after =").expect("ferret run shop.toml", 100, "lacks the row");
}

#[test]
#[ignore = "second tier: real processes"]
fn bookkeeping_fails_until_the_printed_block_is_added() {
    let setup = "db.execute('create table if not exists jobs (ref unique, attempts)')";
    let handler =
        "db.execute('insert into jobs values (?, 1) on conflict do update set attempts = attempts + 1', [order])";
    worker(setup, handler, LENIENT).expect(
        "ferret run shop.toml",
        0,
        "jobs.attempts of `order-2` is 2; without faults it is 1",
    );

    let shop = worker(setup, handler, "").replace("shop.toml", "expect.findings.app-effects = \"fail\"", "");
    shop.expect("ferret run shop.toml", 100, r#"# probably bookkeeping "shop.db:jobs.attempts","#);
    shop.run(
        "ferret run shop.toml | sed -n '/^ignore-data/,/^]/p' > block; cat block >> shop.toml; ferret run shop.toml",
        0,
    );
}

#[test]
#[ignore = "second tier: real processes"]
fn a_run_in_real_time_says_that_it_has_read_no_data() {
    let shop = worker(BILLS, ADD_BILL, "").replace("shop.toml", "expect.findings.app-effects = \"fail\"", "");
    shop.expect("ferret live shop.toml", 0, "no data was read");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_minute_that_is_added_twice_fails_and_a_later_write_does_not() {
    let setup = "db.execute('create table if not exists leases (ref unique, until)')";
    let handler = "db.execute('insert into leases values (?1, ?2 + 60) on conflict do update set until = ' \
                   + ('until + 60' if BUG else '?2 + 60'), [order, time.time()])";
    let shop = worker(setup, handler, EXACT);
    shop.run("ferret run shop.toml", 0);
    shop.expect("BUG=1 ferret run shop.toml", 100, "leases.until of `order-2` is 17672257");
}

#[test]
#[ignore = "second tier: needs PostgreSQL"]
fn a_gap_in_a_sequence_passes_and_the_same_gap_in_a_counter_fails() {
    let insert = "subprocess.run(['psql', 'postgres://postgres@db', '-c', f\"update counter set n = n + 1 where {BUG} or not \
                  exists (select from bills where ref = '{order}'); insert into bills (ref, number) select '{order}', n \
                  from counter on conflict do nothing\"], check=True)";
    let rest = "compare-data = 'exact'\nignore-data = ['db:counter']\n[services]\ndb = { kind = 'postgres', init = ['a.sql'] }";
    let shop = worker("", insert, rest);
    shop.0.write(
        "a.sql",
        "create table bills (id serial, ref text unique, number int); create table counter as select 0 n;",
    );
    shop.run("ferret run shop.toml", 0);
    shop.expect("BUG=1 ferret run shop.toml", 100, "bills.number of `order-3` is 4; without faults it is 3");
}

#[test]
#[ignore = "second tier: real processes"]
fn the_order_of_lines_does_not_count_and_their_number_does() {
    let setup = "done = lambda: open('lines').read().split() if os.path.exists('lines') else []";
    let handler = "lines = done() + [order]; open('lines', 'w').write('\\n'.join(lines if BUG else sorted(set(lines), \
                   reverse=lines.count('order-2') > 1 or lines[0] != 'order-1')))";
    let shop = worker(setup, handler, EXACT);
    shop.run("ferret run shop.toml", 0);
    shop.expect("BUG=1 ferret run shop.toml", 100, "has the entry `order-2` 2 times");
}

#[test]
#[ignore = "second tier: real processes"]
fn reading_the_data_changes_no_trace() {
    let trace = |shop: Shop| shop.run("ferret run shop.toml | grep -o 'trace [0-9a-f]*'", 0);
    let without = worker(BILLS, ADD_BILL, "").replace("shop.toml", "\"fail\"", "\"off\"");
    assert_eq!(trace(worker(BILLS, ADD_BILL, "")), trace(without));
}

#[test]
#[ignore = "second tier: real processes"]
fn a_stub_counts_one_call_for_each_idempotency_key() {
    let charge = "urlopen(Request('http://pay/charges', order.encode(), {'Idempotency-Key': str(uuid.uuid4()) if BUG else order}))";
    let shop = worker("", charge, "[services]\npay = { kind = 'http', port = 80 }");
    shop.run("ferret run shop.toml", 0);
    shop.expect("BUG=1 ferret run shop.toml", 100, "POST /charges to pay took effect 2 times");
}

#[test]
#[ignore = "second tier: needs PostgreSQL"]
fn with_postgres_a_wrong_value_among_large_seed_data_is_found() {
    let credit = "subprocess.run(['psql', 'postgres://postgres@db', '-c', f\"update accounts set balance = balance + 10, \
                  last = '{order}' where id = 7 and (last < '{order}' or {BUG})\"], check=True)";
    let shop = worker("", credit, "[services]\ndb = { kind = 'postgres', init = ['seed.sql'] }");
    shop.0.write(
        "seed.sql",
        "create table accounts (id int primary key, balance int, last text);\n\
         insert into accounts select id, 0, '' from generate_series(1, 20000) id;\n",
    );
    shop.run("ferret run shop.toml", 0);
    shop.expect("BUG=1 ferret run shop.toml", 100, "accounts.balance of (id 7) is 40; without faults it is 30");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_later_sweep_that_repairs_the_data_is_awaited() {
    let sweep = "def sweep(): time.sleep(200); db.execute('delete from bills where id not in (select min(id) from bills group by ref)')";
    let setup = format!("{BILLS}\n{sweep}\nthreading.Thread(target=sweep).start()");
    worker(&setup, ADD_BILL, "").run("BUG=1 ferret run shop.toml", 0);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_result_of_another_order_is_a_note() {
    let handler = "time.sleep(0.01); open('last', 'w').write(order)";
    let shop = worker("", handler, "")
        .replace("shop.toml", "restart =", "count = 2, restart =")
        .replace("shop.toml", "before = { acked = 2,", "for = '1s', after = { delivered = 1,")
        .replace("shop.toml", "kill = { process = \"worker\" }", "pause = { process = 'worker' }");
    shop.expect("ferret run shop.toml", 0, "a fault changed the order of the work");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_store_that_ferret_cannot_read_is_named_until_a_command_dumps_it() {
    let store = "import socket; s = socket.create_server(('', 7000)); print('up'); n = 0\n\
                 while True: c = s.accept()[0]; n += c.recv(9) == b'add'; c.send(b'%d' % n); c.close()";
    let ask = |word| {
        format!(
            "import socket; s = socket.create_connection(('store', 7000)); s.send(b'{word}'); print(int(s.recv(9)))"
        )
    };
    let helper =
        "processes = [{ name = 'store', role = 'helper', command = ['python3', 'store.py'], ready.output = 'up' }, ";
    let shop = |rest: &str| {
        let shop = worker("", &ask("add"), rest).replace("shop.toml", "processes = [", helper);
        shop.0.write("store.py", store);
        shop.0.write("dump.py", &ask("get"));
        shop
    };

    shop(LENIENT).expect("ferret run shop.toml", 0, "warning app-effects (seed 1): the data of store was not compared");
    shop("").expect("ferret run shop.toml", 102, r#"`ignore-data = ["store"]`"#);
    shop("dumps.store = ['python3', 'dump.py']").expect("ferret run shop.toml", 100, "is 4; without faults it is 3");
    shop("dumps.store = ['false']").expect("ferret run shop.toml", 102, "the dump failed");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_lost_publish_fails_only_if_its_work_was_never_done() {
    let forward = "try: Channel('priced').publish(f'{order} {uuid.uuid4()}')\n    except OSError: assert BUG";
    let shop = worker("", forward, "").replace("shop.toml", "acked = 2", "published = 2").replace(
        "shop.toml",
        "kill = { process = \"worker\" }",
        "nack = { process = 'worker' }",
    );
    shop.run("ferret run shop.toml", 0);
    shop.expect("BUG=1 ferret run shop.toml", 100, "app-retries is violated");
}

#[test]
#[ignore = "second tier: real processes"]
fn a_message_of_another_task_does_not_stand_for_a_lost_one() {
    let setup =
        format!("{BILLS}\ndef send(task): Channel('tasks').publish(json.dumps(dict(actor_name=task, id=time.time())))");
    let handler = format!("{ADD_BILL}\n    try: send('mail')\n    except OSError: send('clean' if BUG else 'mail')");
    let shop = worker(&setup, &handler, "")
        .replace("shop.toml", "acked = 2", "published = 2")
        .replace("shop.toml", "kill = { process = \"worker\" }", "nack = { process = 'worker' }")
        .replace("shop.toml", "processes = [", "processes = [{ name = 'tasks', command = ['python3', 'tasks.py'] }, ");
    shop.0.write("tasks.py", "import amqp\nc = amqp.Channel('tasks'); c.socket.settimeout(None); c.consume()\nwhile 1: c.ack(c.receive()[0])");
    shop.run("ferret run shop.toml", 0);
    shop.expect("BUG=1 ferret run shop.toml", 100, "app-retries is violated");
}

#[test]
#[ignore = "second tier: real processes"]
fn another_order_does_not_excuse_a_last_write_that_failed() {
    let assign =
        "try: urlopen(Request('http://pay/last', order.encode(), method='PUT'))\n    except OSError: assert BUG";
    let shop = worker("", assign, "[services]\npay = { kind = 'http', port = 80 }")
        .replace("shop.toml", "acked = 2", "request = 3, to = 'pay'")
        .replace("shop.toml", "kill = { process = \"worker\" }", "lose-request = {}");
    shop.run("ferret run shop.toml", 0);
    shop.expect("BUG=1 ferret run shop.toml", 100, "without its PUT /last");
}
