//! Tests of queue arguments, individually and combined. `tests/it/queue_model.rs` checks a queue without arguments
//! against a reference model.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proptest::{collection::vec, option::of, prelude::*};

use super::*;
use crate::{
    platform::NodeId,
    queue::DeadLetters,
    routing::{QueueSpec, Value},
};

const SESSION: Session = Session { node: NodeId(1), incarnation: 1 };

/// A queue driven by a single session, with timestamps supplied by the test.
struct TestQueue {
    state: QueueState,
    next: u64,
}

impl TestQueue {
    fn new(rules: Rules) -> Self {
        Self { state: QueueState::following(rules), next: 1 }
    }

    fn run(&mut self, now: u64, operations: Vec<Operation>) -> Vec<Effect> {
        let first = self.next;
        self.next += operations.len() as u64;
        self.state.apply_at(Some(now), EnabledBug::NONE, Command { session: SESSION, first, operations })
    }

    fn outcome(&mut self, now: u64, operation: Operation) -> Outcome {
        let outcomes = self.run(now, vec![operation]).into_iter();
        let outcome = |effect| if let Effect::Outcome { outcome, .. } = effect { Some(outcome) } else { None };
        outcomes.filter_map(outcome).next().expect("each operation has one")
    }

    /// Returns the message number and reason of each pending dead letter.
    fn dead(&self) -> Vec<(u64, Reason)> {
        self.state.dead_letters(usize::MAX).into_iter().map(|letter| (letter.number.0, letter.reason)).collect()
    }
}

fn with_dead_letters(rules: Rules) -> Rules {
    Rules { dead_letters: Some(DeadLetters { exchange: "dlx".into(), routing_key: None, waited: false }), ..rules }
}

fn publish(ttl: Option<u64>, priority: u8) -> Operation {
    let message = Message {
        exchange: String::new(),
        routing_key: "q".into(),
        properties: Bytes::new(),
        body: Bytes::from_static(b"body"),
    };
    Operation::PublishOn { channel: 1, message, ttl, priority }
}

fn get() -> Operation {
    Operation::Get { channel: 1, acks: Acks::Manual }
}

fn attach(consumer: u64, prefetch: Option<u32>) -> Operation {
    Operation::Attach { channel: 1, consumer, prefetch, acks: Acks::Manual }
}

fn settle(numbers: &[u64], settle: Settle) -> Operation {
    Operation::Settle { channel: 1, messages: numbers.iter().copied().map(MessageNumber).collect(), settle }
}

fn fetched_number(outcome: &Outcome) -> Option<u64> {
    let Outcome::Got { delivery, .. } = outcome else { panic!("{outcome:?}") };
    delivery.as_ref().map(|delivery| delivery.number.0)
}

#[test]
fn messages_expire_at_the_head_and_the_shorter_ttl_applies() {
    let mut queue = TestQueue::new(with_dead_letters(Rules { ttl: Some(100), ..Rules::default() }));
    queue.run(1000, vec![publish(None, 0), publish(Some(10), 0), publish(Some(500), 0)]);
    assert_eq!(queue.state.due_at(), Some(1100));
    queue.run(1050, vec![Operation::Tick]);
    assert_eq!(queue.dead(), [], "the second one waits behind the first");
    queue.run(1100, vec![Operation::Tick]);
    assert_eq!(queue.dead(), [1, 2, 3].map(|number| (number, Reason::Expired)));
    let buried = queue.run(1100, vec![Operation::Bury { messages: vec![MessageNumber(1), MessageNumber(2)] }]);
    assert!(buried.contains(&Effect::Settled { message: MessageNumber(1) }));
    assert_eq!(queue.dead(), [(3, Reason::Expired)]);
}

#[test]
fn requeue_keeps_the_ttl_and_zero_ttl_reaches_a_waiting_consumer() {
    let mut queue = TestQueue::new(Rules::default());
    queue.run(1000, vec![publish(Some(50), 0), get()]);
    queue.run(1060, vec![settle(&[1], Settle::Requeue)]);
    assert_eq!(fetched_number(&queue.outcome(1060, get())), None);
    queue.run(1070, vec![publish(Some(0), 0)]);
    assert_eq!(fetched_number(&queue.outcome(1070, get())), None);
    let effects = queue.run(1080, vec![attach(1, None), publish(Some(0), 0)]);
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Deliver { .. })), "{effects:?}");
}

