//! The checks that use only the clients' events.

use ferret_events::{
    QueueRules,
    conditions::{Broker, BugEffect, ClockFault, Harm, Priorities, QueueTraits, Reach, RuleChange},
};
use warren_platform::Reason;

use super::{Invariant::*, *};

const DRAIN: ChannelId = ChannelId(9);
const AUDIT: QueueId = QueueId(2);

/// Starts a history on RabbitMQ 4.2 with two quorum queues. `orders` has `rules`.
fn rabbitmq_with(rules: QueueRules) -> Story {
    let mut story = story();
    story.history.conditions.broker = Broker::RabbitMq(Some((4, 2)));
    story.history.conditions.queues = vec![QueueTraits { is_quorum: true, dead_letters_at_least_once: false }; 2];
    story.history.rules = vec![rules, QueueRules::default()];
    story.history.body_max = Some(100);
    story
}

fn rabbitmq() -> Story {
    rabbitmq_with(QueueRules::default())
}

fn dead_lettering() -> QueueRules {
    QueueRules { dead_letters: Some(OTHER), ..QueueRules::default() }
}

fn limit(deliveries: u32) -> QueueRules {
    QueueRules { delivery_limit: Some(deliveries), ..QueueRules::default() }
}

impl Story {
    /// Lets con-1, which is on n1, subscribe with a prefetch of 1 and receive message 1.
    fn holding_one(self) -> Self {
        self.subscribe(CON, 1).put(m(1)).deliver(CON, m(1))
    }

    fn fault_of_n2(mut self, reach: Reach) -> Self {
        self.history.conditions.reach.insert(0, reach);
        self.begin_fault(&[Victim::Node(N2)]).wait(1).end_fault()
    }

    fn reject_tag(self, tag: u64, requeue: bool) -> Self {
        self.event(EventKind::Settle { channel: CON, tag, settle: Settle::Reject { requeue } })
    }

    fn parked(self, message: MessageId, reason: Reason) -> Self {
        self.parked_in(OTHER, message, reason)
    }

    fn parked_in(mut self, queue: QueueId, message: MessageId, reason: Reason) -> Self {
        let delivery = self.delivery(CON_2, Some(message), false);
        self.event(EventKind::Deliver { channel: CON_2, queue, delivery })
            .event(EventKind::CameDead { channel: CON_2, from: ORDERS, reason, count: 1 })
            .ack(CON_2, delivery.tag)
    }

    fn until_the_drain(self) -> Self {
        let closed = self.healed().wait(30).lost_with(CON, "done consuming");
        closed.last_round().opened(3, DRAIN, N2)
    }

    fn finished(self) -> Self {
        self.until_the_drain().drained()
    }
}

#[test]
fn an_acked_message_returns_only_if_the_ack_may_have_been_lost() {
    let acked = || {
        rabbitmq().subscribe(CON_2, 1).put(m(9)).deliver(CON_2, m(9)).ack(CON_2, 1).wait(3).holding_one().ack(CON, 1)
    };
    let returns = |story: Story| story.wait(30).redeliver_with_count(CON_2, m(1), 1);

    returns(acked()).rejected(NoAckResurrection, "acked it");
    returns(acked().fault_of_n2(Reach::Targets)).rejected(NoAckResurrection, "acked it");
    returns(acked().fault_of_n2(Reach::Links)).accepted(NoAckResurrection);
    returns(acked().lost(CON)).accepted(NoAckResurrection);
}

#[test]
fn a_held_message_moves_only_if_its_holder_may_be_disconnected() {
    for invariant in [SingleOwner, Lock] {
        let moves = |mut story: Story| {
            story.history.locks = vec![ORDERS];
            story.subscribe(CON_2, 1).redeliver_with_count(CON_2, m(1), 1).finished()
        };
        moves(rabbitmq().holding_one()).rejected(invariant, "had not settled it");
        moves(rabbitmq().holding_one().requeue(CON, 1)).accepted(invariant);
        moves(rabbitmq().holding_one().fault_of_n2(Reach::Links)).accepted(invariant);
    }
}

#[test]
fn a_requeued_message_is_delivered_again_unless_it_reached_the_limit() {
    let requeued = |rules| rabbitmq_with(rules).holding_one().requeue(CON, 1).finished();
    requeued(limit(1)).rejected(SettleApplied, "never delivered again");
    requeued(limit(0)).accepted(SettleApplied);
}

