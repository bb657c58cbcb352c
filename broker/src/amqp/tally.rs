//! Counters of client activity on a node, for metrics and rate charts.

use std::cell::Cell;

use crate::seats::Seats;

/// Identifies a counter. The unit is messages unless the name says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Counted {
    Received,
    /// Messages received on channels in confirm mode.
    ReceivedConfirm,
    Confirmed,
    /// Message copies routed to queues.
    Routed,
    /// Unroutable messages dropped because `mandatory` was not set.
    Dropped,
    Returned,
    /// All deliveries, to consumers or by `basic.get`, in either ack mode.
    Delivered,
    ConsumedManualAck,
    ConsumedAutoAck,
    GotManualAck,
    GotAutoAck,
    /// `basic.get` calls that found the queue empty.
    GotNothing,
    Redelivered,
    Acked,
    ChannelsOpened,
    QueuesDeclared,
}

const KINDS: usize = Counted::QueuesDeclared as usize + 1;

pub(crate) struct Tally {
    counts: [Cell<u64>; KINDS],
    /// Counts the open channels that have published at least once.
    pub(super) publishers: Seats,
}

impl Default for Tally {
    fn default() -> Self {
        Self { counts: Default::default(), publishers: Seats::new(usize::MAX) }
    }
}

impl Tally {
    pub(super) fn add(&self, what: Counted, more: usize) {
        self.counts[what as usize].update(|count| count + more as u64);
    }

    pub(crate) fn of(&self, what: Counted) -> u64 {
        self.counts[what as usize].get()
    }

    pub(crate) fn publishers(&self) -> u64 {
        self.publishers.taken() as u64
    }
}
