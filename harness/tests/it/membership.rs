//! Tests for operator steps that change leadership or membership, and for their validation errors.

use std::collections::BTreeSet;

use ferret_engine::{FinishedRun, RunOptions};
use ferret_events::EventKind;
use ferret_record::FaultRecord;
use ferret_reports::Verdict;
use ferret_scenario::{Action, Scenario, Target};
use warren::platform::{GroupId, NodeId, Observation, Sabotage};

use super::fixture::{SECOND, assert_passed, began, ended, leader, parse};

const ORDERS: GroupId = GroupId(2);

/// Returns a scenario with four nodes and a spare, a queue with `size` voters, and the timeline `steps`.
fn scenario_text(size: u64, steps: &str) -> String {
    format!(
        r#"
version = 1
name = "members"
[run]
duration = "4s"
liveness = "4s"
publish-timeout = "2s"
net = {{ latency = "1ms..3ms" }}
disk = {{ sync = "1ms..3ms" }}
[cluster]
nodes = 4
spares = 1
[[queues]]
name = "orders"
group-size = {size}
[[publishers]]
name = "pub"
count = 2
queue = "orders"
rate = 30
[[consumers]]
name = "con"
queue = "orders"
[timeline]
steps = [{steps}]
"#
    )
}

fn play(size: u64, steps: &str) -> FinishedRun {
    super::fixture::run(&parse(&scenario_text(size, steps)), 1)
}

/// Returns the first fault of `kind`, asserting that it had an effect whose description starts with `effect`.
fn assert_effect<'a>(output: &'a FinishedRun, kind: &str, effect: &str) -> &'a FaultRecord {
    let fault = output.record.faults.iter().find(|fault| fault.kind.name() == kind).expect("there is such a step");
    assert!(fault.bit && fault.effect.starts_with(effect), "{fault:?}");
    fault
}

/// Returns the distinct voter lists that the nodes have for `orders` at time `at`.
fn voters(output: &FinishedRun, at: u64) -> BTreeSet<Vec<NodeId>> {
    let mut counted = std::collections::BTreeMap::new();
    for event in output.history.events.iter().take_while(|event| event.at.0 <= at) {
        if let EventKind::Observed { node, observation: Observation::Members { group: ORDERS, voters, .. } } =
            &event.kind
        {
            counted.insert(*node, voters.to_vec());
        }
    }
    counted.into_values().collect()
}

