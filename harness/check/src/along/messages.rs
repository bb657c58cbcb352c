//! Decides which messages can be pruned from the history: messages that no publisher, queue, node or consumer still
//! needs.
//!
//! All client events and node events of a message are pruned together. Only a delivery links a message id to its number
//! in a queue, so undelivered messages are kept. Dead-lettered messages are kept too.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use ferret_history::{ChannelId, EventKind, Forgotten, MessageId, Nanos, PublishOutcome};
use warren_platform::{GroupId, NodeId, Observation};

use super::{Reach, entries::Entries};
use crate::{
    evidence::{
        ledger::{Attempt, Ledger, Position, Sighting},
        pairing,
        pairing::{Given, Paired},
    },
    queues::{
        prefetch::take,
        settles::{End, ends, words},
    },
};

/// Identifies a message by its queue's Raft group and its sequence number in that queue.
type Number = (GroupId, u64);

/// Adds the finished messages to `forgotten` and marks their events in `pruned`.
pub(super) fn forget(
    ledger: &Ledger<'_>,
    reach: &Reach<'_>,
    entries: &Entries,
    forgotten: &mut Forgotten,
    goes: &mut [bool],
) {
    let pairs = pairing::pair(ledger);
    let number_of = |sighting: &Sighting| {
        let given = pairs.get(&sighting.channel)?.sent.get(&sighting.delivery.tag)?;
        Some((given.group, given.message))
    };
    let mut done = settled(ledger, reach, entries, &pairs);
    // If two different messages have the same number, keep both so that the checkers can report it.
    let mut names: BTreeMap<Number, Option<MessageId>> = BTreeMap::new();
    for (number, sighting) in ledger.sightings.iter().filter_map(|seen| Some((number_of(seen)?, seen))) {
        if *names.entry(number).or_insert(sighting.delivery.message) != sighting.delivery.message {
            done.remove(&number);
        }
    }
    let examples = examples(ledger, reach);
    for copies in ledger.attempts.chunk_by(|one, other| one.published == other.published) {
        let Attempt { id, published, outcome, delay, .. } = copies[0];
        let sightings = || copies.iter().flat_map(|copy| ledger.sightings_of(copy));
        let arrived = |copy: &Attempt| match copy.letter {
            true => copy.sightings.is_empty(),
            false => !copy.sightings.is_empty() && ledger.sightings_of(copy).all(|seen| seen.queue == copy.queue),
        };
        let is_done = |seen: &Sighting| {
            seen.direct() && reach.covers(seen.received) && number_of(seen).is_some_and(|it| done.contains(&it))
        };
        if reach.covers(published)
            && outcome.is_some_and(|(_, at)| reach.covers(at))
            && delay.is_none()
            && !examples.contains(&id)
            && copies.iter().all(arrived)
            && sightings().all(is_done)
        {
            forgotten.copies += copies.len() as u64;
            forgotten.sequences.entry((id.publisher, id.attempt)).or_default().insert(id.sequence..id.sequence + 1);
            for (group, number) in sightings().filter_map(number_of) {
                forgotten.numbers.entry(group).or_default().insert(number..number + 1);
            }
        }
    }
    for (channel, pair) in pairs.iter() {
        for (tag, given) in &pair.sent {
            if forgotten.has_number(given.group, given.message) {
                forgotten.tags.entry(*channel).or_default().insert(*tag..tag + 1);
            }
        }
    }
    forgotten.tags.retain(|channel, _| !is_lost(ledger, reach, *channel));
    mark(reach, &pairs, forgotten, goes);
    mark_gets(ledger, reach, goes);
}

/// Returns the first time at which an already pruned message was assigned, requeued or delivered again.
pub(crate) fn came_back(ledger: &Ledger<'_>) -> Option<Nanos> {
    let forgotten = &ledger.history.forgotten;
    if forgotten.came_back.is_some() || forgotten.copies == 0 {
        return forgotten.came_back;
    }
    let facts = ledger.tape().queues.values().flat_map(|tape| &tape.facts);
    let inside = facts.filter(|fact| number_named(fact.what).is_some_and(|(group, n)| forgotten.has_number(group, n)));
    let outside = ledger.sightings.iter().filter(|it| it.delivery.message.is_some_and(|id| forgotten.has_message(id)));
    inside.map(|fact| fact.at).chain(outside.map(|seen| seen.received)).min().map(|at| ledger.time(at))
}

