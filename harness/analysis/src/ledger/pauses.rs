//! Measures how long each of the application's clients made no progress: after a lost connection, or while waiting for
//! confirms.
//!
//! A client that reconnects has a new connection, often with a new name. Old and new connections are therefore matched
//! by their work: publishing, or consuming from the same queues.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
};

use ferret_events::{ChannelId, ClientId, EventKind, Nanos, PublishOutcome, QueueId};
use ferret_record::Standstill;

use crate::ledger::{
    intervals::TRANSIT_TIME_MAX,
    recording::{EndCause, Recording, Seen},
};

/// The maximum number of pauses in a report.
const REPORTED_MAX: usize = 20;
/// The prefix of server-named queues. Such a queue has a different name on each connection.
const SERVER_NAMED_PREFIX: &str = "amq.";

/// A client that closes its channel after waiting this long for a confirm has given up on it.
const GIVE_UP_MIN_NS: u64 = 500_000_000;

/// The work of a connection: the queues that it consumes from, and `None` if it publishes.
type Work<'a> = BTreeSet<Option<&'a str>>;

/// The lifetime and work of one connection.
struct ConnectionSpan<'a> {
    /// The connection's name without its `#N` suffix.
    name: &'a str,
    opened: Nanos,
    /// When the connection was lost, or the client gave up on it.
    lost: Option<Nanos>,
    work: Work<'a>,
}

/// The progress of one client across all of its connections.
#[derive(Default)]
struct ClientProgress {
    /// The number of publishes that await a confirm.
    unconfirmed: usize,
    /// The start of the client's current pause.
    paused_since: Option<Nanos>,
    longest: Option<Pause>,
}

#[derive(Clone, Copy)]
struct Pause {
    from: Nanos,
    to: Nanos,
    /// The connection on which the client resumed.
    resumed_on: Option<usize>,
}

impl ClientProgress {
    fn end_pause(&mut self, at: Nanos, on: Option<usize>) {
        if let Some(since) = self.paused_since.take()
            && self.longest.is_none_or(|Pause { from, to, .. }| at.0 - since.0 > to.0 - from.0)
        {
            self.longest = Some(Pause { from: since, to: at, resumed_on: on });
        }
    }

    fn record_progress(&mut self, at: Nanos, on: usize) {
        self.end_pause(at, Some(on));
        self.paused_since = (self.unconfirmed > 0).then_some(at);
    }
}

