//! Follows the limits that policies and upgrades give the queues during a run, for the checkers.

use std::collections::{BTreeMap, BTreeSet};

use ferret_engine::queue_id;
use ferret_events::{History, Nanos, QueueRules, conditions::RuleChange};
use ferret_scenario::rabbitmq::{DEFAULT_DELIVERY_LIMIT, ExportedQueue};
use serde::Deserialize;
use serde_json::Value;
use warren_platform::NodeId;

use crate::rabbitmq_nodes::upgrade::Series;

/// The first series in which a quorum queue has a delivery limit by default.
const DEFAULT_LIMIT_SINCE: Series = (4, 0);
/// No run reaches a higher limit.
const LIMIT_MAX: u64 = 1 << 40;
const DEAD_LETTER_KEYS: [&str; 3] = ["x-dead-letter-exchange", "x-dead-letter-routing-key", "x-dead-letter-strategy"];

#[derive(Deserialize)]
pub(super) struct QueueDefinition {
    pub name: String,
    pub vhost: String,
    definition: ExportedQueue,
}

/// The arguments and policies that the nodes have reported, by the name of the queue.
#[derive(Default)]
pub struct ReportedRules {
    /// The last report of each node. It outlasts the node's process, so an old copy does not count as a change.
    known: BTreeMap<(NodeId, String), ExportedQueue>,
    /// The first one is that of the scenario.
    versions: BTreeMap<String, Vec<Version>>,
    /// The queues of each node's last listing.
    listed: BTreeMap<NodeId, BTreeSet<String>>,
    /// The queues that a node has stopped listing after a command.
    pub deleted: BTreeSet<String>,
}

struct Version {
    definition: ExportedQueue,
    earliest: Nanos,
    seen: Nanos,
}

impl ReportedRules {
    /// `earliest` is the start of the first command that may have caused a change, or `None` before all commands.
    pub(super) fn read(&mut self, node: NodeId, queue: QueueDefinition, earliest: Option<Nanos>, now: Nanos) {
        let QueueDefinition { name, definition, .. } = queue;
        if self.known.insert((node, name.clone()), definition.clone()).as_ref() == Some(&definition) {
            return;
        }

        let versions = self.versions.entry(name).or_default();
        if earliest.is_none() {
            versions.clear();
        }
        if versions.last().is_none_or(|last| last.definition != definition) {
            versions.push(Version { definition, earliest: earliest.unwrap_or(now), seen: now });
        }
    }

    pub(super) fn read_listing(&mut self, node: NodeId, queues: BTreeSet<String>, follows_command: bool) {
        let listed = self.listed.entry(node).or_default();
        if follows_command {
            self.deleted.extend(listed.difference(&queues).cloned());
        }
        *listed = queues;
    }

    /// Adds the changes to a history whose load began at `zero`, and whose nodes went from `initial` to `last`.
    ///
    /// Returns the queues whose dead-letter settings have changed. The checkers allow their dead letters in any queue.
    pub fn add_to(&self, history: &mut History, zero: Nanos, initial: Series, last: Series) -> BTreeSet<String> {
        let mut rerouted = BTreeSet::new();
        let mut changes = Vec::new();
        for (index, name) in history.queues.iter().enumerate() {
            let queue = queue_id(index);
            history.conditions.deleted_queues.extend(self.deleted.contains(name).then_some(queue));
            let is_quorum = history.conditions.queues.get(index).is_some_and(|traits| traits.is_quorum);
            let declared = history.rules.get(index).cloned().unwrap_or_default();
            let default_limit = |series| (is_quorum && series >= DEFAULT_LIMIT_SINCE).then_some(DEFAULT_DELIVERY_LIMIT);

            // The moment at which an upgraded queue gets the default limit is not known.
            let mut add = |rules: QueueRules, earliest, seen| {
                let is_limited_later = rules.delivery_limit.is_none() && default_limit(initial) != default_limit(last);
                let limited =
                    is_limited_later.then(|| QueueRules { delivery_limit: default_limit(last), ..rules.clone() });
                changes.extend(Option::map(seen, |seen| RuleChange { queue, earliest, seen: Some(seen), rules }));
                changes.extend(limited.map(|rules| RuleChange { queue, earliest, seen: None, rules }));
            };
            add(declared.clone(), Nanos(0), None);

            let Some((first, later)) = self.versions.get(name).and_then(|versions| versions.split_first()) else {
                continue;
            };
            let original = Value::from(first.definition.effective(is_quorum));
            for Version { definition, earliest, seen } in later {
                let arguments = Value::from(definition.effective(is_quorum));
                if DEAD_LETTER_KEYS.iter().any(|key| arguments[key] != original[key]) {
                    rerouted.insert(name.clone());
                }
                add(
                    with_limits(&declared, &arguments, default_limit(initial)),
                    earliest.since(zero),
                    Some(seen.since(zero)),
                );
            }
        }

        changes.sort_by_key(|change| change.earliest);
        history.conditions.rule_changes = changes;
        rerouted.iter().for_each(|queue| allow_any_route(history, queue));
        rerouted
    }
}

