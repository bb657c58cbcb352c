//! Commands, processes and threads: their creation, `exec`, output and death.
//!
//! The kernel ends threads asynchronously. The supervisor waits for every dying thread before another one runs, so the
//! effects of a death (closed descriptors, released locks, `SIGCHLD`) appear at the same point in every run.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::process::ExitStatusExt,
    path::PathBuf,
    process::ExitStatus,
    time::Duration,
};

use rand_pcg::Pcg64Mcg;

use crate::{
    Event, ProcessId, Supervisor,
    clock::Nanos,
    importer::Importer,
    schedule::Budget,
    sys::{self, Pid, Request},
    tracee::{Caller, PAGE, Tracee, field},
    wait::Wait,
    x86_64::{Registers, Sysno},
};

/// A step returns once it has collected this many bytes of output.
const OUTPUT_BYTES_MAX: usize = 256 * 1024;

/// A spawned program with its descendants.
pub(crate) struct Command {
    pub name: String,
    /// The folder in which it was started, without symbolic links.
    pub folder: PathBuf,
    main: Pid,
    output: Option<File>,
    pub random: Pcg64Mcg,
    pub budget: Budget,
    pub paused: bool,
    /// Whether another command can make one of its descriptors ready.
    pub shares_descriptors: bool,
    /// Whether it uses inotify.
    pub watches_files: bool,
    /// Whether a write or a close can make the kernel send it a signal, such as `SIGIO` or a terminal's `SIGHUP`.
    pub gets_kernel_signals: bool,
}

impl Command {
    pub fn new(name: &str, folder: PathBuf, main: Pid, output: File, random: Pcg64Mcg) -> Self {
        Self {
            name: name.into(),
            folder,
            main,
            output: Some(output),
            random,
            budget: Budget::default(),
            paused: false,
            shares_descriptors: false,
            watches_files: false,
            gets_kernel_signals: false,
        }
    }
}

#[derive(Default)]
pub(crate) struct Process {
    /// A page for the arguments of injected calls.
    scratch: Option<u64>,
    pub importer: Importer,
    pub virtual_cpu_time: Nanos,
    /// Sampled when the process is about to end.
    pub real_cpu_time: Duration,
}

pub(crate) struct Thread {
    pub tracee: Tracee,
    /// The thread's id as programs see it.
    pub inner_id: Pid,
    pub command: usize,
    pub state: State,
    /// Whether a signal may be pending.
    pub signalled: bool,
    /// The signal to deliver when the thread resumes, or 0.
    pub deliver: i32,
    pub last_call: u64,
    /// The CPU time in slices that ended with a preemption, since the last call.
    pub busy: Duration,
}

pub(crate) enum State {
    Ready,
    Waiting(Box<Wait>),
    /// In `fsync` or preempted, until this time. Signals do not end the delay.
    Delayed(Nanos),
    /// In `vfork`, until this child executes a program or exits.
    Vforked(Pid),
    /// A main thread that has exited before the other threads.
    Zombie,
}

impl Supervisor {
    pub(crate) fn add_thread(&mut self, tracee: Tracee, command: usize) {
        self.processes.entry(tracee.pid).or_default();
        let inner_id = field(&tracee.proc_file("status"), "NSpid:", 10) as Pid;
        let state = State::Ready;
        let last_call = Sysno::clone as u64;
        self.threads.push(Thread {
            tracee,
            inner_id,
            command,
            state,
            signalled: false,
            deliver: 0,
            last_call,
            busy: Duration::ZERO,
        });
    }

    /// Copies the argument of an injected call into the current process, and returns its address.
    pub(crate) fn scratch(&mut self, caller: &Caller, bytes: &[u8]) -> io::Result<u64> {
        let address = self.process().scratch.map_or_else(|| caller.allocate(PAGE), Ok)?;
        self.process().scratch = Some(address);
        caller.write(address, bytes).map(|()| address)
    }

    /// Makes the current thread the only one of its process, and prepares the new program.
    pub(crate) fn after_exec(&mut self) -> io::Result<()> {
        let pid = self.thread().tracee.pid;
        for other in self.threads.extract_if(.., |thread| thread.tracee.pid == pid && thread.tracee.tid != pid) {
            other.tracee.tracer.statuses.borrow_mut().remove(&other.tracee.tid);
        }
        self.current = self.threads.iter().position(|thread| thread.tracee.tid == pid).expect("a main thread");
        self.thread().state = State::Ready;
        self.thread().last_call = Sysno::execve as u64;
        self.process().scratch = None;
        self.process().importer = Importer::of(&self.thread().tracee);
        self.timers.retain(|timer| !timer.ends_with(pid, true));
        self.end_vfork(pid);
        self.patch_auxiliary_vector()
    }

