//! Implements the interface through which replication drives this node's state machines.

use std::{collections::BTreeSet, rc::Rc, time::Duration};

use bytes::Bytes;

use super::{ChannelEvent, Inner, pending::OperationBatch};
use crate::{
    platform::{Chaos, GroupId, NodeId, Platform, Term},
    queue::{Command, QueueState},
    replication::Host,
    routing::{MetaCommand, MetaState},
    session::Session,
    storage::PagePlace,
};

/// The maximum number of operations in a command shortened by the `CommandShort` chaos point.
const SHORT_COMMAND_MAX: u64 = 8;

/// A queue with more than this many bytes in memory is paged out completely before a snapshot.
const PAGED_BYTES_MIN: u64 = 2 << 20;

/// Replaces [`PAGED_BYTES_MIN`] while a disk is nearly full. Snapshots are frequent then, and each rewrites all
/// messages that are not paged out.
const PAGED_BYTES_MIN_ON_LOW_DISKS: u64 = 64 << 10;

/// This node's replicas of the metadata and of all queues.
pub struct ClusterHost<P: Platform> {
    inner: Rc<Inner<P>>,
}

impl<P: Platform> ClusterHost<P> {
    pub(super) fn new(inner: Rc<Inner<P>>) -> Self {
        Self { inner }
    }
}

impl<P: Platform> Inner<P> {
    /// Pages out a queue's messages if they exceed a size threshold. The caller must then take a snapshot that
    /// references the pages.
    fn page_out(&self, group: GroupId) {
        let mut queues = self.queues.borrow_mut();
        let Some(queue) = queues.get_mut(&group) else { return };
        let Some(pages) = self.pages.get() else { return };
        let threshold = match self.resources.is_short_of_memory() {
            _ if self.platform.chance(Chaos::PagedEarly) => 0,
            true => 0,
            false if self.resources.is_short_of_disk() => PAGED_BYTES_MIN_ON_LOW_DISKS,
            false => PAGED_BYTES_MIN / self.platform.paging_divisor(),
        };
        let before = queue.state.bytes_in_memory();
        queue.state.page_out(threshold, &mut |contents, index| pages.put(contents, index));
        if self.update_memory(before, queue.state.bytes_in_memory()) {
            self.applied.notify_waiters();
        }
    }
}

impl<P: Platform> Host for ClusterHost<P> {
    fn apply(&self, group: GroupId, command: &Bytes) -> Result<(), String> {
        self.inner.resources.count_log_bytes(command.len());
        let unknown =
            |error: postcard::Error| format!("{error}; run the same Warren version on this node as on the other nodes");
        if group == GroupId::META {
            self.inner.apply_meta(&postcard::from_bytes::<MetaCommand>(command).map_err(unknown)?);
        } else {
            let (command, time) = postcard::take_from_bytes::<Command>(command).map_err(unknown)?;
            let now = time.try_into().ok().map(u64::from_le_bytes);
            let now = planted!(self.inner.platform, now, OwnClock => Some(self.inner.wall_millis()));
            let command = planted!(self.inner.platform, command, OwnOrder => self.inner.reorder_on_even_nodes(command));
            self.inner.apply_queue(group, now, command);
        }
        Ok(())
    }

    fn state_hash(&self, group: GroupId) -> Option<u64> {
        if group == GroupId::META {
            return Some(self.inner.meta.borrow().state.state_hash());
        }
        self.inner.queues.borrow().get(&group).map(|queue| queue.state.state_hash())
    }

    fn snapshot(&self, group: GroupId) -> Bytes {
        if group == GroupId::META {
            return self.inner.meta.borrow().state.snapshot();
        }
        planted!(
            self.inner.platform,
            {},
            SnapshotEmpty => return QueueState::default().snapshot(),
            SnapshotForgetsCounts => return self.inner.snapshot_without_counts(group)
        );
        self.inner.page_out(group);
        self.inner.queues.borrow().get(&group).map(|queue| queue.state.snapshot()).unwrap_or_default()
    }

    fn restore(&self, group: GroupId, snapshot: &Bytes) -> Result<(), String> {
        if group == GroupId::META {
            let state = MetaState::restore(snapshot).map_err(|error| error.to_string())?;
            let state = planted!(self.inner.platform, state, GroupsCountedAnew => state.with_recomputed_next_group());
            self.inner.restore_meta(state);
        } else {
            let recall = |place: &PagePlace| self.inner.pages.get().and_then(|pages| pages.recall(place));
            let state = QueueState::restore_with(snapshot, recall).map_err(|error| error.to_string())?;
            self.inner.restore_queue(group, state);
        }
        Ok(())
    }

    fn groups(&self) -> BTreeSet<GroupId> {
        let mut groups: BTreeSet<GroupId> = self.inner.queues.borrow().keys().copied().collect();
        groups.insert(GroupId::META);
        groups
    }

    fn has(&self, group: GroupId) -> bool {
        group == GroupId::META || self.inner.queues.borrow().contains_key(&group)
    }

    fn members(&self) -> BTreeSet<NodeId> {
        self.inner.meta.borrow().state.members().collect::<BTreeSet<_>>()
    }

    fn removed(&self) -> BTreeSet<NodeId> {
        self.inner.meta.borrow().state.removed().clone()
    }

