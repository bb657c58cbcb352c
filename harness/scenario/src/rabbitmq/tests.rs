use serde_json::{Value as Json, json};

use super::*;
use crate::{Problem, parse_with_definitions};

const PUBLISHER: &str = "publishers = [{ name = 'p', queue = 'q', rate = 1 }]";
const PROCESS: &str = "processes = [{ name = 'app', command = ['true'] }]";
const CONF: &str = "# was hunter2\r\ndefault_user = admin\r\ndefault_pass = 's3#cret' # new\r\nheartbeat = 5\r\n";

/// Every file that the scenario names has the text `file`.
fn load(keys: &str, file: &str) -> Result<Scenario, Vec<Problem>> {
    let text = format!(
        "version = 1\nname = 's'\nrun.duration = '1s'\ncluster.nodes = 3\ncluster.broker = 'rabbitmq'\n{keys}\n"
    );
    parse_with_definitions("s.toml", text, |_| Ok(file.to_owned()), Scenario::parse)
}

fn with_queue(keys: &str, file: &str) -> Result<Scenario, Vec<Problem>> {
    load(&format!("{keys}\nqueues = [{{ name = 'q' }}]\n{PUBLISHER}"), file)
}

fn import(arguments: Json, policy: Json) -> Scenario {
    let file = json!({
        "queues": [{ "name": "q", "type": "quorum", "arguments": arguments }, { "name": "dead", "type": "quorum" }],
        "policies": [{ "name": "work", "pattern": "^q$", "definition": policy }],
    });
    load(&format!("cluster.definitions = 'd.json'\n{PUBLISHER}"), &file.to_string()).unwrap()
}

fn strategy(scenario: &Scenario) -> DeadLetterStrategy {
    scenario.queues[0].dead_letter_strategy()
}

#[test]
fn at_least_once_is_refused_or_named_where_rabbitmq_would_ignore_it() {
    for (keys, has_effect) in [
        ("dead-letters = 'dead'", true),
        ("dead-letters = 'dead', max-length = 5, overflow = 'reject-publish'", true),
        ("dead-letters = 'dead', max-length = 5", false),
        ("dead-letters = 'dead', type = 'classic'", false),
        ("ttl = '1s'", false),
    ] {
        let queues = format!("[{{ name = 'q', dead-letter-strategy = 'at-least-once', {keys} }}, {{ name = 'dead' }}]");
        let loaded = load(&format!("queues = {queues}\n{PUBLISHER}"), "");
        assert_eq!(loaded.is_ok_and(|scenario| scenario.rabbitmq.left_out.is_empty()), has_effect, "{keys}");
    }
}

#[test]
fn an_imported_strategy_counts_only_with_reject_publish() {
    let arguments = json!({
        "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead", "x-dead-letter-strategy": "at-least-once",
        "x-overflow": "drop-head",
    });
    let effective = import(arguments.clone(), json!({ "overflow": "reject-publish" }));
    assert_eq!(strategy(&effective), DeadLetterStrategy::AtLeastOnce);
    assert_eq!(Scenario::parse("s.toml", &effective.to_toml()).unwrap().rabbitmq, effective.rabbitmq);

    let ignored = import(arguments, json!({}));
    assert_eq!(strategy(&ignored), DeadLetterStrategy::AtMostOnce);
    assert!(ignored.rabbitmq.left_out[0].contains("dead-letter-strategy"));
}

#[test]
fn arguments_and_policy_keys_stay_as_exported_until_a_rule_is_edited() {
    let arguments = json!({ "x-queue-leader-locator": "balanced", "x-delivery-limit": -1, "x-queue-type": "quorum" });
    let policy = json!({ "target-group-size": 3, "delivery-limit": 5 });
    let scenario = import(arguments.clone(), policy.clone());
    assert_eq!(json!(scenario.exported(&scenario.queues[0])), json!({ "arguments": arguments, "policy": policy }));

    let edited = Scenario::parse("s.toml", &scenario.text.replace("delivery-limit = 5", "delivery-limit = 6")).unwrap();
    assert_eq!(edited.exported(&edited.queues[0]), None);
}

#[test]
fn a_policy_with_a_key_of_another_queue_type_does_not_apply_at_all() {
    let ignored = import(json!({}), json!({ "max-length": 5, "queue-mode": "lazy" }));
    assert_eq!(ignored.queues[0].rules.length_max, None);
    assert!(ignored.rabbitmq.left_out[0].contains("queue-mode"));

    assert_eq!(import(json!({}), json!({ "max-length": 5 })).queues[0].rules.length_max, Some(5));
}

