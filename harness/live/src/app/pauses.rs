//! Measures how long each of the application's clients made no progress: after a lost connection, or while waiting for
//! confirms.
//!
//! A client that reconnects has a new connection, often with a new name. Old and new connections are therefore matched
//! by their work: publishing, or consuming from the same queues.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
};

use ferret_history::{ChannelId, ClientId, EventKind, Nanos, PublishOutcome, QueueId};
use ferret_reports::Standstill;

use super::{
    intervals::LAG,
    recording::{LOST, Recording, Seen},
};

/// The maximum number of pauses in a report.
const TOLD_MAX: usize = 20;
/// The prefix of server-named queues. Such a queue has a different name on each connection.
const NAMED_BY_BROKER: &str = "amq.";

/// The work of a connection: the queues that it consumes from, and `None` if it publishes.
type Work<'a> = BTreeSet<Option<&'a str>>;

/// The lifetime and work of one connection.
struct Life<'a> {
    /// The connection's name without its `#N` suffix.
    name: &'a str,
    opened: Nanos,
    lost: Option<Nanos>,
    work: Work<'a>,
}

/// The progress of one client across all of its connections.
#[derive(Default)]
struct Course {
    /// The number of publishes that await a confirm.
    open: usize,
    /// The start of the client's current pause.
    since: Option<Nanos>,
    /// The start and end of the longest pause, and the connection on which the client resumed.
    longest: Option<(Nanos, Nanos, Option<usize>)>,
}

impl Course {
    fn ends(&mut self, at: Nanos, on: Option<usize>) {
        if let Some(since) = self.since.take()
            && self.longest.is_none_or(|(from, to, _)| at.0 - since.0 > to.0 - from.0)
        {
            self.longest = Some((since, at, on));
        }
    }

    fn goes_on(&mut self, at: Nanos, on: usize) {
        self.ends(at, Some(on));
        self.since = (self.open > 0).then_some(at);
    }
}

/// Returns each client's longest pause, longest first. `ended` is the time at which the workload ended.
pub fn standstills(state: &Recording, ended: Nanos) -> Vec<Standstill> {
    let seen = || state.seen.iter().take_while(|(at, _)| *at < ended);
    let mut of_channel: BTreeMap<ChannelId, usize> = BTreeMap::new();
    for (_, seen) in seen() {
        if let Seen::Event(EventKind::ChannelOpened { client: ClientId(client), channel, .. }) = seen {
            of_channel.insert(*channel, *client as usize);
        }
    }
    let lives = lives(state, seen(), &of_channel);
    let first = first_connections(&lives);
    let mut courses: BTreeMap<usize, Course> = BTreeMap::new();
    let mut waiting: BTreeMap<usize, usize> = BTreeMap::new();
    for (at, seen) in seen() {
        match seen {
            Seen::Published { index, client: ClientId(client), confirms } => {
                let client = *client as usize;
                let course = courses.entry(first[client]).or_default();
                if *confirms {
                    course.open += 1;
                    course.since.get_or_insert(*at);
                    waiting.insert(*index, client);
                } else {
                    course.goes_on(*at, client);
                }
            }
            Seen::Outcome { index, outcome } => {
                let Some(client) = waiting.remove(index) else { continue };
                let course = courses.entry(first[client]).or_default();
                course.open -= 1;
                if *outcome != PublishOutcome::Unknown {
                    course.goes_on(*at, client);
                }
            }
            Seen::Delivered { channel, .. }
            | Seen::Event(EventKind::Subscribed { channel, .. } | EventKind::GetReply { channel, .. }) => {
                if let Some(client) = of_channel.get(channel) {
                    courses.entry(first[*client]).or_default().goes_on(*at, *client);
                }
            }
            Seen::Event(EventKind::ChannelLost { channel, reason }) => {
                let Some(client) = of_channel.get(channel) else { continue };
                let course = courses.entry(first[*client]).or_default();
                if reason == LOST && !lives[*client].work.is_empty() {
                    course.since.get_or_insert(*at);
                } else if course.open == 0 {
                    // The client has no pending work, so it is not paused.
                    course.since = None;
                }
            }
            Seen::Event(_) => {}
        }
    }
    let mut told: Vec<Standstill> = courses
        .into_iter()
        .filter_map(|(client, mut course)| {
            // A publish that is merely in flight at the end does not count as a pause.
            course.since.take_if(|since| course.open > 0 && ended.0 < since.0 + LAG);
            course.ends(ended, None);
            let (from, to, on) = course.longest?;
            let went_on_as = on.filter(|on| *on != client).map(|on| state.clients[on].clone());
            let client = state.clients[client].clone();
            Some(Standstill { client, from_ns: from.0, to_ns: to.0, went_on: on.is_some(), went_on_as })
        })
        .collect();
    told.sort_by_key(|one| Reverse(one.lasted_ns()));
    told.truncate(TOLD_MAX);
    told
}

