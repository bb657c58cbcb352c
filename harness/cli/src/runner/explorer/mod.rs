//! Executes an exploration: one run without faults, and then one run for each failure point.

mod examples;
mod execution;
mod isolation;
pub(crate) mod parts;
pub(crate) mod record;
mod search;

use std::{io, path::Path};

use ferret_app::LiveBaseline;
use ferret_live::{LiveError, unsupported_thresholds};
use ferret_record::RunResult;
use ferret_reports::{ExplorationRecord, Slice, Verdict};
use ferret_scenario::{Scenario, faults::Capability, text::problem::Problem};
use ferret_search::{Point, StoredExploration};
use ferret_virtual_time::Effort;
use warren_protocol::text::quoted;

use self::{execution::Report, record::Scope};
use crate::{
    files::{
        artifacts::Artifacts,
        layout::{DRAWN_FILE, PART_FILE},
    },
    runner::trials::{Backend, Trial, Trials},
    terminal::streams::Streams,
};

pub(crate) struct Explorer<'a> {
    /// The timeline of an application is not used. That of the built-in clients makes the broker do its rare work.
    pub(crate) scenario: &'a Scenario,
    /// The names of the runs and of their folders begin with this.
    pub(crate) name: &'a str,
    pub(crate) seed: u64,
    pub(crate) depth: u8,
    pub(crate) backend: Backend<'a>,
    /// The options of `ferret live` that select the broker, each after a space.
    pub(crate) broker_options: &'a str,
    pub(crate) trials: &'a Trials<'a>,
    /// The part of the exploration to make.
    pub(crate) slice: Option<Slice>,
    /// The baseline's causes. Their points are tried first.
    pub(crate) known: Option<&'a StoredExploration>,
    /// Whether to print the output of the processes as it arrives.
    pub(crate) shows_output: bool,
}

pub(crate) struct Exploration {
    pub(crate) record: ExplorationRecord,
    /// The run without faults, and then the run of each point. The name of a run's scenario is that of its folder.
    pub(crate) runs: Vec<RunResult>,
    pub(crate) verdict: Verdict,
}

impl<'a> Explorer<'a> {
    /// # Errors
    /// If the runs would change the user's files, or a live run fails.
    pub(crate) fn run(&self, streams: &mut Streams<'_>, report: &mut Report<'_>) -> Result<Exploration, LiveError> {
        isolation::require_private_files(self.scenario, self.backend).map_err(|refusal| LiveError::Io {
            what: format!("explore {}", self.scenario.name),
            source: io::Error::other(refusal),
        })?;

        let effort_before = self.effort();
        let mut evidence = execution::execute(self, streams, report)?;
        if let Some((before, after)) = effort_before.zip(self.effort()) {
            let Effort { runs, simulated } = after.since(before);
            evidence.runs = runs;
            evidence.simulated_seconds = simulated.as_secs_f64();
        }
        if self.slice.is_some() {
            let artifacts = self.trials.artifacts;
            let file = artifacts.folder().join(PART_FILE);
            artifacts.record_write(evidence.store().and_then(|json| artifacts.output().write(&file, json)));
        }

        let mut exploration = evidence.into_exploration(self.scenario, self.slice.map_or(Scope::Whole, Scope::Part));
        if let Backend::Live(_) = self.backend {
            exploration.record.stacks.clear();
            let unmeasured = unsupported_thresholds(self.scenario).map(|limit| limit.metric.name());
            let notes = unmeasured.map(|name| format!("a live run cannot measure {name}, which has a limit"));
            exploration.record.untested.extend(notes);
        }
        Ok(exploration)
    }

    fn effort(&self) -> Option<Effort> {
        match self.backend {
            Backend::Live(_) => None,
            Backend::Simulation(simulator) => Some(simulator.effort()),
        }
    }

    fn can_kill_nodes(&self) -> bool {
        match self.backend {
            Backend::Live(broker) => broker.support(true).refusal(&[Capability::Kill]).is_none(),
            Backend::Simulation(_) => true,
        }
    }

    /// The parts of an exploration take turns with the numbers, so their folders can be merged.
    fn name_of(&self, index: usize, point: &Point) -> String {
        let Slice { part, of } = self.slice.unwrap_or(Slice { part: 1, of: 1 });
        format!("{}.{:03}-{}", self.name, index * of as usize + part as usize, point.slug())
    }

    fn derive(&self, name: String, point: Option<&Point>, has_shortcuts: bool) -> Result<Scenario, LiveError> {
        let what = format!("derive the scenario {name}");
        let derived = base_of_run(self.scenario, has_shortcuts).and_then(|base| derive(&base, name, point, self.seed));
        let mut scenario = derived.map_err(|source| LiveError::Io { what, source })?;

        // A live run relays the connections between processes only on request.
        if let Backend::Live(_) = self.backend {
            scenario.application.links.get_or_insert(true);
        }
        Ok(scenario)
    }

    fn trial<'run>(&'run self, scenario: &'run Scenario, reference: Option<&'run LiveBaseline>) -> Trial<'run, 'a> {
        let folder = self.trials.artifacts.run_folder(&scenario.name, self.seed);
        let file = quoted_scenario_file(&folder);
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
}

/// Returns the scenario from which a run is derived.
pub(crate) fn base_of_run(scenario: &Scenario, has_shortcuts: bool) -> io::Result<Scenario> {
    if !has_shortcuts {
        return Ok(scenario.clone());
    }
    scenario.with_shortcuts().map_err(|problems| io::Error::other(problems[0].message.clone()))
}

/// Returns the scenario of one run.
pub(crate) fn derive(scenario: &Scenario, name: String, point: Option<&Point>, seed: u64) -> io::Result<Scenario> {
    let derived = with_fault_steps(scenario, &point.map(Point::timeline).unwrap_or_default(), seed);
    let derived = derived.map_err(|problems| io::Error::other(problems[0].message.clone()))?;
    Ok(Scenario { name, description: point.map_or("no fault".to_owned(), |it| it.condition.clone()), ..derived })
}

/// Writes the scenario of a run into its folder.
pub(crate) fn save(scenario: &Scenario, folder: &Path, artifacts: &Artifacts) {
    let point = ferret_scenario::text::visible::escape_line(&scenario.description);
    artifacts.write_drawn(folder, &format!("# Written by `ferret explore`: {point}.\n\n"), scenario);
}

pub(crate) fn quoted_scenario_file(folder: &Path) -> String {
    quoted(&folder.join(DRAWN_FILE).to_string_lossy())
}

/// Replaces the timeline of an application with a point's steps, or adds them to that of the built-in clients. A run
/// passes if it does not reach them, but a saved copy does not.
pub(crate) fn with_fault_steps(scenario: &Scenario, steps: &[String], seed: u64) -> Result<Scenario, Vec<Problem>> {
    let mut scenario = if scenario.has_processes() {
        scenario.with_steps(steps, seed)
    } else {
        scenario.with_further_steps(steps, seed)
    }?;
    scenario.steps.iter_mut().rev().take(steps.len()).for_each(|step| step.may_miss = true);
    Ok(scenario)
}
