//! Runs the processes of a scenario whose built-in clients the host runs and judges.

use std::time::Duration;

use ferret_analysis::{
    findings::Conclusion,
    ledger::{Evidence, intervals::Disturbances},
};
use ferret_engine::{Faults, Halt, RawRun};

use super::{AppRun, Observations};
use crate::host::Host;

impl AppRun<'_> {
    /// Starts the helpers. Returns whether all have become ready.
    ///
    /// # Errors
    /// The host's error.
    pub async fn start_helpers<H: Host>(&mut self, host: &mut H) -> Result<bool, Halt<H::Error>> {
        // The timeouts of a helper are under test, so none may fire late.
        self.idle.needs_exact_time = true;
        self.wait_while_viable(host, Duration::MAX, Faults::Off, |run, _| run.services.are_ready()).await?;
        self.may_give_up_start = false;
        Ok(self.services.are_ready())
    }

    /// Returns a helper that has sent or taken messages. Only the ledger of an application follows those.
    pub fn helper_with_messages(&self) -> Option<String> {
        let recording = self.recorder.read();
        let published = recording.publishes.iter().map(|publish| publish.channel);
        let mut names =
            published.chain(recording.deliveries.iter().map(|it| it.channel)).map(|it| recording.client_name(it));
        names.find(|name| Some(*name) != self.scenario.application.balancer.as_deref()).map(str::to_owned)
    }

    /// Adds the results about the helpers themselves to `raw`.
    pub fn judge_helpers(&self, raw: &mut RawRun) -> Observations {
        let recording = &*self.recorder.read();
        let exports = self.interceptor.exports.borrow();
        let disturbances = Disturbances::of(&raw.faults, &raw.history);
        let evidence = Evidence::new(recording, &exports, &disturbances);

        raw.found.extend(self.command_result(&evidence, &ferret_analysis::flow::Flow::default()));
        raw.found.push(self.crashes_result(&evidence, &Conclusion::at(self.ending(false))));
        raw.has_failed_to_start = self.services.start_failure.is_some();

        let mut observations = Observations { has_only_helpers: true, ..Observations::default() };
        observations.application.processes = self.services.records();
        observations.application.notes.extend(self.services.notes());
        observations
    }
}
