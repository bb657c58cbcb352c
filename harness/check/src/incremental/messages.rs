//! Decides which messages can be pruned from the history: messages that no publisher, queue, node or consumer still
//! needs.
//!
//! All client events and node events of a message are pruned together. Only a delivery links a message id to its number
//! in a queue, so undelivered messages are kept. Dead-lettered messages are kept too.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use ferret_events::{ChannelId, EventKind, MessageId, Nanos, PrunedEvents, PublishOutcome};
use warren_platform::{GroupId, NodeId, Observation};

use super::{PruneWindow, entries::RetainedEntries};
use crate::{
    account,
    analysis::{
        ledger::{Attempt, Ledger, Position, Receipt},
        pairing::{self, AssignmentId, BrokerChannel},
    },
    queues::{
        prefetch::take_settled,
        settles::{AssignmentEnd, assignment_ends, client_settles},
    },
};

/// Identifies a message by its queue's Raft group and its sequence number in that queue.
type MessageNumber = (GroupId, u64);

/// Adds the finished messages to `forgotten` and marks their events in `pruned`.
pub(super) fn prune(
    ledger: &Ledger<'_>,
    window: &PruneWindow<'_>,
    entries: &RetainedEntries,
    forgotten: &mut PrunedEvents,
    pruned: &mut [bool],
) {
    let pairs = pairing::broker_channels(ledger);
    let number_of = |receipt: &Receipt| {
        let assignment = pairs.get(&receipt.channel)?.sent.get(&receipt.delivery.tag)?;
        Some((assignment.group, assignment.message))
    };
    let mut done = settled(ledger, window, entries, &pairs);
    // If two different messages have the same number, keep both so that the checkers can report it.
    let mut names: BTreeMap<MessageNumber, Option<MessageId>> = BTreeMap::new();
    for (number, receipt) in ledger.receipts.iter().filter_map(|seen| Some((number_of(seen)?, seen))) {
        if *names.entry(number).or_insert(receipt.delivery.message) != receipt.delivery.message {
            done.remove(&number);
        }
    }
    let examples = reference_messages(ledger, window);
    for copies in ledger.attempts.chunk_by(|one, other| one.published == other.published) {
        let Attempt { id, published, outcome, delay, .. } = copies[0];
        let receipts = || copies.iter().flat_map(|copy| ledger.receipts_of(copy));
        let arrived = |copy: &Attempt| match copy.via_dead_letter {
            true => copy.receipts.is_empty(),
            false => !copy.receipts.is_empty() && ledger.receipts_of(copy).all(|seen| seen.queue == copy.queue),
        };
        let is_done = |seen: &Receipt| {
            seen.is_direct() && window.covers(seen.received) && number_of(seen).is_some_and(|it| done.contains(&it))
        };
        let is_old = window.covers(published) && outcome.is_some_and(|(_, at)| window.covers(at));
        let must_be_kept = delay.is_some() || examples.contains(&id);
        let is_settled = || copies.iter().all(arrived) && receipts().all(is_done);
        if is_old && !must_be_kept && is_settled() {
            account::add_pruned(ledger, &copies[0], forgotten);
            forgotten.copies += copies.len() as u64;
            forgotten.sequences.entry((id.publisher, id.attempt)).or_default().insert(id.sequence..id.sequence + 1);
            for (group, number) in receipts().filter_map(number_of) {
                forgotten.numbers.entry(group).or_default().insert(number..number + 1);
            }
        }
    }
    for (channel, pair) in pairs.iter() {
        for (tag, assignment) in &pair.sent {
            if forgotten.has_number(assignment.group, assignment.message) {
                forgotten.tags.entry(*channel).or_default().insert(*tag..tag + 1);
            }
        }
    }
    forgotten.tags.retain(|channel, _| !is_closed_before_horizon(ledger, window, *channel));
    mark_message_events(window, &pairs, forgotten, pruned);
    mark_gets(ledger, window, pruned);
}

/// Returns the first time at which an already pruned message was assigned, requeued or delivered again.
pub(crate) fn pruned_message_reappeared_at(ledger: &Ledger<'_>) -> Option<Nanos> {
    let forgotten = &ledger.history.forgotten;
    if forgotten.reappeared_at.is_some() || forgotten.copies == 0 {
        return forgotten.reappeared_at;
    }
    let effects = ledger.applied_log().queues.values().flat_map(|log| &log.effects);
    let inside = effects.filter(|effect| {
        referenced_message(effect.observation).is_some_and(|(group, n)| forgotten.has_number(group, n))
    });
    let outside = ledger.receipts.iter().filter(|it| it.delivery.message.is_some_and(|id| forgotten.has_message(id)));
    inside.map(|effect| effect.at).chain(outside.map(|seen| seen.received)).min().map(|at| ledger.time(at))
}

