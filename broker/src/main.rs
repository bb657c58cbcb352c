//! The command line. [`serve`] runs a node on real sockets and files, and [`ctl`] administers a running cluster.

mod ctl;
mod operator_files;
mod option_values;
mod serve;
mod settings;

use std::{ffi::OsString, io::Write, path::PathBuf, process::ExitCode, time::Duration};

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use warren::{
    log,
    platform::{NodeId, real::build},
};

use crate::{
    ctl::CtlError,
    operator_files::{FileError, read_text},
    option_values::{duration, host_port, memory_size, node_id, peer, size},
    serve::ServeError,
    settings::InvalidSettings,
};

const CLUSTER_EXAMPLE: &str = "\
Three nodes on one machine, each in its own terminal:

  P=n1=127.0.0.1:25672,n2=127.0.0.1:25673,n3=127.0.0.1:25674
  warren serve --node n1 --listen 127.0.0.1:5672 --peers $P --data data/n1
  warren serve --node n2 --listen 127.0.0.1:5673 --peers $P --data data/n2
  warren serve --node n3 --listen 127.0.0.1:5674 --peers $P --data data/n3

Clients may connect to any of them, as guest with password guest. A single node needs no --peers.
Nodes on other machines need a copy of ~/.warren.secret, which the first node generates.

To add a fourth node later, start it with its own address and the founders' addresses, then add it as a member:

  warren serve --node n4 --listen 127.0.0.1:5675 --peers $P,n4=127.0.0.1:25675 --founders n1,n2,n3 --data data/n4
  warren ctl add-member --node n4 --address 127.0.0.1:25675";

/// A clustered AMQP 0-9-1 broker with Raft-replicated quorum queues.
#[derive(Parser)]
#[command(version, after_help = CLUSTER_EXAMPLE)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Run a broker node until it is stopped.
    #[command(after_help = CLUSTER_EXAMPLE)]
    Serve(Box<Serve>),
    Ctl(ctl::Ctl),
    /// Print the JSON schema of the files that `serve --config` reads, for editors.
    Schema,
}

#[derive(Args)]
struct Serve {
    /// Read options from a TOML file: `listen = "0.0.0.0:5672"` sets --listen. Command-line options override the file.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// This node's name: n1, n2, …
    #[arg(long, value_name = "NODE", default_value = "n1", value_parser = node_id)]
    node: NodeId,

    /// Listen address for AMQP clients. The default is reachable only from this machine.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:5672", value_parser = host_port)]
    listen: String,

    /// Listen address for the console and the HTTP API. Defaults to 127.0.0.1:15672 if that port is free. Without
    /// --http-tls, passwords are sent unencrypted.
    #[arg(long, value_name = "HOST:PORT", value_parser = host_port, conflicts_with = "no_http")]
    http: Option<String>,

    /// Serve the console and the HTTP API over TLS (https), using --tls-cert.
    #[arg(long, requires = "http", requires = "tls_cert")]
    http_tls: bool,

    /// Disable the console and the HTTP API.
    #[arg(long)]
    no_http: bool,

    /// Memory limit for messages, such as 2GiB. Publishers are blocked at the limit, and queues page messages to disk
    /// at half of it. Use the same value on every node, because each node has all queues. Defaults to one eighth of the
    /// memory of the machine, container or service.
    #[arg(long, value_name = "SIZE", value_parser = memory_size)]
    memory: Option<u64>,

    /// Block publishers while the disk of the data folder has less free space than this.
    #[arg(long, value_name = "SIZE", value_parser = size, default_value = "256MiB")]
    disk_free_limit: u64,

    /// Maximum number of client connections. By default, only the file descriptor limit applies.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    max_connections: Option<u32>,

    /// How long a delivery may stay unacknowledged. After this time the channel is closed and its messages are
    /// requeued. 0s disables the timeout.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "30min")]
    consumer_timeout: Duration,

    /// How many times a message may be requeued before it is dead-lettered. Applies to new queues with x-queue-type
    /// quorum and a dead-letter exchange, unless the declaration or a policy sets a limit. -1 means no limit, as in
    /// RabbitMQ 3.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(-1..), allow_negative_numbers = true)]
    #[arg(default_value = "20")]
    delivery_limit: i32,

    /// File of users, with one NAME:PASSWORD per line. If neither this nor --definitions provides users, guest can log
    /// in with password guest, from this machine only.
    #[arg(long, value_name = "FILE")]
    users: Option<PathBuf>,

    /// Allow guest to log in from other machines. The default password of guest is publicly known.
    #[arg(long)]
    remote_guest: bool,

    /// RabbitMQ definitions file (JSON) to import before accepting clients: users, permissions, policies, exchanges,
    /// queues and bindings.
    #[arg(long, value_name = "FILE")]
    definitions: Option<PathBuf>,

    /// Leave out unsupported and invalid entries of --definitions, log them, and import the rest.
    #[arg(long, requires = "definitions")]
    skip_unsupported: bool,

    /// Virtual hosts to create in addition to "/". Users from --users can access all of them.
    #[arg(long = "vhost", value_name = "NAME")]
    vhosts: Vec<String>,

    /// Listen address for AMQP clients over TLS (amqps).
    #[arg(long, value_name = "HOST:PORT", value_parser = host_port, requires = "tls_cert")]
    tls_listen: Option<String>,

    /// This node's certificate, followed by any intermediate certificates (PEM).
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,

    /// The private key for --tls-cert (PEM).
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,

    /// Require TLS clients to present a certificate signed by one of these certificate authorities (PEM).
    #[arg(long, value_name = "FILE", requires = "tls_listen")]
    tls_client_ca: Option<PathBuf>,

