//! The form in which every store gives its data. `ferret internal dump` prints each [`Part`] as one line of JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A large table has one row with only this column. It counts the rows that were not read.
pub const OTHER_ROWS: &str = "other rows";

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
    /// The columns that the store fills from a sequence.
    pub generated: Vec<String>,
    pub rows: Vec<Row>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TableKind {
    /// A table of a database, or a collection of documents.
    #[default]
    Rows,
    /// The keys of Redis that have one pattern.
    Keys,
    /// Like [`Self::Keys`], and each of them has a time to live.
    ExpiringKeys,
    /// The files whose paths have one pattern.
    Files,
    /// Like [`Self::Files`], and their lines are those of a logging library.
    Log,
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

/// Data that could not be read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Gap {
    pub store: String,
    /// `None` if nothing of the store was read.
    pub table: Option<String>,
    /// A clause that can follow "because". It has no password.
    pub reason: String,
    /// Whether the data is unreadable because it is damaged, as a malformed SQLite file is.
    pub is_damaged: bool,
}
