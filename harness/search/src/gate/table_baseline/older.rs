//! Reads the table of a baseline in format 2: one entry for each queue, failure and seed, and no configuration.

use std::collections::BTreeMap;

use ferret_reports::{Downtime, QueueCell, Verdict};
use ferret_scenario::failures::TAG;

use super::{StoredCell, StoredRow, StoredTable};
use crate::gate::{
    baseline::BaselineRun,
    queue_table::{without_runs, worse},
};

impl StoredTable {
    /// Moves the entries of the table out of `runs`. Returns `None` if it has none.
    pub(crate) fn take_from(runs: &mut Vec<BaselineRun>) -> Option<Self> {
        let mut cells: BTreeMap<String, BTreeMap<String, Vec<QueueCell>>> = BTreeMap::new();
        for run in runs.extract_if(.., |run| run.text_hash == TAG && split_name(&run.scenario).is_some()) {
            let (queue, failure) = split_name(&run.scenario)?;
            cells.entry(queue.to_owned()).or_default().entry(failure.to_owned()).or_default().push(cell_of(&run));
        }

        let stored = |(failure, seeds): (String, Vec<QueueCell>)| {
            let cell = seeds.into_iter().reduce(worse)?;
            Some((failure, StoredCell { word: cell.word().to_owned(), cell }))
        };
        let row = |(queue, cells): (String, BTreeMap<_, _>)| StoredRow {
            queues: vec![queue],
            inputs_hash: String::new(),
            cells: cells.into_iter().filter_map(stored).collect(),
        };
        (!cells.is_empty()).then(|| Self { configuration: None, rows: cells.into_iter().map(row).collect() })
    }
}

/// Reads a name such as `queue orders in kill`. The name of a failure has no space.
fn split_name(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix("queue ")?.rsplit_once(" in ")
}

fn cell_of(run: &BaselineRun) -> QueueCell {
    let count = |name: &str| run.metrics.get(name).copied().unwrap_or(0);
    let time =
        |name: &str| run.metrics.get(name).map(|length| Downtime { outlasts_failure: false, length_ns: *length });
    QueueCell {
        verdict: if count("messages.lost") > 0 { Verdict::Violated } else { Verdict::Pass },
        seeds: 1,
        lost: count("messages.lost"),
        dropped: count("messages.dropped"),
        // Ferret 0.1.2 stored no counts.
        unchecked: u64::from(!run.metrics.contains_key("messages.dropped")),
        repeated: count("messages.repeated"),
        reordered: count("messages.reordered"),
        publish_outage: time("publish-outage.max"),
        delivery_outage: time("delivery-outage.max"),
        problem: None,
        ..without_runs()
    }
}
