//! One process of the application, across its restarts.

use std::{ffi::OsString, process::ExitStatus, rc::Rc};

use ferret_analysis::ledger::recording::{Consumer, DIRECT_REPLY, EndCause, Exit, ExitCause, Recording, SECOND, Time};
use ferret_events::nanos;
use ferret_record::{ProcessLife, ProcessRecord, QuotedOutput};
use ferret_scenario::{
    application::{Process, Ready, Restart, Role},
    environment::Variables,
};

use super::{
    launcher::{Launcher, SharedOutput, describe_exit, spawn},
    replacement::Replacement,
};
use crate::{
    host::Host,
    proxy::{
        amqp::{interceptor::Owner, relay::Ending},
        machine::{Signal, Sleep},
    },
};

/// A process is killed this long after SIGTERM.
const STOP_TIMEOUT: Time = 10 * SECOND;
const BACKOFF_MAX: Time = 2 * SECOND;
/// The limit on the delay of a restart while a fault lasts.
const FAULT_BACKOFF_MAX: Time = 60 * SECOND;
/// The first delay of Kubernetes for a crash loop.
const CRASH_LOOP_BACKOFF: Time = 10 * SECOND;
/// A process is not restarted after this many failures in a row without a fault, a confirm or an ack.
const FAILURES_MAX: u32 = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The process waits for its dependencies.
    Waiting,
    /// The process starts at this time, unless a fault keeps it down.
    Due(Time),
    Running,
    /// Ferret has signalled the process, and kills it at this time.
    Stopping(Time),
    /// The process has exited by itself with status 0.
    Finished,
    Down,
}

/// Whether faults can be the reason why a process fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultState {
    Active,
    Recent,
    None,
}

/// An exit that no step caused, and that is not the normal end of the process's work.
pub struct Crash {
    pub at: Time,
    /// How the process ended, such as "exited with status 1".
    pub how: String,
    /// A sentence with the last lines of its output, or nothing.
    pub output: QuotedOutput,
}

pub struct Instance {
    pub spec: Rc<Process>,
    pub owner: Rc<Owner>,
    pub state: State,
    pub output: SharedOutput,
    pub lives: Vec<ProcessLife>,
    /// Why the process violates `app-command`.
    pub failure: Option<String>,
    /// The last lines of output before `failure`.
    pub failure_output: QuotedOutput,
    pub first_crash: Option<Crash>,
    pub crashes: usize,
    /// The numbers of faults that keep the process down, and that keep it paused.
    pub held_down: u32,
    pub paused: u32,
    /// The words of the command after `--`, if this is that command.
    pub(super) attached: Option<Vec<OsString>>,
    pub(super) variables: Variables,
    /// Whether the next exit is followed by a start, if Ferret overrides the restart policy.
    pub(super) restarts: Option<bool>,
    pub(super) replacement: Replacement,
    /// When Ferret began to stop the process permanently, and not for a step.
    retired_at: Option<Time>,
    failures: u32,
    /// The time of the first of these failures.
    failing_since: Time,
    /// While a long fault postpones a restart: the time at which it would be due otherwise.
    due_without_fault: Option<Time>,
    progress_at_start: u64,
    /// The number of faults that stall its disk.
    disk_stalls: u32,
    /// The number of calls that waited for the disk in its earlier lives, and in all before the current stall.
    stalled_in_earlier_lives: u64,
    stalled_before: u64,
}

impl Instance {
    pub(super) fn new(spec: &Rc<Process>, owner: Rc<Owner>, variables: Variables, output: SharedOutput) -> Self {
        Self {
            spec: Rc::clone(spec),
            owner,
            state: State::Waiting,
            output,
            lives: Vec::new(),
            failure: None,
            failure_output: QuotedOutput::default(),
            first_crash: None,
            crashes: 0,
            held_down: 0,
            paused: 0,
            attached: None,
            variables,
            restarts: None,
            retired_at: None,
            failures: 0,
            failing_since: 0,
            due_without_fault: None,
            progress_at_start: 0,
            disk_stalls: 0,
            stalled_in_earlier_lives: 0,
            stalled_before: 0,
            replacement: Replacement::None,
        }
    }

