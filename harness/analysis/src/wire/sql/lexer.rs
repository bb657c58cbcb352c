//! Splits SQL into tokens. It drops comments, and never fails.

use super::Dialect;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Token<'a> {
    /// A keyword, or an identifier without quotes.
    Word(&'a str),
    /// An identifier in quotes, without them.
    Quoted(&'a str),
    /// The text of a literal. It is empty for a parameter, a boolean and NULL.
    Value(&'a str),
    Symbol(&'a str),
}

impl<'a> Token<'a> {
    /// Whether this is the given keyword or symbol.
    pub fn is(self, text: &str) -> bool {
        matches!(self, Self::Word(own) | Self::Symbol(own) if own.eq_ignore_ascii_case(text))
    }

    pub fn is_any(self, texts: &[&str]) -> bool {
        texts.iter().any(|text| self.is(text))
    }

    pub fn identifier(self) -> Option<&'a str> {
        match self {
            Self::Word(name) | Self::Quoted(name) => Some(name),
            Self::Value(_) | Self::Symbol(_) => None,
        }
    }
}

pub(super) fn tokens(text: &str, dialect: Dialect) -> Vec<Token<'_>> {
    let mut lexer = Lexer { rest: text, dialect };
    let mut tokens = Vec::new();
    while let Some(token) = lexer.next_token() {
        push_normalized(&mut tokens, token);
    }
    tokens
}

/// Merges the tokens that depend on a value into that value: its sign, its cast, NULL and booleans.
fn push_normalized<'a>(tokens: &mut Vec<Token<'a>>, token: Token<'a>) {
    let precedes_operand = |token: Token| match token {
        Token::Symbol(symbol) => !matches!(symbol, ")" | "]"),
        _ => token.is_any(&["SELECT", "THEN", "ELSE", "WHEN", "AND", "OR", "BETWEEN"]),
    };
    match (&tokens[..], token) {
        (&[.., before, Token::Symbol("-")], Token::Value(_)) if precedes_operand(before) => {
            tokens.pop();
            tokens.push(token);
        }
        ([.., Token::Value(_), Token::Symbol("::")], Token::Word(_)) => _ = tokens.pop(),
        ([.., Token::Value(_), Token::Symbol("[")], Token::Symbol("]")) => _ = tokens.pop(),
        ([.., before], _) if token.is_any(&["NULL", "TRUE", "FALSE"]) && !before.is_any(&["IS", "NOT"]) => {
            tokens.push(Token::Value(""));
        }
        _ => tokens.push(token),
    }
}

struct Lexer<'a> {
    rest: &'a str,
    dialect: Dialect,
}

