//! Copies the state of the scheduler for a snapshot.

use rand_pcg::Pcg64Mcg;
use serde::{Deserialize, Serialize};

use super::{
    Group, Scheduler, Thread,
    audit::Audit,
    threads::{State, WithoutCall},
    wakeups::Parked,
};
use crate::{
    ProcessId,
    clock::Nanos,
    guest::{
        Pid,
        arch::{ExtendedRegisters, Registers},
        call::{Args, would_sleep},
        tracee::{Stop, pending_signals},
    },
    kernel::{Obstacle, Restored},
    log::ThreadName,
    wait::SavedWait,
};

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SavedScheduler {
    #[serde(with = "crate::stored::generator")]
    random: Pcg64Mcg,
    threads: Vec<SavedThread>,
    threads_created: u64,
    current: Option<usize>,
    groups: Vec<Group>,
    audit: Audit,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SavedThread {
    original: Pid,
    name: ThreadName,
    inner_id: Pid,
    command: ProcessId,
    state: SavedState,
    signalled: bool,
    last_call: u64,
    last_args: Args,
    busy: WithoutCall,
}

#[derive(Clone, Serialize, Deserialize)]
enum SavedState {
    Ready,
    Parked { wait: Box<SavedWait>, retry: bool, woken: bool },
    Delayed(Nanos),
    Stalled,
    Syncing(u64),
}

impl Thread {
    /// Fails unless the thread's registers are all that it needs to continue.
    pub fn save(&self) -> Result<SavedThread, Obstacle> {
        let is_between_calls = match self.tracee.last_stop() {
            Stop::CallEntry => true,
            // The kernel may still restart the call, or restore its signal mask.
            Stop::CallExit | Stop::Idle | Stop::Signal(_) | Stop::Preempted(_) => {
                !would_sleep(Registers::load(self.tracee.tid)?.result())
            }
            Stop::Spawned { .. } | Stop::Exec => false,
        };
        let state = match &self.state {
            _ if !is_between_calls || !ExtendedRegisters::can_be_saved(&self.tracee) => {
                return Err(Obstacle::Transition);
            }
            State::Ready => SavedState::Ready,
            State::Parked(Parked { wait, retry, woken }) => {
                let wait = Box::new(wait.save().ok_or(Obstacle::Transition)?);
                SavedState::Parked { wait, retry: *retry, woken: *woken }
            }
            State::Delayed(end) => SavedState::Delayed(*end),
            State::Stalled => SavedState::Stalled,
            State::Syncing(ticket) => SavedState::Syncing(*ticket),
            State::Vforked(_) | State::Zombie => return Err(Obstacle::Transition),
        };
        if self.deliver != 0 || pending_signals(&self.tracee.proc_file("status")) != 0 {
            return Err(Obstacle::PendingSignal);
        }
        let Self { inner_id, command, signalled, last_call, last_args, busy, .. } = *self;
        let name = self.name.clone();
        Ok(SavedThread {
            original: self.tracee.tid,
            name,
            inner_id,
            command,
            state,
            signalled,
            last_call,
            last_args,
            busy,
        })
    }
}

impl Scheduler {
    /// `threads` has the result of [`Thread::save`] for each thread.
    pub fn save(&self, threads: Vec<SavedThread>) -> SavedScheduler {
        SavedScheduler {
            random: self.random.clone(),
            threads,
            threads_created: self.threads_created,
            current: self.current,
            groups: self.groups.clone(),
            audit: self.audit.clone(),
        }
    }

    /// Replaces the state of a scheduler that has no command.
    pub fn restore(&mut self, saved: &SavedScheduler, restored: &Restored) {
        self.adopt(saved, restored);
        self.audit = saved.audit.clone();
        self.clear_suspects();
    }

    /// Adds the saved commands after the present ones, and continues with the saved draws and current thread.
    pub fn adopt(&mut self, saved: &SavedScheduler, restored: &Restored) {
        self.random = saved.random.clone();
        self.current = saved.current.map(|index| self.threads.len() + index);
        for thread in &saved.threads {
            let SavedThread { inner_id, signalled, last_call, last_args, busy, .. } = *thread;
            let tracee = restored.thread(thread.original).clone();
            let state = match thread.state {
                SavedState::Ready => State::Ready,
                SavedState::Parked { ref wait, retry, woken } => {
                    State::Parked(Parked { wait: wait.restore(&tracee, restored), retry, woken })
                }
                SavedState::Delayed(end) => State::Delayed(end),
                SavedState::Stalled => State::Stalled,
                SavedState::Syncing(ticket) => State::Syncing(ticket),
            };
            let name = ThreadName { number: self.threads_created + thread.name.number, ..thread.name.clone() };
            let command = ProcessId(self.groups.len() + thread.command.0);
            self.threads.push(Thread {
                tracee,
                name,
                inner_id,
                command,
                state,
                signalled,
                deliver: 0,
                last_call,
                last_args,
                busy,
            });
        }
        self.threads_created += saved.threads_created;
        self.groups.extend_from_slice(&saved.groups);
    }
}
