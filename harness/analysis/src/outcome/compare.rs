//! Finds the rows in which the outcome of a run differs from that of one reference.

use std::{
    cell::RefCell,
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use crate::outcome::{
    Difference, EXPIRY, Extent, Kind, Outcome, Row, Rules, Table, TableId, TableKind,
    large::{self, Listed},
    links::{Ends, Link},
    mask::Time,
    pairing::Pairing,
    rules::columns_of,
    times::Reading,
    variation::{MaskedRow, TableVariation, Variation},
};

/// A stored time can be rounded to seconds.
const ROUNDING_SECONDS: f64 = 1.0;
/// In a longer table, a copy with other hidden values is reported as an extra row, and not as a repeated one.
const SHORT_TABLE_ROWS_MAX: usize = 5000;

pub(crate) struct Comparison<'a> {
    run: &'a Outcome,
    reference: &'a Outcome,
    variation: &'a Variation,
    rules: &'a Rules,
    /// A link needs the masked rows of two tables.
    masked: RefCell<BTreeMap<TableId, Rc<MaskedTable<'a>>>>,
}

struct MaskedTable<'a> {
    columns: BTreeSet<&'a str>,
    run: Vec<MaskedRow<'a>>,
    reference: Vec<MaskedRow<'a>>,
    has_equal_rest: bool,
}

/// The rows of both outcomes that are equal once they are masked.
#[derive(Default)]
struct Copies<'m, 'a> {
    run: Vec<&'m MaskedRow<'a>>,
    reference: Vec<&'m MaskedRow<'a>>,
}

/// The comparison of one table.
struct TableComparison<'c, 'a> {
    of_outcomes: &'c Comparison<'a>,
    id: &'c TableId,
    table: &'a Table,
    masked: &'c MaskedTable<'a>,
}

impl<'a> Comparison<'a> {
    pub fn new(run: &'a Outcome, reference: &'a Outcome, variation: &'a Variation, rules: &'a Rules) -> Self {
        Self { run, reference, variation, rules, masked: RefCell::default() }
    }

