//! Compares a judged run with runs without faults. That adds the finding `app-effects`, and the report's story.
//!
//! `inputs` decides whether the runs can be compared, and `ferret_analysis::outcome` compares their data. `finding` and
//! `rows` describe the result, and `causes` names the request or the message behind it, among those of the
//! row's `writers`. `doubts` decides the
//! findings that the traffic leaves open, with the help of `wake_ups`. `requests` has the rules for the servers whose
//! data cannot be read, and `failed_load` those for a test suite that has given up.

mod causes;
mod doubts;
pub(crate) mod failed_load;
mod finding;
mod inputs;
mod requests;
mod rows;
pub(crate) mod wake_ups;
mod writers;

use std::{
    collections::BTreeSet,
    sync::{Arc, LazyLock},
};

use ferret_analysis::{
    findings::{Doubts, counted, holds},
    flow::{Call, Flow, advice::Runs, effects, script::Script, story::Evidence},
    outcome::{Gap, Judgement, Measurements, Outcome, Parked, Runs as _, TableId, Variant},
};
use ferret_record::{
    Advice, ByExperiment, DataComparison, FindingName, InvariantResult, InvariantVerdict, RunResult, Source, Verdict,
};
use ferret_scenario::{Scenario, application::Role, findings::Severity, text::wildcard};

pub use self::failed_load::is_failure_of_load;
use self::{
    causes::Causes, failed_load::ScriptedRuns, finding::DataFinding, inputs::RunInputs, requests::blocked_until,
    writers::Writers,
};
use crate::run::{NotCompared, Observations, RunData};

/// An explanation describes at most this many differences.
const SHOWN: usize = 3;

/// The application's run without faults.
#[derive(Clone, Copy)]
pub struct Baseline<'a> {
    pub flow: &'a Flow,
    pub doubts: &'a Doubts,
    pub data: Option<&'a RunData>,
    /// The source of further runs.
    pub runs: &'a dyn ferret_analysis::outcome::Runs,
}

/// A live run without faults. It has no data, and cannot be varied.
#[derive(Clone)]
pub struct LiveBaseline {
    pub flow: Flow,
    pub doubts: Doubts,
}

impl LiveBaseline {
    pub fn as_baseline(&self) -> Baseline<'_> {
        Baseline { flow: &self.flow, doubts: &self.doubts, data: None, runs: self }
    }
}

impl ferret_analysis::outcome::Runs for LiveBaseline {
    fn reference(&self, _: &Variant) -> Option<Arc<Outcome>> {
        None
    }

    fn late_outcome(&self) -> Option<Arc<Outcome>> {
        None
    }

    fn measurements(&self) -> &Measurements {
        static NONE: LazyLock<Measurements> = LazyLock::new(Measurements::default);
        &NONE
    }
}

/// Returns whether the runs of a scenario need their data.
pub fn compares_data(scenario: &Scenario) -> bool {
    scenario.has_processes() && effects_severity(scenario) != Severity::Off
}

pub fn effects_severity(scenario: &Scenario) -> Severity {
    let configured = scenario.expect.severities.get(&FindingName::Effects).copied();
    configured.unwrap_or(FindingName::Effects.default_severity())
}

/// Returns whether [`compare_runs`] has a use for a run without faults.
pub fn needs_reference(record: &RunResult, observations: &Observations, scenario: &Scenario) -> bool {
    let flow = &observations.flow;
    let has_server = scenario.application.processes.iter().any(|it| it.role == Role::Helper || it.port.is_some());
    let may_have_lost_calls = blocked_until(record).is_some() || (has_server && !flow.changes.is_empty());
    let has_data = matches!(observations.data, Some(Ok(_))) && !is_decided(record, &observations.doubts);
    let has_doubts = record.invariants.iter().any(|result| doubts::is_open(result, &observations.doubts));
    (has_data || has_doubts || !flow.calls.is_empty() || may_have_lost_calls) && has_faults(record)
}

