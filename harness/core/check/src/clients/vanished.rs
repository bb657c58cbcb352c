//! Follows each message that no client acked, to find those that left their queue and arrived nowhere.
//!
//! A message that was requeued or left unacked must be delivered again (`settle-applied`). One that was rejected must
//! reach the dead-letter queue (`dead-letter`). `no-confirmed-loss` covers the messages that were never delivered.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ferret_events::{MessageId, QueueId};
use warren_collections::CollectTree;
use warren_platform::Reason;

use super::evidence::{Evidence, LATENCY_MAX_NS, Seen, Span, ttl_ns};
use crate::{
    analysis::{
        ledger::{Attempt, Ledger, Position},
        queue_rules::dead_letter_targets,
        subjects::Subject,
        verdict::{Tally, Witness},
    },
    queues::confirmed_loss::conclusive_drain,
};

/// RabbitMQ looks at its unconfirmed dead letters every 180 s, and sends those again that have waited for that long.
const SLOW_RETRY_NS: u64 = 370_000_000_000;

/// Whether a message that left its queue as a dead letter had to reach a client.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Onward {
    /// It had to, after waiting at most this long for TTLs on its way.
    Owed { wait_ns: u64 },
    /// A fault may have lost it, because this queue forwards at most once.
    AtMostOnce(QueueId),
    /// A full target may have refused it.
    MayBeRefused,
    /// It has no target, or the target may have removed it.
    MayEnd,
}

/// Checks that a message which returned to its queue is delivered again, unless a rule can have removed it.
pub(crate) fn check_returned_messages(ledger: &Ledger<'_>, evidence: &Evidence) -> Tally {
    let Some(drain) = FinalDrain::of(ledger) else { return Tally::NOTHING_CHECKED };
    let checked = evidence.holds.iter().filter(|hold| hold.settle.is_some()).count() as u64;

    let mut missing = never_returned(ledger, evidence, &drain);
    missing.retain(|last| ledger.unsynced_loss_of(last.attempt).is_none());
    let Some(&first) = missing.first() else { return Tally::holds(checked) };

    let explanation = format!(
        "{} and {}; it was never delivered again, although no client acked it and the final drain found every queue \
         empty",
        first.describe(ledger),
        first.describe_release(ledger)
    );
    let mut witness = drain.witness(ledger, first, explanation);
    for last in missing {
        *witness.cases_by_queue.entry(ledger.queue(last.attempt.queue)).or_default() += 1;
    }
    Tally::violated(checked, witness)
}

/// Returns the delivered but unacked messages whose absence only an allowed power loss explains.
pub(crate) fn find_unsynced_losses<'a>(ledger: &'a Ledger<'_>, evidence: &'a Evidence) -> Vec<&'a Attempt> {
    let Some(drain) = FinalDrain::of(ledger) else { return Vec::new() };
    let missing = never_returned(ledger, evidence, &drain).into_iter().map(|last| last.attempt);
    missing.filter(|attempt| ledger.unsynced_loss_of(attempt).is_some()).collect()
}

/// Returns the last delivery of each message that had to return to its queue, and was not seen again.
fn never_returned<'a>(ledger: &'a Ledger<'_>, evidence: &'a Evidence, drain: &FinalDrain) -> Vec<Seen<'a>> {
    let missing = last_deliveries(ledger, evidence).filter(|last| {
        !may_be_only_in_memory(ledger, evidence, last.attempt, drain.ended)
            && !evidence.may_remove(ledger, last.attempt, Reason::Rejected, u64::MAX)
            && !evidence.may_drop(ledger, last.attempt)
            && drain.must_find(ledger, evidence, *last, 0)
    });
    missing.collect()
}

/// A classic queue can deliver a message before it has written and confirmed it. A fault of its node can then lose it.
fn may_be_only_in_memory(ledger: &Ledger<'_>, evidence: &Evidence, attempt: &Attempt, until: Position) -> bool {
    !ledger.promises(attempt.queue).is_replicated
        && attempt.confirmed().is_none()
        && evidence.disturbances.has_node_fault(ledger.span(attempt.published, until))
}

/// Checks that a delivered message which its queue then gave up reaches the dead-letter queue.
pub(crate) fn check_dead_letters_arrive(ledger: &Ledger<'_>, evidence: &Evidence) -> Tally {
    let Some(drain) = FinalDrain::of(ledger) else { return Tally::NOTHING_CHECKED };
    let mut missing = given_up(ledger, evidence).filter(|last| match onward(ledger, evidence, last.attempt) {
        Onward::Owed { wait_ns } => drain.must_find(ledger, evidence, *last, wait_ns),
        Onward::AtMostOnce(_) | Onward::MayBeRefused | Onward::MayEnd => false,
    });

    // The check of the headers counts the dead letters that arrived.
    let Some(first) = missing.next() else { return Tally::NOTHING_CHECKED };
    let count = 1 + missing.count() as u64;
    let explanation = format!(
        "{} and {}; it never reached the dead-letter queue {}, although the final drain found every queue empty \
         ({count} missing in total)",
        first.describe(ledger),
        first.describe_release(ledger),
        target_names(ledger, first.attempt.id, first.receipt.queue)
    );
    Tally::violated(count, drain.witness(ledger, first, explanation))
}

