//! Each rule of the account has a run that it explains, and a near twin in which the message is lost.

mod run;

use std::time::Duration;

use ferret_events::QueueId;
use ferret_record::{Fate, MessageLedger};

use self::run::{Run, at};
use crate::fates::{
    AccountNames, BlindSpot, Certainty, Death, Discard, FaultExposure, Loss, Outcome, PublishAnswer, QueueRemoval,
    ReleaseKind, RemovalCause, RouteTarget, ShovelRoute, SizeLimit, TimeRange, add_to_ledger, fate_of_publish,
};

const WORK: QueueId = QueueId(0);
const PARKED: QueueId = QueueId(1);
const AUDIT: QueueId = QueueId(2);

const LOST: Outcome = Outcome::Lost(Loss::Confirmed);

#[test]
fn a_message_that_nothing_explains_is_lost_only_if_it_was_confirmed() {
    let mut run = Run::new();
    let confirmed = run.publish(1);
    let unanswered = run.publish(2);
    run.traffic.messages[unanswered].answer = PublishAnswer::Missing;

    assert_eq!(run.outcomes(confirmed), [LOST]);
    assert_eq!(run.outcomes(unanswered), [Outcome::Unknown]);
}

#[test]
fn a_ttl_explains_only_a_message_that_can_have_waited_for_so_long() {
    let overtaken_at = |second| {
        let mut run = Run::new();
        run.rules(WORK).ttl = Some(Duration::from_secs(10));
        let missing = run.publish(1);
        let later = run.publish(3);
        run.deliver(later, WORK, second, ReleaseKind::Acked);
        run.outcomes(missing)
    };

    assert_eq!(overtaken_at(12), [Outcome::Discarded(Discard::Expired)]);
    assert_eq!(overtaken_at(10), [LOST]);
}

#[test]
fn a_missing_message_of_a_doubted_queue_is_neither_lost_nor_expired() {
    let outcomes = |doubted, ttl| {
        let mut run = Run::new();
        run.doubted = Some(doubted);
        run.rules(WORK).ttl = ttl;
        let missing = run.publish(1);
        run.outcomes(missing)
    };

    let ttl = Some(Duration::from_secs(10));
    assert_eq!(outcomes(WORK, None), [Outcome::Unchecked("other rules".to_owned())]);
    assert_eq!(outcomes(WORK, ttl), [Outcome::Unchecked("other rules".to_owned())]);
    assert_eq!(outcomes(AUDIT, None), [LOST]);
    assert_eq!(outcomes(AUDIT, ttl), [Outcome::Discarded(Discard::Expired)]);
}

#[test]
fn a_dead_letter_that_arrives_shows_its_way_through_a_doubted_queue() {
    let mut run = Run::new();
    run.doubted = Some(WORK);
    run.routes.push((WORK, PARKED));
    let message = run.publish(1);
    run.deliver_letter(message, PARKED, 20, (WORK, Discard::Expired));
    assert_eq!(run.outcomes(message), [Outcome::DeadLettered(Discard::Expired), Outcome::Acked]);
}

#[test]
fn a_message_with_a_delivery_time_is_lost_only_once_that_has_passed() {
    let outcomes = |second| {
        let mut run = Run::new();
        run.delivery_time = Some(at(second));
        let missing = run.publish(1);
        let later = run.publish(3);
        run.deliver(later, WORK, 5, ReleaseKind::Acked);
        run.outcomes(missing)
    };

    assert_eq!(outcomes(200), [Outcome::Unchecked("not due".to_owned())]);
    assert_eq!(outcomes(50), [LOST]);
}

#[test]
fn a_requeued_message_is_lost_only_once_its_retry_is_due() {
    let outcomes = |delay| {
        let mut run = Run::new();
        run.rules(WORK).retry_delay = Duration::from_secs(delay);
        let missing = run.publish(1);
        run.deliver(missing, WORK, 50, ReleaseKind::Requeued);
        run.outcomes(missing)
    };

    assert_eq!(outcomes(60), [Outcome::Unchecked("not due".to_owned())]);
    assert_eq!(outcomes(30), [LOST]);
}

