//! Computes the verdict of an application's run from its recording, its processes and its checks.

use std::collections::BTreeSet;

use ferret_analysis::{
    findings::{
        CYCLE_LOG_LINE, Checks, Conclusion, Doubts, Ending, Wait, differences, duration, findings, outages,
        stale_tag_note,
    },
    flow::{Flow, script::messages_of_failed_requests},
    ledger::{
        Evidence, Ledger,
        history::history,
        intervals::Disturbances,
        pauses::standstills,
        recording::{ExitCause, Recording},
    },
    outcome::FileWriters,
};
use ferret_engine::{Clients, Evaluation, FinishedRun, RawRun, RunOptions, Stall, evaluate};
use ferret_events::{History, Nanos};
use ferret_record::{ApplicationRecord, FaultKind, FaultRecord, InvariantVerdict, MessageLedger, RecordedKind};
use ferret_scenario::{
    Scenario,
    application::{FrameEvent, ProtocolEvent},
    environment::passwords::{Secrets, mask_scenario},
};

use super::{
    AppRun,
    checks::{CheckRun, witness},
    traffic::Stream,
};
use crate::{
    assertions::{AssertionOutput, AssertionResults},
    comparison::is_failure_of_load,
    processes::{instance::Instance, launcher::Launcher},
};

/// The results that only the run of an application has.
#[derive(Clone, Debug, Default)]
pub struct Observations {
    pub ledger: MessageLedger,
    pub application: ApplicationRecord,
    /// The protocol events of the scenario's processes, in order.
    pub events: Vec<ProtocolEvent>,
    /// Their set-up frames, in order.
    pub frames: Vec<FrameEvent>,
    /// Only for a run without faults: a sentence for each store whose data Ferret cannot compare.
    pub unread_stores: Vec<String>,
    /// When the timeline began.
    pub load_began_ns: u64,
    /// The scenario with the steps that its swarm drew for this run. Its secrets are not masked.
    pub drawn: Option<Scenario>,
    /// The time and the process of each fsync. A live run does not see them.
    pub fsyncs: Vec<(u64, String)>,
    /// A live run does not see them.
    pub file_writers: FileWriters,
    pub used_files: crate::processes::code::UsedFiles,
    /// The files that a single run in virtual time is to leave.
    pub result_files: Vec<crate::result_files::ResultFile>,
    /// The likely causes if two simulations of the run differ.
    pub caveats: Vec<String>,
    /// Whether an earlier run of the command has failed in the same way, and was repeated.
    pub is_known_failure: bool,
    /// Whether the run has continued from a snapshot or a recording of another.
    pub has_reused: bool,
    /// Whether the built-in clients were judged, and the processes only helped them.
    pub has_only_helpers: bool,
    pub cost: super::RunCost,
    /// A sentence about an ack that may have been meant for another message. It can explain lost work.
    pub stale_tag: Option<String>,
    /// The calls, the messages and the work of the processes. It is empty if the scenario has switched links off.
    pub flow: Flow,
    /// The questions that only a run without faults can answer. The comparison empties it.
    pub doubts: Doubts,
    /// The flow of the same run with a wait for late work, if the comparison of its data has needed that.
    pub late_flow: Option<Flow>,
    /// The hash of the trace when the application had finished. A run that then waits for late work has the same.
    pub trace_at_rest: Option<u64>,
    /// A difference of the data that further runs had not decided when the run was stopped.
    pub provisional: Option<String>,
    /// `None` unless the host has tried to read the data.
    pub data: Option<Result<super::RunData, super::NotCompared>>,
    /// The instants at which a replay can take stacks. A live run has none.
    pub stack_points: Vec<crate::stacks::StackPoint>,
    /// The secrets with which the results were masked. The rows of `data` still have them.
    pub secrets: Secrets,
}

