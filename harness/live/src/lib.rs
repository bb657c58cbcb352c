//! The same scenario, clients and checkers as in a simulation, against real processes: a cluster of Warren or RabbitMQ
//! nodes on this machine, or one that runs already.
//!
//! `cluster` starts and ends the nodes, as `warren`, `rabbitmq` or `existing` say; `wires` carries what nodes and
//! clients say to each other and can hold it up, and `machine` disturbs a node's disk and clocks. `faults` plays the
//! timeline on all of them, as `deeds` tells what each step comes down to and `possible` what cannot be done; `ground`
//! is all of that together. `stage` has the scenario's own `clients` on it, from the first publish to the final drain,
//! and `app` has somebody's own application; `growth` looks how large nodes get, and `standstill` watches the machine
//! itself. What happened is recorded at the clients, so the same checkers judge it; what only a look into the nodes
//! could show is left out.

mod app;
mod clients;
mod cluster;
mod deeds;
mod existing;
mod faults;
mod ground;
mod growth;
mod http_api;
pub mod load;
mod machine;
mod management;
mod passwords;
mod platter;
mod possible;
mod queue_names;
mod rabbitmq;
mod readiness;
mod real;
mod stage;
mod standstill;
mod warren;
mod wires;

use std::{
    cell::RefCell,
    io,
    io::Write,
    path::{Path, PathBuf},
    process::ExitStatus,
    rc::Rc,
    sync::atomic::AtomicBool,
    time::Duration,
};

pub use app::{App, REPEATS, UNCONFIRMED, VARIABLES, were};
pub use cluster::Cluster;
pub use existing::{Commands, Door};
use ferret_history::{ClusterView, History};
use ferret_reports::{MessageLedger, RunRecord};
use ferret_scenario::{ClientKind, Scenario};
pub use http_api::HttpApi;
pub use management::check_api;
pub use passwords::{mask_passwords, mask_urls_in};
pub use possible::{impossible, refused, unmeasured};
pub use rabbitmq::{installed as rabbitmq_installed, unsupported};
pub use real::{now, sleep};
use tokio::task::LocalSet;
pub use warren::{NodePlan, run_node};
use warren_platform::NodeId;
use warren_types::ROOT;

/// Who leads what, as the nodes were last heard to say.
type View = Rc<RefCell<ClusterView>>;

/// How often the nodes are asked who leads what.
const ASK: Duration = Duration::from_millis(200);
/// A new cluster takes clients after some seconds; a busy machine may need more.
const READY_LIMIT: Duration = Duration::from_secs(120);

/// The settings of a new cluster that are not in its scenario.
struct StartOptions<'a> {
    /// Receives the leaders and members of the queues.
    view: &'a View,
    wires: wires::Wires,
    /// The virtual host to which the scenario's queue names refer.
    vhost: &'a str,
    /// Whether an application replaces the scenario's own clients.
    has_app: bool,
}

/// Prints a note on standard error while a run is under way.
fn note(text: &str) {
    // A closed stream must not end the run.
    let _ = writeln!(io::stderr(), "ferret: {text}");
}

/// What a node's process runs.
#[derive(Clone, Debug)]
pub struct Program {
    pub path: PathBuf,
    /// What it runs up to its first restart, if that is an older version.
    pub older: Option<PathBuf>,
}

impl Program {
    pub fn new(path: PathBuf) -> Self {
        Self { path, older: None }
    }

    fn first(&self) -> &Path {
        self.older.as_ref().unwrap_or(&self.path)
    }
}

/// What is tested.
#[derive(Clone, Debug)]
pub enum Broker {
    /// Warren: nodes that are processes of this program.
    Warren(Program),
    /// RabbitMQ: nodes that are processes of this `rabbitmq-server`.
    RabbitMq(Program),
    /// A cluster that runs already: one door for each node, and what can be done to nodes.
    Existing(Vec<Door>, Commands),
}

