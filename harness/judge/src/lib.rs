//! Checks recorded histories from any system for linearizability (`ferret judge`).
//!
//! [`detect`] recognizes the file's format. `jsonl`, `jepsen`, `jepsen_json`, `event_line` or `porcupine` parses it
//! into a [`History`]. [`judge`] partitions the history into objects and checks each. Queues, registers and sets with
//! distinct values use a sweep, lists use a dependency graph, and all other objects use a backtracking search.

mod cell;
mod counter;
mod decide;
mod detect;
mod drain;
mod edn;
mod event_index;
mod event_line;
mod events;
mod finding;
mod history;
mod jepsen;
mod jepsen_json;
mod jsonl;
mod list_append;
mod micro_operations;
mod mistakes;
mod model;
mod multi;
mod mutex;
mod numbers;
mod porcupine;
mod prefix;
mod queue;
mod search;
mod set;
mod suggest;
#[cfg(test)]
mod tests;
mod text;
mod truncate;
mod unordered;
mod values;
mod visited;
mod zones;

use std::sync::atomic::AtomicBool;

use decide::{Checker, Decision};
pub use detect::detect;
use ferret_scenario::text::problem::Problem;
pub use history::{Format, History, Outcome};
use mistakes::Mistakes;
pub use model::ModelKind;
pub use numbers::inexact;
use search::Limits;
use serde_json::Value;

/// The default of [`Options::budget`].
pub const BUDGET: u64 = 5_000_000;

/// Options for checking a history.
#[derive(Clone, Debug)]
pub struct Options {
    /// The model to check against. Defaults to the model declared in the history, or else the simplest model that
    /// supports its operations.
    pub model: Option<ModelKind>,
    /// The value of a register before the first write. Defaults to `null`, or to `""` in Porcupine's key-value
    /// histories.
    pub initial: Option<Value>,
    /// The search budget for each object: the number of attempts to linearize an operation, in addition to 100 free
    /// attempts per operation.
    pub budget: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { model: None, initial: None, budget: BUDGET }
    }
}

/// The result of checking a history. Variants are ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Holds,
    /// There was nothing to check.
    Vacuous,
    /// The user interrupted the check.
    Incomplete,
    /// The check reached no result, usually because the search budget ran out.
    Undecided,
    Violated,
}

