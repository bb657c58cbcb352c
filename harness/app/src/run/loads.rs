//! Ends the load processes. One that a fault has interrupted first gets the time to recover.

use std::time::Duration;

use ferret_analysis::ledger::recording::{EndCause, Recording, Time};
use ferret_engine::{Faults, PhaseResult};
use ferret_scenario::application::Role;

use super::{AppRun, limits::Patience};
use crate::{host::Host, processes::instance::State};

impl AppRun<'_> {
    /// Stops the load processes, except the interrupted ones. Stopping those would hide that they never recover.
    pub(super) fn retire_loads(&mut self, had_faults: bool) {
        let now = self.recorder.now();
        for load in self.services.instances.iter_mut().filter(|instance| instance.spec.role == Role::Load) {
            let can_recover = load.is_own_load() && load.state == State::Running && self.attached.is_none();
            let interrupted = interrupted_at(&self.recorder.read(), &load.owner.name).filter(|_| can_recover);
            match interrupted {
                Some(at) if had_faults => _ = self.interrupted_loads.insert(load.owner.name.clone(), at),
                _ => load.retire(now),
            }
        }
    }

    /// After the heal, waits until the interrupted loads publish again, and gives them the time that they have lost.
    pub(super) async fn finish_loads<H: Host>(&mut self, host: &mut H) -> PhaseResult<H::Error> {
        if let Some(first) = self.interrupted_loads.values().min() {
            let lost_time = Duration::from_nanos(self.load_ended.saturating_sub(*first));
            let patience = Duration::from_nanos(self.quiet.limits.wait_for(Patience::Recovery));
            let have_resumed = |run: &mut Self, _: &mut H| {
                let recording = run.recorder.read();
                run.running_loads().all(|name| interrupted_at(&recording, name).is_none())
            };
            self.wait_while_viable(host, patience, Faults::Off, have_resumed).await?;
            self.run_loads_for(host, lost_time).await?;
        }

        if host.repeats_load() {
            let now = self.recorder.now();
            let loads = self.services.instances.iter_mut().filter(|it| it.is_own_load() || it.spec.is_simple_load());
            loads.filter(|load| load.is_over()).for_each(|load| load.state = State::Due(now));
            self.run_loads_for(host, self.scenario.run.duration).await?;
        }
        Ok(())
    }

    async fn run_loads_for<H: Host>(&mut self, host: &mut H, limit: Duration) -> PhaseResult<H::Error> {
        let have_ended = |run: &mut Self, _: &mut H| run.running_loads().next().is_none();
        self.wait_while_viable(host, limit, Faults::Off, have_ended).await?;

        let now = self.recorder.now();
        self.retire(|role| role == Role::Load);
        self.quiet.limits.load_ended = now.max(self.quiet.limits.load_ended);
        self.quiet.disturb(now);
        Ok(())
    }

    fn running_loads(&self) -> impl Iterator<Item = &str> {
        let loads = self.services.instances.iter().filter(|it| it.is_own_load() || it.spec.is_simple_load());
        loads.filter(|load| !load.is_over()).map(|load| load.owner.name.as_str())
    }
}

/// Returns when the process last published, if its channel or its connection was broken afterwards.
fn interrupted_at(recording: &Recording, process: &str) -> Option<Time> {
    let last = recording.publishes.iter().rfind(|publish| recording.client_name(publish.channel) == process)?;
    let ends = [&recording.channel(last.channel).end, &recording.connection(last.channel).end];
    let is_broken = ends.into_iter().flatten().any(|(_, cause)| *cause != EndCause::ByClient);
    is_broken.then_some(last.at)
}
