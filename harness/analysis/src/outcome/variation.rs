//! Measures what varies without faults. An *experiment* is a reference and its twin. The twin has either a shifted
//! clock, other random numbers and other process ids, or advanced sequences.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::outcome::{
    Extent, Outcome, Row, Rules, Table, TableId, TableKind,
    large::{self, Listed},
    links::Links,
    mask::{Id, Mask, Observation, Renumbering, Shift, Time},
    pairing::Pairing,
    rules::columns_of,
    table::is_opaque,
};

pub(crate) struct Experiment {
    pub reference: Arc<Outcome>,
    pub twin: Arc<Outcome>,
    pub is_of_sequences: bool,
}

#[derive(Default)]
pub(crate) struct Variation {
    tables: BTreeMap<TableId, TableVariation>,
    pub links: Links,
}

#[derive(Default)]
pub(crate) struct TableVariation {
    pub masks: BTreeMap<String, Mask>,
    /// The columns in which the hash of a binary or very long value has moved.
    pub opaque_columns: BTreeSet<String>,
    /// Whether the rows that were only hashed have moved.
    pub has_varying_rest: bool,
    /// Set if the number of rows varies, as with a row for each heartbeat.
    pub growth: Option<Growth>,
}

pub(crate) struct Growth {
    /// The masked rows of which every reference has the same number.
    pub steady_rows: BTreeSet<Row>,
    /// Whether no reference has two rows with the same [`TableVariation::content`].
    pub has_distinct_rows: bool,
}

/// A row without the columns that are not compared, and without the parts that vary.
pub(crate) struct MaskedRow<'a> {
    pub raw: &'a Row,
    pub cells: Row,
    /// With the column.
    pub times: Vec<(&'a str, Time)>,
    /// With the column, and the position among the ids of that cell.
    pub ids: Vec<(&'a str, usize, Id)>,
    /// The columns with a hidden number that is far from those of the references.
    pub outliers: Vec<&'a str>,
}

impl Variation {
    pub fn measure(experiments: &[Experiment], rules: &Rules) -> Self {
        let shifts: Vec<Shift> = experiments.iter().map(Experiment::shift).collect();
        let outcomes = experiments.iter().flat_map(|it| [&it.reference, &it.twin]);
        let tables: BTreeMap<&TableId, &Table> = outcomes.flat_map(|outcome| &outcome.tables).collect();

        let mut variation = Self::default();
        for (id, table) in tables.into_iter().filter(|(id, _)| !rules.ignores_table(id)) {
            let usable = experiments.iter().zip(&shifts).filter(|(experiment, _)| experiment.has_read(id));
            variation.tables.insert(id.clone(), TableVariation::measure(id, table, &usable.collect::<Vec<_>>(), rules));
        }
        variation.links = Links::find(experiments, &variation, rules);
        variation
    }

    pub fn of(&self, id: &TableId) -> Option<&TableVariation> {
        self.tables.get(id)
    }

    /// Masks the rows of one table, and keeps only `columns`.
    pub fn mask<'a>(
        &self,
        id: &TableId,
        rows: &[&'a Row],
        columns: &BTreeSet<&str>,
        rules: &Rules,
    ) -> Vec<MaskedRow<'a>> {
        let unmeasured = TableVariation::default();
        let table = self.of(id).unwrap_or(&unmeasured);
        rows.iter().map(|row| table.mask(row, columns, rules)).collect()
    }
}

impl Experiment {
    fn has_read(&self, id: &TableId) -> bool {
        let is_read = |outcome: &Outcome| {
            !outcome.lacks(id) && outcome.tables.get(id).is_none_or(|table| table.extent != Extent::Skipped)
        };
        is_read(&self.reference) && is_read(&self.twin)
    }

    fn shift(&self) -> Shift {
        let sequences = self.is_of_sequences.then(|| self.renumbering());
        Shift { clock_seconds: self.twin.period.began - self.reference.period.began, sequences }
    }

    fn renumbering(&self) -> Renumbering {
        let mut renumbering = Renumbering::default();
        for (id, table) in self.reference.tables.iter().filter(|(id, _)| self.has_read(id)) {
            for column in id_columns(table) {
                let before = numbers(self.reference.rows(id), column);
                let after = numbers(self.twin.rows(id), column);
                renumbering.before.extend(before.difference(&after));
                renumbering.after.extend(after.difference(&before));
            }
        }
        renumbering
    }
}

/// Returns whether a table has numbers that a sequence may have given.
pub(crate) fn has_sequence(outcome: &Outcome) -> bool {
    let mut tables = outcome.tables.values().filter(|table| table.kind == TableKind::Rows);
    tables.any(|table| id_columns(table).into_iter().any(|column| !numbers(&table.rows, column).is_empty()))
}

/// Hibernate draws from a sequence itself, so the store does not know that its key is generated.
pub(crate) fn id_columns(table: &Table) -> BTreeSet<&String> {
    table.generated.iter().chain(table.key.first().filter(|_| table.key.len() == 1)).collect::<BTreeSet<_>>()
}

fn numbers(rows: &[Row], column: &str) -> BTreeSet<u64> {
    rows.iter().filter_map(|row| row.get(column)?.parse().ok()).collect::<BTreeSet<_>>()
}

