//! Groups the failed runs of an exploration by their probable cause, and states each cause in one sentence.
//!
//! If the requests of two runs show the place that must change, the runs share a cause if that place is the same and
//! their remedies are related. The process is enough if one of them shows no more. Other runs need the same first
//! symptom. A failure after an orderly stop is separate, because shutdown code has run. Failures from duplicates are
//! one cause, whichever process the fault hit.
//!
//! Otherwise the faults must hit the same process, and the remedies must be related. If either run has no remedy, one
//! fault must include the other, as an outage includes a cut.
//!
//! The failures of a broker share a cause if they have the same violations in the same queues.

use std::collections::BTreeSet;

use ferret_record::{DataGuess, DataLine, InvariantResult, PointFault, Reason, RunResult, Source};
use ferret_reports::{FailureCause, Verdict};
use ferret_scenario::application::{ProcessFault, Situation};

use super::{advice::Diagnosis, point::Point};

/// The run of a point.
#[derive(Clone, Copy)]
pub struct Explored<'a> {
    pub point: &'a Point,
    pub run: &'a RunResult,
    pub diagnosis: &'a Diagnosis,
}

/// A kind of failure that a client handles with separate code.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Demand {
    /// A crash, or the loss of a connection.
    Interruption,
    Nack,
    Block,
    Cancel,
    Situation(Situation),
}

/// The parts of a failure that identify its cause.
struct Signature<'a> {
    group: &'a str,
    /// A broken connection is `Reset`, whichever frame is lost with it.
    fault: PointFault,
    symptom: Symptom<'a>,
    findings: BTreeSet<&'a str>,
    /// The queues that the violations name. `None` unless the point is one of the broker.
    broker_queues: Option<BTreeSet<&'a String>>,
    /// The demand of the point itself, and then the simpler ones that it includes.
    demands: Vec<Demand>,
    diagnosis: &'a Diagnosis,
}

/// The first thing that is wrong in a run.
#[derive(PartialEq)]
enum Symptom<'a> {
    Finding {
        name: &'a str,
        kind: &'a str,
    },
    /// Damaged data. One mistake can leave a row missing after one fault, and wrong after another.
    Data(Tables<'a>),
    /// Only the user's own words distinguish the failures of a check.
    Check {
        name: &'a str,
        words: BTreeSet<String>,
    },
    /// Why some data was not compared. No fault changes that.
    Unread(&'a str),
    /// The [key](Reason::key) of a reason other than a violation.
    Other(String),
}

/// The tables and columns that differ. Two failures agree if they have one in common.
struct Tables<'a>(Vec<&'a str>);

impl PartialEq for Tables<'_> {
    fn eq(&self, other: &Self) -> bool {
        let is_within =
            |inner: &str, outer: &str| inner.strip_prefix(outer).is_some_and(|it| it.is_empty() || it.starts_with('.'));
        self.0.iter().any(|own| other.0.iter().any(|other| is_within(own, other) || is_within(other, own)))
    }
}

impl<'a> Symptom<'a> {
    fn of(run: &'a RunResult) -> Self {
        match run.violated().next() {
            Some(result) if is_check(result) => {
                Self::Check { name: &result.name, words: wording(result.lost.as_deref().unwrap_or_default()) }
            }
            Some(result) if !result.finding.data_lines.is_empty() => {
                Self::Data(Tables(worst_lines(result).map(|line| &*line.pattern).collect()))
            }
            Some(result) => Self::Finding { name: &result.name, kind: &result.finding.kind },
            None => match unread_store(run) {
                Some(pattern) => Self::Unread(pattern),
                None => Self::Other(run.reasons().first().map(Reason::key).unwrap_or_default()),
            },
        }
    }
}

/// Bookkeeping differs after any fault, so it would join different mistakes.
fn worst_lines(result: &InvariantResult) -> impl Iterator<Item = &DataLine> {
    let lines = &result.finding.data_lines;
    let worst = lines.iter().map(|line| line.guess).max();
    lines.iter().filter(move |line| Some(line.guess) == worst)
}

