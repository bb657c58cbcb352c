//! Every invariant, with its descriptor.
//!
//! To add one, append a variant and a descriptor here, and write its checker. `invariants = ["all"]` does not require
//! it to be exercised unless `required.rs` of `ferret-scenario` has a rule for it.

use ferret_events::EventKind;
use serde::{Deserialize, Serialize};

use super::{DataLoss, Descriptor, FromOutside};
use crate::{
    analysis::verdict::Judgement,
    clients::{active_consumer, counts, limits, overtaking, ownership, requeues, turns},
    liveness, queues, raft,
};

/// A guarantee that the broker must uphold. Scenarios and reports refer to it by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Invariant {
    NoConfirmedLoss,
    NoPhantom,
    NoFreshDuplicate,
    AttemptsBound,
    NoAckResurrection,
    SingleOwner,
    PublisherOrder,
    RequeueOrder,
    DeliveryCount,
    SettleApplied,
    Prefetch,
    ConfirmProtocol,
    QueueLinearizable,
    OneLeaderPerTerm,
    LogMatching,
    CommittedStays,
    ReplicaAgreement,
    Quorum,
    Monotonic,
    Durability,
    Lock,
    DeadLetter,
    Ttl,
    Delay,
    Priority,
    SingleActiveConsumer,
    MaxLength,
    ConsumerPriority,
    TemporaryQueue,
    ChangeApplied,
    Liveness,
    QuorumPriority,
    GracefulStop,
    TenantIsolation,
    GracefulDrain,
    AmqpModel,
}

