//! A summary of the events that a long run has already checked and then pruned from memory.

use std::{collections::BTreeMap, ops::Range};

use ferret_record::{InvariantResult, MessageLedger, Quantiles};
use rangemap::RangeSet;
use warren_platform::{GroupId, Reason};

use super::{ChannelId, ClientId, MessageId, Nanos, QueueId};

/// A summary of the events pruned from a history. The default value means that the history is complete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrunedEvents {
    /// The number of pruned events.
    pub events: u64,
    /// No event at or after this time has been pruned.
    pub until: Nanos,
    /// The reason why pruning was last refused.
    pub objection: Option<String>,
    /// The index in the retained events that follows the last pruned event. All earlier events have been checked.
    pub gaps_end: usize,
    /// The pruned messages, by their number in each queue. `sequences` lists them by publisher, attempt and sequence
    /// number.
    pub numbers: BTreeMap<GroupId, RangeSet<u64>>,
    pub sequences: BTreeMap<(ClientId, u32), RangeSet<u64>>,
    /// The delivery tags of pruned messages, for channels that are still open.
    pub tags: BTreeMap<ChannelId, RangeSet<u64>>,
    /// The time at which a pruned message reappeared, if that event has been pruned too.
    pub reappeared_at: Option<Nanos>,
    /// The number of copies of the pruned messages across all queues.
    pub copies: u64,
    /// For each invariant, the number of items checked so far, minus those that it checks again in the retained events.
    pub checked: BTreeMap<&'static str, i64>,
    pub allowed: ToleratedCounts,
    /// The invariant violations found so far.
    pub violated: Vec<InvariantResult>,
    pub overview: Overview,
    /// The fates of the pruned messages.
    pub fates: MessageLedger,
    /// For each queue and reason: how many pruned messages it has discarded, and the first of them.
    pub discards: BTreeMap<(QueueId, Reason), (u64, MessageId)>,
}

/// Aggregates that the report page shows in place of the pruned events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overview {
    /// Delivery latency for each time bucket of the run record. `depths` holds each queue's peak depth for the same
    /// buckets.
    pub deliveries: Vec<Option<Quantiles>>,
    pub depths: BTreeMap<GroupId, Vec<u64>>,
}

/// Counts of anomalies that are not violations but are worth reporting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ToleratedCounts {
    /// Deliveries of messages whose publish outcome was unknown. `refused` counts deliveries of refused publishes.
    pub unknown: u64,
    pub refused: u64,
    /// Deliveries of a message that another client still held.
    pub overlaps: u64,
}

impl PrunedEvents {
    pub fn has_number(&self, group: GroupId, number: u64) -> bool {
        self.numbers.get(&group).is_some_and(|numbers| numbers.contains(&number))
    }

    pub fn has_message(&self, id: MessageId) -> bool {
        self.sequences.get(&(id.publisher, id.attempt)).is_some_and(|sequences| sequences.contains(&id.sequence))
    }

    /// Returns the first pruned attempt to publish the same sequence number, from attempt `id.attempt` on. A pruned
    /// attempt is known to have been delivered.
    pub fn retry_of(&self, id: MessageId) -> Option<u32> {
        let mut later = self.sequences.range((id.publisher, id.attempt)..=(id.publisher, u32::MAX));
        later.find(|(_, sequences)| sequences.contains(&id.sequence)).map(|((_, attempt), _)| *attempt)
    }

    /// Returns the queue's message numbers in `(after, last]` that have not been pruned.
    pub fn retained_numbers(&self, group: GroupId, after: u64, last: u64) -> impl Iterator<Item = u64> + use<> {
        self.retained_ranges(group, after, last).flatten()
    }

    /// Counts the queue's message numbers in `(after, last]` that have not been pruned.
    pub fn count_retained(&self, group: GroupId, after: u64, last: u64) -> u64 {
        self.retained_ranges(group, after, last).map(|span| span.end - span.start).sum()
    }

    fn retained_ranges(&self, group: GroupId, after: u64, last: u64) -> impl Iterator<Item = Range<u64>> + use<> {
        let all = after.saturating_add(1)..last.max(after).saturating_add(1);
        let gaps: Option<Vec<Range<u64>>> = self.numbers.get(&group).map(|numbers| numbers.gaps(&all).collect());
        gaps.is_none().then_some(all).into_iter().chain(gaps.into_iter().flatten())
    }
}
