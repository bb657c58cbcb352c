//! Transactions that append to lists and read them, as Elle has them (Kingsbury and Alvaro, VLDB 2020): decided by a
//! graph, if no value was appended to a list twice.
//!
//! Lists give away their history: whoever reads one sees who appended to it, and in which order. So it is known, of any
//! two transactions that touched one list, which came first; of those whose appends nobody ever saw, that they came
//! after everybody who did not see them. Time adds the rest: what had ended before another one began came first. The
//! transactions have an order exactly if these relations have no cycle, since whatever order fits them all explains
//! every read.
//!
//! A transaction of unknown outcome took effect if somebody saw one of its appends, and then all of it did.

mod dependencies;
mod graph;
mod lists;

use lists::{Lists, Strange};
use serde_json::Value;

use super::{
    history::{Names, plain},
    micro_operations,
    micro_operations::{Kind, SHAPE},
    tell::{Finding, Teller},
    values::Values,
};

/// So many steps of a cycle are told.
const SHOWN_MAX: usize = 5;

/// A transaction with its lists and values by number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Transaction {
    pub steps: Vec<Step>,
    pub start: u64,
    /// `None`: its outcome is unknown, and so is what it read.
    pub end: Option<u64>,
    /// Its index in the history.
    pub source: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Append { list: u32, value: u32 },
    Read { list: u32, values: Vec<u32> },
}

/// The steps of a transaction; reads of unknown result are left out. `Err`: why its value makes no sense.
pub(super) fn steps(
    value: &Value,
    known: bool,
    lists: &mut Names,
    values: &mut Values,
) -> Result<Vec<Step>, &'static str> {
    let mut steps = Vec::new();
    for one in micro_operations::parse(value).ok_or(SHAPE)? {
        let list = lists.number(&plain(one.key));
        match (one.kind, one.value) {
            (Kind::Append, value) => steps.push(Step::Append { list, value: values.number(value) }),
            (Kind::Read, _) if !known => {}
            (Kind::Read, Value::Null) => steps.push(Step::Read { list, values: Vec::new() }),
            (Kind::Read, Value::Array(seen)) => {
                let values = seen.iter().map(|value| values.number(value)).collect();
                steps.push(Step::Read { list, values });
            }
            (Kind::Read, _) => return Err("a list that was read is a list, or null: [\"r\", key, [1, 2]]"),
            (Kind::Write, _) => return Err("lists are appended to, not written: [\"append\", key, value]"),
        }
    }
    Ok(steps)
}

pub(super) enum Judged {
    Holds,
    Violated(Finding),
    Undecided(String),
}

/// Decides whether `transactions` have an order. `names`: of the lists. `failed`: those that had no effect.
pub(super) fn judge(
    transactions: Vec<Transaction>,
    failed: &[Transaction],
    names: &[String],
    values: &Values,
    teller: &Teller<'_>,
) -> Judged {
    let Lists { transactions, orders, appenders, reads } = match Lists::new(transactions) {
        Ok(lists) => lists,
        Err(Strange::AppendedTwice { list, value, first, second }) => {
            let (first, second) = (teller.operation(first), teller.operation(second));
            let (value, list) = (values.value(value), &names[list as usize]);
            return Judged::Undecided(format!(
                "{value} was appended to list {list} twice, by {first} and {second}, so that nobody knows who saw \
                 whose: only lists of distinct values are decided"
            ));
        }
        Err(strange) => return Judged::Violated(tell_strange(&strange, failed, names, values, teller)),
    };
    let graph = dependencies::graph(&transactions, &orders, &appenders, &reads);
    let Some(cycle) = graph.cycle(true) else { return Judged::Holds };
    // If time is not needed to refute it, a cycle without it says more.
    let timeless = graph.cycle(false);
    let only_in_time = timeless.is_none();
    let cycle = timeless.unwrap_or(cycle);
    let sources: Vec<usize> = cycle.iter().map(|(node, _)| transactions[*node as usize].source).collect();
    let mut sentence = "these transactions have no order: ".to_owned();
    for (place, (_, why)) in cycle.iter().enumerate().take(SHOWN_MAX) {
        let (one, next) = (teller.operation(sources[place]), teller.operation(sources[(place + 1) % sources.len()]));
        sentence += &format!("{}{one} came before {next}, ", if place == 0 { "" } else { "; " });
        sentence += &why.describe(names);
    }
    if cycle.len() > SHOWN_MAX {
        sentence += &format!("; and so on, through {} transactions, back to the first", cycle.len());
    }
    if only_in_time {
        sentence += " (they would have one if it did not matter when they ran: this is serializable, but not strictly)";
    }
    let last = sources.iter().copied().max_by_key(|&source| teller.history.operations[source].end);
    Judged::Violated(Finding { sentence, offending: last.into_iter().collect(), witness: sources })
}

fn tell_strange(
    strange: &Strange,
    failed: &[Transaction],
    names: &[String],
    values: &Values,
    teller: &Teller<'_>,
) -> Finding {
    let name = |list: u32| &names[list as usize];
    let (sentence, offending, others) = match *strange {
        Strange::AppendedTwice { .. } => unreachable!("that is undecided"),
        Strange::NeverAppended { reader, list, value } => {
            let step = Step::Append { list, value };
            let by = failed.iter().find(|transaction| transaction.steps.contains(&step)).map(|failed| failed.source);
            let (who, what) = (teller.operation(reader), values.value(value));
            let why = match by {
                Some(by) => format!("which only {} appended, without effect", teller.operation(by)),
                None => "which nobody appended".to_owned(),
            };
            (format!("{who} saw {what} in list {}, {why}", name(list)), reader, by)
        }
        Strange::SeenTwice { reader, list, value } => {
            let (who, what) = (teller.operation(reader), values.value(value));
            (format!("{who} saw {what} twice in list {}, to which it was appended once", name(list)), reader, None)
        }
        Strange::Disagreement { reader, other, list } => {
            let (who, other_one) = (teller.operation(reader), teller.operation(other));
            let sentence = format!(
                "{who} and {other_one} saw list {} in two orders: neither is the beginning of the \
                                    other",
                name(list)
            );
            (sentence, reader, Some(other))
        }
        Strange::Reversed { reader, appender, list } => {
            let (who, by) = (teller.operation(reader), teller.operation(appender));
            (format!("{who} saw what {by} appended to list {} in another order", name(list)), reader, Some(appender))
        }
        Strange::NotItsOwn { reader, list } => {
            let who = teller.operation(reader);
            (format!("{who} read list {} otherwise than it had just read or appended to it", name(list)), reader, None)
        }
    };
    Finding { sentence, offending: vec![offending], witness: [offending].into_iter().chain(others).collect() }
}