    fn leader_changed(&self, group: GroupId, leader: Option<NodeId>, _term: Term) {
        let inner = &self.inner;
        match leader {
            Some(leader) => inner.leaders.borrow_mut().insert(group, leader),
            None => inner.leaders.borrow_mut().remove(&group),
        };
        if leader.is_none() {
            return;
        }
        if group == GroupId::META && leader == Some(inner.session.node) {
            inner.propose_cluster_id();
        }
        planted!(inner.platform, inner.dead_letters_ready.notify_waiters(), HeirUnwoken => {});
        // A new leader checks the queue's policies and expiries at its next tick.
        inner.queues.borrow_mut().activate(group);
        // The previous leader may have lost this node's proposals.
        inner.propose_again(group);
    }

    fn connected(&self, peer: NodeId) {
        let inner = &self.inner;
        let led: Vec<GroupId> =
            inner.leaders.borrow().iter().filter(|(_, leader)| **leader == peer).map(|(group, _)| *group).collect();
        for group in led {
            inner.propose_again(group);
        }
        inner.resend_peer_messages(|to, outgoing| {
            let lost = to.node == peer;
            if lost {
                outgoing.rewind();
            }
            lost
        });
    }

    fn take_commands(&self) -> Vec<(GroupId, Bytes)> {
        let inner = &self.inner;
        inner.flushing.set(false);
        inner.send_peer_messages();
        let now = inner.platform.now();
        let session = inner.session;
        let leaders = inner.leaders.borrow();
        let mut commands = Vec::new();
        if leaders.contains_key(&GroupId::META) {
            for batch in inner.meta.borrow_mut().pending.next_batches(now) {
                commands.push((GroupId::META, encode(session, &batch)));
            }
        }
        for (&group, queue) in inner.queues.borrow_mut().active_mut() {
            // Operations stay pending until the group has a leader.
            if !queue.pending.may_propose() || !leaders.contains_key(&group) {
                continue;
            }
            let short = inner.platform.chance(Chaos::CommandShort);
            let batch = match short {
                true => queue.pending.next_batches_of(1 + (inner.platform.random() % SHORT_COMMAND_MAX) as usize, now),
                false => queue.pending.next_batches(now),
            };
            for batch in batch {
                let batch =
                    planted!(inner.platform, batch, ReorderBatch => super::planted_bugs::reverse_publishes(batch));
                commands.push((group, encode(session, &batch)));
            }
        }
        commands
    }

    fn take_mail(&self, from: NodeId, payload: &Bytes) {
        self.inner.receive_peer_batch(from, payload);
    }

    fn stays_behind(&self, group: GroupId) {
        self.inner.channels.borrow().send_to_users(group, &ChannelEvent::Behind { group });
    }

    fn pages_written(&self) {
        self.inner.applied.notify_waiters();
    }

    fn memory_for_logs(&self) -> u64 {
        self.inner.resources.messages_max()
    }

    fn has_memory_alarm(&self) -> bool {
        self.inner.has_memory_alarm()
    }

    fn peer_memory_alarm(&self, peer: NodeId, is_raised: bool) {
        self.inner.set_memory_alarm(peer, is_raised);
    }

    fn can_lead(&self) -> bool {
        !self.inner.leaving.get()
    }

    fn next_work(&self) -> Duration {
        self.inner.next_work()
    }

    fn tick(&self) {
        let inner = &self.inner;
        let now = inner.platform.now();
        inner.clients.acks.tick(now);
        inner.resend_peer_messages(|_, outgoing| outgoing.rewind_if_stuck(now));
        planted!(inner.platform, {}, NoResend => return);
        let mut stuck = inner.meta.borrow_mut().pending.rewind_if_stuck(now);
        for (_, queue) in inner.queues.borrow_mut().active_mut() {
            planted!(inner.platform, {}, FirstBatchLost if queue.pending.is_first_batch_in_flight() => continue);
            stuck |= queue.pending.rewind_if_stuck(now);
            if queue.pending.bytes() > 0 && inner.platform.chance(Chaos::ResendEarly) {
                queue.pending.rewind();
                stuck = true;
            }
        }
        if stuck {
            inner.flush();
        }
        inner.tick_due_queues();
        inner.expire_lost_nodes();
        inner.delete_ended_queues();
        inner.enforce_memory_limit();
        inner.check_split_brain();
        inner.queues.borrow_mut().retire(|group| inner.leads(group));
    }
}

/// Encodes a [`Command`] or [`MetaCommand`] from borrowed operations, which stay pending.
fn encode(session: Session, batch: &OperationBatch<'_, impl serde::Serialize>) -> Bytes {
    let command = (session, batch.first, &batch.operations);
    postcard::to_io(&command, Vec::with_capacity(batch.bytes)).expect("plain structs in memory always encode").into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{queue::Operation, routing::MetaOperation};

    const SESSION: Session = Session { node: NodeId(2), incarnation: 300 };

    fn decoded<T: serde::Serialize, C: serde::de::DeserializeOwned>(operations: &[T]) -> C {
        let batch = OperationBatch { first: 7, operations: operations.iter().collect(), bytes: 0 };
        postcard::from_bytes(&encode(SESSION, &batch)).expect("it is a command")
    }

    #[test]
    fn an_encoded_batch_decodes_as_a_queue_or_metadata_command() {
        let operations = vec![Operation::Begin, Operation::Purge { channel: 9 }];
        assert_eq!(decoded::<_, Command>(&operations), Command { session: SESSION, first: 7, operations });
        let operations = vec![MetaOperation::Start];
        assert_eq!(decoded::<_, MetaCommand>(&operations), MetaCommand { session: SESSION, first: 7, operations });
    }
}
