//! The input of the `ferret judge` page.

use crate::InvariantVerdict;

/// The result of checking a recorded history.
#[derive(Clone, Debug)]
pub struct HistoryRecord {
    /// The path of the history file.
    pub path: String,
    /// One line with the model, the size and the format.
    pub summary: String,
    pub verdict: InvariantVerdict,
    /// The reason for the verdict, if the history does not pass.
    pub explanation: Option<String>,
    /// How many operations the history has.
    pub total: u64,
    /// The operations to display, at most a few hundred.
    pub operations: Vec<HistoryOperation>,
}

/// One operation of a process.
#[derive(Clone, Debug)]
pub struct HistoryOperation {
    pub process: String,
    pub label: String,
    /// The location in the file, such as `line 7`.
    pub place: String,
    /// In the history's unit of time.
    pub start: u64,
    /// `None` if the outcome is unknown.
    pub end: Option<u64>,
    /// Whether the operation is part of the witness.
    pub witness: bool,
    /// Whether the operation fits into no valid order.
    pub offending: bool,
}
