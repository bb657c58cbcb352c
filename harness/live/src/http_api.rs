//! A client for RabbitMQ's HTTP management API, which Warren serves too.

use std::{fmt, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use http_body_util::{BodyExt, Full};
use hyper::{
    Method, Request, Uri,
    body::Bytes,
    header::{AUTHORIZATION, CONTENT_TYPE, HOST},
};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use tokio::net::TcpStream;

use super::{mask_passwords, real::sleep};

/// The address of one node's API, and the login for it.
#[derive(Clone, PartialEq, Eq)]
pub struct HttpApi {
    /// Host and port.
    address: String,
    /// The path before `/api`: RabbitMQ's `management.path_prefix`.
    prefix: String,
    /// `USER:PASSWORD`, percent-encoded.
    login: String,
}

#[derive(Debug, thiserror::Error)]
pub enum ApiUrlError {
    #[error("HTTPS is not supported: use a port without TLS, as http://USER:PASSWORD@HOST:15672")]
    Encrypted,
    #[error("write one URL with login and port, as http://USER:PASSWORD@HOST:15672")]
    Malformed,
}

/// Why a request to the API failed.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// The request failed on its way to the node or back.
    #[error("{0}")]
    Transport(Box<dyn std::error::Error + Send + Sync>),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("no API address is known")]
    NoAddress,
    #[error("the node does not serve the API")]
    NotServed,
    #[error("the response is not a definitions export")]
    NotAnExport,
    #[error("HTTP status {status}: {reason}")]
    Status { status: u16, reason: String },
}

impl HttpApi {
    /// The API of a node that Ferret has started. The password of `user` is its name.
    pub(super) fn as_user(address: String, user: &str) -> Self {
        Self { address, prefix: String::new(), login: format!("{user}:{user}") }
    }

    /// Sends one request, and returns the JSON of the response.
    pub(super) async fn call(&self, method: Method, path: &str, body: String, timeout: Duration) -> ApiResult {
        let (status, body) = tokio::select! {
            reply = self.exchange(method, path, body) => reply.map_err(ApiError::Transport)?,
            () = sleep(timeout) => return Err(ApiError::Timeout(timeout)),
        };
        read_response(status, &body)
    }

    pub(super) async fn get(&self, path: &str, timeout: Duration) -> ApiResult {
        self.call(Method::GET, path, String::new(), timeout).await
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: String,
    ) -> Result<(u16, Bytes), Box<dyn std::error::Error + Send + Sync>> {
        let login: Vec<u8> = percent_decode_str(&self.login).collect();
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.prefix))
            .header(HOST, &self.address)
            .header(AUTHORIZATION, format!("Basic {}", BASE64_STANDARD.encode(login)))
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(Bytes::from(body)))?;
        let stream = TcpStream::connect(&self.address).await?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let response = async move {
            let response = sender.send_request(request).await?;
            Ok((response.status().as_u16(), response.into_body().collect().await?.to_bytes()))
        };
        // The connection ends when the sender is dropped. Its errors also fail the request.
        tokio::join!(response, connection).0
    }
}

pub(super) type ApiResult = Result<Value, ApiError>;

/// A body that is empty or not JSON reads as `null`.
pub(super) fn read_response(status: u16, body: &[u8]) -> ApiResult {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    if (200..300).contains(&status) {
        return Ok(json);
    }
    let reason = match &json["reason"] {
        Value::Null => "no reason given".to_owned(),
        Value::String(reason) => reason.trim().to_owned(),
        other => other.to_string(),
    };
    Err(ApiError::Status { status, reason })
}

impl HttpApi {
    pub fn from_url(url: &str) -> Result<Self, ApiUrlError> {
        if url.starts_with("https://") {
            return Err(ApiUrlError::Encrypted);
        }
        let parse = || {
            let rest = url.strip_prefix("http://").filter(|rest| !rest.contains("://"))?;
            let (login, location) = rest.rsplit_once('@').filter(|(login, _)| login.contains(':'))?;
            let uri: Uri = format!("http://{location}").parse().ok()?;
            let address = format!("{}:{}", uri.host().filter(|host| !host.is_empty())?, uri.port_u16()?);
            let prefix = uri.path().trim_end_matches('/').trim_end_matches("/api").to_owned();
            Some(Self { address, prefix, login: login.to_owned() })
        };
        parse().ok_or(ApiUrlError::Malformed)
    }
}

/// The URL, with its password masked.
impl fmt::Display for HttpApi {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&mask_passwords(&format!("http://{}@{}{}", self.login, self.address, self.prefix)))
    }
}

impl fmt::Debug for HttpApi {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_needs_a_login_a_host_and_a_port() {
        let shown = |url: &str| HttpApi::from_url(url).map(|api| format!("{api:?}")).map_err(|error| error.to_string());
        assert_eq!(shown("http://u:a/b@[::1]:15672/mq/api/").as_deref(), Ok("http://u:PASSWORD@[::1]:15672/mq"));
        for url in ["http://h:1", "http://u:p@h", "https://u:p@h:1", "amqp://u:p@h:1", "http://u:p@h:1,http://u:p@i:1"]
        {
            assert!(shown(url).is_err(), "{url}");
        }
    }
}
