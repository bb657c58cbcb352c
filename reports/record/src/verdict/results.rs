//! The results of a run, and the one function that derives the reasons for its verdict.

use std::{collections::BTreeMap, mem, ops::Deref};

use super::{Excuse, InvariantResult, InvariantVerdict, Reason, violated};
use crate::RunResult;

/// See [`RunResult::leave_to_rabbitmq`].
pub const NEEDS_RABBITMQ: &str = "needs-rabbitmq";

/// The results of a run. One can be added or excused, but not removed.
#[derive(Clone, Debug, Default)]
pub struct Results {
    pub(super) all: Vec<InvariantResult>,
    /// The number of results that were read from a file. Their reasons are in `later`.
    stored: usize,
    pub(super) circumstances: Circumstances,
    /// The problems that were found after the evaluation.
    pub(super) later: Vec<Reason>,
    pub(super) reasons: Vec<Reason>,
    /// The violated and undecided results of a run that has no verdict.
    pub(super) set_aside: Vec<InvariantResult>,
}

/// The scenario's expectations, and the facts about the whole run.
#[derive(Clone, Debug, Default)]
pub struct Circumstances {
    /// The invariants that must be violated, each with the kinds of violation that may occur. Empty allows all.
    pub expected: BTreeMap<String, Vec<String>>,
    /// The number of faults that must have an effect.
    pub effective_faults: u64,
    /// In a part of a run, only violations count.
    pub has_ended_early: bool,
    /// If the application did not start, all reasons but the worst only say that nothing happened.
    pub has_failed_to_start: bool,
    /// The problems that are not those of a result, a fault or a threshold.
    pub problems: Vec<Reason>,
}

impl RunResult {
    /// Enters the first results. The faults and the thresholds must be complete.
    pub fn judge(&mut self, results: Vec<InvariantResult>, mut circumstances: Circumstances) {
        assert!(self.invariants.is_empty() && self.reasons().is_empty(), "a run is judged once");
        if !circumstances.has_ended_early {
            let shortcomings = self.shortcomings(&circumstances);
            circumstances.problems.splice(..0, shortcomings);
        }
        self.invariants = Results { all: results, circumstances, ..Results::default() };
        self.invariants.derive_reasons();
    }

    /// Returns why the run does not pass. The most important reason is first.
    pub fn reasons(&self) -> &[Reason] {
        &self.invariants.reasons
    }

    /// Adds a problem that is not that of a result.
    pub fn add_problem(&mut self, reason: Reason) {
        self.invariants.later.push(reason);
        self.invariants.derive_reasons();
    }

    /// Withdraws [`Reason::NothingPublished`], because the run has been judged by other evidence.
    pub fn allow_no_publish(&mut self) {
        self.invariants.circumstances.problems.retain(|reason| !matches!(reason, Reason::NothingPublished));
        self.invariants.derive_reasons();
    }

    /// Replaces [`Reason::NeedsRabbitMq`] by the warning [`NEEDS_RABBITMQ`]. An exploration leaves such a point out.
    pub fn leave_to_rabbitmq(&mut self) {
        let problems = &mut self.invariants.circumstances.problems;
        let Some(index) = problems.iter().position(|it| matches!(it, Reason::NeedsRabbitMq { .. })) else { return };
        if let Reason::NeedsRabbitMq { why } = problems.remove(index) {
            let lost = "RabbitMQ can lose messages that Warren has kept".to_owned();
            self.invariants.push(InvariantResult::warning(NEEDS_RABBITMQ, "the result holds on RabbitMQ", lost, why));
        }
    }

    /// Withdraws all results, because the run cannot be judged. `reasons` say why.
    pub fn set_aside(&mut self, excuse: &Excuse, reasons: Vec<Reason>) {
        assert!(!reasons.is_empty(), "a run without results does not pass");
        let Results { mut all, mut set_aside, .. } = mem::take(&mut self.invariants);
        all.retain(|result| matches!(result.verdict(), InvariantVerdict::Violated | InvariantVerdict::Undecided));
        for mut result in all {
            result.excuse(excuse.clone());
            set_aside.push(result);
        }
        self.invariants = Results::stored(Vec::new(), reasons, set_aside);
    }

    fn shortcomings(&self, circumstances: &Circumstances) -> Vec<Reason> {
        let effective_faults = circumstances.effective_faults;
        let required = || self.faults.iter().enumerate().filter(|(_, fault)| !fault.may_miss);
        let missed = required().filter(|(_, fault)| !fault.bit);
        let mut reasons: Vec<_> = missed.map(|(fault, _)| Reason::NoEffect { fault }).collect();
        let unfinished = required().filter(|(_, fault)| fault.bit && fault.unfinished.is_some());
        reasons.extend(unfinished.map(|(fault, _)| Reason::Unfinished { fault }));
        if (self.faults.iter().filter(|fault| fault.bit).count() as u64) < effective_faults {
            reasons.push(Reason::TooFewEffects { required: effective_faults });
        }

        let crossed = self.thresholds.iter().filter(|threshold| !threshold.held);
        for metric in crossed.map(|threshold| threshold.name.clone()) {
            if !circumstances.problems.contains(&Reason::UnfinishedWait { metric: metric.clone() }) {
                reasons.push(Reason::Threshold { metric });
            }
        }
        reasons
    }
}