/// Returns the messages that their queues have settled and for which no further node or client event is expected.
fn settled(
    ledger: &Ledger<'_>,
    reach: &Reach<'_>,
    entries: &Entries,
    pairs: &BTreeMap<ChannelId, Paired>,
) -> BTreeSet<Number> {
    let (mut settled, mut open) = (BTreeSet::new(), BTreeSet::new());
    let holders = Holders::new(ledger, reach, pairs);
    for (&group, tape) in &ledger.tape().queues {
        let has_letters = ledger.rules_of(group).letter_queues().next().is_some();
        let mut given: BTreeMap<Given, (NodeId, u64, Position)> = BTreeMap::new();
        for fact in &tape.facts {
            match *fact.what {
                Observation::Settled { message, .. } => drop(settled.insert((group, message))),
                Observation::GivenUp { message, .. } if has_letters => drop(open.insert((group, message))),
                Observation::Assigned { message, owner, channel, count, .. } => {
                    given.insert(Given { group, message, count }, (owner, channel, fact.at));
                }
                _ => {}
            }
        }
        let held = given.into_iter().filter(|(given, holder)| !holders.is_over(*given, *holder));
        open.extend(held.map(|(given, _)| (group, given.message)));
    }
    for (at, _, observation) in ledger.observations() {
        if let Some(number) = number_named(observation)
            && (!reach.covers(at) || entries.holds(number.0, at))
        {
            open.insert(number);
        }
    }
    &settled - &open
}

