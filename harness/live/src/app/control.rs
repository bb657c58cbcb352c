//! The local HTTP control API. A running application or test, in any language, uses it to inject faults, heal them and
//! request a verdict.

use std::{cell::RefCell, convert::Infallible, io, rc::Rc};

use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Bytes, Incoming},
    header::{ALLOW, CONTENT_TYPE, HOST, ORIGIN},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::{net::TcpListener, sync::oneshot};

use super::step::StepError;
use crate::real::spawn;

const BODY_BYTES_MAX: usize = 64 << 10;

/// A request to the control API.
#[derive(Debug, PartialEq, Eq)]
pub enum ControlRequest {
    /// Injects a fault, given as a timeline step in JSON.
    Fault(String),
    Heal,
    Verdict,
    /// Ends the run.
    End,
}

/// The JSON reply to a control request, or the reason why the request is refused.
pub type Answer = Result<Value, StepError>;

pub enum Reply {
    Answer(Answer),
    /// The request has aborted the run, with this message.
    Aborted(String),
}

pub struct PendingRequest {
    pub request: ControlRequest,
    /// Sends the reply to the HTTP handler.
    pub responder: oneshot::Sender<Reply>,
}

type PendingRequests = Rc<RefCell<Vec<PendingRequest>>>;

pub struct Control {
    /// `http://127.0.0.1:PORT`.
    pub url: String,
    waiting: PendingRequests,
}

impl Control {
    pub async fn open() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let waiting = PendingRequests::default();
        let own = Rc::clone(&waiting);
        let host = address.clone();
        spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let waiting = Rc::clone(&own);
                let host = host.clone();
                let serve = service_fn(move |request| {
                    let waiting = Rc::clone(&waiting);
                    let host = host.clone();
                    async move { Ok::<_, Infallible>(respond(request, &host, &waiting).await) }
                });
                spawn(async move {
                    // An error means that the client has disconnected and needs no reply.
                    let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), serve).await;
                });
            }
        });
        Ok(Self { url: format!("http://{address}"), waiting })
    }

    pub fn has_pending(&self) -> bool {
        !self.waiting.borrow().is_empty()
    }

    /// Removes and returns the oldest pending request.
    pub fn next(&self) -> Option<PendingRequest> {
        let mut waiting = self.waiting.borrow_mut();
        (!waiting.is_empty()).then(|| waiting.remove(0))
    }
}

async fn respond(request: Request<Incoming>, host: &str, waiting: &PendingRequests) -> Response<Full<Bytes>> {
    let header = |name| request.headers().get(&name).and_then(|value| value.to_str().ok());
    // Reject requests from browsers, so that a web page cannot inject faults.
    if header(ORIGIN).is_some() || header(HOST) != Some(host) {
        return reply(
            StatusCode::FORBIDDEN,
            &json!({ "error": "requests from browsers or for another host are refused: use FERRET_URL without an Origin header" }),
        );
    }
    let method = request.method().clone();
    let path = request.uri().path().to_owned();
    let body = match Limited::new(request.into_body(), BODY_BYTES_MAX).collect().await {
        Ok(body) => String::from_utf8_lossy(&body.to_bytes()).into_owned(),
        Err(error) => return reply(StatusCode::BAD_REQUEST, &json!({ "error": error.to_string() })),
    };
    let (allowed, command) = match path.as_str() {
        "/faults" => (Method::POST, ControlRequest::Fault(body)),
        "/heal" => (Method::POST, ControlRequest::Heal),
        "/end" => (Method::POST, ControlRequest::End),
        "/verdict" => (Method::GET, ControlRequest::Verdict),
        _ => {
            let known = "unknown path: the endpoints are POST /faults, POST /heal, POST /end and GET /verdict";
            return reply(StatusCode::NOT_FOUND, &json!({ "error": known }));
        }
    };
    if method != allowed {
        let mut refused = reply(StatusCode::METHOD_NOT_ALLOWED, &json!({ "error": format!("{path} takes {allowed}") }));
        refused.headers_mut().extend(allowed.as_str().parse().map(|allowed| (ALLOW, allowed)));
        return refused;
    }
    let (responder, answer) = oneshot::channel();
    waiting.borrow_mut().push(PendingRequest { request: command, responder });
    match answer.await {
        Ok(Reply::Answer(Ok(answer))) => reply(StatusCode::OK, &answer),
        Ok(Reply::Answer(Err(why))) => reply(StatusCode::UNPROCESSABLE_ENTITY, &json!({ "error": why.to_string() })),
        Ok(Reply::Aborted(why)) => reply(StatusCode::INTERNAL_SERVER_ERROR, &json!({ "error": why })),
        Err(_) => reply(StatusCode::SERVICE_UNAVAILABLE, &json!({ "error": "the run is over" })),
    }
}

fn reply(status: StatusCode, body: &Value) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(format!("{body}\n"))));
    *response.status_mut() = status;
    response.headers_mut().extend("application/json".parse().map(|kind| (CONTENT_TYPE, kind)));
    response
}
