//! The format-independent representation of a recorded history.

use std::ops::Range;

use serde_json::Value;

use super::{
    edn, jsonl,
    model::{ModelKind, Verb},
    truncate::shortened,
};

/// Operations of concurrent processes on one or more objects.
#[derive(Clone, Debug, PartialEq)]
pub struct History {
    pub format: Format,
    pub operations: Vec<Operation>,
    /// Process names, indexed by [`Operation::process`].
    pub processes: Vec<String>,
    /// Names of objects, indexed by [`Operation::key`].
    pub keys: Vec<String>,
    /// The model declared in the history file, if any.
    pub model: Option<ModelKind>,
    /// The model and byte range of each `kind` field that differs from `model`.
    pub other_kinds: Vec<(ModelKind, Range<usize>)>,
    /// The number of lines and events skipped because they are not client operations.
    pub skipped: usize,
}

/// One operation, from its invocation to its completion.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation {
    pub process: u32,
    /// The object that the operation accesses, if the history has several.
    pub key: Option<u32>,
    pub verb: Verb,
    /// The operation's argument, or its result if it returns a value.
    pub value: Value,
    /// Whether this is a compare-and-set that reported a value mismatch.
    pub refused: bool,
    /// The start time in the history's time unit, or the event index if the format has no times.
    pub start: u64,
    /// The end time. `None` if the outcome is unknown, in which case the operation may take effect at any time after
    /// its start.
    pub end: Option<u64>,
    pub outcome: Outcome,
    /// The byte range in the file to show in diagnostics about this operation.
    pub span: Range<usize>,
    /// The 1-based line numbers of the invocation and the completion.
    pub lines: (u32, u32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The operation took effect.
    Ok,
    /// The operation had no effect.
    Failed,
    /// The operation may or may not have taken effect.
    Unknown,
}

/// The file format of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// JSON Lines, with one object per operation.
    Jsonl,
    /// Jepsen's EDN history, with one map per event.
    JepsenEdn,
    /// Jepsen's events as JSON objects, in an array or concatenated.
    JepsenJson,
    /// `history.txt` from a Jepsen store directory, with one line per event.
    JepsenText,
    /// The formats of Porcupine's test data: Jepsen log lines, or EDN maps with a `:key`.
    Porcupine,
}

impl Format {
    pub const ALL: [Self; 5] = [Self::Jsonl, Self::JepsenEdn, Self::JepsenJson, Self::JepsenText, Self::Porcupine];

    pub fn name(self) -> &'static str {
        match self {
            Self::Jsonl => "jsonl",
            Self::JepsenEdn => "jepsen-edn",
            Self::JepsenJson => "jepsen-json",
            Self::JepsenText => "jepsen-text",
            Self::Porcupine => "porcupine",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name() == name)
    }

    /// Returns the word that labels start and end times in messages.
    pub(super) fn unit(self) -> &'static str {
        match self {
            Self::Jsonl => "time",
            Self::JepsenEdn | Self::JepsenJson | Self::JepsenText | Self::Porcupine => "event",
        }
    }

    /// Returns whether this format treats a read of `nil` as having an unknown result, as Knossos does.
    pub(super) fn nil_is_unknown(self) -> bool {
        matches!(self, Self::JepsenEdn | Self::JepsenJson | Self::JepsenText)
    }
}

impl History {
    /// Returns the model to check against: `requested`, else the model declared in the history, else the simplest model
    /// that supports its operations.
    pub fn model(&self, requested: Option<ModelKind>) -> ModelKind {
        // Jepsen checks histories with the Knossos mutex, which does not track its holder.
        let as_knossos = |model| match model {
            ModelKind::Mutex if self.format.nil_is_unknown() => ModelKind::UnownedMutex,
            model => model,
        };
        requested.map(as_knossos).or(self.model).unwrap_or_else(|| ModelKind::infer(&self.operations, self.format))
    }

