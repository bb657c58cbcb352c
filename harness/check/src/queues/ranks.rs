//! `priority` and `single-active-consumer`: checks the order of assignments in each queue's log.
//!
//! A message is assigned only if no ready message has a higher priority, or is older with the same priority. A queue
//! with a single active consumer serves only that consumer until it is detached.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use warren_platform::{NodeId, Observation};

use crate::evidence::{
    ledger::{Ledger, Position},
    tape::{Fact, QueueTape},
    verdict::{Judgement, Witness},
};

pub(crate) fn priority(ledger: &Ledger<'_>) -> Judgement {
    const UNIT: &str = "messages delivered by priority";
    let mut checked = 0;
    let whole = |tape: &&QueueTape<'_>| tape.whole && tape.broken.is_none();
    for (&group, tape) in ledger.tape().queues.iter().filter(|(_, tape)| whole(tape)) {
        if ledger.rules_of(group).priorities == 0 {
            continue;
        }
        let mut ready = Ready::default();
        for fact in &tape.facts {
            let Some((message, rank)) = ready.take(ledger, fact) else { continue };
            checked += 1;
            let first = ready.line.first().filter(|(first, other, _)| (*first, *other) < (Reverse(rank), message));
            if let Some(&(Reverse(higher), other, since)) = first {
                let sentence = format!(
                    "{} delivered message {message}, of priority {rank}, at {}, although message {other}, of priority \
                     {higher}, was ready since {}",
                    ledger.group(group),
                    ledger.clock(fact.at),
                    ledger.clock(since)
                );
                return Judgement::violated(checked, UNIT, Witness { sentence, events: vec![since, fact.at] });
            }
        }
    }
    Judgement::holds(checked, UNIT)
}

/// The ready messages of one queue.
#[derive(Default)]
struct Ready {
    last: u64,
    ranks: BTreeMap<u64, u8>,
    /// The ready messages in dispatch order: (priority, message number, position at which it became ready).
    line: BTreeSet<(Reverse<u8>, u64, Position)>,
    since: BTreeMap<u64, Position>,
}

impl Ready {
    /// Applies a log effect. If it is an assignment, returns the message number and its priority.
    fn take(&mut self, ledger: &Ledger<'_>, fact: &Fact<'_>) -> Option<(u64, u8)> {
        match *fact.what {
            Observation::Ranked { message, priority, .. } => {
                let since = self.remove(message);
                self.ranks.insert(message, priority);
                if let Some(since) = since {
                    self.add(message, since);
                }
                None
            }
            Observation::Enqueued { group, last } => {
                for message in ledger.history.forgotten.left(group, self.last, last) {
                    self.add(message, fact.at);
                }
                self.last = self.last.max(last);
                None
            }
            Observation::Requeued { message, .. } => {
                self.add(message, fact.at);
                None
            }
            Observation::Settled { message, .. } | Observation::GivenUp { message, .. } => {
                self.remove(message);
                None
            }
            Observation::Assigned { message, .. } => {
                self.remove(message);
                Some((message, self.rank(message)))
            }
            _ => None,
        }
    }

    fn rank(&self, message: u64) -> u8 {
        self.ranks.get(&message).copied().unwrap_or(0)
    }

    fn add(&mut self, message: u64, since: Position) {
        self.since.insert(message, since);
        self.line.insert((Reverse(self.rank(message)), message, since));
    }

    fn remove(&mut self, message: u64) -> Option<Position> {
        let since = self.since.remove(&message)?;
        self.line.remove(&(Reverse(self.rank(message)), message, since));
        Some(since)
    }
}

pub(crate) fn single_active_consumer(ledger: &Ledger<'_>) -> Judgement {
    const UNIT: &str = "messages delivered to the active consumer";
    let mut checked = 0;
    for (&group, tape) in ledger.tape().queues.iter().filter(|(_, tape)| tape.whole && tape.broken.is_none()) {
        if !ledger.rules_of(group).single_active {
            continue;
        }
        let mut active: Option<((NodeId, u64, u64), Position)> = None;
        for fact in &tape.facts {
            match *fact.what {
                Observation::ConsumerDetached { owner, channel, consumer, .. } => {
                    active = active.filter(|(known, _)| *known != (owner, channel, consumer));
                }
                Observation::Assigned { owner, channel, consumer: Some(consumer), message, .. } => {
                    checked += 1;
                    let (known, since) = *active.get_or_insert(((owner, channel, consumer), fact.at));
                    if known != (owner, channel, consumer) {
                        let sentence = format!(
                            "{} served a consumer on channel {} of {} from {} on, and gave message {message} to another \
                             one, on channel {channel} of {owner}, at {} while the first was still attached",
                            ledger.group(group),
                            known.1,
                            known.0,
                            ledger.clock(since),
                            ledger.clock(fact.at)
                        );
                        let witness = Witness { sentence, events: vec![since, fact.at] };
                        return Judgement::violated(checked, UNIT, witness);
                    }
                }
                _ => {}
            }
        }
    }
    Judgement::holds(checked, UNIT)
}
