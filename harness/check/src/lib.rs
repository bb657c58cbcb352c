//! The invariant checkers, one file per family.
//!
//! A checker reads only a history. It never reports behaviour that a correct broker may show. If the history has
//! too little information, the verdict is *undecided* or the case is not counted. Every checker is linear in the length
//! of the history, or linear after one sort.
//!
//! `queues` checks client-visible guarantees, `raft` checks the replicas' logs, and `liveness` checks recovery from
//! faults. `account` connects the history to `fates`, which decides the fate of each message. `analysis` holds
//! the shared indexes. [`fifo`] is the algorithm behind `queue-linearizable`. `incremental` checks a long history while
//! it grows. `invariant` has the descriptor of each invariant. `clients` has the parts of the checks that need no
//! internal events of the broker.

mod account;
mod analysis;
mod checker;
mod clients;
mod exercises;
pub mod fates;
pub mod fifo;
mod incremental;
mod invariant;
mod liveness;
pub mod queues;
mod raft;
pub mod sample;
mod streams;
mod tenants;
#[cfg(test)]
mod tests;

pub use checker::CheckConfig;
pub use invariant::Invariant;
pub use liveness::checks::LivenessCheck;

pub use crate::{
    account::{
        AccountTotals, DiscardCause, Discards, InferredDiscard, RabbitMqLoss, UnseenWait, absence_is_explained,
        drain_wait, fates_by_message, inferred_discards,
    },
    analysis::{ledger, pairing, participants, queue_rules, verdict},
    checker::{applicable_invariants, check, check_with_account, lock_overlaps},
    exercises::check_exercises,
    incremental::{IncrementalChecker, pruned_history},
    invariant::{limit_without_internal_events, needs_only_client_events},
    queues::{graceful_drain::check_drains, linearizable::unobserved_removals_from},
    raft::external::{check_acknowledgements, check_replicas},
    streams::check_stream_readers,
    tenants::check_tenants,
};
