//! A definitions file: users, virtual hosts, permissions, policies, exchanges, queues and bindings, as RabbitMQ
//! exports them.
//!
//! An import has three steps. Reading checks each entry ([`entry`]). Resolving checks the references between the
//! entries and to the cluster ([`references`]). Only then are the entries applied ([`apply`]). [`startup`] does this
//! for `serve --definitions`.

mod apply;
mod entry;
mod references;
mod startup;

use std::{collections::BTreeSet, fmt};

use serde_json::{Map, Value as Json, json};

pub use self::references::Inventory;
pub(crate) use self::startup::ImportStatus;
pub(super) use self::{
    apply::{ApplyError, apply},
    entry::{OPERATOR_POLICY, default_queue_type},
};
use self::{
    entry::{Entry, List, Parser},
    references::Object,
};
use crate::{routing::ROOT, text::NotText};

/// Fields of an export of one virtual host that describe that host. They may be JSON arrays.
const VHOST_FIELDS: [&str; 4] = ["metadata", "default_queue_type", "limits", "tags"];

/// The valid and supported entries of a definitions file, and the reasons why the others were rejected.
#[derive(Clone)]
pub struct Definitions {
    /// The entries in import order. Each depends only on earlier entries.
    entries: Vec<Entry>,
    /// One line for each entry or setting that is not imported.
    skipped: Vec<String>,
    /// The objects that the skipped entries would have created.
    rejected: BTreeSet<Object>,
    skip_unsupported: bool,
    /// Whether the file defines users, even if all of them were skipped.
    has_users: bool,
}

/// The reason why a definitions file is refused.
#[derive(Debug, thiserror::Error)]
pub enum DefinitionsError {
    #[error(transparent)]
    NotText(NotText),
    #[error("the file is not JSON: {0}")]
    NotJson(serde_json::Error),
    #[error("the definitions must be a JSON object")]
    NotAnObject,
    /// Has one line for each unsupported or invalid entry.
    #[error(
        "nothing was imported, because of these entries:\n  {lines}\nCorrect them, or import the rest with \
         --skip-unsupported (over HTTP: ?skip-unsupported=true)",
        lines = .0.join("\n  ")
    )]
    SkippedEntries(Vec<String>),
}

/// Which virtual host the entries of a file belong to.
#[derive(Clone, Copy)]
enum Scope<'a> {
    /// Each entry names its virtual host, or belongs to `default_vhost`.
    Cluster { default_vhost: &'a str },
    /// Every entry belongs to the given virtual host. Users, virtual hosts and permissions are not read, as in
    /// RabbitMQ.
    Vhost(&'a str),
}

impl Definitions {
    /// Parses a definitions file in which every entry must be valid and supported.
    ///
    /// # Errors
    /// Fails if the file is not a JSON object, or with a list of all unsupported and invalid entries.
    pub fn parse(text: &[u8]) -> Result<Self, DefinitionsError> {
        let definitions = Self::parse_supported(text, ROOT)?;
        definitions.check_none_skipped()?;
        Ok(Self { skip_unsupported: false, ..definitions })
    }

    /// Reads a file without its unsupported and invalid entries: see [`Self::skipped`]. Entries that name no virtual
    /// host belong to `default_vhost`.
    ///
    /// # Errors
    /// Fails if the file is not a JSON object.
    pub fn parse_supported(text: &[u8], default_vhost: &str) -> Result<Self, DefinitionsError> {
        Self::parse_in(text, Scope::Cluster { default_vhost })
    }

    /// Reads the supported entries of a file into one virtual host, whichever host they name.
    pub(super) fn parse_into(text: &[u8], vhost: &str) -> Result<Self, DefinitionsError> {
        Self::parse_in(text, Scope::Vhost(vhost))
    }

    /// Whether the file defines users.
    pub fn has_users(&self) -> bool {
        self.has_users
    }

    /// One line for each entry or setting that is not imported. No line quotes a password, a hash or a URI.
    pub fn skipped(&self) -> &[String] {
        &self.skipped
    }

    /// Checks that no entry was skipped.
    ///
    /// # Errors
    /// Fails with a list of all skipped entries.
    pub fn check_none_skipped(&self) -> Result<(), DefinitionsError> {
        if self.skipped.is_empty() { Ok(()) } else { Err(DefinitionsError::SkippedEntries(self.skipped.clone())) }
    }

    /// The entries to import, each with the name of its list. Each one is valid without the rest of the file, and
    /// depends only on earlier ones.
    pub fn entries(&self) -> impl Iterator<Item = (&'static str, &Json)> {
        self.entries.iter().map(|entry| (entry.list.name(), &entry.json))
    }

    /// The users that the file creates or changes.
    pub(super) fn user_names(&self) -> impl Iterator<Item = &str> {
        self.entries.iter().filter(|entry| entry.list == List::Users).filter_map(|entry| entry.json["name"].as_str())
    }

    fn parse_in(text: &[u8], scope: Scope<'_>) -> Result<Self, DefinitionsError> {
        let text = crate::text::decode(text).map_err(DefinitionsError::NotText)?;
        let json = serde_json::from_str(&text).map_err(DefinitionsError::NotJson)?;
        let Json::Object(mut file) = json else { return Err(DefinitionsError::NotAnObject) };
        let mut parser = Parser::new(scope);
        let own_vhost = take_vhost_fields(&mut file, scope);
        let has_users = file.get("users").and_then(Json::as_array).is_some_and(|users| !users.is_empty());
        for list in List::ALL {
            let is_read = matches!(scope, Scope::Cluster { .. }) || list.is_in_vhost_export();
            let mut items = match file.remove(list.name()).filter(|_| is_read) {
                None | Some(Json::Null) => Vec::new(),
                Some(Json::Array(items)) => items,
                Some(_) => {
                    parser.skip(format!("'{}' must be a JSON array", list.name()));
                    Vec::new()
                }
            };
            items.extend(own_vhost.iter().filter(|_| list == List::Vhosts).cloned());
            items.into_iter().enumerate().for_each(|(index, item)| parser.add(list, index, item));
        }
        for (name, _) in file.iter().filter(|(_, value)| value.as_array().is_some_and(|items| !items.is_empty())) {
            let lists = List::ALL.map(List::name).join(", ");
            parser.skip(format!("unknown list '{name}': the lists are {lists}"));
        }
        let (entries, skipped, rejected) = parser.finish();
        let mut definitions = Self { entries, skipped, rejected, skip_unsupported: true, has_users };
        definitions.skip_dependents();
        Ok(definitions)
    }
}

/// The entries are left out, because they may hold passwords.
impl fmt::Debug for Definitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Definitions").field("entries", &self.entries.len()).finish_non_exhaustive()
    }
}

/// An export of one virtual host has that host's settings at the top level. Returns them as an entry of `vhosts`.
fn take_vhost_fields(file: &mut Map<String, Json>, scope: Scope<'_>) -> Option<Json> {
    let (Scope::Cluster { default_vhost: name } | Scope::Vhost(name)) = scope;
    let mut fields: Map<String, Json> = VHOST_FIELDS.into_iter().filter_map(|field| file.remove_entry(field)).collect();
    if fields.is_empty() {
        return None;
    }
    fields.insert("name".to_owned(), json!(name));
    Some(fields.into())
}

/// Escapes control characters, so that a name from the file cannot break a line of a report or of the log.
fn one_line(text: &str) -> String {
    let escaped = |character: char| {
        if character.is_control() { character.escape_debug().to_string() } else { character.to_string() }
    };
    text.replace("\n\n", ": ").chars().map(escaped).collect()
}
