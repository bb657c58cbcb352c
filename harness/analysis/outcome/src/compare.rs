//! Finds the rows in which the outcome of a run differs from that of one reference.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Difference, Kind, Outcome, Row, Rules, Table, TableId, TableKind,
    ids::{IdColumn, id_columns},
    rules::is_bookkeeping,
    variation::{Shape, Variation, columns_of, sorted},
};

/// Rows without a common key are paired by their similarity. Each row is compared with at most this many.
const CANDIDATES_MAX: usize = 100;
const RUN: usize = 0;
const REFERENCE: usize = 1;

pub(crate) struct Comparison<'a> {
    outcomes: [&'a Outcome; 2],
    variation: &'a Variation,
    rules: &'a Rules,
    ids: Vec<IdColumn<'a>>,
}

/// The columns of a table that are compared, and how.
#[derive(Clone)]
struct View<'a>(BTreeMap<&'a str, Hidden<'a>>);

#[derive(Clone, Copy)]
enum Hidden<'a> {
    Nothing,
    Varying(&'a Shape),
    Sequence(&'a IdColumn<'a>),
}

/// A row, and its values in a view.
#[derive(Clone)]
struct Viewed<'a> {
    values: Vec<Option<String>>,
    row: &'a Row,
}

impl<'a> Comparison<'a> {
    pub fn new(run: &'a Outcome, reference: &'a Outcome, variation: &'a Variation, rules: &'a Rules) -> Self {
        let outcomes = [run, reference];
        Self { outcomes, variation, rules, ids: id_columns(outcomes, variation) }
    }

