//! The released history.

use serde::{Deserialize, Serialize};
use warren_platform::NodeId;

use super::{Event, EventKind, PrunedEvents};
use crate::{Nanos, Publishing, QueueId, QueueRules, Samples, Stored, temporary};

/// The events and metadata of a run, as input for the checkers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    pub clients: Vec<String>,
    pub queues: Vec<String>,
    pub nodes: Vec<NodeId>,
    /// Queues that hold one message, which clients use as a lock.
    pub locks: Vec<QueueId>,
    #[serde(default)]
    pub exchanges: Vec<String>,
    /// The rules of each queue, in the order of `queues`. A queue without an entry has the default rules.
    #[serde(default)]
    pub rules: Vec<QueueRules>,
    /// The routing, TTL and delay settings of clients that do more than publish to a named queue.
    #[serde(default)]
    pub publishing: Vec<Publishing>,
    /// Whether any step of the scenario skews clocks. Queues use those clocks to measure time.
    #[serde(default)]
    pub skewed_clocks: bool,
    /// How long a client may hold an unacked message, in milliseconds. `None` means 30 minutes.
    #[serde(default)]
    pub consumer_timeout_ms: Option<u64>,
    /// The largest body that may be published, in bytes. `None` if the run includes nodes of another version.
    #[serde(default)]
    pub body_max: Option<u64>,
    /// The minimum and maximum body size in bytes for each queue, in the order of `queues`, if known.
    #[serde(default)]
    pub bodies: Vec<[u64; 2]>,
    /// Each node's disk usage at the end of the run, in the order of `nodes`. Set only for simulated runs.
    #[serde(default)]
    pub stored_at_end: Vec<Stored>,
    /// A description of each fault of the timeline.
    pub faults: Vec<String>,
    pub events: Vec<Event>,
    /// Disk and link samples, used only for charts. They are neither checked nor stored in the history file.
    #[serde(skip)]
    pub samples: Samples,
    /// A summary of the events that a long run pruned from memory. The history file still has all events.
    #[serde(skip)]
    pub forgotten: PrunedEvents,
}

impl History {
    /// Returns a copy of the run's metadata, without events.
    pub fn without_events(&self) -> Self {
        self.model_with(Vec::new()).without_events().into()
    }

    /// Makes all times relative to `zero`, the start of the load, to match the scenario's times. Earlier events get
    /// time 0 and keep their order.
    pub fn rebase_time(&mut self, zero: Nanos) {
        let mut model = crate::History::from(std::mem::take(self));
        model.rebase_time(zero);
        *self = model.into();
    }

    pub fn has_temporary_messages(&self) -> bool {
        let is_sent =
            |event: &Event| matches!(event.kind, EventKind::Temporary { step: temporary::Step::Sent { .. }, .. });
        self.events.iter().any(is_sent)
    }

    #[doc(hidden)]
    pub fn to_model(&self) -> crate::History {
        self.model_with(self.events.clone())
    }

    fn model_with(&self, events: Vec<Event>) -> crate::History {
        crate::History {
            clients: self.clients.clone(),
            queues: self.queues.clone(),
            nodes: self.nodes.clone(),
            locks: self.locks.clone(),
            exchanges: self.exchanges.clone(),
            rules: self.rules.clone(),
            publishing: self.publishing.clone(),
            skewed_clocks: self.skewed_clocks,
            consumer_timeout_ms: self.consumer_timeout_ms,
            body_max: self.body_max,
            bodies: self.bodies.clone(),
            conditions: crate::conditions::Conditions::default(),
            stored_at_end: self.stored_at_end.clone(),
            faults: self.faults.clone(),
            samples: self.samples.clone(),
            forgotten: self.forgotten.clone().into(),
            events: events.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<History> for crate::History {
    fn from(mut history: History) -> Self {
        let events = std::mem::take(&mut history.events);
        history.model_with(events)
    }
}

impl From<crate::History> for History {
    /// Omits the kinds of events that were added after the release.
    fn from(mut history: crate::History) -> Self {
        history.retain(EventKind::is_released);
        Self {
            clients: history.clients,
            queues: history.queues,
            nodes: history.nodes,
            locks: history.locks,
            exchanges: history.exchanges,
            rules: history.rules,
            publishing: history.publishing,
            skewed_clocks: history.skewed_clocks,
            consumer_timeout_ms: history.consumer_timeout_ms,
            body_max: history.body_max,
            bodies: history.bodies,
            stored_at_end: history.stored_at_end,
            faults: history.faults,
            samples: history.samples,
            forgotten: history.forgotten.into(),
            events: history.events.into_iter().filter_map(Event::from_model).collect(),
        }
    }
}
