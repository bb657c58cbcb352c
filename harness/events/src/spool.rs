//! Streams the events of a history to disk as gzip-compressed JSON lines.

use std::{
    fs::File,
    io::{self, BufWriter, Seek, Write},
    path::Path,
};

use flate2::{Compression, write::GzEncoder};
use serde::Serialize;

use super::Event;

/// The size of the buffer in front of the gzip encoder. The encoder has a fixed cost per write, and the JSON serializer
/// makes many small writes.
const BUFFER_BYTES: usize = 64 << 10;

/// Writes JSON lines as one gzip member. Concatenated members decompress as a single file.
pub struct GzipJsonLines<W: Write>(BufWriter<GzEncoder<W>>);

impl<W: Write> GzipJsonLines<W> {
    pub fn new(to: W) -> Self {
        Self(BufWriter::with_capacity(BUFFER_BYTES, GzEncoder::new(to, Compression::fast())))
    }

    pub fn write<T: Serialize>(&mut self, lines: &[T]) -> io::Result<()> {
        lines.iter().try_for_each(|line| {
            serde_json::to_writer(&mut self.0, line)?;
            self.0.write_all(b"\n")
        })
    }

    pub fn finish(self) -> io::Result<W> {
        self.0.into_inner().map_err(io::IntoInnerError::into_error)?.finish()
    }
}

impl GzipJsonLines<File> {
    /// Like [`Self::write`]. It is not generic, so it is compiled in this optimized crate.
    #[inline(never)]
    pub fn write_events(&mut self, events: &[&Event]) -> io::Result<()> {
        self.write(events)
    }
}

/// Reads one line of [`GzipJsonLines::write_events`]. It is compiled here for the same reason.
#[inline(never)]
pub fn parse_event(line: &str) -> serde_json::Result<Event> {
    serde_json::from_str(line)
}

/// Writes events to an anonymous temporary file, which is deleted when it is closed.
pub struct SpoolWriter(io::Result<GzipJsonLines<File>>);

impl SpoolWriter {
    pub fn new(folder: &Path) -> Self {
        Self(tempfile::tempfile_in(folder).map(GzipJsonLines::new))
    }

    /// Appends events. On a write error, the file is deleted and [`Spool::copy_to`] reports the error later, so the run
    /// still reaches a verdict.
    pub fn append(&mut self, events: &[Event]) {
        let events: Vec<&Event> = events.iter().filter(|event| event.kind.is_stored()).collect();
        if let Ok(lines) = &mut self.0
            && let Err(error) = lines.write_events(&events)
        {
            self.0 = Err(error);
        }
    }

    pub fn finish(self) -> Spool {
        Spool(self.0.and_then(GzipJsonLines::finish))
    }
}

/// A temporary file with all events of a run that did not keep them in memory.
#[derive(Debug)]
pub struct Spool(io::Result<File>);

impl Spool {
    /// Appends the spooled events to `to` as a gzip member.
    ///
    /// # Errors
    /// Fails if the copy fails, or if writing the spool failed during the run.
    pub fn copy_to(&self, to: &mut File) -> io::Result<()> {
        let mut file = self.0.as_ref().map_err(|error| io::Error::new(error.kind(), error.to_string()))?;
        file.rewind()?;
        io::copy(&mut file, to).map(drop)
    }
}