#[test]
fn overflow_drops_the_head_or_rejects_the_publish() {
    let full = |overflow| Rules { length_max: Some(2), overflow, ..Rules::default() };
    let three = || vec![publish(None, 0), publish(None, 0), publish(None, 0)];
    let mut drops = TestQueue::new(with_dead_letters(full(Overflow::DropHead)));
    drops.run(1, three());
    assert_eq!(drops.dead(), [(1, Reason::Length)]);
    for (overflow, dead) in [(Overflow::Reject, vec![]), (Overflow::RejectToDeadLetters, vec![(3, Reason::Length)])] {
        let mut refuses = TestQueue::new(with_dead_letters(full(overflow)));
        refuses.run(1, vec![publish(None, 0), publish(None, 0)]);
        assert_eq!(refuses.outcome(1, publish(None, 0)), Outcome::Full);
        assert_eq!((refuses.dead(), refuses.state.ready_count()), (dead, 2));
    }
    let mut by_bytes = TestQueue::new(Rules { bytes_max: Some(9), ..Rules::default() });
    by_bytes.run(1, three());
    assert_eq!(by_bytes.state.ready_count(), 2, "of four bytes each");
    for (transient, taken) in [(true, 2), (false, 3)] {
        let mut refuses =
            TestQueue::new(Rules { bytes_max: Some(9), overflow: Overflow::Reject, transient, ..Rules::default() });
        refuses.run(1, [three(), three()].concat());
        assert_eq!(refuses.state.ready_count(), taken);
    }
}

#[test]
fn a_message_over_the_delivery_limit_is_dead_lettered() {
    let mut queue = TestQueue::new(with_dead_letters(Rules { delivery_limit: Some(1), ..Rules::default() }));
    queue.run(1, vec![publish(None, 0), get(), settle(&[1], Settle::Release), get()]);
    assert_eq!(queue.dead(), []);
    queue.run(1, vec![settle(&[1], Settle::Release)]);
    assert_eq!(queue.dead(), [(1, Reason::DeliveryLimit)]);
}

#[test]
fn single_active_and_exclusive_consumers_are_enforced() {
    let mut queue = TestQueue::new(Rules { single_active: true, ..Rules::default() });
    let served = |effects: Vec<Effect>| -> Vec<u64> {
        let to = |effect| if let Effect::Deliver { to, .. } = effect { Some(to.consumer) } else { None };
        effects.into_iter().filter_map(to).collect()
    };
    queue.run(1, vec![attach(1, Some(1)), attach(2, None)]);
    assert_eq!(served(queue.run(1, vec![publish(None, 0), publish(None, 0)])), [1], "the other one waits");
    assert_eq!(served(queue.run(1, vec![Operation::Cancel { channel: 1, consumer: 1 }])), [2]);

    queue.run(1, vec![attach(3, None), set_rules(&Rules::default())]);
    assert_eq!(served(queue.run(1, vec![publish(None, 0), publish(None, 0)])), [2, 3], "a policy has ended it");
    queue.run(1, vec![set_rules(&Rules { single_active: true, ..Rules::default() })]);
    assert_eq!(served(queue.run(1, vec![publish(None, 0), publish(None, 0)])), [2, 2]);

    let alone =
        |consumer| Operation::AttachAlone { channel: 1, consumer, prefetch: None, acks: Acks::Manual, priority: 0 };
    let mut queue = TestQueue::new(Rules::default());
    assert_eq!([queue.outcome(1, alone(1)), queue.outcome(1, attach(2, None))], [Outcome::Done, Outcome::InUse]);
    queue.run(1, vec![Operation::Cancel { channel: 1, consumer: 1 }]);
    assert_eq!([queue.outcome(1, attach(2, None)), queue.outcome(1, alone(1))], [Outcome::Done, Outcome::InUse]);
}

