//! The ledger as counts and sentences, for `run.json`, the terminal and the report.

use ferret_check::fates::{AccountNames, add_to_ledger};
use ferret_events::QueueId;
use ferret_record::MessageLedger;

use super::{Account, Entry, Ledger};
use crate::ledger::recording::Recording;

/// At most this many messages of each fate are listed by name.
const LISTED_MAX: u64 = 1000;

struct RecordedNames<'a> {
    recording: &'a Recording,
    publish: usize,
}

impl AccountNames for RecordedNames<'_> {
    fn message(&self) -> String {
        self.recording.message_name(self.publish)
    }

    fn address(&self) -> String {
        self.recording.publishes[self.publish].address.to_string()
    }

    fn queue(&self, queue: QueueId) -> String {
        self.recording.queue(queue).to_string()
    }
}

impl Ledger<'_> {
    pub fn table(&self) -> MessageLedger {
        let recording = self.evidence.recording;
        let mut table = MessageLedger {
            other_deliveries: recording.consumed().filter(|delivery| delivery.publish.is_none()).count() as u64,
            ..MessageLedger::default()
        };

        for account in &self.accounts {
            let names = RecordedNames { recording, publish: account.index };
            add_to_ledger(&mut table, &account.entries, account.publish.confirmed().is_some(), &names, LISTED_MAX);
        }
        table
    }

    /// The outcome of an entry, as the rest of a sentence whose subject is the message.
    pub(crate) fn describe(&self, account: &Account<'_>, entry: &Entry) -> String {
        ferret_check::fates::describe(
            entry,
            &RecordedNames { recording: self.evidence.recording, publish: account.index },
        )
    }
}
