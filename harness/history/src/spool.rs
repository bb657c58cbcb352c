//! The events of a history as compressed lines of JSON, written as they come.

use std::{
    fs::File,
    io,
    io::{BufWriter, Seek, Write},
    path::Path,
};

use flate2::{Compression, write::GzEncoder};
use serde::Serialize;

use super::Event;

/// Bytes that are compressed in one go: the encoder has a fixed cost for every write, and JSON comes in crumbs.
const COMPRESS_AT_ONCE: usize = 64 << 10;

/// One member of a gzip file. Several, one behind the other, read as one.
pub struct Lines<W: Write>(BufWriter<GzEncoder<W>>);

impl<W: Write> Lines<W> {
    pub fn new(to: W) -> Self {
        Self(BufWriter::with_capacity(COMPRESS_AT_ONCE, GzEncoder::new(to, Compression::fast())))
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

/// Writes to a file without a name, which goes when it is closed.
pub struct Spooling(io::Result<Lines<File>>);

impl Spooling {
    pub fn new(folder: &Path) -> Self {
        Self(tempfile::tempfile_in(folder).map(Lines::new))
    }

    /// A failure gives the room back, and shows in [`Spool::copy_to`]: the run goes on to its verdict.
    pub fn write(&mut self, events: &[Event]) {
        if let Ok(lines) = &mut self.0
            && let Err(error) = lines.write(events)
        {
            self.0 = Err(error);
        }
    }

    pub fn finish(self) -> Spool {
        Spool(self.0.and_then(Lines::finish))
    }
}

/// All events of a run that did not hold them in memory.
#[derive(Debug)]
pub struct Spool(io::Result<File>);

impl Spool {
    /// Appends them as a member of a gzip file.
    ///
    /// # Errors
    /// Also that which kept them from being written while the run lasted.
    pub fn copy_to(&self, to: &mut File) -> io::Result<()> {
        let mut file = self.0.as_ref().map_err(|error| io::Error::new(error.kind(), error.to_string()))?;
        file.rewind()?;
        io::copy(&mut file, to).map(drop)
    }
}
