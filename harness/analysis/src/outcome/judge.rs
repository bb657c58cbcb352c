//! Judges the outcome of a run: first as it is, and then after a long wait, in which a periodic job may repair it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
};

use crate::{
    flow::script::Script,
    outcome::{
        Difference, Gap, Kind, Outcome, Parked, Rules, TableId, TableKind, Withheld, compare::Comparison,
        search::Search, variation::Variation,
    },
};

/// How a reference differs from the usual run without faults.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Variant {
    /// It has a shifted clock, other random numbers and other process ids. If it is late, it waits a little longer.
    pub is_shifted: bool,
    /// The sequences of its stores skip many numbers before the load. That can break an application which
    /// expects certain ids, so only the ids are learned from it.
    pub advances_sequences: bool,
    /// Its data is read after a long wait.
    pub is_late: bool,
    /// Once the faults have ended, each load starts again. This is a variant of the run with faults.
    pub repeats_load: bool,
    /// The inputs that the loads send. Empty for their usual order.
    pub order: Vec<usize>,
    pub withheld: BTreeSet<Withheld>,
    /// The consumers of this queue get no message.
    pub silent_queue: Option<String>,
    /// The loads have only these inputs.
    pub scripts: Vec<Script>,
}

/// Makes runs on demand. A run that does not succeed has no outcome, unless it lacks messages.
pub trait Runs {
    fn reference(&self, variant: &Variant) -> Option<Arc<Outcome>>;

    /// Repeats the run with faults, and reads all its data after a long wait. `None` leaves the first outcome as final.
    fn late_outcome(&self) -> Option<Arc<Outcome>>;

    fn measurements(&self) -> &Measurements;

    /// Returns whether such a difference has outlasted the long wait in another run, and need not be waited for again.
    fn is_lasting(&self, _difference: &Difference) -> bool {
        false
    }

    /// Repeats the run with faults with [more input](Variant::repeats_load). Returns whether all publishers resume
    /// then, or `None` if that run does not show it.
    fn resumes_with_more_input(&self) -> Option<bool> {
        None
    }

    /// Returns the late outcome of a reference in which the queue is [silent](Variant::silent_queue). Returns `None`
    /// unless that delays the writes of the queue's consumers.
    fn delayed_by_silence(&self, _queue: &str) -> Option<Arc<Outcome>> {
        None
    }

    /// Receives the differences from before and after the long wait.
    fn note_wait(&self, _before: &[&Difference], _after: &[&Difference]) {}

    /// Receives a difference that the next runs may still explain.
    fn note_provisional(&self, _difference: &Difference) {}
}

/// The results of the experiments, by the variants of their twins. The runs of a command share them.
#[derive(Default)]
pub struct Measurements(pub(crate) Mutex<BTreeMap<Vec<Variant>, Arc<Variation>>>);

/// The facts of the run with faults.
#[derive(Default)]
pub struct Inputs {
    /// For each input that a reference can reorder: its attempts that failed, and may still have taken effect.
    pub failures: Vec<usize>,
    /// Whether the order of the work may explain a difference.
    pub may_be_reordered: bool,
    /// Whether a request may have taken effect twice, and no reference can repeat it.
    pub has_uncertain_request: bool,
    /// Whether a process has ended more often than without faults.
    pub has_crash: bool,
    /// Whether a message was delivered again, or a request has failed that may have taken effect.
    pub has_repetition: bool,
    pub parked: Option<Parked>,
}

/// The experiment that could not be made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// Not every order of the inputs was tried.
    Order,
    /// No reference can repeat a failed request.
    Request,
    /// The reference without the parked messages has no data.
    ParkedWork,
    /// The references show only a part of a random number's range.
    Draw,
    /// The shifted reference does not pass.
    Variation,
}

#[derive(Debug, Default)]
pub struct Judgement {
    /// The number of the reference's rows that were compared.
    pub rows: usize,
    /// No reference explains these.
    pub differences: Vec<Difference>,
    /// An experiment that could not be made may explain these.
    pub undecided: Vec<Difference>,
    /// Set if `undecided` has a difference.
    pub doubt: Option<Doubt>,
    /// A reference that gets a failed request twice explains these.
    pub of_repeated_input: Vec<Difference>,
    /// A reference with another order explains these.
    pub of_other_order: Vec<Difference>,
    /// These would count with [`Rules::is_exact`].
    pub bookkeeping: Vec<Difference>,
    /// Set if the reference without the parked messages was used: the checks that fail in it.
    pub checks_without_parked: Option<BTreeSet<String>>,
    /// The stores that are damaged only in this run.
    pub damaged: Vec<Gap>,
    pub gaps: BTreeSet<Gap>,
    /// The columns that differ from the usual reference, and were compared without a part that varies.
    pub masked: BTreeSet<(TableId, String)>,
    /// The masked columns whose hidden part may be more than a time or an id.
    pub varying: BTreeSet<(TableId, String)>,
    /// If there is a difference: the scenario's patterns that name no data. They may be mistyped.
    pub unused_patterns: Vec<String>,
}

