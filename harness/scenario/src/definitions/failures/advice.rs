//! Applies the changes that could help a row to the user's files.
//!
//! The changed files have no passwords. So the definitions lack users, permissions, shovels and federation, which an
//! import then leaves as they are.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::releases::{Behavior, DEFAULT_DELIVERY_LIMIT};
use serde_json::{Value as Json, json};

use super::{
    FailurePlan, Harm, QueueClass,
    classes::QueueIndex,
    export::{ExportedHost, ExportedPolicy},
    queue::KnownQueue,
    survey::{LOCATORS, PolicyChoice},
};
use crate::QueueKind;
use crate::rabbitmq::{DeadLetterStrategy, conf, policy, zones::PLACEMENT_TAG_KEY};

const PARTITION_KEY: &str = "cluster_partition_handling";
const AUTOHEAL: &str = "autoheal";
const PAUSE_MINORITY: &str = "pause_minority";
/// A majority of this many replicas survives the loss of one.
const SAFE_REPLICAS: u64 = 3;
/// The fields of a definitions file that can have no password.
const KEPT_FIELDS: [&str; 8] =
    ["rabbit_version", "rabbitmq_version", "vhosts", "parameters", "policies", "queues", "exchanges", "bindings"];
/// The number of queues that one new policy names. RabbitMQ refuses a pattern that compiles to more than 64 KiB.
const NAMES_PER_POLICY: usize = 50;

/// A change of the cluster, or of the queues on the paths of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    PauseMinority,
    QuorumType,
    NoMirroring,
    AtLeastOnce,
    ThreeReplicas,
    ThreeNodes,
}

/// The user's cluster after some changes. A field is `None` if it has not changed.
#[derive(Debug, Default)]
pub struct ChangedFiles {
    pub definitions: Option<String>,
    pub conf: Option<String>,
    pub nodes: Option<u64>,
    /// For the index of each changed class, what behaves differently apart from the failures.
    pub caveats: BTreeMap<usize, BTreeSet<String>>,
}

impl Change {
    /// Returns what the user writes.
    pub fn line(self) -> &'static str {
        match self {
            Self::PauseMinority => "`cluster_partition_handling = pause_minority`",
            Self::QuorumType => "`\"x-queue-type\": \"quorum\"`",
            Self::NoMirroring => "no policy with `ha-mode`",
            Self::AtLeastOnce => "`\"x-dead-letter-strategy\": \"at-least-once\"`",
            Self::ThreeReplicas => "`\"x-quorum-initial-group-size\": 3`",
            Self::ThreeNodes => "three nodes",
        }
    }
}

impl FailurePlan {
    /// Returns the value of `cluster_partition_handling`, unless it keeps one side of a partition from serving.
    pub fn unsafe_partition_handling(&self) -> Option<&str> {
        if !self.answers.broker().has(Behavior::Mnesia) {
            return None;
        }
        let mode = conf::find(&self.conf, PARTITION_KEY).map_or("ignore", |setting| setting.value());
        ["ignore", AUTOHEAL].contains(&mode).then_some(mode)
    }

    /// Returns the sets of changes to try for a class, the smallest first. `harms` are those of its failed cells.
    pub fn remedies(&self, class: &QueueClass, harms: &[Harm]) -> Vec<BTreeSet<Change>> {
        let queues: Vec<&KnownQueue> = self.changeable_queues(class).into_iter().map(|it| self.queue(it)).collect();
        let has_safe_size = self.nodes >= SAFE_REPLICAS;
        let mut remedies = Vec::new();
        let mut changes = BTreeSet::new();

        // A mirrored queue can split in two, and `autoheal` restarts nodes, which disturbs any queue. RabbitMQ 3 has
        // only Mnesia, whose split also harms a quorum queue.
        let is_mirrored = queues.iter().any(|queue| queue.kind == QueueKind::Mirrored);
        let is_classic = queues.iter().any(|queue| queue.kind.is_classic());
        let can_split = is_mirrored || (self.answers.has_mirroring() && !is_classic);
        let is_mode_harmful = self.unsafe_partition_handling().is_some_and(|mode| can_split || mode == AUTOHEAL);
        if is_mode_harmful && has_safe_size && harms.contains(&Harm::Partitions) {
            changes.insert(Change::PauseMinority);
            remedies.push(changes.clone());
        }

        // A quorum queue alone would still lose the messages that it passes on. The new type could even lose more.
        let changes_before = changes.len();
        changes.extend(is_classic.then_some(Change::QuorumType));
        let blocks_upgrade = self.blocks_upgrade() && harms.contains(&Harm::ChangesVersion);
        changes.extend(blocks_upgrade.then_some(Change::NoMirroring));
        changes.extend(self.forwards_at_most_once(class).then_some(Change::AtLeastOnce));
        if changes.len() > changes_before {
            remedies.push(changes.clone());
        }

        let replicas =
            |queue: &KnownQueue| if queue.kind.is_classic() { self.answers.default_replicas } else { queue.replicas };
        let changes_before = changes.len();
        if queues.iter().any(|queue| replicas(queue) < SAFE_REPLICAS) {
            changes.insert(Change::ThreeReplicas);
        }
        if !has_safe_size {
            changes.insert(Change::ThreeNodes);
        }
        if changes.len() > changes_before {
            remedies.push(changes);
        }
        remedies
    }

