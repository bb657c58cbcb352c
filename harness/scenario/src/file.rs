//! The serde types of a scenario file, from which the JSON schema is derived.
//!
//! Every value keeps its source span. Every key is optional in these types: the schema lists the `required` keys, and
//! [`super::shape`] enforces them before deserialization. Editors show the doc comments below to scenario authors.

use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;

use super::{
    DeadLetterStrategy, Metric,
    application::{
        hosts::HostsTable,
        tables::{ApplicationTable, CheckTable, ProcessTable, load::LoadTable, services::ServiceTable},
    },
    findings,
    step_table::StepTable,
    subscribers::SubscribersTable,
    values::{At, DurationRangeText, DurationText, Field, Name, SizeRangeText, SizeText, TargetText, names},
};

/// A scenario: a cluster, a workload, the faults to inject, and the pass criteria.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["version", "name", "run", "cluster"]))]
pub(super) struct File {
    /// The path of another scenario, relative to this file's folder. It supplies all keys that this file lacks, except
    /// `name`. Tables merge by key, and lists of named tables by `name`.
    #[schemars(extend("examples" = ["ferret.toml"]))]
    pub(super) extends: Field<String>,
    /// The version of this format: 1.
    #[schemars(extend("examples" = [1]))]
    pub(super) version: Field<u32>,
    /// The scenario's name, used in reports and folder names. May contain letters, digits, `-`, `_` and `.`.
    pub(super) name: Field<String>,
    /// A one-sentence description of the scenario.
    pub(super) description: Field<String>,
    pub(super) tags: Vec<At<String>>,
    /// A planted bug to enable on every node, to prove that a checker can fail.
    pub(super) sabotage: Field<Name<names::SabotageName>>,
    /// A planted bug that this scenario should detect. `ferret run --sabotage matching` enables it, and the run must
    /// then fail.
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
    /// Settings for all processes and checks.
    pub(super) application: ApplicationTable,
    /// Further host names, each with its nodes and processes: `{ mq = ["cluster"], db = ["postgres"] }`. A name with an
    /// empty list refuses connections. Each process and node already has its own name, and `rabbitmq` means all nodes.
    pub(super) hosts: HostsTable,
    /// The services of your application.
    #[schemars(length(max = 200))]
    pub(super) processes: Vec<At<ProcessTable>>,
    /// Ready-made servers and HTTP stubs, by name.
    pub(super) services: BTreeMap<String, At<ServiceTable>>,
    /// Requests or messages for your application.
    pub(super) load: Vec<At<LoadTable>>,
    /// Commands that verify your application's data.
    pub(super) checks: Vec<At<CheckTable>>,
    pub(super) timeline: TimelineTable,
    /// Random faults that are generated from each seed, in addition to the timeline.
    pub(super) swarm: Field<SwarmTable>,
    pub(super) expect: ExpectTable,
    /// The failure that this file reproduces. Written by `ferret shrink` and read by `ferret replay`. It does not
    /// affect the run.
    pub(super) repro: Field<ReproTable>,
    /// Written by Ferret when it imports `[cluster] definitions`.
    pub(super) left_out: LeftOutTable,
}

/// What the imported queues and exchanges lack. Ferret writes this table, and prints its entries as notes.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct LeftOutTable {
    /// The entries of `[cluster] definitions` that the built-in clients run without, each with the reason.
    pub(super) definitions: Vec<At<String>>,
}

/// The failure that a reproducer must reproduce.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["violates", "trace"]))]
pub(super) struct ReproTable {
    /// The violated invariant or check, or `panic` for a failed assertion in the broker.
    pub(super) violates: Field<String>,
    /// The trace hash of the failing run.
    pub(super) trace: Field<String>,
    /// The Ferret build that produced the failing run.
    pub(super) build: Field<String>,
    /// A hash of the programs of `[[processes]]` and `[[checks]]`, used to detect changes to them.
    pub(super) programs: Field<String>,
    /// The id of each container image, by its name, used to detect changes to them.
    pub(super) images: std::collections::BTreeMap<String, At<String>>,
    /// The command that found the failure first.
    pub(super) found_by: Field<String>,
    /// A hash of this file, used to detect edits. Blank lines, comments and this line are excluded.
    pub(super) text_hash: Field<String>,
}