/// Returns each client's longest pause, longest first. `ended` is the time at which the workload ended.
pub fn standstills(state: &Recording, ended: Nanos) -> Vec<Standstill> {
    let events = state.in_client_order();
    let seen = || events.iter().take_while(|(at, _)| *at < ended);
    let mut of_channel: BTreeMap<ChannelId, usize> = BTreeMap::new();
    for (_, seen) in seen() {
        if let Seen::Event(EventKind::ChannelOpened { client: ClientId(client), channel, .. }) = seen {
            of_channel.insert(*channel, *client as usize);
        }
    }
    let spans = connection_spans(state, seen(), &of_channel);
    let first = first_connections(&spans);
    let last: BTreeMap<usize, usize> = first.iter().copied().zip(0..).collect();
    let mut by_client: BTreeMap<usize, ClientProgress> = BTreeMap::new();
    let mut waiting: BTreeMap<usize, usize> = BTreeMap::new();
    for (at, seen) in seen() {
        match seen {
            Seen::Published { index, client: ClientId(client), confirms } => {
                let client = *client as usize;
                let progress = by_client.entry(first[client]).or_default();
                if *confirms {
                    progress.unconfirmed += 1;
                    progress.paused_since.get_or_insert(*at);
                    waiting.insert(*index, client);
                } else {
                    progress.record_progress(*at, client);
                }
            }
            Seen::Outcome { index, outcome } => {
                let Some(client) = waiting.remove(index) else { continue };
                let progress = by_client.entry(first[client]).or_default();
                progress.unconfirmed -= 1;
                if *outcome != PublishOutcome::Unknown {
                    progress.record_progress(*at, client);
                }
            }
            Seen::Delivered { channel, .. }
            | Seen::Event(EventKind::Subscribed { channel, .. } | EventKind::GetReply { channel, .. }) => {
                if let Some(client) = of_channel.get(channel) {
                    by_client.entry(first[*client]).or_default().record_progress(*at, *client);
                }
            }
            Seen::Event(EventKind::ChannelLost { channel, .. }) => {
                let Some(client) = of_channel.get(channel) else { continue };
                let progress = by_client.entry(first[*client]).or_default();
                if is_connection_lost(state, *channel) && !spans[*client].work.is_empty() {
                    let lost = state.connections[*client].abandoned.map_or(*at, Nanos);
                    progress.paused_since = Some(progress.paused_since.map_or(lost, |since| since.min(lost)));
                } else if spans[*client].lost.is_some() {
                    // The client has given up on a confirm. Unless it publishes again, it pauses until it reconnects.
                    if last[&first[*client]] == *client {
                        let is_next =
                            |span: &&ConnectionSpan<'_>| span.name == spans[*client].name && span.opened > *at;
                        let next = spans[*client..].iter().find(is_next);
                        progress.end_pause(next.map_or(*at, |next| next.opened), Some(*client));
                    }
                } else if progress.unconfirmed == 0 {
                    // The client has no pending work. A pause that began on an earlier connection still counts.
                    progress.paused_since.take_if(|since| *since >= spans[*client].opened);
                    progress.end_pause(*at, Some(*client));
                }
            }
            Seen::Event(_) => {}
        }
    }
    let mut pauses: Vec<Standstill> = by_client
        .into_iter()
        .filter_map(|(client, mut progress)| {
            // A publish that is merely in flight at the end does not count as a pause.
            progress.paused_since.take_if(|since| progress.unconfirmed > 0 && ended.0 < since.0 + TRANSIT_TIME_MAX);
            progress.end_pause(ended, None);
            let Pause { from, to, resumed_on } = progress.longest?;
            let went_on_as = resumed_on
                .filter(|on| *on != client)
                .map(|on| state.clients[on].clone())
                .filter(|name| *name != state.clients[client]);
            let client = state.clients[client].clone();
            Some(Standstill { client, from_ns: from.0, to_ns: to.0, went_on: resumed_on.is_some(), went_on_as })
        })
        .collect();
    pauses.sort_by_key(|one| Reverse(one.lasted_ns()));
    pauses.truncate(REPORTED_MAX);
    pauses
}

fn is_connection_lost(state: &Recording, channel: ChannelId) -> bool {
    matches!(state.channel(channel).end, Some((_, EndCause::ConnectionLost)))
}

fn connection_spans<'a>(
    state: &'a Recording,
    seen: impl Iterator<Item = &'a (Nanos, &'a Seen)>,
    of_channel: &BTreeMap<ChannelId, usize>,
) -> Vec<ConnectionSpan<'a>> {
    let span = |name: &'a String| ConnectionSpan {
        name: name.split('#').next().unwrap_or(name),
        opened: Nanos::default(),
        lost: None,
        work: Work::default(),
    };
    let mut spans: Vec<ConnectionSpan<'_>> = state.clients.iter().map(span).collect();
    let queue = |queue: &QueueId| {
        let name = &*state.queue(*queue).name;
        if name.starts_with(SERVER_NAMED_PREFIX) { SERVER_NAMED_PREFIX } else { name }
    };
    // The connection and the time of each publish.
    let mut awaited: BTreeMap<usize, (usize, u64)> = BTreeMap::new();
    for (at, seen) in seen {
        match seen {
            Seen::Published { index, client, .. } => {
                spans[client.0 as usize].work.insert(None);
                awaited.insert(*index, (client.0 as usize, at.0));
            }
            Seen::Outcome { index, outcome: PublishOutcome::Unknown } => {
                if let Some((client, _)) = awaited.get(index).filter(|(_, sent)| at.0 >= sent + GIVE_UP_MIN_NS) {
                    spans[*client].lost.get_or_insert(*at);
                }
            }
            Seen::Event(EventKind::ChannelOpened { client, .. }) => {
                let opened = &mut spans[client.0 as usize].opened;
                *opened = if *opened == Nanos::default() { *at } else { *opened };
            }
            Seen::Event(
                EventKind::Subscribe { channel, queue: from, .. } | EventKind::Get { channel, queue: from, .. },
            ) => {
                if let Some(client) = of_channel.get(channel) {
                    spans[*client].work.insert(Some(queue(from)));
                }
            }
            Seen::Event(EventKind::ChannelLost { channel, .. }) if is_connection_lost(state, *channel) => {
                if let Some(client) = of_channel.get(channel) {
                    spans[*client].lost.get_or_insert(*at);
                }
            }
            _ => {}
        }
    }
    spans
}

