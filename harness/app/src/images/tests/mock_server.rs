//! An HTTP server on loopback, which answers one request on each connection. It runs until the tests end.

use std::{
    collections::BTreeMap,
    io::{Read, Write},
    net::TcpListener,
    sync::Arc,
    thread,
};

use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

pub struct Request {
    pub path: String,
    pub body: String,
    headers: BTreeMap<String, String>,
}

impl Request {
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }
}

pub type Handler = dyn FnMut(&Request) -> Vec<u8> + Send;

/// Returns the server's host and port.
pub fn serve(handler: impl FnMut(&Request) -> Vec<u8> + Send + 'static) -> String {
    serve_with(None, Box::new(handler))
}

pub(crate) fn serve_with(tls: Option<Arc<ServerConfig>>, mut handler: Box<Handler>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();

    let server = thread::Builder::new().spawn(move || {
        for socket in listener.incoming().flatten() {
            match &tls {
                Some(tls) => {
                    answer(StreamOwned::new(ServerConnection::new(tls.clone()).unwrap(), socket), &mut handler)
                }
                None => answer(socket, &mut handler),
            };
        }
    });
    server.unwrap();
    address
}

pub fn response(status: u16, headers: &[&str], body: impl AsRef<[u8]>) -> Vec<u8> {
    let length = body.as_ref().len();
    let headers: String = headers.iter().flat_map(|header| [*header, "\r\n"]).collect();
    let head = format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n");
    [head.as_bytes(), body.as_ref()].concat()
}

fn answer(mut stream: impl Read + Write, handler: &mut Handler) -> Option<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).ok()?;
        head.extend(byte);
    }

    let mut headers = [httparse::EMPTY_HEADER; 16];
    let mut parsed = httparse::Request::new(&mut headers);
    parsed.parse(&head).ok()?;
    let headers =
        parsed.headers.iter().map(|header| (header.name.to_lowercase(), String::from_utf8_lossy(header.value).into()));
    let mut request = Request { path: parsed.path?.to_owned(), body: String::new(), headers: headers.collect() };

    let length = request.header("content-length").parse().unwrap_or(0);
    (&mut stream).take(length).read_to_string(&mut request.body).ok()?;
    stream.write_all(&handler(&request)).ok()?;
    stream.flush().ok()
}
