//! The released interface, which takes the types of `ferret-history`. Each item converts them and calls the internal
//! item of the same name. Ferret's own code uses only `sentences`, for records of earlier versions.

pub mod evidence;
mod incremental;
mod ledger;
mod sentences;

use std::collections::BTreeSet;

use ferret_history::{History, exercise::Exercises, tenant::Call};
use ferret_record::compat::InvariantResult;

pub use self::incremental::IncrementalChecker;
use crate::{CheckConfig, Invariant, LivenessCheck, internal};

/// Checks `history` against each invariant in `names`, in order. Every result is marked as required.
///
/// After a loss that no broker could recover from, new violations and newly undecided results are reported as *not
/// recoverable*. The history before the loss is checked separately. A violation found there remains a violation, and a
/// result that is undecided both there and at the end remains undecided.
pub fn check(history: &History, config: &CheckConfig, names: &[Invariant]) -> Vec<InvariantResult> {
    internal::check(&sentences::with_operated_queues(history.to_model()), config, names)
        .into_iter()
        .map(Into::into)
        .collect()
}

/// Returns the invariants to check. An invariant about a feature that the run does not use is omitted unless it is in
/// `requested`.
pub fn applicable_invariants(history: &History, requested: &BTreeSet<Invariant>) -> Vec<Invariant> {
    internal::applicable_invariants(&history.to_model(), requested)
}

/// Checks the drains whose fault numbers are `faults`. The history does not record the kind of a fault.
pub fn check_drains(history: &History, faults: &[u32]) -> InvariantResult {
    internal::check_drains(&history.to_model(), faults).into()
}

/// Returns how often a client acquired a lock while another client still believed that it held the lock.
pub fn lock_overlaps(history: &History) -> u64 {
    internal::lock_overlaps(&history.to_model())
}

/// Returns `history` as it would be after a run that starts pruning at `hold` events. [`check`] gives the same verdicts
/// for the result as for the full history.
pub fn pruned_history(history: &History, config: &CheckConfig, hold: usize) -> History {
    internal::pruned_history(&history.to_model(), config, hold).into()
}

/// Returns the result of `amqp-model`. It is vacuous if every exercise was excused.
pub fn check_exercises(exercises: Exercises) -> InvariantResult {
    internal::check_exercises(exercises).into()
}

/// Checks the tenant client's `calls`. With `may_lose_data`, a missing message is not a violation.
pub fn check_tenants(calls: &[Call], may_lose_data: bool) -> InvariantResult {
    internal::check_tenants(calls, may_lose_data).into()
}

impl LivenessCheck {
    /// Returns the check that `result` reports as violated. `None` for other results, and in older records.
    pub fn violated_in(result: &InvariantResult) -> Option<Self> {
        Self::from_name(&result.to_model().finding.kind)
    }
}

pub(crate) mod root {
    #[deprecated = "renamed"]
    pub use crate::pruned_history as left_of;
}

pub(crate) mod queues {
    /// Helpers of the invariant `queue-linearizable`.
    pub mod linearizability {
        use ferret_history::QueueId;

        use crate::{
            evidence::ledger::{Ledger, Position},
            internal,
        };

        /// Returns the position from which messages may have left `queue` without a client receiving them, or `None`
        /// if that is impossible.
        pub fn unobserved_removals_from(ledger: &Ledger<'_>, queue: QueueId) -> Option<Position> {
            ledger.with_model(|ledger| internal::unobserved_removals_from(ledger, queue))
        }
    }

    /// Helpers of the invariant `no-confirmed-loss`.
    pub mod loss {
        use crate::{
            evidence::ledger::{Attempt, Ledger},
            internal,
        };

        /// Returns a predicate for confirmed but undelivered messages. It is true if the message may still be stored
        /// or may have been removed legitimately.
        pub fn absence_is_explained<'l>(ledger: &'l Ledger<'_>) -> impl Fn(&Attempt) -> bool + 'l {
            ledger.model.with_dependent(|_, ledger| -> Box<dyn Fn(&Attempt) -> bool + 'l> {
                Box::new(internal::absence_is_explained(ledger))
            })
        }
    }
}
