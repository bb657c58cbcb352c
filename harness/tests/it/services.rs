//! Tests of `[[processes]]`, `[[checks]]` and `ferret explore`, with the application in `scenarios/services/demo`. Most
//! run both live and in virtual time.

mod answers;
mod assertions;
mod data;
mod doubts;
mod effort;
mod hosts;
mod images;
mod isolation;
mod links;
mod outages;
mod power_loss;
mod recovery;
mod secrets;
mod settings;
mod shortcuts;
mod snapshots;
mod sockets;
mod stacks;
mod test_suites;
mod tokens;
mod virtual_time;
mod waits;

use std::{
    io::{BufRead, BufReader},
    path::Path,
    process::{Command, Stdio},
};

use serde_json::Value;

use crate::workspace::Workspace;

const SHOP: &str = include_str!("../../scenarios/services/demo/shop.toml");
const BOTH: [&str; 2] = ["run", "live"];
const CRASH_AFTER_ACK: &str = "{ after = { acked = 2, process = 'billing' }, kill = { process = 'billing' } }";

struct Shop(Workspace);

impl Shop {
    /// `rest` is appended to the scenario.
    fn with(rest: &str) -> Self {
        Self(Workspace::new(&[
            ("shop.toml", &format!("{SHOP}\n{rest}")),
            ("shop.py", include_str!("../../scenarios/services/demo/shop.py")),
            ("amqp.py", include_str!("../../scenarios/services/demo/amqp.py")),
        ]))
    }

    fn with_steps(steps: &str) -> Self {
        Self::with(&format!("[timeline]\nsteps = [{steps}]"))
    }

    fn replace(self, file: &str, from: &str, to: &str) -> Self {
        self.0.write(file, &self.0.read(file).replacen(from, to, 1));
        self
    }

    /// Switches off the comparison of the data, for programs that themselves report what the faults did.
    fn without_data(self) -> Self {
        let text = self.0.read("shop.toml");
        let (scenario, expectations) = text.split_once("[expect]\n").unwrap_or((&text, ""));
        self.0.write("shop.toml", &format!("{scenario}\n[expect]\nfindings.app-effects = 'off'\n{expectations}"));
        self
    }

    fn command(&self, line: &str) -> Command {
        let folder = Path::new(env!("CARGO_BIN_EXE_ferret")).parent().expect("the program is in a folder");
        // A version manager's `python3` is a script that takes longer than the application.
        let path = format!("{}:/usr/bin:{}", folder.display(), std::env::var("PATH").unwrap_or_default());
        let mut command = Command::new("sh");
        command.args(["-c", line]).env("PATH", path).envs(self.0.image_settings()).current_dir(self.0.path(""));
        command
    }

