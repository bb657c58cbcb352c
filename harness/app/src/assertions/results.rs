//! Turns the lines of a run into invariants and `sometimes` conditions.
//!
//! An SDK writes only the first pass and the first failure in each process, so the counts are not totals. Assertions
//! count in every start of every command, also while Ferret stops the processes at the end.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use ferret_analysis::findings::{counted, holds, seconds};
use ferret_record::{InvariantResult, InvariantVerdict, SometimesResult, Source, WitnessEvent, WitnessKind};
use ferret_scenario::{
    application::MASK,
    environment::passwords::{Secrets, mask_preview},
    text::{secret_names::takes_secret, visible::escape_line},
};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Gap,
    line::{Assertion, Kind, LineError, Location, parse},
    output::Line,
};

/// Begins the name of each invariant that is an assertion. No check can have such a name.
pub const ASSERTION_PREFIX: &str = "assert:";
/// The result that reports lines which Ferret could not judge.
const READABLE: &str = "assertions-readable";

/// Further assertions are listed only if they fail, up to twice this number.
const ASSERTIONS_MAX: usize = 500;
const NAME_BYTES_MAX: usize = 60;
const MESSAGE_CHARS_MAX: usize = 200;
const DETAILS_CHARS_MAX: usize = 1_000;
/// Longer than the shown part of a line, so that a secret is masked before the line is cut.
const EXCERPT_BYTES_MAX: usize = 4_096;

pub struct AssertionResults {
    pub invariants: Vec<InvariantResult>,
    /// Each name is the message in quotes, so it differs from those of Ferret's own conditions.
    pub sometimes: Vec<SometimesResult>,
}

pub struct Tally<'a> {
    secrets: &'a Secrets,
    folder: PathBuf,
    /// By name.
    invariants: BTreeMap<String, InvariantResult>,
    sometimes: BTreeMap<String, u64>,
    lines: usize,
    malformed: BadLines,
    torn: BadLines,
    has_too_many: bool,
}

#[derive(Default)]
struct BadLines {
    count: usize,
    /// Describes the first one.
    first: Option<String>,
}

impl<'a> Tally<'a> {
    pub fn new(secrets: &'a Secrets, folder: &Path) -> Self {
        Self {
            secrets,
            folder: folder.canonicalize().unwrap_or_else(|_| folder.to_owned()),
            invariants: BTreeMap::new(),
            sometimes: BTreeMap::new(),
            lines: 0,
            malformed: BadLines::default(),
            torn: BadLines::default(),
            has_too_many: false,
        }
    }

    pub fn add(&mut self, line: &Line<'_>) {
        self.lines += 1;
        match parse(&line.bytes) {
            Ok(Some(assertion)) => self.add_assertion(assertion, line),
            Ok(None) => {}
            Err(error) => self.add_bad_line(&error, line),
        }
    }

    fn add_assertion(&mut self, assertion: Assertion, line: &Line<'_>) {
        let message = self.shown(&assertion.message, MESSAGE_CHARS_MAX);
        let quoted = format!("\"{message}\"");
        let listed = self.invariants.len() + self.sometimes.len();
        if assertion.kind == Kind::Sometimes {
            match listed < ASSERTIONS_MAX || self.sometimes.contains_key(&quoted) {
                true => *self.sometimes.entry(quoted).or_default() += u64::from(assertion.condition == Some(true)),
                false => self.has_too_many = true,
            }
            return;
        }
        let name = invariant_name(&message);
        let has_failed = assertion.condition == Some(false);
        let limit = if has_failed { 2 * ASSERTIONS_MAX } else { ASSERTIONS_MAX };
        if listed >= limit && !self.invariants.contains_key(&name) {
            self.has_too_many = true;
            return;
        }
        let subject = format!("{quoted}{}", self.place(&assertion.location));
        let mut result = self.invariants.remove(&name).unwrap_or_else(|| declared(&name, &subject, assertion.kind));
        if assertion.condition.is_some() {
            result.count_check();
        }
        if has_failed && result.verdict() != InvariantVerdict::Violated {
            result = self.violated(result, &subject, assertion, line);
        }
        self.invariants.insert(name, result);
    }

    fn violated(
        &self,
        result: InvariantResult,
        subject: &str,
        assertion: Assertion,
        line: &Line<'_>,
    ) -> InvariantResult {
        let Assertion { kind, location, mut details, .. } = assertion;
        let is_unreachable = kind == Kind::Unreachable;
        let lost = format!("{subject} was {}", if is_unreachable { "reached" } else { "false" });
        let action = if is_unreachable { "reached the assertion" } else { "failed the assertion" };
        let function = match location.function.as_str() {
            "" => String::new(),
            function => format!(" in `{}`", self.shown(function, MESSAGE_CHARS_MAX)),
        };
        let mut explanation = format!("at {}, {} {action}{function}", seconds(line.at), line.process);
        if !details.is_null() && details.as_object().is_none_or(|fields| !fields.is_empty()) {
            self.mask_details(&mut details);
            explanation += &format!(". Details: {}", self.shown(&details.to_string(), DETAILS_CHARS_MAX));
        }
        let who = line.process.to_owned();
        let what = format!("{action} {subject}");
        let mut result = result.violated(lost, explanation);
        result.witness = vec![WitnessEvent { at_ns: line.at, who, what, kind: WitnessKind::Client }];
        result
    }

