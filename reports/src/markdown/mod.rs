//! Markdown for the summary page of a CI step.

mod against;
mod exploration;
mod queue_table;

use std::{collections::BTreeSet, fmt::Write};

use ferret_record::Passage;

pub use self::exploration::{render_exploration_markdown, render_exploration_summary, render_gate_summary};
use ferret_record::{RunResult, ScenarioWarning};

use crate::{
    GateChange, GateRecord, InvariantVerdict, SkippedRuns, Verdict,
    escape::{clip, markdown, markdown_code, markdown_code_block, markdown_output},
    finding,
    gate_headline::{gate_headline, is_accepted_bug},
    quantity::{count, instant, seconds},
    queue_table::QueueTable,
    scope::scope,
    title::Titles,
};

/// The size limit of a summary. CI systems reject step summaries above 1 MiB.
pub const MARKDOWN_BYTES_MAX: usize = 1_000_000;

/// The size limit of the run table, which leaves space for the details of failures.
const TABLE_BYTES_MAX: usize = 400_000;

/// Space reserved for the notes about omitted content.
const NOTES_BYTES: usize = 1_000;

/// The limit for the list of warnings.
const WARNINGS_BYTES_MAX: usize = 50_000;

/// The length limit of one text in a run's row or details.
const TEXT_CHARACTERS_MAX: usize = 2_000;

/// The row limit of the gate tables and of the table of skipped runs.
const ROWS_MAX: usize = 50;
/// The length limit of a cell in the gate tables, which leaves space for the runs.
const CELL_CHARACTERS_MAX: usize = 300;

/// The maximum number of events shown per witness.
const WITNESS_EVENTS_MAX: usize = 40;

/// Renders runs as Markdown: the sweep's `verdict`, a table of runs with failures first, the skipped runs, the
/// warnings, and the details of each failure.
///
/// The result never exceeds [`MARKDOWN_BYTES_MAX`] bytes. Notes give the number of omitted items.
pub fn render_markdown(runs: &[RunResult], unmade: &SkippedRuns, verdict: Verdict) -> String {
    render(runs, unmade, verdict, String::new(), &|_| true)
}

fn gate_summary(gate: &GateRecord, runs: &[RunResult], queues: Option<&QueueTable>) -> String {
    let runs = Vec::from_iter(runs);
    let total = gate.checks.len();
    let tally = match gate.checks.iter().filter(|check| check.verdict != Verdict::Pass).count() {
        0 => format!("{total} of {}", crate::quantity::plural(total, "check")),
        failed => format!("{failed} of {} failed", crate::quantity::plural(total, "check")),
    };
    let detail =
        gate_headline(gate, &runs, queues).map_or(format!(" ({tally})"), |damage| format!(": {}", text(&damage)));
    let mut out = format!("## {} Gate {}: {}{detail}\n\n", symbol(gate.verdict), cell(&gate.name), gate.verdict.word());
    out.extend(scope(&runs).map(|scope| format!("{}\n\n", text(&scope))));

    let change = |it: &GateChange| format!("{}{}.", if it.is_regression { "❌ " } else { "" }, it.text);
    out += &bullets("What has changed", &Vec::from_iter(gate.changes.iter().map(change)));
    if let Some(upgrade) = queues.and_then(|table| table.upgrade.as_ref()) {
        let entries = upgrade.entries().map(|(label, text)| format!("{label}: {text}."));
        out += &bullets(&upgrade.title(), &Vec::from_iter(entries));
    }

    let advice = queues.iter().flat_map(|table| table.joined_advice());
    let mut steps: Vec<String> = advice.map(|it| [vec![it.text], it.caveats].concat().join(" ")).collect();
    steps.extend(queues.iter().flat_map(|table| table.advice_summary()).chain(gate.next_steps.iter().cloned()));
    out += &bullets("What to do", &steps);
    out.extend(queues.map(queue_table::render));

    out.push_str("| | Check | Verdict | Finding |\n|---|---|---|---|\n");
    for check in gate.checks.iter().take(ROWS_MAX) {
        let replay = check.replay.as_ref().map(|replay| format!(" {}", code(replay))).unwrap_or_default();
        let name = cell(&check.name);
        let (symbol, word) =
            if is_accepted_bug(check) { ("⚠️", "Accepted") } else { (symbol(check.verdict), check.verdict.word()) };
        let _ = writeln!(out, "| {symbol} | {name} | {word} | {}{replay} |", cell(&check.finding));
    }
    note_omitted(&mut out, gate.checks.len(), "checks", "gate.json");
    let moves = gate.significant_moves();
    if !moves.is_empty() {
        out.push_str(
            "\n| | Scenario | Metric | Baseline | Now | Change | Confidence | Seeds |\n\
             |---|---|---|--:|--:|--:|--:|--:|\n",
        );
    }
    for entry in moves.iter().take(ROWS_MAX) {
        let change = entry.change_percent.map_or("new".to_owned(), |change| format!("{change:+.1} %"));
        let _ = writeln!(
            out,
            "| {} | {} | {} | {} | {} | {change} | {:.1} % | {} → {} |",
            if entry.regression { "❌" } else { "" },
            cell(&entry.scenario),
            cell(&entry.metric),
            cell(&entry.was_text),
            cell(&entry.now_text),
            (entry.sure_percent * 10.0).floor() / 10.0,
            entry.baseline_seeds,
            entry.seeds
        );
    }
    note_omitted(&mut out, moves.len(), "changes", "gate.json");
    out.push('\n');
    out
}

