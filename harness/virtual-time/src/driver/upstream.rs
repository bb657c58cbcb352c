//! The simulated connection that stands for a process's socket.
//!
//! The process's `connect` ends when the simulated handshake does. So a killed node refuses it, and a node that is
//! powered off or partitioned leaves it unanswered. The simulated socket has the process's timeouts, and its errors
//! reach the process.

use std::{
    cell::Cell,
    io,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use ferret_app::{Network, Stream};
use ferret_sim::{KeepAlive, LocalBoxFuture, SimStream, SocketTimeouts};
use ferret_supervisor::TcpTimeouts;
use rustix::io::Errno;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use warren_platform::NodeId;

use crate::driver::machine::Machine;

/// The error that has ended a simulated connection, if any.
pub type Failure = Rc<Cell<Option<Errno>>>;

/// A machine whose one connection is already established.
pub struct Dialled {
    machine: Rc<Machine>,
    upstream: Cell<Option<Upstream>>,
    timeouts: Box<dyn Fn() -> Option<TcpTimeouts>>,
}

struct Upstream {
    stream: SimStream,
    failure: Failure,
}

impl Dialled {
    /// `timeouts` returns the current options of the process's socket.
    pub fn new(
        machine: Rc<Machine>,
        stream: SimStream,
        failure: Failure,
        timeouts: impl Fn() -> Option<TcpTimeouts> + 'static,
    ) -> Rc<Self> {
        let upstream = Cell::new(Some(Upstream { stream, failure }));
        Rc::new(Self { machine, upstream, timeouts: Box::new(timeouts) })
    }
}

impl Network for Dialled {
    fn connect(&self, _: NodeId) -> LocalBoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let upstream = self.upstream.take().expect("the proxy connects once for each client");
        Box::pin(async move { Ok(Box::new(upstream) as _) })
    }

    fn spawn(&self, task: LocalBoxFuture<'static, ()>) {
        self.machine.spawn(task);
    }

    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'static, ()> {
        self.machine.sleep(duration)
    }

    fn client_keep_alive(&self) -> Option<Duration> {
        Some((self.timeouts)()?.keep_alive?.idle)
    }
}

pub fn simulated_timeouts(timeouts: TcpTimeouts) -> SocketTimeouts {
    let keep_alive =
        timeouts.keep_alive.map(|it| KeepAlive { idle: it.idle, interval: it.interval, probes: it.probes });
    SocketTimeouts { keep_alive, user_timeout: timeouts.user_timeout }
}

pub fn errno(error: &io::Error) -> Errno {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => Errno::CONNREFUSED,
        io::ErrorKind::TimedOut => Errno::TIMEDOUT,
        _ => Errno::CONNRESET,
    }
}

impl Upstream {
    fn note_failure<T>(&self, poll: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if let Poll::Ready(Err(error)) = &poll {
            self.failure.set(Some(errno(error)));
        }
        poll
    }
}

impl AsyncRead for Upstream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.note_failure(poll)
    }
}

impl AsyncWrite for Upstream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.note_failure(poll)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
