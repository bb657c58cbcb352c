//! The whole file of `[cluster] definitions`, for loading into a live cluster.

use std::{collections::BTreeSet, fs, io, path::Path};

use serde_json::{Value as Json, json};
use toml::de::DeTable;
use warren_protocol::ROOT;

use super::{
    EXPANDED_KEY,
    broker::{Mentions, VhostDefinitions},
    mentions,
};
use crate::{
    Scenario,
    file::ClusterTable,
    text::invisible::Invisible,
    write::{line, quoted},
};

/// The number of untested queues that a note names.
const NAMES_MAX: usize = 10;

/// The lists whose entries belong to a virtual host.
pub(super) const VHOST_LISTS: [&str; 7] =
    ["queues", "exchanges", "bindings", "policies", "parameters", "permissions", "topic_permissions"];

/// The keys of `[cluster]` that name the definitions from which queues and exchanges were imported.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DefinitionsSource {
    /// The path of the file, relative to the scenario's folder.
    pub file: Option<String>,
    vhost: Option<String>,
    /// The names to which the scenario refers. Without `vhost`, they select the virtual host.
    pub(crate) mentions: Mentions,
}

/// Why a text is not a definitions file.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error("it is not JSON: {error}{}", Invisible::clause(*invisible))]
    NotJson { error: serde_json::Error, invisible: Option<Invisible> },
    #[error("it is not a JSON object")]
    NotAnObject,
    #[error("entry {number} of `{list}` has no `name`")]
    Unnamed { list: &'static str, number: usize },
}

impl DefinitionsSource {
    /// `text` is the scenario that `table` is a part of.
    pub(crate) fn new(table: &ClusterTable, text: &str) -> Self {
        let file = table.defined_by.value().cloned();
        let document = file.as_ref().and_then(|_| DeTable::parse(text).ok());
        let mentions = document.map(|document| mentions(document.get_ref())).unwrap_or_default();
        Self { file, vhost: table.vhost.value().cloned(), mentions }
    }

    pub(crate) fn vhost(&self) -> Option<&str> {
        self.vhost.as_deref()
    }

    pub(crate) fn write(&self, out: &mut String) {
        for (key, value) in [(EXPANDED_KEY, &self.file), ("vhost", &self.vhost)] {
            if let Some(value) = value {
                line(out, key, quoted(value));
            }
        }
    }
}

impl Scenario {
    pub fn has_definitions_file(&self) -> bool {
        self.definitions.file.is_some()
    }

    /// Returns the virtual host that the key `vhost` or the definitions select, if any.
    pub fn chosen_vhost(&self) -> Option<String> {
        self.definitions.vhost.clone().or_else(|| Some(self.definitions_file().ok()??.1))
    }

    /// Names the queues of `[cluster] definitions` that no built-in client reaches, in the form `entry: reason`.
    pub fn untested_queues(&self) -> Option<String> {
        if self.needs_application() || self.has_processes() || self.is_of_table() {
            return None;
        }
        let (file, vhost) = self.definitions_file().ok()??;
        let tested: BTreeSet<&str> = self.queues.iter().map(|queue| queue.name.as_str()).collect();
        let queues = file["queues"].as_array()?.iter().filter_map(|it| Some((it["name"].as_str()?, &it["vhost"])));
        let untested = queues.filter(|(name, own)| **own != vhost || !tested.contains(name));
        let names: Vec<String> = untested.map(|(name, _)| format!("`{name}`")).collect();

        let listed = names.get(..NAMES_MAX).unwrap_or(&names).join(", ");
        let subject = match names.len() {
            0 => return None,
            1 => format!("the queue {listed}"),
            2..=NAMES_MAX => format!("the queues {listed}"),
            count => format!("the queues {listed} and {} more", count - NAMES_MAX),
        };
        Some(format!("{subject}: not tested by any client; `ferret gate builtin:rabbitmq --definitions` tests all"))
    }

