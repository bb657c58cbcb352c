//! Compares a judged run with runs without faults. That adds the finding `app-effects`, and the report's story.
//!
//! `inputs` decides whether the runs can be compared, and `ferret-outcome` compares their data. `finding` and `rows`
//! describe the result. `lost_publishes` lowers the findings that the data refutes. `requests` has the rules for the
//! servers whose data cannot be read.

mod finding;
mod inputs;
mod lost_publishes;
mod requests;
mod rows;

use ferret_engine::severity_rules;
use ferret_findings::holds;
use ferret_flow::{Call, Flow, advice::Runs, effects, story::Evidence};
use ferret_model::{Scenario, application::Role, findings::Severity};
use ferret_outcome::Judgement;
use ferret_record::{
    Advice, DataComparison, FindingName, InvariantResult, InvariantVerdict, RunRecord, Source, Verdict,
};

use self::{finding::DataFinding, requests::blocked_until};
use crate::run::{NotCompared, Observations, RunData};

/// An explanation describes at most this many differences.
const SHOWN: usize = 3;

/// The application's run without faults.
#[derive(Clone, Copy)]
pub struct Baseline<'a> {
    pub flow: &'a Flow,
    /// Its data, and the source of further runs.
    pub data: Option<(&'a RunData, &'a dyn ferret_outcome::Runs)>,
}

/// Returns whether the runs of a scenario need their data. A command after `--` is usually a test with its own checks.
pub fn compares_data(scenario: &Scenario) -> bool {
    match scenario.expect.severities.get(&FindingName::Effects) {
        Some(severity) => *severity != Severity::Off,
        None => scenario.has_processes() && !scenario.application.has_command_line,
    }
}

/// Returns whether [`compare_runs`] has a use for a run without faults.
pub fn needs_reference(record: &RunRecord, observations: &Observations, scenario: &Scenario) -> bool {
    let flow = &observations.flow;
    let has_server = scenario.application.processes.iter().any(|it| it.role == Role::Helper || it.port.is_some());
    let may_have_lost_calls = blocked_until(record).is_some() || (has_server && !flow.changes.is_empty());
    let has_data = matches!(observations.data, Some(Ok(_))) && !is_decided(record);
    (has_data || !flow.calls.is_empty() || may_have_lost_calls) && has_faults(record)
}

/// Completes the results of a run.
pub fn compare_runs(
    record: &mut RunRecord,
    observations: &mut Observations,
    scenario: &Scenario,
    baseline: Option<Baseline<'_>>,
) {
    if record.invariants.is_empty() || record.verdict() == Verdict::Incomplete {
        return;
    }

    if observations.has_parked_work {
        observations.data = None;
        return;
    }

    let baseline = baseline.filter(|_| has_faults(record));
    let mut comparison =
        Comparison { observations, scenario, baseline, writes: Vec::new(), data: None, may_hide_loss: false };
    let has_calls = comparison.calls().next().is_some();
    if has_faults(record) {
        comparison.judge(record);
    } else if has_calls {
        let runs = Runs::new(&observations.flow, &observations.flow);
        advise_failed_checks(record, |_| runs.advice_without_faults());
    }

    let Comparison { writes, data, .. } = comparison;
    let Observations { flow, application, .. } = observations;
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
    application.data = data;
    // An exploration keeps the observations of many runs.
    observations.data = None;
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
}

impl<'a> Comparison<'a> {
    fn judge(&mut self, record: &mut RunRecord) {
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
            compared_messages = Some(comparison.compared);
        }

        let mut of_data = self.compare_data(record, runs.as_ref());
        // The data refutes a write that only looks repeated or omitted.
        let is_decisive = |write: &effects::Difference| {
            let may_be_hidden = write.calls.is_empty() && self.may_hide_loss;
            write.is_certain && (of_data.is_none() || may_be_hidden || !self.is_read(&write.statement.server))
        };
        let decisive = Vec::from_iter(self.writes.iter().filter(|write| is_decisive(write)).cloned());
        let of_requests =
            compared_messages.zip(runs.as_ref()).map(|(count, runs)| requests::result(count, &decisive, runs, flow));

        let has_damage = of_data.as_ref().is_some_and(|result| result.verdict() == InvariantVerdict::Violated);
        if !has_damage && !decisive.is_empty() {
            of_data = None;
        }
        if !has_damage && !record.invariants.iter().any(is_failed_check) {
            self.writes = decisive;
        }

