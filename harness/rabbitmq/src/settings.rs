//! The part of `rabbitmq.conf` that is the same on every backend.

use ferret_model::{CONSUMER_TIMEOUT, Scenario};
use warren_platform::NodeId;

/// A timeout of one year, which no run reaches.
const NO_TIMEOUT_MS: u128 = 365 * 86_400_000;

/// Returns the Erlang name of a node.
pub fn node_name(node: NodeId) -> String {
    format!("{node}@localhost")
}

/// Returns a node's `rabbitmq.conf`: the scenario's lines, the defaults that they do not override, and `of_backend`.
/// The first node creates the cluster, and the others join it.
pub fn configuration(scenario: &Scenario, of_backend: &[String]) -> String {
    let own = scenario.rabbitmq_conf.trim_end();
    let sets = |key: &str| own.lines().any(|line| line.split_once('=').is_some_and(|(name, _)| name.trim() == key));
    let mut lines = vec![own.to_owned()];
    let timeout = scenario.cluster.consumer_timeout;
    if timeout != CONSUMER_TIMEOUT && !sets("consumer_timeout") {
        // RabbitMQ does not accept 0.
        let millis = if timeout.is_zero() { NO_TIMEOUT_MS } else { timeout.as_millis() };
        lines.push(format!("consumer_timeout = {millis}"));
    }
    if !sets("cluster_partition_handling") {
        // RabbitMQ's manual recommends this mode for three nodes.
        lines.push("cluster_partition_handling = pause_minority".to_owned());
    }
    lines.extend_from_slice(of_backend);
    lines.push("cluster_formation.peer_discovery_backend = classic_config".to_owned());
    lines.push(format!("cluster_formation.classic_config.nodes.1 = {}\n", node_name(NodeId(1))));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::tests::with_queue;

    #[test]
    fn the_lines_of_the_scenario_override_the_defaults() {
        let written = |own: &str| {
            let scenario = Scenario { rabbitmq_conf: own.to_owned(), ..with_queue("type = 'quorum'") };
            configuration(&scenario, &["listeners.tcp.1 = 1".to_owned()])
        };
        assert!(written("").contains("cluster_partition_handling = pause_minority"));
        assert!(written("# cluster_partition_handling = autoheal").contains("pause_minority"));
        let autoheal = written("cluster_partition_handling = autoheal\n");
        assert!(autoheal.starts_with("cluster_partition_handling = autoheal\nlisteners.tcp.1 = 1\n"));
        assert!(!autoheal.contains("pause_minority"));
        assert!(autoheal.ends_with("nodes.1 = n1@localhost\n"));
    }
}
