//! Tests for the two priority levels of quorum queues.

use super::*;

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
