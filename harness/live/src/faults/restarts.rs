//! Starts nodes, and paces rolling restarts by the time that real nodes take to stop and to boot.

use std::{rc::Rc, time::Duration};

use ferret_events::{EventKind, Nanos, NodeDown};
use ferret_scenario::Action;
use warren_platform::NodeId;

use super::FaultInjector;
use crate::{LiveError, READY_TIMEOUT, cluster::Cluster, fault_ops::FaultOp};

impl FaultInjector {
    /// Starts the node, or returns false if it is already running. `NodeUp` is recorded once the node accepts clients.
    pub(super) fn start(&mut self, node: NodeId, cluster: &mut Cluster) -> Result<bool, LiveError> {
        if let Some(links) = self.powered_off.remove(&node) {
            cluster.wires.heal_links(&links);
        }
        if self.stopping.remove(&node).is_some() && cluster.kill(node)? {
            self.record_down(node, NodeDown::Killed, cluster);
        }
        let started = cluster.start_node(node)?;
        if started {
            if self.paused.contains_key(&node) && cluster.pause(node, true)? {
                self.credit_holders(None, &FaultOp::Resume(node), &format!("paused the process of {node}"));
            }
            self.failed_boots.remove(&node);
            let recorder = Rc::clone(&self.recorder);
            cluster.watch_boot(node, move || recorder.record(EventKind::NodeUp { node }));
        }
        Ok(started)
    }

    /// Records that a node's process has exited, by itself or after SIGTERM.
    pub fn node_exited(&mut self, node: NodeId, cluster: &mut Cluster) {
        let how = if self.stopping.remove(&node).is_some() { NodeDown::Stopped } else { NodeDown::Exited };
        if how == NodeDown::Exited && cluster.cancel_boot(node) {
            // `liveness` must see the start, or it attributes the exit to a fault from before it.
            self.recorder.record(EventKind::NodeUp { node });
            self.failed_boots.insert(node);
        }
        self.record_down(node, how, cluster);
    }

    pub(super) fn record_down(&self, node: NodeId, how: NodeDown, cluster: &mut Cluster) {
        // A booting node is still recorded as down.
        if !cluster.cancel_boot(node) {
            self.recorder.record(EventKind::NodeDown { node, how });
        }
        self.view.borrow_mut().node_down(node);
    }

    /// The total time for which rolling restarts have waited for nodes.
    pub fn delay(&self) -> Duration {
        self.delay
    }

    /// Postpones the remaining operations of each rolling restart that is waiting for a node. If a node fails to boot,
    /// they are cancelled.
    pub(super) fn pace_rolling_restarts(&mut self, now: Nanos, cluster: &Cluster) {
        let elapsed = now.0 - std::mem::replace(&mut self.paced_at, now).0;
        let stuck = cluster.booting().find(|(_, lasted)| *lasted > READY_TIMEOUT).map(|(node, _)| node);
        let failed = stuck.or(self.failed_boots.first().copied());
        let mut is_delayed = false;
        let mut is_first = true;
        for active in self.active.iter_mut().filter(|active| matches!(active.action, Action::RollingRestart { .. })) {
            let waits = match (active.due.first(), failed) {
                (None, _) => false,
                (Some((at, FaultOp::Start(node))), _) => {
                    *at <= now && self.stopping.get(node).is_some_and(|until| now < *until)
                }
                (Some(_), Some(node)) => {
                    self.scheduler.set_not_restarted(active.fault, &active.nodes_to_restart());
                    active.due.clear();
                    if !active.effects.is_empty() {
                        active.effects.push(format!("restarted no more nodes, because {node} did not come back"));
                    }
                    false
                }
                // A delayed rolling restart may still be under way when the next one is due.
                (Some(_), None) => cluster.booting().next().is_some() || !is_first,
            };
            if waits {
                active.due.iter_mut().for_each(|(at, _)| at.0 = (at.0 + elapsed).max(now.0 + 1));
            }
            is_delayed |= waits;
            is_first = false;
        }
        if is_delayed {
            self.delay += Duration::from_nanos(elapsed);
        }
    }
}
