//! From a history to a verdict: partitions it into independent objects, and decides each.
//!
//! A history is linearizable exactly if its part for each object is (Herlihy and Wing 1990), so operations with
//! different keys are judged apart. Failed operations had no effect and are left out, and so is what is of unknown
//! outcome and would have no effect.
//!
//! All objects are tried with a small budget before any is with a larger one, so that one that is easily refuted need
//! not wait for one that is hard; and once an object is, the others get no more.

mod cells;
mod others;
mod queues;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};

use ferret_text::problem::suggestion;
use serde_json::Value;

use super::{
    history::{History, Operation, Outcome},
    mistakes::Mistakes,
    model::{ModelKind, Verb},
    search,
    search::{Limits, Object, Placed},
    shortened::shortened,
    tell::{Finding, Teller},
};

/// What every object may cost before any may cost more, in steps beyond the usual.
const FIRST_BUDGET: u64 = 20_000;

/// How much more an object may cost the next time.
const BUDGET_GROWTH: u64 = 16;

/// What is known about one object.
pub(super) enum Decision {
    Holds,
    Violated(Finding),
    Undecided(String),
    Stopped,
}

/// Per object, in the order of their first operation: its name, how many operations were checked, the decision.
pub(super) type Decisions = Vec<(String, usize, Decision)>;

#[derive(Clone, Copy)]
pub(super) struct Judging<'a> {
    pub history: &'a History,
    pub text: &'a str,
    pub model: ModelKind,
    pub initial: &'a Value,
    /// Whether reads that returned nothing say nothing.
    pub nil_is_unknown: bool,
    pub limits: Limits<'a>,
}

/// An object of the history, to be decided within a budget.
struct Part<'p> {
    name: String,
    checked: usize,
    decide: Box<dyn Fn(&Limits<'_>) -> Decision + 'p>,
}

impl Judging<'_> {
    /// Decides every object; `mistakes` are operations that the model does not have, or not with such values.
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
            if mistakes.are_enough() {
                break;
            }
            if !self.model.verbs().contains(&operation.verb) {
                let (name, model) = (operation.verb.name(), self.model.name());
                let fitting = ModelKind::ALL.into_iter().find(|model| model.verbs().contains(&operation.verb));
                let help = match fitting {
                    Some(fitting) => format!("{}; `{name}` is of --model {}", suggestion(name, &known), fitting.name()),
                    None => suggestion(name, &known),
                };
                let at = self.history.verb_span(self.text, index);
                mistakes.add(at, format!("a {model} has no operation `{name}`"), "not of this model", &help);
            }
        }
    }

    /// Everything that may have had an effect, by key.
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

    /// Whether it is a read that returned nothing, where that says nothing.
    fn read_nothing(&self, operation: &Operation) -> bool {
        self.nil_is_unknown && operation.verb == Verb::Read && operation.value.is_null()
    }

    /// Whether any operation told something of the object's state. A queue may keep what it took.
    pub fn anything_came_back(&self) -> bool {
        if self.model.is_queue() {
            return true;
        }
        let known = self.history.operations.iter().filter(|operation| operation.outcome == Outcome::Ok);
        known.filter(|operation| !self.read_nothing(operation)).any(|operation| match operation.verb {
            Verb::Txn => super::micro_operations::reads(&operation.value, self.nil_is_unknown),
            verb => verb.returns() || matches!(verb, Verb::Cas | Verb::Acquire | Verb::Release),
        })
    }

    /// How many reads say nothing since they returned nothing.
    pub fn nil_reads(&self) -> usize {
        let known = self.history.operations.iter().filter(|operation| operation.outcome == Outcome::Ok);
        known.filter(|operation| self.read_nothing(operation)).count()
    }

    fn place<A>(&self, index: usize, action: A) -> Placed<A> {
        let Operation { start, end, .. } = *self.operation(index);
        Placed { action, start, end, source: index as u32 }
    }

    fn bad_value(&self, index: usize, why: &str, mistakes: &mut Mistakes) {
        let operation = self.operation(index);
        let (verb, value) = (operation.verb.name(), shortened(&operation.value.to_string()));
        let span = self.history.value_span(self.text, index);
        mistakes.add(span, format!("{value} is no value for `{verb}`"), "this value", why);
    }

    fn teller<'t>(&'t self, object: &'t str) -> Teller<'t> {
        Teller { history: self.history, model: self.model, object }
    }

    /// Decides all parts, each with as much of the budget as it needs.
    fn in_rounds(&self, parts: Vec<Part<'_>>) -> Decisions {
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
            if is_over || budget >= self.limits.budget || !any(|one| matches!(one, Decision::Undecided(_))) {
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
        operations: &[Placed<O::Action>],
        initial: impl Fn() -> O,
        limits: &Limits<'_>,
    ) -> Decision {
        let outcome = search::search(operations, &initial, limits);
        self.conclude(name, operations, outcome, limits, |order| {
            let mut object = initial();
            for &index in order {
                let allowed = object.apply(&operations[index].action).is_some();
                debug_assert!(allowed, "the order has just been found");
            }
            object.describe()
        })
    }

    /// What follows from a search. `describe`: the state that an order leads to.
    fn conclude<A>(
        &self,
        name: &str,
        operations: &[Placed<A>],
        outcome: search::Outcome,
        limits: &Limits<'_>,
        describe: impl FnOnce(&[usize]) -> String,
    ) -> Decision {
        match outcome {
            search::Outcome::Linearizable { .. } => Decision::Holds,
            search::Outcome::Stopped => Decision::Stopped,
            search::Outcome::Spent { stuck } => {
                let unknown = operations.iter().filter(|operation| operation.end.is_none()).count();
                let stuck = stuck.map(|stuck| operations[stuck].source as usize);
                Decision::Undecided(self.teller(name).undecided(operations.len(), unknown, limits.budget, stuck))
            }
            search::Outcome::Violated { stuck, order } => {
                let state = describe(&order);
                let stuck = operations[stuck].source as usize;
                let mut order: Vec<usize> = order.into_iter().map(|index| operations[index].source as usize).collect();
                // Of an operation in steps, some may have had a place.
                let mut told = BTreeSet::from([stuck]);
                order.retain(|&source| told.insert(source));
                Decision::Violated(self.teller(name).stuck(stuck, &order, &state))
            }
        }
    }
}