/// Maps each connection to the first connection of the same client.
fn first_connections(spans: &[ConnectionSpan<'_>]) -> Vec<usize> {
    let mut successors: Vec<Option<usize>> = vec![None; spans.len()];
    let mut taken = vec![false; spans.len()];
    link_successors(spans, &mut successors, &mut taken, |span| vec![(span.name, span.work.clone())]);
    link_successors(spans, &mut successors, &mut taken, |span| vec![span.work.clone()]);
    // A new connection may have resumed only part of the work.
    link_successors(spans, &mut successors, &mut taken, |span| span.work.iter().copied().collect());
    let mut first: Vec<usize> = (0..spans.len()).collect();
    // A successor was opened later and has a higher index, so one pass is enough.
    for (one, next) in successors.iter().enumerate() {
        if let Some(next) = next {
            first[*next] = first[one];
        }
    }
    first
}

/// Links each lost connection to the next connection that shares one of its `keys` and is not already a successor.
fn link_successors<'a, K: Ord>(
    spans: &'a [ConnectionSpan<'a>],
    successors: &mut [Option<usize>],
    taken: &mut [bool],
    keys: impl Fn(&'a ConnectionSpan<'a>) -> Vec<K>,
) {
    let mut free: BTreeMap<K, VecDeque<usize>> = BTreeMap::new();
    for (number, span) in spans.iter().enumerate().filter(|(number, span)| !taken[*number] && !span.work.is_empty()) {
        for key in keys(span) {
            free.entry(key).or_default().push_back(number);
        }
    }
    let mut lost: Vec<(Nanos, usize)> =
        spans.iter().enumerate().filter_map(|(number, span)| Some((span.lost?, number))).collect();
    lost.retain(|(_, number)| successors[*number].is_none());
    lost.sort();
    for (at, number) in lost {
        let next = keys(&spans[number]).into_iter().filter_map(|key| {
            let free = free.get_mut(&key)?;
            // Losses are sorted by time, so a connection opened before this loss cannot follow a later loss either.
            while free.front().is_some_and(|next| taken[*next] || spans[*next].opened <= at) {
                free.pop_front();
            }
            free.front().copied()
        });
        if let Some(next) = next.min() {
            successors[number] = Some(next);
            taken[next] = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use ferret_events::Connection;

    use super::*;
    use crate::ledger::recording::{Channel, Name};

    const MILLISECOND: u64 = 1_000_000;
    const ORDERS: QueueId = QueueId(0);

    fn pauses_of(clients: &[&str], seen: Vec<(u64, Seen)>) -> Vec<(String, u64, u64, Option<String>)> {
        let seen = seen.into_iter().map(|(at, seen)| (Nanos(at * MILLISECOND), seen)).collect();
        let clients = clients.iter().map(|name| (*name).to_owned()).collect();
        let mut state = Recording::default();
        state.seen = seen;
        state.clients = clients;
        for client in (0..state.clients.len() as u32).map(ClientId) {
            let end = Some((0, EndCause::ConnectionLost));
            state.connections.push(Default::default());
            state.channels.push(Channel {
                client,
                opened: 0,
                end,
                is_ended_by_fault: false,
                shared_prefetch: Vec::new(),
            });
        }
        state.add_queue(Name::new("/", "orders"));
        let pauses = standstills(&state, Nanos(9000 * MILLISECOND));
        pauses
            .into_iter()
            .map(|one| (one.client, one.from_ns / MILLISECOND, one.to_ns / MILLISECOND, one.went_on_as))
            .collect()
    }

    fn opened(client: u32) -> Seen {
        let channel = ChannelId(client);
        let node = warren_platform::NodeId(1);
        let connection = Connection::New;
        Seen::Event(EventKind::ChannelOpened { client: ClientId(client), channel, node, connection })
    }

    fn lost(client: u32) -> Seen {
        Seen::Event(EventKind::ChannelLost { channel: ChannelId(client), reason: String::new() })
    }

    fn publishes(client: u32, index: usize) -> Seen {
        Seen::Published { index, client: ClientId(client), confirms: true }
    }

    fn confirmed(index: usize) -> Seen {
        Seen::Outcome { index, outcome: PublishOutcome::Confirmed }
    }

    fn subscribes(client: u32) -> [Seen; 2] {
        let channel = ChannelId(client);
        let queue = ORDERS;
        let asked = EventKind::Subscribe { channel, queue, prefetch: 1, no_ack: false };
        [Seen::Event(asked), Seen::Event(EventKind::Subscribed { channel, queue })]
    }

    fn standstill(client: &str, from: u64, to: u64, next: Option<&str>) -> (String, u64, u64, Option<String>) {
        (client.to_owned(), from, to, next.map(str::to_owned))
    }

    #[test]
    fn a_publisher_is_paused_until_the_next_confirm_on_any_connection() {
        let mut seen = vec![(1, opened(0)), (10, publishes(0, 1)), (15, confirmed(1)), (20, publishes(0, 2))];
        assert_eq!(
            pauses_of(&["a"], vec![(1, opened(0)), (10, publishes(0, 1)), (15, confirmed(1))]),
            [standstill("a", 10, 15, None)]
        );
        seen.extend([(25, Seen::Outcome { index: 2, outcome: PublishOutcome::Unknown }), (25, lost(0))]);
        seen.extend([(90, opened(1)), (95, publishes(1, 3)), (120, confirmed(3))]);
        assert_eq!(pauses_of(&["a", "b"], seen), [standstill("a", 20, 120, Some("b"))]);
    }

    #[test]
    fn reconnections_are_matched_by_their_work() {
        let [asked, attached] = subscribes(1);
        let [asked_again, attached_again] = subscribes(2);
        let seen = vec![
            (1, opened(0)),
            (1, opened(1)),
            (2, publishes(0, 1)),
            (3, confirmed(1)),
            (4, asked),
            (4, attached),
            (100, lost(0)),
            (100, lost(1)),
            (200, opened(2)),
            (210, asked_again),
            (220, attached_again),
            (300, opened(3)),
            (310, publishes(3, 2)),
            (330, confirmed(2)),
        ];
        let clients = ["connection", "connection#2", "connection#3", "connection#4"];
        let expected = [
            standstill("connection", 100, 330, Some("connection#4")),
            standstill("connection#2", 100, 220, Some("connection#3")),
        ];
        assert_eq!(pauses_of(&clients, seen), expected);
    }

    #[test]
    fn resuming_part_of_the_work_ends_the_pause() {
        let [asked, attached] = subscribes(0);
        let [again, attached_again] = subscribes(1);
        let mut seen = vec![(1, opened(0)), (2, publishes(0, 1)), (3, confirmed(1)), (4, asked), (5, attached)];
        seen.extend([(100, lost(0)), (110, opened(1)), (120, again), (130, attached_again)]);
        assert_eq!(pauses_of(&["worker", "worker#2"], seen), [standstill("worker", 100, 130, Some("worker#2"))]);
    }

    #[test]
    fn a_client_that_never_resumes_is_paused_until_the_end() {
        let [asked, attached] = subscribes(0);
        let seen = vec![(1, opened(0)), (2, asked), (3, attached), (1000, lost(0)), (1500, opened(1))];
        assert_eq!(pauses_of(&["worker", "worker#2"], seen), [standstill("worker", 1000, 9000, None)]);
    }
}
