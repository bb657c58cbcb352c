//! Lists the occurrences of known bugs in a run, each with the queue, the period and the clients that it can affect.

use std::collections::BTreeSet;

use ferret_events::{EventKind, History, Nanos, conditions::Harm, releases::Behavior};
use ferret_scenario::KnownBug;
use warren_platform::{GroupId, NodeId};

use super::{Replicas, lost_commands::Stall};

/// Without a fault, a correct queue answers a command within this time.
const ANSWER_TIMEOUT: Nanos = Nanos(5_000_000_000);
/// A crash that belongs to a step of a replica is logged within this time of it.
const CRASH_DELAY_MAX: Nanos = Nanos(5_000_000_000);
/// A supervisor restarts a replica within this time of its crash.
const RESTART_DELAY_MAX: Nanos = Nanos(100_000_000);
/// A follower ends its wait after 30 s, and then installs the snapshot. A longer wait is another bug.
const SNAPSHOT_WAIT_MAX: Nanos = Nanos(35_000_000_000);
/// From 4.3 on, the leader sends the snapshot again only after 120 s.
const SNAPSHOT_RETRY_MAX: Nanos = Nanos(125_000_000_000);
const NEVER: Nanos = Nanos(u64::MAX);

/// Its times count from the start of the load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Occurrence {
    pub bug: KnownBug,
    pub queue: String,
    pub harm: Harm,
    pub from: Nanos,
    pub to: Nanos,
    pub evidence: String,
}

impl Occurrence {
    /// `node` ended at `ended`, and lost its replica of `queue` with everything in it.
    pub fn of_lost_replica(queue: String, node: NodeId, ended: Nanos) -> Self {
        let evidence =
            format!("{node} ended at {:.3} s, and then did not know its replica of {queue}", ended.seconds());
        Self { bug: KnownBug::LostRegistration, queue, harm: Harm::LostMessages, from: Nanos(0), to: ended, evidence }
    }
}

impl Replicas {
    /// Returns the known bugs that have held back deliveries, settles or publishes.
    pub fn stalls(&self, history: &History, zero: Nanos) -> Vec<Occurrence> {
        let waits_for_retry = history.conditions.broker.has(Behavior::SlowSnapshotRetry);
        let wait_max = if waits_for_retry { SNAPSHOT_RETRY_MAX } else { SNAPSHOT_WAIT_MAX };

        let mut found = Vec::new();
        for (group, wait) in self.ignored_snapshots.long_waits() {
            let from = wait.began.since(zero);
            found.push(Occurrence {
                bug: KnownBug::IgnoredSnapshot,
                queue: self.queue_of(group),
                harm: Harm::HeldDeliveries(wait.node),
                from,
                to: wait.ended.map_or(NEVER, |ended| ended.since(zero)).min(Nanos(from.0 + wait_max.0)),
                evidence: format!("{} began to wait at {:.3} s", wait.node, from.seconds()),
            });
        }

        for stall in &self.lost_commands.stalls {
            let occurrence = self.occurrence_of(stall, zero);
            if has_effect(&occurrence, stall.lost_from.since(zero), history) && !found.contains(&occurrence) {
                found.push(occurrence);
            }
        }
        found
    }

    /// Returns whether the node's replicas were in the state that leads to the crash of `bug`, near the time `at`.
    pub fn leads_to_crash(&self, bug: KnownBug, node: NodeId, at: Nanos) -> bool {
        // The exceptions of these bugs have no other cause. They also occur in Khepri, which the probe does not follow.
        if matches!(bug, KnownBug::RecoveredMembers | KnownBug::UninstalledSnapshot) {
            return true;
        }

        let is_near = |time: Nanos| time.0.abs_diff(at.0) <= CRASH_DELAY_MAX.0;
        self.crash_conditions
            .iter()
            .any(|condition| (condition.bug, condition.node) == (bug, node) && is_near(condition.at))
    }

    /// Returns the effect of a bug that has crashed a replica of `node` at each start, from the time `at` on. The
    /// consumers of that node wait for the replica, which sends their deliveries.
    pub fn crash_loops(&self, bug: KnownBug, node: NodeId, at: Nanos, zero: Nanos) -> Vec<Occurrence> {
        let near =
            self.restarts.iter().filter(|(of, _, time)| *of == node && time.0.abs_diff(at.0) <= RESTART_DELAY_MAX.0);
        let groups: BTreeSet<GroupId> = near.map(|(_, group, _)| *group).collect();

        let from = at.since(zero);
        let occurrence = |group| Occurrence {
            bug,
            queue: self.queue_of(group),
            harm: Harm::HeldDeliveries(node),
            from: from.since(CRASH_DELAY_MAX),
            to: NEVER,
            evidence: format!("the replica of {} on {node} crashed at {:.3} s", self.queue_of(group), from.seconds()),
        };
        groups.into_iter().map(occurrence).collect()
    }

