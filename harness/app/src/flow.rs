//! Builds the [`Flow`] of a run from its recording and its calls.

use std::collections::{BTreeMap, BTreeSet};

use ferret_analysis::{
    findings::quoted,
    flow::{Answer, Flow, Instant, Message, Origin, Peer, ProcessChange, Transit, Word, Work},
    ledger::{
        message::Properties,
        recording::{Delivery, ExitCause, FLOW_MESSAGES_MAX, Publish, Recording, Seen, Settlement, Time},
    },
};
use ferret_events::{ChannelId, EventKind, Settle};
use ferret_scenario::{
    application::name_pattern,
    catalog::{celery, dramatiq, spring_amqp},
};
use serde_json::Value;

use crate::{processes::instance::Instance, proxy::links::CallLog};

const WORDS_MAX: usize = 96;
const NAME_BYTES_MAX: usize = 80;
/// The headers in which frameworks name a message.
const NAME_HEADERS: [&str; 2] = [celery::TASK_HEADER, spring_amqp::TYPE_HEADER];

/// Returns a flow that is not yet analysed.
pub fn flow(recording: &Recording, log: &CallLog, instances: &[Instance]) -> Flow {
    let mut flow = Flow {
        calls: log.calls.clone(),
        triggered: log.triggered.clone(),
        process_faults: log.process_faults.clone(),
        changes: changes(recording, instances),
        control_messages: (0..recording.publishes.len())
            .filter(|index| recording.publishes[*index].is_control_traffic())
            .collect::<BTreeSet<_>>(),
        is_truncated: log.is_truncated() || recording.publishes.len() > FLOW_MESSAGES_MAX,
        ..Flow::default()
    };

    let mut settlements: BTreeMap<ChannelId, Settlements> = BTreeMap::new();
    let mut deliveries = Vec::new();
    for (position, (forwarded, seen)) in recording.seen.iter().enumerate() {
        let passage = recording.passage(position);
        let at = Instant { at_ns: passage.sent, amqp_events: position, ..Instant::NEVER };
        let transit = Transit { held_ns: forwarded.0 - passage.sent, is_lost: passage.is_lost };
        match *seen {
            Seen::Published { index, .. } if index >= FLOW_MESSAGES_MAX => break,
            Seen::Published { index, .. } => flow.messages.push(message(recording, index, at, transit)),
            Seen::Delivered { index, .. } => deliveries.push((at, &recording.deliveries[index])),
            Seen::Event(EventKind::Settle { channel, tag, settle }) => {
                let is_ack = matches!(settle, Settle::Ack { .. });
                let answer = Answer { sent: at, is_ack, is_automatic: false, transit };
                settlements.entry(channel).or_default().add(SettleFrame { forwarded: forwarded.0, tag, answer });
            }
            Seen::Event(_) | Seen::Outcome { .. } => {}
        }
    }

    let by_publish = recording.deliveries_by_publish();
    let groups: BTreeMap<&str, &str> = instances.iter().map(|it| (&*it.owner.name, &*it.owner.group)).collect();
    for (began, delivery) in deliveries {
        let process = recording.connection(delivery.channel).service();
        let Some((process, group)) = process.and_then(|name| groups.get_key_value(name)) else { continue };

        let frame = settlements.get(&delivery.channel).and_then(|settlements| settlements.of(delivery));
        let without_frame =
            delivery.settled.map(|(at_ns, _)| if delivery.no_ack { began } else { Instant::end_of(at_ns) });
        let ended = frame.map(|answer| answer.sent).or(without_frame);

        let is_acked = matches!(delivery.settled, Some((_, Settlement::Acked)));
        let mut answer = frame;
        if is_acked && let Some(sent) = ended {
            // An automatic ack has no frame, and an ack in a transaction counts from its commit.
            let is_automatic = delivery.no_ack;
            let ack = answer.get_or_insert(Answer { sent, is_ack: true, is_automatic, transit: Transit::default() });
            // The proxy does not see a loss in the network or in a node. The redelivery proves it.
            ack.transit.is_lost |= delivery.publish.is_some_and(|index| is_redelivered(delivery, &by_publish[index]));
        }

        let origin = Origin::Delivery {
            message: delivery.publish.filter(|index| *index < flow.messages.len()),
            queue: name_pattern(&recording.queue(delivery.queue).name),
            is_redelivery: delivery.redelivered,
            is_acked,
            transit: Transit { held_ns: delivery.at - delivery.sent, is_lost: recording.came_too_late(delivery) },
            answer,
        };
        let peer = Peer { process: (*process).to_owned(), group: (*group).to_owned() };
        flow.works.push(Work { peer, origin, began, ended });
    }

    for index in recording.deliveries.iter().filter_map(|delivery| delivery.publish) {
        if let Some(message) = flow.messages.get_mut(index) {
            message.is_enqueued = true;
        }
    }
    flow
}

