//! The state shared by the simulation thread and lapin's I/O thread: a byte buffer in each direction, and status flags.
//!
//! The lock is never contended, because one of the two threads is always blocked. It exists only to make the type
//! `Sync`.

use std::{
    io::{self, ErrorKind},
    sync::{Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
};

use bytes::{Buf, BytesMut};

/// The buffer size of each direction in bytes, similar to a typical socket buffer.
const CAPACITY: usize = 64 * 1024;

#[derive(Default)]
pub(super) struct Pipe {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    inbound: BytesMut,
    inbound_end: Option<End>,
    outbound: BytesMut,
    outbound_error: Option<ErrorKind>,
    /// Whether a write by lapin found the outbound buffer full.
    writer_blocked: bool,
    /// lapin read or wrote something in its latest turn.
    transferred: bool,
    /// Whether the connection's owner requested an immediate disconnect without a close handshake.
    aborted: bool,
    /// Set when the pump is dropped. All further I/O by lapin fails, and its thread keeps the turn until it exits.
    severed: bool,
    /// lapin's thread unwound from a panic.
    panicked: bool,
    /// Whether the simulation thread may have queued work for lapin.
    notified: bool,
    pump: Option<Waker>,
}

/// How the inbound direction ended.
#[derive(Clone, Copy, Debug)]
pub(super) enum End {
    Closed,
    Failed(ErrorKind),
}

impl Pipe {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wake_pump(&self, change: impl FnOnce(&mut State)) {
        let waker = {
            let mut state = self.state();
            change(&mut state);
            state.pump.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// Called on the simulation thread by users of the connection.
impl Pipe {
    /// Notifies the pump that lapin may have work to do.
    pub(super) fn notify(&self) {
        self.wake_pump(|state| state.notified = true);
    }

    /// Makes the pump drop the connection without a close handshake.
    pub(super) fn abort(&self) {
        self.wake_pump(|state| state.aborted = true);
    }
}

/// Called on the simulation's thread, by the pump.
impl Pipe {
    /// Returns whether there was a notification since the last call, or an abort. Registers the caller's waker for the
    /// next one.
    pub(super) fn take_notified(&self, cx: &Context<'_>) -> bool {
        let mut state = self.state();
        state.pump = Some(cx.waker().clone());
        std::mem::take(&mut state.notified) || state.aborted
    }

    pub(super) fn aborted(&self) -> bool {
        self.state().aborted
    }

    pub(super) fn panicked(&self) -> bool {
        self.state().panicked
    }

    pub(super) fn sever(&self) {
        self.state().severed = true;
    }

    /// Whether lapin read or wrote anything since the last call.
    pub(super) fn take_transferred(&self) -> bool {
        std::mem::take(&mut self.state().transferred)
    }

    /// Returns the free space in the inbound buffer, in bytes.
    pub(super) fn inbound_capacity(&self) -> usize {
        CAPACITY.saturating_sub(self.state().inbound.len())
    }

    pub(super) fn push_inbound(&self, bytes: &[u8]) {
        self.state().inbound.extend_from_slice(bytes);
    }

    pub(super) fn end_inbound(&self, end: End) {
        self.state().inbound_end = Some(end);
    }

    /// Takes the bytes that lapin has written. Also returns whether lapin was waiting for buffer space.
    pub(super) fn take_outbound(&self) -> (BytesMut, bool) {
        let mut state = self.state();
        let bytes = state.outbound.split();
        let waits = !bytes.is_empty() && std::mem::take(&mut state.writer_blocked);
        (bytes, waits)
    }

    pub(super) fn fail_outbound(&self, kind: ErrorKind) {
        let mut state = self.state();
        state.outbound.clear();
        state.outbound_error = Some(kind);
    }
}

/// Called on lapin's thread.
impl Pipe {
    pub(super) fn severed(&self) -> bool {
        self.state().severed
    }

    pub(super) fn set_panicked(&self) {
        self.state().panicked = true;
    }

    /// Whether a read would yield bytes.
    pub(super) fn has_inbound(&self) -> bool {
        !self.state().inbound.is_empty()
    }

    /// Reads as an operating system's socket would, without registering for a wake-up.
    pub(super) fn read(&self, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut state = self.state();
        if state.severed {
            return Poll::Ready(Err(ErrorKind::ConnectionAborted.into()));
        }
        if state.inbound.is_empty() {
            return match state.inbound_end {
                None => Poll::Pending,
                Some(End::Closed) => Poll::Ready(Ok(0)),
                Some(End::Failed(kind)) => Poll::Ready(Err(kind.into())),
            };
        }
        let len = buf.len().min(state.inbound.len());
        state.inbound.copy_to_slice(&mut buf[..len]);
        state.transferred = true;
        Poll::Ready(Ok(len))
    }

    /// Writes as an operating system's socket would, without registering for a wake-up.
    pub(super) fn write(&self, buf: &[u8]) -> Poll<io::Result<usize>> {
        let mut state = self.state();
        if let Err(kind) = state.writable() {
            return Poll::Ready(Err(kind.into()));
        }
        let len = buf.len().min(CAPACITY.saturating_sub(state.outbound.len()));
        if len == 0 && !buf.is_empty() {
            state.writer_blocked = true;
            return Poll::Pending;
        }
        state.outbound.extend_from_slice(&buf[..len]);
        state.transferred = true;
        Poll::Ready(Ok(len))
    }

    /// Returns an error if written data can no longer be sent.
    pub(super) fn flush(&self) -> io::Result<()> {
        self.state().writable().map_err(io::Error::from)
    }
}

impl State {
    fn writable(&self) -> Result<(), ErrorKind> {
        if self.severed { Err(ErrorKind::ConnectionAborted) } else { self.outbound_error.map_or(Ok(()), Err) }
    }
}
