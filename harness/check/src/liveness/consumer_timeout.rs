//! Part of `liveness`: the broker enforces `consumer_timeout`.
//!
//! If a client does not settle a message in time, the broker closes its channel and requeues the message. Messages that
//! the queue has already revoked are exempt.

use std::collections::BTreeMap;

use ferret_events::{ChannelId, CloseReason, EventKind, conditions::Broker, nanos};
use warren_platform::{defaults::CONSUMER_TIMEOUT, reply::ReplyCause};

use crate::{
    analysis::{
        ledger::{Ledger, Position},
        pairing,
        verdict::{Tally, Witness, seconds},
    },
    clients::evidence::Span,
    queues::settles::{assignment_ends, client_settles},
};

/// The time allowed for `channel.close` to reach the client, in nanoseconds.
const CLOSE_LATENCY_MAX_NS: u64 = 5_000_000_000;

/// The longest interval between the broker's checks for consumer timeouts, in nanoseconds.
const CHECK_INTERVAL_MAX_NS: u64 = 60_000_000_000;

/// The deliveries of each channel as (position, receipt time, settle time). Times are in nanoseconds. The settle time
/// is `u64::MAX` if the client never settled.
pub(crate) struct UnackedIntervals(BTreeMap<ChannelId, Vec<(Position, u64, u64)>>);

impl UnackedIntervals {
    pub(crate) fn new(ledger: &Ledger<'_>) -> Self {
        let (settles, without_acks) = client_settles(ledger);
        let mut settled: BTreeMap<(ChannelId, u64), u64> = BTreeMap::new();
        for (&channel, settles) in settles.iter() {
            settled.extend(settles.iter().map(|settle| ((channel, settle.tag), ledger.time(settle.at).0)));
        }
        let mut unacked: BTreeMap<ChannelId, Vec<(Position, u64, u64)>> = BTreeMap::new();
        for receipt in ledger.receipts.iter().filter(|receipt| !without_acks.contains(&receipt.channel)) {
            let until = settled.get(&(receipt.channel, receipt.delivery.tag)).copied().unwrap_or(u64::MAX);
            let at = receipt.received;
            let since = ledger.time(receipt.received).0;
            unacked.entry(receipt.channel).or_default().push((at, since, until));
        }
        Self(unacked)
    }

    /// Returns whether a consumer timeout justifies closing the channel at `now` with `reason`.
    ///
    /// Half the timeout is enough, because the broker's timer starts before the message reaches the client. A client
    /// that loses one channel drops its other channels too, so their deliveries also count.
    pub(crate) fn explains_close(
        &self,
        ledger: &Ledger<'_>,
        reason: CloseReason<'_>,
        channel: ChannelId,
        now: u64,
    ) -> bool {
        let client = ledger.channels.get(&channel).map(|channel| channel.client);
        let lost_together = ledger.channels.iter().filter(|(_, other)| {
            Some(other.client) == client && other.lost.is_some_and(|lost| ledger.time(lost).0 == now)
        });
        let mut unacked = lost_together.filter_map(|(id, _)| self.0.get(id)).flatten();
        reason.has_cause(ReplyCause::ConsumerTimeout)
            && unacked.any(|(_, since, until)| *until > now && now - since >= consumer_timeout_ns(ledger) / 2)
    }
}

/// Returns whether the run lasted longer than the consumer timeout.
pub(crate) fn consumer_timeout_possible(ledger: &Ledger<'_>) -> bool {
    ledger.end().0 > consumer_timeout_ns(ledger)
}

/// Returns the number of deliveries that required an ack, and a witness for the first that stayed unsettled past the
/// consumer timeout on an open channel.
pub(crate) fn check_consumer_timeout(ledger: &Ledger<'_>) -> Tally {
    let is_warren = !ledger.applied_log().queues.is_empty() || ledger.history.conditions.broker == Broker::Warren;
    if !consumer_timeout_possible(ledger) || !is_warren {
        return Tally::NOTHING_CHECKED;
    }
    let timeout = consumer_timeout_ns(ledger);
    let allowed = timeout + (timeout / 10).min(CHECK_INTERVAL_MAX_NS) + CLOSE_LATENCY_MAX_NS;
    let mut checked = 0;
    let stalls = stalls(ledger);
    let revoked_at = revocation_times(ledger);
    for (channel, unacked) in UnackedIntervals::new(ledger).0 {
        let Some(known) = ledger.channels.get(&channel) else { continue };
        // The broker may restart its timer when the last fault on this client or node ends.
        let counts_from =
            |since, until| ledger.fault_intervals().fault_free_since(known.client, known.node, since, until);
        let end = known.lost.map_or(ledger.end().0, |lost| ledger.time(lost).0);
        for (at, since, until) in unacked {
            checked += 1;
            let until = until.min(end).min(revoked_at.get(&at).copied().unwrap_or(u64::MAX));
            // Without the logs, any fault of a node may have revoked the delivery.
            if ledger.applied_log().queues.is_empty()
                && ledger.evidence().disturbances.has_node_fault(Span { from: since, to: until })
            {
                continue;
            }
            let is_overdue = |since: u64| {
                let due = since.saturating_add(allowed);
                let overlap = |(from, to): &(u64, u64)| until.min(*to).saturating_sub(since.max(*from));
                until > due && until - due > stalls.get(&channel).into_iter().flatten().map(overlap).sum()
            };
            if counts_from(since, until).is_some_and(is_overdue) {
                let explanation = format!(
                    "{} received a message at {} and left it unacked for {}, but its channel {} stayed open despite \
                     a consumer timeout of {}",
                    ledger.client(channel),
                    ledger.clock(at),
                    seconds(until - since),
                    channel.0,
                    seconds(timeout)
                );
                return Tally::violated(checked, Witness::new(explanation, vec![at]));
            }
        }
    }
    Tally::holds(checked)
}

/// Returns the time, in nanoseconds, at which each delivery was revoked because its node was declared lost. The key is
/// the position of the receipt.
fn revocation_times(ledger: &Ledger<'_>) -> BTreeMap<Position, u64> {
    let pairs = pairing::broker_channels(ledger);
    let ends = assignment_ends(ledger);
    let taken = ledger.receipts.iter().filter_map(|receipt| {
        let assignment = pairs.get(&receipt.channel)?.sent.get(&receipt.delivery.tag)?;
        let end = ends.get(assignment)?.filter(|end| end.revoked)?;
        Some((receipt.received, ledger.time(end.at).0))
    });
    taken.collect()
}

/// Returns the intervals, in nanoseconds, in which each channel waited for a consume or cancel during a fault. A
/// channel handles one request at a time, so the broker does not check its consumer timeout in these intervals.
fn stalls(ledger: &Ledger<'_>) -> BTreeMap<ChannelId, Vec<(u64, u64)>> {
    let mut unanswered: BTreeMap<ChannelId, (u64, u32)> = BTreeMap::new();
    let mut stalls: BTreeMap<ChannelId, Vec<(u64, u64)>> = BTreeMap::new();
    let mut note = |channel, from, to| {
        if ledger.fault_intervals().any_fault(from, to) {
            stalls.entry(channel).or_default().push((from, to));
        }
    };
    for (_, event) in ledger.external_events() {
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
pub(crate) fn consumer_timeout_ns(ledger: &Ledger<'_>) -> u64 {
    match ledger.history.consumer_timeout_ms {
        None => nanos(CONSUMER_TIMEOUT),
        Some(0) => u64::MAX,
        Some(timeout) => timeout.saturating_mul(1_000_000),
    }
}
