//! Pseudo-terminals.
//!
//! The kernel passes a write to the other side on a worker thread, in real time. A poll of that side waits for the
//! worker, so the supervisor polls after each write. The kernel skips the wait if older input is unread, so the use of
//! a terminal is a caveat.

use std::{
    fs::{self, Metadata},
    io,
    os::unix::fs::{FileTypeExt, MetadataExt},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{self, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open},
};

use crate::{
    Supervisor,
    clock::{Deadline, MILLISECOND},
    sys::Pid,
    tracee::Caller,
    x86_64::Sysno,
};

/// The offsets of `c_lflag` and `c_cc` in the kernel's `struct termios`.
const LOCAL_MODES: u64 = 12;
const CONTROL_CHARACTERS: u64 = 17;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Terminal {
    Master,
    Slave,
}

impl Terminal {
    pub fn of(metadata: &Metadata) -> Option<Self> {
        match (libc::major(metadata.rdev()), libc::minor(metadata.rdev())) {
            _ if !metadata.file_type().is_char_device() => None,
            (5, 2) => Some(Self::Master),
            // `/dev/tty` and `/dev/pts/*`.
            (5, 0) | (136..=143, _) => Some(Self::Slave),
            _ => None,
        }
    }
}

impl Supervisor {
    pub(crate) fn note_terminal(&mut self) {
        self.add_caveat("used a pseudo-terminal");
        self.command().gets_kernel_signals = true;
    }

    /// Waits until the kernel has passed on the last write to a terminal, and then its echo.
    pub(crate) fn flush_terminals(&mut self) {
        let command = self.thread().command;
        for side in [Terminal::Slave, Terminal::Master] {
            for thread in &self.threads {
                if thread.command == command && thread.tracee.tid == thread.tracee.pid {
                    // If the system refuses this, the audit finds the reader.
                    let _ = poll_terminals(thread.tracee.pid, side);
                }
            }
        }
    }

    /// Returns when a read of a terminal ends without input: in non-canonical mode, with `VMIN` 0 and a `VTIME`.
    pub(crate) fn terminal_deadline(&mut self, caller: &Caller, fd: u64) -> io::Result<Option<Deadline>> {
        let settings = self.scratch(caller, &[])?;
        if caller.inject(Sysno::ioctl, &[fd, libc::TCGETS as _, settings])? != 0 {
            return Ok(None);
        }
        let is_canonical = caller.read_int(settings + LOCAL_MODES)? & libc::ICANON != 0;
        let characters = caller.read(settings + CONTROL_CHARACTERS, libc::VMIN + 1)?;
        let timeout = u64::from(characters[libc::VTIME]) * 100 * MILLISECOND;
        let is_timed = !is_canonical && characters[libc::VMIN] == 0 && timeout > 0;
        Ok(is_timed.then(|| self.clock.after(timeout)))
    }
}

fn poll_terminals(pid: Pid, side: Terminal) -> io::Result<()> {
    let process = pidfd_open(process::Pid::from_raw(pid).ok_or(io::ErrorKind::NotFound)?, PidfdFlags::empty())?;
    for entry in fs::read_dir(format!("/proc/{pid}/fd"))? {
        let entry = entry?;
        if Terminal::of(&fs::metadata(entry.path())?) == Some(side)
            && let Ok(fd) = entry.file_name().to_string_lossy().parse()
        {
            let terminal = pidfd_getfd(&process, fd, PidfdGetfdFlags::empty())?;
            poll(&mut [PollFd::new(&terminal, PollFlags::IN)], Some(&Timespec::default()))?;
        }
    }
    Ok(())
}
