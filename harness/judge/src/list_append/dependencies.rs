//! Builds the dependency graph of transactions from their list reads and appends and from real-time order.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Step, Transaction,
    graph::{Dependency, Graph},
    lists::Read,
};

/// Builds the dependency graph. Node `i` is transaction `i`, and auxiliary nodes follow the transactions.
pub(super) fn graph(
    transactions: &[Transaction],
    orders: &BTreeMap<u32, Vec<u32>>,
    appenders: &BTreeMap<(u32, u32), u32>,
    reads: &[Read],
) -> Graph {
    let mut graph = Graph::new(transactions.len());
    // For each list, the transactions that read its longest observed version or appended the last value of that
    // version.
    let mut last: BTreeMap<u32, BTreeSet<u32>> = BTreeMap::new();
    for (&list, values) in orders {
        let mut before = None;
        for value in values {
            let appender = appenders[&(list, *value)];
            if let Some(before) = before {
                graph.add(before, appender, Dependency::WriteWrite(list));
            }
            before = Some(appender);
        }
        last.entry(list).or_default().extend(before);
    }
    for &Read { transaction, list, length } in reads {
        let order = &orders[&list];
        let appender = |at: usize| order.get(at).map(|value| appenders[&(list, *value)]);
        if let Some(writer) = length.checked_sub(1).and_then(appender) {
            graph.add(writer, transaction, Dependency::WriteRead(list));
        }
        match appender(length) {
            Some(next) => graph.add(transaction, next, Dependency::ReadWrite(list)),
            None => {
                last.entry(list).or_default().insert(transaction);
            }
        }
    }
    let seen: BTreeSet<(u32, u32)> =
        orders.iter().flat_map(|(&list, values)| values.iter().map(move |&value| (list, value))).collect();
    let mut unseen: BTreeMap<u32, BTreeSet<u32>> = BTreeMap::new();
    for (transaction, number) in transactions.iter().zip(0..) {
        for step in &transaction.steps {
            if let Step::Append { list, value } = step
                && orders.contains_key(list)
                && !seen.contains(&(*list, *value))
            {
                unseen.entry(*list).or_default().insert(number);
            }
        }
    }
    for (list, unseen) in unseen {
        add_unobserved_append_edges(&mut graph, list, &last[&list], &unseen);
    }
    add_real_time_edges(&mut graph, transactions);
    graph
}

/// Orders every transaction in `last` before every other transaction in `unseen`. An auxiliary node between the sets
/// avoids an edge for each pair.
fn add_unobserved_append_edges(graph: &mut Graph, list: u32, last: &BTreeSet<u32>, unseen: &BTreeSet<u32>) {
    let why = Dependency::ReadWrite(list);
    let between = graph.add_node();
    last.difference(unseen).for_each(|&one| graph.add(one, between, why));
    unseen.difference(last).for_each(|&one| graph.add(between, one, why));
    // Two transactions that are in both sets form a cycle, so two are enough to show a violation.
    for &both in last.intersection(unseen).take(2) {
        last.iter().filter(|&&one| one != both).for_each(|&one| graph.add(one, both, why));
        unseen.iter().filter(|&&one| one != both).for_each(|&one| graph.add(both, one, why));
    }
}

/// Adds real-time order: a transaction precedes all transactions that start after it ends. Each end gets an auxiliary
/// node with an edge to the next end.
fn add_real_time_edges(graph: &mut Graph, transactions: &[Transaction]) {
    let mut events: Vec<(u64, bool, u32)> = Vec::with_capacity(transactions.len() * 2);
    for (transaction, number) in transactions.iter().zip(0..) {
        events.push((transaction.start, false, number));
        events.extend(transaction.end.map(|end| (end.max(transaction.start), true, number)));
    }
    events.sort_unstable();
    let mut latest = None;
    for (_, ends, transaction) in events {
        if ends {
            let node = graph.add_node();
            graph.add(transaction, node, Dependency::RealTime);
            if let Some(latest) = latest {
                graph.add(latest, node, Dependency::RealTime);
            }
            latest = Some(node);
        } else if let Some(latest) = latest {
            graph.add(latest, transaction, Dependency::RealTime);
        }
    }
}
