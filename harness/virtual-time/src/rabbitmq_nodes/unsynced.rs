//! Finds the power losses that can destroy the confirmed messages of classic queues and streams.

use ferret_check::Invariant;
use ferret_engine::{RawRun, queue_id};
use ferret_events::{EventKind, NodeDown, conditions::UnsyncedLoss};
use ferret_record::{RunResult, how_to_accept};
use ferret_scenario::{Queue, QueueKind, Scenario};

/// Returns the power losses that the scenario accepts. [`super::controls`] tests that they hide no other loss.
pub(super) fn allowed_losses(raw: &RawRun, scenario: &Scenario) -> Vec<UnsyncedLoss> {
    let mut losses = possible_losses(raw, scenario);
    losses.retain(|loss| is_accepted(scenario, &scenario.queues[loss.queue.0 as usize]));
    losses
}

/// Returns the queues whose loss by a power loss the scenario does not accept.
pub(crate) fn queues_at_risk(raw: &RawRun, scenario: &Scenario) -> Vec<String> {
    let losses = possible_losses(raw, scenario);
    let queues = losses.iter().map(|loss| &scenario.queues[loss.queue.0 as usize]);
    queues.filter(|queue| !is_accepted(scenario, queue)).map(|queue| queue.name.clone()).collect()
}

/// Adds the line that accepts a loss, if it is one of the queues `at_risk`.
pub(crate) fn explain_losses(record: &mut RunResult, at_risk: &[String]) {
    record.invariants.amend(|result| {
        let mut queues: Vec<&String> = result.finding.cases_by_queue.keys().collect();
        queues.retain(|queue| at_risk.contains(queue));
        if result.name == Invariant::NoConfirmedLoss.name() && result.is_violated() && !queues.is_empty() {
            let accept = how_to_accept("lost", queues);
            result.finding.circumstances.push(format!("Only a quorum queue syncs before it confirms. {accept}"));
        }
    });
}

fn is_accepted(scenario: &Scenario, queue: &Queue) -> bool {
    queue.may_lose_unsynced || scenario.expect.fates.allows("lost", &queue.name)
}

/// A stream is on every node, and a classic queue only on one that has reported it.
fn possible_losses(raw: &RawRun, scenario: &Scenario) -> Vec<UnsyncedLoss> {
    if scenario.rabbitmq.keeps_unsynced_writes {
        return Vec::new();
    }

    let mut losses = Vec::new();
    for event in &raw.history.events {
        let EventKind::NodeDown { node, how: NodeDown::PowerLost } = event.kind else { continue };
        for (index, queue) in scenario.queues.iter().enumerate() {
            let is_home = raw.sampled_leaders.iter().any(|it| it.group == queue.name && it.node == node.to_string());
            if queue.kind == QueueKind::Classic && is_home || queue.is_stream() {
                losses.push(UnsyncedLoss { queue: queue_id(index), node, at: event.at });
            }
        }
    }
    losses
}

#[cfg(test)]
mod tests {
    use ferret_events::{Event, Nanos};
    use ferret_record::LeaderSpan;
    use warren_platform::NodeId;

    use super::*;

    /// Returns whether a queue on n1 with these keys may lose messages when `node` ends.
    fn may_lose(keys: &str, node: u64, how: NodeDown) -> bool {
        let text = format!(
            "version = 1\nname = 's'\nrun.duration = '1s'\ncluster = {{ nodes = 3, broker = 'rabbitmq' }}\n\
             queues = [{{ name = 'q', {keys} }}]\npublishers = [{{ name = 'p', queue = 'q', rate = 1 }}]"
        );
        let scenario = Scenario::parse("s.toml", &text).expect("the scenario is valid");
        let home = LeaderSpan { group: "q".into(), term: 0, node: "n1".into(), from_ns: 0, to_ns: None };
        let mut raw = RawRun { sampled_leaders: vec![home], ..RawRun::default() };
        raw.history.events.push(Event { at: Nanos(1), kind: EventKind::NodeDown { node: NodeId(node), how } });
        !allowed_losses(&raw, &scenario).is_empty()
    }

    #[test]
    fn only_the_power_of_a_node_that_stores_the_queue_excuses_a_loss() {
        let classic = "type = 'classic', may-lose-unsynced = true";
        assert!(may_lose(classic, 1, NodeDown::PowerLost));
        assert!(!may_lose(classic, 2, NodeDown::PowerLost));
        assert!(!may_lose(classic, 1, NodeDown::Killed));
        assert!(!may_lose("type = 'classic'", 1, NodeDown::PowerLost));
        assert!(may_lose("type = 'stream', may-lose-unsynced = true", 2, NodeDown::PowerLost));
    }
}
