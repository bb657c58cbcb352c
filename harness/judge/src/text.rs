//! The model of one key of a key-value store with string appends.
//!
//! Each order of appends produces a different string, but few of these strings matter. If a string is not a prefix of
//! any observed value, that remains true until it is overwritten, so all such strings are equivalent. Every other
//! string is represented by its length within the observed values that it is a prefix of. The cost of an append
//! therefore depends on the appended piece, not on the whole string.

use std::{borrow::Cow, collections::BTreeMap, ops::Range};

use super::{
    cell::Action,
    search::{Object, mix},
    truncate::shortened,
    values::Values,
};

/// The strings that were read or that a compare-and-set expected. They are sorted, so strings with a common prefix are
/// adjacent.
pub(super) struct ObservedTexts<'v> {
    texts: Vec<Cow<'v, str>>,
    /// The prefix representation of each value that an action refers to.
    prefixes: BTreeMap<u32, Prefix>,
    values: &'v Values,
}

/// A string represented as the first `length` bytes of a range of observed strings. The range is empty if no observed
/// string has this prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Prefix {
    range: Range<usize>,
    length: usize,
}

impl<'v> ObservedTexts<'v> {
    pub fn new(initial: u32, actions: impl Iterator<Item = Action> + Clone, values: &'v Values) -> Self {
        let observed = actions.clone().filter_map(|action| match action {
            Action::Read(value) | Action::Cas { from: value, .. } => Some(values.text(value)),
            Action::Write(_) | Action::Append(_) => None,
        });
        let mut texts: Vec<Cow<'v, str>> = observed.collect();
        texts.sort_unstable();
        texts.dedup();
        let mut seen = Self { texts, prefixes: BTreeMap::new(), values };
        let named = actions.flat_map(|action| match action {
            Action::Read(value) | Action::Write(value) => [Some(value), None],
            Action::Cas { from, to, .. } => [Some(from), Some(to)],
            Action::Append(_) => [None, None],
        });
        for value in named.flatten().chain([initial]) {
            if !seen.prefixes.contains_key(&value) {
                let prefix = seen.extend(&Prefix { range: 0..seen.texts.len(), length: 0 }, &values.text(value));
                seen.prefixes.insert(value, prefix);
            }
        }
        seen
    }

    /// Returns `prefix` with `piece` appended.
    fn extend(&self, prefix: &Prefix, piece: &str) -> Prefix {
        let Prefix { range, length } = prefix;
        let until = length + piece.len();
        let next = |text: &Cow<'v, str>| text.as_bytes()[*length..text.len().min(until)].cmp(piece.as_bytes());
        let texts = &self.texts[range.clone()];
        let start = range.start + texts.partition_point(|text| next(text).is_lt());
        let end = range.start + texts.partition_point(|text| next(text).is_le());
        Prefix { range: start..end, length: until }
    }
}

pub(super) struct Text<'v> {
    /// The interned id of the last written value.
    written: u32,
    /// The ids of the values appended since the last write.
    appended: Vec<u32>,
    is: Prefix,
    seen: &'v ObservedTexts<'v>,
}

/// The data needed to revert an action.
pub(super) enum Undo {
    Nothing,
    Appended(Prefix),
    Overwritten { written: u32, appended: Vec<u32>, was: Prefix },
}

impl<'v> Text<'v> {
    pub fn new(initial: u32, seen: &'v ObservedTexts<'v>) -> Self {
        Self { written: initial, appended: Vec::new(), is: seen.prefixes[&initial].clone(), seen }
    }

    /// Returns whether the current value equals `value`, which must be a value that a read or compare-and-set observed.
    fn is(&self, value: u32) -> bool {
        if self.appended.is_empty() {
            return self.written == value;
        }
        // The result of an append is always a string.
        self.seen.values.value(value).is_string() && self.seen.prefixes[&value] == self.is
    }

    fn overwrite(&mut self, value: u32) -> Undo {
        Undo::Overwritten {
            written: std::mem::replace(&mut self.written, value),
            appended: std::mem::take(&mut self.appended),
            was: std::mem::replace(&mut self.is, self.seen.prefixes[&value].clone()),
        }
    }
}

impl Object for Text<'_> {
    type Action = Action;
    type Undo = Undo;

    const GROWS: bool = true;

    fn apply(&mut self, action: &Action) -> Option<Undo> {
        match *action {
            Action::Read(seen) => self.is(seen).then_some(Undo::Nothing),
            Action::Write(value) => Some(self.overwrite(value)),
            Action::Append(piece) => {
                self.appended.push(piece);
                let longer = self.seen.extend(&self.is, &self.seen.values.text(piece));
                Some(Undo::Appended(std::mem::replace(&mut self.is, longer)))
            }
            Action::Cas { from, to, done } => match self.is(from) {
                found if done.is_some_and(|done| done != found) => None,
                true => Some(self.overwrite(to)),
                false => Some(Undo::Nothing),
            },
        }
    }

    fn undo(&mut self, _: &Action, undo: Undo) {
        match undo {
            Undo::Nothing => {}
            Undo::Appended(was) => {
                self.appended.pop();
                self.is = was;
            }
            Undo::Overwritten { written, appended, was } => {
                self.written = written;
                self.appended = appended;
                self.is = was;
            }
        }
    }

    fn fingerprint(&self) -> u128 {
        let Prefix { range, length } = &self.is;
        if range.is_empty() {
            mix(u64::MAX, 0)
        } else if self.appended.is_empty() && !self.seen.values.value(self.written).is_string() {
            // The number 1 and the string "1" are different states until something is appended.
            mix(u64::from(self.written), u64::MAX)
        } else {
            mix(range.start as u64, *length as u64)
        }
    }

    fn describe(&self) -> String {
        let values = self.seen.values;
        if self.appended.is_empty() {
            return format!("its value is {}", shortened(&values.value(self.written).to_string()));
        }
        let pieces = [self.written].into_iter().chain(self.appended.iter().copied());
        let text: String = pieces.map(|piece| values.text(piece)).collect();
        format!("its value is {}", shortened(&serde_json::Value::from(text).to_string()))
    }

    fn is_read_only(action: &Action) -> bool {
        action.is_read_only()
    }

    fn overwrites(action: &Action) -> bool {
        matches!(action, Action::Write(_) | Action::Cas { done: Some(true) | None, .. })
    }

    fn can_grow_into(&self, action: &Action) -> bool {
        match *action {
            Action::Read(value) => {
                let Prefix { range, length } = &self.seen.prefixes[&value];
                range.start >= self.is.range.start && range.start < self.is.range.end && *length >= self.is.length
            }
            _ => true,
        }
    }
}
