//! The undo journal: the previous state for each change of the node's files, and each completed sync. After a power
//! loss, Ferret uses it to undo the changes that were not durable. `page::entry` describes the format.

use std::{
    ffi::{c_int, c_void},
    fs::{self, File, Metadata, OpenOptions},
    io::Write,
    mem::ManuallyDrop,
    os::{
        fd::{AsRawFd, FromRawFd},
        unix::{ffi::OsStrExt, fs::MetadataExt},
    },
    path::Path,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use crate::{
    clock, original,
    page::{COMMIT_INTERVAL_NS, FIELDS, REMOVED, UNSYNCED, entry},
    shared::env_path,
};

const SEEK_CUR: c_int = 1;
const F_GETFL: c_int = 3;
const O_ACCMODE: c_int = 3;
const O_APPEND: c_int = 0o2000;
/// `O_SYNC` includes this bit.
const O_DSYNC: c_int = 0o10000;
const LOCK_EX: c_int = 2;
const LOCK_UN: c_int = 8;

unsafe extern "C" {
    fn lseek(file: c_int, by: i64, from: c_int) -> i64;
    fn fcntl(file: c_int, what: c_int, ...) -> c_int;
    safe fn flock(file: c_int, what: c_int) -> c_int;
}

/// Held during a metadata change, so that the entries of all threads and processes are in the order of the changes.
pub struct Lock(File);

impl Lock {
    pub fn take() -> Option<Self> {
        let file = open()?;
        // Without the lock, only the order of concurrent changes is uncertain.
        flock(file.as_raw_fd(), LOCK_EX);
        Some(Self(file))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough: a forked child may share the descriptor.
        flock(self.0.as_raw_fd(), LOCK_UN);
    }
}

/// The journal's size in bytes.
pub fn length() -> u64 {
    env_path(UNSYNCED).and_then(|path| path.metadata().ok()).map_or(0, |metadata| metadata.len())
}

/// Journals the data that a write is about to overwrite. If `at` is `None`, the file's current offset is used.
pub fn will_write(file: c_int, path: &Path, at: Option<i64>, bytes: usize) {
    let Some(metadata) = file_metadata(file) else { return };
    // SAFETY: the file is open.
    let flags = unsafe { fcntl(file, F_GETFL) };
    if flags & O_DSYNC != 0 {
        return record_sync(file, length(), entry::SYNC);
    }
    let at = match at {
        _ if flags & O_APPEND != 0 => metadata.len(),
        Some(at) => at.max(0) as u64,
        // SAFETY: the file is open.
        None => unsafe { lseek(file, 0, SEEK_CUR) }.max(0) as u64,
    };
    let old = read(file, at, (at + bytes as u64).min(metadata.len()).saturating_sub(at) as usize);
    add([entry::WRITE, metadata.ino(), at, bytes as u64, metadata.len()], path, &old);
}

pub fn will_truncate(file: c_int, path: &Path, length: i64) {
    let Some(metadata) = file_metadata(file) else { return };
    let Ok(length) = u64::try_from(length) else { return };
    let bytes = metadata.len().saturating_sub(length) as usize;
    let old = read(file, length, bytes);
    if old.len() < bytes {
        record_sync(file, self::length(), entry::SYNC);
    } else if length != metadata.len() {
        add([entry::TRUNCATE, metadata.ino(), length, 0, metadata.len()], path, &old);
    }
}

pub fn will_close(file: c_int) {
    // SAFETY: the file is open.
    let is_writable = unsafe { fcntl(file, F_GETFL) } & O_ACCMODE != 0;
    if is_writable && let Some(metadata) = file_metadata(file).filter(|metadata| metadata.len() > 0) {
        add([entry::CLOSE, metadata.ino(), 0, 0, 0], Path::new(""), &[]);
    }
}

pub fn will_create(path: &Path) {
    add([entry::CREATE, 0, 0, 0, 0], path, &[]);
}

pub fn will_remove(path: &Path) {
    match back_up(path) {
        Some([0, _]) => {}
        Some([inode, backup]) => add([entry::REMOVE, 0, inode, backup, 0], path, &[]),
        None => commit(),
    }
}

pub fn will_rename(from: &Path, to: &Path) {
    let Ok(moved) = fs::symlink_metadata(from) else { return };
    match back_up(to) {
        Some([inode, backup]) => add([entry::RENAME, moved.ino(), inode, backup, 0], to, from.as_os_str().as_bytes()),
        None => commit(),
    }
}

/// Records a completed sync of this `kind`. `written` is the journal's size when the sync began.
pub fn record_sync(file: c_int, written: u64, kind: u64) {
    if let Some(metadata) = file_metadata(file) {
        // A directory or an empty file has only metadata to sync.
        let kind = if metadata.is_file() && metadata.len() > 0 { kind } else { entry::SYNC };
        add([kind, metadata.ino(), written, 0, 0], Path::new(""), &[]);
    }
}

/// Makes all metadata changes so far durable. Precedes a change that cannot be undone, to preserve their order.
pub fn commit() {
    add([entry::SYNC, 0, length(), 0, 0], Path::new(""), &[]);
}

/// Preserves a file that is about to lose its name. Returns its inode and the number of the backup, both 0 if there is
/// no such file, or `None` if the backup failed.
fn back_up(path: &Path) -> Option<[u64; 2]> {
    let Ok(metadata) = fs::symlink_metadata(path) else { return Some([0, 0]) };
    let directory = env_path(UNSYNCED)?.with_extension(REMOVED);
    let now = clock::now();
    fs::create_dir_all(&directory).ok()?;
    prune(&directory, now);
    let backup = directory.join(now.to_string());
    if metadata.is_dir() {
        // Only an empty directory can be removed or replaced.
        fs::create_dir(&backup).and_then(|()| fs::set_permissions(&backup, metadata.permissions())).ok()?;
    } else {
        fs::hard_link(path, &backup).ok()?;
    }
    Some([metadata.ino(), now])
}

/// Frees the disk space of backups that are too old to be restored.
fn prune(directory: &Path, now: u64) {
    static LAST: AtomicU64 = AtomicU64::new(0);
    if now.saturating_sub(LAST.load(Relaxed)) < COMMIT_INTERVAL_NS {
        return;
    }
    LAST.store(now, Relaxed);
    for backup in fs::read_dir(directory).into_iter().flatten().flatten() {
        let made = backup.file_name().to_str().and_then(|name| name.parse().ok()).unwrap_or(now);
        if now.saturating_sub(made) > 6 * COMMIT_INTERVAL_NS {
            // Ferret removes the rest after the run.
            let _ = fs::remove_file(backup.path());
        }
    }
}

fn open() -> Option<File> {
    OpenOptions::new().append(true).create(true).open(env_path(UNSYNCED)?).ok()
}

/// Appends an entry with a single write, so that entries of different threads do not interleave.
fn add(fields: [u64; FIELDS - 3], path: &Path, payload: &[u8]) {
    let path = path.as_os_str().as_bytes();
    let fields = fields.into_iter().chain([clock::now(), path.len() as u64, payload.len() as u64]);
    let mut entry: Vec<u8> = fields.flat_map(u64::to_le_bytes).collect();
    entry.extend_from_slice(path);
    entry.extend_from_slice(payload);
    if let Some(mut file) = open() {
        // An error must not reach the node. The change is then not undone.
        let _ = file.write_all(&entry);
    }
}

fn file_metadata(file: c_int) -> Option<Metadata> {
    // SAFETY: the descriptor is open, and `ManuallyDrop` keeps it from being closed.
    ManuallyDrop::new(unsafe { File::from_raw_fd(file) }).metadata().ok()
}

/// Reads up to `bytes` bytes, unaffected by injected faults.
fn read(file: c_int, at: u64, bytes: usize) -> Vec<u8> {
    let mut old = vec![0; bytes];
    if bytes == 0 {
        return old;
    }
    let pread = original!(c"pread64", fn(c_int, *mut c_void, usize, i64) -> isize);
    // SAFETY: `old` is `bytes` long.
    let mut read = |file| usize::try_from(unsafe { pread(file, old.as_mut_ptr().cast(), bytes, at as i64) }).ok();
    // The descriptor may be open for writing only.
    let read = read(file).or_else(|| read(File::open(format!("/proc/self/fd/{file}")).ok()?.as_raw_fd()));
    old.truncate(read.unwrap_or(0));
    old
}
