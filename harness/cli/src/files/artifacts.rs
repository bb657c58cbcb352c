//! Writes the result files of runs and sweeps.
//!
//! ```text
//! DIR/written-by-ferret.jsonl                 the files that Ferret has written
//! DIR/sweep.json                              the plan, the finished runs and the build
//! DIR/gate.json                               the results of the policy's checks
//! DIR/configuration.json                      the definitions and settings of a gate's table, without secrets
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
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{
        Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use clap::ValueEnum;
use ferret_app::{Observations, ResultFile, mask_copy};
use ferret_engine::event_log;
use ferret_events::{History, Spool, spool::GzipJsonLines};
use ferret_record::{Reason, RunFile, RunResult, counted};
use ferret_reports::{
    ApplicationRecord, ExplorationRecord, GateFile, GateRecord, LinkedRun, MessageLedger, NodeLine, RunPage,
    SkippedRuns, SweepRecord, SweptRun, Verdict, add_remedy_html, has_gate_failures, rejudge_run_html,
    render_exploration_html, render_exploration_junit, render_exploration_summary, render_gate_html, render_gate_junit,
    render_gate_summary, render_junit, render_markdown, render_overview_html, with_gate_failures,
};
use ferret_scenario::Scenario;

use crate::{
    commands::gate::unit_files::{StoredUnits, SweepFile},
    error::{CommandError, CommandResult},
    exit_status::Exit,
    files::{
        code_versions::CodeVersions,
        layout::{
            self, DRAWN_FILE, EXPLORATION_FILE, GATE_FILE, HISTORY_FILE, JUNIT_FILE, MARKDOWN_FILE, NODES_FOLDER,
            REPORT_FILE, REPRODUCER_EXTENSION, RUN_FILE, SWEEP_FILE, reproducer_stem,
        },
        node_logs,
        planned_output::PlannedOutput,
        reading::read_verbatim,
        sweep_options::SweepOptions,
        writing::{self, OutputFolder, io_context},
    },
    terminal::{
        escape::Shown,
        streams::{MessageFormat, Streams},
    },
};

/// The contents of one run's files.
#[derive(Clone, Copy)]
pub(crate) struct RunFiles<'a> {
    pub(crate) record: &'a RunResult,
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
    output: OutputFolder,
    /// The folders in which the nodes of live runs may still write.
    lent: Mutex<Vec<PathBuf>>,
    /// The first error from writing a result file.
    write_error: OnceLock<io::Error>,
    code: Mutex<CodeVersions>,
    options: OnceLock<SweepOptions>,
    /// Whether a broker has refused the set-up of one of the summarized runs.
    has_refused_setup: AtomicBool,
}

impl Artifacts {
    /// Opens the output folder with [`OutputFolder::open`], and removes earlier results from it.
    ///
    /// # Errors
    /// Also fails if an input or a file of the user would be replaced.
    pub(crate) fn create(
        out: Option<&Path>,
        planned: &PlannedOutput<'_>,
        streams: &mut Streams<'_>,
    ) -> io::Result<Self> {
        let output = OutputFolder::open(out)?;
        clear(&output, &planned.inputs, &planned.paths_in(output.path()), streams)?;
        Ok(Self {
            output,
            lent: Mutex::default(),
            write_error: OnceLock::new(),
            code: Mutex::default(),
            options: OnceLock::new(),
            has_refused_setup: AtomicBool::new(false),
        })
    }

    /// Removes the results of an earlier invocation from `out`, unless it is one of `inputs`.
    pub(crate) fn remove_results(out: &Path, inputs: &[&Path], streams: &mut Streams<'_>) -> io::Result<()> {
        clear(&OutputFolder::open(Some(out))?, inputs, &[], streams)
    }

    /// Removes the summaries of an earlier invocation from `out`, unless it is one of `inputs`. `sweep.json` and the
    /// runs stay, and can restore them.
    pub(crate) fn remove_reports(out: &Path, inputs: &[&Path]) -> io::Result<()> {
        let is_report = |file: &Path| file.parent() == Some(out) && !file.ends_with(SWEEP_FILE);
        OutputFolder::open(Some(out))?.clear(is_report, inputs, &[]).map(drop)
    }

