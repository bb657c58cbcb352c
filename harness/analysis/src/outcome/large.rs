//! Compares two tables of which only the ends were read, and the rest was hashed.
//!
//! One row more moves the boundary of an end, so one table can list a row that the other has among its hashed rows.
//! The hashes of a part are added up. So such a row is the difference of the two sums, and is then left out.

use std::collections::{BTreeMap, BTreeSet};

use crate::outcome::{Extent, Hashes, Row, Table};

/// The subsets of this many rows are tried for each part.
const BOUNDARY_ROWS_MAX: usize = 10;

/// The rows of two tables that can be compared one by one.
pub(crate) struct Listed<'a> {
    pub left: Vec<&'a Row>,
    pub right: Vec<&'a Row>,
    /// Whether the other rows are equal.
    pub has_equal_rest: bool,
}

/// A row that only one of the tables lists.
struct Unmatched {
    is_left: bool,
    index: usize,
    hash: u64,
}

impl<'a> Listed<'a> {
    pub fn of(left: Option<&'a Table>, right: Option<&'a Table>) -> Self {
        let rows = |table: Option<&'a Table>| table.into_iter().flat_map(|table| &table.rows).collect();
        let mut listed = Self { left: rows(left), right: rows(right), has_equal_rest: true };
        match (hashes(left), hashes(right)) {
            (Some(left), Some(right)) => listed.remove_boundary_rows(left, right),
            (None, None) => {}
            (Some(_), None) | (None, Some(_)) => listed.has_equal_rest = false,
        }
        listed
    }

    /// Leaves out the rows of which both tables have the same number.
    pub fn without_common_rows(mut self) -> Self {
        let mut surplus: BTreeMap<&Row, isize> = BTreeMap::new();
        for (rows, sign) in [(&self.left, 1), (&self.right, -1)] {
            for row in rows {
                *surplus.entry(row).or_default() += sign;
            }
        }

        surplus.retain(|_, count| *count != 0);
        self.left.retain(|row| surplus.contains_key(row));
        self.right.retain(|row| surplus.contains_key(row));
        self
    }

    fn remove_boundary_rows(&mut self, left: &Hashes, right: &Hashes) {
        let mut candidates: BTreeMap<usize, Vec<Unmatched>> = BTreeMap::new();
        for row in unmatched(left, right, true).chain(unmatched(right, left, false)) {
            candidates.entry(Hashes::part_of(row.hash)).or_default().push(row);
        }

        let mut removed = BTreeSet::new();
        for (part, (left_sum, right_sum)) in left.parts.iter().zip(&right.parts).enumerate() {
            let rows = candidates.get(&part).map_or(&[][..], Vec::as_slice);
            match subset_with_sum(rows, right_sum.wrapping_sub(*left_sum)) {
                Some(subset) => removed.extend(subset.iter().map(|row| (row.is_left, row.index))),
                None => self.has_equal_rest = false,
            }
        }

        for (is_left, rows) in [(true, &mut self.left), (false, &mut self.right)] {
            let kept = rows.iter().enumerate().filter(|(index, _)| !removed.contains(&(is_left, *index)));
            *rows = kept.map(|(_, row)| *row).collect();
        }
    }
}

pub(crate) fn hashes(table: Option<&Table>) -> Option<&Hashes> {
    if let Extent::Ends(hashes) = &table?.extent { Some(hashes) } else { None }
}

/// Returns the number of all rows, listed or not.
pub(crate) fn row_count(table: Option<&Table>) -> u64 {
    table.map_or(0, |table| table.rows.len() as u64) + hashes(table).map_or(0, |hashes| hashes.others)
}

fn unmatched(own: &Hashes, other: &Hashes, is_left: bool) -> impl Iterator<Item = Unmatched> {
    let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
    for hash in &other.of_rows {
        *counts.entry(*hash).or_default() += 1;
    }

    own.of_rows.iter().enumerate().filter_map(move |(index, hash)| match counts.get_mut(hash) {
        Some(count @ 1..) => {
            *count -= 1;
            None
        }
        _ => Some(Unmatched { is_left, index, hash: *hash }),
    })
}

/// Finds rows whose hashes add up to `sum`. The right table's hashes are subtracted.
fn subset_with_sum(rows: &[Unmatched], sum: u64) -> Option<Vec<&Unmatched>> {
    let tried = if rows.len() <= BOUNDARY_ROWS_MAX { rows.len() } else { 0 };
    let subset = |bits: usize| (0..tried).filter(move |index| bits >> index & 1 == 1).map(|index| &rows[index]);
    let add =
        |sum: u64, row: &Unmatched| sum.wrapping_add(if row.is_left { row.hash } else { row.hash.wrapping_neg() });

    let bits = (0..1 << tried).find(|bits| subset(*bits).fold(0, add) == sum)?;
    Some(subset(bits).collect())
}
