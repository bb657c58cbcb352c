//! Sends management API requests over the cluster port, authenticated by the cluster secret.

use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::Value as Json;
use warren::{
    operator::{self, OperatorTransport, Reply, Request, RequestError},
    platform::real::RealAdminTransport,
};

use super::CtlError;

pub(super) struct ApiClient<'a> {
    pub(super) transport: &'a RealAdminTransport,
    pub(super) cluster: &'a [String],
    pub(super) timeout: Duration,
}

pub(super) struct Response {
    pub(super) status: u16,
    /// Null if the body is empty or is not JSON.
    pub(super) body: Json,
}

impl Response {
    /// Returns the error for a response whose status is not a success.
    pub(super) fn to_error(&self) -> CtlError {
        match self.body["reason"].as_str() {
            Some(reason) => CtlError::Refused { reason: reason.to_owned() },
            None => CtlError::Status(self.status),
        }
    }
}

impl ApiClient<'_> {
    pub(super) async fn get(&self, path: &str) -> Result<Json, CtlError> {
        self.call("GET", path, None).await
    }

    /// Polls the node until it accepts clients or the timeout expires.
    pub(super) async fn await_startup(&self) -> Result<Json, CtlError> {
        let deadline = self.transport.now() + self.timeout;
        loop {
            let ready = self.get("/health/ready").await;
            let is_denied = matches!(ready, Err(CtlError::Request(RequestError::Denied { .. })));
            if ready.is_ok() || is_denied || self.transport.now() >= deadline {
                return ready;
            }
            self.transport.sleep(Duration::from_millis(200)).await;
        }
    }

    /// Sends a request and returns the JSON response body, or null if the body is empty.
    ///
    /// # Errors
    /// Fails if no node responds or the status is not 2xx.
    pub(super) async fn call(&self, method: &str, path: &str, body: Option<&Json>) -> Result<Json, CtlError> {
        let response = self.request(method, path, body).await?;
        match response.status {
            200..300 => Ok(response.body),
            404 => Err(CtlError::NotFound(resource_name(path))),
            _ => Err(response.to_error()),
        }
    }

    /// Sends a request and returns the response status and body.
    ///
    /// # Errors
    /// Fails if no node responds.
    pub(super) async fn request(&self, method: &str, path: &str, body: Option<&Json>) -> Result<Response, CtlError> {
        let body = body.map_or_else(Vec::new, |body| body.to_string().into_bytes());
        let request = Request::Api { method: method.to_owned(), path: path.to_owned(), body };
        match operator::send_request(self.transport, self.cluster, &request, self.timeout).await? {
            Reply::Api(status, body) => {
                Ok(Response { status, body: serde_json::from_slice(&body).unwrap_or_default() })
            }
            other => Err(CtlError::UnexpectedReply(Box::new(other))),
        }
    }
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
