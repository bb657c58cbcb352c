//! Decides which TTLs and limits a copy of a message can have reached while it was in its queue.

use std::{cell::OnceCell, time::Duration};

use ferret_events::{Nanos, QueueId};

use crate::fates::{
    BrokerModel, Certainty, Discard, FaultExposure, LATENCY_MAX, MissingCopy, ObservedTraffic, OverflowMode,
    PublishAnswer, ReleaseKind, RemovalRules, SeenDelivery, SizeLimit, TimeRange, absence::AbsenceProofs, later_by,
    occupancy::Occupancy, stays::last_dispatched, time::earlier,
};

/// RabbitMQ's default delivery limit. Few deliveries are lost on their way, so a message reaches a limit as high as
/// this only if clients have received it more than once.
const HIGH_DELIVERY_LIMIT: u64 = 20;

/// Indexes over the traffic of all queues. Each is built on first use, so a run without missing messages needs none.
#[derive(Default)]
pub struct QueueIndexes {
    absence: OnceCell<Vec<AbsenceProofs>>,
    occupancy: OnceCell<Vec<Occupancy>>,
}

/// Answers the questions about the messages of one run. [`Self::accounts`] gives their fates.
#[derive(Clone, Copy)]
pub struct Bookkeeper<'a> {
    pub traffic: &'a ObservedTraffic,
    pub broker: &'a dyn BrokerModel,
    /// They must be used with only one `traffic`.
    pub indexes: &'a QueueIndexes,
}

/// A rule that can have removed a copy.
#[derive(Clone, Copy)]
pub(crate) struct PossibleDiscard {
    pub(crate) earliest: Nanos,
    pub(crate) reason: Discard,
}

impl<'a> Bookkeeper<'a> {
    /// Returns whether the queue can have discarded any copy of the message for `reason`, up to the time `until`.
    pub(crate) fn may_discard(&self, message: usize, queue: QueueId, reason: Discard, until: Nanos) -> bool {
        let sent = &self.traffic.messages[message];
        let deliveries: Vec<&SeenDelivery> = sent.deliveries.iter().filter(|it| it.queue == queue).collect();
        if reason == Discard::Rejected {
            return deliveries.iter().any(|delivery| delivery.release_of_kind(ReleaseKind::Rejected).is_some());
        }

        // Without the message's path, a dead letter can have come from anywhere, at any time after the publish.
        let is_routed = sent.targets.iter().any(|target| target.queue == queue);
        let was_dead_lettered = sent.deliveries.iter().any(|it| it.queue == queue && !it.deaths.is_empty());
        let is_direct = is_routed && !was_dead_lettered && !self.is_in_cycle(message, queue);
        let entered = if is_direct { sent.entered } else { TimeRange::since(sent.sent) };

        let mut copy = self.locate(message, queue, entered, if is_direct { &deliveries } else { &[] });
        copy.source = (!is_direct).then_some(queue);
        copy.gone = copy.gone.min(until);
        copy.last_seen = entered.from;
        copy.deliveries = copy.deliveries.max(deliveries.len() as u64);
        if !is_direct {
            copy.returns_max += deliveries.iter().map(|it| it.returns.unwrap_or(0) + 1).max().unwrap_or(0);
            copy.returns_max += deliveries.len() as u64;
        }

        let rules = self.broker.rules(queue, TimeRange::between(entered.from, copy.gone));
        let own_ttl = if is_routed { sent.ttl } else { None };
        self.earliest_discard(&copy, &rules, own_ttl, reason).is_some()
    }

    /// Returns whether the queue can have been beyond one of its limits at some time.
    pub(crate) fn may_be_full(&self, queue: QueueId) -> bool {
        let rules = self.broker.rules(queue, TimeRange::ALWAYS);
        rules.iter().any(|rules| self.first_overflow(queue, rules.limit, TimeRange::ALWAYS).is_some())
    }

    /// Returns whether all messages that can have been in the queue within `range` exceed `limit` together. The queue
    /// must have a limit of its own.
    pub(crate) fn may_exceed_in_total(&self, queue: QueueId, limit: SizeLimit, range: TimeRange) -> bool {
        self.has_other_messages(queue, range) || self.occupancy(queue).may_exceed_in_total(limit, range)
    }

