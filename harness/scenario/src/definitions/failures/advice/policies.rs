//! Gives each changed queue a policy with the keys that it has today, and with those of its change.
//!
//! Only one policy applies to a queue, and a quorum queue ignores one that has a key such as `ha-mode`. A converted
//! queue would therefore get the next policy that matches its name. The new policies have the highest priority, and
//! name their queues, so no other queue changes.

use std::collections::{BTreeMap, BTreeSet};

use super::correction::QueueChanges;
use crate::{
    definitions::failures::{FailurePlan, classes::QueueIndex, export::ExportedPolicy},
    rabbitmq::{Arguments, DeadLetterStrategy},
};

pub(super) const STRATEGY: &str = "dead-letter-strategy";
pub(super) const OVERFLOW: &str = "overflow";
/// The number of queues that one pattern names. RabbitMQ refuses a pattern that compiles to more than 64 KiB.
pub(super) const NAMES_PER_PATTERN: usize = 50;

/// A policy that the user's cluster lacks.
pub(super) struct NewPolicy {
    pub(super) host: usize,
    pub(super) policy: ExportedPolicy,
    pub(super) is_of_operator: bool,
    /// The name of the policy whose place it takes.
    pub(super) replaces: Option<String>,
    pub(super) queues: Vec<QueueIndex>,
}

impl FailurePlan {
    pub(super) fn new_policies(&self, changes: &BTreeMap<QueueIndex, QueueChanges>) -> Vec<NewPolicy> {
        // Queues share a policy if they need the same keys in place of the same policy.
        let mut groups: BTreeMap<_, (Arguments, Vec<QueueIndex>)> = BTreeMap::new();
        for (&index, &changes) in changes {
            for is_of_operator in [false, true] {
                let Some((old, keys)) = self.needed_keys(index, changes, is_of_operator) else { continue };
                let key = (index.0, is_of_operator, old, serde_json::json!(keys).to_string());
                groups.entry(key).or_insert((keys, Vec::new())).1.push(index);
            }
        }

        let mut added: Vec<NewPolicy> = Vec::new();
        for ((host, is_of_operator, replaces, _), (definition, queues)) in groups {
            let existing = self.export.hosts[host].policies_of(is_of_operator);
            let highest = existing.iter().filter_map(|policy| policy.priority.as_i64()).max().unwrap_or(0);

            for chunk in queues.chunks(NAMES_PER_PATTERN) {
                let own = added.iter().filter(|it| it.host == host).map(|it| &it.policy);
                let taken = existing.iter().chain(own).map(|policy| policy.name.as_str()).collect::<BTreeSet<_>>();
                let names = Vec::from_iter(chunk.iter().map(|index| self.queue(*index).name.as_str()));
                let policy = ExportedPolicy {
                    name: free_name(replaces.as_deref().unwrap_or("queues"), &taken),
                    pattern: exact_pattern(&names).into(),
                    apply_to: "quorum_queues".into(),
                    priority: highest.saturating_add(1).into(),
                    definition: definition.clone(),
                };
                added.push(NewPolicy {
                    host,
                    policy,
                    is_of_operator,
                    replaces: replaces.clone(),
                    queues: chunk.to_vec(),
                });
            }
        }
        added
    }

    /// Returns the first of the policies with these names.
    pub(super) fn policy_of(
        &self,
        index: QueueIndex,
        names: &[String],
        is_of_operator: bool,
    ) -> Option<&ExportedPolicy> {
        let name = names.first()?;
        self.export.hosts[index.0].policies_of(is_of_operator).iter().find(|policy| policy.name == *name)
    }

    /// Returns the name of the queue's policy, and the keys that it needs. Returns `None` if it gets those anyway.
    fn needed_keys(
        &self,
        index: QueueIndex,
        changes: QueueChanges,
        is_of_operator: bool,
    ) -> Option<(Option<String>, Arguments)> {
        let answer = &self.queue(index).answer;
        let choice = if is_of_operator { &answer.operator_policy } else { &answer.policy };
        let old = self.policy_of(index, &choice.best, is_of_operator);

        let mut keys = old.map(|policy| policy.definition.clone()).unwrap_or_default();
        if changes.is_converted {
            // RabbitMQ refuses any other `ha-*` key without `ha-mode`, and lists only some as unsupported.
            keys.retain(|key, _| !self.answers().keys_not_for_quorum.contains(key) && !key.starts_with("ha-"));
            keys.get_mut(OVERFLOW).into_iter().for_each(keep_refusing);
        }
        if changes.forwards_at_least_once && !is_of_operator {
            keys.insert(STRATEGY.to_owned(), DeadLetterStrategy::AtLeastOnce.name().into());
            keys.insert(OVERFLOW.to_owned(), "reject-publish".into());
        }

        let next = self.policy_of(index, &choice.best_for_quorum, is_of_operator);
        let is_certain = choice.best_for_quorum.len() <= 1 || choice.best_for_quorum == choice.best;
        if is_certain && keys == next.map(|policy| policy.definition.clone()).unwrap_or_default() {
            return None;
        }

        if keys.is_empty() {
            // An operator policy for quorum queues is meant to apply to all of them. The comparison names its keys.
            if is_of_operator {
                return None;
            }
            // A policy needs a key, and this is the default.
            keys.insert(STRATEGY.to_owned(), DeadLetterStrategy::AtMostOnce.name().into());
        }
        Some((old.map(|policy| policy.name.clone()), keys))
    }
}

/// Returns the regular expression that matches only these names.
pub(in super::super) fn exact_pattern(names: &[&str]) -> String {
    format!("^({})$", Vec::from_iter(names.iter().map(|name| fancy_regex::escape(name))).join("|"))
}

/// A quorum queue would treat `reject-publish-dlx` as `drop-head`.
pub(super) fn keep_refusing(overflow: &mut serde_json::Value) {
    if *overflow == "reject-publish-dlx" {
        *overflow = "reject-publish".into();
    }
}

fn free_name(base: &str, taken: &BTreeSet<&str>) -> String {
    let mut name = format!("{base}-quorum");
    let mut number = 1;
    while taken.contains(name.as_str()) {
        number += 1;
        name = format!("{base}-quorum-{number}");
    }
    name
}
