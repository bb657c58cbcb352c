//! Tests for queue arguments: dead-lettering, TTL, length limits, priorities and single active consumer.

use Invariant::*;
use ferret_events::{Change, Publishing, QueueRules, conditions::NumberedMessage};
use ferret_record::InvariantVerdict;
use warren_platform::{Observation, Reason};

use super::*;

const OTHER_GROUP: GroupId = GroupId(3);

/// Sets the rules of the `orders` queue in `story`.
fn with_rules(rules: QueueRules, mut story: Story) -> Story {
    story.history.rules = vec![rules, QueueRules::default()];
    story
}

/// Returns rules that dead-letter to the `other` queue.
fn dead_letter_rules() -> QueueRules {
    QueueRules { dead_letters: Some(OTHER), ..QueueRules::default() }
}

fn given_up(message: u64, reason: Reason) -> Observation {
    Observation::GivenUp { group: GROUP, message, reason }
}

fn attached(channel: u64, consumer: u64) -> Observation {
    Observation::ConsumerAttached { group: GROUP, owner: N1, channel, consumer, prefetch: None }
}

fn detached(channel: u64, consumer: u64) -> Observation {
    Observation::ConsumerDetached { group: GROUP, owner: N1, channel, consumer }
}

impl Story {
    fn reject(self, channel: ChannelId, tag: u64) -> Self {
        self.event(EventKind::Settle { channel, tag, settle: Settle::Reject { requeue: false } })
    }

    /// Records a delivery from `other` of a message that `orders` dead-lettered.
    fn deliver_dead_letter(mut self, channel: ChannelId, message: MessageId, reason: Reason) -> Self {
        let delivery = self.delivery(channel, Some(message), false);
        let got = self.event(EventKind::Deliver { channel, queue: OTHER, delivery });
        got.event(EventKind::CameDead { channel, from: ORDERS, reason, count: 1 })
    }

    /// Records that n1 enqueues and confirms pub-1/1.
    fn put_with_log(self) -> Self {
        self.observe(N1, opened()).publish(m(1)).observe(N1, enqueued(1)).confirm(m(1))
    }
}

/// Returns a history in which con-1 rejects pub-1/1 without requeue and the queue dead-letters it.
fn dead_lettered() -> Story {
    let story = rejected_by_client().observe(N1, given_up(1, Reason::Rejected));
    story.observe(N1, applied(2, 1, 2, 2))
}

/// Records that a client deletes `orders`.
fn deleted(story: Story) -> Story {
    let delete = Change::DeleteQueue { queue: ORDERS, if_empty: false, if_unused: false };
    story.changed(0, delete).observe(N1, Observation::QueueEnded { group: GROUP })
}

/// Records that `other` enqueues a first message, and then reports each of `facts` about it.
fn enqueued_in_other(story: Story, facts: &[Observation]) -> Story {
    let story = story.observe(N1, Observation::GroupOpened { group: OTHER_GROUP, queue: "other".to_owned() });
    let story = story.observe(N1, Observation::Enqueued { group: OTHER_GROUP, last: 1 });
    let story = facts.iter().fold(story, |story, fact| story.observe(N1, fact.clone()));
    let index = LogIndex(1);
    story.observe(N1, Observation::Applied { group: OTHER_GROUP, index, term: Term(1), hash: 1, state_hash: 1 })
}

fn given_up_by_other(reason: Reason) -> Observation {
    Observation::GivenUp { group: OTHER_GROUP, message: 1, reason }
}

fn rejected_by_client() -> Story {
    delivered_to_client().reject(ChannelId(9), 1)
}

fn delivered_to_client() -> Story {
    let story = with_rules(dead_letter_rules(), story()).observe(N1, opened());
    let story = story.observe(N1, Observation::ChannelOpened { channel: 7, client: "con-1:42".into() });
    let story = story.opened(2, ChannelId(9), N1).put(m(1));
    let story = apply_entries(story, N1, &[&[enqueued(1), assigned(1, 7, Some(1), 0)]]);
    story.observe(N1, delivered(1, 7, 0, 1)).deliver(ChannelId(9), m(1))
}

