//! `ferret export`: converts a run to the formats of other tools.

use std::{
    fs,
    io::{self, BufWriter, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use clap::{Args, ValueEnum};
use ferret_reports::{RunRecord, Verdict, grouped};
use warren::platform::Sabotage;

use crate::{
    cli::{
        exit,
        files::{
            layout::{PER_RUN_FILES, RUN_FILE, SUMMARY_FILES, SWEEP_FILE},
            paths::Selection,
            run_folder::RunFolder,
            writing::{create_file, ensure_writable, io_context},
        },
        runner::{
            interrupt::Interrupt,
            run_thread::simulate_on_new_thread,
            simulate::{Simulate, Simulated},
        },
        terminal::{escape::Shown, invalid::report_invalid, streams::Streams},
    },
    export::{history, openmetrics, pcap, perfetto},
    history::History,
    progress::Progress,
    run::RunOptions,
    scenario::{ClientKind, Scenario},
    sim::Packet,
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
the trace hash matches.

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

    /// The file to write, which must not be a run's result file; the default is standard output
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,

    /// The seed to run a scenario with; the default is the first one that the file names
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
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
}

/// The run data to export.
struct Source {
    record: RunRecord,
    history: History,
    /// The captured packets. Empty unless the format is pcap.
    packets: Vec<Packet>,
    machines: Vec<String>,
}

impl<E> From<Simulated<E>> for Source {
    fn from(Simulated { record, history, packets, machines, .. }: Simulated<E>) -> Self {
        Self { record, history, packets, machines }
    }
}

/// The exit code and message of a failed export. The message is `None` if it has already been printed.
struct ExportError(u8, Option<String>);

impl ExportError {
    fn usage(error: impl ToString) -> Self {
        Self(exit::USAGE, Some(error.to_string()))
    }
}

pub(crate) fn export<S: Simulate>(
    args: &ExportArgs,
    simulate: &S,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> io::Result<u8> {
    if let Some(why) =
        args.out.as_deref().and_then(|out| protected_file_error(out, &args.run).or_else(|| hard_link_error(out)))
    {
        writeln!(streams.err, "ferret: {why}")?;
        return Ok(exit::USAGE);
    }
    args.out.as_deref().map_or(Ok(()), ensure_writable)?;
    let simulation = Runner {
        simulate,
        interrupt,
        request: RunOptions { packets: args.format == Format::Pcap, ..RunOptions::default() },
    };
    let found = if is_scenario(&args.run) { simulation.run_file(args, streams)? } else { simulation.load_stored(args) };
    let source = match found {
        Ok(source) => source,
        Err(ExportError(code, why)) => {
            if let Some(why) = why {
                writeln!(streams.err, "ferret: {why}")?;
            }
            return Ok(code);
        }
    };
    let what = match &args.out {
        Some(path) => {
            let mut out = BufWriter::new(create_file(path)?);
            let what = write(args, &source, &mut out).and_then(|what| out.flush().map(|()| what));
            let what = what.map_err(io_context("write", path))?;
            format!("{what} to {}", path.shown())
        }
        None => write(args, &source, streams.out)?,
    };
    writeln!(streams.err, "wrote {what}")?;
    Ok(exit::PASS)
}

/// Returns an error message if `out` is the export's input, or a result file that other commands read.
fn protected_file_error(out: &Path, run: &Path) -> Option<String> {
    // `out` may be a symlink to a protected file.
    let real = fs::canonicalize(out).unwrap_or_else(|_| out.to_owned());
    let stored = |path: &Path| {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let folder = path.parent().unwrap_or(Path::new(""));
        (PER_RUN_FILES.contains(&name) && folder.join(RUN_FILE).exists())
            || (SUMMARY_FILES.contains(&name) && folder.join(SWEEP_FILE).exists())
    };
    let itself = fs::canonicalize(run).is_ok_and(|run| run == real);
    (itself || stored(out) || stored(&real))
        .then(|| format!("{} is a result file or the scenario of a run: name another file", out.shown()))
}

/// Returns an error message if `out` has several hard links. The other links cannot be listed, and one may be a result
/// file.
fn hard_link_error(out: &Path) -> Option<String> {
    let names = fs::metadata(out).ok().filter(fs::Metadata::is_file)?.nlink();
    (names > 1).then(|| {
        format!("{} is one of {names} hard links to a file, all of which would change: name another file", out.shown())
    })
}

fn is_scenario(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "toml")
}

/// Writes the run in the requested format, and returns a summary such as `120 events`.
fn write(args: &ExportArgs, source: &Source, out: &mut dyn Write) -> io::Result<String> {
    let Source { record, history: recorded, packets, machines } = source;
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
        Format::History => Ok(format!("{} operations", grouped(history::write(out, recorded)?))),
        Format::Events => Ok(format!("{} events", grouped(history::write_events(out, recorded)?))),
        Format::Openmetrics => Ok(format!("{} samples", grouped(openmetrics::write(out, record, recorded)?))),
        Format::Perfetto => Ok(format!("{} events", grouped(perfetto::write(out, record, recorded)?))),
    }
}

/// Obtains the run to export, by loading it from disk or by simulating it.
struct Runner<'a, S> {
    simulate: &'a S,
    interrupt: &'a Interrupt,
    request: RunOptions,
}

