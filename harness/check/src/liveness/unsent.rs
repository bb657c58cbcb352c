//! Part of `liveness`: a message that a queue assigns to a consumer reaches the client.
//!
//! The queue picks a consumer, the consumer's node sends the message, and the client receives it. Each step follows log
//! order, so a message that a later one has overtaken is stuck. The last message must be sent within the bound.
//!
//! These cases are exempt:
//! - messages that the channel declined, or that the queue revoked when it declared the node lost;
//! - assignments to a consumer that is older than the channel, or made just after a restart. Both may belong to a
//!   channel with the same number in the node's previous incarnation;
//! - the order on a node that installed a snapshot, because it then learns of its assignments in a different order;
//! - overtaking by an older message on a channel with a shared prefetch, because the queue may never learn that the
//!   channel declined a message;
//! - assignments to a lagging node from a queue that is deleted before the bound.

use std::collections::{BTreeMap, BTreeSet};

use ferret_history::{ChannelId, EventKind};
use warren_platform::{GroupId, NodeId, Observation};

use crate::{
    evidence::{
        ledger::{Ledger, Position},
        pairing,
        pairing::{Given, Paired},
        tape::Fact,
        verdict::{Witness, seconds},
    },
    queues::settles::{End, ends},
};

/// How long a restarted node may take to replay its log, in virtual nanoseconds.
const REPLAY_MAX: u64 = 5_000_000_000;

/// An assignment of a message to a consumer.
struct Gift {
    at: Position,
    consumer: u64,
    /// When the consumer was attached.
    attached: Position,
    given: Given,
}

/// Returns the number of assignments to consumers on known channels, and a witness for the first that did not reach its
/// client. `timeout` is in virtual nanoseconds.
pub(crate) fn unsent(ledger: &Ledger<'_>, patience: u64) -> (u64, Option<Witness>) {
    let (gifts, ends, comebacks) = (gifts(ledger), ends(ledger), comebacks(ledger));
    let snapshots: BTreeMap<(NodeId, GroupId), Position> = ledger
        .observations()
        .filter_map(|(at, node, observation)| match *observation {
            Observation::SnapshotInstalled { group, .. } => Some(((node, group), at)),
            _ => None,
        })
        .collect();
    let mut received: BTreeMap<ChannelId, BTreeSet<u64>> = BTreeMap::new();
    for sighting in &ledger.sightings {
        received.entry(sighting.channel).or_default().insert(sighting.delivery.tag);
    }
    let sharing: BTreeSet<ChannelId> = (ledger.outside_events())
        .filter_map(|(_, event)| match event.kind {
            EventKind::SharedPrefetch { channel, .. } => Some(channel),
            _ => None,
        })
        .collect();
    let mut checked = 0;
    for (&channel, paired) in pairing::pair(ledger).iter() {
        let until = end_of(ledger, channel, paired);
        let mine = gifts.get(&(paired.node, paired.number)).map_or(&[][..], Vec::as_slice);
        let from = mine.partition_point(|gift| gift.at < paired.opened);
        let to = mine.partition_point(|gift| gift.at < until);
        let mine = &mine[from..to.max(from)];
        checked += mine.len() as u64;
        let ordered = |gift: &Gift, later: &Gift| {
            snapshots.get(&(paired.node, gift.given.group)).is_none_or(|at| *at < paired.opened)
                && !(sharing.contains(&channel) && later.given.message < gift.given.message)
        };
        let witness = never_sent(ledger, channel, paired, mine, (&ends, &comebacks), (until, patience), ordered)
            .or_else(|| never_arrived(ledger, channel, paired, received.get(&channel)?));
        if witness.is_some() {
            return (checked, witness);
        }
    }
    (checked, None)
}

/// Returns the assignments for each node and channel number, in time order.
fn gifts(ledger: &Ledger<'_>) -> BTreeMap<(NodeId, u64), Vec<Gift>> {
    let mut gifts: BTreeMap<(NodeId, u64), Vec<Gift>> = BTreeMap::new();
    for (&group, tape) in ledger.tape().queues.iter().filter(|(_, tape)| tape.whole && tape.broken.is_none()) {
        let mut attached: BTreeMap<(NodeId, u64, u64), Position> = BTreeMap::new();
        for fact in &tape.facts {
            match *fact.what {
                Observation::ConsumerAttached { owner, channel, consumer, .. } => {
                    attached.insert((owner, channel, consumer), fact.at);
                }
                Observation::Assigned { message, owner, channel, consumer: Some(consumer), count, .. } => {
                    let attached = attached.get(&(owner, channel, consumer)).copied().unwrap_or(fact.at);
                    let given = Given { group, message, count };
                    gifts.entry((owner, channel)).or_default().push(Gift { at: fact.at, consumer, attached, given });
                }
                // The channel declined the message because its shared prefetch was full, so no delivery is expected.
                Observation::Unseen { message, owner, channel, .. } => {
                    let gifts = gifts.entry((owner, channel)).or_default();
                    let is_it = |gift: &Gift| (gift.given.group, gift.given.message) == (group, message);
                    gifts.iter().rposition(is_it).map(|index| gifts.remove(index));
                }
                _ => {}
            }
        }
    }
    gifts.values_mut().for_each(|gifts| gifts.sort_by_key(|gift| gift.at));
    gifts
}

