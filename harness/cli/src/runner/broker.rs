//! `--broker`: selects the broker of simulated runs, and checks that RabbitMQ can run a scenario here.
//!
//! The broker and RabbitMQ's version are written into the scenario's text before any run. Records, generated scenarios
//! and reproducers therefore have both.

use std::{io, num::NonZeroUsize, path::Path};

use clap::{Args, ValueEnum};
use ferret_engine::Support;
use ferret_live::unsupported_thresholds;
use ferret_scenario::{Scenario, SimulatedBroker, text::visible};
use ferret_virtual_time::{PlantError, SupportError};
use warren::platform::Sabotage;

use crate::{
    files::paths::{Selection, place_of_step},
    memory::supply::Supply,
    runner::{
        pool,
        simulate::Simulate,
        simulation::{self, CannotSimulate},
    },
    terminal::streams::Streams,
};

/// The memory that the nodes of one run need.
const RABBITMQ_RUN_BYTES: u64 = 1 << 30;

#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct BrokerOption {
    /// The broker to run in virtual time, overriding the scenario's `broker` and `broker-version`
    #[arg(long, value_name = "BROKER", value_enum)]
    pub(crate) broker: Option<BrokerName>,
}

#[derive(Clone, Debug, Default, Args)]
pub(crate) struct UpgradeOption {
    /// Start the nodes with this older installation or image of RabbitMQ, overriding the scenario's `from`
    #[arg(long, alias = "from", value_name = "OLDER")]
    upgrade_from: Option<String>,
}

impl UpgradeOption {
    pub(crate) fn is_given(&self) -> bool {
        self.upgrade_from.is_some()
    }

    /// Gives each scenario this older version, and so the broker RabbitMQ. Call it before [`BrokerOption::select`].
    pub(crate) fn select(&self, selection: &mut Selection) {
        let Some(older) = &self.upgrade_from else { return };
        let older = absolute_if_present(Path::new("."), older);
        selection.change_broker(&SimulatedBroker::RabbitMq { version: None });
        selection.scenarios.iter_mut().for_each(|scenario| *scenario = scenario.starting_from(&older));
    }
}

