//! Lists the sweeps and runs in the served folder, and restricts file access to that folder.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs, io,
    path::{Component, Path, PathBuf},
    rc::Rc,
    time::{SystemTime, UNIX_EPOCH},
};

use ferret_reports::{GateRecord, StoredInvocation, StoredRun, SweepRecord, SweptRun, Verdict};
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;

use crate::cli::{
    files::{
        layout::{REPORT_FILE, RUN_FILE, SWEEP_FILE},
        reading, run_id,
    },
    terminal::escape::Shown,
};

/// The maximum folder depth at which the store is searched for sweeps.
const SEARCH_DEPTH: u32 = 2;
/// The maximum size of a served file, because each file is read entirely into memory.
const BYTES_MAX: u64 = 256 << 20;

/// The served folder, with a cache of its run records.
pub(crate) struct Store {
    /// The folder's path as given on the command line.
    pub(crate) name: String,
    /// The folder's canonical path.
    root: PathBuf,
    /// Cached run records by path. An entry is valid while the file's modification time and length are unchanged.
    cache: RefCell<BTreeMap<PathBuf, (FileStamp, CachedRun)>>,
}

/// A file's modification time and length.
type FileStamp = (Option<SystemTime>, u64);
/// A parsed run record, or the error from reading it.
type CachedRun = Result<Rc<StoredRun>, String>;

impl Store {
    pub(crate) fn open(folder: &Path) -> io::Result<Self> {
        let root = fs::canonicalize(folder)?;
        fs::read_dir(&root)?;
        Ok(Self { name: folder.shown(), root, cache: RefCell::default() })
    }

    /// Returns all sweeps in the store, newest first.
    pub(crate) fn sweeps(&self) -> Vec<StoredInvocation> {
        let mut calls = Vec::new();
        self.collect(&self.root, SEARCH_DEPTH, &mut calls);
        calls.sort_by(|one, other| (other.time, &other.id).cmp(&(one.time, &one.id)));
        calls
    }

    fn collect(&self, folder: &Path, depth: u32, calls: &mut Vec<StoredInvocation>) {
        if folder != self.root && folder.join(SWEEP_FILE).is_file() {
            calls.extend(self.read_sweep(folder));
            return;
        }
        // Skip folders that are unreadable or were deleted during the scan.
        let Some(entries) = (depth > 0).then(|| fs::read_dir(folder).ok()).flatten() else { return };
        for entry in entries.flatten() {
            // Skip symlinks such as `latest`: their target is either listed already or outside the store.
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                self.collect(&entry.path(), depth - 1, calls);
            }
        }
    }

    fn read_sweep(&self, folder: &Path) -> Option<StoredInvocation> {
        let id = folder.strip_prefix(&self.root).ok()?.to_str()?.to_owned();
        let file = folder.join(SWEEP_FILE);
        let written = fs::metadata(&file).and_then(|file| file.modified()).ok();
        let named = id.split('/').find_map(run_id::parse_timestamp);
        let written = written.and_then(|time| time.duration_since(UNIX_EPOCH).ok()).map_or(0, |time| time.as_secs());
        let mut call = StoredInvocation {
            time: named.unwrap_or(written),
            id,
            page: self.has_page(folder),
            verdict: Verdict::Internal,
            request: String::new(),
            gate: None,
            runs: Vec::new(),
            unreadable: Vec::new(),
        };
        let sweep: SweepRecord = match self.read_json(&file) {
            Ok(sweep) => sweep,
            Err(error) => {
                call.unreadable.push(error);
                return Some(call);
            }
        };
        call.verdict = sweep.verdict;
        call.request = sweep.request;
        if let Ok(gate) = self.read_json::<GateRecord>(&folder.join("gate.json")) {
            call.verdict = gate.verdict;
            call.gate = Some(gate.name);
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
                    call.runs.push(StoredRun { page: self.has_page(&place), ..(*record).clone() });
                }
                Err(error) => call.unreadable.push(error),
            }
        }
        // With missing or inconsistent files, the recorded verdict cannot be verified.
        if !call.unreadable.is_empty() {
            call.verdict = call.verdict.max(Verdict::Incomplete);
        }
        Some(call)
    }

    /// Reads the run record in `folder`, using the cache. `folder` must come from [`Self::resolve_inside`].
    fn read_run(&self, folder: &Path) -> CachedRun {
        let file = folder.join(RUN_FILE);
        let stamp = fs::symlink_metadata(&file).map(|data| (data.modified().ok(), data.len())).unwrap_or_default();
        if let Some((known, run)) = self.cache.borrow().get(&file)
            && *known == stamp
        {
            return run.clone();
        }
        let run = self.read_json::<StoredRun>(&file).map(|mut run| {
            run.folder = folder.strip_prefix(&self.root).unwrap_or(folder).to_string_lossy().into_owned();
            Rc::new(run)
        });
        self.cache.borrow_mut().insert(file, (stamp, run.clone()));
        run
    }

    /// Returns the folder and record of the run at `name`, a path relative to the store.
    pub(crate) fn run(&self, name: &str) -> Option<(PathBuf, StoredRun)> {
        let folder = self.resolve_relative(name)?;
        let run = self.read_run(&folder).ok()?;
        let run = StoredRun { page: self.has_page(&folder), ..(*run).clone() };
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
        let plain =
            plain && !name.contains(['\0', '\\']) && !name.split('/').any(|part| part == "." || part.is_empty());
        plain.then(|| self.resolve_inside(&self.root.join(path))).flatten()
    }

    /// Resolves symlinks in `path`. Returns `None` if the result is outside the store.
    pub(crate) fn resolve_inside(&self, path: &Path) -> Option<PathBuf> {
        fs::canonicalize(path).ok().filter(|real| real.starts_with(&self.root))
    }

    fn read_json<T: DeserializeOwned>(&self, file: &Path) -> Result<T, String> {
        let name = file.strip_prefix(&self.root).unwrap_or(file).shown();
        let real = self.resolve_inside(file).ok_or_else(|| format!("{name}: not in the store"))?;
        let text = reading::read(&real).map_err(|error| format!("{name}: {error}"))?;
        serde_json::from_slice(&text).map_err(|error| format!("{name}: {error}"))
    }
}

/// Describes how a run record differs from its entry in `sweep.json`, if it does. The results hash would detect more,
/// but only the build that wrote it can recompute it, and the store holds sweeps of many versions.
fn describe_mismatch(left: &SweptRun, found: &StoredRun) -> Option<String> {
    if left.verdict != found.verdict {
        return Some(format!(
            "it ended with `{}`, and its record says `{}`",
            left.verdict.word(),
            found.verdict.word()
        ));
    }
    let same = left.seed == found.seed && left.trace_hash == found.trace_hash;
    (!same).then(|| "its record is that of another run".to_owned())
}
