//! The gate's check of its table, and the entries of a gate policy that accept a failed cell.

use std::collections::BTreeMap;

use ferret_record::counted;
use ferret_reports::{GateCheck, QueueCell, QueueTable, Verdict, queue_names};
use ferret_scenario::failures::{self, FailurePlan};
use serde_json::json;

/// Says which queues were tested. It fails if a cell has a violation or no result, if a run had another failure, or if
/// a durable queue has no row.
pub fn check_queue_table(table: &QueueTable, line: u32) -> GateCheck {
    let tested: usize = table.rows.iter().map(|row| row.queues.len()).sum();
    let all = tested + table.untested.iter().map(|it| it.queues.len()).sum::<usize>();
    let verb = if tested == 1 { "is" } else { "are" };
    let rows = counted(table.rows.len() as u64, "row");
    let mut finding = format!("{tested} of {} {verb} in the table, as {rows}", counted(all as u64, "queue"));
    for untested in &table.untested {
        finding += &format!("; not tested: {} ({})", queue_names(&untested.queues), untested.reason);
    }

    let cells = || table.rows.iter().flat_map(|row| &row.cells);
    // The check of a threshold reports the cells that have runs.
    let counts = |cell: &&QueueCell| cell.verdict != Verdict::Threshold || cell.is_kept;
    let with =
        |verdict| cells().filter(counts).filter(|cell| cell.verdict == verdict).rev().max_by_key(|cell| cell.lost);
    let failed = [Verdict::Violated, Verdict::Vacuous, Verdict::Undecided, Verdict::Incomplete, Verdict::Threshold]
        .into_iter()
        .find_map(with);
    let problem = table.worst_damage(Verdict::Violated).into_iter().next().or_else(|| failed?.problem.clone());
    finding.extend(problem.map(|problem| format!("; {problem}")));

    let mut verdict = failed.map_or(Verdict::Pass, |cell| cell.verdict);
    if let Some(line) = line_for_untested(table) {
        verdict = verdict.max(Verdict::Vacuous);
        finding += &format!("; to accept what was not tested, write `{line}` under `[expect]` of a gate policy");
    }
    GateCheck {
        name: "queues".to_owned(),
        verdict,
        finding,
        line,
        replay: failed.and_then(|cell| Some(cell.worst_run.as_ref()?.replay.clone())),
    }
}

/// Returns the entry of a gate policy that accepts the queues without a row, and the cells without a run.
fn line_for_untested(table: &QueueTable) -> Option<String> {
    let entry = |queues: &[String], failure: &str| entry(queues, &[failure]);

    let without_row: Vec<String> = table.untested.iter().flat_map(|it| it.unaccepted.clone()).collect();
    let mut entries = Vec::from_iter((!without_row.is_empty()).then(|| entry(&without_row, failures::UNTESTED)));
    for row in &table.rows {
        let cells = row.cells.iter().zip(&table.failures).filter(|(cell, _)| cell.is_untested && !cell.is_accepted);
        entries.extend(cells.map(|(_, failure)| entry(&row.queues, &failure.name)));
    }
    (!entries.is_empty()).then(|| format!("accept-cells = [{}]", entries.join(", ")))
}

/// Returns the entry of a gate policy that accepts the cells with a loss.
pub fn line_for_losses(table: &QueueTable, plan: &FailurePlan) -> Option<String> {
    let mut by_failures: BTreeMap<Vec<&str>, Vec<String>> = BTreeMap::new();
    for row in &table.rows {
        let cells = row.cells.iter().zip(&table.failures).filter(|(cell, _)| cell.word() == "loses");
        let failures: Vec<&str> = cells.map(|(_, failure)| failure.name.as_str()).collect();
        let class = plan.classes.iter().find(|class| class.members[0] == row.queues[0]);
        if let Some(class) = class.filter(|_| !failures.is_empty()) {
            by_failures.entry(failures).or_default().extend(class.names.iter().cloned());
        }
    }

    let entries: Vec<String> = by_failures.iter().map(|(failures, queues)| entry(queues, failures)).collect();
    (!entries.is_empty()).then(|| format!("accept-cells = [{}]", entries.join(", ")))
}

fn entry(queues: &[String], failures: &[&str]) -> String {
    let list = |names: Vec<serde_json::Value>| Vec::from_iter(names.iter().map(ToString::to_string)).join(", ");
    let queues = list(queues.iter().map(|name| json!(name)).collect());
    format!("{{ queues = [{queues}], failures = [{}] }}", list(failures.iter().map(|name| json!(name)).collect()))
}
