//! Writes the result files of runs and sweeps.
//!
//! ```text
//! DIR/sweep.json                              the plan, the finished runs and the build
//! DIR/gate.json                               the results of the policy's checks
//! DIR/advice/                                 the user's files with the changes that a gate has tested
//! DIR/programs.json                           the programs that have differed between two releases in one run
//! DIR/differences/                            each difference as a short program, with the nodes' logs
//! DIR/exploration.json                        the failure points and the causes of an exploration
//! DIR/report.html                             an index of all runs, an exploration, or the report of the only run
//! DIR/junit.xml, summary.md                   summaries of all runs
//! DIR/SCENARIO/seed-N/run.json                the run record
//! DIR/SCENARIO/seed-N/history.jsonl.gz        a header line, then one event per line
//! DIR/SCENARIO/seed-N/report.html             the run's report, with the events still in memory
//! DIR/SCENARIO/seed-N/drawn.toml              the generated scenario (swarm runs only)
//! DIR/SCENARIO/seed-N/nodes/n1.log            the log of a node (RabbitMQ in virtual time only)
//! ```

use std::{
    fs,
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
};

use clap::ValueEnum;
use ferret_app::internal::Observations;
use ferret_engine::event_log;
use ferret_events::{History, Spool, spool::GzipJsonLines};
use ferret_record::{RunFile, RunRecord};
use ferret_reports::{
    ApplicationRecord, ExplorationRecord, MessageLedger, SkippedRuns, SweepRecord, SweptRun, Verdict,
    internal::{
        GateFile, LinkedRun, NodeLine, RunPage, add_remedy_html, rejudge_run_html, render_exploration_html,
        render_exploration_junit, render_exploration_summary, render_gate_html, render_gate_junit, render_gate_summary,
        render_junit, render_markdown, render_overview_html,
    },
};

use crate::{
    commands::gate::unit_files::{StoredUnits, SweepFile},
    error::{CommandError, CommandResult, usage::UsageError},
    files::{
        code_versions::CodeVersions,
        layout::{EXPLORATION_FILE, HISTORY_FILE, PER_RUN_FILES, REPORT_FILE, RUN_FILE, SWEEP_FILE, seed_folder},
        node_logs,
        out_lock::OutLock,
        previous_output::PreviousOutput,
        reading::{read_text, read_verbatim},
        run_id,
        sweep_options::SweepOptions,
        writing,
        writing::{io_context, make_folder, write_file},
    },
    terminal::{
        escape::Shown,
        streams::{MessageFormat, Streams},
    },
};

/// The contents of one run's files.
#[derive(Clone, Copy)]
pub(crate) struct RunFiles<'a> {
    pub(crate) record: &'a RunRecord,
    pub(crate) observations: Option<&'a Observations>,
    pub(crate) history: &'a History,
    /// All events, if some were evicted from `history`.
    pub(crate) spool: Option<&'a Spool>,
    pub(crate) node_logs: &'a [NodeLine],
}

/// The locked output folder of one `ferret` invocation.
///
/// A write error during a sweep, such as a full disk, does not lose the verdicts. The error is recorded, no more runs
/// start, the results so far are printed, and [`Artifacts::finish`] reports the error.
pub(crate) struct Artifacts {
    /// The folder's path. It is leaked so that the run options, which are copied between threads, can refer to it.
    folder: &'static Path,
    lock: Option<OutLock>,
    /// The first error from writing a result file.
    write_error: OnceLock<io::Error>,
    code: Mutex<CodeVersions>,
    options: OnceLock<SweepOptions>,
}

impl Artifacts {
    /// Creates and locks the folder `out`. Without `out`, creates a new folder in `target/ferret` and points
    /// `target/ferret/latest` to it.
    pub(crate) fn create(out: Option<&Path>) -> io::Result<Self> {
        if let Some(out) = out {
            return Self::create_and_lock(out.to_owned());
        }
        let parent = Path::new("target").join("ferret");
        let id = run_id::generate();
        let folder = parent.join(&id);
        let artifacts = Self::create_and_lock(folder)?;
        // A rename replaces the old link in one step, so that `latest` never dangles.
        let link = parent.join(format!("latest-{id}"));
        std::os::unix::fs::symlink(&id, &link).map_err(io_context("make the link", &link))?;
        let latest = parent.join("latest");
        fs::rename(&link, &latest).map_err(io_context("make the link", &latest))?;
        Ok(artifacts)
    }

    fn create_and_lock(folder: PathBuf) -> io::Result<Self> {
        make_folder(&folder)?;
        let lock = OutLock::acquire(&folder)?;
        Ok(Self {
            folder: folder.leak(),
            lock,
            write_error: OnceLock::new(),
            code: Mutex::default(),
            options: OnceLock::new(),
        })
    }