    /// Returns whether this is a program of the user's with `role = "load"`, such as a test suite.
    pub fn is_own_load(&self) -> bool {
        self.spec.role == Role::Load && !self.spec.is_simple_load()
    }

    pub fn is_alive(&self) -> bool {
        matches!(self.state, State::Running | State::Stopping(_))
    }

    /// Returns whether the process has failed repeatedly without progress, and has not stayed up since.
    pub fn is_looping(&self, now: Time) -> bool {
        let is_young = self.lives.last().is_some_and(|life| life.to_ns.is_some() || now < life.from_ns + BACKOFF_MAX);
        let keeps_failing = self.failures >= FAILURES_MAX / 2 && !self.is_over();
        keeps_failing && is_young
    }

    /// Returns when the passing of time alone can change the result of [`Self::poll`] or [`Self::is_looping`].
    pub(super) fn next_deadline(&self, now: Time) -> Option<Time> {
        let stayed_up = self.lives.last().map(|life| life.from_ns + BACKOFF_MAX).filter(|at| *at > now);
        let due = match self.state {
            State::Due(at) | State::Stopping(at) => Some(at),
            State::Waiting | State::Running | State::Finished | State::Down => None,
        };
        stayed_up.into_iter().chain(due).min()
    }

    pub fn sleeps(&self) -> Vec<Sleep> {
        self.owner.child.borrow().as_ref().map_or_else(Vec::new, |child| child.sleeps())
    }

    /// Returns the times at which the process has written files, in order.
    pub fn file_writes(&self, now: Time) -> Vec<Time> {
        let ages = self.owner.child.borrow().as_ref().map_or_else(Vec::new, |child| child.write_ages());
        ages.into_iter().map(|age| now.saturating_sub(ferret_events::nanos(age))).collect()
    }

    pub fn is_busy(&self) -> bool {
        self.owner.child.borrow().as_ref().is_some_and(|child| child.is_busy())
    }

    pub fn is_over(&self) -> bool {
        matches!(self.state, State::Finished | State::Down)
    }

    /// Handles an exit, and starts or kills the process if that is due.
    pub(super) fn poll(&mut self, host: &mut impl Host, launcher: &Launcher, faults: FaultState) {
        let now = launcher.recorder.now();
        if let Some(due) = self.due_without_fault.take_if(|_| faults != FaultState::Active)
            && let State::Due(postponed) = &mut self.state
        {
            *postponed = due.min(*postponed);
        }
        let status = self.owner.child.borrow().as_ref().and_then(|child| child.status());
        match (self.state, status) {
            (_, Some(status)) => {
                let exit =
                    Exit { at: now, working_until: self.retired_at.unwrap_or(now), cause: self.exit_cause(status) };
                self.output.borrow_mut().end_line();
                self.note_crash(exit, status, &launcher.recorder.read());
                launcher.recorder.write().exits.entry(self.owner.name.clone()).or_default().push(exit);
                self.exited(now, status, faults);
                if faults == FaultState::Active && host.avoids_restarts() {
                    self.postpone_restart(now);
                }
            }
            (State::Due(at), _) if at <= now && self.held_down == 0 => self.start(host, launcher),
            (State::Stopping(at), _) if at <= now => _ = self.owner.signal(Signal::Kill),
            _ => {}
        }
    }

    fn start(&mut self, host: &mut impl Host, launcher: &Launcher) {
        let mut launch = launcher.prepare(&self.owner.name, &self.spec.command, &self.variables, &self.output);
        if let Some(words) = &self.attached {
            launch.words = words.clone();
            launch.folder = ".".into();
            launch.is_attached = true;
        }
        match spawn(host, launch) {
            Ok(child) => {
                child.join_links();
                if self.disk_stalls > 0 {
                    child.set_disk_stalled(true);
                }
                self.owner.child.replace(Some(child));
                if self.paused > 0 {
                    self.owner.signal(Signal::Pause);
                }
                self.lives.push(ProcessLife { from_ns: launcher.recorder.now(), to_ns: None, end: None });
                self.state = State::Running;
                self.progress_at_start = self.owner.progress.get();
            }
            Err(error) => {
                self.state = State::Down;
                self.failure = Some(error.to_string());
            }
        }
    }

