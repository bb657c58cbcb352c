//! The transfers that need no second stop. The program cannot distinguish them from an [attempt](super::blocking).
//!
//! - A call on a non-blocking descriptor cannot sleep. If its result needs no correction, it is left to the kernel.
//! - The supervisor is the next reader of a TCP socket and of a command's output. So it copies a small write from the
//!   program's memory, and skips the call.

use std::{io, os::unix::fs::FileTypeExt};

use super::{Flow, Supervisor, buffers};
use crate::guest::{
    Caller, Sysno,
    call::{Buffers, Transfer},
    descriptors::Description,
};

/// An empty pipe or Unix socket takes a write of this size in one piece.
pub(super) const COPIED_BYTES_MAX: u64 = 64 << 10;
const PLAIN_READ_FLAGS: i32 = libc::MSG_DONTWAIT | libc::MSG_PEEK | libc::MSG_NOSIGNAL;
const PLAIN_WRITE_FLAGS: i32 = libc::MSG_DONTWAIT | libc::MSG_MORE | libc::MSG_NOSIGNAL;

impl Supervisor {
    /// Returns `None` if the transfer must be attempted.
    pub(super) fn transfer_quickly(
        &mut self,
        caller: &Caller,
        transfer: Transfer,
        description: &Description,
    ) -> io::Result<Option<Flow>> {
        if !is_plain(caller, transfer) {
            return Ok(None);
        }

        let file = description.file();
        let kind = description.metadata.file_type();
        let command = self.scheduler.current().command();
        if transfer.writes && self.sockets.is_tcp(file) {
            return self.copy_to_socket(caller, transfer, description);
        }
        if transfer.writes && transfer.buffers != Buffers::Addressed && self.programs.command(command).prints_to(file) {
            let Some(bytes) = read_written(caller, transfer, COPIED_BYTES_MAX) else { return Ok(None) };
            caller.answer(bytes.len() as i64)?;
            self.report.push_output(command, bytes);
            return Ok(Some(Flow::Counted));
        }

        let has_right_result = if kind.is_socket() {
            !transfer.writes && self.sockets.has_plain_reads(file)
        } else if kind.is_fifo() {
            !self.timers.is_timer(file)
        } else {
            // An `eventfd` and its like have no file type.
            !kind.is_char_device() && !kind.is_block_device() && !kind.is_file()
        };
        let can_sleep = || transfer.flags & libc::MSG_DONTWAIT == 0 && description.is_blocking(caller);
        Ok((has_right_result && !can_sleep()).then_some(Flow::Begun))
    }

    fn copy_to_socket(
        &mut self,
        caller: &Caller,
        transfer: Transfer,
        description: &Description,
    ) -> io::Result<Option<Flow>> {
        let file = description.file();
        let room = self.sockets.room_for_copy(file) as u64;
        let Some(bytes) = read_written(caller, transfer, room.min(COPIED_BYTES_MAX)) else { return Ok(None) };
        caller.answer(bytes.len() as i64)?;
        self.end_step_after_write(file);
        self.change_sockets(|sockets| sockets.send_copy(file, &bytes));
        Ok(Some(Flow::Counted))
    }
}

/// Returns whether a call has only buffers: no offset, address, ancillary data or unusual flag.
fn is_plain(caller: &Caller, transfer: Transfer) -> bool {
    let allowed_flags = if transfer.writes { PLAIN_WRITE_FLAGS } else { PLAIN_READ_FLAGS };
    match Sysno::new(caller.registers.number() as usize) {
        Some(Sysno::read | Sysno::readv | Sysno::write | Sysno::writev) => true,
        Some(Sysno::recvfrom | Sysno::sendto) => caller.args[4] == 0 && transfer.flags & !allowed_flags == 0,
        _ => false,
    }
}

/// Returns the bytes of a write, unless it is empty, too long or invalid.
fn read_written(caller: &Caller, transfer: Transfer, bytes_max: u64) -> Option<Vec<u8>> {
    if bytes_max == 0 || (transfer.buffers == Buffers::Vector && caller.args[2] > libc::UIO_MAXIOV as u64) {
        return None;
    }

    let buffers = buffers(caller, transfer.buffers).ok()?;
    let length = buffers.iter().map(|buffer| buffer.length).fold(0, u64::saturating_add);
    if !(1..=bytes_max).contains(&length) {
        return None;
    }
    caller.read_gathered(&buffers).ok()
}
