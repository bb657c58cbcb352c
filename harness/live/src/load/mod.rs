//! `ferret load`: how fast a broker is, as its clients see it.
//!
//! Publishers follow a timetable. The latency of a message counts from the time at which it was due, not from the time
//! at which there was room for it: a broker that stands still for a second delays all that was due in that second, and
//! would else be charged for one message. Without a rate, a message is due when there is room for it.
//!
//! All clients are tasks of one thread, with a connection for each: a few ten thousand messages a second are the most
//! that they can do.

mod client;
mod tally;

use std::{
    path::Path,
    rc::Rc,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use amq_protocol::types::FieldTable;
pub use client::BODY_BYTES_MIN;
use ferret_reports::{LoadTurn, LoadedBroker};
use ferret_scenario::QueueKind;
use ferret_workload::{
    link::{LinkEvent, LinkSetup},
    native::{NativeLink, Request},
};
use tokio::task::LocalSet;
use warren::platform::real::RealPlatform;
use warren_platform::NodeId;

use self::{
    client::{Client, Work, consume, publish},
    tally::Tally,
};
use crate::{Broker, Cluster};

/// What a broker is asked to do.
#[derive(Clone, Debug)]
pub struct Load {
    pub publishers: u32,
    pub consumers: u32,
    pub queues: u32,
    /// Bytes of a body, at least [`BODY_BYTES_MIN`].
    pub body: usize,
    /// Messages a second, over all publishers; `None` is as many as they can.
    pub rate: Option<f64>,
    /// Messages that a publisher sends ahead of their confirms.
    pub in_flight: usize,
    pub prefetch: u16,
    /// Messages in the queues before the measurement.
    pub backlog: u64,
    pub kind: QueueKind,
    pub duration: Duration,
}

/// Figures of the first moments are those of connections and caches that have yet to warm up.
const WARM_UP: Duration = Duration::from_secs(1);

/// How often to look whether it is to stop.
const STOP_INTERVAL: Duration = Duration::from_millis(50);

/// The queues' names begin so.
const QUEUE: &str = "ferret-load";

/// A broker under load.
pub struct Subject {
    /// What it is called in the record.
    pub name: String,
    pub broker: Broker,
}

/// Starts the brokers that are to be started, with so many nodes and what they store in `folder`, and puts all of them
/// under the same load in turns, `rounds` times. `done` hears of each turn.
///
/// # Errors
/// In words: what kept a cluster from running, what a broker refused, a connection's end, or that it was to `stop`.
pub fn measure(
    subjects: &[Subject],
    load: &Load,
    (nodes, rounds): (u32, u32),
    (folder, stop): (&Path, &AtomicBool),
    done: impl FnMut(&Subject, u32, &LoadTurn),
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
            measured = in_turns(subjects, load, (nodes, rounds), folder, done) => measured,
            () = stopped => Err("stopped before the end".to_owned()),
        }
    });
    runtime.shutdown_background();
    measured
}

async fn in_turns(
    subjects: &[Subject],
    load: &Load,
    (nodes, rounds): (u32, u32),
    folder: &Path,
    mut done: impl FnMut(&Subject, u32, &LoadTurn),
) -> Result<Vec<LoadedBroker>, String> {
    let platform = RealPlatform::new(NodeId(0), &folder.join("clients"));
    let platform = platform.map_err(|error| format!("{}: {error}", folder.display()))?;
    let mut brokers: Vec<(LoadedBroker, Option<Cluster>, Vec<String>)> = Vec::new();
    for (number, Subject { name, broker }) in subjects.iter().enumerate() {
        let folder = folder.join(format!("{}", number + 1));
        let (cluster, doors) = crate::start(broker, nodes, &folder).await.map_err(|error| error.to_string())?;
        let urls: Vec<String> = doors.iter().map(|door| door.url(&door.address)).collect();
        let link = NativeLink::open(&platform, &urls[0], &setup(load, String::new())).await;
        let product = link.map_err(|error| format!("{name}: {error}"))?.product().to_owned();
        brokers.push((LoadedBroker { name: name.clone(), product, turns: Vec::new() }, cluster, urls));
    }
    for round in 1..=rounds {
        for (subject, (broker, cluster, urls)) in subjects.iter().zip(&mut brokers) {
            let turn = turn(&platform, urls, load, cluster.as_ref()).await;
            let turn = turn.map_err(|error| format!("{}: {error}", subject.name))?;
            done(subject, round, &turn);
            broker.turns.push(turn);
        }
    }
    Ok(brokers.into_iter().map(|(broker, ..)| broker).collect())
}

