//! Executes an exploration: one run without faults, and then one run for each failure point.

use std::{io, path::Path};

use ferret_reports::{ExplorationRecord, FailurePoint, RunRecord, Verdict};
use warren_types::text::quoted;

use crate::{
    cli::{
        files::{
            layout::seed_folder,
            writing::{make_folder, write_file},
        },
        runner::trials::{Backend, Trial, Trials},
    },
    live::{LiveError, unsupported_thresholds},
    scenario::{Scenario, faults::Capability},
    search::explore::{Planner, Point, causes},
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
        let application = &self.scenario.application();
        let can_kill_nodes = match self.backend {
            Backend::Live(broker) => broker.support(true).refusal(&[Capability::Kill]).is_none(),
            Backend::Simulation(_) => true,
        };
        let (mut record, mut runs, mut points) = (ExplorationRecord::default(), Vec::new(), Vec::<Point>::new());
        record.scenario = self.scenario.name.clone();

        let mut scenarios = vec![self.derive(self.name.to_owned(), None)?];
        for depth in 0..=self.depth {
            let first = runs.len();
            let trials: Vec<Trial<'_>> = scenarios[first..].iter().map(|scenario| self.trial(scenario)).collect();
            let mut next = vec![Vec::new(); trials.len()];
            let outcomes = self.trials.run(&trials, |index, (run, observations)| {
                let ferret_app::Observations { events, fsyncs, .. } = observations.take().unwrap_or_default();
                let planner = Planner { application, can_kill_nodes, fsyncs: &fsyncs };
                self.trials.artifacts.record_write(self.save(trials[index].scenario, &trials[index].folder));
                match run.faults.first().filter(|fault| fault.bit).and_then(|fault| fault.began_ns) {
                    _ if run.verdict != Verdict::Pass || depth == self.depth => {}
                    _ if depth == 0 => {
                        (record.events, record.untested) = (events.len() as u64, planner.untested(&events));
                        next[index] = planner.first_faults(&events);
                    }
                    Some(began) => next[index] = planner.second_faults(&points[first + index - 1], &events, began),
                    None => {}
                }
                progress(run, &trials[index].folder, scenarios.len() + next.iter().map(Vec::len).sum::<usize>());
            })?;
            runs.extend(outcomes.into_iter().map(|(run, _)| run));
            for point in next.into_iter().flatten() {
                scenarios
                    .push(self.derive(format!("{}.{:03}-{}", self.name, scenarios.len(), point.slug()), Some(&point))?);
                points.push(point);
            }
        }

        let mut tried: Vec<_> = points.into_iter().zip(runs.split_off(runs.len().min(1))).collect();
        tried.retain(|(_, run)| run.verdict != Verdict::Incomplete);
        tried.sort_by_key(|(point, _)| (point.steps.len(), point.row));
        let (points, with_faults): (Vec<_>, Vec<_>) = tried.into_iter().unzip();
        runs.extend(with_faults);
        let explored = || points.iter().zip(runs.iter().skip(1));
        record.broker = runs.first().and_then(|run: &RunRecord| run.broker.clone());
        if let Backend::Live(_) = self.backend {
            let unmeasured = unsupported_thresholds(self.scenario).map(|limit| limit.metric.name());
            record
                .untested
                .extend(unmeasured.map(|name| format!("a live run cannot measure {name}, which has a limit")));
        }
        record.skipped = (scenarios.len() - runs.len()) as u64;
        record.points = explored().map(|(point, run)| failure_point(point, run)).collect();
        record.causes = causes(explored(), application);
        record.causes.iter_mut().for_each(|cause| cause.reproduce.clone_from(&runs[cause.points[0] + 1].replay));
        let verdict = runs.iter().map(|run| run.verdict).fold(coverage(&mut record, &runs), Verdict::max);
        Ok(Exploration { record, runs, verdict })
    }

    /// Returns the scenario of one run. The run passes if it does not reach its point, but a saved copy does not.
    fn derive(&self, name: String, point: Option<&Point>) -> Result<Scenario, LiveError> {
        let derived = self.scenario.with_steps(point.map_or(&[], |point| &point.steps), self.seed);
        let mut scenario = derived.map_err(|problems| LiveError::Io {
            what: format!("derive the scenario {name}"),
            source: io::Error::other(problems[0].message.clone()),
        })?;
        scenario.steps.iter_mut().for_each(|step| step.may_miss = true);
        Ok(Scenario { name, description: point.map_or("no fault".to_owned(), |it| it.condition.clone()), ..scenario })
    }

    fn trial<'a>(&'a self, scenario: &'a Scenario) -> Trial<'a> {
        let folder = self.trials.artifacts.run_folder(&scenario.name, self.seed);
        let file = quoted(&folder.join(SCENARIO_FILE).to_string_lossy());
        let command = match self.backend {
            Backend::Live(_) => format!("ferret live {file}{}", self.broker_options),
            Backend::Simulation(_) => format!("ferret run {file}"),
        };
        Trial { scenario, seed: self.seed, backend: self.backend, folder, command }
    }

    fn save(&self, scenario: &Scenario, folder: &Path) -> io::Result<()> {
        make_folder(folder)?;
        let point = crate::visible::escape_line(&scenario.description);
        write_file(
            &folder.join(SCENARIO_FILE),
            format!("# Written by `ferret explore`: {point}.\n\n{}", scenario.text_for_folder(folder)),
        )
    }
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
fn coverage(record: &mut ExplorationRecord, runs: &[RunRecord]) -> Verdict {
    let ExplorationRecord { points, untested, skipped, .. } = record;
    let is_reached = |point: &&FailurePoint| point.verdict != Verdict::Vacuous;
    let unreached = points.len() - points.iter().filter(is_reached).count();
    if unreached > 0 {
        untested.push(format!("the fault had no effect in {unreached} of {} runs", points.len()));
    }
    let is_missed = |point: &&FailurePoint| !points.iter().filter(is_reached).any(|other| other.event == point.event);
    let (verdict, why) = match points.iter().filter(|point| point.steps.len() == 1).find(is_missed) {
        _ if *skipped > 0 => (Verdict::Incomplete, format!("{skipped} planned runs were not made")),
        _ if runs[0].verdict != Verdict::Pass => {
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
