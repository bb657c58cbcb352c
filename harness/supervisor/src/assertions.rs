//! Keeps what the programs write to their file of assertions.
//!
//! The file's contents are not enough. Several SDKs truncate the file when a process starts, and then write at their
//! own offsets, so processes overwrite each other's lines. The calls also show the time and the writer of a line.

use std::{fs, os::unix::ffi::OsStrExt, path::Path, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::guest::Caller;

/// The name of the file, in the data folder.
pub const ASSERTION_FILE: &str = "sdk.jsonl";
/// Every snapshot has a copy of the writes.
const BYTES_MAX: u64 = 16 << 20;

/// The writes of one run.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct AssertionWrites {
    pub writes: Vec<AssertionWrite>,
    /// Whether the programs wrote more than is kept.
    pub is_cut_off: bool,
    /// Whether the file has bytes that no `write` call put there, for example because it was renamed into place.
    pub has_unseen_bytes: bool,
    bytes: u64,
}

/// Consecutive writes of one thread at one time.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct AssertionWrite {
    pub at_ns: u64,
    #[serde(with = "crate::stored::shared")]
    pub command: Arc<str>,
    /// Counts the starts of commands with this name, from 1.
    pub start: usize,
    /// Unique among the threads of the run.
    pub thread: u64,
    pub bytes: Vec<u8>,
}

impl AssertionWrites {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes as usize
    }

    /// Returns whether `length` more bytes fit. If not, nothing more is kept.
    pub(crate) fn reserve(&mut self, length: u64) -> bool {
        self.is_cut_off |= length > BYTES_MAX - self.bytes;
        if !self.is_cut_off {
            self.bytes += length;
        }
        !self.is_cut_off
    }

    pub(crate) fn push(&mut self, write: AssertionWrite) {
        match self.writes.last_mut() {
            Some(last) if last.thread == write.thread && last.at_ns == write.at_ns => last.bytes.extend(write.bytes),
            _ => self.writes.push(write),
        }
    }

    /// Returns the writes, after comparing their size with that of the file in `data_folder`.
    pub(crate) fn checked_against(&self, data_folder: &Path) -> Self {
        let length = data_folder.join(ASSERTION_FILE).metadata().map_or(0, |metadata| metadata.len());
        Self { has_unseen_bytes: length > self.bytes && !self.is_cut_off, ..self.clone() }
    }
}

/// Returns whether a descriptor of the caller is the file of assertions, even if that has been deleted.
pub(crate) fn is_assertion_file(caller: &Caller, fd: u64, data_folder: &Path) -> bool {
    let Ok(path) = fs::read_link(caller.fd_path(fd)) else { return false };
    let path = caller.inner_path(path);
    let Ok(name) = path.strip_prefix(data_folder) else { return false };
    matches!(name.as_os_str().as_bytes().strip_prefix(ASSERTION_FILE.as_bytes()), Some(b"" | b" (deleted)"))
}