/// Run settings: duration, seeds, and baseline network and disk behavior.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["duration"]))]
pub(super) struct RunTable {
    /// How long clients publish, in virtual time. A step with `for` and the recovery from it can take longer. Ferret
    /// then heals all faults, drains the queues and checks the run.
    pub(super) duration: Field<DurationText>,
    /// The timeout for the final drain. Default 20s, which is extended as long as new messages arrive.
    pub(super) drain: Field<DurationText>,
    /// The seeds to run with, unless the command line names others. Default: seed 1 only.
    pub(super) seeds: Field<SeedsTable>,
    /// The resolution of virtual time, 100us to 100ms. A smaller tick is more precise but slower. Default 1ms, or
    /// 10ms with `[[processes]]`.
    pub(super) tick: Field<DurationText>,
    /// The client library of the workload. Default native.
    pub(super) client: Field<Name<names::ClientName>>,
    pub(super) net: NetTable,
    pub(super) disk: DiskTable,
    /// A multiplier, 0 to 20, for the probability of Warren's chaos points. They trigger rare but legal behavior:
    /// delayed fsyncs, lost, late or duplicate messages, early compaction, and live nodes treated as failed. Default 0
    /// (disabled).
    #[schemars(range(min = 0, max = 20))]
    pub(super) chaos: Field<f64>,
    /// Whether a simulation counts the broker's own steps, such as its fsyncs and its messages of Raft. The report
    /// lists their names, for `after = { step = … }`. Default false.
    pub(super) record_steps: Field<bool>,
    /// The time within which the cluster must recover after the last fault is healed. Default 15s.
    pub(super) liveness: Field<DurationText>,
    /// How long a publisher waits for a confirm before it records the outcome as unknown. Default 10s.
    pub(super) publish_timeout: Field<DurationText>,
}

/// A range of `count` consecutive seeds that starts at `from`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct SeedsTable {
    /// The first seed. Default 1.
    #[schemars(range(min = 0))]
    pub(super) from: Field<u64>,
    /// The number of seeds. Default 1.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub(super) count: Field<u64>,
}

/// The network between any two hosts.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct NetTable {
    /// The one-way latency of each datagram. Default 1ms..5ms.
    pub(super) latency: Field<DurationRangeText>,
    /// Probability that a datagram is lost. Default 0.
    #[schemars(range(min = 0, max = 0.9))]
    pub(super) loss: Field<f64>,
    /// Probability that a datagram arrives twice. Default 0.
    #[schemars(range(min = 0, max = 0.9))]
    pub(super) duplicate: Field<f64>,
}

/// The behavior of each node's disk when no fault is active.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct DiskTable {
    /// The duration of an fsync. Default 1ms..3ms.
    pub(super) sync: Field<DurationRangeText>,
    /// The sector size, a power of two from 512B to 4KiB. A power loss during a write destroys whole sectors, including
    /// data that was synced to them earlier. Default 4KiB.
    pub(super) sector: Field<SizeText>,
    /// The capacity of each disk, at least 16MiB. Publishers are blocked while less than a quarter is free. Default:
    /// unlimited.
    pub(super) size: Field<SizeText>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["nodes"]))]
