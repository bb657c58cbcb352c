//! The tree of processes, and the state that the threads of a process share.
//!
//! A copy is built in three passes. The first creates empty processes with the right ids, parents and executables. The
//! second gives them memory and descriptors. The third creates their threads.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use super::{
    KernelState, LiveProcess, Obstacle, Saver, descriptions::Opened, memory::Memory, table::Table, thread::Thread,
};
use crate::container::machine::descriptors_max;
use crate::guest::{
    Batch, Caller, Pid, Sysno, Tracee, file_id,
    launch::{Init, find_auxiliary_entry},
    tracee::proc_field,
    vdso::{detach_from_program, is_mapped_in},
};

const INIT_ID: Pid = 1;
const SIGNALS: usize = 64;
const LIMITS: usize = 16;
const THREAD_FLAGS: i32 = libc::CLONE_VM
    | libc::CLONE_FS
    | libc::CLONE_FILES
    | libc::CLONE_SYSVSEM
    | libc::CLONE_SIGHAND
    | libc::CLONE_THREAD;

/// The kernel's `struct sigaction`.
type SignalAction = [u64; 4];
/// A soft and a hard limit.
type Limit = [u64; 2];

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Process {
    // These are the ids that programs see.
    parent: Pid,
    session: Pid,
    group: Pid,
    container: Option<String>,
    executable: PathBuf,
    folder: PathBuf,
    umask: u64,
    is_subreaper: u32,
    /// From signal 1 on.
    signal_actions: Vec<SignalAction>,
    limits: Vec<Limit>,
    pub memory: Memory,
    pub table: Table,
    /// The main thread comes first.
    threads: Vec<Thread>,
}

impl Process {
    pub fn save(saver: &mut Saver, live: &LiveProcess) -> Result<Self, Obstacle> {
        let main = live.threads[0];
        check_environment(saver.init, main)?;
        let threads = live.threads.iter().map(|tracee| Thread::save(tracee)).collect::<Result<_, _>>()?;

        let mut batch = Batch::default();
        let signal_actions = batch.reserve::<SignalAction>(SIGNALS);
        let limits = batch.reserve::<Limit>(LIMITS);
        let is_subreaper = batch.reserve::<u32>(1);
        for index in 0..SIGNALS as u64 {
            batch.require(Sysno::rt_sigaction, &[index + 1, 0, signal_actions.element(index).address(), 8]);
        }
        for resource in 0..LIMITS as u64 {
            batch.require(Sysno::prlimit64, &[0, resource, 0, limits.element(resource).address()]);
        }
        batch.require(Sysno::prctl, &[libc::PR_GET_CHILD_SUBREAPER as u64, is_subreaper.address()]);
        let [parent, session, group, program_break] =
            [Sysno::getppid, Sysno::getsid, Sysno::getpgid, Sysno::brk].map(|call| batch.require(call, &[]));
        let results = batch.run(main)?;

        Ok(Self {
            parent: results.of(parent)? as Pid,
            session: results.of(session)? as Pid,
            group: results.of(group)? as Pid,
            container: main.view.as_ref().map(|view| view.container.name.clone()),
            executable: locate(saver, main, "exe")?,
            folder: locate(saver, main, "cwd")?,
            umask: proc_field(&main.proc_file("status"), "Umask:", 8),
            is_subreaper: results.read(is_subreaper),
            signal_actions: (0..SIGNALS as u64).map(|index| results.read(signal_actions.element(index))).collect(),
            limits: (0..LIMITS as u64).map(|index| results.read(limits.element(index))).collect(),
            // The table comes first, because a descriptor gives more of a file without a name than a mapping does.
            table: Table::save(saver, main)?,
            memory: Memory::save(saver, main, results.of(program_break)?, live.scratch)?,
            threads,
        })
    }

    fn id(&self) -> Pid {
        self.threads[0].inner_id
    }

    /// Creates the process, empty. `earlier` has the processes so far, by their ids.
    fn create(&self, init: &Init, earlier: &BTreeMap<Pid, Shell>) -> io::Result<Caller> {
        // A process joins a session only by inheriting it. So an orphan becomes a sibling of its session's leader.
        let is_orphan = self.parent == INIT_ID && self.session != self.id();
        let source = earlier.get(if is_orphan { &self.session } else { &self.parent });
        let flags = if is_orphan { libc::CLONE_PARENT } else { 0 } | libc::SIGCHLD;
        let child = with_id(init, self.id(), || match source {
            Some(source) => source.caller.inject_clone(flags),
            None => init.fork(self.container.as_deref()),
        })?;
        let mut batch = Batch::default();
        if self.session == self.id() {
            batch.require(Sysno::setsid, &[]);
        } else {
            batch.require(Sysno::setpgid, &[0, self.group as u64]);
        }
        let [parent, session] = [Sysno::getppid, Sysno::getsid].map(|call| batch.require(call, &[]));
        // The stack's limit decides where `execve` puts the kernel's vDSO.
        set_limit(&mut batch, libc::RLIMIT_STACK as usize, self.limits[libc::RLIMIT_STACK as usize]);
        let executable = batch.put_text(&self.executable);
        let arguments = batch.put([executable, 0]).address();
        let results = batch.run(&child)?;
        if results.of(parent)? as Pid != self.parent || results.of(session)? as Pid != self.session {
            return Err(io::Error::other("a process's parent is in another session"));
        }
        if source.is_some_and(|source| source.process.executable == self.executable) {
            return Ok(child);
        }
        child.inject_exec([executable, arguments, 0])?;
        let kernel_vdso = find_auxiliary_entry(&child, libc::AT_SYSINFO_EHDR)?.ok_or(io::ErrorKind::NotFound)?;
        if !init.vdso.map_after_exec(&child, child.read(kernel_vdso)?.value)? {
            return Err(io::Error::other("a process cannot map the supervisor's memory"));
        }
        detach_from_program(child.tracee)
    }

