//! `requeue-order`: a requeued message returns to its original position, ahead of all later messages.
//!
//! The broker-side check is exact. It replays each node's assignments, and no message may be assigned while one with a
//! lower number is ready. Numbers follow log order, so a lower number that is first assigned later was also ready. The
//! replay resets when the node restarts or installs a snapshot.
//!
//! The client-side check applies while only one channel consumes from a queue. Messages that this channel requeues must
//! return to it in order. The check stops if the channel receives a message that it still holds. The queue has then
//! revoked the channel's messages, and may ignore its later requeues.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{Change, ChannelId, Delivery, EventKind, QueueId, Settle};
use warren_platform::{GroupId, NodeId, Observation};

use crate::{
    analysis::{
        ledger::{Ledger, Position},
        verdict::{Judgement, Tally, Witness},
    },
    queues::prefetch::take_settled,
};

pub(crate) fn requeue_order(ledger: &Ledger<'_>) -> Judgement {
    let in_broker = replay(ledger);
    if let Some(witness) = in_broker.violation {
        return Judgement::violated(in_broker.checked, witness);
    }
    let at_clients = check_sole_consumers(ledger);
    Judgement::from_witness(in_broker.checked + at_clients.checked, at_clients.violation)
}

/// One node's view of one queue, built from its events since its last restart or snapshot.
#[derive(Default)]
struct Replay {
    /// The requeued messages that have not been assigned again, with the position of each requeue.
    ready: BTreeMap<u64, Position>,
    /// The first assignments whose message number exceeded all earlier ones, in ascending order.
    first_assignments: Vec<(u64, Position)>,
    /// The messages that were assigned after a requeue.
    reassigned: BTreeSet<u64>,
}

fn replay(ledger: &Ledger<'_>) -> Tally {
    let mut replays: BTreeMap<(NodeId, GroupId), Replay> = BTreeMap::new();
    let groups = ledger.groups.keys().copied();
    let by_priority: BTreeSet<GroupId> = groups
        .filter(|group| ledger.queue_of_group(*group).is_some_and(|queue| ledger.is_ordered_by_priority(queue)))
        .collect();
    let mut checked = 0;
    for (at, event) in ledger.history.events.iter().enumerate() {
        let (node, observation) = match &event.kind {
            EventKind::Observed { node, observation } => (*node, observation),
            EventKind::NodeUp { node } | EventKind::NodeDown { node, .. } => {
                replays.retain(|(of, _), _| of != node);
                continue;
            }
            _ => continue,
        };
        match *observation {
            Observation::Assigned { group, .. } if by_priority.contains(&group) => {}
            Observation::Assigned { group, message, .. } => {
                checked += 1;
                let replay = replays.entry((node, group)).or_default();
                if let Some((lower, since, overtaken_by)) = replay.assign(message, at) {
                    let mut events = vec![since, overtaken_by, at];
                    events.dedup();
                    let explanation = if overtaken_by == at {
                        format!(
                            "message {lower} of {} was requeued at {} and still ready when message {message} was \
                             assigned at {} (seen by {node})",
                            ledger.group(group),
                            ledger.clock(since),
                            ledger.clock(at)
                        )
                    } else {
                        format!(
                            "a message of {} with a higher number than {message} was assigned at {}, but {message} \
                             only at {} (seen by {node})",
                            ledger.group(group),
                            ledger.clock(overtaken_by),
                            ledger.clock(at)
                        )
                    };
                    return Tally::violated(checked, Witness::new(explanation, events));
                }
            }
            Observation::Requeued { group, message } => {
                replays.entry((node, group)).or_default().ready.insert(message, at);
            }
            Observation::Settled { group, message } | Observation::GivenUp { group, message, .. } => {
                replays.entry((node, group)).or_default().ready.remove(&message);
            }
            Observation::SnapshotInstalled { group, .. }
            | Observation::GroupOpened { group, .. }
            | Observation::GroupClosed { group } => {
                replays.remove(&(node, group));
            }
            Observation::Recovered(ref state) => {
                replays.remove(&(node, state.group));
            }
            Observation::Started { .. } => replays.retain(|(of, _), _| *of != node),
            _ => {}
        }
    }
    Tally::holds(checked)
}