    fn exit_cause(&self, status: ExitStatus) -> ExitCause {
        match (self.state, status.success()) {
            (State::Running, true) => ExitCause::Finished,
            (State::Running, false) => ExitCause::Failed,
            _ if self.retired_at.is_some() => ExitCause::Retired,
            (_, true) => ExitCause::Stopped,
            (_, false) => ExitCause::Killed,
        }
    }

    fn note_crash(&mut self, exit: Exit, status: ExitStatus, recording: &Recording) {
        let is_crash = match exit.cause {
            // The failure of a job is reported as a start failure.
            _ if self.spec.role == Role::Job => false,
            ExitCause::Failed => true,
            ExitCause::Finished => self.has_quit(recording),
            ExitCause::Killed | ExitCause::Stopped | ExitCause::Retired => false,
        };
        if is_crash {
            self.crashes += 1;
            let crash = || Crash { at: exit.at, how: describe_exit(status), output: self.output.borrow().tail() };
            self.first_crash = self.first_crash.take().or_else(|| Some(crash()));
        }
    }

    /// Returns whether an exit with status 0 ends a process that should stay up: a server or consumer that is always
    /// restarted, or a consumer whose subscription was interrupted.
    fn has_quit(&self, recording: &Recording) -> bool {
        let started = self.lives.last().map_or(0, |life| life.from_ns);
        let mut of_this_life = recording.consumers.iter().rev().take_while(|consumer| consumer.asked >= started);
        // A publisher may subscribe to the replies to its requests.
        let is_own = |consumer: &&Consumer| {
            recording.client_name(consumer.channel) == self.owner.name
                && *recording.queue(consumer.queue).name != *DIRECT_REPLY
        };
        let last_consumer = of_this_life.find(is_own);
        let was_interrupted =
            last_consumer.and_then(|it| it.end.as_ref()).is_some_and(|(_, end)| *end != EndCause::ByClient);
        let is_server = last_consumer.is_some() || self.spec.role == Role::Helper || self.spec.ready != Ready::Started;
        let should_stay_up = is_server && self.spec.restart == Restart::Always;
        was_interrupted || should_stay_up
    }

    fn exited(&mut self, now: Time, status: ExitStatus, faults: FaultState) {
        self.stalled_in_earlier_lives += self.owner.child.take().map_or(0, |child| child.stalled_calls());
        let life = self.lives.last_mut().expect("the process has started");
        let how = describe_exit(status);
        life.to_ns = Some(now);
        life.end.get_or_insert(how.clone());
        let has_failed = self.state == State::Running && !status.success();
        let is_looping = has_failed && self.owner.progress.get() == self.progress_at_start;
        // During a fault the count still grows, for the backoff, but stays well below the limit.
        let failures_max = if faults == FaultState::None { FAILURES_MAX } else { FAILURES_MAX / 2 };
        if !is_looping || self.failures == 0 {
            self.failing_since = now;
        }
        self.failures = if is_looping { failures_max.min(self.failures + 1) } else { 0 };
        let by_policy = match self.spec.restart {
            Restart::Never => false,
            Restart::OnFailure => !status.success(),
            Restart::Always => true,
        };
        if self.restarts.take().unwrap_or(by_policy) && self.failures < FAILURES_MAX {
            let delay = nanos(self.spec.restart_delay);
            let due = now + delay.max(BACKOFF_MAX.min(delay << self.failures.saturating_sub(1)));
            // As under an orchestrator, the delay keeps growing in a long outage.
            let failing_for = now - self.failing_since;
            let is_postponed = faults == FaultState::Active && failing_for > BACKOFF_MAX;
            let postponed = if is_postponed { now + FAULT_BACKOFF_MAX.min(failing_for / 2) } else { due };
            self.due_without_fault = is_postponed.then_some(due);
            self.state = State::Due(due.max(postponed));
            return;
        }
        self.state = if self.state == State::Running && !has_failed { State::Finished } else { State::Down };
        if has_failed && self.failure.is_none() {
            let what = match (&self.attached, by_policy) {
                (Some(_), _) => format!("the command failed ({status})"),
                (None, true) => format!("{} {how} again and again, in a crash loop", self.owner.name),
                (None, false) if self.spec.role == Role::Job => format!("the job {} {how}", self.owner.name),
                (None, false) if self.is_own_load() => format!("the load {} {how}", self.owner.name),
                (None, false) => format!("{} {how}, and has no `restart` policy", self.owner.name),
            };
            self.failure = Some(what);
            self.failure_output = self.output.borrow().tail();
        }
    }

