//! Tests the recorded and the observable effect of each timeline action, and that a fault without effect is reported.

use ferret_events::EventKind;
use ferret_record::FaultRecord;
use ferret_reports::Verdict;

use super::fixture::{
    SECOND, TestScenario, began, confirms, connected, down_intervals, ended, fault, leader, reconnected,
};

fn assert_effect(fault: &FaultRecord, effect: &str) {
    assert!(fault.bit && fault.effect.starts_with(effect), "{fault:?}");
}

/// Returns the nodes other than `node`, separated by commas.
fn others(node: &str) -> String {
    ["n1", "n2", "n3"].into_iter().filter(|other| *other != node).collect::<Vec<_>>().join(", ")
}

#[test]
#[ignore = "second tier: slow"]
fn an_isolated_leader_loses_the_queue_to_the_others() {
    let output =
        TestScenario::with_steps(r#"{ at = "1s", partition = { isolate = "leader:orders" }, for = "3s" }"#).run();
    let (fault, began, ended) = fault(&output);
    let old = leader(&output, began);
    assert_eq!(fault.description, format!("isolate {old} (leader of orders) from {} for 3s", others(old)));
    assert_eq!(output.history.faults.join("; "), fault.description);
    assert_eq!((&fault.nodes[..], ended - began), (&[old.to_owned()][..], 3 * SECOND));
    assert_effect(fault, "dropped ");
    assert_ne!(leader(&output, ended), old);
    assert_eq!(output.record.verdict(), Verdict::Pass, "{:?}", output.record.reason_texts());
}

#[test]
#[ignore = "second tier: slow"]
fn the_smaller_part_of_a_partition_confirms_nothing() {
    let play = TestScenario {
        clients: "[[publishers]]\nname = \"alone\"\nqueue = \"orders\"\nrate = 40\nnode = \"n1\"\n\
                  [[publishers]]\nname = \"many\"\nqueue = \"orders\"\nrate = 40\nnode = \"n2\"",
        ..TestScenario::with_steps(r#"{ at = "1s", partition = { halves = [["n1"], ["n2", "n3"]] }, for = "3s" }"#)
    };
    let output = play.run();
    let (fault, began, ended) = fault(&output);
    assert_eq!(fault.description, "partition n1 | n2, n3 for 3s");
    assert_eq!(fault.nodes, ["n1", "n2", "n3"]);
    assert_effect(fault, "dropped ");
    assert_eq!(confirms(&output, "alone", began + SECOND / 50, ended), 0);
    assert!(confirms(&output, "many", began + 2 * SECOND, ended) > 20);
}

#[test]
#[ignore = "second tier: slow"]
fn a_leader_that_cannot_send_is_replaced() {
    let output =
        TestScenario::with_steps(r#"{ at = "1s", one-way = { from = "leader:orders", to = "all" }, for = "3s" }"#)
            .run();
    let (fault, began, ended) = fault(&output);
    let old = leader(&output, began);
    assert_eq!(fault.description, format!("cut {old} (leader of orders) → {}, one way, for 3s", others(old)));
    assert_effect(fault, "dropped ");
    assert_ne!(leader(&output, ended), old);
}

#[test]
#[ignore = "second tier: slow"]
fn a_killed_node_stays_down_for_the_duration_and_its_clients_reconnect() {
    let output = TestScenario::with_steps(r#"{ at = "1s", kill = { node = "n1" }, for = "2s" }"#).run();
    let (fault, began, ended) = fault(&output);
    assert_eq!((fault.description.as_str(), ended - began), ("kill n1 for 2s", 2 * SECOND));
    assert_eq!((fault.effect.as_str(), fault.bit), ("ended 1 process", true));
    assert_eq!(down_intervals(&output, "n1"), [(began, ended, "killed")]);
    let lost = connected(&output, "n1", began);
    assert!(!lost.is_empty());
    assert_eq!(reconnected(&output, began, ended), lost);
}

#[test]
#[ignore = "second tier: slow"]
fn a_power_loss_stops_the_node_and_drops_unsynced_data() {
    let output =
        TestScenario::with_steps(r#"{ at = "1s", power-loss = { node = "followers:orders" }, for = "1s" }"#).run();
    let (fault, began, ended) = fault(&output);
    assert!(fault.description.starts_with("cut the power of "), "{fault:?}");
    assert!(fault.description.ends_with(" (followers of orders) for 1s"), "{fault:?}");
    assert_effect(fault, "ended 2 processes");
    for node in &fault.nodes {
        assert_eq!(down_intervals(&output, node), [(began, ended, "lost power")]);
    }
    assert_eq!(confirms(&output, "pub", began + SECOND / 50, ended), 0, "no majority was left");
}

#[test]
#[ignore = "second tier: slow"]
fn nothing_is_confirmed_while_a_majority_of_disks_does_not_sync() {
    let output =
        TestScenario::with_steps(r#"{ at = "1s", disk-stall = { node = "majority", what = "sync" }, for = "2s" }"#)
            .run();
    let (fault, began, ended) = fault(&output);
    assert_eq!(fault.description, format!("stall the syncs of {} (a majority) for 2s", fault.nodes.join(", ")));
    assert_effect(fault, "held ");
    assert_eq!(confirms(&output, "pub", began + SECOND / 50, ended), 0);
    assert!(output.record.latency.unavailable_max_ns > 19 * SECOND / 10);
}

#[test]
#[ignore = "second tier: slow"]
fn a_stalled_disk_holds_writes_too() {
    let output =
        TestScenario::with_steps(r#"{ at = "1s", disk-stall = { node = "all", what = "all" }, for = "2s" }"#).run();
    let (fault, began, ended) = fault(&output);
    assert_eq!(fault.description, "stall the disk of n1, n2, n3 (all nodes) for 2s");
    assert_effect(fault, "held ");
    assert_eq!(confirms(&output, "pub", began + SECOND / 50, ended), 0);
}

#[test]
#[ignore = "second tier: slow"]
fn slow_disks_make_slow_confirms() {
    let output =
        TestScenario::with_steps(r#"{ at = "1s", disk-slow = { node = "all", sync = "200ms" }, for = "2s" }"#).run();
    let (fault, ..) = fault(&output);
    assert_eq!(fault.description, "slow each sync of n1, n2, n3 (all nodes) by 200ms for 2s");
    assert_effect(fault, "slowed ");
    let confirm = output.record.latency.confirm.expect("messages were confirmed");
    assert!(confirm.p50_ns < SECOND / 5 && confirm.max_ns > SECOND / 5, "{confirm:?}");
}

#[test]
#[ignore = "second tier: slow"]
fn a_reset_node_loses_its_connections_and_nothing_else() {
    let output = TestScenario::with_steps(r#"{ at = "1s", reset = { node = "n1" } }"#).run();
    let (fault, began, ended) = fault(&output);
    assert_eq!((fault.description.as_str(), began), ("reset the connections of n1", ended));
    assert_effect(fault, "reset ");
    let lost = connected(&output, "n1", began);
    assert!(!lost.is_empty());
    assert_eq!(reconnected(&output, began, began + SECOND), lost);
    assert!(output.record.timeline.down.is_empty());
}

#[test]
#[ignore = "second tier: slow"]
fn resetting_a_group_of_clients_resets_all_of_it_and_no_other() {
    let output = TestScenario::with_steps(r#"{ at = "1s", reset = { client = "pub" } }"#).run();
    let (fault, began, _) = fault(&output);
    assert_eq!(fault.description, "reset the connections of the pub clients");
    assert_eq!((fault.effect.as_str(), fault.bit), ("reset 3 connections", true));
    assert_eq!(reconnected(&output, began, began + SECOND), ["pub-1", "pub-2", "pub-3"]);
}

#[test]
fn a_paused_leader_is_silent_and_replaced() {
    let output = TestScenario::with_steps(r#"{ at = "1s", pause = { node = "leader:orders" }, for = "3s" }"#).run();
    let (fault, began, ended) = fault(&output);
    let old = leader(&output, began);
    assert_eq!(fault.description, format!("pause {old} (leader of orders) for 3s"));
    assert_effect(fault, "held ");
    assert_ne!(leader(&output, ended), old);
    let observed = output.history.events.iter().any(|event| {
        (began + 1..ended).contains(&event.at.0)
            && matches!(&event.kind, EventKind::Observed { node, .. } if node.to_string() == old)
    });
    assert!(!observed, "a paused process observes nothing");
}

#[test]
#[ignore = "second tier: slow"]
fn a_heal_ends_active_faults_and_restarts_nodes() {
    let output = TestScenario::with_steps(
        r#"{ at = "1s", partition = { isolate = "n1" } },
           { at = "1s", kill = { node = "n2" } },
           { at = "2.5s", heal = "all" }"#,
    )
    .run();
    let [partition, kill, heal] = &output.record.faults[..] else { panic!("three steps") };
    assert_eq!((ended(partition), ended(kill), ended(heal)), (began(heal), began(heal), began(heal)));
    assert_eq!((heal.effect.as_str(), heal.bit), ("ended 2 faults, started 1 node", true));
    assert_eq!(partition.description, "isolate n1 from n2, n3");
    assert_eq!(down_intervals(&output, "n2"), [(began(kill), began(heal), "killed")]);
    assert_effect(partition, "dropped ");
}

#[test]
#[ignore = "second tier: slow"]
fn a_restart_ends_the_kill_that_it_undoes() {
    let output =
        TestScenario::with_steps(r#"{ at = "1s", kill = { node = "n3" } }, { at = "2s", restart = { node = "n3" } }"#)
            .run();
    let [kill, restart] = &output.record.faults[..] else { panic!("two steps") };
    assert_eq!(ended(kill), began(restart));
    assert_eq!((restart.description.as_str(), restart.effect.as_str()), ("restart n3", "started 1 node"));
    assert_eq!(down_intervals(&output, "n3"), [(began(kill), began(restart), "killed")]);
    assert_eq!(output.record.verdict(), Verdict::Pass, "{:?}", output.record.reason_texts());
}

#[test]
#[ignore = "second tier: slow"]
fn an_active_fault_is_healed_when_the_load_stops() {
    let output = TestScenario::with_steps(
        r#"{ at = "2s", disk-stall = { node = "one-follower:orders" }, for = "1min", may-miss = true },
           { at = "3.5s", pause = { node = "n2" } }"#,
    )
    .run();
    let stopped = output.record.timeline.load_stopped_ns.expect("the load stopped");
    for fault in &output.record.faults {
        assert_eq!(ended(fault), stopped);
        assert_effect(fault, "held ");
    }
    assert!(output.record.faults[0].description.ends_with(" (follower of orders) for 1min"));
}

/// A timeline in which every step but the first has no effect.
const WITHOUT_EFFECT: &str = r#"
    { at = "1s", kill = { node = "n3" }, for = "3s" },
    { at = "500ms", heal = "all", MISS },
    { at = "1.5s", restart = { node = "n1" }, MISS },
    { at = "2s", kill = { node = "n3" }, for = "500ms", MISS },
    { at = "2s", pause = { node = "n3" }, for = "500ms", MISS },
    { at = "2s", disk-stall = { node = "n3", what = "all" }, for = "500ms", MISS },
    { at = "2s", reset = { node = "n3" }, MISS },
    { at = "2s", one-way = { from = ["n1", "n1"], to = "n1" }, for = "500ms", MISS },
    { at = "2s", partition = { isolate = "all" }, for = "500ms", MISS },
"#;

#[test]
#[ignore = "second tier: slow"]
fn a_fault_without_effect_fails_the_run_and_is_named() {
    let steps: &'static str = WITHOUT_EFFECT.replace(", MISS", "").leak();
    let output = TestScenario::with_steps(steps).run();
    let mut faults = output.record.faults.clone();
    faults.sort_by_key(|fault| fault.step);
    let effects: Vec<(bool, &str)> = faults.iter().map(|fault| (fault.bit, fault.effect.as_str())).collect();
    assert_eq!(
        effects,
        [
            (true, "ended 1 process"),
            (false, "no fault was active and no node was down"),
            (false, "n1 was running already"),
            (false, "n3 was down already"),
            (false, "n3 was down"),
            (false, "no disk operation ran during the fault"),
            (false, "no connection was established"),
            (false, "no packet was sent on the affected links"),
            (false, "no packet was sent on the affected links"),
        ]
    );
    assert_eq!(
        down_intervals(&output, "n3"),
        [(began(&faults[0]), ended(&faults[0]), "killed")],
        "the other kill is void"
    );
    assert_eq!(output.record.verdict(), Verdict::Vacuous);
    assert_eq!(output.record.reason_texts().len(), 8);
    assert!(
        output
            .record
            .reason_texts()
            .contains(&format!("step 3 (restart, line {}) had no effect: n1 was running already", faults[2].line))
    );
}

#[test]
#[ignore = "second tier: slow"]
fn a_fault_that_may_miss_does_not_fail_the_run() {
    let steps: &'static str = WITHOUT_EFFECT.replace("MISS", "may-miss = true").leak();
    let output = TestScenario::with_steps(steps).run();
    assert_eq!(output.record.faults.iter().filter(|fault| !fault.bit).count(), 8);
    assert_eq!(output.record.verdict(), Verdict::Pass, "{:?}", output.record.reason_texts());
}

#[test]
#[ignore = "second tier: slow"]
fn a_stall_covered_by_another_has_no_effect() {
    let output = TestScenario::with_steps(
        r#"{ at = "1s", disk-stall = { node = "all" }, for = "2s" },
           { at = "1500ms", disk-stall = { node = "all" }, for = "1500ms" }"#,
    )
    .run();
    let [first, second] = &output.record.faults[..] else { panic!("two steps") };
    assert_effect(first, "held ");
    assert_eq!((second.bit, second.effect.as_str()), (false, "another fault masked it for its whole duration"));
}

#[test]
#[ignore = "second tier: slow"]
fn a_disk_stays_stalled_when_another_fault_on_it_ends() {
    let output = TestScenario::with_steps(
        r#"{ at = "1s", disk-stall = { node = "all" }, for = "2s" },
           { at = "1.5s", disk-slow = { node = "all", sync = "50ms" }, for = "500ms" },
           { at = "2.5s", disk-stall = { node = "all" }, for = "1500ms" }"#,
    )
    .run();
    let [first, slow, second] = &output.record.faults[..] else { panic!("three steps") };
    assert_effect(first, "held ");
    assert_eq!((slow.bit, slow.effect.as_str()), (false, "no fsync was delayed"));
    assert_effect(second, "held ");
    assert_eq!(confirms(&output, "pub", began(first) + SECOND / 50, ended(second)), 0);
}

#[test]
#[ignore = "second tier: slow"]
fn a_link_stays_cut_and_a_process_paused_until_the_last_fault_ends() {
    let output = TestScenario::with_steps(
        r#"{ at = "1s", partition = { isolate = "n1" }, for = "1500ms" },
           { at = "1.5s", one-way = { from = "n1", to = "n2" }, for = "500ms" },
           { at = "2s", partition = { isolate = "n1" }, for = "1500ms" },
           { at = "1s", pause = { node = "n3" }, for = "1500ms" },
           { at = "2s", pause = { node = "n3" }, for = "1500ms" }"#,
    )
    .run();
    let mut faults = output.record.faults.clone();
    faults.sort_by_key(|fault| fault.step);
    let bit: Vec<bool> = faults.iter().map(|fault| fault.bit).collect();
    assert_eq!(bit, [true, false, true, true, true], "{faults:?}");
    let applied = |node: &str| {
        let events = output.history.events.iter();
        let within = events.filter(|event| (began(&faults[0]) + SECOND / 10..ended(&faults[4])).contains(&event.at.0));
        within
            .filter(|event| matches!(&event.kind, EventKind::Observed { node: who, .. } if who.to_string() == node))
            .count()
    };
    assert_eq!(applied("n3"), 0, "paused from the first fault's beginning to the last one's end");
    assert_eq!(
        confirms(&output, "pub", began(&faults[0]) + SECOND / 10, ended(&faults[2])),
        0,
        "no majority is connected"
    );
}

#[test]
#[ignore = "second tier: slow"]
fn a_node_that_lost_power_is_not_started_by_the_end_of_a_kill() {
    let output = TestScenario::with_steps(
        r#"{ at = "1s", kill = { node = "n1" }, for = "1s" },
           { at = "1.5s", power-loss = { node = "n1" }, for = "2s", may-miss = true }"#,
    )
    .run();
    let [kill, power] = &output.record.faults[..] else { panic!("two steps") };
    assert_eq!(down_intervals(&output, "n1"), [(began(kill), ended(power), "killed")]);
    assert_eq!(ended(kill) - began(kill), SECOND);
    assert!(power.effect.contains("n1 was down already"), "{power:?}");
    assert_eq!(power.bit, power.effect.starts_with("lost "), "the fault has an effect only if data was lost");
}

#[test]
#[ignore = "second tier: slow"]
fn a_step_waits_for_its_leader_and_does_not_hold_up_the_next() {
    let output = TestScenario {
        run: "duration = \"6s\"",
        ..TestScenario::with_steps(
            r#"{ at = "1s", kill = { node = "all" } },
               { at = "2s", pause = { node = "leader:orders" }, for = "500ms" },
               { at = "3s", restart = { node = "all" } }"#,
        )
    }
    .run();
    let [kill, pause, restart] = &output.record.faults[..] else { panic!("three steps") };
    assert_eq!(began(restart) - began(kill), 2 * SECOND);
    assert!(began(pause) > began(restart), "it waited for a leader");
    assert_effect(pause, "held ");
    assert_eq!(output.record.verdict(), Verdict::Pass, "{:?}", output.record.reason_texts());
}

#[test]
#[ignore = "second tier: slow"]
fn a_step_whose_leader_never_comes_had_no_effect() {
    let output = TestScenario::with_steps(
        r#"{ at = "1s", kill = { node = "all" } },
           { at = "2s", kill = { node = "leader:orders" } }"#,
    )
    .run();
    let missed = &output.record.faults[1];
    assert_eq!((missed.bit, missed.began_ns), (false, None));
    assert_eq!(missed.effect, "the run ended before this step began: orders had no leader");
    assert_eq!(output.record.verdict(), Verdict::Vacuous);
}
