//! A client's connection, which uses TLS if its first byte is that of a handshake.
//!
//! Every read enters the trace. So the first byte is not peeked: it comes from the proxy's own first read.

use std::{
    io::{self, Cursor},
    mem,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use ferret_app::Stream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, Chain, Join, ReadBuf, ReadHalf, WriteHalf, join, split};
use tokio_rustls::{Accept, server::TlsStream};

use super::Tls;

/// The first byte of a TLS handshake. AMQP begins with `A`.
const HANDSHAKE: u8 = 22;

pub struct MaybeTls<S> {
    state: State<S>,
    /// Whether the client uses TLS, and may still reject the certificate. Some do that after the handshake.
    awaits_data: bool,
    tls: Rc<Tls>,
    process: String,
}

/// A connection whose first bytes are read again.
type Rewound<S> = Join<Chain<Cursor<Vec<u8>>, ReadHalf<S>>, WriteHalf<S>>;

enum State<S> {
    /// The client has sent nothing.
    Unknown(S),
    Plain(S),
    Handshake(Box<Accept<Rewound<S>>>),
    Secure(Box<TlsStream<Rewound<S>>>),
    /// Only while the state is being replaced.
    Moved,
}

impl<S: Stream> MaybeTls<S> {
    pub fn new(connection: S, tls: Rc<Tls>, process: &str) -> Self {
        Self { state: State::Unknown(connection), awaits_data: false, tls, process: process.to_owned() }
    }

    /// Returns the stream of plain bytes. There is none during a handshake, but AMQP's client speaks first.
    fn plain(&mut self) -> io::Result<Pin<&mut dyn Stream>> {
        match &mut self.state {
            State::Unknown(stream) | State::Plain(stream) => Ok(Pin::new(stream)),
            State::Secure(stream) => Ok(Pin::new(stream)),
            State::Handshake(_) | State::Moved => Err(io::ErrorKind::NotConnected.into()),
        }
    }

    /// Makes the connection's first read. If that begins a handshake, `buffer` gets nothing.
    fn poll_first_bytes(&mut self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        ready!(self.plain()?.poll_read(cx, buffer))?;
        let State::Unknown(stream) = mem::replace(&mut self.state, State::Moved) else { unreachable!() };
        self.state = match &buffer.filled()[start..] {
            first_bytes @ [HANDSHAKE, ..] => {
                let (reader, writer) = split(stream);
                let rewound = join(Cursor::new(first_bytes.to_vec()).chain(reader), writer);
                buffer.set_filled(start);
                State::Handshake(Box::new(self.tls.acceptor().accept(rewound)))
            }
            _ => State::Plain(stream),
        };
        Poll::Ready(Ok(()))
    }

    /// Completes the handshake, and reads the first data.
    fn poll_first_data(&mut self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let State::Handshake(accept) = &mut self.state {
            self.state = State::Secure(Box::new(ready!(Pin::new(&mut **accept).poll(cx))?));
        }
        self.plain()?.poll_read(cx, buffer)
    }
}

impl<S: Stream> AsyncRead for MaybeTls<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let State::Unknown(_) = self.state {
            ready!(self.poll_first_bytes(cx, buffer))?;
            if let State::Plain(_) = self.state {
                return Poll::Ready(Ok(()));
            }
            self.awaits_data = true;
        }
        if !self.awaits_data {
            return self.plain()?.poll_read(cx, buffer);
        }
        let start = buffer.filled().len();
        let result = ready!(self.poll_first_data(cx, buffer));
        self.awaits_data = false;
        if buffer.filled().len() > start {
            self.tls.note_success(&self.process);
        } else {
            self.tls.note_failure(&self.process, result.as_ref().err());
        }
        Poll::Ready(result)
    }
}

impl<S: Stream> AsyncWrite for MaybeTls<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.plain()?.poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.plain()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.plain()?.poll_shutdown(cx)
    }
}
