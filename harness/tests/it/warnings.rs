//! Tests the warnings about risky queue and built-in client settings in `ferret run` and `ferret check`.

use std::{fs, process::Command, sync::atomic::AtomicBool};

use ferret_engine::{RunOptions, progress::Progress};
use ferret_record::RunResult;
use ferret_reports::Verdict;
use ferret_run::run;
use ferret_scenario::Scenario;

use crate::{
    cli::{FakeSimulator, run_verb},
    exit,
    workspace::Workspace,
};

const HEAD: &str = "version = 1\nname = 's'\nrun = { duration = '2s', liveness = '2s' }\ncluster.nodes = 1\n";

/// Returns a scenario that publishes five messages to `q`. The arguments are extra TOML keys for `q`, for a second
/// queue `dead`, and for a consumer of `q`.
fn scenario(queue: &str, dead: &str, consumer: Option<&str>) -> String {
    let consumer = consumer.map(|keys| format!("[[consumers]]\nname = 'con'\nqueue = 'q'\n{keys}")).unwrap_or_default();
    format!(
        "{HEAD}[[queues]]\nname = 'q'\n{queue}\n[[queues]]\nname = 'dead'\n{dead}\n{consumer}\n\
         [[publishers]]\nname = 'pub'\nqueue = 'q'\nrate = 50\nmessages = 5\n[expect]\ninvariants = []\n"
    )
}

fn simulate(text: &str, hold: Option<usize>) -> RunResult {
    let scenario = Scenario::parse("s.toml", text).unwrap();
    let options = RunOptions { hold, ..RunOptions::default() };
    run(&scenario, 1, &options, &AtomicBool::new(false), &Progress::default()).record
}

#[test]
#[ignore = "second tier: slow"]
fn a_setting_that_loses_messages_is_a_warning_unless_the_scenario_makes_it_fail() {
    let cycle = "ttl = '100ms'\ndead-letters = 'q'";
    let poison = Some("poison = 1.0");
    let fanout = scenario("", "max-length = 1", Some(""))
        .replace("rate = 50", "rate = 50\nexchange = 'all'")
        .replace("[expect]", "[[exchanges]]\nname = 'all'\ntype = 'fanout'\nqueues = ['q', 'dead']\n[expect]");
    for (text, name, expected) in [
        (scenario("type = 'classic'", "", None), "app-durability", "`q` is a classic queue"),
        (scenario("", "", Some("ack = 'auto'")), "app-acks", "`con` reads `q` with automatic acks"),
        (scenario("delivery-limit = 2", "", poison), "app-poison", "5 messages were dropped"),
        (scenario("delivery-limit = 2\ndead-letters = 'dead'", cycle, poison), "app-poison", "cycle q -> dead -> q"),
        (scenario("ttl = '100ms'", "", None), "app-drops", "5 expired in `q`"),
        (scenario("max-length = 2", "", None), "app-drops", "3 exceeded the length limit of `q`"),
        (scenario("", "", Some("reject = 1.0")), "app-drops", "5 got a reject in `q`"),
        (fanout, "app-drops", "4 exceeded the length limit of `dead`"),
    ] {
        let warned = simulate(&text, None);
        let [warning] = warned.warnings().collect::<Vec<_>>()[..] else { panic!("not one warning: {text}") };
        assert_eq!((warned.verdict(), warning.name.as_str()), (Verdict::Pass, name), "{:?}", warned.reason_texts());
        assert!(warning.warning_text().prose.contains(expected), "{warning:?}");
        // This run prunes its history, as a long run does.
        let failed = simulate(&format!("{text}findings.{name} = 'fail'"), Some(20));
        assert_eq!((failed.verdict(), &failed.trace_hash), (Verdict::Violated, &warned.trace_hash), "{text}");
        assert_eq!(failed.violated().next().unwrap().explanation, warning.explanation);
        let checked = run_verb("check", &[("s.toml", &text)], &[], &FakeSimulator::default());
        assert!(checked.code == exit::PASS && checked.out.contains(&format!("warning: {name}")), "{}", checked.out);
    }
}

