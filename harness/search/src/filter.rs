//! Filter expressions that select scenarios, such as `tag(gate) & !name(soak)`.
//!
//! ```text
//! filter  = all { "|" all }            lowest precedence
//! all     = one { "&" one }
//! one     = "!" one | "(" filter ")" | ( "tag" | "name" | "path" ) "(" text ")"
//! ```
//!
//! A text with `*` or `?` is a glob over the whole value. Any other text must equal a tag, or be a substring of a name
//! or path. A text may be quoted with `'…'` or `"…"`, and must be quoted if it contains a parenthesis.

use std::ops::Range;

use ferret_scenario::{
    Scenario,
    text::{
        problem::{Problem, Problems, suggestion},
        wildcard::matches_glob,
    },
};

/// Maximum nesting depth of a filter. The limit prevents a stack overflow in the parser.
const DEPTH_MAX: usize = 64;

/// The most conditions in a filter. A chain of `|` or `&` is a tree as deep as it is long, and matching it recurses.
const CONDITIONS_MAX: usize = 1000;

/// A parsed expression that selects scenarios.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filter {
    Tag(Pattern),
    Name(Pattern),
    Path(Pattern),
    Not(Box<Filter>),
    And(Box<Filter>, Box<Filter>),
    Or(Box<Filter>, Box<Filter>),
}

/// A pattern for a tag, name or path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pattern {
    /// `*` matches any sequence of characters, and `?` matches one character.
    Glob(String),
    Text(String),
}

/// A syntax error in a filter, with its byte range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilterError {
    pub span: Range<usize>,
    /// The label shown under the caret.
    pub what: String,
    pub help: Option<String>,
}

impl Filter {
    /// Parses a filter expression.
    ///
    /// # Errors
    /// Returns the first syntax error.
    pub fn parse(text: &str) -> Result<Self, FilterError> {
        let mut parser = Parser { text, at: 0, depth: 0, conditions: 0 };
        let filter = parser.filter()?;
        match parser.peek() {
            None => Ok(filter),
            Some(')') => Err(parser.error_here("no parenthesis is open here", Some("remove it"))),
            Some(_) => {
                let help = "join two conditions with `&` (and) or `|` (or)";
                Err(parser.error_here("an operator is missing before this", Some(help)))
            }
        }
    }

    pub fn matches(&self, scenario: &Scenario) -> bool {
        match self {
            Self::Tag(pattern) => scenario.tags.iter().any(|tag| pattern.equals(tag)),
            Self::Name(pattern) => pattern.is_in(&scenario.name),
            Self::Path(pattern) => pattern.is_in(&scenario.path),
            Self::Not(filter) => !filter.matches(scenario),
            Self::And(one, other) => one.matches(scenario) && other.matches(scenario),
            Self::Or(one, other) => one.matches(scenario) || other.matches(scenario),
        }
    }
}

impl Filter {
    /// Returns each condition that none of the scenarios meets, such as `name(soak)`. It is often a misspelling.
    pub(crate) fn unmatched(&self, scenarios: &[Scenario]) -> Vec<String> {
        let (kind, pattern) = match self {
            Self::Tag(pattern) => ("tag", pattern),
            Self::Name(pattern) => ("name", pattern),
            Self::Path(pattern) => ("path", pattern),
            Self::Not(filter) => return filter.unmatched(scenarios),
            Self::And(one, other) | Self::Or(one, other) => {
                return [one.unmatched(scenarios), other.unmatched(scenarios)].concat();
            }
        };
        if scenarios.iter().any(|scenario| self.matches(scenario)) {
            return Vec::new();
        }
        let (Pattern::Glob(text) | Pattern::Text(text)) = pattern;
        vec![format!("{kind}({text})")]
    }
}

impl FilterError {
    /// Converts this error to a diagnostic for a filter that is not part of a file, such as a command-line argument.
    pub fn problem(self, source: &str, text: &str) -> Problem {
        let mut problems = Problems::new(source, text);
        problems.add(&self.span, "this filter cannot be read", self.what, self.help);
        problems.into_sorted().remove(0)
    }
}

impl Pattern {
    fn new(text: String) -> Self {
        if text.contains(['*', '?']) { Self::Glob(text) } else { Self::Text(text) }
    }

    fn equals(&self, value: &str) -> bool {
        match self {
            Self::Glob(glob) => matches_glob(glob, value),
            Self::Text(text) => text == value,
        }
    }

