//! The socket API of a simulated process: streams and listeners.
//!
//! It models reads and writes that block on kernel buffers, half-close, close on drop (with a reset if data is unread)
//! and cancelled connects. A write succeeds once the data is in the kernel's buffer, so a flush does nothing.
//!
//! Not modelled: per-socket options other than timeouts, TLS, passing sockets between processes, and local errors such
//! as running out of file descriptors.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use warren_platform::Listener;

use super::{ConnectionId, connection::Phase, timeouts::SocketTimeouts};
use crate::machine::Machine;

/// One end of a simulated TCP connection. Dropping it closes the connection, with a reset if there is unread data.
pub struct SimStream {
    machine: Rc<Machine>,
    id: ConnectionId,
}

/// A handle for setting the options of a [`SimStream`] that another task owns.
#[derive(Clone)]
pub struct Socket {
    machine: Rc<Machine>,
    id: ConnectionId,
}

impl Socket {
    /// Replaces the timeouts of [`StreamConfig`](super::StreamConfig). It has no effect after the stream has ended.
    pub fn set_timeouts(&self, timeouts: SocketTimeouts) {
        self.machine.kernel.with(|stack| {
            if let Some((connection, _)) = stack.connection(self.id) {
                connection.set_timeouts(timeouts);
                stack.request_flush(self.id);
            }
        });
    }
}

impl SimStream {
    pub fn socket(&self) -> Socket {
        Socket { machine: Rc::clone(&self.machine), id: self.id }
    }

    /// Waits for the end of the handshake.
    pub async fn connected(&self) -> io::Result<()> {
        poll_fn(|context| {
            self.poll_with(|connection, _| {
                if let Some(error) = connection.error {
                    return Poll::Ready(Err(error.into()));
                }
                if connection.phase == Phase::Established {
                    return Poll::Ready(Ok(()));
                }
                connection.write_waker = Some(context.waker().clone());
                Poll::Pending
            })
        })
        .await
    }

    fn poll_with<T>(
        &self,
        act: impl FnOnce(&mut super::connection::Connection, &super::StreamConfig) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        self.machine.kernel.with(|stack| {
            let Some((connection, config)) = stack.connection(self.id) else {
                // The stack has removed the connection, because the machine lost power or was unplugged.
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            };
            let result = act(connection, config);
            if connection.wants_flush() {
                stack.request_flush(self.id);
            }
            result
        })
    }
}

impl AsyncRead for SimStream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if buffer.remaining() == 0 {
            return Poll::Ready(Ok(()));
        }
        self.poll_with(|connection, config| match connection.read(buffer, config) {
            Some(result) => Poll::Ready(result.map(|_| ())),
            None => {
                connection.read_waker = Some(context.waker().clone());
                Poll::Pending
            }
        })
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_with(|connection, config| match connection.write(bytes, config) {
            Some(result) => Poll::Ready(result),
            None => {
                connection.write_waker = Some(context.waker().clone());
                Poll::Pending
            }
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_with(|connection, _| {
            connection.finish();
            Poll::Ready(Ok(()))
        })
    }
}

impl Drop for SimStream {
    fn drop(&mut self) {
        let now = self.machine.now();
        self.machine.kernel.with(|stack| stack.close(now, self.id));
    }
}

/// Starts to connect to `port` on machine `to`. Dropping the stream cancels that.
pub(crate) fn dial(machine: Rc<Machine>, to: crate::MachineId, port: u16) -> SimStream {
    let id = machine.world.next_connection_id();
    let now = machine.now();
    machine.kernel.with(|stack| stack.dial(now, id, to, port));
    SimStream { machine, id }
}

/// Listens on `port`, or on any free port if it is 0.
pub(crate) fn listen(machine: Rc<Machine>, port: u16) -> io::Result<SimListener> {
    let (port, number) = machine.kernel.with(|stack| stack.bind(port))?;
    Ok(SimListener { machine, port, number })
}

/// A simulated TCP listener. Dropping it resets the connections that it has not accepted.
pub struct SimListener {
    machine: Rc<Machine>,
    port: u16,
    number: u64,
}

impl SimListener {
    /// Returns the bound port, which is the assigned port if 0 was requested.
    pub fn port(&self) -> u16 {
        self.port
    }
}

impl Listener for SimListener {
    type Stream = SimStream;

    async fn accept(&mut self) -> io::Result<(SimStream, String)> {
        poll_fn(|context| {
            let accepted =
                self.machine.kernel.with(|stack| stack.accept(self.port, self.number, context.waker())).transpose();
            match accepted {
                None => Poll::Pending,
                Some(Err(error)) => Poll::Ready(Err(error)),
                Some(Ok((id, peer))) => {
                    let stream = SimStream { machine: Rc::clone(&self.machine), id };
                    Poll::Ready(Ok((stream, format!("{}:{}", self.machine.world.name(peer), id.0))))
                }
            }
        })
        .await
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        let now = self.machine.now();
        self.machine.kernel.with(|stack| stack.unbind(now, self.port, self.number));
    }
}
