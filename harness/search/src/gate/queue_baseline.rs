//! The entries of a baseline for the table of queues and failures.
//!
//! Each queue has separate entries, with the figures of its row's tested queue. A queue is therefore compared
//! with itself, even if a change of the definitions has moved it to another row.

use std::collections::{BTreeMap, BTreeSet};

use ferret_record::RunResult;
use ferret_reports::{QueueRow, QueueTable};
use ferret_scenario::{Metric, failures::TAG};

use super::{
    baseline::{BaselineRun, CELL_COUNTS, Metrics},
    queue_table::RowFigures,
};

/// Returns an entry for each queue, failure and seed.
pub fn measure_cells(table: &QueueTable, records: &[RunResult]) -> Vec<BaselineRun> {
    let mut runs = Vec::new();
    for row in &table.rows {
        for (cell, failure) in row.cells.iter().zip(&table.failures) {
            let Some(worst) = &cell.worst_run else { continue };
            for record in records.iter().filter(|record| record.scenario.name == worst.scenario) {
                let Some(metrics) = metrics(record, row) else { continue };
                runs.extend(row.queues.iter().map(|queue| BaselineRun {
                    scenario: entry_name(queue, &failure.name),
                    text_hash: TAG.to_owned(),
                    seed: record.seed,
                    metrics: metrics.clone(),
                }));
            }
        }
    }
    runs
}

/// Returns the name of the scenario whose runs give the entry `name`.
pub fn scenario_of_entry<'a>(table: &'a QueueTable, name: &str) -> Option<&'a str> {
    let (queue, failure) = split_entry_name(name)?;
    let row = table.rows.iter().find(|row| row.queues.iter().any(|other| other == queue))?;
    let column = table.failures.iter().position(|other| other.name == failure)?;
    Some(&row.cells[column].worst_run.as_ref()?.scenario)
}

/// The name is a stored key.
fn entry_name(queue: &str, failure: &str) -> String {
    format!("queue {queue} in {failure}")
}

/// The name of a failure has no space.
fn split_entry_name(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix("queue ")?.rsplit_once(" in ")
}

fn metrics(record: &RunResult, row: &QueueRow) -> Option<Metrics> {
    let figures = RowFigures::new(record, &row.tested, row.copy.as_deref());
    let of_queue = figures.of_queue?;
    if figures.unchecked > 0 {
        // Its counts are too low, and would pass for an improvement.
        return None;
    }

    let counts = [figures.lost, figures.dropped, of_queue.repeated, of_queue.reordered];
    let mut metrics: Metrics = CELL_COUNTS.into_iter().map(str::to_owned).zip(counts).collect::<BTreeMap<_, _>>();

    let outages =
        [(Metric::PublishOutageMax, of_queue.publish_outage), (Metric::DeliveryOutageMax, figures.delivery_outage)];
    for (metric, outage) in outages {
        metrics.extend(outage.map(|outage| (metric.name().to_owned(), outage.length_ns)));
    }
    Some(metrics)
}

/// Removes the entries of the queues that were added to the definitions or removed from them, and returns their names.
/// Any other entry that one side lacks stays, so that the comparison reports it.
///
/// Of the queues with the same figures in one failure on each side, only the first is kept.
pub(super) fn pair(
    table: Option<&QueueTable>,
    before: &mut Vec<BaselineRun>,
    now: &mut Vec<BaselineRun>,
) -> Vec<String> {
    let old = by_name(before);
    let new = by_name(now);
    let old_queues: BTreeSet<&str> = old.keys().filter_map(|name| Some(split_entry_name(name)?.0)).collect();
    let tested = table.iter().flat_map(|table| &table.rows).flat_map(|row| &row.queues);
    let untested = table.iter().flat_map(|table| &table.untested).flat_map(|untested| &untested.queues);
    let new_queues: BTreeSet<&str> = tested.chain(untested).map(String::as_str).collect();

    let mut comparisons = BTreeSet::new();
    let mut kept = BTreeSet::new();
    let mut unpaired = Vec::new();
    for name in old.keys().chain(new.keys()).copied().collect::<BTreeSet<_>>() {
        let (queue, failure) = split_entry_name(name).unwrap_or((name, ""));
        if !old_queues.contains(queue) || !new_queues.contains(queue) {
            unpaired.push(name.to_owned());
        } else if comparisons.insert((failure, old.get(name), new.get(name))) {
            kept.insert(name.to_owned());
        }
    }

    for runs in [before, now] {
        runs.retain(|run| run.text_hash != TAG || kept.contains(&run.scenario));
    }
    unpaired
}

fn by_name(runs: &[BaselineRun]) -> BTreeMap<&str, BTreeMap<u64, &Metrics>> {
    let mut entries: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for run in runs.iter().filter(|run| run.text_hash == TAG) {
        entries.entry(run.scenario.as_str()).or_default().insert(run.seed, &run.metrics);
    }
    entries
}
