//! Tests that the queues, clients and fault sequences generated with `combinations` are valid, varied and within the
//! fault model.

use std::collections::BTreeSet;

use ferret_events::{Change, EventKind, Settle};
use ferret_reports::Verdict;
use ferret_scenario::{Action, OnCancel, Request, Scenario};
use ferret_search::scenario_of;

use super::{
    fixture::{TestScenario, parse, run},
    swarm::{all_scenarios, assert_replays_without_swarm, kinds, with_swarm},
};

fn hunt_scenario() -> Scenario {
    all_scenarios().into_iter().find(|it| it.name == "hunt-combinations").expect("the hunt has it")
}

fn generate(scenario: &Scenario, seeds: u64) -> impl Iterator<Item = Scenario> {
    (1..=seeds).map(|seed| scenario.clone().drawn_by_swarm(seed))
}

/// Returns a small scenario whose `[swarm]` table has `combinations = true` and `keys`.
fn small_scenario(keys: &str) -> String {
    with_swarm(&format!("combinations = true\n{keys}"), "").replace("duration = \"4s\"", "duration = \"12s\"")
}

#[test]
#[ignore = "second tier: slow"]
fn every_scenario_of_the_tree_that_is_long_enough_can_draw_combinations() {
    for scenario in all_scenarios().iter().filter(|scenario| scenario.swarm.is_none() && !scenario.uses_rabbitmq()) {
        let mut unlimited = scenario.clone();
        unlimited.expect.thresholds.clear();
        let text = format!("{}\n[swarm]\ncombinations = true\n", unlimited.to_toml());
        match Scenario::parse(&scenario.path, &text) {
            Ok(wider) => assert!(generate(&wider, 3).all(|drawn| drawn.queues.len() > scenario.queues.len())),
            Err(problems) => assert!(format!("{problems:?}").contains("too short for combinations"), "{problems:?}"),
        }
    }
    // Seed 941 is an edge case: its large messages would start before the load does.
    assert!(hunt_scenario().drawn_by_swarm(941).run.disk.size < 1 << 30);
    for nodes in [1, 2, 7] {
        let text = small_scenario("").replace("nodes = 3", &format!("nodes = {nodes}"));
        assert!(generate(&parse(&text), 40).all(|drawn| drawn.cluster.nodes >= nodes));
    }
}

#[test]
#[ignore = "second tier: slow"]
fn a_hundred_seeds_cover_rare_feature_combinations() {
    let all: Vec<Scenario> = generate(&hunt_scenario(), 100).collect();
    let some = |what: &str, has: &dyn Fn(&Scenario) -> bool| assert!(all.iter().any(has), "no seed has {what}");
    some("a fanout to a queue that refuses", &|it| {
        let mut bound = it.exchanges.iter().filter(|to| to.bindings.len() > 1).flat_map(|to| &to.bindings);
        bound.any(|binding| it.queues[binding.queue].rules.refuses)
    });
    some("a lock and a node that stays away", &|it| {
        !it.lockers.is_empty() && it.steps.iter().any(|step| step.lasts.is_some_and(|lasts| lasts.min.as_secs() > 12))
    });
    some("admins where dead letters go", &|it| {
        let gets_letters =
            |to| it.queues.iter().any(|from| from.rules.dead_letters.is_some_and(|it| it.0 as usize == to));
        it.admins.iter().any(|group| gets_letters(group.queue))
    });
    some("an exchange that is deleted", &|it| {
        it.admins.iter().any(|by| by.requests.contains(&Request::DeleteExchange))
    });
    some("`basic.recover`", &|it| it.consumers.iter().any(|group| group.habits.on_cancel == OnCancel::Recover));
    some("a crash that waits for something", &|it| it.steps.iter().any(|step| step.trigger.is_some()));
    assert_eq!(all.iter().map(|it| &it.text).collect::<BTreeSet<_>>().len(), all.len());
}

