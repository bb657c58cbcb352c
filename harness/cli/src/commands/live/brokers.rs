//! Pairs scenarios with brokers, and checks that each broker supports the scenario's steps.

use std::{io, path::PathBuf};

use ferret_live::{
    ApiCheckError, Broker, Commands, Program, check_api, supported_scenario, unsupported, unsupported_thresholds,
};
use ferret_scenario::{Action, Scenario, SimulatedBroker, Step};
use warren_protocol::text::quoted;

use super::{arguments::LiveArgs, broker_arg::BrokerArg};
use crate::{files::paths::place_of_step, terminal::escape::Shown};

/// Why a broker cannot be tested with these options or scenarios.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BrokerError {
    #[error(
        "no rabbitmq-server is installed here: install the package `rabbitmq-server`, or set RABBITMQ_HOME to \
         RabbitMQ's folder"
    )]
    RabbitMqNotInstalled,
    #[error("`{scenario}` is for {nodes} nodes, and --broker names {urls}: give one URL for each")]
    NodeCount { scenario: String, nodes: u64, urls: usize },
    #[error("--upgrade-from is for one broker whose nodes Ferret starts")]
    CannotUpgrade,
    #[error("`{0}` restarts no node, so none would be upgraded: add a step such as rolling-restart")]
    NoRestart(String),
    #[error("{path} begins with the older version {release}: name its `ferret` or `rabbitmq-server` by --upgrade-from")]
    NeedsOlderProgram { path: String, release: String },
    #[error("--api needs exactly one running cluster: name it with --broker URL,URL,URL")]
    ApiWithoutCluster,
    #[error(transparent)]
    Api(#[from] ApiCheckError),
    #[error("not possible with this broker:\n{}\nRemove these, or add --skip-impossible", .0.join("\n"))]
    UnsupportedSteps(Vec<String>),
    /// The scenario needs a feature that this version of the broker lacks.
    #[error("{0}")]
    MissingFeature(String),
    #[error("no scenario can run on this broker")]
    NoScenario,
    /// The path of Ferret's own executable, which contains Warren, is unknown.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl BrokerArg {
    /// Resolves the argument to a broker. `commands` control the nodes of an existing cluster. `older` is the binary
    /// that Ferret starts nodes with before an upgrade.
    pub(in crate::commands) fn broker(
        &self,
        commands: Commands,
        older: Option<PathBuf>,
    ) -> Result<Broker, BrokerError> {
        let program = |path| Program { path, older };
        match self {
            Self::Warren => Ok(Broker::Warren(program(std::env::current_exe()?))),
            Self::RabbitMq => ferret_live::rabbitmq_installed()
                .map(program)
                .map(Broker::RabbitMq)
                .ok_or(BrokerError::RabbitMqNotInstalled),
            Self::Existing(endpoints) => Ok(Broker::Existing(endpoints.clone(), commands)),
        }
    }

    /// Fails if an existing cluster's node count differs from that of any scenario.
    pub(in crate::commands) fn check_node_count(&self, scenarios: &[Scenario]) -> Result<(), BrokerError> {
        let Self::Existing(endpoints) = self else { return Ok(()) };
        let urls = endpoints.len();
        match scenarios.iter().find(|scenario| scenario.cluster.nodes as usize != urls) {
            Some(other) => {
                Err(BrokerError::NodeCount { scenario: other.name.clone(), nodes: other.cluster.nodes, urls })
            }
            None => Ok(()),
        }
    }
}

fn commands(args: &LiveArgs) -> Commands {
    let LiveArgs { kill, start, pause, resume, .. } = args.clone();
    Commands { kill, start, pause, resume }
}

/// A scenario paired with the broker to run it on.
pub(super) struct Trial {
    /// The scenario to run. If there are several brokers, its name includes the broker's label.
    pub scenario: Scenario,
    pub broker: Broker,
    /// The scenario for reproducing a failure in the simulator. `None` unless the run uses Warren and the built-in
    /// clients.
    pub simulated: Option<Scenario>,
    /// The command that repeats this run, although not with identical timing.
    pub rerun_command: RerunCommand,
    /// Why this version of the broker cannot run the scenario, if it cannot.
    pub unsupported: Option<String>,
}

