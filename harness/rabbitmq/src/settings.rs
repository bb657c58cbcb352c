//! Decides which of the user's settings and plugins the nodes get, and writes their `rabbitmq.conf`.
//!
//! Each setting reaches the nodes unchanged, is named in [`NodeSettings::left_out`], or is refused.

mod omission;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use ferret_scenario::{CONSUMER_TIMEOUT, Scenario, rabbitmq::conf};
use warren_platform::NodeId;

use self::omission::Omission;
use crate::plugins::{CORE, Catalog, MANAGEMENT, Schema};

/// A timeout of one year, which no run reaches.
const NO_TIMEOUT_MS: u128 = 365 * 86_400_000;

/// Returns the Erlang name of a node.
pub fn node_name(node: NodeId) -> String {
    format!("{node}@localhost")
}

/// Returns the lines with which a node that has no data joins one of `peers`.
pub fn peer_lines(peers: &[NodeId]) -> String {
    let mut lines = "cluster_formation.peer_discovery_backend = classic_config\n".to_owned();
    for peer in peers {
        lines += &format!("cluster_formation.classic_config.nodes.{} = {}\n", peer.0, node_name(*peer));
    }
    lines
}

/// How the nodes are run.
#[derive(Clone, Copy)]
pub struct Usage {
    /// Live nodes share the ports of one machine, and always have the management plugin.
    pub is_live: bool,
    pub has_application: bool,
}

/// The user's settings and plugins, as far as a test cluster can have them.
#[derive(Clone, Debug, Default)]
pub struct NodeSettings {
    /// The lines for `rabbitmq.conf`.
    text: String,
    plugins: Vec<String>,
    /// The plugins and their dependencies.
    applications: BTreeSet<String>,
    /// The folders of `applications` in the installation.
    pub folders: Vec<PathBuf>,
    /// Each entry has the form `settings: reason`, without any value.
    pub left_out: Vec<String>,
    /// Whether each start imports the file of `[cluster] definitions`. The caller gives it to the nodes.
    pub imports_definitions: bool,
    /// The first value with which the nodes would not boot.
    pub invalid_value: Option<InvalidValue>,
}

/// Why the nodes would not work with the user's settings.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    #[error("the installed RabbitMQ has no plugin `{0}`. Put it into its folder `plugins`, or remove it from the list")]
    MissingPlugin(String),
    #[error("the installed RabbitMQ has no setting `{0}`. Correct or remove that line of rabbitmq.conf")]
    UnknownKey(String),
    #[error("`{0}` of rabbitmq.conf names no node of this cluster. Set it to a name such as `n1@localhost`")]
    UnknownNode(String),
}

/// A value that the type of its key does not allow.
#[derive(Clone, Debug, thiserror::Error)]
#[error("RabbitMQ does not boot with this value of `{key}` in rabbitmq.conf. It accepts {allowed}")]
pub struct InvalidValue {
    pub key: String,
    allowed: String,
}

impl NodeSettings {
    /// With an empty `catalog`, an unknown key or plugin is detected only when the nodes boot.
    ///
    /// # Errors
    /// If the nodes would not boot, or would lack a plugin.
    pub fn new(scenario: &Scenario, catalog: &Catalog, usage: Usage) -> Result<Self, SettingsError> {
        let mut settings = Self::default();
        settings.add_plugins(scenario, catalog, usage)?;
        if !scenario.rabbitmq_conf.is_empty() {
            settings.add_lines(scenario, catalog, usage)?;
        }
        Ok(settings)
    }

    /// Returns a node's `rabbitmq.conf`: the user's lines, the defaults that they do not override, and `of_backend`.
    /// The first node creates the cluster, and the others join it.
    pub fn configuration(&self, scenario: &Scenario, of_backend: &[String]) -> String {
        self.own_lines(scenario, of_backend) + &peer_lines(&[NodeId(1)])
    }

    /// Returns whether the user's settings have this key.
    pub fn sets(&self, key: &str) -> bool {
        conf::find(&self.text, key).is_some()
    }

    /// Returns [`Self::configuration`] without its [`peer_lines`].
    pub fn own_lines(&self, scenario: &Scenario, of_backend: &[String]) -> String {
        let sets = |key| self.sets(key);
        let mut lines = vec![self.text.clone()];

        let timeout = scenario.cluster.consumer_timeout;
        if timeout != CONSUMER_TIMEOUT && !sets("consumer_timeout") {
            // RabbitMQ does not accept 0.
            let millis = if timeout.is_zero() { NO_TIMEOUT_MS } else { timeout.as_millis() };
            lines.push(format!("consumer_timeout = {millis}"));
        }
        if scenario.rabbitmq.overrides_defaults && !sets("cluster_partition_handling") {
            // RabbitMQ's manual recommends this mode for three nodes.
            lines.push("cluster_partition_handling = pause_minority".to_owned());
        }

        lines.extend_from_slice(of_backend);
        lines.join("\n") + "\n"
    }

    /// Returns the file `enabled_plugins`.
    pub fn enabled_plugins(&self) -> String {
        format!("[{}].\n", self.plugins.join(","))
    }

