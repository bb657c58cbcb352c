//! Looks for references that explain one outcome. Each further one is made only if a difference remains.
//!
//! Each table may be explained by another reference, because two consumers can see the inputs in different orders.

mod gaps;
mod reordering;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::{Arc, PoisonError},
};

use crate::outcome::{
    Difference, Doubt, Inputs, Judgement, Kind, Outcome, Parked, Rules, Runs, TableId, TableKind, Variant,
    answers::{is_mixed_up, with_unknown_ids},
    bookkeeping::Guesser,
    compare::Comparison,
    orders::with_repetitions,
    parked::Evidence,
    variation::{Experiment, Variation, has_sequence},
};

pub(crate) struct Search<'a> {
    run: &'a Outcome,
    usual: &'a Arc<Outcome>,
    inputs: &'a Inputs,
    rules: &'a Rules,
    runs: &'a dyn Runs,
    /// Whether `run` was read after the wait for late work.
    is_late: bool,
    /// Returns whether a table is known to keep its length as time passes.
    is_steady: &'a dyn Fn(&TableId) -> bool,
    twins: Vec<Variant>,
    experiments: Vec<Experiment>,
    variation: Arc<Variation>,
    guesser: Guesser<'a>,
    /// The differences that nothing has explained yet.
    open: BTreeMap<TableId, Vec<Difference>>,
    /// For the tables that are nearer to another reference than to the usual one.
    nearest: BTreeMap<TableId, Arc<Outcome>>,
    /// The reference that lacks the parked messages.
    without_parked: Option<Arc<Outcome>>,
    doubts: BTreeMap<TableId, Doubt>,
    judgement: Judgement,
}

impl<'a> Search<'a> {
    pub fn new(
        run: &'a Outcome,
        usual: &'a Arc<Outcome>,
        inputs: &'a Inputs,
        rules: &'a Rules,
        runs: &'a dyn Runs,
    ) -> Self {
        let guesser =
            Guesser { run, usual, has_crash: inputs.has_crash, has_parked_work: false, renumbered: BTreeSet::new() };
        Self {
            run,
            usual,
            inputs,
            rules,
            runs,
            is_late: false,
            is_steady: &|_| false,
            twins: Vec::new(),
            experiments: Vec::new(),
            variation: Arc::default(),
            guesser,
            open: BTreeMap::new(),
            nearest: BTreeMap::new(),
            without_parked: None,
            doubts: BTreeMap::new(),
            judgement: Judgement::default(),
        }
    }

    pub fn after_wait(self) -> Self {
        Self { is_late: true, ..self }
    }

    pub fn with_steady_tables(self, is_steady: &'a dyn Fn(&TableId) -> bool) -> Self {
        Self { is_steady, ..self }
    }

    pub fn judge(mut self) -> Judgement {
        // The run and the usual reference share their start, so most runs leave identical data.
        let exact_rules = Rules { is_exact: true, ..self.rules.clone() };
        if self.differs_from_usual(&exact_rules) {
            self.explain(&exact_rules);
            self.doubt_tables(Doubt::Draw, |search, id| search.open[id].iter().all(|it| it.is_of_draw));
            self.add_bookkeeping(&exact_rules);
        }

        let mut open: Vec<_> = mem::take(&mut self.open).into_iter().collect();
        open.sort_by_key(|(_, differences)| differences.iter().map(|difference| difference.kind).min());
        for (id, mut differences) in open {
            // Within a table, one row more or less often explains the others, as with a running balance.
            differences.sort_by_key(|difference| (difference.kind == Kind::Different, difference.kind));
            if let Some(doubt) = self.doubts.get(&id) {
                self.judgement.doubt.get_or_insert(*doubt);
                self.judgement.undecided.extend(differences);
            } else {
                self.judgement.differences.extend(differences);
            }
        }

        self.add_unknown_ids();
        // The finding quotes the first differences.
        self.judgement.differences.sort_by_key(Difference::is_bookkeeping);
        if !self.judgement.differences.is_empty() {
            self.judgement.unused_patterns = self.rules.unused([self.run, self.usual]);
        }
        self.add_gaps();
        self.judgement
    }

    fn differs_from_usual(&self, rules: &Rules) -> bool {
        let comparison = Comparison::new(self.run, self.usual, &self.variation, rules);
        comparison.tables().into_iter().any(|id| !comparison.differences(id).is_empty())
    }

