//! Counts the copies of one message that take the same dead-letter route.
//!
//! Such copies can have the same `x-death` header, so a delivery cannot be matched to one of them. The number of
//! arrivals must still reach the number of departures.

use std::collections::BTreeSet;

use ferret_events::{Nanos, QueueId};

use super::{Arrival, Origin, Tracer};
use crate::fates::{Outcome, Proof, ReleaseKind, SeenDelivery, TimeRange};

/// Routes that fork and meet can multiply the undelivered copies with each queue. This bound keeps the work in
/// proportion to the traffic. A topology of a few queues makes far fewer.
const ABSENT_COPIES_PER_LETTER_MAX: usize = 100;

const COPIES_ARE_ALIKE: &str = "several copies of it took the same dead-letter route, and fewer have arrived. \
                                Their headers do not show whether one was lost";

/// A copy that has left one queue for another.
pub(super) struct Letter {
    pub(super) arrival: Arrival,
    pub(super) existence: Existence,
    pub(super) state: LetterState,
}

/// Whether a letter is a separate copy, distinct from all other letters on its route.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Existence {
    /// Something else explains the departure just as well, such as a purge.
    Optional,
    /// The departure was inferred, and the delivery of another copy can have been mistaken for it.
    Likely,
    Certain,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LetterState {
    /// It was matched with a delivery, or the arrivals on its route are enough to include it.
    Arrived,
    /// It has an entry without a delivery.
    Missing,
    /// Another copy has taken its route. It waits for [`Tracer::count_copies`].
    Uncounted,
}

impl Letter {
    pub(super) fn route(&self) -> (QueueId, QueueId) {
        (self.origin().queue, self.arrival.queue)
    }

    fn origin(&self) -> &Origin {
        self.arrival.origin.as_ref().expect("a dead letter has an origin")
    }
}

/// The bounds that hold for all copies on one route. Any of them can be the absent one.
struct RouteBounds {
    entered: TimeRange,
    due: Nanos,
    may_be_held: bool,
    passed: BTreeSet<QueueId>,
}

impl RouteBounds {
    fn of<'a>(first: &Letter, all: impl Iterator<Item = &'a Letter>) -> Self {
        let Arrival { entered, due, .. } = first.arrival;
        let mut bounds = Self { entered, due, may_be_held: false, passed: BTreeSet::new() };

        for letter in all {
            let entered = letter.arrival.entered;
            bounds.entered.from = bounds.entered.from.min(entered.from);
            bounds.entered.to = bounds.entered.to.zip(entered.to).map(|(one, other)| one.max(other));
            bounds.due = bounds.due.max(letter.arrival.due);
            bounds.may_be_held |= letter.origin().may_be_held;
            bounds.passed.extend(&letter.origin().passed);
        }
        bounds
    }

    fn widen(&self, letter: &Letter, undelivered: Existence) -> Arrival {
        let passed = self.passed.iter().copied().collect();
        let origin = Origin { passed, may_be_held: self.may_be_held, undelivered, ..*letter.origin() };
        Arrival { entered: self.entered, due: self.due, origin: Some(origin), ..letter.arrival.proven() }
    }
}

