//! Each harmful change has a harmless twin.

use super::*;

fn shop() -> Json {
    json!({
        "queues": [
            quorum("pay", json!({ "x-dead-letter-exchange": "retry", "x-dead-letter-routing-key": "later" })),
            quorum("pay.retry", json!({ "x-message-ttl": 5000, "x-dead-letter-exchange": "work", "x-dead-letter-routing-key": "pay.again" })),
            quorum("audit", json!({ "x-max-length": 1000 })),
            quorum("unrouted", json!({})),
        ],
        "exchanges": [
            { "vhost": "/", "name": "work", "type": "topic", "durable": true, "arguments": { "alternate-exchange": "rest" } },
            exchange("retry", "direct"),
            exchange("rest", "fanout"),
        ],
        "bindings": [
            binding("work", "pay", "pay.#"),
            binding("retry", "pay.retry", "later"),
            binding("work", "audit", "audit"),
            binding("rest", "unrouted", ""),
        ],
        "parameters": [{ "vhost": "/", "component": "shovel", "name": "out", "value": { "src-uri": "amqp://u:secret@h", "src-queue": "audit" } }],
    })
}

/// Returns each change as a sentence. A harmful one begins with `!`.
fn changes_with(edit: impl FnOnce(&mut Json), answer: impl FnOnce(&mut Answers)) -> Vec<String> {
    let mut file = shop();
    edit(&mut file);

    // The earlier configuration comes from a baseline.
    let stored = serde_json::to_string(&plan(&shop()).configuration).unwrap();
    assert!(!stored.contains("secret"), "{stored}");
    let notices =
        plan_with(&file, answer).configuration.changes_since(&serde_json::from_str(&stored).unwrap()).unwrap();

    let sentence =
        |it: Notice| format!("{}{} {}", if it.is_harmful { "!" } else { "" }, it.subjects.join(", "), it.predicate);
    notices.into_iter().map(sentence).collect()
}

#[track_caller]
fn assert_harmful(start: &str, edit: impl FnOnce(&mut Json)) {
    let changes = changes_with(edit, |_| {});
    assert!(changes.iter().any(|change| change.starts_with(&format!("!{start}"))), "{changes:#?}");
}

#[track_caller]
fn assert_harmless(edit: impl FnOnce(&mut Json)) {
    let changes = changes_with(edit, |_| {});
    assert!(!changes.is_empty() && changes.iter().all(|change| !change.starts_with('!')), "{changes:#?}");
}

fn list<'a>(file: &'a mut Json, name: &str) -> &'a mut Vec<Json> {
    file[name].as_array_mut().unwrap()
}

#[test]
fn the_order_of_the_entries_is_no_change() {
    assert_eq!(changes_with(|file| list(file, "bindings").reverse(), |_| {}), [""; 0]);
}

#[test]
fn a_queue_must_keep_a_binding() {
    assert_harmful("`audit` is no longer bound", |file| _ = list(file, "bindings").remove(2));
    assert_harmless(|file| list(file, "bindings").push(binding("work", "audit", "more")));
}

#[test]
fn a_new_binding_must_take_all_keys_of_the_one_that_it_replaces() {
    assert_harmful("`pay` no longer gets all of the key `pay.#`", |file| {
        file["bindings"][0]["routing_key"] = "pay.*".into()
    });
    assert_harmful("`audit` no longer gets the key `audit`", |file| file["bindings"][2]["routing_key"] = "adit".into());
    assert_harmless(|file| file["bindings"][2]["routing_key"] = "audit.#".into());
}

#[test]
fn a_pattern_stops_matching_on_a_direct_exchange() {
    assert_harmful("`pay` no longer gets", |file| file["exchanges"][0]["type"] = "direct".into());
    assert_harmless(|file| file["exchanges"][1]["type"] = "topic".into());
}