#[test]
fn a_shovel_is_named_without_its_address() {
    let file = json!({
        "queues": [{ "name": "q" }],
        "parameters": [{ "component": "shovel", "name": "move", "value": { "src-uri": "amqp://me:s3cret@mq" } }],
    });
    let scenario = load(&format!("cluster.definitions = 'd.json'\n{PUBLISHER}"), &file.to_string()).unwrap();
    assert!(scenario.rabbitmq.left_out[0].contains("shovel `move`"));
    assert!(!scenario.text.contains("s3cret"));
}

#[test]
fn settings_are_copied_without_their_secrets() {
    let keys = "cluster.rabbitmq-conf-file = 'c'\ncluster.rabbitmq-conf = 'ssl_options.password = opensesame'";
    let scenario = with_queue(keys, CONF).unwrap();
    for secret in ["hunter2", "cret", "opensesame"] {
        assert!(!scenario.text.contains(secret), "{}", scenario.text);
    }

    let copy = Scenario::parse("s.toml", &scenario.text).unwrap();
    assert_eq!(conf::find(&copy.rabbitmq_conf, "heartbeat").unwrap().value(), "5");
    assert!(!copy.rabbitmq.overrides_defaults);
}

#[test]
fn the_default_user_is_the_login_of_an_application() {
    let keys = format!("cluster.rabbitmq-conf-file = 'c'\n{PROCESS}");
    let login = load(&keys, CONF).unwrap().application.credentials.unwrap();
    assert_eq!([login.user, login.password], ["admin", "s3#cret"]);

    let problems = load(&format!("cluster.typo = 1\n{keys}"), CONF).unwrap_err();
    assert!(!problems[0].source_text().contains("cret"));
}

#[test]
fn enabled_plugins_is_a_list_of_atoms() {
    let plugins =
        |file| with_queue("cluster.enabled-plugins-file = 'p'", file).map(|it| it.rabbitmq.plugins.len()).ok();
    assert_eq!(plugins("% ours\r\n[rabbitmq_management,\r\n 'rabbitmq_shovel'].\r\n"), Some(2));
    assert_eq!(plugins("[]."), Some(0));
    assert_eq!(plugins("rabbitmq_management"), None);
    assert_eq!(plugins("[a b]."), None);
}

#[test]
fn an_invalid_line_of_a_file_is_named_by_its_number() {
    let problems = with_queue("cluster.rabbitmq-conf-file = 'c'", "heartbeat = 5\n[{rabbit, []}].").unwrap_err();
    assert_eq!(problems[0].label(), "its line 2 is not of the form `key = value`");
}

#[test]
fn only_a_stream_that_a_publisher_names_must_have_deliveries() {
    let needs_deliveries = |stream: &str| {
        let queues = "queues = [{ name = 'q', type = 'stream' }, { name = 'other', type = 'stream' }]";
        let text = format!("{queues}\n{PUBLISHER}\nconsumers = [{{ name = 'c', queue = '{stream}' }}]");
        load(&text, "").unwrap().publishes_to_stream_consumers()
    };
    assert!(needs_deliveries("q"));
    assert!(!needs_deliveries("other"));
}

#[test]
fn a_stream_is_refused_with_what_the_checks_cannot_follow() {
    let with_stream = |keys: &str, more: &str| {
        load(&format!("queues = [{{ name = 'q', type = 'stream'{keys} }}]\n{PUBLISHER}\n{more}"), "")
    };
    let consumer = |keys: &str| format!("consumers = [{{ name = 'c', queue = 'q', {keys} }}]");
    assert!(with_stream(", may-lose-unsynced = true", &consumer("prefetch = 2")).unwrap().has_stream_consumers());

    for (keys, more, cause) in [
        (", ttl = '1s'", String::new(), "a TTL, a limit"),
        (", group-size = 1", String::new(), "a replica on each node"),
        ("", consumer("prefetch = 0"), "`prefetch = 0` of `c`"),
        ("", consumer("requeue = 0.5"), "`requeue` of `c`"),
        ("", "getters = [{ name = 'g', queue = 'q', rate = 1 }]".to_owned(), "`g` removes messages"),
        ("", "timeline.steps = [{ at = '100ms', wipe = { node = 'n2' } }]".to_owned(), "without its replica"),
    ] {
        let problems = format!("{:?}", with_stream(keys, &more).unwrap_err());
        assert!(problems.contains(cause), "{problems}");
    }
}

#[test]
fn losses_are_tolerated_only_together_with_the_known_bugs() {
    let losses = "expect.tolerate-losses = ['rabbitmq-stream-resend']";
    assert!(with_queue(&format!("{losses}\nexpect.tolerate-known-bugs = true"), "").is_ok());
    assert!(format!("{:?}", with_queue(losses, "").unwrap_err()).contains("has no effect"));

    let harmless = with_queue("expect = { tolerate-known-bugs = true, tolerate-losses = ['ra-558'] }", "");
    assert!(format!("{:?}", harmless.unwrap_err()).contains("never excuses a lost message"));
}
