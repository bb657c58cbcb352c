//! Reports the state of a run to the progress display. Nothing here changes the run.

use std::{collections::BTreeSet, time::Duration};

use ferret_analysis::ledger::recording::Time;
use ferret_engine::{
    Scheduler,
    progress::{
        Progress,
        monitor::{Monitor, NotReady, Notice, Stage},
    },
};

use super::{AppRun, checks::CheckRun};
use crate::processes::Awaited;

/// This many crashes without a fault are reported as a loop.
const LOOP_CRASHES_MIN: usize = 2;

/// The state that was last reported to the monitor.
#[derive(Default)]
pub(super) struct Reported {
    /// The name of each process that is not ready, and the number of its writes.
    awaited: Vec<(String, u64)>,
    crash_loops: BTreeSet<String>,
}

impl AppRun<'_> {
    /// Reports to the monitor of `progress`, if it has one. Call this before the first phase.
    pub fn report_to(&mut self, progress: &Progress) {
        if let Some(monitor) = progress.monitor() {
            monitor.begin_run();
            self.services.launcher.monitor = Some(monitor.clone());
        }
    }

    pub(super) fn report_progress(&mut self, scheduler: &Scheduler) {
        let Some(monitor) = self.services.launcher.monitor.clone() else { return };
        let stage = if scheduler.elapsed().is_none() {
            Stage::StartingProcesses
        } else if self.load_ended == Time::MAX {
            Stage::Load
        } else if self.checks.iter().any(CheckRun::has_failed) {
            Stage::Rechecking
        } else {
            Stage::Finishing
        };
        monitor.update(|status| {
            status.stage = stage;
            status.elapsed = Duration::from_nanos(self.recorder.now());
        });

        if stage == Stage::StartingProcesses {
            self.report_awaited(&monitor);
        }
        // Crashing until a fault ends is a correct design.
        if scheduler.started_faults().next().is_none() {
            self.report_crash_loops(&monitor);
        }
    }

    fn report_awaited(&mut self, monitor: &Monitor) {
        // A start is polled at every tick, and masking a line is slow.
        let known = self.reported.awaited.iter().map(|(name, writes)| (name.as_str(), *writes));
        let awaited = self.services.awaited();
        if known.eq(awaited.iter().map(|it| (it.name, it.output.borrow().writes))) {
            return;
        }

        let mut not_ready = Vec::new();
        self.reported.awaited.clear();
        for Awaited { name, is_setup, output } in awaited {
            self.reported.awaited.push((name.to_owned(), output.borrow().writes));
            let name = if is_setup { format!("the setup of {name}") } else { name.to_owned() };
            not_ready.push(NotReady { name, last_line: output.borrow().last_line() });
        }
        monitor.update(|status| status.not_ready = not_ready);
    }

    fn report_crash_loops(&mut self, monitor: &Monitor) {
        for instance in self.services.instances.iter().filter(|it| it.crashes >= LOOP_CRASHES_MIN) {
            if let Some(crash) = &instance.first_crash
                && self.reported.crash_loops.insert(instance.owner.group.clone())
            {
                let process = instance.owner.name.clone();
                let last_line = instance.output.borrow().last_line();
                monitor.notify(Notice::CrashLoop { process, how: crash.how.clone(), last_line });
            }
        }
    }
}
