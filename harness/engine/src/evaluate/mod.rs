//! Turns the raw results of a run into its record: measures the history, checks the invariants and decides the verdict.

pub(crate) mod doubts;
pub(crate) mod expectations;
mod findings;
mod panic;
pub(crate) mod record;
mod settings;
mod setup;
mod shortened;
pub(crate) mod thresholds;
mod unchecked;

use std::{collections::BTreeSet, mem};

use ferret_check::{AccountTotals, CheckConfig, Discards, Invariant};
use ferret_events::{
    conditions::{Conditions, Reach},
    simulation::SimError,
};
use ferret_record::{
    CLUSTER_STATE, Circumstances, FaultKind, InvariantResult, REPLICATION_INVARIANTS, Reason, RecordedKind, RunResult,
    Service, Standstill, WithoutVerdict,
};
use ferret_scenario::{Action, ClientFault, KnownBug, MachineFault, Scenario, Setting, Step, findings::FindingName};

pub use self::settings::{differing_settings, unknown_release};
use crate::{
    ClientRole, Demand, FinishedRun, Meter, RawRun, RunOptions, blank_record, initial_history::accepted_losses,
    measure::RunMetrics,
};

/// The input of [`evaluate()`], for a simulated or a live run.
pub struct Evaluation<'a> {
    pub scenario: &'a Scenario,
    pub seed: u64,
    pub options: &'a RunOptions,
    pub raw: RawRun,
    pub clients: Clients,
}

/// The kind of clients that used the cluster.
pub enum Clients {
    /// The scenario's publishers and consumers. [`RawRun::roles`] lists them.
    Builtin,
    /// The user's application. Only the invariants in [`RawRun::owed`] are checked. The other results come from
    /// [`RawRun::found`], where a violation may become a warning and an undecided result makes the run undecided.
    Application {
        standstills: Vec<Standstill>,
        /// They count as outages.
        stalls: Vec<Stall>,
    },
}

/// A period in which a client of an application got no service from a queue.
pub struct Stall {
    pub queue: String,
    pub service: Service,
    pub from_ns: u64,
    pub to_ns: u64,
}

/// The name under which an application's history has the built-in clients that run beside its processes.
pub const BUILTIN_CLIENTS: &str = "built-in clients";

/// The name of the result about the lines of a runbook.
pub const RUNBOOK: &str = "runbook";

/// Measures and checks a complete history, and returns it with the run's record.
pub fn evaluate(evaluation: Evaluation<'_>) -> FinishedRun {
    evaluate_measured(evaluation, None)
}

fn measure_application(scenario: &Scenario, raw: &mut RawRun, stalls: &[Stall]) -> Meter {
    let history = &mut raw.history;
    let role = |name: &String| ClientRole { name: name.clone(), role: "application" };
    raw.roles = history.clients.iter().map(role).collect();
    // The other conditions describe the scenario's queues and built-in clients, not those of the application.
    history.conditions = Conditions {
        impacts: mem::take(&mut history.conditions.impacts),
        accepted_losses: accepted_losses(scenario, history.queues.iter()),
        ..Conditions::default()
    };

    // In virtual time, `stalls` has the time in which the connections of the application were refused.
    let is_live = raw.from_outside && !raw.has_supervised_nodes;
    let reconnecting = (0..).zip(&history.clients).filter(|(_, name)| is_live || *name == BUILTIN_CLIENTS);
    let demand = Demand::of_application(scenario, reconnecting.map(|(client, _)| client).collect::<BTreeSet<_>>());
    Meter::of(history, &raw.roles, demand, stalls)
}

