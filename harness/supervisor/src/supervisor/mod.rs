//! The supervisor's interface, and the code that connects its parts. The parts keep all state of a run.
//!
//! - [`step`] runs the threads in turns.
//! - [`dispatch`] passes each system call to its part.
//! - [`blocking`] and [`transfer`] attempt the calls that can block. [`quick`] has those that need no attempt.
//! - [`local`] lets a thread make calls without a stop.
//! - [`lifecycle`] informs the parts of new programs and of deaths.
//! - [`connections`] is the interface for ports and connections.
//! - [`durability`] handles syncs, and is the interface for disks.
//! - [`isolation`] has what a run takes from the machine, and what it leaves there.
//! - [`prelude`] runs the beginning of a restarted program alone. [`privacy`] decides where that ends.
//! - [`saving`] takes snapshots, and continues from them.
//! - [`stacks`] makes a process print its stacks.

mod blocking;
mod connections;
mod dispatch;
mod durability;
pub(crate) mod inspection;
mod isolation;
mod lifecycle;
mod local;
pub(crate) mod prelude;
mod privacy;
mod quick;
mod saving;
mod stacks;
mod step;
mod transfer;

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    rc::Rc,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use rand::SeedableRng;
use rand_pcg::Pcg64Mcg;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) use self::transfer::buffers;
pub use self::{
    isolation::Isolation,
    saving::{Snapshot, SnapshotError},
};
use crate::{
    Config, Error, ProcessId, Signal,
    clock::{Clock, Timers},
    container::Container,
    data::DataFolder,
    files::Files,
    guest::{
        affinity::Pinned,
        descriptors::Descriptors,
        launch::{Init, Launched},
        tracee::Tracer,
    },
    kernel::{KernelState, SystemVUse},
    log::Log,
    programs::{CommandCost, Program, Programs},
    report::Report,
    scheduler::{Scheduler, Timeouts},
    sockets::Sockets,
    support::check_support,
    tally::{CallCost, CallKind, Tally},
};

/// The settings of a supervisor that creates its own data folder.
#[derive(Clone, Debug)]
pub struct Setup {
    /// Decides the random bytes and the order of threads until [`Supervisor::reseed`], and those of each prelude.
    pub start_seed: u64,
    /// The seed in the name of the log.
    pub run_seed: u64,
    /// The wall clock at virtual time zero, since the Unix epoch.
    pub epoch: Duration,
    /// Once this is set, [`Supervisor::step`] returns [`Error::Stopped`] promptly.
    pub stop: Arc<AtomicBool>,
    /// Whether changes outside the data folder go to a private layer, if the system allows one.
    pub has_layer: bool,
    /// These need a layer.
    pub containers: Arc<[Container]>,
    /// Folders that programs also find at paths that are the same on every machine, if the system allows namespaces.
    pub pinned_folders: Vec<PathBuf>,
}

/// Runs programs in virtual time. Dropping it kills them.
///
/// While it exists, its thread is pinned to one CPU, and each step may reap any child process of that thread.
///
/// If the environment variable `FERRET_SUPERVISOR_LOG` names a folder, each supervisor writes a log of system calls and
/// scheduling decisions there.
pub struct Supervisor {
    init: Init,
    scheduler: Scheduler,
    clock: Clock,
    timers: Timers,
    sockets: Sockets,
    /// Whether a program may have changed a TCP socket since the last relay, other than by closing a descriptor.
    relay_is_stale: bool,
    local_sockets: local::LocalSockets,
    files: Files,
    programs: Programs,
    report: Report,
    log: Log,
    tally: Tally,
    system_v: SystemVUse,
    data: DataFolder,
    setup: Setup,
    failure: Option<Error>,
    _pinned: Option<Rc<Pinned>>,
}

/// A blocking call with a timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimedWait {
    pub remaining: Duration,
    /// Whether input can end the call too.
    pub waits_for_io: bool,
}

/// How a call affects the turn.
#[derive(Clone, Copy, PartialEq)]
enum Flow {
    /// The call counts towards the length of the turn.
    Counted,
    /// Like [`Self::Counted`], but the call is left to the kernel. It must be executed before another thread runs.
    Begun,
    /// The call does not count. The number of file accesses depends on caches, so it should not affect the schedule.
    Quiet,
    /// The turn ends.
    Yield,
    /// The turn ends, and threads may be dying.
    Killed,
}

impl Supervisor {
    /// Creates a supervisor without programs, at virtual time zero.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if [`check_support`](crate::check_support) fails, the data folder is missing, the log
    /// cannot be created, or resources run out.
    pub fn new(config: Config) -> Result<Self, Error> {
        let Config { seed, epoch, data, stop } = config;
        let data = data.canonicalize().map_err(|error| Error::Unavailable(format!("{}: {error}", data.display())));
        let setup = Setup {
            start_seed: seed,
            run_seed: seed,
            epoch,
            stop,
            has_layer: false,
            containers: Arc::default(),
            pinned_folders: Vec::new(),
        };
        Self::open(&setup, Some(data?), None)
    }

