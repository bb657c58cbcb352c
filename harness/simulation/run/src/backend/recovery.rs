//! Recognizes a cluster that has no work left, so that the settle and drain phases can end early.
//!
//! An early end must not hide a stall. So it requires that `liveness` would hold even if no further event occurred.

use std::collections::{BTreeMap, BTreeSet};

use ferret_check::{CheckConfig, Invariant};
use ferret_events::{Event, EventKind, History, Nanos, nanos};
use ferret_record::InvariantVerdict;
use warren_platform::{GroupId, LogIndex, NodeId, Observation};

use super::SimBackend;

/// Checking a longer history costs more than simulating the idle time.
pub(super) const EVENTS_MAX: usize = 12_000;
/// A node that stores more may still have to reclaim space.
const STORED_BYTES_MAX: u64 = 12 << 20;

/// The progress of the replicas, from their observations.
#[derive(Default)]
pub(super) struct Replicas {
    applied: BTreeMap<(GroupId, NodeId), LogIndex>,
    /// For each queue, its last message number and the messages that no replica has settled.
    messages: BTreeMap<GroupId, (u64, BTreeSet<u64>)>,
}

impl Replicas {
    pub(super) fn observe(&mut self, node: NodeId, observation: &Observation) {
        match *observation {
            Observation::Applied { group, index, .. } | Observation::SnapshotInstalled { group, index, .. } => {
                self.applied.insert((group, node), index);
            }
            Observation::GroupClosed { group } => _ = self.applied.remove(&(group, node)),
            Observation::Enqueued { group, last } => {
                let (known, unsettled) = self.messages.entry(group).or_default();
                unsettled.extend(*known + 1..=last);
                *known = last.max(*known);
            }
            Observation::Settled { group, message } => _ = self.messages.entry(group).or_default().1.remove(&message),
            _ => {}
        }
    }

    /// Returns whether, in every Raft group, all `members` have the same applied index.
    fn agree(&self, members: &[NodeId]) -> bool {
        let mut known = self.applied.iter().filter(|((_, node), _)| members.contains(node));
        known.all(|((group, _), index)| members.iter().all(|node| self.applied.get(&(*group, *node)) == Some(index)))
    }

    pub(super) fn are_empty(&self) -> bool {
        self.applied.keys().all(|(group, _)| self.messages.get(group).is_none_or(|(_, left)| left.is_empty()))
    }
}

impl SimBackend<'_> {
    pub(super) fn converged(&self) -> bool {
        self.replicas.borrow().agree(&self.view.borrow().cluster().unwrap_or_default())
    }

    /// Returns the verdict of `liveness` if nothing more happened. Returns `None` if the cluster may have work left.
    pub(super) fn liveness_at_rest(&self) -> Option<InvariantVerdict> {
        let held = self.recorder.read(|history| history.stored_events().take(EVENTS_MAX + 1).count());
        let released = self.released.as_ref().filter(|released| released.len() + held <= EVENTS_MAX)?;
        let is_at_rest = self.replicas.borrow().are_empty()
            && self.converged()
            && self.nemesis.is_idle()
            && self.scenario.subscribers.is_empty()
            && self.sampler.stored(&self.world).iter().all(|it| it.log + it.pages <= STORED_BYTES_MAX);
        is_at_rest.then(|| {
            let liveness_bound = self.scenario.run.liveness;
            let at = Nanos(self.world.now().0.saturating_add(nanos(liveness_bound.saturating_mul(2))));
            let end = Event { at, kind: EventKind::Ended };
            let ended = |held: &History| {
                let events = released.iter().chain(held.stored_events()).chain([&end]).cloned().collect();
                History { events, ..held.without_events() }
            };
            ferret_check::internal::check(
                &self.recorder.read(ended),
                &CheckConfig { liveness_bound },
                &[Invariant::Liveness],
            )[0]
            .verdict()
        })
    }
}
