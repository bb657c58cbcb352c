//! Tells the account the rules, routes and timing of the broker that the built-in clients have used.

use std::{rc::Rc, time::Duration};

use ferret_events::{Nanos, PublishOutcome, QueueId, QueueRules, conditions::Broker, releases::DEFAULT_DELIVERY_LIMIT};

use super::{
    logs::QueueLogs,
    traffic::{HistoryTraffic, bound, span_of},
};
use crate::{
    analysis::ledger::{Attempt, Ledger, Position},
    clients::evidence::Evidence,
    fates::{
        BrokerModel, Certainty, Forwarding, LetterRoute, LoggedEnds, Loss, MissingCopy, Outcome, OverflowMode,
        RemovalRules, RouteTarget, SizeLimit, Subscribers, TimeRange,
    },
};

/// The properties of a message of the built-in clients are far below this size.
const PROPERTIES_BYTES_MAX: u64 = 1024;

/// How far the clocks of the nodes may differ without a clock fault.
const CLOCK_OFFSET_MAX: Duration = Duration::from_millis(100);

const DRAIN_TOO_SHORT: &str = "the final drain ended while they could still arrive. Raise `drain` under `[run]`";
const UNKNOWN_LETTER_ROUTE: &str =
    "their dead letters reached no queue of the scenario, and a policy has changed the routes during the run";

pub(super) struct HistoryModel<'a, 'h> {
    ledger: &'a Ledger<'h>,
    traffic: &'a HistoryTraffic,
    evidence: Rc<Evidence>,
}

impl<'a, 'h> HistoryModel<'a, 'h> {
    pub(super) fn new(ledger: &'a Ledger<'h>, traffic: &'a HistoryTraffic) -> Self {
        Self { ledger, traffic, evidence: ledger.evidence() }
    }

    fn publish(&self, message: usize) -> &'a Attempt {
        &self.traffic.attempts(self.ledger, message)[0]
    }

    fn removal_rules(&self, queue: QueueId, rules: &QueueRules) -> RemovalRules {
        let promises = self.ledger.promises(queue);
        let overflow = match (rules.refuses, rules.forwards_refused) {
            (false, _) => OverflowMode::DropHead,
            (true, false) => OverflowMode::RejectPublish,
            (true, true) => OverflowMode::RejectPublishDlx,
        };
        let default_limit = (!promises.has_no_default_limit).then_some(DEFAULT_DELIVERY_LIMIT);
        RemovalRules {
            ttl: rules.ttl_ms.map(Duration::from_millis),
            limit: SizeLimit { messages: rules.length_max, bytes: rules.bytes_max },
            overflow,
            refuses_late: !promises.refuses_at_once,
            delivery_limit: rules.delivery_limit.or(default_limit).map(u64::from),
            requeues_to_back: !promises.requeues_to_front,
            // The routes in the history have already taken the keys into account.
            replaces_key: false,
            forwarding: self.ledger.forwarding(queue),
            is_replicated: promises.is_replicated,
            retry_delay: self.ledger.retry_delay(queue),
        }
    }

    /// Returns whether the route of dead letters from a queue with `rules` to `target` existed throughout `range`.
    fn has_letter_route(&self, rules: &QueueRules, target: QueueId, range: TimeRange) -> bool {
        let events = &self.ledger.history.events;
        let from = events.partition_point(|event| event.at < range.from);
        let to = range.to.map_or(Position::MAX - 1, |to| events.partition_point(|event| event.at <= to));

        // A deleted queue loses its bindings, and the history does not show when those of dead letters are back.
        let topology = &self.ledger.topology;
        let was_deleted = topology.removals(target).iter().any(|removal| removal.is_delete && removal.sent <= to);
        !was_deleted || (rules.letter_exchange.is_none() && topology.has_queue(target, from, to))
    }
}

impl Ledger<'_> {
    /// A stored history may not name its broker. Only Warren reports the logs of its queues.
    pub(super) fn is_on_warren(&self) -> bool {
        match self.history.conditions.broker {
            Broker::Warren => true,
            Broker::Unknown => self.has_logs(),
            Broker::RabbitMq(_) => false,
        }
    }

    /// Returns whether the logs show that no queue had a message left when the drain ended. Then none can arrive later.
    pub(super) fn has_empty_logs(&self) -> bool {
        self.has_logs() && !self.memoize(QueueLogs::of).has_messages_left
    }

    pub(super) fn forwarding(&self, queue: QueueId) -> Forwarding {
        if self.is_on_warren() {
            Forwarding::OF_WARREN
        } else if self.promises(queue).dead_letters_at_least_once {
            Forwarding::OF_QUORUM_QUEUE
        } else {
            Forwarding::AtMostOnce
        }
    }
}

impl BrokerModel for HistoryModel<'_, '_> {
    fn rules(&self, queue: QueueId, range: TimeRange) -> Vec<RemovalRules> {
        let span = span_of(range);
        self.ledger.rules_between(queue, span.from, span.to).map(|rules| self.removal_rules(queue, rules)).collect()
    }

