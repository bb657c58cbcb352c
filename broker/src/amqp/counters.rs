//! Counters of client activity on a node, for metrics and rate charts.

use std::cell::Cell;

use crate::connection_limits::ConnectionLimiter;

/// Identifies a counter. The unit is messages unless the name says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientCounter {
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
    GetManualAck,
    GetAutoAck,
    /// `basic.get` calls that found the queue empty.
    GetEmpty,
    Redelivered,
    Acked,
    ChannelsOpened,
    QueuesDeclared,
}

const KINDS: usize = ClientCounter::QueuesDeclared as usize + 1;

pub(crate) struct ClientCounters {
    counts: [Cell<u64>; KINDS],
    /// Counts the open channels that have published at least once.
    pub(super) publishers: ConnectionLimiter,
}

impl Default for ClientCounters {
    fn default() -> Self {
        Self { counts: Default::default(), publishers: ConnectionLimiter::new(usize::MAX) }
    }
}

impl ClientCounters {
    pub(super) fn add(&self, counter: ClientCounter, amount: usize) {
        self.counts[counter as usize].update(|count| count + amount as u64);
    }

    pub(crate) fn get(&self, counter: ClientCounter) -> u64 {
        self.counts[counter as usize].get()
    }

    pub(crate) fn publishers(&self) -> u64 {
        self.publishers.taken() as u64
    }
}
