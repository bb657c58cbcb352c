//! Creates the namespaces and starts commands in them.
//!
//! The parent of all commands is an init process that runs no code of its own. It stays at the entry of a system call,
//! and the supervisor injects `mount`, `clone` and `execve` there. So the code between fork and exec is safe Rust.

use std::{
    collections::BTreeMap,
    env,
    ffi::{CString, OsStr, OsString},
    fs::{self, File},
    io::{self, Write},
    os::{fd::AsFd, unix::ffi::OsStrExt},
    path::{self, Path, PathBuf},
    rc::Rc,
    sync::OnceLock,
};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::{
    Batch, Caller, GuestPtr, PAGE_MIN, Pid, Tracee,
    abi::{AuxiliaryEntry, Capabilities, CapabilityHeader},
    arch::{Registers, Sysno, TRAP_COUNTER},
    exports::{EXPORTS, Exports, through_root_of},
    filter::filter,
    memory::{GuestType, field, to_bytes},
    sys::{self, Request},
    tracee::{Stop, Tracer, proc_field},
    vdso::Vdso,
};
use crate::{
    container::{Container, machine},
    kernel::KernelState,
    layer::Layer,
    programs::Program,
};

/// A file system that is private to one supervisor's mount namespace.
pub(crate) const PRIVATE: &str = "/dev/shm";
pub(crate) const DATA: &str = "/dev/shm/data";
/// The programs' `TMPDIR`. Runs with the same seed draw the same file names, so they cannot share one.
pub(crate) const TEMPORARY: &str = "/dev/shm/tmp";
pub(crate) const CURRENT_FOLDER: u64 = libc::AT_FDCWD as u64;
/// The last id that the pid namespace has given out. Writing it needs [`CAP_SYS_ADMIN`] in the user namespace.
const LAST_ID: &str = "/proc/sys/kernel/ns_last_pid";
const CAP_SYS_ADMIN: u32 = 21;
/// An overlay uses the capabilities of the process that has mounted it: `CAP_CHOWN`, `CAP_DAC_OVERRIDE`,
/// `CAP_DAC_READ_SEARCH`, `CAP_FOWNER`, `CAP_FSETID` and `CAP_MKNOD`. A container needs `CAP_SYS_CHROOT`.
const KEPT_CAPABILITIES: [u32; 8] = [0, 1, 2, 3, 4, 27, 18, CAP_SYS_ADMIN];

pub(crate) struct Init {
    process: InitProcess,
    pub exports: Exports,
    pub vdso: Rc<Vdso>,
    pub has_namespaces: bool,
    pub has_fixed_addresses: bool,
    pub traps_counter: bool,
    /// The results of [`Self::pin_folders`].
    pub pinned_paths: Vec<PathBuf>,
    /// Whether the process has the shared memory, and so can execute a batch.
    has_vdso: bool,
    /// `None` unless the caller has asked for a layer.
    layer: Option<Result<Rc<Layer>, NoLayer>>,
}

/// Why the programs share the machine's files.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoLayer {
    #[error("this machine refuses namespaces")]
    Namespaces,
    #[error("this machine refuses overlay mounts ({0})")]
    Overlays(String),
}

/// A traced process with the seccomp filter. Dropping it kills it, and all processes of its pid namespace.
pub(crate) struct InitProcess {
    caller: Caller,
    namespaces: i32,
}

/// A command that has just been executed.
pub(crate) struct Launched {
    /// Its only thread, stopped before the first instruction.
    pub tracee: Tracee,
    /// The pipe with its standard output and standard error.
    pub output: File,
}

impl Init {
    /// Starts the init process, with as much isolation as the system allows. In a private file system, the data folder
    /// is `data` if that is given, and otherwise a folder in memory.
    pub fn start(tracer: &Rc<Tracer>, data: Option<&Path>, has_containers: bool) -> io::Result<Self> {
        let namespaces = libc::CLONE_NEWPID | libc::CLONE_NEWNS | libc::CLONE_NEWIPC;
        let isolated = |namespaces| {
            let process = InitProcess::fork(tracer, namespaces, has_containers)?;
            if process.has_user_namespace() {
                process.map_user()?;
            }
            process.mount(data).map(|()| process)
        };
        let mut process = isolated(namespaces)
            .or_else(|_| isolated(namespaces | libc::CLONE_NEWUSER))
            .or_else(|_| InitProcess::fork(tracer, 0, has_containers))?;
        process.reset()?;
        let init = &process.caller;
        let has_fixed_addresses = init.inject(Sysno::personality, &[libc::ADDR_NO_RANDOMIZE as u64])? >= 0;
        let traps_counter = init.inject(Sysno::prctl, &TRAP_COUNTER)? >= 0;
        let has_namespaces = process.namespaces != 0;
        let exports = Exports::new(has_namespaces.then_some(init.pid))?;
        let vdso = Rc::new(Vdso::new(&exports)?);
        tracer.vdso.replace(Rc::downgrade(&vdso));
        let has_vdso = vdso.map(init)?;
        Ok(Self {
            process,
            exports,
            vdso,
            has_namespaces,
            has_fixed_addresses,
            traps_counter,
            pinned_paths: Vec::new(),
            has_vdso,
            layer: None,
        })
    }

