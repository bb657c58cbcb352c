//! What `ferret live` is told.

use std::{ffi::OsString, num::NonZeroU32, path::PathBuf, time::Duration};

use clap::{Args, ValueHint};

use super::{
    asked::Asked,
    masked::{Masked, scenario_path},
};
use crate::{
    cli::commands::options::budget_parser,
    live::{HttpApi, VARIABLES, mask_passwords},
};

const EXAMPLES: &str = "\
Examples:
  ferret live builtin:live
      Three Warren nodes, each a process of its own: nodes are killed and restarted, a leader is
      stopped as by SIGSTOP, another one is cut off. The scenario's clients publish and consume all
      the while, and are judged as in a simulation.
  ferret live scenarios/smoke --skip-impossible
      Scenarios of simulations, without the steps that nobody can do to real processes.
  ferret live my.toml --repeat 20
      Real runs differ from time to time: how many of twenty fail?
  ferret live builtin:live/killed-leader.toml -- npm test
      Your own application, in any language, in the place of the scenario's clients. It finds the
      cluster under AMQP_URL (AMQP_URLS has all nodes, AMQP_HOST and AMQP_PORT the first; AMQPS_URL
      is for TLS, with the certificate AMQPS_CA). What it publishes and consumes is followed,
      message by message: what the broker lost, and what the application did. The faults begin when
      it first uses the broker.
  ferret live my.toml --for 30s --env BROKER_URL -- ./worker
      A service that does not end by itself, and another name for the URL.
  ferret live builtin:live/from-tests.toml -- pytest
      Tests that break things themselves: POST a step to $FERRET_URL/faults, such as
      {\"kill\": {\"node\": \"leader:orders\"}, \"for\": \"3s\"}, then GET $FERRET_URL/verdict.
  ferret live builtin:live/from-tests.toml --serve
      The same cluster for whatever is started elsewhere, until Ctrl-C.
  ferret live builtin:live/isolated-follower.toml --broker rabbitmq
      Three nodes of the RabbitMQ that is installed here. No root, no Docker, no settings changed.
  ferret live builtin:live/killed-leader.toml --broker warren --broker rabbitmq --repeat 10
      Both in turns, with median and worst figures of each at the end.
  ferret live builtin:live/rolling-restart.toml --from ~/old/ferret
      A rolling upgrade: nodes begin as those of an older build, and each comes back as this one.
      With --broker rabbitmq it is an older rabbitmq-server, and RABBITMQ_HOME has the newer one.
  ferret live my.toml --broker amqp://rabbit1,amqp://rabbit2,amqp://rabbit3 \\
      --kill 'docker kill rabbit$NODE' --start 'docker start rabbit$NODE' -- npm test
      A cluster that runs already, n1 to n3. Only its clients come through Ferret.

Impossible are: duplicate and reorder, which TCP hides from applications, misdirect, whatever an
operator does, and steps that wait for a snapshot or a shorter log. RabbitMQ takes no node back
after a wipe. An application's clients are its own: no step is for them. On a cluster that runs
already: reset, black-hole, and what there is a command for. A run takes as long as its scenario
says, in real time, then `liveness` and the final drain. Nodes listen on ports of 127.0.0.1 that are free, and end with this call,
however it ends. Their logs are beside the run's report, in nodes/.

What only a look into the nodes could show is not checked here: `ferret run` does that, and its runs
can be made again.

Exit codes: as those of `ferret run`.";

/// Run scenarios on real processes: Warren, RabbitMQ, or a cluster of your own
#[derive(Clone, Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret live --help` for examples and what is possible.")]
pub(crate) struct LiveArgs {
    /// Scenario files, or folders to search for `.toml` files
    #[arg(required = true, value_name = "PATH", value_hint = ValueHint::AnyPath, value_parser = scenario_path())]
    pub(super) paths: Vec<PathBuf>,

    /// What to test: warren, rabbitmq (the one installed here), or the URLs of a cluster that runs already
    ///
    /// Given more than once, each scenario is run on each of them in turns. [default: warren]
    #[arg(long = "broker", value_name = "BROKER", value_parser = Masked(str::parse::<Asked>))]
    pub(super) brokers: Vec<Asked>,

    /// The management API of your cluster, as http://USER:PASSWORD@HOST:15672
    ///
    /// Ferret reads queues, bindings and policies from it, and changes nothing. The user must be an administrator.
    #[arg(long, value_name = "URL", value_parser = Masked(str::parse::<HttpApi>))]
    pub(super) api: Option<HttpApi>,

    /// Begin with this older version: a `ferret` or `rabbitmq-server`. Nodes that start again are upgraded
    #[arg(long, value_name = "PROGRAM")]
    pub(super) from: Option<PathBuf>,

    /// Ends a node of your cluster; its number is in $NODE
    #[arg(long, value_name = "COMMAND", requires = "start")]
    pub(super) kill: Option<String>,

    /// Starts it again
    #[arg(long, value_name = "COMMAND", requires = "kill")]
    pub(super) start: Option<String>,

    /// Stops a node of your cluster where it stands
    #[arg(long, value_name = "COMMAND", requires = "resume")]
    pub(super) pause: Option<String>,

    /// Lets it go on
    #[arg(long, value_name = "COMMAND", requires = "pause")]
    pub(super) resume: Option<String>,

    /// Draw from this seed what the scenario leaves open, and from the next ones in further runs
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(super) seed: u64,

    /// How often to run each scenario
    #[arg(long, value_name = "N", default_value = "1")]
    pub(super) repeat: NonZeroU32,

    /// Leave out steps that cannot be done to real processes
    #[arg(long)]
    pub(super) skip_impossible: bool,

    /// Give the command the first node's URL under this name too; NAME=AMQP_HOST gives it the host
    #[arg(long = "env", value_name = "NAME", value_parser = Masked(variable), requires = "command")]
    pub(super) variables: Vec<String>,

    /// Only keep the cluster up, and print where it is; Ctrl-C or POST /end gives the verdict
    #[arg(long, conflicts_with_all = ["command", "repeat"])]
    pub(super) serve: bool,

    /// Ask the command to end (SIGTERM) after this time: 90s, 10m; without it, it ends by itself
    #[arg(long = "for", value_name = "TIME", value_parser = budget_parser, requires = "command")]
    pub(super) lasts: Option<Duration>,

    /// List every invariant with what was checked, also those that hold
    #[arg(short, long)]
    pub(super) verbose: bool,

    /// The folder to leave results in, instead of a fresh one below target/ferret
    #[arg(long, value_name = "DIR")]
    pub(super) out: Option<PathBuf>,

    /// Your application: a command that uses the cluster, in the place of the scenario's clients
    #[arg(last = true, value_name = "COMMAND")]
    pub(super) command: Vec<OsString>,
}

/// `NAME`, or `NAME=AMQP_HOST` with any variable that a command is given.
fn variable(text: &str) -> Result<String, String> {
    let masked = mask_passwords(text);
    let (name, of) = masked.split_once('=').unwrap_or((&masked, VARIABLES[0]));
    match (name, VARIABLES.contains(&of)) {
        ("", _) => Err("it has no name".to_owned()),
        _ if name.contains(char::is_whitespace) => {
            Err(format!("no variable is called `{name}`: there is a space in it"))
        }
        (_, true) => Ok(masked.clone()),
        (_, false) => Err(format!(
            "`{of}` is none of {}. Set variables of your own before the call: {name}=… ferret live …",
            VARIABLES.join(", ")
        )),
    }
}
