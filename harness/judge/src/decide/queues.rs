//! Checks histories of FIFO queues and unordered queues.

use super::{Checker, Decision, Decisions, ObjectCheck};
use crate::{
    history::Outcome,
    mistakes::Mistakes,
    model::{ModelKind, Verb},
    queue::{self, Action, Queue, SweepResult},
    search::{Limits, TimedAction},
    unordered::{self, Bag},
    values::Values,
};

impl Checker<'_> {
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
                        self.report_bad_value(
                            index,
                            "null is reserved for a dequeue from an empty queue: enqueue another value",
                            mistakes,
                        );
                    }
                    Verb::Enqueue => {
                        let value = values.intern(&operation.value);
                        operations.push(self.timed_action(index, Action::Enqueue(value)));
                    }
                    Verb::Dequeue if known => {
                        let value = (!operation.value.is_null()).then(|| values.intern(&operation.value));
                        operations.push(self.timed_action(index, Action::Dequeue(value)));
                    }
                    Verb::Dequeue => operations.push(self.timed_action(index, Action::UnknownDequeue)),
                    _ => match queue::drained(operation) {
                        Ok(drained) => {
                            let taken = drained.iter().map(|value| Some(values.intern(value)));
                            let steps = taken.chain([None]).map(Action::Dequeue);
                            operations.extend(steps.map(|step| self.timed_action(index, step)));
                        }
                        Err(why) => self.report_bad_value(index, why, mistakes),
                    },
                }
            }
            parts.push(match self.model {
                ModelKind::UnorderedQueue => self.unordered(name, checked, operations),
                _ => self.queue(name, checked, operations),
            });
        }
        if mistakes.is_empty() { self.decide_in_rounds(parts) } else { Decisions::new() }
    }

    fn unordered(&self, name: String, checked: usize, operations: Vec<TimedAction<Action>>) -> ObjectCheck<'_> {
        let partitions = unordered::partition_by_value(operations);
        let object_name = name.clone();
        let decide = move |limits: &Limits<'_>| {
            let each = partitions.iter().map(|operations| self.search(&object_name, operations, Bag::default, limits));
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
        ObjectCheck { name, checked, decide: Box::new(decide) }
    }

    fn queue(&self, name: String, checked: usize, mut operations: Vec<TimedAction<Action>>) -> ObjectCheck<'_> {
        let swept = match queue::sweep(&operations) {
            SweepResult::Linearizable => Some(None),
            SweepResult::Violated { pattern, sources } => Some(Some(self.explainer(&name).pattern(&pattern, &sources))),
            SweepResult::Undecided => None,
        };
        queue::remove_unobserved(&mut operations);
        let object_name = name.clone();
        let decide = move |limits: &Limits<'_>| match &swept {
            Some(None) => Decision::Holds,
            Some(Some(finding)) => Decision::Violated(finding.clone()),
            None => self.search(&object_name, &operations, Queue::default, limits),
        };
        ObjectCheck { name, checked, decide: Box::new(decide) }
    }
}
