//! The table of a gate that tests each queue of a definitions file in each failure of its cluster.

mod headline;
mod summary;

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::summary::{JoinedAdvice, JoinedRow, UpgradeReport};
use crate::{
    GateRecord, Verdict,
    quantity::{count, list, plural},
};

/// The number of queues that a sentence names.
const NAMES_MAX: usize = 4;
/// The number of notes that a row shows. Each of its queues can have its own.
const NOTES_MAX: usize = 6;

/// The result of one invocation of `ferret gate`.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "GateRecord")]
pub struct GateFile<'a> {
    #[serde(flatten)]
    pub gate: &'a GateRecord,
    /// Present if the policy runs `builtin:rabbitmq/failures`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queues: Option<&'a QueueTable>,
    /// Present if the gate compares two releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub against: Option<&'a crate::against::ReleaseComparison>,
}

/// What each failure does to each queue.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct QueueTable {
    pub nodes: u64,
    pub failures: Vec<FailureColumn>,
    /// The worst row is first.
    pub rows: Vec<QueueRow>,
    pub untested: Vec<UntestedQueues>,
    /// The other entries of the definitions that the runs lack, each as `entry: reason`.
    pub left_out: Vec<String>,
    /// The commands and files of the changes that have helped, relative to the output folder.
    #[serde(default)]
    pub advice_files: Vec<String>,
    /// Why a failed row has no advice, and what the advice does to other queues.
    #[serde(default)]
    pub advice_notes: Vec<String>,
    /// The parts of the definitions that can lose messages, and that no run has.
    #[serde(default)]
    pub risks: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<UpgradeReport>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailureColumn {
    /// Such as `power-loss`.
    pub name: String,
    /// A clause about a queue, such as `its node loses power`.
    pub clause: String,
    /// How long the failure lasts.
    pub seconds: u64,
}

