//! The cluster interface for a node's client connections: local metadata reads, queue operations and their effects.
//!
//! A client may connect to any node. Each request to a queue becomes a numbered operation in this node's session with
//! the queue's Raft group. The node resends the operation until its own replica has applied it, so a leader change
//! neither loses nor repeats it. Results and deliveries arrive as [`ChannelEvent`]s.
//!
//! Every node has a replica of every durable queue. Replicas are voters up to the queue's group size, and learners
//! beyond it. Other queues exist only on the declaring client's node ([`transient`]).

pub(crate) mod ack_progress;
mod apply;
mod barrier;
mod channels;
mod clients;
mod define;
mod deletion;
mod drain;
mod events;
mod fanout;
mod handover;
mod host;
mod level;
#[cfg(feature = "planted-bugs")]
mod lost_messages;
mod lost_nodes;
mod memory_alarms;
mod message_numbers;
mod peer_messages;
mod pending;
#[cfg(feature = "planted-bugs")]
mod planted_bugs;
mod policies;
mod private;
mod progress;
mod queue_numbers;
mod replicas;
mod reservations;
mod resource_alarms;
mod split_brain;
mod status;
mod timers;
mod transient;

use std::{
    cell::{Cell, OnceCell, Ref, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

use barrier::Barriers;
use channels::Channels;
pub use clients::ChannelStatus;
pub(crate) use clients::{Client, Clients};
pub(crate) use clients::{ConnectionStatus, ConsumerName, ConsumerStatus};
pub use events::Events;
pub(crate) use host::ClusterHost;
use peer_messages::Mailbox;
use pending::Pending;
pub(crate) use private::{GENERATED_PREFIX, REPLY_TO_PREFIX, is_private};
use replicas::Replicas;
pub(crate) use resource_alarms::ResourceAlarm;
use resource_alarms::Resources;
use serde::{Deserialize, Serialize};
pub use status::Traffic;
pub(crate) use status::{LocalQueue, QueueStatus};
use tokio::sync::{Notify, oneshot};
use transient::TransientQueues;

use crate::{
    platform::{GroupId, NodeId, Platform},
    queue::{Delivery, Operation, Outcome, QueueState},
    replication::{DriverHandle, Links},
    routing::{MetaOperation, MetaOutcome, MetaState, QueueSpec},
    session::Session,
    storage::Pages,
};

/// An event sent from a queue to a client channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChannelEvent {
    /// The operation that `Cluster::submit` numbered `sequence` was applied.
    Outcome {
        group: GroupId,
        sequence: u64,
        outcome: Outcome,
    },
    Deliver {
        group: GroupId,
        consumer: u64,
        delivery: Delivery,
    },
    /// The queue removed this channel's consumers and requeued its unacked deliveries, because this node was
    /// unreachable for too long. The consumers must be attached again.
    Revoked {
        group: GroupId,
    },
    /// The queue was deleted.
    QueueDeleted {
        group: GroupId,
    },
    /// The queue was transient and was lost with its home node.
    QueueLost {
        group: GroupId,
    },
    /// The home node of a private queue is unreachable, so the outcomes of pending operations are unknown. The queue
    /// may respond again later. Never sent between nodes.
    Unreachable {
        group: GroupId,
    },
    /// This node's replica of the queue lags and lacks the disk space to catch up. Never sent between nodes.
    Behind {
        group: GroupId,
    },
}

/// Timeouts and other settings of a node's cluster layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterConfig {
    /// Operations not applied for this long are proposed again.
    pub resend_after: Duration,
    /// After a node is unreachable for this long, its clients' unacked messages are requeued and their consumers
    /// removed.
    pub node_lost_after: Duration,
    /// See [`crate::node::Config::transient_lost_after`].
    pub transient_lost_after: Duration,
    /// See [`crate::node::Config::password_memory`].
    pub password_memory: u32,
}

/// A handle to the cluster as one node sees it. Clones share everything.
pub struct Cluster<P: Platform> {
    inner: Rc<Inner<P>>,
}

impl<P: Platform> Clone for Cluster<P> {
    fn clone(&self) -> Self {
        Self { inner: Rc::clone(&self.inner) }
    }
}

