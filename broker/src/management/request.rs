//! Parses and authenticates HTTP requests.

use std::{collections::BTreeMap, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use http_body_util::BodyExt;
use hyper::{
    HeaderMap, Method, Request, Uri,
    body::{Bytes, Incoming},
    header,
    http::{method::InvalidMethod, uri::InvalidUri},
};
use percent_encoding::percent_decode_str;
use serde_json::Value as Json;

use super::{
    budget::{Budget, JsonCost, Reservation},
    principal::{ADMINISTRATOR, Principal},
    response::ApiResponse,
    rights, sign_out,
};
use crate::{
    amqp::{GUEST_IS_LOCAL, Server},
    platform::Platform,
};

/// The maximum size of a request body in bytes, enough for any realistic definitions file.
const BODY_MAX: usize = 64 << 20;

/// The user name for requests from `warren ctl`. No such user is stored, so no permissions restrict it.
const OPERATOR_USER: &str = "warren ctl";

/// How long to wait for current metadata before a request is refused.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct ApiRequest {
    pub(super) method: Method,
    /// The percent-decoded path segments.
    pub(super) path: Vec<String>,
    pub(super) query: BTreeMap<String, String>,
    body: Bytes,
    /// The memory reservation for the body and its parsed form.
    _memory: Option<Reservation>,
    pub(super) principal: Principal,
}

impl ApiRequest {
    /// Authenticates and authorizes a request, then reads its body.
    ///
    /// # Errors
    /// Returns the response to send if the request is refused.
    pub(super) async fn read(
        request: Request<Incoming>,
        server: &Server<impl Platform>,
        budget: &Budget,
        peer: &str,
    ) -> Result<Self, ApiResponse> {
        let (path, mut query) = read_uri(request.uri())?;
        // RabbitMQ's tools pass the reason for closing a connection in this header.
        if let Some(reason) = request.headers().get("x-reason").and_then(|reason| reason.to_str().ok()) {
            query.entry("reason".to_owned()).or_insert_with(|| reason.to_owned());
        }
        let open = rights::is_public(&path);
        let principal = match credentials(request.headers()).filter(|login| !sign_out::is_placeholder(login)) {
            Some((name, _)) if !server.allows_login_from(&name, peer) => {
                tracing::warn!("{peer}: login as '{name}' by HTTP refused: {GUEST_IS_LOCAL}");
                return Err(ApiResponse::unauthorized());
            }
            Some((name, password)) if server.is_valid_login(&name, password.as_bytes()).await => {
                Principal::for_user(name, server.cluster.meta().access())
            }
            _ if open => Principal::anonymous(),
            Some((name, _)) => {
                tracing::warn!("{peer}: login as '{name}' by HTTP refused");
                return Err(ApiResponse::unauthorized());
            }
            _ => return Err(ApiResponse::unauthorized()),
        };
        let method = request.method().clone();
        let is_write = method != Method::GET && method != Method::HEAD;
        if is_write && is_cross_site(request.headers()) {
            return Err(ApiResponse::forbidden("cross-site requests may not make changes"));
        }
        let cluster = &server.cluster;
        let check = || rights::check(&principal, &method, &path, cluster.meta().access());
        if check().is_err_and(|refusal| refusal.status == hyper::StatusCode::UNAUTHORIZED) {
            // The permission may have been granted through another node a moment ago.
            tokio::select! {
                biased;
                () = cluster.catch_up() => {}
                () = cluster.platform().sleep(CATCH_UP_TIMEOUT) => {}
            }
        }
        check()?;
        let mut memory = budget.reservation();
        let body = if is_write { read_body(request.into_body(), &mut memory).await } else { Ok(Bytes::new()) };
        Ok(Self { method, path, query, body: body?, _memory: Some(memory), principal })
    }

    pub(super) fn is_import(&self) -> bool {
        self.method == Method::POST && self.path.get(1).is_some_and(|kind| kind == "definitions")
    }

    pub(super) fn body(&self) -> &[u8] {
        &self.body
    }

    /// Builds a request with administrator rights, for an operator authenticated by the cluster secret.
    pub(super) fn from_operator(method: &str, path: &str, body: Vec<u8>) -> Result<Self, ApiResponse> {
        let invalid = |_| ApiResponse::bad_request("invalid HTTP method or path");
        let (path, query) = read_uri(&path.parse().map_err(|error: InvalidUri| invalid(error.to_string()))?)?;
        let method = method.parse().map_err(|error: InvalidMethod| invalid(error.to_string()))?;
        let principal = Principal { user: OPERATOR_USER.to_owned(), tags: vec![ADMINISTRATOR.to_owned()] };
        Ok(Self { method, path, query, body: body.into(), _memory: None, principal })
    }

