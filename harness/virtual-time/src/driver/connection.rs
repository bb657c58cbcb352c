//! A program's socket as a stream of the simulation.

use std::{
    io,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use ferret_app::{Abort, LinkStream};
use ferret_sim::SimPlatform;
use ferret_supervisor::ConnectionId;
use rustix::io::Errno;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use xxhash_rust::xxh3::xxh3_64;

use super::Driver;
use crate::driver::upstream::Failure;

/// Linux gives up on unacknowledged data after about this time, with its default `tcp_retries2`.
const RETRANSMISSION_LIMIT: Duration = Duration::from_secs(925);

type Tap = Box<dyn Fn(&[u8])>;

/// Ferret's end of a connection with a program.
pub struct Connection {
    pub(super) driver: Rc<Driver>,
    pub(super) id: ConnectionId,
    pub(super) platform: SimPlatform,
    /// The error that the program gets when this is dropped.
    pub failure: Failure,
    /// Sees the bytes that the program sends.
    pub on_read: Option<Tap>,
}

impl Connection {
    pub fn new(driver: &Rc<Driver>, id: ConnectionId, platform: &SimPlatform) -> Self {
        Self { driver: Rc::clone(driver), id, platform: platform.clone(), failure: Failure::default(), on_read: None }
    }

    fn passed(&self, bytes: &[u8]) {
        self.platform.trace(bytes.len() as u64, xxh3_64(bytes));
        self.driver.last_traffic.set(self.platform.nanos());
        self.driver.changed.notify_one();
    }
}

impl LinkStream for Connection {
    fn abort(self: Box<Self>, cause: Abort) {
        self.failure.set(Some(if cause == Abort::TimedOut { Errno::TIMEDOUT } else { Errno::CONNRESET }));
    }

    fn timeout(&self, has_unacknowledged_data: bool) -> Option<Duration> {
        let timeouts = self.driver.call(|supervisor| supervisor.timeouts(self.id))?;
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
        let readers = &mut self.driver.readers.borrow_mut();
        // While a waker is registered, the supervisor has not reported new data.
        if !readers.contains_key(&self.id) {
            let space = buffer.initialize_unfilled();
            match self.driver.call(|supervisor| supervisor.read(self.id, space)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => {
                    let count = read?;
                    self.passed(&space[..count]);
                    if let Some(tap) = &self.on_read {
                        tap(&space[..count]);
                    }
                    buffer.advance(count);
                    return Poll::Ready(Ok(()));
                }
            }
        }
        readers.insert(self.id, cx.waker().clone());
        Poll::Pending
    }
}

impl AsyncWrite for Connection {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.driver.call(|supervisor| supervisor.write(self.id, bytes)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.driver.writers.borrow_mut().insert(self.id, cx.waker().clone());
                Poll::Pending
            }
            written => Poll::Ready(written.inspect(|count| self.passed(&bytes[..*count]))),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.driver.change(|supervisor| supervisor.shut_down(self.id));
        Poll::Ready(Ok(()))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.readers.borrow_mut().remove(&self.id);
        self.driver.sockets.borrow_mut().remove(&self.id);
        self.driver.change(|supervisor| match self.failure.get() {
            Some(errno) => supervisor.fail(self.id, errno.raw_os_error()),
            None => supervisor.close(self.id),
        });
    }
}