    /// Lists the tables that can be compared.
    pub fn tables(&self) -> BTreeSet<&'a TableId> {
        let ids = self.outcomes.iter().flat_map(|outcome| outcome.tables.keys());
        ids.filter(|id| self.can_compare(id)).collect()
    }

    pub fn can_compare(&self, id: &TableId) -> bool {
        let [in_run, in_reference] = self.outcomes.map(|outcome| outcome.servers.contains(&id.store));
        let is_read = in_run == in_reference && self.outcomes.iter().all(|outcome| !outcome.lacks(id));
        is_read && !self.is_large_in_one(id) && !self.rules.ignores_table(id)
    }

    /// A rollback can make a large table look changed, so its absence from the other outcome proves nothing.
    pub fn is_large_in_one(&self, id: &TableId) -> bool {
        self.outcomes[RUN].is_large(id) != self.outcomes[REFERENCE].is_large(id)
    }

    /// Returns the differences of one table, apart from its bookkeeping.
    pub fn differences(&self, id: &TableId) -> Vec<Difference> {
        self.differences_in(id, |column| !is_bookkeeping(column))
    }

    pub fn differences_with_bookkeeping(&self, id: &TableId) -> Vec<Difference> {
        self.differences_in(id, |_| true)
    }

    fn differences_in(&self, id: &TableId, is_compared: fn(&str) -> bool) -> Vec<Difference> {
        let Some(table) = self.outcomes.iter().rev().find_map(|outcome| outcome.tables.get(id)) else {
            return Vec::new();
        };
        if self.outcomes[RUN].rows(id) == self.outcomes[REFERENCE].rows(id) {
            return Vec::new();
        }

        // A number may only look like an id, so the view with the fewest differences counts.
        let mut best: Option<(usize, Vec<Difference>)> = None;
        for view in self.views(id, is_compared) {
            let mut found = self.compare_rows(id, table, &view);
            if found.is_empty() {
                found.extend(self.wrong_reference(id, table, &view));
            }
            let weight = weight(&found);
            found.retain(|difference| !self.is_accepted(difference));
            if found.is_empty() && !self.variation.has_table(id) {
                return found;
            }
            if best.as_ref().is_none_or(|(least, _)| weight < *least) {
                best = Some((weight, found));
            }
        }
        best.map(|(_, found)| found).unwrap_or_default()
    }

    /// Returns the view that shows sequence numbers, then one without the table's own, and one without any.
    fn views(&self, id: &TableId, is_compared: fn(&str) -> bool) -> Vec<View<'_>> {
        let rows = self.outcomes.map(|outcome| outcome.rows(id));
        let mut view = View(BTreeMap::new());
        for column in columns_of(rows.into_iter().flatten()) {
            if is_compared(column) && !self.rules.ignores_column(id, column) {
                view.0.insert(column, self.variation.shape(id, column).map_or(Hidden::Nothing, Hidden::Varying));
            }
        }
        let mut views = vec![view.clone()];

        for hides_references in [false, true] {
            let mut has_changed = false;
            for (column, hidden) in view.0.iter_mut().filter(|(_, hidden)| matches!(hidden, Hidden::Nothing)) {
                let is_target = |target: &&IdColumn<'_>| {
                    (target.table == id && target.column == *column)
                        || (hides_references && target.is_target_of(column, rows))
                };
                if let Some(target) = self.ids.iter().filter(|target| target.is_sequence).find(is_target) {
                    *hidden = Hidden::Sequence(target);
                    has_changed = true;
                }
            }
            views.extend(has_changed.then(|| view.clone()));
        }
        views
    }

    fn values(&self, view: &View<'_>, side: usize, row: &Row) -> Vec<Option<String>> {
        let value = |(column, hidden): (&&str, &Hidden<'_>)| {
            let text = self.rules.normalize(row.get(*column)?);
            Some(match hidden {
                Hidden::Nothing => text,
                Hidden::Varying(shape) => shape.apply(&text),
                Hidden::Sequence(target) => target.hide(side, &text),
            })
        };
        view.0.iter().map(value).collect()
    }

    fn compare_rows(&self, id: &TableId, table: &Table, view: &View<'_>) -> Vec<Difference> {
        let mut equal_rows: BTreeMap<Vec<Option<String>>, [Vec<&Row>; 2]> = BTreeMap::new();
        for side in [RUN, REFERENCE] {
            for row in self.outcomes[side].rows(id) {
                equal_rows.entry(self.values(view, side, row)).or_default()[side].push(row);
            }
        }

        let mut differences = Vec::new();
        let mut new_rows = Vec::new();
        let mut missing_rows = Vec::new();
        for (values, [actual, expected]) in equal_rows {
            let viewed = |row: &&'a Row| Viewed { values: values.clone(), row };
            if expected.is_empty() && actual.len() > 1 && self.variation.has_table(id) {
                // With random inputs, no reference has this row.
                differences.push(view.difference(id, table, Kind::Repeated, &actual, &[]));
            } else if expected.is_empty() {
                new_rows.extend(actual.iter().map(viewed));
            } else if actual.len() > expected.len() {
                differences.push(view.difference(id, table, Kind::Repeated, &actual, &expected));
            } else {
                missing_rows.extend(expected[actual.len()..].iter().map(viewed));
            }
        }

        for missing in missing_rows.iter().rev() {
            let Some(position) = view.counterpart(table, missing, &new_rows) else {
                differences.push(view.difference(id, table, Kind::Missing, &[], &[missing.row]));
                continue;
            };
            let changed = new_rows.remove(position);
            let mut difference = view.difference(id, table, Kind::Different, &[changed.row], &[missing.row]);
            difference.columns = view.differing_columns(&changed, missing).map(str::to_owned).collect();
            // The sentence names the first, and a changed value says more than a null.
            difference.columns.sort_by_key(|it| !(changed.row.contains_key(it) && missing.row.contains_key(it)));
            differences.push(difference);
        }
        differences.extend(new_rows.iter().rev().map(|new| view.difference(id, table, Kind::Extra, &[new.row], &[])));
        differences.reverse();
        differences
    }

    /// The rows are equal in `view`. Finds a hidden id that names another row than without faults, or none.
    fn wrong_reference(&self, id: &TableId, table: &Table, view: &View<'_>) -> Option<Difference> {
        let rows = self.outcomes.map(|outcome| outcome.rows(id));
        for (column, _) in view.0.iter().filter(|(_, hidden)| !matches!(hidden, Hidden::Nothing)) {
            let is_target = |target: &&IdColumn<'_>| {
                if target.is_sequence {
                    return matches!(view.0[column], Hidden::Sequence(_)) && target.is_target_of(column, rows);
                }
                target.is_target_of(column, [&[], rows[REFERENCE]])
            };
            let targets: Vec<_> = self.ids.iter().filter(is_target).collect();
            if table.generated.iter().any(|own| own == column)
                || targets.iter().any(|it| it.table == id && it.column == *column && it.is_sequence)
            {
                continue;
            }

            // Several tables can have the same numbers, and one that fits is enough.
            let mut wrong_rows = targets
                .iter()
                .filter(|it| it.table != id || it.column != *column)
                .map(|target| self.wrong_row(id, view, column, target));
            if let Some(Some(row)) = wrong_rows.next()
                && wrong_rows.all(|other| other.is_some())
            {
                let difference = view.difference(id, table, Kind::WrongReference, &[row], &[]);
                return Some(Difference { columns: vec![(*column).to_owned()], ..difference });
            }
        }
        None
    }

    fn wrong_row(&self, id: &TableId, view: &View<'_>, column: &str, target: &IdColumn<'_>) -> Option<&'a Row> {
        // A difference in the other table is reported there.
        let target_view = self.views(target.table, |column| !is_bookkeeping(column)).pop()?;
        let [of_run, of_reference] = [RUN, REFERENCE].map(|side| {
            sorted(self.outcomes[side].rows(target.table).iter().map(|it| self.values(&target_view, side, it)))
        });
        if of_run != of_reference {
            return None;
        }

        let link = |side: usize, row: &Row| {
            let referred = row.get(column).and_then(|value| target.row_of(side, value));
            (self.values(view, side, row), referred.map(|referred| self.values(&target_view, side, referred)))
        };
        let rows = self.outcomes.map(|outcome| outcome.rows(id));
        let expected: BTreeSet<_> = rows[REFERENCE].iter().map(|row| link(REFERENCE, row)).collect();
        if let Some(row) = rows[RUN].iter().find(|row| !expected.contains(&link(RUN, row))) {
            return Some(row);
        }

        if target.multiplicities(RUN, column, rows[RUN]) == target.multiplicities(REFERENCE, column, rows[REFERENCE]) {
            return None;
        }
        let mut seen = BTreeSet::new();
        rows[RUN].iter().find(|row| !seen.insert(row.get(column))).or(rows[RUN].first())
    }

    fn is_accepted(&self, difference: &Difference) -> bool {
        let Difference { table, table_kind, kind, columns, .. } = difference;
        match (table_kind, kind) {
            _ if self.variation.explains(difference) => true,
            // RabbitMQ promises delivery at least once, so no publisher can avoid a duplicate.
            (TableKind::Messages, Kind::Repeated) => true,
            // A reference can send a request twice.
            (TableKind::Answers, Kind::Missing | Kind::Extra) => true,
            (_, Kind::Repeated | Kind::Extra) => self.rules.allows_repeats(table, None),
            (_, Kind::Different) => columns
                .iter()
                .all(|column| self.rules.allows_repeats(table, Some(column)) && difference.has_grown(column)),
            (_, Kind::Missing | Kind::WrongReference) => false,
        }
    }
}

