//! The events of a run, with the names and settings that the checkers need.

use ferret_record::{DiskSample, LinkSample};
use serde::{Deserialize, Serialize};
use warren_platform::NodeId;

use crate::{ClientId, Event, EventKind, Nanos, PrunedEvents, QueueId, QueueRules, conditions::Conditions, exercise};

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
    #[serde(default)]
    pub conditions: Conditions,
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

/// A node's disk usage, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    /// Bytes used by the log and its snapshots.
    pub log: u64,
    /// Bytes used by messages that queues have paged to disk.
    pub pages: u64,
}

/// The settings shared by all messages that one client publishes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publishing {
    pub client: ClientId,
    /// The bindings that match the client's messages, as (queue, binding index). `None` if the exchange routes by queue
    /// name or to all bound queues.
    pub taken_by: Option<Vec<(QueueId, u16)>>,
    /// The per-message TTL in milliseconds.
    pub ttl_ms: Option<u64>,
    /// How long the exchange delays the messages before routing them, in milliseconds.
    pub delay_ms: Option<u64>,
}

/// Disk and link activity, sampled at a fixed interval.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Samples {
    pub every_ns: u64,
    pub disks: Vec<DiskSample>,
    pub links: Vec<LinkSample>,
}

impl History {
    /// Returns a copy of the run's metadata, without events.
    pub fn without_events(&self) -> Self {
        Self {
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
            conditions: self.conditions.clone(),
            faults: self.faults.clone(),
            ..Self::default()
        }
    }

    /// Makes all times relative to `zero`, the start of the load, to match the scenario's times. Earlier events get
    /// time 0 and keep their order.
    pub fn rebase_time(&mut self, zero: Nanos) {
        for event in &mut self.events {
            event.at = event.at.since(zero);
            if let EventKind::Exercised(exercise::Outcome::Failed(failure)) = &mut event.kind {
                failure.requests.iter_mut().for_each(|(at, _)| *at = at.since(zero));
            }
        }
        self.samples.rebase_time(zero);
    }

    /// Returns the nodes, without those that [`Conditions::absent_nodes`] names.
    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().copied().filter(|node| !self.conditions.absent_nodes.contains(node))
    }

    /// Returns the rules that the queues have at any time of the run.
    pub fn all_rules(&self) -> impl Iterator<Item = &QueueRules> {
        self.rules.iter().chain(self.conditions.rule_changes.iter().map(|change| &change.rules))
    }

    /// Returns for each queue the rules that allow every removal which it can make at some time of the run.
    pub fn most_removing_rules(&self) -> Vec<QueueRules> {
        let mut all = self.rules.clone();
        for change in &self.conditions.rule_changes {
            all.resize_with(self.queues.len(), QueueRules::default);
            all[change.queue.0 as usize].add_removals_of(&change.rules);
        }
        all
    }

    /// Returns the events that the history file has.
    pub fn stored_events(&self) -> impl Iterator<Item = &Event> {
        self.events.iter().filter(|event| event.kind.is_stored())
    }

    /// Removes the events for which `keep` returns false.
    pub fn retain(&mut self, mut keep: impl FnMut(&EventKind) -> bool) {
        let gaps_end = self.forgotten.gaps_end;
        let mut position = 0;
        self.events.retain(|event| {
            let is_kept = keep(&event.kind);
            if !is_kept && position < gaps_end {
                self.forgotten.gaps_end -= 1;
            }
            position += 1;
            is_kept
        });
    }
}

impl Samples {
    fn rebase_time(&mut self, zero: Nanos) {
        let Some(before) = zero.0.checked_div(self.every_ns) else { return };
        self.disks.retain_mut(|sample| rebase_sample(&mut sample.sample, before));
        self.links.retain_mut(|sample| rebase_sample(&mut sample.sample, before));
    }
}

/// Subtracts `before` from a sample index. Returns `false` if the sample precedes `before` and should be dropped.
fn rebase_sample(sample: &mut u64, before: u64) -> bool {
    let is_kept = *sample >= before;
    *sample = sample.saturating_sub(before);
    is_kept
}
