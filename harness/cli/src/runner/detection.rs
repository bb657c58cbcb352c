//! Checks that a bug planted with `--sabotage` was detected. A sweep that misses the bug is vacuous.

use ferret_record::{Reason, RunResult};
use ferret_reports::Verdict;
use ferret_scenario::findings::is_finding;
use warren::platform::Sabotage;

use crate::files::artifacts::Artifacts;

/// The `--sabotage` value that plants the bug named by each scenario.
pub(crate) const MATCHING: &str = "matching";

/// Which runs must detect a planted bug.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ExpectedDetection {
    /// No run has to: either no bug is planted, or the caller checks detection itself.
    #[default]
    NotRequired,
    /// At least one run must detect the bug, because only some seeds may trigger it.
    AnyRun(Sabotage),
    /// Every run must detect the bug that its scenario names.
    EveryRun,
}

impl ExpectedDetection {
    /// Derives the expectation from the value of `--sabotage`.
    pub(crate) fn of(sabotage: Option<&str>) -> Self {
        match sabotage {
            Some(MATCHING) => Self::EveryRun,
            Some(name) => Sabotage::from_name(name).map_or(Self::NotRequired, Self::AnyRun),
            None => Self::NotRequired,
        }
    }

    /// Marks a run as vacuous if every run must detect its planted bug and this run did not.
    pub(crate) fn judge_run(self, record: &mut RunResult) {
        let has_missed_bug = !detected_bug(record) && record.verdict() != Verdict::Incomplete;
        if self == Self::EveryRun && has_missed_bug {
            let bug = record.sabotage.as_deref().unwrap_or("that the scenario names");
            record.add_problem(Reason::BugNotDetected { bug: bug.to_owned(), runs: None });
        }
    }

    /// Marks the last run as vacuous if at least one run had to detect the bug and none did. Returns whether the record
    /// changed.
    pub(crate) fn judge_all(self, records: &mut [RunResult]) -> bool {
        let Self::AnyRun(bug) = self else { return false };
        let is_incomplete = |record: &RunResult| record.verdict() == Verdict::Incomplete;
        if records.iter().any(|record| detected_bug(record) || is_incomplete(record)) {
            return false;
        }
        let runs = Some(records.len());
        let Some(last) = records.last_mut() else { return false };
        last.add_problem(Reason::BugNotDetected { bug: bug.name().to_owned(), runs });
        true
    }

    /// Calls [`Self::judge_all`], and rewrites the last run's files if its record changed. `last` is the folder name of
    /// that run's scenario.
    pub(crate) fn judge_all_and_save(self, records: &mut [RunResult], last: &str, artifacts: &Artifacts) {
        if self.judge_all(records)
            && let Some(record) = records.last()
        {
            artifacts.update_record(&artifacts.run_folder(last, record.seed), record);
        }
    }

    /// Returns the sweep's verdict, given the `worst` verdict of its runs. If every run must detect a bug, violations
    /// are expected, and a single miss makes the sweep vacuous.
    pub(crate) fn verdict(self, worst: Verdict, records: &[RunResult]) -> Verdict {
        let missed = || records.iter().any(|record| !detected_bug(record));
        match worst {
            Verdict::Violated if self == Self::EveryRun && missed() => Verdict::Vacuous,
            worst => worst,
        }
    }
}

/// Returns whether a run detected its planted bug, through an invariant violation, a failed assertion or
/// nondeterminism.
pub(crate) fn detected_bug(record: &RunResult) -> bool {
    record.violated().any(|result| !is_finding(&result.name))
        || matches!(record.verdict(), Verdict::Internal | Verdict::NotDeterministic)
}