    /// Mounts each folder at a path that depends only on its position. Without namespaces, it keeps its own path.
    ///
    /// A symbolic link would not do, because the loader and many programs resolve their own path.
    pub fn pin_folders(&mut self, folders: &[PathBuf]) -> io::Result<()> {
        if !self.has_namespaces {
            self.pinned_paths = folders.to_vec();
            return Ok(());
        }

        for (position, folder) in folders.iter().enumerate() {
            // A snapshot leaves out the files below `EXPORTS`.
            let target = Path::new(EXPORTS).join(format!("pinned-{position}"));
            fs::create_dir(self.reach(&target))?;
            let strings = put_strings(self.caller(), &[folder, &target])?;
            self.caller().require(Sysno::mount, &[strings[0], strings[1], 0, libc::MS_BIND | libc::MS_REC])?;
            self.pinned_paths.push(target);
        }
        Ok(())
    }

    /// Tries to give the programs a layer, before the first of them starts. It begins with the changes of `saved`.
    ///
    /// Only containers cannot run without a layer.
    pub fn add_layer(&mut self, containers: &[Container], saved: Option<&KernelState>) -> io::Result<()> {
        let mut layer = Err(NoLayer::Namespaces);
        if self.has_namespaces && self.has_vdso {
            let fill = |layer: &Layer| saved.map_or(Ok(()), |saved| saved.fill(layer));
            layer = Layer::create(self.caller(), self.process.has_user_namespace(), containers, fill)
                .map_err(|error| NoLayer::Overlays(error.to_string()));
        }

        match &mut layer {
            Ok(layer) => layer.mount_containers(containers, saved.is_none())?,
            Err(_) if containers.is_empty() => {}
            Err(reason) => {
                return Err(io::Error::other(format!("{reason}, which images need. `ferret doctor` gives the remedy")));
            }
        }
        self.layer = Some(layer.map(Rc::new));
        Ok(())
    }

    pub fn layer(&self) -> Option<&Rc<Layer>> {
        self.layer.as_ref()?.as_ref().ok()
    }

    pub fn why_no_layer(&self) -> Option<&NoLayer> {
        self.layer.as_ref()?.as_ref().err()
    }

    pub fn caller(&self) -> &Caller {
        &self.process.caller
    }

    /// Translates an absolute path of the programs into a path for the supervisor.
    pub fn reach(&self, path: impl AsRef<Path>) -> PathBuf {
        through_root_of(self.caller().pid, path.as_ref())
    }

    /// Translates a path that a link of `/proc` shows. See [`View`](crate::container::View).
    pub fn path_of_run(&self, mounted: &Path) -> PathBuf {
        match self.layer() {
            Some(layer) => layer.path_of_run(mounted.to_owned()),
            None => mounted.to_owned(),
        }
    }

    /// Makes `id` the id of the next process or thread, if it is free. Returns the id that would have been next.
    pub fn replace_next_id(&self, id: Pid) -> io::Result<Pid> {
        self.access_last_id(Some(id - 1)).map(|last| last + 1)
    }

    /// Returns the id of the next process or thread, if it is free.
    pub fn next_id(&self) -> io::Result<Pid> {
        self.access_last_id(None).map(|last| last + 1)
    }

