//! Commands and their processes, and the [`Context`] in which a call is handled. Threads are in `scheduler`.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
    sync::OnceLock,
    time::Duration,
};

use rand::{Rng, SeedableRng};
use rand_pcg::Pcg64Mcg;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    ProcessId,
    clock::{Clock, Nanos},
    container::identity::Identity,
    cpuid::CpuidTrap,
    guest::{Caller, FileId, GuestPtr, PAGE_MIN, Pid, Tracee, file_id, memory::GuestType, sys},
    kernel::{Handle, Obstacle, Restored, Saver},
    report::Report,
};

/// A longer request for random bytes gets a short result.
const RANDOM_BYTES_MAX: u64 = 32 << 20;
/// The size of a command's range of inode numbers, and the number of such ranges. JavaScript can represent all of them.
const INODES_PER_COMMAND: u64 = 1 << 26;
/// A small Django project makes more file accesses than this at its start, and a plain worker makes fewer.
const LARGE_FILE_ACCESSES: u64 = 8_000;

/// A command to start.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Program {
    pub name: String,
    pub words: Vec<OsString>,
    /// The variables that are added to this process's environment.
    pub env: BTreeMap<String, String>,
    pub folder: PathBuf,
    /// The name of one of the supervisor's containers. The command then inherits no variable.
    pub container: Option<String>,
}

pub(crate) type SavedPrograms = Programs<Handle>;

/// `O` is the pipe with a command's output.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Programs<O = File> {
    seed: u64,
    /// See [`Supervisor::dedicate`](crate::Supervisor::dedicate).
    pub is_dedicated: bool,
    /// Indexed by [`ProcessId`].
    commands: Vec<Command<O>>,
    processes: BTreeMap<Pid, Process>,
}

/// The real CPU time that one start of a command has used in this supervisor.
#[derive(Clone, Debug)]
pub struct CommandCost {
    pub name: String,
    pub is_restart: bool,
    pub cpu_time: Duration,
}

/// A spawned program with its descendants.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Command<O = File> {
    id: ProcessId,
    name: String,
    /// The number of earlier commands with this name.
    ordinal: usize,
    folder: PathBuf,
    main: Pid,
    output: Option<O>,
    /// The id of that pipe, once it has been needed.
    #[serde(skip)]
    output_id: OnceLock<Option<FileId>>,
    #[serde(with = "crate::stored::generator")]
    random: Pcg64Mcg,
    /// The last inode number that it has given to a file.
    last_inode: u64,
    shares_descriptors: bool,
    watches_files: bool,
    gets_kernel_signals: bool,
    /// Whether it has created a `signalfd`.
    pub reads_signals: bool,
    /// The entries that its prelude has created in `TMPDIR`.
    pub temporary_files: BTreeSet<PathBuf>,
    /// A call of it whose effect no snapshot can save.
    #[serde(skip)]
    pub unsaved_call: Option<&'static str>,
    /// Its calls that do not count towards a turn. Nearly all of them access files.
    pub file_accesses: u64,
    /// The real CPU time of its processes that have ended.
    exited_cpu_time: Duration,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Process {
    command: ProcessId,
    /// `None` unless it is in a container.
    pub identity: Option<Identity>,
    pub cpuid_trap: CpuidTrap,
    /// A page for the arguments of injected calls.
    scratch: Option<GuestPtr<u8>>,
    virtual_cpu_time: Nanos,
    /// `None` until [`Context::is_dotnet`] is called.
    is_dotnet: Option<bool>,
    /// Sampled when the process is about to end.
    real_cpu_time: Duration,
}

/// The state that the handler of a call may use, besides that of its own part of the supervisor.
pub(crate) struct Context<'a> {
    pub caller: &'a Caller,
    pub clock: &'a Clock,
    /// The caller's command.
    pub command: &'a mut Command,
    pub report: &'a mut Report,
    process: &'a mut Process,
}

impl Programs {
    pub fn new(seed: u64) -> Self {
        let processes = BTreeMap::new();
        Self { seed, is_dedicated: false, commands: Vec::new(), processes }
    }

    /// Returns the number of commands so far with this name.
    pub fn starts(&self, name: &str) -> usize {
        self.commands.iter().filter(|command| command.name == name).count()
    }

