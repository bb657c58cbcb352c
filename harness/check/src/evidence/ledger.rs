//! The history, indexed once for all checkers: what became of each publish, who saw each message, when.
//!
//! Points in time are positions in [`History::events`]: they are distinct and totally ordered, so no checker has to
//! reason about ties. Times in seconds are for the reader only.

mod lacking;

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use ferret_history::{
    ChannelId, ClientId, Delivery, Event, EventKind, ExchangeId, History, MessageId, Nanos, NodeDown, PublishOutcome,
    QueueId, Victim,
};
use warren_platform::{GroupId, NodeId, Observation};

use crate::evidence::{calm::Calm, letters, memo::Memo, tape::Tape, topology::Topology, unseen, unseen::Decliner};

/// A position in [`History::events`].
pub type Position = usize;

/// One publish and all that is known of it; of one through a fanout exchange, one copy for each queue that it may
/// reach.
pub struct Attempt {
    pub id: MessageId,
    pub queue: QueueId,
    /// `None`: the default exchange.
    pub(crate) exchange: Option<ExchangeId>,
    /// It comes back if no queue takes it.
    pub(crate) mandatory: bool,
    /// It can reach no other queue.
    pub(crate) alone: bool,
    /// How long it lives, and how long its exchange is to keep it first, in milliseconds.
    pub(crate) ttl: Option<u64>,
    pub(crate) delay: Option<u64>,
    /// It was not published to this queue, but may come from another one that has given it up.
    pub letter: bool,
    pub channel: ChannelId,
    pub published: Position,
    /// `None`: the history ends before any outcome.
    pub outcome: Option<(PublishOutcome, Position)>,
    /// Indices into [`Ledger::sightings`], in order of receipt.
    pub sightings: Vec<u32>,
}

impl Attempt {
    fn new(published: Position, id: MessageId, queue: QueueId, channel: ChannelId) -> Self {
        Self {
            id,
            queue,
            exchange: None,
            mandatory: true,
            alone: true,
            ttl: None,
            delay: None,
            letter: false,
            channel,
            published,
            outcome: None,
            sightings: Vec::new(),
        }
    }

    /// When the publisher was told that the message is safe. Nobody was promised a dead letter.
    pub fn confirmed(&self) -> Option<Position> {
        match self.outcome {
            Some((PublishOutcome::Confirmed, at)) if !self.letter => Some(at),
            _ => None,
        }
    }
}

/// One message received by a client: a delivery, or the answer to a get.
pub struct Sighting {
    pub received: Position,
    pub channel: ChannelId,
    pub queue: QueueId,
    pub delivery: Delivery,
    /// It came as a dead letter, and not by its publish.
    pub(crate) dead: bool,
    /// Its exchange had kept it for later: it arrives at least once, as a dead letter does.
    pub(crate) delayed: bool,
    /// Index into [`Ledger::attempts`]; `None` if nothing of that name was ever published.
    pub attempt: Option<u32>,
    /// The broker cannot have dispatched it before this: the consumer subscribed (or the get was sent) no earlier,
    /// and what the same channel received up to here from this queue was published no earlier. A channel receives
    /// what one queue dispatches to it in the order of dispatch.
    pub dispatched_after: Position,
}

impl Sighting {
    pub fn fresh(&self) -> bool {
        !self.delivery.redelivered
    }

    /// Whether it came straight from its publish, and so once.
    pub(crate) fn direct(&self) -> bool {
        !self.dead && !self.delayed
    }
}

pub struct Channel {
    pub(crate) client: ClientId,
    pub node: NodeId,
    pub lost: Option<Position>,
}

pub(crate) struct Subscription {
    pub(crate) at: Position,
    pub(crate) channel: ChannelId,
    pub(crate) queue: QueueId,
    pub(crate) no_ack: bool,
    /// When the client heard that it consumes, sent its cancel, and knew that nothing more would come; recorded only
    /// where the scenario changes queues.
    pub(crate) attached: Option<Position>,
    pub(crate) cancelled: Option<Position>,
    pub(crate) ended: Option<Position>,
}