/// Completes the results of a run.
pub fn compare_runs(
    record: &mut RunResult,
    observations: &mut Observations,
    scenario: &Scenario,
    baseline: Option<Baseline<'_>>,
) {
    if record.invariants.is_empty() || record.verdict() == Verdict::Incomplete {
        return;
    }

    let baseline = baseline.filter(|_| has_faults(record));
    let mut comparison = Comparison {
        observations,
        scenario,
        baseline,
        writes: Vec::new(),
        data: None,
        may_hide_loss: false,
        is_data_equal: false,
    };
    let has_calls = comparison.calls().next().is_some();
    let mut unread = Vec::new();
    if has_faults(record) {
        comparison.judge(record);
    } else {
        comparison.decide_doubts(record);
        unread = comparison.describe_unread_stores();
        if has_calls {
            let runs = Runs::new(&observations.flow, &observations.flow);
            advise_failed_checks(record, |_| runs.advice_without_faults());
        }
    }

    keep_earliest_advice(record);

    let Comparison { writes, data, .. } = comparison;
    observations.unread_stores = unread.iter().map(|text| observations.secrets.mask_values(text)).collect();
    let Observations { flow, application, unread_stores, .. } = observations;
    application.notes.extend(unread_stores.iter().cloned());
    let rows = Vec::from_iter(data.iter().flat_map(|data| data.differences.iter().take(SHOWN).rev()));
    if (has_calls || !rows.is_empty()) && (has_faults(record) || record.verdict() != Verdict::Pass) {
        let has_failed = |name: &String| record.violated().any(|result| result.name == *name);
        let of_checks = application.checks.iter().filter(|it| has_failed(&it.name)).flat_map(|check| &check.output);
        // A plain number in a row is more often an amount than an id.
        let of_rows = rows.iter().flat_map(|row| row.identity.rsplit(' ')).filter(|word| word.parse::<f64>().is_err());
        let lines = Vec::from_iter(of_rows.chain(of_checks.map(String::as_str)));
        let without_faults = baseline.map(|baseline| baseline.flow);
        let faults = &record.faults;
        application.story =
            Evidence { flow, without_faults, faults, check_lines: &lines, differences: &writes }.story();
    }

    application.notes.extend(data.iter().flat_map(|data| &data.remarks).map(|remark| remark.text.clone()));
    application.notes.extend(data.iter().filter_map(|data| DataComparison::describe_masked(&data.masked)));
    application.data = data;
    if application.data.is_some() {
        crate::secrets::mask_comparison(&observations.secrets, record, application);
    }

    // An exploration keeps the observations of many runs.
    observations.data = None;
    if has_faults(record) {
        observations.doubts = Doubts::default();
    }
}

struct Comparison<'a> {
    observations: &'a Observations,
    scenario: &'a Scenario,
    baseline: Option<Baseline<'a>>,
    /// The writes that were repeated or omitted on the wire.
    writes: Vec<effects::Difference>,
    data: Option<DataComparison>,
    /// See [`Judgement::may_hide_loss`].
    may_hide_loss: bool,
    /// Whether the run has data, and that is the data of a reference which got every message.
    is_data_equal: bool,
}

impl<'a> Comparison<'a> {
    fn judge(&mut self, record: &mut RunResult) {
        let flow = &self.observations.flow;
        let usual = self.baseline.map(|it| it.flow).filter(|usual| !usual.is_truncated && !flow.is_truncated);
        let runs = usual.map(|usual| Runs::new(flow, usual));
        let mut compared_messages = None;
        if let Some((usual, runs)) = usual.zip(runs.as_ref())
            && self.calls().next().is_some()
        {
            let comparison = effects::compare(flow, usual, blocked_until(record));
            requests::advise_failed_checks(record, &comparison.differences, runs, flow);
            self.writes = comparison.differences;
            if self.has_outage(record) {
                self.writes.retain(|write| !requests::is_passed_on(write, flow));
            }
            compared_messages = Some(comparison.compared);
        }

        let (mut of_data, not_compared) = match self.compare_data(record, runs.as_ref()) {
            Ok(result) => (result, None),
            Err(reason) => (None, self.not_compared(&reason)),
        };
        // The data refutes a write that only looks repeated or omitted.
        let is_decisive = |write: &effects::Difference| {
            let may_be_hidden = write.calls.is_empty() && self.may_hide_loss;
            write.is_certain && (of_data.is_none() || may_be_hidden || !self.is_read(&write.statement.server))
        };
        let decisive = Vec::from_iter(self.writes.iter().filter(|write| is_decisive(write)).cloned());
        let of_requests =
            compared_messages.zip(runs.as_ref()).map(|(count, runs)| requests::result(count, &decisive, runs, flow));

        let has_damage = of_data.as_ref().is_some_and(|result| result.verdict() == InvariantVerdict::Violated);
        let is_complete = |result: &InvariantResult| result.finding.kind != finding::NOT_COMPARED;
        let is_data_judged = of_data.as_ref().is_some_and(is_complete);
        let has_decisive_write = !decisive.is_empty();
        if !has_damage && has_decisive_write {
            of_data = None;
        }
        if !has_damage && !record.invariants.iter().any(is_failed_check) {
            self.writes = decisive;
        }

        let result = of_data.or(of_requests).or_else(|| self.unchecked(record));
        let result =
            if result.as_ref().is_some_and(InvariantResult::has_problem) { result } else { not_compared.or(result) };
        if let Some(result) = result {
            self.add_result(record, result);
        }
        self.decide_doubts(record);
        self.excuse_failed_load(record, is_data_judged);
    }

