//! Text with references to variables: `$NAME`, `${NAME}`, `${NAME:-default}` and the like.
//!
//! `$$` is a dollar sign, and so is a `$` that neither a name nor a brace follows. The value of a variable is inserted
//! as it is, and is not searched for further references.

use std::fmt;

use super::Lookup;

/// The limit of references inside references.
const DEPTH_MAX: usize = 32;

/// The limit of an expanded text. Linux passes at most 128 KiB in one variable.
const LENGTH_BYTES_MAX: usize = 1 << 20;

/// Parses `text` as a [`Template`], and expands it.
///
/// # Errors
/// See [`Template::parse`] and [`Template::expand`].
pub fn interpolate(text: &str, lookup: Lookup<'_>) -> Result<String, TemplateError> {
    Template::parse(text)?.expand(lookup)
}

/// A parsed text. `Display` writes a text that parses to the same template.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Template {
    pub parts: Vec<Part>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    Text(String),
    Reference(Reference),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    pub name: String,
    pub modifier: Option<Modifier>,
}

/// The part of a reference after the name, such as `:-default`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Modifier {
    pub operator: Operator,
    /// Whether a colon precedes the operator.
    pub empty_is_unset: bool,
    pub word: Template,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    /// `-`: the word replaces an unset variable.
    Default,
    /// `?`: an unset variable is an error, and the word gives the reason.
    Required,
    /// `+`: the word replaces a variable that is set.
    Alternative,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    #[error("a `${{` has no closing `}}`; write `$$` for a dollar sign")]
    Unclosed,
    #[error("a `${{…}}` is neither `${{NAME}}` nor a form such as `${{NAME:-default}}`; write `$$` for a dollar sign")]
    BadReference,
    #[error("references are nested more than {DEPTH_MAX} deep")]
    TooDeep,
    #[error("the value is longer than {LENGTH_BYTES_MAX} bytes once its variables are replaced")]
    TooLong,
    /// `reason` is the word of `${NAME:?reason}`. Its own references are not expanded, because they may be secrets.
    #[error("the variable `{name}` needs a value{}{reason}", if reason.is_empty() { "" } else { ": " })]
    Missing { name: String, reason: String },
}

impl Template {
    /// # Errors
    /// If a `${` does not begin a valid reference.
    pub fn parse(text: &str) -> Result<Self, TemplateError> {
        Parser { rest: text }.template(0)
    }

    /// Returns the template that expands to `text`.
    pub fn literal(text: &str) -> Self {
        let mut template = Self::default();
        template.push_text(text);
        template
    }

    /// Returns the text of a template without references.
    pub fn as_literal(&self) -> Option<&str> {
        match self.parts.as_slice() {
            [] => Some(""),
            [Part::Text(text)] => Some(text),
            _ => None,
        }
    }

    /// Appends literal text.
    pub fn push_text(&mut self, text: &str) {
        match self.parts.last_mut() {
            Some(Part::Text(last)) => last.push_str(text),
            _ if text.is_empty() => {}
            _ => self.parts.push(Part::Text(text.to_owned())),
        }
    }

    /// Returns all references in the order of the text, including those inside others.
    pub fn references(&self) -> Vec<&Reference> {
        let mut references = Vec::new();
        for part in &self.parts {
            let Part::Reference(reference) = part else { continue };
            references.push(reference);
            references.extend(reference.modifier.iter().flat_map(|modifier| modifier.word.references()));
        }
        references
    }

    /// Replaces each reference. An unset variable without a modifier is empty.
    ///
    /// # Errors
    /// If a required variable is not set, or if the result is too long.
    pub fn expand(&self, lookup: Lookup<'_>) -> Result<String, TemplateError> {
        let mut expanded = String::new();
        self.expand_into(&mut expanded, lookup)?;
        Ok(expanded)
    }

    fn expand_into(&self, expanded: &mut String, lookup: Lookup<'_>) -> Result<(), TemplateError> {
        for part in &self.parts {
            match part {
                Part::Text(text) => expanded.push_str(text),
                Part::Reference(reference) => reference.expand_into(expanded, lookup)?,
            }
            if expanded.len() > LENGTH_BYTES_MAX {
                return Err(TemplateError::TooLong);
            }
        }
        Ok(())
    }
}

