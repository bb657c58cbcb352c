//! Turns each [`Focus`] into steps. All times are in milliseconds.

use rand::RngExt;
use toml_edit::Value;
use warren_platform::NodeId;

use super::{MARGIN_MS, Sequences, node_key};
use crate::{
    faults::frames::FRAME_LOSS,
    swarm::{
        Kind,
        combinations::Focus,
        draw::{DrawnStep, table},
        kind::MEMBERS_MIN,
        sampling::Sampling,
    },
};

/// The time after which an unused queue hibernates.
const HIBERNATION_MS: u64 = 2_500;
/// The time after which the cluster has given up on an unreachable node, and its queues hibernate again.
const NODE_LOST_MS: u64 = 5_500 + HIBERNATION_MS;

impl Sequences<'_> {
    pub(super) fn focused(&mut self, focus: Focus, at: u64, duration: u64) {
        match focus {
            Focus::IdleCluster if self.rng.one_in(3) => self.idle_operations(at),
            Focus::IdleCluster => self.idle_removal(at),
            Focus::RepeatedFault => self.repeated_fault(at, duration),
            Focus::FrameLoss => self.frame_loss(at, duration),
            Focus::LongOutage => self.long_outage(at, duration),
        }
    }

    /// Adds operator actions that are so far apart that each meets hibernating queues.
    fn idle_operations(&mut self, at: u64) {
        let actions = 6;
        let join = self.rng.random_range(1..=actions);
        for action in 1..=actions {
            let time = at + action * HIBERNATION_MS;
            if action == join {
                self.add(Kind::AddMember, time, None, [node_key(NodeId(self.plan.nodes + 1))]);
            } else {
                self.operate(time, None);
            }
        }
    }

    /// Removes a node. Usually it has long been unreachable, so that its failure no longer wakes any queue.
    fn idle_removal(&mut self, at: u64) {
        let node = self.plan.victim;
        if self.plan.nodes == MEMBERS_MIN {
            if !self.swarm.faults.contains(&Kind::AddMember) {
                return;
            }
            self.add(Kind::AddMember, at, None, [node_key(NodeId(self.plan.nodes + 1))]);
        }
        let fails = at + HIBERNATION_MS;
        if !self.rng.one_in(4) {
            let kind = self.rng.pick([Kind::PowerLoss, Kind::Kill, Kind::BlackHole]);
            self.add(kind, fails, Some(self.plan.load - fails), [node_key(node)]);
        }
        self.add(Kind::RemoveMember, fails + NODE_LOST_MS, None, [node_key(node)]);
    }

    /// Gives a follower the same fault twice, slows its second recovery, and crashes the leader during that recovery.
    fn repeated_fault(&mut self, at: u64, duration: u64) {
        let node = self.plan.victim;
        let leader = NodeId(node.0 % self.plan.nodes + 1);
        let third = NodeId(leader.0 % self.plan.nodes + 1);
        self.move_leaders_to(leader, at);
        let kind = self.rng.pick([Kind::Wipe, Kind::Wipe, Kind::Wipe, Kind::PowerLoss, Kind::Pause, Kind::BlackHole]);
        let down = self.rng.log_uniform(100, 800);
        let again = at + duration / 2;
        for time in [at, again] {
            self.add(kind, time, Some(down), [node_key(node)]);
        }
        let add = self.rng.duration_range(80, 240);
        let slow_link = [("from", self.others(node)), ("to", node.to_string().into()), ("add", add.into())];
        self.add(Kind::Latency, again, Some(duration / 2), slow_link);
        let crash = again + down + self.rng.random_range(300..3_000);
        // If a third node lags too, the next election depends on the recovering node.
        if self.rng.coin() {
            let from = again - 5 * MARGIN_MS;
            self.add(Kind::Partition, from, Some(crash - from), [("isolate", third.to_string().into())]);
        }
        let leader_down = self.rng.log_uniform(1_000, 4_000);
        self.crash_for(leader.to_string().into(), crash, leader_down);
    }

    /// Drops frames, in some seeds while a node catches up or the leaders change.
    fn frame_loss(&mut self, at: u64, duration: u64) {
        let node = self.plan.victim;
        let from = if self.rng.one_in(3) { node.to_string().into() } else { Value::from("all") };
        let share = self.rng.pick([0.02, 0.05, 0.1, 0.3]);
        let action = table([("from", from), ("to", "all".into()), ("share", share.into())]).into();
        self.steps.push(DrawnStep { at, lasts: Some(duration), when: None, kind: FRAME_LOSS.key(), action });
        if self.rng.coin() {
            let down = self.rng.log_uniform(500, 3_000);
            self.crash_for(node.to_string().into(), at, down);
        }
        for _ in 0..self.rng.pick([0, 0, 3]) {
            let soon = at + self.rng.random_range(0..duration);
            self.operate(soon, None);
        }
    }

    /// Cuts a node off from its peers, but not from its clients.
    fn long_outage(&mut self, at: u64, duration: u64) {
        let node = self.plan.victim;
        if self.rng.one_in(3) {
            self.move_leaders_to(node, at);
        }
        let one = Value::from(node.to_string());
        if self.rng.one_in(4) {
            self.add(Kind::OneWay, at, Some(duration), [("from", one), ("to", self.others(node))]);
        } else {
            self.add(Kind::Partition, at, Some(duration), [("isolate", one)]);
        }
    }
}