    fn is_in(&self, value: &str) -> bool {
        match self {
            Self::Glob(glob) => matches_glob(glob, value),
            Self::Text(text) => value.contains(text.as_str()),
        }
    }
}

const KINDS: [&str; 3] = ["tag", "name", "path"];

struct Parser<'t> {
    text: &'t str,
    at: usize,
    depth: usize,
    conditions: usize,
}

impl Parser<'_> {
    fn filter(&mut self) -> Result<Filter, FilterError> {
        let mut filter = self.all()?;
        while self.eat('|') {
            filter = Filter::Or(Box::new(filter), Box::new(self.all()?));
        }
        Ok(filter)
    }

    fn all(&mut self) -> Result<Filter, FilterError> {
        let mut filter = self.one()?;
        while self.eat('&') {
            filter = Filter::And(Box::new(filter), Box::new(self.one()?));
        }
        Ok(filter)
    }

    fn one(&mut self) -> Result<Filter, FilterError> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(self.error_here("nested too deeply", Some(&format!("use at most {DEPTH_MAX} levels"))));
        }
        let filter = match self.peek() {
            Some('!') => {
                self.at += 1;
                Filter::Not(Box::new(self.one()?))
            }
            Some('(') => {
                let open = self.at;
                self.at += 1;
                let filter = self.filter()?;
                self.close(open)?;
                filter
            }
            _ => self.condition()?,
        };
        self.depth -= 1;
        Ok(filter)
    }

    fn condition(&mut self) -> Result<Filter, FilterError> {
        self.conditions += 1;
        if self.conditions > CONDITIONS_MAX {
            let help = "select the scenarios by a common tag, or by a pattern such as name(leader-*)";
            return Err(self.error_here(&format!("a filter has at most {CONDITIONS_MAX} conditions"), Some(help)));
        }

        let start = self.at;
        let rest = &self.text[start..];
        let length = rest.find(|c: char| !(c.is_alphanumeric() || c == '-' || c == '_')).unwrap_or(rest.len());
        let kind = &rest[..length];
        if kind.is_empty() {
            let what = "a condition is missing here";
            return Err(self.error_here(what, Some("write tag(…), name(…) or path(…)")));
        }
        let span = start..start + length;
        if !KINDS.contains(&kind) {
            let help = suggestion(kind, &KINDS);
            return Err(FilterError { span, what: "no such condition".into(), help: Some(help) });
        }
        self.at += length;
        let open = self.at;
        if !self.eat('(') {
            return Err(FilterError { span, what: "missing pattern".into(), help: Some(format!("write {kind}(…)")) });
        }
        let pattern = Pattern::new(self.pattern(open)?);
        self.close(open)?;
        Ok(match kind {
            "tag" => Filter::Tag(pattern),
            "name" => Filter::Name(pattern),
            _ => Filter::Path(pattern),
        })
    }

    fn pattern(&mut self, open: usize) -> Result<String, FilterError> {
        let quote = self.peek().filter(|c| matches!(c, '\'' | '"'));
        if let Some(quote) = quote {
            let start = self.at;
            let Some(length) = self.text[start + 1..].find(quote) else {
                return Err(FilterError {
                    span: start..start + 1,
                    what: "this quote is never closed".into(),
                    help: Some(format!("add {quote} after the text")),
                });
            };
            self.at = start + 1 + length + 1;
            return Ok(self.text[start + 1..start + 1 + length].to_owned());
        }
        let start = self.at;
        let length = self.text[start..].find(['(', ')']).unwrap_or(self.text.len() - start);
        self.at += length;
        let text = self.text[start..self.at].trim();
        if text.is_empty() {
            let help = Some("write what to look for: tag(gate), name(leader-*)".into());
            return Err(FilterError {
                span: open..(self.at + 1).min(self.text.len()),
                what: "empty pattern".into(),
                help,
            });
        }
        Ok(text.to_owned())
    }

    fn close(&mut self, open: usize) -> Result<(), FilterError> {
        if self.eat(')') {
            return Ok(());
        }
        let what = "this parenthesis is never closed";
        match self.peek() {
            None => {
                Err(FilterError { span: open..open + 1, what: what.into(), help: Some("add `)` where it ends".into()) })
            }
            Some(_) => Err(self.error_here("`)` is missing before this", None)),
        }
    }

    /// Skips whitespace and returns the next character without consuming it.
    fn peek(&mut self) -> Option<char> {
        let rest = &self.text[self.at..];
        self.at += rest.len() - rest.trim_start().len();
        self.text[self.at..].chars().next()
    }

    fn eat(&mut self, wanted: char) -> bool {
        let found = self.peek() == Some(wanted);
        if found {
            self.at += wanted.len_utf8();
        }
        found
    }

    /// Creates an error that points at the next character, or at the end of the input.
    fn error_here(&mut self, what: &str, help: Option<&str>) -> FilterError {
        let length = self.peek().map_or(0, char::len_utf8);
        FilterError { span: self.at..self.at + length, what: what.to_owned(), help: help.map(str::to_owned) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scenario(name: &str, tags: &[&str]) -> Scenario {
        let text = format!(
            "version = 1\nname = \"{name}\"\ntags = {tags:?}\nrun = {{ duration = \"1s\" }}\ncluster = {{ nodes = 1 }}\n\
             queues = [{{ name = \"q\" }}]\npublishers = [{{ name = \"p\", queue = \"q\", rate = 1 }}]\n"
        );
        Scenario::parse(&format!("scenarios/gate/{name}.toml"), &text).expect("the scenario is valid")
    }

    fn picks(filter: &str, scenario: &Scenario) -> bool {
        Filter::parse(filter).expect(filter).matches(scenario)
    }

    #[test]
    fn operators_have_the_usual_precedence() {
        let one = scenario("leader-loss", &["gate", "quorum"]);
        for (filter, expected) in [
            ("tag(gate)", true),
            ("tag(gat)", false),
            ("tag(g*)", true),
            ("tag(g?te)", true),
            ("name(leader)", true),
            ("name(lead*)", true),
            ("name(eade*)", false),
            ("name(*loss)", true),
            ("path(scenarios/gate/)", true),
            ("path(*/gate/*.toml)", true),
            ("tag(gate) & !name(soak)", true),
            ("!tag(gate) | name(loss)", true),
            ("!(tag(gate) | name(loss))", false),
            ("tag(x) & tag(y) | tag(gate)", true),
            ("tag(x) & (tag(y) | tag(gate))", false),
            ("!!tag(gate)", true),
            ("name('leader-loss')", true),
            ("name(\"leader(\")", false),
        ] {
            assert_eq!(picks(filter, &one), expected, "{filter}");
        }
    }

    #[test]
    fn a_syntax_error_has_a_span_and_a_help_text() {
        for (filter, span, what, help) in [
            ("tga(gate)", 0..3, "no such condition", "did you mean `tag`?"),
            ("tag", 0..3, "missing pattern", "write tag(…)"),
            ("tag()", 3..5, "empty pattern", "write what to look for: tag(gate), name(leader-*)"),
            ("tag(gate", 3..4, "this parenthesis is never closed", "add `)` where it ends"),
            ("tag(gate) name(x)", 10..11, "an operator is missing before this", "join two conditions with"),
            ("tag(gate) &", 11..11, "a condition is missing here", "write tag(…), name(…) or path(…)"),
            ("tag(gate))", 9..10, "no parenthesis is open here", "remove it"),
            ("name('x)", 5..6, "this quote is never closed", "add ' after the text"),
            ("", 0..0, "a condition is missing here", "write tag(…)"),
        ] {
            let mistake = Filter::parse(filter).expect_err(filter);
            assert_eq!((mistake.span, mistake.what.as_str()), (span, what), "{filter}");
            assert!(
                mistake.help.as_deref().is_some_and(|actual| actual.starts_with(help)),
                "{filter}: {:?}",
                mistake.help
            );
        }
    }

    #[test]
    fn deep_nesting_does_not_overflow_the_stack() {
        assert!(Filter::parse(&"!".repeat(100_000)).is_err());
        assert!(Filter::parse(&"(".repeat(100_000)).is_err());
    }

    #[test]
    fn a_chain_works_up_to_its_limit_and_is_refused_beyond() {
        let scenarios = [scenario("s", &["a"])];
        for link in ["tag(a) | ", "tag(a) & "] {
            let longest = Filter::parse(&(link.repeat(CONDITIONS_MAX - 1) + "name(s)")).unwrap();
            assert!(longest.matches(&scenarios[0]));
            assert_eq!(longest.clone().unmatched(&scenarios), [""; 0]);

            let error = Filter::parse(&(link.repeat(100_000) + "name(s)")).unwrap_err();
            assert_eq!(error.what, "a filter has at most 1000 conditions");
        }
    }
}
