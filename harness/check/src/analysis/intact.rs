//! Removes queues from a history, so that their lost data or their violations do not hide those of other queues.

use std::collections::BTreeSet;

use ferret_events::{ChannelId, EventKind, History, MessageId, QueueId, Settle};
use warren_platform::{GroupId, Observation};

use super::{applied_log::group_of_effect, ledger::Ledger};

/// A history without the events of some queues.
pub(crate) struct PartialHistory {
    pub history: History,
    pub removed: BTreeSet<QueueId>,
}

/// Returns the history without the Raft groups that have had an unrecoverable loss. Returns `None` if the metadata is
/// among them, because a cluster that has lost it creates every group again.
pub(crate) fn history_of_intact_groups(ledger: &Ledger<'_>) -> Option<History> {
    let damaged = ledger.damaged_groups();
    if damaged.contains(&GroupId::META) {
        return None;
    }

    let mut history = ledger.history.clone();
    history.retain(|event| match event {
        EventKind::Observed { observation, .. } => group_of(observation).is_none_or(|it| !damaged.contains(&it)),
        _ => true,
    });
    Some(history)
}

fn group_of(observation: &Observation) -> Option<GroupId> {
    match *observation {
        Observation::Recovered(ref state) => Some(state.group),
        Observation::GroupOpened { group, .. }
        | Observation::GroupClosed { group, .. }
        | Observation::Members { group, .. }
        | Observation::ChangeBegan { group, .. }
        | Observation::BecameLeader { group, .. }
        | Observation::SteppedDown { group, .. }
        | Observation::Appended { group, .. }
        | Observation::Persisted { group, .. }
        | Observation::VoteGranted { group, .. }
        | Observation::AppendAcknowledged { group, .. }
        | Observation::Committed { group, .. }
        | Observation::Applied { group, .. }
        | Observation::SnapshotInstalled { group, .. }
        | Observation::Compacted { group, .. }
        | Observation::EnteredTerm { group, .. }
        | Observation::HardStatePersisted { group, .. }
        | Observation::Whole { group, .. }
        | Observation::Delivered { group, .. } => Some(group),
        _ => group_of_effect(observation),
    }
}

/// Returns the history of the queues that no unrecoverable loss can have affected, or `None` if there are none.
pub(crate) fn history_of_intact_queues(ledger: &Ledger<'_>) -> Option<PartialHistory> {
    let all = (0..).map(QueueId).take(ledger.history.queues.len());
    history_without(ledger, all.filter(|queue| ledger.unrecoverable_loss_of(*queue).is_some()).collect::<BTreeSet<_>>())
}

/// Returns the history without `queues` and their dead-letter routes, or `None` if no queue remains.
pub(crate) fn history_without(ledger: &Ledger<'_>, queues: BTreeSet<QueueId>) -> Option<PartialHistory> {
    let queues = with_connected_queues(ledger, queues);
    if queues.len() == ledger.history.queues.len() {
        return None;
    }

    // A publish stays if it can reach another queue.
    let mut messages = ledger.attempts.iter().map(|attempt| attempt.id).collect::<BTreeSet<_>>();
    for attempt in ledger.attempts.iter().filter(|attempt| !queues.contains(&attempt.queue)) {
        messages.remove(&attempt.id);
    }
    let mut filter = Filter { ledger, queues, messages, deliveries: BTreeSet::new(), latest: BTreeSet::new() };

    let mut history = ledger.history.clone();
    history.retain(|event| !filter.is_affected(event));
    Some(PartialHistory { history, removed: filter.queues })
}

/// Adds the queues that dead-letter routes connect with `affected`.
fn with_connected_queues(ledger: &Ledger<'_>, mut affected: BTreeSet<QueueId>) -> BTreeSet<QueueId> {
    let mut links = BTreeSet::new();
    for source in (0..).map(QueueId).take(ledger.history.queues.len()) {
        links.extend(ledger.rules(source).letter_queues().map(|target| (source, target)));
    }

    while let Some((one, other)) = links.iter().find(|(one, other)| affected.contains(one) != affected.contains(other))
    {
        affected.extend([*one, *other]);
    }
    affected
}

struct Filter<'a, 'h> {
    ledger: &'a Ledger<'h>,
    queues: BTreeSet<QueueId>,
    messages: BTreeSet<MessageId>,
    /// The deliveries from those queues, by channel and tag.
    deliveries: BTreeSet<(ChannelId, u64)>,
    /// The channels whose latest delivery is one of them.
    latest: BTreeSet<ChannelId>,
}

impl Filter<'_, '_> {
    /// The events must come in order.
    fn is_affected(&mut self, event: &EventKind) -> bool {
        match *event {
            EventKind::Publish { message, .. }
            | EventKind::PublishOutcome { message, .. }
            | EventKind::Routed { message, .. }
            | EventKind::Unowed { message } => self.messages.contains(&message),

            EventKind::Subscribe { queue, .. }
            | EventKind::Subscribed { queue, .. }
            | EventKind::Cancel { queue, .. }
            | EventKind::Unsubscribed { queue, .. }
            | EventKind::Get { queue, .. }
            | EventKind::GetReply { queue, delivery: None, .. } => self.queues.contains(&queue),

            EventKind::Deliver { channel, queue, delivery }
            | EventKind::GetReply { channel, queue, delivery: Some(delivery) } => {
                self.latest.remove(&channel);
                if self.queues.contains(&queue) {
                    self.latest.insert(channel);
                    self.deliveries.insert((channel, delivery.tag));
                }
                self.latest.contains(&channel)
            }
            EventKind::CameDead { channel, .. } | EventKind::KeptExpiration { channel } => {
                self.latest.contains(&channel)
            }

            // Such a settle also covers the channel's earlier deliveries, which can be from other queues.
            EventKind::Settle {
                settle: Settle::Ack { multiple: true } | Settle::Nack { multiple: true, .. }, ..
            } => false,
            EventKind::Settle { channel, tag, .. } | EventKind::SettleCommitted { channel, tag } => {
                self.deliveries.contains(&(channel, tag))
            }

            EventKind::Observed { ref observation, .. } => {
                let group = match *observation {
                    Observation::Delivered { group, .. } => Some(group),
                    _ => group_of_effect(observation),
                };
                let queue = group.and_then(|group| self.ledger.queue_of_group(group));
                queue.is_some_and(|queue| self.queues.contains(&queue))
            }
            _ => false,
        }
    }
}
