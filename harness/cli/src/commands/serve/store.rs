//! Lists the sweeps and runs in the served folder, and restricts file access to that folder.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs, io,
    path::{Component, Path, PathBuf},
    rc::Rc,
    time::{SystemTime, UNIX_EPOCH},
};

use ferret_app::mask_command;
use ferret_record::RunResult;
use ferret_reports::{GateRecord, RunFailure, StoredInvocation, StoredRun, SweepRecord, SweptRun, Verdict};
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;

use super::search::{ENTRIES_MAX, Search, relative};
use crate::{
    files::{
        layout::{REPORT_FILE, RUN_FILE, SWEEP_FILE},
        reading, run_id,
    },
    terminal::escape::Shown,
};

/// The maximum size of a served file, because each file is read entirely into memory.
const BYTES_MAX: u64 = 256 << 20;
const UNFINISHED: &str = "Ferret may still be running, or may have been killed";

/// The served folder, with a cache of its run records.
pub(crate) struct Store {
    /// The folder's path as given on the command line.
    pub(crate) name: String,
    /// The folder's canonical path.
    root: PathBuf,
    /// Cached run records by path. An entry is valid while the file's modification time and length are unchanged.
    cache: RefCell<BTreeMap<PathBuf, (FileStamp, CachedRun)>>,
}

#[derive(Default, PartialEq)]
struct FileStamp {
    modified: Option<SystemTime>,
    length: u64,
}

/// A parsed run record, or the error from reading it.
type CachedRun = Result<Rc<StoredRun>, Rc<ReadError>>;

/// Why a JSON file of the store cannot be shown. `name` is its path in the store.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error("{name}: not in the store")]
    Outside { name: String },
    #[error("{name}: {error}")]
    Unreadable { name: String, error: io::Error },
    #[error("{name}: {error}")]
    Malformed { name: String, error: serde_json::Error },
}

/// Reads the part of a `run.json` that the pages show.
fn parse_summary(json: &[u8]) -> serde_json::Result<StoredRun> {
    let mut run: StoredRun = serde_json::from_slice(json)?;
    run.live_broker = run.live_broker.as_deref().map(mask_command);
    run.replay = mask_command(&run.replay);

    // Most runs pass, and the whole record is slow to read.
    if !run.reasons.is_empty()
        && let Ok(result) = serde_json::from_slice::<RunResult>(json)
    {
        run.failure = RunFailure::of(&result);
    }
    Ok(run)
}

impl Store {
    pub(crate) fn open(folder: &Path) -> io::Result<Self> {
        let root = fs::canonicalize(folder)?;
        fs::read_dir(&root)?;
        Ok(Self { name: folder.shown(), root, cache: RefCell::default() })
    }

    /// Returns all invocations in the store, newest first, and the folders that were not searched, with the reasons.
    pub(crate) fn sweeps(&self) -> (Vec<StoredInvocation>, Vec<String>) {
        let search = Search::run(&self.root, ENTRIES_MAX);
        let mut calls: Vec<_> = search.sweeps.iter().map(|folder| self.read_sweep(folder)).collect();
        calls.extend(search.unfinished.iter().map(|(folder, runs)| self.read_unfinished(folder, runs)));
        calls.sort_by(|one, other| (other.time, &other.id).cmp(&(one.time, &one.id)));
        (calls, search.unsearched)
    }

    /// Lists runs that have no `sweep.json`. The plan is unknown, so they cannot count as a pass.
    fn read_unfinished(&self, folder: &Path, runs: &[PathBuf]) -> StoredInvocation {
        let mut call = self.empty_invocation(folder);
        call.unreadable.push(format!("{SWEEP_FILE} is missing. {UNFINISHED}"));
        for run in runs {
            match self.read_run(run) {
                Ok(run) => call.runs.push(run),
                Err(error) => call.unreadable.push(error.to_string()),
            }
        }
        call.runs.sort_by_cached_key(|run| (run.scenario.name.clone(), run.seed));
        call.verdict = call.runs.iter().map(|run| run.verdict).fold(Verdict::Incomplete, Verdict::max);
        call
    }

    fn empty_invocation(&self, folder: &Path) -> StoredInvocation {
        let id = relative(&self.root, folder).to_string_lossy().into_owned();
        let metadata = fs::metadata(folder.join(SWEEP_FILE)).or_else(|_| fs::metadata(folder));
        let written = metadata.and_then(|file| file.modified()).ok();
        let named = id.split('/').find_map(run_id::parse_timestamp);
        let written = written.and_then(|time| time.duration_since(UNIX_EPOCH).ok()).map_or(0, |time| time.as_secs());
        StoredInvocation {
            time: named.unwrap_or(written),
            id,
            page: self.has_page(folder),
            verdict: Verdict::Internal,
            request: String::new(),
            gate: None,
            checks: Vec::new(),
            runs: Vec::new(),
            unreadable: Vec::new(),
        }
    }

