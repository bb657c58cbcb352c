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

const THREE_NODES: &str = "\
Three nodes on one machine, each in its own terminal:

  P=n1=127.0.0.1:25672,n2=127.0.0.1:25673,n3=127.0.0.1:25674
  warren serve --node n1 --listen 127.0.0.1:5672 --peers $P --data data/n1
  warren serve --node n2 --listen 127.0.0.1:5673 --peers $P --data data/n2
  warren serve --node n3 --listen 127.0.0.1:5674 --peers $P --data data/n3

Clients may connect to any of them, as guest with password guest. One node alone needs no --peers.

A fourth one, later: it knows itself and those who began the cluster, and waits until the cluster takes it in.

  warren serve --node n4 --listen 127.0.0.1:5675 --peers $P,n4=127.0.0.1:25675 --founders n1,n2,n3 --data data/n4
  warren ctl add-member --node n4 --address 127.0.0.1:25675";

/// RabbitMQ's port for the same, on this machine only.
const HTTP_ADDRESS: &str = "127.0.0.1:15672";

/// A clustered AMQP 0-9-1 broker with Raft-replicated quorum queues.
#[derive(Parser)]
#[command(version, after_help = THREE_NODES)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Run a broker node until it is stopped.
    #[command(after_help = THREE_NODES)]
    Serve(Box<Serve>),
    Ctl(ctl::Ctl),
    /// Print the JSON schema of the files that `serve --config` reads, for editors.
    Schema,
}

#[derive(Args)]
struct Serve {
    /// Read options from a TOML file: `listen = "0.0.0.0:5672"` is --listen. What is typed counts instead.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// This node's name: n1, n2, …
    #[arg(long, value_name = "NODE", default_value = "n1", value_parser = node_id)]
    node: NodeId,

    /// Where AMQP clients connect. Reachable from this machine only, unless you say otherwise.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:5672", value_parser = host_port)]
    listen: String,

    /// Where the console and the HTTP API are; 127.0.0.1:15672 unless that port is taken. Without --http-tls passwords
    /// travel as they are.
    #[arg(long, value_name = "HOST:PORT", value_parser = host_port, conflicts_with = "no_http")]
    http: Option<String>,

    /// The console and the HTTP API speak TLS (https), with --tls-cert.
    #[arg(long, requires = "http", requires = "tls_cert")]
    http_tls: bool,

    /// No console and no HTTP API.
    #[arg(long)]
    no_http: bool,

    /// What messages may take of this node's memory before publishers have to wait, such as 2GiB. At half of it queues
    /// move their messages to disk. The same on every node, as each has all queues. By default an eighth of
    /// what the machine has, or its container or service.
    #[arg(long, value_name = "SIZE", value_parser = memory_size)]
    memory: Option<u64>,

    /// Publishers have to wait as long as the disk of the data folder has less than this left.
    #[arg(long, value_name = "SIZE", value_parser = size, default_value = "256MiB")]
    disk_free_limit: u64,

    /// So many clients may be connected at once. Without it, as many as the system has file descriptors for.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    max_connections: Option<u32>,

