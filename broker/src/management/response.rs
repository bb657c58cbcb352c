//! HTTP responses, and the headers that are added to all of them.

use http_body_util::Full;
use hyper::{
    StatusCode,
    body::Bytes,
    header::{self, HeaderValue},
};
use serde_json::{Value as Json, json};

pub(super) type Response = hyper::Response<Full<Bytes>>;

/// Forbids the console to load resources from other origins or to be embedded in a frame.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; base-uri \
     'none'; form-action 'none'; frame-ancestors 'none'";

pub(super) struct ApiResponse {
    pub(super) status: StatusCode,
    /// The value of the `Content-Type` header.
    pub(super) content_type: &'static str,
    pub(super) body: Bytes,
    pub(super) location: Option<String>,
    /// Whether to send `WWW-Authenticate`, which makes a browser prompt for credentials.
    pub(super) prompts_login: bool,
}

impl ApiResponse {
    pub(super) fn json(json: &Json) -> Self {
        Self { content_type: "application/json", body: json.to_string().into(), ..Self::status(StatusCode::OK) }
    }

    pub(super) fn text(content_type: &'static str, text: impl Into<Bytes>) -> Self {
        Self { content_type, body: text.into(), ..Self::status(StatusCode::OK) }
    }

    pub(super) fn status(status: StatusCode) -> Self {
        Self {
            status,
            content_type: "text/plain; charset=utf-8",
            body: Bytes::new(),
            location: None,
            prompts_login: false,
        }
    }

    /// Builds an error response in RabbitMQ's JSON format.
    fn error(status: StatusCode, error: &str, reason: &str) -> Self {
        Self { status, ..Self::json(&json!({"error": error, "reason": reason})) }
    }

    pub(super) fn bad_request(reason: impl AsRef<str>) -> Self {
        Self::error(StatusCode::BAD_REQUEST, "bad_request", reason.as_ref())
    }

    pub(super) fn not_found() -> Self {
        Self::error(StatusCode::NOT_FOUND, "Object Not Found", "Not Found")
    }

    pub(super) fn conflict(reason: &str) -> Self {
        Self::error(StatusCode::CONFLICT, "conflict", reason)
    }

    pub(super) fn unsupported(feature: &str) -> Self {
        Self::bad_request(format!("Warren has no {feature} yet"))
    }

    pub(super) fn unavailable(reason: &str) -> Self {
        Self::error(StatusCode::SERVICE_UNAVAILABLE, "unavailable", reason)
    }

    pub(super) fn too_large(reason: &str) -> Self {
        Self::error(StatusCode::PAYLOAD_TOO_LARGE, "payload_too_large", reason)
    }

    pub(super) fn forbidden(reason: &str) -> Self {
        Self::error(StatusCode::FORBIDDEN, "forbidden", reason)
    }

    pub(super) fn unauthorized() -> Self {
        Self { prompts_login: true, ..Self::not_authorised("Login failed") }
    }

    pub(super) fn not_authorised(reason: &str) -> Self {
        Self::error(StatusCode::UNAUTHORIZED, "not_authorised", reason)
    }

    /// Returns the `reason` field of an error response.
    pub(super) fn reason(&self) -> String {
        let body: Json = serde_json::from_slice(&self.body).unwrap_or_default();
        body["reason"].as_str().unwrap_or("refused").to_owned()
    }

    pub(super) fn into_http(self, head: bool) -> Response {
        let length = self.body.len();
        let mut response = Response::new(Full::new(if head { Bytes::new() } else { self.body }));
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        for (name, value) in [
            (header::CONTENT_TYPE, self.content_type),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::X_FRAME_OPTIONS, "DENY"),
            (header::REFERRER_POLICY, "no-referrer"),
            (header::CACHE_CONTROL, "no-store"),
            (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        if self.prompts_login {
            headers.insert(
                header::WWW_AUTHENTICATE,
                HeaderValue::from_static("Basic realm=\"Warren\", charset=\"UTF-8\""),
            );
        }
        if let Some(location) = self.location.and_then(|location| HeaderValue::try_from(location).ok()) {
            headers.insert(header::LOCATION, location);
        }
        if self.status != StatusCode::NO_CONTENT {
            headers.insert(header::CONTENT_LENGTH, HeaderValue::from(length));
        }
        response
    }
}
