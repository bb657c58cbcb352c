//! Derives from the clients' events what must have happened in a queue, and what may have.
//!
//! Times are nanoseconds of the run. Two assumptions turn them into bounds: [`LATENCY_MAX_NS`] and [`AFTERMATH_NS`].

mod consumers;
mod credit;
mod disturbances;
mod spans;

use std::{collections::BTreeSet, rc::Rc};

use ferret_events::{ChannelId, QueueId, Settle};

use self::{consumers::Consumption, disturbances::Disturbances};
pub(crate) use self::{
    consumers::{Consumer, Hold},
    credit::Credit,
    spans::Span,
};
use crate::analysis::ledger::{Attempt, Ledger, Position, Receipt};

pub(crate) const LATENCY_MAX_NS: u64 = crate::fates::LATENCY_MAX.as_nanos() as u64;

/// How long after its end a fault can still break a connection, and how long a broker may take to notice that a client
/// is gone. It covers three heartbeat intervals.
pub(crate) const AFTERMATH_NS: u64 = 15_000_000_000;

pub(crate) struct Evidence {
    /// In the order of [`Ledger::receipts`].
    pub(crate) holds: Vec<Hold>,
    pub(crate) consumers: Vec<Consumer>,
    /// In the order of `consumers`.
    pub(crate) credit: Vec<Credit>,
    pub(crate) disturbances: Disturbances,
    /// Queues with a consumer whose channel has a shared prefetch. Such a channel can decline a message unseen.
    pub(crate) declining: BTreeSet<QueueId>,
}

/// A delivery, with what its client did with it.
#[derive(Clone, Copy)]
pub(crate) struct Seen<'a> {
    pub(crate) receipt: &'a Receipt,
    pub(crate) hold: &'a Hold,
    pub(crate) attempt: &'a Attempt,
}

impl Ledger<'_> {
    pub(crate) fn evidence(&self) -> Rc<Evidence> {
        self.memoize(Evidence::new)
    }

    pub(crate) fn clock_errors(&self) -> Rc<ferret_events::clocks::ClockErrors> {
        self.memoize(|ledger| ferret_events::clocks::ClockErrors::of(ledger.history))
    }

    pub(crate) fn clock_error_ns(&self) -> u64 {
        self.clock_errors().between(0, u64::MAX)
    }

    /// Returns whether the history has the broker's internal events.
    pub(crate) fn has_logs(&self) -> bool {
        !self.groups.is_empty()
    }

    pub(crate) fn span(&self, from: Position, to: Position) -> Span {
        Span { from: self.time(from).0, to: self.time(to).0 }
    }
}

impl Evidence {
    fn new(ledger: &Ledger<'_>) -> Self {
        let mut consumption = Consumption::of(ledger);
        let disturbances = Disturbances::new(ledger, &consumption);
        consumption.bound_dispatches(ledger, &disturbances);

        let Consumption { holds, consumers, .. } = consumption;
        let credit = credit::of_consumers(ledger, &consumers, &holds);
        let declining = consumers.iter().filter(|it| it.shares_prefetch).map(|it| it.queue).collect::<BTreeSet<_>>();

        Self { holds, consumers, credit, disturbances, declining }
    }

    /// Returns the time by which the queue has applied the settle of a delivery, or has taken the message back.
    pub(crate) fn released_by(&self, ledger: &Ledger<'_>, seen: Seen<'_>) -> u64 {
        let channel = seen.receipt.channel;
        self.settle_applied_by(ledger, channel, seen.hold).unwrap_or_else(|| self.disturbances.released_by(channel))
    }

    /// Returns the time by which the queue has applied the settle of a delivery, if its channel lasted that long.
    pub(crate) fn settle_applied_by(&self, ledger: &Ledger<'_>, channel: ChannelId, hold: &Hold) -> Option<u64> {
        let applied = self.disturbances.applied_by(ledger.time(hold.settled()?).0);
        let is_applied =
            !self.disturbances.may_hold_settles(channel) && applied <= self.disturbances.open_until(ledger, channel);
        is_applied.then_some(applied)
    }

