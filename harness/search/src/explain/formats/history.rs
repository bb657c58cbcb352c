//! Exports the clients' queue operations in the JSON Lines format of `ferret judge`, one operation per line.
//!
//! The export models the run as `queue-linearizable` and `no-confirmed-loss` do. Each publish attempt enqueues a
//! distinct value, and the first removal of each message is a dequeue. Redeliveries are omitted, because another
//! consumer may hold a requeued message. `ferret judge` therefore rejects the export if and only if those checkers
//! reject the run.
//!
//! A confirmed message that was never received counts as still queued. If it may have been removed unobserved, the
//! export adds a dequeue with an unknown outcome.
//!
//! Times are virtual nanoseconds. Events with equal times are spaced one nanosecond apart to preserve their order.

use std::io::{self, Write};

use ferret_check::{
    absence_is_explained,
    ledger::{Attempt, Ledger, Position, Receipt},
    unobserved_removals_from,
};
use ferret_events::{History, PublishOutcome, QueueId};
use serde_json::{Value, json};

use crate::explain::narrator::Narrator;

/// Writes the history and returns the number of operations.
///
/// # Errors
/// Fails if writing to `out` fails.
pub fn write(out: &mut dyn Write, history: &History) -> io::Result<u64> {
    let ledger = Ledger::new(history);
    let mut lines = OperationWriter { out, ledger: &ledger, times: times(history), count: 0 };
    let excused = absence_is_explained(&ledger);
    for attempt in &ledger.attempts {
        lines.enqueue(attempt)?;
        let first = first_delivery(&ledger, attempt);
        let is_missing = attempt.confirmed().is_some() && first.is_none();
        if is_missing && excused(attempt) {
            lines.unobserved_dequeue(attempt)?;
        }
    }
    for sighting in &ledger.receipts {
        lines.dequeue(sighting)?;
    }
    for get in &ledger.gets {
        if let Some((replied, true)) = get.reply {
            lines.write(Operation {
                process: "a get",
                name: "dequeue",
                value: Value::Null,
                queue: get.queue,
                start: get.sent,
                end: Some(replied),
                note: "it was empty",
            })?;
        }
    }
    Ok(lines.count)
}

/// Writes one JSON line per recorded event, with its time, actor, description and raw data.
///
/// # Errors
/// Fails if writing to `out` fails.
pub fn write_events(out: &mut dyn Write, history: &History) -> io::Result<u64> {
    let narrator = Narrator::new(history);
    for (event, description) in history.events.iter().zip(narrator.events()) {
        let line = json!({ "at": event.at, "who": description.who, "what": description.what, "event": event.kind });
        writeln!(out, "{line}")?;
    }
    Ok(history.events.len() as u64)
}

/// Returns a strictly increasing timestamp for each event.
fn times(history: &History) -> Vec<u64> {
    let mut next = 0;
    let time = |at: u64| {
        let time = at.max(next);
        next = time + 1;
        time
    };
    history.events.iter().map(|event| event.at.0).map(time).collect()
}

/// Returns the first delivery of a message from the queue that it was published to.
fn first_delivery<'a>(ledger: &'a Ledger<'_>, attempt: &'a Attempt) -> Option<&'a Receipt> {
    ledger.receipts_of(attempt).find(|sighting| sighting.queue == attempt.queue)
}

struct OperationWriter<'a> {
    out: &'a mut dyn Write,
    ledger: &'a Ledger<'a>,
    times: Vec<u64>,
    count: u64,
}

/// One line of the export.
struct Operation<'a> {
    process: &'a str,
    name: &'static str,
    value: Value,
    queue: QueueId,
    start: Position,
    /// `None` if the outcome is unknown.
    end: Option<Position>,
    note: &'static str,
}

impl OperationWriter<'_> {
    fn write(&mut self, operation: Operation<'_>) -> io::Result<()> {
        let Operation { process, name, value, queue, start, end, note } = operation;
        self.count += 1;
        let line = json!({
            "process": process,
            "kind": "queue",
            "key": self.ledger.queue(queue),
            "operation": name,
            "value": value,
            "start": self.times[start],
            "end": end.map(|end| self.times[end]),
            "outcome": if end.is_some() { "ok" } else { "info" },
            "note": note,
        });
        writeln!(self.out, "{line}")
    }

    fn enqueue(&mut self, attempt: &Attempt) -> io::Result<()> {
        let seen = first_delivery(self.ledger, attempt).map(|sighting| sighting.received);
        let known = attempt.confirmed().into_iter().chain(seen).min();
        let note = match attempt.outcome {
            Some((PublishOutcome::Confirmed, _)) => "confirmed",
            Some((PublishOutcome::Nacked, _)) => "nacked",
            Some((PublishOutcome::Returned, _)) => "returned",
            Some((PublishOutcome::Unknown, _)) => "unknown",
            None => "no reply before the run ended",
        };
        let publisher = self.ledger.client(attempt.channel);
        let value = self.ledger.message(attempt.id);
        // Ignore a delivery that precedes the publish. `ferret judge` then rejects it as the dequeue of a value not yet
        // enqueued.
        let end = known.filter(|end| *end >= attempt.published);
        self.write(Operation {
            process: &publisher,
            name: "enqueue",
            value: value.into(),
            queue: attempt.queue,
            start: attempt.published,
            end,
            note,
        })
    }

    /// Writes a dequeue if this is the first delivery of the message, or if the message was never published to this
    /// queue.
    fn dequeue(&mut self, sighting: &Receipt) -> io::Result<()> {
        let ledger = self.ledger;
        let attempt = sighting.attempt.map(|index| &ledger.attempts[index as usize]);
        let attempt = attempt.filter(|attempt| attempt.queue == sighting.queue);
        let (start, note) = match attempt {
            None => (sighting.dispatched_after, "never published to this queue"),
            Some(attempt) => {
                let here = || ledger.receipts_of(attempt).filter(|it| it.queue == attempt.queue);
                if here().next().is_none_or(|first| first.received != sighting.received) {
                    return Ok(());
                }
                match here().find(|it| it.is_fresh()) {
                    Some(fresh) => (fresh.dispatched_after, "from the earliest time at which it can have been sent"),
                    // The first delivery was lost in transit at an unknown time.
                    None => (attempt.published, "only ever seen redelivered"),
                }
            }
        };
        let value = sighting.delivery.message.map_or_else(
            || json!(format!("a body that was never published, received at {}", ledger.clock(sighting.received))),
            |id| ledger.message(id).into(),
        );
        let received = sighting.received;
        let consumer = ledger.client(sighting.channel);
        self.write(Operation {
            process: &consumer,
            name: "dequeue",
            value,
            queue: sighting.queue,
            start: start.min(received),
            end: Some(received),
            note,
        })
    }

    /// Writes a dequeue with an unknown outcome, which may have removed the message.
    fn unobserved_dequeue(&mut self, attempt: &Attempt) -> io::Result<()> {
        let Some(from) = unobserved_removals_from(self.ledger, attempt.queue) else { return Ok(()) };
        let note = "a message may have been removed unseen";
        self.write(Operation {
            process: "somebody",
            name: "dequeue",
            value: Value::Null,
            queue: attempt.queue,
            start: from,
            end: None,
            note,
        })
    }
}
