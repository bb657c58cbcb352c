//! Judges a run in which a load process, such as a test suite, has failed or has sent other inputs than usual.
//!
//! An ordinary test gives up at an error or after a short wait, which a correct system may cause during a fault. So the
//! data decides: it must fit references that get the same inputs. If it cannot be compared, only a failed request
//! excuses the load, because a test that got no error may have waited for lost work.

use std::sync::Arc;

use ferret_analysis::{
    flow::{Call, Flow, script::Script},
    outcome::{Difference, Judgement, Measurements, Outcome, Runs, Variant},
};
use ferret_record::{ByExperiment, FindingName, InvariantResult, RunResult, Source};
use ferret_scenario::application::{Process, Role};

use super::{Comparison, is_decided};

/// The kind of the finding `app-command`.
const KIND: &str = "load";

pub fn is_failure_of_load(result: &InvariantResult) -> bool {
    result.name == FindingName::Command && result.finding.kind == KIND
}

/// Makes `app-command` the failure of this load, and adds its last request that failed, or else its last one.
pub(crate) fn mark(result: &mut InvariantResult, load: &str, flow: &Flow) {
    KIND.clone_into(&mut result.finding.kind);

    let mut calls = calls_of(load, flow);
    let Some(call) = calls.clone().rfind(|call| call.has_failed()).or(calls.next_back()) else { return };
    result.finding.circumstances.push(format!(
        "Its last {} was {} to {}, which got {}",
        if call.has_failed() { "failed request" } else { "request" },
        call.request.name,
        call.server.process,
        call.answer().map_or("no answer".to_owned(), |status| format!("the answer {status}"))
    ));
}

impl Comparison<'_> {
    /// `is_data_judged` means that the comparison has shown damage, or that there is none.
    pub(super) fn excuse_failed_load(&self, record: &mut RunResult, is_data_judged: bool) {
        let flow = &self.observations.flow;
        let Some(usual) = self.baseline.map(|baseline| baseline.flow) else { return };
        let first_fault = record.faults.iter().filter(|it| it.bit).filter_map(|it| it.began_ns).min();

        let loads = self.scenario.application.processes.iter().filter(|process| process.role == Role::Load);
        let mut have_errors = true;
        for load in loads.flat_map(Process::instances) {
            let Some(failed_at) = first_exit(&load, flow) else { continue };
            if first_exit(&load, usual).is_some() || first_fault.is_none_or(|began| failed_at < began) {
                return;
            }
            have_errors &= has_met_error(&load, flow, usual);
        }

        if is_data_judged && !usual.messages.is_empty() && record.invariants.iter().any(is_failure_of_load) {
            record.allow_no_publish();
        }

        let evidence = if is_decided(record, &self.observations.doubts) {
            Some("another finding explains it")
        } else if is_data_judged {
            Some("the data was compared with a run that has the same inputs")
        } else {
            have_errors.then_some("a request got an error or no answer")
        };
        record.invariants.amend(|result| match evidence {
            _ if !is_failure_of_load(result) => {}
            Some(evidence) => result.excuse(ByExperiment::FailedLoad.because(evidence)),
            None => result.finding.circumstances.push(
                "It got no error, and Ferret could not compare all data. So it may have waited for lost work"
                    .to_owned(),
            ),
        });
    }
}

/// Excuses each check that also fails without faults if the load sends only these inputs.
pub(super) fn excuse_checks(record: &mut RunResult, reference: &Outcome, judgement: &Judgement) {
    record.invariants.amend(|result| {
        let mut failed = reference.failed_checks.iter().chain(judgement.checks_without_parked.iter().flatten());
        if result.finding.source == Source::Check && failed.any(|name| *name == result.name) {
            result.excuse(ByExperiment::FailedLoad.because("the check also fails without the missing inputs"));
        }
    });
}

/// A refused connection is not a call, so the exit of a server counts too.
fn has_met_error(load: &str, flow: &Flow, usual: &Flow) -> bool {
    let is_usual = |call: &Call| {
        calls_of(load, usual).any(|other| other.request.name == call.request.name && other.answer() == call.answer())
    };
    calls_of(load, flow).any(|call| call.has_failed() && !is_usual(call))
        || calls_of(load, usual).any(|call| first_exit(&call.server.process, flow).is_some())
}

fn calls_of<'a>(load: &str, flow: &'a Flow) -> impl DoubleEndedIterator<Item = &'a Call> + Clone {
    flow.calls.iter().filter(move |call| call.client.process == load)
}

fn first_exit(process: &str, flow: &Flow) -> Option<u64> {
    flow.changes.iter().find(|change| change.process == process && change.end.is_some()).map(|change| change.at_ns)
}

/// References whose loads follow scripts.
pub(super) struct ScriptedRuns<'a> {
    pub runs: &'a dyn Runs,
    pub scripts: Vec<Script>,
    pub measurements: Measurements,
    pub secrets: super::rows::RowSecrets<'a>,
}

impl Runs for ScriptedRuns<'_> {
    fn reference(&self, variant: &Variant) -> Option<Arc<Outcome>> {
        let scripts = if variant.scripts.is_empty() { &self.scripts } else { &variant.scripts };
        self.runs.reference(&Variant { scripts: scripts.clone(), ..variant.clone() })
    }

    fn late_outcome(&self) -> Option<Arc<Outcome>> {
        self.runs.late_outcome()
    }

    fn measurements(&self) -> &Measurements {
        if self.scripts.is_empty() { self.runs.measurements() } else { &self.measurements }
    }

    fn is_lasting(&self, difference: &Difference) -> bool {
        self.runs.is_lasting(difference)
    }

    fn note_wait(&self, before: &[&Difference], after: &[&Difference]) {
        self.runs.note_wait(before, after);
    }

    fn note_provisional(&self, difference: &Difference) {
        let mut masked = difference.clone();
        self.secrets.mask(&mut masked);
        self.runs.note_provisional(&masked);
    }
}
