//! Finds the cells that look worse than the baseline's, and decides whether timing alone explains that.
//!
//! Some damage needs a narrow timing, so a cell can be `ok` in three runs and `drops` in the fourth. A *control* runs
//! the baseline's settings with the present build and seeds. If it has the symptom too, the settings are not the cause.
//! Otherwise the cell has regressed, once it is unlikely that chance has put every such run on the new side. For
//! example, the new settings drop messages in 3 of 3 runs, the baseline in 0 of 3 and the control in 0 of 3. That
//! happens by chance once in 84 times.

use std::collections::BTreeMap;

use ferret_record::counted;
use ferret_reports::{Downtime, GateChange, QueueCell, Verdict};
use ferret_scenario::{Metric, failures::FailurePlan};

use super::{CurrentTable, StoredRow, StoredTable, TableComparison};
use crate::gate::{
    Tolerance,
    queue_table::{cells_by_seed, subjects},
};

/// A run's times are accurate to about a second, so a smaller difference than this does not matter.
const OUTAGE_SLACK_NS: u64 = 2_000_000_000;
/// The highest probability of a false alarm for one suspect. Most cells never become one.
const CHANCE_MAX: f64 = 0.02;
/// The number of runs that one round adds to a side.
const ROUND_RUNS: u64 = 3;
/// A symptom that is still not significant after this many runs is too rare to tell from the baseline.
const RUNS_MAX: u64 = 12;

/// Makes further runs of one row in one failure. Each method returns a cell for each run, or `None` if it cannot.
pub trait CellRuns {
    /// Runs the present settings, with the `count` seeds that follow the first `skipped`.
    fn current(&mut self, class: usize, failure: &str, skipped: u64, count: u64) -> Option<Vec<QueueCell>>;

    /// Runs the baseline's settings of the queue with this label there.
    fn control(&mut self, queue: &str, failure: &str, skipped: u64, count: u64) -> Option<Vec<QueueCell>>;
}

/// For a comparison that has only the existing runs.
pub struct NoCellRuns;

impl CellRuns for NoCellRuns {
    fn current(&mut self, _: usize, _: &str, _: u64, _: u64) -> Option<Vec<QueueCell>> {
        None
    }

    fn control(&mut self, _: &str, _: &str, _: u64, _: u64) -> Option<Vec<QueueCell>> {
        None
    }
}

/// A way in which a cell can be worse. The most serious one is first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Symptom {
    Loses,
    Drops,
    Refuses,
    Stops,
    Stalls,
    Slower { is_of_publishers: bool, limit_ns: u64 },
}

struct Suspect<'a> {
    symptom: Symptom,
    row: usize,
    column: usize,
    /// The labels of the row's queues that had the cell `before`.
    queues: Vec<String>,
    /// The label of the first of them in the baseline.
    earlier_queue: &'a str,
    before: &'a QueueCell,
}

#[derive(Debug, PartialEq, Eq)]
enum Decision {
    /// The sentence has the evidence.
    Regression(String),
    Timing,
    Open,
}

pub(super) fn compare_cells(
    stored: &StoredTable,
    current: CurrentTable<'_>,
    tolerance: &Tolerance,
    runs: &mut dyn CellRuns,
    comparison: &mut TableComparison,
) {
    let mut suspects = find_suspects(stored, &current, tolerance, &mut comparison.changes);
    suspects.sort_by_key(|suspect| suspect.symptom);

    let version = |configuration: &ferret_scenario::failures::Configuration| configuration.answers.version.clone();
    let versions =
        stored.configuration.as_ref().map(version).zip(current.plan.map(|plan| version(&plan.configuration)));
    let mut trials = Trials {
        runs,
        has_control: stored.configuration.is_some(),
        is_same_broker: versions.is_some_and(|(before, now)| before == now),
        current: BTreeMap::new(),
        controls: BTreeMap::new(),
    };

    let CurrentTable { plan, table, records } = current;
    let mut unverified: BTreeMap<(Vec<String>, &str), Vec<&str>> = BTreeMap::new();
    for suspect in &suspects {
        let failure = table.failures[suspect.column].name.as_str();
        let has_failed = table.rows.iter().flat_map(|row| &row.cells).any(|cell| cell.verdict >= Verdict::Violated);
        let row = &mut table.rows[suspect.row];
        let cell = &mut row.cells[suspect.column];

        // Further runs cannot make the verdict worse.
        if has_failed || comparison.verdict() >= Verdict::Regression {
            unverified.entry((suspect.queues.clone(), suspect.symptom.predicate())).or_default().push(failure);
            continue;
        }

        let class = plan.and_then(|plan| plan.classes.iter().position(|it| it.members.contains(&row.queues[0])));
        let made =
            plan.zip(class).map(|(plan, class)| cells_by_seed(plan, class, failure, records)).unwrap_or_default();
        trials.current.entry((suspect.row, suspect.column)).or_insert(made);

        let statement = format!("{} now {} in {failure}", subjects(&quoted(&suspect.queues)), suspect.describe(cell));
        match trials.decide(suspect, class, failure) {
            Decision::Regression(evidence) => {
                cell.is_worse = true;
                comparison.changes.push(GateChange { text: format!("{statement}: {evidence}"), is_regression: true });
            }
            Decision::Timing => {}
            Decision::Open => comparison.doubts.push(format!("{statement}, and too few runs rule out timing")),
        }

        let further = &trials.current[&(suspect.row, suspect.column)];
        if let Some(failed) = further.iter().find(|cell| cell.verdict == Verdict::Violated) {
            let text = format!("a further run of `{}` in {failure} has the result `{}`", row.queues[0], failed.word());
            comparison.violation =
                Some((text, failed.worst_run.as_ref().map(|it| it.replay.clone()).unwrap_or_default()));
        }
    }

    for ((queues, predicate), mut failures) in unverified {
        failures.dedup();
        let text = format!("{} now {predicate} in {}", subjects(&quoted(&queues)), failures.join(", "));
        comparison.changes.push(GateChange { text, is_regression: false });
    }
}

