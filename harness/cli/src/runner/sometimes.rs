//! Checks `sometimes` conditions, which must occur in at least one seed of a scenario, after its last seed finishes.

use ferret_record::{Reason, RunResult};
use ferret_reports::{PlannedRun, Verdict};
use ferret_scenario::Sometimes;

use crate::files::artifacts::Artifacts;

/// Checks the `sometimes` conditions of every scenario in a finished sweep, and rewrites changed records on disk.
/// `records` is parallel to `plan`, and `folders` is indexed by scenario.
pub(crate) fn judge_all(plan: &[PlannedRun], records: &mut [RunResult], folders: &[String], artifacts: &Artifacts) {
    for (scenario, folder) in folders.iter().enumerate() {
        let same = plan.iter().zip(records.iter_mut()).filter(|(run, _)| run.scenario as usize == scenario);
        let mut seeds: Vec<&mut RunResult> = same.map(|(_, record)| record).collect();
        if judge(&mut seeds)
            && let Some(last) = seeds.last()
        {
            artifacts.update_record(&artifacts.run_folder(folder, last.seed), last);
        }
    }
}

/// Marks the last run as vacuous if a required condition occurred in none of `seeds`, and returns whether it did so.
/// Skips the check if any run ended prematurely.
pub(crate) fn judge(seeds: &mut [&mut RunResult]) -> bool {
    let count = seeds.len();
    let ended_early = |record: &&mut RunResult| {
        matches!(record.verdict(), Verdict::Incomplete | Verdict::Internal) || record.panicked()
    };
    if seeds.iter().any(ended_early) {
        return false;
    }
    let happened = |name: &str| {
        seeds.iter().flat_map(|record| &record.sometimes).any(|result| result.name == name && result.count > 0)
    };
    let Some(last) = seeds.last() else { return false };
    let missed: Vec<Reason> = last
        .sometimes
        .iter()
        .filter(|result| result.required && !happened(&result.name))
        .map(|result| {
            let condition = result.name.clone();
            if needs_warren(&condition) && last.broker_label().is_some() {
                Reason::NotObservable { condition }
            } else {
                Reason::NeverHappened { condition, seeds: count }
            }
        })
        .collect();
    if missed.is_empty() {
        return false;
    }
    let last = seeds.last_mut().expect("there is a last one, see above");
    // Avoid duplicate reasons, because these seeds may have been checked before.
    for reason in missed {
        if !last.reasons().contains(&reason) {
            last.add_problem(reason);
        }
    }
    true
}

/// Returns whether only the internal events of a node show the condition.
fn needs_warren(name: &str) -> bool {
    [Sometimes::SnapshotInstalled, Sometimes::Compacted].map(Sometimes::name).contains(&name)
}