/// The queues that have the same effective settings, and whose dead letters reach the same kinds of queue.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct QueueRow {
    /// The first one was tested, and stands for the others.
    pub queues: Vec<String>,
    /// The name of the tested queue in its runs, without the virtual host.
    #[serde(default)]
    pub tested: String,
    /// The name of a queue in the same runs that lacks this one's TTL and limits. Its losses count for this row.
    #[serde(default)]
    pub copy: Option<String>,
    /// `quorum`, `classic`, `mirrored` or `stream`.
    pub kind: String,
    pub replicas: u64,
    /// Such as `max-length 1000`.
    pub settings: Vec<String>,
    /// The queues that the dead letters of the tested queue reach.
    #[serde(default)]
    pub dead_letter_queues: Vec<DeadLetterQueue>,
    /// The settings of these queues that RabbitMQ ignores, and the definitions that the runs omit.
    #[serde(default)]
    pub notes: Vec<QueueNote>,
    /// One for each of the table's failures.
    pub cells: Vec<QueueCell>,
    /// The change that would help, in one or two sentences.
    pub advice: Option<String>,
    /// The runs that have tested `advice`. Only a failed row has them, and without them it has no advice.
    #[serde(default)]
    pub proof: Option<AdviceProof>,
    /// Covers all that decides its cells. A later gate keeps the cells of a baseline's row with the same hash.
    #[serde(default)]
    pub inputs_hash: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeadLetterQueue {
    pub name: String,
    pub kind: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QueueNote {
    pub queues: Vec<String>,
    pub text: String,
}

/// The failed cells of a row, run again with a change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AdviceProof {
    /// The lines to write, such as `cluster_partition_handling = pause_minority`.
    pub change: String,
    pub cells: Vec<ComparedCell>,
    /// The side effects of the change.
    pub caveats: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ComparedCell {
    /// The name of the column.
    pub failure: String,
    pub before: QueueCell,
    pub after: QueueCell,
}

/// The worst of each figure over the runs of one queue in one failure.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct QueueCell {
    pub verdict: Verdict,
    /// Whether the cell passes only because the policy accepts it, or accepts a known bug.
    pub is_accepted: bool,
    /// Whether Ferret cannot test this queue in this failure. `problem` has the reason.
    #[serde(default)]
    pub is_untested: bool,
    /// Whether it comes from the baseline, and was not run again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_kept: bool,
    /// Whether it is worse than the baseline's cell, and further runs have shown that this is no matter of timing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_worse: bool,
    /// The number of runs.
    pub seeds: u64,
    /// Confirmed messages that were never delivered.
    pub lost: u64,
    /// Other confirmed messages that are gone: expired ones, those over a limit, and lost dead letters.
    #[serde(default)]
    pub dropped: u64,
    /// Confirmed messages whose fates are unknown. If there are any, `lost` and `dropped` can be too low.
    #[serde(default)]
    pub unchecked: u64,
    /// The publishes that got a nack.
    #[serde(default)]
    pub refused: u64,
    pub repeated: u64,
    pub reordered: u64,
    pub publish_outage: Option<Downtime>,
    pub delivery_outage: Option<Downtime>,
    /// Whether an outage has lasted at least half as long as the failure.
    #[serde(default)]
    pub is_stalled: bool,
    /// What else is wrong, such as a violation other than a loss.
    pub problem: Option<String>,
    /// Why the cell has failed, if the queue's settings explain it.
    #[serde(default)]
    pub cause: Option<String>,
    pub worst_run: Option<CellRun>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CellRun {
    pub scenario: String,
    pub seed: u64,
    pub replay: String,
    /// The lost copies of the row's messages, by the queue of this run that lacks them.
    #[serde(default)]
    pub lost_by_queue: BTreeMap<String, u64>,
}

/// A time without service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Downtime {
    /// Whether it outlasted the failure. A longer failure would then prolong it.
    pub outlasts_failure: bool,
    pub length_ns: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UntestedQueues {
    pub reason: String,
    pub queues: Vec<String>,
    #[serde(default)]
    pub are_durable: bool,
    /// The names of those that fail the gate, because they are durable and its policy does not accept them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unaccepted: Vec<String>,
}

impl QueueTable {
    /// Explains the figures.
    pub fn legend(&self) -> String {
        let seeds = || {
            self.rows.iter().flat_map(|row| &row.cells).filter(|cell| !cell.is_untested).map(|cell| cell.seeds as usize)
        };
        let most = seeds().max().unwrap_or(0);
        let bound = if seeds().any(|count| count < most) { "up to " } else { "" };
        format!(
            "Each figure is the worst of {bound}{} on {}. The counts include the clients of the failed node, and the \
             times do not. A time with + is a lower bound: it lasts as long as the failure, and real nodes start more \
             slowly.",
            plural(most, "run"),
            plural(self.nodes as usize, "node")
        )
    }

    /// Returns a sentence for each reason why queues were not tested.
    pub fn omissions(&self) -> Vec<String> {
        let queues = self.untested.iter().map(|it| format!("{}: {}", names(&it.queues), it.reason));
        queues.chain(self.left_out.iter().cloned()).collect()
    }

    /// Says where the changed files are, and why a failed row has no advice.
    pub fn advice_summary(&self) -> Vec<String> {
        let mut sentences = self.advice_notes.clone();
        if !self.advice_files.is_empty() {
            let files = list(&self.advice_files);
            sentences.insert(
                0,
                format!(
                    "The output folder has the tested changes, as commands and as your files without secrets: {files}."
                ),
            );
        }
        sentences
    }
}

impl std::fmt::Display for ComparedCell {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {} becomes {}", self.failure, self.before.brief(), self.after.brief())
    }
}

impl QueueRow {
    /// Returns the type and the settings, such as `quorum, 3 replicas, max-length 1000`.
    pub fn description(&self) -> String {
        let replicas = (self.kind == "quorum").then(|| plural(self.replicas as usize, "replica"));
        let parts: Vec<_> =
            [&self.kind].into_iter().chain(&replicas).chain(&self.settings).map(String::as_str).collect();
        parts.join(", ")
    }

    /// Returns a phrase such as `dead letters reach orders.dead (classic)`.
    pub fn path(&self) -> Option<String> {
        let queues: Vec<String> =
            self.dead_letter_queues.iter().map(|it| format!("{} ({})", it.name, it.kind)).collect();
        (!queues.is_empty()).then(|| format!("dead letters reach {}", names(&queues)))
    }

