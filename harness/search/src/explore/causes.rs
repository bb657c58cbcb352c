//! Groups the failed runs of an exploration by their probable cause, and states each cause in one sentence.

use std::collections::{BTreeMap, BTreeSet};

use ferret_model::application::Application;
use ferret_reports::{FailureCause, InvariantResult, RunRecord, Verdict};

use super::Point;

/// Failures have the same cause if their faults hit the same process, and if they violate the same invariants in the
/// same words. The caller fills in [`FailureCause::reproduce`] and [`FailureCause::remedy`].
pub fn causes<'a>(
    runs: impl Iterator<Item = (&'a Point, &'a RunRecord)>,
    application: &Application,
) -> Vec<FailureCause> {
    let mut failed: Vec<_> =
        runs.enumerate().filter(|(_, (_, run))| !matches!(run.verdict, Verdict::Pass | Verdict::Incomplete)).collect();
    failed.sort_by_key(|(_, (point, _))| point.complexity());
    let mut causes = Vec::<FailureCause>::new();
    let mut known = BTreeMap::new();
    for (index, (point, run)) in failed {
        let (invariant, consequence) = consequence(run, application);
        let violated: Vec<&String> = run.violated().map(|result| &result.name).collect();
        let position = *known.entry((&point.group, violated, wording(&consequence))).or_insert(causes.len());
        if position == causes.len() {
            causes.push(FailureCause {
                sentence: format!(
                    "If {}, {}.{}",
                    point.condition,
                    consequence.trim_end_matches('.'),
                    others(run, application)
                ),
                invariant: invariant.to_owned(),
                remedy: String::new(),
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
    let Some(result) = run.violated().next() else {
        return ("", first_sentence(run.reasons.first().map_or("the run does not pass", String::as_str)));
    };
    let name = &result.name;
    match is_check(result, application) {
        true => (name, format!("{name} fails: {}", impact(result))),
        false => (name, summary(result)),
    }
}

/// Returns a sentence with the violated findings after the first. They often explain why a check has failed.
fn others(run: &RunRecord, application: &Application) -> String {
    let findings = run.violated().skip(1).filter(|result| !is_check(result, application));
    let clauses: Vec<String> = findings.map(summary).collect();
    if clauses.is_empty() { String::new() } else { format!(" Also, {}.", clauses.join(", and ")) }
}

/// Returns "1 consumer never resumed (app-resumes)".
pub(super) fn summary(result: &InvariantResult) -> String {
    format!("{} ({})", impact(result), result.name)
}

fn impact(result: &InvariantResult) -> String {
    let lost = result.lost.clone().filter(|lost| !lost.is_empty());
    lost.unwrap_or_else(|| first_sentence(result.explanation.as_deref().unwrap_or_default()))
}

fn first_sentence(text: &str) -> String {
    text.split(". ").flat_map(str::lines).next().unwrap_or_default().to_owned()
}

pub(super) fn is_check(result: &InvariantResult, application: &Application) -> bool {
    application.checks.iter().any(|check| check.name == result.name)
}

/// Returns the words of a text without ids, numbers and plurals.
pub(super) fn wording(text: &str) -> BTreeSet<String> {
    let words = text.split_whitespace().filter(|word| !word.contains(|c: char| c.is_ascii_digit()));
    let words = words.map(|word| word.trim_matches(|c: char| !c.is_alphabetic()));
    words
        .filter(|word| word.len() > 3 && !["were", "more"].contains(word))
        .map(|word| word.trim_end_matches('s').to_owned())
        .collect()
}
