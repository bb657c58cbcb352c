//! `stream-readers`: each consumer of a stream gets all of its messages, in order and in time.
//!
//! The final drain reads each stream once, and its deliveries are the stream's content. The invariants of queues judge
//! that content: for them, a stream is a queue that only the drain reads. This module compares the other readers with
//! it. Offsets alone cannot show a gap, because RabbitMQ also gives offsets to its own records.
//!
//! After a loss that `may-lose-unsynced` allows, the stream uses the lost offsets again. A consumer that had read them
//! skips the new messages, which is reported as not recoverable.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, ClientId, EventKind, History, MessageId, QueueId, nanos};
use ferret_record::{ByWord, InvariantResult};

use crate::{
    CheckConfig,
    analysis::{
        ledger::{Ledger, Position},
        verdict::{Judgement, Witness, seconds},
    },
    queues::drained::conclusive_drain,
};

/// The name of the result.
pub const STREAM_READERS: &str = "stream-readers";

const GUARANTEE: &str = "each consumer of a stream gets all of its messages, in order and in time";

/// One subscription to a stream.
struct Reading {
    channel: ChannelId,
    queue: QueueId,
    from: Option<u64>,
    is_final: bool,
    began: Position,
    /// When the client cancelled the subscription or lost its channel.
    ended: Option<Position>,
    entries: Vec<Entry>,
}

/// A delivery from a stream.
#[derive(Clone, Copy)]
struct Entry {
    received: Position,
    /// `None` if the delivery had no `x-stream-offset`.
    offset: Option<u64>,
    message: Option<MessageId>,
}

impl Entry {
    fn is_same_as(&self, other: &Self) -> bool {
        self.offset == other.offset && self.message == other.message
    }
}

/// Returns the history without the deliveries and acks of the streams' consumers, or `None` if it has none.
pub(crate) fn without_readers(history: &History) -> Option<History> {
    let mut readers = BTreeSet::new();
    for event in &history.events {
        if let EventKind::StreamRead { channel, is_final: false, .. } = event.kind {
            readers.insert(channel);
        }
    }
    if readers.is_empty() {
        return None;
    }

    let mut reduced = history.clone();
    reduced.events.retain(|event| match &event.kind {
        EventKind::Subscribe { channel, .. }
        | EventKind::Subscribed { channel, .. }
        | EventKind::Deliver { channel, .. }
        | EventKind::CameDead { channel, .. }
        | EventKind::Settle { channel, .. }
        | EventKind::Cancel { channel, .. }
        | EventKind::Unsubscribed { channel, .. } => !readers.contains(channel),
        _ => true,
    });
    Some(reduced)
}

pub fn check_stream_readers(history: &History, config: &CheckConfig) -> InvariantResult {
    let ledger = Ledger::new(history);
    let judgement = judge(&ledger, nanos(config.liveness_bound));
    let result = InvariantResult::holding(STREAM_READERS, GUARANTEE, judgement.checked(), "deliveries");
    judgement.applied_to(result, "a consumer did not get the messages of its stream".to_owned(), &ledger)
}

fn judge(ledger: &Ledger<'_>, bound: u64) -> Judgement {
    let (drained, readings): (Vec<_>, Vec<_>) = readings(ledger).into_iter().partition(|reading| reading.is_final);
    let checked = readings.iter().map(|reading| reading.entries.len() as u64).sum();
    if let Err(reason) = conclusive_drain(ledger) {
        return Judgement::undecided(checked, format!("the content of the streams is not known: {reason}"));
    }

    let mut contents: BTreeMap<QueueId, Vec<Entry>> = BTreeMap::new();
    for reading in drained {
        contents.entry(reading.queue).or_default().extend(reading.entries);
    }

    // A stream that has lost its end uses those offsets again, so a client that had read them is ahead of it.
    let mut ahead: BTreeSet<ClientId> = BTreeSet::new();
    for reading in &readings {
        let client = ledger.channels[&reading.channel].client;
        let content = contents.get(&reading.queue).map_or(&[][..], Vec::as_slice);
        let reader = Reader { ledger, reading, content };
        if reader.has_read_lost_entry() {
            ahead.insert(client);
        }
        if ahead.contains(&client) {
            continue;
        }
        if let Some(witness) = reader.find_wrong_entry().or_else(|| reader.find_stall(bound)) {
            return Judgement::violated(checked, witness);
        }
    }

    if ahead.is_empty() {
        return Judgement::holds_with(checked, None);
    }
    let names: Vec<String> = ahead.iter().map(|client| ledger.client_name(client.0).to_string()).collect();
    let evidence = format!(
        "{} had read messages that a power loss destroyed. The stream uses their offsets again, so a consumer that \
         continues from its last offset skips new messages",
        names.join(", ")
    );
    Judgement::not_recoverable(checked, ByWord::DocumentedLoss.because(evidence))
}

