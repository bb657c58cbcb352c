//! Idle Raft groups hibernate: they are not ticked, so they send no heartbeats and start no elections.
//!
//! The leader decides. Its group must have been idle for an election timeout, and every member that it reaches must
//! have the whole log. It then sends [`HibernationMessage::Hibernate`] to the followers. From then on the node
//! heartbeat ([`super::contacts`]) stands in for the group's heartbeats. The metadata group never hibernates.
//!
//! A replica wakes at once for a command, a Raft message, or any change of its Raft state. A follower that wakes also
//! wakes its leader. When a peer is lost, returns or restarts, the groups that depend on it are woken at a limited
//! rate, so that thousands of idle groups do not delay the election of a busy one.
//!
//! Hibernation cannot affect safety: to Raft it is a clock that stands still. Either message may be lost, late or
//! repeated, because an awake follower without heartbeats keeps waking its leader.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    level,
    platform::{Chaos, GroupId, NodeId, Platform},
    replication::{
        contacts::NodeHeartbeat,
        driver::Driver,
        group::Group,
        host::Host,
        wire::{Frame, MessageKind, WireMessage},
    },
};

/// Scheduled wake-ups per tick while fewer than [`AWAKE_MANY`] groups are awake, and while more are.
const WAKES_PER_TICK: usize = 128;
const WAKES_PER_TICK_UNDER_LOAD: usize = 16;
const AWAKE_MANY: usize = 1024;

/// A hibernation control message between replicas of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HibernationMessage {
    /// From the leader of `term`: the log ends at `index`, which is committed, and no more heartbeats follow.
    Hibernate { term: u64, index: u64 },
    /// From a follower: it is awake and needs heartbeats.
    Wake,
}

/// Which groups of a node are ticked.
#[derive(Default)]
pub(super) struct Hibernation {
    /// Every open group that does not hibernate.
    pub(super) awake: BTreeSet<GroupId>,
    /// Hibernating groups that wait for their turn to wake.
    scheduled: BTreeSet<GroupId>,
}

impl Hibernation {
    /// Whether every group but the metadata hibernates, and none is scheduled to wake.
    pub(super) fn is_complete(&self) -> bool {
        self.awake.iter().eq([&GroupId::META]) && self.scheduled.is_empty()
    }

    pub(super) fn forget(&mut self, id: GroupId) {
        self.awake.remove(&id);
        self.scheduled.remove(&id);
    }
}

/// Tracks whether a replica is idle or hibernating.
#[derive(Default)]
pub(super) struct Activity {
    /// The replica's Raft state when it was last compared.
    position: Position,
    /// Ticks since the position changed or the replica woke.
    idle_ticks: usize,
    hibernating: bool,
    /// The process id of the leader that sent this follower into hibernation.
    leader_process: Option<u64>,
}

/// The part of Raft's state that does not change while a group is idle.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Position {
    term: u64,
    leader: u64,
    last_index: u64,
    transferee: Option<u64>,
}

impl Group {
    pub(super) fn hibernates(&self) -> bool {
        self.activity.hibernating
    }

    /// Whether the Raft state has changed since the last call.
    fn position_changed(&mut self) -> bool {
        let raft = &self.node.raft;
        let last_index = raft.raft_log.last_index();
        let transferee = raft.lead_transferee;
        let position = Position { term: raft.term, leader: raft.leader_id, last_index, transferee };
        std::mem::replace(&mut self.activity.position, position) != position
    }

    /// Whether this replica has synced, committed and applied its whole log.
    pub(super) fn is_fully_applied(&self) -> bool {
        let log = &self.node.raft.raft_log;
        let written =
            self.unsynced == 0 && self.installing == 0 && self.probation.is_none() && self.probation_end_synced;
        written && log.applied == log.last_index() && self.node.raft.lead_transferee.is_none()
    }

    /// Whether the follower has confirmed to this leader that it has committed the whole log.
    fn is_current(&self, follower: NodeId) -> bool {
        let last = self.node.raft.raft_log.last_index();
        let progress = self.node.raft.prs().get(follower.0);
        progress.is_some_and(|progress| progress.matched == last && progress.committed_index == last)
            && self.trusted_followers.contains_key(&follower)
    }

    fn all_members(&self) -> impl Iterator<Item = NodeId> {
        self.members().voters.iter().chain(&self.members().learners).copied()
    }

    /// Whether the message only answers a heartbeat that this leader sent before it hibernated.
    pub(super) fn is_late_heartbeat_response(&self, message: &WireMessage) -> bool {
        let raft = &self.node.raft;
        let unchanged = message.term == raft.term && message.commit == raft.raft_log.committed && !message.reject;
        self.hibernates() && self.leads() && message.kind == MessageKind::HeartbeatResponse && unchanged
    }
}

