//! Diagnostics for scenario files, each with a location, a cause and a suggested fix.

use std::{ops::Range, sync::Arc};

use miette::{Diagnostic, NamedSource, SourceSpan};
use warren_collections::SharedSort;

use crate::visible;

/// One mistake in a scenario file.
#[derive(Clone, Debug, thiserror::Error, Diagnostic)]
#[error("{message}")]
pub struct Problem {
    pub message: String,
    #[source_code]
    source_code: Arc<NamedSource<String>>,
    #[label("{label}")]
    span: SourceSpan,
    label: String,
    #[help]
    pub help: Option<String>,
}

impl Problem {
    /// Returns the text shown under the highlighted source span.
    pub fn label(&self) -> &str {
        &self.label
    }

    /// Returns the path of the file that has the problem.
    #[doc(hidden)]
    pub fn path(&self) -> &str {
        self.source_code.name()
    }

    /// Returns the text to which [`Self::span`] refers.
    #[doc(hidden)]
    pub fn source_text(&self) -> &str {
        self.source_code.inner()
    }

    /// Returns whether one [`Problems`] has collected both problems.
    #[doc(hidden)]
    pub fn has_same_source(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.source_code, &other.source_code)
    }

    /// Returns the byte range of the problem in the file.
    pub fn span(&self) -> Range<usize> {
        self.span.offset()..self.span.offset() + self.span.len()
    }

    /// Returns the 1-based line on which the problem starts.
    pub fn line(&self) -> usize {
        let before = self.source_code.inner().bytes().take(self.span().start);
        before.filter(|byte| *byte == b'\n').count() + 1
    }
}

/// The message for a TOML syntax error.
pub const NOT_TOML: &str = "this is not TOML";

/// A file with at least this many syntax errors is assumed to be in another format.
const SYNTAX_ERROR_THRESHOLD: usize = 20;

/// Keys that only scenarios have.
const TABLES: [&str; 5] = ["run", "cluster", "queues", "timeline", "extends"];

/// Valid TOML with at most this many problems counts as an incomplete scenario, even if it has none of [`TABLES`].
const PROBLEM_THRESHOLD: usize = 3;

/// Returns whether the problems suggest that the file is not a scenario at all: it has many syntax errors, or none of
/// the scenario tables.
pub fn is_unrelated_file(problems: &[Problem]) -> bool {
    let Some(first) = problems.first() else { return false };
    let syntax = problems.iter().filter(|problem| problem.message == NOT_TOML).count();
    let key = |line: &str| line.trim_start_matches([' ', '[']).split([']', ' ', '=', '.']).next().map(str::to_owned);
    let known = |line: &str| key(line).is_some_and(|key| TABLES.contains(&key.as_str()));
    let strange = syntax > 0 || problems.len() > PROBLEM_THRESHOLD;
    syntax >= SYNTAX_ERROR_THRESHOLD || strange && !first.source_code.inner().lines().any(known)
}

/// Collects the problems of one file.
pub struct Problems {
    source: Arc<NamedSource<String>>,
    found: Vec<Problem>,
}

impl Problems {
    pub fn new(path: &str, text: &str) -> Self {
        let source = NamedSource::new(visible::escape_line(path), visible::mask_controls(text));
        Self { source: Arc::new(source), found: Vec::new() }
    }

    /// Records a problem. `label` is shown under the source span, and `help` suggests a fix. The texts may quote the
    /// file, so control characters are made visible.
    pub fn add(
        &mut self,
        span: &Range<usize>,
        message: impl Into<String>,
        label: impl Into<String>,
        help: Option<String>,
    ) {
        self.found.push(Problem {
            message: visible::escape_line(&message.into()),
            source_code: self.source.clone(),
            span: (span.start, span.len()).into(),
            label: visible::escape_line(&label.into()),
            help: help.map(|help| help.split('\n').map(visible::escape_line).collect::<Vec<_>>().join("\n")),
        });
    }

    /// Returns whether a problem was already reported inside `span`. Callers use this to suppress follow-on errors.
    pub fn any_within(&self, span: &Range<usize>) -> bool {
        self.found.iter().any(|problem| span.contains(&problem.span.offset()))
    }

    pub fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    /// Returns the problems sorted by position in the file.
    pub fn into_sorted(mut self) -> Vec<Problem> {
        self.found.shared_sort_by_key(|problem| (problem.span.offset(), problem.span.len()));
        self.found
    }
}

/// Returns the known name most similar to `input`, if it is close enough to suggest a typo.
pub fn closest<'a>(input: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let normalize = |text: &str| text.to_lowercase().replace('_', "-");
    let input = normalize(input);
    known
        .into_iter()
        .map(|name| (strsim::damerau_levenshtein(&input, &normalize(name)), name))
        .filter(|(distance, name)| *distance <= 1 + name.len() / 4)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, name)| name)
}

/// Returns a help text: "did you mean `x`?", or else the list of known names.
pub fn suggestion(input: &str, known: &[&str]) -> String {
    match closest(input, known.iter().copied()) {
        Some(name) => format!("did you mean `{name}`?"),
        None if known.is_empty() => "none is defined so far".into(),
        None => format!("known here: {}", known.join(", ")),
    }
}