/// A cluster for measurements: so many nodes that reach each other directly. Data and logs go to `folder`.
///
/// # Errors
/// What kept the cluster from running.
pub async fn start(broker: &Broker, nodes: u32, folder: &Path) -> Result<(Option<Cluster>, Vec<Door>), LiveError> {
    let text = format!(
        "version = 1\nname = \"load\"\nrun = {{ duration = \"1s\" }}\ncluster = {{ nodes = {nodes} }}\n\
         queues = [{{ name = \"load\" }}]\npublishers = [{{ name = \"load\", queue = \"load\", rate = 1 }}]"
    );
    let scenario = Scenario::parse("load", &text).expect("this is a scenario");
    std::fs::create_dir_all(folder).map_err(LiveError::io(format!("write to {}", folder.display())))?;
    let options = StartOptions { view: &View::default(), wires: wires::Wires::none(), vhost: ROOT, has_app: false };
    let mut cluster = match broker {
        Broker::Warren(program) => warren::start(program.first(), folder, &scenario, options).await?,
        Broker::RabbitMq(server) => rabbitmq::start(server.first(), &scenario, folder, options).await?.0,
        Broker::Existing(doors, _) => return Ok((None, doors.clone())),
    };
    let nodes: Vec<NodeId> = scenario.cluster.node_ids().collect();
    cluster.ready(&nodes, READY_LIMIT).await?;
    let doors = cluster.clients().iter().map(|address| Door::open(address)).collect();
    Ok((Some(cluster), doors))
}

/// A finished run.
pub struct Live {
    pub record: RunRecord,
    pub history: History,
}

/// Plays `scenario`, which must be [`playable`], on `broker`. Data and logs of nodes that are started go to `folder`.
/// With an application, that takes the place of the scenario's own clients.
///
/// # Errors
/// What kept the cluster from running.
pub fn play(
    scenario: &Scenario,
    seed: u64,
    (broker, folder): (&Broker, &Path),
    app: Option<&App<'_>>,
    stop: &AtomicBool,
) -> Result<Live, LiveError> {
    play_with_ledger(scenario, seed, (broker, folder), app, stop).map(|(live, _)| live)
}

/// Like [`play`], and also returns the ledger of an application's messages.
pub fn play_with_ledger(
    scenario: &Scenario,
    seed: u64,
    (broker, folder): (&Broker, &Path),
    app: Option<&App<'_>>,
    stop: &AtomicBool,
) -> Result<(Live, Option<MessageLedger>), LiveError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(LiveError::io("start the clients"))?;
    let began = real::now();
    let live = LocalSet::new().block_on(&runtime, async {
        match app {
            Some(app) => {
                app::play(scenario, seed, (broker, folder), app, stop).await.map(|(live, ledger)| (live, Some(ledger)))
            }
            None => stage::play(scenario, seed, (broker, folder), stop).await.map(|live| (live, None)),
        }
    });
    // Clients may still wait for an answer.
    runtime.shutdown_background();
    let (mut live, ledger) = live?;
    live.record.wall_seconds = began.elapsed().as_secs_f64();
    Ok((live, ledger))
}

/// Why a run on real processes could not be made, or not to its end.
#[derive(Debug, thiserror::Error)]
pub enum LiveError {
    #[error("cannot {what}: {source}")]
    Io { what: String, source: io::Error },
    #[error("{node} took no clients within {seconds} s; the nodes' logs are in {logs}")]
    NotReady { node: NodeId, seconds: u64, logs: String },
    #[error("{node} ended before it took clients; the nodes' logs are in {logs}")]
    Ended { node: NodeId, logs: String },
    #[error("RabbitMQ refused what the scenario needs: {why}; the nodes' logs are in {logs}")]
    Refused { why: String, logs: String },
    #[error("the command to {order} failed: {status}")]
    Order { order: String, status: ExitStatus },
}

impl LiveError {
    fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let what = what.into();
        move |source| Self::Io { what, source }
    }
}

/// The scenario as it can be played on real processes: by the native client, without the steps that [`impossible`]
/// names, the limits that are [`unmeasured`], and its swarm.
pub fn playable(scenario: &Scenario, broker: &Broker, has_app: bool) -> Scenario {
    let mut scenario = scenario.clone();
    let left_out: Vec<u32> = impossible(&scenario, broker, has_app).into_iter().map(|step| step.number).collect();
    scenario.steps.retain(|step| !left_out.contains(&step.number));
    scenario.expect.thresholds.retain(|threshold| !possible::is_inside(threshold));
    scenario.swarm = None;
    scenario.run.client = ClientKind::Native;
    if matches!(broker, Broker::Existing(..)) {
        // Its policies are its own. The declarations say the same.
        scenario.queues.iter_mut().for_each(|queue| queue.rules.by_policy = false);
    }
    scenario.expect.effective_faults = scenario.expect.effective_faults.min(scenario.steps.len() as u64);
    scenario
}
