//! Turns the raw results of a run into its record: measures the history, checks the invariants and decides the verdict.

pub(crate) mod findings;
mod panic;
pub(crate) mod record;
mod settings;
mod shortened;
pub(crate) mod thresholds;
mod unchecked;
pub(crate) mod verdict;

use std::mem;

use ferret_check::{CheckConfig, Invariant};
use ferret_events::{
    conditions::{Conditions, Reach},
    simulation::SimError,
};
use ferret_model::{Action, ClientFault, KnownBug, MachineFault, Scenario, Setting, Step, findings::BROKER_CRASHES};
use ferret_record::{
    InvariantResult, InvariantVerdict, LongestStandstill, REPLICATION_INVARIANTS, Reason, RunRecord, Service, Severity,
    Standstill, violated,
};

use crate::{ClientRole, Demand, RawRun, RunMetrics, RunOptions, RunOutput, blank_record, measure::Discards};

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

/// Measures and checks a complete history, and returns it with the run's record.
pub fn evaluate(mut evaluation: Evaluation<'_>) -> RunOutput {
    let raw = &mut evaluation.raw;
    let metrics = match &evaluation.clients {
        Clients::Builtin => {
            RunMetrics::of(&raw.history, &raw.roles, Demand::of_builtin_clients(evaluation.scenario), &[])
        }
        Clients::Application { stalls, .. } => measure_application(evaluation.scenario, raw, stalls),
    };
    evaluate_measured(evaluation, metrics)
}

fn measure_application(scenario: &Scenario, raw: &mut RawRun, stalls: &[Stall]) -> RunMetrics {
    let history = &mut raw.history;
    let role = |name: &String| ClientRole { name: name.clone(), role: "application" };
    raw.roles = history.clients.iter().map(role).collect();
    // The other conditions describe the scenario's queues and built-in clients, not those of the application.
    history.conditions = Conditions { impacts: mem::take(&mut history.conditions.impacts), ..Conditions::default() };

    // In virtual time, `stalls` has the time in which the connections of the application were refused.
    let is_live = raw.from_outside && !raw.has_supervised_nodes;
    let reconnecting = (0..).zip(&history.clients).filter(|(_, name)| is_live || *name == BUILTIN_CLIENTS);
    let demand = Demand::of_application(scenario, reconnecting.map(|(client, _)| client).collect());
    RunMetrics::of(history, &raw.roles, demand, stalls)
}

/// Like [`evaluate()`], for a long run that has pruned its history. `metrics` covers all of its events.
pub fn evaluate_measured(evaluation: Evaluation<'_>, mut metrics: RunMetrics) -> RunOutput {
    let Evaluation { scenario, seed, options, mut raw, clients } = evaluation;
    let has_application = matches!(clients, Clients::Application { .. });
    if let Clients::Application { standstills, .. } = clients {
        let worst = standstills.iter().max_by_key(|it| (!it.went_on, it.lasted_ns()));
        metrics.figures.standstill = Some(LongestStandstill {
            length_ns: worst.map_or(0, Standstill::lasted_ns),
            client: worst.map(|it| it.client.clone()),
            is_unended: worst.is_some_and(|it| !it.went_on),
        });
        metrics.timeline.standstills = standstills;
    }

    metrics.add_sampled_leaders(mem::take(&mut raw.sampled_leaders));

    let mut evaluator = Evaluator { scenario, has_application, raw, record: blank_record(scenario, seed, options) };
    evaluator.record_measurements(&mut metrics);
    evaluator.mark_faults_without_effect();
    let found = evaluator.take_found();
    let found_summary = FoundSummary::of(&found);
    evaluator.check_invariants(found, &mut metrics.discards);
    evaluator.check_faithfulness(&metrics);
    let internal_error = evaluator.record_broker_panic();
    evaluator.check_metrics(&metrics);
    evaluator.record.reasons = evaluator.reasons(&found_summary, internal_error);

    let RawRun { history, trace, packets, machines, log, .. } = evaluator.raw;
    RunOutput { record: evaluator.record, trace, packets, machines, history, spool: None, log, cpu: None }
}

/// Moves the results of a run from `raw` into `record`, one part at a time.
struct Evaluator<'a> {
    scenario: &'a Scenario,
    has_application: bool,
    raw: RawRun,
    record: RunRecord,
}

/// The facts about the results of [`Evaluator::take_found`] that the verdict depends on.
struct FoundSummary {
    undecided: Vec<String>,
    has_checked_something: bool,
}

impl FoundSummary {
    fn of(found: &[InvariantResult]) -> Self {
        let undecided = found.iter().filter(|result| result.verdict == InvariantVerdict::Undecided);
        Self {
            undecided: undecided.map(|result| result.name.clone()).collect(),
            has_checked_something: found.iter().any(|result| result.checked > 0 && !is_about_nodes(&result.name)),
        }
    }
}

/// Such a result has something to check even if no client does anything.
fn is_about_nodes(name: &str) -> bool {
    name == BROKER_CRASHES || REPLICATION_INVARIANTS.contains(&name) || KnownBug::from_name(name).is_some()
}

