//! A lost publish, or a message with an automatic ack, is no failure if its work was done after all: before the fault,
//! by a retry under a new id, by a repeated request, or by a sweep of a table. The wire cannot show that, and equal
//! data can.

use std::collections::{BTreeMap, BTreeSet};

use ferret_analysis::{
    flow::{Call, Flow, Origin, Outcome, Work},
    outcome::Rules,
};
use ferret_record::{ExcuseKind, FindingName, InvariantResult, RunResult};

use super::{Baseline, Comparison, wake_ups};
use crate::run::RunData;

pub(super) fn is_about_lost_message(result: &InvariantResult) -> bool {
    matches!(result.finding_name(), Some(FindingName::Confirms | FindingName::Retries | FindingName::Acks))
}

impl Comparison<'_> {
    /// Call this only if the compared data equals that of a reference, and no check has failed.
    pub(super) fn lower_lost_messages(&self, record: &mut RunResult, has_gaps: bool, rules: &Rules) {
        // Only the scenario's checks can stand for the data that was not compared.
        if has_gaps && self.scenario.application.checks.is_empty() {
            return;
        }

        // The decision can cost a further run.
        if !record.violated().any(is_about_lost_message) {
            return;
        }

        let Some(Ok(data)) = &self.observations.data else { return };
        let Some(Baseline { flow, data: Some((usual, further_runs)) }) = self.baseline else { return };

        // Equal data says nothing about a message whose work leaves no data, or only data that is ignored.
        // The results of Celery, which `ferret init` leaves out, never count as the work of a message.
        let is_own = |pattern: &String| !ferret_scenario::catalog::celery::IGNORED_DATA.contains(&pattern.as_str());
        let ignores_data = has_gaps || self.scenario.application.data.ignored.iter().any(is_own);
        let shows_work = |queue: &str| {
            if ignores_data || self.may_hide_loss {
                return false;
            }
            // In a burst of deliveries, nothing shows to which message a write to a file belongs.
            is_each_message_written(queue, flow, &usual.file_writes, Earliest::Publish)
                || further_runs.writes_when_paced(queue)
                || wake_ups::only_wakes(queue, &usual.outcome, rules, further_runs)
        };
        for (kind, count) in &usual.messages {
            let has_all = data.messages.get(kind).is_some_and(|own| own >= count);
            if !has_all && !shows_work(&kind.queue) {
                return;
            }
        }
        let mut automatic = data.automatic.union(&usual.automatic).peekable();
        let shows_automatic_work = automatic.peek().is_some() && automatic.all(|kind| shows_work(&kind.queue));

        record.invariants.amend(|result| {
            let is_configured = self.scenario.expect.severities.keys().any(|name| result.name == *name);
            let is_unproven = result.name == FindingName::Acks && !shows_automatic_work;
            if !is_about_lost_message(result) || !result.is_violated() || is_configured || is_unproven {
                return;
            }

            let kind = if result.name == FindingName::Retries {
                ExcuseKind::DoneAfterAll
            } else {
                ExcuseKind::DoneUnconfirmed
            };
            let circumstance = "The data is the same as without faults, so the work was done after all";
            result.excuse(kind.because(circumstance));
            result.finding.circumstances.push(circumstance.to_owned());
        });
    }
}

/// The earliest moment at which a write can be the work of a message.
#[derive(Clone, Copy)]
enum Earliest {
    /// A sweep can do the work of a message that is still on its way.
    Publish,
    /// A paced delivery comes long after its publish, and the writes in between belong to other messages.
    Delivery,
}

/// Returns the queues of which each message has led to a write, in a run with paced deliveries.
pub fn written_queues(paced: &Flow, data: &RunData, usual: &RunData) -> BTreeSet<String> {
    let mut queues = usual.messages.keys().map(|kind| kind.queue.clone()).collect::<BTreeSet<_>>();
    for (kind, count) in &usual.messages {
        // The run may have ended before its last delivery.
        if data.messages.get(kind).is_none_or(|own| own < count) {
            queues.remove(&kind.queue);
        }
    }

    queues.retain(|queue| is_each_message_written(queue, paced, &data.file_writes, Earliest::Delivery));
    queues
}

