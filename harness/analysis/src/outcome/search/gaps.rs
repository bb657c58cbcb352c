//! Lists the data that was not compared.

use std::collections::BTreeSet;

use super::Search;
use crate::outcome::{Gap, Kind, Outcome, TableId, TableKind, compare::Comparison};

impl Search<'_> {
    pub(super) fn add_gaps(&mut self) {
        let mut gaps = self.usual.gaps.clone();
        gaps.retain(|usual| self.run.gaps.iter().all(|own| (&own.store, &own.table) != (&usual.store, &usual.table)));
        gaps.extend(self.run.gaps.iter().cloned());
        for store in self.usual.servers.symmetric_difference(&self.run.servers).cloned() {
            gaps.insert(Gap { store, reason: "it was not running at the end".to_owned(), ..Gap::default() });
        }

        let variation = std::sync::Arc::clone(&self.variation);
        let comparison = Comparison::new(self.run, self.usual, &variation, self.rules);
        for id in comparison.tables() {
            self.judgement.rows += self.usual.rows(id).len();
            if self.rules.is_exact || !self.guesser.is_table(id) {
                gaps.extend(self.gaps_from_variation(id, &comparison));
            }
        }

        for gap in gaps {
            let id = TableId { store: gap.store.clone(), name: gap.table.clone().unwrap_or_default() };
            if self.rules.ignores_table(&id) {
                continue;
            }
            if gap.is_damaged && !self.usual.gaps.iter().any(|usual| usual.store == gap.store) {
                self.judgement.damaged.push(gap);
            } else {
                self.judgement.gaps.insert(gap);
            }
        }
    }

    /// Data that varies is a gap only if the run has other data than the usual reference.
    fn gaps_from_variation(&mut self, id: &TableId, comparison: &Comparison<'_>) -> Vec<Gap> {
        let is_of_answers = self.usual.tables.get(id).is_some_and(|table| table.kind == TableKind::Answers);
        let Some(variation) = self.variation.of(id).filter(|_| !is_of_answers) else { return Vec::new() };
        let gap = |column: Option<&String>, reason: &str| Gap {
            store: id.store.clone(),
            table: Some(id.name.clone()),
            column: column.cloned(),
            reason: reason.to_owned(),
            is_damaged: false,
        };

        let mut gaps = Vec::new();
        for (column, mask) in variation.masks.iter().filter(|(column, _)| self.rules.counts_column(id, column)) {
            if values(self.run, id, column) == values(self.usual, id, column) {
                continue;
            }
            if variation.opaque_columns.contains(column) {
                gaps.push(gap(Some(column), "it is binary or very long, and its hash varies without faults"));
                continue;
            }

            self.judgement.masked.insert((id.clone(), column.clone()));
            if mask.may_hide_result() {
                self.judgement.varying.insert((id.clone(), column.clone()));
            }
        }

        if variation.growth.is_none() && !variation.has_varying_rest && !comparison.is_hashed(id) {
            return gaps;
        }
        let unjudged: BTreeSet<Kind> =
            comparison.differences_despite_variation(id).iter().filter(|it| it.may_vary).map(|it| it.kind).collect();
        if unjudged.contains(&Kind::Hashed) {
            // The hashes leave out the columns that the scenario ignores.
            let reason = "the table is too large for memory, and its hashes vary without faults";
            let columns = variation.masks.keys().filter(|column| self.rules.counts_column(id, column));
            let of_columns: Vec<Gap> = columns.map(|column| gap(Some(column), reason)).collect();
            gaps.extend(if of_columns.is_empty() { vec![gap(None, reason)] } else { of_columns });
        } else if !unjudged.is_empty() {
            gaps.push(gap(None, "its number of rows varies without faults"));
        }
        gaps
    }
}

fn values<'a>(outcome: &'a Outcome, id: &TableId, column: &str) -> Vec<Option<&'a String>> {
    let mut values: Vec<_> = outcome.rows(id).iter().map(|row| row.get(column)).collect();
    values.sort();
    values
}