/// Also adds a change for the queues with better words.
fn find_suspects<'a>(
    stored: &'a StoredTable,
    current: &CurrentTable<'_>,
    tolerance: &Tolerance,
    changes: &mut Vec<GateChange>,
) -> Vec<Suspect<'a>> {
    let earlier = earlier_rows(stored, current.plan);
    let has_words = stored.configuration.is_some();

    let mut suspects = Vec::new();
    for (index, row) in current.table.rows.iter().enumerate() {
        let mut by_earlier_row: BTreeMap<usize, (&str, Vec<String>)> = BTreeMap::new();
        for (queue, (position, label)) in row.queues.iter().filter_map(|queue| Some((queue, earlier.get(queue)?))) {
            by_earlier_row.entry(*position).or_insert((label, Vec::new())).1.push(queue.clone());
        }

        for (position, (earlier_queue, queues)) in by_earlier_row {
            // With the same inputs, only the seeds differ.
            let StoredRow { inputs_hash, cells, .. } = &stored.rows[position];
            if !inputs_hash.is_empty() && *inputs_hash == row.inputs_hash {
                continue;
            }

            let mut improved = Vec::new();
            for (column, (now, failure)) in row.cells.iter().zip(&current.table.failures).enumerate() {
                let Some(before) = cells.get(&failure.name).map(|it| &it.cell).filter(|it| it.seeds > 0) else {
                    continue;
                };
                if now.word() == "ok" && !matches!(before.word(), "ok" | "accepted") {
                    improved.push(failure.name.as_str());
                }
                for symptom in Symptom::new_in(now, before, has_words, tolerance) {
                    suspects.push(Suspect {
                        symptom,
                        row: index,
                        column,
                        queues: queues.clone(),
                        earlier_queue,
                        before,
                    });
                }
            }

            if !improved.is_empty() {
                let text = format!("{} is now ok in {}", subjects(&quoted(&queues)), improved.join(", "));
                changes.push(GateChange { text, is_regression: false });
            }
        }
    }
    suspects
}

/// Returns the index of the stored row and the earlier label of each queue, by its present label.
///
/// A label gets its virtual host once the definitions have a second one.
fn earlier_rows<'a>(stored: &'a StoredTable, plan: Option<&FailurePlan>) -> BTreeMap<String, (usize, &'a str)> {
    let before = stored.configuration.as_ref().and_then(|it| it.queues_by_label().ok()).unwrap_or_default();
    let now = plan.and_then(|plan| plan.configuration.queues_by_label().ok()).unwrap_or_default();
    let label_by_queue: BTreeMap<_, _> = now.iter().map(|(label, queue)| (queue, label)).collect();

    let mut rows = BTreeMap::new();
    for (index, row) in stored.rows.iter().enumerate() {
        for label in &row.queues {
            let present = before.get(label).and_then(|queue| label_by_queue.get(queue).copied()).unwrap_or(label);
            rows.insert(present.clone(), (index, label.as_str()));
        }
    }
    rows
}

fn quoted(queues: &[String]) -> Vec<String> {
    queues.iter().map(|queue| format!("`{queue}`")).collect()
}

impl Symptom {
    /// Without `has_words`, the baseline has only counts and times.
    fn new_in(now: &QueueCell, before: &QueueCell, has_words: bool, tolerance: &Tolerance) -> Vec<Self> {
        if now.is_accepted {
            return Vec::new();
        }

        // With unchecked messages, the earlier counts are not known.
        let mut possible = if before.unchecked == 0 { vec![Self::Loses, Self::Drops] } else { Vec::new() };
        if has_words {
            possible.extend([Self::Refuses, Self::Stops, Self::Stalls]);
        }
        for (is_of_publishers, metric) in [(true, Metric::PublishOutageMax), (false, Metric::DeliveryOutageMax)] {
            let Some(earlier) = outage(before, is_of_publishers) else { continue };
            let tolerated = earlier.length_ns as f64 * (1.0 + tolerance.for_metric(metric.name()));
            possible.push(Self::Slower { is_of_publishers, limit_ns: tolerated as u64 + OUTAGE_SLACK_NS });
        }
        possible.retain(|symptom| symptom.is_in(now) && !symptom.is_in(before));

        // The last three describe one outage, and the word `loses` has a drop in it.
        let first_of_outage = possible.iter().position(|symptom| *symptom >= Self::Stops);
        possible.truncate(first_of_outage.map_or(possible.len(), |first| first + 1));
        possible.retain(|symptom| *symptom != Self::Drops || now.lost == 0);
        possible
    }

