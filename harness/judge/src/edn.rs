//! A parser for the subset of EDN (<https://github.com/edn-format/edn>) that histories use.
//!
//! Values are converted to JSON. Keywords (without the colon), symbols, characters and map keys become strings. Sets
//! and lists become arrays. Tags are dropped, so `#jepsen.history.Op{…}` is a plain map. As a result `:a`, `a` and
//! `"a"` are equal, and so are `(1 2)` and `[1 2]`.

use std::ops::Range;

use serde_json::{Map, Number, Value};

use super::numbers;

/// Maximum nesting depth of collections.
const DEPTH_MAX: usize = 64;

/// An EDN syntax error and its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    pub span: Range<usize>,
    pub message: String,
}

/// Parses a sequence of EDN values from a string.
pub struct Reader<'t> {
    text: &'t str,
    at: usize,
}

/// The entries of a map: key, value, and the byte range of the value in the source.
pub type Entries = Vec<(String, Value, Range<usize>)>;

impl<'t> Reader<'t> {
    pub fn new(text: &'t str) -> Self {
        Self { text, at: 0 }
    }

    /// Returns the current byte offset.
    pub fn position(&self) -> usize {
        self.at
    }

    /// Skips whitespace, commas, comments and discarded (`#_`) values. Returns the next character without consuming it.
    ///
    /// # Errors
    /// Fails if a discarded value is not valid EDN.
    pub fn peek(&mut self) -> Result<Option<char>, SyntaxError> {
        self.peek_at_depth(0)
    }

    fn peek_at_depth(&mut self, depth: usize) -> Result<Option<char>, SyntaxError> {
        loop {
            let rest = &self.text[self.at..];
            let trimmed = rest.trim_start_matches(|c: char| c.is_whitespace() || c == ',');
            self.at += rest.len() - trimmed.len();
            if trimmed.starts_with(';') {
                self.at += trimmed.find('\n').unwrap_or(trimmed.len());
            } else if trimmed.starts_with("#_") {
                let begin = self.at;
                self.at += 2;
                self.value_at_depth(depth + 1)?.ok_or_else(|| self.error_from(begin, "nothing follows this `#_`"))?;
            } else {
                return Ok(trimmed.chars().next());
            }
        }
    }

    /// Consumes the character that [`Self::peek`] returned.
    pub fn skip(&mut self, character: char) {
        self.at += character.len_utf8();
    }

    /// Parses the next value. Returns `None` at the end of the input.
    ///
    /// # Errors
    /// Fails if the value is not valid EDN.
    pub fn value(&mut self) -> Result<Option<Value>, SyntaxError> {
        self.value_at_depth(0)
    }

    /// Parses the next value as a map, which may have a tag. Returns `None` at the end of the input.
    ///
    /// # Errors
    /// Fails if the value is not valid EDN or not a map.
    pub fn map(&mut self) -> Result<Option<Entries>, SyntaxError> {
        self.drop_tag(0)?;
        let begin = self.at;
        match self.peek()? {
            None => Ok(None),
            Some('{') => self.entries(begin, 1).map(Some),
            Some(_) => {
                self.value()?;
                Err(self.error_from(begin, "expected a map"))
            }
        }
    }

    fn error_from(&self, begin: usize, message: &str) -> SyntaxError {
        SyntaxError { span: begin..self.at.max(begin), message: message.to_owned() }
    }