fn lives<'a>(
    state: &'a Recording,
    seen: impl Iterator<Item = &'a (Nanos, Seen)>,
    of_channel: &BTreeMap<ChannelId, usize>,
) -> Vec<Life<'a>> {
    let life = |name: &'a String| Life {
        name: name.split('#').next().unwrap_or(name),
        opened: Nanos::default(),
        lost: None,
        work: Work::default(),
    };
    let mut lives: Vec<Life<'_>> = state.clients.iter().map(life).collect();
    let queue = |queue: &QueueId| {
        let name = &*state.queue(*queue).name;
        if name.starts_with(NAMED_BY_BROKER) { NAMED_BY_BROKER } else { name }
    };
    for (at, seen) in seen {
        match seen {
            Seen::Published { client, .. } => drop(lives[client.0 as usize].work.insert(None)),
            Seen::Event(EventKind::ChannelOpened { client, .. }) => {
                let opened = &mut lives[client.0 as usize].opened;
                *opened = if *opened == Nanos::default() { *at } else { *opened };
            }
            Seen::Event(
                EventKind::Subscribe { channel, queue: from, .. } | EventKind::Get { channel, queue: from, .. },
            ) => {
                if let Some(client) = of_channel.get(channel) {
                    lives[*client].work.insert(Some(queue(from)));
                }
            }
            Seen::Event(EventKind::ChannelLost { channel, reason }) if reason == LOST => {
                if let Some(client) = of_channel.get(channel) {
                    lives[*client].lost.get_or_insert(*at);
                }
            }
            _ => {}
        }
    }
    lives
}

/// Maps each connection to the first connection of the same client.
fn first_connections(lives: &[Life<'_>]) -> Vec<usize> {
    let mut after: Vec<Option<usize>> = vec![None; lives.len()];
    let mut taken = vec![false; lives.len()];
    follow(lives, &mut after, &mut taken, |life| vec![(life.name, life.work.clone())]);
    follow(lives, &mut after, &mut taken, |life| vec![life.work.clone()]);
    // A new connection may have resumed only part of the work.
    follow(lives, &mut after, &mut taken, |life| life.work.iter().copied().collect());
    let mut first: Vec<usize> = (0..lives.len()).collect();
    // A successor was opened later and has a higher index, so one pass is enough.
    for (one, next) in after.iter().enumerate() {
        if let Some(next) = next {
            first[*next] = first[one];
        }
    }
    first
}

/// Links each lost connection to the next connection that shares one of its `keys` and is not already a successor.
fn follow<'a, K: Ord>(
    lives: &'a [Life<'a>],
    after: &mut [Option<usize>],
    taken: &mut [bool],
    respects: impl Fn(&'a Life<'a>) -> Vec<K>,
) {
    let mut free: BTreeMap<K, VecDeque<usize>> = BTreeMap::new();
    for (number, life) in lives.iter().enumerate().filter(|(number, life)| !taken[*number] && !life.work.is_empty()) {
        for respect in respects(life) {
            free.entry(respect).or_default().push_back(number);
        }
    }
    let mut lost: Vec<(Nanos, usize)> =
        lives.iter().enumerate().filter_map(|(number, life)| Some((life.lost?, number))).collect();
    lost.retain(|(_, number)| after[*number].is_none());
    lost.sort_unstable();
    for (at, number) in lost {
        let next = respects(&lives[number]).into_iter().filter_map(|respect| {
            let free = free.get_mut(&respect)?;
            // Losses are sorted by time, so a connection opened before this loss cannot follow a later loss either.
            while free.front().is_some_and(|next| taken[*next] || lives[*next].opened <= at) {
                free.pop_front();
            }
            free.front().copied()
        });
        if let Some(next) = next.min() {
            (after[number], taken[next]) = (Some(next), true);
        }
    }
}

