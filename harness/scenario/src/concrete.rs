//! Converts a scenario with a randomized timeline into one with a fixed timeline.
//!
//! [`Scenario::concrete`] replaces each random time and target with its value in one run. Roles that are not random
//! (`leader:Q`, `followers:Q`) are kept, and every run resolves them when the step starts.

use std::{collections::BTreeMap, time::Duration};

use ferret_events::{ClusterView, Event, EventKind, History, Nanos};
use warren_platform::NodeId;

use super::{Scenario, Seeds, Spread, Step, Target, resolve};

impl Scenario {
    /// Returns a copy that runs only `seed`, with the step times and targets that occurred in `history`. Steps that
    /// never started are omitted.
    pub fn concrete(&self, seed: u64, history: &History) -> Self {
        let starts = step_starts(self, history);
        let first = history.events.iter().find(|event| matches!(event.kind, EventKind::Publish { .. }));
        // Timestamps count from the start of the load. In older histories, the load started one tick after the first
        // publish.
        let tick = u64::try_from(self.run.tick.as_nanos()).unwrap_or(u64::MAX);
        let first = first.filter(|event| event.at > Nanos(0));
        let origin = Nanos(first.map_or(0, |event| (event.at.0 / tick + 1) * tick));
        let mut concrete = self.clone();
        concrete.steps.clear();
        for (fault, drawn) in self.draw(seed).into_iter().enumerate() {
            let Some(StepStart { at, leaders, members }) = starts.get(&fault).cloned() else { continue };
            let written = &self.steps[drawn.step];
            let members = |queue: usize| members[queue].clone();
            // A random follower becomes a fixed node, so the step will no longer wait for a leader to be elected.
            let mut drops_wait = written.trigger.is_some();
            let mut drawn_from = Vec::new();
            let _ = written.action.map(|targets| drawn_from.push(targets.clone()));
            let mut drawn_from = drawn_from.into_iter();
            let action = drawn.action.map(|drawn| {
                let mut targets = Vec::new();
                for target in drawn_from.next().unwrap_or_default() {
                    match target {
                        Target::Leader(_) | Target::Followers(_) | Target::Node(_) | Target::All => {
                            targets.push(target);
                        }
                        Target::Any
                        | Target::Majority
                        | Target::Minority
                        | Target::OneFollower(_)
                        | Target::OneLearner(_) => {}
                    }
                }
                for one in drawn {
                    let nodes = resolve(std::slice::from_ref(one), |queue| leaders[queue], members);
                    match one {
                        super::DrawnTarget::Leader(_) | super::DrawnTarget::Followers(_) => {}
                        super::DrawnTarget::OneFollower { .. } | super::DrawnTarget::OneLearner { .. } => {
                            drops_wait = true;
                            targets.extend(nodes.into_iter().map(Target::Node));
                        }
                        super::DrawnTarget::Node(_) => {
                            let named = |node: &NodeId| {
                                targets.contains(&Target::Node(*node)) || targets.contains(&Target::All)
                            };
                            let new: Vec<NodeId> = nodes.into_iter().filter(|node| !named(node)).collect();
                            targets.extend(new.into_iter().map(Target::Node));
                        }
                    }
                }
                targets
            });
            let since = Duration::from_nanos(at.0.saturating_sub(origin.0));
            let waited = written.trigger.is_some() || (drops_wait && since > drawn.at + self.run.tick * 2);
            concrete.steps.push(Step {
                at: Spread::exactly(if waited { since } else { drawn.at }),
                lasts: drawn.lasts.map(Spread::exactly),
                trigger: None,
                repeat: None,
                action,
                ..written.clone()
            });
        }
        concrete.steps.sort_by_key(|step| step.at.min);
        concrete.run.seeds = Seeds { from: seed, count: 1 };
        concrete
    }
}

/// The start time of a step, and each queue's leader and members at that time.
#[derive(Clone)]
struct StepStart {
    at: Nanos,
    leaders: Vec<Option<NodeId>>,
    /// The voters and the learners of each queue.
    members: Vec<[Vec<NodeId>; 2]>,
}

/// Returns the start of each fault, keyed by fault number. Faults that never started are omitted.
fn step_starts(scenario: &Scenario, history: &History) -> BTreeMap<usize, StepStart> {
    let mut view = ClusterView::default();
    let mut starts = BTreeMap::new();
    for Event { at, kind } in &history.events {
        match kind {
            EventKind::Observed { node, observation } => view.observe(*node, observation),
            EventKind::NodeDown { node, .. } => view.node_down(*node),
            EventKind::FaultBegan { fault } => {
                let leaders = scenario.queues.iter().map(|queue| view.leader(&queue.name)).collect();
                let all = || [scenario.cluster.node_ids().collect(), Vec::new()];
                let members = |queue: &super::Queue| view.members(&queue.name).unwrap_or_else(all);
                let members = scenario.queues.iter().map(members).collect();
                starts.insert(*fault as usize, StepStart { at: *at, leaders, members });
            }
            _ => {}
        }
    }
    starts
}