pub struct Get {
    pub sent: Position,
    pub(crate) channel: ChannelId,
    pub queue: QueueId,
    pub(crate) no_ack: bool,
    /// When the answer came and whether it was "empty"; `None` if none ever came.
    pub reply: Option<(Position, bool)>,
}

/// How the final drain went.
pub(crate) enum Drain {
    Complete(Position),
    /// With the reason.
    Failed(String),
}

pub struct FaultWindow {
    /// Index into [`History::faults`].
    pub fault: u32,
    pub(crate) began: Position,
    pub(crate) ended: Option<Position>,
    /// Whom it may harm; of an operator's step, and of histories that do not tell, nobody.
    pub victims: Vec<Victim>,
}

/// One end of a node's process.
pub struct Crash {
    pub node: NodeId,
    pub at: Position,
    pub(crate) how: NodeDown,
}

/// A loss that no broker can make up for.
#[derive(Clone)]
pub(crate) struct BeyondRecovery {
    /// What was broken before this is nobody's fault but the broker's.
    pub(crate) at: Position,
    pub(crate) why: String,
}

pub struct Ledger<'h> {
    pub history: &'h History,
    /// More will happen: what is missing may still come.
    pub(crate) goes_on: bool,
    /// In order of publish.
    pub attempts: Vec<Attempt>,
    /// The first copy of each.
    by_id: BTreeMap<MessageId, u32>,
    /// In order of receipt.
    pub sightings: Vec<Sighting>,
    pub channels: BTreeMap<ChannelId, Channel>,
    /// In order of time.
    pub(crate) subscriptions: Vec<Subscription>,
    /// In order of sending.
    pub gets: Vec<Get>,
    pub faults: Vec<FaultWindow>,
    pub crashes: Vec<Crash>,
    pub(crate) healed: Option<Position>,
    /// When the drain last set out to go round all nodes.
    pub(crate) drain_round: Option<Position>,
    pub(crate) drain: Drain,
    pub groups: BTreeMap<GroupId, String>,
    /// Nodes that lost synced data.
    pub(crate) wiped: BTreeSet<NodeId>,
    /// The newest voters and learners of each group, and the index from which on they count.
    members: BTreeMap<GroupId, (u64, [Vec<NodeId>; 2])>,
    /// Who has closed a group, at any time.
    closed: BTreeMap<GroupId, BTreeSet<NodeId>>,
    /// Queues whose own logs say that they were deleted. A member that joined a moment before never opens their groups.
    ended: BTreeSet<GroupId>,
    deleted: BTreeSet<GroupId>,
    /// Nodes that ended and had lost synced data of a group, and have not said since that they are whole there.
    lacking: BTreeSet<(NodeId, GroupId)>,
    /// When a majority was first lost, and which.
    majority_lost: Option<BeyondRecovery>,
    /// The voters with which the metadata began.
    founders: Vec<NodeId>,
    /// Each time that one of them lost its disk while all others still lacked theirs. They may begin a new cluster.
    pub(crate) founders_lost: Vec<Position>,
    /// Positions of the events that are no observations: one in seven of a busy run's.
    outside: Vec<Position>,
    pub(super) memo: Memo,
    tape: OnceCell<Tape<'h>>,
    calm: OnceCell<Calm>,
    declined: OnceCell<BTreeMap<usize, Decliner>>,
    pub(crate) topology: Topology,
    /// Queues to which messages were published that expire by themselves or come later.
    pub(crate) by_time: BTreeSet<QueueId>,
}

