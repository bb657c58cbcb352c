//! Decides whether a queue's TTL or limits can have removed a message.
//!
//! A rule excuses a missing message only if the run can have reached it while the message was in the queue. The message
//! had left once the queue was seen empty, or had served a message that was behind it.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, PublishOutcome, QueueId, QueueRules, conditions::Broker};
use warren_platform::Reason;

use super::{
    Evidence, LATENCY_MAX_NS,
    spans::{Span, Spans},
};
use crate::analysis::ledger::{Attempt, Ledger, Position};

/// The bytes of a message's properties that a broker may count towards a limit, at most.
const PROPERTIES_BYTES_MAX: u64 = 1024;

/// How far the clocks of the nodes may differ without a clock fault.
const CLOCK_OFFSET_MAX_NS: u64 = 100_000_000;

/// The delivery limit that a quorum queue may have if the scenario sets none.
const DEFAULT_DELIVERY_LIMIT: u32 = 20;

/// The reasons for which a queue removes a message without a client's request.
const DROP_REASONS: [Reason; 3] = [Reason::Expired, Reason::Length, Reason::DeliveryLimit];

/// The lost deliveries that a TTL or limit needs in order to drop a message that no client received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DropPremise {
    /// The message can have waited in the queue until the rule applied.
    Nothing,
    /// The queue served a later message first. So it must have sent this one to a consumer in this period.
    LostDelivery(Span),
    SeveralLostDeliveries,
}

#[derive(Default)]
pub(super) struct QueueUsage {
    /// For each message, the period in which it may have been in the queue.
    stays: Spans,
    /// For each message, the period in which it may have entered the queue.
    arrivals: Spans,
    /// Whether a client requeued a message.
    has_requeues: bool,
    /// Dead letters and delayed messages arrive at unknown times, and again after a fault.
    gets_forwards: bool,
    /// Until this position, a purge, a delete or a client without acks can remove a message without a trace.
    emptied_until: Option<Position>,
    /// The queue had no ready message at some time in each period.
    emptied: Departures,
    /// The publish and the receipt of each fresh delivery.
    passed: Departures,
}

/// Periods such that a message which was ready at the start has left by the end.
#[derive(Default)]
struct Departures(Vec<Span>);

impl Departures {
    fn index(&mut self) {
        self.0.sort_unstable();
        let mut earliest = u64::MAX;
        for span in self.0.iter_mut().rev() {
            earliest = earliest.min(span.to);
            span.to = earliest;
        }
    }

    fn left_by(&self, ready: u64) -> u64 {
        self.0.get(self.0.partition_point(|span| span.from <= ready)).map_or(u64::MAX, |span| span.to)
    }
}

impl Evidence {
    /// Returns whether a purge, a delete or a client without acks may have taken the message from its queue.
    pub(crate) fn may_be_emptied(&self, attempt: &Attempt) -> bool {
        self.usage[&attempt.queue].emptied_until.is_some_and(|until| until > attempt.published)
    }

    pub(crate) fn may_be_full(&self, ledger: &Ledger<'_>, queue: QueueId) -> bool {
        let is_pruned = ledger.in_pruned_prefix(0);
        let messages = if is_pruned { u64::MAX } else { self.length_max(queue, Span { from: 0, to: u64::MAX }) };
        ledger.rules_between(queue, 0, u64::MAX).any(|rules| exceeds_limit(ledger, queue, rules, messages))
    }

    /// Returns an upper bound on the number of messages that the queue had in `span`.
    pub(crate) fn length_max(&self, queue: QueueId, span: Span) -> u64 {
        let Some(usage) = self.usage.get(&queue) else { return 0 };
        let messages = usage.stays.count_overlapping(span);
        if !usage.gets_forwards {
            return messages;
        }
        messages * (2 + self.disturbances.count_node_faults(Span { from: 0, to: span.to }))
    }

