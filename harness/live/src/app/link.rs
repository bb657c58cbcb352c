//! The port of a link in a live run. The client gets it in place of the server's own port.
//!
//! The port accepts every connection, as a load balancer does. If the server is down, the client sees a reset and not a
//! refusal.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use ferret_app::{Abort, Link, LinkStream, Network};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
};

use crate::real::{now, sleep, spawn};

/// A connection waits this long for a running server that does not listen yet.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Returns a new port whose connections reach `server_port` through `link`.
pub fn open(link: Link, server_port: u16, network: Rc<dyn Network>) -> io::Result<u16> {
    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    let port = listener.local_addr()?.port();
    spawn(async move {
        loop {
            match listener.accept().await {
                Ok((client, _)) => {
                    _ = spawn(serve(link.clone(), Socket::new(client), server_port, Rc::clone(&network)))
                }
                // Ferret may be out of descriptors for a moment.
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        }
    });
    Ok(port)
}

async fn serve(link: Link, client: Box<Socket>, server_port: u16, network: Rc<dyn Network>) {
    link.reachable().await;
    let began = now();
    while link.is_server_running() && began.elapsed() < LISTEN_TIMEOUT {
        for address in [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()] {
            if let Ok(server) = TcpStream::connect((address, server_port)).await {
                return link.relay(client, Socket::new(server), network).await;
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
    client.abort(Abort::Reset);
}

struct Socket(TcpStream);

impl Socket {
    fn new(stream: TcpStream) -> Box<Self> {
        // This fails only for a closed stream, which the first read reports.
        let _ = stream.set_nodelay(true);
        Box::new(Self(stream))
    }
}

impl LinkStream for Socket {
    fn abort(self: Box<Self>, _: Abort) {
        // This fails only for a stream that has already ended.
        let _ = self.0.set_zero_linger();
    }
}

impl AsyncRead for Socket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
