//! `ferret demo`: finds, shrinks, explains and reports a planted bug, as an introduction for new users.
//!
//! Each stage prints a command line and runs it through the normal entry point, so the printed commands are known to
//! work. If a command is too verbose for a new user, the demo hides its output and summarises its result files.

mod application;
mod system;

use std::{
    env,
    ffi::OsString,
    fs,
    io::{self, Write},
    num::NonZeroUsize,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use ferret_record::RunResult;
use ferret_reports::Verdict;
use warren::platform::Sabotage;
use warren_protocol::text::quoted;

use crate::{
    commands::options::budget_parser,
    error::{CommandResult, usage::UsageError},
    exit_status::Exit,
    files::{
        layout::REPORT_FILE,
        run_folder::{LoadRunError, RunFolder},
        writing::OutputFolder,
    },
    runner::interrupt::Interrupt,
    terminal::{escape::Shown, failure::failure, outcome::run_line, streams::Streams, style::wrapped},
};

const EXAMPLES: &str = "\
Examples:
  ferret demo --system
      Finds a double charge in a worker that calls a payment service, and shows that the fix
      passes the same faults. Start here.
  ferret demo
      Plants a bug in a cluster of three brokers, finds it, shrinks it, explains it, writes the
      report, and shows that the same seed without the bug passes. Takes half a minute.
  ferret demo --application
      Finds, shrinks and replays a mistake in an unmodified Python application.
  ferret demo --out my-demo
      Writes all results to the folder my-demo.

Each stage prints the command that it runs. You can run these commands yourself, or edit the
scenario, which the demo leaves beside its results.

Exit codes: 0 success · 1 unexpected result · 2 the folder is in use · 5 interrupted";

/// Find, shrink and explain a planted bug, in half a minute
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret demo --help` for examples and exit codes.")]
pub(crate) struct DemoArgs {
    /// Explore a worker and its payment service instead, and find a double charge
    #[arg(long, conflicts_with = "application")]
    system: bool,
    /// Find a mistake in a small Python application instead, in virtual time; needs python3
    #[arg(long)]
    application: bool,
    /// An empty or new output folder; the default is a new folder in target/ferret
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,

    /// The time limit for shrinking; on two cores, shrinking takes about half of the default
    #[arg(long, value_name = "TIME", default_value = "35s", value_parser = budget_parser)]
    budget: Duration,

    /// The number of parallel runs; the default is the number of CPU cores
    #[arg(long, value_name = "N")]
    jobs: Option<NonZeroUsize>,
}

/// The demo's scenario, embedded in the binary so that the demo works in any folder.
const SCENARIO: &str = include_str!("../../scenarios/demo/power-cut.toml");
const BUG: Sabotage = Sabotage::ConfirmBeforeMajority;
const SEEDS: &str = "1..50";

/// A callback that runs a `ferret` command line in this process and returns its exit code.
pub(crate) type RunCommand<'a> = &'a dyn Fn(Vec<OsString>, &mut Streams<'_>) -> Exit;

pub(crate) fn demo(
    args: &DemoArgs,
    call: RunCommand<'_>,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> CommandResult {
    if let Some(out) = &args.out
        && fs::read_dir(out).is_ok_and(|mut entries| entries.next().is_some())
    {
        return Err(UsageError::FolderNotEmpty(out.clone()).into());
    }
    if args.application {
        application::check_support()?;
    }
    let output = OutputFolder::open(args.out.as_deref())?;
    let mut demo = Demo { output, args, call, interrupt, streams, stage: 0 };
    let result = match args {
        DemoArgs { system: true, .. } => demo.run_system_stages(),
        DemoArgs { application: true, .. } => demo.run_application_stages(),
        _ => demo.run_stages(),
    };

    // The scenario and its programs are for the user to change and to run again.
    demo.output.hand_over()?;
    match result {
        Ok(()) => Ok(Exit::Pass),
        Err(DemoError::Interrupted) => {
            writeln!(demo.streams.out, "\nstopped; partial results are in {}", demo.output.path().shown())?;
            Ok(Exit::Incomplete)
        }
        Err(DemoError::Stage(error)) => Err(error.into()),
        Err(DemoError::Output(error)) => Err(error.into()),
    }
}

/// Why a demo ends early.
enum DemoError {
    Interrupted,
    Stage(StageError),
    Output(io::Error),
}

/// A stage did not produce the expected result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StageError {
    #[error("there is no failing run in {}", .0.shown())]
    NoFailure(PathBuf),
    #[error("`{command}` gave exit code {}, not {}", found.code(), expected.code())]
    WrongExit { command: String, found: Exit, expected: Exit },
    #[error(transparent)]
    Unreadable(LoadRunError),
}

impl From<io::Error> for DemoError {
    fn from(error: io::Error) -> Self {
        Self::Output(error)
    }
}

/// Whether the demo shows a command's standard output.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Show {
    All,
    /// The output is hidden; the demo prints a summary instead.
    Nothing,
}

struct Demo<'a, 'b> {
    output: OutputFolder,
    args: &'a DemoArgs,
    call: RunCommand<'a>,
    interrupt: &'a Interrupt,
    streams: &'a mut Streams<'b>,
    stage: u32,
}

impl Demo<'_, '_> {
    fn run_stages(&mut self) -> Result<(), DemoError> {
        let scenario = self.output_path("power-cut.toml");
        self.output.write(&scenario, SCENARIO)?;
        let scenario = path_to_string(&scenario);
        let program = env::current_exe().map_or("ferret".to_owned(), |path| path.shown());
        let faint = self.streams.out_style.faint(&format!("(in the commands below, `ferret` is {program})"));
        writeln!(self.streams.out, "{faint}")?;

        let seed = self.find(&scenario)?;
        let minimal = self.shrink(&scenario, &seed)?;
        self.explain(&minimal)?;
        self.run_without_bug(&scenario, &seed)?;
        self.print_result_paths(&scenario)?;
        Ok(())
    }

    /// Runs seeds with the planted bug, and returns the first failing seed.
    fn find(&mut self, scenario: &str) -> Result<String, DemoError> {
        self.announce_stage(&format!(
            "Find. Three brokers, a shop that publishes orders with confirms, and four faults: a node is cut off, \
             one is killed, a disk is slow, then the power fails. A bug is planted: {}. Each seed varies the timing; \
             we try seeds until one fails.",
            BUG.describe()
        ))?;
        self.find_seed(&["run", scenario, "--sabotage", BUG.name()])
    }

    fn find_seed(&mut self, command: &[&str]) -> Result<String, DemoError> {
        let found = self.output_path("found");
        let args = [command, &["--seeds", SEEDS, "--max-fail", "1"]].concat();
        self.run_command(&[&args[..], &["--out", &path_to_string(&found)]].concat(), Show::Nothing, Verdict::Violated)?;
        let style = self.streams.out_style;
        writeln!(self.streams.out)?;
        for record in read_records(&found)? {
            writeln!(self.streams.out, "{}", run_line(&record, 0, style))?;
            if record.verdict() != Verdict::Pass {
                write!(self.streams.out, "{}", failure(&record, "", false, style))?;
                return Ok(record.seed.to_string());
            }
        }
        Err(DemoError::Stage(StageError::NoFailure(found)))
    }

    /// Shrinks the failing run, and returns the path of the minimal scenario.
    fn shrink(&mut self, scenario: &str, seed: &str) -> Result<String, DemoError> {
        self.announce_stage(
            "Shrink. Four faults and hundreds of messages: which of them matter? The shrinker removes parts of the \
             scenario and reruns it, keeping only the parts that the failure needs.",
        )?;
        let minimal = self.output_path("minimal.repro.toml");
        let path = path_to_string(&minimal);
        let budget = format!("{}s", self.args.budget.as_secs_f64());
        let args = ["shrink", scenario, "--seed", seed, "--sabotage", BUG.name(), "--budget", &budget];
        self.run_command(&[&args[..], &["--out", &path]].concat(), Show::All, Verdict::Violated)?;
        writeln!(self.streams.out)?;
        for line in fs::read_to_string(&minimal)?.lines().skip_while(|line| line.starts_with('#') || line.is_empty()) {
            let line = if line.is_empty() { line.to_owned() } else { format!("    {line}") };
            writeln!(self.streams.out, "{}", self.streams.out_style.faint(&line))?;
        }
        Ok(path)
    }

    fn explain(&mut self, minimal: &str) -> Result<(), DemoError> {
        self.announce_stage(
            "Explain. We run the minimal scenario, which writes its report, and then explain the failure.",
        )?;
        let run = self.output_path("minimal");
        self.run_command(&["run", minimal, "--out", &path_to_string(&run)], Show::Nothing, Verdict::Violated)?;
        self.run_command(&["explain", &path_to_string(&run)], Show::All, Verdict::Pass)
    }

    fn run_without_bug(&mut self, scenario: &str, seed: &str) -> Result<(), DemoError> {
        self.announce_stage("And without the bug? The same scenario, the same seed, the same faults:")?;
        let healthy = self.output_path("without-bug");
        self.run_command(
            &["run", scenario, "--seed", seed, "--out", &path_to_string(&healthy)],
            Show::Nothing,
            Verdict::Pass,
        )?;
        writeln!(self.streams.out)?;
        for record in read_records(&healthy)? {
            writeln!(self.streams.out, "{}", run_line(&record, 0, self.streams.out_style))?;
        }
        Ok(())
    }

    fn print_result_paths(&mut self, scenario: &str) -> io::Result<()> {
        let report = |folder: &str| self.output_path(folder).join(REPORT_FILE);
        let rows = [
            ("the report of the failure", report("minimal")),
            ("the report of the original run", report("found")),
            ("the scenario, for you to change", PathBuf::from(scenario)),
        ];
        writeln!(self.streams.out)?;
        for (what, path) in rows {
            writeln!(self.streams.out, "{what:<32} {}", path.shown())?;
        }
        Ok(())
    }

    fn output_path(&self, name: &str) -> PathBuf {
        self.output.path().join(name)
    }

    /// Prints the numbered introduction of the next stage.
    fn announce_stage(&mut self, words: &str) -> Result<(), DemoError> {
        self.stage += 1;
        let style = self.streams.out_style;
        let (title, rest) = words.split_at(words.find(['.', '?']).map_or(0, |end| end + 1));
        let paragraph = wrapped(&format!("{}. ", self.stage), words, style.width);
        writeln!(
            self.streams.out,
            "\n{}",
            paragraph.replacen(title, &style.strong(title), usize::from(!rest.is_empty()))
        )?;
        Ok(())
    }

    /// Shows a command line and runs it.
    fn run_command(&mut self, args: &[&str], show: Show, expected: Verdict) -> Result<(), DemoError> {
        let jobs = self.args.jobs.map(|jobs| jobs.to_string());
        let mut line = vec!["ferret"];
        line.extend(args);
        if let Some(jobs) = jobs.as_deref().filter(|_| !matches!(args[0], "explain" | "replay")) {
            line.extend(["--jobs", jobs]);
        }
        let shown: Vec<String> = line.iter().map(|word| quoted(word)).collect();
        let command = self.streams.out_style.good(&format!("$ {}", shown.join(" ")));
        writeln!(self.streams.out, "\n{command}")?;
        if show == Show::All {
            writeln!(self.streams.out)?;
        }
        self.streams.out.flush()?;
        let mut nowhere = io::sink();
        let Streams { out, err, out_style, err_style, progress } = &mut *self.streams;
        let out: &mut dyn Write = if show == Show::All { *out } else { &mut nowhere };
        let mut streams = Streams { out, err: *err, out_style: *out_style, err_style: *err_style, progress: *progress };
        let found = (self.call)(line.iter().map(OsString::from).collect(), &mut streams);
        if self.interrupt.asked() {
            return Err(DemoError::Interrupted);
        }
        let expected = Exit::from(expected);
        if found != expected {
            return Err(DemoError::Stage(StageError::WrongExit { command: shown.join(" "), found, expected }));
        }
        Ok(())
    }
}

/// Reads the run records in `folder`, ordered by seed.
fn read_records(folder: &Path) -> Result<Vec<RunResult>, DemoError> {
    let runs = RunFolder::all(folder).map_err(|error| DemoError::Stage(StageError::Unreadable(error)))?;
    Ok(runs.into_iter().map(|run| run.record).collect())
}

fn path_to_string(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
