//! Follows one publish through its queues and their dead-letter exchanges, and matches its deliveries to that path.

use std::collections::{BTreeMap, VecDeque};

use ferret_events::QueueId;

use super::{
    Account, Discard, Entry, Evidence, Loss, Outcome, Routed,
    excuses::{Excuses, Missing},
};
use crate::{
    message::Death,
    recording::{Answer, Delivery, Drained, NEVER, Settlement},
    topology::{Certainty, QueueRules, Residence, Subscribers, Window},
};

const POLICY_CHANGED: &str = "changed during the run. Set policies before the run";
const DEFINITIONS_HINT: &str = "Pass the broker's HTTP API with --api, or its export as `[cluster] definitions`";

/// The deliveries of one copy from one queue.
struct Stay<'a> {
    deliveries: Vec<&'a Delivery>,
    /// The entries of `x-death` that the publisher did not send itself.
    deaths: Vec<&'a Death>,
    /// The publish was routed to this queue directly, not through dead-lettering.
    is_direct: bool,
    /// The queue had delivered the message before, and no consumer had rejected it.
    repeats: bool,
}

/// A copy that enters a queue.
#[derive(Clone)]
struct Arrival<'r> {
    queue: QueueId,
    certainty: Certainty,
    /// The copy may not exist, because the message can have left an earlier queue in another way.
    has_alternative: bool,
    window: Window,
    keys: Vec<&'r str>,
    /// The queue that dead-lettered the message.
    from: Option<QueueId>,
    /// The queues that the message has passed through since its last rejection. The broker drops a message that
    /// re-enters one of them.
    passed: Vec<QueueId>,
}

pub(super) struct MessageTracer<'a, 'e, 'r> {
    evidence: &'a Evidence<'a>,
    excuses: &'r mut Excuses<'e>,
    routed: &'r Routed<'a>,
    /// The stays that no arrival has matched yet, oldest first.
    stays: VecDeque<Stay<'a>>,
    /// Matched stays whose outcome is still open. A list keeps long retry loops off the stack.
    matched: VecDeque<(Arrival<'r>, Stay<'a>)>,
    entries: Vec<Entry>,
}

impl<'a, 'e, 'r> MessageTracer<'a, 'e, 'r> {
    pub(super) fn account(
        evidence: &'a Evidence<'a>,
        excuses: &'r mut Excuses<'e>,
        routed: &'r Routed<'a>,
        deliveries: &[&'a Delivery],
    ) -> Account<'a> {
        let Routed { index, publish, ref properties, ref route, window } = *routed;
        assert!(deliveries.iter().all(|it| it.publish == Some(index)), "a delivery belongs to another publish");
        let stays = stays(evidence, routed, deliveries);
        let was_delivered = !deliveries.is_empty();
        let mut tracer = Self { evidence, excuses, routed, stays, matched: VecDeque::new(), entries: Vec::new() };
        let keys: Vec<&str> = properties.keys("CC").chain([publish.address.key.as_str()]).collect();
        let arrival = |queue, certainty| Arrival {
            queue,
            certainty,
            has_alternative: false,
            window,
            keys: keys.clone(),
            from: None,
            passed: Vec::new(),
        };
        // The plugin for delayed exchanges returns messages that it routes later.
        let may_be_routed = !publish.was_returned_to_publisher() || route.delays || was_delivered;
        if may_be_routed {
            route.queues.iter().for_each(|(queue, certainty)| tracer.enter(arrival(*queue, *certainty)));
        }
        let mut duplicate = None;
        loop {
            while let Some((arrival, stay)) = tracer.matched.pop_front() {
                tracer.settle(&arrival, &stay.deliveries);
            }
            // An unmatched stay means that the message arrived through a binding or dead-letter exchange that Ferret
            // does not know.
            let Some(stay) = tracer.stays.pop_front() else { break };
            let first = stay.deliveries[0];
            if stay.repeats && stay.deaths.is_empty() {
                duplicate.get_or_insert(first);
                continue;
            }
            let from = (!stay.deaths.is_empty()).then_some(first.queue);
            tracer.matched.push_back((Arrival { from, ..arrival(first.queue, Certainty::Certain) }, stay));
        }
        if tracer.entries.is_empty() {
            let outcome = tracer.without_queue();
            assert!(!outcome.needs_queue(), "a publish without a queue cannot be {outcome:?}");
            tracer.entries.push(Entry {
                queue: None,
                is_dead_letter: false,
                entered: window,
                deliveries: 0,
                settled: NEVER,
                outcome,
            });
        }
        Account {
            index,
            publish,
            persistent: properties.persistent,
            message_id: properties.message_id.clone(),
            expiration: properties.expiration,
            deliveries: deliveries.to_vec(),
            entries: tracer.entries,
            duplicate,
        }
    }

