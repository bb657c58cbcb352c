//! The HTTP client of the load. Each attempt has its own connection.
//!
//! After an attempt that may have taken effect, 409 counts as accepted, and so do 404 and 410 for a `DELETE`. A correct
//! server gives these answers to a repeated request.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::TcpStream,
    time::Duration,
};

use ferret_text::internal::secrets;

use super::{Attempt, Content, Receipt, Sender, numbered};
use crate::{
    Error,
    http::{self, Headers},
    options::Options,
    tcp::{connect, describe_io},
};

const TIMEOUT: Duration = Duration::from_secs(30);
const FORM: &str = "application/x-www-form-urlencoded";
/// An error message has this much of a body.
const EXCERPT_CHARS: usize = 300;
const ANSWER_BYTES_MAX: usize = 4096;

pub(super) struct Client {
    method: String,
    /// The host, and its port if the URL has one.
    authority: String,
    /// The path and the query.
    target: String,
    content: Content,
    /// The request with this number has been sent before, and may have taken effect.
    uncertain: Option<u64>,
    /// `None` unless Ferret has asked for receipts.
    receipt: Option<Receipt>,
}

struct Response {
    status: u16,
    headers: Headers,
    body: Vec<u8>,
}

impl Client {
    pub fn new(options: &Options) -> Result<Self, Error> {
        let url: String = options.required("url")?;
        let rest = url.strip_prefix("http://").filter(|_| !url.contains("${"));
        let rest = rest.ok_or_else(|| Error::Refused(format!("{url} has an unknown variable, or lacks http://")))?;
        let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        Ok(Self {
            method: options.required("method")?,
            authority: authority.to_owned(),
            target: if target.starts_with('/') { target.to_owned() } else { format!("/{target}") },
            content: Content::read(options),
            uncertain: None,
            receipt: options.get("receipts").map(|_| Receipt::default()),
        })
    }

    fn connect(&self) -> io::Result<TcpStream> {
        let has_port = self.authority.rsplit_once(':').is_some_and(|(_, port)| !port.ends_with(']'));
        connect(format!("{}{}", self.authority, if has_port { "" } else { ":80" }), TIMEOUT)
    }

    fn request(&self, number: u64) -> String {
        let body = numbered(&self.content.body, number);
        let length = body.len().to_string();
        let mut defaults = vec![("Host", self.authority.as_str()), ("Connection", "close"), ("Accept", "*/*")];
        defaults.push(("User-Agent", "ferret"));
        if !body.is_empty() || self.method != "GET" {
            defaults.push(("Content-Length", &length));
        }
        if !body.is_empty() {
            // The default for other bodies is that of `curl --data`.
            let is_json = self.content.is_json;
            defaults.push(("Content-Type", if is_json { "application/json" } else { FORM }));
        }
        let first_line = format!("{} {} HTTP/1.1", self.method, numbered(&self.target, number));
        http::head(&first_line, &self.content.headers(number), &defaults) + &body
    }

    fn note_uncertain_attempt(&mut self, number: u64) {
        self.uncertain = Some(number);

        let has_key = self.content.headers.iter().any(|(name, _)| name.to_ascii_lowercase().contains("idempoten"));
        if !has_key && let Some(receipt) = &mut self.receipt {
            receipt.uncertain_attempts += 1;
        }
    }

    fn judge(&mut self, number: u64, response: &Response) -> Attempt {
        if let Some(receipt) = &mut self.receipt {
            let start = &response.body[..response.body.len().min(ANSWER_BYTES_MAX)];
            receipt.number = number;
            receipt.is_repeated = self.uncertain == Some(number);
            receipt.answer = String::from_utf8_lossy(start).into_owned();
        }

        let outcome = format!("got status {}", response.status);
        let is_already_done = response.status == 409 || self.method == "DELETE" && matches!(response.status, 404 | 410);
        match response.status {
            200..=299 | 302 | 303 => Attempt::Accepted(outcome),
            _ if is_already_done && self.uncertain == Some(number) => {
                Attempt::Accepted(format!("{outcome}, so an earlier attempt has taken effect"))
            }
            429 => Attempt::Failed(outcome + &response.detail()),
            500.. => {
                self.note_uncertain_attempt(number);
                Attempt::Failed(outcome + &response.detail())
            }
            _ => {
                let body = excerpt(&numbered(&self.content.body, number));
                let sent = if body.is_empty() { body } else { format!(" for the body {body}") };
                Attempt::Refused(format!("{outcome}{}{sent}. Correct the request under `[[load]]`", response.detail()))
            }
        }
    }
}

impl Sender for Client {
    fn describe(&self, number: u64) -> String {
        let target = numbered(&self.target, number);
        format!("request {number} ({} {})", self.method, target.split('?').next().unwrap_or_default())
    }

    fn take_receipt(&mut self) -> Option<Receipt> {
        let receipt = self.receipt.as_mut().map(std::mem::take)?;
        // A reference can send the same request once more.
        self.uncertain = Some(receipt.number);
        Some(receipt)
    }

