//! HTTP/1.1 for the stub, the load and the demo, on `hyper`.

use std::{io, net::TcpStream, time::Duration};

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    HeaderMap, Request, Response,
    body::Incoming,
    client::conn::http1,
    header::{HeaderName, HeaderValue},
};
use hyper_util::rt::TokioIo;
use tokio::{runtime::Runtime, time::timeout};

/// Real requests stay far below this. It bounds the memory that a broken peer can take.
const BODY_BYTES_MAX: usize = 64 << 20;
/// Above the default of 100, which a request can reach behind several proxies.
pub(crate) const HEADERS_MAX: usize = 256;

/// Names and values, in the order of the message.
pub(crate) type Headers = Vec<(String, String)>;

/// Returns a runtime on the calling thread, so that the supervisor has no further thread to schedule.
pub(crate) fn runtime() -> io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()
}

/// Returns `headers`, and those of `defaults` whose names they lack. A line break in a value becomes a space.
pub(crate) fn header_map(defaults: &[(&str, &str)], headers: &Headers) -> Result<HeaderMap, hyper::http::Error> {
    let is_given = |name: &str| headers.iter().any(|(other, _)| other.eq_ignore_ascii_case(name));
    let defaults = defaults.iter().copied().filter(|(name, _)| !is_given(name));

    let mut map = HeaderMap::new();
    for (name, value) in defaults.chain(headers.iter().map(|(name, value)| (name.as_str(), value.as_str()))) {
        map.append(HeaderName::try_from(name)?, HeaderValue::try_from(value.replace(['\r', '\n'], " "))?);
    }
    Ok(map)
}

pub(crate) async fn read_body(body: Incoming) -> io::Result<Bytes> {
    Ok(Limited::new(body, BODY_BYTES_MAX).collect().await.map_err(io::Error::other)?.to_bytes())
}

/// Sends one request on a new connection, and closes it after the response. The head and the body of the response
/// may each take `limit`. The status decides, so a body that does not arrive is empty.
pub(crate) fn exchange(stream: TcpStream, request: Request<String>, limit: Duration) -> io::Result<Response<Bytes>> {
    stream.set_nonblocking(true)?;
    runtime()?.block_on(async {
        let stream = TokioIo::new(tokio::net::TcpStream::from_std(stream)?);

        // Without `writev`, the head and the body leave in one write.
        let mut builder = http1::Builder::new();
        builder.title_case_headers(true).max_headers(HEADERS_MAX).writev(false);
        let (mut sender, connection) = builder.handshake::<_, Full<Bytes>>(stream).await.map_err(describe)?;
        tokio::spawn(connection);

        let response = timeout(limit, sender.send_request(request.map(Full::from))).await?.map_err(describe)?;
        let (head, body) = response.into_parts();
        let body = timeout(limit, read_body(body)).await;
        Ok(Response::from_parts(head, body.ok().and_then(Result::ok).unwrap_or_default()))
    })
}

/// The text of hyper's own error does not include its cause, such as a reset.
fn describe(error: hyper::Error) -> io::Error {
    if error.is_incomplete_message() || error.is_canceled() {
        return io::Error::other("the server closed the connection");
    }
    io::Error::other(std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string))
}
