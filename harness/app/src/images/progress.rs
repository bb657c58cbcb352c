//! Reports the progress of slow steps, and ends them when the user interrupts.

use std::{
    io::{self, Read},
    time::Duration,
};

use crate::images::error::{Problem, Result};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The name that the caller asked for.
    pub image: String,
    pub step: Step,
    pub bytes_done: u64,
    /// Zero if the step has no known size.
    pub bytes_total: u64,
}

/// Layers are numbered from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Another command holds a lock of the cache.
    Waiting,
    Saving {
        engine: &'static str,
    },
    /// A warning: the engine did not answer, so the copy that it gave earlier is used, and may be out of date.
    UsingEarlierCopy,
    Decompressing,
    Connecting,
    RateLimited {
        pause: Duration,
    },
    Downloading {
        layer: usize,
        layers: usize,
    },
    Unpacking {
        layer: usize,
        layers: usize,
    },
    Flattening,
}

/// The caller's side of one operation.
#[derive(Clone, Copy)]
pub(crate) struct Observer<'a> {
    pub image: &'a str,
    pub progress: &'a dyn Fn(Progress),
    pub is_interrupted: &'a dyn Fn() -> bool,
}

impl Observer<'_> {
    pub fn begin(self, step: Step) {
        self.report(step, 0, 0);
    }

    /// Reports each percent that is read from `reader`.
    pub fn track(self, step: Step, bytes_total: u64, reader: impl Read) -> impl Read {
        self.report(step, 0, bytes_total);

        let mut reported = 0;
        counted(reader, move |bytes_done| {
            if bytes_done > reported && (bytes_done == bytes_total || bytes_done - reported >= bytes_total / 100) {
                reported = bytes_done;
                self.report(step, bytes_done, bytes_total);
            }
            self.check_interrupt()
        })
    }

    #[expect(clippy::disallowed_methods, reason = "images are loaded before a simulation starts")]
    pub fn pause(self, mut duration: Duration) -> Result<()> {
        while !duration.is_zero() && !(self.is_interrupted)() {
            let part = duration.min(Duration::from_millis(100));
            std::thread::sleep(part);
            duration -= part;
        }
        self.check_interrupt()
    }

    pub fn check_interrupt(self) -> Result<()> {
        if (self.is_interrupted)() { Err(Problem::Interrupted) } else { Ok(()) }
    }

    fn report(self, step: Step, bytes_done: u64, bytes_total: u64) {
        (self.progress)(Progress { image: self.image.to_owned(), step, bytes_done, bytes_total });
    }
}

/// Calls `check` after each read, with the number of bytes so far. Its error fails the read.
pub(crate) fn counted(reader: impl Read, check: impl FnMut(u64) -> Result<()>) -> impl Read {
    Counted { reader, check, bytes: 0 }
}

struct Counted<R, F> {
    reader: R,
    check: F,
    bytes: u64,
}

impl<R: Read, F: FnMut(u64) -> Result<()>> Read for Counted<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.reader.read(buffer)?;
        self.bytes += count as u64;
        (self.check)(self.bytes).map_err(io::Error::other)?;
        Ok(count)
    }
}
