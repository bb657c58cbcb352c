//! The settings of a scenario that describe the user's RabbitMQ cluster.

pub mod conf;
mod effective;
mod exported;
mod files;
pub(crate) mod pattern_index;
pub(crate) mod policy;
mod release;
mod running;
mod streams;
#[cfg(test)]
mod tests;
pub(crate) mod zones;

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::conditions::Broker;
use warren_platform::NodeId;

pub use self::exported::{ExportedQueue, MASTER_LOCATOR, removed_argument};
pub use self::files::parse_plugins;
pub(crate) use self::files::{CONF_COPY_KEY, CONF_FILE_KEY, Login, PLUGINS_FILE_KEY, PLUGINS_KEY, copy_files};
pub(crate) use self::{
    effective::MODELLED_ARGUMENTS,
    exported::{PolicySource, TYPE_ARGUMENT},
};
pub use self::{
    effective::QueueSettings,
    exported::Arguments,
    policy::{Policies, PolicySubject},
    running::RunningQueue,
};
use crate::{
    Queue, QueueKind, Scenario,
    check::Checker,
    file::{ClusterTable, File, QueueTable},
    values::{At, Field, Names},
    write::{line, list, quoted},
};

/// A scenario is read before its release is known. [`Scenario::on_releases`] adapts its queues later.
pub(crate) const ANY_RELEASE: Broker = Broker::RabbitMq(None);

/// Global parameters that only identify the exporting cluster.
pub(crate) const IDENTITY_PARAMETERS: [&str; 4] =
    ["cluster_name", "cluster_tags", "internal_cluster_id", "imported_definition_hash_value"];

pub(crate) const DISABLED_FLAGS_KEY: &str = "disabled-feature-flags";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RabbitMqSetup {
    pub image: Option<String>,
    pub plugins: BTreeSet<String>,
    /// The feature flags that are disabled at the first start.
    pub disabled_flags: BTreeSet<String>,
    /// Whether the nodes pause in a minority, and the quorum queues of built-in clients have no default delivery limit.
    pub overrides_defaults: bool,
    /// The zone of each node that has one.
    pub zones: BTreeMap<NodeId, String>,
    /// The entries of the definitions that the built-in clients run without, each as `entry: reason`.
    pub left_out: Vec<String>,
    pub measures_coverage: bool,
    /// Whether power losses keep all writes. No key sets this. It is for the control run of `may-lose-unsynced`.
    pub keeps_unsynced_writes: bool,
    /// An installation or an image to run in place of the usual one. No key sets this. It is for `gate --against`.
    pub other_release: Option<String>,
}

/// Whether a quorum queue keeps a dead letter until its destination has confirmed it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DeadLetterStrategy {
    #[default]
    AtMostOnce,
    AtLeastOnce,
}

impl DeadLetterStrategy {
    pub fn name(self) -> &'static str {
        match self {
            Self::AtMostOnce => "at-most-once",
            Self::AtLeastOnce => "at-least-once",
        }
    }
}

impl Names for DeadLetterStrategy {
    const WHAT: &'static str = "dead-letter strategy";

    fn all() -> Vec<&'static str> {
        vec![Self::AtMostOnce.name(), Self::AtLeastOnce.name()]
    }
}

