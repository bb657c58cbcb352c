//! Follows a discarded message into the queues that get its dead letters.

use std::{collections::BTreeSet, iter, time::Duration};

use ferret_events::{Nanos, QueueId};

use super::{
    Arrival, Origin, Tracer,
    copies::{Existence, Letter, LetterState},
    header::ExpectedHeader,
    missing::has_ack,
};
use crate::fates::{
    Certainty, Death, Discard, Forwarding, LATENCY_MAX, Outcome, OverflowMode, Proof, RouteTarget, SeenDelivery,
    TimeRange, later_by,
};

/// How a copy has left its queue, other than by an ack.
#[derive(Clone, Copy)]
pub(super) struct Departure {
    pub(super) reason: Discard,
    pub(super) range: TimeRange,
    /// It has left by this time, unless the drain can still find it in the queue.
    pub(super) due: Nanos,
    pub(super) proof: Proof,
}

impl<'a> Tracer<'a> {
    /// Records that the queue has discarded the copy, and follows its dead letters.
    pub(super) fn discard(&mut self, arrival: &Arrival, deliveries: &[&SeenDelivery], departure: Departure) {
        let was_seen_later = self.next_witness(arrival, deliveries).is_some();
        let entry = self.add_entry(arrival, deliveries, Outcome::DeadLettered(departure.reason), departure.proof);
        let dead_end = self.forward(arrival, deliveries, entry, departure);

        if let Some(outcome) = dead_end
            && !was_seen_later
        {
            self.entries[entry].outcome = outcome;
        }
    }

    /// Follows the dead letters of the copy with this `entry`. Returns its outcome if they have reached no queue.
    pub(super) fn forward(
        &mut self,
        arrival: &Arrival,
        deliveries: &[&SeenDelivery],
        entry: usize,
        departure: Departure,
    ) -> Option<Outcome> {
        let source = arrival.queue;
        let broker = self.keeper.broker;
        let rules = broker.rules(source, departure.range);
        let is_only_refused = rules.iter().all(|rules| rules.overflow == OverflowMode::RejectPublish);
        if departure.reason == Discard::LengthLimit && is_only_refused {
            return Some(Outcome::Discarded(departure.reason));
        }

        let mut origin = Origin::of(source, Some(entry));
        if let Some(earlier) = &arrival.origin {
            origin.key_from = earlier.key_from;
            origin.passed.clone_from(&earlier.passed);
        }
        if rules.iter().any(|rules| rules.replaces_key) {
            origin.key_from = Some(source);
        }
        origin.passed.push(source);

        // A reject that no client has sent starts no new round, or a loop would never end.
        if departure.reason == Discard::Rejected && !deliveries.is_empty() {
            origin.passed.clear();
        }

        let mut header = arrival.header.clone();
        let has_other_reason = matches!(departure.proof, Proof::Inferred(it) if it.other_discard.is_some());
        header.add(source, (!has_other_reason).then_some(departure.reason));

        let mut route = broker.letter_route(self.index, source, origin.key_from, departure.range);
        route.targets.retain(|target| !origin.passed.contains(&target.queue));
        let transfer = self.transfer(source, rules[0].forwarding, &route.targets, departure);
        origin.may_be_held = transfer.may_be_held;

        let existence = self.existence(arrival, deliveries, departure);
        let entries_before = self.entries.len();
        let stays_before = self.unmatched.len();
        let mut has_arrived_otherwise = false;
        for RouteTarget { queue, certainty } in route.targets {
            let existence = if certainty == Certainty::Certain { existence } else { Existence::Optional };

            // A copy that seems undelivered can be one whose delivery was matched with another copy.
            let has_deliveries = self.deliveries_by((source, queue)).next().is_some();
            let undelivered = if has_deliveries { existence.min(Existence::Likely) } else { existence };

            let letter = Arrival {
                queue,
                certainty: certainty.min(arrival.certainty),
                has_alternative: arrival.has_alternative,
                entered: transfer.entered,
                due: transfer.due,
                origin: Some(Origin { undelivered, ..origin.clone() }),
                moved: None,
                header: header.clone(),
            };
            let is_seen =
                self.unmatched.iter().any(|stay| letter.fits(stay)) || self.next_witness(&letter, &[]).is_some();
            let state = if !is_seen && self.has_arrived_otherwise(source, entry, &letter) {
                has_arrived_otherwise = true;
                LetterState::Uncounted
            } else if self.match_stay(&letter) {
                LetterState::Arrived
            } else {
                LetterState::Missing
            };

            self.letters.push(Letter { arrival: letter.clone(), existence, state });
            if state == LetterState::Missing {
                self.explain(&letter, &[]);
            }
        }

        let has_arrived = self.entries.len() > entries_before || self.unmatched.len() < stays_before;
        if has_arrived || has_arrived_otherwise {
            return None;
        }
        Some(route.doubt.unwrap_or(Outcome::Discarded(departure.reason)))
    }

    /// Returns how well it is known that the departure has made separate copies.
    fn existence(&self, arrival: &Arrival, deliveries: &[&SeenDelivery], departure: Departure) -> Existence {
        if arrival.certainty != Certainty::Certain || arrival.has_alternative {
            return Existence::Optional;
        }
        if matches!(departure.proof, Proof::Delivery(_)) {
            return Existence::Certain;
        }

        // A discard can have come before the reject. In a loop, the broker then drops the message.
        let is_reject_in_doubt = departure.reason == Discard::Rejected && self.may_discard_in(arrival.queue);

        // Only returns that no client saw can bring an undelivered copy to its delivery limit.
        let needs_unseen_returns = departure.reason == Discard::DeliveryLimit && deliveries.is_empty();
        if has_ack(deliveries) || is_reject_in_doubt || needs_unseen_returns {
            return Existence::Optional;
        }

        let Some(origin) = &arrival.origin else {
            return if arrival.moved.is_some() { Existence::Likely } else { Existence::Certain };
        };
        if deliveries.is_empty() {
            return origin.undelivered;
        }

        // If its route has further deliveries, one of them can show that the copy has stayed.
        let has_further = self.deliveries_by((origin.queue, arrival.queue)).nth(deliveries.len()).is_some();
        if has_further { Existence::Likely } else { Existence::Certain }
    }

