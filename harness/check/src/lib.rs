//! The invariant checkers, one file per family.
//!
//! A checker reads only a [`History`]. It never reports behaviour that a correct broker may show. If the history has
//! too little information, the verdict is *undecided* or the case is not counted. Every checker is linear in the length
//! of the history, or linear after one sort.
//!
//! `queues` checks client-visible guarantees, `raft` checks the replicas' logs, and `liveness` checks recovery from
//! faults. `evidence` holds the shared indexes. [`fifo`] is the algorithm behind `queue-linearizable`. `incremental`
//! checks a long history while it grows.

mod compat;
pub mod evidence;
pub mod fifo;
mod incremental;
mod liveness;
pub mod queues;
mod raft;
pub mod sample;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, time::Duration};

use evidence::{
    ledger::{Ledger, Position},
    verdict::{Judgement, seconds},
};
use ferret_history::{EventKind, History, Publishing, QueueRules};
use ferret_reports::InvariantResult;
pub use incremental::{IncrementalChecker, pruned_history};
use queues::{
    changes, confirms, dead_letter, delivery, delivery_count, dispatch_order, expiry, length, linearizability, lock,
    loss, order, ownership, prefetch, requeue, settles, temporary,
};
use raft::{durability, progress, quorum, replication};
use serde::{Deserialize, Serialize};

#[doc(hidden)]
pub use crate::compat::root::*;

/// Returns how often a client acquired a lock while another client still believed that it held the lock.
pub fn lock_overlaps(history: &History) -> u64 {
    lock::overlap(history).times
}

/// Settings for the checkers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckConfig {
    /// How long the cluster may take to recover after the last heal, in virtual time.
    pub liveness_bound: Duration,
}

impl Default for CheckConfig {
    fn default() -> Self {
        Self { liveness_bound: Duration::from_secs(10) }
    }
}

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
}

impl Invariant {
    pub const ALL: [Self; 31] = [
        Self::NoConfirmedLoss,
        Self::NoPhantom,
        Self::NoFreshDuplicate,
        Self::AttemptsBound,
        Self::NoAckResurrection,
        Self::SingleOwner,
        Self::PublisherOrder,
        Self::RequeueOrder,
        Self::DeliveryCount,
        Self::SettleApplied,
        Self::Prefetch,
        Self::ConfirmProtocol,
        Self::QueueLinearizable,
        Self::OneLeaderPerTerm,
        Self::LogMatching,
        Self::CommittedStays,
        Self::ReplicaAgreement,
        Self::Quorum,
        Self::Monotonic,
        Self::Durability,
        Self::Lock,
        Self::DeadLetter,
        Self::Ttl,
        Self::Delay,
        Self::Priority,
        Self::SingleActiveConsumer,
        Self::MaxLength,
        Self::ConsumerPriority,
        Self::TemporaryQueue,
        Self::ChangeApplied,
        Self::Liveness,
    ];

