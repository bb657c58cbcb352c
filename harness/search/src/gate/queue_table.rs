//! Builds the table of queues and failures from the runs of a [`FailurePlan`].
//!
//! The counts of lost and dropped messages are those of each run's account.

pub(crate) mod advice;
mod checks;
mod upgrade;

use std::collections::{BTreeMap, BTreeSet};

use ferret_check::Invariant;
use ferret_engine::Measured;
use ferret_record::{
    CLUSTER_STATE, Fate, FaultKind, Finding, InvariantResult, InvariantVerdict, LongestOutage, QueueFigures, Reason,
    RecordedKind, RunResult, Service, counted,
};
use ferret_reports::{
    CellRun, DeadLetterQueue, Downtime, FailureColumn, QueueCell, QueueNote, QueueRow, QueueTable, UntestedQueues,
    Verdict, queue_names,
};
use ferret_scenario::{
    Metric, Scenario, Threshold,
    failures::{self, Failure, FailurePlan, Notice, PlannedScenario, QueueClass},
};

pub(super) use self::advice::cause;
pub use self::{
    checks::{check_queue_table, line_for_losses},
    upgrade::check_upgrade,
};
use super::checks::replay_with_threshold;

const SECOND: u64 = 1_000_000_000;

/// Returns whether the run is one of a [`FailurePlan`].
pub(crate) fn is_planned(record: &RunResult) -> bool {
    record.scenario.tags.iter().any(|tag| tag == failures::TAG)
}

/// `thresholds` are those of the policy.
pub fn queue_table(plan: &FailurePlan, records: &[RunResult], thresholds: &[Threshold]) -> QueueTable {
    let mut by_scenario: BTreeMap<&str, Vec<&RunResult>> = BTreeMap::new();
    for record in records.iter().filter(|record| is_planned(record)) {
        by_scenario.entry(&record.scenario.name).or_default().push(record);
    }

    let mut cells: Vec<Vec<QueueCell>> = Vec::new();
    for class in &plan.classes {
        cells.push(plan.failures.iter().map(|failure| untested(class.accepted.contains(&failure.name()))).collect());
    }
    for scenario in &plan.scenarios {
        scenario.classes.iter().for_each(|class| cells[*class][scenario.failure] = without_runs());
    }
    for (name, runs) in by_scenario {
        let Some(scenario) = plan.scenario_named(name) else { continue };
        let failure = &plan.failures[scenario.failure];
        for &index in &scenario.classes {
            let reader = CellReader::new(plan, &scenario, index, thresholds);
            let mut cell = runs.iter().map(|run| reader.read(run)).reduce(worse).unwrap_or_else(without_runs);
            cell.cause = cause(plan, &plan.classes[index], failure, &cell);
            cells[index][scenario.failure] = cell;
        }
    }

    let mut rows: Vec<QueueRow> =
        plan.classes.iter().zip(cells).map(|(class, cells)| row(plan, class, cells)).collect();
    sort_rows(&mut rows);

    let untested = plan.untested.clone().into_iter();
    let untested = untested.map(|(it, queues)| {
        let unaccepted = queues.iter().filter_map(|label| plan.required.get(label)).cloned().collect();
        UntestedQueues { reason: it.text, queues, are_durable: it.is_durable, unaccepted }
    });
    QueueTable {
        nodes: plan.nodes,
        failures: plan.failures.iter().map(column).collect(),
        rows,
        untested: untested.collect(),
        left_out: plan.left_out.iter().cloned().collect(),
        risks: plan.risks.clone(),
        upgrade: plan.upgrade.as_ref().map(upgrade::report),
        ..QueueTable::default()
    }
}

/// Puts the worst row first.
pub(super) fn sort_rows(rows: &mut [QueueRow]) {
    rows.sort_by_cached_key(|row| {
        let worst = row.cells.iter().map(|cell| (cell.verdict, cell.lost > 0)).max();
        std::cmp::Reverse((worst, row.cells.iter().filter(|cell| cell.stops()).count()))
    });
}

