//! Starts and runs a broker node: recovers its disk, joins the cluster and serves clients.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    future::Future,
    io,
    rc::Rc,
    time::Duration,
};

pub use crate::management::{Definitions, Inventory};
use crate::{
    amqp::{self, AmqpConfig, Server},
    cluster::{Cluster, ClusterConfig, ClusterHost},
    connection_limits::Limits,
    management::Management,
    operator::{AdminServer, ApiHandler},
    planted::EnabledBug,
    platform::{
        GroupId, NodeId, Observation, Platform,
        erased::{BoxFuture, ErasedPlatform},
    },
    replication::{
        Compaction, Driver, DriverError, DriverHandle, Links, LogError, OpenGroup, ReplicationConfig, Storage,
    },
    routing::MetaState,
    session::Session,
    storage::{self, DiskId, Members, PAGE_FILE_BYTES, Pages, StorageError, Wal, WalConfig},
};

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    pub node: NodeId,
    /// The listen address for AMQP clients, as `host:port`.
    pub client_address: String,
    /// An additional listen address for AMQP clients, on which the platform provides TLS.
    pub client_tls_address: Option<String>,
    /// The listener for the console and the HTTP API. `None` disables both.
    pub http: Option<Http>,
    /// The listen address for other nodes, as `host:port`.
    pub cluster_address: String,
    /// The cluster addresses of the founders and of this node. Nodes that join later are discovered through the
    /// cluster.
    pub peers: BTreeMap<NodeId, String>,
    /// The nodes that founded the cluster. The list is identical on every node and never changes. It has all `peers`,
    /// unless this node joins later.
    pub founders: Vec<NodeId>,
    /// If set, a node with an empty disk waits for the existing cluster and never bootstraps a new one.
    pub rejoin: bool,
    /// Definitions to import before this node accepts clients.
    pub definitions: Option<Definitions>,
    /// Publishers are blocked while the disk has fewer free bytes than this.
    pub disk_min: u64,
    /// The size in bytes at which a page file is full and a new file is started.
    pub page_file_bytes: u64,
    /// The settings of the AMQP server.
    pub clients: AmqpConfig,
    /// The duration of one Raft tick.
    pub tick: Duration,
    /// The minimum election timeout in ticks. The actual timeout is random, up to twice this value.
    pub election_ticks: usize,
    pub heartbeat_ticks: usize,
    /// A leader steps down if its oldest pending fsync takes longer than this.
    pub stall_limit: Duration,
    pub compaction: Compaction,
    pub wal: WalConfig,
    /// Operations not applied for this long are proposed again.
    pub resend_after: Duration,
    /// When a node has been unreachable for this long, queues requeue its clients' unacked messages.
    pub node_lost_after: Duration,
    /// When a node has been unreachable for this long, its transient queues are deleted with their messages.
    pub transient_lost_after: Duration,
    /// Whether the manifest records the end of the log, so that a start detects a log that has become shorter.
    pub records_log_end: bool,
    /// The number of random bits in the first session number of an empty disk. See [`storage::Start::first`].
    pub session_random_bits: u32,
    /// The Argon2 memory cost of password hashes, in KiB. Must be at least 8.
    pub password_memory: u32,
}

/// The settings of the listener for the console and the HTTP API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Http {
    /// The listen address, as `host:port`.
    pub address: String,
    /// Whether a failure to listen stops the node. Otherwise the node only logs a warning.
    pub required: bool,
    /// Whether the platform provides TLS on this address.
    pub secure: bool,
}

impl Config {
    /// Returns the configuration for `node` in the cluster `peers`, with default timeouts and limits. Client-facing
    /// defaults match RabbitMQ.
    pub fn new(node: NodeId, client_address: impl Into<String>, peers: BTreeMap<NodeId, String>) -> Self {
        let tick = Duration::from_millis(50);
        let election_ticks = 10;
        Self {
            node,
            client_address: client_address.into(),
            client_tls_address: None,
            http: None,
            cluster_address: peers.get(&node).cloned().unwrap_or_default(),
            founders: peers.keys().copied().collect(),
            rejoin: false,
            peers,
            definitions: None,
            disk_min: 0,
            page_file_bytes: PAGE_FILE_BYTES,
            clients: AmqpConfig::default(),
            tick,
            election_ticks,
            heartbeat_ticks: 2,
            stall_limit: 2 * tick * election_ticks as u32,
            compaction: Compaction::default(),
            wal: WalConfig::default(),
            resend_after: Duration::from_millis(500),
            node_lost_after: Duration::from_secs(5),
            // Erlang's `net_ticktime`, after which RabbitMQ considers a node down.
            transient_lost_after: Duration::from_secs(60),
            records_log_end: true,
            // The milliseconds in the other bits last for 280 years.
            session_random_bits: 20,
            // The memory cost that OWASP recommends for Argon2id with two passes.
            password_memory: 19 << 10,
        }
    }

