//! `ferret load`: measures a broker's throughput and latency, and compares brokers.

use std::{fmt::Write as _, io, path::PathBuf, thread, time::Duration};

use clap::{Args, ValueEnum};
use ferret_live::{
    Benchmark, Commands,
    load::{BODY_BYTES_MIN, Load, Subject},
    run_benchmark,
};
use ferret_reports::{LOAD_VERSION, LoadRecord, LoadRound, LoadedBroker, grouped, load_comparison, render_load_html};
use ferret_scenario::{QueueKind, parse_size};
use warren_protocol::table::align;

use super::{
    live::{broker_arg::BrokerArg, masked::Masked},
    options::budget_parser,
};
use crate::{
    error::{CommandError, CommandResult, argument::ArgumentError},
    exit_status::Exit,
    files::{
        layout::{LOAD_FILE, REPORT_FILE},
        writing::OutputFolder,
    },
    runner::interrupt::Interrupt,
    terminal::{escape::Shown, streams::Streams},
};

const EXAMPLES: &str = "\
Examples:
  ferret load
      Starts a Warren node, with one publisher and one consumer on a quorum queue.
  ferret load --compare rabbitmq --rounds 3
      Alternates between Warren and the local RabbitMQ, then prints the medians and their ratio.
  ferret load amqp://staging --consumers 0 --for 30s
      Only publishes, to a running broker.
  ferret load --nodes 3 --publishers 6 --consumers 3 --queues 3 --rate 5000
      Measures latency at a fixed rate. Latency counts from each message's scheduled send time, so
      a broker stall affects every message that was due during it (no coordinated omission).
  ferret load --backlog 1000000 --consumers 0
      Publishes to a queue that already holds a million messages.

Each turn creates and deletes its own queues, whose names begin ferret-load-. All clients share one
thread, which limits them to a few tens of thousands of messages per second.";

/// Measure a broker's throughput and latency, or compare brokers
#[derive(Clone, Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret load --help` for examples.")]
pub(crate) struct LoadArgs {
    /// The broker to measure: warren, rabbitmq (installed locally), or the URL of a running broker
    #[arg(value_name = "BROKER", default_value = "warren", value_parser = Masked(str::parse::<BrokerArg>))]
    broker: BrokerArg,

    /// Catches a second URL, which clap would quote with its password.
    #[arg(hide = true, value_name = "BROKER", value_parser = Masked(reject_second_broker))]
    _second_broker: Option<String>,

    /// Another broker to measure, alternating with the first
    #[arg(long, value_name = "BROKER", value_parser = Masked(str::parse::<BrokerArg>))]
    compare: Vec<BrokerArg>,

    /// The number of nodes, if Ferret starts the cluster
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=9))]
    nodes: u32,

    /// The number of measurements per broker
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,

    /// The duration of each measurement, after one second of warm-up
    #[arg(long = "for", value_name = "TIME", default_value = "10s", value_parser = budget_parser)]
    lasts: Duration,

    /// The number of publishers
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    publishers: u32,

    /// The number of consumers
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(..=10_000))]
    consumers: u32,

    /// The number of queues; clients are distributed across them
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    queues: u32,

    /// The queues' type
    #[arg(long, value_enum, default_value_t = Kind::Quorum)]
    queue_type: Kind,

    /// The size of a message's body, such as 1KiB
    #[arg(long, value_name = "SIZE", default_value = "1KiB", value_parser = body_parser)]
    size: usize,

    /// Messages per second, over all publishers [default: as many as the broker accepts]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,

    /// The maximum number of unconfirmed messages per publisher
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..))]
    in_flight: u32,

    /// The maximum number of unacked deliveries per consumer; 0 means unlimited
    #[arg(long, value_name = "N", default_value_t = 256)]
    prefetch: u16,

    /// Messages that are in the queues before the measurement begins
    #[arg(long, value_name = "N", default_value_t = 0)]
    backlog: u64,

    /// The output folder for report.html and load.json
    #[arg(long, value_name = "DIR", default_value = "target/ferret/load")]
    out: PathBuf,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    Quorum,
    Classic,
}

fn reject_second_broker(_: &str) -> Result<String, ArgumentError> {
    Err(ArgumentError::SecondBroker)
}

fn body_parser(text: &str) -> Result<usize, ArgumentError> {
    let bytes = parse_size(text).map_err(|error| ArgumentError::Size { what: error.label, help: error.help })?;
    match usize::try_from(bytes) {
        Ok(bytes @ BODY_BYTES_MIN..=BODY_BYTES_MAX) => Ok(bytes),
        _ => Err(ArgumentError::BodySize),
    }
}