impl<P: Platform, H: Host> Driver<P, H> {
    /// The groups that are ticked.
    pub(super) fn awake_groups(&self) -> impl Iterator<Item = (GroupId, &Group)> {
        self.hibernation.awake.iter().map(|id| (*id, &self.groups[id]))
    }

    /// Starts ticking a newly opened group. If many groups are awake and `can_wait` is set, schedules a later wake-up
    /// instead.
    pub(super) fn start_ticking(&mut self, id: GroupId, can_wait: bool) {
        assert!(!self.hibernation.awake.contains(&id), "a group stops ticking when it is closed");
        let group = self.groups.get_mut(&id).expect("the group was just opened");
        group.position_changed();
        let late = || self.hibernation.awake.len() >= WAKES_PER_TICK || self.platform.chance(Chaos::OpenedHibernating);
        let may_hibernate = can_wait && id != GroupId::META;
        if may_hibernate && late() {
            group.activity.hibernating = true;
            self.hibernation.scheduled.insert(id);
        } else {
            self.hibernation.awake.insert(id);
        }
    }

    /// Sends the node heartbeat when it is due, and wakes scheduled groups. Called at each tick.
    pub(super) fn tick_contacts(&mut self) {
        self.contacts.tick();
        if self.ticks.is_multiple_of(self.config.heartbeat_ticks as u64) {
            let stalled = self.in_flight.front().is_some_and(|batch| batch.stalled);
            let heartbeat = self.contacts.heartbeat(!stalled && self.host.can_lead());
            let heartbeat =
                Frame::NodeHeartbeat(NodeHeartbeat { memory_alarm: self.host.has_memory_alarm(), ..heartbeat });
            for peer in self.host.members().into_iter().chain(self.host.removed()) {
                if self.supports_hibernation(peer) {
                    self.links.send(peer, &heartbeat);
                }
            }
        }
        for peer in self.contacts.take_changes() {
            self.schedule_dependents(peer);
        }
        let busy = self.hibernation.awake.len() >= AWAKE_MANY;
        for _ in 0..if busy { WAKES_PER_TICK_UNDER_LOAD } else { WAKES_PER_TICK } {
            let Some(id) = self.hibernation.scheduled.pop_first() else { break };
            self.wake(id);
        }
    }

    /// A hibernating follower does not answer while the frames that would wake it wait behind a large one. Its node
    /// heartbeat then counts for the leader's quorum check.
    pub(super) fn receive_node_heartbeat(&mut self, from: NodeId, heartbeat: NodeHeartbeat) {
        if heartbeat.receives_large.contains(&self.config.node) {
            for id in self.led_groups() {
                let group = self.groups.get_mut(&id).expect("listed a moment ago");
                if let Some(progress) = group.node.raft.mut_prs().get_mut(from.0) {
                    progress.recent_active = true;
                }
            }
        }
        self.host.peer_memory_alarm(from, heartbeat.memory_alarm);
        self.contacts.record(from, heartbeat);
    }

    /// Schedules the groups that `peer` leads, and the groups that this node leads, in which `peer` may have to catch
    /// up.
    pub(super) fn schedule_dependents(&mut self, peer: NodeId) {
        let platform = self.platform.clone();
        self.schedule_wake(|group| {
            planted!(platform, group.election.leader() == Some(peer), LostLeaderUnnoticed => false)
                || planted!(platform, group.leads(), ReturnedNodeUnwoken => false)
        });
    }

    /// Wakes the hibernating groups that `wanted` selects, at a limited rate.
    pub(super) fn schedule_wake(&mut self, wanted: impl Fn(&Group) -> bool) {
        let selected = self.groups.iter().filter(|(_, group)| group.hibernates() && wanted(group));
        self.hibernation.scheduled.extend(selected.map(|(id, _)| *id));
    }

    /// Wakes the group if its Raft state has changed.
    pub(super) fn note_activity(&mut self, id: GroupId) {
        if let Some(group) = self.groups.get_mut(&id)
            && group.position_changed()
        {
            group.activity.idle_ticks = 0;
            self.wake(id);
        }
    }

