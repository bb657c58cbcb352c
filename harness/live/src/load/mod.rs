//! `ferret load`: measures a broker's throughput and latency from the client side.
//!
//! Publishers follow a schedule, and latency counts from a message's scheduled send time. This avoids coordinated
//! omission: a one-second stall counts against every message scheduled in that second, not just one. Without a rate, a
//! message is scheduled as soon as the in-flight limit allows.
//!
//! All clients run on one thread, each with one connection. That limits them to a few tens of thousands of messages a
//! second.

mod client;
mod stats;

use std::{
    path::Path,
    rc::Rc,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use amq_protocol::types::FieldTable;
pub use client::BODY_BYTES_MIN;
use ferret_model::QueueKind;
use ferret_reports::{LoadRound, LoadedBroker};
use ferret_workload::{
    link::{LinkEvent, LinkSetup},
    native::{NativeLink, Request},
};
use tokio::task::LocalSet;
use warren::platform::real::RealPlatform;
use warren_platform::NodeId;

use self::{
    client::{Client, PublisherLoad, consume, publish},
    stats::LoadStats,
};
use crate::{Broker, Cluster};

/// The workload of a benchmark.
#[derive(Clone, Debug)]
pub struct Load {
    pub publishers: u32,
    pub consumers: u32,
    pub queues: u32,
    /// The body size in bytes, at least [`BODY_BYTES_MIN`].
    pub body: usize,
    /// The total publish rate in messages a second. `None` means as fast as possible.
    pub rate: Option<f64>,
    /// The maximum number of unconfirmed messages for each publisher.
    pub in_flight: usize,
    pub prefetch: u16,
    /// The number of messages to enqueue before the measurement.
    pub backlog: u64,
    pub kind: QueueKind,
    pub duration: Duration,
}

/// The initial period that is not measured, while connections and caches warm up.
const WARM_UP: Duration = Duration::from_secs(1);

/// How often the stop flag is polled.
const STOP_INTERVAL: Duration = Duration::from_millis(50);

/// The prefix of the benchmark's queue names.
const QUEUE_PREFIX: &str = "ferret-load";

/// A broker to benchmark.
pub struct Subject {
    /// The broker's name in the results.
    pub name: String,
    pub broker: Broker,
}

/// Benchmarks each broker in turn with the same load, for `rounds` rounds, and calls `done` after each turn. A broker
/// that is not already running is started with `nodes` nodes and its data in `folder`.
///
/// # Errors
/// Returns a message if a cluster fails to start, a broker refuses a request, a connection closes, or `stop` is set.
pub fn measure(
    subjects: &[Subject],
    load: &Load,
    (nodes, rounds): (u32, u32),
    (folder, stop): (&Path, &AtomicBool),
    done: impl FnMut(&Subject, u32, &LoadRound),
) -> Result<Vec<LoadedBroker>, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start the clients: {error}"))?;
    let measured = LocalSet::new().block_on(&runtime, async {
        let stopped = async {
            while !stop.load(Ordering::Relaxed) {
                crate::sleep(STOP_INTERVAL).await;
            }
        };
        tokio::select! {
            measured = run_rounds(subjects, load, (nodes, rounds), folder, done) => measured,
            () = stopped => Err("stopped before the end".to_owned()),
        }
    });
    runtime.shutdown_background();
    measured
}

async fn run_rounds(
    subjects: &[Subject],
    load: &Load,
    (nodes, rounds): (u32, u32),
    folder: &Path,
    mut done: impl FnMut(&Subject, u32, &LoadRound),
) -> Result<Vec<LoadedBroker>, String> {
    let platform = RealPlatform::new(NodeId(0), &folder.join("clients"));
    let platform = platform.map_err(|error| format!("{}: {error}", folder.display()))?;
    let mut brokers: Vec<(LoadedBroker, Option<Cluster>, Vec<String>)> = Vec::new();
    for (number, Subject { name, broker }) in subjects.iter().enumerate() {
        let folder = folder.join(format!("{}", number + 1));
        let (cluster, endpoints) = crate::start(broker, nodes, &folder).await.map_err(|error| error.to_string())?;
        let urls: Vec<String> = endpoints.iter().map(|endpoint| endpoint.url(&endpoint.address)).collect();
        let link = NativeLink::open(&platform, &urls[0], &setup(load, String::new())).await;
        let product = link.map_err(|error| format!("{name}: {error}"))?.product().to_owned();
        brokers.push((LoadedBroker { name: name.clone(), product, turns: Vec::new() }, cluster, urls));
    }
    for round in 1..=rounds {
        for (subject, (broker, cluster, urls)) in subjects.iter().zip(&mut brokers) {
            let turn = run_turn(&platform, urls, load, cluster.as_ref()).await;
            let turn = turn.map_err(|error| format!("{}: {error}", subject.name))?;
            done(subject, round, &turn);
            broker.turns.push(turn);
        }
    }
    Ok(brokers.into_iter().map(|(broker, ..)| broker).collect())
}