    /// Returns each queue that got a replica on `node`, with the time at which it did.
    pub fn creations(&self, node: NodeId) -> impl Iterator<Item = (String, Nanos)> {
        let of_node = self.created.iter().filter(move |((of, _), _)| *of == node);
        of_node.map(|((_, group), at)| (self.queue_of(*group), *at))
    }

    pub(super) fn queue_of(&self, group: GroupId) -> String {
        self.queues.get(&group).cloned().unwrap_or_default()
    }

    fn occurrence_of(&self, stall: &Stall, zero: Nanos) -> Occurrence {
        let queue = self.queue_of(stall.group);
        let from = stall.from.since(zero);
        let at = from.seconds();
        let evidence = match stall.harm {
            Harm::HeldSettles(node) if stall.bug == KnownBug::UnsentAcks => {
                format!("a channel on {node} began to hold back its acks for {queue} at {at:.3} s")
            }
            Harm::HeldSettles(node) | Harm::HeldPublishes(node) | Harm::HeldDeliveries(node) => {
                format!("the leader of {queue} was elected again at {at:.3} s, before it knew a channel on {node}")
            }
            Harm::LostMessages => unreachable!("a stall loses no message"),
        };
        let to = stall.to.map_or(NEVER, |to| to.since(zero));
        Occurrence { bug: stall.bug, queue, harm: stall.harm, from, to, evidence }
    }
}

/// Returns whether a command was lost, and was still not resent when it was overdue.
fn has_effect(occurrence: &Occurrence, lost_from: Nanos, history: &History) -> bool {
    match occurrence.harm {
        // Backpressure holds settles too, but only while a fault delays the queue.
        Harm::HeldSettles(_) if occurrence.bug == KnownBug::UnsentAcks => {
            outlasts_faults(occurrence, history) && follows_fault(occurrence, history)
        }
        Harm::HeldSettles(node) => has_settled(history, node, lost_from, occurrence.from),
        Harm::HeldPublishes(node) => has_unanswered_publish(occurrence, node, history),
        Harm::HeldDeliveries(_) | Harm::LostMessages => true,
    }
}

fn follows_fault(occurrence: &Occurrence, history: &History) -> bool {
    let mut before = history.events.iter().take_while(|event| event.at <= occurrence.from);
    before.any(|event| {
        matches!(event.kind, EventKind::FaultBegan { .. }) && !history.conditions.is_of_harmless_fault(&event.kind)
    })
}

/// Returns whether the occurrence lasts for [`ANSWER_TIMEOUT`] in which no fault is active.
fn outlasts_faults(occurrence: &Occurrence, history: &History) -> bool {
    let mut active = BTreeSet::new();
    let mut calm_since = occurrence.from;
    for event in history.events.iter().filter(|event| !history.conditions.is_of_harmless_fault(&event.kind)) {
        if active.is_empty() && event.at.min(occurrence.to).since(calm_since) > ANSWER_TIMEOUT {
            return true;
        }
        match event.kind {
            EventKind::FaultBegan { fault } => _ = active.insert(fault),
            EventKind::FaultEnded { fault } => {
                active.remove(&fault);
                calm_since = calm_since.max(event.at);
            }
            _ => {}
        }
    }
    false
}

/// Returns whether a channel of `node` sent a settle from `from` to `to`, and was still open then.
fn has_settled(history: &History, node: NodeId, from: Nanos, to: Nanos) -> bool {
    let mut channels = BTreeSet::new();
    let mut settling = BTreeSet::new();
    for event in history.events.iter().take_while(|event| event.at <= to) {
        match event.kind {
            EventKind::ChannelOpened { channel, node: of, .. } if of == node => _ = channels.insert(channel),
            EventKind::Settle { channel, .. } if event.at >= from && channels.contains(&channel) => {
                settling.insert(channel);
            }
            EventKind::ChannelLost { channel, .. } => _ = settling.remove(&channel),
            _ => {}
        }
    }
    !settling.is_empty()
}

/// Returns whether a publish through `node` was pending at the election, and still [`ANSWER_TIMEOUT`] later.
fn has_unanswered_publish(occurrence: &Occurrence, node: NodeId, history: &History) -> bool {
    let overdue = Nanos(occurrence.from.0 + ANSWER_TIMEOUT.0);
    let mut channels = BTreeSet::new();
    let mut pending = BTreeSet::new();
    for event in history.events.iter().take_while(|event| event.at <= overdue) {
        match event.kind {
            EventKind::ChannelOpened { channel, node: of, .. } if of == node => _ = channels.insert(channel),
            EventKind::Publish { message, channel, .. }
                if event.at <= occurrence.from && channels.contains(&channel) =>
            {
                pending.insert(message);
            }
            EventKind::PublishOutcome { message, .. } => _ = pending.remove(&message),
            _ => {}
        }
    }
    !pending.is_empty()
}