#[test]
fn a_later_message_proves_nothing_while_a_delivery_can_have_been_lost() {
    let mut run = Run::new();
    run.rules(WORK).ttl = Some(Duration::from_secs(10));
    let missing = run.publish(1);
    let later = run.publish(3);
    run.deliver(later, WORK, 5, ReleaseKind::Acked);
    assert_eq!(run.outcomes(missing), [LOST]);

    let range = TimeRange::between(at(2), at(20));
    run.traffic.queues[0].lost_deliveries.push(BlindSpot { range, deliveries_max: None });
    assert_eq!(run.outcomes(missing), [Outcome::Discarded(Discard::Expired)]);
}

#[test]
fn a_length_limit_explains_only_the_messages_that_later_ones_pushed_out() {
    let mut run = Run::new();
    run.rules(WORK).limit = SizeLimit { messages: Some(2), bytes: None };
    let messages = [1, 3, 5].map(|second| run.publish(second));

    assert_eq!(run.outcomes(messages[0]), [Outcome::Discarded(Discard::LengthLimit)]);
    assert_eq!(run.outcomes(messages[1]), [LOST]);
}

#[test]
fn a_lost_delivery_after_a_fault_does_not_let_a_limit_drop_the_message_before_it() {
    let with_lost_delivery_at = |second| {
        let mut run = Run::new();
        run.rules(WORK).limit = SizeLimit { messages: Some(2), bytes: None };
        run.fault = Some(at(10));
        let messages = [1, 3, 5, 20, 22].map(|second| run.publish(second));
        let range = TimeRange::between(at(second), at(second + 1));
        run.traffic.queues[0].lost_deliveries.push(BlindSpot { range, deliveries_max: None });

        let entries = run.account(messages[2]).entries;
        entries[0].fault_exposure(&entries)
    };

    assert_eq!(with_lost_delivery_at(30), FaultExposure::Certain);
    assert_eq!(with_lost_delivery_at(7), FaultExposure::Possible);
}

/// A client rejects six messages into a queue with a limit of three. Only the letters in `received` arrive.
fn six_letters_for_three_places(received: &[(usize, u64)]) -> Run {
    let mut run = Run::new();
    run.routes = vec![(WORK, PARKED)];
    run.rules(PARKED).limit = SizeLimit { messages: Some(3), bytes: None };
    run.drain(PARKED);

    for second in [10, 20, 30, 40, 50, 60] {
        let message = run.publish(second);
        run.deliver(message, WORK, second + 1, ReleaseKind::Rejected);
    }
    for &(message, second) in received {
        run.deliver_letter(message, PARKED, second, (WORK, Discard::Rejected));
    }
    run
}

fn lost_messages(run: &Run) -> Vec<usize> {
    (0..run.traffic.messages.len()).filter(|message| run.outcomes(*message).contains(&LOST)).collect()
}

#[test]
fn a_length_limit_explains_a_dead_letter_only_if_it_has_left_a_full_queue() {
    let lost_with = |received| lost_messages(&six_letters_for_three_places(received));

    assert_eq!(lost_with(&[(3, 90), (4, 90), (5, 90)]), [0; 0]);
    assert_eq!(lost_with(&[(4, 90), (5, 90)]), [3]);
    assert_eq!(lost_with(&[]), [3, 4, 5]);
}

#[test]
fn the_survivors_of_a_drop_must_have_been_in_the_queue_together() {
    let lost_with = |received| lost_messages(&six_letters_for_three_places(received));

    assert_eq!(lost_with(&[(3, 70), (4, 70), (5, 70)]), [0; 0]);
    assert_eq!(lost_with(&[(3, 55), (4, 70), (5, 70)]), [2]);
}

#[test]
fn a_duplicate_can_be_a_survivor_of_a_drop() {
    let run = six_letters_for_three_places(&[(4, 90), (5, 90), (5, 91)]);
    assert_eq!(lost_messages(&run), [0; 0]);
}