    pub(crate) fn output(&self) -> &OutputFolder {
        &self.output
    }

    /// Writes a file below [`Self::folder`].
    pub(crate) fn write(&self, file: &Path, contents: impl AsRef<[u8]>) {
        self.record_write(self.output.write(file, contents));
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
        if self.output.was_removed() {
            let why = io::Error::new(io::ErrorKind::NotFound, "the folder's contents were removed during the run");
            self.record_write(Err(io_context("write results to", self.folder())(why)));
        }
        let Some(error) = self.write_error() else {
            if format == MessageFormat::Human {
                writeln!(streams.out, "report: {}", self.report().shown())?;
            }
            if verdict == Verdict::Undecided && self.has_refused_setup.load(Ordering::Relaxed) {
                return Ok(Exit::InvalidInput);
            }
            return Ok(verdict.into());
        };
        let remedy = writing::remedy(error).unwrap_or("name another place");
        Err(CommandError::ResultsNotWritten { error: io::Error::new(error.kind(), error.to_string()), remedy })
    }

    pub(crate) fn folder(&self) -> &'static Path {
        self.output.path()
    }

    pub(crate) fn report(&self) -> PathBuf {
        self.folder().join(REPORT_FILE)
    }

    pub(crate) fn run_folder(&self, scenario: &str, seed: u64) -> PathBuf {
        self.folder().join(layout::run_folder(scenario, seed))
    }

    pub(crate) fn folder_of(&self, run: &SweptRun) -> PathBuf {
        self.folder().join(&run.folder)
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
        self.record_write(json.and_then(|json| self.output.write(&self.folder().join(SWEEP_FILE), json)));
    }

    /// Writes the summary files of a sweep. `sweep` gives the folder of each run.
    pub(crate) fn write_summary(
        &self,
        records: &[RunResult],
        sweep: &SweepRecord,
        skipped: &SkippedRuns,
        summary: Summary<'_>,
    ) {
        let mut reasons = records.iter().flat_map(RunResult::reasons);
        let is_refused = reasons.any(|reason| matches!(reason, Reason::SetupRefused { .. }));
        self.has_refused_setup.store(is_refused, Ordering::Relaxed);

        self.record_write(self.try_write_summary(records, sweep, skipped, summary));
    }

    fn try_write_summary(
        &self,
        records: &[RunResult],
        sweep: &SweepRecord,
        skipped: &SkippedRuns,
        summary: Summary<'_>,
    ) -> io::Result<()> {
        let SweepRecord { runs, verdict, .. } = sweep;
        let (junit, markdown) = match summary {
            Summary::Runs => (render_junit(records, skipped), render_markdown(records, skipped, *verdict)),
            Summary::Exploration(exploration) => {
                let json = serde_json::to_vec_pretty(exploration).map_err(io::Error::other)?;
                self.output.write(&self.folder().join(EXPLORATION_FILE), json)?;
                (
                    render_exploration_junit(exploration, records, *verdict),
                    render_exploration_summary(exploration, records, *verdict),
                )
            }
            Summary::Gate(gate, explorations) => {
                let json = serde_json::to_vec_pretty(gate).map_err(io::Error::other)?;
                self.output.write(&self.folder().join(GATE_FILE), json)?;
                (
                    render_gate_junit(records, skipped, gate.gate),
                    render_gate_summary(records, skipped, *verdict, gate, explorations),
                )
            }
        };
        // Write the small files first: they may fit on a disk that has no space for the report.
        self.output.write(&self.folder().join(JUNIT_FILE), junit)?;
        self.output.write(&self.folder().join(MARKDOWN_FILE), markdown)?;
        let pages: Vec<String> =
            runs.iter().map(|run| format!("{}/{}", run.folder, page_name(&self.folder_of(run)))).collect();
        let mut linked = records.iter().zip(&pages).map(|(record, page)| LinkedRun { record, page });
        if let Summary::Exploration(exploration) = summary {
            self.output.write(&self.report(), render_exploration_html(exploration, *verdict, linked.next(), "."))?;
            return self.add_remedies(exploration, records);
        }
        if let Summary::Gate(gate, explorations) = summary {
            let page = render_gate_html(&linked.collect::<Vec<_>>(), skipped, gate, explorations);
            return self.output.write(&self.report(), page);
        }
        // Use the only run's report as the top-level report if its verdict equals the sweep's verdict.
        if let [page] = &pages[..]
            && let [record] = records
            && record.verdict() == *verdict
            && page.ends_with(REPORT_FILE)
        {
            self.output.copy(&self.folder().join(page), &self.report())?;
        } else {
            self.output.write(&self.report(), render_overview_html(&linked.collect::<Vec<_>>(), skipped, *verdict))?;
        }
        Ok(())
    }

    /// Adds each cause's remedy to the report of its first point. `runs` has the run without faults, and then the run
    /// of each point.
    pub(crate) fn add_remedies(&self, exploration: &ExplorationRecord, runs: &[RunResult]) -> io::Result<()> {
        for cause in exploration.causes.iter().filter(|cause| !cause.remedy.is_empty()) {
            let point = cause.points[0];
            let folder = self.folder().join(&exploration.points[point].folder);
            self.update_report(&folder, |page| add_remedy_html(page, &runs[point + 1], &cause.remedy))?;
        }
        Ok(())
    }

    /// Makes the page of each run that fails the gate say why. Pages that `are_copied` can have earlier reasons.
    pub(crate) fn explain_failures(
        &self,
        gate: &GateRecord,
        records: &[RunResult],
        sweep: &SweepRecord,
        are_copied: bool,
    ) {
        for (record, run) in records.iter().zip(&sweep.runs) {
            let own: Vec<_> = gate.failures.iter().filter(|failure| failure.is_of(record)).collect();
            let folder = self.folder_of(run);
            let is_outdated = || read_verbatim(&report_path(&folder)).is_ok_and(|page| has_gate_failures(&page));
            if !own.is_empty() || are_copied && is_outdated() {
                self.record_write(self.update_report(&folder, |page| with_gate_failures(page, record, &own)));
            }
        }
    }

    /// Writes the files of one run: all of them, or none.
    pub(crate) fn write_run(&self, folder: &Path, run: RunFiles<'_>, keep: Keep) {
        self.record_write(
            self.try_write_run(folder, run, keep).inspect_err(|_| self.output.discard(folder, is_outdated)),
        );
    }

    fn try_write_run(&self, folder: &Path, run: RunFiles<'_>, keep: Keep) -> io::Result<()> {
        let RunFiles { record, observations, history, .. } = run;
        self.write_record(folder, record, observations)?;
        if keep == Keep::Minimal && record.verdict() == Verdict::Pass {
            return Ok(());
        }

        self.output.write(&report_path(folder), render_report(record, observations, history, run.node_logs))?;
        if keep == Keep::Failed && record.verdict() == Verdict::Pass {
            return Ok(());
        }

        node_logs::write(&self.output, folder, run.node_logs)?;
        self.output.write_with(&folder.join(HISTORY_FILE), &mut |file| write_history(file, run))
    }

    /// Updates a run's `run.json` and report after its verdict has changed.
    pub(crate) fn update_record(&self, folder: &Path, record: &RunResult) {
        let written = self.write_record(folder, record, read_observations(folder).as_ref());
        self.record_write(written.and_then(|()| self.update_report(folder, |page| rejudge_run_html(page, record))));
    }

    fn write_record(&self, folder: &Path, record: &RunResult, observations: Option<&Observations>) -> io::Result<()> {
        let file = RunFile::new(record, observations.map(|it| &it.ledger));
        let json = serde_json::to_vec_pretty(&file.with_application(observations.map(|it| &it.application)))?;
        self.output.write(&folder.join(RUN_FILE), json)
    }

    fn update_report(&self, folder: &Path, update: impl FnOnce(&str) -> Option<String>) -> io::Result<()> {
        if page_name(folder) != REPORT_FILE {
            return Ok(());
        }
        let page = read_verbatim(&report_path(folder)).map_err(io_context("read", &report_path(folder)))?;
        let page = update(&page).ok_or_else(|| io::Error::other("the run's report was not written by Ferret"))?;
        self.output.write(&report_path(folder), page)
    }

    /// Writes the scenario that repeats the run in `folder`, without its secrets. `head` has lines of comments.
    pub(crate) fn write_drawn(&self, folder: &Path, head: &str, scenario: &Scenario) {
        let text = mask_copy(&scenario.text_for_folder(folder), scenario, folder);
        self.write(&folder.join(DRAWN_FILE), format!("{head}{text}"));
    }

    /// Writes a file that a process has left. Within the output folder, it is a result like any other.
    pub(crate) fn write_result_file(&self, file: &ResultFile) {
        let real_folder = fs::canonicalize(self.folder()).unwrap_or_else(|_| self.folder().to_owned());
        self.record_write(match file.path.strip_prefix(real_folder) {
            Ok(inner) => self.output.write_with_mode(&self.folder().join(inner), &file.contents, file.mode),
            Err(_) => file.write(),
        });
    }

    /// Returns a new folder for the nodes of the live run in `folder`.
    pub(crate) fn lend_for_nodes(&self, folder: &Path) -> io::Result<PathBuf> {
        let nodes = self.output.lend(&folder.join(NODES_FOLDER))?;
        self.lent.lock().unwrap_or_else(PoisonError::into_inner).push(nodes.clone());
        Ok(nodes)
    }

    /// Records the final logs of live runs. Call it when all nodes have ended.
    pub(crate) fn take_back_from_nodes(&self) {
        for nodes in self.lent.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            self.record_write(self.output.take_back(&nodes));
        }
    }

    /// Copies the results of a run from another output folder.
    pub(crate) fn copy_run(&self, from: &Path, to: &Path) {
        self.record_write(self.try_copy_run(from, to));
    }

    fn try_copy_run(&self, from: &Path, to: &Path) -> io::Result<()> {
        for entry in fs::read_dir(from).map_err(io_context("look into", from))? {
            let entry = entry?;
            let source = entry.path();
            // Copy only regular files. Reading a named pipe could block forever.
            if !source.is_file() {
                continue;
            }

            if let Some(stem) = reproducer_stem(&source) {
                self.output.copy(&source, &self.output.free_name(to, stem, REPRODUCER_EXTENSION)?)?;
            } else if source.ends_with(HISTORY_FILE) {
                // The history is large. Ferret never changes a file in place, so the source stays intact.
                self.output.link_or_copy(&source, &to.join(HISTORY_FILE))?;
            } else if layout::PER_RUN_FILES.iter().any(|name| source.ends_with(name)) {
                self.output.copy(&source, &to.join(entry.file_name()))?;
            }
        }

        for log in node_logs::files(from) {
            self.output.copy(&log, &to.join(NODES_FOLDER).join(log.file_name().unwrap_or_default()))?;
        }
        Ok(())
    }
}