/// One descriptor for each variant of [`Invariant`], in the same order.
pub(super) const DESCRIPTORS: &[Descriptor] = &[
    Descriptor {
        name: "no-confirmed-loss",
        guarantee: "every confirmed message is seen at least once by the end of the final drain",
        unit: "confirmed messages",
        impact: "confirmed messages were lost",
        impact_of_one: Some("1 confirmed message was lost"),
        excuses: "The message may have gone to a no-ack consumer or get, or was unroutable, purged, deleted with \
            its queue, or dropped by a TTL or limit. It may also still be in a delayed exchange. Each message needs \
            [its own evidence](#missing-messages).",
        data_loss: DataLoss::ExcusesOwnMessages,
        from_outside: FromOutside::Yes,
        ..Descriptor::new(Invariant::NoConfirmedLoss, |ledger, _| queues::confirmed_loss::no_confirmed_loss(ledger))
    },
    Descriptor {
        name: "no-phantom",
        guarantee: "every delivered message was published before, to that queue, with that body",
        unit: "deliveries",
        impact: "a message arrived that was never published",
        excuses: "A publish that was nacked or has an unknown outcome may be delivered.",
        data_loss: DataLoss::NeverExcuses,
        needs_message_history: true,
        from_outside: FromOutside::Yes,
        ..Descriptor::new(Invariant::NoPhantom, |ledger, _| queues::delivery::no_phantom(ledger))
    },
    Descriptor {
        name: "no-fresh-duplicate",
        guarantee: "no message is delivered again without being flagged as redelivered",
        unit: "messages seen",
        impact: "a message was delivered again without the redelivered flag",
        excuses: "The first delivery that arrives may be flagged. Dead letters and delayed messages may be \
            duplicated.",
        needs_message_history: true,
        from_outside: FromOutside::Yes,
        data_loss: DataLoss::ExcusesOwnQueues,
        ..Descriptor::new(Invariant::NoFreshDuplicate, |ledger, _| queues::delivery::no_fresh_duplicate(ledger))
    },
    Descriptor {
        name: "attempts-bound",
        guarantee: "a sequence enters its queue at most once per attempt to publish it",
        unit: "sequences",
        impact: "a message was put into its queue twice",
        excuses: "Each retry by the publisher may add a copy.",
        needs_message_history: true,
        from_outside: FromOutside::Yes,
        data_loss: DataLoss::ExcusesOwnQueues,
        ..Descriptor::new(Invariant::AttemptsBound, |ledger, _| queues::delivery::attempts_bound(ledger))
    },
    Descriptor {
        name: "no-ack-resurrection",
        guarantee: "no message is delivered after its settle has committed",
        unit: "settled messages",
        impact: "an acknowledged message came back",
        excuses: "A message may be redelivered if its ack was sent but not committed.",
        from_outside: FromOutside::Partly(
            "except for a settle shortly before its channel ends or a fault disconnects it",
        ),
        client_checks: &[ownership::check_settled_stay_away],
        data_loss: DataLoss::ExcusesOwnQueues,
        ..Descriptor::new(Invariant::NoAckResurrection, |ledger, _| queues::ownership::no_ack_resurrection(ledger))
    },
    Descriptor {
        name: "single-owner",
        guarantee: "no message belongs to two consumers at once",
        unit: "assignments",
        impact: "a message was given to two consumers at once",
        excuses: "A client that is cut off may still hold a message that the queue has reassigned.",
        needs_message_history: true,
        from_outside: FromOutside::Partly("except where a fault may have disconnected the consumer"),
        client_checks: &[ownership::check_single_holder],
        data_loss: DataLoss::ExcusesOwnQueues,
        ..Descriptor::new(Invariant::SingleOwner, |ledger, _| queues::ownership::single_owner(ledger))
    },
    Descriptor {
        name: "publisher-order",
        guarantee: "first deliveries keep each publisher's order, per pair of channels",
        unit: "pairs of fresh deliveries",
        impact: "messages arrived out of order",
        excuses: "Gaps, redeliveries, messages that another channel declined, and queues with `priorities`.",
        needs_message_history: true,
        from_outside: FromOutside::Partly(
            "except for messages that a classic queue recovers, which count as redelivered",
        ),
        data_loss: DataLoss::ExcusesOwnQueues,
        ..Descriptor::new(Invariant::PublisherOrder, |ledger, _| queues::order::publisher_order(ledger))
    },
    Descriptor {
        name: "requeue-order",
        guarantee: "requeued messages are served from their original position",
        unit: "assignments",
        impact: "requeued messages came back out of order",
        excuses: "Queues with priorities. A quorum queue of RabbitMQ serves messages in the order of their return, \
            and without a delivery limit it puts a nacked message last.",
        needs_message_history: true,
        from_outside: FromOutside::Partly("only among the deliveries to one channel"),
        client_checks: &[requeues::check_returned_order, overtaking::check_returned_first],
        data_loss: DataLoss::ExcusesOwnQueues,
        ..Descriptor::new(Invariant::RequeueOrder, |ledger, _| queues::requeue::requeue_order(ledger))
    },
    Descriptor {
        name: "delivery-count",
        guarantee: "each requeue raises a message's delivery count by one, nothing resets it, and the delivery limit \
            is enforced",
        unit: "assignments and redeliveries",
        impact: "a message's delivery count is wrong",
        excuses: "An assignment that the channel declined does not count. From RabbitMQ 4.3 on, neither does a nack.",
        needs_message_history: true,
        from_outside: FromOutside::Partly("except for a count that rises too fast during a fault"),
        client_checks: &[counts::check_counts],
        data_loss: DataLoss::ExcusesOwnQueues,
        ..Descriptor::new(Invariant::DeliveryCount, |ledger, _| queues::delivery_count::delivery_count(ledger))
    },
    Descriptor {
        name: "settle-applied",
        guarantee: "a queue applies exactly the acks, nacks and rejects that clients send",
        unit: "settles",
        impact: "an ack, nack or reject did not do what it should",
        excuses: "A settle may have no effect if the message was already requeued, or the channel ended without a \
            clean close.",
        needs_message_history: true,
        from_outside: FromOutside::Partly("only by whether the message is delivered again"),
        client_checks: &[ownership::check_unique_tags, queues::returned::check_returned_messages],
        data_loss: DataLoss::ExcusesOwnQueues,
        ..Descriptor::new(Invariant::SettleApplied, |ledger, _| queues::settles::settle_applied(ledger))
    },
    Descriptor {
        name: "prefetch",
        guarantee: "no consumer holds more unsettled deliveries than its prefetch",
        unit: "limited deliveries",
        impact: "a consumer got more messages than its prefetch allows",
        excuses: "Replies to `basic.get` and deliveries to no-ack consumers do not count. On RabbitMQ, neither \
            does a delivery that the queue took back during a fault that can disconnect the consumer's node.",
        data_loss: DataLoss::NeverExcuses,
        from_outside: FromOutside::Partly("except for deliveries after `cancel-ok`"),
        ..Descriptor::new(Invariant::Prefetch, |ledger, _| queues::prefetch::prefetch(ledger))
    },
    Descriptor {
        name: "confirm-protocol",
        guarantee: "each publish has one outcome, and each outcome matches a publish",
        unit: "publishes",
        impact: "a publish got a missing, duplicate or wrong outcome",
        excuses: "Confirms may arrive in any order, and may cover several publishes.",
        data_loss: DataLoss::NeverExcuses,
        from_outside: FromOutside::Partly("except for nacks near a fault or a length limit"),
        client_checks: &[limits::check_nacks],
        ..Descriptor::new(Invariant::ConfirmProtocol, |ledger, _| queues::confirms::confirm_protocol(ledger))
    },
    Descriptor {
        name: "queue-linearizable",
        guarantee: "publishes and first removals are linearizable as one FIFO queue",
        unit: "operations",
        impact: "a queue did not behave as a single FIFO queue",
        excuses: "An unconfirmed publish may have had no effect. Queues with priorities may reorder messages.",
        needs_message_history: true,
        from_outside: FromOutside::Yes,
        client_checks: &[overtaking::check_older_first],
        data_loss: DataLoss::ExcusesOwnQueues,
        ..Descriptor::new(Invariant::QueueLinearizable, |ledger, _| queues::linearizable::queue_linearizable(ledger))
    },
    Descriptor {
        name: "one-leader-per-term",
        guarantee: "no two nodes lead one group in the same term",
        unit: "terms with a leader",
        impact: "a queue had two leaders at once",
        data_loss: DataLoss::ExcusesAfterAmnesiacElection,
        ..Descriptor::new(Invariant::OneLeaderPerTerm, |ledger, _| raft::replication::one_leader_per_term(ledger))
    },
    Descriptor {
        name: "log-matching",
        guarantee: "logs that share an entry's index and term are identical up to that entry",
        unit: "comparisons of entries",
        impact: "the replicas of a queue have different logs",
        data_loss: DataLoss::ExcusesOwnGroup,
        ..Descriptor::new(Invariant::LogMatching, |ledger, _| raft::progress::log_matching(ledger))
    },
    Descriptor {
        name: "committed-stays",
        guarantee: "a committed entry is in the log of every later leader, unchanged",
        unit: "committed entries",
        impact: "a committed entry of a queue's log was lost",
        excuses: "Data loss does not excuse bootstrapping a group again while a reachable node has its log.",
        data_loss: DataLoss::ExcusesOwnGroup,
        ..Descriptor::new(Invariant::CommittedStays, |ledger, _| raft::replication::committed_stays(ledger))
    },
    Descriptor {
        name: "replica-agreement",
        guarantee: "replicas that have applied the same entries have the same state",
        unit: "comparisons of replicas",
        impact: "the replicas of a queue have different messages",
        data_loss: DataLoss::ExcusesOwnGroup,
        ..Descriptor::new(Invariant::ReplicaAgreement, |ledger, _| raft::replication::replica_agreement(ledger))
    },
    Descriptor {
        name: "quorum",
        guarantee: "a majority of the voters has every committed entry, and voters change one at a time",
        unit: "commits and membership changes",
        impact: "a queue committed without a majority of its replicas",
        data_loss: DataLoss::ExcusesOwnGroup,
        ..Descriptor::new(Invariant::Quorum, |ledger, _| raft::quorum::quorum(ledger))
    },
    Descriptor {
        name: "monotonic",
        guarantee: "a node's term, commit index and applied index never go backwards",
        unit: "steps",
        impact: "a node went back to an earlier state",
        data_loss: DataLoss::ExcusesOwnGroup,
        ..Descriptor::new(Invariant::Monotonic, |ledger, _| raft::progress::monotonic(ledger))
    },
    Descriptor {
        name: "durability",
        guarantee: "a restarted node remembers every vote and every log entry that it acknowledged",
        unit: "acknowledgements of restarted nodes",
        impact: "a restarted node forgot what it had acknowledged",
        excuses: "The node lost fsynced data, a leader overwrote the entries, or the queue was deleted. A node with \
                  a new disk must regain the committed entries before it counts as a voter.",
        data_loss: DataLoss::NeverExcuses,
        ..Descriptor::new(Invariant::Durability, |ledger, _| raft::durability::durability(ledger))
    },
    Descriptor {
        name: "lock",
        guarantee: "no two clients hold the lock (a queue's single message) at once",
        unit: "lock acquisitions",
        impact: "two clients had the lock at once",
        excuses: "A client that is cut off may believe that it still holds the lock.",
        from_outside: FromOutside::Partly("except where a fault may have disconnected the consumer"),
        client_checks: &[ownership::check_lock_holder],
        ..Descriptor::new(Invariant::Lock, |ledger, _| queues::lock::lock(ledger))
    },
    Descriptor {
        name: "dead-letter",
        guarantee: "every dead-lettered message reaches its dead-letter queue",
        unit: "dead letters",
        impact: "a dead letter did not arrive where it should",
        applies: Some(("a queue has a dead-letter queue", |history| {
            history.rules.iter().any(|rules| rules.dead_letters.is_some())
                || !history.conditions.letter_routes.is_empty()
        })),
        excuses: "Duplicates. A message that the target enqueued and then dropped, or lost to a purge or a no-ack \
            consumer. If a queue of RabbitMQ dead-letters at most once, a loss during a fault is a warning.",
        from_outside: FromOutside::Partly("except for dead letters that their target may have refused or dropped"),
        data_loss: DataLoss::ExcusesOwnQueues,
        ..Descriptor::new(Invariant::DeadLetter, |ledger, _| queues::dead_letter::dead_letter(ledger))
    },
    Descriptor {
        name: "ttl",
        guarantee: "a message is delivered only within its TTL, and expires on time",
        unit: "messages delivered or expired",
        impact: "messages expired too early or too late",
        applies: Some(("a queue or publisher sets a TTL", |history| {
            history.all_rules().any(|rules| rules.ttl_ms.is_some())
                || history.publishing.iter().any(|options| options.ttl_ms.is_some())
        })),
        excuses: "Dispatch up to 1 s late, expiry up to 5 s late, periods with faults, and the error of clock faults. \
            A message that was dispatched in time may arrive later.",
        from_outside: FromOutside::Partly("except for a late expiry without a delivery"),
        client_checks: &[limits::check_expiry],
        data_loss: DataLoss::ExcusesOwnQueues,
        ..Descriptor::new(Invariant::Ttl, |ledger, _| queues::expiry::ttl(ledger))
    },
    Descriptor {
        name: "delay",
        guarantee: "a delayed message is not delivered before its delay has passed",
        unit: "delayed messages",
        impact: "a delayed message arrived early",
        applies: Some(("a publisher sets a delay", |history| {
            history.publishing.iter().any(|options| options.delay_ms.is_some())
        })),
        excuses: "The error of clock faults.",
        from_outside: FromOutside::Partly("but scenarios with a delayed exchange are skipped"),
        ..Descriptor::new(Invariant::Delay, |ledger, _| queues::expiry::delay(ledger))
    },
    Descriptor {
        name: "priority",
        guarantee: "no message is delivered while one of a higher priority is ready",
        unit: "messages delivered by priority",
        impact: "a message was served before one of a higher priority",
        applies: Some(("a queue has `priorities`", |history| history.rules.iter().any(|rules| rules.priorities > 0))),
        from_outside: FromOutside::Partly("only among the deliveries to one channel"),
        client_checks: &[overtaking::check_priorities],
        data_loss: DataLoss::ExcusesOwnQueues,
        ..Descriptor::new(Invariant::Priority, |ledger, _| queues::dispatch_order::priority(ledger))
    },
    Descriptor {
        name: "single-active-consumer",
        guarantee: "a queue serves only its single active consumer until that consumer is detached",
        unit: "messages delivered to the active consumer",
        impact: "two consumers were active at once",
        applies: Some(("a queue has `single-active`", |history| history.rules.iter().any(|rules| rules.single_active))),
        from_outside: FromOutside::Partly(
            "except where a fault may have disconnected the consumer, or another has a higher priority",
        ),
        client_checks: &[active_consumer::check_one_active],
        data_loss: DataLoss::ExcusesOwnQueues,
        ..Descriptor::new(Invariant::SingleActiveConsumer, |ledger, _| {
            queues::dispatch_order::single_active_consumer(ledger)
        })
    },
    Descriptor {
        name: "max-length",
        guarantee: "a queue has no more ready messages than its limit, and does not overflow below it",
        unit: "lengths of limited queues",
        impact: "a queue did not apply its length limit correctly",
        applies: Some(("a queue has a length or byte limit", |history| {
            history.all_rules().any(|rules| rules.length_max.is_some() || rules.bytes_max.is_some())
        })),
        excuses: "A `reject-publish` queue may exceed its limit through requeues. A quorum queue of RabbitMQ may \
            accept publishes for 2 s after it is full.",
        from_outside: FromOutside::Partly("only for the messages that are delivered later"),
        client_checks: &[limits::check_length],
        data_loss: DataLoss::ExcusesOwnQueues,
        ..Descriptor::new(Invariant::MaxLength, |ledger, _| queues::length::max_length(ledger))
    },
    Descriptor {
        name: "consumer-priority",
        guarantee: "no consumer is served while one of a higher priority has credit",
        unit: "messages handed to consumers",
        impact: "a consumer was served before one of a higher priority",
        applies: Some(("a consumer sets a priority", |history| {
            history.events.iter().any(|event| matches!(event.kind, EventKind::ConsumerPriority { .. }))
        })),
        excuses: "Queues with a single active consumer.",
        from_outside: FromOutside::Partly("only for credit that is unused for 4 s"),
        client_checks: &[turns::check_consumer_priorities],
        ..Descriptor::new(Invariant::ConsumerPriority, |ledger, _| liveness::consumer_priority(ledger))
    },
    Descriptor {
        name: "temporary-queue",
        guarantee: "a temporary queue serves its subscriber in order, and is deleted at the right time",
        unit: "events of temporary queues",
        impact: "a temporary queue failed its subscriber",
        applies: Some(("the scenario has subscribers", |history| {
            history.events.iter().any(|event| matches!(event.kind, EventKind::Temporary { .. }))
        })),
        excuses: "A fault may destroy the queue with its messages, if the subscriber also loses its consumer or \
            connection.",
        from_outside: FromOutside::Yes,
        ..Descriptor::new(Invariant::TemporaryQueue, queues::temporary::temporary_queue)
    },
    Descriptor {
        name: "change-applied",
        guarantee: "unbinds, purges and deletes take effect, and deletes respect if-empty and if-unused",
        unit: "deletes, and deliveries after a removal",
        impact: "an unbind, a purge or a delete did not do what it should",
        applies: Some(("a client unbinds, purges or deletes", |history| {
            history
                .events
                .iter()
                .any(|event| matches!(event.kind, EventKind::ChangeAsked { change, .. } if change.is_removal()))
        })),
        excuses: "A message that was assigned before a purge may survive it.",
        needs_message_history: true,
        from_outside: FromOutside::Partly("except for `if-empty` and `if-unused`"),
        ..Descriptor::new(Invariant::ChangeApplied, |ledger, _| queues::changes::change_applied(ledger))
    },
    Descriptor {
        name: "liveness",
        guarantee: "after the last heal everything works again within the bound",
        unit: "obligations",
        impact: "the cluster failed to make progress",
        excuses: "Faults left the cluster or a group without a majority at the end.",
        from_outside: FromOutside::Partly("only for the progress that clients can observe"),
        ..Descriptor::new(Invariant::Liveness, liveness::liveness)
    },
    Descriptor {
        name: "quorum-priority",
        guarantee: "a quorum queue serves two high-priority messages for each older normal one, each level in order",
        unit: "messages delivered by priority level",
        impact: "a quorum queue served its two priority levels in the wrong order",
        applies: Some((
            "a quorum queue without `priorities` receives a priority above 4",
            queues::two_priorities::applies,
        )),
        excuses: "While a requeued message is ready, only the order within each level is checked.",
        from_outside: FromOutside::Partly("except for the ratio of the two levels"),
        client_checks: &[overtaking::check_quorum_levels],
        data_loss: DataLoss::ExcusesOwnQueues,
        ..Descriptor::new(Invariant::QuorumPriority, |ledger, _| queues::two_priorities::quorum_priority(ledger))
    },
    Descriptor {
        name: "graceful-stop",
        guarantee: "a stopping node transfers leadership, confirms stored messages and closes its connections",
        unit: "stops",
        impact: "a graceful stop affected clients like a crash",
        applies: Some(("a node of the current version is asked to stop", queues::graceful_stop::applies)),
        excuses: "Another fault within 10 s, a node that is down or starting, or a stop that ran into a timeout.",
        from_outside: FromOutside::No("it describes Warren's shutdown"),
        ..Descriptor::new(Invariant::GracefulStop, |ledger, _| queues::graceful_stop::graceful_stop(ledger))
    },
    Descriptor {
        name: "tenant-isolation",
        guarantee: "no message or request crosses a virtual host, and a refused request has no effect",
        unit: "messages received by tenants",
        impact: "a user reached data without permission",
        applies: Some(("a simulated scenario names it, which adds the tenant client", |_| false)),
        excuses: "A missing message after a permitted request without an answer, or after a loss of fsynced data.",
        from_outside: FromOutside::No("the tenant client runs only on Warren"),
        // The result of `check_tenants` replaces this one.
        ..Descriptor::new(Invariant::TenantIsolation, |_, _| Judgement::holds(0))
    },
    Descriptor {
        name: "graceful-drain",
        guarantee: "a drained node gives up its leaderships and clients, confirms stored messages and keeps replicating",
        unit: "drains",
        impact: "a drained node was not safe to stop",
        applies: Some(("a step drains a node", |_| false)),
        excuses: "A drain of under 7 s or of several nodes, or another fault during it or up to 10 s before.",
        from_outside: FromOutside::No("it describes Warren's maintenance mode"),
        // The result of `check_drains` replaces this one.
        ..Descriptor::new(Invariant::GracefulDrain, |_, _| Judgement::holds(0))
    },
    Descriptor {
        name: "amqp-model",
        guarantee: "routing, limits, policies, permissions and refusals agree with a sequential model",
        unit: "exercises",
        impact: "the broker gave a wrong answer",
        applies: Some(("a simulated scenario names it, which adds the model client", |_| false)),
        excuses: "An exercise that overlaps a fault, a leader change, a snapshot transfer or the final drain.",
        from_outside: FromOutside::No("the model client runs only on Warren"),
        // The result of `check_exercises` replaces this one.
        ..Descriptor::new(Invariant::AmqpModel, |_, _| Judgement::holds(0))
    },
];