/// Returns a list with its title, or nothing if it has no items.
fn bullets(title: &str, items: &[String]) -> String {
    if items.is_empty() {
        return String::new();
    }

    let mut out = format!("**{}**\n\n", cell(title));
    out.extend(items.iter().take(ROWS_MAX).map(|item| format!("- {}\n", text(item))));
    note_omitted(&mut out, items.len(), "entries", "gate.json");
    out + "\n"
}

fn note_omitted(out: &mut String, rows: usize, what: &str, file: &str) {
    if let Some(more) = rows.checked_sub(ROWS_MAX).filter(|more| *more > 0) {
        let _ = write!(out, "\n_{} more {what} are not shown here; {file} has them._\n", count(more as u64));
    }
}

/// Lists the skipped seeds by scenario.
fn not_run(unmade: &SkippedRuns, titles: &Titles<'_>) -> String {
    let mut scenarios: Vec<(&str, &str, BTreeSet<u64>)> = Vec::new();
    for run in &unmade.runs {
        match scenarios.iter_mut().find(|entry| (entry.0, entry.1) == (run.scenario.as_str(), run.path.as_str())) {
            Some(entry) => drop(entry.2.insert(run.seed)),
            None => scenarios.push((&run.scenario, &run.path, BTreeSet::from_iter([run.seed]))),
        }
    }
    let mut out = String::new();
    if !scenarios.is_empty() {
        let runs = match unmade.runs.len() as u64 {
            1 => "1 run".to_owned(),
            many => format!("{} runs", count(many)),
        };
        let _ = write!(out, "\n### ⚠️ {runs} skipped: {}\n\n| Scenario | Seeds |\n|---|---|\n", cell(&unmade.why));
    }
    for (name, path, seeds) in scenarios.iter().take(ROWS_MAX) {
        let _ = writeln!(out, "| {} | {} |", cell(&titles.of(name, path)), cell(&ranges(seeds)));
    }
    note_omitted(&mut out, scenarios.len(), "scenarios", "junit.xml");
    out
}

