//! Adds what the nodes have left to the results of a run.

use std::collections::{BTreeMap, BTreeSet};

use ferret_engine::{DestroyedData, RawRun, queue_id};
use ferret_events::{
    EventKind, Nanos,
    conditions::{BugEffect, Harm},
    releases::Version,
};
use ferret_rabbitmq::{
    known_bugs,
    log::{Crash, recognized_crashes},
    ra::{Occurrence, Replicas},
    stream_bugs::{self, Disconnect},
};
use ferret_record::{CLUSTER_STATE, ClusterStates, FaultKind, FindingName, InvariantResult, RecordedKind};
use ferret_scenario::{KnownBug, Scenario};
use ferret_sim::LogLine;
use warren_platform::NodeId;

/// A node's further lines are dropped, so that one that logs in a loop cannot use up the memory.
pub(super) const LOG_LINES_MAX: usize = 200_000;
/// The number of kinds of crash that an explanation describes.
const SHOWN: usize = 2;
/// A node logs this if it has lost the registration of a replica.
const NOT_REGISTERED: &str = "name_not_registered";
/// Ra saves the registration of a new replica within this time.
const REGISTERED_WITHIN: Nanos = Nanos(1_500_000_000);

/// What the processes of one node have left.
pub struct NodeLog {
    pub(super) lines: Vec<LogLine>,
    /// The exits of its VM that no step has asked for.
    pub(super) exits: Vec<Crash>,
    /// The index in `lines` at which its last process began.
    pub(super) last_start: usize,
}

impl NodeLog {
    pub(super) fn shows_lost_registration(&self) -> bool {
        self.lines.iter().any(|line| line.text.contains(NOT_REGISTERED))
    }
}

/// Adds the nodes' logs, the results for the invariants of Raft, and the findings about crashes and known bugs.
///
/// `release` is the oldest one that a node has run.
pub fn add_findings(
    raw: &mut RawRun,
    logs: BTreeMap<NodeId, NodeLog>,
    replicas: &Replicas,
    scenario: &Scenario,
    release: Version,
) {
    let accepted = &scenario.expect.accepted;
    raw.found.extend(crash_findings(&logs, replicas, raw.load_began, accepted));

    // A run with an application tests that application, so a known bug fails it only by losing entries.
    let unfixed = BTreeSet::from_iter(KnownBug::ALL.into_iter().filter(|bug| bug.is_in(release)));
    let tolerated = if scenario.has_processes() { &unfixed } else { accepted };
    let results = replicas.check(&raw.history, raw.load_began, tolerated).results;
    let destruction = replicas.destruction(&results, raw.load_began);
    raw.found.extend(results);

    let mut occurrences = replicas.stalls(&raw.history, raw.load_began);
    if !scenario.has_processes() {
        occurrences.extend(lost_replicas(raw, &logs, replicas));
        occurrences.extend(crash_loops(&logs, replicas, raw.load_began));
        occurrences.extend(stream_bugs::occurrences(&raw.history, &disconnects(&logs, raw.load_began)));
        raw.history.conditions.unsynced_losses = crate::rabbitmq_nodes::unsynced::allowed_losses(raw, scenario);
    }
    occurrences.retain(|occurrence| unfixed.contains(&occurrence.bug));

    // The bugs that crash a process have their warnings already.
    let mut named = BTreeSet::from_iter(raw.found.iter().filter_map(|result| KnownBug::from_name(&result.name)));
    for occurrence in occurrences.iter().filter(|occurrence| named.insert(occurrence.bug)) {
        raw.found.push(known_bugs::warning(occurrence.bug, &occurrence.evidence, accepted.contains(&occurrence.bug)));
    }
    for occurrence in occurrences.into_iter().chain(destruction).filter(|it| accepted.contains(&it.bug)) {
        accept(raw, occurrence, scenario);
    }

    raw.log = logs.into_values().flat_map(|log| log.lines).collect();
    raw.log.sort_by_key(|line| line.at);
    raw.log.iter_mut().for_each(|line| line.at = line.at.since(raw.load_began));
}

/// Adds the results about the state at the end, after [`add_findings`]. `deleted` has the queues that were gone after a
/// command.
pub fn add_state_findings(raw: &mut RawRun, scenario: &Scenario, deleted: &BTreeSet<String>) {
    let mut results = crate::rabbitmq_nodes::leftovers::judge(raw, scenario, deleted);
    let has_hung_boot = raw.found.iter().any(|result| result.name == CLUSTER_STATE);
    if has_hung_boot {
        results.retain(InvariantResult::is_violated);
    }
    raw.found.extend(results);

    let Some(ClusterStates { start, end: Some(end), .. }) = &raw.cluster else { return };
    let wipes = raw.faults.iter().filter(|fault| fault.kind == RecordedKind::Known(FaultKind::Wipe) && fault.bit);

    let conditions = &mut raw.history.conditions;
    for queue in &end.queues {
        let Some(earlier) = start.queue_like(queue) else { continue };
        let id = raw.history.queues.iter().position(|name| *name == queue.name).map(queue_id);
        if queue.has_replaced(earlier) {
            conditions.retyped_queues.extend(id);
        }
        let replicas = || earlier.replicas.iter().chain(&queue.replicas);
        if let Some(wipe) = wipes.clone().rfind(|wipe| replicas().all(|node| wipe.nodes.contains(node))) {
            conditions.erased_queues.extend(id.zip(wipe.began_ns.map(Nanos)));
        }
    }
}