    /// Resumes ticking a hibernating group, and updates its timers and leader from the node heartbeats.
    pub(super) fn wake(&mut self, id: GroupId) {
        let Some(group) = self.groups.get_mut(&id).filter(|group| group.hibernates()) else { return };
        planted!(self.platform, {}, FollowerNeverWakes if group.activity.leader_process.is_some() => return);
        group.activity.hibernating = false;
        group.activity.idle_ticks = 0;
        let leader_process = group.activity.leader_process.take();
        self.hibernation.scheduled.remove(&id);
        self.hibernation.awake.insert(id);
        if group.leads() {
            let now = self.platform.now();
            group.trusted_followers.retain(|follower, confirmed| {
                *confirmed = now;
                self.contacts.reaches(*follower)
            });
            // The next quorum check must leave time for the answers to new heartbeats.
            group.node.raft.election_elapsed = 0;
            if !self.reaches_majority(&self.groups[&id]) {
                self.step_down(vec![id]);
            }
        } else if let Some(leader) = group.election.leader() {
            group.node.raft.election_elapsed = self.contacts.silent_ticks(leader);
            if leader_process.is_some() && leader_process != self.contacts.process(leader) {
                self.start_early_election(id, leader);
            } else {
                self.send_hibernation(leader, id, HibernationMessage::Wake);
            }
        }
    }

    /// Lets an idle leader hibernate, and lets a follower without heartbeats wake its leader. Called after the group's
    /// tick.
    pub(super) fn watch_idleness(&mut self, id: GroupId) {
        let Some(group) = self.groups.get_mut(&id).filter(|_| id != GroupId::META) else { return };
        group.activity.idle_ticks += 1;
        let timeout = self.config.election_ticks;
        if group.leads() {
            let idle = group.activity.idle_ticks >= timeout || self.platform.chance(Chaos::HibernateEarly);
            if idle && self.can_hibernate(&self.groups[&id]) {
                self.hibernate_as_leader(id);
            }
        } else if let Some(leader) = group.election.leader() {
            let waited = group.node.raft.election_elapsed;
            let is_heartbeat_overdue = waited > 0 && waited.is_multiple_of(timeout.div_ceil(2));
            if is_heartbeat_overdue && self.contacts.reaches(leader) {
                self.send_hibernation(leader, id, HibernationMessage::Wake);
            }
        }
    }

    fn reaches_majority(&self, group: &Group) -> bool {
        let voters = &group.members().voters;
        voters.iter().filter(|voter| self.contacts.reaches(**voter)).count() * 2 > voters.len()
    }

    fn can_hibernate(&self, group: &Group) -> bool {
        let is_ready = |member: NodeId| {
            let is_older = self.links.level(member).is_some_and(|level| level < level::HIBERNATION);
            // The group is woken when an unreachable member returns.
            let is_served = !self.contacts.reaches(member) || group.is_current(member);
            let can_follow = !is_older && is_served;
            member == self.config.node || can_follow
        };
        group.is_fully_applied()
            && self.reaches_majority(group)
            && group.all_members().all(is_ready)
            && group.all_members().collect::<BTreeSet<_>>() == self.cluster_members
    }

    fn hibernate_as_leader(&mut self, id: GroupId) {
        let group = self.groups.get_mut(&id).expect("only an open group is ticked");
        assert!(group.leads(), "only a leader starts hibernation");
        assert!(group.is_fully_applied(), "a group hibernates only after it has applied its whole log");
        assert_ne!(id, GroupId::META, "the metadata never starts hibernation");
        // A heartbeat of this tick would follow the announcement and wake the followers again.
        if group.node.has_ready() {
            return;
        }
        let term = group.node.raft.term;
        let index = group.node.raft.raft_log.last_index();
        let followers: Vec<NodeId> = group.all_members().filter(|member| *member != self.config.node).collect();
        group.activity.hibernating = true;
        self.hibernation.awake.remove(&id);
        for follower in followers {
            self.send_hibernation(follower, id, HibernationMessage::Hibernate { term, index });
        }
    }

    pub(super) fn receive_hibernation(&mut self, from: NodeId, id: GroupId, message: HibernationMessage) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        let HibernationMessage::Hibernate { term, index } = message else { return self.wake(id) };
        let raft = &group.node.raft;
        let is_current = raft.raft_log.last_index() == index && group.is_fully_applied();
        let is_from_current_leader = raft.term == term && raft.leader_id == from.0;
        let may_hibernate = is_from_current_leader && is_current && self.contacts.reaches(from);
        if may_hibernate {
            group.activity.hibernating = true;
            group.activity.leader_process = self.contacts.process(from);
            self.hibernation.awake.remove(&id);
        } else {
            self.send_hibernation(from, id, HibernationMessage::Wake);
        }
    }

    fn send_hibernation(&mut self, to: NodeId, group: GroupId, message: HibernationMessage) {
        if self.supports_hibernation(to)
            && let Some(frame) = self.message_chaos.intercept(&self.platform, to, Frame::Hibernation { group, message })
        {
            self.links.send(to, &frame);
        }
    }

    /// Returns whether the peer can decode hibernation frames. An older node would close the connection on receiving
    /// one.
    fn supports_hibernation(&self, peer: NodeId) -> bool {
        self.links.level(peer).is_some_and(|level| level >= level::HIBERNATION)
    }
}
