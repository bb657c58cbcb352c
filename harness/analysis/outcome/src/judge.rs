//! Looks for a reference that explains the outcome of a run. Each further one is made only if a difference remains.
//!
//! Each table may be explained by another reference, because two consumers can see the inputs in different orders.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use crate::{
    Difference, Gap, Kind, Outcome, Rules, TableId, TableKind,
    answers::{is_mixed_up, with_unknown_ids},
    compare::Comparison,
    orders::{PROBES, are_complete, other_orders, with_repetitions},
    rules::is_trace_of_retry,
    variation::Variation,
};

/// How a reference differs from the usual run without faults.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Variant {
    /// It has other random numbers from its start. If it is late, it waits a little longer.
    pub has_other_seed: bool,
    /// Its data is read after a long wait.
    pub is_late: bool,
    /// The inputs that the loads send. Empty for their usual order.
    pub order: Vec<usize>,
}

/// Makes runs on demand. A run that does not succeed has no outcome.
pub trait Runs {
    fn reference(&self, variant: &Variant) -> Option<Arc<Outcome>>;

    /// Repeats the run with faults, and reads its data after a long wait. `None` leaves the first outcome as final.
    fn late_outcome(&self) -> Option<Arc<Outcome>>;

    /// Returns whether such a difference has outlasted the long wait in another run, and need not be waited for again.
    fn is_lasting(&self, _difference: &Difference) -> bool {
        false
    }

    fn note_lasting(&self, _difference: &Difference) {}
}

/// The inputs of the run with faults.
#[derive(Default)]
pub struct Inputs {
    /// For each input that a reference can reorder: its attempts that failed, and may still have taken effect.
    pub failures: Vec<usize>,
    /// Whether the order of the work may explain a difference.
    pub may_be_reordered: bool,
}

#[derive(Debug, Default)]
pub struct Judgement {
    /// The number of the reference's rows that were compared.
    pub rows: usize,
    /// No reference explains these.
    pub differences: Vec<Difference>,
    /// An order that was not tried may explain these.
    pub undecided: Vec<Difference>,
    /// A reference that gets a failed request twice explains these.
    pub of_repeated_input: Vec<Difference>,
    /// A reference with another order explains these.
    pub of_other_order: Vec<Difference>,
    /// Differences of logs and of bookkeeping.
    pub harmless: Vec<Difference>,
    /// The stores that are damaged only in this run.
    pub damaged: Vec<Gap>,
    pub gaps: BTreeSet<Gap>,
    /// If there is a difference: the scenario's patterns that name no data. They may be mistyped.
    pub unused_patterns: Vec<String>,
}

impl Judgement {
    /// Returns whether there is data, all of it was compared, and references explain it.
    pub fn proves_equality(&self) -> bool {
        self.gaps.is_empty() && self.explains_compared_data()
    }

    /// Like [`Self::proves_equality`], but some data may not have been compared.
    pub fn explains_compared_data(&self) -> bool {
        self.rows > 0 && self.differences.is_empty() && self.undecided.is_empty() && self.damaged.is_empty()
    }

    /// Returns whether an accepted difference may also come from lost work. If the last of several assignments is lost,
    /// the data is that of another order.
    pub fn may_hide_loss(&self) -> bool {
        !self.of_other_order.is_empty() || self.harmless.iter().any(|difference| difference.kind == Kind::Missing)
    }

    pub fn all_differences_mut(&mut self) -> impl Iterator<Item = &mut Difference> {
        let Self { differences, undecided, of_repeated_input, of_other_order, harmless, .. } = self;
        [differences, undecided, of_repeated_input, of_other_order, harmless].into_iter().flatten()
    }
}

/// `usual` is the outcome of the default [`Variant`].
pub fn judge(run: &Outcome, usual: &Outcome, inputs: &Inputs, rules: &Rules, runs: &dyn Runs) -> Judgement {
    let search = |run| {
        let mut search = Search {
            run,
            usual,
            inputs,
            rules,
            runs,
            variation: Variation::default(),
            open: BTreeMap::new(),
            judgement: Judgement::default(),
        };
        search.explain();
        search.judgement
    };
    let mut judgement = search(run);
    // A call cannot be taken back.
    let is_final =
        judgement.differences.iter().any(|it| it.table_kind == TableKind::Calls && it.kind == Kind::Repeated);
    if is_final || judgement.differences.iter().chain(&judgement.undecided).all(|it| runs.is_lasting(it)) {
        return judgement;
    }

    // The system may repair its data later, as a periodic sweep of a table does.
    let late = runs.late_outcome();
    if let Some(late) = &late {
        // The expiry of a stale value is no repair.
        let has_expired = |it: &&Difference| it.is_stale_cache() && late.rows(&it.table).is_empty();
        let expired = Vec::from_iter(judgement.differences.iter().filter(has_expired).cloned());
        let mut late = search(late);
        late.differences.extend(expired);
        late.differences.iter().chain(&late.undecided).for_each(|difference| runs.note_lasting(difference));

        let remaining: BTreeSet<_> = late.differences.iter().chain(&late.undecided).map(|it| &it.table).collect();
        if remaining.is_empty() || !judgement.differences.iter().any(|it| remaining.contains(&it.table)) {
            return late;
        }
        judgement.differences.retain(|it| remaining.contains(&it.table));
    }
    judgement
}