/// The broker channel to which a message was assigned.
#[derive(Clone, Copy)]
struct Holder {
    node: NodeId,
    channel_number: u64,
    assigned: Position,
}

/// Returns the messages that their queues have settled and for which no further node or client event is expected.
fn settled(
    ledger: &Ledger<'_>,
    window: &PruneWindow<'_>,
    entries: &RetainedEntries,
    pairs: &BTreeMap<ChannelId, BrokerChannel>,
) -> BTreeSet<MessageNumber> {
    let mut settled = BTreeSet::new();
    let mut open = BTreeSet::new();
    let holders = AssignmentOutcomes::new(ledger, window, pairs);
    for (&group, log) in &ledger.applied_log().queues {
        let has_dead_letter_target = ledger.rules_of(group).letter_queues().next().is_some();
        let mut assignment: BTreeMap<AssignmentId, Holder> = BTreeMap::new();
        for effect in &log.effects {
            match *effect.observation {
                Observation::Settled { message, .. } => drop(settled.insert((group, message))),
                Observation::GivenUp { message, .. } if has_dead_letter_target => drop(open.insert((group, message))),
                Observation::Assigned { message, owner, channel, count, .. } => {
                    assignment.insert(
                        AssignmentId { group, message, count },
                        Holder { node: owner, channel_number: channel, assigned: effect.at },
                    );
                }
                _ => {}
            }
        }
        let held = assignment.into_iter().filter(|(assignment, holder)| !holders.is_finished(*assignment, *holder));
        open.extend(held.map(|(assignment, _)| (group, assignment.message)));
    }
    for (at, _, observation) in ledger.observations() {
        if let Some(number) = referenced_message(observation)
            && (!window.covers(at) || entries.retains(number.0, at))
        {
            open.insert(number);
        }
    }
    &settled - &open
}

fn referenced_message(observation: &Observation) -> Option<MessageNumber> {
    match *observation {
        Observation::Assigned { group, message, .. }
        | Observation::Delivered { group, message, .. }
        | Observation::Requeued { group, message }
        | Observation::Unseen { group, message, .. }
        | Observation::Ranked { group, message, .. }
        | Observation::GivenUp { group, message, .. }
        | Observation::Settled { group, message } => Some((group, message)),
        _ => None,
    }
}

/// Tracks the outcome of each assignment of a message to a channel.
struct AssignmentOutcomes {
    ends: Rc<BTreeMap<AssignmentId, Option<AssignmentEnd>>>,
    /// The channel and delivery tag under which each assignment was sent.
    sent: BTreeMap<AssignmentId, (ChannelId, u64)>,
    /// For each delivery tag, `true` if the client acked or discarded the message and `false` if it requeued it. A
    /// no-ack delivery is `true` on receipt.
    client_settles: BTreeMap<(ChannelId, u64), bool>,
    /// Client channel ids, keyed by node, the node's channel number, and the position at which the channel was opened.
    numbered: BTreeMap<(NodeId, u64, Position), ChannelId>,
    lost: BTreeSet<ChannelId>,
}

impl AssignmentOutcomes {
    fn new(ledger: &Ledger<'_>, window: &PruneWindow<'_>, pairs: &BTreeMap<ChannelId, BrokerChannel>) -> Self {
        let (settles, without_acks) = client_settles(ledger);
        let taken = ledger.receipts.iter().filter(|seen| without_acks.contains(&seen.channel));
        let taken = taken.map(|seen| ((seen.channel, seen.delivery.tag), true));
        let explicit = settles.iter().flat_map(|(channel, settles)| {
            settles
                .iter()
                .filter(|settle| window.covers(settle.at))
                .map(|settle| ((*channel, settle.tag), settle.is_final))
        });
        let sent =
            pairs.iter().flat_map(|(id, pair)| pair.sent.iter().map(|(tag, assignment)| (*assignment, (*id, *tag))));
        Self {
            ends: assignment_ends(ledger),
            sent: sent.collect(),
            client_settles: taken.chain(explicit).collect(),
            numbered: pairs
                .iter()
                .map(|(id, pair)| ((pair.node, pair.number, pair.opened), *id))
                .collect::<BTreeMap<_, _>>(),
            lost: ledger
                .channels
                .keys()
                .copied()
                .filter(|channel| is_closed_before_horizon(ledger, window, *channel))
                .collect::<BTreeSet<_>>(),
        }
    }