impl Verdict {
    pub fn name(self) -> &'static str {
        match self {
            Self::Holds => "holds",
            Self::Vacuous => "vacuous",
            Self::Incomplete => "incomplete",
            Self::Undecided => "undecided",
            Self::Violated => "violated",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Judgement {
    pub model: ModelKind,
    pub verdict: Verdict,
    /// The number of operations checked. Failed operations and reads without a result are not counted.
    pub checked: usize,
    /// The number of operations with an unknown outcome.
    pub unknown: usize,
    /// The number of reads that returned nil and were ignored, as in Knossos.
    pub nil_reads: usize,
    /// The number of independently checked objects.
    pub objects: usize,
    /// The keys of the objects that violate the model. An object without a key is listed under the model's name.
    pub violated: Vec<String>,
    /// The keys of the objects for which the check reached no result.
    pub undecided: Vec<String>,
    /// Why the history did not pass, for the first object with the worst verdict.
    pub explanation: Option<String>,
    /// Indices of the operations that cannot be linearized.
    pub offending: Vec<usize>,
    /// Indices of the operations that demonstrate the violation, including `offending`, in time order.
    pub witness: Vec<usize>,
}

/// Parses the history in `text`, which was read from `path`.
///
/// # Errors
/// Returns the parse errors in file order.
pub fn read(path: &str, text: &str, format: Format) -> Result<History, Vec<Problem>> {
    let mut mistakes = Mistakes::default();
    let history = match format {
        Format::Jsonl => jsonl::read(text, &mut mistakes),
        Format::JepsenEdn => jepsen::read(text, Format::JepsenEdn, &mut mistakes),
        Format::JepsenJson => jepsen_json::read(text, &mut mistakes),
        Format::JepsenText => event_line::read(text, &mut mistakes),
        Format::Porcupine => porcupine::read(text, &mut mistakes),
    };
    if mistakes.is_empty() { Ok(history) } else { Err(mistakes.into_problems(path, text)) }
}

/// Checks a history that was parsed from `text` at `path`. Setting `stop` interrupts the check.
///
/// # Errors
/// Fails if the model does not support an operation or its value. Also fails if lines declare different kinds and
/// `options` names no model.
pub fn judge(
    path: &str,
    text: &str,
    history: &History,
    options: &Options,
    stop: &AtomicBool,
) -> Result<Judgement, Vec<Problem>> {
    let model = history.model(options.model);
    let default_initial = model.initial(history.format);
    let initial = options.initial.as_ref().unwrap_or(&default_initial);
    let nil_is_unknown = history.format.nil_is_unknown() && options.initial != Some(Value::Null);
    let limits = Limits { budget: options.budget, stop };
    let mut mistakes = Mistakes::default();
    for (kind, at) in history.other_kinds.iter().filter(|_| options.model.is_none()) {
        if mistakes.is_full() {
            break;
        }
        let message = format!("this is a {}, the lines before are about a {}", kind.name(), model.name());
        let help = "a history has one kind: split the file, or name the model with --model";
        mistakes.add(at.clone(), message, "another kind", help);
    }
    // Reject overlapping operations of one process. The parsers of the other formats already do so. Queues are exempt,
    // because publishers do not wait for confirms and the queue model ignores processes.
    if history.format == Format::Jsonl && !model.is_queue() {
        for (index, other) in history.overlaps() {
            if mistakes.is_full() {
                break;
            }
            let operation = &history.operations[index];
            let process = &history.processes[operation.process as usize];
            let line = history.lines(other);
            let when = history.when(other);
            let message = format!("process {process} is still busy with the operation it began at {line} ({when})");
            let help = "a process runs one operation at a time: use a separate process for each concurrent operation";
            mistakes.add(operation.span.clone(), message, "begun too early", help);
        }
    }
    if !mistakes.is_empty() {
        return Err(mistakes.into_problems(path, text));
    }
    let checker = Checker { history, text, model, initial, nil_is_unknown, limits };
    let decisions = checker.decide(&mut mistakes);
    if !mistakes.is_empty() {
        return Err(mistakes.into_problems(path, text));
    }
    let unknown = history.operations.iter().filter(|operation| operation.outcome == Outcome::Unknown).count();
    let mut judgement = Judgement {
        model,
        verdict: Verdict::Holds,
        checked: decisions.iter().map(|(_, checked, _)| checked).sum(),
        unknown,
        objects: decisions.len(),
        nil_reads: checker.nil_reads(),
        violated: Vec::new(),
        undecided: Vec::new(),
        explanation: None,
        offending: Vec::new(),
        witness: Vec::new(),
    };
    if judgement.checked == 0 {
        judgement.verdict = Verdict::Vacuous;
    } else if !checker.has_observations() {
        judgement.raise(Verdict::Vacuous, "no operation returned a result that could be checked".to_owned());
    }
    for (name, _, decision) in decisions {
        let name = if name.is_empty() { model.name().to_owned() } else { name };
        match decision {
            Decision::Holds => {}
            Decision::Stopped => {
                judgement.raise(Verdict::Incomplete, "the check was interrupted".to_owned());
            }
            Decision::Undecided(why) => {
                judgement.undecided.push(name);
                judgement.raise(Verdict::Undecided, why);
            }
            Decision::Violated(finding) => {
                judgement.violated.push(name);
                if judgement.raise(Verdict::Violated, finding.sentence) {
                    judgement.offending = finding.offending;
                    judgement.witness = finding.witness;
                    judgement.witness.sort_by_key(|&index| (history.operations[index].start, index));
                    judgement.witness.dedup();
                }
            }
        }
    }
    if judgement.verdict == Verdict::Violated
        && let Some(option) = suggest::passing_option(&checker, &judgement.offending)
        && let Some(explanation) = &mut judgement.explanation
    {
        *explanation += &format!("; with {option} the history holds");
    }
    Ok(judgement)
}

impl Judgement {
    /// Replaces the verdict and the explanation if `verdict` is worse. Returns whether it was worse.
    fn raise(&mut self, verdict: Verdict, why: String) -> bool {
        let worse = verdict > self.verdict;
        if worse {
            self.verdict = verdict;
            self.explanation = Some(why);
        }
        worse
    }
}
