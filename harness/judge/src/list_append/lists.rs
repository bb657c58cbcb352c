//! Infers the order of appends to each list from the reads.

use std::collections::{BTreeMap, BTreeSet};

use super::{Step, Transaction};

/// The transactions that took effect, and the lists that they produced.
pub(super) struct Lists {
    pub transactions: Vec<Transaction>,
    /// The longest observed version of each list.
    pub orders: BTreeMap<u32, Vec<u32>>,
    /// Maps a list and a value to the transaction that appended the value.
    pub appenders: BTreeMap<(u32, u32), u32>,
    pub reads: Vec<Read>,
}

/// A transaction's first read of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Read {
    pub transaction: u32,
    pub list: u32,
    /// The number of values read, not counting the transaction's own appends.
    pub length: usize,
}

/// An anomaly that is detected without the dependency graph. Transactions are identified by their index in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Anomaly {
    AppendedTwice {
        list: u32,
        value: u32,
        first: usize,
        second: usize,
    },
    NeverAppended {
        reader: usize,
        list: u32,
        value: u32,
    },
    SeenTwice {
        reader: usize,
        list: u32,
        value: u32,
    },
    IncompatibleOrder {
        reader: usize,
        other: usize,
        list: u32,
    },
    /// A reader observed the appends of one transaction out of order.
    Reversed {
        reader: usize,
        appender: usize,
        list: u32,
    },
    /// A transaction's read contradicts its own appends or earlier reads.
    InternalInconsistency {
        reader: usize,
        list: u32,
    },
}

impl Lists {
    pub fn new(mut transactions: Vec<Transaction>) -> Result<Self, Anomaly> {
        let orders = orders(&transactions)?;
        let seen: BTreeSet<(u32, u32)> =
            orders.iter().flat_map(|(&list, (values, _))| values.iter().map(move |&value| (list, value))).collect();
        transactions.retain(|transaction| {
            let is_seen = |step: &Step| matches!(step, Step::Append { list, value } if seen.contains(&(*list, *value)));
            transaction.end.is_some() || transaction.steps.iter().any(is_seen)
        });
        let mut appenders: BTreeMap<(u32, u32), u32> = BTreeMap::new();
        for (transaction, number) in transactions.iter().zip(0..) {
            for step in &transaction.steps {
                let Step::Append { list, value } = *step else { continue };
                if let Some(first) = appenders.insert((list, value), number) {
                    let first = transactions[first as usize].source;
                    let second = transaction.source;
                    return Err(Anomaly::AppendedTwice { list, value, first, second });
                }
            }
        }
        for (&list, (values, reader)) in &orders {
            let mut before = BTreeSet::new();
            for &value in values {
                if !appenders.contains_key(&(list, value)) {
                    return Err(Anomaly::NeverAppended { reader: *reader, list, value });
                }
                if !before.insert(value) {
                    return Err(Anomaly::SeenTwice { reader: *reader, list, value });
                }
            }
        }
        let places: BTreeMap<(u32, u32), usize> = orders
            .iter()
            .flat_map(|(&list, (values, _))| values.iter().zip(0..).map(move |(&value, place)| ((list, value), place)))
            .collect();
        for transaction in &transactions {
            let mut last: BTreeMap<u32, usize> = BTreeMap::new();
            for step in &transaction.steps {
                let Step::Append { list, value } = *step else { continue };
                let Some(&place) = places.get(&(list, value)) else { continue };
                if last.insert(list, place).is_some_and(|before| before > place) {
                    let reader = orders[&list].1;
                    let appender = transaction.source;
                    return Err(Anomaly::Reversed { reader, appender, list });
                }
            }
        }
        let mut reads = Vec::new();
        for (transaction, number) in transactions.iter().zip(0..) {
            collect_first_reads(transaction, number, &mut reads)?;
        }
        // Detect a read whose last value is appended later by the same transaction.
        let ahead = |read: &&Read| {
            let last = read.length.checked_sub(1).map(|last| orders[&read.list].0[last]);
            last.is_some_and(|value| appenders[&(read.list, value)] == read.transaction)
        };
        if let Some(read) = reads.iter().find(ahead) {
            let reader = transactions[read.transaction as usize].source;
            return Err(Anomaly::InternalInconsistency { reader, list: read.list });
        }
        let orders = orders.into_iter().map(|(list, (values, _))| (list, values)).collect::<BTreeMap<_, _>>();
        Ok(Self { transactions, orders, appenders, reads })
    }
}

/// Returns the longest observed version of each list and its reader. Fails if another read is not a prefix of that
/// version.
fn orders(transactions: &[Transaction]) -> Result<BTreeMap<u32, (Vec<u32>, usize)>, Anomaly> {
    let reads = || {
        transactions.iter().flat_map(|transaction| {
            transaction.steps.iter().filter_map(|step| match step {
                Step::Read { list, values } => Some((*list, values, transaction.source)),
                Step::Append { .. } => None,
            })
        })
    };
    let mut longest: BTreeMap<u32, (&Vec<u32>, usize)> = BTreeMap::new();
    for (list, values, source) in reads() {
        let known = longest.entry(list).or_insert((values, source));
        if known.0.len() < values.len() {
            *known = (values, source);
        }
    }
    for (list, values, reader) in reads() {
        let (order, other) = longest[&list];
        if !order.starts_with(values) {
            return Err(Anomaly::IncompatibleOrder { reader, other, list });
        }
    }
    Ok(longest.into_iter().map(|(list, (values, source))| (list, (values.clone(), source))).collect::<BTreeMap<_, _>>())
}

/// Adds the transaction's first read of each list to `reads`, without its own appends. Fails if a read contradicts the
/// transaction's earlier steps.
fn collect_first_reads(transaction: &Transaction, number: u32, reads: &mut Vec<Read>) -> Result<(), Anomaly> {
    // For each list, its length before this transaction (if read) and the values that the transaction has appended.
    let mut own: BTreeMap<u32, (Option<usize>, Vec<u32>)> = BTreeMap::new();
    for step in &transaction.steps {
        match step {
            Step::Append { list, value } => own.entry(*list).or_default().1.push(*value),
            Step::Read { list, values } => {
                let (length, appended) = own.entry(*list).or_default();
                let before = values.strip_suffix(appended.as_slice()).map(<[u32]>::len);
                match (before, *length) {
                    (Some(before), None) => {
                        *length = Some(before);
                        reads.push(Read { transaction: number, list: *list, length: before });
                    }
                    (Some(before), Some(length)) if before == length => {}
                    _ => return Err(Anomaly::InternalInconsistency { reader: transaction.source, list: *list }),
                }
            }
        }
    }
    Ok(())
}