    fn replication(&self, disk: DiskId) -> ReplicationConfig {
        ReplicationConfig {
            node: self.node,
            disk,
            founders: self.founders.clone(),
            tick: self.tick,
            election_ticks: self.election_ticks,
            heartbeat_ticks: self.heartbeat_ticks,
            stall_limit: self.stall_limit,
            compaction: self.compaction,
        }
    }
}

type Joined<P> = (Cluster<P>, Driver<P, ClusterHost<P>>, Rc<AdminServer<P>>);

/// An error that stopped a node. The disk is left as after a crash, and the next start recovers it.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error("node {0} is not among the cluster's nodes")]
    NotAMember(NodeId),
    #[error("no peer address is configured for founder {0}")]
    FounderUnknown(NodeId),
    #[error(
        "this node's data belongs to a cluster founded by {}, not {}: {}",
        format_nodes(began),
        format_nodes(named),
        founders_mismatch_advice(began, named)
    )]
    OtherFounders { began: BTreeSet<NodeId>, named: BTreeSet<NodeId> },
    #[error("cannot listen on {address}: {source}")]
    Listen { address: String, source: io::Error },
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Replication(#[from] DriverError),
}

impl NodeError {
    /// Returns whether the node raised its incarnation number and must restart before it can serve clients.
    pub(crate) fn needs_restart(&self) -> bool {
        let Self::Replication(DriverError::Log(LogError(StorageError::Io { source, .. }))) = self else { return false };
        source.get_ref().is_some_and(|cause| cause.is::<storage::SessionTooLow>())
    }
}

fn format_nodes(nodes: &BTreeSet<NodeId>) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Returns advice for an operator whose configured founders (`named`) differ from the stored founders (`began`).
fn founders_mismatch_advice(began: &BTreeSet<NodeId>, named: &BTreeSet<NodeId>) -> String {
    if began.is_subset(named) {
        let others = format_nodes(&(named - began));
        let began = format_nodes(began);
        format!(
            "start it with --founders {began}, and let {others} join it, on empty data folders: warren ctl add-member"
        )
    } else {
        "configure the original founders, or use another data folder".to_owned()
    }
}

/// Runs a node until `stop` completes, and returns the output of `stop`. Before returning, the node transfers
/// leadership of its queues and notifies its clients.
///
/// # Errors
/// Returns a fatal error after emitting [`Observation::Fatal`].
pub async fn run_until<P: Platform, T>(
    platform: P,
    config: Config,
    stop: impl Future<Output = T>,
) -> Result<T, NodeError> {
    let mut reason = None;
    let stop = Box::pin(async { reason = Some(stop.await) });
    run_erased(ErasedPlatform::new(platform), config, stop).await?;
    Ok(reason.expect("a node ends without an error only after `stop`"))
}

/// This function is neither generic nor async, so the node is compiled once, in this crate.
#[inline(never)]
fn run_erased(
    platform: ErasedPlatform,
    config: Config,
    stop: BoxFuture<'_, ()>,
) -> BoxFuture<'_, Result<(), NodeError>> {
    Box::pin(async move {
        let end = serve(platform.clone(), config, stop).await;
        if let Err(error) = &end {
            // The text is part of the trace hash: rewording an error changes the traces of runs in which it occurs.
            platform.observe(Observation::Fatal { reason: error.to_string() });
        }
        end
    })
}

