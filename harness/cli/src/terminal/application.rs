//! Formats the terminal summary of a run with a user's application.

use std::fmt::Write;

use ferret_app::{Observations, were};
use ferret_record::{FindingName, InvariantResult, RunResult};
use ferret_reports::{Fate, InvariantVerdict, MessageLedger, grouped, took};
use ferret_scenario::text::visible::escape_line;

use crate::terminal::style::{Style, wrapped};

const STACK_LINES_MAX: usize = 8;

/// Formats the outcomes of the application's messages, its longest stall, and any caveats to a passing verdict.
pub(crate) fn application_summary(
    record: &RunResult,
    Observations { ledger, application, .. }: &Observations,
    verbose: bool,
    style: Style,
) -> String {
    let mut text = if verbose { format_outcomes(ledger) } else { fates_line(ledger, style) };
    let mut add_line = |line: &str| {
        let _ = writeln!(text, "{}", wrapped("  ", line, style.width));
    };
    if let Some(longest) = record.timeline.standstills.first() {
        let lasted = took(longest.lasted_ns());
        let from = longest.from_ns as f64 / 1e9;
        let rest = if longest.went_on { "" } else { " until the end" };
        add_line(&format!("longest standstill of a client: {lasted} ({}, from {from:.1} s{rest})", longest.client));
    }
    let held = |result: &&InvariantResult| {
        result.name == FindingName::Confirms && result.verdict() == InvariantVerdict::Holds && !result.is_warning()
    };
    if let Some(unconfirmed) = record.invariants.iter().find(held) {
        let published = were(unconfirmed.checked as usize);
        add_line(&format!("{published} published without confirms: the publisher would not learn of a loss"));
    }
    application.notes.iter().for_each(|note| add_line(note));
    if ledger.other_deliveries > 0 {
        add_line(&format!(
            "deliveries from other producers, which are not followed: {}",
            grouped(ledger.other_deliveries)
        ));
    }
    text
}

/// Formats the lines that summarise a run's stacks.
pub(crate) fn stack_lines(lines: &[String], indent: &str, verbose: bool) -> String {
    let shown = if verbose { lines.len() } else { STACK_LINES_MAX };
    lines.iter().take(shown).map(|line| format!("{indent}{}\n", escape_line(line))).collect()
}

/// Formats the fates on one line, for a run among many.
pub(crate) fn fates_line(ledger: &MessageLedger, style: Style) -> String {
    let fates: Vec<_> =
        ledger.fates.iter().map(|(fate, count)| format!("{} {}", grouped(*count), fate.label())).collect();
    if fates.is_empty() { String::new() } else { wrapped("  ", &fates.join(", "), style.width) + "\n" }
}

fn format_outcomes(ledger: &MessageLedger) -> String {
    let total = grouped(ledger.publishes);
    let mut text = format!("  {total} {}\n", if ledger.publishes == 1 { "publish" } else { "publishes" });
    let mut fates = ledger.fates.clone();
    fates.entry(Fate::Lost).or_default();
    for (fate, count) in fates {
        let _ = write!(text, "    {:>width$}  {}", grouped(count), fate.label(), width = total.len());
        if fate == Fate::DeadLettered && !ledger.dead_letters.is_empty() {
            let next = ledger.dead_letters.iter().map(|(fate, count)| format!("{} {}", grouped(*count), fate.label()));
            let _ = write!(text, " (then {})", next.collect::<Vec<_>>().join(", "));
        }
        text.push('\n');
    }
    text
}
