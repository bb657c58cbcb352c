//! Learns what differs between two references that have other seeds, such as random ids.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Difference, Gap, Kind, Outcome, Row, Rules, TableId, TableKind, ids::is_id_name, rules::is_bookkeeping};

/// A word that varies and is this long is taken for a random id. A shorter one may be a result.
pub(crate) const ID_BYTES_MIN: usize = 8;

#[derive(Default)]
pub(crate) struct Variation {
    columns: BTreeMap<TableId, BTreeMap<String, Shape>>,
    /// The tables whose number of rows varies, as with a row for each heartbeat.
    tables: BTreeSet<TableId>,
    /// Of those, the tables that can have equal rows without faults.
    with_repeats: BTreeSet<TableId>,
    /// The data that varies, and may be more than an id.
    pub gaps: BTreeSet<Gap>,
}

/// The part of a varying value that is still compared.
pub(crate) enum Shape {
    /// These words and the punctuation.
    Words(BTreeSet<String>),
    /// Whether the value is null.
    Presence,
}

impl Variation {
    pub fn learn(&mut self, one: &Outcome, other: &Outcome, rules: &Rules) {
        for (id, table) in one.tables.iter().chain(&other.tables) {
            if rules.ignores_table(id) || one.lacks(id) || other.lacks(id) || table.kind == TableKind::Log {
                continue;
            }

            let [rows, other_rows] = [one, other].map(|outcome| outcome.rows(id));
            if rows.len() != other_rows.len() {
                self.tables.insert(id.clone());
                if ![rows, other_rows].into_iter().all(|rows| are_distinct(rows, &table.generated, rules)) {
                    self.with_repeats.insert(id.clone());
                }
                self.add_gap(id, "its number of rows varies without faults".to_owned());
                continue;
            }
            for column in columns_of(rows.iter().chain(other_rows)) {
                if self.shape(id, column).is_none() && !rules.ignores_column(id, column) {
                    let values =
                        |rows: &[Row]| rows.iter().filter_map(|row| Some(rules.normalize(row.get(column)?))).collect();
                    self.learn_column(id, column, [values(rows), values(other_rows)]);
                }
            }
        }
    }

    pub fn has_table(&self, id: &TableId) -> bool {
        self.tables.contains(id)
    }

    /// Returns whether the varying number of a table's rows explains a difference.
    pub fn explains(&self, Difference { table, kind, .. }: &Difference) -> bool {
        self.tables.contains(table) && (*kind != Kind::Repeated || self.with_repeats.contains(table))
    }

    pub fn shape(&self, id: &TableId, column: &str) -> Option<&Shape> {
        self.columns.get(id)?.get(column)
    }

    fn learn_column(&mut self, id: &TableId, column: &str, values: [Vec<String>; 2]) {
        let are_equal = |shape: &dyn Fn(&str) -> String| {
            let [one, other] = values.each_ref().map(|values| sorted(values.iter().map(|value| shape(value))));
            one == other
        };
        if are_equal(&str::to_owned) {
            return;
        }

        let [one, other] = values.each_ref().map(|values| BTreeSet::from_iter(values.iter().flat_map(|it| words(it))));
        let has_only_ids = one != other && one.symmetric_difference(&other).all(|word| word.len() >= ID_BYTES_MIN);
        // Two runs can draw the same small number by chance.
        let is_stable = |word: &&&str| has_only_ids || word.parse::<f64>().is_err();
        let common = Shape::Words(one.intersection(&other).filter(is_stable).map(|word| (*word).to_owned()).collect());
        let shape = if are_equal(&|value| common.apply(value)) { common } else { Shape::Presence };

        if !has_only_ids && !is_id_name(column) && !is_bookkeeping(column) {
            self.add_gap(id, format!("its `{column}` varies without faults. The other columns were compared"));
        }
        self.columns.entry(id.clone()).or_default().insert(column.to_owned(), shape);
    }

    fn add_gap(&mut self, id: &TableId, reason: String) {
        self.gaps.insert(Gap { store: id.store.clone(), table: Some(id.name.clone()), reason, is_damaged: false });
    }
}

impl Shape {
    pub fn apply(&self, value: &str) -> String {
        match self {
            Self::Words(known) => replace_words(value, |word| (!known.contains(word)).then_some("*")),
            Self::Presence => "*".to_owned(),
        }
    }
}

/// Returns false if there are too few rows to know.
fn are_distinct(rows: &[Row], generated: &[String], rules: &Rules) -> bool {
    let values = |row: &Row| {
        let cells = row.iter().filter(|(column, _)| !generated.contains(column) && !is_bookkeeping(column));
        Vec::from_iter(cells.map(|(_, text)| rules.normalize(text)))
    };
    rows.len() >= 3 && BTreeSet::from_iter(rows.iter().map(values)).len() == rows.len()
}

pub(crate) fn columns_of<'a>(rows: impl IntoIterator<Item = &'a Row>) -> BTreeSet<&'a str> {
    rows.into_iter().flat_map(Row::keys).map(String::as_str).collect()
}

pub(crate) fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items = Vec::from_iter(items);
    items.sort();
    items
}

/// A UUID, `order-3` and `1.5` are each one word.
pub(crate) fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(ends_word).filter(|word| !word.is_empty())
}

pub(crate) fn replace_words(text: &str, replacement: impl Fn(&str) -> Option<&'static str>) -> String {
    let mut result = String::new();
    for part in text.split_inclusive(ends_word) {
        let (word, separator) = part.split_at(part.trim_end_matches(ends_word).len());
        if !word.is_empty() {
            result += replacement(word).unwrap_or(word);
        }
        result += separator;
    }
    result
}

fn ends_word(c: char) -> bool {
    !c.is_alphanumeric() && !"-_.".contains(c)
}