/// The acks, nacks and rejects of one channel.
#[derive(Default)]
struct Settlements {
    frames: Vec<SettleFrame>,
    lost_by_tag: BTreeMap<u64, Answer>,
}

struct SettleFrame {
    forwarded: Time,
    tag: u64,
    answer: Answer,
}

impl Settlements {
    fn add(&mut self, frame: SettleFrame) {
        if frame.answer.transit.is_lost {
            self.lost_by_tag.entry(frame.tag).or_insert(frame.answer);
        }
        self.frames.push(frame);
    }

    /// Returns the frame with which the consumer settled a delivery, or tried to.
    fn of(&self, delivery: &Delivery) -> Option<Answer> {
        if delivery.no_ack {
            return None;
        }

        let (settled, how) = delivery.settled?;
        let from = &self.frames[self.frames.partition_point(|frame| frame.forwarded < settled)..];
        let mut at_once = from.iter().take_while(|frame| frame.forwarded == settled);
        let own = at_once.clone().find(|frame| frame.tag == delivery.tag);
        let is_ack = how == Settlement::Acked;
        let covering = own.or_else(|| at_once.find(|frame| frame.tag > delivery.tag && frame.answer.is_ack == is_ack));
        covering.map(|frame| frame.answer).or_else(|| self.lost_by_tag.get(&delivery.tag).copied())
    }
}

/// Returns whether the queue's next delivery of the message is flagged. `all` are in the broker's order.
fn is_redelivered(delivery: &Delivery, all: &[&Delivery]) -> bool {
    let mut later = all.iter().skip_while(|other| !std::ptr::eq(**other, delivery)).skip(1);
    later
        .find(|next| next.queue == delivery.queue && next.deaths == delivery.deaths)
        .is_some_and(|next| next.redelivered)
}

fn message(recording: &Recording, index: usize, published: Instant, transit: Transit) -> Message {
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
        is_enqueued: false,
        transit,
        words: id
            .into_iter()
            .chain([&*body])
            .flat_map(ferret_analysis::wire::words)
            .map(Word::of)
            .take(WORDS_MAX)
            .collect(),
        body_hash: publish.body.hash,
        id: id.map(Word::of),
        id_text: properties.message_id.clone(),
        correlation_id: properties.correlation_id.as_deref().map(Word::of),
        has_reply_address: properties.has_reply_address,
        work: None,
    }
}

/// Returns the task, the actor or the type of a message, without its module or package.
pub(crate) fn name(publish: &Publish, properties: &Properties) -> Option<String> {
    let in_header = NAME_HEADERS.iter().find_map(|header| properties.headers.get(*header)?.as_str());
    let in_header = in_header.and_then(|name| name.rsplit('.').next());
    let name = in_header.or(properties.kind.as_deref()).or_else(|| dramatiq::actor(&publish.body.head))?;
    let is_name = (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
    is_name.then(|| name_pattern(name))
}

/// Returns the restarts, and the exits that are not the normal end of a process.
fn changes(recording: &Recording, instances: &[Instance]) -> Vec<ProcessChange> {
    let mut changes = Vec::new();
    for instance in instances {
        let process = &instance.owner.name;
        let change = |at_ns, end| ProcessChange { process: process.clone(), at_ns, end, is_injected: false };
        changes.extend(instance.lives.iter().skip(1).map(|life| change(life.from_ns, None)));
        let exits = instance.lives.iter().zip(recording.exits.get(process).into_iter().flatten());
        let abnormal = exits.filter(|(_, exit)| !matches!(exit.cause, ExitCause::Finished | ExitCause::Retired));
        for (life, exit) in abnormal {
            // A replaced process ends some time after its `deploy` has begun.
            let is_injected = matches!(exit.cause, ExitCause::Killed | ExitCause::Stopped) && !instance.is_replaced();
            changes.push(ProcessChange { is_injected, ..change(exit.at, life.end.clone()) });
        }
    }
    changes.sort_by_key(|change| change.at_ns);
    changes
}
