//! The entries of a baseline for the table of queues and failures.
//!
//! Each queue has separate entries, with the times of its row's tested queue. A queue is therefore compared
//! with itself, even if a change of the definitions has moved it to another row.

use std::collections::{BTreeMap, BTreeSet};

use ferret_model::{Metric, failures::TAG};
use ferret_record::RunRecord;
use ferret_reports::internal::QueueTable;
use warren_collections::{CollectTree, map_of};

use super::{
    baseline::{BaselineRun, Metrics},
    queue_table::delivery_outage,
};

/// Returns an entry for each queue, failure and seed.
pub(super) fn measure(table: &QueueTable, records: &[RunRecord]) -> Vec<BaselineRun> {
    let mut runs = Vec::new();
    for row in &table.rows {
        for (cell, failure) in row.cells.iter().zip(&table.failures) {
            let Some(worst) = &cell.worst_run else { continue };
            for record in records.iter().filter(|record| record.scenario.name == worst.scenario) {
                let Some(metrics) = outages(record, &row.tested) else { continue };
                runs.extend(row.queues.iter().map(|queue| BaselineRun {
                    scenario: format!("queue {queue} in {}", failure.name),
                    text_hash: TAG.to_owned(),
                    seed: record.seed,
                    metrics: metrics.clone(),
                }));
            }
        }
    }
    runs
}

fn outages(record: &RunRecord, queue: &str) -> Option<Metrics> {
    let figures = record.figures.as_ref()?.queues.iter().find(|figures| figures.queue == queue)?;
    let mut metrics = map_of([(Metric::PublishOutageMax.name().to_owned(), figures.publish_outage?.length_ns)]);
    if let Some(outage) = delivery_outage(record, queue) {
        metrics.insert(Metric::DeliveryOutageMax.name().to_owned(), outage.length_ns);
    }
    Some(metrics)
}

/// Keeps only the queues that both sides have, and only one of those with the same times on each side. Returns the
/// names of the entries that one side lacks.
pub(super) fn pair(before: &mut Vec<BaselineRun>, now: &mut Vec<BaselineRun>) -> Vec<String> {
    let old = by_name(before);
    let new = by_name(now);

    let mut comparisons = BTreeSet::new();
    let mut kept = BTreeSet::new();
    let mut unpaired = Vec::new();
    for name in old.keys().chain(new.keys()).copied().collect_set() {
        match old.get(name).zip(new.get(name)) {
            Some(sides) => {
                if comparisons.insert(sides) {
                    kept.insert(name.to_owned());
                }
            }
            None => unpaired.push(name.to_owned()),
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
