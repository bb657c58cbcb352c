//! Part of `liveness`: the checks of the state that the cluster must reach within the bound after the heal.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{EventKind, PublishOutcome};
use warren_platform::{GroupId, NodeId, Observation};

use super::{
    ATTACH_BOUND_DIVISOR,
    admission::check_admission,
    blocked::check_unblocked,
    check_client_progress, check_disconnects,
    detached_consumers::check_consumers_attached,
    exited_nodes::NodeExit,
    starvation::{ConsumerKey, Holder},
    stuck_dead_letters::check_dead_letters_forwarded,
    unanswered::blocked_intervals,
};
use crate::{
    LivenessCheck,
    analysis::{
        ledger::{Ledger, Position},
        pairing,
        subjects::Subject,
        verdict::{Tally, Witness, seconds},
    },
};

/// After a channel closes, its unacked messages must be requeued within the liveness bound divided by this value.
const CLOSE_BOUND_DIVISOR: u64 = 4;

pub(super) struct RecoveryChecker<'a, 'h> {
    pub(super) ledger: &'a Ledger<'h>,
    /// The position of each node's last start, or `None` if the node is down at the end.
    pub(super) running: BTreeMap<NodeId, Option<Position>>,
    pub(super) healed: Position,
    /// The time by which the cluster must have recovered, in virtual nanoseconds.
    pub(super) deadline: u64,
    /// The time allowed for a single operation, in virtual nanoseconds.
    pub(super) timeout: u64,
    pub(super) end: u64,
    pub(super) checked: u64,
}

impl RecoveryChecker<'_, '_> {
    /// Checks that every member is running, unless a fault explains its exit.
    pub(super) fn check_members(&mut self, exits: &BTreeMap<NodeId, NodeExit<'_>>) -> Option<Witness> {
        self.checked += self.running.len() as u64;
        let (node, exit) = exits.first_key_value()?;
        let reason = exit.reason.map(|reason| format!(" ({reason})")).unwrap_or_default();
        let explanation = format!(
            "{node} exited at {}{reason} and was down at the end, although no fault had destroyed its fsynced data",
            self.ledger.clock(exit.at)
        );
        Some(Witness::new(explanation, vec![exit.at, self.healed]))
    }

    /// Checks that every blocked publisher was unblocked in time.
    pub(super) fn check_blocked(&mut self) -> Option<Witness> {
        let Tally { checked, violation } = check_unblocked(self.ledger, self.deadline, self.timeout);
        self.checked += checked;
        violation
    }

    /// Runs the client-facing checks that apply whenever no fault is active. `bound` is in virtual nanoseconds.
    pub(super) fn check_clients(&mut self, bound: u64) -> Option<Witness> {
        let ledger = self.ledger;
        let admission = check_admission(ledger, &self.running, self.deadline);
        let clients = check_client_progress(ledger, bound, check_disconnects(ledger));
        let dead_letters = check_dead_letters_forwarded(ledger, bound);
        self.checked += admission.checked + clients.checked + dead_letters.checked;
        clients
            .violation
            .or(LivenessCheck::RefusedClient.found(admission.violation))
            .or(LivenessCheck::StuckDeadLetter.found(dead_letters.violation))
    }

