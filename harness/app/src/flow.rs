//! Builds the [`Flow`] of a run from its recording and its calls.

use std::collections::BTreeMap;

use ferret_events::{ChannelId, EventKind};
use ferret_flow::{Flow, Instant, Message, Origin, Peer, ProcessChange, Word, Work};
use ferret_model::application::name_pattern;
use serde_json::Value;

use crate::{
    findings::quoted,
    links::CallLog,
    message::Properties,
    recording::{Delivery, ExitCause, Publish, Recording, Seen, Settlement},
    services::instance::Instance,
};

/// The flow has the first this many messages of a run.
pub const MESSAGES_MAX: usize = 10_000;
const WORDS_MAX: usize = 96;
const NAME_BYTES_MAX: usize = 80;
/// The headers in which Celery and Spring AMQP name a message.
const NAME_HEADERS: [&str; 2] = ["task", "__TypeId__"];

/// Returns a flow that is not yet analysed.
pub fn flow(recording: &Recording, log: &CallLog, instances: &[Instance]) -> Flow {
    let mut flow = Flow {
        calls: log.calls.clone(),
        triggered: log.triggered.clone(),
        changes: changes(recording, instances),
        is_truncated: log.is_truncated() || recording.publishes.len() > MESSAGES_MAX,
        ..Flow::default()
    };
    // The positions of the settlements of each channel, with their times and tags.
    let mut settlements: BTreeMap<ChannelId, Vec<(Instant, u64)>> = BTreeMap::new();
    let mut deliveries = Vec::new();
    for (position, (at, seen)) in recording.seen.iter().enumerate() {
        let at = Instant { at_ns: at.0, amqp_events: position, ..Instant::NEVER };
        match *seen {
            Seen::Published { index, .. } if index >= MESSAGES_MAX => break,
            Seen::Published { index, .. } => flow.messages.push(message(recording, index, at)),
            Seen::Delivered { index, .. } => deliveries.push((at, &recording.deliveries[index])),
            Seen::Event(EventKind::Settle { channel, tag, .. }) => {
                settlements.entry(channel).or_default().push((at, tag))
            }
            Seen::Event(_) | Seen::Outcome { .. } => {}
        }
    }
    let groups: BTreeMap<&str, &str> = instances.iter().map(|it| (&*it.owner.name, &*it.owner.group)).collect();
    for (began, delivery) in deliveries {
        let process = recording.connection(delivery.channel).service();
        let Some((process, group)) = process.and_then(|name| groups.get_key_value(name)) else { continue };
        let settled = settlement(delivery, settlements.get(&delivery.channel).map_or(&[], Vec::as_slice));
        let is_acked = matches!(delivery.settled, Some((_, Settlement::Acked)));
        let origin = Origin::Delivery {
            message: delivery.publish.filter(|index| *index < flow.messages.len()),
            queue: name_pattern(&recording.queue(delivery.queue).name),
            is_redelivery: delivery.redelivered,
            is_acked,
            is_rejected: !is_acked && settled.is_some(),
        };
        let without_frame =
            delivery.settled.map(|(at_ns, _)| if delivery.no_ack { began } else { Instant::end_of(at_ns) });
        let ended = settled.or(without_frame);
        let peer = Peer { process: (*process).to_owned(), group: (*group).to_owned() };
        flow.works.push(Work { peer, origin, began, ended });
    }
    flow
}

/// Returns when the consumer sent the frame that settled a delivery. `settlements` are those of its channel.
fn settlement(delivery: &Delivery, settlements: &[(Instant, u64)]) -> Option<Instant> {
    let (at_ns, _) = delivery.settled.filter(|_| !delivery.no_ack)?;
    let from = &settlements[settlements.partition_point(|(at, _)| at.at_ns < at_ns)..];
    let at_once = || from.iter().take_while(|(at, _)| at.at_ns == at_ns);
    let own =
        at_once().find(|(_, tag)| *tag == delivery.tag).or_else(|| at_once().find(|(_, tag)| *tag > delivery.tag));
    own.map(|(at, _)| *at)
}

fn message(recording: &Recording, index: usize, published: Instant) -> Message {
    let publish = &recording.publishes[index];
    let properties = Properties::decode(&publish.properties);
    let task_id = properties.headers.get("id").and_then(Value::as_str);
    let id = properties.message_id.as_deref().or(task_id);
    let body = String::from_utf8_lossy(&publish.body.head);
    Message {
        description: quoted(recording, index),
        name: name(publish, &properties),
        publisher: recording.client_name(publish.channel).to_owned(),
        published,
        words: id.into_iter().chain([&*body]).flat_map(ferret_wire::words).map(Word::of).take(WORDS_MAX).collect(),
        body_hash: publish.body.hash,
        id: id.map(Word::of),
        id_text: properties.message_id.clone(),
        work: None,
    }
}

/// Returns the task, the actor or the type of a message, without its module or package.
fn name(publish: &Publish, properties: &Properties) -> Option<String> {
    let in_header = NAME_HEADERS.iter().find_map(|header| properties.headers.get(*header)?.as_str());
    let in_header = in_header.and_then(|name| name.rsplit('.').next());
    let name = in_header.or(properties.kind.as_deref()).or_else(|| dramatiq_actor(&publish.body.head))?;
    let is_name = (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
    is_name.then(|| name_pattern(name))
}

/// The body may be cut off, so it is not parsed as JSON.
fn dramatiq_actor(body: &[u8]) -> Option<&str> {
    let text = body.utf8_chunks().next()?.valid();
    let (_, rest) = text.split_once("\"actor_name\":")?;
    Some(rest.trim_start().strip_prefix('"')?.split_once('"')?.0)
}

/// Returns the restarts, and the exits that are not the normal end of a process.
fn changes(recording: &Recording, instances: &[Instance]) -> Vec<ProcessChange> {
    let mut changes = Vec::new();
    for instance in instances {
        let process = &instance.owner.name;
        let change = |at_ns, end| ProcessChange { process: process.clone(), at_ns, end };
        changes.extend(instance.lives.iter().skip(1).map(|life| change(life.from_ns, None)));
        let exits = instance.lives.iter().zip(recording.exits.get(process).into_iter().flatten());
        let abnormal = exits.filter(|(_, exit)| !matches!(exit.cause, ExitCause::Finished | ExitCause::Retired));
        changes.extend(abnormal.map(|(life, exit)| change(exit.at, life.end.clone())));
    }
    changes.sort_by_key(|change| change.at_ns);
    changes
}
