//! Computes the verdict of an application's run from its recording, its processes and its checks.

use ferret_history::{History, Nanos};
use ferret_reports::{ApplicationRecord, FaultRecord, InvariantResult, InvariantVerdict, MessageLedger};
use ferret_run::{RawRun, RunOptions, RunOutput};
use ferret_scenario::application::ProtocolEvent;

use super::{
    AppRun,
    checks::CheckRun,
    quiet::{Activity, RAISE_LIVENESS, STOP_THE_LOAD},
};
use crate::{
    Ending,
    findings::{findings, holds},
    history::history,
    intervals::Disturbances,
    ledger::{Evidence, Ledger},
    passwords::mask_scenario,
    pauses::standstills,
    topology::Topology,
};

pub struct Judged {
    pub output: RunOutput,
    pub observations: Observations,
}

/// The results that only the run of an application has.
#[derive(Clone, Debug, Default)]
pub struct Observations {
    pub ledger: MessageLedger,
    pub application: ApplicationRecord,
    /// The protocol events of the scenario's processes, in order.
    pub events: Vec<ProtocolEvent>,
    /// The time and the process of each fsync. A live run does not see them.
    pub fsyncs: Vec<(u64, String)>,
    /// The likely causes if two simulations of the run differ.
    pub caveats: Vec<String>,
}

impl AppRun<'_> {
    /// Judges the run. `raw` has the cluster's history and the faults. With `interim`, the run goes on, so the
    /// processes and the checks are not judged.
    pub fn judge(&self, mut raw: RawRun, (seed, options): (u64, &RunOptions), interim: Option<Ending>) -> Judged {
        let ending = interim.or(self.ending).unwrap_or(self.ending(true));
        let (recording, exports) = (&*self.recorder.read(), self.interceptor.exports.borrow());
        let disturbances = &Disturbances::of(&raw.faults, &raw.history);
        let evidence = Evidence { recording, topology: Topology::of(recording, &exports, disturbances), disturbances };
        let ledger = Ledger::of(&evidence);

        let mut application = ApplicationRecord::default();
        application.processes = self.services.records();
        application.traffic = crate::exploration::traffic(recording);
        raw.found.extend(findings(&ledger, ending));
        let command = self.command_result().filter(|_| interim.is_none());
        let has_failed = command.as_ref().is_some_and(|result| result.verdict == InvariantVerdict::Violated);
        raw.found.extend(command);
        if interim.is_none() && !has_failed && !self.application.processes.is_empty() {
            raw.found.extend([self.crashes_result(&raw.faults), self.finishes_result()]);
        }
        for check in self.checks.iter().filter(|_| self.services.start_failure.is_none()) {
            let (result, record) = check.judge(&ledger, &raw.faults);
            // Required results are listed first, and a process that has failed explains the checks that fail after it.
            raw.found.push(InvariantResult { required: !has_failed, ..result });
            application.checks.push(record);
        }

        let History { clients, queues, mut events, .. } = history(&ledger);
        events.append(&mut raw.history.events);
        events.sort_by_key(|event| event.at);
        raw.history = History { clients, queues, events, ..raw.history };
        raw.stopped |= !self.is_complete;
        let standstills = standstills(recording, Nanos(ending.at));
        let mut output = ferret_run::evaluate_application(self.scenario, seed, options, raw, standstills);
        if self.services.start_failure.is_some() {
            // The other reasons only say that nothing happened.
            output.record.reasons.truncate(1);
        }
        output.record.replay = crate::mask_command(&output.record.replay);
        output.record.scenario.text = mask_scenario(&self.scenario.text, &self.application);
        let mut judged = Judged {
            output,
            observations: Observations {
                ledger: ledger.table(),
                application,
                events: self.interceptor.events(),
                ..Observations::default()
            },
        };
        self.services.launcher.secrets.mask_results(&mut judged);
        judged
    }

    /// Reports a process that failed before the first fault. Its restart policy would hide that.
    fn crashes_result(&self, faults: &[FaultRecord]) -> InvariantResult {
        let instances = &self.services.instances;
        let result = holds("app-crashes", "no process fails without a fault", instances.len(), "processes");
        let first_fault = faults.iter().filter_map(|fault| fault.began_ns).min().unwrap_or(u64::MAX);
        match instances.iter().filter_map(|it| it.first_crash.clone()).min() {
            Some((at, why)) if at < first_fault => violated(result, "a process failed without a fault", why),
            _ => result,
        }
    }

    /// Reports work that was unfinished when the checks ran, unless a failed check says so.
    fn finishes_result(&self) -> InvariantResult {
        let result = holds("app-finishes", "the application finishes its work", 1, "run");
        let why = match &self.final_activity {
            _ if !self.is_complete || self.checks.iter().any(CheckRun::has_failed) => return result,
            Activity::Stalled(work) => format!("When Ferret stopped waiting, {work}. {RAISE_LIVENESS}"),
            Activity::Working if self.checks.is_empty() => format!("It never became quiet. {STOP_THE_LOAD}"),
            Activity::Working | Activity::Finished => return result,
        };
        violated(result, "the application was judged before it had finished", why)
    }

    /// Returns the result of `app-command`, unless Ferret has started no command.
    fn command_result(&self) -> Option<InvariantResult> {
        let (recording, instances) = (self.recorder.read(), &self.services.instances);
        let unit = if instances.len() > 1 { "commands" } else { "command" };
        let result = holds("app-command", "the command exits successfully", instances.len().max(1), unit);
        let failure =
            self.services.start_failure.clone().or_else(|| instances.iter().find_map(|it| it.failure.clone()));
        let is_connected = match self.application.processes.is_empty() {
            true => recording.dials > 0,
            false => self.attached.is_some() || instances.iter().any(|it| recording.clients.contains(&it.owner.name)),
        };
        let (verdict, why) = match (&recording.amqp_1_client, failure) {
            (Some(client), _) => (
                InvariantVerdict::Undecided,
                format!(
                    "{client} speaks AMQP 1.0, and Ferret follows only AMQP 0-9-1. Use a client library for AMQP 0-9-1"
                ),
            ),
            (None, Some(failure)) => (InvariantVerdict::Violated, failure),
            _ if instances.is_empty() => return None,
            _ if is_connected || !self.is_complete => return Some(result),
            _ => {
                let subject = if self.attached.is_some() { "the command" } else { "the application" };
                (
                    InvariantVerdict::Violated,
                    format!("{subject} never connected to the cluster: does it read AMQP_URL?"),
                )
            }
        };
        Some(InvariantResult { verdict, explanation: Some(why), required: !self.checks.is_empty(), ..result })
    }
}

fn violated(result: InvariantResult, summary: &str, why: String) -> InvariantResult {
    InvariantResult {
        verdict: InvariantVerdict::Violated,
        lost: Some(summary.to_owned()),
        explanation: Some(why),
        ..result
    }
}
