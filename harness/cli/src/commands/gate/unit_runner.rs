//! Runs a gate's live scenarios and explorations. They run one after another, so that none disturbs another's timing.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    io,
    num::NonZeroUsize,
    path::Path,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use ferret_live::{App, Broker, LiveError};
use ferret_record::RunResult;
use ferret_reports::Verdict;
use ferret_scenario::Scenario;
use ferret_search::{StoredExploration, Unit, UnitState, gate::entry::Mode};
use warren_protocol::text::quoted;

use crate::{
    commands::gate::entries::Task,
    files::{
        artifacts::{Artifacts, Keep},
        layout::REPORT_FILE,
        writing::io_context,
    },
    runner::{
        broker,
        cutoff::Cutoff,
        explorer::{Exploration, Explorer},
        interrupt::Interrupt,
        limits::Limits,
        simulate::Simulate,
        sweep::Sweep,
        trials::{Backend, Outcome, Trial, Trials},
    },
    terminal::{
        exploration::exploration,
        failure::failure,
        outcome,
        run_object::run_object,
        streams::{MessageFormat, Streams},
    },
};

pub(super) struct UnitRunner<'a> {
    pub(super) simulate: &'a dyn Simulate,
    /// The simulated runs. The units share their limits and their partition.
    pub(super) sweep: &'a Sweep<'a>,
    pub(super) interrupt: &'a Interrupt,
    pub(super) artifacts: &'a Artifacts,
    pub(super) format: MessageFormat,
    pub(super) jobs_max: Option<NonZeroUsize>,
    /// The explorations of the baseline, if the gate has one.
    pub(super) known: Option<&'a BTreeMap<String, StoredExploration>>,
    /// The number of failures so far. An exploration counts once.
    pub(super) failed: AtomicUsize,
}

