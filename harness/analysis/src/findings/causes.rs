//! Names the events that explain why a process did not finish its work: missed heartbeats, channel errors such as the
//! consumer timeout, dead connections and crash loops.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, ClientId};
use ferret_record::{Advice, Fact, Facts, InvariantResult};

use super::{counted, duration, seconds};
use crate::ledger::{
    Account, Evidence, Outcome,
    intervals::{Disturbances, TRANSIT_TIME_MAX},
    recording::{Connection, EndCause, ExitCause, NEVER, Process, Recording, Time},
};

/// This many failures of a process in a row are a crash loop.
const CRASH_LOOP: usize = 3;
/// Clients test for a queue or exchange with a request that fails with this code.
pub const NOT_FOUND: u16 = 404;

/// An event that may explain a finding.
pub struct Cause {
    pub sentence: String,
    pub facts: Facts,
}

impl Cause {
    /// Adds the causes to `result`. Their remedy replaces that of the finding, which only describes a symptom.
    pub fn add_all(causes: Vec<Self>, result: &mut InvariantResult) {
        if let Some(advice) = Advice::earliest(causes.iter().filter_map(|cause| cause.facts.advice())) {
            result.finding.advice = Some(advice);
        }
        result.finding.circumstances.extend(causes.into_iter().map(|cause| cause.sentence));
    }
}

impl From<String> for Cause {
    fn from(sentence: String) -> Self {
        Self { sentence, facts: Facts::NONE }
    }
}

/// The connections whose events concern a finding.
pub struct Scope(BTreeSet<ClientId>);

impl Scope {
    /// All connections of a process. `None` stands for the clients whose process is unknown.
    pub fn of_process(recording: &Recording, process: &Option<Process>) -> Self {
        let all = (0..).map(ClientId).zip(&recording.connections);
        let own = all.filter(|(_, connection)| process.is_none() || connection.process == *process);
        Self(own.map(|(client, _)| client).collect::<BTreeSet<_>>())
    }

    /// The connections that have published or subscribed.
    pub fn of_all_work(recording: &Recording) -> Self {
        let publishing = recording.publishes.iter().map(|publish| publish.channel);
        let subscribed = recording.consumers.iter().map(|consumer| consumer.channel);
        let receiving = recording.deliveries.iter().map(|delivery| delivery.channel);
        Self::of_channels(recording, publishing.chain(subscribed).chain(receiving))
    }

    /// The connections on which one of these messages was left unfinished.
    pub fn of_messages(recording: &Recording, accounts: &[&Account<'_>]) -> Self {
        let mut channels = Vec::new();
        let mut waits_in = BTreeSet::new();
        for account in accounts {
            if account.deliveries.is_empty() {
                channels.push(account.publish.channel);
            }
            channels.extend(account.deliveries.iter().filter(|it| it.acked().is_none()).map(|it| it.channel));
            waits_in.extend(account.entries.iter().filter(|it| it.outcome == Outcome::Queued).flat_map(|it| it.queue));
        }

        channels.extend(recording.consumers.iter().filter(|it| waits_in.contains(&it.queue)).map(|it| it.channel));
        Self::of_channels(recording, channels)
    }

    pub(crate) fn of_channels(recording: &Recording, channels: impl IntoIterator<Item = ChannelId>) -> Self {
        Self(channels.into_iter().map(|channel| recording.channel(channel).client).collect::<BTreeSet<_>>())
    }

    fn connections<'a>(&'a self, recording: &'a Recording) -> impl Iterator<Item = (&'a str, &'a Connection)> {
        let indices = self.0.iter().map(|client| client.0 as usize);
        let named = indices.map(|index| (recording.clients[index].as_str(), &recording.connections[index]));
        named.filter(|(_, connection)| connection.is_of_application())
    }
}

pub fn causes(evidence: &Evidence<'_>, scope: &Scope) -> Vec<Cause> {
    let mut causes = causes_in_connections(evidence, scope);
    causes.extend(crash_loop(evidence, scope).map(Cause::from));
    causes
}

/// Like [`causes`], without crash loops.
pub fn causes_in_connections(evidence: &Evidence<'_>, scope: &Scope) -> Vec<Cause> {
    let without_heartbeats = |sentence| Cause { sentence, facts: Fact::DeadConnection.into() };
    let found = [
        // A client that has no channel may also stop serving its connection.
        abandoned_channel(evidence, scope).map(Cause::from).or_else(|| heartbeat_timeout(evidence, scope)),
        channel_error(evidence.recording, scope).map(Cause::from),
        dead_connection(evidence, scope).map(without_heartbeats),
        forgotten_connection(evidence.recording, scope).map(without_heartbeats),
    ];
    found.into_iter().flatten().collect()
}

/// Returns how long the client was silent, if the broker closed the connection for that and no fault explains it.
pub fn missed_heartbeats(connection: &Connection, disturbances: &Disturbances) -> Option<Time> {
    let (closed, EndCause::ConnectionLost) = connection.end.as_ref().filter(|_| connection.forgotten.is_none())? else {
        return None;
    };
    let silence = closed.saturating_sub(connection.last_frame);
    // The broker closes a connection after two intervals, and a client may send one heartbeat for each.
    let is_overdue = connection.heartbeat > 0 && silence >= connection.heartbeat * 3 / 2;
    let undisturbed = disturbances.felt.longest_gap(connection.last_frame, *closed);
    (is_overdue && undisturbed >= connection.heartbeat * 3 / 2).then_some(silence)
}

fn times(count: usize) -> String {
    if count > 1 { format!(" ({count} times in all)") } else { String::new() }
}

