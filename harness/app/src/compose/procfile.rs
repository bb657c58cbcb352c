//! Turns a Procfile into processes, as foreman starts them. The URLs in `.env` say which servers they need.
//!
//! The host name of such a URL goes into `[hosts]`, and an IP address is replaced, so that a run does not reach the
//! real server. `web` gets `PORT`. Each other command that uses it gets a port that is higher by a further 100.

use std::path::Path;

use ferret_scenario::{catalog::Store, text::variables::Template};
use indexmap::IndexMap;
use percent_encoding::percent_decode_str;

use crate::compose::{
    convert::{isolate_files, note_outside_servers, note_unset_variables, note_watchers},
    draft::{CLUSTER, Draft, Env, Names, Process, Server, is_host_name, is_in_name},
    error::{ErrorKind, InitError},
    files::{parent, read_text},
    url::{self, ServerKind, Url, is_loopback},
    variables::Values,
    words::{find_word, shell_command},
};

const WEB: &str = "web";
/// Heroku runs this process to completion before the others start.
const RELEASE: &str = "release";
const DEFAULT_PORT: u16 = 5000;
const PROCESSES_MAX: usize = 1_000;

pub(crate) fn convert(path: &Path, draft: &mut Draft) -> Result<(), InitError> {
    let commands = parse(path)?;
    let mut values = Values::new();
    for file in &draft.variables.files {
        draft.variables.read_into(&mut values, file)?;
    }
    let mut names = Names::default();
    let process_names: Vec<String> = commands.keys().map(|name| names.claim(name, 1)).collect();
    let overrides = add_servers(&values, &mut names, draft);
    let first_port = values.get("PORT").and_then(|port| port.parse().ok()).unwrap_or(DEFAULT_PORT);
    let mut next_port = first_port;
    for ((kind, command), name) in commands.iter().zip(&process_names) {
        let mut env = overrides.clone();
        let uses_port = kind == WEB || (!find_word(command, "PORT").is_empty() && !command.starts_with("PORT="));
        if uses_port && kind != WEB {
            next_port = next_port.saturating_add(100);
        }
        let port = uses_port.then_some(if kind == WEB { first_port } else { next_port });
        if let Some(port) = port.map(|port| port.to_string()).filter(|port| values.get("PORT") != Some(port)) {
            env.insert("PORT".to_owned(), Template::literal(&port));
        }
        let release = commands.get_index_of(RELEASE).filter(|_| kind != RELEASE);
        draft.processes.push(Process {
            name: name.clone(),
            folder: parent(path).to_owned(),
            command: shell_command(&Template::literal(command)),
            env,
            env_files: draft.variables.files.clone(),
            file_values: values.clone(),
            count: 1,
            is_job: kind == RELEASE,
            depends_on: Vec::from_iter(release.map(|index| process_names[index].clone())),
            port,
            is_published: kind == WEB,
            ..Process::default()
        });
    }
    if draft.cluster.nodes == 0 {
        let text = "No .env file has an amqp:// URL. The processes get the cluster's as AMQP_URL. For another name, add to \
                    [application]:\nenv = { CLOUDAMQP_URL = \"${AMQP_URL}\" }";
        draft.note("", text);
    }
    if draft.servers.is_empty() {
        let text = "No .env file has the URL of a database or a cache. If the application needs one, add:\n[services]\n\
                    postgres = { kind = \"postgres\", user = \"app\", database = \"app\" }";
        draft.note("", text);
    }
    note_outside_servers(&names, draft);
    isolate_files(draft);
    note_watchers(draft);
    note_unset_variables(draft);
    Ok(())
}

/// Returns each name with its command.
fn parse(path: &Path) -> Result<IndexMap<String, String>, InitError> {
    let mut commands = IndexMap::new();
    for (line, number) in read_text(path)?.lines().map(str::trim).zip(1..) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let error = |kind| InitError::at(path, number, kind);
        let (name, command) = line.split_once(':').ok_or_else(|| error(ErrorKind::NotProcess))?;
        let name = name.trim_end();
        if name.is_empty() || !name.chars().all(is_in_name) || command.trim().is_empty() || command.contains('\0') {
            return Err(error(ErrorKind::NotProcess));
        }
        if commands.insert(name.to_owned(), command.trim().to_owned()).is_some() {
            return Err(error(ErrorKind::DuplicateKey(name.to_owned())));
        }
        if commands.len() > PROCESSES_MAX {
            return Err(error(ErrorKind::TooLarge("the file has more than 1,000 processes")));
        }
    }
    if commands.is_empty() { Err(InitError::new(path, ErrorKind::NotProcess)) } else { Ok(commands) }
}

/// A server that a variable names.
struct Endpoint {
    kind: ServerKind,
    host: String,
    port: u16,
    user: Option<String>,
    password: Option<Template>,
    /// The database or the virtual host.
    path: Option<String>,
}