    /// How long a client may keep a message that it neither acks nor gives back. Then its channel is closed, and others
    /// get what it held. With 0s it may take as long as it likes.
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "30min")]
    consumer_timeout: Duration,

    /// How often a message may come back to a new queue of x-queue-type quorum with a dead-letter exchange before it
    /// goes there, unless the declaration or a policy says it. With -1 there is no limit, as in RabbitMQ 3.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(-1..), allow_negative_numbers = true)]
    #[arg(default_value = "20")]
    delivery_limit: i32,

    /// Who may log in: a file with NAME:PASSWORD on each line. Without it that is guest with password guest, from this
    /// machine only, unless --definitions has users.
    #[arg(long, value_name = "FILE")]
    users: Option<PathBuf>,

    /// guest may log in from other machines, too. Everybody knows that user's password.
    #[arg(long, conflicts_with = "users")]
    remote_guest: bool,

    /// What the cluster is to have before this node takes clients: users, permissions, policies, exchanges, queues and
    /// bindings, as RabbitMQ exports them (JSON).
    #[arg(long, value_name = "FILE")]
    definitions: Option<PathBuf>,

    /// Leave out unsupported and invalid entries of --definitions, log them, and import the rest.
    #[arg(long, requires = "definitions")]
    skip_unsupported: bool,

    /// Virtual hosts beside "/". Users of --users may use them all.
    #[arg(long = "vhost", value_name = "NAME")]
    vhosts: Vec<String>,

    /// Where AMQP clients connect by TLS (amqps).
    #[arg(long, value_name = "HOST:PORT", value_parser = host_port, requires = "tls_cert")]
    tls_listen: Option<String>,

    /// This node's certificate, and those between it and its authority, as PEM.
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,

    /// The key of that certificate, as PEM.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,

    /// Take only TLS clients that have a certificate from one of these authorities, as PEM.
    #[arg(long, value_name = "FILE", requires = "tls_listen")]
    tls_client_ca: Option<PathBuf>,

    /// Clients may log in by their certificate, without a password (EXTERNAL), as the user that is called like its
    /// common name (`app`) or like its whole subject (`CN=app,O=Shop`).
    #[arg(long, value_name = "NAME", value_enum, requires = "tls_client_ca")]
    tls_login: Option<TlsLogin>,

    /// Where the other nodes connect, if not at the address that --peers has for this node.
    #[arg(long, value_name = "HOST:PORT", value_parser = host_port)]
    cluster_listen: Option<String>,

    /// What the nodes of the cluster and `warren ctl` know each other by: a file with the same text for all of them, of
    /// 32 characters and more. Then nobody else gets in, and what nodes say is encrypted.
    #[arg(long, value_name = "FILE")]
    secret: Option<PathBuf>,

    /// Where nodes await each other: those that begin the cluster, and this one. Of those that join later, the cluster
    /// tells.
    #[arg(long, value_name = "NODE=HOST:PORT,…", value_delimiter = ',', value_parser = peer)]
    peers: Vec<(NodeId, String)>,

    /// The nodes that began the cluster, if this one joins it later. The same on every node, for ever.
    #[arg(long, value_name = "NODE,…", value_delimiter = ',', value_parser = node_id)]
    founders: Vec<NodeId>,

    /// The cluster exists already: on an empty data folder, wait for its members and never begin a new one. Set it on
    /// every founder once the cluster has grown.
    #[arg(long)]
    rejoin: bool,

    /// The folder that holds everything this node has promised. Created if it is missing.
    #[arg(long, value_name = "FOLDER", default_value = "warren-data")]
    data: PathBuf,

    /// How the log is written to standard error. RUST_LOG=warren=debug has it say more.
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
    /// An object for each line
    Json,
}

fn main() -> ExitCode {
    let typed = match arguments() {
        Ok(arguments) => arguments,
        Err(mistake) => {
            eprintln!("warren: {mistake}");
            return ExitCode::from(2);
        }
    };
    let arguments = match parse(typed).verb {
        Verb::Serve(arguments) => *arguments,
        Verb::Ctl(ctl) => return ctl::run(ctl),
        Verb::Schema => {
            // Whoever reads it may have seen enough.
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

/// The command line. What `rabbitmqctl` calls `list_queues` is found under that name, too.
fn parse(mut typed: Vec<OsString>) -> Cli {
    let build = build().map_or_else(String::new, |build| format!(" build {build}"));
    // It is needed for as long as the program runs.
    let version: &str = format!("{}{build}", env!("CARGO_PKG_VERSION")).leak();
    let command = Cli::command().version(version);
    if typed.get(1).is_some_and(|verb| verb == "ctl") {
        let ctl = command.find_subcommand("ctl").expect("it is one");
        let known = |word: &OsString| ctl.find_subcommand(word.to_str()?.replace('_', "-")).map(|verb| verb.get_name());
        if let Some((place, name)) = (2..typed.len()).find_map(|place| Some((place, known(&typed[place])?))) {
            typed[place] = name.into();
        }
    }
    Cli::from_arg_matches(&command.get_matches_from(typed)).unwrap_or_else(|error| error.exit())
}

/// What was typed, with the settings of the file that it names.
fn arguments() -> Result<Vec<OsString>, String> {
    let typed: Vec<OsString> = std::env::args_os().collect();
    let Some(file) = settings::file(&typed) else { return Ok(typed) };
    let text = read_text("settings", &file)?;
    settings::added(&Cli::command(), typed, &file.display().to_string(), &text)
}

/// An operator's file, which holds `what`.
fn read(what: &str, file: &Path) -> Result<Vec<u8>, String> {
    #[expect(clippy::disallowed_methods, reason = "an operator's file, read before there is a node")]
    let bytes = std::fs::read(file);
    bytes.map_err(|error| format!("cannot read the {what} in {}: {error}", file.display()))
}

/// The same for what an operator wants to keep.
fn write(file: &Path, text: &str) -> Result<(), String> {
    #[expect(clippy::disallowed_methods, reason = "an operator's file, without a node")]
    let written = std::fs::write(file, text);
    written.map_err(|error| format!("cannot write {}: {error}", file.display()))
}

fn read_text(what: &str, file: &Path) -> Result<String, String> {
    let refused = |error: NotText| format!("{}: {error}; {}", file.display(), error.help(Some(file)));
    decode(read(what, file)?).map_err(refused)
}

/// The file of `--definitions`. Skipped entries are logged.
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
            // As in RabbitMQ: whoever brings users does not want one whose password everybody knows.
            config.clients.users.clear();
        }
        config.definitions = Some(definitions);
    }
    config.clients.guest_is_local = arguments.users.is_none() && !arguments.remote_guest;
    let identities = identities(&arguments)?;
    let secret = match &arguments.secret {
        Some(file) => Some(Secret::read(file).map_err(|error| error.to_string())?),
        None => None,
    };
    if let Some(file) = arguments.secret.as_ref().filter(|file| others_read(file)) {
        let file = file.display();
        tracing::warn!("other users of this machine can read the secret in {file}: chmod 600 {file}");
    }
    if secret.is_none()
        && !config.cluster_address.starts_with("127.")
        && !config.cluster_address.starts_with("localhost:")
    {
        tracing::warn!(
            "whoever reaches {} can join and read everything: give all nodes the same --secret",
            config.cluster_address
        );
    }
    process::run_as_program(config, &arguments.data, (identities, secret), process::stop_signal())
}

