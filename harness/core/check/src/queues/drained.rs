//! Decides whether the final drain proved that every queue is empty, even if a node is permanently down.
//!
//! The drain reads through every member. A node that lost fsynced data may refuse to start, which makes the drain fail.
//! The results from the other nodes are sufficient if a majority of the nodes, and of each group's voters, is running
//! with intact data. Every confirmed message is then on one of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
};

use ferret_events::QueueId;
use warren_collections::CollectTree;
use warren_platform::{NodeId, Observation};

use crate::analysis::{
    ledger::{Drain, Ledger, Position},
    verdict::describe_exit,
};

/// Evidence that the final drain found every queue empty.
pub(crate) struct DrainProof {
    pub(crate) at: Position,
    /// Describes the nodes that the drain could not use, and why they are down.
    pub(crate) skipped_nodes: Option<String>,
}

/// The reason why the final drain does not prove that every queue is empty.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InconclusiveDrain {
    #[error("the final drain failed: {reason}")]
    Failed { reason: String },
    /// `nodes` explains why each of the nodes is down.
    #[error("the final drain failed: {reason}; {nodes}")]
    FailedWithNodesDown { reason: String, nodes: String },
    #[error("only {running} of {all} nodes run at the end: the messages may be on the others")]
    NoMajority { running: usize, all: usize },
}

/// Returns the point at which the drain had found every queue empty through every node that can run, or the reason why
/// it did not.
pub(crate) fn drain_proof(ledger: &Ledger<'_>) -> Result<DrainProof, InconclusiveDrain> {
    let reason = match &ledger.drain {
        Drain::Complete(at) => return Ok(DrainProof { at: *at, skipped_nodes: None }),
        Drain::Failed(reason) => reason.to_string(),
    };
    let running = ledger.running();
    let (up, down): (BTreeMap<_, _>, BTreeMap<_, _>) = running.into_iter().partition(|(_, since)| since.is_some());
    if down.is_empty() {
        return Err(InconclusiveDrain::Failed { reason });
    }
    let up: BTreeSet<NodeId> = up.into_keys().collect_set();
    let down: BTreeSet<NodeId> = down.into_keys().collect_set();
    let description = describe_down_nodes(ledger, &down);
    let without_quorum =
        ledger.group_without_quorum(|node, group| down.contains(&node) || ledger.is_missing_data(node, group));
    let majority = up.len() > down.len() && without_quorum.is_none();
    match found_empty(ledger, &up).filter(|_| majority) {
        Some(at) => Ok(DrainProof { at, skipped_nodes: Some(description) }),
        None => Err(InconclusiveDrain::FailedWithNodesDown { reason, nodes: description }),
    }
}

/// Returns the position of the last `get-empty`, if the drain's last pass found every queue empty through each of
/// `nodes`. Replies from earlier passes do not count.
fn found_empty(ledger: &Ledger<'_>, nodes: &BTreeSet<NodeId>) -> Option<Position> {
    let round = ledger.drain_round?;
    let mut last: BTreeMap<(QueueId, NodeId), Option<Position>> = BTreeMap::new();
    for get in ledger.gets.iter().filter(|get| get.sent > round) {
        let node = ledger.channels.get(&get.channel)?.node;
        last.insert((get.queue, node), get.reply.filter(|(_, empty)| *empty).map(|(at, _)| at));
    }
    let queues = (0..).map(QueueId).take(ledger.history.queues.len());
    let answers = queues.flat_map(|queue| nodes.iter().map(move |node| (queue, *node)));
    let empty: Option<Vec<Position>> = answers.map(|key| last.get(&key).copied().flatten()).collect();
    empty?.into_iter().max()
}

/// Explains why each of `nodes` is down at the end, and how a scenario can avoid that.
fn describe_down_nodes(ledger: &Ledger<'_>, nodes: &BTreeSet<NodeId>) -> String {
    let describe = |node: &NodeId| {
        let mut text = format!("{node} is down at the end");
        if let Some(crash) = ledger.crashes.iter().rfind(|crash| crash.node == *node) {
            let _ = write!(text, ": it {} at {}", describe_exit(crash.how), ledger.clock(crash.at));
            let fatal = ledger.observations().take_while(|(at, ..)| *at < crash.at).filter(|(_, of, _)| of == node);
            if let Some(Observation::Fatal { reason }) = fatal.last().map(|(.., observation)| observation) {
                let _ = write!(text, " ({reason})");
            }
        }
        if ledger.wiped.contains(node) {
            text += ", after it had lost fsynced data, and the heal did not restart it; add a `wipe` step to give \
                     it an empty disk, as an operator would";
        }
        text
    };
    nodes.iter().map(describe).collect::<Vec<_>>().join("; ")
}
