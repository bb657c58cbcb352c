//! The history, indexed once for all checkers: the outcome of each publish, and which client received each message and
//! when.
//!
//! Points in time are positions in [`History::events`]. They are distinct and totally ordered, so no checker has to
//! handle ties. Times in seconds are only for display.

mod data_loss;
mod deletion;
mod operator;

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use ferret_events::{
    ChannelId, ClientId, Delivery, Event, EventKind, ExchangeId, History, MessageId, Nanos, NodeDown, PublishOutcome,
    QueueId, Victim,
};
use warren_platform::{GroupId, NodeId, Observation};

use crate::{
    analysis::{
        applied_log::AppliedLog,
        declined::{self, Decliner},
        fault_intervals::FaultIntervals,
        memo::Memo,
        queue_rules::discard_of,
        topology::Topology,
    },
    fates::Death,
};

/// A position in [`History::events`].
pub type Position = usize;

/// A publish with its outcome and its deliveries. A publish that can reach several queues has one `Attempt` per queue.
pub struct Attempt {
    pub id: MessageId,
    pub queue: QueueId,
    /// The exchange that the message was published to. `None` for the default exchange.
    pub(crate) exchange: Option<ExchangeId>,
    /// The AMQP `mandatory` flag: the broker returns the message if it is unroutable.
    pub(crate) mandatory: bool,
    /// Whether the publish can be routed to only one queue.
    pub(crate) single_target: bool,
    /// The per-message TTL and, in `delay`, the delay in a delayed exchange. Both are in milliseconds.
    pub(crate) ttl: Option<u64>,
    pub(crate) delay: Option<u64>,
    /// Whether the message can reach this queue only from another queue: as a dead letter, or through a shovel.
    pub via_dead_letter: bool,
    pub channel: ChannelId,
    pub published: Position,
    /// The outcome of the publish and its position. `None` if the history ends first.
    pub outcome: Option<(PublishOutcome, Position)>,
    /// Indices into [`Ledger::receipts`], in order of receipt.
    pub receipts: Vec<u32>,
}

impl Attempt {
    fn new(published: Position, id: MessageId, queue: QueueId, channel: ChannelId) -> Self {
        Self {
            id,
            queue,
            exchange: None,
            mandatory: true,
            single_target: true,
            ttl: None,
            delay: None,
            via_dead_letter: false,
            channel,
            published,
            outcome: None,
            receipts: Vec::new(),
        }
    }

    /// Returns the position of the publisher confirm. Returns `None` for a dead-letter copy, which the confirm does not
    /// cover.
    pub fn confirmed(&self) -> Option<Position> {
        match self.outcome {
            Some((PublishOutcome::Confirmed, at)) if !self.via_dead_letter => Some(at),
            _ => None,
        }
    }
}

/// A message received by a client, through `basic.deliver` or `basic.get-ok`.
pub struct Receipt {
    pub received: Position,
    pub channel: ChannelId,
    pub queue: QueueId,
    pub delivery: Delivery,
    /// Whether the message reached the queue by dead-lettering.
    pub(crate) dead_lettered: bool,
    /// The latest entry of its `x-death` header.
    pub(crate) death: Option<Death>,
    /// Whether the message passed through a delayed exchange, which forwards at least once and so may duplicate it.
    pub(crate) delayed: bool,
    /// Whether a shovel can have had the message, which can then be duplicated, reordered or flagged as redelivered.
    pub(crate) shovelled: bool,
    /// Index into [`Ledger::attempts`]. `None` if no message with this id was published.
    pub attempt: Option<u32>,
    /// A lower bound on the position at which the broker dispatched the message.
    ///
    /// The bound is the latest of the subscription (or get) and the publishes of all messages that this channel has
    /// received from this queue so far. This is valid because a channel receives a queue's messages in dispatch order.
    pub dispatched_after: Position,
}

impl Receipt {
    pub fn is_fresh(&self) -> bool {
        !self.delivery.redelivered
    }

    /// Returns whether the message was not dead-lettered, delayed or shovelled, and so must be enqueued only once.
    pub(crate) fn is_direct(&self) -> bool {
        !self.dead_lettered && !self.delayed && !self.shovelled
    }
}

