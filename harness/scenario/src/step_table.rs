//! The serde types of a timeline step: its start condition and one table per action. See [`super::file`].

use schemars::JsonSchema;
use serde::Deserialize;

use super::values::{
    At, DurationRangeText, DurationText, EventText, Field, Name, OneOrMany, SizeText, TargetText, names,
};

/// A timeline step: a start condition (`at`, `after`, `when` or `every`), exactly one action, and an optional duration
/// (`for`).
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct StepTable {
    /// The start time, relative to the start of the load: a duration, or a range for a random time.
    pub(super) at: Field<DurationRangeText>,
    /// Start when a message counter reaches a value, such as `{ confirmed = 1000 }`.
    pub(super) after: Field<AfterTable>,
    /// Start when an event occurs during the load, such as `leader-changed:orders`.
    pub(super) when: Field<EventText>,
    /// The delay between the `after` or `when` condition and the start of the step: a duration or a range. Default 0s.
    pub(super) delay: Field<DurationRangeText>,
    /// Repeat the step at this interval: a duration or a range. Each repetition is a separate fault, with newly chosen
    /// targets and its own effect check. Without `at`, the first starts after one interval.
    pub(super) every: Field<DurationRangeText>,
    /// The number of times that a step with `every` runs. Default: as many as fit.
    #[schemars(range(min = 1, max = 1000))]
    pub(super) count: Field<u64>,
    /// When a step with `every` stops repeating, relative to the start of the load. Default: the end of the load.
    pub(super) until: Field<DurationText>,
    /// How long the fault lasts: a duration or a range. Default: until `heal`, `restart` or the end of the load.
    #[serde(rename = "for")]
    pub(super) lasts: Field<DurationRangeText>,
    /// Allow the step to have no effect. Default false: a fault without effect fails the run.
    pub(super) may_miss: Field<bool>,
    /// Partition the network between nodes.
    pub(super) partition: Field<PartitionTable>,
    /// Drop all traffic from some nodes to others. The reverse direction still works.
    pub(super) one_way: Field<OneWayTable>,
    /// Kill a node's process immediately. Its machine keeps running.
    pub(super) kill: Field<NodeTable>,
    /// Cut the power to a node's machine. Unsynced data is lost.
    pub(super) power_loss: Field<NodeTable>,
    /// Make disk operations hang.
    pub(super) disk_stall: Field<DiskStallTable>,
    /// Slow down fsyncs.
    pub(super) disk_slow: Field<DiskSlowTable>,
    /// Reset established connections.
    pub(super) reset: Field<ResetTable>,
    /// Suspend a node's process, like SIGSTOP.
    pub(super) pause: Field<NodeTable>,
    /// End all active faults and start the nodes that are down.
    pub(super) heal: Field<Name<names::HealName>>,
    /// Start a node that an earlier step took down.
    pub(super) restart: Field<NodeTable>,
    /// Add latency to some links, one way.
    pub(super) latency: Field<LatencyTable>,
    /// Drop a fraction of the datagrams on some links, in one direction.
    pub(super) loss: Field<ShareTable>,
    /// Duplicate a fraction of the datagrams on some links, in one direction.
    pub(super) duplicate: Field<ShareTable>,
    /// Delay a fraction of the datagrams on some links, so that they arrive out of order.
    pub(super) reorder: Field<ReorderTable>,
    /// Limit the bandwidth of some links, in one direction.
    pub(super) bandwidth: Field<BandwidthTable>,
    /// Silently drop all traffic to and from some nodes, including client traffic.
    pub(super) black_hole: Field<NodeTable>,
    /// Repeatedly isolate nodes and reconnect them.
    pub(super) flap: Field<FlapTable>,
    /// Restart nodes one at a time.
    pub(super) rolling_restart: Field<RollingTable>,
    /// Cut the power to a node's machine and erase its disk.
    pub(super) wipe: Field<NodeTable>,
    /// Slow down a node by adding CPU time to each poll of its tasks.
    pub(super) slow_cpu: Field<SlowCpuTable>,
    /// Make disk operations fail.
    pub(super) disk_error: Field<DiskErrorTable>,
    /// Flip bits in synced data.
    pub(super) bit_rot: Field<BitRotTable>,
    /// Make an fsync write a sector to the wrong offset, overwriting another sector.
    pub(super) misdirect: Field<MisdirectTable>,
    /// Delete a file of a node's data folder.
    pub(super) lose_file: Field<LoseFileTable>,
    /// Copy a node's data folder, for a later `restore`.
    pub(super) back_up: Field<NodeTable>,
    /// Cut the power to a node's machine and replace its data folder with the latest `back-up`.
    pub(super) restore: Field<NodeTable>,
    /// Move a node's wall clock.
    pub(super) clock_jump: Field<ClockJumpTable>,
    /// Make a node's clocks and timers run too fast or too slow.
    pub(super) clock_drift: Field<ClockDriftTable>,
    /// Stop a node's clocks.
    pub(super) clock_freeze: Field<ClockFreezeTable>,
    /// Slow down a client group by adding CPU time to each poll of its tasks.
    pub(super) slow_consumer: Field<SlowConsumerTable>,
    /// Kill the processes of a client group, without an AMQP close handshake.
    pub(super) client_crash: Field<ClientTable>,
    /// Repeatedly break all connections of a client group.
    pub(super) churn: Field<ChurnTable>,
    /// Repeatedly close the channels of a publisher group while publishes are unconfirmed.
    pub(super) channel_close: Field<ChannelCloseTable>,
    /// Make a publisher group ignore flow control and keep publishing.
    pub(super) ignore_flow: Field<PublisherTable>,
    /// Transfer the leadership of a queue to another voter.
    pub(super) transfer_leader: Field<TransferTable>,
    /// Add a node to the voters of a queue.
    pub(super) grow: Field<VoterTable>,
    /// Remove a node from the voters of a queue.
    pub(super) shrink: Field<VoterTable>,
    /// Start a spare node and add it to the cluster.
    pub(super) add_member: Field<MemberTable>,
    /// Remove a node from the cluster permanently.
    pub(super) remove_member: Field<MemberTable>,
}

