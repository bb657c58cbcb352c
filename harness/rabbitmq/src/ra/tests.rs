//! Each test sends the reports of a queue with three replicas, and checks the run.

use ferret_events::{
    ChannelId, ClientId, Connection, Event, EventKind, History, MessageId, PublishOutcome, QueueId, conditions::Harm,
};
use ferret_record::InvariantVerdict;
use ferret_scenario::{KnownBug, chain::ReplicaState};
use serde_json::{Value, json};

use super::*;

struct Queue {
    replicas: Replicas,
    statuses: BTreeMap<u64, Value>,
    now: Nanos,
}

impl Queue {
    /// Returns a queue whose leader in term 1 is n1. All replicas have synced and applied entry 1.
    fn new() -> Self {
        let mut replicas = Replicas::default();
        replicas.add_probe(NodeId(1), Visibility::LogsAndStates);
        let mut queue = Self { replicas, statuses: BTreeMap::new(), now: Nanos(0) };
        queue.declare();
        queue
    }

    fn declare(&mut self) {
        self.send(1, &json!({ "declared": { "replicas": ["r1", "r2", "r3"] } }));
        for node in 1..=3 {
            let members = json!({ "index": 0, "voters": [1, 2, 3], "learners": [] });
            let status = json!({
                "role": "follower", "term": 0, "vote": null, "members": members,
                "last": [0, 0], "synced": [0, 0], "snapshot": [0, 0],
            });
            self.statuses.insert(node, status);
            self.restart(node, &json!({}));
        }
        self.elect(1, 1);
        (1..=3).for_each(|node| self.append_and_sync(node, 1..=1, 1));
        (1..=3).for_each(|node| self.apply(node, [1, 1], 7));
    }

    /// Returns a queue in which n2 leads term 2, and n1 has overwritten its synced entries 2 to 9 with one entry.
    fn with_overwritten_tail() -> Self {
        let mut queue = Self::new();
        queue.append_and_sync(1, 2..=9, 1);
        queue.elect(2, 2);
        queue.append_and_sync(2, 2..=3, 2);
        queue.append(1, 2..=2, 2);
        queue
    }

    /// Returns a queue in which n1 has committed entry 2. n2 has reported its append of it, but not its next status.
    fn with_late_status() -> Self {
        let mut queue = Self::new();
        queue.append_and_sync(1, 2..=2, 1);
        queue.begin_append(2, [2, 1]);
        queue.apply(1, [2, 1], 7);
        queue
    }

    fn send(&mut self, node: u64, report: &Value) {
        self.now = Nanos(self.now.0 + 1);
        self.replicas.read(NodeId(node), report.to_string().as_bytes(), self.now);
    }

    fn step(&mut self, node: u64, step: &Value) {
        self.send(node, &json!({ "step": { "id": format!("r{node}"), "step": step } }));
    }

    fn changed_status(&mut self, node: u64, changes: &Value) -> Value {
        let status = self.statuses.get_mut(&node).unwrap();
        status.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        status.clone()
    }

    fn set(&mut self, node: u64, changes: &Value) {
        let status = self.changed_status(node, changes);
        self.step(node, &json!({ "status": status }));
    }

    fn restart(&mut self, node: u64, changes: &Value) {
        let status = self.changed_status(node, changes);
        let id = format!("r{node}");
        let started = json!({ "id": id, "name": "%2F_q", "vhost": "/", "queue": "q", "status": status });
        self.send(node, &json!({ "started": started }));
    }

    fn elect(&mut self, node: u64, term: u64) {
        (1..=3).for_each(|node| self.set(node, &json!({ "term": term })));
        self.set(node, &json!({ "role": "candidate" }));
        self.set(node, &json!({ "role": "leader" }));
    }

    fn begin_append(&mut self, node: u64, position: [u64; 2]) {
        self.step(node, &json!({ "append": { "position": position, "hash": position[0] } }));
    }

    fn append(&mut self, node: u64, indexes: std::ops::RangeInclusive<u64>, term: u64) {
        for index in indexes.clone() {
            self.begin_append(node, [index, term]);
        }
        self.set(node, &json!({ "last": [indexes.end(), term] }));
    }

    fn append_and_sync(&mut self, node: u64, indexes: std::ops::RangeInclusive<u64>, term: u64) {
        self.append(node, indexes.clone(), term);
        self.set(node, &json!({ "synced": [indexes.end(), term] }));
    }

