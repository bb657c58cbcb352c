//! Part of `liveness`: after the bound, a queue serves every connected consumer that has credit.
//!
//! When a queue declares a node lost, it detaches that node's consumers without notifying the clients. When the node
//! returns, it must reattach each consumer as soon as the client holds fewer messages than its prefetch. The time limit
//! is the same as for a new consumer. A client cannot distinguish a detached consumer from an empty queue.
//!
//! A run whose queues are idle ends before the bound after the heal. So the consumers of a node that was declared lost
//! are also checked at the end of the load, if the last fault ended a bound earlier.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, EventKind, QueueId};
use warren_platform::{GroupId, NodeId, Observation};

use super::ATTACH_BOUND_DIVISOR;
use crate::{
    analysis::{
        ledger::{Ledger, Position},
        pairing::{self, BrokerChannel},
        verdict::{Tally, Witness},
    },
    queues::prefetch::take_settled,
};

/// The client's view of a consumer.
struct Subscriber {
    since: Position,
    /// The prefetch limit, or `u64::MAX` if unlimited.
    prefetch: u64,
    /// The position since which the consumer has had credit. `None` if its prefetch is full.
    credit_since: Option<Position>,
}

/// Checks that each consumer that has had credit for `timeout` is attached to its queue at `deadline` (both in virtual
/// nanoseconds). Returns the number checked and the first violation.
pub(crate) fn check_consumers_attached(ledger: &Ledger<'_>, deadline: u64, timeout: u64) -> Tally {
    check_selected(ledger, deadline, timeout, |_, _, _| true)
}

/// Checks that the consumers whose deliveries were revoked are attached again when the load ends at `healed`. `bound`
/// is in virtual nanoseconds.
pub(super) fn check_revoked_consumers(ledger: &Ledger<'_>, healed: Position, bound: u64) -> Tally {
    let end = ledger.time(healed).0;
    if ledger.fault_intervals().any_fault(end.saturating_sub(bound), end) || ledger.in_pruned_prefix(healed) {
        return Tally::NOTHING_CHECKED;
    }
    // A node does not read the acks of a blocked connection, so it may not know of the credit.
    let mut blocked = BTreeSet::new();
    for (_, event) in ledger.external_events() {
        if let EventKind::Blocked { channel } = event.kind {
            blocked.insert(channel);
        }
    }
    let mut revoked: BTreeMap<(GroupId, NodeId, u64), Position> = BTreeMap::new();
    for (at, _, observation) in ledger.observations().take_while(|(at, ..)| *at < healed) {
        if let Observation::Revoked { group, owner, channel } = *observation {
            revoked.insert((group, owner, channel), at);
        }
    }
    if revoked.is_empty() {
        return Tally::NOTHING_CHECKED;
    }
    check_selected(ledger, end, bound / ATTACH_BOUND_DIVISOR, |channel, group, on_broker| {
        let revoked_at = revoked.get(&(group, on_broker.node, on_broker.number));
        revoked_at.is_some_and(|at| *at > on_broker.opened) && !blocked.contains(&channel)
    })
}

fn check_selected(
    ledger: &Ledger<'_>,
    deadline: u64,
    timeout: u64,
    is_selected: impl Fn(ChannelId, GroupId, &BrokerChannel) -> bool,
) -> Tally {
    let until = ledger.history.events.partition_point(|event| event.at.0 <= deadline);
    let pairs = pairing::broker_channels(ledger);
    let mut checked = 0;
    for ((channel, queue), subscriber) in subscribers(ledger, until) {
        let Some(broker_channel) = pairs.get(&channel) else { continue };
        let lives = ledger.channels.get(&channel).is_some_and(|channel| channel.lost.is_none_or(|lost| lost >= until));
        let waited_enough =
            subscriber.credit_since.is_some_and(|free| ledger.time(free).0.saturating_add(timeout) <= deadline);
        if !lives || !waited_enough {
            continue;
        }
        let name = ledger.queue(queue);
        // If the queue was deleted and redeclared, use its current incarnation.
        let mut lives = ledger.groups.iter().rev().filter(|(group, of)| **of == name && !ledger.is_deleted(**group));
        let Some((&group, _)) = lives.next() else { continue };
        if !is_selected(channel, group, broker_channel) {
            continue;
        }
        let Some(served) = attachment_state(ledger, group, broker_channel, until) else { continue };
        if let Err(Some(dropped)) = served
            && ledger.time(dropped).0.saturating_add(timeout) > deadline
        {
            continue;
        }
        checked += 1;
        if let Err(dropped) = served {
            let explanation = format!(
                "{} consumed from {name} through {} since {} and had credit left, but {name} did not serve it any \
                 more at {}",
                ledger.client(channel),
                broker_channel.node,
                ledger.clock(subscriber.since),
                ledger.clock(until.saturating_sub(1))
            );
            let effects = ledger.applied_log().queues[&group].effects.iter().map(|effect| effect.at);
            let latest = effects.take_while(|at| *at < until).last();
            let events = [subscriber.since].into_iter().chain(latest).chain(dropped).collect();
            return Tally::violated(checked, Witness::new(explanation, events));
        }
    }
    Tally::holds(checked)
}

