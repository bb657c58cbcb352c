//! The sequence of phases, and the two traits through which it drives a cluster and its clients.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use ferret_events::{EventKind, nanos, recorder::Recorder};

use crate::{
    Scheduler,
    progress::{Phase, Progress},
};

/// Runs the phases start, load, heal, settle and drain. Returns false if the run was interrupted.
///
/// # Errors
/// The backend's error, if it cannot continue.
pub async fn run_phases<B: Backend>(
    backend: &mut B,
    workload: &mut impl Workload<B>,
    progress: &Progress,
) -> Result<bool, B::Error> {
    let phases = async {
        progress.enter(Phase::Starting);
        workload.start(backend).await?;
        progress.enter(Phase::Load);
        backend.begin_timeline();
        workload.load(backend).await?;
        backend.heal()?;
        workload.settle(backend).await?;
        progress.enter(Phase::Drain);
        workload.drain(backend).await
    };
    completed(phases.await)
}

/// Why a phase ended early.
#[derive(Debug)]
pub enum Halt<E> {
    /// The user stopped the run.
    Interrupted,
    Failed(E),
}

impl<E> From<E> for Halt<E> {
    fn from(error: E) -> Self {
        Self::Failed(error)
    }
}

pub type PhaseResult<E> = Result<(), Halt<E>>;

/// Returns false for an interruption, which is not an error.
///
/// # Errors
/// The error of [`Halt::Failed`].
pub fn completed<E>(result: PhaseResult<E>) -> Result<bool, E> {
    match result {
        Ok(()) => Ok(true),
        Err(Halt::Interrupted) => Ok(false),
        Err(Halt::Failed(error)) => Err(error),
    }
}

/// Whether the steps of the timeline may begin while time passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Faults {
    On,
    Off,
}

/// A cluster with its clock, into which faults can be injected.
#[expect(async_fn_in_trait, reason = "a run is single-threaded, so its futures need not be Send")]
pub trait Backend {
    type Error;

    /// The load phase begins after this time, even if no client has published.
    const START_TIMEOUT: Duration;

    /// Returns the recorder, which also has the run's clock.
    fn recorder(&self) -> &Recorder;

    /// Returns the time that passes in one call of [`Self::advance`].
    fn tick(&self) -> Duration;

    /// Begins and ends the faults that are due, and lets one tick pass.
    async fn advance(&mut self, faults: Faults) -> PhaseResult<Self::Error>;

    /// Starts the clock of the backend's [`Scheduler`](crate::Scheduler).
    fn begin_timeline(&mut self);

    /// Returns how long the timeline has waited for nodes to stop and boot. The load phase is extended by this time.
    fn timeline_delay(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns the scheduler of the timeline.
    fn timeline(&self) -> &Scheduler;

    /// Ends every fault, and starts every node that no command has shut down.
    fn end_faults(&mut self) -> Result<(), Self::Error>;

    /// After the heal, waits until the nodes have booted.
    async fn wait_for_boots(&mut self, _stop: &AtomicBool) -> PhaseResult<Self::Error> {
        Ok(())
    }

    /// Reads the cluster's state as the timeline has left it, and then returns to service what an operator has not.
    /// Returns whether it has repaired anything.
    async fn inspect_and_repair(&mut self, _stop: &AtomicBool) -> Result<bool, Halt<Self::Error>> {
        Ok(false)
    }

    /// Returns whether the backend can show that waiting for the rest of the liveness bound would reveal no stall.
    fn has_recovered(&self) -> bool {
        false
    }

    /// Lets `limit` pass, unless the backend can show earlier that the rest would reveal no stall.
    async fn wait_for_recovery(&mut self, stop: &AtomicBool, limit: Duration) -> PhaseResult<Self::Error> {
        if self.has_recovered() {
            return Ok(());
        }
        self.wait(stop, limit, Faults::Off, |_| false).await
    }

    /// Before the drain, waits for dead letters that a queue still has to forward. No client can receive those.
    async fn wait_for_dead_letters(&mut self, _stop: &AtomicBool) -> PhaseResult<Self::Error> {
        Ok(())
    }

    /// After the drain, waits until the replicas agree, if the backend can see them.
    async fn wait_for_replicas(&mut self, _stop: &AtomicBool) -> PhaseResult<Self::Error> {
        Ok(())
    }

    /// Ends all faults, and records the end of the load and the heal.
    fn heal(&mut self) -> Result<(), Self::Error> {
        self.recorder().record(EventKind::LoadStopped);
        self.end_faults()?;
        self.recorder().record(EventKind::Healed);
        Ok(())
    }

    /// Lets time pass until `done` holds or `limit` has passed. Setting `stop` interrupts the wait.
    async fn wait(
        &mut self,
        stop: &AtomicBool,
        limit: Duration,
        faults: Faults,
        mut done: impl FnMut(&Self) -> bool,
    ) -> PhaseResult<Self::Error> {
        let end = self.recorder().now().0.saturating_add(nanos(limit));
        while self.recorder().now().0 < end && !done(self) {
            if stop.load(Ordering::Relaxed) {
                return Err(Halt::Interrupted);
            }
            self.advance(faults).await?;
        }
        Ok(())
    }
}

/// The clients of a run. Each method returns when its phase is over.
#[expect(async_fn_in_trait, reason = "a run is single-threaded, so its futures need not be Send")]
pub trait Workload<B: Backend> {
    /// Waits until the clients use the cluster.
    async fn start(&mut self, backend: &mut B) -> PhaseResult<B::Error>;

    /// Lets the clients work under faults.
    async fn load(&mut self, backend: &mut B) -> PhaseResult<B::Error>;

    /// Gives the healed cluster time to recover.
    async fn settle(&mut self, backend: &mut B) -> PhaseResult<B::Error>;

    /// Empties the queues, so that a message that is still missing is lost.
    async fn drain(&mut self, backend: &mut B) -> PhaseResult<B::Error>;
}
