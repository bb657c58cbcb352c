//! How the data of a run differs from that of a run without faults.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Arrow, RunResult};

/// The result of comparing the data of a run with that of runs without faults.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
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
    /// The columns whose values differ from those without faults, and were compared without the parts that vary there.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub masked: Vec<String>,
}

/// A row, a key, a line, a call or a message that differs. Secrets are masked, and long values are cut.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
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
pub struct DataRemark {
    /// Remarks of several runs that have the same subject are shown once.
    pub subject: String,
    pub text: String,
    /// Whether it describes a difference that does not count, and not data that was left out.
    pub is_difference: bool,
}

/// An entry of `ignore-data` that would accept a difference.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DataLine {
    pub pattern: String,
    /// The pattern of the whole table, if this line names only a column.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    pub guess: DataGuess,
    /// A sentence about one such difference, with its values.
    pub example: String,
    /// Whether `may-repeat` would accept all such differences too.
    pub may_repeat: bool,
}

/// Sorts the lines for the reader. It does not decide a verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DataGuess {
    NotCompared,
    Bookkeeping,
    Damage,
}

impl DataGuess {
    pub fn heading(self) -> &'static str {
        match self {
            Self::NotCompared => "not compared",
            Self::Bookkeeping => "probably bookkeeping",
            Self::Damage => "probably damage",
        }
    }
}

impl DataLine {
    pub fn new(pattern: String, guess: DataGuess, example: String, may_repeat: bool) -> Self {
        Self { pattern, table: None, guess, example, may_repeat }
    }

    /// Returns one line for each pattern, with the first example of its worst guess. The line of a table replaces those
    /// of its columns, unless they look worse.
    pub fn merged(lines: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut merged: BTreeMap<String, Self> = BTreeMap::new();
        for line in lines {
            let known = merged.entry(line.pattern.clone()).or_insert_with(|| line.clone());
            let may_repeat = known.may_repeat && line.may_repeat;
            if line.guess > known.guess {
                *known = line;
            }
            known.may_repeat = may_repeat;
        }

        let is_covered = |line: &Self| {
            let of_table = line.table.as_ref().and_then(|table| merged.get(table));
            of_table.is_some_and(|of_table| of_table.guess >= line.guess)
        };
        merged.values().filter(|line| !is_covered(line)).cloned().collect()
    }

    /// Returns the lines of all these runs.
    pub fn of_runs<'a>(runs: impl IntoIterator<Item = &'a RunResult>) -> Vec<Self> {
        let results = runs.into_iter().flat_map(|run| run.invariants.iter());
        Self::merged(results.flat_map(|result| &result.finding.data_lines).cloned())
    }
}

impl DataComparison {
    /// Returns `None` if no column was masked.
    pub fn describe_masked(columns: &[String]) -> Option<String> {
        let list = columns.join(", ");
        (!columns.is_empty()).then(|| format!("the values that vary without faults were not verified: {list}"))
    }

    /// Adds a remark, unless its subject has one.
    pub fn add_remark(&mut self, subject: &str, text: String, is_difference: bool) {
        if self.remarks.iter().all(|remark| remark.subject != subject) {
            self.remarks.push(DataRemark { subject: subject.to_owned(), text, is_difference });
        }
    }
}
