//! `prefetch`: a consumer never holds more unsettled deliveries than its prefetch limit (AMQP 0-9-1, `basic.qos`).
//!
//! A delivery counts from its receipt until the client writes the settle to the socket. The broker receives the settle
//! later, so a correct broker never exceeds the limit by this count. A message that Warren revoked when it declared
//! the node lost still counts until the client settles it. RabbitMQ frees its credit at once. Replies to `basic.get` do
//! not count.
//!
//! Several consumers of one queue on one channel are checked against the sum of their limits. All consumers of a
//! channel are checked against the shared limit, if any. A consumer must receive nothing after `cancel-ok`.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, EventKind, QueueId, Settle};

use super::drained::conclusive_drain;
use crate::analysis::{
    ledger::{Ledger, Position, Receipt},
    verdict::{Judgement, Witness},
};

pub(crate) fn prefetch(ledger: &Ledger<'_>) -> Judgement {
    let mut limits: BTreeMap<(ChannelId, QueueId), u64> = BTreeMap::new();
    let mut without_acks: BTreeSet<(ChannelId, QueueId)> = BTreeSet::new();
    // The highest shared prefetch set on each channel. A lower limit may not have reached the broker yet.
    let mut shared: BTreeMap<ChannelId, u64> = BTreeMap::new();
    let mut held: BTreeMap<ChannelId, BTreeMap<u64, usize>> = BTreeMap::new();
    let mut outstanding: BTreeMap<(ChannelId, QueueId), u64> = BTreeMap::new();
    // Deliveries after a cancel are checked only in simulations, where a channel has at most one consumer per queue.
    let mut cancelled: BTreeMap<(ChannelId, QueueId), Position> = BTreeMap::new();
    let mut checked = 0;
    let mut next = 0;
    for (at, event) in ledger.external_events() {
        match event.kind {
            EventKind::SharedPrefetch { channel, prefetch } => {
                let highest = shared.entry(channel).or_insert(0);
                *highest = limit(prefetch).max(*highest);
            }
            EventKind::Subscribe { channel, queue, prefetch, no_ack } => {
                cancelled.remove(&(channel, queue));
                let entry = limits.entry((channel, queue)).or_insert(0);
                *entry = entry.saturating_add(if no_ack { u64::MAX } else { limit(prefetch) });
                if no_ack {
                    without_acks.insert((channel, queue));
                }
            }
            EventKind::Deliver { channel, queue, delivery } => {
                let receipt = advance(ledger, &mut next, at);
                if let Some(&ended) = cancelled.get(&(channel, queue)).filter(|_| !ledger.groups.is_empty()) {
                    return Judgement::violated(checked, delivery_after_cancel(ledger, receipt, ended));
                }
                let consumer_limit = limits.get(&(channel, queue)).copied().unwrap_or(u64::MAX);
                let shared_limit = shared.get(&channel).copied().unwrap_or(u64::MAX);
                if consumer_limit.min(shared_limit) == u64::MAX || without_acks.contains(&(channel, queue)) {
                    continue;
                }
                checked += 1;
                let tags = held.entry(channel).or_default();
                tags.insert(delivery.tag, receipt);
                let count = outstanding.entry((channel, queue)).or_insert(0);
                *count += 1;
                let all = tags.len() as u64 > shared_limit;
                if !all && *count <= consumer_limit {
                    continue;
                }
                let counted = tags.values().filter(|index| !may_be_taken_back(ledger, **index, at));
                let holding = counted.map(|&index| &ledger.receipts[index]);
                let holding: Vec<&Receipt> = holding.filter(|receipt| all || receipt.queue == queue).collect();
                let (limit, of, consumers) = match all {
                    true => (shared_limit, String::new(), " for all its consumers"),
                    false => (consumer_limit, format!(" of {}", ledger.queue(queue)), ""),
                };
                if holding.len() as u64 > limit {
                    let explanation = format!(
                        "{} held {} unsettled messages{of} on channel {} at {}, with a prefetch of {limit}{consumers}",
                        ledger.client(channel),
                        holding.len(),
                        channel.0,
                        ledger.clock(at)
                    );
                    let events = holding.iter().map(|receipt| receipt.received).collect();
                    return Judgement::violated(checked, Witness::new(explanation, events));
                }
            }
            EventKind::GetReply { delivery: Some(_), .. } => {
                advance(ledger, &mut next, at);
            }
            EventKind::Settle { channel, tag, settle } => {
                let Some(tags) = held.get_mut(&channel) else { continue };
                for settled in take_settled(tags, tag, settle) {
                    if let Some(count) = outstanding.get_mut(&(channel, ledger.receipts[settled].queue)) {
                        *count -= 1;
                    }
                }
            }
            // The unacked messages of a cancelled consumer do not count against the next consumer's limit.
            EventKind::Unsubscribed { channel, queue } => {
                cancelled.insert((channel, queue), at);
                limits.remove(&(channel, queue));
                outstanding.remove(&(channel, queue));
                if let Some(tags) = held.get_mut(&channel) {
                    tags.retain(|_, index| ledger.receipts[*index].queue != queue);
                }
            }
            EventKind::ChannelLost { channel, .. } => {
                held.remove(&channel);
            }
            _ => {}
        }
    }
    Judgement::holds(checked)
}