    fn value_at_depth(&mut self, depth: usize) -> Result<Option<Value>, SyntaxError> {
        if depth > DEPTH_MAX {
            return Err(self.error_from(self.at, "collections are nested too deeply"));
        }
        self.drop_tag(depth)?;
        let Some(first) = self.peek_at_depth(depth)? else { return Ok(None) };
        let begin = self.at;
        match first {
            '[' => self.items(begin, ']', depth + 1).map(|items| Some(Value::Array(items))),
            '(' => self.items(begin, ')', depth + 1).map(|items| Some(Value::Array(items))),
            '{' => {
                let entries = self.entries(begin, depth + 1)?;
                Ok(Some(Value::Object(entries.into_iter().map(|(key, value, _)| (key, value)).collect::<Map<_, _>>())))
            }
            '#' => {
                // Tags were skipped above, so this is a set. Sort its members, because their order is not significant.
                self.skip('#');
                let mut items = self.items(begin, '}', depth + 1)?;
                items.sort_by_cached_key(Value::to_string);
                Ok(Some(Value::Array(items)))
            }
            '"' => self.string(begin).map(|text| Some(Value::String(text))),
            '\\' => self.character(begin).map(|text| Some(Value::String(text))),
            ']' | ')' | '}' => {
                self.skip(first);
                Err(self.error_from(begin, &format!("unmatched `{first}`")))
            }
            _ => self.atom(begin).map(Some),
        }
    }

    /// Skips any `#tag` prefixes at the current position.
    fn drop_tag(&mut self, depth: usize) -> Result<(), SyntaxError> {
        while self.peek_at_depth(depth)? == Some('#') && !self.text[self.at..].starts_with("#{") {
            let begin = self.at;
            self.skip('#');
            if self.word().is_empty() {
                return Err(self.error_from(begin, "a tag has no name"));
            }
        }
        Ok(())
    }

    fn items(&mut self, begin: usize, close: char, depth: usize) -> Result<Vec<Value>, SyntaxError> {
        let mut items = Vec::new();
        self.at += 1;
        loop {
            match self.peek_at_depth(depth)? {
                Some(next) if next == close => {
                    self.skip(next);
                    return Ok(items);
                }
                Some(_) => items.extend(self.value_at_depth(depth)?),
                None => return Err(self.unclosed(begin)),
            }
        }
    }

    fn entries(&mut self, begin: usize, depth: usize) -> Result<Entries, SyntaxError> {
        let mut entries = Entries::new();
        self.at += 1;
        loop {
            match self.peek_at_depth(depth)? {
                None => return Err(self.unclosed(begin)),
                Some('}') => {
                    self.skip('}');
                    return Ok(entries);
                }
                Some(_) => {}
            }
            let key_begin = self.at;
            let Some(key) = self.value_at_depth(depth)? else { return Err(self.unclosed(begin)) };
            match self.peek_at_depth(depth)? {
                None => return Err(self.unclosed(begin)),
                Some('}') => return Err(self.error_from(key_begin, "this key has no value")),
                Some(_) => {}
            }
            let value_begin = self.at;
            let Some(value) = self.value_at_depth(depth)? else { return Err(self.unclosed(begin)) };
            let key = match key {
                Value::String(text) => text,
                other => other.to_string(),
            };
            entries.push((key, value, value_begin..self.at));
        }
    }

    fn unclosed(&self, begin: usize) -> SyntaxError {
        SyntaxError { span: begin..begin + 1, message: "this is never closed".to_owned() }
    }

    fn string(&mut self, begin: usize) -> Result<String, SyntaxError> {
        let mut text = String::new();
        self.skip('"');
        let mut characters = self.text[self.at..].char_indices();
        while let Some((offset, character)) = characters.next() {
            match character {
                '"' => {
                    self.at += offset + 1;
                    return Ok(text);
                }
                '\\' => {
                    let escape = characters.next().map(|(_, escape)| escape);
                    let plain = match escape {
                        Some('n') => Some('\n'),
                        Some('t') => Some('\t'),
                        Some('r') => Some('\r'),
                        Some('b') => Some('\u{8}'),
                        Some('f') => Some('\u{c}'),
                        Some('\\') => Some('\\'),
                        Some('"') => Some('"'),
                        Some('u') => {
                            let mut take = |count| characters.by_ref().take(count).map(|(_, c)| c).collect::<String>();
                            hexadecimal(&take(4)).and_then(|code| {
                                char::from_u32(code).or_else(|| {
                                    // A surrogate is valid only as the first of a pair.
                                    let second = hexadecimal(take(6).strip_prefix("\\u")?)?;
                                    char::decode_utf16([code as u16, second as u16]).next()?.ok()
                                })
                            })
                        }
                        _ => None,
                    };
                    let Some(plain) = plain else {
                        let span = self.at + offset..self.at + offset + 1;
                        return Err(SyntaxError { span, message: "invalid escape sequence".to_owned() });
                    };
                    text.push(plain);
                }
                other => text.push(other),
            }
        }
        self.at = self.text.len();
        Err(SyntaxError { span: begin..begin + 1, message: "this string is never closed".to_owned() })
    }

