//! The *prelude* of a program: its start, up to the first call that could observe or affect another command.
//!
//! A program that is started with a prelude runs alone until then, as if the machine had preferred it. The prelude has
//! its own clock, draws and process ids. So it depends only on its [`Start`], and
//! an [image](crate::image) can stand for it. With or without an image, the run is the same.

use std::{io, mem, ops::Range, sync::atomic::Ordering::Relaxed, time::Duration};

use rand::SeedableRng;
use rand_pcg::Pcg64Mcg;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Flow, Snapshot, Supervisor, privacy::Privacy};
use crate::{
    ProcessId,
    clock::Nanos,
    files::FilesAtStart,
    guest::{Caller, Pid, Tracee, decode::decode, tracee::Stop},
    programs::{Program, hash_of_start},
};

/// A prelude ends after this many calls and reads of a clock.
const CALLS_MAX: u64 = 200_000;
/// The ids for preludes. They are below the smallest usual `pid_max`, and above those that most runs reach.
const IDS: Range<Pid> = 10_000..32_000;
const IDS_PER_START: Pid = 100;

/// All that a prelude depends on, besides the supervisor's setup.
#[derive(Clone, PartialEq)]
pub(crate) struct Start {
    program: Program,
    time: Nanos,
    /// The number of earlier commands with its name.
    ordinal: usize,
    /// Free ids for its threads, if there are any.
    pub ids: Option<Range<Pid>>,
    /// An image is built from the files at the start of the run.
    pub files: FilesAtStart,
}

/// A moment of a prelude at which a snapshot can be taken.
pub(crate) struct Pause {
    /// The number of calls so far.
    pub calls: u64,
    pub is_last: bool,
}

impl Supervisor {
    pub(crate) fn plan_start(&self, program: &Program, time: Duration) -> Start {
        let ordinal = self.programs.starts(&program.name);
        let ranges: Vec<_> = IDS.step_by(IDS_PER_START as usize).map(|first| first..first + IDS_PER_START).collect();
        let preferred = hash_of_start(&program.name, ordinal, 0) as usize % ranges.len();
        let is_free = |ids: &&Range<Pid>| !self.scheduler.threads().any(|thread| ids.contains(&thread.inner_id()));
        let ids = ranges[preferred..].iter().chain(&ranges[..preferred]).find(is_free).cloned();

        let mut changed = self.files.changed_paths().clone();
        changed.entries.extend(self.sockets.outside().bound_paths().iter().cloned());
        changed
            .keep_visible(program.container.as_ref().and_then(|name| self.init.layer()?.view(name)).map(AsRef::as_ref));
        let files = self.files.at_start(changed);
        Start { program: program.clone(), time: self.clock.prelude_start(time), ordinal, ids, files }
    }

    /// Prepares a new supervisor to run the prelude as the run would.
    pub(crate) fn imitate_run(&mut self, start: &Start) {
        self.files.show_settled_folders(&start.files);
    }

    /// Starts a command, and runs its prelude. That continues from `image`, if there is one.
    ///
    /// `observe` is called before each new socket, process or file, and at the end.
    /// If the program cannot continue, the next step fails.
    pub(crate) fn run_start(
        &mut self,
        start: &Start,
        image: Option<&Snapshot>,
        observe: &mut dyn FnMut(&Self, Pause),
    ) -> io::Result<ProcessId> {
        let seed = xxh3_64_with_seed(b"prelude", self.setup.start_seed);
        let clock = self.clock.for_prelude(start.time);
        let shared_clock = mem::replace(&mut self.clock, clock);
        let shared_random = self.scheduler.replace_random(Pcg64Mcg::seed_from_u64(seed));
        // Where ids cannot be chosen, there are no images either.
        let shared_id = start.ids.as_ref().and_then(|ids| self.init.replace_next_id(ids.start).ok());
        let has_own_names = |image: &&Snapshot| !image.temporary_files().any(|path| self.files.exists(path));
        let started = match image.filter(has_own_names) {
            Some(image) => {
                self.files.prepare_command(&start.program);
                self.adopt(image)
            }
            None => self.launch(&start.program, start.ordinal, Some(seed)),
        };
        if let Ok(command) = started {
            self.tally.resume();
            if let Err(error) = self.run_prelude(start, command, observe) {
                self.failure = self.failure.take().or(self.recover(&error).err());
            }
            self.scheduler.end_prelude(command, self.clock.visible());
            self.programs.end_prelude(command);
        }
        self.clock = shared_clock;
        self.scheduler.replace_random(shared_random);
        shared_id.map(|id| self.init.replace_next_id(id)).transpose()?;
        started
    }

