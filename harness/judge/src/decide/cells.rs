//! Checks registers and the keys of key-value stores, each with the cheapest algorithm that applies.

use super::{Checker, Decision, Decisions, ObjectCheck};
use crate::{
    cell::{self, Action, Cell},
    mistakes::Mistakes,
    prefix,
    search::{Limits, TimedAction},
    text::{ObservedTexts, Text},
    values::Values,
    zones::{self, SweepResult},
};

impl Checker<'_> {
    pub(super) fn cells(&self, mistakes: &mut Mistakes) -> Decisions {
        let mut values = Values::default();
        let initial = values.intern(self.initial);
        let mut cells = Vec::new();
        for (name, indices) in self.by_key() {
            let mut operations = Vec::with_capacity(indices.len());
            for index in indices.into_iter().filter(|&index| !self.is_ignored_nil_read(self.operation(index))) {
                match cell::action(self.operation(index), initial, &mut values) {
                    Ok(action) => operations.extend(action.map(|action| self.timed_action(index, action))),
                    Err(why) => self.report_bad_value(index, why, mistakes),
                }
            }
            cells.push((name, operations));
        }
        if !mistakes.is_empty() {
            return Decisions::new();
        }
        self.decide_in_rounds(cells.into_iter().map(|(name, cell)| self.cell(name, cell, initial, &values)).collect())
    }

    /// Prepares the check of one register or key.
    pub(super) fn cell<'p>(
        &'p self,
        name: String,
        mut operations: Vec<TimedAction<Action>>,
        initial: u32,
        values: &'p Values,
    ) -> ObjectCheck<'p> {
        let checked = operations.len();
        cell::remove_unobserved(&mut operations);
        let object_name = name.clone();
        if operations.iter().any(|operation| matches!(operation.action, Action::Append(_))) {
            let seen = ObservedTexts::new(initial, operations.iter().map(|operation| operation.action), values);
            let decide =
                move |limits: &Limits<'_>| self.search(&object_name, &operations, || Text::new(initial, &seen), limits);
            return ObjectCheck { name, checked, decide: Box::new(decide) };
        }
        let decide = move |limits: &Limits<'_>| {
            let object = || Cell { value: initial, values };
            if let Some(decision) = self.zones(&object_name, &operations, initial, values, limits) {
                return decision;
            }
            let decision = self.search(&object_name, &operations, object, limits);
            if !matches!(decision, Decision::Undecided(_)) {
                return decision;
            }
            if let Some(impossible) = cell::find_unwritten_read(&operations, initial) {
                return Decision::Violated(self.explainer(&object_name).unwritten(impossible.source as usize));
            }
            // Retry without the failed compare-and-sets. If this subset is not linearizable, neither is the full
            // history.
            let refused =
                |operation: &TimedAction<Action>| matches!(operation.action, Action::Cas { done: Some(false), .. });
            let part: Vec<TimedAction<Action>> = operations.iter().filter(|one| !refused(one)).cloned().collect();
            match self.zones(&object_name, &part, initial, values, limits) {
                Some(violated @ Decision::Violated(_)) => violated,
                _ => decision,
            }
        };
        ObjectCheck { name, checked, decide: Box::new(decide) }
    }

    /// Checks a register with the zone algorithm. Returns `None` if that algorithm does not apply to the operations.
    fn zones(
        &self,
        name: &str,
        operations: &[TimedAction<Action>],
        initial: u32,
        values: &Values,
        limits: &Limits<'_>,
    ) -> Option<Decision> {
        let order = |part: &[TimedAction<Action>]| match zones::sweep(part, initial) {
            SweepResult::Order(order) => Some(order),
            SweepResult::Violated | SweepResult::NotApplicable => None,
        };
        match zones::sweep(operations, initial) {
            SweepResult::NotApplicable => return None,
            SweepResult::Order(_) => return Some(Decision::Holds),
            SweepResult::Violated => {}
        }
        let outcome = prefix::outcome(operations, order);
        Some(self.conclude(name, operations, outcome, limits, |order| {
            Cell::describe_after(order.iter().map(|&index| operations[index].action), initial, values)
        }))
    }
}
