//! No message overtakes a ready one that the queue must serve first. These are the clients' parts of `requeue-order`,
//! `queue-linearizable`, `priority` and `quorum-priority`.
//!
//! A channel receives a queue's messages in dispatch order. Each check walks the deliveries backwards, and compares a
//! delivery with the later ones of its channel.

use std::collections::BTreeMap;

use ferret_events::{ChannelId, QueueId, conditions::Broker};
use warren_platform::Observation;

use super::evidence::{Evidence, Seen, Span};
use crate::analysis::{
    ledger::{Ledger, Position},
    subjects::Subject,
    verdict::{Tally, Witness},
};

/// Checks that a returned message is served before the messages of its level that were never delivered.
pub(crate) fn check_returned_first(ledger: &Ledger<'_>, evidence: &Evidence) -> Tally {
    check(ledger, evidence, Rule::Returned)
}

/// Checks that a channel receives no message before one that was confirmed before its publish. The intervals of
/// `queue-linearizable` allow that order, because the two deliveries overlap.
pub(crate) fn check_older_first(ledger: &Ledger<'_>, evidence: &Evidence) -> Tally {
    // The invariant has already counted these deliveries.
    Tally { checked: 0, ..check(ledger, evidence, Rule::Older) }
}

pub(crate) fn check_priorities(ledger: &Ledger<'_>, evidence: &Evidence) -> Tally {
    check(ledger, evidence, Rule::Higher)
}

/// Checks that no message of a quorum queue overtakes an older one of a higher level.
pub(crate) fn check_quorum_levels(ledger: &Ledger<'_>, evidence: &Evidence) -> Tally {
    check(ledger, evidence, Rule::OlderAndHigher)
}

/// Which message must be served first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rule {
    Older,
    Returned,
    Higher,
    OlderAndHigher,
}

/// The event after which a message was ready.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Clock {
    /// Any position in the history.
    History,
    /// A requeue on the channel itself. It precedes the deliveries for which a later settle gave the credit.
    Settles,
    /// The last delivery to a single active consumer that was then lost. The queue takes back its messages before it
    /// serves the next consumer, but it can answer a `basic.get` earlier.
    Takeover,
}

/// For each level and clock, the later delivery of a channel whose message was ready first.
type Rivals<'a> = BTreeMap<(u8, Clock), (Position, Seen<'a>)>;

fn check(ledger: &Ledger<'_>, evidence: &Evidence, rule: Rule) -> Tally {
    let mut channels: BTreeMap<(ChannelId, QueueId), Rivals<'_>> = BTreeMap::new();
    let mut tally = Tally::NOTHING_CHECKED;

    for seen in evidence.direct(ledger).rev() {
        let queue = seen.receipt.queue;
        let applies = match rule {
            Rule::Returned => true,
            Rule::Older => seen.receipt.is_fresh(),
            Rule::Higher => ledger.rules(queue).priorities > 0,
            Rule::OlderAndHigher => {
                ledger.rules(queue).priorities == 0
                    && seen.receipt.is_fresh()
                    && ledger.has_mixed_levels(queue)
                    && ledger.ranks_levels(queue)
            }
        };
        if !applies || evidence.declining.contains(&queue) {
            continue;
        }

        let level = ledger.level(seen.attempt);
        let rivals = channels.entry((seen.receipt.channel, queue)).or_default();
        for (&(rival_level, clock), &(ready, rival)) in rivals.iter() {
            let must_wait = match rule {
                Rule::Returned => rival_level == level && seen.receipt.is_fresh(),
                Rule::Higher => rival_level > level,
                Rule::Older => rival_level == level && ready < seen.attempt.published,
                Rule::OlderAndHigher => rival_level > level && ready < seen.attempt.published,
            };
            let was_ready = match clock {
                Clock::History => ready < seen.hold.dispatched_after,
                Clock::Takeover => ready < seen.hold.dispatched_after && seen.hold.consumer.is_some(),
                Clock::Settles => seen.hold.credited.is_some_and(|credited| ready <= credited),
            };
            if must_wait
                && was_ready
                && !may_skip_entries(ledger, evidence, ledger.span(seen.hold.dispatched_after, rival.receipt.received))
            {
                // Keep going, to report the earliest case.
                tally.violation = Some(witness(ledger, evidence, seen, rival));
            }
        }

        if rule == Rule::Returned && seen.receipt.is_fresh() {
            continue;
        }
        let Some(ready) = ready_after(ledger, evidence, seen) else { continue };
        tally.checked += 1;
        for (clock, ready) in [ready].into_iter().chain(taken_over_after(ledger, evidence, seen)) {
            let first = rivals.entry((level, clock)).or_insert((ready, seen));
            if ready < first.0 {
                *first = (ready, seen);
            }
        }
    }
    tally
}