    /// Returns the first notes, each with its queues.
    pub fn note_lines(&self) -> Vec<String> {
        let shown = self.notes.iter().take(NOTES_MAX);
        let mut lines: Vec<String> = shown.map(|note| format!("{}: {}", names(&note.queues), note.text)).collect();
        if self.notes.len() > NOTES_MAX {
            lines.push(format!("gate.json has {}", plural(self.notes.len() - NOTES_MAX, "more note")));
        }
        lines
    }

    /// Returns the advice, followed by its proof or by the fact that it has none.
    pub fn advice_lines(&self) -> Vec<String> {
        let Some(advice) = &self.advice else { return Vec::new() };
        let Some(proof) = &self.proof else {
            return vec![format!("{advice} No cell has failed, so this was not tested, and is in no file.")];
        };

        let mut lines = vec![advice.clone()];
        lines.extend(proof.cells.iter().map(ComparedCell::to_string));
        lines.extend(proof.caveats.iter().map(|caveat| format!("Note that {caveat}.")));
        lines
    }

    /// Returns a phrase such as `also stands for a, b and 7 more`.
    pub fn others(&self) -> Option<String> {
        self.queues
            .get(1..)
            .filter(|others| !others.is_empty())
            .map(|others| format!("also stands for {}", names(others)))
    }
}

impl QueueCell {
    /// The labels of [`Self::figures`].
    pub const LABELS: [&str; 6] = ["lost", "dropped", "repeated", "reordered", "no publishing", "no delivery"];

    /// A figure that was not measured is a question mark.
    pub fn figures(&self) -> [String; 6] {
        let messages = |number: u64| if self.seeds == 0 { "?".to_owned() } else { count(number) };
        let time = |time: Option<Downtime>| time.map_or("?".to_owned(), |time| time.to_string());
        let missing = |number: u64, is_complete: bool| match number {
            0 if !is_complete => "?".to_owned(),
            _ => messages(number),
        };

        let are_fates_known = self.unchecked == 0;
        let is_decided = matches!(self.verdict, Verdict::Pass | Verdict::Threshold | Verdict::Violated);
        [
            missing(self.lost, are_fates_known && is_decided),
            missing(self.dropped, are_fates_known),
            messages(self.repeated),
            messages(self.reordered),
            time(self.publish_outage),
            time(self.delivery_outage),
        ]
    }

    /// Returns the verdict in one word.
    pub fn word(&self) -> &'static str {
        match self.verdict {
            _ if self.is_untested => "untested",
            Verdict::Pass if self.is_accepted => "accepted",
            Verdict::Pass if self.stops() => "stops",
            Verdict::Pass if self.is_stalled => "stalls",
            Verdict::Pass if self.dropped > 0 => "drops",
            Verdict::Pass => "ok",
            Verdict::Violated if self.lost > 0 => "loses",
            Verdict::Threshold => "too slow",
            other => other.name(),
        }
    }

    /// Returns a phrase such as `loses (lost 10, dropped 0, outage 87.7 s+)`.
    fn brief(&self) -> String {
        let figures = Vec::from_iter(self.notable_figures().iter().map(|(label, figure)| format!("{label} {figure}")));
        if figures.is_empty() {
            return self.word().to_owned();
        }
        format!("{} ({})", self.word(), figures.join(", "))
    }

    pub fn longest_outage(&self) -> Option<Downtime> {
        self.publish_outage.into_iter().chain(self.delivery_outage).max_by_key(|outage| outage.length_ns)
    }

    /// Whether a cell that passes still needs attention.
    pub fn has_caveat(&self) -> bool {
        self.is_untested || self.is_accepted || self.stops() || self.is_stalled || self.dropped > 0
    }

    /// Whether the queue is without service until the failure is over.
    pub fn stops(&self) -> bool {
        self.publish_outage.into_iter().chain(self.delivery_outage).any(|time| time.outlasts_failure)
    }
}

impl std::fmt::Display for Downtime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:.1} s{}", self.length_ns as f64 / 1e9, if self.outlasts_failure { "+" } else { "" })
    }
}

/// Names the first few queues, and counts the others.
pub fn names(queues: &[String]) -> String {
    match queues.split_at_checked(NAMES_MAX).filter(|(_, others)| others.len() > 1) {
        Some((first, others)) => format!("{} and {} more", first.join(", "), count(others.len() as u64)),
        None => list(queues),
    }
}
