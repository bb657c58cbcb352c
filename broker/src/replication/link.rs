//! Streams between nodes: one that this node dials for each peer, to send on, and those that peers dial, to read from.
//!
//! Messages are dropped while a peer is away or its queue is full. That is sound: Raft takes the network for lossy and
//! repeats itself, and sessions resend their commands until they see them applied.
//!
//! A stream that is cut may look alive for long. So the dialling end asks for a sign of life twice a second, and dials
//! anew after two seconds without one; the accepting end gives up a silent stream too. Both count their own timer's
//! ticks rather than time, so that a node that was paused does not mistake its own sleep for its peers' silence.

mod disks;
mod former;
mod sending;
mod starts;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    io,
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
pub(crate) use disks::DiskReport;
use sending::{GATHERED_BYTES, hear_pongs, write_queue};
pub(crate) use starts::HelloStarts;
use tokio::{
    io::{AsyncWriteExt, BufReader},
    sync::{Mutex, Notify},
    task::AbortHandle,
};

use crate::{
    level,
    platform::{Chaos, GroupId, Listener, NodeId, Platform, Sabotage},
    replication::{
        founding::{Belongs, Founding, Kinship},
        inputs::{DriverHandle, Input},
        send_queue::SendQueue,
        wire::{FIRST_FRAME_BYTES_MAX, FRAME_BYTES_MAX, Frame, Hello, WIRE_VERSION},
    },
    seats::{Limits, Seat, Seats},
    storage::DiskId,
};

const PING_INTERVAL: Duration = Duration::from_millis(500);

/// Pings without an answer after which the dialling end gives a stream up: two seconds.
const UNANSWERED_PINGS_MAX: u32 = 4;

/// Intervals without a frame after which the accepting end gives a stream up: five seconds.
const SILENT_INTERVALS_MAX: u32 = 10;

/// What a node has been silent for whose process has ended, in intervals: nobody has to wait until it is sure.
const FOREVER: u32 = u32::MAX;

const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// So many strangers are told apart in the log.
const STRANGERS_MAX: usize = 1000;

/// All links of a node.
#[derive(Clone)]
pub struct Links {
    node: NodeId,
    cluster: u64,
    /// Where this node awaits the others, as they see it.
    address: Rc<str>,
    peers: Rc<RefCell<BTreeMap<NodeId, Rc<Peer>>>>,
    /// Nodes that must never come back.
    dismissed: Rc<RefCell<BTreeSet<NodeId>>>,
    /// What was said of strangers, who come again and again.
    told: Rc<RefCell<BTreeSet<String>>>,
    /// Nodes that belong to another cluster of the same founders.
    foreign: Rc<RefCell<BTreeSet<NodeId>>>,
    /// See [`Self::take_veto`].
    veto: Rc<Cell<Option<NodeId>>>,
    /// The driver fills it in, before there is any stream.
    founding: Rc<RefCell<Founding>>,
    /// What a node must understand to take part: see [`crate::level`].
    level: Rc<Cell<u32>>,
    /// This node's disk is nearly full.
    disk_is_low: Rc<Cell<bool>>,
    disk_report: Rc<Cell<Option<DiskReport>>>,
    /// Another node's disk is, or no longer is.
    disks_changed: Rc<Notify>,
    starts: Rc<starts::Starts>,
}

struct Peer {
    /// Where it was reached last, or is tried next.
    address: RefCell<Rc<str>>,
    /// Where else it may be: it says so itself, or this node was told so.
    elsewhere: RefCell<Option<Rc<str>>>,
    queue: RefCell<SendQueue>,
    ready: Notify,
    /// Intervals of [`PING_INTERVAL`] since anything was heard from the peer.
    silent: Cell<u32>,
    /// Streams that the peer has dialled and that are open.
    heard_on: Cell<u32>,
    /// What it understands, once it has said so.
    level: Cell<Option<u32>>,
    /// Its disk is nearly full.
    disk_is_low: Cell<bool>,
    disk_report: Cell<Option<DiskReport>>,
    /// Whether it has been there since its process was last known to have ended.
    was_there: Cell<bool>,
    /// It has dialled, or hung up: a good moment to dial it.
    moved: Notify,
    dialling: RefCell<Option<AbortHandle>>,
}