    pub(super) fn check_publish_outcomes(&mut self) -> Option<Witness> {
        let ledger = self.ledger;
        let blocked = blocked_intervals(ledger);
        for attempt in &ledger.attempts {
            let since = ledger.time(attempt.published).0.max(ledger.publish_held_until(attempt));
            if since > self.end {
                continue;
            }
            let mut deadline = self.deadline.max(since.saturating_add(self.timeout));
            if attempt.outcome.is_some_and(|(_, at)| ledger.time(at).0 > deadline) {
                // The broker does not read a blocked connection, so the blocked part of the bound is granted again.
                let start = deadline - self.timeout;
                let intervals = blocked.get(&attempt.channel).into_iter().flatten();
                let blocked_ns: u64 =
                    intervals.map(|&(from, to)| to.min(deadline).saturating_sub(from.max(start))).sum();
                deadline = (deadline + blocked_ns.min(self.timeout)).min(self.end);
            }

            let lost = ledger.channels.get(&attempt.channel).and_then(|channel| channel.lost);
            if deadline > self.end || lost.is_some_and(|at| ledger.time(at).0 <= deadline) {
                continue;
            }
            let answered = match attempt.outcome {
                None => false,
                // The publisher stopped waiting before the deadline, so this publish cannot be checked.
                Some((PublishOutcome::Unknown, at)) if ledger.time(at).0 < deadline => continue,
                Some((_, at)) => ledger.time(at).0 <= deadline,
            };
            self.checked += 1;
            if !answered {
                let explanation = format!(
                    "{} was published at {} on a channel that stayed open; {} after the heal it had no outcome",
                    ledger.message(attempt.id),
                    ledger.clock(attempt.published),
                    seconds(deadline.saturating_sub(ledger.time(self.healed).0))
                );
                let mut events = vec![attempt.published, self.healed];
                events.extend(attempt.outcome.map(|(_, at)| at));
                return Some(Witness::new(explanation, events));
            }
        }
        None
    }

    /// Checks that every group has a leader at some time after the recovery deadline.
    pub(super) fn check_leaders(&mut self) -> Option<Witness> {
        let ledger = self.ledger;
        let mut groups: BTreeMap<GroupId, Leadership> = BTreeMap::new();
        for (at, event) in ledger.history.events.iter().enumerate() {
            let late = event.at.0 > self.deadline;
            match &event.kind {
                EventKind::NodeUp { node } | EventKind::NodeDown { node, .. } => {
                    groups.values_mut().for_each(|group| group.remove_leader(*node, late, at));
                }
                EventKind::Observed { node, observation } => match *observation {
                    Observation::GroupOpened { group, .. } => {
                        groups.entry(group).or_default();
                    }
                    Observation::Recovered(ref state) => {
                        groups.entry(state.group).or_default();
                    }
                    Observation::BecameLeader { group, .. } => {
                        let group = groups.entry(group).or_default();
                        group.leaders.insert(*node);
                        group.led_after_deadline |= late;
                    }
                    Observation::SteppedDown { group, .. } | Observation::GroupClosed { group } => {
                        groups.entry(group).or_default().remove_leader(*node, late, at);
                    }
                    _ => {}
                },
                _ => {}
            }
        }
        groups.retain(|group, _| !ledger.is_deleted(*group));
        self.checked += groups.len() as u64;
        let (group, state) =
            groups.into_iter().find(|(_, group)| !group.led_after_deadline && group.leaders.is_empty())?;
        let since = state.lost_at.map_or("ever".to_owned(), |at| format!("since {}", ledger.clock(at)));
        let explanation = format!(
            "{} had no leader {since}, although the faults were healed at {} and a majority is running",
            ledger.group(group),
            ledger.clock(self.healed)
        );
        Some(
            Witness::new(explanation, state.lost_at.into_iter().chain([self.healed]).collect())
                .about(Subject::Group(group)),
        )
    }

