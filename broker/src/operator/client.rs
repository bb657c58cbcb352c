//! The client side of operator requests. Follows redirects to the leader and retries until a final reply or the
//! timeout.

use std::{future::Future, io, time::Duration};

use tokio::io::{AsyncRead, AsyncWrite};

use super::{Reply, Request};
use crate::{
    platform::Platform,
    replication::{read_operator_frame, write_operator_frame},
};

/// How long to wait for a node's reply before trying the next node.
const REPLY_TIMEOUT: Duration = Duration::from_secs(8);
/// The delay between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The network and clock that operator requests need. Implemented for every `Platform`.
#[expect(async_fn_in_trait, reason = "an operator is single-threaded: no future of it needs to be Send")]
pub trait OperatorTransport {
    type Stream: AsyncRead + AsyncWrite + Unpin;

    /// Connects to `address` (`host:port`).
    async fn connect(&self, address: &str) -> io::Result<Self::Stream>;

    /// Returns the monotonic time.
    fn now(&self) -> Duration;

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()>;
}

impl<P: Platform> OperatorTransport for P {
    type Stream = P::Stream;

    async fn connect(&self, address: &str) -> io::Result<P::Stream> {
        Platform::connect(self, address).await
    }

    fn now(&self) -> Duration {
        Platform::now(self)
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> {
        Platform::sleep(self, duration)
    }
}

/// Why an operator request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The cluster refused the request.
    #[error("{0}")]
    Refused(String),
    /// The operator lacks the secret of the node at `address`.
    #[error("cannot authenticate to {address}: {reason}")]
    Denied { address: String, reason: String },
    /// The request timed out, but may still take effect. `last` is the reason why the last attempt failed.
    #[error("not done within {within:?}: {last}")]
    Unfinished { within: Duration, last: String },
}

/// Sends `request` to the cluster, following redirects and retrying for up to `within`. `addresses` are cluster
/// addresses of nodes; one is enough. Never returns [`Reply::Elsewhere`], [`Reply::Later`] or [`Reply::Refused`].
///
/// # Errors
/// Returns a [`RequestError`] if the request is refused or times out.
pub async fn send_request<A: OperatorTransport>(
    transport: &A,
    addresses: &[String],
    request: &Request,
    within: Duration,
) -> Result<Reply, RequestError> {
    let deadline = transport.now() + within;
    let mut last = "there is no node to ask".to_owned();
    // Set if an attempt may have taken effect: its reply was lost, or the change had started but not finished.
    let mut maybe_applied = false;
    let mut candidates = addresses.iter().cycle();
    let mut next: Option<String> = None;
    while let Some(left) = deadline.checked_sub(transport.now()).filter(|left| !left.is_zero()) {
        let Some(address) = next.take().or_else(|| candidates.next().cloned()) else { break };
        let result = tokio::select! {
            biased;
            result = request_once(transport, &address, request) => result,
            () = transport.sleep(left.min(REPLY_TIMEOUT)) => {
                maybe_applied = true;
                Err(io::Error::new(io::ErrorKind::TimedOut, "no answer"))
            }
        };
        match result {
            Ok(Reply::Elsewhere { node, address }) => {
                last = format!("redirected to {node}");
                next = Some(address);
                continue;
            }
            Ok(Reply::Later(reason)) => {
                maybe_applied = true;
                last = reason;
                next = Some(address);
            }
            Ok(Reply::Refused { already: Some(change), .. }) if maybe_applied => return Ok(Reply::Done(change)),
            Ok(Reply::Refused { reason, .. }) => return Err(RequestError::Refused(reason)),
            Ok(reply) => return Ok(reply),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                return Err(RequestError::Denied { address, reason: error.to_string() });
            }
            // The deadline cut this attempt short. Keep the previous error, which is more informative.
            Err(_) if left < REPLY_TIMEOUT && transport.now() >= deadline => break,
            Err(error) => {
                maybe_applied |= error.kind() != io::ErrorKind::ConnectionRefused;
                last = match error.kind() {
                    io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
                        format!(
                            "{address} closed the connection: the node is stopping, or only one side has a --secret"
                        )
                    }
                    _ => format!("{address}: {error}"),
                };
            }
        }
        transport.sleep(RETRY_DELAY).await;
    }
    if maybe_applied {
        last.push_str("; the request may still take effect");
    }
    Err(RequestError::Unfinished { within, last })
}

/// Sends one request to one node and reads the reply. The caller must apply a timeout.
pub(crate) async fn request_once<A: OperatorTransport>(
    transport: &A,
    address: &str,
    request: &Request,
) -> io::Result<Reply> {
    let mut stream = transport.connect(address).await?;
    let request = postcard::to_stdvec(request).expect("plain structs in memory always encode");
    write_operator_frame(&mut stream, request).await?;
    let reply = read_operator_frame(&mut stream).await?;
    postcard::from_bytes(&reply).map_err(|_| {
        io::Error::new(io::ErrorKind::InvalidData, "cannot decode the reply: the node runs another version")
    })
}
