//! Reads from the logs of Warren's queues how each message has left them.
//!
//! A log names a message by its number. A delivery links the two, and the simulation records the link for the other
//! messages. Histories of earlier versions lack that record, so there a removal is matched by the time of its enqueue.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ClientId, MessageId, QueueId};
use warren_platform::{GroupId, Observation, Reason};

use super::AccountedCopy;
use crate::{
    analysis::{
        ledger::{Attempt, Ledger, Position},
        queue_rules::discard_of,
    },
    fates::{LoggedEnds, Outcome},
};

/// How long Warren's delete of a queue waits for its pending dead letters, in nanoseconds.
const DELETE_TIMEOUT_NS: u64 = 5_000_000_000;

#[derive(Default)]
pub(super) struct QueueLogs {
    ends: BTreeMap<(MessageId, QueueId), LoggedEnds>,
    /// How many dead letters of each message a queue has let go of.
    forwarded: BTreeMap<(MessageId, QueueId), usize>,
    /// For each queue, the latest enqueue of a message that has left without an ack and has no known name.
    last_nameless: BTreeMap<QueueId, Position>,
    /// The missing messages that can be those.
    matched_by_time: BTreeSet<(MessageId, QueueId)>,
    /// Whether a queue or a delayed exchange still had a message or a dead letter when the drain ended.
    pub(super) has_messages_left: bool,
}

impl QueueLogs {
    /// It reads the reports of all replicas, so that it also works if their logs have diverged.
    pub(super) fn of(ledger: &Ledger<'_>) -> Self {
        let names = Names::of(ledger);
        let letter_targets =
            ledger.history.rules.iter().flat_map(|rules| rules.letter_queues()).collect::<BTreeSet<_>>();

        let drained = ledger.drain_evidence().as_ref().as_ref().map_or(ledger.history.events.len(), |proof| proof.at);

        let mut logs = Self::default();
        let mut nameless = BTreeSet::new();
        let mut redeclared = BTreeSet::new();
        for (group, reports) in ReplicaReports::by_group(ledger, &names).into_iter().rev() {
            let has_successor = !redeclared.insert(ledger.group(group));
            let is_deleted = has_successor || ledger.is_deleted(group);
            logs.has_messages_left |= !is_deleted && reports.has_messages_at(ledger, &names, group, drained);

            let Some(queue) = ledger.queue_of_group(group) else { continue };
            let log = GroupLog::new(ledger, queue, &reports, is_deleted);

            let mut previous = 0;
            for &(last, enqueued) in &reports.enqueued {
                for number in ledger.history.forgotten.retained_numbers(group, previous, last) {
                    let mut messages = names.messages(group, number).peekable();
                    if messages.peek().is_none() && log.has_left_without_ack(Slot { number, reuses: 0 }) {
                        nameless.insert((queue, enqueued, number));
                    }

                    for (reuses, message) in messages.enumerate() {
                        let slot = Slot { number, reuses };
                        let ends = logs.ends.entry((message, queue)).or_default();
                        ends.was_routed = !letter_targets.contains(&queue);
                        log.add_end(slot, ends);

                        if reports.given_up.contains_key(&slot) && reports.settled.contains_key(&slot) {
                            *logs.forwarded.entry((message, queue)).or_default() += 1;
                        }
                    }
                }
                previous = last;
            }
        }

        logs.last_nameless =
            nameless.iter().map(|(queue, enqueued, _)| (*queue, *enqueued)).collect::<BTreeMap<_, _>>();
        logs.match_by_time(ledger, nameless);
        logs
    }

    /// Gives each missing message one of the nameless ones that was enqueued between its publish and its confirm.
    fn match_by_time(&mut self, ledger: &Ledger<'_>, mut nameless: BTreeSet<(QueueId, Position, u64)>) {
        let mut missing = Vec::new();
        for attempt in &ledger.attempts {
            let is_unnamed = attempt.receipts.is_empty() && !self.ends.contains_key(&(attempt.id, attempt.queue));
            let Some(confirmed) = attempt.confirmed().filter(|_| is_unnamed) else { continue };

            // A delayed message is enqueued after its confirm, and pruning removes the entries that date an enqueue.
            let is_dated = attempt.delay.is_none() && !ledger.in_pruned_prefix(attempt.published);
            missing.push((if is_dated { confirmed } else { Position::MAX }, attempt));
        }

        // This order matches as many messages as possible.
        missing.sort_by_key(|(enqueued_by, _)| *enqueued_by);
        for (enqueued_by, attempt) in missing {
            let range = (attempt.queue, attempt.published, 0)..=(attempt.queue, enqueued_by, u64::MAX);
            if let Some(earliest) = nameless.range(range).next().copied() {
                nameless.remove(&earliest);
                self.matched_by_time.insert((attempt.id, attempt.queue));
            }
        }
    }

