//! Executes an exploration: one run without faults, and then one run for each failure point.

use std::{collections::BTreeSet, io, path::Path};

use ferret_app::internal::Observations;
use ferret_flow::Flow;
use ferret_live::{LiveError, internal::unsupported_thresholds};
use ferret_model::{Scenario, application::Application, faults::Capability};
use ferret_record::traffic::Traffic;
use ferret_reports::{ExplorationRecord, FailurePoint, RunRecord, SkippedPoint, Verdict};
use ferret_search::{
    explore::Point,
    internal::{Coverage, FailedRun, Planner, causes, warnings},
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
        let application = &self.scenario.application;
        let mut search = Search::new(application, self.can_kill_nodes());
        let mut runs = Vec::new();
        let mut scenarios = vec![self.derive(self.name.to_owned(), None)?];
        for depth in 0..=self.depth {
            let first = runs.len();
            let reference = search.reference.clone();
            let trials: Vec<Trial<'_>> =
                scenarios[first..].iter().map(|it| self.trial(it, reference.as_ref())).collect();
            let mut next = vec![Vec::new(); trials.len()];
            let outcomes = self.trials.run(&trials, |index, Outcome { record: run, observations }| {
                let observations = observations.take().unwrap_or_default();
                self.trials.artifacts.record_write(self.save(trials[index].scenario, &trials[index].folder));
                next[index] = match (first + index).checked_sub(1) {
                    None => search.add_baseline(run, observations),
                    Some(point) => search.add_run(point, run, &observations, depth < self.depth),
                };
                progress(run, &trials[index].folder, scenarios.len() + next.iter().map(Vec::len).sum::<usize>());
            })?;
            runs.extend(outcomes.into_iter().map(|outcome| outcome.record));
            for point in next.into_iter().flatten() {
                let name = format!("{}.{:03}-{}", self.name, scenarios.len(), point.slug());
                scenarios.push(self.derive(name, Some(&point))?);
                search.planned.push(PlannedPoint { point, usual_fix: None });
            }
        }
        let mut exploration = search.finish(runs);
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
        let derived = with_fault_steps(self.scenario, point.map_or(&[], |point| &point.steps), self.seed);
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
        Trial { scenario, seed: self.seed, backend: self.backend, folder, command, reference }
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
    can_kill_nodes: bool,
    record: ExplorationRecord,
    planned: Vec<PlannedPoint>,
    /// The traffic of the run without faults.
    baseline: Traffic,
    /// Its flow, once it has passed.
    reference: Option<Flow>,
    coverage: Coverage,
}

struct PlannedPoint {
    point: Point,
    /// Set if the point's run has failed, and its evidence supports a fix.
    usual_fix: Option<String>,
}

impl<'a> Search<'a> {
    fn new(application: &'a Application, can_kill_nodes: bool) -> Self {
        Self {
            application,
            can_kill_nodes,
            record: ExplorationRecord::default(),
            planned: Vec::new(),
            baseline: Traffic::default(),
            reference: None,
            coverage: Coverage::default(),
        }
    }

    /// Records the run without faults. Returns the points to try.
    fn add_baseline(&mut self, run: &RunRecord, observations: Observations) -> Vec<Point> {
        if run.verdict != Verdict::Pass {
            return Vec::new();
        }
        let planner = planner(self.application, self.can_kill_nodes, &observations);
        self.record.events = observations.events.len() as u64;
        self.record.untested = planner.untested(&observations.events);
        let points = planner.first_faults(&observations.events);
        self.baseline = observations.application.traffic;
        self.reference = Some(observations.flow);
        points
    }

