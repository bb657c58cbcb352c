//! Figures of a history, for the cases of `keys`. They cover the load unless they say otherwise. Times are in
//! milliseconds.

use std::collections::{BTreeMap, BTreeSet};

use ferret_engine::FinishedRun;
use ferret_events::{ChannelId, Delivery, Event, EventKind, MessageId, PublishOutcome};

const MS: u64 = 1_000_000;

fn load(run: &FinishedRun) -> impl Iterator<Item = &Event> {
    run.history.events.iter().take_while(|event| event.kind != EventKind::LoadStopped)
}

/// Counts the events of the load that match a pattern.
macro_rules! count {
    ($($pattern:tt)+) => {
        |run| $crate::across::measures::count_of(run, |kind| matches!(kind, $($pattern)+))
    };
}
pub(super) use count;

/// Returns the time of the last event of the whole run that matches a pattern, or 0.
macro_rules! last {
    ($($pattern:tt)+) => {
        |run| $crate::across::measures::last_of(run, |kind| matches!(kind, $($pattern)+))
    };
}
pub(super) use last;

pub fn count_of(run: &FinishedRun, matches: fn(&EventKind) -> bool) -> u64 {
    load(run).filter(|event| matches(&event.kind)).count() as u64
}

pub fn last_of(run: &FinishedRun, matches: fn(&EventKind) -> bool) -> u64 {
    run.history.events.iter().rfind(|event| matches(&event.kind)).map_or(0, |event| event.at.0 / MS)
}

pub fn published(run: &FinishedRun) -> u64 {
    count_of(run, |kind| matches!(kind, EventKind::Publish { .. }))
}

pub fn first_publish(run: &FinishedRun) -> u64 {
    load(run).find(|event| matches!(event.kind, EventKind::Publish { .. })).map_or(0, |event| event.at.0 / MS)
}

pub fn confirmed(run: &FinishedRun) -> u64 {
    count_of(run, |kind| matches!(kind, EventKind::PublishOutcome { outcome: PublishOutcome::Confirmed, .. }))
}

/// Returns the median time from a publish to the first later event that `message_of` attributes to it.
fn median_since_publish(run: &FinishedRun, message_of: fn(&EventKind) -> Option<MessageId>) -> u64 {
    let mut sent = BTreeMap::new();
    let mut times = Vec::new();
    for event in &run.history.events {
        if let EventKind::Publish { message, .. } = event.kind {
            sent.insert(message, event.at.0);
        }
        times.extend(message_of(&event.kind).and_then(|message| sent.remove(&message)).map(|at| event.at.0 - at));
    }
    times.sort_unstable();
    times.get(times.len() / 2).map_or(0, |time| time / MS)
}

pub fn confirm_time(run: &FinishedRun) -> u64 {
    median_since_publish(run, |kind| match kind {
        EventKind::PublishOutcome { message, .. } => Some(*message),
        _ => None,
    })
}

pub fn delivery_time(run: &FinishedRun) -> u64 {
    median_since_publish(run, |kind| receipt(kind)?.1.message)
}

fn receipt(kind: &EventKind) -> Option<(usize, &Delivery)> {
    match kind {
        EventKind::Deliver { queue, delivery, .. } | EventKind::GetReply { queue, delivery: Some(delivery), .. } => {
            Some((queue.0 as usize, delivery))
        }
        _ => None,
    }
}

/// Counts the receipts from a queue in the whole run.
fn received_from(run: &FinishedRun, queue: usize) -> u64 {
    run.history.events.iter().filter_map(|event| receipt(&event.kind)).filter(|(from, _)| *from == queue).count() as u64
}

pub fn from_other(run: &FinishedRun) -> u64 {
    received_from(run, 0)
}

pub fn from_q(run: &FinishedRun) -> u64 {
    received_from(run, 1)
}

/// Returns how many of the first 50 receipts of the whole run are from the second publisher.
pub fn first_from_second(run: &FinishedRun) -> u64 {
    let messages = run.history.events.iter().filter_map(|event| receipt(&event.kind)?.1.message);
    messages.take(50).filter(|message| message.publisher.0 == 1).count() as u64
}

pub fn receiving_channels(run: &FinishedRun) -> u64 {
    let channels = load(run).filter_map(|event| match event.kind {
        EventKind::Deliver { channel, .. } => Some(channel),
        _ => None,
    });
    channels.collect::<BTreeSet<ChannelId>>().len() as u64
}

pub fn publishing_channels(run: &FinishedRun) -> u64 {
    let channels = load(run).filter_map(|event| match event.kind {
        EventKind::Publish { channel, .. } => Some(channel),
        _ => None,
    });
    channels.collect::<BTreeSet<ChannelId>>().len() as u64
}

/// Counts the settles whose tag is lower than the one before.
pub fn settles_out_of_order(run: &FinishedRun) -> u64 {
    let tags = load(run).filter_map(|event| match event.kind {
        EventKind::Settle { tag, .. } => Some(tag),
        _ => None,
    });
    tags.collect::<Vec<_>>().windows(2).filter(|pair| pair[1] < pair[0]).count() as u64
}

/// Returns the nodes to which each client connected during the load.
fn connections(run: &FinishedRun) -> BTreeSet<(&str, String)> {
    let opened = load(run).filter_map(|event| match event.kind {
        EventKind::ChannelOpened { client, node, .. }
        | EventKind::Temporary { client, step: ferret_events::temporary::Step::Began { node, .. } } => {
            Some((&*run.history.clients[client.0 as usize], node.to_string()))
        }
        _ => None,
    });
    opened.filter(|(client, _)| *client != ferret_engine::SETUP_CLIENT).collect()
}

pub fn clients(run: &FinishedRun) -> u64 {
    connections(run).into_iter().map(|(client, _)| client).collect::<BTreeSet<_>>().len() as u64
}

pub fn clients_on_n2(run: &FinishedRun) -> u64 {
    connections(run).into_iter().filter(|(_, node)| node == "n2").count() as u64
}

pub fn clients_renamed(run: &FinishedRun) -> u64 {
    connections(run).into_iter().filter(|(client, _)| client.starts_with("renamed-")).count() as u64
}

/// Returns how many connections of the first group are not on the node that leads `q` at the end of the load.
pub fn away_from_leader(run: &FinishedRun) -> u64 {
    let leader = run.record.timeline.leaders.iter().rfind(|span| span.group == "q").expect("the queue has a leader");
    connections(run).into_iter().filter(|(client, node)| client.starts_with("pub-") && *node != leader.node).count()
        as u64
}

pub fn most_memory_kib(run: &FinishedRun) -> u64 {
    run.history.samples.disks.iter().map(|disk| disk.memory).max().unwrap_or(0) / 1024
}

pub fn dropped_percent(run: &FinishedRun) -> u64 {
    let links = &run.history.samples.links;
    100 * links.iter().map(|link| link.dropped).sum::<u64>() / links.iter().map(|link| link.sent).sum::<u64>()
}

pub fn drain_time(run: &FinishedRun) -> u64 {
    let began = run.history.events.iter().find(|event| event.kind == EventKind::DrainBegan).expect("the run drains");
    last_of(run, |kind| matches!(kind, EventKind::DrainEnded { .. })) - began.at.0 / MS
}
