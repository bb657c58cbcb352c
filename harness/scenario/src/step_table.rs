//! The serde type of a timeline step: its start condition and one key per action. See [`super::file`].

use std::ops::Range;

use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    application::{
        faults::{CancelTable, ProcessTargetTable},
        hosts::{ChangeDnsTable, FailDnsTable},
        link::{FailRequestTable, LinkLatencyTable, LinkLossTable, LinkTable, RequestTable},
    },
    faults::{Fault, NodeOrProcessTable, NodeTable, client, clock, cluster, disk, frames, network, process, runbook},
    trigger::span,
    values::{DurationRangeText, DurationText, EventText, Field, Name, names},
};

/// A timeline step: a start condition (`at`, `after`, `before`, `when` or `every`), exactly one action, and an optional
/// duration (`for`).
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct StepTable {
    /// A name by which later steps can wait for this one, with `when = "finished:NAME"`.
    pub(super) name: Field<String>,
    /// The start time, relative to the start of the load: a duration, or a range for a random time.
    pub(super) at: Field<DurationRangeText>,
    /// Start when a message counter reaches a value, such as `{ confirmed = 1000 }`.
    pub(super) after: Field<AfterTable>,
    /// Start just before an application's event is forwarded, such as `{ acked = 3, process = "billing" }`.
    pub(super) before: Field<AfterTable>,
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
    /// End the timeline with this step, in a simulation with built-in clients. Once it begins, only other steps with
    /// `last` can begin, and those in progress may fail. The load ends a second after the faults. Default false.
    pub(super) last: Field<bool>,
    /// Let the fault last for the whole of `for` after the load, even with `may-miss`. Only with `[[processes]]`.
    pub(super) outlasts_load: Field<bool>,
    /// End a server's outage early, when a message has been retried this often through the broker. Only for `kill` of
    /// a process and `fail-request`, with `for`.
    #[schemars(range(min = 1, max = 1000))]
    pub(super) max_retries: Field<u64>,
    /// Partition the network between nodes.
    pub(super) partition: Field<network::PartitionTable>,
    /// Drop all traffic from some nodes to others. The reverse direction still works.
    pub(super) one_way: Field<network::OneWayTable>,
    /// Kill a node's process, or a process of the application, immediately. Its machine keeps running.
    pub(super) kill: Field<NodeOrProcessTable>,
    /// Cut the power to the machine of a node, or of a process of the application. Unsynced data is lost.
    pub(super) power_loss: Field<NodeOrProcessTable>,
    /// Kill the Erlang process of RabbitMQ that has made the `step` of the trigger. Its node keeps running.
    pub(super) kill_erlang_process: Field<NodeTable>,
    /// Make disk operations hang.
    pub(super) disk_stall: Field<disk::DiskStallTable>,
    /// Slow down fsyncs.
    pub(super) disk_slow: Field<disk::DiskSlowTable>,
    /// Reset established connections.
    pub(super) reset: Field<network::ResetTable>,
    /// Suspend a node's process, like SIGSTOP.
    pub(super) pause: Field<NodeOrProcessTable>,
    /// End all active faults and start the nodes that are down.
    pub(super) heal: Field<Name<names::HealName>>,
    /// Start a node that an earlier step took down.
    pub(super) restart: Field<NodeOrProcessTable>,
    /// Add latency to some links, one way.
    pub(super) latency: Field<network::LatencyTable>,
    /// Drop a fraction of the datagrams on some links, in one direction.
    pub(super) loss: Field<network::ShareTable>,
    /// Duplicate a fraction of the datagrams on some links, in one direction.
    pub(super) duplicate: Field<network::ShareTable>,
    /// Delay a fraction of the datagrams on some links, so that they arrive out of order.
    pub(super) reorder: Field<network::ReorderTable>,
    /// Limit the bandwidth of some links, in one direction.
    pub(super) bandwidth: Field<network::BandwidthTable>,
    /// Drop a fraction of the frames that some nodes send to others, without breaking the connections.
    pub(super) frame_loss: Field<frames::FrameLossTable>,
    /// Silently drop all traffic to and from some nodes, including client traffic.
    pub(super) black_hole: Field<NodeOrProcessTable>,
    /// Repeatedly isolate nodes and reconnect them.
    pub(super) flap: Field<network::FlapTable>,
    /// Restart nodes one at a time.
    pub(super) rolling_restart: Field<process::RollingTable>,
    /// Cut the power to a node's machine and erase its disk.
    pub(super) wipe: Field<process::WipeTable>,
    /// Slow down a node by adding CPU time to each poll of its tasks.
    pub(super) slow_cpu: Field<process::SlowCpuTable>,
    /// Make disk operations fail.
    pub(super) disk_error: Field<disk::DiskErrorTable>,
    /// Let another process occupy a part of a node's disk space.
    pub(super) disk_fill: Field<disk::DiskFillTable>,
    /// Flip bits in synced data.
    pub(super) bit_rot: Field<disk::BitRotTable>,
    /// Make an fsync write a sector to the wrong offset, overwriting another sector.
    pub(super) misdirect: Field<disk::MisdirectTable>,
    /// Delete a file of a node's data folder.
    pub(super) lose_file: Field<disk::LoseFileTable>,
    /// Copy a node's data folder, for a later `restore`.
    pub(super) back_up: Field<NodeTable>,
    /// Cut the power to a node's machine and replace its data folder with the latest `back-up`.
    pub(super) restore: Field<NodeTable>,
    /// Cut a node's power right after it creates, renames, truncates or removes a file.
    pub(super) aimed_power_loss: Field<NodeTable>,
    /// Move a node's wall clock.
    pub(super) clock_jump: Field<clock::ClockJumpTable>,
    /// Make a node's clocks and timers run too fast or too slow.
    pub(super) clock_drift: Field<clock::ClockDriftTable>,
    /// Stop a node's clocks.
    pub(super) clock_freeze: Field<clock::ClockFreezeTable>,
    /// Slow down a client group by adding CPU time to each poll of its tasks.
    pub(super) slow_consumer: Field<client::SlowConsumerTable>,
    /// Kill the processes of a client group, without an AMQP close handshake.
    pub(super) client_crash: Field<client::ClientTable>,
    /// Repeatedly break all connections of a client group.
    pub(super) churn: Field<client::ChurnTable>,
    /// Repeatedly close the channels of a publisher group while publishes are unconfirmed.
    pub(super) channel_close: Field<client::ChannelCloseTable>,
    /// Make a publisher group ignore flow control and keep publishing.
    pub(super) ignore_flow: Field<client::PublisherTable>,
    /// Transfer the leadership of a queue to another voter.
    pub(super) transfer_leader: Field<cluster::TransferTable>,
    /// Add a node to the voters of a queue.
    pub(super) grow: Field<cluster::VoterTable>,
    /// Remove a node from the voters of a queue.
    pub(super) shrink: Field<cluster::VoterTable>,
    /// Start a spare node and add it to the cluster.
    pub(super) add_member: Field<cluster::MemberTable>,
    /// Remove a node from the cluster permanently.
    pub(super) remove_member: Field<cluster::MemberTable>,
    /// Take a node out of service for maintenance, and revive it when the step ends.
    pub(super) drain: Field<NodeTable>,
    /// Run a line of a runbook with RabbitMQ's own tools.
    pub(super) runbook: Field<runbook::RunbookTable>,
    /// Send SIGTERM to a process of the application.
    pub(super) stop: Field<ProcessTargetTable>,
    /// Break the application's connection just before its next confirm arrives.
    pub(super) lose_confirm: Field<ProcessTargetTable>,
    /// Break the application's connection just before its next ack reaches the broker.
    pub(super) lose_ack: Field<ProcessTargetTable>,
    /// Refuse the application's next publish, or with `for` all of them, with `basic.nack`.
    pub(super) nack: Field<ProcessTargetTable>,
    /// Cancel the application's consumers with `basic.cancel`.
    pub(super) cancel: Field<CancelTable>,
    /// Block the application's publishers with `connection.blocked`.
    pub(super) block: Field<ProcessTargetTable>,
    /// Cut the application's connections, and refuse new ones.
    pub(super) refuse: Field<ProcessTargetTable>,
    /// Cut the application's connections, and close each new one after accepting it.
    pub(super) close_on_accept: Field<ProcessTargetTable>,
    /// Drop the application's idle connections silently.
    pub(super) forget: Field<ProcessTargetTable>,
    /// Delay the application's next publish, while its publishes to other queues pass.
    pub(super) delay_publish: Field<ProcessTargetTable>,
    /// Close the application's channels that have an unacked delivery, as the consumer timeout does.
    pub(super) consumer_timeout: Field<ProcessTargetTable>,
    /// Replace a process of the application by a new one that overlaps it.
    pub(super) deploy: Field<ProcessTargetTable>,
    /// Make the application's lookups of a host name fail.
    pub(super) fail_dns: Field<FailDnsTable>,
    /// Make a host name resolve to other nodes or processes.
    pub(super) change_dns: Field<ChangeDnsTable>,
    /// Break a connection between two processes before a request reaches the server.
    pub(super) lose_request: Field<RequestTable>,
    /// Break a connection between two processes after a request has taken effect, before its reply arrives.
    pub(super) lose_reply: Field<RequestTable>,
    /// Delay the reply to a request until the step ends or the client gives up.
    pub(super) delay_reply: Field<RequestTable>,
    /// Answer a request with an error that its server may give.
    pub(super) fail_request: Field<FailRequestTable>,
    /// Delay one request, while other connections go on.
    pub(super) hold: Field<RequestTable>,
    /// Drop all traffic between two processes, including attempts to connect.
    pub(super) link_partition: Field<LinkTable>,
    /// Stall all data between two processes.
    pub(super) link_black_hole: Field<LinkTable>,
    /// Reset the connections between two processes.
    pub(super) link_reset: Field<LinkTable>,
    /// Add latency between two processes.
    pub(super) link_latency: Field<LinkLatencyTable>,
    /// Drop a fraction of the packets between two processes.
    pub(super) link_loss: Field<LinkLossTable>,
}

