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
const SCHEMA_FOLDER: &str = "priv/schema";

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
        Self(named.collect::<BTreeMap<_, _>>())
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
        for file in fs::read_dir(folder.join(SCHEMA_FOLDER)).into_iter().flatten().flatten() {
            if file.path().extension().is_none_or(|extension| extension != "schema") {
                continue;
            }
            let text = read_without_comments(&file.path())?;
            patterns.extend(mappings(&text, ""));
            for inclusion in text.split("{include_partial").skip(1) {
                patterns.extend(self.included_mappings(inclusion)?);
            }
        }
        Some(Schema(patterns))
    }

    /// Reads the rest of a term `{include_partial, {APPLICATION, "NAME"}, [{prefix, "KEY"}, …]}`, and the file that it
    /// names.
    fn included_mappings(&self, inclusion: &str) -> Option<Vec<Mapping>> {
        let (term, _) = inclusion.split_once("]}.")?;
        let application = term.split(['{', ',']).nth(2)?.trim();
        let file = format!("{}.partial", first_string(term)?);
        let prefix = first_string(term.split_once("{prefix")?.1)?;

        let text = read_without_comments(&self.path(application)?.join(SCHEMA_FOLDER).join(file))?;
        let mut included = mappings(&text, &format!("{prefix}."));
        if term.contains("{disable_with") {
            included.push((prefix.to_owned(), None));
        }
        Some(included)
    }
}

fn read_without_comments(file: &Path) -> Option<String> {
    let text = fs::read_to_string(file).ok()?;
    Some(text.split_inclusive('\n').filter(|line| !line.trim_start().starts_with('%')).collect())
}

/// Returns the key and the aliases of each term `{mapping, "KEY", …, [{alias, "OTHER"}, …]}`.
fn mappings(text: &str, prefix: &str) -> Vec<Mapping> {
    let mut found = Vec::new();
    for term in text.split("{mapping").skip(1) {
        let options = term.split("]}.").next().unwrap_or(term);
        let lists = options.split("{alias").skip(1).filter_map(|rest| rest.split('}').next());
        let aliases = lists.flat_map(|list| list.split('"').skip(1).step_by(2));
        for key in first_string(term).into_iter().chain(aliases) {
            found.push((format!("{prefix}{key}"), Datatype::of_mapping(term)));
        }
    }
    found
}

fn first_string(text: &str) -> Option<&str> {
    text.split('"').nth(1)
}

/// A key, and its type if Ferret can check that.
type Mapping = (String, Option<Datatype>);

/// The keys of one application. A part such as `$name` stands for any part.
pub(crate) struct Schema(Vec<Mapping>);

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_has_its_aliases_and_the_keys_of_its_included_parts() {
        let folder = tempfile::tempdir().expect("a folder");
        let schemas = folder.path().join("rabbit-4.3.0").join(SCHEMA_FOLDER);
        let schema = r#"{mapping, "new", "rabbit.a", [{datatype, integer}, {alias, "old"}]}.
                        %% {mapping, "comment", "rabbit.b", []}.
                        {include_partial, {rabbit, "part"}, [{prefix, "tcp"}, {disable_with, none}]}."#;
        fs::create_dir_all(&schemas).expect("a folder");
        fs::write(schemas.join("rabbit.schema"), schema).expect("a file");
        fs::write(schemas.join("part.partial"), r#"{mapping, "backlog", "backlog", []}."#).expect("a file");

        let schema = Catalog::read(folder.path()).schema(CORE).expect("it can be read");
        for key in ["new", "old", "tcp", "tcp.backlog"] {
            assert!(schema.defines(key), "{key}");
        }
        for key in ["comment", "backlog", "tcp.old"] {
            assert!(!schema.defines(key), "{key}");
        }
        assert!(schema.datatypes("old").flatten().all(|datatype| !datatype.allows("many")));
    }
}