    /// Parses the body as a JSON object. An empty body counts as `{}`.
    pub(super) fn json(&self) -> Result<Json, ApiResponse> {
        let text = self.body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&self.body);
        if text.is_empty() {
            return Ok(Json::Object(serde_json::Map::new()));
        }
        let json: Json = serde_json::from_slice(text)
            .map_err(|error| ApiResponse::bad_request(format!("the body is not JSON: {error}")))?;
        if json.is_object() { Ok(json) } else { Err(ApiResponse::bad_request("the body must be a JSON object")) }
    }

    /// Returns a request with the same user and method, the given body, and no path or query.
    pub(super) fn with_body(&self, body: &Json) -> Self {
        let principal = Principal { user: self.principal.user.clone(), tags: self.principal.tags.clone() };
        let body = body.to_string().into();
        Self { method: self.method.clone(), path: Vec::new(), query: BTreeMap::new(), body, _memory: None, principal }
    }

    /// Returns whether the query parameter `name` is `true`.
    pub(super) fn flag(&self, name: &str) -> bool {
        self.query.get(name).is_some_and(|value| value == "true")
    }
}

/// Reads a body within the memory budget.
async fn read_body(mut body: Incoming, memory: &mut Reservation) -> Result<Bytes, ApiResponse> {
    let mut kept = Ok(Vec::new());
    let mut cost = JsonCost::default();
    let mut length = 0;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| ApiResponse::bad_request("the body is incomplete"))?;
        let Some(chunk) = frame.data_ref() else { continue };
        length += chunk.len();
        if length > BODY_MAX {
            return Err(ApiResponse::bad_request("the body is longer than 64 MiB"));
        }
        // After a refusal the rest is discarded: most clients read no response until they have sent everything.
        let Ok(bytes) = &mut kept else { continue };
        match memory.grow(cost.of(chunk)) {
            Ok(()) => bytes.extend_from_slice(chunk),
            Err(refusal) => {
                kept = Err(refusal);
                memory.clear();
            }
        }
    }
    kept.map(Bytes::from)
}

/// Returns the decoded path segments and query parameters.
fn read_uri(uri: &Uri) -> Result<(Vec<String>, BTreeMap<String, String>), ApiResponse> {
    let decoded = |part: &str| percent_decode_str(part).decode_utf8().map(|part| part.into_owned());
    let parts = uri.path().split('/').filter(|part| !part.is_empty());
    let path: Result<_, _> = parts.map(decoded).collect();
    let query =
        form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).into_owned().collect::<BTreeMap<_, _>>();
    let path: Vec<String> = path.map_err(|_| ApiResponse::bad_request("the path is not UTF-8"))?;
    // In every route that has a virtual host, it is the third segment. A zero byte ends its name in the metadata.
    if path.get(2).is_some_and(|segment| segment.contains('\0')) {
        return Err(ApiResponse::bad_request("the name of a virtual host or user cannot contain a zero byte"));
    }
    Ok((path, query))
}

/// Returns the user name and password from an HTTP Basic `Authorization` header.
pub(super) fn credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let encoded = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = encoded.split_once(' ')?;
    let decoded = BASE64_STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let (name, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

/// Returns whether a browser sent the request for a page of another site (CSRF). Browsers add the user's credentials
/// automatically.
fn is_cross_site(headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name).and_then(|value: &header::HeaderValue| value.to_str().ok());
    if text(header::HeaderName::from_static("sec-fetch-site"))
        .is_some_and(|site| site != "same-origin" && site != "none")
    {
        return true;
    }
    let host = text(header::HOST).unwrap_or_default();
    text(header::ORIGIN).is_some_and(|origin| origin.split_once("://").map(|(_, authority)| authority) != Some(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().expect("a name"), value.parse().expect("a value"))).collect()
    }

    #[test]
    fn name_and_password_come_as_basic_authentication() {
        let login = |text: &str| {
            let value = format!("Basic {}", BASE64_STANDARD.encode(text));
            credentials(&headers(&[("authorization", &value)]))
        };
        assert_eq!(login("guest:a:b"), Some(("guest".into(), "a:b".into())), "a password may have colons");
        assert_eq!(login("guest"), None);
        assert_eq!(credentials(&HeaderMap::new()), None);
        assert_eq!(credentials(&headers(&[("authorization", "Bearer Z3Vlc3Q6Z3Vlc3Q=")])), None);
    }

    #[test]
    fn cross_site_requests_are_detected() {
        let here = ("host", "127.0.0.1:15672");
        for own in [
            vec![here],
            vec![here, ("origin", "http://127.0.0.1:15672")],
            vec![here, ("sec-fetch-site", "same-origin")],
        ] {
            assert!(!is_cross_site(&headers(&own)), "{own:?}");
        }
        for other in [("origin", "http://evil.example"), ("origin", "null"), ("sec-fetch-site", "cross-site")] {
            assert!(is_cross_site(&headers(&[here, other])), "{other:?}");
        }
    }
}