impl Endpoint {
    fn new(text: &str, url: &Url) -> Option<Self> {
        let scheme = &text[url.scheme.clone()];
        let kind = ServerKind::of_scheme(scheme)?;
        let decoded = |range: Option<std::ops::Range<usize>>| {
            Some(percent_decode_str(&text[range?]).decode_utf8_lossy().into_owned()).filter(|part| !part.is_empty())
        };
        let usual_port = if scheme == "amqps" { 5671 } else { kind.usual_port() };
        Some(Self {
            kind,
            host: text[url.host.clone()].to_lowercase(),
            port: decoded(url.port.clone()).and_then(|port| port.parse().ok()).unwrap_or(usual_port),
            user: decoded(url.user.clone()),
            password: decoded(url.password.clone()).map(|password| Template::literal(&password)),
            path: decoded(Some(url.path.clone())),
        })
    }
}

/// Adds a server for each URL in `values`, and makes its host name stand for that server. A run must not reach the
/// real one, so a URL with an address is replaced. Returns those replacements.
fn add_servers(values: &Values, names: &mut Names, draft: &mut Draft) -> Env {
    let mut overrides = Env::new();
    // The name of the server at each host and port.
    let mut known: IndexMap<String, String> = IndexMap::new();
    // A URL for tests must not decide the database.
    let (of_tests, others): (Vec<_>, Vec<_>) = values.iter().partition(|(name, _)| name.contains("TEST"));
    for (variable, value) in others.into_iter().chain(of_tests) {
        let Some(url) = url::find_all(value).into_iter().next().filter(|url| url.scheme.start == 0) else { continue };
        let Some(endpoint) = Endpoint::new(value, &url) else { continue };
        let is_local = is_loopback(&endpoint.host);
        let is_broker = endpoint.kind == ServerKind::RabbitMq;
        let target = if is_broker {
            add_broker(&endpoint, variable, draft);
            CLUSTER.to_owned()
        } else {
            let place = format!("{}:{}", if is_local { "localhost" } else { &endpoint.host }, endpoint.port);
            let name = known.entry(place).or_insert_with(|| names.claim(endpoint.kind.name(), 1));
            add_server(name, &endpoint, variable, draft);
            name.clone()
        };
        let own_host = if is_broker { "rabbitmq" } else { &target };
        let is_address = !is_host_name(&endpoint.host);
        let is_ambiguous = names.is_taken(&endpoint.host) && endpoint.host != own_host
            || draft.hosts.get(&endpoint.host).is_some_and(|targets| targets[0] != target);
        let has_other_port = is_broker && ![5671, 5672].contains(&endpoint.port);
        // For MySQL's clients, `localhost` means the Unix socket of the machine's server.
        let is_socket = endpoint.host.is_empty()
            || endpoint.kind == ServerKind::Store(Store::Mysql) && endpoint.host == "localhost";
        if has_other_port || is_socket || !is_local && (is_address || is_ambiguous) {
            let end = url.port.filter(|_| has_other_port).map_or(url.host.end, |port| port.end);
            let replaced = format!("{}{own_host}{}", &value[..url.host.start], &value[end..]);
            overrides.insert(variable.clone(), Template::literal(&replaced));
        } else if !is_local && endpoint.host != own_host {
            draft.hosts.insert(endpoint.host, vec![target]);
        }
        if matches!(&value[url.scheme], "rediss" | "valkeys" | "mongodb+srv") || value.contains("sslmode=require") {
            draft
                .note("", format!("{variable} asks for TLS, which a service does not speak. Set it without in `env`."));
        }
    }
    overrides
}

fn add_broker(endpoint: &Endpoint, variable: &str, draft: &mut Draft) {
    let is_guest = endpoint.user.as_deref().is_none_or(|user| user == "guest")
        && endpoint.password.as_ref().is_none_or(|password| password.as_literal() == Some("guest"));
    let user = endpoint.user.as_deref().filter(|_| !is_guest).map(Template::literal);
    let vhost = endpoint.path.clone().filter(|vhost| vhost != "/");
    let cluster = &mut draft.cluster;
    if cluster.nodes == 0 {
        cluster.nodes = 1;
        cluster.password = endpoint.password.clone().filter(|_| !is_guest);
        cluster.user = user;
        cluster.vhost = vhost;
    } else if user.is_some() && user != cluster.user || vhost.is_some() && vhost != cluster.vhost {
        let text =
            format!("{variable} has another user or virtual host than [cluster]. Put them into its `definitions`.");
        draft.note("", text);
    }
}

fn add_server(name: &str, endpoint: &Endpoint, variable: &str, draft: &mut Draft) {
    let is_database = endpoint.kind.accepts("database");
    let server = Server {
        port: Some(endpoint.port).filter(|port| *port != endpoint.kind.usual_port()),
        user: endpoint.user.clone().filter(|_| is_database),
        password: endpoint.password.clone(),
        database: endpoint.path.clone().filter(|_| is_database),
        ..Server::new(name, endpoint.kind)
    };
    match draft.servers.iter().find(|known| known.name == name) {
        None => draft.servers.push(server),
        Some(known) if known.user == server.user && known.database == server.database => {}
        Some(_) => draft.note(name, format!("{variable} has another user or database. Create it in an `init` script.")),
    }
}