    /// Returns whether the queue may have dropped or dead-lettered the message without a client's request.
    pub(crate) fn may_drop(&self, ledger: &Ledger<'_>, attempt: &Attempt) -> bool {
        DROP_REASONS.into_iter().any(|reason| self.may_remove(ledger, attempt, reason, ledger.end().0))
    }

    /// Like [`Self::may_drop`] for a message that was never received, and also returns what the drop presupposes.
    pub(crate) fn drop_premise(&self, ledger: &Ledger<'_>, attempt: &Attempt) -> Option<DropPremise> {
        if !self.may_drop(ledger, attempt) {
            return None;
        }

        let end = ledger.end().0;
        let to = end.min(self.left_by(ledger, attempt)).min(self.passed_by(ledger, attempt));
        let waiting = Span { from: ledger.time(attempt.published).0, to };
        if may_expire(ledger, attempt, waiting) || self.may_overflow(ledger, attempt, waiting, Returns::Never) {
            return Some(DropPremise::Nothing);
        }

        let needs_one = ledger.rules_between(attempt.queue, waiting.from, end).any(|it| it.delivery_limit == Some(0))
            || self.may_remove(ledger, attempt, Reason::Expired, end)
            || self.may_remove(ledger, attempt, Reason::Length, end);
        if needs_one {
            return Some(DropPremise::LostDelivery(waiting.widened(0, LATENCY_MAX_NS)));
        }
        Some(DropPremise::SeveralLostDeliveries)
    }

    /// Returns whether the queue may have removed the message for `reason`, up to the time `until`.
    pub(crate) fn may_remove(&self, ledger: &Ledger<'_>, attempt: &Attempt, reason: Reason, until: u64) -> bool {
        let stay = Span { from: ledger.time(attempt.published).0, to: until.min(self.left_by(ledger, attempt)) };

        match reason {
            Reason::Rejected => self.deliveries_of(ledger, attempt).any(|seen| seen.hold.is_discarded()),
            Reason::Expired => may_expire(ledger, attempt, stay),
            Reason::Length => {
                let may_return = self.returns_max(ledger, attempt, stay) > 0;
                self.may_overflow(ledger, attempt, stay, if may_return { Returns::Possibly } else { Returns::Never })
            }
            Reason::DeliveryLimit => {
                let rules = ledger.rules_between(attempt.queue, stay.from, stay.to);
                let limits = rules.map(|rules| rules.delivery_limit.unwrap_or(DEFAULT_DELIVERY_LIMIT));
                let limit = limits.min().unwrap_or(DEFAULT_DELIVERY_LIMIT);

                // Few deliveries are lost on their way, so a high limit is reached only with some that arrive.
                let is_plausible = limit < DEFAULT_DELIVERY_LIMIT || attempt.receipts.len() > 1;
                is_plausible && self.returns_max(ledger, attempt, stay) > u64::from(limit)
            }
        }
    }

    fn may_overflow(&self, ledger: &Ledger<'_>, attempt: &Attempt, stay: Span, returns: Returns) -> bool {
        let mut rules = ledger.rules_between(attempt.queue, stay.from, stay.to);
        rules.any(|rules| self.may_overflow_with(ledger, attempt, rules, stay, returns))
    }

    fn may_overflow_with(
        &self,
        ledger: &Ledger<'_>,
        attempt: &Attempt,
        rules: &QueueRules,
        stay: Span,
        returns: Returns,
    ) -> bool {
        let usage = &self.usage[&attempt.queue];
        let was_accepted = attempt.confirmed().is_some() && !usage.gets_forwards;
        if rules.refuses && (was_accepted || !rules.forwards_refused) {
            return false;
        }
        if ledger.in_pruned_prefix(attempt.published) {
            return exceeds_limit(ledger, attempt.queue, rules, u64::MAX);
        }

        // A queue drops its first message, so this one and those behind it must exceed the limit alone.
        let mut messages = self.length_max(attempt.queue, stay);
        let keeps_order = is_fifo(ledger, attempt.queue)
            && !usage.gets_forwards
            && (ledger.promises(attempt.queue).requeues_to_front || !usage.has_requeues);
        if keeps_order && !rules.refuses && returns == Returns::Never && !self.declining.contains(&attempt.queue) {
            messages = messages.min(usage.arrivals.count_overlapping(stay));
        }
        exceeds_limit(ledger, attempt.queue, rules, messages)
    }

