//! What runs leave on disk.
//!
//! ```text
//! DIR/sweep.json                              what was planned, what was run, by which program
//! DIR/gate.json                               what a policy says of it
//! DIR/report.html                             all runs, with links to each; or the only run in full
//! DIR/junit.xml, summary.md                   all runs
//! DIR/SCENARIO/seed-N/run.json                the record
//! DIR/SCENARIO/seed-N/history.jsonl.gz        a header line, then one event per line
//! DIR/SCENARIO/seed-N/report.html             this run with the events that it has not forgotten
//! DIR/SCENARIO/seed-N/drawn.toml              the scenario that the swarm drew for the seed, if one did
//! ```

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use clap::ValueEnum;
use ferret_reports::{
    GateRecord, LinkedRun, MessageLedger, RunFile, RunRecord, SweepRecord, SweptRun, Unmade, Verdict, rejudge_run_html,
    render_application_html, render_gate_junit, render_gate_markdown, render_junit, render_markdown,
    render_overview_html, render_run_html,
};

use crate::{
    cli::{
        exit,
        files::{
            former::Former,
            layout::{HISTORY_FILE, OF_RUN, PAGE_FILE, RUN_FILE, SWEEP_FILE, seed_folder},
            out_lock::OutLock,
            reading::{read_own, read_text},
            run_id,
            writing::{self, at, make_folder, write_file},
        },
        terminal::{
            refusal::refuse,
            shown::Shown,
            streams::{MessageFormat, Streams},
        },
    },
    history::{History, Spool, spool::Lines},
    run::event_log,
};

/// What a run has of its events: those in memory, and all of them on disk if it has forgotten any.
type Events<'a> = (&'a History, Option<&'a Spool>);

/// The folder of one call of `ferret run`, which no other call writes to meanwhile.
///
/// A disk that fills up in the midst of a sweep takes its files, not its verdicts: what cannot be written is noted, no
/// run is begun any more, and the call tells what it knows and ends with [`Artifacts::conclude`].
pub(crate) struct Artifacts {
    /// Never freed, so that the options of runs, which are copied from thread to thread, can name it.
    folder: &'static Path,
    lock: Option<OutLock>,
    /// Of the first file that could not be written.
    unwritten: OnceLock<io::Error>,
}

impl Artifacts {
    /// `out`, or a fresh folder below `target/ferret` with `target/ferret/latest` pointing to it.
    pub(crate) fn create(out: Option<&Path>) -> io::Result<Self> {
        if let Some(out) = out {
            return Self::hold(out.to_owned());
        }
        let parent = Path::new("target").join("ferret");
        let id = run_id::fresh();
        let folder = parent.join(&id);
        let artifacts = Self::hold(folder)?;
        // A rename replaces the old link in one step, so that `latest` never dangles.
        let link = parent.join(format!("latest-{id}"));
        std::os::unix::fs::symlink(&id, &link).map_err(at("make the link", &link))?;
        let latest = parent.join("latest");
        fs::rename(&link, &latest).map_err(at("make the link", &latest))?;
        Ok(artifacts)
    }

    fn hold(folder: PathBuf) -> io::Result<Self> {
        make_folder(&folder)?;
        let lock = OutLock::take(&folder)?;
        Ok(Self { folder: folder.leak(), lock, unwritten: OnceLock::new() })
    }

    /// The same, without what a former call has left there. `inputs` are files and folders that are still to be read.
    ///
    /// # Errors
    /// Of the system's; `Ok(Err)` says that one of the inputs, or something of another's, would be replaced.
    pub(crate) fn anew(
        out: Option<&Path>,
        inputs: &[&Path],
        streams: &mut Streams<'_>,
    ) -> io::Result<Result<Self, String>> {
        // First the lock: what is there may be another call's that has not ended.
        let artifacts = Self::create(out)?;
        if let Some(out) = out {
            let former = Former::find(out).map_err(at("look into", out))?;
            if let Some(needed) = former.needed(inputs) {
                let (needed, out) = (needed.shown(), out.shown());
                return Ok(Err(format!(
                    "{needed} is still needed, and --out {out} would replace it: name another folder"
                )));
            }
            if let Some(foreign) = former.foreign() {
                return Ok(Err(format!(
                    "{} would be replaced, and no earlier call left it: name another folder with --out, or \
                     remove it",
                    foreign.shown()
                )));
            }
            let runs = former.remove().map_err(at("clear", out))?;
            if runs > 0 {
                let runs = if runs == 1 { "1 run".to_owned() } else { format!("{runs} runs") };
                writeln!(streams.err, "removed {runs} of an earlier call from {}", out.shown())?;
            }
        }
        Ok(Ok(artifacts))
    }

