//! Tests of `amqps://` in virtual time, with the shop of the demo and Python's `ssl`.

use std::{fs, sync::atomic::AtomicBool};

use ferret_app::Observations;
use ferret_engine::{FinishedRun, RunOptions, progress::Progress};
use ferret_record::Verdict;
use ferret_scenario::Scenario;
use ferret_virtual_time::{Reuse, Sharing};

const SHOP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scenarios/services/demo/shop.toml");
const SECURE_SHOP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/secure_shop.py");
/// A process that makes one handshake.
const ONE_HANDSHAKE: &str = r#"
version = 1
name = "handshake"
run = { duration = "1s" }
cluster = { nodes = 1 }
[[processes]]
name = "client"
command = ["python3", "-c", """
import os, socket, ssl
plain = socket.create_connection(('rabbitmq', 5671))
ssl.create_default_context().wrap_socket(plain, server_hostname=os.environ.get('SERVER', 'localhost'))
"""]
"#;

fn run(text: &str, seed: u64, sharing: &Sharing) -> FinishedRun<Observations> {
    let scenario = Scenario::parse(SHOP, text).unwrap();
    let stop = AtomicBool::new(false);
    ferret_virtual_time::run(&scenario, seed, &RunOptions::default(), sharing, &stop, &Progress::default())
}

/// Returns the scenario of the shop over TLS, in which billing crashes `before` or `after` its last ack.
fn shop(env: &str, moment: &str) -> String {
    let text = fs::read_to_string(SHOP).unwrap().replace("\"shop.py\"", &format!("'{SECURE_SHOP}'"));
    let step = format!("{{ {moment} = {{ acked = 5 }}, kill = {{ process = 'billing' }} }}");
    // Reading the data would need `ferret` in `PATH`.
    let expect = "expect.findings.app-effects = 'off'";
    format!("application.env = {{ {env} URL = '${{AMQPS_URL}}' }}\ntimeline.steps = [{step}]\n{expect}\n{text}")
}

#[test]
#[ignore = "second tier: real processes"]
fn a_run_with_tls_has_the_same_trace_with_and_without_a_snapshot() {
    for env in ["VERSION = 'TLSv1_3', SERVER = 'rabbitmq',", "VERSION = 'TLSv1_2', SERVER = 'n3',"] {
        let text = shop(env, "after");
        let sharing = Sharing { reuse: Reuse::Everything, ..Sharing::nothing() };
        run(&text, 1, &sharing);
        let [shared, alone] = [&sharing, &Sharing::nothing()].map(|sharing| run(&text, 2, sharing));

        let record = shared.record;
        assert_eq!(record.verdict(), Verdict::Pass, "{:?}", record.reason_texts());
        assert_eq!(record.messages.confirmed, 5);
        assert_eq!(record.trace_hash, alone.record.trace_hash);
        assert!(sharing.snapshots.counts().copies > 0, "{:?}", sharing.snapshots.take_reasons());
        assert!(!shared.observations.application.notes.concat().contains("TLS"));
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn a_crash_comes_exactly_before_or_after_its_ack() {
    for (moment, redelivered) in [("before", 1), ("after", 0)] {
        let record = run(&shop("", moment), 1, &Sharing::nothing()).record;
        assert_eq!(record.verdict(), Verdict::Pass, "{:?}", record.reason_texts());
        assert_eq!(record.messages.redelivered, redelivered, "{moment}");
    }
}

#[test]
#[ignore = "second tier: real processes"]
fn a_failed_handshake_has_a_note_with_the_remedy() {
    let cases = [
        ("", "client failed a TLS handshake", "set `tls = true` under `[application]`"),
        ("tls = true, env.SSL_CERT_FILE = '/dev/null'", "UnknownCA", "the file `AMQPS_CA`"),
        ("tls = true, env.SERVER = 'elsewhere'", "client failed a TLS handshake", "one of localhost, 127.0.0.1"),
        ("tls = true, env.SERVER = 'mq'", "client closed each TLS connection", "rabbitmq, n1, mq."),
    ];
    for (keys, cause, remedy) in cases {
        let text = format!("application = {{ {keys} }}\nhosts.mq = ['cluster']{ONE_HANDSHAKE}");
        let notes = run(&text, 1, &Sharing::nothing()).observations.application.notes;
        assert!(notes.iter().any(|note| note.contains(cause) && note.contains(remedy)), "{keys}: {notes:?}");
    }
}
