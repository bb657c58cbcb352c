//! Executes an exploration: one run without faults, and then one run for each failure point.

use std::{collections::BTreeSet, io, path::Path, time::Duration};

use ferret_app::internal::Observations;
use ferret_flow::Flow;
use ferret_live::{LiveError, internal::unsupported_thresholds};
use ferret_model::{Scenario, application::Application, faults::Capability};
use ferret_record::{RunRecord, traffic::Traffic};
use ferret_reports::{CauseDetails, ExplorationRecord, FailurePoint, SkippedPoint, Verdict};
use ferret_search::internal::{
    Coverage, DataCoverage, Diagnosis, Explored, FailedRun, Observed, Planner, Point, Schedule, SituationPlanner,
    causes, row_details, warnings,
};
use ferret_text::problem::Problem;
use warren_types::text::quoted;

use crate::cli::{
    files::{
        layout::seed_folder,
        writing::{make_folder, write_file},
    },
    runner::trials::{Backend, Outcome, Trial, Trials},
};

/// The file in a run's folder that repeats the run.
const SCENARIO_FILE: &str = "drawn.toml";

pub(crate) struct Explorer<'a> {
    /// Its timeline is not used.
    pub(crate) scenario: &'a Scenario,
    /// The names of the runs and of their folders begin with this.
    pub(crate) name: &'a str,
    pub(crate) seed: u64,
    pub(crate) depth: u8,
    pub(crate) backend: Backend<'a>,
    /// The options of `ferret live` that select the broker, each after a space.
    pub(crate) broker_options: &'a str,
    pub(crate) trials: &'a Trials<'a>,
}

pub(crate) struct Exploration {
    pub(crate) record: ExplorationRecord,
    /// The run without faults, and then the run of each point. The name of a run's scenario is that of its folder.
    pub(crate) runs: Vec<RunRecord>,
    pub(crate) verdict: Verdict,
}

