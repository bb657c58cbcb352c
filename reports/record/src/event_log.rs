//! The event log that a run's page draws: one row per publish, receipt and broker event.
//!
//! It is stored only in `report.html`, which keeps `run.json` small. The full history is in `history.jsonl.gz`. Times
//! are virtual nanoseconds. Clients and nodes are indices into the record's timeline. Queues, groups and channels are
//! indices into [`EventLog::queues`], [`EventLog::groups`] and [`EventLog::channels`].

use std::collections::BTreeMap;

use crate::Quantiles;

/// The events of one run. Each table is in time order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EventLog {
    pub queues: Vec<String>,
    /// Raft groups by name: "meta", and one per queue.
    pub groups: Vec<String>,
    pub channels: Vec<Channel>,
    pub publishes: Vec<Publish>,
    pub receipts: Vec<Receipt>,
    pub replicas: Vec<ReplicaEvent>,
    /// The sampling interval of [`EventLog::disks`] and [`EventLog::links`].
    pub sample_ns: u64,
    pub disks: Vec<DiskSample>,
    pub links: Vec<LinkSample>,
    /// Whether the final drain emptied every queue. If so, a confirmed message that was not received is lost.
    pub drained: bool,
    /// `None` if no events were pruned.
    pub gaps: Option<PrunedSummary>,
}

/// A summary of the pruned part of a long run. Events of settled messages and of old log entries are pruned.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PrunedSummary {
    /// The log is complete from this time on.
    pub until_ns: u64,
    pub events: u64,
    /// The reason why pruning was suspended, if it was.
    pub objection: Option<String>,
    /// Delivery latency for each latency bucket of the record. `depths` has each group's peak message count per bucket;
    /// its last value applies to all later buckets.
    pub deliveries: Vec<Option<Quantiles>>,
    pub depths: BTreeMap<u32, Vec<u64>>,
    /// Maps the row of a publish to the attempt number of a retry that was received and then pruned.
    pub retried: BTreeMap<u32, u32>,
}

/// An AMQP channel of a client. A reopened channel is a new entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Channel {
    pub client: u32,
    pub node: u32,
}

/// One attempt to publish a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Publish {
    pub at_ns: u64,
    pub client: u32,
    pub channel: u32,
    pub queue: u32,
    pub sequence: u64,
    pub attempt: u32,
    /// The outcome that the publisher observed, and its time.
    pub outcome: Option<(Outcome, u64)>,
    /// The message number that the queue assigned, or 0 if unknown.
    pub number: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Confirmed = 1,
    Nacked = 2,
    Returned = 3,
    Unknown = 4,
}

/// One message that a client received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    pub at_ns: u64,
    pub channel: u32,
    pub queue: u32,
    /// Index into [`EventLog::publishes`]; `None` if no publish matches.
    pub publish: Option<u32>,
    pub redelivered: bool,
    /// Whether the message came from `basic.get` instead of `basic.deliver`.
    pub got: bool,
    pub tag: u64,
    pub settled: Option<(Settled, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settled {
    Acked = 1,
    /// Rejected or nacked with requeue.
    GivenBack = 2,
    /// Rejected or nacked without requeue.
    Refused = 3,
}

/// An internal event that a broker node reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaEvent {
    pub at_ns: u64,
    pub node: u32,
    pub group: u32,
    pub kind: ReplicaKind,
    /// The log index or message number that the event refers to, or 0 if there is none.
    pub what: u64,
    /// The term. For message events, the index of the owning node or the number of messages pruned so far.
    pub more: u64,
}

/// The kind of a [`ReplicaEvent`]. The page's script depends on the numeric values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicaKind {
    Appended = 0,
    /// The node considers its log durable up to `what`.
    Persisted = 1,
    /// The node acknowledged entries up to `what` to the leader.
    Acknowledged = 2,
    Committed = 3,
    Applied = 4,
    /// Messages are numbered up to `what`.
    Enqueued = 5,
    /// Message `what` now belongs to a consumer at node `more`.
    Assigned = 6,
    Delivered = 7,
    Settled = 8,
    Requeued = 9,
    BecameLeader = 10,
    SteppedDown = 11,
    EnteredTerm = 12,
    VoteGranted = 13,
    /// After a restart, the last log index is `what`.
    Recovered = 14,
    SnapshotInstalled = 15,
    Compacted = 16,
    /// The disk lost data that had been fsynced.
    SyncedDataLost = 17,
    /// Term and commit index are durable.
    HardStatePersisted = 18,
}

/// A node's disk activity in one sampling interval, and its peak disk and memory usage there. A live run has
/// the usage at the end of the interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskSample {
    /// The index of the interval, counted from the start of the run.
    pub sample: u64,
    pub node: u32,
    pub syncs: u64,
    /// Operations blocked by a disk stall at the end of the interval.
    pub held: u64,
    /// Syncs that were slowed down or failed.
    pub slowed: u64,
    pub failed: u64,
    /// Bytes on the disk: the log, with its snapshots.
    pub stored: u64,
    /// Bytes of messages in the node's memory.
    pub memory: u64,
}

/// The traffic on one direction of a link in one sampling interval. Intervals without packets are omitted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkSample {
    pub sample: u64,
    /// A node's index; [`LinkSample::CLIENTS`] for all clients together.
    pub from: u32,
    pub to: u32,
    pub sent: u64,
    /// Packets dropped by a partition, by packet loss or by a full buffer.
    pub dropped: u64,
    /// Delayed or held back by a fault.
    pub delayed: u64,
}

impl LinkSample {
    pub const CLIENTS: u32 = u32::MAX;
}
