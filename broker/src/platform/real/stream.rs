//! TCP streams with optional TLS.

use std::{
    io,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::{Accept, Connect, TlsStream};

use super::{Identity, Secret};

/// A TCP connection, with or without TLS.
pub struct RealStream {
    kind: Kind,
    /// The peer's certificate (DER), set when the TLS handshake completes.
    certificate: Arc<OnceLock<Vec<u8>>>,
}

enum Kind {
    Plain(TcpStream),
    /// A TLS handshake with a client is pending. The first read or write drives it, so a slow client does not block the
    /// accept loop.
    AcceptingClient(Box<Accept<TcpStream>>),
    /// A TLS handshake is pending on a connection accepted from another node.
    AcceptingPeer(Box<Accept<TcpStream>>),
    ConnectingToPeer(Box<Connect<TcpStream>>),
    Secure(Box<TlsStream<TcpStream>>),
    /// The TLS handshake failed. All further I/O returns an error.
    Failed,
}

impl std::fmt::Debug for RealStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if let Kind::Plain(_) = self.kind { "TCP" } else { "TLS" })
    }
}

impl RealStream {
    fn new(kind: Kind) -> Self {
        Self { kind, certificate: Arc::default() }
    }

    pub(super) fn certificate(&self) -> Arc<OnceLock<Vec<u8>>> {
        Arc::clone(&self.certificate)
    }

    /// Wraps an incoming or outgoing connection without TLS.
    pub fn plain(stream: TcpStream) -> Self {
        Self::new(Kind::Plain(stream))
    }

    /// Wraps an accepted connection in TLS, presenting `identity` to the client.
    pub fn secure(stream: TcpStream, identity: &Identity) -> Self {
        Self::new(Kind::AcceptingClient(Box::new(identity.acceptor().accept(stream))))
    }

    /// Wraps an accepted connection whose peer must authenticate with `secret`.
    pub(super) fn accept_peer(stream: TcpStream, secret: &Secret) -> Self {
        Self::new(Kind::AcceptingPeer(Box::new(secret.acceptor.accept(stream))))
    }

    /// Wraps an outgoing connection whose peer must authenticate with `secret`.
    pub(super) fn connect_peer(stream: TcpStream, secret: &Secret) -> Self {
        Self::new(Kind::ConnectingToPeer(Box::new(secret.connector.connect(Secret::server_name(), stream))))
    }

    #[cfg(test)]
    pub(super) fn socket(&self) -> &TcpStream {
        match &self.kind {
            Kind::Plain(stream) => stream,
            _ => panic!("not a plain stream"),
        }
    }

    fn poll_handshake(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let handshake: io::Result<TlsStream<TcpStream>> = match &mut self.kind {
            Kind::Plain(_) | Kind::Secure(_) => return Poll::Ready(Ok(())),
            Kind::Failed => return Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
            Kind::AcceptingClient(accept) => ready!(Pin::new(accept.as_mut()).poll(context)).map(Into::into),
            Kind::AcceptingPeer(accept) => {
                ready!(Pin::new(accept.as_mut()).poll(context)).map(Into::into).map_err(to_authentication_error)
            }
            Kind::ConnectingToPeer(connect) => {
                ready!(Pin::new(connect.as_mut()).poll(context)).map(Into::into).map_err(to_authentication_error)
            }
        };
        // Record a failure, because the caller may still poll the stream to shut it down.
        let stream = handshake.inspect_err(|_| self.kind = Kind::Failed)?;
        if let Some(presented) = stream.get_ref().1.peer_certificates().and_then(<[_]>::first) {
            let _ = self.certificate.set(presented.to_vec());
        }
        self.kind = Kind::Secure(Box::new(stream));
        Poll::Ready(Ok(()))
    }
}

/// Converts a TLS protocol error in the peer handshake into an authentication error (`PermissionDenied`).
fn to_authentication_error(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::InvalidData {
        return io::Error::new(io::ErrorKind::PermissionDenied, "it does not know this cluster's secret");
    }
    error
}

/// Completes any pending handshake, then forwards the method call to the TCP or TLS stream.
macro_rules! on_stream {
    ($self:ident, $context:ident, $method:ident $(, $argument:ident)*) => {{
        let this = $self.get_mut();
        ready!(this.poll_handshake($context))?;
        match &mut this.kind {
            Kind::Plain(stream) => Pin::new(stream).$method($context $(, $argument)*),
            Kind::Secure(stream) => Pin::new(stream.as_mut()).$method($context $(, $argument)*),
            _ => unreachable!("the handshake is over"),
        }
    }};
}

impl AsyncRead for RealStream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        on_stream!(self, context, poll_read, into)
    }
}

impl AsyncWrite for RealStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        on_stream!(self, context, poll_write, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        on_stream!(self, context, poll_flush)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        on_stream!(self, context, poll_shutdown)
    }
}