    /// Returns whether the tested release can place replicas by a node tag.
    pub fn can_place_by_tag(&self) -> bool {
        self.answers.broker().has(Behavior::PlacementByTag)
    }

    /// Returns whether RabbitMQ spreads the replicas of the tested queue of a class over the zones.
    pub fn is_placed_by_tag(&self, class: &QueueClass) -> bool {
        self.has_placement_tag(class.indexes[0])
    }

    pub(super) fn has_placement_tag(&self, index: QueueIndex) -> bool {
        let queue = self.queue(index);
        let has_default = self.can_place_by_tag() && conf::find(&self.conf, PLACEMENT_TAG_KEY).is_some();
        queue.typed.placement_tag.is_some() || (has_default && queue.kind == QueueKind::Quorum)
    }

    /// Returns whether a policy has `ha-mode`, which the tested version does not know.
    pub fn blocks_upgrade(&self) -> bool {
        !self.answers.has_mirroring() && self.export.has_mirroring_policy()
    }

    /// Returns whether a queue on the paths of a class can lose the messages that its TTL or limit dead-letters.
    pub fn forwards_at_most_once(&self, class: &QueueClass) -> bool {
        self.changeable_queues(class).into_iter().any(|index| forwards_at_most_once(self.queue(index)))
    }

    /// Applies changes, which are listed by the index of their class.
    pub fn changed_files(&self, changes_by_class: &BTreeMap<usize, BTreeSet<Change>>) -> ChangedFiles {
        let mut files = ChangedFiles::default();
        let mut changes_by_queue: BTreeMap<QueueIndex, BTreeSet<Change>> = BTreeMap::new();
        for (&class, changes) in changes_by_class {
            if changes.contains(&Change::PauseMinority) {
                files.conf = Some(with_setting(&self.conf, PARTITION_KEY, PAUSE_MINORITY));
                let caveat = "a node that cannot reach a majority closes its connections, for all queues";
                files.caveats.entry(class).or_default().insert(caveat.to_owned());
            }
            if changes.contains(&Change::ThreeNodes) {
                files.nodes = Some(SAFE_REPLICAS);
            }
            if changes.iter().all(|change| matches!(change, Change::PauseMinority | Change::ThreeNodes)) {
                continue;
            }

            for index in self.changeable_queues(&self.classes[class]) {
                changes_by_queue.entry(index).or_default().extend(changes);
                if changes.contains(&Change::AtLeastOnce) && drops_when_full(self.queue(index)) {
                    let caveat = "a full queue then refuses new messages, and no longer dead-letters its oldest ones";
                    files.caveats.entry(class).or_default().insert(caveat.to_owned());
                }
                if changes.contains(&Change::QuorumType) && self.queue(index).kind.is_classic() {
                    files.caveats.entry(class).or_default().extend(self.caveats_of_quorum(self.queue(index)));
                }
            }
        }

        if !changes_by_queue.is_empty() {
            let mut definitions = self.changed_definitions(&changes_by_queue);
            if changes_by_class.values().any(|changes| changes.contains(&Change::NoMirroring)) {
                remove_mirroring(&mut definitions);
            }
            files.definitions = Some(format!("{definitions:#}\n"));
        }
        files
    }

    /// Returns the labels of the classic queues on the paths of a class.
    pub fn classic_queues(&self, class: &QueueClass) -> Vec<String> {
        let classic = self.changeable_queues(class).into_iter().filter(|index| self.queue(*index).kind.is_classic());
        classic.map(|index| self.label(index)).collect()
    }

    /// Returns the queues on the paths of a class that can be quorum queues.
    fn changeable_queues(&self, class: &QueueClass) -> BTreeSet<QueueIndex> {
        let mut queues = BTreeSet::new();
        for &(host, member) in &class.indexes {
            queues.extend(self.hosts[host].paths[member].keys().map(|queue| (host, *queue)));
        }
        queues.retain(|index| self.queue(*index).kind != QueueKind::Stream && self.queue(*index).obstacle.is_none());
        queues
    }

