//! Tests for the two priority levels of quorum queues.

use super::{Invariant::QuorumPriority, *};

/// Enqueues messages 1 to 8, of which `high` have the high level, and then applies `effects`.
fn queue(high: &[u64], effects: &[Observation]) -> Story {
    let ranks = high.iter().map(|&message| Observation::Ranked { group: GROUP, message, priority: 1 });
    let published: Vec<_> = [enqueued(8)].into_iter().chain(ranks).collect();
    apply_entries(story().observe(N1, opened()), N1, &[&published, effects])
}

fn served(messages: &[u64]) -> Vec<Observation> {
    messages.iter().map(|&message| assigned(message, 7, None, 0)).collect()
}

#[test]
fn only_overtaking_between_levels_exempts_a_queue_from_fifo_order() {
    let swapped = |high| {
        queue(high, &served(&[2, 1])).put(m(1)).put(m2(1)).get(CON).get_ok(CON, m2(1)).get(CON).get_ok(CON, m(1))
    };
    for invariant in [Invariant::RequeueOrder, Invariant::QueueLinearizable] {
        swapped(&[2]).has_verdict(invariant, InvariantVerdict::Vacuous);
        swapped(&[1, 2]).has_verdict(invariant, InvariantVerdict::Violated);
        swapped(&[]).has_verdict(invariant, InvariantVerdict::Violated);
    }
}

const HIGH: &[u64] = &[4, 5, 6, 7];

#[test]
fn two_of_three_deliveries_are_high_wherever_the_cycle_starts() {
    for order in [[4, 5, 1, 6, 7, 2, 3, 8], [4, 1, 5, 6, 2, 7, 3, 8], [1, 4, 5, 2, 6, 7, 3, 8]] {
        queue(HIGH, &served(&order)).accepted(QuorumPriority);
    }
    queue(HIGH, &served(&[4, 5, 6, 1])).rejected(QuorumPriority, "gave 3 of 3");
    queue(HIGH, &served(&[1, 2, 3, 4])).rejected(QuorumPriority, "gave 0 of 3");
}

#[test]
fn a_message_overtakes_only_those_of_a_lower_level() {
    queue(HIGH, &served(&[5])).rejected(QuorumPriority, "older message 4");
    queue(&[1, 2, 3], &served(&[1, 2, 4])).rejected(QuorumPriority, "older message 3");
    queue(&[1, 2, 3], &served(&[1, 2, 3])).accepted(QuorumPriority);
}

#[test]
fn a_requeue_or_a_drop_restarts_the_count_but_an_ack_does_not() {
    let after = |effect, next| queue(HIGH, &[served(&[4, 5]), vec![effect], served(&[next])].concat());
    after(requeued(4), 4).accepted(QuorumPriority);
    after(settled(1), 6).accepted(QuorumPriority);
    after(settled(4), 6).rejected(QuorumPriority, "gave 3 of 3");
}

#[test]
fn the_invariant_applies_only_to_high_messages_in_a_queue_without_strict_priorities() {
    let applies = |story: &Story| crate::applicable_invariants(&story.history, &[].into()).contains(&QuorumPriority);
    let mut story = queue(HIGH, &[]);
    assert!(applies(&story) && !applies(&queue(&[], &[])));
    story.history.rules = vec![ferret_events::QueueRules { priorities: 5, ..Default::default() }];
    assert!(!applies(&story));
}
