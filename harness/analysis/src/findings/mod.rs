//! Judges the broker and the application by the ledger. Each finding names its subjects, and a remedy if one fits.
//!
//! `fates` gives every message a verdict. The other modules judge connections, order, rates and duplicates.

mod broker;
mod causes;
mod consuming;
pub mod differences;
mod doubts;
mod fates;
pub mod lockouts;
pub mod outages;
mod publishing;
mod recovery;
mod stalls;
mod tags;
mod throughput;

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::ChannelId;
use ferret_record::{Facts, FindingName, InvariantResult, MessageReference, WitnessEvent, WitnessKind, grouped};
use ferret_scenario::{fates::ExpectedFates, findings::Severity};

use self::fates::{Copies, Finding, Verdicts};
pub(crate) use self::lockouts::Unserved;
pub use self::{
    causes::{Cause, Scope, causes, causes_in_connections, crash_loop},
    doubts::{Doubt, Doubts, Publication, Question},
    tags::{OrphanedTags, note as stale_tag_note},
};
use crate::ledger::{
    Account, Entry, Ledger,
    recording::{ExitCause, MILLISECOND, Recording, SECOND, Time},
};

/// A witness shows at most this many events.
const SHOWN: usize = 5;
/// RabbitMQ logs this instead of forwarding a dead letter to a queue that its `x-death` names.
pub const CYCLE_LOG_LINE: &str = "Dead-letter queues cycle detected";

/// The end of the application's work.
#[derive(Clone, Copy)]
pub struct Ending {
    pub at: Time,
    /// The application was still running, so its last operations may be unfinished.
    pub is_cut_short: bool,
    /// The scenario's `liveness` bound.
    pub liveness: Time,
}

/// How the run ended, and what the scenario expects of it.
#[derive(Clone)]
pub struct Conclusion {
    pub ending: Ending,
    pub wait: Wait,
    /// Why Ferret stopped waiting, if the application had not finished.
    pub unfinished: Option<String>,
    /// Ferret did not wait for the messages that were published from this time on.
    pub recent_from: Time,
    pub checks: Checks,
    /// Whether runs without faults can follow, as in virtual time.
    pub has_references: bool,
    /// When the first fault with an effect began.
    pub first_fault: Option<Time>,
    /// When each `delay-publish` step began.
    pub delayed_publishes: Vec<Time>,
    /// When each process got its last message or request.
    pub last_inputs: BTreeMap<String, Time>,
    /// The scenario's processes that were not running at the end, with their last exit.
    pub ended: BTreeMap<String, ExitCause>,
    /// The processes whose work a `deploy` has given to a new one.
    pub replaced: BTreeSet<String>,
    /// The services that neither published nor received a message.
    pub idle_processes: Vec<String>,
    /// The publishes for requests that the load has seen fail, by their indices.
    pub of_failed_requests: BTreeSet<usize>,
    /// Whether a node has logged [`CYCLE_LOG_LINE`].
    pub has_logged_cycle: bool,
    /// Facts about the wait that are not part of the verdict.
    pub notes: Vec<String>,
    pub expected: ExpectedFates,
    pub severities: BTreeMap<FindingName, Severity>,
}

/// How long Ferret waited for the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wait {
    /// Until the application had finished, or had made no progress for as long as its work can take.
    Complete,
    /// Only for `liveness`, because the run is in real time.
    Brief,
    /// Ferret gave up on an application that kept working.
    Abandoned,
    /// A command, a request for the verdict or an interruption decided the end.
    Skipped,
}

/// The result of the user's checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checks {
    /// The scenario has checks, and all of them hold.
    Hold,
    NoEvidence,
}

impl Conclusion {
    /// Returns the conclusion of a run without processes and checks.
    pub fn at(ending: Ending) -> Self {
        Self {
            ending,
            wait: Wait::Skipped,
            unfinished: None,
            recent_from: if ending.is_cut_short { ending.at.saturating_sub(2 * SECOND) } else { ending.at },
            checks: Checks::NoEvidence,
            has_references: false,
            first_fault: None,
            delayed_publishes: Vec::new(),
            last_inputs: BTreeMap::new(),
            ended: BTreeMap::new(),
            replaced: BTreeSet::new(),
            idle_processes: Vec::new(),
            of_failed_requests: BTreeSet::new(),
            has_logged_cycle: false,
            notes: Vec::new(),
            expected: ExpectedFates::default(),
            severities: BTreeMap::new(),
        }
    }
}

pub struct Findings {
    pub results: Vec<InvariantResult>,
    /// Facts that pass, and that can still show a mistake.
    pub notes: Vec<String>,
    /// The stalls of clients, and the periods in which publishers could not connect.
    pub unserved: Vec<Unserved>,
    pub doubts: Doubts,
}

