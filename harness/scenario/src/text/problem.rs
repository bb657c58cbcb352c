//! Diagnostics for scenario files, each with a location, a cause and a suggested fix.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use miette::{Diagnostic, NamedSource, SourceSpan};

use crate::text::{excerpt::Excerpt, invisible::Invisible, tokens, visible};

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
    pub fn path(&self) -> &str {
        self.source_code.name()
    }

    /// Returns the text to which [`Self::span`] refers.
    pub(crate) fn source_text(&self) -> &str {
        self.source_code.inner()
    }

    /// Returns whether one [`Problems`] has collected both problems.
    pub(crate) fn has_same_source(&self, other: &Self) -> bool {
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

    /// Returns the problem for display, with only a short part of the file. `mask` hides the secrets of a line that
    /// has to be cut.
    pub fn abridged(&self, mask: &dyn Fn(&str) -> String) -> impl Diagnostic + use<> {
        let excerpt = Excerpt::new(self.path(), self.source_text(), &self.span(), mask);
        let Self { message, label, help, .. } = self.clone();
        Abridged { message, span: excerpt.span.clone().into(), excerpt, label, help }
    }
}

#[derive(Debug, thiserror::Error, Diagnostic)]
#[error("{message}")]
struct Abridged {
    message: String,
    #[source_code]
    excerpt: Excerpt,
    #[label("{label}")]
    span: SourceSpan,
    label: String,
    #[help]
    help: Option<String>,
}

/// Only the first problems of a file are kept. A file in another format can have one for each byte.
pub const PROBLEMS_MAX: usize = 100;

/// This is more than a signed token has.
const QUOTED_BYTES_MAX: usize = 4 << 10;

/// The message for a TOML syntax error.
pub(crate) const NOT_TOML: &str = "this is not TOML";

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
    /// The text with its control characters. `source` has placeholders for them, at the same offsets.
    text: String,
    found: Vec<Problem>,
    /// The start of each problem, also of those that were not kept.
    starts: BTreeSet<usize>,
}

impl Problems {
    pub fn new(path: &str, text: &str) -> Self {
        let source = NamedSource::new(visible::escape_line(path), visible::mask_controls(text));
        Self { source: Arc::new(source), text: text.to_owned(), found: Vec::new(), starts: BTreeSet::new() }
    }

    /// Records a problem. `label` is shown under the source span, and `help` suggests a fix. The texts may quote the
    /// file, so they pass through [`visible::error_line`].
    pub fn add(
        &mut self,
        span: &Range<usize>,
        message: impl Into<String>,
        label: impl Into<String>,
        help: Option<String>,
    ) {
        self.record(span, &message.into(), &label.into(), help.as_deref());
    }

    fn record(&mut self, span: &Range<usize>, message: &str, label: &str, help: Option<&str>) {
        self.starts.insert(span.start);
        if self.found.len() == PROBLEMS_MAX {
            return;
        }

        let secrets = tokens::secrets_of_line(self.text_at(span));
        let mask = |text: &str| secrets.iter().fold(text.to_owned(), |text, secret| text.replace(secret, tokens::MASK));
        let message = visible::error_line(&mask(message));
        let label = visible::error_line(&mask(label));
        let mut help = help.map(|help| visible::error_lines(&mask(help)));

        // The texts have the name already if they quote the character, or if the problem has moved between files.
        let is_named = |name: &str| [&message, &label].into_iter().chain(&help).any(|text| text.contains(name));
        if let Some(invisible) = self.invisible_near(span.start)
            && !is_named(&invisible.name())
        {
            help = Some(help.map_or(invisible.to_string(), |help| format!("{invisible}\n{help}")));
        }

        let span = (span.start, span.len()).into();
        self.found.push(Problem { message, source_code: self.source.clone(), span, label, help });
    }

    /// Returns the text of `span`, in which a message may quote a token. A very long one has too many to replace.
    fn text_at(&self, span: &Range<usize>) -> &str {
        self.text.get(span.clone()).filter(|text| text.len() <= QUOTED_BYTES_MAX).unwrap_or_default()
    }

    fn invisible_near(&self, offset: usize) -> Option<Invisible> {
        let offset = self.text.floor_char_boundary(offset);
        let line_start = self.text[..offset].rfind('\n').map_or(0, |newline| newline + 1);
        Invisible::nearest(self.text[line_start..].lines().next()?, offset - line_start)
    }

    /// Returns whether a problem was already reported inside `span`. Callers use this to suppress follow-on errors.
    pub(crate) fn any_within(&self, span: &Range<usize>) -> bool {
        self.starts.range(span.start..).next().is_some_and(|start| span.contains(start))
    }

    pub fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    /// Returns the problems sorted by position in the file.
    pub fn into_sorted(mut self) -> Vec<Problem> {
        self.found.sort_by_key(|problem| (problem.span.offset(), problem.span.len()));
        self.found
    }
}

/// Returns the known name most similar to `input`, if it is close enough to suggest a typo.
pub fn closest<'a>(input: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let normalize = |text: &str| text.to_lowercase().replace('_', "-");
    let input = normalize(input);
    let length = input.chars().count();
    known
        .into_iter()
        // The distance is at least the difference of the lengths, and is slow to compute for a long input.
        .filter(|name| length <= 2 * name.len() + 1)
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