    /// Hides the vDSO, so that the program reads clocks by system calls, and seeds `AT_RANDOM`.
    fn patch_auxiliary_vector(&mut self) -> io::Result<()> {
        let tracee = self.thread().tracee.clone();
        let mut address = Registers::load(tracee.tid)?.stack();
        let [arguments] = tracee.read_words(address)?;
        address += 8 * (arguments + 2);
        while tracee.read_words(address)? != [0] {
            address += 8;
        }
        address += 8;
        loop {
            let [key, value] = tracee.read_words(address)?;
            match key as libc::c_ulong {
                libc::AT_NULL => return Ok(()),
                libc::AT_RANDOM => drop(self.write_random(&tracee, value, 16)?),
                libc::AT_SYSINFO_EHDR => tracee.write_words(address, [libc::AT_IGNORE as _])?,
                _ => {}
            }
            address += 16;
        }
    }

    fn end_vfork(&mut self, child: Pid) {
        for thread in &mut self.threads {
            if matches!(thread.state, State::Vforked(pid) if pid == child) {
                thread.state = State::Ready;
            }
        }
    }

    fn has_other_threads(&self, tracee: &Tracee) -> bool {
        self.threads.iter().any(|other| other.tracee.pid == tracee.pid && other.tracee.tid != tracee.tid)
    }

    /// Handles `exit`. The kernel does not report the exit of a main thread while other threads exist.
    pub(crate) fn exit_thread(&mut self, caller: &Caller) -> io::Result<()> {
        self.process().real_cpu_time = sys::cpu_time(caller.pid);
        if caller.tid == caller.pid && self.has_other_threads(caller) {
            sys::ptrace(Request::Continue, caller.tid, 0)?;
            let is_alive = |status: String| !status.is_empty() && !status.contains("State:\tZ");
            while is_alive(caller.proc_file("status")) {
                std::thread::yield_now();
            }
            self.thread().state = State::Zombie;
            self.retry_after_death();
        }
        Ok(())
    }

    /// Sends `SIGTERM` to the main process, as `docker stop` and Kubernetes do.
    pub(crate) fn terminate_command(&mut self, command: usize) {
        let main = self.commands[command].main;
        self.signal_processes(libc::SIGTERM, |thread| thread.command == command && thread.tracee.pid == main);
    }

    pub(crate) fn kill_command(&mut self, command: usize) {
        self.signal_processes(libc::SIGKILL, |thread| thread.command == command);
    }

    fn signal_processes(&mut self, signal: i32, select: impl Fn(&Thread) -> bool) {
        for thread in self.threads.iter_mut().filter(|thread| select(thread)) {
            thread.signalled = true;
            if let Some(process) = self.processes.get_mut(&thread.tracee.tid) {
                process.real_cpu_time = sys::cpu_time(thread.tracee.pid).max(process.real_cpu_time);
                // The id of a process that has been reaped may be in use again.
                if !thread.tracee.tracer.statuses.borrow().contains_key(&thread.tracee.pid) {
                    sys::kill(thread.tracee.pid, signal);
                }
            }
        }
    }

    pub(crate) fn kill_all(&mut self) {
        self.signal_processes(libc::SIGKILL, |_| true);
        self.reap_dead();
    }

    /// Waits for all dying threads and removes them. This invalidates `current`.
    pub(crate) fn reap_dead(&mut self) {
        let mut exits = Vec::new();
        while let Some(index) = self.threads.iter().rposition(|Thread { tracee, .. }| {
            tracee.is_dying() && !(tracee.tid == tracee.pid && self.has_other_threads(tracee))
        }) {
            let Thread { tracee, command, .. } = self.threads.remove(index);
            let status = tracee.reap();
            self.retry_after_death();
            let Some(process) = self.processes.remove(&tracee.tid) else { continue };
            self.exited_cpu_time += process.real_cpu_time;
            self.timers.retain(|timer| !timer.ends_with(tracee.pid, false));
            self.end_vfork(tracee.pid);
            self.threads.iter_mut().for_each(|thread| thread.signalled |= thread.command == command);
            if self.commands[command].main == tracee.pid {
                self.kill_command(command);
                exits.push((command, status));
            }
        }
        self.update_network();
        for (command, status) in exits {
            self.collect_output(command);
            self.commands[command].output = None;
            self.events.push(Event::Exited(ProcessId(command), ExitStatus::from_raw(status)));
        }
    }

    /// Empties a command's output pipe into the events.
    pub(crate) fn collect_output(&mut self, command: usize) {
        let Some(pipe) = &self.commands[command].output else { return };
        let mut bytes = Vec::new();
        // The read ends with `WouldBlock`.
        let _ = pipe.take(u64::MAX).read_to_end(&mut bytes);
        self.output_bytes += bytes.len();
        self.step_ends |= self.output_bytes >= OUTPUT_BYTES_MAX;
        match self.events.last_mut() {
            _ if bytes.is_empty() => {}
            Some(Event::Output(id, earlier)) if id.0 == command => earlier.extend(bytes),
            _ => self.events.push(Event::Output(ProcessId(command), bytes)),
        }
    }
}
