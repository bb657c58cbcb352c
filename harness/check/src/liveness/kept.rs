//! Part of `liveness`: a client that neither acks a message nor gives it back keeps it only for a while
//! (`consumer_timeout`). Then the broker closes its channel, and the message goes to another. A message that its queue
//! has taken back already is kept from nobody.

use std::collections::BTreeMap;

use ferret_history::{ChannelId, EventKind, nanos};
use warren_platform::defaults::CONSUMER_TIMEOUT;

use crate::{
    evidence::{
        ledger::{Ledger, Position},
        pairing,
        verdict::{Witness, seconds},
    },
    queues::settles::{ends, words},
};

/// Whether a broker, Warren or RabbitMQ, closed a channel with this answer because its client kept a message for too
/// long.
pub fn is_consumer_timeout(answer: &str) -> bool {
    answer.contains("delivery acknowledgement on channel")
}

/// Until a channel's end has arrived, in nanoseconds.
const ARRIVAL_MAX: u64 = 5_000_000_000;

/// The longest from one look of the broker's at its channels to the next, in nanoseconds.
const LOOK_MAX: u64 = 60_000_000_000;

/// From when until when clients had each message, in nanoseconds; to the end, if they never settled it.
pub(crate) struct Kept(BTreeMap<ChannelId, Vec<(Position, u64, u64)>>);

impl Kept {
    pub(crate) fn of(ledger: &Ledger<'_>) -> Self {
        let (words, without_acks) = words(ledger);
        let mut settled: BTreeMap<(ChannelId, u64), u64> = BTreeMap::new();
        for (&channel, words) in words.iter() {
            settled.extend(words.iter().map(|word| ((channel, word.tag), ledger.time(word.at).0)));
        }
        let mut kept: BTreeMap<ChannelId, Vec<(Position, u64, u64)>> = BTreeMap::new();
        for sighting in ledger.sightings.iter().filter(|sighting| !without_acks.contains(&sighting.channel)) {
            let until = settled.get(&(sighting.channel, sighting.delivery.tag)).copied().unwrap_or(u64::MAX);
            let (at, since) = (sighting.received, ledger.time(sighting.received).0);
            kept.entry(sighting.channel).or_default().push((at, since, until));
        }
        Self(kept)
    }

    /// Whether the broker had a reason for ending the channel at `now` with that answer. It counts from when it sends a
    /// message, which may take its time to arrive. A client that loses one channel gives up its others with it.
    pub(crate) fn explains(&self, ledger: &Ledger<'_>, answer: &str, channel: ChannelId, now: u64) -> bool {
        let client = ledger.channels.get(&channel).map(|channel| channel.client);
        let lost_together = ledger.channels.iter().filter(|(_, other)| {
            Some(other.client) == client && other.lost.is_some_and(|lost| ledger.time(lost).0 == now)
        });
        let mut kept = lost_together.filter_map(|(id, _)| self.0.get(id)).flatten();
        is_consumer_timeout(answer) && kept.any(|(_, since, until)| *until > now && now - since >= timeout(ledger) / 2)
    }
}

/// Whether anybody may have kept a message for too long, as far as time goes.
pub(crate) fn may_be_kept(ledger: &Ledger<'_>) -> bool {
    ledger.end().0 > timeout(ledger)
}

/// How many messages were given to clients that must ack them, and the first that one kept although its broker should
/// have closed the channel.
pub(crate) fn kept_for_ever(ledger: &Ledger<'_>) -> (u64, Option<Witness>) {
    if !may_be_kept(ledger) || ledger.tape().queues.is_empty() {
        return (0, None);
    }
    let timeout = timeout(ledger);
    let patience = timeout + (timeout / 10).min(LOOK_MAX) + ARRIVAL_MAX;
    let (mut checked, stalls, taken_back) = (0, stalls(ledger), taken_back(ledger));
    for (channel, kept) in Kept::of(ledger).0 {
        let Some(known) = ledger.channels.get(&channel) else { continue };
        // The broker may begin to count anew once it is left alone.
        let counts_from = |since, until| ledger.calm().left_alone_since(known.client, known.node, since, until);
        let end = known.lost.map_or(ledger.end().0, |lost| ledger.time(lost).0);
        for (at, since, until) in kept {
            checked += 1;
            let until = until.min(end).min(taken_back.get(&at).copied().unwrap_or(u64::MAX));
            let is_overdue = |since: u64| {
                let due = since.saturating_add(patience);
                let overlap = |(from, to): &(u64, u64)| until.min(*to).saturating_sub(since.max(*from));
                until > due && until - due > stalls.get(&channel).into_iter().flatten().map(overlap).sum()
            };
            if counts_from(since, until).is_some_and(is_overdue) {
                let sentence = format!(
                    "{} kept a message from {} on for {}, and its channel {} lived on, although the broker grants {}",
                    ledger.client(channel),
                    ledger.clock(at),
                    seconds(until - since),
                    channel.0,
                    seconds(timeout)
                );
                return (checked, Some(Witness { sentence, events: vec![at] }));
            }
        }
    }
    (checked, None)
}

/// When queues took messages back because they gave up the holder's node, in nanoseconds; by their receipts.
fn taken_back(ledger: &Ledger<'_>) -> BTreeMap<Position, u64> {
    let (pairs, ends) = (pairing::pair(ledger), ends(ledger));
    let taken = ledger.sightings.iter().filter_map(|sighting| {
        let given = pairs.get(&sighting.channel)?.sent.get(&sighting.delivery.tag)?;
        let end = ends.get(given)?.filter(|end| end.revoked)?;
        Some((sighting.received, ledger.time(end.at).0))
    });
    taken.collect()
}

/// From when until when each channel waited for a queue to attach or detach a consumer while some fault was under way,
/// in nanoseconds. A channel does one thing at a time, so the broker does not look at its messages meanwhile.
fn stalls(ledger: &Ledger<'_>) -> BTreeMap<ChannelId, Vec<(u64, u64)>> {
    let mut unanswered: BTreeMap<ChannelId, (u64, u32)> = BTreeMap::new();
    let mut stalls: BTreeMap<ChannelId, Vec<(u64, u64)>> = BTreeMap::new();
    let mut note = |channel, from, to| {
        if ledger.calm().disturbed(from, to) {
            stalls.entry(channel).or_default().push((from, to));
        }
    };
    for (_, event) in ledger.outside_events() {
        match event.kind {
            EventKind::Subscribe { channel, .. } | EventKind::Cancel { channel, .. } => {
                unanswered.entry(channel).or_insert((event.at.0, 0)).1 += 1;
            }
            EventKind::Subscribed { channel, .. } | EventKind::Unsubscribed { channel, .. } => {
                let Some((from, requests)) = unanswered.remove(&channel) else { continue };
                note(channel, from, event.at.0);
                unanswered.extend((requests > 1).then_some((channel, (event.at.0, requests - 1))));
            }
            EventKind::ChannelLost { channel, .. } => {
                if let Some((from, _)) = unanswered.remove(&channel) {
                    note(channel, from, event.at.0);
                }
            }
            _ => {}
        }
    }
    stalls
}

/// In nanoseconds.
fn timeout(ledger: &Ledger<'_>) -> u64 {
    match ledger.history.consumer_timeout_ms {
        None => nanos(CONSUMER_TIMEOUT),
        Some(0) => u64::MAX,
        Some(timeout) => timeout.saturating_mul(1_000_000),
    }
}
