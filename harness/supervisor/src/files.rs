//! The calls that change files, and the detection of files that can make two runs differ. File contents are real.

use std::{
    ffi::OsString,
    fs, io,
    os::unix::{ffi::OsStringExt, fs::FileTypeExt},
    path::{Path, PathBuf},
};

use crate::{
    Supervisor,
    call::{FileCall, PathAt, Unit, failure},
    file_times::Shown,
    launch::PRIVATE,
    terminal::Terminal,
    tracee::{Caller, Tracee, file_id},
};

/// Files whose contents differ between runs.
const VOLATILE: [&str; 5] =
    ["/proc/sys/kernel/random/uuid", "/proc/uptime", "/proc/loadavg", "/proc/stat", "/proc/self/stat"];
/// The JVM keeps a file here for each process id, which runs in different pid namespaces would share. It works without.
const JVM_COUNTERS: &str = "/tmp/hsperfdata_";

impl Supervisor {
    pub(crate) fn file_call(&mut self, caller: &Caller, call: FileCall) -> io::Result<()> {
        let now = self.clock.wall();
        match call {
            FileCall::Open(at, flags) => self.open(caller, at, flags)?,
            FileCall::List => self.list_folder(caller)?,
            FileCall::Create(at) if self.names_hidden_cache(caller, at) => caller.answer(failure(libc::EACCES))?,
            FileCall::Stat(at, _) if self.names_hidden_cache(caller, at) => caller.answer(failure(libc::ENOENT))?,
            _ if caller.execute()? != 0 => {}
            FileCall::Create(at) => {
                if let Ok(metadata) = reach_argument(caller, at)?.symlink_metadata() {
                    self.file_times.note_creation(file_id(&metadata), now);
                    self.note_pipe(&metadata);
                }
                self.note_change(caller, at.0, &read_path(caller, at)?, true);
            }
            FileCall::ChangeEntry(at) => self.note_change(caller, at.0, &read_path(caller, at)?, true),
            FileCall::Resize(at) => {
                if let Ok(metadata) = reach_argument(caller, at)?.metadata() {
                    self.file_times.note_write(file_id(&metadata), now);
                }
                if at.1 != 0 {
                    self.note_change(caller, at.0, &read_path(caller, at)?, false);
                }
            }
            FileCall::SetTimes { at, times, unit, follows_links } => {
                let shown = |nanoseconds: u64| match nanoseconds as _ {
                    libc::UTIME_NOW => Some(Shown::Virtual(now)),
                    libc::UTIME_OMIT => None,
                    _ => Some(Shown::Real),
                };
                let new_times = match (times, unit) {
                    (0, _) => [Some(Shown::Virtual(now)); 2],
                    (_, Unit::Micros) => [Some(Shown::Real); 2],
                    (_, Unit::Nanos) => {
                        let [_, accessed, _, modified] = caller.read_words(times)?;
                        [shown(accessed), shown(modified)]
                    }
                };
                let path = reach_argument(caller, at)?;
                if let Ok(metadata) = if follows_links { path.metadata() } else { path.symlink_metadata() } {
                    self.file_times.note_set_times(file_id(&metadata), new_times, now);
                }
            }
            FileCall::Stat(at, layout) => {
                let file = self.patch_times(caller, at, layout)?;
                self.process().importer.note_stat(file);
            }
        }
        Ok(())
    }

    fn names_hidden_cache(&mut self, caller: &Caller, at: PathAt) -> bool {
        self.process().importer.skips_caches
            && read_path(caller, at).is_ok_and(|path| self.is_hidden_cache(caller, at.0, &path))
    }

    fn open(&mut self, caller: &Caller, at: PathAt, flags: i32) -> io::Result<()> {
        let path = read_path(caller, at)?;
        let text = path.to_string_lossy();
        if text.starts_with(JVM_COUNTERS) {
            return caller.answer(failure(libc::EACCES));
        }
        if self.is_hidden_cache(caller, at.0, &path) {
            return caller.answer(failure(libc::ENOENT));
        }
        if flags & libc::O_DIRECTORY != 0 {
            self.process().importer.note_open(caller, at, &path)?;
        }
        if VOLATILE.contains(&&*text) {
            self.add_caveat(&format!("read {text}"));
        }
        if self.open_named_pipe(caller, at, &path, flags)? || flags & (libc::O_ACCMODE | libc::O_CREAT) == 0 {
            return Ok(());
        }
        let is_new = !reach(caller, at.0, &path).exists();
        let Ok(fd) = u64::try_from(caller.execute()?) else { return Ok(()) };
        let metadata = fs::metadata(caller.fd_path(fd))?;
        if metadata.is_file() {
            if is_new || flags & libc::O_TMPFILE == libc::O_TMPFILE {
                self.file_times.note_creation(file_id(&metadata), self.clock.wall());
            } else if flags & libc::O_TRUNC != 0 {
                self.file_times.note_write(file_id(&metadata), self.clock.wall());
            }
            self.note_change(caller, at.0, &path, is_new);
        }
        self.note_pipe(&metadata);
        if Terminal::of(&metadata).is_some() {
            self.note_terminal();
        }
        Ok(())
    }

    fn note_pipe(&mut self, metadata: &fs::Metadata) {
        if metadata.file_type().is_fifo() {
            self.named_pipes.insert(file_id(metadata));
        }
    }

    /// Records that a program can change `path`. With `entry`, it has created, replaced or removed it.
    fn note_change(&mut self, caller: &Caller, base: i32, path: &Path, entry: bool) {
        if entry && let Some(Ok(folder)) = reach(caller, base, path).parent().map(fs::metadata) {
            self.file_times.note_write(file_id(&folder), self.clock.wall());
        }
        let path = fs::read_link(base_link(caller, base)).unwrap_or_default().join(path);
        let is_fresh = path.starts_with(&self.config.data) || (self.init.has_namespaces && path.starts_with(PRIVATE));
        if !is_fresh && !path.starts_with("/proc") {
            let folder = path.parent().unwrap_or(&path).display();
            self.add_caveat(&format!("changed files outside the data folder, in {folder}"));
        }
    }
}

fn read_path(caller: &Caller, at: PathAt) -> io::Result<PathBuf> {
    Ok(OsString::from_vec(caller.read_string(at.1)?).into())
}

fn base_link(caller: &Tracee, base: i32) -> String {
    if base == libc::AT_FDCWD { format!("/proc/{}/cwd", caller.tid) } else { caller.fd_path(base as u64) }
}

/// Translates a path argument into a path for the supervisor.
pub(crate) fn reach_argument(caller: &Caller, at: PathAt) -> io::Result<PathBuf> {
    let path = if at.1 == 0 { PathBuf::new() } else { read_path(caller, at)? };
    Ok(if path.as_os_str().is_empty() { base_link(caller, at.0).into() } else { reach(caller, at.0, &path) })
}

/// Translates a program's path, relative to its descriptor `base`, into a path for the supervisor.
pub(crate) fn reach(caller: &Tracee, base: i32, path: &Path) -> PathBuf {
    match path.strip_prefix("/") {
        Ok(rest) => Path::new(&format!("/proc/{}/root", caller.tid)).join(rest),
        Err(_) => Path::new(&base_link(caller, base)).join(path),
    }
}
