//! The errors that the user can fix by changing the command line.

use std::{io, net::SocketAddr, path::PathBuf};

use ferret_app::ProgramError;
use ferret_search::explain::MessageError;

use crate::{
    commands::live::brokers::BrokerError,
    runner::{broker::Refusal, sweep::TooManyRuns},
    terminal::escape::Shown,
};

#[derive(Debug, thiserror::Error)]
pub(crate) enum UsageError {
    // Options that conflict, or that do not fit the scenario.
    #[error("no command after `--`")]
    EmptyCommand,
    #[error("--partition needs virtual time, so that all parts plan the same points: add --virtual, without --live")]
    PartitionInRealTime,
    #[error("--seeds without an end would run forever: add --budget 10m, --max-fail 1 or an end, as in --seeds 1..100")]
    EndlessSeeds,
    #[error(
        "--seeds without an end cannot be partitioned: add an end, as in --seeds 1..400, or give each machine a \
         different range and omit --partition"
    )]
    PartitionOfEndlessSeeds,
    #[error(transparent)]
    TooManyRuns(TooManyRuns),
    #[error("--save-failures keeps seeds beside a scenario's file, and {0} has none: leave it out, or run a file")]
    SaveFailuresOfBuiltin(String),
    #[error("nothing to plant: no `matching-sabotage` in {}", .0.join(", "))]
    NoMatchingSabotage(Vec<String>),
    #[error("{place}: only the native client can do `{kind}`: leave out --client, or the step")]
    NativeOnlyStep { place: String, kind: &'static str },
    #[error("--against cannot be used with {0}")]
    AgainstWith(&'static str),
    #[error("a program takes no options. Its file names the older release, and the log beside it has the nodes' lines")]
    OptionWithProgram,
    #[error("cannot compare the releases: {0}")]
    Against(String),
    #[error("no policy: name one, or write gate.toml (see `ferret gate --help`)")]
    NoPolicy,
    #[error(
        "--definitions and --threshold go with builtin:rabbitmq; a policy has `[cluster]` and `[expect] thresholds`"
    )]
    DefinitionsWithPolicy,
    #[error("--{option}: there is no file {}", file.shown())]
    NoSuchFile { option: &'static str, file: PathBuf },
    #[error("the table of queues and failures needs RabbitMQ, because Warren replicates every queue: omit --broker")]
    TableOnWarren,
    #[error(
        "an upgrade is a column of the table of your queues: add --definitions FILE, or `cluster.from` in a policy"
    )]
    UpgradeWithoutDefinitions,
    #[error("the argument '--from <RUN>' cannot be used with '{0}'")]
    OptionWithStoredRuns(&'static str),
    #[error("--annotate cannot be combined with --message-format json: omit one of them")]
    AnnotateWithJson,
    #[error("--sabotage, --seeds and --broker apply to the policy's top-level `scenarios`, and it has none: omit them")]
    NoScenariosToOverride,
    #[error("--seed is for a scenario; a recorded run already has a seed")]
    SeedOfStoredRun,
    #[error("--broker is for a scenario; a recorded run already has a broker")]
    BrokerOfStoredRun,
    #[error("a running cluster cannot use virtual time: write --broker warren or --broker rabbitmq, or omit --virtual")]
    VirtualTimeOfCluster,
    #[error("a {model} has no initial value: leave --initial out")]
    NoInitialValue { model: &'static str },
    #[error("there is no node {node}; the nodes are n1 to n{last}")]
    UnknownNode { node: String, last: u64 },
    #[error("there is no invariant `{name}`; {suggestion}")]
    UnknownInvariant { name: String, suggestion: String },
    #[error(transparent)]
    UnknownMessage(MessageError),

    // Inputs of the wrong kind.
    #[error("this folder has several scenarios: name one file")]
    SeveralScenarios,
    #[error("{} is not one scenario; name one file", .0.shown())]
    NotOneScenario(PathBuf),
    #[error("{path} is not a reproducer (it has no [repro]); use `ferret run {path}`", path = .0.shown())]
    NotReproducer(PathBuf),
    #[error(
        "{0} has no `[[processes]]`, so the broker is explored, and only virtual time shows its steps. Leave out --live"
    )]
    StepsInRealTime(String),
    #[error("a live run has no packet capture: export a run of `ferret run`")]
    PacketsOfLiveRun,
    #[error(
        "packets are not stored, and Ferret starts no commands from a stored run: export its scenario or its \
         drawn.toml, with --seed {seed}"
    )]
    PacketsOfApplication { seed: u64 },
    #[error("cannot import definitions from {}: {why}{}", file.shown(), format_help(*help))]
    InvalidDefinitions { file: PathBuf, why: String, help: Option<&'static str> },
    #[error("{}; write letters, digits, `-`, `_` and `.`, but no node's name such as n1", problems.join("; "))]
    InvalidName { problems: Vec<String> },
    #[error("{} would be taken for a gate's policy; choose another name", .0.shown())]
    NameOfPolicy(PathBuf),

    // Things that this machine or this broker cannot do.
    #[error(transparent)]
    CannotSimulate(Refusal),
    #[error("{error}; `-E '{filter}'` runs the others")]
    CannotSimulateSome { error: Refusal, filter: String },
    #[error(transparent)]
    Broker(BrokerError),
    #[error(transparent)]
    MissingProgram(ProgramError),
    #[error("cannot serve {}: {error}; `ferret run` and `ferret demo` make target/ferret", folder.shown())]
    CannotServe { folder: PathBuf, error: io::Error },
    #[error("cannot listen on {address}: {error}; --listen {} takes any free port", SocketAddr::new(address.ip(), 0))]
    CannotListen { address: SocketAddr, error: io::Error },

    // Output that would replace other files, or cannot be written.
    #[error("{} is a result file or the scenario of a run: name another file", .0.shown())]
    ReplacesResult(PathBuf),
    #[error("{} already exists; choose another name", .0.shown())]
    AlreadyExists(PathBuf),
    #[error("{} already exists, and nothing was written; remove it, or name another scenario with --out", .0.shown())]
    InitWouldReplace(PathBuf),
    #[error("{} is not empty; name a new folder, or omit --out", .0.shown())]
    FolderNotEmpty(PathBuf),
    #[error("there is no report: {0}; --out names another folder for it")]
    ReportNotWritten(io::Error),
}

fn format_help(help: Option<&str>) -> String {
    help.map(|help| format!("; {help}")).unwrap_or_default()
}