#[test]
fn a_message_rejected_after_queue_deletion_is_dropped() {
    let late = deleted(rejected_by_client()).observe(N1, given_up(1, Reason::Rejected));
    late.last_round().drained().accepted(DeadLetter);
    deleted(dead_lettered()).last_round().drained().rejected(DeadLetter, "never reached the dead-letter queue");
}

#[test]
fn a_refused_dead_letter_is_dropped_with_its_source_queue() {
    let with_target = |refuses: bool| {
        let mut story = deleted(dead_lettered());
        story.history.rules[1] = QueueRules { refuses, length_max: refuses.then_some(0), ..QueueRules::default() };
        story.wait(5).observe(N1, Observation::GroupClosed { group: GROUP }).last_round().drained()
    };
    with_target(true).has_verdict(DeadLetter, InvariantVerdict::Holds);
    with_target(false).rejected(DeadLetter, "never reached the dead-letter queue");
}

#[test]
fn a_dead_letter_must_reach_the_dead_letter_queue() {
    let lost = || dead_lettered().last_round().drained();
    lost().rejected(DeadLetter, "it never reached the dead-letter queue other");
    let arrived = || dead_lettered().deliver_dead_letter(CON_2, m(1), Reason::Rejected);
    arrived().last_round().drained().accepted(DeadLetter);
    // Dead-lettering is at-least-once, so a duplicate is allowed.
    let twice = arrived().deliver_dead_letter(CON_2, m(1), Reason::Rejected).last_round().drained();
    twice.accepted(DeadLetter);
    twice.accepted(NoFreshDuplicate);
    twice.accepted(NoPhantom);
    // Without a complete drain, a missing dead letter is not a violation.
    dead_lettered().drain_failed().has_verdict(DeadLetter, InvariantVerdict::Vacuous);
    dead_lettered().last_round().drain_failed().has_verdict(DeadLetter, InvariantVerdict::Undecided);
}

#[test]
fn a_rejected_message_returns_from_its_retry_queue() {
    let round = |waits: QueueRules, facts: &[Observation]| {
        let mut story = enqueued_in_other(dead_lettered(), facts);
        story.history.rules[1] = QueueRules { dead_letters: Some(ORDERS), ..waits };
        story.wait(5)
    };
    let for_a_while = || QueueRules { ttl_ms: Some(1_000), ..QueueRules::default() };
    let expired = || round(for_a_while(), &[given_up_by_other(Reason::Expired)]);

    round(for_a_while(), &[]).last_round().drained().rejected(DeadLetter, "never reached the dead-letter queue other");
    expired().last_round().drained().rejected(DeadLetter, "never reached the dead-letter queue orders");

    let mut back = expired();
    let delivery = back.delivery(CON, Some(m(1)), false);
    let back = back.event(EventKind::Deliver { channel: CON, queue: ORDERS, delivery });
    let back = back.event(EventKind::CameDead { channel: CON, from: OTHER, reason: Reason::Expired, count: 1 });
    back.last_round().drained().accepted(DeadLetter);
}

#[test]
fn a_poison_message_enters_the_cycle_that_will_drop_it() {
    let poisoned = |is_forwarded: bool| {
        let mut story =
            delivered_to_client().requeue(ChannelId(9), 1).changed(0, Change::DeclareQueue { queue: OTHER });
        story = story.observe(N1, given_up(1, Reason::DeliveryLimit)).observe(N1, applied(2, 1, 2, 2));
        story.history.rules = vec![
            QueueRules { delivery_limit: Some(0), ..dead_letter_rules() },
            QueueRules { dead_letters: Some(ORDERS), ttl_ms: Some(1_000), ..QueueRules::default() },
        ];
        if is_forwarded {
            story = enqueued_in_other(story, &[given_up_by_other(Reason::Expired)]);
        }
        story.observe(N1, settled(1)).observe(N1, applied(3, 1, 3, 3)).wait(5).last_round().drained()
    };
    poisoned(true).has_verdict(DeadLetter, InvariantVerdict::Holds);
    poisoned(false).rejected(DeadLetter, "existed all that time and enqueued nothing");
}

