//! Checks histories of locks, counters and sets.

use super::{Checker, Decisions, ObjectCheck};
use crate::{
    counter::{self, Counter},
    history::Operation,
    mistakes::Mistakes,
    model::{ModelKind, Verb},
    mutex::{self, Mutex},
    prefix,
    search::{Limits, TimedAction},
    set,
    values::Values,
};

impl Checker<'_> {
    pub(super) fn mutexes(&self) -> Decisions {
        let is_owned = self.model == ModelKind::Mutex;
        let part = |(name, indices): (String, Vec<usize>)| {
            let action = |index: usize| {
                let Operation { verb, process, .. } = self.operation(index);
                // The holder of an unowned lock is irrelevant, so all operations are attributed to one process.
                let process = if is_owned { *process } else { mutex::ANY_PROCESS };
                if *verb == Verb::Acquire { mutex::Action::Acquire(process) } else { mutex::Action::Release(process) }
            };
            let operations: Vec<_> = indices.into_iter().map(|index| self.timed_action(index, action(index))).collect();
            let object_name = name.clone();
            let checked = operations.len();
            let free = || Mutex { holder: None, names: &self.history.processes };
            let decide = move |limits: &Limits<'_>| self.search(&object_name, &operations, free, limits);
            ObjectCheck { name, checked, decide: Box::new(decide) }
        };
        self.decide_in_rounds(self.by_key().into_iter().map(part).collect())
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
            for index in indices.into_iter().filter(|&index| !self.is_ignored_nil_read(self.operation(index))) {
                match counter::action(self.operation(index)) {
                    Ok(action) => operations.extend(action.map(|action| self.timed_action(index, action))),
                    Err(why) => self.report_bad_value(index, why, mistakes),
                }
            }
            let object_name = name.clone();
            let checked = operations.len();
            let counter = move || Counter { sum: initial.into() };
            let decide = move |limits: &Limits<'_>| self.search(&object_name, &operations, counter, limits);
            parts.push(ObjectCheck { name, checked, decide: Box::new(decide) });
        }
        if mistakes.is_empty() { self.decide_in_rounds(parts) } else { Decisions::new() }
    }

    pub(super) fn sets(&self, mistakes: &mut Mistakes) -> Decisions {
        let mut values = Values::default();
        let mut sets = Vec::new();
        for (name, indices) in self.by_key() {
            let mut operations: Vec<TimedAction<set::Action>> = Vec::with_capacity(indices.len());
            for index in indices.into_iter().filter(|&index| !self.is_ignored_nil_read(self.operation(index))) {
                match set::action(self.operation(index), &mut values) {
                    Ok(action) => operations.extend(action.map(|action| self.timed_action(index, action))),
                    Err(why) => self.report_bad_value(index, why, mistakes),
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