    /// Adds a command that has been started. `ordinal` is the number of earlier ones with its name.
    pub fn add_command(&mut self, program: &Program, ordinal: usize, tracee: &Tracee, output: File) -> ProcessId {
        let main = tracee.pid;
        let Program { name, folder, .. } = program;
        let id = ProcessId(self.commands.len());
        self.commands.push(Command {
            id,
            name: name.clone(),
            ordinal,
            folder: Path::new(".").join(folder).canonicalize().unwrap_or_else(|_| folder.clone()),
            main,
            output: Some(output),
            output_id: OnceLock::new(),
            random: random_of_start(name, ordinal, self.seed),
            last_inode: (hash_of_start(name, ordinal, 0) % INODES_PER_COMMAND) * INODES_PER_COMMAND,
            shares_descriptors: false,
            watches_files: false,
            gets_kernel_signals: false,
            reads_signals: false,
            temporary_files: BTreeSet::new(),
            unsaved_call: None,
            file_accesses: 0,
            exited_cpu_time: Duration::ZERO,
        });
        self.add_process(main, id, tracee.view.as_ref().map(|view| Identity::of(&view.container.user)));
        id
    }

    /// Makes `seed` decide all further random bytes. It must differ from the previous seeds, or those bytes repeat.
    pub fn reseed(&mut self, seed: u64) {
        self.seed = seed;
        self.commands.iter_mut().for_each(|command| command.reseed(seed));
    }

    /// Gives a command the random bytes with which it would start now.
    pub fn end_prelude(&mut self, id: ProcessId) {
        self.commands[id.0].reseed(self.seed);
    }

    pub fn save(&self, saver: &mut Saver) -> Result<SavedPrograms, Obstacle> {
        for command in &self.commands {
            // A command that has ended counts too, because an effect such as a mount remains.
            if let Some(call) = command.unsaved_call {
                return Err(Obstacle::Call(call).in_command(&command.name));
            }
        }

        let commands = self.commands.iter().map(|command| command.map_output(|output| saver.keep(output)));
        let commands = commands.collect::<Result<_, _>>()?;
        Ok(Programs { seed: self.seed, is_dedicated: self.is_dedicated, commands, processes: self.processes.clone() })
    }

    pub fn restore(saved: &SavedPrograms, restored: &Restored) -> io::Result<Self> {
        let mut programs = Self { is_dedicated: saved.is_dedicated, ..Self::new(saved.seed) };
        programs.adopt(saved, restored).map(|_| programs)
    }

    /// Adds the saved commands after the present ones. Returns the id of the first.
    pub fn adopt(&mut self, saved: &SavedPrograms, restored: &Restored) -> io::Result<ProcessId> {
        let first = self.commands.len();
        for command in &saved.commands {
            let command = command.map_output(|output| restored.descriptor(output))?;
            // No process has the id 0.
            let main = restored.id(command.main).unwrap_or(0);
            self.commands.push(Command { id: ProcessId(self.commands.len()), main, ..command });
        }
        for (pid, process) in &saved.processes {
            let command = ProcessId(first + process.command.0);
            let process = Process { command, real_cpu_time: Duration::ZERO, ..process.clone() };
            self.processes.insert(restored.thread(*pid).pid, process);
        }
        Ok(ProcessId(first))
    }

    /// Returns a process's page for the arguments of injected calls, if it has one.
    pub fn scratch(&self, pid: Pid) -> Option<GuestPtr<u8>> {
        self.processes[&pid].scratch
    }

    /// Adds a process, unless it is known.
    pub fn add_process(&mut self, pid: Pid, command: ProcessId, identity: Option<Identity>) {
        let process = Process {
            command,
            identity,
            cpuid_trap: CpuidTrap::Off,
            scratch: None,
            virtual_cpu_time: 0,
            is_dotnet: None,
            real_cpu_time: Duration::ZERO,
        };
        self.processes.entry(pid).or_insert(process);
    }

    pub fn remove_process(&mut self, pid: Pid) {
        let process = self.processes.remove(&pid).expect("a process ends once");
        self.commands[process.command.0].exited_cpu_time += process.real_cpu_time;
    }

