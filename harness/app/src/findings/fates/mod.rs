//! Gives every message a verdict, and reports the messages that do not pass.
//!
//! `situations` adds the circumstances to each fate of the ledger, `table` maps the pair to a verdict, and `wording`
//! describes it.

mod automatic;
mod leftovers;
mod retries;
mod situations;
mod table;
mod wording;

use ferret_reports::{InvariantResult, InvariantVerdict};
use ferret_scenario::findings::Severity;

pub(super) use self::{
    automatic::automatic_deliveries,
    leftovers::was_ack_lost,
    retries::{Copies, LaterCopy},
    table::{Consumer, Finding},
};
use self::{
    situations::Situations,
    table::{Situation, Verdict, verdict},
    wording::Wording,
};
use super::{Conclusion, recovery::AbandonedQueues, violated_by, were};
use crate::{
    ledger::{Account, Entry, Ledger},
    recording::Delivery,
};

/// A message that does not pass.
struct Judged<'a> {
    subject: Subject<'a>,
    situation: Situation,
    finding: Finding,
    level: Level,
}

#[derive(Clone, Copy)]
enum Subject<'a> {
    Publish(&'a Account<'a>, &'a Entry),
    /// A message of a producer outside the proxy.
    Foreign(&'a Delivery),
}

/// The most serious level is last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Warning,
    Undecided,
    Fail,
}

pub(super) struct Verdicts<'a> {
    situations: Situations<'a>,
    judged: Vec<Judged<'a>>,
}

impl<'a> Verdicts<'a> {
    pub fn of(
        ledger: &'a Ledger<'a>,
        copies: &'a Copies<'a>,
        abandoned: &'a AbandonedQueues,
        conclusion: &'a Conclusion,
    ) -> Self {
        let situations = Situations::new(ledger, copies, abandoned, conclusion);
        let of_publishes =
            ledger.entries().map(|(account, entry)| (Subject::Publish(account, entry), situations.of(account, entry)));
        let foreign = ledger.evidence.recording.consumed().filter(|delivery| delivery.publish.is_none());
        let of_others = foreign.filter_map(|delivery| {
            Some((Subject::Foreign(delivery), Situation::AutoAcked(situations.automatic.exposure(delivery)?)))
        });
        let judge = |(subject, situation)| {
            let (finding, level) = match verdict(situation, conclusion.checks) {
                Verdict::Pass => return None,
                Verdict::Warning(finding) => (finding, Level::Warning),
                Verdict::Undecided(finding) => (finding, Level::Undecided),
                Verdict::Fail(finding) => (finding, Level::Fail),
            };
            Some(Judged { subject, situation, finding, level })
        };
        let judged = of_publishes.chain(of_others).filter_map(judge).collect();
        Self { situations, judged }
    }

    /// Adds the messages of `finding` to `result`, which holds. It describes the most serious ones.
    pub fn report(&self, finding: Finding, result: InvariantResult) -> InvariantResult {
        let severity = self.situations.conclusion.severities.get(&result.name);
        let level_of = |judged: &Judged<'_>| match (judged.level, severity) {
            (Level::Fail, Some(Severity::Warn)) => Level::Warning,
            (Level::Warning, Some(Severity::Fail)) => Level::Fail,
            (level, _) => level,
        };
        let of_finding = || self.judged.iter().filter(|judged| judged.finding == finding);
        let Some(first) = of_finding().min_by_key(|it| (std::cmp::Reverse((level_of(it), it.level)), it.situation))
        else {
            return result;
        };
        let wording = Wording { situations: &self.situations };
        let predicate = wording::predicate(first.situation);
        let mut similar: Vec<_> = of_finding().filter(|it| wording::predicate(it.situation) == predicate).collect();
        similar.sort_by_key(|judged| judged.situation != first.situation);
        // A publish counts once, however many queues it reached.
        similar.dedup_by(|one, other| match (one.subject, other.subject) {
            (Subject::Publish(one, _), Subject::Publish(other, _)) => one.index == other.index,
            _ => false,
        });
        let summary = wording::summary(first.situation, similar.len());
        let advice = wording.advice(first.subject, first.situation);
        let cases = similar.iter().map(|judged| wording.case(judged.subject, judged.situation));
        let recording = self.situations.ledger.evidence.recording;
        let mut result = violated_by(result, recording, cases, |_| summary, &advice);
        match level_of(first) {
            Level::Fail => {}
            Level::Warning => result.make_warning(),
            Level::Undecided => {
                let why = match first.situation {
                    Situation::Unchecked => wording::unchecked(similar.iter().map(|judged| judged.subject)),
                    _ => format!("{} {predicate}: {}", were(similar.len()), result.explanation.unwrap_or_default()),
                };
                result.verdict = InvariantVerdict::Undecided;
                result.explanation = Some(why);
                result.lost = None;
                result.witness.clear();
            }
        }
        result
    }
}
