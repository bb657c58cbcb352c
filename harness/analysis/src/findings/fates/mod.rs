//! Gives every message a verdict, and reports the messages that do not pass.
//!
//! `situations` adds the circumstances to each fate of the ledger, `table` maps the pair to a verdict, `wording`
//! describes it, and `facts` has what decides the remedy.

mod automatic;
mod facts;
mod kind;
mod leftovers;
mod retries;
mod situations;
mod table;
mod wording;

use std::{cmp::Reverse, collections::BTreeSet};

use ferret_events::QueueId;
use ferret_record::{ByEvidence, ByWord, Fact, FindingName, InvariantResult, how_to_accept};
use ferret_scenario::findings::Severity;

pub(super) use self::{
    automatic::automatic_deliveries,
    leftovers::was_ack_lost,
    retries::{Copies, LaterCopy},
    table::{Consumer, Finding},
};
use self::{
    kind::Kind,
    situations::Situations,
    table::{NoConsumer, Situation, Verdict, question, verdict},
    wording::Wording,
};
use super::{Cause, Conclusion, Doubt, SHOWN, recovery::AbandonedQueues, violated_by, were};
use crate::ledger::{Account, Entry, Ledger, recording::Delivery};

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

impl Subject<'_> {
    fn is_control_traffic(self) -> bool {
        matches!(self, Self::Publish(account, _) if account.publish.is_control_traffic())
    }
}

/// The most serious level is last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Intended,
    Kept,
    Suspected,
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
        let unfinished = foreign.filter(|delivery| situations.may_be_unfinished(delivery));
        let of_others = unfinished.map(|delivery| (Subject::Foreign(delivery), Situation::AutoAcked));
        let mut outputs = BTreeSet::new();
        let judge = |(subject, situation)| {
            if let (Subject::Publish(_, entry), Situation::Unread(NoConsumer::Output, _)) = (subject, situation) {
                outputs.extend(entry.queue);
            }
            let (finding, level) = match verdict(situation, conclusion.checks) {
                Verdict::Pass => return None,
                Verdict::Intended(finding) => (finding, Level::Intended),
                Verdict::Kept(finding) => (finding, Level::Kept),
                Verdict::Suspected(finding) => (finding, Level::Suspected),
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
        let idle = self.situations.leftovers.idle_queues.iter().map(|idle| idle.queue).collect::<BTreeSet<_>>();
        let notes = [
            list("queues with messages and no consumer", self.outputs.clone()),
            list("queues whose consumer received nothing", idle),
        ];
        notes.into_iter().flatten().collect()
    }

    /// Adds the messages of `finding` to `result`, which holds. It describes the most serious ones.
    pub fn report(&self, finding: Finding, result: InvariantResult) -> InvariantResult {
        let similar = self.most_serious(finding, result.finding_name());
        let Some(&&Judged { subject, situation, level, .. }) = similar.first() else { return result };
        let kind = Kind::of(situation);
        let subjects: Vec<Subject<'_>> = similar.iter().map(|judged| judged.subject).collect();

        let wording = Wording { situations: &self.situations };
        let causes = wording.causes(&subjects, situation);
        let has_other_cause = !causes.is_empty();
        let facts = match subject {
            Subject::Publish(account, entry) => self.situations.facts(account, entry, situation, has_other_cause),
            Subject::Foreign(_) => Fact::AutomaticAck.into(),
        };
        let cases = similar.iter().map(|judged| wording.case(judged.subject, judged.situation));
        let recording = self.situations.ledger.evidence.recording;
        let summary = |count| wording::summary(situation, count);

        let holding = result.clone();
        let mut result = violated_by(result, recording, cases, summary, facts);
        result.finding.kind = kind.name();
        for remark in wording.remarks(subject, situation, facts, has_other_cause) {
            result.explanation.get_or_insert_default().push_str(&format!(". {remark}"));
        }
        Cause::add_all(causes, &mut result);

        match level {
            Level::Fail => result.finding.circumstances.extend(self.how_to_accept(&similar)),
            Level::Suspected => {
                result.finding.circumstances.extend(self.how_to_accept(&similar));
                result = result.as_suspicion();
            }
            Level::Kept => result.excuse(ByEvidence::NothingMissing.because(kind.name())),
            Level::Intended => result.excuse(ByWord::OwnRule.because(kind.name())),
            Level::Undecided => {
                let first_case = result.explanation.unwrap_or_default();
                let finding = result.finding;
                result = holding.undecided(match kind {
                    Kind::Unchecked => wording::unchecked(subjects.into_iter()),
                    _ => format!("{} {}: {first_case}", were(similar.len()), kind.predicate()),
                });
                result.finding = finding;
                result.finding.lists_cases = false;
            }
        }
        result
    }

    /// Returns the messages of `finding` that fail the run, or may.
    pub fn doubts(&self, finding: Finding) -> Vec<Doubt> {
        let open = self.judged.iter().filter(|judged| judged.finding == finding && judged.level >= Level::Suspected);
        let doubt = |judged: &Judged<'_>| match (judged.subject, question(judged.situation)) {
            (Subject::Publish(account, _), Some(question)) => Doubt::Message { publish: account.index, question },
            _ => Doubt::Final,
        };
        open.filter(|judged| !judged.subject.is_control_traffic()).map(doubt).collect()
    }

    /// Returns the instruction that accepts the loss of these messages. The wording has that for queued ones.
    fn how_to_accept(&self, similar: &[&Judged<'a>]) -> Option<String> {
        let expectation = |judged: &&Judged<'a>| match judged.subject {
            Subject::Publish(account, entry) => self.situations.expectation(account, entry, judged.situation),
            Subject::Foreign(_) => None,
        };
        let (fate, _) = expectation(similar.first()?).filter(|(fate, _)| *fate != "queued")?;

        let alike = similar.iter().filter_map(expectation).filter(|(other, _)| *other == fate);
        Some(how_to_accept(fate, alike.map(|(_, name)| name).collect::<BTreeSet<_>>()))
    }

    /// Returns the most serious message of a finding, followed by the others of its kind.
    fn most_serious(&self, finding: Finding, name: Option<FindingName>) -> Vec<&Judged<'a>> {
        // The scenario's severity decides whether a case outranks an undecided one.
        let severity = name.and_then(|name| self.situations.conclusion.severities.get(&name));
        let effective_level = |judged: &Judged<'_>| match (judged.level, severity) {
            (level @ Level::Undecided, _) | (level, None) => level,
            (Level::Suspected, Some(Severity::Fail)) => Level::Suspected,
            (_, Some(Severity::Fail)) => Level::Fail,
            (_, Some(_)) => Level::Kept,
        };

        // The broker must not lose even control traffic. For the application, it is no work.
        let counts_control_traffic = finding == Finding::ConfirmedLoss || severity >= Some(&Severity::Warn);
        let mut all: Vec<_> = self.judged.iter().filter(|judged| judged.finding == finding).collect();
        all.retain(|judged| counts_control_traffic || !judged.subject.is_control_traffic());

        let worst = all.iter().min_by_key(|it| (Reverse((effective_level(it), it.level)), it.situation));
        let Some(situation) = worst.map(|judged| judged.situation) else { return all };
        all.retain(|judged| Kind::of(judged.situation) == Kind::of(situation));
        all.sort_by_key(|judged| judged.situation != situation);

        // A publish counts once, however many queues it reached.
        all.dedup_by(|one, other| match (one.subject, other.subject) {
            (Subject::Publish(one, _), Subject::Publish(other, _)) => one.index == other.index,
            _ => false,
        });
        all
    }
}
