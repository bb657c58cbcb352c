//! Checker benchmarks: the FIFO sweep alone on 10^5 and 10^6 operations, and all checkers on the history of a
//! one-minute run.

use std::hint::black_box;

use divan::{Bencher, counter::ItemsCount};
use ferret_check::{CheckConfig, Invariant, check, fifo, sample};
use ferret_events::{
    ChannelId, ClientId, Connection, Delivery, Event, EventKind, History, MessageId, Nanos, PublishOutcome, QueueId,
    Settle,
};
use warren::platform::{GroupId, LogIndex, NodeId, Observation, Term};

/// Returns the history of one minute at 400 messages per second through a three-node queue.
fn one_minute_history() -> History {
    let nodes = [NodeId(1), NodeId(2), NodeId(3)];
    let mut events = Vec::new();
    let group = GroupId(2);
    let opened = |channel: u32, node| EventKind::ChannelOpened {
        client: ClientId(channel),
        channel: ChannelId(channel),
        node,
        connection: Connection::New,
    };
    events.push(opened(0, nodes[0]));
    events.push(opened(1, nodes[1]));
    events.push(EventKind::Subscribe { channel: ChannelId(1), queue: QueueId(0), prefetch: 50, no_ack: false });
    for number in 1..=24_000_u64 {
        let message = MessageId { publisher: ClientId(0), sequence: number, attempt: 1 };
        events.push(EventKind::Publish { message, queue: QueueId(0), channel: ChannelId(0) });
        for node in nodes {
            let index = LogIndex(number);
            let term = Term(1);
            let observations = [
                Observation::Appended { group, index, term, hash: number },
                Observation::Persisted { group, last: index },
                Observation::AppendAcknowledged { group, term, index },
                Observation::Committed { group, index, term },
                Observation::Applied { group, index, term, hash: number, state_hash: number },
                Observation::Assigned {
                    group,
                    message: number,
                    owner: nodes[1],
                    channel: 1,
                    consumer: Some(1),
                    count: 0,
                },
                Observation::Settled { group, message: number },
            ];
            events.extend(observations.map(|observation| EventKind::Observed { node, observation }));
        }
        let delivery = Delivery { message: Some(message), redelivered: false, delivery_count: None, tag: number };
        events.push(EventKind::PublishOutcome { message, outcome: PublishOutcome::Confirmed });
        events.push(EventKind::Deliver { channel: ChannelId(1), queue: QueueId(0), delivery });
        let settle = Settle::Ack { multiple: false };
        events.push(EventKind::Settle { channel: ChannelId(1), tag: number, settle });
    }
    let step = 60_000_000_000 / events.len() as u64;
    let events = events.into_iter().enumerate();
    History {
        clients: vec!["pub-1".to_owned(), "con-1".to_owned()],
        queues: vec!["orders".to_owned()],
        nodes: nodes.to_vec(),
        faults: Vec::new(),
        locks: Vec::new(),
        events: events.map(|(at, kind)| Event { at: Nanos(at as u64 * step), kind }).collect(),
        ..History::default()
    }
}

fn main() {
    divan::main();
}

#[divan::bench(args = [100_000, 1_000_000], sample_count = 10, sample_size = 1)]
fn queue_linearizable(bencher: Bencher<'_, '_>, operations: u64) {
    let intervals = sample::correct_queue(operations);
    assert_eq!(fifo::check(&intervals), fifo::Verdict::Linearizable);
    bencher.counter(ItemsCount::new(operations)).bench_local(|| fifo::check(black_box(&intervals)));
}

/// Benchmarks each checker separately, and all of them together, on a one-minute history.
#[divan::bench(args = ["all"].into_iter().chain(Invariant::ALL.map(Invariant::name)), sample_count = 10, sample_size = 1)]
fn minutes_run(bencher: Bencher<'_, '_>, name: &str) {
    let history = one_minute_history();
    let selected: Vec<Invariant> =
        Invariant::ALL.into_iter().filter(|one| name == "all" || one.name() == name).collect();
    let config = CheckConfig::default();
    bencher
        .counter(ItemsCount::new(history.events.len()))
        .bench_local(|| check(black_box(&history), &config, &selected));
}
