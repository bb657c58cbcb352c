//! Compares a judged run with the run without faults. That adds the finding `app-effects`, and the report's story.

use std::slice;

use ferret_engine::apply_severities;
use ferret_findings::{counted, holds};
use ferret_flow::{
    Flow,
    advice::Runs,
    effects::{Comparison, Difference, compare},
    story::Evidence,
};
use ferret_model::{
    Scenario,
    application::{LinkFault, ProcessFault, Role},
    findings::{EFFECTS, Severity},
};
use ferret_record::{
    Finding, InvariantResult, InvariantVerdict, Reason, RunRecord, Source, Verdict, WitnessEvent, WitnessKind,
};

use crate::run::Observations;

const PROMISE: &str = "handling a message makes each of its writes once";
/// The explanation describes at most this many differences.
const SHOWN: usize = 3;
/// The remedy for a check is chosen from at most this many differences.
const ADVISED_MAX: usize = 20;

/// Returns whether [`compare_runs`] has a use for a run without faults.
pub fn needs_reference(record: &RunRecord, observations: &Observations, scenario: &Scenario) -> bool {
    let flow = &observations.flow;
    let has_server = scenario.application.processes.iter().any(|it| it.role == Role::Helper || it.port.is_some());
    let may_have_lost_calls = blocked_until(record).is_some() || (has_server && !flow.changes.is_empty());
    (!flow.calls.is_empty() || may_have_lost_calls) && record.faults.iter().any(|fault| fault.bit)
}

/// Returns the end of the last fault that could keep a process from connecting to a running server.
fn blocked_until(record: &RunRecord) -> Option<u64> {
    let kinds = [ProcessFault::FailDns, ProcessFault::ChangeDns, ProcessFault::Link(LinkFault::Partition)];
    let blocking = record.faults.iter().filter(|fault| fault.bit && kinds.iter().any(|kind| kind.key() == fault.kind));
    blocking.map(|fault| fault.ended_ns.unwrap_or(u64::MAX)).max()
}

/// Completes the results of a run. `reference` is the flow of the same application without faults, if there is one.
pub fn compare_runs(
    record: &mut RunRecord,
    observations: &mut Observations,
    scenario: &Scenario,
    reference: Option<&Flow>,
) {
    let is_judged = !record.invariants.is_empty() && record.verdict() != Verdict::Incomplete;
    let severity = scenario.expect.severities.get(EFFECTS).filter(|severity| **severity != Severity::Off);
    let must_hold = severity == Some(&Severity::Fail);
    let has_faults = record.faults.iter().any(|fault| fault.bit);
    let is_unobserved = severity.is_some() && !observations.flow.has_links;
    let has_calls = [&observations.flow].into_iter().chain(reference).any(|flow| !flow.calls.is_empty());
    if !is_judged || (!has_calls && !is_unobserved) {
        return;
    }
    let Observations { flow, application, .. } = observations;
    let reference = reference.filter(|_| has_faults);
    let comparable = reference.filter(|reference| !reference.is_truncated && !flow.is_truncated);
    let comparison = comparable.map(|reference| compare(flow, reference, blocked_until(record)));
    match comparison.as_ref().zip(comparable) {
        Some((comparison, reference)) => {
            let runs = Runs::new(flow, reference);
            advise_failed_checks(record, comparison, &runs, flow);
            add_result(record, result(comparison, &runs, flow), scenario);
        }
        None if has_faults => {
            let why = match reference {
                _ if is_unobserved && scenario.application.links == Some(false) => {
                    "links were off. Write `links = true` under `[application]`"
                }
                Some(_) => "the run has too many messages or requests",
                None => "there is no run without faults to compare with. In real time, only an exploration has one",
            };
            application.notes.push(format!("{EFFECTS} was not checked, because {why}"));
            if must_hold {
                let verdict = InvariantVerdict::Undecided;
                let explanation = Some(format!("{why}. To run without this check, remove it from `[expect]`"));
                add_result(
                    record,
                    InvariantResult { verdict, explanation, ..holds(EFFECTS, PROMISE, 0, "messages") },
                    scenario,
                );
            }
        }
        None => {
            for check in failed_checks(record) {
                check.finding.advice = Runs::new(flow, flow).advice_without_faults();
            }
        }
    }
    if !is_unobserved && (has_faults || record.verdict() != Verdict::Pass) {
        let has_failed = |name: &String| record.violated().any(|result| result.name == *name);
        let failed = application.checks.iter().filter(|check| has_failed(&check.name));
        let check_lines: Vec<&str> = failed.flat_map(|check| &check.output).map(String::as_str).collect();
        let differences = comparison.as_ref().map_or(&[][..], |comparison| &comparison.differences);
        let faults = &record.faults;
        application.story =
            Evidence { flow, without_faults: reference, faults, check_lines: &check_lines, differences }.story();
    }
}