#[test]
fn the_log_shows_which_of_two_concurrent_messages_has_expired() {
    let only_second_is_enqueued = |number_is_known: bool| {
        let story = with_rules(QueueRules { ttl_ms: Some(10), ..QueueRules::default() }, story()).observe(N1, opened());
        let story = story.publish(m(1)).publish(m2(1)).observe(N1, enqueued(1)).confirm(m(1)).confirm(m2(1));
        let mut story = story.wait(1).observe(N1, given_up(1, Reason::Expired));
        if number_is_known {
            story.history.conditions.unreceived.insert(NumberedMessage { message: m2(1), group: GROUP, number: 1 });
        }
        story.last_round().drained()
    };
    assert_eq!(only_second_is_enqueued(true).rejected(NoConfirmedLoss, "pub-1/1").finding.cases, 1);
    assert_eq!(only_second_is_enqueued(false).rejected(NoConfirmedLoss, "was confirmed").finding.cases, 1);
}

#[test]
fn a_dead_letter_has_the_correct_source_and_reason() {
    dead_lettered()
        .deliver_dead_letter(CON_2, m(1), Reason::Length)
        .rejected(DeadLetter, "dead-lettered nothing for that reason");
    let mut elsewhere = dead_lettered().deliver_dead_letter(CON_2, m(1), Reason::Rejected);
    elsewhere.history.rules[0].dead_letters = None;
    elsewhere.rejected(DeadLetter, "does not send its dead letters there");
}

#[test]
fn a_confirmed_message_may_end_as_a_dead_letter_or_expire_but_not_vanish() {
    let short = QueueRules { ttl_ms: Some(10), ..dead_letter_rules() };
    let gone = || with_rules(short.clone(), story()).put(m(1)).wait(1);
    gone().last_round().drained().rejected(NoConfirmedLoss, "pub-1/1");
    gone().deliver_dead_letter(CON, m(1), Reason::Expired).last_round().drained().accepted(NoConfirmedLoss);
    // Without a dead-letter queue, the log must record the expiry.
    let expires = QueueRules { ttl_ms: Some(10), ..QueueRules::default() };
    let history = |facts: &[Observation]| {
        let story = with_rules(expires.clone(), story()).put_with_log().wait(1);
        apply_entries(story, N1, &[&[], facts]).last_round().drained()
    };
    history(&[given_up(1, Reason::Expired), settled(1)]).accepted(NoConfirmedLoss);
    history(&[]).rejected(NoConfirmedLoss, "never seen again");

    // The log does not excuse an expiry that comes too early.
    let hour = QueueRules { ttl_ms: Some(3_600_000), ..QueueRules::default() };
    let early = with_rules(hour, story()).put_with_log().wait(1);
    let early = apply_entries(early, N1, &[&[], &[given_up(1, Reason::Expired), settled(1)]]);
    early.last_round().drained().rejected(NoConfirmedLoss, "never seen again");
}

#[test]
fn without_logs_a_ttl_excuses_a_loss_only_once_it_has_passed() {
    let missing = |ttl_ms| with_rules(QueueRules { ttl_ms, ..QueueRules::default() }, story()).put(m(1)).wait(5);
    missing(Some(5_000)).drained().accepted(NoConfirmedLoss);
    missing(Some(6_000)).drained().rejected(NoConfirmedLoss, "pub-1/1");
    let mut skewed = missing(Some(6_000)).drained();
    skewed.history.skewed_clocks = true;
    skewed.accepted(NoConfirmedLoss);
}

#[test]
fn without_logs_a_length_limit_excuses_a_loss_only_if_the_messages_exceed_it() {
    let first_is_missing = |length_max, bytes_max| {
        let mut story = with_rules(QueueRules { length_max, bytes_max, ..QueueRules::default() }, story());
        story.history.bodies = vec![[1, 976]];
        story.put(m(1)).put(m(2)).deliver(CON, m(2)).drained()
    };
    first_is_missing(Some(1), None).accepted(NoConfirmedLoss);
    first_is_missing(Some(2), None).rejected(NoConfirmedLoss, "pub-1/1");
    first_is_missing(None, Some(3_999)).accepted(NoConfirmedLoss);
    first_is_missing(None, Some(4_000)).rejected(NoConfirmedLoss, "pub-1/1");
}

