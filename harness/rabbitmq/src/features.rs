//! Features of scenarios that a RabbitMQ version lacks.

use ferret_model::{QueueKind, Scenario};

pub fn is_at_least_4(version: &str) -> bool {
    version.split('.').next().and_then(|major| major.parse::<u32>().ok()).is_some_and(|major| major >= 4)
}

/// Describes a feature of the scenario that `version` no longer has.
pub fn removed_feature(scenario: &Scenario, version: &str) -> Option<String> {
    let queue = scenario.queues.iter().find(|queue| queue.kind == QueueKind::Mirrored && is_at_least_4(version))?;
    Some(format!(
        "queue `{}` is mirrored, and RabbitMQ {version} has no mirrored queues (removed in 4.0). Use a quorum queue, \
         or set RABBITMQ_HOME to RabbitMQ 3",
        queue.name
    ))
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
    fn features_depend_on_the_version_and_the_queue_type() {
        assert!(removed_feature(&with_queue("type = 'mirrored'"), "4.0.0").is_some());
        assert_eq!(removed_feature(&with_queue("type = 'mirrored'"), "3.13.7"), None);
        assert_eq!(removed_feature(&with_queue("type = 'classic'"), "4.2.5"), None);
        assert!(refused_request(&with_queue("priorities = 3")).is_some());
        assert_eq!(refused_request(&with_queue("priorities = 3, type = 'classic'")), None);
    }
}
