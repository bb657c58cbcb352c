//! Distinguishes a deleted queue from a Raft group that one node has lost.

use std::collections::BTreeSet;

use ferret_events::EventKind;
use warren_platform::{GroupId, NodeId, Observation};

use super::Ledger;

impl Ledger<'_> {
    /// Returns whether the group's queue was deleted.
    ///
    /// After a delete, every member eventually closes the group. If only one of several members closes it, that member
    /// has lost the group, which is not a delete. But members that restarted may never have reopened the group.
    pub(crate) fn is_deleted(&self, group: GroupId) -> bool {
        let never_opened = |node| self.open.get(node).is_some_and(|open| !open.contains(&group));
        let is_gone = |closed: &BTreeSet<NodeId>| {
            self.history
                .nodes
                .iter()
                .all(|node| closed.contains(node) || never_opened(node) || !self.is_member(*node, group))
        };
        self.deleted.contains(&group) || self.closed.get(&group).is_some_and(is_gone)
    }

    pub(super) fn index_open_groups(&mut self, event: &EventKind) {
        match *event {
            EventKind::Observed { node, observation: Observation::Started { .. } } => {
                _ = self.open.insert(node, BTreeSet::new())
            }
            EventKind::Observed { node, observation: Observation::GroupOpened { group, .. } } => {
                _ = self.open.entry(node).or_default().insert(group)
            }
            _ => {}
        }
    }
}
