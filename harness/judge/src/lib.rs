//! Linearizability of recorded histories from anywhere: `ferret judge`.
//!
//! The way of a file: [`detect`] recognizes its format, and `jsonl`, `jepsen`, `jepsen_json`, `event_line` or
//! `porcupine` make a [`History`] of it; [`judge`] partitions it into objects and decides each: by a sweep where values
//! are distinct (queues, registers, sets), by a graph (lists), or else by a search.

mod agenda;
mod cell;
mod counter;
mod decide;
mod detect;
mod drain;
mod edn;
mod event_line;
mod events;
mod explained;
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
mod seen;
mod set;
mod shortened;
mod tell;
#[cfg(test)]
mod tests;
mod text;
mod unordered;
mod values;
mod zones;

use std::sync::atomic::AtomicBool;

use decide::{Decision, Judging};
pub use detect::detect;
pub use edn::{Reader as EdnReader, Wrong as EdnWrong};
use ferret_text::problem::Problem;
pub use history::{Format, History, Operation, Outcome};
use mistakes::Mistakes;
pub use model::{ModelKind, Verb};
pub use numbers::inexact;
use search::Limits;
use serde_json::Value;

/// The default of [`Options::budget`].
pub const BUDGET: u64 = 5_000_000;

/// How to judge.
#[derive(Clone, Debug)]
pub struct Options {
    /// What to compare with; `None`: what the history says, or else the simplest model that has its operations.
    pub model: Option<ModelKind>,
    /// What registers hold before the first write; `None`: nothing (`null`), or `""` in Porcupine's maps.
    pub initial: Option<Value>,
    /// Per object: attempts to place an operation, beyond a hundred per operation.
    pub budget: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { model: None, initial: None, budget: BUDGET }
    }
}

/// What is known about a history. The worst comes last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Holds,
    /// There was nothing to check.
    Vacuous,
    /// The user stopped it.
    Incomplete,
    /// A budget was spent.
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
    /// How many operations were checked: all but the failed ones, and those that tell nothing.
    pub checked: usize,
    /// How many operations of the history are of unknown outcome.
    pub unknown: usize,
    /// How many reads returned nothing, which was taken to say nothing, as Knossos does.
    pub nil_reads: usize,
    /// How many objects were judged apart.
    pub objects: usize,
    /// The keys of objects that are not what the model says; one that has no key is called by the model.
    pub violated: Vec<String>,
    /// The keys of objects whose budget was spent.
    pub undecided: Vec<String>,
    /// Why it does not hold, of the first object that is to blame.
    pub explanation: Option<String>,
    /// Indices of the operations that have no place.
    pub offending: Vec<usize>,
    /// Indices of the operations that show it, among them the offending ones, in the order of time.
    pub witness: Vec<usize>,
}

/// Reads the history in `text`, which came from `path`.
///
/// # Errors
/// What is wrong with it, in the order of the file.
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

/// Judges a history that was read from `text` at `path`. `stop` makes it come to its end early.
///
/// # Errors
/// Operations that the model does not have, or not with such values; lines of another kind, if no model was asked for.
pub fn judge(
    path: &str,
    text: &str,
    history: &History,
    options: &Options,
    stop: &AtomicBool,
) -> Result<Judgement, Vec<Problem>> {
    let model = history.model(options.model);
    let nothing = model.initial(history.format);
    let initial = options.initial.as_ref().unwrap_or(&nothing);
    let nil_is_unknown = history.format.nil_is_unknown() && options.initial != Some(Value::Null);
    let limits = Limits { budget: options.budget, stop };
    let mut mistakes = Mistakes::default();
    for (kind, at) in history.other_kinds.iter().filter(|_| options.model.is_none()) {
        if mistakes.are_enough() {
            break;
        }
        let message = format!("this is a {}, the lines before are about a {}", kind.name(), model.name());
        let help = "a history has one kind: split the file, or name the model with --model";
        mistakes.add(at.clone(), message, "another kind", help);
    }
    // The events of other formats are read so. Publishers do not wait for confirms, and a queue asks nobody who he is.
    if history.format == Format::Jsonl && !model.is_queue() {
        for (index, other) in history.overlaps() {
            if mistakes.are_enough() {
                break;
            }
            let operation = &history.operations[index];
            let process = &history.processes[operation.process as usize];
            let (line, when) = (history.lines(other), history.when(other));
            let message = format!("process {process} is still busy with what it began at {line} ({when})");
            let help = "a process does one thing at a time: give whatever is done meanwhile a process of its own";
            mistakes.add(operation.span.clone(), message, "begun too early", help);
        }
    }
    if !mistakes.is_empty() {
        return Err(mistakes.into_problems(path, text));
    }
    let judging = Judging { history, text, model, initial, nil_is_unknown, limits };
    let decisions = judging.decide(&mut mistakes);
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
        nil_reads: judging.nil_reads(),
        violated: Vec::new(),
        undecided: Vec::new(),
        explanation: None,
        offending: Vec::new(),
        witness: Vec::new(),
    };
    if judgement.checked == 0 {
        judgement.verdict = Verdict::Vacuous;
    } else if !judging.anything_came_back() {
        judgement.raise(Verdict::Vacuous, "nothing came back that could contradict what went in".to_owned());
    }
    for (name, _, decision) in decisions {
        let name = if name.is_empty() { model.name().to_owned() } else { name };
        match decision {
            Decision::Holds => {}
            Decision::Stopped => {
                judgement.raise(Verdict::Incomplete, "it was stopped before its end".to_owned());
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
        && let Some(option) = explained::by_option(&judging, &judgement.offending)
        && let Some(explanation) = &mut judgement.explanation
    {
        *explanation += &format!("; with {option} the history holds");
    }
    Ok(judgement)
}

impl Judgement {
    /// Takes over a worse verdict; whether it was worse.
    fn raise(&mut self, verdict: Verdict, why: String) -> bool {
        let worse = verdict > self.verdict;
        if worse {
            self.verdict = verdict;
            self.explanation = Some(why);
        }
        worse
    }
}