    /// Returns the receipt with this index, unless its message was never published to that queue.
    pub(crate) fn seen<'a>(&'a self, ledger: &'a Ledger<'_>, index: usize) -> Option<Seen<'a>> {
        let receipt = &ledger.receipts[index];
        let attempt = &ledger.attempts[receipt.attempt? as usize];
        (attempt.queue == receipt.queue).then_some(Seen { receipt, hold: &self.holds[index], attempt })
    }

    /// Returns the deliveries of a message from one queue, in order of receipt.
    pub(crate) fn deliveries_of<'a>(
        &'a self,
        ledger: &'a Ledger<'_>,
        attempt: &'a Attempt,
    ) -> impl DoubleEndedIterator<Item = Seen<'a>> {
        attempt.receipts.iter().filter_map(move |index| self.seen(ledger, *index as usize))
    }

    /// Returns the deliveries in order of receipt, without dead letters and delayed messages, which may be duplicated.
    pub(crate) fn direct<'a>(&'a self, ledger: &'a Ledger<'_>) -> impl DoubleEndedIterator<Item = Seen<'a>> {
        (0..self.holds.len()).filter_map(move |index| self.seen(ledger, index)).filter(|it| it.receipt.is_direct())
    }

    /// Returns the delivery of the same message before `seen`.
    pub(crate) fn previous<'a>(&'a self, ledger: &'a Ledger<'_>, seen: Seen<'_>) -> Option<Seen<'a>> {
        self.seen(ledger, seen.hold.previous?)
    }

    /// Returns whether no other consumer can have held the message between two of its deliveries.
    pub(crate) fn is_next_delivery(&self, ledger: &Ledger<'_>, before: Seen<'_>, after: Seen<'_>) -> bool {
        let queue = after.receipt.queue;
        if self.declining.contains(&queue) || after.receipt.is_fresh() {
            return false;
        }
        if let Some((first, second)) = before.count(ledger).zip(after.count(ledger)) {
            return second == first.saturating_add(1);
        }

        // If the first holder's consumer ended, that end is among the possible causes.
        let own_end = u64::from(before.hold.settle.is_none() && before.hold.consumer.is_some());
        let between = ledger.span(before.receipt.received, after.receipt.received);
        self.disturbances.unseen_returns(queue, between) <= own_end
    }
}

impl Seen<'_> {
    /// Returns how often the message had returned to its queue, if the delivery shows that.
    pub(crate) fn count(&self, ledger: &Ledger<'_>) -> Option<u32> {
        if self.receipt.is_fresh() {
            return Some(0);
        }
        if !ledger.promises(self.receipt.queue).counts_every_return {
            return None;
        }
        self.receipt.delivery.delivery_count
    }

    /// Returns the position at which the client settled the message or lost its channel.
    pub(crate) fn released(&self, ledger: &Ledger<'_>) -> Option<Position> {
        self.hold.settled().or_else(|| ledger.channels.get(&self.receipt.channel)?.lost)
    }

    /// Describes the delivery, such as `con-1 received pub-1/7 from orders at 1.200 s`.
    pub(crate) fn describe(&self, ledger: &Ledger<'_>) -> String {
        format!(
            "{} received {} from {} at {}",
            ledger.client(self.receipt.channel),
            ledger.message(self.attempt.id),
            ledger.queue(self.receipt.queue),
            ledger.clock(self.receipt.received)
        )
    }

    /// Describes how the client released the message, such as `requeued it at 1.300 s`.
    pub(crate) fn describe_release(&self, ledger: &Ledger<'_>) -> String {
        let Some(released) = self.released(ledger) else { return "still held it".to_owned() };
        let action = match self.hold.settle {
            None => "left it unacked when its channel ended",
            Some((_, Settle::Ack { .. })) => "acked it",
            Some(_) if self.hold.is_requeued() => "requeued it",
            Some(_) => "rejected it without requeue",
        };
        format!("{action} at {}", ledger.clock(released))
    }
}
