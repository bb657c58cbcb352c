//! The whole file of `[cluster] definitions`, for loading into a live cluster.

use std::{collections::BTreeSet, fs, io, path::Path};

use serde_json::{Value as Json, json};
use toml::de::DeTable;
use warren_types::ROOT;

use super::{EXPANDED_KEY, broker::VhostDefinitions, mentions};
use crate::{
    Scenario,
    write::{line, quoted},
};

/// The lists whose entries belong to a virtual host.
const VHOST_LISTS: [&str; 7] =
    ["queues", "exchanges", "bindings", "policies", "parameters", "permissions", "topic_permissions"];

impl Scenario {
    /// Reads the file of `[cluster] definitions`, if there is one. Returns it as an export of a whole cluster, and the
    /// virtual host to which the scenario's queue names refer.
    ///
    /// # Errors
    /// If the file is no longer readable, or is not a JSON object.
    pub fn definitions_file(&self) -> io::Result<Option<(Json, String)>> {
        let Ok(document) = DeTable::parse(&self.text) else { return Ok(None) };
        let document = document.get_ref();
        let setting = |key| cluster_setting(document, key);
        let Some(name) = setting(EXPANDED_KEY) else { return Ok(None) };
        let path = Path::new(&self.path).with_file_name(name);
        let invalid = |why: String| io::Error::other(format!("{}: {why}", path.display()));
        if !path.is_file() {
            return Err(invalid("there is no such file".to_owned()));
        }
        let bytes = fs::read(&path).map_err(|error| invalid(error.to_string()))?;
        let text = warren_types::text::decode(bytes).map_err(|error| invalid(error.to_string()))?;
        let default_vhost = setting("vhost").unwrap_or(ROOT);
        let json = cluster_export(&text, default_vhost).map_err(invalid)?;
        let broker = VhostDefinitions::read(&text, setting("vhost"), &mentions(document));
        Ok(Some((json, broker.map_or_else(|_| default_vhost.to_owned(), |broker| broker.vhost))))
    }

    /// Writes the `[cluster]` keys that name the imported definitions. Only the scenario's text has them.
    pub(crate) fn write_definitions_source(&self, out: &mut String) {
        let Ok(document) = DeTable::parse(&self.text) else { return };
        for key in [EXPANDED_KEY, "vhost"] {
            if let Some(value) = cluster_setting(document.get_ref(), key) {
                line(out, key, quoted(value));
            }
        }
    }
}

fn cluster_setting<'a>(document: &'a DeTable<'_>, key: &str) -> Option<&'a str> {
    document.get("cluster")?.get_ref().as_table()?.get(key)?.get_ref().as_str()
}

/// Parses definitions, so that every entry names its virtual host and `vhosts` lists all of them.
pub(super) fn cluster_export(text: &str, default_vhost: &str) -> Result<Json, String> {
    let json = serde_json::from_str(text).map_err(|error| format!("it is not JSON: {error}"))?;
    let Json::Object(mut file) = json else { return Err("it is not a JSON object".to_owned()) };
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
        assert_eq!(cluster_export(text, "shop").as_ref(), Ok(&expected));
        assert_eq!(cluster_export(&expected.to_string(), ROOT), Ok(expected));
    }
}