/// Lists each warning once per scenario.
fn warnings<'a>(runs: impl Iterator<Item = &'a RunResult>, titles: &Titles<'_>) -> String {
    let warnings = ScenarioWarning::all(runs);
    if warnings.is_empty() {
        return String::new();
    }
    let items = warnings.iter().map(|warning| {
        let scenario = titles.of(&warning.run.scenario.name, &warning.run.scenario.path);
        format!(
            "- **{}**, {}: {}\n",
            cell(&scenario),
            cell(&warning.title()),
            explained(&warning.result.warning_text())
        )
    });
    let mut out = "\n### ⚠️ Warnings\n\n".to_owned();
    let omitted = push_while(&mut out, items, WARNINGS_BYTES_MAX);
    if omitted > 0 {
        let _ = write!(out, "\n_{} more warnings are in the HTML report._\n", count(omitted as u64));
    }
    out
}

/// Formats seeds as ranges: `1, 4 to 50`.
fn ranges(seeds: &BTreeSet<u64>) -> String {
    let mut ranges: Vec<(u64, u64)> = Vec::new();
    for seed in seeds {
        match ranges.last_mut() {
            Some((_, last)) if last.checked_add(1) == Some(*seed) => *last = *seed,
            _ => ranges.push((*seed, *seed)),
        }
    }
    let labels = ranges.iter().map(|(from, to)| if from == to { from.to_string() } else { format!("{from} to {to}") });
    labels.collect::<Vec<_>>().join(", ")
}

fn render(
    runs: &[RunResult],
    unmade: &SkippedRuns,
    verdict: Verdict,
    prefix: String,
    lists_warnings_of: &dyn Fn(&RunResult) -> bool,
) -> String {
    let titles = Titles::new(runs, unmade);
    let all: Vec<&RunResult> = runs.iter().collect();
    // A gate or an exploration names its broker in `prefix`.
    let scope = if prefix.is_empty() { scope(&all) } else { None };
    let mut out = prefix;
    // A sweep without runs must not get the symbol of a pass.
    let shown = if runs.is_empty() { verdict.max(Verdict::Vacuous) } else { verdict };
    let _ = write!(out, "## {} {}\n\n", symbol(shown), markdown(&finding::overall(&all, unmade, verdict)));
    let (failed, passed): (Vec<&RunResult>, Vec<&RunResult>) =
        runs.iter().partition(|run| run.verdict() != Verdict::Pass);

    if let Some(account) = crate::account::account_summary(&all) {
        let _ = write!(out, "{}.\n\n", text(&account));
    }
    if let Some(scope) = scope {
        let _ = write!(out, "{}\n\n", text(&scope));
    }
    if !runs.is_empty() {
        out.push_str("| | Scenario | Seed | Finding | Messages | Simulated | Wall | Trace |\n");
        out.push_str("|---|---|--:|---|--:|--:|--:|---|\n");
    }
    let rows = failed.iter().chain(&passed).map(|run| row(run, &titles));
    let omitted = push_while(&mut out, rows, TABLE_BYTES_MAX);
    if omitted > 0 {
        let _ = write!(out, "\n_{} more runs are not shown here: the table is full._\n", count(omitted as u64));
    }
    out.push_str(&not_run(unmade, &titles));
    out.push_str(&warnings(runs.iter().filter(|run| lists_warnings_of(run)), &titles));
    let omitted =
        push_while(&mut out, failed.iter().map(|run| details(run, &titles)), MARKDOWN_BYTES_MAX - NOTES_BYTES);
    if omitted > 0 {
        let _ = write!(
            out,
            "\n_The details of {} more failed runs are not shown here: the summary is full. The HTML report has them._\n",
            count(omitted as u64)
        );
    }
    out
}

/// Appends parts as long as `out` stays within `limit`; returns how many were left out.
fn push_while(out: &mut String, parts: impl Iterator<Item = String>, limit: usize) -> usize {
    let mut omitted = 0;
    for part in parts {
        if omitted == 0 && out.len() + part.len() <= limit {
            out.push_str(&part);
        } else {
            omitted += 1;
        }
    }
    omitted
}