#[test]
fn a_classic_queue_keeps_an_unacked_message_unless_the_scenario_allows_its_loss() {
    let restarted = |how| {
        let mut story = rabbitmq().holding_one();
        story.history.conditions.queues[0].is_quorum = false;
        story.lost(CON).down(N1, how).up(N1).finished()
    };
    restarted(NodeDown::Stopped).rejected(SettleApplied, "never delivered again");
    restarted(NodeDown::Killed).rejected(SettleApplied, "never delivered again");
    restarted(NodeDown::PowerLost).rejected(SettleApplied, "never delivered again");

    let allowed = restarted(NodeDown::PowerLost).allows_loss_at(ORDERS, 1);
    allowed.has_verdict(SettleApplied, ferret_record::InvariantVerdict::Vacuous);
    allowed.has_verdict(NoConfirmedLoss, ferret_record::InvariantVerdict::NotRecoverable);
}

#[test]
fn the_messages_of_a_lost_consumer_keep_their_order_on_the_next_channel() {
    let lost = || {
        rabbitmq()
            .subscribe(CON, 2)
            .put(m(1))
            .put(m(2))
            .deliver(CON, m(1))
            .deliver(CON, m(2))
            .lost(CON)
            .subscribe(CON_2, 2)
    };
    let reversed = |count| lost().redeliver_with_count(CON_2, m(2), 1).redeliver_with_count(CON_2, m(1), count);

    reversed(1).rejected(RequeueOrder, "opposite order");
    // Another consumer has held message 1 in between.
    reversed(2).accepted(RequeueOrder);
    lost().redeliver_with_count(CON_2, m(1), 1).redeliver_with_count(CON_2, m(2), 1).accepted(RequeueOrder);
}

#[test]
fn a_nacked_message_goes_last_only_without_a_delivery_limit() {
    let overtaken = |rules| {
        let requeued = rabbitmq_with(rules).holding_one().requeue(CON, 1).wait(3);
        requeued.put(m(2)).deliver(CON, m(2)).ack(CON, 2).redeliver_with_count(CON, m(1), 1)
    };
    overtaken(limit(5)).rejected(RequeueOrder, "which was ready");
    overtaken(QueueRules::default()).accepted(RequeueOrder);
}

#[test]
fn a_flag_and_a_count_need_a_cause() {
    let first = |story: Story| story.put(m(1)).subscribe(CON, 1).redeliver_with_count(CON, m(1), 1);
    first(rabbitmq()).rejected(DeliveryCount, "cannot have been delivered before");
    first(rabbitmq().subscribe(CON_2, 1).lost(CON_2)).accepted(DeliveryCount);

    let requeued = || rabbitmq().holding_one().requeue(CON, 1);
    requeued().redeliver_with_count(CON, m(1), 2).rejected(DeliveryCount, "can have returned only");
    requeued().redeliver(CON, m(1)).rejected(DeliveryCount, "without a delivery count");
    requeued().redeliver_with_count(CON, m(1), 1).accepted(DeliveryCount);
}

#[test]
fn from_4_3_on_only_a_reject_counts_towards_the_limit() {
    let on = |version| {
        let mut story = rabbitmq_with(limit(1));
        story.history.conditions.broker = Broker::RabbitMq(Some(version));
        story.holding_one().reject_tag(1, true).redeliver_with_count(CON, m(1), 1)
    };
    on((4, 2)).requeue(CON, 2).redeliver_with_count(CON, m(1), 2).rejected(DeliveryCount, "limit is 1");
    on((4, 3)).requeue(CON, 2).redeliver_with_count(CON, m(1), 1).accepted(DeliveryCount);
    on((4, 3)).reject_tag(2, true).redeliver_with_count(CON, m(1), 2).rejected(DeliveryCount, "limit is 1");
}

#[test]
fn a_lost_dead_letter_is_a_warning_only_at_most_once_and_in_a_fault() {
    let rejected = || rabbitmq_with(dead_lettering()).holding_one().reject_tag(1, false);
    rejected().parked(m(1), Reason::Rejected).finished().accepted(DeadLetter);
    rejected().finished().rejected(DeadLetter, "never reached");

    let mut in_fault = rejected().fault_of_n2(Reach::Links).finished();
    assert!(in_fault.result(DeadLetter).is_warning());
    in_fault.history.conditions.queues[0].dead_letters_at_least_once = true;
    in_fault.rejected(DeadLetter, "never reached");
}

