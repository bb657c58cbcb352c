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
use tokio_rustls::TlsStream;

use super::{Identity, Secret};

/// A TCP connection, with or without TLS.
pub struct RealStream {
    kind: Kind,
    /// The peer's certificate (DER), set when the TLS handshake completes.
    certificate: Arc<OnceLock<Vec<u8>>>,
}

enum Kind {
    /// The handshake is pending. The first read or write drives it, so a slow peer does not block the accept loop.
    Handshake(Pin<Box<dyn Future<Output = io::Result<Transport>> + Send + Sync>>),
    Open(Transport),
    /// The handshake failed. All further I/O returns an error.
    Failed,
}

/// A connection after its handshake.
pub(super) enum Transport {
    Plain(TcpStream),
    Secure(Box<TlsStream<TcpStream>>),
}

impl std::fmt::Debug for RealStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if let Kind::Open(Transport::Plain(_)) = self.kind { "TCP" } else { "TLS" })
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
        Self::new(Kind::Open(Transport::Plain(stream)))
    }

    /// Wraps an accepted connection in TLS, presenting `identity` to the client.
    pub fn secure(stream: TcpStream, identity: &Identity) -> Self {
        let accept = identity.acceptor().accept(stream);
        Self::new(Kind::Handshake(Box::pin(async { Ok(Transport::Secure(Box::new(accept.await?.into()))) })))
    }

    /// Wraps an accepted connection whose peer must authenticate with `secret`.
    pub(super) fn accept_peer(stream: TcpStream, secret: &Secret) -> Self {
        Self::new(Kind::Handshake(Box::pin(secret.clone().accept(stream))))
    }

    /// Wraps an outgoing connection whose peer must authenticate with `secret`.
    pub(super) fn connect_peer(stream: TcpStream, secret: &Secret) -> Self {
        Self::new(Kind::Handshake(Box::pin(secret.clone().connect(stream))))
    }

    #[cfg(test)]
    pub(super) fn socket(&self) -> &TcpStream {
        match &self.kind {
            Kind::Open(Transport::Plain(stream)) => stream,
            _ => panic!("not a plain stream"),
        }
    }

    fn poll_handshake(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let handshake = match &mut self.kind {
            Kind::Open(_) => return Poll::Ready(Ok(())),
            Kind::Failed => return Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
            Kind::Handshake(handshake) => ready!(handshake.as_mut().poll(context)),
        };
        // Record a failure, because the caller may still poll the stream to shut it down.
        let transport = handshake.inspect_err(|_| self.kind = Kind::Failed)?;
        if let Transport::Secure(stream) = &transport
            && let Some(presented) = stream.get_ref().1.peer_certificates().and_then(<[_]>::first)
        {
            let _ = self.certificate.set(presented.to_vec());
        }
        self.kind = Kind::Open(transport);
        Poll::Ready(Ok(()))
    }
}

/// Completes any pending handshake, then forwards the method call to the TCP or TLS stream.
macro_rules! on_stream {
    ($self:ident, $context:ident, $method:ident $(, $argument:ident)*) => {{
        let this = $self.get_mut();
        ready!(this.poll_handshake($context))?;
        match &mut this.kind {
            Kind::Open(Transport::Plain(stream)) => Pin::new(stream).$method($context $(, $argument)*),
            Kind::Open(Transport::Secure(stream)) => Pin::new(stream.as_mut()).$method($context $(, $argument)*),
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