    /// Let clients log in with their certificate instead of a password (EXTERNAL). The user name is the certificate's
    /// common name (`app`) or its full subject (`CN=app,O=Shop`).
    #[arg(long, value_name = "NAME", value_enum, requires = "tls_client_ca")]
    tls_login: Option<TlsLogin>,

    /// Listen address for other nodes. Defaults to this node's address in --peers.
    #[arg(long, value_name = "HOST:PORT", value_parser = host_port)]
    cluster_listen: Option<String>,

    /// File with the secret that authenticates and encrypts cluster connections: at least 32 characters, shared by all
    /// nodes and `warren ctl`. Defaults to .warren.secret in the home folder, which is generated if it is missing.
    /// Nodes on other hosts need a copy.
    #[arg(long, value_name = "FILE")]
    secret: Option<PathBuf>,

    /// Also use cluster connections without the secret, to upgrade a cluster that ran without one. Anyone who reaches
    /// the cluster port then controls the cluster, so remove this option once all nodes are upgraded.
    #[arg(long)]
    allow_no_secret: bool,

    /// Cluster addresses of the founding nodes and of this node. Nodes that join later are discovered through the
    /// cluster.
    #[arg(long, value_name = "NODE=HOST:PORT,…", value_delimiter = ',', value_parser = peer)]
    peers: Vec<(NodeId, String)>,

    /// The nodes that founded the cluster; needed if this node joins later. The list must be identical on every node
    /// and never changes.
    #[arg(long, value_name = "NODE,…", value_delimiter = ',', value_parser = node_id)]
    founders: Vec<NodeId>,

    /// With an empty data folder, wait for the existing cluster and never bootstrap a new one. Set this on every
    /// founder once the cluster has grown.
    #[arg(long)]
    rejoin: bool,

    /// The folder for this node's persistent data. Created if it is missing.
    #[arg(long, value_name = "FOLDER", default_value = "warren-data")]
    data: PathBuf,

    /// Format of the log on standard error. Set RUST_LOG=warren=debug for more detail.
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
    log_format: LogFormat,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum TlsLogin {
    CommonName,
    DistinguishedName,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum LogFormat {
    #[default]
    Text,
    /// One JSON object per line
    Json,
}

/// The reason why the program fails. It decides the exit code.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    SettingsFile(FileError),
    #[error(transparent)]
    Settings(#[from] InvalidSettings),
    #[error(transparent)]
    Serve(#[from] ServeError),
    #[error(transparent)]
    Ctl(#[from] CtlError),
}

impl Failure {
    fn exit_code(&self) -> ExitCode {
        match self {
            // Settings are options, and clap exits with 2 for an invalid option.
            Self::SettingsFile(_) | Self::Settings(_) => ExitCode::from(2),
            Self::Serve(_) | Self::Ctl(_) => ExitCode::FAILURE,
        }
    }
}

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            match &failure {
                Failure::Ctl(CtlError::Unhealthy { report }) => ctl::print_result(report),
                failure => eprintln!("warren: {failure}"),
            }
            failure.exit_code()
        }
    }
}

fn run() -> Result<(), Failure> {
    match parse(arguments()?).verb {
        Verb::Serve(arguments) => {
            log::to_stderr(match arguments.log_format {
                LogFormat::Text => log::Format::Text,
                LogFormat::Json => log::Format::Json,
            });
            serve::run(*arguments)?;
        }
        Verb::Ctl(ctl) => ctl::run(ctl)?,
        Verb::Schema => {
            // Ignore write errors: the reader may have closed the pipe.
            let _ = writeln!(std::io::stdout(), "{:#}", settings::schema(&Cli::command()));
        }
    }
    Ok(())
}

/// Parses the command line. `ctl` subcommands also accept the `rabbitmqctl` spelling, such as `list_queues`.
fn parse(mut args: Vec<OsString>) -> Cli {
    let build = build().map_or_else(String::new, |build| format!(" build {build}"));
    // Leak the version string, which must live as long as the program.
    let version: &str = format!("{}{build}", env!("CARGO_PKG_VERSION")).leak();
    let command = Cli::command().version(version);
    if args.get(1).is_some_and(|verb| verb == "ctl") {
        let ctl = command.find_subcommand("ctl").expect("ctl is a subcommand");
        let known = |word: &OsString| ctl.find_subcommand(word.to_str()?.replace('_', "-")).map(|verb| verb.get_name());
        if let Some((index, name)) = (2..args.len()).find_map(|index| Some((index, known(&args[index])?))) {
            args[index] = name.into();
        }
    }
    Cli::from_arg_matches(&command.get_matches_from(args)).unwrap_or_else(|error| error.exit())
}

/// Returns the command-line arguments, extended with the options from the `--config` file.
fn arguments() -> Result<Vec<OsString>, Failure> {
    let args: Vec<OsString> = std::env::args_os().collect();
    let Some(file) = settings::config_path(&args) else { return Ok(args) };
    let text = read_text("settings", &file).map_err(Failure::SettingsFile)?;
    Ok(settings::merge_into_arguments(&Cli::command(), args, &file.display().to_string(), &text)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_node_needs_no_options() {
        assert!(Cli::try_parse_from(["warren", "serve"]).is_ok());
    }

    #[test]
    fn an_invalid_address_is_rejected_during_parsing() {
        let parse =
            |listen: &str| Cli::try_parse_from(["warren", "serve", "--data", "data", "--listen", listen]).map(|_| ());
        assert_eq!(parse("localhost:5672").err().map(|error| error.to_string()), None);
        for wrong in ["foo", ":5672", "foo:", "foo:99999"] {
            let error = parse(wrong).expect_err(wrong).to_string();
            assert!(error.contains(&format!("'{wrong}' is not HOST:PORT")), "{error}");
        }
    }
}
