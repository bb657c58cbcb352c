//! Operations on one traced thread: resuming it, inspecting it through `/proc`, and making it execute system calls.
//!
//! An operation fails with `ESRCH` if the thread has died, and with `EFAULT` if the program passed a bad address.

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, Metadata},
    io, mem,
    ops::Deref,
    os::{
        fd::OwnedFd,
        unix::fs::{MetadataExt, OpenOptionsExt},
    },
    rc::{Rc, Weak},
    sync::{Arc, atomic::AtomicBool},
};

use rustix::process::{PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

use super::{
    GuestPtr,
    arch::{Registers, Sysno},
    borrowed::Borrowed,
    call::{Args, RESTART, failure},
    descriptors::Descriptors,
    effort,
    sys::{self, Pid, Request, WordRequest},
    vdso::Vdso,
    watchdog::{Interrupt, Watchdog},
};
use crate::container::View;

/// The device and inode of a file, pipe or socket. They differ between runs, so their order must never matter.
pub(crate) type FileId = (u64, u64);

pub(crate) fn file_id(metadata: &Metadata) -> FileId {
    (metadata.dev(), metadata.ino())
}

/// Wait statuses that arrived during a wait for another thread, and those of dead threads.
type Statuses = RefCell<BTreeMap<Pid, i32>>;

thread_local! {
    /// The supervisors of a thread share these, because a wait can return the status of any of their tracees.
    static STATUSES: RefCell<Weak<Statuses>> = RefCell::default();
}

/// The state that the tracees of one supervisor share.
pub(crate) struct Tracer {
    statuses: Rc<Statuses>,
    pub watchdog: Watchdog,
    pub descriptors: Descriptors,
    /// Set once the shared memory exists.
    pub(super) vdso: RefCell<Weak<Vdso>>,
}

impl Tracer {
    /// Once `stop` is set, the watchdog kills a program that does not reach its next call.
    pub fn new(stop: Arc<AtomicBool>) -> io::Result<Rc<Self>> {
        let statuses = STATUSES.with_borrow(Weak::upgrade).unwrap_or_default();
        STATUSES.set(Rc::downgrade(&statuses));
        Ok(Rc::new(Self {
            statuses,
            watchdog: Watchdog::start(stop)?,
            descriptors: Descriptors::default(),
            vdso: RefCell::default(),
        }))
    }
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
    /// The supervisor has stopped the thread outside a call. [`Tracee::last_stop`] is then a signal.
    Preempted(Preemption),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Preemption {
    /// The thread repeats the same states until another thread changes its memory.
    Spinning,
    /// The thread may be making progress.
    Busy,
}

#[derive(Clone)]
pub(crate) struct Tracee {
    pub tid: Pid,
    pub pid: Pid,
    pub tracer: Rc<Tracer>,
    /// Shared by all clones.
    thread: Rc<ThreadState>,
    /// Shared by the threads of a process.
    pub process: Rc<ProcessState>,
    /// `None` unless the process is in a container.
    pub view: Option<Rc<View>>,
}

struct ThreadState {
    last_stop: Cell<Stop>,
    /// The registers with which the thread has reached its last call.
    entry: Cell<Option<Registers>>,
    uses_sockets: Cell<bool>,
}

#[derive(Default)]
pub(crate) struct ProcessState {
    /// Opened when it is first needed.
    pidfd: OnceCell<OwnedFd>,
    pub borrowed: RefCell<Borrowed>,
    /// The addresses of the calls that have been considered for a [patch](Caller::patch_call_site).
    pub(super) call_sites: RefCell<BTreeSet<u64>>,
    /// Whether it is known to have one thread, and is not the first process of the run.
    is_alone: Cell<bool>,
}

/// The threads whose statuses a wait accepts. A wait for any makes the kernel look at all of them.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Awaited {
    /// The resumed thread, unless the kernel reports its death only after others are reaped.
    Own,
    /// The thread may end other threads, and wait until they are reaped.
    Any,
}

impl Tracee {
    pub fn new(pid: Pid, tid: Pid, tracer: &Rc<Tracer>) -> Self {
        let thread = Rc::new(ThreadState {
            last_stop: Cell::new(Stop::Idle),
            entry: Cell::new(None),
            uses_sockets: Cell::new(false),
        });
        Self { tid, pid, tracer: Rc::clone(tracer), thread, process: Rc::default(), view: None }
    }

    pub fn is_main_thread(&self) -> bool {
        self.tid == self.pid
    }

    pub fn last_stop(&self) -> Stop {
        self.thread.last_stop.get()
    }

    /// Returns whether the table of sockets is worth filling for this thread's local calls.
    pub fn uses_sockets(&self) -> bool {
        self.thread.uses_sockets.get()
    }

    pub fn note_socket_use(&self) {
        self.thread.uses_sockets.set(true);
    }

    /// Returns the thread's id as programs see it.
    pub fn inner_id(&self) -> Pid {
        proc_field(&self.proc_file("status"), "NSpid:", 10) as Pid
    }

    /// Returns whether the thread has stopped after the entry of a call and before its exit.
    pub fn is_in_call(&self) -> bool {
        matches!(self.thread.last_stop.get(), Stop::CallEntry | Stop::Spawned { .. } | Stop::Exec)
    }

    /// Runs the thread to its next stop. `signal` is delivered, unless it is 0.
    pub fn resume(&self, request: Request, signal: i32) -> io::Result<Stop> {
        self.resume_awaiting(request, signal, Awaited::Own)
    }

    /// Like [`Self::resume`]. A thread that executes `execve` or `exit_group` needs [`Awaited::Any`].
    pub fn resume_awaiting(&self, request: Request, signal: i32, awaited: Awaited) -> io::Result<Stop> {
        sys::ptrace(request, self.tid, signal)?;
        self.watched(|| {
            loop {
                match self.next_stop(awaited)? {
                    Stop::Idle => {}
                    Stop::CallEntry if self.prepare_unseen_call()? => {}
                    stop => return Ok(stop),
                }
                sys::ptrace(request, self.tid, 0)?;
            }
        })
    }

    /// Like [`Self::resume_awaiting`]. Returns `None` if the watchdog has interrupted the thread.
    pub(super) fn resume_until_interrupt(
        &self,
        mut signal: i32,
        awaited: Awaited,
        interrupt: Interrupt,
    ) -> io::Result<Option<Stop>> {
        let watchdog = &self.tracer.watchdog;
        self.watched(|| {
            loop {
                sys::ptrace(Request::Continue, self.tid, mem::take(&mut signal))?;
                watchdog.permit(interrupt);
                let stop = self.next_stop(awaited)?;
                if watchdog.take_interrupt() {
                    return self.run_to_interrupt(stop).map(|()| None);
                }

                match stop {
                    Stop::Idle => {}
                    Stop::CallEntry if self.prepare_unseen_call()? => {}
                    stop => return Ok(Some(stop)),
                }
            }
        })
    }

    /// Takes a pending interrupt. If the thread has reached another stop first, it reaches that one again later.
    fn run_to_interrupt(&self, mut stop: Stop) -> io::Result<()> {
        let mut own_mask = None;
        while stop != Stop::Signal(libc::SIGSTOP) {
            let mut signal = 0;
            match stop {
                Stop::CallEntry => Registers::load(self.tid)?.rewound().store(self.tid)?,
                // The kernel queues a signal again if the tracer passes it on while it is blocked.
                Stop::Signal(own) => {
                    own_mask.get_or_insert(self.block_signals(u64::MAX)?);
                    signal = own;
                }
                _ => {}
            }
            sys::ptrace(Request::Continue, self.tid, signal)?;
            stop = self.next_stop(Awaited::Own)?;
        }
        own_mask.map_or(Ok(()), |mask| self.block_signals(mask).map(drop))
    }

    /// At the entry of a call, handles those that the scheduler does not see. Returns false for any other.
    fn prepare_unseen_call(&self) -> io::Result<bool> {
        let registers = Registers::load(self.tid)?;
        match Sysno::new(registers.number() as usize) {
            Some(Sysno::close) => {
                self.tracer.descriptors.note_close(registers.args()[0] as u32);
                self.tracer.vdso.borrow().upgrade().inspect(|vdso| vdso.withdraw_sockets());
            }
            Some(Sysno::madvise | Sysno::mremap) => self.prepare_memory_call(registers)?,
            _ => {
                self.thread.entry.set(Some(registers));
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub fn wait(&self) -> io::Result<Stop> {
        self.watched(|| self.next_stop(Awaited::Any))
    }

    /// Forgets the threads and the memory of the previous program.
    pub fn after_exec(&self) {
        self.process.borrowed.take();
        self.process.call_sites.take();
        self.process.is_alone.set(true);
        self.tracer.descriptors.clear();
    }

    fn watched<T>(&self, wait: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        self.tracer.watchdog.watch(self.pid, self.tid);
        let stop = wait();
        self.tracer.watchdog.watch(0, 0);
        stop
    }

    fn event_message(&self) -> io::Result<u64> {
        sys::ptrace_word(WordRequest::EventMessage, self.tid, 0)
    }

    fn next_stop(&self, awaited: Awaited) -> io::Result<Stop> {
        effort::note_stop();
        let status = self.next_status(awaited)?;
        if !libc::WIFSTOPPED(status) {
            self.tracer.statuses.borrow_mut().insert(self.tid, status);
            return Err(io::Error::from_raw_os_error(libc::ESRCH));
        }
        self.thread.last_stop.set(match status >> 16 {
            0 if libc::WSTOPSIG(status) == libc::SIGTRAP | 0x80 => Stop::CallExit,
            0 => Stop::Signal(libc::WSTOPSIG(status)),
            libc::PTRACE_EVENT_SECCOMP => Stop::CallEntry,
            libc::PTRACE_EVENT_EXEC => Stop::Exec,
            libc::PTRACE_EVENT_VFORK => Stop::Spawned { vfork: true },
            libc::PTRACE_EVENT_FORK | libc::PTRACE_EVENT_CLONE => Stop::Spawned { vfork: false },
            _ => Stop::Idle,
        });
        Ok(self.thread.last_stop.get())
    }

    fn next_status(&self, awaited: Awaited) -> io::Result<i32> {
        let mut statuses = self.tracer.statuses.borrow_mut();
        if let Some(status) = statuses.remove(&self.tid) {
            return Ok(status);
        }

        // The kernel reports a main thread's death only after the others are reaped.
        let is_independent = !self.is_main_thread() || self.process.is_alone.get();
        let only = (awaited == Awaited::Own && is_independent).then_some(self.tid);
        loop {
            let (tid, status) = sys::wait(only)?;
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
            match self.next_status(Awaited::Any) {
                Ok(status) if libc::WIFSTOPPED(status) => {}
                status => return status.unwrap_or(libc::SIGKILL),
            }
        }
    }

    /// Discards the status of a thread that has died in another thread's `execve`.
    pub fn forget(&self) {
        self.tracer.statuses.borrow_mut().remove(&self.tid);
    }

    /// Sends a signal to the thread's process, unless that has been reaped. Its id may then be in use again.
    pub fn signal_process(&self, signal: i32) {
        if !self.tracer.statuses.borrow().contains_key(&self.pid) {
            sys::kill(self.pid, signal);
        }
    }

    /// Kills a process that has one thread, and waits for its death.
    pub fn destroy(&self) {
        self.signal_process(libc::SIGKILL);
        self.reap();
    }

    /// Returns whether a stopped thread has been killed. This is true as soon as `SIGKILL` has been sent.
    pub fn is_dying(&self) -> bool {
        self.event_message().is_err()
    }

    /// At [`Stop::Spawned`], returns the new thread or process, stopped.
    pub fn child(&self) -> io::Result<Tracee> {
        let tid = self.event_message()? as Pid;
        let is_thread = fs::exists(format!("/proc/{}/task/{tid}", self.pid))?;
        let mut child = Tracee::new(if is_thread { self.pid } else { tid }, tid, &self.tracer);
        if is_thread {
            self.process.is_alone.set(false);
            child.process = Rc::clone(&self.process);
        } else {
            let borrowed = self.process.borrowed.clone();
            child.process = Rc::new(ProcessState { borrowed, is_alone: Cell::new(true), ..ProcessState::default() });
        }
        child.view.clone_from(&self.view);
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

    /// Reads a file of the thread in `/proc`.
    pub fn proc_file(&self, name: &str) -> String {
        proc_file(self.tid, name)
    }

    pub fn fd_path(&self, fd: u64) -> String {
        format!("/proc/{}/fd/{}", self.tid, fd as i32)
    }

    /// Returns the `O_` flags of a descriptor.
    pub fn fd_flags(&self, fd: u64) -> i32 {
        proc_field(&self.proc_file(&format!("fdinfo/{}", fd as i32)), "flags:", 8) as i32
    }

    /// Returns the open descriptors of the thread's process, in ascending order.
    pub fn descriptors(&self) -> io::Result<Vec<u64>> {
        let mut descriptors = Vec::new();
        for entry in fs::read_dir(format!("/proc/{}/fd", self.tid))? {
            descriptors.extend(entry?.file_name().to_string_lossy().parse::<u64>());
        }
        descriptors.sort_unstable();
        Ok(descriptors)
    }

    /// Duplicates one of the process's descriptors into this process. Some containers refuse that.
    pub fn duplicate(&self, fd: u64) -> io::Result<OwnedFd> {
        let process = match self.process.pidfd.get() {
            Some(process) => process,
            None => {
                let pid = rustix::process::Pid::from_raw(self.pid).expect("a process id is positive");
                let opened = pidfd_open(pid, PidfdFlags::empty())?;
                self.process.pidfd.get_or_init(|| opened)
            }
        };
        effort::note_own_call();
        Ok(pidfd_getfd(process, fd as i32, PidfdGetfdFlags::empty())?)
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
pub(crate) fn proc_field(text: &str, key: &str, radix: u32) -> u64 {
    let word = text.lines().find_map(|line| line.strip_prefix(key)?.split_whitespace().next_back());
    word.and_then(|word| u64::from_str_radix(word, radix).ok()).unwrap_or(0)
}

/// Returns the signals that are pending for a thread or its process, given its `/proc/TID/status`.
pub(crate) fn pending_signals(status: &str) -> u64 {
    proc_field(status, "SigPnd:", 16) | proc_field(status, "ShdPnd:", 16)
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

    /// Like [`Self::new`] for a thread that [`Tracee::resume`] has just left at an entry. This needs no system call.
    pub fn arrived(tracee: Tracee) -> Self {
        let registers = tracee.thread.entry.get().expect("the thread has reached a call");
        Self { tracee, registers, args: registers.args() }
    }

    /// Returns an argument as a pointer.
    pub fn pointer<T>(&self, index: usize) -> GuestPtr<T> {
        GuestPtr::new(self.args[index])
    }

    /// Ends the call with `result`. At the entry, this skips the call.
    pub fn answer(&self, result: i64) -> io::Result<()> {
        self.registers.without_call().with_result(result).store(self.tid)
    }

    /// Ends the call with `error` if the program's own arguments caused it. Returns any other error.
    pub fn answer_bad_argument(&self, error: io::Error) -> io::Result<()> {
        match error.raw_os_error() {
            Some(errno @ (libc::EFAULT | libc::EINVAL)) => self.answer(failure(errno)),
            _ => Err(error),
        }
    }

    /// Runs the thread from the entry to the exit of the call, and returns the result.
    pub fn execute(&self) -> io::Result<i64> {
        self.run_to(Request::UntilCallExit, Stop::CallExit)?;
        Ok(Registers::load(self.tid)?.result())
    }

    /// Executes the call in `registers` with an interrupt pending. Where the call would sleep, it returns as if a
    /// signal had arrived.
    pub fn attempt(&self, registers: Registers) -> io::Result<i64> {
        if registers != self.registers {
            registers.store(self.tid)?;
        }
        sys::ptrace(Request::Interrupt, self.tid, 0)?;
        self.execute()
    }

    /// Leaves the thread as an attempt does that would have slept, so that the kernel delivers its signals.
    pub fn attempt_sleep(&self) -> io::Result<i64> {
        self.attempt(self.registers.with_call(Sysno::ppoll, &[])).map(|_| RESTART)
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
        if matches!(call, Sysno::close | Sysno::close_range | Sysno::dup3 | Sysno::fcntl) {
            self.tracer.descriptors.clear();
        }
        self.registers.with_call(call, args).store(self.tid)?;
        let result = self.execute()?;
        self.reenter().map(|()| result)
    }

    /// Injects a call, and turns its failure into an error.
    pub fn require(&self, call: Sysno, args: &[u64]) -> io::Result<u64> {
        let result = self.inject(call, args)?;
        u64::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result as i32))
    }

    /// Makes the thread create a process or thread. That is then at the entry of the same call as this thread.
    pub fn inject_clone(&self, flags: i32) -> io::Result<Self> {
        self.registers.with_call(Sysno::clone, &[flags as u64]).store(self.tid)?;
        if self.resume(Request::UntilCallExit, 0)? == Stop::CallExit {
            return Err(self.recover()?);
        }
        let child = Self { tracee: self.child()?, ..self.clone() };
        let finished = self.execute().and_then(|_| self.reenter()).and_then(|()| child.reenter());
        finished.inspect_err(|_| child.destroy())?;
        Ok(child)
    }

    /// Makes the thread execute a program. It then stops in that call.
    pub fn inject_exec(&self, args: [u64; 3]) -> io::Result<()> {
        self.registers.with_call(Sysno::execve, &args).store(self.tid)?;
        if self.resume(Request::UntilCallExit, 0)? == Stop::Exec { Ok(()) } else { Err(self.recover()?) }
    }

    /// At the exit of a failed call, returns its error and takes the thread back to the entry.
    fn recover(&self) -> io::Result<io::Error> {
        let result = Registers::load(self.tid)?.result();
        self.reenter().map(|()| io::Error::from_raw_os_error(-result as i32))
    }

    /// Maps zeroed memory into the thread's process.
    pub fn allocate(&self, length: u64) -> io::Result<GuestPtr<u8>> {
        let access = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        self.require(Sysno::mmap, &[0, length, access as u64, flags as u64, u64::MAX]).map(GuestPtr::new)
    }
}
