//! HTTP/1.0 and HTTP/1.1. A request is announced at the end of its head, because a server may act before the body.

mod message;
mod request;

use std::collections::VecDeque;

use self::{
    message::{Body, Heads, NO_BODY, Section, header_slots},
    request::Content,
};
use crate::wire::{
    Protocol, Refusal, Reply, Request, ServerError, Transaction,
    chunk::{ClientChunk, ServerChunk},
    decoder::{Decoder, Opaque, enqueue},
    values::Values,
};

pub(crate) const METHODS: [&str; 10] =
    ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "CONNECT", "QUERY"];

#[derive(Default)]
pub(crate) struct Http {
    request_heads: Heads,
    upload: Option<Upload>,
    unanswered: VecDeque<Method>,
    response_heads: Heads,
    download: Option<Download>,
    /// Whether the current response answers a request. A server may send 408 on an idle connection.
    is_reply: bool,
}

/// The methods whose responses are framed differently.
#[derive(Clone, Copy, PartialEq)]
enum Method {
    Head,
    Connect,
    Other,
}

/// The body of a request.
struct Upload {
    body: Body,
    content: Content,
    values: Values,
}

/// The body of a final response.
struct Download {
    body: Body,
    status: u16,
    /// Another protocol follows this response.
    is_last: bool,
}

impl Decoder for Http {
    fn protocol(&self) -> Protocol {
        Protocol::Http
    }

    fn client_sent(&mut self, chunk: &mut ClientChunk) -> Result<(), Opaque> {
        while chunk.input.peek().is_some() {
            let mut request = None;
            if self.upload.is_none() {
                match self.request_heads.read_line(&mut chunk.input)? {
                    Some(head) => request = Some(self.begin_request(&head)?),
                    None if self.request_heads.is_between_heads() => chunk.pass(),
                    None => {}
                }
            }
            let Some(Upload { body, content, values }) = &mut self.upload else { continue };
            let is_complete = body.read(&mut chunk.input, |piece| content.add(piece, values));
            if matches!(is_complete, Ok(true)) {
                values.end_value();
            }
            match request {
                Some(request) => chunk.announce(Request { values: values.take_new(), ..request }),
                None => chunk.continue_request(values.take_new()),
            }
            if is_complete? {
                self.upload = None;
            }
        }
        Ok(())
    }

    fn server_sent(&mut self, chunk: &mut ServerChunk) -> Result<(), Opaque> {
        while let Some(first) = chunk.input.peek() {
            if self.download.is_none() {
                if self.response_heads.is_between_heads() {
                    if !b"H\r\n".contains(&first) {
                        return Err(Opaque);
                    }
                    self.is_reply = !self.unanswered.is_empty();
                }
                if let Some(head) = self.response_heads.read_line(&mut chunk.input)? {
                    self.download = self.begin_response(&head)?;
                    if self.download.is_none() {
                        chunk.pass(self.is_reply);
                        chunk.mark_interim();
                    }
                }
            }
            let is_complete = match &mut self.download {
                Some(download) => download.body.read(&mut chunk.input, |_| {})?,
                None => false,
            };
            chunk.pass(self.is_reply);
            let Some(download) = self.download.take_if(|_| is_complete) else { continue };
            if self.is_reply {
                self.unanswered.pop_front();
                chunk.end_reply(reply(download.status));
            }
            if download.is_last {
                return Err(Opaque);
            }
        }
        Ok(())
    }

    fn server_closed(&mut self) -> Option<Reply> {
        let download = self.download.take_if(|download| self.is_reply && download.body.ends_with_connection())?;
        self.unanswered.pop_front();
        Some(reply(download.status))
    }

    fn refusal(&self, error: ServerError) -> Option<Refusal> {
        let status = match error {
            ServerError::Unavailable => "503 Service Unavailable",
            ServerError::TooManyRequests => "429 Too Many Requests",
            _ => return None,
        };
        let reply = format!("HTTP/1.1 {status}\r\nRetry-After: 1\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        Some(Refusal::Close { reply: reply.into_bytes() })
    }
}

impl Http {
    fn begin_request(&mut self, head: &[u8]) -> Result<Request, Opaque> {
        let mut slots = header_slots(head);
        let mut parsed = httparse::Request::new(&mut slots);
        parsed.parse(head).map_err(|_| Opaque)?;
        let (method, target) = parsed.method.zip(parsed.path).ok_or(Opaque)?;
        let body = Body::declared(parsed.headers, NO_BODY)?;
        let framing = match method {
            "HEAD" => Method::Head,
            "CONNECT" => Method::Connect,
            _ => Method::Other,
        };
        enqueue(&mut self.unanswered, framing)?;
        let mut values = Values::default();
        let request = request::describe(method, target, parsed.headers, &mut values);
        self.upload = Some(Upload { body, content: Content::of(parsed.headers), values });
        Ok(request)
    }

    /// Returns `None` for an interim response, such as 100 Continue.
    fn begin_response(&self, head: &[u8]) -> Result<Option<Download>, Opaque> {
        let mut slots = header_slots(head);
        let mut parsed = httparse::Response::new(&mut slots);
        let mut parser = httparse::ParserConfig::default();
        parser.ignore_invalid_headers_in_responses(true).parse_response(&mut parsed, head).map_err(|_| Opaque)?;
        let status = parsed.code.ok_or(Opaque)?;
        let method = self.unanswered.front().copied().filter(|_| self.is_reply);
        let is_last = status == 101 || (method == Some(Method::Connect) && status / 100 == 2);
        let body = match status {
            _ if is_last => Body::new(NO_BODY),
            100..200 => return Ok(None),
            204 | 304 => Body::new(NO_BODY),
            _ if method == Some(Method::Head) => Body::new(NO_BODY),
            _ => Body::declared(parsed.headers, Section::UntilClose)?,
        };
        Ok(Some(Download { body, status, is_last }))
    }
}

fn reply(status: u16) -> Reply {
    // A form that has been accepted is answered with a redirect.
    let transaction =
        if matches!(status, 200..300 | 302 | 303) { Transaction::Committed } else { Transaction::RolledBack };
    Reply { is_error: status >= 400, ..Reply::success(&status.to_string(), transaction) }
}