    fn caveats_of_quorum(&self, queue: &KnownQueue) -> Vec<String> {
        let mut caveats = Vec::new();
        for argument in queue.effective.keys() {
            let key = argument.strip_prefix("x-").unwrap_or(argument);
            let is_unsupported = self.answers.arguments_not_for_quorum.contains(argument)
                || self.answers.keys_not_for_quorum.contains(key);

            // Replicas replace the mirrors.
            if key == "max-priority" {
                caveats.push("its priorities (`max-priority`) do not carry over".to_owned());
            } else if is_unsupported && !key.starts_with("ha-") {
                caveats.push(format!("`{key}` does not carry over"));
            }
        }

        if queue.text("x-overflow") == Some("reject-publish-dlx") {
            caveats.push("a full queue still refuses a message, but no longer dead-letters it".to_owned());
        }
        let policies = [&queue.answer.policy, &queue.answer.operator_policy];
        for choice in policies.into_iter().filter(|choice| choice.best_for_quorum != choice.best) {
            if let Some(name) = choice.best.first() {
                caveats.push(format!("the policy `{name}` no longer applies; any keys that carry over get a new one"));
            }
        }
        if self.answers.broker().has(Behavior::DefaultDeliveryLimit) {
            caveats
                .push(format!("a quorum queue drops or dead-letters a message after {DEFAULT_DELIVERY_LIMIT} returns"));
        }
        caveats
    }

    fn changed_definitions(&self, changes_by_queue: &BTreeMap<QueueIndex, BTreeSet<Change>>) -> Json {
        let mut fields = self.export.file.as_object().cloned().unwrap_or_default();
        fields.retain(|field, _| KEPT_FIELDS.contains(&field.as_str()));
        let mut file = Json::from(fields);
        list(&mut file, "parameters").retain(|entry| entry["component"] == "operator_policy");

        let by_name = changes_by_queue.iter().map(|(&index, changes)| {
            let queue = self.queue(index);
            ((self.hosts[index.0].name.as_str(), queue.name.as_str()), (queue, changes))
        });
        let by_name: BTreeMap<_, _> = by_name.collect();
        for entry in list(&mut file, "queues") {
            let host = entry["vhost"].as_str().unwrap_or_default().to_owned();
            let name = entry["name"].as_str().unwrap_or_default().to_owned();
            if let Some((queue, changes)) = by_name.get(&(host.as_str(), name.as_str())) {
                self.change_queue(entry, queue, changes);
            }
        }

        let mut converted: BTreeMap<usize, Vec<&KnownQueue>> = BTreeMap::new();
        for (&index, changes) in changes_by_queue {
            if changes.contains(&Change::QuorumType) && self.queue(index).kind.is_classic() {
                converted.entry(index.0).or_default().push(self.queue(index));
            }
        }
        for (host, queues) in converted {
            self.add_policies(&mut file, &self.export.hosts[host], &queues);
        }
        file
    }

    fn change_queue(&self, entry: &mut Json, queue: &KnownQueue, changes: &BTreeSet<Change>) {
        let mut arguments = entry["arguments"].as_object().cloned().unwrap_or_default();
        let is_converted = changes.contains(&Change::QuorumType) && queue.kind.is_classic();
        if is_converted {
            arguments.retain(|argument, _| !self.answers.arguments_not_for_quorum.contains(argument));
            arguments.insert("x-queue-type".to_owned(), "quorum".into());
            if let Some(overflow) = arguments.get_mut("x-overflow") {
                keep_refusing(overflow);
            }
            if let Some(field) = entry.get_mut("type") {
                *field = "quorum".into();
            }
        }

        if changes.contains(&Change::AtLeastOnce) && forwards_at_most_once(queue) {
            arguments.insert("x-dead-letter-strategy".to_owned(), DeadLetterStrategy::AtLeastOnce.name().into());
            arguments.insert("x-overflow".to_owned(), "reject-publish".into());
        }

        let needs_replicas = is_converted || queue.kind == QueueKind::Quorum && queue.replicas < SAFE_REPLICAS;
        if changes.contains(&Change::ThreeReplicas) && needs_replicas {
            arguments.insert("x-quorum-initial-group-size".to_owned(), SAFE_REPLICAS.into());
        }
        entry["arguments"] = arguments.into();
    }

