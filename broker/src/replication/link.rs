//! Connections between nodes. A node sends on one outgoing connection per peer, and receives on connections that peers
//! open.
//!
//! Messages are dropped while a peer is disconnected or its send queue is full. This is safe: Raft tolerates message
//! loss, and sessions resend commands until they are applied.
//!
//! A broken connection can appear open for a long time. So the connecting side pings twice a second and reconnects
//! after two seconds without a reply. The accepting side also closes idle connections. Both count timer ticks instead
//! of elapsed time, so a paused node does not time out its peers when it resumes.

mod disk_reports;
mod non_members;
mod receiving;
mod rollback;
mod sending;
mod warnings;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    io,
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
pub(crate) use disk_reports::DiskReport;
pub(crate) use rollback::HelloRuns;
use sending::{read_pongs, write_queue};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    sync::Notify,
    task::AbortHandle,
};

use crate::{
    connection_limits::{ConnectionLimiter, Limits},
    level,
    platform::{Chaos, GroupId, Listener, NodeId, Platform},
    replication::{
        bootstrap::{Bootstrap, ClusterAffiliation, ClusterMatch},
        inputs::{DriverHandle, Input},
        send_queue::SendQueue,
        wire::{FIRST_FRAME_BYTES_MAX, Frame, Hello, WIRE_VERSION},
    },
    storage::DiskId,
};

const PING_INTERVAL: Duration = Duration::from_millis(500);

/// An outgoing connection is closed after this many unanswered pings (two seconds).
const UNANSWERED_PINGS_MAX: u32 = 4;

/// An incoming connection is closed after this many ping intervals without a frame (five seconds).
const SILENT_INTERVALS_MAX: u32 = 10;

/// The silence count assigned to a peer whose process has exited, so that timeouts expire immediately.
const SILENT_INTERVALS_EXITED: u32 = u32::MAX;

const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// All links of a node.
#[derive(Clone)]
pub struct Links {
    node: NodeId,
    cluster: u64,
    /// The address that this node advertises to peers.
    address: Rc<str>,
    peers: Rc<RefCell<BTreeMap<NodeId, Rc<Peer>>>>,
    /// Nodes that were removed from the cluster and may not reconnect.
    removed: Rc<RefCell<BTreeSet<NodeId>>>,
    /// Warnings already logged, so that repeated connection attempts do not flood the log.
    logged_warnings: Rc<RefCell<warnings::LoggedWarnings>>,
    /// Nodes that belong to a different cluster with the same founders.
    other_cluster_nodes: Rc<RefCell<BTreeSet<NodeId>>>,
    /// See [`Self::take_older_cluster_member`].
    older_cluster_member: Rc<Cell<Option<NodeId>>>,
    /// The bootstrap state. The driver initializes it before any connection opens.
    bootstrap: Rc<RefCell<Bootstrap>>,
    /// The minimum feature level required of peers. See [`crate::level`].
    level: Rc<Cell<u32>>,
    /// This node's disk is nearly full.
    disk_is_low: Rc<Cell<bool>>,
    disk_report: Rc<Cell<Option<DiskReport>>>,
    /// Notified when a peer's disk alarm or disk report changes.
    disks_changed: Rc<Notify>,
    starts: Rc<rollback::RunTracker>,
}

struct Peer {
    /// The address at which the peer was last reached, or which is tried next.
    address: RefCell<Rc<str>>,
    /// Another address to try, either advertised by the peer or configured on this node.
    alternate_address: RefCell<Option<Rc<str>>>,
    queue: RefCell<SendQueue>,
    /// Calls [`Platform::drops_frame`]. A closure, so that `Links` needs no type parameter.
    drops_frame: Box<dyn Fn() -> bool>,
    ready: Notify,
    /// The number of [`PING_INTERVAL`]s since the last frame from the peer.
    silent_intervals: Cell<u32>,
    /// The number of open incoming connections from the peer.
    incoming_count: Cell<u32>,
    /// The peer's feature level, known after the first handshake.
    level: Cell<Option<u32>>,
    /// Whether the peer has reported a nearly full disk.
    disk_is_low: Cell<bool>,
    disk_report: Cell<Option<DiskReport>>,
    /// Whether the peer has connected since its last known exit.
    seen_since_exit: Cell<bool>,
    /// Notified when the peer opens or closes a connection, which cuts the reconnect backoff short.
    incoming_changed: Notify,
    connect_task: RefCell<Option<AbortHandle>>,
}

