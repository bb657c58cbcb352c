//! The supervisor's state, and its interface for commands. Stepping is in `schedule`, and connections are in `tcp`.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    rc::Rc,
    sync::{Arc, OnceLock, atomic::AtomicBool},
    time::Duration,
};

use rand::SeedableRng;
use rand_pcg::Pcg64Mcg;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    Config, Error, Event, ProcessId, Signal,
    affinity::Pinned,
    audit::Audit,
    clock::Clock,
    file_times::FileTimes,
    launch::{self, Init},
    lifecycle::{Command, Process, Thread},
    outside::Outside,
    sys::{self, Pid},
    tcp::Network,
    timers::Timer,
    tracee::{FileId, Tracer, file_id},
    watchdog::Watchdog,
    x86_64,
};

/// The greatest length of the lists of caveats and outside addresses.
pub(crate) const NOTES_MAX: usize = 32;

/// Checks once whether this system can run programs in virtual time.
///
/// # Errors
/// The reason, if the architecture is not x86-64, or if ptrace or seccomp is refused.
pub fn check_support() -> Result<(), String> {
    static SUPPORT: OnceLock<Result<(), String>> = OnceLock::new();
    if !x86_64::IS_NATIVE {
        return Err(format!("this machine is {}, and only x86-64 is supported", std::env::consts::ARCH));
    }
    let probe = || Init::fork(&new_tracer(Arc::default())?, 0).map(drop);
    // On a thread of its own, the probe cannot reap the caller's children.
    let isolated = || std::thread::scope(|scope| scope.spawn(probe).join().expect("the probe does not panic"));
    SUPPORT.get_or_init(|| isolated().map_err(|error| error.to_string())).clone()
}

fn new_tracer(stop: Arc<AtomicBool>) -> io::Result<Rc<Tracer>> {
    Ok(Rc::new(Tracer { statuses: Default::default(), watchdog: Watchdog::start(stop)? }))
}

/// Runs programs in virtual time. Dropping it kills them.
///
/// While it exists, its thread is pinned to one CPU, and each step may reap any child process of that thread.
pub struct Supervisor {
    pub(crate) config: Config,
    pub(crate) data_folder: PathBuf,
    pub(crate) init: Init,
    pub(crate) clock: Clock,
    /// Draws the order and the length of turns.
    pub(crate) order: Pcg64Mcg,
    /// Indexed by [`ProcessId`].
    pub(crate) commands: Vec<Command>,
    pub(crate) processes: BTreeMap<Pid, Process>,
    /// In order of creation, which is the same in every run.
    pub(crate) threads: Vec<Thread>,
    /// The index of the thread whose turn it is.
    pub(crate) current: usize,
    pub(crate) timers: Vec<Timer>,
    pub(crate) network: Network,
    pub(crate) audit: Audit,
    /// The named pipes that programs have created or written. Any command may have them open.
    pub(crate) named_pipes: BTreeSet<FileId>,
    pub(crate) outside: Outside,
    pub(crate) file_times: FileTimes,
    pub(crate) events: Vec<Event>,
    /// The size of the output in `events`.
    pub(crate) output_bytes: usize,
    /// Set when the step must return before any thread runs again.
    pub(crate) step_ends: bool,
    pub(crate) exited_cpu_time: Duration,
    pub(crate) failure: Option<Error>,
    caveats: BTreeSet<String>,
    _pinned: Option<Pinned>,
}

impl Supervisor {
    /// Creates a supervisor without programs, at virtual time zero.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if [`check_support`] fails, the data folder is missing, or resources run out.
    pub fn new(config: Config) -> Result<Self, Error> {
        check_support().map_err(Error::Unavailable)?;
        let data = config.data.canonicalize();
        let data = data.map_err(|error| Error::Unavailable(format!("{}: {error}", config.data.display())))?;
        Self::start(Config { data, ..config }).map_err(|error| Error::Unavailable(error.to_string()))
    }

