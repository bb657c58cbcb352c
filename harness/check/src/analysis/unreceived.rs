//! The messages that a queue enqueued and no client received.
//!
//! A log identifies messages only by number. If a dead letter was purged, dropped or sent to a vanished no-ack consumer
//! by its target, it is one of these. Each can excuse one missing dead letter that was forwarded at that time.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{MessageId, QueueId};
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

    /// Removes the earliest message that `queue` enqueued from `from` to `to`. Returns false if there is none.
    ///
    /// Calls in ascending order of `to` match as many messages as possible.
    pub(crate) fn take(&mut self, queue: QueueId, from: Position, to: Position) -> bool {
        let earliest = self.0.range((queue, from, 0)..=(queue, to.max(from), u64::MAX)).next().copied();
        earliest.is_some_and(|message| self.0.remove(&message))
    }
}
