//! How the data of a run differs from that of a run without faults.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Arrow;

/// The result of comparing the data of a run with that of runs without faults.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct DataComparison {
    /// The number of rows that were compared.
    pub rows: u64,
    /// The first differences that `app-effects` reports.
    pub differences: Vec<DataDifference>,
    /// The number of further differences.
    pub omitted: u64,
    /// Whether a file lacks data that it has without faults.
    pub has_loss_in_files: bool,
    /// Data that was not compared, and differences that do not count.
    pub remarks: Vec<DataRemark>,
}

/// A row, a key, a line, a call or a message that differs. Secrets are masked, and long values are cut.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct DataDifference {
    /// The store and the table, such as "postgres:accounts".
    pub table: String,
    /// "missing", "repeated", "different" or "extra".
    pub kind: String,
    pub sentence: String,
    /// The values by which the row is recognised.
    pub identity: String,
    /// The row and its first copies in this run. A column that is null is left out.
    pub rows: Vec<BTreeMap<String, String>>,
    pub without_faults: Vec<BTreeMap<String, String>>,
    /// The columns whose values differ.
    pub columns: Vec<String>,
    /// The requests of this run that probably wrote the row, or tried to.
    pub writes: Vec<Arrow>,
    /// The line of `[application]` that accepts the difference.
    pub accepted_by: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct DataRemark {
    /// Remarks of several runs that have the same subject are shown once.
    pub subject: String,
    pub text: String,
    /// Whether it describes a difference that does not count, and not data that was left out.
    pub is_difference: bool,
}

impl DataComparison {
    /// Adds a remark, unless its subject has one.
    pub fn add_remark(&mut self, subject: &str, text: String, is_difference: bool) {
        if self.remarks.iter().all(|remark| remark.subject != subject) {
            self.remarks.push(DataRemark { subject: subject.to_owned(), text, is_difference });
        }
    }
}
