//! Starts the brokers of a benchmark, and measures each of them in turn.

use std::{
    hash::{BuildHasher, RandomState},
    io,
    path::{Path, PathBuf},
    rc::Rc,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use amq_protocol::types::FieldTable;
use ferret_clients::{
    link::{LinkEvent, LinkSetup},
    native::{NativeLink, Request},
};
use ferret_reports::{LoadRound, LoadedBroker};
use tokio::task::LocalSet;
use warren::platform::real::RealPlatform;
use warren_platform::NodeId;

use super::{Load, Subject};
use crate::{
    Cluster, LiveError,
    load::clients::{Client, ClientError, LoadStats, PublisherLoad, run_all},
};

/// The initial period that is not measured, while connections and caches warm up.
const WARM_UP: Duration = Duration::from_secs(1);

/// How often the stop flag is polled.
const STOP_INTERVAL: Duration = Duration::from_millis(50);

/// After an interruption, the benchmark waits this long for the deletion of its queues.
const DELETE_TIMEOUT: Duration = Duration::from_secs(5);

/// The prefix of the benchmark's queue names.
const QUEUE_PREFIX: &str = "ferret-load";

/// A comparison of brokers under the same load.
#[derive(Clone, Copy)]
pub struct Benchmark<'a> {
    pub subjects: &'a [Subject],
    pub load: &'a Load,
    /// The number of nodes of each broker that is not already running.
    pub nodes: u32,
    /// How often each broker is measured.
    pub rounds: u32,
    /// Receives the data of the started nodes.
    pub folder: &'a Path,
}

#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("cannot start the clients: {0}")]
    Runtime(io::Error),
    #[error("{}: {error}", folder.display())]
    Folder { folder: PathBuf, error: io::Error },
    #[error(transparent)]
    Cluster(#[from] LiveError),
    #[error("{broker}: {error}")]
    Client { broker: String, error: ClientError },
    #[error("stopped before the end")]
    Stopped,
}

/// A broker that is ready for its turns.
struct RunningBroker {
    results: LoadedBroker,
    /// `None` if the broker was already running.
    cluster: Option<Cluster>,
    urls: Vec<String>,
}

/// Benchmarks each broker in turn, and calls `done` after each turn.
///
/// # Errors
/// If a cluster fails to start, a broker refuses a request, a connection closes, or `stop` is set.
pub fn run_benchmark(
    benchmark: Benchmark<'_>,
    stop: &AtomicBool,
    done: &mut dyn FnMut(&Subject, u32, &LoadRound),
) -> Result<Vec<LoadedBroker>, LoadError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(LoadError::Runtime)?;
    let measured = LocalSet::new().block_on(&runtime, run_rounds(benchmark, stop, done));
    runtime.shutdown_background();
    measured
}

/// Returns `None` if `stop` is set before `work` ends.
async fn unless_stopped<T>(stop: &AtomicBool, work: impl Future<Output = T>) -> Option<T> {
    let stopped = async {
        while !stop.load(Ordering::Relaxed) {
            crate::sleep(STOP_INTERVAL).await;
        }
    };
    tokio::select! {
        result = work => Some(result),
        () = stopped => None,
    }
}

async fn run_rounds(
    benchmark: Benchmark<'_>,
    stop: &AtomicBool,
    done: &mut dyn FnMut(&Subject, u32, &LoadRound),
) -> Result<Vec<LoadedBroker>, LoadError> {
    let Benchmark { subjects, load, nodes, rounds, folder } = benchmark;
    let platform = RealPlatform::new(NodeId(0), &folder.join("clients"));
    let platform = platform.map_err(|error| LoadError::Folder { folder: folder.to_owned(), error })?;
    let mut brokers = Vec::new();
    for (number, Subject { name, broker }) in subjects.iter().enumerate() {
        let folder = folder.join(format!("{}", number + 1));
        let started = unless_stopped(stop, crate::start(broker, nodes, &folder)).await;
        let (cluster, endpoints) = started.ok_or(LoadError::Stopped)??;
        let urls: Vec<String> = endpoints.iter().map(|endpoint| endpoint.url(&endpoint.address)).collect();
        let link = NativeLink::connect(&platform, &urls[0], &setup(load, String::new())).await;
        let product =
            link.map_err(|error| LoadError::Client { broker: name.clone(), error: error.into() })?.product().to_owned();
        let results = LoadedBroker { name: name.clone(), product, turns: Vec::new() };
        brokers.push(RunningBroker { results, cluster, urls });
    }
    for round in 1..=rounds {
        for (subject, RunningBroker { results, cluster, urls }) in subjects.iter().zip(&mut brokers) {
            let queues = queue_names(load);
            if cluster.is_none() {
                // If Ferret is killed, the user must delete them.
                crate::note(&format!("creating {} until the end of this turn", queues.join(", ")));
            }
            let turn = unless_stopped(stop, run_turn(&platform, urls, load, &queues, cluster.as_ref())).await;
            let deleted = tokio::select! {
                deleted = delete_queues(&platform, &urls[0], load, queues) => deleted,
                () = crate::sleep(DELETE_TIMEOUT), if turn.is_none() => Ok(()),
            };

            let turn = turn.ok_or(LoadError::Stopped)?.and_then(|turn| deleted.map(|()| turn));
            let turn = turn.map_err(|error| LoadError::Client { broker: subject.name.clone(), error })?;
            done(subject, round, &turn);
            results.turns.push(turn);
        }
    }
    Ok(brokers.into_iter().map(|broker| broker.results).collect())
}

