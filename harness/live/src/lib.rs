//! Runs the simulation's scenarios, clients and checkers against real processes: a local Warren or RabbitMQ cluster, or
//! an existing cluster.
//!
//! - `cluster` starts and stops the nodes, as configured by `warren`, `rabbitmq` or `existing`.
//! - `proxy` proxies peer and client traffic and can delay it. `machine` injects disk and clock faults.
//! - `faults` executes the timeline, `fault_ops` translates steps into operations, and `capabilities` finds unsupported
//!   steps.
//! - `backend` combines these modules.
//! - `builtin` runs the built-in `clients` from the first publish to the final drain. `app` runs a user's application.
//! - `growth` samples the nodes' resource usage, and `host_stalls` detects stalls of the host.
//!
//! The history is recorded at the clients, so the same checkers apply. Checks that need the nodes' internal state are
//! skipped.

mod app;
mod backend;
mod builtin;
mod capabilities;
mod clients;
mod cluster;
mod disk_faults;
mod existing;
mod fault_ops;
mod faults;
mod full_disk;
mod growth;
mod host_stalls;
mod http_api;
pub mod load;
mod machine;
mod management;
mod ports;
mod proxy;
mod rabbitmq;
mod readiness;
mod real;
mod requirements;
mod runner;
mod warren;

use std::{
    cell::RefCell,
    io::{self, Write},
    path::{Path, PathBuf},
    process::ExitStatus,
    rc::Rc,
    time::Duration,
};

pub use ferret_rabbitmq::installation::{in_home as rabbitmq_in, version as rabbitmq_version};

pub use crate::load::clients::ClientError;

pub use crate::{
    capabilities::{refusal, supported_scenario, unsupported_thresholds},
    existing::EndpointError,
    load::benchmark::{Benchmark, LoadError, run_benchmark},
    management::{ApiCheckError, check_api},
    rabbitmq::unsupported,
    requirements::{ProbeError, erlang_release, output_of, preload_library},
    runner::LiveRun,
    warren::{NodeError, run_node},
};
pub use app::{App, VARIABLES};
pub(crate) use cluster::Cluster;
pub use existing::{Commands, Conflict, NodeEndpoint};
pub use ferret_app::{mask_passwords, mask_urls_in};
use ferret_events::ClusterView;
pub use ferret_rabbitmq::installation::installed as rabbitmq_installed;
use ferret_scenario::Scenario;
pub use http_api::HttpApi;
pub use real::{now, sleep};
pub use runner::Runner;
pub use warren::NodePlan;
use warren_platform::NodeId;
use warren_protocol::ROOT;

/// The shared view of queue leaders and members, as last reported by the nodes.
type View = Rc<RefCell<ClusterView>>;

/// The interval at which nodes are polled for queue leaders.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum time for a node to start accepting clients. Startup normally takes seconds, but longer on a busy host.
const READY_TIMEOUT: Duration = Duration::from_secs(120);

/// The settings of a new cluster that are not in its scenario.
struct StartOptions<'a> {
    /// Receives the leaders and members of the queues.
    view: &'a View,
    wires: proxy::NetworkProxy,
    /// The virtual host to which the scenario's queue names refer.
    vhost: &'a str,
    /// Whether an application replaces the built-in clients.
    has_app: bool,
}

/// Prints a note on standard error while a run is under way.
fn note(text: &str) {
    // A closed stream must not end the run.
    let _ = writeln!(ferret_scenario::text::WithoutCommands::text(io::stderr()), "ferret: {text}");
}

/// The executable of a broker node.
#[derive(Clone, Debug)]
pub struct Program {
    pub path: PathBuf,
    /// An older executable that the node runs until its first restart, for upgrade tests.
    pub older: Option<PathBuf>,
}

impl Program {
    pub fn new(path: PathBuf) -> Self {
        Self { path, older: None }
    }

    fn initial_path(&self) -> &Path {
        self.older.as_ref().unwrap_or(&self.path)
    }
}

/// The broker under test.
#[derive(Clone, Debug)]
pub enum Broker {
    /// Warren nodes, started from this executable.
    Warren(Program),
    /// RabbitMQ nodes, started from this `rabbitmq-server`.
    RabbitMq(Program),
    /// An existing cluster: one endpoint for each node, and the user's commands for controlling nodes.
    Existing(Vec<NodeEndpoint>, Commands),
}

/// Starts a benchmark cluster of `nodes` nodes that connect directly, without proxies. Data and logs go to `folder`.
///
/// # Errors
/// Returns an error if the cluster fails to start.
pub async fn start(
    broker: &Broker,
    nodes: u32,
    folder: &Path,
) -> Result<(Option<Cluster>, Vec<NodeEndpoint>), LiveError> {
    let text = format!(
        "version = 1\nname = \"load\"\nrun = {{ duration = \"1s\" }}\ncluster = {{ nodes = {nodes} }}\n\
         queues = [{{ name = \"load\" }}]\npublishers = [{{ name = \"load\", queue = \"load\", rate = 1 }}]"
    );
    let scenario = Scenario::parse("load", &text).expect("the benchmark scenario is valid");
    std::fs::create_dir_all(folder).map_err(LiveError::io(format!("write to {}", folder.display())))?;
    let options =
        StartOptions { view: &View::default(), wires: proxy::NetworkProxy::disabled(), vhost: ROOT, has_app: false };
    let mut cluster = match broker {
        Broker::Warren(program) => warren::start(program.initial_path(), folder, &scenario, options).await?,
        Broker::RabbitMq(server) => rabbitmq::start(server.initial_path(), &scenario, folder, options).await?.0,
        Broker::Existing(endpoints, _) => return Ok((None, endpoints.clone())),
    };
    let nodes: Vec<NodeId> = scenario.cluster.node_ids().collect();
    cluster.ready(&nodes, READY_TIMEOUT).await?;
    let endpoints = cluster.clients().iter().map(|address| NodeEndpoint::open(address)).collect();
    Ok((Some(cluster), endpoints))
}

/// An error that prevented a live run from starting or finishing.
#[derive(Debug, thiserror::Error)]
pub enum LiveError {
    #[error("cannot {what}: {source}")]
    Io { what: String, source: io::Error },
    #[error("{node} did not accept clients within {seconds} s; the nodes' logs are in {logs}")]
    NotReady { node: NodeId, seconds: u64, logs: String },
    #[error("{node} exited before it accepted clients; the nodes' logs are in {logs}")]
    Ended { node: NodeId, logs: String },
    #[error("RabbitMQ rejected the scenario's setup: {why}; the nodes' logs are in {logs}")]
    Refused { why: String, logs: String },
    #[error("the command to {order} failed: {status}")]
    Order { order: String, status: ExitStatus },
    #[error(transparent)]
    Conflict(#[from] Conflict),
}

impl LiveError {
    fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let what = what.into();
        move |source| Self::Io { what, source }
    }
}
