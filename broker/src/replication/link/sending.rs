//! The dialling end of a link: it writes what waits for the peer, and hears that the peer lives.

use std::{cell::Cell, io};

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufWriter, ReadHalf};

use super::{Peer, starts::Starts};
use crate::{
    level,
    replication::wire::{FIRST_FRAME_BYTES_MAX, Frame},
};

/// So many bytes written count as a sign of life.
const PROGRESS_BYTES: usize = 128 << 10;

/// So many bytes of small frames go to a peer at once, and come from it.
pub(super) const GATHERED_BYTES: usize = 16 << 10;

pub(super) async fn hear_pongs<S: AsyncRead + AsyncWrite>(
    peer: &Peer,
    reader: &mut ReadHalf<S>,
    unanswered: &Cell<u32>,
) -> io::Error {
    loop {
        match Frame::read(reader, FIRST_FRAME_BYTES_MAX, || {}).await {
            Ok(Frame::Pong) => {
                unanswered.set(0);
                peer.silent.set(0);
            }
            Ok(_) => return io::Error::new(io::ErrorKind::InvalidData, "a frame out of place"),
            Err(error) => return error,
        }
    }
}

pub(super) async fn write_queue(
    peer: &Peer,
    starts: &Starts,
    writer: impl AsyncWrite + Unpin,
    unanswered: &Cell<u32>,
) -> io::Error {
    // A thousand quiet groups have a thousand small things to say at once.
    let mut writer = BufWriter::with_capacity(GATHERED_BYTES, writer);
    let reports_position = peer.level.get().is_some_and(|level| level >= level::HIBERNATION);
    let mut reported = None;
    loop {
        let next = peer.queue.borrow_mut().pop();
        // The position goes first, since the frame may acknowledge what was synced.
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

/// Writes a frame. Pings wait behind it, so steady progress counts as a sign of life too. A cut stream makes none once
/// the buffers on the way are full.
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
