//! The shape of a scenario file, as serde reads it and as the JSON schema shows it.
//!
//! Every value keeps its place in the file, and every key may be missing here: what must be there is said by the
//! schema (`required`), which [`super::shape`] enforces before anything is read. Doc comments below are what editors
//! show to those who write scenarios.

use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;

use super::{
    Metric, findings,
    findings::STANDSTILL_MAX,
    step_table::StepTable,
    subscribers::SubscribersTable,
    values::{At, DurationRangeText, DurationText, Field, Name, SizeRangeText, SizeText, TargetText, names},
};

/// A scenario: a cluster, its load, what is done to it, and what must hold all the same.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["version", "name", "run", "cluster"]))]
pub(super) struct File {
    /// The version of this format: 1.
    #[schemars(extend("examples" = [1]))]
    pub(super) version: Field<u32>,
    /// Letters, digits, `-`, `_` and `.`; reports and folders carry it.
    pub(super) name: Field<String>,
    /// What the scenario shows, in a sentence.
    pub(super) description: Field<String>,
    pub(super) tags: Vec<At<String>>,
    /// A planted bug to switch on in every node. For scenarios that prove that a checker can fail.
    pub(super) sabotage: Field<Name<names::SabotageName>>,
    /// A planted bug of the kind that the scenario is about. `ferret run --sabotage matching` switches it on, and the
    /// run must then fail.
    pub(super) matching_sabotage: Field<Name<names::SabotageName>>,
    pub(super) run: RunTable,
    pub(super) cluster: ClusterTable,
    pub(super) queues: Vec<At<QueueTable>>,
    pub(super) exchanges: Vec<At<ExchangeTable>>,
    pub(super) publishers: Vec<At<PublishersTable>>,
    pub(super) consumers: Vec<At<ConsumersTable>>,
    pub(super) getters: Vec<At<GettersTable>>,
    pub(super) lockers: Vec<At<LockersTable>>,
    pub(super) subscribers: Vec<At<SubscribersTable>>,
    pub(super) admins: Vec<At<AdminsTable>>,
    pub(super) timeline: TimelineTable,
    /// Faults that each seed draws for itself, besides the timeline's own.
    pub(super) swarm: Field<SwarmTable>,
    pub(super) expect: ExpectTable,
    /// What this file reproduces. Written by `ferret shrink`, read by `ferret replay`; it changes nothing in a run.
    pub(super) repro: Field<ReproTable>,
}

/// What a reproducer must show again.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["violates", "trace"]))]
pub(super) struct ReproTable {
    /// An invariant, or `panic` for an assertion of the broker's own.
    pub(super) violates: Field<Name<names::InvariantOrPanic>>,
    /// The trace hash of the run that showed it.
    pub(super) trace: Field<String>,
    /// Which build of Ferret that was.
    pub(super) build: Field<String>,
    /// The command that found the failure first.
    pub(super) found_by: Field<String>,
    /// A hash of this file, but for its blank lines, its comments and this line. Shows whether it was edited.
    pub(super) text_hash: Field<String>,
}

/// How long, how often, and in which weather.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["duration"]))]
pub(super) struct RunTable {
    /// Clients publish for this long, in virtual time. Then faults heal, the queues are drained, the run is judged.
    pub(super) duration: Field<DurationText>,
    /// The most that the final drain may take. Default 20s.
    pub(super) drain: Field<DurationText>,
    /// The seeds to run with, unless the command line names others. Default: seed 1 only.
    pub(super) seeds: Field<SeedsTable>,
    /// The step of virtual time, 100us to 100ms. Smaller is finer and slower. Default 1ms.
    pub(super) tick: Field<DurationText>,
    /// The client library of the workload. Default native.
    pub(super) client: Field<Name<names::ClientName>>,
    pub(super) net: NetTable,
    pub(super) disk: DiskTable,
    /// How often Warren takes rare but legal turns (syncs held, messages lost, late or twice, logs compacted early,
    /// live nodes given up): a factor to the usual frequency, 0 to 20. Default 0, never.
    #[schemars(range(min = 0, max = 20))]
    pub(super) chaos: Field<f64>,
    /// After the last fault is healed, the time within which all must be well. Default 15s.
    pub(super) liveness: Field<DurationText>,
    /// A publish without an answer for this long has an unknown outcome. Default 10s.
    pub(super) publish_timeout: Field<DurationText>,
}