    /// Returns `None` if the run has no data, or does not need it.
    fn compare_data(
        &mut self,
        record: &mut RunResult,
        runs: Option<&Runs<'_>>,
    ) -> Result<Option<InvariantResult>, NotCompared> {
        if !compares_data(self.scenario) || is_decided(record, &self.observations.doubts) {
            return Ok(None);
        }

        let data = self.observations.data.as_ref().ok_or(NotCompared::RealTime)?.as_ref().map_err(Clone::clone)?;
        let Some(Baseline { flow: usual_flow, data: Some(usual), runs: further_runs, .. }) = self.baseline else {
            return Err(NotCompared::NoReference);
        };
        let flow = &self.observations.flow;
        let has_lost_message = record.invariants.iter().any(|it| doubts::is_open(it, &self.observations.doubts));
        let RunInputs { mut inputs, scripts, driver_with_loss } =
            inputs::inputs(self.scenario, data, flow, usual_flow, runs, has_lost_message)?;
        inputs.parked = data.parking.beyond(&usual.parking, self.has_outage(record));
        if scripts.iter().any(Script::has_uncertain_write) {
            let without = &mut inputs.parked.get_or_insert_default().without_failed_writes;
            without.clone_from(&scripts);
            without.iter_mut().for_each(Script::drop_uncertain_writes);
        }
        let rules = inputs::rules(self.scenario, flow);

        let secrets = rows::RowSecrets { of_run: &data.secrets, of_reference: &usual.secrets };
        let references = ScriptedRuns { runs: further_runs, scripts, measurements: Measurements::default(), secrets };
        let reference = match references.scripts.first() {
            Some(script) => references
                .reference(&Variant::default())
                .ok_or_else(|| NotCompared::OtherInputs(script.load.clone()))?,
            None => Arc::clone(&usual.outcome),
        };
        let mut judgement = ferret_analysis::outcome::judge(&data.outcome, &reference, &inputs, &rules, &references);
        // A difference may only mean that the system never accepted the lost input.
        if let Some(driver) = driver_with_loss.filter(|_| judgement.has_difference()) {
            return Err(NotCompared::OtherInputs(driver));
        }
        judgement.all_differences_mut().for_each(|difference| secrets.mask(difference));
        self.may_hide_loss = judgement.may_hide_loss();
        // A driver's script can leave out the very input whose work is in doubt.
        let has_all_inputs = inputs.parked.is_none() && references.scripts.is_empty();
        self.is_data_equal = judgement.explains_compared_data() && has_all_inputs && !self.may_hide_loss;

        judgement.gaps.extend(self.unread_servers().into_iter().map(gap_of_unread));
        let gaps: Vec<Gap> = judgement.gaps.iter().filter(|gap| self.may_have_changed(gap)).cloned().collect();
        self.data = Some(rows::comparison(&judgement, flow, usual_flow));
        if !references.scripts.is_empty() && gaps.is_empty() && !judgement.has_difference() {
            failed_load::excuse_checks(record, &reference, &judgement);
        }
        if let Some(parked) = inputs.parked.as_ref().filter(|parked| !parked.messages.is_empty()) {
            self.account_for_parked_work(record, parked, &judgement, gaps.is_empty());
        }

        let causes = Causes {
            flow,
            usual: usual_flow,
            writes: &self.writes,
            runs,
            stale_tag: self.observations.stale_tag.as_deref(),
            writers: Writers {
                scenario: self.scenario,
                flow,
                usual: usual_flow,
                data,
                files: &self.observations.file_writers,
                has_lost_writes: record.faults.iter().any(|fault| !fault.lost_writes.is_empty()),
            },
        };
        Ok(DataFinding { judgement: &judgement, gaps: &gaps, causes, scenario: self.scenario }.result())
    }

