//! The bytes that the processes wrote as assertions, and their division into lines.

use std::collections::{BTreeMap, BTreeSet};

use ferret_analysis::ledger::recording::Time;

#[derive(Default)]
pub struct AssertionOutput {
    /// In the order of their times.
    pub writes: Vec<Written>,
    pub gaps: BTreeSet<Gap>,
}

pub struct Written {
    pub at: Time,
    /// The name of the process or the check.
    pub process: String,
    /// Counts the starts of that name, from 1.
    pub start: usize,
    /// A thread or a file. The bytes of different writers never form one line.
    pub writer: u64,
    pub bytes: Vec<u8>,
}

/// Why lines may be missing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Gap {
    #[error(
        "the processes wrote more than 16 MiB of assertions. Write only the first pass and the first failure of each"
    )]
    TooLarge,
    #[error("a process copied or renamed a file to `sdk.jsonl`. Append each line to it instead")]
    NotWritten,
    #[error(
        "the assertions of {0} were overwritten, as happens if its command starts two programs with an SDK. Give each \
         program its own entry in `[[processes]]`, or use `ferret run`"
    )]
    Overwritten(String),
    #[error("Ferret could not use its folder for assertions: {0}")]
    Unreadable(String),
}

pub struct Line<'a> {
    /// When its last byte was written.
    pub at: Time,
    pub process: &'a str,
    pub bytes: Vec<u8>,
    /// Whether it ends with a newline.
    pub is_complete: bool,
}

/// Returns the lines in the order of their ends.
pub fn lines<'a>(writes: impl Iterator<Item = &'a Written>) -> Vec<Line<'a>> {
    let mut lines = Vec::new();
    let mut unfinished = BTreeMap::<u64, Line<'a>>::new();
    for written in writes {
        for part in written.bytes.split_inclusive(|byte| *byte == b'\n') {
            let mut bytes = unfinished.remove(&written.writer).map(|line| line.bytes).unwrap_or_default();
            bytes.extend_from_slice(part);
            let line = Line { at: written.at, process: &written.process, bytes, is_complete: part.ends_with(b"\n") };
            match line.is_complete {
                true => lines.push(line),
                false => _ = unfinished.insert(written.writer, line),
            }
        }
    }
    lines.extend(unfinished.into_values());
    lines.sort_by_key(|line| line.at);
    lines
}