/// Returns the cell of one class and one failure in each run that has it.
pub fn cells_by_seed(plan: &FailurePlan, class: usize, failure: &str, records: &[RunResult]) -> Vec<QueueCell> {
    let read = |run: &RunResult| {
        let scenario = plan.scenario_named(&run.scenario.name)?;
        let has_cell = plan.failures[scenario.failure].name() == failure && scenario.classes.contains(&class);
        has_cell.then(|| CellReader::new(plan, &scenario, class, &[]).read(run))
    };
    records.iter().filter(|run| is_planned(run) && run.scenario.name.starts_with(failure)).filter_map(read).collect()
}

/// Returns a sentence without a full stop.
pub(super) fn notice_text(notice: &Notice) -> String {
    format!("{} {}", subjects(&notice.subjects), notice.predicate)
}

/// Returns the subject of a sentence whose verb is singular.
pub(super) fn subjects(names: &[String]) -> String {
    if let [only] = names { only.clone() } else { format!("each of {}", queue_names(names)) }
}

fn column(failure: &Failure) -> FailureColumn {
    let clause = match failure.older_version() {
        Some(older) => format!("{}, starting from {older}", failure.clause()),
        None => failure.clause(),
    };
    FailureColumn { name: failure.name(), clause, seconds: failure.seconds }
}

/// Removes each column of which a filter has `selected` no scenario, and lists it as not tested.
pub fn remove_unselected_failures(table: &mut QueueTable, plan: &FailurePlan, selected: &[Scenario]) {
    let names: BTreeSet<&str> = selected.iter().map(|scenario| scenario.name.as_str()).collect();
    let scenarios = plan.scenarios.iter().filter(|scenario| names.contains(scenario.name.as_str()));
    let mut kept: BTreeSet<usize> = scenarios.map(|scenario| scenario.failure).collect();
    // A table without columns would pass, although it has tested no queue.
    if kept.is_empty() {
        return;
    }

    // A column without a scenario has its reason in its cells.
    let planned: BTreeSet<usize> = plan.scenarios.iter().map(|scenario| scenario.failure).collect();
    if kept == planned {
        kept.extend(0..plan.failures.len());
    }

    let mut removed = Vec::new();
    for index in (0..plan.failures.len()).rev().filter(|index| !kept.contains(index)) {
        removed.insert(0, table.failures.remove(index).name);
        for row in &mut table.rows {
            row.cells.remove(index);
        }
    }
    if !removed.is_empty() {
        table.left_out.push(format!("{}: left out by the policy's `filter`", removed.join(", ")));
    }
}

/// The figures of one row in one run.
struct RowFigures<'a> {
    /// The tested queue's figures. `None` if the run has ended before its load.
    of_queue: Option<&'a QueueFigures>,
    /// The larger loss of the tested queue and of its copy.
    lost: u64,
    is_loss_of_copy: bool,
    dropped: u64,
    /// The larger number of messages without a known fate, of the tested queue and of its copy.
    unchecked: u64,
    delivery_outage: Option<LongestOutage>,
}

impl<'a> RowFigures<'a> {
    fn new(run: &'a RunResult, queue: &str, copy: Option<&str>) -> Self {
        let find = |name: &str| run.figures.iter().flat_map(|it| &it.queues).find(|figures| figures.queue == name);
        let counts = |figures: Option<&QueueFigures>| figures.map_or((0, 0), |figures| lost_and_dropped(run, figures));

        let of_queue = find(queue);
        let of_copy = copy.and_then(find);
        let (lost, dropped) = counts(of_queue);
        let (lost_by_copy, _) = counts(of_copy);
        let unchecked = of_queue.into_iter().chain(of_copy).map(|figures| figures.unchecked).max();

        // The time of a loss or a drop is not known. So if messages are missing, the recorded outage can be too short.
        let complete = of_queue.filter(|figures| lost == 0 && figures.undelivered == 0);
        Self {
            of_queue,
            lost: lost.max(lost_by_copy),
            is_loss_of_copy: lost_by_copy > lost,
            dropped,
            unchecked: unchecked.unwrap_or(0),
            delivery_outage: complete.and_then(|figures| figures.delivery_outage),
        }
    }
}