pub(super) struct ClusterTable {
    /// The number of broker nodes. They are named n1, n2, ….
    #[schemars(range(min = 1, max = 7))]
    pub(super) nodes: Field<u64>,
    /// The broker of runs in virtual time. `rabbitmq` runs an installation or an `image` of RabbitMQ, and is much
    /// slower. `--broker` overrides it. By default Warren runs, and a run in which RabbitMQ could have lost messages is
    /// undecided.
    pub(super) broker: Field<Name<names::BrokerName>>,
    /// With `broker = "rabbitmq"`: the version that must be installed. Ferret writes it into records and reproducers.
    /// Default: any version.
    #[schemars(extend("examples" = ["4.2.5"]))]
    pub(super) broker_version: Field<String>,
    /// The number of extra nodes that an `add-member` step can add. Default 0.
    #[schemars(range(min = 0, max = 4))]
    pub(super) spares: Field<u64>,
    /// The older version that the nodes start with. A `rolling-restart` upgrades them to the current one. For RabbitMQ,
    /// it is the folder of an installation, relative to this file's folder, or an image. For Warren, it is a commit
    /// that the `ferret-upgrades` program includes: 4a93df2. `--upgrade-from` overrides it. Default: the current
    /// version.
    #[schemars(extend("examples" = ["rabbitmq:3.13", "4a93df2"]))]
    pub(super) from: Field<String>,
    /// The number of log entries after which a queue takes a snapshot and compacts its log. Default 4096.
    /// On an unlimited disk, a lower value also lowers the thresholds for paging, down to 1/64. On RabbitMQ in
    /// virtual time, another value also sets the sizes of segments and files, and the default keeps RabbitMQ's own.
    #[schemars(range(min = 16, max = 1_000_000))]
    pub(super) compact_after: Field<u64>,
    /// The limit on pending publishes for a queue on a node, in bytes. Above it, the node blocks the queue's publishers
    /// (`connection.blocked`) until the backlog falls to half. Default 8MiB.
    pub(super) backlog: Field<SizeText>,
    /// The memory limit for messages on each Warren node (`warren serve --memory`), at least 1MiB. At half the limit,
    /// queues page to disk. Above the limit, publishers are blocked. Default: no limit.
    pub(super) memory: Field<SizeText>,
    /// How long a delivery may stay unsettled before the broker closes the channel (`consumer_timeout`), up to 24h. 0s
    /// disables the timeout. Default 30min.
    pub(super) consumer_timeout: Field<DurationText>,
    /// The path of a JSON definitions file exported by RabbitMQ or Warren, relative to this file's folder. Ferret
    /// imports the queues and exchanges that the scenario uses, and all those reachable from them. With an application
    /// or `--serve`, Ferret imports the whole file into the cluster that it starts.
    #[schemars(extend("examples" = ["broker.json"]))]
    pub(super) definitions: Field<String>,
    /// The application's user, which Ferret creates with all permissions. It may refer to variables. Default guest.
    pub(super) user: Field<String>,
    /// The password of `user`. It may refer to variables, as in `${RABBITMQ_PASSWORD}`. Default guest.
    pub(super) password: Field<String>,
    /// The application's virtual host, which Ferret creates. Default `/`. With `definitions`, it also selects the
    /// queues and exchanges to use. The default is then the one that has the most of the scenario's, and `/` in a tie.
    pub(super) vhost: Field<String>,
    /// The path of the definitions file, relative to this file's folder. Ferret replaces `definitions` with this key
    /// when it copies the queues and exchanges into the scenario. With an application or `--serve`, Ferret reads
    /// the file again and imports all of it into the cluster that it starts, so the file must still exist. Nothing is
    /// imported with `--broker URL`. Runs with built-in clients read it only if `rabbitmq.conf` imports
    /// definitions at each start.
    pub(super) defined_by: Field<String>,
    /// Lines for the rabbitmq.conf of RabbitMQ nodes, simulated or live. They override `rabbitmq-conf-file`. Ferret
    /// names each line that it leaves out. Default: none.
    #[schemars(extend("examples" = ["net_ticktime = 10"]))]
    pub(super) rabbitmq_conf: Field<String>,
    /// The path of your rabbitmq.conf, relative to this file's folder.
    #[schemars(extend("examples" = ["rabbitmq.conf"]))]
    pub(super) rabbitmq_conf_file: Field<String>,
    /// The settings of that file, without passwords. Ferret replaces `rabbitmq-conf-file` with this key.
    pub(super) rabbitmq_conf_copy: Field<String>,
    /// Whether RabbitMQ nodes keep RabbitMQ's own defaults. Otherwise they pause in a minority, and the quorum queues
    /// of built-in clients have no default delivery limit. Default true.
    pub(super) rabbitmq_defaults: Field<bool>,
    /// The nodes in each zone. In virtual time, a node of RabbitMQ 4.4 or later gets its zone as the node tag `zone`,
    /// and as each tag that `member-placement-tag` names. Default: none.
    #[schemars(extend("examples" = [{ "a": ["n1", "n2"], "b": ["n3"] }]))]
    pub(super) zones: Field<BTreeMap<String, Vec<String>>>,
    /// Whether RabbitMQ nodes in virtual time report which functions of their queues, channels and metadata they have
    /// called. It needs Erlang 27 or later. Default false.
    pub(super) function_coverage: Field<bool>,
    /// The feature flags that are disabled when RabbitMQ nodes in virtual time first start. With `khepri_db`, RabbitMQ
    /// 4.2 uses Mnesia, as it does after an upgrade. Default: none.
    #[schemars(extend("examples" = [["khepri_db"]]))]
    pub(super) disabled_feature_flags: Vec<At<String>>,
    /// A helper process with a `port`, such as a load balancer. The publishers, consumers and getters that name no
    /// `node` connect to it.
    pub(super) connect_through: Field<String>,
    /// The container image of RabbitMQ nodes in virtual time. Warren ignores it. Default: `FERRET_RABBITMQ_IMAGE`, or
    /// else the installed RabbitMQ.
    #[schemars(extend("examples" = ["rabbitmq:4.2-management"]))]
    pub(super) image: Field<String>,
    /// The plugins that RabbitMQ nodes enable, such as `rabbitmq_management`. Default: those of `image`, or none.
    pub(super) plugins: Vec<At<String>>,
    /// The path of your enabled_plugins file, relative to this file's folder. Ferret replaces this key with `plugins`.
    #[schemars(extend("examples" = ["enabled_plugins"]))]
    pub(super) enabled_plugins_file: Field<String>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["name"]))]
