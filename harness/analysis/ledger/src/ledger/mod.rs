//! Accounts for every publish: it ends in exactly one fate for each queue that it was routed to.
//!
//! A copy of a message that was not acked and that the drain did not find needs an excuse, such as a TTL. Each excuse
//! applies from a certain time on. It fails if the queue demonstrably lacked the message before that time.

mod absence;
mod excuses;
mod follow;
mod inferred;
mod streams;
mod table;

use ferret_events::QueueId;
use ferret_record::Fate;

use self::{absence::Absence, excuses::Excuses, follow::MessageTracer, inferred::InferredRoutes};
use crate::{
    intervals::Disturbances,
    message::{Properties, milliseconds},
    recording::{Answer, Delivery, Publish, Recording, Time},
    topology::{Exports, RemovalCause, Route, Subscribers, Topology, Window},
};

/// The inputs of the ledger and the findings.
pub struct Evidence<'a> {
    pub recording: &'a Recording,
    pub topology: Topology<'a>,
    pub disturbances: &'a Disturbances,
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

/// The passage of a message through one queue, and its outcome there.
pub struct Entry {
    /// `None` if the message reached no known queue.
    pub queue: Option<QueueId>,
    pub is_dead_letter: bool,
    pub entered: Window,
    /// The number of deliveries to the application.
    pub deliveries: usize,
    /// When a client acked or rejected the message, or `NEVER`.
    pub settled: Time,
    pub outcome: Outcome,
}

/// A fate with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Acked,
    Queued,
    Nacked,
    RolledBack,
    /// The publisher got no answer, and the message was not seen.
    Unknown,
    Returned(Subscribers),
    Unroutable(Subscribers),
    DeadLettered(Discard),
    Discarded(Discard),
    Removed(RemovalCause),
    Lost(Loss),
    /// The outcome could not be determined. The text gives the reason and the remedy.
    Unchecked(String),
}

/// Why a queue discards or dead-letters a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Discard {
    Rejected,
    Expired,
    LengthLimit,
    DeliveryLimit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    Confirmed,
    WithoutConfirms,
    /// The message may have been in flight to a consumer with automatic acks when that consumer ended.
    AutoAck,
}

impl Outcome {
    /// Returns whether only a message that has entered a queue can have this outcome.
    fn needs_queue(&self) -> bool {
        matches!(self, Self::Acked | Self::Queued | Self::DeadLettered(_) | Self::Discarded(_) | Self::Removed(_))
    }

    /// Returns whether the message was lost, and no consumer with automatic acks can have taken it.
    fn is_loss_in_broker(&self) -> bool {
        matches!(self, Self::Lost(Loss::Confirmed | Loss::WithoutConfirms))
    }

    pub fn fate(&self) -> Fate {
        match self {
            Self::Acked => Fate::Acked,
            Self::Queued => Fate::Queued,
            Self::Nacked => Fate::Nacked,
            Self::RolledBack => Fate::RolledBack,
            Self::Unknown => Fate::Unknown,
            Self::Returned(_) => Fate::Returned,
            Self::Unroutable(_) => Fate::Unroutable,
            Self::DeadLettered(_) => Fate::DeadLettered,
            Self::Discarded(Discard::Rejected) => Fate::Rejected,
            Self::Discarded(Discard::Expired) => Fate::Expired,
            Self::Discarded(Discard::LengthLimit | Discard::DeliveryLimit) => Fate::Dropped,
            Self::Removed(_) => Fate::Purged,
            Self::Lost(_) => Fate::Lost,
            Self::Unchecked(_) => Fate::Unchecked,
        }
    }
}

impl Account<'_> {
    pub fn find(&self, wanted: impl Fn(&Outcome) -> bool) -> Option<&Entry> {
        self.entries.iter().find(|entry| wanted(&entry.outcome))
    }

    /// Returns the deliveries from `queue` to the application, in order.
    pub fn consumed_from<'s>(
        &'s self,
        queue: QueueId,
        recording: &'s Recording,
    ) -> impl DoubleEndedIterator<Item = &'s Delivery> + Clone {
        let from_queue = self.deliveries.iter().copied().filter(move |delivery| delivery.queue == queue);
        from_queue.filter(|delivery| !recording.connection(delivery.channel).is_drain)
    }

    /// The fate under which the publish is counted: the most serious one in its queues. A dead letter changes it only
    /// if it is lost or unchecked.
    pub fn fate(&self) -> Fate {
        let counts = |entry: &&Entry| !entry.is_dead_letter || entry.outcome.fate() >= Fate::Unchecked;
        self.entries.iter().filter(counts).map(|entry| entry.outcome.fate()).max().unwrap_or(Fate::DeadLettered)
    }
}

/// A publish with its properties and its route.
struct Routed<'a> {
    index: usize,
    publish: &'a Publish,
    properties: Properties,
    route: Route,
    /// The earliest and latest time at which the message entered its queues.
    window: Window,
}

impl<'a> Evidence<'a> {
    pub fn new(recording: &'a Recording, exports: &'a Exports, disturbances: &'a Disturbances) -> Self {
        Self { recording, topology: Topology::of(recording, exports, disturbances), disturbances }
    }

    /// Returns the TTL after which the entry's queue dead-letters the message, if it does.
    pub fn delay(&self, account: &Account<'_>, entry: &Entry) -> Option<Time> {
        let rules = self.topology.rules(entry.queue?, entry.entered.latest);
        // Dead-lettering removes the `expiration` property.
        let own = account.expiration.filter(|_| !entry.is_dead_letter);
        rules.dead_letter_exchange.as_ref().and(rules.ttl.into_iter().chain(own).min())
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
        if route.delays
            && let delay @ 1.. = milliseconds(properties.number("x-delay"))
        {
            window = Window::new(window.earliest + delay, self.disturbances.latest(window.latest + delay));
            route = route_in(window);
        }
        Routed { index, publish, properties, route, window }
    }
}

impl<'a> Ledger<'a> {
    pub fn of(evidence: &'a Evidence<'a>) -> Self {
        let recording = evidence.recording;
        assert!(evidence.topology.is_of(recording), "the topology was built from another recording");
        let deliveries = recording.deliveries_by_publish();
        let absence = Absence::of(evidence);
        let inferred = InferredRoutes::of(evidence, &deliveries);
        let follow_all = |mut excuses: Excuses<'_>| -> Vec<Account<'a>> {
            let follow = |index: usize| {
                let deliveries = &deliveries[index];
                let mut routed = evidence.routed(index);
                inferred.complete(evidence, &mut routed, deliveries);
                MessageTracer::account(evidence, &mut excuses, &routed, deliveries)
            };
            (0..deliveries.len()).map(follow).collect()
        };
        // Whether a length limit explains a missing message depends on the other messages. The first pass assumes that
        // it does, which gives an upper bound on the contents of each queue.
        let mut accounts = follow_all(Excuses::new(evidence, &absence, None));
        let overflowed = |outcome: &Outcome| {
            matches!(outcome, Outcome::Discarded(Discard::LengthLimit) | Outcome::DeadLettered(Discard::LengthLimit))
        };
        if accounts.iter().any(|account| account.find(overflowed).is_some()) {
            accounts = follow_all(Excuses::new(evidence, &absence, Some(&accounts)));
        }
        for (index, account) in accounts.iter().enumerate() {
            assert_eq!(account.index, index, "the accounts are in publish order");
            assert!(!account.entries.is_empty(), "publish {index} has no outcome");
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
