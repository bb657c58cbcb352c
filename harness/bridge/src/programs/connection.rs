//! A process's socket as a stream of the simulation.

use std::{
    io,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use ferret_app::internal::{Abort, LinkStream};
use ferret_sim::SimPlatform;
use ferret_supervisor::ConnectionId;
use rustix::io::Errno;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use xxhash_rust::xxh3::xxh3_64;

use super::Programs;
use crate::upstream::Failure;

/// Linux gives up on unacknowledged data after about this time, with its default `tcp_retries2`.
const RETRANSMISSION_LIMIT: Duration = Duration::from_secs(925);

/// The proxy's end of a connection with a process.
pub(super) struct Connection {
    pub programs: Rc<Programs>,
    pub id: ConnectionId,
    pub platform: SimPlatform,
    pub failure: Failure,
}

impl Connection {
    fn passed(&self, bytes: &[u8]) {
        self.platform.trace(bytes.len() as u64, xxh3_64(bytes));
        self.programs.last_traffic.set(self.platform.nanos());
        self.programs.changed.notify_one();
    }
}

impl LinkStream for Connection {
    fn abort(self: Box<Self>, cause: Abort) {
        self.failure.set(Some(if cause == Abort::TimedOut { Errno::TIMEDOUT } else { Errno::CONNRESET }));
    }

    fn timeout(&self, has_unacknowledged_data: bool) -> Option<Duration> {
        let timeouts = self.programs.call(|supervisor| supervisor.timeouts(self.id))?;
        if has_unacknowledged_data {
            return Some(timeouts.user_timeout.unwrap_or(RETRANSMISSION_LIMIT));
        }
        let keep_alive = timeouts.keep_alive?;
        let by_probes = keep_alive.idle + keep_alive.interval * keep_alive.probes;
        Some(timeouts.user_timeout.map_or(by_probes, |limit| limit.max(keep_alive.idle + keep_alive.interval)))
    }
}

impl AsyncRead for Connection {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let readers = &mut self.programs.state.borrow_mut().readers;
        // While a waker is registered, the supervisor has not reported new data.
        if !readers.contains_key(&self.id) {
            let space = buffer.initialize_unfilled();
            match self.programs.call(|supervisor| supervisor.read(self.id, space)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => {
                    return Poll::Ready(
                        read.inspect(|count| self.passed(&space[..*count])).map(|count| buffer.advance(count)),
                    );
                }
            }
        }
        readers.insert(self.id, cx.waker().clone());
        Poll::Pending
    }
}

impl AsyncWrite for Connection {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.programs.call(|supervisor| supervisor.write(self.id, bytes)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.programs.state.borrow_mut().writers.insert(self.id, cx.waker().clone());
                Poll::Pending
            }
            written => Poll::Ready(written.inspect(|count| self.passed(&bytes[..*count]))),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.programs.change(|supervisor| supervisor.shut_down(self.id));
        Poll::Ready(Ok(()))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.programs.state.borrow_mut().readers.remove(&self.id);
        self.programs.state.borrow_mut().sockets.remove(&self.id);
        self.programs.change(|supervisor| match self.failure.get() {
            Some(errno) => supervisor.fail(self.id, errno.raw_os_error()),
            None => supervisor.close(self.id),
        });
    }
}
