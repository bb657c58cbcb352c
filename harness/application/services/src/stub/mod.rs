//! The HTTP stub: it answers by its routes, and records each call before it answers.

pub(crate) mod calls;
mod routes;

use std::{
    io::{self, BufRead, BufReader, Write},
    net::TcpListener,
    process,
    sync::Mutex,
    thread,
};

use self::{calls::CallLog, routes::Route};
use crate::{
    ERROR_STATUS, Error,
    http::{self, Headers},
    options::{Options, data_folder},
};

struct Stub {
    routes: Vec<Route>,
    calls: Mutex<CallLog>,
    /// Added to the number of each call in its response.
    offset: u64,
}

struct Request {
    method: String,
    /// The path and the query.
    target: String,
    headers: Headers,
    body: Vec<u8>,
    keeps_connection: bool,
}

pub(crate) fn serve(options: &Options) -> Result<(), Error> {
    let path = data_folder()?.join(options.required::<String>("name")? + ".jsonl");
    let calls = CallLog::open(&path).map_err(Error::io(format_args!("open {}", path.display())))?;
    let stub = &Stub {
        routes: Route::read_all(options)?,
        calls: calls.into(),
        offset: options.required("offset").unwrap_or(0),
    };
    let port: u16 = options.required("port")?;
    let listener = TcpListener::bind((options.address(), port)).map_err(Error::io(format_args!("use port {port}")))?;
    println!("listening on port {port}");
    thread::scope(|scope| {
        for stream in listener.incoming().flatten() {
            // A client may go away at any time.
            scope.spawn(move || stub.serve_connection(&mut BufReader::new(&stream), &mut &stream).ok());
        }
    });
    Ok(())
}

impl Stub {
    fn serve_connection(&self, input: &mut impl BufRead, output: &mut impl Write) -> io::Result<()> {
        loop {
            let request = match Request::read(input, output) {
                Ok(Some(request)) => request,
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    println!("a request is not valid HTTP/1.1: {error}");
                    return output.write_all(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n");
                }
                other => return other.map(drop),
            };
            let unmatched;
            let route = match self.routes.iter().find(|route| route.matches(&request)) {
                Some(route) => route,
                None => {
                    println!("no route matches {} {}, so the answer is 404", request.method, request.path());
                    unmatched = Route::not_found();
                    &unmatched
                }
            };
            let recorded = self.calls.lock().expect("no thread panics").append(&request, route.status);
            let number = recorded.unwrap_or_else(|error| {
                // A check must not miss a call.
                eprintln!("cannot record a call: {error}");
                process::exit(ERROR_STATUS.into())
            });
            thread::sleep(route.delay);
            output.write_all(route.response(&request, self.offset + number).as_bytes())?;
            if !request.keeps_connection {
                return Ok(());
            }
        }
    }
}

impl Request {
    /// Returns `None` if the client has closed the connection.
    fn read(input: &mut impl BufRead, output: &mut impl Write) -> io::Result<Option<Self>> {
        // `httparse` would wait for the rest of a head that is not HTTP, such as the handshake of TLS.
        if input.fill_buf()?.first().is_some_and(|byte| !byte.is_ascii_graphic() && !byte.is_ascii_whitespace()) {
            return Err(http::invalid("it may be TLS. Use a URL with http://"));
        }
        let head = http::read_head(input)?;
        let mut headers = [httparse::EMPTY_HEADER; http::HEADERS_MAX];
        let mut parsed = httparse::Request::new(&mut headers);
        if parsed.parse(&head).map_err(http::invalid)?.is_partial() {
            return Ok(None);
        }
        let headers = http::owned_headers(parsed.headers);
        let has = |name, value: &str| http::header(&headers, name).is_some_and(|it| it.eq_ignore_ascii_case(value));
        if has("expect", "100-continue") {
            output.write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?;
        }
        Ok(Some(Self {
            method: parsed.method.unwrap_or_default().to_owned(),
            target: parsed.path.unwrap_or_default().to_owned(),
            body: http::read_body(input, &headers)?.unwrap_or_default(),
            keeps_connection: parsed.version == Some(1) && !has("connection", "close"),
            headers,
        }))
    }

    fn path(&self) -> &str {
        self.target.split_once('?').map_or(&self.target, |(path, _)| path)
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use serde_json::{Value, json};

    use super::*;

    fn exchange(log: &Path, routes: &[&str], requests: &str) -> String {
        let routes = Route::read_all(&Options::of(routes)).unwrap();
        let stub = Stub { routes, calls: CallLog::open(log).unwrap().into(), offset: 0 };
        let mut output = Vec::new();
        stub.serve_connection(&mut requests.as_bytes(), &mut output).unwrap();
        String::from_utf8(output).unwrap()
    }

    fn calls(log: &Path) -> Vec<Value> {
        fs::read_to_string(log).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    #[test]
    fn each_call_is_answered_by_its_route_and_recorded_without_credentials() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let routes = ["--route", "POST /charges", "--status", "201", "--json", r#"{"id":"c{n}"}"#];
        let requests = "POST /charges?a=1 HTTP/1.1\r\nAuthorization: sesame\r\nX-Api-Key: sesame\r\n\
                        Idempotency-Key: k\r\nContent-Length: 7\r\n\r\n{\"a\":1}GET /charges HTTP/1.1\r\n\r\n";
        assert_eq!(
            exchange(log.path(), &routes, requests),
            "HTTP/1.1 201 \r\nContent-Type: application/json\r\nContent-Length: 11\r\n\r\n{\"id\":\"c1\"}\
             HTTP/1.1 404 \r\nContent-Length: 0\r\n\r\n"
        );
        let calls = calls(log.path());
        let first = json!({
            "method": "POST", "path": "/charges", "query": "a=1", "status": 201, "body": "{\"a\":1}", "json": { "a": 1 },
            "headers": { "idempotency-key": "k", "content-length": "7" },
        });
        assert_eq!(calls[0], first);
        assert_eq!(calls[1]["status"], 404);
    }

    #[test]
    fn a_restart_drops_a_torn_record_and_continues_the_count() {
        let log = tempfile::NamedTempFile::new().unwrap();
        fs::write(log.path(), "{}\n{\"meth").unwrap();
        let response = exchange(log.path(), &["--route", "*", "--body", "call {n}"], "GET / HTTP/1.0\r\n\r\n");
        assert!(response.ends_with("Connection: close\r\n\r\ncall 2"), "{response}");
        assert_eq!(calls(log.path()).len(), 2);
    }

    #[test]
    fn an_invalid_request_gets_400_and_is_not_recorded() {
        let log = tempfile::NamedTempFile::new().unwrap();
        for request in ["\x16\x03\x01", "hello\r\n\r\n", "POST / HTTP/1.1\r\nContent-Length: x\r\n\r\n"] {
            assert!(exchange(log.path(), &[], request).starts_with("HTTP/1.1 400"), "{request}");
        }
        assert!(calls(log.path()).is_empty());
    }
}