/// Like [`evaluate()`]. A long run that has pruned its history passes a `meter` that has seen all of its events.
pub fn evaluate_measured(evaluation: Evaluation<'_>, meter: Option<Meter>) -> FinishedRun {
    let Evaluation { scenario, seed, options, mut raw, clients } = evaluation;
    let has_application = matches!(clients, Clients::Application { .. });
    let is_pruned = meter.is_some();
    let meter = meter.unwrap_or_else(|| match &clients {
        Clients::Builtin => Meter::of(&raw.history, &raw.roles, Demand::of_builtin_clients(scenario), &[]),
        Clients::Application { stalls, .. } => measure_application(scenario, &mut raw, stalls),
    });

    let mut evaluator = Evaluator {
        scenario,
        has_application,
        raw,
        record: blank_record(scenario, seed, options),
        problems: Vec::new(),
    };
    evaluator.record.faults = mem::take(&mut evaluator.raw.faults);
    evaluator.mark_faults_without_effect();
    let found = evaluator.take_found();
    let (checked, account) = evaluator.run_checkers(&found);

    // The account shows how long the messages have waited that no client received.
    let mut metrics = meter.finish(&evaluator.raw.history, account.as_ref());
    if is_pruned {
        evaluator.raw.history.forgotten.overview = mem::take(&mut metrics.overview);
    }
    if let Clients::Application { standstills, .. } = clients {
        metrics.add_standstills(standstills);
    }
    metrics.add_sampled_leaders(mem::take(&mut evaluator.raw.sampled_leaders));
    evaluator.record_measurements(&mut metrics);

    let has_tested_clients = evaluator.has_tested_clients(&found);
    let mut results = evaluator.weigh_results(checked, found, account.as_ref().map(|account| &account.discards));
    results.extend(account.as_ref().and_then(|account| evaluator.check_hidden_losses(account)));
    results.extend(evaluator.check_faithfulness(&metrics));
    if options.has_stand_in(scenario) {
        evaluator.check_stand_in(account.as_ref());
    }
    evaluator.check_metrics(&metrics);
    evaluator.judge(results, has_tested_clients);

    let RawRun { history, trace, packets, machines, log, work, inside, .. } = evaluator.raw;
    FinishedRun {
        record: evaluator.record,
        trace,
        packets,
        machines,
        history,
        spool: None,
        log,
        cpu: None,
        work,
        inside,
        observations: (),
    }
}

/// Moves the results of a run from `raw` into `record`, one part at a time.
struct Evaluator<'a> {
    scenario: &'a Scenario,
    has_application: bool,
    raw: RawRun,
    record: RunResult,
    /// The reasons against a pass that belong to no result. They count only in a complete run.
    problems: Vec<Reason>,
}

/// Such a result has something to check even if no client does anything.
fn is_about_nodes(name: &str) -> bool {
    name == FindingName::BrokerCrashes.name()
        || name == RUNBOOK
        || name == CLUSTER_STATE
        || name == ferret_record::REPLICA_RECOVERY
        || REPLICATION_INVARIANTS.contains(&name)
        || KnownBug::from_name(name).is_some()
}