        if let Some(result) = of_data.or(of_requests).or_else(|| self.unchecked(record)) {
            self.add_result(record, result);
        }
    }

    /// Returns `None` if the data was not compared.
    fn compare_data(&mut self, record: &mut RunRecord, runs: Option<&Runs<'_>>) -> Option<InvariantResult> {
        if !compares_data(self.scenario) || is_decided(record) {
            return None;
        }

        let mut judgement = match self.judge_data(runs) {
            Ok(judgement) => judgement,
            Err(reason) => {
                self.remark("data", format!("the data was not compared with a run without faults, because {reason}"));
                return None;
            }
        };
        rows::mask_secrets(&mut judgement);
        self.may_hide_loss = judgement.may_hide_loss();
        let unread = self.unread_servers();
        if unread.is_empty() && judgement.explains_compared_data() && !record.invariants.iter().any(is_failed_check) {
            self.lower_lost_publishes(record, !judgement.proves_equality());
        }

        let flow = &self.observations.flow;
        self.data = Some(rows::comparison(&judgement, flow, self.baseline?.flow));
        for server in unread {
            let remedy = "To compare it, name a command under `[application] dumps`";
            self.remark(
                server,
                format!("the data of {server} was not compared, because Ferret cannot read it. {remedy}"),
            );
        }

        DataFinding { judgement: &judgement, writes: &self.writes, flow, runs, scenario: self.scenario }.result()
    }

    fn judge_data(&self, runs: Option<&Runs<'_>>) -> Result<Judgement, NotCompared> {
        let data = self.observations.data.as_ref().ok_or(NotCompared::RealTime)?.as_ref().map_err(Clone::clone)?;
        let Some(Baseline { flow: usual_flow, data: Some((usual, further_runs)) }) = self.baseline else {
            return Err(NotCompared::NoReference);
        };

        let flow = &self.observations.flow;
        let rules = inputs::rules(self.scenario, data, flow, usual_flow)?;
        // No order explains two handlers that have overwritten each other's result.
        let may_be_reordered = (!flow.has_links || ferret_flow::order::is_reordered(flow, usual_flow))
            && !runs.is_some_and(Runs::has_overlapping_writes);
        let inputs = ferret_outcome::Inputs { failures: data.failures.clone(), may_be_reordered };
        Ok(ferret_outcome::judge(&data.outcome, &usual.outcome, &inputs, &rules, further_runs))
    }

    /// Handles a run of which neither the data nor the requests were compared.
    fn unchecked(&mut self, record: &RunRecord) -> Option<InvariantResult> {
        let is_asked_for = self.severity().is_some_and(|severity| severity != Severity::Off);
        let is_unobserved = is_asked_for && !self.observations.flow.has_links;
        let has_data = matches!(self.observations.data, Some(Ok(_)));
        if (has_data && is_decided(record)) || (self.calls().next().is_none() && !is_unobserved) {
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
        (self.severity() == Some(Severity::Fail))
            .then(|| holds(FindingName::Effects, requests::PROMISE, 0, "messages").undecided(why))
    }

    fn add_result(&self, record: &mut RunRecord, mut result: InvariantResult) {
        let is_final = result.is_warning() || result.is_violated() && self.has_lost_unsynced_data(record);
        if !is_final {
            result.apply(severity_rules(self.scenario, true));
        }
        record.invariants.push(result);
    }

    /// Returns whether a power loss has destroyed finished work in a file. Like a lost message, that fails the run,
    /// unless the scenario has its own checks or severity.
    fn has_lost_unsynced_data(&self, record: &RunRecord) -> bool {
        let is_unconfigured = self.severity().is_none() && self.scenario.application.checks.is_empty();
        let has_lost_writes = record.faults.iter().any(|fault| !fault.lost_writes.is_empty());
        is_unconfigured && has_lost_writes && self.data.as_ref().is_some_and(|data| data.has_loss_in_files)
    }

    /// Returns whether the outcome shows the writes to a server: in its own data, or in what it has written elsewhere.
    fn is_read(&self, group: &str) -> bool {
        let Some(Ok(RunData { outcome, .. })) = &self.observations.data else { return false };
        let Observations { flow, file_writers, .. } = self.observations;
        let processes = self.scenario.application.processes.iter().filter(|process| process.name == group);
        // The files in the container of a helper are not compared.
        let shows_files = processes.clone().all(|it| it.command.container.is_none() || it.role != Role::Helper);
        let mut names = processes.flat_map(|process| process.instances()).chain([group.to_owned()]);
        names.any(|name| {
            if outcome.servers.contains(&name) {
                return outcome.gaps.iter().all(|gap| gap.store != name || gap.table.is_some());
            }
            self.calls().any(|call| call.client.process == name && call.may_write())
                || flow.messages.iter().any(|message| message.publisher == name)
                || (shows_files && file_writers.iter().any(|writers| writers.contains(&name)))
        })
    }

    /// Returns the servers that get writes, and that no reader was asked about.
    fn unread_servers(&self) -> Vec<&'a str> {
        let Some(Ok(data)) = &self.observations.data else { return Vec::new() };
        let unasked = self.calls().filter(|it| it.may_write() && !data.outcome.servers.contains(&it.server.process));
        let groups = std::collections::BTreeSet::from_iter(unasked.map(|call| call.server.group.as_str()));
        let is_ignored = |group: &str| self.scenario.application.data.ignored.iter().any(|name| name == group);
        groups.into_iter().filter(|group| !self.is_read(group) && !is_ignored(group)).collect()
    }

    /// Returns the calls of both runs.
    fn calls(&self) -> impl Iterator<Item = &'a Call> + use<'a> {
        self.observations.flow.calls.iter().chain(self.baseline.into_iter().flat_map(|it| &it.flow.calls))
    }

    fn severity(&self) -> Option<Severity> {
        self.scenario.expect.severities.get(&FindingName::Effects).copied()
    }

    fn remark(&mut self, subject: &str, text: String) {
        self.data.get_or_insert_default().add_remark(subject, text, false);
    }
}

fn has_faults(record: &RunRecord) -> bool {
    record.faults.iter().any(|fault| fault.bit)
}

/// Returns whether a finding fails the run whatever its data is. Missing data would only be its consequence.
fn is_decided(record: &RunRecord) -> bool {
    record.violated().any(|it| it.finding.source == Source::Ferret && !lost_publishes::is_about_lost_publish(it))
}

fn is_failed_check(result: &InvariantResult) -> bool {
    result.is_violated() && result.finding.source != Source::Ferret
}

fn advise_failed_checks(record: &mut RunRecord, advice: impl Fn(&InvariantResult) -> Option<Advice>) {
    record.invariants.amend(|result| {
        if is_failed_check(result) {
            result.finding.advice = advice(result);
        }
    });
}
