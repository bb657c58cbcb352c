//! The outgoing side of a link: writes queued frames and reads the peer's pongs.

use std::{cell::Cell, io};

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufWriter, ReadHalf};

use super::{Peer, rollback::RunTracker};
use crate::{
    level,
    replication::wire::{FIRST_FRAME_BYTES_MAX, Frame},
};

/// Writing this many bytes of a large frame resets the ping timeout.
const PROGRESS_BYTES: usize = 128 << 10;

/// The size of a peer connection's read and write buffers.
pub(super) const BUFFER_BYTES: usize = 16 << 10;

pub(super) async fn read_pongs<S: AsyncRead + AsyncWrite>(
    peer: &Peer,
    reader: &mut ReadHalf<S>,
    unanswered: &Cell<u32>,
) -> io::Error {
    loop {
        match Frame::read(reader, FIRST_FRAME_BYTES_MAX, || {}).await {
            Ok(Frame::Pong) => {
                unanswered.set(0);
                peer.silent_intervals.set(0);
            }
            Ok(_) => return io::Error::new(io::ErrorKind::InvalidData, "unexpected frame type"),
            Err(error) => return error,
        }
    }
}

pub(super) async fn write_queue(
    peer: &Peer,
    starts: &RunTracker,
    writer: impl AsyncWrite + Unpin,
    unanswered: &Cell<u32>,
) -> io::Error {
    // Buffer the writes, because many idle groups send their small heartbeats at the same time.
    let mut writer = BufWriter::with_capacity(BUFFER_BYTES, writer);
    let reports_position = peer.level.get().is_some_and(|level| level >= level::HIBERNATION);
    let mut reported = None;
    loop {
        let next = peer.queue.borrow_mut().pop();
        // Send the synced log position first, because the frame may acknowledge entries up to that position.
        if next.is_some()
            && reports_position
            && let Some(position) = starts.own_position()
            && reported.replace(position) != Some(position)
            && let Err(error) = writer.write_all(&Frame::Synced(position).encode()).await
        {
            return error;
        }
        let result = match next {
            Some(frame) => write_frame(&mut writer, &frame, unanswered).await,
            None => match writer.flush().await {
                Ok(()) => {
                    peer.ready.notified().await;
                    Ok(())
                }
                Err(error) => Err(error),
            },
        };
        if let Err(error) = result {
            return error;
        }
    }
}

/// Writes a frame. Progress resets the ping timeout, because pings are queued behind the frame. A broken connection
/// stops making progress once its buffers fill.
async fn write_frame(writer: &mut (impl AsyncWrite + Unpin), frame: &[u8], unanswered: &Cell<u32>) -> io::Result<()> {
    let mut pieces = frame.chunks(PROGRESS_BYTES);
    while let Some(piece) = pieces.next() {
        writer.write_all(piece).await?;
        if pieces.len() > 0 {
            unanswered.set(0);
        }
    }
    Ok(())
}