/// Returns the number of dead letters that at-most-once forwarding lost, and a witness for the first.
pub(crate) fn find_permitted_losses(ledger: &Ledger<'_>, evidence: &Evidence) -> Tally {
    let Some(drain) = FinalDrain::of(ledger) else { return Tally::NOTHING_CHECKED };
    let undelivered = ledger.attempts.iter().filter(|attempt| {
        attempt.confirmed().is_some()
            && attempt.receipts.is_empty()
            && !ledger.received_as_dead_letter(attempt)
            && may_expire_or_overflow(ledger, evidence, attempt)
    });
    let attempts = given_up(ledger, evidence).map(|last| last.attempt).chain(undelivered);
    let mut lost = attempts.filter_map(|attempt| match onward(ledger, evidence, attempt) {
        Onward::AtMostOnce(queue) => Some((attempt, queue)),
        Onward::Owed { .. } | Onward::MayBeRefused | Onward::MayEnd => None,
    });

    let Some((first, queue)) = lost.next() else { return Tally::NOTHING_CHECKED };
    let explanation = format!(
        "The first is {}, which left `{}` and never reached `{}`. The queue dead-letters at most once, so RabbitMQ may \
         lose dead letters in a fault. To keep them, use a quorum queue with `dead-letter-strategy = \
         \"at-least-once\"`. In RabbitMQ's definitions, it also needs the overflow `reject-publish`.",
        ledger.message(first.id),
        ledger.queue(queue),
        target_names(ledger, first.id, queue)
    );
    let released = evidence.deliveries_of(ledger, first).next_back().and_then(|last| last.released(ledger));
    let events = vec![released.unwrap_or(first.published), drain.ended];
    Tally::violated(
        1 + lost.count() as u64,
        Witness::new(explanation, events).about(Subject::Message(first.id)).about(Subject::Queue(queue)),
    )
}

pub(crate) fn may_expire_or_overflow(ledger: &Ledger<'_>, evidence: &Evidence, attempt: &Attempt) -> bool {
    [Reason::Expired, Reason::Length].into_iter().any(|it| evidence.may_remove(ledger, attempt, it, ledger.end().0))
}

/// A dead letter that leaves a queue.
#[derive(Clone, Copy)]
struct Departure {
    from: QueueId,
    /// The period in which a fault can have hit it.
    under_way: Span,
    /// The sum of the TTLs that it has waited for in earlier queues.
    wait_ns: u64,
    /// The first queue on its path that may have lost it in a fault.
    at_most_once: Option<QueueId>,
}

/// Follows all dead-letter routes of a message that has left the queue of `source`. Returns [`Onward::Owed`] if
/// at least one route must deliver it to a client.
pub(crate) fn onward(ledger: &Ledger<'_>, evidence: &Evidence, source: &Attempt) -> Onward {
    let mut under_way = Span { from: ledger.time(source.published).0, to: u64::MAX };
    if let Some(last) = evidence.deliveries_of(ledger, source).next_back() {
        under_way.from = ledger.time(last.receipt.received).0;
        if last.hold.is_discarded() {
            under_way.to = evidence.released_by(ledger, last).saturating_add(LATENCY_MAX_NS);
        }
    }

    let mut owed = None;
    let mut may_be_lost = None;
    let mut passed = BTreeSet::new();
    let mut departures = VecDeque::from([Departure { from: source.queue, under_way, wait_ns: 0, at_most_once: None }]);
    while let Some(departure) = departures.pop_front() {
        let from = departure.from;
        if !passed.insert(from) {
            continue;
        }

        let targets = ledger.certain_letter_targets(source.id, from).iter();
        for copy in targets.filter_map(|target| ledger.copy_in(source.id, *target)) {
            // RabbitMQ forwards only a few dead letters at a time, so a full target delays the other ones too.
            let may_refuse = ledger.rules_between(copy.queue, 0, u64::MAX).any(|rules| rules.refuses)
                && evidence.may_be_full(ledger, copy.queue);
            if may_refuse && !has_retried(ledger, from, copy.queue) {
                return Onward::MayBeRefused;
            }
            if evidence.may_be_emptied(copy) {
                continue;
            }

            // A classic queue may lose a message that it has not synced, and nothing waits for that sync.
            let Departure { mut under_way, wait_ns, mut at_most_once, .. } = departure;
            if !ledger.promises(copy.queue).is_replicated {
                under_way.to = u64::MAX;
            }
            if !ledger.promises(from).dead_letters_at_least_once && evidence.disturbances.has_node_fault(under_way) {
                at_most_once.get_or_insert(from);
            }

            if evidence.may_drop(ledger, copy) {
                let wait_ns = wait_ns.saturating_add(ttl_ns(ledger, copy, u64::MAX).unwrap_or(0));
                let under_way = Span { to: u64::MAX, ..under_way };
                departures.push_back(Departure { from: copy.queue, under_way, wait_ns, at_most_once });
            } else if let Some(queue) = at_most_once {
                may_be_lost.get_or_insert(Onward::AtMostOnce(queue));
            } else {
                owed.get_or_insert(Onward::Owed { wait_ns });
            }
        }
    }
    owed.or(may_be_lost).unwrap_or(Onward::MayEnd)
}

