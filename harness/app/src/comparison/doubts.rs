//! Decides the findings that the traffic of one run leaves open, by experiments without faults.
//!
//! A lost publish is no failure if its work was done after all: by a retry under a new id, by a repeated request, or by
//! a sweep of a table. Ferret first counts the messages that have arrived. Otherwise it withholds the message in a run
//! without faults. The data, a check or the output is evidence only if that run changes it.

use std::collections::{BTreeMap, BTreeSet};

use ferret_analysis::{
    findings::{Doubt, Doubts, Publication, Question},
    flow::Message,
    outcome::{Inputs, Outcome, Rules, Variant, judge},
};
use ferret_record::{ByEvidence, ByExperiment, Excuse, FindingName, InvariantResult, RunResult};

use super::{
    Baseline, Comparison, inputs, is_decided, is_failed_check,
    wake_ups::{self, AfterLateWork},
};

/// Each withheld message costs a run. A fault rarely hits more messages than this, and equal bodies need no run.
const WITHHELD_MAX: usize = 12;

/// Returns whether a comparison can still excuse this finding.
pub(super) fn is_open(result: &InvariantResult, doubts: &Doubts) -> bool {
    let cases = result.finding_name().and_then(|name| doubts.by_finding.get(&name));
    (result.is_violated() || result.is_suspected()) && cases.is_some_and(|cases| !cases.contains(&Doubt::Final))
}

/// The result of the experiments for one case. The worst answer is last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Answer {
    /// The queues got as many such messages as without faults.
    Arrived,
    /// The run without faults has this finding too.
    Usual,
    /// The publisher resumes once it gets an input.
    Resumes,
    Done,
    /// No reference exists, and exactly one later message has the body.
    SameBody,
    Unknown,
    /// The sentence says what is missing.
    Missing(&'static str),
}

const FEWER_MESSAGES: &str = "Without faults, more such messages arrive";

impl Comparison<'_> {
    /// Excuses or confirms each open finding.
    pub(super) fn decide_doubts(&self, record: &mut RunResult) {
        let doubts = &self.observations.doubts;
        if is_decided(record, doubts) {
            return;
        }

        let checks_hold = !record.invariants.iter().any(is_failed_check);
        let mut experiments = Experiments { comparison: self, checks_hold, withheld: 0 };
        let open = record.invariants.iter().filter(|result| is_open(result, doubts));
        let answers: BTreeMap<FindingName, Answer> =
            open.filter_map(InvariantResult::finding_name).map(|name| (name, experiments.answer_all(name))).collect();

        record.invariants.amend(|result| {
            let Some((name, answer)) = result.finding_name().and_then(|name| answers.get_key_value(&name)) else {
                return;
            };
            match (excuse(*name, *answer), answer) {
                (Some(excuse), _) => {
                    // The line that accepts the loss is no longer needed.
                    result.finding.circumstances = vec![excuse.evidence.clone()];
                    result.excuse(excuse);
                }
                (None, Answer::Missing(evidence)) => result.confirm((*evidence).to_owned()),
                (None, _) => {}
            }
        });
    }
}

fn excuse(name: FindingName, answer: Answer) -> Option<Excuse> {
    let may_be_luck = matches!(name, FindingName::Confirms | FindingName::Acks);
    let or_luck = |kind| if may_be_luck { ByExperiment::DoneUnconfirmed } else { kind };
    Some(match answer {
        Answer::Arrived => or_luck(ByExperiment::AllArrived).because("As many messages arrived as without faults"),
        Answer::Usual => ByExperiment::AsWithoutFaults.because("The same happens without faults"),
        Answer::Resumes => ByExperiment::NextInput.because("It got no input after the fault. With one, it resumes"),
        Answer::Done => or_luck(ByExperiment::DoneAfterAll)
            .because("The result is the same as without faults, so the work was done after all"),
        Answer::SameBody => ByEvidence::NothingMissing.because("No other accepted message has that body"),
        Answer::Unknown | Answer::Missing(_) => return None,
    })
}

struct Experiments<'a, 'c> {
    comparison: &'a Comparison<'c>,
    checks_hold: bool,
    /// The number of messages that were withheld so far.
    withheld: usize,
}

impl Experiments<'_, '_> {
    fn own(&self) -> &Doubts {
        &self.comparison.observations.doubts
    }

    fn answer_all(&mut self, name: FindingName) -> Answer {
        let cases = &self.comparison.observations.doubts.by_finding[&name];
        let Some(baseline) = self.comparison.baseline else {
            let is_retry = |case: &Doubt| matches!(case, Doubt::Message { question: Question::IsRetry, .. });
            return if cases.iter().all(is_retry) { Answer::SameBody } else { Answer::Unknown };
        };

        // A reference that has the same failure would excuse it.
        let mut usual_cases = baseline.doubts.by_finding.get(&name).into_iter().flatten();
        if usual_cases.any(|case| !matches!(case, Doubt::Message { question: Question::IsRetry, .. })) {
            return Answer::Unknown;
        }

        // A consumer gets its messages in order, so the last one to each address stands for the earlier ones.
        let mut unfinished = BTreeSet::new();
        let mut worst = Answer::Arrived;
        for case in cases.iter().rev() {
            if let Doubt::Message { publish, question: Question::WasFinished } = case
                && !unfinished.insert(self.own().publications[*publish].address.clone())
            {
                continue;
            }
            worst = worst.max(self.answer(case, baseline));
            if matches!(worst, Answer::Missing(_)) {
                break;
            }
        }
        worst
    }

