//! The changes that could help a row.
//!
//! `correction` applies them to the user's files, `policies` gives the changed queues their policies, and `commands`
//! writes what an operator runs. `comparison` finds what else a node then does differently.

mod commands;
mod comparison;
mod correction;
mod policies;

use std::collections::BTreeSet;

use ferret_events::releases::Behavior;

pub(super) use self::comparison::{differences, settings};
pub(super) use self::{
    commands::{grow, set_policy},
    correction::Earlier,
    policies::exact_pattern,
};
pub use self::{comparison::SettingChange, correction::Correction};
use super::{FailurePlan, Harm, QueueClass, classes::QueueIndex, queue::KnownQueue};
use crate::{
    QueueKind,
    rabbitmq::{conf, zones::PLACEMENT_TAG_KEY},
};

const PARTITION_KEY: &str = "cluster_partition_handling";
const AUTOHEAL: &str = "autoheal";
/// A majority of this many replicas survives the loss of one.
const SAFE_REPLICAS: u64 = 3;

/// A change of the cluster, or of the queues on the paths of a row. The hardest one to make is first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    QuorumType,
    /// A smaller cluster also gets three nodes.
    ThreeReplicas,
    PauseMinority,
    NoMirroring,
    AtLeastOnce,
}

impl Change {
    pub const ALL: [Self; 5] =
        [Self::QuorumType, Self::ThreeReplicas, Self::PauseMinority, Self::NoMirroring, Self::AtLeastOnce];

    /// Returns its name in a headline.
    pub fn line(self) -> &'static str {
        match self {
            Self::QuorumType => "`\"x-queue-type\": \"quorum\"`",
            Self::ThreeReplicas => "three replicas",
            Self::PauseMinority => "`cluster_partition_handling = pause_minority`",
            Self::NoMirroring => "no policy with `ha-mode`",
            Self::AtLeastOnce => "a policy with at-least-once dead-lettering",
        }
    }
}

impl FailurePlan {
    /// Returns the value of `cluster_partition_handling`, unless it keeps one side of a partition from serving.
    pub fn unsafe_partition_handling(&self) -> Option<&str> {
        // Only Mnesia reads that key.
        if self.answers().uses_khepri {
            return None;
        }
        let mode = conf::find(&self.writer.conf, PARTITION_KEY).map_or("ignore", |setting| setting.value());
        ["ignore", AUTOHEAL].contains(&mode).then_some(mode)
    }

    /// Returns each change that could help a class. `harms` are those of its failed cells.
    pub fn possible_changes(&self, class: &QueueClass, harms: &[Harm]) -> BTreeSet<Change> {
        let queues: Vec<&KnownQueue> = self.changeable_queues(class).into_iter().map(|it| self.queue(it)).collect();
        let is_classic = queues.iter().any(|queue| queue.kind.is_classic());

        // A mirrored queue can split in two, and `autoheal` restarts nodes, which disturbs any queue. RabbitMQ 3 has
        // only Mnesia, whose split also harms a quorum queue.
        let is_mirrored = queues.iter().any(|queue| queue.kind == QueueKind::Mirrored);
        let can_split = is_mirrored || (self.answers().has_mirroring() && !is_classic);
        let is_mode_harmful = self.unsafe_partition_handling().is_some_and(|mode| can_split || mode == AUTOHEAL);

        let is_possible = |change: &Change| match change {
            Change::QuorumType => is_classic,
            Change::ThreeReplicas => queues.iter().any(|queue| self.replicas_as_quorum(queue) < SAFE_REPLICAS),
            Change::PauseMinority => {
                is_mode_harmful && self.nodes >= SAFE_REPLICAS && harms.contains(&Harm::Partitions)
            }
            Change::NoMirroring => self.blocks_upgrade() && harms.contains(&Harm::ChangesVersion),
            Change::AtLeastOnce => {
                self.changeable_queues(class).into_iter().any(|it| self.can_forward_at_least_once(it))
            }
        };
        Change::ALL.into_iter().filter(is_possible).collect::<BTreeSet<_>>()
    }

    /// Returns the queues that one of the `changes` of a class alters. It has none if it alters the whole cluster.
    fn queues_changed_by(&self, class: &QueueClass, change: Change, changes: &BTreeSet<Change>) -> Vec<QueueIndex> {
        let is_changed = |index: &QueueIndex| {
            let queue = self.queue(*index);
            let ends_as_quorum = queue.kind == QueueKind::Quorum || changes.contains(&Change::QuorumType);
            match change {
                Change::QuorumType => queue.kind.is_classic(),
                Change::ThreeReplicas => ends_as_quorum && self.replicas_as_quorum(queue) < SAFE_REPLICAS,
                Change::AtLeastOnce => ends_as_quorum && self.can_forward_at_least_once(*index),
                Change::PauseMinority | Change::NoMirroring => false,
            }
        };
        self.changeable_queues(class).into_iter().filter(is_changed).collect()
    }