    /// Notes what could not be written.
    pub(crate) fn note(&self, written: io::Result<()>) {
        if let Err(error) = written {
            // Later ones follow from the first, or say the same.
            let _ = self.unwritten.set(error);
        }
    }

    /// Why there are files missing, if there are.
    pub(crate) fn unwritten(&self) -> Option<&io::Error> {
        self.unwritten.get()
    }

    /// The last words of a call: where its report is, for people, or why there is none, which then decides the exit
    /// code.
    pub(crate) fn conclude(&self, code: u8, format: MessageFormat, streams: &mut Streams<'_>) -> io::Result<u8> {
        if self.lock.as_ref().is_some_and(|lock| !lock.stands()) {
            let why = io::Error::new(io::ErrorKind::NotFound, "somebody has removed what was in it meanwhile");
            self.note(Err(at("leave results in", self.folder)(why)));
        }
        let Some(error) = self.unwritten() else {
            if format == MessageFormat::Human {
                writeln!(streams.out, "report: {}", self.report().shown())?;
            }
            return Ok(code);
        };
        let remedy = writing::remedy(error).unwrap_or("name another place");
        let why = format!("{error}; {remedy}. What is known is above; its files are not complete");
        refuse(&why, exit::USAGE, format, streams)
    }

    pub(crate) fn folder(&self) -> &'static Path {
        self.folder
    }

    pub(crate) fn report(&self) -> PathBuf {
        self.folder.join(PAGE_FILE)
    }

    pub(crate) fn run_folder(&self, scenario: &str, seed: u64) -> PathBuf {
        self.folder.join(scenario).join(seed_folder(seed))
    }

    pub(crate) fn folder_of(&self, run: &SweptRun) -> PathBuf {
        self.folder.join(&run.folder)
    }

    pub(crate) fn write_sweep(&self, record: &SweepRecord) {
        let json = serde_json::to_vec_pretty(record).map_err(io::Error::other);
        self.note(json.and_then(|json| write_file(&self.folder.join(SWEEP_FILE), json)));
    }

    /// Writes the files of all runs together. `sweep` says where each record is, `unmade` what there is none of.
    pub(crate) fn write_summary(&self, records: &[RunRecord], sweep: (&SweepRecord, &Unmade), summary: Summary<'_>) {
        self.note(self.try_write_summary(records, sweep, summary));
    }

    fn try_write_summary(
        &self,
        records: &[RunRecord],
        (sweep, unmade): (&SweepRecord, &Unmade),
        summary: Summary<'_>,
    ) -> io::Result<()> {
        let SweepRecord { runs, verdict, .. } = sweep;
        let (junit, markdown) = match summary {
            Summary::Runs => (render_junit(records, unmade), render_markdown(records, unmade, *verdict)),
            Summary::Gate(gate) => {
                let json = serde_json::to_vec_pretty(gate).map_err(io::Error::other)?;
                write_file(&self.folder.join("gate.json"), json)?;
                (render_gate_junit(records, unmade, gate), render_gate_markdown(records, unmade, *verdict, gate))
            }
        };
        // The short ones first: there may be room for them where there is none for the report.
        write_file(&self.folder.join("junit.xml"), junit)?;
        write_file(&self.folder.join("summary.md"), markdown)?;
        let pages: Vec<String> = runs.iter().map(|run| format!("{}/{PAGE_FILE}", run.folder)).collect();
        // The page of the only run may stand for the whole if there should be no other, or it failed.
        if let ([page], [record]) = (&pages[..], records)
            && record.verdict == *verdict
        {
            let page = self.folder.join(page);
            write_file(&self.report(), fs::read(&page).map_err(at("read", &page))?)?;
        } else {
            let linked = records.iter().zip(&pages).map(|(record, page)| LinkedRun { record, page });
            write_file(&self.report(), render_overview_html(&linked.collect::<Vec<_>>(), unmade, *verdict))?;
        }
        Ok(())
    }
}

/// What the files of all runs tell.
#[derive(Clone, Copy)]
pub(crate) enum Summary<'a> {
    Runs,
    /// What a policy says of them first.
    Gate(&'a GateRecord),
}

