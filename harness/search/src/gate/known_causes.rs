//! The part of a baseline for explorations: the causes that each has found. A known cause does not fail a gate.

use std::collections::BTreeSet;

use ferret_record::RunResult;
use ferret_reports::{ExplorationRecord, GateChange, Verdict};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredExploration {
    pub causes: Vec<StoredCause>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredCause {
    pub name: String,
    /// For the reader of the file.
    pub sentence: String,
    /// The names of all violations at its points.
    pub names: BTreeSet<String>,
    /// The row and the column of each point. A later exploration tries these first.
    pub points: BTreeSet<(String, String)>,
}

impl StoredExploration {
    /// Adds the causes that have a violation. What is undecided cannot become known.
    pub fn add(&mut self, record: &ExplorationRecord) {
        for cause in record.causes.iter().filter(|cause| !cause.name.is_empty()) {
            let points = || cause.points.iter().filter_map(|index| record.points.get(*index));
            self.causes.push(StoredCause {
                name: cause.name.clone(),
                sentence: cause.sentence.clone(),
                names: points().flat_map(|point| point.names.clone()).collect(),
                points: points().map(|point| (point.event.clone(), point.fault.clone())).collect(),
            });
        }
        self.causes.sort_by(|one, other| one.name.cmp(&other.name));
    }

    /// Returns the row and the column of each point that has failed.
    pub fn failed_cells(&self) -> BTreeSet<(String, String)> {
        self.causes.iter().flat_map(|cause| cause.points.clone()).collect()
    }
}

/// Marks each cause as known or new, and notes those that have gone. With `None`, it removes such marks.
pub fn compare_causes(record: &mut ExplorationRecord, stored: Option<&StoredExploration>) {
    let ExplorationRecord { causes, points, gone_causes, skipped, .. } = record;
    let stored_causes = stored.map_or(&[][..], |stored| &stored.causes);
    let known: BTreeSet<&String> = stored_causes.iter().flat_map(|cause| &cause.names).collect();

    for cause in causes.iter_mut() {
        let own = || cause.points.iter().filter_map(|index| points.get(*index));
        let new = own().find_map(|point| Some((point.names.iter().find(|name| !known.contains(name))?, &point.folder)));

        cause.is_known = stored.is_some() && new.is_none() && own().all(|point| !point.names.is_empty());
        cause.first_new = new.filter(|_| stored.is_some()).map(|(name, folder)| (name.clone(), folder.clone()));
    }

    // An exploration that was stopped may not have reached the points of a cause.
    let present: BTreeSet<&String> = points.iter().flat_map(|point| &point.names).collect();
    let is_complete = *skipped == 0 && !points.is_empty();
    let gone = stored_causes.iter().filter(|cause| is_complete && cause.names.iter().all(|it| !present.contains(it)));
    *gone_causes = gone.map(|cause| cause.name.clone()).collect();
}

/// Returns the verdict of an exploration without its known causes. `runs` has the run without faults, and then the run
/// of each point. `verdict` is that with them.
pub fn verdict_apart_from_known(record: &ExplorationRecord, runs: &[RunResult], verdict: Verdict) -> Verdict {
    if !record.causes.iter().any(|cause| cause.is_known) {
        return verdict;
    }
    let counted = runs.iter().enumerate().filter(|(index, _)| *index == 0 || !record.is_known_failure(index - 1));
    counted.map(|(_, run)| run.verdict()).chain(record.shortfall).fold(Verdict::Pass, Verdict::max)
}

/// Lists the new causes, and those that have gone.
pub(super) fn changes(record: &ExplorationRecord) -> impl Iterator<Item = GateChange> {
    let scenario = &record.scenario;
    let new = record.causes.iter().filter_map(|cause| cause.first_new.as_ref());
    let new = new.map(move |(name, _)| GateChange {
        text: format!("{scenario} has the new cause `{name}`"),
        is_regression: true,
    });

    let gone = record.gone_causes.iter().map(move |name| format!("{scenario} no longer has the cause `{name}`"));
    new.chain(gone.map(|text| GateChange { text, is_regression: false }))
}

#[cfg(test)]
mod tests {
    use ferret_reports::{FailureCause, FailurePoint};

    use super::*;

    /// Returns an exploration with one cause. Each entry has the names of one point.
    fn explored(names: &[&[&str]]) -> ExplorationRecord {
        let point = |names: &&[&str]| FailurePoint {
            event: "relay publishes".to_owned(),
            fault: "reset".to_owned(),
            steps: Vec::new(),
            verdict: if names.is_empty() { Verdict::Undecided } else { Verdict::Violated },
            folder: "run".to_owned(),
            names: names.iter().map(|name| (*name).to_owned()).collect(),
        };
        let name = names[0].first().copied().unwrap_or_default().to_owned();
        let causes = vec![FailureCause { name, points: (0..names.len()).collect(), ..FailureCause::default() }];
        ExplorationRecord { points: names.iter().map(point).collect(), causes, ..ExplorationRecord::default() }
    }

    fn compared(before: &[&[&str]], mut now: ExplorationRecord) -> ExplorationRecord {
        let mut stored = StoredExploration::default();
        stored.add(&explored(before));
        compare_causes(&mut now, Some(&stored));
        now
    }

    #[test]
    fn a_cause_is_known_only_if_the_baseline_has_every_violation_of_its_points() {
        assert!(compared(&[&["a", "b"]], explored(&[&["b"], &["a"], &["a"]])).causes[0].is_known);

        let with_more = compared(&[&["a"]], explored(&[&["a"], &["a", "b"]]));
        assert!(!with_more.causes[0].is_known);
        assert_eq!(with_more.causes[0].first_new.as_ref().unwrap().0, "b");
    }

    #[test]
    fn an_undecided_point_is_never_known() {
        assert!(!compared(&[&[]], explored(&[&[]])).causes[0].is_known);
        assert!(!compared(&[&["a"]], explored(&[&["a"], &[]])).causes[0].is_known);
    }

    #[test]
    fn only_a_complete_exploration_shows_that_a_cause_has_gone() {
        assert_eq!(compared(&[&["a"]], explored(&[&["b"]])).gone_causes, ["a"]);
        assert!(compared(&[&["a"]], ExplorationRecord { skipped: 1, ..explored(&[&["b"]]) }).gone_causes.is_empty());
    }
}
