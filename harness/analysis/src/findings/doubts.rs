//! The findings that the traffic of one run cannot decide. A run without faults decides them.

use std::collections::BTreeMap;

use ferret_record::FindingName;

use crate::ledger::{Discard, Ledger, Outcome, topology::RemovalCause};

#[derive(Clone, Debug, Default)]
pub struct Doubts {
    /// The cases of each finding that fail the run, or may. A finding is excused only if all of them are.
    pub by_finding: BTreeMap<FindingName, Vec<Doubt>>,
    /// By the index of the publish.
    pub publications: Vec<Publication>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Doubt {
    Message {
        publish: usize,
        question: Question,
    },
    /// The process never published again. It may have had nothing left to send.
    Silent {
        process: String,
    },
    /// The process never published again, and got no input after the faults.
    WithoutInput,
    /// No further run can excuse the case.
    Final,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// The publish failed. Has the message arrived in another form, or was its work done anyway?
    HasArrived,
    /// As [`Self::HasArrived`], and one later message has its body.
    IsRetry,
    /// As [`Self::HasArrived`], and its publisher has crashed. It may never have accepted that work.
    WasAccepted,
    /// Its consumer has automatic acks, and was interrupted after the delivery.
    WasFinished,
    /// It was lost on its way to such a consumer. Was its work done anyway?
    WasDone,
    /// Does the application reject or purge it without faults too?
    IsUsualDiscard,
    /// Does it reach a lasting queue without faults?
    HasSubscriber,
}

/// One publish, as far as two runs can be compared by it.
#[derive(Clone, Debug)]
pub struct Publication {
    pub publisher: String,
    /// The exchange and the routing key.
    pub address: String,
    pub body_hash: u64,
    /// Whether it has entered a queue that is not temporary.
    pub has_arrived: bool,
    /// Whether the application has rejected or purged it there.
    pub is_discarded: bool,
}

impl Doubts {
    pub(super) fn new(mut by_finding: BTreeMap<FindingName, Vec<Doubt>>, ledger: &Ledger<'_>) -> Self {
        by_finding.retain(|_, doubts| !doubts.is_empty());

        let mut publications = Vec::new();
        for account in &ledger.accounts {
            let lasting = account.entries.iter().filter(|entry| {
                entry.queue.is_some() && !ledger.evidence.rules_of(entry).is_some_and(|rules| rules.is_temporary())
            });
            let is_discard = |outcome: &Outcome| {
                matches!(
                    outcome,
                    Outcome::Discarded(Discard::Rejected)
                        | Outcome::Removed(RemovalCause::Purge | RemovalCause::Delete)
                )
            };
            let has_arrived = |outcome: &Outcome| {
                let is_kept =
                    matches!(outcome, Outcome::Acked | Outcome::Queued | Outcome::DeadLettered(_) | Outcome::Moved);
                is_kept || is_discard(outcome)
            };

            publications.push(Publication {
                publisher: ledger.evidence.recording.client_name(account.publish.channel).to_owned(),
                address: account.publish.address.to_string(),
                body_hash: account.publish.body.hash,
                has_arrived: lasting.clone().any(|entry| has_arrived(&entry.outcome)),
                is_discarded: lasting.clone().any(|entry| is_discard(&entry.outcome)),
            });
        }
        Self { by_finding, publications }
    }

    pub fn count(&self, is_counted: impl Fn(&Publication) -> bool) -> usize {
        self.publications.iter().filter(|publication| is_counted(publication)).count()
    }
}
