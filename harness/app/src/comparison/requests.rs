//! Uses the requests on the wire. They explain a difference of the data, and decide only where no data can be read.

use ferret_analysis::{
    findings::{counted, holds},
    flow::{Flow, advice::Runs, effects::Difference},
};
use ferret_record::{FaultEffect, Finding, FindingName, InvariantResult, RunResult, WitnessEvent, WitnessKind};

use super::SHOWN;

pub(super) const PROMISE: &str = "handling a message makes each of its writes once";
/// The remedy for a check is chosen from at most this many differences.
const ADVISED_MAX: usize = 20;

/// Returns the end of the last fault that could keep a process from connecting to a running server.
pub(super) fn blocked_until(record: &RunResult) -> Option<u64> {
    let blocking =
        record.faults.iter().filter(|fault| fault.bit && fault.kind.effect() == FaultEffect::BlocksConnecting);
    blocking.map(|fault| fault.ended_ns.unwrap_or(u64::MAX)).max()
}

/// Returns whether the handler has published its message again in place of the write, as to an error queue.
pub(super) fn is_passed_on(omission: &Difference, flow: &Flow) -> bool {
    let Some(&last) = omission.works.last().filter(|_| omission.calls.is_empty()) else { return false };
    let Some(received) = flow.message_of(&flow.works[last]) else { return false };
    let mut published = flow.messages.iter().filter(|message| message.work == Some(last));
    published.any(|it| it.body_hash == received.body_hash || (it.id.is_some() && it.id == received.id))
}

/// Gives each failed check the remedy that fits all differences in the handling of its messages.
pub(super) fn advise_failed_checks(record: &mut RunResult, differences: &[Difference], runs: &Runs<'_>, flow: &Flow) {
    super::advise_failed_checks(record, |result| {
        // A check that names no message may be about any.
        let named = &result.finding.subjects.messages;
        let is_concerned = |difference: &&Difference| {
            let id = flow.message_of(&flow.works[difference.works[0]]).and_then(|message| message.id_text.as_ref());
            named.is_empty() || id.is_none_or(|id| named.contains(id))
        };
        let differences: Vec<_> = differences.iter().filter(is_concerned).take(ADVISED_MAX).collect();
        if differences.is_empty() {
            return runs.advice_without_difference();
        }

        let mut advice = differences.iter().filter_map(|difference| runs.advice_for(difference));
        advice.next().filter(|first| advice.all(|it| it.remedy.is_related_to(&first.remedy)))
    });
}

pub(super) fn result(compared: usize, differences: &[Difference], runs: &Runs<'_>, flow: &Flow) -> InvariantResult {
    let result = holds(FindingName::Effects, PROMISE, compared, "messages");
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

    let mut result = result.violated(first.describe(flow), sentences.join(". "));
    result.witness = witness(first, flow);
    result.finding = finding;
    result
}

/// Returns the deliveries of the message, and the calls that made its write.
pub(super) fn witness(difference: &Difference, flow: &Flow) -> Vec<WitnessEvent> {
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