#[test]
fn without_logs_a_delivery_limit_excuses_a_loss_only_after_enough_lost_consumers() {
    let limited = |limit| with_rules(QueueRules { delivery_limit: Some(limit), ..QueueRules::default() }, story());
    let lost_twice = |limit| limited(limit).put(m(1)).subscribe(CON, 1).lost(CON).subscribe(CON_2, 1).lost(CON_2);
    lost_twice(0).last_round().drained().accepted(NoConfirmedLoss);
    lost_twice(1).last_round().drained().has_verdict(NoConfirmedLoss, InvariantVerdict::Undecided);
    lost_twice(2).last_round().drained().rejected(NoConfirmedLoss, "pub-1/1");
    lost_twice(2).wait(20).begin_fault(&[]).end_fault().drained().rejected(NoConfirmedLoss, "pub-1/1");
    let fault_during = limited(1).put(m(1)).subscribe(CON, 1).begin_fault(&[]).end_fault().lost(CON);
    fault_during.last_round().drained().has_verdict(NoConfirmedLoss, InvariantVerdict::Undecided);
    let fault_before = limited(1).put(m(1)).begin_fault(&[]).end_fault().wait(20).subscribe(CON, 1).lost(CON);
    fault_before.last_round().drained().rejected(NoConfirmedLoss, "pub-1/1");
    limited(0).put(m(1)).begin_fault(&[]).end_fault().drained().rejected(NoConfirmedLoss, "pub-1/1");
}

#[test]
fn the_limit_of_a_dead_letter_queue_does_not_excuse_a_message_that_cannot_have_reached_it() {
    let missing = |ttl_ms| {
        let mut story = with_rules(QueueRules { ttl_ms, ..dead_letter_rules() }, story());
        story.history.rules[1].ttl_ms = Some(1);
        story.put(m(1)).wait(5).drained()
    };
    missing(Some(1_000)).accepted(NoConfirmedLoss);
    missing(Some(60_000)).rejected(NoConfirmedLoss, "pub-1/1");
}

#[test]
fn a_message_may_reach_its_delivery_limit_unobserved() {
    let once = QueueRules { delivery_limit: Some(0), ..QueueRules::default() };
    let history = |fact: Observation| {
        let story = with_rules(once.clone(), story()).put_with_log().subscribe(CON, 1).lost(CON).wait(1);
        let story = apply_entries(story, N1, &[&[assigned(1, 7, Some(1), 0)], &[fact, settled(1)]]);
        story.last_round().drained()
    };
    history(given_up(1, Reason::DeliveryLimit)).accepted(NoConfirmedLoss);
    // Without a delivery-limit observation, the missing message counts as lost.
    history(detached(7, 1)).rejected(NoConfirmedLoss, "never seen again");
}

#[test]
fn a_message_expires_at_the_queue_ttl() {
    let lives = QueueRules { ttl_ms: Some(3_000), ..QueueRules::default() };
    let after = |seconds, fact: Observation| {
        let story = with_rules(lives.clone(), story()).observe(N1, opened());
        let story = story.observe(N1, enqueued(1)).observe(N1, applied(1, 1, 1, 1)).wait(seconds);
        story.observe(N1, fact).observe(N1, applied(2, 1, 2, 2))
    };
    after(5, assigned(1, 7, None, 0)).rejected(Ttl, "was delivered");
    after(3, assigned(1, 7, None, 0)).accepted(Ttl);
    after(1, given_up(1, Reason::Expired)).rejected(Ttl, "expired early");
    after(3, given_up(1, Reason::Expired)).accepted(Ttl);
    // The TTL starts when the leader appends the message, not when it commits.
    let written = with_rules(lives.clone(), story()).observe(N1, opened()).observe(N1, appended(1, 1, 1)).wait(2);
    let written = written.observe(N1, enqueued(1)).observe(N1, applied(1, 1, 1, 1)).wait(1);
    written.observe(N1, given_up(1, Reason::Expired)).observe(N1, applied(2, 1, 2, 2)).accepted(Ttl);
}

