//! Counters of client activity on a node, for metrics and rate charts.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
};

use crate::{connection_limits::ConnectionLimiter, queue::Delivery, routing::MetaState};

/// Identifies a counter. The unit is messages unless the name says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientCounter {
    Received,
    /// Messages received on channels in confirm mode.
    ReceivedConfirm,
    Confirmed,
    /// Message copies routed to queues.
    Routed,
    /// Unroutable messages dropped because `mandatory` was not set.
    Dropped,
    Returned,
    /// All deliveries, to consumers or by `basic.get`, in either ack mode.
    Delivered,
    ConsumedManualAck,
    ConsumedAutoAck,
    GetManualAck,
    GetAutoAck,
    /// `basic.get` calls that found the queue empty.
    GetEmpty,
    Redelivered,
    Acked,
    ChannelsOpened,
    QueuesDeclared,
}

const KINDS: usize = ClientCounter::QueuesDeclared as usize + 1;

/// One value for each [`ClientCounter`].
#[derive(Clone, Default)]
pub(crate) struct Counts([Cell<u64>; KINDS]);

impl Counts {
    pub(crate) fn get(&self, counter: ClientCounter) -> u64 {
        self.0[counter as usize].get()
    }
}

pub(crate) struct ClientCounters {
    node: Rc<Counts>,
    vhosts: RefCell<BTreeMap<String, Rc<Counts>>>,
    /// Counts the open channels that have published at least once.
    pub(super) publishers: ConnectionLimiter,
}

impl Default for ClientCounters {
    fn default() -> Self {
        Self { node: Rc::default(), vhosts: RefCell::default(), publishers: ConnectionLimiter::new(usize::MAX) }
    }
}

impl ClientCounters {
    /// Counts a new channel, and returns the counters that it adds to.
    pub(super) fn open_channel(&self, vhost: &str, meta: &MetaState) -> ChannelCounters {
        if !self.vhosts.borrow().contains_key(vhost) {
            self.forget_deleted_vhosts(meta);
        }
        let vhost = Rc::clone(self.vhosts.borrow_mut().entry(vhost.to_owned()).or_default());
        let counters = ChannelCounters([Rc::clone(&self.node), vhost]);
        counters.add(ClientCounter::ChannelsOpened, 1);
        counters
    }

    pub(crate) fn get(&self, counter: ClientCounter) -> u64 {
        self.node.get(counter)
    }

    /// Returns a copy of the counts of each existing virtual host that has had a client on this node.
    pub(crate) fn by_vhost(&self, meta: &MetaState) -> BTreeMap<String, Counts> {
        self.forget_deleted_vhosts(meta);
        self.vhosts
            .borrow()
            .iter()
            .map(|(vhost, counts)| (vhost.clone(), Counts::clone(counts)))
            .collect::<BTreeMap<_, _>>()
    }

    pub(crate) fn publishers(&self) -> u64 {
        self.publishers.taken() as u64
    }

    fn forget_deleted_vhosts(&self, meta: &MetaState) {
        self.vhosts.borrow_mut().retain(|vhost, _| meta.has_vhost(vhost));
    }
}

/// The counts of a channel's node and of its virtual host.
pub(super) struct ChannelCounters([Rc<Counts>; 2]);

impl ChannelCounters {
    pub(super) fn add(&self, counter: ClientCounter, amount: usize) {
        for counts in &self.0 {
            counts.0[counter as usize].update(|count| count + amount as u64);
        }
    }

    pub(super) fn add_delivery(&self, delivery: &Delivery, how: ClientCounter) {
        self.add(ClientCounter::Delivered, 1);
        self.add(how, 1);
        self.add(ClientCounter::Redelivered, usize::from(delivery.redelivered));
    }
}