    /// A failed check is excused only if it also fails without the parked messages, and all data fits that run.
    fn account_for_parked_work(
        &mut self,
        record: &mut RunResult,
        parked: &Parked,
        judgement: &Judgement,
        is_complete: bool,
    ) {
        let Some(failed_checks) = &judgement.checks_without_parked else { return };
        let sentence = format!(
            "{} in a dead-letter queue ({}), so the data was compared with a run without that work",
            counted(parked.messages.len(), "message waits", "messages wait"),
            Vec::from_iter(parked.queues.iter().cloned()).join(", ")
        );
        self.data.get_or_insert_default().add_remark("parked work", sentence, true);

        if judgement.has_difference() || !is_complete {
            return;
        }
        record.invariants.amend(|result| {
            if result.finding.source == Source::Check && result.is_violated() && failed_checks.contains(&result.name) {
                let evidence = "The check also fails without the parked messages, and the data agree".to_owned();
                result.excuse(ByExperiment::ParkedWork.because(&evidence));
                result.finding.circumstances.push(evidence);
            }
        });
    }

    /// Returns false only if the links show that no process has written to the gap's server.
    fn may_have_changed(&self, gap: &Gap) -> bool {
        let flow = &self.observations.flow;
        let mut calls =
            self.calls().filter(|it| it.server.process == gap.store || it.server.group == gap.store).peekable();
        let has_own_dump = self.scenario.application.data.dumps.contains_key(&gap.store);
        has_own_dump || flow.is_truncated || calls.peek().is_none() || calls.any(Call::may_write)
    }

    /// Notes why no data was compared. Returns a result unless there is no sign of any data.
    fn not_compared(&mut self, reason: &NotCompared) -> Option<InvariantResult> {
        self.remark("data", finding::describe_not_compared(reason));

        let Observations { data, flow, file_writers, .. } = self.observations;
        let may_have_data = match reason {
            // A live run rests on the traffic and the checks.
            NotCompared::RealTime => false,
            NotCompared::NotIsolated | NotCompared::Unreadable(_) => true,
            _ => {
                let is_stored = |table: &ferret_analysis::outcome::Table| {
                    table.kind != ferret_analysis::outcome::TableKind::Messages
                };
                let has_rows = matches!(data, Some(Ok(data)) if data.outcome.tables.values().any(is_stored));
                has_rows || !file_writers.is_empty() || flow.calls.iter().any(Call::may_write)
            }
        };
        may_have_data.then(|| finding::not_compared(reason, self.scenario))
    }

    /// Returns whether a fault has had a duration.
    fn has_outage(&self, record: &RunResult) -> bool {
        let lasts = |number| self.scenario.steps.iter().any(|step| step.number == number && step.lasts.is_some());
        record.faults.iter().any(|fault| fault.bit && lasts(fault.step))
    }

    /// Handles a run of which neither the data nor the requests were compared.
    fn unchecked(&mut self, record: &RunResult) -> Option<InvariantResult> {
        let configured = self.scenario.expect.severities.get(&FindingName::Effects).copied();
        let is_asked_for = configured.is_some_and(|severity| severity != Severity::Off);
        let is_unobserved = is_asked_for && !self.observations.flow.has_links;
        let has_data = matches!(self.observations.data, Some(Ok(_)));
        if (has_data && is_decided(record, &self.observations.doubts))
            || (self.calls().next().is_none() && !is_unobserved)
        {
            return None;
        }

        let why = match self.baseline {
            _ if is_unobserved && self.scenario.application.links == Some(false) => {
                "links were off. Write `links = true` under `[application]`"
            }
            Some(_) => "the run has too many messages or requests",
            None => "there is no run without faults to compare with. In real time, only an exploration has one",
        };
        self.data = None;
        self.remark(FindingName::Effects.name(), format!("{} was not checked, because {why}", FindingName::Effects));

        let why = format!("{why}. To run without this check, remove it from `[expect]`");
        (configured == Some(Severity::Fail))
            .then(|| holds(FindingName::Effects, requests::PROMISE, 0, "messages").undecided(why))
    }

    fn add_result(&self, record: &mut RunResult, mut result: InvariantResult) {
        if !result.is_warning() {
            result.apply(&self.scenario.expect.severities);
        }
        record.invariants.push(result);
    }

