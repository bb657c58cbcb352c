use std::collections::BTreeSet;

use super::*;
use crate::{QueueKind, chain::FaultChain};

fn scenario(nodes: u64, seconds: u64, more: &str) -> Scenario {
    let text = format!(
        "version = 1\nname = 's'\nrun.duration = '{seconds}s'\n\
         cluster = {{ nodes = {nodes}, broker = 'rabbitmq', rabbitmq-conf = 'net_ticktime = 4' }}\n\
         queues = [{{ name = 'q' }}]\npublishers = [{{ name = 'p', queue = 'q', rate = 1 }}]\n\
         [swarm]\ncombinations = true\n{more}"
    );
    Scenario::parse("s.toml", &text).expect("the scenario is valid")
}

fn drawn(scenario: &Scenario, seeds: std::ops::Range<u64>) -> Vec<Scenario> {
    seeds.map(|seed| scenario.clone().drawn_by_swarm(seed)).collect()
}

fn kinds(scenarios: &[Scenario]) -> BTreeSet<&'static str> {
    scenarios.iter().flat_map(|scenario| &scenario.steps).map(|step| step.action.kind()).collect()
}

#[test]
fn every_seed_is_a_valid_scenario_with_steps_that_can_be_written_again() {
    for (nodes, seconds) in [(1, 10), (2, 28), (3, 28), (5, 10)] {
        for scenario in drawn(&scenario(nodes, seconds, ""), 0..48) {
            assert!(!scenario.steps.is_empty(), "{}", scenario.text);
            let written = Scenario::parse("s.toml", &scenario.to_toml()).expect("the written scenario is valid");
            assert_eq!(written.rabbitmq, scenario.rabbitmq);
        }
    }
}

#[test]
fn any_sixteen_seeds_have_each_type_of_queue_and_each_kind_of_failure() {
    for first in [1, 1_005] {
        let scenarios = drawn(&scenario(3, 28, ""), first..first + 16);
        let wanted = ["kill", "partition", "power-loss", "rolling-restart", "drain", "shrink", "grow", "runbook"];
        assert!(kinds(&scenarios).is_superset(&wanted.into()), "{:?}", kinds(&scenarios));
        assert!(scenarios.iter().any(Scenario::has_stream_consumers));
        assert!(scenarios.iter().any(|it| !it.admins.is_empty()));
        assert!(scenarios.iter().any(|it| it.changed_compact_after().is_some()));
    }
}

#[test]
fn only_the_listed_faults_are_drawn() {
    let scenarios = drawn(&scenario(3, 28, "faults = ['kill', 'shrink', 'grow']"), 0..24);
    assert_eq!(kinds(&scenarios), ["grow", "kill", "shrink"].into());
}

#[test]
fn only_a_drawn_queue_may_lose_unsynced_messages() {
    let text = scenario(3, 28, "").text.replace("{ name = 'q' }", "{ name = 'q', type = 'classic' }");
    for scenario in drawn(&Scenario::parse("s.toml", &text).expect("the scenario is valid"), 0..16) {
        for queue in scenario.queues.iter().filter(|queue| queue.kind == QueueKind::Classic) {
            assert_eq!(queue.may_lose_unsynced, queue.name != "q");
        }
    }
}

#[test]
fn a_chain_has_the_workloads_of_its_seed() {
    let scenario = scenario(3, 28, "");
    assert!(FaultChain::new(&scenario, 1, &[]).is_none());

    let chain = FaultChain::new(&scenario, 16, &[]).expect("the seed's theme is a chain");
    assert_eq!(chain.scenario().queues, scenario.drawn_by_swarm(16).queues);
}

#[test]
fn version_3_keeps_the_steps_and_ends_with_a_calm_period() {
    let released = drawn(&scenario(3, 28, ""), 1..4);
    for (calm, released) in drawn(&scenario(3, 28, "version = 3"), 1..4).iter().zip(&released) {
        assert_eq!(calm.run.duration.as_secs(), 48);
        assert_eq!(kinds(std::slice::from_ref(calm)), kinds(std::slice::from_ref(released)));
        assert_eq!(calm.queues, released.queues);
    }
}

#[test]
fn a_disconnect_gets_a_calm_period_only_if_known_failures_are_not_avoided() {
    for (more, seconds) in [("version = 3", 28), ("version = 3\navoid-known-failures = false", 48)] {
        let scenario = scenario(3, 28, more);
        let chain = FaultChain::new(&scenario, 16, &[]).expect("the seed's theme is a chain");
        assert_eq!(chain.scenario().run.duration.as_secs(), seconds);
        assert_eq!(scenario.drawn_by_swarm(4).run.duration.as_secs(), seconds);
    }
}

#[test]
fn streams_meet_power_losses_only_if_known_failures_are_not_avoided() {
    let meets = |more: &str| {
        let has_power_loss = |it: &Scenario| it.steps.iter().any(|step| step.action.kind() == "power-loss");
        drawn(&scenario(3, 28, more), 0..96).iter().any(|it| it.has_streams() && has_power_loss(it))
    };
    assert!(!meets(""));
    assert!(meets("avoid-known-failures = false"));
}
