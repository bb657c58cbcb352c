//! Part of `liveness`: ready messages are assigned round-robin to consumers with credit. Also checks
//! `consumer-priority`.
//!
//! A queue assigns a message in the same log entry that makes the assignment possible, so the check needs no time
//! bound. After each entry, no message may be ready while a consumer has credit. No consumer may be served twice while
//! another of the same priority waits with credit. The final state is used to find messages still assigned to closed
//! channels.

use std::collections::{BTreeMap, BTreeSet};

use warren_platform::{GroupId, NodeId, Observation};

use crate::evidence::{
    ledger::{Ledger, Position},
    priorities::Priorities,
    tape::Fact,
    verdict::{Judgement, Witness},
};

/// Identifies a consumer by node, channel number and consumer number.
pub(crate) type Key = (NodeId, u64, u64);

/// The owner of an assigned message. `consumer` is `None` for a `basic.get`.
#[derive(Clone, Copy)]
pub(crate) struct Holder {
    pub(crate) node: NodeId,
    pub(crate) channel: u64,
    consumer: Option<u64>,
    pub(crate) since: Position,
}

struct Consumer {
    /// The consumer's priority, or `None` if it is unknown.
    priority: Option<i32>,
    prefetch: Option<u32>,
    held: u32,
    attached: Position,
    /// The turn since which the consumer has been waiting with credit. `None` if it has no credit.
    waits: Option<u64>,
    /// The turn in which the consumer was last assigned a message.
    served: Option<u64>,
}

/// A round-robin violation: one consumer was served twice while another waited with credit.
struct Unfair {
    favoured: Key,
    passed_over: Key,
    message: u64,
    at: Position,
}

/// A model of a queue's messages and consumers, rebuilt from its applied log.
#[derive(Default)]
struct Mirror {
    last: u64,
    ready: BTreeSet<u64>,
    held: BTreeMap<u64, Holder>,
    consumers: BTreeMap<Key, Consumer>,
    /// The consumers with credit, sorted by priority and then by the turn since which they have waited.
    hungry: BTreeSet<(Option<i32>, u64, Key)>,
    /// The number of assignments to consumers so far. Serves as a logical clock.
    turn: u64,
    unfair: Option<Unfair>,
}

/// The result of replaying the logs of all queues.
pub(crate) struct Mirrored {
    /// The number of log entries that were checked for starvation.
    pub(crate) checked: u64,
    pub(crate) starved: Option<Witness>,
    /// The messages that are still assigned at the end, with their owners.
    pub(crate) held: BTreeMap<(GroupId, u64), Holder>,
    /// The consumers that are still attached at the end, with the positions at which they were attached.
    pub(crate) attached: BTreeMap<(GroupId, Key), Position>,
}

pub(crate) fn mirror(ledger: &Ledger<'_>) -> Mirrored {
    let priorities = Priorities::new(ledger);
    let mut mirrored = Mirrored { checked: 0, starved: None, held: BTreeMap::new(), attached: BTreeMap::new() };
    for (&group, tape) in ledger.tape().queues.iter().filter(|(_, tape)| tape.whole) {
        let mut mirror = Mirror::default();
        // Round-robin does not apply to a queue with a single active consumer.
        let in_turn = !ledger.rules_of(group).single_active;
        for fact in &tape.facts {
            mirror.take(ledger, fact, &priorities);
            // The model does not know which consumer is active, so check a single-active queue only when all its
            // consumers have credit.
            if let Observation::Applied { .. } = fact.what
                && !ledger.among_gaps(fact.at)
                && (in_turn || mirror.hungry.len() == mirror.consumers.len())
            {
                mirrored.checked += 1;
                if mirrored.starved.is_none() {
                    mirrored.starved = mirror
                        .starved(ledger, group, fact.at)
                        .or_else(|| mirror.unfair(ledger, group).filter(|_| in_turn));
                }
            }
        }
        // A queue that was deleted before its first entry was applied has no `QueueEnded` effect. Only the metadata
        // shows the delete.
        if ledger.is_deleted(group) {
            continue;
        }
        let consumers = mirror.consumers.iter();
        mirrored.attached.extend(consumers.map(|(key, consumer)| ((group, *key), consumer.attached)));
        mirrored.held.extend(mirror.held.into_iter().map(|(message, holder)| ((group, message), holder)));
    }
    mirrored
}

pub(crate) fn consumer_priority(ledger: &Ledger<'_>) -> Judgement {
    const UNIT: &str = "messages handed to consumers";
    let (priorities, mut checked) = (Priorities::new(ledger), 0);
    let queues = ledger.tape().queues.iter();
    for (&group, tape) in queues.filter(|(group, tape)| tape.whole && !ledger.rules_of(**group).single_active) {
        let mut mirror = Mirror::default();
        for fact in &tape.facts {
            if let Observation::Assigned { message, owner, channel, consumer: Some(_), .. } = *fact.what
                && let Some(served) = priorities.of(owner, channel)
                && !ledger.among_gaps(fact.at)
            {
                checked += 1;
                if let Some(&(Some(higher), _, other)) = mirror.hungry.last()
                    && higher > served
                {
                    let sentence = format!(
                        "{} gave message {message} at {} to a consumer of priority {served} on {owner}, while one of \
                         priority {higher} on {} had credit",
                        ledger.group(group),
                        ledger.clock(fact.at),
                        other.0
                    );
                    let attached = mirror.consumers.get(&other).map(|consumer| consumer.attached);
                    let events = attached.into_iter().chain([fact.at]).collect();
                    return Judgement::violated(checked, UNIT, Witness { sentence, events });
                }
            }
            mirror.take(ledger, fact, &priorities);
        }
    }
    Judgement::holds(checked, UNIT)
}

