//! Obtains a run with its events for `explain`, `diff` and `export`: from its folder, or by simulating it.

use std::path::Path;

use ferret_app::{Observations, Secrets, mask_packets};
use ferret_engine::{FinishedRun, RunOptions};
use ferret_events::History;
use ferret_record::RunResult;
use ferret_reports::NodeLine;
use ferret_scenario::{ClientKind, Scenario};
use ferret_sim::Packet;
use warren::platform::Sabotage;

use crate::{
    error::{CommandError, usage::UsageError},
    files::{
        artifacts::read_observations,
        node_logs,
        paths::Selection,
        run_folder::{LoadRunError, RunFolder},
    },
    memory::runs::is_out_of_memory,
    runner::{
        broker::{self, BrokerOption},
        interrupt::Interrupt,
        run_thread::simulate_on_new_thread,
        simulate::{RunRequest, Simulate},
        simulation,
    },
    terminal::{
        invalid::require_valid,
        streams::{MessageFormat, Streams},
    },
};

pub(crate) struct Loader<'a> {
    pub(crate) simulate: &'a dyn Simulate,
    pub(crate) interrupt: &'a Interrupt,
    /// Whether the packets are needed. They are never stored.
    pub(crate) packets: bool,
}

pub(crate) struct LoadedRun {
    pub(crate) record: RunResult,
    pub(crate) observations: Option<Observations>,
    pub(crate) history: History,
    pub(crate) packets: Vec<Packet>,
    pub(crate) machines: Vec<String>,
    /// Empty unless the run had RabbitMQ nodes in virtual time.
    pub(crate) node_logs: Vec<NodeLine>,
}

impl LoadedRun {
    /// Creates a run without observations or packets.
    pub(crate) fn new(record: RunResult, history: History) -> Self {
        Self { record, observations: None, history, packets: Vec::new(), machines: Vec::new(), node_logs: Vec::new() }
    }
}

/// Why this build cannot repeat a recorded run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RepeatError {
    #[error("the recorded scenario is not valid for this version of Ferret")]
    InvalidScenario,
    #[error("this version of Ferret does not have the planted bug of the recorded run")]
    UnknownBug,
    #[error("this version of Ferret does not have the client of the recorded run")]
    UnknownClient,
    #[error("this build does not reproduce the recorded run (trace {new}, not {old})")]
    OtherTrace { new: String, old: String },
}

impl Loader<'_> {
    /// Simulates a scenario file, or loads the only or the worst run of a folder. `read` reads a stored history.
    pub(crate) fn load(
        &self,
        path: &Path,
        seed: Option<u64>,
        broker: BrokerOption,
        read: impl FnOnce(&RunFolder) -> Result<History, LoadRunError>,
        streams: &mut Streams<'_>,
    ) -> Result<LoadedRun, CommandError> {
        if path.extension().is_none_or(|extension| extension != "toml") {
            if seed.is_some() {
                return Err(UsageError::SeedOfStoredRun.into());
            }
            if broker.broker.is_some() {
                return Err(UsageError::BrokerOfStoredRun.into());
            }
            return self.stored(RunFolder::only_or_worst(path)?, read);
        }
        let mut selection = Selection::read(&[path.to_owned()]);
        broker.select(&mut selection);
        require_valid(&selection, MessageFormat::Human, streams)?;
        let [scenario] = &mut selection.scenarios[..] else {
            return Err(UsageError::NotOneScenario(path.to_owned()).into());
        };
        broker.prepare(scenario, self.simulate)?;
        broker::announce_boot([&*scenario], streams)?;
        self.run(scenario, seed.unwrap_or(scenario.run.seeds.from), RunOptions::default())
    }

    /// Simulates the run again if it has kept no history, or if packets are needed.
    pub(crate) fn stored(
        &self,
        run: RunFolder,
        read: impl FnOnce(&RunFolder) -> Result<History, LoadRunError>,
    ) -> Result<LoadedRun, CommandError> {
        if self.packets {
            if run.record.broker.is_some() {
                return Err(UsageError::PacketsOfLiveRun.into());
            }
            return self.repeat(run.record);
        }
        match read(&run) {
            Err(LoadRunError::NoHistory { .. }) if is_self_contained(&run.record) => self.repeat(run.record),
            history => {
                let observations = read_observations(&run.path);
                let node_logs = node_logs::read(&run.path, &run.record);
                Ok(LoadedRun { observations, node_logs, ..LoadedRun::new(run.record, history?) })
            }
        }
    }

    fn run(&self, scenario: &Scenario, seed: u64, options: RunOptions) -> Result<LoadedRun, CommandError> {
        let options = RunOptions { packets: self.packets, ..options };
        let FinishedRun { record, history, mut packets, machines, observations, log, .. } = simulate_on_new_thread(
            self.simulate,
            RunRequest::new(scenario, seed).with_options(options),
            self.interrupt,
        );
        if self.interrupt.asked() {
            return Err(CommandError::Interrupted);
        }
        if is_out_of_memory(&record) {
            return Err(CommandError::OutOfMemory);
        }

        // A run with processes has masked its packets. The built-in clients can have a password too.
        if !scenario.has_processes() {
            mask_packets(&Secrets::of(&scenario.application, &[]).without_words(), &mut packets);
        }
        let node_logs = node_logs::of_run(&record, &log, &machines);
        Ok(LoadedRun { record, observations, history, packets, machines, node_logs })
    }

    fn repeat(&self, record: RunResult) -> Result<LoadedRun, CommandError> {
        let mismatch = |error| CommandError::NotRepeated { error, replay: record.replay.clone() };
        let scenario = Scenario::parse(&record.scenario.path, &record.scenario.text)
            .map_err(|_| mismatch(RepeatError::InvalidScenario))?;
        if starts_programs(&scenario) {
            return Err(UsageError::PacketsOfApplication { seed: record.seed }.into());
        }
        simulation::check_support(&scenario)?;
        let sabotage = record
            .sabotage
            .as_deref()
            .map(|it| Sabotage::from_name(it).ok_or_else(|| mismatch(RepeatError::UnknownBug)));
        let client = record
            .client
            .as_deref()
            .map(|it| ClientKind::from_name(it).ok_or_else(|| mismatch(RepeatError::UnknownClient)));
        let options =
            RunOptions { sabotage: sabotage.transpose()?, client: client.transpose()?, ..RunOptions::default() };
        let run = self.run(&scenario, record.seed, options)?;
        let new = &run.record.trace_hash;
        let old = &record.trace_hash;
        if new != old {
            return Err(mismatch(RepeatError::OtherTrace { new: new.clone(), old: old.clone() }));
        }
        // The stored verdict includes the checks over all seeds.
        Ok(LoadedRun { record, ..run })
    }
}

/// Returns whether the run can be repeated without starting a command. A record may come from another machine, and
/// reading it must not run its programs.
fn is_self_contained(record: &RunResult) -> bool {
    let scenario = Scenario::parse(&record.scenario.path, &record.scenario.text);
    record.broker.is_none() && scenario.is_ok_and(|scenario| !starts_programs(&scenario))
}

/// RabbitMQ counts too, because the scenario supplies its configuration.
fn starts_programs(scenario: &Scenario) -> bool {
    scenario.has_processes() || scenario.uses_rabbitmq()
}