/// The seeds `from`, `from + 1`, …, `count` of them.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct SeedsTable {
    /// The first seed. Default 1.
    #[schemars(range(min = 0))]
    pub(super) from: Field<u64>,
    /// How many. Default 1.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub(super) count: Field<u64>,
}

/// The network between any two hosts.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct NetTable {
    /// One way, per datagram. Default 1ms..5ms.
    pub(super) latency: Field<DurationRangeText>,
    /// Probability that a datagram is lost. Default 0.
    #[schemars(range(min = 0, max = 0.9))]
    pub(super) loss: Field<f64>,
    /// Probability that a datagram arrives twice. Default 0.
    #[schemars(range(min = 0, max = 0.9))]
    pub(super) duplicate: Field<f64>,
}

/// The nodes' disks while nothing is wrong with them.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct DiskTable {
    /// How long a sync takes. Default 1ms..3ms.
    pub(super) sync: Field<DurationRangeText>,
    /// The sector size, 512B to 4KiB, a power of two. What a disk is writing when its power fails is lost by whole
    /// sectors, with what had been synced there before. Default 4KiB.
    pub(super) sector: Field<SizeText>,
    /// What each disk holds, at least 16MiB. Publishers have to wait while less than a quarter is left. Default: more
    /// than any run writes.
    pub(super) size: Field<SizeText>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["nodes"]))]
pub(super) struct ClusterTable {
    /// Broker nodes, called n1, n2, ….
    #[schemars(range(min = 1, max = 7))]
    pub(super) nodes: Field<u64>,
    /// Nodes beyond those, which wait for a step `add-member`. Default 0.
    #[schemars(range(min = 0, max = 4))]
    pub(super) spares: Field<u64>,
    /// The older Warren that the nodes begin with, by its commit. A `rolling-restart` brings them up to today's. Only
    /// the program `ferret-upgrades` has one: 4a93df2. Default: all are of today.
    #[schemars(extend("examples" = ["4a93df2"]))]
    pub(super) from: Field<String>,
    /// Log entries after which a queue's log is cut behind a snapshot. Default 4096.
    #[schemars(range(min = 16, max = 1_000_000))]
    pub(super) compact_after: Field<u64>,
    /// Bytes that may wait for a queue at a node; beyond that the node stops the queue's publishers and says so
    /// (`connection.blocked`), until half of it is left. Default 8MiB.
    pub(super) backlog: Field<SizeText>,
    /// What messages may take of each Warren node's memory (`warren serve --memory`), 1MiB or more. At half of it
    /// queues move to disk; beyond it publishers have to wait. Default: no limit.
    pub(super) memory: Field<SizeText>,
    /// How long a client may keep a message that it neither acks nor gives back, up to 24h; then the broker closes its
    /// channel (`consumer_timeout`). 0s is for ever. Default 30min.
    pub(super) consumer_timeout: Field<DurationText>,
    /// A file of definitions (JSON), as RabbitMQ and Warren export them. The queues and exchanges that this scenario
    /// names are as they stand there, with all that their messages can reach. A path from this file's folder.
    #[schemars(extend("examples" = ["broker.json"]))]
    pub(super) definitions: Field<String>,
    /// The virtual host of the definitions. Default: `/`, or the only one that has queues.
    pub(super) vhost: Field<String>,
    /// The file of definitions that was written into this text. Ferret writes it; it changes nothing in a run.
    pub(super) defined_by: Field<String>,
    /// Lines for the rabbitmq.conf of `ferret live --broker rabbitmq`. They go before Ferret's own. Default: none.
    #[schemars(extend("examples" = ["net_ticktime = 10"]))]
    pub(super) rabbitmq_conf: Field<String>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["name"]))]
