//! Features of scenarios that a RabbitMQ version lacks.

use ferret_events::{
    releases::{Behavior, Version},
    temporary::Kind,
};
use ferret_scenario::{
    QueueKind, Scenario,
    rabbitmq::{MASTER_LOCATOR, conf, removed_argument},
};

/// Describes a feature of the scenario that `version` no longer has.
pub fn removed_feature(scenario: &Scenario, version: &str) -> Option<String> {
    if Version::parse(version).has(Behavior::MirroredQueues) {
        return None;
    }

    let queue = scenario.queues.iter().find(|queue| queue.kind == QueueKind::Mirrored)?;
    Some(format!(
        "queue `{}` is mirrored, and RabbitMQ {version} has no mirrored queues (removed in 4.0). Use a quorum queue, \
         set RABBITMQ_HOME to RabbitMQ 3, or upgrade from RabbitMQ 3 with `--upgrade-from`",
        queue.name
    ))
}

/// Describes a request of the scenario's own clients that RabbitMQ refuses or ignores from 4.3 on.
pub fn removed_request(scenario: &Scenario, version: &str) -> Option<String> {
    if Version::parse(version).has(Behavior::PermitsDeprecatedRequests) {
        return None;
    }

    let permits = |feature: &str| {
        let setting = conf::find(&scenario.rabbitmq_conf, &format!("deprecated_features.permit.{feature}"));
        setting.is_some_and(|setting| setting.value() == "true")
    };

    for queue in scenario.queues.iter().filter(|queue| queue.kind != QueueKind::Quorum) {
        if let Some(argument) = scenario.exported(queue).and_then(|it| removed_argument(&it.arguments))
            && !(argument == MASTER_LOCATOR && permits("queue_master_locator"))
        {
            let name = &queue.name;
            return Some(format!("queue `{name}` has `{argument}`, which RabbitMQ {version} refuses. Remove it"));
        }
    }

    let mut kinds = scenario.subscribers.iter().flat_map(|group| &group.kinds);
    let has_transient_queue = kinds.any(|kind| matches!(kind, Kind::Transient | Kind::AutoDelete | Kind::Expiring));
    let shares_prefetch = scenario.consumers.iter().any(|group| !group.also.is_empty());
    for (is_used, what, feature) in [
        (
            has_transient_queue,
            "queues of `subscribers` that are neither durable nor exclusive",
            "transient_nonexcl_queues",
        ),
        (shares_prefetch, "a shared prefetch (`also`)", "global_qos"),
    ] {
        if is_used && !permits(feature) {
            let key = format!("deprecated_features.permit.{feature}");
            return Some(format!("RabbitMQ {version} does not permit {what}. Add `{key} = true` to `rabbitmq-conf`"));
        }
    }
    None
}

/// Describes a request of the scenario's own clients that every version refuses.
pub fn refused_request(scenario: &Scenario) -> Option<String> {
    if let Some(exchange) = scenario.exchanges.iter().find(|exchange| exchange.delayed) {
        let name = &exchange.name;
        return Some(format!("exchange `{name}` is delayed, which needs a plugin that RabbitMQ does not include"));
    }
    scenario.queues.iter().enumerate().find_map(|(index, queue)| {
        let is_polled = scenario.getters.iter().any(|group| group.queue == index);
        let mut sharing = scenario.consumers.iter().filter(|group| !group.also.is_empty());
        let shares_prefetch = sharing.any(|group| group.queue == index || group.also.contains(&index));
        let (feature, kind) = match queue.kind {
            QueueKind::Quorum if queue.rules.priorities > 0 => ("`priorities`", "classic"),
            QueueKind::Quorum if queue.rules.forwards_refused => ("`reject-publish-dlx`", "classic"),
            QueueKind::Quorum if queue.rules.single_active && is_polled => ("getters with `single-active`", "classic"),
            QueueKind::Quorum if shares_prefetch => ("a shared prefetch (`also`)", "classic"),
            QueueKind::Classic | QueueKind::Mirrored if queue.rules.delivery_limit.is_some() => {
                ("`delivery-limit`", "quorum")
            }
            _ => return None,
        };
        Some(format!("queue `{}` has {feature}, which RabbitMQ supports only with `type = \"{kind}\"`", queue.name))
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn with_queue(keys: &str) -> Scenario {
        let text = format!(
            "version = 1\nname = 's'\nrun = {{ duration = '1s' }}\ncluster = {{ nodes = 3 }}\n\
             queues = [{{ name = 'q', {keys} }}]\npublishers = [{{ name = 'p', queue = 'q', rate = 1 }}]"
        );
        Scenario::parse("s.toml", &text).expect("it is valid")
    }

    #[test]
    fn version_4_3_refuses_a_master_locator_and_accepts_a_queue_mode() {
        let with_argument = |argument: &str| {
            let mut scenario =
                with_queue(&format!(r#"type = 'classic', exported = '{{"arguments": {{{argument}}}}}'"#));
            scenario.broker = ferret_scenario::SimulatedBroker::RabbitMq { version: None };
            scenario
        };
        let mut located = with_argument(r#""x-queue-master-locator": "client-local""#);
        assert!(removed_request(&located, "4.3.0-rc.1").is_some());
        assert_eq!(removed_request(&located, "4.2.5"), None);
        assert_eq!(removed_request(&with_argument(r#""x-queue-mode": "lazy""#), "4.3.0"), None);

        located.rabbitmq_conf = "deprecated_features.permit.queue_master_locator = true".to_owned();
        assert_eq!(removed_request(&located, "4.3.0"), None);
    }

    #[test]
    fn version_4_3_needs_a_setting_for_transient_queues() {
        let text = with_queue("type = 'quorum'").text + "\nsubscribers = [{ name = 'fan' }]";
        let mut scenario = Scenario::parse("s.toml", &text).expect("it is valid");
        assert!(removed_request(&scenario, "4.3.0").is_some());

        scenario.rabbitmq_conf = "deprecated_features.permit.transient_nonexcl_queues = true".to_owned();
        assert_eq!(removed_request(&scenario, "4.3.0"), None);
    }

    #[test]
    fn features_depend_on_the_version_and_the_queue_type() {
        assert!(removed_feature(&with_queue("type = 'mirrored'"), "4.0.0").is_some());
        assert_eq!(removed_feature(&with_queue("type = 'mirrored'"), "3.13.7"), None);
        assert_eq!(removed_feature(&with_queue("type = 'classic'"), "4.2.5"), None);
        assert!(refused_request(&with_queue("priorities = 3")).is_some());
        assert_eq!(refused_request(&with_queue("priorities = 3, type = 'classic'")), None);
    }
}
