//! The released view of an exploration's matrix, which names faults by their aliases.

use ferret_record::PointFault;
use warren_collections::SharedSort;

use crate::{ExplorationRecord, exploration::distinct, matrix::layout::Matrix};

/// Some rows of the matrix, and the columns that apply to them.
#[doc(hidden)]
#[non_exhaustive]
pub struct MatrixTable<'a> {
    /// The heading of the first column.
    pub heading: &'static str,
    pub events: Vec<&'a str>,
    pub faults: Vec<&'a str>,
}

impl ExplorationRecord {
    /// Returns the faults. Crashes come first.
    pub fn columns(&self) -> Vec<&str> {
        let skipped = self.skipped_points.iter().map(|point| point.fault.as_str());
        let mut faults = distinct(self.points.iter().map(|point| point.fault.as_str()).chain(skipped));
        faults.shared_sort_by_key(|fault| !fault.starts_with("crash"));
        faults
    }

    /// Splits the matrix into events, situations and requests.
    #[doc(hidden)]
    pub fn tables(&self) -> Vec<MatrixTable<'_>> {
        let tables = Matrix::of(self).tables.into_iter().map(|table| MatrixTable {
            heading: table.heading,
            events: table.rows.iter().map(|row| row.event).collect(),
            faults: distinct(table.columns.iter().map(|column| column.alias())),
        });
        tables.collect()
    }
}

/// Returns the fault of a cell in a record without `row_details`. For "cut", it reads the last step.
pub(crate) fn fault_of(record: &ExplorationRecord, event: &str, alias: &str) -> Option<PointFault> {
    let candidates = || PointFault::all().filter(|fault| fault.alias() == alias);
    let step = record.cell(event, alias).and_then(|point| point.steps.last()).map_or("", String::as_str);
    candidates().find(|fault| step.contains(&format!(", {} = ", fault.name()))).or_else(|| candidates().next())
}