#[test]
fn a_message_is_dropped_at_its_delivery_limit() {
    let limited = QueueRules { delivery_limit: Some(1), ..QueueRules::default() };
    let ends = |first: Observation, second: Observation| {
        let story = with_rules(limited.clone(), story()).observe(N1, opened());
        let story = apply_entries(story, N1, &[&[enqueued(1), assigned(1, 7, None, 0)], &[first]]);
        let story = story.observe(N1, assigned(1, 7, None, 1)).observe(N1, applied(3, 1, 3, 3));
        story.observe(N1, second).observe(N1, applied(4, 1, 4, 4))
    };
    ends(requeued(1), given_up(1, Reason::DeliveryLimit)).accepted(DeliveryCount);
    ends(requeued(1), requeued(1)).rejected(DeliveryCount, "delivery limit is 1");
    let early = with_rules(limited.clone(), story()).observe(N1, opened());
    let first = [enqueued(1), assigned(1, 7, None, 0)];
    let early = apply_entries(early, N1, &[&first, &[given_up(1, Reason::DeliveryLimit)]]);
    early.rejected(DeliveryCount, "delivery limit is 1");
}

#[test]
fn the_most_urgent_message_goes_first() {
    let ranked = QueueRules { priorities: 5, ..QueueRules::default() };
    let first = |message| {
        let story = with_rules(ranked.clone(), story()).observe(N1, opened());
        let urgent = Observation::Ranked { group: GROUP, message: 2, priority: 4 };
        apply_entries(story, N1, &[&[enqueued(2), urgent], &[assigned(message, 7, None, 0)]])
    };
    first(1).rejected(Priority, "message 2, of priority 4, was ready");
    first(2).accepted(Priority);
}

#[test]
fn one_consumer_is_served_until_it_is_gone() {
    let single = QueueRules { single_active: true, ..QueueRules::default() };
    let then = |between: &[Observation]| {
        let story = with_rules(single.clone(), story()).observe(N1, opened());
        let first = [enqueued(2), attached(7, 1), attached(8, 1), assigned(1, 7, Some(1), 0)];
        apply_entries(story, N1, &[&first, between, &[assigned(2, 8, Some(1), 0)]])
    };
    then(&[]).rejected(SingleActiveConsumer, "while the first was still attached");
    then(&[detached(7, 1)]).accepted(SingleActiveConsumer);
}

/// Sets the publish options of one publisher in `story`.
fn with_publishing(how: Publishing, mut story: Story) -> Story {
    story.history.publishing = vec![how];
    story
}

#[test]
fn a_message_with_a_ttl_may_expire_unobserved() {
    let empty = |ttl_ms| {
        let how = Publishing { client: m(1).publisher, taken_by: None, ttl_ms, delay_ms: None };
        with_publishing(how, story()).put(m(1)).wait(2).get(CON).get_empty(CON)
    };
    empty(Some(1_000)).accepted(QueueLinearizable);
    empty(None).rejected(QueueLinearizable, "reported empty");
}

#[test]
fn a_message_that_may_have_expired_unseen_has_overtaken_nothing() {
    let how = Publishing { client: ClientId(1), taken_by: None, ttl_ms: Some(1_000), delay_ms: None };
    let short_lived = MessageId { publisher: how.client, ..m(2) };
    let both = || with_publishing(how.clone(), story()).put(m(1)).put(short_lived);
    both().accepted(QueueLinearizable);
    both().get(CON).get_ok(CON, short_lived).rejected(QueueLinearizable, "when the first was still there");
}

#[test]
fn a_dead_letter_may_have_gone_to_a_consumer_without_acks() {
    let unseen = |ttl_ms, no_ack| {
        let taker = EventKind::Subscribe { channel: CON, queue: OTHER, prefetch: 0, no_ack };
        with_rules(
            QueueRules { ttl_ms, ..dead_letter_rules() },
            story().event(taker).put(m(1)).wait(2).lost(CON).last_round().drained(),
        )
    };
    unseen(Some(1_000), true).has_verdict(NoConfirmedLoss, InvariantVerdict::Holds);
    unseen(Some(1_000), false).rejected(NoConfirmedLoss, "never seen again");
    // Without a TTL, the message cannot have reached the dead-letter queue.
    unseen(None, true).rejected(NoConfirmedLoss, "never seen again");
}