#[test]
fn a_purge_can_have_removed_the_survivors_of_a_drop() {
    let mut run = six_letters_for_three_places(&[]);
    let range = TimeRange::between(at(70), at(71));
    run.traffic.queues[1].removals.push(QueueRemoval { range, cause: RemovalCause::Purge, messages: Some(3) });
    assert_eq!(lost_messages(&run), [0; 0]);
}

#[test]
fn a_length_limit_is_a_likelier_reason_than_many_lost_deliveries() {
    let with_limit = |messages| {
        let mut run = Run::new();
        run.rules(WORK).delivery_limit = Some(20);
        run.rules(WORK).limit = SizeLimit { messages: Some(messages), bytes: None };
        let missing = run.publish(1);
        run.deliver(missing, WORK, 2, ReleaseKind::Requeued);
        run.deliver(missing, WORK, 3, ReleaseKind::Requeued).is_redelivered = true;
        run.publish(50);

        let spots = (10..40).map(|second| TimeRange::between(at(second), at(second)));
        run.traffic.queues[0].lost_deliveries.extend(spots.map(|range| BlindSpot { range, deliveries_max: None }));
        run.outcomes(missing)
    };

    assert_eq!(with_limit(1), [Outcome::Discarded(Discard::LengthLimit)]);
    assert_eq!(with_limit(2), [Outcome::Discarded(Discard::DeliveryLimit)]);
}

#[test]
fn a_purge_explains_as_many_messages_as_it_has_counted() {
    let mut run = Run::new();
    let messages = [1, 2].map(|second| run.publish(second));
    let range = TimeRange::between(at(10), at(11));
    run.traffic.queues[0].removals.push(QueueRemoval { range, cause: RemovalCause::Purge, messages: Some(1) });

    assert_eq!(run.outcomes(messages[0]), [Outcome::Removed(RemovalCause::Purge)]);
    assert_eq!(run.outcomes(messages[1]), [LOST]);
}

fn with_shovels(routes: &[(QueueId, QueueId)]) -> Run {
    let mut run = Run::new();
    for &(source, destination) in routes {
        let route = ShovelRoute { range: TimeRange::since(at(2)), destinations: vec![destination], leaves_run: false };
        run.traffic.queues[source.0 as usize].shovels.push(route);
    }
    run
}

#[test]
fn a_shovel_explains_a_message_only_if_it_arrives() {
    let mut run = with_shovels(&[(WORK, PARKED), (PARKED, AUDIT)]);
    let arrived = run.publish(1);
    let dropped = run.publish(1);
    run.deliver(arrived, AUDIT, 3, ReleaseKind::Acked);

    assert_eq!(run.outcomes(arrived), [Outcome::Moved, Outcome::Moved, Outcome::Acked]);
    assert_eq!(run.outcomes(dropped), [Outcome::Moved, Outcome::Moved, LOST]);
}

#[test]
fn the_delete_of_an_emptied_queue_leaves_the_question_to_its_shovel() {
    let deleted_with = |messages| {
        let mut run = with_shovels(&[(WORK, PARKED), (PARKED, AUDIT)]);
        run.rules(AUDIT).ttl = Some(Duration::from_secs(1));
        let message = run.publish(1);
        let range = TimeRange::between(at(10), at(11));
        let removal = QueueRemoval { range, cause: RemovalCause::OperatorDelete, messages: Some(messages) };
        run.traffic.queues[1].removals.push(removal);
        run.outcomes(message)
    };

    assert_eq!(deleted_with(0), [Outcome::Moved, Outcome::Moved, Outcome::Discarded(Discard::Expired)]);
    assert_eq!(deleted_with(1), [Outcome::Moved, Outcome::Removed(RemovalCause::OperatorDelete)]);
}

