//! Part of `liveness`: the broker enforces `consumer_timeout`.
//!
//! If a client does not settle a message in time, the broker closes its channel and requeues the message. Messages that
//! the queue has already revoked are exempt.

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

/// Returns whether `reply` is the text with which Warren or RabbitMQ closes a channel on a consumer timeout.
pub fn is_consumer_timeout(answer: &str) -> bool {
    answer.contains("delivery acknowledgement on channel")
}

/// The time allowed for `channel.close` to reach the client, in nanoseconds.
const ARRIVAL_MAX: u64 = 5_000_000_000;

/// The longest interval between the broker's checks for consumer timeouts, in nanoseconds.
const LOOK_MAX: u64 = 60_000_000_000;

/// The deliveries of each channel as (position, receipt time, settle time). Times are in nanoseconds. The settle time
/// is `u64::MAX` if the client never settled.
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

    /// Returns whether a consumer timeout justifies closing the channel at `now` with `reply`.
    ///
    /// Half the timeout is enough, because the broker's timer starts before the message reaches the client. A client
    /// that loses one channel drops its other channels too, so their deliveries also count.
    pub(crate) fn explains(&self, ledger: &Ledger<'_>, answer: &str, channel: ChannelId, now: u64) -> bool {
        let client = ledger.channels.get(&channel).map(|channel| channel.client);
        let lost_together = ledger.channels.iter().filter(|(_, other)| {
            Some(other.client) == client && other.lost.is_some_and(|lost| ledger.time(lost).0 == now)
        });
        let mut kept = lost_together.filter_map(|(id, _)| self.0.get(id)).flatten();
        is_consumer_timeout(answer) && kept.any(|(_, since, until)| *until > now && now - since >= timeout(ledger) / 2)
    }
}

/// Returns whether the run lasted longer than the consumer timeout.
pub(crate) fn may_be_kept(ledger: &Ledger<'_>) -> bool {
    ledger.end().0 > timeout(ledger)
}

/// Returns the number of deliveries that required an ack, and a witness for the first that stayed unsettled past the
/// consumer timeout on an open channel.
pub(crate) fn kept_for_ever(ledger: &Ledger<'_>) -> (u64, Option<Witness>) {
    if !may_be_kept(ledger) || ledger.tape().queues.is_empty() {
        return (0, None);
    }
    let timeout = timeout(ledger);
    let patience = timeout + (timeout / 10).min(LOOK_MAX) + ARRIVAL_MAX;
    let (mut checked, stalls, taken_back) = (0, stalls(ledger), taken_back(ledger));
    for (channel, kept) in Kept::of(ledger).0 {
        let Some(known) = ledger.channels.get(&channel) else { continue };
        // The broker may restart its timer when the last fault on this client or node ends.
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
                    "{} received a message at {} and left it unacked for {}, but its channel {} stayed open despite a consumer timeout of {}",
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

/// Returns the time, in nanoseconds, at which each delivery was revoked because its node was declared lost. The key is
/// the position of the receipt.
fn taken_back(ledger: &Ledger<'_>) -> BTreeMap<Position, u64> {
    let (pairs, ends) = (pairing::pair(ledger), ends(ledger));
    let taken = ledger.sightings.iter().filter_map(|sighting| {
        let given = pairs.get(&sighting.channel)?.sent.get(&sighting.delivery.tag)?;
        let end = ends.get(given)?.filter(|end| end.revoked)?;
        Some((sighting.received, ledger.time(end.at).0))
    });
    taken.collect()
}

/// Returns the intervals, in nanoseconds, in which each channel waited for a consume or cancel during a fault. A
/// channel handles one request at a time, so the broker does not check its consumer timeout in these intervals.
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

/// Returns the run's consumer timeout in nanoseconds, or `u64::MAX` if it is disabled.
fn timeout(ledger: &Ledger<'_>) -> u64 {
    match ledger.history.consumer_timeout_ms {
        None => nanos(CONSUMER_TIMEOUT),
        Some(0) => u64::MAX,
        Some(timeout) => timeout.saturating_mul(1_000_000),
    }
}