/// One broker's turn, with queues of its own that are deleted in the end.
async fn turn(
    platform: &RealPlatform,
    urls: &[String],
    load: &Load,
    cluster: Option<&Cluster>,
) -> Result<LoadTurn, String> {
    let queues: Vec<String> = (1..=load.queues).map(|number| format!("{QUEUE}-{number}")).collect();
    let mut desk = NativeLink::open(platform, &urls[0], &setup(load, String::new())).await?;
    for queue in &queues {
        // What an earlier call may have left there.
        ask(&mut desk, Request::DeleteQueue { queue: queue.clone(), if_empty: false, if_unused: false }).await?;
        ask(&mut desk, Request::DeclareQueue(setup(load, queue.clone()))).await?;
    }
    let measured = serve(platform, urls, load, (&queues, cluster)).await;
    for queue in queues {
        ask(&mut desk, Request::DeleteQueue { queue, if_empty: false, if_unused: false }).await?;
    }
    desk.close().await;
    measured
}

/// Clients are spread over the nodes.
async fn serve(
    platform: &RealPlatform,
    urls: &[String],
    load: &Load,
    (queues, cluster): (&[String], Option<&Cluster>),
) -> Result<LoadTurn, String> {
    let mut turn = LoadTurn::default();
    let queue = |number: u32| queues[number as usize % queues.len()].clone();
    let url = |number: u32| urls[number as usize % urls.len()].clone();
    let publishers = |tally: &Rc<Tally>, work: Work| -> Vec<Client> {
        let publisher = |number| -> Client {
            let setup = setup(load, queue(number));
            Box::pin(publish(platform.clone(), url(number), setup, Rc::clone(tally), work))
        };
        (0..load.publishers).map(publisher).collect()
    };
    let work = Work {
        messages: None,
        interval: load.rate.map(|rate| Duration::from_secs_f64(f64::from(load.publishers) / rate)),
        in_flight: load.in_flight,
        body: load.body,
        until: Some(WARM_UP + load.duration),
    };
    if load.backlog > 0 {
        let share = load.backlog.div_ceil(load.publishers.into());
        let tally = Rc::new(Tally::new(load.publishers as usize, Duration::ZERO));
        client::all(publishers(&tally, Work { messages: Some(share), interval: None, until: None, ..work })).await?;
        turn.backlog = share * u64::from(load.publishers);
        turn.backlog_per_second = Some(turn.backlog as f64 / tally.elapsed().as_secs_f64());
    }
    let tally = Rc::new(Tally::new((load.publishers + load.consumers) as usize, WARM_UP));
    let mut clients = publishers(&tally, work);
    clients.extend((0..load.consumers).map(|number| -> Client {
        let (setup, tally) = (setup(load, queue(number)), Rc::clone(&tally));
        Box::pin(consume(platform.clone(), url(number), setup, tally, WARM_UP + load.duration))
    }));
    client::all(clients).await?;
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

async fn ask(link: &mut NativeLink, request: Request) -> Result<(), String> {
    link.ask(&request);
    loop {
        match link.next().await {
            LinkEvent::Changed => return Ok(()),
            LinkEvent::Refused(why) | LinkEvent::Closed(why) => return Err(why),
            _ => {}
        }
    }
}
