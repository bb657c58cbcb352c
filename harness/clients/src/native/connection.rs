//! A connection and its channels: one reader, one writer, heartbeats.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

use amq_protocol::{
    frame::AMQPFrame,
    protocol::{AMQPClass, connection},
};
use ferret_events::{CloseReason, CloseScope};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf},
    sync::Notify,
};
use warren_platform::Platform;

use super::{
    CHANNEL, ChannelReader,
    frames::{self, FrameReader},
};
use crate::{link::LinkEvent, link_error::LinkError};

/// The maximum capacity in bytes that the write buffer keeps between writes.
const RETAINED_CAPACITY_MAX: usize = 16 << 10;

/// Encoded frames that are waiting to be written to the socket.
#[derive(Default)]
pub(super) struct SendBuffer {
    pub(super) bytes: RefCell<Vec<u8>>,
    pub(super) ready: Notify,
}

impl SendBuffer {
    pub(super) fn send(&self, frame: &AMQPFrame) {
        frames::encode(frame, &mut self.bytes.borrow_mut());
        self.ready.notify_one();
    }
}

type Channels = Rc<RefCell<BTreeMap<u16, ChannelReader>>>;

/// An AMQP connection shared by its channels. It is dropped with the last channel.
pub(super) struct Connection {
    wire: Rc<SendBuffer>,
    channels: Channels,
    numbers: Cell<u16>,
    /// The reader task and the writer task, which also sends heartbeats.
    tasks: Vec<tokio::task::AbortHandle>,
}

impl Connection {
    /// Starts the reader and writer tasks for a stream whose first channel is already open.
    pub(super) fn open<P: Platform>(
        platform: &P,
        stream: P::Stream,
        frames: FrameReader,
        heartbeat: Duration,
    ) -> Rc<Self> {
        let wire = Rc::<SendBuffer>::default();
        let channels = Channels::default();
        let (reader, writer) = tokio::io::split(stream);
        let reading = read(platform.clone(), reader, frames, wire.clone(), channels.clone(), heartbeat);
        let writing = write(platform.clone(), writer, wire.clone(), channels.clone(), heartbeat);
        let tasks = vec![platform.spawn("client reader", reading), platform.spawn("client writer", writing)];
        Rc::new(Self { wire, channels, numbers: Cell::new(CHANNEL), tasks })
    }

    pub(super) fn wire(&self) -> Rc<SendBuffer> {
        Rc::clone(&self.wire)
    }

    /// Allocates the next channel number.
    pub(super) fn next_number(&self) -> u16 {
        let number = self.numbers.get();
        self.numbers.set(number + 1);
        number
    }

    pub(super) fn add(&self, number: u16, reading: ChannelReader) {
        self.channels.borrow_mut().insert(number, reading);
    }

    pub(super) fn remove(&self, number: u16) {
        self.channels.borrow_mut().remove(&number);
    }

    /// Drops the connection and all its channels without a close handshake.
    pub(super) fn abort(&self, reason: &str) {
        self.tasks.iter().for_each(tokio::task::AbortHandle::abort);
        notify_closed(&self.channels, reason);
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.tasks.iter().for_each(tokio::task::AbortHandle::abort);
    }
}

fn notify_closed(channels: &Channels, reason: &str) {
    for channel in channels.borrow().values() {
        channel.emit(LinkEvent::Closed(reason.to_owned()));
    }
}

/// The writer task. Sends all buffered frames in one write, or a heartbeat after half an interval without traffic.
async fn write<P: Platform>(
    platform: P,
    mut stream: WriteHalf<P::Stream>,
    wire: Rc<SendBuffer>,
    channels: Channels,
    heartbeat: Duration,
) {
    let mut bytes = Vec::new();
    loop {
        bytes.clear();
        bytes.shrink_to(RETAINED_CAPACITY_MAX);
        std::mem::swap(&mut bytes, &mut *wire.bytes.borrow_mut());
        if bytes.is_empty() {
            tokio::select! {
                biased;
                () = wire.ready.notified() => {}
                () = platform.sleep(heartbeat / 2) => wire.send(&AMQPFrame::Heartbeat),
            }
            continue;
        }
        let written = async {
            stream.write_all(&bytes).await?;
            stream.flush().await
        };
        if let Err(error) = written.await {
            return notify_closed(&channels, &LinkError::Write(error).to_string());
        }
    }
}

async fn read<P: Platform>(
    platform: P,
    mut stream: ReadHalf<P::Stream>,
    mut frames: FrameReader,
    wire: Rc<SendBuffer>,
    channels: Channels,
    heartbeat: Duration,
) {
    let error = loop {
        match frames.take() {
            Err(error) => break error,
            Ok(Some(frame)) => {
                if let Err(error) = handle(frame, &wire, &channels) {
                    break error;
                }
                continue;
            }
            Ok(None) => {}
        }
        let received = tokio::select! {
            biased;
            received = stream.read_buf(frames.buffer()) => received,
            () = platform.sleep(heartbeat * 2) => break LinkError::MissedHeartbeat,
        };
        match received {
            Ok(0) => break LinkError::EndOfStream,
            Ok(_) => {}
            Err(error) => break LinkError::Read(error),
        }
    };
    notify_closed(&channels, &error.to_string());
}

/// Handles one incoming frame. Returns `Err` with the reason if the connection must close.
fn handle(frame: AMQPFrame, wire: &SendBuffer, channels: &Channels) -> Result<(), LinkError> {
    let number = match &frame {
        AMQPFrame::Method(number, _) | AMQPFrame::Header(number, _) | AMQPFrame::Body(number, _) => *number,
        _ => return Ok(()),
    };
    let AMQPFrame::Method(0, AMQPClass::Connection(method)) = frame else {
        let mut channels = channels.borrow_mut();
        // Frames may still arrive for a channel that the client has dropped.
        return channels.get_mut(&number).map_or(Ok(()), |channel| channel.handle(frame));
    };
    let channels = channels.borrow();
    match method {
        connection::AMQPMethod::Close(close) => {
            channels.values().for_each(|channel| channel.connection_closed(close.reply_code));
            let ok = connection::AMQPMethod::CloseOk(connection::CloseOk {});
            wire.send(&AMQPFrame::Method(0, AMQPClass::Connection(ok)));
            Err(LinkError::closed_by_broker(CloseScope::Connection, close.reply_code, close.reply_text.as_str()))
        }
        connection::AMQPMethod::CloseOk(_) => Err(LinkError::Ended(CloseReason::ConnectionCloseOk)),
        connection::AMQPMethod::Blocked(_) => {
            channels.values().for_each(|channel| channel.emit(LinkEvent::Blocked));
            Ok(())
        }
        connection::AMQPMethod::Unblocked(_) => {
            channels.values().for_each(|channel| channel.emit(LinkEvent::Unblocked));
            Ok(())
        }
        _ => Ok(()),
    }
}