pub(super) struct QueueTable {
    pub(super) name: Field<String>,
    /// The RabbitMQ queue type: replicated by Raft (quorum), stored on one node (classic), mirrored to all nodes
    /// (mirrored), or a log on all nodes that each consumer reads whole (stream). Warren has no streams, and replicates
    /// the other types by Raft. Default quorum.
    #[serde(rename = "type")]
    pub(super) kind: Field<Name<names::QueueTypeName>>,
    /// Voting replicas. Default: 3, or all nodes if there are fewer.
    #[schemars(range(min = 1, max = 7))]
    pub(super) group_size: Field<u64>,
    /// The time after which messages expire (`x-message-ttl`), up to 10 years. Default: never.
    pub(super) ttl: Field<DurationText>,
    /// The maximum number of ready messages (`x-max-length`). Default: no limit.
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub(super) max_length: Field<u64>,
    /// The maximum total size of ready messages (`x-max-length-bytes`). Default: no limit.
    pub(super) max_length_bytes: Field<SizeText>,
    /// The behavior of a full queue (`x-overflow`): drop the oldest message, reject the new message, or reject and
    /// dead-letter it. Default drop-head.
    pub(super) overflow: Field<Name<names::OverflowName>>,
    /// How many times a message may be requeued before it is dropped or dead-lettered (`x-delivery-limit`). Default:
    /// 20 for a quorum queue of RabbitMQ 4, and otherwise no limit.
    #[schemars(range(min = 0, max = 1_000_000))]
    pub(super) delivery_limit: Field<u32>,
    /// The queue that receives messages that expire, exceed a limit or are rejected (`x-dead-letter-exchange`).
    /// Default: none.
    pub(super) dead_letters: Field<String>,
    /// The exchange that receives dead letters (`x-dead-letter-exchange`), as an alternative to `dead-letters`. It must
    /// be one of `[[exchanges]]` and route to a queue.
    pub(super) dead_letter_exchange: Field<String>,
    /// The routing key of dead letters (`x-dead-letter-routing-key`). Default: the message's original key.
    pub(super) dead_letter_key: Field<String>,
    /// Whether a quorum queue of RabbitMQ keeps each dead letter until its destination confirms it
    /// (`x-dead-letter-strategy`). With a length limit, at-least-once needs `overflow = "reject-publish"`. Default
    /// at-most-once.
    pub(super) dead_letter_strategy: Field<Name<DeadLetterStrategy>>,
    /// The highest message priority (`x-max-priority`). Default 0 (no priorities).
    #[schemars(range(min = 0, max = 255))]
    pub(super) priorities: Field<u32>,
    /// Whether one consumer is served at a time (`x-single-active-consumer`). Default false.
    pub(super) single_active: Field<bool>,
    /// Whether the TTL, limits and dead-lettering are set by a broker policy instead of queue arguments. Default false.
    pub(super) by_policy: Field<bool>,
    /// Whether a run passes if this classic queue or stream loses confirmed messages with the power of a node that
    /// stores it. RabbitMQ confirms them without an fsync. Default false.
    pub(super) may_lose_unsynced: Field<bool>,
    /// The queue's arguments and policy keys in `[cluster] definitions`, as JSON. Ferret writes this key. RabbitMQ
    /// gets them unchanged, as long as they agree with the queue's other keys.
    pub(super) exported: Field<String>,
}