fn lost_and_dropped(run: &RunResult, figures: &QueueFigures) -> (u64, u64) {
    if run.figures.as_ref().is_some_and(|figures| figures.account.is_some()) {
        return (figures.lost, figures.dropped);
    }

    // A stored run of Ferret 0.1.2 has no account. Its findings count the cases.
    let cases = |invariant: Invariant| {
        let result = run.result(invariant.name());
        result.and_then(|result| result.finding.cases_by_queue.get(&figures.queue)).copied().unwrap_or(0)
    };
    let lost = cases(Invariant::NoConfirmedLoss);
    let mut dropped = 0;
    // Without a complete drain, a missing message may still be in a queue.
    let loss = run.result(Invariant::NoConfirmedLoss.name());
    if loss.is_some_and(|loss| loss.verdict() != InvariantVerdict::Undecided) {
        dropped = figures.undelivered.saturating_sub(lost) + figures.missing_dead_letters;
    }
    (lost + cases(Invariant::SettleApplied), dropped)
}

/// Counts the copies in a queue that have this fate.
fn copies(run: &RunResult, queue: &str, fate: Fate) -> u64 {
    let account = run.figures.as_ref().and_then(|figures| figures.account.as_ref());
    let fates = account.and_then(|account| account.queues.get(queue));
    fates.and_then(|fates| fates.get(&fate)).copied().unwrap_or(0)
}

/// Reads the results of one queue from the runs of one failure.
struct CellReader<'a> {
    class: &'a QueueClass,
    failure: &'a Failure,
    nodes: u64,
    /// The queues of the scenario.
    tested: BTreeSet<&'a str>,
    thresholds: &'a [Threshold],
}

impl<'a> CellReader<'a> {
    fn new(plan: &'a FailurePlan, scenario: &PlannedScenario, class: usize, thresholds: &'a [Threshold]) -> Self {
        let queues = scenario.classes.iter().flat_map(|class| &plan.classes[*class].run_queues);
        Self {
            class: &plan.classes[class],
            failure: &plan.failures[scenario.failure],
            nodes: plan.nodes,
            tested: queues.map(String::as_str).collect(),
            thresholds,
        }
    }

    fn read(&self, run: &RunResult) -> QueueCell {
        let RowFigures { of_queue: figures, lost, is_loss_of_copy, dropped, unchecked, delivery_outage } =
            RowFigures::new(run, &self.class.queue, self.class.copy.as_deref());
        let is_excused = run
            .result(Invariant::NoConfirmedLoss.name())
            .is_some_and(|loss| loss.verdict() == InvariantVerdict::NotRecoverable);

        let mut cell = QueueCell {
            verdict: Verdict::Pass,
            is_accepted: self.class.accepted.contains(&self.failure.name()),
            is_untested: false,
            is_kept: false,
            is_worse: false,
            seeds: 1,
            lost,
            dropped,
            unchecked,
            refused: copies(run, &self.class.queue, Fate::Nacked),
            is_stalled: false,
            repeated: figures.map_or(0, |figures| figures.repeated),
            reordered: figures.map_or(0, |figures| figures.reordered),
            publish_outage: figures.and_then(|it| Some(self.downtime(run, Service::Confirms, it.publish_outage?))),
            delivery_outage: delivery_outage.map(|it| self.downtime(run, Service::Deliveries, it)),
            problem: None,
            cause: None,
            worst_run: None,
        };

        let mut replay = run.replay.clone();
        for (threshold, _) in self.crossed_thresholds(&cell) {
            replay = replay_with_threshold(&replay, threshold);
        }
        let losses = self.class.run_queues.iter().map(|queue| (queue.clone(), copies(run, queue, Fate::Lost)));
        let lost_by_queue = losses.filter(|(_, lost)| *lost > 0).collect();
        cell.worst_run = Some(CellRun { scenario: run.scenario.name.clone(), seed: run.seed, replay, lost_by_queue });

        let mut outages = cell.publish_outage.into_iter().chain(cell.delivery_outage);
        cell.is_stalled = outages.any(|outage| outage.length_ns >= self.failure.seconds * SECOND / 2);

        let problems = self.problems(run, &cell, is_excused);
        if let Some((verdict, problem)) = problems.into_iter().rev().max_by_key(|(verdict, _)| *verdict) {
            cell.verdict = verdict;
            cell.problem = problem;
        } else if is_excused {
            cell.is_accepted = true;
            cell.problem = Some("an accepted bug has lost messages in this run".to_owned());
        }
        if is_loss_of_copy && cell.problem.is_none() {
            cell.problem = Some("the loss is that of a copy without the TTL or limit that can hide it".to_owned());
        }
        cell
    }