impl Links {
    /// Creates the links of `node`, with no peers yet. `address` is its advertised address, and `cluster` is a
    /// fingerprint of the founders.
    pub fn new(node: NodeId, address: &str, cluster: u64) -> Self {
        let bootstrap = Rc::new(RefCell::new(Bootstrap::new(node, DiskId(0), &[], &BTreeMap::new(), None)));
        Self {
            node,
            cluster,
            address: address.into(),
            peers: Rc::default(),
            removed: Rc::default(),
            logged_warnings: Rc::default(),
            other_cluster_nodes: Rc::default(),
            older_cluster_member: Rc::default(),
            bootstrap,
            level: Rc::default(),
            disk_is_low: Rc::default(),
            disk_report: Rc::default(),
            disks_changed: Rc::default(),
            starts: Rc::default(),
        }
    }

    pub(crate) fn bootstrap(&self) -> Rc<RefCell<Bootstrap>> {
        Rc::clone(&self.bootstrap)
    }

    /// Returns the peer's feature level ([`crate::level`]), or `None` if there has been no handshake since this node
    /// started.
    pub(crate) fn level(&self, peer: NodeId) -> Option<u32> {
        self.peers.borrow().get(&peer)?.level.get()
    }

    /// Raises the minimum feature level required of peers.
    pub(crate) fn require(&self, level: u32) {
        self.level.set(self.level.get().max(level));
    }

    pub(crate) fn required(&self) -> u32 {
        self.level.get()
    }

    /// Returns this node's disk id.
    pub(crate) fn disk(&self) -> DiskId {
        self.bootstrap.borrow().disk()
    }

    /// Returns the time since the last frame from `peer`, counted in half-second ticks of this node. The result is
    /// effectively infinite if the peer has exited or was removed.
    pub fn silence(&self, peer: NodeId) -> Duration {
        if self.removed.borrow().contains(&peer) {
            return Duration::MAX;
        }
        self.peers.borrow().get(&peer).map_or(Duration::ZERO, |peer| PING_INTERVAL * peer.silent_intervals.get())
    }

    /// Adds `peer` and starts a task that keeps a connection open to `address`. Does nothing if the peer is already
    /// known.
    pub fn admit<P: Platform>(&self, platform: &P, driver: &DriverHandle, peer: NodeId, address: &str) {
        let known = self.peers.borrow().contains_key(&peer) || self.removed.borrow().contains(&peer);
        if peer == self.node || known {
            return;
        }
        let links = self.clone();
        let platform_ = platform.clone();
        let driver = driver.clone();
        let sender = platform.clone();
        let entry = Rc::new(Peer {
            address: RefCell::new(address.into()),
            alternate_address: RefCell::default(),
            queue: RefCell::default(),
            drops_frame: Box::new(move || sender.drops_frame(peer)),
            ready: Notify::new(),
            silent_intervals: Cell::default(),
            incoming_count: Cell::default(),
            level: Cell::default(),
            disk_is_low: Cell::default(),
            disk_report: Cell::default(),
            seen_since_exit: Cell::default(),
            incoming_changed: Notify::new(),
            connect_task: RefCell::default(),
        });
        self.peers.borrow_mut().insert(peer, Rc::clone(&entry));
        let dialling = Rc::clone(&entry);
        let task =
            platform.spawn("link", async move { links.reconnect_loop(&platform_, peer, &dialling, &driver).await });
        *entry.connect_task.borrow_mut() = Some(task);
    }