/// An exchange that exists from the start, with its bindings.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["name"]))]
pub(super) struct ExchangeTable {
    pub(super) name: Field<String>,
    /// The exchange type. It routes by exact key (direct), by key pattern (topic), by headers, or to all bindings
    /// (fanout). Default direct.
    #[serde(rename = "type")]
    pub(super) kind: Field<Name<names::ExchangeTypeName>>,
    /// Whether the exchange holds each message for the publisher's `delay` before routing it (`x-delayed-message`).
    /// Default false.
    pub(super) delayed: Field<bool>,
    /// Whether the exchange accepts messages only from other exchanges, not from clients. Default false.
    pub(super) internal: Field<bool>,
    /// The exchange that receives messages that match no binding (`alternate-exchange`). It must be defined earlier in
    /// the file. Default: none.
    pub(super) alternate: Field<String>,
    /// The queues that are bound from the start, each with its own name as the key. Default: none.
    pub(super) queues: Vec<At<String>>,
    /// Additional initial bindings, with routing keys or headers. Default: none.
    pub(super) bindings: Vec<At<BindingTable>>,
}

/// A binding from an exchange to a queue or to another exchange.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct BindingTable {
    pub(super) queue: Field<String>,
    /// The destination exchange, as an alternative to `queue`. It must be defined earlier in `[[exchanges]]`.
    pub(super) exchange: Field<String>,
    /// The binding key. In a topic exchange, `*` matches one word and `#` any number of words. Default: the queue's
    /// name, or `#` from a topic exchange to another exchange.
    pub(super) key: Field<String>,
    /// The headers that a message must have to match, for a headers exchange.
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
    /// The destination queue. With `exchange`, other queues may receive the messages too.
    pub(super) queue: Field<String>,
    /// An exchange of `[[exchanges]]`. Default: the default exchange, which routes to `queue`.
    pub(super) exchange: Field<String>,
    /// The routing key for the exchange. Default: the queue's name.
    pub(super) key: Field<String>,
    /// Headers of the messages, for a headers exchange.
    pub(super) headers: BTreeMap<String, String>,
    /// The per-message TTL (`expiration`), 10ms to 1h. Default: only the queue's TTL applies.
    pub(super) expires: Field<DurationText>,
    /// How long a `delayed` exchange holds each message before routing it (`x-delay`). Must be shorter than `drain`.
    pub(super) delay: Field<DurationText>,
    /// Whether messages carry properties and headers, which must arrive as they were sent. Default false.
    pub(super) properties: Field<bool>,
    /// The message priority. For a quorum queue without `priorities`, Ferret lowers it to at most 4 and says so, unless
    /// `invariants` names `quorum-priority`. Default 0.
    #[schemars(range(min = 0, max = 255))]
    pub(super) priority: Field<u32>,
    /// Whether the broker returns unroutable messages. Otherwise it confirms and drops them. Default true.
    pub(super) mandatory: Field<bool>,
    /// Whether each client declares the queue whenever it opens a channel. Otherwise Ferret declares it once at the
    /// start. Default true.
    pub(super) declare: Field<bool>,
    /// Whether to use publisher confirms. Default true.
    pub(super) confirms: Field<bool>,
    /// Whether to publish each message in a transaction instead of using confirms. A rolled-back transaction precedes
    /// each commit. Default false.
    pub(super) transactions: Field<bool>,
    /// Whether the routing key is in a `BCC` header, which no consumer may see. Default false.
    pub(super) bcc: Field<bool>,
    /// The number of channels per connection. Publishes are distributed over them. Default 1.
    #[schemars(range(min = 1, max = 100))]
    pub(super) channels: Field<u32>,
    /// Messages per virtual second, per client.
    pub(super) rate: Field<f64>,
    /// The maximum number of messages of each client, excluding retries. Default: no limit.
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub(super) messages: Field<u64>,
    /// Bytes per message, such as `"1KiB"` or `"64B..4KiB"`, from 64B to 16MiB. Default 128B.
    pub(super) body: Field<SizeRangeText>,
    /// The maximum number of unconfirmed publishes. Default 100.
    #[schemars(range(min = 1, max = 100_000))]
    pub(super) in_flight: Field<u32>,
    /// Whether a publish is sent again after a nack or an unknown outcome. Default true.
    pub(super) retry: Field<bool>,
    /// When publishing starts, relative to the start of the load. Default: immediately.
    pub(super) start: Field<DurationText>,
    /// The time over which the publish rate ramps up from 10% to 100% of `rate`. Default: no ramp-up.
    pub(super) ramp: Field<DurationText>,
    /// When publishing stops, relative to the start of the load. Default: at the end of the load.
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
    /// Whether each client declares the queue whenever it opens a channel. Otherwise Ferret declares it once at the
    /// start. Default true.
    pub(super) declare: Field<bool>,
    /// The acknowledgement mode. Default manual.
    pub(super) ack: Field<Name<names::AckName>>,
    /// The maximum number of unacked deliveries per consumer. 0 is unlimited. Default 50.
    #[schemars(range(min = 0, max = 65_535))]
    pub(super) prefetch: Field<u32>,
    /// Time from a delivery to its ack: a duration or a range. Default 0s.
    pub(super) work: Field<DurationRangeText>,
    /// The fraction of first deliveries that is nacked with requeue. Default 0.
    #[schemars(range(min = 0, max = 1))]
    pub(super) requeue: Field<f64>,
    /// The fraction of first deliveries that is rejected without requeue. No delivery gets both, so with `requeue` it
    /// should add up to at most 1. Default 0.
    #[schemars(range(min = 0, max = 1))]
    pub(super) reject: Field<f64>,
    /// The fraction of poison messages, which consumers requeue until the delivery limit is exceeded. Default 0.
    #[schemars(range(min = 0, max = 1))]
    pub(super) poison: Field<f64>,
    /// When the consumers stop, relative to the start of the load. Later messages stay in the queue. Default: at the
    /// final drain.
    pub(super) until: Field<DurationText>,
    /// How many channels each client's connection has, with a consumer on each. Default 1.
    #[schemars(range(min = 1, max = 100))]
    pub(super) channels: Field<u32>,
    /// Additional queues that each channel consumes from. They share one `prefetch` limit (`basic.qos` with `global`),
    /// as in Celery workers. Default: none.
    pub(super) also: Vec<At<String>>,
    /// The consumer priority (`x-priority`). Lower-priority consumers receive no messages while these consumers have
    /// prefetch capacity. Default 0.
    #[schemars(range(min = -1000, max = 1000))]
    pub(super) priority: Field<i32>,
    /// How many deliveries are acked at once (`multiple`). Default 1.
    #[schemars(range(min = 1, max = 65_535))]
    pub(super) ack_every: Field<u32>,
    /// A queue to which each message is published, on the same channel, before it is acked.
    pub(super) forward: Field<String>,
    /// The interval at which each client cancels its consumer and subscribes again: a duration or a range. Default:
    /// never.
    pub(super) cancel_every: Field<DurationRangeText>,
    /// How a client handles its unacked deliveries after a cancel: `finish` processing them, or requeue them all with
    /// one `nack` or with `recover`. Default finish.
    pub(super) on_cancel: Field<Name<names::OnCancelName>>,
    /// Whether deliveries are processed concurrently, so that acks are sent out of order. Default false.
    pub(super) any_order: Field<bool>,
    /// Whether to reject with `basic.nack` instead of `basic.reject`. Default false.
    pub(super) reject_by_nack: Field<bool>,
    /// Whether to settle each delivery in a transaction. The client first sends the opposite settlement and rolls it
    /// back. Default false.
    pub(super) transactions: Field<bool>,
    /// The interval at which each client disconnects and reconnects: a duration or a range. Default: never.
    pub(super) leave_every: Field<DurationRangeText>,
    /// How a client disconnects: `close` gracefully with acks in flight, `vanish` without a close handshake, or
    /// `either`. Default close.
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
    /// Whether each client declares the queue whenever it opens a channel. Otherwise Ferret declares it once at the
    /// start. Default true.
    pub(super) declare: Field<bool>,
    /// `basic.get` calls per virtual second, per client.
    pub(super) rate: Field<f64>,
    /// The acknowledgement mode. Default manual.
    pub(super) ack: Field<Name<names::AckName>>,
    /// When polling stops, relative to the start of the load. Later messages stay in the queue. Default: at the final
    /// drain.
    pub(super) until: Field<DurationText>,
    /// Which node to connect to: a target, or `"spread"` over all. Default spread.
    pub(super) node: Field<TargetText>,
}