async fn serve(platform: ErasedPlatform, mut config: Config, mut stop: BoxFuture<'_, ()>) -> Result<(), NodeError> {
    let (cluster, driver, admin) = tokio::select! {
        biased;
        joined = join_with_admin_server(platform, &config) => joined?,
        () = &mut stop => return Ok(()),
    };
    let addresses: Vec<String> = std::iter::once(config.client_address).chain(config.client_tls_address).collect();
    let wanted = config.clients.connections_max;
    let most = Limits::of(cluster.platform()).clients;
    if wanted != usize::MAX && wanted > most {
        tracing::warn!("cannot accept {wanted} client connections: the file descriptor limit allows only {most}");
    }
    config.clients.connections_max = wanted.min(most);
    let server = Server::new(cluster.clone(), config.clients);
    let management = Management::new(Rc::clone(&server), config.peers, addresses.clone());
    admin.set_api_handler(admin_api(&management));
    let http = async {
        let Some(Http { address, required, secure }) = config.http else { return std::future::pending().await };
        match Rc::clone(&management).serve(&address, secure).await {
            Err(error) if !required => {
                tracing::warn!(
                    "console and HTTP API disabled: cannot listen on {address} ({error}); set another address with \
                     --http"
                );
                std::future::pending().await
            }
            end => end.map_err(|source| (address, source)),
        }
    };
    // Accept clients only after catching up, because until then the node does not know which queues exist.
    let caught_up = async {
        planted!(cluster.platform(), {}, StaleRoutes => return);
        tracing::info!("clients are accepted once this node has caught up with its cluster");
        cluster.caught_up().await;
    };
    let clients = async {
        caught_up.await;
        server.add_vhosts().await;
        let remaining = match config.definitions {
            Some(definitions) => management.import_at_start(definitions).await,
            None => Vec::new(),
        };
        tokio::select! {
            biased;
            end = amqp::listen(&server, &addresses) => end,
            never = management.finish_import(remaining) => match never {},
        }
    };
    let stopped = async {
        stop.await;
        server.shut_down().await;
    };
    let links = driver.links();
    let stopped = async {
        if config.records_log_end {
            storage::record_log_end_until(cluster.platform(), || links.synced_position(), stopped).await;
        } else {
            stopped.await;
        }
    };
    let removed = async {
        cluster.leave_when_removed().await;
        // A removed node keeps running until it has left the Raft group of every queue.
        std::future::pending::<Infallible>().await
    };
    let cannot_listen = |(address, source)| NodeError::Listen { address, source };
    tokio::select! {
        biased;
        error = driver.run() => Err(error.into()),
        Err(end) = clients => Err(cannot_listen(end)),
        Err(end) = http => Err(cannot_listen(end)),
        () = stopped => Ok(()),
        never = removed => match never {},
    }
}

/// Returns the management API handler for `warren ctl`, which works even without an HTTP listener.
fn admin_api<P: Platform>(management: &Rc<Management<P>>) -> ApiHandler {
    let management = Rc::clone(management);
    Box::new(move |method, path, body| {
        let management = Rc::clone(&management);
        Box::pin(async move { management.respond_to_operator(&method, &path, body).await })
    })
}

/// Recovers a node and connects it to its cluster. The node participates for as long as the caller runs the returned
/// driver.
///
/// # Errors
/// Returns a [`NodeError`] if the node cannot start.
pub async fn join<P: Platform>(
    platform: P,
    config: &Config,
) -> Result<(Cluster<P>, Driver<P, ClusterHost<P>>), NodeError> {
    join_with_admin_server(platform, config).await.map(|(cluster, driver, _)| (cluster, driver))
}