impl Replay {
    /// Records an assignment. If the order is violated, returns the overtaken message, the position since which it was
    /// ready, and the position of the overtaking assignment.
    fn assign(&mut self, message: u64, at: Position) -> Option<(u64, Position, Position)> {
        let requeued = self.ready.remove(&message).is_some();
        if let Some((&lower, &since)) = self.ready.first_key_value().filter(|(lower, _)| **lower < message) {
            return Some((lower, since, at));
        }
        if requeued {
            self.reassigned.insert(message);
            return None;
        }
        match self.first_assignments.last() {
            Some(&(highest, _)) if message <= highest => {
                let known = self.first_assignments.binary_search_by_key(&message, |(number, _)| *number);
                match known {
                    Err(above) if !self.reassigned.contains(&message) => {
                        let (_, overtaken_by) = self.first_assignments[above];
                        Some((message, overtaken_by, overtaken_by))
                    }
                    _ => None,
                }
            }
            _ => {
                self.first_assignments.push((message, at));
                None
            }
        }
    }
}

/// The state of the only channel that has consumed from a queue.
struct SoleConsumer {
    channel: ChannelId,
    /// Maps each unsettled delivery tag to its index in [`Ledger::attempts`].
    held: BTreeMap<u64, u32>,
    /// The attempt indices of all unsettled deliveries.
    holding: BTreeSet<u32>,
    /// The messages that were requeued and not yet redelivered. Maps the attempt index to the position and the sequence
    /// number of the requeue.
    waiting: BTreeMap<u32, (Position, u64)>,
    requeue_count: u64,
    get: Option<Position>,
}

fn check_sole_consumers(ledger: &Ledger<'_>) -> Tally {
    // `None` disables the check for a queue, for example after a second channel has consumed from it.
    let mut consumers: BTreeMap<QueueId, Option<SoleConsumer>> = BTreeMap::new();
    let mut next = 0;
    let mut checked = 0;
    for (at, event) in ledger.history.events.iter().enumerate() {
        match event.kind {
            EventKind::Subscribe { channel, queue, .. } => {
                sole_consumer(ledger, &mut consumers, channel, queue);
            }
            EventKind::Get { channel, queue, .. } => {
                if let Some(consumer) = sole_consumer(ledger, &mut consumers, channel, queue) {
                    consumer.get = Some(at);
                }
            }
            EventKind::Deliver { channel, queue, delivery }
            | EventKind::GetReply { channel, queue, delivery: Some(delivery) } => {
                let attempt = ledger.receipts[next].attempt;
                next += 1;
                let Some(consumer) = sole_consumer(ledger, &mut consumers, channel, queue) else { continue };
                let get_sent = matches!(event.kind, EventKind::GetReply { .. }).then(|| consumer.get.take()).flatten();
                let Some(attempt) = attempt else { continue };
                if consumer.holding.contains(&attempt) {
                    consumers.insert(queue, None);
                    continue;
                }
                checked += u64::from(!consumer.waiting.is_empty());
                if let Some(witness) = consumer.receive(ledger, attempt, delivery, get_sent, at) {
                    return Tally::violated(checked, witness);
                }
            }
            // A purge or delete may remove the requeued messages, so stop checking this queue.
            EventKind::ChangeAsked { change: Change::DeleteQueue { queue, .. } | Change::Purge { queue }, .. } => {
                consumers.insert(queue, None);
            }
            EventKind::Settle { channel, tag, settle } => {
                for consumer in consumers.values_mut().flatten().filter(|consumer| consumer.channel == channel) {
                    consumer.settle(ledger, tag, settle, at);
                }
            }
            EventKind::ChannelLost { channel, .. } => {
                consumers
                    .values_mut()
                    .filter(|t| t.as_ref().is_some_and(|t| t.channel == channel))
                    .for_each(|t| *t = None);
            }
            // A node that installs a snapshot learns its assignments from the snapshot, so it may deliver them in a
            // different order.
            EventKind::Observed { observation: Observation::SnapshotInstalled { .. }, .. } => {
                consumers.values_mut().flatten().for_each(|consumer| consumer.waiting.clear());
            }
            _ => {}
        }
    }
    Tally::holds(checked)
}

