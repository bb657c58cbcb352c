//! The parts of a run record that follow from the scenario and the options alone.

use ferret_record::{Latency, MessageCounts, RECORD_VERSION, RunResult, ScenarioInfo, Timeline};
use ferret_scenario::{ClientKind, Scenario, SimulatedBroker};
use warren_platform::Sabotage;
use warren_protocol::text::quoted;

use crate::RunOptions;

/// Returns a run record with the scenario's metadata and no results.
pub fn blank_record(scenario: &Scenario, seed: u64, options: &RunOptions) -> RunResult {
    let (broker, broker_version) = match &scenario.broker {
        SimulatedBroker::RabbitMq { version } => (Some(SimulatedBroker::RABBITMQ.to_owned()), version.clone()),
        SimulatedBroker::Warren => (None, None),
    };

    RunResult {
        version: RECORD_VERSION,
        scenario: ScenarioInfo {
            name: scenario.name.clone(),
            description: scenario.description.clone(),
            path: scenario.path.clone(),
            text: scenario.without_runbook_passwords(&scenario.text),
            tags: scenario.tags.clone(),
            broker,
            broker_version,
        },
        seed,
        sabotage: scenario.sabotage.map(|sabotage| sabotage.name().into()),
        client: options.client.map(|client| client.name().into()),
        broker: None,
        trace_hash: String::new(),
        trace_events: 0,
        replay: replay_command(scenario, seed, options.sabotage, options.client),
        invariants: Default::default(),
        faults: Vec::new(),
        chaos: Vec::new(),
        sometimes: Vec::new(),
        thresholds: Vec::new(),
        messages: MessageCounts::default(),
        virtual_seconds: 0.0,
        wall_seconds: 0.0,
        timeline: Timeline::default(),
        latency: Latency::default(),
        growth: None,
        figures: None,
        coverage: None,
        cluster: None,
        step_counts: Default::default(),
        replicas: None,
    }
}

/// Returns the command that reproduces the run, with its broker, its planted bug and its client.
pub fn replay_command(
    scenario: &Scenario,
    seed: u64,
    sabotage: Option<Sabotage>,
    client: Option<ClientKind>,
) -> String {
    replay_command_with(scenario, seed, sabotage, client, &[])
}

/// Like [`replay_command`], with further `flags` before the application's own arguments.
pub fn replay_command_with(
    scenario: &Scenario,
    seed: u64,
    sabotage: Option<Sabotage>,
    client: Option<ClientKind>,
    flags: &[&str],
) -> String {
    let swarm = if scenario.swarm.is_some() { " --swarm" } else { "" };
    let program = if scenario.from.is_some() && !scenario.uses_rabbitmq() { "ferret-upgrades" } else { "ferret" };
    let mut line = format!("{program} run {}{swarm} --seed {seed}", quoted(&scenario.path));
    if let Some(broker) = scenario.broker_option() {
        line += &format!(" --broker {broker}");
    }
    if let Some(older) = scenario.from.as_ref().filter(|_| scenario.uses_rabbitmq()) {
        line += &format!(" --upgrade-from {}", quoted(older));
    }
    if let Some(sabotage) = sabotage {
        line += &format!(" --sabotage {}", sabotage.name());
    }
    if let Some(client) = client {
        line += &format!(" --client {}", client.name());
    }
    line.extend(scenario.expect.added_thresholds.iter().map(|text| format!(" --threshold {}", quoted(text))));
    line.extend(flags.iter().map(|flag| format!(" {flag}")));
    if let Some(words) = scenario.command_line() {
        line += &format!(" -- {}", words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" "));
    }
    line
}

/// Returns a minimal run record for tests of reports and messages.
pub fn sample_record() -> RunResult {
    let text = "version = 1\nname = \"s\"\nrun = { duration = \"1s\" }\ncluster = { nodes = 1 }\n\
                queues = [{ name = \"q\" }]\npublishers = [{ name = \"p\", queue = \"q\", rate = 1 }]";
    blank_record(&Scenario::parse("s.toml", text).expect("the scenario is valid"), 1, &RunOptions::default())
}