fn with_limits(declared: &QueueRules, arguments: &Value, default_limit: Option<u32>) -> QueueRules {
    let limit = |key: &str| arguments[key].as_u64().filter(|limit| *limit <= LIMIT_MAX);
    let overflow = arguments["x-overflow"].as_str().unwrap_or_default();
    let delivery_limit = match &arguments["x-delivery-limit"] {
        Value::Null => default_limit,
        limit => limit.as_u64().and_then(|limit| limit.try_into().ok()),
    };
    QueueRules {
        ttl_ms: limit("x-message-ttl"),
        length_max: limit("x-max-length"),
        bytes_max: limit("x-max-length-bytes"),
        refuses: overflow.starts_with("reject-publish"),
        forwards_refused: overflow == "reject-publish-dlx",
        delivery_limit,
        letter_exchange: arguments["x-dead-letter-exchange"].as_str().map(str::to_owned),
        ..declared.clone()
    }
}

fn allow_any_route(history: &mut History, queue: &str) {
    let Some(index) = history.queues.iter().position(|name| name == queue) else { return };
    let all = Vec::from_iter((0..history.queues.len()).map(queue_id));
    history.rules.resize_with(all.len(), QueueRules::default);

    // Without the name of an exchange, dead letters go through the default one.
    let declared = &mut history.rules[index];
    if declared.dead_letters.is_some() {
        declared.letter_exchange.get_or_insert_default();
    }

    let changes = history.conditions.rule_changes.iter_mut().filter(|change| change.queue == queue_id(index));
    for rules in changes.map(|change| &mut change.rules).chain([&mut history.rules[index]]) {
        rules.dead_letters = None;
        rules.letters_also.clone_from(&all);
    }
    history.conditions.has_unknown_letter_routes = true;

    // Dead letters can now reach any queue with any key, so no route through an exchange is certain.
    history.conditions.letter_routes.clear();
}

#[cfg(test)]
mod tests {
    use ferret_events::conditions::QueueTraits;
    use serde_json::json;

    use super::*;

    fn history() -> History {
        let mut history = History { queues: vec!["q".to_owned()], ..History::default() };
        history.conditions.queues = vec![QueueTraits { is_quorum: true, dead_letters_at_least_once: false }];
        history
    }

    fn report(rules: &mut ReportedRules, node: u64, policy: Value, earliest: Option<u64>) {
        let queue = json!({ "name": "q", "vhost": "/", "definition": { "policy": policy } });
        rules.read(NodeId(node), serde_json::from_value(queue).expect("a queue"), earliest.map(Nanos), Nanos(90));
    }

    #[test]
    fn a_new_policy_is_one_change_whichever_nodes_report_it() {
        let mut rules = ReportedRules::default();
        report(&mut rules, 1, json!({ "delivery-limit": -1 }), None);
        report(&mut rules, 2, json!({ "delivery-limit": -1 }), None);
        report(&mut rules, 1, json!({ "max-length": 5 }), Some(70));
        report(&mut rules, 2, json!({ "delivery-limit": -1 }), Some(70));
        report(&mut rules, 2, json!({ "max-length": 5 }), Some(70));

        let mut history = history();
        assert!(rules.add_to(&mut history, Nanos(10), (4, 2), (4, 2)).is_empty());
        let rules = QueueRules { length_max: Some(5), delivery_limit: Some(20), ..QueueRules::default() };
        let change = RuleChange { queue: queue_id(0), earliest: Nanos(60), seen: Some(Nanos(80)), rules };
        assert_eq!(history.conditions.rule_changes, [change]);
    }

    #[test]
    fn only_an_upgrade_to_version_4_may_add_the_default_limit() {
        for (initial, limits) in [((3, 13), vec![Some(20)]), ((4, 1), vec![])] {
            let mut history = history();
            ReportedRules::default().add_to(&mut history, Nanos(0), initial, (4, 2));
            assert_eq!(Vec::from_iter(history.all_rules().map(|rules| rules.delivery_limit)), limits);
        }
    }

    #[test]
    fn a_changed_dead_letter_exchange_is_named() {
        let mut rules = ReportedRules::default();
        report(&mut rules, 1, json!({}), None);
        report(&mut rules, 1, json!({ "dead-letter-exchange": "x" }), Some(70));

        let mut history = history();
        assert_eq!(rules.add_to(&mut history, Nanos(0), (4, 2), (4, 2)), ["q".to_owned()].into());
        assert!(history.conditions.has_unknown_letter_routes);
        assert_eq!(history.rules[0].letter_exchange, None);
        assert_eq!(history.conditions.rule_changes[0].rules.letter_exchange.as_deref(), Some("x"));
    }
}