#[test]
fn a_dead_letter_needs_the_cause_that_it_states() {
    let rules = || QueueRules { ttl_ms: Some(2_000), delivery_limit: Some(1), ..dead_lettering() };
    let requeued = || rabbitmq_with(rules()).holding_one().requeue(CON, 1);
    requeued().parked(m(1), Reason::Rejected).rejected(DeadLetter, "no client had rejected it");
    requeued().parked(m(1), Reason::Length).rejected(DeadLetter, "cannot have been full");
    requeued().parked(m(1), Reason::Expired).rejected(DeadLetter, "length of a TTL");
    requeued().wait(2).parked(m(1), Reason::Expired).accepted(DeadLetter);
    requeued().parked(m(1), Reason::DeliveryLimit).rejected(DeadLetter, "that often");
    requeued()
        .redeliver_with_count(CON, m(1), 1)
        .requeue(CON, 2)
        .parked(m(1), Reason::DeliveryLimit)
        .accepted(DeadLetter);
}

#[test]
fn the_limit_of_a_dead_letter_queue_excuses_a_loss_only_if_the_run_can_reach_it() {
    let missing = |length_max| {
        let mut story = rabbitmq_with(QueueRules { ttl_ms: Some(1_000), ..dead_lettering() });
        story.history.rules[1].length_max = Some(length_max);
        story.put(m(1)).put(m(2)).wait(2).parked(m(2), Reason::Expired).finished()
    };
    missing(1_000_000).rejected(NoConfirmedLoss, "pub-1/1");
    missing(1).accepted(NoConfirmedLoss);
}

/// Starts a history in which `orders` has a TTL, and its dead-letter exchange leads to `other` and `audit`. pub-1's
/// dead letters go to both. Nothing is known about those of pub-2.
fn with_two_dead_letter_queues() -> Story {
    let letters_also = vec![OTHER, AUDIT];
    let mut story = rabbitmq_with(QueueRules { ttl_ms: Some(1_000), letters_also, ..QueueRules::default() });

    let history = &mut story.history;
    history.queues.push("audit".to_owned());
    history.rules.push(QueueRules::default());
    history.conditions.queues.push(QueueTraits { is_quorum: true, dead_letters_at_least_once: false });
    history.conditions.letter_routes.insert(ClientId(0), [(ORDERS, vec![OTHER, AUDIT])].into());
    story
}

#[test]
fn an_expired_message_must_reach_each_of_its_dead_letter_queues() {
    let in_one = || with_two_dead_letter_queues().put(m(1)).wait(2).parked(m(1), Reason::Expired);
    in_one().parked_in(AUDIT, m(1), Reason::Expired).finished().accepted(NoConfirmedLoss);
    in_one().finished().rejected(NoConfirmedLoss, "nor in its dead-letter queue audit");
}

#[test]
fn a_rejected_message_must_reach_each_of_its_dead_letter_queues() {
    let in_one = || with_two_dead_letter_queues().holding_one().reject_tag(1, false).parked(m(1), Reason::Rejected);
    in_one().parked_in(AUDIT, m(1), Reason::Rejected).finished().accepted(DeadLetter);
    in_one().finished().rejected(DeadLetter, "never reached the dead-letter queue audit");
}

#[test]
fn a_dead_letter_without_a_known_route_must_reach_some_queue() {
    let rejected = |exchange: Option<&str>| {
        let letter_exchange = exchange.map(str::to_owned);
        let letters_also = vec![ORDERS, OTHER];
        let mut story = rabbitmq_with(QueueRules { letter_exchange, letters_also, ..QueueRules::default() });
        story.history.conditions.has_unknown_letter_routes = true;
        story.holding_one().reject_tag(1, false)
    };

    rejected(Some("x")).finished().has_verdict(NoConfirmedLoss, InvariantVerdict::Undecided);
    rejected(Some("x")).parked(m(1), Reason::Rejected).finished().accepted(NoConfirmedLoss);
    rejected(None).finished().accepted(NoConfirmedLoss);
}

#[test]
fn a_dead_letter_must_not_keep_its_expiration() {
    let parked = || rabbitmq_with(dead_lettering()).holding_one().reject_tag(1, false).parked(m(1), Reason::Rejected);
    parked().finished().accepted(DeadLetter);

    let kept = parked().event(EventKind::KeptExpiration { channel: CON_2 });
    kept.finished().rejected(DeadLetter, "still has its `expiration` property");
}

