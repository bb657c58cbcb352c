//! The workload clients: publishers, consumers, getters, lockers, subscribers and the final drain.
//!
//! Each client is a simulated machine with one AMQP connection and, by default, one channel. It records its operations
//! and their results in the history. An outcome that the client cannot know is recorded as unknown.

pub mod admin;
pub mod body;
pub mod conduct;
pub mod consumer;
pub mod drain;
pub mod getter;
pub mod lapin;
pub mod lapin_link;
pub mod letters;
pub mod link;
pub mod lock;
pub mod native;
pub mod policies;
pub mod publisher;
pub mod subscriber;

use std::{cell::Cell, rc::Rc, time::Duration};

use ferret_history::{
    Change, ChangeId, ChangeOutcome, ChannelId, ClientId, Delivery, EventKind, Nanos, QueueId, recorder::Recorder,
};
use ferret_scenario::ClientKind;
use tokio::sync::oneshot;
use warren_platform::{NodeId, Platform};

use self::link::{Link, LinkEvent, LinkSetup};

/// How long a client waits before it connects to the next node.
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
/// If a channel does not open within this time, the client drops the connection.
const REOPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a client checks whether the run's phase has changed.
const PHASE_POLL: Duration = Duration::from_millis(50);

/// The current phase of the run, which determines the clients' behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Load,
    /// Publishers have stopped and wait for their last outcomes. Consumers continue.
    Settle,
    /// All clients stop, except the one that drains the queues.
    Drain,
    Done,
}

/// The state shared by all workload clients.
pub struct Floor {
    pub recorder: Rc<Recorder>,
    pub phase: Cell<Phase>,
    /// The number of clients, such as publishers and the drain, that have unfinished work.
    pub busy: Cell<u32>,
    /// Whether the initial topology has been declared, so that clients that depend on it can start.
    pub prepared: Cell<bool>,
    /// The start time of the load, or `None` before it starts.
    pub load_began: Cell<Option<Nanos>>,
    /// Whether declarations are recorded in the history. Set if any client depends on another client's declarations.
    pub records_changes: bool,
}

impl Floor {
    /// Returns whether the load has been running for at least `until`. Returns `false` for `None`.
    fn is_past(&self, until: Option<Duration>) -> bool {
        until.is_some_and(|until| self.load_began.get().is_some() && self.load_lasts() >= until)
    }

    /// Returns the time since the load started, or zero before then.
    fn load_lasts(&self) -> Duration {
        let began = self.load_began.get();
        began.map_or(Duration::ZERO, |began| Duration::from_nanos(self.recorder.now().0.saturating_sub(began.0)))
    }
}

/// Counts a client in [`WorkloadState::busy`] until it is dropped, at the latest when the client's process ends.
struct Busy(Rc<Floor>);

impl Busy {
    fn new(floor: &Rc<Floor>) -> Self {
        floor.busy.set(floor.busy.get() + 1);
        Self(Rc::clone(floor))
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.busy.set(self.0.busy.get() - 1);
    }
}

/// A client's identity, queue and connection settings.
#[derive(Clone)]
pub struct Role {
    pub client: ClientId,
    pub queue: QueueId,
    pub setup: LinkSetup,
    pub kind: ClientKind,
    /// Whether the client depends on topology that another client declares.
    pub relies: bool,
    /// When the client stops, measured from the start of the load. With `None`, it stops in the usual phase for its
    /// client type.
    pub until: Option<Duration>,
    /// Returns the node and address for the given connection attempt (0, 1, 2, …).
    pub choose: Rc<dyn Fn(usize) -> (NodeId, String)>,
}

impl Role {
    /// Tries one node after another until a connection succeeds. Returns `None` once the run reaches phase `until`.
    async fn connect<P: Platform>(
        &self,
        platform: &P,
        floor: &Floor,
        hop: &mut usize,
        until: Phase,
    ) -> Option<(Link, ChannelId, NodeId)> {
        while floor.phase.get() < until && !floor.is_past(self.until) {
            if self.relies && !floor.prepared.get() {
                platform.sleep(PHASE_POLL).await;
                continue;
            }
            let (node, address) = (self.choose)(*hop);
            *hop += 1;
            match self.open(platform, floor, &address).await {
                Ok(link) => return Some((link, floor.recorder.channel_opened(self.client, node), node)),
                Err(reason) => {
                    tracing::debug!(client = self.client.0, node = node.0, reason, "could not connect");
                    platform.sleep(RECONNECT_PAUSE).await;
                }
            }
        }
        None
    }

