//! The accepting side of a link: answers the handshake and passes the peer's frames to the driver.

use std::{cell::Cell, io, rc::Rc};

use bytes::Bytes;
use tokio::{
    io::{AsyncWriteExt, BufReader},
    sync::{Mutex, Notify},
};

use super::{Links, PING_INTERVAL, Peer, SILENT_INTERVALS_MAX, sending::BUFFER_BYTES};
use crate::{
    connection_limits::ConnectionPermit,
    platform::Platform,
    replication::{
        inputs::{DriverHandle, Input},
        wire::{FIRST_FRAME_BYTES_MAX, FRAME_BYTES_MAX, Frame, Hello, WIRE_VERSION},
    },
};

impl Links {
    /// Reads the first frame of an incoming connection, and handles it as a peer or admin connection.
    pub(super) async fn handle_incoming<P: Platform>(
        &self,
        platform: &P,
        mut stream: P::Stream,
        permit: ConnectionPermit,
        driver: &DriverHandle,
        on_admin: impl Fn(P::Stream, Bytes),
    ) -> io::Result<()> {
        let first = tokio::select! {
            biased;
            first = Frame::read(&mut stream, FIRST_FRAME_BYTES_MAX, || {}) => first?,
            () = platform.sleep(PING_INTERVAL * SILENT_INTERVALS_MAX) => return Err(io::ErrorKind::TimedOut.into()),
        };
        drop(permit);
        match first {
            Frame::Hello(hello) => self.read_from_peer(platform, stream, driver, &hello).await,
            Frame::Operator { payload, .. } => {
                on_admin(stream, payload);
                Ok(())
            }
            _ => Err(io::Error::new(io::ErrorKind::InvalidData, "the connection did not start with a handshake")),
        }
    }

    /// Completes the handshake on an incoming connection and passes the peer's frames to the driver.
    async fn read_from_peer<P: Platform>(
        &self,
        platform: &P,
        stream: P::Stream,
        driver: &DriverHandle,
        hello: &Hello,
    ) -> io::Result<()> {
        let silent = Cell::new(0);
        let (reader, writer) = tokio::io::split(stream);
        let mut reader = BufReader::with_capacity(BUFFER_BYTES, reader);
        let writer = Mutex::new(writer);
        let part = Notify::new();
        let answer = async |frame: Frame| {
            let mut writer = writer.lock().await;
            writer.write_all(&frame.encode()).await?;
            writer.flush().await
        };
        let read = async {
            if hello.cluster == self.cluster && self.removed.borrow().contains(&hello.node) {
                answer(Frame::Removed).await?;
                return writer.lock().await.shutdown().await;
            }
            // Accept an unknown node. It may have joined while this node was down, and may now lead the metadata group
            // that records the join.
            if hello.version == WIRE_VERSION && hello.cluster == self.cluster {
                self.admit(platform, driver, hello.node, &hello.address);
            }
            let from = self.check_hello(hello, None, driver)?;
            answer(self.hello(Some(from))).await?;
            let _incoming = self.peers.borrow().get(&from).map(IncomingGuard::new);
            loop {
                let on_progress = || {
                    silent.set(0);
                    part.notify_one();
                    driver.input(Input::LargeFrameProgress(from));
                };
                let frame = Frame::read(&mut reader, FRAME_BYTES_MAX, on_progress).await?;
                silent.set(0);
                match self.peers.borrow().get(&from) {
                    Some(peer) => peer.silent_intervals.set(0),
                    None => {
                        return Err(io::Error::new(
                            io::ErrorKind::ConnectionAborted,
                            "the peer was removed from the cluster",
                        ));
                    }
                }
                match frame {
                    Frame::Raft { group, message } => driver.input(Input::Peer { from, group, message }),
                    Frame::Probation { group, word } => driver.input(Input::Probation { from, group, message: word }),
                    Frame::Propose { group, command } => driver.input(Input::Forwarded { group, command }),
                    Frame::NodeHeartbeat(heartbeat) => driver.input(Input::NodeHeartbeat { from, heartbeat }),
                    Frame::Hibernation { group, message } => driver.input(Input::Hibernation { from, group, message }),
                    Frame::Synced(position) => self.starts.record(from, &hello.starts, position),
                    Frame::Mail { payload } => driver.input(Input::HostMessage { from, payload }),
                    Frame::PageWanted { group, place } => driver.input(Input::PageWanted { from, group, place }),
                    Frame::Page { group, place, contents, index } => {
                        driver.input(Input::Page { from, group, place, contents, index });
                    }
                    Frame::Ping { disk_is_low, report } => {
                        self.note_ping(from, disk_is_low, report);
                        answer(Frame::Pong).await?;
                    }
                    Frame::Hello(_) | Frame::Pong | Frame::Removed | Frame::Operator { .. } => {
                        return Err(io::Error::new(io::ErrorKind::InvalidData, "unexpected frame type"));
                    }
                }
            }
        };
        // Send pongs while a large frame arrives. The peer's pings are queued behind the frame, and its socket buffers
        // may hide the progress from it.
        let keepalive = async {
            loop {
                part.notified().await;
                if let Err(error) = answer(Frame::Pong).await {
                    return error;
                }
            }
        };
        let silence = async {
            while silent.get() < SILENT_INTERVALS_MAX {
                platform.sleep_periodic(PING_INTERVAL).await;
                silent.set(silent.get() + 1);
            }
        };
        tokio::select! {
            biased;
            ended = read => ended,
            error = keepalive => Err(error),
            () = silence => Err(io::Error::new(io::ErrorKind::TimedOut, "the peer timed out")),
        }
    }
}

/// A guard that counts one open incoming connection from a peer.
struct IncomingGuard(Rc<Peer>);

impl IncomingGuard {
    fn new(peer: &Rc<Peer>) -> Self {
        peer.incoming_count.set(peer.incoming_count.get() + 1);
        peer.seen_since_exit.set(true);
        peer.incoming_changed.notify_one();
        Self(Rc::clone(peer))
    }
}

impl Drop for IncomingGuard {
    fn drop(&mut self) {
        self.0.incoming_count.set(self.0.incoming_count.get() - 1);
        self.0.incoming_changed.notify_one();
    }
}