    /// Returns how often the message can have returned to its queue in `stay`.
    fn returns_max(&self, ledger: &Ledger<'_>, attempt: &Attempt, stay: Span) -> u64 {
        let last = self.deliveries_of(ledger, attempt).max_by_key(|seen| seen.count(ledger));
        if let Some(last) = last
            && let Some(count) = last.count(ledger)
            && attempt.receipts.len() <= count as usize + 1
        {
            // The header has counted the earlier returns.
            let from = ledger.time(last.hold.dispatched_after).0.min(stay.to);
            return u64::from(count) + 1 + self.disturbances.unseen_returns(attempt.queue, Span { from, ..stay });
        }
        attempt.receipts.len() as u64 + self.disturbances.unseen_returns(attempt.queue, stay)
    }

    /// Returns the time by which the message had left its queue, or `u64::MAX` if nothing shows that.
    pub(crate) fn left_by(&self, ledger: &Ledger<'_>, attempt: &Attempt) -> u64 {
        let usage = &self.usage[&attempt.queue];
        if usage.gets_forwards || self.declining.contains(&attempt.queue) {
            return u64::MAX;
        }
        if let Some(last) = self.deliveries_of(ledger, attempt).next_back() {
            return usage.emptied.left_by(self.released_by(ledger, last));
        }

        let Some(confirmed) = attempt.confirmed() else { return u64::MAX };
        let enqueued = ledger.span(attempt.published, confirmed);
        let emptied = usage.emptied.left_by(enqueued.to);
        let passed = self.passed_by(ledger, attempt);
        let until_passed = Span { to: passed, ..enqueued }.widened(0, LATENCY_MAX_NS);
        if self.disturbances.unseen_returns(attempt.queue, until_passed) > 0 {
            return emptied;
        }
        emptied.min(passed)
    }

    /// Returns the time by which the queue had served a message that was behind this one, or `u64::MAX`.
    fn passed_by(&self, ledger: &Ledger<'_>, attempt: &Attempt) -> u64 {
        let usage = &self.usage[&attempt.queue];
        match attempt.confirmed() {
            Some(confirmed) if !usage.gets_forwards && !self.declining.contains(&attempt.queue) => {
                usage.passed.left_by(ledger.time(confirmed).0)
            }
            _ => u64::MAX,
        }
    }

    /// Returns the time by which the queue has applied the settle of a delivery, or has taken the message back.
    pub(crate) fn released_by(&self, ledger: &Ledger<'_>, seen: super::Seen<'_>) -> u64 {
        let channel = seen.receipt.channel;
        if let Some(settled) = seen.hold.settled()
            && !self.disturbances.may_hold_settles(channel)
        {
            let applied = self.disturbances.applied_by(ledger.time(settled).0);
            if applied <= self.disturbances.open_until(ledger, channel) {
                return applied;
            }
        }
        self.disturbances.released_by(channel)
    }
}

/// Whether a message can have been delivered, and have returned to its queue.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Returns {
    Never,
    Possibly,
}

impl Ledger<'_> {
    /// Returns whether the queue may have removed any message for `reason`.
    pub(crate) fn may_remove_any(&self, queue: QueueId, reason: Reason) -> bool {
        self.memoize(reachable_rules).contains(&(queue, reason))
    }

    /// Returns whether a TTL or limit of the queue may have removed any message.
    pub(crate) fn may_drop_any(&self, queue: QueueId) -> bool {
        DROP_REASONS.into_iter().any(|reason| self.may_remove_any(queue, reason))
    }
}