pub(super) struct QueueTable {
    pub(super) name: Field<String>,
    /// How RabbitMQ keeps the queue: replicated by Raft (quorum), on one node (classic), or on one node with mirrors on
    /// all others (mirrored). Warren replicates all of them by Raft. Default quorum.
    #[serde(rename = "type")]
    pub(super) kind: Field<Name<names::QueueTypeName>>,
    /// Voting replicas. Default: 3, or all nodes if there are fewer.
    #[schemars(range(min = 1, max = 7))]
    pub(super) group_size: Field<u64>,
    /// Messages are given up after this time (`x-message-ttl`), 10ms to 1h. Default: never.
    pub(super) ttl: Field<DurationText>,
    /// How many messages may be ready (`x-max-length`). Default: no limit.
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub(super) max_length: Field<u64>,
    /// How many bytes of messages may be ready (`x-max-length-bytes`). Default: no limit.
    pub(super) max_length_bytes: Field<SizeText>,
    /// What becomes of a message too many (`x-overflow`): the oldest one is given up, or the new one refused, or
    /// refused and dead-lettered. Default drop-head.
    pub(super) overflow: Field<Name<names::OverflowName>>,
    /// How often a message may be put back until it is given up (`x-delivery-limit`). Default: no limit.
    #[schemars(range(min = 0, max = 1_000_000))]
    pub(super) delivery_limit: Field<u32>,
    /// The queue that gets what this one gives up, and what consumers reject (`x-dead-letter-exchange`). Default: none.
    pub(super) dead_letters: Field<String>,
    /// The exchange that gets it instead (`x-dead-letter-exchange`), one of `[[exchanges]]`; it must lead to one queue.
    pub(super) dead_letter_exchange: Field<String>,
    /// The routing key for that exchange (`x-dead-letter-routing-key`). Default: the message's own.
    pub(super) dead_letter_key: Field<String>,
    /// The highest priority that messages can have (`x-max-priority`). Default 0, all are equal.
    #[schemars(range(min = 0, max = 255))]
    pub(super) priorities: Field<u32>,
    /// Whether one consumer is served at a time (`x-single-active-consumer`). Default false.
    pub(super) single_active: Field<bool>,
    /// Whether a policy of the broker says what becomes of messages, and not the queue's declaration. Default false.
    pub(super) by_policy: Field<bool>,
}

/// An exchange that exists from the start, with its bindings.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["name"]))]
pub(super) struct ExchangeTable {
    pub(super) name: Field<String>,
    /// What decides where a message goes: its routing key, a pattern for that, its headers, or nothing (fanout).
    /// Default direct.
    #[serde(rename = "type")]
    pub(super) kind: Field<Name<names::ExchangeTypeName>>,
    /// Whether it keeps messages for as long as their publishers' `delay` says (`x-delayed-message`). Default false.
    pub(super) delayed: Field<bool>,
    /// Whether only other exchanges can send to it, and no client. Default false.
    pub(super) internal: Field<bool>,
    /// The exchange that gets what none of the bindings takes (`alternate-exchange`); it stands further up. Default:
    /// none.
    pub(super) alternate: Field<String>,
    /// The queues that are bound from the start, each with its own name as the key. Default: none.
    pub(super) queues: Vec<At<String>>,
    /// Further bindings from the start, with keys or headers. Default: none.
    pub(super) bindings: Vec<At<BindingTable>>,
}

/// A way from an exchange to a queue, or to another exchange.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct BindingTable {
    pub(super) queue: Field<String>,
    /// In place of the queue: one of `[[exchanges]]` that stands further up.
    pub(super) exchange: Field<String>,
    /// The routing key, or for a topic exchange a pattern: `*` stands for one word, `#` for any number. Default: the
    /// queue's name; to another exchange, all messages of a topic exchange.
    pub(super) key: Field<String>,
    /// What a headers exchange looks for in a message.
    pub(super) headers: BTreeMap<String, String>,
    /// Whether a message needs all of the headers, or any one of them. Default all.
    #[serde(rename = "match")]
    pub(super) matching: Field<Name<names::MatchName>>,
}

