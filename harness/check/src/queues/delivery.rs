//! Checks which messages are delivered and how often: `no-phantom`, `no-fresh-duplicate` and `attempts-bound`.

use std::collections::BTreeMap;

use ferret_history::{Allowed, ClientId, PublishOutcome, QueueId};

use crate::evidence::{
    ledger::{Ledger, Sighting},
    verdict::{Judgement, Witness, seconds},
};

/// Checks that every delivered message was previously published to that queue. Deliveries of refused publishes, or of
/// publishes with an unknown outcome, are allowed and counted in the remark.
pub(crate) fn no_phantom(ledger: &Ledger<'_>) -> Judgement {
    const UNIT: &str = "deliveries";
    let checked = ledger.sightings.len() as u64;
    if let Some(witness) = ledger.sightings.iter().find_map(|sighting| phantom(ledger, sighting)) {
        return Judgement::violated(checked, UNIT, witness);
    }
    let (here, before) = (not_confirmed(ledger), ledger.history.forgotten.allowed);
    let (refused, unknown) = (here.refused + before.refused, here.unknown + before.unknown);
    let remark = (refused + unknown > 0).then(|| {
        format!("{unknown} deliveries of publishes with an unknown outcome, {refused} of refused ones: allowed")
    });
    Judgement::holds_with(checked, UNIT, remark)
}

/// Counts the deliveries of messages whose publish was refused or had an unknown outcome.
pub(crate) fn not_confirmed(ledger: &Ledger<'_>) -> Allowed {
    let mut allowed = Allowed::default();
    for sighting in &ledger.sightings {
        match sighting.attempt.and_then(|index| ledger.attempts[index as usize].outcome) {
            Some((PublishOutcome::Nacked | PublishOutcome::Returned, _)) => allowed.refused += 1,
            Some((PublishOutcome::Unknown, _)) => allowed.unknown += 1,
            _ => {}
        }
    }
    allowed
}

fn phantom(ledger: &Ledger<'_>, sighting: &Sighting) -> Option<Witness> {
    let who = ledger.client(sighting.channel);
    let queue = ledger.queue(sighting.queue);
    let when = ledger.clock(sighting.received);
    let Some(id) = sighting.delivery.message else {
        let sentence = format!(
            "{who} received a message from {queue} at {when} that was never published with this body and these properties"
        );
        return Some(Witness { sentence, events: vec![sighting.received] });
    };
    let name = ledger.message(id);
    let Some(index) = sighting.attempt else {
        let sentence = format!("{who} received {name} from {queue} at {when}, which was never published");
        return (!ledger.history.forgotten.has_message(id))
            .then(|| Witness { sentence, events: vec![sighting.received] });
    };
    let attempt = &ledger.attempts[index as usize];
    let published = ledger.clock(attempt.published);
    let sentence = if attempt.queue != sighting.queue {
        format!(
            "{name} was published to {} at {published}, but {who} received it from {queue} at {when}",
            ledger.queue(attempt.queue)
        )
    } else if attempt.published > sighting.received {
        format!("{who} received {name} at {when}, before it was published at {published}")
    } else {
        return None;
    };
    Some(Witness { sentence, events: vec![attempt.published, sighting.received] })
}

