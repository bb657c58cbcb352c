//! Traces a position in a merged scenario back to the file that it came from.
//!
//! A position is first turned into the path of its key, such as `processes`, the table named `api`, `count`. The first
//! file that has this path is the one whose value the merge has kept.

use std::{collections::BTreeMap, ops::Range};

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use super::{ScenarioFiles, SourceFile};
use crate::{Problem, Problems, line_of};

/// Precedes the number with which a help text refers to another line.
const LINE: &str = "in line ";

/// A line of one of a scenario's files.
#[derive(Debug, PartialEq, Eq)]
pub struct Place {
    pub path: String,
    pub line: u32,
}

/// Selects a value in its table or array.
#[derive(Clone, PartialEq, Eq)]
enum Selector {
    Key(String),
    /// The table with this name, after `earlier` others that have it too.
    Named {
        name: String,
        earlier: usize,
    },
    Index(usize),
}

/// A value, and the key before it if it is in a table.
struct Node<'a> {
    selector: Selector,
    key: Option<Range<usize>>,
    value: &'a Spanned<DeValue<'a>>,
}

/// A key or a value of the merged text.
struct Target {
    path: Vec<Selector>,
    is_key: bool,
    span: Range<usize>,
}

/// The parsed merged text, and the parsed files.
struct Tracer<'a> {
    merged: DeValue<'a>,
    files: Vec<(&'a SourceFile, DeValue<'a>)>,
}

impl ScenarioFiles {
    /// Returns the origin of `span` in `merged`, which is the merged text or an edited copy.
    pub fn place(&self, merged: &str, span: &Range<usize>) -> Place {
        let (file, span) = Tracer::new(self, merged).origin(span);
        Place { path: file.path.clone(), line: line_of(&file.text, span.start) }
    }

    /// Moves the problems of the merged text to the files.
    pub(crate) fn relocate(&self, problems: Vec<Problem>) -> Vec<Problem> {
        if !self.has_base() {
            return problems;
        }
        let mut by_file: Vec<Problems> = self.0.iter().map(|file| Problems::new(&file.path, &file.text)).collect();
        for of_one_text in problems.chunk_by(Problem::has_same_source) {
            let merged = of_one_text[0].source_text();
            let tracer = Tracer::new(self, merged);
            for problem in of_one_text {
                let (file, span) = tracer.origin(&problem.span());
                let help = problem.help.as_ref().map(|help| tracer.renumber(help, merged).unwrap_or(help.clone()));
                let index = self.0.iter().position(|other| other.path == file.path).unwrap_or(0);
                by_file[index].add(&span, &problem.message, problem.label(), help);
            }
        }
        by_file.into_iter().flat_map(Problems::into_sorted).collect()
    }
}

impl<'a> Tracer<'a> {
    fn new(files: &'a ScenarioFiles, merged: &'a str) -> Self {
        let parse = |text: &'a str| DeValue::Table(DeTable::parse_recoverable(text).0.into_inner());
        Self { merged: parse(merged), files: files.0.iter().map(|file| (file, parse(&file.text))).collect() }
    }

    /// A value that no file has, such as an imported queue, belongs to the nearest table around it that one has.
    fn origin(&self, span: &Range<usize>) -> (&'a SourceFile, Range<usize>) {
        let whole_file = (self.files[0].0, 0..0);
        let Some(target) = innermost(&self.merged, span).filter(|_| *span != (0..0)) else { return whole_file };
        for length in (1..=target.path.len()).rev() {
            for (file, document) in &self.files {
                let Some(node) = find(document, &target.path[..length]) else { continue };
                let found = node.key.filter(|_| target.is_key).unwrap_or(node.value.span());
                let is_same_text = length == target.path.len() && found.len() == target.span.len();
                let start = found.start + (span.start - target.span.start);
                let part = start..found.end.min(start + span.len());
                return (file, if is_same_text && file.text.get(part.clone()).is_some() { part } else { found });
            }
        }
        whole_file
    }

    /// Returns `help` with the place to which its line number refers, if it has one.
    fn renumber(&self, help: &str, merged: &str) -> Option<String> {
        let (before, after) = help.split_once(LINE)?;
        let rest = after.trim_start_matches(|next: char| next.is_ascii_digit());
        let number: usize = after[..after.len() - rest.len()].parse().ok()?;
        let line_start: usize = merged.split_inclusive('\n').take(number.checked_sub(1)?).map(str::len).sum();
        let start = merged.len() - merged[line_start..].trim_start().len();
        let (file, span) = self.origin(&(start..start + 1));
        Some(format!("{before}{LINE}{} of {}{rest}", line_of(&file.text, span.start), file.path))
    }
}

/// Returns the smallest key or value below `parent` that covers `span`. The span of a table with a header does not
/// cover its keys, so the search visits all values.
fn innermost(parent: &DeValue<'_>, span: &Range<usize>) -> Option<Target> {
    let of_child = |Node { selector, key, value }: Node<'_>| {
        let own = |found: Range<usize>, is_key| {
            let covers = found.contains(&span.start) && span.end <= found.end;
            covers.then(|| Target { path: Vec::new(), is_key, span: found })
        };
        let mut target =
            innermost(value.get_ref(), span).or_else(|| own(key?, true)).or_else(|| own(value.span(), false))?;
        target.path.insert(0, selector);
        Some(target)
    };
    children(parent).into_iter().filter_map(of_child).min_by_key(|target| target.span.len())
}

fn find<'a>(document: &'a DeValue<'a>, path: &[Selector]) -> Option<Node<'a>> {
    let (first, rest) = path.split_first()?;
    let node = children(document).into_iter().find(|node| node.selector == *first)?;
    if rest.is_empty() { Some(node) } else { find(node.value.get_ref(), rest) }
}

fn children<'a>(parent: &'a DeValue<'a>) -> Vec<Node<'a>> {
    let mut nodes = Vec::new();
    for (key, value) in parent.as_table().into_iter().flat_map(|table| table.iter()) {
        nodes.push(Node { selector: Selector::Key(key.get_ref().to_string()), key: Some(key.span()), value });
    }
    let mut counts = BTreeMap::new();
    for (index, value) in parent.as_array().into_iter().flat_map(|items| items.iter()).enumerate() {
        let name = value.get_ref().as_table().and_then(|table| table.get("name")?.get_ref().as_str());
        let selector = name.map_or(Selector::Index(index), |name| {
            let earlier = *counts.entry(name).and_modify(|count| *count += 1).or_insert(0);
            Selector::Named { name: name.to_owned(), earlier }
        });
        nodes.push(Node { selector, key: None, value });
    }
    nodes
}
