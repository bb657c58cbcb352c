use super::*;
use crate::Scenario;

/// Definitions in RabbitMQ's export format. Entries that the scenario does not use may be unsupported.
const BROKER: &str = r##"{
  "rabbit_version": "3.10.8",
  "vhosts": [{ "name": "/" }, { "name": "shop" }],
  "policies": [
    { "vhost": "shop", "name": "mirrors", "pattern": "^(new|old)$", "apply-to": "queues", "priority": 1,
      "definition": { "ha-mode": "all", "message-ttl": 5000, "dead-letter-exchange": "dead" } },
    { "vhost": "shop", "name": "all", "pattern": ".*", "apply-to": "all", "priority": 0, "definition": { "max-length": 7 } }
  ],
  "queues": [
    { "name": "new", "vhost": "shop", "durable": true, "auto_delete": false, "arguments": {} },
    { "name": "eu", "vhost": "shop", "durable": true, "auto_delete": false,
      "arguments": { "x-queue-type": "quorum", "x-max-length": 100, "x-expires": 86400000, "x-message-ttl": 604800000 } },
    { "name": "buried", "vhost": "shop", "durable": true, "auto_delete": false, "arguments": { "x-queue-type": "quorum" } },
    { "name": "stream", "vhost": "shop", "durable": true, "auto_delete": false, "arguments": { "x-queue-type": "stream" } },
    { "name": "new", "vhost": "/", "durable": true, "auto_delete": false, "arguments": {} }
  ],
  "exchanges": [
    { "name": "orders", "vhost": "shop", "type": "topic", "durable": true, "auto_delete": false, "internal": false, "arguments": {} },
    { "name": "regions", "vhost": "shop", "type": "headers", "durable": true, "auto_delete": false, "internal": true, "arguments": {} },
    { "name": "dead", "vhost": "shop", "type": "fanout", "durable": true, "auto_delete": false, "internal": false, "arguments": {} }
  ],
  "bindings": [
    { "source": "orders", "vhost": "shop", "destination": "new", "destination_type": "queue", "routing_key": "order.*", "arguments": {} },
    { "source": "orders", "vhost": "shop", "destination": "regions", "destination_type": "exchange", "routing_key": "#", "arguments": {} },
    { "source": "regions", "vhost": "shop", "destination": "eu", "destination_type": "queue", "routing_key": "",
      "arguments": { "x-match": "any", "region": "eu" } },
    { "source": "dead", "vhost": "shop", "destination": "buried", "destination_type": "queue", "routing_key": "", "arguments": {} }
  ]
}"##;

const SCENARIO: &str = r#"version = 1
name = "mine"
run = { duration = "5s" }
cluster = { nodes = 3, definitions = "broker.json", vhost = "shop" } # of last week
QUEUES
publishers = [{ name = "shop", exchange = "orders", key = "order.new", queue = "new", rate = 10 }]
consumers = [{ name = "desk", queue = "new", reject = 0.1 }]
"#;

fn read(scenario: &str, broker: &str) -> Result<String, Vec<Problem>> {
    expand_definitions("here/mine.toml", scenario.to_owned(), |path| {
        assert_eq!(path, Path::new("here/broker.json"));
        Ok(broker.to_owned())
    })
}

fn parsed(text: &str) -> Scenario {
    Scenario::parse("mine.toml", text).unwrap_or_else(|problems| panic!("{text}\n{problems:#?}"))
}

fn names(scenario: &Scenario) -> Vec<&str> {
    scenario.queues.iter().map(|queue| queue.name.as_str()).collect()
}

#[test]
fn a_table_that_replaces_an_imported_queue_is_named_and_never_advised() {
    let scenario = |queues| parsed(&read(&SCENARIO.replace("QUEUES", queues), BROKER).unwrap());
    let is_replaced = |queues| scenario(queues).rabbitmq.left_out.iter().any(|entry| entry.contains("replaces it"));
    assert!(is_replaced("queues = [{ name = 'new' }]"));
    assert!(!is_replaced("queues = [{ name = 'own' }]"));

    let imported = scenario("");
    let buried = names(&imported).iter().position(|name| *name == "buried").unwrap();
    assert!(imported.router().dead_end(buried, false).unwrap().ends_with("to its policy"));
}