    /// Creates the output folder like [`Self::create`], and removes earlier results from it. `inputs` are paths that
    /// must be preserved.
    ///
    /// # Errors
    /// Also fails if an input or an unrelated file would be overwritten.
    pub(crate) fn create_clean(
        out: Option<&Path>,
        inputs: &[&Path],
        streams: &mut Streams<'_>,
    ) -> Result<Self, CommandError> {
        // Take the lock first: existing files may belong to a process that is still running.
        let artifacts = Self::create(out)?;
        if let Some(out) = out {
            let previous = PreviousOutput::find(out).map_err(io_context("list", out))?;
            if let Some(needed) = previous.find_input(inputs) {
                return Err(UsageError::ReplacesInput { input: needed.to_owned(), out: out.to_owned() }.into());
            }
            if let Some(conflict) = previous.conflict() {
                return Err(UsageError::ReplacesUnrelatedFile(conflict.to_owned()).into());
            }
            let runs = previous.remove().map_err(io_context("clear", out))?;
            if runs > 0 {
                let runs = if runs == 1 { "1 run".to_owned() } else { format!("{runs} runs") };
                writeln!(streams.err, "removed {runs} of an earlier invocation from {}", out.shown())?;
            }
        }
        Ok(artifacts)
    }

    /// Removes the summaries of an earlier invocation from `out`, unless it is one of `inputs`. Its runs stay.
    pub(crate) fn remove_reports(out: &Path, inputs: &[&Path]) -> io::Result<()> {
        let _lock = OutLock::acquire(out)?;
        let previous = PreviousOutput::find(out)?;
        if previous.find_input(inputs).is_none() {
            previous.remove_reports(out)?;
        }
        Ok(())
    }

    /// Records the error of a failed write, to be reported at the end.
    pub(crate) fn record_write(&self, written: io::Result<()>) {
        if let Err(error) = written {
            // Keep only the first error. Later errors usually have the same cause.
            let _ = self.write_error.set(error);
        }
    }

    /// Returns the first error from writing a result file, if any.
    pub(crate) fn write_error(&self) -> Option<&io::Error> {
        self.write_error.get()
    }

    /// Prints the report's path (in human-readable mode) and returns the exit code for `verdict`.
    ///
    /// # Errors
    /// Fails if a result file could not be written.
    pub(crate) fn finish(&self, verdict: Verdict, format: MessageFormat, streams: &mut Streams<'_>) -> CommandResult {
        if self.lock.as_ref().is_some_and(|lock| !lock.file_exists()) {
            let why = io::Error::new(io::ErrorKind::NotFound, "the folder's contents were removed during the run");
            self.record_write(Err(io_context("write results to", self.folder)(why)));
        }
        let Some(error) = self.write_error() else {
            if format == MessageFormat::Human {
                writeln!(streams.out, "report: {}", self.report().shown())?;
            }
            return Ok(verdict.into());
        };
        let remedy = writing::remedy(error).unwrap_or("name another place");
        Err(CommandError::ResultsNotWritten { error: io::Error::new(error.kind(), error.to_string()), remedy })
    }

