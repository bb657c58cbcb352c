//! The phases of a run with the scenario's own publishers and consumers.

use std::{cell::Cell, rc::Rc, sync::atomic::AtomicBool, time::Duration};

use ferret_events::{nanos, recorder::Recorder};
use ferret_scenario::{DisconnectMode, Scenario};

use crate::{
    Backend, Faults, PhaseResult, Workload,
    clients::{Phase, WorkloadState, drain_duration_max, drain_follows_arrivals},
    recovery::is_recovering,
};

/// The clients count as idle after this time without a confirm or a delivery.
const IDLE_TIME: Duration = Duration::from_secs(1);

/// Each look at the clients reads the events since the last fault, so it is not made at each tick.
const RECOVERY_POLL: Duration = Duration::from_millis(500);

/// Within this time, a broker detects a client that vanished without closing its connection, and requeues its messages.
const DEAD_CLIENT_TIMEOUT: Duration = Duration::from_secs(20);

/// Moves the built-in clients through the phases. The backend runs their tasks.
pub struct BuiltinClients<'a> {
    pub scenario: &'a Scenario,
    pub state: Rc<WorkloadState>,
    pub stop: &'a AtomicBool,
}

impl BuiltinClients<'_> {
    /// Returns the state that the clients of a new run share.
    pub fn initial_state(scenario: &Scenario, recorder: &Rc<Recorder>) -> Rc<WorkloadState> {
        Rc::new(WorkloadState {
            recorder: Rc::clone(recorder),
            phase: Cell::new(Phase::Load),
            busy: Cell::new(0),
            prepared: Cell::new(false),
            load_began: Cell::new(None),
            records_changes: scenario.needs_setup(),
            declarations: Default::default(),
        })
    }

    /// Extends the load until each step has had its length, and the clients are served again or `liveness` has passed.
    async fn finish_steps<B: Backend>(&self, backend: &mut B) -> PhaseResult<B::Error> {
        loop {
            backend.wait(self.stop, Duration::MAX, Faults::On, |it| !it.timeline().has_unfinished_step()).await?;

            let Some(period @ [_, ended]) = backend.timeline().last_interruption() else { return Ok(()) };
            let is_overdue = backend.recorder().now().since(ended).0 >= nanos(self.scenario.run.liveness);
            if is_overdue || !backend.recorder().read(|history| is_recovering(history, period)) {
                return Ok(());
            }
            backend.wait(self.stop, RECOVERY_POLL, Faults::On, |_| false).await?;
        }
    }
}

impl<B: Backend> Workload<B> for BuiltinClients<'_> {
    async fn start(&mut self, backend: &mut B) -> PhaseResult<B::Error> {
        let recorder = &self.state.recorder;
        backend.wait(self.stop, B::START_TIMEOUT, Faults::Off, |_| recorder.milestones().published).await?;
        self.state.load_began.set(Some(recorder.now()));
        Ok(())
    }

    async fn load(&mut self, backend: &mut B) -> PhaseResult<B::Error> {
        let began = backend.recorder().now();
        let duration = self.scenario.run.duration;
        let is_over = |backend: &B| {
            let elapsed = backend.recorder().now().since(began).0;
            elapsed >= nanos(duration + backend.timeline_delay()) || backend.timeline().has_ended_early()
        };
        backend.wait(self.stop, Duration::MAX, Faults::On, is_over).await?;
        self.finish_steps(backend).await?;
        self.state.phase.set(Phase::Settle);
        Ok(())
    }

    async fn settle(&mut self, backend: &mut B) -> PhaseResult<B::Error> {
        // The liveness bound counts from the moment at which the last node serves.
        backend.wait_for_boots(self.stop).await?;
        let recorder = &self.state.recorder;
        let run = &self.scenario.run;
        let mut healed = recorder.now();
        if backend.inspect_and_repair(self.stop).await? {
            healed = recorder.now();
        }

        let mut last_progress = 0;
        let mut idle_since = recorder.now();
        let is_idle = |_: &B| {
            if recorder.progress() != last_progress {
                last_progress = recorder.progress();
                idle_since = recorder.now();
            }
            self.state.busy.get() == 0 && recorder.now().since(idle_since).0 >= nanos(IDLE_TIME)
        };
        backend.wait(self.stop, run.liveness.max(IDLE_TIME) + run.publish_timeout, Faults::Off, is_idle).await?;

        // The broker must have noticed each consumer that has vanished, and have requeued its messages.
        if self.scenario.consumers.iter().any(|group| group.habits.leave != DisconnectMode::Close) {
            let rest = DEAD_CLIENT_TIMEOUT.saturating_sub(Duration::from_nanos(recorder.now().since(healed).0));
            backend.wait(self.stop, rest, Faults::Off, |_| false).await?;
        }

        // Consumers stay for the rest of the liveness bound, so that the checkers can see whether deliveries stall.
        let rest = run.liveness.saturating_sub(Duration::from_nanos(recorder.now().since(healed).0)) + backend.tick();
        if self.state.busy.get() > 0 {
            return backend.wait(self.stop, rest, Faults::Off, |_| false).await;
        }
        backend.wait_for_recovery(self.stop, rest).await
    }

    async fn drain(&mut self, backend: &mut B) -> PhaseResult<B::Error> {
        backend.wait_for_dead_letters(self.stop).await?;

        self.state.phase.set(Phase::Drain);
        let recorder = &self.state.recorder;
        let is_drained = |_: &B| recorder.milestones().drained;
        loop {
            let drained_before = recorder.drained_messages();
            backend.wait(self.stop, drain_duration_max(self.scenario), Faults::Off, is_drained).await?;

            let has_advanced = recorder.drained_messages() > drained_before;
            if is_drained(backend) || !has_advanced || !drain_follows_arrivals(self.scenario.run.drain) {
                break;
            }
        }

        backend.wait_for_replicas(self.stop).await?;
        self.state.phase.set(Phase::Done);
        Ok(())
    }
}
