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

use std::collections::BTreeSet;

use ferret_events::QueueId;
use ferret_model::findings::Severity;
use ferret_record::{InvariantResult, InvariantVerdict};

pub(super) use self::{
    automatic::automatic_deliveries,
    leftovers::was_ack_lost,
    retries::{Copies, LaterCopy},
    table::{Consumer, Finding},
};
use self::{
    situations::Situations,
    table::{NoConsumer, Situation, Verdict, verdict},
    wording::Wording,
};
use super::{Conclusion, SHOWN, recovery::AbandonedQueues, violated_by, were};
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
    /// The queues whose messages pass because no consumer was meant for them.
    outputs: BTreeSet<QueueId>,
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
        let mut outputs = BTreeSet::new();
        let judge = |(subject, situation)| {
            if let (Subject::Publish(_, entry), Situation::Unread(NoConsumer::Output, _)) = (subject, situation) {
                outputs.extend(entry.queue);
            }
            let (finding, level) = match verdict(situation, conclusion.checks) {
                Verdict::Pass => return None,
                Verdict::Warning(finding) => (finding, Level::Warning),
                Verdict::Undecided(finding) => (finding, Level::Undecided),
                Verdict::Fail(finding) => (finding, Level::Fail),
            };
            Some(Judged { subject, situation, finding, level })
        };
        let judged = of_publishes.chain(of_others).filter_map(judge).collect();
        Self { situations, judged, outputs }
    }

    /// Names the queues that kept messages without a consumer, and those whose consumer received nothing.
    pub fn notes(&self) -> Vec<String> {
        let recording = self.situations.ledger.evidence.recording;
        let list = |what: &str, queues: BTreeSet<QueueId>| {
            let names: Vec<_> = queues.iter().take(SHOWN).map(|queue| recording.queue(*queue).to_string()).collect();
            let more = if queues.len() > SHOWN { ", and others" } else { "" };
            (!names.is_empty()).then(|| format!("{what}: {}{more}", names.join(", ")))
        };
        let idle = self.situations.leftovers.idle_queues.iter().map(|idle| idle.queue).collect();
        let notes = [
            list("queues with messages and no consumer", self.outputs.clone()),
            list("queues whose consumer received nothing", idle),
        ];
        notes.into_iter().flatten().collect()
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