/// Returns the position at which the client lost the channel or the node exited, whichever is first. A restarted node
/// reuses channel numbers.
fn end_of(ledger: &Ledger<'_>, channel: ChannelId, paired: &Paired) -> Position {
    let lost = ledger.channels.get(&channel).and_then(|channel| channel.lost);
    let crash = ledger.crashes.iter().find(|crash| crash.node == paired.node && crash.at > paired.opened);
    let end = ledger.history.events.len();
    lost.unwrap_or(end).min(crash.map_or(end, |crash| crash.at))
}

fn never_sent(
    ledger: &Ledger<'_>,
    channel: ChannelId,
    paired: &Paired,
    gifts: &[Gift],
    (ends, comebacks): (&BTreeMap<Given, Option<End>>, &Comebacks),
    (until, patience): (Position, u64),
    ordered: impl Fn(&Gift, &Gift) -> bool,
) -> Option<Witness> {
    let sent: BTreeSet<Given> = paired.sent.values().copied().collect();
    // For each consumer, the next later assignment that was sent.
    let mut served: BTreeMap<(GroupId, u64), &Gift> = BTreeMap::new();
    for gift in gifts.iter().rev().filter(|gift| gift.attached >= paired.opened) {
        let (given, key) = (gift.given, (gift.given.group, gift.consumer));
        if sent.contains(&given) {
            served.insert(key, gift);
            continue;
        }
        let end = ends.get(&given).copied().flatten();
        let replays = |back: &u64| ledger.time(gift.at).0.checked_sub(*back).is_some_and(|since| since < REPLAY_MAX);
        if end.is_some_and(|end| end.revoked) || comebacks.get(&paired.node).into_iter().flatten().any(replays) {
            continue;
        }
        let name = || {
            let (message, group, node) = (given.message, ledger.group(given.group), paired.node);
            format!("message {message} of {group} was given to {} at {}", ledger.client(channel), ledger.clock(gift.at))
                + &format!(", but {node} never sent it")
        };
        if let Some(later) = served.get(&key).filter(|later| ordered(gift, later)) {
            let sentence = format!(
                "{}, although it sent message {}, given to the same consumer later",
                name(),
                later.given.message
            );
            return Some(Witness { sentence, events: vec![gift.at, later.at] });
        }
        let due = ledger.calm().due(ledger.time(gift.at).0, patience);
        let until = ledger.history.events.get(until).map_or(ledger.end(), |event| event.at);
        let held = end.is_none_or(|end| ledger.time(end.at).0 > due);
        let deleted = || {
            let ended = |fact: &&Fact<'_>| matches!(fact.what, Observation::QueueEnded { .. });
            let ended = ledger.tape().queues[&given.group].facts.iter().rfind(ended);
            ended.is_some_and(|fact| ledger.time(fact.at).0 <= due)
        };
        if until.0 > due && held && !deleted() {
            let sentence = format!("{}, and the channel stayed open for more than {}", name(), seconds(patience));
            return Some(Witness { sentence, events: vec![gift.at] });
        }
    }
    None
}

/// The restart times of each node, in virtual nanoseconds.
type Comebacks = BTreeMap<NodeId, Vec<u64>>;

fn comebacks(ledger: &Ledger<'_>) -> Comebacks {
    let mut down: BTreeSet<NodeId> = BTreeSet::new();
    let mut comebacks = Comebacks::new();
    for (_, event) in ledger.outside_events() {
        match event.kind {
            EventKind::NodeDown { node, .. } => drop(down.insert(node)),
            EventKind::NodeUp { node } if down.remove(&node) => comebacks.entry(node).or_default().push(event.at.0),
            _ => {}
        }
    }
    comebacks
}

/// Finds a delivery that was sent but never received, although a later delivery on the channel was. TCP preserves
/// order, so this must not happen.
fn never_arrived(
    ledger: &Ledger<'_>,
    channel: ChannelId,
    paired: &Paired,
    received: &BTreeSet<u64>,
) -> Option<Witness> {
    let last = received.last()?;
    let (tag, given) = paired.sent.range(..last).find(|(tag, _)| !received.contains(tag))?;
    let arrived = ledger.sightings.iter().find(|seen| seen.channel == channel && seen.delivery.tag == *last)?;
    let sentence = format!(
        "{} sent message {} of {} to {} with tag {tag}; it never arrived, although tag {last}, sent after it, did at {}",
        paired.node,
        given.message,
        ledger.group(given.group),
        ledger.client(channel),
        ledger.clock(arrived.received)
    );
    Some(Witness { sentence, events: vec![arrived.received] })
}
