//! One process of the application, across its restarts.

use std::{ffi::OsString, process::ExitStatus, rc::Rc};

use ferret_history::nanos;
use ferret_reports::{ProcessLife, ProcessRecord};
use ferret_scenario::application::{Process, Restart};

use super::launcher::{Launcher, SharedOutput, describe_exit, spawn};
use crate::{
    Host, Signal, Variables,
    proxy::{interceptor::Owner, relay::Ending},
    recording::{SECOND, Time},
};

/// A process is killed this long after SIGTERM.
const STOP_TIMEOUT: Time = 10 * SECOND;
const BACKOFF_MAX: Time = 2 * SECOND;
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

pub struct Instance {
    pub spec: Rc<Process>,
    pub owner: Rc<Owner>,
    pub state: State,
    pub output: SharedOutput,
    pub lives: Vec<ProcessLife>,
    /// Why the process violates `app-command`.
    pub failure: Option<String>,
    /// When the process first failed by itself, and how.
    pub first_crash: Option<(Time, String)>,
    /// The numbers of faults that keep the process down, and that keep it paused.
    pub held_down: u32,
    pub paused: u32,
    /// The words of the command after `--`, if this is that command.
    pub(super) attached: Option<Vec<OsString>>,
    pub(super) variables: Variables,
    /// Whether the next exit is followed by a start, if Ferret overrides the restart policy.
    restarts: Option<bool>,
    failures: u32,
    progress_at_start: u64,
}

impl Instance {
    pub(super) fn new(spec: &Rc<Process>, owner: Rc<Owner>, variables: Variables, output: SharedOutput) -> Self {
        let (lives, failure, held_down, paused, attached, restarts, failures, progress_at_start) = Default::default();
        let (spec, state) = (Rc::clone(spec), State::Waiting);
        Self {
            spec,
            owner,
            state,
            output,
            lives,
            failure,
            first_crash: None,
            held_down,
            paused,
            attached,
            variables,
            restarts,
            failures,
            progress_at_start,
        }
    }

    pub fn is_alive(&self) -> bool {
        matches!(self.state, State::Running | State::Stopping(_))
    }

    /// Returns whether the process has failed repeatedly without progress, and has not stayed up since.
    pub fn is_looping(&self, now: Time) -> bool {
        let is_young = self.lives.last().is_some_and(|life| life.to_ns.is_some() || now < life.from_ns + BACKOFF_MAX);
        self.failures >= FAILURES_MAX / 2 && !self.is_over() && is_young
    }

    pub fn is_busy(&self) -> bool {
        self.owner.child.borrow().as_ref().is_some_and(|child| child.is_busy())
    }

    pub fn is_over(&self) -> bool {
        matches!(self.state, State::Finished | State::Down)
    }

    /// Handles an exit, and starts or kills the process if that is due. `is_calm` is false while faults can make the
    /// process fail.
    pub(super) fn poll(&mut self, host: &mut impl Host, launcher: &Launcher, is_calm: bool) {
        let now = launcher.recorder.now();
        let status = self.owner.child.borrow().as_ref().and_then(|child| child.status());
        match (self.state, status) {
            (_, Some(status)) => {
                let is_clean = self.state == State::Running && status.success();
                launcher.recorder.write().exits.entry(self.owner.name.clone()).or_default().push((now, is_clean));
                self.exited(now, status, is_calm);
            }
            (State::Due(at), _) if at <= now && self.held_down == 0 => self.start(host, launcher),
            (State::Stopping(at), _) if at <= now => _ = self.owner.signal(Signal::Kill),
            _ => {}
        }
    }

    fn start(&mut self, host: &mut impl Host, launcher: &Launcher) {
        let mut launch = launcher.prepare(&self.owner.name, &self.spec.command, &self.variables, &self.output);
        if let Some(words) = &self.attached {
            (launch.words, launch.folder, launch.is_attached) = (words.clone(), ".".into(), true);
        }
        match spawn(host, launch) {
            Ok(child) => {
                self.owner.child.replace(Some(child));
                self.lives.push(ProcessLife { from_ns: launcher.recorder.now(), to_ns: None, end: None });
                (self.state, self.progress_at_start) = (State::Running, self.owner.progress.get());
            }
            Err(why) => (self.state, self.failure) = (State::Down, Some(why)),
        }
    }

    fn exited(&mut self, now: Time, status: ExitStatus, is_calm: bool) {
        self.owner.child.take();
        self.output.borrow_mut().end_line();
        let (life, how) = (self.lives.last_mut().expect("the process has started"), describe_exit(status));
        life.to_ns = Some(now);
        life.end.get_or_insert(how.clone());
        let has_failed = self.state == State::Running && !status.success();
        if has_failed && self.first_crash.is_none() {
            self.first_crash = Some((now, format!("{} {how}{}", self.owner.name, self.output.borrow().tail())));
        }
        let is_looping = has_failed && self.owner.progress.get() == self.progress_at_start;
        // During a fault the count still grows, for the backoff, but stays well below the limit.
        self.failures =
            if is_looping { (self.failures + 1).min(if is_calm { FAILURES_MAX } else { FAILURES_MAX / 2 }) } else { 0 };
        let by_policy = match self.spec.restart {
            Restart::Never => false,
            Restart::OnFailure => !status.success(),
            Restart::Always => true,
        };
        if self.restarts.take().unwrap_or(by_policy) && self.failures < FAILURES_MAX {
            let delay = nanos(self.spec.restart_delay);
            self.state = State::Due(now + delay.max(BACKOFF_MAX.min(delay << self.failures.saturating_sub(1))));
            return;
        }
        self.state = if self.state == State::Running && !has_failed { State::Finished } else { State::Down };
        if has_failed {
            let what = match (&self.attached, by_policy) {
                (Some(_), _) => format!("the command failed ({status})"),
                (None, true) => format!("{} {how}, again and again", self.owner.name),
                (None, false) => format!("{} {how}, and has no `restart` policy", self.owner.name),
            };
            self.failure.get_or_insert(what + &self.output.borrow().tail());
        }
    }

    /// Sends SIGKILL or SIGTERM. `restarts` overrides the restart policy. Returns false if the process is not running.
    pub fn end(&mut self, now: Time, signal: Signal, restarts: Option<bool>, description: &str) -> bool {
        if !self.owner.signal(signal) {
            return false;
        }
        if signal == Signal::Kill {
            self.owner.for_each_relay(|relay| relay.end(Ending::Crashed).into());
        }
        (self.state, self.restarts) = (State::Stopping(now + STOP_TIMEOUT), self.restarts.or(restarts));
        self.lives.last_mut().into_iter().for_each(|life| life.end = Some(description.to_owned()));
        true
    }

    /// Stops the process permanently.
    pub fn retire(&mut self, now: Time) {
        match self.state {
            State::Running => _ = self.end(now, Signal::Terminate, None, "was stopped at the end"),
            State::Waiting | State::Due(_) => self.state = State::Down,
            State::Stopping(_) | State::Finished | State::Down => {}
        }
        self.restarts = Some(false);
    }

    pub(super) fn record(&self) -> ProcessRecord {
        ProcessRecord::new(self.owner.name.clone(), self.lives.clone(), self.output.borrow().lines())
    }
}
