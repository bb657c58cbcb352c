//! Formats a gate's verdict and a baseline comparison as terminal tables.

use std::fmt::Write;

use ferret_record::{RunResult, counted};
use ferret_reports::{GateCheck, GateFile, MetricMove, Verdict, gate_headline, is_accepted_bug, scope};
use ferret_scenario::text::visible::escape_line;
use warren_protocol::table::align;

use super::screen;
use crate::terminal::{
    outcome::verdict_name,
    style::{Style, wrapped},
};

/// The maximum number of changed metrics to print. `gate.json` lists all of them.
const CHANGES_MAX: usize = 20;

/// Formats the gate's verdict, its changes, its table of queues, the result of each check, and the changed metrics.
pub(crate) fn table(file: &GateFile<'_>, runs: &[&RunResult], verbose: bool, style: Style) -> String {
    let record = file.gate;
    let total = record.checks.len();
    let tally = match record.checks.iter().filter(|check| check.verdict != Verdict::Pass).count() {
        0 => format!("{total} of {}", counted(total as u64, "check")),
        failed => format!("{failed} of {} failed", counted(total as u64, "check")),
    };
    let headline = format!("gate {}: {}", record.name, verdict_name(record.verdict));
    let headline = if record.verdict == Verdict::Pass { style.good(&headline) } else { style.bad(&headline) };
    let mut text = match gate_headline(record, runs, file.queues) {
        Some(detail) => format!("{headline}: {}\n", escape_line(&detail)),
        None => format!("{headline} ({tally})\n"),
    };
    text.extend(scope(runs).map(|scope| wrapped("  ", &escape_line(&scope), style.width) + "\n"));
    match file.queues {
        Some(table) if !verbose => text += &screen::format(record, table, style),
        _ => {
            text += &screen::format_in_full(record, file.queues, style);
            text.extend(file.queues.map(|table| super::queue_table::format(table, style)));
            text += &format_checks(&record.checks, style);
        }
    }
    text + &format_changes(&record.significant_moves(), style)
}

pub(crate) fn format_checks(checks: &[GateCheck], style: Style) -> String {
    let mut text = String::new();
    let width = checks.iter().map(|check| check.name.chars().count()).max().unwrap_or(0);
    for check in checks {
        let is_accepted = is_accepted_bug(check);
        let word = format!("{:<17}", if is_accepted { "accepted".to_owned() } else { verdict_name(check.verdict) });
        let lead = format!("  {word} {:<width$}  ", check.name);
        let line = wrapped(&lead, &escape_line(&check.finding), style.width.max(lead.len() + 40));
        let painted = match check.verdict {
            Verdict::Pass if is_accepted => style.warning(&word),
            Verdict::Pass => style.good(&word),
            _ => style.bad(&word),
        };
        let _ = writeln!(text, "{}", line.replacen(&word, &painted, 1));
        if check.verdict != Verdict::Pass
            && let Some(replay) = &check.replay
        {
            let _ = writeln!(text, "  {:17} {:width$}  {replay}", "", "");
        }
    }
    text
}

/// Formats the metrics that differ from the baseline. Returns an empty string if there are none.
pub(crate) fn format_changes(moves: &[MetricMove], style: Style) -> String {
    if moves.is_empty() {
        return String::new();
    }
    let mut rows =
        vec![["moved", "scenario", "metric", "was", "now", "change", "sure", "seeds", "worst"].map(str::to_owned)];
    rows.extend(moves.iter().take(CHANGES_MAX).map(|change| {
        [
            if change.regression { "WORSE" } else { "" }.to_owned(),
            change.scenario.clone(),
            change.metric.clone(),
            change.was_text.clone(),
            change.now_text.clone(),
            change.change_percent.map_or("new".to_owned(), |percent| format!("{percent:+.1} %")),
            format_confidence(change.sure_percent),
            format!("{} → {}", change.baseline_seeds, change.seeds),
            change.worst_seed.map(|seed| format!("seed {seed}")).unwrap_or_default(),
        ]
    }));
    let regressions = [false].into_iter().chain(moves.iter().map(|change| change.regression));
    let mut text = String::new();
    for (line, is_regression) in align(&rows, 3..8).lines().zip(regressions) {
        let _ = writeln!(text, "  {}", if is_regression { style.bad(line) } else { line.to_owned() });
    }
    if let Some(more) = moves.len().checked_sub(CHANGES_MAX).filter(|more| *more > 0) {
        let _ = writeln!(text, "  and {more} more");
    }
    text
}

/// Formats a confidence percentage. Rounds down, so that 99.99 is not shown as 100.
fn format_confidence(percent: f64) -> String {
    format!("{:.1} %", (percent * 10.0).floor() / 10.0)
}
