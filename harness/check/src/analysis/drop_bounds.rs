//! Decides from the clients' events whether a queue's TTL or limits can have removed a message.
//!
//! Warren's logs show each removal. Without them, a limit that the run never reached must not excuse a loss. Each bound
//! is generous, so a loss is still excused whenever the limit may have applied. For the built-in clients on a known
//! broker, `clients::evidence` has tighter bounds.

use std::collections::BTreeMap;

use ferret_events::{QueueId, conditions::Broker};

use super::{
    ledger::{Attempt, Ledger, Position},
    queue_rules::DropSite,
};
use crate::clients::vanished::{Onward, may_expire_or_overflow, onward};

/// The bytes of a message's properties that a broker may count towards a limit, at most.
const PROPERTIES_BYTES_MAX: u64 = 1024;

/// Upper bounds for one queue, over the whole run.
#[derive(Clone, Copy, Default)]
struct Usage {
    messages: u64,
    /// A dead-letter exchange and a delayed exchange can enqueue a message any number of times.
    may_get_copies: bool,
    /// How often one message can have returned to the queue from a client that never received it.
    unseen_returns: u64,
}

/// Returns where a message that no client received may have been dropped.
pub(crate) fn possible_drop_site(ledger: &Ledger<'_>, attempt: &Attempt) -> DropSite {
    let by_rules = ledger.drop_site(attempt.queue, attempt.ttl.is_some(), attempt.delay.is_some());
    let has_logs = !ledger.applied_log().queues.is_empty();
    let is_pruned = ledger.in_pruned_prefix(0);
    if has_logs || is_pruned || attempt.delay.is_some() {
        return by_rules;
    }
    if ledger.history.conditions.broker == Broker::Unknown {
        return if may_have_dropped(ledger, attempt) { by_rules } else { DropSite::Nowhere };
    }

    let evidence = ledger.evidence();
    if !evidence.may_drop(ledger, attempt) {
        return DropSite::Nowhere;
    }
    match onward(ledger, &evidence, attempt) {
        // `dead-letter` warns of these. Returns that no client saw are too weak a reason to accept a loss.
        Onward::AtMostOnce(_) if may_expire_or_overflow(ledger, &evidence, attempt) => DropSite::Downstream,
        Onward::Owed { .. } | Onward::AtMostOnce(_) => DropSite::Nowhere,
        Onward::MayBeRefused => DropSite::Downstream,
        Onward::MayEnd => by_rules,
    }
}

/// Decides from totals over the whole run, which hold for any broker and any client.
fn may_have_dropped(ledger: &Ledger<'_>, attempt: &Attempt) -> bool {
    let usage = ledger.memoize(usage_by_queue).get(&attempt.queue).copied().unwrap_or_default();
    may_have_expired(ledger, attempt)
        || may_have_overflowed(ledger, attempt.queue, usage)
        || may_have_reached_delivery_limit(ledger, attempt.queue, usage)
}

fn may_have_expired(ledger: &Ledger<'_>, attempt: &Attempt) -> bool {
    let Some(ttl_ms) = ledger.rules(attempt.queue).ttl_ms.into_iter().chain(attempt.ttl).min() else { return false };
    let end = ledger.time(ledger.history.events.len() - 1);
    let age_ns = end.since(ledger.time(attempt.published)).0;
    ledger.history.skewed_clocks || age_ns.div_ceil(1_000_000) >= ttl_ms
}

fn may_have_overflowed(ledger: &Ledger<'_>, queue: QueueId, usage: Usage) -> bool {
    let rules = ledger.rules(queue);
    let messages = if usage.may_get_copies { u64::MAX } else { usage.messages };
    let body_max = ledger.history.bodies.get(queue.0 as usize).map_or(u64::MAX, |[_, largest]| *largest);
    let bytes = messages.saturating_mul(body_max.saturating_add(PROPERTIES_BYTES_MAX));
    let is_too_long = rules.length_max.is_some_and(|limit| messages > limit);
    let is_too_large = rules.bytes_max.is_some_and(|limit| bytes > limit);
    !rules.refuses && (is_too_long || is_too_large)
}

fn may_have_reached_delivery_limit(ledger: &Ledger<'_>, queue: QueueId, usage: Usage) -> bool {
    let Some(limit) = ledger.rules(queue).delivery_limit else { return false };
    usage.unseen_returns > 0 && usage.unseen_returns >= u64::from(limit)
}

fn usage_by_queue(ledger: &Ledger<'_>) -> BTreeMap<QueueId, Usage> {
    let mut queues: BTreeMap<QueueId, Usage> = BTreeMap::new();
    for attempt in &ledger.attempts {
        let usage = queues.entry(attempt.queue).or_default();
        usage.messages += 1;
        usage.may_get_copies |= attempt.delay.is_some();
    }
    for queue in ledger.history.rules.iter().flat_map(|rules| rules.letter_queues()) {
        queues.entry(queue).or_default().may_get_copies = true;
    }
    for get in ledger.gets.iter().filter(|get| get.reply.is_none()) {
        queues.entry(get.queue).or_default().unseen_returns += 1;
    }
    // A queue takes its messages back when a consumer ends, and when it cannot reach the consumer's node.
    let mut fault_ends: Vec<Position> = ledger.faults.iter().filter_map(|fault| fault.ended).collect();
    fault_ends.sort_unstable();
    for subscription in &ledger.subscriptions {
        let end = ledger.channels.get(&subscription.channel).and_then(|channel| channel.lost).unwrap_or(Position::MAX);
        let faults_begun = ledger.faults.partition_point(|fault| fault.began < end);
        let faults_over = fault_ends.partition_point(|ended| *ended < subscription.at);
        let disconnects = faults_begun.saturating_sub(faults_over) as u64;
        queues.entry(subscription.queue).or_default().unseen_returns += 1 + disconnects;
    }
    queues
}
