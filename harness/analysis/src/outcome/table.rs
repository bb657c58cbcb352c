//! The form in which every store gives its data. `ferret internal dump` prints each [`Part`] as one line of JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The column with the time at which a key expires.
pub const EXPIRY: &str = "ttl";
/// Begins a cell that has only the hash of its value.
const DIGEST_PREFIX: &str = "xxh3:";
/// Begins a short binary value, as in PostgreSQL.
const HEX_PREFIX: &str = "\\x";
const UUID_BYTES: usize = 16;

/// The text of each column. A column that is null is left out.
pub type Row = BTreeMap<String, String>;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Part {
    Table(Table),
    Gap(Gap),
}

impl Part {
    pub fn store(&self) -> &str {
        let (Self::Table(Table { store, .. }) | Self::Gap(Gap { store, .. })) = self;
        store
    }
}

/// Rows in no particular order. A table without rows may be left out.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Table {
    /// The name of a process, the path of an SQLite file, `files` or `queues`.
    pub store: String,
    pub name: String,
    pub kind: TableKind,
    /// The columns that identify a row, if there are any.
    pub key: Vec<String>,
    /// The columns that the store can fill from a sequence.
    pub generated: Vec<String>,
    pub rows: Vec<Row>,
    pub extent: Extent,
    /// Set if the table is large, and its files have not been written since the load began. It is a hash of their
    /// names, because a file can also be moved or deleted.
    pub untouched: Option<u64>,
    /// A Unix time in seconds after which the table was not written.
    pub written_until: Option<f64>,
}

/// How much of a table is in [`Table::rows`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub enum Extent {
    #[default]
    Whole,
    /// Its first and its last rows.
    Ends(Hashes),
    /// Nothing, because it is untouched.
    Skipped,
}

/// The hashes of a table that is too large for memory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Hashes {
    /// The hash of each of [`Table::rows`].
    pub of_rows: Vec<u64>,
    /// The number of the other rows.
    pub others: u64,
    /// The sums of their hashes. A row's own hash chooses its part, so the order of the rows does not matter.
    pub parts: Vec<u64>,
}

impl Hashes {
    const PARTS: usize = 1024;

    pub fn add_other(&mut self, hash: u64) {
        let part = &mut self.parts[Self::part_of(hash)];
        *part = part.wrapping_add(hash);
        self.others += 1;
    }

    pub(crate) fn part_of(hash: u64) -> usize {
        (hash % Self::PARTS as u64) as usize
    }
}

impl Default for Hashes {
    fn default() -> Self {
        Self { of_rows: Vec::new(), others: 0, parts: vec![0; Self::PARTS] }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TableKind {
    /// A table of a database, or a collection of documents.
    #[default]
    Rows,
    /// The keys of Redis that have one pattern.
    Keys,
    /// The files whose paths have one pattern.
    Files,
    /// The calls of one route that a stub has accepted.
    Calls,
    /// The messages that are left in a queue.
    Messages,
    /// The answers that a load has received.
    Answers,
}

impl TableKind {
    pub(crate) fn is_lasting(self) -> bool {
        matches!(self, Self::Rows | Self::Keys | Self::Files)
    }
}

/// Data that could not be compared.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Gap {
    pub store: String,
    /// `None` if nothing of the store was read.
    pub table: Option<String>,
    /// `None` unless the other columns were compared.
    pub column: Option<String>,
    /// A clause that can follow "because". It has no password.
    pub reason: String,
    /// Whether the data is unreadable because it is damaged, as a malformed SQLite file is.
    pub is_damaged: bool,
}

impl Gap {
    /// Returns the entry of `ignore-data` that names the data.
    pub fn pattern(&self) -> String {
        match (&self.table, &self.column) {
            (Some(table), Some(column)) => format!("{}:{table}.{column}", self.store),
            (Some(table), None) => format!("{}:{table}", self.store),
            (None, _) => self.store.clone(),
        }
    }
}

/// Returns the cell that stands for a binary or very long value.
pub fn digest(size_bytes: u64, hash: u64) -> String {
    format!("{DIGEST_PREFIX}{hash:016x} of {size_bytes} bytes")
}

/// Returns the cell for a short binary value.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(HEX_PREFIX.to_owned(), |text, byte| format!("{text}{byte:02x}"))
}

/// Returns whether a cell may combine several values that Ferret cannot separate.
pub(crate) fn is_opaque(cell: &str) -> bool {
    cell.starts_with(DIGEST_PREFIX)
        || cell.strip_prefix(HEX_PREFIX).is_some_and(|digits| digits.len() != 2 * UUID_BYTES)
}