/// The message count that starts a step. Set exactly one key. Counts cover all clients and queues since the start of
/// the run.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct AfterTable {
    /// The number of publishes written to a socket.
    #[schemars(range(min = 1))]
    pub(super) published: Field<u64>,
    /// The number of confirmed publishes.
    #[schemars(range(min = 1))]
    pub(super) confirmed: Field<u64>,
    /// The number of messages that clients received, including redeliveries.
    #[schemars(range(min = 1))]
    pub(super) delivered: Field<u64>,
    /// The number of acks that clients sent.
    #[schemars(range(min = 1))]
    pub(super) acked: Field<u64>,
}

/// The layout of a network partition. Set exactly one key.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct PartitionTable {
    /// Cut these nodes off, as one group, from all other nodes.
    pub(super) isolate: Field<OneOrMany>,
    /// Groups of nodes. All traffic between different groups is dropped.
    pub(super) halves: Field<Vec<At<OneOrMany>>>,
    /// Split the other nodes into two halves that cannot reach each other. The given nodes reach both halves.
    pub(super) bridge: Field<OneOrMany>,
    /// Arrange the nodes in a ring, so that each node reaches a different majority. Requires at least four nodes.
    pub(super) ring: Field<Name<names::RingName>>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["from", "to"]))]
pub(super) struct OneWayTable {
    pub(super) from: Field<OneOrMany>,
    pub(super) to: Field<OneOrMany>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node"]))]
pub(super) struct NodeTable {
    pub(super) node: Field<OneOrMany>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node"]))]
pub(super) struct DiskStallTable {
    pub(super) node: Field<OneOrMany>,
    /// The operations that hang: only fsyncs (`sync`), or `all`. Default sync.
    pub(super) what: Field<Name<names::StallName>>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node", "sync"]))]
pub(super) struct DiskSlowTable {
    pub(super) node: Field<OneOrMany>,
    /// The delay added to each fsync.
    pub(super) sync: Field<DurationRangeText>,
}

/// The connections to reset. Set exactly one key.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct ResetTable {
    /// Every connection of these nodes.
    pub(super) node: Field<OneOrMany>,
    /// Every connection of this group of clients.
    pub(super) client: Field<String>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["from", "to", "add"]))]
pub(super) struct LatencyTable {
    pub(super) from: Field<OneOrMany>,
    pub(super) to: Field<OneOrMany>,
    /// The extra latency: a duration, or a range that is sampled for each datagram.
    pub(super) add: Field<DurationRangeText>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["from", "to", "share"]))]
pub(super) struct ShareTable {
    pub(super) from: Field<OneOrMany>,
    pub(super) to: Field<OneOrMany>,
    /// The probability that a datagram is affected.
    #[schemars(range(min = 0, max = 1))]
    pub(super) share: Field<f64>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["from", "to", "share", "delay"]))]
pub(super) struct ReorderTable {
    pub(super) from: Field<OneOrMany>,
    pub(super) to: Field<OneOrMany>,
    /// The probability that a datagram is delayed.
    #[schemars(range(min = 0, max = 1))]
    pub(super) share: Field<f64>,
    /// The delay of the affected datagrams.
    pub(super) delay: Field<DurationRangeText>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["from", "to", "rate"]))]
pub(super) struct BandwidthTable {
    pub(super) from: Field<OneOrMany>,
    pub(super) to: Field<OneOrMany>,
    /// The bandwidth limit, in bytes per second.
    pub(super) rate: Field<SizeText>,
    /// The size of the link's buffer. Datagrams that do not fit are dropped. Default 64KiB.
    pub(super) queue: Field<SizeText>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["isolate", "period"]))]
