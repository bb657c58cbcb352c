//! Finds the boots that hang, and says what each one waits for. `leftovers` judges the boots that fail.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ferret_engine::RawRun;
use ferret_events::{EventKind, Nanos, fault_periods::FaultPeriods};
use ferret_rabbitmq::known_bugs;
use ferret_record::{CLUSTER_STATE, InvariantResult};
use ferret_scenario::{KnownBug, Scenario, Trigger};
use ferret_sim::LogLine;
use warren_platform::NodeId;

use super::findings::NodeLog;

/// `stalled_boot.erl` prints this.
const FLAGS_DEADLOCK_TAG: &str = "ferret:flags-deadlock";
/// This exceeds every timeout of a boot.
const STALLED_AFTER: Duration = Duration::from_secs(420);
/// Mnesia waits for the node that stopped last. Khepri waits for a majority, and not every release logs that.
const WAITS_FOR_MNESIA: &str = "Waiting for Mnesia tables";
/// A boot that has its peers ends within this time.
const BOOT_TIME_MAX: Nanos = Nanos(10_000_000_000);

/// Fails the run if a node is still `booting` at the end, or if the timeline has waited in vain for a boot.
///
/// An accepted bug excuses a boot. The checkers then treat its node like any node that is down.
pub fn add_boot_findings(
    raw: &mut RawRun,
    logs: &BTreeMap<NodeId, NodeLog>,
    booting: &[(NodeId, Duration)],
    scenario: &Scenario,
) {
    let periods = FaultPeriods::of(&raw.history);
    let boots = Boots { logs, periods: &periods, zero: raw.load_began, members: raw.history.members().count() };
    let mut hung = BTreeMap::new();

    if let Some(load_ended) = end_of_blocked_timeline(raw, scenario) {
        for node in awaited_nodes(raw, logs) {
            if let Some(peers) = boots.awaited_peers(node, load_ended) {
                let sentence = format!(
                    "{node} waits for {peers}, and the timeline's next step waits for the boot of {node}. Start a \
                     majority of the nodes without waiting for any of them"
                );
                hung.insert(node, sentence);
            }
        }
    }

    let end = raw.history.events.last().map_or(Nanos(0), |event| event.at);
    let mut named = BTreeSet::new();
    for &(node, lasted) in booting {
        if let Some((bug, evidence)) = boots.known_bug(node, lasted) {
            let is_accepted = scenario.expect.accepted.contains(&bug);
            if named.insert(bug) {
                raw.found.push(known_bugs::warning(bug, &evidence, is_accepted));
            }
            if is_accepted {
                continue;
            }
        }

        let seconds = lasted.as_secs();
        let sentence = match boots.awaited_peers(node, end) {
            Some(peers) => format!("{node} waits for {peers}, and is still booting {seconds} s after its start"),
            None => format!("{node} is still booting {seconds} s after its start: see nodes/{node}.log"),
        };
        hung.insert(node, sentence);
    }

    if !hung.is_empty() {
        raw.found.push(violation(&hung));
    }
}

fn violation(hung: &BTreeMap<NodeId, String>) -> InvariantResult {
    let sentences = Vec::from_iter(hung.values().map(String::as_str));
    let result = InvariantResult::holding(CLUSTER_STATE, "every boot ends", hung.len() as u64, "nodes");
    let mut result = result.violated("a node's boot hangs".to_owned(), sentences.join(". "));
    result.required = true;
    result.finding.kind = "unfinished-boot".to_owned();
    result.finding.subjects.nodes = hung.keys().map(NodeId::to_string).collect();
    result
}

/// Returns when the load ended, if a step was then still waiting for another one to finish.
fn end_of_blocked_timeline(raw: &RawRun, scenario: &Scenario) -> Option<Nanos> {
    let mut missed = raw.faults.iter().filter(|fault| fault.began_ns.is_none() && !fault.may_miss);
    let is_blocked = missed.any(|fault| {
        let step = scenario.steps.iter().find(|step| step.number == fault.step);
        step.is_some_and(|step| matches!(step.trigger, Some(Trigger::Finished(_))))
    });
    if !is_blocked {
        return None;
    }
    raw.history.events.iter().find(|event| event.kind == EventKind::Healed).map(|event| event.at)
}

/// Returns the nodes of the last step that has begun.
fn awaited_nodes(raw: &RawRun, logs: &BTreeMap<NodeId, NodeLog>) -> Vec<NodeId> {
    let Some(last) = raw.faults.iter().max_by_key(|fault| fault.began_ns) else { return Vec::new() };
    logs.keys().copied().filter(|node| last.nodes.contains(&node.to_string())).collect()
}

struct Boots<'a> {
    logs: &'a BTreeMap<NodeId, NodeLog>,
    periods: &'a FaultPeriods,
    /// The start of the load in the time of the logs.
    zero: Nanos,
    members: usize,
}

