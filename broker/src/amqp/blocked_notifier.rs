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

pub(super) struct BlockedNotifier {
    outgoing: Outgoing,
    supported: bool,
    /// The number of blocked channels.
    blocked_channels: Cell<u32>,
}

impl BlockedNotifier {
    /// Creates a notifier. `supported` is whether the client advertised the `connection.blocked` capability.
    pub(super) fn new(outgoing: Outgoing, supported: bool) -> Self {
        Self { outgoing, supported, blocked_channels: Cell::new(0) }
    }

    /// Returns whether the client was sent `connection.blocked` and has not been unblocked since.
    pub(super) fn is_client_blocked(&self) -> bool {
        self.supported && self.blocked_channels.get() > 0
    }

    /// Records that a channel is blocked. The first blocked channel triggers `connection.blocked` with `reason`.
    pub(super) fn block(&self, reason: &str) {
        self.blocked_channels.set(self.blocked_channels.get() + 1);
        if self.blocked_channels.get() == 1 {
            self.notify(connection::AMQPMethod::Blocked(connection::Blocked { reason: reason.into() }));
        }
    }

    /// Records that a channel has resumed. The last channel to resume triggers `connection.unblocked`. An aborted
    /// channel need not call this, because its connection ends too.
    pub(super) fn unblock(&self) {
        self.blocked_channels.set(self.blocked_channels.get() - 1);
        if self.blocked_channels.get() == 0 {
            self.notify(connection::AMQPMethod::Unblocked(connection::Unblocked {}));
        }
    }

    fn notify(&self, method: connection::AMQPMethod) {
        if self.supported {
            self.outgoing.method(0, &AMQPClass::Connection(method));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_blocked_channels_send_one_notification() {
        let output_lengths = |supported: bool| {
            let outgoing = Outgoing::new(0, &crate::budget::Budget::new(u64::MAX));
            let notifier = BlockedNotifier::new(outgoing.clone(), supported);
            let mut lengths = Vec::new();
            let block = |notifier: &BlockedNotifier| notifier.block("late");
            for step in [block, block, BlockedNotifier::unblock, BlockedNotifier::unblock, block] {
                step(&notifier);
                lengths.push(outgoing.pending_bytes());
            }
            assert_eq!(notifier.is_client_blocked(), supported);
            lengths
        };
        let lengths = output_lengths(true);
        assert!(lengths[0] > 0 && lengths[3] > lengths[2] && lengths[4] > lengths[3], "{lengths:?}");
        assert!(lengths[1] == lengths[0] && lengths[2] == lengths[0], "nothing in between: {lengths:?}");
        assert_eq!(output_lengths(false), [0; 5]);
    }
}
