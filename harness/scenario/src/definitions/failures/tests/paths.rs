//! Tests of where dead letters go, and of the rows that follow from it.

use super::*;

fn dead_letters(name: &str, exchange: &str, key: &str) -> Json {
    quorum(name, json!({ "x-dead-letter-exchange": exchange, "x-dead-letter-routing-key": key }))
}

fn to_exchange(source: &str, destination: &str, key: &str) -> Json {
    let mut binding = binding(source, destination, key);
    binding["destination_type"] = "exchange".into();
    binding
}

fn reached(plan: &FailurePlan, queue: &str) -> Vec<String> {
    class_of(plan, queue).dead_letter_queues.iter().map(|(name, _)| name.clone()).collect()
}

#[test]
fn two_queues_share_a_row_only_if_their_dead_letter_queues_are_alike() {
    let plan_with_second = |second: Json| {
        let queues = [dead_letters("a", "", "x"), dead_letters("b", "", "y"), quorum("x", json!({})), second];
        plan(&json!({ "queues": queues }))
    };
    assert_eq!(rows(&plan_with_second(quorum("y", json!({})))), set(["a b", "x y"]));
    assert_eq!(rows(&plan_with_second(queue("y", json!({})))), set(["a", "b", "x", "y"]));
}

#[test]
fn a_route_that_ends_nowhere_is_named_and_stays_in_the_runs() {
    let plan_with_kind = |kind| {
        plan(&json!({
            "queues": [dead_letters("orders", "dlx", "failed"), quorum("dead", json!({}))],
            "exchanges": [exchange("dlx", kind)],
            "bindings": [binding("dlx", "dead", "#")],
        }))
    };
    assert_eq!(notes(&plan_with_kind("topic"), "orders"), "");

    let direct = plan_with_kind("direct");
    assert_eq!(notes(&direct, "orders"), "its dead letters reach no queue: `dlx` has no route for the key `failed`");
    let scenario = parsed(&direct.scenarios[0]);
    assert!(scenario.queues.iter().any(|queue| queue.name == "orders" && queue.rules.letter_exchange.is_some()));
}

#[test]
fn dead_letters_follow_bound_exchanges_and_use_an_alternate_only_without_a_match() {
    let mut dlx = exchange("dlx", "direct");
    dlx["arguments"] = json!({ "alternate-exchange": "rest" });
    let plan = plan(&json!({
        "queues": [dead_letters("a", "dlx", "a"), dead_letters("b", "dlx", "b"), quorum("x", json!({})), queue("y", json!({}))],
        "exchanges": [dlx, exchange("next", "fanout"), exchange("rest", "fanout")],
        "bindings": [to_exchange("dlx", "next", "a"), binding("next", "x", ""), binding("rest", "y", "")],
    }));
    assert_eq!([reached(&plan, "a"), reached(&plan, "b")], [["x"], ["y"]]);
}

#[test]
fn a_retry_queue_returns_its_messages() {
    let plan = plan(&json!({
        "queues": [
            quorum("jobs", json!({ "x-dead-letter-exchange": "retry" })),
            queue("wait", json!({ "x-dead-letter-exchange": "", "x-message-ttl": 1000 })),
        ],
        "exchanges": [exchange("retry", "fanout")],
        "bindings": [binding("retry", "wait", "")],
    }));
    assert_eq!([reached(&plan, "jobs"), reached(&plan, "wait")], [["wait"], ["jobs"]]);

    let scenario = parsed(&plan.scenarios[0]);
    let next = |queue: &crate::Queue| &scenario.queues[queue.rules.dead_letters.unwrap().0 as usize];
    let jobs = scenario.queues.iter().find(|queue| queue.name == "jobs").unwrap();
    assert_eq!(next(next(jobs)).name, "jobs");
}

#[test]
fn the_exchange_of_a_plugin_affects_only_the_queues_behind_it() {
    let plan = plan(&json!({
        "queues": [quorum("orders", json!({})), quorum("reminders", json!({})), dead_letters("retry", "later", "due")],
        "exchanges": [exchange("later", "x-delayed-message")],
        "bindings": [binding("later", "reminders", "due")],
    }));
    assert_eq!(rows(&plan), set(["orders", "reminders", "retry"]));
    assert_eq!(notes(&plan, "orders"), "");
    assert!(notes(&plan, "reminders").contains("`later` (x-delayed-message) is left out"));
    assert!(notes(&plan, "retry").contains("cannot follow its dead letters to the exchange `later`"));
    assert!(!plan.scenarios[0].text.contains("later\"\ntype = \"x-"));
}

#[test]
fn a_chain_of_thirty_delay_queues_costs_as_much_as_one_of_three() {
    let chain = |levels: u64| {
        let mut queues = vec![quorum("level-0", json!({}))];
        for level in 1..=levels {
            let mut queue = dead_letters(&format!("level-{level}"), "", &format!("level-{}", level - 1));
            queue["arguments"]["x-message-ttl"] = (level * 1000).into();
            queues.push(queue);
        }
        plan(&json!({ "queues": queues }))
    };
    let long = chain(30);
    assert_eq!(parsed(&long.scenarios[0]).queues.len(), parsed(&chain(3).scenarios[0]).queues.len());
    assert_eq!(class_of(&long, "level-30").settings, ["dead-letter-exchange", "message-ttl 2000 to 30000"]);
}

#[test]
fn a_path_with_many_queues_is_cut_and_says_so() {
    let mut queues = vec![dead_letters("source", "all", "")];
    queues.extend((0..20).map(|number| quorum(&format!("q{number}"), json!({}))));
    queues.push(queue("z", json!({})));
    let bindings = Vec::from_iter(queues[1..].iter().map(|it| binding("all", it["name"].as_str().unwrap(), "")));

    let plan = plan(&json!({ "queues": queues, "exchanges": [exchange("all", "fanout")], "bindings": bindings }));
    assert!(notes(&plan, "source").starts_with("the runs have 2 of the 21 queues that its dead letters reach"));
    assert!(class_of(&plan, "source").run_queues.iter().any(|name| name.starts_with('z')), "each kind stays");
}
