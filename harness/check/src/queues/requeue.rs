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

use ferret_history::{Change, ChannelId, Delivery, EventKind, QueueId, Settle};
use warren_platform::{GroupId, NodeId, Observation};

use crate::{
    evidence::{
        ledger::{Ledger, Position},
        verdict::{Judgement, Witness},
    },
    queues::prefetch::take,
};

const UNIT: &str = "assignments";

pub(crate) fn requeue_order(ledger: &Ledger<'_>) -> Judgement {
    let (inside, witness) = replay(ledger);
    if let Some(witness) = witness {
        return Judgement::violated(inside, UNIT, witness);
    }
    let (outside, witness) = single_takers(ledger);
    Judgement::unless(inside + outside, UNIT, witness)
}

/// One node's view of one queue, built from its events since its last restart or snapshot.
#[derive(Default)]
struct Replay {
    /// The requeued messages that have not been assigned again, with the position of each requeue.
    ready: BTreeMap<u64, Position>,
    /// The first assignments whose message number exceeded all earlier ones, in ascending order.
    risen: Vec<(u64, Position)>,
    /// The messages that were assigned after a requeue.
    others: BTreeSet<u64>,
}

fn replay(ledger: &Ledger<'_>) -> (u64, Option<Witness>) {
    let mut replays: BTreeMap<(NodeId, GroupId), Replay> = BTreeMap::new();
    let groups = ledger.groups.keys().copied();
    let by_priority: BTreeSet<GroupId> = groups.filter(|group| ledger.rules_of(*group).priorities > 0).collect();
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
                    let sentence = if overtaken_by == at {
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
                    return (checked, Some(Witness { sentence, events }));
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
    (checked, None)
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
            self.others.insert(message);
            return None;
        }
        match self.risen.last() {
            Some(&(highest, _)) if message <= highest => {
                let known = self.risen.binary_search_by_key(&message, |(number, _)| *number);
                match known {
                    Err(above) if !self.others.contains(&message) => {
                        let (_, overtaken_by) = self.risen[above];
                        Some((message, overtaken_by, overtaken_by))
                    }
                    _ => None,
                }
            }
            _ => {
                self.risen.push((message, at));
                None
            }
        }
    }
}

/// The state of the only channel that has consumed from a queue.
struct Taker {
    channel: ChannelId,
    /// Maps each unsettled delivery tag to its index in [`Ledger::attempts`].
    held: BTreeMap<u64, u32>,
    /// The attempt indices of all unsettled deliveries.
    holding: BTreeSet<u32>,
    /// The messages that were requeued and not yet redelivered. Maps the attempt index to the position and the sequence
    /// number of the requeue.
    waiting: BTreeMap<u32, (Position, u64)>,
    given_back: u64,
    get: Option<Position>,
}

fn single_takers(ledger: &Ledger<'_>) -> (u64, Option<Witness>) {
    // `None` disables the check for a queue, for example after a second channel has consumed from it.
    let mut takers: BTreeMap<QueueId, Option<Taker>> = BTreeMap::new();
    let mut next = 0;
    let mut checked = 0;
    for (at, event) in ledger.history.events.iter().enumerate() {
        match event.kind {
            EventKind::Subscribe { channel, queue, .. } => {
                enter(ledger, &mut takers, channel, queue);
            }
            EventKind::Get { channel, queue, .. } => {
                if let Some(taker) = enter(ledger, &mut takers, channel, queue) {
                    taker.get = Some(at);
                }
            }
            EventKind::Deliver { channel, queue, delivery }
            | EventKind::GetReply { channel, queue, delivery: Some(delivery) } => {
                let attempt = ledger.sightings[next].attempt;
                next += 1;
                let Some(taker) = enter(ledger, &mut takers, channel, queue) else { continue };
                let got = matches!(event.kind, EventKind::GetReply { .. }).then(|| taker.get.take()).flatten();
                let Some(attempt) = attempt else { continue };
                if taker.holding.contains(&attempt) {
                    takers.insert(queue, None);
                    continue;
                }
                checked += u64::from(!taker.waiting.is_empty());
                if let Some(witness) = taker.receive(ledger, attempt, delivery, got, at) {
                    return (checked, Some(witness));
                }
            }
            // A purge or delete may remove the requeued messages, so stop checking this queue.
            EventKind::ChangeAsked { change: Change::DeleteQueue { queue, .. } | Change::Purge { queue }, .. } => {
                takers.insert(queue, None);
            }
            EventKind::Settle { channel, tag, settle } => {
                for taker in takers.values_mut().flatten().filter(|taker| taker.channel == channel) {
                    taker.settle(tag, settle, at);
                }
            }
            EventKind::ChannelLost { channel, .. } => {
                takers
                    .values_mut()
                    .filter(|t| t.as_ref().is_some_and(|t| t.channel == channel))
                    .for_each(|t| *t = None);
            }
            // A node that installs a snapshot learns its assignments from the snapshot, so it may deliver them in a
            // different order.
            EventKind::Observed { observation: Observation::SnapshotInstalled { .. }, .. } => {
                takers.values_mut().flatten().for_each(|taker| taker.waiting.clear());
            }
            _ => {}
        }
    }
    (checked, None)
}

fn enter<'t>(
    ledger: &Ledger<'_>,
    takers: &'t mut BTreeMap<QueueId, Option<Taker>>,
    channel: ChannelId,
    queue: QueueId,
) -> Option<&'t mut Taker> {
    if ledger.has_own_order(queue) {
        return None;
    }
    let slot = takers.entry(queue).or_insert_with(|| {
        let (held, waiting) = (BTreeMap::new(), BTreeMap::new());
        Some(Taker { channel, held, holding: BTreeSet::new(), waiting, given_back: 0, get: None })
    });
    if slot.as_ref().is_some_and(|taker| taker.channel != channel) {
        *slot = None;
    }
    slot.as_mut()
}

impl Taker {
    fn settle(&mut self, tag: u64, settle: Settle, at: Position) {
        let back = matches!(settle, Settle::Reject { requeue: true } | Settle::Nack { requeue: true, .. });
        for attempt in take(&mut self.held, tag, settle) {
            self.holding.remove(&attempt);
            if back {
                self.given_back += 1;
                self.waiting.insert(attempt, (at, self.given_back));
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
        got: Option<Position>,
        at: Position,
    ) -> Option<Witness> {
        self.held.insert(delivery.tag, attempt);
        self.holding.insert(attempt);
        let here = &ledger.attempts[attempt as usize];
        let back = self.waiting.remove(&attempt);
        let overtaken = match back {
            // This message was requeued. It must not overtake an older message that was requeued before it.
            Some((_, place)) => self.waiting.first_key_value().filter(|(other, (_, before))| {
                **other < attempt && *before < place && ledger.attempts[**other as usize].channel == here.channel
            }),
            // A get sent after a requeue must not return a never-delivered message ahead of the requeued one.
            None if delivery.redelivered => None,
            None => self.waiting.iter().next().filter(|(_, (since, _))| got.is_some_and(|sent| *since < sent)),
        };
        let (&other, &(since, _)) = overtaken?;
        let other = &ledger.attempts[other as usize];
        let sentence = format!(
            "{} requeued {} at {}, and no other channel consumes from {}; but it received {} first, at {}",
            ledger.client(self.channel),
            ledger.message(other.id),
            ledger.clock(since),
            ledger.queue(here.queue),
            ledger.message(here.id),
            ledger.clock(at)
        );
        Some(Witness { sentence, events: vec![other.published, here.published, since, at] })
    }
}