    /// Returns index pairs `(later, earlier)` where a process started an operation while its earlier operation was
    /// still in progress.
    ///
    /// A process may continue after an operation with an unknown outcome.
    pub(super) fn overlaps(&self) -> Vec<(usize, usize)> {
        let mut order: Vec<usize> = (0..self.operations.len()).collect();
        // Clocks may be coarse, so operations with equal start times are ordered by end time.
        order.sort_by_key(|&index| {
            let Operation { process, start, end, .. } = self.operations[index];
            (process, start, end.unwrap_or(start), index)
        });
        let mut overlaps = Vec::new();
        let mut busy: Option<usize> = None;
        for index in order {
            let Operation { process, start, end, .. } = self.operations[index];
            let until = |other: usize| self.operations[other].end;
            let other = busy.filter(|&other| self.operations[other].process == process);
            overlaps.extend(other.filter(|&other| until(other) > Some(start)).map(|other| (index, other)));
            if end.is_some() && other.is_none_or(|other| until(other) < end) {
                busy = Some(index);
            } else {
                busy = other;
            }
        }
        overlaps
    }

    /// Formats an operation for display: `read → 3`, `write 3 (unknown)`.
    pub fn describe(&self, index: usize) -> String {
        let operation = &self.operations[index];
        let name = operation.verb.name();
        let value = &operation.value;
        let mut text = match (operation.verb, operation.outcome) {
            (verb, Outcome::Unknown | Outcome::Failed) if verb.has_result() => name.to_owned(),
            (Verb::Dequeue, _) if value.is_null() => format!("{name} → empty"),
            (verb, _) if verb.has_result() => format!("{name} → {}", shortened(&value.to_string())),
            (Verb::Acquire | Verb::Release | Verb::Delete, _) => name.to_owned(),
            (Verb::Cas, outcome) => {
                let from = &value[0];
                let to = &value[1];
                let answer = if outcome != Outcome::Ok {
                    ""
                } else if operation.refused {
                    ", refused"
                } else {
                    ", done"
                };
                format!("{name} from {} to {}{answer}", shortened(&from.to_string()), shortened(&to.to_string()))
            }
            _ => format!("{name} {}", shortened(&value.to_string())),
        };
        if let Some(key) = operation.key {
            text = format!("{} {text}", self.keys[key as usize]);
        }
        match operation.outcome {
            Outcome::Ok => text,
            Outcome::Failed => text + " (failed)",
            Outcome::Unknown => text + " (unknown)",
        }
    }

    /// Formats an operation's time range: `time 10 to 25`, or `event 3 on` if it has no end.
    pub fn when(&self, index: usize) -> String {
        let operation = &self.operations[index];
        let unit = self.format.unit();
        match operation.end {
            Some(end) => format!("{unit} {} to {end}", operation.start),
            None => format!("{unit} {} on", operation.start),
        }
    }

    /// Formats an operation's location in the file: `line 3`, `lines 3 and 8`.
    pub fn lines(&self, index: usize) -> String {
        let (from, to) = self.operations[index].lines;
        if from == to { format!("line {from}") } else { format!("lines {from} and {to}") }
    }

    /// Returns the byte range of an operation's value in `text`. Falls back to the whole operation.
    pub(super) fn value_span(&self, text: &str, index: usize) -> Range<usize> {
        self.field_span(text, index, "value", "value")
    }

    /// Returns the byte range of an operation's name in `text`. Falls back to the whole operation.
    pub(super) fn verb_span(&self, text: &str, index: usize) -> Range<usize> {
        self.field_span(text, index, "operation", "f")
    }

    /// Returns the byte range of one field of an operation. The field is named `json` in Ferret's format and `edn` in
    /// Jepsen's formats.
    fn field_span(&self, text: &str, index: usize, json: &str, edn: &str) -> Range<usize> {
        let span = self.operations[index].span.clone();
        let Some(operation) = text.get(span.clone()) else { return span };
        let inner = match self.format {
            Format::Jsonl => jsonl::field(operation, json).map(|(_, value)| value),
            Format::JepsenJson => jsonl::field(operation, edn).map(|(_, value)| value),
            Format::JepsenEdn | Format::JepsenText | Format::Porcupine => edn::field(operation, edn),
        };
        inner.map_or(span.clone(), |inner| span.start + inner.start..span.start + inner.end)
    }
}

/// Interns names, assigning ids in order of first appearance.
#[derive(Default)]
pub(super) struct Names {
    numbers: std::collections::BTreeMap<String, u32>,
    pub names: Vec<String>,
}

impl Names {
    pub fn intern(&mut self, name: &str) -> u32 {
        if let Some(&number) = self.numbers.get(name) {
            return number;
        }
        let number = self.names.len() as u32;
        self.numbers.insert(name.to_owned(), number);
        self.names.push(name.to_owned());
        number
    }
}

/// Converts a JSON value to a name. Strings are returned without quotes.
pub(super) fn value_to_name(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