/// Returns the first store that was not compared, if nothing else is undecided.
fn unread_store(run: &RunResult) -> Option<&str> {
    let [reason] = run.reasons() else { return None };
    let lines = &run.result(reason.explained_result()?)?.finding.data_lines;
    let first = lines.first().filter(|_| lines.iter().all(|line| line.guess == DataGuess::NotCompared))?;
    Some(&first.pattern)
}

impl Explored<'_> {
    /// Returns a name for each violation, such as `relay/app-returns/reconnect`.
    ///
    /// It has the code that must change, the finding or check with its tables, and the remedy. Without a remedy, it has
    /// the process that the fault has hit, and the kind of fault. None of those depends on the order of the points.
    pub fn names(&self) -> Vec<String> {
        if self.point.is_of_broker() {
            return self.broker_names();
        }

        let advice = self.diagnosis.advice.as_ref();
        let place = advice.and_then(|it| it.site.as_ref().or(it.process.as_ref())).unwrap_or(&self.point.group);
        let remedy = advice.and_then(|it| Some(serde_json::json!(it.remedy).as_str()?.to_owned()));
        let kind = remedy.as_deref().unwrap_or_else(|| self.point.family_name());

        let mut names = Vec::new();
        for result in self.run.violated().filter(|_| self.run.verdict() == Verdict::Violated) {
            let tables: BTreeSet<&String> =
                worst_lines(result).map(|it| it.table.as_ref().unwrap_or(&it.pattern)).collect();
            names.extend(tables.iter().map(|table| format!("{place}/{} {table}/{kind}", result.name)));
            names.extend(tables.is_empty().then(|| format!("{place}/{}/{kind}", result.name)));
        }
        names
    }

    /// The broker has no remedies that distinguish its mistakes. So a violation at another class of steps is a new one.
    fn broker_names(&self) -> Vec<String> {
        let violated = self.run.violated().filter(|_| self.run.verdict() == Verdict::Violated);
        violated.map(|result| format!("{}/{}/{}", self.point.event, result.name, self.point.fault.name())).collect()
    }
}

impl<'a> Signature<'a> {
    fn of(Explored { point, run, diagnosis }: Explored<'a>) -> Self {
        let findings = run.violated().filter(|result| !is_check(result));
        let queues = run.violated().flat_map(|result| &result.finding.subjects.queues);
        Self {
            broker_queues: point.is_of_broker().then(|| queues.collect()),
            group: &point.group,
            fault: match point.fault {
                PointFault::LoseAck | PointFault::LoseConfirm => PointFault::Reset,
                fault => fault,
            },
            symptom: Symptom::of(run),
            findings: findings.map(|result| result.name.as_str()).collect::<BTreeSet<_>>(),
            demands: demands(point),
            diagnosis,
        }
    }

    /// Returns `None` unless both failures have a remedy.
    fn has_related_remedy(&self, other: &Self) -> Option<bool> {
        Some(self.diagnosis.advice.as_ref()?.remedy.is_related_to(&other.diagnosis.advice.as_ref()?.remedy))
    }

    fn site(&self) -> Option<&str> {
        self.diagnosis.advice.as_ref()?.site.as_deref()
    }

    /// Returns the process that must change.
    fn culprit(&self) -> Option<&str> {
        self.diagnosis.advice.as_ref()?.process.as_deref()
    }