    fn attempt(&mut self, number: u64) -> Attempt {
        let mut stream = match self.connect() {
            Ok(stream) => stream,
            Err(error) => return Attempt::Failed(format!("could not reach {}: {error}", self.authority)),
        };
        let sent = stream.write_all(self.request(number).as_bytes());
        match sent.and_then(|()| Response::read(&mut BufReader::new(stream), &self.method)) {
            Ok(response) => self.judge(number, &response),
            Err(error) => {
                self.note_uncertain_attempt(number);
                Attempt::Failed(format!("got no response: {}", describe_io(&error)))
            }
        }
    }
}

impl Response {
    /// Returns its target or the start of its body in parentheses, or nothing.
    fn detail(&self) -> String {
        let location = http::header(&self.headers, "location").map(|url| format!("Location: {url}"));
        let detail = location.unwrap_or_else(|| excerpt(&String::from_utf8_lossy(&self.body)));
        if detail.is_empty() { detail } else { format!(" ({detail})") }
    }

    fn read(stream: &mut impl BufRead, method: &str) -> io::Result<Self> {
        loop {
            let head = http::read_head(stream)?;
            let mut headers = [httparse::EMPTY_HEADER; http::HEADERS_MAX];
            let mut parsed = httparse::Response::new(&mut headers);
            if parsed.parse(&head).map_err(http::invalid)?.is_partial() {
                return Err(io::Error::other("the server closed the connection"));
            }
            let status = parsed.code.unwrap_or_default();
            if status < 200 {
                continue;
            }
            let headers = http::owned_headers(parsed.headers);
            let has_body = method != "HEAD" && ![204, 304].contains(&status);
            // The status decides. The body is read so that the server can finish its response.
            let body = if has_body { read_body(stream, &headers).unwrap_or_default() } else { Vec::new() };
            return Ok(Self { status, headers, body });
        }
    }
}

/// Returns the start of a body on one line, without its secrets.
fn excerpt(body: &str) -> String {
    let mut text = body.split_whitespace().take(EXCERPT_CHARS).collect::<Vec<_>>().join(" ");
    for secret in secrets::in_text(&text).into_iter().rev() {
        text.replace_range(secret.range, "PASSWORD");
    }
    text.chars().take(EXCERPT_CHARS).collect()
}

fn read_body(stream: &mut impl BufRead, headers: &Headers) -> io::Result<Vec<u8>> {
    if let Some(body) = http::read_body(stream, headers)? {
        return Ok(body);
    }
    let mut body = Vec::new();
    stream.take(http::BODY_BYTES_MAX).read_to_end(&mut body).map(|_| body)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client() -> Client {
        let url = "http://api:8000/orders/{n}?a=b";
        Client::new(&Options::of(&["--method", "PUT", "--url", url, "--json", "[{n}]"])).unwrap()
    }

    /// Returns the verdict on the last of these responses to one request.
    fn verdict(responses: &[&str]) -> Attempt {
        verdict_of(client(), responses)
    }

    fn verdict_of(mut client: Client, responses: &[&str]) -> Attempt {
        let judge = |response: &&str| {
            let text = format!("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 {response}\r\n\r\nno\n id");
            client.judge(1, &Response::read(&mut text.as_bytes(), "PUT").unwrap())
        };
        responses.iter().map(judge).fold(None, |_, last| Some(last)).unwrap()
    }

    #[test]
    fn a_request_has_its_number() {
        let request = client().request(12);
        assert!(request.starts_with("PUT /orders/12?a=b HTTP/1.1\r\nHost: api:8000\r\n"), "{request}");
        assert!(request.ends_with("Content-Length: 4\r\nContent-Type: application/json\r\n\r\n[12]"), "{request}");
    }

    #[test]
    fn only_errors_of_the_server_are_repeated() {
        assert!(matches!(verdict(&["201 Created"]), Attempt::Accepted(_)));
        assert!(matches!([verdict(&["503"]), verdict(&["429"])], [Attempt::Failed(_), Attempt::Failed(_)]));
        let refused = |why: &str| {
            Attempt::Refused(format!("got status {why} for the body [1]. Correct the request under `[[load]]`"))
        };
        assert_eq!(verdict(&["422"]), refused("422 (no id)"));
        assert_eq!(verdict(&["307\r\nLocation: /orders/"]), refused("307 (Location: /orders/)"));
    }

    #[test]
    fn only_a_repeated_delete_may_find_nothing() {
        let delete = |responses| verdict_of(Client { method: "DELETE".to_owned(), ..client() }, responses);
        assert!(matches!(delete(&["502", "404"]), Attempt::Accepted(_)));
        assert!(matches!(delete(&["404"]), Attempt::Refused(_)));
        assert!(matches!(verdict(&["502", "404"]), Attempt::Refused(_)));
    }

    #[test]
    fn a_conflict_is_accepted_only_after_an_attempt_that_may_have_taken_effect() {
        assert!(matches!(verdict(&["500", "409"]), Attempt::Accepted(_)));
        assert!(matches!(verdict(&["429", "409"]), Attempt::Refused(_)));
    }
}