/// Checks that a message delivered again from the same queue has the `redelivered` flag.
///
/// Receipt order can differ from dispatch order: a redelivery to another channel may overtake the first delivery. An
/// unflagged (fresh) delivery is therefore a duplicate only if there is another unflagged delivery, or a delivery
/// received before this one can have been dispatched.
pub(crate) fn no_fresh_duplicate(ledger: &Ledger<'_>) -> Judgement {
    const UNIT: &str = "messages seen";
    let mut checked = 0;
    for attempt in ledger.attempts.iter().filter(|attempt| !attempt.sightings.is_empty()) {
        checked += 1;
        if attempt.sightings.len() < 2 {
            continue;
        }
        let mut seen: BTreeMap<QueueId, (Option<&Sighting>, &Sighting)> = BTreeMap::new();
        let mut on_channel: BTreeMap<_, &Sighting> = BTreeMap::new();
        for sighting in ledger.sightings_of(attempt).filter(|sighting| sighting.direct()) {
            let before = seen.get(&sighting.queue);
            if sighting.fresh() {
                let earlier = before
                    .and_then(|(fresh, first)| {
                        fresh.or_else(|| (first.received < sighting.dispatched_after).then_some(*first))
                    })
                    .or_else(|| on_channel.get(&(sighting.channel, sighting.queue)).copied());
                if let Some(earlier) = earlier {
                    let sentence = format!(
                        "{} was delivered to {} at {} and again to {} at {}, not flagged as redelivered",
                        ledger.message(attempt.id),
                        ledger.client(earlier.channel),
                        ledger.clock(earlier.received),
                        ledger.client(sighting.channel),
                        ledger.clock(sighting.received)
                    );
                    let events = vec![attempt.published, earlier.received, sighting.received];
                    return Judgement::violated(checked, UNIT, Witness { sentence, events });
                }
            }
            let entry = seen.entry(sighting.queue).or_insert((None, sighting));
            if sighting.fresh() {
                entry.0.get_or_insert(sighting);
            }
            on_channel.entry((sighting.channel, sighting.queue)).or_insert(sighting);
        }
    }
    Judgement::unless(checked, UNIT, ledger.sightings.iter().find_map(|sighting| fresh_long_after(ledger, sighting)))
}

/// Returns a witness if a pruned message is delivered without the `redelivered` flag. A message is pruned from the
/// history only after it has been delivered.
fn fresh_long_after(ledger: &Ledger<'_>, sighting: &Sighting) -> Option<Witness> {
    let forgotten = &ledger.history.forgotten;
    let id =
        sighting.delivery.message.filter(|id| sighting.fresh() && sighting.direct() && forgotten.has_message(*id))?;
    let sentence = format!(
        "{} was delivered and settled before {}, and delivered again to {} at {}, not flagged as redelivered",
        ledger.message(id),
        seconds(forgotten.until.0),
        ledger.client(sighting.channel),
        ledger.clock(sighting.received)
    );
    Some(Witness { sentence, events: vec![sighting.received] })
}

/// Checks that a queue holds no more copies of a sequence number than there were attempts to publish it.
///
/// A delivered attempt counts as one copy per delivery without the `redelivered` flag, and as at least one. This is a
/// lower bound, so the check has no false positives.
pub(crate) fn attempts_bound(ledger: &Ledger<'_>) -> Judgement {
    #[derive(Default)]
    struct Count {
        attempts: u64,
        entries: u64,
        events: Vec<usize>,
    }
    const UNIT: &str = "sequences";
    let mut counts: BTreeMap<(ClientId, u64, QueueId), Count> = BTreeMap::new();
    for attempt in ledger.attempts.iter().filter(|attempt| !attempt.letter) {
        let count = counts.entry((attempt.id.publisher, attempt.id.sequence, attempt.queue)).or_default();
        count.attempts += 1;
        count.events.push(attempt.published);
        let here =
            || ledger.sightings_of(attempt).filter(|sighting| sighting.queue == attempt.queue && sighting.direct());
        let fresh = here().filter(|sighting| sighting.fresh()).count() as u64;
        if here().next().is_some() {
            count.entries += fresh.max(1);
            count.events.extend(here().filter(|sighting| sighting.fresh()).map(|sighting| sighting.received));
        }
    }
    let mut strangers: Vec<_> = ledger
        .sightings
        .iter()
        .filter(|sighting| sighting.attempt.is_none())
        .filter_map(|sighting| Some((sighting.delivery.message?, sighting.queue, sighting.received)))
        .collect();
    strangers.sort_unstable();
    strangers.dedup_by_key(|(id, queue, _)| (*id, *queue));
    for (id, queue, received) in strangers {
        if let Some(count) = counts.get_mut(&(id.publisher, id.sequence, queue)) {
            count.entries += 1;
            count.events.push(received);
        }
    }
    let checked = counts.len() as u64;
    let witness = counts.into_iter().find(|(_, count)| count.entries > count.attempts).map(|(key, count)| {
        let publisher = ledger.history.clients.get(key.0.0 as usize).map_or("?", String::as_str);
        let sentence = format!(
            "{publisher}/{} was published {} times to {}, but at least {} copies of it were in the queue",
            key.1,
            count.attempts,
            ledger.queue(key.2),
            count.entries
        );
        Witness { sentence, events: count.events }
    });
    Judgement::unless(checked, UNIT, witness)
}
