//! Splits and edits commands and values, and keeps their references to variables.

use std::ops::Range;

pub(crate) use ferret_scenario::text::secrets::HOLE;
use ferret_scenario::text::variables::{Operator, Part, Reference, Template};

use crate::compose::files::base_name;

/// A template as one string, which can be searched.
pub(crate) struct Flat {
    pub(crate) text: String,
    holes: Vec<Hole>,
}

struct Hole {
    offset: usize,
    reference: Reference,
}

pub(crate) struct Edit {
    pub(crate) range: Range<usize>,
    pub(crate) replacement: Template,
}

impl Flat {
    pub(crate) fn new(template: &Template) -> Self {
        let mut text = String::new();
        let mut holes = Vec::new();
        for part in &template.parts {
            match part {
                Part::Text(literal) => text.push_str(literal),
                Part::Reference(reference) => {
                    holes.push(Hole { offset: text.len(), reference: reference.clone() });
                    text.push(HOLE);
                }
            }
        }
        Self { text, holes }
    }

    pub(crate) fn slice(&self, range: Range<usize>) -> Template {
        let mut template = Template::default();
        let mut start = range.start;
        let first = self.holes.partition_point(|hole| hole.offset < range.start);
        for hole in self.holes[first..].iter().take_while(|hole| hole.offset < range.end) {
            template.push_text(&self.text[start..hole.offset]);
            template.parts.push(Part::Reference(hole.reference.clone()));
            start = hole.offset + HOLE.len_utf8();
        }
        template.push_text(&self.text[start..range.end]);
        template
    }

    /// Applies `edits`. Of two that overlap, only the one that starts first applies.
    pub(crate) fn edited(&self, mut edits: Vec<Edit>) -> Template {
        edits.sort_by_key(|edit| edit.range.start);
        let mut template = Template::default();
        let mut done = 0;
        for edit in edits {
            if edit.range.start >= done {
                append(&mut template, &self.slice(done..edit.range.start));
                append(&mut template, &edit.replacement);
                done = edit.range.end;
            }
        }
        append(&mut template, &self.slice(done..self.text.len()));
        template
    }
}

/// Returns the template `${name}`.
pub(crate) fn reference(name: &str) -> Template {
    Template { parts: vec![Part::Reference(Reference { name: name.to_owned(), modifier: None })] }
}

pub(crate) fn append(template: &mut Template, other: &Template) {
    for part in &other.parts {
        match part {
            Part::Text(text) => template.push_text(text),
            Part::Reference(_) => template.parts.push(part.clone()),
        }
    }
}

/// Applies `change` to the default and the alternative of each reference.
pub(crate) fn change_defaults(template: &mut Template, mut change: impl FnMut(&str, &Template) -> Template) {
    for part in &mut template.parts {
        if let Part::Reference(Reference { name, modifier: Some(modifier) }) = part
            && modifier.operator != Operator::Required
        {
            modifier.word = change(name, &modifier.word);
        }
    }
}

pub(crate) struct Split {
    pub(crate) words: Vec<Template>,
    /// Whether an operator of the shell, such as `&&`, ended the command early.
    pub(crate) is_cut: bool,
}

/// Splits a command as Compose does: at blanks outside quotes, up to the first operator of the shell. Returns `None`
/// if a quote is not closed.
pub(crate) fn split(command: &Template) -> Option<Split> {
    let flat = Flat::new(command);
    let mut words = Vec::new();
    let mut word: Option<Template> = None;
    let mut quote = None;
    let mut is_escaped = false;
    for (offset, character) in flat.text.char_indices() {
        match character {
            _ if is_escaped => is_escaped = false,
            '\\' if quote != Some('\'') => {
                is_escaped = true;
                continue;
            }
            '"' | '\'' if quote.is_none() || quote == Some(character) => {
                quote = quote.xor(Some(character));
                word.get_or_insert_default();
                continue;
            }
            ' ' | '\t' | '\r' | '\n' if quote.is_none() => {
                words.extend(word.take());
                continue;
            }
            ';' | '&' | '|' | '<' | '>' if quote.is_none() => {
                let is_descriptor = |word: &Template| character == '>' && matches!(word.as_literal(), Some("1" | "2"));
                words.extend(word.filter(|word| !is_descriptor(word)));
                return Some(Split { words, is_cut: true });
            }
            _ => {}
        }
        append(word.get_or_insert_default(), &flat.slice(offset..offset + character.len_utf8()));
    }
    words.extend(word);
    (quote.is_none() && !is_escaped).then_some(Split { words, is_cut: false })
}

/// Returns the words of a command that does what `sh -c script` does. It has a shell only if the script needs one.
pub(crate) fn shell_command(script: &Template) -> Vec<Template> {
    const BUILTINS: [&str; 13] =
        ["cd", "command", "kill", "source", "type", ":", "exec", "exit", "export", "set", "ulimit", ".", "!"];
    let text = Flat::new(script).text;
    let program = text.split_whitespace().next().unwrap_or_default();
    let starts_with_program = !program.is_empty() && !program.contains('=') && !BUILTINS.contains(&program);
    let is_one_program = starts_with_program && !text.trim_end().contains(|c| ";&|()`\n".contains(c));
    let needs_shell = text.contains(|c| "$*?[{~#<>\\".contains(c) || c == HOLE);
    match split(script) {
        Some(split) if is_one_program && !needs_shell => split.words,
        // Without `exec`, some shells would keep SIGTERM from the program.
        _ => shell(if is_one_program { "exec " } else { "" }, script),
    }
}

pub(crate) fn shell(prefix: &str, script: &Template) -> Vec<Template> {
    let mut whole = Template::literal(prefix);
    append(&mut whole, script);
    vec![Template::literal("sh"), Template::literal("-c"), whole]
}

/// Returns the index of the script, if the command is of the form `sh -c script`.
pub(crate) fn script_index(words: &[Template]) -> Option<usize> {
    let is_shell = |word: &Template| word.as_literal().is_some_and(|it| matches!(base_name(it), "sh" | "bash" | "ash"));
    let is_flag = |text: &str| text.starts_with('-') && !text.starts_with("--") && text.contains('c');
    let shell = words.iter().position(is_shell)?;
    let flag = shell + words[shell..].iter().position(|word| word.as_literal().is_some_and(is_flag))?;
    (flag + 1 < words.len()).then_some(flag + 1)
}

/// Returns the places where `needle` occurs in `text`, and is not part of a longer name.
pub(crate) fn find_word(text: &str, needle: &str) -> Vec<Range<usize>> {
    let is_in_name = |c: char| c.is_alphanumeric() || "_-".contains(c);
    let ranges = text.match_indices(needle).map(|(start, _)| start..start + needle.len());
    ranges.filter(|it| !text[..it.start].ends_with(is_in_name) && !text[it.end..].starts_with(is_in_name)).collect()
}