impl Scenario {
    /// Returns the queue's entries in the user's definitions, if the nodes get them in place of [`Queue::rules`].
    pub fn exported<'q>(&self, queue: &'q Queue) -> Option<&'q ExportedQueue> {
        if !self.uses_rabbitmq() {
            return None;
        }
        queue.exported.as_ref()
    }

    /// Returns the settings that the nodes of `broker` are expected to give one of the scenario's queues.
    pub fn settings_of(&self, queue: &Queue, broker: Broker) -> QueueSettings {
        if let Some(exported) = self.exported(queue) {
            let mut settings = exported.settings(queue.kind, broker);
            // The scenario may lift the default.
            settings.delivery_limit = queue.rules.delivery_limit.map(u64::from);
            return settings;
        }

        let rules = &queue.rules;
        QueueSettings {
            kind: queue.kind,
            ttl_ms: rules.ttl_ms,
            length_max: rules.length_max,
            bytes_max: rules.bytes_max,
            refuses: rules.refuses,
            forwards_refused: rules.forwards_refused,
            delivery_limit: rules.delivery_limit.map(u64::from),
            has_default_limit: queue.has_default_limit,
            letter_exchange: rules.letter_exchange.clone().or(rules.dead_letters.map(|_| String::new())),
            dead_letters_at_least_once: queue.dead_letter_strategy() == DeadLetterStrategy::AtLeastOnce,
            ..QueueSettings::default()
        }
    }

    /// Returns whether clients declare the queue exactly as the user's definitions have it, also in its group size.
    pub fn is_declared_as_defined(&self, queue: &Queue) -> bool {
        /// RabbitMQ's default for `quorum_queue.initial_cluster_size`.
        const DEFAULT_SIZE: u64 = 3;

        let Some(exported) = self.exported(queue).filter(|it| it.is_whole_declaration()) else { return false };
        let configured = conf::find(&self.rabbitmq_conf, "quorum_queue.initial_cluster_size");
        let default = configured.and_then(|setting| setting.value().parse().ok()).unwrap_or(DEFAULT_SIZE);
        let defined = exported.arguments.get("x-quorum-initial-group-size").and_then(serde_json::Value::as_u64);
        queue.kind != QueueKind::Quorum || defined.unwrap_or(default).clamp(1, self.cluster.nodes) == queue.group_size
    }

    /// Returns `compact-after`, unless it has its default. RabbitMQ then keeps its own thresholds.
    pub fn changed_compact_after(&self) -> Option<u64> {
        Some(self.cluster.compact_after).filter(|entries| *entries != crate::check::COMPACT_AFTER)
    }

    pub(crate) fn write_rabbitmq_keys_of(&self, queue: &Queue, out: &mut String) {
        if queue.may_lose_unsynced {
            line(out, "may-lose-unsynced", true);
        }
        let strategy = queue.dead_letter_strategy();
        if strategy != DeadLetterStrategy::default() {
            line(out, "dead-letter-strategy", quoted(strategy.name()));
        }
        if let Some(exported) = queue.exported.as_ref() {
            line(out, "exported", quoted(&exported.to_json()));
        }
    }
}

impl RabbitMqSetup {
    /// Writes the last keys of `[cluster]`, and the table `[left-out]`.
    pub(crate) fn write(&self, out: &mut String) {
        if let Some(image) = &self.image {
            line(out, "image", quoted(image));
        }
        if self.overrides_defaults {
            line(out, "rabbitmq-defaults", false);
        }
        zones::write(&self.zones, out);
        if self.measures_coverage {
            line(out, "function-coverage", true);
        }
        if !self.plugins.is_empty() {
            line(out, "plugins", list(&Vec::from_iter(&self.plugins)));
        }
        if !self.disabled_flags.is_empty() {
            line(out, DISABLED_FLAGS_KEY, list(&Vec::from_iter(&self.disabled_flags)));
        }
        write_left_out(&self.left_out, out);
    }
}

/// Returns the entry of [`RabbitMqSetup::left_out`] for an `at-least-once` that has no effect.
pub(crate) fn ignored_strategy(queue: &str) -> String {
    format!(
        "`dead-letter-strategy` of the queue `{queue}`: RabbitMQ ignores it too, unless a quorum queue has a \
         dead-letter exchange and `overflow` is `reject-publish`"
    )
}

fn is_flag_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit() || "_.".contains(it))
}

pub(crate) fn write_left_out(entries: &[String], out: &mut String) {
    if !entries.is_empty() {
        out.push_str("\n[left-out]\n");
        line(out, "definitions", list(entries));
    }
}

