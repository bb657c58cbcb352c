//! Checks registers and the keys of key-value stores, each with the cheapest algorithm that applies.

use super::{Decision, Decisions, Judging, Part};
use crate::{
    cell,
    cell::{Action, Cell},
    mistakes::Mistakes,
    prefix,
    search::{Limits, Placed},
    text::{Seen, Text},
    values::Values,
    zones,
    zones::Swept,
};

impl Judging<'_> {
    pub(super) fn cells(&self, mistakes: &mut Mistakes) -> Decisions {
        let mut values = Values::default();
        let initial = values.number(self.initial);
        let mut cells = Vec::new();
        for (name, indices) in self.by_key() {
            let mut operations = Vec::with_capacity(indices.len());
            for index in indices.into_iter().filter(|&index| !self.read_nothing(self.operation(index))) {
                match cell::action(self.operation(index), initial, &mut values) {
                    Ok(action) => operations.extend(action.map(|action| self.place(index, action))),
                    Err(why) => self.bad_value(index, why, mistakes),
                }
            }
            cells.push((name, operations));
        }
        if !mistakes.is_empty() {
            return Decisions::new();
        }
        self.in_rounds(cells.into_iter().map(|(name, cell)| self.cell(name, cell, initial, &values)).collect())
    }

    /// Prepares the check of one register or key.
    pub(super) fn cell<'p>(
        &'p self,
        name: String,
        mut operations: Vec<Placed<Action>>,
        initial: u32,
        values: &'p Values,
    ) -> Part<'p> {
        let checked = operations.len();
        cell::leave_out_unseen(&mut operations);
        let called = name.clone();
        if operations.iter().any(|operation| matches!(operation.action, Action::Append(_))) {
            let seen = Seen::new(initial, operations.iter().map(|operation| operation.action), values);
            let decide =
                move |limits: &Limits<'_>| self.search(&called, &operations, || Text::new(initial, &seen), limits);
            return Part { name, checked, decide: Box::new(decide) };
        }
        let decide = move |limits: &Limits<'_>| {
            let object = || Cell { value: initial, values };
            if let Some(decision) = self.zones(&called, &operations, initial, values, limits) {
                return decision;
            }
            let decision = self.search(&called, &operations, object, limits);
            if !matches!(decision, Decision::Undecided(_)) {
                return decision;
            }
            if let Some(strange) = cell::from_nowhere(&operations, initial) {
                return Decision::Violated(self.teller(&called).unwritten(strange.source as usize));
            }
            // Retry without the failed compare-and-sets. If this subset is not linearizable, neither is the full
            // history.
            let refused =
                |operation: &Placed<Action>| matches!(operation.action, Action::Cas { done: Some(false), .. });
            let part: Vec<Placed<Action>> = operations.iter().filter(|one| !refused(one)).cloned().collect();
            match self.zones(&called, &part, initial, values, limits) {
                Some(violated @ Decision::Violated(_)) => violated,
                _ => decision,
            }
        };
        Part { name, checked, decide: Box::new(decide) }
    }

    /// Checks a register with the zone algorithm. Returns `None` if that algorithm does not apply to the operations.
    fn zones(
        &self,
        name: &str,
        operations: &[Placed<Action>],
        initial: u32,
        values: &Values,
        limits: &Limits<'_>,
    ) -> Option<Decision> {
        let order = |part: &[Placed<Action>]| match zones::sweep(part, initial) {
            Swept::Order(order) => Some(order),
            Swept::Refuted | Swept::OutOfReach => None,
        };
        match zones::sweep(operations, initial) {
            Swept::OutOfReach => return None,
            Swept::Order(_) => return Some(Decision::Holds),
            Swept::Refuted => {}
        }
        let outcome = prefix::outcome(operations, order);
        Some(self.conclude(name, operations, outcome, limits, |order| {
            Cell::after(order.iter().map(|&index| operations[index].action), initial, values)
        }))
    }
}
