//! The lifecycle of one message: its client events, the log entry that contained it, and its state changes in the
//! queue.
//!
//! An entry is identified by its index and term, so entries that two leaders created in one term are not distinguished.
//! For an undelivered message, the entry is inferred from the order of events or by elimination.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use ferret_check::{
    ledger::{Attempt, Position, Receipt},
    pairing::{self, AssignmentId},
};
use ferret_events::{EventKind, MessageId, Nanos, PublishOutcome, Settle};
use ferret_record::WitnessEvent;
use warren_platform::{GroupId, LogIndex, NodeId, Observation, Reason, Term};

use crate::explain::{
    MessageName,
    narrator::{Narrator, Received},
    replicas::Replica,
};

/// An entry appended more than this many nanoseconds after a confirm is not assumed to contain the confirmed message.
const APPEND_WINDOW_NS: u64 = 1_000_000_000;

/// The recorded lifecycle of one message.
pub struct Lifecycle {
    pub name: MessageName,
    pub queue: String,
    pub attempts: Vec<PublishAttempt>,
    /// The message's number in the queue, if known. This is the number of the first received copy. Confirmed attempts
    /// take precedence.
    pub number: Option<u64>,
    pub carrier: EntryLookup,
    /// The progress of the message's log entry on each node, in node order.
    pub replicas: Vec<Replica>,
    /// The client and queue events for this message, in time order.
    pub events: Vec<WitnessEvent>,
    pub deliveries: u64,
    /// When and why the queue dropped or dead-lettered the message.
    pub given_up: Option<(Nanos, Reason)>,
    /// When the queue removed the message, because it was acked or had reached the dead-letter queue.
    pub settled: Option<Nanos>,
    /// The time range from the first publish to the last of `events`.
    pub span: (Nanos, Nanos),
}

/// One attempt to publish a message.
pub struct PublishAttempt {
    pub at: Nanos,
    pub through: Option<NodeId>,
    pub outcome: Option<(PublishOutcome, Nanos)>,
}

/// The result of looking up the log entry that contained a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryLookup {
    Entry(Entry),
    /// The message was confirmed, but every entry appended since its publish is known to contain only other messages,
    /// or none.
    Nothing,
    /// The history does not identify the entry.
    Unknown,
}

/// An entry of a queue's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    pub group: GroupId,
    pub index: LogIndex,
    pub term: Term,
    /// Whether the entry was inferred from the time of the confirm instead of from the message's number.
    pub guessed: bool,
}

impl EntryLookup {
    pub fn entry(self) -> Option<Entry> {
        match self {
            Self::Entry(entry) => Some(entry),
            Self::Nothing | Self::Unknown => None,
        }
    }
}

/// An applied log entry and the numbers of the messages that it enqueued, as far as they are known.
pub(super) struct AppliedEntry {
    pub(super) index: LogIndex,
    pub(super) term: Term,
    numbers: RangeInclusive<u64>,
}

