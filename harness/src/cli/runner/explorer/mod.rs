//! Executes an exploration: one run without faults, and then one run for each failure point.

mod search;

use std::{io, path::Path};

use ferret_flow::Flow;
use ferret_live::{LiveError, internal::unsupported_thresholds};
use ferret_model::{Scenario, faults::Capability};
use ferret_record::RunRecord;
use ferret_reports::{ExplorationRecord, Verdict};
use ferret_search::internal::Point;
use ferret_text::problem::Problem;
use warren_types::text::quoted;

use self::search::{PlannedPoint, Search};
use crate::cli::{
    files::writing::{make_folder, write_file},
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
