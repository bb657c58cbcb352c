//! Finds the deliveries with automatic acks that a consumer may not have finished when it was interrupted.
//!
//! The wire does not show when the work ends, and a job can take any time. So every earlier delivery of the channel
//! counts, and only a comparison with a run without faults clears it.

use crate::ledger::{
    Evidence,
    intervals::TRANSIT_TIME_MAX,
    recording::{Delivery, EndCause, ExitCause, Time},
};

/// Returns whether a delivery of [`automatic_deliveries`] was followed by a lost connection, a kill or a stop.
pub fn was_interrupted(evidence: &Evidence<'_>, delivery: &Delivery, ended: Time) -> bool {
    if !is_automatic(evidence, delivery) {
        return false;
    }

    let recording = evidence.recording;
    let end = recording.channel(delivery.channel).end.as_ref();
    if end.is_some_and(|(at, end)| *end == EndCause::ConnectionLost && *at < ended) {
        return true;
    }

    let Some(exit) = recording.next_exit(delivery.channel, delivery.at).filter(|exit| exit.at <= ended) else {
        return false;
    };
    // A process that stops in order can still drop what its library has buffered. A get buffers nothing, and neither
    // does a channel that the client had closed before.
    let was_open = end.is_none_or(|(closed, end)| *end != EndCause::ByClient || closed + TRANSIT_TIME_MAX >= exit.at);
    exit.cause.is_abrupt() || exit.cause == ExitCause::Stopped && was_open && !delivery.by_get
}

pub fn automatic_deliveries<'a>(evidence: &'a Evidence<'_>) -> impl Iterator<Item = &'a Delivery> {
    evidence.recording.consumed().filter(move |delivery| is_automatic(evidence, delivery))
}

/// A temporary queue ends with its consumer, so manual acks would not save its messages.
fn is_automatic(evidence: &Evidence<'_>, delivery: &Delivery) -> bool {
    delivery.no_ack && !evidence.topology.rules(delivery.queue, delivery.at).is_temporary()
}
