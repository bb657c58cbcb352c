//! Partitions a history into independent objects and checks each for linearizability.
//!
//! A history is linearizable if and only if the subhistory of each object is (Herlihy and Wing 1990), so different keys
//! are checked separately. Failed operations had no effect and are omitted. So are read-only operations with an unknown
//! outcome.
//!
//! Every object is tried with a small budget before any gets a larger budget, so a hard object does not delay an easily
//! found violation. Once a violation is found, the budget is not raised again.

mod cells;
mod others;
mod queues;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};

use ferret_scenario::text::problem::suggestion;
use serde_json::Value;

use super::{
    finding::{Explainer, Finding},
    history::{History, Operation, Outcome},
    mistakes::Mistakes,
    model::{ModelKind, Verb},
    search::{self, Limits, Object, TimedAction},
    truncate::shortened,
};

/// The search budget of each object in the first round, in steps beyond the free allowance per operation.
const FIRST_BUDGET: u64 = 20_000;

/// The factor by which the search budget grows from one round to the next.
const BUDGET_GROWTH: u64 = 16;

/// The result of checking one object.
pub(super) enum Decision {
    Holds,
    Violated(Finding),
    Undecided(String),
    Stopped,
}

/// The name, number of checked operations and result of each object, ordered by the object's first operation.
pub(super) type Decisions = Vec<(String, usize, Decision)>;

#[derive(Clone, Copy)]
pub(super) struct Checker<'a> {
    pub history: &'a History,
    pub text: &'a str,
    pub model: ModelKind,
    pub initial: &'a Value,
    /// Whether a read that returned nil is treated as having an unknown result.
    pub nil_is_unknown: bool,
    pub limits: Limits<'a>,
}

/// The check of one object, which can be repeated with different budgets.
struct ObjectCheck<'p> {
    name: String,
    checked: usize,
    decide: Box<dyn Fn(&Limits<'_>) -> Decision + 'p>,
}

