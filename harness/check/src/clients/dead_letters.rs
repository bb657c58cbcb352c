//! Part of `dead-letter`: each dead letter has an `x-death` header, whose reason and count fit what clients did.
//! It no longer has an `expiration` property.

use std::collections::BTreeMap;

use ferret_events::{EventKind, QueueId};
use warren_platform::Reason;

use super::evidence::{Evidence, Seen};
use crate::analysis::{
    ledger::Ledger,
    queue_rules::{dead_letter_targets, describe_drop_reason, discard_of},
    subjects::Subject,
    verdict::{Tally, Witness},
};

pub(crate) fn check_causes(ledger: &Ledger<'_>, evidence: &Evidence) -> Tally {
    let mut latest = BTreeMap::new();
    let mut next = 0;
    for (at, event) in ledger.external_events() {
        let violation = match event.kind {
            EventKind::Deliver { channel, .. } | EventKind::GetReply { channel, delivery: Some(_), .. } => {
                let seen = evidence.seen(ledger, next);
                next += 1;
                latest.insert(channel, seen);
                seen.and_then(|seen| find_missing_header(ledger, seen))
            }
            EventKind::CameDead { channel, from, reason, count } => {
                let seen = latest.get(&channel).copied().flatten();
                seen.and_then(|seen| find_wrong_cause(ledger, evidence, seen, from, reason, count))
            }
            EventKind::KeptExpiration { channel } => {
                latest.get(&channel).copied().flatten().map(|seen| kept_expiration(ledger, seen))
            }
            _ => None,
        };
        if let Some(mut witness) = violation {
            witness.events.push(at);
            return Tally::violated(0, witness);
        }
    }

    // The check of the headers' routes has counted the dead letters.
    Tally::NOTHING_CHECKED
}

fn find_missing_header(ledger: &Ledger<'_>, seen: Seen<'_>) -> Option<Witness> {
    // A lock's clients do not read the header, and an unfinished history may end before the header's event.
    let is_recorded = !ledger.history.locks.contains(&seen.receipt.queue) && !ledger.is_partial;
    if !seen.attempt.via_dead_letter || seen.receipt.dead_lettered || seen.receipt.shovelled || !is_recorded {
        return None;
    }

    let explanation =
        format!("{} without a valid x-death header, although only dead-lettering leads there", seen.describe(ledger));
    Some(
        Witness::new(explanation, vec![seen.attempt.published])
            .about(Subject::Channel(seen.receipt.channel))
            .about(Subject::Queue(seen.receipt.queue)),
    )
}

/// RabbitMQ's page "Dead Letter Exchanges" promises to remove the property.
fn kept_expiration(ledger: &Ledger<'_>, seen: Seen<'_>) -> Witness {
    let explanation = format!(
        "{} as a dead letter that still has its `expiration` property, so it can expire again",
        seen.describe(ledger)
    );
    Witness::new(explanation, vec![seen.attempt.published, seen.receipt.received])
        .about(Subject::Queue(seen.receipt.queue))
}

fn find_wrong_cause(
    ledger: &Ledger<'_>,
    evidence: &Evidence,
    seen: Seen<'_>,
    from: QueueId,
    reason: Reason,
    count: u32,
) -> Option<Witness> {
    let source = ledger.copy_in(seen.attempt.id, from)?;
    let is_in_cycle = dead_letter_targets(ledger.history, &[from]).contains(&from);

    let problem = if !ledger.may_discard(source, discard_of(reason), ledger.time(seen.receipt.received)) {
        match reason {
            Reason::Rejected => "no client had rejected it without requeue",
            Reason::Expired => "it was not in that queue for the length of a TTL",
            Reason::Length => "that queue cannot have been full",
            Reason::DeliveryLimit => "it cannot have returned that often",
        }
    } else if count > 1 && !is_in_cycle {
        "its x-death count is above 1, and no route leads back to that queue"
    } else if reason == Reason::Rejected && count as usize > source.receipts.len() {
        "its x-death count exceeds the number of its deliveries"
    } else {
        return None;
    };

    let explanation = format!(
        "{} as a dead letter of {}, because {}; but {problem}",
        seen.describe(ledger),
        ledger.queue(from),
        describe_drop_reason(reason)
    );
    let mut events = vec![source.published, seen.receipt.received];
    for earlier in evidence.deliveries_of(ledger, source) {
        events.push(earlier.receipt.received);
        events.extend(earlier.hold.settled());
    }
    Some(Witness::new(explanation, events))
}
