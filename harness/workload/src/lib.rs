//! Clients under load: publishers, consumers, getters, lockers, subscribers, and the final drain.
//!
//! Each client is a machine of the simulation with one AMQP connection, and one channel unless the scenario asks for
//! more. It records what it does and sees, honestly: an outcome that it cannot know is recorded as unknown.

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

/// How long a client waits before it dials the next node.
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
/// A channel that is not there by then takes its connection with it.
const REOPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a client looks whether the phase has changed.
const PHASE_POLL: Duration = Duration::from_millis(50);

/// Where the run stands; the clients follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Load,
    /// Publishers have stopped and wait for their last outcomes; consumers go on.
    Settle,
    /// Everyone has gone home but the drain.
    Drain,
    Done,
}

/// What all clients share.
pub struct Floor {
    pub recorder: Rc<Recorder>,
    pub phase: Cell<Phase>,
    /// Publishers and drains that still have something to wait for.
    pub busy: Cell<u32>,
    /// Who relies on what others declare may begin.
    pub prepared: Cell<bool>,
    /// When the load began, once it has.
    pub load_began: Cell<Option<Nanos>>,
    /// Whether the history keeps who declares what: some client relies on it.
    pub records_changes: bool,
}

impl Floor {
    /// Whether the load has lasted that long.
    fn is_past(&self, until: Option<Duration>) -> bool {
        until.is_some_and(|until| self.load_began.get().is_some() && self.load_lasts() >= until)
    }

    /// For how long the load has lasted.
    fn load_lasts(&self) -> Duration {
        let began = self.load_began.get();
        began.map_or(Duration::ZERO, |began| Duration::from_nanos(self.recorder.now().0.saturating_sub(began.0)))
    }
}

/// Counts among the busy for as long as it lives, which is at most as long as its process.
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

/// Who a client is and where it connects.
#[derive(Clone)]
pub struct Role {
    pub client: ClientId,
    pub queue: QueueId,
    pub setup: LinkSetup,
    pub kind: ClientKind,
    /// It relies on what others declare.
    pub relies: bool,
    /// So long into the load it works; `None`: as long as others of its kind.
    pub until: Option<Duration>,
    /// Which node to try at the given attempt (0, 1, 2, …), with its address.
    pub choose: Rc<dyn Fn(usize) -> (NodeId, String)>,
}

impl Role {
    /// Dials node after node until one takes us, or until the phase reaches `until`.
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

    /// The client is about to declare its queue, if it does.
    fn declaring(&self, floor: &Floor) -> Option<ChangeId> {
        let change = Change::DeclareQueue { queue: self.queue };
        (floor.records_changes && self.setup.declare).then(|| floor.recorder.change_asked(self.client, change))
    }
}

impl Role {
    /// Opens further channels of `link`'s connection, one after the other: `count` there are then, with the first.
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

/// Waits until a channel is ready that was asked for. Whether there is one.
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

/// Works beside the caller, for whoever waits for the end.
fn beside<P: Platform>(platform: &P, task: impl Future<Output = ()> + 'static) -> oneshot::Receiver<()> {
    let (done, end) = oneshot::channel();
    platform.spawn("client channel", async move {
        task.await;
        // Nobody may wait any more.
        let _ = done.send(());
    });
    end
}

/// The client knows whether its queue is declared.
fn declared(floor: &Floor, declaring: Option<ChangeId>, done: bool) {
    if let Some(id) = declaring {
        let outcome = if done { ChangeOutcome::Done } else { ChangeOutcome::Unknown };
        floor.recorder.record(EventKind::ChangeAnswered { id, outcome });
    }
}

/// A channel whose end is recorded in any case: by [`Self::lost`], or when its client's process ends under it.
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

/// A received message as the history keeps it.
fn delivery(incoming: &link::Incoming) -> Delivery {
    Delivery {
        message: body::decode(&incoming.body)
            .filter(|_| body::has_its_properties(&incoming.body, &incoming.properties)),
        redelivered: incoming.redelivered,
        delivery_count: incoming.delivery_count,
        tag: incoming.tag,
    }
}