/// Records the effect of an occurrence of an accepted bug, for the checkers.
fn accept(raw: &mut RawRun, occurrence: Occurrence, scenario: &Scenario) {
    let Occurrence { bug, queue, harm, from, to, .. } = occurrence;
    let id = raw.history.queues.iter().position(|name| *name == queue).map(queue_id);

    if harm == Harm::LostMessages {
        let expect = &scenario.expect;
        // The built-in scenarios tolerate losses in their own queues. Only `accept` does that for the user's.
        let is_tolerated = expect.tolerated_losses.contains(&bug) && !scenario.has_definitions_file();
        let may_lose = bug.loses_messages() && (!expect.only_tolerates || is_tolerated);
        // This bug loses single messages, and leaves the rest of the stream intact.
        if bug != KnownBug::StreamResend {
            raw.destroyed.push(DestroyedData { bug, queue, from, covers_loss: may_lose && scenario.has_processes() });
        }
        if !may_lose {
            return;
        }
    }
    raw.history.conditions.accepted_effects.extend(id.map(|queue| BugEffect { queue, harm, from, to }));
}

fn disconnects(logs: &BTreeMap<NodeId, NodeLog>, zero: Nanos) -> Vec<Disconnect> {
    let lines = logs.values().flat_map(|log| &log.lines);
    lines.filter_map(|line| Disconnect::logged_in(&line.text, line.at.since(zero))).collect()
}

/// Finds the replicas whose node ended before Ra had saved their registration.
fn lost_replicas(raw: &RawRun, logs: &BTreeMap<NodeId, NodeLog>, replicas: &Replicas) -> Vec<Occurrence> {
    let mut found = Vec::new();
    for event in &raw.history.events {
        let EventKind::NodeDown { node, .. } = event.kind else { continue };
        if !logs.get(&node).is_some_and(NodeLog::shows_lost_registration) {
            continue;
        }

        let mut created: Vec<_> =
            replicas.creations(node).map(|(queue, at)| (queue, at.since(raw.load_began))).collect();
        if created.is_empty() {
            // Without a probe, only the declarations before the load are known.
            created = raw.history.queues.iter().map(|queue| (queue.clone(), Nanos(0))).collect();
        }
        let unsaved = created.into_iter().filter(|(_, at)| *at <= event.at && event.at.since(*at) <= REGISTERED_WITHIN);
        found.extend(unsaved.map(|(queue, _)| Occurrence::of_lost_replica(queue, node, event.at)));
    }
    found
}