    fn apply(&mut self, node: u64, position: [u64; 2], state: u64) {
        self.step(node, &json!({ "apply": { "position": position, "hash": position[0] } }));
        self.step(node, &json!({ "state": { "hash": state, "unacked": 0, "dead_letters": 0 } }));
        self.set(node, &json!({}));
    }

    fn acknowledge(&mut self, node: u64, entry: [u64; 2]) {
        let term = self.statuses[&node]["term"].clone();
        self.step(node, &json!({ "acknowledge": { "term": term, "entry": entry } }));
    }

    /// Acknowledges `entry` in answer to a request that ended at the index `repeated`, and had no new entry.
    fn acknowledge_repeated(&mut self, node: u64, entry: [u64; 2], repeated: u64) {
        let term = self.statuses[&node]["term"].clone();
        self.step(node, &json!({ "acknowledge": { "term": term, "entry": entry, "answers_repeated": repeated } }));
    }

    /// Returns the bug that destroyed a committed entry, if there is one.
    fn destroyed_by(&self) -> Option<KnownBug> {
        self.replicas.destruction(&self.check(&KnownBug::ALL).results, Nanos(0)).map(|occurrence| occurrence.bug)
    }

    /// Returns the stalls of a run with these events, whose times are in seconds.
    fn stalls(&self, events: Vec<(u64, EventKind)>) -> Vec<(KnownBug, Harm)> {
        let events = events.into_iter().map(|(seconds, kind)| Event { at: Nanos(seconds * SECOND), kind }).collect();
        let stalls = self.replicas.stalls(&History { events, ..History::default() }, Nanos(0));
        stalls.into_iter().map(|occurrence| (occurrence.bug, occurrence.harm)).collect()
    }

    fn check(&self, accepted: &[KnownBug]) -> check::RaftResults {
        let history = History { nodes: [1, 2, 3].map(NodeId).into(), ..History::default() };
        self.replicas.check(&history, Nanos(0), &accepted.iter().copied().collect())
    }

    /// Returns the names of the violations and the warnings.
    fn reported(&self, accepted: &[KnownBug]) -> Vec<String> {
        assert!(self.replicas.error.is_none(), "{:?}", self.replicas.error);
        self.check(accepted).results.into_iter().filter(|it| it.lost.is_some()).map(|it| it.name).collect()
    }
}

const NOTHING: [&str; 0] = [];
const SECOND: u64 = 1_000_000_000;

#[test]
fn an_append_counts_for_a_commit_although_its_status_is_reported_later() {
    let mut queue = Queue::with_late_status();
    queue.set(2, &json!({ "last": [2, 1] }));
    assert_eq!(queue.reported(&[]), NOTHING);
}

#[test]
fn an_append_counts_for_a_commit_although_a_crash_loses_its_status() {
    let mut queue = Queue::with_late_status();
    queue.restart(2, &json!({ "last": [2, 1], "synced": [2, 1] }));
    assert_eq!(queue.reported(&[]), NOTHING);
}

#[test]
fn a_failed_append_does_not_count_for_a_commit() {
    let mut queue = Queue::with_late_status();
    queue.set(2, &json!({ "last": [1, 1] }));
    assert_eq!(queue.reported(&KnownBug::ALL), ["quorum"]);
}

#[test]
fn an_append_after_a_commit_does_not_count_for_it() {
    let mut queue = Queue::with_late_status();
    queue.append_and_sync(1, 3..=3, 1);
    queue.apply(1, [3, 1], 7);
    queue.append_and_sync(2, 3..=3, 1);
    assert_eq!(queue.reported(&KnownBug::ALL), ["quorum"]);
}

#[test]
fn an_append_belongs_to_the_term_of_the_next_status() {
    let mut queue = Queue::new();
    queue.append_and_sync(1, 2..=2, 1);
    queue.set(3, &json!({ "term": 2 }));
    queue.set(1, &json!({ "term": 3, "role": "candidate" }));
    queue.set(1, &json!({ "role": "leader" }));
    queue.append_and_sync(1, 3..=3, 3);

    // Term 2 had no leader that could have sent this entry.
    queue.begin_append(3, [2, 1]);
    queue.set(3, &json!({ "term": 3, "last": [2, 1] }));
    assert_eq!(queue.reported(&[]), NOTHING);
}

