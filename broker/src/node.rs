//! A broker node, from an empty or a used disk to serving clients.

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
    management::Management,
    operator::{Api, Desk},
    platform::{GroupId, NodeId, Observation, Platform, Sabotage},
    replication::{Compaction, Driver, DriverError, DriverHandle, Links, LogError, OpenGroup, ReplicationConfig},
    routing::MetaState,
    seats::Limits,
    session::Session,
    storage::{self, DiskId, Members, PAGE_FILE_BYTES, Pages, StorageError, Wal, WalConfig},
};

/// Everything that a node must be told.
#[derive(Clone, Debug)]
pub struct Config {
    pub node: NodeId,
    /// Where AMQP clients connect, `host:port`.
    pub client_address: String,
    /// Where they connect too, if the platform speaks TLS there.
    pub client_tls_address: Option<String>,
    /// Where the console and the HTTP API are, if anywhere.
    pub http: Option<Http>,
    /// Where the other nodes connect, `host:port`.
    pub cluster_address: String,
    /// Where nodes await each other: the founders, and this node too. Of those that join later the cluster tells.
    pub peers: BTreeMap<NodeId, String>,
    /// The nodes that began the cluster: the same on every node, for ever. All peers, unless this one joins later.
    pub founders: Vec<NodeId>,
    /// The cluster has begun already: on an empty disk this node waits for it, and begins none.
    pub rejoin: bool,
    /// What the cluster is to have before this node takes clients.
    pub definitions: Option<Definitions>,
    /// Publishers have to wait as long as the disk has fewer bytes left.
    pub disk_min: u64,
    /// A file takes no further messages once it has this many bytes.
    pub page_file_bytes: u64,
    /// How clients are served.
    pub clients: AmqpConfig,
    /// Raft's unit of time.
    pub tick: Duration,
    /// A follower that hears nothing for this many ticks, or up to twice as many, starts an election.
    pub election_ticks: usize,
    pub heartbeat_ticks: usize,
    /// A leader whose oldest sync takes longer than this steps down.
    pub stall_limit: Duration,
    pub compaction: Compaction,
    pub wal: WalConfig,
    /// Operations not applied for this long are proposed again.
    pub resend_after: Duration,
    /// A node that was silent for this long loses what its clients hold in queues.
    pub node_lost_after: Duration,
    /// The memory that it takes to check a password, and so to guess one, in KiB: 8 at least.
    pub password_memory: u32,
}

/// See [`Config::http`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Http {
    /// `host:port`.
    pub address: String,
    /// The node does not run without it.
    pub required: bool,
    /// Whether the platform speaks TLS there.
    pub secure: bool,
}

impl Config {
    /// A node of the cluster `peers` with the usual times and limits, and RabbitMQ's defaults towards clients.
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
            // As OWASP asks for, with two passes.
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

type Joined<P> = (Cluster<P>, Driver<P, ClusterHost<P>>, Rc<Desk<P>>);

/// Why a node ended. Its disk is as a crash would leave it: a new start recovers.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error("node {0} is not among the cluster's nodes")]
    NotAMember(NodeId),
    #[error("nobody says where {0}, a founder of the cluster, awaits the others")]
    FounderUnknown(NodeId),
    #[error(
        "this node's data is of a cluster that {} began, not {}: {}",
        listed(began),
        listed(named),
        remedy(began, named)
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
    /// Whether the node has corrected its session number, and serves clients after another start.
    pub(crate) fn needs_restart(&self) -> bool {
        let Self::Replication(DriverError::Log(LogError(StorageError::Io { source, .. }))) = self else { return false };
        source.get_ref().is_some_and(|cause| cause.is::<storage::SessionTooLow>())
    }
}

fn listed(nodes: &BTreeSet<NodeId>) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// What helps who names other founders than those that began the cluster.
fn remedy(began: &BTreeSet<NodeId>, named: &BTreeSet<NodeId>) -> String {
    if began.is_subset(named) {
        let (began, others) = (listed(began), listed(&(named - began)));
        format!(
            "start it with --founders {began}, and let {others} join it, on empty data folders: warren ctl add-member"
        )
    } else {
        "name the same nodes again, or use another data folder".to_owned()
    }
}

/// Runs a node until it cannot go on.
///
/// # Errors
/// Always: there is no other end. Observers hear [`Observation::Fatal`] first.
pub async fn run<P: Platform>(platform: P, config: Config) -> Result<Infallible, NodeError> {
    run_until(platform, config, std::future::pending()).await
}

/// Runs a node until `stop`, whose result it gives, or until it cannot go on. Then others lead its queues, and its
/// clients are told.
///
/// # Errors
/// If it cannot go on. Observers hear [`Observation::Fatal`] first.
pub async fn run_until<P: Platform, T>(
    platform: P,
    config: Config,
    stop: impl Future<Output = T>,
) -> Result<T, NodeError> {
    let end = serve(platform.clone(), config, stop).await;
    if let Err(error) = &end {
        platform.observe(Observation::Fatal { reason: error.to_string() });
    }
    end
}