/// An open stream that a peer has dialled.
struct Heard(Rc<Peer>);

impl Heard {
    fn new(peer: &Rc<Peer>) -> Self {
        peer.heard_on.set(peer.heard_on.get() + 1);
        peer.was_there.set(true);
        peer.moved.notify_one();
        Self(Rc::clone(peer))
    }
}

impl Drop for Heard {
    fn drop(&mut self) {
        self.0.heard_on.set(self.0.heard_on.get() - 1);
        self.0.moved.notify_one();
    }
}

impl Links {
    /// Links of `node`, which others reach at `address`, to nobody yet. `cluster` is a fingerprint of those who
    /// founded the cluster.
    pub fn new(node: NodeId, address: &str, cluster: u64) -> Self {
        let founding = Rc::new(RefCell::new(Founding::new(node, DiskId(0), &[], &BTreeMap::new(), None)));
        Self {
            node,
            cluster,
            address: address.into(),
            peers: Rc::default(),
            dismissed: Rc::default(),
            told: Rc::default(),
            foreign: Rc::default(),
            veto: Rc::default(),
            founding,
            level: Rc::default(),
            disk_is_low: Rc::default(),
            disk_report: Rc::default(),
            disks_changed: Rc::default(),
            starts: Rc::default(),
        }
    }

    pub(crate) fn founding(&self) -> Rc<RefCell<Founding>> {
        Rc::clone(&self.founding)
    }

    /// What `peer` understands, if it has said so since this node started: see [`crate::level`].
    pub(crate) fn level(&self, peer: NodeId) -> Option<u32> {
        self.peers.borrow().get(&peer)?.level.get()
    }

    /// The cluster has something that older nodes than those of `level` would misunderstand.
    pub(crate) fn require(&self, level: u32) {
        self.level.set(self.level.get().max(level));
    }

    pub(crate) fn required(&self) -> u32 {
        self.level.get()
    }

    /// This node's disk.
    pub(crate) fn disk(&self) -> DiskId {
        self.founding.borrow().disk()
    }

    /// How long nothing was heard from `peer`, in steps of half a second of this node's own timers. For ever, if its
    /// process has ended, or it was dismissed.
    pub fn silence(&self, peer: NodeId) -> Duration {
        if self.dismissed.borrow().contains(&peer) {
            return Duration::MAX;
        }
        self.peers.borrow().get(&peer).map_or(Duration::ZERO, |peer| PING_INTERVAL * peer.silent.get())
    }

    /// Takes `peer` for one of the cluster that awaits this node at `address`: dials it, and keeps dialling. One that
    /// is known stays as it is known.
    pub fn admit<P: Platform>(&self, platform: &P, driver: &DriverHandle, peer: NodeId, address: &str) {
        let known = self.peers.borrow().contains_key(&peer) || self.dismissed.borrow().contains(&peer);
        if peer == self.node || known {
            return;
        }
        let (links, platform_, driver) = (self.clone(), platform.clone(), driver.clone());
        let entry = Rc::new(Peer {
            address: RefCell::new(address.into()),
            elsewhere: RefCell::default(),
            queue: RefCell::default(),
            ready: Notify::new(),
            silent: Cell::default(),
            heard_on: Cell::default(),
            level: Cell::default(),
            disk_is_low: Cell::default(),
            disk_report: Cell::default(),
            was_there: Cell::default(),
            moved: Notify::new(),
            dialling: RefCell::default(),
        });
        self.peers.borrow_mut().insert(peer, Rc::clone(&entry));
        let dialling = Rc::clone(&entry);
        let task =
            platform.spawn("link", async move { links.keep_dialling(&platform_, peer, &dialling, &driver).await });
        *entry.dialling.borrow_mut() = Some(task);
    }

    /// Where a node was reached last, or is tried now.
    pub(crate) fn address(&self, peer: NodeId) -> Option<String> {
        self.peers.borrow().get(&peer).map(|peer| peer.address.borrow().to_string())
    }