#[test]
fn dead_letters_must_still_arrive() {
    assert_harmful("`pay` now has dead letters that reach no queue", |file| _ = list(file, "bindings").remove(1));
    assert_harmful("`pay` no longer passes on", |file| file["queues"][0] = quorum("pay", json!({})));
    assert_harmless(|file| {
        file["queues"][0]["arguments"]["x-dead-letter-routing-key"] = "soon".into();
        file["bindings"][1]["routing_key"] = "soon".into();
    });
    assert_harmless(|file| {
        file["queues"][0]["arguments"]["x-dead-letter-exchange"] = "again".into();
        file["exchanges"][1]["name"] = "again".into();
        file["bindings"][1]["source"] = "again".into();
    });
}

#[test]
fn an_alternate_exchange_is_followed() {
    assert_harmful("`unrouted` no longer gets the unroutable", |file| file["exchanges"][0]["arguments"] = json!({}));
    assert_harmless(|file| {
        file["exchanges"][0]["arguments"]["alternate-exchange"] = "other".into();
        file["exchanges"][2]["name"] = "other".into();
        file["bindings"][3]["source"] = "other".into();
    });

    let mut file = shop();
    assert_eq!(plan(&file).risks, [""; 0]);
    list(&mut file, "bindings").remove(3);
    assert!(plan(&file).risks[0].starts_with("the alternate exchange of `work` reaches no queue"));
}

#[test]
fn a_removed_queue_may_leave_no_route_without_an_end() {
    assert_harmful("the exchange `rest` now routes the messages to no queue", |file| {
        _ = list(file, "queues").remove(3)
    });
    assert_harmless(|file| {
        file["queues"][3]["name"] = "leftovers".into();
        file["bindings"][3]["destination"] = "leftovers".into();
    });
}

#[test]
fn a_rule_is_harmful_only_if_it_discards_more() {
    assert_harmful("`audit` now has `max-length` 10,", |file| {
        file["queues"][2]["arguments"]["x-max-length"] = 10.into()
    });
    assert_harmless(|file| file["queues"][2]["arguments"]["x-max-length"] = 5000.into());
    assert_harmless(|file| file["queues"][1]["arguments"]["x-message-ttl"] = 1000.into());
    assert_harmful("`audit` is no longer durable", |file| file["queues"][2]["durable"] = false.into());
}

#[test]
fn a_setting_from_a_policy_names_that_policy() {
    let definition = json!({ "message-ttl": 3_600_000 });
    let policy = json!({ "vhost": "/", "name": "catch-all", "pattern": ".*", "definition": definition });
    let changes = changes_with(
        |file| file["policies"] = json!([policy]),
        |answers| {
            for queue in ["audit", "unrouted", "pay"] {
                answer_for(answers, queue).effective_policy = keys(&definition);
                answer_for(answers, queue).policy.best = vec!["catch-all".to_owned()];
            }
        },
    );

    let predicate = "now gets `message-ttl` 3600000 from the policy `catch-all`";
    let harmful = format!("!`audit`, `unrouted` {predicate}: expired messages reach no queue");
    assert_eq!(changes, [harmful, format!("`pay` {predicate}")]);
}

#[test]
fn a_link_that_acks_early_is_a_risk() {
    let set = |mode: &'static str| move |file: &mut Json| file["parameters"][0]["value"]["ack-mode"] = mode.into();
    assert_harmful("the shovel `out` now has the ack mode `no-ack`", set("no-ack"));
    assert_eq!(changes_with(set("on-confirm"), |_| {}), [""; 0]);

    let mut file = shop();
    assert!(plan(&file).left_out.iter().any(|it| it.starts_with("the shovel `out` (ack mode `on-confirm`)")));
    set("on-publish")(&mut file);
    assert!(plan(&file).risks[0].contains("`on-publish`, so a failure can lose"));
}

#[test]
fn the_route_of_a_shovel_must_stay_while_its_source_exists() {
    assert_harmful(r#"the shovel `out` now has `src-queue` "pay" (it was "audit")"#, |file| {
        file["parameters"][0]["value"]["src-queue"] = "pay".into();
    });
    assert_harmful("the shovel `out` was removed", |file| list(file, "parameters").clear());

    assert_harmless(|file| file["parameters"][0]["name"] = "renamed".into());
    assert_harmless(|file| {
        list(file, "parameters").clear();
        list(file, "queues").remove(2);
        list(file, "bindings").remove(2);
    });
}

