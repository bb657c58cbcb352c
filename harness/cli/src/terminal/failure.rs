//! Formats why a run has failed: the cause, the fix and the command that repeats it. The report has all details.

use ferret_record::{InvariantResult, Passage, Reason, RunResult, Verdict, WitnessEvent};
use ferret_scenario::text::visible::escape_line;

use crate::terminal::style::{Style, wrapped};

/// After this many lines, further reasons have no evidence.
const REASON_LINES_MAX: usize = 7;
const OUTPUT_LINES_MAX: usize = 5;
/// The witness and the stacks share these lines.
const EVIDENCE_LINES_MAX: usize = 12;

/// Returns an empty string for a run that passes. `stacks` are lines about the user's code.
pub(crate) fn failure(record: &RunResult, stacks: &str, verbose: bool, style: Style) -> String {
    if record.verdict() == Verdict::Pass {
        return String::new();
    }

    let mut text = String::new();
    for reason in record.reasons() {
        let has_room = verbose || text.lines().count() < REASON_LINES_MAX;
        let mut passage = describe(record, reason, has_room);
        if !verbose {
            passage.output.keep_last(OUTPUT_LINES_MAX);
        }
        text += &format!("{}\n", wrapped("  because ", &passage.to_string(), style.width));
    }

    let failed: Vec<&InvariantResult> =
        record.reasons().iter().filter_map(|reason| record.result(reason.explained_result()?)).collect();
    if verbose {
        for result in failed.iter().filter(|result| !result.witness.is_empty()) {
            text += &format!("  the witness of {}:\n{}", result.name, witness(&result.witness, style));
        }
    } else if let Some(first) = failed.first().filter(|result| !result.finding.lists_cases) {
        text += &short_witness(&first.witness, EVIDENCE_LINES_MAX.saturating_sub(stacks.lines().count()), style);
    }
    text += stacks;

    if let Some(advice) = failed.iter().find_map(|result| result.finding.advice.as_ref()) {
        text += &format!("{}\n", wrapped("  usual fix: ", &escape_line(&advice.to_string()), style.width));
    }
    text + &format!("  {}: {}\n", record.replay_label().to_lowercase(), record.replay)
}

/// Repeats the first failure of a sweep, which later runs have moved off the screen.
pub(crate) fn first_failure(records: &[RunResult], style: Style) -> String {
    let worst = records.iter().map(RunResult::verdict).max().unwrap_or(Verdict::Pass);
    let is_on_screen = records.iter().rev().take(2).any(|record| record.verdict() == worst);
    match records.iter().find(|record| record.verdict() == worst) {
        Some(first) if !is_on_screen => {
            format!(
                "\nfirst failure: {} seed {}\n{}",
                first.scenario.name,
                first.seed,
                failure(first, "", false, style)
            )
        }
        _ => String::new(),
    }
}

fn describe(record: &RunResult, reason: &Reason, with_evidence: bool) -> Passage {
    let result = reason.explained_result().and_then(|name| record.result(name));
    let heading = match (reason, result) {
        (Reason::Violated { .. }, Some(result)) => result.violation_heading(),
        _ => record.state(reason),
    };
    match result.and_then(InvariantResult::evidence) {
        Some(evidence) if with_evidence => evidence.after(&format!("{heading}: ")),
        _ => heading.into(),
    }
}

fn short_witness(events: &[WitnessEvent], lines_max: usize, style: Style) -> String {
    if events.len() <= lines_max {
        return witness(events, style);
    }
    let (earlier, last) = events.split_at(events.len() - lines_max.saturating_sub(1));
    let omission = style.faint(&format!("    … {} earlier events are in the report", earlier.len()));
    format!("{omission}\n{}", witness(last, style))
}

pub(super) fn witness(events: &[WitnessEvent], style: Style) -> String {
    let mut text = String::new();
    for event in events {
        let line = format!("    {:>10.6} s  {:<8}  {}", event.at_ns as f64 / 1e9, event.who, event.what);
        text += &format!("{}\n", style.faint(&line));
    }
    text
}

/// Escapes a passage for the terminal. The quoted output of a process keeps its lines.
pub(super) fn escaped(mut passage: Passage, verbose: bool) -> String {
    if !verbose {
        passage.output.keep_last(1);
    }
    for text in passage.output.lines.iter_mut().chain([&mut passage.prose]) {
        *text = escape_line(text);
    }
    passage.to_string()
}
