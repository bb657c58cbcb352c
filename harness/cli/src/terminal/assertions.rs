//! Summarises which of an application's assertions a set of runs has reached.

use std::collections::BTreeMap;

use ferret_app::ASSERTION_PREFIX;
use ferret_record::{RunResult, counted};
use ferret_reports::InvariantVerdict;
use ferret_scenario::Sometimes;

use crate::terminal::style::{Style, wrapped};

/// Formats the lines of [`reached`] and the sentences of [`untested`].
pub(crate) fn coverage(runs: &[&RunResult], style: Style) -> String {
    let line = |note: String| style.warning(&wrapped("  not tested: ", &note, style.width)) + "\n";
    reached(runs, "  ", style) + &untested(runs).into_iter().map(line).collect::<String>()
}

/// Formats a line for each `sometimes` or `reachable` that some run has reached.
pub(crate) fn reached(runs: &[&RunResult], indent: &str, style: Style) -> String {
    let lead = format!("{indent}reached: ");
    let all = counted(runs.len() as u64, "run");
    let reached = runs_by_condition(runs).into_iter().filter(|(_, count)| *count > 0);
    reached.map(|(name, count)| wrapped(&lead, &format!("{name} in {count} of {all}"), style.width) + "\n").collect()
}

/// Returns a sentence for each `sometimes`, `reachable` or `always` that is known, and that no run has reached.
pub(crate) fn untested(runs: &[&RunResult]) -> Vec<String> {
    // Only the result of an assertion that was not reached is vacuous. Its explanation names the assertion.
    let mut unreached = BTreeMap::<&str, Option<&str>>::new();
    for result in runs.iter().flat_map(|run| &run.invariants).filter(|it| it.name.starts_with(ASSERTION_PREFIX)) {
        let subject = unreached.entry(&result.name).or_insert(result.explanation.as_deref());
        subject.take_if(|_| result.verdict() != InvariantVerdict::Vacuous);
    }
    let conditions = runs_by_condition(runs).into_iter().filter(|(_, count)| *count == 0);
    let conditions = conditions.map(|(name, _)| format!("no run reached the situation {name}"));
    let assertions = unreached.into_values().flatten().map(|it| format!("no run reached the assertion {it}"));
    conditions.chain(assertions).collect()
}

/// Returns whether a `sometimes` condition is one of Ferret's own, and not an assertion.
pub(crate) fn is_builtin(name: &str) -> bool {
    Sometimes::ALL.iter().any(|condition| condition.name() == name)
}

/// Counts the runs that have reached each of the application's conditions.
fn runs_by_condition<'a>(runs: &[&'a RunResult]) -> BTreeMap<&'a str, usize> {
    let mut counts = BTreeMap::new();
    for result in runs.iter().flat_map(|run| &run.sometimes).filter(|result| !is_builtin(&result.name)) {
        *counts.entry(result.name.as_str()).or_default() += usize::from(result.count > 0);
    }
    counts
}