#[test]
#[ignore = "second tier: slow"]
fn a_transfer_makes_the_named_follower_the_leader() {
    let step = r#"{ at = "1s", transfer-leader = { queue = "orders", to = "one-follower:orders" } }"#;
    let output = play(3, step);
    let fault = assert_effect(&output, "transfer-leader", "changed 1 leader; ");
    let before = leader(&output, began(fault));
    let after = leader(&output, ended(fault));
    assert_ne!(before, after);
    assert!(
        fault.description.starts_with(&format!("make {after} (follower of orders) the leader of orders")),
        "{fault:?}"
    );
    assert!(fault.effect.ends_with(&format!("the leader changed from {before} to {after}")), "{fault:?}");
    assert!(ended(fault) - began(fault) < SECOND, "a transfer needs no election timeout");
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn a_queue_grows_by_a_learner_on_every_replica() {
    let output = play(3, r#"{ at = "1s", grow = { queue = "orders", node = "one-learner:orders" } }"#);
    let fault = assert_effect(&output, "grow", "changed 1 group; ");
    let before = voters(&output, began(fault));
    assert!(before.len() == 1 && before.first().is_some_and(|voters| voters.len() == 3), "{before:?}");
    assert!(fault.effect.ends_with(" to n1, n2, n3, n4"), "{fault:?}");
    assert_eq!(voters(&output, ended(fault) + SECOND), BTreeSet::from([[1, 2, 3, 4].map(NodeId).to_vec()]));
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn removing_the_leader_transfers_leadership_first() {
    let output = play(3, r#"{ at = "1s", shrink = { queue = "orders", node = "leader:orders" } }"#);
    let fault = assert_effect(&output, "shrink", "changed 1 group; ");
    let before = leader(&output, began(fault));
    let after = leader(&output, ended(fault));
    assert_ne!(before, after);
    let voters = voters(&output, ended(fault) + SECOND);
    let [left] = &voters.iter().collect::<Vec<_>>()[..] else { panic!("the nodes disagree on the voters: {voters:?}") };
    assert_eq!(left.len(), 2);
    assert!(!left.iter().any(|node| node.to_string() == before), "{before} does not vote any more: {left:?}");
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn members_outlive_the_power_loss_of_all_nodes() {
    let steps = r#"{ at = "500ms", grow = { queue = "orders", node = "one-learner:orders" } },
                   { at = "1s", power-loss = { node = "all" }, for = "500ms" }"#;
    let output = play(1, steps);
    assert_effect(&output, "grow", "changed 1 group; ");
    let at_the_end = voters(&output, u64::MAX);
    assert!(at_the_end.len() == 1 && at_the_end.first().is_some_and(|voters| voters.len() == 2), "{at_the_end:?}");
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn a_request_that_the_cluster_refuses_had_no_effect_and_says_why() {
    for (size, step, why) in [
        (3, r#"transfer-leader = { queue = "orders", to = "leader:orders" }"#, "leads it already"),
        (3, r#"transfer-leader = { queue = "orders", to = "one-learner:orders" }"#, "has no vote in it"),
        (3, r#"grow = { queue = "orders", node = "leader:orders" }"#, "votes in it already"),
        (3, r#"shrink = { queue = "orders", node = "one-learner:orders" }"#, "follows it without a vote already"),
        (1, r#"shrink = { queue = "orders", node = "leader:orders" }"#, "is its last voter"),
        (4, r#"grow = { queue = "orders", node = "one-learner:orders" }"#, "orders has no learner, for 0s now"),
    ] {
        let output = play(size, &format!(r#"{{ at = "1s", {step} }}"#));
        let [fault] = &output.record.faults[..] else { panic!("the timeline has one step") };
        assert!(!fault.bit && fault.effect.contains(why), "{step}: {fault:?}");
        assert_eq!(output.record.verdict(), Verdict::Vacuous, "a step without effect fails the run");
    }
}

#[test]
#[ignore = "second tier: slow"]
fn a_partitioned_voter_can_be_removed() {
    let steps = r#"{ at = "1s", partition = { isolate = "n1" }, for = "3s" },
                   { at = "1200ms", shrink = { queue = "orders", node = "n1" } }"#;
    let output = play(4, steps);
    assert_effect(&output, "shrink", "changed 1 group; ");
    assert_passed(&output);
}

/// Returns the most recently observed voters and learners of the metadata group.
fn cluster_members(output: &FinishedRun) -> [Vec<NodeId>; 2] {
    let newest = output.history.events.iter().rev().find_map(|event| match &event.kind {
        EventKind::Observed {
            observation: Observation::Members { group: GroupId::META, voters, learners, .. },
            ..
        } => Some([voters.to_vec(), learners.to_vec()]),
        _ => None,
    });
    newest.expect("a node reported the membership")
}

#[test]
#[ignore = "second tier: slow"]
fn a_spare_joins_the_metadata_as_a_voter_and_the_queue_as_a_learner() {
    let output = play(3, r#"{ at = "1s", add-member = { node = "spare" } }"#);
    let fault = assert_effect(&output, "add-member", "changed 1 cluster; ");
    assert_eq!(fault.description, "add n5 to the cluster");
    assert!(fault.effect.ends_with("the members changed from n1, n2, n3, n4 to n1, n2, n3, n4, n5"), "{fault:?}");
    assert_eq!(cluster_members(&output), [[1, 2, 3, 4, 5].map(NodeId).to_vec(), Vec::new()]);
    let follows = output.history.events.iter().any(|event| {
        matches!(&event.kind, EventKind::Observed {
            node: NodeId(5),
            observation: Observation::Members { group: ORDERS, learners, .. },
        } if learners.contains(&NodeId(5)))
    });
    assert!(follows, "n5 has a replica of the queue");
    assert_passed(&output);
}

#[test]
fn each_add_member_step_uses_a_different_spare() {
    let steps = r#"{ at = "1s", add-member = { node = "n6" } }, { at = "2s", add-member = { node = "spare" } },
                   { at = "3s", add-member = { node = "spare" } }"#;
    let scenario = parse(&scenario_text(3, steps).replace("spares = 1", "spares = 3"));
    let joining = scenario.steps.iter().map(|step| match &step.action {
        Action::Operate { node, .. } => node[..].to_vec(),
        other => panic!("{other:?}"),
    });
    assert_eq!(joining.collect::<Vec<_>>(), [6, 5, 7].map(|node| vec![Target::Node(NodeId(node))]));
}

#[test]
#[ignore = "second tier: slow"]
fn an_unused_spare_stays_idle() {
    let output = play(3, r#"{ at = "1s", transfer-leader = { queue = "orders", to = "one-follower:orders" } }"#);
    let observed =
        output.history.events.iter().any(|event| matches!(event.kind, EventKind::Observed { node: NodeId(5), .. }));
    assert!(!observed);
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn a_removed_leader_exits_and_a_learner_is_promoted() {
    let output = play(3, r#"{ at = "1s", remove-member = { node = "leader:orders" } }"#);
    let fault = assert_effect(&output, "remove-member", "changed 1 cluster; ");
    let left = leader(&output, began(fault)).to_owned();
    let [voters, learners] = cluster_members(&output);
    assert!(voters.len() == 3 && learners.is_empty() && !voters.iter().any(|node| node.to_string() == left));
    let newest = output.history.events.iter().rev().find_map(|event| match &event.kind {
        EventKind::Observed { observation: Observation::Members { group: ORDERS, voters, .. }, .. } => Some(voters),
        _ => None,
    });
    assert_eq!(
        newest.map(|newest| &**newest),
        Some(&*voters),
        "three vote as before: {left} does not, the learner does"
    );
    let down = output.record.timeline.down.iter().filter(|span| span.node == left).collect::<Vec<_>>();
    assert!(down.len() == 1 && down[0].how == "exited by itself" && down[0].to_ns.is_none(), "{down:?}");
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn an_admin_request_pending_when_the_load_stops_is_recorded() {
    // The reply takes several round trips, so it arrives after the load stops at 4 s.
    let output = play(3, r#"{ at = "3998ms", remove-member = { node = "n4" } }"#);
    let fault = assert_effect(&output, "remove-member", "changed 1 cluster; ");
    let stopped = output.history.events.iter().find(|event| event.kind == EventKind::LoadStopped).expect("it ends");
    assert!(began(fault) < stopped.at.0 && stopped.at.0 < ended(fault), "{fault:?}");
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn a_heal_neither_cancels_a_removal_nor_restarts_the_node() {
    let steps = r#"{ at = "1s", remove-member = { node = "n4" } }, { at = "1002ms", heal = "all", may-miss = true }"#;
    let output = play(3, steps);
    let fault = assert_effect(&output, "remove-member", "changed 1 cluster; ");
    let [_, heal] = &output.record.faults[..] else { panic!("two steps: {:?}", output.record.faults) };
    assert!(began(heal) < ended(fault), "{heal:?}");
    assert!(!heal.bit, "there was nothing to heal: {heal:?}");
    let starts = |event: &&ferret_events::Event| event.kind == EventKind::NodeUp { node: NodeId(4) };
    assert_eq!(output.history.events.iter().filter(starts).count(), 1, "n4 began once, and left");
    assert_passed(&output);
}

#[test]
#[ignore = "second tier: slow"]
fn a_removed_node_exits_again_after_a_restart() {
    let steps = r#"{ at = "500ms", remove-member = { node = "n2" } },
                   { at = "3500ms", restart = { node = "n2" } }"#;
    let output = play(3, steps);
    assert_effect(&output, "remove-member", "changed 1 cluster; ");
    assert_effect(&output, "restart", "started 1 node");
    let ends = output.record.timeline.down.iter().filter(|span| span.node == "n2" && span.how == "exited by itself");
    assert_eq!(ends.count(), 2, "{:?}", output.record.timeline.down);
    assert_passed(&output);
}

#[test]
fn invalid_operator_steps_are_reported() {
    for (step, message, help) in [
        (r#"grow = { queue = "order", node = "n1" }"#, "unknown queue `order`", Some("did you mean `orders`?")),
        (
            r#"transfer-leader = { queue = "orders", to = "all" }"#,
            "this action requires a single node",
            Some("name one node, such as `one-follower:Q`, `one-learner:Q`, `any` or `n1`"),
        ),
        (r#"shrink = { queue = "orders", node = "n9" }"#, "unknown node `n9`", None),
        (
            r#"shrink = { queue = "orders", node = "one-lerner:orders" }"#,
            "unknown target `one-lerner:orders`",
            Some("did you mean `one-learner:orders`?"),
        ),
        (r#"grow = { queue = "orders" }"#, "`grow` lacks `node`", None),
        (
            r#"transfer-leader = { queue = "orders", to = "n1" }, for = "1s""#,
            "`transfer-leader` does not accept `for`",
            Some("leave `for` out"),
        ),
        (r#"add-member = { node = "n1" }"#, "only a spare can join", Some("name a spare, such as `spare` or `n5`")),
        (r#"remove-member = { node = "minority" }"#, "this action requires a single node", None),
        (r#"transfer-leder = { queue = "orders", to = "n1" }"#, "unknown key `transfer-leder`", None),
    ] {
        let text = scenario_text(3, &format!(r#"{{ at = "1s", {step} }}"#));
        let problems = Scenario::parse("members.toml", &text).expect_err(step);
        assert_eq!(problems[0].message, message, "{step}");
        if help.is_some() {
            assert_eq!(problems[0].help.as_deref(), help, "{step}");
        }
    }
}

#[test]
fn add_member_requires_a_spare() {
    let text = scenario_text(3, r#"{ at = "1s", add-member = { node = "spare" } }"#).replace("spares = 1\n", "");
    let problems = Scenario::parse("members.toml", &text).expect_err("there is no spare");
    assert_eq!(problems[0].message, "there is no spare");
    assert_eq!(problems[0].help.as_deref(), Some("write `spares = 1` under `[cluster]`"));
}

#[test]
#[ignore = "second tier: slow"]
fn planted_membership_bugs_are_caught_without_false_positives() {
    for (name, bugs) in [
        ("membership", &["learners-count", "forget-membership", "members-from-declaration", "changes-overlap"][..]),
        ("turnover", &["removed-keeps-held"][..]),
    ] {
        let path = format!("../scenarios/hunt/{name}.toml");
        let file = std::fs::read_to_string(&path).expect("the scenario file exists");
        let scenario = Scenario::parse(&path, &file).expect("it is valid");
        let violated = |sabotage: Option<Sabotage>, seed| {
            let options = RunOptions { sabotage, ..RunOptions::default() };
            let output = ferret_run::run(
                &scenario,
                seed,
                &options,
                &false.into(),
                &ferret_engine::progress::Progress::default(),
            );
            output.record.verdict() == Verdict::Violated
        };
        assert!(!violated(None, 1), "{name}");
        for bug in bugs {
            assert!((1..=6).any(|seed| violated(Sabotage::from_name(bug), seed)), "{bug}");
        }
    }
}
