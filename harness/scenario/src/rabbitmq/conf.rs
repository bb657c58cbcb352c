//! The format of `rabbitmq.conf`: one `key = value` on each line, and comments that begin with `#`.

use crate::text::{invisible::Invisible, secret_names::surely_takes_secret};

/// Replaces the value of a secret.
const MASKED: &str = "<masked>";

/// One line. It may hold a password, so it has no `Debug`.
#[derive(Clone, Copy)]
pub struct Setting<'a> {
    pub key: &'a str,
    /// The value with its quotes, and without a comment.
    pub written: &'a str,
}

/// The line is not quoted, because it may hold a password.
#[derive(Debug, thiserror::Error)]
#[error("its line {number} is not of the form `key = value`{}", Invisible::clause(*invisible))]
pub(super) struct InvalidLine {
    number: usize,
    invisible: Option<Invisible>,
}

impl<'a> Setting<'a> {
    /// Returns `None` for a comment, an empty line or an invalid one.
    pub(crate) fn parse(line: &'a str) -> Option<Self> {
        let line = line.trim();
        // The directive `include PATH` is the only line without `=`.
        if let Some(path) = line.strip_prefix("include ") {
            return Some(Self { key: "include", written: path.trim() });
        }

        let (key, rest) = line.split_once('=')?;
        let key = key.trim_end();
        let rest = rest.trim_start();
        let quoted_length = rest.strip_prefix('\'').and_then(|inner| inner.find('\'')).map_or(0, |end| end + 2);
        let end = rest[quoted_length..].find('#').map_or(rest.len(), |comment| quoted_length + comment);

        let is_key = !key.is_empty() && !key.contains(|it: char| it.is_whitespace() || it.is_control() || it == '#');
        is_key.then_some(Self { key, written: rest[..end].trim_end() })
    }

    pub fn value(&self) -> &'a str {
        self.written.strip_prefix('\'').and_then(|inner| inner.strip_suffix('\'')).unwrap_or(self.written)
    }

    pub fn is_secret(&self) -> bool {
        let has_login = self.written.contains("://") && self.written.contains('@');
        has_login || self.is_masked() || surely_takes_secret(self.key)
    }

    pub(super) fn is_masked(&self) -> bool {
        self.written == MASKED
    }
}

pub fn settings(text: &str) -> impl DoubleEndedIterator<Item = Setting<'_>> {
    text.lines().filter_map(Setting::parse)
}

/// Returns the setting that counts, which is the last one with that key.
pub fn find<'a>(text: &'a str, key: &str) -> Option<Setting<'a>> {
    settings(text).rfind(|setting| setting.key == key)
}

pub(super) fn check(text: &str) -> Result<(), InvalidLine> {
    for (index, line) in text.lines().map(str::trim).enumerate() {
        if !line.is_empty() && !line.starts_with('#') && Setting::parse(line).is_none() {
            return Err(InvalidLine { number: index + 1, invisible: Invisible::in_line(text, index + 1) });
        }
    }
    Ok(())
}

/// Masks the value of each secret, also in a line that is commented out.
pub(crate) fn mask_secrets(text: &str) -> String {
    let mut masked = String::new();
    for line in text.split_inclusive('\n') {
        let secret = Setting::parse(line.trim_start_matches(['#', ' ', '\t'])).filter(Setting::is_secret);
        match secret.and(line.split_once('=')) {
            Some((key, _)) => masked.extend([key, "= ", MASKED, &line[line.trim_end().len()..]]),
            None => masked.push_str(line),
        }
    }
    masked
}
