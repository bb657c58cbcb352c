//! The simulation thread's side of a lapin connection. It moves bytes between the stream and the pipe, and grants turns
//! to lapin's thread.

use std::{
    io::ErrorKind,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use warren_platform::Platform;

use super::{
    pipe::{End, Pipe},
    turn::{Outcome, TurnGranter},
};

/// How often the pump yields to other tasks before it grants a turn. An ack passes through two lapin tasks before it
/// becomes a frame. An earlier turn would be wasted, and costs far more than a yield.
const YIELDS_BEFORE_GRANT: usize = 2;

/// The maximum number of bytes per read from the stream.
const READ_SIZE: usize = 16 * 1024;

/// Moves bytes for lapin's I/O thread and grants it turns. Dropping the pump stops the thread and waits for it to exit.
pub(super) struct Pump<P: Platform> {
    platform: P,
    link: Arc<Pipe>,
    thread: LapinThread,
    poll_every: Option<Duration>,
    stream: P::Stream,
    /// The stream may still yield bytes.
    readable: bool,
    /// Bytes that lapin has written and the stream has not accepted yet.
    unsent: BytesMut,
    /// Whether bytes were written to the stream since the last flush.
    unflushed: bool,
}

impl<P: Platform> Pump<P> {
    pub(super) fn new(
        platform: P,
        link: Arc<Pipe>,
        grants: TurnGranter,
        stream: P::Stream,
        poll_every: Option<Duration>,
    ) -> Self {
        let thread = LapinThread { link: link.clone(), grants, ended: false };
        let unsent = BytesMut::new();
        Self { platform, link, thread, poll_every, stream, readable: true, unsent, unflushed: false }
    }

    /// Runs until lapin's thread has exited and its output is sent, or until the connection is aborted.
    pub(super) async fn run(mut self) {
        while !self.link.aborted() {
            self.thread.grant();
            if self.thread.ended {
                self.flush_and_shutdown().await;
                return;
            }
            // Let the tasks that lapin woke run first, because they may queue more work for lapin.
            tokio::task::yield_now().await;
            self.wait_for_work().await;
            for _ in 0..YIELDS_BEFORE_GRANT {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Waits until lapin may have something to do.
    async fn wait_for_work(&mut self) {
        let poll_timer = self.poll_every.map(|duration| self.platform.sleep(duration));
        let mut poll_timer = pin!(poll_timer);
        // If lapin transferred data, the application may have reacted with an unwatched call.
        let mut has_work = self.poll_every.is_some() && self.link.take_transferred();
        std::future::poll_fn(|cx| {
            has_work |= self.link.take_notified(cx);
            has_work |= self.send(cx);
            has_work |= self.receive(cx);
            if has_work {
                return Poll::Ready(());
            }
            poll_timer.as_mut().as_pin_mut().map_or(Poll::Pending, |timer| timer.poll(cx))
        })
        .await;
    }

    /// Moves incoming data from the stream to lapin. Returns whether data arrived or the stream ended.
    fn receive(&mut self, cx: &mut Context<'_>) -> bool {
        let mut moved = false;
        while self.readable {
            let room = self.link.inbound_capacity().min(READ_SIZE);
            if room == 0 {
                break;
            }
            let mut space = [0; READ_SIZE];
            let mut buf = ReadBuf::new(&mut space[..room]);
            let end = match Pin::new(&mut self.stream).poll_read(cx, &mut buf) {
                Poll::Pending => break,
                Poll::Ready(Ok(())) if buf.filled().is_empty() => Some(End::Closed),
                Poll::Ready(Ok(())) => None,
                Poll::Ready(Err(error)) => Some(End::Failed(error.kind())),
            };
            moved = true;
            match end {
                None => self.link.push_inbound(buf.filled()),
                Some(end) => {
                    self.readable = false;
                    self.link.end_inbound(end);
                }
            }
        }
        moved
    }

    /// Moves lapin's output to the stream. Returns whether lapin needs a turn, because it was waiting for buffer space
    /// or the stream failed.
    fn send(&mut self, cx: &mut Context<'_>) -> bool {
        let mut made_room = false;
        loop {
            if self.unsent.is_empty() {
                let (bytes, waited_for) = self.link.take_outbound();
                self.unsent = bytes;
                made_room |= waited_for;
            }
            match self.poll_send(cx) {
                Poll::Ready(Ok(())) if self.unflushed => {}
                Poll::Ready(Ok(())) | Poll::Pending => return made_room,
                Poll::Ready(Err(kind)) => {
                    self.unsent.clear();
                    self.unflushed = false;
                    self.link.fail_outbound(kind);
                    return true;
                }
            }
        }
    }

    /// Writes to the stream once, or flushes it if no bytes are left.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ErrorKind>> {
        if self.unsent.is_empty() {
            if self.unflushed {
                ready!(Pin::new(&mut self.stream).poll_flush(cx)).map_err(|error| error.kind())?;
                self.unflushed = false;
            }
            return Poll::Ready(Ok(()));
        }
        let sent = ready!(Pin::new(&mut self.stream).poll_write(cx, &self.unsent)).map_err(|error| error.kind())?;
        if sent == 0 {
            return Poll::Ready(Err(ErrorKind::WriteZero));
        }
        self.unsent.advance(sent);
        self.unflushed = true;
        Poll::Ready(Ok(()))
    }

    /// Sends the remaining data and shuts the stream down, as the OS does for a closed socket.
    async fn flush_and_shutdown(mut self) {
        std::future::poll_fn(|cx| {
            self.send(cx);
            if self.unsent.is_empty() && !self.unflushed {
                return Pin::new(&mut self.stream).poll_shutdown(cx).map(|_ignored| ());
            }
            Poll::Pending
        })
        .await;
    }
}

/// A handle to lapin's I/O thread, which runs only during a granted turn. Dropping the handle stops the thread.
struct LapinThread {
    link: Arc<Pipe>,
    grants: TurnGranter,
    ended: bool,
}

impl LapinThread {
    /// Runs lapin's thread until it is idle.
    ///
    /// # Panics
    /// If lapin's thread panicked or timed out. Both fail the run.
    fn grant(&mut self) {
        match self.grants.grant() {
            Outcome::Returned => {}
            Outcome::Ended => {
                self.ended = true;
                assert!(!self.link.panicked(), "lapin's I/O thread panicked (its message is on standard error)");
            }
            Outcome::Hung => {
                self.ended = true;
                let patience = self.grants.timeout();
                panic!("lapin's I/O thread kept its turn for {patience:?} of real time: it is blocked or looping");
            }
        }
    }
}

impl Drop for LapinThread {
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        // Once the pipe is severed, all of lapin's I/O fails, and the next turn lasts until the thread exits.
        self.link.sever();
        let outcome = self.grants.grant();
        // A second panic while unwinding would hide the first.
        if !std::thread::panicking() {
            assert_eq!(outcome, Outcome::Ended, "lapin's I/O thread outlives its connection");
        }
    }
}
