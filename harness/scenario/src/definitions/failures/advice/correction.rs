//! Applies changes to the user's files, and writes the commands that make the same changes on a running cluster.
//!
//! The changed files have no passwords. So the definitions lack users, permissions, shovels and federation, which an
//! import then leaves as they are.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value as Json, json};

use super::{
    Change, PARTITION_KEY, SAFE_REPLICAS,
    commands::{clear_policy, grow, set_policy},
    drops_when_full,
    policies::{NAMES_PER_PATTERN, NewPolicy, OVERFLOW, STRATEGY, keep_refusing},
};
use crate::{
    definitions::failures::{FailurePlan, classes::QueueIndex},
    rabbitmq::{DeadLetterStrategy, conf, policy},
    text::visible::escape_line,
};

const STRATEGY_ARGUMENT: &str = "x-dead-letter-strategy";
const GROUP_SIZE: &str = "x-quorum-initial-group-size";
const RUNBOOK: &str = "scenarios/rabbitmq/migration/to-quorum.sh";

/// The user's cluster after some changes. A file is `None` if it has not changed.
#[derive(Debug, Default)]
pub struct Correction {
    pub definitions: Option<String>,
    pub conf: Option<String>,
    /// A shell script with the changes that work online. Its comments name the others.
    pub commands: Option<String>,
    pub nodes: Option<u64>,
    /// The labels of the queues whose declaration changes, so that they must be replaced.
    pub new_queues: BTreeSet<String>,
    /// Sentences about the side effects that no setting shows, each with the labels of its queues.
    pub caveats: BTreeMap<String, BTreeSet<String>>,
    pub(super) queues: BTreeMap<QueueIndex, QueueChanges>,
    pub(super) removes_mirroring: bool,
    /// The queues that the commands change while they run, by virtual host and name.
    pub(in super::super) online: BTreeMap<(String, String), Earlier>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct QueueChanges {
    pub(super) is_converted: bool,
    pub(super) forwards_at_least_once: bool,
    pub(super) gets_replicas: bool,
}

/// A queue's settings before the commands. The runs that test the commands begin with these settings.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in super::super) struct Earlier {
    /// The value of each key of its policy that the commands set.
    pub(in super::super) keys: BTreeMap<&'static str, Option<String>>,
    pub(in super::super) replicas: u64,
}

impl FailurePlan {
    /// Applies changes, which are listed by the index of their class.
    pub fn correction(&self, changes_by_class: &BTreeMap<usize, BTreeSet<Change>>) -> Correction {
        let has = |change| changes_by_class.values().any(|changes| changes.contains(&change));
        let mut correction = Correction {
            conf: has(Change::PauseMinority).then(|| with_setting(&self.writer.conf, PARTITION_KEY, "pause_minority")),
            nodes: (has(Change::ThreeReplicas) && self.has_too_few_nodes()).then_some(SAFE_REPLICAS),
            removes_mirroring: has(Change::NoMirroring),
            ..Correction::default()
        };

        for (&class, changes) in changes_by_class {
            for &change in changes {
                for index in self.queues_changed_by(&self.classes[class], change, changes) {
                    let queue = correction.queues.entry(index).or_default();
                    queue.is_converted |= change == Change::QuorumType;
                    queue.forwards_at_least_once |= change == Change::AtLeastOnce;
                    queue.gets_replicas |= change == Change::ThreeReplicas;
                }
            }
        }
        for (index, changes) in correction.queues.clone() {
            self.classify(index, changes, &mut correction);
        }

        let policies = self.new_policies(&correction.queues);
        for NewPolicy { policy, replaces, queues, .. } in &policies {
            let caveat = match replaces {
                Some(old) => format!(
                    "the new policy `{}` applies in place of `{old}`, also after a change of `{old}`",
                    policy.name
                ),
                None => format!("the new policy `{}` applies, and no policy with a lower priority", policy.name),
            };
            correction.caveats.entry(caveat).or_default().extend(queues.iter().map(|index| self.label(*index)));
        }

        if correction.removes_mirroring || !correction.queues.is_empty() {
            correction.definitions = Some(format!("{:#}\n", self.changed_definitions(&correction, &policies)));
        }
        correction.commands = (!changes_by_class.is_empty()).then(|| self.script(&correction, &policies));
        correction
    }

    /// Notes whether a queue can be changed while it runs, and what it then does differently.
    fn classify(&self, index: QueueIndex, changes: QueueChanges, correction: &mut Correction) {
        let queue = self.queue(index);
        if changes.forwards_at_least_once && drops_when_full(queue) {
            let caveat = "a full queue refuses new messages, and no longer dead-letters its oldest ones";
            correction.caveats.entry(caveat.to_owned()).or_default().insert(self.label(index));
        }

        // That argument wins over a policy.
        let stated = queue.config.arguments.get(STRATEGY_ARGUMENT);
        let has_other_strategy = stated.is_some_and(|strategy| strategy != DeadLetterStrategy::AtLeastOnce.name());
        if changes.is_converted || (changes.forwards_at_least_once && has_other_strategy) {
            correction.new_queues.insert(self.label(index));
            return;
        }

        let mut keys = BTreeMap::new();
        if changes.forwards_at_least_once {
            let value = |key| queue.config.policy.get(key).and_then(Json::as_str).map(str::to_owned);
            keys.extend([STRATEGY, OVERFLOW].map(|key| (key, value(key))));
        }
        let name = (self.hosts[index.0].name.clone(), queue.name.clone());
        correction.online.insert(name, Earlier { keys, replicas: queue.replicas });
    }

