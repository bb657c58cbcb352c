//! Intercepts the calls that create, remove, rename and truncate the node's files, and journals how to undo them.
//!
//! The entry is written before the call, because the process can be killed between the two. Ferret ignores an entry
//! whose call failed or never ran.

use std::{
    ffi::{CStr, OsStr, c_char, c_int, c_uint},
    fs::{self, File},
    os::{fd::AsRawFd, unix::ffi::OsStrExt},
    path::{Path, PathBuf},
};

use crate::{
    file::with_data_path,
    journal::{self, Lock},
    original,
    page::UNSYNCED,
    shared::{data_dir, env_path},
};

const AT_FDCWD: c_int = -100;
const O_CREAT: c_int = 0o100;
const O_TRUNC: c_int = 0o1000;
const RENAME_NOREPLACE: c_uint = 1;

type Name = *const c_char;

/// The absolute path of `name`, which is relative to the open `directory`. `None` outside the node's data directory.
fn resolve(directory: c_int, name: Name) -> Option<PathBuf> {
    // SAFETY: the intercepted function takes a C string.
    let name = (!name.is_null()).then(|| unsafe { CStr::from_ptr(name) })?.to_bytes();
    // Skip the journal itself, which is opened for every entry.
    if name == env_path(UNSYNCED)?.as_os_str().as_bytes() {
        return None;
    }
    let base = if directory == AT_FDCWD { ".".to_owned() } else { format!("/proc/self/fd/{directory}") };
    let path = Path::new(&base).join(OsStr::from_bytes(name));
    let parent = path.parent()?.canonicalize().ok()?;
    parent.starts_with(data_dir()?).then_some(parent.join(path.file_name()?))
}

fn before_open(directory: c_int, name: Name, flags: c_int) -> Option<Lock> {
    if flags & (O_CREAT | O_TRUNC) == 0 {
        return None;
    }
    let path = resolve(directory, name)?;
    let lock = Lock::take()?;
    match fs::symlink_metadata(&path) {
        Err(_) if flags & O_CREAT != 0 => journal::will_create(&path),
        Ok(_) if flags & O_TRUNC != 0 => will_truncate(&path, 0)?,
        _ => return None,
    }
    Some(lock)
}

fn before_create(directory: c_int, name: Name) -> Option<Lock> {
    before_open(directory, name, O_CREAT)
}

fn before_remove(directory: c_int, name: Name) -> Option<Lock> {
    let path = resolve(directory, name)?;
    Lock::take().inspect(|_| journal::will_remove(&path))
}

fn before_rename(from_at: c_int, from: Name, to_at: c_int, to: Name, flags: c_uint) -> Option<Lock> {
    match (resolve(from_at, from), resolve(to_at, to)) {
        (None, None) => None,
        (Some(from), Some(to)) if flags & !RENAME_NOREPLACE == 0 => {
            Lock::take().inspect(|_| journal::will_rename(&from, &to))
        }
        _ => Lock::take().inspect(|_| journal::commit()),
    }
}

fn before_truncate(name: Name, length: i64) -> Option<Lock> {
    let path = resolve(AT_FDCWD, name)?;
    let lock = Lock::take()?;
    will_truncate(&path, length).map(|()| lock)
}

fn before_ftruncate(file: c_int, length: i64) -> Option<Lock> {
    with_data_path(file, |path| Lock::take().inspect(|_| journal::will_truncate(file, path, length)))?
}

/// Journals a truncation. Returns `None` unless `path` is a regular file of the node, because opening a FIFO would
/// block.
fn will_truncate(path: &Path, length: i64) -> Option<()> {
    let file = path.is_file().then(|| File::open(path))?.ok()?;
    with_data_path(file.as_raw_fd(), |path| journal::will_truncate(file.as_raw_fd(), path, length))
}

/// Defines functions that journal a change and then call the C library, both under the journal's lock.
macro_rules! intercept {
    ($($name:ident = $own:literal ($($argument:ident: $type:ty),*) $before:expr;)*) => {$(
        /// # Safety
        /// As the C library's function of this name.
        #[unsafe(no_mangle)]
        pub unsafe extern "C" fn $name($($argument: $type),*) -> c_int {
            let real = original!($own, fn($($type),*) -> c_int);
            let _lock = $before;
            // SAFETY: the same contract as the intercepted function.
            unsafe { real($($argument),*) }
        }
    )*};
}

// In C, the mode of `open` is a variadic argument. Linux passes it in the same register as a fixed one.
intercept! {
    open = c"open" (name: Name, flags: c_int, mode: c_uint) before_open(AT_FDCWD, name, flags);
    open64 = c"open64" (name: Name, flags: c_int, mode: c_uint) before_open(AT_FDCWD, name, flags);
    openat = c"openat" (at: c_int, name: Name, flags: c_int, mode: c_uint) before_open(at, name, flags);
    openat64 = c"openat64" (at: c_int, name: Name, flags: c_int, mode: c_uint) before_open(at, name, flags);
    creat = c"creat" (name: Name, mode: c_uint) before_open(AT_FDCWD, name, O_CREAT | O_TRUNC);
    creat64 = c"creat64" (name: Name, mode: c_uint) before_open(AT_FDCWD, name, O_CREAT | O_TRUNC);
    mkdir = c"mkdir" (name: Name, mode: c_uint) before_create(AT_FDCWD, name);
    mkdirat = c"mkdirat" (at: c_int, name: Name, mode: c_uint) before_create(at, name);
    link = c"link" (from: Name, to: Name) before_create(AT_FDCWD, to);
    linkat = c"linkat" (from_at: c_int, from: Name, to_at: c_int, to: Name, flags: c_int) before_create(to_at, to);
    symlink = c"symlink" (target: Name, name: Name) before_create(AT_FDCWD, name);
    symlinkat = c"symlinkat" (target: Name, at: c_int, name: Name) before_create(at, name);
    unlink = c"unlink" (name: Name) before_remove(AT_FDCWD, name);
    unlinkat = c"unlinkat" (at: c_int, name: Name, flags: c_int) before_remove(at, name);
    rmdir = c"rmdir" (name: Name) before_remove(AT_FDCWD, name);
    remove = c"remove" (name: Name) before_remove(AT_FDCWD, name);
    rename = c"rename" (from: Name, to: Name) before_rename(AT_FDCWD, from, AT_FDCWD, to, 0);
    renameat = c"renameat" (from_at: c_int, from: Name, to_at: c_int, to: Name)
        before_rename(from_at, from, to_at, to, 0);
    renameat2 = c"renameat2" (from_at: c_int, from: Name, to_at: c_int, to: Name, flags: c_uint)
        before_rename(from_at, from, to_at, to, flags);
    truncate = c"truncate" (name: Name, length: i64) before_truncate(name, length);
    truncate64 = c"truncate64" (name: Name, length: i64) before_truncate(name, length);
    ftruncate = c"ftruncate" (file: c_int, length: i64) before_ftruncate(file, length);
    ftruncate64 = c"ftruncate64" (file: c_int, length: i64) before_ftruncate(file, length);
}