pub struct Channel {
    pub(crate) client: ClientId,
    pub node: NodeId,
    pub(crate) opened: Position,
    pub lost: Option<Position>,
}

pub(crate) struct Subscription {
    pub(crate) at: Position,
    pub(crate) channel: ChannelId,
    pub(crate) queue: QueueId,
    pub(crate) no_ack: bool,
    /// `attached`, `cancelled` and `ended` are the positions at which the client received `consume-ok`, sent
    /// `basic.cancel`, and learned that the consumer had ended. They are recorded only in scenarios that change queues.
    pub(crate) attached: Option<Position>,
    pub(crate) cancelled: Option<Position>,
    pub(crate) ended: Option<Position>,
}

pub struct Get {
    pub sent: Position,
    pub(crate) channel: ChannelId,
    pub queue: QueueId,
    pub(crate) no_ack: bool,
    /// The position of the reply, and whether it was `get-empty`. `None` if no reply arrived.
    pub reply: Option<(Position, bool)>,
}

/// The result of the final drain.
pub(crate) enum Drain {
    Complete(Position),
    /// The drain did not complete, for the given reason.
    Failed(String),
}

pub struct FaultWindow {
    /// Index into [`History::faults`].
    pub fault: u32,
    pub(crate) began: Position,
    pub(crate) ended: Option<Position>,
    /// The nodes and clients that the fault may affect. Empty for operator actions and in histories that do not record
    /// targets.
    pub victims: Vec<Victim>,
}

/// An exit of a node's process, for any reason.
pub struct Crash {
    pub node: NodeId,
    pub at: Position,
    pub(crate) how: NodeDown,
}

/// A data loss that no broker could recover from.
#[derive(Clone)]
pub(crate) struct UnrecoverableLoss {
    /// The position of the loss. Violations before this position still count against the broker.
    pub(crate) at: Position,
    /// The group whose data is gone. A loss of [`GroupId::META`] affects the whole cluster.
    pub(crate) group: GroupId,
    pub(crate) reason: String,
}

pub struct Ledger<'h> {
    pub history: &'h History,
    /// Whether the run is still in progress, so that missing events may yet arrive.
    pub(crate) is_partial: bool,
    /// All publishes, in the order in which they were sent.
    pub attempts: Vec<Attempt>,
    /// For each message id, the index of its first copy in `attempts`.
    by_id: BTreeMap<MessageId, u32>,
    /// All messages that clients received, in order of receipt.
    pub receipts: Vec<Receipt>,
    pub channels: BTreeMap<ChannelId, Channel>,
    /// All `basic.consume` requests, in the order in which they were sent.
    pub(crate) subscriptions: Vec<Subscription>,
    /// All `basic.get` requests, in the order in which they were sent.
    pub gets: Vec<Get>,
    /// The faults that can explain a failure. Harmless ones are left out.
    pub faults: Vec<FaultWindow>,
    pub crashes: Vec<Crash>,
    pub(crate) healed: Option<Position>,
    pub(crate) drain_began: Option<Position>,
    /// The position at which the final drain started its last pass over the nodes.
    pub(crate) drain_round: Option<Position>,
    pub(crate) drain: Drain,
    pub groups: BTreeMap<GroupId, String>,
    /// Nodes that lost fsynced data.
    pub(crate) wiped: BTreeSet<NodeId>,
    /// The latest membership of each group: the log index at which it takes effect, then the voters and the learners.
    members: BTreeMap<GroupId, (u64, [Vec<NodeId>; 2])>,
    /// For each group, the nodes that have ever closed it.
    closed: BTreeMap<GroupId, BTreeSet<NodeId>>,
    /// Queues whose deletion is recorded in their log. `closed` is not sufficient, because a member that joined just
    /// before the deletion never opens the group.
    ended: BTreeSet<GroupId>,
    deleted: BTreeSet<GroupId>,
    /// The groups that each node has opened in its latest process.
    open: BTreeMap<NodeId, BTreeSet<GroupId>>,
    /// Replicas that lost fsynced data, whose process then exited, and that have not yet reported being restored.
    missing_data: BTreeSet<(NodeId, GroupId)>,
    /// The first time at which data loss left each group without an intact majority, in the order of those times.
    majority_losses: Vec<UnrecoverableLoss>,
    /// The initial voters of the metadata group.
    initial_voters: Vec<NodeId>,
    /// The positions at which an initial voter lost its disk while no other initial voter had its data. The nodes may
    /// then bootstrap a new cluster.
    pub(crate) initial_voters_lost: Vec<Position>,
    /// The positions of all events except broker-internal observations. In a busy run, that is about one event in
    /// seven.
    external: Vec<Position>,
    pub(super) memo: Memo,
    applied_log: OnceCell<AppliedLog<'h>>,
    fault_intervals: OnceCell<FaultIntervals>,
    declined: OnceCell<BTreeMap<usize, Decliner>>,
    pub(crate) topology: Topology,
}