#[test]
fn a_delayed_message_is_not_delivered_early() {
    let how = Publishing { client: m(1).publisher, taken_by: None, ttl_ms: None, delay_ms: Some(2_000) };
    let put = || with_publishing(how.clone(), story()).put(m(1));
    put().wait(3).deliver(CON, m(1)).accepted(Delay);
    put().wait(1).deliver(CON, m(1)).rejected(Delay, "with a delay of 2.000 s");
    // Delayed delivery is at-least-once, so a second copy is not a violation.
    let twice = || put().wait(3).deliver(CON, m(1)).deliver(CON_2, m(1));
    twice().accepted(NoFreshDuplicate);
    let at_once = Publishing { delay_ms: None, ..how.clone() };
    with_publishing(at_once, story())
        .put(m(1))
        .deliver(CON, m(1))
        .deliver(CON_2, m(1))
        .rejected(NoFreshDuplicate, "and again");
}

#[test]
fn only_clock_skew_or_a_full_queue_excuses_an_overdue_delayed_message() {
    let how = Publishing { client: m(1).publisher, taken_by: None, ttl_ms: None, delay_ms: Some(2_000) };
    let kept = |skewed, facts: &[Observation]| {
        let mut story = with_publishing(how.clone(), story());
        story.history.skewed_clocks = skewed;
        let keeper = Observation::GroupOpened { group: GROUP, queue: "amq.delayed.later".to_owned() };
        apply_entries(story.observe(N1, keeper).put(m(1)), N1, &[&[enqueued(1)], facts]).wait(9).drained()
    };
    let forwarded = [given_up(1, Reason::Expired), settled(1), applied(3, 1, 3, 3)];
    kept(true, &[]).accepted(NoConfirmedLoss);
    kept(false, &[]).rejected(NoConfirmedLoss, "pub-1/1");
    // A full reject-publish queue accepts delayed messages only gradually, so they may still be waiting.
    let for_a_full_queue = |forwards_refused| {
        let rules = QueueRules { length_max: Some(0), refuses: true, forwards_refused, ..QueueRules::default() };
        with_rules(rules, kept(false, &[]))
    };
    for_a_full_queue(false).accepted(NoConfirmedLoss);
    for_a_full_queue(true).rejected(NoConfirmedLoss, "pub-1/1");
    // The exchange forwarded the message, so clock skew does not excuse its absence.
    kept(true, &forwarded[..2]).rejected(NoConfirmedLoss, "pub-1/1");
    // The exchange forwarded the message only after the drain, so it is not lost.
    forwarded.iter().fold(kept(true, &[]), |story, fact| story.observe(N1, fact.clone())).accepted(NoConfirmedLoss);
    // Clock skew also excuses a waiting message whose target queue can drop messages.
    let with_lossy_target = |skewed| {
        let mut story = with_publishing(
            how.clone(),
            with_rules(QueueRules { delivery_limit: Some(9), ..dead_letter_rules() }, story()),
        );
        story.history.rules[0].dead_letters = None;
        story.history.skewed_clocks = skewed;
        let group = GroupId(99);
        let index = LogIndex(1);
        let term = Term(1);
        let kept = [
            Observation::GroupOpened { group, queue: "amq.delayed.later".to_owned() },
            Observation::Enqueued { group, last: 1 },
            Observation::Applied { group, index, term, hash: 1, state_hash: 1 },
        ];
        let story = apply_entries(story.observe(N1, opened()).put(m(1)), N1, &[&[]]);
        kept.into_iter().fold(story, |story, fact| story.observe(N1, fact)).wait(9).drained()
    };
    with_lossy_target(true).accepted(NoConfirmedLoss);
    with_lossy_target(false).rejected(NoConfirmedLoss, "never seen again");
    // An external broker provides no observations, so the verdict is undecided.
    let mut external = with_publishing(how.clone(), story()).put(m(1)).drained();
    external.history.skewed_clocks = true;
    external.has_verdict(NoConfirmedLoss, InvariantVerdict::Undecided);
}

#[test]
fn a_message_is_not_delivered_after_its_ttl() {
    let how = Publishing { client: m(1).publisher, taken_by: None, ttl_ms: Some(2_000), delay_ms: None };
    let put = || with_publishing(how.clone(), story()).put(m(1));
    put().wait(1).deliver(CON, m(1)).accepted(Ttl);
    put().wait(5).deliver(CON, m(1)).rejected(Ttl, "with a TTL of");
    put().wait(2).drained().accepted(NoConfirmedLoss);
    put().wait(1).drained().rejected(NoConfirmedLoss, "was confirmed");
    story().put(m(1)).drained().rejected(NoConfirmedLoss, "was confirmed");
}