struct Inner<P: Platform> {
    platform: P,
    config: ClusterConfig,
    session: Session,
    driver: DriverHandle,
    links: Links,
    meta: RefCell<Meta>,
    queues: RefCell<Replicas>,
    transient: RefCell<TransientQueues>,
    mailbox: RefCell<Mailbox>,
    channels: RefCell<Channels>,
    leaders: RefCell<BTreeMap<GroupId, NodeId>>,
    /// Whether a flush request is already queued for the driver.
    flushing: Cell<bool>,
    /// Wakes tasks that wait for operations to be applied or resources to be freed.
    applied: Notify,
    /// Wakes the task that forwards dead letters.
    dead_letters_ready: Notify,
    ticks: Cell<u64>,
    barriers: Barriers,
    clients: Clients,
    resources: Resources,
    /// Remaining ticks for which publishers are blocked because an older cluster with the same founders was detected.
    split_brain_ticks: Cell<u64>,
    pages: OnceCell<Pages<P::Disk>>,
    /// See [`Cluster::is_leaving`].
    leaving: Cell<bool>,
    /// Notified when `leaving` changes or this node is removed from the cluster.
    leaving_changed: Notify,
}

struct Meta {
    state: MetaState,
    pending: Pending<MetaOperation>,
    waiting: BTreeMap<u64, oneshot::Sender<MetaOutcome>>,
}

struct Queue {
    state: QueueState,
    traffic: Traffic,
    pending: Pending<Operation>,
    /// Sequences of operations whose outcome a planted bug has sent early or suppresses.
    #[cfg(feature = "planted-bugs")]
    suppressed_outcomes: std::collections::BTreeSet<u64>,
    /// The hash of the policy set that the queue's rules were last found to match.
    policy_hash: Option<u64>,
}

impl<P: Platform> Cluster<P> {
    /// Creates this node's view of the cluster, with `founders` as members and no entries applied.
    pub(crate) fn new(
        platform: P,
        config: ClusterConfig,
        session: Session,
        founders: &[NodeId],
        driver: DriverHandle,
        links: Links,
    ) -> Self {
        let mut pending = Pending::new(config.resend_after);
        pending.push(MetaOperation::Start, OPERATION_BYTES);
        let state = MetaState::founded_by(founders.iter().copied());
        let meta = Meta { state, pending, waiting: BTreeMap::new() };
        let inner = Inner {
            platform,
            config,
            session,
            driver,
            links,
            meta: RefCell::new(meta),
            queues: RefCell::default(),
            transient: RefCell::default(),
            mailbox: RefCell::default(),
            channels: RefCell::default(),
            leaders: RefCell::default(),
            flushing: Cell::default(),
            applied: Notify::new(),
            dead_letters_ready: Notify::new(),
            ticks: Cell::default(),
            barriers: Barriers::default(),
            clients: Clients::default(),
            resources: Resources::default(),
            split_brain_ticks: Cell::new(0),
            pages: OnceCell::new(),
            leaving: Cell::default(),
            leaving_changed: Notify::new(),
        };
        Self { inner: Rc::new(inner) }
    }

    fn next_number(&self) -> u32 {
        self.inner.transient.borrow_mut().next_number(|| self.platform().random())
    }

    pub fn platform(&self) -> &P {
        &self.inner.platform
    }

    /// Returns the session that identifies the current process of this node.
    pub fn session(&self) -> Session {
        self.inner.session
    }