impl AppRun<'_> {
    /// Judges the run. `raw` has the cluster's history and the faults. With `interim`, the run goes on, so the
    /// processes and the checks are not judged.
    pub fn evaluate(
        &self,
        mut raw: RawRun,
        seed: u64,
        options: &RunOptions,
        interim: Option<Ending>,
    ) -> FinishedRun<Observations> {
        let mut conclusion = match (interim, &self.conclusion) {
            (None, Some(conclusion)) => conclusion.clone(),
            (interim, _) => Conclusion::at(interim.unwrap_or(self.ending(true))),
        };
        conclusion.expected = self.scenario.expect.fates.clone();
        conclusion.severities = self.scenario.expect.severities.clone();
        if !self.checks.is_empty() && self.checks.iter().all(CheckRun::holds) {
            conclusion.checks = Checks::Hold;
        }
        let recording = &*self.recorder.read();
        let flow = if interim.is_none() { self.flow(recording) } else { Flow::default() };
        let loads = self.services.instances.iter().filter(|it| it.is_own_load()).map(|it| it.owner.name.as_str());
        conclusion.of_failed_requests = messages_of_failed_requests(&flow, &loads.collect::<BTreeSet<_>>());
        conclusion.has_references = self.quiet.limits.has_virtual_time && interim.is_none();
        conclusion.first_fault = raw.faults.iter().filter(|fault| fault.bit).filter_map(|fault| fault.began_ns).min();
        let delays = raw.faults.iter().filter(|fault| fault.kind == RecordedKind::Known(FaultKind::DelayPublish));
        conclusion.delayed_publishes = delays.filter_map(|fault| fault.began_ns).collect();
        conclusion.has_logged_cycle = raw.log.iter().any(|line| line.text.contains(CYCLE_LOG_LINE));
        for work in flow.works.iter().filter(|work| !work.is_control()) {
            conclusion.last_inputs.insert(work.peer.process.clone(), work.began.at_ns);
        }

        let exports = self.interceptor.exports.borrow();
        let disturbances = &Disturbances::of(&raw.faults, &raw.history);
        let mut evidence = Evidence::new(recording, &exports, disturbances);
        let queues: Vec<String> = recording.queues.iter().map(|queue| queue.name.to_string()).collect();
        evidence.operator = raw.operator.numbered(&queues, raw.load_began);
        for (at, running) in &raw.running_queues {
            evidence.compare_with_node(running, at.since(raw.load_began).0);
        }
        let differences = Vec::from_iter(evidence.differences.values().cloned());
        raw.found.extend(ferret_engine::differing_settings(&differences));
        raw.found.extend(ferret_engine::unknown_release(recording.broker));
        let ledger = Ledger::of(&evidence);

        let mut application = ApplicationRecord {
            processes: self.services.records(),
            traffic: crate::exploration::traffic(recording),
            ..ApplicationRecord::default()
        };
        let findings = findings(&ledger, &conclusion);
        application.notes.extend(conclusion.notes.iter().cloned().chain(findings.notes));
        application.notes.extend(self.services.notes());
        application.notes.extend(self.services.launcher.environment.unset_note(&self.scenario.application));
        if self.scenario.application.outside.is_some() && !self.services.launcher.hosts.has_addresses() {
            application
                .notes
                .push("`outside` has no effect in real time, so the processes could reach any server".into());
        }
        let stale_tag = stale_tag_note(recording);
        if self.checks.iter().any(CheckRun::has_failed) {
            application.notes.extend(stale_tag.clone());
        }
        let command = self.command_result(&evidence, &flow).filter(|_| interim.is_none());
        let has_failed = command.as_ref().is_some_and(|result| result.is_violated() && !is_failure_of_load(result));
        let of_processes = (interim.is_none() && !self.scenario.application.processes.is_empty()).then(|| {
            [
                self.crashes_result(&evidence, &conclusion),
                self.finishes_result(&evidence, &findings.results, &conclusion),
            ]
        });
        raw.found.extend(findings.results);
        raw.found.extend(differences::check(&ledger, &raw.faults, conclusion.ending.at, &conclusion.severities));
        raw.loss_on_rabbitmq =
            differences::loss_on_rabbitmq(&ledger, &raw.faults, conclusion.ending.at, &conclusion.expected);
        raw.found.extend(command);
        raw.found.extend(of_processes.into_iter().flatten());
        for check in &self.checks {
            let (mut result, record) = check.judge(&ledger, &raw.faults);
            // Required results are listed first, and a process that has failed explains the checks that fail after it.
            result.required = !has_failed;
            raw.found.push(result);
            application.checks.push(record);
        }
        outages::revise(&mut raw.found, &ledger, &self.scenario, &raw.faults);
        let assertions = self.assertion_results(&raw.faults, interim.is_none());
        for mut result in assertions.invariants {
            result.required &= !has_failed;
            raw.found.push(result);
        }

        let History { clients, queues, mut events, .. } = history(&ledger);
        events.append(&mut raw.history.events);
        events.sort_by_key(|event| event.at);
        raw.history = History { clients, queues, events, ..raw.history };
        raw.stopped |= !self.is_complete;
        raw.has_failed_to_start = self.services.start_failure.is_some();
        let standstills = standstills(recording, Nanos(conclusion.ending.at));
        let stalls = findings.unserved.iter().map(|it| Stall {
            queue: recording.queue(it.queue).to_string(),
            service: it.service,
            from_ns: it.from,
            to_ns: it.from.saturating_add(it.length),
        });
        let clients = Clients::Application { standstills, stalls: stalls.collect() };
        let mut output = evaluate(Evaluation { scenario: &self.scenario, seed, options, raw, clients });
        let table = ledger.table();
        if let Some(figures) = &mut output.record.figures {
            figures.account = Some(table.totals());
        }
        output.record.sometimes.extend(assertions.sometimes);
        output.record.replay = ferret_scenario::environment::passwords::mask_command(&output.record.replay);
        output.record.scenario.text = mask_scenario(&output.record.scenario.text, &self.scenario.application);
        let mut judged = output.with_observations(Observations {
            ledger: table,
            application,
            events: self.interceptor.events(),
            frames: self.interceptor.frames(),
            load_began_ns: self.load_began,
            stale_tag,
            flow,
            doubts: findings.doubts,
            ..Observations::default()
        });
        self.mask_secrets(&mut judged);
        judged
    }

    /// Takes the writes to [`Host::assertion_file`](crate::host::Host::assertion_file).
    pub fn set_assertion_output(&mut self, output: AssertionOutput) {
        self.services.launcher.assertions.get_mut().set_output(output);
    }

    fn assertion_results(&self, faults: &[FaultRecord], is_over: bool) -> AssertionResults {
        let Launcher { assertions, secrets, folder, .. } = &self.services.launcher;
        assertions.borrow_mut().poll(self.recorder.now());
        let mut results = assertions.borrow().results(secrets, folder, is_over);
        for result in results.invariants.iter_mut().filter(|result| result.verdict() == InvariantVerdict::Violated) {
            let failed_at = result.broken_ns();
            result.witness = witness(&result.witness, faults);
            result.witness.retain(|event| event.at_ns <= failed_at);
        }
        results
    }

    fn flow(&self, recording: &Recording) -> Flow {
        if self.scenario.application.links == Some(false) {
            return Flow { load_began_ns: self.load_began, ..Flow::default() };
        }
        let mut flow = crate::flow::flow(recording, &self.links.log.borrow(), &self.services.instances);
        let known = flow.messages.len();
        let publishes = self.interceptor.event_publishes().into_iter();
        flow.event_messages = publishes.map(|publish| publish.filter(|index| *index < known)).collect();
        flow.has_links = self.services.has_links;
        flow.load_began_ns = self.load_began;
        flow.analyse();
        flow
    }

    /// Records the state of the processes, before Ferret stops them.
    pub(super) fn conclude(&self) -> Conclusion {
        let recording = self.recorder.read();
        let mut conclusion = Conclusion::at(self.ending(!self.services.under_test().all(Instance::is_over)));
        let has_waited = self.is_complete && self.services.start_failure.is_none();
        if has_waited {
            conclusion.wait = self.final_activity.wait();
            conclusion.unfinished = self.final_activity.explanation();
        }
        if conclusion.ending.is_cut_short && conclusion.wait != Wait::Skipped {
            // The messages of a source that never ends are as old as its consumer is slow.
            let limits = &self.quiet.limits;
            let age = if conclusion.wait == Wait::Abandoned { limits.liveness } else { limits.quiet };
            conclusion.recent_from = self.waited_until.saturating_sub(age);
        }
        for instance in self.services.instances.iter().filter(|instance| instance.is_over()) {
            let name = &instance.owner.name;
            let exit = recording.exits.get(name).and_then(|exits| exits.last()).map(|exit| exit.cause);
            // Like a live command, a command after `--` decides itself when its work is done.
            let is_command = self.scenario.command_line().is_some() && exit == Some(ExitCause::Finished);
            conclusion.ended.insert(name.clone(), exit.filter(|_| !is_command).unwrap_or(ExitCause::Retired));
        }
        let replaced = self.services.instances.iter().filter(|instance| instance.is_replaced());
        conclusion.replaced = replaced.map(|instance| instance.owner.name.clone()).collect::<BTreeSet<_>>();

        // A replica or a replacement is not the missing consumer of a queue if another instance has worked.
        let (mut idle, active): (Vec<_>, Vec<_>) =
            self.services.under_test().partition(|it| self.quiet.traffic.is_idle(&recording, it));
        idle.retain(|instance| active.iter().all(|other| other.owner.group != instance.owner.group));
        conclusion.idle_processes = idle.iter().map(|instance| instance.owner.name.clone()).collect();
        conclusion.notes = self.notes(&recording);
        conclusion
    }

    /// Names the publishers that Ferret stopped without knowing whether they had finished.
    fn notes(&self, recording: &Recording) -> Vec<String> {
        let traffic = &self.quiet.traffic;
        let mut notes = Vec::new();
        for Stream { client, address } in &traffic.lingering {
            notes.push(format!(
                "Ferret did not wait for {client}, which kept publishing to {address} after all other work"
            ));
        }
        for instance in self.services.under_test().filter(|instance| instance.is_alive()) {
            let name = &instance.owner.name;
            let is_named = traffic.lingering.iter().any(|stream| stream.client == *name);
            let last_publish = traffic.as_source(recording, instance).and_then(|publishes| publishes.last().copied());
            if let Some(at) = last_publish.filter(|_| !is_named) {
                let pause = duration(self.recorder.now().saturating_sub(at));
                notes.push(format!(
                    "Ferret stopped {name} {pause} after its last publish. Any later work was not tested"
                ));
            }
        }
        notes
    }
}
