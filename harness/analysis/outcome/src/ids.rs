//! Follows the ids that differ between two runs: random ones, and sequence numbers after a rollback or a reordering.
//!
//! A column *refers* to a table if each of its values contains an id of that table, in both runs. It need not be a
//! declared foreign key, and may be in another store, as the path of a request or a key of Redis is.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Outcome, Row, Table, TableId,
    rules::{is_bookkeeping, snake_case},
    variation::{ID_BYTES_MIN, Variation, sorted, words},
};

const ID_WORDS: [&str; 8] = ["id", "ids", "key", "ref", "reference", "uuid", "number", "pk"];

/// The column that identifies the rows of a table.
pub(crate) struct IdColumn<'a> {
    pub table: &'a TableId,
    pub column: &'a str,
    pub is_sequence: bool,
    /// The row of each id, in the run and in the reference.
    rows: [BTreeMap<&'a str, &'a Row>; 2],
}

/// `outcomes` are those of the run and of the reference.
pub(crate) fn id_columns<'a>(outcomes: [&'a Outcome; 2], variation: &Variation) -> Vec<IdColumn<'a>> {
    let mut columns = Vec::new();
    for (id, table) in &outcomes[1].tables {
        let keys = table.generated.iter().chain(single_key(table));
        for column in BTreeSet::from_iter(keys.chain(random_codes(id, table, variation))) {
            let rows: [BTreeMap<&str, &Row>; 2] = outcomes.map(|outcome| {
                outcome.rows(id).iter().filter_map(|row| Some((row.get(column)?.as_str(), row))).collect()
            });
            let are_numbers =
                rows.iter().flat_map(BTreeMap::keys).all(|id| id.bytes().all(|byte| byte.is_ascii_digit()));
            // Hibernate draws from a sequence itself, so the store does not know that the column is generated.
            let is_renumbered = rows[0].len() == rows[1].len() && !rows[0].keys().eq(rows[1].keys());
            let is_sequence = are_numbers && (table.generated.contains(column) || is_renumbered);
            if is_sequence || variation.shape(id, column).is_some() {
                columns.push(IdColumn { table: id, column, is_sequence, rows });
            }
        }
    }
    columns
}

impl<'a> IdColumn<'a> {
    /// `rows` are those of the column's table, in the run and in the reference.
    pub fn is_target_of(&self, column: &str, rows: [&[Row]; 2]) -> bool {
        let values = |side: usize| rows[side].iter().filter_map(move |row| row.get(column));
        if values(1).next().is_none() || !(0..2).all(|side| values(side).all(|it| self.row_of(side, it).is_some())) {
            return false;
        }

        // A small number may be a count or an amount that happens to equal an id.
        let is_named = is_id_name(column) || self.table.name.to_lowercase().contains(&snake_case(column));
        let distinct = BTreeSet::from_iter(values(1));
        !self.is_sequence || is_named || (distinct.len() > 1 && distinct.len() == self.rows[1].len())
    }

    /// Returns the row whose id is in `value`. `side` is 0 for the run, and 1 for the reference.
    pub fn row_of(&self, side: usize, value: &str) -> Option<&'a Row> {
        let rows = &self.rows[side];
        if self.is_sequence {
            numbers(value).find_map(|number| rows.get(number).copied())
        } else {
            words(value).find_map(|word| rows.get(word).copied())
        }
    }

    /// Replaces the first sequence number in `value`.
    pub fn hide(&self, side: usize, value: &str) -> String {
        let mut result = String::new();
        let mut is_hidden = false;
        for part in value.split_inclusive(|c: char| !c.is_ascii_digit()) {
            let (digits, rest) = part.split_at(part.bytes().take_while(u8::is_ascii_digit).count());
            let is_id = !is_hidden && self.rows[side].contains_key(digits.trim_start_matches('0'));
            is_hidden |= is_id;
            result += if is_id { "*" } else { digits };
            result += rest;
        }
        result
    }

    /// Returns how often `rows` refer to each row, sorted. That is `[1, 1]` if each of two orders has one payment.
    pub fn multiplicities(&self, side: usize, column: &str, rows: &[Row]) -> Vec<usize> {
        let mut counts: BTreeMap<Option<&Row>, usize> = BTreeMap::new();
        for value in rows.iter().filter_map(|row| row.get(column)) {
            *counts.entry(self.row_of(side, value)).or_default() += 1;
        }
        sorted(counts.into_values())
    }
}

pub(crate) fn is_id_name(column: &str) -> bool {
    snake_case(column).rsplit('_').next().is_some_and(|word| ID_WORDS.contains(&word))
}

/// Returns whether each attempt may have another id in this column.
pub(crate) fn is_id_of_attempt(column: &str) -> bool {
    let name = snake_case(column);
    is_bookkeeping(column) || ["request", "trace", "correlation", "message"].iter().any(|word| name.contains(word))
}

/// Returns the stored columns that have a random value for each row, such as the code of a voucher.
fn random_codes<'a>(id: &TableId, table: &'a Table, variation: &Variation) -> Vec<&'a String> {
    let is_code = |column: &&String| {
        let values = || table.rows.iter().filter_map(|row| row.get(*column)).filter(|it| it.len() >= ID_BYTES_MIN);
        let is_random = variation.shape(id, column).is_some() && !is_id_of_attempt(column);
        is_random && BTreeSet::from_iter(values()).len() == table.rows.len()
    };
    if !table.kind.is_lasting() {
        return Vec::new();
    }
    table.rows.first().into_iter().flat_map(Row::keys).filter(is_code).collect()
}

fn single_key(table: &Table) -> Option<&String> {
    if let [column] = &table.key[..] { Some(column) } else { None }
}

fn numbers(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_digit()).map(|digits| digits.trim_start_matches('0'))
}