#[test]
fn a_follower_may_acknowledge_an_entry_only_after_its_fsync() {
    let mut early = Queue::new();
    (1..=2).for_each(|node| early.append(node, 2..=2, 1));
    early.acknowledge(2, [2, 1]);
    assert_eq!(early.reported(&KnownBug::ALL), ["quorum"]);

    let mut synced = Queue::new();
    (1..=2).for_each(|node| synced.append_and_sync(node, 2..=2, 1));
    synced.acknowledge(2, [2, 1]);
    assert_eq!(synced.reported(&[]), NOTHING);
}

#[test]
fn a_follower_may_not_acknowledge_an_entry_that_its_leader_lacks() {
    let mut queue = Queue::new();
    queue.append_and_sync(1, 2..=2, 1);
    queue.elect(2, 2);
    queue.acknowledge(1, [1, 1]);
    assert_eq!(queue.reported(&[]), NOTHING);

    queue.acknowledge(1, [2, 1]);
    assert_eq!(queue.reported(&[]), ["quorum"]);
}

#[test]
fn an_acknowledgement_of_an_overwritten_entry_is_named_and_can_be_accepted() {
    let mut queue = Queue::with_overwritten_tail();
    assert_eq!(queue.reported(&[]), NOTHING);

    queue.acknowledge(1, [9, 1]);
    assert_eq!(queue.reported(&[]), ["quorum"]);
    let mut explanations = queue.check(&[]).results.into_iter().filter_map(|result| result.explanation);
    assert!(explanations.any(|text| text.contains("https://github.com/rabbitmq/ra/pull/637")));
    assert_eq!(queue.reported(&[KnownBug::StaleWrittenIndex]), ["ra-637"]);
    assert_eq!(queue.reported(&[KnownBug::UnsyncedAck]), ["quorum"]);
}

#[test]
fn a_false_acknowledgement_is_a_new_bug_on_a_release_that_fixes_the_known_one() {
    let mut queue = Queue::with_overwritten_tail();
    queue.replicas.known_acks.fixed.push(KnownBug::StaleWrittenIndex);
    queue.acknowledge(1, [9, 1]);
    assert_eq!(queue.reported(&KnownBug::ALL), ["quorum"]);

    let mut explanations = queue.check(&[]).results.into_iter().filter_map(|result| result.explanation);
    assert!(explanations.all(|text| !text.contains("ra-637")));
}

#[test]
fn an_accepted_bug_does_not_hide_another_false_acknowledgement() {
    let mut queue = Queue::with_overwritten_tail();
    queue.acknowledge(1, [9, 1]);
    queue.append(3, 2..=3, 2);
    queue.acknowledge(3, [3, 2]);
    assert_eq!(queue.reported(&KnownBug::ALL), ["quorum", "ra-637"]);
}

#[test]
fn a_lost_entry_belongs_to_a_bug_only_if_its_commit_depended_on_that_bug() {
    let mut queue = Queue::with_overwritten_tail();
    queue.acknowledge(1, [9, 1]);
    (2..=3).for_each(|index| queue.apply(2, [index, 2], 7));
    assert_eq!(queue.destroyed_by(), None);

    queue.elect(1, 3);
    assert_eq!(queue.destroyed_by(), Some(KnownBug::StaleWrittenIndex));

    // Here n3 has the entries too, so the false acknowledgement does not explain their loss.
    let mut twin = Queue::with_overwritten_tail();
    twin.acknowledge(1, [9, 1]);
    twin.append_and_sync(3, 2..=3, 2);
    twin.acknowledge(3, [3, 2]);
    (2..=3).for_each(|index| twin.apply(2, [index, 2], 7));
    twin.elect(1, 3);
    assert!(twin.reported(&KnownBug::ALL).contains(&"committed-stays".to_owned()));
    assert_eq!(twin.destroyed_by(), None);
}

#[test]
fn an_unsynced_acknowledgement_is_the_known_bug_only_in_answer_to_repeated_entries() {
    let reported = |acknowledge: fn(&mut Queue)| {
        let mut queue = Queue::new();
        (1..=2).for_each(|node| queue.append(node, 2..=5, 1));
        acknowledge(&mut queue);
        queue.reported(&KnownBug::ALL)
    };
    assert_eq!(reported(|queue| queue.acknowledge_repeated(2, [3, 1], 3)), ["ra-unsynced-ack"]);
    assert_eq!(reported(|queue| queue.acknowledge(2, [3, 1])), ["quorum"]);
    assert_eq!(reported(|queue| queue.acknowledge_repeated(2, [4, 1], 3)), ["quorum"]);
}