/// Clients that publish.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["name", "queue", "rate"]))]
pub(super) struct PublishersTable {
    /// The clients are called name-1, name-2, ….
    pub(super) name: Field<String>,
    /// How many clients. Default 1.
    #[schemars(range(min = 1, max = 1000))]
    pub(super) count: Field<u32>,
    /// The queue that is published to. Through an exchange, others may get the messages as well.
    pub(super) queue: Field<String>,
    /// An exchange of `[[exchanges]]`. Default: the default exchange, which routes to `queue`.
    pub(super) exchange: Field<String>,
    /// The routing key for the exchange. Default: the queue's name.
    pub(super) key: Field<String>,
    /// Headers of the messages, for a headers exchange.
    pub(super) headers: BTreeMap<String, String>,
    /// How long messages live, 10ms to 1h (`expiration`). Default: as long as their queue lets them.
    pub(super) expires: Field<DurationText>,
    /// How long a `delayed` exchange keeps messages before it routes them (`x-delay`); shorter than the final drain.
    pub(super) delay: Field<DurationText>,
    /// Whether messages carry properties and headers, which must arrive as they were sent. Default false.
    pub(super) properties: Field<bool>,
    /// The priority of their messages, for queues with `priorities`. Default 0.
    #[schemars(range(min = 0, max = 255))]
    pub(super) priority: Field<u32>,
    /// Whether a message that no queue takes comes back. Otherwise it is confirmed and dropped. Default true.
    pub(super) mandatory: Field<bool>,
    /// Whether each client declares the queue whenever it opens a channel. If not, the queue was declared at the start,
    /// by a client of the harness. Default true.
    pub(super) declare: Field<bool>,
    /// Publisher confirms. Default true.
    pub(super) confirms: Field<bool>,
    /// In place of confirms, each message is a transaction, behind one that is rolled back. Default false.
    pub(super) transactions: Field<bool>,
    /// Whether the routing key is in a `BCC` header, which no consumer may see. Default false.
    pub(super) bcc: Field<bool>,
    /// How many channels each client's connection has; they share the work. Default 1.
    #[schemars(range(min = 1, max = 100))]
    pub(super) channels: Field<u32>,
    /// Messages per virtual second, each client.
    pub(super) rate: Field<f64>,
    /// The most messages that each client publishes. Default: no limit but the load's end.
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub(super) messages: Field<u64>,
    /// Bytes per message, such as `"1KiB"` or `"64B..4KiB"`, from 64B to 16MiB. Default 128B.
    pub(super) body: Field<SizeRangeText>,
    /// The most publishes without an outcome at a time. Default 100.
    #[schemars(range(min = 1, max = 100_000))]
    pub(super) in_flight: Field<u32>,
    /// Whether a publish of unknown outcome is tried again, as a new attempt. Default true.
    pub(super) retry: Field<bool>,
    /// How long into the load they begin. Default: with it.
    pub(super) start: Field<DurationText>,
    /// For how long from then on their rate grows, from a tenth to the whole. Default: not at all.
    pub(super) ramp: Field<DurationText>,
    /// How long into the load they publish. Default: to its end.
    pub(super) until: Field<DurationText>,
    /// Which node to connect to: a target, or `"spread"` over all. Default spread.
    pub(super) node: Field<TargetText>,
}

