//! Checks histories of FIFO queues and unordered queues.

use super::{Decision, Decisions, Judging, Part};
use crate::{
    history::Outcome,
    mistakes::Mistakes,
    model::{ModelKind, Verb},
    queue,
    queue::{Action, Queue, Swept},
    search::{Limits, Placed},
    unordered,
    unordered::Bag,
    values::Values,
};

impl Judging<'_> {
    pub(super) fn queues(&self, mistakes: &mut Mistakes) -> Decisions {
        let mut values = Values::default();
        let mut parts = Vec::new();
        for (name, indices) in self.by_key() {
            let checked = indices.len();
            let mut operations = Vec::with_capacity(checked);
            for index in indices {
                let operation = self.operation(index);
                let known = operation.outcome == Outcome::Ok;
                match operation.verb {
                    Verb::Enqueue if operation.value.is_null() => {
                        self.bad_value(
                            index,
                            "null is reserved for a dequeue from an empty queue: enqueue another value",
                            mistakes,
                        );
                    }
                    Verb::Enqueue => {
                        let value = values.number(&operation.value);
                        operations.push(self.place(index, Action::Enqueue(value)));
                    }
                    Verb::Dequeue if known => {
                        let value = (!operation.value.is_null()).then(|| values.number(&operation.value));
                        operations.push(self.place(index, Action::Dequeue(value)));
                    }
                    Verb::Dequeue => operations.push(self.place(index, Action::Blind)),
                    _ => match queue::drained(operation) {
                        Ok(drained) => {
                            let taken = drained.iter().map(|value| Some(values.number(value)));
                            let steps = taken.chain([None]).map(Action::Dequeue);
                            operations.extend(steps.map(|step| self.place(index, step)));
                        }
                        Err(why) => self.bad_value(index, why, mistakes),
                    },
                }
            }
            parts.push(match self.model {
                ModelKind::UnorderedQueue => self.unordered(name, checked, operations),
                _ => self.queue(name, checked, operations),
            });
        }
        if mistakes.is_empty() { self.in_rounds(parts) } else { Decisions::new() }
    }

    fn unordered(&self, name: String, checked: usize, operations: Vec<Placed<Action>>) -> Part<'_> {
        let apart = unordered::apart(operations);
        let called = name.clone();
        let decide = move |limits: &Limits<'_>| {
            let each = apart.iter().map(|operations| self.search(&called, operations, Bag::default, limits));
            let mut worst = Decision::Holds;
            for decision in each {
                match decision {
                    Decision::Holds => {}
                    Decision::Undecided(_) => worst = decision,
                    Decision::Violated(_) | Decision::Stopped => return decision,
                }
            }
            worst
        };
        Part { name, checked, decide: Box::new(decide) }
    }

    fn queue(&self, name: String, checked: usize, mut operations: Vec<Placed<Action>>) -> Part<'_> {
        let swept = match queue::sweep(&operations) {
            Swept::Linearizable => Some(None),
            Swept::Violated { pattern, sources } => Some(Some(self.teller(&name).pattern(&pattern, &sources))),
            Swept::Undecided => None,
        };
        queue::leave_out_unseen(&mut operations);
        let called = name.clone();
        let decide = move |limits: &Limits<'_>| match &swept {
            Some(None) => Decision::Holds,
            Some(Some(finding)) => Decision::Violated(finding.clone()),
            None => self.search(&called, &operations, Queue::default, limits),
        };
        Part { name, checked, decide: Box::new(decide) }
    }
}
