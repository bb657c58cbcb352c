//! Pairs scenarios with brokers, and checks that each broker supports the scenario's steps.

use std::{io, path::PathBuf};

use ferret_live::{Broker, Commands, Program};
use ferret_model::{Action, Scenario, Step};
use warren_types::text::quoted;

use super::{arguments::LiveArgs, broker_arg::BrokerArg};
use crate::cli::terminal::escape::Shown;

impl BrokerArg {
    /// Resolves the argument to a broker. `commands` control the nodes of an existing cluster. `older` is the binary
    /// that Ferret starts nodes with before an upgrade.
    ///
    /// # Errors
    /// The inner error explains why the broker cannot be tested.
    pub(in crate::cli::commands) fn broker(
        &self,
        commands: Commands,
        older: Option<PathBuf>,
    ) -> io::Result<Result<Broker, String>> {
        let program = |path| Program { path, older };
        Ok(match self {
            Self::Warren => Ok(Broker::Warren(program(std::env::current_exe()?))),
            Self::RabbitMq => ferret_live::rabbitmq_installed().map(program).map(Broker::RabbitMq).ok_or_else(|| {
                "no rabbitmq-server is installed here: install the package `rabbitmq-server`, or set RABBITMQ_HOME to \
                 RabbitMQ's folder"
                    .to_owned()
            }),
            Self::Existing(endpoints) => Ok(Broker::Existing(endpoints.clone(), commands)),
        })
    }

    /// Returns an error message if an existing cluster's node count differs from that of any scenario.
    pub(in crate::cli::commands) fn node_count_error(&self, scenarios: &[Scenario]) -> Option<String> {
        let Self::Existing(endpoints) = self else { return None };
        let other = scenarios.iter().find(|scenario| scenario.cluster.nodes as usize != endpoints.len());
        other.map(|Scenario { name, cluster, .. }| {
            format!(
                "`{name}` is for {} nodes, and --broker names {}: give one URL for each",
                cluster.nodes,
                endpoints.len()
            )
        })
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
    pub rerun_command: String,
    /// Why this version of the broker cannot run the scenario, if it cannot.
    pub unsupported: Option<String>,
}

/// Returns a trial for each combination of scenario and broker.
///
/// # Errors
/// The inner error describes the unsupported options or steps.
pub(super) fn trials(args: &LiveArgs, scenarios: &[Scenario]) -> io::Result<Result<Vec<Trial>, String>> {
    let mut trials = Vec::new();
    let mut impossible = Vec::new();
    let brokers = match &args.brokers[..] {
        [] => &[BrokerArg::Warren][..],
        some => some,
    };
    if args.from.is_some() {
        if brokers.len() > 1 || matches!(brokers[0], BrokerArg::Existing(_)) {
            return Ok(Err("--from is for one broker whose nodes Ferret starts".to_owned()));
        }
        let restarts = |step: &Step| {
            matches!(
                step.action,
                Action::Kill { .. } | Action::PowerLoss { .. } | Action::Restart { .. } | Action::RollingRestart { .. }
            )
        };
        if let Some(scenario) = scenarios.iter().find(|scenario| !scenario.steps.iter().any(restarts)) {
            return Ok(Err(format!(
                "`{}` restarts no node, so none would be upgraded: add a step such as rolling-restart",
                scenario.name
            )));
        }
    }
    if let (None, Some(scenario)) = (&args.from, scenarios.iter().find(|scenario| scenario.from.is_some())) {
        let path = &scenario.path;
        let from = scenario.from.as_deref().unwrap_or_default();
        return Ok(Err(format!("{path} begins with Warren {from}: name a `ferret` of that build by --from PROGRAM")));
    }
    if let Some(api) = &args.api {
        if brokers.iter().filter(|broker_arg| matches!(broker_arg, BrokerArg::Existing(_))).count() != 1 {
            return Ok(Err("--api needs exactly one running cluster: name it with --broker URL,URL,URL".to_owned()));
        }
        if let Err(why) = ferret_live::check_api(api) {
            return Ok(Err(why));
        }
    }
    let has_app = args.serve || !args.command.is_empty();
    for broker_arg in brokers {
        if let Some(why) = broker_arg.node_count_error(scenarios) {
            return Ok(Err(why));
        }
        let mut broker = match broker_arg.broker(commands(args), args.from.clone())? {
            Ok(broker) => broker,
            Err(why) => return Ok(Err(why)),
        };
        if let Broker::Existing(endpoints, _) = &mut broker {
            endpoints.iter_mut().for_each(|endpoint| endpoint.set_api(args.api.clone()));
        }
        for scenario in scenarios {
            impossible.extend(scenario.steps.iter().filter_map(|step| {
                let why = ferret_live::refusal(scenario, step, &broker, has_app)?;
                Some(format!("  {}:{}: {why}", scenario.path.shown(), step.line))
            }));
            let limits = ferret_live::unsupported_thresholds(scenario);
            impossible.extend(
                limits.map(|limit| format!("  {}: the limit on {}", scenario.path.shown(), limit.metric.name())),
            );
            if scenario.swarm.is_some() {
                let way = "`ferret run` writes the faults generated for a seed to drawn.toml";
                impossible.push(format!("  {}: [swarm] ({way})", scenario.path.shown()));
            }
            let again = rerun_command(scenario, broker_arg, args);
            let simulated = (matches!(broker_arg, BrokerArg::Warren) && !has_app && !scenario.has_processes())
                .then(|| scenario.clone());
            let mut scenario = ferret_live::supported_scenario(scenario, &broker, has_app);
            if brokers.len() > 1 {
                scenario.name = format!("{}.{}", scenario.name, broker_arg.label());
            }
            let unsupported = ferret_live::unsupported(&scenario, &broker, has_app || scenario.has_processes());
            trials.push(Trial { scenario, broker: broker.clone(), simulated, rerun_command: again, unsupported });
        }
    }
    if !impossible.is_empty() && !args.skip_impossible {
        return Ok(Err(format!(
            "not possible with this broker:\n{}\nRemove these, or add --skip-impossible",
            impossible.join("\n")
        )));
    }
    Ok(Ok(trials))
}

fn rerun_command(scenario: &Scenario, broker_arg: &BrokerArg, args: &LiveArgs) -> String {
    if let Some(command) = &args.rerun_with {
        return ferret_app::mask_command(command);
    }
    let mut words = vec!["ferret live".to_owned(), quoted(&scenario.path)];
    let broker = (!matches!(broker_arg, BrokerArg::Warren)).then(|| broker_arg.to_string());
    let lasts = args.lasts.map(|lasts| format!("{}s", lasts.as_secs_f64()));
    let older = args.from.as_ref().map(|older| older.display().to_string());
    let api = args.api.as_ref().filter(|_| matches!(broker_arg, BrokerArg::Existing(_))).map(ToString::to_string);
    let flags = [
        ("--from", &older),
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
    ferret_app::mask_command(&words.join(" "))
}

/// Adds `--seed` to a rerun command, before the application's own arguments. Seed 1 is the default.
pub(super) fn with_seed(command: &str, seed: u64) -> String {
    if seed == 1 {
        command.to_owned()
    } else {
        command.replacen("ferret live", &format!("ferret live --seed {seed}"), 1)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_rerun_uses_the_seed_of_its_run() {
        assert_eq!(super::with_seed("ferret live a.toml -- app", 7), "ferret live --seed 7 a.toml -- app");
    }
}
