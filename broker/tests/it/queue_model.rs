//! Compares the queue with a naive reference model, and queue replicas with each other.

mod naive;

use std::{collections::BTreeMap, future::Future};

use bytes::Bytes;
use naive::Naive;
use proptest::prelude::*;
use warren::{
    platform::NodeId,
    queue::{
        Acks, ChannelKey, Command, ConsumerKey, Effect, Message, MessageNumber, Operation, Outcome, PAGE_BYTES,
        QueueState, Settle,
    },
    session::Session,
    storage::Pages,
};

use crate::memory::MemoryDisk;

const NODES: u64 = 2;

fn session(node: u64, incarnation: u64) -> Session {
    Session { node: NodeId(node), incarnation }
}

fn message(body: &[u8]) -> Message {
    Message {
        exchange: String::new(),
        routing_key: "orders".to_owned(),
        properties: Bytes::from_static(b"p"),
        body: Bytes::copy_from_slice(body),
    }
}

fn acks() -> impl Strategy<Value = Acks> {
    prop_oneof![4 => Just(Acks::Manual), 1 => Just(Acks::Automatic)]
}

fn operation() -> impl Strategy<Value = Operation> {
    let channel = || 1..4_u64;
    let settle = prop_oneof![4 => Just(Settle::Ack), 1 => Just(Settle::Drop), 2 => Just(Settle::Requeue), 1 => Just(Settle::Release), 1 => Just(Settle::Unseen)];
    let numbers = proptest::collection::vec((1..30_u64).prop_map(MessageNumber), 0..5);
    let prefetch = proptest::option::of(0..4_u32);
    prop_oneof![
        1 => Just(Operation::Start),
        1 => Just(Operation::Begin),
        8 => (channel(), any::<u8>())
            .prop_map(|(channel, body)| Operation::Publish { channel, message: message(&[body]) }),
        3 => (channel(), 1..4_u64, prefetch, acks()).prop_map(|(channel, consumer, prefetch, acks)| {
            Operation::Attach { channel, consumer, prefetch, acks }
        }),
        1 => (channel(), 1..4_u64, proptest::option::of(0..4_u32), acks(), -1..3_i32).prop_map(
            |(channel, consumer, prefetch, acks, priority)| {
                Operation::AttachFirst { channel, consumer, prefetch, acks, priority }
            }
        ),
        1 => (channel(), 1..4_u64).prop_map(|(channel, consumer)| Operation::Cancel { channel, consumer }),
        1 => (channel(), 1..4_u64, proptest::option::of(0..4_u32))
            .prop_map(|(channel, consumer, prefetch)| Operation::Limit { channel, consumer, prefetch }),
        1 => (channel(), 1..4_u64).prop_map(|(channel, consumer)| Operation::Hold { channel, consumer }),
        2 => (channel(), acks()).prop_map(|(channel, acks)| Operation::Get { channel, acks }),
        6 => (channel(), numbers, settle)
            .prop_map(|(channel, messages, settle)| Operation::Settle { channel, messages, settle }),
        1 => channel().prop_map(|channel| Operation::CloseChannel { channel }),
        1 => channel().prop_map(|channel| Operation::Purge { channel }),
        1 => channel().prop_map(|channel| Operation::Count { channel }),
        1 => (1..=NODES, 1..4_u64)
            .prop_map(|(node, incarnation)| Operation::NodeLost { lost: session(node, incarnation) }),
        1 => (1..=NODES, 1..4_u64).prop_map(|(node, incarnation)| Operation::GiveUp { lost: session(node, incarnation) }),
        1 => (channel(), proptest::bool::weighted(0.95), proptest::bool::weighted(0.95))
            .prop_map(|(channel, if_empty, if_unused)| Operation::Delete { channel, if_empty, if_unused }),
    ]
}

/// A generated command. `offset` shifts its first sequence number to produce a duplicate or a gap.
#[derive(Clone, Debug)]
struct GeneratedCommand {
    node: u64,
    restart: bool,
    outdated: bool,
    offset: i64,
    operations: Vec<Operation>,
    /// Whether the third replica is restored from a snapshot of the first before this command.
    snapshot: bool,
}

fn sent() -> impl Strategy<Value = GeneratedCommand> {
    let offset = prop_oneof![12 => Just(0_i64), 2 => -3..0_i64, 1 => 1..3_i64];
    let operations = proptest::collection::vec(operation(), 0..6);
    let rare = || proptest::bool::weighted(0.05);
    (1..=NODES, rare(), rare(), offset, operations, proptest::bool::weighted(0.2)).prop_map(
        |(node, restart, outdated, offset, operations, snapshot)| GeneratedCommand {
            node,
            restart,
            outdated,
            offset,
            operations,
            snapshot,
        },
    )
}