impl Narrator<'_> {
    /// Returns the lifecycle of the message `name`, which comes from [`Narrator::message`].
    pub(crate) fn life(&self, name: &MessageName) -> Lifecycle {
        let ledger = &self.ledger;
        let attempts: Vec<&Attempt> = ledger
            .attempts
            .iter()
            .filter(|attempt| (attempt.id.publisher, attempt.id.sequence) == (name.publisher, name.sequence))
            .collect();
        // An exchange may have routed the message to several queues. Prefer a queue that lost the message.
        let missing = |attempt: &&&Attempt| attempt.confirmed().is_some() && attempt.receipts.is_empty();
        let chosen_queue = attempts.iter().find(missing).or(attempts.first()).map(|attempt| attempt.queue);
        let attempts: Vec<&Attempt> = attempts
            .into_iter()
            .filter(|attempt| attempt.via_dead_letter || Some(attempt.queue) == chosen_queue)
            .collect();
        let sightings: Vec<&Receipt> = attempts.iter().flat_map(|attempt| ledger.receipts_of(attempt)).collect();
        let queue = attempts.first().map(|attempt| ledger.queue(attempt.queue)).unwrap_or_default();
        let mut given = sightings.iter().filter_map(|seen| Some(self.sent_delivery(seen)?.group));
        let group = given.find(|group| ledger.groups.get(group).is_some_and(|known| *known == queue)).or_else(|| {
            let confirmed = attempts.iter().find_map(|attempt| attempt.confirmed());
            self.group_of(&queue, confirmed.or(attempts.first().map(|attempt| attempt.published)))
        });
        // Each attempt may have enqueued a separate copy. Prefer confirmed attempts, because the broker guarantees only
        // those.
        let (confirmed, others): (Vec<&Attempt>, _) =
            attempts.iter().copied().partition(|attempt| attempt.confirmed().is_some());
        let number = confirmed.iter().chain(&others).flat_map(|attempt| ledger.receipts_of(attempt)).find_map(|seen| {
            let given = self.sent_delivery(seen)?;
            (Some(given.group) == group).then_some(given.message)
        });
        let carrier = match (group, number) {
            (Some(group), Some(number)) => {
                self.entry_of(group, number).map_or(EntryLookup::Unknown, EntryLookup::Entry)
            }
            // A client received the message, but its number in the queue is unknown.
            (Some(_), None) if !sightings.is_empty() => EntryLookup::Unknown,
            (Some(group), None) => {
                let carriers: Vec<EntryLookup> =
                    confirmed.iter().map(|attempt| self.infer_entry(group, attempt)).collect();
                let entry = carriers.iter().find(|carrier| carrier.entry().is_some());
                let common = carriers.first().filter(|first| carriers.iter().all(|one| one == *first));
                entry.or(common).copied().unwrap_or(EntryLookup::Unknown)
            }
            (None, _) => EntryLookup::Unknown,
        };
        let mut positions: Vec<Position> = Vec::new();
        for attempt in &attempts {
            positions.push(attempt.published);
            positions.extend(attempt.outcome.map(|(_, at)| at));
        }
        for seen in &sightings {
            positions.push(seen.received);
            positions.extend(self.settle_of(seen));
        }
        let mut given_up = None;
        let mut settled = None;
        if let Some(group) = group
            && let Some(number) = number
        {
            let facts = ledger.applied_log().queues.get(&group).map(|log| &log.effects[..]).unwrap_or_default();
            for fact in facts {
                match *fact.observation {
                    Observation::Settled { message, .. } if message == number => {
                        settled.get_or_insert(ledger.time(fact.at));
                        positions.push(fact.at);
                    }
                    Observation::GivenUp { message, reason, .. } if message == number => {
                        given_up.get_or_insert((ledger.time(fact.at), reason));
                        positions.push(fact.at);
                    }
                    Observation::Assigned { message, .. } | Observation::Requeued { message, .. }
                        if message == number =>
                    {
                        positions.push(fact.at);
                    }
                    _ => {}
                }
            }
        }
        positions.sort();
        positions.dedup();
        let first = positions.first().map_or(Nanos(0), |at| ledger.time(*at));
        let last = positions.last().map_or(first, |at| ledger.time(*at));
        Lifecycle {
            name: name.clone(),
            queue,
            // A publish that can be dead-lettered is recorded as one attempt per queue on its route. List it only once.
            attempts: attempts
                .chunk_by(|one, next| one.published == next.published)
                .map(|one| self.attempt(one[0]))
                .collect(),
            number,
            replicas: carrier.entry().map(|entry| self.replicas(entry, first)).unwrap_or_default(),
            carrier,
            events: positions.into_iter().map(|at| ledger.format_event(at)).collect(),
            deliveries: sightings.len() as u64,
            given_up,
            settled,
            span: (first, last),
        }
    }

    fn attempt(&self, attempt: &Attempt) -> PublishAttempt {
        let ledger = &self.ledger;
        // In stored runs of applications, `Unowed` precedes the answer that the publisher received.
        let received = |outcome, at: Position| match ledger
            .history
            .events
            .get(at..at + 2)
            .map(|pair| (&pair[0].kind, &pair[1].kind))
        {
            Some((EventKind::Unowed { .. }, EventKind::PublishOutcome { outcome, .. })) => *outcome,
            _ => outcome,
        };
        PublishAttempt {
            at: ledger.time(attempt.published),
            through: ledger.channels.get(&attempt.channel).map(|channel| channel.node),
            outcome: attempt.outcome.map(|(outcome, at)| (received(outcome, at), ledger.time(at))),
        }
    }

    /// Returns the node's record of a delivery that a client received, matched by channel and delivery tag.
    pub(super) fn sent_delivery(&self, seen: &Receipt) -> Option<&AssignmentId> {
        let pairs = self.pairs.get_or_init(|| pairing::broker_channels(&self.ledger));
        pairs.get(&seen.channel)?.sent.get(&seen.delivery.tag)
    }

    /// Returns the log entry that enqueued message `number`.
    fn entry_of(&self, group: GroupId, number: u64) -> Option<Entry> {
        let carried = self.entries(group).into_iter().find(|entry| entry.numbers.contains(&number))?;
        Some(Entry { group, index: carried.index, term: carried.term, guessed: false })
    }

    /// Returns the group's applied entries in log order, each with the message numbers that it assigned.
    pub(super) fn entries(&self, group: GroupId) -> Vec<AppliedEntry> {
        let Some(log) = self.ledger.applied_log().queues.get(&group) else { return Vec::new() };
        // If the recording starts mid-log, the message numbers assigned by its first entry are unknown.
        let mut before = log.from_start.then_some(0);
        let mut last = 0;
        let mut entries = Vec::new();
        for fact in &log.effects {
            match *fact.observation {
                Observation::Enqueued { last: number, .. } => last = number,
                Observation::Applied { index, term, .. } => {
                    entries.push(AppliedEntry { index, term, numbers: before.unwrap_or(last) + 1..=last });
                    if last > 0 {
                        before = Some(last);
                    }
                }
                _ => {}
            }
        }
        entries
    }

    /// Returns the name of the message with this number in its queue. Returns `None` unless clients received exactly
    /// one message under that number.
    pub(super) fn message_by_number(&self, group: GroupId, number: u64) -> Option<MessageName> {
        let mut names = self.received().get(&(group, number))?.iter();
        let &(publisher, sequence) = names.next()?;
        names.next().is_none().then(|| self.name(MessageId { publisher, sequence, attempt: 1 }))
    }

    /// Returns the names of the messages that a log entry enqueued and that a client received. If `term` is `None`, the
    /// result is empty unless all entries ever appended at `index` have the same term.
    pub(super) fn messages_in_entry(&self, group: GroupId, index: u64, term: Option<u64>) -> Vec<MessageName> {
        let appended_terms = self.ledger.observations().filter_map(|(_, _, observation)| match *observation {
            Observation::Appended { group: of, index: at, term, .. } if of == group && at.0 == index => Some(term),
            _ => None,
        });
        let terms: BTreeSet<Term> = appended_terms.collect();
        let term_matches = |entry: &AppliedEntry| match term {
            Some(term) => entry.term.0 == term,
            None => terms.len() == 1,
        };
        let entries = self.entries(group).into_iter().filter(|entry| entry.index.0 == index && term_matches(entry));
        entries.flat_map(|entry| entry.numbers).filter_map(|number| self.message_by_number(group, number)).collect()
    }

    /// Infers from the event order which log entry contained a message that was confirmed but never received.
    ///
    /// A correct node confirms a message after applying it. The best guess is therefore the last entry with new
    /// messages that the node applied before the confirm. If there is no such entry, the message was confirmed early or
    /// never applied, and the guess is the first entry that any node appended after the publish. Both guesses skip
    /// entries known to contain only other messages.
    fn infer_entry(&self, group: GroupId, attempt: &Attempt) -> EntryLookup {
        let ledger = &self.ledger;
        let Some(confirmed) = attempt.confirmed() else { return EntryLookup::Unknown };
        let Some(node) = ledger.channels.get(&attempt.channel).map(|channel| channel.node) else {
            return EntryLookup::Unknown;
        };
        let until = ledger.time(confirmed).0.saturating_add(APPEND_WINDOW_NS);
        let unrelated = self.unrelated_entries(group, attempt);
        let mut numbered = false;
        let mut applied = None;
        let mut appended = None;
        let mut late = false;
        for (at, by, observation) in ledger.observations() {
            if at < attempt.published {
                continue;
            }
            match *observation {
                Observation::Enqueued { group: of, .. } if by == node && of == group => numbered = true,
                Observation::Applied { group: of, index, term, .. }
                    if by == node
                        && of == group
                        && std::mem::take(&mut numbered)
                        && at < confirmed
                        && !unrelated.contains(&(index, term)) =>
                {
                    applied = Some(Entry { group, index, term, guessed: true });
                }
                Observation::Appended { group: of, index, term, .. }
                    if of == group && !unrelated.contains(&(index, term)) =>
                {
                    if ledger.time(at).0 <= until {
                        appended.get_or_insert(Entry { group, index, term, guessed: true });
                    } else {
                        late = true;
                    }
                }
                _ => {}
            }
        }
        match applied.or(appended) {
            Some(entry) => EntryLookup::Entry(entry),
            None if late => EntryLookup::Unknown,
            None => EntryLookup::Nothing,
        }
    }

    /// Returns the log entries that cannot have enqueued `attempt`:
    /// - entries appended before the publish;
    /// - applied entries whose messages were all received and are all other messages;
    /// - applied entries that enqueued nothing on any replica.
    ///
    /// An entry is identified by index and term. The last two cases require that the replicas agree on the state hash,
    /// because message numbers of diverged replicas are not comparable.
    fn unrelated_entries(&self, group: GroupId, attempt: &Attempt) -> BTreeSet<(LogIndex, Term)> {
        let message = (attempt.id.publisher, attempt.id.sequence);
        let received = self.received();
        let unrelated =
            |number: u64| received.get(&(group, number)).is_some_and(|messages| !messages.contains(&message));
        let mut others = BTreeSet::new();
        let mut numbering: BTreeSet<(LogIndex, Term)> = BTreeSet::new();
        let mut open: BTreeSet<NodeId> = BTreeSet::new();
        let mut states: BTreeMap<(LogIndex, Term), BTreeSet<u64>> = BTreeMap::new();
        for (at, node, observation) in self.ledger.observations() {
            match *observation {
                Observation::Appended { group: of, index, term, .. } if of == group && at < attempt.published => {
                    others.insert((index, term));
                }
                Observation::Enqueued { group: of, .. } if of == group => drop(open.insert(node)),
                Observation::Applied { group: of, index, term, state_hash, .. } if of == group => {
                    states.entry((index, term)).or_default().insert(state_hash);
                    if open.remove(&node) {
                        numbering.insert((index, term));
                    }
                }
                _ => {}
            }
        }
        let agreed =
            |entry: &AppliedEntry| states.get(&(entry.index, entry.term)).is_some_and(|states| states.len() == 1);
        let known = self.entries(group).into_iter().filter(agreed).filter(|entry| {
            let numbers_nothing = !numbering.contains(&(entry.index, entry.term));
            let numbers_only_others = || !entry.numbers.is_empty() && entry.numbers.clone().all(unrelated);
            numbers_nothing || numbers_only_others()
        });
        others.extend(known.map(|entry| (entry.index, entry.term)));
        others
    }

    /// Returns the received messages, indexed by queue and message number. Each key has one message unless replicas
    /// diverged.
    fn received(&self) -> &Received {
        self.received.get_or_init(|| {
            let ledger = &self.ledger;
            let mut received = Received::new();
            for attempt in &ledger.attempts {
                for given in ledger.receipts_of(attempt).filter_map(|seen| self.sent_delivery(seen)) {
                    let messages = received.entry((given.group, given.message)).or_default();
                    messages.insert((attempt.id.publisher, attempt.id.sequence));
                }
            }
            received
        })
    }

    /// Returns the position of the ack, nack or reject that the consumer sent for a delivery.
    pub(super) fn settle_of(&self, seen: &Receipt) -> Option<Position> {
        let events = &self.ledger.history.events[seen.received..];
        let settles = |kind: &EventKind| match *kind {
            EventKind::Settle { channel, tag, settle } if channel == seen.channel => match settle {
                Settle::Ack { multiple: true } | Settle::Nack { multiple: true, .. } => {
                    tag == 0 || tag >= seen.delivery.tag
                }
                _ => tag == seen.delivery.tag,
            },
            _ => false,
        };
        events.iter().position(|event| settles(&event.kind)).map(|offset| seen.received + offset)
    }
}
