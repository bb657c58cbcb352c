//! Formats the parts of a progress line.

use std::time::Duration;

use ferret_engine::progress::monitor::{NotReady, Stage, Status};

const BAR_CELLS: usize = 12;
/// The first runs also make snapshots and runs for comparison, so an earlier estimate would be far too high.
const ESTIMATE_RUNS_MIN: usize = 3;

/// How far a command has come.
#[derive(Clone, Copy)]
pub(crate) struct Count {
    /// "points" or "runs".
    pub(crate) unit: &'static str,
    pub(crate) done: usize,
    /// `None` for an open range of seeds.
    pub(crate) planned: Option<usize>,
    pub(crate) failed: usize,
    /// The wall time since the first of these runs began.
    pub(crate) spent: Duration,
    pub(crate) budget_left: Option<Duration>,
}

impl Count {
    /// Returns `[===         ] 10/40 points, 1 failed, 1:30 left`.
    pub(super) fn line(self, has_bar: bool) -> String {
        let Self { unit, done, failed, .. } = self;
        let count = match self.planned {
            Some(planned) if has_bar => {
                let bar = "=".repeat(BAR_CELLS * done / planned.max(1));
                format!("[{bar:BAR_CELLS$}] {done}/{planned}")
            }
            Some(planned) => format!("{done}/{planned}"),
            None => done.to_string(),
        };

        let left = self.estimate().into_iter().chain(self.budget_left).min();
        let left = left.map(|left| format!(", {} left", clock(left))).unwrap_or_default();
        format!("{count} {unit}, {failed} failed{left}")
    }

    fn estimate(self) -> Option<Duration> {
        let waiting = self.planned?.saturating_sub(self.done);
        (self.done >= ESTIMATE_RUNS_MIN).then(|| self.spent.mul_f64(waiting as f64 / self.done as f64))
    }
}

/// Returns `1:30` or `2:01:30`.
pub(super) fn clock(time: Duration) -> String {
    let seconds = time.as_secs();
    match seconds / 3600 {
        0 => format!("{}:{:02}", seconds / 60, seconds % 60),
        hours => format!("{hours}:{:02}:{:02}", seconds / 60 % 60, seconds % 60),
    }
}

pub(super) fn stage(status: &Status) -> String {
    let name = match status.stage {
        Stage::StartingBroker => return "starting the broker".to_owned(),
        Stage::Stacks => return "taking stacks".to_owned(),
        Stage::StartingProcesses => "starting",
        Stage::Load => "load",
        Stage::Finishing => "finishing",
        Stage::Rechecking => "waiting to repeat a failed check",
    };
    let run = if status.runs > 1 { format!(" of run {}", status.runs) } else { String::new() };
    format!("{name}, at {} s{run}", status.elapsed.as_secs())
}

/// Returns a line for each process that the start is waiting for.
pub(super) fn not_ready(status: &Status) -> Vec<String> {
    if status.stage != Stage::StartingProcesses {
        return Vec::new();
    }

    let lines = status.not_ready.iter().map(|NotReady { name, last_line }| match last_line {
        Some(line) => format!("waiting for {name}: {line}"),
        None => format!("waiting for {name}"),
    });
    lines.collect()
}

/// Returns the start of `line` that fits into `columns`. A character outside ASCII may need two.
pub(super) fn cut(line: &str, columns: usize) -> String {
    let mut used = 0;
    let fitting = line.chars().take_while(|character| {
        used += if character.is_ascii() { 1 } else { 2 };
        used <= columns
    });
    fitting.collect()
}
