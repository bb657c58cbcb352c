//! Tracks the owner of each message, for `no-ack-resurrection`, `single-owner` and the broker-side part of
//! `delivery-count`.
//!
//! The checks replay each queue's log (see `applied_log`). An assignment is identified by the message number and the
//! number of earlier requeues. Each delivery that a node sends is matched with its assignment. A delivery may be sent
//! late, even after the message was requeued or settled elsewhere. Such an overlap is counted but allowed. A delivery
//! without an assignment is a violation, as is a second delivery for one assignment.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
};

use ferret_events::{ChannelId, EventKind};
use warren_platform::{GroupId, NodeId, Observation};

use crate::{
    analysis::{
        applied_log::QueueLog,
        ledger::{Ledger, Position},
        pairing,
        verdict::{Judgement, Tally, Witness, seconds},
    },
    queues::prefetch::take_settled,
};

/// Checks that no message is assigned, requeued or delivered again after its settle has committed.
pub(crate) fn no_ack_resurrection(ledger: &Ledger<'_>) -> Judgement {
    let found = ledger.memoize(OwnershipReplay::new);
    found.judge(ledger, found.settled, found.resurrected.as_ref(), None)
}

/// Checks that no message is assigned to two channels at once, and that a client is sent only messages assigned to its
/// channel.
pub(crate) fn single_owner(ledger: &Ledger<'_>) -> Judgement {
    let found = ledger.memoize(OwnershipReplay::new);
    let overlaps = overlaps(ledger) + ledger.history.forgotten.allowed.overlaps;
    let remark =
        (overlaps > 0).then(|| format!("{overlaps} times a client had a message that another still held: allowed"));
    found.judge(ledger, found.assigned, found.shared.as_ref(), remark)
}

/// Checks that each requeue increments the delivery count and that each count is delivered once. Returns the number of
/// assignments and the first violation.
pub(crate) fn check_counts(ledger: &Ledger<'_>) -> Tally {
    let found = ledger.memoize(OwnershipReplay::new);
    let violation = found.miscounted.clone();
    Tally { checked: found.assigned, violation }
}

/// The result of replaying all queue logs: counters, and the first violation of each invariant.
#[derive(Default)]
struct OwnershipReplay {
    assigned: u64,
    settled: u64,
    resurrected: Option<Witness>,
    shared: Option<Witness>,
    miscounted: Option<Witness>,
}

#[derive(Clone, Copy)]
struct Owner {
    node: NodeId,
    channel: u64,
    since: Position,
    /// The position at which the owner's node sent the message to the client.
    sent: Option<Position>,
}

#[derive(Default)]
struct MessageState {
    /// The number of requeues so far, or `None` if it is unknown.
    count: Option<u32>,
    /// Whether the channel declined the message, so that the next requeue does not increment the count.
    declined: bool,
    requeued: Option<Position>,
    /// Whether a wrong delivery count was found. Counts then no longer identify this message's assignments.
    miscounted: bool,
    held: Option<Owner>,
    settled: Option<Position>,
}

/// The owner of each assignment, keyed by message number and delivery count.
type Assignments = BTreeMap<(u64, u32), Owner>;

impl OwnershipReplay {
    fn new(ledger: &Ledger<'_>) -> Self {
        let mut found = Self::default();
        let mut queues: BTreeMap<GroupId, (BTreeMap<u64, MessageState>, Assignments)> = BTreeMap::new();
        for (&group, log) in &ledger.applied_log().queues {
            queues.insert(group, found.replay(ledger, group, log));
        }
        found.check_deliveries(ledger, &mut queues);
        found
    }

    fn judge(
        &self,
        ledger: &Ledger<'_>,
        checked: u64,
        violation: Option<&Witness>,
        remark: Option<String>,
    ) -> Judgement {
        match (violation, ledger.applied_log().incomplete(ledger)) {
            (Some(violation), _) => Judgement::violated(checked, violation.clone()),
            (None, Some(reason)) => Judgement::undecided(checked, reason),
            (None, None) => Judgement::holds_with(checked, remark),
        }
    }