fn subscribers(ledger: &Ledger<'_>, until: Position) -> BTreeMap<(ChannelId, QueueId), Subscriber> {
    let mut subscribers: BTreeMap<(ChannelId, QueueId), Subscriber> = BTreeMap::new();
    // The queue of each unsettled delivery, by tag. Messages from `basic.get` use no credit, but counting them only
    // makes the check more lenient.
    let mut held: BTreeMap<ChannelId, BTreeMap<u64, QueueId>> = BTreeMap::new();
    // The prefetch limit shared by all consumers of each channel.
    let mut shared: BTreeMap<ChannelId, u64> = BTreeMap::new();
    for (at, event) in ledger.history.events[..until].iter().enumerate() {
        let touched = match event.kind {
            EventKind::SharedPrefetch { channel, prefetch } => {
                shared.insert(channel, if prefetch == 0 { u64::MAX } else { prefetch.into() });
                continue;
            }
            EventKind::Subscribe { channel, queue, prefetch, no_ack } => {
                let prefetch = if no_ack || prefetch == 0 { u64::MAX } else { prefetch.into() };
                subscribers.insert((channel, queue), Subscriber { since: at, prefetch, credit_since: Some(at) });
                continue;
            }
            EventKind::Deliver { channel, queue, delivery }
            | EventKind::GetReply { channel, queue, delivery: Some(delivery) } => {
                held.entry(channel).or_default().insert(delivery.tag, queue);
                channel
            }
            EventKind::Settle { channel, tag, settle } => {
                if let Some(tags) = held.get_mut(&channel) {
                    take_settled(tags, tag, settle);
                }
                channel
            }
            _ => continue,
        };
        let Some(tags) = held.get(&touched) else { continue };
        let of_channel = subscribers.range_mut((touched, QueueId(0))..=(touched, QueueId(u32::MAX)));
        let shared_limit = shared.get(&touched).copied().unwrap_or(u64::MAX);
        let is_limited = |subscriber: &Subscriber| subscriber.prefetch.min(shared_limit) < u64::MAX;
        for ((_, queue), subscriber) in of_channel.filter(|(_, subscriber)| is_limited(subscriber)) {
            let count = tags.values().filter(|of| *of == queue).count() as u64;
            let has_credit = count < subscriber.prefetch && (tags.len() as u64) < shared_limit;
            subscriber.credit_since = has_credit.then(|| subscriber.credit_since.unwrap_or(at));
        }
    }
    subscribers
}

/// Returns `Ok` if the queue serves a consumer of the channel at `until`. Otherwise returns `Err` with the position at
/// which it stopped serving, if it ever started. Returns `None` if the log is incomplete.
fn attachment_state(
    ledger: &Ledger<'_>,
    group: GroupId,
    broker_channel: &BrokerChannel,
    until: Position,
) -> Option<Result<(), Option<Position>>> {
    let log = ledger.applied_log().queues.get(&group).filter(|log| log.from_start && log.incomplete.is_none())?;
    let of = |owner: NodeId, channel: u64| (owner, channel) == (broker_channel.node, broker_channel.number);
    let mut served = Err(None);
    // Skip events from before the channel opened, because a node reuses channel numbers after a restart.
    for effect in
        log.effects.iter().skip_while(|effect| effect.at < broker_channel.opened).take_while(|effect| effect.at < until)
    {
        match *effect.observation {
            Observation::ConsumerAttached { owner, channel, .. } if of(owner, channel) => served = Ok(()),
            Observation::ConsumerDetached { owner, channel, .. } if of(owner, channel) => served = Err(Some(effect.at)),
            Observation::ConsumerLimited { owner, channel, prefetch, .. } if of(owner, channel) => {
                served = if prefetch == Some(0) { Err(Some(effect.at)) } else { Ok(()) };
            }
            _ => {}
        }
    }
    Some(served)
}