impl Results {
    pub(crate) fn stored(all: Vec<InvariantResult>, reasons: Vec<Reason>, set_aside: Vec<InvariantResult>) -> Self {
        Self { stored: all.len(), all, later: reasons.clone(), reasons, set_aside, ..Self::default() }
    }

    pub fn push(&mut self, result: InvariantResult) {
        self.all.push(result);
        self.derive_reasons();
    }

    /// Lets `change` add texts, advice and excuses to each result, or confirm a suspicion.
    ///
    /// # Panics
    /// If it replaces a result.
    pub fn amend(&mut self, mut change: impl FnMut(&mut InvariantResult)) {
        for result in &mut self.all {
            let before = (result.name.clone(), result.standing.observed, result.standing.usual);
            change(result);
            assert_eq!(before, (result.name.clone(), result.standing.observed, result.standing.usual));
        }
        self.derive_reasons();
    }

    /// Returns only the results of one name, for display. The reasons stay.
    #[must_use]
    pub fn excerpt(&self, name: &str) -> Self {
        let named = self.all.iter().filter(|result| result.name == name);
        Self::stored(named.cloned().collect(), self.reasons.clone(), Vec::new())
    }

    pub fn set_aside(&self) -> &[InvariantResult] {
        &self.set_aside
    }

    fn derive_reasons(&mut self) {
        let Circumstances { expected, has_ended_early, has_failed_to_start, problems, .. } = &self.circumstances;
        let results = &self.all[self.stored..];
        let mut reasons = Vec::new();

        // The wrong kind of an expected violation comes first.
        let mut violations: Vec<_> = violated(results).collect();
        violations.sort_by_key(|result| !expected.contains_key(&result.name));
        for result in violations {
            let kind = &result.finding.kind;
            let allows = |kinds: &Vec<String>| kinds.is_empty() || kind.is_empty() || kinds.contains(kind);
            if !expected.get(&result.name).is_some_and(allows) {
                reasons.push(Reason::Violated { invariant: result.name.clone() });
            }
        }

        for result in results.iter().filter(|_| !has_ended_early) {
            let invariant = || result.name.clone();
            let is_expected = expected.contains_key(&result.name);
            let verdict = result.verdict();
            if is_expected && verdict != InvariantVerdict::Violated {
                reasons.push(Reason::NotViolated { invariant: invariant() });
            }
            let is_required = result.required && !is_expected;
            let is_open = is_required || result.standing.is_suspicion;
            if result.must_be_decided || is_open && verdict == InvariantVerdict::Undecided {
                reasons.push(Reason::Undecided { invariant: invariant() });
            } else if is_required && verdict == InvariantVerdict::Vacuous {
                reasons.push(Reason::NothingToCheck { invariant: invariant() });
            }
        }

        reasons.extend(problems.iter().cloned());
        reasons.sort_by_key(|reason| !matches!(reason, Reason::Internal { .. }));
        if *has_failed_to_start {
            reasons = reasons.into_iter().rev().max_by_key(Reason::verdict).into_iter().collect();
        }
        reasons.extend(self.later.iter().cloned());

        // A reason keeps its place, and a new one comes last. Only a difference between two runs explains all others.
        let place = |reason: &Reason| self.reasons.iter().position(|known| known == reason).unwrap_or(usize::MAX);
        reasons.sort_by_cached_key(|reason| (!matches!(reason, Reason::RunsDiffer { .. }), place(reason)));
        self.reasons = reasons;
    }
}

impl Extend<InvariantResult> for Results {
    fn extend<I: IntoIterator<Item = InvariantResult>>(&mut self, results: I) {
        self.all.extend(results);
        self.derive_reasons();
    }
}

impl<'a> IntoIterator for &'a Results {
    type Item = &'a InvariantResult;
    type IntoIter = std::slice::Iter<'a, InvariantResult>;

    fn into_iter(self) -> Self::IntoIter {
        self.all.iter()
    }
}

impl Deref for Results {
    type Target = [InvariantResult];

    fn deref(&self) -> &[InvariantResult] {
        &self.all
    }
}

impl PartialEq for Results {
    fn eq(&self, other: &Self) -> bool {
        self.all == other.all && self.reasons == other.reasons
    }
}
