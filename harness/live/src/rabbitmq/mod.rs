//! Starts a cluster from the local RabbitMQ installation, with separate ports, directories and configuration.
//!
//! Nodes look each other up through Ferret's port mappers (`epmd`). Their traffic therefore passes through the proxy,
//! which can partition them.

mod epmd;
mod leaders;

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, absolute},
};

use ferret_app::ClusterLogin;
use ferret_events::releases::Version;
use ferret_rabbitmq::{
    features,
    installation::{self, search_path},
    plugins::Catalog,
    policies,
    settings::{NodeSettings, SettingsError, Usage, node_name},
};
use ferret_scenario::{Scenario, SimulatedBroker, application::GUEST};
use hyper::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use warren_platform::NodeId;

use super::{
    Broker, LiveError, READY_TIMEOUT, StartOptions,
    cluster::{Cluster, Launch, free_ports},
    http_api::{ApiError, HttpApi},
    management::Management,
    note,
    readiness::OVERVIEW,
};

/// The ports of a node.
struct Ports {
    clients: String,
    /// The Erlang distribution address, for connections from other nodes.
    nodes: String,
    api: String,
}

/// Why `scenario` cannot run on `broker`, as far as that is known before a node starts.
pub fn unsupported(scenario: &Scenario, broker: &Broker, has_app: bool) -> Option<String> {
    if scenario.application.balancer.is_some() {
        return Some("`connect-through` works only in virtual time. Use `ferret run`".to_owned());
    }
    let Broker::RabbitMq(program) = broker else { return None };
    let scenario = &for_broker(scenario, broker);
    for server in program.older.iter().chain([&program.path]) {
        let version = installation::version(server).unwrap_or_default();
        let mut refused = features::removed_feature(scenario, &version);
        // An application declares its queues itself.
        if !has_app {
            refused = refused.or(features::refused_request(scenario)).or(features::removed_request(scenario, &version));
        }
        if refused.is_some() {
            return refused;
        }
    }
    match node_settings(program.initial_path(), scenario, has_app) {
        Ok(settings) => settings.invalid_value.map(|error| error.to_string()),
        Err(error) => Some(error.to_string()),
    }
}

/// Returns the scenario with the queues that its built-in clients get on `broker`, whichever broker its file names.
pub(super) fn for_broker(scenario: &Scenario, broker: &Broker) -> Scenario {
    let Broker::RabbitMq(program) = broker else {
        return Scenario { broker: SimulatedBroker::Warren, ..scenario.clone() };
    };
    let scenario = Scenario { broker: SimulatedBroker::RabbitMq { version: None }, ..scenario.clone() };
    let release = |server: &Path| Version::parse(&installation::version(server).unwrap_or_default());
    scenario.on_releases(release(program.initial_path()), release(&program.path))
}

fn node_settings(server: &Path, scenario: &Scenario, has_application: bool) -> Result<NodeSettings, SettingsError> {
    let catalog = installation::plugins(server).map(|folder| Catalog::read(&folder)).unwrap_or_default();
    NodeSettings::new(scenario, &catalog, Usage { is_live: true, has_application })
}