#[test]
fn a_new_binding_may_take_the_messages_of_an_alternate_exchange_only_to_a_queue() {
    let tap = |kind: &'static str, has_queue: bool| {
        move |file: &mut Json| {
            let mut feed = binding("work", "tap", "#");
            feed["destination_type"] = "exchange".into();
            list(file, "exchanges").push(exchange("tap", kind));
            list(file, "bindings").extend([feed].into_iter().chain(has_queue.then(|| binding("tap", "audit", ""))));
        }
    };

    assert_harmful("`unrouted` no longer gets the unroutable messages of `work`", tap("fanout", false));
    assert_harmful("`unrouted` no longer gets the unroutable messages of `work`", tap("headers", true));
    assert_harmless(tap("fanout", true));
}

#[test]
fn several_bindings_can_replace_one_that_needs_any_header() {
    let with_bindings = |all: &[Json]| {
        let bound = |arguments: &Json| {
            let mut bound = binding("amq.headers", "q", "");
            bound["arguments"] = arguments.clone();
            bound
        };
        let bindings = Vec::from_iter(all.iter().map(bound));
        plan(&json!({ "queues": [quorum("q", json!({}))], "bindings": bindings })).configuration
    };
    let before = with_bindings(&[json!({ "x-match": "any", "country": "de", "zone": "eu" })]);
    let parts = [json!({ "x-match": "any", "country": "de" }), json!({ "zone": "eu" })];

    assert!(!with_bindings(&parts).changes_since(&before).unwrap()[0].is_harmful);
    assert!(with_bindings(&parts[..1]).changes_since(&before).unwrap()[0].is_harmful);
}

#[test]
fn a_binding_of_headers_may_only_become_wider() {
    let with_headers = |arguments: Json| {
        let mut bound = binding("amq.headers", "q", "");
        bound["arguments"] = arguments;
        plan(&json!({ "queues": [quorum("q", json!({}))], "bindings": [bound] })).configuration
    };
    let is_harmful = |arguments| {
        let before = with_headers(json!({ "x-match": "all", "region": "eu", "kind": "pdf" }));
        with_headers(arguments).changes_since(&before).unwrap()[0].is_harmful
    };

    assert!(is_harmful(json!({ "x-match": "all", "region": "us", "kind": "pdf" })));
    assert!(!is_harmful(json!({ "x-match": "all", "kind": "pdf" })));
}

#[test]
fn a_retry_queue_has_its_consumers_at_the_queue_to_which_it_returns_messages() {
    let plan = plan(&shop());
    let consumed = |queue: &str| {
        let class = plan.classes.iter().position(|class| class.members == [queue]).unwrap();
        let scenario = parsed(&plan.part_of(&plan.scenarios[0], |it| it == class).unwrap());
        scenario.queues[scenario.consumers[0].queue].name.clone()
    };

    assert_eq!(consumed("pay"), "pay");
    assert_eq!(consumed("pay.retry"), "pay~2");
}

#[test]
fn a_part_of_a_scenario_is_found_by_its_name() {
    let plan = plan(&shop());
    let part = plan.part_of(&plan.scenarios[0], |class| class != 1).unwrap();

    assert_eq!(part.name, "kill.rows-1-3-4");
    assert_eq!(plan.scenario_named(&part.name).unwrap().text, part.text);
    assert!(plan.scenario_named("kill.rows-9").is_none());
}

#[test]
fn a_row_keeps_its_identity_until_a_queue_on_its_path_changes() {
    let identity = |file: &Json, queue| {
        let plan = plan(file);
        plan.identity(class_of(&plan, queue))
    };
    let mut file = shop();
    file["queues"][1]["arguments"]["x-message-ttl"] = 6000.into();

    assert_eq!(identity(&file, "audit"), identity(&shop(), "audit"));
    assert_ne!(identity(&file, "pay"), identity(&shop(), "pay"));
}