async fn serve<P: Platform, T>(platform: P, mut config: Config, stop: impl Future<Output = T>) -> Result<T, NodeError> {
    let early = platform.sabotaged(Sabotage::StaleRoutes);
    let mut stop = std::pin::pin!(stop);
    let (cluster, driver, desk) = tokio::select! {
        biased;
        joined = join_with_desk(platform, &config) => joined?,
        why = &mut stop => return Ok(why),
    };
    let addresses: Vec<String> = std::iter::once(config.client_address).chain(config.client_tls_address).collect();
    let (wanted, most) = (config.clients.connections_max, Limits::of(cluster.platform()).clients);
    if wanted != usize::MAX && wanted > most {
        tracing::warn!("no {wanted} clients can connect: the system allows this process files and sockets for {most}");
    }
    config.clients.connections_max = wanted.min(most);
    let server = Server::new(cluster.clone(), config.clients);
    let management = Management::new(Rc::clone(&server), config.peers, addresses.clone());
    desk.offer(operators_api(&management));
    let http = async {
        let Some(Http { address, required, secure }) = config.http else { return std::future::pending().await };
        match Rc::clone(&management).serve(&address, secure).await {
            Err(error) if !required => {
                tracing::warn!(
                    "no console and no HTTP API: cannot listen on {address} ({error}); --http names another place"
                );
                std::future::pending().await
            }
            end => end.map_err(|source| (address, source)),
        }
    };
    // Before that it does not know which queues there are.
    let caught_up = async {
        if !early {
            tracing::info!("clients are accepted once this node has caught up with its cluster");
            cluster.caught_up().await;
        }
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
        let why = stop.await;
        server.say_farewell().await;
        why
    };
    let removed = async {
        cluster.leave_when_removed().await;
        // It is needed until no queue has it any more, and ends then.
        std::future::pending::<Infallible>().await
    };
    let cannot_listen = |(address, source)| NodeError::Listen { address, source };
    tokio::select! {
        biased;
        error = driver.run() => Err(error.into()),
        Err(end) = clients => Err(cannot_listen(end)),
        Err(end) = http => Err(cannot_listen(end)),
        why = stopped => Ok(why),
        never = removed => match never {},
    }
}

/// `warren ctl` uses the API too, whether or not there is a port for HTTP.
fn operators_api<P: Platform>(management: &Rc<Management<P>>) -> Api {
    let management = Rc::clone(management);
    Box::new(move |method, path, body| {
        let management = Rc::clone(&management);
        Box::pin(async move { management.respond_to_operator(&method, &path, body).await })
    })
}

/// Recovers a node and connects it to its cluster. It takes part as long as the driver is run.
///
/// # Errors
/// What keeps it from starting; see [`NodeError`].
pub async fn join<P: Platform>(
    platform: P,
    config: &Config,
) -> Result<(Cluster<P>, Driver<P, ClusterHost<P>>), NodeError> {
    join_with_desk(platform, config).await.map(|(cluster, driver, _)| (cluster, driver))
}