/// Like [`join`], but also returns the server that handles operator requests.
async fn join_with_admin_server<P: Platform>(platform: P, config: &Config) -> Result<Joined<P>, NodeError> {
    if !config.peers.contains_key(&config.node) {
        return Err(NodeError::NotAMember(config.node));
    }
    if let Some(unknown) = config.founders.iter().find(|founder| !config.peers.contains_key(founder)) {
        return Err(NodeError::FounderUnknown(*unknown));
    }
    if let Err(error) = storage::reserve::release_if_full(platform.disk()).await {
        tracing::warn!(%error, "cannot release the reserved disk space");
    }
    planted!(
        platform,
        {},
        MissingSegmentIgnored => storage::planted_bugs::forget_missing_segments(platform.disk()).await?
    );
    storage::check_folder(platform.disk(), config.node).await?;
    let first_start = storage::Start::first(platform.wall(), platform.random(), config.session_random_bits);
    let start = storage::next_start(platform.disk(), config.node, first_start).await?;
    let incarnation = planted!(
        platform,
        start.incarnation,
        ReuseIncarnation => 1,
        IncarnationFromClock => platform.wall().as_secs() / 60
    );
    let opened = Wal::open_with(platform.disk().clone(), config.wal, EnabledBug::of(&platform)).await;
    let (mut wal, recovered) = planted!(
        platform,
        opened?,
        CorruptStartsEmpty => storage::planted_bugs::discard_if_corrupt(platform.disk(), config.wal, opened).await?
    );
    wal.record_incarnation(start.incarnation).await?;
    let is_established = recovered.get(&GroupId::META).is_some_and(|meta| meta.hard_state.whole);
    let named: BTreeSet<NodeId> = config.founders.iter().copied().collect();
    let began: BTreeSet<NodeId> = wal.known().keys().copied().chain([config.node]).collect();
    // A node that took part in the bootstrap has recorded all other founders.
    let knows_all = wal.home().is_some_and(|home| home.original);
    let omits_known_founder = wal.known().keys().any(|founder| !named.contains(founder));
    let differs_from_bootstrap = knows_all && began != named;
    if omits_known_founder || differs_from_bootstrap {
        // With the wrong founders, the node would either run alone and ignore the other nodes' data, or wait forever
        // for a quorum.
        return Err(NodeError::OtherFounders { began, named });
    }
    if config.rejoin && recovered.is_empty() {
        tracing::info!("the data folder is empty: with --rejoin this node waits for a member of its cluster");
    }
    let pages = Pages::recover(platform.disk().clone(), &recovered).await?.with_files_of(config.page_file_bytes);
    planted!(platform, {}, PageFileTwice => pages.repeat_last_number());
    let address = config.cluster_address.clone();
    let listener = platform.listen(&address).await.map_err(|source| NodeError::Listen { address, source })?;

    let mut founders = config.founders.clone();
    founders.sort_unstable();
    let session = Session { node: config.node, incarnation };
    let (handle, inputs) = DriverHandle::channel();
    let links = Links::new(config.node, &config.peers[&config.node], fingerprint(&founders));
    // Peers would stop a node with one of these bugs before a checker sees it.
    planted!(
        platform,
        links.track_positions(&platform, start.disk, wal.recovered_position(), wal.synced_position()).await,
        MissingSegmentIgnored | CorruptStartsEmpty | DamageCut => {}
    );
    let cluster_config = ClusterConfig {
        resend_after: config.resend_after,
        node_lost_after: config.node_lost_after,
        transient_lost_after: config.transient_lost_after,
        password_memory: config.password_memory,
    };
    let cluster = Cluster::new(platform.clone(), cluster_config, session, &founders, handle.clone(), links.clone());
    cluster.page_to(pages.clone());
    cluster.enforce_resource_limits(config.clients.contents_max, config.disk_min);
    let driver = Driver::start(
        platform.clone(),
        config.replication(start.disk),
        cluster.host(),
        links.clone(),
        &handle,
        inputs,
        Storage { wal, recovered, pages },
    );
    if config.rejoin {
        links.bootstrap().borrow_mut().disable();
    }
    platform.observe(Observation::Started { incarnation });
    let members = Members { voters: founders, learners: Vec::new() };
    handle.open(OpenGroup { group: GroupId::META, name: "meta".to_owned(), members, campaign: false });
    links.run(&platform);
    for (&peer, address) in &config.peers {
        links.admit(&platform, &handle, peer, address);
    }
    let catching_up = cluster.clone();
    let driver_handle = handle.clone();
    platform.spawn("catch-up", async move {
        catching_up.caught_up().await;
        driver_handle.caught_up();
    });
    platform.spawn("reserve", storage::reserve::establish(platform.clone(), config.disk_min));
    platform.spawn("start-check", stop_if_outdated(cluster.clone(), links.clone(), start, is_established));
    let admin = AdminServer::new(cluster.clone(), handle.clone(), config.peers.clone());
    let admin_server = Rc::clone(&admin);
    let take = move |stream, request| admin_server.spawn_request(stream, request);
    platform.spawn("links", links.serve(platform.clone(), listener, handle, take));

    Ok((cluster, driver, admin))
}

/// Stops the node if the cluster has seen a later incarnation of it. Either the data folder is an outdated copy, or it
/// is new and the wall clock gave it too low an incarnation. `is_established` means that the folder was not on
/// probation at this start, so it is not new.
async fn stop_if_outdated<P: Platform>(cluster: Cluster<P>, links: Links, start: storage::Start, is_established: bool) {
    const INTERVAL: Duration = Duration::from_millis(500);
    let platform = cluster.platform();
    let node = cluster.session().node;
    let superseded = async {
        loop {
            platform.sleep_periodic(INTERVAL).await;
            if let Some(used) = later_incarnation(&cluster.meta(), Session { node, incarnation: start.incarnation }) {
                return used;
            }
        }
    };
    let error = tokio::select! {
        biased;
        () = links.rolled_back() => storage::mark_rolled_back(platform.disk()).await,
        used = superseded => match is_established {
            true => storage::mark_rolled_back(platform.disk()).await,
            false => storage::raise_incarnation(platform.disk(), node, start, used).await,
        },
    };
    cluster.driver().disk_failed(error);
}

/// The node's current incarnation in the metadata, if it is later than that of `session`.
fn later_incarnation(meta: &MetaState, session: Session) -> Option<u64> {
    let is_over = |incarnation| meta.is_over(Session { incarnation, ..session });
    // All sessions of a removed node are over.
    if !is_over(session.incarnation) || is_over(u64::MAX) {
        return None;
    }
    let mut over = session.incarnation;
    let mut current = u64::MAX;
    while current - over > 1 {
        let middle = over.midpoint(current);
        if is_over(middle) { over = middle } else { current = middle }
    }
    Some(current)
}

/// Hashes the list of founders to distinguish clusters. Members and addresses can change, but the founders, who form
/// the initial membership of the log, never do.
fn fingerprint(nodes: &[NodeId]) -> u64 {
    let bytes: Vec<u8> = nodes.iter().flat_map(|node| node.0.to_le_bytes()).collect();
    xxhash_rust::xxh3::xxh3_64(&bytes)
}