/// Removes earlier results, because their runs would look like a part of the new sweep.
fn clear(output: &OutputFolder, inputs: &[&Path], needed: &[PathBuf], streams: &mut Streams<'_>) -> io::Result<()> {
    let removed = output.clear(is_outdated, inputs, needed)?;
    let runs = removed.iter().filter(|file| file.ends_with(RUN_FILE)).count();
    if runs > 0 {
        let runs = counted(runs as u64, "run");
        writeln!(streams.err, "removed {runs} of an earlier invocation from {}", output.path().shown())?;
    }
    Ok(())
}

/// A reproducer has cost a search, and is useful without its run.
fn is_outdated(file: &Path) -> bool {
    reproducer_stem(file).is_none()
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

/// Returns the file to which links to a run lead: its report, or its record if [`Keep::Minimal`] has omitted that.
pub(crate) fn page_name(folder: &Path) -> &'static str {
    if report_path(folder).exists() || !folder.join(RUN_FILE).exists() { REPORT_FILE } else { RUN_FILE }
}

/// Renders the report of one run.
pub(crate) fn render_report(
    record: &RunResult,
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

/// Writes a run's events. The header holds the trace hash and event count, so readers can detect a mismatched or
/// truncated file.
fn write_history(file: &File, run: RunFiles<'_>) -> io::Result<()> {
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
    let mut lines = GzipJsonLines::new(file.try_clone()?);
    lines.write(&[header])?;
    match spool {
        Some(spool) => spool.copy_to(&mut lines.finish()?),
        None => lines.write_events(&Vec::from_iter(&history.events)).and_then(|()| lines.finish()).map(drop),
    }
}