fn reachable_rules(ledger: &Ledger<'_>) -> BTreeSet<(QueueId, Reason)> {
    let evidence = ledger.evidence();
    let mut rules = BTreeSet::new();
    for attempt in &ledger.attempts {
        for reason in DROP_REASONS {
            let rule = (attempt.queue, reason);
            if !rules.contains(&rule) && evidence.may_remove(ledger, attempt, reason, ledger.end().0) {
                rules.insert(rule);
            }
        }
    }
    rules
}

fn may_expire(ledger: &Ledger<'_>, attempt: &Attempt, stay: Span) -> bool {
    let Some(ttl) = possible_ttls_ns(ledger, attempt, stay).flatten().min() else { return false };
    let clock_error = ledger.clock_errors().between(stay.from, stay.to);
    let age_max = stay.length().saturating_add(CLOCK_OFFSET_MAX_NS).saturating_add(clock_error);
    age_max >= ttl
}

/// Returns whether the queue is known to serve its messages in the order of their arrival.
fn is_fifo(ledger: &Ledger<'_>, queue: QueueId) -> bool {
    ledger.history.conditions.broker != Broker::Unknown
        && !ledger.is_ordered_by_priority(queue)
        && !ledger.has_mixed_levels(queue)
}

/// Returns the TTL that the message certainly had until the time `until`.
pub(crate) fn ttl_ns(ledger: &Ledger<'_>, attempt: &Attempt, until: u64) -> Option<u64> {
    let stay = Span { from: ledger.time(attempt.published).0, to: until };
    possible_ttls_ns(ledger, attempt, stay).try_fold(0, |longest, ttl| Some(ttl?.max(longest)))
}

/// Returns the shorter of the message's own TTL and its queue's, for each set of rules. A dead letter loses its own.
fn possible_ttls_ns(ledger: &Ledger<'_>, attempt: &Attempt, stay: Span) -> impl Iterator<Item = Option<u64>> {
    let own = if attempt.via_dead_letter { None } else { attempt.ttl };
    let ttls_ms = ledger.rules_between(attempt.queue, stay.from, stay.to).map(|rules| rules.ttl_ms);
    ttls_ms.map(move |ttl_ms| Some(ttl_ms.into_iter().chain(own).min()?.saturating_mul(1_000_000)))
}

/// Returns whether this many messages can exceed the limit of `rules` on length or bytes.
pub(crate) fn exceeds_limit(ledger: &Ledger<'_>, queue: QueueId, rules: &QueueRules, messages: u64) -> bool {
    let body_max = ledger.history.bodies.get(queue.0 as usize).map_or(u64::MAX, |[_, largest]| *largest);
    let bytes = messages.saturating_mul(body_max.saturating_add(PROPERTIES_BYTES_MAX));
    rules.length_max.is_some_and(|limit| messages > limit) || rules.bytes_max.is_some_and(|limit| bytes > limit)
}

