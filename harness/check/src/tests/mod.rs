//! For each checker, histories that it must reject and nearly identical histories that it must accept.

mod changes;
mod client;
mod client_liveness;
mod commit_progress;
mod confirms;
mod false_positives;
mod fifo;
mod from_clients;
mod graceful_stop;
mod ignored_settles;
mod leaderless;
mod liveness;
mod lock;
mod ownership;
mod probation;
mod queue;
mod queue_types;
mod quorum;
mod raft_log;
mod replicas;
mod rules;
mod settles;
mod slow_shutdown;
mod stalled_disk;
mod streams;
mod stuck_dead_letters;
mod subjects;
mod temporary;
mod topology;
mod two_priorities;
mod unfinished_removal;
mod unreclaimed_space;
mod voter_data_loss;

use std::collections::BTreeMap;

use ferret_events::{
    ChannelId, ClientId, Connection, Delivery, Event, EventKind, History, MessageId, Nanos, NodeDown, PublishOutcome,
    QueueId, Settle, Victim,
};
use ferret_record::{InvariantResult, InvariantVerdict};
use warren_platform::{GroupId, LogIndex, NodeId, Observation, RecoveredState, Term};

use super::{CheckConfig, Invariant, LivenessCheck, checker::check};

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);
const GROUP: GroupId = GroupId(2);
const ORDERS: QueueId = QueueId(0);
const OTHER: QueueId = QueueId(1);

/// Channels 0 to 3 are open from the start, and channel N belongs to client N. Channels 0 and 1 are the publishers'.
const PUB: ChannelId = ChannelId(0);
const CON: ChannelId = ChannelId(2);
const CON_2: ChannelId = ChannelId(3);

/// Returns the id of pub-1's first attempt to publish `sequence`.
fn m(sequence: u64) -> MessageId {
    MessageId { publisher: ClientId(0), sequence, attempt: 1 }
}

fn retry(sequence: u64, attempt: u32) -> MessageId {
    MessageId { attempt, ..m(sequence) }
}

/// Returns the id of pub-2's first attempt to publish `sequence`.
fn m2(sequence: u64) -> MessageId {
    MessageId { publisher: ClientId(1), ..m(sequence) }
}

/// A builder for test histories. Each event advances time by one millisecond.
struct Story {
    history: History,
    now: u64,
    tags: BTreeMap<ChannelId, u64>,
    bound: std::time::Duration,
}

fn story() -> Story {
    let names = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
    let history = History {
        clients: names(&["pub-1", "pub-2", "con-1", "con-2"]),
        queues: names(&["orders", "other"]),
        nodes: vec![N1, N2, N3],
        faults: names(&["isolate n1 for 2 s"]),
        // A test of an unaccepted loss clears this.
        conditions: ferret_events::conditions::Conditions {
            accepted_losses: (0..8).map(ferret_events::QueueId).collect(),
            ..Default::default()
        },
        ..History::default()
    };
    let mut story = Story { history, now: 0, tags: BTreeMap::new(), bound: std::time::Duration::from_secs(5) };
    for node in [N1, N2, N3] {
        story = story.up(node);
    }
    for (client, node) in [(0, N1), (1, N2), (2, N1), (3, N3)] {
        story = story.opened(client, ChannelId(client), node);
    }
    story
}

impl Story {
    fn event(mut self, kind: EventKind) -> Self {
        self.now += 1_000_000;
        self.history.events.push(Event { at: Nanos(self.now), kind });
        self
    }

    /// Advances time without recording an event.
    fn wait(mut self, seconds: u64) -> Self {
        self.now += seconds * 1_000_000_000;
        self
    }

    fn opened(self, client: u32, channel: ChannelId, node: NodeId) -> Self {
        self.event(EventKind::ChannelOpened { client: ClientId(client), channel, node, connection: Connection::New })
    }

    /// Records that `channel` is lost in a client crash, which the checkers accept without a fault.
    fn lost(self, channel: ChannelId) -> Self {
        self.lost_with(channel, "the client crashed")
    }

    fn lost_with(self, channel: ChannelId, reason: &str) -> Self {
        self.event(EventKind::ChannelLost { channel, reason: reason.to_owned() })
    }

    /// Records the start of fault 0, which affects `victims`.
    fn begin_fault(self, victims: &[Victim]) -> Self {
        let began = self.event(EventKind::FaultBegan { fault: 0 });
        victims.iter().fold(began, |story, &victim| story.event(EventKind::FaultHits { fault: 0, victim }))
    }

    fn end_fault(self) -> Self {
        self.event(EventKind::FaultEnded { fault: 0 })
    }

    fn publish(self, message: MessageId) -> Self {
        self.publish_to(ORDERS, message)
    }

    fn publish_to(self, queue: QueueId, message: MessageId) -> Self {
        let channel = ChannelId(message.publisher.0);
        self.event(EventKind::Publish { message, queue, channel })
    }

    fn outcome(self, message: MessageId, outcome: PublishOutcome) -> Self {
        self.event(EventKind::PublishOutcome { message, outcome })
    }

    fn confirm(self, message: MessageId) -> Self {
        self.outcome(message, PublishOutcome::Confirmed)
    }

