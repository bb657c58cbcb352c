//! This node's replicas of the durable queues, split so that periodic work visits only the active ones.
//!
//! Mutable access makes a replica active. At the end of a tick, a replica with no work left becomes idle again. An idle
//! replica also becomes active when its next expiry is due, and when the policies change.

use std::collections::{BTreeMap, BTreeSet};

use super::Queue;
use crate::platform::GroupId;

#[derive(Default)]
pub(super) struct Replicas {
    active: BTreeMap<GroupId, Box<Queue>>,
    idle: BTreeMap<GroupId, Box<Queue>>,
    /// The next expiry of each idle replica that has one, in milliseconds of wall time.
    timers: BTreeSet<(u64, GroupId)>,
    /// The hash of the policies that the idle replicas were checked against.
    policies: u64,
}

impl Replicas {
    pub(super) fn len(&self) -> usize {
        self.active.len() + self.idle.len()
    }

    pub(super) fn contains_key(&self, group: &GroupId) -> bool {
        self.get(group).is_some()
    }

    pub(super) fn get(&self, group: &GroupId) -> Option<&Queue> {
        self.active.get(group).or_else(|| self.idle.get(group)).map(|queue| &**queue)
    }

    pub(super) fn get_mut(&mut self, group: &GroupId) -> Option<&mut Queue> {
        if !self.active.contains_key(group) {
            self.activate(*group);
        }
        self.active.get_mut(group).map(|queue| &mut **queue)
    }

    pub(super) fn insert(&mut self, group: GroupId, queue: Queue) {
        self.active.insert(group, Box::new(queue));
    }

    pub(super) fn remove(&mut self, group: &GroupId) -> Option<Box<Queue>> {
        self.activate(*group);
        self.active.remove(group)
    }

    /// All replicas, the active ones first. Too slow for work that is done per tick or per message.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&GroupId, &Queue)> {
        self.active.iter().chain(&self.idle).map(|(group, queue)| (group, &**queue))
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &GroupId> {
        self.active.keys().chain(self.idle.keys())
    }

    /// The replicas that may have pending operations, dead letters, a due expiry or outdated policies.
    pub(super) fn active(&self) -> impl Iterator<Item = (&GroupId, &Queue)> {
        self.active.iter().map(|(group, queue)| (group, &**queue))
    }

    pub(super) fn active_mut(&mut self) -> impl Iterator<Item = (&GroupId, &mut Queue)> {
        self.active.iter_mut().map(|(group, queue)| (group, &mut **queue))
    }

    /// Returns the earliest expiry of an idle replica, in milliseconds of wall time.
    pub(super) fn next_idle_expiry(&self) -> Option<u64> {
        self.timers.first().map(|(due, _)| *due)
    }

    /// Activates the replicas with an expiry at or before `now_ms`.
    pub(super) fn activate_due(&mut self, now_ms: u64) {
        while let Some(&(_, group)) = self.timers.first().filter(|(due, _)| *due <= now_ms) {
            self.timers.pop_first();
            self.activate(group);
        }
    }

    /// Activates all replicas if the policy hash has changed since the last call.
    pub(super) fn activate_for_policies(&mut self, hash: u64) {
        if std::mem::replace(&mut self.policies, hash) != hash {
            self.active.append(&mut self.idle);
            self.timers.clear();
        }
    }

    /// Marks replicas with no work left as idle. Only the leader of a queue checks its policies.
    pub(super) fn retire(&mut self, leads: impl Fn(GroupId) -> bool) {
        let policies = self.policies;
        let is_idle = |group: &GroupId, queue: &mut Box<Queue>| {
            let has_work = queue.pending.bytes() > 0 || queue.state.has_dead_letters() || queue.state.has_ended();
            !has_work && (queue.policy_hash == Some(policies) || !leads(*group))
        };
        for (group, queue) in self.active.extract_if(.., is_idle) {
            self.timers.extend(queue.state.due_at().map(|due| (due, group)));
            self.idle.insert(group, queue);
        }
    }

    pub(super) fn activate(&mut self, group: GroupId) {
        let Some(queue) = self.idle.remove(&group) else { return };
        if let Some(due) = queue.state.due_at() {
            self.timers.remove(&(due, group));
        }
        self.active.insert(group, queue);
    }
}