impl Reference {
    fn expand_into(&self, expanded: &mut String, lookup: Lookup<'_>) -> Result<(), TemplateError> {
        let value = lookup(&self.name);
        let Some(Modifier { operator, empty_is_unset, word }) = &self.modifier else {
            expanded.push_str(&value.unwrap_or_default());
            return Ok(());
        };
        let value = value.filter(|value| !(*empty_is_unset && value.is_empty()));
        match (operator, value) {
            (Operator::Default | Operator::Required, Some(value)) => expanded.push_str(&value),
            (Operator::Default, None) | (Operator::Alternative, Some(_)) => word.expand_into(expanded, lookup)?,
            (Operator::Alternative, None) => {}
            (Operator::Required, None) => {
                return Err(TemplateError::Missing { name: self.name.clone(), reason: word.to_string() });
            }
        }
        Ok(())
    }
}

impl fmt::Display for Template {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.parts.iter().try_for_each(|part| match part {
            Part::Text(text) => formatter.write_str(&text.replace('$', "$$")),
            Part::Reference(reference) => reference.fmt(formatter),
        })
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        let Some(Modifier { operator, empty_is_unset, word }) = &self.modifier else {
            return write!(formatter, "${{{name}}}");
        };
        let colon = if *empty_is_unset { ":" } else { "" };
        let sign = match operator {
            Operator::Default => '-',
            Operator::Required => '?',
            Operator::Alternative => '+',
        };
        write!(formatter, "${{{name}{colon}{sign}{word}}}")
    }
}

struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    /// Reads to the end of the text or, inside a reference, to the brace that closes it. Other braces inside a
    /// reference come in pairs, as in `${LIMITS:-{"size": 1}}`.
    fn template(&mut self, depth: usize) -> Result<Template, TemplateError> {
        let is_nested = depth > 0;
        let mut template = Template::default();
        let mut open_braces = 0_usize;
        while let Some(at) = self.rest.find(['$', '{', '}']) {
            template.push_text(self.take(at));
            match self.take(1) {
                "$" => match self.reference(depth)? {
                    Some(reference) => template.parts.push(Part::Reference(reference)),
                    None => template.push_text("$"),
                },
                "{" => {
                    open_braces += 1;
                    template.push_text("{");
                }
                _ if is_nested && open_braces == 0 => return Ok(template),
                _ => {
                    open_braces = open_braces.saturating_sub(1);
                    template.push_text("}");
                }
            }
        }
        if is_nested {
            return Err(TemplateError::Unclosed);
        }
        template.push_text(self.rest);
        Ok(template)
    }

    /// Reads the reference after a `$`. Returns `None` if the `$` stands for itself.
    fn reference(&mut self, depth: usize) -> Result<Option<Reference>, TemplateError> {
        if self.skip('$') {
            return Ok(None);
        }
        if !self.skip('{') {
            return Ok(self.name().map(|name| Reference { name, modifier: None }));
        }
        if depth == DEPTH_MAX {
            return Err(TemplateError::TooDeep);
        }
        let name = self.name().ok_or_else(|| self.malformed())?;
        if self.skip('}') {
            return Ok(Some(Reference { name, modifier: None }));
        }
        let empty_is_unset = self.skip(':');
        let operator = match self.rest.chars().next() {
            Some('-') => Operator::Default,
            Some('?') => Operator::Required,
            Some('+') => Operator::Alternative,
            _ => return Err(self.malformed()),
        };
        self.take(1);
        let word = self.template(depth + 1)?;
        Ok(Some(Reference { name, modifier: Some(Modifier { operator, empty_is_unset, word }) }))
    }

    fn name(&mut self) -> Option<String> {
        let length = self.rest.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_').count();
        let is_name = length > 0 && !self.rest.starts_with(|first: char| first.is_ascii_digit());
        is_name.then(|| self.take(length).to_owned())
    }

    fn malformed(&self) -> TemplateError {
        if self.rest.contains('}') { TemplateError::BadReference } else { TemplateError::Unclosed }
    }

    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }

    /// Skips `expected` if it comes next, and returns whether it did.
    fn skip(&mut self, expected: char) -> bool {
        let Some(rest) = self.rest.strip_prefix(expected) else { return false };
        self.rest = rest;
        true
    }
}