/// Whether somebody else than its owner may read a file.
fn others_read(file: &Path) -> bool {
    std::fs::metadata(file).is_ok_and(|about| about.permissions().mode() & 0o077 != 0)
}

/// Where the node speaks TLS, and as whom. The console asks no browser for a certificate.
fn identities(arguments: &Serve) -> Result<Vec<(String, Identity)>, String> {
    let (Some(certificate), Some(key)) = (&arguments.tls_cert, &arguments.tls_key) else { return Ok(Vec::new()) };
    let clients = arguments.tls_listen.as_ref().map(|address| (address, arguments.tls_client_ca.as_deref()));
    let console = arguments.http.as_ref().filter(|_| arguments.http_tls).map(|address| (address, None));
    if clients.is_none() && console.is_none() {
        return Err("--tls-cert is for --tls-listen, or for --http with --http-tls: name one of them".to_owned());
    }
    let identity = |(address, authority): (&String, Option<&Path>)| {
        let identity = Identity::read(certificate, key, authority);
        Ok((address.clone(), identity.map_err(|error| format!("cannot speak TLS: {error}"))?))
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
        return Err(format!("--peers does not name this node: add {node}=HOST:PORT, or say --node"));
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
        return Err(format!(
            "--peers does not say where {unknown}, a founder, awaits the others: add {unknown}=HOST:PORT"
        ));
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

/// Names and passwords from lines of `NAME:PASSWORD`; empty ones and those that begin with `#` do not count.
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
    if users.is_empty() { Err("no users are in there: write NAME:PASSWORD on a line".to_owned()) } else { Ok(users) }
}

fn node_id(text: &str) -> Result<NodeId, String> {
    text.strip_prefix('n')
        .and_then(|number| number.parse().ok())
        .filter(|number| *number > 0)
        .map(NodeId)
        .ok_or_else(|| "a node is called n1, n2, n3, …".to_owned())
}

fn duration(text: &str) -> Result<Duration, String> {
    let (number, unit) = text.split_at(text.find(|sign: char| !sign.is_ascii_digit()).unwrap_or(text.len()));
    match (number.parse(), unit) {
        (Ok(number), "ms") => Ok(Duration::from_millis(number)),
        (Ok(number), "s") => Ok(Duration::from_secs(number)),
        (Ok(number @ 0..=1_000_000), "min") => Ok(Duration::from_secs(60 * number)),
        (Ok(number @ 0..=1_000_000), "h") => Ok(Duration::from_secs(3600 * number)),
        _ => Err("a time is written as 500ms, 10s, 30min or 2h".to_owned()),
    }
}

fn size(text: &str) -> Result<u64, String> {
    let (number, unit) = text.split_at(text.find(|sign: char| !sign.is_ascii_digit()).unwrap_or(text.len()));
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
    bytes.ok_or_else(|| "a size is written as 2GiB or 500MB".to_owned())
}

/// As [`size()`], but for a number whose unit was forgotten.
fn memory_size(text: &str) -> Result<u64, String> {
    size(text).and_then(|bytes| match bytes {
        ..CONTENTS_MAX_LEAST => Err(format!("{bytes} bytes hold no message of any size: write it as 4GiB or 500MB")),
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
    fn users_are_read_from_lines_and_a_mistake_is_named_by_its_line() {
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
    fn an_address_that_is_none_is_refused_before_anything_is_opened() {
        let parse =
            |listen: &str| Cli::try_parse_from(["warren", "serve", "--data", "data", "--listen", listen]).map(|_| ());
        assert_eq!(parse("localhost:5672").err().map(|error| error.to_string()), None);
        for wrong in ["foo", ":5672", "foo:", "foo:99999"] {
            let error = parse(wrong).expect_err(wrong).to_string();
            assert!(error.contains(&format!("'{wrong}' is not HOST:PORT")), "{error}");
        }
    }
}
