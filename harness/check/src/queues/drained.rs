//! Decides whether the final drain proved that every queue is empty, even if a node is permanently down.
//!
//! The drain reads through every member. A node that lost fsynced data may refuse to start, which makes the drain fail.
//! The results from the other nodes are sufficient if a majority of the nodes, and of each group's voters, is running
//! with intact data. Every confirmed message is then on one of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    rc::Rc,
};

use ferret_events::{EventKind, QueueId};
use warren_platform::{NodeId, Observation};

use crate::{
    analysis::{
        ledger::{Drain, Ledger, Position},
        verdict::describe_exit,
    },
    clients::evidence::AFTERMATH_NS,
};

/// Evidence that the final drain found every queue empty.
pub(crate) struct DrainProof {
    /// The start of the pass that found them empty, and its end.
    pub(crate) began: Position,
    pub(crate) at: Position,
    /// Describes the nodes that the drain could not use, and why they are down.
    pub(crate) skipped_nodes: Option<String>,
    /// Whether it leaves out the queues that have lost their data.
    pub(crate) is_of_intact_queues: bool,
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

impl Ledger<'_> {
    /// Returns what the final drain proves about the queues that have kept their data.
    pub(crate) fn drain_evidence(&self) -> Rc<Result<DrainProof, InconclusiveDrain>> {
        self.memoize(|ledger| {
            let proof = conclusive_drain(ledger);
            let has_lost_data =
                || ledger.unrecoverable_loss().is_some() || !ledger.history.conditions.erased_queues.is_empty();
            if proof.is_err()
                && has_lost_data()
                && let Some(proof) = drain_proof_of_intact_queues(ledger)
            {
                return Ok(proof);
            }
            proof
        })
    }
}

/// Returns proof that the final drain received all remaining messages, or the reason why it may not have. Even a
/// completed drain is insufficient unless a majority of the nodes is running.
pub(crate) fn conclusive_drain(ledger: &Ledger<'_>) -> Result<DrainProof, InconclusiveDrain> {
    let running = ledger.running();
    let up = running.values().filter(|since| since.is_some()).count();
    if !running.is_empty() && up * 2 <= running.len() {
        return Err(InconclusiveDrain::NoMajority { running: up, all: running.len() });
    }
    drain_proof(ledger)
}

/// Returns the point at which the drain had found every queue empty through every node that can run, or the reason why
/// it did not.
pub(crate) fn drain_proof(ledger: &Ledger<'_>) -> Result<DrainProof, InconclusiveDrain> {
    let reason = match &ledger.drain {
        &Drain::Complete(at) => {
            let began = ledger.drain_round.unwrap_or(at);
            return Ok(DrainProof { began, at, skipped_nodes: None, is_of_intact_queues: false });
        }
        Drain::Failed(reason) => reason.to_string(),
    };
    let running = ledger.running();
    let (up, down): (BTreeMap<_, _>, BTreeMap<_, _>) = running.into_iter().partition(|(_, since)| since.is_some());
    if down.is_empty() {
        return Err(InconclusiveDrain::Failed { reason });
    }
    let up: BTreeSet<NodeId> = up.into_keys().collect();
    let down: BTreeSet<NodeId> = down.into_keys().collect();
    let description = describe_down_nodes(ledger, &down);
    let without_quorum =
        ledger.group_without_quorum(|node, group| down.contains(&node) || ledger.is_missing_data(node, group));
    let majority = up.len() > down.len() && without_quorum.is_none();
    let emptied = ledger.drain_round.and_then(|last_pass| found_empty(ledger, last_pass, &up, all_queues(ledger)));
    match ledger.drain_round.zip(emptied) {
        Some((began, at)) if majority => {
            Ok(DrainProof { began, at, skipped_nodes: Some(description), is_of_intact_queues: false })
        }
        _ => Err(InconclusiveDrain::FailedWithNodesDown { reason, nodes: description }),
    }
}

/// Returns the point at which the drain had found those queues empty that have kept their data. A queue that has lost
/// its data may never answer again, which fails the drain as a whole.
fn drain_proof_of_intact_queues(ledger: &Ledger<'_>) -> Option<DrainProof> {
    let members = ledger.running();
    if members.values().any(Option::is_none) {
        return None;
    }

    // The time limit can end the last pass before it reaches an intact queue. An earlier pass is as good, once the
    // broker has taken back the messages of dead connections.
    let (_, first_pass) = ledger.external_events().find(|(_, event)| event.kind == EventKind::DrainBegan)?;
    let requeued = ledger.history.events.partition_point(|event| event.at.0 < first_pass.at.0 + AFTERMATH_NS);
    let since = ledger.drain_round?.min(requeued.saturating_sub(1));

    let erased = &ledger.history.conditions.erased_queues;
    let is_intact = |queue: &QueueId| ledger.unrecoverable_loss_of(*queue).is_none() && !erased.contains_key(queue);
    let at = if all_queues(ledger).all(|queue| erased.contains_key(&queue)) {
        ledger.drain_round?
    } else {
        found_empty(ledger, since, &members.into_keys().collect::<BTreeSet<_>>(), all_queues(ledger).filter(is_intact))?
    };
    Some(DrainProof { began: since, at, skipped_nodes: None, is_of_intact_queues: true })
}

fn all_queues(ledger: &Ledger<'_>) -> impl Iterator<Item = QueueId> + use<> {
    (0..).map(QueueId).take(ledger.history.queues.len())
}

/// Returns the position of the last `get-empty`, if the latest get after `since` found each of `queues` empty through
/// each of `nodes`.
fn found_empty(
    ledger: &Ledger<'_>,
    since: Position,
    nodes: &BTreeSet<NodeId>,
    queues: impl Iterator<Item = QueueId>,
) -> Option<Position> {
    let mut last: BTreeMap<(QueueId, NodeId), Option<Position>> = BTreeMap::new();
    for get in ledger.gets.iter().filter(|get| get.sent > since) {
        let node = ledger.channels.get(&get.channel)?.node;
        last.insert((get.queue, node), get.reply.filter(|(_, empty)| *empty).map(|(at, _)| at));
    }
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
