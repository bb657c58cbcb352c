//! The periods in which a queue had to serve a consumer, if it had a ready message.

use std::collections::BTreeMap;

use ferret_events::{ChannelId, QueueId};

use super::{Consumer, Hold, LATENCY_MAX_NS, Span};
use crate::analysis::ledger::Ledger;

/// With more deliveries than this under way, or with larger bodies, the network may limit a consumer before its
/// prefetch does.
const WINDOW_MAX: usize = 32;
const BODY_BYTES_MAX: u64 = 16 << 10;

/// Sorted periods of at least [`LATENCY_MAX_NS`].
#[derive(Default)]
pub(crate) struct Credit {
    /// The consumer had credit and received nothing. With a single active consumer, no consumer held a message.
    pub(crate) idle: Vec<Span>,
    /// The consumer stayed below its prefetch, even if each of its settles took [`LATENCY_MAX_NS`].
    pub(crate) spare: Vec<Span>,
}

/// The consumers whose deliveries count together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Pool {
    Consumer(usize),
    Channel(ChannelId),
    Queue(QueueId),
}

pub(super) fn of_consumers(ledger: &Ledger<'_>, consumers: &[Consumer], holds: &[Hold]) -> Vec<Credit> {
    let mut pools: BTreeMap<Pool, Vec<usize>> = BTreeMap::new();
    for (index, consumer) in consumers.iter().enumerate() {
        let is_single_active = ledger.rules(consumer.queue).single_active;
        if is_single_active {
            pools.entry(Pool::Queue(consumer.queue)).or_default().push(index);
        }
        if consumer.shares_prefetch {
            pools.entry(Pool::Channel(consumer.channel)).or_default().push(index);
        } else if !is_single_active {
            pools.insert(Pool::Consumer(index), vec![index]);
        }
    }

    let has_small_bodies = ledger.history.body_max.is_some_and(|bytes| bytes <= BODY_BYTES_MAX);
    let mut credit: Vec<Credit> = consumers.iter().map(|_| Credit::default()).collect();
    for (pool, members) in pools {
        let is_single_active = matches!(pool, Pool::Queue(_));
        if is_single_active && members.iter().any(|member| consumers[*member].shares_prefetch) {
            // The active consumer may have used its credit for another queue.
            continue;
        }

        let receipts = members.iter().flat_map(|member| &consumers[*member].receipts);
        let held: Vec<Span> = receipts.map(|index| held_span(ledger, *index, &holds[*index])).collect();
        let has_own_limit = matches!(pool, Pool::Consumer(_));
        let limit = if has_own_limit { consumers[members[0]].prefetch } else { 1 };
        let idle = periods_below(&held, limit, Deliveries::EndAPeriod);

        for &member in &members {
            let consumer = &consumers[member];
            if ledger.rules(consumer.queue).single_active == is_single_active {
                credit[member].idle = while_subscribed(ledger, consumer, &idle);
            }
            if has_own_limit && limit <= WINDOW_MAX && has_small_bodies {
                let lagging: Vec<Span> = held.iter().map(|span| span.widened(0, LATENCY_MAX_NS)).collect();
                let spare = periods_below(&lagging, limit, Deliveries::OnlyCount);
                credit[member].spare = while_subscribed(ledger, consumer, &spare);
            }
        }
    }
    credit
}

fn held_span(ledger: &Ledger<'_>, index: usize, hold: &Hold) -> Span {
    let receipt = &ledger.receipts[index];
    let from = ledger.time(receipt.received).0;
    if hold.no_ack {
        return Span::at(from);
    }
    let released = hold.settled().or_else(|| ledger.channels.get(&receipt.channel)?.lost);
    Span { from, to: released.map_or(u64::MAX, |at| ledger.time(at).0) }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Deliveries {
    EndAPeriod,
    OnlyCount,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Received,
    Released,
}

/// Returns the periods in which fewer than `limit` deliveries were held.
fn periods_below(held: &[Span], limit: usize, deliveries: Deliveries) -> Vec<Span> {
    let mut changes: Vec<(u64, Change)> =
        held.iter().flat_map(|span| [(span.from, Change::Received), (span.to, Change::Released)]).collect();
    changes.sort_unstable();

    let mut periods = Vec::new();
    let mut since = Some(0);
    let mut count = 0;
    for (now, change) in changes {
        if change == Change::Released {
            count -= 1;
        } else {
            count += 1;
            if count >= limit || deliveries == Deliveries::EndAPeriod {
                let period = since.take().map(|from| Span { from, to: now });
                periods.extend(period.filter(|period| period.length() >= LATENCY_MAX_NS));
            }
        }
        if count < limit {
            since.get_or_insert(now);
        }
    }
    periods.extend(since.map(|from| Span { from, to: u64::MAX }));
    periods
}

fn while_subscribed(ledger: &Ledger<'_>, consumer: &Consumer, periods: &[Span]) -> Vec<Span> {
    // Deliveries are missing from the pruned part of a history.
    let from = ledger.time(consumer.subscribed).max(ledger.history.forgotten.until).0;
    let to = consumer.ended.map_or(ledger.end(), |ended| ledger.time(ended)).0;

    periods[periods.partition_point(|period| period.to < from)..]
        .iter()
        .take_while(|period| period.from < to)
        .map(|period| Span { from: period.from.max(from), to: period.to.min(to) })
        .filter(|period| period.length() >= LATENCY_MAX_NS)
        .collect()
}
