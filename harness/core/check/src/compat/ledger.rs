//! The released ledger. It borrows a released history, and owns the converted history with the internal ledger.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use ferret_history::{ChannelId, EventKind, History, MessageId, Nanos, QueueId, Victim};
use ferret_record::WitnessEvent;
use warren_platform::{GroupId, NodeId, Observation};

use crate::analysis::{
    applied_log::AppliedLog,
    ledger::{Attempt, Channel, Crash, FaultWindow, Get, Ledger as ModelLedger, Position, Receipt},
};

/// An index of a history's publishes, deliveries, channels, faults and crashes.
pub struct Ledger<'h> {
    pub history: &'h History,
    /// All publishes, in the order in which they were sent.
    pub attempts: Vec<Attempt>,
    /// All messages that clients received, in order of receipt.
    pub receipts: Vec<Receipt>,
    pub channels: BTreeMap<ChannelId, Channel>,
    /// All `basic.get` requests, in the order in which they were sent.
    pub gets: Vec<Get>,
    pub faults: Vec<FaultWindow>,
    pub crashes: Vec<Crash>,
    pub groups: BTreeMap<GroupId, String>,
    /// Every released event has an internal one, so positions are the same in both histories.
    pub(super) model: OwnedLedger,
    applied_log: OnceCell<AppliedLog<'h>>,
}

self_cell::self_cell!(
    /// An internal ledger together with the history that it borrows.
    pub(super) struct OwnedLedger {
        owner: ferret_events::History,
        #[not_covariant]
        dependent: ModelLedger,
    }
);

impl<'h> Ledger<'h> {
    pub fn new(history: &'h History) -> Self {
        let converted = history.to_model();
        // The public fields are owned, so they come from a second ledger.
        let ModelLedger { attempts, receipts, channels, gets, faults, crashes, groups, .. } =
            ModelLedger::new(&converted);
        let model = OwnedLedger::new(converted, |history| ModelLedger::new(history));
        Self {
            history,
            attempts,
            receipts,
            channels,
            gets,
            faults,
            crashes,
            groups,
            model,
            applied_log: OnceCell::new(),
        }
    }

    /// Calls `read` with the internal ledger, for the wrappers of other crates.
    #[doc(hidden)]
    pub fn with_model<T>(&self, read: impl FnOnce(&ModelLedger<'_>) -> T) -> T {
        self.model.with_dependent(|_, ledger| read(ledger))
    }

    /// Returns the applied log of every queue, deduplicated across replicas. Computed on first use.
    pub fn applied_log(&self) -> &AppliedLog<'h> {
        let history = self.history;
        let observation_at = |at: Position| match &history.events[at].kind {
            EventKind::Observed { observation, .. } => observation,
            _ => unreachable!("the effects of a log are observations"),
        };
        self.applied_log.get_or_init(|| self.with_model(|ledger| ledger.applied_log().borrowing_from(observation_at)))
    }

    /// Returns the time of the event at `at`.
    pub fn time(&self, at: Position) -> Nanos {
        self.history.events[at].at
    }

    pub fn receipts_of<'a>(&'a self, attempt: &'a Attempt) -> impl Iterator<Item = &'a Receipt> {
        attempt.receipts.iter().map(|&index| &self.receipts[index as usize])
    }

    /// Returns all broker-internal observations with their positions and nodes.
    pub fn observations(&self) -> impl Iterator<Item = (Position, NodeId, &'h Observation)> {
        self.history.events.iter().enumerate().filter_map(|(at, event)| match &event.kind {
            EventKind::Observed { node, observation } => Some((at, *node, observation)),
            _ => None,
        })
    }

    /// Returns the nodes and clients whose names appear in `text`.
    pub fn named_in(&self, text: &str) -> BTreeSet<Victim> {
        self.with_model(|ledger| ledger.named_in(text))
    }

    /// Formats the event at `at` for display.
    pub fn format_event(&self, at: Position) -> WitnessEvent {
        self.with_model(|ledger| ledger.format_event(at))
    }

    /// Formats the time of the event at `at`, such as `14.203 s`.
    pub fn clock(&self, at: Position) -> String {
        self.with_model(|ledger| ledger.clock(at))
    }

    /// Formats a message id, such as `pub-1/417` or `pub-1/417 (attempt 2)`.
    pub fn message(&self, id: MessageId) -> String {
        self.with_model(|ledger| ledger.message(id))
    }

    /// Returns the name of a queue.
    pub fn queue(&self, queue: QueueId) -> String {
        self.with_model(|ledger| ledger.queue(queue))
    }

    /// Returns the name of a Raft group.
    pub fn group(&self, group: GroupId) -> String {
        self.with_model(|ledger| ledger.group(group))
    }

    /// Returns the name of the client that owns `channel`.
    pub fn client(&self, channel: ChannelId) -> String {
        self.with_model(|ledger| ledger.client(channel))
    }

    /// Returns the queue names that appear in `text`, and "meta" if it appears.
    pub fn groups_in(&self, text: &str) -> BTreeSet<&str> {
        self.model.with_dependent(|_, ledger| ledger.groups_in(text))
    }
}
