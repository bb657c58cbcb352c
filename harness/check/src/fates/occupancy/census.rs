//! Finds every copy of a message that can have been in a queue with a limit.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use ferret_events::{ChannelId, Nanos, QueueId};

use super::{Occupancy, UNBOUNDED, loops::LetterRoutes};
use crate::fates::{
    BrokerModel, Forwarding, ObservedTraffic, OverflowMode, PublishAnswer, ReleaseKind, RemovalRules, SeenDelivery,
    SentMessage, TimeRange,
    discards::{earliest_expiry, may_exhaust_unseen},
    time::{WeightedRanges, add},
};

/// The number of paths can grow exponentially with the number of queues. Beyond so many copies of one message on one
/// route, their number counts as unknown.
const COPIES_ON_ROUTE_MAX: usize = 16;

/// One copy of a message that can have been in a queue.
struct Occupant {
    message: usize,
    /// `None` for a dead letter or a delayed message, which does not keep the order of its channel.
    channel: Option<ChannelId>,
    arrival: TimeRange,
    /// It no longer counted towards the limit from this time on.
    left: Option<Nanos>,
    /// Messages and bytes.
    size: [u128; 2],
}

/// A copy whose further path is still to be explored.
struct PossibleCopy {
    queue: QueueId,
    source: Option<QueueId>,
    key_from: Option<QueueId>,
    arrival: TimeRange,
    /// How many copies it stands for.
    count: u128,
    /// The earliest arrivals of those among them that a reject in a loop has sent, in ascending order.
    later_arrivals: Vec<Nanos>,
    /// The dead-letter routes that it has taken, each as its source and its target.
    path: Vec<(QueueId, QueueId)>,
    /// Whether `count` includes the copies from each round of a loop.
    covers_all_rounds: bool,
}

/// The copies of one message that are still to be counted.
#[derive(Default)]
struct OpenCopies {
    /// By their earliest arrivals, and then in the order in which they were added.
    copies: BTreeMap<(Nanos, usize), PossibleCopy>,
    added: usize,
}

impl OpenCopies {
    fn push(&mut self, copy: PossibleCopy) {
        self.copies.insert((copy.arrival.from, self.added), copy);
        self.added += 1;
    }

    fn pop_earliest(&mut self) -> Option<PossibleCopy> {
        self.copies.pop_first().map(|(_, copy)| copy)
    }
}

/// The copies of one message that have been counted on one route.
struct RouteUse {
    copies: usize,
    /// How many of them a client has certainly acked.
    acked: usize,
    first_arrival: Nanos,
    is_unbounded: bool,
}

pub(super) struct Census<'a> {
    traffic: &'a ObservedTraffic,
    broker: &'a dyn BrokerModel,
    /// All rules that each queue has had, by [`QueueId`].
    rules: Vec<Vec<RemovalRules>>,
    occupants: BTreeMap<QueueId, Vec<Occupant>>,
}

impl<'a> Census<'a> {
    pub(super) fn of(traffic: &'a ObservedTraffic, broker: &'a dyn BrokerModel) -> Self {
        let ids = (0..).map(QueueId).take(traffic.queues.len());
        let rules = ids.map(|queue| broker.rules(queue, TimeRange::ALWAYS)).collect();

        let mut census = Self { traffic, broker, rules, occupants: BTreeMap::new() };
        for index in 0..traffic.messages.len() {
            census.add_message(index);
        }
        census
    }

    fn rules(&self, queue: QueueId) -> &[RemovalRules] {
        &self.rules[queue.0 as usize]
    }

