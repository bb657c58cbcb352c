//! Relays one connection on loopback and records it, for `tests/record/record.py`.
//!
//! `record SERVER_PORT FILE` prints the port that it listens on. A request with a value such as `refuse-deadlock` gets
//! that refusal.

use std::{
    fs::File,
    io::{self, Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    sync::Mutex,
    thread,
};

use ferret_analysis::wire::{Observer, Refusal, Request, RequestId, Word};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};

const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

struct Relay {
    observer: Observer,
    recording: File,
    unanswered: usize,
    /// The reply that replaces the server's reply to a request.
    replacement: Option<(RequestId, Vec<u8>)>,
    /// The last bytes for the client, once the earlier requests are answered.
    farewell: Option<Vec<u8>>,
}

fn main() -> io::Result<()> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, port, path] = &arguments[..] else { return Err(io::Error::other("usage: record SERVER_PORT FILE")) };
    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("{}", listener.local_addr()?.port());
    let client = listener.accept()?.0;
    let server = TcpStream::connect(format!("127.0.0.1:{port}"))?;
    let recording = File::create(path)?;
    let relay = Mutex::new(Relay {
        observer: Observer::default(),
        recording,
        unanswered: 0,
        replacement: None,
        farewell: None,
    });
    let lock = || relay.lock().expect("the other direction has not panicked");
    thread::scope(|scope| {
        scope.spawn(|| pump(&client, &server, |chunk| lock().client_sent(chunk, &client, &server)));
        pump(&server, &client, |chunk| lock().server_sent(chunk, &client));
    });
    Ok(())
}

fn pump(mut source: &TcpStream, destination: &TcpStream, mut forward: impl FnMut(&[u8]) -> io::Result<()>) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = source.read(&mut buffer)
        && forward(&buffer[..length]).is_ok()
    {}
    _ = destination.shutdown(Shutdown::Write);
}

impl Relay {
    fn client_sent(&mut self, mut chunk: &[u8], client: &TcpStream, mut server: &TcpStream) -> io::Result<()> {
        if self.farewell.is_some() {
            return Ok(());
        }
        writeln!(self.recording, ">{}", percent_encode(chunk, ESCAPED))?;
        for part in self.observer.client_sent(chunk) {
            let bytes = chunk.split_off(..part.length).expect("the parts cover the chunk");
            match part.request.as_ref().and_then(|request| self.refusal(request)) {
                None => server.write_all(bytes)?,
                Some(Refusal::Replace { request, reply }) => {
                    self.replacement = part.request.as_ref().map(|request| request.id).zip(reply);
                    server.write_all(&request)?;
                }
                Some(Refusal::Close { reply }) => {
                    self.farewell = Some(reply);
                    break;
                }
            }
            self.unanswered += usize::from(part.request.is_some());
        }
        self.close_if_due(client)
    }

    fn server_sent(&mut self, mut chunk: &[u8], mut client: &TcpStream) -> io::Result<()> {
        if self.farewell.is_some() && self.unanswered == 0 {
            return Ok(());
        }
        writeln!(self.recording, "<{}", percent_encode(chunk, ESCAPED))?;
        for part in self.observer.server_sent(chunk) {
            let bytes = chunk.split_off(..part.length).expect("the parts cover the chunk");
            self.unanswered -= usize::from(part.end.is_some());
            match self.replacement.as_ref().filter(|(id, _)| part.request == Some(*id)) {
                Some((_, reply)) if part.end.is_some() => client.write_all(reply)?,
                Some(_) => {}
                None => client.write_all(bytes)?,
            }
        }
        self.close_if_due(client)
    }

    fn refusal(&self, request: &Request) -> Option<Refusal> {
        let is_requested = |error: &&_| request.values.contains(&Word::of(&format!("refuse-{error:?}").to_lowercase()));
        self.observer.refusal(*request.errors.iter().find(is_requested)?)
    }

    fn close_if_due(&self, mut client: &TcpStream) -> io::Result<()> {
        let Some(farewell) = self.farewell.as_ref().filter(|_| self.unanswered == 0) else { return Ok(()) };
        client.write_all(farewell)?;
        client.shutdown(Shutdown::Write)
    }
}