pub(super) struct FlapTable {
    /// Cut these nodes off, as one group, from all other nodes.
    pub(super) isolate: Field<OneOrMany>,
    /// The length of one cycle. The nodes are isolated for the first half and connected for the second.
    pub(super) period: Field<DurationText>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node"]))]
pub(super) struct RollingTable {
    pub(super) node: Field<OneOrMany>,
    /// How long each node stays down. Default 1s.
    pub(super) down: Field<DurationText>,
    /// The time between starting one node and stopping the next. Default 2s.
    pub(super) pause: Field<DurationText>,
    /// How to stop each node: `kill` it immediately, or `stop` it gracefully. Default `kill`.
    pub(super) how: Field<Name<names::StopName>>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node", "poll"]))]
pub(super) struct SlowCpuTable {
    pub(super) node: Field<OneOrMany>,
    /// The CPU time that each poll of a task takes.
    pub(super) poll: Field<DurationText>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node", "what"]))]
pub(super) struct DiskErrorTable {
    pub(super) node: Field<OneOrMany>,
    /// The operations that fail: fsyncs (`sync`), reads (`read`), or writes because the disk is full (`no-space`).
    pub(super) what: Field<Name<names::DiskErrorName>>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node"]))]
pub(super) struct BitRotTable {
    pub(super) node: Field<OneOrMany>,
    /// The number of bits to flip. Default 1.
    #[schemars(range(min = 1, max = 1000))]
    pub(super) bits: Field<u64>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node"]))]
pub(super) struct MisdirectTable {
    pub(super) node: Field<OneOrMany>,
    /// The number of misdirected writes. Default 1.
    #[schemars(range(min = 1, max = 1000))]
    pub(super) writes: Field<u64>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node"]))]
pub(super) struct LoseFileTable {
    pub(super) node: Field<OneOrMany>,
    /// Delete a random file whose name starts with this prefix, such as `wal-` or `pages-`. Default: any file.
    pub(super) prefix: Field<String>,
}

/// A jump of the wall clock. Set exactly one of `forward` and `back`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node"]))]
pub(super) struct ClockJumpTable {
    pub(super) node: Field<OneOrMany>,
    /// How far to move the clock forward.
    pub(super) forward: Field<DurationText>,
    /// How far to move the clock back.
    pub(super) back: Field<DurationText>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node", "rate"]))]
pub(super) struct ClockDriftTable {
    pub(super) node: Field<OneOrMany>,
    /// The clock speed relative to true time. For example, 1.1 runs 10% fast.
    #[schemars(range(min = 0.01, max = 100))]
    pub(super) rate: Field<f64>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node"]))]
pub(super) struct ClockFreezeTable {
    pub(super) node: Field<OneOrMany>,
    /// The clocks to stop: only the `wall` clock, or `both` the wall and monotonic clocks, including timers. Default
    /// both.
    pub(super) what: Field<Name<names::FreezeName>>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["client", "poll"]))]
pub(super) struct SlowConsumerTable {
    /// The name of a group of publishers, consumers or getters.
    pub(super) client: Field<String>,
    /// The CPU time that each poll of a client takes.
    pub(super) poll: Field<DurationText>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["client"]))]
pub(super) struct ClientTable {
    /// The name of a group of publishers, consumers or getters.
    pub(super) client: Field<String>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["client", "every"]))]
pub(super) struct ChurnTable {
    /// The name of a group of publishers, consumers or getters.
    pub(super) client: Field<String>,
    /// The interval at which the connections break.
    pub(super) every: Field<DurationText>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["client", "every"]))]
pub(super) struct ChannelCloseTable {
    /// The name of a publisher group.
    pub(super) client: Field<String>,
    /// The interval at which each publisher's channel is closed.
    pub(super) every: Field<DurationText>,
    /// `clean`: the client closes the channel. `error`: the client refers to a missing queue, so the broker closes the
    /// channel. `half`: the client closes the channel in the middle of a message, so the broker closes the connection.
    /// Default `clean`.
    pub(super) how: Field<Name<names::ChannelEndName>>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["client"]))]
pub(super) struct PublisherTable {
    /// The name of a publisher group.
    pub(super) client: Field<String>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["queue", "to"]))]
pub(super) struct TransferTable {
    pub(super) queue: Field<String>,
    /// The new leader. The target must select a single node.
    pub(super) to: Field<TargetText>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["queue", "node"]))]
pub(super) struct VoterTable {
    pub(super) queue: Field<String>,
    /// The voter to add or remove. The target must select a single node.
    pub(super) node: Field<TargetText>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["node"]))]
pub(super) struct MemberTable {
    /// The single node to add or remove. In `add-member`, `spare` selects the first spare that no earlier step adds.
    pub(super) node: Field<TargetText>,
}