fn heartbeat_timeout(evidence: &Evidence<'_>, scope: &Scope) -> Option<Cause> {
    let mut missed = scope
        .connections(evidence.recording)
        .filter_map(|(name, it)| Some((name, it, missed_heartbeats(it, evidence.disturbances)?)));
    let (name, connection, silence) = missed.next()?;
    let closed = connection.last_frame + silence;
    let is_successor = |other: &Connection| {
        other.process == connection.process && (connection.last_frame..closed).contains(&other.opened)
    };
    let mut sentence = format!(
        "At {}, the broker closed the connection of {name} for missed heartbeats{}: it had sent nothing for {}",
        seconds(closed),
        times(1 + missed.count()),
        duration(silence)
    );

    let recording = evidence.recording;
    if recording.connections.iter().any(is_successor) {
        sentence += ". It had opened another connection without closing this one";
        return Some(sentence.into());
    }

    // Only an unacked delivery shows that the client was working.
    let mut own = recording.deliveries.iter().filter(|it| std::ptr::eq(recording.connection(it.channel), connection));
    let was_working = own.any(|delivery| delivery.until() >= closed);
    Some(Cause { sentence, facts: Facts::NONE.with(Fact::SilentDuringWork, was_working) })
}

/// A client closed its last channel during a fault, and kept its connection.
fn abandoned_channel(evidence: &Evidence<'_>, scope: &Scope) -> Option<String> {
    let recording = evidence.recording;
    let mut last_channels = BTreeMap::new();
    for channel in &recording.channels {
        let end = channel.end.as_ref().map_or(NEVER, |(at, _)| *at);
        let last = last_channels.entry(&recording.clients[channel.client.0 as usize]).or_insert((end, channel));
        if end >= last.0 {
            *last = (end, channel);
        }
    }

    last_channels.into_iter().find_map(|(name, (_, channel))| {
        let (closed, EndCause::ByClient) = channel.end.as_ref()? else { return None };
        let connection = &recording.connections[channel.client.0 as usize];
        let has_stayed = connection.end.as_ref().is_none_or(|(at, _)| *at > closed + TRANSIT_TIME_MAX);
        let is_relevant = scope.0.contains(&channel.client) && evidence.disturbances.felt.around(*closed).is_some();
        (has_stayed && is_relevant)
            .then(|| format!("At {}, {name} closed its channel, and opened no other", seconds(*closed)))
    })
}

fn channel_error(recording: &Recording, scope: &Scope) -> Option<String> {
    let errors = || {
        recording.channels.iter().filter_map(|channel| {
            let client = channel.client.0 as usize;
            let (at, end @ EndCause::ChannelError { code, text }) = channel.end.as_ref()? else { return None };
            let is_relevant = *code != NOT_FOUND
                && scope.0.contains(&channel.client)
                && recording.connections[client].is_of_application();
            is_relevant.then_some((&recording.clients[client], *at, end, text))
        })
    };
    let timeouts = errors().filter(|(_, _, end, _)| end.is_consumer_timeout());
    let timeouts: Vec<_> = timeouts.collect();
    if let Some((name, at, ..)) = timeouts.first() {
        return Some(format!(
            "At {}, the broker closed a channel of {name} because a delivery was not acked within the consumer timeout{}",
            seconds(*at),
            times(timeouts.len())
        ));
    }
    let (name, at, _, text) = errors().next_back()?;
    Some(closed_by_broker(at, name, text))
}

pub(super) fn closed_by_broker(at: Time, client: &str, error: &str) -> String {
    format!("At {}, the broker closed a channel of {client} ({error})", seconds(at))
}

/// A client without heartbeats does not notice that its node has lost power.
fn dead_connection(evidence: &Evidence<'_>, scope: &Scope) -> Option<String> {
    scope.connections(evidence.recording).find_map(|(name, connection)| {
        let failed = evidence.disturbances.node_failure(connection)?;
        let node = connection.node?;
        let was_unnoticed = connection
            .end
            .as_ref()
            .is_none_or(|(at, end)| *end == EndCause::ByClient && *at > failed + TRANSIT_TIME_MAX);
        (connection.heartbeat == 0 && was_unnoticed).then(|| {
            format!(
                "At {}, {node} went down. The connection of {name} has no heartbeats, so it never detected that",
                seconds(failed)
            )
        })
    })
}

fn forgotten_connection(recording: &Recording, scope: &Scope) -> Option<String> {
    scope.connections(recording).find_map(|(name, connection)| {
        let forgotten = connection.forgotten?;
        let is_successor = |other: &Connection| other.process == connection.process && other.opened > forgotten;
        let was_unnoticed = connection.heartbeat == 0 && !recording.connections.iter().any(is_successor);
        was_unnoticed.then(|| {
            format!(
                "At {}, the network forgot a connection of {name}. It has no heartbeats, so it never detected that",
                seconds(forgotten)
            )
        })
    })
}

pub fn crash_loop(evidence: &Evidence<'_>, scope: &Scope) -> Option<String> {
    let recording = evidence.recording;
    recording.exits.iter().find_map(|(name, exits)| {
        let crashes = exits.iter().filter(|exit| exit.cause == ExitCause::Failed);
        let count = crashes.filter(|exit| evidence.disturbances.felt.around(exit.at).is_none()).count();
        let is_own = || scope.connections(recording).any(|(_, it)| it.service() == Some(name));
        (count >= CRASH_LOOP && is_own()).then(|| {
            format!(
                "The process {name} was in a crash loop: it failed {} without a fault",
                counted(count, "time", "times")
            )
        })
    })
}
