//! Chooses the explanation for a copy that no client has acked, and that the drain did not find.
//!
//! The order is: a reject, an `x-death` header, an arrival behind a shovel, a TTL or limit, a purge or delete, and a
//! client without acks. A discard or a shovel after which the message is lost counts only if nothing else explains it.

use ferret_events::Nanos;

use super::{Arrival, Tracer, letters::Departure};
use crate::fates::{
    Certainty, Discard, FaultExposure, Inference, LATENCY_MAX, LoggedEnds, Loss, MissingCopy, Outcome, OverflowMode,
    Proof, PublishAnswer, ReleaseKind, RemovalCause, SeenDelivery, TimeRange, discards::PossibleDiscard, later_by,
    stays::last_dispatched,
};

/// A missing copy, with all that is known about it.
struct Search<'s> {
    arrival: Arrival,
    deliveries: &'s [&'s SeenDelivery],
    copy: MissingCopy,
    log: Option<LoggedEnds>,
    /// The chance for a client without acks to take it, as an index.
    taker: Option<usize>,
}

impl Search<'_> {
    fn inference(&self) -> Inference {
        let ready = match last_dispatched(self.deliveries) {
            Some(last) => last.release.map(|release| release.at),
            None => self.copy.entered.to,
        };
        let MissingCopy { gone, due, may_be_held, .. } = self.copy;
        Inference {
            ready,
            gone,
            due,
            is_logged: false,
            has_alternative: false,
            other_discard: None,
            may_be_held,
            exposure: FaultExposure::None,
        }
    }

    /// Returns false if the queue's log shows that the copy has not left in this way.
    fn log_allows(&self, is_logged: impl FnOnce(&LoggedEnds) -> bool) -> bool {
        self.log.as_ref().is_none_or(is_logged)
    }
}