fn sole_consumer<'t>(
    ledger: &Ledger<'_>,
    consumers: &'t mut BTreeMap<QueueId, Option<SoleConsumer>>,
    channel: ChannelId,
    queue: QueueId,
) -> Option<&'t mut SoleConsumer> {
    if ledger.is_ordered_by_priority(queue) || ledger.memoize(queues_with_forwards).contains(&queue) {
        return None;
    }
    let slot = consumers.entry(queue).or_insert_with(|| {
        let held = BTreeMap::new();
        let waiting = BTreeMap::new();
        Some(SoleConsumer { channel, held, holding: BTreeSet::new(), waiting, requeue_count: 0, get: None })
    });
    if slot.as_ref().is_some_and(|consumer| consumer.channel != channel) {
        *slot = None;
    }
    slot.as_mut()
}

/// Returns the queues that delivered a dead letter or a delayed message. Such a message can be enqueued twice.
fn queues_with_forwards(ledger: &Ledger<'_>) -> BTreeSet<QueueId> {
    ledger.receipts.iter().filter(|receipt| !receipt.is_direct()).map(|receipt| receipt.queue).collect::<BTreeSet<_>>()
}

impl SoleConsumer {
    fn settle(&mut self, ledger: &Ledger<'_>, tag: u64, settle: Settle, at: Position) {
        let requeued = matches!(settle, Settle::Reject { requeue: true } | Settle::Nack { requeue: true, .. });
        for attempt in take_settled(&mut self.held, tag, settle) {
            self.holding.remove(&attempt);
            if requeued && !ledger.may_drop(&ledger.attempts[attempt as usize]) {
                self.requeue_count += 1;
                self.waiting.insert(attempt, (at, self.requeue_count));
            }
        }
    }

    /// Records a delivery, and returns a witness if it overtook a requeued message. Attempts are numbered in publish
    /// order, so within one publishing channel the lower number must arrive first.
    fn receive(
        &mut self,
        ledger: &Ledger<'_>,
        attempt: u32,
        delivery: Delivery,
        get_sent: Option<Position>,
        at: Position,
    ) -> Option<Witness> {
        self.held.insert(delivery.tag, attempt);
        self.holding.insert(attempt);
        let here = &ledger.attempts[attempt as usize];
        let requeued = self.waiting.remove(&attempt);
        let overtaken = match requeued {
            // This message was requeued. It must not overtake an older message that was requeued before it.
            Some((_, place)) => self.waiting.first_key_value().filter(|(other, (_, before))| {
                **other < attempt && *before < place && ledger.attempts[**other as usize].channel == here.channel
            }),
            // A get sent after a requeue must not return a never-delivered message ahead of the requeued one.
            None if delivery.redelivered => None,
            None => self.waiting.iter().next().filter(|(_, (since, _))| get_sent.is_some_and(|sent| *since < sent)),
        };
        let (&other, &(since, _)) = overtaken?;
        let other = &ledger.attempts[other as usize];
        let explanation = format!(
            "{} requeued {} at {}, and no other channel consumes from {}; but it received {} first, at {}",
            ledger.client(self.channel),
            ledger.message(other.id),
            ledger.clock(since),
            ledger.queue(here.queue),
            ledger.message(here.id),
            ledger.clock(at)
        );
        Some(Witness::new(explanation, vec![other.published, here.published, since, at]))
    }
}