    fn access_last_id(&self, new: Option<Pid>) -> io::Result<Pid> {
        if !self.has_namespaces || !self.has_vdso {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let mut batch = Batch::default();
        let path = batch.put_text(LAST_ID);
        let buffer = batch.reserve::<u8>(16);
        // No descriptor is open, so the file gets 0.
        batch.require(Sysno::openat, &[CURRENT_FOLDER, path, libc::O_RDWR as u64]);
        let length = batch.require(Sysno::pread64, &[0, buffer.address(), 16]);
        if let Some(text) = new.map(|id| id.to_string()) {
            let address = batch.put_text(&text);
            batch.require(Sysno::pwrite64, &[0, address, text.len() as u64]);
        }
        batch.require(Sysno::close, &[0]);
        let results = batch.run(self.caller())?;
        let text = String::from_utf8_lossy(results.read_bytes(buffer, results.of(length)? as usize));
        text.trim().parse().map_err(io::Error::other)
    }

    /// Creates a child that has no capability after its next `execve`.
    pub fn fork(&self, container: Option<&str>) -> io::Result<Caller> {
        let find = |name| self.layer().and_then(|layer| layer.view(name)).cloned().ok_or(io::ErrorKind::NotFound);
        let view = container.map(find).transpose()?;

        let mut child = self.caller().inject_clone(libc::SIGCHLD)?;
        if let Some(view) = &view {
            machine::enter(&child, view).inspect_err(|_| child.destroy())?;
        }
        if self.process.has_user_namespace() {
            set_inheritable_capabilities(&child, 0).inspect_err(|_| child.destroy())?;
        }
        child.tracee.view = view;
        Ok(child)
    }

    /// Starts a command. Its environment is `inherited`, then a private `TMPDIR`, and then its own variables.
    pub fn spawn(&self, program: &Program, inherited: Vec<(OsString, OsString)>) -> io::Result<Launched> {
        let Program { words, env, folder, container, .. } = program;
        let mut variables = BTreeMap::from_iter(inherited);
        if self.has_namespaces && container.is_none() {
            variables.insert("TMPDIR".into(), TEMPORARY.into());
        }
        variables.extend(env.iter().map(|(name, value)| (name.into(), value.into())));

        let child = self.fork(container.as_deref())?;
        let start = || {
            let output = prepare(&child, folder)?;
            exec_command(&child, words, &variables)?;
            child.block_signals(0).map(|_| output)
        };
        let output = start().inspect_err(|_| child.destroy())?;
        Ok(Launched { tracee: child.tracee, output })
    }
}

impl InitProcess {
    /// Forks and traces a process with the seccomp filter.
    pub fn fork(tracer: &Rc<Tracer>, namespaces: i32, has_containers: bool) -> io::Result<Self> {
        let options = libc::PTRACE_O_TRACESYSGOOD
            | libc::PTRACE_O_TRACESECCOMP
            | libc::PTRACE_O_TRACECLONE
            | libc::PTRACE_O_TRACEFORK
            | libc::PTRACE_O_TRACEVFORK
            | libc::PTRACE_O_TRACEEXEC
            | libc::PTRACE_O_EXITKILL;
        let (gate, mut opener) = io::pipe()?;
        let pid = sys::fork_filtered(namespaces, gate.as_fd(), &filter(has_containers))?;
        let tracee = Tracee::new(pid, pid, tracer);
        let mut attach = || {
            let refused = |error| io::Error::other(format!("this system does not allow ptrace: {error}"));
            sys::ptrace(Request::Seize, pid, options).map_err(refused)?;
            opener.write_all(&[0])?;
            if tracee.wait().map_err(|_| io::Error::other("this system does not allow seccomp"))? != Stop::CallEntry {
                tracee.run_to(Request::Continue, Stop::CallEntry)?;
            }
            tracee.block_signals(u64::MAX)?;
            let caller = Caller::new(tracee.clone())?;
            caller.read(caller.registers.stack()).map_err(refused).map(|_| caller)
        };
        let caller = attach().inspect_err(|_| tracee.destroy())?;
        Ok(Self { caller, namespaces })
    }

    fn has_user_namespace(&self) -> bool {
        self.namespaces & libc::CLONE_NEWUSER != 0
    }

    fn map_user(&self) -> io::Result<()> {
        let user = rustix::process::geteuid().as_raw();
        let group = rustix::process::getegid().as_raw();
        let write = |name: &str, text: &str| fs::write(format!("/proc/{}/{name}", self.caller.pid), text);
        write("setgroups", "deny")?;
        write("uid_map", &format!("{user} {user} 1"))?;
        write("gid_map", &format!("{group} {group} 1"))
    }

