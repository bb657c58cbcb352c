//! Recognizes a protocol from the first bytes of a connection.
//!
//! It waits only while the bytes are a prefix of a supported protocol, because an unknown server may already act on
//! them.
//!
//! If an unknown protocol begins like a supported one, as `PING` without a line feed does, its first request is missed.

use crate::wire::{
    Protocol,
    chunk::{ClientChunk, Progress, ServerChunk},
    decoder::Decoder,
    framing::{LINE_BYTES_MAX, keep_start},
    http::{self, Http},
    mysql::MySql,
    other::Other,
    postgres::Postgres,
    redis::{self, Redis},
};

/// More than the length of any HTTP method or Redis command.
const FIRST_WORD_BYTES_MAX: usize = 32;

/// The bytes of the chunks that did not suffice for a decision.
#[derive(Default)]
pub(crate) struct Detector {
    client: Vec<u8>,
    server: Vec<u8>,
}

impl Detector {
    /// Returns a decoder that has read the earlier chunks and not this one, or `None` to wait for more bytes.
    pub fn client_sent(&mut self, chunk: &[u8]) -> Option<Box<dyn Decoder>> {
        let earlier = self.client.len();
        keep_start(&mut self.client, chunk, LINE_BYTES_MAX);
        let mut decoder: Box<dyn Decoder> = match self.client[..] {
            _ if !self.server.is_empty() => Box::<Other>::default(),
            // A length, then version 3 or a request for encryption or cancellation.
            [0, 0, _, _, 0, 3, 0, _, ..] | [0, 0, 0, _, 4, 210, 22, 46..=48, ..] => Box::<Postgres>::default(),
            [0] | [0, 0, ..] if self.client.len() < 8 => return None,
            [b'*'] => return None,
            [b'*', b'1'..=b'9', ..] => Box::<Redis>::default(),
            _ => self.by_first_line(earlier)?,
        };
        let prefix = std::mem::take(self).client;
        if decoder.protocol() == Protocol::Other {
            return Some(decoder);
        }
        let replayed = decoder.client_sent(&mut ClientChunk::new(&prefix[..earlier], &mut Progress::default()));
        Some(if replayed.is_ok() { decoder } else { Box::<Other>::default() })
    }

    /// Like `client_sent`. Of the supported protocols, only MySQL begins with bytes from the server.
    pub fn server_sent(&mut self, chunk: &[u8]) -> Option<Box<dyn Decoder>> {
        let earlier = self.server.len();
        keep_start(&mut self.server, chunk, 5);
        let mut decoder: Box<dyn Decoder> = match self.server[..] {
            _ if !self.client.is_empty() => Box::<Other>::default(),
            // A length below 256, sequence number 0, and version 10.
            [_] | [_, 0] | [_, 0, 0] | [_, 0, 0, 0] => return None,
            [_, 0, 0, 0, 10] => Box::<MySql>::default(),
            _ => Box::<Other>::default(),
        };
        let prefix = std::mem::take(self).server;
        let replayed = decoder.server_sent(&mut ServerChunk::new(&prefix[..earlier], &mut Progress::default()));
        Some(if replayed.is_ok() { decoder } else { Box::<Other>::default() })
    }

    /// Distinguishes HTTP from an inline Redis command. The first `scanned` bytes contain no line feed.
    fn by_first_line(&self, scanned: usize) -> Option<Box<dyn Decoder>> {
        let start = self.client.iter().take(FIRST_WORD_BYTES_MAX);
        let word: String = start
            .take_while(|byte| !byte.is_ascii_whitespace())
            .map(|&byte| char::from(byte.to_ascii_uppercase()))
            .collect();
        if let Some(index) = self.client[scanned..].iter().position(|&byte| byte == b'\n') {
            let line = self.client[..scanned + index].trim_ascii_end();
            return Some(if line.ends_with(b" HTTP/1.1") || line.ends_with(b" HTTP/1.0") {
                Box::<Http>::default()
            } else if redis::command_names().any(|name| name == word) {
                Box::<Redis>::default()
            } else {
                Box::<Other>::default()
            });
        }
        let is_word_complete = word.len() < self.client.len();
        let mut known = http::METHODS.into_iter().chain(redis::command_names());
        let may_be_known = known.any(|name| if is_word_complete { name == word } else { name.starts_with(&word) });
        if may_be_known && self.client.len() < LINE_BYTES_MAX { None } else { Some(Box::<Other>::default()) }
    }
}
