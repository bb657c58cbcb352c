//! The *prelude* of a program: its start, up to the first call that could observe or affect another process.
//!
//! A program that is started with a prelude runs alone until then, as if the machine had preferred it. The prelude has
//! its own clock, draws and process ids. So it depends only on its [`Start`], and
//! an [image](crate::image) can stand for it. With or without an image, the run is the same.

use std::{io, mem, ops::Range, sync::atomic::Ordering::Relaxed, time::Duration};

use rand::SeedableRng;
use rand_pcg::Pcg64Mcg;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Flow, Snapshot, Supervisor};
use crate::{
    ProcessId,
    clock::Nanos,
    files::ChangedPaths,
    guest::{
        Caller, Pid,
        call::{Call, FileCall, Reach, SocketCall, WaitKind},
        decode::{decode, reach_of_plain_call},
        tracee::Stop,
    },
    programs::{Program, hash_of_start},
};

/// A prelude ends after this many calls and reads of a clock.
const CALLS_MAX: u64 = 200_000;
/// The ids for preludes. They are below the smallest usual `pid_max`, and above those that most runs reach.
const IDS: Range<Pid> = 10_000..32_000;
const IDS_PER_START: Pid = 100;
const WRITING: i32 = libc::O_ACCMODE | libc::O_CREAT | libc::O_TRUNC;

/// All that a prelude depends on, besides the supervisor's setup.
#[derive(Clone, PartialEq)]
pub(crate) struct Start {
    program: Program,
    time: Nanos,
    /// The number of earlier commands with its name.
    ordinal: usize,
    /// Free ids for its threads, if there are any.
    pub ids: Option<Range<Pid>>,
    /// An image is built from the files at the start of the run, so a prelude ends before it sees one of these.
    changed: ChangedPaths,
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
        Start { program: program.clone(), time: self.clock.prelude_start(time), ordinal, ids, changed }
    }

    /// Starts a command, and runs its prelude. That continues from `image`, if there is one.
    ///
    /// `observe` is called before each new socket, and at the end. If the program cannot continue, the next step fails.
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
        let started = match image {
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
        let calls = |supervisor: &Self| supervisor.scheduler.prelude_calls(command, supervisor.clock.now());
        while calls(self) < CALLS_MAX && !self.report.has_much_output(command) && !self.setup.stop.load(Relaxed) {
            if !self.scheduler.is_current_ready() && !self.switch_threads()? {
                break;
            }
            let stop = self.run_to_stop()?.stop;
            if stop == Stop::CallEntry {
                let caller = Caller::arrived(self.scheduler.current().tracee().clone());
                let call = decode(caller.registers.number(), &caller.args);
                let is_private = self.is_private(start, &caller, call);
                if !is_private || matches!(call, Call::Socket(SocketCall::Create)) {
                    // From here, the thread makes the same call again.
                    caller.registers.rewound().store(caller.tid)?;
                    if !is_private {
                        break;
                    }
                    observe(self, Pause { calls: calls(self), is_last: false });
                    caller.registers.store(caller.tid)?;
                }
            }
            let flow = self.handle_stop(stop)?;
            if flow == Flow::Yield || !self.scheduler.is_current_ready() {
                self.scheduler.retry_within_command();
                if !self.switch_threads()? {
                    break;
                }
            }
        }
        observe(self, Pause { calls: calls(self), is_last: true });
        Ok(())
    }

    /// Makes the command's next thread current that can run. Returns false if all of them wait.
    fn switch_threads(&mut self) -> io::Result<bool> {
        while self.scheduler.choose_within_command(self.clock.now()) {
            if let Some((wait, wakeup)) = self.scheduler.unpark() {
                self.continue_wait(wait, Some(wakeup))?;
            }
            if self.scheduler.is_current_ready() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether a call neither observes nor affects another process. All of the caller's descriptors come from
    /// such calls, except the one for its output, which an image keeps.
    fn is_private(&self, start: &Start, caller: &Caller, call: Call) -> bool {
        let reach = match call {
            Call::Plain => reach_of_plain_call(caller).unwrap_or(Reach::Others),
            Call::File(FileCall::Open(at, flags)) if flags & WRITING == 0 => Reach::Path(at),
            Call::File(FileCall::Stat(at, _) | FileCall::Access(at)) => Reach::Path(at),
            Call::Socket(call) => return self.sockets.is_probe(caller, call),
            Call::Futex => return caller.args[1] as i32 & libc::FUTEX_PRIVATE_FLAG != 0,
            Call::Transfer(_)
            | Call::File(FileCall::List)
            | Call::Wait(WaitKind::Epoll | WaitKind::Poll | WaitKind::Select | WaitKind::Sleep { .. }, _)
            | Call::Clock(_)
            | Call::Skip(_)
            | Call::Random
            | Call::SystemName
            | Call::Yield
            | Call::GetAffinity
            | Call::GetCpu => Reach::Itself,
            _ => Reach::Others,
        };
        match reach {
            Reach::Itself => true,
            Reach::Path(at) => self.files.is_constant(caller, at, &start.changed),
            Reach::Others => false,
        }
    }
}
