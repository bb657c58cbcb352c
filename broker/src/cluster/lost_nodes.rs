//! Requeues the unacked messages of clients on nodes that were removed or have been unreachable for too long.
//!
//! Each queue's leader proposes this through the log, so all replicas requeue at the same index. When the lost node
//! catches up, its channels receive [`super::ChannelEvent::Revoked`].

use std::collections::BTreeSet;

use super::{Inner, OPERATION_BYTES};
use crate::{
    platform::{Chaos, GroupId, NodeId, Platform},
    queue::{Operation, QueueState},
    routing::MetaOperation,
    session::Session,
};

/// Driver ticks between checks for lost nodes.
const CHECK_INTERVAL_TICKS: u64 = 10;

impl<P: Platform> Inner<P> {
    pub(super) fn expire_lost_nodes(&self) {
        let ticks = self.ticks.get() + 1;
        self.ticks.set(ticks);
        if !ticks.is_multiple_of(CHECK_INTERVAL_TICKS) {
            return;
        }
        let limit = self.config.node_lost_after;
        self.expire_transient_sessions(limit);
        let suspected = self.falsely_suspected_node();
        let silent = |node| {
            planted!(
                self.platform,
                self.links.silence(node) >= limit || suspected == Some(node),
                RemovedKeepsHeld if self.meta.borrow().state.removed().contains(&node) => false
            )
        };
        let any_silent = {
            let state = &self.meta.borrow().state;
            state.members().chain(state.removed().iter().copied()).any(silent)
        };
        if planted!(self.platform, !any_silent, NodeNeverLost => true) {
            return;
        }
        let mut found = false;
        let mut logged = BTreeSet::new();
        let mut queues = self.queues.borrow_mut();
        let holds_for_silent = |state: &QueueState| {
            state.sessions().iter().any(|(session, _)| silent(session.node) && state.holds_for(session))
        };
        let affected = queues.iter().filter(|(group, queue)| self.leads(**group) && holds_for_silent(&queue.state));
        for group in affected.map(|(group, _)| *group).collect::<Vec<_>>() {
            let queue = queues.get_mut(&group).expect("listed a moment ago");
            for (lost, _) in queue.state.sessions().iter() {
                let is_give_up = |operation: &Operation| *operation == Operation::GiveUp { lost };
                planted!(
                    self.platform,
                    {},
                    OnlyConsumersLost if !queue.state.consumers().any(|key| key.channel.session == lost) => continue
                );
                let must_requeue = silent(lost.node) && queue.state.holds_for(lost);
                if must_requeue && !queue.pending.contains(is_give_up) {
                    if logged.insert(lost.node) {
                        tracing::info!("{} is unreachable: requeuing the unacked messages of its clients", lost.node);
                    }
                    queue.pending.push(Operation::GiveUp { lost }, OPERATION_BYTES);
                    found = true;
                }
            }
        }
        if found {
            self.flush();
        }
    }

    /// Handles transient queues when a node has been unreachable for `limit`: its clients' unacked messages are
    /// requeued. The queues that it hosts are deleted only after `transient_lost_after`, because that loses messages.
    fn expire_transient_sessions(&self, limit: std::time::Duration) {
        let silent = |session: Session| session != self.session && self.links.silence(session.node) >= limit;
        planted!(self.platform, self.revoke_sessions(silent), TransientKeepsHeld => {});
        self.abandon_remote_operations(silent);
        if !self.leads(GroupId::META) {
            return;
        }
        let is_lost = |session: &Session| {
            *session != self.session && self.links.silence(session.node) >= self.config.transient_lost_after
        };
        let mut meta = self.meta.borrow_mut();
        let lost: Vec<Session> = meta.state.sessions_with_queues().filter(is_lost).collect();
        for lost in lost {
            let give_up = MetaOperation::GiveUp { lost };
            if !meta.pending.contains(|operation| *operation == give_up) {
                tracing::info!("{} is unreachable: its transient queues are deleted", lost.node);
                meta.pending.push(give_up, OPERATION_BYTES);
                self.flush();
            }
        }
    }

    /// Returns a random peer to treat as lost, if the `NodeSuspected` chaos point fires.
    fn falsely_suspected_node(&self) -> Option<NodeId> {
        let members: Vec<NodeId> = self.meta.borrow().state.members().collect();
        let others: Vec<NodeId> = members.into_iter().filter(|node| *node != self.session.node).collect();
        let leads =
            self.leaders.borrow().iter().any(|(group, leader)| *leader == self.session.node && *group != GroupId::META);
        let suspected = leads && !others.is_empty() && self.platform.chance(Chaos::NodeSuspected);
        suspected.then(|| others[(self.platform.random() % others.len() as u64) as usize])
    }
}
