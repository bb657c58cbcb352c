//! Pairs invocation and completion events into operations.
//!
//! The index of an event serves as its time, because these histories record only the order of events. A process runs
//! one operation at a time, so a completion matches the last invocation of its process. An operation that never
//! completes has an unknown outcome.

use std::{collections::BTreeMap, ops::Range};

use serde_json::Value;

use super::{
    history::{Format, History, Names, Operation, Outcome, value_to_name},
    micro_operations::{is_transaction, mark_transactions},
    mistakes::Mistakes,
    model::Verb,
};

/// An invocation or completion, parsed from one line or map of a history.
pub(super) struct Event {
    pub process: String,
    pub kind: Kind,
    pub verb: Verb,
    pub value: Value,
    pub key: Option<Value>,
    /// Whether this `:fail` is a compare-and-set that observed a different value, as opposed to an operation that did
    /// not run.
    pub refused: bool,
    pub span: Range<usize>,
    pub line: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Invoke,
    Ok,
    Fail,
    Info,
}

impl Kind {
    pub const NAMES: [&'static str; 4] = ["invoke", "ok", "fail", "info"];

    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "invoke" => Some(Self::Invoke),
            "ok" => Some(Self::Ok),
            "fail" => Some(Self::Fail),
            "info" => Some(Self::Info),
            _ => None,
        }
    }
}

#[derive(Default)]
pub(super) struct Events {
    operations: Vec<Operation>,
    processes: Names,
    keys: Names,
    /// The index of the operation in progress, for each process.
    pending: BTreeMap<u32, usize>,
    count: u64,
    /// Detects keyed values: every invocation's value must fit `[key value]`, and at least one must do so
    /// unambiguously.
    pairs: KeyedValueDetector,
    /// The number of lines and events skipped because they are not client events.
    pub skipped: usize,
}

#[derive(Default)]
struct KeyedValueDetector {
    ruled_out: bool,
    confirmed: bool,
}

impl Events {
    pub fn add(&mut self, event: Event, mistakes: &mut Mistakes) {
        let Event { process, kind, verb, value, key, refused, span, line } = event;
        let process_name = process;
        let process = self.processes.intern(&process_name);
        let at = self.count;
        self.count += 1;
        if kind == Kind::Invoke {
            self.pairs.observe(verb, &value);
            let key = key.map(|key| self.keys.intern(&value_to_name(&key)));
            if let Some(&other) = self.pending.get(&process) {
                let line = self.operations[other].lines.0;
                let message =
                    format!("process {process_name} is still busy with the operation it invoked at line {line}");
                let help = "a process runs one operation at a time; after an :info it may continue under a new number";
                mistakes.add(span, message, "invoked too early", help);
                return;
            }
            self.pending.insert(process, self.operations.len());
            self.operations.push(Operation {
                process,
                key,
                verb,
                value,
                refused: false,
                start: at,
                end: None,
                outcome: Outcome::Unknown,
                span,
                lines: (line, line),
            });
            return;
        }
        let Some(index) = self.pending.remove(&process) else {
            let message = format!("process {process_name} completes an operation that it has not invoked");
            mistakes.add(span, message, "no matching invocation", "is the beginning of the history missing?");
            return;
        };
        let operation = &mut self.operations[index];
        if operation.verb != verb {
            let message =
                format!("process {process_name} completes {}, but invoked {}", verb.name(), operation.verb.name());
            mistakes.add(span, message, "another operation", "");
            return;
        }
        operation.lines.1 = line;
        operation.outcome = match kind {
            Kind::Fail if refused => {
                operation.refused = true;
                Outcome::Ok
            }
            Kind::Fail => Outcome::Failed,
            Kind::Info | Kind::Invoke => return,
            Kind::Ok => {
                if !value.is_null() {
                    operation.value = value;
                }
                operation.span = span;
                Outcome::Ok
            }
        };
        operation.end = Some(at);
    }

    pub fn finish(mut self, format: Format) -> History {
        if self.pairs.confirmed && !self.pairs.ruled_out {
            for operation in &mut self.operations {
                let Value::Array(pair) = &mut operation.value else { continue };
                let value = if pair.len() == 3 { pair.split_off(1).into() } else { pair.pop().unwrap_or_default() };
                operation.key = pair.pop().map(|key| self.keys.intern(&value_to_name(&key)));
                operation.value = value;
            }
        }
        mark_transactions(&mut self.operations);
        History {
            format,
            operations: self.operations,
            processes: self.processes.names,
            keys: self.keys.names,
            model: None,
            other_kinds: Vec::new(),
            skipped: self.skipped,
        }
    }
}

impl KeyedValueDetector {
    /// Records whether an invocation's value has the `[key value]` form of `jepsen.independent`. The value of a
    /// compare-and-set is already a pair, so its keyed form is `[key [from to]]` or `[key from to]`.
    fn observe(&mut self, verb: Verb, value: &Value) {
        match (verb, value.as_array().map(Vec::as_slice)) {
            (Verb::Cas, Some([_, Value::Array(inner)])) if inner.len() == 2 => self.confirmed = true,
            (Verb::Cas, Some([_, _, _])) => {}
            (Verb::Cas, _) => self.ruled_out = true,
            _ if is_transaction(value) => self.ruled_out = true,
            (_, Some([_, inner])) if inner.is_null() || is_transaction(inner) => self.confirmed = true,
            (Verb::Txn, _) => self.ruled_out = true,
            (_, Some([_, _])) => {}
            _ => self.ruled_out = true,
        }
    }
}