impl<'a> View<'a> {
    fn shows(&self, column: &str) -> bool {
        matches!(self.0.get(column), Some(Hidden::Nothing))
    }

    /// Returns the position of the row that has taken the place of `missing`.
    fn counterpart(&self, table: &Table, missing: &Viewed<'_>, new_rows: &[Viewed<'_>]) -> Option<usize> {
        let mut candidates = new_rows.iter().enumerate().rev().take(CANDIDATES_MAX);
        if !table.key.is_empty() && table.key.iter().all(|column| self.shows(column)) {
            let has_same_key = |new: &Viewed<'_>| table.key.iter().all(|it| new.row.get(it) == missing.row.get(it));
            return candidates.find(|(_, new)| has_same_key(new)).map(|(position, _)| position);
        }

        let distances = candidates.map(|(position, new)| (self.differing_columns(new, missing).count(), position));
        let (distance, position) = distances.min()?;
        (2 * distance <= self.0.len() + 1).then_some(position)
    }

    fn differing_columns(&self, one: &Viewed<'_>, other: &Viewed<'_>) -> impl Iterator<Item = &'a str> {
        let values = one.values.iter().zip(&other.values);
        self.0.keys().zip(values).filter(|(_, (one, other))| one != other).map(|(column, _)| *column)
    }

    fn difference(&self, id: &TableId, table: &Table, kind: Kind, actual: &[&Row], expected: &[&Row]) -> Difference {
        let row = actual.iter().chain(expected).next().expect("a difference has a row");
        let is_stable = |column: &&String| {
            self.shows(column) && row.get(*column).is_some_and(|text| crate::times::without_times(text) == *text)
        };
        let has_stable_key =
            !table.key.is_empty() && table.key.iter().all(|it| is_stable(&it) && !table.generated.contains(it));
        Difference {
            table: id.clone(),
            table_kind: table.kind,
            kind,
            actual: actual.iter().copied().cloned().collect(),
            expected: expected.iter().copied().cloned().collect(),
            columns: Vec::new(),
            identity: if has_stable_key { table.key.clone() } else { row.keys().filter(is_stable).cloned().collect() },
        }
    }
}

/// A row that is repeated explains more than one that is extra.
fn weight(differences: &[Difference]) -> usize {
    differences.iter().map(|it| if it.kind == Kind::Repeated { 1 } else { 2 + it.columns.len() }).sum()
}