impl Boots<'_> {
    fn last_boot(&self, node: NodeId) -> &[LogLine] {
        self.logs.get(&node).map_or(&[], |log| &log.lines[log.last_start..])
    }

    /// Returns a text such as "n2 and n3", if the node's boot needed those nodes at `at`, and they did not run.
    fn awaited_peers(&self, node: NodeId, at: Nanos) -> Option<String> {
        let down = self.periods.downtimes.iter().filter(|it| it.from <= at && it.to.is_none_or(|to| at < to));
        let (booting, stopped): (Vec<NodeId>, Vec<NodeId>) =
            down.map(|downtime| downtime.node).partition(|node| self.has_long_boot(*node, at));

        let lacks_majority = stopped.len() * 2 >= self.members;
        let waits_for_mnesia = self.last_boot(node).iter().any(|line| line.text.contains(WAITS_FOR_MNESIA));
        if !booting.contains(&node) || !(lacks_majority || waits_for_mnesia) {
            return None;
        }

        let mut names = Vec::from_iter(stopped.iter().map(NodeId::to_string));
        names.sort_unstable();
        let last = names.pop()?;
        Some(if names.is_empty() { last } else { format!("{} and {last}", names.join(", ")) })
    }

    /// Returns whether a node that is not up at `at` has been booting for longer than usual.
    fn has_long_boot(&self, node: NodeId, at: Nanos) -> bool {
        let Some(first) = self.last_boot(node).first() else { return false };
        let began = first.at.since(self.zero);

        // The last process of a node that is down is the one that a fault has ended.
        let is_restart = self.periods.downtimes.iter().rfind(|it| it.node == node).is_some_and(|it| it.from <= began);
        is_restart && at.since(began) >= BOOT_TIME_MAX
    }

    /// Returns the bug that stalls a boot, with its evidence.
    fn known_bug(&self, node: NodeId, lasted: Duration) -> Option<(KnownBug, String)> {
        if lasted < STALLED_AFTER {
            return None;
        }

        let boot = self.last_boot(node);
        let seconds = lasted.as_secs();
        if boot.iter().any(|line| line.text.ends_with(FLAGS_DEADLOCK_TAG)) {
            let evidence = format!("{node} booted for {seconds} s, and held the lock that it waited for");
            return Some((KnownBug::FlagsDeadlock, evidence));
        }

        let has = |text: &str| boot.iter().any(|line| line.text.contains(text));
        if has("Starting RabbitMQ") && !has("Running boot step") && boot.iter().all(|line| line.level != "ERROR") {
            let evidence = format!("{node} printed its banner, and began no boot step in {seconds} s");
            return Some((KnownBug::StalledBoot, evidence));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use ferret_events::{Event, NodeDown};
    use ferret_sim::MachineId;

    use super::*;

    /// Returns the explanation of the violation, if n1 has booted for `seconds` while the `down` nodes were down.
    fn failure(texts: &[&str], seconds: u64, down: &[u64], expect: &str) -> Option<String> {
        let text = format!("version = 1\nname = 's'\nrun.duration = '1s'\ncluster.nodes = 3\n{expect}");
        let scenario = Scenario::parse_for_application("s.toml", &text).expect("the scenario is valid");
        let line = |text: &&str| LogLine { at: Nanos(0), machine: MachineId(0), level: "INFO", text: (*text).into() };
        let log = NodeLog { lines: texts.iter().map(line).collect(), exits: Vec::new(), last_start: 0 };

        let mut raw = RawRun { history: ferret_engine::empty_history(&scenario), ..RawRun::default() };
        for node in [1].iter().chain(down) {
            let kind = EventKind::NodeDown { node: NodeId(*node), how: NodeDown::Killed };
            raw.history.events.push(Event { at: Nanos(0), kind });
        }
        raw.history.events.push(Event { at: Nanos(seconds * 1_000_000_000), kind: EventKind::Healed });

        let booting = [(NodeId(1), Duration::from_secs(seconds))];
        add_boot_findings(&mut raw, &[(NodeId(1), log)].into(), &booting, &scenario);
        raw.found.into_iter().find(|result| result.name == CLUSTER_STATE)?.explanation
    }

    #[test]
    fn a_boot_that_needs_its_peers_names_those_that_are_down() {
        let khepri = ["ra: starting system coordination"];
        assert!(failure(&khepri, 60, &[3, 2], "").unwrap().starts_with("n1 waits for n2 and n3, "));
        assert!(failure(&khepri, 60, &[2], "").unwrap().ends_with("see nodes/n1.log"));

        let mnesia = ["Waiting for Mnesia tables for 30000 ms, 9 retries left"];
        assert!(failure(&mnesia, 60, &[2], "").unwrap().starts_with("n1 waits for n2, "));
        assert!(failure(&mnesia, 60, &[], "").unwrap().ends_with("see nodes/n1.log"));
    }

    #[test]
    fn a_boot_is_excused_only_with_the_evidence_of_an_accepted_bug() {
        let is_excused = |texts: &[&str], seconds, expect| failure(texts, seconds, &[], expect).is_none();
        let accept = "expect.accept = ['rabbitmq-stalled-boot']";
        let banner = "Starting RabbitMQ 4.2.5";
        assert!(is_excused(&[banner], 489, accept));
        assert!(!is_excused(&[banner], 489, ""));
        assert!(!is_excused(&[banner], 60, accept));
        assert!(!is_excused(&["ra: starting system coordination"], 489, accept));

        let step = "Running boot step database defined by app rabbit";
        let accept_deadlock = "expect.accept = ['rabbitmq-flags-deadlock']";
        assert!(!is_excused(&[banner, step], 489, accept));
        assert!(!is_excused(&[banner, step], 489, accept_deadlock));
        assert!(is_excused(&[banner, step, FLAGS_DEADLOCK_TAG], 489, accept_deadlock));
        assert!(!is_excused(&[banner, step, FLAGS_DEADLOCK_TAG], 489, accept));
    }
}