    fn character(&mut self, begin: usize) -> Result<String, SyntaxError> {
        self.skip('\\');
        // The first character after the backslash is taken literally, even if it is a delimiter.
        let Some(first) = self.text[self.at..].chars().next() else {
            return Err(self.error_from(begin, "expected a character after the backslash"));
        };
        let name_begin = self.at;
        self.skip(first);
        self.word();
        let name = &self.text[name_begin..self.at];
        let named = match name {
            "newline" => Some('\n'),
            "return" => Some('\r'),
            "space" => Some(' '),
            "tab" => Some('\t'),
            _ if name.chars().count() == 1 => Some(first),
            _ => name.strip_prefix('u').and_then(hexadecimal).and_then(char::from_u32),
        };
        named.map(String::from).ok_or_else(|| self.error_from(begin, "unknown character name"))
    }

    /// Consumes and returns the longest run of characters allowed in a number, keyword or symbol.
    fn word(&mut self) -> &'t str {
        let rest = &self.text[self.at..];
        let end = rest.find(|c: char| c.is_whitespace() || ",;\"()[]{}\\".contains(c)).unwrap_or(rest.len());
        self.at += end;
        &rest[..end]
    }

    fn atom(&mut self, begin: usize) -> Result<Value, SyntaxError> {
        let word = self.word();
        let plain = match word {
            "nil" => return Ok(Value::Null),
            "true" => return Ok(Value::Bool(true)),
            "false" => return Ok(Value::Bool(false)),
            _ => word.strip_prefix(':').unwrap_or(word),
        };
        if plain.is_empty() {
            return Err(self.error_from(begin, "a keyword has no name"));
        }
        let numeric = word.strip_prefix(['-', '+']).unwrap_or(word).starts_with(|c: char| c.is_ascii_digit());
        if !numeric {
            return Ok(Value::String(plain.to_owned()));
        }
        let digits = word.strip_prefix('+').unwrap_or(word);
        if let Ok(number) = digits.strip_suffix('N').unwrap_or(digits).parse::<i64>() {
            return Ok(number.into());
        }
        let float = digits.strip_suffix('M').unwrap_or(digits).parse::<f64>().ok();
        // Ratios and integers that exceed 64 bits are kept as strings.
        let keep_as_text = word.chars().all(|c| c.is_ascii_digit() || "+-/N".contains(c));
        if !keep_as_text && !numbers::is_exact(digits.strip_suffix('M').unwrap_or(digits)) {
            return Err(self.error_from(begin, numbers::INEXACT));
        }
        match float.filter(|_| !keep_as_text).and_then(Number::from_f64) {
            Some(number) => Ok(Value::Number(number)),
            None if keep_as_text => Ok(Value::String(word.to_owned())),
            None => Err(self.error_from(begin, "invalid number")),
        }
    }
}

fn hexadecimal(digits: &str) -> Option<u32> {
    let proper = digits.len() == 4 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    proper.then(|| u32::from_str_radix(digits, 16).ok()).flatten()
}

/// Returns the byte range of the value for `key` in the source text of a map.
pub(super) fn field(map: &str, key: &str) -> Option<Range<usize>> {
    let entries = Reader::new(map).map().ok().flatten()?;
    entries.into_iter().find(|(name, ..)| name == key).map(|(.., span)| span)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_surrogate_pairs_stay_distinct() {
        let value = |text| Some(Reader::new(text).map().ok()??.remove(0).1);
        assert_eq!(value(r#"{:value "\ud83d\ude00\ud83d\ude01"}"#), Some("😀😁".into()));
        assert_eq!(value(r#"{:value "\ud83d alone"}"#), None);
    }
}
