//! Upper bounds on the contents of the queues that have a length limit.
//!
//! The bounds cannot depend on the fates, because a fate depends on them. So each copy that can exist counts, and it
//! counts until a client has certainly taken it.

mod census;
mod loops;

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use ferret_events::{ChannelId, Nanos, QueueId};

use self::census::Census;
use crate::fates::{
    BrokerModel, ObservedTraffic, SentMessage, SizeLimit, TimeRange,
    time::{WeightedRanges, add, subtract},
};

/// Stands for an unknown number or size. It exceeds each limit of real use, and sums of it fit into a `u128`.
pub(crate) const UNBOUNDED: u128 = 1 << 48;

#[derive(Default)]
pub(crate) struct Occupancy {
    stays: WeightedRanges<2>,
    arrivals: WeightedRanges<2>,
    arrivals_by_channel: BTreeMap<ChannelId, WeightedRanges<2>>,
    /// For each message that was routed here: the size of those that its channel had sent here before it.
    sent_before: BTreeMap<usize, [u128; 2]>,
    /// The arrivals at which the queue can have exceeded a limit. Computed on first use.
    overflows: RefCell<BTreeMap<SizeLimit, Rc<[Nanos]>>>,
    /// Whether only the messages that arrived later can be behind a message.
    pub(crate) is_in_arrival_order: bool,
}

impl Occupancy {
    /// Returns the bounds of each queue, by [`QueueId`]. Those of a queue without a limit are empty.
    pub(crate) fn of_all_queues(traffic: &ObservedTraffic, broker: &dyn BrokerModel) -> Vec<Self> {
        let mut census = Census::of(traffic, broker);
        let ids = (0..).map(QueueId).take(traffic.queues.len());
        ids.map(|queue| census.occupancy(queue)).collect()
    }

    /// Returns whether the messages that can have been in the queue within `range` exceed the limit together.
    pub(crate) fn may_exceed_in_total(&self, limit: SizeLimit, range: TimeRange) -> bool {
        limit.is_exceeded_by(self.stays.overlapping(range))
    }

    /// Returns the first time within `range` at which an arrival can have taken the queue beyond the limit.
    pub(crate) fn first_overflow(&self, limit: SizeLimit, range: TimeRange) -> Option<Nanos> {
        if self.may_exceed_in_total(limit, TimeRange::between(range.from, range.from)) {
            return Some(range.from);
        }

        let mut overflows = self.overflows.borrow_mut();
        let times = overflows.entry(limit).or_insert_with(|| {
            let arrivals = self.stays.starts().iter().map(|(at, _)| *at);
            arrivals.filter(|at| self.may_exceed_in_total(limit, TimeRange::between(*at, *at))).collect()
        });
        let first = *times.get(times.partition_point(|at| *at < range.from))?;
        (!range.ends_before(first)).then_some(first)
    }

    /// Returns the first time at which a message and those behind it can have exceeded the limit alone. A queue drops
    /// its first message, so the ones before it do not count.
    pub(crate) fn pushed_out(&self, limit: SizeLimit, index: usize, message: &SentMessage) -> Option<Nanos> {
        let entered = message.entered.from;
        let mut ahead = self.arrivals.ended_before(entered);

        // The earlier messages of its own channel are ahead of it, even if they were not confirmed yet.
        if let Some(sent_before) = self.sent_before.get(&index) {
            let counted = self.arrivals_by_channel[&message.channel].ended_before(entered);
            ahead = add(ahead, subtract(*sent_before, counted));
        }

        let starts = self.arrivals.starts();
        let (at, _) =
            starts.get(starts.partition_point(|(_, total)| !limit.is_exceeded_by(subtract(*total, ahead))))?;
        Some(entered.max(*at))
    }
}
