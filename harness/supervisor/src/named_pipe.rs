//! Opens the named pipes that programs have created. A blocking `open` waits until the other end is open.
//!
//! An interrupted attempt closes its end again, so two parked threads would never meet. While a reader waits, the
//! supervisor therefore holds a reading end for it.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::fs::{FileTypeExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::{
    Supervisor,
    call::{PathAt, WaitKind, failure},
    files::reach,
    tracee::{Caller, file_id},
    wait::Wait,
    x86_64::Sysno,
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

impl Supervisor {
    /// Handles an `open` of `path` if it may have to wait for the other end of a named pipe. Returns whether it did.
    pub(crate) fn open_named_pipe(&mut self, caller: &Caller, at: PathAt, path: &Path, flags: i32) -> io::Result<bool> {
        let never_waits = libc::O_RDWR | libc::O_NONBLOCK | libc::O_PATH | libc::O_EXCL | libc::O_DIRECTORY;
        if self.named_pipes.is_empty() || flags & never_waits != 0 {
            return Ok(false);
        }
        let path = reach(caller, at.0, path);
        let Ok(metadata) = path.metadata() else { return Ok(false) };
        if !metadata.file_type().is_fifo() || !self.named_pipes.contains(&file_id(&metadata)) {
            return Ok(false);
        }
        let reader = (flags & libc::O_WRONLY == 0).then(|| open_end(&path, false)).transpose();
        // The program's own call fails in the same way.
        let Ok(reader) = reader else { return Ok(false) };
        let mut wait = Wait::new(caller, WaitKind::NamedPipe, None);
        wait.pipe = Some(PipeOpen { at, flags, path, reader });
        self.continue_wait(wait, false).map(|_| true)
    }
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
        let PathAt(folder, name) = self.at;
        let result = caller.inject(Sysno::openat, &[folder as u64, name, (self.flags | libc::O_NONBLOCK) as u64])?;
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