    fn replay(
        &mut self,
        ledger: &Ledger<'_>,
        group: GroupId,
        log: &QueueLog<'_>,
    ) -> (BTreeMap<u64, MessageState>, Assignments) {
        let mut states: BTreeMap<u64, MessageState> = BTreeMap::new();
        let mut assignments = Assignments::new();
        for effect in &log.effects {
            let at = effect.at;
            let initial_state = || MessageState { count: log.from_start.then_some(0), ..MessageState::default() };
            match *effect.observation {
                Observation::Assigned { message, .. } | Observation::Requeued { message, .. }
                    if ledger.history.forgotten.has_number(group, message) =>
                {
                    self.resurrected
                        .get_or_insert_with(|| pruned_message_violation(ledger, group, message, "reappeared", at));
                }
                Observation::Assigned { message, owner, channel, count, .. } => {
                    self.assigned += 1;
                    let state = states.entry(message).or_insert_with(initial_state);
                    let name = || format!("message {message} of {}", ledger.group(group));
                    if let Some(settled) = state.settled {
                        let explanation = format!(
                            "{} was settled at {}, and given to channel {channel} of {owner} at {}",
                            name(),
                            ledger.clock(settled),
                            ledger.clock(at)
                        );
                        self.resurrected.get_or_insert(Witness::new(explanation, vec![settled, at]));
                    } else if let Some(first) = state.held {
                        let explanation = format!(
                            "{} belonged to channel {} of {} since {}, and was given to channel {channel} of {owner} \
                             at {} as well",
                            name(),
                            first.channel,
                            first.node,
                            ledger.clock(first.since),
                            ledger.clock(at)
                        );
                        self.shared.get_or_insert(Witness::new(explanation, vec![first.since, at]));
                    }
                    if let Some(expected) = state.count.filter(|expected| *expected != count) {
                        let explanation = format!(
                            "{} had been requeued {expected} times when it was given to channel {channel} of {owner} \
                             at {}, with a delivery count of {count}",
                            name(),
                            ledger.clock(at)
                        );
                        let events = state.requeued.into_iter().chain([at]).collect();
                        self.miscounted.get_or_insert(Witness::new(explanation, events));
                        state.miscounted = true;
                    }
                    let holder = Owner { node: owner, channel, since: at, sent: None };
                    state.count = Some(count);
                    state.held = Some(holder);
                    assignments.entry((message, count)).or_insert(holder);
                }
                // The channel declined the message before sending it, so discard the assignment.
                Observation::Unseen { message, .. } => {
                    let state = states.entry(message).or_insert_with(initial_state);
                    state.declined = true;
                    if let Some(count) = state.count {
                        assignments.remove(&(message, count));
                    }
                }
                Observation::Requeued { message, .. } => {
                    let state = states.entry(message).or_insert_with(initial_state);
                    if let Some(settled) = state.settled {
                        let explanation = format!(
                            "message {message} of {} was settled at {}, and requeued at {}",
                            ledger.group(group),
                            ledger.clock(settled),
                            ledger.clock(at)
                        );
                        self.resurrected.get_or_insert(Witness::new(explanation, vec![settled, at]));
                    }
                    state.held = None;
                    state.requeued = Some(at);
                    // If the log is known only from a snapshot, the count stays unknown until the message is next
                    // assigned.
                    let counts = u32::from(!std::mem::take(&mut state.declined));
                    state.count = state.count.map(|count| count.saturating_add(counts));
                }
                Observation::Settled { message, .. } | Observation::GivenUp { message, .. } => {
                    let state = states.entry(message).or_insert_with(initial_state);
                    state.held = None;
                    if state.settled.is_none() {
                        state.settled = Some(at);
                        self.settled += 1;
                    }
                }
                _ => {}
            }
        }
        (states, assignments)
    }

