//! Follows one publish through its queues and their dead-letter exchanges, and matches its deliveries to that path.

mod copies;
mod header;
mod letters;
mod missing;
mod moves;

use std::collections::VecDeque;

use ferret_events::{Nanos, QueueId};

use self::{
    copies::{Existence, Letter},
    header::ExpectedHeader,
    moves::Move,
};
use crate::fates::{
    Bookkeeper, Certainty, Entry, LATENCY_MAX, MessageAccount, Outcome, Proof, PublishAnswer, ReleaseKind,
    SeenDelivery, SentMessage, TimeRange, later_by,
    removals::Allowances,
    stays::{Stay, Stays, last_dispatched},
    survivors::RefutedDrops,
    time::earlier,
};

impl Bookkeeper<'_> {
    /// Returns the account of each message, in the order of the traffic.
    pub fn accounts(&self) -> Vec<MessageAccount> {
        let accounts = self.accounts_without(&RefutedDrops::default());
        let refuted = RefutedDrops::of(self, &accounts);
        if refuted.is_empty() {
            return accounts;
        }
        self.accounts_without(&refuted)
    }

    fn accounts_without(&self, refuted: &RefutedDrops) -> Vec<MessageAccount> {
        let mut allowances = Allowances::default();
        let mut accounts = Vec::with_capacity(self.traffic.messages.len());
        for index in 0..self.traffic.messages.len() {
            accounts.push(Tracer::follow(*self, &mut allowances, refuted, index));
        }
        accounts
    }
}

/// A copy that enters a queue.
#[derive(Clone)]
struct Arrival {
    queue: QueueId,
    certainty: Certainty,
    /// The copy may not exist, because the message can have left an earlier queue in another way.
    has_alternative: bool,
    entered: TimeRange,
    /// If the copy exists, it has arrived by this time.
    due: Nanos,
    /// Set for a dead letter.
    origin: Option<Origin>,
    /// Set if a shovel has brought it here.
    moved: Option<Move>,
    header: ExpectedHeader,
}

/// Where a dead letter comes from.
#[derive(Clone)]
struct Origin {
    queue: QueueId,
    /// The index of that queue's entry. `None` if no known route explains the dead letter.
    entry: Option<usize>,
    /// The last queue on its path that has replaced its routing key.
    key_from: Option<QueueId>,
    /// The queues that it has passed since a client last rejected it. The broker drops it if it returns to one.
    passed: Vec<QueueId>,
    /// Whether the source may still keep it, because a full target has refused it.
    may_be_held: bool,
    /// How well it is known that there is such a copy which no client has received.
    undelivered: Existence,
}

impl Origin {
    fn of(queue: QueueId, entry: Option<usize>) -> Self {
        Self { queue, entry, key_from: None, passed: Vec::new(), may_be_held: false, undelivered: Existence::Likely }
    }
}

impl Arrival {
    fn source(&self) -> Option<QueueId> {
        self.origin.as_ref().map(|origin| origin.queue)
    }

    /// Returns the index of the entry in the queue that the copy comes from.
    fn source_entry(&self) -> Option<usize> {
        self.origin.as_ref().and_then(|origin| origin.entry).or(self.moved.as_ref().map(Move::entry))
    }

    /// Returns whether the stay can be that of this copy.
    fn fits(&self, stay: &Stay<'_>) -> bool {
        // A shovel leaves no header.
        if self.moved.is_some() {
            return stay.first().queue == self.queue && !stay.is_direct;
        }

        let is_of_later_round = self.source().is_some_and(|source| self.header.is_before(stay.first(), source));
        stay.fits(self.queue, self.source()) && !is_of_later_round
    }

    /// Returns the arrival of a copy that is known to exist.
    fn proven(&self) -> Self {
        Self { certainty: Certainty::Certain, has_alternative: false, ..self.clone() }
    }
}