#[test]
fn shovels_there_and_back_hide_no_loss() {
    let mut run = with_shovels(&[(WORK, PARKED), (PARKED, WORK)]);
    let message = run.publish(1);
    assert_eq!(run.outcomes(message), [Outcome::Moved, LOST]);

    run.deliver(message, WORK, 9, ReleaseKind::Acked);
    assert_eq!(run.outcomes(message), [Outcome::Acked]);
}

#[test]
fn a_shovel_can_bring_a_dead_letter_back() {
    let mut run = with_shovels(&[(PARKED, WORK)]);
    run.routes = vec![(WORK, PARKED)];
    let message = run.publish(1);
    run.deliver(message, WORK, 1, ReleaseKind::Rejected);

    let forwarded = Outcome::DeadLettered(Discard::Rejected);
    assert_eq!(run.outcomes(message), [forwarded.clone(), Outcome::Moved, LOST]);

    run.deliver_letter(message, WORK, 4, (WORK, Discard::Rejected));
    assert_eq!(run.outcomes(message), [forwarded, Outcome::Moved, Outcome::Acked]);
}

#[test]
fn a_shovelled_dead_letter_can_be_rejected_again_with_the_same_header() {
    let mut run = with_shovels(&[(PARKED, WORK)]);
    run.routes = vec![(WORK, PARKED)];
    let message = run.publish(1);
    run.deliver(message, WORK, 1, ReleaseKind::Rejected);
    run.deliver_letter(message, WORK, 4, (WORK, Discard::Rejected));
    let second = run.traffic.messages[message].deliveries.last_mut().expect("it was delivered");
    second.release.as_mut().expect("it was settled").kind = ReleaseKind::Rejected;
    run.deliver_letter(message, PARKED, 9, (WORK, Discard::Rejected));

    let forwarded = Outcome::DeadLettered(Discard::Rejected);
    assert_eq!(run.outcomes(message), [forwarded.clone(), Outcome::Moved, forwarded, Outcome::Acked]);
}

#[test]
fn a_dead_letter_must_reach_each_of_its_queues() {
    let mut run = Run::new();
    run.routes = vec![(WORK, PARKED), (WORK, AUDIT)];
    let message = run.publish(1);
    run.deliver(message, WORK, 2, ReleaseKind::Rejected);
    run.deliver_letter(message, PARKED, 3, (WORK, Discard::Rejected));

    let forwarded = Outcome::DeadLettered(Discard::Rejected);
    assert_eq!(run.outcomes(message), [forwarded.clone(), LOST, Outcome::Acked]);

    run.deliver_letter(message, AUDIT, 4, (WORK, Discard::Rejected));
    assert_eq!(run.outcomes(message), [forwarded, Outcome::Acked, Outcome::Acked]);
}

#[test]
fn a_chain_of_dead_letter_queues_is_followed_to_its_end() {
    let mut run = Run::new();
    run.routes = vec![(WORK, PARKED), (PARKED, AUDIT)];
    run.rules(PARKED).ttl = Some(Duration::from_secs(5));
    let message = run.publish(1);
    run.deliver(message, WORK, 2, ReleaseKind::Rejected);

    let forwarded = [Outcome::DeadLettered(Discard::Rejected), Outcome::DeadLettered(Discard::Expired)];
    assert_eq!(run.outcomes(message), [&forwarded[..], &[LOST]].concat());

    run.deliver_letter(message, AUDIT, 8, (PARKED, Discard::Expired));
    assert_eq!(run.outcomes(message), [&forwarded[..], &[Outcome::Acked]].concat());
}

#[test]
fn a_loop_drops_a_message_that_may_have_expired_before_its_reject() {
    let rejected = |is_certain| {
        let mut run = Run::new();
        run.routes = vec![(WORK, WORK)];
        let message = run.publish(1);
        run.traffic.messages[message].ttl = Some(Duration::from_secs(1));
        let delivery = run.deliver(message, WORK, 1, ReleaseKind::Rejected);
        delivery.release.as_mut().expect("it was rejected").is_certain = is_certain;
        run.outcomes(message)
    };

    assert_eq!(rejected(false), [Outcome::Discarded(Discard::Expired)]);
    assert_eq!(rejected(true), [Outcome::DeadLettered(Discard::Rejected), LOST]);
}

