//! `ferret demo`: finds, shrinks, explains and reports a planted bug, as an introduction for new users.
//!
//! Each stage prints a command line and runs it through the normal entry point, so the printed commands are known to
//! work. If a command is too verbose for a new user, the demo hides its output and summarises its result files.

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
use ferret_reports::{RunRecord, Verdict};
use warren::platform::Sabotage;
use warren_types::text::quoted;

use crate::cli::{
    commands::options::budget_parser,
    exit,
    files::{artifacts::Artifacts, layout::PAGE_FILE, run_folder::RunFolder, writing::write_file},
    runner::interrupt::Interrupt,
    terminal::{
        outcome::{failure, run_line},
        shown::Shown,
        streams::Streams,
        style::wrapped,
    },
};

const EXAMPLES: &str = "\
Examples:
  ferret demo
      Plants a bug in a cluster of three brokers, finds it, shrinks it, explains it, writes the
      report, and shows that the same seed without the bug passes. Takes half a minute.
  ferret demo --out my-demo
      Writes all results to the folder my-demo.

Each stage prints the command that it runs. You can run these commands yourself, or edit the
scenario, which the demo leaves beside its results.

Exit codes: 0 success · 1 unexpected result · 2 the folder is in use · 5 interrupted";

/// Find, shrink and explain a planted bug, in half a minute
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, after_help = "See `ferret demo --help` for examples and exit codes.")]
pub(crate) struct DemoArgs {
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
const SCENARIO: &str = include_str!("../../../scenarios/demo/power-cut.toml");
const BUG: Sabotage = Sabotage::ConfirmBeforeMajority;
const SEEDS: &str = "1..50";

/// A callback that runs a `ferret` command line in this process and returns its exit code.
pub(crate) type Call<'a> = &'a dyn Fn(Vec<OsString>, &mut Streams<'_>) -> u8;

pub(crate) fn demo(
    args: &DemoArgs,
    call: Call<'_>,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> io::Result<u8> {
    if let Some(out) = &args.out
        && fs::read_dir(out).is_ok_and(|mut entries| entries.next().is_some())
    {
        let out = out.shown();
        writeln!(streams.err, "ferret: {out} is not empty; name a new folder, or omit --out")?;
        return Ok(exit::USAGE);
    }
    // `artifacts` keeps the output folder locked until the demo ends.
    let artifacts = Artifacts::create(args.out.as_deref())?;
    let folder = artifacts.folder().to_owned();
    let mut demo = Demo { folder, args, call, interrupt, streams, stage: 0 };
    match demo.play() {
        Ok(()) => Ok(exit::PASS),
        Err(End::Interrupted) => {
            writeln!(demo.streams.out, "\nstopped; partial results are in {}", demo.folder.shown())?;
            Ok(exit::INCOMPLETE)
        }
        Err(End::Unexpected(what)) => {
            writeln!(demo.streams.err, "ferret: the demo went wrong: {what}")?;
            Ok(exit::INTERNAL)
        }
        Err(End::Output(error)) => Err(error),
    }
}

/// Why a demo ends early.
enum End {
    Interrupted,
    /// A stage did not produce the expected result.
    Unexpected(String),
    Output(io::Error),
}

impl From<io::Error> for End {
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
    folder: PathBuf,
    args: &'a DemoArgs,
    call: Call<'a>,
    interrupt: &'a Interrupt,
    streams: &'a mut Streams<'b>,
    stage: u32,
}

impl Demo<'_, '_> {
    fn play(&mut self) -> Result<(), End> {
        let scenario = self.place("power-cut.toml");
        write_file(&scenario, SCENARIO)?;
        let scenario = text(&scenario);
        let program = env::current_exe().map_or("ferret".to_owned(), |path| path.shown());
        let faint = self.streams.out_style.faint(&format!("(in the commands below, `ferret` is {program})"));
        writeln!(self.streams.out, "{faint}")?;

        let seed = self.find(&scenario)?;
        let minimal = self.shrink(&scenario, &seed)?;
        self.explain(&minimal)?;
        self.pass(&scenario, &seed)?;
        self.end(&scenario)?;
        Ok(())
    }

    /// Runs seeds with the planted bug, and returns the first failing seed.
    fn find(&mut self, scenario: &str) -> Result<String, End> {
        self.tell(&format!(
            "Find. Three brokers, a shop that publishes orders with confirms, and four faults: a node is cut off, one is \
             killed, a disk is slow, then the power fails. A bug is planted: {}. Each seed varies the timing; we try \
             seeds until one fails.",
            BUG.describe()
        ))?;
        let found = self.place("found");
        let args = ["run", scenario, "--sabotage", BUG.name(), "--seeds", SEEDS, "--max-fail", "1"];
        self.step(&[&args[..], &["--out", &text(&found)]].concat(), Show::Nothing, Verdict::Violated)?;
        let style = self.streams.out_style;
        writeln!(self.streams.out)?;
        for record in runs(&found)? {
            writeln!(self.streams.out, "{}", run_line(&record, 0, style))?;
            if record.verdict != Verdict::Pass {
                write!(self.streams.out, "{}", failure(&record, style))?;
                return Ok(record.seed.to_string());
            }
        }
        Err(End::Unexpected(format!("there is no failing run in {}", found.shown())))
    }

    /// Shrinks the failing run, and returns the path of the minimal scenario.
    fn shrink(&mut self, scenario: &str, seed: &str) -> Result<String, End> {
        self.tell(
            "Shrink. Four faults and hundreds of messages: which of them matter? The shrinker removes parts of the scenario and reruns it, keeping only the parts that the failure needs.",
        )?;
        let minimal = self.place("minimal.repro.toml");
        let path = text(&minimal);
        let budget = format!("{}s", self.args.budget.as_secs_f64());
        let args = ["shrink", scenario, "--seed", seed, "--sabotage", BUG.name(), "--budget", &budget];
        self.step(&[&args[..], &["--out", &path]].concat(), Show::All, Verdict::Violated)?;
        writeln!(self.streams.out)?;
        for line in fs::read_to_string(&minimal)?.lines().skip_while(|line| line.starts_with('#') || line.is_empty()) {
            let line = if line.is_empty() { line.to_owned() } else { format!("    {line}") };
            writeln!(self.streams.out, "{}", self.streams.out_style.faint(&line))?;
        }
        Ok(path)
    }

    fn explain(&mut self, minimal: &str) -> Result<(), End> {
        self.tell("Explain. We run the minimal scenario, which writes its report, and then explain the failure.")?;
        let run = self.place("minimal");
        self.step(&["run", minimal, "--out", &text(&run)], Show::Nothing, Verdict::Violated)?;
        self.step(&["explain", &text(&run)], Show::All, Verdict::Pass)
    }

    fn pass(&mut self, scenario: &str, seed: &str) -> Result<(), End> {
        self.tell("And without the bug? The same scenario, the same seed, the same faults:")?;
        let healthy = self.place("without-bug");
        self.step(&["run", scenario, "--seed", seed, "--out", &text(&healthy)], Show::Nothing, Verdict::Pass)?;
        writeln!(self.streams.out)?;
        for record in runs(&healthy)? {
            writeln!(self.streams.out, "{}", run_line(&record, 0, self.streams.out_style))?;
        }
        Ok(())
    }

    fn end(&mut self, scenario: &str) -> io::Result<()> {
        let report = |folder: &str| self.place(folder).join(PAGE_FILE);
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

    fn place(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Prints the numbered introduction of the next stage.
    fn tell(&mut self, words: &str) -> Result<(), End> {
        self.stage += 1;
        let style = self.streams.out_style;
        let (title, rest) = words.split_at(words.find(['.', '?']).map_or(0, |end| end + 1));
        let told = wrapped(&format!("{}. ", self.stage), words, style.width);
        writeln!(self.streams.out, "\n{}", told.replacen(title, &style.strong(title), usize::from(!rest.is_empty())))?;
        Ok(())
    }

    /// Shows a command line and runs it.
    fn step(&mut self, args: &[&str], show: Show, expected: Verdict) -> Result<(), End> {
        let jobs = self.args.jobs.map(|jobs| jobs.to_string());
        let mut line = vec!["ferret"];
        line.extend(args);
        if let Some(jobs) = jobs.as_deref().filter(|_| args[0] != "explain") {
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
        let code = (self.call)(line.iter().map(OsString::from).collect(), &mut streams);
        if self.interrupt.asked() {
            return Err(End::Interrupted);
        }
        if code != expected.exit_code() {
            let wanted = expected.exit_code();
            return Err(End::Unexpected(format!("`{}` gave exit code {code}, not {wanted}", shown.join(" "))));
        }
        Ok(())
    }
}

/// Reads the run records in `folder`, ordered by seed.
fn runs(folder: &Path) -> Result<Vec<RunRecord>, End> {
    let runs = RunFolder::all(folder).map_err(|error| End::Unexpected(error.to_string()))?;
    Ok(runs.into_iter().map(|run| run.record).collect())
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