    /// Records a publish and its confirm.
    fn put(self, message: MessageId) -> Self {
        self.publish(message).confirm(message)
    }

    fn subscribe(self, channel: ChannelId, prefetch: u16) -> Self {
        self.event(EventKind::Subscribe { channel, queue: ORDERS, prefetch, no_ack: false })
    }

    fn subscribe_no_ack(self, channel: ChannelId) -> Self {
        self.event(EventKind::Subscribe { channel, queue: ORDERS, prefetch: 0, no_ack: true })
    }

    fn delivery(&mut self, channel: ChannelId, message: Option<MessageId>, redelivered: bool) -> Delivery {
        let tag = self.tags.entry(channel).or_insert(0);
        *tag += 1;
        Delivery { message, redelivered, delivery_count: None, tag: *tag }
    }

    fn deliver(mut self, channel: ChannelId, message: MessageId) -> Self {
        let delivery = self.delivery(channel, Some(message), false);
        self.event(EventKind::Deliver { channel, queue: ORDERS, delivery })
    }

    fn redeliver(mut self, channel: ChannelId, message: MessageId) -> Self {
        let delivery = self.delivery(channel, Some(message), true);
        self.event(EventKind::Deliver { channel, queue: ORDERS, delivery })
    }

    fn get(self, channel: ChannelId) -> Self {
        self.event(EventKind::Get { channel, queue: ORDERS, no_ack: false })
    }

    fn get_no_ack(self, channel: ChannelId) -> Self {
        self.event(EventKind::Get { channel, queue: ORDERS, no_ack: true })
    }

    fn get_ok(mut self, channel: ChannelId, message: MessageId) -> Self {
        let delivery = Some(self.delivery(channel, Some(message), false));
        self.event(EventKind::GetReply { channel, queue: ORDERS, delivery })
    }

    fn get_ok_redelivered(mut self, channel: ChannelId, message: MessageId) -> Self {
        let delivery = Some(self.delivery(channel, Some(message), true));
        self.event(EventKind::GetReply { channel, queue: ORDERS, delivery })
    }

    /// Records a redelivery with delivery count `count`.
    fn redeliver_with_count(mut self, channel: ChannelId, message: MessageId, count: u32) -> Self {
        let delivery = Delivery { delivery_count: Some(count), ..self.delivery(channel, Some(message), true) };
        self.event(EventKind::Deliver { channel, queue: ORDERS, delivery })
    }

    fn get_empty(self, channel: ChannelId) -> Self {
        self.event(EventKind::GetReply { channel, queue: ORDERS, delivery: None })
    }

    fn ack(self, channel: ChannelId, tag: u64) -> Self {
        self.event(EventKind::Settle { channel, tag, settle: Settle::Ack { multiple: false } })
    }

    fn ack_up_to(self, channel: ChannelId, tag: u64) -> Self {
        self.event(EventKind::Settle { channel, tag, settle: Settle::Ack { multiple: true } })
    }

    fn requeue(self, channel: ChannelId, tag: u64) -> Self {
        self.event(EventKind::Settle { channel, tag, settle: Settle::Nack { requeue: true, multiple: false } })
    }

    fn up(self, node: NodeId) -> Self {
        self.event(EventKind::NodeUp { node })
    }

    fn down(self, node: NodeId, how: NodeDown) -> Self {
        self.event(EventKind::NodeDown { node, how })
    }

    /// Records that `node` loses power and restarts with an empty disk.
    fn wiped(self, node: NodeId) -> Self {
        self.down(node, NodeDown::PowerLost).event(EventKind::SyncedDataLost { node }).up(node)
    }

    fn observe(self, node: NodeId, observation: Observation) -> Self {
        self.event(EventKind::Observed { node, observation })
    }

    fn healed(self) -> Self {
        self.event(EventKind::Healed)
    }

    fn drained(self) -> Self {
        self.event(EventKind::DrainEnded { complete: true, reason: String::new() })
    }

    /// Records a drain that has found nothing for longer than a message can be under way, up to its last pass.
    fn last_round(self) -> Self {
        self.event(EventKind::DrainBegan).wait(20).event(EventKind::DrainBegan)
    }

    fn drain_failed(self) -> Self {
        self.event(EventKind::DrainEnded { complete: false, reason: "n3 did not answer".to_owned() })
    }

    fn result(&self, invariant: Invariant) -> InvariantResult {
        let config = CheckConfig { liveness_bound: self.bound };
        let result = check(&self.history, &config, &[invariant]).remove(0);
        let names_check = invariant == Invariant::Liveness && result.verdict() == InvariantVerdict::Violated;
        assert_eq!(violated_check(&result).is_some(), names_check, "{:?}", result.explanation);
        subjects::assert_complete(&self.history, &result);
        result
    }

    #[track_caller]
    fn has_verdict(&self, invariant: Invariant, verdict: InvariantVerdict) -> InvariantResult {
        let result = self.result(invariant);
        assert_eq!(result.verdict(), verdict, "{:?}", result.explanation);
        result
    }

