//! Finds the declarations and settings that one broker accepts and another refuses or ignores.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};

use ferret_events::releases::DEFAULT_CHANNEL_MAX;
use ferret_events::{ChannelId, ClientId, QueueId};
use ferret_scenario::QueueKind;
use ferret_scenario::rabbitmq::removed_argument;

use super::{Case, Run};
use crate::ledger::{
    recording::{Connection, Recording, Time},
    topology::{Change, QueueSpec, RemovalCause},
};

/// The smallest `frame_max` that RabbitMQ accepts since version 4.1. The AMQP specification permits 4096.
const RABBITMQ_FRAME_BYTES_MIN: u32 = 8192;

/// A `queue.declare` that is not passive, and that the broker did not refuse.
pub(super) struct Declaration<'a> {
    pub at: Time,
    /// The first channel of the declaring connection.
    pub channel: ChannelId,
    pub queue: QueueId,
    pub spec: &'a QueueSpec,
}

impl Declaration<'_> {
    fn case(&self, run: &Run<'_>, how: &str) -> Case {
        let queue = run.ledger.evidence.recording.queue(self.queue);
        Case { at: self.at, channel: self.channel, publish: None, text: format!("declared queue {queue} {how}") }
    }

    /// Returns the type that RabbitMQ gives to a new queue with this declaration.
    pub(super) fn kind(&self, run: &Run<'_>) -> QueueKind {
        run.ledger.evidence.topology.declared_kind(self.queue, self.spec)
    }
}

/// Returns the declarations in order.
pub(super) fn all(recording: &Recording) -> Vec<Declaration<'_>> {
    let first_channels = first_channels(recording);
    let declarations = recording.requests.iter().filter_map(|request| {
        let Some(Change::DeclareQueue(Some(queue), Some(spec))) = &request.change else { return None };
        Some(Declaration { at: request.asked, channel: *first_channels.get(&request.client)?, queue: *queue, spec })
    });
    declarations.filter(|declaration| !recording.connection(declaration.channel).is_drain).collect()
}

/// RabbitMQ's deprecated feature `transient_nonexcl_queues`. An auto-delete queue is no exception.
pub(super) fn transient_queues(run: &Run<'_>) -> Vec<Case> {
    let transient = run.declarations.iter().filter(|it| !it.spec.durable && !it.spec.exclusive);
    transient.map(|it| it.case(run, "as neither durable nor exclusive")).collect()
}

/// RabbitMQ's deprecated feature `global_qos`. A prefetch of zero counts too: without the flag, it removes the limit of
/// later consumers.
pub(super) fn global_prefetch(run: &Run<'_>) -> Vec<Case> {
    let channels = run.ledger.evidence.recording.channels.iter().enumerate();
    let cases = channels.filter_map(|(index, channel)| {
        let &(at, prefetch) = channel.shared_prefetch.first()?;
        let text = format!("sent `basic.qos` with a prefetch of {prefetch} and `global = true`");
        Some(Case { at, channel: ChannelId(index as u32), publish: None, text })
    });
    cases.collect()
}

pub(super) fn removed_arguments(run: &Run<'_>) -> Vec<Case> {
    let cases = run.declarations.iter().filter_map(|declaration| {
        let argument = removed_argument(&declaration.spec.arguments)?;
        Some(declaration.case(run, &format!("with `{argument}`")))
    });
    cases.collect()
}

pub(super) fn delayed_exchanges(run: &Run<'_>) -> Vec<Case> {
    let recording = run.ledger.evidence.recording;
    let first_channels = first_channels(recording);
    let cases = recording.requests.iter().filter_map(|request| match &request.change {
        Some(Change::DeclareExchange(name, spec)) if spec.kind == "x-delayed-message" => {
            let text = format!("declared exchange {name} with the type `x-delayed-message`");
            Some(Case { at: request.asked, channel: *first_channels.get(&request.client)?, publish: None, text })
        }
        _ => None,
    });
    cases.collect()
}