impl TableVariation {
    fn measure(id: &TableId, table: &Table, experiments: &[(&Experiment, &Shift)], rules: &Rules) -> Self {
        let key = if table.key.iter().any(|column| table.generated.contains(column)) { &[][..] } else { &table.key };
        let mut variation = Self::default();
        let mut pairs = Vec::new();
        let mut has_varying_count = false;
        for (experiment, shift) in experiments {
            let before = experiment.reference.tables.get(id);
            let after = experiment.twin.tables.get(id);
            let Listed { left, right, has_equal_rest } = Listed::of(before, after);
            if !experiment.is_of_sequences {
                variation.has_varying_rest |= !has_equal_rest;
                has_varying_count |= large::row_count(before) != large::row_count(after);
            }

            // If the hashed rows differ, the counterpart of a listed row may be among them.
            let pairing = Pairing::of(&left, &right, key, &table.generated);
            let pairing = if has_equal_rest { pairing.completed() } else { pairing };
            pairs.extend(pairing.similar.iter().map(|(one, other)| (left[*one], right[*other], *shift)));
        }

        for column in columns_of(pairs.iter().flat_map(|(before, after, _)| [*before, *after])) {
            if !rules.ignores_column(id, column) {
                variation.measure_column(column, table, &pairs, rules);
            }
        }

        if has_varying_count {
            let of_chance = experiments.iter().filter(|(it, _)| !it.is_of_sequences);
            let outcomes = of_chance.map(|(it, _)| [it.reference.rows(id), it.twin.rows(id)]);
            variation.growth = Some(variation.measure_growth(id, table, &outcomes.collect::<Vec<_>>(), rules));
        }
        variation
    }

    fn measure_column(&mut self, column: &str, table: &Table, pairs: &[(&Row, &Row, &Shift)], rules: &Rules) {
        let cells: Vec<_> = pairs
            .iter()
            .map(|(before, after, shift)| {
                ([before, after].map(|row| Some(rules.without_replicas(row.get(column)?))), *shift)
            })
            .collect();
        let observations: Vec<_> = cells
            .iter()
            .map(|([before, after], shift)| Observation { before: before.as_deref(), after: after.as_deref(), shift })
            .collect();
        let Some(mask) = Mask::learn(&observations) else { return };

        let hides_bytes = |it: &Observation<'_>| it.before != it.after && it.before.is_some_and(is_opaque);
        let is_key = table.key.iter().any(|name| name == column);
        if !is_key && observations.iter().any(|it| it.shift.sequences.is_none() && hides_bytes(it)) {
            self.opaque_columns.insert(column.to_owned());
        }
        self.masks.insert(column.to_owned(), mask);
    }

    fn measure_growth(&self, id: &TableId, table: &Table, experiments: &[[&[Row]; 2]], rules: &Rules) -> Growth {
        let mut columns = columns_of(experiments.iter().flatten().copied().flatten());
        columns.retain(|column| rules.counts_column(id, column));
        let counts = |rows: &[Row]| {
            let mut counts: BTreeMap<Row, usize> = BTreeMap::new();
            for row in rows {
                *counts.entry(self.mask(row, &columns, rules).cells).or_default() += 1;
            }
            counts
        };

        let all: Vec<_> = experiments.iter().flatten().map(|rows| counts(rows)).collect();
        let steady = all[0].iter().filter(|(row, count)| all.iter().all(|other| other.get(*row) == Some(count)));

        // Fewer rows are distinct by chance.
        let are_distinct = |rows: &&[Row]| {
            let contents: BTreeSet<Row> = rows.iter().map(|row| self.content(table, row, &columns)).collect();
            rows.len() >= 3 && contents.len() == rows.len()
        };
        Growth {
            steady_rows: steady.map(|(row, _)| row.clone()).collect::<BTreeSet<_>>(),
            has_distinct_rows: experiments.iter().flatten().all(are_distinct),
        }
    }

    /// Returns the cells that a second write of the same input would repeat, even if the input is random.
    pub fn content(&self, table: &Table, row: &Row, columns: &BTreeSet<&str>) -> Row {
        let mut content = row.clone();
        content.retain(|column, _| {
            let follows_run = table.generated.contains(column) || self.masks.get(column).is_some_and(Mask::follows_run);
            columns.contains(column.as_str()) && !follows_run
        });
        content
    }

    fn mask<'a>(&self, raw: &'a Row, columns: &BTreeSet<&str>, rules: &Rules) -> MaskedRow<'a> {
        let mut row = MaskedRow { raw, cells: Row::new(), times: Vec::new(), ids: Vec::new(), outliers: Vec::new() };
        for (column, text) in raw.iter().filter(|(column, _)| columns.contains(column.as_str())) {
            let text = rules.without_replicas(text);
            match self.masks.get(column) {
                Some(mask) if mask.is_optional => {}
                Some(mask) => {
                    let masked = mask.apply(&text);
                    row.cells.insert(column.clone(), masked.text);
                    row.outliers.extend(masked.has_outlier.then_some(column.as_str()));
                    row.times.extend(masked.times.into_iter().map(|time| (column.as_str(), time)));
                    row.ids.extend(masked.ids.into_iter().enumerate().map(|(index, id)| (column.as_str(), index, id)));
                }
                None => _ = row.cells.insert(column.clone(), text.into_owned()),
            }
        }
        row
    }
}
