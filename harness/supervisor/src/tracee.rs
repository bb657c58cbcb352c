//! Operations on one traced thread: resuming it, accessing its memory, and making it execute system calls.
//!
//! An operation fails with `ESRCH` if the thread has died, and with `EFAULT` if the program passed a bad address.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs::{self, File, Metadata},
    io,
    ops::Deref,
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    rc::Rc,
};

use crate::{
    call::Args,
    sys::{self, Pid, Request, WordRequest},
    watchdog::Watchdog,
    x86_64::{Registers, Sysno},
};

pub(crate) const PAGE: u64 = 4096;

/// The device and inode of a file, pipe or socket. They differ between runs, so their order must never matter.
pub(crate) type FileId = (u64, u64);

pub(crate) fn file_id(metadata: &Metadata) -> FileId {
    (metadata.dev(), metadata.ino())
}

/// The state that the tracees of one supervisor share.
pub(crate) struct Tracer {
    /// Wait statuses that arrived during a wait for another thread, and those of dead threads.
    pub statuses: RefCell<BTreeMap<Pid, i32>>,
    pub watchdog: Watchdog,
}

/// Why a thread stopped.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Stop {
    CallEntry,
    CallExit,
    Signal(i32),
    Spawned {
        vfork: bool,
    },
    Exec,
    /// The first stop of a new thread, or a stop after `SIGCONT`.
    Idle,
}

#[derive(Clone)]
pub(crate) struct Tracee {
    pub tid: Pid,
    pub pid: Pid,
    pub tracer: Rc<Tracer>,
}

impl Tracee {
    /// Runs the thread to its next stop. `signal` is delivered, unless it is 0.
    pub fn resume(&self, request: Request, signal: i32) -> io::Result<Stop> {
        sys::ptrace(request, self.tid, signal)?;
        match self.wait()? {
            Stop::Idle => self.resume(request, 0),
            stop => Ok(stop),
        }
    }

    pub fn wait(&self) -> io::Result<Stop> {
        self.tracer.watchdog.watch(self.pid, self.tid);
        let status = self.next_status();
        self.tracer.watchdog.watch(0, 0);
        let status = status?;
        if !libc::WIFSTOPPED(status) {
            self.tracer.statuses.borrow_mut().insert(self.tid, status);
            return Err(io::Error::from_raw_os_error(libc::ESRCH));
        }
        Ok(match status >> 16 {
            0 if libc::WSTOPSIG(status) == libc::SIGTRAP | 0x80 => Stop::CallExit,
            0 => Stop::Signal(libc::WSTOPSIG(status)),
            libc::PTRACE_EVENT_SECCOMP => Stop::CallEntry,
            libc::PTRACE_EVENT_EXEC => Stop::Exec,
            libc::PTRACE_EVENT_VFORK => Stop::Spawned { vfork: true },
            libc::PTRACE_EVENT_FORK | libc::PTRACE_EVENT_CLONE => Stop::Spawned { vfork: false },
            _ => Stop::Idle,
        })
    }

    /// Waits for any thread, because the kernel reports a main thread's death only after the others are reaped.
    fn next_status(&self) -> io::Result<i32> {
        let mut statuses = self.tracer.statuses.borrow_mut();
        if let Some(status) = statuses.remove(&self.tid) {
            return Ok(status);
        }
        loop {
            let (tid, status) = sys::wait_any()?;
            // A thread that calls `execve` takes the id of the main thread.
            if tid == self.tid || (tid == self.pid && status >> 16 == libc::PTRACE_EVENT_EXEC) {
                return Ok(status);
            }
            statuses.insert(tid, status);
        }
    }

    /// Waits for the death of a thread that is dying, and returns its wait status.
    pub fn reap(&self) -> i32 {
        loop {
            match self.next_status() {
                Ok(status) if libc::WIFSTOPPED(status) => {}
                status => return status.unwrap_or(libc::SIGKILL),
            }
        }
    }

    /// Kills a process that has one thread, and waits for its death.
    pub fn destroy(&self) {
        if !self.tracer.statuses.borrow().contains_key(&self.tid) {
            sys::kill(self.pid, libc::SIGKILL);
        }
        self.reap();
    }

    /// Returns whether a stopped thread has been killed. This is true as soon as `SIGKILL` has been sent.
    pub fn is_dying(&self) -> bool {
        sys::ptrace_word(WordRequest::EventMessage, self.tid, 0).is_err()
    }

    /// At [`Stop::Spawned`], returns the new thread or process, stopped.
    pub fn child(&self) -> io::Result<Tracee> {
        let tid = sys::ptrace_word(WordRequest::EventMessage, self.tid, 0)? as Pid;
        let is_thread = fs::exists(format!("/proc/{}/task/{tid}", self.pid))?;
        let child = Tracee { tid, pid: if is_thread { self.pid } else { tid }, tracer: Rc::clone(&self.tracer) };
        child.wait().map(|_| child)
    }

    /// Sets the mask of blocked signals, and returns the previous one.
    pub fn block_signals(&self, mask: u64) -> io::Result<u64> {
        let previous = sys::ptrace_word(WordRequest::GetSignalMask, self.tid, 0)?;
        sys::ptrace_word(WordRequest::SetSignalMask, self.tid, mask).map(|_| previous)
    }

    /// Runs the thread to the given stop. Signals on the way are discarded, so the caller blocks them first.
    pub fn run_to(&self, request: Request, stop: Stop) -> io::Result<()> {
        while self.resume(request, 0)? != stop {}
        Ok(())
    }

    pub fn read(&self, address: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        sys::read_memory(self.tid, address, &mut bytes).map(|()| bytes)
    }

