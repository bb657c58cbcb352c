//! Finds the deliveries with automatic acks that a consumer may not have finished when it was interrupted.
//!
//! The wire does not show when the work ends. So Ferret assumes that a consumer needs up to a second for a message, and
//! handles one at a time.

use std::collections::BTreeMap;

use ferret_events::ChannelId;

use super::table::Exposure;
use crate::ledger::{
    Evidence,
    intervals::TRANSIT_TIME_MAX,
    recording::{Delivery, EndCause, Exit, ExitCause, SECOND, Time},
};

const PROCESSING_TIME: Time = SECOND;

/// By channel and delivery tag.
pub struct AutomaticAcks(BTreeMap<(ChannelId, u64), Exposure>);

impl AutomaticAcks {
    pub fn of(evidence: &Evidence<'_>, ended: Time) -> Self {
        let recording = evidence.recording;
        let mut by_channel: BTreeMap<ChannelId, Vec<&Delivery>> = BTreeMap::new();
        for delivery in automatic_deliveries(evidence) {
            by_channel.entry(delivery.channel).or_default().push(delivery);
        }
        let mut exposures = BTreeMap::new();
        for (channel, deliveries) in by_channel {
            let end = recording.channel(channel).end.as_ref();
            let cut = end.filter(|(_, end)| *end == EndCause::ConnectionLost).map(|(at, _)| *at);
            let exit = recording.next_exit(channel, deliveries[0].at).filter(|exit| exit.at <= ended);
            let killed = exit.filter(|exit| exit.cause.is_abrupt()).map(|exit| exit.at);
            // A consumer that exits in order can still drop what its library has buffered. A get buffers nothing.
            let is_orderly = |exit: &Exit| matches!(exit.cause, ExitCause::Stopped | ExitCause::Finished);
            let stopped = exit.filter(|exit| is_orderly(exit) && !deliveries[0].by_get).map(|exit| exit.at);
            // A channel that the client had closed before its exit holds no more work.
            let was_open = |at: Time| {
                end.is_none_or(|(closed, end)| *end != EndCause::ByClient || closed + TRANSIT_TIME_MAX >= at)
            };
            let mut finished = 0;
            for (position, delivery) in deliveries.iter().enumerate() {
                finished = finished.max(delivery.at) + PROCESSING_TIME;
                let is_last = position + 1 == deliveries.len();
                let exposure = match (cut, killed) {
                    (Some(at), _) | (_, Some(at)) if at <= delivery.at + PROCESSING_TIME => Exposure::Recent,
                    (_, Some(at)) if at <= finished => Exposure::Backlog,
                    (_, Some(at)) if is_last && was_open(at) => Exposure::Possible,
                    _ if cut.or(stopped).is_some_and(|at| at <= finished) => Exposure::Possible,
                    _ => continue,
                };
                exposures.insert((channel, delivery.tag), exposure);
            }
        }
        Self(exposures)
    }

    pub fn exposure(&self, delivery: &Delivery) -> Option<Exposure> {
        self.0.get(&(delivery.channel, delivery.tag)).copied()
    }
}

/// A temporary queue ends with its consumer, so manual acks would not save its messages.
pub fn automatic_deliveries<'a>(evidence: &'a Evidence<'_>) -> impl Iterator<Item = &'a Delivery> {
    let is_temporary = |delivery: &Delivery| evidence.topology.rules(delivery.queue, delivery.at).is_temporary();
    evidence.recording.consumed().filter(move |delivery| delivery.no_ack && !is_temporary(delivery))
}