    /// Returns `None` if the message can be one of the nameless ones.
    pub(super) fn ends_of(&self, ledger: &Ledger<'_>, publish: &Attempt, queue: QueueId) -> Option<LoggedEnds> {
        let copy = ledger.copy_in(publish.id, queue);
        let may_be_nameless = if copy.is_some_and(|copy| copy.confirmed().is_some() && copy.receipts.is_empty()) {
            self.matched_by_time.contains(&(publish.id, queue))
        } else {
            self.last_nameless.get(&queue).is_some_and(|enqueued| *enqueued > publish.published)
        };
        if may_be_nameless {
            return None;
        }
        Some(self.ends.get(&(publish.id, queue)).cloned().unwrap_or_default())
    }
}

impl Ledger<'_> {
    /// Returns whether the log of `source` shows that it has let go of each dead letter that the account expects.
    pub(super) fn has_forwarded(&self, copy: &AccountedCopy<'_>, source: QueueId) -> bool {
        if !self.has_logs() {
            return false;
        }

        let logs = self.memoize(QueueLogs::of);
        let Some(&forwarded) = logs.forwarded.get(&(copy.attempt.id, source)) else { return false };
        let own = copy.account.entries.iter().filter(|entry| entry.queue == Some(source));
        let expected = own.filter(|entry| matches!(entry.outcome, Outcome::DeadLettered(_))).count();
        forwarded >= expected && !logs.ends[&(copy.attempt.id, source)].is_present
    }
}

/// One use of a number. After a bug or a lost disk, a queue can give out its latest numbers again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Slot {
    number: u64,
    /// How many messages have had the number before.
    reuses: usize,
}

/// The messages that have had each number, with the positions of their publishes.
struct Names(BTreeSet<(GroupId, u64, Position, MessageId)>);

impl Names {
    fn of(ledger: &Ledger<'_>) -> Self {
        let published =
            ledger.attempts.iter().map(|attempt| (attempt.id, attempt.published)).collect::<BTreeMap<_, _>>();
        let recorded = ledger.history.conditions.unreceived.iter().map(|it| ((it.group, it.number), it.message));

        let mut names = BTreeSet::new();
        for ((group, number), message) in recorded.chain(ledger.message_ids_by_number()) {
            // Pruning removes the oldest publishes.
            names.insert((group, number, published.get(&message).copied().unwrap_or(0), message));
        }
        Self(names)
    }

    fn uses(&self, group: GroupId, number: u64) -> impl Iterator<Item = (Position, MessageId)> {
        let first = MessageId { publisher: ClientId(0), sequence: 0, attempt: 0 };
        let later = self.0.range((group, number, 0, first)..);
        later.take_while(move |it| (it.0, it.1) == (group, number)).map(|(_, _, at, message)| (*at, *message))
    }

    fn messages(&self, group: GroupId, number: u64) -> impl Iterator<Item = MessageId> {
        self.uses(group, number).map(|(_, message)| message)
    }

    /// Returns the use of the number that a report at `at` is about.
    fn slot(&self, group: GroupId, number: u64, at: Position) -> Slot {
        let reuses = self.uses(group, number).skip(1).take_while(|(published, _)| *published < at).count();
        Slot { number, reuses }
    }
}

/// The log of one queue, from its declaration to its deletion.
struct GroupLog<'a, 'h> {
    ledger: &'a Ledger<'h>,
    queue: QueueId,
    reports: &'a ReplicaReports,
    is_deleted: bool,
    is_read_without_acks: bool,
    /// The request and the reply of each purge or delete that can have removed messages.
    removals: Vec<(Position, Position)>,
}

impl<'a, 'h> GroupLog<'a, 'h> {
    fn new(ledger: &'a Ledger<'h>, queue: QueueId, reports: &'a ReplicaReports, is_deleted: bool) -> Self {
        let removals = ledger.topology.possible_removals(ledger, queue).into_iter().filter(|it| !it.if_empty);
        Self {
            ledger,
            queue,
            reports,
            is_deleted,
            is_read_without_acks: !ledger.traffic().observed.queues[queue.0 as usize].lost_without_acks.is_empty(),
            removals: removals.map(|removal| (removal.sent, removal.answered)).collect(),
        }
    }