/// A reproducer or a stored run is read from another folder, so it needs the whole path.
pub(crate) fn absolute_if_present(folder: &Path, name: &str) -> String {
    let path = folder.join(name).canonicalize().ok().filter(|_| Path::new(name).is_relative());
    path.map_or_else(|| name.to_owned(), |path| path.to_string_lossy().into_owned())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum BrokerName {
    Warren,
    Rabbitmq,
}

/// Why a scenario cannot run in virtual time on its broker.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(transparent)]
    Machine(#[from] CannotSimulate),
    #[error("not possible with RabbitMQ in virtual time:\n{}\nRemove these, or use --broker warren", .0.join("\n"))]
    Unsupported(Vec<String>),
    #[error(
        "{path} is for RabbitMQ {pinned}, but {installed} is installed: set RABBITMQ_HOME to version {pinned}, or add \
         --broker rabbitmq to use {installed}"
    )]
    OtherVersion { path: String, pinned: String, installed: String },
    #[error("{path} runs on RabbitMQ, in which only `skip-sync` can be planted: `{bug}` needs --broker warren")]
    PlantedBug { path: String, bug: &'static str },
    #[error("`{bug}` cannot be planted in {path}: it needs --broker rabbitmq, and a scenario without processes")]
    Patch { path: String, bug: &'static str },
    #[error(transparent)]
    Plant(#[from] PlantError),
}

impl Refusal {
    /// Returns whether no machine could run the scenario.
    pub(crate) fn is_invalid_setting(&self) -> bool {
        matches!(self, Self::Machine(CannotSimulate::Application(error)) if error.is_invalid_setting())
    }
}

impl From<SupportError> for Refusal {
    fn from(error: SupportError) -> Self {
        Self::Machine(error.into())
    }
}

impl BrokerOption {
    /// Accepts the files of built-in clients that are valid only with this broker. Call it before a filter.
    pub(crate) fn admit(self, selection: &mut Selection) {
        if self.broker == Some(BrokerName::Rabbitmq) {
            selection.read_invalid_for_rabbitmq();
        }
    }

    /// Gives each scenario this broker. A scenario with settings that the broker lacks becomes invalid.
    pub(crate) fn select(self, selection: &mut Selection) {
        match self.broker {
            None => {}
            Some(BrokerName::Warren) => selection.change_broker(&SimulatedBroker::Warren),
            Some(BrokerName::Rabbitmq) => selection.change_broker(&SimulatedBroker::RabbitMq { version: None }),
        }
    }

    /// Checks that a selected scenario can be simulated here, and writes the installed version of RabbitMQ into it.
    /// Enable the swarm first, because it replaces the steps and the thresholds.
    pub(crate) fn prepare(self, scenario: &mut Scenario, simulate: &dyn Simulate) -> Result<(), Refusal> {
        if !scenario.uses_rabbitmq() {
            return Ok(simulation::check_support(scenario)?);
        }
        check_steps_and_thresholds(scenario)?;
        let installed = simulate.installed_rabbitmq(scenario)?;
        let other_pin = scenario.broker.version().filter(|pinned| *pinned != installed);
        if let Some(pinned) = other_pin.filter(|_| self.broker.is_none()) {
            return Err(Refusal::OtherVersion { path: scenario.path.clone(), pinned: pinned.to_owned(), installed });
        }
        let pinned = scenario.with_broker(SimulatedBroker::RabbitMq { version: Some(installed) });
        *scenario = pinned.expect("the scenario is valid for RabbitMQ");
        if let Some(older) = &scenario.from {
            *scenario = scenario.starting_from(&absolute_if_present(&scenario.working_directory(), older));
        }
        Ok(simulate.check_rabbitmq(scenario)?)
    }

    /// Like [`Self::prepare`]. The exploration of an application drops the timeline, and keeps the thresholds.
    pub(crate) fn prepare_for_exploration(
        self,
        scenario: &mut Scenario,
        simulate: &dyn Simulate,
    ) -> Result<(), Refusal> {
        if scenario.has_processes() {
            scenario.steps.clear();
        }
        self.prepare(scenario, simulate)
    }
}

/// Fails if a run on RabbitMQ would have a step that it does not support, or a limit that it cannot measure.
pub(crate) fn check_steps_and_thresholds(scenario: &Scenario) -> Result<(), Refusal> {
    let keeps_timeline = scenario.swarm.as_ref().is_none_or(|swarm| swarm.keeps);
    if !scenario.uses_rabbitmq() || !keeps_timeline {
        return Ok(());
    }
    let path = &scenario.path;
    let support = Support::simulated_rabbitmq();
    let steps = scenario.steps.iter().filter_map(|step| {
        let reason = support.refusal(&step.needs())?;
        let suffix = if step.trigger.is_some() { ", with its trigger" } else { "" };
        Some(format!("  {}: {}{suffix} ({reason})", place_of_step(scenario, step), step.action.kind()))
    });
    let limits = unsupported_thresholds(scenario)
        .map(|limit| format!("  {path}: the limit on {} (only Warren reports it)", limit.metric.name()));
    let lines: Vec<String> = steps.chain(limits).collect();
    if lines.is_empty() { Ok(()) } else { Err(Refusal::Unsupported(lines)) }
}

/// Fails if the scenario's broker does not have the planted bug.
pub(crate) fn check_sabotage(scenario: &Scenario, bug: Option<Sabotage>) -> Result<(), Refusal> {
    match bug.filter(|bug| !scenario.broker.can_plant(*bug)) {
        Some(bug) => Err(Refusal::PlantedBug { path: scenario.path.clone(), bug: bug.name() }),
        None => Ok(()),
    }
}

/// Returns a name such as `Warren` or `RabbitMQ 4.2.5`.
pub(crate) fn describe(broker: &SimulatedBroker) -> String {
    match broker {
        SimulatedBroker::Warren => "Warren".to_owned(),
        SimulatedBroker::RabbitMq { version: None } => "RabbitMQ".to_owned(),
        SimulatedBroker::RabbitMq { version: Some(version) } => format!("RabbitMQ {version}"),
    }
}

/// Says why the first result will be late, if a scenario uses RabbitMQ.
pub(crate) fn announce_boot<'a>(
    scenarios: impl IntoIterator<Item = &'a Scenario>,
    streams: &mut Streams<'_>,
) -> io::Result<()> {
    let Some(scenario) = scenarios.into_iter().find(|scenario| scenario.uses_rabbitmq()) else { return Ok(()) };
    let mut broker = describe(&scenario.broker);
    if let Some(older) = &scenario.from {
        broker = format!("{older}, for an upgrade to {broker},");
    }
    writeln!(
        streams.err,
        "booting {broker} in virtual time; this takes about 30 s for each cluster that is not cached"
    )?;
    streams.err.flush()
}

/// Names the queues of the definitions that no client tests. On Warren, it also names the other definitions that the
/// built-in clients run without. Other runs have those in their results.
pub(crate) fn announce_left_out(scenarios: &[Scenario], streams: &mut Streams<'_>) -> io::Result<()> {
    for scenario in scenarios.iter().filter(|scenario| !scenario.has_processes()) {
        let mut entries = Vec::new();
        if !scenario.uses_rabbitmq() {
            entries.extend(scenario.rabbitmq.left_out.iter().cloned().chain(scenario.settings_that_warren_lacks()));
        }
        entries.extend(scenario.untested_queues());

        for entry in &entries {
            writeln!(streams.err, "note: left out of {}: {}", scenario.name, visible::escape_line(entry))?;
        }
    }
    Ok(())
}

/// Returns `--jobs`. Its default for RabbitMQ is limited by the available memory.
pub(crate) fn jobs<'a>(
    requested: Option<NonZeroUsize>,
    scenarios: impl IntoIterator<Item = &'a Scenario>,
) -> Option<NonZeroUsize> {
    if requested.is_some() || !scenarios.into_iter().any(Scenario::uses_rabbitmq) {
        return requested;
    }
    let fitting = usize::try_from(Supply::of_this_process().bytes_without_swapping()? / RABBITMQ_RUN_BYTES).ok()?;
    NonZeroUsize::new(fitting.clamp(1, pool::workers(None)))
}