    /// Returns the ports of the management API and of the metrics, if their plugins are enabled.
    pub fn http_ports(&self) -> Vec<u16> {
        let port = |key| conf::find(&self.text, key)?.value().parse().ok();
        let mut ports = Vec::new();
        if self.applications.contains(MANAGEMENT) {
            ports.push(port("management.tcp.port").or(port("management.listener.port")).unwrap_or(15672));
        }
        if self.applications.contains("rabbitmq_prometheus") {
            ports.push(port("prometheus.tcp.port").unwrap_or(15692));
        }
        ports
    }

    fn add_plugins(&mut self, scenario: &Scenario, catalog: &Catalog, usage: Usage) -> Result<(), SettingsError> {
        let mut wanted = scenario.rabbitmq.plugins.clone();
        if usage.is_live {
            wanted.insert(MANAGEMENT.to_owned());
        }

        for plugin in wanted {
            let needed = catalog.with_dependencies([plugin.clone()]);
            if let Some(omission) = needed.iter().find_map(|name| Omission::of_plugin(name, usage)) {
                self.left_out.push(format!("the plugin `{plugin}`: {omission}"));
                continue;
            }
            if catalog.path(CORE).is_some() && catalog.path(&plugin).is_none() {
                return Err(SettingsError::MissingPlugin(plugin));
            }
            if usage.has_application && omission::OTHER_PROTOCOLS.contains(&plugin.as_str()) {
                self.left_out.push(format!("the port of `{plugin}`: Ferret follows messages only in AMQP 0-9-1"));
            }
            if needed.iter().any(|name| name.ends_with("_federation")) {
                self.left_out.push(format!("the links of `{plugin}`: a run has one cluster, and no link is followed"));
            }
            self.applications.extend(needed);
            self.plugins.push(plugin);
        }

        if scenario.has_shovel_to_other_host() {
            self.left_out.push("a shovel's other cluster: a run has one cluster, so it cannot connect".to_owned());
        }

        self.folders = self.applications.iter().filter_map(|name| Some(catalog.path(name)?.to_owned())).collect();
        Ok(())
    }

    fn add_lines(&mut self, scenario: &Scenario, catalog: &Catalog, usage: Usage) -> Result<(), SettingsError> {
        let enabled = self.applications.iter().map(String::as_str).chain([CORE]);
        let schemas: Vec<Option<Schema>> = enabled.map(|name| catalog.schema(name)).collect();

        // Only the last line with a key counts.
        let mut seen = BTreeSet::new();
        let last_first: Vec<_> =
            conf::settings(&scenario.rabbitmq_conf).rev().filter(|it| seen.insert(it.key)).collect();

        let mut lines = Vec::new();
        let mut omitted: BTreeMap<Omission, Vec<&str>> = BTreeMap::new();
        for setting in last_first.into_iter().rev() {
            let key = setting.key;
            if omission::is_provided(setting, scenario, usage) {
                continue;
            }
            // The runs of the table have other queues than the file.
            let can_import = !usage.is_live && scenario.has_definitions_file() && !scenario.is_of_table();
            if omission::is_about_import(key) && can_import {
                // With this setting, the file's unchanged hash makes a node skip the import.
                let skip = conf::find(&scenario.rabbitmq_conf, "definitions.skip_if_unchanged");
                self.imports_definitions |= omission::names_source(key) && skip.is_none_or(|it| it.value() != "true");
                continue;
            }
            if key.starts_with("cluster_partition_handling.pause_if_all_down.nodes.")
                && !scenario.cluster.node_ids().any(|node| node_name(node) == setting.value())
            {
                return Err(SettingsError::UnknownNode(key.to_owned()));
            }

            let mut omission = Omission::of_setting(setting, scenario, usage);
            if omission.is_none() && !schemas.iter().flatten().any(|schema| schema.defines(key)) {
                let owner = catalog.names().find(|name| catalog.schema(name).is_some_and(|schema| schema.defines(key)));
                if owner.is_none() && schemas.iter().all(Option::is_some) {
                    return Err(SettingsError::UnknownKey(key.to_owned()));
                }
                omission = owner.map(|plugin| Omission::DisabledPlugin(plugin.to_owned()));
            }
            match omission {
                Some(omission) => omitted.entry(omission).or_default().push(key),
                None => {
                    self.invalid_value = self.invalid_value.take().or_else(|| invalid_value(setting, &schemas));
                    lines.push(format!("{key} = {}", setting.written));
                }
            }
        }

        self.text = lines.join("\n");
        for (omission, keys) in omitted {
            self.left_out.push(format!("`{}` of rabbitmq.conf: {omission}", keys.join("`, `")));
        }
        Ok(())
    }
}

fn invalid_value(setting: conf::Setting<'_>, schemas: &[Option<Schema>]) -> Option<InvalidValue> {
    let datatypes = schemas.iter().flatten().flat_map(|schema| schema.datatypes(setting.key));
    let datatypes: Vec<_> = datatypes.collect::<Option<_>>()?;
    let first = datatypes.first().filter(|_| !datatypes.iter().any(|datatype| datatype.allows(setting.value())))?;
    Some(InvalidValue { key: setting.key.to_owned(), allowed: first.describe() })
}