#[test]
fn a_drain_that_ends_while_a_message_can_still_return_decides_nothing() {
    let unacked = || rabbitmq().holding_one().healed().lost(CON);
    unacked().event(EventKind::DrainBegan).drained().has_verdict(NoConfirmedLoss, InvariantVerdict::Undecided);
    unacked().last_round().drained().rejected(SettleApplied, "never delivered again");
}

#[test]
fn several_dead_letter_queues_excuse_a_loss_only_if_each_can_drop_the_message() {
    let missing_with_limits_on = |limited: &[usize]| {
        let mut story = with_two_dead_letter_queues();
        for queue in limited {
            story.history.rules[*queue].length_max = Some(1);
        }
        let story = story.put(m(1)).put(m(2)).wait(2);
        story.parked(m(2), Reason::Expired).parked_in(AUDIT, m(2), Reason::Expired).finished()
    };

    missing_with_limits_on(&[1]).rejected(NoConfirmedLoss, "pub-1/1");
    missing_with_limits_on(&[1, 2]).accepted(NoConfirmedLoss);
}

#[test]
fn a_dead_letter_without_a_certain_route_is_not_owed() {
    with_two_dead_letter_queues().put(m2(1)).finished().accepted(NoConfirmedLoss);
}

#[test]
fn a_ttl_excuses_no_message_that_a_later_one_passed_in_time() {
    let passed_after = |seconds| {
        let story = rabbitmq_with(QueueRules { ttl_ms: Some(3_000), ..QueueRules::default() }).put(m(1)).wait(seconds);
        story.put(m(2)).subscribe(CON, 1).deliver(CON, m(2)).ack(CON, 1).finished()
    };
    passed_after(1).rejected(NoConfirmedLoss, "pub-1/1");
    passed_after(4).accepted(NoConfirmedLoss);
}

#[test]
fn the_active_consumer_changes_only_for_a_reason() {
    let active = || rabbitmq_with(QueueRules { single_active: true, ..QueueRules::default() }).holding_one();
    let changes = |story: Story| story.subscribe(CON_2, 1).put(m(2)).deliver(CON_2, m(2)).finished();
    changes(active()).rejected(SingleActiveConsumer, "both stayed subscribed");
    changes(active().lost(CON)).accepted(SingleActiveConsumer);
    changes(active().fault_of_n2(Reach::Links)).accepted(SingleActiveConsumer);
}

#[test]
fn only_the_next_consumer_waits_for_the_messages_of_a_lost_active_one() {
    let held = || rabbitmq_with(QueueRules { single_active: true, ..QueueRules::default() }).holding_one().put(m(2));
    let by_consumer = held().lost(CON).subscribe(CON_2, 2).deliver(CON_2, m(2));
    by_consumer.redeliver_with_count(CON_2, m(1), 1).rejected(RequeueOrder, "which was ready");

    let by_get = held().get(CON_2).get_ok(CON_2, m(2)).lost(CON).subscribe(CON_2, 2);
    by_get.redeliver_with_count(CON_2, m(1), 1).accepted(RequeueOrder);
}

#[test]
fn the_drain_exposes_a_starved_consumer() {
    let drained = |story: Story| story.put(m(2)).until_the_drain().get(DRAIN).get_ok(DRAIN, m(2)).drained();
    drained(rabbitmq().holding_one().ack(CON, 1)).rejected(Liveness, "[liveness/starved-consumer]");
    drained(rabbitmq().holding_one()).accepted(Liveness);
}

#[test]
fn a_partition_does_not_excuse_an_ack_that_never_takes_effect() {
    let acked = || rabbitmq().holding_one().ack(CON, 1).fault_of_n2(Reach::Links);
    let at_drain = acked().until_the_drain().subscribe(DRAIN, 1).redeliver_with_count(DRAIN, m(1), 1).drained();
    at_drain.rejected(Liveness, "[liveness/ignored-settle]");
    acked().redeliver_with_count(CON, m(1), 1).ack(CON, 2).finished().accepted(Liveness);
}