/// Returns whether a shutdown changes no data that counts. One run has ended with it, and the same run without it.
pub fn is_shutdown_harmless(without: &Outcome, with: &Outcome, rules: &Rules) -> bool {
    let variation = Variation::default();
    let comparison = Comparison::new(without, with, &variation, rules);
    let is_harmless = |difference: Difference| {
        // A shutdown removes files such as that of a process id.
        let is_leftover = difference.table_kind == TableKind::Files && difference.kind == Kind::Extra;
        is_leftover || is_trace_of_retry(&difference, with.rows(&difference.table), rules)
    };

    let has_same_parts = without.servers == with.servers
        && without.gaps == with.gaps
        && !with.tables.keys().any(|id| comparison.is_large_in_one(id));
    has_same_parts && comparison.tables().into_iter().flat_map(|id| comparison.differences(id)).all(is_harmless)
}

struct Search<'a> {
    run: &'a Outcome,
    usual: &'a Outcome,
    inputs: &'a Inputs,
    rules: &'a Rules,
    runs: &'a dyn Runs,
    variation: Variation,
    /// The differences from the usual outcome that nothing has explained yet.
    open: BTreeMap<TableId, Vec<Difference>>,
    judgement: Judgement,
}

/// How other orders change a table.
#[derive(Default)]
struct Dependence {
    of_count: bool,
    of_rows: bool,
    columns: BTreeSet<String>,
}

