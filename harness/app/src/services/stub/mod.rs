//! The HTTP stub: it answers by its routes, and records each call before it answers.

pub(crate) mod calls;
mod routes;

use std::{
    io, process,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use http_body_util::Full;
use hyper::{Response, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
};

use self::{calls::CallLog, routes::Route};
use crate::services::{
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
    body: Bytes,
}

pub(crate) fn serve(options: &Options) -> Result<(), Error> {
    let path = data_folder()?.join(options.required::<String>("name")? + ".jsonl");
    let calls = CallLog::open(&path).map_err(Error::io(format_args!("open {}", path.display())))?;
    let stub = Arc::new(Stub {
        routes: Route::read_all(options)?,
        calls: calls.into(),
        offset: options.required("offset").unwrap_or(0),
    });
    let port: u16 = options.required("port")?;
    let address = (options.address(), port);

    http::runtime().map_err(Error::io("start the stub"))?.block_on(async {
        let listener = TcpListener::bind(address).await.map_err(Error::io(format_args!("use port {port}")))?;
        println!("listening on port {port}");
        loop {
            // A client may go away at any time.
            if let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&stub).serve_connection(stream));
            }
        }
    })
}

impl Stub {
    async fn serve_connection(self: Arc<Self>, stream: impl AsyncRead + AsyncWrite + Unpin) {
        // With `half_close`, a whole request is recorded although its client has left, as a real server would do it.
        let mut builder = http1::Builder::new();
        builder.half_close(true).title_case_headers(true).auto_date_header(false);
        builder.max_headers(http::HEADERS_MAX).writev(false);

        let service = service_fn(|request| Arc::clone(&self).answer(request));
        if let Err(error) = builder.serve_connection(TokioIo::new(stream), service).await
            && error.is_parse()
        {
            println!("a request is not valid HTTP/1.1: {error}. If it is TLS, use a URL with http://");
        }
    }

    async fn answer(self: Arc<Self>, request: hyper::Request<Incoming>) -> io::Result<Response<Full<Bytes>>> {
        let request = Request::read(request).await?;
        let unmatched;
        let route = match self.routes.iter().find(|route| route.matches(&request)) {
            Some(route) => route,
            None => {
                println!("no route matches {} {}, so the answer is 404", request.method, request.path());
                unmatched = Route::not_found();
                &unmatched
            }
        };

        let recorded = self.calls.lock().expect("no task panics").append(&request, route.status);
        let number = recorded.unwrap_or_else(|error| {
            // A check must not miss a call.
            eprintln!("cannot record a call: {error}");
            process::exit(ERROR_STATUS.into())
        });

        // Even a sleep of zero would last until the next millisecond.
        if !route.delay.is_zero() {
            tokio::time::sleep(route.delay).await;
        }
        let response = route.response(self.offset + number);
        response.inspect_err(|error| println!("the route's response is not valid: {error}")).map_err(io::Error::other)
    }
}

impl Request {
    async fn read(request: hyper::Request<Incoming>) -> io::Result<Self> {
        let (head, body) = request.into_parts();
        let mut headers = Headers::new();
        for (name, value) in &head.headers {
            headers.push((name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned()));
        }

        let body = http::read_body(body).await?;
        Ok(Self { method: head.method.to_string(), target: head.uri.to_string(), headers, body })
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
        let stream = tokio::io::join(requests.as_bytes(), &mut output);
        http::runtime().unwrap().block_on(Arc::new(stub).serve_connection(stream));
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
            "HTTP/1.1 201 Created\r\nContent-Type: application/json\r\nContent-Length: 11\r\n\r\n{\"id\":\"c1\"}\
             HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n"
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
        assert!(response.ends_with("\r\n\r\ncall 2"), "{response}");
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
