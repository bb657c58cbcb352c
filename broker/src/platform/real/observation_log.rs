//! Writes observations to the node's diagnostic log. Leadership and voter changes are logged at `info`, per-message
//! events at `trace`, and most other events at `debug`.

use std::{cell::RefCell, collections::BTreeMap, fmt};

use crate::{
    platform::{GroupId, NodeId, Observation},
    queue::Reason,
    routing::Named,
};

/// Logs observations, using a human-readable name for each of the node's Raft groups.
#[derive(Default)]
pub(super) struct ObservationLogger {
    groups: RefCell<BTreeMap<GroupId, GroupInfo>>,
}

struct GroupInfo {
    name: String,
    /// The group's voters. Empty until the first membership observation.
    voters: Vec<NodeId>,
    /// The number of messages that have exceeded the queue's delivery limit.
    over_limit: u64,
}

impl ObservationLogger {
    pub(super) fn log(&self, observation: &Observation) {
        match observation {
            Observation::Fatal { reason } => tracing::error!("fatal error: {reason}"),
            Observation::GroupOpened { group, queue } => {
                let name = if *group == GroupId::META {
                    "the cluster's metadata".to_owned()
                } else {
                    format!("queue {}", Named(queue))
                };
                self.groups.borrow_mut().insert(*group, GroupInfo { name, voters: Vec::new(), over_limit: 0 });
            }
            Observation::GroupClosed { group } => drop(self.groups.borrow_mut().remove(group)),
            Observation::BecameLeader { group, term } => {
                self.with_group(*group, |known| tracing::info!(term = term.0, "leads {}", known.name));
            }
            Observation::SteppedDown { group, term } => {
                self.with_group(*group, |known| tracing::info!(term = term.0, "no longer leads {}", known.name));
            }
            Observation::Members { group, voters, .. } => self.with_group(*group, |known| {
                if !known.voters.is_empty() && known.voters != **voters {
                    tracing::info!("{} are now the voters of {}", NodeList(voters), known.name);
                }
                known.voters = voters.to_vec();
            }),
            Observation::GivenUp { group, reason: Reason::DeliveryLimit, .. } => self.with_group(*group, |known| {
                known.over_limit += 1;
                if known.over_limit.is_power_of_two() {
                    let name = &known.name;
                    let so_far = known.over_limit;
                    tracing::warn!(
                        so_far,
                        "{name} dropped or dead-lettered a message that exceeded its delivery limit"
                    );
                }
            }),
            Observation::Started { .. }
            | Observation::Recovered(_)
            | Observation::ChangeBegan { .. }
            | Observation::EnteredTerm { .. }
            | Observation::ChannelOpened { .. }
            | Observation::ConsumerAttached { .. }
            | Observation::ConsumerDetached { .. }
            | Observation::Revoked { .. }
            | Observation::QueueEnded { .. }
            | Observation::VoteGranted { .. }
            | Observation::Whole { .. }
            | Observation::SnapshotInstalled { .. }
            | Observation::Compacted { .. } => tracing::debug!(?observation),
            Observation::Appended { .. }
            | Observation::Persisted { .. }
            | Observation::AppendAcknowledged { .. }
            | Observation::Committed { .. }
            | Observation::Applied { .. }
            | Observation::Settled { .. }
            | Observation::Assigned { .. }
            | Observation::Requeued { .. }
            | Observation::Unseen { .. }
            | Observation::ConsumerLimited { .. }
            | Observation::GivenUp { .. }
            | Observation::Ranked { .. }
            | Observation::Delivered { .. }
            | Observation::Enqueued { .. }
            | Observation::HardStatePersisted { .. } => tracing::trace!(?observation),
        }
    }

    pub(super) fn logs_entries() -> bool {
        tracing::enabled!(tracing::Level::TRACE)
    }

    fn with_group(&self, group: GroupId, action: impl FnOnce(&mut GroupInfo)) {
        if let Some(info) = self.groups.borrow_mut().get_mut(&group) {
            action(info);
        }
    }
}

struct NodeList<'a>(&'a [NodeId]);

impl fmt::Display for NodeList<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, node) in self.0.iter().enumerate() {
            let comma = if index == 0 { "" } else { ", " };
            write!(f, "{comma}{node}")?;
        }
        Ok(())
    }
}
