//! Property test: the checkers never report a violation for a correct queue, despite delays, reordering and lost
//! channels.
//!
//! The model is one queue that processes each request immediately. Each client has a FIFO link in each direction with
//! arbitrary delay. Losing a channel discards the frames in flight. The queue can also requeue a channel's unacked
//! messages without notifying the client, as when it declares a node dead. Replication is not modelled.

use std::collections::{BTreeMap, VecDeque};

use ferret_record::InvariantVerdict;
use proptest::prelude::*;
use warren_platform::Observation;

use super::*;

const PREFETCH: usize = 3;

enum ToBroker {
    Publish(MessageId),
    Settle(u64, Settle),
    Get,
}

enum ToClient {
    Confirm(MessageId),
    Deliver(Delivery),
    Got(Option<Delivery>),
}

#[derive(Default)]
struct Link {
    up: VecDeque<ToBroker>,
    down: VecDeque<ToClient>,
    /// The queue's view of unacked deliveries: delivery tag to message number.
    held: BTreeMap<u64, u64>,
    /// Tags that count against the prefetch: consumer deliveries that the client has not settled, including revoked
    /// ones.
    credit_used: Vec<u64>,
    /// The client's view of its unsettled delivery tags.
    unsettled: Vec<u64>,
    get_pending: bool,
    consumes: bool,
    tag: u64,
}

struct Model {
    story: Story,
    links: BTreeMap<ChannelId, Link>,
    client_of: BTreeMap<u32, ChannelId>,
    /// Ready messages by number, each with its requeue count.
    ready: BTreeMap<u64, (MessageId, u32)>,
    counts: BTreeMap<u64, u32>,
    /// Deliveries that are assigned to a channel but not yet sent by its node.
    unsent: BTreeMap<ChannelId, Vec<Observation>>,
    entry: u64,
    messages: BTreeMap<u64, MessageId>,
    number: u64,
    sequence: u64,
    channels: u32,
}

impl Model {
    fn new() -> Self {
        let mut model = Self {
            story: story(),
            links: BTreeMap::new(),
            client_of: (0..4).map(|client| (client, ChannelId(client))).collect(),
            ready: BTreeMap::new(),
            counts: BTreeMap::new(),
            unsent: BTreeMap::new(),
            entry: 0,
            messages: BTreeMap::new(),
            number: 0,
            sequence: 0,
            channels: 4,
        };
        model.links = (0..4).map(|channel| (ChannelId(channel), Link::default())).collect();
        model.subscribe(CON);
        model
    }

    fn event(&mut self, kind: EventKind) {
        let story = std::mem::replace(&mut self.story, Story { tags: BTreeMap::new(), ..story() });
        self.story = story.event(kind);
    }

    fn observe(&mut self, observation: Observation) {
        self.event(EventKind::Observed { node: N1, observation });
    }

    fn subscribe(&mut self, channel: ChannelId) {
        self.event(EventKind::Subscribe { channel, queue: ORDERS, prefetch: PREFETCH as u16, no_ack: false });
        self.link(channel).consumes = true;
        let channel = channel.0.into();
        let prefetch = Some(PREFETCH as u32);
        self.observe(Observation::ConsumerAttached { group: GROUP, owner: N1, channel, consumer: 1, prefetch });
        self.applied();
    }

    fn link(&mut self, channel: ChannelId) -> &mut Link {
        self.links.entry(channel).or_default()
    }

    fn act(&mut self, action: u8, client: u32, pick: u8) {
        let channel = self.client_of[&client];
        match action {
            0..=2 => {
                let publisher = client % 2;
                let channel = self.client_of[&publisher];
                self.sequence += 1;
                let message = MessageId { publisher: ClientId(publisher), sequence: self.sequence, attempt: 1 };
                self.event(EventKind::Publish { message, queue: ORDERS, channel });
                self.link(channel).up.push_back(ToBroker::Publish(message));
            }
            3..=6 => self.handle_request(channel),
            7..=10 => self.receive(channel),
            11..=12 => self.settle(channel, pick),
            13 if client >= 2 && !self.link(channel).get_pending => self.send_get(channel),
            14 if client >= 2 && pick < 64 => self.reconnect(client, pick.is_multiple_of(2)),
            15 if client >= 2 && pick < 32 => {
                // A node is declared dead only during a fault, so record one.
                self.event(EventKind::FaultBegan { fault: 0 });
                self.requeue_unacked(channel);
                self.observe(Observation::Revoked { group: GROUP, owner: N1, channel: channel.0.into() });
                self.dispatch();
                self.applied();
            }
            _ => {}
        }
    }

