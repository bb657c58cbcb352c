//! `priority` and `single-active-consumer`: checks the order of assignments in each queue's log.
//!
//! A message is assigned only if no ready message has a higher priority, or is older with the same priority. A queue
//! with a single active consumer serves only that consumer until it is detached.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use warren_platform::{NodeId, Observation};

use crate::analysis::{
    applied_log::{LogEffect, QueueLog},
    ledger::{Ledger, Position},
    subjects::Subject,
    verdict::{Judgement, Witness},
};

pub(crate) fn priority(ledger: &Ledger<'_>) -> Judgement {
    let mut checked = 0;
    let whole = |log: &&QueueLog<'_>| log.from_start && log.incomplete.is_none();
    for (&group, log) in ledger.applied_log().queues.iter().filter(|(_, log)| whole(log)) {
        if ledger.rules_of(group).priorities == 0 {
            continue;
        }
        let mut ready = ReadyMessages::default();
        for effect in &log.effects {
            let Some((message, rank)) = ready.apply(ledger, effect) else { continue };
            checked += 1;
            let first = ready.order.first().filter(|(first, other, _)| (*first, *other) < (Reverse(rank), message));
            if let Some(&(Reverse(higher), other, since)) = first {
                let explanation = format!(
                    "{} delivered message {message}, of priority {rank}, at {}, although message {other}, of priority \
                     {higher}, was ready since {}",
                    ledger.group(group),
                    ledger.clock(effect.at),
                    ledger.clock(since)
                );
                return Judgement::violated(
                    checked,
                    Witness::new(explanation, vec![since, effect.at])
                        .about(Subject::Numbered(group, message))
                        .about(Subject::Numbered(group, other)),
                );
            }
        }
    }
    Judgement::holds(checked)
}

/// The ready messages of one queue.
#[derive(Default)]
pub(super) struct ReadyMessages {
    last: u64,
    priorities: BTreeMap<u64, u8>,
    /// The ready messages in dispatch order: (priority, message number, position at which it became ready).
    order: BTreeSet<(Reverse<u8>, u64, Position)>,
    since: BTreeMap<u64, Position>,
}

impl ReadyMessages {
    /// Applies a log effect. If it is an assignment, returns the message number and its priority.
    pub(super) fn apply(&mut self, ledger: &Ledger<'_>, effect: &LogEffect<'_>) -> Option<(u64, u8)> {
        match *effect.observation {
            Observation::Ranked { message, priority, .. } => {
                let since = self.remove(message);
                self.priorities.insert(message, priority);
                if let Some(since) = since {
                    self.add(message, since);
                }
                None
            }
            Observation::Enqueued { group, last } => {
                for message in ledger.history.forgotten.retained_numbers(group, self.last, last) {
                    self.add(message, effect.at);
                }
                self.last = self.last.max(last);
                None
            }
            Observation::Requeued { message, .. } => {
                self.add(message, effect.at);
                None
            }
            Observation::Settled { message, .. } | Observation::GivenUp { message, .. } => {
                self.remove(message);
                None
            }
            Observation::Assigned { message, .. } => {
                self.remove(message);
                Some((message, self.priority_of(message)))
            }
            _ => None,
        }
    }

    /// Returns the number of the oldest ready message of this priority, and the position at which it became ready.
    pub(super) fn oldest(&self, priority: u8) -> Option<(u64, Position)> {
        let &(Reverse(found), message, since) = self.order.range((Reverse(priority), 0, 0)..).next()?;
        (found == priority).then_some((message, since))
    }

    fn priority_of(&self, message: u64) -> u8 {
        self.priorities.get(&message).copied().unwrap_or(0)
    }

    fn add(&mut self, message: u64, since: Position) {
        self.since.insert(message, since);
        self.order.insert((Reverse(self.priority_of(message)), message, since));
    }

    fn remove(&mut self, message: u64) -> Option<Position> {
        let since = self.since.remove(&message)?;
        self.order.remove(&(Reverse(self.priority_of(message)), message, since));
        Some(since)
    }
}

pub(crate) fn single_active_consumer(ledger: &Ledger<'_>) -> Judgement {
    let mut checked = 0;
    for (&group, log) in
        ledger.applied_log().queues.iter().filter(|(_, log)| log.from_start && log.incomplete.is_none())
    {
        if !ledger.rules_of(group).single_active {
            continue;
        }
        let mut active: Option<((NodeId, u64, u64), Position)> = None;
        for effect in &log.effects {
            match *effect.observation {
                Observation::ConsumerDetached { owner, channel, consumer, .. } => {
                    active = active.filter(|(known, _)| *known != (owner, channel, consumer));
                }
                Observation::Assigned { owner, channel, consumer: Some(consumer), message, .. } => {
                    checked += 1;
                    let (known, since) = *active.get_or_insert(((owner, channel, consumer), effect.at));
                    if known != (owner, channel, consumer) {
                        let explanation = format!(
                            "{} served a consumer on channel {} of {} from {} on, and gave message {message} to another \
                             one, on channel {channel} of {owner}, at {} while the first was still attached",
                            ledger.group(group),
                            known.1,
                            known.0,
                            ledger.clock(since),
                            ledger.clock(effect.at)
                        );
                        let witness =
                            Witness::new(explanation, vec![since, effect.at]).about(Subject::Numbered(group, message));
                        return Judgement::violated(checked, witness);
                    }
                }
                _ => {}
            }
        }
    }
    Judgement::holds(checked)
}
