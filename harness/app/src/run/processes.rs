//! The findings about the application's processes: whether they start, crash and finish.

use std::collections::BTreeSet;

use ferret_analysis::{
    findings::{Cause, Conclusion, Scope, causes, causes_in_connections, counted, crash_loop, holds, seconds},
    flow::Flow,
    ledger::{Evidence, recording::ExitCause},
};
use ferret_record::{ByEvidence, FindingName, InvariantResult, InvariantVerdict};
use ferret_scenario::{application::Role, findings::Severity};

use super::{AppRun, checks::CheckRun, quiet::Activity, traffic::Endless};
use crate::{comparison::failed_load, processes::instance::Instance};

impl AppRun<'_> {
    /// Reports the exits that no step caused. A restart policy would hide them.
    pub(super) fn crashes_result(&self, evidence: &Evidence<'_>, conclusion: &Conclusion) -> InvariantResult {
        let instances = &self.services.instances;
        let result =
            holds(FindingName::Crashes, "no process exits unless a step ends it", instances.len(), "processes");
        let reported = self.failed_instance().map(|instance| &instance.owner.name);
        let others = instances.iter().filter(|instance| Some(&instance.owner.name) != reported);
        let mut crashed: Vec<_> = others.filter_map(|it| Some((it, it.first_crash.as_ref()?))).collect();
        crashed.sort_by_key(|(_, crash)| crash.at);
        let Some(&(instance, crash)) = crashed.first() else { return result };

        let name = &instance.owner.name;
        let mut sentences = vec![format!("At {}, {name} {}", seconds(crash.at), crash.how)];
        if crashed.len() > 1 || instance.crashes > 1 {
            let counts: Vec<_> = crashed.iter().map(|(it, _)| format!("{} of {}", it.crashes, it.owner.name)).collect();
            sentences.push(format!("Such exits in all: {}", counts.join(", ")));
        }

        let count = crashed.iter().map(|(it, _)| it.crashes).sum();
        let exits = counted(count, "unexpected exit", "unexpected exits");
        let follows_fault = evidence.disturbances.active.overlapping(0, crash.at).next().is_some();
        let summary = format!("{exits} {} a fault", if follows_fault { "after" } else { "without" });

        let mut result = result.violated(summary, sentences.join(". "));
        let scope_of = |instance: &Instance| Scope::of_process(evidence.recording, &instance.owner.process());
        result.finding.kind = if follows_fault { "after-fault" } else { "without-fault" }.to_owned();
        result.finding.cases = count as u64;
        result.finding.subjects.clients = crashed.iter().map(|(it, _)| it.owner.name.clone()).collect::<BTreeSet<_>>();
        result.finding.output = crash.output.clone();
        Cause::add_all(causes(evidence, &scope_of(instance)), &mut result);

        // Exiting after a fault is a correct design if the restart helps. Other findings report any loss.
        let has_recovered = |instance: &Instance| {
            let has_restarted = instance.lives.len() > instance.crashes;
            let is_down = conclusion.ended.get(&instance.owner.name) == Some(&ExitCause::Failed);
            has_restarted && !is_down && crash_loop(evidence, &scope_of(instance)).is_none()
        };
        if follows_fault && crashed.iter().all(|(instance, _)| has_recovered(instance)) {
            result.excuse(ByEvidence::Restarted.because("each process ran again at the end, without a crash loop"));
        }
        result
    }

    /// Reports that Ferret stopped waiting for unfinished work, unless a check or one of `findings` says so.
    pub(super) fn finishes_result(
        &self,
        evidence: &Evidence<'_>,
        findings: &[InvariantResult],
        conclusion: &Conclusion,
    ) -> InvariantResult {
        let checked = usize::from(self.services.start_failure.is_none());
        let result = holds(FindingName::Finishes, "the application finishes its work", checked, "run");
        if self.services.start_failure.is_some() {
            // `app-command` fails the run, unless the scenario lowers its severity.
            let is_unreported =
                conclusion.severities.get(&FindingName::Command).is_some_and(|it| *it != Severity::Fail)
                    && self.checks.is_empty();
            if is_unreported {
                return result.undecided("the application did not start, so it was not tested".to_owned());
            }
            return result;
        }

        // An API that has reported the failure to its caller need not try again.
        let is_left_to_caller = |publish| conclusion.of_failed_requests.contains(publish);
        if self.final_activity.awaited_retries().is_some_and(|failed| failed.iter().all(is_left_to_caller)) {
            return result;
        }

        let explains = |finding: &InvariantResult| {
            let severity = finding
                .finding_name()
                .map(|name| conclusion.severities.get(&name).copied().unwrap_or(name.default_severity()));
            let fails_run =
                finding.verdict() == InvariantVerdict::Violated && severity.is_none_or(|it| it == Severity::Fail);
            fails_run || (finding.verdict() == InvariantVerdict::Undecided && severity != Some(Severity::Off))
        };
        let checks_ran_too_early = matches!(self.final_activity, Activity::Endless(_)) && !self.checks.is_empty();
        let is_reported =
            self.checks.iter().any(CheckRun::has_failed) || checks_ran_too_early || findings.iter().any(explains);
        let Some(why) = conclusion.unfinished.clone().filter(|_| !is_reported) else { return result };

        // A source may be meant to run forever. Work that keeps causing more work is not.
        let mut result = match self.final_activity {
            Activity::Endless(Endless::Chain(_) | Endless::Work) => result.undecided(why),
            _ => result.violated("the application was judged before it had finished".to_owned(), why),
        };
        Cause::add_all(causes(evidence, &Scope::of_all_work(evidence.recording)), &mut result);
        result
    }

    /// Returns the process that `app-command` reports. A load is last, because its failure may have an excuse.
    fn failed_instance(&self) -> Option<&Instance> {
        self.services.instances.iter().filter(|it| it.failure.is_some()).min_by_key(|it| it.is_own_load())
    }

    /// Returns the result of `app-command`, unless Ferret has started no command.
    pub(super) fn command_result(&self, evidence: &Evidence<'_>, flow: &Flow) -> Option<InvariantResult> {
        let recording = evidence.recording;
        let instances = &self.services.instances;
        let unit = if instances.len() > 1 { "commands" } else { "command" };
        let mut result = holds(FindingName::Command, "the command exits successfully", instances.len().max(1), unit);

        let mut failure = None;
        if let Some(error) = &self.services.start_failure {
            failure = Some(error.to_string());
            result.finding.output = error.output();
            result.finding.subjects.clients.extend(self.failed_instance().map(|it| it.owner.name.clone()));
        } else if let Some(instance) = self.failed_instance() {
            failure.clone_from(&instance.failure);
            result.finding.output = instance.failure_output.clone();
            result.finding.subjects.clients.insert(instance.owner.name.clone());
            let scope = Scope::of_process(recording, &instance.owner.process());
            Cause::add_all(causes_in_connections(evidence, &scope), &mut result);
            if instance.is_own_load() {
                failed_load::mark(&mut result, &instance.owner.name, flow);
            }
        }

        // No fault tests the connection of a job, and that of a `[[load]]` is not the application's.
        let has_only_loads = self.services.under_test().all(|it| it.spec.is_simple_load());
        let counts = |it: &Instance| it.spec.role != Role::Job && (has_only_loads || !it.spec.is_simple_load());
        let has_connected = |it: &Instance| counts(it) && recording.clients.contains(&it.owner.name);
        let is_connected = match self.scenario.application.processes.is_empty() {
            true => recording.dials > 0,
            false if self.builtin.is_some() && self.services.under_test().next().is_none() => true,
            false => self.attached.is_some() || instances.iter().any(has_connected),
        };
        result = match (&recording.amqp_1_client, failure) {
            (Some(client), _) => result.undecided(format!(
                "{client} speaks AMQP 1.0, and Ferret follows only AMQP 0-9-1. Use a client library for AMQP 0-9-1"
            )),
            (None, Some(failure)) => result.violated(None, failure),
            _ if instances.is_empty() => return None,
            _ if is_connected || !self.is_complete => return Some(result),
            _ => {
                let subject = if self.attached.is_some() { "the command" } else { "the application" };
                let why =
                    format!("{subject} never connected to the cluster: does it read AMQP_URL, or use rabbitmq:5672?");
                result.violated(None, why)
            }
        };
        result.required = !self.checks.is_empty();
        Some(result)
    }
}
