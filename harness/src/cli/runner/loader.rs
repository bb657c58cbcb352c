//! Obtains a run with its events for `explain`, `diff` and `export`: from its folder, or by simulating it.

use std::{io, path::Path};

use ferret_app::Observations;
use ferret_events::History;
use ferret_model::{ClientKind, Scenario};
use ferret_reports::{RunRecord, Verdict};
use ferret_run::{RunOptions, progress::Progress};
use ferret_sim::Packet;
use warren::platform::Sabotage;

use crate::cli::{
    exit,
    files::{
        artifacts::read_observations,
        paths::Selection,
        run_folder::{LoadRunError, RunFolder},
    },
    runner::{
        interrupt::Interrupt,
        run_thread::observe_on_new_thread,
        simulate::{Simulate, Simulated},
        simulation,
    },
    terminal::{escape::Shown, invalid::report_invalid, streams::Streams},
};

pub(crate) struct Loader<'a, S> {
    pub(crate) simulate: &'a S,
    pub(crate) interrupt: &'a Interrupt,
    /// Whether the packets are needed. They are never stored.
    pub(crate) packets: bool,
}

pub(crate) struct LoadedRun {
    pub(crate) record: RunRecord,
    pub(crate) observations: Option<Observations>,
    pub(crate) history: History,
    pub(crate) packets: Vec<Packet>,
    pub(crate) machines: Vec<String>,
}

/// An exit code, and a message unless that has been printed.
pub(crate) struct LoadError(u8, Option<String>);

impl LoadError {
    fn usage(error: impl ToString) -> Self {
        Self(exit::USAGE, Some(error.to_string()))
    }

    /// Prints the message, and returns the exit code.
    pub(crate) fn report(self, streams: &mut Streams<'_>) -> io::Result<u8> {
        self.1.map_or(Ok(()), |why| writeln!(streams.err, "ferret: {why}")).map(|()| self.0)
    }
}

impl From<LoadRunError> for LoadError {
    fn from(error: LoadRunError) -> Self {
        Self::usage(error)
    }
}

impl<S: Simulate> Loader<'_, S> {
    /// Simulates a scenario file, or loads the only or the worst run of a folder. `read` reads a stored history.
    pub(crate) fn load(
        &self,
        path: &Path,
        seed: Option<u64>,
        read: impl FnOnce(&RunFolder) -> Result<History, LoadRunError>,
        streams: &mut Streams<'_>,
    ) -> io::Result<Result<LoadedRun, LoadError>> {
        if path.extension().is_none_or(|extension| extension != "toml") {
            return Ok(match seed {
                Some(_) => Err(LoadError::usage("--seed is for a scenario; a recorded run already has a seed")),
                None => RunFolder::only_or_worst(path).map_err(LoadError::from).and_then(|run| self.stored(run, read)),
            });
        }
        let selection = Selection::read(&[path.to_owned()]);
        if !selection.is_valid() {
            report_invalid(&selection, streams)?;
            return Ok(Err(LoadError(exit::INVALID_SCENARIO, None)));
        }
        Ok(match &selection.scenarios[..] {
            [scenario] => self.run(scenario, seed.unwrap_or(scenario.run.seeds.from), RunOptions::default()),
            _ => Err(LoadError::usage(format!("{} is not one scenario; name one file", path.shown()))),
        })
    }

    /// Simulates the run again if it has kept no history, or if packets are needed.
    pub(crate) fn stored(
        &self,
        run: RunFolder,
        read: impl FnOnce(&RunFolder) -> Result<History, LoadRunError>,
    ) -> Result<LoadedRun, LoadError> {
        if self.packets {
            if run.record.broker.is_some() {
                return Err(LoadError::usage("a live run has no packet capture: export a run of `ferret run`"));
            }
            return self.repeat(run.record);
        }
        match read(&run) {
            Err(LoadRunError::NoHistory { .. }) if is_self_contained(&run.record) => self.repeat(run.record),
            history => Ok(LoadedRun {
                history: history?,
                observations: read_observations(&run.path),
                record: run.record,
                packets: Vec::new(),
                machines: Vec::new(),
            }),
        }
    }

    fn run(&self, scenario: &Scenario, seed: u64, options: RunOptions) -> Result<LoadedRun, LoadError> {
        if let Some(why) = simulation::refusal(scenario) {
            return Err(LoadError::usage(why));
        }
        let options = RunOptions { packets: self.packets, ..options };
        let (Simulated { record, history, packets, machines, .. }, observations, _) =
            observe_on_new_thread(self.simulate, scenario, seed, &options, self.interrupt, &Progress::default());
        if self.interrupt.asked() {
            return Err(LoadError(exit::INCOMPLETE, Some("interrupted; nothing was written".to_owned())));
        }
        Ok(LoadedRun { record, observations, history, packets, machines })
    }

    fn repeat(&self, record: RunRecord) -> Result<LoadedRun, LoadError> {
        let mismatch = |what: &str| {
            let text = format!("{what}; run it again, and use the new run: {}", record.replay);
            LoadError(Verdict::NotDeterministic.exit_code(), Some(text))
        };
        let lacks = |what| mismatch(&format!("this version of Ferret does not have the {what} of the recorded run"));
        let scenario = Scenario::parse(&record.scenario.path, &record.scenario.text)
            .map_err(|_| mismatch("the recorded scenario is not valid for this version of Ferret"))?;
        if scenario.has_processes() {
            return Err(LoadError::usage(format!(
                "packets are not stored, and Ferret starts no commands from a stored run: export its scenario or its \
                 drawn.toml, with --seed {}",
                record.seed
            )));
        }
        let sabotage = record.sabotage.as_deref().map(|it| Sabotage::from_name(it).ok_or_else(|| lacks("planted bug")));
        let client = record.client.as_deref().map(|it| ClientKind::from_name(it).ok_or_else(|| lacks("client")));
        let options =
            RunOptions { sabotage: sabotage.transpose()?, client: client.transpose()?, ..RunOptions::default() };
        let run = self.run(&scenario, record.seed, options)?;
        let new = &run.record.trace_hash;
        let old = &record.trace_hash;
        if new != old {
            return Err(mismatch(&format!("this build does not reproduce the recorded run (trace {new}, not {old})")));
        }
        // The stored verdict includes the checks over all seeds.
        Ok(LoadedRun { record, ..run })
    }
}

/// Returns whether the run can be repeated without starting a command. A record may come from another machine, and
/// reading it must not run its programs.
fn is_self_contained(record: &RunRecord) -> bool {
    let scenario = Scenario::parse(&record.scenario.path, &record.scenario.text);
    record.broker.is_none() && scenario.is_ok_and(|scenario| !scenario.has_processes())
}