    /// Returns each reason why the cell does not pass. A loss needs no text.
    fn problems(&self, run: &RunResult, cell: &QueueCell, is_excused: bool) -> Vec<(Verdict, Option<String>)> {
        let mut problems = Vec::new();
        if cell.lost > 0 && !cell.is_accepted && !is_excused {
            problems.push((Verdict::Violated, None));
        }
        for result in run.violated().filter(|result| self.is_affected_by(result)) {
            problems.push((Verdict::Violated, Some(violation(result))));
        }
        for reason in run.reasons().iter().filter(|reason| !matches!(reason, Reason::Violated { .. })) {
            problems.push((reason.verdict(), Some(run.state(reason))));
        }

        let hit: BTreeSet<&String> = run.faults.iter().flat_map(|fault| &fault.nodes).collect();
        if hit.len() as u64 != self.failure.node_count(self.nodes) {
            let problem = format!("the failure has hit {}, which was not planned", counted(hit.len() as u64, "node"));
            problems.push((Verdict::Vacuous, Some(problem)));
        }

        for (Threshold { metric, text, .. }, time) in self.crossed_thresholds(cell) {
            problems.push((Verdict::Threshold, Some(format!("{} is {time}, not {text}", metric.name()))));
        }
        problems
    }

    /// Returns each threshold that an outage of the cell crosses, with that outage.
    fn crossed_thresholds(&self, cell: &QueueCell) -> Vec<(&Threshold, Downtime)> {
        let mut crossed = Vec::new();
        if cell.is_accepted {
            // No threshold applies to an accepted cell.
            return crossed;
        }

        for threshold in self.thresholds {
            let times = match threshold.metric {
                Metric::PublishOutageMax => [cell.publish_outage, None],
                Metric::DeliveryOutageMax => [cell.delivery_outage, None],
                Metric::UnavailableMax => [cell.publish_outage, cell.delivery_outage],
                _ => continue,
            };
            let Some(time) = times.into_iter().flatten().max_by_key(|time| time.length_ns) else { continue };
            let measured = Measured { amount: time.length_ns, text: String::new() };
            if !measured.keeps_to(threshold.comparison, threshold.limit) {
                crossed.push((threshold, time));
            }
        }
        crossed
    }

    /// A violation that names no tested queue counts for all of them.
    fn is_affected_by(&self, result: &InvariantResult) -> bool {
        let Finding { subjects, further, cases_by_queue, .. } = &result.finding;
        let mut queues = subjects.queues.iter().chain(further.iter().flat_map(|violation| &violation.queues));
        let is_of_none = !subjects.queues.iter().any(|queue| self.tested.contains(queue.as_str()));
        cases_by_queue.is_empty() && (is_of_none || queues.any(|queue| self.class.run_queues.contains(queue)))
    }

    fn downtime(&self, run: &RunResult, service: Service, longest: LongestOutage) -> Downtime {
        let half_ns = self.failure.turn_seconds().unwrap_or(self.failure.seconds) * SECOND / 2;
        let repairs = self.repair_times(run);

        let all = run.figures.iter().flat_map(|figures| &figures.outages);
        let mut outages = all.filter(|outage| outage.queue == self.class.queue && outage.service == service);
        let outlasts_failure = outages.any(|outage| {
            // A short outage can also begin just before the repair.
            let after_wait = outage.from_ns.saturating_add(half_ns)..=outage.to_ns;
            repairs.iter().any(|repaired| after_wait.contains(repaired))
        });
        Downtime { outlasts_failure: outlasts_failure || longest.unended_ns.is_some(), length_ns: longest.length_ns }
    }

    /// Returns when the failure ended. If the nodes stop in turn, it ends whenever one of them is started.
    fn repair_times(&self, run: &RunResult) -> Vec<u64> {
        match self.failure.turn_seconds() {
            Some(seconds) => run.timeline.down.iter().map(|down| down.from_ns + seconds * SECOND).collect(),
            None => {
                // The commands of an advice come first.
                let failure = run.faults.iter().find(|fault| fault.kind != RecordedKind::Known(FaultKind::Runbook));
                failure.and_then(|fault| fault.ended_ns).into_iter().collect()
            }
        }
    }
}

