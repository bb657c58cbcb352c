//! Where a history that no order fits first goes wrong: for algorithms that only say whether there is an order.
//!
//! The beginning of a history that has an order has one, too. So the first end by which there is none is found by
//! halving, and what is told of it is what a search tells: that operation has no place, all that ended before it has.

use super::search::{Outcome, Placed};

/// What a search would say of `operations`. `order` finds an order of them, or of a beginning of them, where what had
/// not ended is open.
pub(super) fn outcome<A: Clone>(
    operations: &[Placed<A>],
    order: impl Fn(&[Placed<A>]) -> Option<Vec<usize>>,
) -> Outcome {
    match order(operations) {
        Some(order) => Outcome::Linearizable { order },
        None => violated(operations, order),
    }
}

/// The same for operations that have no order.
pub(super) fn violated<A: Clone>(
    operations: &[Placed<A>],
    order: impl Fn(&[Placed<A>]) -> Option<Vec<usize>>,
) -> Outcome {
    let mut ends: Vec<(u64, usize)> = operations
        .iter()
        .enumerate()
        .filter_map(|(index, operation)| Some((operation.end?.max(operation.start), index)))
        .collect();
    ends.sort_unstable();
    // What had begun by the end at `ends[count]`, of which the first `count` had ended.
    let beginning = |count: usize| -> (Vec<usize>, Vec<Placed<A>>) {
        let until = ends.get(count).map_or((u64::MAX, usize::MAX), |end| *end);
        let begun = operations.iter().enumerate().filter(|(_, operation)| operation.start <= until.0);
        let cut = begun.map(|(index, operation)| {
            let end = operation.end.filter(|end| ((*end).max(operation.start), index) < until);
            (index, Placed { end, ..operation.clone() })
        });
        cut.unzip()
    };
    // With so many ends there is an order, with so many there is none.
    let (mut fits, mut fails) = (0, ends.len());
    while fits + 1 < fails {
        let middle = fits.midpoint(fails);
        let (_, cut) = beginning(middle);
        if order(&cut).is_some() { fits = middle } else { fails = middle }
    }
    let (indices, cut) = beginning(fits);
    let order = order(&cut).unwrap_or_default();
    Outcome::Violated { stuck: ends[fits].1, order: order.into_iter().map(|index| indices[index]).collect() }
}

/// The operation that has no place.
pub(super) fn stuck(outcome: &Outcome) -> Option<usize> {
    match outcome {
        Outcome::Violated { stuck, .. } => Some(*stuck),
        _ => None,
    }
}
