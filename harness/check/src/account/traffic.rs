//! Copies the events of the built-in clients into the tables of the account.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use ferret_events::{CloseReason, EventKind, Nanos, PublishOutcome, QueueId, Settle, conditions::Broker};

use crate::{
    analysis::{
        ledger::{Attempt, Drain, Ledger, Position},
        topology::definitely_enqueued,
    },
    clients::evidence::{Evidence, Hold, LATENCY_MAX_NS, Span},
    fates::{
        BlindSpot, Certainty, DrainTimes, ObservedQueue, ObservedTraffic, PublishAnswer, QueueIndexes, QueueRemoval,
        Release, ReleaseKind, RemovalCause, RouteTarget, SeenDelivery, SentMessage, TimeRange,
    },
};

pub(super) struct HistoryTraffic {
    pub(super) observed: ObservedTraffic,
    pub(super) indexes: QueueIndexes,
    /// For each message: the position of its publish, and its copies in [`Ledger::attempts`].
    publishes: Vec<(Position, Range<usize>)>,
}

impl HistoryTraffic {
    pub(super) fn new(ledger: &Ledger<'_>) -> Self {
        let evidence = ledger.evidence();
        let observed = ObservedTraffic {
            messages: Vec::new(),
            queues: queues(ledger, &evidence),
            healed: ledger.healed.map_or(Nanos(0), |healed| ledger.time(healed)),
            end: ledger.end(),
        };
        let mut traffic = Self { observed, indexes: QueueIndexes::default(), publishes: Vec::new() };

        let mut first = 0;
        for copies in ledger.attempts.chunk_by(|one, other| one.published == other.published) {
            traffic.publishes.push((copies[0].published, first..first + copies.len()));
            traffic.observed.messages.push(message(ledger, &evidence, copies));
            first += copies.len();
        }
        traffic
    }

    /// Returns the index of the message of which `attempt` is a copy.
    pub(super) fn index_of(&self, attempt: &Attempt) -> usize {
        let found = self.publishes.binary_search_by_key(&attempt.published, |(published, _)| *published);
        found.expect("each attempt belongs to a publish")
    }

    /// Returns the copies of a message. The first one is in a queue to which it was routed.
    pub(super) fn attempts<'l>(&self, ledger: &'l Ledger<'_>, message: usize) -> &'l [Attempt] {
        &ledger.attempts[self.publishes[message].1.clone()]
    }
}

/// The evidence of the checkers uses `u64::MAX` for a time that never comes.
pub(super) fn bound(nanos: u64) -> Option<Nanos> {
    (nanos < u64::MAX).then_some(Nanos(nanos))
}

pub(super) fn span_of(range: TimeRange) -> Span {
    Span { from: range.from.0, to: range.to.map_or(u64::MAX, |to| to.0) }
}

fn range_of(span: Span) -> TimeRange {
    TimeRange { from: Nanos(span.from), to: bound(span.to) }
}

fn message(ledger: &Ledger<'_>, evidence: &Evidence, copies: &[Attempt]) -> SentMessage {
    let &Attempt { published, channel, outcome, ttl, delay, .. } = &copies[0];

    let mut receipts: Vec<u32> = copies.iter().flat_map(|copy| copy.receipts.iter().copied()).collect();
    receipts.sort_unstable();
    let deliveries: Vec<_> = receipts.into_iter().map(|index| delivery(ledger, evidence, index as usize)).collect();

    let (answer, answered) = match outcome {
        Some((PublishOutcome::Confirmed, at)) => (PublishAnswer::Confirmed, Some(at)),
        Some((PublishOutcome::Nacked, at)) => (PublishAnswer::Nacked, Some(at)),
        Some((PublishOutcome::Returned | PublishOutcome::Unknown, _)) | None => (PublishAnswer::Missing, None),
    };

    let mut targets = Vec::new();
    let was_returned = matches!(outcome, Some((PublishOutcome::Returned, _)));
    if !was_returned || !deliveries.is_empty() {
        for copy in copies.iter().filter(|copy| !copy.via_dead_letter) {
            let is_certain = definitely_enqueued(ledger, copy, answered.unwrap_or(published));
            let certainty = if is_certain { Certainty::Certain } else { Certainty::Racing };
            targets.push(RouteTarget { queue: copy.queue, certainty });
        }
    }

    // A delayed exchange routes the message after its confirm, and again after a fault.
    let sent = ledger.time(published);
    let entered_by = if delay.is_none() { answered.map(|at| ledger.time(at)) } else { None };
    SentMessage {
        sent,
        channel,
        answer,
        targets,
        entered: TimeRange { from: sent, to: entered_by },
        delay: delay.map(Duration::from_millis),
        ttl: ttl.map(Duration::from_millis),
        has_own_deaths: false,
        deliveries,
    }
}

