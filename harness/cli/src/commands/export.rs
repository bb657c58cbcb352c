//! `ferret export`: converts a run to the formats of other tools.

use std::{
    fs,
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
};

use clap::{Args, ValueEnum};
use ferret_reports::grouped;
use ferret_search::explain::{history, openmetrics, pcap, perfetto};

use crate::{
    error::{CommandResult, usage::UsageError},
    exit_status::Exit,
    files::{
        artifacts::render_report,
        layout::{PER_RUN_FILES, RUN_FILE, SUMMARY_FILES, SWEEP_FILE},
        run_folder::RunFolder,
        writing::{Excerpt, NamedFile},
    },
    runner::{
        broker::BrokerOption,
        interrupt::Interrupt,
        loader::{LoadedRun, Loader},
        simulate::Simulate,
    },
    terminal::{escape::Shown, streams::Streams},
};

const EXAMPLES: &str = "\
Examples:
  ferret export target/ferret/latest --format pcap --out run.pcapng && wireshark run.pcapng
      Every packet between clients and nodes (port 5672, AMQP) and among nodes (port 25672), as it
      left its sender; each lost packet has a comment with the cause. Try the filters `amqp`,
      `frame.comment`, `tcp.analysis.retransmission`, `ip.host == \"n2\"` (with names resolved), and
      switch tcp.reassemble_out_of_order on if packets were lost.
  ferret export target/ferret/latest --format perfetto --out run.json
      Open it in ui.perfetto.dev, which uploads nothing. It shows leaders, downtime, faults, fsyncs,
      each publish until its confirm, and each delivery until its ack.
  ferret export target/ferret/latest --format history --out history.jsonl && ferret judge history.jsonl
      Checks the queue operations as a generic history. --format events exports all events.

RUN is a folder written by `ferret run`, or its run.json. For a parent folder, its only run or its
worst failing run is exported; if it has several runs and all pass, they are listed instead.
RUN may also be a scenario or a reproducer, which is then run with its first seed or with --seed.
Runs do not store packets. For pcap, the run is simulated again, and the file is written only if
the trace hash matches. A run that kept no history is simulated again too.

All times are virtual: they count from the start of the run, as those of `ferret explain` do.

Exit codes: 0 written · 2 missing or ambiguous run · 3 invalid scenario · 5 interrupted ·
103 this build does not reproduce the recorded run";