#[test]
#[ignore = "second tier: slow"]
fn one_node_is_wiped_and_only_if_every_queue_tolerates_it() {
    let losing: Vec<Scenario> = generate(&hunt_scenario(), 200).filter(|it| kinds(it).contains("wipe")).collect();
    assert!(losing.len() > 20, "{}", losing.len());
    for scenario in losing {
        assert!(scenario.queues.iter().all(|queue| queue.group_size > 2), "{}", scenario.text);
        assert_eq!(scenario.steps.iter().filter(|step| step.action.kind() == "wipe").count(), 1);
        let changes = |step: &&_| matches!(step, &&Action::Operate { .. }) && step.kind() != "transfer-leader";
        assert_eq!(scenario.steps.iter().map(|step| &step.action).filter(changes).count(), 0, "{}", scenario.text);
    }
}

#[test]
fn the_swarm_uses_only_listed_faults_and_keeps_explicit_settings() {
    let text =
        small_scenario("faults = [\"pause\", \"kill\"]").replace("nodes = 3", "nodes = 3\nconsumer-timeout = \"77s\"");
    let all: Vec<Scenario> = generate(&parse(&text), 40).collect();
    assert_eq!(all.iter().flat_map(kinds).collect::<BTreeSet<_>>(), BTreeSet::from(["kill", "pause"]));
    assert!(all.iter().all(|it| it.cluster.consumer_timeout.as_secs() == 77));
}

#[test]
#[ignore = "second tier: slow"]
fn a_combination_runs_again_without_the_swarm() {
    assert_replays_without_swarm(&parse(&small_scenario("")), 2);
}

#[test]
fn combinations_have_every_second_seed_of_a_hunt() {
    let named = |name: &str| Scenario { name: name.to_owned(), ..TestScenario::default().scenario() };
    let turns =
        |all: &[Scenario]| (1..=6).map(|seed| scenario_of(all, seed).name.clone()).collect::<Vec<_>>().join(" ");
    let drawing = Scenario { name: "c".to_owned(), ..hunt_scenario() };
    assert_eq!(turns(&[named("a"), named("b"), drawing.clone()]), "a c b c a c");
    assert_eq!(turns(&[named("a"), named("b")]), "a b a b a b");
    assert_eq!(turns(&[drawing]), "c c c c c c");
}

#[test]
#[ignore = "second tier: slow"]
fn consumers_settle_out_of_order_by_nack_and_in_transactions_and_admins_delete_exchanges() {
    let text = r#"
version = 1
name = "habits"
run = { duration = "4s" }
cluster = { nodes = 3 }
queues = [{ name = "jobs" }]
exchanges = [{ name = "work", type = "fanout", queues = ["jobs"] }]
publishers = [{ name = "pub", queue = "jobs", exchange = "work", rate = 100 }]
admins = [{ name = "adm", queue = "jobs", exchange = "work", rate = 1, requests = ["delete-exchange", "declare-exchange"] }]
consumers = [
  { name = "a", queue = "jobs", work = "1ms..200ms", any-order = true, reject = 0.3, reject-by-nack = true },
  { name = "b", queue = "jobs", work = "300ms", cancel-every = "1s", on-cancel = "recover" },
  { name = "c", queue = "jobs", work = "300ms", cancel-every = "1s", on-cancel = "nack", transactions = true },
]
"#;
    let scenario = parse(text);
    assert_eq!(parse(&scenario.to_toml()).consumers, scenario.consumers);
    let output = run(&scenario, 1);
    assert_eq!(output.record.verdict(), Verdict::Pass, "{:?}", output.record.reason_texts());
    let events = || output.history.events.iter().map(|event| &event.kind);
    let settles = || {
        events().filter_map(|kind| match *kind {
            EventKind::Settle { channel, tag, settle } => Some((channel, tag, settle)),
            _ => None,
        })
    };
    let channels = |wanted| settles().filter(|it| it.2 == wanted).map(|it| it.0).collect::<BTreeSet<_>>();
    assert_eq!(channels(Settle::Nack { requeue: true, multiple: true }).len(), 2, "b and c requeue everything");
    let nacking = channels(Settle::Nack { requeue: false, multiple: false });
    assert!(!settles().filter(|it| nacking.contains(&it.0)).is_sorted_by_key(|it| it.1), "a settles out of order");
    assert!(events().any(|kind| matches!(kind, EventKind::SettleCommitted { .. })));
    assert!(events().any(|kind| matches!(kind, EventKind::ChangeAsked { change: Change::DeleteExchange { .. }, .. })));
    assert!(output.record.messages.redelivered > 0 && output.record.messages.unknown > 0);
}