impl<'h> Ledger<'h> {
    pub fn new(history: &'h History) -> Self {
        let mut ledger = Self {
            history,
            is_partial: false,
            attempts: Vec::new(),
            by_id: BTreeMap::new(),
            receipts: Vec::new(),
            channels: BTreeMap::new(),
            subscriptions: Vec::new(),
            gets: Vec::new(),
            faults: Vec::new(),
            crashes: Vec::new(),
            healed: None,
            drain_began: None,
            drain_round: None,
            drain: Drain::Failed("the history ends before the final drain finished".to_owned()),
            groups: BTreeMap::new(),
            wiped: BTreeSet::new(),
            members: BTreeMap::new(),
            closed: BTreeMap::new(),
            ended: BTreeSet::new(),
            deleted: BTreeSet::new(),
            open: BTreeMap::new(),
            missing_data: BTreeSet::new(),
            majority_losses: Vec::new(),
            initial_voters: history.nodes.clone(),
            initial_voters_lost: Vec::new(),
            external: Vec::new(),
            memo: Memo::default(),
            applied_log: OnceCell::new(),
            fault_intervals: OnceCell::new(),
            declined: OnceCell::new(),
            topology: Topology::new(history),
        };
        // Index publishes first, to distinguish a message that was never published from one delivered before its
        // publish.
        let mut routed = None;
        for (at, event) in history.events.iter().enumerate() {
            match event.kind {
                EventKind::Routed { message, exchange, mandatory } => routed = Some((message, exchange, mandatory)),
                EventKind::Publish { message, queue, channel } => {
                    let own = routed.take().filter(|(of, ..)| *of == message);
                    let (exchange, mandatory) =
                        own.map_or((None, true), |(_, exchange, mandatory)| (exchange, mandatory));
                    let publish = Attempt { exchange, mandatory, ..Attempt::new(at, message, queue, channel) };
                    ledger.index_publish(publish);
                }
                EventKind::Observed { .. } => continue,
                _ => {}
            }
            ledger.external.push(at);
        }
        let mut pass = IndexPass::default();
        for (at, event) in history.events.iter().enumerate() {
            ledger.index_open_groups(&event.kind);
            ledger.index_event(at, &event.kind, &mut pass);
        }
        ledger
    }

    /// Indexes the history of a run that is still in progress.
    pub(crate) fn new_partial(history: &'h History) -> Self {
        Self { is_partial: true, ..Self::new(history) }
    }

    /// Returns whether `at` is in the prefix of the history from which events may have been pruned. That prefix was
    /// checked before it was pruned.
    pub(crate) fn in_pruned_prefix(&self, at: Position) -> bool {
        at < self.history.forgotten.gaps_end
    }

    fn index_publish(&mut self, publish: Attempt) {
        let first = self.attempts.len();
        self.by_id.entry(publish.id).or_insert(first as u32);
        let Attempt { id, channel, published, exchange, mandatory, queue, .. } = publish;
        let queues = match exchange {
            Some(exchange) => self.topology.reachable_queues(exchange, queue, id.publisher),
            None => vec![queue],
        };
        let single_target = queues.len() == 1;
        let (ttl, delay) =
            self.topology.publishing(id.publisher).map_or((None, None), |options| (options.ttl_ms, options.delay_ms));
        let copy = |queue| {
            let attempt = Attempt::new(published, id, queue, channel);
            Attempt { exchange, mandatory, single_target, ttl, delay, ..attempt }
        };
        self.attempts.extend(queues.iter().copied().map(copy));
        for queue in self.indirect_targets(&queues) {
            if !queues.contains(&queue) {
                self.attempts.push(Attempt { via_dead_letter: true, ..copy(queue) });
            }
        }
    }