    /// Checks that every running replica has applied the entries that any replica had applied one liveness bound before
    /// the end.
    pub(super) fn check_convergence(&mut self) -> Option<Witness> {
        let ledger = self.ledger;
        let settled = self.end - self.timeout;
        let mut goal: BTreeMap<GroupId, (u64, Position)> = BTreeMap::new();
        let mut reached: BTreeMap<(NodeId, GroupId), u64> = BTreeMap::new();
        for (at, node, observation) in ledger.observations() {
            let (group, index) = match *observation {
                Observation::Applied { group, index, .. } | Observation::SnapshotInstalled { group, index, .. } => {
                    (group, index)
                }
                Observation::Recovered(ref state) => (state.group, state.snapshot.0),
                Observation::GroupClosed { group } => {
                    reached.remove(&(node, group));
                    continue;
                }
                _ => continue,
            };
            reached.insert((node, group), index.0);
            let goal = goal.entry(group).or_insert((0, at));
            if ledger.time(at).0 <= settled && goal.0 < index.0 {
                *goal = (index.0, at);
            }
        }
        goal.retain(|group, _| !ledger.is_deleted(*group));
        for (&group, &(goal, at)) in &goal {
            for (&node, since) in &self.running {
                if since.is_none_or(|since| since != 0 && ledger.time(since).0 > settled) {
                    continue;
                }
                self.checked += 1;
                let reached = reached.get(&(node, group)).copied().unwrap_or(0);
                if reached < goal {
                    let explanation = format!(
                        "entry {goal} of {} was applied at {}, but {node}, which is running, had applied only up to \
                         {reached} at the end, {} later",
                        ledger.group(group),
                        ledger.clock(at),
                        seconds(self.end.saturating_sub(ledger.time(at).0))
                    );
                    return Some(
                        Witness::new(explanation, vec![self.healed, at])
                            .about(Subject::Node(node))
                            .about(Subject::Entry(group, goal, None)),
                    );
                }
            }
        }
        None
    }

    /// Checks that no message is still assigned to a node process that exited more than the timeout ago.
    pub(super) fn check_orphans(&mut self) -> Option<Witness> {
        let ledger = self.ledger;
        // The assigned messages according to each replica's events since its last restart or snapshot.
        let mut held: BTreeMap<(NodeId, GroupId), BTreeMap<u64, (NodeId, Position)>> = BTreeMap::new();
        for (at, event) in ledger.history.events.iter().enumerate() {
            let (node, observation) = match &event.kind {
                EventKind::Observed { node, observation } => (*node, observation),
                EventKind::NodeUp { node } | EventKind::NodeDown { node, .. } => {
                    held.retain(|(of, _), _| of != node);
                    continue;
                }
                _ => continue,
            };
            match *observation {
                Observation::Assigned { group, message, owner, .. } => {
                    held.entry((node, group)).or_default().insert(message, (owner, at));
                }
                Observation::Settled { group, message }
                | Observation::Requeued { group, message }
                | Observation::GivenUp { group, message, .. } => {
                    if let Some(held) = held.get_mut(&(node, group)) {
                        held.remove(&message);
                    }
                }
                Observation::SnapshotInstalled { group, .. } | Observation::GroupClosed { group } => {
                    held.remove(&(node, group));
                }
                Observation::Recovered(ref state) => {
                    held.remove(&(node, state.group));
                }
                _ => {}
            }
        }
        let mut ended: BTreeMap<NodeId, Position> = BTreeMap::new();
        for crash in &ledger.crashes {
            let requeue_by = self.deadline.max(ledger.time(crash.at).0.saturating_add(self.timeout));
            if requeue_by <= self.end {
                ended.insert(crash.node, crash.at);
            }
        }
        for ((node, group), held) in held {
            self.checked += held.len() as u64;
            let orphan = held.into_iter().find_map(|(message, (owner, assigned))| {
                let ended = *ended.get(&owner)?;
                (assigned < ended).then_some((message, owner, assigned, ended))
            });
            if let Some((message, owner, assigned, ended)) = orphan {
                let explanation = format!(
                    "message {message} of {} is still assigned to a channel of {owner}, whose process ended at {} \
                     (according to {node})",
                    ledger.group(group),
                    ledger.clock(ended)
                );
                return Some(Witness::new(explanation, vec![assigned, ended, self.healed]));
            }
        }
        None
    }

    /// Checks that queues serve every consumer that has had enough time to be attached.
    pub(super) fn check_consumers(&mut self) -> Option<Witness> {
        let Tally { checked, violation } =
            check_consumers_attached(self.ledger, self.deadline, self.timeout / ATTACH_BOUND_DIVISOR);
        self.checked += checked;
        violation
    }