    /// Returns the sorted cluster members according to the local metadata.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.inner.meta.borrow().state.members().collect()
    }

    /// Borrows the local replica of the metadata. Do not hold the borrow across an await.
    pub fn meta(&self) -> Ref<'_, MetaState> {
        Ref::map(self.inner.meta.borrow(), |meta| &meta.state)
    }

    /// Submits a metadata change and waits until this node has applied it. Waits indefinitely while no metadata leader
    /// is reachable.
    ///
    /// Cancel-safe: the change proceeds if the future is dropped.
    pub async fn change_meta(&self, operation: MetaOperation) -> MetaOutcome {
        if let MetaOperation::AddVhost { name } = &operation
            && let Err(refusal) = self.meta().check_new_vhost(name)
        {
            return MetaOutcome::Refused(refusal);
        }
        let outcome = {
            let mut meta = self.inner.meta.borrow_mut();
            let sequence = meta.pending.push(operation, OPERATION_BYTES);
            let (sender, receiver) = oneshot::channel();
            meta.waiting.insert(sequence, sender);
            receiver
        };
        self.inner.flush();
        match outcome.await {
            Ok(outcome) => outcome,
            // The node is shutting down, and the outcome of the change is unknown.
            Err(_) => std::future::pending().await,
        }
    }

    pub(crate) fn driver(&self) -> &DriverHandle {
        &self.inner.driver
    }

    /// Returns this node's client connections.
    pub(crate) fn clients(&self) -> &Clients {
        &self.inner.clients
    }

    /// Opens a client channel. Returns its id, which is unique in this session, and its event stream.
    pub fn open_channel(&self) -> (u64, Events<P>) {
        let (id, events) = self.inner.channels.borrow_mut().open();
        (id, Events::new(self.clone(), events))
    }

    /// Submits an operation to a queue and returns its sequence number.
    ///
    /// The operation's channel receives [`ChannelEvent::Outcome`] once this node has applied it, which requires a
    /// reachable leader. If the queue does not exist, the channel receives [`ChannelEvent::QueueDeleted`] and the
    /// sequence number is 0.
    pub fn submit(&self, group: GroupId, operation: Operation) -> u64 {
        let inner = &self.inner;
        if group.is_transient() {
            return inner.submit_transient_or_notify(group, operation);
        }
        let channel = channel_of(&operation);
        let mut queues = inner.queues.borrow_mut();
        let Some(queue) = queues.get_mut(&group) else {
            drop(queues);
            if let Some(channel) = channel {
                inner.channels.borrow().send(channel, ChannelEvent::QueueDeleted { group });
            }
            return 0;
        };
        if let Some(channel) = channel {
            inner.channels.borrow_mut().record_use(channel, group);
        }
        let bytes = bytes_of(&operation);
        let sequence = planted!(
            inner.platform,
            queue.pending.push(operation, bytes),
            PublishTwice => queue.sometimes_push_twice(operation, bytes),
            ConfirmBeforeMajority => inner.push_and_confirm(group, queue, operation, channel)
        );
        drop(queues);
        if !self.has_leader(group) {
            inner.driver.wake(group);
        }
        inner.flush();
        sequence
    }

    /// Declares a transient queue that ends with this session, or with `connection` if it is exclusive. Returns its
    /// group and whether it was created.
    pub(crate) async fn declare_transient(
        &self,
        name: &str,
        spec: &QueueSpec,
        connection: Option<u64>,
    ) -> (GroupId, bool) {
        let group = GroupId::transient(self.session(), self.next_number());
        self.inner.create_local(group, name, spec, connection);
        self.inner.transient.borrow_mut().register(group);
        loop {
            let name = name.to_owned();
            let spec = spec.clone();
            match self.change_meta(MetaOperation::DeclareTransient { name, spec, group, connection }).await {
                // This also covers a retry after a missed outcome, which finds the queue from the first attempt.
                MetaOutcome::Queue { group: declared, .. } if declared == group => return (group, true),
                MetaOutcome::Queue { group: other, .. } => {
                    self.inner.close_transient(group, false);
                    return (other, false);
                }
                _ => {}
            }
        }
    }

    /// Deletes the exclusive queues of a closed connection, and waits until their names can be reused.
    pub(crate) async fn end_exclusive(&self, connection: u64) {
        if self.inner.end_exclusive(connection) {
            self.change_meta(MetaOperation::Barrier).await;
        }
    }

    /// Closes a client channel. Every queue that it used requeues the channel's unacked messages.
    pub fn close_channel(&self, channel: u64) {
        let groups = self.inner.channels.borrow_mut().close(channel);
        for group in groups {
            planted!(
                self.platform(),
                self.submit(group, Operation::CloseChannel { channel }),
                CloseForgetsHeld => continue,
                CloseWithoutLeader if !self.has_leader(group) => continue
            );
        }
    }

    /// Whether this node knows of a leader of the group.
    pub fn has_leader(&self, group: GroupId) -> bool {
        self.leader(group).is_some()
    }

    /// The group's leader as far as this node knows.
    pub fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.inner.leaders.borrow().get(&group).copied()
    }

    /// Returns whether the local replica of the queue has no ready messages. The replica may be stale.
    #[cfg(feature = "planted-bugs")]
    pub(crate) fn looks_empty(&self, group: GroupId) -> bool {
        self.inner.queues.borrow().get(&group).is_some_and(|queue| queue.state.ready_count() == 0)
    }

    /// Bytes submitted to the queue by this node and not yet applied here.
    pub(crate) fn backlog_bytes(&self, group: GroupId) -> usize {
        if let Some(session) = self.inner.transient.borrow().session_of(group) {
            return self.inner.mailbox.borrow().bytes_to(session);
        }
        self.inner.queues.borrow().get(&group).map_or(0, |queue| queue.pending.bytes())
    }

    /// Waits until the operation that [`Cluster::submit`] numbered `sequence` is applied locally, or the queue is
    /// deleted. Cancel-safe.
    pub(crate) async fn applied(&self, group: GroupId, sequence: u64) {
        let waits = || {
            let pending = |queue: &Queue| !queue.pending.has_applied(sequence);
            self.inner.queues.borrow().get(&group).is_some_and(pending)
                || self.inner.transient.borrow().awaits(group, sequence)
        };
        while waits() {
            self.inner.applied.notified().await;
        }
    }

    /// Waits until no more than `bytes` are submitted to the queue and not yet applied here. Cancel-safe.
    pub(crate) async fn backlog_below(&self, group: GroupId, bytes: usize) {
        while self.backlog_bytes(group) > bytes && !self.is_unreachable(group) {
            self.inner.applied.notified().await;
        }
    }

    /// Returns the interface through which the replication driver accesses this node's state machines.
    pub(crate) fn host(&self) -> Rc<ClusterHost<P>> {
        Rc::new(ClusterHost::new(Rc::clone(&self.inner)))
    }
}

