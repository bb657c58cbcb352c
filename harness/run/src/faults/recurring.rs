//! Faults that act repeatedly until they end: link flapping, connection churn, rolling restarts, aimed power losses,
//! drains, and polling for admin replies.

use std::{collections::VecDeque, mem, time::Duration};

use ferret_events::{EventKind, Nanos, NodeDown, nanos};
use ferret_scenario::{Action, AdminAction, ClientFault, MachineFault, faults::ResolvedTargets};
use warren_platform::NodeId;

use super::{
    Nemesis,
    aimed_power_loss::{DOWN_TIME, FileWatch},
    maintenance::{self, Demand},
    resources::{FaultResource, Impairment},
};

/// A node that has not exited this long after a shutdown request is killed, as under systemd.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// The recurring action of an active fault, and the time at which it next runs.
pub(super) struct Recurring {
    next: Nanos,
    kind: RecurringAction,
}

enum RecurringAction {
    /// Alternately cuts and restores these links.
    Flap {
        links: Vec<FaultResource>,
        half_period: Duration,
    },
    Churn {
        client: String,
        every: Duration,
    },
    /// Alternately takes the next node down and restarts it. A node that ran an older Warren release restarts with the
    /// current version.
    Rolling {
        remaining: VecDeque<NodeId>,
        down: Duration,
        pause: Duration,
        /// Whether nodes are shut down gracefully instead of killed.
        stop: bool,
        /// The node that is shutting down, and the deadline at which it is killed.
        stopping: Option<(NodeId, Nanos)>,
        /// Set while it waits for nodes to boot: the pause after that.
        after_boots: Option<Duration>,
    },
    AimedPowerLoss(FileWatch),
    Drain(Vec<Demand>),
    /// A procedure drains these nodes of another broker, and another one revives them at the end of the step.
    Drained(Vec<NodeId>),
    /// Polls for the reply to an admin request.
    AdminAction {
        node: NodeId,
        admin_action: AdminAction,
    },
}

impl Recurring {
    fn is_rolling(&self) -> bool {
        matches!(self.kind, RecurringAction::Rolling { .. })
    }

    /// Returns the nodes that a rolling restart has not reached yet.
    pub(super) fn nodes_to_restart(&self) -> Vec<NodeId> {
        match &self.kind {
            RecurringAction::Rolling { remaining, .. } => remaining.iter().copied().collect(),
            _ => Vec::new(),
        }
    }

    pub(super) fn drained_nodes(&self) -> &[NodeId] {
        if let RecurringAction::Drained(nodes) = &self.kind { nodes } else { &[] }
    }

    /// Returns the target node and action of the pending admin request, if any.
    pub(super) fn admin_action(&self) -> Option<(NodeId, AdminAction)> {
        match self.kind {
            RecurringAction::AdminAction { node, admin_action } => Some((node, admin_action)),
            _ => None,
        }
    }
}

impl Nemesis {
    /// Returns the recurring part of `action`, if any, due immediately. For an admin action, also sends the request.
    pub(super) fn start_recurring(&mut self, fault: u32, action: &Action<ResolvedTargets>) -> Option<Recurring> {
        let kind = match action {
            Action::Flap { isolate, period } => {
                let outside = self.nodes.keys().copied().filter(|node| !isolate.nodes.contains(node)).collect();
                let links = self.links_between(&[isolate.nodes.clone(), outside]);
                RecurringAction::Flap { links, half_period: (*period / 2).max(Duration::from_nanos(1)) }
            }
            Action::Client { client, trouble: ClientFault::Churn { every } } => {
                RecurringAction::Churn { client: client.clone(), every: *every }
            }
            Action::RollingRestart { node, down, pause, stop } => {
                let remaining = node.nodes.iter().copied().collect();
                let upgrade = self.describe_upgrade();
                self.impairments.effect(fault).notes.extend(upgrade);
                RecurringAction::Rolling {
                    remaining,
                    down: *down,
                    pause: *pause,
                    stop: *stop,
                    stopping: None,
                    after_boots: self.external.as_ref().map(|_| Duration::ZERO),
                }
            }
            Action::Operate { node, admin_action } if self.external.is_some() => {
                self.begin_admin_procedure(fault, *node.nodes.first()?, *admin_action);
                return None;
            }
            Action::Runbook { node, line } if self.external.is_some() => {
                self.begin_runbook_line(fault, *node.nodes.first()?, line);
                return None;
            }
            Action::Trouble { node, trouble: MachineFault::Drain } if self.external.is_some() => {
                self.begin_drain(fault, &node.nodes);
                return Some(Recurring { next: Nanos(u64::MAX), kind: RecurringAction::Drained(node.nodes.clone()) });
            }
            Action::Operate { node, admin_action } if self.send_admin_request(fault, node, *admin_action) => {
                RecurringAction::AdminAction { node: node.nodes[0], admin_action: *admin_action }
            }
            Action::Trouble { node, trouble: MachineFault::AimedPowerLoss } => RecurringAction::AimedPowerLoss(
                FileWatch::new(&self.world, node.nodes.iter().map(|node| (*node, self.nodes[node]))),
            ),
            Action::Trouble { node, trouble: MachineFault::Drain } => {
                RecurringAction::Drain(node.nodes.iter().map(|node| self.operator.drain(*node)).collect())
            }
            _ => return None,
        };
        Some(Recurring { next: self.world.now(), kind })
    }

