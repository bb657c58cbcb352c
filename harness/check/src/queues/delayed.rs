//! Counts the messages that are still in delayed exchanges when the final drain ends.
//!
//! The drain outlasts every delay that a scenario can set, but messages can remain for two reasons. Delays use the
//! leader's clock, so a message published while that clock was an hour ahead arrives an hour late. Also, a
//! `reject-publish` queue with a length limit accepts only a few of the due messages at a time.

use ferret_events::EventKind;
use warren_platform::Observation;

use crate::analysis::ledger::{Attempt, Ledger};

/// The name prefix of the internal queues in which Warren stores delayed messages.
const DELAY_QUEUE_PREFIX: &str = "amq.delayed.";

/// Returns how many messages may still be waiting in delayed exchanges, according to the queue logs.
///
/// Returns 0 if no clock was wrong by enough to postpone a message past the drain, and no full queue can have rejected
/// one. Otherwise returns `None` if there are no logs, as with an external broker.
pub(crate) fn pending_delayed_count(ledger: &Ledger<'_>) -> Option<u64> {
    let events = &ledger.history.events;
    let drained = events.iter().rposition(|event| matches!(event.kind, EventKind::DrainEnded { .. }));
    let last_round_ns = ledger.drain_round.map_or(0, |at| ledger.time(at).0);

    let may_wait = |attempt: &Attempt| {
        let Some(delay_ms) = attempt.delay else { return false };
        let rules = ledger.rules(attempt.queue);
        if rules.refuses && !rules.forwards_refused && ledger.may_be_full(attempt.queue) {
            return true;
        }

        let stored = ledger.time(attempt.confirmed().unwrap_or(attempt.published)).0;
        let due = stored.saturating_add(delay_ms.saturating_mul(1_000_000));
        ledger.clock_error_ns() > 0 && due.saturating_add(ledger.clock_error_ns()) >= last_round_ns
    };
    if !ledger.attempts.iter().any(may_wait) {
        return Some(0);
    }

    // Messages forwarded after the drain count as pending, because no client can receive them.
    let queues = &ledger.applied_log().queues;
    let drained = drained.unwrap_or(events.len());
    let pending =
        queues.iter().filter(|(group, _)| ledger.group(**group).starts_with(DELAY_QUEUE_PREFIX)).map(|(_, log)| {
            let mut last = 0;
            let mut forwarded = 0;
            for effect in log.effects.iter().take_while(|effect| effect.at < drained) {
                match *effect.observation {
                    Observation::Enqueued { last: up_to, .. } => last = up_to,
                    Observation::Settled { .. } => forwarded += 1,
                    _ => {}
                }
            }
            last.saturating_sub(forwarded)
        });
    if queues.is_empty() { None } else { Some(pending.sum()) }
}
