//! Part of `liveness`: ready messages are assigned round-robin to consumers with credit. Also checks
//! `consumer-priority`.
//!
//! A queue assigns a message in the same log entry that makes the assignment possible, so the check needs no time
//! bound. After each entry, no message may be ready while a consumer has credit. No consumer may be served twice while
//! another of the same priority waits with credit. The final state is used to find messages still assigned to closed
//! channels.

use std::collections::{BTreeMap, BTreeSet};

use warren_platform::{GroupId, NodeId, Observation};

use super::checks::LivenessCheck;
use crate::analysis::{
    applied_log::LogEffect,
    ledger::{Ledger, Position},
    priorities::Priorities,
    subjects::Subject,
    verdict::{Judgement, Witness},
};

/// Identifies a consumer by node, channel number and consumer number.
pub(crate) type ConsumerKey = (NodeId, u64, u64);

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
    waiting_since: Option<u64>,
    /// The turn in which the consumer was last assigned a message.
    served: Option<u64>,
}

/// A round-robin violation: one consumer was served twice while another waited with credit.
struct UnfairAssignment {
    favoured: ConsumerKey,
    passed_over: ConsumerKey,
    message: u64,
    at: Position,
}

/// A model of a queue's messages and consumers, rebuilt from its applied log.
#[derive(Default)]
struct QueueModel {
    last: u64,
    ready: BTreeSet<u64>,
    held: BTreeMap<u64, Holder>,
    consumers: BTreeMap<ConsumerKey, Consumer>,
    /// The consumers with credit, sorted by priority and then by the turn since which they have waited.
    with_credit: BTreeSet<(Option<i32>, u64, ConsumerKey)>,
    /// The number of assignments to consumers so far. Serves as a logical clock.
    turn: u64,
    unfair: Option<UnfairAssignment>,
}

/// The result of replaying the logs of all queues.
pub(crate) struct ReplayResult {
    /// The number of log entries that were checked for starvation.
    pub(crate) checked: u64,
    pub(crate) starved: Option<Witness>,
    /// The messages that are still assigned at the end, with their owners.
    pub(crate) held: BTreeMap<(GroupId, u64), Holder>,
    /// The consumers that are still attached at the end, with the positions at which they were attached.
    pub(crate) attached: BTreeMap<(GroupId, ConsumerKey), Position>,
}

pub(crate) fn replay_queues(ledger: &Ledger<'_>) -> ReplayResult {
    let priorities = Priorities::new(ledger);
    let mut result = ReplayResult { checked: 0, starved: None, held: BTreeMap::new(), attached: BTreeMap::new() };
    for (&group, log) in ledger.applied_log().queues.iter().filter(|(_, log)| log.from_start) {
        let mut model = QueueModel::default();
        // Round-robin does not apply to a queue with a single active consumer.
        let round_robin = !ledger.rules_of(group).single_active;
        for effect in &log.effects {
            model.apply(ledger, effect, &priorities);
            // The model does not know which consumer is active, so check a single-active queue only when all its
            // consumers have credit.
            if let Observation::Applied { .. } = effect.observation
                && !ledger.in_pruned_prefix(effect.at)
                && (round_robin || model.with_credit.len() == model.consumers.len())
            {
                result.checked += 1;
                if result.starved.is_none() {
                    result.starved =
                        LivenessCheck::StarvedConsumer.found(model.starved(ledger, group, effect.at)).or_else(|| {
                            LivenessCheck::UnfairDispatch.found(model.unfair(ledger, group).filter(|_| round_robin))
                        });
                }
            }
        }
        // A queue that was deleted before its first entry was applied has no `QueueEnded` effect. Only the metadata
        // shows the delete.
        if ledger.is_deleted(group) {
            continue;
        }
        let consumers = model.consumers.iter();
        result.attached.extend(consumers.map(|(key, consumer)| ((group, *key), consumer.attached)));
        result.held.extend(model.held.into_iter().map(|(message, holder)| ((group, message), holder)));
    }
    result
}

pub(crate) fn consumer_priority(ledger: &Ledger<'_>) -> Judgement {
    let priorities = Priorities::new(ledger);
    let mut checked = 0;
    let queues = ledger.applied_log().queues.iter();
    for (&group, log) in queues.filter(|(group, log)| log.from_start && !ledger.rules_of(**group).single_active) {
        let mut model = QueueModel::default();
        for effect in &log.effects {
            if let Observation::Assigned { message, owner, channel, consumer: Some(_), .. } = *effect.observation
                && let Some(served) = priorities.of(owner, channel)
                && !ledger.in_pruned_prefix(effect.at)
            {
                checked += 1;
                if let Some(&(Some(higher), _, other)) = model.with_credit.last()
                    && higher > served
                {
                    let explanation = format!(
                        "{} gave message {message} at {} to a consumer of priority {served} on {owner}, while one of \
                         priority {higher} on {} had credit",
                        ledger.group(group),
                        ledger.clock(effect.at),
                        other.0
                    );
                    let attached = model.consumers.get(&other).map(|consumer| consumer.attached);
                    let events = attached.into_iter().chain([effect.at]).collect();
                    return Judgement::violated(checked, Witness::new(explanation, events));
                }
            }
            model.apply(ledger, effect, &priorities);
        }
    }
    Judgement::holds(checked)
}

