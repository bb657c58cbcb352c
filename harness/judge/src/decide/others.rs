//! Checks histories of locks, counters and sets.

use super::{Decisions, Judging, Part};
use crate::{
    counter,
    counter::Counter,
    history::Operation,
    mistakes::Mistakes,
    model::{ModelKind, Verb},
    mutex,
    mutex::Mutex,
    prefix,
    search::{Limits, Placed},
    set,
    values::Values,
};

impl Judging<'_> {
    pub(super) fn mutexes(&self) -> Decisions {
        let is_owned = self.model == ModelKind::Mutex;
        let part = |(name, indices): (String, Vec<usize>)| {
            let action = |index: usize| {
                let Operation { verb, process, .. } = self.operation(index);
                // The holder of an unowned lock is irrelevant, so all operations are attributed to one process.
                let process = if is_owned { *process } else { mutex::ANYBODY };
                if *verb == Verb::Acquire { mutex::Action::Acquire(process) } else { mutex::Action::Release(process) }
            };
            let operations: Vec<_> = indices.into_iter().map(|index| self.place(index, action(index))).collect();
            let (called, checked) = (name.clone(), operations.len());
            let free = || Mutex { holder: None, names: &self.history.processes };
            let decide = move |limits: &Limits<'_>| self.search(&called, &operations, free, limits);
            Part { name, checked, decide: Box::new(decide) }
        };
        self.in_rounds(self.by_key().into_iter().map(part).collect())
    }

    pub(super) fn counters(&self, mistakes: &mut Mistakes) -> Decisions {
        let Some(initial) = self.initial.as_i64() else {
            mistakes.add(
                0..0,
                "the initial value of a counter must be an integer",
                "here",
                "write --initial 0, or leave it out",
            );
            return Decisions::new();
        };
        let mut parts = Vec::new();
        for (name, indices) in self.by_key() {
            let mut operations = Vec::with_capacity(indices.len());
            for index in indices.into_iter().filter(|&index| !self.read_nothing(self.operation(index))) {
                match counter::action(self.operation(index)) {
                    Ok(action) => operations.extend(action.map(|action| self.place(index, action))),
                    Err(why) => self.bad_value(index, why, mistakes),
                }
            }
            let (called, checked) = (name.clone(), operations.len());
            let counter = move || Counter { sum: initial.into() };
            let decide = move |limits: &Limits<'_>| self.search(&called, &operations, counter, limits);
            parts.push(Part { name, checked, decide: Box::new(decide) });
        }
        if mistakes.is_empty() { self.in_rounds(parts) } else { Decisions::new() }
    }

    pub(super) fn sets(&self, mistakes: &mut Mistakes) -> Decisions {
        let mut values = Values::default();
        let mut sets = Vec::new();
        for (name, indices) in self.by_key() {
            let mut operations: Vec<Placed<set::Action>> = Vec::with_capacity(indices.len());
            for index in indices.into_iter().filter(|&index| !self.read_nothing(self.operation(index))) {
                match set::action(self.operation(index), &mut values) {
                    Ok(action) => operations.extend(action.map(|action| self.place(index, action))),
                    Err(why) => self.bad_value(index, why, mistakes),
                }
            }
            sets.push((name, operations));
        }
        if !mistakes.is_empty() {
            return Decisions::new();
        }
        let limits = &self.limits;
        let decided = sets.into_iter().map(|(name, operations)| {
            let outcome = prefix::outcome(&operations, set::order);
            let stuck = prefix::stuck(&outcome);
            let state = |order: &[usize]| set::describe(&operations, order, stuck, &values);
            let decision = self.conclude(&name, &operations, outcome, limits, state);
            (name, operations.len(), decision)
        });
        decided.collect()
    }
}
