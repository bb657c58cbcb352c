//! Lists the orders in which a reference can get its inputs. An order has indices into the scenario's own order.

/// The number of other orders that are tried. That covers every order of four inputs.
pub(crate) const ORDERS_MAX: usize = 23;
/// The first orders show which data depends on the order at all.
pub(crate) const PROBES: usize = 3;
/// The references with repeated inputs that are tried for one run.
const REPETITIONS_MAX: usize = 8;

/// Returns other orders of `count` inputs: the probes, those in which one input is late, and then any.
pub(crate) fn other_orders(count: usize) -> Vec<Vec<usize>> {
    let usual: Vec<usize> = (0..count).collect();
    let moved = |order: &[usize], from: usize, to: usize| {
        let mut order = order.to_vec();
        order[from..=to].rotate_left(1);
        order
    };
    let mut orders = vec![usual.clone()];
    let add = |orders: &mut Vec<Vec<usize>>, order| {
        if orders.len() <= ORDERS_MAX && !orders.contains(&order) {
            orders.push(order);
        }
    };

    add(&mut orders, usual.iter().rev().copied().collect());
    // A fault usually delays one of the first inputs, until after the next one or after all.
    for from in 0..count.saturating_sub(1).min(ORDERS_MAX) {
        add(&mut orders, moved(&usual, from, count - 1));
        add(&mut orders, moved(&usual, from, from + 1));
    }

    let mut next = 0;
    while next < orders.len() && orders.len() <= ORDERS_MAX {
        for to in 1..count {
            let neighbour = moved(&orders[next], to - 1, to);
            add(&mut orders, neighbour);
        }
        next += 1;
    }
    orders.split_off(1)
}

/// Returns whether [`other_orders`] has every order.
pub(crate) fn are_complete(count: usize) -> bool {
    count <= 4
}

/// Returns the usual order with some inputs repeated. `failures` has the number of uncertain attempts of each input.
///
/// The attempts of one outage usually fail in one way, so the order in which all have taken effect is the first.
pub(crate) fn with_repetitions(failures: &[usize]) -> Vec<Vec<usize>> {
    let mut orders = vec![Vec::new()];
    for (input, failed) in failures.iter().enumerate() {
        let extended =
            (1..=failed + 1).flat_map(|copies| orders.iter().map(move |it| [it, &vec![input; copies][..]].concat()));
        orders = extended.take(REPETITIONS_MAX + 1).collect();
    }

    let all: Vec<usize> = failures.iter().enumerate().flat_map(|(input, failed)| vec![input; failed + 1]).collect();
    let mut orders = orders.split_off(1);
    if !orders.is_empty() {
        orders.retain(|order| *order != all);
        orders.insert(0, all);
    }
    orders
}