    /// Reads the file of `[cluster] definitions`, if there is one. Returns it as an export of a whole cluster, and the
    /// virtual host to which the scenario's queue names refer.
    ///
    /// # Errors
    /// If the file is no longer readable, or is not a JSON object.
    pub fn definitions_file(&self) -> io::Result<Option<(Json, String)>> {
        let DefinitionsSource { file: Some(name), vhost, mentions } = &self.definitions else { return Ok(None) };
        let path = Path::new(&self.path).with_file_name(name);
        let invalid = |why: String| io::Error::other(format!("{}: {why}", path.display()));
        if !path.is_file() {
            return Err(invalid("there is no such file".to_owned()));
        }
        let bytes = fs::read(&path).map_err(|error| invalid(error.to_string()))?;
        let text = warren_protocol::text::decode(&bytes).map_err(|error| invalid(error.to_string()))?;
        let default_vhost = vhost.as_deref().unwrap_or(ROOT);
        let json = cluster_export(&text, default_vhost).map_err(|error| invalid(error.to_string()))?;
        let broker = VhostDefinitions::read(&text, vhost.as_deref(), mentions);
        Ok(Some((json, broker.map_or_else(|_| default_vhost.to_owned(), |broker| broker.vhost))))
    }
}

/// Parses definitions, so that every entry names its virtual host and `vhosts` lists all of them.
pub(super) fn cluster_export(text: &str, default_vhost: &str) -> Result<Json, ExportError> {
    let json = serde_json::from_str(text).map_err(|error| {
        let line = text.lines().nth(error.line().saturating_sub(1)).unwrap_or_default();
        ExportError::NotJson { invisible: Invisible::nearest(line, error.column()), error }
    })?;
    let Json::Object(mut file) = json else { return Err(ExportError::NotAnObject) };
    for list in ["queues", "exchanges"] {
        let mut entries = file.get(list).and_then(Json::as_array).into_iter().flatten();
        if let Some(index) = entries.position(|entry| !entry["name"].is_string()) {
            return Err(ExportError::Unnamed { list, number: index + 1 });
        }
    }

    let mut used = BTreeSet::new();
    for name in VHOST_LISTS {
        let entries = file.get_mut(name).and_then(Json::as_array_mut).into_iter().flatten();
        for entry in entries.filter_map(Json::as_object_mut) {
            used.extend(entry.entry("vhost").or_insert_with(|| default_vhost.into()).as_str().map(str::to_owned));
        }
    }
    // An export of one virtual host has the settings of that host at the top level.
    let settings = ["metadata", "default_queue_type", "description", "limits", "tags"];
    let settings: Json = settings.into_iter().filter_map(|field| file.remove_entry(field)).collect();
    if let Json::Array(vhosts) = file.entry("vhosts").or_insert_with(|| json!([])) {
        used.retain(|name| !vhosts.iter().any(|vhost| vhost["name"] == *name));
        for name in used {
            let mut vhost = if name == default_vhost { settings.clone() } else { json!({}) };
            vhost["name"] = name.into();
            vhosts.push(vhost);
        }
    }
    Ok(file.into())
}

/// Whether the definitions have users, virtual hosts or policies, but no queues and exchanges.
pub(super) fn has_only_settings(text: &str) -> bool {
    let json: Json = serde_json::from_str(text).unwrap_or_default();
    let has = |list: &str| json[list].get(0).is_some();
    ["users", "vhosts", "policies"].into_iter().any(has) && !has("queues") && !has("exchanges")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_of_one_virtual_host_becomes_one_of_a_cluster() {
        let text = r#"{"metadata": {"default_queue_type": "quorum"}, "queues": [{"name": "q"}]}"#;
        let expected = json!({
            "queues": [{ "name": "q", "vhost": "shop" }],
            "vhosts": [{ "name": "shop", "metadata": { "default_queue_type": "quorum" } }],
        });
        assert_eq!(cluster_export(text, "shop").unwrap(), expected);
        assert_eq!(cluster_export(&expected.to_string(), ROOT).unwrap(), expected);
    }
}