    pub(crate) fn folder(&self) -> &'static Path {
        self.folder
    }

    pub(crate) fn report(&self) -> PathBuf {
        self.folder.join(REPORT_FILE)
    }

    pub(crate) fn run_folder(&self, scenario: &str, seed: u64) -> PathBuf {
        self.folder.join(scenario).join(seed_folder(seed))
    }

    pub(crate) fn folder_of(&self, run: &SweptRun) -> PathBuf {
        self.folder.join(&run.folder)
    }

    /// Returns the versions of the applications, which are written into `sweep.json`.
    pub(crate) fn code(&self) -> MutexGuard<'_, CodeVersions> {
        self.code.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the options that are written into `sweep.json`. A folder has one sweep, so only the first call counts.
    pub(crate) fn set_options(&self, options: SweepOptions) {
        let _ = self.options.set(options);
    }

    pub(crate) fn write_sweep(&self, record: &SweepRecord) {
        self.write_sweep_with_units(record, None);
    }

    pub(crate) fn write_sweep_with_units(&self, record: &SweepRecord, entries: Option<StoredUnits>) {
        let file = SweepFile {
            sweep: record.clone(),
            entries,
            applications: self.code().clone(),
            options: self.options.get().cloned(),
        };
        let json = serde_json::to_vec_pretty(&file).map_err(io::Error::other);
        self.record_write(json.and_then(|json| write_file(&self.folder.join(SWEEP_FILE), json)));
    }

    /// Writes the summary files of a sweep. `sweep` gives the folder of each run.
    pub(crate) fn write_summary(
        &self,
        records: &[RunRecord],
        sweep: &SweepRecord,
        skipped: &SkippedRuns,
        summary: Summary<'_>,
    ) {
        self.record_write(self.try_write_summary(records, sweep, skipped, summary));
    }

    fn try_write_summary(
        &self,
        records: &[RunRecord],
        sweep: &SweepRecord,
        skipped: &SkippedRuns,
        summary: Summary<'_>,
    ) -> io::Result<()> {
        let SweepRecord { runs, verdict, .. } = sweep;
        let (junit, markdown) = match summary {
            Summary::Runs => (render_junit(records, skipped), render_markdown(records, skipped, *verdict)),
            Summary::Exploration(exploration) => {
                let json = serde_json::to_vec_pretty(exploration).map_err(io::Error::other)?;
                write_file(&self.folder.join(EXPLORATION_FILE), json)?;
                (
                    render_exploration_junit(exploration, records, *verdict),
                    render_exploration_summary(exploration, records, *verdict),
                )
            }
            Summary::Gate(gate, explorations) => {
                let json = serde_json::to_vec_pretty(gate).map_err(io::Error::other)?;
                write_file(&self.folder.join("gate.json"), json)?;
                (
                    render_gate_junit(records, skipped, gate.gate),
                    render_gate_summary(records, skipped, *verdict, gate, explorations),
                )
            }
        };
        // Write the small files first: they may fit on a disk that has no space for the report.
        write_file(&self.folder.join("junit.xml"), junit)?;
        write_file(&self.folder.join("summary.md"), markdown)?;
        let pages: Vec<String> =
            runs.iter().map(|run| format!("{}/{}", run.folder, page_name(&self.folder_of(run)))).collect();
        let mut linked = records.iter().zip(&pages).map(|(record, page)| LinkedRun { record, page });
        if let Summary::Exploration(exploration) = summary {
            write_file(&self.report(), render_exploration_html(exploration, *verdict, linked.next(), "."))?;
            return self.add_remedies(exploration, records);
        }
        if let Summary::Gate(gate, explorations) = summary {
            let page = render_gate_html(&linked.collect::<Vec<_>>(), skipped, gate, explorations);
            return write_file(&self.report(), page);
        }
        // Use the only run's report as the top-level report if its verdict equals the sweep's verdict.
        if let [page] = &pages[..]
            && let [record] = records
            && record.verdict() == *verdict
            && page.ends_with(REPORT_FILE)
        {
            let page = self.folder.join(page);
            write_file(&self.report(), fs::read(&page).map_err(io_context("read", &page))?)?;
        } else {
            write_file(&self.report(), render_overview_html(&linked.collect::<Vec<_>>(), skipped, *verdict))?;
        }
        Ok(())
    }

    /// Adds each cause's remedy to the report of its first point. `runs` has the run without faults, and then the run
    /// of each point.
    pub(crate) fn add_remedies(&self, exploration: &ExplorationRecord, runs: &[RunRecord]) -> io::Result<()> {
        for cause in exploration.causes.iter().filter(|cause| !cause.remedy.is_empty()) {
            let point = cause.points[0];
            let folder = self.folder.join(&exploration.points[point].folder);
            update_report(&folder, |page| add_remedy_html(page, &runs[point + 1], &cause.remedy))?;
        }
        Ok(())
    }
}

/// Selects the content of a sweep's summary files.
#[derive(Clone, Copy)]
pub(crate) enum Summary<'a> {
    Runs,
    /// The gate's checks and explorations, followed by the runs.
    Gate(&'a GateFile<'a>, &'a [&'a ExplorationRecord]),
    /// The causes and the matrix of an exploration.
    Exploration(&'a ExplorationRecord),
}

/// Which runs write their event history to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Keep {
    /// Every run
    All,
    /// Runs that did not pass
    Failed,
    /// Like `failed`, and a passing run has no report either
    Minimal,
}

/// Writes the files of one run: all of them, or none.
pub(crate) fn write_run(folder: &Path, run: RunFiles<'_>, keep: Keep) -> io::Result<()> {
    try_write_run(folder, run, keep).inspect_err(|_| remove_run(folder))
}

/// Reads the ledger, the processes and the checks from the `run.json` of an application's run.
pub(crate) fn read_observations(folder: &Path) -> Option<Observations> {
    #[derive(serde::Deserialize)]
    struct Stored {
        ledger: MessageLedger,
        #[serde(default)]
        application: ApplicationRecord,
    }
    let text = read_verbatim(&folder.join(RUN_FILE)).ok()?;
    let Stored { ledger, application } = serde_json::from_slice(text.as_bytes()).ok()?;
    Some(Observations { ledger, application, ..Observations::default() })
}