#[test]
fn an_unanswered_publish_is_the_known_bug_only_if_the_same_leader_learns_of_its_channel_late() {
    let message = MessageId { publisher: ClientId(0), sequence: 1, attempt: 1 };
    let stalls = |next_leader: u64, registered_in: u64, confirmed_at: u64| {
        let mut queue = Queue::new();
        queue.now = Nanos(2 * SECOND);
        queue.set(1, &json!({ "role": "follower" }));
        queue.elect(next_leader, 2);
        queue.step(next_leader, &json!({ "register": { "term": registered_in, "node": 3, "role": "publisher" } }));

        let channel = ChannelId(0);
        queue.stalls(vec![
            (
                0,
                EventKind::ChannelOpened { client: ClientId(0), channel, node: NodeId(3), connection: Connection::New },
            ),
            (1, EventKind::Publish { message, queue: QueueId(0), channel }),
            (confirmed_at, EventKind::PublishOutcome { message, outcome: PublishOutcome::Confirmed }),
        ])
    };
    assert_eq!(stalls(1, 1, 60), [(KnownBug::ReelectedLeader, Harm::HeldPublishes(NodeId(3)))]);
    assert_eq!(stalls(2, 1, 60), [], "a channel resends to another leader");
    assert_eq!(stalls(1, 2, 60), [], "the channel is new");
    assert_eq!(stalls(1, 1, 3), [], "nothing was lost");
}

#[test]
fn held_acks_are_the_known_bug_only_if_they_begin_with_a_fault_and_outlast_it() {
    let stalls = |has_fault: bool, released_at: u64| {
        let mut queue = Queue::new();
        queue.now = Nanos(2 * SECOND);
        queue.send(3, &json!({ "holding": { "channel": 7, "name": "%2F_q" } }));
        queue.now = Nanos(released_at * SECOND);
        queue.send(3, &json!({ "released": { "channel": 7 } }));

        let mut events = vec![(1, EventKind::FaultBegan { fault: 0 }), (9, EventKind::FaultEnded { fault: 0 })];
        events.retain(|_| has_fault);
        events.push((60, EventKind::Ended));
        queue.stalls(events)
    };
    assert_eq!(stalls(true, 50), [(KnownBug::UnsentAcks, Harm::HeldSettles(NodeId(3)))]);
    assert_eq!(stalls(true, 10), []);
    assert_eq!(stalls(false, 50), []);
}

#[test]
fn a_sent_vote_must_survive_a_restart_and_a_pre_vote_need_not() {
    let reported = |is_sent: bool, recovered_vote: Value| {
        let mut queue = Queue::new();
        queue.set(3, &json!({ "term": 2, "vote": 2 }));
        if is_sent {
            queue.step(3, &json!({ "vote": 2 }));
        }
        queue.restart(3, &json!({ "vote": recovered_vote }));
        queue.reported(&[])
    };
    assert_eq!(reported(true, Value::Null), ["durability"]);
    assert_eq!(reported(false, Value::Null), NOTHING);
    assert_eq!(reported(true, json!(2)), NOTHING);
    assert_eq!(reported(true, json!(3)), NOTHING, "a pre-vote has replaced the vote");
}

#[test]
fn replicas_must_have_one_state_after_an_entry() {
    let mut queue = Queue::new();
    (1..=3).for_each(|node| queue.append_and_sync(node, 2..=2, 1));
    (1..=2).for_each(|node| queue.apply(node, [2, 1], 8));
    assert_eq!(queue.reported(&[]), NOTHING);

    queue.apply(3, [2, 1], 9);
    assert_eq!(queue.reported(&[]), ["replica-agreement"]);
}

#[test]
fn a_queue_that_is_declared_again_begins_a_new_log() {
    let mut queue = Queue::with_overwritten_tail();
    queue.declare();
    assert_eq!(queue.reported(&[]), NOTHING);
}

#[test]
fn an_unknown_version_or_an_unreadable_report_makes_every_result_vacuous_with_a_note() {
    let mut unknown = Queue::new();
    unknown.replicas.add_probe(NodeId(2), Visibility::of_reply(Err("it has no function `ra:f/1`".to_owned())));
    let mut unreadable = Queue::new();
    unreadable.send(1, &json!({ "failed": { "function": "write" } }));

    let results: Vec<_> = [unknown, unreadable].iter().flat_map(|queue| queue.check(&[]).results).collect();
    assert_eq!(results.len(), 14);
    assert!(results.iter().all(|result| result.verdict() == InvariantVerdict::Vacuous && result.explanation.is_some()));
}

