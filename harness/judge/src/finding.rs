//! Explains why a history is not linearizable, and selects the operations that demonstrate it.

use ferret_check::fifo::Pattern;

use super::{history::History, model::ModelKind};

/// The number of operations shown before the operation that cannot be linearized.
const SHOWN_BEFORE: usize = 8;

/// Why an object's part of the history has no linearization.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Finding {
    pub sentence: String,
    /// Indices of the operations that cannot be linearized.
    pub offending: Vec<usize>,
    /// Indices of the operations that demonstrate the violation, including `offending`.
    pub witness: Vec<usize>,
}

pub(super) struct Explainer<'a> {
    pub history: &'a History,
    pub model: ModelKind,
    /// The object's key. Empty if the history has only one object.
    pub object: &'a str,
}

impl Explainer<'_> {
    /// Formats an operation with its process, time range and line numbers.
    pub fn operation(&self, index: usize) -> String {
        let process = &self.history.processes[self.history.operations[index].process as usize];
        let what = self.history.describe(index);
        let when = self.history.when(index);
        let line = self.history.lines(index);
        format!("`{what}` by process {process} ({when}, {line})")
    }

    fn object_suffix(&self) -> String {
        if self.object.is_empty() { String::new() } else { format!(" on {}", self.object) }
    }

    /// Builds the finding for a search that linearized `order` but could not linearize `stuck`. `state` describes the
    /// object after `order`.
    pub fn stuck(&self, stuck: usize, order: &[usize], state: &str) -> Finding {
        let what = self.operation(stuck);
        let model = self.model.name();
        let sentence = match order.len() {
            0 => {
                format!("{what} cannot be linearized{}: a new {model} cannot return this result", self.object_suffix())
            }
            count => {
                let before = if count == 1 { "one operation".to_owned() } else { format!("{count} operations") };
                let article = if model.starts_with('u') { "an" } else { "a" };
                format!(
                    "{what} cannot be linearized{}: the operations that ended before it fit {article} {model} \
                     ({before}; after them, in one order, {state}), but no order of them allows this operation next",
                    self.object_suffix()
                )
            }
        };
        let mut witness = order[order.len().saturating_sub(SHOWN_BEFORE)..].to_vec();
        witness.push(stuck);
        Finding { sentence, offending: vec![stuck], witness }
    }

    /// Builds the finding for operation `seen`, which observed a value that cannot have been written yet. Used when the
    /// search ran out of budget.
    pub fn unwritten(&self, seen: usize) -> Finding {
        let sentence =
            format!("{} saw a value that had not been written{}", self.operation(seen), self.object_suffix());
        Finding { sentence, offending: vec![seen], witness: vec![seen] }
    }

    pub fn undecided(&self, count: usize, unknown: usize, budget: u64, stuck: Option<usize>) -> String {
        let stuck = stuck.map(|stuck| format!("; it got as far as {}", self.operation(stuck))).unwrap_or_default();
        format!(
            "the search{} exhausted its budget of {budget} extra steps: {unknown} of {count} operations are of \
             unknown outcome{stuck}; a larger --budget may decide it",
            self.object_suffix()
        )
    }

    /// Builds the finding for a violation found by the FIFO sweep. `sources` maps the indices in `pattern` to
    /// operations of the history.
    pub fn pattern(&self, pattern: &Pattern, sources: &[u32]) -> Finding {
        let source = |index: usize| sources[index] as usize;
        let describe = |index: usize| self.operation(source(index));
        let (sentence, offending, witness) = match *pattern {
            Pattern::AddedTwice { first, second } | Pattern::RemovedTwice { first, second } => (
                format!("{} dequeued a value that {} had already dequeued", describe(second), describe(first)),
                vec![second],
                vec![first, second],
            ),
            Pattern::NeverAdded { remove } => {
                (format!("{} dequeued a value that was never enqueued", describe(remove)), vec![remove], vec![remove])
            }
            Pattern::RemovedBeforeAdded { add, remove } => (
                format!(
                    "{} dequeued a value that was not yet enqueued: {} came later",
                    describe(remove),
                    describe(add)
                ),
                vec![remove],
                vec![remove, add],
            ),
            Pattern::Overtaken { earlier_add, earlier_remove: Some(remove), later_add, later_remove }
                if source(remove) == source(later_remove) =>
            {
                let drain = describe(remove);
                let earlier = describe(earlier_add);
                let later = describe(later_add);
                (
                    format!("{drain} dequeued the value of {later} before the value of the earlier {earlier}"),
                    vec![remove],
                    vec![earlier_add, later_add, remove],
                )
            }
            Pattern::Overtaken { earlier_add, earlier_remove, later_add, later_remove } => {
                // An assumed dequeue has the same source as its enqueue. Omit it, because it is not in the history.
                let earlier_remove = earlier_remove.filter(|&remove| source(remove) != source(earlier_add));
                let then = match earlier_remove {
                    Some(remove) => format!("whose value was not dequeued until {}", describe(remove)),
                    None => "whose value was still queued".to_owned(),
                };
                (
                    format!(
                        "{} overtook {}, {then}: the dequeued value was enqueued later, by {}",
                        describe(later_remove),
                        describe(earlier_add),
                        describe(later_add)
                    ),
                    vec![later_remove],
                    [earlier_add, later_add, later_remove].into_iter().chain(earlier_remove).collect(),
                )
            }
            Pattern::NotEmpty { empty, ref chain } => {
                let held: Vec<String> = chain.iter().take(4).map(|&add| describe(add)).collect();
                let more = if chain.len() > held.len() { ", …" } else { "" };
                (
                    format!(
                        "{} found nothing{}, but the queue was never empty in that time: it held the value of {}{more}",
                        describe(empty),
                        self.object_suffix(),
                        held.join(", then of ")
                    ),
                    vec![empty],
                    chain.iter().copied().chain([empty]).collect(),
                )
            }
        };
        let all = |indices: Vec<usize>| indices.into_iter().map(source).collect();
        Finding { sentence, offending: all(offending), witness: all(witness) }
    }
}