pub(super) fn usage_by_queue(ledger: &Ledger<'_>, evidence: &Evidence) -> BTreeMap<QueueId, QueueUsage> {
    let mut queues: BTreeMap<QueueId, QueueUsage> = BTreeMap::new();
    for queue in ledger.history.rules.iter().flat_map(|rules| rules.letter_queues()) {
        queues.entry(queue).or_default().gets_forwards = true;
    }

    for attempt in &ledger.attempts {
        queues.entry(attempt.queue).or_default().gets_forwards |= attempt.delay.is_some();
    }
    for (receipt, hold) in ledger.receipts.iter().zip(&evidence.holds) {
        queues.entry(receipt.queue).or_default().has_requeues |= hold.is_requeued();
    }

    for seen in evidence.direct(ledger).filter(|seen| seen.receipt.is_fresh()) {
        let span = ledger.span(seen.attempt.published, seen.receipt.received);
        queues.entry(seen.receipt.queue).or_default().passed.0.push(span);
    }
    for get in &ledger.gets {
        let usage = queues.entry(get.queue).or_default();
        if get.no_ack && get.reply.is_none() {
            usage.emptied_until = usage.emptied_until.max(Some(released(ledger, evidence, get.channel)));
        }
        if let Some((replied, true)) = get.reply {
            usage.emptied.0.push(ledger.span(get.sent, replied));
        }
    }
    for (consumer, credit) in evidence.consumers.iter().zip(&evidence.credit) {
        let usage = queues.entry(consumer.queue).or_default();
        if consumer.no_ack {
            usage.emptied_until = usage.emptied_until.max(Some(released(ledger, evidence, consumer.channel)));
        }
        if evidence.disturbances.may_hold_settles(consumer.channel) {
            continue;
        }
        for idle in &credit.idle {
            let starts = (idle.from..=idle.to - LATENCY_MAX_NS).step_by(LATENCY_MAX_NS as usize / 2);
            usage.emptied.0.extend(starts.map(|from| Span { from, to: from + LATENCY_MAX_NS }));
        }
    }

    let disturbances = &evidence.disturbances;
    for (&queue, usage) in &mut queues {
        usage.emptied_until = usage.emptied_until.max(ledger.topology.last_removal(queue));

        // A queue also looks empty while the message is on its way to a consumer that will never receive it.
        usage.emptied.0.retain(|span| {
            disturbances.is_calm(*span) && disturbances.unseen_returns(queue, span.widened(0, LATENCY_MAX_NS)) == 0
        });
        if !is_fifo(ledger, queue) {
            usage.passed.0.clear();
        }
        if ledger.history.conditions.broker == Broker::Unknown {
            // The bounds on latency describe the known brokers and the built-in clients.
            usage.emptied.0.clear();
        }
        usage.emptied.index();
        usage.passed.index();
    }
    queues
}

/// Adds the periods that bound the length of each queue. They depend on the departures of [`usage_by_queue`].
pub(super) fn add_stays(ledger: &Ledger<'_>, evidence: &mut Evidence) {
    let mut stays: BTreeMap<QueueId, Vec<Span>> = BTreeMap::new();
    let mut arrivals: BTreeMap<QueueId, Vec<Span>> = BTreeMap::new();
    for attempt in &ledger.attempts {
        let from = ledger.time(attempt.published).0;
        let gets_forwards = evidence.usage[&attempt.queue].gets_forwards;
        let gone = if gets_forwards { u64::MAX } else { gone_by(ledger, evidence, attempt) };
        stays.entry(attempt.queue).or_default().push(Span { from, to: gone });

        let arrived = attempt.confirmed().map_or(gone, |confirmed| ledger.time(confirmed).0);
        arrivals.entry(attempt.queue).or_default().push(Span { from, to: arrived });
    }

    for (queue, usage) in &mut evidence.usage {
        usage.stays = Spans::new(&stays.remove(queue).unwrap_or_default());
        usage.arrivals = Spans::new(&arrivals.remove(queue).unwrap_or_default());
    }
}

/// Returns the position by which the broker had stopped serving the channel.
fn released(ledger: &Ledger<'_>, evidence: &Evidence, channel: ChannelId) -> Position {
    let time = evidence.disturbances.released_by(channel);
    ledger.history.events.partition_point(|event| event.at.0 <= time)
}

/// Returns the time after which the message no longer counts towards the length of its queue.
fn gone_by(ledger: &Ledger<'_>, evidence: &Evidence, attempt: &Attempt) -> u64 {
    if let Some(last) = evidence.deliveries_of(ledger, attempt).next_back() {
        let held = Span { from: ledger.time(last.receipt.received).0, to: evidence.released_by(ledger, last) };
        let is_final = last.hold.is_acked() && evidence.disturbances.unseen_returns(attempt.queue, held) == 0;
        let is_final = is_final && held.to <= evidence.disturbances.open_until(ledger, last.receipt.channel);
        return if is_final { held.from } else { u64::MAX };
    }

    match attempt.outcome {
        Some((PublishOutcome::Nacked | PublishOutcome::Returned, at)) if attempt.single_target => {
            let refused = ledger.span(attempt.published, at);
            if evidence.disturbances.is_calm(refused) { refused.to } else { u64::MAX }
        }
        _ => u64::MAX,
    }
}