#[test]
fn referenced_and_reachable_definitions_are_imported() {
    for (queues, first) in [
        ("", None),
        ("queues = [{ name = \"own\" }]", Some("own")),
        ("queues = [\n  { name = \"own\" }, # mine, and\n]", Some("own")),
    ] {
        let written = read(&SCENARIO.replace("QUEUES", queues), BROKER).expect("the definitions are supported");
        let scenario = parsed(&written);
        let expected: Vec<&str> = first.into_iter().chain(["new", "eu", "buried"]).collect();
        assert_eq!(names(&scenario), expected, "{written}");
        let queue = |name: &str| scenario.queues.iter().find(|queue| queue.name == name).expect("it is there");
        let new = &queue("new").rules;
        assert_eq!((new.ttl_ms, new.by_policy, new.letter_exchange.as_deref()), (Some(5_000), true, Some("dead")));
        assert_eq!(new.dead_letters.map(|to| names(&scenario)[to.0 as usize]), Some("buried"));
        let eu = &queue("eu").rules;
        assert_eq!(
            (eu.length_max, eu.ttl_ms, eu.by_policy),
            (Some(7), Some(604_800_000), false),
            "the lower limit counts"
        );
        let exchanges: Vec<&str> = scenario.exchanges.iter().map(|exchange| exchange.name.as_str()).collect();
        assert_eq!(exchanges, ["regions", "orders", "dead"], "destination exchanges come first");
        // Line numbers are unchanged, and a second expansion does not read the file.
        assert_eq!(
            written.lines().nth(3),
            Some(&*SCENARIO.lines().nth(3).expect("a line").replace("definitions", "defined-by"))
        );
        let again = expand_definitions("mine.toml", written.clone(), |_| panic!("there is nothing to read"));
        assert_eq!(again.ok().as_deref(), Some(written.as_str()));
    }
}

