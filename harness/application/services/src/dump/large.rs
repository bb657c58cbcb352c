//! The limits for large data.
//!
//! Large data that has not changed since the load began is left out. Of other large data, a reader prints the recent
//! rows and one [`summary`] row. A table is large by its number of rows, because its size on disk also depends on
//! transactions that were rolled back.

use std::{fs::Metadata, os::unix::fs::MetadataExt};

use ferret_outcome::Row;

use super::cell::row;

pub(super) const ROWS_MAX: u64 = 5000;
pub(super) const FILE_BYTES_MAX: u64 = 1 << 20;

const TAIL_ROWS_MIN: u64 = 750;
const TAIL_STEP_ROWS: u64 = 1000;

/// The time at which the load began.
#[derive(Clone, Copy)]
pub(super) struct Since {
    pub unix_seconds: f64,
}

impl Since {
    pub fn has_changed(self, file: &Metadata) -> bool {
        // The first write can be in the same virtual instant as the start of the load, and an f64 rounds both.
        const ROUNDING_SECONDS: f64 = 1e-6;
        file.mtime() as f64 + file.mtime_nsec() as f64 / 1e9 + ROUNDING_SECONDS >= self.unix_seconds
    }
}

/// Returns the row that stands for `count` rows that are not printed.
pub(super) fn summary(count: u64) -> Row {
    row([(ferret_outcome::OTHER_ROWS, &count.to_string())])
}

/// Returns how many of the last rows of `count` are printed. The tail begins at a multiple of 1,000 rows. With a fixed
/// length, one repeated row would push a seed row out of the tail, and that row would seem to be missing.
pub(super) fn tail_rows(count: u64) -> u64 {
    count - count.saturating_sub(TAIL_ROWS_MIN) / TAIL_STEP_ROWS * TAIL_STEP_ROWS
}