impl StepTable {
    /// Returns every action, with the position of its value if this step has it.
    pub(super) fn actions(&self) -> Vec<(&'static Fault, Option<&Range<usize>>)> {
        vec![
            (&network::PARTITION, span(&self.partition)),
            (&network::ONE_WAY, span(&self.one_way)),
            (&process::KILL, span(&self.kill)),
            (&process::POWER_LOSS, span(&self.power_loss)),
            (&process::KILL_ERLANG_PROCESS, span(&self.kill_erlang_process)),
            (&disk::DISK_STALL, span(&self.disk_stall)),
            (&disk::DISK_SLOW, span(&self.disk_slow)),
            (&network::RESET, span(&self.reset)),
            (&process::PAUSE, span(&self.pause)),
            (&cluster::HEAL, span(&self.heal)),
            (&process::RESTART, span(&self.restart)),
            (&network::LATENCY, span(&self.latency)),
            (&network::LOSS, span(&self.loss)),
            (&network::DUPLICATE, span(&self.duplicate)),
            (&network::REORDER, span(&self.reorder)),
            (&network::BANDWIDTH, span(&self.bandwidth)),
            (&frames::FRAME_LOSS, span(&self.frame_loss)),
            (&network::BLACK_HOLE, span(&self.black_hole)),
            (&network::FLAP, span(&self.flap)),
            (&process::ROLLING_RESTART, span(&self.rolling_restart)),
            (&process::WIPE, span(&self.wipe)),
            (&process::SLOW_CPU, span(&self.slow_cpu)),
            (&disk::DISK_ERROR, span(&self.disk_error)),
            (&disk::DISK_FILL, span(&self.disk_fill)),
            (&disk::BIT_ROT, span(&self.bit_rot)),
            (&disk::MISDIRECT, span(&self.misdirect)),
            (&disk::LOSE_FILE, span(&self.lose_file)),
            (&disk::BACK_UP, span(&self.back_up)),
            (&disk::RESTORE, span(&self.restore)),
            (&disk::AIMED_POWER_LOSS, span(&self.aimed_power_loss)),
            (&clock::CLOCK_JUMP, span(&self.clock_jump)),
            (&clock::CLOCK_DRIFT, span(&self.clock_drift)),
            (&clock::CLOCK_FREEZE, span(&self.clock_freeze)),
            (&client::SLOW_CONSUMER, span(&self.slow_consumer)),
            (&client::CLIENT_CRASH, span(&self.client_crash)),
            (&client::CHURN, span(&self.churn)),
            (&client::CHANNEL_CLOSE, span(&self.channel_close)),
            (&client::IGNORE_FLOW, span(&self.ignore_flow)),
            (&cluster::TRANSFER_LEADER, span(&self.transfer_leader)),
            (&cluster::GROW, span(&self.grow)),
            (&cluster::SHRINK, span(&self.shrink)),
            (&cluster::ADD_MEMBER, span(&self.add_member)),
            (&cluster::REMOVE_MEMBER, span(&self.remove_member)),
            (&cluster::DRAIN, span(&self.drain)),
            (&runbook::RUNBOOK, span(&self.runbook)),
        ]
    }
}

