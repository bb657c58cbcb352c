//! Adds what the nodes have left to the results of a run.

use std::{collections::BTreeMap, time::Duration};

use ferret_engine::RawRun;
use ferret_events::Nanos;
use ferret_model::findings::BROKER_CRASHES;
use ferret_rabbitmq::log::{Crash, crashes};
use ferret_record::{InvariantResult, InvariantVerdict};
use ferret_sim::LogLine;
use warren_platform::NodeId;

/// The number of kinds of crash that an explanation describes.
const SHOWN: usize = 2;

/// Adds the nodes' logs, and the finding about the crashes in them.
pub(crate) fn add_logs(raw: &mut RawRun, logs: BTreeMap<NodeId, Vec<LogLine>>) {
    raw.found.push(crash_finding(&logs, raw.load_began));
    raw.log = logs.into_values().flatten().collect();
    raw.log.sort_by_key(|line| line.at);
    raw.log.iter_mut().for_each(|line| line.at = line.at.since(raw.load_began));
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
        found.extend(crashes(&texts).into_iter().map(|crash| NodeCrash { at: log[crash.line].at, node, crash }));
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
    let processes = if count == 1 { "process" } else { "processes" };
    InvariantResult {
        name: BROKER_CRASHES.to_owned(),
        promise: "no Erlang process of a node crashes".to_owned(),
        verdict: if count == 0 { InvariantVerdict::Holds } else { InvariantVerdict::Violated },
        required: false,
        checked: logs.len() as u64,
        unit: "logs".to_owned(),
        lost: (count > 0).then(|| format!("{count} Erlang {processes} crashed")),
        explanation: (count > 0).then(|| kinds.iter().map(describe).collect::<Vec<_>>().join(" ")),
        witness: Vec::new(),
    }
}
