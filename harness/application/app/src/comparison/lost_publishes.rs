//! A lost publish is no failure if its work was done after all: by a retry under a new id, by a repeated request, or by
//! a sweep of a table. The wire cannot show that, and equal data can.

use ferret_flow::{Flow, Origin, Outcome};
use ferret_record::{ExcuseKind, FindingName, InvariantResult, RunRecord};

use super::{Baseline, Comparison};

pub(super) fn is_about_lost_publish(result: &InvariantResult) -> bool {
    matches!(result.finding_name(), Some(FindingName::Confirms | FindingName::Retries))
}

impl Comparison<'_> {
    /// Call this only if the compared data equals that of a reference, and no check has failed.
    pub(super) fn lower_lost_publishes(&self, record: &mut RunRecord, has_gaps: bool) {
        // Only the scenario's checks can stand for the data that was not compared.
        if has_gaps && self.scenario.application.checks.is_empty() {
            return;
        }

        let Some(Ok(data)) = &self.observations.data else { return };
        let Some(Baseline { flow, data: Some((usual, _)) }) = self.baseline else { return };

        // Equal data says nothing about a message whose work leaves no data, or only data that is ignored.
        // The results of Celery, which `ferret init` leaves out, never count as the work of a message.
        let is_own = |pattern: &String| !ferret_catalog::celery::IGNORED_DATA.contains(&pattern.as_str());
        let ignores_data = has_gaps || self.scenario.application.data.ignored.iter().any(is_own);
        for (kind, count) in &usual.messages {
            let has_all = data.messages.get(kind).is_some_and(|own| own >= count);
            if !has_all && (ignores_data || self.may_hide_loss || !is_each_message_written(&kind.queue, flow)) {
                return;
            }
        }

        record.invariants.amend(|result| {
            let is_configured = self.scenario.expect.severities.keys().any(|name| result.name == *name);
            if !is_about_lost_publish(result) || !result.is_violated() || is_configured {
                return;
            }

            let kind = if result.name == FindingName::Confirms {
                ExcuseKind::DoneUnconfirmed
            } else {
                ExcuseKind::DoneAfterAll
            };
            let circumstance = "The data is the same as without faults, so the work was done after all";
            result.excuse(kind.because(circumstance));
            result.finding.circumstances.push(circumstance.to_owned());
        });
    }
}

fn is_each_message_written(name: &str, flow: &Flow) -> bool {
    let is_stored = |index: &usize| {
        let call = &flow.calls[*index];
        let is_result_of_celery = call.request.object().is_some_and(ferret_catalog::celery::is_table);
        call.is_write() && call.outcome == Outcome::Committed && !is_result_of_celery
    };

    let mut has_message = false;
    for (work, calls) in flow.works.iter().zip(flow.calls_by_work()) {
        if matches!(&work.origin, Origin::Delivery { queue, .. } if queue == name) {
            has_message = true;
            if !calls.iter().any(is_stored) {
                return false;
            }
        }
    }
    has_message
}