    pub fn read_words<const N: usize>(&self, address: u64) -> io::Result<[u64; N]> {
        let mut words = [[0; 8]; N];
        sys::read_memory(self.tid, address, words.as_flattened_mut()).map(|()| words.map(u64::from_ne_bytes))
    }

    pub fn read_int(&self, address: u64) -> io::Result<u32> {
        let mut bytes = [0; 4];
        sys::read_memory(self.tid, address, &mut bytes).map(|()| u32::from_ne_bytes(bytes))
    }

    /// Reads a C string, up to about the longest path.
    pub fn read_string(&self, address: u64) -> io::Result<Vec<u8>> {
        let mut bytes = self.read(address, (PAGE - address % PAGE) as usize)?;
        if !bytes.contains(&0) {
            bytes.extend(self.read(address + bytes.len() as u64, PAGE as usize)?);
        }
        Ok(bytes.into_iter().take_while(|byte| *byte != 0).collect())
    }

    /// Writes to the thread's memory. A null address is an omitted output argument, and is ignored.
    pub fn write(&self, address: u64, bytes: &[u8]) -> io::Result<()> {
        if address == 0 { Ok(()) } else { sys::write_memory(self.tid, address, bytes) }
    }

    pub fn write_words<const N: usize>(&self, address: u64, words: [u64; N]) -> io::Result<()> {
        self.write(address, words.map(u64::to_ne_bytes).as_flattened())
    }

    /// Reads a file of the thread in `/proc`.
    pub fn proc_file(&self, name: &str) -> String {
        proc_file(self.tid, name)
    }

    pub fn fd_path(&self, fd: u64) -> String {
        format!("/proc/{}/fd/{}", self.tid, fd as i32)
    }

    pub fn fd_id(&self, fd: u64) -> Option<FileId> {
        fs::metadata(self.fd_path(fd)).ok().as_ref().map(file_id)
    }

    /// Returns the `O_` flags of a descriptor.
    pub fn fd_flags(&self, fd: u64) -> i32 {
        field(&self.proc_file(&format!("fdinfo/{}", fd as i32)), "flags:", 8) as i32
    }

    /// Opens a non-blocking end of one of the thread's pipes.
    pub fn open_pipe(&self, fd: u64, write: bool) -> io::Result<File> {
        File::options().read(!write).write(write).custom_flags(libc::O_NONBLOCK).open(self.fd_path(fd))
    }
}

/// Reads a file of a thread in `/proc`. The text is empty if the thread no longer exists.
pub(crate) fn proc_file(tid: Pid, name: &str) -> String {
    String::from_utf8_lossy(&fs::read(format!("/proc/{tid}/{name}")).unwrap_or_default()).into_owned()
}

/// Returns the last number on the line of a `/proc` file that starts with `key`, or 0.
pub(crate) fn field(text: &str, key: &str, radix: u32) -> u64 {
    let word = text.lines().find_map(|line| line.strip_prefix(key)?.split_whitespace().next_back());
    word.and_then(|word| u64::from_str_radix(word, radix).ok()).unwrap_or(0)
}

/// A thread that has stopped at the entry of a system call.
#[derive(Clone)]
pub(crate) struct Caller {
    pub tracee: Tracee,
    /// The registers at the entry.
    pub registers: Registers,
    pub args: Args,
}

impl Deref for Caller {
    type Target = Tracee;

    fn deref(&self) -> &Tracee {
        &self.tracee
    }
}

impl Caller {
    pub fn new(tracee: Tracee) -> io::Result<Self> {
        let registers = Registers::load(tracee.tid)?;
        Ok(Self { tracee, registers, args: registers.args() })
    }

    /// Ends the call with `result`. At the entry, this skips the call.
    pub fn answer(&self, result: i64) -> io::Result<()> {
        self.registers.without_call().with_result(result).store(self.tid)
    }

    /// Runs the thread from the entry to the exit of the call, and returns the result.
    pub fn execute(&self) -> io::Result<i64> {
        self.run_to(Request::UntilCallExit, Stop::CallExit)?;
        Ok(Registers::load(self.tid)?.result())
    }

    /// Executes the call in `registers` with an interrupt pending. Where the call would sleep, it returns as if a
    /// signal had arrived.
    pub fn attempt(&self, registers: Registers) -> io::Result<i64> {
        registers.store(self.tid)?;
        sys::ptrace(Request::Interrupt, self.tid, 0)?;
        self.execute()
    }

    /// Takes the thread from the exit of a call back to the entry of its own call.
    pub fn reenter(&self) -> io::Result<()> {
        let mask = self.block_signals(u64::MAX)?;
        self.registers.rewound().store(self.tid)?;
        self.run_to(Request::Continue, Stop::CallEntry)?;
        self.block_signals(mask).map(drop)
    }

    /// Makes the thread execute another call, and returns the result. The thread is then at the entry again.
    pub fn inject(&self, call: Sysno, args: &[u64]) -> io::Result<i64> {
        self.registers.with_call(call, args).store(self.tid)?;
        let result = self.execute()?;
        self.reenter().map(|()| result)
    }

    /// Injects a call, and turns its failure into an error.
    pub fn require(&self, call: Sysno, args: &[u64]) -> io::Result<u64> {
        let result = self.inject(call, args)?;
        u64::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result as i32))
    }

    /// Maps zeroed memory into the thread's process.
    pub fn allocate(&self, length: u64) -> io::Result<u64> {
        let access = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        self.require(Sysno::mmap, &[0, length, access as u64, flags as u64, u64::MAX])
    }
}