    fn add_message(&mut self, index: usize) {
        let message = &self.traffic.messages[index];
        if message.answer == PublishAnswer::RolledBack {
            return;
        }

        let count = if message.delay.is_some() { self.copies_after_resends(message.sent) } else { 1 };
        let mut open = OpenCopies::default();
        for target in &message.targets {
            let arrival = message.entered;
            open.push(PossibleCopy {
                queue: target.queue,
                source: None,
                key_from: None,
                arrival,
                count,
                later_arrivals: Vec::new(),
                path: Vec::new(),
                covers_all_rounds: false,
            });
        }

        let mut routes: BTreeMap<(Option<QueueId>, QueueId), RouteUse> = BTreeMap::new();
        while let Some(mut copy) = open.pop_earliest() {
            let unused = RouteUse { copies: 0, acked: 0, first_arrival: copy.arrival.from, is_unbounded: false };
            let route = routes.entry((copy.source, copy.queue)).or_insert(unused);
            if route.is_unbounded {
                continue;
            }

            // Any copy on the route can be the one that a client has taken, so each can have come first.
            copy.arrival.from = route.first_arrival;
            route.copies += 1;
            if route.copies > COPIES_ON_ROUTE_MAX || copy.count == UNBOUNDED {
                // It stands for all further copies, whatever their paths.
                route.is_unbounded = true;
                copy.count = UNBOUNDED;
                copy.path.clear();
            }

            for letter in self.add_copy(index, &copy, route) {
                open.push(letter);
            }
        }
    }

    /// Adds a copy on `route`. Returns the dead letters that it can become.
    fn add_copy(&mut self, index: usize, copy: &PossibleCopy, route: &mut RouteUse) -> Vec<PossibleCopy> {
        let message = &self.traffic.messages[index];
        let own = |delivery: &&SeenDelivery| match copy.source {
            Some(source) => delivery.queue == copy.queue && delivery.death_in(source).is_some(),
            None => delivery.queue == copy.queue && delivery.deaths.is_empty(),
        };
        let deliveries: Vec<&SeenDelivery> = message.deliveries.iter().filter(own).collect();

        let acks = certain_acks(copy, &deliveries, route.acked);
        route.acked += acks.len();
        if self.rules(copy.queue).iter().any(|rules| rules.limit.is_set()) {
            let rest_left = self.left_without_ack(message, copy, deliveries.last().copied());
            self.add_occupants(index, copy, &acks, rest_left);
        }

        // In a loop, the ack can have come in a later round than a reject.
        let is_rejected_letter = copy.source.is_some() && deliveries.iter().any(|delivery| delivery.is_rejected());
        let discarded =
            if is_rejected_letter || copy.count == UNBOUNDED { copy.count } else { copy.count - acks.len() as u128 };
        if discarded == 0 {
            return Vec::new();
        }
        self.letters_of(index, copy, discarded, &deliveries)
    }

    /// Each of `acks` ends the stay of the earliest copy that is left. The others stay until `rest_left`.
    fn add_occupants(&mut self, index: usize, copy: &PossibleCopy, acks: &[Nanos], rest_left: Option<Nanos>) {
        let message = &self.traffic.messages[index];
        let is_direct = copy.source.is_none() && message.delay.is_none();
        let channel = is_direct.then_some(message.channel);
        let bytes = self.broker.bytes_max(index, copy.queue).map_or(UNBOUNDED, u128::from).min(UNBOUNDED);

        let occupants = self.occupants.entry(copy.queue).or_default();
        let mut add = |from: Nanos, count: u128, left: Option<Nanos>| {
            let from = left.map_or(from, |left| from.min(left));
            let arrival = TimeRange { from, to: copy.arrival.to.or(left) };
            occupants.push(Occupant { message: index, channel, arrival, left, size: [count, count * bytes] });
        };

        let mut acks = acks.iter().copied();
        let mut earliest = copy.count - copy.later_arrivals.len() as u128;
        while earliest > 0 {
            let Some(acked) = acks.next() else { break };
            add(copy.arrival.from, 1, Some(acked));
            earliest -= 1;
        }
        if earliest > 0 {
            add(copy.arrival.from, earliest, rest_left);
        }

        for from in &copy.later_arrivals {
            add(*from, 1, acks.next());
        }
    }