#[test]
fn the_situations_show_an_uncommitted_tail_and_its_truncation() {
    let has = |queue: &Queue, state| queue.replicas.situations(queue.now).iter().any(|it| it.state == state);
    let mut queue = Queue::new();
    assert!(!has(&queue, ReplicaState::UncommittedTail));

    queue.append_and_sync(1, 2..=9, 1);
    assert!(has(&queue, ReplicaState::UncommittedTail));
    assert!(!has(&queue, ReplicaState::Truncated));
    assert!(has(&Queue::with_overwritten_tail(), ReplicaState::Truncated));
}

#[test]
fn a_wait_is_attributed_to_a_snapshot_only_if_that_ends_within_the_followers_tail() {
    let waits = |snapshot: u64| {
        let mut queue = Queue::new();
        queue.append_and_sync(1, 2..=9, 1);
        queue.elect(2, 2);
        queue.set(2, &json!({ "snapshot": [snapshot, 2] }));
        queue.set(1, &json!({ "role": "await_condition" }));
        queue.replicas.ignored_snapshots.long_waits().count()
    };
    assert_eq!(waits(1), 0);
    assert_eq!(waits(9), 1);
    assert_eq!(waits(10), 0);
}

#[test]
fn dead_letters_are_pending_while_the_leader_holds_them() {
    let holding = |count: u64| json!({ "state": { "hash": 7, "unacked": 0, "dead_letters": count } });
    let mut queue = Queue::new();

    (1..=3).for_each(|node| queue.step(node, &holding(1)));
    assert_eq!(queue.replicas.has_pending_dead_letters(), Some(true));

    queue.step(1, &holding(0));
    assert_eq!(queue.replicas.has_pending_dead_letters(), Some(false));

    queue.step(1, &json!({ "state": null }));
    assert_eq!(queue.replicas.has_pending_dead_letters(), None);
}

#[test]
fn a_replica_may_restart_empty_with_its_old_id_only_after_a_wipe() {
    let restart_empty = |is_wiped: bool| {
        let mut queue = Queue::new();
        queue.replicas.end_node(NodeId(3));
        if is_wiped {
            queue.replicas.wipe_node(NodeId(3));
        }
        queue.restart(3, &json!({ "term": 0, "last": [0, 0], "synced": [0, 0] }));
        queue.reported(&[])
    };

    assert_eq!(restart_empty(true), [""; 0]);
    assert!(restart_empty(false).contains(&"monotonic".to_owned()));
}

#[test]
fn a_replica_that_has_applied_the_deletion_of_its_queue_may_restart_without_its_files() {
    let mut queue = Queue::new();
    queue.step(3, &json!({ "delete": 1 }));
    queue.restart(3, &json!({ "term": 0, "last": [0, 0], "synced": [0, 0] }));
    assert_eq!(queue.reported(&[]), [""; 0]);
}

#[test]
fn a_new_queue_may_use_the_empty_replica_of_a_deleted_one() {
    let with_hash_on_n3 = |hash: u64| {
        let mut queue = Queue::new();
        queue.step(3, &json!({ "delete": 1 }));
        queue.restart(3, &json!({ "term": 0, "last": [0, 0], "synced": [0, 0] }));

        // The new replica of n3 does not start, because its name is taken.
        queue.send(1, &json!({ "declared": { "replicas": ["r1", "r2", "new"] } }));
        for node in 1..=2 {
            queue.restart(node, &json!({ "role": "follower", "term": 0, "last": [0, 0], "synced": [0, 0] }));
        }
        queue.elect(1, 1);
        for (node, hash) in [(1, 5), (3, hash)] {
            queue.step(node, &json!({ "append": { "position": [1, 1], "hash": hash } }));
            queue.set(node, &json!({ "last": [1, 1], "synced": [1, 1] }));
        }
        queue.reported(&[])
    };

    assert_eq!(with_hash_on_n3(5), [""; 0]);
    assert_eq!(with_hash_on_n3(1), ["log-matching"]);
}

#[test]
fn the_leader_of_a_deleted_queue_must_step_down_in_a_later_term() {
    let after_later_term = |role: &str| {
        let mut queue = Queue::new();
        queue.step(1, &json!({ "delete": 1 }));
        queue.set(1, &json!({ "term": 2 }));
        queue.set(1, &json!({ "role": role }));
        queue.reported(&[])
    };

    assert_eq!(after_later_term("follower"), [""; 0]);
    assert_eq!(after_later_term("leader"), ["one-leader-per-term"]);
}