    /// Returns the copy of a publish that belongs to `queue`.
    pub(crate) fn copy_in(&self, id: MessageId, queue: QueueId) -> Option<&Attempt> {
        self.attempts[self.copies(id)].iter().find(|copy| copy.queue == queue)
    }

    /// Returns the range of `attempts` that holds the per-queue copies of one publish.
    fn copies(&self, id: MessageId) -> std::ops::Range<usize> {
        let Some(&first) = self.by_id.get(&id) else { return 0..0 };
        let first = first as usize;
        let published = self.attempts[first].published;
        let copies = self.attempts[first..].iter().take_while(|copy| copy.published == published).count();
        first..first + copies
    }

    fn index_event(&mut self, at: Position, kind: &EventKind, pass: &mut IndexPass) {
        match kind {
            EventKind::ChannelOpened { client, channel, node, .. } => {
                self.channels.insert(*channel, Channel { client: *client, node: *node, opened: at, lost: None });
            }
            EventKind::ChannelLost { channel, .. } => {
                if let Some(channel) = self.channels.get_mut(channel) {
                    channel.lost.get_or_insert(at);
                }
            }
            EventKind::Unowed { message } => {
                for index in self.copies(*message) {
                    self.attempts[index].outcome.get_or_insert((PublishOutcome::Unknown, at));
                }
            }
            EventKind::PublishOutcome { message, outcome } => {
                for index in self.copies(*message) {
                    self.attempts[index].outcome.get_or_insert((*outcome, at));
                }
            }
            &EventKind::Subscribe { channel, queue, no_ack, .. } => {
                pass.dispatch_bounds.entry((channel, queue)).or_insert(at);
                let attached = None;
                let cancelled = None;
                let ended = None;
                self.subscriptions.push(Subscription { at, channel, queue, no_ack, attached, cancelled, ended });
            }
            &EventKind::Subscribed { channel, queue } => {
                if let Some(subscription) = self.subscription(channel, queue) {
                    subscription.attached = Some(at);
                }
            }
            &EventKind::Cancel { channel, queue } => {
                if let Some(subscription) = self.subscription(channel, queue) {
                    subscription.cancelled = Some(at);
                }
            }
            &EventKind::Unsubscribed { channel, queue } => {
                if let Some(subscription) = self.subscription(channel, queue) {
                    subscription.ended = Some(at);
                }
            }
            EventKind::Deliver { channel, queue, delivery } => {
                self.index_receipt(at, *channel, *queue, *delivery, 0, pass)
            }
            &EventKind::Get { channel, queue, no_ack } => {
                pass.gets.insert(channel, self.gets.len());
                self.gets.push(Get { sent: at, channel, queue, no_ack, reply: None });
            }
            EventKind::GetReply { channel, queue, delivery } => {
                let mut sent = 0;
                if let Some(get) = pass.gets.remove(channel) {
                    let get = &mut self.gets[get];
                    get.reply = Some((at, delivery.is_none()));
                    sent = get.sent;
                }
                if let Some(delivery) = delivery {
                    self.index_receipt(at, *channel, *queue, *delivery, sent, pass);
                }
            }
            _ if self.history.conditions.is_of_harmless_fault(kind) => {}
            &EventKind::FaultBegan { fault } => {
                pass.faults.insert(fault, self.faults.len());
                self.faults.push(FaultWindow { fault, began: at, ended: None, victims: Vec::new() });
            }
            EventKind::FaultHits { fault, victim } => {
                if let Some(window) = pass.faults.get(fault) {
                    self.faults[*window].victims.push(*victim);
                }
            }
            EventKind::FaultEnded { fault } => {
                if let Some(window) = pass.faults.remove(fault) {
                    self.faults[window].ended = Some(at);
                }
            }
            &EventKind::NodeUp { node } => drop(pass.down.remove(&node)),
            &EventKind::NodeDown { node, how: options } => {
                self.crashes.push(Crash { node, at, how: options });
                pass.down.insert(node);
                if pass.damaged.remove(&node) {
                    self.record_data_loss(node, at);
                }
            }
            &EventKind::SyncedDataLost { node } => {
                self.wiped.insert(node);
                // Disk damage counts as data loss only after the process exits, because the data is still in memory.
                if pass.down.contains(&node) {
                    self.record_data_loss(node, at);
                } else {
                    pass.damaged.insert(node);
                }
            }
            EventKind::Observed { node, observation: Observation::Whole { group, .. } } => {
                self.missing_data.remove(&(*node, *group));
            }
            &EventKind::CameDead { channel, from, reason, count } => {
                if let Some(latest) = self.receipts.iter_mut().rfind(|receipt| receipt.channel == channel) {
                    latest.dead_lettered = true;
                    latest.death = Some(Death { queue: Some(from), reason: discard_of(reason), count: count.into() });
                }
            }
            EventKind::Healed => self.healed = Some(at),
            EventKind::DrainBegan => {
                self.drain_began.get_or_insert(at);
                self.drain_round = Some(at);
            }
            EventKind::DrainEnded { complete, reason } => {
                self.drain = if *complete { Drain::Complete(at) } else { Drain::Failed(reason.clone()) };
            }
            EventKind::Observed { observation: Observation::GroupOpened { group, queue }, .. } => {
                self.groups.insert(*group, queue.clone());
            }
            EventKind::Observed { observation: Observation::Members { group, index, voters, learners }, .. } => {
                if (*group, index.0) == (GroupId::META, 0) {
                    self.initial_voters = voters.to_vec();
                }
                let newest = self.members.get(group).is_none_or(|(known, _)| *known < index.0);
                if newest {
                    self.members.insert(*group, (index.0, [voters.to_vec(), learners.to_vec()]));
                }
            }
            EventKind::Observed { observation: Observation::QueueEnded { group }, .. } => {
                self.ended.insert(*group);
            }
            EventKind::Observed { observation: Observation::GroupClosed { .. }, .. } if self.closes_only_removed() => {}
            EventKind::Observed { node, observation: Observation::GroupClosed { group } } => {
                let closed = self.closed.entry(*group).or_default();
                closed.insert(*node);
                let alone = self.members.get(group).is_some_and(|(_, members)| members.iter().flatten().count() < 2);
                let is_deleted = alone || closed.len() > 1 || self.ended.contains(group);
                if is_deleted {
                    self.deleted.insert(*group);
                    self.members.remove(group);
                }
            }
            _ => {}
        }
    }