impl Judgement {
    /// Returns whether there is data, all of it was compared, and references explain it.
    pub fn proves_equality(&self) -> bool {
        self.gaps.is_empty() && self.varying.is_empty() && self.explains_compared_data()
    }

    /// Like [`Self::proves_equality`], but some data may not have been compared.
    pub fn explains_compared_data(&self) -> bool {
        self.rows > 0 && !self.has_difference()
    }

    /// Returns whether a difference or a damaged store is unexplained.
    pub fn has_difference(&self) -> bool {
        self.open_differences().next().is_some() || !self.damaged.is_empty()
    }

    /// Returns whether an accepted difference may also come from lost work. If the last of several assignments is lost,
    /// the data is that of another order.
    pub fn may_hide_loss(&self) -> bool {
        !self.of_other_order.is_empty() || self.bookkeeping.iter().any(|difference| difference.kind == Kind::Missing)
    }

    pub fn all_differences_mut(&mut self) -> impl Iterator<Item = &mut Difference> {
        let Self { differences, undecided, of_repeated_input, of_other_order, bookkeeping, .. } = self;
        [differences, undecided, of_repeated_input, of_other_order, bookkeeping].into_iter().flatten()
    }

    fn open_differences(&self) -> impl Iterator<Item = &Difference> {
        self.differences.iter().chain(&self.undecided)
    }
}

/// `usual` is the outcome of the default [`Variant`].
pub fn judge(run: &Outcome, usual: &Arc<Outcome>, inputs: &Inputs, rules: &Rules, runs: &dyn Runs) -> Judgement {
    let search = |outcome| Search::new(outcome, usual, inputs, rules, runs);
    // The long wait shows whether a table grows with time. Until then, none is taken to.
    let mut judgement = search(run).with_steady_tables(&|_| true).judge();
    // A call cannot be taken back.
    let is_final =
        judgement.differences.iter().any(|it| it.table_kind == TableKind::Calls && it.kind == Kind::Repeated);
    let is_known = judgement.open_differences().all(|difference| runs.is_lasting(difference));
    if !is_final && is_known && !may_have_ended_too_soon(run, usual, &judgement) {
        return judgement;
    }

    let late_outcome = if is_final { None } else { runs.late_outcome() };
    let Some(late_outcome) = late_outcome else { return search(run).judge() };
    let is_steady = |id: &TableId| late_outcome.rows(id).len() == run.rows(id).len();
    let mut late =
        Search::new(&late_outcome, usual, inputs, rules, runs).after_wait().with_steady_tables(&is_steady).judge();
    let hidden = judgement.differences.iter().filter(|difference| is_hidden_by_wait(difference, &late_outcome));
    late.differences.extend(hidden.cloned());
    runs.note_wait(&Vec::from_iter(judgement.open_differences()), &Vec::from_iter(late.open_differences()));

    // The late outcome also has the large tables that the first one has skipped.
    let remaining: BTreeSet<TableId> = late.open_differences().map(|it| it.table.clone()).collect();
    judgement.differences.retain(|it| remaining.contains(&it.table) && !it.is_of_skipped_table());
    if judgement.differences.is_empty() { late } else { judgement }
}

/// Returns whether a table could not be compared, in a run that is much shorter than its reference. A periodic job may
/// then only have had fewer turns.
fn may_have_ended_too_soon(run: &Outcome, usual: &Outcome, judgement: &Judgement) -> bool {
    /// A run with faults is shorter by more than this only if it has left out a wait.
    const MARGIN_SECONDS: f64 = 60.0;

    let seconds = |outcome: &Outcome| outcome.period.ended - outcome.period.began;
    let is_of_variation = |gap: &Gap| gap.table.is_some() && !run.gaps.contains(gap) && !usual.gaps.contains(gap);
    seconds(run) + MARGIN_SECONDS < seconds(usual) && judgement.gaps.iter().any(is_of_variation)
}

/// Returns whether the wait itself has removed a difference, and the application has not.
fn is_hidden_by_wait(difference: &Difference, late: &Outcome) -> bool {
    let rows = late.rows(&difference.table);
    if difference.is_of_time {
        return rows.contains(difference.row());
    }
    difference.fades_with_time() && rows.iter().all(|row| row.get("key") != difference.row().get("key"))
}

/// Returns whether a shutdown changes no data that counts. One run has ended with it, and the same run without it.
pub fn is_shutdown_harmless(without: &Outcome, with: &Outcome, rules: &Rules) -> bool {
    let variation = Variation::default();
    let comparison = Comparison::new(without, with, &variation, rules);
    // A shutdown removes files such as that of a process id. The references then keep them too.
    let is_leftover = |it: Difference| it.table_kind == TableKind::Files && it.kind == Kind::Extra;

    let has_same_parts = without.servers == with.servers && without.gaps == with.gaps;
    has_same_parts && comparison.tables().into_iter().flat_map(|id| comparison.differences(id)).all(is_leftover)
}
