//! The limits that differ between the queue types and versions of RabbitMQ.

use ferret_events::{
    QueueRules,
    conditions::{Broker, QueueTraits},
};

use super::{Invariant::*, *};

fn story_on(version: (u32, u32), is_quorum: bool) -> Story {
    let mut story = story();
    story.history.conditions.broker = Broker::RabbitMq(Some(version));
    story.history.conditions.queues = vec![QueueTraits { is_quorum, ..QueueTraits::default() }];
    story
}

#[test]
fn only_a_quorum_queue_of_rabbitmq_4_3_counts_properties_towards_a_limit() {
    let first_is_missing = |version, is_quorum, bytes| {
        let mut story = story_on(version, is_quorum);
        story.history.rules =
            vec![QueueRules { bytes_max: Some(bytes), ..QueueRules::default() }, QueueRules::default()];
        story.history.bodies = vec![[64, 64]];
        story.put(m(1)).put(m(2)).deliver(CON, m(2)).drained()
    };

    for (version, is_quorum) in [((4, 2), false), ((4, 3), false), ((4, 2), true)] {
        first_is_missing(version, is_quorum, 127).accepted(NoConfirmedLoss);
        first_is_missing(version, is_quorum, 128).rejected(NoConfirmedLoss, "pub-1/1");
    }
    first_is_missing((4, 3), true, 128).accepted(NoConfirmedLoss);
}

#[test]
fn a_classic_queue_of_rabbitmq_has_no_default_delivery_limit() {
    let requeued_often = |is_quorum| {
        let mut story = story_on((4, 2), is_quorum).put(m(1)).deliver(CON, m(1)).requeue(CON, 1);
        for tag in 2..=21 {
            story = story.redeliver(CON, m(1)).requeue(CON, tag);
        }
        story.wait(10).last_round().drained()
    };

    requeued_often(true).accepted(SettleApplied);
    requeued_often(false).rejected(SettleApplied, "pub-1/1");
}