impl<'h> Ledger<'h> {
    pub fn new(history: &'h History) -> Self {
        let mut ledger = Self {
            history,
            goes_on: false,
            attempts: Vec::new(),
            by_id: BTreeMap::new(),
            sightings: Vec::new(),
            channels: BTreeMap::new(),
            subscriptions: Vec::new(),
            gets: Vec::new(),
            faults: Vec::new(),
            crashes: Vec::new(),
            healed: None,
            drain_round: None,
            drain: Drain::Failed("the history ends before the final drain did".to_owned()),
            groups: BTreeMap::new(),
            wiped: BTreeSet::new(),
            members: BTreeMap::new(),
            closed: BTreeMap::new(),
            ended: BTreeSet::new(),
            deleted: BTreeSet::new(),
            lacking: BTreeSet::new(),
            majority_lost: None,
            founders: history.nodes.clone(),
            founders_lost: Vec::new(),
            outside: Vec::new(),
            memo: Memo::default(),
            tape: OnceCell::new(),
            calm: OnceCell::new(),
            declined: OnceCell::new(),
            topology: Topology::new(history),
            by_time: BTreeSet::new(),
        };
        // Publishes first: a phantom must be told from a message that was delivered before it was published.
        let mut routed = None;
        for (at, event) in history.events.iter().enumerate() {
            match event.kind {
                EventKind::Routed { message, exchange, mandatory } => routed = Some((message, exchange, mandatory)),
                EventKind::Publish { message, queue, channel } => {
                    let own = routed.take().filter(|(of, ..)| *of == message);
                    let (exchange, mandatory) =
                        own.map_or((None, true), |(_, exchange, mandatory)| (exchange, mandatory));
                    let publish = Attempt { exchange, mandatory, ..Attempt::new(at, message, queue, channel) };
                    ledger.publish(publish);
                }
                EventKind::Observed { .. } => continue,
                _ => {}
            }
            ledger.outside.push(at);
        }
        let mut pass = Pass::default();
        for (at, event) in history.events.iter().enumerate() {
            ledger.take(at, &event.kind, &mut pass);
        }
        ledger
    }

    /// Of a history that goes on.
    pub(crate) fn of_a_part(history: &'h History) -> Self {
        Self { goes_on: true, ..Self::new(history) }
    }

    /// Whether events around `at` may have been forgotten. All were judged before that.
    pub(crate) fn among_gaps(&self, at: Position) -> bool {
        at < self.history.forgotten.gaps_end
    }

    fn publish(&mut self, publish: Attempt) {
        let first = self.attempts.len();
        self.by_id.entry(publish.id).or_insert(first as u32);
        let Attempt { id, channel, published, exchange, mandatory, queue, .. } = publish;
        let queues = match exchange {
            Some(exchange) => self.topology.within_reach(exchange, queue, id.publisher),
            None => vec![queue],
        };
        let alone = queues.len() == 1;
        let (ttl, delay) =
            self.topology.publishing(id.publisher).map_or((None, None), |how| (how.ttl_ms, how.delay_ms));
        let copy = |queue| {
            let attempt = Attempt::new(published, id, queue, channel);
            Attempt { exchange, mandatory, alone, ttl, delay, ..attempt }
        };
        self.attempts.extend(queues.iter().copied().map(copy));
        if ttl.is_some() || delay.is_some() {
            self.by_time.extend(&queues);
        }
        for queue in letters::reached_from(self.history, &queues) {
            if !queues.contains(&queue) {
                self.attempts.push(Attempt { letter: true, ..copy(queue) });
            }
        }
    }

    /// Whether somebody has seen the message as a dead letter.
    pub(crate) fn came_dead(&self, attempt: &Attempt) -> bool {
        let mut copies = self.copies(attempt.id).map(|copy| &self.attempts[copy]);
        copies.any(|copy| self.sightings_of(copy).any(|sighting| sighting.dead))
    }

    /// The positions of all copies of one publish.
    fn copies(&self, id: MessageId) -> std::ops::Range<usize> {
        let Some(&first) = self.by_id.get(&id) else { return 0..0 };
        let first = first as usize;
        let published = self.attempts[first].published;
        let copies = self.attempts[first..].iter().take_while(|copy| copy.published == published).count();
        first..first + copies
    }

