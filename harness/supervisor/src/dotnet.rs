//! The two ways in which the supervisor treats .NET differently from other programs.

use std::{fs, os::unix::ffi::OsStrExt, path::Path};

use crate::guest::{Tracee, tracee::proc_file};

/// The result of `getcpu` for .NET.
///
/// If the call works, .NET compares its speed with that of a loop without calls. It doubles that loop until it takes
/// more than 1 µs. In virtual time it always takes exactly 1 µs, the cost of reading the clock, so this never ends.
pub(crate) const GETCPU_RESULT: i64 = -libc::ENOSYS as i64;

/// Returns whether a process has loaded the runtime. If that is linked into the program, its threads show it.
pub(crate) fn runs_in(process: &Tracee) -> bool {
    let threads = fs::read_dir(format!("/proc/{}/task", process.pid)).into_iter().flatten().flatten();
    let mut ids = threads.filter_map(|thread| thread.file_name().to_str()?.parse().ok());
    ids.any(|id| proc_file(id, "comm").starts_with(".NET ")) || process.proc_file("maps").contains("/libcoreclr.so")
}

/// Returns whether `path` is the named pipe on which a thread of each .NET process waits for a debugger.
///
/// No debugger can attach to a traced process. So that thread just sleeps, which a snapshot can save.
pub(crate) fn is_debugger_pipe(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_bytes().starts_with(b"clr-debug-pipe-"))
}
