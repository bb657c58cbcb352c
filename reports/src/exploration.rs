//! The result of `ferret explore`: the contents of `exploration.json`.

use std::collections::{BTreeMap, BTreeSet};

use ferret_record::{Passage, Remedy};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Verdict, quantity::plural};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ExplorationRecord {
    pub scenario: String,
    /// The broker of a live exploration. Absent in the simulation.
    pub broker: Option<String>,
    /// The number of protocol events in the run without faults, or of the broker's steps in it.
    pub events: u64,
    /// Present if the exploration is of the broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step_classes: Option<StepClasses>,
    /// One for each run with faults, row by row.
    pub points: Vec<FailurePoint>,
    /// The number of planned runs that the budget or an interruption prevented.
    pub skipped: u64,
    /// The cells of those runs.
    #[serde(default)]
    pub skipped_points: Vec<SkippedPoint>,
    /// The rows of all planned runs, in the order of their events in the run without faults.
    #[serde(default)]
    pub planned_rows: Vec<String>,
    /// The columns of each planned row, and the parts of its text.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub row_details: Vec<RowDetails>,
    pub causes: Vec<FailureCause>,
    /// Where the processes were in the first run of each cause. That run's record has the whole stacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stacks: Vec<CauseStacks>,
    /// The remedy and the observations of the first run of each cause.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cause_details: Vec<CauseDetails>,
    /// For each finding that asks for no change, the number of points that had it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub notes: BTreeMap<String, u64>,
    /// The differences of the data that do not count, such as those of another order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub data_notes: Vec<String>,
    /// The entries of `ignore-data` that would accept the differences of all points.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub data_lines: Vec<ferret_record::DataLine>,
    /// The warnings of the run without faults, and then those that faults added.
    #[serde(default)]
    pub warnings: Vec<ExplorationWarning>,
    /// What the exploration could not try, and why.
    pub untested: Vec<String>,
    /// The differences of the data that further runs had not decided when the exploration was stopped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub provisional: Vec<String>,
    /// The instruction for the user if the run without faults does not pass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_step: Option<String>,
    /// The number of simulations, including references, confirmations and replays. It can depend on the number of jobs.
    /// Absent in real time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runs: Option<u64>,
    /// The sum of their virtual times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub simulated_seconds: Option<f64>,
    /// The verdict for the points that were not tested, unless that is a pass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shortfall: Option<Verdict>,
    /// The names of the baseline's causes that no point has any more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gone_causes: Vec<String>,
}

/// The classes of the broker's steps that the runs of an exploration have had.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StepClasses {
    /// The number in the first run, which has only the scenario's own timeline.
    pub in_first_run: u64,
    /// The classes that only the runs of points have had, in the order in which they appeared.
    pub after_faults: Vec<String>,
    /// The number of points that were tried after the last one with a new class.
    pub points_since_last_new: u64,
}

impl StepClasses {
    /// Returns a sentence that says whether new classes still appeared.
    pub fn describe(&self) -> String {
        let first = format!("The first run had {} classes of steps", self.in_first_run);
        let more = self.after_faults.len();
        match self.points_since_last_new {
            _ if more == 0 => format!("{first}, and no point showed another."),
            0 => format!("{first}, and the points showed {more} more. The last point still showed a new one."),
            since => format!(
                "{first}, and the points showed {more} more, none of them in the last {}.",
                plural(since as usize, "point")
            ),
        }
    }
}

/// One run of an exploration. The runs with the same `event` and `fault` form a cell of the matrix.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FailurePoint {
    /// The row, such as "billing acks a message from orders".
    pub event: String,
    /// The alias of the column, such as "crash after" for "kill after".
    pub fault: String,
    /// The run's timeline. The last step is this point. Another step precedes it at depth 2.
    pub steps: Vec<String>,
    /// `vacuous` if the run did not reach the point. A run that passes can have [`ExplorationRecord::warnings`].
    pub verdict: Verdict,
    /// The run's folder, relative to the folder of the results.
    pub folder: String,
    /// A name for each violation of the run, which does not depend on the point's number or on lines of code.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
}

/// A row of the matrix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RowDetails {
    /// The `event` of the row's points.
    pub event: String,
    /// The names of the row's faults, such as "kill after".
    pub columns: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<RequestRow>,
}

/// The parts of the row of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RequestRow {
    /// The process and its work, such as "api in POST /orders".
    pub work: String,
    /// The request and its server, such as "COMMIT to postgres".
    pub label: String,
}

