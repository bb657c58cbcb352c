//! Names the events that explain why a process did not finish its work: missed heartbeats, channel errors such as the
//! consumer timeout, dead connections and crash loops.

use super::{counted, duration, seconds};
use crate::{
    intervals::{Disturbances, TRANSIT_TIME_MAX},
    ledger::Evidence,
    recording::{Connection, EndCause, ExitCause, Process, Recording, Time},
};

/// This many failures of a process in a row are a crash loop.
const CRASH_LOOP: usize = 3;
/// Clients test for a queue or exchange with a request that fails with this code.
pub const NOT_FOUND: u16 = 404;

/// Returns a sentence for each cause that concerns `process`, or any process if it is `None`.
pub fn causes(evidence: &Evidence<'_>, process: Option<&Option<Process>>) -> Vec<String> {
    let mut causes = causes_in_connections(evidence, process);
    causes.extend(crash_loop(evidence, &|connection| is_of(connection, process)));
    causes
}

fn is_of(connection: &Connection, process: Option<&Option<Process>>) -> bool {
    connection.is_of_application() && process.is_none_or(|process| *process == connection.process)
}

/// Like [`causes`], without crash loops.
pub fn causes_in_connections(evidence: &Evidence<'_>, process: Option<&Option<Process>>) -> Vec<String> {
    let is_concerned = |connection: &Connection| is_of(connection, process);
    let found = [
        heartbeat_timeout(evidence, &is_concerned),
        channel_error(evidence.recording, &is_concerned),
        dead_connection(evidence, &is_concerned),
        forgotten_connection(evidence.recording, &is_concerned),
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

type Filter<'a> = &'a dyn Fn(&Connection) -> bool;

fn connections<'a>(
    recording: &'a Recording,
    is_concerned: Filter<'a>,
) -> impl Iterator<Item = (&'a str, &'a Connection)> {
    let named = recording.clients.iter().map(String::as_str).zip(&recording.connections);
    named.filter(|(_, connection)| is_concerned(connection))
}

fn times(count: usize) -> String {
    if count > 1 { format!(" ({count} times in all)") } else { String::new() }
}

fn heartbeat_timeout(evidence: &Evidence<'_>, is_concerned: Filter<'_>) -> Option<String> {
    let mut missed = connections(evidence.recording, is_concerned)
        .filter_map(|(name, it)| Some((name, it, missed_heartbeats(it, evidence.disturbances)?)));
    let (name, connection, silence) = missed.next()?;
    let closed = connection.last_frame + silence;
    let is_successor = |other: &Connection| {
        other.process == connection.process && (connection.last_frame..closed).contains(&other.opened)
    };
    let advice = match evidence.recording.connections.iter().any(is_successor) {
        true => "It had opened another connection without closing this one",
        false => "Keep long work off the thread that serves the connection",
    };
    Some(format!(
        "At {}, the broker closed the connection of {name} for missed heartbeats{}: it had sent nothing for {}. {advice}",
        seconds(closed),
        times(1 + missed.count()),
        duration(silence)
    ))
}

fn channel_error(recording: &Recording, is_concerned: Filter<'_>) -> Option<String> {
    let errors = || {
        recording.channels.iter().filter_map(|channel| {
            let client = channel.client.0 as usize;
            let (at, end @ EndCause::ChannelError { code, text }) = channel.end.as_ref()? else { return None };
            let is_relevant = *code != NOT_FOUND && is_concerned(&recording.connections[client]);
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
    Some(format!("At {}, the broker closed a channel of {name} ({text})", seconds(at)))
}

/// A client without heartbeats does not notice that its node has lost power.
fn dead_connection(evidence: &Evidence<'_>, is_concerned: Filter<'_>) -> Option<String> {
    connections(evidence.recording, is_concerned).find_map(|(name, connection)| {
        let failed = evidence.disturbances.node_failure(connection)?;
        let node = connection.node?;
        let was_unnoticed = connection
            .end
            .as_ref()
            .is_none_or(|(at, end)| *end == EndCause::ByClient && *at > failed + TRANSIT_TIME_MAX);
        (connection.heartbeat == 0 && was_unnoticed).then(|| {
            format!(
                "At {}, {node} went down. The connection of {name} has no heartbeats, so it never detected that. Turn \
                 heartbeats on",
                seconds(failed)
            )
        })
    })
}

fn forgotten_connection(recording: &Recording, is_concerned: Filter<'_>) -> Option<String> {
    connections(recording, is_concerned).find_map(|(name, connection)| {
        let forgotten = connection.forgotten?;
        let is_successor = |other: &Connection| other.process == connection.process && other.opened > forgotten;
        let was_unnoticed = connection.heartbeat == 0 && !recording.connections.iter().any(is_successor);
        was_unnoticed.then(|| {
            format!(
                "At {}, the network forgot a connection of {name}. It has no heartbeats, so it never detected that. \
                 Turn heartbeats on",
                seconds(forgotten)
            )
        })
    })
}

fn crash_loop(evidence: &Evidence<'_>, is_concerned: Filter<'_>) -> Option<String> {
    let recording = evidence.recording;
    recording.exits.iter().find_map(|(name, exits)| {
        let crashes = exits.iter().filter(|exit| exit.cause == ExitCause::Failed);
        let count = crashes.filter(|exit| evidence.disturbances.felt.around(exit.at).is_none()).count();
        let is_own = || connections(recording, is_concerned).any(|(_, it)| it.service() == Some(name));
        (count >= CRASH_LOOP && is_own()).then(|| {
            format!(
                "The process {name} was in a crash loop: it failed {} without a fault",
                counted(count, "time", "times")
            )
        })
    })
}