/// Finds the replicas that a known bug has crashed at each start.
fn crash_loops(logs: &BTreeMap<NodeId, NodeLog>, replicas: &Replicas, zero: Nanos) -> Vec<Occurrence> {
    let mut found = Vec::new();
    for crash in all_crashes(logs, replicas, Nanos(0)) {
        if let Some(bug @ (KnownBug::RecoveredMembers | KnownBug::UninstalledSnapshot)) = crash.known_bug {
            found.extend(replicas.crash_loops(bug, crash.node, crash.at, zero));
        }
    }
    found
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
    replicas: &Replicas,
    zero: Nanos,
    accepted: &BTreeSet<KnownBug>,
) -> Vec<InvariantResult> {
    let mut found = all_crashes(logs, replicas, zero);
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

fn all_crashes(logs: &BTreeMap<NodeId, NodeLog>, replicas: &Replicas, zero: Nanos) -> Vec<NodeCrash> {
    let mut found = Vec::new();
    for (&node, log) in logs {
        let texts: Vec<&str> = log.lines.iter().map(|line| line.text.as_str()).collect();
        let exits = log.exits.iter().map(|exit| (exit.clone(), None));
        for (crash, similar_bug) in recognized_crashes(&texts).into_iter().chain(exits) {
            let at = log.lines[crash.line].at;
            let known_bug = similar_bug.filter(|bug| replicas.leads_to_crash(*bug, node, at));
            found.push(NodeCrash { at: at.since(zero), node, crash, known_bug });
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

    let gap = logs.iter().find_map(|(node, log)| why_incomplete(*node, &log.lines)).filter(|_| count == 0);
    let checked = if gap.is_some() { 0 } else { logs.len() as u64 };
    let mut result =
        InvariantResult::holding(FindingName::BrokerCrashes, "no Erlang process of a node crashes", checked, "logs");
    result.explanation = gap;
    if count == 0 {
        return result;
    }

    result.finding.subjects.nodes = kinds.iter().map(|crash| crash.node.to_string()).collect::<BTreeSet<_>>();
    let lost = format!("{count} Erlang {} crashed", if count == 1 { "process" } else { "processes" });
    result.violated(lost, kinds.iter().map(NodeCrash::describe).collect::<Vec<_>>().join(" "))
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
    use ferret_record::InvariantVerdict;
    use ferret_sim::MachineId;

    use super::*;

    fn logs(texts: &[&str], exits: Vec<Crash>) -> BTreeMap<NodeId, NodeLog> {
        let line = |text: &&str| LogLine { at: Nanos(0), machine: MachineId(0), level: "INFO", text: (*text).into() };
        BTreeMap::from([(NodeId(1), NodeLog { lines: texts.iter().map(line).collect(), exits, last_start: 0 })])
    }

    fn findings(texts: &[&str], accepted: &[KnownBug]) -> Vec<InvariantResult> {
        crash_findings(&logs(texts, Vec::new()), &after_snapshot(), Nanos(0), &accepted.iter().copied().collect())
    }

    /// Returns the replicas of a node n1 that has just installed a snapshot.
    fn after_snapshot() -> Replicas {
        let started = r#"{"started": {"id": "r", "name": "q", "vhost": "/", "queue": "q", "status": {
            "role": "follower", "term": 1, "last": [0, 0], "synced": [0, 0], "snapshot": [0, 0],
            "members": {"index": 0, "voters": [1], "learners": []}}}}"#;
        let mut replicas = Replicas::default();
        replicas.read(NodeId(1), started.as_bytes(), Nanos(0));
        replicas.read(NodeId(1), br#"{"step": {"id": "r", "step": {"install": [9, 1]}}}"#, Nanos(0));
        replicas
    }

    #[test]
    fn the_stack_of_a_known_bug_excuses_no_crash_without_its_cause() {
        let crash = ["<0.9.0> crasher:", "<0.9.0> initial call: m:f/1", "<0.9.0> exception exit: badkey in exec_read"];
        let found = crash_findings(&logs(&crash, Vec::new()), &Replicas::default(), Nanos(0), &KnownBug::ALL.into());
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].verdict(), InvariantVerdict::Violated);
    }

    #[test]
    fn a_lost_registration_is_the_known_bug_only_just_after_the_declaration() {
        let count = |ended_ms: u64| {
            let kind = EventKind::NodeDown { node: NodeId(1), how: ferret_events::NodeDown::PowerLost };
            let mut raw = RawRun::default();
            raw.history.events.push(ferret_events::Event { at: Nanos(ended_ms * 1_000_000), kind });
            lost_replicas(&raw, &logs(&["<0.9.0> name_not_registered"], Vec::new()), &after_snapshot()).len()
        };
        assert_eq!(count(900), 1);
        assert_eq!(count(9_000), 0);
    }

    #[test]
    fn only_a_bug_that_the_file_names_may_lose_messages() {
        let effects = |expect: &str| {
            let text = format!(
                "version = 1\nname = 's'\nrun.duration = '1s'\ncluster.nodes = 1\nqueues = [{{ name = 'q' }}]\n\
                 publishers = [{{ name = 'p', queue = 'q', rate = 1 }}]\n[expect]\n{expect}"
            );
            let scenario = Scenario::parse("s.toml", &text).expect("the scenario is valid");
            let mut raw = RawRun { history: ferret_engine::empty_history(&scenario), ..RawRun::default() };
            accept(&mut raw, Occurrence::of_lost_replica("q".into(), NodeId(1), Nanos(1)), &scenario);
            raw.history.conditions.accepted_effects.len()
        };
        assert_eq!(effects("accept = ['rabbitmq-17710']"), 1);
        assert_eq!(effects("tolerate-known-bugs = true"), 0);
        assert_eq!(effects("tolerate-known-bugs = true\ntolerate-losses = ['rabbitmq-17710']"), 1);
        assert_eq!(effects("tolerate-known-bugs = true\ntolerate-losses = ['ra-637']"), 0);
    }

    fn verdict(texts: &[&str]) -> InvariantVerdict {
        findings(texts, &KnownBug::ALL)[0].verdict()
    }

    #[test]
    fn a_known_crash_is_named_and_counts_unless_it_is_accepted() {
        let crash = ["<0.9.0> crasher:", "<0.9.0> initial call: m:f/1", "<0.9.0> exception exit: badkey in exec_read"];
        let strict = findings(&crash, &[]);
        assert_eq!(strict[0].verdict(), InvariantVerdict::Violated);
        assert_eq!(strict[1].name, "rabbitmq-12635");
        assert_eq!(verdict(&crash), InvariantVerdict::Holds);
    }

    #[test]
    fn an_exit_of_the_vm_is_a_crash() {
        let exit = Crash { line: 0, initial_call: "beam.smp".to_owned(), reason: "signal: 11".to_owned() };
        let found =
            crash_findings(&logs(&["<0.9.0> started"], vec![exit]), &Replicas::default(), Nanos(0), &BTreeSet::new());
        assert_eq!(found[0].verdict(), InvariantVerdict::Violated);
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