    /// Returns the channel's latest subscription to the queue.
    fn subscription(&mut self, channel: ChannelId, queue: QueueId) -> Option<&mut Subscription> {
        self.subscriptions.iter_mut().rfind(|known| known.channel == channel && known.queue == queue)
    }

    /// Returns whether `node` is in the last reported membership of the group. Returns `true` if none was reported.
    pub(crate) fn is_member(&self, node: NodeId, group: GroupId) -> bool {
        self.members.get(&group).is_none_or(|(_, members)| members.iter().flatten().any(|member| *member == node))
    }

    fn index_receipt(
        &mut self,
        at: Position,
        channel: ChannelId,
        queue: QueueId,
        delivery: Delivery,
        requested: Position,
        pass: &mut IndexPass,
    ) {
        let attempt = delivery.message.and_then(|id| {
            let mut copies = self.copies(id);
            let first = copies.clone().next();
            copies.find(|copy| self.attempts[*copy].queue == queue).or(first).map(|index| index as u32)
        });
        let published = attempt.map_or(0, |index| self.attempts[index as usize].published);
        let floor = pass.dispatch_bounds.entry((channel, queue)).or_insert(0);
        // Ignore a publish that comes after the receipt, so that the bound stays before the receipt. `no-phantom`
        // reports that case.
        *floor = (*floor).max(requested).max(if published < at { published } else { 0 });
        let dispatched_after = *floor;
        if let Some(index) = attempt {
            self.attempts[index as usize].receipts.push(self.receipts.len() as u32);
        }
        self.receipts.push(Receipt {
            received: at,
            channel,
            queue,
            delivery,
            dead_lettered: false,
            death: None,
            delayed: attempt.is_some_and(|index| self.attempts[index as usize].delay.is_some()),
            shovelled: attempt.is_some_and(|index| self.may_be_shovelled(&self.attempts[index as usize], at)),
            attempt,
            dispatched_after,
        });
    }

