//! Judges the broker and the application by the ledger. Each finding names its subjects and the usual remedy.

mod broker;
mod consuming;
mod publishing;
mod recovery;
mod throughput;

use ferret_history::ChannelId;
use ferret_reports::{InvariantResult, InvariantVerdict, WitnessEvent, WitnessKind, grouped};

use super::{
    ledger::{Account, Entry, Ledger},
    recording::{Recording, SECOND, Time},
};

/// The finding that counts messages which arrived twice.
pub const REPEATS: &str = "app-repeats";
/// The finding about publishes without confirms.
pub const UNCONFIRMED: &str = "app-confirms";
/// A witness shows at most this many events.
const SHOWN: usize = 5;

/// The end of the application's work.
#[derive(Clone, Copy)]
pub struct Ending {
    pub at: Time,
    /// The application was still running, so its last operations may be unfinished.
    pub is_cut_short: bool,
    /// The scenario's `liveness` bound.
    pub liveness: Time,
}

pub fn findings(ledger: &Ledger<'_>, ending: Ending) -> Vec<InvariantResult> {
    let mut results = broker::check(ledger, ending);
    results.extend(publishing::check(ledger, ending));
    results.extend(consuming::check(ledger));
    results.extend(recovery::check(ledger, ending.at));
    results.push(throughput::check(ledger.evidence, ending.at));
    results
}

/// A result that holds, or is vacuous if nothing was checked.
pub fn holds(name: &str, promise: &str, checked: usize, unit: &str) -> InvariantResult {
    InvariantResult {
        name: name.to_owned(),
        promise: promise.to_owned(),
        verdict: if checked == 0 { InvariantVerdict::Vacuous } else { InvariantVerdict::Holds },
        required: false,
        checked: checked as u64,
        unit: unit.to_owned(),
        lost: None,
        explanation: None,
        witness: Vec::new(),
    }
}

/// One instance of a finding.
struct Case {
    at: Time,
    channel: ChannelId,
    /// A clause whose subject is the channel's connection.
    text: String,
}

impl Case {
    fn of_message(ledger: &Ledger<'_>, (account, entry): (&Account<'_>, &Entry)) -> Self {
        let text = format!(
            "published {}, which {}",
            quoted(ledger.evidence.recording, account.index),
            ledger.describe(account, entry)
        );
        Self { at: account.publish.at, channel: account.publish.channel, text }
    }

    fn event(self, recording: &Recording) -> WitnessEvent {
        let who = recording.client_name(self.channel).to_owned();
        WitnessEvent { at_ns: self.at, who, what: self.text, kind: WitnessKind::Client }
    }
}

/// Makes `result` a violation if there are `cases`. `summary` gets their number.
fn violated_by(
    mut result: InvariantResult,
    recording: &Recording,
    cases: impl IntoIterator<Item = Case, IntoIter: ExactSizeIterator>,
    summary: impl FnOnce(usize) -> String,
    remedy: &str,
) -> InvariantResult {
    let cases = cases.into_iter();
    let (count, shown) = (cases.len(), cases.take(SHOWN).collect::<Vec<_>>());
    if let Some(Case { at, channel, text }) = shown.first() {
        let remedy = if remedy.is_empty() { String::new() } else { format!(". {remedy}") };
        result.verdict = InvariantVerdict::Violated;
        result.lost = Some(summary(count));
        result.explanation = Some(format!("at {}, {} {text}{remedy}", seconds(*at), recording.owner(*channel)));
        result.witness = shown.into_iter().map(|case| case.event(recording)).collect();
    }
    result
}

/// Makes `result` a violation if there are `messages`. `predicate` continues "3 messages were".
fn violated_for(
    result: InvariantResult,
    ledger: &Ledger<'_>,
    messages: Vec<(&Account<'_>, &Entry)>,
    predicate: &str,
    remedy: &str,
) -> InvariantResult {
    let cases = messages.into_iter().map(|message| Case::of_message(ledger, message));
    violated_by(result, ledger.evidence.recording, cases, |count| format!("{} {predicate}", were(count)), remedy)
}

/// Makes `result` undecided, unless it is violated.
fn undecided(result: &mut InvariantResult, why: String) {
    if result.verdict != InvariantVerdict::Violated {
        (result.verdict, result.explanation) = (InvariantVerdict::Undecided, Some(why));
    }
}

/// The name of a message, and the start of its body.
fn quoted(recording: &Recording, publish: usize) -> String {
    let body = &recording.publishes[publish].body;
    let text: String = String::from_utf8_lossy(&body.preview)
        .chars()
        .map(|c| if c.is_control() || c == char::REPLACEMENT_CHARACTER { '.' } else { c })
        .collect();
    let more = if body.bytes > body.preview.len() as u64 { "…" } else { "" };
    let text = crate::passwords::mask_preview(&text, !more.is_empty());
    format!("{} (`{text}{more}`)", recording.message_name(publish))
}

fn seconds(time: Time) -> String {
    format!("{:.1} s", time as f64 / SECOND as f64)
}

/// "1 message was", or "2 messages were".
pub fn were(count: usize) -> String {
    counted(count, "message was", "messages were")
}

fn counted(count: usize, one: &str, many: &str) -> String {
    format!("{} {}", grouped(count as u64), if count == 1 { one } else { many })
}
