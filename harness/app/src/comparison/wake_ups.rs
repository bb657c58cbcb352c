//! Decides by an experiment whether the messages of a queue only wake their consumer.
//!
//! Such a consumer takes its jobs from a table, so one message can do the work of all, and the others write nothing.
//! The experiment is a run without faults in which the consumer gets no message of the queue. Its writes must come
//! later, which shows that the messages start visible work. Its data must be equal, which shows that this work does not
//! need them.

use std::sync::Arc;

use ferret_analysis::{
    flow::Flow,
    outcome::{Inputs, Measurements, Outcome, Rules, Runs, Variant},
};

use super::lost_messages::{is_delivery_from, write_times};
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

/// The references for a run that has already waited for late work.
struct AfterLateWork<'a> {
    runs: &'a dyn Runs,
    outcome: &'a Arc<Outcome>,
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
