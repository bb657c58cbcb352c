//! Loads stored runs from their result folders.

use std::{
    fs,
    io::{self, BufRead, BufReader},
    path::{Path, PathBuf},
};

use ferret_events::{History, Publishing, QueueId, QueueRules, spool::parse_event};
use ferret_record::RunResult;
use ferret_reports::Verdict;
use ferret_search::explain::Excerpt;
use flate2::read::MultiGzDecoder;
use serde::{Deserialize, de::DeserializeOwned};

use crate::{
    files::{
        layout::{HISTORY_FILE, REPORT_FILE, RUN_FILE},
        reading,
        stored_runs::StoredRunsError,
    },
    terminal::escape::Shown,
};

/// The path and record of a stored run.
#[derive(Debug)]
pub(crate) struct RunFolder {
    pub(crate) path: PathBuf,
    pub(crate) record: RunResult,
}

/// An error from finding or loading a stored run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadRunError {
    #[error("{} has no run.json, nor has any folder below it: name a folder that `ferret run` wrote", .0.shown())]
    NotFound(PathBuf),
    #[error("{} has a report and no run: open {} instead", path.shown(), path.join(REPORT_FILE).shown())]
    ReportOnly { path: PathBuf },
    #[error("{}: {error}", path.shown())]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("{} is not a run record{}: name a folder that `ferret run` wrote, or the run.json in it", path.shown(), why)]
    NoRecord { path: PathBuf, why: String },
    #[error("{} was written by another version of Ferret: {error}", path.shown())]
    OtherVersion { path: PathBuf, error: serde_json::Error },
    #[error(
        "{} has no {HISTORY_FILE}: with --keep failed (the default for gates) or minimal, passing runs keep no \
         history. Run it again: {replay} --keep all", path.shown()
    )]
    NoHistory { path: PathBuf, replay: String },
    #[error("{} does not match this run: {why}; run it again: {replay} --keep all", path.shown())]
    HistoryMismatch { path: PathBuf, why: String, replay: String },
    #[error("{} holds {} runs; name one of them, such as {}", path.shown(), runs.len(), runs[0].shown())]
    Ambiguous { path: PathBuf, runs: Vec<PathBuf> },
    #[error("{} holds {} runs, and all of them pass: name the one that you mean{}", path.shown(), runs.len(), format_run_list(runs))]
    NoneFailed { path: PathBuf, runs: Vec<PathBuf> },
}

/// The maximum number of runs listed in an error message.
const LISTED_MAX: usize = 10;

/// Formats run paths one per line, so that the user can copy them.
fn format_run_list(runs: &[PathBuf]) -> String {
    let mut lines: String = runs.iter().take(LISTED_MAX).map(|run| format!("\n  {}", run.shown())).collect();
    if let Some(more) = runs.len().checked_sub(LISTED_MAX).filter(|more| *more > 0) {
        lines += &format!("\n  and {more} more");
    }
    lines
}

impl RunFolder {
    /// Loads every run at or below `path`, sorted by name. `path` may also be a `run.json` file.
    pub(crate) fn all(path: &Path) -> Result<Vec<Self>, LoadRunError> {
        find_run_folders(path)?.into_iter().map(Self::read).collect()
    }

    /// Loads the only run at or below `path`. If there are several, loads the first failing run with the worst verdict.
    pub(crate) fn only_or_worst(path: &Path) -> Result<Self, LoadRunError> {
        let mut folders = find_run_folders(path)?;
        if folders.len() == 1 {
            return Self::read(folders.swap_remove(0));
        }
        // Read only the verdicts: the full records of a sweep, with their chart data, may not fit in memory.
        let verdicts = folders.iter().map(|folder| Ok(record::<VerdictOnly>(folder)?.verdict));
        let verdicts: Vec<Verdict> = verdicts.collect::<Result<_, LoadRunError>>()?;
        match verdicts.iter().enumerate().max_by_key(|(index, verdict)| (**verdict, usize::MAX - index)) {
            Some((index, verdict)) if *verdict > Verdict::Pass => Self::read(folders.swap_remove(index)),
            _ => Err(LoadRunError::NoneFailed { path: path.to_owned(), runs: folders }),
        }
    }

