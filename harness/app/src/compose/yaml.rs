//! YAML as a tree, with aliases and merge keys resolved. Each node knows its file, because that decides the meaning of
//! its paths and variables after files are merged.

use std::{
    cell::Cell,
    collections::BTreeMap,
    path::{Path, PathBuf},
    rc::Rc,
};

use ferret_scenario::text::variables::Template;
use granit_parser::{Event, Parser, ScalarStyle, StrInput, Tag};
use indexmap::IndexMap;

use crate::compose::{
    error::{ErrorKind, InitError},
    files,
    variables::{PROJECT_NAME, Variables},
};

const DEPTH_MAX: usize = 64;
/// The limit of all trees of a project, with each copy that an alias or `extends` makes.
const TREE_BYTES_MAX: usize = 64 << 20;

#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) path: PathBuf,
    /// The base of relative paths.
    pub(crate) folder: PathBuf,
    pub(crate) variables: Rc<Variables>,
}

#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) value: Value,
    pub(crate) merge: Merge,
    pub(crate) source: Rc<Source>,
    line: usize,
    /// The line of the node's key, if it is a value of a mapping.
    key_line: Option<usize>,
}

/// A line of a file, for a note.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    pub(crate) path: PathBuf,
    pub(crate) line: usize,
}

pub(crate) type Map = IndexMap<String, Node>;

#[derive(Clone, Debug)]
pub(crate) enum Value {
    Null,
    Scalar(String),
    List(Vec<Node>),
    Map(Map),
}

/// The effect of a node on the node that it overrides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Merge {
    Combine,
    /// `!override`
    Replace,
    /// `!reset`
    Remove,
}

/// Counts the memory of a project's trees.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    used_bytes: Cell<usize>,
}

impl Budget {
    /// Returns a copy of `node`, which is to be placed at `depth`.
    pub(crate) fn copy(&self, node: &Node, depth: usize) -> Result<Node, InitError> {
        self.charge_tree(node, depth).map(|()| node.clone())
    }

    fn charge_tree(&self, node: &Node, depth: usize) -> Result<(), InitError> {
        self.charge(node, depth)?;
        match &node.value {
            Value::List(items) => items.iter().try_for_each(|item| self.charge_tree(item, depth + 1)),
            Value::Map(map) => map.values().try_for_each(|item| self.charge_tree(item, depth + 1)),
            Value::Null | Value::Scalar(_) => Ok(()),
        }
    }

    fn charge(&self, node: &Node, depth: usize) -> Result<(), InitError> {
        let text_bytes = match &node.value {
            Value::Scalar(text) => text.len(),
            Value::Map(map) => map.keys().map(String::len).sum(),
            Value::Null | Value::List(_) => 0,
        };
        self.used_bytes.set(self.used_bytes.get() + size_of::<Node>() + text_bytes);
        if depth > DEPTH_MAX {
            return Err(node.error(ErrorKind::TooLarge("the YAML is nested more than 64 deep")));
        }
        if self.used_bytes.get() > TREE_BYTES_MAX {
            return Err(node.error(ErrorKind::TooLarge("the YAML and its aliases expand to more than 64 MiB")));
        }
        Ok(())
    }
}

/// Returns the documents of a file.
pub(crate) fn parse(text: &str, source: Source, budget: &Budget) -> Result<Vec<Node>, InitError> {
    let events = Parser::new_from_str(text);
    let mut reader = Reader { events, line: 1, source: Rc::new(source), anchors: BTreeMap::new(), budget };
    let mut documents = Vec::new();
    while let Some(document) = reader.node(0)? {
        documents.push(document);
    }
    Ok(documents)
}

struct Reader<'a> {
    events: Parser<'a, StrInput<'a>>,
    line: usize,
    source: Rc<Source>,
    anchors: BTreeMap<usize, Node>,
    budget: &'a Budget,
}