/// Clients that use a queue with one message as a lock. A client acquires the lock by receiving the message and
/// releases it by requeuing.
///
/// Ferret publishes the message. Only lockers may use the queue.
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
    /// How to acquire the lock: with `basic.get`, or through a consumer with a prefetch of 1. Default get.
    pub(super) take: Field<Name<names::TakeName>>,
    /// How long a client holds the lock: a duration or a range. Default 100ms..500ms.
    pub(super) hold: Field<DurationRangeText>,
    /// The delay before the next `basic.get`, after an empty result or after releasing the lock. Default 50ms..200ms.
    pub(super) retry: Field<DurationRangeText>,
    /// Which node to connect to: a target, or `"spread"` over all. Default spread.
    pub(super) node: Field<TargetText>,
}

/// Clients that change queues and bindings while other clients use them.
///
/// Each client sends its requests in a loop. When the load ends, it restores the queue and its initial bindings.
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
    /// The exchange that `bind`, `unbind`, `delete-exchange` and `declare-exchange` apply to.
    pub(super) exchange: Field<String>,
    /// Requests per virtual second, per client.
    pub(super) rate: Field<f64>,
    /// The requests to send, in order.
    #[schemars(length(min = 1))]
    pub(super) requests: Vec<At<Name<names::RequestName>>>,
    /// When the requests stop, relative to the start of the load. Default: at the end of the load.
    pub(super) until: Field<DurationText>,
    /// Which node to connect to: a target, or `"spread"` over all. Default spread.
    pub(super) node: Field<TargetText>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct TimelineTable {
    pub(super) steps: Vec<At<StepTable>>,
}