    /// Matches the deliveries that nodes sent with the assignments in the queue logs.
    fn check_deliveries(
        &mut self,
        ledger: &Ledger<'_>,
        queues: &mut BTreeMap<GroupId, (BTreeMap<u64, MessageState>, Assignments)>,
    ) {
        let pairs = LazyCell::new(|| pairing::broker_channels(ledger));
        for effect in &ledger.applied_log().deliveries {
            let at = effect.at;
            let node = effect.node;
            let Observation::Delivered { group, message, channel, count, .. } = *effect.observation else { continue };
            let judged = |log: &QueueLog<'_>| log.from_start && log.incomplete.is_none();
            let log = ledger.applied_log().queues.get(&group);
            let Some((states, assignments)) = queues.get_mut(&group).filter(|_| log.is_some_and(judged)) else {
                continue;
            };
            if ledger.history.forgotten.has_number(group, message) {
                // A lagging node may still send an old assignment on a channel whose client has disconnected.
                let client = pairing::at(&pairs, node, channel, at).and_then(|(id, _)| ledger.channels.get(&id));
                if client.is_none_or(|client| client.lost.is_none_or(|lost| lost > at)) {
                    let action = format!("{node} sent it to the client of channel {channel}");
                    self.resurrected
                        .get_or_insert_with(|| pruned_message_violation(ledger, group, message, &action, at));
                }
                continue;
            }
            if states.get(&message).is_some_and(|state| state.miscounted) {
                continue;
            }
            let settled = states.get(&message).and_then(|state| state.settled).filter(|settled| *settled < at);
            let name = format!("message {message} of {}", ledger.group(group));
            let assignment = assignments.get_mut(&(message, count));
            let matched = assignment
                .filter(|owner| (owner.node, owner.channel) == (node, channel) && owner.since < at)
                .map(|owner| (owner.since, owner.sent.replace(at)));
            match (matched, settled) {
                (Some((_, None)), _) => {}
                (Some((since, Some(sent))), Some(settled)) => {
                    let explanation = format!(
                        "{name} was settled at {}; {node}, which had sent it to the client of channel {channel} at \
                         {}, sent it again at {}",
                        ledger.clock(settled),
                        ledger.clock(sent),
                        ledger.clock(at)
                    );
                    let events = vec![since, sent, settled, at];
                    self.resurrected.get_or_insert(Witness::new(explanation, events));
                }
                (Some((since, Some(sent))), None) => {
                    let explanation = format!(
                        "{node} sent {name} to the client of channel {channel} at {} and again at {}, both times with \
                         a delivery count of {count}",
                        ledger.clock(sent),
                        ledger.clock(at)
                    );
                    self.miscounted.get_or_insert(Witness::new(explanation, vec![since, sent, at]));
                }
                (None, Some(settled)) => {
                    let explanation = format!(
                        "{name} was settled at {}; {node} sent it to the client of channel {channel} at {}, to \
                         which it was not assigned",
                        ledger.clock(settled),
                        ledger.clock(at)
                    );
                    self.resurrected.get_or_insert(Witness::new(explanation, vec![settled, at]));
                }
                (None, None) => {
                    let explanation = format!(
                        "{node} sent {name} to the client of channel {channel} at {}, to which it was not assigned",
                        ledger.clock(at)
                    );
                    let owner = states.get(&message).and_then(|state| state.held).map(|owner| owner.since);
                    let events = owner.filter(|since| *since < at).into_iter().chain([at]).collect();
                    self.shared.get_or_insert(Witness::new(explanation, events));
                }
            }
        }
    }
}

/// Builds the violation for an event at `at` on a message that was already settled and pruned from the history.
fn pruned_message_violation(ledger: &Ledger<'_>, group: GroupId, message: u64, what: &str, at: Position) -> Witness {
    let queue = ledger.group(group);
    let before = seconds(ledger.history.forgotten.until.0);
    let explanation =
        format!("message {message} of {queue} was settled before {before}, and {what} at {}", ledger.clock(at));
    Witness::new(explanation, vec![at])
}

/// Counts how often a client received a message that another client still held unsettled, on a channel that it
/// considered open.
pub(crate) fn overlaps(ledger: &Ledger<'_>) -> u64 {
    let without_acks =
        ledger.subscriptions.iter().filter(|s| s.no_ack).map(|s| (s.channel, s.queue)).collect::<BTreeSet<_>>();
    let mut held: BTreeMap<ChannelId, BTreeMap<u64, u32>> = BTreeMap::new();
    // How many channels hold each attempt.
    let mut holders: BTreeMap<u32, u64> = BTreeMap::new();
    let mut overlaps = 0;
    let mut next = 0;
    for (_, event) in ledger.external_events() {
        let settled = match event.kind {
            EventKind::Deliver { channel, queue, delivery }
            | EventKind::GetReply { channel, queue, delivery: Some(delivery) } => {
                let attempt = ledger.receipts[next].attempt;
                next += 1;
                let Some(attempt) = attempt.filter(|_| !without_acks.contains(&(channel, queue))) else { continue };
                let holders = holders.entry(attempt).or_insert(0);
                overlaps += u64::from(*holders > 0);
                *holders += 1;
                held.entry(channel).or_default().insert(delivery.tag, attempt).into_iter().collect()
            }
            EventKind::Settle { channel, tag, settle } => {
                held.get_mut(&channel).map(|tags| take_settled(tags, tag, settle)).unwrap_or_default()
            }
            EventKind::ChannelLost { channel, .. } => {
                held.remove(&channel).map(|tags| tags.into_values().collect()).unwrap_or_default()
            }
            _ => Vec::new(),
        };
        for attempt in settled {
            if let Some(holders) = holders.get_mut(&attempt) {
                *holders -= 1;
            }
        }
    }
    overlaps
}
