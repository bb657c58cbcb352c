//! What the account must know about the broker: its rules, its routes, and how late it can act.

use std::time::Duration;

use ferret_events::{Nanos, QueueId};

use crate::fates::{Certainty, Discard, Outcome, RouteTarget, TimeRange};

/// A `message` is an index into [`ObservedTraffic::messages`](crate::fates::ObservedTraffic::messages).
pub trait BrokerModel {
    /// Returns each set of rules that the queue may have had within `range`. There is at least one.
    ///
    /// Any of them can explain a missing message. The account requires only what all of them require.
    fn rules(&self, queue: QueueId, range: TimeRange) -> Vec<RemovalRules>;

    /// Returns where `source` sends the message if it dead-letters it within `range`.
    ///
    /// `key_from` is the last queue on the message's path that has replaced its routing key. It can be `source`.
    fn letter_route(&self, message: usize, source: QueueId, key_from: Option<QueueId>, range: TimeRange)
    -> LetterRoute;

    /// Returns the message's priority level in the queue. Messages of one level are served in order.
    fn level(&self, message: usize, queue: QueueId) -> u16;

    /// Returns the bytes that the message counts towards the queue's limit, at most. `None` if that is not known.
    fn bytes_max(&self, message: usize, queue: QueueId) -> Option<u64>;

    /// Returns the time by which the broker has finished work that it began at `at`. Faults delay that.
    fn applied_by(&self, at: Nanos) -> Option<Nanos>;

    /// Returns the number of faults of nodes whose effects overlap `range`.
    fn node_faults(&self, range: TimeRange) -> u64;

    /// Returns how much too early a message can expire within `range`, because clocks differ.
    fn clock_error(&self, range: TimeRange) -> Duration;

    /// Returns what the queue's log says about the message. `None` if no log can identify it.
    fn logged_ends(&self, _message: usize, _queue: QueueId) -> Option<LoggedEnds> {
        None
    }

    /// Returns the time before which the queue does not deliver the message, if the message asks for one.
    fn delivery_time(&self, _message: usize, _queue: QueueId) -> Option<Nanos> {
        None
    }

    /// Returns why the queue may have other rules than [`Self::rules`]. Its missing copies then stay unchecked.
    fn unknown_rules(&self, queue: QueueId) -> Option<&str>;

    /// Returns the outcome of a copy that nothing explains, unless the observation is good enough to call it lost.
    fn doubt(&self, copy: &MissingCopy) -> Option<Outcome>;

    /// Returns the outcome of a publish that reached no known queue. `unaccepted` is set if it got no confirm.
    fn outcome_without_queue(&self, message: usize, unaccepted: Option<Outcome>) -> Outcome;
}

/// The rules by which a queue removes and forwards messages.
#[derive(Clone, Copy, Debug, Default)]
pub struct RemovalRules {
    pub ttl: Option<Duration>,
    pub limit: SizeLimit,
    pub overflow: OverflowMode,
    /// Whether it goes on refusing messages for a while after it was full, as a quorum queue of RabbitMQ does.
    pub refuses_late: bool,
    /// A message that returns more often than this is discarded.
    pub delivery_limit: Option<u64>,
    /// Whether a requeued message goes behind the ready ones.
    pub requeues_to_back: bool,
    /// Whether it has `x-dead-letter-routing-key`.
    pub replaces_key: bool,
    pub forwarding: Forwarding,
    /// Whether a message that it has delivered survives the failure of a node.
    pub is_replicated: bool,
    /// The longest time for which it holds back a returned message.
    pub retry_delay: Duration,
}

/// The limits on the ready messages of a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SizeLimit {
    pub messages: Option<u64>,
    pub bytes: Option<u64>,
}

impl SizeLimit {
    pub(crate) fn is_set(self) -> bool {
        self != Self::default()
    }

    pub(crate) fn is_exceeded_by(self, [messages, bytes]: [u128; 2]) -> bool {
        let has_too_many = self.messages.is_some_and(|limit| messages > u128::from(limit));
        let is_too_large = self.bytes.is_some_and(|limit| bytes > u128::from(limit));
        has_too_many || is_too_large
    }
}

/// The values of `x-overflow`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OverflowMode {
    #[default]
    DropHead,
    RejectPublish,
    RejectPublishDlx,
}

/// How a queue passes on its dead letters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Forwarding {
    /// It sends each one once. A full target or a fault loses it.
    #[default]
    AtMostOnce,
    /// It keeps each one until all targets have confirmed it, and sends it again within this time.
    AtLeastOnce { retry_max: Duration },
}

impl Forwarding {
    /// Warren sends a refused dead letter again after 1 s.
    pub const OF_WARREN: Self = Self::AtLeastOnce { retry_max: Duration::from_secs(1) };

    /// RabbitMQ looks at its unconfirmed dead letters every 180 s, and sends those again that have waited for that
    /// long. Ten more seconds allow for its timers.
    pub const OF_QUORUM_QUEUE: Self = Self::AtLeastOnce { retry_max: Duration::from_secs(370) };

    pub(crate) fn keeps_letters(self) -> bool {
        self != Self::AtMostOnce
    }
}

#[derive(Default)]
pub struct LetterRoute {
    pub targets: Vec<RouteTarget>,
    /// The outcome of a dead letter that reached none of them, if the route may have further targets.
    pub doubt: Option<Outcome>,
}

/// The ways in which the copies of one message have left one queue, according to its log.
#[derive(Clone, Debug, Default)]
pub struct LoggedEnds {
    /// The queue has enqueued it, and gets no dead letters. So the publish was routed there.
    pub was_routed: bool,
    pub discards: Vec<Discard>,
    /// By a purge or a delete.
    pub was_removed: bool,
    /// The queue settled it after a dispatch, as it does for a client without acks.
    pub was_taken: bool,
    /// A copy has not left.
    pub is_present: bool,
    /// How many copies the queue has sent to clients.
    pub dispatched: usize,
}

/// A copy of a message that no client has settled, and that the drain did not find.
#[derive(Clone, Copy, Debug)]
pub struct MissingCopy {
    pub message: usize,
    pub queue: QueueId,
    /// The queue that dead-lettered the message.
    pub source: Option<QueueId>,
    pub certainty: Certainty,
    pub entered: TimeRange,
    /// The last time at which it is known to have been in the queue, or the earliest at which it entered.
    pub last_seen: Nanos,
    /// It had left the queue by this time.
    pub gone: Nanos,
    /// If it still exists, it is ready by this time. A drain that looked earlier proves nothing.
    pub due: Nanos,
    /// The number of its deliveries, including those that only the broker has counted.
    pub deliveries: u64,
    /// How often it can have returned to the queue, including from deliveries that never arrived.
    pub returns_max: u64,
    /// Whether a client that needs no acks can have taken it.
    pub may_be_taken: bool,
    /// Whether its source may still keep it, because a full target has refused it.
    pub may_be_held: bool,
    /// Whether its queue can have held it back until `due`, and served later messages meanwhile.
    pub may_be_delayed: bool,
}