impl Evaluator<'_> {
    fn record_measurements(&mut self, metrics: &mut RunMetrics) {
        let Self { raw, record, .. } = self;
        record.trace_hash = format!("{:016x}", raw.trace_hash);
        record.trace_events = raw.trace_events;
        record.faults = mem::take(&mut raw.faults);
        record.chaos = mem::take(&mut raw.chaos);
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
        let drains: Vec<u32> = faults.filter(|(_, it)| it.kind == "drain" && it.bit).map(|(fault, _)| fault).collect();
        if !drains.is_empty() && !self.has_application {
            found.push(ferret_check::internal::check_drains(&self.raw.history, &drains));
        }
        found
    }

    /// Runs the checkers, adds `found` and the findings about the clients, and marks the required results.
    fn check_invariants(&mut self, found: Vec<InvariantResult>, discards: &mut Discards) {
        let scenario = self.scenario;
        let history = &self.raw.history;
        let invariants = if self.has_application {
            self.raw.owed.unwrap_or_default().to_vec()
        } else {
            let requested = &scenario.expect.invariants | &scenario.expect.violated;
            ferret_check::internal::applicable_invariants(history, &requested)
        };
        let config = CheckConfig { liveness_bound: scenario.run.liveness };
        let mut results = ferret_check::internal::check(history, &config, &invariants);
        if !self.has_application {
            results.retain(|result| found.iter().all(|found| found.name != result.name));
        }

        let first_found = results.len();
        results.extend(found);
        if !self.has_application {
            let published = self.record.messages.published;
            if violated(&results).any(|result| result.name == Invariant::NoConfirmedLoss.name()) {
                discards.doubt_undelivered();
            }
            discards.are_unverified = self.raw.from_outside;
            results.extend(findings::of_builtin_clients(scenario, history, discards, published));
        }
        unchecked::add_missing(scenario, &mut results);

        for result in &mut results {
            let is_of_user = result.required && Invariant::from_name(&result.name).is_none();
            result.required = is_of_user || verdict::required(&scenario.expect, &result.name);
        }
        findings::apply_severities(scenario, self.has_application, &mut results[first_found..]);
        if self.raw.from_outside || self.has_application {
            let unplanted = self.record.sabotage.take_if(|_| self.raw.from_outside && !self.raw.has_supervised_nodes);
            unchecked::excuse(scenario, self.has_application, unplanted, &mut results);
        }
        for excuse in &self.raw.excuses {
            results.iter_mut().for_each(|result| excuse.apply(result));
        }
        if self.raw.from_outside && !self.has_application {
            unchecked::note_limits(&mut results);
        }
        verdict::tolerate(&scenario.expect, &mut results);
        self.record.invariants = results;
    }

    /// Adds a warning for each way in which the run differs from its scenario.
    fn check_faithfulness(&mut self, metrics: &RunMetrics) {
        let Self { scenario, raw, record, .. } = self;
        let is_live = raw.from_outside && !raw.has_supervised_nodes;
        let is_complete = !raw.stopped && raw.failure.is_none();

        record.invariants.extend(shortened::warning(&record.faults));
        record.invariants.extend(settings::reversed_limits(scenario));
        record.invariants.extend(settings::of_rabbitmq(scenario).filter(|_| !raw.from_outside));
        if !self.has_application {
            record
                .invariants
                .extend(settings::changed(scenario, if is_live { Setting::Live } else { Setting::Simulation }));
            record.invariants.extend(settings::unused_habits(scenario, &metrics.habits).filter(|_| is_complete));
        }
    }

    /// Adds a violation if a broker panicked. Returns any other failure of the simulation.
    fn record_broker_panic(&mut self) -> Option<SimError> {
        let failure = self.raw.failure.take()?;
        let Some(violation) = panic::of_broker(self.scenario, &self.raw.history, &failure) else {
            return Some(failure);
        };
        self.record.invariants.push(violation);
        None
    }

    /// Evaluates the thresholds and the `sometimes` conditions.
    fn check_metrics(&mut self, metrics: &RunMetrics) {
        let expect = &self.scenario.expect;
        let record = &mut self.record;
        record.thresholds = expect.thresholds.iter().map(|threshold| thresholds::judge(threshold, record)).collect();
        record.sometimes = verdict::sometimes(metrics, &expect.sometimes);
        if self.raw.from_outside {
            // A live run cannot observe many of these conditions, so a count of zero does not show that one never
            // occurred.
            record.sometimes.retain(|result| result.count > 0 || result.required);
        }
    }

    fn reasons(&self, found: &FoundSummary, internal_error: Option<SimError>) -> Vec<Reason> {
        let expect = &self.scenario.expect;
        let record = &self.record;
        let ended_early = self.raw.stopped || internal_error.is_some() || record.panicked();

        let mut reasons = Vec::new();
        if let Some(error) = internal_error {
            reasons.push(Reason::Internal { error: format!("the simulation failed: {error}") });
        }
        if let Some(result) = verdict::unexpected_liveness_check(&expect.violated_liveness, &record.invariants) {
            reasons.push(Reason::Violated { invariant: result.name.clone() });
        }

        // In a part of a run, only violations count.
        if ended_early {
            reasons.extend(verdict::violations(expect, record));
            if self.raw.stopped {
                reasons.push(Reason::Stopped);
            }
            return reasons;
        }

        reasons.extend(verdict::shortcomings(expect, record));
        // These count even where the scenario expects a violation.
        for name in &found.undecided {
            let reason = Reason::Undecided { invariant: name.clone() };
            if expect.severities.get(name) != Some(&Severity::Off) && !reasons.contains(&reason) {
                reasons.push(reason);
            }
        }
        if !self.has_tested_clients(found) {
            reasons.push(Reason::NothingPublished);
        }
        reasons
    }

    /// Returns whether any client did something that a checker can check.
    fn has_tested_clients(&self, found: &FoundSummary) -> bool {
        let messages = &self.record.messages;
        // An application may only consume. The built-in tenant and model clients have results of their own.
        let has_other_work =
            if self.has_application { messages.delivered > messages.drained } else { found.has_checked_something };
        messages.published > 0 || has_other_work || self.raw.history.has_temporary_messages()
    }
}