    /// Returns the time by which a copy that no client has certainly acked had left its queue, if that is known.
    fn left_without_ack(
        &self,
        message: &SentMessage,
        copy: &PossibleCopy,
        last: Option<&SeenDelivery>,
    ) -> Option<Nanos> {
        if copy.source.is_some() || copy.count > 1 {
            return None;
        }

        // A dead letter counts towards the limit of its source until the target has confirmed it.
        if let Some(last) = last {
            let keeps_letters = self.rules(copy.queue).iter().any(|rules| rules.forwarding.keeps_letters());
            let is_gone = last.is_certainly(ReleaseKind::Rejected) && !keeps_letters;
            return if is_gone { last.release?.applied_by } else { None };
        }

        // With a fault or a second queue, a nack does not show that this queue has refused the message.
        let was_refused = message.answer == PublishAnswer::Nacked
            && message.targets.len() == 1
            && self.broker.node_faults(message.entered) == 0;
        if was_refused { message.entered.to } else { None }
    }

    /// Returns the dead letters that the copy can become, if its queue discards `discarded` of those it stands for.
    fn letters_of(
        &self,
        index: usize,
        copy: &PossibleCopy,
        discarded: u128,
        deliveries: &[&SeenDelivery],
    ) -> Vec<PossibleCopy> {
        let Some(from) = self.earliest_discard(index, copy, deliveries) else { return Vec::new() };
        let arrival = TimeRange::since(from);
        let routes = LetterRoutes { broker: self.broker, rules: &self.rules, message: index };
        let position = (copy.queue, copy.key_from);
        let key_from = routes.key_after(position);
        let route = self.broker.letter_route(index, copy.queue, key_from, arrival);
        let targets: Vec<QueueId> = route.targets.iter().map(|target| target.queue).collect();

        // If one target refuses a dead letter, each further attempt can give the others another copy.
        let may_refuse = |queue: &QueueId| self.rules(*queue).iter().any(|it| it.overflow != OverflowMode::DropHead);
        let count = if self.rules(copy.queue).iter().all(|rules| rules.forwarding == Forwarding::AtMostOnce) {
            discarded
        } else if targets.len() > 1 && targets.iter().any(may_refuse) {
            UNBOUNDED
        } else {
            (discarded * self.copies_after_resends(from)).min(UNBOUNDED)
        };

        let mut rounds = None;
        if targets.len() > 1 && !copy.covers_all_rounds {
            rounds = routes.rounds(position, &targets, &self.traffic.messages[index].deliveries);
        }

        let mut letters = Vec::new();
        for &queue in &targets {
            // One copy is in a queue only once at a time, so each route of its path counts once.
            if copy.path.contains(&(copy.queue, queue)) {
                continue;
            }

            let mut letter = PossibleCopy {
                queue,
                source: Some(copy.queue),
                key_from,
                arrival,
                count,
                later_arrivals: Vec::new(),
                path: copy.path.clone(),
                covers_all_rounds: copy.covers_all_rounds,
            };
            letter.path.push((copy.queue, queue));

            match &rounds {
                // One copy that goes round stays one. The copies on the side already cover its later rounds.
                Some(rounds) if rounds.returning == [queue] => {
                    letter.path.extend(targets.iter().map(|side| (copy.queue, *side)));
                }
                Some(rounds) => {
                    letter.count = (count * rounds.count).min(UNBOUNDED);
                    letter.later_arrivals.clone_from(&rounds.rejects);
                    letter.covers_all_rounds = true;
                }
                None => {}
            }
            letters.push(letter);
        }
        letters
    }

    /// Returns the earliest time at which the queue can have discarded the copy, without regard to other messages.
    fn earliest_discard(&self, index: usize, copy: &PossibleCopy, deliveries: &[&SeenDelivery]) -> Option<Nanos> {
        let rules = self.rules(copy.queue);
        let entered = copy.arrival.from;
        if rules.iter().any(|rules| rules.limit.is_set() || may_exhaust_unseen(rules)) {
            return Some(entered);
        }

        // A reject and the usual delivery limit both need a delivery.
        let delivered = deliveries.first().map(|first| first.dispatched_after.max(entered));
        let own_ttl = if copy.source.is_none() { self.traffic.messages[index].ttl } else { None };
        let expired = earliest_expiry(self.broker, rules, own_ttl, TimeRange::since(entered));
        delivered.into_iter().chain(expired).min()
    }