    #[track_caller]
    fn accepted(&self, invariant: Invariant) {
        assert!(self.has_verdict(invariant, InvariantVerdict::Holds).checked > 0);
    }

    /// Asserts that `invariant` is violated, with a witness and an explanation that contains `text`.
    #[track_caller]
    fn rejected(&self, invariant: Invariant, text: &str) -> InvariantResult {
        let result = self.has_verdict(invariant, InvariantVerdict::Violated);
        let explanation = result.explanation.clone().unwrap_or_default();
        assert!(explanation.contains(text), "{explanation}");
        assert!(!result.witness.is_empty());
        assert!(result.witness.is_sorted_by_key(|event| event.at_ns));
        result
    }
}

/// Returns the observation that a node opened the Raft group of `orders`.
fn opened() -> Observation {
    Observation::GroupOpened { group: GROUP, queue: "orders".to_owned() }
}

fn leader(term: u64) -> Observation {
    Observation::BecameLeader { group: GROUP, term: Term(term) }
}

fn appended(index: u64, term: u64, hash: u64) -> Observation {
    Observation::Appended { group: GROUP, index: LogIndex(index), term: Term(term), hash }
}

fn committed(index: u64, term: u64) -> Observation {
    Observation::Committed { group: GROUP, index: LogIndex(index), term: Term(term) }
}

fn applied(index: u64, term: u64, hash: u64, state_hash: u64) -> Observation {
    Observation::Applied { group: GROUP, index: LogIndex(index), term: Term(term), hash, state_hash }
}

fn snapshot(index: u64, term: u64, state_hash: u64) -> Observation {
    Observation::SnapshotInstalled { group: GROUP, index: LogIndex(index), term: Term(term), state_hash }
}

/// Returns the observation that `message` is assigned to `channel` of n1. `consumer` is `None` for a get.
fn assigned(message: u64, channel: u64, consumer: Option<u64>, count: u32) -> Observation {
    Observation::Assigned { group: GROUP, message, owner: N1, channel, consumer, count }
}

fn requeued(message: u64) -> Observation {
    Observation::Requeued { group: GROUP, message }
}

fn settled(message: u64) -> Observation {
    Observation::Settled { group: GROUP, message }
}

fn enqueued(last: u64) -> Observation {
    Observation::Enqueued { group: GROUP, last }
}

fn delivered(message: u64, channel: u64, count: u32, tag: u64) -> Observation {
    Observation::Delivered { group: GROUP, message, channel, count, tag }
}

/// Records that `node` applies `entries`, starting at index 1. Each entry is given as the list of its effects.
fn apply_entries(story: Story, node: NodeId, entries: &[&[Observation]]) -> Story {
    (1..).zip(entries).fold(story, |story, (index, facts)| {
        let story = facts.iter().fold(story, |story, fact| story.observe(node, fact.clone()));
        story.observe(node, applied(index, 1, index, index))
    })
}

fn recovered(term: u64, vote: Option<NodeId>, last: (u64, u64)) -> Observation {
    Observation::Recovered(Box::new(RecoveredState {
        group: GROUP,
        term: Term(term),
        vote,
        commit: LogIndex(0),
        snapshot: (LogIndex(0), Term(0)),
        last: (LogIndex(last.0), Term(last.1)),
    }))
}

#[test]
fn every_invariant_is_found_by_its_name_and_an_empty_history_decides_nothing() {
    let results = check(&History::default(), &CheckConfig::default(), &Invariant::ALL);
    for (invariant, result) in Invariant::ALL.into_iter().zip(results) {
        assert_eq!(Invariant::from_name(invariant.name()), Some(invariant));
        assert_eq!(result.name, invariant.name());
        let open =
            if invariant == Invariant::Liveness { InvariantVerdict::Undecided } else { InvariantVerdict::Vacuous };
        assert_eq!(result.verdict(), open, "{}", result.name);
        assert_eq!(result.checked, 0);
    }
    assert_eq!(Invariant::from_name("no-such"), None);
}

#[test]
fn a_liveness_violation_names_its_check_and_keeps_the_name_of_the_result() {
    let story = story().lost_with(PUB, "end of stream").healed().wait(20).drained();
    let result = story.rejected(Invariant::Liveness, " [liveness/unexplained-disconnect]");
    assert!(result.violation().prose.contains("liveness is violated"));
}

#[test]
fn a_witness_names_the_faults_that_overlap_it() {
    let story = story().publish(m(1)).event(EventKind::FaultBegan { fault: 0 });
    let story = story.confirm(m(1)).event(EventKind::FaultEnded { fault: 0 }).drained();
    let result = story.rejected(Invariant::NoConfirmedLoss, "pub-1/1 was confirmed");
    let faults: Vec<_> = result.witness.iter().filter(|event| event.who == "faults").map(|e| e.what.as_str()).collect();
    assert_eq!(faults, ["began: isolate n1 for 2 s", "ended: isolate n1 for 2 s"]);
}

/// Returns the check of `liveness` that a result reports.
fn violated_check(result: &InvariantResult) -> Option<LivenessCheck> {
    LivenessCheck::from_name(&result.finding.kind).filter(|_| result.has_occurred())
}