/// A client rejects one message every ten seconds, and acks it in the end. Each reject sends a copy to `AUDIT` too.
fn audited_retry_loop(rejects: u64) -> Run {
    let mut run = Run::new();
    run.routes = vec![(WORK, WORK), (WORK, AUDIT)];
    run.publish(1);

    run.deliver(0, WORK, 10, ReleaseKind::Rejected);
    for round in 1..=rejects {
        let kind = if round < rejects { ReleaseKind::Rejected } else { ReleaseKind::Acked };
        deliver_round(&mut run, WORK, 10 * round + 10, kind, round);
    }
    run
}

/// Delivers the dead letter that the reject with the number `round` has made.
fn deliver_round(run: &mut Run, queue: QueueId, second: u64, kind: ReleaseKind, round: u64) {
    let death = Death { queue: Some(WORK), reason: Discard::Rejected, count: round };
    run.deliver(0, queue, second, kind).deaths.push(death);
    run.traffic.messages[0].deliveries.sort_by_key(|delivery| delivery.received);
}

#[test]
fn each_round_of_a_retry_loop_must_reach_the_other_targets() {
    let audited = |rounds: &[u64]| {
        let mut run = audited_retry_loop(2);
        for round in rounds {
            deliver_round(&mut run, AUDIT, 50, ReleaseKind::Acked, *round);
        }
        run.outcomes(0).into_iter().filter(|outcome| *outcome == LOST).count()
    };

    assert_eq!(audited(&[1, 2]), 0);
    assert_eq!(audited(&[1]), 1);
    assert_eq!(audited(&[2]), 1);
}

/// Each reject makes two copies: one returns at once, and the other after it has expired in a second queue.
///
/// The bits of `rejects` select the deliveries that the client rejects.
fn loop_that_multiplies(mut rejects: u8) -> Run {
    let mut run = Run::new();
    run.routes = vec![(WORK, PARKED), (WORK, WORK), (PARKED, WORK)];
    run.rules(PARKED).ttl = Some(Duration::from_secs(4));
    let message = run.publish(1);

    // Each copy has the second of its delivery, its numbers of rejects and expiries, and its latest death.
    let mut copies = vec![(2, 0, 0, None)];
    while let Some((second, rejected, expired, death)) = copies.pop() {
        let kind = if rejects & 1 == 1 { ReleaseKind::Rejected } else { ReleaseKind::Acked };
        run.deliver(message, WORK, second, kind).deaths.extend(death);
        rejects >>= 1;

        if kind == ReleaseKind::Rejected {
            let at_once = Death { queue: Some(WORK), reason: Discard::Rejected, count: rejected + 1 };
            let later = Death { queue: Some(PARKED), reason: Discard::Expired, count: expired + 1 };
            copies.push((second + 2, rejected + 1, expired, Some(at_once)));
            copies.push((second + 5, rejected + 1, expired + 1, Some(later)));
            copies.sort_unstable_by(|one, other| other.cmp(one));
        }
    }
    run
}

#[test]
fn the_counts_of_one_copy_in_a_loop_are_not_expected_of_another() {
    for rejects in 0..=u8::MAX {
        let outcomes = loop_that_multiplies(rejects).outcomes(0);
        assert!(outcomes.iter().all(|outcome| outcome.fate() < Fate::Unchecked), "rejects {rejects:#b}: {outcomes:?}");
    }
}

#[test]
fn the_arrival_of_one_copy_in_a_loop_hides_no_loss_of_another() {
    for rejects in 0..=u8::MAX {
        for lost in 1..loop_that_multiplies(rejects).traffic.messages[0].deliveries.len() {
            let mut run = loop_that_multiplies(rejects);
            if run.traffic.messages[0].deliveries.remove(lost).is_rejected() {
                continue;
            }

            let outcomes = run.outcomes(0);
            let losses = outcomes.iter().filter(|outcome| **outcome == LOST).count();
            assert_eq!(losses, 1, "rejects {rejects:#b}, delivery {lost}: {outcomes:?}");
        }
    }
}