    pub fn command(&self, id: ProcessId) -> &Command {
        &self.commands[id.0]
    }

    pub fn command_mut(&mut self, id: ProcessId) -> &mut Command {
        &mut self.commands[id.0]
    }

    pub fn process(&mut self, pid: Pid) -> &mut Process {
        self.processes.get_mut(&pid).expect("every thread has a process")
    }

    /// Reads the real CPU time of a process that may be about to end. It cannot be read after the process is reaped.
    pub fn sample_cpu_time(&mut self, pid: Pid) {
        let process = self.process(pid);
        process.real_cpu_time = process.real_cpu_time.max(sys::cpu_time(pid));
    }

    /// Returns the real CPU time that all processes have used.
    pub fn cpu_time(&self) -> Duration {
        let exited = self.commands.iter().map(|command| command.exited_cpu_time);
        exited.chain(self.processes.keys().map(|pid| sys::cpu_time(*pid))).sum()
    }

    /// The commands must have ended.
    pub fn costs(&self) -> Vec<CommandCost> {
        let cost = |command: &Command| CommandCost {
            name: command.name.clone(),
            is_restart: command.ordinal > 0,
            cpu_time: command.exited_cpu_time,
        };
        self.commands.iter().map(cost).collect()
    }

    pub fn large_commands(&self) -> BTreeSet<String> {
        let large = self.commands.iter().filter(|command| command.file_accesses >= LARGE_FILE_ACCESSES);
        large.map(|command| command.name.clone()).collect::<BTreeSet<_>>()
    }

    pub fn context<'a>(&'a mut self, caller: &'a Caller, clock: &'a Clock, report: &'a mut Report) -> Context<'a> {
        let process = self.processes.get_mut(&caller.pid).expect("every thread has a process");
        Context { caller, clock, command: &mut self.commands[process.command.0], report, process }
    }
}

impl SavedPrograms {
    pub fn temporary_files(&self) -> impl Iterator<Item = &PathBuf> {
        self.commands.iter().flat_map(|command| &command.temporary_files)
    }
}

impl<O> Command<O> {
    fn map_output<T, E>(&self, map: impl FnOnce(&O) -> Result<T, E>) -> Result<Command<T>, E> {
        Ok(Command {
            id: self.id,
            name: self.name.clone(),
            ordinal: self.ordinal,
            folder: self.folder.clone(),
            main: self.main,
            output: self.output.as_ref().map(map).transpose()?,
            output_id: OnceLock::new(),
            random: self.random.clone(),
            last_inode: self.last_inode,
            shares_descriptors: self.shares_descriptors,
            watches_files: self.watches_files,
            gets_kernel_signals: self.gets_kernel_signals,
            reads_signals: self.reads_signals,
            temporary_files: self.temporary_files.clone(),
            unsaved_call: self.unsaved_call,
            file_accesses: self.file_accesses,
            exited_cpu_time: Duration::ZERO,
        })
    }
}

impl Command {
    pub fn reseed(&mut self, seed: u64) {
        self.random = random_of_start(&self.name, self.ordinal, seed);
    }

    /// Returns an inode number that does not depend on the other commands.
    pub fn next_inode(&mut self) -> u64 {
        self.last_inode += 1;
        self.last_inode
    }

