//! Starts a live Warren cluster. Each node is a `ferret node` child process.

use std::{
    collections::BTreeMap,
    io::{self, Read},
    path::{Path, PathBuf},
    time::Duration,
};

use ferret_rabbitmq::QueueNames;
use ferret_scenario::{CONSUMER_TIMEOUT, Scenario};
use warren::{
    DefinitionsError, LaunchError,
    node::{Config, Definitions},
    operator::{self, Reply, Request},
    platform::real::{RealAdminTransport, Secret, SecretError},
    process, routing,
};
use warren_platform::NodeId;

use super::{
    LEADER_POLL_INTERVAL, LiveError, StartOptions, View,
    cluster::{Cluster, Launch, free_ports},
    management::Management,
    real::{sleep, spawn},
};

/// The environment variable that gives a node the default delivery limit of `warren serve`. It is not a flag, because
/// older builds would reject an unknown flag.
const DELIVERY_LIMIT_VARIABLE: &str = "FERRET_NODE_DELIVERY_LIMIT";
/// If this variable is 1, a node with an empty disk does not wait for an existing cluster.
const NEW_CLUSTER_VARIABLE: &str = "FERRET_NODE_NEW_CLUSTER";
/// The cluster secret of the run. Unlike an argument, a variable is hidden from other users. Older builds ignore it.
const SECRET_VARIABLE: &str = "FERRET_NODE_SECRET";
/// If this variable is set, a node also talks to older builds, which have no secret.
const ALLOW_NO_SECRET_VARIABLE: &str = "FERRET_NODE_ALLOW_NO_SECRET";
/// If this variable is set, the transient queues of an unreachable node are deleted as early as in the simulation.
const BUILTIN_CLIENTS_VARIABLE: &str = "FERRET_NODE_BUILTIN_CLIENTS";

/// The configuration of a live Warren node's process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodePlan {
    pub node: NodeId,
    /// The address on which the node accepts AMQP clients.
    pub clients: String,
    /// The address on which the node accepts peer connections.
    pub cluster: String,
    /// The address at which this node reaches each node of the cluster.
    pub peers: BTreeMap<NodeId, String>,
    pub data: PathBuf,
    /// A definitions file to import at startup.
    pub definitions: Option<PathBuf>,
    /// How long a consumer may hold an unacked message. `None` selects the default, which is all that older builds
    /// support.
    pub consumer_timeout: Option<Duration>,
    /// The node's memory limit for messages, in bytes.
    pub memory: Option<u64>,
}

impl NodePlan {
    /// Returns the `ferret` arguments that call [`run_node`] with this configuration.
    fn arguments(&self) -> Vec<String> {
        let peers = self.peers.iter().map(|(node, address)| format!("--peer={}={address}", node.0));
        let mut arguments = vec![
            "node".to_owned(),
            format!("--node={}", self.node.0),
            format!("--clients={}", self.clients),
            format!("--cluster={}", self.cluster),
            format!("--data={}", self.data.display()),
        ];
        arguments.extend(peers);
        arguments.extend(self.definitions.iter().map(|file| format!("--definitions={}", file.display())));
        arguments.extend(self.consumer_timeout.map(|timeout| format!("--consumer-timeout={}", timeout.as_millis())));
        arguments.extend(self.memory.map(|bytes| format!("--memory={bytes}")));
        arguments
    }
}

/// Why a node could not start or continue.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error("cannot read {}: {error}", file.display())]
    ReadDefinitions { file: PathBuf, error: io::Error },
    #[error(transparent)]
    InvalidDefinitions(#[from] DefinitionsError),
    #[error("cannot start: {0}")]
    Thread(io::Error),
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(transparent)]
    Broker(#[from] LaunchError),
}

/// Runs a node in this process until standard input closes, which means that the parent has exited or is stopping the
/// node.
///
/// # Errors
/// If the node fails to start or hits a fatal error.
pub fn run_node(plan: NodePlan) -> Result<(), NodeError> {
    process::log_to_stderr();
    if std::env::var(NEW_CLUSTER_VARIABLE).is_ok_and(|value| value == "1") {
        warren::platform::real::assume_new_cluster();
    }
    let mut config = Config::new(plan.node, plan.clients, plan.peers);
    config.cluster_address = plan.cluster;
    config.clients.consumer_timeout = plan.consumer_timeout.unwrap_or(config.clients.consumer_timeout);
    config.clients.contents_max = plan.memory.unwrap_or(config.clients.contents_max);
    config.clients.delivery_limit = std::env::var(DELIVERY_LIMIT_VARIABLE).ok().and_then(|limit| limit.parse().ok());
    if std::env::var_os(BUILTIN_CLIENTS_VARIABLE).is_some() {
        config.transient_lost_after = config.node_lost_after;
    }
    if let Some(file) = plan.definitions {
        let text = std::fs::read(&file).map_err(|error| NodeError::ReadDefinitions { file, error })?;
        config.definitions = Some(Definitions::parse(&text)?);
    }
    std::thread::Builder::new()
        .name("parent".to_owned())
        .spawn(|| {
            let mut byte = [0];
            while let Ok(1..) = std::io::stdin().read(&mut byte) {}
            // Exit without a graceful shutdown. A node recovers from this as from SIGKILL.
            std::process::exit(0);
        })
        .map_err(NodeError::Thread)?;
    Ok(warren::Launch::new(config, &plan.data, secret_of_run()?).run(process::stop_signal())?)
}