impl<S: Simulate> Runner<'_, S> {
    /// Runs the scenario that the command line names.
    fn run_file(&self, args: &ExportArgs, streams: &mut Streams<'_>) -> io::Result<Result<Source, ExportError>> {
        let selection = Selection::read(std::slice::from_ref(&args.run));
        if !selection.is_valid() {
            report_invalid(&selection, streams)?;
            return Ok(Err(ExportError(exit::INVALID_SCENARIO, None)));
        }
        let [scenario] = &selection.scenarios[..] else {
            return Ok(Err(ExportError::usage(format!("{} is not one scenario; name one file", args.run.shown()))));
        };
        Ok(self.run(scenario, args.seed.unwrap_or(scenario.run.seeds.from), &self.request))
    }

    fn run(&self, scenario: &Scenario, seed: u64, request: &RunOptions) -> Result<Source, ExportError> {
        let progress = Progress::default();
        let (simulated, _) = simulate_on_new_thread(self.simulate, scenario, seed, request, self.interrupt, &progress);
        if self.interrupt.asked() {
            return Err(ExportError(exit::INCOMPLETE, Some("interrupted; nothing was written".to_owned())));
        }
        Ok(simulated.into())
    }

    /// Loads a stored run. If packets are needed, simulates the run again, because packets are not stored.
    fn load_stored(&self, args: &ExportArgs) -> Result<Source, ExportError> {
        if args.seed.is_some() {
            return Err(ExportError::usage("--seed is for a scenario; a recorded run already has a seed"));
        }
        let folder = RunFolder::only_or_worst(&args.run).map_err(ExportError::usage)?;
        if self.request.packets {
            return self.rerun(&folder.record);
        }
        let history = folder.history().map_err(ExportError::usage)?;
        Ok(Source { record: folder.record, history, packets: Vec::new(), machines: Vec::new() })
    }

    fn rerun(&self, record: &RunRecord) -> Result<Source, ExportError> {
        let mismatch = |what: &str| {
            let text = format!("{what}; run it again, then export the new run: {}", record.replay);
            ExportError(Verdict::NotDeterministic.exit_code(), Some(text))
        };
        let scenario = Scenario::parse(&record.scenario.path, &record.scenario.text)
            .map_err(|_| mismatch("the recorded scenario is not valid for this version of Ferret"))?;
        let planted = record.sabotage.as_deref();
        let sabotage = planted.and_then(Sabotage::from_name);
        if sabotage.is_none() && planted.is_some() {
            return Err(mismatch("this version of Ferret does not have the planted bug of the recorded run"));
        }
        let client = record.client.as_deref().and_then(ClientKind::from_name);
        if client.is_none() && record.client.is_some() {
            return Err(mismatch("this version of Ferret does not have the client of the recorded run"));
        }
        let request = RunOptions { sabotage, client, ..self.request };
        let source = self.run(&scenario, record.seed, &request)?;
        if source.record.trace_hash != record.trace_hash {
            let text = format!(
                "this build does not reproduce the recorded run (trace {}, not {})",
                source.record.trace_hash, record.trace_hash
            );
            return Err(mismatch(&text));
        }
        Ok(source)
    }
}