/// Settings for random fault generation. Each seed uses a random half of the fault kinds. The generated steps are saved
/// in the run record. At least one step must have an effect.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct SwarmTable {
    /// The fault kinds to choose from. Default: all except `lose-file`, `back-up`, `restore`, `aimed-power-loss`,
    /// `disk-fill`, `frame-loss` and `drain`. `add-member` raises `spares` as needed. `remove-member` keeps at least
    /// three members.
    pub(super) faults: Field<Vec<At<Name<names::SwarmKindName>>>>,
    /// The fault kinds to exclude.
    pub(super) without: Vec<At<Name<names::SwarmKindName>>>,
    /// The maximum number of faults per virtual minute. Each seed uses 25% to 100% of this rate. On RabbitMQ, a
    /// whole run has at most a quarter of this number. Default 24.
    #[schemars(range(min = 0.1, max = 600))]
    pub(super) intensity: Field<f64>,
    /// The range of fault durations, sampled on a logarithmic scale. Default 100ms..8s; with `[[processes]]`,
    /// 100ms..5min.
    #[serde(rename = "for")]
    pub(super) lasts: Field<DurationRangeText>,
    /// Whether to randomize the baseline network latency, loss and duplication, and the fsync time. Default true;
    /// false on RabbitMQ.
    pub(super) weather: Field<bool>,
    /// Whether to randomize the client behavior that the file leaves unset: declaring, publishing, settling,
    /// cancelling, disconnecting, and concurrent deletes and purges. Default false; true with `--swarm`.
    pub(super) clients: Field<bool>,
    /// Whether some seeds start with a smaller cluster and add nodes during the run. Default false; true with
    /// `--swarm`.
    pub(super) growth: Field<bool>,
    /// Whether each seed also generates extra queues with clients, values for unset settings, and sequences of related
    /// faults. Default false.
    pub(super) combinations: Field<bool>,
    /// With `combinations`: rare situations that the seeds test in turn, instead of the usual sequences of faults.
    /// Default: none.
    pub(super) focus: Field<Vec<At<Name<names::FocusName>>>>,
    /// How the steps for `[[processes]]` or for RabbitMQ are drawn. With 2, they are aimed at the events of the run
    /// without faults, or at the states of RabbitMQ's replicas. With 1, they come at random times. With 3, built-in
    /// clients on RabbitMQ also work for 20 s without faults after `duration`. Default 2.
    #[schemars(range(min = 1, max = 3))]
    pub(super) version: Field<u8>,
    /// With `combinations` on RabbitMQ: whether to leave out the combinations that fail on every release. Default true.
    pub(super) avoid_known_failures: Field<bool>,
}