    fn enter(&mut self, mut arrival: Arrival<'r>) {
        let fits = |stay: &Stay<'_>| {
            let has_same_origin = match arrival.from {
                None => stay.is_direct,
                Some(_) if stay.is_direct => false,
                Some(from) => stay.deaths.is_empty() || self.death_in(stay, from).is_some(),
            };
            stay.deliveries[0].queue == arrival.queue && has_same_origin
        };
        // In a retry loop, the `x-death` header of a delivery from another queue can show that the message passed
        // through this queue undelivered.
        let passed = |stay: &Stay<'_>| arrival.from.is_some() && self.death_in(stay, arrival.queue).is_some();
        let next = self.stays.iter().position(|stay| fits(stay) || passed(stay)).filter(|at| fits(&self.stays[*at]));
        match next.and_then(|at| self.stays.remove(at)) {
            Some(stay) => {
                arrival.certainty = Certainty::Certain;
                arrival.has_alternative = false;
                arrival.window.latest = arrival.window.latest.min(stay.deliveries[0].at);
                self.matched.push_back((arrival, stay));
            }
            None => self.explain(&arrival, &[]),
        }
    }

    /// Decides the outcome of a copy that was delivered.
    fn settle(&mut self, arrival: &Arrival<'r>, deliveries: &[&Delivery]) {
        assert!(!deliveries.is_empty(), "a stay begins with a delivery");
        let is_drained = |delivery: &&Delivery| self.evidence.recording.connection(delivery.channel).is_drain;
        let was_acked = deliveries.iter().any(|delivery| !is_drained(delivery) && delivery.acked().is_some());
        let was_found = deliveries.iter().any(is_drained);
        let outcome = match deliveries.last().and_then(|last| last.settled) {
            Some((at, Settlement::Rejected)) => {
                return self.discard(
                    arrival,
                    deliveries,
                    Discard::Rejected,
                    Window::new(at, self.evidence.disturbances.latest(at)),
                );
            }
            // The drain found the message, or a consumer still holds it. So no earlier ack has taken effect.
            None => Outcome::Queued,
            Some(_) if was_found => Outcome::Queued,
            Some(_) if was_acked => Outcome::Acked,
            Some(_) => return self.explain(arrival, deliveries),
        };
        self.push(arrival, deliveries, outcome);
    }

    /// Decides the outcome of a copy that was not settled and was not found.
    fn explain(&mut self, arrival: &Arrival<'r>, deliveries: &[&Delivery]) {
        if let Some((why, by)) =
            self.stays.iter().find_map(|stay| Some((self.death_in(stay, arrival.queue)?, stay.deliveries[0].at)))
        {
            let certain = Arrival { certainty: Certainty::Certain, has_alternative: false, ..arrival.clone() };
            return self.discard(&certain, deliveries, why, Window::new(arrival.window.earliest.min(by), by));
        }
        if let Some(outcome) = self.unaccepted().filter(|_| deliveries.is_empty() && arrival.from.is_none()) {
            return self.push(arrival, deliveries, outcome);
        }
        let missing = self.missing(arrival, deliveries);
        let rules = self.rules(arrival);
        if arrival.certainty == Certainty::Racing {
            if let Some(cause) = self.excuses.removal(&missing).filter(|_| !self.routed.publish.returned) {
                self.push(arrival, deliveries, Outcome::Removed(cause));
            }
            return;
        }
        let entries_before = self.entries.len();
        let stays_before = self.stays.len();
        let mut lost_later = None;
        let discards = self.excuses.discards(&missing, rules);
        let has_alternative = arrival.has_alternative
            || discards.len() > 1
            || self.excuses.overlapping_removals(&missing).next().is_some()
            || !self.unexcused(arrival, &missing).is_loss_in_broker();
        let discarded = Arrival { has_alternative, ..arrival.clone() };
        for (at, why) in discards {
            self.discard(&discarded, deliveries, why, Window::new(at, missing.gone));
            let is_lost = self.entries[entries_before..].iter().any(|entry| matches!(entry.outcome, Outcome::Lost(_)));
            if !is_lost || self.stays.len() < stays_before {
                return;
            }
            // The dead letter did not arrive, so another explanation is better.
            lost_later.get_or_insert(self.entries.split_off(entries_before));
        }
        let outcome =
            self.excuses.removal(&missing).map_or_else(|| self.unexcused(arrival, &missing), Outcome::Removed);
        match lost_later {
            Some(entries) if outcome.is_loss_in_broker() => self.entries.extend(entries),
            _ => self.push(arrival, deliveries, outcome),
        }
    }

    fn missing(&self, arrival: &Arrival<'r>, deliveries: &[&Delivery]) -> Missing {
        let Evidence { recording, disturbances, .. } = self.evidence;
        let ready = match deliveries.last().and_then(|last| last.settled) {
            Some((requeued, _)) => disturbances.latest(requeued),
            None if arrival.from.is_some() => disturbances.latest(arrival.window.latest),
            None => arrival.window.latest,
        };
        let drained = recording.drained.get(&arrival.queue).map(|drained| drained.at);
        let last_event = recording.seen.last().map_or(0, |(at, _)| at.0);
        let end = drained.unwrap_or(last_event.max(recording.observed_until));
        Missing {
            publish: self.routed.index,
            queue: arrival.queue,
            entered: arrival.window,
            is_dead_letter: arrival.from.is_some(),
            is_certain: arrival.certainty == Certainty::Certain && !arrival.has_alternative,
            priority: self.routed.properties.priority,
            // Dead-lettering removes the `expiration` property.
            expiration: self.routed.properties.expiration.filter(|_| arrival.from.is_none()),
            deliveries: deliveries
                .last()
                .map_or(0, |last| last.returns.saturating_add(1).clamp(deliveries.len() as u64, NEVER)),
            last_delivery: deliveries.last().map(|last| last.at),
            gone: self.excuses.absence.proven(arrival.queue, self.routed.properties.priority, ready).min(end),
        }
    }

    /// Returns the outcome of a missing message that no queue rule explains: lost, or unchecked if Ferret cannot prove
    /// the loss.
    fn unexcused(&self, arrival: &Arrival<'r>, missing: &Missing) -> Outcome {
        let recording = self.evidence.recording;
        assert_eq!(missing.queue, arrival.queue, "the message is missing from another queue");
        let rules = self.rules(arrival);
        let name = recording.queue(arrival.queue);
        let residence = Residence {
            queue: arrival.queue,
            source: arrival.from,
            entered: arrival.window,
            gone: missing.gone,
            deliveries: missing.deliveries,
            is_confirmed: self.routed.publish.confirmed().is_some(),
        };
        if let Some(why) = self.evidence.topology.interim_policy(&residence) {
            return Outcome::Unchecked(why);
        }
        let drops_oldest = rules.is_limited() && !rules.refuses;
        Outcome::Unchecked(match recording.drained.get(&arrival.queue) {
            _ if rules.is_stream()
                && rules.keeps_everything()
                && missing.is_certain
                && !missing.is_dead_letter
                && self.excuses.readers.have_passed(arrival.queue, self.routed.publish) =>
            {
                return Outcome::Lost(Loss::Confirmed);
            }
            _ if rules.is_stream() => {
                format!("{name} is a stream, which Ferret does not read. Let the application consume it")
            }
            None => format!("{name} was not drained"),
            // No other client can consume from an exclusive queue, so a proof of absence is enough.
            Some(Drained { at, error: Some(why) }) if !rules.exclusive || missing.gone >= *at => {
                format!("{name} could not be drained: {why}")
            }
            Some(Drained { at, .. }) if self.routed.route.delays && arrival.window.latest > *at => {
                "a delayed exchange still holds them. Let the application run until they are due".to_owned()
            }
            _ if arrival.certainty != Certainty::Certain => {
                format!(
                    "it is not known whether they were routed to {name}. {DEFINITIONS_HINT}, and create bindings \
                     before the run"
                )
            }
            _ if rules.policy_changed => format!("the policy of {name} {POLICY_CHANGED}"),
            _ if !rules.known => {
                format!("they are not in {name}, whose TTL and limits are not known. {DEFINITIONS_HINT}")
            }
            _ if drops_oldest && self.excuses.shared.contains(&arrival.queue) => {
                format!("{name} has a length limit and other producers. Connect those through AMQP_URL")
            }
            _ if self.excuses.absence.may_have_auto_acked(arrival.queue, arrival.window.earliest, missing.gone) => {
                return Outcome::Lost(Loss::AutoAck);
            }
            _ if self.unaccepted().is_none() && recording.unseen_changes.may_affect(self.routed.publish.at) => {
                format!("a request to the management API may have removed them from {name}. Make that change over AMQP")
            }
            _ if self.routed.publish.confirmed().is_some() => return Outcome::Lost(Loss::Confirmed),
            _ => return self.unaccepted().unwrap_or(Outcome::Lost(Loss::WithoutConfirms)),
        })
    }

    /// Records that the queue discarded the message within `window`, and follows the dead letter.
    fn discard(&mut self, arrival: &Arrival<'r>, deliveries: &[&Delivery], why: Discard, window: Window) {
        let position = self.entries.len();
        let unmatched = self.stays.len();
        let rules = self.rules(arrival);
        let was_seen_later = self.stays.iter().any(|stay| self.death_in(stay, arrival.queue).is_some());
        self.push(arrival, deliveries, Outcome::DeadLettered(why));
        let mut is_route_known = true;
        if let Some(exchange) =
            rules.dead_letter_exchange.as_ref().filter(|_| why != Discard::LengthLimit || !rules.refuses)
        {
            let keys = rules.dead_letter_key.as_deref().map_or_else(|| arrival.keys.clone(), |key| vec![key]);
            // A rejection that was not observed starts no new round, or a loop would never end.
            let is_new_round = why == Discard::Rejected && !deliveries.is_empty();
            let passed = if is_new_round { Vec::new() } else { [&arrival.passed[..], &[arrival.queue]].concat() };
            let route = self.evidence.topology.route(exchange, &keys, &self.routed.properties.headers, window);
            is_route_known = !route.is_incomplete || !route.queues.is_empty();
            for (queue, certainty) in route.queues.into_iter().filter(|(queue, _)| !passed.contains(queue)) {
                let certainty = certainty.min(arrival.certainty);
                let from = Some(arrival.queue);
                let keys = keys.clone();
                self.enter(Arrival { queue, certainty, window, keys, from, passed: passed.clone(), ..*arrival });
            }
        }
        let reached_a_queue = self.entries.len() != position + 1 || self.stays.len() != unmatched;
        if !was_seen_later && !reached_a_queue {
            let name = self.evidence.recording.queue(arrival.queue);
            self.entries[position].outcome = match is_route_known {
                _ if rules.policy_changed => Outcome::Unchecked(format!("the policy of {name} {POLICY_CHANGED}")),
                true => Outcome::Discarded(why),
                false => Outcome::Unchecked(format!(
                    "the route of the dead letters of {name} is not known. {DEFINITIONS_HINT}"
                )),
            };
        }
    }

    /// The outcome of a publish that the broker did not accept, or may not have accepted.
    fn unaccepted(&self) -> Option<Outcome> {
        match self.routed.publish.answer {
            Some((_, Answer::Confirmed)) => None,
            Some((_, Answer::Nacked)) => Some(Outcome::Nacked),
            Some((_, Answer::RolledBack)) => Some(Outcome::RolledBack),
            Some((_, Answer::Interrupted)) | None => self.routed.publish.confirms.then_some(Outcome::Unknown),
        }
    }

    /// The outcome of a publish that reached no known queue.
    fn without_queue(&self) -> Outcome {
        let Routed { publish, route, window, .. } = self.routed;
        let is_racing =
            !route.queues.is_empty() && route.queues.values().all(|certainty| *certainty == Certainty::Racing);
        let subscribers = if is_racing {
            Some(Subscribers::Gone)
        } else {
            self.evidence.topology.subscribers(&publish.address, *window)
        };
        if publish.was_returned_to_publisher() {
            return Outcome::Returned(subscribers.unwrap_or(Subscribers::Permanent));
        }
        let knows_all_bindings = self.evidence.recording.sees_all_clients && !route.is_incomplete;
        let is_unroutable = is_racing || publish.returned || knows_all_bindings;
        self.unaccepted().or(subscribers.filter(|_| is_unroutable).map(Outcome::Unroutable)).unwrap_or_else(|| {
            let remedy = if self.evidence.topology.has_definitions {
                "Connect its consumers through AMQP_URL"
            } else {
                DEFINITIONS_HINT
            };
            Outcome::Unchecked(format!("the queues that get messages for {} are not known. {remedy}", publish.address))
        })
    }

    fn push(&mut self, arrival: &Arrival<'r>, deliveries: &[&Delivery], outcome: Outcome) {
        assert!(deliveries.iter().all(|it| it.queue == arrival.queue), "a delivery came from another queue");
        let settled = deliveries.last().and_then(|last| last.settled).filter(|(_, how)| *how != Settlement::Requeued);
        self.entries.push(Entry {
            queue: Some(arrival.queue),
            is_dead_letter: arrival.from.is_some(),
            entered: arrival.window,
            deliveries: deliveries
                .iter()
                .filter(|delivery| !self.evidence.recording.connection(delivery.channel).is_drain)
                .count(),
            settled: settled.map_or(NEVER, |(at, _)| at),
            outcome,
        });
    }

    fn rules(&self, arrival: &Arrival<'r>) -> &'a QueueRules {
        self.evidence.topology.rules(arrival.queue, arrival.window.latest)
    }

    /// Why `queue` dead-lettered the message before this stay, according to the broker.
    fn death_in(&self, stay: &Stay<'_>, queue: QueueId) -> Option<Discard> {
        let death = stay.deaths.iter().find(|death| *death.queue == *self.evidence.recording.queue(queue).name)?;
        Some(match death.reason.as_str() {
            "expired" => Discard::Expired,
            "maxlen" => Discard::LengthLimit,
            "delivery_limit" => Discard::DeliveryLimit,
            _ => Discard::Rejected,
        })
    }
}

