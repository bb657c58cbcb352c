//! The comparison of two releases in `gate.json`: their differences without faults, and their failures under faults.

use std::fmt::Write;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Begins the name of the check that reports a failure which the older release has too.
pub const EXISTING_CHECK: &str = "existing ";

/// The result of `--against`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReleaseComparison {
    /// The broker that `--against` names, such as `RabbitMQ 4.2.5`.
    pub older: String,
    /// The installed RabbitMQ.
    pub newer: String,
    /// The number of programs that have run on both.
    pub programs: u64,
    /// The messages that the older release has delivered in them.
    pub deliveries: u64,
    /// The observations that differed in one run, and are not compared, because they vary on the older release too.
    pub varying: u64,
    /// The observations that differed in one run, and not in the next ones.
    pub unrepeated: u64,
    /// The worst is first.
    pub differences: Vec<BehaviourDifference>,
    pub failures: Vec<ComparedFailure>,
}

/// A short program whose outcome differs between the releases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BehaviourDifference {
    /// The name for `accept-differences`: the effect, and the features that the program needs.
    pub name: String,
    pub rank: DifferenceRank,
    pub standing: DifferenceStanding,
    /// The cluster on which the program runs, such as `one-node`.
    pub cluster: String,
    pub steps: Vec<String>,
    /// What differs in the last step, such as `the confirms of c1`.
    pub subject: String,
    pub older: String,
    pub newer: String,
    /// The steps of other short programs that have this effect and these features.
    pub variants: Vec<Vec<String>>,
    /// The number of generated programs that have this effect and these features.
    pub programs: u64,
    /// The runs of the short program on each release. The older release had one outcome in all.
    pub runs: u64,
    /// The runs in which the newer release had another outcome.
    pub differing_runs: u64,
    /// The program's file, relative to the output folder. The nodes' logs are beside it, with the extension `log`.
    pub file: String,
    pub replay: String,
}

/// The kind of a difference. The worst is first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DifferenceRank {
    /// The newer release does not deliver a message that the older one delivers.
    MissingMessages,
    /// An Erlang process of the newer release crashes.
    Crash,
    /// The newer release does not answer.
    Hang,
    /// Another reply, confirm or order of deliveries.
    Outcome,
    /// A header, a count, a listing or the text of an error.
    Detail,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DifferenceStanding {
    /// It fails the gate.
    New,
    /// It occurs in too few runs to rule out chance.
    Undecided,
    /// The policy names it.
    Accepted,
}

/// The violations under faults that have one invariant, type of queue and set of features.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ComparedFailure {
    pub standing: FailureStanding,
    /// The invariant, or the kind of its violation, such as `liveness/leaderless`.
    pub invariant: String,
    /// `quorum`, `classic`, `stream` and so on. Empty if the failure names no queue of the scenario.
    pub queue_type: String,
    pub features: Vec<String>,
    /// Whether messages were lost.
    pub is_loss: bool,
    /// The first occurrence.
    pub example: String,
    /// The further runs of the failing plans on each release.
    pub older: FailureRate,
    pub newer: FailureRate,
    /// Repeats the run of the gate in whose plan the failure occurred.
    pub replay: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FailureStanding {
    New,
    Undecided,
    Existing,
    Resolved,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailureRate {
    pub failed: u64,
    pub runs: u64,
}

impl DifferenceStanding {
    pub fn name(self) -> &'static str {
        match self {
            Self::New => "differs",
            Self::Undecided => "undecided",
            Self::Accepted => "accepted",
        }
    }
}

impl ReleaseComparison {
    /// Returns the program and both outcomes as lines of plain text.
    pub fn listing(&self, difference: &BehaviourDifference) -> String {
        let mut text = String::new();
        if difference.cluster != "one-node" {
            let _ = writeln!(text, "# on the cluster {}", difference.cluster);
        }
        text.extend(difference.steps.iter().map(|step| format!("{step}\n")));

        let width = self.older.len().max(self.newer.len()) + 1;
        let _ = writeln!(text, "# {}", one_line(&difference.subject));
        let _ = writeln!(text, "#   {:width$} {}", format!("{}:", self.older), one_line(&difference.older));
        let _ = write!(text, "#   {:width$} {}", format!("{}:", self.newer), one_line(&difference.newer));
        if difference.differing_runs < difference.runs {
            let _ = write!(text, " (in {} of {} runs)", difference.differing_runs, difference.runs);
        }
        text + "\n"
    }
}

/// An error of a command can have several lines, and a comment has one.
fn one_line(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}