    fn add_bad_line(&mut self, error: &LineError, line: &Line<'_>) {
        let is_torn = !line.is_complete && matches!(error, LineError::Syntax(error) if error.is_eof());
        let lines = if is_torn { &mut self.torn } else { &mut self.malformed };
        lines.count += 1;
        if lines.first.is_some() {
            return;
        }
        let text = String::from_utf8_lossy(&line.bytes[..line.bytes.len().min(EXCERPT_BYTES_MAX)]);
        // The ellipsis also lets `mask` find a secret that the end of the line has split.
        let text = format!("{}{}", text.trim(), if is_torn { "…" } else { "" });
        let excerpt = cut(&mask_preview(&self.secrets.mask(&text), is_torn), MESSAGE_CHARS_MAX);
        // The parser's message can quote the line.
        let why = if is_torn { String::new() } else { format!(", but {}", self.secrets.mask(&error.to_string())) };
        let why = cut(&why, MESSAGE_CHARS_MAX);
        lines.first = Some(format!("At {}, {} wrote `{excerpt}`{why}", seconds(line.at), line.process));
    }

    /// `overridden` has the variables that the scenario sets itself.
    pub fn finish(self, gaps: &BTreeSet<Gap>, overridden: &BTreeSet<&str>) -> AssertionResults {
        let readable = self.readable(gaps, overridden);
        let sometimes =
            self.sometimes.into_iter().map(|(name, count)| SometimesResult { name, required: false, count });
        AssertionResults {
            invariants: self.invariants.into_values().map(concluded).chain(readable).collect(),
            sometimes: sometimes.collect(),
        }
    }

    /// Returns a result if some lines were not judged. It is undecided if Ferret may have missed a failure that the
    /// application reported in full, and a warning otherwise.
    fn readable(&self, gaps: &BTreeSet<Gap>, overridden: &BTreeSet<&str>) -> Option<InvariantResult> {
        let mut sentences: Vec<String> = gaps.iter().map(Gap::to_string).collect();
        sentences.extend(self.malformed.describe("could not be read"));
        let is_undecided = !sentences.is_empty();
        sentences.extend(self.torn.describe("ended early, as when a process is killed during a write"));
        for variable in overridden {
            sentences.push(format!("the scenario sets {variable}, so lines go elsewhere. Remove it from `env`"));
        }
        if self.has_too_many {
            sentences.push(format!(
                "only {ASSERTIONS_MAX} different assertions are listed, besides failed ones. Move ids from the \
                 message to `details`"
            ));
        }
        if sentences.is_empty() {
            return None;
        }

        let result = holds(READABLE, "Ferret can read every assertion", self.lines.max(1), "lines");
        let explanation = sentences.join("; also, ");
        if is_undecided {
            return Some(result.undecided(explanation));
        }
        Some(result.at_risk("some assertions were not read".to_owned(), explanation))
    }

    /// Returns " at worker.py:12", or nothing.
    fn place(&self, Location { file, line, .. }: &Location) -> String {
        let path = Path::new(file);
        let file = self.shown(&path.strip_prefix(&self.folder).unwrap_or(path).to_string_lossy(), MESSAGE_CHARS_MAX);
        match line {
            _ if file.is_empty() => String::new(),
            0 => format!(" in {file}"),
            _ => format!(" at {file}:{line}"),
        }
    }

    fn mask_details(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = mask_preview(&self.secrets.mask(text), false),
            Value::Array(items) => items.iter_mut().for_each(|item| self.mask_details(item)),
            Value::Object(fields) => {
                for (name, field) in fields {
                    match takes_secret(name) {
                        true => *field = MASK.into(),
                        false => self.mask_details(field),
                    }
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    fn shown(&self, text: &str, chars_max: usize) -> String {
        cut(&self.secrets.mask(text), chars_max)
    }
}

impl BadLines {
    fn describe(&self, problem: &str) -> Option<String> {
        Some(format!("{} {problem}. {}", counted(self.count, "line", "lines"), self.first.as_ref()?))
    }
}

/// Returns the result of an assertion that has not been evaluated yet.
fn declared(name: &str, subject: &str, kind: Kind) -> InvariantResult {
    let promise = format!("{subject} is {}", if kind == Kind::Unreachable { "never reached" } else { "always true" });
    let mut result = holds(name, &promise, 0, "lines");
    result.finding.source = Source::Assertion;
    if kind == Kind::Always {
        result.explanation = Some(subject.to_owned());
    } else {
        // It holds although it is never evaluated.
        result.count_check();
        result.checked = 0;
    }
    result
}

/// An `always` that was never reached stays vacuous. It is not required, because another run may reach it.
fn concluded(mut result: InvariantResult) -> InvariantResult {
    result.required = result.verdict() != InvariantVerdict::Vacuous;
    if result.verdict() == InvariantVerdict::Holds {
        result.checked = result.checked.max(1);
        result.explanation = None;
    }
    result
}

/// Returns a name that needs no quotes in a shell. A hash distinguishes `x > 0` from `x < 0`.
fn invariant_name(message: &str) -> String {
    let words = message.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut name = words.collect::<Vec<_>>().join("-").to_ascii_lowercase();
    let has_only_words = message.chars().all(|c| c.is_ascii_alphanumeric() || " -_".contains(c));
    if !has_only_words || name.is_empty() || name.len() > NAME_BYTES_MAX {
        name.truncate(NAME_BYTES_MAX);
        name = format!("{name}-{:04x}", xxh3_64(message.as_bytes()) as u16);
    }
    format!("{ASSERTION_PREFIX}{}", name.trim_start_matches('-'))
}

/// Returns at most `chars_max` characters of `text` and an ellipsis, without control characters.
fn cut(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => escape_line(&text[..end]) + "…",
        None => escape_line(text),
    }
}