    /// A quorum queue ignores a whole policy that has a key such as `ha-mode`, or that is only for classic queues. This
    /// adds policies that give the converted queues the other keys. They name their queues, so no other queue changes.
    fn add_policies(&self, file: &mut Json, host: &ExportedHost, queues: &[&KnownQueue]) {
        for policy in self.quorum_policies(&host.policies, queues, |queue| &queue.answer.policy) {
            let mut entry = json!(policy);
            entry["vhost"] = host.name.as_str().into();
            list(file, "policies").push(entry);
        }

        for policy in self.quorum_policies(&host.operator_policies, queues, |queue| &queue.answer.operator_policy) {
            let mut value = json!(policy);
            let name = value.as_object_mut().and_then(|fields| fields.remove("name"));
            let entry = json!({ "vhost": host.name, "component": "operator_policy", "name": name, "value": value });
            list(file, "parameters").push(entry);
        }
    }

    fn quorum_policies(
        &self,
        existing: &[ExportedPolicy],
        queues: &[&KnownQueue],
        choice_of: fn(&KnownQueue) -> &PolicyChoice,
    ) -> Vec<ExportedPolicy> {
        let priority =
            existing.iter().filter_map(|policy| policy.priority.as_i64()).max().unwrap_or(0).saturating_add(1);
        let mut names: BTreeSet<String> = existing.iter().map(|policy| policy.name.clone()).collect();

        let mut policies = Vec::new();
        for old in existing {
            let mut definition = old.definition.clone();
            definition.retain(|key, _| !self.answers.keys_not_for_quorum.contains(key));

            // RabbitMQ refuses any other `ha-*` key without `ha-mode`, and lists only some as unsupported.
            definition.retain(|key, _| !key.starts_with("ha-") && !LOCATORS.contains(&key.as_str()));
            let has_new_overflow = definition.get_mut("overflow").is_some_and(keep_refusing);

            let needs_it = |queue: &&&KnownQueue| {
                let choice = choice_of(queue);
                choice.best.first() == Some(&old.name) && (has_new_overflow || choice.best_for_quorum != choice.best)
            };
            let escaped: Vec<_> =
                queues.iter().filter(needs_it).map(|queue| fancy_regex::escape(&queue.name)).collect();
            if definition.is_empty() {
                continue;
            }

            for chunk in escaped.chunks(NAMES_PER_POLICY) {
                let mut name = format!("{}-quorum", old.name);
                let mut number = 1;
                while !names.insert(name.clone()) {
                    number += 1;
                    name = format!("{}-quorum-{number}", old.name);
                }
                policies.push(ExportedPolicy {
                    name,
                    pattern: format!("^({})$", chunk.join("|")).into(),
                    apply_to: "quorum_queues".into(),
                    priority: priority.into(),
                    definition: definition.clone(),
                });
            }
        }
        policies
    }
}

/// Removes the `ha-*` keys of all policies and operator policies, and then those that have no key left.
fn remove_mirroring(file: &mut Json) {
    for (field, pointer) in [("policies", "/definition"), ("parameters", "/value/definition")] {
        list(file, field).retain_mut(|entry| {
            let Some(definition) = entry.pointer_mut(pointer) else { return true };
            let mut keys = policy::entries(definition);
            keys.retain(|key, _| !key.starts_with("ha-"));

            let has_keys = !keys.is_empty();
            *definition = keys.into();
            has_keys
        });
    }
}

fn forwards_at_most_once(queue: &KnownQueue) -> bool {
    !queue.typed.dead_letters_at_least_once && (queue.is_delay_queue() || drops_when_full(queue))
}

/// Returns whether it dead-letters its oldest messages at a length limit.
fn drops_when_full(queue: &KnownQueue) -> bool {
    let settings = &queue.typed;
    settings.length_max.or(settings.bytes_max).is_some() && !settings.refuses && settings.letter_exchange.is_some()
}

/// A quorum queue would treat `reject-publish-dlx` as `drop-head`. Returns whether the value has changed.
fn keep_refusing(overflow: &mut Json) -> bool {
    let is_unsupported = *overflow == "reject-publish-dlx";
    if is_unsupported {
        *overflow = "reject-publish".into();
    }
    is_unsupported
}

fn list<'a>(file: &'a mut Json, name: &str) -> &'a mut Vec<Json> {
    if !file[name].is_array() {
        file[name] = json!([]);
    }
    file[name].as_array_mut().expect("it is an array")
}

/// Returns `rabbitmq.conf` with a new value of `key`. It lacks the comments, because they can hold old passwords.
fn with_setting(text: &str, key: &str, value: &str) -> String {
    let mut changed = String::new();
    for setting in conf::settings(text).filter(|setting| setting.key != key) {
        if setting.is_secret() {
            changed += &format!("# Add your line with {} again. Ferret does not copy secrets.\n", setting.key);
        } else if setting.key == "include" {
            changed += &format!("include {}\n", setting.written);
        } else {
            changed += &format!("{} = {}\n", setting.key, setting.written);
        }
    }
    changed + &format!("{key} = {value}\n")
}