    pub fn id(&self) -> ProcessId {
        self.id
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the folder in which it was started, without symbolic links.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    pub fn main_process(&self) -> Pid {
        self.main
    }

    /// Returns whether another command can make one of its descriptors ready.
    pub fn shares_descriptors(&self) -> bool {
        self.shares_descriptors
    }

    pub fn note_shared_descriptor(&mut self) {
        self.shares_descriptors = true;
    }

    /// Returns whether it uses inotify.
    pub fn watches_files(&self) -> bool {
        self.watches_files
    }

    pub fn note_file_watch(&mut self) {
        self.shares_descriptors = true;
        self.watches_files = true;
    }

    /// Returns whether a write or a close can make the kernel send it a signal, such as `SIGIO` or `SIGHUP`.
    pub fn gets_kernel_signals(&self) -> bool {
        self.gets_kernel_signals
    }

    pub fn note_kernel_signals(&mut self) {
        self.gets_kernel_signals = true;
    }

    /// Fills a buffer of `tracee` with the command's seeded bytes, and returns their number.
    pub fn write_random(&mut self, tracee: &Tracee, buffer: GuestPtr<u8>, length: u64) -> io::Result<i64> {
        let mut bytes = vec![0; length.min(RANDOM_BYTES_MAX) as usize];
        self.random.fill_bytes(&mut bytes);
        tracee.write_bytes(buffer, &bytes).map(|()| bytes.len() as i64)
    }

    /// Returns whether `file` is the pipe for its output.
    pub fn prints_to(&self, file: FileId) -> bool {
        let Some(pipe) = &self.output else { return false };
        *self.output_id.get_or_init(|| pipe.metadata().ok().as_ref().map(file_id)) == Some(file)
    }

    /// Empties the output pipe into the report.
    pub fn collect_output(&mut self, report: &mut Report) {
        let Some(pipe) = &self.output else { return };
        let mut bytes = Vec::new();
        // The read ends with `WouldBlock`.
        let _ = pipe.take(u64::MAX).read_to_end(&mut bytes);
        report.push_output(self.id, bytes);
    }

    /// Collects the remaining output, and closes the pipe.
    pub fn close_output(&mut self, report: &mut Report) {
        self.collect_output(report);
        self.output = None;
    }
}

impl Process {
    pub fn virtual_cpu_time(&self) -> Nanos {
        self.virtual_cpu_time
    }

    pub fn add_virtual_cpu_time(&mut self, time: Nanos) {
        self.virtual_cpu_time += time;
    }

    /// Forgets the memory of the previous program.
    pub fn after_exec(&mut self) {
        self.scratch = None;
        self.is_dotnet = None;
        self.identity.iter_mut().for_each(Identity::after_exec);
    }
}

impl Context<'_> {
    /// Returns `None` unless the caller is in a container.
    pub fn identity(&self) -> Option<&Identity> {
        self.process.identity.as_ref()
    }

    /// Records an action of the caller's command as a caveat.
    pub fn add_caveat(&mut self, action: &str) {
        self.report.add_caveat(format!("{} {action}", self.command.name));
    }

    pub fn virtual_cpu_time(&self) -> Nanos {
        self.process.virtual_cpu_time
    }

    /// Returns whether the caller's process ran .NET when this was first asked.
    pub fn is_dotnet(&mut self) -> bool {
        *self.process.is_dotnet.get_or_insert_with(|| crate::dotnet::runs_in(self.caller))
    }

    /// Returns the process's page for the arguments of injected calls. Each use overwrites the previous one.
    ///
    /// The first use maps the page, which changes the addresses of the program's later mappings.
    pub fn scratch<T>(&mut self) -> io::Result<GuestPtr<T>> {
        let page = self.process.scratch.map_or_else(|| self.caller.allocate(PAGE_MIN), Ok)?;
        self.process.scratch = Some(page);
        Ok(page.cast())
    }

    /// Copies a value to the [scratch page](Self::scratch).
    pub fn put<T: GuestType>(&mut self, value: T) -> io::Result<GuestPtr<T>> {
        let page = self.scratch()?;
        self.caller.write(page, value).map(|()| page)
    }

    /// Copies bytes to the [scratch page](Self::scratch).
    pub fn put_bytes(&mut self, bytes: &[u8]) -> io::Result<GuestPtr<u8>> {
        assert!(bytes.len() as u64 <= PAGE_MIN, "the argument does not fit into the scratch page");
        let page = self.scratch()?;
        self.caller.write_bytes(page, bytes).map(|()| page)
    }
}

/// Returns a number that depends only on one start of one command.
pub(crate) fn hash_of_start(name: &str, ordinal: usize, seed: u64) -> u64 {
    xxh3_64_with_seed(format!("{ordinal} {name}").as_bytes(), seed)
}

/// Each start of each command has its own random bytes, whatever the other commands draw.
fn random_of_start(name: &str, ordinal: usize, seed: u64) -> Pcg64Mcg {
    Pcg64Mcg::seed_from_u64(hash_of_start(name, ordinal, seed))
}