fn readings(ledger: &Ledger<'_>) -> Vec<Reading> {
    let mut readings: Vec<Reading> = Vec::new();
    let mut requested = BTreeMap::new();
    let mut latest: BTreeMap<ChannelId, usize> = BTreeMap::new();
    for (at, event) in ledger.external_events() {
        match event.kind {
            EventKind::StreamRead { channel, from, is_final } => _ = requested.insert(channel, (from, is_final)),
            EventKind::Subscribe { channel, queue, .. } => {
                let Some((from, is_final)) = requested.remove(&channel) else { continue };
                latest.insert(channel, readings.len());
                readings.push(Reading { channel, queue, from, is_final, began: at, ended: None, entries: Vec::new() });
            }
            EventKind::Deliver { channel, delivery, .. } => {
                let Some(&index) = latest.get(&channel) else { continue };
                readings[index].entries.push(Entry { received: at, offset: None, message: delivery.message });
            }
            EventKind::StreamOffset { channel, offset } => {
                if let Some(entry) = latest.get(&channel).and_then(|index| readings[*index].entries.last_mut()) {
                    entry.offset = Some(offset);
                }
            }
            EventKind::Cancel { channel, .. } | EventKind::ChannelLost { channel, .. } => {
                let Some(&index) = latest.get(&channel) else { continue };
                readings[index].ended.get_or_insert(at);
            }
            _ => {}
        }
    }
    readings
}

/// Compares one subscription with the content of its stream.
struct Reader<'a, 'h> {
    ledger: &'a Ledger<'h>,
    reading: &'a Reading,
    content: &'a [Entry],
}

impl Reader<'_, '_> {
    /// Returns the entries that the subscription must get, in order.
    fn owed(&self) -> &[Entry] {
        &self.content[self.content.partition_point(|entry| entry.offset < self.reading.from)..]
    }

    fn is_in_content(&self, entry: &Entry) -> bool {
        let index = self.content.partition_point(|stored| stored.offset < entry.offset);
        self.content.get(index).is_some_and(|stored| stored.is_same_as(entry))
    }

    fn has_read_lost_entry(&self) -> bool {
        self.reading.entries.iter().filter(|entry| !self.is_in_content(entry)).any(|entry| {
            let attempt = entry.message.and_then(|id| self.ledger.copy_in(id, self.reading.queue));
            attempt.is_some_and(|attempt| self.ledger.unsynced_loss_of(attempt).is_some())
        })
    }

    fn find_wrong_entry(&self) -> Option<Witness> {
        let entries = &self.reading.entries;
        let owed = self.owed();
        let index =
            (0..entries.len()).find(|index| owed.get(*index).is_none_or(|it| !it.is_same_as(&entries[*index])))?;
        let entry = &entries[index];

        let skipped = owed.partition_point(|it| it.offset < entry.offset).saturating_sub(index);
        let problem = if !self.is_in_content(entry) {
            "the final drain did not find that message at that offset".to_owned()
        } else if skipped > 0 {
            format!("it had not got the {skipped} before it, from {}", self.describe(&owed[index]))
        } else {
            "it was already past that offset".to_owned()
        };

        let explanation = format!(
            "{} received {} from {} at {}, but {problem}",
            self.ledger.client(self.reading.channel),
            self.describe(entry),
            self.ledger.queue(self.reading.queue),
            self.ledger.clock(entry.received)
        );
        let previous = index.checked_sub(1).map(|previous| entries[previous].received);
        let events = [self.reading.began, entry.received].into_iter().chain(previous).collect();
        Some(Witness::new(explanation, events))
    }

    /// Finds a confirmed message that did not arrive within `bound` without a fault, although the client had acked all
    /// earlier ones. The subscription must have no wrong entry.
    fn find_stall(&self, bound: u64) -> Option<Witness> {
        let Self { ledger, reading, .. } = self;
        if ledger.is_reader_held(reading.queue, reading.channel) {
            return None;
        }

        let evidence = ledger.evidence();
        let end = reading.ended.unwrap_or(ledger.history.events.len() - 1);

        let mut has_credit = reading.began;
        for (index, owed) in self.owed().iter().enumerate() {
            let received = reading.entries.get(index).map(|entry| entry.received);
            let attempt = owed.message.and_then(|id| ledger.copy_in(id, reading.queue));
            let confirmed = attempt.and_then(|attempt| attempt.confirmed());
            if let Some(confirmed) = confirmed {
                let since = confirmed.max(has_credit);
                let waited_until = received.unwrap_or(end);
                if evidence.disturbances.deadline(ledger.time(since).0, bound) < ledger.time(waited_until).0 {
                    return Some(self.stall(owed, vec![reading.began, confirmed, since, waited_until], bound));
                }
            }

            match received {
                Some(received) => {
                    let receipt = ledger.receipts.partition_point(|receipt| receipt.received < received);
                    has_credit = has_credit.max(evidence.holds[receipt].settled()?);
                }
                // Later messages were confirmed later.
                None if confirmed.is_some() => return None,
                None => {}
            }
        }
        None
    }

    fn stall(&self, owed: &Entry, events: Vec<Position>, bound: u64) -> Witness {
        let explanation = format!(
            "{} had acked all its deliveries from {}, and did not get the confirmed {} within {} without a fault",
            self.ledger.client(self.reading.channel),
            self.ledger.queue(self.reading.queue),
            self.describe(owed),
            seconds(bound)
        );
        Witness::new(explanation, events)
    }

    fn describe(&self, entry: &Entry) -> String {
        let message = entry.message.map_or("an unreadable message".to_owned(), |id| self.ledger.message(id));
        match entry.offset {
            Some(offset) => format!("{message} (offset {offset})"),
            None => format!("{message} (without an offset)"),
        }
    }
}