    /// Lists the tables that can be compared.
    pub fn tables(&self) -> BTreeSet<&'a TableId> {
        self.run
            .tables
            .keys()
            .chain(self.reference.tables.keys())
            .filter(|id| self.can_compare(id))
            .collect::<BTreeSet<_>>()
    }

    pub fn can_compare(&self, id: &TableId) -> bool {
        let has_same_server = self.run.servers.contains(&id.store) == self.reference.servers.contains(&id.store);
        let is_skipped = self.reference.tables.get(id).is_some_and(|table| table.extent == Extent::Skipped);
        let is_read = has_same_server && !self.run.lacks(id) && !self.reference.lacks(id);
        is_read && (!is_skipped || self.is_untouched(id)) && !self.rules.ignores_table(id)
    }

    /// Returns the differences of one table that neither the scenario nor an experiment accepts.
    pub fn differences(&self, id: &TableId) -> Vec<Difference> {
        let mut differences = self.differences_despite_variation(id);
        differences.retain(|difference| !difference.may_vary);
        differences
    }

    /// Also returns those that cannot be judged, because that part of the table varies without faults.
    pub fn differences_despite_variation(&self, id: &TableId) -> Vec<Difference> {
        let mut differences = self.row_differences(id);
        let has_equal_rows = differences.is_empty();
        differences.retain(|difference| !self.is_accepted(difference));
        if differences.is_empty() {
            let links = self.variation.links.0.iter().filter(|link| link.from.table == *id);
            differences.extend(links.filter_map(|link| self.wrong_reference(link, has_equal_rows)));
            differences.dedup();
        }
        differences
    }

    pub fn is_hashed(&self, id: &TableId) -> bool {
        [self.run, self.reference].iter().any(|outcome| large::hashes(outcome.tables.get(id)).is_some())
    }

    fn is_untouched(&self, id: &TableId) -> bool {
        let files = |outcome: &Outcome| outcome.tables.get(id)?.untouched;
        files(self.run).is_some() && files(self.run) == files(self.reference)
    }

    fn is_identical(&self, id: &TableId) -> bool {
        let content = |outcome: &'a Outcome| outcome.tables.get(id).map(|table| (&table.rows, &table.extent));
        self.is_untouched(id) || content(self.run) == content(self.reference)
    }

    fn table(&self, id: &TableId) -> Option<&'a Table> {
        self.reference.tables.get(id).or(self.run.tables.get(id))
    }

    fn listed(&self, id: &TableId) -> Listed<'a> {
        Listed::of(self.run.tables.get(id), self.reference.tables.get(id))
    }

    fn masked(&self, id: &TableId) -> Rc<MaskedTable<'a>> {
        let mut known = self.masked.borrow_mut();
        Rc::clone(known.entry(id.clone()).or_insert_with(|| Rc::new(self.mask(id, &self.listed(id)))))
    }

    fn mask(&self, id: &TableId, listed: &Listed<'a>) -> MaskedTable<'a> {
        let mut columns = columns_of(listed.left.iter().chain(&listed.right).copied());
        columns.retain(|column| self.rules.counts_column(id, column));
        MaskedTable {
            run: self.variation.mask(id, &listed.left, &columns, self.rules),
            reference: self.variation.mask(id, &listed.right, &columns, self.rules),
            has_equal_rest: listed.has_equal_rest,
            columns,
        }
    }

    fn row_differences(&self, id: &TableId) -> Vec<Difference> {
        let Some(table) = self.table(id).filter(|_| !self.is_identical(id)) else { return Vec::new() };
        if self.run.tables.get(id).is_some_and(|own| own.extent == Extent::Skipped) {
            return vec![Difference::of_hashes(id, table, None, large::row_count(Some(table)))];
        }

        // Most rows of a long table are seed data. If its length varies, all rows are needed to find a repeated one.
        let is_long =
            table.rows.len() > SHORT_TABLE_ROWS_MAX && self.variation.of(id).is_none_or(|it| it.growth.is_none());
        let masked =
            if is_long { Rc::new(self.mask(id, &self.listed(id).without_common_rows())) } else { self.masked(id) };
        TableComparison { of_outcomes: self, id, table, masked: &masked }.differences()
    }

    /// A difference in the rows of the link's target is reported there.
    fn wrong_reference(&self, link: &Link, has_equal_rows: bool) -> Option<Difference> {
        let id = &link.from.table;
        let targets = || link.to.iter().map(|place| &place.table);
        let is_listed = |id: &TableId| self.can_compare(id) && !self.is_untouched(id);
        if targets().chain([id]).all(|id| self.is_identical(id))
            || !targets().chain([id]).all(is_listed)
            || !targets().all(|target| self.row_differences(target).is_empty())
        {
            return None;
        }

        let from = self.masked(id);
        let to: Vec<_> = targets().map(|target| self.masked(target)).collect();
        let run = Ends { from: &from.run, to: to.iter().map(|table| &table.run[..]).collect() };
        let reference = Ends { from: &from.reference, to: to.iter().map(|table| &table.reference[..]).collect() };
        // A row that is allowed to be extra has no counterpart, but it must still name something.
        let row = if has_equal_rows { link.wrong_row(&run, &reference) } else { link.dangling_row(&run, &reference) }?;

        let comparison = TableComparison { of_outcomes: self, id, table: self.table(id)?, masked: &from };
        let masked = from.run.iter().find(|masked| std::ptr::eq(masked.raw, row))?;
        let difference = comparison.difference(Kind::WrongReference, &[masked], &[]);
        Some(Difference { columns: vec![link.from.column.clone()], may_vary: false, ..difference })
    }

    fn is_accepted(&self, difference: &Difference) -> bool {
        let Difference { table, table_kind, kind, columns, .. } = difference;
        match (table_kind, kind) {
            // RabbitMQ promises delivery at least once, so no publisher can avoid a duplicate. Only a consumer can show
            // that one does harm, also if it has a new id.
            (TableKind::Messages, Kind::Repeated) => true,
            // A reference can send a request twice.
            (TableKind::Answers, Kind::Missing | Kind::Extra) => true,
            (TableKind::Keys, Kind::Missing) => may_have_expired(table, difference.row(), self.reference, self.run),
            (TableKind::Keys, Kind::Extra) if may_have_expired(table, difference.row(), self.run, self.reference) => {
                true
            }
            (_, Kind::Repeated | Kind::Extra) => self.rules.allows_repeats(table, None),
            (_, Kind::Different) => columns
                .iter()
                .all(|column| self.rules.allows_repeats(table, Some(column)) && difference.has_grown(column)),
            (_, Kind::Missing | Kind::WrongReference | Kind::Hashed) => false,
        }
    }
}