pub fn findings(ledger: &Ledger<'_>, conclusion: &Conclusion) -> Findings {
    let ending = conclusion.ending;
    let copies = Copies::of(ledger);
    let recovery = recovery::check(ledger, conclusion);
    let verdicts = Verdicts::of(ledger, &copies, &recovery.abandoned, conclusion);
    let stalls = stalls::find(ledger, conclusion);

    let mut results = broker::check(ledger, &verdicts, ending);
    results.extend(publishing::check(ledger, &verdicts, &copies));
    results.extend(consuming::check(ledger, &verdicts));
    results.extend(recovery.results.iter().cloned());
    results.push(throughput::check(ledger.evidence, ending.at));
    results.push(stalls::check(ledger.evidence, &stalls));
    results.push(tags::check(ledger.evidence.recording));
    let unserved = stalls.iter().map(stalls::Stall::unserved).chain(lockouts::find(ledger)).collect();

    let mut by_finding = recovery.doubts;
    for (name, finding) in [
        (FindingName::Acks, Finding::Acks),
        (FindingName::Confirms, Finding::Confirms),
        (FindingName::Drops, Finding::Drops),
        (FindingName::Retries, Finding::Retries),
        (FindingName::Routing, Finding::Routing),
        (FindingName::Subscribers, Finding::Subscribers),
    ] {
        by_finding.insert(name, verdicts.doubts(finding));
    }
    Findings { results, notes: verdicts.notes(), unserved, doubts: Doubts::new(by_finding, ledger) }
}

/// A result that holds, or is vacuous if nothing was checked.
pub fn holds(name: impl AsRef<str>, promise: &str, checked: usize, unit: &str) -> InvariantResult {
    InvariantResult::holding(name, promise, checked as u64, unit)
}

/// One instance of a finding.
struct Case {
    at: Time,
    channel: ChannelId,
    /// The index of the publish, if the case is about a message.
    publish: Option<usize>,
    /// A clause whose subject is the channel's connection.
    text: String,
}

impl Case {
    fn of_message(ledger: &Ledger<'_>, account: &Account<'_>, entry: &Entry) -> Self {
        let text = format!(
            "published {}, which {}",
            quoted(ledger.evidence.recording, account.index),
            ledger.describe(account, entry)
        );
        Self { at: account.publish.sent, channel: account.publish.channel, publish: Some(account.index), text }
    }

    fn message(&self, recording: &Recording) -> Option<MessageReference> {
        let index = self.publish?;
        let publisher = recording.client_name(recording.publishes[index].channel).to_owned();
        Some(MessageReference::Published { publisher, sequence: index as u64 + 1 })
    }

    fn event(self, recording: &Recording) -> WitnessEvent {
        let who = recording.client_name(self.channel).to_owned();
        WitnessEvent { at_ns: self.at, who, what: self.text, kind: WitnessKind::Client }
    }
}

/// Makes `result` a violation if there are `cases`. `summary` gets their number, and `facts` are those of the first.
fn violated_by(
    result: InvariantResult,
    recording: &Recording,
    cases: impl IntoIterator<Item = Case, IntoIter: ExactSizeIterator>,
    summary: impl FnOnce(usize) -> String,
    facts: Facts,
) -> InvariantResult {
    let cases = cases.into_iter();
    let count = cases.len();
    let shown = cases.take(SHOWN).collect::<Vec<_>>();
    let Some(Case { at, channel, text, .. }) = shown.first() else { return result };

    let mut result =
        result.violated(summary(count), format!("at {}, {} {text}", seconds(*at), recording.owner(*channel)));
    result.finding.subjects.references = shown.iter().filter_map(|case| case.message(recording)).collect();
    result.witness = shown.into_iter().map(|case| case.event(recording)).collect();

    result.finding.cases = count as u64;
    result.finding.lists_cases = true;
    result.finding.subjects.clients = result.witness.iter().map(|event| event.who.clone()).collect::<BTreeSet<_>>();
    result.finding.advice = facts.advice();
    if let Some(advice) = &mut result.finding.advice {
        advice.process = result.witness.first().map(|event| event.who.clone());
    }
    result
}

/// Makes `result` a violation if there are `messages`. `predicate` continues "3 messages were".
fn violated_for(
    result: InvariantResult,
    ledger: &Ledger<'_>,
    messages: Vec<(&Account<'_>, &Entry)>,
    predicate: &str,
) -> InvariantResult {
    let cases = messages.into_iter().map(|(account, entry)| Case::of_message(ledger, account, entry));
    violated_by(result, ledger.evidence.recording, cases, |count| format!("{} {predicate}", were(count)), Facts::NONE)
}

/// The name of a message, and the start of its body.
pub fn quoted(recording: &Recording, publish: usize) -> String {
    let body = &recording.publishes[publish].body;
    let text: String = String::from_utf8_lossy(&body.preview)
        .chars()
        .map(|c| if c.is_control() || c == char::REPLACEMENT_CHARACTER { '.' } else { c })
        .collect();
    let more = if body.bytes > body.preview.len() as u64 { "…" } else { "" };
    let text = ferret_scenario::environment::passwords::mask_preview(&text, !more.is_empty());
    format!("{} (`{text}{more}`)", recording.message_name(publish))
}

pub fn seconds(time: Time) -> String {
    format!("{:.1} s", time as f64 / SECOND as f64)
}

/// A length of time: "40 ms", "12.5 s" or "65 min".
pub fn duration(time: Time) -> String {
    match time / SECOND {
        0 => format!("{} ms", time / MILLISECOND),
        1..300 => seconds(time),
        seconds => format!("{} min", (seconds + 30) / 60),
    }
}

/// "1 message was", or "2 messages were".
pub fn were(count: usize) -> String {
    counted(count, "message was", "messages were")
}

pub fn counted(count: usize, one: &str, many: &str) -> String {
    format!("{} {}", grouped(count as u64), if count == 1 { one } else { many })
}