impl<P: Platform> Inner<P> {
    /// Asks the driver to propose pending operations, unless a request is already queued.
    fn flush(&self) {
        if !self.flushing.replace(true) {
            self.driver.flush();
        }
    }

    /// Resends all operations submitted to the group and not yet applied.
    fn propose_again(&self, group: GroupId) {
        planted!(self.platform, {}, NoResend => return);
        if group == GroupId::META {
            self.meta.borrow_mut().pending.rewind();
        } else if let Some(queue) = self.queues.borrow_mut().get_mut(&group) {
            planted!(
                self.platform,
                {},
                ResendRenumbered => queue.pending.renumber(),
                ConfirmLostWithLeader => queue.suppress_proposed_confirms(),
                FirstBatchLost if queue.pending.is_first_batch_in_flight() => return
            );
            queue.pending.rewind();
        }
        self.flush();
    }

    /// Proposes this node's disk id as the cluster id, if none is set. Called by the metadata leader. The first
    /// committed proposal wins.
    fn propose_cluster_id(&self) {
        let mut meta = self.meta.borrow_mut();
        let named = meta.pending.contains(|operation| matches!(operation, MetaOperation::Name { .. }));
        if meta.state.cluster().is_none() && !named {
            let cluster = self.links.disk().0;
            meta.pending.push(MetaOperation::Name { cluster }, OPERATION_BYTES);
        }
    }

    fn leads(&self, group: GroupId) -> bool {
        self.leaders.borrow().get(&group) == Some(&self.session.node)
    }
}

/// The estimated size of an operation without its payload, in bytes.
const OPERATION_BYTES: usize = 64;

fn bytes_of(operation: &Operation) -> usize {
    OPERATION_BYTES
        + match operation {
            Operation::Publish { message, .. } | Operation::PublishOn { message, .. } => {
                message.body.len() + message.properties.len() + message.exchange.len() + message.routing_key.len()
            }
            Operation::Settle { messages, .. } | Operation::Bury { messages } => 8 * messages.len(),
            _ => 0,
        }
}

/// The channel that waits for the operation's outcome.
fn channel_of(operation: &Operation) -> Option<u64> {
    match operation {
        Operation::Publish { channel, .. }
        | Operation::PublishOn { channel, .. }
        | Operation::AttachAlone { channel, .. }
        | Operation::Limit { channel, .. }
        | Operation::Hold { channel, .. }
        | Operation::Attach { channel, .. }
        | Operation::AttachFirst { channel, .. }
        | Operation::Cancel { channel, .. }
        | Operation::Get { channel, .. }
        | Operation::Settle { channel, .. }
        | Operation::CloseChannel { channel }
        | Operation::Purge { channel }
        | Operation::Count { channel }
        | Operation::Delete { channel, .. } => Some(*channel),
        Operation::Start
        | Operation::Begin
        | Operation::NodeLost { .. }
        | Operation::GiveUp { .. }
        | Operation::Tick
        | Operation::Rule { .. }
        | Operation::Bury { .. } => None,
    }
}
