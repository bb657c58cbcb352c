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
    schedule::Flow,
    tracee::{Caller, FileId, file_id},
    wait::Wait,
    x86_64::Sysno,
};

/// `/dev/random` and `/dev/urandom`.
const RANDOM_DEVICES: [u64; 2] = [libc::makedev(1, 8), libc::makedev(1, 9)];

/// The state of a transfer that can block.
#[derive(Clone, Copy)]
pub(crate) struct Progress {
    pub transfer: Transfer,
    file: FileId,
    is_socket: bool,
    /// The number of bytes that earlier attempts transferred.
    pub done: u64,
}

impl Supervisor {
    pub(crate) fn transfer(&mut self, caller: &Caller, transfer: Transfer) -> io::Result<Flow> {
        let Ok(metadata) = fs::metadata(caller.fd_path(transfer.fd)) else { return Ok(Flow::Quiet) };
        let (kind, file) = (metadata.file_type(), file_id(&metadata));
        if kind.is_char_device() && RANDOM_DEVICES.contains(&metadata.rdev()) && !transfer.writes {
            let mut count = 0;
            for [address, length] in segments(caller, transfer.buffers)? {
                count += self.write_random(caller, address, length)?;
            }
            return caller.answer(count).map(|()| Flow::Counted);
        }
        // Devices with major number 1, such as `/dev/zero`, never block.
        let is_memory = kind.is_char_device() && libc::major(metadata.rdev()) == 1;
        if (kind.is_file() || is_memory) && transfer.buffers != Buffers::Spliced {
            if transfer.writes && kind.is_file() {
                self.file_times.insert(file, self.clock.wall());
            }
            return Ok(Flow::Quiet);
        }
        let mut wait = Wait::new(caller, WaitKind::Transfer, self.socket_deadline(file, transfer.writes));
        wait.progress = Some(Progress { transfer, file, is_socket: kind.is_socket(), done: 0 });
        if transfer.buffers == Buffers::Addressed && self.network.tcp.contains_key(&file) {
            wait.attempt = wait.attempt.with_arg(4, 0).with_arg(5, 0);
        }
        self.continue_wait(wait, false).map(|_| Flow::Counted)
    }

    /// Returns the result of the whole call, or `None` after preparing an attempt for the remaining bytes.
    pub(crate) fn after_transfer(&mut self, wait: &mut Wait, result: i64) -> io::Result<Option<i64>> {
        let progress = wait.progress.expect("a transfer has progress");
        let Progress { transfer, file, is_socket, done } = progress;
        let caller = &wait.caller;
        if result == failure(libc::EAGAIN) {
            self.note_empty_poll(wait);
        }
        if result >= 0 && !transfer.writes && self.network.tcp.contains_key(&file) {
            // TCP reports no sender address.
            match transfer.buffers {
                Buffers::Addressed if caller.args[4] != 0 => caller.write(caller.args[5], &[0; 4])?,
                Buffers::Message => caller.write(caller.args[1] + 8, &[0; 4])?,
                _ => {}
            }
        }
        if result <= 0 {
            return Ok(Some(if done > 0 { done as i64 } else { result }));
        }
        match (transfer.writes, is_socket) {
            (true, true) => {
                self.step_ends |= self.bridge.note_write(file);
                self.after_send(caller, transfer, file)?;
            }
            (true, false) => self.collect_output(self.threads[self.current].command),
            (false, false) => {
                if let Some(count) = self.take_expirations(file) {
                    caller.write_words(segments(caller, transfer.buffers)?[0][0], [count])?;
                }
            }
            (false, true) => {}
        }
        let done = done + result as u64;
        let Some([address, length]) = self.unfinished(caller, Progress { done, ..progress })? else {
            return Ok(Some(done as i64));
        };
        let call = match (transfer.writes, is_socket) {
            (true, true) => Sysno::sendto,
            (true, false) => Sysno::write,
            (false, _) => Sysno::recvfrom,
        };
        wait.attempt = wait.attempt.with_call(call, &[transfer.fd, address, length, transfer.flags as u64]);
        wait.progress = Some(Progress { done, ..progress });
        Ok(None)
    }

    /// Returns the next buffer of a call that must block until it has transferred everything.
    fn unfinished(&self, caller: &Caller, progress: Progress) -> io::Result<Option<[u64; 2]>> {
        let Progress { transfer, file, mut done, .. } = progress;
        let reads_all = transfer.flags & (libc::MSG_WAITALL | libc::MSG_PEEK) == libc::MSG_WAITALL;
        if (transfer.writes || reads_all) && transfer.flags & libc::MSG_DONTWAIT == 0 && !self.outside.is_datagram(file)
        {
            for [address, length] in segments(caller, transfer.buffers)? {
                if done < length {
                    let blocks = caller.fd_flags(transfer.fd) & libc::O_NONBLOCK == 0;
                    return Ok(blocks.then_some([address + done, length - done]));
                }
                done -= length;
            }
        }
        Ok(None)
    }
}

/// Returns the address and length of each buffer of a call.
fn segments(caller: &Caller, buffers: Buffers) -> io::Result<Vec<[u64; 2]>> {
    let [_, address, length, ..] = caller.args;
    let [vector, count] = match buffers {
        Buffers::Single | Buffers::Addressed => return Ok(vec![[address, length]]),
        Buffers::Messages | Buffers::Spliced => return Ok(Vec::new()),
        Buffers::Vector => [address, length],
        Buffers::Message => caller.read_words(address.wrapping_add(16))?,
    };
    (0..count.min(libc::UIO_MAXIOV as u64)).map(|index| caller.read_words(vector + 16 * index)).collect()
}
