//! `ferret bench`: measures the speed of the simulator, of its most expensive checker, and of runs with processes.

mod application;
mod calls;
mod checker;
mod memory;
mod simulation;
mod work;

use clap::{Args, ValueEnum};
use serde_json::json;

use crate::{
    error::CommandResult,
    exit_status::Exit,
    runner::{interrupt::Interrupt, simulate::Simulate},
    terminal::streams::Streams,
};

const EXAMPLES: &str = "\
Examples:
  ferret bench
      Runs all benchmarks in sequence. Takes about a minute.
  ferret bench --message-format json | jq 'select(.ratio).ratio'
      Prints one line of JSON per benchmark.

Benchmarks:
  sample      scenarios/bench/sample.toml: three nodes, 400 messages a second
              through a partition, a power loss and a disk stall; tick 1 ms
  sparse      scenarios/bench/sparse.toml: the same with 20 messages a second; tick 5 ms
  idle        scenarios/bench/idle.toml: three nodes and two clients with next to nothing
              to do; tick 10 ms
  two jobs    four seeds of the sample, two at a time, against one at a time
  queue-linearizable
              the checker's sweep over 10^5 and 10^6 operations on one queue
  explore     the failure points of scenarios/services/demo/shop.toml, two Python
              services: without snapshots, with them, and with them two at a time
  retry       scenarios/services/demo/retry.toml: a Python worker waits for an hour

A ratio of 20x is 20 virtual seconds in one second of wall time; a run's wall time includes
checking its history, but not writing its files. Memory is the peak resident size of this
process. All benchmarks except those with two jobs run on one core, one at a time. Use an idle machine and a release build.

The table `work` counts executed ticks, polls of tasks, timers, packets and recorded events. Those
counts are the same on every machine.

`explore` and `retry` need python3 and virtual time, and are skipped without them. They divide
the CPU time of a run between Ferret (the cluster, the supervisor and the checkers) and the
application's processes. The last table counts the supervisor's work for each system call of the
exploration without snapshots. Those counts do not depend on the machine's load.";

/// Measure the speed of the simulator on this machine
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct BenchArgs {
    /// The seed for the simulation benchmarks
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,

    /// The format of standard output
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = MessageFormat::Human)]
    message_format: MessageFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum MessageFormat {
    /// Human-readable tables
    Human,
    /// One line of JSON per benchmark
    Json,
}

pub(crate) fn bench(
    args: &BenchArgs,
    simulate: &dyn Simulate,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> CommandResult {
    let human = args.message_format == MessageFormat::Human;
    let mut print_row = |row: String| {
        writeln!(streams.out, "{row}")?;
        streams.out.flush()
    };
    let mut exit = Exit::Pass;
    // Run the simulations first: later steps need more memory and would distort the peak.
    let figures = simulation::benchmarks();
    let measurements = figures.each_ref().map(|figure| figure.measure(args.seed, simulate, interrupt));
    if human {
        print_row(simulation::table_header())?;
    }
    for measured in &measurements {
        if interrupt.asked() {
            return Ok(Exit::Incomplete);
        }
        // A benchmark fails only on an internal error. Other verdicts are left to `ferret run`.
        if measured.failed() {
            exit = Exit::Internal;
        }
        print_row(if human { measured.row() } else { measured.json().to_string() })?;
    }
    let jobs = simulation::two_jobs(args.seed, simulate, interrupt);
    // The timing of an interrupted run is meaningless.
    if interrupt.asked() {
        return Ok(Exit::Incomplete);
    }
    print_row(if human { jobs.row() } else { jobs.json().to_string() })?;
    if human {
        print_row(format!("\n{}", work::table_header()))?;
        for measured in &measurements {
            print_row(measured.work.row())?;
        }
        print_row(checker::table_header())?;
    }
    for operations in checker::OPERATIONS {
        if interrupt.asked() {
            return Ok(Exit::Incomplete);
        }
        let measurement = checker::measure(operations);
        print_row(if human { measurement.row() } else { measurement.json().to_string() })?;
    }
    // These come last, because their snapshots stay in memory.
    let applications = application::measure(args.seed, simulate, interrupt);
    if interrupt.asked() {
        return Ok(Exit::Incomplete);
    }
    match &applications {
        Ok(measured) if human => measured.rows().into_iter().try_for_each(print_row)?,
        Ok(measured) => measured.json().iter().try_for_each(|object| print_row(object.to_string()))?,
        Err(why) if human => print_row(format!("\nThe application benchmarks are skipped: {why}"))?,
        Err(why) => print_row(json!({ "figure": "applications", "skipped": why.to_string() }).to_string())?,
    }
    Ok(if applications.is_ok_and(|measured| measured.failed()) { Exit::Internal } else { exit })
}
