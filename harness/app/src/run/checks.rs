//! Turns the outcome of the user's checks into invariant results, and links the `message_id`s in their output.

use std::{collections::BTreeMap, process::ExitStatus, time::Duration};

use ferret_analysis::{
    findings::{Scope, causes, holds},
    ledger::{
        Account, Ledger,
        incidents::incidents,
        recording::{Answer, Recording, Seen, Settlement},
    },
};
use ferret_events::{EventKind, Settle};
use ferret_record::{CheckRecord, FaultRecord, InvariantResult, LinkedMessage, Source, WitnessEvent, WitnessKind};
use ferret_scenario::application::Check;

use super::quiet::Activity;
use crate::processes::launcher::{SharedOutput, SpawnError, describe_exit};

const LINKS_MAX: usize = 50;
/// The number of events that are shown for one `message_id`.
const EVENTS_MAX: usize = 24;

/// Why a check has no exit status.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    #[error("the check did not run, because the application did not start")]
    NoApplication,
    #[error("the check did not run, because the run ended early")]
    Skipped,
    #[error("the check did not finish within {0:?}: raise its `timeout`")]
    Timeout(Duration),
    #[error("the run ended before the check had finished")]
    Interrupted,
    #[error("the check has no result, because its query has an error or its database is down")]
    Query,
}

impl CheckError {
    /// An error of an SQL check says nothing about the application's data.
    pub fn unless_query_failed(check: &Check, status: ExitStatus) -> Result<ExitStatus, Self> {
        let has_failed = check.command.is_query() && !matches!(status.code(), Some(0 | 1));
        if has_failed { Err(Self::Query) } else { Ok(status) }
    }
}

/// The last run of a check.
pub struct CheckRun {
    pub check: Check,
    pub status: Result<ExitStatus, CheckError>,
    pub output: SharedOutput,
    /// Whether the check connected to the broker. It may then have consumed messages, so it is not repeated.
    pub has_connected: bool,
    /// The state of the application when the check began.
    pub activity: Activity,
    /// How a consumer ended that was not restarted. That may explain a failure.
    pub ended_consumer: Option<String>,
}

impl CheckRun {
    pub fn has_failed(&self) -> bool {
        self.status.as_ref().is_ok_and(|status| !status.success())
    }

    pub fn holds(&self) -> bool {
        self.status.as_ref().is_ok_and(ExitStatus::success) && !matches!(self.activity, Activity::Endless(_))
    }

    /// Returns whether the two runs ended in the same way, and printed the same lines.
    pub fn has_same_result(&self, other: &Self) -> bool {
        let status = |run: &Self| run.status.as_ref().copied().map_err(CheckError::to_string);
        status(self) == status(other) && self.text() == other.text()
    }

    fn text(&self) -> Vec<String> {
        self.output.borrow().lines().into_iter().map(|line| line.text).collect()
    }

    pub fn judge(&self, ledger: &Ledger<'_>, faults: &[FaultRecord]) -> (InvariantResult, CheckRecord) {
        let Check { name, description, .. } = &self.check;
        let lines = self.text();
        let outcome = self.status.as_ref().map_or_else(CheckError::to_string, |status| describe_exit(*status));
        let messages = linked_messages(&lines, ledger);
        let mut record = CheckRecord::new(name.clone(), outcome, lines, messages);

        let promise = description.as_deref().unwrap_or("the check exits with status 0");
        let mut result = holds(name, promise, 1, "run of the check");
        result.finding.source = Source::Check;
        if self.holds() {
            return (result, record);
        }

        result.finding.output = self.output.borrow().tail();
        match (&self.status, &self.activity) {
            (Err(why), _) => result = result.undecided(why.to_string()),
            (Ok(_), activity @ Activity::Endless(_)) => {
                let why = activity.explanation().unwrap_or_default();
                result = result.undecided(format!("the check {}, but it ran too early. {why}", record.outcome));
            }
            (Ok(_), _) => {
                result = result.violated(None, format!("the check {}", record.outcome));
                self.describe_failure(&mut result, &mut record, ledger, faults);
            }
        }
        (result, record)
    }

    fn describe_failure(
        &self,
        result: &mut InvariantResult,
        record: &mut CheckRecord,
        ledger: &Ledger<'_>,
        faults: &[FaultRecord],
    ) {
        let named = record.messages.first();
        result.witness = witness(named.map_or(&[], |message| &message.events), faults);
        result.finding.subjects.messages = record.messages.iter().map(|message| message.id.clone()).collect();

        // The last line is the impact, and is not quoted again on its own.
        let printed = &mut result.finding.output.lines;
        result.lost = printed.last().map(|line| line.trim().to_owned());
        if printed.len() == 1 {
            printed.clear();
        }

        // An id that many publishes share does not identify a message.
        let has_id = |account: &&Account<'_>| named.is_some_and(|it| account.message_id.as_ref() == Some(&it.id));
        let accounts: Vec<_> = ledger.accounts.iter().filter(has_id).collect();
        let recording = ledger.evidence.recording;
        let mut scope = Scope::of_all_work(recording);
        if (1..=EVENTS_MAX).contains(&accounts.len()) {
            record.incidents = incidents(&accounts, ledger, faults);
            scope = Scope::of_messages(recording, &accounts);
        }

        // These events need not be why the check failed, so their remedies are left to the other findings.
        let circumstances = &mut result.finding.circumstances;
        circumstances.extend(self.ended_consumer.iter().map(|end| format!("Before that, {end}")));
        circumstances.extend(causes(ledger.evidence, &scope).into_iter().map(|cause| cause.sentence));
        circumstances.extend(self.activity.explanation());
    }
}