/// Measures one broker once, on fresh queues that are deleted afterwards.
async fn run_turn(
    platform: &RealPlatform,
    urls: &[String],
    load: &Load,
    cluster: Option<&Cluster>,
) -> Result<LoadRound, String> {
    let queues: Vec<String> = (1..=load.queues).map(|number| format!("{QUEUE_PREFIX}-{number}")).collect();
    let mut admin = NativeLink::open(platform, &urls[0], &setup(load, String::new())).await?;
    for queue in &queues {
        // Delete any queue left by an earlier run.
        send_request(&mut admin, Request::DeleteQueue { queue: queue.clone(), if_empty: false, if_unused: false })
            .await?;
        send_request(&mut admin, Request::DeclareQueue(setup(load, queue.clone()))).await?;
    }
    let measured = run_clients(platform, urls, load, (&queues, cluster)).await;
    for queue in queues {
        send_request(&mut admin, Request::DeleteQueue { queue, if_empty: false, if_unused: false }).await?;
    }
    admin.close().await;
    measured
}

/// Fills the backlog, then runs and measures the publishers and consumers. Clients are assigned to nodes round-robin.
async fn run_clients(
    platform: &RealPlatform,
    urls: &[String],
    load: &Load,
    (queues, cluster): (&[String], Option<&Cluster>),
) -> Result<LoadRound, String> {
    let mut turn = LoadRound::default();
    let queue = |number: u32| queues[number as usize % queues.len()].clone();
    let url = |number: u32| urls[number as usize % urls.len()].clone();
    let publishers = |tally: &Rc<LoadStats>, work: PublisherLoad| -> Vec<Client> {
        let publisher = |number| -> Client {
            let setup = setup(load, queue(number));
            Box::pin(publish(platform.clone(), url(number), setup, Rc::clone(tally), work))
        };
        (0..load.publishers).map(publisher).collect()
    };
    let work = PublisherLoad {
        messages: None,
        interval: load.rate.map(|rate| Duration::from_secs_f64(f64::from(load.publishers) / rate)),
        in_flight: load.in_flight,
        body: load.body,
        until: Some(WARM_UP + load.duration),
    };
    if load.backlog > 0 {
        let share = load.backlog.div_ceil(load.publishers.into());
        let tally = Rc::new(LoadStats::new(load.publishers as usize, Duration::ZERO));
        client::run_all(publishers(
            &tally,
            PublisherLoad { messages: Some(share), interval: None, until: None, ..work },
        ))
        .await?;
        turn.backlog = share * u64::from(load.publishers);
        turn.backlog_per_second = Some(turn.backlog as f64 / tally.elapsed().as_secs_f64());
    }
    let tally = Rc::new(LoadStats::new((load.publishers + load.consumers) as usize, WARM_UP));
    let mut clients = publishers(&tally, work);
    clients.extend((0..load.consumers).map(|number| -> Client {
        let setup = setup(load, queue(number));
        let tally = Rc::clone(&tally);
        Box::pin(consume(platform.clone(), url(number), setup, tally, WARM_UP + load.duration))
    }));
    client::run_all(clients).await?;
    tally.fill(&mut turn, load.duration);
    turn.memory_bytes = cluster.map(Cluster::memory);
    Ok(turn)
}

fn setup(load: &Load, queue: String) -> LinkSetup {
    LinkSetup {
        queue,
        declare: false,
        kind: load.kind,
        group_size: None,
        arguments: FieldTable::default(),
        tells_attached: false,
        confirms: true,
        shares_prefetch: false,
        transactions: false,
        prefetch: load.prefetch,
    }
}

async fn send_request(link: &mut NativeLink, request: Request) -> Result<(), String> {
    link.ask(&request);
    loop {
        match link.next().await {
            LinkEvent::Changed => return Ok(()),
            LinkEvent::Refused(reason) | LinkEvent::Closed(reason) => return Err(reason),
            _ => {}
        }
    }
}
