//! Reads a stream over AMQP 0-9-1. A subscription names its first offset, and each delivery has its own in a header.

use std::cell::Cell;

use amq_protocol::types::AMQPValue;
use ferret_events::{ChannelId, EventKind};

use crate::{
    WorkloadState,
    link::{Incoming, Link, LinkSetup},
};

pub(crate) const TYPE_ARGUMENT: &str = "x-queue-type";
pub(crate) const STREAM_TYPE: &str = "stream";
const OFFSET: &str = "x-stream-offset";

impl LinkSetup {
    pub(crate) fn is_of_stream(&self) -> bool {
        self.arguments.inner().get(TYPE_ARGUMENT) == Some(&AMQPValue::LongString(STREAM_TYPE.into()))
    }
}

/// The position of a reader. It outlasts a connection, but not the client's process.
#[derive(Default)]
pub(crate) struct StreamCursor {
    /// `None` until the first delivery.
    next: Cell<Option<u64>>,
    is_final: bool,
}

impl StreamCursor {
    pub(crate) fn of_drain() -> Self {
        Self { is_final: true, ..Self::default() }
    }

    /// Makes the link's next subscription continue after the last delivery.
    pub(crate) fn resume(&self, link: &mut Link, workload: &WorkloadState, channel: ChannelId) {
        let from = self.next.get();
        workload.recorder.record(EventKind::StreamRead { channel, from, is_final: self.is_final });

        let start = from.map_or(AMQPValue::LongString("first".into()), |it| AMQPValue::LongLongInt(it.cast_signed()));
        match link {
            Link::Native(link) => link.set_consumer_argument(OFFSET, start),
            Link::Lapin(_) => unreachable!("only the native client reads streams"),
        }
    }

    /// Records the offset of the delivery that the channel has just recorded.
    pub(crate) fn advance(&self, incoming: &Incoming, workload: &WorkloadState, channel: ChannelId) {
        let header = incoming.properties.headers().as_ref().and_then(|headers| headers.inner().get(OFFSET));
        let Some(&AMQPValue::LongLongInt(offset)) = header else { return };
        let offset = offset.cast_unsigned();
        workload.recorder.record(EventKind::StreamOffset { channel, offset });
        self.next.set(Some(offset.saturating_add(1)));
    }
}