    /// Gives the process everything but its threads, and the state that depends on other processes.
    fn fill(&self, tracee: &Tracee, opened: &Opened) -> io::Result<()> {
        let mut batch = Batch::default();
        let folder = batch.put_text(&self.folder);
        batch.require(Sysno::chdir, &[folder]);
        batch.require(Sysno::umask, &[self.umask]);
        batch.require(Sysno::prctl, &[libc::PR_SET_CHILD_SUBREAPER as u64, self.is_subreaper.into()]);
        for (signal, action) in (1..).zip(&self.signal_actions) {
            if !matches!(signal, libc::SIGKILL | libc::SIGSTOP) {
                let action = batch.put(*action);
                batch.require(Sysno::rt_sigaction, &[signal as u64, action.address(), 0, 8]);
            }
        }
        // The process may have descriptors above its soft limit.
        let most = descriptors_max(self.container.is_some());
        set_limit(&mut batch, libc::RLIMIT_NOFILE as usize, [most; 2]);
        batch.run(tracee)?;
        self.memory.restore(tracee)?;
        self.table.restore(tracee, opened)
    }

    /// Adds the threads to `threads`, by their original ids.
    fn finish(&self, init: &Init, main: &Caller, threads: &mut BTreeMap<Pid, Tracee>) -> io::Result<()> {
        let mut callers = vec![main.clone()];
        for thread in &self.threads[1..] {
            callers.push(with_id(init, thread.inner_id, || main.inject_clone(THREAD_FLAGS))?);
        }
        let mut batch = Batch::default();
        self.table.restore_epolls(&mut batch);
        self.table.restore_signal_receivers(&mut batch);
        self.limits.iter().enumerate().for_each(|(resource, limit)| set_limit(&mut batch, resource, *limit));
        batch.run(main)?;
        for (thread, caller) in self.threads.iter().zip(callers) {
            thread.restore(&caller)?;
            threads.insert(thread.original, caller.tracee);
        }
        Ok(())
    }
}

/// A process under construction.
struct Shell<'a> {
    process: &'a Process,
    caller: Caller,
}

/// Rebuilds all processes. Returns their threads by their original ids.
pub(super) fn restore_all(init: &Init, state: &KernelState, opened: &Opened) -> io::Result<BTreeMap<Pid, Tracee>> {
    let mut shells = BTreeMap::new();
    for process in &state.processes {
        shells.insert(process.id(), Shell { process, caller: process.create(init, &shells)? });
    }
    let mut bound = Vec::new();
    for Shell { process, caller } in shells.values() {
        process.fill(caller, opened)?;
        let mut batch = Batch::default();
        process.table.restore_bindings(&mut batch, &state.descriptions, &mut bound);
        batch.run(caller)?;
    }
    let mut threads = BTreeMap::new();
    for Shell { process, caller } in shells.values() {
        process.finish(init, caller, &mut threads)?;
    }
    Ok(threads)
}

/// Calls `create`, which makes one process or thread, so that it gets `id`.
fn with_id(init: &Init, id: Pid, create: impl FnOnce() -> io::Result<Caller>) -> io::Result<Caller> {
    init.replace_next_id(id)?;
    let created = create()?;
    if created.inner_id() == id { Ok(created) } else { Err(io::Error::other(format!("the id {id} is in use"))) }
}

fn set_limit(batch: &mut Batch, resource: usize, limit: Limit) {
    let limit = batch.put(limit);
    batch.require(Sysno::prlimit64, &[0, resource as u64, limit.address()]);
}

/// Checks that the process has the supervisor's memory, and the namespaces and root that it was given.
fn check_environment(init: &Init, main: &Tracee) -> Result<(), Obstacle> {
    let identify = |pid: Pid, name: &str| fs::metadata(format!("/proc/{pid}/{name}")).ok().as_ref().map(file_id);
    let is_inherited = |name: &&str| identify(main.pid, name) == identify(init.caller().pid, name);
    let root = main.view.as_ref().map_or(Path::new("/"), |view| &view.mounted_root);
    let has_given_root = identify(main.pid, "root") == init.reach(root).metadata().ok().as_ref().map(file_id);
    let namespaces = ["ns/mnt", "ns/net", "ns/user", "ns/ipc", "ns/uts", "ns/pid_for_children"];
    if !has_given_root || !namespaces.iter().all(is_inherited) {
        return Err(Obstacle::Resource("its own namespace or root folder"));
    }
    if !is_mapped_in(main) {
        return Err(Obstacle::Resource("a program that cannot map the supervisor's memory"));
    }
    Ok(())
}

/// Returns the path at which a copy finds the target of a link in `/proc/PID`.
fn locate(saver: &mut Saver, main: &Tracee, link: &str) -> Result<PathBuf, Obstacle> {
    let link = format!("/proc/{}/{link}", main.pid);
    let target = Path::new(&link).read_link()?;
    let path = saver.locate(file_id(&fs::metadata(&link)?), &target)?;
    path.map(|path| main.inner_path(path)).ok_or_else(|| Obstacle::OpenFile(target.display().to_string()))
}
