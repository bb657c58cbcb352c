//! Informs the parts of the supervisor of new threads, new programs and deaths.
//!
//! The kernel ends threads asynchronously. The supervisor waits for every dying thread before another one runs, so the
//! effects of a death (closed descriptors, released locks, `SIGCHLD`) appear at the same point in every run.

use std::{io, os::unix::process::ExitStatusExt, process::ExitStatus, rc::Rc};

use super::Supervisor;
use crate::{
    Error, Event, ProcessId,
    container::View,
    cpuid::CpuidTrap,
    guest::{
        Caller, GuestPtr, Tracee,
        abi::AuxiliaryEntry,
        launch::find_auxiliary_entry,
        sys::{self, Request},
        vdso,
    },
    scheduler::Thread,
};

/// The number of random bytes that `AT_RANDOM` points to.
const AT_RANDOM_BYTES: u64 = 16;

impl Supervisor {
    /// Adds the thread or process that the current thread, `parent`, has just created.
    pub(super) fn add_child(&mut self, parent: &Tracee, vfork: bool) -> io::Result<()> {
        let child = parent.child()?;
        let identity = self.programs.process(parent.pid).identity.clone();
        self.programs.add_process(child.pid, self.scheduler.current().command(), identity);
        self.files.after_clone(parent, &child);
        self.scheduler.add_child(child, vfork, &mut self.log);
        Ok(())
    }

    /// Makes the current thread the only one of its process, and prepares the new program.
    pub(super) fn after_exec(&mut self) -> io::Result<()> {
        self.scheduler.after_exec(&mut self.log);
        let tracee = self.scheduler.current().tracee().clone();
        tracee.after_exec();
        self.programs.process(tracee.pid).after_exec();
        // A broker node does not use the processor's random numbers, so it need not pay for the trap.
        if !self.programs.is_dedicated {
            self.programs.process(tracee.pid).cpuid_trap = CpuidTrap::Pending;
        }
        self.files.after_exec(&tracee);
        self.timers.after_exec(tracee.pid);
        self.patch_auxiliary_vector(&tracee)?;
        if let Some(identity) = &self.programs.process(tracee.pid).identity {
            identity.patch_auxiliary_vector(&tracee)?;
        }
        crate::options::add(&tracee)
    }

    /// Seeds `AT_RANDOM`, and replaces the vDSO. A program that cannot map the new one reads clocks by system calls.
    fn patch_auxiliary_vector(&mut self, tracee: &Tracee) -> io::Result<()> {
        let command = self.programs.command_mut(self.scheduler.current().command());
        if let Some(entry) = find_auxiliary_entry(tracee, libc::AT_RANDOM)? {
            command.write_random(tracee, GuestPtr::new(tracee.read(entry)?.value), AT_RANDOM_BYTES)?;
        }
        let Some(entry) = find_auxiliary_entry(tracee, libc::AT_SYSINFO_EHDR)? else { return Ok(()) };
        let kernels = tracee.read(entry)?;
        let replacement = match self.init.vdso.map_after_exec(tracee, kernels.value)? {
            true => AuxiliaryEntry { value: vdso::IMAGE, ..kernels },
            false => AuxiliaryEntry { key: libc::AT_IGNORE as _, ..kernels },
        };
        tracee.write(entry, replacement)
    }

    /// Handles `exit`. The kernel does not report the exit of a main thread while other threads exist.
    pub(super) fn exit_thread(&mut self, caller: &Caller) -> io::Result<()> {
        self.programs.sample_cpu_time(caller.pid);
        if self.scheduler.leads_other_threads(caller) {
            sys::ptrace(Request::Continue, caller.tid, 0)?;
            let is_alive = |status: String| !status.is_empty() && !status.contains("State:\tZ");
            while is_alive(caller.proc_file("status")) {
                std::thread::yield_now();
            }
            self.scheduler.note_zombie();
        }
        Ok(())
    }

    /// Sends `SIGTERM` or the image's stop signal to the main process, as `docker stop` and Kubernetes do.
    pub(super) fn terminate_command(&mut self, command: ProcessId) {
        let main = self.programs.command(command).main_process();
        let thread = self.scheduler.threads().find(|thread| thread.command() == command);
        let signal = thread.and_then(|it| it.tracee().view.as_ref()?.container.stop_signal).unwrap_or(libc::SIGTERM);
        self.signal_processes(signal, |thread| thread.command() == command && thread.tracee().pid == main);
    }

    pub(super) fn kill_command(&mut self, command: ProcessId) {
        self.signal_processes(libc::SIGKILL, |thread| thread.command() == command);
    }

    pub(super) fn kill_all(&mut self) {
        self.signal_processes(libc::SIGKILL, |_| true);
        self.reap_dead();
    }

    fn signal_processes(&mut self, signal: i32, select: impl Fn(&Thread) -> bool) {
        self.scheduler.note_signal(&select);
        for tracee in self.scheduler.threads().filter(|thread| select(thread)).map(Thread::tracee) {
            if tracee.is_main_thread() {
                self.programs.sample_cpu_time(tracee.pid);
                tracee.signal_process(signal);
            }
        }
    }

    /// A container stops when its last process has ended.
    fn after_exit_from(&mut self, view: &Rc<View>) {
        if self.scheduler.threads().flat_map(|thread| &thread.tracee().view).any(|other| Rc::ptr_eq(other, view)) {
            return;
        }
        if let Some(Err(error)) = self.init.layer().map(|layer| layer.empty_tmpfs(view)) {
            let name = &view.container.name;
            self.failure.get_or_insert(Error::Unavailable(format!("the tmpfs of {name} cannot be emptied: {error}")));
        }
    }

    /// Waits for all dying threads and removes them. This ends the current turn.
    pub(super) fn reap_dead(&mut self) {
        // The copies would keep the files of dead processes open.
        self.descriptors().clear();
        let mut exits = Vec::new();
        while let Some(thread) = self.scheduler.remove_dying() {
            let tracee = thread.tracee();
            let status = ExitStatus::from_raw(tracee.reap());
            self.log.end_thread(thread.name(), status);
            if !tracee.is_main_thread() {
                continue;
            }
            self.programs.remove_process(tracee.pid);
            self.files.after_exit(tracee.pid);
            self.timers.after_exit(tracee.pid);
            tracee.view.iter().for_each(|view| self.after_exit_from(view));
            if self.programs.command(thread.command()).main_process() == tracee.pid {
                self.kill_command(thread.command());
                exits.push((thread.command(), status));
            }
        }
        self.update_sockets();
        for (command, status) in exits {
            self.programs.command_mut(command).close_output(&mut self.report);
            self.report.push(Event::Exited(command, status));
        }
    }
}