    pub(crate) fn absence(&self, queue: QueueId) -> &'a AbsenceProofs {
        &self.indexes.absence.get_or_init(|| AbsenceProofs::of_all_queues(self.traffic, self.broker))[queue.0 as usize]
    }

    fn occupancy(&self, queue: QueueId) -> &'a Occupancy {
        &self.indexes.occupancy.get_or_init(|| Occupancy::of_all_queues(self.traffic, self.broker))[queue.0 as usize]
    }

    /// Bounds the stay of a copy that entered `queue` within `entered`, and had these deliveries there.
    pub(crate) fn locate(
        &self,
        message: usize,
        queue: QueueId,
        entered: TimeRange,
        deliveries: &[&SeenDelivery],
    ) -> MissingCopy {
        let absence = self.absence(queue);
        let last = last_dispatched(deliveries);

        let ready = match last {
            Some(last) => last.release.and_then(|release| release.applied_by),
            None => entered.to,
        };
        // A queue that holds back the copy looks empty, and serves later messages.
        let may_be_delayed =
            self.broker.delivery_time(message, queue).is_some() || !self.retry_delay(queue, entered.from).is_zero();
        let proven = match ready {
            Some(ready) if !may_be_delayed => absence.gone_by(self.broker.level(message, queue), ready),
            _ => None,
        };
        let end = self.traffic.queue(queue).drain.map_or(self.traffic.end, |drain| drain.ended);
        let last_seen = last.map_or(entered.from, |last| last.dispatched_after.max(entered.from));
        let gone = proven.map_or(end, |proven| proven.min(end)).max(last_seen);

        // An exact count covers the earlier returns. Otherwise any of them can have been from a lost delivery.
        let received = deliveries.len() as u64;
        let counted = last.and_then(|last| last.returns).map(|returns| returns.saturating_add(1));
        let (known_returns, unknown_since) = match counted {
            Some(counted) if counted >= received => (counted, last_seen),
            _ => (received, entered.from),
        };
        let unseen_returns = absence.unseen_returns(TimeRange::between(unknown_since, gone));

        MissingCopy {
            message,
            queue,
            source: None,
            certainty: Certainty::Certain,
            entered,
            last_seen,
            gone,
            due: last_seen,
            deliveries: known_returns,
            returns_max: known_returns.saturating_add(unseen_returns),
            may_be_taken: false,
            may_be_held: false,
            may_be_delayed,
        }
    }

    fn retry_delay(&self, queue: QueueId, since: Nanos) -> Duration {
        let rules = self.broker.rules(queue, TimeRange::since(since));
        rules.iter().map(|rules| rules.retry_delay).max().unwrap_or_default()
    }

    /// Returns when the queue stops holding back a copy that it would otherwise have ready by `due`.
    ///
    /// For example, a consumer requeues the copy at 10 s, and `delayed-retry-max` is 60 s. A drain that ends before
    /// 70 s then proves nothing.
    pub(crate) fn released_by(&self, copy: &MissingCopy, mut due: Nanos) -> Nanos {
        let retry_delay = self.retry_delay(copy.queue, copy.entered.from);
        if !retry_delay.is_zero() && copy.returns_max > 0 {
            // A delivery that never arrived can have returned at any time up to the end of the faults.
            let has_unseen_return = copy.returns_max > copy.deliveries;
            let returned = if has_unseen_return { due.max(self.traffic.healed) } else { due };
            due = later_by(returned, retry_delay + LATENCY_MAX);
        }

        let Some(wanted) = self.broker.delivery_time(copy.message, copy.queue) else { return due };
        let clock_error = self.broker.clock_error(TimeRange::since(copy.entered.from));
        due.max(later_by(wanted, clock_error + LATENCY_MAX))
    }

    /// Returns the rules that can have removed the copy, the most likely one first.
    pub(crate) fn possible_discards(&self, copy: &MissingCopy) -> Vec<PossibleDiscard> {
        let rules = self.broker.rules(copy.queue, TimeRange::between(copy.entered.from, copy.gone));

        // Dead-lettering removes the `expiration` property.
        let own_ttl = if copy.source.is_none() { self.traffic.messages[copy.message].ttl } else { None };

        let mut discards = Vec::new();
        for reason in [Discard::DeliveryLimit, Discard::Expired, Discard::LengthLimit] {
            if let Some(earliest) = self.earliest_discard(copy, &rules, own_ttl, reason) {
                discards.push(PossibleDiscard { earliest, reason });
            }
        }

        let needs_many_lost_deliveries = copy.deliveries < HIGH_DELIVERY_LIMIT && !rules.iter().any(may_exhaust_unseen);

        // The clocks are usually right, so an expiry is likely only once the whole TTL has passed.
        let clock_error = self.broker.clock_error(TimeRange::between(copy.entered.from, copy.gone));
        discards.sort_by_key(|discard| match discard.reason {
            Discard::Expired => later_by(discard.earliest, clock_error),
            Discard::DeliveryLimit if needs_many_lost_deliveries => Nanos(u64::MAX),
            Discard::Rejected | Discard::LengthLimit | Discard::DeliveryLimit => discard.earliest,
        });
        discards
    }

    /// Returns whether a fault has hit the copy before one of `discards` removed it.
    ///
    /// For example, the TTL is 2 s, and a node loses power at 5 s. A message from 1 s had expired by then. A message
    /// from 4 s was certainly still there, so its absence does not show that it has expired.
    pub(crate) fn fault_exposure(&self, copy: &MissingCopy, discards: &[PossibleDiscard]) -> FaultExposure {
        let stay = TimeRange::between(copy.entered.from, copy.gone);
        let rules = self.broker.rules(copy.queue, stay);
        let is_exhausted = rules.iter().all(|it| it.delivery_limit.is_some_and(|limit| copy.deliveries > limit));
        if is_exhausted {
            return FaultExposure::None;
        }

        // The longest TTL that the queue may have had is the one that has certainly passed.
        let own_ttl = if copy.source.is_none() { self.traffic.messages[copy.message].ttl } else { None };
        let ttls = rules.iter().map(|rules| rules.ttl.into_iter().chain(own_ttl).min());
        let ttl = ttls.collect::<Option<Vec<_>>>().and_then(|ttls| ttls.into_iter().max());
        let expired = copy.entered.to.zip(ttl).map(|(at, ttl)| later_by(at, ttl + self.broker.clock_error(stay)));

        let has_fault_until = |at: Nanos| self.broker.node_faults(TimeRange::between(copy.last_seen, at)) > 0;
        let latest = expired.map_or(copy.gone, |expired| expired.min(copy.gone)).max(copy.last_seen);
        if !has_fault_until(latest) {
            FaultExposure::None
        } else if discards.iter().all(|discard| has_fault_until(discard.earliest)) {
            FaultExposure::Certain
        } else {
            FaultExposure::Possible
        }
    }

    fn earliest_discard(
        &self,
        copy: &MissingCopy,
        rules: &[RemovalRules],
        own_ttl: Option<Duration>,
        reason: Discard,
    ) -> Option<Nanos> {
        let earliest = match reason {
            Discard::Expired => {
                earliest_expiry(self.broker, rules, own_ttl, TimeRange::between(copy.entered.from, copy.gone))
            }
            Discard::LengthLimit => rules.iter().filter_map(|rules| self.earliest_overflow(copy, rules)).min(),
            Discard::DeliveryLimit => rules.iter().any(|rules| may_be_exhausted(copy, rules)).then_some(copy.last_seen),
            Discard::Rejected => None,
        };
        Some(earliest?.max(copy.last_seen)).filter(|earliest| *earliest <= copy.gone)
    }

    fn earliest_overflow(&self, copy: &MissingCopy, rules: &RemovalRules) -> Option<Nanos> {
        if !rules.limit.is_set() {
            return None;
        }
        if rules.overflow != OverflowMode::DropHead {
            return self.earliest_silent_refusal(copy, rules);
        }

        let message = &self.traffic.messages[copy.message];
        let stay = TimeRange::between(copy.entered.from, copy.gone);
        let occupancy = self.occupancy(copy.queue);
        let is_delayed = message.delay.is_some() || copy.may_be_delayed;
        let has_known_place = copy.source.is_none() && !is_delayed && copy.deliveries == 0;
        if !has_known_place || !occupancy.is_in_arrival_order || self.has_other_messages(copy.queue, stay) {
            return self.first_overflow(copy.queue, rules.limit, stay);
        }

        let pushed_out = occupancy.pushed_out(rules.limit, copy.message, message);
        if copy.returns_max == 0 {
            return pushed_out;
        }

        // The copy keeps its place until a delivery of it can have been lost. After that, any overflow can drop it.
        let returned = self.absence(copy.queue).first_lost_delivery(stay).unwrap_or(stay.from);
        earlier(pushed_out, self.first_overflow(copy.queue, rules.limit, TimeRange::between(returned, copy.gone)))
    }

    /// Returns when a full queue can have refused the copy, if its sender then neither notices nor tries again.
    fn earliest_silent_refusal(&self, copy: &MissingCopy, rules: &RemovalRules) -> Option<Nanos> {
        let message = &self.traffic.messages[copy.message];
        let is_forwarded = copy.source.is_some() || message.delay.is_some();
        let is_silent = match copy.source {
            // The queue passes the message on, although its sender also tries again.
            _ if is_forwarded && rules.overflow == OverflowMode::RejectPublishDlx => true,
            Some(source) => self.broker.rules(source, copy.entered).iter().any(|it| !it.forwarding.keeps_letters()),
            None if message.answer == PublishAnswer::NotRequested => true,
            None => message.answer != PublishAnswer::Confirmed && rules.overflow == OverflowMode::RejectPublishDlx,
        };

        let arrival = TimeRange { from: copy.entered.from, to: earlier(copy.entered.to, Some(copy.gone)) };
        (is_silent && self.may_refuse_with(copy.queue, rules, arrival)).then_some(copy.entered.from)
    }

    /// Returns whether the queue can have refused a message that arrived within `range`.
    pub(crate) fn may_refuse(&self, queue: QueueId, range: TimeRange) -> bool {
        self.broker.rules(queue, range).iter().any(|rules| self.may_refuse_with(queue, rules, range))
    }

    fn may_refuse_with(&self, queue: QueueId, rules: &RemovalRules, range: TimeRange) -> bool {
        // A sender learns late that a quorum queue has room again, and nothing bounds that delay.
        let range = if rules.refuses_late { TimeRange { from: Nanos(0), ..range } } else { range };
        rules.overflow != OverflowMode::DropHead && self.first_overflow(queue, rules.limit, range).is_some()
    }

    fn first_overflow(&self, queue: QueueId, limit: SizeLimit, range: TimeRange) -> Option<Nanos> {
        if !limit.is_set() {
            return None;
        }
        if self.has_other_messages(queue, range) {
            return Some(range.from);
        }
        self.occupancy(queue).first_overflow(limit, range)
    }

    fn has_other_messages(&self, queue: QueueId, range: TimeRange) -> bool {
        self.traffic.queue(queue).has_other_messages_until.is_some_and(|until| range.from <= until)
    }

    /// Returns whether dead-lettering can bring the message back to `queue`, or there from another of its queues.
    fn is_in_cycle(&self, message: usize, queue: QueueId) -> bool {
        let mut reached: Vec<QueueId> = self.traffic.messages[message].targets.iter().map(|it| it.queue).collect();
        let mut next = 0;
        while let Some(&source) = reached.get(next) {
            next += 1;
            for target in self.broker.letter_route(message, source, Some(source), TimeRange::ALWAYS).targets {
                if target.queue == queue {
                    return true;
                }
                if !reached.contains(&target.queue) {
                    reached.push(target.queue);
                }
            }
        }
        false
    }

    /// Returns the time by which a copy that still exists is ready in its queue, if it was under way until `due`.
    pub(crate) fn ready_by(&self, copy: &MissingCopy, due: Nanos) -> Nanos {
        // A client that is gone can hold the message until the broker notices that.
        let stay = TimeRange::between(copy.entered.from, copy.gone);
        let noticed = self.absence(copy.queue).dead_clients.overlapping(stay).last().and_then(|range| range.to);
        noticed.map_or(due, |noticed| noticed.max(due))
    }

    /// Returns the time by which `source` has sent a refused dead letter again, and `target` had room for it.
    pub(crate) fn retried_by(&self, source: QueueId, target: QueueId, retry_max: Duration) -> Nanos {
        let last_delivery = self.absence(source).last_delivery.max(self.absence(target).last_delivery);
        later_by(last_delivery.max(self.traffic.healed), retry_max + LATENCY_MAX)
    }
}

/// Returns the earliest time at which a message that entered its queue at the start of `stay` can have expired.
pub(crate) fn earliest_expiry(
    broker: &dyn BrokerModel,
    rules: &[RemovalRules],
    own_ttl: Option<Duration>,
    stay: TimeRange,
) -> Option<Nanos> {
    let ttl = rules.iter().filter_map(|rules| rules.ttl).chain(own_ttl).min()?;
    Some(later_by(stay.from, ttl.saturating_sub(broker.clock_error(stay))))
}

/// Returns whether lost deliveries alone can take a message to the queue's delivery limit.
pub(crate) fn may_exhaust_unseen(rules: &RemovalRules) -> bool {
    rules.delivery_limit.is_some_and(|limit| limit < HIGH_DELIVERY_LIMIT)
}

fn may_be_exhausted(copy: &MissingCopy, rules: &RemovalRules) -> bool {
    let is_plausible = may_exhaust_unseen(rules) || copy.deliveries > 1;
    is_plausible && rules.delivery_limit.is_some_and(|limit| copy.returns_max > limit)
}