impl UnitRunner<'_> {
    /// Runs the units of `task` that are in this partition, and stores their results in `units`.
    pub(super) fn run(
        &self,
        task: &Task,
        broker: &Broker,
        units: &mut [Unit],
        streams: &mut Streams<'_>,
    ) -> io::Result<()> {
        let placed = (self.sweep.plan.len()..).zip(units);
        let held = placed.filter(|(place, _)| self.sweep.slice.is_none_or(|slice| slice.holds(*place)));
        let mut units: Vec<&mut Unit> = held.map(|(_, unit)| unit).filter(|unit| unit.name == task.name).collect();
        let must_stop = || self.interrupt.asked() || self.is_spent();
        if units.is_empty() || must_stop() {
            return Ok(());
        }
        match &task.entry.mode {
            Mode::Live { command, .. } => self.run_live(task, broker, command, &mut units, streams),
            Mode::Explore { depth, budget, .. } => {
                let backend =
                    if task.is_simulated() { Backend::Simulation(self.simulate) } else { Backend::Live(broker) };
                self.explore(task, backend, *depth, *budget, units[0], streams)?;
            }
        }
        streams.out.flush()
    }

    fn run_live(
        &self,
        task: &Task,
        broker: &Broker,
        command: &[String],
        units: &mut [&mut Unit],
        streams: &mut Streams<'_>,
    ) {
        let scenario = &Scenario { name: task.name.clone(), ..task.scenario.clone() };
        let trial = |seed| Trial {
            reference: None,
            exploration: None,
            scenario,
            seed,
            backend: Backend::Live(broker),
            folder: self.artifacts.run_folder(&task.name, seed),
            command: rerun_command(task, command, seed),
        };
        let runs: Vec<Trial<'_, '_>> = units.iter().map(|unit| trial(unit.seed)).collect();
        let words: Vec<OsString> = command.iter().map(OsString::from).collect();
        let app = App { command: &words, variables: &[], lasts: None };
        let workers = task.entry.jobs.map_or(1, NonZeroUsize::get);
        let is_spent = || self.is_spent();
        let has_application = scenario.has_processes() || !words.is_empty();
        let cutoff = Cutoff::new(self.interrupt, if has_application { self.sweep.limits.deadline } else { None });
        let trials = Trials { app: (!words.is_empty()).then_some(&app), ..self.trials(workers, &cutoff, &is_spent) };
        let result = trials.run(&runs, |index, Outcome { record: run, .. }| {
            self.count(self.sweep.limits.is_failure(run));
            self.print_run(run, &runs[index].folder, streams);
            units[index].state = UnitState::Ran;
            units[index].runs = vec![run.clone()];
        });
        if let Err(error) = result {
            for unit in units.iter_mut().filter(|unit| !unit.has_started()) {
                unit.state = self.state_after(&error);
            }
        }
    }

    fn explore(
        &self,
        task: &Task,
        backend: Backend<'_>,
        depth: u8,
        budget: Option<Duration>,
        unit: &mut Unit,
        streams: &mut Streams<'_>,
    ) -> io::Result<()> {
        let own_limits = Limits::new(budget, None);
        let is_spent = || self.is_spent() || own_limits.is_past_deadline();
        let cutoff =
            Cutoff::new(self.interrupt, own_limits.deadline.into_iter().chain(self.sweep.limits.deadline).min());
        let simulated = matches!(backend, Backend::Simulation(_)).then_some(&task.scenario);
        broker::announce_boot(simulated, streams)?;
        let trials = &self.trials(backend.workers(broker::jobs(task.entry.jobs, simulated)), &cutoff, &is_spent);
        let Task { scenario, name, .. } = task;
        let broker_options = task.broker_options();
        let explorer = Explorer {
            scenario,
            name,
            seed: unit.seed,
            depth,
            backend,
            broker_options,
            trials,
            slice: None,
            known: self.known.and_then(|known| known.get(&scenario.name)),
            shows_output: false,
        };
        let result = explorer.run(streams, &mut |run, folder, streams| {
            if unit.runs.is_empty() || self.format == MessageFormat::Json {
                self.print_run(run, folder, streams);
            }
            // A violation still counts if a later run ends the exploration with an error.
            unit.runs.push(run.clone());
        });
        match result {
            Ok(Exploration { record, runs, verdict }) => {
                self.artifacts.record_write(self.artifacts.add_remedies(&record, &runs));
                unit.state = UnitState::Explored { verdict, exploration: record };
                unit.runs = runs;
                unit.compare_causes(self.known);
            }
            Err(error) => unit.state = self.state_after(&error),
        }
        let is_crossed =
            unit.runs.iter().any(|run| run.verdict() == Verdict::Pass && self.sweep.limits.is_failure(run));
        self.count(unit.verdict() != Verdict::Pass || is_crossed);
        match unit.exploration().filter(|_| self.format == MessageFormat::Human) {
            Some(record) => write!(streams.out, "{}", exploration(record, false, streams.out_style)),
            None => Ok(()),
        }
    }

    /// Returns the state of a unit that could not run. A full disk also stops the gate, as a failed write does.
    fn state_after(&self, error: &LiveError) -> UnitState {
        if matches!(error, LiveError::Io { source, .. } if source.kind() == io::ErrorKind::StorageFull) {
            let full = io_context("write the nodes' data to", self.artifacts.folder());
            self.artifacts.record_write(Err(full(io::ErrorKind::StorageFull.into())));
        }
        UnitState::Error(ferret_live::mask_urls_in(&error.to_string()))
    }

    fn trials<'a>(&'a self, workers: usize, cutoff: &'a Cutoff, is_spent: &'a (dyn Fn() -> bool + Sync)) -> Trials<'a> {
        let workers = self.jobs_max.map_or(workers, |most| workers.min(most.get()));
        // The report of an application's run is not regenerated on demand.
        let keep = if self.sweep.keep == Keep::Minimal { Keep::Failed } else { self.sweep.keep };
        Trials { app: None, workers, keep, artifacts: self.artifacts, cutoff, is_spent }
    }

    fn is_spent(&self) -> bool {
        self.sweep.limits.reached(self.failed.load(Ordering::Relaxed))
    }

    fn count(&self, is_failure: bool) {
        self.failed.fetch_add(usize::from(is_failure), Ordering::Relaxed);
    }

    fn print_run(&self, run: &RunResult, folder: &Path, streams: &mut Streams<'_>) {
        let style = streams.out_style;
        let text = match self.format {
            MessageFormat::Json => format!("{}\n", run_object(run, &folder.join(REPORT_FILE).to_string_lossy())),
            MessageFormat::Human => {
                let line = outcome::run_line(run, 0, style);
                let failure = failure(run, "", false, style);
                format!("{line}\n{failure}{}", outcome::invariants(&[run], false, style))
            }
        };
        // A closed stream is reported when the verdict is printed.
        let _ = write!(streams.out, "{text}").and_then(|()| streams.out.flush());
    }
}

fn rerun_command(task: &Task, command: &[String], seed: u64) -> String {
    let mut words = vec![format!("ferret live {} --seed {seed}{}", quoted(&task.scenario.path), task.broker_options())];
    words.extend(command.first().map(|_| "--".to_owned()));
    words.extend(command.iter().map(|word| quoted(word)));
    ferret_app::mask_command(&words.join(" "))
}