    /// Records the run of the planned point `index`. With `adds_fault`, returns the points that add a second fault.
    fn add_run(&mut self, index: usize, run: &RunRecord, observations: &Observations, adds_fault: bool) -> Vec<Point> {
        let Self { application, can_kill_nodes, .. } = *self;
        let events = &observations.events;
        let PlannedPoint { point, usual_fix } = &mut self.planned[index];
        self.coverage.add(point, run, events);
        if run.verdict == Verdict::Violated {
            let traffic = &observations.application.traffic;
            let story = observations.application.story.as_ref();
            *usual_fix =
                FailedRun { application, point, run, events, traffic, baseline: &self.baseline, story }.usual_fix();
        }
        match run.faults.first().filter(|fault| fault.bit).and_then(|fault| fault.began_ns) {
            Some(began) if adds_fault && run.verdict == Verdict::Pass => {
                planner(application, can_kill_nodes, observations).second_faults(point, events, began)
            }
            _ => Vec::new(),
        }
    }

    /// `runs` has the run without faults, and then the runs of the first planned points.
    fn finish(self, mut runs: Vec<RunRecord>) -> Exploration {
        let Self { application, mut record, planned, baseline, coverage, .. } = self;
        let rows: BTreeSet<_> =
            planned.iter().map(|it| (it.point.steps.len(), it.point.row, &it.point.event)).collect();
        record.planned_rows = rows.into_iter().map(|(_, _, event)| event.clone()).collect();
        let mut with_faults = runs.split_off(runs.len().min(1)).into_iter();
        let mut tried = Vec::new();
        let mut skipped = Vec::new();
        for planned in planned {
            match with_faults.next().filter(|run| run.verdict != Verdict::Incomplete) {
                Some(run) => tried.push((planned, run)),
                None => skipped.push(planned.point),
            }
        }
        let row = |point: &Point| (point.steps.len(), point.row);
        tried.sort_by_key(|(planned, _)| row(&planned.point));
        skipped.sort_by_key(row);
        let (points, with_faults): (Vec<_>, Vec<_>) = tried.into_iter().unzip();
        let explored = || points.iter().map(|planned| &planned.point).zip(&with_faults);

        record.skipped = (skipped.len() + usize::from(runs.is_empty())) as u64;
        record.skipped_points = skipped.iter().map(skipped_point).collect();
        record.points = explored().map(|(point, run)| failure_point(point, run)).collect();
        record.causes = causes(explored(), application);
        for cause in &mut record.causes {
            let first = cause.points[0];
            cause.reproduce.clone_from(&with_faults[first].replay);
            cause.remedy = points[first].usual_fix.clone().unwrap_or_default();
        }
        if let Some(without_faults) = runs.first() {
            record.broker.clone_from(&without_faults.broker);
            record.warnings = warnings(without_faults, explored(), application);
        }
        record.untested.splice(..0, coverage.untested(application, &baseline));
        let shortfall = note_untested_points(&mut record, runs.first());
        runs.extend(with_faults);
        let verdict = runs.iter().map(|run| run.verdict).fold(shortfall, Verdict::max);
        Exploration { record, runs, verdict }
    }
}

fn planner<'a>(application: &'a Application, can_kill_nodes: bool, observations: &'a Observations) -> Planner<'a> {
    let flow = observations.flow.has_links.then_some(&observations.flow);
    Planner { application, can_kill_nodes, fsyncs: &observations.fsyncs, flow }
}

fn skipped_point(point: &Point) -> SkippedPoint {
    let mut skipped = SkippedPoint::default();
    skipped.event.clone_from(&point.event);
    point.fault().clone_into(&mut skipped.fault);
    skipped
}

fn failure_point(point: &Point, run: &RunRecord) -> FailurePoint {
    let is_unreached = run.verdict == Verdict::Pass && run.faults.iter().any(|fault| !fault.bit);
    FailurePoint {
        event: point.event.clone(),
        fault: point.fault().to_owned(),
        steps: point.steps.clone(),
        verdict: if is_unreached { Verdict::Vacuous } else { run.verdict },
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
        _ if without_faults.is_some_and(|run| run.verdict != Verdict::Pass) => {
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
