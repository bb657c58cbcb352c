//! The adapter between the proxy's recording and `ferret_check::fates`, which gives each publish its fates.

mod inferred;
mod model;
mod streams;
mod table;
mod traffic;

use std::collections::BTreeMap;

pub(crate) use ferret_check::fates::Discard;
use ferret_check::fates::{Bookkeeper, QueueIndexes, fate_of_publish};
pub use ferret_check::fates::{Entry, Loss, Outcome};
use ferret_events::{QueueId, operator::OperatorEffects, releases::Behavior};
use ferret_record::Fate;
use ferret_scenario::rabbitmq::RunningQueue;

use self::{inferred::InferredRoutes, model::RecordingModel};
use crate::ledger::{
    intervals::Disturbances,
    message::{Properties, milliseconds},
    recording::{Answer, Delivery, NEVER, Name, Publish, Recording, Settlement, Time},
    topology::{Exports, QueueRules, Route, Topology, Window},
};

/// The inputs of the ledger and the findings.
pub struct Evidence<'a> {
    pub recording: &'a Recording,
    pub topology: Topology<'a>,
    pub disturbances: &'a Disturbances,
    /// The proxy does not see these.
    pub operator: OperatorEffects,
    /// The queues that run with other settings than `topology` has, each with the difference.
    pub differences: BTreeMap<QueueId, String>,
}

pub struct Ledger<'a> {
    pub evidence: &'a Evidence<'a>,
    /// One account for each publish, in publish order.
    pub accounts: Vec<Account<'a>>,
}

/// One publish, with its deliveries and its outcome in each queue.
pub struct Account<'a> {
    pub index: usize,
    pub publish: &'a Publish,
    pub persistent: bool,
    pub message_id: Option<String>,
    /// The message's own TTL.
    pub expiration: Option<Time>,
    pub deliveries: Vec<&'a Delivery>,
    /// The outcome in each queue. Never empty. The entry of a dead letter follows the entry of its source queue.
    pub entries: Vec<Entry>,
    /// A repeated delivery without the `redelivered` flag.
    pub duplicate: Option<&'a Delivery>,
}

impl Account<'_> {
    pub(crate) fn find(&self, wanted: impl Fn(&Outcome) -> bool) -> Option<&Entry> {
        self.entries.iter().find(|entry| wanted(&entry.outcome))
    }

    /// Returns the deliveries from `queue` to the application, in order.
    pub(crate) fn consumed_from<'s>(
        &'s self,
        queue: QueueId,
        recording: &'s Recording,
    ) -> impl DoubleEndedIterator<Item = &'s Delivery> + Clone {
        let from_queue = self.deliveries.iter().copied().filter(move |delivery| delivery.queue == queue);
        from_queue.filter(|delivery| !recording.connection(delivery.channel).is_drain)
    }

    /// The fate under which the publish is counted.
    pub fn fate(&self) -> Fate {
        fate_of_publish(&self.entries)
    }
}

/// A publish with its properties and its route.
struct Routed<'a> {
    publish: &'a Publish,
    properties: Properties,
    route: Route,
    /// The earliest and latest time at which the message entered its queues.
    window: Window,
    /// How long a delayed exchange holds it.
    delay: Option<Time>,
}

impl<'a> Evidence<'a> {
    pub fn new(recording: &'a Recording, exports: &'a Exports, disturbances: &'a Disturbances) -> Self {
        Self {
            recording,
            topology: Topology::of(recording, exports, disturbances),
            disturbances,
            operator: OperatorEffects::default(),
            differences: BTreeMap::new(),
        }
    }

    /// Compares the rules of a queue with the settings that its node has reported `at`.
    pub fn compare_with_node(&mut self, running: &RunningQueue, at: Time) {
        let Some(queue) = self.recording.find_queue(&Name::new(&running.vhost, &running.name)) else { return };
        let rules = self.topology.rules(queue, at);
        // The other queues are in doubt already.
        if rules.known && !rules.policy_changed && rules.interim.is_empty() {
            self.differences.extend(running.difference(rules).map(|difference| (queue, difference)));
        }
    }

    /// Returns the time before which the queue does not deliver the message, if its header asks for one.
    pub(crate) fn delivery_time(&self, publish: &Publish, queue: QueueId) -> Option<Time> {
        if !self.recording.broker.has(Behavior::DeliveryTime) || !self.topology.rules(queue, publish.at).is_quorum() {
            return None;
        }
        let wanted = publish.delivery_time()?.saturating_sub(self.recording.epoch);
        Some(Time::try_from(wanted.as_nanos()).map_or(NEVER, |time| time.min(NEVER)))
    }