    /// Returns the applied log of every queue, deduplicated across replicas. Computed on first use.
    pub fn applied_log(&self) -> &AppliedLog<'h> {
        self.applied_log.get_or_init(|| AppliedLog::new(self))
    }

    /// Returns the receipts of messages that a channel had earlier declined because its shared prefetch was full.
    pub(crate) fn declined(&self) -> &BTreeMap<usize, Decliner> {
        self.declined.get_or_init(|| declined::declined_receipts(self))
    }

    /// Returns the intervals in which faults affected each node and client. Computed on first use.
    pub(crate) fn fault_intervals(&self) -> &FaultIntervals {
        self.fault_intervals.get_or_init(|| FaultIntervals::new(self.history, self.is_partial))
    }

    /// Returns the time of the event at `at`.
    pub fn time(&self, at: Position) -> Nanos {
        self.history.events[at].at
    }

    /// Returns the time of the last event.
    pub(crate) fn end(&self) -> Nanos {
        self.history.events.last().map_or(Nanos(0), |event| event.at)
    }

    pub fn receipts_of<'a>(&'a self, attempt: &'a Attempt) -> impl Iterator<Item = &'a Receipt> {
        attempt.receipts.iter().map(|&index| &self.receipts[index as usize])
    }

    /// Returns all broker-internal observations with their positions and nodes.
    pub fn observations(&self) -> impl Iterator<Item = (Position, NodeId, &'h Observation)> {
        self.history.events.iter().enumerate().filter_map(|(at, event)| match &event.kind {
            EventKind::Observed { node, observation } => Some((at, *node, observation)),
            _ => None,
        })
    }

    /// Returns all events with their positions, except those of harmless faults.
    pub(crate) fn events_without_harmless_faults(&self) -> impl Iterator<Item = (Position, &'h Event)> {
        let History { events, conditions, .. } = self.history;
        events.iter().enumerate().filter(|(_, event)| !conditions.is_of_harmless_fault(&event.kind))
    }

    /// Returns the client, fault and run events with their positions, skipping broker-internal observations.
    pub(crate) fn external_events(&self) -> impl Iterator<Item = (Position, &'h Event)> {
        self.external.iter().map(|&at| (at, &self.history.events[at]))
    }

    /// Returns the members of the cluster at the end of the history.
    pub(crate) fn cluster(&self) -> BTreeSet<NodeId> {
        match self.members.get(&GroupId::META) {
            Some((_, members)) => members.iter().flatten().copied().collect::<BTreeSet<_>>(),
            None => self.history.members().collect::<BTreeSet<_>>(),
        }
    }

    /// RabbitMQ's probe reports the close of a replica only if that was removed from a queue that still exists.
    pub(crate) fn closes_only_removed(&self) -> bool {
        matches!(self.history.conditions.broker, ferret_events::conditions::Broker::RabbitMq(_))
    }

    /// Returns the position of each member's last start: `None` if the node is down at the end, `Some(0)` if it was
    /// always up.
    pub(crate) fn running(&self) -> BTreeMap<NodeId, Option<Position>> {
        let mut running: BTreeMap<NodeId, Option<Position>> =
            self.history.nodes.iter().map(|&node| (node, Some(0))).collect();
        for (at, event) in self.external_events() {
            match event.kind {
                EventKind::NodeUp { node } => running.insert(node, Some(at)),
                EventKind::NodeDown { node, .. } => running.insert(node, None),
                _ => None,
            };
        }
        let members = self.cluster();
        running.retain(|node, _| members.contains(node));
        running
    }
}

/// Temporary state for the pass that indexes the history.
#[derive(Default)]
struct IndexPass {
    down: BTreeSet<NodeId>,
    /// Running nodes whose disks have lost fsynced data.
    damaged: BTreeSet<NodeId>,
    dispatch_bounds: BTreeMap<(ChannelId, QueueId), Position>,
    gets: BTreeMap<ChannelId, usize>,
    faults: BTreeMap<u32, usize>,
}