impl<'a> Lexer<'a> {
    fn next_token(&mut self) -> Option<Token<'a>> {
        self.skip_comments();
        let is_postgres = self.dialect == Dialect::Postgres;
        let has_escapes = self.dialect == Dialect::MySql { has_backslash_escapes: true };
        Some(match self.rest.as_bytes() {
            [] => return None,
            [b'\'', ..] => Token::Value(self.quoted(has_escapes)),
            [prefix @ (b'E' | b'e' | b'X' | b'x' | b'B' | b'b' | b'N' | b'n'), b'\'', ..] => {
                self.take(1);
                Token::Value(self.quoted(has_escapes || prefix.eq_ignore_ascii_case(&b'e')))
            }
            [b'"', ..] if !is_postgres => Token::Value(self.quoted(has_escapes)),
            [b'"' | b'`', ..] => Token::Quoted(self.quoted(false)),
            [b'?', ..] if !is_postgres => {
                self.take(1);
                Token::Value("")
            }
            [b'$', ..] if is_postgres => self.after_dollar(),
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
                Token::Value(self.take_while(|byte| is_word_byte(byte) || byte == b'.'))
            }
            [b'@', ..] if !is_postgres => Token::Word(self.take_while(|byte| is_word_byte(byte) || byte == b'@')),
            [first, ..] if is_word_byte(*first) => Token::Word(self.take_while(is_word_byte)),
            [b'-', b'>', b'>', ..] => Token::Symbol(self.take(3)),
            [b':', b':', ..] | [b'|', b'|', ..] | [b'<' | b'>' | b'!', b'=', ..] | [b'<' | b'-' | b'@', b'>', ..] => {
                Token::Symbol(self.take(2))
            }
            _ => Token::Symbol(self.take(1)),
        })
    }

    fn skip_comments(&mut self) {
        let is_postgres = self.dialect == Dialect::Postgres;
        loop {
            self.take_while(|byte| byte <= b' ');
            match self.rest.as_bytes() {
                // In MySQL, `1--1` is a subtraction.
                [b'-', b'-', next, ..] if !is_postgres && *next > b' ' => return,
                [b'-', b'-', ..] => _ = self.take_while(|byte| byte != b'\n'),
                [b'#', ..] if !is_postgres => _ = self.take_while(|byte| byte != b'\n'),
                [b'/', b'*', ..] => self.skip_block_comment(is_postgres),
                _ => return,
            }
        }
    }

    fn skip_block_comment(&mut self, may_nest: bool) {
        let mut depth = 1;
        let mut length = 2;
        while depth > 0 && length < self.rest.len() {
            match self.rest.as_bytes()[length..] {
                [b'*', b'/', ..] => depth -= 1,
                [b'/', b'*', ..] if may_nest => depth += 1,
                _ => {
                    length += 1;
                    continue;
                }
            }
            length += 2;
        }
        self.take(length);
    }

    /// Reads from an opening quote to its closing quote, and returns the text between them.
    fn quoted(&mut self, has_escapes: bool) -> &'a str {
        let quote = self.take(1).as_bytes()[0];
        let mut length = 0;
        while length < self.rest.len() {
            length += match self.rest.as_bytes()[length..] {
                [first, second, ..] if first == quote && second == quote => 2,
                [first, ..] if first == quote => break,
                [b'\\', ..] if has_escapes => 2,
                _ => 1,
            };
        }
        let text = self.take(length);
        self.take(1);
        text
    }

    /// Reads a parameter such as `$1`, or a string such as `$tag$text$tag$`.
    fn after_dollar(&mut self) -> Token<'a> {
        let start = self.rest;
        self.take(1);
        let tag = self.take_while(|byte| is_word_byte(byte) && byte != b'$');
        if !self.rest.starts_with('$') {
            return Token::Value("");
        }
        self.take(1);
        let delimiter = &start[..tag.len() + 2];
        let (text, rest) = self.rest.split_once(delimiter).unwrap_or((self.rest, ""));
        self.rest = rest;
        Token::Value(text)
    }

    /// Every caller splits next to an ASCII byte or at the end, so never inside a character.
    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(length.min(self.rest.len()));
        self.rest = rest;
        taken
    }

    fn take_while(&mut self, accepts: impl Fn(u8) -> bool) -> &'a str {
        self.take(self.rest.bytes().take_while(|&byte| accepts(byte)).count())
    }
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$') || !byte.is_ascii()
}

/// Iterates over the indexes and tokens outside of parentheses and brackets, until one closes that was already open.
pub(super) fn top_level<'a>(tokens: &[Token<'a>]) -> impl Iterator<Item = (usize, Token<'a>)> {
    let mut depth = 0_usize;
    let marked = tokens.iter().copied().enumerate().map_while(move |(index, token)| {
        match token {
            Token::Symbol("(" | "[") => depth += 1,
            Token::Symbol(")" | "]") => depth = depth.checked_sub(1)?,
            _ => {}
        }
        Some((depth == 0).then_some((index, token)))
    });
    marked.flatten()
}

/// Returns the number of tokens from an opening parenthesis to its closing one, or to the end.
pub(super) fn group_length(tokens: &[Token]) -> usize {
    top_level(tokens).next().map_or(tokens.len(), |(index, _)| index + 1)
}
