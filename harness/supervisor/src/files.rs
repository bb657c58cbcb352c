//! Virtual file times, and the detection of files that can make two runs differ.
//!
//! File contents are real. A file or folder that a program has changed shows the virtual time of that change.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs, io,
    os::unix::ffi::OsStringExt,
    path::{Path, PathBuf},
};

use crate::{
    Supervisor,
    call::{FileCall, PathAt, Unit, failure},
    clock::Nanos,
    launch::PRIVATE,
    tracee::{Caller, FileId, file_id},
    x86_64::STAT_TIMES,
};

/// The wall-clock time of the last change of each file that a program has changed.
pub(crate) type FileTimes = BTreeMap<FileId, Nanos>;

/// Files whose contents differ between runs.
const VOLATILE: [&str; 5] =
    ["/proc/sys/kernel/random/uuid", "/proc/uptime", "/proc/loadavg", "/proc/stat", "/proc/self/stat"];
/// The JVM keeps a file here for each process id, which runs in different pid namespaces would share. It works without.
const JVM_COUNTERS: &str = "/tmp/hsperfdata_";

impl Supervisor {
    pub(crate) fn file_call(&mut self, caller: &Caller, call: FileCall) -> io::Result<()> {
        match call {
            FileCall::Open(at, flags) => self.open(caller, at, flags)?,
            FileCall::Change(at) => {
                let path = read_path(caller, at)?;
                if caller.execute()? == 0 {
                    self.note_change(caller, at.0, &path, true);
                }
            }
            FileCall::SetTimes(at, times) => {
                let path = if at.1 == 0 {
                    caller.fd_path(at.0 as u64).into()
                } else {
                    reach(caller, at.0, &read_path(caller, at)?)
                };
                if let (0, Ok(metadata)) = (caller.execute()?, path.metadata()) {
                    self.file_times.remove(&file_id(&metadata));
                    if times == 0 {
                        self.file_times.insert(file_id(&metadata), self.clock.wall());
                    }
                }
            }
            FileCall::Stat(output) if caller.execute()? == 0 => {
                let [device, inode] = caller.read_words(output)?;
                self.patch_times(caller, (device, inode), output + STAT_TIMES, 3)?;
            }
            FileCall::Statx(output) if caller.execute()? == 0 => {
                let [_, _, _, _, inode, .., device] = caller.read_words::<18>(output)?;
                self.patch_times(caller, (libc::makedev(device as u32, (device >> 32) as u32), inode), output + 64, 4)?;
            }
            FileCall::Stat(_) | FileCall::Statx(_) => {}
        }
        Ok(())
    }

    fn open(&mut self, caller: &Caller, at: PathAt, flags: i32) -> io::Result<()> {
        let path = read_path(caller, at)?;
        let text = path.to_string_lossy();
        if text.starts_with(JVM_COUNTERS) {
            return caller.answer(failure(libc::EACCES));
        }
        if VOLATILE.contains(&&*text) {
            self.add_caveat(&format!("read {text}"));
        }
        if flags & (libc::O_ACCMODE | libc::O_CREAT) == 0 {
            return Ok(());
        }
        let is_new = !reach(caller, at.0, &path).exists();
        let Ok(fd) = u64::try_from(caller.execute()?) else { return Ok(()) };
        let metadata = fs::metadata(caller.fd_path(fd))?;
        if metadata.is_file() {
            if metadata.len() == 0 {
                self.file_times.insert(file_id(&metadata), self.clock.wall());
            }
            self.note_change(caller, at.0, &path, is_new);
        }
        Ok(())
    }

    fn patch_times(&self, caller: &Caller, file: FileId, first: u64, count: u64) -> io::Result<()> {
        let Some(time) = self.file_times.get(&file) else { return Ok(()) };
        (0..count).try_for_each(|index| caller.write_time(first + 16 * index, *time, Unit::Nanos))
    }

    /// Records that a program can change `path`. With `entry`, it has created, replaced or removed it.
    fn note_change(&mut self, caller: &Caller, base: i32, path: &Path, entry: bool) {
        if entry {
            for metadata in reach(caller, base, path).ancestors().take(2).flat_map(fs::metadata) {
                self.file_times.insert(file_id(&metadata), self.clock.wall());
            }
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

fn base_link(caller: &Caller, base: i32) -> String {
    if base == libc::AT_FDCWD { format!("/proc/{}/cwd", caller.tid) } else { caller.fd_path(base as u64) }
}

/// Translates a program's path, relative to its descriptor `base`, into a path for the supervisor.
pub(crate) fn reach(caller: &Caller, base: i32, path: &Path) -> PathBuf {
    match path.strip_prefix("/") {
        Ok(rest) => Path::new(&format!("/proc/{}/root", caller.tid)).join(rest),
        Err(_) => Path::new(&base_link(caller, base)).join(path),
    }
}