impl Checker<'_> {
    /// Checks every object. Operations or values that the model does not support are added to `mistakes`.
    pub fn decide(&self, mistakes: &mut Mistakes) -> Decisions {
        self.check_verbs(mistakes);
        if !mistakes.is_empty() {
            return Vec::new();
        }
        match self.model {
            ModelKind::Register | ModelKind::CasRegister | ModelKind::KeyValue => self.cells(mistakes),
            ModelKind::Mutex | ModelKind::UnownedMutex => self.mutexes(),
            ModelKind::Queue | ModelKind::UnorderedQueue => self.queues(mistakes),
            ModelKind::MultiRegister => self.registers(mistakes),
            ModelKind::Counter => self.counters(mistakes),
            ModelKind::Set => self.sets(mistakes),
            ModelKind::ListAppend => self.lists(mistakes),
        }
    }

    fn check_verbs(&self, mistakes: &mut Mistakes) {
        let known: Vec<&str> = self.model.verbs().iter().map(|verb| verb.name()).collect();
        for (index, operation) in self.history.operations.iter().enumerate() {
            if mistakes.is_full() {
                break;
            }
            if !self.model.verbs().contains(&operation.verb) {
                let name = operation.verb.name();
                let model = self.model.name();
                let fitting = ModelKind::ALL.into_iter().find(|model| model.verbs().contains(&operation.verb));
                let help = match fitting {
                    Some(fitting) => {
                        format!("{}; `{name}` belongs to --model {}", suggestion(name, &known), fitting.name())
                    }
                    None => suggestion(name, &known),
                };
                let at = self.history.verb_span(self.text, index);
                mistakes.add(at, format!("a {model} has no operation `{name}`"), "not supported by this model", &help);
            }
        }
    }

    /// Groups the indices of all operations that did not fail by key.
    fn by_key(&self) -> Vec<(String, Vec<usize>)> {
        let mut places: BTreeMap<Option<u32>, usize> = BTreeMap::new();
        let mut parts: Vec<(String, Vec<usize>)> = Vec::new();
        for (index, operation) in self.history.operations.iter().enumerate() {
            if operation.outcome == Outcome::Failed {
                continue;
            }
            let place = *places.entry(operation.key).or_insert_with(|| {
                let name = operation.key.map(|key| self.history.keys[key as usize].clone());
                parts.push((name.unwrap_or_default(), Vec::new()));
                parts.len() - 1
            });
            parts[place].1.push(index);
        }
        parts
    }

    fn operation(&self, index: usize) -> &Operation {
        &self.history.operations[index]
    }

    /// Returns whether `operation` is a read of nil that is ignored because of `nil_is_unknown`.
    fn is_ignored_nil_read(&self, operation: &Operation) -> bool {
        self.nil_is_unknown && operation.verb == Verb::Read && operation.value.is_null()
    }

    /// Returns whether any operation observed the state of an object. Always true for queues, because enqueued values
    /// need not be dequeued.
    pub fn has_observations(&self) -> bool {
        if self.model.is_queue() {
            return true;
        }
        let known = self.history.operations.iter().filter(|operation| operation.outcome == Outcome::Ok);
        known.filter(|operation| !self.is_ignored_nil_read(operation)).any(|operation| match operation.verb {
            Verb::Txn => super::micro_operations::reads(&operation.value, self.nil_is_unknown),
            verb => verb.has_result() || matches!(verb, Verb::Cas | Verb::Acquire | Verb::Release),
        })
    }

    /// Returns the number of reads that are ignored because they returned nil.
    pub fn nil_reads(&self) -> usize {
        let known = self.history.operations.iter().filter(|operation| operation.outcome == Outcome::Ok);
        known.filter(|operation| self.is_ignored_nil_read(operation)).count()
    }

    fn timed_action<A>(&self, index: usize, action: A) -> TimedAction<A> {
        let Operation { start, end, .. } = *self.operation(index);
        TimedAction { action, start, end, source: index as u32 }
    }

    fn report_bad_value(&self, index: usize, why: &str, mistakes: &mut Mistakes) {
        let operation = self.operation(index);
        let verb = operation.verb.name();
        let value = shortened(&operation.value.to_string());
        let span = self.history.value_span(self.text, index);
        mistakes.add(span, format!("{value} is not a valid value for `{verb}`"), "this value", why);
    }

    fn explainer<'t>(&'t self, object: &'t str) -> Explainer<'t> {
        Explainer { history: self.history, model: self.model, object }
    }

    /// Checks all objects in rounds, raising the budget for the undecided objects after each round.
    fn decide_in_rounds(&self, parts: Vec<ObjectCheck<'_>>) -> Decisions {
        let mut decisions: Vec<Option<Decision>> = parts.iter().map(|_| None).collect();
        let mut budget = FIRST_BUDGET.min(self.limits.budget);
        loop {
            let limits = Limits { budget, stop: self.limits.stop };
            for (part, decision) in parts.iter().zip(&mut decisions) {
                if matches!(decision, None | Some(Decision::Undecided(_))) {
                    *decision = Some((part.decide)(&limits));
                }
            }
            let any = |is: fn(&Decision) -> bool| decisions.iter().flatten().any(is);
            let is_over = any(|one| matches!(one, Decision::Violated(_) | Decision::Stopped));
            let may_retry = budget < self.limits.budget && any(|one| matches!(one, Decision::Undecided(_)));
            if is_over || !may_retry {
                break;
            }
            budget = budget.saturating_mul(BUDGET_GROWTH).min(self.limits.budget);
        }
        let decided = parts.into_iter().zip(decisions);
        decided.filter_map(|(part, decision)| Some((part.name, part.checked, decision?))).collect()
    }

    fn search<O: Object>(
        &self,
        name: &str,
        operations: &[TimedAction<O::Action>],
        initial: impl Fn() -> O,
        limits: &Limits<'_>,
    ) -> Decision {
        let outcome = search::search(operations, &initial, limits);
        self.conclude(name, operations, outcome, limits, |order| {
            let mut object = initial();
            for &index in order {
                let allowed = object.apply(&operations[index].action).is_some();
                debug_assert!(allowed, "a linearization must be replayable");
            }
            object.describe()
        })
    }

    /// Converts a search outcome to a decision. `describe` formats the object's state after a given order of
    /// operations.
    fn conclude<A>(
        &self,
        name: &str,
        operations: &[TimedAction<A>],
        outcome: search::Outcome,
        limits: &Limits<'_>,
        describe: impl FnOnce(&[usize]) -> String,
    ) -> Decision {
        match outcome {
            search::Outcome::Linearizable { .. } => Decision::Holds,
            search::Outcome::Stopped => Decision::Stopped,
            search::Outcome::BudgetExhausted { stuck } => {
                let unknown = operations.iter().filter(|operation| operation.end.is_none()).count();
                let stuck = stuck.map(|stuck| operations[stuck].source as usize);
                Decision::Undecided(self.explainer(name).undecided(operations.len(), unknown, limits.budget, stuck))
            }
            search::Outcome::Violated { stuck, order } => {
                let state = describe(&order);
                let stuck = operations[stuck].source as usize;
                let mut order: Vec<usize> = order.into_iter().map(|index| operations[index].source as usize).collect();
                // List each multi-step operation once, and omit any steps of the stuck operation that were linearized.
                let mut listed = BTreeSet::from_iter([stuck]);
                order.retain(|&source| listed.insert(source));
                Decision::Violated(self.explainer(name).stuck(stuck, &order, &state))
            }
        }
    }
}
