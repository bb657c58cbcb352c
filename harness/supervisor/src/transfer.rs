//! Reads and writes.
//!
//! A descriptor is identified through `/proc` at each call, so `dup`, `fork` and descriptor passing need no tracking.
//! An attempt cuts a large blocking write short. The supervisor continues it until all bytes are written.

use std::{
    fs, io,
    os::unix::fs::{FileTypeExt, MetadataExt},
};

use crate::{
    Supervisor,
    call::{Buffers, Transfer, WaitKind, failure},
    nonblocking::can_block,
    schedule::Flow,
    terminal::Terminal,
    tracee::{Caller, FileId, file_id},
    wait::{Wait, attempt_sleep, would_sleep},
    x86_64::Sysno,
};

/// `/dev/random` and `/dev/urandom`.
const RANDOM_DEVICES: [u64; 2] = [libc::makedev(1, 8), libc::makedev(1, 9)];

/// The state of a transfer that can block.
#[derive(Clone, Copy)]
pub(crate) struct Progress {
    pub transfer: Transfer,
    file: FileId,
    kind: Kind,
    /// The number of bytes that earlier attempts transferred.
    pub done: u64,
}

/// The kind of file that a transfer reads or writes.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Socket,
    Pipe,
    Terminal,
    Regular,
    Other,
}

impl Progress {
    pub fn is_terminal(&self) -> bool {
        self.kind == Kind::Terminal
    }
}

impl Supervisor {
    pub(crate) fn transfer(&mut self, caller: &Caller, transfer: Transfer) -> io::Result<Flow> {
        let Ok(metadata) = fs::metadata(caller.fd_path(transfer.fd)) else { return Ok(Flow::Quiet) };
        let kind = metadata.file_type();
        let file = file_id(&metadata);
        if kind.is_char_device() && RANDOM_DEVICES.contains(&metadata.rdev()) && !transfer.writes {
            let mut count = 0;
            for [address, length] in segments(caller, transfer.buffers)? {
                count += self.write_random(caller, address, length)?;
            }
            return caller.answer(count).map(|()| Flow::Counted);
        }
        let source_can_block = || {
            let source = transfer.source.and_then(|fd| fs::metadata(caller.fd_path(fd)).ok());
            source.as_ref().is_some_and(can_block)
        };
        if !can_block(&metadata) && !source_can_block() {
            if transfer.writes && kind.is_file() {
                self.file_times.note_write(file, self.clock.wall());
            }
            return Ok(Flow::Quiet);
        }
        let terminal = Terminal::of(&metadata);
        let kind = match terminal {
            Some(_) => Kind::Terminal,
            None if kind.is_socket() => Kind::Socket,
            None if kind.is_fifo() => Kind::Pipe,
            None if kind.is_file() => Kind::Regular,
            None => Kind::Other,
        };
        let deadline = match (terminal, transfer.source.and_then(|fd| caller.fd_id(fd))) {
            (Some(Terminal::Slave), _) if !transfer.writes => self.terminal_deadline(caller, transfer.fd)?,
            (_, Some(source)) if kind != Kind::Socket => self.socket_deadline(source, false),
            _ => self.socket_deadline(file, transfer.writes),
        };
        let mut wait = Wait::new(caller, WaitKind::Transfer, deadline);
        wait.progress = Some(Progress { transfer, file, kind, done: 0 });
        if transfer.buffers == Buffers::Addressed && self.network.find(file).is_some() {
            wait.attempt = wait.attempt.with_arg(4, 0).with_arg(5, 0);
        }
        self.continue_wait(wait, false).map(|_| Flow::Counted)
    }

    /// Attempts a transfer. If it would sleep, the thread is left as [`Caller::attempt`] leaves it.
    pub(crate) fn attempt_transfer(&mut self, wait: &Wait, progress: Progress) -> io::Result<i64> {
        let Progress { transfer, file, kind, done } = progress;
        let caller = &wait.caller;
        // A call that has written some bytes returns their number, and leaves an error for the next call.
        if transfer.writes && done > 0 && self.network.has_error(file) {
            return Ok(0);
        }
        if transfer.writes
            && let Some(error) = self.network.take_write_error(file)
        {
            return Ok(error);
        }
        if !matches!(transfer.buffers, Buffers::File | Buffers::Spliced) {
            let result = caller.attempt(wait.attempt)?;
            if !would_sleep(result) || matches!(kind, Kind::Socket | Kind::Pipe) {
                return Ok(result);
            }
            caller.reenter()?;
        }
        match self.attempt_nonblocking(caller, transfer, wait.attempt)? {
            Some(result) => Ok(result),
            None => attempt_sleep(caller),
        }
    }