    /// Checks that a node whose clients have all disconnected has no assigned messages and no consumers.
    ///
    /// The broker has the full bound to detect a channel lost before the heal. A channel that ended later was closed
    /// explicitly, so it needs no detection time.
    pub(super) fn check_closed_channels(
        &mut self,
        held: &BTreeMap<(GroupId, u64), Holder>,
        attached: &BTreeMap<(GroupId, ConsumerKey), Position>,
    ) -> Option<Witness> {
        let ledger = self.ledger;
        let mut left: BTreeMap<NodeId, Option<Position>> = BTreeMap::new();
        for channel in ledger.channels.values() {
            let last = left.entry(channel.node).or_insert(channel.lost);
            *last = last.zip(channel.lost).map(|(last, lost)| last.max(lost));
        }
        let messages = held.iter().map(|(&(group, message), holder)| {
            let what = format!("message {message} of {} still belongs to", ledger.group(group));
            (what, Subject::Numbered(group, message), holder.node, holder.channel, holder.since)
        });
        let consumers = attached.iter().map(|(&(group, (node, channel, _)), &since)| {
            (format!("{} still serves a consumer of", ledger.group(group)), Subject::Group(group), node, channel, since)
        });
        let grace = self.timeout / CLOSE_BOUND_DIVISOR;
        for (what, subject, node, channel, since) in messages.chain(consumers) {
            let Some(&Some(last)) = left.get(&node) else { continue };
            if self.deadline.max(ledger.time(last).0.saturating_add(grace)) > self.end {
                continue;
            }
            self.checked += 1;
            if since < last {
                let witness = match self.client_disconnect(node, channel, since) {
                    Some((client, lost)) => Witness::new(
                        format!(
                            "{what} channel {channel} of {node} at the end, although {client} left it at {}",
                            ledger.clock(lost)
                        ),
                        vec![lost],
                    ),
                    None => Witness::new(
                        format!("{what} channel {channel} of {node}, whose last client left at {}", ledger.clock(last)),
                        vec![since, last, self.healed],
                    ),
                };
                return Some(witness.about(subject));
            }
        }
        None
    }

    /// Returns the name of the client that had channel `number` on `node` at `at`, and the position at which it lost
    /// the channel.
    fn client_disconnect(&self, node: NodeId, number: u64, at: Position) -> Option<(String, Position)> {
        let (channel, _) = pairing::at(&pairing::broker_channels(self.ledger), node, number, at)?;
        Some((self.ledger.client(channel), self.ledger.channels.get(&channel)?.lost?))
    }
}

/// Returns the time, in virtual nanoseconds, by which all faults were healed and the nodes that were down had
/// restarted. A node that exited while an operator was removing it restarts later than the heal.
pub(super) fn recovery_start(ledger: &Ledger<'_>, healed: Position) -> u64 {
    let mut down: BTreeSet<NodeId> = BTreeSet::new();
    let mut last = healed;
    for (at, event) in ledger.external_events() {
        match event.kind {
            EventKind::NodeDown { node, .. } if at < healed => drop(down.insert(node)),
            EventKind::NodeUp { node } if down.remove(&node) => last = last.max(at),
            _ => {}
        }
    }
    ledger.time(last).0
}

#[derive(Default)]
struct Leadership {
    leaders: BTreeSet<NodeId>,
    /// Whether the group had a leader after the recovery deadline.
    led_after_deadline: bool,
    /// The position at which the group last lost a leader.
    lost_at: Option<Position>,
}

impl Leadership {
    fn remove_leader(&mut self, node: NodeId, late: bool, at: Position) {
        if self.leaders.remove(&node) {
            self.led_after_deadline |= late;
            self.lost_at = Some(at);
        }
    }
}