    fn read_sweep(&self, folder: &Path) -> StoredInvocation {
        let mut call = self.empty_invocation(folder);
        let file = folder.join(SWEEP_FILE);
        let sweep: SweepRecord = match self.read_json(&file) {
            Ok(sweep) => sweep,
            Err(error) => {
                call.unreadable.push(error.to_string());
                return call;
            }
        };
        call.verdict = sweep.verdict;
        call.request = sweep.request;
        let gate_file = folder.join("gate.json");
        match gate_file.symlink_metadata().is_ok().then(|| self.read_json::<GateRecord>(&gate_file)) {
            Some(Ok(gate)) => {
                call.verdict = gate.verdict;
                call.gate = Some(gate.name);
                call.checks = gate.checks;
            }
            Some(Err(error)) => call.unreadable.push(error.to_string()),
            // A gate writes `sweep.json` before its other checks, and the summaries after them.
            None if !call.page && !folder.join("junit.xml").exists() => {
                call.unreadable.push(format!("{REPORT_FILE} is missing. {UNFINISHED}"));
            }
            None => {}
        }
        let planned = (0..sweep.plan.len()).filter(|place| sweep.slice.is_none_or(|slice| slice.holds(*place))).count();
        if sweep.stopped.is_none() && sweep.runs.len() < planned {
            let name = file.strip_prefix(&self.root).unwrap_or(&file).shown();
            call.unreadable.push(format!("{name}: {} of {planned} planned runs are named", sweep.runs.len()));
        }
        for run in sweep.runs {
            // The folder name comes from an untrusted file, so check that it is inside the store.
            let Some(place) = self.resolve_inside(&folder.join(&run.folder)) else {
                call.unreadable.push(format!("{}: no such folder in the store", run.folder));
                continue;
            };
            match self.read_run(&place) {
                Ok(record) => {
                    if let Some(why) = describe_mismatch(&run, &record) {
                        call.unreadable.push(format!("{}: {why}", record.folder));
                        call.verdict = call.verdict.max(record.verdict);
                    }
                    call.runs.push(record);
                }
                Err(error) => call.unreadable.push(error.to_string()),
            }
        }
        // With missing or inconsistent files, the recorded verdict cannot be verified.
        if !call.unreadable.is_empty() {
            call.verdict = call.verdict.max(Verdict::Incomplete);
        }
        call
    }

    /// Reads the run in `folder`, which must be a canonical path.
    fn read_run(&self, folder: &Path) -> Result<StoredRun, Rc<ReadError>> {
        let summary = self.read_cached(folder)?;
        let name = relative(&self.root, folder).to_string_lossy().into_owned();
        Ok(StoredRun { folder: name, page: self.has_page(folder), ..StoredRun::clone(&summary) })
    }

    fn read_cached(&self, folder: &Path) -> CachedRun {
        let file = folder.join(RUN_FILE);
        let stamp = fs::symlink_metadata(&file)
            .map(|data| FileStamp { modified: data.modified().ok(), length: data.len() })
            .unwrap_or_default();
        if let Some((known, run)) = self.cache.borrow().get(&file)
            && *known == stamp
        {
            return run.clone();
        }
        let run = self.read_with(&file, parse_summary).map(Rc::new).map_err(Rc::new);
        self.cache.borrow_mut().insert(file, (stamp, run.clone()));
        run
    }

    /// Returns the folder and record of the run at `name`, a path relative to the store.
    pub(crate) fn run(&self, name: &str) -> Option<(PathBuf, StoredRun)> {
        let folder = self.resolve_relative(name)?;
        let run = self.read_run(&folder).ok()?;
        Some((folder, run))
    }

    fn has_page(&self, folder: &Path) -> bool {
        self.resolve_inside(&folder.join(REPORT_FILE)).is_some_and(|page| page.is_file())
    }

    /// Reads the file at `address`, a percent-encoded URL path. Returns `None` unless it is a regular file inside the
    /// store.
    pub(crate) fn file(&self, address: &str) -> Option<(PathBuf, Vec<u8>)> {
        let name = percent_decode_str(address).decode_utf8().ok()?;
        let path = self.resolve_relative(&name)?;
        let data = fs::metadata(&path).ok()?;
        let bytes = (data.is_file() && data.len() <= BYTES_MAX).then(|| fs::read(&path).ok()).flatten()?;
        Some((path, bytes))
    }

    fn resolve_relative(&self, name: &str) -> Option<PathBuf> {
        let path = Path::new(name);
        // Allow only normal path components: no root, `..` or `.`.
        let plain = !name.is_empty() && path.components().all(|part| matches!(part, Component::Normal(_)));
        let has_odd_character = name.contains(['\0', '\\']);
        let has_skipped_part = name.split('/').any(|part| part == "." || part.is_empty());
        let is_allowed = plain && !has_odd_character && !has_skipped_part;
        is_allowed.then(|| self.resolve_inside(&self.root.join(path))).flatten()
    }

    /// Resolves symlinks in `path`. Returns `None` if the result is outside the store.
    pub(crate) fn resolve_inside(&self, path: &Path) -> Option<PathBuf> {
        fs::canonicalize(path).ok().filter(|real| real.starts_with(&self.root))
    }

    fn read_json<T: DeserializeOwned>(&self, file: &Path) -> Result<T, ReadError> {
        self.read_with(file, |json| serde_json::from_slice(json))
    }

    fn read_with<T>(&self, file: &Path, parse: fn(&[u8]) -> serde_json::Result<T>) -> Result<T, ReadError> {
        let name = file.strip_prefix(&self.root).unwrap_or(file).shown();
        let real = self.resolve_inside(file).ok_or_else(|| ReadError::Outside { name: name.clone() })?;
        let text = reading::read(&real).map_err(|error| ReadError::Unreadable { name: name.clone(), error })?;
        parse(&text).map_err(|error| ReadError::Malformed { name, error })
    }
}

/// Describes how a run record differs from its entry in `sweep.json`, if it does. The results hash would detect more,
/// but only the build that wrote it can recompute it, and the store holds sweeps of many versions.
fn describe_mismatch(left: &SweptRun, found: &StoredRun) -> Option<String> {
    if left.verdict != found.verdict {
        return Some(format!("it ended with `{}`, and its record has `{}`", left.verdict.word(), found.verdict.word()));
    }
    let same = left.seed == found.seed && left.trace_hash == found.trace_hash;
    (!same).then(|| "its record is that of another run".to_owned())
}