#[test]
fn expiring_and_auto_delete_queues_are_deleted_when_unused() {
    let mut queue = TestQueue::new(Rules { expires: Some(100), ..Rules::default() });
    queue.run(1000, vec![Operation::Begin]);
    queue.run(1050, vec![get()]);
    queue.run(1100, vec![Operation::Tick]);
    assert_eq!((queue.state.has_ended(), queue.state.due_at()), (false, Some(1150)));
    queue.run(1100, vec![attach(1, None)]);
    assert_eq!(queue.state.due_at(), None, "the queue has a consumer");
    queue.run(5000, vec![Operation::Tick, Operation::Cancel { channel: 1, consumer: 1 }]);
    queue.run(5100, vec![Operation::Tick]);
    assert!(queue.state.has_ended());

    let mut queue = TestQueue::new(Rules { auto_delete: true, ..Rules::default() });
    queue.run(1, vec![attach(1, None), attach(2, None), Operation::Cancel { channel: 1, consumer: 1 }]);
    assert!(!queue.state.has_ended());
    queue.run(1, vec![Operation::CloseChannel { channel: 1 }]);
    assert!(queue.state.has_ended());
}

#[test]
fn new_rules_apply_immediately_and_drop_dead_letters_without_a_target() {
    let mut queue = TestQueue::new(with_dead_letters(Rules { length_max: Some(3), ..Rules::default() }));
    queue.run(1000, vec![publish(None, 0), publish(None, 0), publish(None, 0), publish(None, 0)]);
    let shorter = with_dead_letters(Rules { length_max: Some(1), ttl: Some(50), ..Rules::default() });
    queue.run(1000, vec![set_rules(&shorter), publish(None, 0)]);
    assert_eq!(queue.dead(), [1, 2, 3, 4].map(|number| (number, Reason::Length)));
    queue.run(1050, vec![Operation::Tick]);
    assert_eq!(queue.dead().last(), Some(&(5, Reason::Expired)));
    let effects = queue.run(1050, vec![set_rules(&Rules::default()), publish(None, 0), publish(None, 0)]);
    let settled = effects.iter().filter(|effect| matches!(effect, Effect::Settled { .. })).count();
    assert_eq!((settled, queue.dead(), queue.state.ready_count()), (5, vec![], 2));
    assert_eq!(
        QueueState::restore(&queue.state.snapshot()).expect("the snapshot is valid").policy_arguments,
        queue.state.policy_arguments
    );
}

/// Returns the operation that switches a queue to `rules`.
fn set_rules(rules: &Rules) -> Operation {
    let number = |name: &'static str, number: Option<u64>| Some((name, Value::Integer(i64::try_from(number?).ok()?)));
    let overflow = match rules.overflow {
        Overflow::DropHead => "drop-head",
        Overflow::Reject => "reject-publish",
        Overflow::RejectToDeadLetters => "reject-publish-dlx",
    };
    let arguments = [
        number("x-message-ttl", rules.ttl),
        number("x-max-length", rules.length_max),
        number("x-max-length-bytes", rules.bytes_max),
        number("x-delivery-limit", rules.delivery_limit.map(u64::from)),
        number("x-max-priority", Some(rules.priority_max.into())),
        Some(("x-single-active-consumer", Value::Bool(rules.single_active))),
        Some(("x-overflow", Value::text(overflow))),
        rules.dead_letters.as_ref().map(|letters| ("x-dead-letter-exchange", Value::text(&letters.exchange))),
    ];
    let arguments = arguments.into_iter().flatten().map(|(name, value)| (name.to_owned(), value)).collect();
    Operation::Rule { arguments }
}

fn rules() -> impl Strategy<Value = Rules> {
    let overflow = prop_oneof![
        2 => Just(Overflow::DropHead),
        1 => Just(Overflow::Reject),
        1 => Just(Overflow::RejectToDeadLetters),
    ];
    (of(0..50_u64), of(0..5_u64), of(0..20_u64), overflow, of(0..3_u32), 0..3_u8, any::<bool>(), any::<bool>())
        .prop_map(
            |(ttl, length_max, bytes_max, overflow, delivery_limit, priority_max, single_active, dead_letters)| {
                let rules = Rules {
                    ttl,
                    length_max,
                    bytes_max,
                    overflow,
                    delivery_limit,
                    priority_max,
                    single_active,
                    ..Rules::default()
                };
                if dead_letters { with_dead_letters(rules) } else { rules }
            },
        )
}

