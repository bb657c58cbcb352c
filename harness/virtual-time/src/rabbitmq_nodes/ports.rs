//! Serves the ports of an Erlang VM: that of its port mapper, and those on which it listens.

use std::{convert::Infallible, io, rc::Rc};

use ferret_rabbitmq::epmd::Reply;
use ferret_sim::SimPlatform;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use warren_platform::{Listener, Platform};

use crate::driver::{Connection, Driver, relay};

/// Answers the one request of a connection.
pub(super) async fn serve_port_mapper(
    mut connection: Connection,
    answer: impl FnOnce(&[u8]) -> Reply,
) -> io::Result<()> {
    let mut request = vec![0; usize::from(connection.read_u16().await?)];
    connection.read_exact(&mut request).await?;
    let reply = answer(&request);
    connection.write_all(&reply.bytes).await?;
    if reply.is_registration {
        connection.read_u8().await?;
    }
    Ok(())
}

/// Passes the machine's connections to the VM, until it no longer listens. A `close` is not reported, so the first
/// connection after it is accepted and then closed.
pub(super) async fn accept_connections(
    driver: &Rc<Driver>,
    platform: &SimPlatform,
    port: u16,
) -> io::Result<Infallible> {
    let mut listener = platform.listen(&format!("{}:{port}", platform.name())).await?;
    loop {
        let (stream, _) = listener.accept().await?;
        let id = driver.change(|session| session.connect(port))?;
        driver.share_timeouts(id, &stream);
        let connection = Connection::new(driver, id, platform);
        platform.spawn("relay", async { drop(relay(connection, stream).await) });
    }
}