    fn take(&mut self, at: Position, kind: &EventKind, pass: &mut Pass) {
        match kind {
            EventKind::ChannelOpened { client, channel, node, .. } => {
                self.channels.insert(*channel, Channel { client: *client, node: *node, lost: None });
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
                pass.floors.entry((channel, queue)).or_insert(at);
                let (attached, cancelled, ended) = (None, None, None);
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
            EventKind::Deliver { channel, queue, delivery } => self.sighting(at, *channel, *queue, *delivery, 0, pass),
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
                    self.sighting(at, *channel, *queue, *delivery, sent, pass);
                }
            }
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
            &EventKind::NodeDown { node, how } => {
                self.crashes.push(Crash { node, at, how });
                pass.down.insert(node);
                if pass.damaged.remove(&node) {
                    self.loses(node, at);
                }
            }
            &EventKind::SyncedDataLost { node } => {
                self.wiped.insert(node);
                // A node that runs has it all in mind; what its disk has lost, it lacks once its process ends.
                if pass.down.contains(&node) {
                    self.loses(node, at);
                } else {
                    pass.damaged.insert(node);
                }
            }
            EventKind::Observed { node, observation: Observation::Whole { group, .. } } => {
                self.lacking.remove(&(*node, *group));
            }
            EventKind::CameDead { channel, .. } => {
                if let Some(latest) = self.sightings.iter_mut().rfind(|sighting| sighting.channel == *channel) {
                    latest.dead = true;
                }
            }
            EventKind::Healed => self.healed = Some(at),
            EventKind::DrainBegan => self.drain_round = Some(at),
            EventKind::DrainEnded { complete, reason } => {
                self.drain = if *complete { Drain::Complete(at) } else { Drain::Failed(reason.clone()) };
            }
            EventKind::Observed { observation: Observation::GroupOpened { group, queue }, .. } => {
                self.groups.insert(*group, queue.clone());
            }
            EventKind::Observed { observation: Observation::Members { group, index, voters, learners }, .. } => {
                if (*group, index.0) == (GroupId::META, 0) {
                    self.founders = voters.to_vec();
                }
                let newest = self.members.get(group).is_none_or(|(known, _)| *known < index.0);
                if newest {
                    self.members.insert(*group, (index.0, [voters.to_vec(), learners.to_vec()]));
                }
            }
            EventKind::Observed { observation: Observation::QueueEnded { group }, .. } => {
                self.ended.insert(*group);
            }
            EventKind::Observed { node, observation: Observation::GroupClosed { group } } => {
                let closed = self.closed.entry(*group).or_default();
                closed.insert(*node);
                let alone = self.members.get(group).is_some_and(|(_, members)| members.iter().flatten().count() < 2);
                if alone || closed.len() > 1 || self.ended.contains(group) {
                    self.deleted.insert(*group);
                    self.members.remove(group);
                }
            }
            _ => {}
        }
    }

    /// The channel's latest subscription to the queue.
    fn subscription(&mut self, channel: ChannelId, queue: QueueId) -> Option<&mut Subscription> {
        self.subscriptions.iter_mut().rfind(|known| known.channel == channel && known.queue == queue)
    }

    /// Whether the group's queue was deleted. Then every member closes the group, the one sooner, the other later; a
    /// single one has forgotten it.
    pub(crate) fn is_deleted(&self, group: GroupId) -> bool {
        self.deleted.contains(&group)
    }

    /// Whether `node` is a member of the group at the end, as far as anybody told.
    pub(crate) fn is_member(&self, node: NodeId, group: GroupId) -> bool {
        self.members.get(&group).is_none_or(|(_, members)| members.iter().flatten().any(|member| *member == node))
    }

    fn sighting(
        &mut self,
        at: Position,
        channel: ChannelId,
        queue: QueueId,
        delivery: Delivery,
        asked: Position,
        pass: &mut Pass,
    ) {
        let attempt = delivery.message.and_then(|id| {
            let mut copies = self.copies(id);
            let first = copies.clone().next();
            copies.find(|copy| self.attempts[*copy].queue == queue).or(first).map(|index| index as u32)
        });
        let published = attempt.map_or(0, |index| self.attempts[index as usize].published);
        let floor = pass.floors.entry((channel, queue)).or_insert(0);
        // A publish after the receipt is a phantom's matter; it must not push the bound past the receipt.
        *floor = (*floor).max(asked).max(if published < at { published } else { 0 });
        let dispatched_after = *floor;
        if let Some(index) = attempt {
            self.attempts[index as usize].sightings.push(self.sightings.len() as u32);
        }
        self.sightings.push(Sighting {
            received: at,
            channel,
            queue,
            delivery,
            dead: false,
            delayed: attempt.is_some_and(|index| self.attempts[index as usize].delay.is_some()),
            attempt,
            dispatched_after,
        });
    }

    /// The queues' logs, told once. Made when the first checker asks for it.
    pub fn tape(&self) -> &Tape<'h> {
        self.tape.get_or_init(|| Tape::new(self))
    }

    /// What clients received after others had had no room for it: see [`unseen`].
    pub(crate) fn declined(&self) -> &BTreeMap<usize, Decliner> {
        self.declined.get_or_init(|| unseen::declined(self))
    }

    /// When whom a fault may have harmed. Made when the first checker asks for it.
    pub(crate) fn calm(&self) -> &Calm {
        self.calm.get_or_init(|| Calm::new(self.history, self.goes_on))
    }

    /// When the event at `at` happened.
    pub fn time(&self, at: Position) -> Nanos {
        self.history.events[at].at
    }

    /// When the history ends.
    pub(crate) fn end(&self) -> Nanos {
        self.history.events.last().map_or(Nanos(0), |event| event.at)
    }

    pub fn sightings_of<'a>(&'a self, attempt: &'a Attempt) -> impl Iterator<Item = &'a Sighting> {
        attempt.sightings.iter().map(|&index| &self.sightings[index as usize])
    }

    /// All observations with their positions and nodes.
    pub fn observations(&self) -> impl Iterator<Item = (Position, NodeId, &'h Observation)> {
        self.history.events.iter().enumerate().filter_map(|(at, event)| match &event.kind {
            EventKind::Observed { node, observation } => Some((at, *node, observation)),
            _ => None,
        })
    }

    /// All events but observations, with their positions: what clients, faults and the run itself did.
    pub(crate) fn outside_events(&self) -> impl Iterator<Item = (Position, &'h Event)> {
        self.outside.iter().map(|&at| (at, &self.history.events[at]))
    }

    /// The cluster's members at the end.
    pub(crate) fn cluster(&self) -> BTreeSet<NodeId> {
        match self.members.get(&GroupId::META) {
            Some((_, members)) => members.iter().flatten().copied().collect(),
            None => self.history.nodes.iter().copied().collect(),
        }
    }

    /// The first event of each member's last run, if it runs at the end; `Some(0)` for a node that was always up.
    pub(crate) fn running(&self) -> BTreeMap<NodeId, Option<Position>> {
        let mut running: BTreeMap<NodeId, Option<Position>> =
            self.history.nodes.iter().map(|&node| (node, Some(0))).collect();
        for (at, event) in self.outside_events() {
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

/// What the indexing pass has to remember on its way.
#[derive(Default)]
struct Pass {
    down: BTreeSet<NodeId>,
    /// Nodes that run, and whose disks have lost what was synced there.
    damaged: BTreeSet<NodeId>,
    floors: BTreeMap<(ChannelId, QueueId), Position>,
    gets: BTreeMap<ChannelId, usize>,
    faults: BTreeMap<u32, usize>,
}
