//! The messages that a queue enqueued and no client received.
//!
//! A log identifies messages only by number. A message that was purged, dropped or sent to a vanished no-ack consumer
//! is one of these. Each can stand for one missing message that entered the queue at that time.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{MessageId, QueueId};
use warren_collections::CollectTree;
use warren_platform::{GroupId, Observation};

use super::ledger::{Ledger, Position};

/// The queue, the position of the enqueue and the number of each message.
pub(crate) struct Unreceived(BTreeSet<(QueueId, Position, u64)>);

impl Unreceived {
    /// Returns `None` unless every log is complete.
    pub(crate) fn of(ledger: &Ledger<'_>, received: &BTreeMap<(GroupId, u64), MessageId>) -> Option<Self> {
        let mut messages = BTreeSet::new();
        for (group, log) in &ledger.applied_log().queues {
            let is_complete = log.from_start && log.incomplete.is_none() && ledger.history.forgotten.events == 0;
            if !is_complete {
                return None;
            }
            let Some(queue) = ledger.queue_of_group(*group) else { continue };
            let mut next = 1;
            for effect in &log.effects {
                if let Observation::Enqueued { last, .. } = *effect.observation {
                    let new = (next..=last).filter(|number| !received.contains_key(&(*group, *number)));
                    messages.extend(new.map(|number| (queue, effect.at, number)));
                    next = last + 1;
                }
            }
        }
        Some(Self(messages))
    }

    /// Returns only the messages that their queue dropped, lost to a purge or delete, or sent to a no-ack client.
    ///
    /// It reads the reports of all replicas, so that it also works if their logs have diverged.
    pub(crate) fn removed(ledger: &Ledger<'_>) -> Self {
        let received = ledger.message_ids_by_number();
        let no_ack_consumers = ledger.subscriptions.iter().filter(|it| it.no_ack).map(|it| it.queue);
        let no_ack_gets = ledger.gets.iter().filter(|it| it.no_ack).map(|it| it.queue);
        let read_without_acks: BTreeSet<QueueId> = no_ack_consumers.chain(no_ack_gets).collect_set();

        let mut messages = BTreeSet::new();
        let mut redeclared = BTreeSet::new();
        for (group, reports) in Reports::by_group(ledger).into_iter().rev() {
            let Some(queue) = ledger.queue_of_group(group) else { continue };
            let has_successor = !redeclared.insert(queue);
            let is_deleted = has_successor || ledger.is_deleted(group);

            let is_removed = |number: u64| match reports.settled.get(&number) {
                _ if reports.given_up.contains(&number) => true,
                Some(_) if read_without_acks.contains(&queue) && reports.assigned.contains(&number) => true,
                Some(&at) => ledger.topology.may_remove_between(ledger, queue, at, at),
                None => is_deleted,
            };

            let mut previous = 0;
            for &(last, at) in &reports.enqueued {
                for number in ledger.history.forgotten.retained_numbers(group, previous, last) {
                    if !received.contains_key(&(group, number)) && is_removed(number) {
                        messages.insert((queue, at, number));
                    }
                }
                previous = last;
            }
        }
        Self(messages)
    }

    /// Removes the earliest message that `queue` enqueued from `from` to `to`. Returns false if there is none.
    ///
    /// Calls in ascending order of `to` match as many messages as possible.
    pub(crate) fn take(&mut self, queue: QueueId, from: Position, to: Position) -> bool {
        let earliest = self.0.range((queue, from, 0)..=(queue, to.max(from), u64::MAX)).next().copied();
        earliest.is_some_and(|message| self.0.remove(&message))
    }
}

/// The first reports of what happened to the messages of one queue.
#[derive(Default)]
struct Reports {
    /// The highest number so far, at each position where it rose.
    enqueued: Vec<(u64, Position)>,
    assigned: BTreeSet<u64>,
    given_up: BTreeSet<u64>,
    settled: BTreeMap<u64, Position>,
}

impl Reports {
    fn by_group(ledger: &Ledger<'_>) -> BTreeMap<GroupId, Self> {
        let mut groups: BTreeMap<GroupId, Self> = BTreeMap::new();
        for (at, _, observation) in ledger.observations() {
            match *observation {
                Observation::Enqueued { group, last } => groups.entry(group).or_default().reach(last, at),
                Observation::Assigned { group, message, .. } => {
                    groups.entry(group).or_default().assigned.insert(message);
                }
                Observation::GivenUp { group, message, .. } => {
                    let reports = groups.entry(group).or_default();
                    // Pruning may have removed the report of its enqueue.
                    reports.reach(message, at);
                    reports.given_up.insert(message);
                }
                Observation::Settled { group, message } => {
                    let reports = groups.entry(group).or_default();
                    reports.reach(message, at);
                    reports.settled.entry(message).or_insert(at);
                }
                _ => {}
            }
        }
        groups
    }

    fn reach(&mut self, number: u64, at: Position) {
        if self.enqueued.last().is_none_or(|(last, _)| *last < number) {
            self.enqueued.push((number, at));
        }
    }
}
