//! Decides by an experiment whether the messages of a queue only wake their consumer.
//!
//! Such a consumer takes its jobs from a table, so one message can do the work of all, and the others write nothing.
//! The experiment is a run without faults in which the consumer gets no message of the queue. Its writes must come
//! later, which shows that the messages start visible work. Its data must be equal, which shows that this work does not
//! need them.

use std::{collections::BTreeMap, sync::Arc};

use ferret_analysis::{
    flow::{self, Call, Flow, Origin, Work},
    outcome::{Inputs, Measurements, Outcome, Rules, Runs, Variant},
};

use crate::run::RunData;

/// A write that does not depend on the messages moves by less than this. It exceeds the 20 ms within which the writes
/// to files count as one.
const DELAY_MIN_NS: u64 = 50_000_000;

pub(super) fn only_wakes(queue: &str, usual: &Arc<Outcome>, rules: &Rules, runs: &dyn Runs) -> bool {
    let Some(outcome) = runs.delayed_by_silence(queue) else { return false };
    let references = AfterLateWork { runs, outcome: &outcome };
    let judgement = ferret_analysis::outcome::judge(&outcome, usual, &Inputs::default(), rules, &references);
    judgement.explains_compared_data() && !judgement.may_hide_loss()
}

/// Returns whether the consumer that gets the queue's first message makes its next write later without that queue.
pub fn is_delayed_by_silence(queue: &str, usual: (&Flow, &RunData), silent: (&Flow, &RunData)) -> bool {
    let Some(first) = usual.0.works.iter().find(|work| is_delivery_from(queue, work)) else { return false };
    let process = &first.peer.process;

    // The two runs are equal up to that delivery, so their times can be compared.
    let next_write = |(flow, data): (&Flow, &RunData)| {
        let file_writes = data.file_writes.get(process).map_or(&[][..], Vec::as_slice);
        write_times(process, flow, file_writes).into_iter().find(|at| *at >= first.began.at_ns)
    };
    next_write(usual).zip(next_write(silent)).is_some_and(|(usual, silent)| silent >= usual + DELAY_MIN_NS)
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

fn is_delivery_from(name: &str, work: &Work) -> bool {
    matches!(&work.origin, Origin::Delivery { queue, .. } if queue == name)
}

fn is_stored(call: &Call) -> bool {
    let is_result_of_celery = call.request.object().is_some_and(ferret_scenario::catalog::celery::is_table);
    call.is_write() && call.outcome == flow::Outcome::Committed && !is_result_of_celery
}

/// The references for a run whose `outcome` is final.
pub(super) struct AfterLateWork<'a> {
    pub runs: &'a dyn Runs,
    pub outcome: &'a Arc<Outcome>,
}

impl Runs for AfterLateWork<'_> {
    fn reference(&self, variant: &Variant) -> Option<Arc<Outcome>> {
        self.runs.reference(variant)
    }

    fn late_outcome(&self) -> Option<Arc<Outcome>> {
        Some(Arc::clone(self.outcome))
    }

    fn measurements(&self) -> &Measurements {
        self.runs.measurements()
    }
}