    /// Returns whether an assignment is finished: it has ended, and either the channel is closed or the queue has
    /// applied the client's settle.
    fn is_finished(&self, assignment: AssignmentId, holder: Holder) -> bool {
        let Holder { node, channel_number: number, assigned: at } = holder;
        let end = match self.ends.get(&assignment) {
            Some(Some(end)) => end,
            Some(None) => return false,
            // The channel declined the message because its shared prefetch was full.
            None => return true,
        };
        let Some(&(channel, tag)) = self.sent.get(&assignment) else {
            let channel = self.numbered.range((node, number, 0)..(node, number, at)).next_back();
            return channel.is_some_and(|(_, channel)| self.lost.contains(channel));
        };
        let was_applied = |is_final: &bool| *is_final == end.settled || end.revoked;
        self.lost.contains(&channel) || self.client_settles.get(&(channel, tag)).is_some_and(was_applied)
    }
}

fn is_closed_before_horizon(ledger: &Ledger<'_>, window: &PruneWindow<'_>, channel: ChannelId) -> bool {
    ledger.channels.get(&channel).and_then(|channel| channel.lost).is_some_and(|at| at < window.horizon)
}

/// Returns the messages that must be kept because the checkers compare later messages with them:
/// - the last message delivered from each queue, and from each publishing channel to each consuming channel;
/// - the first publish with an unknown outcome on each channel;
/// - the first message fetched from each queue by a no-ack `basic.get`.
fn reference_messages(ledger: &Ledger<'_>, window: &PruneWindow<'_>) -> BTreeSet<MessageId> {
    let is_open = |channel| !is_closed_before_horizon(ledger, window, channel);
    let mut last = BTreeMap::new();
    for seen in ledger.receipts.iter().filter(|seen| seen.is_fresh()) {
        let Some(attempt) = seen.attempt.map(|index| &ledger.attempts[index as usize]) else { continue };
        last.insert((seen.queue, is_open(seen.channel).then_some((attempt.channel, seen.channel))), attempt.id);
    }
    let mut unanswered = BTreeMap::new();
    for attempt in &ledger.attempts {
        if matches!(attempt.outcome, Some((PublishOutcome::Unknown, _))) && is_open(attempt.channel) {
            unanswered.entry(attempt.channel).or_insert(attempt.id);
        }
    }
    let mut got = BTreeMap::new();
    for get in ledger.gets.iter().filter(|get| get.no_ack) {
        let reply = get.reply.map(|(at, _)| &window.events[at].kind);
        if let Some(EventKind::GetReply { delivery: Some(delivery), .. }) = reply {
            got.entry(get.queue).or_insert(delivery.message);
        }
    }
    last.into_values().chain(unanswered.into_values()).chain(got.into_values().flatten()).collect::<BTreeSet<_>>()
}

fn mark_message_events(
    window: &PruneWindow<'_>,
    pairs: &BTreeMap<ChannelId, BrokerChannel>,
    forgotten: &PrunedEvents,
    pruned: &mut [bool],
) {
    // For each unsettled delivery, whether it is being pruned.
    let mut held: BTreeMap<ChannelId, BTreeMap<u64, bool>> = BTreeMap::new();
    for (at, event) in window.events[..window.horizon].iter().enumerate() {
        pruned[at] = match event.kind {
            EventKind::Routed { message, .. }
            | EventKind::Publish { message, .. }
            | EventKind::PublishOutcome { message, .. } => forgotten.has_message(message),
            EventKind::Deliver { channel, delivery, .. }
            | EventKind::GetReply { channel, delivery: Some(delivery), .. } => {
                let pruned = delivery.message.is_some_and(|message| forgotten.has_message(message));
                held.entry(channel).or_default().insert(delivery.tag, pruned);
                pruned
            }
            EventKind::Settle { channel, tag, settle } => {
                let settled = held.get_mut(&channel).map(|held| take_settled(held, tag, settle)).unwrap_or_default();
                !settled.is_empty() && settled.into_iter().all(|pruned| pruned)
            }
            EventKind::SettleCommitted { channel, tag } => {
                let assignment = pairs.get(&channel).and_then(|pair| pair.sent.get(&tag));
                assignment.is_some_and(|assignment| forgotten.has_number(assignment.group, assignment.message))
            }
            EventKind::Observed { ref observation, .. } => {
                referenced_message(observation).is_some_and(|(group, number)| forgotten.has_number(group, number))
            }
            _ => false,
        } && window.covers(at);
    }
}

/// Marks each `basic.get` for pruning if its message is pruned. Of the gets that found a queue empty, only the last is
/// kept.
fn mark_gets(ledger: &Ledger<'_>, window: &PruneWindow<'_>, pruned: &mut [bool]) {
    let mut found_empty = BTreeSet::new();
    for get in ledger.gets.iter().rev() {
        let Some((replied, empty)) = get.reply.filter(|(at, _)| *at < window.horizon) else { continue };
        if empty {
            let again = !found_empty.insert((get.queue, get.no_ack));
            pruned[replied] = again && window.covers(get.sent) && window.covers(replied);
        }
        pruned[get.sent] = pruned[replied];
    }
}
