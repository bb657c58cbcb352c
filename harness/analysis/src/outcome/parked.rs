//! Accounts for the messages that a fault has left in a dead-letter queue. Their work is neither lost nor done.
//!
//! One reference does that work, and another never gets those messages. The data in which the two differ belongs to
//! the parked work, and may be in any state between them. All other data must be as usual.
//!
//! This also applies to the work of a failed request of a load.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    flow::script::Script,
    outcome::{Difference, Kind, Row, tokens::tokens, variation::TableVariation},
};

#[derive(Clone, Debug, Default)]
pub struct Parked {
    pub messages: BTreeSet<Withheld>,
    /// The queues in which they wait, by the names of their tables.
    pub queues: BTreeSet<String>,
    /// Whether a fault has lasted. A consumer can then give up without knowing that its work was done.
    pub is_of_outage: bool,
    /// Set if a load has seen a write fail: the scripts in which such writes have no effect.
    pub without_failed_writes: Vec<Script>,
}

/// A message that the consumers of one queue do not get in a reference.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Withheld {
    pub queue: String,
    pub exchange: String,
    pub routing_key: String,
    /// Its id, if the usual reference has only one message with that.
    pub identity: Option<String>,
    /// The number of earlier publishes with this exchange and routing key.
    pub position: usize,
}

/// The comparisons of one table with both references.
pub(crate) struct Evidence<'a> {
    pub variation: Option<&'a TableVariation>,
    /// How the reference without the messages differs from the usual one.
    pub of_withholding: &'a [Difference],
    /// How the run differs from the reference without the messages.
    pub beyond_withholding: &'a [Difference],
}

impl Evidence<'_> {
    /// Takes the run's differences from the usual reference. Returns the parts that the parked work does not explain.
    pub(crate) fn unexplained(&self, differences: &[Difference]) -> Vec<Difference> {
        let mut effects: BTreeMap<&Row, Vec<&Difference>> = BTreeMap::new();
        for effect in self.of_withholding.iter().filter(|it| matches!(it.kind, Kind::Missing | Kind::Different)) {
            effects.entry(&effect.expected[0]).or_default().push(effect);
        }
        let beyond: BTreeSet<&Row> = self.beyond_withholding.iter().flat_map(|it| &it.actual).collect();
        let has_other_hashes = self.beyond_withholding.iter().any(|it| it.kind == Kind::Hashed);
        // Equal rows are interchangeable, so the reference must lack as many as the run does.
        let lacks_more = self.beyond_withholding.iter().any(|it| matches!(it.kind, Kind::Missing | Kind::Different));

        let mut unexplained = Vec::new();
        for difference in differences {
            let effect = difference.expected.first().and_then(|row| effects.get_mut(row)?.pop());
            let remaining = match (difference.kind, effect) {
                (Kind::Different, Some(effect)) => self.unexplained_columns(difference, effect),
                (Kind::Missing, _) => lacks_more.then(|| difference.clone()).filter(|_| !is_missing(effect)),
                (Kind::Hashed, _) => has_other_hashes.then(|| difference.clone()),
                _ => difference.actual.iter().any(|row| beyond.contains(row)).then(|| difference.clone()),
            };
            unexplained.extend(remaining);
        }

        // A row that the run lacks may only have been taken for the changed form of another one.
        if unexplained.is_empty() {
            unexplained.extend(self.beyond_withholding.iter().filter(|it| it.kind == Kind::Missing).cloned());
            unexplained
                .retain(|missing| !self.of_withholding.iter().any(|it| it.actual.contains(&missing.expected[0])));
        }
        unexplained
    }

    fn unexplained_columns(&self, difference: &Difference, effect: &Difference) -> Option<Difference> {
        let is_explained = |column: &String| {
            let is_written = effect.kind == Kind::Missing || effect.columns.contains(column);
            let is_masked = self.variation.is_some_and(|variation| variation.masks.contains_key(column));
            let [actual, done, undone] = [&difference.actual, &difference.expected, &effect.actual]
                .map(|rows| rows.first().and_then(|row| row.get(column)).map_or("", String::as_str));
            is_written && (is_masked || is_between(actual, done, undone))
        };

        let mut remaining = difference.clone();
        remaining.columns.retain(|column| !is_explained(column));
        (!remaining.columns.is_empty()).then_some(remaining)
    }
}

fn is_missing(effect: Option<&Difference>) -> bool {
    effect.is_some_and(|effect| effect.kind == Kind::Missing)
}

/// A text may have a new state, such as `failed`. It must keep the parts that both references have, as a list does.
fn is_between(actual: &str, done: &str, undone: &str) -> bool {
    let number = |text: &str| if text.is_empty() { Some(0.0) } else { text.parse::<f64>().ok() };
    if let (Some(actual), Some(done), Some(undone)) = (number(actual), number(done), number(undone)) {
        return (done.min(undone)..=done.max(undone)).contains(&actual);
    }

    let mut counts: BTreeMap<&str, [usize; 3]> = BTreeMap::new();
    for (index, text) in [actual, done, undone].into_iter().enumerate() {
        for token in tokens(text) {
            counts.entry(token).or_default()[index] += 1;
        }
    }
    let fits = |[actual, done, undone]: [usize; 3]| {
        done + undone == 0 || (done.min(undone)..=done.max(undone)).contains(&actual)
    };
    counts.into_values().all(fits)
}