fn row(run: &RunResult, titles: &Titles<'_>) -> String {
    let title = titles.of(&run.scenario.name, &run.scenario.path);
    let name = match &run.sabotage {
        Some(sabotage) => format!("{title} (sabotage: {sabotage})"),
        None => title,
    };
    format!(
        "| {} | {} | {} | {}: {} | {} | {} | {} | `{}` |\n",
        symbol(run.verdict()),
        text(&name),
        run.seed,
        run.verdict().word(),
        text(&finding::headline(run)),
        count(run.messages.published),
        seconds(run.virtual_seconds),
        seconds(run.wall_seconds),
        clip(&run.trace_hash, 32).chars().filter(char::is_ascii_alphanumeric).collect::<String>()
    )
}

fn details(run: &RunResult, titles: &Titles<'_>) -> String {
    let mut out = format!(
        "\n### {} {}, seed {}: {}\n\n",
        symbol(run.verdict()),
        text(&titles.of(&run.scenario.name, &run.scenario.path)),
        run.seed,
        text(&finding::headline(run))
    );
    for reason in finding::brief_reasons(run).iter().take(10) {
        let _ = writeln!(out, "- {}", text(reason));
    }
    let _ =
        write!(out, "\n{}:\n\n{}", run.replay_label(), markdown_code_block(&clip(&run.replay, TEXT_CHARACTERS_MAX)));
    for invariant in finding::by_severity(&run.invariants).into_iter().take(30) {
        if matches!(invariant.verdict(), InvariantVerdict::Holds | InvariantVerdict::Vacuous) {
            continue;
        }
        let _ = write!(out, "\n**{}** {}", text(&invariant.name), invariant.verdict().word());
        if let Some(explanation) = &invariant.details() {
            let _ = write!(out, ": {}", explained(explanation));
        }
        out.push('\n');
        if invariant.shown_witness().is_empty() {
            continue;
        }
        out.push_str("\n| At | Who | What |\n|--:|---|---|\n");
        for event in invariant.witness.iter().take(WITNESS_EVENTS_MAX) {
            let _ = writeln!(out, "| {} | {} | {} |", instant(event.at_ns), text(&event.who), text(&event.what));
        }
        if let Some(more) = invariant.witness.len().checked_sub(WITNESS_EVENTS_MAX).filter(|more| *more > 0) {
            let _ = write!(out, "\n_{more} more events are in the HTML report._\n");
        }
    }
    let missed: Vec<_> = run.faults.iter().filter(|fault| !fault.bit).take(30).collect();
    if !missed.is_empty() {
        out.push_str("\nFaults without effect:\n\n");
        for fault in missed {
            let allowed = if fault.may_miss { " (allowed to miss)" } else { "" };
            let line = fault.written_at().map_or_else(String::new, |line| format!(", line {line}"));
            let _ = writeln!(out, "- step {}{line}: {}{allowed}", fault.step, text(&fault.description));
        }
    }
    out
}

/// Formats an explanation. The output that it quotes becomes a code block, so a line break must follow.
fn explained(passage: &Passage) -> String {
    let passage = passage.clone().shortened(TEXT_CHARACTERS_MAX);
    let lead = text(&passage.lead());
    if passage.output.lines.is_empty() {
        return lead;
    }

    let lines: Vec<String> = passage.output.lines.iter().map(|line| clip(line, TEXT_CHARACTERS_MAX)).collect();
    format!("{lead}\n\n{}", markdown_output(&Vec::from_iter(lines.iter().map(String::as_str))))
}

fn text(text: &str) -> String {
    markdown(&clip(text, TEXT_CHARACTERS_MAX))
}

fn cell(text: &str) -> String {
    markdown(&clip(text, CELL_CHARACTERS_MAX))
}

fn code(text: &str) -> String {
    markdown_code(&clip(text, CELL_CHARACTERS_MAX))
}

fn symbol(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Pass => "✅",
        Verdict::Violated | Verdict::NotDeterministic | Verdict::Internal | Verdict::Regression => "❌",
        Verdict::Vacuous | Verdict::Threshold | Verdict::Incomplete | Verdict::Undecided => "⚠️",
    }
}