/// Says in an operator's words what a violated invariant means.
fn violation(result: &InvariantResult) -> String {
    let name = &result.name;
    if let Some(explanation) = result.explanation.as_ref().filter(|_| name == CLUSTER_STATE) {
        return explanation.clone();
    }

    let effect = match Invariant::from_name(name) {
        Some(Invariant::NoFreshDuplicate) => "a message is delivered twice without the flag `redelivered`",
        Some(Invariant::NoAckResurrection) => "an acked message is delivered again",
        Some(Invariant::PublisherOrder | Invariant::RequeueOrder) => "messages arrive out of order",
        Some(Invariant::QueueLinearizable) => "the deliveries do not fit a single queue",
        Some(Invariant::DeadLetter) => "a dead letter is lost, or is not where it belongs",
        Some(Invariant::Liveness) => "clients are disconnected or not served after the failure has ended",
        _ => return format!("{name} is violated"),
    };
    format!("{effect} ({name})")
}

/// Only a stream has no scenario for a failure.
fn untested(is_accepted: bool) -> QueueCell {
    let problem = Some("Ferret cannot restore the replicas of a stream".to_owned());
    let verdict = if is_accepted { Verdict::Pass } else { Verdict::Vacuous };
    QueueCell { verdict, is_untested: true, is_accepted, problem, ..without_runs() }
}

pub(super) fn without_runs() -> QueueCell {
    QueueCell {
        verdict: Verdict::Incomplete,
        is_accepted: false,
        is_untested: false,
        is_kept: false,
        is_worse: false,
        seeds: 0,
        lost: 0,
        dropped: 0,
        unchecked: 0,
        refused: 0,
        is_stalled: false,
        repeated: 0,
        reordered: 0,
        publish_outage: None,
        delivery_outage: None,
        problem: Some("no run was made".to_owned()),
        cause: None,
        worst_run: None,
    }
}

/// Returns the worst of each figure. The first run wins a tie.
pub(super) fn worse(first: QueueCell, second: QueueCell) -> QueueCell {
    let rank = |it: &QueueCell| {
        (it.verdict, it.lost, it.problem.is_some(), it.dropped, it.publish_outage.max(it.delivery_outage))
    };
    let (worst, other) = if rank(&second) > rank(&first) { (second, first) } else { (first, second) };
    let longer = |one: Option<Downtime>, other: Option<Downtime>| {
        one.into_iter().chain(other).reduce(|one, other| Downtime {
            outlasts_failure: one.outlasts_failure || other.outlasts_failure,
            length_ns: one.length_ns.max(other.length_ns),
        })
    };
    QueueCell {
        is_accepted: worst.is_accepted || other.is_accepted,
        seeds: worst.seeds + other.seeds,
        lost: worst.lost.max(other.lost),
        dropped: worst.dropped.max(other.dropped),
        unchecked: worst.unchecked.max(other.unchecked),
        refused: worst.refused.max(other.refused),
        is_stalled: worst.is_stalled || other.is_stalled,
        repeated: worst.repeated.max(other.repeated),
        reordered: worst.reordered.max(other.reordered),
        publish_outage: longer(worst.publish_outage, other.publish_outage),
        delivery_outage: longer(worst.delivery_outage, other.delivery_outage),
        ..worst
    }
}

fn row(plan: &FailurePlan, class: &QueueClass, cells: Vec<QueueCell>) -> QueueRow {
    let destinations = class.dead_letter_queues.iter();
    let destinations =
        destinations.map(|(name, kind)| DeadLetterQueue { name: name.clone(), kind: kind.name().to_owned() });
    QueueRow {
        queues: class.members.clone(),
        tested: class.queue.clone(),
        copy: class.copy.clone(),
        kind: class.kind.name().to_owned(),
        replicas: class.replicas,
        settings: class
            .settings
            .iter()
            .cloned()
            .chain(class.is_retry_queue.then(|| "no consumers".to_owned()))
            .collect(),
        dead_letter_queues: destinations.collect(),
        notes: class.notes.clone().into_iter().map(|(text, queues)| QueueNote { queues, text }).collect(),
        advice: advice::suggestion(plan, class, &cells),
        proof: None,
        inputs_hash: String::new(),
        cells,
    }
}

#[cfg(test)]
mod tests;
