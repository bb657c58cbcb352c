//! What exchanges still keep for later when the final drain ends. That outlasts every delay that a scenario may ask
//! for; but a queue counts by the clock of its leader, and a message that came while that was an hour ahead comes an
//! hour late. And a queue that refuses what goes beyond its length takes a few at a time, however many are due.

use ferret_history::EventKind;
use warren_platform::Observation;

use crate::evidence::ledger::{Attempt, Ledger};

/// What Warren calls the queues in which exchanges keep what is to come later.
const KEEPERS: &str = "amq.delayed.";

/// How many messages exchanges may still keep, by the logs of their queues: none where all clocks were right and no
/// queue can have refused one. `None` where no log tells, as of a broker whose insides nobody sees.
pub(crate) fn kept_for_later(ledger: &Ledger<'_>) -> Option<u64> {
    let may_be_refused = |attempt: &Attempt| {
        let rules = ledger.rules(attempt.queue);
        attempt.delay.is_some() && rules.refuses && !rules.forwards_refused
    };
    if !ledger.history.skewed_clocks && !ledger.attempts.iter().any(may_be_refused) {
        return Some(0);
    }
    let queues = &ledger.tape().queues;
    let events = &ledger.history.events;
    // What they hand on afterwards comes too late for anybody to see.
    let drained = events.iter().rposition(|event| matches!(event.kind, EventKind::DrainEnded { .. }));
    let drained = drained.unwrap_or(events.len());
    let kept = queues.iter().filter(|(group, _)| ledger.group(**group).starts_with(KEEPERS)).map(|(_, tape)| {
        let (mut last, mut gone) = (0, 0);
        for fact in tape.facts.iter().take_while(|fact| fact.at < drained) {
            match *fact.what {
                Observation::Enqueued { last: up_to, .. } => last = up_to,
                Observation::Settled { .. } => gone += 1,
                _ => {}
            }
        }
        last.saturating_sub(gone)
    });
    if queues.is_empty() { None } else { Some(kept.sum()) }
}
