//! The plugins of an installation, with their dependencies and their keys of `rabbitmq.conf`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use crate::datatype::Datatype;

/// The Erlang application of the broker itself.
pub(crate) const CORE: &str = "rabbit";
pub const MANAGEMENT: &str = "rabbitmq_management";

/// The folder or `.ez` archive of each Erlang application. Archives are not opened.
#[derive(Default)]
pub struct Catalog(BTreeMap<String, PathBuf>);

impl Catalog {
    /// The catalog is empty if the folder cannot be read.
    pub fn read(folder: &Path) -> Self {
        let entries = fs::read_dir(folder).into_iter().flatten().flatten();
        let named = entries.filter_map(|entry| {
            let name = entry.file_name().to_str()?.split_once('-')?.0.to_owned();
            Some((name, entry.path()))
        });
        Self(named.collect())
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub(crate) fn path(&self, name: &str) -> Option<&Path> {
        self.0.get(name).map(PathBuf::as_path)
    }

    /// Returns `plugins` and the installed applications that they need, without the core.
    pub(crate) fn with_dependencies(&self, plugins: impl IntoIterator<Item = String>) -> BTreeSet<String> {
        let mut all = BTreeSet::new();
        let mut pending = Vec::from_iter(plugins);
        while let Some(name) = pending.pop() {
            if name != CORE && all.insert(name.clone()) {
                pending.extend(self.dependencies(&name).unwrap_or_default());
            }
        }
        all
    }

    /// Reads the term `{applications, [kernel,rabbit]}`.
    fn dependencies(&self, name: &str) -> Option<Vec<String>> {
        let text = fs::read_to_string(self.path(name)?.join(format!("ebin/{name}.app"))).ok()?;
        let (_, rest) = text.split_once("{applications")?;
        let list = rest.split(['[', ']']).nth(1)?;
        Some(list.split(',').map(|name| name.trim().to_owned()).filter(|name| self.0.contains_key(name)).collect())
    }

    /// Returns `None` if the application's keys cannot be known.
    pub(crate) fn schema(&self, name: &str) -> Option<Schema> {
        let folder = self.path(name).filter(|path| path.is_dir())?;
        let mut patterns = Vec::new();
        for file in fs::read_dir(folder.join("priv/schema")).into_iter().flatten().flatten() {
            // Each key has a term `{mapping, "KEY", …}`.
            let text = fs::read_to_string(file.path()).ok()?;
            let mapping = |term: &str| Some((term.split('"').nth(1)?.to_owned(), Datatype::of_mapping(term)));
            patterns.extend(text.split("{mapping").skip(1).filter_map(mapping));
        }
        Some(Schema(patterns))
    }
}

/// The keys of one application. A part such as `$name` stands for any part.
pub(crate) struct Schema(Vec<(String, Option<Datatype>)>);

impl Schema {
    pub(crate) fn defines(&self, key: &str) -> bool {
        self.datatypes(key).next().is_some()
    }

    /// Returns the type of each mapping of `key`, or `None` for one that Ferret cannot check.
    pub(crate) fn datatypes(&self, key: &str) -> impl Iterator<Item = Option<&Datatype>> {
        // An escaped dot does not end a part.
        let key = key.replace("\\.", "_");
        let is_match = move |pattern: &str| {
            pattern.split('.').count() == key.split('.').count()
                && pattern
                    .split('.')
                    .zip(key.split('.'))
                    .all(|(wanted, part)| wanted.starts_with('$') || wanted == part)
        };
        self.0.iter().filter(move |(pattern, _)| is_match(pattern)).map(|(_, datatype)| datatype.as_ref())
    }
}
