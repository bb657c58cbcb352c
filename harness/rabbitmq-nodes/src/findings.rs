//! Adds what the nodes have left to the results of a run.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ferret_engine::{Excuse, RawRun, RunOutput};
use ferret_events::{EventKind, Nanos};
use ferret_model::{KnownBug, Scenario, findings::BROKER_CRASHES};
use ferret_rabbitmq::{
    known_bugs,
    log::{Crash, recognized_crashes},
    ra::{RaftResults, Replicas, SnapshotWait},
};
use ferret_record::{InvariantResult, InvariantVerdict, Reason};
use ferret_sim::LogLine;
use warren_platform::NodeId;

/// A node's further lines are dropped, so that one that logs in a loop cannot use up the memory.
pub(super) const LOG_LINES_MAX: usize = 200_000;
/// The number of kinds of crash that an explanation describes.
const SHOWN: usize = 2;
/// A node logs this if it has lost the registration of a replica.
const NOT_REGISTERED: &str = "name_not_registered";
/// The built-in clients' queues are declared before the load, and Ra has saved their registrations by this time.
const REGISTERED_BY: Nanos = Nanos(1_500_000_000);

/// What the processes of one node have left.
pub struct NodeLog {
    pub(super) lines: Vec<LogLine>,
    /// The exits of its VM that no step has asked for.
    pub(super) exits: Vec<Crash>,
}

impl NodeLog {
    fn shows_lost_registration(&self) -> bool {
        self.lines.iter().any(|line| line.text.contains(NOT_REGISTERED))
    }
}

/// Adds the nodes' logs, and the findings about the crashes and the known bugs in them.
pub fn add_logs(raw: &mut RawRun, logs: BTreeMap<NodeId, NodeLog>, scenario: &Scenario) {
    raw.found.extend(crash_findings(&logs, raw.load_began, &scenario.expect.accepted));
    if !scenario.has_processes() {
        add_lost_registrations(raw, &logs, scenario);
    }
    raw.log = logs.into_values().flat_map(|log| log.lines).collect();
    raw.log.sort_by_key(|line| line.at);
    raw.log.iter_mut().for_each(|line| line.at = line.at.since(raw.load_began));
}

/// Adds the results for the invariants of Raft.
pub fn add_replicas(raw: &mut RawRun, replicas: &Replicas, scenario: &Scenario) {
    // A run with an application tests that application, so a known bug fails it only by losing entries.
    let accepted = &scenario.expect.accepted;
    let tolerated = if scenario.has_processes() { &KnownBug::ALL.into() } else { accepted };

    let RaftResults { results, destroyed_by } = replicas.check(&raw.history, raw.load_began, tolerated);
    raw.found.extend(results);
    raw.excuses.extend(destroyed_by.filter(|bug| accepted.contains(bug)).map(Excuse::LostData));
    add_ignored_snapshots(raw, &replicas.snapshot_waits(), scenario);
}

fn add_ignored_snapshots(raw: &mut RawRun, waits: &[SnapshotWait], scenario: &Scenario) {
    const BUG: KnownBug = KnownBug::IgnoredSnapshot;
    let Some(SnapshotWait { node, began, .. }) = waits.first() else { return };
    let is_accepted = scenario.expect.accepted.contains(&BUG);
    let evidence = format!("{node} began to wait at {:.3} s", began.since(raw.load_began).seconds());
    raw.found.push(known_bugs::warning(BUG, &evidence, is_accepted));
    raw.excuses.extend(is_accepted.then_some(Excuse::StalledDeliveries(BUG)));
}

fn add_lost_registrations(raw: &mut RawRun, logs: &BTreeMap<NodeId, NodeLog>, scenario: &Scenario) {
    const BUG: KnownBug = KnownBug::LostRegistration;
    for event in raw.history.events.iter().take_while(|event| event.at <= REGISTERED_BY) {
        if let EventKind::NodeDown { node, .. } = event.kind
            && logs.get(&node).is_some_and(NodeLog::shows_lost_registration)
        {
            let is_accepted = scenario.expect.accepted.contains(&BUG);
            let evidence = format!("{node} ended at {:.3} s, and then logged `{NOT_REGISTERED}`", event.at.seconds());
            raw.found.push(known_bugs::warning(BUG, &evidence, is_accepted));
            raw.excuses.extend(is_accepted.then_some(Excuse::LostData(BUG)));
            return;
        }
    }
}