/// Returns `events`, and the faults that had an effect.
pub(super) fn witness(events: &[WitnessEvent], faults: &[FaultRecord]) -> Vec<WitnessEvent> {
    let began = (0..).zip(faults).filter(|(_, fault)| fault.bit).filter_map(|(number, fault)| {
        let who = "faults".to_owned();
        let what = fault.description.clone();
        Some(WitnessEvent { at_ns: fault.began_ns?, who, what, kind: WitnessKind::FaultBegan(number) })
    });
    let mut events: Vec<_> = events.iter().cloned().chain(began.take(EVENTS_MAX)).collect();
    events.sort_by_key(|event| event.at_ns);
    events
}

/// Finds the words of `lines` that are the `message_id` of a publish. The last line comes first.
fn linked_messages(lines: &[String], ledger: &Ledger<'_>) -> Vec<LinkedMessage> {
    let mut by_id: BTreeMap<&str, Vec<&Account<'_>>> = BTreeMap::new();
    for account in &ledger.accounts {
        account.message_id.iter().for_each(|id| by_id.entry(id).or_default().push(account));
    }
    let recording = ledger.evidence.recording;
    let words =
        lines.iter().rev().flat_map(|line| line.split(|c: char| c.is_whitespace() || "\"'`,;=()[]{}<>".contains(c)));
    let found = words
        .flat_map(|word| [word, word.trim_end_matches(['.', ':', '!'])])
        .filter_map(|word| by_id.remove_entry(word));
    let link = |id: &str, accounts: &[&Account<'_>]| {
        let accounts = accounts.iter().take(EVENTS_MAX);
        let mut events: Vec<_> = accounts.clone().flat_map(|account| life(id, account, recording)).collect();
        events.sort_by_key(|(position, event)| (event.at_ns, *position));
        let events = events.into_iter().map(|(_, event)| event).take(EVENTS_MAX).collect();
        LinkedMessage {
            id: id.to_owned(),
            names: accounts.map(|it| recording.message_name(it.index)).collect(),
            events,
        }
    };
    found.take(LINKS_MAX).map(|(id, accounts)| link(id, &accounts)).collect()
}

/// Returns the events of one publish. Each has its position among the recorded events.
fn life(id: &str, account: &Account<'_>, recording: &Recording) -> Vec<(usize, WitnessEvent)> {
    let Account { publish, deliveries, index: own, .. } = account;
    let mut events = Vec::new();
    let mut add = |mut at_ns, channel, mut what: String, is_event: &dyn Fn(&Seen) -> bool| {
        let first = recording.seen.partition_point(|(at, _)| at.0 < at_ns);
        let others = recording.seen[first..].iter().take_while(|(at, seen)| at.0 == at_ns && !is_event(seen));
        let position = first + others.count();

        if recording.seen.get(position).is_some_and(|(at, _)| at.0 == at_ns) {
            let passage = recording.passage(position);
            at_ns = passage.sent;
            if passage.is_lost {
                what.push_str(" (lost on its way to the broker)");
            }
        }

        let who = recording.client_name(channel).to_owned();
        events.push((position, WitnessEvent { at_ns, who, what, kind: WitnessKind::Client }));
    };
    let is_publish = |seen: &Seen| matches!(seen, Seen::Published { index, .. } if index == own);
    let is_answer = |seen: &Seen| matches!(seen, Seen::Outcome { index, .. } if index == own);
    let is_delivery = |seen: &Seen| matches!(seen, Seen::Delivered { index, .. } if recording.deliveries[*index].publish == Some(*own));
    add(publish.at, publish.channel, format!("published {id} to {}", publish.address), &is_publish);
    if let Some((at, answer)) = publish.answer {
        let what = match answer {
            _ if publish.returned => "had no route for",
            Answer::Confirmed => "got the confirm of",
            Answer::Nacked => "got a nack for",
            Answer::RolledBack => "rolled back",
            Answer::Interrupted => "lost its channel before the confirm of",
        };
        add(at, publish.channel, format!("{what} {id}"), &is_answer);
    }
    for delivery in deliveries {
        let queue = recording.queue(delivery.queue);
        if recording.connection(delivery.channel).is_drain {
            add(delivery.at, delivery.channel, format!("found {id} still in queue {queue}"), &is_delivery);
            continue;
        }
        let flag = if delivery.redelivered { ", redelivered" } else { "" };
        let mut what = format!("received {id} from queue {queue}{flag}");
        let held = delivery.at - delivery.sent;
        if recording.came_too_late(delivery) {
            what = format!("had closed its socket when {id} arrived from queue {queue}{flag}");
        }
        if held >= ferret_analysis::flow::story::HELD_NS_MIN {
            what.push_str(&format!(", {} after the broker sent it", ferret_record::took(held)));
        }
        add(delivery.at, delivery.channel, what, &is_delivery);

        let Some((at, how)) = delivery.settled else { continue };
        let what = match how {
            Settlement::Acked if delivery.no_ack => format!("acked {id} automatically"),
            Settlement::Acked => format!("acked {id}"),
            Settlement::Rejected => format!("rejected {id}"),
            Settlement::Requeued => format!("did not ack {id}, so it was requeued"),
        };
        let is_settle = |seen: &Seen| match seen {
            // The end of the channel has requeued the message, in spite of this ack.
            Seen::Event(EventKind::Settle { settle: Settle::Ack { .. }, .. }) if how == Settlement::Requeued => false,
            Seen::Event(EventKind::Settle { channel, tag, .. }) => *channel == delivery.channel && *tag >= delivery.tag,
            _ => delivery.no_ack && is_delivery(seen),
        };
        add(at, delivery.channel, what, &is_settle);
    }
    events
}
