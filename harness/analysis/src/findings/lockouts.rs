//! Measures how long publishers could not connect while their queue confirmed no message.
//!
//! The history has only the requests on open channels, so it shows none of that time.

use std::collections::BTreeMap;

use ferret_events::QueueId;
use ferret_record::Service;

use crate::ledger::{
    Ledger,
    recording::{Connection, FailedDial, NEVER, Process, Time},
};

/// A period in which a queue served none of the clients that waited for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unserved {
    pub queue: QueueId,
    pub service: Service,
    pub from: Time,
    pub length: Time,
}

pub fn find(ledger: &Ledger<'_>) -> Vec<Unserved> {
    let recording = ledger.evidence.recording;
    if recording.failed_dials.is_empty() {
        return Vec::new();
    }
    let mut confirms: BTreeMap<QueueId, Vec<Time>> = BTreeMap::new();
    let mut publishers: BTreeMap<&Option<Process>, BTreeMap<Time, QueueId>> = BTreeMap::new();
    for account in &ledger.accounts {
        let connection = recording.connection(account.publish.channel);
        let Some(queue) = account.entries[0].queue.filter(|_| connection.is_of_application()) else { continue };
        confirms.entry(queue).or_default().extend(account.publish.confirmed());
        publishers.entry(&connection.process).or_default().insert(account.publish.at, queue);
    }
    confirms.values_mut().for_each(|times| times.sort());

    let mut found = Vec::new();
    for (process, publishes) in publishers {
        let connections = recording.connections.iter().filter(|it| it.process == *process && it.is_of_application());
        let name = process.as_ref().map(|process| &process.name);
        let is_own = |dial: &&FailedDial| dial.process.is_none() || dial.process.as_ref() == name;
        let mut dials: Vec<&FailedDial> = recording.failed_dials.iter().filter(is_own).collect();
        dials.sort_by_key(|dial| dial.began);
        for Period { from, to } in disconnections(connections) {
            let first = dials.partition_point(|dial| dial.began < from);
            let attempts = &dials[first..dials.partition_point(|dial| dial.began < to)];
            let latest = publishes.range(..from).next_back().or(publishes.first_key_value());
            if let (Some(waited), Some((_, &queue))) = (waiting_period(attempts, to), latest) {
                let Period { from, to } = longest_gap(waited, &confirms[&queue]);
                found.push(Unserved { queue, service: Service::Confirms, from, length: to.saturating_sub(from) });
            }
        }
    }
    found
}

struct Period {
    from: Time,
    to: Time,
}

/// Returns the periods without any of `connections`, which are in the order of their opening.
fn disconnections<'a>(connections: impl Iterator<Item = &'a Connection>) -> Vec<Period> {
    let mut periods = Vec::new();
    let mut connected_until = 0;
    for connection in connections {
        if connected_until < connection.opened {
            periods.push(Period { from: connected_until, to: connection.opened });
        }
        connected_until = connected_until.max(connection.end.as_ref().map_or(NEVER, |(at, _)| *at));
    }
    periods.push(Period { from: connected_until, to: NEVER });
    periods
}

/// Returns how long a client kept trying. It has given up unless it `connected` within twice its last interval.
fn waiting_period(attempts: &[&FailedDial], connected: Time) -> Option<Period> {
    let last = attempts.last()?;
    let interval = attempts.iter().rev().nth(1).map_or(0, |previous| last.began - previous.began);
    let to = if connected <= last.ended + 2 * interval { connected } else { last.ended };
    Some(Period { from: attempts[0].began, to })
}

/// Returns the longest part of the period without a confirm.
fn longest_gap(Period { from, to }: Period, confirms: &[Time]) -> Period {
    let within = confirms[confirms.partition_point(|at| *at <= from)..].iter().copied().take_while(|at| *at < to);
    let times: Vec<Time> = [from].into_iter().chain(within).chain([to]).collect();
    let gaps = times.windows(2).map(|pair| Period { from: pair[0], to: pair[1] });
    gaps.max_by_key(|gap| gap.to.saturating_sub(gap.from)).unwrap_or(Period { from, to })
}