/// Reports a node that has been booting for `lasted` at the end of a run with built-in clients.
pub fn add_unfinished_boot(output: &mut RunOutput, node: NodeId, lasted: Duration, scenario: &Scenario) {
    const BUG: KnownBug = KnownBug::StalledBoot;
    const LOST_PEER: [&str; 2] = ["metadata store: Leader monitor down", "not responding **"];
    let RunOutput { record, log, machines, .. } = output;
    let reason = Reason::StillBooting { node: node.to_string(), seconds: lasted.as_secs() };

    let began = record.virtual_seconds - lasted.as_secs_f64();
    let name = node.to_string();
    let mut of_boot = log.iter().filter(|line| line.at.seconds() >= began && machines[line.machine.0 as usize] == name);
    if of_boot.any(|line| LOST_PEER.iter().any(|sign| line.text.contains(sign))) {
        let is_accepted = scenario.expect.accepted.contains(&BUG);
        record.invariants.push(known_bugs::warning(BUG, &record.state(&reason), is_accepted));
        if is_accepted {
            return;
        }
    }
    record.reasons.push(reason);
}

/// Returns a note if a node has forgotten a replica of a quorum queue, which can look like a bug of the application.
pub fn forgotten_replica_note(logs: &BTreeMap<NodeId, NodeLog>) -> Option<String> {
    let (node, _) = logs.iter().find(|(_, log)| log.shows_lost_registration())?;
    Some(format!(
        "{node} lost its replica of a quorum queue in a restart (`name_not_registered` in its log), which may be the \
         cause of a failure. RabbitMQ does that if a node ends soon after the queue's declaration. Begin the \
         fault later, or declare the queue in `[cluster] definitions`"
    ))
}

struct NodeCrash {
    at: Nanos,
    node: NodeId,
    crash: Crash,
    known_bug: Option<KnownBug>,
}

impl NodeCrash {
    fn describe(&self) -> String {
        let Self { at, node, crash, .. } = self;
        format!("At {:.3} s on {node}, `{}` ended with: {}", at.seconds(), crash.initial_call, crash.reason)
    }
}

/// Returns `broker-crashes`, and a warning for each known bug among the crashes. Accepted bugs count only there.
fn crash_findings(
    logs: &BTreeMap<NodeId, NodeLog>,
    zero: Nanos,
    accepted: &BTreeSet<KnownBug>,
) -> Vec<InvariantResult> {
    let mut found = all_crashes(logs, zero);
    let mut results = Vec::new();
    for bug in KnownBug::ALL {
        if let Some(first) = found.iter().find(|it| it.known_bug == Some(bug)) {
            results.push(known_bugs::warning(bug, &first.describe(), accepted.contains(&bug)));
        }
    }

    found.retain(|it| it.known_bug.is_none_or(|bug| !accepted.contains(&bug)));
    results.insert(0, crash_finding(logs, found));
    results
}

fn all_crashes(logs: &BTreeMap<NodeId, NodeLog>, zero: Nanos) -> Vec<NodeCrash> {
    let mut found = Vec::new();
    for (&node, log) in logs {
        let texts: Vec<&str> = log.lines.iter().map(|line| line.text.as_str()).collect();
        let exits = log.exits.iter().map(|exit| (exit.clone(), None));
        for (crash, known_bug) in recognized_crashes(&texts).into_iter().chain(exits) {
            found.push(NodeCrash { at: log.lines[crash.line].at.since(zero), node, crash, known_bug });
        }
    }
    found.sort_by_key(|crash| crash.at);
    found
}