pub(super) fn small_frames(run: &Run<'_>) -> Vec<Case> {
    let recording = run.ledger.evidence.recording;
    let cases = (0..recording.channels.len() as u32).map(ChannelId).filter_map(|channel| {
        let Connection { frame_max, opened, is_drain, .. } = *recording.connection(channel);
        let is_refused = (1..RABBITMQ_FRAME_BYTES_MIN).contains(&frame_max) && !is_drain;
        is_refused.then(|| Case {
            at: opened,
            channel,
            publish: None,
            text: format!("connected with a `frame_max` of {frame_max}"),
        })
    });
    cases.collect()
}

/// Finds the channels that were opened while their connection had as many as RabbitMQ 4.4 allows.
pub(super) fn many_channels(run: &Run<'_>) -> Vec<Case> {
    let mut ends_by_client: BTreeMap<_, BinaryHeap<Reverse<Time>>> = BTreeMap::new();
    let mut cases = Vec::new();
    for (id, channel) in (0..).map(ChannelId).zip(&run.ledger.evidence.recording.channels) {
        let ends = ends_by_client.entry(channel.client).or_default();
        while ends.peek().is_some_and(|Reverse(end)| *end <= channel.opened) {
            ends.pop();
        }

        ends.push(Reverse(channel.end.as_ref().map_or(Time::MAX, |(at, _)| *at)));
        if ends.len() == usize::from(DEFAULT_CHANNEL_MAX) + 1 {
            let text = format!("had more than {DEFAULT_CHANNEL_MAX} channels on one connection");
            cases.push(Case { at: channel.opened, channel: id, publish: None, text });
        }
    }
    cases
}

pub(super) fn ignored_policies(run: &Run<'_>) -> Vec<Case> {
    let topology = &run.ledger.evidence.topology;
    let case = |it: &Declaration<'_>| Some(it.case(run, &topology.ignored_policy(it.queue, it.spec)?));
    run.declarations.iter().filter_map(case).collect()
}

pub(super) fn delayed_retries(run: &Run<'_>) -> Vec<Case> {
    let delaying = run.declarations.iter().filter(|it| it.spec.arguments.contains_key("x-delayed-retry-type"));
    delaying.map(|it| it.case(run, "with `x-delayed-retry-type`")).collect()
}

/// Compares only declarations with each other, because Warren exports a durable classic queue as a quorum queue.
pub(super) fn changed_types(run: &Run<'_>) -> Vec<Case> {
    let mut latest = BTreeMap::new();
    let mut cases = Vec::new();
    for declaration in &run.declarations {
        let Some(previous) = latest.insert(declaration.queue, declaration) else { continue };
        let old_kind = previous.kind(run);
        let new_kind = declaration.kind(run);
        if old_kind != new_kind && !may_be_deleted(run, declaration.queue, previous.at, declaration.at) {
            cases.push(
                declaration
                    .case(run, &format!("as a {} queue, although it was a {} queue", new_kind.name(), old_kind.name())),
            );
        }
    }
    cases
}

pub(super) fn quorum_priorities(run: &Run<'_>) -> Vec<Case> {
    let with_priorities = run.declarations.iter().filter(|it| it.spec.arguments.contains_key("x-max-priority"));
    let refused = with_priorities.filter(|it| it.kind(run) == QueueKind::Quorum);
    refused.map(|it| it.case(run, "as a quorum queue with `x-max-priority`")).collect()
}

/// Returns whether `queue` may have been deleted within `from..=to`.
pub(super) fn may_be_deleted(run: &Run<'_>, queue: QueueId, from: Time, to: Time) -> bool {
    let removals = run.ledger.evidence.topology.removals(queue);
    removals.iter().any(|removal| removal.cause != RemovalCause::Purge && removal.window.overlaps(from, to))
}

fn first_channels(recording: &Recording) -> BTreeMap<ClientId, ChannelId> {
    let mut first_channels = BTreeMap::new();
    for (index, channel) in recording.channels.iter().enumerate() {
        first_channels.entry(channel.client).or_insert(ChannelId(index as u32));
    }
    first_channels
}