    /// Returns the name used in scenarios and reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoConfirmedLoss => "no-confirmed-loss",
            Self::NoPhantom => "no-phantom",
            Self::NoFreshDuplicate => "no-fresh-duplicate",
            Self::AttemptsBound => "attempts-bound",
            Self::NoAckResurrection => "no-ack-resurrection",
            Self::SingleOwner => "single-owner",
            Self::DeliveryCount => "delivery-count",
            Self::SettleApplied => "settle-applied",
            Self::ConfirmProtocol => "confirm-protocol",
            Self::LogMatching => "log-matching",
            Self::Monotonic => "monotonic",
            Self::PublisherOrder => "publisher-order",
            Self::RequeueOrder => "requeue-order",
            Self::Prefetch => "prefetch",
            Self::QueueLinearizable => "queue-linearizable",
            Self::OneLeaderPerTerm => "one-leader-per-term",
            Self::CommittedStays => "committed-stays",
            Self::ReplicaAgreement => "replica-agreement",
            Self::Quorum => "quorum",
            Self::Durability => "durability",
            Self::Lock => "lock",
            Self::DeadLetter => "dead-letter",
            Self::Ttl => "ttl",
            Self::Delay => "delay",
            Self::Priority => "priority",
            Self::SingleActiveConsumer => "single-active-consumer",
            Self::MaxLength => "max-length",
            Self::ConsumerPriority => "consumer-priority",
            Self::TemporaryQueue => "temporary-queue",
            Self::ChangeApplied => "change-applied",
            Self::Liveness => "liveness",
        }
    }

    /// An alias for `delivery-count`, because users also look for it under the name of the queue argument.
    const DELIVERY_LIMIT: &str = "delivery-limit";

    /// Returns all names that [`Self::from_name`] accepts.
    pub fn names() -> impl Iterator<Item = &'static str> {
        Self::ALL.into_iter().map(Self::name).chain([Self::DELIVERY_LIMIT])
    }

    pub fn from_name(name: &str) -> Option<Self> {
        let name = if name == Self::DELIVERY_LIMIT { Self::DeliveryCount.name() } else { name };
        Self::ALL.into_iter().find(|invariant| invariant.name() == name)
    }

    /// Returns a one-sentence description of the guarantee.
    pub fn describe(self) -> &'static str {
        match self {
            Self::NoConfirmedLoss => "every confirmed message is seen at least once by the end of the final drain",
            Self::NoPhantom => "every delivered message was published before, to that queue, with that body",
            Self::NoFreshDuplicate => "no message is delivered again without being flagged as redelivered",
            Self::AttemptsBound => "a sequence enters its queue at most once per attempt to publish it",
            Self::NoAckResurrection => "no message is delivered after its settle has committed",
            Self::SingleOwner => "no message belongs to two consumers at once",
            Self::DeliveryCount => {
                "each requeue raises a message's delivery count by one, nothing resets it, and the delivery limit \
                 is enforced"
            }
            Self::SettleApplied => "a queue applies exactly the acks, nacks and rejects that clients send",
            Self::ConfirmProtocol => "each publish has one outcome, and each outcome matches a publish",
            Self::LogMatching => "logs that share an entry's index and term are identical up to that entry",
            Self::Monotonic => "a node's term, commit index and applied index never go backwards",
            Self::PublisherOrder => "first deliveries keep each publisher's order, per pair of channels",
            Self::RequeueOrder => "requeued messages are served from their original position",
            Self::Prefetch => "no consumer holds more unsettled deliveries than its prefetch",
            Self::QueueLinearizable => "publishes and first removals are linearizable as one FIFO queue",
            Self::OneLeaderPerTerm => "no two nodes lead one group in the same term",
            Self::CommittedStays => "a committed entry is in the log of every later leader, unchanged",
            Self::ReplicaAgreement => "replicas that have applied the same entries have the same state",
            Self::Quorum => "a majority of the voters has every committed entry, and voters change one at a time",
            Self::Durability => "a restarted node remembers every vote and every log entry that it acknowledged",
            Self::Lock => "no two clients hold the lock (a queue's single message) at once",
            Self::DeadLetter => "every dead-lettered message reaches its dead-letter queue",
            Self::Delay => "a delayed message is not delivered before its delay has passed",
            Self::Ttl => "a message is delivered only within its TTL, and expires on time",
            Self::Priority => "no message is delivered while one of a higher priority is ready",
            Self::SingleActiveConsumer => {
                "a queue serves only its single active consumer until that consumer is detached"
            }
            Self::MaxLength => "a queue has no more ready messages than its limit, and does not overflow below it",
            Self::ConsumerPriority => "no consumer is served while one of a higher priority has credit",
            Self::TemporaryQueue => {
                "a temporary queue serves its subscriber in order, and is deleted at the right time"
            }
            Self::ChangeApplied => {
                "unbinds, purges and deletes take effect, and deletes respect if-empty and if-unused"
            }
            Self::Liveness => "after the last heal everything works again within the bound",
        }
    }
}

