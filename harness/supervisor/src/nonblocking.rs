//! Attempts the transfers for which a pending interrupt proves nothing.
//!
//! `sendfile`, `splice` and terminal writes check for signals before they do anything, so they look as if they would
//! sleep. A transfer on anything but a pipe or a socket is therefore parked only if the kernel answers `EAGAIN` while
//! its descriptors are non-blocking. No other thread runs meanwhile, so the programs cannot see the changed flags.

use std::{
    fs::{self, Metadata},
    io,
    os::unix::fs::{FileTypeExt, MetadataExt},
};

use crate::{
    guest::{
        Caller, Sysno,
        abi::{PollEntry, Time},
        arch::Registers,
        call::{Transfer, would_sleep},
        failure,
        memory::to_bytes,
    },
    programs::Context,
};

/// A program in the background must still stop when it uses its terminal.
const ALL_BUT_TERMINAL_STOPS: u64 = !(1 << (libc::SIGTTIN - 1) | 1 << (libc::SIGTTOU - 1));

/// A descriptor that a transfer may have to wait for.
struct Side {
    fd: u64,
    /// `POLLIN` or `POLLOUT`.
    event: i16,
    flags: i32,
    is_pipe: bool,
}

impl Side {
    fn of(caller: &Caller, fd: u64, event: i16) -> Option<Self> {
        let metadata = fs::metadata(caller.fd_path(fd)).ok().filter(can_block)?;
        Some(Self { fd, event, flags: caller.fd_flags(fd), is_pipe: metadata.file_type().is_fifo() })
    }

    fn is_nonblocking(&self) -> bool {
        self.flags & libc::O_NONBLOCK != 0
    }
}

/// Returns false for regular files, and for devices with major number 1, such as `/dev/zero`.
pub(crate) fn can_block(metadata: &Metadata) -> bool {
    let is_memory = metadata.file_type().is_char_device() && libc::major(metadata.rdev()) == 1;
    !metadata.is_file() && !is_memory
}

/// Executes the call in `registers` without blocking. Returns `None` if Linux would block. The thread is at the
/// entry of its call before and after.
pub(crate) fn attempt(context: &mut Context, transfer: Transfer, mut registers: Registers) -> io::Result<Option<i64>> {
    let caller = context.caller;
    let own = Side::of(caller, transfer.fd, if transfer.writes { libc::POLLOUT } else { libc::POLLIN });
    let source = transfer.source.and_then(|fd| Side::of(caller, fd, libc::POLLIN));
    let sides: Vec<Side> = own.into_iter().chain(source).collect();
    let mut splice_flags = 0;
    if let Some(index) = transfer.splice_flags {
        splice_flags = caller.args[index];
        registers = registers.with_arg(index, splice_flags | u64::from(libc::SPLICE_F_NONBLOCK));
    }

    let mask = caller.block_signals(ALL_BUT_TERMINAL_STOPS)?;
    // These calls also clear the kernel's flag for a pending signal.
    for side in &sides {
        caller.require(Sysno::fcntl, &[side.fd, libc::F_SETFL as u64, (side.flags | libc::O_NONBLOCK) as u64])?;
    }
    registers.store(caller.tid)?;
    let result = caller.execute()?;
    caller.reenter()?;
    for side in sides.iter().filter(|side| !side.is_nonblocking()) {
        caller.require(Sysno::fcntl, &[side.fd, libc::F_SETFL as u64, side.flags as u64])?;
    }
    let blocks = result == failure(libc::EAGAIN) && !fails_at_once(context, &sides, splice_flags)?;
    caller.block_signals(mask)?;
    if would_sleep(result) {
        return Err(io::Error::other("Ferret cannot determine whether the call would block"));
    }
    Ok((!blocks).then_some(result))
}

/// Returns whether the call is waiting for a descriptor that the program itself has made non-blocking.
fn fails_at_once(context: &mut Context, sides: &[Side], splice_flags: u64) -> io::Result<bool> {
    let pipes_fail = splice_flags & u64::from(libc::SPLICE_F_NONBLOCK) != 0;
    let fails = |side: &&Side| side.is_nonblocking() || (side.is_pipe && pipes_fail);
    let failing: Vec<&Side> = sides.iter().filter(fails).collect();
    match failing[..] {
        _ if failing.len() == sides.len() => Ok(true),
        // Between two pipes, one non-blocking end is enough.
        [_] if sides.iter().all(|side| side.is_pipe) => Ok(true),
        [side] => {
            let entry = PollEntry { fd: side.fd as u32, requested: side.event, returned: 0 };
            let entry = context.put_bytes(&[to_bytes(&[entry]), to_bytes(&[Time::default()])].concat())?;
            let zero_timeout = entry.cast::<PollEntry>().element(1);
            Ok(context.caller.inject(Sysno::ppoll, &[entry.address(), 1, zero_timeout.address()])? == 0)
        }
        _ => Ok(false),
    }
}