impl<'a> Tracer<'a> {
    /// Keeps those acked or drained deliveries of a stay that have not decided its `entry`.
    pub(super) fn keep_spare_deliveries(&mut self, entry: usize, deliveries: &[&'a SeenDelivery]) {
        let Some(decided) = self.entries.get(entry) else { return };
        let decisive = if let Proof::Delivery(id) = decided.proof { Some(id) } else { decided.last_delivery };

        for delivery in deliveries.iter().filter(|delivery| Some(delivery.id) != decisive) {
            if delivery.is_drained || delivery.release_of_kind(ReleaseKind::Acked).is_some() {
                self.spare.push((entry, delivery));
            }
        }
    }

    /// Explains each uncounted letter for which its route has too few arrivals.
    pub(super) fn count_copies(&mut self) {
        let mut budget = self.letters.len() * ABSENT_COPIES_PER_LETTER_MAX;
        let mut next = 0;

        // An explanation can add further letters.
        while let Some(letter) = self.letters.get(next) {
            if letter.state == LetterState::Uncounted {
                self.count_route(next, &mut budget);
            }
            next += 1;
        }
    }

    /// Decides all uncounted letters on the route of the one at index `first`.
    fn count_route(&mut self, first: usize, budget: &mut usize) {
        let route = self.letters[first].route();
        let on_route = || self.letters.iter().filter(|letter| letter.route() == route);
        let departures = |least| on_route().filter(|letter| letter.existence >= least).count();
        let missing = on_route().filter(|letter| letter.state == LetterState::Missing).count();

        // Even a redelivery can be the first delivery of its copy that reached a client.
        let arrivals_max = self.deliveries_by(route).count();
        let arrivals = self.copies_delivered_by(route).max(self.logged_arrivals(route, arrivals_max));
        let mut certainly_absent = departures(Existence::Certain).saturating_sub(arrivals_max + missing);
        let mut absent = departures(Existence::Likely).saturating_sub(arrivals + missing);

        let bounds = RouteBounds::of(&self.letters[first], on_route());
        for index in (first..self.letters.len()).rev() {
            let letter = &mut self.letters[index];
            if letter.route() != route || letter.state != LetterState::Uncounted {
                continue;
            }
            if absent == 0 {
                letter.state = LetterState::Arrived;
                if letter.existence >= Existence::Likely {
                    self.add_arrived(index);
                }
                continue;
            }

            letter.state = LetterState::Missing;
            absent -= 1;

            let existence = if certainly_absent > 0 { Existence::Certain } else { Existence::Likely };
            certainly_absent = certainly_absent.saturating_sub(1);

            let arrival = bounds.widen(letter, existence);
            if *budget > 0 {
                *budget -= 1;
                self.explain_absent(&arrival, existence);
            } else {
                self.add_unchecked(&arrival, COPIES_ARE_ALIKE);
            }
        }
    }

    /// Gives the letter at `index` an entry, if its delivery has gone into the entry of another copy.
    fn add_arrived(&mut self, index: usize) {
        let (source, target) = self.letters[index].route();
        let has_route = |delivery: &SeenDelivery| delivery.queue == target && delivery.latest_source() == Some(source);
        let Some(place) = self.spare.iter().rposition(|(_, delivery)| has_route(delivery)) else { return };
        let (shared, delivery) = self.spare.remove(place);
        self.entries[shared].deliveries -= usize::from(!delivery.is_drained);

        let mut arrival = self.letters[index].arrival.proven();
        arrival.entered = TimeRange::between(arrival.entered.from.min(delivery.received), delivery.received);
        self.settle(&arrival, &[delivery]);
    }

    fn explain_absent(&mut self, arrival: &Arrival, existence: Existence) {
        let entries_before = self.entries.len();
        self.letters_since_stay = self.letters.len();
        self.explain(arrival, &[]);

        if existence == Existence::Certain {
            return;
        }
        for entry in &mut self.entries[entries_before..] {
            if matches!(entry.outcome, Outcome::Lost(_)) {
                entry.outcome = Outcome::Unchecked(COPIES_ARE_ALIKE.to_owned());
            }
        }
    }

    /// Returns the deliveries that can be of copies which have come by this route.
    pub(super) fn deliveries_by(&self, (source, target): (QueueId, QueueId)) -> impl Iterator<Item = &SeenDelivery> {
        // Some clients do not read the header.
        let reads_header = self.message.deliveries.iter().any(|delivery| !delivery.deaths.is_empty());
        let is_routed = self.message.targets.iter().any(|routed| routed.queue == target);

        let in_target = self.message.deliveries.iter().filter(move |delivery| delivery.queue == target);
        in_target.filter(move |delivery| match delivery.deaths.first() {
            Some(latest) => latest.queue.is_none_or(|queue| queue == source),
            None => !reads_header || !is_routed,
        })
    }

    /// Returns the number of copies that were delivered, if each redelivery repeats an earlier delivery where it can.
    fn copies_delivered_by(&self, route: (QueueId, QueueId)) -> usize {
        let mut latest_of_each: Vec<&SeenDelivery> = Vec::new();
        for delivery in self.deliveries_by(route) {
            let mut repeated = None;
            if delivery.is_redelivered {
                repeated = latest_of_each.iter().rposition(|earlier| self.may_repeat(delivery, earlier));
            }

            match repeated {
                Some(place) => latest_of_each[place] = delivery,
                None => latest_of_each.push(delivery),
            }
        }
        latest_of_each.len()
    }

    /// Returns how many of the `deliveries` by this route are of different copies, as far as the target's log shows.
    fn logged_arrivals(&self, (_, target): (QueueId, QueueId), deliveries: usize) -> usize {
        let Some(log) = self.keeper.broker.logged_ends(self.index, target) else { return 0 };
        let by_other_routes = self.message.deliveries.iter().filter(|it| it.queue == target).count() - deliveries;
        log.dispatched.saturating_sub(by_other_routes).min(deliveries)
    }

    /// Returns whether the redelivery `later` can be of the same copy as `earlier`.
    ///
    /// The flag alone does not show that. RabbitMQ also sets it on the first delivery of a rejected dead letter.
    fn may_repeat(&self, later: &SeenDelivery, earlier: &SeenDelivery) -> bool {
        let Some(release) = earlier.release else { return false };
        if later.returns.zip(earlier.returns).is_some_and(|(later, earlier)| later <= earlier) {
            return false;
        }
        if release.kind == ReleaseKind::Requeued && release.at <= later.received {
            return true;
        }

        // A fault can undo an ack, or make the queue take a delivery back.
        let between = TimeRange::between(earlier.received, later.received);
        !release.is_certain && self.keeper.broker.node_faults(between) > 0
    }
}