/// The count of messages or requests that starts a step. Set exactly one counter. It counts from the start of the run.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct AfterTable {
    /// The number of publishes written to a socket.
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub(super) published: Field<u64>,
    /// The number of confirmed publishes.
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub(super) confirmed: Field<u64>,
    /// The number of messages that clients received, including redeliveries.
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub(super) delivered: Field<u64>,
    /// The number of acks that clients sent.
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub(super) acked: Field<u64>,
    /// The number of requests from one of `[[processes]]` to another, such as SQL statements or HTTP calls.
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub(super) request: Field<u64>,
    /// The number of replies to such requests.
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub(super) reply: Field<u64>,
    /// The number of set-up frames that the application got from the broker, such as `channel.open-ok`.
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub(super) frame: Field<u64>,
    /// The number of steps called `name` that `node` has made during the load, such as its fsyncs of one kind of file.
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub(super) step: Field<u64>,
    /// The node whose steps are counted.
    pub(super) node: Field<String>,
    /// Count only the requests to this process.
    pub(super) to: Field<String>,
    /// Count only the frames or steps with this name, or the requests with this name or first word, such as
    /// `POST /charges`.
    pub(super) name: Field<String>,
    /// Count only the events of this process of `[[processes]]`.
    pub(super) process: Field<String>,
    /// Count only an application's events for this queue.
    pub(super) queue: Field<String>,
    /// Count only an application's messages that were published to this exchange.
    pub(super) exchange: Field<String>,
    /// Count only an application's messages that were published with this routing key.
    pub(super) key: Field<String>,
    /// Count only an application's deliveries and acks with, or without, the redelivered flag.
    pub(super) redelivered: Field<bool>,
}
