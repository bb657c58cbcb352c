//! Summarizes the connections and the messages of the scenario's processes, for an exploration.

use ferret_analysis::{
    findings::OrphanedTags,
    ledger::{
        message::Properties,
        recording::{ExitCause, Publish, Recording},
    },
};
use ferret_events::ChannelId;
use ferret_record::traffic::{ConnectionTraffic, DeliveryTraffic, MessageTraffic, Subscription, Traffic};

/// A run with more publishes lists none, because an incomplete list would suggest that messages are missing.
const MESSAGES_MAX: usize = 10_000;

pub fn traffic(recording: &Recording) -> Traffic {
    let messages = if recording.publishes.len() <= MESSAGES_MAX { messages(recording) } else { Vec::new() };
    let has_orderly_stop = recording.exits.values().flatten().any(|exit| exit.cause == ExitCause::Stopped);
    Traffic { connections: connections(recording), messages, has_orderly_stop }
}

fn connections(recording: &Recording) -> Vec<ConnectionTraffic> {
    let mut all = Vec::new();
    for connection in &recording.connections {
        all.push(connection.service().map(|process| ConnectionTraffic {
            process: process.to_owned(),
            name: connection.name.clone(),
            opened_ns: connection.opened,
            heartbeat_ns: connection.heartbeat,
            ended_ns: connection.end.as_ref().map(|(at, _)| *at),
            ..ConnectionTraffic::default()
        }));
    }
    let index_of = |channel: ChannelId| recording.channel(channel).client.0 as usize;
    for consumer in &recording.consumers {
        if let Some(connection) = &mut all[index_of(consumer.channel)] {
            let queue = recording.queue(consumer.queue).name.to_string();
            connection.subscriptions.push(Subscription { queue, at_ns: consumer.asked });
        }
    }
    for delivery in &recording.deliveries {
        if let Some(connection) = &mut all[index_of(delivery.channel)] {
            connection.received_from.insert(recording.queue(delivery.queue).name.to_string());
        }
    }
    for publish in &recording.publishes {
        if let Some(connection) = &mut all[index_of(publish.channel)] {
            connection.published_to.insert((publish.address.exchange.name.to_string(), publish.address.key.clone()));
        }
    }
    all.into_iter().flatten().collect()
}

fn messages(recording: &Recording) -> Vec<MessageTraffic> {
    let message = |publish: &Publish| MessageTraffic {
        id: id_of(publish),
        publisher: recording.client_name(publish.channel).to_owned(),
        published_ns: publish.at,
        is_confirmed: publish.confirmed().is_some(),
        deliveries: Vec::new(),
    };
    let mut messages: Vec<MessageTraffic> = recording.publishes.iter().map(message).collect();
    let orphans = OrphanedTags::of(recording);
    for delivery in recording.consumed() {
        let Some(message) = delivery.publish.and_then(|index| messages.get_mut(index)) else { continue };
        message.deliveries.push(DeliveryTraffic {
            process: recording.client_name(delivery.channel).to_owned(),
            queue: recording.queue(delivery.queue).name.to_string(),
            at_ns: delivery.at,
            acked_ns: delivery.acked(),
            has_automatic_ack: delivery.no_ack,
            tag: delivery.tag,
            earlier_holder: orphans.namesake(delivery).and_then(|earlier| earlier.publish),
        });
    }
    messages
}

fn id_of(publish: &Publish) -> Option<String> {
    let is_whole_body = publish.body.bytes == publish.body.preview.len() as u64;
    let body = str::from_utf8(&publish.body.preview).ok().filter(|body| is_whole_body && !body.is_empty());
    Properties::decode(&publish.properties).message_id.or(body.map(str::to_owned))
}