    /// Returns the result of the whole call, or `None` after preparing an attempt for the remaining bytes.
    pub(crate) fn after_transfer(&mut self, wait: &mut Wait, result: i64) -> io::Result<Option<i64>> {
        let mut progress = wait.progress.expect("a transfer has progress");
        let Progress { transfer, file, kind, done } = progress;
        let caller = &wait.caller;
        if result == failure(libc::EAGAIN) {
            self.note_empty_poll(wait);
        }
        if result >= 0 && !transfer.writes && self.network.find(file).is_some() {
            // TCP reports no sender address.
            match transfer.buffers {
                Buffers::Addressed if caller.args[4] != 0 => caller.write(caller.args[5], &[0; 4])?,
                Buffers::Message => caller.write(caller.args[1] + 8, &[0; 4])?,
                _ => {}
            }
        }
        if result <= 0 {
            return Ok(Some(match transfer.source.and_then(|fd| caller.fd_id(fd)) {
                _ if done > 0 => done as i64,
                Some(source) if result == 0 => self.network.read_result(source, result),
                _ if transfer.writes => self.network.write_result(file, result),
                _ => self.network.read_result(file, result),
            }));
        }
        self.apply_effects(caller, progress)?;
        progress.done += result as u64;
        wait.progress = Some(progress);
        if transfer.buffers == Buffers::File {
            let remaining = caller.args[3] - progress.done;
            let continues = remaining > 0 && kind != Kind::Pipe && is_blocking(caller, transfer.fd);
            wait.attempt = wait.attempt.with_arg(3, remaining);
            return Ok((!continues).then_some(progress.done as i64));
        }
        let Some([address, length]) = self.unfinished(caller, progress)? else {
            return Ok(Some(progress.done as i64));
        };
        let call = match (transfer.writes, kind) {
            (true, Kind::Socket) => Sysno::sendto,
            (true, _) => Sysno::write,
            (false, _) => Sysno::recvfrom,
        };
        wait.attempt = wait.attempt.with_call(call, &[transfer.fd, address, length, transfer.flags as u64]);
        Ok(None)
    }

    /// Does the supervisor's part after a call has transferred some bytes.
    fn apply_effects(&mut self, caller: &Caller, progress: Progress) -> io::Result<()> {
        let Progress { transfer, file, kind, .. } = progress;
        match (transfer.writes, kind) {
            (true, Kind::Socket) => {
                self.step_ends |= self.network.is_bridged(file);
                self.after_send(caller, transfer, file)?;
                if transfer.flags & libc::MSG_OOB != 0 {
                    self.network.relay_urgent_byte(file);
                }
            }
            (true, Kind::Pipe) => self.collect_output(self.threads[self.current].command),
            (true, Kind::Terminal) => self.flush_terminals(),
            (true, Kind::Regular) => self.file_times.note_write(file, self.clock.wall()),
            (false, Kind::Pipe) => {
                if let Some(count) = self.take_expirations(file) {
                    caller.write_words(segments(caller, transfer.buffers)?[0][0], [count])?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns whether the rest of a partial transfer is attempted before another thread runs. A TCP connection between
    /// programs holds more than the Unix socket, so even a non-blocking write continues until the connection is full.
    pub(crate) fn continues_at_once(&self, progress: Progress) -> bool {
        progress.transfer.writes
            && self.network.find(progress.file).is_some()
            && !self.network.is_bridged(progress.file)
    }

    /// Returns the next buffer of a call that must block until it has transferred everything.
    fn unfinished(&self, caller: &Caller, progress: Progress) -> io::Result<Option<[u64; 2]>> {
        let Progress { transfer, file, mut done, .. } = progress;
        let reads_all = transfer.flags & (libc::MSG_WAITALL | libc::MSG_PEEK) == libc::MSG_WAITALL;
        if (transfer.writes || reads_all) && !self.outside.is_datagram(file) {
            for [address, length] in segments(caller, transfer.buffers)? {
                if done < length {
                    let blocks = transfer.flags & libc::MSG_DONTWAIT == 0 && is_blocking(caller, transfer.fd);
                    return Ok((blocks || self.continues_at_once(progress)).then_some([address + done, length - done]));
                }
                done -= length;
            }
        }
        Ok(None)
    }
}

fn is_blocking(caller: &Caller, fd: u64) -> bool {
    caller.fd_flags(fd) & libc::O_NONBLOCK == 0
}

/// Returns the address and length of each buffer of a call.
fn segments(caller: &Caller, buffers: Buffers) -> io::Result<Vec<[u64; 2]>> {
    let [_, address, length, ..] = caller.args;
    let [vector, count] = match buffers {
        Buffers::Single | Buffers::Addressed => return Ok(vec![[address, length]]),
        Buffers::Messages | Buffers::File | Buffers::Spliced => return Ok(Vec::new()),
        Buffers::Vector => [address, length],
        Buffers::Message => caller.read_words(address.wrapping_add(16))?,
    };
    (0..count.min(libc::UIO_MAXIOV as u64)).map(|index| caller.read_words(vector + 16 * index)).collect()
}
