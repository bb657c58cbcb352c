//! Finds the power losses that may destroy the confirmed messages of queues with `may-lose-unsynced`.
//!
//! The clients cannot see why a message is gone, so such a power loss would also hide a loss with another cause. A
//! *control run* therefore repeats the seed with power losses that keep all writes, and allows no loss. A real power
//! loss can have that outcome, so a violation in the control run is a violation of the scenario.

use ferret_engine::{FinishedRun, RawRun, queue_id};
use ferret_events::{EventKind, NodeDown, conditions::UnsyncedLoss};
use ferret_record::Verdict;
use ferret_scenario::Scenario;

/// Returns the scenario of the control run, if `output` needs one.
pub fn control_scenario<A>(scenario: &Scenario, output: &FinishedRun<A>) -> Option<Scenario> {
    if output.history.conditions.unsynced_losses.is_empty() || output.record.verdict() != Verdict::Pass {
        return None;
    }

    let mut control = scenario.clone();
    control.rabbitmq.keeps_unsynced_writes = true;
    Some(control)
}

/// Replaces `output` with its control run, if that run has a violation or could not exclude one.
pub fn apply_control<A>(output: &mut FinishedRun<A>, mut control: FinishedRun<A>) {
    let cpu = output.cpu.zip(control.cpu).map(|(own, further)| own + further);
    if !matches!(control.record.verdict(), Verdict::Pass | Verdict::Vacuous | Verdict::Threshold) {
        control.record.invariants.amend(|result| {
            if result.is_violated()
                && let Some(explanation) = &mut result.explanation
            {
                explanation
                    .push_str("; in this run the power loss kept all writes, so `may-lose-unsynced` does not apply");
            }
        });
        *output = control;
    }
    output.cpu = cpu;
}

/// A stream is on every node, and a classic queue only on one that has reported it.
pub(super) fn allowed_losses(raw: &RawRun, scenario: &Scenario) -> Vec<UnsyncedLoss> {
    if scenario.rabbitmq.keeps_unsynced_writes {
        return Vec::new();
    }

    let mut losses = Vec::new();
    for event in &raw.history.events {
        let EventKind::NodeDown { node, how: NodeDown::PowerLost } = event.kind else { continue };
        for (index, queue) in scenario.queues.iter().enumerate() {
            let is_home = raw.sampled_leaders.iter().any(|it| it.group == queue.name && it.node == node.to_string());
            if queue.may_lose_unsynced && (is_home || queue.is_stream()) {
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
