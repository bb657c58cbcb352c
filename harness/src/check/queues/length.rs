//! `max-length`: a queue has no more ready messages than its limit, and gives none up for it while there is room.
//!
//! It is judged after each entry of the queue's log. A queue that refuses publishes may be longer by what was put back.

use std::collections::BTreeSet;

use warren::{platform::Observation, queue::Reason};

use crate::check::evidence::{
    ledger::Ledger,
    verdict::{Judgement, Witness},
};

const UNIT: &str = "lengths of limited queues";

/// What one entry did.
#[derive(Default)]
struct Entry {
    ready_before: u64,
    published: u64,
    requeued: u64,
    overflowed: bool,
}

pub(crate) fn max_length(ledger: &Ledger<'_>) -> Judgement {
    let mut checked = 0;
    for (&group, tape) in ledger.tape().queues.iter().filter(|(_, tape)| tape.whole) {
        let rules = ledger.rules_of(group);
        let Some(limit) = rules.length_max else { continue };
        let (mut ready, mut number_last, mut entry) = (BTreeSet::new(), 0, Entry::default());
        for fact in &tape.facts {
            match *fact.what {
                Observation::Enqueued { last, .. } => {
                    ready.extend(number_last + 1..=last);
                    entry.published += last.saturating_sub(number_last);
                    number_last = last;
                }
                Observation::Requeued { message, .. } => entry.requeued += u64::from(ready.insert(message)),
                Observation::Assigned { message, .. } | Observation::Settled { message, .. } => {
                    _ = ready.remove(&message)
                }
                Observation::GivenUp { message, reason, .. } => {
                    ready.remove(&message);
                    entry.overflowed |= reason == Reason::Length;
                }
                Observation::Applied { .. } => {
                    checked += 1;
                    let length = ready.len() as u64;
                    let Entry { ready_before, published, requeued, overflowed } = entry;
                    entry = Entry { ready_before: length, ..Entry::default() };
                    let allowed = if rules.refuses { limit.max(ready_before) + requeued } else { limit };
                    let most = ready_before + published + requeued;
                    let what = if length > allowed {
                        format!("had {length} ready messages")
                    } else if overflowed && most <= limit && rules.bytes_max.is_none() {
                        format!("overflowed with a length of {most}")
                    } else {
                        continue;
                    };
                    let (queue, when) = (ledger.group(group), ledger.clock(fact.at));
                    let sentence = format!("{queue} {what} at {when}, although its max-length is {limit}");
                    return Judgement::violated(checked, UNIT, Witness { sentence, events: vec![fact.at] });
                }
                _ => {}
            }
        }
    }
    Judgement::holds(checked, UNIT)
}