    fn send_get(&mut self, channel: ChannelId) {
        self.event(EventKind::Get { channel, queue: ORDERS, no_ack: false });
        let link = self.link(channel);
        link.get_pending = true;
        link.up.push_back(ToBroker::Get);
    }

    /// Processes the next client request from `channel`.
    fn handle_request(&mut self, channel: ChannelId) {
        match self.link(channel).up.pop_front() {
            Some(ToBroker::Publish(message)) => {
                self.number += 1;
                self.messages.insert(self.number, message);
                self.ready.insert(self.number, (message, 0));
                self.observe(enqueued(self.number));
                self.link(channel).down.push_back(ToClient::Confirm(message));
            }
            Some(ToBroker::Settle(tag, settle)) => {
                self.link(channel).credit_used.retain(|used| *used != tag);
                if let Some(number) = self.link(channel).held.remove(&tag) {
                    if matches!(settle, Settle::Ack { .. }) {
                        self.observe(Observation::Settled { group: GROUP, message: number });
                    } else {
                        self.requeue(number);
                    }
                }
            }
            Some(ToBroker::Get) => {
                let delivery = self.assign_next(channel, None);
                self.link(channel).down.push_back(ToClient::Got(delivery));
            }
            None => {}
        }
        self.dispatch();
        self.applied();
    }

    /// Ends the current log entry. The deliveries that it assigned may be sent later.
    fn applied(&mut self) {
        self.entry += 1;
        let entry = self.entry;
        self.observe(applied(entry, 1, entry, entry));
    }

    fn requeue(&mut self, number: u64) {
        let count = self.counts.entry(number).or_insert(0);
        *count += 1;
        self.ready.insert(number, (self.messages[&number], *count));
        self.observe(Observation::Requeued { group: GROUP, message: number });
    }

    /// Assigns the first ready message to `channel`. `through` is the consumer id, or `None` for a get.
    fn assign_next(&mut self, channel: ChannelId, through: Option<u64>) -> Option<Delivery> {
        let (number, (message, count)) = self.ready.pop_first()?;
        self.observe(assigned(number, channel.0.into(), through, count));
        let link = self.link(channel);
        link.tag += 1;
        link.held.insert(link.tag, number);
        let tag = link.tag;
        self.unsent.entry(channel).or_default().push(delivered(number, channel.0.into(), count, tag));
        Some(Delivery {
            message: Some(message),
            redelivered: count > 0,
            delivery_count: (count > 0).then_some(count),
            tag,
        })
    }

    fn dispatch(&mut self) {
        while !self.ready.is_empty() {
            let free = self.links.iter().find(|(_, link)| link.consumes && link.credit_used.len() < PREFETCH);
            let Some(channel) = free.map(|(channel, _)| *channel) else { return };
            let Some(delivery) = self.assign_next(channel, Some(1)) else { return };
            let link = self.link(channel);
            link.credit_used.push(delivery.tag);
            link.down.push_back(ToClient::Deliver(delivery));
        }
    }