    /// Returns the first unmatched delivery whose header shows that the copy's queue has dead-lettered it, and why.
    pub(super) fn next_witness(
        &self,
        arrival: &Arrival,
        deliveries: &[&SeenDelivery],
    ) -> Option<(&'a SeenDelivery, Discard)> {
        let mut later = self.unmatched.iter().map(|stay| stay.first());
        later.find_map(|delivery| Some((delivery, self.witnessed(arrival, deliveries, delivery)?)))
    }

    /// Returns why the queue has dead-lettered the copy with these `deliveries`, if the header of `later` shows that.
    pub(super) fn witnessed(
        &self,
        arrival: &Arrival,
        deliveries: &[&SeenDelivery],
        later: &SeenDelivery,
    ) -> Option<Discard> {
        // If the rejects of other copies explain the count, it does not show a reject of this one.
        let is_of_other_copy = |death: &Death| {
            death.reason == Discard::Rejected
                && !deliveries.iter().any(|delivery| delivery.is_rejected())
                && death.count <= self.rejects_until(arrival.queue, later.received)
        };

        let own = arrival.header.further_deaths(later, arrival.queue).find(|death| !is_of_other_copy(death));
        own.map(|death| death.reason)
    }

    /// Returns how many of the deliveries from `queue` up to this time were rejected.
    fn rejects_until(&self, queue: QueueId, until: Nanos) -> u64 {
        let first = self.rejects.partition_point(|(other, _)| *other < queue);
        self.rejects[first..].partition_point(|reject| *reject <= (queue, until)) as u64
    }

    /// Returns whether another copy of the message has taken the route of `letter`, which leaves `source` at `entry`.
    ///
    /// Copies that take the same route get the same `x-death` header, so [`Self::count_copies`] decides about them.
    fn has_arrived_otherwise(&mut self, source: QueueId, entry: usize, letter: &Arrival) -> bool {
        let mut followed = self.letters[self.letters_since_stay..].iter();
        if followed.any(|other| other.route() == (source, letter.queue)) {
            return true;
        }

        // Where copies meet, a path can consist of the deliveries of several of them. Its counts then prove nothing.
        self.have_copies_met = self.have_copies_met || self.meets_other_copy(entry);
        let header = if self.have_copies_met { &ExpectedHeader::default() } else { &letter.header };
        let since = letter.entered.from;
        let recent = self.message.deliveries.iter().rev().take_while(|delivery| delivery.received >= since);
        let arrivals = recent.filter(|it| it.queue == letter.queue && !header.is_before(it, source));

        // The header also lists the queues of earlier rounds, so only its latest entry names the route.
        let mut latest = arrivals.filter_map(|delivery| delivery.deaths.first());
        latest.any(|death| death.queue == Some(source) && !header.is_after(death))
    }

    /// Returns whether another copy of the message has entered one of the queues on the path to `entry`.
    fn meets_other_copy(&self, entry: usize) -> bool {
        let mut queues = BTreeSet::new();
        let mut own_visits = 0;
        for index in iter::successors(Some(entry), |index| self.entries[*index].source) {
            queues.insert(self.entries[index].queue);
            own_visits += 1;
        }

        // Later entries, and the arrivals that come from them, continue this path.
        let decided = self.entries[..=entry].iter().map(|it| it.queue);
        let open = self.matched.iter().filter(|(arrival, _)| arrival.source_entry().is_none_or(|from| from < entry));
        let visits = decided.chain(open.map(|(arrival, _)| Some(arrival.queue)));
        visits.filter(|queue| queues.contains(queue)).count() > own_visits
    }

    fn transfer(
        &self,
        source: QueueId,
        forwarding: Forwarding,
        targets: &[RouteTarget],
        departure: Departure,
    ) -> Transfer {
        let broker = self.keeper.broker;
        let entered = TimeRange { to: departure.range.to.and_then(|left| broker.applied_by(left)), ..departure.range };
        let mut transfer = Transfer { entered, due: later_by(departure.due, LATENCY_MAX), may_be_held: false };
        let Forwarding::AtLeastOnce { retry_max } = forwarding else { return transfer };

        // A queue forwards only a few dead letters at a time, so one full target delays them for all targets.
        for target in targets {
            if self.keeper.may_refuse(target.queue, TimeRange::since(entered.from)) {
                transfer.may_be_held = true;
                transfer.due = transfer.due.max(self.keeper.retried_by(source, target.queue, retry_max));
            }
        }

        // After a fault, an unconfirmed dead letter can wait for the next retry.
        let is_slow_to_recover = retry_max > PROMPT_RETRY_MAX && broker.node_faults(entered) > 0;
        if transfer.may_be_held || is_slow_to_recover {
            transfer.entered.to = None;
        }
        transfer
    }
}

/// A retry within this time is part of the latency that [`crate::fates::BrokerModel::applied_by`] allows.
const PROMPT_RETRY_MAX: Duration = LATENCY_MAX;

/// When a dead letter reaches its targets.
struct Transfer {
    entered: TimeRange,
    due: Nanos,
    may_be_held: bool,
}
