//! The limits for large data.
//!
//! A table that exceeds its budget of bytes is *hashed*: the dump prints its first and its last rows, and the hashes of
//! the others. Most writes of a short load are at one of the ends.
//!
//! A table with many rows is not read at all if it is *untouched*, that is, if its files have not changed since the
//! load began. The number of rows decides that, because the size on disk also depends on rolled-back transactions.

use std::{
    collections::{BTreeMap, VecDeque},
    fs::Metadata,
    os::unix::fs::MetadataExt,
};

use ferret_analysis::outcome::{Extent, Hashes, Row, Rules, Table, TableId, flattened};
use xxhash_rust::xxh3::xxh3_64;

pub(super) const ROWS_MAX: u64 = 5000;
pub(super) const FILE_BYTES_MAX: u64 = 1 << 20;
/// The budget of a table, in the memory of the process that compares it.
pub(super) const TABLE_BYTES_MAX: usize = 8 << 20;
/// The memory of a cell, apart from its texts.
const CELL_BYTES: usize = 64;
/// Each document of a collection can have other fields.
const KNOWN_COLUMNS_MAX: usize = 1000;

/// Selects the data that the dump reads.
pub(super) struct Scope {
    /// The Unix time in seconds at which the load began.
    pub since: f64,
    /// Whether it also reads the untouched tables. Another run may have touched them.
    pub reads_untouched: bool,
    /// The ignored tables are not read, and the hashes leave out the columns that do not count.
    pub rules: Rules,
}

impl Scope {
    pub fn has_changed(&self, file: &Metadata) -> bool {
        // The first write can be in the same virtual instant as the start of the load, and an f64 rounds both.
        const ROUNDING_SECONDS: f64 = 1e-6;
        modified(file) + ROUNDING_SECONDS >= self.since
    }
}

/// Returns a Unix time in seconds.
pub(super) fn modified(file: &Metadata) -> f64 {
    file.mtime() as f64 + file.mtime_nsec() as f64 / 1e9
}

/// Keeps the rows of one table within a budget.
pub(super) struct Collector<'a> {
    /// Has the first rows.
    pub table: Table,
    hasher: RowHasher<'a>,
    last_rows: VecDeque<Row>,
    /// The budget of each end.
    end_bytes_max: usize,
    first_bytes: usize,
    last_bytes: usize,
    hashes: Option<Hashes>,
}

struct RowHasher<'a> {
    table: TableId,
    rules: &'a Rules,
    /// Whether each column counts. Matching the patterns takes longer than hashing.
    counts: BTreeMap<String, bool>,
}

impl<'a> Collector<'a> {
    pub fn new(table: Table, bytes_max: usize, rules: &'a Rules) -> Self {
        let end_bytes_max = bytes_max / 2;
        let id = TableId { store: table.store.clone(), name: table.name.clone() };
        let hasher = RowHasher { table: id, rules, counts: BTreeMap::new() };
        Self { table, hasher, last_rows: VecDeque::new(), end_bytes_max, first_bytes: 0, last_bytes: 0, hashes: None }
    }

    pub fn bytes(&self) -> usize {
        self.first_bytes + self.last_bytes
    }

    pub fn push(&mut self, row: Row) {
        if self.first_bytes < self.end_bytes_max {
            self.first_bytes += bytes(&row);
            self.table.rows.push(row);
            return;
        }

        self.last_bytes += bytes(&row);
        self.last_rows.push_back(row);
        while self.last_bytes > self.end_bytes_max
            && let Some(oldest) = self.last_rows.pop_front()
        {
            self.last_bytes -= bytes(&oldest);
            let hash = self.hasher.hash(&oldest);
            self.hashes.get_or_insert_default().add_other(hash);
        }
    }

    pub fn finish(mut self) -> Table {
        self.table.rows.extend(self.last_rows.drain(..));
        self.table.rows.sort();
        if let Some(hashes) = self.hashes.take() {
            let of_rows = self.table.rows.iter().map(|row| self.hasher.hash(row)).collect();
            self.table.extent = Extent::Ends(Hashes { of_rows, ..hashes });
        }
        self.table
    }
}

impl RowHasher<'_> {
    fn hash(&mut self, row: &Row) -> u64 {
        // A pattern can name a field of a JSON value.
        let flat = row.values().any(|text| text.starts_with('{')).then(|| flattened(row.clone()));
        let mut bytes = Vec::new();
        for (column, text) in flat.as_ref().unwrap_or(row) {
            if !self.counts.contains_key(column) && self.counts.len() < KNOWN_COLUMNS_MAX {
                self.counts.insert(column.clone(), self.rules.counts_column(&self.table, column));
            }
            let counts = self.counts.get(column).copied();
            if counts.unwrap_or_else(|| self.rules.counts_column(&self.table, column)) {
                // A cell contains no NUL.
                bytes.extend([column.as_bytes(), b"\0", text.as_bytes(), b"\0"].concat());
            }
        }
        xxh3_64(&bytes)
    }
}

fn bytes(row: &Row) -> usize {
    row.iter().map(|(column, text)| CELL_BYTES + column.len() + text.len()).sum()
}
