//! Collects the tables of one store, and the reasons why some of its data could not be read.

use std::{collections::BTreeMap, io};

use ferret_outcome::{Gap, Part, Table, TableKind};

use crate::tcp::describe_io;

pub(super) struct Output {
    store: String,
    tables: BTreeMap<String, Table>,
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
    #[error("it is large, so Ferret only counted its entries")]
    OnlyCounted,
    #[error("it is large, so Ferret read only its last entries and counted the others")]
    OnlyTail,
    #[error("it is large, so Ferret only counted the rows that were updated in bulk")]
    BulkUpdate,
}

impl Output {
    pub fn new(store: &str) -> Self {
        Self { store: store.to_owned(), tables: BTreeMap::new(), gaps: BTreeMap::new() }
    }

    /// Fills in the table's store. Tables with one name are merged, such as the partitions of an SQL table.
    pub fn add(&mut self, table: Table) {
        if table.rows.is_empty() {
            return;
        }
        let Some(merged) = self.tables.get_mut(&table.name) else {
            self.tables.insert(table.name.clone(), Table { store: self.store.clone(), ..table });
            return;
        };

        if merged.key != table.key {
            merged.key.clear();
        }
        // A pattern expires only if all of its keys do.
        if table.kind == TableKind::Keys {
            merged.kind = TableKind::Keys;
        }
        merged.rows.extend(table.rows);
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

    pub fn into_parts(mut self) -> Vec<Part> {
        for table in self.tables.values_mut() {
            table.rows.sort();
        }
        self.tables.into_values().map(Part::Table).chain(self.gaps.into_values().map(Part::Gap)).collect()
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
            reason: self.to_string(),
            is_damaged: matches!(self, Self::Damaged(_)),
        }
    }
}
