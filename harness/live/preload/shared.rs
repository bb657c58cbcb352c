//! Maps the shared page into the node's process, and accesses its words.

use std::{
    ffi::{CStr, OsStr, c_char, c_int, c_void},
    os::unix::ffi::OsStrExt,
    path::Path,
    ptr,
    sync::atomic::{AtomicPtr, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use crate::{
    file::close,
    metadata::open,
    page::{DATA, PAGE, WORDS, Word},
    real::pause,
};

pub type Page = [AtomicU64; WORDS];

/// The fallback for a process without a shared page. It enables no faults.
static EMPTY_PAGE: Page = [const { AtomicU64::new(0) }; WORDS];
static FOUND: AtomicPtr<Page> = AtomicPtr::new(ptr::null_mut());

/// How often a stalled operation checks whether the stall has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

unsafe extern "C" {
    fn getenv(name: *const c_char) -> *const c_char;
    fn mmap(at: *mut c_void, bytes: usize, may: c_int, flags: c_int, file: c_int, offset: i64) -> *mut c_void;
}

/// Returns the shared page. It is mapped on first use, because intercepted functions can be called before `main`.
pub fn page() -> &'static Page {
    let found = FOUND.load(Relaxed);
    // SAFETY: the pointer is null or was stored by `map_page`, whose result lives until the process exits.
    match unsafe { found.as_ref() } {
        Some(page) => page,
        None => map_page(),
    }
}

fn map_page() -> &'static Page {
    const READ_WRITE: c_int = 2;
    const CLOSE_ON_EXEC: c_int = 0o2_000_000;
    const MAY_READ_WRITE: c_int = 3;
    const SHARED: c_int = 1;
    // SAFETY: the path is a C string. The mapping has the size of a `Page` and is never unmapped. A shorter file would
    // raise `SIGBUS` on access, but Ferret writes the whole file before it starts a node.
    let page = unsafe {
        let path = variable(PAGE);
        let file = if path.is_null() { -1 } else { open(path, READ_WRITE | CLOSE_ON_EXEC, 0) };
        let mut mapped = ptr::null_mut();
        if file >= 0 {
            mapped = mmap(ptr::null_mut(), size_of::<Page>(), MAY_READ_WRITE, SHARED, file, 0);
            close(file);
        }
        if mapped.is_null() || mapped as isize == -1 { &EMPTY_PAGE } else { &*mapped.cast::<Page>() }
    };
    FOUND.store(ptr::from_ref(page).cast_mut(), Relaxed);
    page
}

fn variable(name: &str) -> *const c_char {
    let mut text = [0; 32];
    text[..name.len()].copy_from_slice(name.as_bytes());
    // SAFETY: the name is shorter than the zeroed buffer, so it is NUL-terminated.
    unsafe { getenv(text.as_ptr().cast()) }
}

pub fn env_path(name: &str) -> Option<&'static Path> {
    let value = variable(name);
    // SAFETY: the value is a C string in the environment. Nodes do not modify Ferret's variables.
    (!value.is_null()).then(|| Path::new(OsStr::from_bytes(unsafe { CStr::from_ptr(value) }.to_bytes())))
}

/// Returns the node's data directory. Disk faults apply only to files below it.
pub fn data_dir() -> Option<&'static Path> {
    env_path(DATA)
}

pub fn get(word: Word) -> u64 {
    page()[word as usize].load(Relaxed)
}

pub fn count(word: Word) {
    page()[word as usize].fetch_add(1, Relaxed);
}

/// Waits until `word` is less than `least`.
pub fn wait_while(word: Word, least: u64) {
    if get(word) >= least {
        count(Word::StalledOperations);
    }
    while get(word) >= least {
        pause(POLL_INTERVAL);
    }
}