    /// A worse symptom of the same kind counts too.
    fn is_in(self, cell: &QueueCell) -> bool {
        match self {
            Self::Loses => cell.lost > 0,
            Self::Drops => cell.lost > 0 || cell.dropped > 0,
            Self::Refuses => cell.refused > 0,
            Self::Stops => cell.stops(),
            Self::Stalls => cell.stops() || cell.is_stalled,
            Self::Slower { is_of_publishers, limit_ns } => {
                outage(cell, is_of_publishers).is_some_and(|outage| outage.length_ns > limit_ns)
            }
        }
    }

    fn predicate(self) -> &'static str {
        match self {
            Self::Loses => "loses messages",
            Self::Drops => "drops messages",
            Self::Refuses => "refuses publishes",
            Self::Stops => "stops",
            Self::Stalls => "stalls",
            Self::Slower { .. } => "has a longer outage",
        }
    }
}

fn outage(cell: &QueueCell, is_of_publishers: bool) -> Option<Downtime> {
    if is_of_publishers { cell.publish_outage } else { cell.delivery_outage }
}

impl Suspect<'_> {
    fn describe(&self, now: &QueueCell) -> String {
        let Symptom::Slower { is_of_publishers, .. } = self.symptom else { return self.symptom.predicate().to_owned() };
        let time = |cell| outage(cell, is_of_publishers).map(|outage| outage.to_string()).unwrap_or_default();
        let service = if is_of_publishers { "publishing" } else { "delivery" };
        format!("has {} without {service} (it had {})", time(now), time(self.before))
    }
}

/// The runs of the suspects, with one cell for each.
struct Trials<'a> {
    runs: &'a mut dyn CellRuns,
    has_control: bool,
    /// If RabbitMQ's version has changed, a control with the symptom shows that the version is the cause.
    is_same_broker: bool,
    /// By the row and the column.
    current: BTreeMap<(usize, usize), Vec<QueueCell>>,
    /// By the queue and the column.
    controls: BTreeMap<(String, usize), Vec<QueueCell>>,
}

impl Trials<'_> {
    fn decide(&mut self, suspect: &Suspect<'_>, class: Option<usize>, failure: &str) -> Decision {
        let current = self.current.entry((suspect.row, suspect.column)).or_default();
        let control = self.controls.entry((suspect.earlier_queue.to_owned(), suspect.column)).or_default();
        let hits = |cells: &[QueueCell]| cells.iter().filter(|cell| suspect.symptom.is_in(cell)).count() as u64;

        loop {
            let runs = current.len() as u64;
            let mut can_control = self.has_control;
            if can_control && runs >= ROUND_RUNS && (control.len() as u64) < runs && hits(control) == 0 {
                let skipped = control.len() as u64;
                let more = self.runs.control(suspect.earlier_queue, failure, skipped, runs - skipped);
                can_control = more.is_some();
                control.extend(more.into_iter().flatten());
            }
            if hits(control) > 0 && self.is_same_broker {
                return Decision::Timing;
            }

            let clean_controls = if hits(control) == 0 { control.len() as u64 } else { 0 };
            let clean = suspect.before.seeds + clean_controls;
            if chance(hits(current), runs, clean) <= CHANCE_MAX {
                let shown = format!("{} of {} show that", hits(current), counted(runs, "run"));
                let earlier = if clean_controls > 0 { "with the baseline's settings" } else { "of the baseline" };
                return Decision::Regression(format!("{shown}, and none of {clean} {earlier}"));
            }

            let is_rare = runs >= 2 * ROUND_RUNS && hits(current) * 3 < runs;
            if is_rare || runs >= RUNS_MAX {
                let has_enough_earlier_runs = can_control && clean_controls > 0 || hits(current) < runs;
                return if has_enough_earlier_runs { Decision::Timing } else { Decision::Open };
            }
            match class.and_then(|class| self.runs.current(class, failure, runs, ROUND_RUNS - runs % ROUND_RUNS)) {
                Some(more) if !more.is_empty() => current.extend(more),
                _ => return Decision::Open,
            }
        }
    }
}

/// Returns the probability that all `hits` fall among the new `runs`, and none among the `clean` earlier ones, if both
/// sides are alike. This is Fisher's exact test.
fn chance(hits: u64, runs: u64, clean: u64) -> f64 {
    (0..hits).map(|drawn| (runs - drawn) as f64 / (runs + clean - drawn) as f64).product()
}