/// Returns a history in which a message with a TTL of 2 s reaches con-1 after 5 s. The leader has appended its
/// assignment after `appended_after` seconds.
fn delivered_late(appended_after: u64) -> Story {
    const CHANNEL: ChannelId = ChannelId(4);
    let how = Publishing { client: m(1).publisher, taken_by: None, ttl_ms: Some(2_000), delay_ms: None };
    let enqueued = with_publishing(how, story())
        .observe(N1, Observation::ChannelOpened { channel: 7, client: "con-1:1".to_owned() })
        .opened(2, CHANNEL, N1)
        .put_with_log()
        .observe(N1, applied(1, 1, 1, 1));

    let appended = enqueued.wait(appended_after).observe(N1, appended(2, 1, 2)).wait(5 - appended_after);
    let applied = appended.observe(N1, assigned(1, 7, None, 0)).observe(N1, applied(2, 1, 2, 2));
    applied.observe(N1, delivered(1, 7, 0, 1)).deliver(CHANNEL, m(1))
}

#[test]
fn a_message_may_arrive_after_its_ttl_if_it_was_dispatched_in_time() {
    delivered_late(1).accepted(Ttl);
    delivered_late(4).rejected(Ttl, "with a TTL of");
}

#[test]
fn a_queue_is_as_long_as_its_limit_allows_and_no_longer() {
    let history = |refuses, entries: &[&[Observation]]| {
        let rules = QueueRules { length_max: Some(2), refuses, ..QueueRules::default() };
        apply_entries(with_rules(rules, story()).observe(N1, opened()), N1, entries)
    };
    history(false, &[&[enqueued(3), given_up(1, Reason::Length)]]).accepted(MaxLength);
    history(false, &[&[enqueued(2), given_up(1, Reason::Length)]]).rejected(MaxLength, "overflowed with a length of 2");
    history(true, &[&[enqueued(3)]]).rejected(MaxLength, "had 3 ready messages");
    let full = [enqueued(3), assigned(1, 7, None, 0)];
    let back = [Observation::Requeued { group: GROUP, message: 1 }];
    history(true, &[&full, &back]).accepted(MaxLength);
    history(false, &[&full, &back]).rejected(MaxLength, "had 3 ready messages");
}

#[test]
fn reject_publish_dlx_dead_letters_nacked_messages() {
    let nacked = || {
        let rules = QueueRules { length_max: Some(1), refuses: true, forwards_refused: true, ..dead_letter_rules() };
        let outcome = EventKind::PublishOutcome { message: m(1), outcome: PublishOutcome::Nacked };
        with_rules(rules, story()).publish(m(1)).event(outcome)
    };
    nacked().last_round().drained().rejected(DeadLetter, "reject-publish-dlx");
    nacked().deliver_dead_letter(CON, m(1), Reason::Length).last_round().drained().accepted(DeadLetter);
}

#[test]
fn a_consumer_of_a_higher_priority_is_served_first() {
    let served = |between: &[Observation], number| {
        let mut story = story().observe(N1, opened());
        for (client, name, number, priority) in [(2, "con-1:42", 7, 5), (3, "con-2:42", 8, -1)] {
            let channel = ChannelId(10 + client);
            story = story
                .observe(N1, Observation::ChannelOpened { channel: number, client: name.into() })
                .opened(client, channel, N1)
                .event(EventKind::ConsumerPriority { channel, priority })
                .event(EventKind::Subscribe { channel, queue: ORDERS, prefetch: 0, no_ack: false });
        }
        apply_entries(
            story,
            N1,
            &[&[attached(7, 1), attached(8, 1)], between, &[enqueued(1), assigned(1, number, Some(1), 0)]],
        )
    };
    served(&[], 7).accepted(ConsumerPriority);
    served(&[], 8).rejected(ConsumerPriority, "one of priority 5");
    served(&[detached(7, 1)], 8).accepted(ConsumerPriority);
}