fn delivery(ledger: &Ledger<'_>, evidence: &Evidence, index: usize) -> SeenDelivery {
    let receipt = &ledger.receipts[index];
    let hold = &evidence.holds[index];

    // No other client connects once the drain has begun.
    let opened = ledger.channels.get(&receipt.channel).map(|channel| channel.opened);
    let is_drained = ledger.drain_began.zip(opened).is_some_and(|(began, opened)| began < opened);

    SeenDelivery {
        id: index,
        queue: receipt.queue,
        dispatched_after: ledger.time(hold.dispatched_after),
        received: ledger.time(receipt.received),
        is_redelivered: !receipt.is_fresh(),
        returns: evidence.seen(ledger, index).and_then(|seen| seen.count(ledger)).map(u64::from),
        deaths: receipt.death.into_iter().collect(),
        is_drained,
        release: release(ledger, evidence, index, hold),
    }
}

fn release(ledger: &Ledger<'_>, evidence: &Evidence, index: usize, hold: &Hold) -> Option<Release> {
    let receipt = &ledger.receipts[index];
    let received = ledger.time(receipt.received);
    let disturbances = &evidence.disturbances;

    let (kind, at, applied) = match hold.settled() {
        _ if hold.no_ack => (ReleaseKind::Acked, received, Some(disturbances.applied_by(received.0))),
        Some(settled) => {
            let kind = if hold.is_acked() {
                ReleaseKind::Acked
            } else if hold.is_discarded() {
                ReleaseKind::Rejected
            } else {
                ReleaseKind::Requeued
            };
            (kind, ledger.time(settled), evidence.settle_applied_by(ledger, receipt.channel, hold))
        }
        None => {
            // If the channel outlasts the drain, the drain could not get the message.
            let lost = ledger.channels.get(&receipt.channel)?.lost?;
            if matches!(ledger.drain, Drain::Complete(ended) if ended < lost) {
                return None;
            }
            (ReleaseKind::Requeued, ledger.time(lost), None)
        }
    };

    // The queue ignores the settle of a delivery that it has taken back.
    let was_held = |to| disturbances.unseen_returns(receipt.queue, Span { from: received.0, to }) == 0;
    let is_certain = applied.is_some_and(|applied| applied < u64::MAX && was_held(applied));
    let applied_by = bound(applied.unwrap_or_else(|| disturbances.released_by(receipt.channel)));
    Some(Release { kind, at, applied_by, is_certain })
}

fn queues(ledger: &Ledger<'_>, evidence: &Evidence) -> Vec<ObservedQueue> {
    // A history from another source can use ids that it does not name.
    let published = ledger.attempts.iter().map(|attempt| attempt.queue);
    let read = evidence.consumers.iter().map(|it| it.queue).chain(ledger.gets.iter().map(|it| it.queue));
    let targets = ledger.history.all_rules().flat_map(|rules| rules.letter_queues());
    let used = published.chain(read).chain(targets).chain(ledger.receipts.iter().map(|it| it.queue));
    let count = used.map(|queue| queue.0 as usize + 1).fold(ledger.history.queues.len(), usize::max);

    let mut queues: Vec<_> = (0..).map(QueueId).take(count).map(|id| queue(ledger, evidence, id)).collect();
    add_emptiness(ledger, evidence, &mut queues);
    add_readers_without_acks(ledger, evidence, &mut queues);
    add_drain(ledger, &mut queues);
    queues
}

fn queue(ledger: &Ledger<'_>, evidence: &Evidence, id: QueueId) -> ObservedQueue {
    let mut queue = ObservedQueue {
        keeps_order: has_timing_bounds(ledger, evidence, id),
        dead_clients: evidence.disturbances.ghosts_of(id).map(range_of).collect(),
        has_other_messages_until: ledger.in_pruned_prefix(0).then_some(ledger.history.forgotten.until),
        ..ObservedQueue::default()
    };

    for (span, credit) in evidence.disturbances.lost_deliveries(id) {
        let deliveries_max = (*credit < u64::MAX).then_some(*credit);
        queue.lost_deliveries.push(BlindSpot { range: range_of(*span), deliveries_max });
    }

    for removal in ledger.topology.possible_removals(ledger, id).into_iter().filter(|it| it.of_operator.is_none()) {
        let answered = (removal.answered < Position::MAX).then(|| ledger.time(removal.answered));
        let range = TimeRange { from: ledger.time(removal.sent), to: answered };
        let cause = if removal.is_delete { RemovalCause::Delete } else { RemovalCause::Purge };

        // For Warren, a queue with unacked messages is not empty. RabbitMQ deletes them.
        if !removal.if_empty {
            queue.removals.push(QueueRemoval { range, cause, messages: None });
        } else if matches!(ledger.history.conditions.broker, Broker::RabbitMq(_)) {
            queue.removals.push(QueueRemoval { range, cause, messages: Some(0) });
        }
    }

    for delete in ledger.topology.removals(id).iter().filter(|it| it.is_delete && it.answered < Position::MAX) {
        let from = ledger.topology.earliest_redeclare(id, delete);
        queue.found_empty.push(range_of(ledger.span(from, delete.answered)));
    }
    queue.add_operator_effects(id, &ledger.history.conditions.operator);
    queue
}