/// Returns a trial for each combination of scenario and broker.
pub(super) fn trials(args: &LiveArgs, scenarios: &[Scenario]) -> Result<Vec<Trial>, BrokerError> {
    let mut trials = Vec::new();
    let mut impossible = Vec::new();
    let mut brokers = args.brokers.clone();
    if brokers.is_empty() {
        let is_used = |broker: &BrokerArg| scenarios.iter().any(|scenario| broker.is_default_for(scenario));
        brokers.extend([BrokerArg::Warren, BrokerArg::RabbitMq].into_iter().filter(is_used));
    }
    if args.upgrade_from.is_some() {
        if brokers.len() > 1 || matches!(brokers[0], BrokerArg::Existing(_)) {
            return Err(BrokerError::CannotUpgrade);
        }
        let restarts = |step: &Step| {
            matches!(
                step.action,
                Action::Kill { .. } | Action::PowerLoss { .. } | Action::Restart { .. } | Action::RollingRestart { .. }
            )
        };
        if let Some(scenario) = scenarios.iter().find(|scenario| !scenario.steps.iter().any(restarts)) {
            return Err(BrokerError::NoRestart(scenario.name.clone()));
        }
    } else if let Some(scenario) = scenarios.iter().find(|scenario| scenario.from.is_some()) {
        let release = scenario.from.clone().unwrap_or_default();
        return Err(BrokerError::NeedsOlderProgram { path: scenario.path.clone(), release });
    }
    if let Some(api) = &args.api {
        if brokers.iter().filter(|broker_arg| matches!(broker_arg, BrokerArg::Existing(_))).count() != 1 {
            return Err(BrokerError::ApiWithoutCluster);
        }
        check_api(api)?;
    }
    let has_app = args.serve || !args.command.is_empty();
    for broker_arg in &brokers {
        broker_arg.check_node_count(scenarios)?;
        let mut broker = broker_arg.broker(commands(args), args.upgrade_from.clone())?;
        if let Broker::Existing(endpoints, _) = &mut broker {
            endpoints.iter_mut().for_each(|endpoint| endpoint.set_api(args.api.clone()));
        }
        for scenario in scenarios.iter().filter(|it| !args.brokers.is_empty() || broker_arg.is_default_for(it)) {
            impossible.extend(scenario.steps.iter().filter_map(|step| {
                let why = ferret_live::refusal(scenario, step, &broker, has_app)?;
                Some(format!("  {}: {why}", place_of_step(scenario, step)))
            }));
            let limits = unsupported_thresholds(scenario);
            impossible.extend(
                limits.map(|limit| format!("  {}: the limit on {}", scenario.path.shown(), limit.metric.name())),
            );
            if scenario.swarm.is_some() {
                let way = "`ferret run` writes the faults generated for a seed to drawn.toml";
                impossible.push(format!("  {}: [swarm] ({way})", scenario.path.shown()));
            }
            let again = rerun_command(scenario, broker_arg, args);
            let has_builtin_clients = !has_app && !scenario.has_processes();
            let is_warren = matches!(broker_arg, BrokerArg::Warren) && !scenario.uses_rabbitmq();
            let simulated = (is_warren && has_builtin_clients).then(|| scenario.clone());
            let mut scenario = supported_scenario(scenario, &broker, has_app);
            if is_warren && !args.brokers.is_empty() {
                // The user has asked for Warren, so it does not stand in for RabbitMQ.
                scenario = scenario.with_broker(SimulatedBroker::Warren).unwrap_or(scenario);
            }
            if args.brokers.len() > 1 {
                scenario.name = format!("{}.{}", scenario.name, broker_arg.label());
            }
            let unsupported = unsupported(&scenario, &broker, has_app || scenario.has_processes());
            trials.push(Trial { scenario, broker: broker.clone(), simulated, rerun_command: again, unsupported });
        }
    }
    if !impossible.is_empty() && !args.skip_impossible {
        return Err(BrokerError::UnsupportedSteps(impossible));
    }
    Ok(trials)
}

fn rerun_command(scenario: &Scenario, broker_arg: &BrokerArg, args: &LiveArgs) -> RerunCommand {
    if let Some(command) = &args.rerun_with {
        return RerunCommand::Given(ferret_app::mask_command(command));
    }

    let mut words = vec![quoted(&scenario.path)];
    let needs_broker = !args.brokers.is_empty() || !matches!(broker_arg, BrokerArg::Warren);
    let broker = needs_broker.then(|| broker_arg.to_string());
    let lasts = args.lasts.map(|lasts| format!("{}s", lasts.as_secs_f64()));
    let older = args.upgrade_from.as_ref().map(|older| older.display().to_string());
    let api = args.api.as_ref().filter(|_| matches!(broker_arg, BrokerArg::Existing(_))).map(ToString::to_string);
    let flags = [
        ("--upgrade-from", &older),
        ("--broker", &broker),
        ("--api", &api),
        ("--kill", &args.kill),
        ("--start", &args.start),
        ("--pause", &args.pause),
        ("--resume", &args.resume),
        ("--for", &lasts),
    ];
    words.extend(flags.into_iter().filter_map(|(flag, value)| Some(format!("{flag} {}", quoted(value.as_ref()?)))));
    words.extend(args.skip_impossible.then(|| "--skip-impossible".to_owned()));
    words.extend(args.serve.then(|| "--serve".to_owned()));
    words.extend(args.variables.iter().map(|name| format!("--env {}", quoted(name))));
    if !args.command.is_empty() {
        words.push("--".to_owned());
        words.extend(args.command.iter().map(|word| quoted(&word.to_string_lossy())));
    }
    RerunCommand::Live { arguments: ferret_app::mask_command(&words.join(" ")) }
}

/// The command that repeats the runs of a trial. Its passwords are masked.
pub(super) enum RerunCommand {
    Live {
        arguments: String,
    },
    /// A test runner's command, from `--rerun-with`.
    Given(String),
}

impl RerunCommand {
    pub fn with_seed(&self, seed: u64) -> String {
        match self {
            // Seed 1 is the default.
            Self::Live { arguments } if seed == 1 => format!("ferret live {arguments}"),
            Self::Live { arguments } => format!("ferret live --seed {seed} {arguments}"),
            Self::Given(command) => command.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rerun_uses_the_seed_of_its_run() {
        let command = RerunCommand::Live { arguments: "a.toml -- app".to_owned() };
        assert_eq!(command.with_seed(7), "ferret live --seed 7 a.toml -- app");
    }

    #[test]
    fn the_command_of_a_test_runner_is_not_edited() {
        let given = "pytest -k 'ferret live'";
        assert_eq!(RerunCommand::Given(given.to_owned()).with_seed(7), given);
    }
}
