//! The input of the `ferret serve` pages. These types hold a subset of each record, because a store can have thousands.

use serde::Deserialize;

use crate::run_failure::RunFailure;

use crate::{GateCheck, InvariantVerdict, MessageCounts, Quantiles, Verdict, WitnessEvent};

/// One invocation of `ferret run`, `ferret gate` or `ferret merge`, read from its output folder.
#[derive(Clone, Debug)]
pub struct StoredInvocation {
    /// The folder, relative to the store: `20260419-142501-1f3c` or `demo/found`. `.` is the store itself.
    pub id: String,
    /// Unix time, in seconds.
    pub time: u64,
    /// Whether `report.html` exists.
    pub page: bool,
    /// At least [`Verdict::Incomplete`] if something is unreadable.
    pub verdict: Verdict,
    /// The command-line options other than files and seeds. May be empty.
    pub request: String,
    /// The gate's policy, if it was a gate.
    pub gate: Option<String>,
    /// The checks of the gate.
    pub checks: Vec<GateCheck>,
    pub runs: Vec<StoredRun>,
    /// One error message for each record that is unreadable or does not belong to this invocation.
    pub unreadable: Vec<String>,
}

/// The summary fields of a `run.json`.
#[derive(Clone, Debug, Deserialize)]
pub struct StoredRun {
    /// The folder, relative to the store. The caller sets it after deserializing.
    #[serde(skip)]
    pub folder: String,
    /// Whether `report.html` exists. The caller sets it after deserializing.
    #[serde(skip)]
    pub page: bool,
    /// Why the run failed. The caller sets it after deserializing.
    #[serde(skip)]
    pub failure: RunFailure,
    /// The name and version of a live run's broker. The caller masks its passwords.
    #[serde(rename = "broker")]
    pub live_broker: Option<String>,
    /// The command that repeats the run. The caller masks its passwords.
    #[serde(default)]
    pub replay: String,
    pub scenario: StoredScenario,
    pub seed: u64,
    pub sabotage: Option<String>,
    pub trace_hash: String,
    pub verdict: Verdict,
    pub reasons: Vec<String>,
    pub invariants: Vec<StoredInvariant>,
    pub messages: MessageCounts,
    pub virtual_seconds: f64,
    pub wall_seconds: f64,
    pub latency: StoredLatency,
}

impl StoredRun {
    /// Returns `None` for simulated Warren.
    pub(crate) fn broker(&self) -> Option<String> {
        if self.live_broker.is_some() || self.scenario.broker.is_none() {
            return self.live_broker.clone();
        }
        let version = self.scenario.broker_version.as_deref().unwrap_or_default();
        Some(format!("RabbitMQ {version}").trim_end().to_owned())
    }
}

#[derive(Clone, Debug, Deserialize)]
pub struct StoredScenario {
    pub name: String,
    pub description: String,
    pub tags: Vec<String>,
    /// Set only for RabbitMQ.
    broker: Option<String>,
    broker_version: Option<String>,
}

#[derive(Clone, Debug, Deserialize)]
pub struct StoredInvariant {
    pub name: String,
    pub verdict: InvariantVerdict,
}

#[derive(Clone, Debug, Deserialize)]
pub struct StoredLatency {
    pub confirm: Option<Quantiles>,
    pub unavailable_max_ns: u64,
    recovery_max_ns: u64,
    #[serde(default)]
    recovery_measured: bool,
}

impl StoredLatency {
    /// `None` if no fault ended, so that there was nothing to recover from.
    pub(crate) fn recovery_max(&self) -> Option<u64> {
        self.recovery_measured.then_some(self.recovery_max_ns)
    }
}

/// A filter for the list of invocations. An empty or `None` field matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreFilter {
    /// Words that must all be part of a name, a tag, a violated invariant, a reason, the date in UTC or an option.
    pub text: String,
    pub verdict: Option<Verdict>,
    pub tag: Option<String>,
}

impl StoreFilter {
    pub(crate) fn matches(&self, call: &StoredInvocation) -> bool {
        let tagged = |tag: &String| call.runs.iter().any(|run| run.scenario.tags.contains(tag));
        self.verdict.is_none_or(|verdict| verdict == call.verdict)
            && self.tag.as_ref().is_none_or(tagged)
            && self.text.split_whitespace().all(|word| mentions(call, &word.to_lowercase()))
    }
}

fn mentions(call: &StoredInvocation, word: &str) -> bool {
    let has = |text: &str| text.to_lowercase().contains(word);
    let time = i64::try_from(call.time).ok().and_then(|seconds| chrono::DateTime::from_timestamp(seconds, 0));
    let date = time.map(|time| time.date_naive().to_string());
    has(&call.id)
        || has(&call.request)
        || call.gate.as_deref().is_some_and(has)
        || date.as_deref().is_some_and(has)
        || call.checks.iter().any(|check| check.verdict != Verdict::Pass && has(&check.finding))
        || call.runs.iter().any(|run| {
            has(&run.scenario.name)
                || run.scenario.tags.iter().any(|tag| has(tag))
                || run.reasons.iter().any(|reason| has(reason))
                || run.sabotage.as_deref().is_some_and(has)
                || run.invariants.iter().any(|it| it.verdict == InvariantVerdict::Violated && has(&it.name))
                || run.broker().as_deref().is_some_and(has)
                || (run.live_broker.is_some() && has(&run.replay))
        })
}

/// The result of comparing two runs with `ferret diff`.
#[derive(Clone, Debug)]
pub struct Difference {
    /// Whether the scenarios' texts differ.
    pub texts_differ: bool,
    pub parting: Divergence,
    /// The metrics that differ: the name, the first run's value and the second run's value.
    pub moved: Vec<[String; 3]>,
}

/// The point at which the histories of two runs diverge.
#[derive(Clone, Debug)]
pub enum Divergence {
    /// The histories are identical.
    Nowhere { events: u64 },
    At {
        /// The 1-based number of the first event that differs.
        event: u64,
        /// The shared events just before the divergence.
        both: Vec<WitnessEvent>,
        /// The next few events of each run. A list is shorter or empty if its run ended.
        then: [Vec<WitnessEvent>; 2],
    },
}
