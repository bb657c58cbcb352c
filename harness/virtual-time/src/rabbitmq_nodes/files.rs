//! The files that Ferret puts into a node's data folder: its configuration, its list of plugins and its `df`.
//!
//! Erlang's distribution handshake hashes the statistics of the garbage collector. One more digit in the output of `df`
//! would therefore change the bytes on the wire. Only the needed plugins are linked, because RabbitMQ searches each
//! plugin's folder for every module that it loads.

use std::{collections::BTreeMap, rc::Rc};

use ferret_events::releases::Behavior;
use ferret_rabbitmq::settings::peer_lines;
use ferret_run::disk_free_limit;
use ferret_scenario::Scenario;
use ferret_supervisor::Disk;
use warren_platform::NodeId;

use super::{Installation, vm::AMQP_PORT};

pub(super) const CONFIGURATION_FILE: &str = "rabbitmq.conf";
pub(super) const PLUGINS_FILE: &str = "enabled_plugins";
const DEFINITIONS_FILE: &str = "definitions.json";
/// Lists the folders that the agent links for the enabled plugins.
const PLUGIN_FOLDERS_FILE: &str = "plugin_folders";
/// Lists the feature flags that a first boot leaves disabled.
const DISABLED_FLAGS_FILE: &str = "disabled_flags";
/// `thresholds.erl` reads this file.
const COMPACT_AFTER_FILE: &str = "compact_after";
/// Peer discovery starts a second VM, which must not ask a name server either.
pub(super) const RESOLVER_FILE: &str = "inetrc";
pub(super) const RESOLVER_SETTINGS: &str =
    "{lookup, [file]}.\n{resolv_conf, \"\"}.\n{host, {127,0,0,1}, [\"localhost\"]}.\n";

/// RabbitMQ runs `df`, whose real figures would make two runs differ. This one reports what the agent has written, or
/// else 64 GiB.
const DF_SCRIPT: &str = r#"#!/bin/sh
[ -f "$HOME/free_kilobytes" ] && read -r free < "$HOME/free_kilobytes"
echo 'Filesystem 1024-blocks Used Available Capacity Mounted on'
echo "disk 134217728 67108864 ${free:-67108864} 50% /"
"#;

/// The settings of a node of one version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NodeFiles {
    /// The lines of `rabbitmq.conf`, without those about the peers.
    configuration: String,
    plugins: String,
    plugin_folders: String,
    disabled_flags: Vec<String>,
    compact_after: Option<u64>,
    /// The lines with the tags of each node that has a zone.
    tags: BTreeMap<NodeId, String>,
    /// A node without data joins one of these.
    pub peers: Vec<NodeId>,
    /// The definitions that this start imports.
    pub definitions: Option<Rc<str>>,
}

impl NodeFiles {
    pub fn new(scenario: &Scenario, installation: &Installation) -> Self {
        let settings = &installation.settings;
        let mut lines = vec![
            format!("listeners.tcp.1 = 127.0.0.1:{AMQP_PORT}"),
            "log.console = true".to_owned(),
            "log.console.use_colors = off".to_owned(),
            "log.file = false".to_owned(),
        ];

        let disk_limit = disk_free_limit(scenario);
        if disk_limit > 0 && !settings.sets("disk_free_limit.absolute") && !settings.sets("disk_free_limit.relative") {
            lines.push(format!("disk_free_limit.absolute = {disk_limit}"));
        }

        // The supervisor reports a constant resident size, so only Erlang's own figure can raise an alarm.
        let has_watermark =
            settings.sets("vm_memory_high_watermark.absolute") || settings.sets("vm_memory_high_watermark.relative");
        if (has_watermark || scenario.has_runbook()) && !settings.sets("vm_memory_calculation_strategy") {
            lines.push("vm_memory_calculation_strategy = erlang".to_owned());
        }

        let mut tags = BTreeMap::new();
        if installation.release().has(Behavior::PlacementByTag) {
            let names = scenario.zone_tags();
            for (node, zone) in &scenario.rabbitmq.zones {
                tags.insert(*node, names.iter().map(|name| format!("node_tags.{name} = {zone}\n")).collect());
            }
        }

        let folders = settings.folders.iter().filter_map(|folder| folder.file_name()?.to_str());
        Self {
            configuration: settings.own_lines(scenario, &lines),
            plugins: settings.enabled_plugins(),
            plugin_folders: Vec::from_iter(folders).join("\n"),
            disabled_flags: scenario.rabbitmq.disabled_flags.iter().cloned().collect(),
            compact_after: scenario.changed_compact_after(),
            tags,
            peers: vec![NodeId(1)],
            definitions: None,
        }
    }

    /// Adds the files, or replaces those of another version.
    pub fn write_to(&self, disk: &mut Disk, node: NodeId) {
        // Of two lines with one key, the last one counts.
        let mut configuration = self.configuration.clone() + &peer_lines(&self.peers);
        configuration.extend(self.tags.get(&node).map(String::as_str));
        if let Some(definitions) = &self.definitions {
            configuration += &format!("load_definitions = {DEFINITIONS_FILE}\n");
            disk.add_file(DEFINITIONS_FILE, 0o644, definitions.as_bytes());
        }

        disk.add_file(CONFIGURATION_FILE, 0o644, configuration.as_bytes());
        disk.add_file("bin/df", 0o755, DF_SCRIPT.as_bytes());
        disk.add_file(PLUGINS_FILE, 0o644, self.plugins.as_bytes());
        disk.add_file(PLUGIN_FOLDERS_FILE, 0o644, self.plugin_folders.as_bytes());
        disk.add_file(RESOLVER_FILE, 0o644, RESOLVER_SETTINGS.as_bytes());
        if !self.disabled_flags.is_empty() {
            disk.add_file(DISABLED_FLAGS_FILE, 0o644, self.disabled_flags.join("\n").as_bytes());
        }
        if let Some(entries) = self.compact_after {
            disk.add_file(COMPACT_AFTER_FILE, 0o644, entries.to_string().as_bytes());
        }
    }
}