/// The pass criteria of a run.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct ExpectTable {
    /// The invariants that must hold and must be exercised. Default `["all"]`: every invariant that this scenario can
    /// exercise.
    pub(super) invariants: Field<Vec<At<Name<names::InvariantOrAll>>>>,
    /// The exact set of invariants that must be violated. Used in scenarios with a planted bug.
    pub(super) violated: Vec<At<Name<names::InvariantOrCheck>>>,
    /// The invariants whose violation gives only a warning.
    pub(super) tolerate: Vec<At<Name<names::InvariantName>>>,
    /// The events that must occur at least once.
    pub(super) sometimes: Vec<At<Name<names::SometimesName>>>,
    /// Limits by metric, such as `"confirm.p99" = "< 400ms"`.
    #[schemars(schema_with = "thresholds_schema")]
    pub(super) thresholds: BTreeMap<String, At<String>>,
    /// Turns a finding into a warning, or a warning into a failure: `{ app-poison = "warn", app-drops = "fail" }`.
    #[schemars(schema_with = "findings::schema")]
    pub(super) findings: BTreeMap<String, At<String>>,
    /// The known bugs of RabbitMQ that give a warning in place of a failure, such as `ra-637`. If such a bug is known
    /// to lose confirmed messages, its losses pass too.
    pub(super) accept: Field<Vec<At<Name<names::KnownBugName>>>>,
    /// Whether every known bug of RabbitMQ gives only a warning, unless it loses a confirmed message. `accept` replaces
    /// this setting. Default false.
    pub(super) tolerate_known_bugs: Field<bool>,
    /// With `tolerate-known-bugs`: the known bugs whose lost messages pass too. Default: none.
    pub(super) tolerate_losses: Field<Vec<At<Name<names::KnownBugName>>>>,
    /// The queues in which messages may end without an ack: `{ queued = ["audit"] }`. For `unroutable` and `returned`,
    /// name the exchange. `*` matches any text. `lost` accepts the losses that a correct broker can have, as with a
    /// wiped disk, at-most-once dead letters or automatic acks. `dropped` accepts RabbitMQ's default delivery limit.
    #[schemars(schema_with = "crate::fates::schema")]
    pub(super) fates: BTreeMap<String, Vec<At<String>>>,
    /// The minimum number of faults that must have an effect, regardless of `may-miss`. Default 0.
    #[schemars(range(min = 0, max = 1_000_000))]
    pub(super) effective_faults: Field<u64>,
}

fn thresholds_schema(_: &mut SchemaGenerator) -> Schema {
    let limit = |metric: Metric| {
        (metric.name().to_owned(), serde_json::json!({ "type": "string", "examples": [metric.example()] }))
    };
    let properties: serde_json::Map<String, serde_json::Value> = Metric::ALL.into_iter().map(limit).collect();
    json_schema!({
        "type": "object",
        "description": "Limits by metric, such as `\"confirm.p99\" = \"< 400ms\"`.",
        "properties": properties,
        "additionalProperties": false
    })
}