    /// Returns how many copies a queue can have of a message that is forwarded at least once.
    fn copies_after_resends(&self, since: Nanos) -> u128 {
        // A fault can move the forwarding queue's leader at its start and at its end. Each new leader sends the
        // unconfirmed messages again.
        const RESENDS_PER_FAULT: u128 = 2;
        1 + RESENDS_PER_FAULT * u128::from(self.broker.node_faults(TimeRange::since(since)))
    }

    pub(super) fn occupancy(&mut self, queue: QueueId) -> Occupancy {
        let occupants = self.occupants.remove(&queue).unwrap_or_default();

        let mut by_channel: BTreeMap<ChannelId, (Vec<&Occupant>, [u128; 2])> = BTreeMap::new();
        let mut sent_before = BTreeMap::new();
        for occupant in &occupants {
            let Some(channel) = occupant.channel else { continue };
            let (earlier, total) = by_channel.entry(channel).or_default();
            sent_before.insert(occupant.message, *total);
            earlier.push(occupant);
            *total = add(*total, occupant.size);
        }

        let stays = occupants.iter().map(|it| (TimeRange { from: it.arrival.from, to: it.left }, it.size));
        Occupancy {
            stays: WeightedRanges::new(stays),
            arrivals: arrivals_of(occupants.iter()),
            arrivals_by_channel: by_channel
                .into_iter()
                .map(|(id, (own, _))| (id, arrivals_of(own)))
                .collect::<BTreeMap<_, _>>(),
            sent_before,
            overflows: RefCell::default(),
            is_in_arrival_order: self.is_in_arrival_order(queue, &occupants),
        }
    }

    fn is_in_arrival_order(&self, queue: QueueId, occupants: &[Occupant]) -> bool {
        let levels =
            occupants.iter().map(|occupant| self.broker.level(occupant.message, queue)).collect::<BTreeSet<_>>();

        let mut deliveries = occupants.iter().flat_map(|it| &self.traffic.messages[it.message].deliveries);
        let has_requeues =
            deliveries.any(|it| it.queue == queue && it.release_of_kind(ReleaseKind::Requeued).is_some());
        let requeues_to_back = self.rules(queue).iter().any(|rules| rules.requeues_to_back);

        self.traffic.queue(queue).keeps_order && levels.len() <= 1 && !(has_requeues && requeues_to_back)
    }
}

fn arrivals_of<'a>(occupants: impl IntoIterator<Item = &'a Occupant>) -> WeightedRanges<2> {
    WeightedRanges::new(occupants.into_iter().map(|occupant| (occupant.arrival, occupant.size)))
}

/// Returns the times at which clients have received and certainly acked the copies that `copy` stands for, in
/// ascending order. The last `taken` acks on the route belong to other copies.
fn certain_acks(copy: &PossibleCopy, deliveries: &[&SeenDelivery], taken: usize) -> Vec<Nanos> {
    let mut acked: Vec<&SeenDelivery> = deliveries.to_vec();
    acked.retain(|delivery| delivery.is_certainly(ReleaseKind::Acked));

    // A single copy stays until its last round. Of several, one that came by another route is counted there.
    if copy.count > 1 {
        acked.retain(|delivery| delivery.latest_source() == copy.source);
    }

    let ends_with_ack = deliveries.last().is_some_and(|last| last.is_certainly(ReleaseKind::Acked));
    let acks_max = if ends_with_ack { copy.count } else { copy.count - 1 };
    let acks_max = usize::try_from(acks_max).unwrap_or(usize::MAX);

    let mut acks: Vec<Nanos> = acked.iter().rev().skip(taken).take(acks_max).map(|it| it.received).collect();
    acks.reverse();
    acks
}