    /// Returns whether the mistake that this failure shows would also cause `other`, whose point is no simpler.
    fn explains(&self, other: &Self) -> bool {
        if matches!(self.symptom, Symptom::Unread(_)) {
            return self.symptom == other.symptom;
        }
        if self.broker_queues.is_some() {
            let has_same_violations = self.symptom == other.symptom && self.findings == other.findings;
            return has_same_violations && self.broker_queues == other.broker_queues;
        }

        // One change at one place is one mistake, whichever fault exposes it.
        if let Some((own, others)) = self.site().zip(other.site()) {
            return own == others && self.has_related_remedy(other) == Some(true);
        }

        if self.culprit().is_some() && self.culprit() == other.culprit() && self.has_related_remedy(other) == Some(true)
        {
            return true;
        }

        let [own, others] = [self.diagnosis, other.diagnosis];
        if self.symptom != other.symptom || own.is_orderly_stop != others.is_orderly_stop {
            return false;
        }
        // A consumer that cannot take a duplicate fails wherever the duplicate comes from.
        if own.is_repeated && others.is_repeated && !own.is_orderly_stop {
            return true;
        }

        // Failures of one group in the same table are one cause, unless their remedies differ.
        if matches!(self.symptom, Symptom::Data(_)) && self.group == other.group {
            return self.has_related_remedy(other).unwrap_or(true);
        }

        let shares_finding = self.findings == other.findings || !self.findings.is_disjoint(&other.findings);
        let includes_fault = (shares_finding || self.fault == other.fault) && other.demands.contains(&self.demands[0]);
        let hits_several =
            matches!(other.fault, PointFault::Situation(situation) if situation.hits_several_processes());
        (self.group == other.group || hits_several) && self.has_related_remedy(other).unwrap_or(includes_fault)
    }
}

fn demands(point: &Point) -> Vec<Demand> {
    use Demand::{Block, Cancel, Interruption, Nack};
    let outage = Demand::Situation(Situation::Outage);
    match (point.situation(), point.site.as_ref().and_then(|site| site.fault)) {
        (Some(Situation::LongNack), _) | (None, Some(ProcessFault::Nack)) => vec![Nack],
        (Some(Situation::LongBlock), _) | (None, Some(ProcessFault::Block)) => vec![Block],
        (None, Some(ProcessFault::Cancel)) => vec![Cancel],
        (None, _) => vec![Interruption],
        (Some(own @ (Situation::PowerLoss | Situation::HalfOpen)), _) => vec![Demand::Situation(own), Interruption],
        (Some(Situation::Outage | Situation::LongOutage), _) => vec![outage, Interruption],
        (Some(own @ (Situation::Balancer | Situation::Silence | Situation::NoDns | Situation::NodeDown)), _) => {
            vec![Demand::Situation(own), outage, Interruption]
        }
        (Some(own @ Situation::SecondCut), _) => {
            vec![Demand::Situation(own), Demand::Situation(Situation::Balancer), outage, Interruption]
        }
        (Some(Situation::ServerDown | Situation::LongServerDown | Situation::ServerErrors), _) => {
            vec![Demand::Situation(Situation::ServerDown), Interruption]
        }
        (Some(own @ Situation::OldConnection), _) => {
            vec![Demand::Situation(own), Demand::Situation(Situation::BlockedCut), outage, Block, Interruption]
        }
        (Some(own @ Situation::BlockedCut), _) => vec![Demand::Situation(own), Block, Interruption],
        (
            Some(
                own @ (Situation::Forgotten
                | Situation::SlowQueue
                | Situation::NoConfirm
                | Situation::SlowJob
                | Situation::Deploy),
            ),
            _,
        ) => {
            vec![Demand::Situation(own), Interruption]
        }
    }
}

/// Starts a cause for each failure that no simpler one explains. The caller fills in [`FailureCause::reproduce`].
pub fn causes<'a>(runs: impl Iterator<Item = Explored<'a>>) -> Vec<FailureCause> {
    let has_failed = |(_, it): &(usize, Explored<'_>)| !matches!(it.run.verdict(), Verdict::Pass | Verdict::Incomplete);
    let mut failed: Vec<_> = runs.enumerate().filter(has_failed).collect();
    failed.sort_by_key(|(_, explored)| explored.point.complexity());

    let mut groups: Vec<Vec<Member<'_>>> = Vec::new();
    for (index, explored) in failed {
        let member = Member { index, explored, signature: Signature::of(explored) };
        match groups.iter_mut().find(|group| belongs_to(&member.signature, group)) {
            Some(group) => group.push(member),
            None => groups.push(vec![member]),
        }
    }
    groups.into_iter().map(describe).collect()
}

/// A failed run in its group.
struct Member<'a> {
    index: usize,
    explored: Explored<'a>,
    signature: Signature<'a>,
}