struct Tracer<'a> {
    keeper: Bookkeeper<'a>,
    allowances: &'a mut Allowances,
    refuted: &'a RefutedDrops,
    index: usize,
    message: &'a SentMessage,
    /// The stays that no arrival has matched yet, oldest first.
    unmatched: VecDeque<Stay<'a>>,
    /// Matched stays whose outcome is still open. A list keeps long retry loops off the stack.
    matched: VecDeque<(Arrival, Stay<'a>)>,
    /// The deliveries that a client has rejected, as their queues and times, in sorted order.
    rejects: Vec<(QueueId, Nanos)>,
    letters: Vec<Letter>,
    /// The index of the first letter that was followed since the last stay.
    letters_since_stay: usize,
    /// The deliveries that can have ended a further copy of a stay, each with the index of that stay's entry.
    spare: Vec<(usize, &'a SeenDelivery)>,
    /// Whether several copies are known to have entered one queue.
    have_copies_met: bool,
    entries: Vec<Entry>,
}

impl<'a> Tracer<'a> {
    fn follow(
        keeper: Bookkeeper<'a>,
        allowances: &'a mut Allowances,
        refuted: &'a RefutedDrops,
        index: usize,
    ) -> MessageAccount {
        let message = &keeper.traffic.messages[index];
        let Stays { all, duplicate } = Stays::of(message);
        let rejected = message.deliveries.iter().filter(|delivery| delivery.is_rejected());
        let mut rejects: Vec<_> = rejected.map(|delivery| (delivery.queue, delivery.received)).collect();
        rejects.sort_unstable();

        let mut tracer = Self {
            keeper,
            allowances,
            refuted,
            index,
            message,
            unmatched: all,
            matched: VecDeque::new(),
            rejects,
            letters: Vec::new(),
            letters_since_stay: 0,
            spare: Vec::new(),
            have_copies_met: false,
            entries: Vec::with_capacity(message.targets.len()),
        };

        for target in &message.targets {
            tracer.enter(tracer.routed_arrival(target.queue, target.certainty));
        }
        tracer.settle_all();
        tracer.count_copies();

        if tracer.entries.is_empty() {
            tracer.add_entry_without_queue();
        }
        MessageAccount { entries: tracer.entries, duplicate }
    }

    fn routed_arrival(&self, queue: QueueId, certainty: Certainty) -> Arrival {
        let due = match self.message.delay {
            Some(delay) => later_by(self.message.sent, delay.saturating_add(LATENCY_MAX)),
            None => self.message.sent,
        };
        let header = ExpectedHeader::of_publish(self.message.has_own_deaths);
        let entered = self.message.entered;
        Arrival { queue, certainty, has_alternative: false, entered, due, origin: None, moved: None, header }
    }

    fn settle_all(&mut self) {
        loop {
            while let Some((arrival, stay)) = self.matched.pop_front() {
                self.letters_since_stay = self.letters.len();
                let entry = self.entries.len();
                self.settle(&arrival, &stay.deliveries);
                self.keep_spare_deliveries(entry, &stay.deliveries);
            }

            // An unmatched stay is a duplicate, or has come through a route that Ferret does not know.
            let Some(stay) = self.unmatched.pop_front() else { return };
            let first = stay.first();
            let mut arrival = self.routed_arrival(first.queue, Certainty::Certain);
            if let Some(death) = first.deaths.first() {
                let queue = death.queue.unwrap_or(first.queue);
                arrival.entered = TimeRange::between(self.message.sent, first.received);
                arrival.origin = Some(Origin::of(queue, None));
            }
            arrival.header.observe(first);
            self.matched.push_back((arrival, stay));
        }
    }

    /// Matches the copy with its deliveries, or explains why it has none.
    fn enter(&mut self, arrival: Arrival) {
        if !self.match_stay(&arrival) {
            self.explain(&arrival, &[]);
        }
    }

    /// Returns whether the copy has deliveries.
    fn match_stay(&mut self, arrival: &Arrival) -> bool {
        // In a retry loop, a delivery from another queue can show that the message passed this queue undelivered.
        let is_next = |stay: &Stay<'_>| {
            let has_passed = arrival.origin.is_some() && self.witnessed(arrival, &[], stay.first()).is_some();
            has_passed || arrival.fits(stay)
        };
        let next = self.unmatched.iter().position(is_next);
        let own = next.filter(|position| {
            let stay = &self.unmatched[*position];
            arrival.fits(stay) && !self.is_moved_before(arrival, stay)
        });

        let Some(stay) = own.and_then(|position| self.unmatched.remove(position)) else { return false };

        // A count that is too low for this path is that of another copy, such as a duplicate after a fault.
        self.have_copies_met |= stay.first().deaths.iter().any(|death| arrival.header.is_after(death));

        let mut arrival = arrival.proven();
        arrival.entered.to = earlier(arrival.entered.to, Some(stay.first().received));
        arrival.header.observe(stay.first());
        self.matched.push_back((arrival, stay));
        true
    }

    /// Decides the outcome of a copy that was delivered.
    fn settle(&mut self, arrival: &Arrival, deliveries: &[&'a SeenDelivery]) {
        let last = last_dispatched(deliveries).expect("a stay begins with a delivery");
        let drained = deliveries.iter().find(|delivery| delivery.is_drained);
        let acked = deliveries.iter().rfind(|delivery| delivery.release_of_kind(ReleaseKind::Acked).is_some());

        let (outcome, decisive) = match (last.release.map(|release| release.kind), drained, acked) {
            (Some(ReleaseKind::Rejected), None, _) => return self.explain(arrival, deliveries),
            // The drain found the message, or a consumer still holds it. So no earlier ack has taken effect.
            (_, Some(drained), _) => (Outcome::Queued, *drained),
            (None, None, _) => (Outcome::Queued, last),
            (Some(_), None, Some(acked)) => (Outcome::Acked, *acked),
            (Some(_), None, None) => return self.explain(arrival, deliveries),
        };
        self.add_entry(arrival, deliveries, outcome, Proof::Delivery(decisive.id));
    }

    /// Returns the outcome of a publish that the broker did not accept, or may not have accepted.
    fn unaccepted(&self) -> Option<Outcome> {
        match self.message.answer {
            PublishAnswer::Confirmed | PublishAnswer::NotRequested => None,
            PublishAnswer::Nacked => Some(Outcome::Nacked),
            PublishAnswer::RolledBack => Some(Outcome::RolledBack),
            PublishAnswer::Missing => Some(Outcome::Unknown),
        }
    }

    /// Returns the index of the new entry.
    fn add_entry(&mut self, arrival: &Arrival, deliveries: &[&SeenDelivery], outcome: Outcome, proof: Proof) -> usize {
        assert!(deliveries.iter().all(|it| it.queue == arrival.queue), "a delivery came from another queue");
        let last = last_dispatched(deliveries);
        let settle = last.and_then(|last| last.release).filter(|release| release.kind != ReleaseKind::Requeued);

        self.entries.push(Entry {
            queue: Some(arrival.queue),
            is_dead_letter: arrival.origin.is_some(),
            source: arrival.source_entry(),
            entered: arrival.entered,
            deliveries: deliveries.iter().filter(|delivery| !delivery.is_drained).count(),
            last_delivery: last.map(|last| last.id),
            settled: settle.map(|release| release.at),
            outcome,
            proof,
        });
        self.entries.len() - 1
    }

    fn add_entry_without_queue(&mut self) {
        let outcome = self.keeper.broker.outcome_without_queue(self.index, self.unaccepted());
        assert!(!outcome.needs_queue(), "a publish without a queue cannot be {outcome:?}");

        self.entries.push(Entry {
            queue: None,
            is_dead_letter: false,
            source: None,
            entered: self.message.entered,
            deliveries: 0,
            last_delivery: None,
            settled: None,
            outcome,
            proof: Proof::Answer,
        });
    }
}
