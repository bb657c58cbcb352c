//! Adds what the nodes have left to the results of a run.

use std::{collections::BTreeMap, time::Duration};

use ferret_engine::RawRun;
use ferret_events::Nanos;
use ferret_model::{Scenario, findings::BROKER_CRASHES};
use ferret_rabbitmq::{
    log::{Crash, crashes},
    ra::{RaftResults, Replicas},
};
use ferret_record::{InvariantResult, InvariantVerdict};
use ferret_sim::LogLine;
use warren_platform::NodeId;

/// A node's further lines are dropped, so that one that logs in a loop cannot use up the memory.
pub(super) const LOG_LINES_MAX: usize = 200_000;
/// The beginning of the line that Ferret adds to a log if the node ends by itself.
pub(super) const EXIT_LINE: &str = "Ferret: the Erlang VM has ended with ";
/// The number of kinds of crash that an explanation describes.
const SHOWN: usize = 2;

/// Adds the nodes' logs, and the finding about the crashes in them.
pub(crate) fn add_logs(raw: &mut RawRun, logs: BTreeMap<NodeId, Vec<LogLine>>) {
    raw.found.push(crash_finding(&logs, raw.load_began));
    raw.log = logs.into_values().flatten().collect();
    raw.log.sort_by_key(|line| line.at);
    raw.log.iter_mut().for_each(|line| line.at = line.at.since(raw.load_began));
}

/// Adds the results for the invariants of Raft.
pub(crate) fn add_replicas(raw: &mut RawRun, replicas: &Replicas, scenario: &Scenario) {
    let RaftResults { results, destroyed_by } = replicas.check(&raw.history, raw.load_began, &scenario.expect.accepted);
    raw.found.extend(results);
    raw.destroyed_by = raw.destroyed_by.or(destroyed_by);
}

/// Returns a note if a node has forgotten a replica of a quorum queue, which can look like a bug of the application.
pub(crate) fn forgotten_replica_note(logs: &BTreeMap<NodeId, Vec<LogLine>>) -> Option<String> {
    let (node, _) = logs.iter().find(|(_, log)| log.iter().any(|line| line.text.contains("name_not_registered")))?;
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
}

fn crash_finding(logs: &BTreeMap<NodeId, Vec<LogLine>>, zero: Nanos) -> InvariantResult {
    let mut found = Vec::new();
    for (&node, log) in logs {
        let texts: Vec<&str> = log.iter().map(|line| line.text.as_str()).collect();
        let exit = |(line, text): (usize, &&str)| {
            let reason = text.strip_prefix(EXIT_LINE)?.to_owned();
            Some(Crash { line, initial_call: "beam.smp".to_owned(), reason })
        };
        let of_node = crashes(&texts).into_iter().chain(texts.iter().enumerate().filter_map(exit));
        found.extend(of_node.map(|crash| NodeCrash { at: log[crash.line].at, node, crash }));
    }
    found.sort_by_key(|crash| crash.at);
    let count = found.len();
    let mut kinds: Vec<NodeCrash> = Vec::new();
    for crash in found {
        if kinds.len() < SHOWN && kinds.iter().all(|kind| kind.crash.initial_call != crash.crash.initial_call) {
            kinds.push(crash);
        }
    }
    let describe = |NodeCrash { at, node, crash }: &NodeCrash| {
        let seconds = Duration::from_nanos(at.since(zero).0).as_secs_f64();
        format!("At {seconds:.3} s on {node}, `{}` ended with: {}", crash.initial_call, crash.reason)
    };
    let result = InvariantResult {
        name: BROKER_CRASHES.to_owned(),
        promise: "no Erlang process of a node crashes".to_owned(),
        verdict: InvariantVerdict::Holds,
        required: false,
        checked: logs.len() as u64,
        unit: "logs".to_owned(),
        lost: None,
        explanation: None,
        witness: Vec::new(),
    };
    if count > 0 {
        return InvariantResult {
            verdict: InvariantVerdict::Violated,
            lost: Some(format!("{count} Erlang {} crashed", if count == 1 { "process" } else { "processes" })),
            explanation: Some(kinds.iter().map(describe).collect::<Vec<_>>().join(" ")),
            ..result
        };
    }
    match logs.iter().find_map(|(node, log)| why_incomplete(*node, log)) {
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
    (!has_known_line).then(|| format!("`rabbitmq-conf` hides the warnings of {node}, or changes their format"))
}

#[cfg(test)]
mod tests {
    use ferret_sim::MachineId;

    use super::*;

    fn verdict(texts: &[&str]) -> InvariantVerdict {
        let line = |text: &&str| LogLine { at: Nanos(0), machine: MachineId(0), level: "INFO", text: (*text).into() };
        crash_finding(&BTreeMap::from([(NodeId(1), texts.iter().map(line).collect())]), Nanos(0)).verdict
    }

    #[test]
    fn only_a_complete_log_without_a_crash_holds() {
        let crash = ["<0.9.0> crasher:", "<0.9.0> initial call: m:f/1", "<0.9.0> exception exit: eio"];
        assert_eq!(verdict(&crash), InvariantVerdict::Violated);
        assert_eq!(verdict(&crash[1..]), InvariantVerdict::Holds);
        assert_eq!(verdict(&[crash[1], &format!("{EXIT_LINE}signal: 11")]), InvariantVerdict::Violated);
        assert_eq!(verdict(&["{\"msg\": \"crasher:\"}"]), InvariantVerdict::Vacuous);
        assert_eq!(verdict(&vec!["<0.9.0> again"; LOG_LINES_MAX]), InvariantVerdict::Vacuous);
    }
}