    /// Runs the recurring actions that are due, and ends the faults that have finished.
    pub(super) fn run_recurring(&mut self, now: Nanos) {
        for position in 0..self.active.len() {
            let fault = self.active[position].fault;
            let Some(Recurring { next, mut kind }) =
                self.active[position].recurring.take_if(|recurring| recurring.next <= now)
            else {
                continue;
            };
            self.acted = true;
            if let RecurringAction::Rolling { down, stopping: stopping @ Some(_), .. } = &mut kind {
                let after = self.poll_stop(position, stopping).inspect(|_| self.delay_timeline()).unwrap_or(*down);
                self.active[position].recurring =
                    Some(Recurring { next: Nanos(next.0.max(now.0) + nanos(after)), kind });
                continue;
            }
            if let RecurringAction::Rolling { remaining, after_boots: after_boots @ Some(_), .. } = &mut kind {
                // A delayed rolling restart may still be under way when the next one is due.
                let follows_another =
                    self.active[..position].iter().flat_map(|it| &it.recurring).any(Recurring::is_rolling);
                let waits = follows_another || self.delays_rolling_restart(fault, remaining);
                let wait = after_boots.take_if(|_| !waits).unwrap_or(self.scenario.run.tick);
                let next = Nanos(now.0 + nanos(wait));
                self.active[position].recurring = Some(Recurring { next, kind });
                continue;
            }
            let resources = mem::take(&mut self.active[position].resources);
            let was_idle = resources.is_empty();
            self.release_resources(fault, resources);
            let (resources, after) = match &mut kind {
                RecurringAction::Flap { links, half_period } if was_idle => {
                    (self.impair(fault, links.clone(), &Impairment::Cut), Some(*half_period))
                }
                RecurringAction::Flap { half_period, .. } => (Vec::new(), Some(*half_period)),
                RecurringAction::AimedPowerLoss(watch) => match watch.poll(&self.world) {
                    Some(node) => (self.take_down(fault, &[node], NodeDown::PowerLost), Some(DOWN_TIME)),
                    None => (Vec::new(), Some(self.scenario.run.tick)),
                },
                RecurringAction::Drain(demands) => {
                    self.impairments.effect(fault).hits +=
                        demands.iter_mut().map(|it| u64::from(it.take_effect())).sum::<u64>();
                    (Vec::new(), Some(maintenance::INTERVAL))
                }
                RecurringAction::Drained(_) => unreachable!("it is never due"),
                RecurringAction::Churn { client, every } => {
                    let machines = self.clients.get(client).cloned().unwrap_or_default();
                    self.reset_connections(fault, &machines);
                    (Vec::new(), Some(*every))
                }
                RecurringAction::AdminAction { node, admin_action } => {
                    let has_reply = self.record_admin_reply(fault, *node, *admin_action);
                    (Vec::new(), (!has_reply).then_some(self.scenario.run.tick))
                }
                RecurringAction::Rolling { remaining, pause, after_boots, .. } if !was_idle => {
                    *after_boots = self.external.as_ref().map(|_| *pause);
                    let wait = if after_boots.is_some() { self.scenario.run.tick } else { *pause };
                    (Vec::new(), (!remaining.is_empty()).then_some(wait))
                }
                RecurringAction::Rolling { remaining, stop: true, stopping, .. }
                    if remaining.front().is_some_and(|node| self.world.is_running(self.nodes[node])) =>
                {
                    *stopping = remaining.pop_front().map(|node| (node, self.request_stop(fault, node)));
                    (Vec::new(), Some(self.scenario.run.tick))
                }
                RecurringAction::Rolling { remaining, down, .. } => match remaining.pop_front() {
                    Some(node) => {
                        self.world.upgrade(self.nodes[&node]);
                        (self.take_down(fault, &[node], NodeDown::Killed), Some(*down))
                    }
                    None => (Vec::new(), None),
                },
            };
            self.active[position].resources = resources;
            self.active[position].recurring =
                after.map(|after| Recurring { next: Nanos(next.0.max(now.0) + nanos(after)), kind });
        }
        self.end_finished();
    }

    /// Requests a graceful shutdown of `node`. Returns the deadline at which the node is killed.
    fn request_stop(&mut self, fault: u32, node: NodeId) -> Nanos {
        self.world.upgrade(self.nodes[&node]);
        self.world.tell_to_stop(self.nodes[&node]);
        self.stopping.insert(node, fault);
        // The event makes the checkers require what Warren promises of a shutdown.
        if self.external.is_none() {
            self.recorder.record(EventKind::AskedToStop { node, fault });
        }
        Nanos(self.world.now().0 + nanos(STOP_TIMEOUT))
    }

    /// Checks the node that is shutting down, and kills it if its deadline has passed. Returns the delay until the next
    /// check, or `None` once the node is down.
    fn poll_stop(&mut self, position: usize, stopping: &mut Option<(NodeId, Nanos)>) -> Option<Duration> {
        let (node, deadline) = (*stopping)?;
        if self.stopping.contains_key(&node) && self.world.now() < deadline {
            return Some(self.scenario.run.tick);
        }
        *stopping = None;
        if self.stopping.remove(&node).is_some() {
            let fault = self.active[position].fault;
            self.active[position].resources = self.take_down(fault, &[node], NodeDown::Killed);
        }
        None
    }
}
