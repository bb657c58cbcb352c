//! Commands and their processes, and the [`Context`] in which a call is handled. Threads are in `scheduler`.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
    time::Duration,
};

use rand::{Rng, SeedableRng};
use rand_pcg::Pcg64Mcg;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    ProcessId,
    clock::{Clock, Nanos},
    guest::{Caller, GuestPtr, PAGE, Pid, Tracee, memory::GuestType, sys},
    report::Report,
};

/// A longer request for random bytes gets a short result.
const RANDOM_BYTES_MAX: u64 = 32 << 20;

pub(crate) struct Programs {
    seed: u64,
    /// Indexed by [`ProcessId`].
    commands: Vec<Command>,
    processes: BTreeMap<Pid, Process>,
    /// The real CPU time of the processes that have ended.
    exited_cpu_time: Duration,
}

/// A spawned program with its descendants.
pub(crate) struct Command {
    id: ProcessId,
    name: String,
    folder: PathBuf,
    main: Pid,
    output: Option<File>,
    random: Pcg64Mcg,
    shares_descriptors: bool,
    watches_files: bool,
    gets_kernel_signals: bool,
}

pub(crate) struct Process {
    command: ProcessId,
    /// A page for the arguments of injected calls.
    scratch: Option<GuestPtr<u8>>,
    virtual_cpu_time: Nanos,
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
        Self { seed, commands: Vec::new(), processes: BTreeMap::new(), exited_cpu_time: Duration::ZERO }
    }

    /// Adds a command that was started in `folder`. `main` is its process, and `output` the pipe with its output.
    pub fn add_command(&mut self, name: &str, folder: &Path, main: Pid, output: File) -> ProcessId {
        // Each start of each command has its own random bytes, whatever the other commands draw.
        let starts = self.commands.iter().filter(|command| command.name == name).count();
        let seed = xxh3_64_with_seed(format!("{starts} {name}").as_bytes(), self.seed);
        let id = ProcessId(self.commands.len());
        self.commands.push(Command {
            id,
            name: name.into(),
            folder: Path::new(".").join(folder).canonicalize().unwrap_or_else(|_| folder.to_owned()),
            main,
            output: Some(output),
            random: Pcg64Mcg::seed_from_u64(seed),
            shares_descriptors: false,
            watches_files: false,
            gets_kernel_signals: false,
        });
        self.add_process(main, id);
        id
    }

    /// Adds a process, unless it is known.
    pub fn add_process(&mut self, pid: Pid, command: ProcessId) {
        let process = Process { command, scratch: None, virtual_cpu_time: 0, real_cpu_time: Duration::ZERO };
        self.processes.entry(pid).or_insert(process);
    }

    pub fn remove_process(&mut self, pid: Pid) {
        let process = self.processes.remove(&pid).expect("a process ends once");
        self.exited_cpu_time += process.real_cpu_time;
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
        self.exited_cpu_time + self.processes.keys().map(|pid| sys::cpu_time(*pid)).sum()
    }

    pub fn context<'a>(&'a mut self, caller: &'a Caller, clock: &'a Clock, report: &'a mut Report) -> Context<'a> {
        let process = self.processes.get_mut(&caller.pid).expect("every thread has a process");
        Context { caller, clock, command: &mut self.commands[process.command.0], report, process }
    }
}

impl Command {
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
    }
}

impl Context<'_> {
    /// Records an action of the caller's command as a caveat.
    pub fn add_caveat(&mut self, action: &str) {
        self.report.add_caveat(format!("{} {action}", self.command.name));
    }

    /// Returns the process's page for the arguments of injected calls. Each use overwrites the previous one.
    ///
    /// The first use maps the page, which changes the addresses of the program's later mappings.
    pub fn scratch<T>(&mut self) -> io::Result<GuestPtr<T>> {
        let page = self.process.scratch.map_or_else(|| self.caller.allocate(PAGE), Ok)?;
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
        assert!(bytes.len() as u64 <= PAGE, "the argument does not fit into the scratch page");
        let page = self.scratch()?;
        self.caller.write_bytes(page, bytes).map(|()| page)
    }
}