impl Evaluator<'_> {
    fn record_measurements(&mut self, metrics: &mut RunMetrics) {
        let Self { raw, record, .. } = self;
        record.trace_hash = format!("{:016x}", raw.trace_hash);
        record.trace_events = raw.trace_events;
        record.chaos = mem::take(&mut raw.chaos);
        record.cluster = raw.cluster.take();
        record.step_counts = raw.inside.steps.counts();
        record.virtual_seconds = raw.history.events.last().map_or(0.0, |last| last.at.seconds());
        record.messages = mem::take(&mut metrics.messages);
        record.latency = mem::take(&mut metrics.latency);
        record.figures = Some(mem::take(&mut metrics.figures));
        // Resource usage is not sampled on an existing cluster.
        let has_samples = !raw.from_outside || !raw.history.samples.disks.is_empty();
        record.growth = (has_samples && !raw.has_supervised_nodes).then(|| mem::take(&mut metrics.growth));
        record.timeline = mem::take(&mut metrics.timeline);
        shortened::mark(&mut record.faults, record.timeline.load_stopped_ns, self.scenario);
    }

    /// Keeps a simulated fault that had no effect from excusing anything. A live run cannot count every effect.
    fn mark_faults_without_effect(&mut self) {
        if self.has_application || self.raw.from_outside && !self.raw.has_supervised_nodes {
            return;
        }

        // A request to the cluster, or to a client to close its channel, can take effect after its step has ended.
        let is_request = |step: &Step| {
            matches!(
                step.action,
                Action::Operate { .. }
                    | Action::Trouble { trouble: MachineFault::Drain, .. }
                    | Action::Client { trouble: ClientFault::ChannelClose { .. }, .. }
            )
        };
        for (fault, record) in (0..).zip(&self.record.faults).filter(|(_, record)| !record.bit) {
            let step = self.scenario.steps.iter().find(|step| step.number == record.step);
            if record.began_ns.is_some() && step.is_some_and(|step| !is_request(step)) {
                self.raw.history.conditions.reach.insert(fault, Reach::Harmless);
            }
        }
    }

    /// Returns the results that need more than the history: those of the caller, and that of the `drain` faults.
    fn take_found(&mut self) -> Vec<InvariantResult> {
        let mut found = mem::take(&mut self.raw.found);
        let faults = (0..).zip(&self.record.faults);
        let drains: Vec<u32> = faults
            .filter(|(_, it)| it.kind == RecordedKind::Known(FaultKind::Drain) && it.bit)
            .map(|(fault, _)| fault)
            .collect();
        // Only Warren promises a graceful drain.
        if !drains.is_empty() && !self.has_application && !self.raw.from_outside {
            found.push(ferret_check::check_drains(&self.raw.history, &drains));
        }
        found
    }

    /// Runs the checkers whose invariants `found` lacks. For the built-in clients, it also returns their account.
    fn run_checkers(&self, found: &[InvariantResult]) -> (Vec<InvariantResult>, Option<AccountTotals>) {
        let scenario = self.scenario;
        let history = &self.raw.history;
        let config = CheckConfig { liveness_bound: scenario.run.liveness };

        let (mut results, account) = if self.has_application {
            (ferret_check::check(history, &config, self.raw.owed.unwrap_or_default()), None)
        } else {
            let requested = &scenario.expect.invariants | &scenario.expect.violated;
            let mut applicable = ferret_check::applicable_invariants(history, &requested);
            applicable.retain(|invariant| found.iter().all(|found| found.name != invariant.name()));
            let (results, account) = ferret_check::check_with_account(history, &config, &applicable);
            (results, Some(account))
        };

        if scenario.has_stream_consumers() {
            let mut readers = ferret_check::check_stream_readers(history, &config);
            readers.required = readers.checked > 0 || readers.has_problem() || scenario.publishes_to_stream_consumers();
            results.push(readers);
        }
        (results, account)
    }

    /// Adds `found` and the findings about the built-in clients to the checkers' results, and marks the required ones.
    fn weigh_results(
        &mut self,
        mut results: Vec<InvariantResult>,
        found: Vec<InvariantResult>,
        discards: Option<&Discards>,
    ) -> Vec<InvariantResult> {
        let scenario = self.scenario;
        let first_found = results.len();
        results.extend(found);
        if let Some(discards) = discards {
            let published = self.record.messages.published;
            results.extend(findings::of_builtin_clients(scenario, &self.raw.history, discards, published));
        }
        unchecked::add_missing(scenario, &mut results);

        for result in &mut results {
            let is_of_user = result.required && Invariant::from_name(&result.name).is_none();
            result.required = is_of_user || expectations::required(scenario, result);
        }
        for result in &mut results[first_found..] {
            result.apply(&scenario.expect.severities);
        }
        if self.raw.from_outside || self.has_application {
            let unplanted = self.record.sabotage.take_if(|_| self.raw.from_outside && !self.raw.has_supervised_nodes);
            self.problems.extend(unplanted.map(unchecked::unplanted_bug));
            unchecked::make_optional(scenario, self.has_application, &mut results);
        }
        for destroyed in &self.raw.destroyed {
            results.iter_mut().for_each(|result| destroyed.apply(result));
        }
        if self.raw.from_outside && !self.has_application {
            unchecked::note_limits(&mut results);
        }
        results.iter_mut().for_each(|result| expectations::tolerate(&scenario.expect, result));
        results
    }

    fn check_hidden_losses(&self, account: &AccountTotals) -> Option<InvariantResult> {
        let Self { scenario, raw, .. } = self;
        // The table has a copy of each such queue, without its TTL and limits.
        if scenario.is_of_table() || !raw.from_outside {
            return None;
        }

        let has_planted_bug = raw.has_planted_bug || self.record.sabotage.is_some();
        let doubted = doubts::doubted_discards(account.inferred_discards.clone(), has_planted_bug);
        doubts::hidden_loss(scenario, &raw.history, doubted, !raw.has_supervised_nodes)
    }

    /// Adds a problem if RabbitMQ could have lost a message in this run on Warren.
    fn check_stand_in(&mut self, account: Option<&AccountTotals>) {
        let of_account = account.and_then(|it| doubts::loss_on_rabbitmq(self.scenario, &it.losses_on_rabbitmq));
        let has_node_fault = self.record.faults.iter().any(|fault| fault.bit && !fault.nodes.is_empty());
        let of_settings = (has_node_fault && !self.scenario.rabbitmq_conf.is_empty())
            .then(|| "a node has failed, and Warren ran without your settings for RabbitMQ".to_owned());

        let why = of_account.or(self.raw.loss_on_rabbitmq.take()).or(of_settings);
        self.problems.extend(why.map(|why| Reason::NeedsRabbitMq { why }));
    }

    /// Returns a warning for each way in which the run differs from its scenario. A part that it lacks is a problem.
    fn check_faithfulness(&mut self, metrics: &RunMetrics) -> Vec<InvariantResult> {
        let Self { scenario, raw, record, problems, .. } = self;
        let is_live = raw.from_outside && !raw.has_supervised_nodes;
        let is_complete = !raw.stopped && raw.failure.is_none();

        for fault in &record.faults {
            if let Some(file) = &fault.lost_writes.unknown_file {
                let error = format!(
                    "{} could not undo the writes to {file}, which a process had mapped and not synced since. Call \
                     `msync` after `mmap`, so that Ferret learns its contents",
                    fault.label()
                );
                problems.push(Reason::Abandoned { error });
            }
        }

        // An application can finish its work before a step ends. Nothing is left to test then.
        let mut warnings = Vec::new();
        match shortened::describe(&record.faults) {
            Some(what) if self.has_application => warnings.push(shortened::warning(what)),
            Some(what) => problems.push(Reason::NotTested { what }),
            None => {}
        }
        warnings.extend(settings::unknown_release(raw.history.conditions.broker));
        warnings.extend(settings::reversed_limits(scenario));
        warnings.extend(settings::of_rabbitmq(scenario).filter(|_| !raw.from_outside));
        if !self.has_application {
            warnings.extend(settings::changed(scenario, if is_live { Setting::Live } else { Setting::Simulation }));
            if is_complete {
                let unused = settings::UnusedHabits::of(scenario, &metrics.habits, &record.faults);
                problems.extend(unused.problem());
                warnings.extend(unused.warning());
            }
        }
        warnings
    }

    /// Evaluates the thresholds and the `sometimes` conditions.
    fn check_metrics(&mut self, metrics: &RunMetrics) {
        let expect = &self.scenario.expect;
        let record = &mut self.record;
        record.thresholds = expect.thresholds.iter().map(|threshold| thresholds::judge(threshold, record)).collect();
        for threshold in expect.thresholds.iter().filter(|threshold| thresholds::is_open(threshold, record)) {
            self.problems.push(Reason::UnfinishedWait { metric: threshold.metric.name().to_owned() });
        }

        record.sometimes = expectations::sometimes(metrics, &expect.sometimes);
        if self.raw.from_outside {
            // A live run cannot observe many of these conditions, so a count of zero does not show that one never
            // occurred.
            record.sometimes.retain(|result| result.count > 0 || result.required);
        }
    }

    fn judge(&mut self, mut results: Vec<InvariantResult>, has_tested_clients: bool) {
        let has_ended_early = self.raw.stopped || self.raw.failure.is_some();
        let mut problems = if has_ended_early { Vec::new() } else { mem::take(&mut self.problems) };
        if let Some(failure) = &self.raw.failure {
            match panic::of_broker(self.scenario, &self.raw.history, failure) {
                Some(violation) => results.push(violation),
                None if *failure == SimError::OutOfMemory => problems.push(Reason::OutOfMemory),
                None => problems.push(Reason::Internal { error: format!("the simulation failed: {failure}") }),
            }
        }
        if self.raw.stopped {
            problems.push(Reason::Stopped);
        }
        if !has_ended_early && !has_tested_clients {
            problems.push(Reason::NothingPublished);
        }

        let circumstances = Circumstances {
            expected: expectations::expected_violations(&self.scenario.expect),
            effective_faults: self.scenario.expect.effective_faults,
            has_ended_early,
            has_failed_to_start: self.raw.has_failed_to_start,
            problems,
        };
        self.record.judge(results, circumstances);

        // Without those clients, messages wait and are never drained. The broker is not to blame for that.
        let refusal = self.raw.refused_declaration.take().or_else(|| setup::find_refusal(&self.raw.history));
        if let Some(refusal) = refusal
            && self.raw.failure.is_none()
        {
            let error = format!(
                "some clients never started, because the broker refused the scenario's topology: {refusal}. Change \
                 `[[queues]]` or `[[exchanges]]` to what the broker has or allows"
            );
            self.record.set_aside(&WithoutVerdict::Abandoned.because(&error), vec![Reason::SetupRefused { error }]);
        }
    }

    /// Returns whether any client did something that a checker can check.
    fn has_tested_clients(&self, found: &[InvariantResult]) -> bool {
        let messages = &self.record.messages;
        // An application may only consume. The built-in tenant and model clients have results of their own.
        let has_other_work = if self.has_application {
            messages.delivered > messages.drained
        } else {
            found.iter().any(|result| result.checked > 0 && !is_about_nodes(&result.name))
        };
        messages.published > 0 || has_other_work || self.raw.history.has_temporary_messages()
    }
}