fn failed_checks(record: &mut RunRecord) -> impl Iterator<Item = &mut InvariantResult> {
    let violated = record.invariants.iter_mut().filter(|result| result.verdict == InvariantVerdict::Violated);
    violated.filter(|result| result.finding.source != Source::Ferret)
}

fn add_result(record: &mut RunRecord, mut result: InvariantResult, scenario: &Scenario) {
    apply_severities(scenario, true, slice::from_mut(&mut result));
    let invariant = result.name.clone();
    match result.verdict {
        InvariantVerdict::Violated => record.reasons.push(Reason::Violated { invariant }),
        InvariantVerdict::Undecided => record.reasons.push(Reason::Undecided { invariant }),
        _ => {}
    }
    record.invariants.push(result);
}

/// Gives each failed check the remedy that fits all differences in the handling of its messages.
fn advise_failed_checks(record: &mut RunRecord, comparison: &Comparison, runs: &Runs<'_>, flow: &Flow) {
    for result in failed_checks(record) {
        // A check that names no message may be about any.
        let named = &result.finding.subjects.messages;
        let is_concerned = |difference: &&Difference| {
            let id = flow.message_of(&flow.works[difference.works[0]]).and_then(|message| message.id_text.as_ref());
            named.is_empty() || id.is_none_or(|id| named.contains(id))
        };
        let differences: Vec<_> = comparison.differences.iter().filter(is_concerned).take(ADVISED_MAX).collect();
        if differences.is_empty() {
            result.finding.advice = runs.advice_without_difference();
            continue;
        }

        let mut advice = differences.iter().filter_map(|difference| runs.advice_for(difference));
        result.finding.advice = advice.next().filter(|first| advice.all(|it| it.remedy.is_related_to(&first.remedy)));
    }
}

fn result(Comparison { compared, differences }: &Comparison, runs: &Runs<'_>, flow: &Flow) -> InvariantResult {
    let result = holds(EFFECTS, PROMISE, *compared, "messages");
    let Some(first) = differences.first() else { return result };
    let message = |difference: &Difference| flow.message_of(&flow.works[difference.works[0]]).map(|it| &it.description);
    let mut sentences = vec![format!(
        "The message was {}. Without faults, its handling makes that write once",
        message(first).map_or("unknown", String::as_str)
    )];
    sentences.extend(differences[1..].iter().take(SHOWN - 1).map(|it| format!("Also, {}", it.describe(flow))));
    if differences.len() > SHOWN {
        sentences.push(format!("In all, there are {}", counted(differences.len(), "difference", "differences")));
    }

    let mut finding = Finding { cases: differences.len() as u64, advice: runs.advice_for(first), ..Finding::default() };
    finding.kind = format!("{}/{}", if first.calls.is_empty() { "omitted" } else { "repeated" }, first.statement.name);
    finding.subjects.clients.insert(flow.works[first.works[0]].peer.process.clone());
    InvariantResult {
        verdict: InvariantVerdict::Violated,
        lost: Some(first.describe(flow)),
        explanation: Some(sentences.join(". ")),
        witness: witness(first, flow),
        finding,
        ..result
    }
}

/// Returns the deliveries of the message, and the calls that made its write.
fn witness(difference: &Difference, flow: &Flow) -> Vec<WitnessEvent> {
    let event = |at_ns, who: &str, what| WitnessEvent { at_ns, who: who.to_owned(), what, kind: WitnessKind::Client };
    let deliveries = difference.works.iter().map(|work| &flow.works[*work]).map(|work| {
        let message = flow.message_of(work).map_or("the message", |message| &message.description);
        event(work.began.at_ns, &work.peer.process, format!("received {message}"))
    });
    let calls = difference.calls.iter().map(|call| &flow.calls[*call]).map(|call| {
        let what = format!("sent {} to {}, and it took effect", call.request.name, call.server.process);
        event(call.sent.at_ns, &call.client.process, what)
    });
    let mut events: Vec<_> = deliveries.take(2 * SHOWN).chain(calls.take(2 * SHOWN)).collect();
    events.sort_by_key(|event| event.at_ns);
    events
}
