//! Keeps chosen messages from their consumers. Such a run shows which data depends on those messages.
//!
//! The recording has the delivery and an ack, so that the run can become quiet. The client sees neither.

use amq_protocol::protocol::{
    AMQPClass,
    basic::{self, AMQPMethod as Basic},
};
use ferret_analysis::ledger::passage::Side;
use warren_protocol::codec;

use super::{Command, Relay, command};

impl Relay {
    /// `delivery` is a `basic.deliver` or a `basic.get-ok`.
    pub(super) fn consume_in_place_of_client(&mut self, delivery: &Command) {
        let length = self.half(Side::Client).output.len();
        self.forward(Side::Broker, delivery);
        self.half(Side::Client).output.truncate(length);

        let channel = delivery.method().map_or(0, |(channel, _)| channel);
        let recorder = self.tracker.recorder();
        let Some((delivery_tag, no_ack, by_get)) =
            recorder.read().deliveries.last().map(|it| (it.tag, it.no_ack, it.by_get))
        else {
            return;
        };
        if by_get {
            let empty = AMQPClass::Basic(Basic::GetEmpty(basic::GetEmpty {}));
            codec::put_method(&mut self.half(Side::Client).output, channel, &empty);
        }
        if !no_ack {
            let ack = AMQPClass::Basic(Basic::Ack(basic::Ack { delivery_tag, multiple: false }));
            self.forward(Side::Client, &command(channel, &ack));
        }
    }
}