    /// Returns whether the outcome shows the writes to a server: in its own data, or in what it has written elsewhere.
    fn is_read(&self, group: &str) -> bool {
        let Some(Ok(RunData { outcome, .. })) = &self.observations.data else { return false };
        let Observations { flow, file_writers, .. } = self.observations;
        let processes = self.scenario.application.processes.iter().filter(|process| process.name == group);
        // The files in the container of a helper are not compared.
        let shows_files = processes.clone().all(|it| it.command.container.is_none() || it.role != Role::Helper);
        let usual_messages = self.baseline.into_iter().flat_map(|baseline| &baseline.flow.messages);
        let mut names = processes.flat_map(|process| process.instances()).chain([group.to_owned()]);
        names.any(|name| {
            if outcome.servers.contains(&name) {
                return outcome.gaps.iter().all(|gap| gap.store != name || gap.table.is_some());
            }
            self.calls().any(|call| call.client.process == name && call.may_write())
                || flow.messages.iter().chain(usual_messages.clone()).any(|message| message.publisher == name)
                || (shows_files && file_writers.keys().any(|writers| writers.contains(&name)))
        })
    }

    /// Returns a sentence for each store that will leave every run with a fault undecided.
    fn describe_unread_stores(&self) -> Vec<String> {
        let is_required =
            !self.scenario.application.data.is_lenient && effects_severity(self.scenario) == Severity::Fail;
        let Some(Ok(data)) = self.observations.data.as_ref().filter(|_| is_required) else { return Vec::new() };
        let rules = inputs::rules(self.scenario, &self.observations.flow);

        let is_compared = |gap: &Gap| {
            let id = TableId { store: gap.store.clone(), name: gap.table.clone().unwrap_or_default() };
            !rules.ignores_table(&id) && self.may_have_changed(gap)
        };
        let gaps = data.outcome.gaps.iter().cloned().chain(self.unread_servers().into_iter().map(gap_of_unread));
        gaps.filter(is_compared).map(|gap| finding::describe_obstacle(&gap)).collect()
    }

    /// Returns the servers that get writes, and that no reader was asked about.
    fn unread_servers(&self) -> Vec<&'a str> {
        let Some(Ok(data)) = &self.observations.data else { return Vec::new() };
        let unasked = self.calls().filter(|it| it.may_write() && !data.outcome.servers.contains(&it.server.process));
        let groups = BTreeSet::from_iter(unasked.map(|call| call.server.group.as_str()));
        let ignored = &self.scenario.application.data.ignored;
        let is_ignored = |group: &str| ignored.iter().any(|pattern| wildcard::matches(pattern, group));
        groups.into_iter().filter(|group| !self.is_read(group) && !is_ignored(group)).collect()
    }

    /// Returns the calls of both runs.
    fn calls(&self) -> impl Iterator<Item = &'a Call> + use<'a> {
        self.observations.flow.calls.iter().chain(self.baseline.into_iter().flat_map(|it| &it.flow.calls))
    }

    fn remark(&mut self, subject: &str, text: String) {
        self.data.get_or_insert_default().add_remark(subject, text, false);
    }
}

fn gap_of_unread(server: &str) -> Gap {
    Gap { store: server.to_owned(), reason: "Ferret cannot read it".to_owned(), ..Gap::default() }
}

fn has_faults(record: &RunResult) -> bool {
    record.faults.iter().any(|fault| fault.bit)
}

/// Returns whether a finding fails the run whatever its data is. Missing data would only be its consequence.
fn is_decided(record: &RunResult, doubts: &Doubts) -> bool {
    record
        .violated()
        .any(|it| it.finding.source == Source::Ferret && !doubts::is_open(it, doubts) && !is_failure_of_load(it))
}

fn is_failed_check(result: &InvariantResult) -> bool {
    result.is_violated() && result.finding.source != Source::Ferret
}

fn advise_failed_checks(record: &mut RunResult, advice: impl Fn(&InvariantResult) -> Option<Advice>) {
    record.invariants.amend(|result| {
        if is_failed_check(result) {
            result.finding.advice = advice(result);
        }
    });
}

/// Leaves the failures only the remedy for the earliest link. The later ones can be its consequences.
fn keep_earliest_advice(record: &mut RunResult) {
    let is_failure = |result: &InvariantResult| result.is_violated() || result.is_suspected();
    let of_failures = record.invariants.iter().filter(|result| is_failure(result));
    let Some(earliest) = Advice::earliest(of_failures.filter_map(|result| result.finding.advice.clone())) else {
        return;
    };

    record.invariants.amend(|result| {
        if is_failure(result) {
            result.finding.advice.take_if(|advice| advice.remedy != earliest.remedy);
        }
    });
}
