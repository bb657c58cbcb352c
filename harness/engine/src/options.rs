//! The options of a run that are not part of its scenario.

use std::{path::Path, time::Duration};

use ferret_scenario::{ClientKind, Scenario};
use warren_platform::Sabotage;

/// Command-line options for a run, including overrides of the scenario.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunOptions {
    /// Overrides the scenario's planted bug.
    pub sabotage: Option<Sabotage>,
    /// Overrides the scenario's client library.
    pub client: Option<ClientKind>,
    /// Keeps every trace event, for comparing two runs. The trace is discarded if the run exceeds `hold` events.
    pub record_trace: bool,
    /// Stops the run this long after the load starts. Only violations found by then are reported.
    pub until: Option<Duration>,
    /// Captures the brokers' `tracing` output.
    pub log: bool,
    /// Captures every network packet.
    pub packets: bool,
    /// The event count at which the run starts to check incrementally and to discard settled events. `None` keeps all
    /// events in memory.
    pub hold: Option<usize>,
    /// If the run discards events from memory, it writes the full history to an unnamed temporary file in this folder.
    pub spool: Option<&'static Path>,
    /// Whether Warren stands in for RabbitMQ if the scenario names no broker. A run in which RabbitMQ could have lost
    /// messages is then undecided.
    pub is_about_rabbitmq: bool,
}

impl RunOptions {
    /// Returns the scenario with these overrides, and with the steps that its swarm draws for `seed`.
    pub fn scenario_for_seed(&self, scenario: &Scenario, seed: u64) -> Scenario {
        self.applied_to(scenario).drawn_by_swarm(seed)
    }

    /// Returns whether a run of `scenario` on Warren must also hold on RabbitMQ.
    pub fn has_stand_in(&self, scenario: &Scenario) -> bool {
        self.is_about_rabbitmq && self.sabotage.is_none() && !scenario.asks_for_broker()
    }

    /// Returns the scenario with these overrides.
    pub fn applied_to(&self, scenario: &Scenario) -> Scenario {
        let mut scenario = scenario.clone();
        scenario.sabotage = self.sabotage.or(scenario.sabotage);
        scenario.run.client = self.client.unwrap_or(scenario.run.client);
        scenario
    }
}
