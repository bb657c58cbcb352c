//! Checks list-append transactions with a dependency graph, as Elle does (Kingsbury and Alvaro, VLDB 2020). No value
//! may be appended to the same list twice.
//!
//! A read of a list shows which transactions appended to it, and in which order. This orders the transactions that
//! accessed the list. A transaction whose append was never observed comes after all readers of that list. Real time
//! adds further edges: a transaction precedes those that start after it ends. The history is strictly serializable if
//! and only if the graph has no cycle, because any topological order explains every read.
//!
//! A transaction with an unknown outcome counts as fully committed if any of its appends was observed.

mod dependencies;
mod graph;
mod lists;

use lists::{Anomaly, Lists};
use serde_json::Value;

use super::{
    finding::{Explainer, Finding},
    history::{Names, value_to_name},
    micro_operations::{self, Kind, SYNTAX_HELP},
    values::Values,
};

/// Maximum number of edges of a cycle to describe.
const SHOWN_MAX: usize = 5;

/// A transaction whose lists and values are interned ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Transaction {
    pub steps: Vec<Step>,
    pub start: u64,
    /// The end time. `None` if the transaction's outcome, and therefore the results of its reads, are unknown.
    pub end: Option<u64>,
    /// The transaction's index in the history.
    pub source: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Append { list: u32, value: u32 },
    Read { list: u32, values: Vec<u32> },
}

/// Parses the steps of a transaction, omitting reads with unknown results. Returns an error if `value` is malformed.
pub(super) fn steps(
    value: &Value,
    known: bool,
    lists: &mut Names,
    values: &mut Values,
) -> Result<Vec<Step>, &'static str> {
    let mut steps = Vec::new();
    for one in micro_operations::parse(value).ok_or(SYNTAX_HELP)? {
        let list = lists.intern(&value_to_name(one.key));
        match (one.kind, one.value) {
            (Kind::Append, value) => steps.push(Step::Append { list, value: values.intern(value) }),
            (Kind::Read, _) if !known => {}
            (Kind::Read, Value::Null) => steps.push(Step::Read { list, values: Vec::new() }),
            (Kind::Read, Value::Array(seen)) => {
                let values = seen.iter().map(|value| values.intern(value)).collect();
                steps.push(Step::Read { list, values });
            }
            (Kind::Read, _) => return Err("a read must return a list or null: [\"r\", key, [1, 2]]"),
            (Kind::Write, _) => return Err("lists are appended to, not written: [\"append\", key, value]"),
        }
    }
    Ok(steps)
}

pub(super) enum ListVerdict {
    Holds,
    Violated(Finding),
    Undecided(String),
}

/// Checks whether `transactions` are strictly serializable. `names` are the list names. `failed` are the transactions
/// that had no effect.
pub(super) fn judge(
    transactions: Vec<Transaction>,
    failed: &[Transaction],
    names: &[String],
    values: &Values,
    explainer: &Explainer<'_>,
) -> ListVerdict {
    let Lists { transactions, orders, appenders, reads } = match Lists::new(transactions) {
        Ok(lists) => lists,
        Err(Anomaly::AppendedTwice { list, value, first, second }) => {
            let first = explainer.operation(first);
            let second = explainer.operation(second);
            let value = values.value(value);
            let list = &names[list as usize];
            return ListVerdict::Undecided(format!(
                "{value} was appended to list {list} twice, by {first} and {second}, so reads of it are ambiguous: \
                 only lists of distinct values can be checked"
            ));
        }
        Err(anomaly) => return ListVerdict::Violated(describe_anomaly(&anomaly, failed, names, values, explainer)),
    };
    let graph = dependencies::graph(&transactions, &orders, &appenders, &reads);
    let Some(cycle) = graph.cycle(true) else { return ListVerdict::Holds };
    // Prefer a cycle without real-time edges, because it shows that the history is not even serializable.
    let data_cycle = graph.cycle(false);
    let needs_real_time = data_cycle.is_none();
    let cycle = data_cycle.unwrap_or(cycle);
    let sources: Vec<usize> = cycle.iter().map(|(node, _)| transactions[*node as usize].source).collect();
    let mut sentence = "these transactions form a dependency cycle: ".to_owned();
    for (place, (_, why)) in cycle.iter().enumerate().take(SHOWN_MAX) {
        let one = explainer.operation(sources[place]);
        let next = explainer.operation(sources[(place + 1) % sources.len()]);
        sentence += &format!("{}{one} came before {next}, ", if place == 0 { "" } else { "; " });
        sentence += &why.describe(names);
    }
    if cycle.len() > SHOWN_MAX {
        sentence += &format!("; and so on, through {} transactions, back to the first", cycle.len());
    }
    if needs_real_time {
        sentence += " (the cycle depends on real-time order: this is serializable, but not strictly)";
    }
    let last = sources.iter().copied().max_by_key(|&source| explainer.history.operations[source].end);
    ListVerdict::Violated(Finding { sentence, offending: last.into_iter().collect(), witness: sources })
}

fn describe_anomaly(
    anomaly: &Anomaly,
    failed: &[Transaction],
    names: &[String],
    values: &Values,
    explainer: &Explainer<'_>,
) -> Finding {
    let name = |list: u32| &names[list as usize];
    let (sentence, offending, others) = match *anomaly {
        Anomaly::AppendedTwice { .. } => unreachable!("the caller handles duplicate appends"),
        Anomaly::NeverAppended { reader, list, value } => {
            let step = Step::Append { list, value };
            let by = failed.iter().find(|transaction| transaction.steps.contains(&step)).map(|failed| failed.source);
            let who = explainer.operation(reader);
            let what = values.value(value);
            let why = match by {
                Some(by) => format!("which was appended only by the failed transaction {}", explainer.operation(by)),
                None => "which was never appended".to_owned(),
            };
            (format!("{who} saw {what} in list {}, {why}", name(list)), reader, by)
        }
        Anomaly::SeenTwice { reader, list, value } => {
            let who = explainer.operation(reader);
            let what = values.value(value);
            (format!("{who} saw {what} twice in list {}, to which it was appended once", name(list)), reader, None)
        }
        Anomaly::IncompatibleOrder { reader, other, list } => {
            let who = explainer.operation(reader);
            let other_one = explainer.operation(other);
            let sentence = format!(
                "{who} and {other_one} saw list {} in two orders: neither is a prefix of the other",
                name(list)
            );
            (sentence, reader, Some(other))
        }
        Anomaly::Reversed { reader, appender, list } => {
            let who = explainer.operation(reader);
            let by = explainer.operation(appender);
            (format!("{who} saw the appends of {by} to list {} out of order", name(list)), reader, Some(appender))
        }
        Anomaly::InternalInconsistency { reader, list } => {
            let who = explainer.operation(reader);
            (
                format!("{who} read list {} with a result that contradicts its own reads or appends", name(list)),
                reader,
                None,
            )
        }
    };
    Finding { sentence, offending: vec![offending], witness: [offending].into_iter().chain(others).collect() }
}