/// Assigns sessions and sequence numbers to the generated commands.
fn commands(sent: &[GeneratedCommand]) -> Vec<Command> {
    let mut nodes: BTreeMap<u64, (u64, u64)> = (1..=NODES).map(|node| (node, (1, 0))).collect();
    let mut commands = Vec::new();
    for sent in sent {
        let (incarnation, applied) = nodes.get_mut(&sent.node).expect("all nodes are there");
        if sent.restart {
            *incarnation += 1;
            *applied = 0;
        }
        let session = session(sent.node, *incarnation - u64::from(sent.outdated));
        let first = (*applied + 1).saturating_add_signed(sent.offset);
        let operations = sent.operations.clone();
        if sent.offset <= 0 && first > 0 && !sent.outdated {
            *applied = (*applied).max(first + operations.len() as u64 - 1);
        }
        commands.push(Command { session, first, operations });
    }
    commands
}

fn check_against(model: &Naive, state: &QueueState) -> Result<(), TestCaseError> {
    prop_assert_eq!(state.ready_count(), model.ready());
    prop_assert_eq!(state.ready_count() + state.unacked_count(), model.messages.len() as u64);
    for number in (1..=model.published).map(MessageNumber) {
        let entry = model.messages.iter().find(|entry| entry.number == number);
        prop_assert_eq!(state.holder(number), entry.and_then(|entry| entry.held).map(|(by, _)| by));
    }
    let mut consumers: Vec<ConsumerKey> = model.consumers.iter().map(|consumer| consumer.key).collect();
    consumers.sort_unstable();
    prop_assert_eq!(state.consumers().collect::<Vec<_>>(), consumers);
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 250, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "second tier: slow"]
    fn the_queue_does_what_the_naive_model_does(sent in proptest::collection::vec(sent(), 0..60)) {
        let mut model = Naive::default();
        let mut state = QueueState::default();
        for command in commands(&sent) {
            prop_assert_eq!(state.apply(&command), model.apply(&command));
            check_against(&model, &state)?;
        }
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn replicas_agree_after_a_snapshot_restore_at_any_point(
        sent in proptest::collection::vec(sent(), 0..60),
    ) {
        let [mut first, mut second, mut third] = [(); 3].map(|()| QueueState::default());
        let mut hashes: BTreeMap<Bytes, u64> = BTreeMap::new();
        for (command, sent) in commands(&sent).iter().zip(&sent) {
            if sent.snapshot {
                third = QueueState::restore(&first.snapshot()).expect("it was just taken");
            }
            let effects = first.apply(command);
            prop_assert_eq!(&second.apply(command), &effects);
            prop_assert_eq!(&third.apply(command), &effects);
            let hash = first.state_hash();
            prop_assert_eq!([second.state_hash(), third.state_hash()], [hash, hash]);
            prop_assert_eq!(first.snapshot(), third.snapshot());
            hashes.insert(first.snapshot(), hash);
        }
        // Different states, different hashes.
        let distinct: std::collections::BTreeSet<u64> = hashes.values().copied().collect();
        prop_assert_eq!(distinct.len(), hashes.len());
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn paging_does_not_change_behaviour(
        sent in proptest::collection::vec(sent(), 0..60),
    ) {
        let pages = empty_pages();
        let [mut in_memory, mut paged] = [(); 2].map(|()| QueueState::default());
        for (command, sent) in commands(&sent).iter().zip(&sent) {
            if sent.snapshot {
                paged.page_out(0, &mut |contents, index| pages.put(contents, index));
                prop_assert_eq!((paged.bytes_in_memory(), paged.bytes()), (0, in_memory.bytes()));
                let snapshot = paged.snapshot();
                paged = QueueState::restore_with(&snapshot, |place| pages.recall(place)).expect("it was just taken");
                prop_assert_eq!(paged.snapshot(), snapshot);
            }
            if sent.offset < 0 {
                paged.page_out_last(0, 1, &mut |contents, index| pages.put(contents, index));
            }
            let mut effects = paged.apply(command);
            for effect in &mut effects {
                read_back(&pages, effect);
            }
            prop_assert_eq!(effects, in_memory.apply(command));
            prop_assert_eq!(paged.state_hash(), in_memory.state_hash());
            let first_numbers = |state: &QueueState| state.peek(3).iter().map(|it| it.number).collect::<Vec<_>>();
            prop_assert_eq!(first_numbers(&paged), first_numbers(&in_memory));
            prop_assert_eq!((paged.ready_count(), paged.due_at()), (in_memory.ready_count(), in_memory.due_at()));
        }
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn a_command_that_is_sent_again_changes_nothing(sent in proptest::collection::vec(sent(), 0..40)) {
        let mut state = QueueState::default();
        for command in commands(&sent) {
            state.apply(&command);
            let before = state.state_hash();
            if state.applied(command.session).is_some_and(|applied| applied + 1 >= command.first) {
                prop_assert_eq!(state.apply(&command), []);
            }
            prop_assert_eq!(state.state_hash(), before);
        }
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn reconcile_returns_all_missed_outcomes_and_unacked_deliveries(
        sent in proptest::collection::vec(sent(), 0..60),
        missed in 0..20_u64,
    ) {
        let mut model = Naive::default();
        let mut state = QueueState::default();
        for command in commands(&sent) {
            model.apply(&command);
            state.apply(&command);
        }
        let current: Vec<(Session, u64)> = state.sessions().iter().collect();
        for (session, applied) in current {
            let before = applied.saturating_sub(missed);
            let effects = state.reconcile(session, before);
            let sequences = effects.iter().filter_map(|effect| match effect {
                Effect::Outcome { sequence, .. } => Some(*sequence),
                _ => None,
            });
            prop_assert!(sequences.eq(before + 1..=applied));
            let deliveries: Vec<Effect> =
                effects.iter().filter(|effect| matches!(effect, Effect::Deliver { .. })).cloned().collect();
            let held = model.messages.iter().filter_map(|entry| match entry.held {
                Some((channel, Some(consumer))) if channel.session == session => {
                    Some(Effect::Deliver { to: ConsumerKey { channel, consumer }, delivery: entry.delivery() })
                }
                _ => None,
            });
            prop_assert_eq!(deliveries, held.collect::<Vec<_>>());
        }
    }

    #[test]
    fn restore_never_panics(bytes: Vec<u8>, flip in any::<(usize, u8)>()) {
        let _ = QueueState::restore(&bytes);
        let mut queue = TestQueue::default();
        queue.run(vec![publish(b"a"), publish(b"b"), attach(1, 1, Some(1))]);
        let mut snapshot = queue.state.snapshot().to_vec();
        let at = flip.0 % snapshot.len();
        snapshot[at] ^= flip.1;
        let _ = QueueState::restore(&snapshot);
    }
}

/// Builds a mostly paged-out queue of `count` messages of `bytes` bytes each. Returns it with the size of each page.
fn long_queue(count: u64, bytes: usize, pages: &Pages<MemoryDisk>) -> (QueueState, Vec<usize>) {
    let mut state = QueueState::default();
    let mut sizes = Vec::new();
    let message = message(&vec![7; bytes]);
    for first in 1..=count {
        let operations = vec![Operation::Publish { channel: 1, message: message.clone() }];
        state.apply(&Command { session: session(1, 1), first, operations });
        state.page_out_last(1 << 20, PAGE_BYTES as u64, &mut |contents, index| {
            sizes.push(contents.len());
            // Discard the contents, because these tests never read the pages.
            pages.put(Bytes::new(), index)
        });
    }
    (state, sizes)
}

#[test]
#[ignore = "second tier: slow"]
fn a_long_queue_switches_to_larger_pages() {
    let (_, sizes) = long_queue(2_400, 64 << 10, &empty_pages());
    let (first, later) = sizes.split_at(512);
    assert!(first.iter().all(|bytes| *bytes < 2 * PAGE_BYTES));
    assert!(later.len() > 10 && later.iter().all(|bytes| *bytes >= 2 * PAGE_BYTES), "{later:?}");
}

#[test]
fn a_backlog_fills_its_pages_and_its_snapshot_only_names_them() {
    for (count, bytes) in [(5_000, 1_024), (20_000, 8)] {
        let pages = empty_pages();
        let (mut state, sizes) = long_queue(count, bytes, &pages);
        assert!(sizes.len() >= 8 && sizes.iter().all(|size| *size == sizes[0]), "{bytes} bytes: {sizes:?}");
        assert!(state.bytes_in_memory() / bytes as u64 <= 1_024, "{bytes} bytes: {}", state.bytes_in_memory());
        state.page_out(2 << 20, &mut |contents, index| pages.put(contents, index));
        assert!(state.snapshot().len() < 4_096, "{bytes} bytes: {}", state.snapshot().len());
        assert_eq!(state.ready_count(), count);
    }
}

#[test]
fn a_short_queue_stays_in_memory() {
    let pages = empty_pages();
    let (mut state, sizes) = long_queue(500, 1_024, &pages);
    state.page_out(2 << 20, &mut |contents, index| pages.put(contents, index));
    assert_eq!((sizes.len(), state.bytes_in_memory()), (0, state.bytes()));
}

#[test]
fn purging_a_long_queue_emits_one_range() {
    let (mut state, _) = long_queue(200, 64 << 10, &empty_pages());
    let purge = Command { session: session(1, 1), first: 201, operations: vec![Operation::Purge { channel: 1 }] };
    let effects = state.apply(&purge);
    assert!(effects.len() == 2 && effects.contains(&Effect::SettledAll { numbers: 1..=200 }), "{effects:?}");
    assert_eq!((state.ready_count(), state.bytes()), (0, 0));
    assert_eq!(QueueState::restore(&state.snapshot()).expect("it was just taken").state_hash(), state.state_hash());
}

fn empty_pages() -> Pages<MemoryDisk> {
    let nothing = BTreeMap::new();
    let mut recovering = std::pin::pin!(Pages::recover(MemoryDisk::default(), &nothing));
    match recovering.as_mut().poll(&mut std::task::Context::from_waker(std::task::Waker::noop())) {
        std::task::Poll::Ready(pages) => pages.expect("an empty disk is sound"),
        std::task::Poll::Pending => panic!("a disk in memory waits for nothing"),
    }
}

/// Loads the message of a paged-out delivery from its page.
fn read_back(pages: &Pages<MemoryDisk>, effect: &mut Effect) {
    let (Effect::Deliver { delivery, .. }
    | Effect::Outcome { outcome: Outcome::Got { delivery: Some(delivery), .. }, .. }) = effect
    else {
        return;
    };
    if let Some(spot) = delivery.paged.take() {
        delivery.message = spot.message(&pages.look(spot.page()).expect("nothing was written yet"));
    }
}

/// A queue driven by a single session.
struct TestQueue {
    state: QueueState,
    session: Session,
    next: u64,
}

impl Default for TestQueue {
    fn default() -> Self {
        Self { state: QueueState::default(), session: session(1, 1), next: 1 }
    }
}

impl TestQueue {
    fn run(&mut self, operations: Vec<Operation>) -> Vec<Effect> {
        let first = self.next;
        self.next += operations.len() as u64;
        self.state.apply(&Command { session: self.session, first, operations })
    }

    /// Applies the operations and returns the consumer, message number and redelivered flag of each delivery.
    fn delivered(&mut self, operations: Vec<Operation>) -> Vec<(u64, u64, bool)> {
        let effects = self.run(operations);
        let deliveries = effects.iter().filter_map(|effect| match effect {
            Effect::Deliver { to, delivery } => Some((to.consumer, delivery.number.0, delivery.redelivered)),
            _ => None,
        });
        deliveries.collect()
    }
}

fn publish(body: &[u8]) -> Operation {
    Operation::Publish { channel: 1, message: message(body) }
}

fn attach(channel: u64, consumer: u64, prefetch: Option<u32>) -> Operation {
    Operation::Attach { channel, consumer, prefetch, acks: Acks::Manual }
}

fn settle(channel: u64, numbers: &[u64], settle: Settle) -> Operation {
    let messages = numbers.iter().copied().map(MessageNumber).collect();
    Operation::Settle { channel, messages, settle }
}

#[test]
fn states_that_differ_in_one_thing_only_have_different_hashes() {
    // `idle` only advances the sequence number. It pads all histories to the same length.
    let idle = || Operation::Count { channel: 1 };
    let get = |channel| Operation::Get { channel, acks: Acks::Manual };
    let automatic = || Operation::Attach { channel: 1, consumer: 1, prefetch: None, acks: Acks::Automatic };
    let requeue = || settle(1, &[1], Settle::Requeue);
    let histories = [
        vec![idle(), idle(), idle(), idle()],
        vec![publish(b"a"), Operation::Purge { channel: 1 }, idle(), idle()],
        vec![publish(b"a"), idle(), idle(), idle()],
        vec![publish(b"b"), idle(), idle(), idle()],
        vec![publish(b"a"), get(1), requeue(), idle()],
        vec![publish(b"a"), get(1), requeue(), get(1)],
        vec![publish(b"a"), idle(), idle(), get(1)],
        vec![publish(b"a"), idle(), idle(), get(2)],
        vec![publish(b"a"), idle(), get(1), idle()],
        vec![attach(1, 1, None), idle(), idle(), idle()],
        vec![attach(2, 1, None), idle(), idle(), idle()],
        vec![attach(1, 2, None), idle(), idle(), idle()],
        vec![attach(1, 1, Some(1)), idle(), idle(), idle()],
        vec![automatic(), idle(), idle(), idle()],
        vec![attach(1, 1, None), attach(1, 2, None), idle(), idle()],
        vec![attach(1, 2, None), attach(1, 1, None), idle(), idle()],
    ];
    let mut hashes = BTreeMap::new();
    for (history, incarnation) in histories.into_iter().flat_map(|history| [(history.clone(), 1), (history, 2)]) {
        let mut queue = TestQueue { session: session(1, incarnation), ..TestQueue::default() };
        queue.run(history.clone());
        let same = hashes.insert(queue.state.state_hash(), history.clone());
        assert_eq!(same, None, "the same hash as {history:?}");
    }
}

#[test]
fn a_requeued_message_comes_before_all_fresh_ones_and_is_flagged() {
    let mut queue = TestQueue::default();
    let get = || Operation::Get { channel: 1, acks: Acks::Manual };
    queue.run(vec![publish(b"a"), publish(b"b"), publish(b"c"), get(), get()]);
    queue.run(vec![settle(1, &[2], Settle::Requeue), settle(1, &[1], Settle::Requeue)]);
    assert_eq!(queue.delivered(vec![attach(2, 1, None)]), [(1, 1, true), (1, 2, true), (1, 3, false)]);
}

#[test]
fn consumers_take_turns_and_none_exceeds_its_prefetch() {
    let mut queue = TestQueue::default();
    queue.run(vec![attach(1, 1, Some(1)), attach(1, 2, Some(2)), attach(1, 3, Some(1))]);
    let five = (0..5).map(|_| publish(b"m")).collect();
    assert_eq!(queue.delivered(five), [(1, 1, false), (2, 2, false), (3, 3, false), (2, 4, false)]);
    assert_eq!(queue.delivered(vec![settle(1, &[2], Settle::Ack)]), [(2, 5, false)]);
}

#[test]
fn a_reused_consumer_id_inherits_unacked_messages() {
    let mut queue = TestQueue::default();
    queue.run(vec![publish(b"a"), publish(b"b"), attach(1, 1, Some(1)), Operation::Cancel { channel: 1, consumer: 1 }]);
    assert_eq!(queue.delivered(vec![attach(1, 1, Some(1))]), [], "the first message still counts");
    let holder = ChannelKey { session: queue.session, channel: 1 };
    assert_eq!(queue.state.holder(MessageNumber(1)), Some(holder));
    assert_eq!(queue.delivered(vec![settle(1, &[1], Settle::Ack)]), [(1, 2, false)]);
}

#[test]
fn a_lost_node_is_revoked_and_can_reuse_its_channel() {
    let mut queue = TestQueue::default();
    let lost = queue.session;
    queue.run(vec![Operation::Start, attach(1, 1, None), publish(b"a")]);
    let finder = session(2, 1);
    let operations = vec![Operation::NodeLost { lost }];
    let effects = queue.state.apply(&Command { session: finder, first: 1, operations });
    let channel = ChannelKey { session: lost, channel: 1 };
    assert!(effects.contains(&Effect::Revoked { channel }));
    assert!(effects.contains(&Effect::Requeued { message: MessageNumber(1) }));
    assert_eq!(queue.delivered(vec![publish(b"b")]), []);
    assert_eq!(queue.delivered(vec![attach(1, 1, None)]), [(1, 1, true), (1, 2, false)]);
}

#[test]
fn a_new_incarnation_requeues_unacked_messages_and_fences_the_old_session() {
    let mut queue = TestQueue::default();
    queue.run(vec![publish(b"a"), attach(1, 1, None)]);
    let start = Command { session: session(1, 2), first: 1, operations: vec![Operation::Start] };
    assert!(queue.state.apply(&start).contains(&Effect::Requeued { message: MessageNumber(1) }));
    assert_eq!(queue.run(vec![publish(b"late")]), []);
    assert_eq!((queue.state.ready_count(), queue.state.consumer_count()), (1, 0));
}

#[test]
fn a_get_whose_result_was_missed_is_answered_again_from_the_snapshot() {
    let mut queue = TestQueue::default();
    queue.run(vec![publish(b"a"), Operation::Get { channel: 7, acks: Acks::Manual }]);
    let restored = QueueState::restore(&queue.state.snapshot()).expect("it was just taken");
    let effects = restored.reconcile(queue.session, 1);
    let [Effect::Outcome { sequence: 2, channel: 7, outcome: Outcome::Got { delivery: Some(delivery), .. }, .. }] =
        &effects[..]
    else {
        panic!("{effects:?}")
    };
    assert_eq!(delivery.number, MessageNumber(1));
}
