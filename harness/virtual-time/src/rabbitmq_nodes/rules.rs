//! Follows the limits that policies and upgrades give the queues during a run, for the checkers. Compares Ferret's
//! settings of each queue with those that its node reports.

use std::collections::{BTreeMap, BTreeSet};

use ferret_engine::queue_id;
use ferret_events::{
    History, Nanos, QueueRules,
    conditions::RuleChange,
    releases::{Behavior, DEFAULT_DELIVERY_LIMIT, Version as Release},
};
use ferret_scenario::{
    QueueKind, Scenario,
    rabbitmq::{ExportedQueue, QueueSettings, RunningQueue},
};
use serde::Deserialize;
use warren_platform::NodeId;
use warren_protocol::ROOT;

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
    readings: Vec<Reading>,
}

struct Reading {
    queue: RunningQueue,
    at: Nanos,
    /// No command can have changed the queue yet.
    is_initial: bool,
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

    pub(super) fn read_settings(&mut self, queue: RunningQueue, at: Nanos, is_initial: bool) {
        self.readings.push(Reading { queue, at, is_initial });
    }

    /// Returns each reading of a queue's settings, with its time in the simulation.
    pub fn running_queues(&self) -> Vec<(Nanos, RunningQueue)> {
        self.readings.iter().map(|reading| (reading.at, reading.queue.clone())).collect()
    }

    /// Compares the settings of the built-in clients' queues with the nodes' answers, and returns each difference.
    ///
    /// The checkers get the node's limits, and decide nothing about a missing message of such a queue.
    pub fn correct(&self, history: &mut History, scenario: &Scenario, release: Release) -> Vec<String> {
        let indexes: BTreeMap<&str, usize> =
            scenario.queues.iter().enumerate().map(|(index, queue)| (queue.name.as_str(), index)).collect();

        let mut differences = BTreeMap::new();
        for Reading { queue: running, is_initial, .. } in &self.readings {
            let Some(&index) = indexes.get(running.name.as_str()) else { continue };
            // `add_to` allows for the settings of both releases.
            if running.vhost != ROOT || running.may_lack_defaults {
                continue;
            }

            let assumed = if *is_initial {
                scenario.settings_of(&scenario.queues[index], release.into())
            } else {
                running.definition.settings(running.kind(), release.into())
            };
            let Some(difference) = running.difference(&assumed) else { continue };
            if *is_initial && let Some(rules) = history.rules.get_mut(index) {
                *rules = running.correct(&assumed).limits_in(rules);
            }
            differences.entry(queue_id(index)).or_insert(difference);
        }

        history.conditions.doubted_queues.extend(differences.clone());
        differences.into_values().collect()
    }

    /// Adds the changes to a history whose load began at `zero`, and whose nodes went from `initial` to `last`.
    ///
    /// Returns the queues whose route of dead letters has changed. The checkers allow their dead letters in any queue.
    pub fn add_to(&self, history: &mut History, zero: Nanos, initial: Release, last: Release) -> BTreeSet<String> {
        let mut rerouted = BTreeSet::new();
        let mut changes = Vec::new();
        for (index, name) in history.queues.iter().enumerate() {
            let queue = queue_id(index);
            history.conditions.deleted_queues.extend(self.deleted.contains(name).then_some(queue));
            let is_quorum = history.conditions.queues.get(index).is_some_and(|traits| traits.is_quorum);
            let declared = history.rules.get(index).cloned().unwrap_or_default();
            let kind = if is_quorum { QueueKind::Quorum } else { QueueKind::Classic };
            let default_limit = |release: Release| {
                (is_quorum && release.has(Behavior::DefaultDeliveryLimit)).then_some(DEFAULT_DELIVERY_LIMIT)
            };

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
            let original = first.definition.settings(kind, initial.into());
            for Version { definition, earliest, seen } in later {
                let settings = definition.settings(kind, initial.into());
                if letter_route(&settings) != letter_route(&original) {
                    rerouted.insert(name.clone());
                }
                // Such a queue may forward a dead letter twice. A lost one fails the run with either strategy.
                if let Some(traits) = history.conditions.queues.get_mut(index) {
                    traits.dead_letters_at_least_once |= settings.dead_letters_at_least_once;
                }
                history.conditions.doubted_queues.extend(settings.doubt(name).map(|doubt| (queue, doubt)));
                if settings.retry_delay_ms > 0 {
                    let longest = history.conditions.retry_delays_ms.entry(queue).or_default();
                    *longest = settings.retry_delay_ms.max(*longest);
                }

                let rules = settings.limits_in(&declared);
                let rules = QueueRules { letter_exchange: settings.letter_exchange, ..rules };
                add(rules, earliest.since(zero), Some(seen.since(zero)));
            }
        }

        changes.sort_by_key(|change| change.earliest);
        history.conditions.rule_changes = changes;
        rerouted.iter().for_each(|queue| allow_any_route(history, queue));
        rerouted
    }
}