impl<'a> Reader<'a> {
    /// Returns the next event that begins a node, or `None` at the end of a collection or of the file.
    fn event(&mut self) -> Result<Option<Event<'a>>, InitError> {
        for result in self.events.by_ref() {
            let (event, span) = result.map_err(|error| {
                InitError::at(&self.source.path, error.marker().line(), ErrorKind::Yaml(error.kind().to_string()))
            })?;
            self.line = span.start.line();
            match event {
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => break,
                Event::Alias { .. }
                | Event::Scalar { .. }
                | Event::SequenceStart { .. }
                | Event::MappingStart { .. } => {
                    return Ok(Some(event));
                }
                _ => {}
            }
        }
        Ok(None)
    }

    fn node(&mut self, depth: usize) -> Result<Option<Node>, InitError> {
        let Some(event) = self.event()? else { return Ok(None) };
        let merge = match event.tag().filter(|tag| tag.handle() == "!").map(Tag::suffix) {
            Some("override") => Merge::Replace,
            Some("reset") => Merge::Remove,
            _ => Merge::Combine,
        };
        let mut node = Node { value: Value::Null, merge, source: self.source.clone(), line: self.line, key_line: None };
        // This limits the depth before the recursion.
        self.budget.charge(&node, depth)?;
        node.value = match &event {
            Event::Alias { anchor_id, .. } => {
                let anchored = self.anchors.get(anchor_id).ok_or_else(|| node.error(ErrorKind::Cycle("an alias")))?;
                return self.budget.copy(anchored, depth).map(Some);
            }
            Event::Scalar { value, style, tag, .. } => {
                let is_string = tag.as_ref().is_some_and(|tag| tag.is_yaml_core_schema_tag("str"));
                let is_typed = matches!(style, ScalarStyle::Plain { .. }) && !is_string;
                if is_typed { plain_scalar(value) } else { Value::Scalar(value.to_string()) }
            }
            Event::SequenceStart { .. } => {
                Value::List(std::iter::from_fn(|| self.node(depth + 1).transpose()).collect::<Result<_, _>>()?)
            }
            _ => Value::Map(self.map(depth)?),
        };
        if let Some(id) = event.anchor_id() {
            self.anchors.insert(id, self.budget.copy(&node, depth)?);
        }
        Ok(Some(node))
    }

    fn map(&mut self, depth: usize) -> Result<Map, InitError> {
        let mut own = Map::new();
        let mut merged = Map::new();
        while let Some(key) = self.node(depth + 1)? {
            let Value::Scalar(name) = &key.value else { return Err(key.expected("a name")) };
            let mut value = self.node(depth + 1)?.ok_or_else(|| key.expected("a value"))?;
            value.key_line = Some(key.line);
            if name == "<<" {
                // Of several merged mappings, the first one wins.
                for base in value.items() {
                    for (name, value) in base.entries()? {
                        merged.entry(name.clone()).or_insert_with(|| value.clone());
                    }
                }
            } else if own.insert(name.clone(), value).is_some() {
                return Err(key.error(ErrorKind::DuplicateKey(name.clone())));
            }
        }
        merged.extend(own);
        Ok(merged)
    }
}

/// Converts a scalar without quotes as Compose does: `True` becomes `true`, and `1.10` becomes `1.1`.
fn plain_scalar(text: &str) -> Value {
    Value::Scalar(match text {
        "" | "~" | "null" | "Null" | "NULL" => return Value::Null,
        "True" | "TRUE" | "False" | "FALSE" => text.to_lowercase(),
        _ => number(text).unwrap_or_else(|| text.to_owned()),
    })
}

fn number(text: &str) -> Option<String> {
    if !text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first)) {
        return None;
    }
    let digits = text.replace('_', "");
    let prefixed = |(prefix, radix)| u64::from_str_radix(digits.strip_prefix(prefix)?, radix).ok();
    let unsigned = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)].into_iter().find_map(prefixed);
    let signed = || digits.parse::<i64>().ok().map(|value| value.to_string());
    let float = || digits.parse::<f64>().ok().filter(|value| value.is_finite()).map(|value| value.to_string());
    unsigned.map(|value| value.to_string()).or_else(signed).or_else(float)
}

