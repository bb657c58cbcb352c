//! Sends management API requests over the cluster port, authenticated by the cluster secret.

use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::Value as Json;
use warren::{
    operator::{self, OperatorTransport, Reply, Request},
    platform::real::RealAdminTransport,
};

use super::table::printable;

pub(super) struct ApiClient<'a> {
    pub(super) transport: &'a RealAdminTransport,
    pub(super) cluster: &'a [String],
    pub(super) timeout: Duration,
}

impl ApiClient<'_> {
    pub(super) async fn get(&self, path: &str) -> Result<Json, String> {
        self.call("GET", path, None).await
    }

    /// Polls the node until it accepts clients or the timeout expires.
    pub(super) async fn await_startup(&self) -> Result<Json, String> {
        let deadline = self.transport.now() + self.timeout;
        loop {
            let ready = self.get("/health/ready").await;
            if ready.is_ok() || self.transport.now() >= deadline {
                return ready;
            }
            self.transport.sleep(Duration::from_millis(200)).await;
        }
    }

    /// Sends a request and returns the JSON response body, or null if the body is empty.
    ///
    /// # Errors
    /// Returns a message if no node responds or the status is not 2xx.
    pub(super) async fn call(&self, method: &str, path: &str, body: Option<&Json>) -> Result<Json, String> {
        let (status, response) = self.request(method, path, body).await?;
        match status {
            200..300 => Ok(response),
            404 => Err(format!("there is no '{}'", printable(&resource_name(path)))),
            _ => Err(reason(status, &response)),
        }
    }

    /// Sends a request and returns the response status and body.
    ///
    /// # Errors
    /// Fails if no node responds.
    pub(super) async fn request(&self, method: &str, path: &str, body: Option<&Json>) -> Result<(u16, Json), String> {
        let body = body.map_or_else(Vec::new, |body| body.to_string().into_bytes());
        let request = Request::Api { method: method.to_owned(), path: path.to_owned(), body };
        match operator::send_request(self.transport, self.cluster, &request, self.timeout).await {
            Ok(Reply::Api(status, body)) => Ok((status, serde_json::from_slice(&body).unwrap_or_default())),
            Ok(other) => Err(format!("unexpected reply from the cluster: {other:?}")),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Returns the `reason` of an error response, or else its status code.
pub(super) fn reason(status: u16, response: &Json) -> String {
    response["reason"].as_str().map_or_else(|| format!("status {status}"), str::to_owned)
}

/// Returns the decoded name of the resource that an API path refers to.
fn resource_name(path: &str) -> String {
    let path = path.split('?').next().unwrap_or_default();
    let name = path.trim_end_matches("/contents").rsplit('/').next().unwrap_or_default();
    percent_decode_str(name).decode_utf8_lossy().into_owned()
}

pub(super) fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

/// Builds an `/api` path from segments, percent-encoding each.
pub(super) fn path(parts: &[&str]) -> String {
    parts.iter().fold("/api".to_owned(), |path, part| path + "/" + &encoded(part))
}
