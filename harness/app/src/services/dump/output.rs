//! Collects the tables of one store, and the reasons why some of its data could not be read.

use std::{collections::BTreeMap, io, mem};

use ferret_analysis::outcome::{Extent, Gap, Part, Row, Table, TableId};

use super::large::{Collector, Scope, TABLE_BYTES_MAX};
use crate::services::tcp::describe_io;

/// Once the tables of a store have this many bytes, each further one gets a small budget.
const STORE_BYTES_MAX: usize = 32 << 20;
const SMALL_TABLE_BYTES_MAX: usize = 256 << 10;

pub(super) struct Output<'a> {
    pub scope: &'a Scope,
    store: String,
    tables: BTreeMap<String, Collector<'a>>,
    bytes: usize,
    gaps: BTreeMap<String, Gap>,
}

/// Each message can follow the word "because".
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("the connection to the server failed: {}", describe_io(.0))]
    Connection(#[from] io::Error),
    #[error("the server listens on no address that Ferret knows")]
    NoAddress,
    #[error("the server was not ready: {0}")]
    NotReady(String),
    #[error("the server was not running at the end of the run")]
    NotRunning,
    #[error("the server accepts neither a default login nor one from the scenario's commands and variables")]
    Login,
    #[error("the server's reply was malformed")]
    Malformed,
    #[error("a query failed: {0}")]
    Query(String),
    #[error("the data is damaged: {0}")]
    Damaged(String),
    #[error("a file could not be read: {0}")]
    File(io::Error),
    #[error("Ferret cannot read {0}")]
    Unsupported(String),
}

impl<'a> Output<'a> {
    pub fn new(store: &str, scope: &'a Scope) -> Self {
        Self { scope, store: store.to_owned(), tables: BTreeMap::new(), bytes: 0, gaps: BTreeMap::new() }
    }

    /// Adds a table with its rows. Returns false if its further rows are not wanted.
    ///
    /// Tables with one name are merged, such as the partitions of an SQL table.
    pub fn add(&mut self, mut table: Table) -> bool {
        let id = TableId { store: self.store.clone(), name: table.name.clone() };
        if self.scope.rules.ignores_table(&id) {
            return false;
        }

        let rows = mem::take(&mut table.rows);
        let is_skipped = table.untouched.is_some() && !self.scope.reads_untouched;
        if let Some(Collector { table: merged, .. }) = self.tables.get_mut(&id.name) {
            if merged.key != table.key {
                merged.key.clear();
            }
            merged.untouched = merged.untouched.and(table.untouched);
            merged.written_until = merged.written_until.zip(table.written_until).map(|(one, other)| one.max(other));
        } else {
            let bytes_max = if self.bytes < STORE_BYTES_MAX { TABLE_BYTES_MAX } else { SMALL_TABLE_BYTES_MAX };
            let extent = if is_skipped { Extent::Skipped } else { Extent::Whole };
            let table = Table { store: id.store, extent, ..table };
            self.tables.insert(id.name.clone(), Collector::new(table, bytes_max, &self.scope.rules));
        }

        rows.into_iter().for_each(|row| self.add_row(&id.name, row));
        !is_skipped
    }

    /// Adds a row to a table that has been added.
    pub fn add_row(&mut self, table: &str, row: Row) {
        let Some(collector) = self.tables.get_mut(table) else { return };
        self.bytes -= collector.bytes();
        collector.push(row);
        self.bytes += collector.bytes();
    }

    /// Keeps one gap for each table. Damage takes precedence over other reasons.
    pub fn add_gap(&mut self, table: &str, error: &ReadError) {
        let gap = error.to_gap(&self.store, Some(table));
        if gap.is_damaged || !self.gaps.contains_key(table) {
            self.gaps.insert(table.to_owned(), gap);
        }
    }

    /// Turns the failure to read one table into a gap. Returns an error that also concerns the other tables.
    pub fn add_result(&mut self, table: &str, result: Result<(), ReadError>) -> Result<(), ReadError> {
        match result {
            Err(error) if error.is_transient() || matches!(error, ReadError::Malformed) => return Err(error),
            Err(error) => self.add_gap(table, &error),
            Ok(()) => {}
        }
        Ok(())
    }

    pub fn into_parts(self) -> Vec<Part> {
        let tables = self.tables.into_values().map(Collector::finish);
        // Some rows of a table that could not be read would look like a loss of the others.
        let is_complete = |table: &Table| !self.gaps.contains_key(&table.name);
        let mut parts: Vec<Part> = tables
            .filter(|table| is_complete(table) && (!table.rows.is_empty() || table.extent != Extent::Whole))
            .map(Part::Table)
            .collect();
        parts.extend(self.gaps.into_values().map(Part::Gap));
        parts
    }
}

impl ReadError {
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Connection(_) | Self::NotReady(_))
    }

    pub fn to_gap(&self, store: &str, table: Option<&str>) -> Gap {
        Gap {
            store: store.to_owned(),
            table: table.map(str::to_owned),
            column: None,
            reason: self.to_string(),
            is_damaged: matches!(self, Self::Damaged(_)),
        }
    }
}