/// One copy is published to the second queue. The other follows it there, after it has expired in the first.
fn routes_that_meet() -> Run {
    let mut run = Run::new();
    run.routes = vec![(WORK, PARKED), (PARKED, AUDIT)];
    run.rules(WORK).ttl = Some(Duration::from_secs(4));
    run.rules(PARKED).ttl = Some(Duration::from_secs(4));

    let message = run.publish(1);
    run.traffic.messages[message].targets.push(RouteTarget { queue: PARKED, certainty: Certainty::Certain });
    run
}

fn worst_fate(run: &Run) -> Fate {
    fate_of_publish(&run.account(0).entries)
}

#[test]
fn copies_with_the_same_header_must_all_arrive() {
    let mut run = routes_that_meet();
    run.deliver_letter(0, AUDIT, 6, (PARKED, Discard::Expired));
    assert_eq!(worst_fate(&run), Fate::Lost);

    run.deliver_letter(0, AUDIT, 10, (PARKED, Discard::Expired));
    assert_eq!(worst_fate(&run), Fate::DeadLettered);
    assert_eq!(run.outcomes(0).into_iter().filter(|outcome| *outcome == Outcome::Acked).count(), 2);
}

#[test]
fn each_copy_on_one_route_counts_towards_the_limit_of_its_target() {
    let with_limit = |messages| {
        let mut run = routes_that_meet();
        run.rules(AUDIT).limit = SizeLimit { messages: Some(messages), bytes: None };
        run.deliver_letter(0, AUDIT, 50, (PARKED, Discard::Expired));
        worst_fate(&run)
    };

    assert_eq!(with_limit(1), Fate::DeadLettered);
    assert_eq!(with_limit(2), Fate::Lost);
}

#[test]
fn each_round_of_a_retry_loop_counts_towards_the_limit_of_the_other_targets() {
    let with_limit = |messages| {
        let mut run = audited_retry_loop(3);
        run.rules(AUDIT).limit = SizeLimit { messages: Some(messages), bytes: None };
        deliver_round(&mut run, AUDIT, 50, ReleaseKind::Acked, 2);
        deliver_round(&mut run, AUDIT, 50, ReleaseKind::Acked, 3);
        worst_fate(&run)
    };

    assert_eq!(with_limit(2), Fate::DeadLettered);
    assert_eq!(with_limit(3), Fate::Lost);
}

#[test]
fn the_copy_of_a_round_counts_only_from_its_reject_until_its_ack() {
    let with_delay = |seconds| {
        let mut run = audited_retry_loop(6);
        run.rules(AUDIT).limit = SizeLimit { messages: Some(2), bytes: None };
        for round in [1, 2, 4, 5, 6] {
            deliver_round(&mut run, AUDIT, 10 * round + seconds, ReleaseKind::Acked, round);
        }
        worst_fate(&run)
    };

    assert_eq!(with_delay(25), Fate::DeadLettered);
    assert_eq!(with_delay(2), Fate::Lost);
}

