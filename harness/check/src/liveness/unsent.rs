//! Part of `liveness`: what a queue gives to a consumer reaches its client.
//!
//! A queue chooses the consumer, that consumer's node sends the message, and the client receives it: in this order, and
//! each in the order of the queue's log. So a message that a later one has overtaken on the way is stuck there, at any
//! time. The last one must have been sent within the bound.
//!
//! Left out: what its channel had no room for; what the queue took back when it gave the node up; what was given to a
//! consumer that was there before the channel, or right after the node had come back, for both may be of a channel of
//! its life before, with the same number; and channels whose node got a snapshot in place of the log: it then learns
//! what its consumers hold in another order. A channel with a prefetch over all its consumers gives back what it has
//! no room for, which its queue may never hear of; an older message may be sent meanwhile. And a queue that is deleted
//! before the bound takes with it what it had given to a node that was behind.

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

/// How long a node may take to apply again what its log holds, in virtual nanoseconds.
const REPLAY_MAX: u64 = 5_000_000_000;

/// What a queue gave to a consumer.
struct Gift {
    at: Position,
    consumer: u64,
    /// When the consumer was attached.
    attached: Position,
    given: Given,
}

/// How many messages were given to consumers whose channels are known, and the first that did not reach its client.
/// `patience` is how long it may take, in virtual nanoseconds.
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

/// What each channel of a node was given, in order of time.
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
                // The node has said that its client had no room for it.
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

/// When the channel was gone: its client lost it, or its node's process ended. The node's next life has other channels
/// of the same numbers.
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
    // Consumers that were sent something later.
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
            let sentence = format!("{}, and the channel lived on for more than {}", name(), seconds(patience));
            return Some(Witness { sentence, events: vec![gift.at] });
        }
    }
    None
}

/// When each node was started again after it had gone down, in virtual nanoseconds.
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

/// A stream keeps its order: what was sent before something that arrived has arrived.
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
