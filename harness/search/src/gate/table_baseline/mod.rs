//! The part of a baseline for the table of queues and failures: the configuration, and the cells of each row.
//!
//! A gate compares the configurations first, which needs no run. It keeps the cells of each row whose inputs are
//! unchanged. `suspects` finds the cells that look worse, and decides whether that is a matter of timing.

mod older;
mod suspects;

use std::collections::{BTreeMap, BTreeSet};

use ferret_record::RunResult;
use ferret_reports::{GateChange, QueueCell, QueueTable, Verdict};
use ferret_scenario::failures::{Configuration, FailurePlan, QueueClass};
use serde::{Deserialize, Serialize};

pub use self::suspects::{CellRuns, NoCellRuns};
use super::{
    Tolerance,
    queue_table::{cause, notice_text, sort_rows},
};
use crate::results::text_hash;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StoredTable {
    /// Absent if Ferret 0.1.3 or earlier has made the runs.
    pub configuration: Option<Configuration>,
    pub rows: Vec<StoredRow>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StoredRow {
    /// As the table names them.
    pub queues: Vec<String>,
    /// See [`ferret_reports::QueueRow::inputs_hash`].
    pub inputs_hash: String,
    /// By the name of the failure.
    pub cells: BTreeMap<String, StoredCell>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredCell {
    /// For the reader of the file.
    pub word: String,
    #[serde(flatten)]
    pub cell: QueueCell,
}

/// The cells that need no run, by the indexes of their class and their failure.
#[derive(Default)]
pub struct KeptCells(BTreeMap<(usize, usize), QueueCell>);

/// The result of comparing a table with that of a baseline.
#[derive(Debug, Default)]
pub struct TableComparison {
    pub changes: Vec<GateChange>,
    /// Why the comparison cannot pass, although it has found no regression.
    pub doubts: Vec<String>,
    pub notes: Vec<String>,
    /// A violation in one of the further runs, with the command that replays it.
    pub violation: Option<(String, String)>,
}

/// The table of the present gate.
pub struct CurrentTable<'a> {
    /// Absent if Ferret 0.1.3 or earlier has made the runs.
    pub plan: Option<&'a FailurePlan>,
    pub table: &'a mut QueueTable,
    pub records: &'a [RunResult],
}

/// `environment` is a text with the build of Ferret, and the keys of the gate policy that judge a cell.
pub fn inputs_hash(plan: &FailurePlan, class: &QueueClass, environment: &str) -> String {
    text_hash(&format!("{} {} {environment}", plan.identity(class), plan.configuration.answers.version))
}

impl StoredTable {
    pub fn of(table: &QueueTable, configuration: Option<&Configuration>) -> Self {
        let stored = |cell: &QueueCell| StoredCell {
            word: cell.word().to_owned(),
            cell: QueueCell { is_kept: false, is_worse: false, cause: None, worst_run: None, ..cell.clone() },
        };
        let rows = table.rows.iter().map(|row| StoredRow {
            queues: row.queues.clone(),
            inputs_hash: row.inputs_hash.clone(),
            cells: table.failures.iter().map(|it| it.name.clone()).zip(row.cells.iter().map(stored)).collect(),
        });

        // A diff of two baselines then shows only what has changed.
        let mut rows: Vec<StoredRow> = rows.collect();
        rows.sort_by(|one, other| one.queues.cmp(&other.queues));
        Self { configuration: configuration.cloned(), rows }
    }

    /// Returns the cells that have the same inputs now, and at least this many `seeds`.
    pub fn kept_cells(&self, plan: &FailurePlan, environment: &str, seeds: u64) -> KeptCells {
        let mut by_hash: BTreeMap<&str, Vec<&StoredRow>> = BTreeMap::new();
        self.rows.iter().for_each(|row| by_hash.entry(&row.inputs_hash).or_default().push(row));

        let mut kept = BTreeMap::new();
        for (index, class) in plan.classes.iter().enumerate() {
            let Some(rows) = by_hash.get_mut(inputs_hash(plan, class, environment).as_str()) else { continue };
            rows.sort_by_key(|row| !row.queues.contains(&class.members[0]));

            for (column, failure) in plan.failures.iter().enumerate() {
                let name = failure.name();
                let is_usable = |cell: &&QueueCell| {
                    let is_decided = matches!(cell.verdict, Verdict::Pass | Verdict::Violated | Verdict::Threshold);
                    is_decided && cell.seeds >= seeds && cell.is_accepted == class.accepted.contains(&name)
                };
                if let Some(cell) = rows.iter().filter_map(|row| Some(&row.cells.get(&name)?.cell)).find(is_usable) {
                    let cause = cause(plan, class, failure, cell);
                    kept.insert((index, column), QueueCell { is_kept: true, cause, ..cell.clone() });
                }
            }
        }
        KeptCells(kept)
    }

    /// Marks each cell that has become worse. `runs` makes the further runs that this needs.
    pub fn compare(
        &self,
        current: CurrentTable<'_>,
        tolerance: &Tolerance,
        runs: &mut dyn CellRuns,
    ) -> TableComparison {
        let mut comparison = TableComparison::default();
        match self.configuration.as_ref().zip(current.plan) {
            Some((old, plan)) => match plan.configuration.changes_since(old) {
                Ok(notices) => {
                    let changes =
                        notices.iter().map(|it| GateChange { text: notice_text(it), is_regression: it.is_harmful });
                    comparison.changes.extend(changes);
                }
                Err(_) => comparison.doubts.push(DAMAGED_DEFINITIONS.to_owned()),
            },
            // An earlier Ferret has made both sides, so their comparison is as complete as it was then.
            None if self.configuration.is_none() && current.plan.is_none() => {
                comparison.notes.push(WITHOUT_CONFIGURATION.to_owned());
            }
            None => comparison.doubts.push(WITHOUT_CONFIGURATION.to_owned()),
        }

        let before: BTreeSet<&String> = self.rows.iter().flat_map(|row| row.cells.keys()).collect();
        let now: BTreeSet<&String> = current.table.failures.iter().map(|failure| &failure.name).collect();
        comparison
            .doubts
            .extend(before.difference(&now).map(|name| format!("the baseline's column {name} was not run")));
        comparison.doubts.extend(now.difference(&before).map(|name| format!("the baseline has no column {name}")));

        suspects::compare_cells(self, current, tolerance, runs, &mut comparison);
        comparison.changes.sort_by_key(|change| !change.is_regression);
        comparison
    }
}

const DAMAGED_DEFINITIONS: &str = "the baseline's definitions are damaged: restore the file, or save it again";
const WITHOUT_CONFIGURATION: &str =
    "an earlier Ferret has made the baseline or the runs, so no setting and no route was compared: save it again";

impl KeptCells {
    pub fn has(&self, class: usize, failure: usize) -> bool {
        self.0.contains_key(&(class, failure))
    }

    /// Gives the table the kept cells that have no runs, and each row its hash. It must still have all columns.
    pub fn complete(&self, table: &mut QueueTable, plan: &FailurePlan, environment: &str) {
        let class_by_queue: BTreeMap<&String, usize> = plan.classes.iter().map(|it| &it.members[0]).zip(0..).collect();
        for row in &mut table.rows {
            let class = class_by_queue[&row.queues[0]];
            row.inputs_hash = inputs_hash(plan, &plan.classes[class], environment);
            for (column, cell) in row.cells.iter_mut().enumerate().filter(|(_, cell)| cell.seeds == 0) {
                if let Some(kept) = self.0.get(&(class, column)) {
                    cell.clone_from(kept);
                    row.advice = None;
                }
            }
        }
        sort_rows(&mut table.rows);
    }
}

impl TableComparison {
    pub fn verdict(&self) -> Verdict {
        if self.violation.is_some() {
            Verdict::Violated
        } else if self.changes.iter().any(|change| change.is_regression) {
            Verdict::Regression
        } else if self.doubts.is_empty() {
            Verdict::Pass
        } else {
            Verdict::Vacuous
        }
    }
}