    fn explain(&mut self, exact_rules: &Rules) {
        self.note_other_length();
        let shifted = Variant { is_shifted: true, ..Variant::default() };
        let is_measured = self.measure(&shifted);
        if has_sequence(self.usual) && self.differs_from_usual(exact_rules) {
            self.measure(&Variant { advances_sequences: true, ..Variant::default() });
        }

        self.open_tables();
        if let Some(difference) = self.open.values().flatten().min_by_key(|it| (it.is_bookkeeping(), it.kind)) {
            self.runs.note_provisional(difference);
        }
        if let Some(parked) = &self.inputs.parked {
            self.account_for(parked);
        }
        if !is_measured {
            // A time or an id does not change the number of rows.
            return self.doubt_tables(Doubt::Variation, |search, id| search.has_usual_count(search.run, id));
        }
        self.try_reference(&shifted);

        for (index, order) in with_repetitions(&self.inputs.failures).into_iter().enumerate() {
            // A further input can remove a row, as a repeated toggle does. The first of these references shows that.
            if index > 0 && self.open.values().flatten().all(|it| it.kind == Kind::Missing) {
                break;
            }
            let explained = self.try_reference(&Variant { order, ..Variant::default() });
            self.judgement.of_repeated_input.extend(explained);
        }
        if self.inputs.has_uncertain_request {
            self.doubt_repeated_work();
        }

        self.try_orders();

        // This shows the data that changes with time, and the random values that were equal by chance.
        let late_twin = Variant { is_late: true, ..shifted };
        let may_explain = self.open.keys().any(|id| !self.has_repeated_work(id) || !(self.is_steady)(id));
        if may_explain && self.measure(&late_twin) {
            self.compare_open_tables_again();
            self.try_reference(&Variant { is_late: true, ..Variant::default() });
            self.try_reference(&late_twin);
        }
    }

    /// A time or an id does not change the number of rows, so such a difference is known before any experiment.
    fn note_other_length(&self) {
        let comparison = Comparison::new(self.run, self.usual, &self.variation, self.rules);
        for id in comparison.tables().into_iter().filter(|id| !self.has_usual_count(self.run, id)) {
            let is_of_length = |difference: &Difference| difference.kind != Kind::Different;
            if let Some(difference) = self.counting(comparison.differences(id)).into_iter().find(is_of_length) {
                return self.runs.note_provisional(&difference);
            }
        }
    }

    /// Returns whether an open table only has further copies of rows, in a run that has repeated some work.
    fn has_repeated_work(&self, id: &TableId) -> bool {
        self.inputs.has_repetition && self.open[id].iter().all(|difference| difference.kind == Kind::Repeated)
    }

    /// Adds the experiment with this twin. Returns false if one of its runs has failed.
    fn measure(&mut self, twin: &Variant) -> bool {
        let reference = if twin.is_late {
            self.runs.reference(&Variant { is_late: true, ..Variant::default() })
        } else {
            Some(Arc::clone(self.usual))
        };
        let Some((reference, outcome)) = reference.zip(self.runs.reference(twin)) else { return false };
        self.twins.push(twin.clone());
        self.experiments.push(Experiment { reference, twin: outcome, is_of_sequences: twin.advances_sequences });

        let mut known = self.runs.measurements().0.lock().unwrap_or_else(PoisonError::into_inner);
        let measure = || Arc::new(Variation::measure(&self.experiments, self.rules));
        self.variation = Arc::clone(known.entry(self.twins.clone()).or_insert_with(measure));
        true
    }

    fn compare_open_tables_again(&mut self) {
        for id in mem::take(&mut self.open).into_keys() {
            let differences = self.counting(self.remaining_differences(&id, self.rules));
            if !differences.is_empty() {
                self.open.insert(id, differences);
            }
        }
    }

    fn open_tables(&mut self) {
        let comparison = Comparison::new(self.run, self.usual, &self.variation, self.rules);
        let all: Vec<_> = comparison.tables().into_iter().map(|id| (id, comparison.differences(id))).collect();
        for difference in all.iter().flat_map(|(_, differences)| differences) {
            self.guesser.note_renumbering(difference);
        }

        for (id, differences) in all {
            let differences = self.counting(differences);
            if !differences.is_empty() {
                self.open.insert(id.clone(), differences);
            }
        }
    }

    /// Sorts the differences, and keeps those that can fail the run.
    fn counting(&self, mut differences: Vec<Difference>) -> Vec<Difference> {
        differences.retain_mut(|difference| {
            self.guesser.sort(difference);
            if difference.table_kind == TableKind::Answers
                && !is_mixed_up(difference, self.usual.rows(&difference.table))
            {
                return false;
            }
            self.rules.is_exact || !difference.is_bookkeeping()
        });
        differences
    }

    /// Compares a table with its nearest reference, and leaves out what the parked work explains.
    fn remaining_differences(&self, id: &TableId, rules: &Rules) -> Vec<Difference> {
        let compare =
            |one: &Outcome, other: &Outcome| Comparison::new(one, other, &self.variation, rules).differences(id);
        if let Some(nearest) = self.nearest.get(id) {
            return compare(self.run, nearest);
        }

        let mut differences = compare(self.run, self.usual);
        let Some((parked, without)) = self.inputs.parked.as_ref().zip(self.without_parked.as_ref()) else {
            return differences;
        };
        differences.retain(|it| !is_dead_letter(it, parked));
        if differences.is_empty() || !Comparison::new(self.run, without, &self.variation, rules).can_compare(id) {
            return differences;
        }

        let of_withholding = compare(without, self.usual);
        let beyond_withholding = compare(self.run, without);
        if beyond_withholding.is_empty() {
            return Vec::new();
        }
        let variation = self.variation.of(id);
        Evidence { variation, of_withholding: &of_withholding, beyond_withholding: &beyond_withholding }
            .unexplained(&differences)
    }

