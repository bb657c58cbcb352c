//! The fate of every message that a run has published.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ApplicationRecord, RunResult};

/// How a message ended in a queue, or why it reached none. The most serious fate is last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Fate {
    Acked,
    Moved,
    Queued,
    DeadLettered,
    Purged,
    Rejected,
    Expired,
    Dropped,
    RolledBack,
    Unroutable,
    Returned,
    Nacked,
    Unknown,
    Unchecked,
    Lost,
}

impl Fate {
    /// The label in tables.
    pub fn label(self) -> &'static str {
        match self {
            Self::Acked => "acked by a consumer",
            Self::Moved => "moved by a shovel",
            Self::Queued => "still in the queue",
            Self::DeadLettered => "dead-lettered",
            Self::Purged => "purged or deleted",
            Self::Rejected => "rejected and discarded",
            Self::Expired => "expired",
            Self::Dropped => "dropped by a limit",
            Self::RolledBack => "rolled back",
            Self::Unroutable => "unroutable",
            Self::Returned => "returned",
            Self::Nacked => "nacked",
            Self::Unknown => "outcome unknown",
            Self::Unchecked => "could not be checked",
            Self::Lost => "lost",
        }
    }
}

/// Accounts for every publish of a run. Fates that no message has are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MessageLedger {
    pub publishes: u64,
    /// Counts each publish once, under the most serious fate in its queues. The sum is `publishes`.
    pub fates: BTreeMap<Fate, u64>,
    /// The part of `fates` that the broker has confirmed. Empty in the records of earlier versions.
    #[serde(default)]
    pub confirmed: BTreeMap<Fate, u64>,
    /// The final fates of the dead letters.
    pub dead_letters: BTreeMap<Fate, u64>,
    /// By queue. Counts a message each time that it entered the queue.
    pub queues: BTreeMap<String, BTreeMap<Fate, u64>>,
    /// Deliveries of messages that were not published through Ferret. They have no fate.
    pub other_deliveries: u64,
    /// The first publishes of each fate other than `acked`: 1,000 of an application, and 200 of the built-in clients.
    pub messages: Vec<MessageFate>,
}

impl MessageLedger {
    /// Returns the counts of the whole run, without the queues and the messages.
    #[must_use]
    pub fn totals(&self) -> Self {
        Self { queues: BTreeMap::new(), messages: Vec::new(), ..self.clone() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MessageFate {
    /// The connection and the number of the publish, such as `orders/17`.
    pub message: String,
    pub fate: Fate,
    /// The rest of a sentence whose subject is the message.
    pub detail: String,
}

/// The result of running one scenario with one seed.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "RunRecord")]
pub struct RunFile<'a> {
    #[serde(flatten)]
    #[schemars(with = "crate::run_json::StoredRecord")]
    record: &'a RunResult,
    /// Present only for runs of an application.
    #[serde(skip_serializing_if = "Option::is_none")]
    ledger: Option<&'a MessageLedger>,
    /// The processes and checks of an application.
    #[serde(skip_serializing_if = "Option::is_none")]
    application: Option<&'a ApplicationRecord>,
}

impl<'a> RunFile<'a> {
    /// The contents of `run.json`.
    pub fn new(record: &'a RunResult, ledger: Option<&'a MessageLedger>) -> Self {
        Self { record, ledger, application: None }
    }

    #[must_use]
    pub fn with_application(self, application: Option<&'a ApplicationRecord>) -> Self {
        Self { application, ..self }
    }
}