/// Returns the position after which the message waited at its place in the queue, until the delivery `seen`.
fn ready_after(ledger: &Ledger<'_>, evidence: &Evidence, seen: Seen<'_>) -> Option<(Clock, Position)> {
    if seen.receipt.is_fresh() {
        return Some((Clock::History, seen.attempt.confirmed()?));
    }

    if !ledger.retry_delay(seen.receipt.queue).is_zero() {
        return None;
    }

    let before = evidence.previous(ledger, seen)?;
    let promises = ledger.promises(seen.receipt.queue);
    if !evidence.is_next_delivery(ledger, before, seen) || before.hold.is_requeued() && !promises.requeues_to_front {
        return None;
    }

    let is_same_channel = before.receipt.channel == seen.receipt.channel;
    if is_same_channel && before.hold.is_requeued() && promises.settles_in_order {
        return Some((Clock::Settles, before.hold.settled()?));
    }

    let returned_by = evidence.released_by(ledger, before);
    Some((Clock::History, ledger.history.events.partition_point(|event| event.at.0 <= returned_by) - 1))
}

/// Returns the previous delivery of the message, if it was to the active consumer that `seen` has replaced.
fn taken_over_after(ledger: &Ledger<'_>, evidence: &Evidence, seen: Seen<'_>) -> Option<(Clock, Position)> {
    if seen.receipt.is_fresh() || !ledger.retry_delay(seen.receipt.queue).is_zero() {
        return None;
    }

    let before = evidence.previous(ledger, seen)?;
    let was_lost = before.hold.consumer.is_some_and(|index| !evidence.consumers[index].is_cancelled);
    let is_successor = before.receipt.channel != seen.receipt.channel && seen.hold.consumer.is_some();
    let is_takeover = ledger.rules(seen.receipt.queue).single_active && was_lost && is_successor;
    is_takeover.then_some((Clock::Takeover, before.receipt.received))
}

/// Returns whether a node of Warren may have installed a snapshot in `span`. It then learns its assignments from the
/// snapshot, and may send them in another order.
pub(super) fn may_skip_entries(ledger: &Ledger<'_>, evidence: &Evidence, span: Span) -> bool {
    let installs = ledger.memoize(snapshot_times);
    if installs.get(installs.partition_point(|time| *time < span.from)).is_some_and(|time| *time <= span.to) {
        return true;
    }
    ledger.history.conditions.broker == Broker::Warren
        && !ledger.has_logs()
        && evidence.disturbances.has_node_fault(span)
}

fn snapshot_times(ledger: &Ledger<'_>) -> Vec<u64> {
    let installs = ledger.observations().filter(|(.., it)| matches!(it, Observation::SnapshotInstalled { .. }));
    installs.map(|(at, ..)| ledger.time(at).0).collect()
}

fn witness(ledger: &Ledger<'_>, evidence: &Evidence, seen: Seen<'_>, rival: Seen<'_>) -> Witness {
    let mut events = vec![seen.hold.dispatched_after, seen.receipt.received, rival.receipt.received];
    let mut explanation = format!(
        "{}, before {}, which was ready and arrived at {}",
        seen.describe(ledger),
        ledger.message(rival.attempt.id),
        ledger.clock(rival.receipt.received)
    );

    if ledger.level(rival.attempt) > ledger.level(seen.attempt) {
        explanation += " despite its higher priority";
    }
    if let Some(before) = evidence.previous(ledger, rival) {
        explanation += &format!("; {} had {}", ledger.client(before.receipt.channel), before.describe_release(ledger));
        events.extend(before.released(ledger));
    } else {
        events.extend(rival.attempt.confirmed());
    }
    Witness::new(explanation, events).about(Subject::Message(seen.attempt.id)).about(Subject::Message(rival.attempt.id))
}
