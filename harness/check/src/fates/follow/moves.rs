//! Follows a message that a shovel has taken from its queue.
//!
//! No client sees a shovel's deliveries. So a shovel explains a missing copy only by passing the question on: the
//! message must then have a fate behind the shovel.

use ferret_events::{Nanos, QueueId};

use super::{Arrival, Tracer};
use crate::fates::{
    Inference, LATENCY_MAX, Outcome, Proof, SeenDelivery, ShovelRoute, TimeRange, later_by, stays::Stay,
};

const LEAVES_RUN: &str = "a shovel may have moved them to a queue that the scenario does not have. Add it to `queues`";

/// How a copy has come to its queue.
#[derive(Clone)]
pub(super) struct Move {
    /// The index of the entry in the shovel's source.
    entry: usize,
    /// The queues that shovels have taken it from. A route back to one of them explains nothing.
    passed: Vec<QueueId>,
}

impl Move {
    pub(super) fn entry(&self) -> usize {
        self.entry
    }
}

impl<'a> Tracer<'a> {
    /// Follows the copy if a client has received the message behind a shovel.
    pub(super) fn follow_seen_move(&mut self, arrival: &Arrival, deliveries: &[&SeenDelivery]) -> bool {
        for shovel in self.shovels_from(arrival.queue, arrival.entered.from) {
            for &destination in &shovel.destinations {
                let mut visited = arrival.passed_queues();
                let Some(witness) = self.delivery_behind(destination, shovel.range.from, &mut visited) else {
                    continue;
                };

                let arrival = arrival.proven();
                let entry = self.add_entry(&arrival, deliveries, Outcome::Moved, Proof::Delivery(witness.id));
                let copy = arrival.moved_to(destination, shovel, entry);

                // If the publish was also routed there, the two copies are indistinguishable.
                let is_counted = witness.queue == destination && !self.unmatched.iter().any(|stay| copy.fits(stay));
                if !is_counted {
                    self.enter(copy);
                }
                return true;
            }
        }
        false
    }

    /// Follows a copy that would be lost, if a shovel can have taken it to a queue that it has not passed yet.
    pub(super) fn follow_unseen_move(
        &mut self,
        arrival: &Arrival,
        deliveries: &[&SeenDelivery],
        inference: Inference,
    ) -> bool {
        let proof = Proof::Inferred(inference);
        let passed = arrival.passed_queues();
        for shovel in self.shovels_from(arrival.queue, arrival.entered.from) {
            // The copy had left before this shovel began.
            if inference.gone < shovel.range.from {
                continue;
            }
            if shovel.leaves_run {
                self.add_entry(arrival, deliveries, Outcome::Unchecked(LEAVES_RUN.to_owned()), proof);
                return true;
            }

            // Of the queues behind an exchange, one that discards messages can explain why none has arrived.
            let new = || shovel.destinations.iter().copied().filter(|queue| !passed.contains(queue));
            if let Some(destination) = new().find(|queue| self.may_discard_in(*queue)).or(new().next()) {
                let entry = self.add_entry(arrival, deliveries, Outcome::Moved, proof);
                self.enter(arrival.moved_to(destination, shovel, entry));
                return true;
            }
        }
        false
    }

    /// Returns whether a shovel had taken the copy away before `stay`, which then belongs to a later round. RabbitMQ 4
    /// restarts the `x-death` count of a shovelled message, so that header does not show the round.
    pub(super) fn is_moved_before(&self, arrival: &Arrival, stay: &Stay<'_>) -> bool {
        if stay.is_direct {
            return false;
        }

        let mut shovels = self.shovels_from(arrival.queue, arrival.entered.from);
        shovels.any(|shovel| {
            let period = shovel.range.from..stay.first().received;
            let mut earlier = self.unmatched.iter().filter(|it| !it.is_direct && period.contains(&it.first().received));
            earlier.any(|other| shovel.destinations.contains(&other.first().queue))
        })
    }

    fn shovels_from(&self, queue: QueueId, since: Nanos) -> impl Iterator<Item = &'a ShovelRoute> + use<'a> {
        let shovels = self.keeper.traffic.queue(queue).shovels.iter();
        shovels.filter(move |shovel| shovel.range.overlaps(TimeRange::since(since)))
    }

    /// Returns a delivery after `since` from `queue`, or from a queue to which its shovels lead.
    fn delivery_behind(&self, queue: QueueId, since: Nanos, visited: &mut Vec<QueueId>) -> Option<&'a SeenDelivery> {
        if visited.contains(&queue) {
            return None;
        }
        visited.push(queue);

        // A delivery that has been matched shows an earlier stay there, such as that before a dead-lettering.
        let is_routed = self.message.targets.iter().any(|target| target.queue == queue);
        let mut unmatched = self.unmatched.iter().map(|stay| stay.first());
        let seen = unmatched.find(|it| it.queue == queue && it.received >= since).or_else(|| {
            let mut all = self.message.deliveries.iter().filter(|it| it.queue == queue && it.received >= since);
            all.rfind(|it| is_routed && it.deaths.is_empty() && !it.is_rejected())
        });

        let mut further = self.shovels_from(queue, since).flat_map(|shovel| &shovel.destinations);
        seen.or_else(|| further.find_map(|next| self.delivery_behind(*next, since, visited)))
    }

    pub(super) fn may_discard_in(&self, queue: QueueId) -> bool {
        let rules = self.keeper.broker.rules(queue, TimeRange::ALWAYS);
        rules.iter().any(|rules| rules.ttl.is_some() || rules.limit.is_set())
    }
}

impl Arrival {
    /// Returns its queue, and those from which shovels have brought it there.
    fn passed_queues(&self) -> Vec<QueueId> {
        let mut passed = self.moved.as_ref().map(|moved| moved.passed.clone()).unwrap_or_default();
        passed.push(self.queue);
        passed
    }

    fn moved_to(&self, queue: QueueId, shovel: &ShovelRoute, entry: usize) -> Self {
        // Nothing bounds the time that a shovel needs for a backlog.
        let entered = TimeRange::since(self.entered.from.max(shovel.range.from));
        let due = later_by(self.due.max(entered.from), LATENCY_MAX);
        let moved = Some(Move { entry, passed: self.passed_queues() });
        Self { queue, entered, due, origin: None, moved, ..self.clone() }
    }
}
