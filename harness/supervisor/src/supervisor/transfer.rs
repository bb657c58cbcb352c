//! Reads and writes.
//!
//! A descriptor is identified through `/proc`, so `dup`, `fork` and descriptor passing need no tracking.
//! An attempt cuts a large blocking write short. The supervisor continues it until all bytes are written.

use std::{
    io,
    os::unix::fs::{FileTypeExt, MetadataExt},
};

use super::{Flow, Supervisor};
use crate::{
    assertions::{AssertionWrite, AssertionWrites, is_assertion_file},
    clock::Deadline,
    guest::{
        Caller, FileId, Sysno,
        abi::{IoVector, MessageHeader},
        call::{Buffers, Transfer, WaitKind, would_sleep},
        failure,
        memory::field,
    },
    nonblocking::{self, can_block},
    sockets::Direction,
    terminal::{self, Terminal},
    wait::{FileKind, Progress, Wait},
};

/// `/dev/random` and `/dev/urandom`.
const RANDOM_DEVICES: [u64; 2] = [libc::makedev(1, 8), libc::makedev(1, 9)];

impl Supervisor {
    pub(super) fn transfer(&mut self, caller: &Caller, transfer: Transfer) -> io::Result<Flow> {
        let Some(description) = caller.describe(transfer.fd) else { return Ok(Flow::Quiet) };
        let metadata = &description.metadata;
        let kind = metadata.file_type();
        let file = description.file();
        let is_random = kind.is_char_device() && RANDOM_DEVICES.contains(&metadata.rdev());
        if is_random && !transfer.writes {
            let command = self.programs.command_mut(self.scheduler.current().command());
            let mut count = 0;
            for buffer in buffers(caller, transfer.buffers)? {
                count += command.write_random(caller, buffer.start, buffer.length)?;
            }
            return caller.answer(count).map(|()| Flow::Counted);
        }
        let source_can_block =
            || transfer.source.and_then(|fd| caller.describe(fd)).is_some_and(|source| can_block(&source.metadata));
        if !can_block(metadata) && !source_can_block() {
            if transfer.writes && kind.is_file() {
                if !self.files.is_private(file) {
                    let lengths = buffers(caller, transfer.buffers)?.into_iter().map(|buffer| buffer.length);
                    self.files.check_room(caller, transfer.fd, lengths.fold(1, u64::saturating_add))?;
                }
                self.files.note_write(file, &self.clock);
                self.record_assertions(caller, transfer)?;
                self.track_write(caller, transfer, metadata)?;
            } else if kind.is_file() && transfer.buffers == Buffers::Single {
                self.files.read_file(caller, metadata)?;
            }
            return Ok(Flow::Quiet);
        }

        if let Some(flow) = self.transfer_quickly(caller, transfer, &description)? {
            return Ok(flow);
        }
        if transfer.writes && kind.is_socket() {
            let context = self.programs.context(caller, &self.clock, &mut self.report);
            if let Some(result) = self.sockets.before_send(&context, transfer, file)? {
                return caller.answer(result).map(|()| Flow::Counted);
            }
        }

        let terminal = Terminal::of(metadata);
        let kind = match terminal {
            Some(_) => FileKind::Terminal,
            None if kind.is_socket() => FileKind::Socket,
            None if kind.is_fifo() => FileKind::Pipe,
            None if kind.is_file() => FileKind::Regular,
            None => FileKind::Other,
        };
        let progress = Progress { transfer, file, kind, done: 0 };
        let mut wait = Wait::new(caller, WaitKind::Transfer, self.transfer_deadline(caller, progress, terminal)?);
        wait.progress = Some(progress);
        if transfer.buffers == Buffers::Addressed && self.sockets.is_tcp(file) {
            wait.attempt = wait.attempt.with_arg(4, 0).with_arg(5, 0);
        }
        self.begin_wait(wait).map(|()| Flow::Counted)
    }

    /// Keeps the bytes of a write to a regular file, if that is the file of assertions. A broker has none.
    fn record_assertions(&mut self, caller: &Caller, transfer: Transfer) -> io::Result<()> {
        if self.programs.is_dedicated || !is_assertion_file(caller, transfer.fd, self.data.path()) {
            return Ok(());
        }
        let thread = self.scheduler.current().name();
        for buffer in buffers(caller, transfer.buffers)? {
            if buffer.length > 0 && self.report.assertions.reserve(buffer.length) {
                self.report.assertions.push(AssertionWrite {
                    at_ns: self.clock.now(),
                    command: thread.command.clone(),
                    start: self.programs.starts(&thread.command),
                    thread: thread.number,
                    bytes: caller.read_bytes(buffer.start, buffer.length as usize)?,
                });
            }
        }
        Ok(())
    }