impl Explorer<'_> {
    /// Calls `progress` with each finished run, its folder, and the number of runs that are planned so far.
    ///
    /// # Errors
    /// If a live run fails, or a file cannot be written.
    pub(crate) fn run(&self, mut progress: impl FnMut(&RunRecord, &Path, usize)) -> Result<Exploration, LiveError> {
        let mut search = Search::new(self.scenario, self.can_kill_nodes());
        let mut runs = Vec::new();
        let mut scenarios = vec![self.derive(self.name.to_owned(), None)?];
        let has_virtual_time = matches!(self.backend, Backend::Simulation(_));
        while runs.len() < scenarios.len() {
            let first = runs.len();
            let reference = search.reference.clone();
            let trials: Vec<Trial<'_>> =
                scenarios[first..].iter().map(|it| self.trial(it, reference.as_ref())).collect();
            let mut next = vec![Vec::new(); trials.len()];
            let outcomes = self.trials.run(&trials, |index, Outcome { record: run, observations }| {
                let observations = observations.take().unwrap_or_default();
                self.trials.artifacts.record_write(self.save(trials[index].scenario, &trials[index].folder));
                next[index] = match (first + index).checked_sub(1) {
                    None => search.add_baseline(run, observations, has_virtual_time),
                    Some(point) => search.add_run(point, run, &observations, self.depth > 1),
                };
                let waiting = search.schedule.waiting() + next.iter().map(Vec::len).sum::<usize>();
                progress(run, &trials[index].folder, scenarios.len() + waiting);
            })?;
            runs.extend(outcomes.into_iter().map(|outcome| outcome.record));
            search.schedule.add(next.into_iter().flatten());
            if runs.len() < scenarios.len() {
                break;
            }
            for point in search.schedule.next_round() {
                let name = format!("{}.{:03}-{}", self.name, scenarios.len(), point.slug());
                scenarios.push(self.derive(name, Some(&point))?);
                search.planned.push(PlannedPoint::new(point));
            }
        }
        let mut exploration = search.finish(runs);
        self.trials.add_stacks(self.backend, &mut exploration.record, &exploration.runs, &scenarios);
        exploration.record.scenario.clone_from(&self.scenario.name);
        exploration
            .record
            .untested
            .extend(crate::cli::terminal::assertions::untested(&Vec::from_iter(&exploration.runs)));
        if let Backend::Live(_) = self.backend {
            let unmeasured = unsupported_thresholds(self.scenario).map(|limit| limit.metric.name());
            let notes = unmeasured.map(|name| format!("a live run cannot measure {name}, which has a limit"));
            exploration.record.untested.extend(notes);
        }
        Ok(exploration)
    }

    fn can_kill_nodes(&self) -> bool {
        match self.backend {
            Backend::Live(broker) => broker.support(true).refusal(&[Capability::Kill]).is_none(),
            Backend::Simulation(_) => true,
        }
    }

    /// Returns the scenario of one run.
    fn derive(&self, name: String, point: Option<&Point>) -> Result<Scenario, LiveError> {
        let derived = with_fault_steps(self.scenario, &point.map(Point::timeline).unwrap_or_default(), self.seed);
        let mut scenario = derived.map_err(|problems| LiveError::Io {
            what: format!("derive the scenario {name}"),
            source: io::Error::other(problems[0].message.clone()),
        })?;
        // A live run relays the connections between processes only on request.
        if let Backend::Live(_) = self.backend {
            scenario.application.links.get_or_insert(true);
        }
        Ok(Scenario { name, description: point.map_or("no fault".to_owned(), |it| it.condition.clone()), ..scenario })
    }

    fn trial<'a>(&'a self, scenario: &'a Scenario, reference: Option<&'a Flow>) -> Trial<'a> {
        let folder = self.trials.artifacts.run_folder(&scenario.name, self.seed);
        let file = quoted(&folder.join(SCENARIO_FILE).to_string_lossy());
        let command = match self.backend {
            Backend::Live(_) => format!("ferret live {file}{}", self.broker_options),
            Backend::Simulation(_) => format!("ferret run {file}"),
        };
        Trial {
            scenario,
            seed: self.seed,
            backend: self.backend,
            folder,
            command,
            reference,
            exploration: Some(self.name),
        }
    }

    fn save(&self, scenario: &Scenario, folder: &Path) -> io::Result<()> {
        make_folder(folder)?;
        let point = ferret_text::visible::escape_line(&scenario.description);
        write_file(
            &folder.join(SCENARIO_FILE),
            format!(
                "# Written by `ferret explore`: {point}.\n\n{}",
                crate::cli::files::writing::copy_for_folder(scenario, folder)
            ),
        )
    }
}

/// Replaces the timeline with a point's steps. A run passes if it does not reach them, but a saved copy does not.
pub(crate) fn with_fault_steps(scenario: &Scenario, steps: &[String], seed: u64) -> Result<Scenario, Vec<Problem>> {
    let mut scenario = scenario.with_steps(steps, seed)?;
    scenario.steps.iter_mut().for_each(|step| step.may_miss = true);
    Ok(scenario)
}

/// The plan of an exploration, and the evidence from its finished runs.
struct Search<'a> {
    application: &'a Application,
    load: Duration,
    can_kill_nodes: bool,
    schedule: Schedule,
    record: ExplorationRecord,
    planned: Vec<PlannedPoint>,
    /// The traffic of the run without faults.
    baseline: Traffic,
    /// Its flow, once it has passed.
    reference: Option<Flow>,
    coverage: Coverage,
    data: DataCoverage,
}

struct PlannedPoint {
    point: Point,
    /// Empty unless the point's run has failed.
    diagnosis: Diagnosis,
}

impl PlannedPoint {
    fn new(point: Point) -> Self {
        Self { point, diagnosis: Diagnosis::default() }
    }
}

impl<'a> Search<'a> {
    fn new(scenario: &'a Scenario, can_kill_nodes: bool) -> Self {
        Self {
            application: &scenario.application,
            load: scenario.run.duration,
            schedule: Schedule::default(),
            can_kill_nodes,
            record: ExplorationRecord::default(),
            planned: Vec::new(),
            baseline: Traffic::default(),
            reference: None,
            coverage: Coverage::default(),
            data: DataCoverage::default(),
        }
    }

