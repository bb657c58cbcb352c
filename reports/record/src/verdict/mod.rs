//! The only module that can set a severity or a verdict.
//!
//! Other code reports what it has observed, as an [`InvariantResult`] or a [`Reason`], and can add an [`Excuse`] to a
//! result. `standing` weighs each result, `results` derives the reasons, and the worst reason is the verdict.

mod excuse;
mod masking;
mod result;
mod results;
mod standing;
#[cfg(test)]
mod tests;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(crate) use self::excuse::ExcuseEffect;
pub(crate) use self::standing::Standing;
pub use self::{
    excuse::{ByEvidence, ByExperiment, ByWord, Excuse, ExcuseKind, WithoutVerdict},
    result::{InvariantResult, InvariantVerdict, REPLICATION_INVARIANTS, WitnessEvent, WitnessKind, violated},
    results::{Circumstances, NEEDS_RABBITMQ, Results},
};
use crate::RunResult;

impl RunResult {
    /// Returns the verdict of the worst reason. A run without a reason passes.
    pub fn verdict(&self) -> Verdict {
        Verdict::of(self.reasons())
    }
}

/// Why a run does not pass.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Reason {
    Violated {
        invariant: String,
    },
    Undecided {
        invariant: String,
    },
    NothingToCheck {
        invariant: String,
    },
    /// The scenario expects a violation.
    NotViolated {
        invariant: String,
    },
    /// `fault` is an index into the run's faults.
    NoEffect {
        fault: usize,
    },
    /// A step of several parts did not finish. `fault` is an index into the run's faults.
    Unfinished {
        fault: usize,
    },
    TooFewEffects {
        required: u64,
    },
    NothingPublished,
    /// A `sometimes` condition occurred in none of the scenario's seeds.
    NeverHappened {
        condition: String,
        seeds: usize,
    },
    /// A `sometimes` condition needs the internal events of simulated Warren.
    NotObservable {
        condition: String,
    },
    /// `runs` is absent if this run alone had to detect the planted bug.
    BugNotDetected {
        bug: String,
        runs: Option<usize>,
    },
    Threshold {
        metric: String,
    },
    /// A stall of the machine may explain a crossed threshold.
    HostStalled {
        at_ns: u64,
        lasted_ns: u64,
    },
    Stopped,
    StillBooting {
        node: String,
        seconds: u64,
    },
    /// The run could not continue, for a reason other than a bug in Ferret.
    Abandoned {
        error: String,
    },
    /// The broker refused a queue, an exchange or a binding of the scenario, so some clients never started.
    SetupRefused {
        error: String,
    },
    RunsDiffer {
        difference: String,
    },
    Internal {
        error: String,
    },
    /// A reason from a record that has only sentences.
    Untyped {
        verdict: Verdict,
        text: String,
    },
    /// The run was stopped, because too little memory was left for it.
    OutOfMemory,
    /// The run lacks something that its scenario asks for. `what` is a sentence with the remedy.
    NotTested {
        what: String,
    },
    /// A wait had not ended with the load, and was still within the threshold.
    UnfinishedWait {
        metric: String,
    },
    /// The user has named no broker, and RabbitMQ can lose messages that Warren has kept. `why` is a clause.
    NeedsRabbitMq {
        why: String,
    },
}

impl Reason {
    pub fn verdict(&self) -> Verdict {
        match self {
            Self::NothingToCheck { .. }
            | Self::NotViolated { .. }
            | Self::NoEffect { .. }
            | Self::Unfinished { .. }
            | Self::TooFewEffects { .. }
            | Self::NothingPublished
            | Self::NeverHappened { .. }
            | Self::NotObservable { .. }
            | Self::NotTested { .. }
            | Self::BugNotDetected { .. } => Verdict::Vacuous,
            Self::Threshold { .. } => Verdict::Threshold,
            Self::Stopped | Self::OutOfMemory => Verdict::Incomplete,
            Self::Undecided { .. }
            | Self::StillBooting { .. }
            | Self::Abandoned { .. }
            | Self::SetupRefused { .. }
            | Self::UnfinishedWait { .. }
            | Self::HostStalled { .. }
            | Self::NeedsRabbitMq { .. } => Verdict::Undecided,
            Self::Violated { .. } => Verdict::Violated,
            Self::RunsDiffer { .. } => Verdict::NotDeterministic,
            Self::Internal { .. } => Verdict::Internal,
            Self::Untyped { verdict, .. } => *verdict,
        }
    }

    /// Returns a key that is equal for the same failure in different runs.
    pub fn key(&self) -> String {
        let subject = match self {
            Self::Threshold { metric: name }
            | Self::UnfinishedWait { metric: name }
            | Self::NotViolated { invariant: name }
            | Self::NeverHappened { condition: name, .. } => name.clone(),
            Self::Untyped { text, .. } => crate::run_json::without_numbers(text),
            _ => self.explained_result().unwrap_or_default().to_owned(),
        };
        format!("{:?} {subject}", std::mem::discriminant(self))
    }

    /// Returns the name of the result whose explanation is part of this reason.
    pub fn explained_result(&self) -> Option<&str> {
        match self {
            Self::Violated { invariant } | Self::Undecided { invariant } | Self::NothingToCheck { invariant } => {
                Some(invariant)
            }
            _ => None,
        }
    }
}

/// The outcome of a run, ordered by severity with the worst last. The worst verdict determines the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// Every required invariant holds; for a scenario that expects violations, exactly those were found.
    Pass,
    /// A required "sometimes" or an expected violation never occurred, a fault had no effect, or a required invariant
    /// had nothing to check.
    Vacuous,
    /// A metric is worse than in the baseline. Applies to sweeps only.
    Regression,
    /// A threshold was crossed.
    Threshold,
    /// The run was stopped early.
    Incomplete,
    /// A checker could not decide, or the final drain failed.
    Undecided,
    /// An invariant was violated.
    Violated,
    /// Two runs with the same seed differed.
    NotDeterministic,
    /// A bug in the harness.
    Internal,
}

impl Verdict {
    /// All verdicts, the worst last.
    pub const ALL: [Self; 9] = [
        Self::Pass,
        Self::Vacuous,
        Self::Regression,
        Self::Threshold,
        Self::Incomplete,
        Self::Undecided,
        Self::Violated,
        Self::NotDeterministic,
        Self::Internal,
    ];

    pub(crate) fn of(reasons: &[Reason]) -> Self {
        reasons.iter().map(Reason::verdict).max().unwrap_or(Self::Pass)
    }

    /// The machine-readable name, as used in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Pass => "pass",
            Self::Vacuous => "vacuous",
            Self::Regression => "regression",
            Self::Threshold => "threshold",
            Self::Incomplete => "incomplete",
            Self::Undecided => "undecided",
            Self::Violated => "violated",
            Self::NotDeterministic => "not-deterministic",
            Self::Internal => "internal",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|verdict| verdict.name() == name)
    }

    /// The human-readable label.
    pub fn word(self) -> &'static str {
        match self {
            Self::Pass => "Pass",
            Self::Vacuous => "Vacuous",
            Self::Regression => "Regression",
            Self::Threshold => "Threshold crossed",
            Self::Incomplete => "Incomplete",
            Self::Undecided => "Undecided",
            Self::Violated => "Violated",
            Self::NotDeterministic => "Not deterministic",
            Self::Internal => "Internal error",
        }
    }
}