    fn account_for(&mut self, parked: &Parked) {
        let variant = Variant {
            withheld: parked.messages.clone(),
            scripts: parked.without_failed_writes.clone(),
            ..Variant::default()
        };
        let Some(without) = self.runs.reference(&variant) else {
            return self.doubt_tables(Doubt::ParkedWork, |_, _| true);
        };

        // A dead letter whose work is visibly done is a mistake, because replaying it would repeat the work.
        let is_done = self.open.values().flatten().all(|difference| is_dead_letter(difference, parked));
        let effects = Comparison::new(&without, self.usual, &self.variation, self.rules);
        let is_visible = effects.tables().into_iter().any(|id| !effects.differences(id).is_empty());
        if is_done && is_visible && !parked.is_of_outage {
            return;
        }

        self.judgement.checks_without_parked = Some(without.failed_checks.clone());
        self.without_parked = Some(without);
        self.guesser.has_parked_work = !parked.messages.is_empty();
        self.compare_open_tables_again();
    }

    /// Makes a reference the nearest one of each table for which it needs fewer lines of `ignore-data`. Returns the
    /// differences that it explains.
    fn try_reference(&mut self, variant: &Variant) -> Vec<Difference> {
        if self.open.is_empty() {
            return Vec::new();
        }
        let Some(reference) = self.runs.reference(variant) else { return Vec::new() };

        let variation = Arc::clone(&self.variation);
        let comparison = Comparison::new(self.run, &reference, &variation, self.rules);
        let mut explained = Vec::new();
        for (id, mut known) in mem::take(&mut self.open) {
            let is_later = variant.is_shifted || (variant.is_late && !self.is_late);
            let would_hide = is_later && known.iter().any(Difference::fades_with_time);
            if comparison.can_compare(&id) && !would_hide {
                let remaining = self.counting(comparison.differences(&id));
                let before = patterns(&known);
                let after = patterns(&remaining);
                if after.is_subset(&before) && after.len() < before.len() {
                    let replaced = mem::replace(&mut known, remaining);
                    explained.extend(replaced.into_iter().filter_map(|difference| difference.without(&after)));
                    self.nearest.insert(id.clone(), Arc::clone(&reference));
                }
            }
            if !known.is_empty() {
                self.open.insert(id, known);
            }
        }
        explained
    }

    /// A second effect of a request can add rows and move a number, such as a stock, in either direction.
    fn doubt_repeated_work(&mut self) {
        let has_more_work = self.open.values().flatten().any(Difference::may_be_repeated_work);
        let fits = |it: &Difference| it.may_be_repeated_work() || (has_more_work && it.kind == Kind::Different);
        self.doubt_tables(Doubt::Request, |search, id| search.open[id].iter().all(fits));
    }

    fn doubt_tables(&mut self, doubt: Doubt, is_in_doubt: impl Fn(&Self, &TableId) -> bool) {
        let ids: Vec<TableId> = self.open.keys().filter(|id| is_in_doubt(self, id)).cloned().collect();
        for id in ids {
            self.doubts.entry(id).or_insert(doubt);
        }
    }

    fn has_usual_count(&self, outcome: &Outcome, id: &TableId) -> bool {
        outcome.rows(id).len() == self.usual.rows(id).len()
    }

    /// Lists the differences that only [`Rules::is_exact`] would add.
    fn add_bookkeeping(&mut self, exact_rules: &Rules) {
        if self.rules.is_exact {
            return;
        }

        let tables = Comparison::new(self.run, self.usual, &self.variation, exact_rules).tables();
        for id in tables {
            for mut difference in self.remaining_differences(id, exact_rules) {
                self.guesser.sort(&mut difference);
                if difference.table_kind == TableKind::Answers {
                    continue;
                }

                let damage = difference
                    .patterns()
                    .into_iter()
                    .filter(|it| !difference.bookkeeping.contains(it))
                    .collect::<BTreeSet<_>>();
                if self.open.contains_key(id) {
                    self.judgement.bookkeeping.extend(difference.without(&damage));
                } else {
                    difference.bookkeeping.extend(damage);
                    self.judgement.bookkeeping.push(difference);
                }
            }
        }
    }

    fn add_unknown_ids(&mut self) {
        for mut difference in with_unknown_ids(self.run, self.usual, self.rules) {
            self.guesser.sort(&mut difference);
            if self.rules.is_exact || !difference.is_bookkeeping() {
                self.judgement.differences.push(difference);
            } else {
                self.judgement.bookkeeping.push(difference);
            }
        }
    }
}

fn is_dead_letter(difference: &Difference, parked: &Parked) -> bool {
    let is_in_queue = difference.table_kind == TableKind::Messages && parked.queues.contains(&difference.table.name);
    is_in_queue && difference.kind == Kind::Extra
}

fn patterns(differences: &[Difference]) -> BTreeSet<String> {
    differences.iter().flat_map(Difference::patterns).collect::<BTreeSet<_>>()
}