/// Groups deliveries into stays. A redelivery with an unchanged `x-death` continues a stay.
fn stays<'a>(evidence: &Evidence<'_>, routed: &Routed<'_>, deliveries: &[&'a Delivery]) -> VecDeque<Stay<'a>> {
    let inherited = routed.properties.deaths();
    let mut stays: VecDeque<Stay<'a>> = VecDeque::new();
    let mut latest: BTreeMap<(QueueId, &[Death]), usize> = BTreeMap::new();
    for delivery in deliveries {
        let earlier = latest.get(&(delivery.queue, &delivery.deaths[..])).copied();
        if let Some(earlier) =
            earlier.filter(|_| delivery.redelivered || evidence.topology.rules(delivery.queue, delivery.at).is_stream())
        {
            stays[earlier].deliveries.push(delivery);
            continue;
        }
        let deaths: Vec<_> = delivery.deaths.iter().filter(|death| !inherited.contains(death)).collect();
        let is_direct = earlier.is_none() && deaths.is_empty() && routed.route.queues.contains_key(&delivery.queue);
        let was_rejected = |delivery: &&Delivery| matches!(delivery.settled, Some((_, Settlement::Rejected)));
        let repeats = earlier.is_some_and(|earlier| !stays[earlier].deliveries.iter().any(was_rejected));
        latest.insert((delivery.queue, &delivery.deaths), stays.len());
        stays.push_back(Stay { deliveries: vec![delivery], deaths, is_direct, repeats });
    }
    stays
}