impl Search<'_> {
    fn explain(&mut self) {
        self.compare_with_usual();
        if !self.open.is_empty() {
            self.learn_from_seeds(false);
        }
        for order in with_repetitions(&self.inputs.failures) {
            let explained = self.try_reference(&Variant { order, ..Variant::default() });
            self.judgement.of_repeated_input.extend(explained);
        }
        if self.rules.has_uncertain_request {
            self.accept_repeated_work();
        }
        let uncertain = self.try_orders();
        if !self.open.is_empty() {
            self.learn_from_seeds(true);
        }

        let mut open = Vec::from_iter(mem::take(&mut self.open));
        open.sort_by_key(|(_, differences)| differences.iter().map(|difference| difference.kind).min());
        for (id, mut differences) in open {
            // Within a table, one row more or less often explains the others, as with a running balance.
            differences.sort_by_key(|difference| (difference.kind == Kind::Different, difference.kind));
            let Judgement { undecided, differences: certain, .. } = &mut self.judgement;
            if uncertain.contains(&id) { undecided } else { certain }.extend(differences);
        }
        self.judgement.differences.extend(with_unknown_ids(self.run, self.usual, self.rules));
        if !self.judgement.differences.is_empty() {
            self.judgement.unused_patterns = self.rules.unused([self.run, self.usual]);
        }
        self.add_harmless_and_gaps();
    }

    fn comparison<'a>(&'a self, reference: &'a Outcome) -> Comparison<'a> {
        Comparison::new(self.run, reference, &self.variation, self.rules)
    }

    fn compare_with_usual(&mut self) {
        self.open = self.comparison(self.usual).tables().into_iter().map(|id| (id.clone(), Vec::new())).collect();
        self.update_open();
    }

    /// Compares the open tables again, with what is now known to vary.
    fn update_open(&mut self) {
        let comparison = self.comparison(self.usual);
        let mut open = BTreeMap::new();
        for id in self.open.keys().filter(|id| comparison.can_compare(id)) {
            let mut differences = comparison.differences(id);
            differences.retain(|difference| !self.is_harmless(difference));
            if !differences.is_empty() {
                open.insert(id.clone(), differences);
            }
        }
        self.open = open;
    }

    fn is_harmless(&self, difference: &Difference) -> bool {
        match difference.table_kind {
            TableKind::Answers => !is_mixed_up(difference, self.usual.rows(&difference.table)),
            _ => is_trace_of_retry(difference, self.usual.rows(&difference.table), self.rules),
        }
    }

    fn learn_from_seeds(&mut self, is_late: bool) {
        let variants = [false, true].map(|has_other_seed| Variant { has_other_seed, is_late, order: Vec::new() });
        match variants.each_ref().map(|variant| self.runs.reference(variant)) {
            [Some(one), Some(other)] => self.variation.learn(&one, &other, self.rules),
            _ => return,
        }
        self.update_open();
        variants.iter().for_each(|variant| drop(self.try_reference(variant)));
    }

    /// Closes the tables that a reference explains, and returns their differences from the usual outcome.
    fn try_reference(&mut self, variant: &Variant) -> Vec<Difference> {
        if self.open.is_empty() {
            return Vec::new();
        }
        let Some(reference) = self.runs.reference(variant) else { return Vec::new() };

        let comparison = Comparison::new(self.run, &reference, &self.variation, self.rules);
        let is_explained = |id: &TableId, _: &mut _| {
            comparison.can_compare(id)
                && comparison.differences(id).iter().all(|it| is_trace_of_retry(it, reference.rows(id), self.rules))
        };
        self.open.extract_if(.., is_explained).flat_map(|(_, differences)| differences).collect()
    }

    /// A second effect of a request can add rows and move a number, such as a stock, in either direction.
    fn accept_repeated_work(&mut self) {
        let has_more_work = self.open.values().flatten().any(Difference::may_be_repeated_work);
        let fits = |it: &Difference| it.may_be_repeated_work() || (has_more_work && it.kind == Kind::Different);
        let explained = self.open.extract_if(.., |_, differences| differences.iter().all(fits));
        self.judgement.of_repeated_input.extend(explained.flat_map(|(_, differences)| differences));
    }

    /// Returns the open tables that an untried order may explain.
    fn try_orders(&mut self) -> BTreeSet<TableId> {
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

        if !self.inputs.may_be_reordered || (has_reference && are_complete(count)) {
            BTreeSet::new()
        } else if has_reference {
            self.dependent_tables(&dependences)
        } else {
            // Another order seldom changes the number of rows.
            self.open.keys().filter(|id| self.has_usual_count(self.run, id)).cloned().collect()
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

    /// Returns the open tables that differ only in ways in which other orders have changed them too.
    fn dependent_tables(&self, dependences: &BTreeMap<TableId, Dependence>) -> BTreeSet<TableId> {
        let mut tables = BTreeSet::new();
        for (id, differences) in &self.open {
            let Some(Dependence { of_count, of_rows, columns }) = dependences.get(id) else { continue };
            let may_have_count =
                *of_count || self.has_usual_count(self.run, id) || differences[0].table_kind == TableKind::Answers;
            let has_only_such_columns = differences.iter().flat_map(|it| &it.columns).all(|it| columns.contains(it));
            if may_have_count && (*of_rows || (!columns.is_empty() && has_only_such_columns)) {
                tables.insert(id.clone());
            }
        }
        tables
    }

    fn has_usual_count(&self, outcome: &Outcome, id: &TableId) -> bool {
        outcome.rows(id).len() == self.usual.rows(id).len()
    }

    fn add_harmless_and_gaps(&mut self) {
        let comparison = Comparison::new(self.run, self.usual, &self.variation, self.rules);
        for id in comparison.tables() {
            self.judgement.rows += self.usual.rows(id).len();
            let Some(first) = comparison.differences_with_bookkeeping(id).into_iter().next() else { continue };
            if !self.variation.has_table(id)
                && comparison.differences(id).iter().all(|it| is_trace_of_retry(it, self.usual.rows(id), self.rules))
            {
                self.judgement.harmless.push(first);
            }
        }

        let mut gaps = self.usual.gaps.clone();
        gaps.retain(|usual| self.run.gaps.iter().all(|own| (&own.store, &own.table) != (&usual.store, &usual.table)));
        gaps.extend(self.run.gaps.iter().cloned());
        for id in self.run.tables.keys().chain(self.usual.tables.keys()).filter(|id| comparison.is_large_in_one(id)) {
            let reason = "it is large, and only one of the runs has changed it".to_owned();
            gaps.insert(Gap { store: id.store.clone(), table: Some(id.name.clone()), reason, is_damaged: false });
        }
        gaps.append(&mut self.variation.gaps);
        for store in self.usual.servers.symmetric_difference(&self.run.servers).cloned() {
            let reason = "it was not running at the end".to_owned();
            gaps.insert(Gap { store, table: None, reason, is_damaged: false });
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
}
