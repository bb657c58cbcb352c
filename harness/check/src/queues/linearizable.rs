//! `queue-linearizable`: publishes and first removals are linearizable as one FIFO queue, as decided by [`fifo`].
//!
//! Operations become intervals of history positions as follows:
//! - A publish lasts from its sending to its confirm or first receipt, whichever is earlier. A publish that was neither
//!   confirmed nor delivered is omitted, because it may not have happened.
//! - A first removal lasts from the earliest possible dispatch ([`Receipt::dispatched_after`]) to the first receipt. It
//!   starts at the publish instead if only redeliveries arrived (the first delivery was lost), or if a channel had
//!   declined the message.
//! - A confirmed but undelivered message may have been removed at any time after a removal became possible, for example
//!   by a TTL, a purge or a delete (see `topology`). If none was possible, it was never removed.
//! - A confirmed but undelivered message that may have been unroutable, or whose loss is allowed, is omitted.
//! - A `basic.get` answered with `get-empty` is an empty removal. A message counts as present only from the end of its
//!   publish to the start of its first removal, because another consumer may hold it after a requeue.

use std::cell::OnceCell;

use ferret_events::QueueId;

use crate::{
    analysis::{
        ledger::{Attempt, Ledger, Position, Receipt},
        topology::definitely_enqueued,
        verdict::{Judgement, Witness},
    },
    fifo::{self, Interval, Operation, Pattern},
};

pub(crate) fn queue_linearizable(ledger: &Ledger<'_>) -> Judgement {
    let mut partitions: Vec<Partition> = Vec::new();
    // Priority queues are not FIFO.
    let is_fifo = |queue| !ledger.is_ordered_by_priority(queue);
    // Skip delayed messages, because the time at which they are enqueued is unknown.
    let attempts = ledger.attempts.iter().filter(|attempt| attempt.delay.is_none());
    for attempt in attempts.filter(|attempt| is_fifo(attempt.queue)) {
        partition(&mut partitions, attempt.queue).attempts.push(attempt);
    }
    for get in ledger.gets.iter().filter(|get| is_fifo(get.queue)) {
        if let Some((replied, true)) = get.reply {
            let interval = Interval { start: get.sent as u64, end: replied as u64, operation: Operation::Empty };
            partition(&mut partitions, get.queue).intervals.push(interval);
        }
    }
    let mut checked = 0;
    for mut partition in partitions {
        for (value, attempt) in std::mem::take(&mut partition.attempts).into_iter().enumerate() {
            partition.add(value as u64, attempt, ledger);
        }
        checked += partition.intervals.len() as u64;
        if let fifo::Verdict::Violated(pattern) = fifo::check(&partition.intervals) {
            return Judgement::violated(checked, build_witness(ledger, &partition, &pattern));
        }
    }
    Judgement::holds(checked)
}

struct Partition<'l> {
    queue: QueueId,
    /// The result of [`unobserved_removals_from`], which is needed only if a message was never received.
    unobserved_removals_from: OnceCell<Option<Position>>,
    attempts: Vec<&'l Attempt>,
    intervals: Vec<Interval>,
}

/// Returns the position from which messages may have left `queue` without a client receiving them, or `None` if that is
/// impossible.
pub fn unobserved_removals_from(ledger: &Ledger<'_>, queue: QueueId) -> Option<Position> {
    if ledger.history.conditions.doubted_queues.contains_key(&queue) || ledger.may_drop_undelivered(queue) {
        return Some(0);
    }
    let subscribed = ledger.subscriptions.iter().find(|s| s.queue == queue).map(|s| s.at);
    let unanswered = ledger.gets.iter().find(|get| get.queue == queue && get.reply.is_none()).map(|get| get.sent);
    [subscribed, unanswered, ledger.topology.first_removal(queue), ledger.first_shovel_from(queue)]
        .into_iter()
        .flatten()
        .min()
}

fn partition<'a, 'l>(partitions: &'a mut Vec<Partition<'l>>, queue: QueueId) -> &'a mut Partition<'l> {
    let index = partitions.iter().position(|partition| partition.queue == queue).unwrap_or_else(|| {
        partitions.push(Partition {
            queue,
            unobserved_removals_from: OnceCell::new(),
            attempts: Vec::new(),
            intervals: Vec::new(),
        });
        partitions.len() - 1
    });
    &mut partitions[index]
}

