//! The socket that lapin's I/O thread uses in place of a TCP stream.

use std::{
    cell::RefCell,
    io::{self, ErrorKind},
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
};

use ferret_sim::entropy::{self, EnterGuard, SimHandle};
use futures_io::{AsyncRead, AsyncWrite};

use super::{pipe::Pipe, turn::TurnTaker};

/// A callback that runs when lapin's I/O thread starts.
pub type OnThread = dyn Fn() + Send + Sync;

thread_local! {
    /// This thread's handle for taking turns. As a thread-local, it is dropped after all lapin code on the thread has
    /// run, which signals the thread's exit to the simulation.
    static TURNS: RefCell<Option<TurnTaker>> = const { RefCell::new(None) };

    /// Keeps the thread in the simulation.
    static ENTERED: RefCell<Option<EnterGuard>> = const { RefCell::new(None) };
}

/// Attaches lapin's I/O thread to the simulation and provides its socket. It can be used only once.
pub(super) struct Connector {
    turns: Mutex<Option<TurnTaker>>,
    link: Arc<Pipe>,
    simulation: Option<SimHandle>,
    on_thread: Option<Arc<OnThread>>,
}

impl Connector {
    /// Creates a connector that makes lapin's thread join the calling thread's simulation.
    pub(super) fn new(turns: TurnTaker, link: Arc<Pipe>, on_thread: Option<Arc<OnThread>>) -> Self {
        Self { turns: Mutex::new(Some(turns)), link, simulation: entropy::ticket(), on_thread }
    }

    /// Blocks until the first turn is granted, then returns the socket.
    ///
    /// # Errors
    /// Fails on a second call. Reconnecting is unsupported because lapin sleeps in real time before it.
    pub(super) fn enter(&self) -> io::Result<Socket> {
        let turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Some(mut turns) = turns else {
            return Err(io::Error::new(ErrorKind::Unsupported, "reconnecting needs a new connection in lock-step"));
        };
        turns.take();
        TURNS.set(Some(turns));
        let socket = Socket { link: self.link.clone(), idle: false };
        // lapin has not used randomness or the clock on this thread yet.
        ENTERED.set(self.simulation.clone().map(SimHandle::enter));
        if let Some(on_thread) = &self.on_thread {
            on_thread();
        }
        Ok(socket)
    }
}

/// The replacement for lapin's TCP stream. It yields to the simulation when lapin is idle.
///
/// lapin's loop normally sleeps on an internal channel when its socket is not ready, but here it may block only inside
/// this socket. Every `Pending` result therefore wakes the loop immediately. The socket blocks on the second
/// consecutive empty read, by which time lapin has handled and answered all input.
pub(super) struct Socket {
    link: Arc<Pipe>,
    /// The latest read found nothing.
    idle: bool,
}

impl Socket {
    fn yield_turn(&self) {
        // Once the pipe is severed, the thread must exit within the current turn.
        if self.link.severed() {
            return;
        }
        TURNS.with_borrow_mut(|turns| {
            turns.as_mut().expect("the socket stays on the thread that entered").yield_turn();
        });
    }
}

impl AsyncRead for Socket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        if self.idle && !self.link.has_inbound() {
            self.yield_turn();
        }
        // End of stream also counts as idle, because lapin keeps reading until the simulation thread reacts to it.
        self.idle = !self.link.has_inbound();
        let read = self.link.read(buf);
        if read.is_pending() {
            cx.waker().wake_by_ref();
        }
        read
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = self.link.write(buf);
        if written.is_pending() {
            cx.waker().wake_by_ref();
        }
        written
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.link.flush())
    }

    fn poll_close(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The pump closes the real stream when the thread has ended and all is sent.
        Poll::Ready(Ok(()))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.link.set_panicked();
        }
    }
}