fn crash_finding(logs: &BTreeMap<NodeId, NodeLog>, found: Vec<NodeCrash>) -> InvariantResult {
    let count = found.len();
    let mut kinds: Vec<NodeCrash> = Vec::new();
    for crash in found {
        if kinds.len() < SHOWN && kinds.iter().all(|kind| kind.crash.initial_call != crash.crash.initial_call) {
            kinds.push(crash);
        }
    }
    let mut result =
        InvariantResult::holding(BROKER_CRASHES, "no Erlang process of a node crashes", logs.len() as u64, "logs");
    if count > 0 {
        result.finding.subjects.nodes = kinds.iter().map(|crash| crash.node.to_string()).collect();
        return InvariantResult {
            verdict: InvariantVerdict::Violated,
            lost: Some(format!("{count} Erlang {} crashed", if count == 1 { "process" } else { "processes" })),
            explanation: Some(kinds.iter().map(NodeCrash::describe).collect::<Vec<_>>().join(" ")),
            ..result
        };
    }
    match logs.iter().find_map(|(node, log)| why_incomplete(*node, &log.lines)) {
        Some(why) => {
            InvariantResult { verdict: InvariantVerdict::Vacuous, checked: 0, explanation: Some(why), ..result }
        }
        None => result,
    }
}

/// Returns why a crash could be missing from the log.
fn why_incomplete(node: NodeId, log: &[LogLine]) -> Option<String> {
    if log.len() >= LOG_LINES_MAX {
        return Some(format!("the log of {node} was cut after {LOG_LINES_MAX} lines"));
    }
    // Every first boot logs a warning, in a line that begins with its Erlang process.
    let has_known_line = log.iter().any(|line| line.text.starts_with('<'));
    (!has_known_line).then(|| format!("the log of {node} has an unknown format"))
}

#[cfg(test)]
mod tests {
    use ferret_sim::MachineId;

    use super::*;

    fn logs(texts: &[&str], exits: Vec<Crash>) -> BTreeMap<NodeId, NodeLog> {
        let line = |text: &&str| LogLine { at: Nanos(0), machine: MachineId(0), level: "INFO", text: (*text).into() };
        BTreeMap::from([(NodeId(1), NodeLog { lines: texts.iter().map(line).collect(), exits })])
    }

    fn findings(texts: &[&str], accepted: &[KnownBug]) -> Vec<InvariantResult> {
        crash_findings(&logs(texts, Vec::new()), Nanos(0), &accepted.iter().copied().collect())
    }

    fn verdict(texts: &[&str]) -> InvariantVerdict {
        findings(texts, &KnownBug::ALL)[0].verdict
    }

    #[test]
    fn a_known_crash_is_named_and_counts_unless_it_is_accepted() {
        let crash = ["<0.9.0> crasher:", "<0.9.0> initial call: m:f/1", "<0.9.0> exception exit: badkey in exec_read"];
        let strict = findings(&crash, &[]);
        assert_eq!(strict[0].verdict, InvariantVerdict::Violated);
        assert_eq!(strict[1].name, "rabbitmq-12635");
        assert_eq!(verdict(&crash), InvariantVerdict::Holds);
    }

    #[test]
    fn an_exit_of_the_vm_is_a_crash() {
        let exit = Crash { line: 0, initial_call: "beam.smp".to_owned(), reason: "signal: 11".to_owned() };
        let found = crash_findings(&logs(&["<0.9.0> started"], vec![exit]), Nanos(0), &BTreeSet::new());
        assert_eq!(found[0].verdict, InvariantVerdict::Violated);
    }

    #[test]
    fn only_a_complete_log_without_a_crash_holds() {
        let crash = ["<0.9.0> crasher:", "<0.9.0> initial call: m:f/1", "<0.9.0> exception exit: eio"];
        assert_eq!(verdict(&crash), InvariantVerdict::Violated);
        assert_eq!(verdict(&crash[1..]), InvariantVerdict::Holds);
        assert_eq!(verdict(&["{\"msg\": \"crasher:\"}"]), InvariantVerdict::Vacuous);
        assert_eq!(verdict(&vec!["<0.9.0> again"; LOG_LINES_MAX]), InvariantVerdict::Vacuous);
    }
}