    /// Delays the restart of a process that has failed again at once. The end of the fault ends the delay.
    fn postpone_restart(&mut self, now: Time) {
        if let State::Due(due) = self.state
            && self.failures > 0
            && self.lives.len() > 1
        {
            self.due_without_fault.get_or_insert(due);
            self.state = State::Due(due.max(now + CRASH_LOOP_BACKOFF + 2 * (now - self.failing_since)));
        }
    }

    /// Sends SIGKILL or SIGTERM. `restarts` overrides the restart policy. Returns false if the process is not running.
    pub fn end(&mut self, now: Time, signal: Signal, restarts: Option<bool>, description: &str) -> bool {
        let was_running = self.end_silently(now, signal, restarts, description);
        if was_running && signal == Signal::Kill {
            self.close_connections();
        }
        was_running
    }

    /// Like [`Self::end`], but leaves the connections to the broker open.
    pub fn end_silently(&mut self, now: Time, signal: Signal, restarts: Option<bool>, description: &str) -> bool {
        if !self.owner.signal(signal) {
            return false;
        }
        self.state = State::Stopping(now + STOP_TIMEOUT);
        self.restarts = self.restarts.or(restarts);
        self.lives.last_mut().into_iter().for_each(|life| life.end = Some(description.to_owned()));
        true
    }

    /// Ends the connections of a killed process to the broker.
    pub fn close_connections(&self) {
        self.owner.for_each_relay(|relay| relay.end(Ending::Crashed).into());
    }

    /// Returns false if the process is not running, or if its host cannot stall a disk.
    pub fn stall_disk(&mut self) -> bool {
        let Some(child) = self.owner.child.borrow().clone() else { return false };
        if self.disk_stalls == 0 {
            self.stalled_before = self.stalled_calls();
        }
        let is_stalled = child.set_disk_stalled(true);
        self.disk_stalls += u32::from(is_stalled);
        is_stalled
    }

    /// Returns the number of calls that have waited.
    pub fn end_disk_stall(&mut self) -> u64 {
        self.disk_stalls -= 1;
        if let Some(child) = self.owner.child.borrow().as_ref().filter(|_| self.disk_stalls == 0) {
            child.set_disk_stalled(false);
        }
        self.stalled_calls() - self.stalled_before
    }

    fn stalled_calls(&self) -> u64 {
        self.stalled_in_earlier_lives + self.owner.child.borrow().as_ref().map_or(0, |child| child.stalled_calls())
    }

    /// Stops the process permanently.
    pub fn retire(&mut self, now: Time) {
        match self.state {
            State::Running => {
                self.retired_at = self.end(now, Signal::Terminate, None, "was stopped at the end").then_some(now)
            }
            State::Waiting | State::Due(_) => self.state = State::Down,
            State::Stopping(_) | State::Finished | State::Down => {}
        }
        self.restarts = Some(false);
    }

    pub(super) fn record(&self) -> ProcessRecord {
        ProcessRecord { name: self.owner.name.clone(), lives: self.lives.clone(), output: self.output.borrow().lines() }
    }
}