    fn answer(&mut self, case: &Doubt, baseline: Baseline<'_>) -> Answer {
        match case {
            Doubt::Message { publish, question } => self.answer_for_message(*publish, *question, baseline),
            Doubt::Silent { process } => {
                let is_own = |it: &Publication| it.publisher == *process && it.has_arrived;
                match baseline.doubts.count(is_own) {
                    0 => Answer::Unknown,
                    usual if self.own().count(is_own) >= usual => Answer::Arrived,
                    _ => Answer::Missing("Without faults, it publishes more"),
                }
            }
            Doubt::WithoutInput => match baseline.runs.resumes_with_more_input() {
                Some(true) => Answer::Resumes,
                Some(false) => Answer::Missing("It did not resume in a run with further input either"),
                None => Answer::Unknown,
            },
            Doubt::Final => Answer::Unknown,
        }
    }

    fn answer_for_message(&mut self, publish: usize, question: Question, baseline: Baseline<'_>) -> Answer {
        let own = &self.comparison.observations.doubts;
        let message = &own.publications[publish];
        let counts = |is_counted: &dyn Fn(&Publication) -> bool| [own, baseline.doubts].map(|it| it.count(is_counted));

        // A retry may take another route, and may have a new time in its body.
        let [bodies, usual_bodies] = counts(&|it| it.has_arrived && it.body_hash == message.body_hash);
        let [arrivals, usual_arrivals] = self
            .arrivals_of_task(message, baseline)
            .unwrap_or_else(|| counts(&|it| it.has_arrived && it.address == message.address));
        let has_all_copies = bodies >= usual_bodies.max(1);
        let has_all_messages = self.comparison.is_data_equal && arrivals >= usual_arrivals.max(1);

        let if_unknown = match question {
            Question::WasFinished | Question::WasDone => Answer::Unknown,
            Question::IsUsualDiscard => {
                let [discards, usual] = counts(&|it| it.is_discarded && it.address == message.address);
                if discards <= usual {
                    return Answer::Usual;
                }
                Answer::Missing("Without faults, the application discards fewer messages")
            }
            Question::HasSubscriber if usual_arrivals == 0 => return Answer::Usual,
            _ if has_all_copies || has_all_messages => return Answer::Arrived,
            Question::WasAccepted => Answer::Unknown,
            _ if arrivals < usual_arrivals => Answer::Missing(FEWER_MESSAGES),
            _ => Answer::Unknown,
        };
        match self.withhold(publish, baseline) {
            Some(Answer::Done) => Answer::Done,
            // Its publisher may never have accepted the input whose work is missing.
            Some(_) if question == Question::WasAccepted => Answer::Unknown,
            answer => answer.unwrap_or(if_unknown),
        }
    }

    /// Counts the arrivals of the task that the message names, in this run and without faults. Tasks share a queue.
    fn arrivals_of_task(&self, message: &Publication, baseline: Baseline<'_>) -> Option<[usize; 2]> {
        let own = &self.comparison.observations.flow;
        if own.is_truncated || baseline.flow.is_truncated {
            return None;
        }

        let task = own.messages.iter().find(|it| it.body_hash == message.body_hash)?.name.as_ref()?;
        let is_counted = |it: &&Message| it.is_enqueued && it.name.as_ref() == Some(task);
        Some([own, baseline.flow].map(|flow| flow.messages.iter().filter(is_counted).count()))
    }

    /// Makes a run without faults in which no consumer gets the message. Returns `None` if that shows nothing.
    fn withhold(&mut self, publish: usize, baseline: Baseline<'_>) -> Option<Answer> {
        let Comparison { observations, scenario, is_data_equal, .. } = *self.comparison;
        let own = observations.data.as_ref()?.as_ref().ok()?;
        let usual = baseline.data?;
        let withheld = own.parking.deliveries_like(publish, &usual.parking);
        self.withheld += 1;
        if withheld.is_empty() || !self.checks_hold || self.withheld > WITHHELD_MAX {
            return None;
        }

        let queues: BTreeSet<String> = withheld.iter().map(|message| message.queue.clone()).collect();
        let without = baseline.runs.reference(&Variant { withheld, ..Variant::default() })?;
        if !without.failed_checks.is_subset(&usual.outcome.failed_checks) {
            return Some(Answer::Done);
        }

        let rules: Rules = inputs::rules(scenario, &observations.flow);
        let references = AfterLateWork { runs: baseline.runs, outcome: &without };
        let judgement = judge(&without, &usual.outcome, &Inputs::default(), &rules, &references);
        if !judgement.differences.is_empty() {
            return is_data_equal.then_some(Answer::Done);
        }

        let only_wakes = |queue: &String| wake_ups::only_wakes(queue, &usual.outcome, &rules, baseline.runs);
        if is_data_equal && queues.iter().all(only_wakes) {
            return Some(Answer::Done);
        }
        compare_output(&own.outcome, &usual.outcome, &without)
    }
}

/// Looks at the lines that the processes print only if they get the message.
fn compare_output(own: &Outcome, usual: &Outcome, without: &Outcome) -> Option<Answer> {
    let count = |outcome: &Outcome, line: &str| Some(outcome.output.as_ref()?.get(line).copied().unwrap_or(0));

    let mut answer = None;
    for (line, &usually) in usual.output.as_ref()? {
        if count(without, line)? >= usually {
            continue;
        }
        if count(own, line)? < usually {
            return Some(Answer::Missing("The output lacks a line that the message causes without faults"));
        }
        answer = Some(Answer::Done);
    }
    answer
}