    /// Records the run without faults. Returns the points to try.
    fn add_baseline(&mut self, run: &RunRecord, observations: Observations, has_virtual_time: bool) -> Vec<Point> {
        if run.verdict() != Verdict::Pass {
            return Vec::new();
        }
        let planner = planner(self.application, self.can_kill_nodes, &observations);
        self.record.events = observations.events.len() as u64;
        self.record.untested = planner.untested(&observations.events);
        let mut points = planner.first_faults(&observations.events);
        let baseline = observed(&observations);
        let file_writers = &observations.file_writers;
        let situations =
            SituationPlanner { planner: &planner, baseline, load: self.load, has_virtual_time, file_writers };
        self.record.untested.extend(situations.extend(&mut points));
        self.baseline = observations.application.traffic;
        self.reference = Some(observations.flow);
        points
    }

    /// Records the run of the planned point `index`. Returns the points that follow from it, and with `adds_fault`
    /// also those that add a second fault.
    fn add_run(&mut self, index: usize, run: &RunRecord, observations: &Observations, adds_fault: bool) -> Vec<Point> {
        let Self { application, can_kill_nodes, .. } = *self;
        let events = &observations.events;
        let PlannedPoint { point, diagnosis } = &mut self.planned[index];
        self.coverage.add(point, run, events);
        self.data.add(index, &observations.application);
        if run.verdict() == Verdict::Violated {
            let traffic = &observations.application.traffic;
            let flow = &observations.flow;
            let processes = &observations.application.processes;
            *diagnosis =
                FailedRun { application, point, run, events, traffic, baseline: &self.baseline, flow, processes }
                    .diagnose();
            self.schedule.record_failure(point);
        }
        let has_passed = run.verdict() == Verdict::Pass && run.faults.iter().all(|fault| fault.bit);
        let Some(began) = run.faults.iter().filter_map(|fault| fault.began_ns).min().filter(|_| has_passed) else {
            return Vec::new();
        };
        let mut points = point.follow_ups(observed(observations), began);
        if adds_fault {
            points.extend(planner(application, can_kill_nodes, observations).second_faults(point, events, began));
        }
        points
    }

    /// `runs` has the run without faults, and then the runs of the first planned points.
    fn finish(self, mut runs: Vec<RunRecord>) -> Exploration {
        let Self { application, mut record, mut schedule, mut planned, baseline, coverage, data, .. } = self;
        while schedule.waiting() > 0 {
            planned.extend(schedule.next_round().into_iter().map(PlannedPoint::new));
        }
        record.untested.extend(schedule.untested());
        let rows: BTreeSet<_> = planned.iter().map(|it| (it.point.row_order(), &it.point.event)).collect();
        record.planned_rows = rows.into_iter().map(|(_, event)| event.clone()).collect();
        record.row_details = row_details(planned.iter().map(|it| &it.point));

        let mut with_faults = runs.split_off(runs.len().min(1)).into_iter();
        let mut tried = Vec::new();
        let mut skipped = Vec::new();
        for planned in planned {
            match with_faults.next().filter(|run| run.verdict() != Verdict::Incomplete) {
                Some(run) => tried.push((planned, run)),
                None => skipped.push(planned.point),
            }
        }
        tried.sort_by_key(|(planned, _)| planned.point.row_order());
        skipped.sort_by_key(Point::row_order);
        let (points, with_faults): (Vec<_>, Vec<_>) = tried.into_iter().unzip();
        let explored = || points.iter().map(|planned| &planned.point).zip(&with_faults);

        record.skipped = (skipped.len() + usize::from(runs.is_empty())) as u64;
        record.skipped_points = skipped.iter().map(skipped_point).collect();
        record.points = explored().map(|(point, run)| failure_point(point, run)).collect();
        let diagnosed = points.iter().zip(&with_faults);
        let diagnosed = diagnosed.map(|(PlannedPoint { point, diagnosis }, run)| Explored { point, run, diagnosis });
        record.causes = causes(diagnosed);
        for cause in &mut record.causes {
            let first = cause.points[0];
            cause.reproduce.clone_from(&with_faults[first].replay);
            record.cause_details.push(cause_details(first, &points[first].diagnosis));
        }
        for note in with_faults.iter().flat_map(RunRecord::notes) {
            *record.notes.entry(note.name.clone()).or_default() += 1;
        }

        if let Some(without_faults) = runs.first() {
            record.broker.clone_from(&without_faults.broker);
            record.warnings = warnings(without_faults, explored(), application);
        }
        // A missing check is the largest gap, and stays first.
        let position = usize::from(application.checks.is_empty()).min(record.untested.len());
        if position == 1
            && let Some(note) = data.note_without_checks()
        {
            record.untested[0] = note;
        }
        record.untested.splice(position..position, data.gaps().chain(coverage.untested(application, &baseline)));
        record.data_notes = data.differences();
        let shortfall = note_untested_points(&mut record, runs.first());
        runs.extend(with_faults);
        let verdict = runs.iter().map(|run| run.verdict()).fold(shortfall, Verdict::max);
        Exploration { record, runs, verdict }
    }
}