#[test]
fn a_stuck_consumer_gives_one_check_whatever_happened_to_its_first_message() {
    let stuck = |story: Story, count| {
        let waiting = story.subscribe(CON_2, 1).until_the_drain().subscribe(DRAIN, 1);
        waiting.redeliver_with_count(DRAIN, m(1), count).drained()
    };
    let held = || rabbitmq().holding_one().lost(CON);
    let acked = || rabbitmq().holding_one().ack(CON, 1).lost(CON);

    stuck(rabbitmq().put(m(1)), 1).rejected(Liveness, "[liveness/unsent-delivery]");
    stuck(held(), 2).rejected(Liveness, "[liveness/unsent-delivery]");
    stuck(acked(), 2).rejected(Liveness, "[liveness/unsent-delivery]");

    // With a count of 1, the queue has not assigned the message again. The ack was lost with its channel.
    stuck(held(), 1).rejected(Liveness, "[liveness/unreleased-channel]");
    stuck(acked(), 1).rejected(Liveness, "[liveness/unreleased-channel]");
}

#[test]
fn a_consumer_is_passed_over_only_for_a_higher_priority() {
    let passed_over = |priority| {
        let mut story = rabbitmq().event(EventKind::ConsumerPriority { channel: CON_2, priority });
        story = story.subscribe(CON, 1).subscribe(CON_2, 1).wait(3);
        for number in 1..=3 {
            story = story.put(m(number)).deliver(CON_2, m(number)).ack(CON_2, number);
        }
        story.finished()
    };
    passed_over(0).rejected(Liveness, "[liveness/unfair-dispatch]");
    passed_over(1).accepted(Liveness);
    passed_over(-1).rejected(ConsumerPriority, "had unused credit");
    passed_over(1).accepted(ConsumerPriority);
}

#[test]
fn a_delivery_that_rabbitmq_took_back_does_not_count_towards_the_prefetch() {
    let after = |reach| rabbitmq().holding_one().fault_of_n2(reach);
    after(Reach::Links).redeliver_with_count(CON, m(1), 1).finished().accepted(Prefetch);
    after(Reach::Targets).redeliver_with_count(CON, m(1), 1).finished().rejected(Prefetch, "held 2");
    after(Reach::Links).put(m(2)).deliver(CON, m(2)).finished().rejected(Prefetch, "held 2");
}

#[test]
fn a_message_is_not_dispatched_after_its_ttl() {
    let served_after = |seconds| {
        let story = rabbitmq_with(QueueRules { ttl_ms: Some(2_000), ..QueueRules::default() }).holding_one();
        story.put(m(2)).wait(seconds).ack(CON, 1).deliver(CON, m(2))
    };
    served_after(4).rejected(Ttl, "cannot have left the queue before");
    served_after(1).accepted(Ttl);
}

#[test]
fn only_a_refusing_quorum_queue_overshoots_its_limit_and_only_briefly() {
    let three_ready = |refuses, seconds| {
        let story = rabbitmq_with(QueueRules { length_max: Some(1), refuses, ..QueueRules::default() });
        let story = story.put(m(1)).put(m(2)).wait(seconds).put(m(3)).subscribe(CON, 0);
        story.deliver(CON, m(1)).deliver(CON, m(2)).deliver(CON, m(3))
    };
    three_ready(false, 0).rejected(MaxLength, "at least 2 ready");
    three_ready(true, 0).accepted(MaxLength);
    three_ready(true, 3).rejected(MaxLength, "at least 3 ready");
}

#[test]
fn a_nack_needs_a_queue_that_can_be_full() {
    let nacked = |length_max| {
        let story = rabbitmq_with(QueueRules { length_max: Some(length_max), refuses: true, ..QueueRules::default() });
        story.put(m(1)).publish(m(2)).outcome(m(2), PublishOutcome::Nacked)
    };
    nacked(100).rejected(ConfirmProtocol, "cannot have been full");
    nacked(1).accepted(ConfirmProtocol);
}

#[test]
fn a_ready_message_of_a_higher_priority_comes_first() {
    for (priorities, invariant) in [(9, Priority), (0, QuorumPriority)] {
        let ready = || {
            let mut story = rabbitmq_with(QueueRules { priorities, ..QueueRules::default() });
            story.history.conditions.priorities = vec![Priorities::Fixed(0), Priorities::Fixed(9)];
            story.put(m2(1)).put(m(1)).subscribe(CON, 0)
        };
        ready().deliver(CON, m(1)).deliver(CON, m2(1)).rejected(invariant, "higher priority");
        ready().deliver(CON, m2(1)).deliver(CON, m(1)).accepted(invariant);
    }
}

