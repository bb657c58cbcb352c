//! Builds small runs: three queues, one publisher, and a broker that acts within a second.

use std::time::Duration;

use ferret_events::{ChannelId, Nanos, QueueId};

use crate::fates::{
    Bookkeeper, BrokerModel, Certainty, Death, Discard, DrainTimes, LetterRoute, MessageAccount, MissingCopy,
    ObservedQueue, ObservedTraffic, Outcome, PublishAnswer, QueueIndexes, Release, ReleaseKind, RemovalRules,
    RouteTarget, SeenDelivery, SentMessage, Subscribers, TimeRange, later_by,
};

pub(super) fn at(second: u64) -> Nanos {
    later_by(Nanos(0), Duration::from_secs(second))
}

pub(super) struct Run {
    pub(super) traffic: ObservedTraffic,
    /// The dead-letter routes, each as its source and its target.
    pub(super) routes: Vec<(QueueId, QueueId)>,
    pub(super) doubted: Option<QueueId>,
    /// The first message asks for this time.
    pub(super) delivery_time: Option<Nanos>,
    /// The time of the only fault of a node.
    pub(super) fault: Option<Nanos>,
    rules: [RemovalRules; 3],
}

impl Run {
    pub(super) fn new() -> Self {
        let queues = (0..3).map(|_| ObservedQueue { keeps_order: true, ..ObservedQueue::default() }).collect();
        let traffic = ObservedTraffic { queues, end: at(100), ..ObservedTraffic::default() };
        Self {
            traffic,
            routes: Vec::new(),
            doubted: None,
            delivery_time: None,
            fault: None,
            rules: [RemovalRules::default(); 3],
        }
    }

    pub(super) fn rules(&mut self, queue: QueueId) -> &mut RemovalRules {
        &mut self.rules[queue.0 as usize]
    }

    /// Publishes a confirmed message to the first queue, and returns its index.
    pub(super) fn publish(&mut self, second: u64) -> usize {
        self.traffic.messages.push(SentMessage {
            sent: at(second),
            channel: ChannelId(0),
            answer: PublishAnswer::Confirmed,
            targets: vec![RouteTarget { queue: QueueId(0), certainty: Certainty::Certain }],
            entered: TimeRange::between(at(second), at(second + 1)),
            delay: None,
            ttl: None,
            has_own_deaths: false,
            deliveries: Vec::new(),
        });
        self.traffic.messages.len() - 1
    }

    /// Delivers the message to a client that releases it at once.
    pub(super) fn deliver(
        &mut self,
        message: usize,
        queue: QueueId,
        second: u64,
        kind: ReleaseKind,
    ) -> &mut SeenDelivery {
        let deliveries = &mut self.traffic.messages[message].deliveries;
        deliveries.push(SeenDelivery {
            id: deliveries.len(),
            queue,
            dispatched_after: at(second - 1),
            received: at(second),
            is_redelivered: false,
            returns: Some(0),
            deaths: Vec::new(),
            is_drained: false,
            release: Some(Release { kind, at: at(second), applied_by: Some(at(second + 1)), is_certain: true }),
        });
        deliveries.last_mut().expect("it was just added")
    }

    /// Delivers a dead letter to a client that acks it.
    pub(super) fn deliver_letter(&mut self, message: usize, queue: QueueId, second: u64, death: (QueueId, Discard)) {
        let (source, reason) = death;
        let delivery = self.deliver(message, queue, second, ReleaseKind::Acked);
        delivery.deaths.push(Death { queue: Some(source), reason, count: 1 });
    }

    /// Records that the final drain has emptied the queue.
    pub(super) fn drain(&mut self, queue: QueueId) {
        let drain = DrainTimes { emptied: at(98), last_look: at(99), ended: at(100) };
        self.traffic.queues[queue.0 as usize].drain = Some(drain);
    }

    pub(super) fn account(&self, message: usize) -> MessageAccount {
        let keeper = Bookkeeper { traffic: &self.traffic, broker: self, indexes: &QueueIndexes::default() };
        keeper.accounts().swap_remove(message)
    }

    pub(super) fn outcomes(&self, message: usize) -> Vec<Outcome> {
        self.account(message).entries.into_iter().map(|entry| entry.outcome).collect()
    }
}

impl BrokerModel for Run {
    fn rules(&self, queue: QueueId, _: TimeRange) -> Vec<RemovalRules> {
        vec![self.rules[queue.0 as usize]]
    }

    fn letter_route(&self, _: usize, source: QueueId, _: Option<QueueId>, _: TimeRange) -> LetterRoute {
        let own = self.routes.iter().filter(|(from, _)| *from == source);
        let targets = own.map(|(_, queue)| RouteTarget { queue: *queue, certainty: Certainty::Certain }).collect();
        LetterRoute { targets, doubt: None }
    }

    fn level(&self, _: usize, _: QueueId) -> u16 {
        0
    }

    fn bytes_max(&self, _: usize, _: QueueId) -> Option<u64> {
        None
    }

    fn applied_by(&self, at: Nanos) -> Option<Nanos> {
        Some(later_by(at, Duration::from_secs(1)))
    }

    fn node_faults(&self, range: TimeRange) -> u64 {
        self.fault.is_some_and(|at| range.from <= at && !range.ends_before(at)).into()
    }

    fn clock_error(&self, _: TimeRange) -> Duration {
        Duration::ZERO
    }

    fn delivery_time(&self, message: usize, _: QueueId) -> Option<Nanos> {
        self.delivery_time.filter(|_| message == 0)
    }

    fn unknown_rules(&self, queue: QueueId) -> Option<&str> {
        (self.doubted == Some(queue)).then_some("other rules")
    }

    fn doubt(&self, copy: &MissingCopy) -> Option<Outcome> {
        (copy.may_be_delayed && copy.due > self.traffic.end).then(|| Outcome::Unchecked("not due".to_owned()))
    }

    fn outcome_without_queue(&self, _: usize, unaccepted: Option<Outcome>) -> Outcome {
        unaccepted.unwrap_or(Outcome::Unroutable(Subscribers::None))
    }
}