fn operation() -> impl Strategy<Value = Operation> {
    let numbers = || vec(1..25_u64, 0..4);
    let how = prop_oneof![
        Just(Settle::Ack),
        Just(Settle::Drop),
        Just(Settle::Requeue),
        Just(Settle::Release),
        Just(Settle::Unseen)
    ];
    prop_oneof![
        6 => (of(0..60_u64), 0..4_u8).prop_map(|(ttl, priority)| publish(ttl, priority)),
        2 => (1..4_u64, of(0..3_u32)).prop_map(|(consumer, prefetch)| attach(consumer, prefetch)),
        1 => (1..4_u64, of(0..3_u32)).prop_map(|(consumer, prefetch)| Operation::Limit { channel: 1, consumer, prefetch }),
        1 => (1..4_u64).prop_map(|consumer| Operation::Hold { channel: 1, consumer }),
        1 => (1..4_u64).prop_map(|consumer| Operation::Cancel { channel: 1, consumer }),
        2 => Just(get()),
        4 => (numbers(), how).prop_map(|(numbers, how)| settle(&numbers, how)),
        1 => Just(Operation::CloseChannel { channel: 1 }),
        1 => Just(Operation::Tick),
        2 => numbers().prop_map(|numbers| Operation::Bury { messages: numbers.into_iter().map(MessageNumber).collect() }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    /// For any rules: each message is in exactly one state and is settled at most once, no expired message is
    /// delivered, a full queue does not grow, and a replica restored from a snapshot behaves identically.
    #[test]
    #[ignore = "second tier: slow"]
    fn every_message_is_accounted_for_and_replicas_agree(
        rules in rules(),
        steps in vec((0..30_u64, operation(), proptest::bool::weighted(0.2)), 0..80),
        policies in vec((0..80_usize, rules()), 0..4),
    ) {
        let mut queue = TestQueue::new(rules.clone());
        let mut other = QueueState::following(rules.clone());
        let mut now = 1000;
        let mut settled = BTreeSet::new();
        let mut expiries: BTreeMap<u64, u64> = BTreeMap::new();
        for (step, (passed, mut operation, snapshot)) in steps.into_iter().enumerate() {
            if let Some((_, policy)) = policies.iter().find(|(at, _)| *at == step) {
                operation = set_rules(policy);
            }
            now += passed;
            let before = queue.state.number_last();
            let ttl = if let Operation::PublishOn { ttl, .. } = &operation { *ttl } else { None };
            let command = Command { session: SESSION, first: queue.next, operations: vec![operation.clone()] };
            let effects = queue.run(now, vec![operation]);
            let rules = queue.state.rules();
            prop_assert_eq!(&other.apply_at(Some(now), EnabledBug::NONE, command.clone()), &effects);
            if queue.state.number_last() > before {
                let ttl = ttl.into_iter().chain(rules.ttl).min();
                expiries.extend(ttl.map(|ttl| (before + 1, now + ttl)));
            }
            for effect in &effects {
                match effect {
                    Effect::Settled { message } => prop_assert!(settled.insert(message.0), "settled twice"),
                    Effect::Assigned { message, .. } if message.0 <= before => {
                        prop_assert!(expiries.get(&message.0).is_none_or(|at| *at > now), "handed out too late");
                    }
                    _ => {}
                }
            }
            let messages = &queue.state.messages;
            let mut places: Vec<u64> = messages.ready().keys().map(|(.., number)| number.0).collect();
            places.extend(messages.held().keys().chain(messages.dead().keys()).map(|number| number.0));
            places.extend(&settled);
            places.sort_unstable();
            prop_assert!(places.into_iter().eq(1..=queue.state.number_last()));
            if rules.overflow == Overflow::DropHead {
                prop_assert!(rules.length_max.is_none_or(|most| queue.state.ready_count() <= most));
            }
            if snapshot {
                let restored = QueueState::restore(&queue.state.snapshot()).expect("its own snapshot");
                other.replace(restored);
            }
            prop_assert_eq!(other.state_hash(), queue.state.state_hash());
        }
    }
}

#[test]
fn delayed_messages_stay_ordered_by_due_time_after_a_snapshot() {
    let (_, spec) = crate::routing::delay_queue("later");
    let mut queue = TestQueue::new(Rules::from(&spec));
    let times = [Some(300), Some(100), None, Some(200)];
    queue.run(1_000, times.map(|ttl| publish(ttl, 0)).into());
    assert_eq!(queue.dead(), [(3, Reason::Expired)], "without a delay it is due at once");
    let snapshot = QueueState::restore(&queue.state.snapshot()).expect("the snapshot is valid");
    queue.state.replace(snapshot);
    assert_eq!(queue.state.due_at(), Some(1_100));
    queue.run(1_250, vec![Operation::Tick]);
    assert_eq!(queue.dead().into_iter().map(|(number, _)| number).collect::<Vec<_>>(), [2, 3, 4]);
    assert_eq!((queue.state.due_at(), queue.state.ready_count()), (Some(1_300), 1));
    // Policies do not affect the queue of a delayed exchange.
    let arguments = spec.arguments.into_iter().chain([("x-message-ttl".to_owned(), Value::Integer(1))]).collect();
    queue.run(1_260, vec![Operation::Rule { arguments }, publish(Some(500), 0)]);
    assert_eq!((queue.state.due_at(), queue.state.ready_count()), (Some(1_300), 2));
}

#[test]
fn a_replicated_queue_with_unacked_messages_is_not_empty() {
    let ends = |transient| {
        let mut queue = TestQueue::new(Rules { transient, ..Rules::default() });
        let get = Operation::Get { channel: 1, acks: Acks::Manual };
        let delete = Operation::Delete { channel: 1, if_empty: true, if_unused: false };
        queue.run(1_000, vec![publish(None, 0), get, delete]);
        queue.state.has_ended()
    };
    assert_eq!((ends(true), ends(false)), (true, false));
}

fn quorum(priority_max: Option<i64>) -> QueueSpec {
    let mut arguments = Arguments::from([("x-queue-type".to_owned(), Value::text("quorum"))]);
    arguments.extend(priority_max.map(|max| ("x-max-priority".to_owned(), Value::Integer(max))));
    QueueSpec { arguments, ..QueueSpec::default() }
}

fn with_mixed_priorities(spec: &QueueSpec) -> TestQueue {
    let mut queue = TestQueue { state: QueueState::declared(spec), next: 1 };
    queue.run(0, [0, 4, 5, 9, 5, 9, 5, 5, 5, 0].map(|priority| publish(None, priority)).into());
    queue
}

/// Gets messages, and restores the queue from a snapshot before each.
fn take(queue: &mut TestQueue, count: usize) -> Vec<u64> {
    let next = |_| {
        queue.state.replace(QueueState::restore(&queue.state.snapshot()).expect("its own snapshot"));
        fetched_number(&queue.outcome(0, get()))
    };
    (0..count).filter_map(next).collect()
}

#[test]
fn only_a_new_quorum_queue_without_a_maximum_serves_two_priorities_in_turns() {
    for (spec, order) in [
        (quorum(None).with_quorum_defaults(), [3, 4, 1, 5, 6, 2, 7, 8, 9, 10]),
        (quorum(Some(9)).with_quorum_defaults(), [4, 6, 3, 5, 7, 8, 9, 2, 1, 10]),
        (quorum(Some(0)).with_quorum_defaults(), [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]),
        (quorum(None), [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]),
    ] {
        assert_eq!(take(&mut with_mixed_priorities(&spec), 10), order, "{spec:?}");
    }
}

#[test]
fn requeued_messages_of_both_priorities_come_first_and_use_no_turn() {
    let mut queue = with_mixed_priorities(&quorum(None).with_quorum_defaults());
    assert_eq!(take(&mut queue, 3), [3, 4, 1]);
    queue.run(0, vec![settle(&[1, 4], Settle::Requeue)]);
    assert_eq!(take(&mut queue, 5), [1, 4, 5, 6, 2]);
}
