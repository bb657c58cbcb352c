//! Faults that act repeatedly until they end: link flapping, connection churn, rolling restarts, and polling for admin
//! replies.

use std::{collections::VecDeque, mem, time::Duration};

use ferret_history::{EventKind, Nanos, NodeDown, nanos};
use ferret_scenario::{Action, AdminAction, ClientTrouble};
use warren_platform::NodeId;

use super::{
    Nemesis,
    holds::{Grip, Thing},
    wording::Named,
};

/// A node that has not exited this long after a shutdown request is killed, as under systemd.
const STOP_PATIENCE: Duration = Duration::from_secs(20);

/// The recurring action of an active fault, and the time at which it next runs.
pub(super) struct Pulse {
    next: Nanos,
    beat: Beat,
}

enum Beat {
    /// Alternately cuts and restores these links.
    Flap {
        links: Vec<Thing>,
        half: Duration,
    },
    Churn {
        client: String,
        every: Duration,
    },
    /// Alternately takes the next node down and restarts it. A node that ran an older Warren release restarts with the
    /// current version.
    Rolling {
        left: VecDeque<NodeId>,
        down: Duration,
        pause: Duration,
        /// Whether nodes are shut down gracefully instead of killed.
        stop: bool,
        /// The node that is shutting down, and the deadline at which it is killed.
        told: Option<(NodeId, Nanos)>,
    },
    /// Polls for the reply to an admin request.
    AdminAction {
        node: NodeId,
        admin_action: AdminAction,
    },
}

impl Pulse {
    /// Returns the target node and action of the pending admin request, if any.
    pub(super) fn admin_action(&self) -> Option<(NodeId, AdminAction)> {
        match self.beat {
            Beat::AdminAction { node, admin_action } => Some((node, admin_action)),
            Beat::Flap { .. } | Beat::Churn { .. } | Beat::Rolling { .. } => None,
        }
    }
}

impl Nemesis {
    /// Returns the recurring part of `action`, if any, due immediately. For an admin action, also sends the request.
    pub(super) fn pulse(&mut self, fault: u32, action: &Action<Named>) -> Option<Pulse> {
        let beat = match action {
            Action::Flap { isolate, period } => {
                let outside = self.nodes.keys().copied().filter(|node| !isolate.nodes.contains(node)).collect();
                let links = self.links_between(&[isolate.nodes.clone(), outside]);
                Beat::Flap { links, half: (*period / 2).max(Duration::from_nanos(1)) }
            }
            Action::Client { client, trouble: ClientTrouble::Churn { every } } => {
                Beat::Churn { client: client.clone(), every: *every }
            }
            Action::RollingRestart { node, down, pause, stop } => {
                let left = node.nodes.iter().copied().collect();
                if let Some(from) = &self.scenario.from {
                    let note = format!("restarted nodes were upgraded from {from} to the current Warren");
                    self.holds.effect(fault).notes.push(note);
                }
                Beat::Rolling { left, down: *down, pause: *pause, stop: *stop, told: None }
            }
            Action::Operate { node, admin_action } if self.operate(fault, node, *admin_action) => {
                Beat::AdminAction { node: node.nodes[0], admin_action: *admin_action }
            }
            _ => return None,
        };
        Some(Pulse { next: self.world.now(), beat })
    }

    /// Runs the recurring actions that are due, and ends the faults that have finished.
    pub(super) fn beat(&mut self, now: Nanos) {
        for position in 0..self.active.len() {
            let fault = self.active[position].fault;
            let Some(Pulse { next, mut beat }) = self.active[position].pulse.take_if(|pulse| pulse.next <= now) else {
                continue;
            };
            if let Beat::Rolling { down, told: told @ Some(_), .. } = &mut beat {
                let after = self.await_stop(position, told).unwrap_or(*down);
                self.active[position].pulse = Some(Pulse { next: Nanos(next.0.max(now.0) + nanos(after)), beat });
                continue;
            }
            let things = mem::take(&mut self.active[position].things);
            let was_idle = things.is_empty();
            self.let_go(fault, things);
            let (things, after) = match &mut beat {
                Beat::Flap { links, half } if was_idle => (self.hold(fault, links.clone(), &Grip::Cut), Some(*half)),
                Beat::Flap { half, .. } => (Vec::new(), Some(*half)),
                Beat::Churn { client, every } => {
                    let machines = self.clients.get(client).cloned().unwrap_or_default();
                    self.break_streams(fault, &machines);
                    (Vec::new(), Some(*every))
                }
                Beat::AdminAction { node, admin_action } => {
                    let back = self.answered(fault, *node, *admin_action);
                    (Vec::new(), (!back).then_some(self.scenario.run.tick))
                }
                Beat::Rolling { left, pause, .. } if !was_idle => (Vec::new(), (!left.is_empty()).then_some(*pause)),
                Beat::Rolling { left, stop: true, told, .. } if !left.is_empty() => {
                    *told = left.pop_front().map(|node| (node, self.tell_to_stop(fault, node)));
                    (Vec::new(), Some(self.scenario.run.tick))
                }
                Beat::Rolling { left, down, .. } => match left.pop_front() {
                    Some(node) => {
                        self.world.upgrade(self.nodes[&node]);
                        (self.take_down(fault, &[node], NodeDown::Killed), Some(*down))
                    }
                    None => (Vec::new(), None),
                },
            };
            self.active[position].things = things;
            self.active[position].pulse =
                after.map(|after| Pulse { next: Nanos(next.0.max(now.0) + nanos(after)), beat });
        }
        self.end_spent();
    }

    /// Requests a graceful shutdown of `node`. Returns the deadline at which the node is killed.
    fn tell_to_stop(&mut self, fault: u32, node: NodeId) -> Nanos {
        self.world.upgrade(self.nodes[&node]);
        self.world.tell_to_stop(self.nodes[&node]);
        self.stopping.insert(node, fault);
        self.recorder.record(EventKind::AskedToStop { node, fault });
        Nanos(self.world.now().0 + nanos(STOP_PATIENCE))
    }

    /// Checks the node that is shutting down, and kills it if its deadline has passed. Returns the delay until the next
    /// check, or `None` once the node is down.
    fn await_stop(&mut self, position: usize, told: &mut Option<(NodeId, Nanos)>) -> Option<Duration> {
        let (node, until) = (*told)?;
        if self.stopping.contains_key(&node) && self.world.now() < until {
            return Some(self.scenario.run.tick);
        }
        *told = None;
        if self.stopping.remove(&node).is_some() {
            let fault = self.active[position].fault;
            self.active[position].things = self.take_down(fault, &[node], NodeDown::Killed);
        }
        None
    }
}
