//! The state of an application's processes, for the progress display. A run writes it, and never reads it.

use std::{
    mem,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// Further output is dropped until the display has caught up. Waiting for a slow reader would delay a live run.
const NOTICES_MAX: usize = 50_000;

/// Follows one run, and the further runs that its verdict needs. All texts are masked and printable.
#[derive(Debug, Default)]
pub struct Monitor {
    wants_output: bool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    status: Status,
    notices: Vec<Notice>,
}

#[derive(Clone, Debug, Default)]
pub struct Status {
    pub stage: Stage,
    /// The time on the run's clock.
    pub elapsed: Duration,
    /// The number of runs that have begun, including those for a comparison or a confirmation.
    pub runs: u32,
    pub not_ready: Vec<NotReady>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    #[default]
    StartingBroker,
    StartingProcesses,
    Load,
    Finishing,
    /// A check has failed, and may still pass later.
    Rechecking,
    Stacks,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotReady {
    pub name: String,
    pub last_line: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    Output {
        process: String,
        line: String,
    },
    OutputDropped {
        lines: u64,
    },
    /// The following output belongs to a further run.
    FurtherRun,
    /// A table differs from that of a run without faults. Further runs may still explain it.
    Provisional {
        table: String,
        sentence: String,
    },
    /// A process has crashed repeatedly before the first fault. `how` is a predicate: "exited with status 1".
    CrashLoop {
        process: String,
        how: String,
        last_line: Option<String>,
    },
}

impl Monitor {
    pub fn new(wants_output: bool) -> Self {
        Self { wants_output, state: Mutex::default() }
    }

    pub fn wants_output(&self) -> bool {
        self.wants_output
    }

    pub fn begin_run(&self) {
        let State { status, notices } = &mut *self.lock();
        *status = Status { stage: Stage::StartingProcesses, runs: status.runs + 1, ..Status::default() };
        if status.runs > 1 && self.wants_output {
            notices.push(Notice::FurtherRun);
        }
    }

    pub fn update(&self, change: impl FnOnce(&mut Status)) {
        change(&mut self.lock().status);
    }

    pub fn notify(&self, notice: Notice) {
        let notices = &mut self.lock().notices;
        if notices.len() < NOTICES_MAX || !matches!(notice, Notice::Output { .. }) {
            return notices.push(notice);
        }

        match notices.last_mut() {
            Some(Notice::OutputDropped { lines }) => *lines += 1,
            _ => notices.push(Notice::OutputDropped { lines: 1 }),
        }
    }

    pub fn status(&self) -> Status {
        self.lock().status.clone()
    }

    pub fn take_notices(&self) -> Vec<Notice> {
        mem::take(&mut self.lock().notices)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
