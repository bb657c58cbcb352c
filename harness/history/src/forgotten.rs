//! What is left of the events that a long run has judged on its way and let go of.

use std::{collections::BTreeMap, ops::Range};

use ferret_reports::{InvariantResult, Quantiles, Service};
use rangemap::RangeSet;
use warren_platform::GroupId;

use super::{ChannelId, ClientId, MessageId, Nanos};

/// The default is that of a whole history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forgotten {
    /// How many events are missing.
    pub events: u64,
    /// None is missing from this time on.
    pub until: Nanos,
    /// Why nothing was forgotten, the last time that this was so.
    pub objection: Option<String>,
    /// The end of the gaps as a position among the events that are left. All before it have been judged.
    pub gaps_end: usize,
    /// Messages that are missing, by their numbers in their queues and by their publishers' names for them.
    pub numbers: BTreeMap<GroupId, RangeSet<u64>>,
    pub sequences: BTreeMap<(ClientId, u32), RangeSet<u64>>,
    /// The delivery tags that they had on channels which live on.
    pub tags: BTreeMap<ChannelId, RangeSet<u64>>,
    /// When one of them was seen again, if that event is gone too.
    pub came_back: Option<Nanos>,
    /// How many copies of them queues had.
    pub copies: u64,
    /// What each invariant had checked, less what it checks of the events that are left.
    pub checked: BTreeMap<&'static str, i64>,
    pub allowed: Allowed,
    /// Invariants that were found violated.
    pub violated: Vec<InvariantResult>,
    pub overview: Overview,
}

/// What the page shows in place of the events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overview {
    /// What publishers met.
    pub service: Service,
    /// For each bucket of the record: how long deliveries took, and the most messages that each queue had.
    pub deliveries: Vec<Option<Quantiles>>,
    pub depths: BTreeMap<GroupId, Vec<u64>>,
}

/// How often something happened that is worth a remark.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allowed {
    /// Deliveries of publishes whose outcome was unknown, and of refused ones.
    pub unknown: u64,
    pub refused: u64,
    /// Deliveries of a message that another client still held.
    pub overlaps: u64,
}

impl Forgotten {
    pub fn has_number(&self, group: GroupId, number: u64) -> bool {
        self.numbers.get(&group).is_some_and(|numbers| numbers.contains(&number))
    }

    pub fn has_message(&self, id: MessageId) -> bool {
        self.sequences.get(&(id.publisher, id.attempt)).is_some_and(|sequences| sequences.contains(&id.sequence))
    }

    /// The first attempt to publish the same that came later and is forgotten, so that somebody has received it.
    pub fn retry_of(&self, id: MessageId) -> Option<u32> {
        let mut later = self.sequences.range((id.publisher, id.attempt)..=(id.publisher, u32::MAX));
        later.find(|(_, sequences)| sequences.contains(&id.sequence)).map(|((_, attempt), _)| *attempt)
    }

    /// The queue's numbers above `after` and up to `last` that are not forgotten.
    pub fn left(&self, group: GroupId, after: u64, last: u64) -> impl Iterator<Item = u64> + use<> {
        self.spans_left(group, after, last).flatten()
    }

    /// How many those are.
    pub fn count_left(&self, group: GroupId, after: u64, last: u64) -> u64 {
        self.spans_left(group, after, last).map(|span| span.end - span.start).sum()
    }

    fn spans_left(&self, group: GroupId, after: u64, last: u64) -> impl Iterator<Item = Range<u64>> + use<> {
        let all = after.saturating_add(1)..last.max(after).saturating_add(1);
        let gaps: Option<Vec<Range<u64>>> = self.numbers.get(&group).map(|numbers| numbers.gaps(&all).collect());
        gaps.is_none().then_some(all).into_iter().chain(gaps.into_iter().flatten())
    }
}
