//! Follows the hidden ids: random ones, and sequence numbers.
//!
//! Two places are *linked* if they hold the same ids in a reference and in its twin. A link need not be a declared
//! foreign key, and may lead to another store, as the path of a request or a key of Redis does. In a run with faults,
//! each id must name the row that it names without them.

use std::collections::{BTreeMap, BTreeSet};

use crate::outcome::{
    Outcome, Row, Rules, TableId, TableKind,
    mask::{ID_BYTES_MIN, Id},
    rules::columns_of,
    variation::{Experiment, MaskedRow, Variation, id_columns},
};

/// An id is followed to at most this many places.
const TARGETS_MAX: usize = 40;

#[derive(Default)]
pub(crate) struct Links(pub Vec<Link>);

pub(crate) struct Link {
    pub from: Place,
    /// One of these must have the id. Several tables can have the same numbers.
    pub to: Vec<Place>,
}

/// The places that identify their rows come first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    is_reference: bool,
    is_transient: bool,
    pub table: TableId,
    pub column: String,
    /// The position among the ids of one cell.
    index: usize,
}

/// A row with an id, and what the id names.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Edge<'a> {
    row: &'a Row,
    targets: Vec<&'a Row>,
    /// The number of rows with this id. It distinguishes targets that are otherwise equal.
    siblings: usize,
}

/// The masked rows at both ends of a link, in one outcome.
pub(crate) struct Ends<'a, 'r> {
    pub from: &'a [MaskedRow<'r>],
    /// For each of [`Link::to`].
    pub to: Vec<&'a [MaskedRow<'r>]>,
}

impl Links {
    pub fn find(experiments: &[Experiment], variation: &Variation, rules: &Rules) -> Self {
        let mut pairs = BTreeSet::new();
        for experiment in experiments {
            let before = shared_ids(&experiment.reference, variation, rules);
            let after = shared_ids(&experiment.twin, variation, rules);
            let common = before.intersection(&after);
            pairs.extend(common.filter(|(.., is_sequence)| *is_sequence == experiment.is_of_sequences).cloned());
        }

        let mut links = Vec::new();
        let mut owners: BTreeMap<Place, Vec<Place>> = BTreeMap::new();
        for (from, to, is_sequence) in pairs {
            if is_sequence {
                owners.entry(from).or_default().push(to);
            } else {
                links.push(Link { from, to: vec![to] });
            }
        }
        links.extend(owners.into_iter().map(|(from, to)| Link { from, to }));
        Self(links)
    }
}

/// Returns the pairs of places that share an id, and whether that is a sequence number.
fn shared_ids(outcome: &Outcome, variation: &Variation, rules: &Rules) -> BTreeSet<(Place, Place, bool)> {
    let mut places: BTreeMap<Id, BTreeSet<Place>> = BTreeMap::new();
    // An id of several rows names none of them, as that of a process does.
    let mut ambiguous = BTreeSet::new();
    for (table_id, table) in outcome.tables.iter().filter(|(_, table)| table.kind != TableKind::Answers) {
        let Some(measured) = variation.of(table_id) else { continue };
        let mut columns = columns_of(&table.rows);
        columns.retain(|column| measured.masks.contains_key(*column));
        let identifying = id_columns(table);

        let rows: Vec<&Row> = table.rows.iter().collect();
        for (column, index, id) in variation.mask(table_id, &rows, &columns, rules).into_iter().flat_map(|row| row.ids)
        {
            if matches!(&id, Id::Random(text) if text.len() < ID_BYTES_MIN) {
                continue;
            }
            let place = Place {
                is_reference: !identifying.iter().any(|name| *name == column),
                is_transient: !table.kind.is_lasting(),
                table: table_id.clone(),
                column: column.to_owned(),
                index,
            };
            ambiguous.extend(places.entry(id).or_default().replace(place));
        }
    }

    let mut pairs = BTreeSet::new();
    for (id, places) in places {
        let is_sequence = matches!(id, Id::Sequence(_));
        let targets = places.iter().filter(|to| !ambiguous.contains(*to)).filter(|to| !is_sequence || !to.is_reference);
        for to in targets.take(TARGETS_MAX) {
            let sources = places.iter().filter(|from| *from > to || ambiguous.contains(*from));
            pairs.extend(sources.map(|from| (from.clone(), to.clone(), is_sequence)));
        }
    }
    pairs
}

impl Link {
    /// Returns a row of the run whose id names another row than in the reference, or none.
    pub fn wrong_row<'r>(&self, run: &Ends<'_, 'r>, reference: &Ends<'_, '_>) -> Option<&'r Row> {
        let mut wrong_rows: Option<BTreeSet<usize>> = None;
        for target in 0..self.to.len() {
            let mut expected: BTreeMap<Edge<'_>, usize> = BTreeMap::new();
            for (_, edge) in self.edges(reference, target) {
                *expected.entry(edge).or_default() += 1;
            }

            let mut wrong_for_target = BTreeSet::new();
            for (index, edge) in self.edges(run, target) {
                match expected.get_mut(&edge) {
                    Some(count @ 1..) => *count -= 1,
                    _ => _ = wrong_for_target.insert(index),
                }
            }
            wrong_rows.get_or_insert_with(|| wrong_for_target.clone()).retain(|row| wrong_for_target.contains(row));
        }
        Some(run.from[*wrong_rows?.first()?].raw)
    }

    /// Returns a row of the run whose id names nothing, if each row of the reference names something.
    pub fn dangling_row<'r>(&self, run: &Ends<'_, 'r>, reference: &Ends<'_, '_>) -> Option<&'r Row> {
        let first_dangling = |ends: &Ends<'_, '_>| {
            let targets = self.to.iter().zip(&ends.to);
            let known: BTreeSet<&Id> =
                targets.flat_map(|(to, rows)| rows.iter().filter_map(|it| to.id_in(it))).collect();
            ends.from.iter().position(|row| self.from.id_in(row).is_some_and(|id| !known.contains(id)))
        };
        first_dangling(run).filter(|_| first_dangling(reference).is_none()).map(|index| run.from[index].raw)
    }

    fn edges<'a>(&self, ends: &Ends<'a, '_>, target: usize) -> Vec<(usize, Edge<'a>)> {
        let mut targets: BTreeMap<&Id, Vec<&Row>> = BTreeMap::new();
        for row in ends.to[target] {
            if let Some(id) = self.to[target].id_in(row) {
                targets.entry(id).or_default().push(&row.cells);
            }
        }
        targets.values_mut().for_each(|rows| rows.sort());

        let sources: Vec<_> =
            ends.from.iter().enumerate().filter_map(|(index, row)| Some((index, row, self.from.id_in(row)?))).collect();
        let mut siblings: BTreeMap<&Id, usize> = BTreeMap::new();
        // With several targets, equal numbers may name different rows.
        if self.to.len() == 1 {
            for (.., id) in &sources {
                *siblings.entry(id).or_default() += 1;
            }
        }

        let mut edges = Vec::new();
        for (index, row, id) in sources {
            let targets = targets.get(id).cloned().unwrap_or_default();
            edges.push((index, Edge { row: &row.cells, targets, siblings: siblings.get(id).copied().unwrap_or(0) }));
        }
        edges
    }
}

impl Place {
    fn id_in<'a>(&self, row: &'a MaskedRow<'_>) -> Option<&'a Id> {
        row.ids.iter().find(|(column, index, _)| *column == self.column && *index == self.index).map(|(.., id)| id)
    }
}
