//! The outcomes of an exploration's points and cells, and its headline, which all report formats share.

use crate::{ExplorationRecord, FailureCause, FailurePoint, Verdict, quantity::plural};

/// A cell shows the last of these outcomes that one of its points has.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PointOutcome {
    Untested,
    Passed,
    Failed,
}

/// The runs with one event and one fault.
pub(crate) struct Cell<'a> {
    pub(crate) outcome: PointOutcome,
    /// The first run with the worst outcome.
    pub(crate) point: &'a FailurePoint,
    /// "ok", "failed 1/3".
    pub(crate) label: String,
}

pub(crate) const LEGEND: &str = "A fraction counts the cell's runs that had this result. An untested run did not reach \
                                 its point, or was stopped. An empty cell had no run.";

impl ExplorationRecord {
    pub(crate) fn cause_of(&self, point: usize) -> Option<&FailureCause> {
        self.causes.iter().find(|cause| cause.points.contains(&point))
    }

    /// A vacuous point with a cause has reached its fault, and has failed the scenario's expectations.
    pub(crate) fn outcome(&self, point: usize) -> PointOutcome {
        match self.points[point].verdict {
            Verdict::Pass => PointOutcome::Passed,
            Verdict::Vacuous | Verdict::Incomplete if self.cause_of(point).is_none() => PointOutcome::Untested,
            _ => PointOutcome::Failed,
        }
    }

    pub(crate) fn summarize_cell(&self, event: &str, fault: &str) -> Option<Cell<'_>> {
        let points = self.points.iter().enumerate().filter(|(_, point)| point.event == event && point.fault == fault);
        let runs: Vec<_> = points.map(|(index, point)| (self.outcome(index), point)).collect();
        let &(outcome, point) = runs.iter().rev().max_by_key(|(outcome, point)| (*outcome, point.verdict))?;
        let word = match outcome {
            PointOutcome::Untested => "untested",
            PointOutcome::Passed => "ok",
            PointOutcome::Failed => "failed",
        };
        let alike = runs.iter().filter(|run| run.0 == outcome).count();
        let label = if alike == runs.len() { word.to_owned() } else { format!("{word} {alike}/{}", runs.len()) };
        Some(Cell { outcome, point, label })
    }

    /// "shop fails at 3 of 40 failure points".
    pub(crate) fn headline(&self) -> String {
        let with = |outcome| (0..self.points.len()).filter(|point| self.outcome(*point) == outcome).count();
        let (name, planned) = (&self.scenario, self.points.len().saturating_add(self.skipped as usize));
        let all = plural(planned, "failure point");
        match (with(PointOutcome::Failed), with(PointOutcome::Passed)) {
            (0, 0) => format!("no failure point of {name} was tested"),
            (0, passed) if passed == planned => format!("{name} passes at {all}"),
            (0, passed) => format!("{name} passes at {passed} of {all}; {} not tested", planned - passed),
            (failed, _) => format!("{name} fails at {failed} of {all}"),
        }
    }
}
