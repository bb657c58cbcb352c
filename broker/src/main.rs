//! `warren serve`: a broker node on real sockets and files. `warren ctl`: see [`ctl`].

mod ctl;
mod settings;

use std::{
    collections::BTreeMap,
    ffi::OsString,
    io::Write,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use warren::{
    amqp::{CONTENTS_MAX_LEAST, CertificateName},
    log,
    node::{Config, Definitions, Http},
    platform::{
        NodeId,
        real::{Identity, Secret, build, memory},
    },
    process,
    routing::ROOT,
    text::{NotText, decode},
};

const CLUSTER_EXAMPLE: &str = "\
Three nodes on one machine, each in its own terminal:

  P=n1=127.0.0.1:25672,n2=127.0.0.1:25673,n3=127.0.0.1:25674
  warren serve --node n1 --listen 127.0.0.1:5672 --peers $P --data data/n1
  warren serve --node n2 --listen 127.0.0.1:5673 --peers $P --data data/n2
  warren serve --node n3 --listen 127.0.0.1:5674 --peers $P --data data/n3

Clients may connect to any of them, as guest with password guest. A single node needs no --peers.

To add a fourth node later, start it with its own address and the founders' addresses, then add it as a member:

  warren serve --node n4 --listen 127.0.0.1:5675 --peers $P,n4=127.0.0.1:25675 --founders n1,n2,n3 --data data/n4
  warren ctl add-member --node n4 --address 127.0.0.1:25675";

/// The default HTTP address: RabbitMQ's management port, on the loopback interface.
const HTTP_ADDRESS: &str = "127.0.0.1:15672";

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

    /// Allow guest to log in from other machines. The password of guest is publicly known.
    #[arg(long, conflicts_with = "users")]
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

    /// File with a secret of at least 32 characters, shared by all nodes and `warren ctl`. With a secret, cluster
    /// connections are authenticated and encrypted.
    #[arg(long, value_name = "FILE")]
    secret: Option<PathBuf>,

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

fn main() -> ExitCode {
    let args = match arguments() {
        Ok(arguments) => arguments,
        Err(error) => {
            eprintln!("warren: {error}");
            return ExitCode::from(2);
        }
    };
    let arguments = match parse(args).verb {
        Verb::Serve(arguments) => *arguments,
        Verb::Ctl(ctl) => return ctl::run(ctl),
        Verb::Schema => {
            // Ignore write errors: the reader may have closed the pipe.
            let _ = writeln!(std::io::stdout(), "{:#}", settings::schema(&Cli::command()));
            return ExitCode::SUCCESS;
        }
    };
    log::to_stderr(match arguments.log_format {
        LogFormat::Text => log::Format::Text,
        LogFormat::Json => log::Format::Json,
    });
    match serve(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("warren: {message}");
            ExitCode::FAILURE
        }
    }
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
fn arguments() -> Result<Vec<OsString>, String> {
    let args: Vec<OsString> = std::env::args_os().collect();
    let Some(file) = settings::config_path(&args) else { return Ok(args) };
    let text = read_text("settings", &file)?;
    settings::merge_into_arguments(&Cli::command(), args, &file.display().to_string(), &text)
}

/// Reads a file given by the operator. `what` describes its contents in the error message.
fn read(what: &str, file: &Path) -> Result<Vec<u8>, String> {
    #[expect(clippy::disallowed_methods, reason = "an operator's file, read before there is a node")]
    let bytes = std::fs::read(file);
    bytes.map_err(|error| format!("cannot read the {what} in {}: {error}", file.display()))
}

/// Writes `text` to `file`. The error message includes the path.
fn write(file: &Path, text: &str) -> Result<(), String> {
    #[expect(clippy::disallowed_methods, reason = "an operator's file, without a node")]
    let written = std::fs::write(file, text);
    written.map_err(|error| format!("cannot write {}: {error}", file.display()))
}

fn read_text(what: &str, file: &Path) -> Result<String, String> {
    let refused = |error: NotText| format!("{}: {error}; {}", file.display(), error.help(Some(file)));
    decode(read(what, file)?).map_err(refused)
}

/// Reads the `--definitions` file and logs any skipped entries.
fn read_definitions(file: &Path, skip_unsupported: bool) -> Result<Definitions, String> {
    let text = read_text("definitions", file)?;
    let read = match skip_unsupported {
        true => Definitions::read_supported(text.as_bytes(), ROOT),
        false => Definitions::read(text.as_bytes()),
    };
    let definitions = read.map_err(|error| format!("{}: {error}", file.display()))?;
    definitions.skipped().iter().for_each(|line| tracing::warn!("definitions: skipped {line}"));
    Ok(definitions)
}

/// Runs the node until it fails or is asked to stop.
fn serve(arguments: Serve) -> Result<(), String> {
    let mut config = configure(&arguments)?;
    if let Some(file) = &arguments.users {
        config.clients.users =
            users(&read_text("users", file)?).map_err(|error| format!("{}: {error}", file.display()))?;
    }
    if let Some(file) = &arguments.definitions {
        let definitions = read_definitions(file, arguments.skip_unsupported)?;
        if arguments.users.is_none() && definitions.has_users() {
            // As in RabbitMQ, importing users removes the default `guest` user, whose password is publicly known.
            config.clients.users.clear();
        }
        config.definitions = Some(definitions);
    }
    config.clients.guest_is_local = arguments.users.is_none() && !arguments.remote_guest;
    let identities = tls_identities(&arguments)?;
    let secret = match &arguments.secret {
        Some(file) => Some(Secret::read(file).map_err(|error| error.to_string())?),
        None => None,
    };
    if let Some(file) = arguments.secret.as_ref().filter(|file| is_accessible_to_others(file)) {
        let file = file.display();
        tracing::warn!("other users of this machine can read the secret in {file}: chmod 600 {file}");
    }
    if secret.is_none()
        && !config.cluster_address.starts_with("127.")
        && !config.cluster_address.starts_with("localhost:")
    {
        tracing::warn!(
            "anyone who can reach {} can join the cluster and read all data: give all nodes the same --secret",
            config.cluster_address
        );
    }
    process::run_as_program(config, &arguments.data, (identities, secret), process::stop_signal())
}

/// Returns whether `file` grants any permission to its group or to other users.
fn is_accessible_to_others(file: &Path) -> bool {
    std::fs::metadata(file).is_ok_and(|about| about.permissions().mode() & 0o077 != 0)
}

/// Returns each TLS listen address with its TLS identity. The console never requests client certificates.
fn tls_identities(arguments: &Serve) -> Result<Vec<(String, Identity)>, String> {
    let (Some(certificate), Some(key)) = (&arguments.tls_cert, &arguments.tls_key) else { return Ok(Vec::new()) };
    let clients = arguments.tls_listen.as_ref().map(|address| (address, arguments.tls_client_ca.as_deref()));
    let console = arguments.http.as_ref().filter(|_| arguments.http_tls).map(|address| (address, None));
    if clients.is_none() && console.is_none() {
        return Err("--tls-cert is unused: add --tls-listen, or --http with --http-tls".to_owned());
    }
    let identity = |(address, authority): (&String, Option<&Path>)| {
        let identity = Identity::read(certificate, key, authority);
        Ok((address.clone(), identity.map_err(|error| format!("cannot set up TLS: {error}"))?))
    };
    clients.into_iter().chain(console).map(identity).collect()
}

fn configure(arguments: &Serve) -> Result<Config, String> {
    let mut peers = BTreeMap::new();
    for (node, address) in &arguments.peers {
        if peers.insert(*node, address.clone()).is_some() {
            return Err(format!("--peers names {node} twice"));
        }
    }
    let node = arguments.node;
    if peers.is_empty() {
        let own = arguments.cluster_listen.clone().unwrap_or_else(|| "127.0.0.1:25672".to_owned());
        peers.insert(node, own);
    }
    if !peers.contains_key(&node) {
        return Err(format!("--peers does not name this node: add {node}=HOST:PORT, or set --node"));
    }
    if let Some(name) = arguments.vhosts.iter().find(|name| name.contains('\0') || name.len() > usize::from(u8::MAX)) {
        return Err(format!("--vhost {name:?}: a name has at most 255 bytes, and no zero byte"));
    }
    let mut config = Config::new(node, arguments.listen.clone(), peers);
    config.clients.vhosts = arguments.vhosts.iter().cloned().collect();
    config.clients.contents_max = arguments.memory.unwrap_or_else(|| memory() / 8);
    config.clients.connections_max = arguments.max_connections.map_or(usize::MAX, |count| count as usize);
    config.clients.delivery_limit = arguments.delivery_limit.try_into().ok();
    config.clients.consumer_timeout = arguments.consumer_timeout;
    config.clients.certificate_login = arguments.tls_login.map(|name| match name {
        TlsLogin::CommonName => CertificateName::Common,
        TlsLogin::DistinguishedName => CertificateName::Distinguished,
    });
    config.disk_min = arguments.disk_free_limit;
    config.client_tls_address.clone_from(&arguments.tls_listen);
    config.http = (!arguments.no_http).then(|| Http {
        address: arguments.http.clone().unwrap_or_else(|| HTTP_ADDRESS.to_owned()),
        required: arguments.http.is_some(),
        secure: arguments.http_tls,
    });
    if let Some(unknown) = arguments.founders.iter().find(|founder| !config.peers.contains_key(founder)) {
        return Err(format!("--peers has no address for founder {unknown}: add {unknown}=HOST:PORT"));
    }
    config.rejoin = arguments.rejoin;
    if !arguments.founders.is_empty() {
        config.founders.clone_from(&arguments.founders);
    }
    if let Some(address) = &arguments.cluster_listen {
        config.cluster_address.clone_from(address);
    }
    Ok(config)
}

/// Parses `NAME:PASSWORD` lines. Skips empty lines and lines that start with `#`.
fn users(text: &str) -> Result<BTreeMap<String, String>, String> {
    let mut users = BTreeMap::new();
    let lines = (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#'));
    for (number, line) in lines {
        let (name, password) = line
            .split_once(':')
            .filter(|(name, _)| !name.is_empty())
            .ok_or_else(|| format!("line {number} is not NAME:PASSWORD, as in shop:secret"))?;
        if users.insert(name.to_owned(), password.to_owned()).is_some() {
            return Err(format!("line {number} names '{name}' a second time"));
        }
    }
    if users.is_empty() { Err("the file has no users: write one NAME:PASSWORD per line".to_owned()) } else { Ok(users) }
}

fn node_id(text: &str) -> Result<NodeId, String> {
    text.strip_prefix('n')
        .and_then(|number| number.parse().ok())
        .filter(|number| *number > 0)
        .map(NodeId)
        .ok_or_else(|| "expected a node name: n1, n2, n3, …".to_owned())
}

fn duration(text: &str) -> Result<Duration, String> {
    warren_types::quantity::duration(text).map_err(|_| "expected a duration such as 500ms, 10s, 30min or 2h".to_owned())
}

fn size(text: &str) -> Result<u64, String> {
    let (number, unit) = text.split_at(text.find(|character: char| !character.is_ascii_digit()).unwrap_or(text.len()));
    let factor: u64 = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kb" => 1000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "kib" | "k" => 1 << 10,
        "mib" | "m" => 1 << 20,
        "gib" | "g" => 1 << 30,
        "tb" => 1_000_000_000_000,
        "tib" | "t" => 1 << 40,
        _ => 0,
    };
    let bytes = number.parse().ok().and_then(|number: u64| number.checked_mul(factor)).filter(|bytes| *bytes > 0);
    bytes.ok_or_else(|| "expected a size such as 2GiB or 500MB".to_owned())
}

/// Parses a memory limit like [`size()`], but rejects a value so small that the unit was probably omitted.
fn memory_size(text: &str) -> Result<u64, String> {
    size(text).and_then(|bytes| match bytes {
        ..CONTENTS_MAX_LEAST => Err(format!("{bytes} bytes is too small: use a size such as 4GiB or 500MB")),
        _ => Ok(bytes),
    })
}

fn peer(text: &str) -> Result<(NodeId, String), String> {
    let (node, address) = text.split_once('=').ok_or("expected NODE=HOST:PORT, as in n1=127.0.0.1:25672")?;
    Ok((node_id(node)?, host_port(address)?))
}

fn host_port(address: &str) -> Result<String, String> {
    let port = address.rsplit_once(':').filter(|(host, _)| !host.is_empty());
    match port.and_then(|(_, port)| port.parse::<u16>().ok()) {
        Some(_) => Ok(address.to_owned()),
        None => Err(format!("'{address}' is not HOST:PORT, as in 127.0.0.1:5672")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_file_errors_include_the_line_number() {
        let expected = BTreeMap::from([("a".to_owned(), "b:c".to_owned()), ("d".to_owned(), String::new())]);
        assert_eq!(users("# staff\n\na:b:c\nd:\n"), Ok(expected));
        for (wrong, line) in [("a:b\nc", "line 2"), (":b", "line 1"), ("a:b\na:c", "line 2"), ("", "no users")] {
            assert!(users(wrong).expect_err(wrong).contains(line));
        }
    }

    #[test]
    fn a_vhost_name_with_a_zero_byte_is_refused() {
        let cli = Cli::try_parse_from(["warren", "serve", "--vhost", "bank\0pay"]).expect("valid options");
        let Verb::Serve(arguments) = cli.verb else { panic!("the verb is serve") };
        assert!(configure(&arguments).is_err_and(|error| error.contains("zero byte")));
    }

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