    pub(crate) fn assertion_writes(&self) -> AssertionWrites {
        self.report.assertions.checked_against(&self.init.reach(self.data.path()))
    }

    fn transfer_deadline(
        &mut self,
        caller: &Caller,
        progress: Progress,
        terminal: Option<Terminal>,
    ) -> io::Result<Option<Deadline>> {
        let Progress { transfer, file, kind, .. } = progress;
        if terminal == Some(Terminal::Slave) && !transfer.writes {
            let mut context = self.programs.context(caller, &self.clock, &mut self.report);
            return terminal::read_deadline(&mut context, transfer.fd);
        }
        Ok(match transfer.source.and_then(|fd| caller.fd_id(fd)) {
            Some(source) if kind != FileKind::Socket => self.sockets.deadline(source, Direction::Receive, &self.clock),
            _ if transfer.writes => self.sockets.deadline(file, Direction::Send, &self.clock),
            _ => self.sockets.deadline(file, Direction::Receive, &self.clock),
        })
    }

    /// Attempts a transfer. If it would sleep, the thread is left as [`Caller::attempt`] leaves it.
    pub(super) fn attempt_transfer(&mut self, wait: &Wait, progress: Progress) -> io::Result<i64> {
        let Progress { transfer, file, kind, done } = progress;
        let caller = &wait.caller;
        // A call that has written some bytes returns their number, and leaves an error for the next call.
        let has_written = transfer.writes && done > 0;
        if has_written && self.sockets.has_error(file) {
            return Ok(0);
        }
        if transfer.writes
            && let Some(error) = self.sockets.take_write_error(file)
        {
            return Ok(error);
        }
        if !matches!(transfer.buffers, Buffers::File | Buffers::Spliced) {
            let result = caller.attempt(wait.attempt)?;
            if !would_sleep(result) || matches!(kind, FileKind::Socket | FileKind::Pipe) {
                return Ok(result);
            }
            caller.reenter()?;
        }
        let mut context = self.programs.context(caller, &self.clock, &mut self.report);
        match nonblocking::attempt(&mut context, transfer, wait.attempt)? {
            Some(result) => Ok(result),
            None => caller.attempt_sleep(),
        }
    }

    /// Returns the result of the whole call, or `None` after preparing an attempt for the remaining bytes.
    pub(super) fn after_transfer(&mut self, wait: &mut Wait, result: i64) -> io::Result<Option<i64>> {
        let mut progress = wait.progress.expect("a transfer has progress");
        let Progress { transfer, file, kind, done } = progress;
        let caller = &wait.caller;
        if result == failure(libc::EAGAIN) {
            self.sockets.outside_mut().note_empty_poll(wait, &self.clock);
        }
        let reads_tcp = !transfer.writes && self.sockets.is_tcp(file);
        if reads_tcp && result >= 0 {
            clear_sender_address(caller, transfer.buffers)?;
        }
        if result <= 0 {
            return Ok(Some(match transfer.source.and_then(|fd| caller.fd_id(fd)) {
                _ if done > 0 => done as i64,
                Some(source) if result == 0 => self.sockets.read_result(source, result),
                _ if transfer.writes => self.sockets.write_result(file, result),
                _ => self.sockets.read_result(file, result),
            }));
        }
        self.apply_effects(caller, progress)?;
        progress.done += result as u64;
        wait.progress = Some(progress);
        if transfer.buffers == Buffers::File {
            let remaining = caller.args[3] - progress.done;
            let continues = remaining > 0 && kind != FileKind::Pipe && caller.is_blocking(transfer.fd);
            wait.attempt = wait.attempt.with_arg(3, remaining);
            return Ok((!continues).then_some(progress.done as i64));
        }
        let Some(rest) = self.unfinished(caller, progress)? else {
            return Ok(Some(progress.done as i64));
        };
        let call = match (transfer.writes, kind) {
            (true, FileKind::Socket) => Sysno::sendto,
            (true, _) => Sysno::write,
            (false, _) => Sysno::recvfrom,
        };
        wait.attempt =
            wait.attempt.with_call(call, &[transfer.fd, rest.start.address(), rest.length, transfer.flags as u64]);
        Ok(None)
    }