impl QueueModel {
    fn apply(&mut self, ledger: &Ledger<'_>, effect: &LogEffect<'_>, priorities: &Priorities) {
        let since = effect.at;
        match *effect.observation {
            Observation::Enqueued { group, last } => {
                self.ready.extend(ledger.history.forgotten.retained_numbers(group, self.last, last));
                self.last = self.last.max(last);
            }
            Observation::ConsumerAttached { owner, channel, consumer, prefetch, .. } => {
                let through = |holder: &&Holder| {
                    (holder.node, holder.channel, holder.consumer) == (owner, channel, Some(consumer))
                };
                let held = self.held.values().filter(through).count();
                let held = u32::try_from(held).unwrap_or(u32::MAX);
                let priority = priorities.of(owner, channel);
                let new = Consumer { priority, prefetch, held, attached: since, waiting_since: None, served: None };
                self.consumers.insert((owner, channel, consumer), new);
                self.update_credit((owner, channel, consumer), 0);
            }
            Observation::ConsumerLimited { owner, channel, consumer, prefetch, .. } => {
                let key = (owner, channel, consumer);
                self.consumers.entry(key).and_modify(|consumer| consumer.prefetch = prefetch);
                self.update_credit(key, 0);
            }
            Observation::ConsumerDetached { owner, channel, consumer, .. } => {
                let gone = self.consumers.remove(&(owner, channel, consumer));
                if let Some(Consumer { priority, waiting_since: Some(waits), .. }) = gone {
                    self.with_credit.remove(&(priority, waits, (owner, channel, consumer)));
                }
            }
            Observation::Assigned { message, owner, channel, consumer, .. } => {
                self.ready.remove(&message);
                self.release(message);
                self.held.insert(message, Holder { node: owner, channel, consumer, since });
                if let Some(consumer) = consumer {
                    if !ledger.in_pruned_prefix(since) {
                        self.serve((owner, channel, consumer), message, since);
                    }
                    self.update_credit((owner, channel, consumer), 1);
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
            self.update_credit((node, channel, consumer), -1);
        }
    }

    /// Records an assignment to a consumer, resets its wait, and checks the round-robin order.
    fn serve(&mut self, key: ConsumerKey, message: u64, at: Position) {
        self.turn += 1;
        let Some(consumer) = self.consumers.get_mut(&key) else { return };
        let before = consumer.served.replace(self.turn);
        if let Some(waits) = consumer.waiting_since.take() {
            self.with_credit.remove(&(consumer.priority, waits, key));
        }
        if let Some(&(priority @ Some(_), waits, passed_over)) =
            self.with_credit.range((consumer.priority, 0, (NodeId(0), 0, 0))..).next()
            && priority == consumer.priority
            && before.is_some_and(|before| waits < before)
        {
            self.unfair.get_or_insert(UnfairAssignment { favoured: key, passed_over, message, at });
        }
    }

    fn update_credit(&mut self, key: ConsumerKey, change: i32) {
        let Some(consumer) = self.consumers.get_mut(&key) else { return };
        consumer.held = consumer.held.saturating_add_signed(change);
        let has_credit = consumer.prefetch.is_none_or(|prefetch| consumer.held < prefetch);
        match consumer.waiting_since {
            None if has_credit => {
                consumer.waiting_since = Some(self.turn);
                self.with_credit.insert((consumer.priority, self.turn, key));
            }
            Some(waits) if !has_credit => {
                consumer.waiting_since = None;
                self.with_credit.remove(&(consumer.priority, waits, key));
            }
            _ => {}
        }
    }

    fn unfair(&self, ledger: &Ledger<'_>, group: GroupId) -> Option<Witness> {
        let UnfairAssignment { favoured, passed_over, message, at } = self.unfair.as_ref()?;
        let waiting = self.consumers.get(passed_over).map(|consumer| consumer.attached);
        let name = |(node, channel, _): &ConsumerKey| format!("a consumer on channel {channel} of {node}");
        let explanation = format!(
            "{} gave message {message} at {} to {}, serving it twice while {} had credit and was given none",
            ledger.group(group),
            ledger.clock(*at),
            name(favoured),
            name(passed_over)
        );
        Some(Witness::new(explanation, waiting.into_iter().chain([*at]).collect()))
    }

    fn starved(&self, ledger: &Ledger<'_>, group: GroupId, at: Position) -> Option<Witness> {
        let message = self.ready.first()?;
        let (.., key) = self.with_credit.first()?;
        let (node, channel, _) = key;
        let consumer = &self.consumers[key];
        let limit = consumer.prefetch.map_or("no limit".to_owned(), |prefetch| format!("a prefetch of {prefetch}"));
        let explanation = format!(
            "message {message} of {} was ready at {}, and a consumer on channel {channel} of {node} held {} with \
             {limit}, but the message was not assigned",
            ledger.group(group),
            ledger.clock(at),
            consumer.held
        );
        Some(Witness::new(explanation, vec![consumer.attached, at]).about(Subject::Numbered(group, *message)))
    }
}