/// The failures that have the same process, kind of fault and consequence.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FailureCause {
    /// "If billing crashes after it acks a message from orders, order-3 was never billed."
    pub sentence: String,
    /// The violated invariant or check. Empty for another verdict.
    pub invariant: String,
    /// The usual correction, and the evidence for it in the first point's run. Empty if there is no such evidence.
    pub remedy: String,
    /// Indexes into [`ExplorationRecord::points`]. The sentence is about the first.
    pub points: Vec<usize>,
    /// The command that runs the saved scenario of the first point.
    pub reproduce: String,
    /// The first name of the first point, such as `relay/app-returns/reconnect`. Empty if nothing is violated.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Whether the baseline has every name of its points. It then does not fail the exploration.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_known: bool,
    /// The first name that the baseline lacks, and the folder of its run. Absent without a baseline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_new: Option<(String, String)>,
}

impl FailureCause {
    /// Says whether the baseline has this cause. Returns `None` without a baseline.
    pub fn identity(&self) -> Option<String> {
        match &self.first_new {
            Some((name, _)) if *name == self.name => Some(format!("New since the baseline: `{name}`.")),
            Some((name, folder)) => Some(format!("New since the baseline: `{name}`, in the run {folder}.")),
            None => self.is_known.then(|| format!("Known from the baseline: `{}`.", self.name)),
        }
    }
}

/// A summary of the stacks in the first run of a cause.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CauseStacks {
    /// An index into [`ExplorationRecord::points`].
    pub point: usize,
    pub lines: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CauseDetails {
    /// An index into [`ExplorationRecord::points`].
    pub point: usize,
    /// The name of the cause's remedy.
    pub remedy: Option<Remedy>,
    /// One sentence each, such as a refusal by the broker or the last error of a process.
    pub observations: Vec<String>,
    /// How to find the mistake, if the cause has no remedy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_step: Option<String>,
}

/// A planned run that was not made, or was interrupted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SkippedPoint {
    pub event: String,
    pub fault: String,
}

/// A warning that one or more runs have in the same words.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ExplorationWarning {
    /// The finding, such as `app-crashes`.
    pub name: String,
    /// "If the broker cancels the consumer as billing receives a message, a process failed (app-crashes)."
    pub sentence: String,
    /// The finding's explanation in the first run that has it. It can end with the output of a process.
    #[schemars(with = "String")]
    pub explanation: Passage,
    /// The usual fix, which the explanation also has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// Whether the run without faults has the warning. `points` is then empty, although other runs may repeat it.
    pub without_faults: bool,
    /// Indexes into [`ExplorationRecord::points`]. The sentence is about the first.
    pub points: Vec<usize>,
    /// The command that runs the saved scenario of that run.
    pub reproduce: String,
}

impl ExplorationRecord {
    pub fn is_known_failure(&self, point: usize) -> bool {
        self.causes.iter().any(|cause| cause.is_known && cause.points.contains(&point))
    }

    /// Returns the lines that summarise the stacks of a cause, if it has any.
    pub fn stack_lines(&self, cause: &FailureCause) -> &[String] {
        self.stacks.iter().find(|it| cause.points.first() == Some(&it.point)).map_or(&[], |it| &it.lines)
    }

    pub fn observations(&self, cause: &FailureCause) -> &[String] {
        self.cause_details.iter().find(|it| cause.points.first() == Some(&it.point)).map_or(&[], |it| &it.observations)
    }

    pub fn next_step_of(&self, cause: &FailureCause) -> Option<&str> {
        self.cause_details.iter().find(|it| cause.points.first() == Some(&it.point))?.next_step.as_deref()
    }

    /// Returns "app-crashes at 12 points, app-repeats at 1 point; normal under faults".
    pub fn describe_notes(&self) -> Option<String> {
        let mut notes = self.data_notes.clone();
        let counts = self.notes.iter().map(|(name, points)| format!("{name} at {}", plural(*points as usize, "point")));
        if !self.notes.is_empty() {
            notes.push(format!("{}; normal under faults", Vec::from_iter(counts).join(", ")));
        }
        (!notes.is_empty()).then(|| notes.join("; "))
    }

    /// Returns the events, in the order of their first points.
    pub(crate) fn rows(&self) -> Vec<&str> {
        let skipped = self.skipped_points.iter().map(|point| point.event.as_str());
        distinct(self.points.iter().map(|point| point.event.as_str()).chain(skipped))
    }
}

pub(crate) fn distinct<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut seen = BTreeSet::new();
    names.filter(|name| seen.insert(*name)).collect()
}