    fn start(config: Config) -> io::Result<Self> {
        let tracer = new_tracer(Arc::clone(&config.stop))?;
        let pinned = Pinned::new();
        let init = Init::start(&tracer, &config.data)?;
        let mut caveats = BTreeSet::new();
        if !init.has_namespaces {
            caveats.insert("no pid namespace is allowed here, so process ids and the data folder's path vary".into());
        }
        if !init.has_fixed_addresses {
            caveats.insert("address randomisation cannot be switched off here, so memory addresses vary".into());
        }
        let clock = Clock::new(config.epoch);
        let mut file_times = FileTimes::new(clock.wall());
        file_times.note_creation(file_id(&config.data.metadata()?), clock.wall());
        Ok(Self {
            data_folder: if init.has_namespaces { launch::DATA.into() } else { config.data.clone() },
            order: Pcg64Mcg::seed_from_u64(config.seed),
            commands: Vec::new(),
            processes: BTreeMap::new(),
            threads: Vec::new(),
            current: 0,
            timers: Vec::new(),
            network: Network::new()?,
            audit: Audit::default(),
            named_pipes: BTreeSet::new(),
            outside: Outside::default(),
            events: Vec::new(),
            output_bytes: 0,
            step_ends: false,
            exited_cpu_time: Duration::ZERO,
            failure: None,
            _pinned: pinned,
            config,
            init,
            clock,
            file_times,
            caveats,
        })
    }

    /// Returns the path of [`Config::data`] as programs see it.
    pub fn data_folder(&self) -> &Path {
        &self.data_folder
    }

    /// Starts a command in `folder`, with `env` added to this process's environment. It runs from the next step on.
    ///
    /// # Errors
    /// If the folder does not exist or the program cannot be executed.
    pub fn spawn(
        &mut self,
        name: &str,
        words: &[OsString],
        env: &BTreeMap<String, String>,
        folder: &Path,
    ) -> io::Result<ProcessId> {
        let (tracee, output) = self.init.spawn(words, env, folder)?;
        // Each start of each command has its own random bytes, whatever the other commands draw.
        let starts = self.commands.iter().filter(|command| command.name == name).count();
        let seed = xxh3_64_with_seed(format!("{starts} {name}").as_bytes(), self.config.seed);
        let id = self.commands.len();
        let folder = Path::new(".").join(folder).canonicalize().unwrap_or_else(|_| folder.to_owned());
        self.commands.push(Command::new(name, folder, tracee.pid, output, Pcg64Mcg::seed_from_u64(seed)));
        self.current = self.threads.len();
        self.add_thread(tracee, id);
        self.after_exec().map(|()| ProcessId(id))
    }

    /// Applies `signal` to a command. It has no effect after the command's exit.
    pub fn signal(&mut self, ProcessId(command): ProcessId, signal: Signal) {
        match signal {
            Signal::Pause | Signal::Resume => self.commands[command].paused = signal == Signal::Pause,
            Signal::Terminate => self.terminate_command(command),
            Signal::Kill => {
                self.kill_command(command);
                self.reap_dead();
            }
        }
    }

    /// Lists the likely sources of a difference between two runs.
    pub fn caveats(&self) -> Vec<String> {
        self.caveats.iter().cloned().collect()
    }

    /// Returns the real CPU time that the programs have used.
    pub fn cpu_time(&self) -> Duration {
        self.exited_cpu_time + self.processes.keys().map(|pid| sys::cpu_time(*pid)).sum()
    }

    /// Records an action of the current command as a caveat.
    pub(crate) fn add_caveat(&mut self, action: &str) {
        if self.caveats.len() < NOTES_MAX {
            let caveat = format!("{} {action}", self.command().name);
            self.caveats.insert(caveat);
        }
    }

    pub(crate) fn thread(&mut self) -> &mut Thread {
        &mut self.threads[self.current]
    }

    pub(crate) fn process(&mut self) -> &mut Process {
        self.processes.get_mut(&self.threads[self.current].tracee.pid).expect("every thread has a process")
    }

    pub(crate) fn command(&mut self) -> &mut Command {
        &mut self.commands[self.threads[self.current].command]
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.kill_all();
    }
}