    /// Returns the labels of [`Self::queues_changed_by`].
    pub fn labels_changed_by(&self, class: &QueueClass, change: Change, changes: &BTreeSet<Change>) -> Vec<String> {
        self.queues_changed_by(class, change, changes).into_iter().map(|index| self.label(index)).collect()
    }

    /// Leaves out each change that would alter nothing. For example, a classic queue has no at-least-once strategy.
    pub fn effective_changes(&self, class: &QueueClass, changes: &BTreeSet<Change>) -> BTreeSet<Change> {
        let has_effect = |change: &Change| {
            let is_of_cluster = matches!(change, Change::PauseMinority | Change::NoMirroring);
            is_of_cluster || !self.queues_changed_by(class, *change, changes).is_empty()
        };
        changes.iter().copied().filter(has_effect).collect::<BTreeSet<_>>()
    }

    /// Returns whether the cluster needs more nodes for three replicas.
    pub fn has_too_few_nodes(&self) -> bool {
        self.nodes < SAFE_REPLICAS
    }

    /// Returns whether the tested release can place replicas by a node tag.
    pub fn can_place_by_tag(&self) -> bool {
        self.answers().broker().has(Behavior::PlacementByTag)
    }

    /// Returns whether RabbitMQ spreads the replicas of the tested queue of a class over the zones.
    pub fn is_placed_by_tag(&self, class: &QueueClass) -> bool {
        self.has_placement_tag(class.indexes[0])
    }

    pub(super) fn has_placement_tag(&self, index: QueueIndex) -> bool {
        let queue = self.queue(index);
        let has_default = self.can_place_by_tag() && conf::find(&self.writer.conf, PLACEMENT_TAG_KEY).is_some();
        queue.typed.placement_tag.is_some() || (has_default && queue.kind == QueueKind::Quorum)
    }

    /// Returns whether a policy has `ha-mode`, which the tested version does not know.
    pub fn blocks_upgrade(&self) -> bool {
        !self.answers().has_mirroring() && self.export.has_mirroring_policy()
    }

    /// Returns whether a queue on the paths of a class can lose a dead letter that has a route.
    pub fn forwards_at_most_once(&self, class: &QueueClass) -> bool {
        self.changeable_queues(class).into_iter().any(|(host, queue)| {
            let has_route = !self.hosts[host].paths[queue][&queue].queues.is_empty();
            has_route && !self.queue((host, queue)).typed.dead_letters_at_least_once
        })
    }

    /// With `at-least-once`, a queue keeps each dead letter that no queue takes, and counts it towards its limits. So
    /// every dead letter needs a queue that is there, that never refuses it, and that it has not expired from before.
    fn can_forward_at_least_once(&self, index @ (host, first): QueueIndex) -> bool {
        let queue = self.queue(index);
        let path = &self.hosts[host].paths[first];
        let hop = &path[&first];

        let has_certain_route =
            !hop.queues.is_empty() && hop.unroutable.is_empty() && hop.unfollowed.is_empty() && !hop.may_drop;
        let takes_all = |target: &usize| {
            let KnownQueue { typed, obstacle, .. } = self.queue((host, *target));
            obstacle.is_none() && !(typed.refuses && typed.length_max.or(typed.bytes_max).is_some())
        };

        // RabbitMQ forwards no dead letter that completes a cycle without a rejection.
        let removes_by_itself = |queue: usize| {
            let queue = self.queue((host, queue));
            queue.typed.ttl_ms.is_some() || drops_when_full(queue)
        };
        let is_in_cycle =
            path.values().any(|hop| hop.queues.contains(&first)) && path.keys().copied().all(removes_by_itself);

        let operator_policy = self.policy_of(index, &queue.answer.operator_policy.best_for_quorum, true);
        let has_fixed_overflow = operator_policy
            .is_some_and(|it| it.definition.get(policies::OVERFLOW).is_some_and(|it| it != "reject-publish"));

        !queue.typed.dead_letters_at_least_once
            && has_certain_route
            && hop.queues.iter().all(takes_all)
            && !is_in_cycle
            && !has_fixed_overflow
    }

    fn replicas_as_quorum(&self, queue: &KnownQueue) -> u64 {
        if queue.kind.is_classic() { self.answers().default_replicas } else { queue.replicas }
    }

    /// Returns the queues on the paths of a class that can be quorum queues.
    fn changeable_queues(&self, class: &QueueClass) -> BTreeSet<QueueIndex> {
        let mut queues = BTreeSet::new();
        for &(host, member) in &class.indexes {
            queues.extend(self.hosts[host].paths[member].keys().map(|queue| (host, *queue)));
        }
        queues.retain(|index| self.queue(*index).kind != QueueKind::Stream && self.queue(*index).obstacle.is_none());
        queues
    }
}

/// Returns whether it dead-letters its oldest messages at a length limit.
fn drops_when_full(queue: &KnownQueue) -> bool {
    let settings = &queue.typed;
    settings.length_max.or(settings.bytes_max).is_some() && !settings.refuses && settings.letter_exchange.is_some()
}
