//! Reads bytes from a client's stream and splits them into frames.

use std::{cell::Cell, io, rc::Rc, time::Duration};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt};

use super::codec::{self, Frame, FrameError};
use crate::platform::{Chaos, Platform};

/// The maximum number of bytes per read.
const READ_SIZE: usize = 64 * 1024;

/// The maximum size of a read shortened by a chaos point, in bytes. It is smaller than most messages and larger than
/// most methods.
const SHORT_READ_MAX: u64 = 64;

pub(super) struct Incoming<P, R> {
    platform: P,
    stream: R,
    buffer: BytesMut,
    /// The maximum frame size in bytes; 0 is unlimited.
    pub(super) frame_max: u32,
    /// When bytes last arrived, on the platform's monotonic clock.
    last_received: Rc<Cell<Duration>>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum IncomingError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Frame(#[from] FrameError),
}

impl<P: Platform, R: AsyncRead + Unpin> Incoming<P, R> {
    pub(super) fn new(platform: P, stream: R, frame_max: u32) -> Self {
        let last_received = Rc::new(Cell::new(platform.now()));
        Self { platform, stream, buffer: BytesMut::new(), frame_max, last_received }
    }

    pub(super) fn last_received(&self) -> Rc<Cell<Duration>> {
        Rc::clone(&self.last_received)
    }

    /// Reads the eight-byte protocol header, which the caller must validate. Returns `None` if the stream ends first.
    pub(super) async fn protocol_header(&mut self) -> io::Result<Option<[u8; 8]>> {
        loop {
            if let Some(header) = self.buffer.first_chunk() {
                let header = *header;
                drop(self.buffer.split_to(header.len()));
                return Ok(Some(header));
            }
            // Return at the first wrong byte, because a non-AMQP client may wait for a reply before sending eight
            // bytes.
            if ![codec::PROTOCOL_HEADER, codec::EARLIER_HEADER].iter().any(|header| header.starts_with(&self.buffer)) {
                return Ok(Some([0; 8]));
            }
            if self.fill().await? == 0 {
                return Ok(None);
            }
        }
    }

    /// Reads the next frame. Returns `None` at the end of the stream. Cancel-safe.
    pub(super) async fn frame(&mut self) -> Result<Option<Frame>, IncomingError> {
        loop {
            planted!(self.platform, {}, FrameEndLost => super::planted_bugs::put_missing_end(&mut self.buffer));
            if let Some(frame) = codec::decode(&mut self.buffer, self.frame_max)? {
                return Ok(Some(frame));
            }
            if self.fill().await? == 0 {
                return Ok(None);
            }
        }
    }

    /// Discards buffered bytes. After a framing error, the next frame boundary cannot be found in them.
    pub(super) fn discard(&mut self) {
        self.buffer.clear();
    }

    async fn fill(&mut self) -> io::Result<usize> {
        self.buffer.reserve(READ_SIZE);
        let short = self.platform.chance(Chaos::ReadShort);
        let limit = if short { 1 + self.platform.random() % SHORT_READ_MAX } else { READ_SIZE as u64 };
        let read = (&mut self.stream).take(limit).read_buf(&mut self.buffer).await?;
        planted!(
            self.platform,
            self.last_received.set(self.platform.now()),
            HeartbeatUnheard if read <= codec::FRAME_OVERHEAD => {}
        );
        Ok(read)
    }
}