/// Clients that consume.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["name", "queue"]))]
pub(super) struct ConsumersTable {
    /// The clients are called name-1, name-2, ….
    pub(super) name: Field<String>,
    /// How many clients. Default 1.
    #[schemars(range(min = 1, max = 1000))]
    pub(super) count: Field<u32>,
    pub(super) queue: Field<String>,
    /// Whether each client declares the queue whenever it opens a channel. If not, the queue was declared at the start,
    /// by a client of the harness. Default true.
    pub(super) declare: Field<bool>,
    /// Default manual.
    pub(super) ack: Field<Name<names::AckName>>,
    /// Unacknowledged deliveries under way to one consumer; 0 is unlimited. Default 50.
    #[schemars(range(min = 0, max = 65_535))]
    pub(super) prefetch: Field<u32>,
    /// Time from a delivery to its ack: a duration or a range. Default 0s.
    pub(super) work: Field<DurationRangeText>,
    /// The fraction of first deliveries that is nacked with requeue. Default 0.
    #[schemars(range(min = 0, max = 1))]
    pub(super) requeue: Field<f64>,
    /// The fraction of first deliveries that is rejected for good. Default 0.
    #[schemars(range(min = 0, max = 1))]
    pub(super) reject: Field<f64>,
    /// The fraction of messages that nobody can process: each consumer puts them back, until the queue gives them up.
    /// Default 0.
    #[schemars(range(min = 0, max = 1))]
    pub(super) poison: Field<f64>,
    /// How long into the load they work; what comes later rests in the queue. Default: until the final drain.
    pub(super) until: Field<DurationText>,
    /// How many channels each client's connection has, with a consumer on each. Default 1.
    #[schemars(range(min = 1, max = 100))]
    pub(super) channels: Field<u32>,
    /// Further queues that each channel consumes from. `prefetch` is then one limit for all of them together
    /// (`basic.qos` with `global`), as workers of Celery have it. Default: none.
    pub(super) also: Vec<At<String>>,
    /// While they have credit, no consumer of a lower priority is served (`x-priority`). Default 0.
    #[schemars(range(min = -1000, max = 1000))]
    pub(super) priority: Field<i32>,
    /// How many deliveries are acked at once (`multiple`). Default 1.
    #[schemars(range(min = 1, max = 65_535))]
    pub(super) ack_every: Field<u32>,
    /// A queue to which each message is published, on the same channel, before it is acked.
    pub(super) forward: Field<String>,
    /// How often they cancel their consumer and consume again: a duration or a range. Default: never.
    pub(super) cancel_every: Field<DurationRangeText>,
    /// What they do then with the messages that they hold: `finish` them, or give them all back by one `nack` or by
    /// `recover`. Default finish.
    pub(super) on_cancel: Field<Name<names::OnCancelName>>,
    /// Whether they work on all that they hold at once, so that acks come out of order. Default false.
    pub(super) any_order: Field<bool>,
    /// Whether they reject with `basic.nack` in place of `basic.reject`. Default false.
    pub(super) reject_by_nack: Field<bool>,
    /// Whether each settle is a transaction; its opposite is rolled back before it. Default false.
    pub(super) transactions: Field<bool>,
    /// How often they end their connection and come again: a duration or a range. Default: never.
    pub(super) leave_every: Field<DurationRangeText>,
    /// How they do so: `close` in order, with acks under way, `vanish` without a word, or `either`. Default close.
    pub(super) leave: Field<Name<names::LeaveName>>,
    /// Which node to connect to: a target, or `"spread"` over all. Default spread.
    pub(super) node: Field<TargetText>,
}

/// Clients that poll with `basic.get`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["name", "queue", "rate"]))]
pub(super) struct GettersTable {
    /// The clients are called name-1, name-2, ….
    pub(super) name: Field<String>,
    /// How many clients. Default 1.
    #[schemars(range(min = 1, max = 1000))]
    pub(super) count: Field<u32>,
    pub(super) queue: Field<String>,
    /// Whether each client declares the queue whenever it opens a channel. If not, the queue was declared at the start,
    /// by a client of the harness. Default true.
    pub(super) declare: Field<bool>,
    /// Gets per virtual second, each client.
    pub(super) rate: Field<f64>,
    /// Default manual.
    pub(super) ack: Field<Name<names::AckName>>,
    /// How long into the load they work; what comes later rests in the queue. Default: until the final drain.
    pub(super) until: Field<DurationText>,
    /// Which node to connect to: a target, or `"spread"` over all. Default spread.
    pub(super) node: Field<TargetText>,
}

/// Clients that use a queue of one message as a lock: they take it, hold it for a while, and give it back.
///
/// The harness puts the message into the queue. Nobody but lockers may use that queue.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["name", "queue"]))]
pub(super) struct LockersTable {
    /// The clients are called name-1, name-2, ….
    pub(super) name: Field<String>,
    /// How many clients. Default 3.
    #[schemars(range(min = 1, max = 1000))]
    pub(super) count: Field<u32>,
    pub(super) queue: Field<String>,
    /// With gets, or through a consumer with a prefetch of 1. Default get.
    pub(super) take: Field<Name<names::TakeName>>,
    /// Time from taking the lock to giving it back: a duration or a range. Default 100ms..500ms.
    pub(super) hold: Field<DurationRangeText>,
    /// Time from a get that found nothing, or from giving back, to the next get. Default 50ms..200ms.
    pub(super) retry: Field<DurationRangeText>,
    /// Which node to connect to: a target, or `"spread"` over all. Default spread.
    pub(super) node: Field<TargetText>,
}

