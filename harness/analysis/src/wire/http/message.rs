//! The framing of HTTP/1.1 messages (RFC 9112): a head, then a body by length, by chunks or until the connection ends.

use httparse::{EMPTY_HEADER, Header, Status};

use crate::wire::{
    chunk::Input,
    decoder::Opaque,
    framing::{LINE_BYTES_MAX, Lines},
};

/// Collects a head, so that httparse reads it only once.
#[derive(Default)]
pub(super) struct Heads {
    lines: Lines,
    head: Vec<u8>,
}

impl Heads {
    pub fn is_between_heads(&self) -> bool {
        self.head.is_empty() && self.lines.is_between_lines()
    }

    /// Reads one line, and returns the head if that line ends it. Empty lines before a head are skipped.
    pub fn read_line(&mut self, input: &mut Input) -> Result<Option<Vec<u8>>, Opaque> {
        let Some(line) = self.lines.read(input)? else { return Ok(None) };
        if self.head.is_empty() {
            match &line[..] {
                [] => return Ok(None),
                line if line.starts_with(b"HTTP/1.") || line[..line.len() - 1].ends_with(b" HTTP/1.") => {}
                _ => return Err(Opaque),
            }
        }
        if self.head.len() + line.len() > LINE_BYTES_MAX {
            return Err(Opaque);
        }
        self.head.extend_from_slice(&line);
        self.head.extend_from_slice(b"\r\n");
        Ok(line.is_empty().then(|| std::mem::take(&mut self.head)))
    }
}

/// Returns room for all headers of `head`.
pub(super) fn header_slots(head: &[u8]) -> Vec<Header<'_>> {
    vec![EMPTY_HEADER; head.iter().filter(|&&byte| byte == b'\n').count()]
}

/// Returns the last value of a header, in lower case.
pub(super) fn header(headers: &[Header], name: &str) -> Option<String> {
    let header = headers.iter().rfind(|header| header.name.eq_ignore_ascii_case(name))?;
    Some(String::from_utf8_lossy(header.value.trim_ascii()).to_ascii_lowercase())
}

pub(super) struct Body {
    lines: Lines,
    next: Section,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Section {
    /// This many bytes, which end the body.
    Bytes(u64),
    ChunkSize,
    ChunkData(u64),
    ChunkEnd,
    Trailers,
    UntilClose,
}

pub(super) const NO_BODY: Section = Section::Bytes(0);

impl Body {
    pub fn new(first: Section) -> Self {
        Self { lines: Lines::default(), next: first }
    }

    /// The body that the headers declare, or else `default`.
    pub fn declared(headers: &[Header], default: Section) -> Result<Self, Opaque> {
        Ok(Self::new(match (header(headers, "transfer-encoding"), header(headers, "content-length")) {
            (Some(codings), _) if codings.ends_with("chunked") => Section::ChunkSize,
            (Some(_), _) => Section::UntilClose,
            (None, Some(length)) => Section::Bytes(length.parse().map_err(|_| Opaque)?),
            (None, None) => default,
        }))
    }

    pub fn ends_with_connection(&self) -> bool {
        self.next == Section::UntilClose
    }

    /// Passes the content to `receive`, and returns whether the body is complete.
    pub fn read(&mut self, input: &mut Input, mut receive: impl FnMut(&[u8])) -> Result<bool, Opaque> {
        while self.next != NO_BODY && input.peek().is_some() {
            match &mut self.next {
                Section::Bytes(remaining) | Section::ChunkData(remaining) => receive(input.take(remaining)),
                Section::UntilClose => receive(input.take_rest()),
                _ => self.read_line(input)?,
            }
            if self.next == Section::ChunkData(0) {
                self.next = Section::ChunkEnd;
            }
        }
        Ok(self.next == NO_BODY)
    }

    fn read_line(&mut self, input: &mut Input) -> Result<(), Opaque> {
        let Some(line) = self.lines.read(input)? else { return Ok(()) };
        self.next = match self.next {
            Section::ChunkSize => match httparse::parse_chunk_size(&[&line[..], b"\r\n"].concat()) {
                Ok(Status::Complete((_, 0))) => Section::Trailers,
                Ok(Status::Complete((_, size))) => Section::ChunkData(size),
                _ => return Err(Opaque),
            },
            Section::ChunkEnd if line.is_empty() => Section::ChunkSize,
            Section::Trailers if line.is_empty() => NO_BODY,
            Section::Trailers => Section::Trailers,
            _ => return Err(Opaque),
        };
        Ok(())
    }
}