/// Which runs leave their history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Keep {
    /// Every run
    All,
    /// Runs that did not pass
    Failed,
}

/// Writes the files of one run: all of them, or none.
pub(crate) fn write_run(folder: &Path, record: &RunRecord, events: Events<'_>, keep: Keep) -> io::Result<()> {
    try_write_run(folder, record, None, events, keep).inspect_err(|_| remove_run(folder))
}

/// Like [`write_run`], with the ledger of an application's messages.
pub(crate) fn write_live_run(
    folder: &Path,
    record: &RunRecord,
    history: &History,
    ledger: Option<&MessageLedger>,
) -> io::Result<()> {
    try_write_run(folder, record, ledger, (history, None), Keep::All).inspect_err(|_| remove_run(folder))
}

/// The ledger in a run's `run.json`, if it has one.
pub(crate) fn read_ledger(folder: &Path) -> Option<MessageLedger> {
    #[derive(serde::Deserialize)]
    struct WithLedger {
        ledger: MessageLedger,
    }
    serde_json::from_str(&read_own(&folder.join(RUN_FILE)).ok()?).ok().map(|file: WithLedger| file.ledger)
}

fn remove_run(folder: &Path) {
    for file in OF_RUN {
        // Most were not written. A later call removes those that stay.
        let _ = fs::remove_file(folder.join(file));
    }
    let _ = fs::remove_dir(folder);
}

fn try_write_run(
    folder: &Path,
    record: &RunRecord,
    ledger: Option<&MessageLedger>,
    events: Events<'_>,
    keep: Keep,
) -> io::Result<()> {
    write_json(folder, record, ledger)?;
    let log = event_log(events.0);
    let page =
        ledger.map_or_else(|| render_run_html(record, &log), |ledger| render_application_html(record, &log, ledger));
    write_file(&page_in(folder), page)?;
    if keep == Keep::Failed && record.verdict == Verdict::Pass {
        return Ok(());
    }
    write_history(&folder.join(HISTORY_FILE), record, events)
}

/// Writes a record that was judged anew into the files of its run.
pub(crate) fn write_record(folder: &Path, record: &RunRecord) -> io::Result<()> {
    write_json(folder, record, read_ledger(folder).as_ref())?;
    let page = read_own(&page_in(folder)).map_err(at("read", &page_in(folder)))?;
    let page = rejudge_run_html(&page, record).ok_or_else(|| io::Error::other("the run's page is not ours"))?;
    write_file(&page_in(folder), page)
}

fn page_in(folder: &Path) -> PathBuf {
    folder.join(PAGE_FILE)
}

/// Writes the scenario that a run was of: what a swarm drew, ready to be run without it.
pub(crate) fn write_drawn(path: &Path, record: &RunRecord) -> io::Result<()> {
    write_file(path, &record.scenario.text)
}

fn write_json(folder: &Path, record: &RunRecord, ledger: Option<&MessageLedger>) -> io::Result<()> {
    make_folder(folder)?;
    write_file(
        &folder.join(RUN_FILE),
        serde_json::to_vec_pretty(&RunFile::new(record, ledger)).map_err(io::Error::other)?,
    )
}

/// Writes a run's events. The header says of which run they are, and how many, so that no others pass for them.
fn write_history(path: &Path, record: &RunRecord, events: Events<'_>) -> io::Result<()> {
    try_write_history(path, record, events).map_err(at("write", path))
}

fn try_write_history(path: &Path, record: &RunRecord, (history, spool): Events<'_>) -> io::Result<()> {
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
        "stored_at_end": history.stored_at_end,
        "faults": history.faults,
        "trace_hash": record.trace_hash,
        "events": history.events.len() as u64 + history.forgotten.events,
    });
    let mut lines = Lines::new(File::create(path)?);
    lines.write(&[header])?;
    match spool {
        Some(spool) => spool.copy_to(&mut lines.finish()?),
        None => lines.write(&history.events).and_then(|()| lines.finish()).map(drop),
    }
}

/// Why `file` is not to be written: it is there, and is no `kind`, by what `is_one` says of its text.
pub(crate) fn not_ours(file: &Path, kind: &str, is_one: impl FnOnce(&str) -> bool) -> Option<String> {
    let ours = !file.exists() || read_text(file).is_ok_and(|text| is_one(&text));
    (!ours).then(|| format!("{} exists and is no {kind}: name another file, or remove it", file.shown()))
}