/// Export a run for other tools
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret export --help` for examples and exit codes.")]
pub(crate) struct ExportArgs {
    /// The run's folder or run.json, or a scenario to run
    #[arg(value_name = "RUN", default_value = "target/ferret/latest")]
    run: PathBuf,

    /// The export format
    #[arg(long, value_name = "FORMAT", value_enum)]
    format: Format,

    /// The file to write, which may replace only an earlier export; the default is standard output
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,

    /// The seed to run a scenario with; the default is the first one that the file names
    #[arg(long, value_name = "N")]
    seed: Option<u64>,

    #[command(flatten)]
    broker: BrokerOption,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Captured packets (pcapng) for Wireshark and tshark
    Pcap,
    /// A trace of nodes, clients, disks and faults (JSON) for ui.perfetto.dev and about:tracing
    Perfetto,
    /// Counts, latency histograms and verdicts (OpenMetrics text) for Prometheus and similar tools
    Openmetrics,
    /// Client operations on the queues (JSON Lines), for `ferret judge` and other checkers
    History,
    /// Every recorded event (JSON Lines), with its time, source, description and all fields
    Events,
    /// The run's HTML report, which `--keep minimal` omits
    Report,
}

pub(crate) fn export(
    args: &ExportArgs,
    simulate: &dyn Simulate,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> CommandResult {
    let mut file = None;
    if let Some(out) = &args.out {
        check_not_protected(out, &args.run)?;
        file = Some(NamedFile::reserve(out, "an export of Ferret", is_export)?);
    }

    let loader = Loader { simulate, interrupt, packets: args.format == Format::Pcap };
    let source = loader.load(&args.run, args.seed, args.broker, RunFolder::history, streams)?;
    let Some(file) = file else {
        let what = write(args, &source, streams.out)?;
        writeln!(streams.err, "wrote {what}")?;
        return Ok(Exit::Pass);
    };

    let replaced = if file.has_content() { ", in place of an earlier export" } else { "" };
    let mut what = String::new();
    file.write_with(&mut |out| {
        let mut out = BufWriter::new(out);
        what = write(args, &source, &mut out)?;
        out.flush()
    })?;
    writeln!(streams.err, "wrote {what} to {}{replaced}", file.path().shown())?;
    Ok(Exit::Pass)
}

/// Returns whether a file begins and ends like an export in any format.
fn is_export(file: &Path) -> bool {
    let Ok(excerpt) = Excerpt::read(file) else { return false };
    let Excerpt { start, end } = &excerpt;
    let has_keys = |keys: &[&str]| {
        [start.lines().next(), end.lines().last()].into_iter().all(|line| {
            let object: serde_json::Value = serde_json::from_str(line.unwrap_or_default()).unwrap_or_default();
            keys.iter().all(|key| object.get(key).is_some())
        })
    };

    Format::value_variants().iter().any(|format| match format {
        // The section header names the application, after the high byte of the name's length.
        Format::Pcap => start.starts_with("\n\r\r\n") && start.contains("\0ferret "),
        Format::Perfetto => start.starts_with(r#"{"displayTimeUnit":"ms","otherData":"#) && end.ends_with("\n]}\n"),
        Format::Openmetrics => start.starts_with("# TYPE ferret_run ") && end.ends_with("# EOF\n"),
        Format::History => {
            has_keys(&["process", "kind", "key", "operation", "value", "start", "end", "outcome", "note"])
        }
        Format::Events => has_keys(&["at", "who", "what", "event"]),
        Format::Report => excerpt.is_report(),
    })
}

/// Fails if `out` is the export's input, or a result file that other commands read.
fn check_not_protected(out: &Path, run: &Path) -> Result<(), UsageError> {
    // `out` may be a symlink to a protected file.
    let real = fs::canonicalize(out).unwrap_or_else(|_| out.to_owned());
    let stored = |path: &Path| {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let folder = path.parent().unwrap_or(Path::new(""));
        let belongs_to_run = PER_RUN_FILES.contains(&name) && folder.join(RUN_FILE).exists();
        let belongs_to_sweep = SUMMARY_FILES.contains(&name) && folder.join(SWEEP_FILE).exists();
        belongs_to_run || belongs_to_sweep
    };
    let is_input = fs::canonicalize(run).is_ok_and(|run| run == real);
    let is_result = stored(out) || stored(&real);
    if is_input || is_result { Err(UsageError::ReplacesResult(out.to_owned())) } else { Ok(()) }
}

/// Writes the run in the requested format, and returns a summary such as `120 events`.
fn write(args: &ExportArgs, source: &LoadedRun, out: &mut dyn Write) -> io::Result<String> {
    let LoadedRun { record, observations, history: recorded, packets, machines, node_logs } = source;
    match args.format {
        Format::Pcap => {
            let title = format!("{} seed {}, trace {}", record.scenario.name, record.seed, record.trace_hash);
            let captured = pcap::write(out, &title, packets, machines)?;
            Ok(format!(
                "{} packets of {} connections ({} never arrived)",
                grouped(captured.packets),
                grouped(captured.connections),
                grouped(captured.gone)
            ))
        }
        Format::Report => out
            .write_all(render_report(record, observations.as_ref(), recorded, node_logs).as_bytes())
            .map(|()| "the report".to_owned()),
        Format::History => Ok(format!("{} operations", grouped(history::write(out, recorded)?))),
        Format::Events => Ok(format!("{} events", grouped(history::write_events(out, recorded)?))),
        Format::Openmetrics => Ok(format!("{} samples", grouped(openmetrics::write(out, record, recorded)?))),
        Format::Perfetto => Ok(format!("{} events", grouped(perfetto::write(out, record, recorded)?))),
    }
}
