//! Tries other orders of the inputs, as long as one of them may still explain a table.

use std::collections::{BTreeMap, BTreeSet};

use super::Search;
use crate::outcome::{
    Doubt, Outcome, TableId, TableKind, Variant,
    compare::Comparison,
    orders::{PROBES, are_complete, other_orders},
};

/// How other orders change a table.
#[derive(Default)]
struct Dependence {
    of_count: bool,
    of_rows: bool,
    columns: BTreeSet<String>,
}

impl Search<'_> {
    pub(super) fn try_orders(&mut self) {
        // The run has handled its messages in the usual order, and has only done some of that work again.
        if !self.inputs.may_be_reordered && self.open.keys().all(|id| self.has_repeated_work(id)) {
            return;
        }

        let count = self.inputs.failures.len();
        let mut dependences: BTreeMap<TableId, Dependence> = BTreeMap::new();
        let mut has_reference = false;
        for (index, order) in other_orders(count).into_iter().enumerate() {
            let is_hopeless = index >= PROBES && self.dependent_tables(&dependences).is_empty();
            if self.open.is_empty() || is_hopeless {
                break;
            }

            let variant = Variant { order, ..Variant::default() };
            let Some(reference) = self.runs.reference(&variant) else { continue };
            has_reference = true;
            self.add_dependences(&reference, &mut dependences);
            let explained = self.try_reference(&variant);
            self.judgement.of_other_order.extend(explained);

            // An answer that depends on earlier requests also depends on how far their work has come.
            let dependent = self.dependent_tables(&dependences);
            self.open.retain(|id, it| it[0].table_kind != TableKind::Answers || !dependent.contains(id));
        }

        // No reference has both another order and the parked work.
        let has_tried_all = has_reference && are_complete(count) && self.without_parked.is_none();
        if !self.inputs.may_be_reordered || has_tried_all {
            return;
        }
        if has_reference {
            let mut dependent = self.dependent_tables(&dependences);
            dependent.retain(|id| self.open[id].iter().flat_map(|it| &it.columns).all(|it| dependences[id].covers(it)));
            self.doubt_tables(Doubt::Order, |_, id| dependent.contains(id));
        } else {
            // Another order seldom changes the number of rows, and does not add a period to a time.
            let is_of_time = |search: &Self, id: &TableId| search.open[id].iter().any(|it| it.is_of_time);
            self.doubt_tables(Doubt::Order, |search, id| {
                search.has_usual_count(search.run, id) && !is_of_time(search, id)
            });
        }
    }

    fn add_dependences(&self, reordered: &Outcome, dependences: &mut BTreeMap<TableId, Dependence>) {
        let comparison = Comparison::new(reordered, self.usual, &self.variation, self.rules);
        for id in self.open.keys() {
            let dependence = dependences.entry(id.clone()).or_default();
            dependence.of_count |= !self.has_usual_count(reordered, id);
            for difference in comparison.differences(id) {
                dependence.of_rows |= difference.columns.is_empty();
                dependence.columns.extend(difference.columns);
            }
        }
    }

    /// Returns the open tables that differ in a way in which other orders have changed them too.
    fn dependent_tables(&self, dependences: &BTreeMap<TableId, Dependence>) -> BTreeSet<TableId> {
        let mut tables = BTreeSet::new();
        for (id, differences) in &self.open {
            let Some(dependence) = dependences.get(id) else { continue };
            let is_of_answers = differences[0].table_kind == TableKind::Answers;
            let may_have_count = dependence.of_count || self.has_usual_count(self.run, id) || is_of_answers;
            let may_have_values = differences.iter().any(|difference| {
                let has_such_column = difference.columns.iter().any(|column| dependence.covers(column));
                has_such_column || (difference.columns.is_empty() && dependence.exists())
            });
            if may_have_count && may_have_values {
                tables.insert(id.clone());
            }
        }
        tables
    }
}

impl Dependence {
    fn exists(&self) -> bool {
        self.of_rows || !self.columns.is_empty()
    }

    fn covers(&self, column: &str) -> bool {
        self.of_rows || self.columns.contains(column)
    }
}