impl Checker<'_> {
    /// Returns the lines of the user's file, followed by those of the scenario.
    pub(crate) fn rabbitmq_conf(&mut self, table: &ClusterTable) -> String {
        let mut parts = Vec::new();
        for at in [&table.rabbitmq_conf_copy, &table.rabbitmq_conf].into_iter().filter_map(|field| field.0.as_ref()) {
            if let Err(error) = conf::check(&at.value) {
                let help = "write one `key = value` on each line".to_owned();
                self.problems.add(&at.span, "invalid settings for rabbitmq.conf", error.to_string(), Some(help));
            }
            parts.push(at.value.as_str());
        }
        parts.join("\n")
    }

    pub(crate) fn rabbitmq_setup(&mut self, file: &File, queues: &mut [Queue]) -> RabbitMqSetup {
        let cluster = &file.cluster;
        for plugin in cluster.plugins.iter().filter(|plugin| !files::is_plugin_name(&plugin.value)) {
            let help = "write it as `rabbitmq-plugins list` does, such as \"rabbitmq_management\"".to_owned();
            self.problems.add(&plugin.span, "invalid name of a plugin", "only a-z, 0-9 and `_`", Some(help));
        }

        for flag in cluster.disabled_feature_flags.iter().filter(|flag| !is_flag_name(&flag.value)) {
            let help = "write it as `rabbitmqctl list_feature_flags` does, such as \"khepri_db\"".to_owned();
            self.problems.add(&flag.span, "invalid name of a feature flag", "only a-z, 0-9, `_` and `.`", Some(help));
        }

        let mut setup = RabbitMqSetup {
            disabled_flags: cluster
                .disabled_feature_flags
                .iter()
                .map(|flag| flag.value.clone())
                .collect::<BTreeSet<_>>(),
            image: cluster.image.value().cloned(),
            plugins: cluster.plugins.iter().map(|plugin| plugin.value.clone()).collect::<BTreeSet<_>>(),
            overrides_defaults: !cluster.rabbitmq_defaults.or(true),
            zones: self.zones(cluster),
            left_out: file.left_out.definitions.iter().map(|entry| entry.value.clone()).collect(),
            measures_coverage: cluster.function_coverage.or(false),
            ..RabbitMqSetup::default()
        };
        for (At { value: table, .. }, queue) in file.queues.iter().zip(queues) {
            queue.may_lose_unsynced = self.may_lose_unsynced(table, queue);

            let mut strategy = self.dead_letter_strategy(table, queue);

            // This is no error, because a swarm can add the length limit.
            let has_limit = queue.rules.length_max.or(queue.rules.bytes_max).is_some();
            let drops_when_full = has_limit && queue.rules.overflow() != Some(exported::REJECT_PUBLISH);
            if strategy == DeadLetterStrategy::AtLeastOnce && drops_when_full {
                strategy = DeadLetterStrategy::AtMostOnce;
                setup.left_out.push(ignored_strategy(&queue.name));
            }
            queue.strategy = strategy;

            // The checkers go by the other keys. If a swarm or the user has changed those, the nodes must too.
            if let Some(exported) = self.exported(table)
                && exported.agrees_with(queue, table.dead_letters.value().map(String::as_str))
            {
                queue.exported = Some(exported);
            }
        }
        setup
    }

    fn may_lose_unsynced(&mut self, table: &QueueTable, queue: &Queue) -> bool {
        let Some(at) = table.may_lose_unsynced.0.as_ref().filter(|at| at.value) else { return false };
        if !matches!(queue.kind, QueueKind::Classic | QueueKind::Stream) {
            let message = format!("`may-lose-unsynced` does not apply to a {} queue", queue.kind.name());
            let help = "leave `may-lose-unsynced` out".to_owned();
            self.problems.add(&at.span, message, "only for a classic queue or a stream", Some(help));
        }
        true
    }

    /// Reports `at-least-once` on a queue that cannot have it.
    fn dead_letter_strategy(&mut self, table: &QueueTable, queue: &Queue) -> DeadLetterStrategy {
        let Field(Some(at)) = &table.dead_letter_strategy else { return DeadLetterStrategy::AtMostOnce };
        if at.value.text != DeadLetterStrategy::AtLeastOnce.name() {
            return DeadLetterStrategy::AtMostOnce;
        }

        let (label, help) = if queue.kind != QueueKind::Quorum {
            ("only quorum queues have it", "write `type = \"quorum\"`")
        } else if table.dead_letters.0.is_none() && table.dead_letter_exchange.0.is_none() {
            ("the queue has no destination for dead letters", "add `dead-letters` or `dead-letter-exchange`")
        } else {
            return DeadLetterStrategy::AtLeastOnce;
        };
        self.problems.add(&at.span, "`at-least-once` would have no effect", label, Some(help.to_owned()));
        DeadLetterStrategy::AtMostOnce
    }

    fn exported(&mut self, table: &QueueTable) -> Option<ExportedQueue> {
        let at = table.exported.0.as_ref()?;
        let parsed = serde_json::from_str(&at.value);
        if let Err(error) = &parsed {
            let help = "leave the key out: Ferret writes it when it imports `definitions`".to_owned();
            self.problems.add(&at.span, "`exported` is not valid", error.to_string(), Some(help));
        }
        parsed.ok()
    }
}