    async fn open<P: Platform>(&self, platform: &P, floor: &Floor, address: &str) -> Result<Link, String> {
        let declaring = self.declaring(floor);
        let link = Link::open(self.kind, platform, address, &self.setup).await;
        declared(floor, declaring, link.is_ok());
        link
    }

    /// Records that the client is about to declare its queue. Returns `None` if it declares no queue or changes are not
    /// recorded.
    fn declaring(&self, floor: &Floor) -> Option<ChangeId> {
        let change = Change::DeclareQueue { queue: self.queue };
        (floor.records_changes && self.setup.declare).then(|| floor.recorder.change_asked(self.client, change))
    }
}

impl Role {
    /// Opens more channels on `link`'s connection, one at a time, until there are `count` including the first.
    async fn siblings<P: Platform>(
        &self,
        platform: &P,
        floor: &Floor,
        link: &Link,
        node: NodeId,
        count: u32,
    ) -> Vec<(Link, ChannelId)> {
        let mut siblings = Vec::new();
        for _ in 1..count {
            let declaring = self.declaring(floor);
            let mut sibling = link.sibling(&self.setup);
            let ready = reopened(platform, &mut sibling).await;
            declared(floor, declaring, ready);
            if !ready {
                break;
            }
            siblings.push((sibling, floor.recorder.channel_reopened(self.client, node)));
        }
        siblings
    }
}

/// Waits for a requested channel to open. Returns `false` on timeout or if the connection closes.
async fn reopened<P: Platform>(platform: &P, link: &mut Link) -> bool {
    let late = platform.sleep(REOPEN_TIMEOUT);
    tokio::pin!(late);
    loop {
        tokio::select! {
            biased;
            event = link.next() => match event {
                LinkEvent::Reopened => return true,
                LinkEvent::Closed(_) => return false,
                _ => {}
            },
            () = &mut late => return false,
        }
    }
}

/// Spawns `task`, and returns a receiver that completes when the task ends.
fn beside<P: Platform>(platform: &P, task: impl Future<Output = ()> + 'static) -> oneshot::Receiver<()> {
    let (done, end) = oneshot::channel();
    platform.spawn("client channel", async move {
        task.await;
        // The receiver may have been dropped.
        let _ = done.send(());
    });
    end
}

/// Records the outcome of a queue declaration: done, or otherwise unknown.
fn declared(floor: &Floor, declaring: Option<ChangeId>, done: bool) {
    if let Some(id) = declaring {
        let outcome = if done { ChangeOutcome::Done } else { ChangeOutcome::Unknown };
        floor.recorder.record(EventKind::ChangeAnswered { id, outcome });
    }
}

/// A guard that records the end of a channel, either through [`Self::record_lost`] or on drop if the client crashes.
struct OpenChannel {
    floor: Rc<Floor>,
    id: ChannelId,
    is_lost: bool,
}

impl OpenChannel {
    fn new(floor: &Rc<Floor>, id: ChannelId) -> Self {
        Self { floor: Rc::clone(floor), id, is_lost: false }
    }

    fn lost(mut self, reason: String) {
        self.is_lost = true;
        self.floor.recorder.record(EventKind::ChannelLost { channel: self.id, reason });
    }
}

impl Drop for OpenChannel {
    fn drop(&mut self) {
        if !self.is_lost {
            let reason = "the client crashed".into();
            self.floor.recorder.record(EventKind::ChannelLost { channel: self.id, reason });
        }
    }
}

/// Converts a received message to its history record.
fn delivery(incoming: &link::Incoming) -> Delivery {
    Delivery {
        message: body::decode(&incoming.body)
            .filter(|_| body::has_its_properties(&incoming.body, &incoming.properties)),
        redelivered: incoming.redelivered,
        delivery_count: incoming.delivery_count,
        tag: incoming.tag,
    }
}
