//! The real clock and network for an operator, such as `warren ctl`, which runs without a node.

use std::{
    future::Future,
    io,
    time::{Duration, Instant},
};

use tokio::io::AsyncWriteExt;

use super::{RealStream, Secret, SecretError, dial, secret::is_closed_by_peer, secret_file};
use crate::operator::OperatorTransport;

/// Connects to the cluster ports of nodes, and authenticates with the cluster secret.
#[derive(Clone)]
pub struct RealAdminTransport {
    origin: Instant,
    /// `None` selects the secret in the home folder.
    secret: Option<Secret>,
    allows_no_secret: bool,
}

impl RealAdminTransport {
    /// Uses `secret`, or else the one in the user's home folder. With `allows_no_secret`, a node that runs without a
    /// secret is reached without encryption.
    pub fn new(secret: Option<Secret>, allows_no_secret: bool) -> Self {
        Self { origin: Instant::now(), secret, allows_no_secret }
    }

    fn secret(&self) -> Result<Secret, SecretError> {
        let secret = match &self.secret {
            Some(secret) => secret.clone(),
            None => Secret::read(&secret_file::in_home()?)?,
        };
        Ok(secret.allow_no_secret(self.allows_no_secret))
    }
}

impl OperatorTransport for RealAdminTransport {
    type Stream = RealStream;

    async fn connect(&self, address: &str) -> io::Result<RealStream> {
        let socket = dial(address).await?;

        // Read the secret only now. A node that is just starting generates it before it listens.
        let secret = match self.secret() {
            Ok(secret) => secret,
            Err(_) if self.allows_no_secret => return Ok(RealStream::plain(socket)),
            Err(error) => return Err(denied(&error.to_string())),
        };

        // A flush completes the handshake.
        let mut stream = RealStream::connect_peer(socket, &secret);
        match stream.flush().await {
            Ok(()) => Ok(stream),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                Err(denied(&format!("the node's cluster secret differs from {}", secret.source)))
            }
            // No request was sent, so this counts as a refused connection.
            Err(error) if is_closed_by_peer(&error) => Err(io::Error::new(
                io::ErrorKind::ConnectionRefused,
                "the node is stopping, or it is an older version without a secret, which needs --allow-no-secret",
            )),
            Err(error) => Err(error),
        }
    }

    fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> {
        tokio::time::sleep(duration)
    }
}

fn denied(reason: &str) -> io::Error {
    let text = format!(
        "{reason}. By default, a node keeps its secret in .warren.secret in the home folder of its user. Run this \
         command as that user, copy that file to your home folder, or name the node's file with --secret FILE"
    );
    io::Error::new(io::ErrorKind::PermissionDenied, text)
}
