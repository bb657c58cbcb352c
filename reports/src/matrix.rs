//! The outcomes of an exploration's points and cells, its legend and its headline, which all formats share.

pub(crate) mod layout;

use crate::{ExplorationRecord, ExplorationWarning, FailureCause, FailurePoint, Verdict, quantity::plural};

/// A cell shows the last of these outcomes that one of its points has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PointOutcome {
    NotRun,
    NoEffect,
    Passed,
    /// The run passed with a warning that the run without faults does not have.
    Warned,
    Undecided,
    Failed,
}

impl PointOutcome {
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::NotRun => "not run",
            Self::NoEffect => "untested",
            Self::Passed => "ok",
            Self::Warned => "warning",
            Self::Undecided => "undecided",
            Self::Failed => "failed",
        }
    }

    pub fn meaning(self) -> &'static str {
        match self {
            Self::NotRun => "the exploration stopped before this point",
            Self::NoEffect => "the fault had no effect, so the run proves nothing",
            Self::Passed => "passed, with no warning that the fault added",
            Self::Warned => "passed, with a warning that the fault added",
            Self::Undecided => "Ferret could not decide whether the run passed",
            Self::Failed => "a run failed",
        }
    }
}

/// The planned runs with one event and one fault.
pub struct MatrixCell<'a> {
    pub outcome: PointOutcome,
    /// The first run with that outcome. `None` if no run was made.
    pub point: Option<&'a FailurePoint>,
    /// The number of runs with that outcome.
    pub matching: usize,
    pub planned: usize,
}

impl MatrixCell<'_> {
    /// Returns "ok" or "failed 1/3".
    pub(crate) fn label(&self) -> String {
        let word = self.outcome.word();
        if self.matching == self.planned {
            word.to_owned()
        } else {
            format!("{word} {}/{}", self.matching, self.planned)
        }
    }
}

pub(crate) const CELL_NOTE: &str = "A cell shows the worst result of its runs. A fraction counts the runs that had \
                                    this result. In an empty cell, the fault does not apply, or was left out.";

/// The number of points with each outcome.
#[derive(Clone, Copy, Debug, Default)]
pub struct PointCounts {
    pub not_run: usize,
    pub no_effect: usize,
    /// Excludes the points that passed with a warning.
    pub passed: usize,
    pub warned: usize,
    pub undecided: usize,
    pub failed: usize,
}

impl PointCounts {
    /// Returns the number of points that ran, and whose fault had an effect.
    pub fn tested(&self) -> usize {
        self.passed + self.warned + self.undecided + self.failed
    }
}

impl ExplorationRecord {
    pub(crate) fn cause_of(&self, point: usize) -> Option<&FailureCause> {
        self.causes.iter().find(|cause| cause.points.contains(&point))
    }

    pub(crate) fn warnings_at(&self, point: usize) -> impl Iterator<Item = &ExplorationWarning> {
        self.warnings.iter().filter(move |warning| warning.points.contains(&point))
    }

    /// Returns the warnings that the run without faults does not have.
    pub fn warnings_under_faults(&self) -> impl Iterator<Item = &ExplorationWarning> {
        self.warnings.iter().filter(|warning| !warning.without_faults)
    }

    /// Returns whether the runs of `cause` are undecided, and so have not failed.
    pub fn is_undecided(&self, cause: &FailureCause) -> bool {
        let mut points = cause.points.iter().filter_map(|index| self.points.get(*index));
        points.all(|point| point.verdict == Verdict::Undecided)
    }

    /// Counts the points of a cause, and names their faults: "3 points (reset, kill before)".
    pub fn describe_points(&self, cause: &FailureCause) -> String {
        let mut faults = Vec::new();
        for point in cause.points.iter().filter_map(|index| self.points.get(*index)) {
            let name = self.column(&point.event, &point.fault).name();
            if !faults.contains(&name) {
                faults.push(name);
            }
        }
        format!("{} ({})", plural(cause.points.len(), "point"), faults.join(", "))
    }