    fn letter_route(&self, message: usize, source: QueueId, _: Option<QueueId>, range: TimeRange) -> LetterRoute {
        let rules = self.ledger.rules(source);
        let certain = self.ledger.certain_letter_targets(self.publish(message).id, source);

        // A full target can keep a dead letter waiting for any time.
        let may_wait = rules.letter_queues().any(|target| self.ledger.rules(target).refuses);
        let arrived = if may_wait { None } else { range.to.and_then(|left| self.applied_by(left)) };
        let transfer = TimeRange { to: arrived, ..range };

        let mut route = LetterRoute::default();
        for queue in rules.letter_queues() {
            let is_certain = certain.contains(&queue) && self.has_letter_route(rules, queue, transfer);
            let certainty = if is_certain { Certainty::Certain } else { Certainty::Racing };
            route.targets.push(RouteTarget { queue, certainty });
        }

        if self.ledger.history.conditions.has_unknown_letter_routes {
            let span = span_of(range);
            if self.ledger.rules_between(source, span.from, span.to).all(|rules| rules.letter_exchange.is_some()) {
                route.doubt = Some(Outcome::Unchecked(UNKNOWN_LETTER_ROUTE.to_owned()));
            }
        }
        route
    }

    fn level(&self, message: usize, queue: QueueId) -> u16 {
        self.ledger.level_in(self.publish(message).id, queue).into()
    }

    fn bytes_max(&self, message: usize, queue: QueueId) -> Option<u64> {
        // A stored history has only the range of the sizes.
        let history = self.ledger.history;
        let [_, largest] = *history.bodies.get(queue.0 as usize)?;
        let body = history.conditions.body_size(self.publish(message).id).unwrap_or(largest);

        let properties = if self.ledger.promises(queue).counts_only_bodies { 0 } else { PROPERTIES_BYTES_MAX };
        body.checked_add(properties)
    }

    fn applied_by(&self, at: Nanos) -> Option<Nanos> {
        bound(self.evidence.disturbances.applied_by(at.0))
    }

    fn node_faults(&self, range: TimeRange) -> u64 {
        self.evidence.disturbances.count_node_faults(span_of(range))
    }

    fn clock_error(&self, range: TimeRange) -> Duration {
        let span = span_of(range);
        CLOCK_OFFSET_MAX + Duration::from_nanos(self.ledger.clock_errors().between(span.from, span.to))
    }

    fn logged_ends(&self, message: usize, queue: QueueId) -> Option<LoggedEnds> {
        if !self.ledger.has_logs() {
            return None;
        }
        self.ledger.memoize(QueueLogs::of).ends_of(self.ledger, self.publish(message), queue)
    }

    fn unknown_rules(&self, queue: QueueId) -> Option<&str> {
        self.ledger.history.conditions.doubted_queues.get(&queue).map(String::as_str)
    }

    fn doubt(&self, copy: &MissingCopy) -> Option<Outcome> {
        let proof = self.ledger.drain_evidence();
        let proof = match &*proof {
            Ok(proof) if proof.is_of_intact_queues && self.ledger.unrecoverable_loss_of(copy.queue).is_some() => {
                return None;
            }
            Ok(proof) => proof,
            // No drain will ever read such a queue.
            Err(_) if self.ledger.unrecoverable_loss_of(copy.queue).is_some() => return None,
            Err(reason) => return Some(Outcome::Unchecked(reason.to_string())),
        };

        match self.ledger.history.conditions.erased_queues.get(&copy.queue) {
            Some(wiped) if copy.entered.to.is_some_and(|entered| entered <= *wiped) => return None,
            Some(_) if proof.is_of_intact_queues => {
                return Some(Outcome::Unchecked("the final drain could not read their wiped queue".to_owned()));
            }
            _ => {}
        }

        // No drain waits for minutes until RabbitMQ sends a refused dead letter again. Its source still has it.
        let is_held_for_long = copy.may_be_held && !self.ledger.is_on_warren();
        let is_too_early = self.ledger.time(proof.began) < copy.due && !is_held_for_long;
        if is_too_early && !self.ledger.has_empty_logs() {
            return Some(Outcome::Unchecked(DRAIN_TOO_SHORT.to_owned()));
        }

        // The logs would show a dead letter that its source still keeps.
        let is_not_held = copy.may_be_held && !copy.may_be_taken && self.ledger.has_empty_logs();
        is_not_held.then_some(Outcome::Lost(Loss::Confirmed))
    }

    fn outcome_without_queue(&self, message: usize, unaccepted: Option<Outcome>) -> Outcome {
        match self.publish(message).outcome {
            Some((PublishOutcome::Returned, _)) => Outcome::Returned(Subscribers::Permanent),
            // The route was being removed, or did not exist.
            _ => unaccepted.unwrap_or(Outcome::Unroutable(Subscribers::Gone)),
        }
    }
}
