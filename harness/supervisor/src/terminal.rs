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
    clock::{Deadline, MILLISECOND},
    guest::{Pid, Sysno, abi::TerminalSettings},
    programs::Context,
};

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

/// Waits until the kernel has passed on the last write to a terminal of these processes, and then its echo.
pub(crate) fn flush(processes: &[Pid]) {
    for side in [Terminal::Slave, Terminal::Master] {
        for pid in processes {
            // If the system refuses this, the audit finds the reader.
            let _ = poll_terminals(*pid, side);
        }
    }
}

/// Returns when a read of a terminal ends without input: in non-canonical mode, with `VMIN` 0 and a `VTIME`.
pub(crate) fn read_deadline(context: &mut Context, fd: u64) -> io::Result<Option<Deadline>> {
    let output = context.scratch::<TerminalSettings>()?;
    if context.caller.inject(Sysno::ioctl, &[fd, libc::TCGETS as _, output.address()])? != 0 {
        return Ok(None);
    }
    let settings = context.caller.read(output)?;
    let is_canonical = settings.local_modes & libc::ICANON != 0;
    let timeout = u64::from(settings.control_characters[libc::VTIME]) * 100 * MILLISECOND;
    let is_timed = !is_canonical && settings.control_characters[libc::VMIN] == 0 && timeout > 0;
    Ok(is_timed.then(|| context.clock.after(timeout)))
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
