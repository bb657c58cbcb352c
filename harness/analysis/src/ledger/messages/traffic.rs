//! Copies the proxy's recording into the tables of the account.

use std::{collections::BTreeMap, time::Duration};

use ferret_check::fates::{
    BlindSpot, Death, Discard, DrainTimes, ObservedQueue, ObservedTraffic, PublishAnswer, QueueRemoval, Release,
    ReleaseKind, RouteTarget, SeenDelivery, SentMessage,
};
use ferret_events::{ChannelId, Nanos, QueueId};

use super::{Evidence, Routed};
use crate::ledger::{
    intervals::Intervals,
    message,
    recording::{Answer, Delivery, EndCause, NEVER, Settlement, Time},
    topology::{Window, bound},
};

/// `deliveries` has those of each publish. The id of a delivery is its index there.
pub(super) fn observed(
    evidence: &Evidence<'_>,
    routed: &[Routed<'_>],
    deliveries: &[Vec<&Delivery>],
) -> ObservedTraffic {
    let recording = evidence.recording;
    let ids = (0..).map(QueueId).take(recording.queues.len());
    let mut queues: Vec<ObservedQueue> = ids.map(|id| queue(evidence, id)).collect();
    add_gets(evidence, &mut queues);
    add_idle_consumers(evidence, &mut queues);
    add_ended_consumers(evidence, &mut queues);

    let last_event = recording.seen.last().map_or(0, |(at, _)| at.0);
    let end = last_event.max(recording.observed_until);
    ObservedTraffic {
        messages: routed.iter().zip(deliveries).map(|(routed, own)| sent_message(evidence, routed, own)).collect(),
        queues,
        healed: Nanos(evidence.disturbances.active.iter().last().map_or(0, |(_, to)| to.min(end))),
        end: Nanos(end),
    }
}

fn sent_message(evidence: &Evidence<'_>, routed: &Routed<'_>, deliveries: &[&Delivery]) -> SentMessage {
    let Routed { publish, properties, route, window, delay, .. } = routed;
    let answer = match publish.answer {
        Some((_, Answer::Confirmed)) => PublishAnswer::Confirmed,
        Some((_, Answer::Nacked)) => PublishAnswer::Nacked,
        Some((_, Answer::RolledBack)) => PublishAnswer::RolledBack,
        Some((_, Answer::Interrupted)) | None if publish.confirms => PublishAnswer::Missing,
        Some((_, Answer::Interrupted)) | None => PublishAnswer::NotRequested,
    };

    // The plugin for delayed exchanges returns messages that it routes later.
    let mut targets = Vec::new();
    if !publish.was_returned_to_publisher() || route.delays || !deliveries.is_empty() {
        targets
            .extend(route.queues.iter().map(|(queue, certainty)| RouteTarget { queue: *queue, certainty: *certainty }));
    }

    let inherited = properties.deaths();
    let deliveries = deliveries.iter().enumerate().map(|(id, it)| seen_delivery(evidence, id, it, &inherited));
    SentMessage {
        sent: Nanos(publish.at),
        channel: publish.channel,
        answer,
        targets,
        entered: (*window).into(),
        delay: delay.map(Duration::from_nanos),
        ttl: properties.expiration.map(Duration::from_nanos),
        has_own_deaths: !inherited.is_empty(),
        deliveries: deliveries.collect(),
    }
}

/// `inherited` are the entries of `x-death` that the publisher has sent itself.
fn seen_delivery(
    evidence: &Evidence<'_>,
    id: usize,
    delivery: &Delivery,
    inherited: &[message::Death],
) -> SeenDelivery {
    let recording = evidence.recording;
    let mut deaths = Vec::new();
    for death in delivery.deaths.iter().filter(|death| !inherited.contains(death)) {
        let reason = match death.reason.as_str() {
            "expired" => Discard::Expired,
            "maxlen" => Discard::LengthLimit,
            "delivery_limit" => Discard::DeliveryLimit,
            _ => Discard::Rejected,
        };
        let queue = recording.find_queue(&recording.queue(delivery.queue).sibling(&death.queue));
        deaths.push(Death { queue, reason, count: death.count });
    }

    SeenDelivery {
        id,
        queue: delivery.queue,
        dispatched_after: Nanos(delivery.sent),
        received: Nanos(delivery.at),
        // A stream delivers a message to each reader, and never sets the flag.
        is_redelivered: delivery.redelivered || evidence.topology.rules(delivery.queue, delivery.at).is_stream(),
        returns: Some(delivery.returns),
        deaths,
        is_drained: recording.connection(delivery.channel).is_drain,
        release: delivery.settled.map(|(at, settlement)| release(evidence, delivery.channel, at, settlement)),
    }
}

fn release(evidence: &Evidence<'_>, channel: ChannelId, at: Time, settlement: Settlement) -> Release {
    let kind = match settlement {
        Settlement::Acked => ReleaseKind::Acked,
        Settlement::Rejected => ReleaseKind::Rejected,
        Settlement::Requeued => ReleaseKind::Requeued,
    };

    // The broker applies the settles of a channel before it answers its close.
    let applied_by = evidence.disturbances.latest(at);
    let end = evidence.recording.channel(channel).end.as_ref();
    let is_certain = end.is_none_or(|(ended, cause)| *cause == EndCause::ByClient || applied_by < *ended);
    Release { kind, at: Nanos(at), applied_by: bound(applied_by), is_certain }
}

fn queue(evidence: &Evidence<'_>, id: QueueId) -> ObservedQueue {
    let removals = evidence.topology.removals(id).iter();
    let removals = removals.map(|it| QueueRemoval { range: it.window.into(), cause: it.cause, messages: it.messages });

    let drained = evidence.recording.drained.get(&id).map(|drained| Nanos(drained.at));
    let mut queue = ObservedQueue {
        keeps_order: true,
        removals: removals.collect(),
        drain: drained.map(|at| DrainTimes { emptied: at, last_look: at, ended: at }),
        ..ObservedQueue::default()
    };
    queue.add_operator_effects(id, &evidence.operator);
    queue
}

fn add_gets(Evidence { recording, disturbances, .. }: &Evidence<'_>, queues: &mut [ObservedQueue]) {
    for get in &recording.gets {
        let queue = &mut queues[get.queue.0 as usize];
        match get.answered {
            Some(answered) if get.was_empty => queue.found_empty.push(Window::new(get.asked, answered).into()),
            Some(_) => {}
            None => {
                let end = recording.channel(get.channel).end.as_ref();
                let range = Window::new(get.asked, end.map_or(NEVER, |(at, _)| disturbances.latest(*at))).into();
                add_blind_spot(queue, BlindSpot { range, deliveries_max: Some(1) }, get.no_ack);
            }
        }
    }
}

fn add_idle_consumers(Evidence { recording, topology, disturbances, .. }: &Evidence<'_>, queues: &mut [ObservedQueue]) {
    let mut busy: BTreeMap<ChannelId, Vec<(Time, Time)>> = BTreeMap::new();
    for delivery in &recording.deliveries {
        busy.entry(delivery.channel).or_default().push((delivery.at, delivery.until()));
    }

    let now = recording.seen.last().map_or(0, |(at, _)| at.0);
    let mut not_idle: BTreeMap<ChannelId, Intervals> = BTreeMap::new();
    for consumer in &recording.consumers {
        // Only the active one of several consumers gets messages.
        let Some(attached) = consumer.attached else { continue };
        if topology.rules(consumer.queue, attached).single_active {
            continue;
        }

        let not_idle = not_idle.entry(consumer.channel).or_insert_with(|| {
            let connection = recording.connection(consumer.channel);
            let mut intervals = busy.remove(&consumer.channel).unwrap_or_default();
            intervals.extend(connection.unread.iter().chain(&connection.blocked));
            intervals.extend(disturbances.node_failure(connection).map(|at| (at, NEVER)));
            intervals.extend(disturbances.felt.iter());
            intervals.into_iter().collect()
        });
        for (from, to) in not_idle.gaps(attached, consumer.until().min(now)) {
            queues[consumer.queue.0 as usize].idle.push(Window::new(from, to).into());
        }
    }
}

/// The queue can have sent deliveries that the proxy never saw, from shortly before a consumer ended.
fn add_ended_consumers(Evidence { recording, disturbances, .. }: &Evidence<'_>, queues: &mut [ObservedQueue]) {
    for consumer in recording.consumers.iter().filter(|consumer| consumer.end.is_some()) {
        let was_reading = recording.connection(consumer.channel).unread.is_empty();
        let from = if was_reading { disturbances.earliest(consumer.until()) } else { 0 };
        let range = Window::new(from.max(consumer.last_delivery + 1), disturbances.latest(consumer.until())).into();

        let is_limited = consumer.prefetch > 0 && !consumer.no_ack;
        let deliveries_max = is_limited.then_some(consumer.prefetch.into());
        add_blind_spot(&mut queues[consumer.queue.0 as usize], BlindSpot { range, deliveries_max }, consumer.no_ack);
    }
}

fn add_blind_spot(queue: &mut ObservedQueue, spot: BlindSpot, no_ack: bool) {
    queue.lost_deliveries.push(spot);
    if no_ack {
        queue.lost_without_acks.push(spot);
    }
}