/// Starts the scenario's nodes with the script `server`, and tracks queue leaders in the background. Returns the
/// cluster and the broker's version.
pub(super) async fn start(
    server: &Path,
    scenario: &Scenario,
    folder: &Path,
    StartOptions { view, wires, vhost, has_app }: StartOptions<'_>,
) -> Result<(Cluster, String), LiveError> {
    let settings = node_settings(server, scenario, has_app).map_err(io::Error::other);
    let settings = settings.map_err(LiveError::io("configure RabbitMQ"))?;
    settings.left_out.iter().for_each(|entry| note(&format!("left out: {entry}")));

    let nodes: Vec<NodeId> = scenario.cluster.node_ids().collect();
    let folder = absolute(folder).map_err(LiveError::io("find the folder"))?;
    let mut free = free_ports(3 * nodes.len()).await?.into_iter();
    let mut port = || free.next().expect("three ports were reserved for each node");
    let ports: BTreeMap<NodeId, Ports> =
        nodes.iter().map(|node| (*node, Ports { clients: port(), nodes: port(), api: port() })).collect();
    let mut cluster = Cluster::new(&folder, wires.clone());
    let secret = random_cookie().map_err(LiveError::io("generate an Erlang cookie"))?;
    // Ferret must still reach the API after the scenario has changed the password of `guest`.
    let changes_guest = has_app && ClusterLogin::of(scenario).is_ok_and(|login| login.changes_guest());
    let api_user = if changes_guest { "ferret-harness" } else { GUEST };
    for (&node, own) in &ports {
        let mut peer_ports = BTreeMap::new();
        for (&peer, Ports { nodes: address, .. }) in &ports {
            let peer_address = match peer == node {
                true => address.clone(),
                false => wires.open_link(node, peer, address.clone()).map_err(LiveError::io("open a port"))?,
            };
            peer_ports.insert(peer.to_string(), port_of(&peer_address));
        }
        let mapper = epmd::open(peer_ports).await.map_err(LiveError::io("open a port"))?;
        let data = folder.join(node.to_string());
        let configuration = settings.configuration(scenario, &own_lines(own, &cluster.log(node), api_user));
        write_settings(&data, &configuration, &settings.enabled_plugins(), &secret)
            .map_err(LiveError::io(format!("write to {}", data.display())))?;
        let launch = Launch {
            program: server.to_owned(),
            arguments: Vec::new(),
            variables: variables(node, own, mapper, &data),
            data,
        };
        cluster.add(node, launch, own.clients.clone())?;
        cluster.node_apis.insert(node, HttpApi::as_user(own.api.clone(), api_user));
    }
    cluster.set_variable("PATH", &search_path(server));
    // The first node creates the cluster, and the others join it.
    for nodes in [&nodes[..1], &nodes[1..]] {
        for node in nodes {
            cluster.start_node(*node)?;
        }
        cluster.ready(nodes, READY_TIMEOUT).await?;
    }
    let apis: Vec<HttpApi> = cluster.node_apis.values().cloned().collect();
    let refused = |error: ApiError| LiveError::Refused { why: error.to_string(), logs: folder.display().to_string() };
    let overview = apis[0].get(OVERVIEW, READY_TIMEOUT).await.map_err(refused)?;
    let version = overview["rabbitmq_version"].as_str().unwrap_or("of unknown version");
    // A custom start script hides the version until now.
    if let Some(why) = features::removed_feature(scenario, version) {
        return Err(LiveError::io(format!("run `{}`", scenario.name))(io::Error::other(why)));
    }
    let encoded = |name: &str| utf8_percent_encode(name, NON_ALPHANUMERIC).to_string();
    if let Some(vhost) = scenario.application_vhost() {
        let path = format!("/api/vhosts/{}", encoded(vhost));
        apis[0].call(Method::PUT, &path, "{}".to_owned(), READY_TIMEOUT).await.map_err(refused)?;
    }
    // An application keeps RabbitMQ's delivery limit.
    let mut scenario = scenario.clone();
    scenario.rabbitmq.overrides_defaults &= !has_app;
    if let Some(file) = policies::definitions(&scenario, Version::parse(version)) {
        apis[0].call(Method::POST, "/api/definitions", file.to_string(), READY_TIMEOUT).await.map_err(refused)?;
    }
    cluster.management = Management::Http(apis.clone());
    leaders::watch(view, vhost, apis, nodes.iter().map(|node| (*node, cluster.log(*node))).collect());
    Ok((cluster, format!("RabbitMQ {version}")))
}

fn port_of(address: &str) -> u16 {
    address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).expect("an address has a port")
}

/// Generates a random Erlang cookie, with which the nodes of this run authenticate each other.
fn random_cookie() -> io::Result<String> {
    let mut bytes = [0; 16];
    fs::File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes.iter().map(|byte| format!("{byte:02X}")).collect())
}

/// Returns Ferret's lines of a node's `rabbitmq.conf`.
fn own_lines(ports: &Ports, log: &Path, api_user: &str) -> Vec<String> {
    let mut lines = vec![
        format!("listeners.tcp.1 = {}", ports.clients),
        "management.tcp.ip = 127.0.0.1".to_owned(),
        format!("management.tcp.port = {}", port_of(&ports.api)),
        "log.console = false".to_owned(),
        format!("log.file = {}", log.display()),
    ];
    if api_user != GUEST {
        lines.extend([format!("default_user = {api_user}"), format!("default_pass = {api_user}")]);
    }
    lines
}

fn write_settings(data: &Path, settings: &str, plugins: &str, secret: &str) -> io::Result<()> {
    fs::create_dir_all(data)?;
    fs::write(data.join("rabbitmq.conf"), settings)?;
    fs::write(data.join("plugins"), plugins)?;
    // Erlang reads the cookie from the home directory, and requires that only the owner can read it.
    let cookie =
        fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(data.join(".erlang.cookie"));
    cookie?.write_all(secret.as_bytes())
}

fn variables(node: NodeId, ports: &Ports, mapper: u16, data: &Path) -> Vec<(&'static str, String)> {
    let file = |name: &str| data.join(name).display().to_string();
    vec![
        ("HOME", data.display().to_string()),
        ("ERL_EPMD_ADDRESS", "127.0.0.1".to_owned()),
        ("ERL_EPMD_PORT", mapper.to_string()),
        ("ERL_CRASH_DUMP_SECONDS", "0".to_owned()),
        // Makes the start script `exec` the Erlang VM, which then exits when its standard input closes.
        ("RABBITMQ_ALLOW_INPUT", "1".to_owned()),
        ("RABBITMQ_NODENAME", node_name(node)),
        ("RABBITMQ_DIST_PORT", port_of(&ports.nodes).to_string()),
        ("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", "-kernel inet_dist_use_interface {127,0,0,1}".to_owned()),
        ("RABBITMQ_MNESIA_BASE", data.display().to_string()),
        ("RABBITMQ_LOG_BASE", data.display().to_string()),
        ("RABBITMQ_CONFIG_FILE", file("rabbitmq.conf")),
        // Ignore the configuration files of a system-wide RabbitMQ.
        ("RABBITMQ_CONFIG_FILES", file("none/*.conf")),
        ("RABBITMQ_ADVANCED_CONFIG_FILE", file("advanced.config")),
        ("RABBITMQ_CONF_ENV_FILE", file("rabbitmq-env.conf")),
        ("RABBITMQ_ENABLED_PLUGINS_FILE", file("plugins")),
    ]
}