/// Returns a history in which `orders` has `rules` and n1 applies `entries`.
fn logged(rules: QueueRules, entries: &[&[Observation]]) -> Story {
    apply_entries(with_rules(rules, story()).observe(N1, opened()), N1, entries)
}

#[test]
fn a_full_queue_drops_its_oldest_message() {
    let rules = || QueueRules { length_max: Some(1), ..QueueRules::default() };
    let drops = |message| logged(rules(), &[&[enqueued(2), given_up(message, Reason::Length), settled(message)]]);
    drops(1).accepted(MaxLength);
    drops(2).rejected(MaxLength, "instead of its oldest one");
}

#[test]
fn a_limit_of_bytes_is_kept_as_far_as_the_sizes_of_bodies_are_known() {
    let holds = |facts: &[Observation]| {
        let mut story = logged(QueueRules { bytes_max: Some(400), ..QueueRules::default() }, &[facts]);
        story.history.bodies = vec![[100, 200]];
        story
    };
    holds(&[enqueued(4)]).accepted(MaxLength);
    holds(&[enqueued(5)]).rejected(MaxLength, "its max-length-bytes is 400");
    holds(&[enqueued(3), given_up(1, Reason::Length)]).accepted(MaxLength);
    holds(&[enqueued(2), given_up(1, Reason::Length)]).rejected(MaxLength, "overflowed with a length of 2");
}

#[test]
fn a_publish_is_nacked_by_a_full_queue_or_by_a_fault() {
    let nacked = |ready, meanwhile: fn(Story) -> Story| {
        let story =
            logged(QueueRules { length_max: Some(2), refuses: true, ..QueueRules::default() }, &[&[enqueued(ready)]]);
        meanwhile(story.publish(m(1))).observe(N1, applied(2, 1, 2, 2)).outcome(m(1), PublishOutcome::Nacked)
    };
    nacked(2, |story| story).accepted(ConfirmProtocol);
    nacked(1, |story| story).rejected(ConfirmProtocol, "was not full");
    nacked(1, |story| story.begin_fault(&[Victim::Node(N2)]).end_fault()).accepted(ConfirmProtocol);
    nacked(1, |story| story.observe(N1, snapshot(1, 1, 1))).accepted(ConfirmProtocol);
}

#[test]
fn a_message_expires_in_an_idle_queue() {
    let expires = |meanwhile: fn(Story) -> Story| {
        let story = logged(QueueRules { ttl_ms: Some(1_000), ..QueueRules::default() }, &[&[enqueued(1)]]);
        meanwhile(story).observe(N1, given_up(1, Reason::Expired)).observe(N1, applied(2, 1, 2, 2))
    };
    expires(|story| story.wait(2)).accepted(Ttl);
    expires(|story| story.wait(9)).rejected(Ttl, "was expired late");
    expires(|story| story.begin_fault(&[Victim::Node(N1)]).wait(8).end_fault().wait(1)).accepted(Ttl);
}

#[test]
fn of_one_priority_the_older_message_goes_first() {
    let first = |message| {
        let rules = QueueRules { priorities: 5, ..QueueRules::default() };
        logged(rules, &[&[enqueued(2), assigned(message, 7, None, 0)]])
    };
    first(1).accepted(Priority);
    first(2).rejected(Priority, "although message 1");
}

#[test]
fn a_no_ack_consumer_of_the_target_excuses_only_a_dead_letter_that_the_target_enqueued() {
    let taken = [
        Observation::Assigned { group: OTHER_GROUP, message: 1, owner: N3, channel: 8, consumer: Some(1), count: 0 },
        Observation::Settled { group: OTHER_GROUP, message: 1 },
    ];
    let start =
        || dead_lettered().event(EventKind::Subscribe { channel: CON_2, queue: OTHER, prefetch: 0, no_ack: true });
    let forward = |story: Story| story.observe(N1, settled(1)).observe(N1, applied(3, 1, 3, 3)).last_round().drained();

    forward(enqueued_in_other(start(), &taken)).has_verdict(DeadLetter, InvariantVerdict::Vacuous);
    forward(start()).rejected(DeadLetter, "never reached the dead-letter queue");
}
