//! The command-line arguments of `ferret live`.

use std::{
    ffi::OsString,
    num::{NonZeroU32, NonZeroUsize},
    path::PathBuf,
    time::Duration,
};

use clap::{Args, ValueHint};
use ferret_live::{HttpApi, VARIABLES, mask_passwords};

use super::{
    broker_arg::BrokerArg,
    masked::{Masked, scenario_path},
};
use crate::{commands::options::budget_parser, error::argument::ArgumentError};

const EXAMPLES: &str = "\
Examples:
  ferret live builtin:live
      Starts three Warren processes. Nodes are killed and restarted, one leader is paused as by
      SIGSTOP, and another is isolated. The scenario's clients publish and consume throughout,
      and their history is checked as in a simulation.
  ferret live builtin:smoke --skip-impossible
      Runs simulation scenarios, skipping the steps that real processes do not support.
  ferret live my.toml --repeat 20
      Live runs are not deterministic. This counts the failures in twenty runs.
  ferret live builtin:live/killed-leader.toml -- npm test
      Your own application, in any language, in the place of the scenario's clients. It finds the
      cluster under AMQP_URL (AMQP_URLS has all nodes, AMQP_HOST and AMQP_PORT the first; AMQPS_URL
      is for TLS, with the certificate AMQPS_CA). Ferret tracks every message, and distinguishes
      losses in the broker from errors in the application. The faults begin when the application
      first uses the broker.
  ferret live shop.toml
      Starts the scenario's [[processes]], and runs its [[checks]] when they are quiet.
  ferret live my.toml --for 30s --env BROKER_URL -- ./worker
      Stops a long-running service after 30 s, and also passes the URL in BROKER_URL.
  ferret live builtin:live/from-tests.toml -- pytest
      Tests can inject their own faults: POST a step to $FERRET_URL/faults, such as
      {\"kill\": {\"node\": \"leader:orders\"}, \"for\": \"3s\"}, then GET $FERRET_URL/verdict.
  ferret live builtin:live/from-tests.toml --serve
      Keeps the cluster running until Ctrl-C, for clients that you start separately.
  ferret live builtin:live/isolated-follower.toml --broker rabbitmq
      Three nodes of the RabbitMQ that is installed here. No root, no Docker, no settings changed.
  ferret live builtin:live/killed-leader.toml --broker warren --broker rabbitmq --repeat 10
      Alternates between both brokers, then prints the median and worst metrics of each.
  ferret live builtin:live/rolling-restart.toml --upgrade-from ~/old/ferret
      A rolling upgrade: nodes start on the older build and restart on this build.
      With --broker rabbitmq it is an older rabbitmq-server, and RABBITMQ_HOME has the newer one.
  ferret live my.toml --broker amqp://rabbit1,amqp://rabbit2,amqp://rabbit3 \\
      --kill 'docker kill rabbit$NODE' --start 'docker start rabbit$NODE' -- npm test
      Uses a running cluster as nodes n1 to n3. Only client traffic passes through Ferret.

Steps that a broker does not support are listed, with the reason, before anything starts.
A run takes the scenario's duration in real time, plus `liveness` and the final drain.
Nodes listen on free ports of 127.0.0.1, and stop when Ferret exits for any reason.
Their logs are in nodes/, next to the run's report.

Invariants that need the nodes' internal state are not checked. `ferret run` checks them, and its
runs are reproducible.

Exit codes: as in `ferret run`.";

/// Run scenarios on real processes: Warren, RabbitMQ, or a cluster of your own
#[derive(Clone, Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret live --help` for examples and what is possible.")]
pub(crate) struct LiveArgs {
    /// Scenario files, or folders to search for `.toml` files; the default is ./ferret.toml
    #[arg(required = true, value_name = "PATH", value_hint = ValueHint::AnyPath, value_parser = scenario_path())]
    pub(super) paths: Vec<PathBuf>,

    /// The broker to test: warren, rabbitmq (installed locally), or the URLs of a running cluster
    ///
    /// If given more than once, each scenario runs on each broker in turn. [default: the scenario's `broker`, or
    /// warren]
    #[arg(long = "broker", value_name = "BROKER", value_parser = Masked(str::parse::<BrokerArg>))]
    pub(super) brokers: Vec<BrokerArg>,

    /// The management API of your cluster, as http://USER:PASSWORD@HOST:15672
    ///
    /// Ferret reads queues, bindings and policies from it, and changes nothing. The user must be an administrator.
    #[arg(long, value_name = "URL", value_parser = Masked(HttpApi::from_url))]
    pub(super) api: Option<HttpApi>,

    /// Start the nodes with this older `ferret` or `rabbitmq-server`. A node is upgraded when it restarts
    #[arg(long, alias = "from", value_name = "PROGRAM")]
    pub(super) upgrade_from: Option<PathBuf>,

    /// The command that kills a node of your cluster; $NODE is the node's number
    #[arg(long, value_name = "COMMAND", requires = "start")]
    pub(super) kill: Option<String>,

    /// The command that restarts a killed node
    #[arg(long, value_name = "COMMAND", requires = "kill")]
    pub(super) start: Option<String>,

    /// The command that pauses a node of your cluster
    #[arg(long, value_name = "COMMAND", requires = "resume")]
    pub(super) pause: Option<String>,

    /// The command that resumes a paused node
    #[arg(long, value_name = "COMMAND", requires = "pause")]
    pub(super) resume: Option<String>,

    /// The seed for the scenario's random choices; repeated runs use the following seeds
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(super) seed: u64,

    /// How many times to run each scenario
    #[arg(long, value_name = "N", default_value = "1")]
    pub(super) repeat: NonZeroU32,

    /// The number of parallel runs, each on its own cluster
    #[arg(long, value_name = "N", default_value = "1", conflicts_with = "serve")]
    pub(super) jobs: NonZeroUsize,
    /// Skip steps that are not supported on real processes
    #[arg(long)]
    pub(super) skip_impossible: bool,

    /// Also pass the first node's URL to the command in this variable; NAME=AMQP_HOST passes the host
    #[arg(long = "env", value_name = "NAME", value_parser = Masked(parse_env_alias), requires = "command")]
    pub(super) variables: Vec<String>,

    /// Keep the cluster running and print its addresses; Ctrl-C or POST /end gives the verdict
    #[arg(long, conflicts_with_all = ["command", "repeat"])]
    pub(super) serve: bool,

    /// Send SIGTERM to the command after this time: 90s, 10m; the default is to wait until it exits
    #[arg(long = "for", value_name = "TIME", value_parser = budget_parser, requires = "command")]
    pub(super) lasts: Option<Duration>,

    /// The command that reports show for repeating the run. The helpers for test runners set it
    #[arg(long, value_name = "COMMAND", hide = true)]
    pub(super) rerun_with: Option<String>,

    /// List every invariant with its check count, including invariants that hold
    #[arg(short, long)]
    pub(super) verbose: bool,

    /// The output folder; the default is a new folder in target/ferret
    #[arg(long, value_name = "DIR")]
    pub(super) out: Option<PathBuf>,

    /// The command that runs your application, which replaces the scenario's clients
    #[arg(last = true, value_name = "COMMAND")]
    pub(super) command: Vec<OsString>,
}

/// Parses an `--env` value: `NAME`, or `NAME=SOURCE`, where `SOURCE` is a variable that Ferret sets, such as
/// `AMQP_HOST`.
fn parse_env_alias(text: &str) -> Result<String, ArgumentError> {
    let masked = mask_passwords(text);
    let (name, of) = masked.split_once('=').unwrap_or((&masked, VARIABLES[0]));
    match (name, VARIABLES.contains(&of)) {
        ("", _) => Err(ArgumentError::UnnamedVariable),
        _ if name.contains(char::is_whitespace) => Err(ArgumentError::VariableWithSpace(name.to_owned())),
        (_, true) => Ok(masked.clone()),
        (_, false) => Err(ArgumentError::UnknownVariable { name: name.to_owned(), value: of.to_owned() }),
    }
}