fn letter_route(settings: &QueueSettings) -> (&Option<String>, &Option<String>) {
    (&settings.letter_exchange, &settings.dead_letter_key)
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
    use serde_json::{Value, json};

    use super::*;

    const CURRENT: Release = Release(4, 2, 5);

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
        assert!(rules.add_to(&mut history, Nanos(10), CURRENT, CURRENT).is_empty());
        let rules = QueueRules { length_max: Some(5), delivery_limit: Some(20), ..QueueRules::default() };
        let change = RuleChange { queue: queue_id(0), earliest: Nanos(60), seen: Some(Nanos(80)), rules };
        assert_eq!(history.conditions.rule_changes, [change]);
    }

    #[test]
    fn only_an_upgrade_to_version_4_may_add_the_default_limit() {
        for (initial, limits) in [(Release(3, 13, 7), vec![Some(20)]), (Release(4, 1, 3), vec![])] {
            let mut history = history();
            ReportedRules::default().add_to(&mut history, Nanos(0), initial, CURRENT);
            assert_eq!(Vec::from_iter(history.all_rules().map(|rules| rules.delivery_limit)), limits);
        }
    }

    #[test]
    fn a_queue_that_runs_with_other_settings_is_doubted_and_gets_those() {
        let text = "version = 1\nname = 's'\nrun.duration = '1s'\ncluster.nodes = 1\n\
                    queues = [{ name = 'q', type = 'classic', ttl = '3s' }]";
        let scenario = Scenario::parse_for_application("s.toml", text).expect("it is valid");
        let corrected = |ttl_ms| {
            let queue = RunningQueue { vhost: "/".into(), name: "q".into(), ttl_ms, ..RunningQueue::default() };
            let mut rules = ReportedRules::default();
            rules.read_settings(queue, Nanos(0), true);

            let mut history = ferret_engine::empty_history(&scenario);
            rules.correct(&mut history, &scenario, CURRENT);
            (history.conditions.doubted_queues.len(), history.rules[0].ttl_ms)
        };
        assert_eq!(corrected(Some(3000)), (0, Some(3000)));
        assert_eq!(corrected(None), (1, None));
    }

    #[test]
    fn a_changed_dead_letter_exchange_is_named() {
        let mut rules = ReportedRules::default();
        report(&mut rules, 1, json!({}), None);
        report(&mut rules, 1, json!({ "dead-letter-exchange": "x" }), Some(70));

        let mut history = history();
        assert_eq!(rules.add_to(&mut history, Nanos(0), CURRENT, CURRENT), ["q".to_owned()].into());
        assert!(history.conditions.has_unknown_letter_routes);
        assert_eq!(history.rules[0].letter_exchange, None);
        assert_eq!(history.conditions.rule_changes[0].rules.letter_exchange.as_deref(), Some("x"));
    }
}