    /// Watches for silence.
    pub fn run<P: Platform>(&self, platform: &P) {
        let (links, platform_) = (self.clone(), platform.clone());
        platform.spawn("link-silence", async move {
            let mut silent = BTreeSet::new();
            loop {
                platform_.sleep(PING_INTERVAL).await;
                for (&node, peer) in links.peers.borrow().iter() {
                    peer.silent.set(peer.silent.get().saturating_add(1));
                    if peer.silent.get() > SILENT_INTERVALS_MAX {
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

    /// Takes the streams that peers dial, and hands those of operators to `desk`, with the request that came first.
    pub async fn serve<P: Platform>(
        self,
        platform: P,
        mut listener: P::Listener,
        driver: DriverHandle,
        desk: impl Fn(P::Stream, Bytes) + Clone + 'static,
    ) {
        let strangers = Seats::new(Limits::of(&platform).strangers);
        loop {
            match listener.accept().await {
                Ok((stream, address)) => {
                    let Some(seat) = strangers.take() else {
                        self.warn(format!("{} others who connect have not said who they are", strangers.most));
                        continue;
                    };
                    let (links, platform_, driver) = (self.clone(), platform.clone(), driver.clone());
                    let desk = desk.clone();
                    platform.spawn("link-in", async move {
                        match links.take_stream(&platform_, (stream, seat), &driver, desk).await {
                            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                                // It comes from another port each time.
                                let host = address.rsplit_once(':').map_or(&*address, |(host, _)| host);
                                links.warn(format!("refused {host}: {error}"));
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
        if !peer.queue.borrow_mut().push(frame) {
            return false;
        }
        peer.ready.notify_one();
        true
    }

    /// Drops the group's entries, snapshots and proposals that still wait: they belong to a leadership that is over.
    pub(crate) fn forget(&self, group: GroupId) {
        for peer in self.peers.borrow().values() {
            peer.queue.borrow_mut().forget(group);
        }
    }

    async fn keep_dialling<P: Platform>(&self, platform: &P, to: NodeId, peer: &Peer, driver: &DriverHandle) {
        let mut backoff = BACKOFF_MIN;
        let mut just_there = false;
        loop {
            let address = peer.address.borrow().clone();
            match self.dial(platform, to, &address, driver).await {
                Ok(stream) => {
                    tracing::debug!(peer = %to, "connected");
                    backoff = BACKOFF_MIN;
                    let since = platform.now();
                    let error = self.feed(platform, to, peer, stream, driver).await;
                    tracing::debug!(peer = %to, %error, "disconnected");
                    driver.input(Input::Disconnected(to));
                    if platform.sabotaged(Sabotage::LinkNotRedialled) {
                        return;
                    }
                    // Whether its process has ended is known at once. Who hangs up again and again is given time.
                    just_there = platform.now().saturating_sub(since) > BACKOFF_MIN;
                    if just_there {
                        continue;
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    self.warn(format!("cannot talk to {to} at {address}: {error}"));
                }
                Err(error) => {
                    tracing::debug!(peer = %to, %error, "cannot connect");
                    // It may also end before this node has found it again after its last start.
                    let was_there = just_there || peer.was_there.get() && peer.heard_on.get() == 0;
                    if was_there && is_end_of_process(&error) {
                        peer.was_there.set(false);
                        peer.silent.set(FOREVER);
                        driver.input(Input::Gone(to));
                    }
                    if let Some(other) = peer.elsewhere.borrow_mut().as_mut() {
                        std::mem::swap(other, &mut peer.address.borrow_mut());
                    }
                }
            }
            just_there = false;
            platform.sleep(BACKOFF_MIN).await;
            // Up to a quarter more or less, so that two nodes do not keep missing each other.
            let jitter = 768 + platform.random() % 512;
            tokio::select! {
                biased;
                () = peer.moved.notified() => {}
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
        let greet = async {
            let (stream, answer) = self.greet(platform, address, Some(to)).await?;
            // The answer says that the hello was accepted.
            match answer {
                Frame::Hello(hello) => self.check(&hello, Some(to), driver).map(|_| stream),
                Frame::Removed => {
                    driver.input(Input::Removed(to));
                    Err(io::Error::new(io::ErrorKind::PermissionDenied, "this node was removed from its cluster"))
                }
                _ => Err(io::Error::new(io::ErrorKind::InvalidData, "the peer does not say hello")),
            }
        };
        tokio::select! {
            biased;
            stream = greet => stream,
            () = platform.sleep(PING_INTERVAL * UNANSWERED_PINGS_MAX) => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    /// Connects to a node and says hello; the stream, and what the node says to that.
    async fn greet<P: Platform>(
        &self,
        platform: &P,
        address: &str,
        to: Option<NodeId>,
    ) -> io::Result<(P::Stream, Frame)> {
        let mut stream = platform.connect(address).await?;
        stream.write_all(&self.hello(to).encode()).await?;
        stream.flush().await?;
        let answer = Frame::read(&mut stream, FIRST_FRAME_BYTES_MAX, || {}).await?;
        Ok((stream, answer))
    }

    fn hello(&self, to: Option<NodeId>) -> Frame {
        let (node, cluster, address) = (self.node, self.cluster, (*self.address).to_owned());
        let belongs = self.founding.borrow().belongs();
        Frame::Hello(Hello {
            version: WIRE_VERSION,
            node,
            cluster,
            address,
            belongs,
            level: level::OWN,
            starts: self.hello_starts(to),
        })
    }

    /// Whether that is a node to talk to. Whoever knows of a cluster that this one has forgotten says so here.
    fn check(&self, hello: &Hello, expected: Option<NodeId>, driver: &DriverHandle) -> io::Result<NodeId> {
        let kinship = self.founding.borrow().kinship(hello.belongs);
        if kinship == Kinship::Foreign && hello.cluster == self.cluster {
            self.note_veto(hello.node);
        }
        let refusal = if hello.version != WIRE_VERSION {
            format!("{} speaks version {} of the protocol between nodes, not {WIRE_VERSION}", hello.node, hello.version)
        } else if hello.level < self.level.get() {
            format!("{} is an older Warren than its cluster needs by now: start it as a newer one", hello.node)
        } else if hello.cluster != self.cluster {
            format!("{} is of a cluster that others founded", hello.node)
        } else if !self.peers.borrow().contains_key(&hello.node) || expected.is_some_and(|node| node != hello.node) {
            format!("{} is not the peer that belongs here", hello.node)
        } else if kinship == Kinship::Foreign {
            self.foreign.borrow_mut().insert(hello.node);
            format!(
                "{} and {} belong to two clusters of the same founders: one of them began anew on an empty disk. Stop the \
                 nodes of the newer one, empty their data folders and start them again, and they join the older one",
                hello.node, self.node
            )
        } else if let Some(node) = self.find_rollback(hello.node, &hello.starts) {
            format!("{node} has lost data that it had synced, perhaps by a restore: its own log names the remedy")
        } else {
            if kinship == Kinship::Forgotten {
                let name = if let Belongs::To(name) = hello.belongs { Some(name) } else { None };
                driver.input(Input::Belongs(name));
            }
            if let Some(peer) = self.peers.borrow().get(&hello.node) {
                peer.level.set(Some(hello.level));
                if **peer.address.borrow() != *hello.address {
                    *peer.elsewhere.borrow_mut() = Some(hello.address.as_str().into());
                }
            }
            self.foreign.borrow_mut().remove(&hello.node);
            return Ok(hello.node);
        };
        self.warn(format!("refused a peer: {refusal}"));
        Err(io::Error::new(io::ErrorKind::InvalidData, refusal))
    }

    /// Logs what is wrong once, however often it happens.
    fn warn(&self, text: String) {
        let mut told = self.told.borrow_mut();
        if told.len() < STRANGERS_MAX && told.insert(text.clone()) {
            tracing::warn!("{text}");
        }
    }

    /// Sends what is queued for `to` until the stream fails or falls silent; says why it ended.
    async fn feed<P: Platform>(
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
            error = hear_pongs(peer, &mut reader, &unanswered) => error,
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
                return io::Error::new(io::ErrorKind::ConnectionAborted, "hung up by chance");
            }
            self.send(to, &self.ping_frame());
            platform.sleep(PING_INTERVAL).await;
        }
        io::Error::new(io::ErrorKind::TimedOut, "the peer is silent")
    }

    /// Finds out who has dialled.
    async fn take_stream<P: Platform>(
        &self,
        platform: &P,
        (mut stream, seat): (P::Stream, Seat),
        driver: &DriverHandle,
        desk: impl Fn(P::Stream, Bytes),
    ) -> io::Result<()> {
        let first = tokio::select! {
            biased;
            first = Frame::read(&mut stream, FIRST_FRAME_BYTES_MAX, || {}) => first?,
            () = platform.sleep(PING_INTERVAL * SILENT_INTERVALS_MAX) => return Err(io::ErrorKind::TimedOut.into()),
        };
        drop(seat);
        match first {
            Frame::Hello(hello) => self.read_from_peer(platform, stream, driver, &hello).await,
            Frame::Operator { payload, .. } => {
                desk(stream, payload);
                Ok(())
            }
            _ => Err(io::Error::new(io::ErrorKind::InvalidData, "who dials does not say hello")),
        }
    }

    /// Reads what a peer sends on a stream that it dialled.
    async fn read_from_peer<P: Platform>(
        &self,
        platform: &P,
        stream: P::Stream,
        driver: &DriverHandle,
        hello: &Hello,
    ) -> io::Result<()> {
        let silent = Cell::new(0);
        let (reader, writer) = tokio::io::split(stream);
        let mut reader = BufReader::with_capacity(GATHERED_BYTES, reader);
        let (writer, part) = (Mutex::new(writer), Notify::new());
        let answer = async |frame: Frame| {
            let mut writer = writer.lock().await;
            writer.write_all(&frame.encode()).await?;
            writer.flush().await
        };
        let read = async {
            if hello.cluster == self.cluster && self.dismissed.borrow().contains(&hello.node) {
                answer(Frame::Removed).await?;
                return writer.lock().await.shutdown().await;
            }
            // Somebody unknown may have joined while this node was away, and lead what would tell it so.
            if hello.version == WIRE_VERSION && hello.cluster == self.cluster {
                self.admit(platform, driver, hello.node, &hello.address);
            }
            let from = self.check(hello, None, driver)?;
            answer(self.hello(Some(from))).await?;
            let _heard = self.peers.borrow().get(&from).map(Heard::new);
            loop {
                let moving = || {
                    silent.set(0);
                    part.notify_one();
                    driver.input(Input::Moving(from));
                };
                let frame = Frame::read(&mut reader, FRAME_BYTES_MAX, moving).await?;
                silent.set(0);
                match self.peers.borrow().get(&from) {
                    Some(peer) => peer.silent.set(0),
                    None => return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the peer was dismissed")),
                }
                match frame {
                    Frame::Raft { group, message } => driver.input(Input::Peer { from, group, message }),
                    Frame::Probation { group, word } => driver.input(Input::Probation { from, group, word }),
                    Frame::Propose { group, command } => driver.input(Input::Forwarded { group, command }),
                    Frame::NodeHeartbeat(heartbeat) => driver.input(Input::NodeHeartbeat { from, heartbeat }),
                    Frame::Hibernation { group, message } => driver.input(Input::Hibernation { from, group, message }),
                    Frame::Synced(position) => self.starts.record(from, &hello.starts, position),
                    Frame::Mail { payload } => driver.input(Input::Mail { from, payload }),
                    Frame::PageWanted { group, place } => driver.input(Input::PageWanted { from, group, place }),
                    Frame::Page { group, place, contents, index } => {
                        driver.input(Input::Page { from, group, place, contents, index });
                    }
                    Frame::Ping { disk_is_low, report } => {
                        self.note_ping(from, disk_is_low, report);
                        answer(Frame::Pong).await?;
                    }
                    Frame::Hello(_) | Frame::Pong | Frame::Removed | Frame::Operator { .. } => {
                        return Err(io::Error::new(io::ErrorKind::InvalidData, "a frame out of place"));
                    }
                }
            }
        };
        // The peer's pings wait behind a large frame, which its own buffers may have taken as a whole.
        let live = async {
            loop {
                part.notified().await;
                if let Err(error) = answer(Frame::Pong).await {
                    return error;
                }
            }
        };
        let silence = async {
            while silent.get() < SILENT_INTERVALS_MAX {
                platform.sleep(PING_INTERVAL).await;
                silent.set(silent.get() + 1);
            }
        };
        tokio::select! {
            biased;
            ended = read => ended,
            error = live => Err(error),
            () = silence => Err(io::Error::new(io::ErrorKind::TimedOut, "the peer is silent")),
        }
    }
}

/// Whether a dial failed because nobody listens there, or whoever does is about to end: it hangs up without a word.
fn is_end_of_process(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionRefused | ConnectionReset | UnexpectedEof)
}