    /// Returns until when the queue can have held back the message: for its delivery time, or after its last requeue.
    pub fn held_until(&self, account: &Account<'_>, queue: QueueId) -> Option<Time> {
        let mut after_requeue = None;
        let retry_delay = milliseconds(self.topology.rules(queue, account.publish.at).retry_delay_ms);
        if retry_delay > 0 {
            let settles = account.deliveries.iter().filter(|it| it.queue == queue).filter_map(|it| it.settled);
            let requeued = settles.filter(|(_, how)| *how == Settlement::Requeued).map(|(at, _)| at).max();
            after_requeue = requeued.map(|at| self.disturbances.latest(at) + retry_delay);
        }
        self.delivery_time(account.publish, queue).max(after_requeue)
    }

    /// Returns the rules that the entry's queue had when the message entered it.
    pub(crate) fn rules_of(&self, entry: &Entry) -> Option<&QueueRules> {
        Some(self.topology.rules(entry.queue?, Window::from(entry.entered).latest))
    }

    /// Returns the TTL after which the entry's queue dead-letters the message, if it does.
    pub fn delay(&self, account: &Account<'_>, entry: &Entry) -> Option<Time> {
        self.rules_of(entry)?.dead_letter_exchange.as_ref().and(self.ttl(account, entry))
    }

    /// Returns the TTL that the message has in the entry's queue.
    pub fn ttl(&self, account: &Account<'_>, entry: &Entry) -> Option<Time> {
        // Dead-lettering removes the `expiration` property.
        let own = account.expiration.filter(|_| !entry.is_dead_letter);
        self.rules_of(entry)?.ttl().into_iter().chain(own).min()
    }

    fn routed(&self, index: usize) -> Routed<'a> {
        let publish = &self.recording.publishes[index];
        let properties = Properties::decode(&publish.properties);
        let entered_by = match publish.answer {
            Some((at, Answer::Interrupted)) => self.disturbances.latest(at),
            Some((at, _)) => at,
            None => self.disturbances.latest(publish.at),
        };
        let mut window = Window::new(publish.at, entered_by);
        let keys: Vec<&str> =
            properties.keys("CC").chain(properties.keys("BCC")).chain([publish.address.key.as_str()]).collect();
        let route_in = |window| self.topology.route(&publish.address.exchange, &keys, &properties.headers, window);
        let mut route = route_in(window);
        let delay = milliseconds(properties.number("x-delay"));
        let is_delayed = route.delays && delay > 0;
        if is_delayed {
            window = Window::new(window.earliest + delay, self.disturbances.latest(window.latest + delay));
            route = route_in(window);
        }
        Routed { publish, properties, route, window, delay: is_delayed.then_some(delay) }
    }
}

impl<'a> Ledger<'a> {
    pub fn of(evidence: &'a Evidence<'a>) -> Self {
        let recording = evidence.recording;
        assert!(evidence.topology.is_of(recording), "the topology was built from another recording");
        let deliveries = recording.deliveries_by_publish();
        let inferred = InferredRoutes::of(evidence, &deliveries);
        let mut routed = Vec::with_capacity(deliveries.len());
        for (index, deliveries) in deliveries.iter().enumerate() {
            let mut publish = evidence.routed(index);
            inferred.complete(evidence, &mut publish, deliveries);
            routed.push(publish);
        }

        let traffic = traffic::observed(evidence, &routed, &deliveries);
        let broker = RecordingModel::new(evidence, &routed);
        let fates = Bookkeeper { traffic: &traffic, broker: &broker, indexes: &QueueIndexes::default() }.accounts();
        assert_eq!(fates.len(), recording.publishes.len(), "each publish has an account");

        let mut accounts = Vec::with_capacity(fates.len());
        for (index, ((routed, deliveries), fates)) in routed.into_iter().zip(deliveries).zip(fates).enumerate() {
            accounts.push(Account {
                index,
                publish: routed.publish,
                persistent: routed.properties.persistent,
                message_id: routed.properties.message_id,
                expiration: routed.properties.expiration,
                duplicate: fates.duplicate.map(|id| deliveries[id]),
                deliveries,
                entries: fates.entries,
            });
        }
        Self { evidence, accounts }
    }

    pub fn entries(&self) -> impl Iterator<Item = (&Account<'a>, &Entry)> {
        self.accounts.iter().flat_map(|account| account.entries.iter().map(move |entry| (account, entry)))
    }

    /// Each publish that has a wanted outcome, with the first such entry.
    pub fn with(&self, wanted: impl Fn(&Outcome) -> bool) -> Vec<(&Account<'a>, &Entry)> {
        self.accounts.iter().filter_map(|account| Some((account, account.find(&wanted)?))).collect()
    }
}
