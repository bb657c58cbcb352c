//! Collects the warnings of an exploration.
//!
//! A warning of the run without faults is stated once. Another run's warning of the same name counts only if the fault
//! has made it worse.

use std::collections::{BTreeMap, BTreeSet};

use ferret_record::{FindingName, InvariantResult, RunResult};
use ferret_reports::{ExplorationRecord, ExplorationWarning, Verdict};
use ferret_scenario::application::Application;

use super::point::Point;

/// Returns the warnings of `baseline`, which is the run without faults, and then those that the faults of `runs` added.
pub fn warnings<'a>(
    baseline: &RunResult,
    runs: impl Iterator<Item = (&'a Point, &'a RunResult)>,
    application: &Application,
) -> Vec<ExplorationWarning> {
    let mut all = Vec::new();
    for result in baseline.warnings() {
        let mut warning = describe("Without faults", result, baseline);
        warning.without_faults = true;
        all.push(warning);
    }
    let mut runs: Vec<_> = runs.enumerate().collect();
    // A run that passes is the better example, because no failure distracts from its warning.
    runs.sort_by_key(|(_, (point, run))| (run.verdict() != Verdict::Pass, point.complexity()));
    let mut positions = BTreeMap::new();
    for (index, (point, run)) in runs {
        // The cause of a failed run already quotes its repeated or missing write.
        for result in
            run.warnings().filter(|result| run.verdict() == Verdict::Pass || result.name != FindingName::Effects)
        {
            let signature = Signature::of(result, application);
            if baseline.warnings().any(|known| !signature.is_worse(result, known, application)) {
                continue;
            }
            let position = *positions.entry(signature).or_insert(all.len());
            if position == all.len() {
                all.push(describe(&format!("If {}", point.condition), result, run));
            }
            all[position].points.push(index);
        }
    }
    // A repeated or missing write is the likeliest to be a bug.
    all.sort_by_key(|warning| (!warning.without_faults, warning.name != FindingName::Effects));
    all
}

/// Returns a run that passed for each warning under faults, without its other warnings. `runs` has the run without
/// faults, and then the run of each point.
pub fn warning_examples(record: &ExplorationRecord, runs: &[RunResult]) -> Vec<RunResult> {
    let example = |warning: &ExplorationWarning| {
        let mut run = runs.get(warning.points.first()? + 1).filter(|run| run.verdict() == Verdict::Pass)?.clone();
        run.invariants = run.invariants.excerpt(&warning.name);
        Some(run)
    };
    record.warnings_under_faults().filter_map(example).collect()
}

fn describe(condition: &str, result: &InvariantResult, run: &RunResult) -> ExplorationWarning {
    let mut warning = ExplorationWarning::default();
    warning.name.clone_from(&result.name);
    warning.sentence = format!("{condition}, {}.", result.summary());
    warning.explanation = result.details().unwrap_or_default();
    warning.remedy = result.finding.advice.as_ref().map(|advice| advice.remedy.text().to_owned());
    warning.reproduce.clone_from(&run.replay);
    warning
}

/// The parts of a warning that do not depend on times, ids and counts.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Signature<'a> {
    name: &'a str,
    kind: &'a str,
    /// The groups of the processes that the warning names.
    processes: BTreeSet<&'a str>,
}

impl<'a> Signature<'a> {
    fn of(result: &'a InvariantResult, application: &'a Application) -> Self {
        let named = &result.finding.subjects.clients;
        let groups = application.processes.iter();
        let processes = groups.filter(|group| group.instances().iter().any(|name| named.contains(name.as_str())));
        Self {
            name: &result.name,
            kind: &result.finding.kind,
            processes: processes.map(|group| group.name.as_str()).collect::<BTreeSet<_>>(),
        }
    }

    /// Returns whether `result`, which has this signature, says more than the warning `known`.
    fn is_worse(&self, result: &InvariantResult, known: &InvariantResult, application: &Application) -> bool {
        let other = Signature::of(known, application);
        let is_same_kind = self.name == other.name && self.kind == other.kind;
        // A retry adds a message. A warning about every message then has one more case, and is no worse.
        let more_checked = result.checked.saturating_sub(known.checked);
        let has_more_cases = cases(result).saturating_sub(cases(known)) > more_checked;
        // Nor is it worse if another process sends that message.
        let names_other_process = cases(known) < known.checked.max(2) && !self.processes.is_subset(&other.processes);
        !is_same_kind || names_other_process || has_more_cases
    }
}

fn cases(result: &InvariantResult) -> u64 {
    result.finding.cases.max(1)
}