/// The same, and where operators' requests come in.
async fn join_with_desk<P: Platform>(platform: P, config: &Config) -> Result<Joined<P>, NodeError> {
    if !config.peers.contains_key(&config.node) {
        return Err(NodeError::NotAMember(config.node));
    }
    if let Some(unknown) = config.founders.iter().find(|founder| !config.peers.contains_key(founder)) {
        return Err(NodeError::FounderUnknown(*unknown));
    }
    if let Err(error) = storage::reserve::release_if_full(platform.disk()).await {
        tracing::warn!(%error, "cannot release the reserved disk space");
    }
    if platform.sabotaged(Sabotage::MissingSegmentIgnored) {
        storage::forget_missing_segments(platform.disk()).await?;
    }
    storage::check_folder(platform.disk(), config.node).await?;
    let start = storage::next_start(platform.disk(), config.node, platform.wall(), platform.random()).await?;
    let incarnation = match start.incarnation {
        _ if platform.sabotaged(Sabotage::ReuseIncarnation) => 1,
        _ if platform.sabotaged(Sabotage::IncarnationFromClock) => platform.wall().as_secs() / 60,
        incarnation => incarnation,
    };
    let bugs = [Sabotage::CopyUnsynced, Sabotage::DamageCut, Sabotage::OldTailStays, Sabotage::SnapshotTakesTail];
    let planted = bugs.into_iter().find(|bug| platform.sabotaged(*bug));
    let (mut wal, recovered) = match Wal::open_with(platform.disk().clone(), config.wal, planted).await {
        Err(StorageError::Corrupt { .. }) if platform.sabotaged(Sabotage::CorruptStartsEmpty) => {
            storage::discard(platform.disk()).await?;
            Wal::open(platform.disk().clone(), config.wal).await?
        }
        opened => opened?,
    };
    wal.record_incarnation(start.incarnation).await?;
    let counted = recovered.get(&GroupId::META).is_some_and(|meta| meta.hard_state.whole);
    let named: BTreeSet<NodeId> = config.founders.iter().copied().collect();
    let began: BTreeSet<NodeId> = wal.known().keys().copied().chain([config.node]).collect();
    // Who took part in the beginning had met all others.
    let knows_all = wal.home().is_some_and(|home| home.original);
    if wal.known().keys().any(|founder| !named.contains(founder)) || knows_all && began != named {
        // It would go on alone, as if nobody else had ever promised anything, or wait for ever for others to count.
        return Err(NodeError::OtherFounders { began, named });
    }
    if config.rejoin && recovered.is_empty() {
        tracing::info!("the data folder is empty: with --rejoin this node waits for a member of its cluster");
    }
    let pages = Pages::recover(platform.disk().clone(), &recovered).await?.with_files_of(config.page_file_bytes);
    if platform.sabotaged(Sabotage::PageFileTwice) {
        pages.repeat_last_number();
    }
    let address = config.cluster_address.clone();
    let listener = platform.listen(&address).await.map_err(|source| NodeError::Listen { address, source })?;

    let mut founders = config.founders.clone();
    founders.sort_unstable();
    let session = Session { node: config.node, incarnation };
    let (handle, inputs) = DriverHandle::channel();
    let links = Links::new(config.node, &config.peers[&config.node], fingerprint(&founders));
    // Peers would stop a node with one of these bugs before a checker sees it.
    let drops_data = [Sabotage::MissingSegmentIgnored, Sabotage::CorruptStartsEmpty, Sabotage::DamageCut];
    if !drops_data.into_iter().any(|bug| platform.sabotaged(bug)) {
        links.track_positions(&platform, start.disk, (wal.recovered_position(), wal.synced_position())).await;
    }
    let cluster_config = ClusterConfig {
        resend_after: config.resend_after,
        node_lost_after: config.node_lost_after,
        password_memory: config.password_memory,
    };
    let cluster = Cluster::new(platform.clone(), cluster_config, session, &founders, handle.clone(), links.clone());
    cluster.page_to(pages.clone());
    cluster.keep_room(config.clients.contents_max, config.disk_min);
    let driver = Driver::new(
        platform.clone(),
        config.replication(start.disk),
        cluster.host(),
        links.clone(),
        (&handle, inputs),
        (wal, recovered, pages),
    );
    if config.rejoin {
        links.founding().borrow_mut().never_begin();
    }
    platform.observe(Observation::Started { incarnation });
    let members = Members { voters: founders, learners: Vec::new() };
    handle.open(OpenGroup { group: GroupId::META, name: "meta".to_owned(), members, campaign: false });
    links.run(&platform);
    for (&peer, address) in &config.peers {
        links.admit(&platform, &handle, peer, address);
    }
    let (settled, told) = (cluster.clone(), handle.clone());
    platform.spawn("catch-up", async move {
        settled.caught_up().await;
        told.caught_up();
    });
    platform.spawn("reserve", storage::reserve::establish(platform.clone(), config.disk_min));
    platform.spawn("start-check", stop_if_outdated(cluster.clone(), links.clone(), start, counted));
    let desk = Desk::new(cluster.clone(), handle.clone(), config.peers.clone());
    let reception = Rc::clone(&desk);
    let take = move |stream, request| reception.take(stream, request);
    platform.spawn("links", links.serve(platform.clone(), listener, handle, take));

    Ok((cluster, driver, desk))
}

/// Stops the node if the cluster knows a later start of it: its folder is an older copy, or is new and has taken too
/// low an incarnation from the clock. `counted`: the folder was not on probation at this start, so it is not new.
async fn stop_if_outdated<P: Platform>(cluster: Cluster<P>, links: Links, start: storage::Start, counted: bool) {
    const INTERVAL: Duration = Duration::from_millis(500);
    let (platform, node) = (cluster.platform(), cluster.session().node);
    let superseded = async {
        loop {
            platform.sleep(INTERVAL).await;
            if let Some(used) = later_incarnation(&cluster.meta(), Session { node, incarnation: start.incarnation }) {
                return used;
            }
        }
    };
    let error = tokio::select! {
        biased;
        () = links.rolled_back() => storage::mark_rolled_back(platform.disk()).await,
        used = superseded => match counted {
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
    let (mut over, mut current) = (session.incarnation, u64::MAX);
    while current - over > 1 {
        let middle = over.midpoint(current);
        if is_over(middle) { over = middle } else { current = middle }
    }
    Some(current)
}

/// Tells clusters of different founders apart. Members come and go and addresses differ from node to node; who began
/// it, and so where its logs begin, is the same for ever.
fn fingerprint(nodes: &[NodeId]) -> u64 {
    let bytes: Vec<u8> = nodes.iter().flat_map(|node| node.0.to_le_bytes()).collect();
    xxhash_rust::xxh3::xxh3_64(&bytes)
}