#[cfg(test)]
mod tests {
    use ferret_history::Connection;

    use super::*;
    use crate::app::recording::Name;

    const MILLISECOND: u64 = 1_000_000;
    const ORDERS: QueueId = QueueId(0);

    fn told(clients: &[&str], seen: Vec<(u64, Seen)>) -> Vec<(String, u64, u64, Option<String>)> {
        let seen = seen.into_iter().map(|(at, seen)| (Nanos(at * MILLISECOND), seen)).collect();
        let clients = clients.iter().map(|name| (*name).to_owned()).collect();
        let mut state = Recording::default();
        (state.seen, state.clients) = (seen, clients);
        state.add_queue(Name::new("/", "orders"));
        let told = standstills(&state, Nanos(9000 * MILLISECOND));
        told.into_iter()
            .map(|one| (one.client, one.from_ns / MILLISECOND, one.to_ns / MILLISECOND, one.went_on_as))
            .collect()
    }

    fn opened(client: u32) -> Seen {
        let (channel, node, connection) = (ChannelId(client), warren_platform::NodeId(1), Connection::New);
        Seen::Event(EventKind::ChannelOpened { client: ClientId(client), channel, node, connection })
    }

    fn lost(client: u32) -> Seen {
        Seen::Event(EventKind::ChannelLost { channel: ChannelId(client), reason: LOST.to_owned() })
    }

    fn publishes(client: u32, index: usize) -> Seen {
        Seen::Published { index, client: ClientId(client), confirms: true }
    }

    fn confirmed(index: usize) -> Seen {
        Seen::Outcome { index, outcome: PublishOutcome::Confirmed }
    }

    fn subscribes(client: u32) -> [Seen; 2] {
        let (channel, queue) = (ChannelId(client), ORDERS);
        let asked = EventKind::Subscribe { channel, queue, prefetch: 1, no_ack: false };
        [Seen::Event(asked), Seen::Event(EventKind::Subscribed { channel, queue })]
    }

    fn standstill(client: &str, from: u64, to: u64, next: Option<&str>) -> (String, u64, u64, Option<String>) {
        (client.to_owned(), from, to, next.map(str::to_owned))
    }

    #[test]
    fn who_publishes_stands_still_until_the_next_confirm_on_whatever_connection() {
        let mut seen = vec![(1, opened(0)), (10, publishes(0, 1)), (15, confirmed(1)), (20, publishes(0, 2))];
        assert_eq!(
            told(&["a"], vec![(1, opened(0)), (10, publishes(0, 1)), (15, confirmed(1))]),
            [standstill("a", 10, 15, None)]
        );
        seen.extend([(25, Seen::Outcome { index: 2, outcome: PublishOutcome::Unknown }), (25, lost(0))]);
        seen.extend([(90, opened(1)), (95, publishes(1, 3)), (120, confirmed(3))]);
        assert_eq!(told(&["a", "b"], seen), [standstill("a", 20, 120, Some("b"))]);
    }

    #[test]
    fn each_connection_is_followed_by_one_that_does_the_same() {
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
        assert_eq!(told(&clients, seen), expected);
    }

    #[test]
    fn who_does_only_a_part_of_its_work_again_has_come_back() {
        let ([asked, attached], [again, attached_again]) = (subscribes(0), subscribes(1));
        let mut seen = vec![(1, opened(0)), (2, publishes(0, 1)), (3, confirmed(1)), (4, asked), (5, attached)];
        seen.extend([(100, lost(0)), (110, opened(1)), (120, again), (130, attached_again)]);
        assert_eq!(told(&["worker", "worker#2"], seen), [standstill("worker", 100, 130, Some("worker#2"))]);
    }

    #[test]
    fn who_never_comes_back_stands_still_until_the_end() {
        let [asked, attached] = subscribes(0);
        let seen = vec![(1, opened(0)), (2, asked), (3, attached), (1000, lost(0)), (1500, opened(1))];
        assert_eq!(told(&["worker", "worker#2"], seen), [standstill("worker", 1000, 9000, None)]);
    }
}
