//! Finds what was unusual about a message that a failed check names: a repeat, a loss, or an ack just before a fault.
//!
//! Ferret sees neither the application's storage nor the meaning of the check's output. So an incident states only
//! the proxy's observations, and has no remedy.
//!
//! The report's failure point names the faults that were active during an incident. If there are none and only one
//! fault had an effect, it names that fault.

use ferret_record::{FaultRecord, MessageIncident, took};

use crate::ledger::{
    Account, Ledger, Outcome,
    recording::{Answer, Delivery, Recording, SECOND, Time},
};

/// A consumer may still be working on a message for this long after an early ack.
const PROCESSING_TIME: Time = SECOND;

/// Returns the incidents of the publishes that have one `message_id`.
pub fn incidents(accounts: &[&Account<'_>], ledger: &Ledger<'_>, faults: &[FaultRecord]) -> Vec<MessageIncident> {
    let recording = ledger.evidence.recording;
    let with_drain: Vec<&Delivery> = accounts.iter().flat_map(|it| it.deliveries.iter().copied()).collect();
    let mut deliveries = with_drain.clone();
    deliveries.retain(|delivery| !recording.connection(delivery.channel).is_drain);
    deliveries.sort_by_key(|delivery| (delivery.queue, delivery.sent));
    let found = [
        accounts.last().and_then(|last| unfinished(last, &deliveries, ledger, faults)),
        deliveries.windows(2).find_map(|pair| repeat(pair[0], pair[1], recording, faults)),
        deliveries.iter().find_map(|delivery| ack_before_fault(delivery, &with_drain, recording, faults)),
    ];
    found.into_iter().flatten().collect()
}

/// The last publish ended without an ack, in a queue where no earlier publish was acked either.
fn unfinished(
    account: &Account<'_>,
    deliveries: &[&Delivery],
    ledger: &Ledger<'_>,
    faults: &[FaultRecord],
) -> Option<MessageIncident> {
    let entry = account.entries.iter().find(|entry| {
        let is_acked = |it: &&Delivery| it.acked().is_some() && entry.queue.is_none_or(|queue| queue == it.queue);
        entry.outcome != Outcome::Acked && !deliveries.iter().any(is_acked)
    })?;
    let faults = match account.publish.answer {
        Some((at, Answer::Interrupted | Answer::Nacked)) => faults_during(faults, account.publish.sent, at),
        _ => Vec::new(),
    };
    let what = format!("The message {}", ledger.describe(account, entry));
    Some(MessageIncident { what, remedy: None, faults })
}

/// One queue delivered the id twice.
fn repeat(first: &Delivery, next: &Delivery, recording: &Recording, faults: &[FaultRecord]) -> Option<MessageIncident> {
    if first.queue != next.queue {
        return None;
    }
    let queue = recording.queue(first.queue);
    let (what, from, to) = if first.publish == next.publish {
        (format!("Queue {queue} delivered the message more than once"), first.sent, next.at)
    } else {
        let [one, other] = [first.publish?, next.publish?].map(|index| recording.publishes[index].sent);
        let what = format!("The message was published again, and queue {queue} delivered both copies");
        (what, one.min(other), one.max(other))
    };
    Some(MessageIncident { what, remedy: None, faults: faults_during(faults, from, to) })
}

/// The consumer's channel ended during a fault, soon after the ack that removed the message from its queue.
fn ack_before_fault(
    delivery: &Delivery,
    deliveries: &[&Delivery],
    recording: &Recording,
    faults: &[FaultRecord],
) -> Option<MessageIncident> {
    let acked = delivery.acked()?;
    let ended = recording.channel(delivery.channel).end.as_ref()?.0;
    let is_last = !deliveries.iter().any(|other| other.queue == delivery.queue && other.sent > delivery.sent);
    let faults = faults_during(faults, acked, ended);
    let was_cut_during_work = ended <= acked + PROCESSING_TIME && !faults.is_empty();
    (is_last && was_cut_during_work).then(|| MessageIncident {
        what: format!(
            "The channel of {} ended {} after the ack that removed the message",
            recording.client_name(delivery.channel),
            took(ended.saturating_sub(acked))
        ),
        remedy: None,
        faults,
    })
}

/// Returns the indices of the faults that had an effect and overlap the interval.
fn faults_during(faults: &[FaultRecord], from: Time, to: Time) -> Vec<u32> {
    let overlaps = |fault: &FaultRecord| {
        fault.began_ns.is_some_and(|began| began <= to) && fault.ended_ns.is_none_or(|ended| ended >= from)
    };
    (0..).zip(faults).filter(|(_, fault)| fault.bit && overlaps(fault)).map(|(index, _)| index).collect()
}
