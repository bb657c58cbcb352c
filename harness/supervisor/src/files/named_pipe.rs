//! Opens the named pipes that programs have created. A blocking `open` waits until the other end is open.
//!
//! An interrupted attempt closes its end again, so two parked threads would never meet. While a reader waits, the
//! supervisor therefore holds a reading end for it.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Read},
    os::unix::fs::{FileTypeExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::{
    guest::{
        Caller, FileId, Sysno,
        call::{PathAt, WaitKind},
        failure, file_id,
    },
    wait::Wait,
};

/// A blocking `open` of a named pipe.
pub(crate) struct PipeOpen {
    at: PathAt,
    flags: i32,
    /// The pipe's path for the supervisor.
    path: PathBuf,
    /// The supervisor's end, if the program opens the pipe for reading.
    reader: Option<File>,
}

/// Returns the wait for an `open` of `path`, if that is one of `pipes` and the call may have to wait for the other end.
pub(super) fn begin_open(
    pipes: &BTreeSet<FileId>,
    caller: &Caller,
    at: PathAt,
    path: &Path,
    flags: i32,
) -> Option<Box<Wait>> {
    let never_waits = libc::O_RDWR | libc::O_NONBLOCK | libc::O_PATH | libc::O_EXCL | libc::O_DIRECTORY;
    if pipes.is_empty() || flags & never_waits != 0 {
        return None;
    }
    let path = caller.reach_in_run(path);
    let metadata = path.metadata().ok()?;
    if !metadata.file_type().is_fifo() || !pipes.contains(&file_id(&metadata)) {
        return None;
    }
    // If this fails, the program's own call fails in the same way.
    let reader = (flags & libc::O_WRONLY == 0).then(|| open_end(&path, false)).transpose().ok()?;
    let mut wait = Wait::new(caller, WaitKind::NamedPipe, None);
    wait.pipe = Some(PipeOpen { at, flags, path, reader });
    Some(wait)
}

impl PipeOpen {
    /// Opens the pipe if its other end is open, and returns the result. The thread stays at the entry of its call.
    pub fn attempt(&self, caller: &Caller) -> io::Result<Option<i64>> {
        let mut writer_has_left = false;
        if let Some(mut reader) = self.reader.as_ref() {
            let mut fds = [PollFd::new(reader, PollFlags::IN)];
            poll(&mut fds, Some(&Timespec::default()))?;
            let events = fds[0].revents();
            writer_has_left = events.contains(PollFlags::HUP);
            // A read of an empty pipe returns 0 only if there is no writer.
            if events.is_empty() && reader.read(&mut [0]).is_ok() {
                return Ok(None);
            }
        }
        let args = [self.at.base as u64, self.at.path.address(), (self.flags | libc::O_NONBLOCK) as u64];
        let result = caller.inject(Sysno::openat, &args)?;
        if let Ok(fd) = u64::try_from(result) {
            caller.require(Sysno::fcntl, &[fd, libc::F_SETFL as u64, self.flags as u64])?;
        }
        if writer_has_left {
            // A reader gets `POLLHUP` only from a writer that came after its own `open`.
            let _ = open_end(&self.path, true);
        }
        Ok((result != failure(libc::ENXIO)).then_some(result))
    }
}

fn open_end(path: &Path, writes: bool) -> io::Result<File> {
    File::options().read(!writes).write(writes).custom_flags(libc::O_NONBLOCK).open(path)
}
