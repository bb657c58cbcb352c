//! Follows the files to which the processes of a live run write their assertions.
//!
//! Several SDKs truncate their file when a program starts, so each start gets its own. A second program of the same
//! start can still truncate it. That is detected only if Ferret has read some of the earlier bytes.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom},
    path::{Path, PathBuf},
    time::SystemTime,
};

use ferret_analysis::ledger::recording::Time;
use tempfile::TempDir;

use super::{APPENDED_FILE, AssertionOutput, Gap, Written};

const BYTES_MAX: u64 = 16 << 20;
/// This many bytes at the start of a file are read again after each change, to detect if they were overwritten.
const COMPARED_BYTES_MAX: usize = 64 << 10;

#[derive(Default)]
pub struct Files {
    /// Created at the first start. It is not the run's output folder, because the lines may hold passwords.
    root: Option<TempDir>,
    /// By the name of the process or the check.
    folders: BTreeMap<String, Folder>,
    progress: Progress,
}

struct Folder {
    path: PathBuf,
    last_start: usize,
    files: BTreeMap<PathBuf, Followed>,
}

#[derive(Default)]
struct Progress {
    writers: u64,
    bytes: u64,
}

#[derive(Default)]
struct Followed {
    writer: u64,
    /// The number of bytes that have been read.
    length: u64,
    modified: Option<SystemTime>,
    /// The first of those bytes.
    head: Vec<u8>,
}

impl Files {
    /// Returns the file for an SDK. [`APPENDED_FILE`] belongs beside it.
    ///
    /// A check gets the same path each time. An SDK prints the path, and a check is repeated while its output changes.
    pub fn file_for_start(&mut self, name: &str, start: usize, is_check: bool) -> io::Result<PathBuf> {
        let root = match &mut self.root {
            Some(root) => root,
            none => none.insert(tempfile::Builder::new().prefix("ferret-assertions-").tempdir()?),
        };
        let path = root.path().join(self.folders.len().to_string());
        let folder =
            self.folders.entry(name.to_owned()).or_insert(Folder { path, last_start: 0, files: BTreeMap::new() });
        folder.last_start = start;
        if is_check && start > 1 {
            folder.files.clear();
            fs::remove_dir_all(&folder.path)?;
        }
        fs::create_dir_all(&folder.path)?;
        Ok(folder.path.join(format!("start-{}.jsonl", if is_check { 1 } else { start })))
    }

    /// Adds the bytes that have been written since the last call.
    pub fn poll(&mut self, now: Time, output: &mut AssertionOutput) {
        for (name, folder) in &mut self.folders {
            if let Err(error) = folder.poll(name, now, &mut self.progress, output) {
                output.gaps.insert(Gap::Unreadable(error.to_string()));
            }
        }
    }
}

impl Folder {
    fn poll(&mut self, name: &str, now: Time, progress: &mut Progress, output: &mut AssertionOutput) -> io::Result<()> {
        let mut paths = fs::read_dir(&self.path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        paths.retain(|path| is_assertion_file(path));
        paths.sort();
        for path in paths {
            let metadata = path.metadata()?;
            let file = self.files.entry(path.clone()).or_insert_with(|| progress.follow());
            let modified = metadata.modified().ok();
            if file.length == metadata.len() && file.modified == modified {
                continue;
            }
            let mut opened = File::open(&path)?;
            if metadata.len() < file.length || !file.has_same_head(&mut opened)? {
                output.gaps.insert(Gap::Overwritten(name.to_owned()));
                *file = progress.follow();
            }
            file.modified = modified;
            let bytes = file.read_on(&mut opened, BYTES_MAX - progress.bytes)?;
            progress.bytes += bytes.len() as u64;
            if file.length < metadata.len() && progress.bytes == BYTES_MAX {
                output.gaps.insert(Gap::TooLarge);
            }
            if !bytes.is_empty() {
                let process = name.to_owned();
                output.writes.push(Written { at: now, process, start: self.last_start, writer: file.writer, bytes });
            }
        }
        Ok(())
    }
}

fn is_assertion_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    (name == APPENDED_FILE || name.starts_with("start-")) && path.is_file()
}

impl Progress {
    fn follow(&mut self) -> Followed {
        self.writers += 1;
        Followed { writer: self.writers, ..Followed::default() }
    }
}

impl Followed {
    fn has_same_head(&self, file: &mut File) -> io::Result<bool> {
        let mut head = Vec::new();
        file.take(self.head.len() as u64).read_to_end(&mut head)?;
        Ok(head == self.head)
    }

    /// Returns at most `limit` of the bytes that have not been read yet.
    fn read_on(&mut self, file: &mut File, limit: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        file.seek(SeekFrom::Start(self.length))?;
        file.take(limit).read_to_end(&mut bytes)?;
        self.length += bytes.len() as u64;
        self.head.extend(bytes.iter().take(COMPARED_BYTES_MAX - self.head.len()));
        Ok(bytes)
    }
}
