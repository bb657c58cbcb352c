//! Intercepts reads, writes and fsyncs of the node's files to inject disk faults.

use std::{
    ffi::{OsStr, c_char, c_int, c_void},
    io::Write,
    os::unix::ffi::OsStrExt,
    path::Path,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use crate::{
    fail, journal, original,
    page::{FAILS_READS, FAILS_SYNCS, FAILS_WRITES, Word, entry},
    real::pause,
    shared::{count, data_dir, get, wait_while},
};

const EIO: c_int = 5;
const ENOSPC: c_int = 28;

/// The C library's `struct iovec`.
#[repr(C)]
pub struct IoVec {
    start: *const c_void,
    bytes: usize,
}

unsafe extern "C" {
    fn readlink(path: *const c_char, to: *mut u8, bytes: usize) -> isize;
}

/// Calls `then` with the path of an open file, if the file is in the node's data directory.
///
/// Does not allocate before that check, because a signal handler may be writing to a pipe.
pub fn with_data_path<T>(file: c_int, then: impl FnOnce(&Path) -> T) -> Option<T> {
    let mut link = [0; 32];
    let mut path = [0; 4096];
    write!(&mut link[..], "/proc/self/fd/{file}").ok()?;
    // SAFETY: `link` is NUL-terminated, and the length passed is the size of `path`.
    let bytes = unsafe { readlink(link.as_ptr().cast(), path.as_mut_ptr(), path.len()) };
    let path = Path::new(OsStr::from_bytes(&path[..usize::try_from(bytes).ok()?]));
    // This includes the data directory itself, and unlinked files, which a power loss can bring back.
    path.starts_with(data_dir()?).then(|| then(path))
}

fn is_data_file(file: c_int) -> bool {
    with_data_path(file, |_| ()).is_some()
}

fn inject_error(operation: u64, code: c_int) -> Result<(), c_int> {
    if get(Word::FailingOperations) & operation == 0 {
        return Ok(());
    }
    count(Word::FailedOperations);
    Err(code)
}

fn before_read(file: c_int) -> Result<(), c_int> {
    if get(Word::InterceptsFiles) == 0 || !is_data_file(file) {
        return Ok(());
    }
    wait_while(Word::Stall, 2);
    inject_error(FAILS_READS, EIO)
}

/// Applies disk faults to a write and journals the write. If `at` is `None`, the file's current offset is used.
fn before_write(file: c_int, at: Option<i64>, bytes: usize) -> Result<(), c_int> {
    if get(Word::InterceptsFiles) == 0 {
        return Ok(());
    }
    let write = |path: &Path| {
        wait_while(Word::Stall, 2);
        inject_error(FAILS_WRITES, ENOSPC)?;
        journal::will_write(file, path, at, bytes);
        Ok(())
    };
    with_data_path(file, write).unwrap_or(Ok(()))
}

fn sync(file: c_int, kind: u64, real: unsafe extern "C" fn(c_int) -> c_int) -> c_int {
    // SAFETY: the same contract as the intercepted function.
    let sync = || unsafe { real(file) };
    if get(Word::InterceptsFiles) == 0 || !is_data_file(file) {
        return sync();
    }
    wait_while(Word::Stall, 1);
    let min = get(Word::SlowMin);
    let max = get(Word::SlowMax);
    if max > 0 {
        count(Word::SlowedSyncs);
        pause(Duration::from_nanos(min + next_random() % (max - min + 1)));
    }
    if let Err(code) = inject_error(FAILS_SYNCS, EIO) {
        return fail(code);
    }
    let written = journal::length();
    let synced = sync();
    if synced == 0 {
        journal::record_sync(file, written, kind);
    }
    synced
}

/// Returns a pseudo-random number. The run's seed is not used, because live runs are not deterministic.
fn next_random() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0x9e37_79b9_7f4a_7c15);
    let next = LAST.load(Relaxed).wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    LAST.store(next, Relaxed);
    next >> 33
}

/// Defines read or write functions that call the `$before` hook and, if it succeeds, the C library.
macro_rules! intercept {
    ($before:ident: $($name:ident = $own:literal ($($argument:ident: $type:ty),*) checks ($($checked:expr),*);)*) => {$(
        /// # Safety
        /// As the C library's function of this name.
        #[unsafe(no_mangle)]
        pub unsafe extern "C" fn $name(file: c_int, $($argument: $type),*) -> isize {
            let real = original!($own, fn(c_int, $($type),*) -> isize);
            match $before(file, $($checked),*) {
                // SAFETY: the same contract as the intercepted function.
                Ok(()) => unsafe { real(file, $($argument),*) },
                Err(code) => fail(code) as isize,
            }
        }
    )*};
}

intercept! { before_read:
    read = c"read" (to: *mut c_void, bytes: usize) checks ();
    readv = c"readv" (to: *const IoVec, pieces: c_int) checks ();
    pread = c"pread" (to: *mut c_void, bytes: usize, at: i64) checks ();
    pread64 = c"pread64" (to: *mut c_void, bytes: usize, at: i64) checks ();
    preadv = c"preadv" (to: *const IoVec, pieces: c_int, at: i64) checks ();
    preadv64 = c"preadv64" (to: *const IoVec, pieces: c_int, at: i64) checks ();
}

intercept! { before_write:
    write = c"write" (from: *const c_void, bytes: usize) checks (None, bytes);
    writev = c"writev" (from: *const IoVec, pieces: c_int) checks (None, total(from, pieces));
    pwrite = c"pwrite" (from: *const c_void, bytes: usize, at: i64) checks (Some(at), bytes);
    pwrite64 = c"pwrite64" (from: *const c_void, bytes: usize, at: i64) checks (Some(at), bytes);
    pwritev = c"pwritev" (from: *const IoVec, pieces: c_int, at: i64) checks (Some(at), total(from, pieces));
    pwritev64 = c"pwritev64" (from: *const IoVec, pieces: c_int, at: i64) checks (Some(at), total(from, pieces));
}

fn total(from: *const IoVec, pieces: c_int) -> usize {
    // SAFETY: the caller guarantees that `from` points to `pieces` elements.
    (0..pieces.max(0) as usize).map(|at| unsafe { &*from.add(at) }.bytes).sum()
}

/// # Safety
/// As the C library's function of this name.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fsync(file: c_int) -> c_int {
    sync(file, entry::SYNC, original!(c"fsync", fn(c_int) -> c_int))
}

/// # Safety
/// As the C library's function of this name.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fdatasync(file: c_int) -> c_int {
    sync(file, entry::DATA_SYNC, original!(c"fdatasync", fn(c_int) -> c_int))
}

/// # Safety
/// As the C library's function of this name.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn close(file: c_int) -> c_int {
    with_data_path(file, |_| journal::will_close(file));
    let real = original!(c"close", fn(c_int) -> c_int);
    // SAFETY: the same contract as the intercepted function.
    unsafe { real(file) }
}