/// Returns whether RabbitMQ may have taken the delivery back before `now`. That needs a fault which can disconnect the
/// consumer's node, and the message must then be delivered again, unless its queue can have removed it.
fn may_be_taken_back(ledger: &Ledger<'_>, index: usize, now: Position) -> bool {
    let Receipt { channel, queue, received, .. } = ledger.receipts[index];
    if !ledger.promises(queue).frees_revoked_credit {
        return false;
    }

    let evidence = ledger.evidence();
    let Some(seen) = evidence.seen(ledger, index) else { return false };
    let may_have_returned = seen.attempt.receipts.len() > 1
        || ledger.may_drop(seen.attempt)
        || ledger.may_be_emptied(seen.attempt)
        || !ledger.promises(queue).is_replicated
        || conclusive_drain(ledger).is_err();
    may_have_returned && evidence.disturbances.may_disconnect(ledger, channel, queue, ledger.span(received, now))
}

fn delivery_after_cancel(ledger: &Ledger<'_>, receipt: usize, ended: Position) -> Witness {
    let Receipt { channel, queue, received, .. } = ledger.receipts[receipt];
    let explanation = format!(
        "{} received a message of {} on channel {} at {}, although its consumer had ended at {}",
        ledger.client(channel),
        ledger.queue(queue),
        channel.0,
        ledger.clock(received),
        ledger.clock(ended)
    );
    Witness::new(explanation, vec![ended, received])
}

/// Converts a prefetch count to a limit. A count of 0 means unlimited.
fn limit(prefetch: u16) -> u64 {
    if prefetch == 0 { u64::MAX } else { prefetch.into() }
}

/// Returns the index of the receipt at `at` and advances the cursor `next`. Must be called for every receipt, in order.
fn advance(ledger: &Ledger<'_>, next: &mut usize, at: usize) -> usize {
    debug_assert_eq!(ledger.receipts[*next].received, at, "every delivery has a receipt");
    *next += 1;
    *next - 1
}

/// Removes and returns the entries of `tags` that a settle covers. Tag 0 with `multiple` covers all of them (AMQP
/// 0-9-1, `basic.ack`).
pub(crate) fn take_settled<T>(tags: &mut BTreeMap<u64, T>, tag: u64, settle: Settle) -> Vec<T> {
    let multiple = match settle {
        Settle::Ack { multiple } | Settle::Nack { multiple, .. } => multiple,
        Settle::Reject { .. } => false,
    };
    if !multiple {
        return tags.remove(&tag).into_iter().collect();
    }
    let rest = if tag == 0 { BTreeMap::new() } else { tags.split_off(&tag.saturating_add(1)) };
    std::mem::replace(tags, rest).into_values().collect()
}