/// Returns the invariants to check. An invariant about a feature that the run does not use is omitted unless it is in
/// `requested`.
pub fn applicable_invariants(history: &History, requested: &BTreeSet<Invariant>) -> Vec<Invariant> {
    let any = |does: &dyn Fn(&QueueRules) -> bool| history.rules.iter().any(does);
    let publishes = |asks: &dyn Fn(&Publishing) -> bool| history.publishing.iter().any(asks);
    let happens = |is: fn(&EventKind) -> bool| history.events.iter().any(|event| is(&event.kind));
    let applies = |invariant: &Invariant| match invariant {
        Invariant::DeadLetter => any(&|rules| rules.dead_letters.is_some()),
        Invariant::Ttl => any(&|rules| rules.ttl_ms.is_some()) || publishes(&|options| options.ttl_ms.is_some()),
        Invariant::Delay => publishes(&|options| options.delay_ms.is_some()),
        Invariant::Priority => any(&|rules| rules.priorities > 0),
        Invariant::SingleActiveConsumer => any(&|rules| rules.single_active),
        Invariant::MaxLength => any(&|rules| rules.length_max.is_some() || rules.bytes_max.is_some()),
        Invariant::ChangeApplied => {
            happens(|event| matches!(event, EventKind::ChangeAsked { change, .. } if change.is_removal()))
        }
        Invariant::ConsumerPriority => happens(|event| matches!(event, EventKind::ConsumerPriority { .. })),
        Invariant::TemporaryQueue => happens(|event| matches!(event, EventKind::Temporary { .. })),
        _ => true,
    };
    Invariant::ALL.into_iter().filter(|invariant| requested.contains(invariant) || applies(invariant)).collect()
}

/// Checks `history` against each invariant in `names`, in order. Every result is marked as required.
///
/// After a loss that no broker could recover from (see [`Ledger::unrecoverable_loss`]), new violations and newly
/// undecided results are reported as *not recoverable*. The history before the loss is checked separately. A violation
/// found there remains a violation, and a result that is undecided both there and at the end remains undecided.
pub fn check(history: &History, config: &CheckConfig, names: &[Invariant]) -> Vec<InvariantResult> {
    let ledger = Ledger::new(history);
    let data_loss = ledger.unrecoverable_loss();
    let before = data_loss.as_ref().map(|data_loss| history_prefix(history, data_loss.at));
    let before = before.as_ref().map(Ledger::new);
    let amnesiac_election = data_loss.is_some() && ledger.has_amnesiac_election();
    let reappeared_at = incremental::pruned_message_reappeared_at(&ledger);
    let judge = |&name: &Invariant| {
        if let Some(violated) = earlier_violation(history, name) {
            return violated.clone();
        }
        let excused = is_excused(name, amnesiac_election);
        let prefix = before.as_ref().filter(|_| excused);
        let mut was_undecided = false;
        if let Some(prefix) = prefix {
            let judgement = run_checker_on_prefix(prefix, config, name);
            if judgement.is_violated() {
                return judgement.into_result(name, prefix);
            }
            was_undecided = judgement.is_undecided();
            if name == Invariant::CommittedStays
                && let Some(violated) = raft::rebootstrap::find_rebootstrap(&ledger)
            {
                return violated.into_result(name, &ledger);
            }
        }
        let mut judgement = run_checker(&ledger, config, name);
        if let Some(at) = reappeared_at.filter(|_| needs_message_history(name)) {
            let reason = format!(
                "a message reappeared at {} after its events were pruned; rerun with `--hold all`",
                seconds(at.0)
            );
            judgement = judgement.downgrade_to_undecided(reason);
        }
        let judgement = match &data_loss {
            Some(data_loss) if excused && !(was_undecided && judgement.is_undecided()) => {
                judgement.into_not_recoverable(&data_loss.reason)
            }
            _ => judgement,
        };
        judgement.into_result(name, &ledger)
    };
    names.iter().map(judge).collect()
}

