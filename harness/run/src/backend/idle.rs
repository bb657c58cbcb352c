//! Decides how much idle time the simulation may skip.
//!
//! Reports and packet captures show no traffic between nodes for the skipped time. AMQP heartbeats and consumer
//! timeouts are not affected.

use std::time::Duration;

use ferret_engine::Faults;
use ferret_events::nanos;
use ferret_scenario::{Action, DISK_UNLIMITED, Scenario};

use super::SimBackend;

/// Up to this latency, no heartbeat is late enough to cause an election.
const LATENCY_MAX: Duration = Duration::from_millis(50);

/// Returns whether the heartbeats and periodic checks of an idle cluster cannot change the course of the scenario.
///
/// A scenario without processes tests the broker itself, so it keeps them.
pub(super) fn may_rest(scenario: &Scenario) -> bool {
    let run = &scenario.run;
    let is_network_sound = run.net.loss == 0.0 && run.net.latency.max <= LATENCY_MAX;
    let is_broker_sound = run.chaos == 0.0 && scenario.sabotage.is_none() && scenario.from.is_none();
    // A leader refuses a change of membership unless it has had a heartbeat within the last second.
    let has_admin_request = scenario.steps.iter().any(|step| matches!(step.action, Action::Operate { .. }));
    // A limited disk depends on the periodic compaction of page files.
    let is_disk_unlimited = run.disk.size == DISK_UNLIMITED;
    scenario.has_processes() && is_network_sound && is_broker_sound && is_disk_unlimited && !has_admin_request
}

impl SimBackend<'_> {
    /// Skips the next tick if it is idle, and further idle ticks up to `limit`. Returns whether time has passed.
    pub(super) fn skip_idle_ticks(&mut self, faults: Faults, limit: Duration) -> bool {
        let tick = self.scenario.run.tick;
        // The nemesis looks after an active fault at every tick.
        let may_jump = limit > tick && self.nemesis.is_idle();
        let ticks_max = if may_jump { nanos(self.undisturbed_time(faults, limit)).div_ceil(nanos(tick)) } else { 1 };
        let skipped = self.world.skip_idle_ticks(ticks_max.max(1));
        if skipped.is_zero() {
            return false;
        }
        if skipped > tick {
            self.sampler.sample_after_jump(&self.world, self.world.now());
        } else {
            self.sampler.sample_if_due(&self.world, self.world.now());
        }
        true
    }

    /// Returns how much of `limit` can pass before a step begins or the run is interrupted.
    fn undisturbed_time(&self, faults: Faults, limit: Duration) -> Duration {
        let next_step = self.nemesis.scheduler.time_to_next_step().filter(|_| faults == Faults::On);
        let interruption = self.until.zip(self.elapsed()).map(|(until, elapsed)| until.saturating_sub(elapsed));
        next_step.into_iter().chain(interruption).fold(limit, Duration::min)
    }
}