/// Returns whether `other` has lasted longer than a key of `owner` lives.
fn may_have_expired(id: &TableId, key: &Row, owner: &Outcome, other: &Outcome) -> bool {
    let Some(expiry) = key.get(EXPIRY).and_then(|text| Reading::DateAndTime.seconds(text)) else { return false };
    let lifetime_min = expiry - owner.period.began - owner.writing_seconds(id);
    lifetime_min <= other.period.ended - other.period.began + ROUNDING_SECONDS
}

impl<'a> TableComparison<'_, 'a> {
    fn differences(&self) -> Vec<Difference> {
        let mut groups: BTreeMap<&Row, Copies<'_, 'a>> = BTreeMap::new();
        for row in &self.masked.run {
            groups.entry(&row.cells).or_default().run.push(row);
        }
        for row in &self.masked.reference {
            groups.entry(&row.cells).or_default().reference.push(row);
        }

        let mut differences = Vec::new();
        let mut new_rows = Vec::new();
        let mut missing_rows = Vec::new();
        for Copies { run, reference } in groups.into_values() {
            if reference.is_empty() {
                new_rows.extend(run);
            } else if run.len() > reference.len() {
                differences.push(self.difference(Kind::Repeated, &self.duplicates_first(run), &reference));
            } else if run.len() < reference.len() {
                missing_rows.extend(without_equal_rows(reference, &run));
            } else {
                differences.extend(self.outliers(&run, &reference));
                differences.extend(self.wrong_times(run, reference));
            }
        }

        differences.extend(self.changed_rows(&missing_rows, &new_rows));
        differences.extend(self.repeated_content());
        differences.extend(self.hashed_rows());
        differences
    }

    /// Masking can make different rows equal. The real duplicates also have the same ids, and come first.
    fn duplicates_first<'m>(&self, mut rows: Vec<&'m MaskedRow<'a>>) -> Vec<&'m MaskedRow<'a>> {
        let quoted_ids = |row: &'m MaskedRow<'a>| {
            Vec::from_iter(row.ids.iter().filter(|(column, ..)| !self.table.key.iter().any(|own| own == column)))
        };
        let mut counts: BTreeMap<_, usize> = BTreeMap::new();
        for row in &rows {
            *counts.entry(quoted_ids(row)).or_default() += 1;
        }
        rows.sort_by_cached_key(|row| Reverse(counts[&quoted_ids(row)]));
        rows
    }

    fn changed_rows(&self, missing_rows: &[&MaskedRow<'a>], new_rows: &[&MaskedRow<'a>]) -> Vec<Difference> {
        let Table { key, generated, .. } = self.table;
        let has_key = !key.is_empty() && key.iter().all(|column| self.is_shown(column) && !generated.contains(column));
        let has_key = has_key && !differ_only_in_new_keys(missing_rows, new_rows, key);
        let key = if has_key { &key[..] } else { &[] };
        let missing_cells: Vec<&Row> = missing_rows.iter().map(|row| &row.cells).collect();
        let new_cells: Vec<&Row> = new_rows.iter().map(|row| &row.cells).collect();
        let weak_columns = if has_key { generated.clone() } else { [&generated[..], &self.table.key].concat() };
        let mut pairing = Pairing::of(&missing_cells, &new_cells, key, &weak_columns).completed();
        pairing.similar.sort();

        let mut differences = Vec::new();
        for (missing, new) in pairing.similar {
            let expected = missing_rows[missing];
            let actual = new_rows[new];
            let differing = self.masked.columns.iter().filter(|it| actual.cells.get(**it) != expected.cells.get(**it));
            let mut columns: Vec<String> = differing.map(|column| (*column).to_owned()).collect();
            let is_same_row = if has_key {
                !columns.iter().any(|column| key.contains(column))
            } else {
                2 * columns.len() <= self.masked.columns.len() + 1
            };
            if !is_same_row {
                pairing.left.insert(missing);
                pairing.right.insert(new);
                continue;
            }

            columns.extend(self.columns_with_wrong_times(actual, expected, &columns));
            // The sentence names the first, and a changed value says more than a null.
            columns.sort_by_key(|column| !(actual.raw.contains_key(column) && expected.raw.contains_key(column)));
            differences.push(Difference { columns, ..self.difference(Kind::Different, &[actual], &[expected]) });
        }

        differences.extend(pairing.left.iter().map(|row| self.difference(Kind::Missing, &[], &[missing_rows[*row]])));
        differences.extend(pairing.right.iter().map(|row| self.difference(Kind::Extra, &[new_rows[*row]], &[])));
        differences
    }

    /// The rows are equal apart from their random numbers. A reference with another order can have outliers too.
    fn outliers(&self, run: &[&MaskedRow<'a>], reference: &[&MaskedRow<'a>]) -> Vec<Difference> {
        if !self.of_outcomes.rules.is_exact {
            return Vec::new();
        }

        let usual = reference.iter().flat_map(|row| &row.outliers).collect::<BTreeSet<_>>();
        let mut differences = Vec::new();
        for (actual, expected) in run.iter().zip(reference) {
            let columns = actual.outliers.iter().filter(|column| !usual.contains(column));
            let columns: Vec<String> = columns.map(|column| (*column).to_owned()).collect();
            if !columns.is_empty() {
                let difference = self.difference(Kind::Different, &[actual], &[expected]);
                differences.push(Difference { columns, is_of_draw: true, ..difference });
            }
        }
        differences
    }

    /// The rows are equal apart from their times.
    fn wrong_times<'m>(
        &self,
        mut run: Vec<&'m MaskedRow<'a>>,
        mut reference: Vec<&'m MaskedRow<'a>>,
    ) -> Vec<Difference> {
        // The order of each column's times is the pairing that fits best.
        let mut differences: Vec<Difference> = Vec::new();
        for index in 0..run[0].times.len() {
            for rows in [&mut run, &mut reference] {
                rows.sort_by(|one, other| one.times[index].1.seconds.total_cmp(&other.times[index].1.seconds));
            }

            for (actual, expected) in run.iter().zip(&reference) {
                let (column, time) = actual.times[index];
                if !self.is_plausible_time(time, expected.times[index].1) {
                    let difference = self.difference(Kind::Different, &[actual], &[expected]);
                    differences.push(Difference { columns: vec![column.to_owned()], is_of_time: true, ..difference });
                }
            }
        }
        differences
    }

    /// Leaves out the `known` columns, whose times need not correspond.
    fn columns_with_wrong_times(
        &self,
        actual: &MaskedRow<'_>,
        expected: &MaskedRow<'_>,
        known: &[String],
    ) -> BTreeSet<String> {
        let is_equal = |(column, _): &&(&str, Time)| !known.iter().any(|other| other == column);
        let times = actual.times.iter().filter(is_equal).zip(expected.times.iter().filter(is_equal));
        let wrong = times.filter(|((_, own), (_, usual))| !self.is_plausible_time(*own, *usual));
        wrong.map(|((column, _), _)| (*column).to_owned()).collect::<BTreeSet<_>>()
    }

    /// A time is a reading of the clock plus a period. The period must be the same in both runs. Each reading lies
    /// between the start of its run and the last write of the table, so the times can differ only by that much.
    fn is_plausible_time(&self, actual: Time, expected: Time) -> bool {
        let Comparison { run, reference, .. } = self.of_outcomes;
        let shift = run.period.began - reference.period.began;
        let delay = actual.reading.distance(expected.seconds + shift, actual.seconds);

        let margin = ROUNDING_SECONDS + actual.jitter_seconds;
        (-reference.writing_seconds(self.id) - margin..=run.writing_seconds(self.id) + margin).contains(&delay)
    }

    /// With random inputs, no reference has the run's rows. It can still show that no row is there twice.
    fn repeated_content(&self) -> Vec<Difference> {
        let has_distinct_rows =
            |it: &&TableVariation| it.growth.as_ref().is_some_and(|growth| growth.has_distinct_rows);
        let Some(variation) = self.variation().filter(has_distinct_rows) else { return Vec::new() };

        let mut groups: BTreeMap<Row, Vec<&MaskedRow<'a>>> = BTreeMap::new();
        for row in &self.masked.run {
            groups.entry(variation.content(self.table, row.raw, &self.masked.columns)).or_default().push(row);
        }
        let repeated = groups.values().filter(|copies| copies.len() > 1);
        repeated.map(|copies| Difference { may_vary: false, ..self.difference(Kind::Repeated, copies, &[]) }).collect()
    }

    fn hashed_rows(&self) -> Option<Difference> {
        if self.masked.has_equal_rest {
            return None;
        }

        let [own, usual] =
            [self.of_outcomes.run, self.of_outcomes.reference].map(|outcome| outcome.tables.get(self.id));
        let count = large::row_count(own);
        let usual_count = large::row_count(usual);
        // At the limit of size, a longer text decides whether a table is hashed.
        let is_hashed_in_one = large::hashes(own).is_some() != large::hashes(usual).is_some();
        let has_varying_count = self.variation().is_some_and(|it| it.growth.is_some());
        let has_varying_rest = is_hashed_in_one || self.variation().is_some_and(|it| it.has_varying_rest);

        let may_vary = has_varying_rest && (count == usual_count || has_varying_count);
        Some(Difference { may_vary, ..Difference::of_hashes(self.id, self.table, Some(count), usual_count) })
    }

    fn variation(&self) -> Option<&'a TableVariation> {
        self.of_outcomes.variation.of(self.id)
    }

    fn is_shown(&self, column: &str) -> bool {
        self.masked.columns.contains(column) && self.variation().is_none_or(|it| !it.masks.contains_key(column))
    }

    fn difference(&self, kind: Kind, actual: &[&MaskedRow<'_>], expected: &[&MaskedRow<'_>]) -> Difference {
        let row = actual.iter().chain(expected).next().expect("a difference has a row");
        let is_stable =
            |column: &&String| row.raw.get(*column).is_some_and(|text| row.cells.get(*column) == Some(text));
        let key = &self.table.key;
        let has_stable_key = !key.is_empty() && key.iter().all(|column| is_stable(&column));
        // A number from a sequence says little, unless the row has nothing else.
        let is_generated = key.iter().any(|column| self.table.generated.contains(column));
        let identity = if has_stable_key && !is_generated {
            key.clone()
        } else {
            row.raw.keys().filter(is_stable).cloned().collect()
        };

        let is_steady = |rows: &BTreeSet<Row>| expected.first().is_some_and(|row| rows.contains(&row.cells));
        let growth = self.variation().and_then(|it| it.growth.as_ref());
        // The counterpart of a listed row may be among the hashed ones.
        let is_one_sided = matches!(kind, Kind::Missing | Kind::Extra) && !self.masked.has_equal_rest;
        Difference {
            table: self.id.clone(),
            table_kind: self.table.kind,
            kind,
            actual: actual.iter().map(|row| row.raw.clone()).collect(),
            expected: expected.iter().map(|row| row.raw.clone()).collect(),
            columns: Vec::new(),
            identity,
            is_of_time: false,
            is_of_draw: false,
            may_vary: growth.is_some_and(|growth| !is_steady(&growth.steady_rows))
                || (is_one_sided && self.variation().is_some_and(|it| it.has_varying_rest)),
            bookkeeping: BTreeSet::new(),
        }
    }
}

/// Returns whether the same rows have other keys, as after a gap in a counter.
fn differ_only_in_new_keys(missing: &[&MaskedRow<'_>], new: &[&MaskedRow<'_>], key: &[String]) -> bool {
    let sorted_cells = |rows: &[&MaskedRow<'_>], of_key: bool| {
        let mut rows: Vec<Row> = rows.iter().map(|row| row.cells.clone()).collect();
        rows.iter_mut().for_each(|row| row.retain(|column, _| key.contains(column) == of_key));
        rows.sort();
        rows
    };

    let contents = sorted_cells(missing, false);
    let has_same_contents = contents.iter().all(|row| !row.is_empty()) && contents == sorted_cells(new, false);
    has_same_contents && sorted_cells(missing, true) != sorted_cells(new, true)
}

/// Returns as many of `rows` as `others` lacks. It prefers those that `others` does not have with the same real values.
fn without_equal_rows<'m, 'a>(mut rows: Vec<&'m MaskedRow<'a>>, others: &[&MaskedRow<'a>]) -> Vec<&'m MaskedRow<'a>> {
    let present: BTreeSet<&Row> = others.iter().map(|row| row.raw).collect();
    rows.sort_by_key(|row| !present.contains(row.raw));
    rows.split_off(others.len())
}
