//! The definitions that the nodes import once after the cluster has formed, and perhaps again at each later start.
//!
//! A first node that imported them alone would give each quorum queue one replica. The user's cluster is established,
//! so its queues exist when a node starts.

use ferret_app::{DeclaredDefinitions, TestDefinitions};
use ferret_rabbitmq::settings::NodeSettings;
use ferret_scenario::Scenario;
use serde_json::Value;
use warren_protocol::ROOT;

use super::Error;

/// Returns the user's definitions, if the nodes get them as a file. Built-in clients otherwise declare their own part.
pub(super) fn declared(scenario: &Scenario, settings: &NodeSettings) -> Result<DeclaredDefinitions, Error> {
    let refused = |error: std::io::Error| Error::Definitions { reason: error.to_string() };
    if scenario.has_processes() {
        return DeclaredDefinitions::of(scenario).map_err(refused);
    }
    if !settings.imports_definitions {
        return Ok(DeclaredDefinitions::default());
    }

    let (mut file, vhost) = scenario.definitions_file().map_err(refused)?.unzip();
    if let Some(file) = &mut file {
        // The clients use `/`. They could not declare a queue there that the scenario defines in another way.
        let is_defined = |queue| vhost.as_deref() == Some(ROOT) && scenario.is_declared_as_defined(queue);
        for queue in scenario.queues.iter().filter(|queue| !is_defined(queue)) {
            remove_queue(file, &queue.name);
        }
    }
    Ok(DeclaredDefinitions { file, ..DeclaredDefinitions::default() })
}

/// Returns the file for `load_definitions`. [`declared`] reports an error.
pub(super) fn file_of_each_start(scenario: &Scenario, settings: &NodeSettings) -> Option<String> {
    if !settings.imports_definitions {
        return None;
    }
    let TestDefinitions { definitions, .. } = declared(scenario, settings).ok()?.for_import()?;
    Some(definitions.to_string())
}

fn remove_queue(file: &mut Value, name: &str) {
    if let Some(queues) = file.get_mut("queues").and_then(Value::as_array_mut) {
        queues.retain(|queue| queue["vhost"] != ROOT || queue["name"] != name);
    }
    if let Some(bindings) = file.get_mut("bindings").and_then(Value::as_array_mut) {
        bindings.retain(|it| it["vhost"] != ROOT || it["destination_type"] != "queue" || it["destination"] != name);
    }
}