fn number_named(observation: &Observation) -> Option<Number> {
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
struct Holders {
    ends: Rc<BTreeMap<Given, Option<End>>>,
    /// The channel and delivery tag under which each assignment was sent.
    sent: BTreeMap<Given, (ChannelId, u64)>,
    /// For each delivery tag, `true` if the client acked or discarded the message and `false` if it requeued it. A
    /// no-ack delivery is `true` on receipt.
    said: BTreeMap<(ChannelId, u64), bool>,
    /// Client channel ids, keyed by node, the node's channel number, and the position at which the channel was opened.
    numbered: BTreeMap<(NodeId, u64, Position), ChannelId>,
    lost: BTreeSet<ChannelId>,
}

impl Holders {
    fn new(ledger: &Ledger<'_>, reach: &Reach<'_>, pairs: &BTreeMap<ChannelId, Paired>) -> Self {
        let (words, without_acks) = words(ledger);
        let taken = ledger.sightings.iter().filter(|seen| without_acks.contains(&seen.channel));
        let taken = taken.map(|seen| ((seen.channel, seen.delivery.tag), true));
        let said = words.iter().flat_map(|(channel, words)| {
            words.iter().filter(|word| reach.covers(word.at)).map(|word| ((*channel, word.tag), word.final_word))
        });
        let sent = pairs.iter().flat_map(|(id, pair)| pair.sent.iter().map(|(tag, given)| (*given, (*id, *tag))));
        Self {
            ends: ends(ledger),
            sent: sent.collect(),
            said: taken.chain(said).collect(),
            numbered: pairs.iter().map(|(id, pair)| ((pair.node, pair.number, pair.opened), *id)).collect(),
            lost: ledger.channels.keys().copied().filter(|channel| is_lost(ledger, reach, *channel)).collect(),
        }
    }

    /// Returns whether an assignment is finished: it has ended, and either the channel is closed or the queue has
    /// applied the client's settle.
    fn is_over(&self, given: Given, (node, number, at): (NodeId, u64, Position)) -> bool {
        let end = match self.ends.get(&given) {
            Some(Some(end)) => end,
            Some(None) => return false,
            // The channel declined the message because its shared prefetch was full.
            None => return true,
        };
        let Some(&(channel, tag)) = self.sent.get(&given) else {
            let channel = self.numbered.range((node, number, 0)..(node, number, at)).next_back();
            return channel.is_some_and(|(_, channel)| self.lost.contains(channel));
        };
        let heeded = |for_good: &bool| *for_good == end.settled || end.revoked;
        self.lost.contains(&channel) || self.said.get(&(channel, tag)).is_some_and(heeded)
    }
}

fn is_lost(ledger: &Ledger<'_>, reach: &Reach<'_>, channel: ChannelId) -> bool {
    ledger.channels.get(&channel).and_then(|channel| channel.lost).is_some_and(|at| at < reach.horizon)
}

/// Returns the messages that must be kept because the checkers compare later messages with them:
/// - the last message delivered from each queue, and from each publishing channel to each consuming channel;
/// - the first publish with an unknown outcome on each channel;
/// - the first message fetched from each queue by a no-ack `basic.get`.
fn examples(ledger: &Ledger<'_>, reach: &Reach<'_>) -> BTreeSet<MessageId> {
    let lives = |channel| !is_lost(ledger, reach, channel);
    let mut last = BTreeMap::new();
    for seen in ledger.sightings.iter().filter(|seen| seen.fresh()) {
        let Some(attempt) = seen.attempt.map(|index| &ledger.attempts[index as usize]) else { continue };
        last.insert((seen.queue, lives(seen.channel).then_some((attempt.channel, seen.channel))), attempt.id);
    }
    let mut unanswered = BTreeMap::new();
    for attempt in &ledger.attempts {
        if matches!(attempt.outcome, Some((PublishOutcome::Unknown, _))) && lives(attempt.channel) {
            unanswered.entry(attempt.channel).or_insert(attempt.id);
        }
    }
    let mut got = BTreeMap::new();
    for get in ledger.gets.iter().filter(|get| get.no_ack) {
        let reply = get.reply.map(|(at, _)| &reach.events[at].kind);
        if let Some(EventKind::GetReply { delivery: Some(delivery), .. }) = reply {
            got.entry(get.queue).or_insert(delivery.message);
        }
    }
    last.into_values().chain(unanswered.into_values()).chain(got.into_values().flatten()).collect()
}

fn mark(reach: &Reach<'_>, pairs: &BTreeMap<ChannelId, Paired>, forgotten: &Forgotten, goes: &mut [bool]) {
    // For each unsettled delivery, whether it is being pruned.
    let mut held: BTreeMap<ChannelId, BTreeMap<u64, bool>> = BTreeMap::new();
    for (at, event) in reach.events[..reach.horizon].iter().enumerate() {
        goes[at] = match event.kind {
            EventKind::Routed { message, .. }
            | EventKind::Publish { message, .. }
            | EventKind::PublishOutcome { message, .. } => forgotten.has_message(message),
            EventKind::Deliver { channel, delivery, .. }
            | EventKind::GetReply { channel, delivery: Some(delivery), .. } => {
                let goes = delivery.message.is_some_and(|message| forgotten.has_message(message));
                held.entry(channel).or_default().insert(delivery.tag, goes);
                goes
            }
            EventKind::Settle { channel, tag, settle } => {
                let settled = held.get_mut(&channel).map(|held| take(held, tag, settle)).unwrap_or_default();
                !settled.is_empty() && settled.into_iter().all(|goes| goes)
            }
            EventKind::SettleCommitted { channel, tag } => {
                let given = pairs.get(&channel).and_then(|pair| pair.sent.get(&tag));
                given.is_some_and(|given| forgotten.has_number(given.group, given.message))
            }
            EventKind::Observed { ref observation, .. } => {
                number_named(observation).is_some_and(|(group, number)| forgotten.has_number(group, number))
            }
            _ => false,
        } && reach.covers(at);
    }
}

/// Marks each `basic.get` for pruning if its message is pruned. Of the gets that found a queue empty, only the last is
/// kept.
fn mark_gets(ledger: &Ledger<'_>, reach: &Reach<'_>, goes: &mut [bool]) {
    let mut found_empty = BTreeSet::new();
    for get in ledger.gets.iter().rev() {
        let Some((replied, empty)) = get.reply.filter(|(at, _)| *at < reach.horizon) else { continue };
        if empty {
            let again = !found_empty.insert((get.queue, get.no_ack));
            goes[replied] = again && reach.covers(get.sent) && reach.covers(replied);
        }
        goes[get.sent] = goes[replied];
    }
}
