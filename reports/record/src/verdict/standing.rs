//! Derives the severity and the verdict of one result from what was observed, and from its excuses.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ByWord, Excuse, ExcuseEffect, InvariantResult, InvariantVerdict};
use crate::{FindingName, Severity};

/// The facts that decide a result. The observation only gets worse, and the excuses only grow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Standing {
    /// The checker's own verdict. A warning is a violation with a lower `usual` severity.
    pub(super) observed: InvariantVerdict,
    /// The severity without an excuse.
    pub(super) usual: Severity,
    /// The severity in the scenario, which overrules the excuses.
    pub(super) configured: Option<Severity>,
    pub(super) excuses: Vec<Excuse>,
    /// Whether the violation is possible, and not shown. Without an excuse, the result is then undecided.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_suspicion: bool,
}

impl Standing {
    pub(super) fn new(observed: InvariantVerdict, usual: Severity) -> Self {
        Self { observed, usual, configured: None, excuses: Vec::new(), is_suspicion: false }
    }

    /// Returns the facts of a stored result that has only a verdict and a severity.
    pub(crate) fn stored(verdict: InvariantVerdict, severity: Severity) -> Self {
        match (verdict, severity) {
            (InvariantVerdict::Holds, Severity::Warn | Severity::Note) => {
                Self::new(InvariantVerdict::Violated, severity)
            }
            (InvariantVerdict::Vacuous, Severity::Off) => Self::new(verdict, severity),
            _ => Self::new(verdict, Severity::Fail),
        }
    }

    pub(crate) fn weigh(&self) -> (InvariantVerdict, Severity) {
        let mut verdict = self.observed;
        let mut severity = self.usual;
        for excuse in &self.excuses {
            match excuse.kind.effect() {
                ExcuseEffect::Warning => severity = Severity::Warn,
                ExcuseEffect::Note => severity = Severity::Note,
                ExcuseEffect::NotRecoverable => verdict = InvariantVerdict::NotRecoverable,
                ExcuseEffect::Unchecked | ExcuseEffect::SetAside => verdict = InvariantVerdict::Vacuous,
                ExcuseEffect::AsConfigured => {}
            }
        }

        match (verdict, self.configured.unwrap_or(severity)) {
            // It must not appear to hold.
            (_, Severity::Off) => (InvariantVerdict::Vacuous, Severity::Off),
            (InvariantVerdict::Violated, lower @ (Severity::Warn | Severity::Note)) => (InvariantVerdict::Holds, lower),
            (InvariantVerdict::Violated, Severity::Fail) if self.is_suspicion => {
                (InvariantVerdict::Undecided, Severity::Fail)
            }
            other => other,
        }
    }
}

impl InvariantResult {
    pub fn verdict(&self) -> InvariantVerdict {
        self.standing.weigh().0
    }

    pub fn severity(&self) -> Severity {
        self.standing.weigh().1
    }

    /// Returns the excuses that were used.
    pub fn excuses(&self) -> &[Excuse] {
        if self.standing.configured == Some(Severity::Fail) { &[] } else { &self.standing.excuses }
    }

    /// Whether a violation is suspected, and neither an excuse nor an experiment has decided it.
    pub fn is_suspected(&self) -> bool {
        self.standing.is_suspicion && self.verdict() == InvariantVerdict::Undecided
    }

    /// Marks a violation as one that the run does not prove.
    #[must_use]
    pub fn as_suspicion(mut self) -> Self {
        self.standing.is_suspicion = self.standing.observed == InvariantVerdict::Violated;
        self
    }

    /// Turns a suspicion into a violation. `evidence` is a sentence about the experiment that has shown it.
    pub fn confirm(&mut self, evidence: String) {
        if self.is_suspected() {
            self.standing.is_suspicion = false;
            self.finding.circumstances.push(evidence);
        }
    }

    /// Adds an excuse to a violation or a suspicion. Another undecided result takes one only if it does not become
    /// a warning or a note.
    pub fn excuse(&mut self, excuse: Excuse) {
        let is_lowering = matches!(excuse.kind.effect(), ExcuseEffect::Warning | ExcuseEffect::Note);
        match self.verdict() {
            InvariantVerdict::Violated => {}
            InvariantVerdict::Undecided if !is_lowering || self.standing.is_suspicion => {}
            _ => return,
        }
        self.required &= !is_lowering;
        self.standing.excuses.push(excuse);
    }

    /// Applies the scenario's severities to a result that is not from the checkers of the history.
    pub fn apply(&mut self, severities: &BTreeMap<FindingName, Severity>) {
        let name = self.finding_name();
        let configured = name.and_then(|name| severities.get(&name)).copied();
        match (configured, name) {
            (Some(severity), _) => self.configure(severity),
            (None, Some(name)) if self.is_violated() => self.standing.usual = name.default_severity(),
            (None, _) => {}
        }

        match self.verdict() {
            InvariantVerdict::Undecided => self.must_be_decided = !self.standing.is_suspicion,
            // Other findings are vacuous if the application has no such traffic, and this one if a log is unusable.
            InvariantVerdict::Vacuous if name != Some(FindingName::BrokerCrashes) => {}
            _ => self.required |= configured == Some(Severity::Fail),
        }
        self.required = self.must_be_decided || self.required && self.severity() == Severity::Fail;
    }

    fn configure(&mut self, severity: Severity) {
        if severity != Severity::Off && !self.has_occurred() && !self.is_suspected() {
            return;
        }
        if severity < self.severity() && self.standing.observed == InvariantVerdict::Violated {
            let evidence = format!("the scenario sets it to `{}`", severity.name());
            self.standing.excuses.push(ByWord::Configured.because(evidence));
        }
        self.standing.configured = Some(severity);
    }
}
