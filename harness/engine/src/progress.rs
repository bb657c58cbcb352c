//! The progress of a run, readable from other threads.

pub mod monitor;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU8, AtomicU64, Ordering},
    },
    time::Duration,
};

use self::monitor::Monitor;

/// A run's virtual time and phase. The simulation thread writes them and the progress display reads them. They never
/// affect the run.
#[derive(Debug, Default)]
pub struct Progress {
    virtual_ns: AtomicU64,
    phase: AtomicU8,
    advances: AtomicU64,
    monitor: Option<Arc<Monitor>>,
}

/// The current phase of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The cluster starts and elects its leaders.
    Starting,
    /// Clients publish and consume, faults happen.
    Load,
    /// The queues are emptied.
    Drain,
    /// The checkers read the history.
    Judging,
    Done,
}

impl Phase {
    const ALL: [Self; 5] = [Self::Starting, Self::Load, Self::Drain, Self::Judging, Self::Done];

    pub fn name(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Load => "load",
            Self::Drain => "drain",
            Self::Judging => "judging",
            Self::Done => "done",
        }
    }
}

impl Progress {
    pub fn with_monitor(monitor: Arc<Monitor>) -> Self {
        Self { monitor: Some(monitor), ..Self::default() }
    }

    /// Returns a new value that reports to the same monitor.
    pub fn fork(&self) -> Self {
        Self { monitor: self.monitor.clone(), ..Self::default() }
    }

    pub fn monitor(&self) -> Option<&Arc<Monitor>> {
        self.monitor.as_ref()
    }

    pub fn set_virtual_time(&self, now: Duration) {
        self.virtual_ns.store(u64::try_from(now.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Counts one executed tick, or one jump over idle ticks.
    pub fn count_advance(&self) {
        // Only the simulation thread writes.
        self.advances.store(self.advances() + 1, Ordering::Relaxed);
    }

    pub fn advances(&self) -> u64 {
        self.advances.load(Ordering::Relaxed)
    }

    pub fn enter(&self, phase: Phase) {
        self.phase.store(phase as u8, Ordering::Relaxed);
    }

    pub fn virtual_time(&self) -> Duration {
        Duration::from_nanos(self.virtual_ns.load(Ordering::Relaxed))
    }

    pub fn phase(&self) -> Phase {
        Phase::ALL[usize::from(self.phase.load(Ordering::Relaxed)).min(Phase::ALL.len() - 1)]
    }
}