#[test]
fn a_channel_uses_each_delivery_tag_once() {
    let acked = || rabbitmq().holding_one().ack(CON, 1).put(m(2));
    acked().deliver(CON, m(2)).ack(CON, 2).finished().accepted(SettleApplied);

    let mut restarted = acked();
    restarted.tags.clear();
    restarted.deliver(CON, m(2)).ack(CON, 1).finished().rejected(SettleApplied, "tag 1 twice");
}

#[test]
fn one_channel_receives_the_messages_of_two_publishers_in_the_order_of_the_queue() {
    let swapped = |story: Story| story.deliver(CON, m2(1)).deliver(CON, m(1));
    let published = || rabbitmq().subscribe(CON, 0).publish(m(1));
    swapped(published().confirm(m(1)).put(m2(1))).rejected(QueueLinearizable, "before pub-1/1");
    swapped(published().put(m2(1)).confirm(m(1))).accepted(QueueLinearizable);
}

#[test]
fn a_refused_dead_letter_is_owed_once_rabbitmq_has_had_time_to_send_it_again() {
    let drained_after = |seconds| {
        let mut story = rabbitmq_with(dead_lettering());
        story.history.conditions.queues[0].dead_letters_at_least_once = true;
        story.history.rules[1] = QueueRules { length_max: Some(1), refuses: true, ..QueueRules::default() };
        let both_rejected = story.holding_one().reject_tag(1, false).put(m(2)).deliver(CON, m(2)).reject_tag(2, false);
        both_rejected.parked(m(1), Reason::Rejected).healed().wait(seconds).event(EventKind::DrainBegan).drained()
    };
    drained_after(300).accepted(DeadLetter);
    drained_after(400).rejected(DeadLetter, "never reached");
}

#[test]
fn subscriptions_that_received_nothing_leave_a_loss_undecided_only_below_a_low_limit() {
    let missing = |deliveries, reason: &str| {
        let mut story = rabbitmq_with(limit(deliveries)).put(m(1));
        for channel in (20..50).map(ChannelId) {
            let connection = ferret_events::Connection::New;
            story = story
                .event(EventKind::ChannelOpened { client: ClientId(0), channel, node: NodeId(1), connection })
                .subscribe(channel, 1)
                .event(EventKind::ChannelLost { channel, reason: reason.to_owned() });
        }
        story.finished()
    };
    missing(3, "connection reset").has_verdict(NoConfirmedLoss, InvariantVerdict::Undecided);
    missing(20, "connection reset").rejected(NoConfirmedLoss, "never seen again");
    missing(3, &ferret_events::CloseReason::FoundEmpty.to_string()).rejected(NoConfirmedLoss, "never seen again");
}

#[test]
fn a_delivery_with_a_count_needs_the_flag() {
    let counted = |is_flagged| {
        let mut story = rabbitmq().subscribe(CON_2, 1).put(m(1)).lost(CON_2).subscribe(CON, 1);
        let delivery = Delivery { delivery_count: Some(1), ..story.delivery(CON, Some(m(1)), is_flagged) };
        story.event(EventKind::Deliver { channel: CON, queue: ORDERS, delivery })
    };
    counted(false).rejected(NoFreshDuplicate, "a delivery count of 1, but not flagged");
    counted(true).accepted(NoFreshDuplicate);
}

#[test]
fn a_limit_that_the_run_cannot_reach_excuses_no_loss() {
    let lost = |rules| rabbitmq_with(rules).put(m(1)).put(m(2)).put(m(3)).finished();
    let ttl = |seconds: u64| QueueRules { ttl_ms: Some(seconds * 1000), ..QueueRules::default() };
    let length = |messages| QueueRules { length_max: Some(messages), ..QueueRules::default() };

    lost(ttl(10)).accepted(NoConfirmedLoss);
    lost(ttl(3600)).rejected(NoConfirmedLoss, "pub-1");
    lost(length(3)).rejected(NoConfirmedLoss, "pub-1");
    lost(limit(20)).rejected(NoConfirmedLoss, "pub-1");
}

#[test]
fn a_clock_fault_excuses_an_expiry_only_by_its_own_size() {
    let lost = |jump_seconds: u64| {
        let mut story = rabbitmq_with(QueueRules { ttl_ms: Some(3_600_000), ..QueueRules::default() });
        story.history.skewed_clocks = true;
        story.history.conditions.clock_faults =
            Some([(0, ClockFault::Jump { nanos: jump_seconds * 1_000_000_000 })].into());
        story.put(m(1)).fault_of_n2(Reach::Targets).finished()
    };
    lost(4000).accepted(NoConfirmedLoss);
    lost(60).rejected(NoConfirmedLoss, "pub-1");
}