impl Mirror {
    fn take(&mut self, ledger: &Ledger<'_>, fact: &Fact<'_>, priorities: &Priorities) {
        let since = fact.at;
        match *fact.what {
            Observation::Enqueued { group, last } => {
                self.ready.extend(ledger.history.forgotten.left(group, self.last, last));
                self.last = self.last.max(last);
            }
            Observation::ConsumerAttached { owner, channel, consumer, prefetch, .. } => {
                let through = |holder: &&Holder| {
                    (holder.node, holder.channel, holder.consumer) == (owner, channel, Some(consumer))
                };
                let held = self.held.values().filter(through).count();
                let held = u32::try_from(held).unwrap_or(u32::MAX);
                let priority = priorities.of(owner, channel);
                let new = Consumer { priority, prefetch, held, attached: since, waits: None, served: None };
                self.consumers.insert((owner, channel, consumer), new);
                self.update((owner, channel, consumer), 0);
            }
            Observation::ConsumerLimited { owner, channel, consumer, prefetch, .. } => {
                let key = (owner, channel, consumer);
                self.consumers.entry(key).and_modify(|consumer| consumer.prefetch = prefetch);
                self.update(key, 0);
            }
            Observation::ConsumerDetached { owner, channel, consumer, .. } => {
                let gone = self.consumers.remove(&(owner, channel, consumer));
                if let Some(Consumer { priority, waits: Some(waits), .. }) = gone {
                    self.hungry.remove(&(priority, waits, (owner, channel, consumer)));
                }
            }
            Observation::Assigned { message, owner, channel, consumer, .. } => {
                self.ready.remove(&message);
                self.release(message);
                self.held.insert(message, Holder { node: owner, channel, consumer, since });
                if let Some(consumer) = consumer {
                    if !ledger.among_gaps(since) {
                        self.serve((owner, channel, consumer), message, since);
                    }
                    self.update((owner, channel, consumer), 1);
                }
            }
            Observation::Requeued { message, .. } => {
                self.release(message);
                self.ready.insert(message);
            }
            Observation::Settled { message, .. } | Observation::GivenUp { message, .. } => {
                self.release(message);
                self.ready.remove(&message);
            }
            // Deleting a queue removes its messages and consumers.
            Observation::QueueEnded { .. } => *self = Self { last: self.last, ..Self::default() },
            _ => {}
        }
    }

    fn release(&mut self, message: u64) {
        if let Some(Holder { node, channel, consumer: Some(consumer), .. }) = self.held.remove(&message) {
            self.update((node, channel, consumer), -1);
        }
    }

    /// Records an assignment to a consumer, resets its wait, and checks the round-robin order.
    fn serve(&mut self, key: Key, message: u64, at: Position) {
        self.turn += 1;
        let Some(consumer) = self.consumers.get_mut(&key) else { return };
        let before = consumer.served.replace(self.turn);
        if let Some(waits) = consumer.waits.take() {
            self.hungry.remove(&(consumer.priority, waits, key));
        }
        if let Some(&(priority @ Some(_), waits, passed_over)) =
            self.hungry.range((consumer.priority, 0, (NodeId(0), 0, 0))..).next()
            && priority == consumer.priority
            && before.is_some_and(|before| waits < before)
        {
            self.unfair.get_or_insert(Unfair { favoured: key, passed_over, message, at });
        }
    }

    fn update(&mut self, key: Key, change: i32) {
        let Some(consumer) = self.consumers.get_mut(&key) else { return };
        consumer.held = consumer.held.saturating_add_signed(change);
        let has_credit = consumer.prefetch.is_none_or(|prefetch| consumer.held < prefetch);
        match consumer.waits {
            None if has_credit => {
                consumer.waits = Some(self.turn);
                self.hungry.insert((consumer.priority, self.turn, key));
            }
            Some(waits) if !has_credit => {
                consumer.waits = None;
                self.hungry.remove(&(consumer.priority, waits, key));
            }
            _ => {}
        }
    }

    fn unfair(&self, ledger: &Ledger<'_>, group: GroupId) -> Option<Witness> {
        let Unfair { favoured, passed_over, message, at } = self.unfair.as_ref()?;
        let waiting = self.consumers.get(passed_over).map(|consumer| consumer.attached);
        let name = |(node, channel, _): &Key| format!("a consumer on channel {channel} of {node}");
        let sentence = format!(
            "{} gave message {message} at {} to {}, serving it twice while {} had credit and was given none",
            ledger.group(group),
            ledger.clock(*at),
            name(favoured),
            name(passed_over)
        );
        Some(Witness { sentence, events: waiting.into_iter().chain([*at]).collect() })
    }

    fn starved(&self, ledger: &Ledger<'_>, group: GroupId, at: Position) -> Option<Witness> {
        let (message, (.., key)) = (self.ready.first()?, self.hungry.first()?);
        let (node, channel, _) = key;
        let consumer = &self.consumers[key];
        let limit = consumer.prefetch.map_or("no limit".to_owned(), |prefetch| format!("a prefetch of {prefetch}"));
        let sentence = format!(
            "message {message} of {} was ready at {}, and a consumer on channel {channel} of {node} held {} with \
             {limit}, but the message was not assigned",
            ledger.group(group),
            ledger.clock(at),
            consumer.held
        );
        Some(Witness { sentence, events: vec![consumer.attached, at] })
    }
}
