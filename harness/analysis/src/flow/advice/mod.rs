//! Finds the facts behind damaged data in the calls and the messages of a run. The remedy follows from them.
//!
//! - `chains` follows a damaged row back to the deliveries of its writer, also if no call shows the write.
//! - `writes` explains a write that was repeated or omitted.
//! - `publishes` finds a request that was accepted without its message.
//! - `races` finds writes to one row that overlapped, or that changed their order.

mod chains;
mod publishes;
mod races;
mod writes;

use ferret_record::Advice;

pub use self::chains::{Chain, Damage, Effect, Place, Stores};
use crate::flow::{Call, Flow, Instant, Origin, Outcome, RequestKind, Work};

/// A run with faults, and the same application without them.
pub struct Runs<'a> {
    run: IndexedFlow<'a>,
    reference: IndexedFlow<'a>,
}

impl<'a> Runs<'a> {
    pub fn new(run: &'a Flow, without_faults: &'a Flow) -> Self {
        Self { run: IndexedFlow::of(run), reference: IndexedFlow::of(without_faults) }
    }

    /// Returns whether two works made the same read, and each wrote without having seen the other's write.
    pub fn has_overlapping_writes(&self) -> bool {
        self.overlapping_writes().is_some()
    }

    /// Returns the remedy for a failed check if no write was repeated or omitted. There is none if several fit.
    pub fn advice_without_difference(&self) -> Option<Advice> {
        let all =
            [self.lost_publish(), self.acks_on_broken_connection(), self.overlapping_writes(), self.reordered_writes()];
        let mut found = all.into_iter().flatten();
        let only = found.next()?;
        found.next().is_none().then_some(only)
    }
}

struct IndexedFlow<'a> {
    flow: &'a Flow,
    calls_by_work: Vec<Vec<usize>>,
    /// When the last call of each transaction reached its server, by the index of the first call.
    transaction_ends: Vec<Instant>,
}

impl<'a> IndexedFlow<'a> {
    fn of(flow: &'a Flow) -> Self {
        let mut transaction_ends = vec![Instant::NEVER; flow.calls.len()];
        for call in &flow.calls {
            transaction_ends[call.transaction] = call.arrived.unwrap_or(call.sent);
        }
        Self { flow, calls_by_work: flow.calls_by_work(), transaction_ends }
    }

    fn calls(&self, work: usize) -> impl DoubleEndedIterator<Item = &'a Call> + Clone {
        self.calls_by_work[work].iter().map(|index| &self.flow.calls[*index])
    }

    fn commit_of(&self, call: &Call) -> Instant {
        self.transaction_ends[call.transaction]
    }
}

fn has_changed_data(call: &Call) -> bool {
    call.is_write() && call.outcome == Outcome::Committed && call.rows() != Some(0)
}

fn is_read(call: &Call) -> bool {
    call.request.kind == RequestKind::Read && !call.has_failed()
}

/// Returns whether two requests name the same table, key or path, as `SELECT orders` and `UPDATE orders` do.
fn has_same_object(one: &Call, other: &Call) -> bool {
    one.server.group == other.server.group && one.request.object().is_some_and(|it| other.request.object() == Some(it))
}

fn is_acked(work: &Work) -> bool {
    matches!(work.origin, Origin::Delivery { is_acked: true, .. })
}