fn planner<'a>(application: &'a Application, can_kill_nodes: bool, observations: &'a Observations) -> Planner<'a> {
    let flow = observations.flow.has_links.then_some(&observations.flow);
    Planner { application, can_kill_nodes, fsyncs: &observations.fsyncs, flow }
}

fn observed(observations: &Observations) -> Observed<'_> {
    Observed { events: &observations.events, frames: &observations.frames, traffic: &observations.application.traffic }
}

fn cause_details(point: usize, diagnosis: &Diagnosis) -> CauseDetails {
    let mut details = CauseDetails::default();
    details.point = point;
    details.remedy = diagnosis.advice.as_ref().map(|advice| advice.remedy.clone());
    details.observations.clone_from(&diagnosis.observations);
    details
}

fn skipped_point(point: &Point) -> SkippedPoint {
    let mut skipped = SkippedPoint::default();
    skipped.event.clone_from(&point.event);
    point.fault.alias().clone_into(&mut skipped.fault);
    skipped
}

fn failure_point(point: &Point, run: &RunRecord) -> FailurePoint {
    let is_unreached = run.verdict() == Verdict::Pass && run.faults.iter().any(|fault| !fault.bit);
    FailurePoint {
        event: point.event.clone(),
        fault: point.fault.alias().to_owned(),
        steps: point.timeline(),
        verdict: if is_unreached { Verdict::Vacuous } else { run.verdict() },
        folder: format!("{}/{}", run.scenario.name, seed_folder(run.seed)),
    }
}

/// Notes the points that were not tested. Returns a verdict other than a pass if they matter.
fn note_untested_points(record: &mut ExplorationRecord, without_faults: Option<&RunRecord>) -> Verdict {
    let ExplorationRecord { points, untested, skipped, .. } = record;
    let is_reached = |point: &&FailurePoint| point.verdict != Verdict::Vacuous;
    let unreached = points.len() - points.iter().filter(is_reached).count();
    if unreached > 0 {
        untested.push(format!("the fault had no effect in {unreached} of {} runs", points.len()));
    }
    let is_missed = |point: &&FailurePoint| !points.iter().filter(is_reached).any(|other| other.event == point.event);
    let (verdict, why) = match points.iter().filter(|point| point.steps.len() == 1).find(is_missed) {
        _ if *skipped > 0 => (Verdict::Incomplete, format!("{skipped} planned runs were not made")),
        _ if without_faults.is_some_and(|run| run.verdict() != Verdict::Pass) => {
            (Verdict::Pass, "no fault was tried, because the run without faults does not pass".to_owned())
        }
        _ if points.is_empty() => (Verdict::Vacuous, "there was no failure point to try".to_owned()),
        Some(point) => {
            (Verdict::Vacuous, format!("no fault had an effect where {}: does every run get there?", point.event))
        }
        None => return Verdict::Pass,
    };
    untested.insert(0, why);
    verdict
}