    /// Loads the only run at or below `path`. Fails if there are several.
    pub(crate) fn only(path: &Path) -> Result<Self, LoadRunError> {
        let mut folders = find_run_folders(path)?;
        if folders.len() > 1 {
            return Err(LoadRunError::Ambiguous { path: path.to_owned(), runs: folders });
        }
        Self::read(folders.swap_remove(0))
    }

    fn read(path: PathBuf) -> Result<Self, LoadRunError> {
        Ok(Self { record: record(&path)?, path })
    }

    /// Reads the run's complete event history.
    pub(crate) fn history(&self) -> Result<History, LoadRunError> {
        self.excerpt(None, None)
    }

    /// Reads the run's history. If it has more than `hold` events, keeps only the events needed for its witnesses and
    /// for the lifecycle of `message`.
    pub(crate) fn excerpt(&self, hold: Option<usize>, message: Option<&str>) -> Result<History, LoadRunError> {
        let path = self.path.join(HISTORY_FILE);
        if !path.exists() {
            return Err(LoadRunError::NoHistory { path: self.path.clone(), replay: self.record.replay.clone() });
        }
        let unreadable = |error| LoadRunError::Unreadable { path: path.clone(), error };
        let unknown = |error| LoadRunError::OtherVersion { path: path.clone(), error };
        let file = reading::open(&path).map_err(unreadable)?;
        let mut lines = BufReader::new(MultiGzDecoder::new(BufReader::new(file))).lines();
        let head = lines.next().transpose().map_err(unreadable)?.unwrap_or_default();
        let head = serde_json::from_slice::<HistoryHeader>(head.as_bytes()).map_err(unknown)?;
        let other = |why| LoadRunError::HistoryMismatch { path: path.clone(), why, replay: self.record.replay.clone() };
        if let Some(why) = head.trace_mismatch(&self.record) {
            return Err(other(why));
        }
        let expected = head.events;
        let mut history = head.into_history();
        let hold = hold.filter(|hold| expected.is_some_and(|expected| expected > *hold));
        let mut excerpt = hold.map(|hold| Excerpt::new(history.clone(), &self.record, message, hold));
        let mut read = 0;
        for line in lines {
            let event = parse_event(&line.map_err(unreadable)?).map_err(unknown)?;
            read += 1;
            match &mut excerpt {
                Some(excerpt) => excerpt.push(event),
                None => history.events.push(event),
            }
        }
        match expected.filter(|expected| *expected != read) {
            Some(expected) => Err(other(format!("it has {read} of {expected} events"))),
            None => Ok(excerpt.map_or(history, Excerpt::finish)),
        }
    }
}

/// Fails if the history in `folder` belongs to another run, or is missing for a run with a violation.
pub(crate) fn check_history(folder: &Path, record: &RunResult) -> Result<(), StoredRunsError> {
    let path = folder.join(HISTORY_FILE);
    if !path.exists() {
        return if record.verdict() == Verdict::Violated { Err(StoredRunsError::MissingFile(path)) } else { Ok(()) };
    }
    let head = || -> io::Result<HistoryHeader> {
        let mut line = String::new();
        BufReader::new(MultiGzDecoder::new(BufReader::new(reading::open(&path)?))).read_line(&mut line)?;
        Ok(serde_json::from_slice(line.as_bytes())?)
    };
    match head().map_or_else(|error| Some(error.to_string()), |head| head.trace_mismatch(record)) {
        Some(why) => Err(StoredRunsError::HistoryMismatch { path, why }),
        None => Ok(()),
    }
}

/// The header line of a history file.
#[derive(Deserialize)]
struct HistoryHeader {
    clients: Vec<String>,
    queues: Vec<String>,
    nodes: Vec<warren::platform::NodeId>,
    faults: Vec<String>,
    locks: Vec<QueueId>,
    #[serde(default)]
    exchanges: Vec<String>,
    #[serde(default)]
    rules: Vec<QueueRules>,
    #[serde(default)]
    publishing: Vec<Publishing>,
    #[serde(default)]
    skewed_clocks: bool,
    #[serde(default)]
    consumer_timeout_ms: Option<u64>,
    #[serde(default)]
    body_max: Option<u64>,
    #[serde(default)]
    bodies: Vec<[u64; 2]>,
    #[serde(default)]
    stored_at_end: Vec<ferret_events::Stored>,
    #[serde(default)]
    conditions: ferret_events::conditions::Conditions,
    /// The run's trace hash. Files from older versions lack this field and the event count.
    trace_hash: Option<String>,
    events: Option<usize>,
}