/// Returns whether each message of a queue has led to a write in a run without faults.
fn is_each_message_written(
    queue: &str,
    flow: &Flow,
    file_writes: &BTreeMap<String, Vec<u64>>,
    earliest: Earliest,
) -> bool {
    let works = flow.works.iter().zip(flow.calls_by_work()).filter(|(work, _)| is_delivery_from(queue, work));
    let mut has_message = false;
    let mut doubtful = BTreeSet::new();
    for (work, calls) in works {
        has_message = true;
        if !calls.iter().any(|index| is_stored(&flow.calls[*index])) {
            doubtful.insert(&work.peer.process);
        }
    }

    let has_writes = |process: &&String| {
        let files = file_writes.get(*process).map_or(&[][..], Vec::as_slice);
        has_write_for_each_message(process, queue, flow, files, earliest)
    };
    has_message && doubtful.iter().all(has_writes)
}

/// A write to a file belongs to no known message. So each message only needs a separate write of its consumer, before
/// the consumer's next work.
fn has_write_for_each_message(
    process: &str,
    queue: &str,
    flow: &Flow,
    file_writes: &[u64],
    earliest: Earliest,
) -> bool {
    let mut writes = write_times(process, flow, file_writes).into_iter();

    let works = Vec::from_iter(flow.works.iter().filter(|work| work.peer.process == process && !work.is_control()));
    for (index, work) in works.iter().enumerate().filter(|(_, work)| is_delivery_from(queue, work)) {
        let from = match earliest {
            Earliest::Publish => flow.message_of(work).map_or(work.began, |message| message.published),
            Earliest::Delivery => work.began,
        };
        let next_work = works.get(index + 1).map_or(u64::MAX, |next| next.began.at_ns);
        if writes.find(|at| *at >= from.at_ns).is_none_or(|at| at >= next_work) {
            return false;
        }
    }
    true
}

/// Returns when a process has written to servers and files, in order. A transaction counts once.
pub(super) fn write_times(process: &str, flow: &Flow, file_writes: &[u64]) -> Vec<u64> {
    let stored = flow.calls.iter().filter(|call| call.client.process == process && is_stored(call));
    let transactions = stored.filter(|call| call.changes_data()).map(|call| (call.transaction, call.sent.at_ns));
    let mut writes =
        Vec::from_iter(transactions.collect::<BTreeMap<_, _>>().into_values().chain(file_writes.iter().copied()));
    writes.sort();
    writes
}

pub(super) fn is_delivery_from(name: &str, work: &Work) -> bool {
    matches!(&work.origin, Origin::Delivery { queue, .. } if queue == name)
}

fn is_stored(call: &Call) -> bool {
    let is_result_of_celery = call.request.object().is_some_and(ferret_scenario::catalog::celery::is_table);
    call.is_write() && call.outcome == Outcome::Committed && !is_result_of_celery
}

#[cfg(test)]
mod tests {
    use ferret_analysis::flow::{Instant, Peer, Transit};

    use super::*;

    /// A worker gets a message from each of these queues, 100 ns apart, and writes files at these times.
    fn is_written(queues: &[&str], file_writes: &[u64]) -> bool {
        let mut flow = Flow::default();
        for (number, queue) in (0..).zip(queues) {
            let origin = Origin::Delivery {
                message: None,
                queue: (*queue).to_owned(),
                is_redelivery: false,
                is_acked: true,
                transit: Transit::default(),
                answer: None,
            };
            let peer = Peer { process: "worker".to_owned(), group: "worker".to_owned() };
            flow.works.push(Work { peer, origin, began: Instant::end_of(100 * number), ended: None });
        }
        let file_writes = BTreeMap::from([("worker".to_owned(), file_writes.to_vec())]);
        is_each_message_written("mails", &flow, &file_writes, Earliest::Publish)
    }

    #[test]
    fn each_message_needs_a_later_write_of_its_own() {
        assert!(is_written(&["mails", "mails"], &[50, 300]));
        assert!(!is_written(&["mails", "mails"], &[150, 300]));
        assert!(!is_written(&["mails", "mails"], &[150]));
        assert!(!is_written(&["mails", "mails"], &[10, 20]));
    }

    #[test]
    fn the_write_for_another_queue_does_not_count() {
        assert!(is_written(&["mails", "bills"], &[10, 110]));
        assert!(!is_written(&["mails", "bills"], &[110, 120]));
    }
}