impl Partition<'_> {
    fn add(&mut self, value: u64, attempt: &Attempt, ledger: &Ledger<'_>) {
        // Skip dead letters, which can be enqueued at any time and more than once.
        let here =
            || ledger.receipts_of(attempt).filter(|receipt| receipt.queue == attempt.queue && receipt.is_direct());
        let first: Option<&Receipt> = here().next();
        let confirmed = attempt.confirmed();
        let Some(proven) = confirmed.into_iter().chain(first.map(|receipt| receipt.received)).min() else { return };
        let may_be_absent = || {
            !definitely_enqueued(ledger, attempt, proven)
                || ledger.unsynced_loss_of(attempt).is_some()
                || ledger.is_lost_by_accepted_bug(attempt)
        };
        if first.is_none() && may_be_absent() {
            return;
        }
        let published = attempt.published;
        self.push(published, proven, Operation::Add(value));
        match first {
            Some(first) => {
                let declined = attempt.receipts.iter().any(|index| ledger.declined().contains_key(&(*index as usize)));
                let fresh = here().find(|receipt| receipt.is_fresh()).filter(|_| !declined);
                let from = fresh.map_or(published, |receipt| receipt.dispatched_after);
                self.push(from.min(first.received), first.received, Operation::Remove(value));
            }
            None => {
                let from = self.unobserved_removals_from.get_or_init(|| unobserved_removals_from(ledger, self.queue));
                if let Some(unobserved_from) = *from {
                    self.push(published.max(unobserved_from), Position::MAX, Operation::Remove(value));
                }
            }
        }
    }

    fn push(&mut self, start: Position, end: Position, operation: Operation) {
        self.intervals.push(Interval { start: start as u64, end: end as u64, operation });
    }
}

fn build_witness(ledger: &Ledger<'_>, partition: &Partition<'_>, pattern: &Pattern) -> Witness {
    let queue = ledger.queue(partition.queue);
    let mut events = Vec::new();
    // The bounds of an interval are event positions, except for `Position::MAX`, which means "never".
    let mut span = |index: usize| {
        let interval = partition.intervals[index];
        events
            .extend([interval.start, interval.end].iter().map(|&at| at as Position).filter(|&at| at != Position::MAX));
        interval
    };
    let name = |interval: Interval| {
        let published = partition.publish_of(interval);
        published
            .and_then(|at| ledger.attempts.binary_search_by_key(&at, |attempt| attempt.published).ok())
            .map_or("a message".to_owned(), |index| ledger.message(ledger.attempts[index].id))
    };
    let clock = |at: u64| ledger.clock(at as Position);
    let explanation = match *pattern {
        Pattern::Overtaken { earlier_add, earlier_remove, later_add, later_remove } => {
            let earlier = span(earlier_add);
            let later = span(later_add);
            let taken = span(later_remove);
            let then = match earlier_remove.map(&mut span) {
                Some(removed) if removed.end != u64::MAX => {
                    format!("could not have been taken before {}", clock(removed.start))
                }
                _ => "was still there".to_owned(),
            };
            format!(
                "{} was in {queue} by {}, before {} was published at {}; the second was taken by {}, when the first {then}",
                name(earlier),
                clock(earlier.end),
                name(later),
                clock(later.start),
                clock(taken.end)
            )
        }
        Pattern::NotEmpty { empty, ref chain } => {
            let asked = span(empty);
            let names: Vec<String> = chain.iter().take(5).map(|&add| name(span(add))).collect();
            let more = if chain.len() > names.len() { ", …" } else { "" };
            format!(
                "{queue} was reported empty between {} and {}, but all that time it held {}{more}",
                clock(asked.start),
                clock(asked.end),
                names.join(", then ")
            )
        }
        Pattern::RemovedBeforeAdded { add, remove } => {
            let added = span(add);
            let removed = span(remove);
            format!(
                "{} was taken from {queue} at {}, before it was published at {}",
                name(added),
                clock(removed.end),
                clock(added.start)
            )
        }
        Pattern::AddedTwice { first, second } | Pattern::RemovedTwice { first, second } => {
            format!("{} passed through {queue} twice", name(span(first).max_start(span(second))))
        }
        Pattern::NeverAdded { remove } => format!("{} was never in {queue}", name(span(remove))),
    };
    Witness::new(explanation, events)
}

impl Partition<'_> {
    /// Returns the position at which the interval's message was published.
    fn publish_of(&self, interval: Interval) -> Option<Position> {
        match interval.operation {
            Operation::Add(_) => Some(interval.start as Position),
            Operation::Remove(value) => self
                .intervals
                .iter()
                .find(|other| other.operation == Operation::Add(value))
                .map(|add| add.start as Position),
            Operation::Empty => None,
        }
    }
}

impl Interval {
    fn max_start(self, other: Self) -> Self {
        if other.start > self.start { other } else { self }
    }
}
