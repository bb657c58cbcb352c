//! The listeners and streams of any platform, behind trait objects.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::BoxFuture;
use crate::platform::{Listener, Platform};

pub(crate) struct ErasedListener(Box<dyn DynListener>);

impl ErasedListener {
    pub(super) fn new<P: Platform>(listener: P::Listener) -> Self {
        Self(Box::new(ListenerAdapter::<P>(listener)))
    }
}

impl Listener for ErasedListener {
    type Stream = ErasedStream;

    async fn accept(&mut self) -> io::Result<(ErasedStream, String)> {
        self.0.accept().await
    }
}

trait DynListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(ErasedStream, String)>>;
}

struct ListenerAdapter<P: Platform>(P::Listener);

impl<P: Platform> DynListener for ListenerAdapter<P> {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(ErasedStream, String)>> {
        Box::pin(async move {
            let (stream, peer) = self.0.accept().await?;
            Ok((ErasedStream::new::<P>(stream), peer))
        })
    }
}

trait DynStream: AsyncRead + AsyncWrite {}

impl<S: AsyncRead + AsyncWrite> DynStream for S {}

pub(crate) struct ErasedStream {
    inner: Pin<Box<dyn DynStream>>,
    pub(super) certificate: Arc<OnceLock<Vec<u8>>>,
}

impl ErasedStream {
    pub(super) fn new<P: Platform>(stream: P::Stream) -> Self {
        Self { certificate: P::certificate(&stream), inner: Box::pin(stream) }
    }
}

impl AsyncRead for ErasedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.inner.as_mut().poll_read(cx, buffer)
    }
}

impl AsyncWrite for ErasedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.inner.as_mut().poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.inner.as_mut().poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner.as_mut().poll_shutdown(cx)
    }
}
