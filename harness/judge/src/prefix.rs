//! Locates the first violation in a history, for algorithms that only report whether a linearization exists.
//!
//! Every prefix of a linearizable history is linearizable, so a binary search finds the first completion at which the
//! prefix is not. The result has the same form as that of the backtracking search: one operation cannot be linearized,
//! but all operations that ended before it can.

use super::search::{Outcome, TimedAction};

/// Checks `operations` with `order` and locates the first violation, if any. `order` returns a linearization of the
/// history or of a prefix. In a prefix, unfinished operations have no end.
pub(super) fn outcome<A: Clone>(
    operations: &[TimedAction<A>],
    order: impl Fn(&[TimedAction<A>]) -> Option<Vec<usize>>,
) -> Outcome {
    match order(operations) {
        Some(order) => Outcome::Linearizable { order },
        None => locate_violation(operations, order),
    }
}

/// Finds the first operation that cannot be linearized. `operations` must be known not to be linearizable.
pub(super) fn locate_violation<A: Clone>(
    operations: &[TimedAction<A>],
    order: impl Fn(&[TimedAction<A>]) -> Option<Vec<usize>>,
) -> Outcome {
    let mut ends: Vec<(u64, usize)> = operations
        .iter()
        .enumerate()
        .filter_map(|(index, operation)| Some((operation.end?.max(operation.start), index)))
        .collect();
    ends.sort_unstable();
    // Builds the prefix of operations started by `ends[count]`. Only the first `count` completions are kept.
    let prefix = |count: usize| -> (Vec<usize>, Vec<TimedAction<A>>) {
        let until = ends.get(count).map_or((u64::MAX, usize::MAX), |end| *end);
        let begun = operations.iter().enumerate().filter(|(_, operation)| operation.start <= until.0);
        let cut = begun.map(|(index, operation)| {
            let end = operation.end.filter(|end| ((*end).max(operation.start), index) < until);
            (index, TimedAction { end, ..operation.clone() })
        });
        cut.unzip()
    };
    // Invariant: the prefix with `fits` completions is linearizable, and the prefix with `fails` completions is not.
    let mut fits = 0;
    let mut fails = ends.len();
    while fits + 1 < fails {
        let middle = fits.midpoint(fails);
        let (_, cut) = prefix(middle);
        if order(&cut).is_some() { fits = middle } else { fails = middle }
    }
    let (indices, cut) = prefix(fits);
    let order = order(&cut).unwrap_or_default();
    Outcome::Violated { stuck: ends[fits].1, order: order.into_iter().map(|index| indices[index]).collect() }
}

/// Returns the operation that cannot be linearized, if the outcome is a violation.
pub(super) fn stuck(outcome: &Outcome) -> Option<usize> {
    match outcome {
        Outcome::Violated { stuck, .. } => Some(*stuck),
        _ => None,
    }
}