    /// Like [`Self::new`], with a data folder that is in memory if the system allows namespaces.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn with_own_data(setup: &Setup) -> Result<Self, Error> {
        Self::open(setup, None, None)
    }

    /// The layer begins with the changes of `saved`.
    fn open(setup: &Setup, data: Option<PathBuf>, saved: Option<&KernelState>) -> Result<Self, Error> {
        check_support().map_err(|error| Error::Unavailable(error.to_string()))?;
        let log = Log::from_environment(setup.run_seed).map_err(|error| Error::Unavailable(error.to_string()))?;
        Self::start(setup, data, saved, log).map_err(|error| Error::Unavailable(error.to_string()))
    }

    fn start(setup: &Setup, given_data: Option<PathBuf>, saved: Option<&KernelState>, log: Log) -> io::Result<Self> {
        let tracer = Tracer::new(Arc::clone(&setup.stop))?;
        let pinned = Pinned::of_thread();
        let mut init = Init::start(&tracer, given_data.as_deref(), !setup.containers.is_empty())?;
        if setup.has_layer {
            init.add_layer(&setup.containers, saved)?;
        }
        init.pin_folders(&setup.pinned_folders)?;

        let mut report = Report::default();
        if !init.has_namespaces {
            report
                .add_caveat("no pid namespace is allowed here, so process ids and the data folder's path vary".into());
        }
        if !init.has_fixed_addresses {
            report.add_caveat("address randomisation cannot be switched off here, so memory addresses vary".into());
        }
        if !init.traps_counter {
            report.add_caveat("the CPU's counter shows real time here (arm64 needs Linux 6.12 to trap it)".into());
        }
        let clock = Clock::new(setup.epoch);
        let data = DataFolder::new(&init, given_data.as_deref())?;
        let mut files = Files::new(&init, data.path(), &clock)?;
        given_data.into_iter().for_each(|folder| files.add_fresh_folder(folder));
        Ok(Self {
            scheduler: Scheduler::new(setup.start_seed),
            timers: Timers::default(),
            files,
            sockets: Sockets::new()?,
            relay_is_stale: false,
            local_sockets: local::LocalSockets::default(),
            programs: Programs::new(setup.start_seed),
            tally: Tally::new(),
            system_v: SystemVUse::default(),
            data,
            setup: setup.clone(),
            failure: None,
            _pinned: pinned,
            init,
            clock,
            report,
            log,
        })
    }

    fn descriptors(&self) -> &Descriptors {
        &self.init.caller().tracer.descriptors
    }

    /// Returns the path of [`Config::data`] as programs see it.
    pub fn data_folder(&self) -> &Path {
        self.data.path()
    }

    /// Returns the path at which programs find each of [`Setup::pinned_folders`].
    pub(crate) fn pinned_paths(&self) -> Vec<PathBuf> {
        self.init.pinned_paths.clone()
    }

    /// Creates a file that every program can read. Returns its path for them.
    pub(crate) fn add_file(&mut self, name: &str, contents: &[u8]) -> io::Result<PathBuf> {
        self.files.add_file(&self.init, name, contents, &self.clock)
    }

    /// Makes `seed` decide the further random bytes and the order of threads. Each call needs another seed.
    pub fn reseed(&mut self, seed: u64) {
        // The seed may be the first one, whose bytes must not repeat.
        let seed = xxh3_64_with_seed(b"after the start", seed);
        self.scheduler.replace_random(Pcg64Mcg::seed_from_u64(seed));
        self.programs.reseed(seed);
        self.files.end_start_up(&self.clock);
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
        let program = Program {
            name: name.into(),
            words: words.into(),
            env: env.clone(),
            folder: folder.into(),
            container: None,
        };
        self.spawn_program(&program)
    }

    /// Like [`Self::spawn`], for a command that can be in a container.
    ///
    /// # Errors
    /// As [`Self::spawn`].
    pub(crate) fn spawn_program(&mut self, program: &Program) -> io::Result<ProcessId> {
        self.launch(program, self.programs.starts(&program.name), None)
    }

    /// Prepares the supervisor for a server that Ferret configures itself. Call it before the first command.
    ///
    /// Commands then get only the variables that the caller gives them. No fault is aimed at a write of such a server,
    /// so a write does not end the step. Its most frequent calls then need no stop.
    pub fn dedicate(&mut self) {
        self.programs.is_dedicated = true;
    }

    /// `ordinal` is the number of earlier starts. With `seed`, that decides the command's random bytes.
    fn launch(&mut self, program: &Program, ordinal: usize, seed: Option<u64>) -> io::Result<ProcessId> {
        self.files.prepare_command(program);
        let Launched { tracee, output } = self.init.spawn(program, self.inherited_variables(program))?;
        let command = self.programs.add_command(program, ordinal, &tracee, output);
        seed.into_iter().for_each(|seed| self.programs.command_mut(command).reseed(seed));
        self.scheduler.add_command(command, &program.name, tracee, &mut self.log);
        self.after_exec().map(|()| command)
    }

    /// Writes the log of the rest of the run to an existing folder.
    ///
    /// # Errors
    /// If the file cannot be created.
    pub fn begin_log(&mut self, folder: &Path) -> Result<(), Error> {
        let log = Log::create(folder.to_owned(), self.setup.run_seed);
        self.log = log.map_err(|error| Error::Unavailable(error.to_string()))?;
        Ok(())
    }

    /// Sets the time of the log's next lines, for a signal or a start between two steps. The clock does not change.
    pub fn set_log_time(&mut self, now: Duration) {
        self.log.set_time(crate::clock::capped(now).max(self.clock.now()));
    }

    /// Applies `signal` to a command. It has no effect after the command's exit.
    pub fn signal(&mut self, command: ProcessId, signal: Signal) {
        if self.scheduler.threads().any(|thread| thread.command() == command) {
            self.log.note(self.programs.command(command).name().escape_debug(), format_args!("gets {signal:?}"));
        }
        match signal {
            Signal::Pause | Signal::Resume => self.scheduler.set_paused(command, signal == Signal::Pause),
            Signal::Terminate => self.terminate_command(command),
            Signal::Kill => {
                let name = self.programs.command(command).name();
                for thread in
                    self.scheduler.threads().filter(|it| it.command() == command && it.tracee().is_main_thread())
                {
                    self.files.note_kill(name, thread.tracee(), &self.clock);
                }
                self.kill_command(command);
                self.reap_dead();
            }
        }
    }

    /// Begins or ends a stall of a command's disk. Meanwhile, each of its calls that changes or syncs a regular file or
    /// a folder waits. Only `SIGKILL` ends that wait.
    pub fn set_disk_stalled(&mut self, command: ProcessId, is_stalled: bool) {
        let event = if is_stalled { "has its disk stalled" } else { "has its disk back" };
        self.log.note(self.programs.command(command).name().escape_debug(), event);
        self.scheduler.set_disk_stalled(command, is_stalled);
    }

    /// Returns the number of a command's calls that have had to wait for its disk.
    pub fn stalled_calls(&self, command: ProcessId) -> u64 {
        self.scheduler.stalled_calls(command)
    }

    /// Lists the likely sources of a difference between two runs.
    pub fn caveats(&self) -> Vec<String> {
        self.report.caveats()
    }

    /// Lists the programs' contacts with servers outside the supervisor. A run with any is not replayable.
    pub fn outside(&self) -> Vec<String> {
        let sentences = self.sockets.outside().contacts().iter().map(ToString::to_string).collect::<BTreeSet<_>>();
        sentences.into_iter().collect()
    }

    pub(crate) fn name_of(&self, command: ProcessId) -> &str {
        self.programs.command(command).name()
    }

    /// Returns the real CPU time that the programs have used.
    pub fn cpu_time(&self) -> Duration {
        self.programs.cpu_time()
    }

    /// Returns the work that the calls of one kind have taken.
    pub fn call_cost(&self, kind: CallKind) -> CallCost {
        self.tally.cost(kind)
    }

    /// Kills the programs, and returns the real CPU time that they have used.
    pub(crate) fn end(mut self) -> Vec<CommandCost> {
        self.log.note("supervisor", "ends");
        self.kill_all();
        self.log.close();
        self.programs.costs()
    }

    /// Returns a file of the machine that a program has changed.
    pub(crate) fn outside_change(&self) -> Option<&Path> {
        self.files.shared_change()
    }

    pub(crate) fn has_outside_contacts(&self) -> bool {
        self.sockets.outside().has_contacts()
    }

    /// Lists the threads that stayed parked for up to a second although they could run. Each is an error of Ferret.
    pub fn late_wakeups(&self) -> Vec<String> {
        self.scheduler.late_wakeups().to_vec()
    }

    pub(crate) fn next_work(&self, postponed: Timeouts) -> Option<Duration> {
        self.scheduler.next_work(postponed).map(Duration::from_nanos)
    }

    pub(crate) fn large_commands(&self) -> BTreeSet<String> {
        self.programs.large_commands()
    }

    /// Lists the blocking calls with a timeout that the threads of a command are in.
    pub(crate) fn timed_waits(&self, command: ProcessId) -> Vec<TimedWait> {
        let threads = self.scheduler.threads().filter(|thread| thread.command() == command);
        let waits = threads.filter_map(|thread| {
            let wait = thread.wait()?;
            let remaining = Duration::from_nanos(self.clock.remaining(wait.deadline?));
            Some(TimedWait { remaining, waits_for_io: wait.is_polled() })
        });
        waits.collect()
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.log.note("supervisor", "ends");
        self.kill_all();
        self.log.flush();
    }
}