    /// Passes the next broker frame on `channel` to the client.
    fn receive(&mut self, channel: ChannelId) {
        let queue = ORDERS;
        if matches!(self.link(channel).down.front(), Some(ToClient::Deliver(_) | ToClient::Got(Some(_)))) {
            let sent = self.unsent.get_mut(&channel).map(|unsent| unsent.remove(0));
            sent.into_iter().for_each(|sent| self.observe(sent));
        }
        let (kind, tag) = match self.link(channel).down.pop_front() {
            Some(ToClient::Confirm(message)) => {
                (EventKind::PublishOutcome { message, outcome: PublishOutcome::Confirmed }, None)
            }
            Some(ToClient::Deliver(delivery)) => (EventKind::Deliver { channel, queue, delivery }, Some(delivery.tag)),
            Some(ToClient::Got(delivery)) => {
                self.link(channel).get_pending = false;
                (EventKind::GetReply { channel, queue, delivery }, delivery.map(|delivery| delivery.tag))
            }
            None => return,
        };
        self.link(channel).unsettled.extend(tag);
        self.event(kind);
    }

    fn settle(&mut self, channel: ChannelId, pick: u8) {
        let link = self.link(channel);
        if link.unsettled.is_empty() {
            return;
        }
        let tag = link.unsettled.remove(usize::from(pick) % link.unsettled.len());
        let settle = match pick % 3 {
            0 => Settle::Nack { requeue: true, multiple: false },
            _ => Settle::Ack { multiple: false },
        };
        link.up.push_back(ToBroker::Settle(tag, settle));
        self.event(EventKind::Settle { channel, tag, settle });
    }

    fn requeue_unacked(&mut self, channel: ChannelId) {
        let held = std::mem::take(&mut self.link(channel).held);
        held.into_values().for_each(|number| self.requeue(number));
    }

    /// Drops the client's channel with all frames in flight, then opens a new channel.
    fn reconnect(&mut self, client: u32, consumes: bool) {
        let channel = self.client_of[&client];
        if self.links.get(&channel).is_some_and(|link| link.consumes) {
            let number = channel.0.into();
            self.observe(Observation::ConsumerDetached { group: GROUP, owner: N1, channel: number, consumer: 1 });
        }
        self.requeue_unacked(channel);
        self.links.remove(&channel);
        self.unsent.remove(&channel);
        self.event(EventKind::ChannelLost { channel, reason: "the client crashed".to_owned() });
        let again = ChannelId(self.channels);
        self.channels += 1;
        self.client_of.insert(client, again);
        let name = format!("{}:1", self.story.history.clients[client as usize]);
        self.observe(Observation::ChannelOpened { channel: again.0.into(), client: name });
        self.event(EventKind::ChannelOpened {
            client: ClientId(client),
            channel: again,
            node: N1,
            connection: ferret_events::Connection::New,
        });
        if consumes {
            self.subscribe(again);
        }
        self.dispatch();
        self.applied();
    }

    fn drain(&mut self) {
        for channel in [ChannelId(0), ChannelId(1)] {
            while !self.link(channel).up.is_empty() || !self.link(channel).down.is_empty() {
                self.handle_request(channel);
                self.receive(channel);
            }
        }
        self.reconnect(2, false);
        self.reconnect(3, false);
        let drain = self.client_of[&2];
        loop {
            self.send_get(drain);
            self.handle_request(drain);
            self.receive(drain);
            if self.link(drain).held.is_empty() {
                break;
            }
            self.link(drain).unsettled.clear();
            let tag = self.link(drain).tag;
            let settle = Settle::Ack { multiple: false };
            self.link(drain).up.push_back(ToBroker::Settle(tag, settle));
            self.event(EventKind::Settle { channel: drain, tag, settle });
            self.handle_request(drain);
        }
        self.event(EventKind::DrainEnded { complete: true, reason: String::new() });
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_correct_queue_is_never_called_wrong(
        actions in proptest::collection::vec((0_u8..16, 0_u32..4, any::<u8>()), 0..250),
    ) {
        let mut model = Model::new();
        for (action, client, pick) in actions {
            model.act(action, client, pick);
        }
        model.drain();
        for result in check(&model.story.history, &CheckConfig::default(), &Invariant::ALL) {
            prop_assert!(result.verdict() != InvariantVerdict::Violated, "{}: {:?}", result.name, result.explanation);
            let decided = result.name == Invariant::Liveness.name() || result.verdict() != InvariantVerdict::Undecided;
            prop_assert!(decided, "{}: {:?}", result.name, result.explanation);
        }
    }
}