/// Returns whether an unrecoverable data loss excuses a violation of the invariant.
///
/// Invariants that are local to one node are never excused. Two leaders in one term are excused only after an
/// `amnesiac_election`, in which a voter had undetected data loss. A node with an empty disk can detect the loss and
/// must not vote.
fn is_excused(name: Invariant, amnesiac_election: bool) -> bool {
    match name {
        Invariant::ConfirmProtocol | Invariant::NoPhantom | Invariant::Prefetch | Invariant::Durability => false,
        Invariant::OneLeaderPerTerm => amnesiac_election,
        _ => true,
    }
}

/// Returns whether the invariant compares a message's events with earlier events of the same message.
fn needs_message_history(name: Invariant) -> bool {
    use Invariant as I;
    matches!(
        name,
        I::NoPhantom
            | I::NoFreshDuplicate
            | I::AttemptsBound
            | I::SingleOwner
            | I::PublisherOrder
            | I::RequeueOrder
            | I::DeliveryCount
            | I::SettleApplied
            | I::QueueLinearizable
            | I::ChangeApplied
    )
}

/// Returns a copy of the history before `at`.
fn history_prefix(history: &History, at: Position) -> History {
    History { events: history.events[..at].to_vec(), forgotten: history.forgotten.clone(), ..history.without_events() }
}

/// Returns the violation of the invariant that incremental checking found during the run, if any.
fn earlier_violation(history: &History, name: Invariant) -> Option<&InvariantResult> {
    history.forgotten.violated.iter().find(|result| result.name == name.name())
}

/// Checks one invariant on a prefix of the history, skipping the checks that apply only after the heal.
fn run_checker_on_prefix(ledger: &Ledger<'_>, config: &CheckConfig, name: Invariant) -> Judgement {
    match name {
        Invariant::Liveness => liveness::check_during_faults(ledger, config),
        _ => run_checker(ledger, config, name),
    }
}

fn run_checker(ledger: &Ledger<'_>, config: &CheckConfig, name: Invariant) -> Judgement {
    match name {
        Invariant::NoConfirmedLoss => loss::no_confirmed_loss(ledger),
        Invariant::NoPhantom => delivery::no_phantom(ledger),
        Invariant::NoFreshDuplicate => delivery::no_fresh_duplicate(ledger),
        Invariant::AttemptsBound => delivery::attempts_bound(ledger),
        Invariant::NoAckResurrection => ownership::no_ack_resurrection(ledger),
        Invariant::SingleOwner => ownership::single_owner(ledger),
        Invariant::DeliveryCount => delivery_count::delivery_count(ledger),
        Invariant::SettleApplied => settles::settle_applied(ledger),
        Invariant::ConfirmProtocol => confirms::confirm_protocol(ledger),
        Invariant::LogMatching => progress::log_matching(ledger),
        Invariant::Monotonic => progress::monotonic(ledger),
        Invariant::PublisherOrder => order::publisher_order(ledger),
        Invariant::RequeueOrder => requeue::requeue_order(ledger),
        Invariant::Prefetch => prefetch::prefetch(ledger),
        Invariant::QueueLinearizable => linearizability::queue_linearizable(ledger),
        Invariant::OneLeaderPerTerm => replication::one_leader_per_term(ledger),
        Invariant::CommittedStays => replication::committed_stays(ledger),
        Invariant::ReplicaAgreement => replication::replica_agreement(ledger),
        Invariant::Quorum => quorum::quorum(ledger),
        Invariant::Durability => durability::durability(ledger),
        Invariant::Lock => lock::lock(ledger),
        Invariant::DeadLetter => dead_letter::dead_letter(ledger),
        Invariant::Ttl => expiry::ttl(ledger),
        Invariant::Delay => expiry::delay(ledger),
        Invariant::Priority => dispatch_order::priority(ledger),
        Invariant::SingleActiveConsumer => dispatch_order::single_active_consumer(ledger),
        Invariant::MaxLength => length::max_length(ledger),
        Invariant::ConsumerPriority => liveness::consumer_priority(ledger),
        Invariant::TemporaryQueue => temporary::temporary_queue(ledger, config),
        Invariant::ChangeApplied => changes::change_applied(ledger),
        Invariant::Liveness => liveness::liveness(ledger, config),
    }
}