impl Tracer<'_> {
    pub(super) fn explain(&mut self, arrival: &Arrival, deliveries: &[&SeenDelivery]) {
        if self.follow_certain_reject(arrival, deliveries) || self.follow_death(arrival, deliveries) {
            return;
        }
        if arrival.certainty != Certainty::Racing && self.follow_seen_move(arrival, deliveries) {
            return;
        }
        if let Some(outcome) = self.unaccepted()
            && deliveries.is_empty()
            && arrival.origin.is_none()
        {
            return self.follow_unaccepted(arrival, outcome);
        }

        let search = self.search(arrival, deliveries);
        if search.arrival.certainty == Certainty::Racing {
            // The copy may never have existed, so it gets an entry only if the race itself has removed it. An
            // operator's removal counts as a loss, which needs more than that.
            if let Some(cause) = self.find_removal(&search).filter(|cause| !cause.is_of_operator()) {
                self.add_inferred(&search, Outcome::Removed(cause));
            }
            return;
        }

        let entries_before = self.entries.len();
        let letters_before = self.letters.len();
        let stays_before = self.unmatched.len();
        self.infer(&search, &self.possible_discards(&search));

        // Without a delivery that shows the copy's way, its outcome rests on the rules of its queue and of its source.
        let broker = self.keeper.broker;
        let mut queues = [Some(search.copy.queue), search.copy.source].into_iter().flatten();
        if let Some(why) = queues.find_map(|queue| broker.unknown_rules(queue))
            && self.unmatched.len() == stays_before
            && self.entries[entries_before..].iter().any(|entry| depends_on_rules(&entry.outcome))
        {
            self.entries.truncate(entries_before);
            self.letters.truncate(letters_before);
            self.add_inferred(&search, Outcome::Unchecked(why.to_owned()));
        }
    }

    /// Follows the copy if a later delivery names its queue in `x-death`.
    fn follow_death(&mut self, arrival: &Arrival, deliveries: &[&SeenDelivery]) -> bool {
        let Some((witness, reason)) = self.next_witness(arrival, deliveries) else { return false };

        let earliest = if reason == Discard::Rejected { first_reject(deliveries) } else { None };
        let from = earliest.unwrap_or(arrival.entered.from).min(witness.received);
        let range = TimeRange::between(from, witness.received);
        let departure = Departure { reason, range, due: witness.received, proof: Proof::Death(witness.id) };
        self.discard(&arrival.proven(), deliveries, departure);
        true
    }

    /// Follows the copy if a client has rejected it, and nothing else can have happened to it.
    fn follow_certain_reject(&mut self, arrival: &Arrival, deliveries: &[&SeenDelivery]) -> bool {
        let Some(last) = last_dispatched(deliveries) else { return false };
        let Some(reject) = last.release_of_kind(ReleaseKind::Rejected) else { return false };
        let range = TimeRange { from: first_reject(deliveries).unwrap_or(reject.at), to: reject.applied_by };

        // Without a dead letter to look for, it does not matter whether the queue has applied the reject.
        let broker = self.keeper.broker;
        let has_no_letter =
            broker.letter_route(self.index, arrival.queue, Some(arrival.queue), range).targets.is_empty();
        // A dead letter without the `redelivered` flag is another copy than the one that was acked.
        let is_other_copy = !last.is_redelivered && !last.deaths.is_empty();
        let is_certain = reject.is_certain && (is_other_copy || !has_ack(deliveries));
        if !is_certain && !has_no_letter {
            return false;
        }

        let departure = Departure { reason: Discard::Rejected, range, due: reject.at, proof: Proof::Delivery(last.id) };
        self.discard(arrival, deliveries, departure);
        true
    }

    /// Records a copy that was never seen, of a publish that got no confirm.
    fn follow_unaccepted(&mut self, arrival: &Arrival, outcome: Outcome) {
        let entry = self.add_entry(arrival, &[], outcome, Proof::Answer);
        if self.message.answer != PublishAnswer::Nacked || self.message.targets.len() > 1 {
            return;
        }

        // With `reject-publish-dlx`, a refused message must become a dead letter.
        let broker = self.keeper.broker;
        let rules = broker.rules(arrival.queue, arrival.entered);
        if arrival.certainty != Certainty::Certain
            || rules.iter().any(|it| it.overflow != OverflowMode::RejectPublishDlx)
        {
            return;
        }

        // If the nack had another cause, the queue may have kept the message, or may never have had it.
        let since = TimeRange::since(arrival.entered.from);
        let may_be_lost_in_fault = !rules[0].forwarding.keeps_letters() && broker.node_faults(arrival.entered) > 0;
        let may_be_removed = self.keeper.removals_within(arrival.queue, since).next().is_some();
        let may_be_taken = self.keeper.takers_within(arrival.queue, since).next().is_some();
        if may_be_lost_in_fault || may_be_removed || may_be_taken {
            return;
        }

        let due = arrival.entered.to.unwrap_or(arrival.due);
        let departure = Departure { reason: Discard::LengthLimit, range: since, due, proof: Proof::Answer };
        self.forward(arrival, &[], entry, departure);
    }

    fn search<'s>(&self, arrival: &Arrival, deliveries: &'s [&'s SeenDelivery]) -> Search<'s> {
        let log = self.keeper.broker.logged_ends(self.index, arrival.queue);
        let was_routed = log.as_ref().is_some_and(|log| log.was_routed);
        let arrival = if was_routed { arrival.proven() } else { arrival.clone() };

        let mut copy = self.keeper.locate(self.index, arrival.queue, arrival.entered, deliveries);
        copy.source = arrival.source();
        copy.certainty = arrival.certainty;
        copy.may_be_held = deliveries.is_empty() && arrival.origin.as_ref().is_some_and(|origin| origin.may_be_held);

        copy.due = match last_dispatched(deliveries).and_then(|last| last.release) {
            Some(release) => later_by(release.at, LATENCY_MAX),
            None => arrival.due,
        };
        let may_be_with_client = !deliveries.is_empty() || log.as_ref().is_none_or(|log| log.is_present);
        if may_be_with_client {
            copy.due = self.keeper.ready_by(&copy, copy.due);
        }
        if copy.may_be_delayed {
            copy.due = self.keeper.released_by(&copy, copy.due);
        }

        let mut search = Search { arrival, deliveries, copy, log, taker: None };
        if search.log_allows(|log| log.was_taken) {
            search.taker = self.allowances.find_taker(&self.keeper, &search.copy);
            search.copy.may_be_taken = search.taker.is_some();
        }
        search
    }

    /// Decides the outcome of a copy that must have been in its queue, and that no client saw leave.
    fn infer(&mut self, search: &Search<'_>, discards: &[PossibleDiscard]) {
        let Some(first) = discards.first() else {
            let outcome = self.outcome_without_discard(search);
            if outcome.is_loss_in_broker()
                && (self.follow_unseen_move(&search.arrival, search.deliveries, search.inference())
                    || self.follow_wrong_letter(search))
            {
                return;
            }
            return self.add_inferred(search, outcome);
        };

        let entries_before = self.entries.len();
        let letters_before = self.letters.len();
        let stays_before = self.unmatched.len();
        self.follow_discard(search, discards);
        if self.unmatched.len() < stays_before {
            return;
        }

        // No dead letter has arrived, so nothing shows that the queue has discarded the copy.
        let is_lost = self.entries[entries_before..].iter().any(|entry| matches!(entry.outcome, Outcome::Lost(_)));
        if is_lost && first.reason == Discard::Rejected && discards.len() > 1 {
            // In a loop, the broker drops a message that comes round without a reject.
            self.entries.truncate(entries_before);
            self.letters.truncate(letters_before);
            return self.infer(search, &discards[1..]);
        }

        let outcome = if is_lost {
            // Returns that no client saw are too weak a reason to blame the dead-letter route.
            let is_weak = discards.len() == 1 && first.reason == Discard::DeliveryLimit && search.deliveries.is_empty();
            let own = self.outcome_without_discard(search);
            if own.is_loss_in_broker() && (!is_weak || search.log.is_some()) {
                return;
            }
            own
        } else if self.has_enough_lost_deliveries(search) {
            return;
        } else if let Some(cause) = self.find_removal(search) {
            Outcome::Removed(cause)
        } else {
            Outcome::Unchecked(NEEDS_LOST_DELIVERIES.to_owned())
        };

        self.entries.truncate(entries_before);
        self.letters.truncate(letters_before);
        self.add_inferred(search, outcome);
    }

    /// Follows the only copy of a message that came back as a dead letter, although nothing allowed its discard.
    ///
    /// The built-in clients read only the latest `x-death` entry. In a retry loop, that names the waiting queue.
    fn follow_wrong_letter(&mut self, search: &Search<'_>) -> bool {
        let is_only_copy = self.message.targets.len() == 1 && self.matched.is_empty() && !self.have_copies_met;
        let Some(last) = last_dispatched(search.deliveries).filter(|_| is_only_copy) else { return false };
        let mut later = self.unmatched.iter().map(|stay| stay.first());
        let Some(witness) = later.find(|it| it.received > last.received && !it.deaths.is_empty()) else { return false };

        let entries_before = self.entries.len();
        let letters_before = self.letters.len();
        let stays_before = self.unmatched.len();
        let range = TimeRange::between(last.received, witness.received);
        let proof = Proof::Death(witness.id);
        let departure = Departure { reason: Discard::Rejected, range, due: witness.received, proof };
        self.discard(&search.arrival.proven(), search.deliveries, departure);

        let has_arrived = self.unmatched.len() < stays_before;
        if !has_arrived {
            self.entries.truncate(entries_before);
            self.letters.truncate(letters_before);
        }
        has_arrived
    }

    fn possible_discards(&self, search: &Search<'_>) -> Vec<PossibleDiscard> {
        let mut discards = self.keeper.possible_discards(&search.copy);
        if self.refuted.includes(search.copy.queue, search.copy.entered) {
            discards.retain(|discard| discard.reason != Discard::LengthLimit);
        }
        if let Some(earliest) = first_reject(search.deliveries) {
            discards.insert(0, PossibleDiscard { earliest, reason: Discard::Rejected });
        }
        discards.retain(|discard| search.log_allows(|log| log.discards.contains(&discard.reason)));
        discards
    }

    /// Follows the first of `discards`. All of them have the same dead-letter exchange.
    fn follow_discard(&mut self, search: &Search<'_>, discards: &[PossibleDiscard]) {
        let copy = &search.copy;
        let may_be_removed = search.log_allows(|log| log.was_removed)
            && self.keeper.removals_within(copy.queue, copy.departure()).next().is_some();
        let may_be_queued = search.log.is_none() && self.keeper.broker.doubt(copy).is_some();
        let has_alternative = search.arrival.has_alternative || may_be_removed || may_be_queued || copy.may_be_taken;

        let other_discard = discards.get(1).map(|discard| discard.reason);
        let is_logged = search.log.is_some();
        let exposure = self.keeper.fault_exposure(copy, discards);
        let proof =
            Proof::Inferred(Inference { is_logged, has_alternative, other_discard, exposure, ..search.inference() });

        // A copy that was still there when the drain emptied the queue has been received.
        let emptied = self.keeper.traffic.queue(copy.queue).drain.map_or(copy.gone, |drain| drain.emptied);
        let mut due = copy.gone.min(emptied).max(copy.due);
        let mut latest = copy.gone;

        // A reject takes effect while its channel lasts, or never.
        if discards.iter().all(|discard| discard.reason == Discard::Rejected) {
            let applied = last_dispatched(search.deliveries).and_then(|last| last.release?.applied_by);
            latest = applied.map_or(latest, |applied| applied.min(latest));
            due = copy.due;
        }

        let earliest = discards.iter().map(|discard| discard.earliest).min().expect("a discard is possible");
        let range = TimeRange::between(earliest, latest.max(earliest));
        let arrival = Arrival { has_alternative, ..search.arrival.clone() };
        self.discard(&arrival, search.deliveries, Departure { reason: discards[0].reason, range, due, proof });
    }

    /// Returns false if the copy can have been discarded only after more lost deliveries than its clients can have had.
    fn has_enough_lost_deliveries(&mut self, search: &Search<'_>) -> bool {
        let copy = &search.copy;
        if search.log.is_some() || !search.deliveries.is_empty() {
            return true;
        }

        // Once the queue has served a later message, it has either discarded or sent this one.
        let level = self.keeper.broker.level(self.index, copy.queue);
        let overtaken = copy.entered.to.and_then(|ready| self.keeper.absence(copy.queue).overtaken_by(level, ready));
        let waited_until = overtaken.map_or(copy.gone, |overtaken| overtaken.min(copy.gone));
        if !self.keeper.possible_discards(&MissingCopy { gone: waited_until, returns_max: 0, ..*copy }).is_empty() {
            return true;
        }

        // Several lost deliveries of one message are too unlikely to be assumed.
        let needs_only_one = !self.keeper.possible_discards(&MissingCopy { returns_max: 1, ..*copy }).is_empty();
        needs_only_one && self.allowances.use_lost_delivery(&self.keeper, copy, waited_until)
    }

    /// Finds a purge or a delete of the copy's queue, or of the source that kept it until the target would confirm it.
    fn find_removal(&mut self, search: &Search<'_>) -> Option<RemovalCause> {
        let copy = &search.copy;
        let is_certain = copy.certainty == Certainty::Certain && !search.arrival.has_alternative;
        if search.log_allows(|log| log.was_removed)
            && let Some(cause) = self.allowances.use_removal(&self.keeper, copy, is_certain)
        {
            return Some(cause);
        }

        let source = copy.source.filter(|_| search.deliveries.is_empty())?;
        let broker = self.keeper.broker;
        let is_kept = broker.rules(source, copy.entered).iter().any(|rules| rules.forwarding.keeps_letters());
        if !is_kept || broker.logged_ends(self.index, source).is_some_and(|log| !log.was_removed) {
            return None;
        }

        // A client can also reject a message after its queue was deleted.
        let since = self.entries[search.arrival.origin.as_ref()?.entry?].entered.from;
        let mut removals = self.keeper.removals_within(source, TimeRange { from: since, ..copy.entered });
        let (_, removal) = removals.find(|(_, it)| !it.cause.is_purge() || it.range.overlaps(copy.entered))?;
        Some(removal.cause)
    }

    fn outcome_without_discard(&mut self, search: &Search<'_>) -> Outcome {
        let copy = &search.copy;
        if has_ack(search.deliveries) {
            // The queue has applied that ack, and the later reject came too late.
            return Outcome::Acked;
        }
        if let Some(cause) = self.find_removal(search) {
            return Outcome::Removed(cause);
        }
        if let Some(outcome) = self.keeper.broker.doubt(copy) {
            return outcome;
        }
        if let Some(outcome) = self.unaccepted()
            && self.may_be_only_in_memory(copy)
        {
            return outcome;
        }

        let last_look = self.keeper.traffic.queue(copy.queue).drain.map(|drain| drain.last_look);
        if copy.may_be_held && last_look.is_none_or(|last_look| last_look < copy.due) {
            return Outcome::Queued;
        }
        if let Some(taker) = search.taker {
            self.allowances.use_taker(copy.queue, taker);
            return Outcome::Lost(Loss::AutoAck);
        }
        let has_confirms = self.message.answer != PublishAnswer::NotRequested;
        Outcome::Lost(if has_confirms { Loss::Confirmed } else { Loss::WithoutConfirms })
    }

    /// A classic queue can deliver a message before it has written and confirmed it. A fault can then lose it.
    fn may_be_only_in_memory(&self, copy: &MissingCopy) -> bool {
        let broker = self.keeper.broker;
        let stay = TimeRange::between(self.message.sent, copy.gone);
        let mut rules = broker.rules(copy.source.unwrap_or(copy.queue), stay).into_iter();
        rules.any(|rules| !rules.is_replicated) && broker.node_faults(stay) > 0
    }

    pub(super) fn add_unchecked(&mut self, arrival: &Arrival, why: &str) {
        self.add_inferred(&self.search(arrival, &[]), Outcome::Unchecked(why.to_owned()));
    }

    fn add_inferred(&mut self, search: &Search<'_>, outcome: Outcome) {
        let is_confirmed_by_log =
            matches!(outcome, Outcome::Acked | Outcome::Removed(_) | Outcome::Lost(Loss::AutoAck));
        let inference = Inference { is_logged: is_confirmed_by_log && search.log.is_some(), ..search.inference() };
        self.add_entry(&search.arrival, search.deliveries, outcome, Proof::Inferred(inference));
    }
}

const NEEDS_LOST_DELIVERIES: &str = "a TTL or limit explains that only if the queue sent deliveries that never arrived. \
                                     With a dead-letter queue, every drop is visible";

fn depends_on_rules(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Lost(_) | Outcome::Discarded(_) | Outcome::DeadLettered(_))
}

/// Returns when a client first rejected the message without requeue.
fn first_reject(deliveries: &[&SeenDelivery]) -> Option<Nanos> {
    deliveries.iter().filter_map(|delivery| delivery.release_of_kind(ReleaseKind::Rejected)).map(|it| it.at).min()
}

pub(super) fn has_ack(deliveries: &[&SeenDelivery]) -> bool {
    deliveries.iter().any(|delivery| delivery.release_of_kind(ReleaseKind::Acked).is_some())
}
