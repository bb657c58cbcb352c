//! Requests to the simulated cluster that do not depend on a scenario's steps: readiness, and the import and export of
//! definitions. Callers need not know which broker the nodes run.

use std::{io, time::Duration};

use ferret_sim::SimPlatform;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use warren::operator::{Reply, Request, send_request};
use warren_platform::{NodeId, Platform};
use warren_protocol::codec::PROTOCOL_HEADER;

use super::SimBackend;
use crate::{client_address, cluster_address};

const PROBE_INTERVAL: Duration = Duration::from_millis(50);

/// A client of the cluster's management interface. Its methods must run in a task of the machine that `platform`
/// belongs to.
pub struct Management {
    /// The peer addresses of the members.
    addresses: Vec<String>,
    timeout: Duration,
}

/// Why a request to the management interface failed.
#[derive(Debug, thiserror::Error)]
pub enum ManagementError {
    /// The cluster answered with an error status, and with this body.
    #[error("{body}")]
    Refused { body: String },
    #[error("the cluster did not answer")]
    NoAnswer,
}

impl SimBackend<'_> {
    /// Returns a client for the current members. It retries each request until `timeout`.
    pub fn management(&self, timeout: Duration) -> Management {
        Management { addresses: self.members().into_iter().map(cluster_address).collect(), timeout }
    }
}

impl Management {
    /// Returns the cluster's definitions, in the format of RabbitMQ's management API.
    pub async fn export_definitions(&self, platform: &SimPlatform) -> Result<Value, ManagementError> {
        self.call(platform, "GET", "/api/definitions", String::new()).await
    }

    /// Imports `definitions`, except for unsupported entries. Returns the response, which lists those entries.
    pub async fn import_definitions(
        &self,
        platform: &SimPlatform,
        definitions: &Value,
    ) -> Result<Value, ManagementError> {
        self.call(platform, "POST", "/api/definitions?skip-unsupported=true", definitions.to_string()).await
    }

    /// Waits until `node` accepts AMQP clients. The wait has no time limit.
    pub async fn wait_for_node(&self, platform: &SimPlatform, node: NodeId) {
        while begin_handshake(platform, node).await.is_err() {
            platform.sleep(PROBE_INTERVAL).await;
        }
    }

    async fn call(
        &self,
        platform: &SimPlatform,
        method: &str,
        path: &str,
        body: String,
    ) -> Result<Value, ManagementError> {
        let request = Request::Api { method: method.to_owned(), path: path.to_owned(), body: body.into() };
        match send_request(platform, &self.addresses, &request, self.timeout).await {
            Ok(Reply::Api(..300, body)) => Ok(serde_json::from_slice(&body).unwrap_or_default()),
            Ok(Reply::Api(_, body)) => {
                Err(ManagementError::Refused { body: String::from_utf8_lossy(&body).into_owned() })
            }
            _ => Err(ManagementError::NoAnswer),
        }
    }
}

/// Succeeds if the node answers the start of an AMQP handshake.
async fn begin_handshake(platform: &SimPlatform, node: NodeId) -> io::Result<u8> {
    let mut stream = platform.connect(&client_address(node)).await?;
    stream.write_all(&PROTOCOL_HEADER).await?;
    stream.read_u8().await
}
