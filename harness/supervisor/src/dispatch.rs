//! Routes each system call to its handler, and handles those for randomness, CPUs and sending signals.

use std::{fs, io, os::unix::fs::FileTypeExt, time::Duration};

use rand::Rng;

use crate::{
    Event, ProcessId, Supervisor,
    call::{Call, failure},
    clock::MILLISECOND,
    lifecycle::State,
    schedule::Flow,
    sys::{self, Pid},
    tracee::{Caller, Tracee},
    x86_64::decode,
};

/// A longer request for random bytes gets a short result.
const RANDOM_BYTES_MAX: u64 = 32 << 20;

impl Supervisor {
    /// Handles the call at whose entry the current thread has stopped.
    pub(crate) fn dispatch(&mut self, caller: &Caller) -> io::Result<Flow> {
        self.thread().last_call = caller.registers.number();
        self.thread().busy = Duration::ZERO;
        self.handle(caller).or_else(|error| answer_bad_argument(caller, error).map(|()| Flow::Counted))
    }

    fn handle(&mut self, caller: &Caller) -> io::Result<Flow> {
        let args = caller.args;
        let call = decode(caller.registers.number(), &args);
        if matches!(call, Call::Plain | Call::Transfer(_) | Call::Wait(..) | Call::Socket(_)) {
            // The call may depend on this thread's own writes and closes.
            self.update_network();
        }
        match call {
            Call::Plain => return Ok(Flow::Quiet),
            Call::File(call) => return self.file_call(caller, call).map(|()| Flow::Quiet),
            Call::Transfer(transfer) => return self.transfer(caller, transfer),
            Call::Wait(kind, timeout) => return self.wait_call(caller, kind, timeout),
            Call::Futex => return self.futex(caller),
            Call::Yield => return caller.answer(0).map(|()| Flow::Yield),
            Call::Kill(target) => return self.send_signal(caller, target),
            Call::Unsupported => return Err(io::Error::other("the call is not supported")),
            Call::Skip(result) => caller.answer(result)?,
            Call::Clock(call) => caller.answer(self.clock_call(caller, call)?)?,
            Call::Timer(call) => caller.answer(self.timer_call(caller, call)?)?,
            Call::Socket(call) => self.socket_call(caller, call)?,
            Call::Random => caller.answer(self.write_random(caller, args[0], args[1])?)?,
            Call::SyncFile if !can_sync(caller) => {}
            Call::Sync | Call::SyncFile => {
                caller.answer(0)?;
                self.thread().state = State::Delayed(self.clock.now + MILLISECOND);
                let command = self.thread().command;
                self.events.push(Event::Synced(ProcessId(command)));
            }
            Call::GetAffinity if args[1] < 8 => return Err(invalid()),
            Call::GetAffinity => {
                caller.write_words(args[2], [1])?;
                caller.answer(8)?;
            }
            Call::GetCpu => {
                caller.write(args[0], &[0; 4])?;
                caller.write(args[1], &[0; 4])?;
                caller.answer(0)?;
            }
            Call::ExitThread => self.exit_thread(caller)?,
            Call::ExitProcess => self.process().real_cpu_time = sys::cpu_time(caller.pid),
            Call::Share => self.command().shares_descriptors = true,
            Call::Watch => {
                self.command().shares_descriptors = true;
                self.command().watches_files = true;
            }
            Call::SetOwner => self.command().gets_kernel_signals = true,
        }
        Ok(Flow::Counted)
    }

    /// Fills a program's buffer with seeded bytes, and returns their number.
    pub(crate) fn write_random(&mut self, tracee: &Tracee, address: u64, length: u64) -> io::Result<i64> {
        let mut bytes = vec![0; length.min(RANDOM_BYTES_MAX) as usize];
        self.command().random.fill_bytes(&mut bytes);
        tracee.write(address, &bytes).map(|()| bytes.len() as i64)
    }

    fn send_signal(&mut self, caller: &Caller, target: Pid) -> io::Result<Flow> {
        let receiver = self.threads.iter().find(|thread| thread.inner_id == target).map(|thread| thread.tracee.pid);
        for thread in &mut self.threads {
            thread.signalled |= target < 1 || Some(thread.tracee.pid) == receiver;
        }
        caller.execute().map(|_| Flow::Killed)
    }
}

/// Returns false if the kernel refuses to sync the call's descriptor.
fn can_sync(caller: &Caller) -> bool {
    let metadata = fs::metadata(caller.fd_path(caller.args[0]));
    metadata.is_ok_and(|it| it.is_file() || it.is_dir() || it.file_type().is_block_device())
}

/// Returns an error that makes the program's call fail with `EINVAL`.
pub(crate) fn invalid() -> io::Error {
    io::Error::from_raw_os_error(libc::EINVAL)
}

/// Passes an error to the program if its own arguments caused it.
pub(crate) fn answer_bad_argument(caller: &Caller, error: io::Error) -> io::Result<()> {
    match error.raw_os_error() {
        Some(errno @ (libc::EFAULT | libc::EINVAL)) => caller.answer(failure(errno)),
        _ => Err(error),
    }
}
