//! The supervisor's interface, and the code that connects its parts. The parts keep all state of a run.
//!
//! - [`step`] runs the threads in turns.
//! - [`dispatch`] passes each system call to its part.
//! - [`blocking`] and [`transfer`] attempt the calls that can block.
//! - [`lifecycle`] informs the parts of new programs and of deaths.
//! - [`connections`] is the interface for ports and connections.

mod blocking;
mod connections;
mod dispatch;
mod lifecycle;
mod step;
mod transfer;

use std::{
    collections::BTreeMap,
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use crate::{
    Config, Error, ProcessId, Signal,
    clock::{Clock, Timers},
    files::Files,
    guest::{
        affinity::Pinned,
        launch::{self, Init, Launched},
        tracee::Tracer,
    },
    log::{Log, environment_without_log},
    programs::Programs,
    report::Report,
    scheduler::Scheduler,
    sockets::Sockets,
    support::check_support,
};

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
    files: Files,
    programs: Programs,
    report: Report,
    log: Log,
    data_folder: PathBuf,
    stop: Arc<AtomicBool>,
    failure: Option<Error>,
    _pinned: Option<Pinned>,
}

/// A blocking call with a timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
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
        check_support().map_err(|error| Error::Unavailable(error.to_string()))?;
        let data = config.data.canonicalize();
        let data = data.map_err(|error| Error::Unavailable(format!("{}: {error}", config.data.display())))?;
        let log = Log::from_environment(config.seed).map_err(|error| Error::Unavailable(error.to_string()))?;
        Self::start(Config { data, ..config }, log).map_err(|error| Error::Unavailable(error.to_string()))
    }

    fn start(config: Config, log: Log) -> io::Result<Self> {
        let tracer = Tracer::new(Arc::clone(&config.stop))?;
        let pinned = Pinned::new();
        let init = Init::start(&tracer, &config.data)?;
        let mut report = Report::default();
        if !init.has_namespaces {
            report
                .add_caveat("no pid namespace is allowed here, so process ids and the data folder's path vary".into());
        }
        if !init.has_fixed_addresses {
            report.add_caveat("address randomisation cannot be switched off here, so memory addresses vary".into());
        }
        let clock = Clock::new(config.epoch);
        Ok(Self {
            scheduler: Scheduler::new(config.seed),
            timers: Timers::default(),
            files: Files::new(&config.data, init.has_namespaces, &clock)?,
            sockets: Sockets::new()?,
            programs: Programs::new(config.seed),
            data_folder: if init.has_namespaces { launch::DATA.into() } else { config.data },
            stop: config.stop,
            failure: None,
            _pinned: pinned,
            init,
            clock,
            report,
            log,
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
        let Launched { tracee, output } = self.init.spawn(words, environment_without_log(), env, folder)?;
        let command = self.programs.add_command(name, folder, tracee.pid, output);
        self.scheduler.add_command(command, name, tracee, &mut self.log);
        self.after_exec().map(|()| command)
    }

    /// Sets the time of the log's next lines, for a signal or a start between two steps. The clock does not change.
    #[doc(hidden)]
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
                self.kill_command(command);
                self.reap_dead();
            }
        }
    }

    /// Lists the likely sources of a difference between two runs.
    pub fn caveats(&self) -> Vec<String> {
        self.report.caveats()
    }

    /// Lists the programs' contacts with servers outside the supervisor. A run with any is not replayable.
    pub fn outside(&self) -> Vec<String> {
        self.sockets.outside().notes()
    }

    /// Returns the real CPU time that the programs have used.
    pub fn cpu_time(&self) -> Duration {
        self.programs.cpu_time()
    }

    /// Lists the threads that stayed parked for up to a second although they could run. Each is an error of Ferret.
    #[doc(hidden)]
    pub fn late_wakeups(&self) -> Vec<String> {
        self.scheduler.late_wakeups().to_vec()
    }

    /// Lists the blocking calls with a timeout that the threads of a command are in.
    #[doc(hidden)]
    pub fn timed_waits(&self, command: ProcessId) -> Vec<TimedWait> {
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
