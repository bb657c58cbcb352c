//! The HTTP client of the load. Each attempt has its own connection.
//!
//! After an attempt that may have taken effect, 409 counts as accepted, and so do 404 and 410 for a `DELETE`. A correct
//! server gives these answers to a repeated request.

use std::{io, net::TcpStream, time::Duration};

use bytes::Bytes;
use ferret_scenario::text::secrets;
use hyper::{Request, header::LOCATION};

use super::{Attempt, Content, Receipt, Sender, numbered};
use crate::services::{
    Error, http,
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

type Response = hyper::Response<Bytes>;

impl Client {
    pub(crate) fn new(options: &Options) -> Result<Self, Error> {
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

    fn request(&self, number: u64) -> Result<Request<String>, hyper::http::Error> {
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

        let headers = http::header_map(&defaults, &self.content.headers(number))?;
        let mut request = Request::builder().method(&*self.method).uri(numbered(&self.target, number)).body(body)?;
        *request.headers_mut() = headers;
        Ok(request)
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
            let start = &response.body()[..response.body().len().min(ANSWER_BYTES_MAX)];
            receipt.number = number;
            receipt.is_repeated = self.uncertain == Some(number);
            receipt.answer = String::from_utf8_lossy(start).into_owned();
        }

        let status = response.status().as_u16();
        let outcome = format!("got status {status}");
        let is_already_done = status == 409 || self.method == "DELETE" && matches!(status, 404 | 410);
        match status {
            200..=299 | 302 | 303 => Attempt::Accepted(outcome),
            _ if is_already_done && self.uncertain == Some(number) => {
                Attempt::Accepted(format!("{outcome}, so an earlier attempt has taken effect"))
            }
            429 => Attempt::Failed(outcome + &detail(response)),
            500.. => {
                self.note_uncertain_attempt(number);
                Attempt::Failed(outcome + &detail(response))
            }
            _ => {
                let body = excerpt(&numbered(&self.content.body, number));
                let sent = if body.is_empty() { body } else { format!(" for the body {body}") };
                Attempt::Refused(format!("{outcome}{}{sent}. Correct the request under `[[load]]`", detail(response)))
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
        let request = match self.request(number) {
            Ok(request) => request,
            Err(error) => return Attempt::Refused(format!("is not valid HTTP: {error}. Correct it under `[[load]]`")),
        };
        let stream = match self.connect() {
            Ok(stream) => stream,
            Err(error) => return Attempt::Failed(format!("could not reach {}: {error}", self.authority)),
        };

        match http::exchange(stream, request, TIMEOUT) {
            Ok(response) => self.judge(number, &response),
            Err(error) => {
                self.note_uncertain_attempt(number);
                Attempt::Failed(format!("got no response: {}", describe_io(&error)))
            }
        }
    }
}

/// Returns the target of a response or the start of its body in parentheses, or nothing.
fn detail(response: &Response) -> String {
    let detail = match response.headers().get(LOCATION) {
        Some(url) => format!("Location: {}", String::from_utf8_lossy(url.as_bytes())),
        None => excerpt(&String::from_utf8_lossy(response.body())),
    };
    if detail.is_empty() { detail } else { format!(" ({detail})") }
}

/// Returns the start of a body on one line, without its secrets.
fn excerpt(body: &str) -> String {
    let mut text = body.split_whitespace().take(EXCERPT_CHARS).collect::<Vec<_>>().join(" ");
    for secret in secrets::in_text(&text).into_iter().rev() {
        text.replace_range(secret.range, "PASSWORD");
    }
    text.chars().take(EXCERPT_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        net::TcpListener,
        thread,
    };

    use super::*;

    fn client() -> Client {
        let url = "http://api:8000/orders/{n}?a=b";
        Client::new(&Options::of(&["--method", "PUT", "--url", url, "--json", "[{n}]"])).unwrap()
    }

    /// Sends a request to a server that answers with `status`. Returns the bytes of the request, and the response.
    fn send(client: &Client, number: u64, status: &str) -> (String, Response) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let answer = format!("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 {status}\r\n\r\nno\n id");
        let server = thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = [0; 1024];
            let length = stream.read(&mut request).unwrap();
            stream.write_all(answer.as_bytes()).unwrap();
            String::from_utf8_lossy(&request[..length]).into_owned()
        });

        let response = http::exchange(stream, client.request(number).unwrap(), TIMEOUT).unwrap();
        (server.join().unwrap(), response)
    }

    /// Returns the verdict on the last of these responses to one request.
    fn verdict(responses: &[&str]) -> Attempt {
        verdict_of(client(), responses)
    }

    fn verdict_of(mut client: Client, responses: &[&str]) -> Attempt {
        let judge = |response: &&str| {
            let (_, response) = send(&client, 1, response);
            client.judge(1, &response)
        };
        responses.iter().map(judge).fold(None, |_, last| Some(last)).unwrap()
    }

    #[test]
    fn a_request_has_its_number() {
        let (request, _) = send(&client(), 12, "200");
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