impl HistoryHeader {
    fn trace_mismatch(&self, record: &RunResult) -> Option<String> {
        let trace = self.trace_hash.as_ref().filter(|trace| **trace != record.trace_hash)?;
        Some(format!("its trace hash is {trace}, not {}", record.trace_hash))
    }

    fn into_history(self) -> History {
        let Self { clients, queues, nodes, faults, locks, exchanges, .. } = self;
        let history = History { clients, queues, nodes, faults, locks, exchanges, ..History::default() };
        let Self {
            rules,
            publishing,
            skewed_clocks,
            consumer_timeout_ms,
            body_max,
            bodies,
            stored_at_end,
            conditions,
            ..
        } = self;
        History {
            rules,
            publishing,
            skewed_clocks,
            consumer_timeout_ms,
            body_max,
            bodies,
            stored_at_end,
            conditions,
            ..history
        }
    }
}

/// The verdict of a run record, deserialised without the other fields.
#[derive(Deserialize)]
struct VerdictOnly {
    verdict: Verdict,
}

/// Deserialises the `run.json` in `folder` as `T`, which may be a subset of the record.
fn record<T: DeserializeOwned>(folder: &Path) -> Result<T, LoadRunError> {
    let file = folder.join(RUN_FILE);
    match reading::read(&file) {
        Ok(text) => serde_json::from_slice(&text).map_err(|error| classify_parse_error(file, &text, error)),
        Err(error) => Err(LoadRunError::Unreadable { path: file, error }),
    }
}

/// Classifies a parse failure: `text` is either a record from another Ferret version, or not a run record.
fn classify_parse_error(path: PathBuf, text: &[u8], error: serde_json::Error) -> LoadRunError {
    match serde_json::from_slice::<serde_json::Value>(text) {
        Err(error) => LoadRunError::NoRecord { path, why: format!(" (or it is damaged: {error})") },
        Ok(object) if object["version"].is_u64() && object["trace_hash"].is_string() => {
            LoadRunError::OtherVersion { path, error }
        }
        Ok(_) => LoadRunError::NoRecord { path, why: String::new() },
    }
}

/// Returns the run folders at or below `path`, sorted by name. Fails if there are none.
fn find_run_folders(path: &Path) -> Result<Vec<PathBuf>, LoadRunError> {
    let path = path.parent().filter(|_| path.is_file() && path.ends_with(RUN_FILE)).unwrap_or(path);
    if path.is_file() {
        return Err(LoadRunError::NoRecord { path: path.to_owned(), why: String::new() });
    }
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    let mut folders = Vec::new();
    collect(path, 3, &mut folders).map_err(|error| LoadRunError::Unreadable { path: path.to_owned(), error })?;
    match folders.is_empty() {
        true if path.join(REPORT_FILE).is_file() => Err(LoadRunError::ReportOnly { path: path.to_owned() }),
        true => Err(LoadRunError::NotFound(path.to_owned())),
        false => Ok(folders),
    }
}

/// Adds to `found` every folder with a `run.json`, up to `depth` levels below `path`.
fn collect(path: &Path, depth: u32, found: &mut Vec<PathBuf>) -> io::Result<()> {
    if path.join(RUN_FILE).is_file() {
        found.push(path.to_owned());
        return Ok(());
    }
    if depth == 0 {
        return Ok(());
    }
    let mut folders: Vec<PathBuf> = fs::read_dir(path)?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<io::Result<Vec<_>>>()?
        .into_iter()
        .filter(|path| path.is_dir())
        .collect();
    folders.sort_by_key(|folder| natural_sort_key(folder));
    folders.iter().try_for_each(|folder| collect(folder, depth - 1, found))
}

/// Returns a sort key that orders trailing numbers numerically: `seed-9` before `seed-10`.
fn natural_sort_key(folder: &Path) -> (String, u64) {
    let name = folder.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let digits = name.len() - name.trim_end_matches(|c: char| c.is_ascii_digit()).len();
    let (text, number) = name.split_at(name.len() - digits);
    (text.to_owned(), number.parse().unwrap_or(0))
}
