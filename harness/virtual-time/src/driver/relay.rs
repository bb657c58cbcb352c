//! Joins a program's connection to a stream of the simulated network.

use std::{io, rc::Rc};

use ferret_sim::SimStream;
use tokio::io::{AsyncReadExt, copy_bidirectional};

use super::Connection;
use crate::driver::upstream::errno;

impl Connection {
    /// Serves a program's `connect` with a connection to `address`. The call ends when the simulated handshake does.
    pub async fn relay_to(mut self, address: &str) -> io::Result<()> {
        let id = self.id;
        let driver = Rc::clone(&self.driver);
        let platform = self.platform.clone();

        let handshake = async {
            let stream = platform.dial(address)?;
            driver.share_timeouts(id, &stream);
            stream.connected().await.map(|()| stream)
        };
        let result = tokio::select! {
            biased;
            // The program has closed its socket.
            _ = self.read_u8() => Err(io::ErrorKind::ConnectionAborted.into()),
            result = handshake => result,
        };

        let stream = result.inspect_err(|error| self.failure.set(Some(errno(error))))?;
        driver.change(|session| session.accept(id));
        relay(self, stream).await
    }
}

/// Copies bytes until both directions have ended. An error of the network reaches the program.
pub async fn relay(mut connection: Connection, mut stream: SimStream) -> io::Result<()> {
    let copied = copy_bidirectional(&mut connection, &mut stream).await;
    copied.inspect_err(|error| connection.failure.set(Some(errno(error)))).map(drop)
}