/// The bounds on order and latency describe the known brokers. A channel with a shared prefetch breaks them, because
/// it can decline a message unseen. So does a queue that holds back returned messages.
fn has_timing_bounds(ledger: &Ledger<'_>, evidence: &Evidence, queue: QueueId) -> bool {
    ledger.history.conditions.broker != Broker::Unknown
        && !evidence.declining.contains(&queue)
        && ledger.retry_delay(queue).is_zero()
}

fn add_emptiness(ledger: &Ledger<'_>, evidence: &Evidence, queues: &mut [ObservedQueue]) {
    let disturbances = &evidence.disturbances;
    for get in &ledger.gets {
        if let Some((replied, true)) = get.reply
            && has_timing_bounds(ledger, evidence, get.queue)
            && disturbances.is_calm(ledger.span(get.sent, replied))
        {
            queues[get.queue.0 as usize].found_empty.push(range_of(ledger.span(get.sent, replied)));
        }
    }

    for (consumer, credit) in evidence.consumers.iter().zip(&evidence.credit) {
        if disturbances.may_hold_settles(consumer.channel) || !has_timing_bounds(ledger, evidence, consumer.queue) {
            continue;
        }

        // The parts overlap, so the account joins the calm ones again.
        for idle in &credit.idle {
            let starts = (idle.from..=idle.to - LATENCY_MAX_NS).step_by(LATENCY_MAX_NS as usize / 2);
            let parts = starts.map(|from| Span { from, to: from + LATENCY_MAX_NS });
            queues[consumer.queue.0 as usize].idle.extend(parts.filter(|it| disturbances.is_calm(*it)).map(range_of));
        }
    }
}

fn add_readers_without_acks(ledger: &Ledger<'_>, evidence: &Evidence, queues: &mut [ObservedQueue]) {
    let until_released = |from: Position, channel| TimeRange {
        from: ledger.time(from),
        to: bound(evidence.disturbances.released_by(channel)),
    };
    for get in ledger.gets.iter().filter(|get| get.no_ack && get.reply.is_none()) {
        let chance = BlindSpot { range: until_released(get.sent, get.channel), deliveries_max: Some(1) };
        queues[get.queue.0 as usize].lost_without_acks.push(chance);
    }

    // A settle with `multiple` and tag 0 also covers the deliveries that are still on their way.
    let settles_of_all = ledger.external_events().filter_map(|(_, event)| match event.kind {
        EventKind::Settle { channel, tag: 0, settle } if covers_all(settle) => Some(channel),
        _ => None,
    });
    let settling_all = settles_of_all.collect::<BTreeSet<_>>();
    for consumer in evidence.consumers.iter().filter(|it| it.no_ack || settling_all.contains(&it.channel)) {
        let chance = BlindSpot { range: until_released(consumer.subscribed, consumer.channel), deliveries_max: None };
        queues[consumer.queue.0 as usize].lost_without_acks.push(chance);
    }
}

fn covers_all(settle: Settle) -> bool {
    matches!(settle, Settle::Ack { multiple: true } | Settle::Nack { multiple: true, requeue: false })
}

fn add_drain(ledger: &Ledger<'_>, queues: &mut [ObservedQueue]) {
    let Ok(proof) = &*ledger.drain_evidence() else { return };
    let ended = ledger.time(proof.at);
    let last_look = ledger.time(proof.began);

    let mut read_by = BTreeMap::new();
    let mut emptied: BTreeMap<QueueId, Nanos> = BTreeMap::new();
    let began = ledger.drain_began.unwrap_or(proof.at);
    for event in &ledger.history.events[began..] {
        match &event.kind {
            EventKind::Subscribe { channel, queue, .. } | EventKind::Get { channel, queue, .. } => {
                read_by.insert(*channel, *queue);
            }
            EventKind::Deliver { queue, .. } | EventKind::GetReply { queue, delivery: Some(_), .. } => {
                emptied.remove(queue);
            }
            EventKind::GetReply { queue, delivery: None, .. } => _ = emptied.entry(*queue).or_insert(event.at),
            EventKind::ChannelLost { channel, reason } if CloseReason::parse(reason) == CloseReason::FoundEmpty => {
                if let Some(queue) = read_by.get(channel) {
                    emptied.entry(*queue).or_insert(event.at);
                }
            }
            _ => {}
        }
    }

    // A history that does not show these requests has a drain that found the queues empty at its start.
    for (id, queue) in (0..).map(QueueId).zip(queues) {
        let emptied = emptied.get(&id).copied().unwrap_or_else(|| ledger.time(began));
        queue.drain = Some(DrainTimes { emptied, last_look, ended });
    }
}