    fn mount(&self, data: Option<&Path>) -> io::Result<()> {
        let init = &self.caller;
        let mount = |source: &str, target: &str, flags: libc::c_ulong| {
            let strings = put_strings(init, &[source, target])?;
            init.require(Sysno::mount, &[strings[0], strings[1], strings[0], flags as _])
        };
        mount("none", "/", libc::MS_REC | libc::MS_SLAVE)?;
        mount("proc", "/proc", libc::MS_NOSUID | libc::MS_NODEV | libc::MS_NOEXEC)?;
        if let Some(data) = data {
            // The data folder may itself be below the next mount point.
            init.require(Sysno::chdir, &put_strings(init, &[data])?)?;
        }
        // A snapshot reads every file, and that must not change its access time.
        mount("tmpfs", PRIVATE, libc::MS_NOATIME)?;
        for folder in put_strings(init, &[DATA, TEMPORARY])? {
            init.require(Sysno::mkdirat, &[CURRENT_FOLDER, folder])?;
            init.require(Sysno::fchmodat, &[CURRENT_FOLDER, folder, 0o1777])?;
        }
        if data.is_some() {
            mount(".", DATA, libc::MS_BIND)?;
        }
        Ok(())
    }

    /// Discards what the process inherited from Ferret: memory, descriptors, the terminal and ignored signals.
    fn reset(&mut self) -> io::Result<()> {
        if self.has_user_namespace() {
            // An ambient capability survives `execve`. Without these, only snapshots and the layer are impossible.
            set_inheritable_capabilities(&self.caller, KEPT_CAPABILITIES.iter().map(|number| 1 << number).sum())?;
            for capability in KEPT_CAPABILITIES {
                let args = [libc::PR_CAP_AMBIENT as u64, libc::PR_CAP_AMBIENT_RAISE as u64, capability.into()];
                self.caller.inject(Sysno::prctl, &args)?;
            }
        }
        let program = put_strings(&self.caller, &["/proc/self/exe", "ferret-init"])?;
        self.caller.inject_exec([program[0], put_array(&self.caller, &program[1..])?, 0])?;
        self.caller.run_to(Request::Continue, Stop::CallEntry)?;
        self.caller = Caller::new(self.caller.tracee.clone())?;
        let init = &self.caller;
        for fd in init.descriptors()? {
            init.inject(Sysno::close, &[fd])?;
        }
        init.require(Sysno::setsid, &[])?;
        let limit = raise_descriptor_limit();
        let limit = put_array(init, &[limit.current, limit.maximum].map(|value| value.unwrap_or(u64::MAX)))?;
        init.inject(Sysno::prlimit64, &[0, libc::RLIMIT_NOFILE as u64, limit])?;
        let ignored = proc_field(&init.proc_file("status"), "SigIgn:", 16);
        for signal in (1..=64).filter(|signal| ignored >> (signal - 1) & 1 == 1) {
            set_disposition(init, signal, libc::SIG_DFL)?;
        }
        // Orphans become children of this process, and the kernel reaps them.
        set_disposition(init, libc::SIGCHLD, libc::SIG_IGN)?;
        init.require(Sysno::prctl, &[libc::PR_SET_CHILD_SUBREAPER as u64, 1]).map(drop)
    }
}

impl Drop for InitProcess {
    fn drop(&mut self) {
        self.caller.destroy();
    }
}

/// Finds an entry in the auxiliary vector of a program that has not run yet.
pub(crate) fn find_auxiliary_entry(
    tracee: &Tracee,
    key: libc::c_ulong,
) -> io::Result<Option<GuestPtr<AuxiliaryEntry>>> {
    // The stack has the number of arguments, the arguments and a null, the variables and a null, and the vector.
    let stack = Registers::load(tracee.tid)?.stack();
    let mut variable = stack.element(tracee.read(stack)? + 2);
    while tracee.read(variable)? != 0 {
        variable = variable.element(1);
    }
    let mut entry = variable.element(1).cast();
    loop {
        match tracee.read(field!(entry, AuxiliaryEntry.key))? as libc::c_ulong {
            found if found == key => return Ok(Some(entry)),
            libc::AT_NULL => return Ok(None),
            _ => entry = entry.element(1),
        }
    }
}

/// Returns the address after the auxiliary vector of a program that has not run yet.
pub(crate) fn auxiliary_vector_end(tracee: &Tracee) -> io::Result<u64> {
    let last = find_auxiliary_entry(tracee, libc::AT_NULL)?.expect("the search ends at this entry");
    Ok(last.element(1).address())
}

/// Sets the first 32 inheritable capabilities, and clears the rest. The ambient ones are a subset of these.
fn set_inheritable_capabilities(caller: &Caller, inheritable: u32) -> io::Result<()> {
    let header = put_array(caller, &[CapabilityHeader { version: 0x2008_0522, pid: 0 }])?;
    let sets = caller.allocate(PAGE_MIN)?.cast::<[Capabilities; 2]>();
    caller.require(Sysno::capget, &[header, sets.address()])?;
    let [low, high] = caller.read(sets)?;
    caller.write(sets, [Capabilities { inheritable, ..low }, Capabilities { inheritable: 0, ..high }])?;
    caller.inject(Sysno::capset, &[header, sets.address()]).map(drop)
}

/// The supervisor has a descriptor for each TCP socket of each program. Returns the original limit, for the programs.
fn raise_descriptor_limit() -> Rlimit {
    static ORIGINAL: OnceLock<Rlimit> = OnceLock::new();
    *ORIGINAL.get_or_init(|| {
        let original = getrlimit(Resource::Nofile);
        let _ = setrlimit(Resource::Nofile, Rlimit { current: original.maximum, ..original });
        original
    })
}

/// Gives a new process its session, folder and standard descriptors. Returns the pipe with its output.
fn prepare(child: &Caller, folder: &Path) -> io::Result<File> {
    let paths = put_strings(child, &[path::absolute(Path::new(".").join(folder))?, "/dev/null".into()])?;
    child.require(Sysno::setsid, &[])?;
    child.require(Sysno::chdir, &[paths[0]])?;
    set_disposition(child, libc::SIGCHLD, libc::SIG_DFL)?;
    // No descriptor is open, so the pipe gets 0 and 1.
    child.require(Sysno::pipe2, &[child.allocate(PAGE_MIN)?.address()])?;
    let output = child.open_pipe(0, false)?;
    child.require(Sysno::dup, &[1])?;
    child.require(Sysno::close, &[0])?;
    child.require(Sysno::openat, &[CURRENT_FOLDER, paths[1]])?;
    Ok(output)
}

fn set_disposition(caller: &Caller, signal: i32, handler: usize) -> io::Result<()> {
    let action = put_array(caller, &[handler as u64])?;
    caller.require(Sysno::rt_sigaction, &[signal as u64, action, 0, 8]).map(drop)
}

/// Executes a command, searching `PATH` as `execvp` does.
fn exec_command(child: &Caller, words: &[OsString], variables: &BTreeMap<OsString, OsString>) -> io::Result<()> {
    let program = words.first().ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "the command is empty"))?;
    let candidates: Vec<PathBuf> = if program.as_bytes().contains(&b'/') {
        vec![program.into()]
    } else {
        let path = variables.get(OsStr::new("PATH")).map_or(OsStr::new("/bin:/usr/bin"), OsString::as_os_str);
        env::split_paths(path).map(|folder| folder.join(program)).collect()
    };
    let pairs: Vec<_> = variables.iter().map(|(name, value)| [&**name, &**value].join(OsStr::new("="))).collect();
    let words = put_array(child, &put_strings(child, words)?)?;
    let pairs = put_array(child, &put_strings(child, &pairs)?)?;
    let mut failure = io::Error::from_raw_os_error(libc::ENOENT);
    for candidate in put_strings(child, &candidates)? {
        match child.inject_exec([candidate, words, pairs]) {
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENOTDIR)) => {}
            Err(error) if error.raw_os_error() == Some(libc::EACCES) => failure = error,
            result => return result.and_then(|()| Registers::load(child.tid)).map(drop),
        }
    }
    Err(failure)
}

/// Copies C strings into the process, and returns their addresses.
fn put_strings(caller: &Caller, strings: &[impl AsRef<OsStr>]) -> io::Result<Vec<u64>> {
    let mut bytes = Vec::new();
    let mut offsets = Vec::new();
    for string in strings {
        offsets.push(bytes.len() as u64);
        bytes.extend(CString::new(string.as_ref().as_bytes())?.as_bytes_with_nul());
    }
    let start = put_bytes(caller, &bytes)?;
    Ok(offsets.iter().map(|offset| start.element(*offset).address()).collect())
}

/// Copies an array into the process, followed by zeros. Returns its address.
fn put_array<T: GuestType>(caller: &Caller, values: &[T]) -> io::Result<u64> {
    put_bytes(caller, &to_bytes(values)).map(GuestPtr::address)
}

/// Copies bytes into the process, followed by a page of zeros.
fn put_bytes(caller: &Caller, bytes: &[u8]) -> io::Result<GuestPtr<u8>> {
    let start = caller.allocate(bytes.len() as u64 + PAGE_MIN)?;
    caller.write_bytes(start, bytes).map(|()| start)
}