/// Returns names that no other program uses, not even another benchmark on the same cluster.
fn queue_names(load: &Load) -> Vec<String> {
    let turn = RandomState::new().hash_one(std::process::id());
    (1..=load.queues).map(|number| format!("{QUEUE_PREFIX}-{turn:016x}-{number}")).collect()
}

/// Measures one broker once, on new queues.
async fn run_turn(
    platform: &RealPlatform,
    urls: &[String],
    load: &Load,
    queues: &[String],
    cluster: Option<&Cluster>,
) -> Result<LoadRound, ClientError> {
    let mut admin = NativeLink::connect(platform, &urls[0], &setup(load, String::new())).await?;
    for queue in queues {
        send_request(&mut admin, Request::DeclareQueue(setup(load, queue.clone()))).await?;
    }
    admin.close().await;
    run_clients(platform, urls, load, queues, cluster).await
}

async fn delete_queues(
    platform: &RealPlatform,
    url: &str,
    load: &Load,
    queues: Vec<String>,
) -> Result<(), ClientError> {
    let mut admin = NativeLink::connect(platform, url, &setup(load, String::new())).await?;
    for queue in queues {
        send_request(&mut admin, Request::DeleteQueue { queue, if_empty: false, if_unused: false }).await?;
    }
    admin.close().await;
    Ok(())
}

/// Fills the backlog, then runs and measures the publishers and consumers. Clients are assigned to nodes round-robin.
async fn run_clients(
    platform: &RealPlatform,
    urls: &[String],
    load: &Load,
    queues: &[String],
    cluster: Option<&Cluster>,
) -> Result<LoadRound, ClientError> {
    let mut turn = LoadRound::default();
    let queue = |number: u32| queues[number as usize % queues.len()].clone();
    let url = |number: u32| urls[number as usize % urls.len()].clone();
    let publishers = |stats: &Rc<LoadStats>, work: PublisherLoad| -> Vec<Client> {
        let publisher = |number| -> Client {
            let setup = setup(load, queue(number));
            crate::load::clients::publisher(platform.clone(), url(number), setup, Rc::clone(stats), work)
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
        let stats = Rc::new(LoadStats::new(load.publishers as usize, Duration::ZERO));
        run_all(publishers(&stats, PublisherLoad { messages: Some(share), interval: None, until: None, ..work }))
            .await?;
        turn.backlog = share * u64::from(load.publishers);
        turn.backlog_per_second = Some(turn.backlog as f64 / stats.elapsed().as_secs_f64());
    }
    let stats = Rc::new(LoadStats::new((load.publishers + load.consumers) as usize, WARM_UP));
    let mut clients = publishers(&stats, work);
    clients.extend((0..load.consumers).map(|number| -> Client {
        let setup = setup(load, queue(number));
        let stats = Rc::clone(&stats);
        crate::load::clients::consumer(platform.clone(), url(number), setup, stats, WARM_UP + load.duration)
    }));
    run_all(clients).await?;
    stats.fill(&mut turn, load.duration);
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

async fn send_request(link: &mut NativeLink, request: Request) -> Result<(), ClientError> {
    link.ask(&request);
    loop {
        match link.next().await {
            LinkEvent::Changed => return Ok(()),
            LinkEvent::Refused(reason) => return Err(ClientError::Refused { reason }),
            LinkEvent::Closed(reason) => return Err(ClientError::Closed { reason }),
            _ => {}
        }
    }
}
