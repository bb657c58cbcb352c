//! Findings about consumers: acks, order, poison messages, and messages that are left or discarded.

use std::collections::{BTreeMap, BTreeSet};

use ferret_record::{Fact, Facts, FindingName, InvariantResult};

use super::{
    Case,
    fates::{Finding, Verdicts, automatic_deliveries},
    holds, quoted, violated_by, were,
};
use crate::ledger::{
    Evidence, Ledger, Loss, Outcome,
    message::Properties,
    recording::{Delivery, EndCause, Recording, Time},
};

pub(super) fn check(ledger: &Ledger<'_>, verdicts: &Verdicts<'_>) -> [InvariantResult; 6] {
    let recording = ledger.evidence.recording;
    let in_flight = ledger.with(|outcome| *outcome == Outcome::Lost(Loss::AutoAck)).len();
    let automatic = automatic_deliveries(ledger.evidence).count() + in_flight;
    let manual = recording.consumed().filter(|delivery| !delivery.no_ack).count();
    let deliveries = recording.consumed().count();
    let publishes = ledger.accounts.len();
    let acks = holds(
        FindingName::Acks,
        "the broker keeps a message until its consumer has finished it",
        automatic,
        "deliveries with automatic acks",
    );
    let poison =
        holds(FindingName::Poison, "a message that always fails ends in a dead-letter queue", deliveries, "deliveries");
    let drops = holds(FindingName::Drops, "queues discard no message", publishes, "publishes");
    let unacked = holds(FindingName::Unacked, "a consumer acks or rejects every delivery", manual, "deliveries");
    let unconsumed = holds(FindingName::Unconsumed, "consumers empty their queues", publishes, "publishes");
    [
        verdicts.report(Finding::Acks, acks),
        order(ledger.evidence),
        verdicts.report(Finding::Poison, poison),
        verdicts.report(Finding::Drops, drops),
        verdicts.report(Finding::Unacked, unacked),
        verdicts.report(Finding::Unconsumed, unconsumed),
    ]
}

/// Checks that messages are acked in publish order. Applies only to queues with a single active consumer, because
/// competing consumers always finish out of order.
fn order(evidence: &Evidence<'_>) -> InvariantResult {
    let Evidence { recording, topology, .. } = evidence;
    let ordered = recording.consumed().filter(|delivery| {
        let rules = topology.rules(delivery.queue, delivery.at);
        if !rules.single_active || !delivery.deaths.is_empty() {
            return false;
        }

        // The user has asked the queue to serve later messages first.
        let publish = delivery.publish.map(|index| &recording.publishes[index]);
        let has_delivery_time = publish.is_some_and(|it| evidence.delivery_time(it, delivery.queue).is_some());
        let is_delayed_retry = delivery.redelivered && rules.retry_delay_ms > 0;
        !has_delivery_time && !is_delayed_retry
    });
    let mut acks: Vec<_> =
        ordered.filter_map(|delivery| Some((delivery.acked()?, delivery.publish?, delivery))).collect();
    acks.sort_by_key(|(at, index, _)| (*at, *index));
    let mut finished = BTreeSet::new();
    let mut latest = BTreeMap::new();
    let mut cases = Vec::new();
    let mut handovers = 0;
    for (at, index, delivery) in
        acks.into_iter().filter(|(_, index, delivery)| finished.insert((delivery.queue, *index)))
    {
        let publish = &recording.publishes[index];
        let properties = Properties::decode(&publish.properties);
        let latest = latest
            .entry((delivery.queue, publish.channel, properties.priority, properties.number("x-delay")))
            .or_insert(index);
        if *latest > index {
            let message = quoted(recording, index);
            let queue = recording.queue(delivery.queue);
            let mut text =
                format!("acked {message} of queue {queue} after the later {}", recording.message_name(*latest));
            if is_after_handover(recording, delivery, at) {
                text += ". It had cancelled its consumer before, so two consumers worked at the same time";
                handovers += 1;
            }
            cases.push(Case { at, channel: delivery.channel, publish: Some(index), text });
        }
        *latest = index.max(*latest);
    }

    let facts = Facts::from(Fact::AckedOutOfOrder).with(Fact::WorkedAfterCancel, handovers == cases.len());
    violated_by(
        holds(
            FindingName::Order,
            "a single active consumer finishes messages in the order of their publishes",
            finished.len(),
            "acks of single active consumers",
        ),
        recording,
        cases,
        |count| format!("{} acked out of order", were(count)),
        facts,
    )
}

/// Returns whether the client had cancelled the consumer of `delivery`, and another one was served before `acked`.
fn is_after_handover(recording: &Recording, delivery: &Delivery, acked: Time) -> bool {
    let mut own = recording.consumers.iter().filter(|it| it.channel == delivery.channel && it.queue == delivery.queue);
    let cancelled = own.find_map(|consumer| match consumer.end {
        Some((at, EndCause::ByClient)) if (delivery.at..=acked).contains(&at) => Some(at),
        _ => None,
    });
    let Some(cancelled) = cancelled else { return false };

    let later = &recording.deliveries[recording.deliveries.partition_point(|other| other.at < cancelled)..];
    let mut before_ack = later.iter().take_while(|other| other.at <= acked);
    before_ack.any(|other| other.queue == delivery.queue && other.channel != delivery.channel)
}
