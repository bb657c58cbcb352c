//! Groups the failed runs of an exploration by their probable cause, and states each cause in one sentence.

use std::collections::{BTreeMap, BTreeSet};

use ferret_reports::{FailureCause, RunRecord, Verdict};
use ferret_scenario::application::Application;

use super::{Point, probes::PROBES};

/// Failures have the same cause if their faults hit the same process, and if they violate the same invariants in the
/// same words. The caller fills in [`FailureCause::reproduce`].
pub fn causes<'a>(
    runs: impl Iterator<Item = (&'a Point, &'a RunRecord)>,
    application: &Application,
) -> Vec<FailureCause> {
    let mut failed: Vec<_> =
        runs.enumerate().filter(|(_, (_, run))| !matches!(run.verdict, Verdict::Pass | Verdict::Incomplete)).collect();
    failed.sort_by_key(|(_, (point, _))| (point.steps.len(), point.probe, point.is_edge));
    let (mut causes, mut known) = (Vec::<FailureCause>::new(), BTreeMap::new());
    for (index, (point, run)) in failed {
        let (invariant, consequence) = consequence(run, application);
        let violated: Vec<&String> = run.violated().map(|result| &result.name).collect();
        let position = *known.entry((&point.group, violated, wording(&consequence))).or_insert(causes.len());
        if position == causes.len() {
            causes.push(FailureCause {
                sentence: format!("If {}, {}.", point.condition, consequence.trim_end_matches('.')),
                invariant: invariant.to_owned(),
                remedy: if invariant.is_empty() { "" } else { PROBES[point.probe].remedy }.to_owned(),
                points: Vec::new(),
                reproduce: String::new(),
            });
        }
        causes[position].points.push(index);
    }
    causes
}

/// Returns the first violated invariant, and a clause that describes the failure.
fn consequence<'a>(run: &'a RunRecord, application: &Application) -> (&'a str, String) {
    let first_sentence = |text: &str| text.split(". ").flat_map(str::lines).next().unwrap_or_default().to_owned();
    let Some(result) = run.violated().next() else {
        return ("", first_sentence(run.reasons.first().map_or("the run does not pass", String::as_str)));
    };
    let name = &result.name;
    let what = result.lost.clone().unwrap_or_else(|| first_sentence(result.explanation.as_deref().unwrap_or_default()));
    match application.checks.iter().any(|check| check.name == *name) {
        true => (name, format!("{name} fails: {what}")),
        false => (name, format!("{what} ({name})")),
    }
}

/// Returns the words of a text without ids, numbers and plurals.
fn wording(text: &str) -> BTreeSet<String> {
    let words = text.split_whitespace().filter(|word| !word.contains(|c: char| c.is_ascii_digit()));
    let words = words.map(|word| word.trim_matches(|c: char| !c.is_alphabetic()));
    words
        .filter(|word| word.len() > 3 && !["were", "more"].contains(word))
        .map(|word| word.trim_end_matches('s').to_owned())
        .collect()
}