/// Returns whether `source` must have sent its refused dead letters again, at a time when `target` had room.
fn has_retried(ledger: &Ledger<'_>, source: QueueId, target: QueueId) -> bool {
    let promises = ledger.promises(source);
    if promises.retries_dead_letters {
        return true;
    }
    let Some((healed, drain)) = ledger.healed.zip(ledger.drain_round) else { return false };

    // The drain takes what is left, so the target has been empty since its last delivery.
    let last_deliveries = ledger.memoize(last_delivery_by_queue);
    let idle_from =
        [source, target].iter().filter_map(|queue| last_deliveries.get(queue).copied()).fold(healed, Ord::max);
    promises.dead_letters_at_least_once && ledger.time(drain).since(ledger.time(idle_from)).0 > SLOW_RETRY_NS
}

fn last_delivery_by_queue(ledger: &Ledger<'_>) -> BTreeMap<QueueId, Position> {
    ledger.receipts.iter().map(|receipt| (receipt.queue, receipt.received)).collect_map()
}

/// Returns the last delivery of each message that was not acked in that queue, and not seen later as a dead letter.
fn last_deliveries<'a>(ledger: &'a Ledger<'_>, evidence: &'a Evidence) -> impl Iterator<Item = Seen<'a>> {
    ledger.attempts.iter().filter_map(|attempt| {
        let mut deliveries = evidence.deliveries_of(ledger, attempt);
        if deliveries.any(|seen| seen.hold.is_acked()) || evidence.may_be_emptied(attempt) {
            return None;
        }

        let targets = dead_letter_targets(ledger.history, &[attempt.queue]);
        let copies = targets.iter().filter(|to| **to != attempt.queue).filter_map(|to| ledger.copy_in(attempt.id, *to));
        if copies.flat_map(|copy| ledger.receipts_of(copy)).any(|receipt| receipt.dead_lettered) {
            return None;
        }
        evidence.deliveries_of(ledger, attempt).next_back()
    })
}

/// Returns those last deliveries after which the queue may have dead-lettered the message.
fn given_up<'a>(ledger: &'a Ledger<'_>, evidence: &'a Evidence) -> impl Iterator<Item = Seen<'a>> {
    last_deliveries(ledger, evidence).filter(|last| {
        evidence.may_remove(ledger, last.attempt, Reason::Rejected, u64::MAX) || evidence.may_drop(ledger, last.attempt)
    })
}

fn target_names(ledger: &Ledger<'_>, message: MessageId, queue: QueueId) -> String {
    let targets = ledger.certain_letter_targets(message, queue).iter();
    targets.map(|target| ledger.queue(*target)).collect::<Vec<_>>().join(" or ")
}

/// A final drain that found every queue empty.
struct FinalDrain {
    began_ns: u64,
    ended: Position,
}

impl FinalDrain {
    fn of(ledger: &Ledger<'_>) -> Option<Self> {
        let ended = conclusive_drain(ledger).ok()?.at;
        Some(Self { began_ns: ledger.time(ledger.drain_round?).0, ended })
    }

    /// Returns whether the message was back in a queue before the drain's last round.
    fn must_find(&self, ledger: &Ledger<'_>, evidence: &Evidence, last: Seen<'_>, wait_ns: u64) -> bool {
        let Some(released) = last.released(ledger) else { return false };
        let arrived = ledger.time(released).0.saturating_add(wait_ns).saturating_add(LATENCY_MAX_NS);
        let is_hidden = |queue| evidence.disturbances.has_ghost(queue, Span::at(self.began_ns));
        let targets = dead_letter_targets(ledger.history, &[last.receipt.queue]);
        arrived < self.began_ns && !is_hidden(last.receipt.queue) && !targets.into_iter().any(is_hidden)
    }

    fn witness(&self, ledger: &Ledger<'_>, last: Seen<'_>, explanation: String) -> Witness {
        let events = [last.receipt.received, self.ended].into_iter().chain(last.released(ledger)).collect();
        let mut witness = Witness::new(explanation, events);
        let targets = ledger.certain_letter_targets(last.attempt.id, last.receipt.queue);
        witness.subjects.extend(targets.iter().copied().map(Subject::Queue));
        witness
    }
}
