//! Notifies a client of backpressure. `connection.blocked` is sent when a channel pauses because a queue is behind on
//! publishes or the node's queues hold too much data. `connection.unblocked` is sent when no channel is paused any
//! more.
//!
//! The notification is advisory. If the client keeps publishing, the broker buffers one megabyte and then stops reading
//! the socket. Only clients that advertised the capability in the handshake are notified. Both methods are RabbitMQ
//! extensions to AMQP 0-9-1, where they signal a node-wide memory or disk alarm.

use std::cell::Cell;

use amq_protocol::protocol::{AMQPClass, connection};

use super::outgoing::Outgoing;

pub(super) struct Blockade {
    outgoing: Outgoing,
    understood: bool,
    /// The number of blocked channels.
    stopped: Cell<u32>,
}

impl Blockade {
    /// Creates a notifier. `supported` is whether the client advertised the `connection.blocked` capability.
    pub(super) fn new(outgoing: Outgoing, understood: bool) -> Self {
        Self { outgoing, understood, stopped: Cell::new(0) }
    }

    /// Returns whether the client was sent `connection.blocked` and has not been unblocked since.
    pub(super) fn asks_to_hold_back(&self) -> bool {
        self.understood && self.stopped.get() > 0
    }

    /// Records that a channel is blocked. The first blocked channel triggers `connection.blocked` with `reason`.
    pub(super) fn stop(&self, reason: &str) {
        self.stopped.set(self.stopped.get() + 1);
        if self.stopped.get() == 1 {
            self.tell(connection::AMQPMethod::Blocked(connection::Blocked { reason: reason.into() }));
        }
    }

    /// Records that a channel has resumed. The last channel to resume triggers `connection.unblocked`. An aborted
    /// channel need not call this, because its connection ends too.
    pub(super) fn go_on(&self) {
        self.stopped.set(self.stopped.get() - 1);
        if self.stopped.get() == 0 {
            self.tell(connection::AMQPMethod::Unblocked(connection::Unblocked {}));
        }
    }

    fn tell(&self, method: connection::AMQPMethod) {
        if self.understood {
            self.outgoing.method(0, &AMQPClass::Connection(method));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_stopped_channels_are_one_block() {
        let said = |understood: bool| {
            let outgoing = Outgoing::new(0, &crate::budget::Budget::new(u64::MAX));
            let blockade = Blockade::new(outgoing.clone(), understood);
            let mut lengths = Vec::new();
            let stop = |blockade: &Blockade| blockade.stop("late");
            for step in [stop, stop, Blockade::go_on, Blockade::go_on, stop] {
                step(&blockade);
                lengths.push(outgoing.waiting());
            }
            assert_eq!(blockade.asks_to_hold_back(), understood);
            lengths
        };
        let lengths = said(true);
        assert!(lengths[0] > 0 && lengths[3] > lengths[2] && lengths[4] > lengths[3], "{lengths:?}");
        assert!(lengths[1] == lengths[0] && lengths[2] == lengths[0], "nothing in between: {lengths:?}");
        assert_eq!(said(false), [0; 5]);
    }
}