fn remove_run(folder: &Path) {
    for file in PER_RUN_FILES {
        // Ignore errors: most of the files do not exist, and a later invocation removes leftovers.
        let _ = fs::remove_file(folder.join(file));
    }
    node_logs::files(folder).iter().for_each(|file| drop(fs::remove_file(file)));
    let _ = fs::remove_dir(folder.join(node_logs::FOLDER));
    let _ = fs::remove_dir(folder);
}

fn try_write_run(folder: &Path, run: RunFiles<'_>, keep: Keep) -> io::Result<()> {
    let RunFiles { record, observations, history, .. } = run;
    write_json(folder, record, observations)?;
    if keep == Keep::Minimal && record.verdict() == Verdict::Pass {
        return Ok(());
    }
    write_file(&report_path(folder), render_report(record, observations, history, run.node_logs))?;
    if keep == Keep::Failed && record.verdict() == Verdict::Pass {
        return Ok(());
    }
    node_logs::write(folder, run.node_logs)?;
    write_history(&folder.join(HISTORY_FILE), run)
}

/// Updates a run's `run.json` and report after its verdict has changed.
pub(crate) fn update_record(folder: &Path, record: &RunRecord) -> io::Result<()> {
    write_json(folder, record, read_observations(folder).as_ref())?;
    update_report(folder, |page| rejudge_run_html(page, record))
}

fn update_report(folder: &Path, update: impl FnOnce(&str) -> Option<String>) -> io::Result<()> {
    if page_name(folder) != REPORT_FILE {
        return Ok(());
    }
    let page = read_verbatim(&report_path(folder)).map_err(io_context("read", &report_path(folder)))?;
    let page = update(&page).ok_or_else(|| io::Error::other("the run's report was not written by Ferret"))?;
    write_file(&report_path(folder), page)
}

/// Returns the file to which links to a run lead: its report, or its record if [`Keep::Minimal`] has omitted that.
pub(crate) fn page_name(folder: &Path) -> &'static str {
    if report_path(folder).exists() || !folder.join(RUN_FILE).exists() { REPORT_FILE } else { RUN_FILE }
}

/// Renders the report of one run.
pub(crate) fn render_report(
    record: &RunRecord,
    observations: Option<&Observations>,
    history: &History,
    node_logs: &[NodeLine],
) -> String {
    let application = observations.map(|it| (&it.ledger, &it.application));
    RunPage { run: record, events: &event_log(history), application, node_logs }.render()
}

fn report_path(folder: &Path) -> PathBuf {
    folder.join(REPORT_FILE)
}

fn write_json(folder: &Path, record: &RunRecord, observations: Option<&Observations>) -> io::Result<()> {
    make_folder(folder)?;
    write_file(
        &folder.join(RUN_FILE),
        serde_json::to_vec_pretty(
            &RunFile::new(record, observations.map(|it| &it.ledger))
                .with_application(observations.map(|it| &it.application)),
        )
        .map_err(io::Error::other)?,
    )
}

/// Writes a run's events. The header holds the trace hash and event count, so readers can detect a mismatched or
/// truncated file.
fn write_history(path: &Path, run: RunFiles<'_>) -> io::Result<()> {
    try_write_history(path, run).map_err(io_context("write", path))
}

fn try_write_history(path: &Path, run: RunFiles<'_>) -> io::Result<()> {
    let RunFiles { record, history, spool, .. } = run;
    let header = serde_json::json!({
        "clients": history.clients,
        "queues": history.queues,
        "nodes": history.nodes,
        "locks": history.locks,
        "exchanges": history.exchanges,
        "rules": history.rules,
        "publishing": history.publishing,
        "skewed_clocks": history.skewed_clocks,
        "consumer_timeout_ms": history.consumer_timeout_ms,
        "body_max": history.body_max,
        "bodies": history.bodies,
        "conditions": history.conditions,
        "stored_at_end": history.stored_at_end,
        "faults": history.faults,
        "trace_hash": record.trace_hash,
        "events": history.events.len() as u64 + history.forgotten.events,
    });
    let mut lines = GzipJsonLines::new(File::create(path)?);
    lines.write(&[header])?;
    match spool {
        Some(spool) => spool.copy_to(&mut lines.finish()?),
        None => lines.write_events(&Vec::from_iter(&history.events)).and_then(|()| lines.finish()).map(drop),
    }
}

/// Fails if `file` exists and `is_expected` rejects its content. `kind` names the expected type of file.
pub(crate) fn check_overwrite(
    file: &Path,
    kind: &'static str,
    is_expected: impl FnOnce(&str) -> bool,
) -> Result<(), UsageError> {
    let may_replace = !file.exists() || read_text(file).is_ok_and(|text| is_expected(&text));
    if may_replace { Ok(()) } else { Err(UsageError::ReplacesOtherKind { file: file.to_owned(), kind }) }
}
