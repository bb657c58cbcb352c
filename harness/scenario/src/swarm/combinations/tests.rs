//! Tests that each focus generates its situation, within the limits of the fault model.

use crate::{Action, Scenario};

const BASE: &str = "version = 1\nname = 'a'\nrun.duration = '30s'\ncluster = { nodes = 3 }\n\
    queues = [{ name = 'orders' }]\npublishers = [{ name = 'shop', queue = 'orders', rate = 1 }]\n\
    [swarm]\ncombinations = true\n";

fn generate(focus: &str) -> Vec<Scenario> {
    let scenario = Scenario::parse("a.toml", &format!("{BASE}focus = [{focus}]")).unwrap();
    (1..=16).map(|seed| scenario.clone().drawn_by_swarm(seed)).collect()
}

fn count(scenario: &Scenario, kind: &str) -> usize {
    scenario.steps.iter().filter(|step| step.action.kind() == kind).count()
}

#[test]
fn seeds_take_the_situations_in_turn() {
    let all = generate("'frame-loss', 'long-outage'");
    assert_eq!(Vec::from_iter(all[..4].iter().map(|it| count(it, "frame-loss"))), [1, 0, 1, 0]);
    let shares_name = |it: &Scenario| it.exchanges.iter().any(|x| it.queues.iter().any(|queue| queue.name == x.name));
    assert!(all.iter().any(shares_name));
}

#[test]
fn a_node_is_removed_from_an_idle_cluster_only_if_three_remain() {
    let removing = Vec::from_iter(generate("'idle-cluster'").into_iter().filter(|it| count(it, "remove-member") > 0));
    assert!(!removing.is_empty());
    assert!(removing.iter().all(|it| it.cluster.nodes > 3 || count(it, "add-member") == 1));
}

#[test]
fn only_one_node_is_wiped_twice_and_every_queue_tolerates_it() {
    let wiping = Vec::from_iter(generate("'repeated-fault'").into_iter().filter(|it| count(it, "wipe") > 0));
    assert!(!wiping.is_empty());
    for scenario in wiping {
        let actions = scenario.steps.iter().map(|step| &step.action);
        let wipes = Vec::from_iter(actions.filter(|action| matches!(action, Action::Wipe { .. })));
        assert_eq!(wipes, [wipes[0]; 2]);
        assert!(scenario.queues.iter().all(|queue| queue.group_size > 2), "{}", scenario.text);
    }
}

#[test]
fn every_long_outage_meets_batched_acks_and_transactions() {
    for scenario in generate("'long-outage'") {
        assert!(scenario.consumers.iter().any(|group| group.habits.ack_every > 1));
        assert!(scenario.consumers.iter().any(|group| group.habits.transactions));
    }
}

#[test]
fn a_scenario_with_every_client_option_can_be_swarmed_again() {
    let mut scenario = generate("'long-outage'").remove(0);
    scenario.swarm = None;
    scenario.enable_swarm();
    for seed in 1..=40 {
        let drawn = scenario.clone().drawn_by_swarm(seed);
        assert!(drawn.consumers.iter().any(|group| group.habits.any_order && group.habits.ack_every == 1));
    }
}

#[test]
fn a_focus_that_does_not_fit_the_scenario_is_refused() {
    let misfits = [("combinations = true", ""), ("'30s'", "'29s'"), ("= 3", "= 2"), ("= 3", "= 3, spares = 1")];
    for (old, new) in misfits {
        let text = format!("{}focus = ['frame-loss']", BASE.replace(old, new));
        let problems = Scenario::parse("a.toml", &text).unwrap_err();
        assert_eq!(problems[0].message, "this scenario cannot use `focus`");
    }
}