    fn add_end(&self, slot: Slot, ends: &mut LoggedEnds) {
        ends.dispatched += usize::from(self.reports.assigned.contains(&slot.number));

        let settled = self.reports.settled.get(&slot);
        match (self.reports.given_up.get(&slot), settled) {
            (Some(&(reason, at)), _) => {
                ends.discards.push(discard_of(reason));
                ends.was_removed |= self.may_delete_dead_letter(at, settled.is_some());
            }
            (None, Some(&at)) => {
                ends.was_taken |= self.is_read_without_acks && self.reports.assigned.contains(&slot.number);
                ends.was_removed |= self.removals.iter().any(|(sent, answered)| (*sent..*answered).contains(&at));
            }
            (None, None) if self.is_deleted => ends.was_removed = true,
            (None, None) => ends.is_present = true,
        }
    }

    fn has_left_without_ack(&self, slot: Slot) -> bool {
        let mut ends = LoggedEnds::default();
        self.add_end(slot, &mut ends);
        !ends.discards.is_empty() || ends.was_removed || ends.was_taken
    }

    /// Returns whether the queue's delete may have destroyed a message that it had dead-lettered at `at`.
    fn may_delete_dead_letter(&self, at: Position, was_forwarded: bool) -> bool {
        // A consumer can still reject a message after the delete.
        if self.reports.ended.is_some_and(|ended| ended < at) {
            return true;
        }
        if was_forwarded || !self.is_deleted {
            return false;
        }

        // The delete waits only for a limited time, which a fault or a full target can use up.
        let since = self.ledger.time(at).0;
        let has_fault = self.ledger.fault_intervals().any_fault(since, since.saturating_add(DELETE_TIMEOUT_NS));
        let mut targets = self.ledger.rules(self.queue).letter_queues();
        has_fault || targets.any(|target| self.ledger.rules(target).refuses && self.ledger.may_be_full(target))
    }
}

/// The first reports of what happened to the messages of one queue.
#[derive(Default)]
struct ReplicaReports {
    /// The highest number so far, at each position where it rose.
    enqueued: Vec<(u64, Position)>,
    assigned: BTreeSet<u64>,
    given_up: BTreeMap<Slot, (Reason, Position)>,
    settled: BTreeMap<Slot, Position>,
    ended: Option<Position>,
}

impl ReplicaReports {
    fn by_group(ledger: &Ledger<'_>, names: &Names) -> BTreeMap<GroupId, Self> {
        let mut groups: BTreeMap<GroupId, Self> = BTreeMap::new();
        for (at, _, observation) in ledger.observations() {
            match *observation {
                Observation::Enqueued { group, last } => groups.entry(group).or_default().reach(last, at),
                Observation::Assigned { group, message, .. } => {
                    groups.entry(group).or_default().assigned.insert(message);
                }
                Observation::GivenUp { group, message, reason } => {
                    let reports = groups.entry(group).or_default();
                    // Pruning may have removed the report of its enqueue.
                    reports.reach(message, at);
                    reports.given_up.entry(names.slot(group, message, at)).or_insert((reason, at));
                }
                Observation::Settled { group, message } => {
                    let reports = groups.entry(group).or_default();
                    reports.reach(message, at);
                    reports.settled.entry(names.slot(group, message, at)).or_insert(at);
                }
                Observation::QueueEnded { group } => _ = groups.entry(group).or_default().ended.get_or_insert(at),
                _ => {}
            }
        }
        groups
    }

    fn has_messages_at(&self, ledger: &Ledger<'_>, names: &Names, group: GroupId, at: Position) -> bool {
        let last = self.enqueued.iter().rfind(|(_, enqueued)| *enqueued <= at).map_or(0, |(last, _)| *last);
        let mut numbers = ledger.history.forgotten.retained_numbers(group, 0, last);
        numbers.any(|number| self.settled.get(&names.slot(group, number, at)).is_none_or(|settled| *settled > at))
    }

    fn reach(&mut self, number: u64, at: Position) {
        if self.enqueued.last().is_none_or(|(last, _)| *last < number) {
            self.enqueued.push((number, at));
        }
    }
}