    /// Does the supervisor's part after a call has transferred some bytes.
    fn apply_effects(&mut self, caller: &Caller, progress: Progress) -> io::Result<()> {
        let Progress { transfer, file, kind, .. } = progress;
        let command = self.scheduler.current().command();
        match (transfer.writes, kind) {
            (true, FileKind::Socket) => {
                self.end_step_after_write(file);
                let mut context = self.programs.context(caller, &self.clock, &mut self.report);
                self.sockets.after_send(&mut context, transfer, file)?;
                if transfer.flags & libc::MSG_OOB != 0 {
                    self.sockets.relay_urgent_byte(file);
                }
            }
            (true, FileKind::Pipe) if self.programs.command(command).prints_to(file) => {
                self.programs.command_mut(command).collect_output(&mut self.report);
            }
            (true, FileKind::Terminal) => terminal::flush(&self.scheduler.processes_of(command)),
            (true, FileKind::Regular) => self.files.note_write(file, &self.clock),
            (false, FileKind::Pipe) => {
                if let Some(count) = self.timers.take_expirations(file) {
                    caller.write(buffers(caller, transfer.buffers)?[0].start.cast::<u64>(), count)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Lets the caller see a write to the socket `file` before the program continues, so that a fault can follow it.
    pub(super) fn end_step_after_write(&mut self, file: FileId) {
        if !self.programs.is_dedicated && self.sockets.is_bridged(file) {
            self.report.end_step();
        }
    }

    /// Returns whether the rest of a partial transfer is attempted before another thread runs. A TCP connection between
    /// programs holds more than the Unix socket, so even a non-blocking write continues until the connection is full.
    pub(super) fn continues_at_once(&self, progress: Progress) -> bool {
        progress.transfer.writes && self.sockets.is_tcp(progress.file) && !self.sockets.is_bridged(progress.file)
    }

    /// Returns the next buffer of a call that must block until it has transferred everything.
    fn unfinished(&self, caller: &Caller, progress: Progress) -> io::Result<Option<IoVector>> {
        let Progress { transfer, file, mut done, .. } = progress;
        let reads_all = transfer.flags & (libc::MSG_WAITALL | libc::MSG_PEEK) == libc::MSG_WAITALL;
        let transfers_all = (transfer.writes || reads_all) && !self.sockets.outside().is_datagram(file);
        if !transfers_all {
            return Ok(None);
        }
        for buffer in buffers(caller, transfer.buffers)? {
            if done < buffer.length {
                let blocks = transfer.flags & libc::MSG_DONTWAIT == 0 && caller.is_blocking(transfer.fd);
                let rest = IoVector { start: buffer.start.element(done), length: buffer.length - done };
                return Ok((blocks || self.continues_at_once(progress)).then_some(rest));
            }
            done -= buffer.length;
        }
        Ok(None)
    }
}

/// Sets the length of the sender's address to zero, because TCP reports none.
fn clear_sender_address(caller: &Caller, layout: Buffers) -> io::Result<()> {
    match layout {
        Buffers::Addressed if caller.args[4] != 0 => caller.write(caller.pointer::<u32>(5), 0),
        Buffers::Message => caller.write(field!(caller.pointer(1), MessageHeader.name_length), 0),
        _ => Ok(()),
    }
}

/// Returns the buffers of a call.
pub(crate) fn buffers(caller: &Caller, layout: Buffers) -> io::Result<Vec<IoVector>> {
    let (vector, count) = match layout {
        Buffers::Single | Buffers::Addressed => {
            return Ok(vec![IoVector { start: caller.pointer(1), length: caller.args[2] }]);
        }
        Buffers::Messages | Buffers::File | Buffers::Spliced => return Ok(Vec::new()),
        Buffers::Vector => (caller.pointer(1), caller.args[2]),
        Buffers::Message => {
            let header: MessageHeader = caller.read(caller.pointer(1))?;
            (header.buffers, header.buffer_count)
        }
    };
    caller.read_array(vector, count.min(libc::UIO_MAXIOV as u64) as usize)
}
