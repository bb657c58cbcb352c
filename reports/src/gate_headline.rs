//! The first lines of a gate's result in every format: the damage, and the accepted known bugs.

use ferret_record::{RunResult, WitnessKind};

use crate::{
    GateCheck, GateRecord, Verdict, against::EXISTING_CHECK, escape::clip, quantity::list, queue_table::QueueTable,
};

/// Begins the name of the check that reports a known bug of RabbitMQ.
pub const KNOWN_BUG_CHECK: &str = "known bug ";
/// The name of the check that every planned run passes.
pub const RUNS_CHECK: &str = "runs";
/// Ends the name of the check that reports a cause which the baseline has too.
pub const KNOWN_CAUSE_CHECK: &str = " (known)";
const CHARACTERS_MAX: usize = 240;

/// Returns the damage for which the gate fails, or the summary of its table. `None` if it has neither.
pub fn gate_headline(gate: &GateRecord, runs: &[&RunResult], table: Option<&QueueTable>) -> Option<String> {
    let sentences = headline_sentences(gate, runs, table);
    (!sentences.is_empty()).then(|| sentences.join(". "))
}

/// Returns the sentences of [`gate_headline`], without their full stops.
pub(crate) fn headline_sentences(gate: &GateRecord, runs: &[&RunResult], table: Option<&QueueTable>) -> Vec<String> {
    let Some(table) = table else { return Vec::from_iter(damage(gate, runs)) };
    let mut sentences = match gate.verdict {
        Verdict::Pass => table.summary_of_pass(),
        Verdict::Violated | Verdict::Threshold => table.worst_damage(gate.verdict),
        _ => Vec::new(),
    };
    if sentences.is_empty() {
        sentences.extend(damage(gate, runs));
    }
    sentences.extend(table.untested_summary());
    sentences
}

/// Returns `None` if the gate passes, or fails only for what it could not test.
fn damage(gate: &GateRecord, runs: &[&RunResult]) -> Option<String> {
    if !matches!(gate.verdict, Verdict::Violated | Verdict::Threshold | Verdict::Regression) {
        return None;
    }

    // The runs of a known cause fail by themselves, and are no reason for the gate's verdict.
    let has_failed_runs =
        gate.changes.is_empty() || gate.checks.iter().any(|it| it.name == RUNS_CHECK && it.verdict == gate.verdict);
    let run = runs.iter().find(|run| has_failed_runs && run.verdict() == gate.verdict);
    let check = gate.checks.iter().find(|check| check.verdict == gate.verdict);
    if gate.verdict == Verdict::Regression
        && let Some(change) = gate.changes.iter().find(|change| change.is_regression)
    {
        return Some(clip(&change.text, CHARACTERS_MAX));
    }

    let damage = run.and_then(|run| of_run(run)).or_else(|| check.map(|it| format!("{}: {}", it.name, it.finding)))?;
    Some(clip(damage.lines().next()?, CHARACTERS_MAX))
}

fn of_run(run: &RunResult) -> Option<String> {
    let is_reason = |name: &str| run.reasons().iter().any(|reason| reason.reports_violation_of(name));
    let Some(result) = run.violated().find(|result| is_reason(&result.name)) else {
        return Some(format!("{} in {}", run.first_reason()?, run.scenario.name));
    };

    let mut text = result.lost.clone().unwrap_or_else(|| format!("{} is violated", result.name));
    let finding = &result.finding;
    let counted = Vec::from_iter(finding.cases_by_queue.keys());
    let queues = if counted.is_empty() { Vec::from_iter(&finding.subjects.queues) } else { counted };
    if !queues.is_empty() {
        text = format!("queue {}: {text}", list(&queues));
    }

    // Without a fault in the witness, the latest one before the violation is the most likely cause.
    let witnessed = result.witness.iter().find_map(|event| match event.kind {
        WitnessKind::FaultBegan(index) => run.faults.get(index as usize),
        _ => None,
    });
    let earlier = run.faults.iter().filter(|it| it.bit && it.began_ns.is_some_and(|at| at <= result.broken_ns()));
    match witnessed.or_else(|| earlier.max_by_key(|fault| fault.began_ns)) {
        Some(fault) => Some(format!("{text}, after the step \"{}\" of {}", fault.description, run.scenario.name)),
        None => Some(format!("{text}, in {}", run.scenario.name)),
    }
}

/// Returns whether the check passes only because a known bug is accepted, or because the older release or the
/// baseline fails too.
pub fn is_accepted_bug(check: &GateCheck) -> bool {
    let is_known_bug = [KNOWN_BUG_CHECK, EXISTING_CHECK].iter().any(|start| check.name.starts_with(start));
    check.verdict == Verdict::Pass && (is_known_bug || check.name.ends_with(KNOWN_CAUSE_CHECK))
}