    /// Returns the address currently used to connect to `peer`.
    pub(crate) fn address(&self, peer: NodeId) -> Option<String> {
        self.peers.borrow().get(&peer).map(|peer| peer.address.borrow().to_string())
    }

    /// Starts the task that measures each peer's silence and logs unresponsive peers.
    pub fn run<P: Platform>(&self, platform: &P) {
        let links = self.clone();
        let platform_ = platform.clone();
        platform.spawn("link-silence", async move {
            let mut silent = BTreeSet::new();
            loop {
                platform_.sleep_periodic(PING_INTERVAL).await;
                links.logged_warnings.borrow_mut().advance(PING_INTERVAL);
                for (&node, peer) in links.peers.borrow().iter() {
                    peer.silent_intervals.set(peer.silent_intervals.get().saturating_add(1));
                    if peer.silent_intervals.get() > SILENT_INTERVALS_MAX {
                        if silent.insert(node) {
                            tracing::warn!("{node} does not answer");
                        }
                    } else if silent.remove(&node) {
                        tracing::warn!("{node} answers again");
                    }
                }
            }
        });
    }

    /// Accepts connections from peers. Admin connections are passed to `on_admin` with their first request.
    pub async fn serve<P: Platform>(
        self,
        platform: P,
        mut listener: P::Listener,
        driver: DriverHandle,
        on_admin: impl Fn(P::Stream, Bytes) + Clone + 'static,
    ) {
        let handshakes = ConnectionLimiter::new(Limits::of(&platform).pending_handshakes);
        loop {
            match listener.accept().await {
                Ok((stream, address)) => {
                    let Some(permit) = handshakes.try_acquire() else {
                        self.warn_once(format!(
                            "refused a peer connection: {} connections are already waiting for a handshake",
                            handshakes.max
                        ));
                        continue;
                    };
                    let links = self.clone();
                    let platform_ = platform.clone();
                    let driver = driver.clone();
                    let on_admin = on_admin.clone();
                    platform.spawn("link-in", async move {
                        match links.handle_incoming(&platform_, stream, permit, &driver, on_admin).await {
                            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                                // Omit the port, which changes on every attempt and would defeat deduplication.
                                let host = address.rsplit_once(':').map_or(&*address, |(host, _)| host);
                                links.warn_once(format!("refused {host}: {error}"));
                                links.postpone_bootstrap(host, "connects without this node's secret");
                            }
                            Err(error) => tracing::debug!(%address, %error, "a peer's stream ended"),
                            Ok(()) => {}
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a peer's stream");
                    platform.sleep(BACKOFF_MIN).await;
                }
            }
        }
    }

    /// Queues `frame` for `peer`; `false` if it was dropped.
    pub(crate) fn send(&self, peer: NodeId, frame: &Frame) -> bool {
        let Some(peer) = self.peers.borrow().get(&peer).cloned() else { return false };
        let is_dropped = peer.queue.borrow().connected && (peer.drops_frame)();
        if is_dropped || !peer.queue.borrow_mut().push(frame) {
            return false;
        }
        peer.ready.notify_one();
        true
    }

    /// Drops the group's queued entries, snapshots and proposals after a leader change.
    pub(crate) fn forget(&self, group: GroupId) {
        for peer in self.peers.borrow().values() {
            peer.queue.borrow_mut().forget(group);
        }
    }

    async fn reconnect_loop<P: Platform>(&self, platform: &P, to: NodeId, peer: &Peer, driver: &DriverHandle) {
        let mut backoff = BACKOFF_MIN;
        let mut was_connected = false;
        loop {
            let address = peer.address.borrow().clone();
            match self.dial(platform, to, &address, driver).await {
                Ok(stream) => {
                    tracing::debug!(peer = %to, "connected");
                    backoff = BACKOFF_MIN;
                    let since = platform.now();
                    let error = self.run_outgoing(platform, to, peer, stream, driver).await;
                    tracing::debug!(peer = %to, %error, "disconnected");
                    driver.input(Input::Disconnected(to));
                    planted!(platform, {}, LinkNotRedialled => return);
                    // Reconnect immediately to find out whether the peer has exited. Back off if the connection was
                    // short-lived.
                    was_connected = platform.now().saturating_sub(since) > BACKOFF_MIN;
                    if was_connected {
                        continue;
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    self.warn_once(format!("cannot communicate with {to} at {address}: {error}"));
                }
                Err(error) => {
                    tracing::debug!(peer = %to, %error, "cannot connect");
                    // The peer may also restart and exit again before this node has reconnected to it.
                    let was_running = was_connected || peer.seen_since_exit.get() && peer.incoming_count.get() == 0;
                    if was_running && indicates_peer_exit(&error) {
                        peer.seen_since_exit.set(false);
                        peer.silent_intervals.set(SILENT_INTERVALS_EXITED);
                        driver.input(Input::PeerExited(to));
                    }
                    if let Some(other) = peer.alternate_address.borrow_mut().as_mut() {
                        std::mem::swap(other, &mut peer.address.borrow_mut());
                    }
                }
            }
            was_connected = false;
            platform.sleep(BACKOFF_MIN).await;
            // Add 25% jitter in either direction, so that two nodes do not retry in lockstep.
            let jitter = 768 + platform.random() % 512;
            tokio::select! {
                biased;
                () = peer.incoming_changed.notified() => {}
                () = platform.sleep((backoff * jitter as u32 / 1024).saturating_sub(BACKOFF_MIN)) => {}
            }
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    async fn dial<P: Platform>(
        &self,
        platform: &P,
        to: NodeId,
        address: &str,
        driver: &DriverHandle,
    ) -> io::Result<P::Stream> {
        let mut is_reached = false;
        let greet = async {
            let mut stream = platform.connect(address).await?;
            is_reached = true;
            let answer = self.exchange_hello(&mut stream, Some(to)).await?;
            // A `Hello` in reply means that the peer accepted the handshake.
            match answer {
                Frame::Hello(hello) => self.check_hello(&hello, Some(to), driver).map(|_| stream),
                Frame::Removed => {
                    driver.input(Input::Removed(to));
                    Err(io::Error::new(io::ErrorKind::PermissionDenied, "this node was removed from its cluster"))
                }
                _ => Err(io::Error::new(io::ErrorKind::InvalidData, "the peer sent an invalid handshake reply")),
            }
        };
        let result = tokio::select! {
            biased;
            stream = greet => stream,
            () = platform.sleep(PING_INTERVAL * UNANSWERED_PINGS_MAX) => Err(io::ErrorKind::TimedOut.into()),
        };

        // A bootstrap waits for all founders anyway. Any other node may be a member that is paused or refuses this one.
        if result.is_err() && is_reached && !self.bootstrap.borrow().is_founder(to) {
            self.postpone_bootstrap(&to.to_string(), "accepts connections but completes no handshake");
        }
        result
    }

    /// Sends a `Hello` on a new outgoing connection, and returns the reply.
    async fn exchange_hello(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        to: Option<NodeId>,
    ) -> io::Result<Frame> {
        stream.write_all(&self.hello(to).encode()).await?;
        stream.flush().await?;
        Frame::read(stream, FIRST_FRAME_BYTES_MAX, || {}).await
    }

    fn hello(&self, to: Option<NodeId>) -> Frame {
        let node = self.node;
        let cluster = self.cluster;
        let address = (*self.address).to_owned();
        let belongs = self.bootstrap.borrow().affiliation();
        Frame::Hello(Hello {
            version: WIRE_VERSION,
            node,
            cluster,
            address,
            belongs,
            level: level::CURRENT,
            starts: self.hello_runs(to),
        })
    }

    /// Validates a peer's handshake and records its feature level and address. A node with an empty disk learns of its
    /// existing cluster here.
    fn check_hello(&self, hello: &Hello, expected: Option<NodeId>, driver: &DriverHandle) -> io::Result<NodeId> {
        let cluster_match = self.bootstrap.borrow().compare_cluster(hello.belongs);
        if cluster_match == ClusterMatch::Different && hello.cluster == self.cluster {
            self.note_older_cluster(hello.node);
        }
        let refusal = if hello.version != WIRE_VERSION {
            format!("{} speaks version {} of the protocol between nodes, not {WIRE_VERSION}", hello.node, hello.version)
        } else if hello.level < self.level.get() {
            format!("{} runs a version of Warren that is too old for this cluster: upgrade it", hello.node)
        } else if hello.cluster != self.cluster {
            format!("{} belongs to a cluster with different founders", hello.node)
        } else if !self.peers.borrow().contains_key(&hello.node) || expected.is_some_and(|node| node != hello.node) {
            format!("{} is not the node expected at this address", hello.node)
        } else if cluster_match == ClusterMatch::Different {
            self.other_cluster_nodes.borrow_mut().insert(hello.node);
            format!(
                "{} and {} belong to two clusters of the same founders: one of them was bootstrapped on an empty \
                 disk. Stop the nodes of the newer one, empty their data folders and start them again, and they join \
                 the older one",
                hello.node, self.node
            )
        } else if let Some(node) = self.find_rollback(hello.node, &hello.starts) {
            format!("{node} has lost fsynced data, perhaps because a backup was restored: see the log of {node}")
        } else {
            if cluster_match == ClusterMatch::Discovered {
                let name = if let ClusterAffiliation::To(name) = hello.belongs { Some(name) } else { None };
                driver.input(Input::ClusterJoined(name));
            }
            if let Some(peer) = self.peers.borrow().get(&hello.node) {
                peer.level.set(Some(hello.level));
                if **peer.address.borrow() != *hello.address {
                    *peer.alternate_address.borrow_mut() = Some(hello.address.as_str().into());
                }
            }
            self.other_cluster_nodes.borrow_mut().remove(&hello.node);
            return Ok(hello.node);
        };
        self.warn_once(format!("refused a peer: {refusal}"));
        if hello.belongs != ClusterAffiliation::Nowhere {
            self.postpone_bootstrap(&hello.node.to_string(), "connects as a member of an existing one");
        }
        Err(io::Error::new(io::ErrorKind::InvalidData, refusal))
    }

    /// Logs a warning, unless it is a repeat or too many warnings were logged recently.
    fn warn_once(&self, text: String) {
        if self.logged_warnings.borrow_mut().admit(&text) {
            tracing::warn!("{text}");
        }
    }

    /// Sends queued frames to `to` until the connection fails or times out, and returns the error.
    async fn run_outgoing<P: Platform>(
        &self,
        platform: &P,
        to: NodeId,
        peer: &Peer,
        stream: P::Stream,
        driver: &DriverHandle,
    ) -> io::Error {
        let (mut reader, writer) = tokio::io::split(stream);
        peer.queue.borrow_mut().connected = true;
        driver.input(Input::Connected(to));
        let unanswered = Cell::new(0);
        let error = tokio::select! {
            biased;
            error = read_pongs(peer, &mut reader, &unanswered) => error,
            error = write_queue(peer, &self.starts, writer, &unanswered) => error,
            error = self.ping(platform, to, &unanswered) => error,
        };
        *peer.queue.borrow_mut() = SendQueue::default();
        error
    }

    async fn ping<P: Platform>(&self, platform: &P, to: NodeId, unanswered: &Cell<u32>) -> io::Error {
        while unanswered.get() < UNANSWERED_PINGS_MAX {
            unanswered.set(unanswered.get() + 1);
            if platform.chance(Chaos::LinkCut) {
                return io::Error::new(io::ErrorKind::ConnectionAborted, "closed by a chaos point");
            }
            self.send(to, &self.ping_frame());
            platform.sleep_periodic(PING_INTERVAL).await;
        }
        io::Error::new(io::ErrorKind::TimedOut, "the peer timed out")
    }
}

/// Returns whether a connect error shows that the peer's process has exited or is exiting.
fn indicates_peer_exit(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionRefused | ConnectionReset | UnexpectedEof)
}