#[test]
fn a_harmless_fault_excuses_no_moved_message() {
    let moves = |reach| {
        let story = rabbitmq().holding_one().fault_of_n2(reach);
        story.subscribe(CON_2, 1).redeliver_with_count(CON_2, m(1), 1).finished()
    };
    moves(Reach::Links).accepted(SingleOwner);
    moves(Reach::Harmless).rejected(SingleOwner, "had not settled it");
}

#[test]
fn an_accepted_bug_excuses_only_the_messages_of_its_queue_and_period() {
    let lost = |queue, to_seconds: u64| {
        let mut story = rabbitmq().put(m(1)).wait(10).put(m(2)).finished();
        let effect =
            BugEffect { queue, harm: Harm::LostMessages, from: Nanos(0), to: Nanos(to_seconds * 1_000_000_000) };
        story.history.conditions.accepted_effects.push(effect);
        story
    };
    lost(ORDERS, 20).has_verdict(NoConfirmedLoss, InvariantVerdict::NotRecoverable);
    lost(ORDERS, 5).rejected(NoConfirmedLoss, "pub-1");
    lost(OTHER, 20).rejected(NoConfirmedLoss, "pub-1");
}

impl Story {
    /// Gives `orders` other rules, which a node is seen to know at this second.
    fn with_policy(mut self, second: u64, rules: QueueRules) -> Self {
        let at = Nanos(second * 1_000_000_000);
        self.history.conditions.rule_changes.push(RuleChange { queue: ORDERS, earliest: at, seen: Some(at), rules });
        self
    }
}

#[test]
fn a_cleared_limit_excuses_a_nack_only_until_the_queue_has_applied_the_change() {
    let nacked_after = |seconds| {
        let story = rabbitmq_with(QueueRules { length_max: Some(1), refuses: true, ..QueueRules::default() });
        let story = story.with_policy(5, QueueRules::default()).put(m(1)).wait(seconds);
        story.publish(m(2)).outcome(m(2), PublishOutcome::Nacked)
    };
    nacked_after(7).accepted(ConfirmProtocol);
    nacked_after(30).rejected(ConfirmProtocol, "cannot have been full");
}

#[test]
fn a_policy_excuses_a_loss_only_if_it_was_set_before_the_queue_was_found_empty() {
    let ttl = QueueRules { ttl_ms: Some(1000), ..QueueRules::default() };
    let lost = |second| rabbitmq().with_policy(second, ttl.clone()).put(m(1)).finished();
    lost(10).accepted(NoConfirmedLoss);
    lost(3600).rejected(NoConfirmedLoss, "pub-1");
}

#[test]
fn a_publish_returns_after_a_confirm_only_if_an_operator_has_deleted_its_queue() {
    let returned = |deleted: &[QueueId]| {
        let mut story = rabbitmq().put(m(1)).publish(m(2)).outcome(m(2), PublishOutcome::Returned);
        story.history.conditions.deleted_queues.extend(deleted);
        story
    };
    returned(&[OTHER]).rejected(ConfirmProtocol, "unroutable");
    returned(&[ORDERS]).accepted(ConfirmProtocol);
}

#[test]
fn a_violation_in_one_queue_does_not_hide_that_of_another() {
    let further = |queues: &[QueueId]| {
        let mut story = rabbitmq();
        for (sequence, &queue) in (1..).zip(queues) {
            story = story.publish_to(queue, m(sequence)).confirm(m(sequence));
            for tag in [2 * sequence, 2 * sequence + 1] {
                let delivery = Delivery { message: Some(m(sequence)), redelivered: false, delivery_count: None, tag };
                story = story.event(EventKind::Deliver { channel: CON, queue, delivery });
            }
        }
        story.rejected(NoFreshDuplicate, "pub-1/1 was delivered").finding.further
    };

    assert_eq!(further(&[ORDERS, ORDERS]), []);
    let [other] = &further(&[ORDERS, OTHER])[..] else { panic!("one further queue has a duplicate") };
    assert!(other.explanation.contains("pub-1/2 was delivered"), "{other:?}");
}