    /// Runs a shell command, checks its exit code, and returns its output on one line.
    fn run(&self, line: &str, code: i32) -> String {
        let output = self.command(line).output().expect("sh starts");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(output.status.code(), Some(code), "{line}\n{text}");
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    fn expect(&self, line: &str, code: i32, text: &str) {
        let output = self.run(line, code);
        assert!(output.contains(text), "`{line}` lacks `{text}`: {output}");
    }

    fn result(&self, file: &str) -> String {
        self.0.read(&format!("target/ferret/latest/{file}"))
    }

    fn record(&self) -> Value {
        serde_json::from_str(&self.result("shop/seed-1/run.json")).expect("the record is JSON")
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn a_crash_after_an_early_ack_violates_the_check_and_after_a_late_ack_it_does_not() {
    let shop = Shop::with_steps(CRASH_AFTER_ACK).replace("shop.py", "0.08", "0.3");
    for verb in BOTH {
        shop.run(&format!("ferret {verb} shop.toml"), 0);
        shop.expect(&format!("MISTAKE=ack-early ferret {verb} shop.toml"), 100, "billing acked order-2");
        for file in ["junit.xml", "summary.md", "report.html"] {
            assert!(shop.result(file).contains("was never billed"), "{verb}: {file}");
        }
        let record = shop.record();
        let lanes = record["timeline"]["clients"].as_array().unwrap().iter();
        assert_eq!(lanes.filter(|lane| lane["name"].as_str().unwrap().starts_with("billing")).count(), 1);
        assert_eq!(record["application"]["processes"][1]["lives"].as_array().unwrap().len(), 2);
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn the_correct_application_passes_with_an_effect_of_every_fault() {
    let shop = Shop::with_steps(
        "{ before = { published = 1 }, nack = { process = 'orders' } },
         { before = { confirmed = 2, queue = 'orders' }, lose-confirm = {} },
         { before = { published = 5 }, block = { process = 'orders' }, for = '200ms' },
         { before = { published = 6 }, black-hole = { process = 'orders' }, for = '200ms' },
         { after = { published = 7 }, churn = { process = 'orders', every = '50ms' }, for = '100ms' },
         { before = { acked = 1 }, lose-ack = { process = 'billing' } },
         { after = { acked = 2 }, cancel = { queue = 'orders' } },
         { after = { acked = 4 }, pause = { process = 'billing' }, for = '100ms' },
         { after = { acked = 5 }, reset = { process = 'billing' } },
         { after = { acked = 7 }, stop = { process = 'billing' }, for = '1900ms' },
         { after = { acked = 7 }, delay = '800ms', restart = { process = 'billing' } },
         { after = { acked = 9 }, kill = { node = 'n1' }, for = '300ms' }",
    );
    for verb in BOTH {
        shop.run(&format!("ORDERS=10 ferret {verb} shop.toml"), 0);
        assert_eq!(shop.record()["faults"].as_array().unwrap().iter().filter(|fault| fault["bit"] == true).count(), 12);
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn the_checks_wait_for_a_publisher_that_backs_off_for_longer_than_quiet() {
    // Until the retry, every order is billed exactly once.
    let shop = Shop::with_steps("{ before = { confirmed = 5 }, lose-confirm = {} }");
    for verb in BOTH {
        shop.expect(&format!("BACKOFF=5 MISTAKE=twice ferret {verb} shop.toml"), 100, "order-5 was billed twice");
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn a_run_that_could_not_be_checked_does_not_pass() {
    let process = |rest| Shop::with(&format!("[[processes]]\nname = 'extra'\n{rest}"));
    let endless = Shop::with("").replace("shop.toml", "\"2s\"", "'1s', drain = '1s', liveness = '1s'");
    let unready = process("command = ['false']\nready = { output = 'up' }\n[expect]\nfindings.app-command = 'warn'");
    for (shop, code, text) in [
        (Shop::with_steps("{ after = { acked = 99 }, nack = {} }"), 104, "the count reached 5"),
        (Shop::with("[[checks]]\nname = 'slow'\ncommand = ['sleep', '99']\ntimeout = '200ms'"), 102, "did not finish"),
        (endless.replace("shop.py", "\"5\"", "'9999'"), 102, "never became quiet: orders kept publishing"),
        (unready, 102, "billed-exactly-once is undecided: the check did not run"),
        (process("command = ['sh', '-c', 'echo oops; exit 3']"), 100, "extra exited with status 3"),
        (process("command = ['false']\nrestart = 'always'\nrestart-delay = '5ms'"), 100, "again and again"),
        (process("command = ['true']\nsetup = ['false']"), 100, "the setup of extra exited"),
        (process("command = ['true']\nready = { output = 'up' }"), 100, "extra exited before it was ready"),
        (process("command = ['no-such-program']"), 2, "there is no program `no-such-program`"),
    ] {
        BOTH.into_iter().for_each(|verb| shop.expect(&format!("ferret {verb} shop.toml"), code, text));
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn processes_start_in_order_and_their_secrets_stay_out_of_the_results() {
    let shop = Shop::with(
        r#"[application]
env = { LOG = "${FERRET_DATA}/log", DB_PASSWORD = "hunter2-secret" }
setup = ["sh", "-c", "echo setup >> $LOG"]

[[processes]]
name = "db"
role = "helper"
setup = ["sh", "-c", "echo init >> $LOG"]
command = ["sh", "-c", "sleep 0.3; echo db >> $LOG; echo $DB_PASSWORD; exec sleep 999"]
ready = { command = ["grep", "db", "${LOG}"] }

[[processes]]
name = "last"
command = ["sh", "-c", "echo $FERRET_PROCESS >> $LOG"]
depends-on = ["billing"]

[[checks]]
name = "in-order"
command = ["sh", "-c", "xargs < $LOG | grep -x 'init db setup last'"]
"#,
    )
    .replace("shop.toml", "restart = \"always\"", "ready = { consumes = 'orders' }");
    for verb in BOTH {
        shop.run(&format!("ferret {verb} shop.toml"), 0);
        shop.run("grep -r hunter2 target", 1);
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn built_in_clients_can_feed_a_process() {
    let shop = Shop::with(
        "[[queues]]\nname = 'orders'\n[[publishers]]\nname = 'pub'\nqueue = 'orders'\nrate = 10\nmessages = 3",
    );
    for verb in BOTH {
        shop.run(&format!("ferret {verb} shop.toml"), 0);
        assert_eq!(shop.record()["ledger"]["fates"]["acked"], 8, "{verb}");
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn a_plain_command_has_checks_and_protocol_triggers() {
    let shop = Shop::with("");
    let head = SHOP.split("[[").next().unwrap();
    let rest = "checks = [{ name = 'c', command = ['sh', '-c', 'echo wrong; false'] }]\n\
                timeline.steps = [{ after = { confirmed = 2 }, nack = {} }]";
    shop.0.write("shop.toml", &format!("{head}{rest}"));
    for verb in BOTH {
        shop.expect(&format!("ferret {verb} shop.toml -- python3 shop.py orders"), 100, "wrong (c is violated)");
        assert!(shop.record()["application"]["processes"].to_string().contains("reconnecting"));
    }
}

#[test]
#[ignore = "second tier: many runs"]
fn an_exploration_names_the_failure_point_and_saves_a_reproducer() {
    let shop = Shop::with("");
    let live_shop = Shop::with("[application]\nkeep-data = true");
    for (shop, option) in [(&shop, ""), (&live_shop, "--live")] {
        let sentence =
            "acks a message from orders, so that the ack is lost, billed-exactly-once fails: order-3 was billed";
        shop.expect(&format!("MISTAKE=twice ferret explore shop.toml --max-fail 1 {option}"), 100, sentence);
        let exploration: Value = serde_json::from_str(&shop.result("exploration.json")).unwrap();
        let remedy = exploration["causes"][0]["remedy"].as_str().unwrap();
        assert!(remedy.ends_with("2 deliveries of order-3 from queue orders were acked"), "{option}: {remedy}");
        let reproduce = exploration["causes"][0]["reproduce"].as_str().unwrap();
        shop.run(&format!("MISTAKE=twice {reproduce}"), 100);
        shop.run(reproduce, 0);
    }
    shop.expect("ferret explore shop.toml", 0, "pass: 0 of");
    live_shop.expect("ferret explore shop.toml --live --budget 1s", 5, "incomplete: no point was tested");
}

#[test]
#[ignore = "second tier: real processes"]
fn no_process_survives_an_interruption_or_a_kill_of_ferret() {
    for (verb, signal) in [("live", "INT"), ("live", "KILL"), ("run", "INT"), ("run", "KILL")] {
        // The daemon leaves its process group. The connection ends when no process has it open.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let connect = format!("exec >/dev/tcp/127.0.0.1/{port}");
        let script = format!("{connect}; setsid sleep 99999 & trap '' TERM; echo started; while sleep 1; do :; done");
        let daemon = format!("[[processes]]\nname = 'daemon'\ncommand = ['bash', '-c', \"{script}\"]");
        let shop = Shop::with(&format!("[application]\noutside = ['127.0.0.1:{port}']\n{daemon}"));
        let shop = shop.replace("shop.toml", "2s", "9h");
        let mut ferret =
            shop.command(&format!("TMPDIR=$PWD exec ferret {verb} shop.toml")).stdout(Stdio::null()).spawn().unwrap();
        let mut lines = BufReader::new(listener.accept().unwrap().0).lines();
        assert_eq!(lines.next().unwrap().unwrap(), "started");
        shop.run(&format!("kill -{signal} {}", ferret.id()), 0);
        assert_eq!(ferret.wait().unwrap().code(), (signal == "INT").then_some(5), "{verb}");
        assert!(lines.next().is_none());
    }
}