#[test]
fn either_queue_of_a_delayed_retry_loop_sends_one_copy_to_the_side_in_each_round() {
    let with_limit = |(fork, reason), messages| {
        let mut run = Run::new();
        run.routes = vec![(WORK, PARKED), (PARKED, WORK), (fork, AUDIT)];
        run.rules(PARKED).ttl = Some(Duration::from_secs(4));
        run.rules(AUDIT).limit = SizeLimit { messages: Some(messages), bytes: None };
        let message = run.publish(1);
        run.deliver(message, WORK, 2, ReleaseKind::Rejected);

        let mut deliver = |queue, second, kind, count| {
            let (source, reason) = if queue == AUDIT { (fork, reason) } else { (PARKED, Discard::Expired) };
            run.deliver(message, queue, second, kind).deaths.push(Death { queue: Some(source), reason, count });
        };
        deliver(WORK, 7, ReleaseKind::Rejected, 1);
        deliver(WORK, 12, ReleaseKind::Rejected, 2);
        deliver(WORK, 17, ReleaseKind::Acked, 3);
        deliver(AUDIT, 50, ReleaseKind::Acked, 2);
        deliver(AUDIT, 50, ReleaseKind::Acked, 3);
        worst_fate(&run)
    };

    for fork in [(WORK, Discard::Rejected), (PARKED, Discard::Expired)] {
        assert_eq!(with_limit(fork, 2), Fate::DeadLettered, "{fork:?}");
        assert_eq!(with_limit(fork, 3), Fate::Lost, "{fork:?}");
    }
}

#[test]
fn a_delivery_that_can_be_of_either_copy_leaves_the_other_unchecked() {
    let with_first_release = |kind, released| {
        let mut run = routes_that_meet();
        let death = Death { queue: Some(PARKED), reason: Discard::Expired, count: 1 };
        let first = run.deliver(0, AUDIT, 6, kind);
        first.deaths.push(death);
        first.release.as_mut().expect("it was released").at = at(released);

        let second = run.deliver(0, AUDIT, 10, ReleaseKind::Acked);
        second.deaths.push(death);
        second.is_redelivered = true;
        second.returns = Some(1);
        worst_fate(&run)
    };

    assert_eq!(with_first_release(ReleaseKind::Requeued, 6), Fate::Unchecked);
    assert_eq!(with_first_release(ReleaseKind::Acked, 6), Fate::DeadLettered);
    assert_eq!(with_first_release(ReleaseKind::Requeued, 11), Fate::DeadLettered);
}

#[test]
fn a_duplicate_in_a_retry_loop_is_not_a_further_round() {
    let audited = |rounds: &[u64]| {
        let mut run = Run::new();
        run.routes = vec![(WORK, WORK), (WORK, AUDIT)];
        let message = run.publish(1);
        run.deliver(message, WORK, 2, ReleaseKind::Rejected);

        let mut deliver = |queue, second, kind, count| {
            let death = Death { queue: Some(WORK), reason: Discard::Rejected, count };
            run.deliver(message, queue, second, kind).deaths.push(death);
        };
        deliver(WORK, 3, ReleaseKind::Rejected, 1);
        deliver(WORK, 4, ReleaseKind::Rejected, 1);
        deliver(WORK, 5, ReleaseKind::Acked, 2);
        deliver(WORK, 6, ReleaseKind::Acked, 2);
        for round in rounds {
            deliver(AUDIT, 7, ReleaseKind::Acked, *round);
        }
        worst_fate(&run)
    };

    assert_eq!(audited(&[1, 2, 2]), Fate::DeadLettered);
    assert_eq!(audited(&[1, 2]), Fate::Lost);
}

struct Names;

impl AccountNames for Names {
    fn message(&self) -> String {
        "shop/1".to_owned()
    }

    fn address(&self) -> String {
        "exchange shop".to_owned()
    }

    fn queue(&self, queue: QueueId) -> String {
        format!("q{}", queue.0)
    }
}

#[test]
fn a_publish_is_counted_once_and_as_lost_if_its_dead_letter_is_lost() {
    let mut run = Run::new();
    run.routes = vec![(WORK, PARKED)];
    let message = run.publish(1);
    run.deliver(message, WORK, 2, ReleaseKind::Rejected);

    let mut ledger = MessageLedger::default();
    add_to_ledger(&mut ledger, &run.account(message).entries, true, &Names, 1);

    assert_eq!(ledger.fates, [(Fate::Lost, 1)].into());
    assert_eq!(ledger.queues["q0"], [(Fate::DeadLettered, 1)].into());
    assert!(ledger.messages[0].detail.ends_with("was due in queue q1 as a dead letter, and is not there"));
}