#[test]
fn a_rewritten_scenario_still_counts_as_imported() {
    // Only an imported topology may lose all dead letters of a queue.
    let broker = BROKER
        .replace("\"fanout\"", "\"direct\"")
        .replace(r#""routing_key": "", "arguments": {}"#, r#""routing_key": "x""#);
    let scenario = parsed(&read(&SCENARIO.replace("QUEUES", ""), &broker).expect("the definitions are supported"));
    assert!(!scenario.lost_letters().is_empty());
    let written = scenario.to_toml();
    assert!(written.contains("defined-by = \"broker.json\"\nvhost = \"shop\"\n"), "{written}");
    assert_eq!(parsed(&written).to_toml(), written);
}

#[test]
fn unsupported_definitions_are_rejected_only_if_used() {
    let used = SCENARIO.replace("QUEUES", "getters = [{ name = \"tail\", queue = \"stream\", rate = 1 }]");
    let problems = read(&used, BROKER).expect_err("there are no streams");
    assert_eq!(problems.len(), 1, "{problems:?}");
    assert!(problems[0].message.contains("the queue `stream`"), "{problems:?}");
    assert_eq!(problems[0].line(), 4);
    // A queue defined in the scenario overrides the definitions file.
    let own = used.replace("getters", "queues = [{ name = \"stream\" }]\ngetters");
    assert_eq!(names(&parsed(&read(&own, BROKER).expect("the scenario defines the queue")))[0], "stream");
}

#[test]
fn a_scenario_for_an_application_accepts_streams_and_files_without_queues() {
    let scenario = "cluster = { nodes = 3, definitions = \"broker.json\" }";
    let stream = r#"{"queues": [{"name": "log", "type": "stream"}]}"#;
    assert!(read(scenario, stream).expect("it is accepted").contains("name = \"log\""));
    assert!(read(scenario, r#"{"users": [{"name": "app"}]}"#).is_ok());
    assert!(read(scenario, "{}").is_err());
}

#[test]
fn errors_in_imported_tables_point_to_the_definitions_line() {
    let text = SCENARIO.replace("QUEUES", "");
    let wrong = BROKER.replace("\"x-message-ttl\"", "\"x-max-priority\": 300, \"x-message-ttl\"");
    assert_ne!(wrong, BROKER);
    let read = |_: &Path| Ok(wrong.clone());
    let problems = parse_with_definitions("mine.toml", text, read, Scenario::parse).expect_err("that is too many");
    assert_eq!(problems.iter().map(Problem::line).collect::<Vec<_>>(), [4]);
    assert!(problems[0].label().contains("imported as `priorities = 300`"), "{problems:?}");
}

/// Definitions without a dead-letter routing key, so dead letters keep their original key.
const WITHOUT_KEY: &str = r#"{
  "queues": [{ "name": "paid", "arguments": { "x-dead-letter-exchange": "failed" } }, { "name": "later" }],
  "exchanges": [{ "name": "shop", "type": "direct" }, { "name": "failed", "type": "direct" }],
  "bindings": [
    { "source": "shop", "destination": "paid", "destination_type": "queue", "routing_key": "payment" },
    { "source": "failed", "destination": "later", "destination_type": "queue", "routing_key": "KEY" }
  ]
}"#;

#[test]
fn a_starter_scenario_warns_of_unroutable_dead_letters() {
    let notes = |broker: &str| scenario_for("mine", "broker.json", broker, None).expect("there are queues").notes;
    let reported = notes(BROKER);
    assert!(
        reported.iter().any(|note| note == "using virtual host shop; select another with --vhost: /"),
        "{reported:?}"
    );
    assert!(!reported.iter().any(|note| note.contains("are lost")), "{reported:?}");
    let misspelled = notes(&BROKER.replace("\"dead-letter-exchange\": \"dead\"", "\"dead-letter-exchange\": \"daed\""));
    let lost = "dead letters of `new` are lost: there is no exchange `daed` with a queue";
    assert!(misspelled.iter().any(|note| note == lost), "{misspelled:?}");
    let retries = notes(RETRIES);
    assert!(retries.iter().any(|note| note.starts_with("dead letters of `mqtt` are lost")), "{retries:?}");
    assert_eq!(notes(&WITHOUT_KEY.replace("KEY", "payment")), Vec::<String>::new());
    let lost =
        "dead letters of `paid` are lost: nothing is bound to the exchange `failed` with the key payment or paid";
    assert_eq!(notes(&WITHOUT_KEY.replace("KEY", "failed")), [lost]);
}

#[test]
fn a_scenario_reports_unroutable_dead_letters() {
    let text = r#"version = 1
name = "mine"
run = { duration = "5s" }
cluster = { nodes = 3, definitions = "broker.json" }
publishers = [{ name = "till", exchange = "shop", key = "payment", queue = "paid", rate = 10 }]
consumers = [{ name = "clerk", queue = "paid" }]
"#;
    let lost = |key: &str| {
        parsed(&read(text, &WITHOUT_KEY.replace("KEY", key)).expect("the definitions are supported")).lost_letters()
    };
    assert_eq!(lost("payment"), Vec::<String>::new());
    assert_eq!(
        lost("refund"),
        ["dead letters of `paid` are lost: `failed` does not route the key `payment` to any queue"]
    );
}

/// Definitions with a retry loop, unused queues, and names that contain colons and spaces.
const RETRIES: &str = r##"{
  "parameters": [{ "component": "operator_policy", "vhost": "/", "name": "cap",
    "value": { "pattern": "^orders:", "apply-to": "queues", "priority": 0, "definition": [["max-length", 900]] } }],
  "policies": [{ "vhost": "/", "name": "q", "pattern": ".*", "apply-to": "quorum_queues", "definition": { "delivery-limit": 7 } }],
  "queues": [
    { "name": "orders:new", "vhost": "/", "durable": true, "arguments":
      { "x-queue-type": "quorum", "x-dead-letter-exchange": "retry", "x-dead-letter-routing-key": "later" } },
    { "name": "wait a while", "vhost": "/", "durable": true, "arguments":
      { "x-message-ttl": 1000, "x-dead-letter-exchange": "Contracts:Order" } },
    { "name": "log", "vhost": "/", "durable": true, "arguments": { "x-queue-type": "stream" } },
    { "name": "mqtt", "vhost": "/", "durable": true, "arguments": { "x-dead-letter-exchange": "gone" } }
  ],
  "exchanges": [
    { "name": "retry", "vhost": "/", "type": "direct", "durable": true, "arguments": {} },
    { "name": "Contracts:Order", "vhost": "/", "type": "fanout", "durable": true, "arguments": { "alternate-exchange": "retry" } }
  ],
  "bindings": [
    { "source": "retry", "vhost": "/", "destination": "wait a while", "destination_type": "queue", "routing_key": "later" },
    { "source": "Contracts:Order", "vhost": "/", "destination": "orders:new", "destination_type": "queue", "routing_key": "" },
    { "source": "Contracts:Order", "vhost": "/", "destination": "log", "destination_type": "queue", "routing_key": "" },
    { "source": "Contracts:Order", "vhost": "/", "destination": "not exported", "destination_type": "exchange", "routing_key": "" },
    { "source": "amq.topic", "vhost": "/", "destination": "mqtt", "destination_type": "queue", "routing_key": "home.#" }
  ]
}"##;

#[test]
fn a_topology_with_loops_unused_queues_and_odd_names_is_imported() {
    let text = r#"version = 1
name = "mine"
run = { duration = "5s" }
cluster = { nodes = 3, definitions = "broker.json" }
publishers = [
    { name = "shop", exchange = "Contracts:Order", queue = "orders:new", rate = 10 },
    { name = "lamp", exchange = "amq.topic", key = "home.lamp", queue = "mqtt", rate = 10 },
]
timeline = { steps = [{ at = "1s", kill = { node = "leader:orders:new" }, for = "1s" }] }
"#;
    let scenario = parsed(&read(text, RETRIES).expect("the definitions are supported"));
    assert_eq!(names(&scenario), ["mqtt", "orders:new", "wait a while"]);
    // A policy for queues of all kinds limits the deliveries of quorum queues only.
    let broader = parsed(
        &read(text, &RETRIES.replace("\"quorum_queues\"", "\"queues\"")).expect("the definitions are supported"),
    );
    assert_eq!([0, 1].map(|queue: usize| broader.queues[queue].rules.delivery_limit), [None, Some(7)]);
    let [mqtt, orders, waiting] = [0, 1, 2].map(|queue: usize| &scenario.queues[queue].rules);
    assert_eq!((orders.delivery_limit, orders.length_max, mqtt.delivery_limit), (Some(7), Some(900), None));
    assert_eq!([mqtt, orders, waiting].map(|rules| rules.dead_letters.map(|to| to.0)), [None, Some(2), Some(1)]);
    // The only TTL is on the retry queue, which stays empty without rejects. The TTL invariant is therefore not
    // required.
    assert!(!scenario.expect.invariants.contains(&ferret_check::Invariant::Ttl));
}

#[test]
fn a_starter_scenario_skips_unsupported_queues() {
    let text = scenario_for("mine", "broker.json", RETRIES, None).expect("there are queues").text;
    assert!(text.contains("# Note: `log` is left out: the queue `log` uses a feature"), "{text}");
    let scenario = parsed(&read(&text, RETRIES).expect("the definitions are supported"));
    let groups: Vec<(&str, &str)> =
        scenario.publishers.iter().map(|group| (group.name.as_str(), names(&scenario)[group.queue])).collect();
    assert_eq!(groups, [("to-mqtt", "mqtt"), ("to-orders-new", "orders:new")]);
    let consumed: Vec<&str> = scenario.consumers.iter().map(|group| names(&scenario)[group.queue]).collect();
    assert_eq!(consumed, ["mqtt", "orders:new"]);
    assert!(scenario_for("mine", "broker.json", "[]", None).is_err());
}

#[test]
fn a_file_without_definitions_is_refused_with_the_reason() {
    let label = |broker: &str, scenario: &str| {
        let problems = read(&scenario.replace("QUEUES", ""), broker).expect_err("the definitions are invalid");
        format!("{:?}", problems[0])
    };
    assert!(label("queues: []", SCENARIO).contains("it is not JSON"));
    assert!(label("{}", SCENARIO).contains("no queues and exchanges"));
    assert!(label(BROKER, &SCENARIO.replace("\"shop\" }", "\"shp\" }")).contains("virtual hosts /, shop"));
}

#[test]
fn unexpanded_definitions_are_reported() {
    let problems = Scenario::parse("mine.toml", &SCENARIO.replace("QUEUES", "queues = [{ name = \"new\" }]"));
    let problems = problems.expect_err("the file was not read");
    assert!(problems.iter().any(|problem| problem.message == "`broker.json` was not read"), "{problems:?}");
}