    fn changed_definitions(&self, correction: &Correction, policies: &[NewPolicy]) -> Json {
        let mut file = self.export.without_secrets();
        if correction.removes_mirroring {
            remove_mirroring(&mut file);
        }

        let name_of = |index: QueueIndex| (self.hosts[index.0].name.clone(), self.queue(index).name.clone());
        let by_name =
            correction.queues.iter().map(|(index, changes)| (name_of(*index), *changes)).collect::<BTreeMap<_, _>>();
        for entry in list(&mut file, "queues") {
            let text = |field: &str| entry[field].as_str().unwrap_or_default().to_owned();
            if let Some(changes) = by_name.get(&(text("vhost"), text("name"))) {
                self.change_declaration(entry, *changes);
            }
        }

        for NewPolicy { host, policy, is_of_operator, .. } in policies {
            let vhost = &self.hosts[*host].name;
            let mut value = json!(policy);
            if *is_of_operator {
                let name = value.as_object_mut().and_then(|fields| fields.remove("name"));
                let entry = json!({ "vhost": vhost, "component": "operator_policy", "name": name, "value": value });
                list(&mut file, "parameters").push(entry);
            } else {
                value["vhost"] = vhost.as_str().into();
                list(&mut file, "policies").push(value);
            }
        }
        file
    }

    fn change_declaration(&self, entry: &mut Json, changes: QueueChanges) {
        let mut arguments = entry["arguments"].as_object().cloned().unwrap_or_default();
        if changes.is_converted {
            arguments.retain(|argument, _| !self.answers().arguments_not_for_quorum.contains(argument));
            arguments.insert("x-queue-type".to_owned(), "quorum".into());
            arguments.get_mut("x-overflow").into_iter().for_each(keep_refusing);
            if let Some(field) = entry.get_mut("type") {
                *field = "quorum".into();
            }
        }

        if changes.forwards_at_least_once {
            arguments
                .retain(|name, value| name != STRATEGY_ARGUMENT || *value == DeadLetterStrategy::AtLeastOnce.name());
        }
        // An import gives a new cluster the replicas that `grow` gives this one.
        if changes.gets_replicas
            && (self.answers().default_replicas < SAFE_REPLICAS || arguments.contains_key(GROUP_SIZE))
        {
            arguments.insert(GROUP_SIZE.to_owned(), SAFE_REPLICAS.into());
        }
        entry["arguments"] = arguments.into();
    }

    fn script(&self, correction: &Correction, policies: &[NewPolicy]) -> String {
        let mut paragraphs = vec![
            "#!/bin/sh\n# Makes the changes that Ferret has tested. Run it on a node of the cluster.\nset -eu"
                .to_owned(),
        ];
        if correction.nodes.is_some() {
            paragraphs.push("# First add nodes, until the cluster has three.".to_owned());
        }

        let replicas = self.commands_for_replicas(correction);
        if !replicas.is_empty() {
            paragraphs.push(format!(
                ": \"${{NODES:?set it to the names of three nodes, with those that have the replicas now}}\"\n\
                 for node in $NODES; do\n  {}\ndone",
                replicas.join("\n  ")
            ));
        }
        let set = |it: &NewPolicy| set_policy(&self.hosts[it.host].name, &it.policy, it.is_of_operator);
        paragraphs.push(Vec::from_iter(policies.iter().map(set)).join("\n"));

        if !correction.new_queues.is_empty() {
            let names = correction.new_queues.iter().map(|label| format!("#   {}\n", escape_line(label)));
            paragraphs.push(format!(
                "# Each of these needs a new queue, with the arguments in definitions.json:\n{}\
                 # An import does not change a queue that exists. The runbook {RUNBOOK}\n\
                 # in Ferret's repository replaces one, and moves its messages.",
                names.collect::<String>()
            ));
        }
        if correction.removes_mirroring {
            paragraphs.push(self.commands_against_mirroring().join("\n"));
        }
        if correction.conf.is_some() {
            paragraphs.push(format!("# Set `{PARTITION_KEY}` as in rabbitmq.conf, and restart the nodes in turn."));
        }

        paragraphs.retain(|paragraph| !paragraph.is_empty());
        paragraphs.join("\n\n") + "\n"
    }

    fn commands_for_replicas(&self, correction: &Correction) -> Vec<String> {
        let mut by_host: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (&index, changes) in &correction.queues {
            if changes.gets_replicas && !correction.new_queues.contains(&self.label(index)) {
                by_host.entry(&self.hosts[index.0].name).or_default().push(&self.queue(index).name);
            }
        }

        let mut commands = Vec::new();
        for (vhost, queues) in by_host {
            commands.extend(queues.chunks(NAMES_PER_PATTERN).map(|chunk| grow("\"$node\"", vhost, chunk)));
        }
        commands
    }

    /// A policy of a virtual host without queues blocks an upgrade too.
    fn commands_against_mirroring(&self) -> Vec<String> {
        let mut commands = Vec::new();
        for (vhost, mut policy, is_of_operator) in self.export.all_policies() {
            let keys_before = policy.definition.len();
            policy.definition.retain(|key, _| !key.starts_with("ha-"));

            if policy.definition.is_empty() {
                commands.push(clear_policy(vhost, &policy.name, is_of_operator));
            } else if policy.definition.len() < keys_before {
                commands.push(set_policy(vhost, &policy, is_of_operator));
            }
        }
        commands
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