const BODY_BYTES_MAX: usize = 128 << 20;

pub(crate) fn load(args: &LoadArgs, interrupt: &Interrupt, streams: &mut Streams<'_>) -> CommandResult {
    let mut subjects = Vec::new();
    for broker_arg in std::iter::once(&args.broker).chain(&args.compare) {
        let broker = broker_arg.broker(Commands::default(), None)?;
        subjects.push(Subject { name: broker_arg.to_string(), broker });
    }
    let load = Load {
        publishers: args.publishers,
        consumers: args.consumers,
        queues: args.queues,
        body: args.size,
        rate: args.rate.map(f64::from),
        in_flight: args.in_flight as usize,
        prefetch: args.prefetch,
        backlog: args.backlog,
        kind: match args.queue_type {
            Kind::Quorum => QueueKind::Quorum,
            Kind::Classic => QueueKind::Classic,
        },
        duration: args.lasts,
    };
    let output = OutputFolder::open_for_report(Some(&args.out), &[LOAD_FILE])?;
    let nodes = output.scratch_folder("nodes-")?;

    let width = subjects.iter().map(|it| it.name.len()).max().unwrap_or(0);
    let measured = thread::scope(|scope| {
        let (sender, turns) = std::sync::mpsc::channel();
        let benchmark = Benchmark {
            subjects: &subjects,
            load: &load,
            nodes: args.nodes,
            rounds: args.rounds,
            folder: nodes.path(),
        };
        let measuring = scope.spawn(move || {
            run_benchmark(benchmark, interrupt.flag(), &mut |subject, round, turn| {
                // The receiver normally outlives this thread.
                let _ = sender.send(format!("{:width$}  turn {round}  {}", subject.name, format_rates(turn)));
            })
        });
        for turn in turns {
            writeln!(streams.out, "{turn}")?;
            streams.out.flush()?;
        }
        Ok::<_, io::Error>(measuring.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })?;
    let brokers = match measured {
        Ok(brokers) => brokers,
        Err(error) if interrupt.asked() => return Err(CommandError::LoadInterrupted(error)),
        Err(error) => {
            // The error may refer to the nodes' logs.
            let _ = nodes.keep();
            return Err(CommandError::Load(error));
        }
    };
    drop(nodes);

    write!(streams.out, "\n{}", table(&brokers))?;
    let record = LoadRecord { version: LOAD_VERSION, load: format_options(args), brokers };
    output.write(&args.out.join(LOAD_FILE), serde_json::to_vec_pretty(&record).map_err(io::Error::from)?)?;
    let report = args.out.join(REPORT_FILE);
    output.write(&report, render_load_html(&record))?;
    writeln!(streams.out, "report: {}", report.shown())?;
    Ok(Exit::Pass)
}

fn format_rates(turn: &LoadRound) -> String {
    let mut text = format!("{} confirmed/s", grouped(turn.confirmed_per_second().round() as u64));
    if turn.delivered_per_second() > 0.0 {
        let _ = write!(text, ", {} delivered/s", grouped(turn.delivered_per_second().round() as u64));
    }
    text
}

/// Formats the load settings as command-line options.
fn format_options(args: &LoadArgs) -> String {
    let LoadArgs { nodes, publishers, consumers, queues, in_flight, prefetch, backlog, .. } = args;
    let rate = args.rate.map_or(String::new(), |rate| format!(" --rate {rate}"));
    let kind = args.queue_type.to_possible_value().map_or(String::new(), |kind| kind.get_name().to_owned());
    format!(
        "--nodes {nodes} --publishers {publishers} --consumers {consumers} --queues {queues} --queue-type {kind} --size \
         {}B{rate} --in-flight {in_flight} --prefetch {prefetch} --backlog {backlog} --for {}s",
        args.size,
        args.lasts.as_secs_f64()
    )
}

/// Formats each broker's medians over all rounds, and the ratio of the first broker to each of the others.
fn table(brokers: &[LoadedBroker]) -> String {
    let mut rows = vec![vec![String::new()]];
    rows[0].extend(brokers.iter().map(|broker| broker.product.clone()));
    rows[0].extend(brokers.iter().skip(1).map(|other| format!("to {}", other.name)));
    rows.extend(load_comparison(brokers).into_iter().map(|(name, cells)| [vec![name.to_owned()], cells].concat()));
    align(&rows, 1..)
}
