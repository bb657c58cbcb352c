//! `warren serve`: turns the options into a node's configuration, and runs the node.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use warren::{
    Launch, LaunchError, TlsListener,
    amqp::CertificateName,
    node::{Config, Definitions, Http},
    platform::{
        NodeId,
        real::{Identity, IdentityError, Secret, SecretError, memory},
    },
    process,
    routing::ROOT,
};

use crate::{
    Serve, TlsLogin,
    operator_files::{FileError, read_text},
};

/// The default HTTP address: RabbitMQ's management port, on the loopback interface.
const HTTP_ADDRESS: &str = "127.0.0.1:15672";

#[derive(Debug, thiserror::Error)]
pub(crate) enum ServeError {
    #[error("--peers names {0} twice")]
    DuplicatePeer(NodeId),
    #[error("--peers does not name this node: add {0}=HOST:PORT, or set --node")]
    NotAPeer(NodeId),
    #[error("--peers has no address for founder {0}: add {0}=HOST:PORT")]
    FounderWithoutAddress(NodeId),
    #[error("--vhost {0:?}: a name has at most 255 bytes, and no zero byte")]
    VhostName(String),
    #[error("--tls-cert is unused: add --tls-listen, or --http with --http-tls")]
    UnusedCertificate,
    #[error("cannot set up TLS: {0}")]
    Tls(IdentityError),
    #[error("{}: {error}", file.display())]
    Users { file: PathBuf, error: UsersError },
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(transparent)]
    Launch(#[from] LaunchError),
}

/// A mistake in the file of `--users`.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UsersError {
    #[error("line {line} is not NAME:PASSWORD, as in shop:secret")]
    Syntax { line: usize },
    #[error("line {line} names '{name}' a second time")]
    Duplicate { line: usize, name: String },
    #[error("the file has no users: write one NAME:PASSWORD per line")]
    Empty,
}

/// Runs the node until it fails or is asked to stop.
pub(crate) fn run(arguments: Serve) -> Result<(), ServeError> {
    let mut config = configure(&arguments)?;
    if let Some(file) = &arguments.users {
        config.clients.users =
            users(&read_text("users", file)?).map_err(|error| ServeError::Users { file: file.clone(), error })?;
    }
    if let Some(file) = &arguments.definitions {
        let definitions = read_definitions(file, arguments.skip_unsupported)?;
        if arguments.users.is_none() && definitions.has_users() {
            // As in RabbitMQ, importing users removes the default `guest` user, whose password is publicly known.
            config.clients.users.clear();
        }
        config.definitions = Some(definitions);
    }
    let lists_guest = arguments.users.is_some() && config.clients.users.contains_key("guest");
    config.clients.guest_is_local = !lists_guest && !arguments.remote_guest;
    let tls_listeners = tls_listeners(&arguments)?;
    let secret = Secret::for_node(arguments.secret.as_deref())?.allow_no_secret(arguments.allow_no_secret);
    if arguments.allow_no_secret {
        tracing::warn!(
            "anyone who can reach {} can control the cluster: once all nodes are upgraded, restart each without \
             --allow-no-secret",
            config.cluster_address
        );
    }
    let launch = Launch { config, data_folder: arguments.data, tls_listeners, secret: Some(secret) };
    Ok(launch.run(process::stop_signal())?)
}

/// Reads the `--definitions` file and logs any skipped entries.
fn read_definitions(file: &Path, skip_unsupported: bool) -> Result<Definitions, FileError> {
    let text = read_text("definitions", file)?;
    let read = match skip_unsupported {
        true => Definitions::parse_supported(text.as_bytes(), ROOT),
        false => Definitions::parse(text.as_bytes()),
    };
    let definitions = read.map_err(|error| FileError::Definitions { file: file.to_owned(), error })?;
    definitions.skipped().iter().for_each(|line| tracing::warn!("definitions: skipped {line}"));
    Ok(definitions)
}

/// Returns each TLS listen address with its TLS identity. The console never requests client certificates.
fn tls_listeners(arguments: &Serve) -> Result<Vec<TlsListener>, ServeError> {
    let Some(certificate) = &arguments.tls_cert else { return Ok(Vec::new()) };
    let Some(key) = &arguments.tls_key else { return Ok(Vec::new()) };
    let listener = |address: &str, client_authority: Option<&Path>| {
        let identity = Identity::read(certificate, key, client_authority).map_err(ServeError::Tls);
        identity.map(|identity| TlsListener { address: address.to_owned(), identity })
    };
    let mut listeners = Vec::new();
    if let Some(address) = &arguments.tls_listen {
        listeners.push(listener(address, arguments.tls_client_ca.as_deref())?);
    }
    if let Some(address) = arguments.http.as_ref().filter(|_| arguments.http_tls) {
        listeners.push(listener(address, None)?);
    }
    if listeners.is_empty() { Err(ServeError::UnusedCertificate) } else { Ok(listeners) }
}

fn configure(arguments: &Serve) -> Result<Config, ServeError> {
    let mut peers = BTreeMap::new();
    for (node, address) in &arguments.peers {
        if peers.insert(*node, address.clone()).is_some() {
            return Err(ServeError::DuplicatePeer(*node));
        }
    }
    let node = arguments.node;
    if peers.is_empty() {
        let own = arguments.cluster_listen.clone().unwrap_or_else(|| "127.0.0.1:25672".to_owned());
        peers.insert(node, own);
    }
    if !peers.contains_key(&node) {
        return Err(ServeError::NotAPeer(node));
    }
    if let Some(name) = arguments.vhosts.iter().find(|name| name.contains('\0') || name.len() > usize::from(u8::MAX)) {
        return Err(ServeError::VhostName(name.clone()));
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
        return Err(ServeError::FounderWithoutAddress(*unknown));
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
fn users(text: &str) -> Result<BTreeMap<String, String>, UsersError> {
    let mut users = BTreeMap::new();
    let lines = (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#'));
    for (number, line) in lines {
        let (name, password) =
            line.split_once(':').filter(|(name, _)| !name.is_empty()).ok_or(UsersError::Syntax { line: number })?;
        if users.insert(name.to_owned(), password.to_owned()).is_some() {
            return Err(UsersError::Duplicate { line: number, name: name.to_owned() });
        }
    }
    if users.is_empty() { Err(UsersError::Empty) } else { Ok(users) }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::{Cli, Verb};

    #[test]
    fn users_file_errors_include_the_line_number() {
        let expected = BTreeMap::from([("a".to_owned(), "b:c".to_owned()), ("d".to_owned(), String::new())]);
        assert_eq!(users("# staff\n\na:b:c\nd:\n"), Ok(expected));
        for (wrong, line) in [("a:b\nc", "line 2"), (":b", "line 1"), ("a:b\na:c", "line 2"), ("", "no users")] {
            assert!(users(wrong).expect_err(wrong).to_string().contains(line));
        }
    }

    #[test]
    fn a_vhost_name_with_a_zero_byte_is_refused() {
        let cli = Cli::try_parse_from(["warren", "serve", "--vhost", "bank\0pay"]).expect("valid options");
        let Verb::Serve(arguments) = cli.verb else { panic!("the verb is serve") };
        assert!(configure(&arguments).is_err_and(|error| error.to_string().contains("zero byte")));
    }
}