/// Returns the secret that the parent has given this node. An older Ferret gives none.
fn secret_of_run() -> Result<Option<Secret>, SecretError> {
    let Ok(text) = std::env::var(SECRET_VARIABLE) else { return Ok(None) };
    let allows_no_secret = std::env::var_os(ALLOW_NO_SECRET_VARIABLE).is_some();
    Ok(Some(Secret::new(text.as_bytes(), SECRET_VARIABLE)?.allow_no_secret(allows_no_secret)))
}

/// Starts the scenario's nodes with the executable `program`, and polls them for queue leaders in the
/// background. The nodes share a secret that exists only for this run.
pub(super) async fn start(
    program: &Path,
    folder: &Path,
    scenario: &Scenario,
    StartOptions { view, wires, vhost, has_app }: StartOptions<'_>,
) -> Result<Cluster, LiveError> {
    let nodes: Vec<NodeId> = scenario.cluster.node_ids().collect();
    let mut free = free_ports(2 * nodes.len()).await?.into_iter();
    let mut port = || free.next().expect("two ports were reserved for each node");
    let ports: BTreeMap<NodeId, [String; 2]> =
        nodes.iter().map(|node| (*node, [port(), port()])).collect::<BTreeMap<_, _>>();
    let no_secret = |error| LiveError::io("make a cluster secret")(io::Error::other(error));
    let secret_text = Secret::generate_text().map_err(no_secret)?;
    let secret = Secret::new(secret_text.as_bytes(), SECRET_VARIABLE).map_err(no_secret)?;
    // Only the first half of an upgrade runs another executable, and that one may know no secret.
    let is_upgrade = std::env::current_exe().is_ok_and(|own| own != program);

    let mut cluster = Cluster::new(folder, wires.clone());
    for (&node, [clients, cluster_address]) in &ports {
        let mut peers = BTreeMap::new();
        for (&peer, [_, address]) in &ports {
            let peer_address = match peer == node {
                true => address.clone(),
                false => wires.open_link(node, peer, address.clone()).map_err(LiveError::io("open a port"))?,
            };
            peers.insert(peer, peer_address);
        }
        let data = folder.join(format!("{node}"));
        let mut definitions = None;
        if let Some(json) = ferret_clients::definitions(scenario, node) {
            let file = folder.join(format!("{node}.definitions.json"));
            let written = std::fs::write(&file, json.to_string());
            written.map_err(LiveError::io(format!("write to {}", file.display())))?;
            definitions = Some(file);
        }
        let plan = NodePlan {
            node,
            clients: clients.clone(),
            cluster: cluster_address.clone(),
            peers,
            data: data.clone(),
            definitions,
            consumer_timeout: Some(scenario.cluster.consumer_timeout).filter(|timeout| *timeout != CONSUMER_TIMEOUT),
            memory: scenario.cluster.memory,
        };
        let mut variables = vec![(SECRET_VARIABLE, secret_text.clone())];
        if has_app {
            variables.push((DELIVERY_LIMIT_VARIABLE, "20".to_owned()));
        } else {
            variables.push((BUILTIN_CLIENTS_VARIABLE, "1".to_owned()));
        }
        if is_upgrade {
            variables.push((ALLOW_NO_SECRET_VARIABLE, "1".to_owned()));
        }
        let launch = Launch { program: program.to_owned(), arguments: plan.arguments(), variables, data };
        cluster.add(node, launch, clients.clone())?;
    }
    cluster.set_variable(NEW_CLUSTER_VARIABLE, "1");
    for node in nodes {
        cluster.start_node(node)?;
    }
    // A node that is wiped later must look for the cluster.
    cluster.set_variable(NEW_CLUSTER_VARIABLE, "0");
    let addresses: Vec<String> = ports.into_values().map(|[_, cluster_address]| cluster_address).collect();
    let transport = RealAdminTransport::new(Some(secret), is_upgrade);
    cluster.management = Management::Operator(transport.clone(), addresses.clone());
    poll_leaders(view.clone(), QueueNames::new(vhost), transport, addresses);
    Ok(cluster)
}

fn poll_leaders(view: View, mut names: QueueNames, transport: RealAdminTransport, addresses: Vec<String>) {
    spawn(async move {
        loop {
            let reply = operator::send_request(&transport, &addresses, &Request::Members, Duration::from_secs(2)).await;
            if let Ok(Reply::Members(mut groups)) = reply {
                // Register all queues first: the view must not compare the terms of two queues with the same name.
                for (vhost, queue) in groups.iter().filter_map(|group| group.queue.as_deref()).map(routing::split) {
                    names.selects(vhost, queue);
                }
                groups.retain_mut(|group| {
                    let Some(full_name) = group.queue.take() else { return true };
                    let (vhost, queue) = routing::split(&full_name);
                    group.queue = Some(queue.to_owned());
                    names.selects(vhost, queue)
                });
                view.borrow_mut().update_from_status(&groups);
            }
            sleep(LEADER_POLL_INTERVAL).await;
        }
    });
}
