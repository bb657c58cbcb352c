//! Environment files: lines of the form `NAME=value`.
//!
//! A value without quotes ends with its line, or at a `#` after a space. A quoted value may have several lines. Values
//! in single quotes are literal, and all others are [templates](Template). Only double quotes have escapes such as
//! `\n`. `export` before a name is ignored, and `:` may stand for `=`.

use std::collections::BTreeMap;

use super::{Lookup, Template, TemplateError};
use crate::text::invisible::Invisible;

/// The limit of all expanded values of one file. Linux passes about 2 MiB to a program.
const TOTAL_BYTES_MAX: usize = 16 << 20;

const LINE_ENDS: [char; 2] = ['\n', '\r'];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EnvFile {
    /// In the order of the file. A name may occur more than once.
    pub entries: Vec<Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub name: String,
    /// `None` for a name without `=`, which takes its value from the environment.
    pub value: Option<Template>,
    /// The 1-based line of the name.
    pub line: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {kind}")]
pub struct EnvFileError {
    /// The 1-based line on which the entry starts.
    pub line: usize,
    pub kind: EnvFileErrorKind,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvFileErrorKind {
    #[error("expected `NAME=value`, where the name has only letters, digits, `_`, `.` and `-`")]
    BadName,
    #[error("{0}")]
    Invisible(Invisible),
    #[error("the value has no closing quote")]
    UnclosedQuote,
    #[error("text follows the closing quote; write `\\` before a quote inside a value")]
    TextAfterQuote,
    #[error("the value has a zero byte, which no variable can hold")]
    ZeroByte,
    #[error("the values are longer than {TOTAL_BYTES_MAX} bytes once their variables are replaced")]
    TooLarge,
    #[error(transparent)]
    Template(#[from] TemplateError),
}

impl EnvFile {
    /// # Errors
    /// At the first entry that is not valid.
    pub fn parse(text: &str) -> Result<Self, EnvFileError> {
        let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
        // Where other lines end with a line feed, a carriage return between quotes is part of the value.
        let text = if text.contains('\n') { text } else { text.replace('\r', "\n") };

        let mut entries = Vec::new();
        let mut line = 1;
        let mut rest = text.as_str();
        while !rest.is_empty() {
            let start = rest;
            let entry =
                read_entry(&mut rest, line).map_err(|kind| EnvFileError { line, kind: likely_cause(kind, start) })?;
            entries.extend(entry);
            line += start[..start.len() - rest.len()].matches(LINE_ENDS).count();
        }
        Ok(Self { entries })
    }

    /// Returns the variables that the file sets. A reference takes its value from `lookup`, or else from an earlier
    /// line.
    ///
    /// # Errors
    /// If a required variable is not set, or if the values are too long.
    pub fn resolve(&self, lookup: Lookup<'_>) -> Result<BTreeMap<String, String>, EnvFileError> {
        let mut variables = BTreeMap::new();
        self.resolve_into(&mut variables, lookup)?;
        Ok(variables)
    }

    /// Like [`Self::resolve`], for a file that follows others. `variables` has the variables of those files.
    ///
    /// # Errors
    /// See [`Self::resolve`].
    pub fn resolve_into(
        &self,
        variables: &mut BTreeMap<String, String>,
        lookup: Lookup<'_>,
    ) -> Result<(), EnvFileError> {
        let mut total_bytes = 0;
        for Entry { name, value, line } in &self.entries {
            let error = |kind| EnvFileError { line: *line, kind };
            let known = |name: &str| lookup(name).or_else(|| variables.get(name).cloned());
            let value = match value {
                Some(template) => Some(template.expand(&known).map_err(|cause| error(cause.into()))?),
                None => lookup(name),
            };
            let Some(value) = value else { continue };
            total_bytes += value.len();
            if total_bytes > TOTAL_BYTES_MAX {
                return Err(error(EnvFileErrorKind::TooLarge));
            }
            variables.insert(name.clone(), value);
        }
        Ok(())
    }
}

/// Blames an invisible character in the first line of `entry` for an error that one can cause.
fn likely_cause(kind: EnvFileErrorKind, entry: &str) -> EnvFileErrorKind {
    match (&kind, Invisible::in_line(entry, 1)) {
        (EnvFileErrorKind::BadName | EnvFileErrorKind::TextAfterQuote, Some(it)) => EnvFileErrorKind::Invisible(it),
        _ => kind,
    }
}

/// Reads one line, or all lines of a quoted value. Returns `None` for an empty line or a comment.
fn read_entry(rest: &mut &str, line: usize) -> Result<Option<Entry>, EnvFileErrorKind> {
    let start = without_export(rest.trim_start_matches(is_blank));
    let name_length = start.find(|next| !is_in_name(next)).unwrap_or(start.len());
    let (name, after_name) = start.split_at(name_length);
    let Some(after_sign) = after_name.trim_start_matches(is_blank).strip_prefix(['=', ':']) else {
        *rest = next_line(after_name).ok_or(EnvFileErrorKind::BadName)?;
        return Ok((!name.is_empty()).then(|| Entry { name: name.to_owned(), value: None, line }));
    };
    if name.is_empty() {
        return Err(EnvFileErrorKind::BadName);
    }
    *rest = after_sign;
    let value = read_value(rest)?;
    if value.to_string().contains('\0') {
        return Err(EnvFileErrorKind::ZeroByte);
    }
    Ok(Some(Entry { name: name.to_owned(), value: Some(value), line }))
}

fn without_export(text: &str) -> &str {
    let after_keyword = text.strip_prefix("export").filter(|after| after.starts_with(is_blank));
    let name = after_keyword.map(|after| after.trim_start_matches(is_blank));
    name.filter(|name| name.starts_with(is_in_name)).unwrap_or(text)
}

/// Reads the value after the `=`, and the rest of its last line.
fn read_value(rest: &mut &str) -> Result<Template, EnvFileErrorKind> {
    let start = rest.trim_start_matches(is_blank);
    let Some(quote) = start.chars().next().filter(|first| matches!(first, '"' | '\'')) else {
        let (line, following) = rest.split_once(LINE_ENDS).unwrap_or((rest, ""));
        *rest = following;
        let comment = line.match_indices('#').map(|(at, _)| at).find(|at| line[..*at].ends_with(is_blank));
        return Ok(Template::parse(line[..comment.unwrap_or(line.len())].trim())?);
    };
    let inside = &start[1..];
    let length = closing_quote(inside, quote).ok_or(EnvFileErrorKind::UnclosedQuote)?;
    // A file that a shell also reads may end the statement with `;`.
    let after_quote = inside[length + 1..].trim_start_matches(';');
    *rest = next_line(after_quote).ok_or(EnvFileErrorKind::TextAfterQuote)?;
    let quoted = &inside[..length];
    if quote == '\'' {
        return Ok(Template::literal(&quoted.replace("\\'", "'")));
    }
    Ok(Template::parse(&unescape(quoted))?)
}

/// Returns the position of the first `quote` that no backslash escapes.
fn closing_quote(text: &str, quote: char) -> Option<usize> {
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        if character == quote {
            return Some(at);
        }
        if character == '\\' {
            characters.next();
        }
    }
    None
}

/// Turns the text between double quotes into the text of a template. An unknown escape keeps its backslash.
fn unescape(quoted: &str) -> String {
    let mut text = String::with_capacity(quoted.len());
    let mut rest = quoted;
    while let Some((before, after)) = rest.split_once('\\') {
        let replacement = after.chars().next().and_then(escaped);
        text.push_str(before);
        text.push_str(replacement.unwrap_or("\\"));
        rest = if replacement.is_some() { &after[1..] } else { after };
    }
    text + rest
}

fn escaped(letter: char) -> Option<&'static str> {
    Some(match letter {
        'a' => "\x07",
        'b' => "\x08",
        'f' => "\x0c",
        'n' => "\n",
        'r' => "\r",
        't' => "\t",
        'v' => "\x0b",
        '"' => "\"",
        '\\' => "\\",
        '$' => "$$",
        _ => return None,
    })
}

/// Returns the text after the current line, if the line has nothing more than a comment.
fn next_line(text: &str) -> Option<&str> {
    let (line, following) = text.split_once(LINE_ENDS).unwrap_or((text, ""));
    let line = line.trim_start();
    (line.is_empty() || line.starts_with('#')).then_some(following)
}

fn is_blank(character: char) -> bool {
    character.is_whitespace() && !LINE_ENDS.contains(&character)
}

/// Names such as `spring.profiles[0]` are valid, although no reference can name them.
fn is_in_name(character: char) -> bool {
    character.is_alphanumeric() || matches!(character, '_' | '.' | '-' | '[' | ']')
}