    fn run_prelude(
        &mut self,
        start: &Start,
        command: ProcessId,
        observe: &mut dyn FnMut(&Self, Pause),
    ) -> io::Result<()> {
        let mut can_run = self.scheduler.is_current_ready() || self.switch_threads(command)?;
        while can_run && self.may_continue_prelude(command) {
            let thread = self.scheduler.current().tracee().clone();
            let must_switch = match self.run_private_call(start, command, observe) {
                Ok(None) => break,
                Ok(Some(flow)) => flow == Flow::Yield || !self.scheduler.is_current_ready(),
                Err(_) if self.has_ended_alone(&thread, command) => {
                    self.reap_dead();
                    true
                }
                Err(error) => return Err(error),
            };
            if must_switch {
                self.scheduler.retry_within(command);
                can_run = self.switch_threads(command)?;
            }
        }
        observe(self, Pause { calls: self.prelude_calls(command), is_last: true });
        Ok(())
    }

    fn prelude_calls(&self, command: ProcessId) -> u64 {
        self.scheduler.prelude_calls(command, self.clock.now())
    }

    fn may_continue_prelude(&self, command: ProcessId) -> bool {
        let is_short = self.prelude_calls(command) < CALLS_MAX && !self.report.has_much_output(command);
        is_short && !self.setup.stop.load(Relaxed)
    }

    /// Runs the current thread to its next stop, and handles that. Returns `None` if the prelude ends before it.
    fn run_private_call(
        &mut self,
        start: &Start,
        command: ProcessId,
        observe: &mut dyn FnMut(&Self, Pause),
    ) -> io::Result<Option<Flow>> {
        let stop = self.run_to_stop(0)?.stop;
        if stop == Stop::CallEntry {
            let caller = Caller::arrived(self.scheduler.current().tracee().clone());
            let privacy = self.privacy(start, &caller, decode(caller.registers.number(), &caller.args));
            if privacy != Privacy::Private {
                // From here, the thread makes the same call again.
                caller.registers.rewound().store(caller.tid)?;
                if privacy == Privacy::Shared {
                    return Ok(None);
                }
                observe(self, Pause { calls: self.prelude_calls(command), is_last: false });
                caller.registers.store(caller.tid)?;
            }
        }
        self.handle_stop(stop).map(Some)
    }

    /// Returns whether `thread` has died, and the command's main process has not.
    fn has_ended_alone(&self, thread: &Tracee, command: ProcessId) -> bool {
        let main = self.programs.command(command).main_process();
        let is_main_alive = self.scheduler.threads().any(|it| it.tracee().tid == main && !it.tracee().is_dying());
        is_main_alive && thread.is_dying() && thread.tracer.watchdog.verdict().is_none()
    }

    /// Makes the command's next thread current that can run. Returns false if all of them wait.
    fn switch_threads(&mut self, command: ProcessId) -> io::Result<bool> {
        while self.scheduler.choose_among(self.clock.now(), |thread| thread.command() == command) {
            if let Some((wait, wakeup)) = self.scheduler.unpark() {
                self.continue_wait(wait, Some(wakeup))?;
            }
            if self.scheduler.is_current_ready() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