#[test]
fn checking_exported_definitions_names_the_option_that_takes_them() {
    let check = |text: &str| {
        let workspace = Workspace::new(&[("export.json", text)]);
        workspace.ferret(&["check", "@export.json"], &FakeSimulator::default())
    };

    let definitions = check(r#"{"queues": [{"name": "orders", "vhost": "/"}]}"#);
    assert_eq!(definitions.code, exit::INVALID_SCENARIO);
    assert!(definitions.err.contains("ferret gate builtin:rabbitmq --definitions"), "{}", definitions.err);

    let other_json = check(r#"{"name": "orders"}"#);
    assert!(!other_json.err.contains("--definitions"), "{}", other_json.err);
}

#[test]
fn a_queue_with_one_replica_is_a_risk_if_the_cluster_has_more_nodes() {
    let risks = |nodes: u64, replicas: u64| {
        let text = scenario(&format!("group-size = {replicas}"), "", None);
        let text = text.replace("cluster.nodes = 1", &format!("cluster.nodes = {nodes}"));
        Vec::from_iter(Scenario::parse("s.toml", &text).unwrap().risks().iter().map(|risk| risk.finding))
    };
    assert_eq!(risks(3, 1), ["app-durability"]);
    assert!(risks(3, 3).is_empty());
    assert!(risks(1, 1).is_empty());
}

/// Each rejected message becomes two copies, which expire into `joined`, and from there into `parking`.
fn routes_that_meet(parking: &str) -> String {
    format!(
        "version = 1
        name = 'routes-that-meet'
        cluster.nodes = 1
        run.duration = '3s'
        queues = [
          {{ name = 'work', dead-letter-exchange = 'fork' }},
          {{ name = 'fast', ttl = '100ms', dead-letters = 'joined' }},
          {{ name = 'slow', ttl = '200ms', dead-letters = 'joined' }},
          {{ name = 'joined', ttl = '100ms', dead-letters = 'parking' }},
          {{ name = 'parking', {parking} }},
        ]
        exchanges = [{{ name = 'fork', type = 'fanout', queues = ['fast', 'slow'] }}]
        publishers = [{{ name = 'shop', queue = 'work', rate = 10, messages = 10 }}]
        consumers = [{{ name = 'picky', queue = 'work', reject = 1.0 }}]"
    )
}

#[test]
fn a_dead_letter_exchange_is_a_risk_only_if_a_queue_behind_it_drops_messages() {
    let risks = |parking| Scenario::parse("s.toml", &routes_that_meet(parking)).unwrap().risks();

    assert!(risks("type = 'quorum'").is_empty());
    assert!(risks("max-length = 10")[0].explanation.contains("`parking` has no dead-letter queue"));
}

#[test]
#[ignore = "second tier: slow"]
fn copies_from_routes_that_meet_can_fill_a_queue() {
    for parking in ["max-length = 10", "max-length = 10, overflow = 'reject-publish'"] {
        let record = simulate(&routes_that_meet(parking), None);
        assert_eq!(record.verdict(), Verdict::Pass, "{parking}: {:?}", record.reason_texts());
    }
}

#[test]
#[ignore = "second tier: slow"]
fn messages_that_are_processed_or_kept_are_no_finding() {
    let strict = "findings = { app-durability = 'fail', app-acks = 'fail', app-poison = 'fail', app-drops = 'fail' }";
    for text in [
        scenario("ttl = '1s'", "type = 'classic'", Some("requeue = 1.0")),
        scenario("type = 'classic'", "", None).replace("rate = 50", "rate = 50\nconfirms = false"),
        scenario("delivery-limit = 2\ndead-letters = 'dead'", "ttl = '1h'", Some("poison = 1.0")),
        scenario("ttl = '100ms'\ndead-letters = 'dead'", "max-length = 5", None),
        scenario("max-length = 2\noverflow = 'reject-publish'\nttl = '1h'", "", None),
        scenario("dead-letters = 'dead'", "ttl = '100ms'\ndead-letters = 'q'", Some("reject = 0.5")),
    ] {
        let record = simulate(&format!("{text}{strict}"), None);
        assert_eq!(record.verdict(), Verdict::Pass, "{text}: {:?}", record.reason_texts());
    }
}

#[test]
fn a_drop_that_cannot_be_proven_is_undecided_if_it_would_fail_the_run() {
    let text = scenario("ttl = '100ms'", "", None).replace("rate = 50", "rate = 50\nconfirms = false");
    assert_eq!(simulate(&text, None).verdict(), Verdict::Pass);
    assert_eq!(simulate(&format!("{text}findings.app-drops = 'fail'"), None).verdict(), Verdict::Undecided);
}

#[test]
#[ignore = "second tier: slow"]
fn the_terminal_shows_a_warning_once_for_all_seeds() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("s.toml"), scenario("type = 'classic'", "", None)).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_ferret"));
    let output = command.args(["run", "s.toml", "--seeds", "1..3"]).current_dir(&folder).output().unwrap();
    let out = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && out.matches("warning app-durability (seed 1 and").count() == 1, "{out}");
}

#[test]
fn check_fails_for_a_finding_that_would_fail_every_run() {
    let code = |queue| {
        let text = scenario(queue, "", None) + "findings = { app-durability = 'fail', app-drops = 'fail' }";
        run_verb("check", &[("s.toml", &text)], &[], &FakeSimulator::default()).code
    };
    assert_eq!((code("type = 'classic'"), code("ttl = '1s'")), (exit::VIOLATED, exit::PASS));
}

#[test]
fn check_accepts_a_scenario_that_needs_an_application_and_run_refuses_it() {
    let standstill = scenario("", "", None) + "thresholds.'standstill.max' = '< 5s'";
    for text in [format!("{HEAD}queues = [{{ name = 'q' }}]"), standstill] {
        let call = |verb| run_verb(verb, &[("s.toml", &text)], &[], &FakeSimulator::default());
        let checked = call("check");
        assert!(checked.code == exit::PASS && checked.out.contains("needs an application"), "{}", checked.err);
        assert_eq!(call("run").code, exit::INVALID_SCENARIO);
    }
}