impl Node {
    /// Returns a node with the same origin.
    pub(crate) fn with(&self, value: Value) -> Self {
        Self { value, merge: self.merge, source: self.source.clone(), line: self.line, key_line: self.key_line }
    }

    pub(crate) fn place(&self) -> Place {
        Place { path: self.source.path.clone(), line: self.key_line.unwrap_or(self.line) }
    }

    pub(crate) fn error(&self, kind: ErrorKind) -> InitError {
        InitError::at(&self.source.path, self.line, kind)
    }

    pub(crate) fn expected(&self, what: &'static str) -> InitError {
        self.error(ErrorKind::Expected(what))
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    pub(crate) fn is_scalar(&self) -> bool {
        matches!(self.value, Value::Scalar(_))
    }

    /// Returns the value of a mapping's key, unless it is null.
    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        let Value::Map(map) = &self.value else { return None };
        map.get(key).filter(|node| !node.is_null())
    }

    /// Follows several keys.
    pub(crate) fn at(&self, keys: &[&str]) -> Option<&Self> {
        keys.iter().try_fold(self, |node, key| node.get(key))
    }

    /// Returns the items of a list. Any other value counts as a list of one.
    pub(crate) fn items(&self) -> &[Self] {
        match &self.value {
            Value::List(items) => items,
            Value::Null => &[],
            _ => std::slice::from_ref(self),
        }
    }

    pub(crate) fn items_of(&self, key: &str) -> &[Self] {
        self.get(key).map_or(&[], Self::items)
    }

    pub(crate) fn entries(&self) -> Result<Vec<(&String, &Self)>, InitError> {
        match &self.value {
            Value::Map(map) => Ok(map.iter().collect()),
            Value::Null => Ok(Vec::new()),
            _ => Err(self.expected("lines of the form `key: value`")),
        }
    }

    pub(crate) fn entries_of(&self, key: &str) -> Result<Vec<(&String, &Self)>, InitError> {
        self.get(key).map_or(Ok(Vec::new()), Self::entries)
    }

    pub(crate) fn template(&self) -> Result<Template, InitError> {
        match &self.value {
            Value::Scalar(text) if text.contains('\0') => Err(self.expected("text without a zero byte")),
            Value::Scalar(text) => {
                let template = Template::parse(text).map_err(|cause| self.error(ErrorKind::Template(cause)))?;
                // Compose sets this variable itself, so a run would not have it.
                Ok(self.source.variables.resolve(&template, PROJECT_NAME))
            }
            _ => Err(self.expected("a single value")),
        }
    }

    /// Returns a scalar with the present values of its variables.
    pub(crate) fn text(&self) -> Result<String, InitError> {
        Ok(self.source.variables.expand(&self.template()?))
    }

    pub(crate) fn text_of(&self, key: &str) -> Result<Option<String>, InitError> {
        self.get(key).map(Self::text).transpose()
    }

    pub(crate) fn texts_of(&self, key: &str) -> Result<Vec<String>, InitError> {
        self.items_of(key).iter().map(Self::text).collect()
    }

    pub(crate) fn flag_of(&self, key: &str) -> Result<Option<bool>, InitError> {
        Ok(self.text_of(key)?.map(|text| matches!(text.to_lowercase().as_str(), "true" | "yes" | "on" | "y")))
    }

    pub(crate) fn path(&self) -> Result<PathBuf, InitError> {
        Ok(self.resolve(&self.text()?))
    }

    /// Returns the absolute form of a path that this node's file names.
    pub(crate) fn resolve(&self, path: &str) -> PathBuf {
        let below_home = if path == "~" { Some("") } else { path.strip_prefix("~/") };
        match below_home.zip(self.source.variables.get("HOME")) {
            Some((below, home)) => files::join(Path::new(&home), below),
            None => files::join(&self.source.folder, path),
        }
    }
}
