//! A recorded history, whichever format it came in.

use std::ops::Range;

use serde_json::Value;

use super::{
    edn, jsonl,
    model::{ModelKind, Verb},
    shortened::shortened,
};

/// Operations of concurrent processes on one or more objects.
#[derive(Clone, Debug, PartialEq)]
pub struct History {
    pub format: Format,
    pub operations: Vec<Operation>,
    /// Names, indexed by [`Operation::process`].
    pub processes: Vec<String>,
    /// Names of objects, indexed by [`Operation::key`].
    pub keys: Vec<String>,
    /// The model that the history names itself.
    pub model: Option<ModelKind>,
    /// Lines that name another model, and where.
    pub other_kinds: Vec<(ModelKind, Range<usize>)>,
    /// Lines and events that are no operations of a client, and were left out.
    pub skipped: usize,
}

/// One operation, from its invocation to its completion.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation {
    pub process: u32,
    /// Which object, if the history has several.
    pub key: Option<u32>,
    pub verb: Verb,
    /// What went in; what came out, for operations that return something.
    pub value: Value,
    /// A compare-and-set that found another value, and said so.
    pub refused: bool,
    /// In the history's unit of time, or the number of the event if it has none.
    pub start: u64,
    /// `None` if the outcome is unknown: it may take effect at any later time.
    pub end: Option<u64>,
    pub outcome: Outcome,
    /// The bytes of the file that tell most about it.
    pub span: Range<usize>,
    /// From 1: where it was invoked, and where it was completed.
    pub lines: (u32, u32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It took effect.
    Ok,
    /// It had no effect.
    Failed,
    /// Nobody knows.
    Unknown,
}

/// How a history is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// One JSON object per operation and line.
    Jsonl,
    /// Jepsen's history: a map per event.
    JepsenEdn,
    /// The same events as JSON: in an array, or one after the other.
    JepsenJson,
    /// `history.txt` in the folders of Jepsen's store: a line per event.
    JepsenText,
    /// The logs among Porcupine's test data: lines of a Jepsen log, or maps with a key each.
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

    /// What times count.
    pub(super) fn unit(self) -> &'static str {
        match self {
            Self::Jsonl => "time",
            Self::JepsenEdn | Self::JepsenJson | Self::JepsenText | Self::Porcupine => "event",
        }
    }

    /// Whether a read that returned `nil` says nothing, as Knossos has it.
    pub(super) fn nil_is_unknown(self) -> bool {
        matches!(self, Self::JepsenEdn | Self::JepsenJson | Self::JepsenText)
    }
}

impl History {
    /// What to compare it with: what was asked for, what it says, or else the simplest model that has its operations.
    pub fn model(&self, asked: Option<ModelKind>) -> ModelKind {
        // Knossos' mutex, by which Jepsen's histories are judged, asks nobody who holds it.
        let as_knossos = |model| match model {
            ModelKind::Mutex if self.format.nil_is_unknown() => ModelKind::UnownedMutex,
            model => model,
        };
        asked.map(as_knossos).or(self.model).unwrap_or_else(|| ModelKind::infer(&self.operations, self.format))
    }

    /// Per operation that its process began while another of its own was under way: it, and the other one.
    ///
    /// After an operation of unknown outcome a process may go on.
    pub(super) fn overlaps(&self) -> Vec<(usize, usize)> {
        let mut order: Vec<usize> = (0..self.operations.len()).collect();
        // Of what begins at one time, what ends first has come first: clocks may be coarse.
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

    /// An operation as a person writes it: `read → 3`, `write 3 (unknown)`.
    pub fn describe(&self, index: usize) -> String {
        let operation = &self.operations[index];
        let (name, value) = (operation.verb.name(), &operation.value);
        let mut text = match (operation.verb, operation.outcome) {
            (verb, Outcome::Unknown | Outcome::Failed) if verb.returns() => name.to_owned(),
            (Verb::Dequeue, _) if value.is_null() => format!("{name} → empty"),
            (verb, _) if verb.returns() => format!("{name} → {}", shortened(&value.to_string())),
            (Verb::Acquire | Verb::Release | Verb::Delete, _) => name.to_owned(),
            (Verb::Cas, outcome) => {
                let (from, to) = (&value[0], &value[1]);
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

    /// From when to when: `time 10 to 25`, `event 3 to the end`.
    pub fn when(&self, index: usize) -> String {
        let operation = &self.operations[index];
        let unit = self.format.unit();
        match operation.end {
            Some(end) => format!("{unit} {} to {end}", operation.start),
            None => format!("{unit} {} on", operation.start),
        }
    }

    /// Where it stands: `line 3`, `lines 3 and 8`.
    pub fn lines(&self, index: usize) -> String {
        let (from, to) = self.operations[index].lines;
        if from == to { format!("line {from}") } else { format!("lines {from} and {to}") }
    }

    /// The bytes of `text` in which an operation's value stands, or all of the operation.
    pub(super) fn value_span(&self, text: &str, index: usize) -> Range<usize> {
        self.field_span(text, index, "value", "value")
    }

    /// The bytes of `text` in which an operation's name stands, or all of the operation.
    pub(super) fn verb_span(&self, text: &str, index: usize) -> Range<usize> {
        self.field_span(text, index, "operation", "f")
    }

    /// `json` and `edn`: what the field is called.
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

/// Numbers names in the order in which they first come.
#[derive(Default)]
pub(super) struct Names {
    numbers: std::collections::BTreeMap<String, u32>,
    pub names: Vec<String>,
}

impl Names {
    pub fn number(&mut self, name: &str) -> u32 {
        if let Some(&number) = self.numbers.get(name) {
            return number;
        }
        let number = self.names.len() as u32;
        self.numbers.insert(name.to_owned(), number);
        self.names.push(name.to_owned());
        number
    }
}

/// A value as a name: text without its quotes.
pub(super) fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