fn belongs_to(failure: &Signature<'_>, group: &[Member<'_>]) -> bool {
    let known = || group.iter().map(|member| &member.signature);
    let has_other_remedy = known().any(|it| it.has_related_remedy(failure) == Some(false) && !it.explains(failure));
    !has_other_remedy && known().any(|it| it.explains(failure))
}

/// Describes a group by the run that shows the mistake best.
fn describe(mut group: Vec<Member<'_>>) -> FailureCause {
    // A fault at a request stops the process in the line that sends it.
    let is_at_request = |member: &Member<'_>| member.signature.site().is_some() && member.explored.point.site.is_none();
    let has_remedy = |member: &Member<'_>| member.explored.diagnosis.advice.is_some();
    let example = group.iter().position(is_at_request).or_else(|| group.iter().position(has_remedy)).unwrap_or(0);
    group[..=example].rotate_right(1);

    let Explored { point, run, diagnosis } = group[0].explored;
    let mut effect = consequence(run);
    if let Some(evidence) =
        run.violated().next().and_then(|it| it.explanation.as_ref()).filter(|_| point.is_of_broker())
    {
        effect = format!("{effect}: {}", evidence.trim_end_matches('.'));
    }

    FailureCause {
        sentence: format!("If {}, {effect}.{}{}", point.condition, others(run), further_check(&group)),
        invariant: run.violated().next().map(|result| result.name.clone()).unwrap_or_default(),
        remedy: diagnosis.advice.as_ref().map(ToString::to_string).unwrap_or_default(),
        points: group.iter().map(|member| member.index).collect(),
        name: group[0].explored.names().into_iter().next().unwrap_or_default(),
        ..FailureCause::default()
    }
}

/// Returns a clause that describes the failure.
fn consequence(run: &RunResult) -> String {
    match run.violated().next() {
        Some(check) if is_check(check) => format!("{} fails: {}", check.name, check.impact().trim_end_matches('.')),
        Some(finding) => finding.summary(),
        None => run.first_reason().unwrap_or_else(|| "the run does not pass".to_owned()),
    }
}

/// Returns a sentence with the violated findings after the first. They often explain why a check has failed.
fn others(run: &RunResult) -> String {
    let findings = run.violated().skip(1).filter(|result| !is_check(result));
    let clauses: Vec<String> = findings.map(InvariantResult::summary).collect();
    if clauses.is_empty() { String::new() } else { format!(" Also, {}.", clauses.join(", and ")) }
}

/// Returns a sentence with a failed check of the group, if its example has none. The user's check must not be hidden.
fn further_check(group: &[Member<'_>]) -> String {
    let checks = group.iter().map(|member| Some((member, member.explored.run.violated().find(|it| is_check(it))?)));
    match checks.enumerate().find_map(|(index, found)| Some((index, found?))) {
        Some((1.., (member, check))) => format!(
            " If {}, {} fails too: {}.",
            member.explored.point.condition,
            check.name,
            check.impact().trim_end_matches('.')
        ),
        _ => String::new(),
    }
}

fn is_check(result: &InvariantResult) -> bool {
    result.finding.source == Source::Check
}

/// Returns the words of a check's output without ids, plurals, and numbers other than 0.
fn wording(text: &str) -> BTreeSet<String> {
    let words = text
        .split_whitespace()
        .map(|word| if word == "0" { "zero" } else { word })
        .filter(|word| !word.contains(|c: char| c.is_ascii_digit()));
    let words = words.map(|word| word.trim_matches(|c: char| !c.is_alphabetic()));
    words
        .filter(|word| word.len() > 3 && !["were", "more"].contains(word))
        .map(|word| word.trim_end_matches('s').to_owned())
        .collect::<BTreeSet<_>>()
}