/// Clients that change queues and bindings while others use them.
///
/// They send their requests one after the other, over and over. When the load ends, they declare the queue and bind it
/// as at the start.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["name", "queue", "rate", "requests"]))]
pub(super) struct AdminsTable {
    /// The clients are called name-1, name-2, ….
    pub(super) name: Field<String>,
    /// How many clients. Default 1.
    #[schemars(range(min = 1, max = 1000))]
    pub(super) count: Field<u32>,
    pub(super) queue: Field<String>,
    /// The exchange that `bind` and `unbind` are about.
    pub(super) exchange: Field<String>,
    /// Requests per virtual second, each client.
    pub(super) rate: Field<f64>,
    /// What they ask for, in this order.
    #[schemars(length(min = 1))]
    pub(super) requests: Vec<At<Name<names::RequestName>>>,
    /// How long into the load they ask for changes. Default: to its end.
    pub(super) until: Field<DurationText>,
    /// Which node to connect to: a target, or `"spread"` over all. Default spread.
    pub(super) node: Field<TargetText>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct TimelineTable {
    pub(super) steps: Vec<At<StepTable>>,
}

/// Which faults are drawn from the seed. Each seed has a random half of them at its disposal. Drawn steps are written
/// into the record; they may miss, but not all of them.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct SwarmTable {
    /// The kinds of fault to draw from. Default: all but `lose-file`, `back-up` and `restore`. `add-member` raises
    /// `spares` as far as it is needed; `remove-member` leaves three members at least.
    pub(super) faults: Field<Vec<At<Name<names::SwarmKindName>>>>,
    /// Kinds of fault that are not drawn.
    pub(super) without: Vec<At<Name<names::SwarmKindName>>>,
    /// The most faults per virtual minute; each seed has a number of its own, from a quarter of it up. Default 24.
    #[schemars(range(min = 0.1, max = 600))]
    pub(super) intensity: Field<f64>,
    /// How long faults last; short ones are as frequent as long ones. Default 100ms..8s.
    #[serde(rename = "for")]
    pub(super) lasts: Field<DurationRangeText>,
    /// Whether each seed draws how slow and lossy the network is and how slow the disks are. Default true.
    pub(super) weather: Field<bool>,
    /// Whether each seed draws how clients behave, where the file does not say it: who declares, how they publish,
    /// settle, cancel and leave, and who deletes and purges under them. Default false; true with `--swarm`.
    pub(super) clients: Field<bool>,
    /// Whether some seeds begin the cluster with fewer nodes, which then grows. Default false; true with `--swarm`.
    pub(super) growth: Field<bool>,
    /// Whether each seed draws further queues with their clients, the settings that the file leaves out, and faults in
    /// sequences that build on each other. Default false.
    pub(super) combinations: Field<bool>,
}

/// What a run must show to pass.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct ExpectTable {
    /// What must hold, and must have been checked. `["all"]`, the default: all that this scenario can show.
    pub(super) invariants: Field<Vec<At<Name<names::InvariantOrAll>>>>,
    /// What must be found violated, exactly. For scenarios with a planted bug.
    pub(super) violated: Vec<At<Name<names::InvariantName>>>,
    /// What must have happened at least once.
    pub(super) sometimes: Vec<At<Name<names::SometimesName>>>,
    /// Limits by metric, such as `"confirm.p99" = "< 400ms"`.
    #[schemars(schema_with = "thresholds_schema")]
    pub(super) thresholds: BTreeMap<String, At<String>>,
    /// Turns a finding into a warning, or a warning into a failure: `{ app-poison = "warn", app-drops = "fail" }`.
    #[schemars(schema_with = "findings::schema")]
    findings: BTreeMap<String, At<String>>,
    /// How many faults must have had an effect, at least, whatever may miss. Default 0.
    #[schemars(range(min = 0))]
    pub(super) effective_faults: Field<u64>,
}

fn thresholds_schema(_: &mut SchemaGenerator) -> Schema {
    let limit = |metric: Metric| {
        (metric.name().to_owned(), serde_json::json!({ "type": "string", "examples": [metric.example()] }))
    };
    let mut properties: serde_json::Map<String, serde_json::Value> = Metric::ALL.into_iter().map(limit).collect();
    properties.insert(STANDSTILL_MAX.to_owned(), serde_json::json!({ "type": "string", "examples": ["< 5s"] }));
    json_schema!({
        "type": "object",
        "description": "Limits by metric, such as `\"confirm.p99\" = \"< 400ms\"`.",
        "properties": properties,
        "additionalProperties": false
    })
}