    /// A vacuous point with a cause has reached its fault, and has failed the scenario's expectations.
    pub(crate) fn outcome(&self, point: usize) -> PointOutcome {
        let has_cause = self.cause_of(point).is_some();
        match self.points[point].verdict {
            Verdict::Pass if self.warnings_at(point).next().is_some() => PointOutcome::Warned,
            Verdict::Pass => PointOutcome::Passed,
            Verdict::Incomplete if !has_cause => PointOutcome::NotRun,
            Verdict::Vacuous if !has_cause => PointOutcome::NoEffect,
            Verdict::Undecided => PointOutcome::Undecided,
            Verdict::Incomplete
            | Verdict::Vacuous
            | Verdict::Regression
            | Verdict::Threshold
            | Verdict::Violated
            | Verdict::NotDeterministic
            | Verdict::Internal => PointOutcome::Failed,
        }
    }

    /// Returns `None` if no run was planned for the cell.
    pub(crate) fn summarize_cell(&self, event: &str, fault: &str) -> Option<MatrixCell<'_>> {
        // A run whose fault had no effect still shows its warning.
        let shown = |index| match self.warnings_at(index).next() {
            Some(_) => self.outcome(index).max(PointOutcome::Warned),
            None => self.outcome(index),
        };
        let made = self.points.iter().enumerate().filter(|(_, point)| point.event == event && point.fault == fault);
        let skipped = self.skipped_points.iter().filter(|point| point.event == event && point.fault == fault);
        let mut runs: Vec<_> = made.map(|(index, point)| (shown(index), Some(point))).collect();
        runs.extend(skipped.map(|_| (PointOutcome::NotRun, None)));
        let &(outcome, point) =
            runs.iter().rev().max_by_key(|(outcome, point)| (*outcome, point.map(|point| point.verdict)))?;
        let matching = runs.iter().filter(|(other, _)| *other == outcome).count();
        Some(MatrixCell { outcome, point, matching, planned: runs.len() })
    }

    pub fn counts(&self) -> PointCounts {
        let mut counts = PointCounts { not_run: self.skipped as usize, ..PointCounts::default() };
        for point in 0..self.points.len() {
            let count = match self.outcome(point) {
                PointOutcome::NotRun => &mut counts.not_run,
                PointOutcome::NoEffect => &mut counts.no_effect,
                PointOutcome::Passed => &mut counts.passed,
                PointOutcome::Warned => &mut counts.warned,
                PointOutcome::Undecided => &mut counts.undecided,
                PointOutcome::Failed => &mut counts.failed,
            };
            *count = count.saturating_add(1);
        }
        counts
    }

    /// Returns the clauses that follow a count of tested points: "; 2 passed with a warning; 37 more not run".
    pub fn qualifications(&self) -> String {
        let counts = self.counts();
        let clauses = [
            (counts.undecided, "undecided"),
            (counts.warned, "passed with a warning"),
            (counts.no_effect, "more had no effect"),
            (counts.not_run, "more not run"),
        ];
        let present = clauses.into_iter().filter(|(count, _)| *count > 0);
        let mut text: String = present.map(|(count, clause)| format!("; {count} {clause}")).collect();
        let without_faults = self.warnings.iter().filter(|warning| warning.without_faults).count();
        if without_faults > 0 {
            text += &format!("; {} without faults", plural(without_faults, "warning"));
        }
        text
    }

    /// Returns "shop fails at 1 of 3 failure points; 37 more not run".
    pub(crate) fn headline(&self) -> String {
        let name = &self.scenario;
        let counts = self.counts();
        let tested = plural(counts.tested(), "failure point");
        let result = if counts.tested() == 0 {
            format!("no failure point of {name} was tested")
        } else if counts.failed > 0 {
            format!("{name} fails at {} of {tested}", counts.failed)
        } else if counts.undecided > 0 {
            format!("{name} passes at {} of {tested}", counts.passed + counts.warned)
        } else {
            format!("{name} passes at {tested}")
        };
        result + &self.qualifications()
    }
}
