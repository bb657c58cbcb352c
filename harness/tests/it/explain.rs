//! Tests the output of `ferret explain` and `ferret diff`, using scripted histories instead of the simulator.

mod exported;
mod log_entries;
mod subjects;

use std::{
    fs,
    io::{Read as _, Write as _},
    sync::{Mutex, atomic::AtomicBool},
};

use ferret_app::Observations;
use ferret_check::Invariant;
use ferret_cli::{RunRequest, Simulate};
use ferret_engine::{Clients, Evaluation, FinishedRun, RawRun, RunOptions, client_roles, evaluate, progress::Progress};
use ferret_events::{
    ChannelId, ClientId, Connection, Delivery, Event, EventKind, History, MessageId, Nanos, NodeDown, PublishOutcome,
    QueueId, Settle, Stray,
};
use ferret_record::{FaultRecord, RunResult};
use ferret_reports::{ChaosRecord, InvariantVerdict, SometimesResult, ThresholdResult};
use ferret_scenario::Scenario;
use ferret_search::explain::Narrator;
use flate2::{Compression, read::MultiGzDecoder, write::GzEncoder};
use tempfile::TempDir;
use warren::{
    platform::{GroupId, LogIndex, NodeId, Observation, RecoveredState, Term},
    queue::Reason,
};

use crate::{
    exit,
    in_process::{capture, path_str},
};

const SCENARIO: &str = r#"version = 1
name = "told"
run = { duration = "10s" }
cluster = { nodes = 3 }
queues = [{ name = "orders" }]
publishers = [{ name = "pub", queue = "orders", rate = 1 }]
consumers = [{ name = "con", queue = "orders" }]
"#;

const GROUP: GroupId = GroupId(2);
const MS: u64 = 1_000_000;

/// A fake simulator that returns its stored histories in order, one per run.
struct CannedHistories(Mutex<Vec<History>>);

impl Simulate for CannedHistories {
    fn simulate(&self, request: RunRequest<'_>, _: &AtomicBool, _: &Progress) -> FinishedRun<Option<Observations>> {
        let history = self.0.lock().expect("the mutex is not poisoned").remove(0);
        let record = build_record(request.scenario, request.seed, &history);
        FinishedRun::new(record, history, None)
    }
}

/// Runs the checkers on `history` and returns the run record.
fn build_record(scenario: &Scenario, seed: u64, history: &History) -> RunResult {
    let mut scenario = scenario.clone();
    scenario.path = "told.toml".to_owned();
    let fault = FaultRecord {
        step: 1,
        line: 8,
        kind: "power-loss".into(),
        description: "cut the power of n1 (leader of orders) for 2 s".into(),
        began_ns: Some(1_050 * MS),
        ended_ns: Some(3_050 * MS),
        nodes: vec!["n1".into()],
        effect: "n1 lost 212 unsynced bytes".into(),
        bit: true,
        ..FaultRecord::default()
    };
    let faults = if history.faults.is_empty() { Vec::new() } else { vec![fault] };
    let raw = RawRun { history: history.clone(), faults, roles: client_roles(&scenario), ..RawRun::default() };
    let options = &RunOptions::default();
    let mut record = evaluate(Evaluation { scenario: &scenario, seed, options, raw, clients: Clients::Builtin }).record;
    record.wall_seconds = 0.5;
    record
}

struct HistoryBuilder(History);

impl HistoryBuilder {
    fn new() -> Self {
        Self(History {
            clients: ["pub-1", "con-1", "drain-1"].map(str::to_owned).to_vec(),
            queues: vec!["orders".into()],
            nodes: [1, 2, 3].map(NodeId).to_vec(),
            faults: Vec::new(),
            locks: Vec::new(),
            events: Vec::new(),
            ..History::default()
        })
    }

    fn at(&mut self, ms: u64, kind: EventKind) -> &mut Self {
        self.0.events.push(Event { at: Nanos(ms * MS), kind });
        self
    }

    fn node(&mut self, ms: u64, node: u64, observation: Observation) -> &mut Self {
        self.at(ms, EventKind::Observed { node: NodeId(node), observation })
    }

    /// Records the common setup: three nodes, a queue led by n1, a publisher on n1 and a consumer on n2.
    fn begin(&mut self) -> &mut Self {
        for node in 1..=3 {
            self.at(0, EventKind::NodeUp { node: NodeId(node) });
            self.node(100, node, Observation::GroupOpened { group: GROUP, queue: "orders".into() });
        }
        self.node(200, 1, Observation::BecameLeader { group: GROUP, term: Term(1) });
        self.open(300, 0, 1, 3);
        self.open(310, 1, 2, 4);
        self.at(320, EventKind::Subscribe { channel: ChannelId(1), queue: QueueId(0), prefetch: 50, no_ack: false })
    }

    /// Records that `client` opens a channel on `node`. The channel's id in the history equals `client`; the node
    /// numbers it `channel`.
    fn open(&mut self, ms: u64, client: u32, node: u64, channel: u64) {
        let from = format!("{}:50000", self.0.clients[client as usize]);
        self.node(ms, node, Observation::ChannelOpened { channel, client: from });
        let channel = ChannelId(client);
        let client = ClientId(client);
        let node = NodeId(node);
        self.at(ms, EventKind::ChannelOpened { client, channel, node, connection: Connection::New });
    }

    fn publish(&mut self, ms: u64, sequence: u64) -> &mut Self {
        self.at(ms, EventKind::Publish { message: message(sequence), queue: QueueId(0), channel: ChannelId(0) })
    }

    fn appended(&mut self, ms: u64, node: u64, index: u64, term: u64) -> &mut Self {
        let index = LogIndex(index);
        let term = Term(term);
        self.node(ms, node, Observation::Appended { group: GROUP, index, term, hash: index.0 * 7 + term.0 })
    }

    fn applied(&mut self, ms: u64, node: u64, index: u64, term: u64) -> &mut Self {
        let index = LogIndex(index);
        let term = Term(term);
        self.node(ms, node, Observation::Committed { group: GROUP, index, term });
        self.node(ms, node, Observation::Enqueued { group: GROUP, last: index.0 });
        self.node(
            ms,
            node,
            Observation::Applied { group: GROUP, index, term, hash: index.0 * 7 + term.0, state_hash: index.0 },
        )
    }

    /// Records that `node` applies entry 1, which enqueues message 1 and assigns it to the consumer on n2.
    fn assigned(&mut self, ms: u64, node: u64) -> &mut Self {
        let index = LogIndex(1);
        let term = Term(1);
        let owner = NodeId(2);
        self.node(ms, node, Observation::Committed { group: GROUP, index, term });
        self.node(ms, node, Observation::Enqueued { group: GROUP, last: 1 });
        let assigned = Observation::Assigned { group: GROUP, message: 1, owner, channel: 4, consumer: None, count: 0 };
        self.node(ms, node, assigned);
        self.node(ms, node, Observation::Applied { group: GROUP, index, term, hash: 8, state_hash: 1 })
    }

    fn confirmed(&mut self, ms: u64, sequence: u64) -> &mut Self {
        self.at(ms, EventKind::PublishOutcome { message: message(sequence), outcome: PublishOutcome::Confirmed })
    }

    fn end(&mut self) -> History {
        self.at(9_000, EventKind::LoadStopped).at(9_000, EventKind::Healed).at(9_100, EventKind::DrainBegan);
        self.at(9_200, EventKind::DrainEnded { complete: true, reason: String::new() }).at(9_300, EventKind::Ended);
        std::mem::take(&mut self.0)
    }
}

fn message(sequence: u64) -> MessageId {
    MessageId { publisher: ClientId(0), sequence, attempt: 1 }
}

/// Returns the observation of a restart with a log that ends at `index` and `term`.
fn recovered(index: u64, term: u64) -> Observation {
    Observation::Recovered(Box::new(RecoveredState {
        group: GROUP,
        term: Term(1),
        vote: None,
        commit: LogIndex(0),
        snapshot: (LogIndex(0), Term(0)),
        last: (LogIndex(index), Term(term)),
    }))
}

/// Returns a history in which n1 confirms a message before its fsync and then loses power.
fn loss() -> History {
    let mut builder = HistoryBuilder::new();
    builder.0.faults = vec!["cut the power of n1 (leader of orders) for 2 s".into()];
    builder.begin().publish(1_000, 1).appended(1_002, 1, 1, 1).appended(1_004, 2, 1, 1);
    builder.applied(1_010, 1, 1, 1).confirmed(1_012, 1);
    builder.at(1_050, EventKind::FaultBegan { fault: 0 });
    builder.at(1_050, EventKind::NodeDown { node: NodeId(2), how: NodeDown::Killed });
    builder.at(1_050, EventKind::NodeDown { node: NodeId(1), how: NodeDown::PowerLost });
    builder.at(1_500, EventKind::NodeUp { node: NodeId(2) }).node(1_520, 2, recovered(0, 0));
    builder.node(2_000, 3, Observation::BecameLeader { group: GROUP, term: Term(2) });
    builder.appended(2_010, 3, 1, 2).appended(2_020, 2, 1, 2);
    // This fsync covers the replacement entry, so it must not appear in the lost message's explanation.
    builder.node(2_030, 2, Observation::Persisted { group: GROUP, last: LogIndex(1) });
    builder.at(3_050, EventKind::FaultEnded { fault: 0 }).at(3_050, EventKind::NodeUp { node: NodeId(1) });
    builder.node(3_080, 1, recovered(0, 0));
    builder.end()
}

/// Returns a fault-free history in which one message is published, delivered and acked.
fn delivery() -> History {
    let mut builder = HistoryBuilder::new();
    builder.begin().publish(1_000, 1).appended(1_002, 1, 1, 1).appended(1_004, 2, 1, 1).appended(1_005, 3, 1, 1);
    for (ms, node) in [(1_006, 1), (1_007, 2)] {
        builder.node(ms, node, Observation::Persisted { group: GROUP, last: LogIndex(1) });
    }
    builder.node(1_007, 2, Observation::AppendAcknowledged { group: GROUP, term: Term(1), index: LogIndex(1) });
    builder.assigned(1_010, 1).confirmed(1_012, 1).assigned(1_013, 2);
    builder.node(1_013, 2, Observation::Delivered { group: GROUP, message: 1, channel: 4, count: 0, tag: 1 });
    let delivery = Delivery { message: Some(message(1)), redelivered: false, delivery_count: None, tag: 1 };
    builder.at(1_016, EventKind::Deliver { channel: ChannelId(1), queue: QueueId(0), delivery });
    builder.at(1_020, EventKind::Settle { channel: ChannelId(1), tag: 1, settle: Settle::Ack { multiple: false } });
    builder.end()
}

/// A temporary directory of runs made from given histories, on which tests run commands.
struct SavedRuns {
    folder: TempDir,
}

impl SavedRuns {
    fn of(histories: Vec<History>) -> Self {
        let folder = tempfile::tempdir().expect("a folder for the test");
        let file = folder.path().join("told.toml");
        fs::write(&file, SCENARIO).expect("a scenario is written");
        for (number, history) in histories.into_iter().enumerate() {
            let out = folder.path().join(format!("run-{}", number + 1));
            let args = [path_str(&file), "--out", path_str(&out), "--seed", "1"];
            call("run", &args, &CannedHistories(Mutex::new(vec![history])));
        }
        Self { folder }
    }

    fn call(&self, verb: &str, runs: &[&str], options: &[&str]) -> (u8, String) {
        let runs: Vec<String> = runs.iter().map(|run| self.folder.path().join(run).display().to_string()).collect();
        let args: Vec<&str> = runs.iter().map(String::as_str).chain(options.iter().copied()).collect();
        let (code, output) = call(verb, &args, &CannedHistories(Mutex::default()));
        (code, output.replace(&self.folder.path().display().to_string(), "DIR"))
    }
}

fn call(verb: &str, args: &[&str], script: &CannedHistories) -> (u8, String) {
    let output = capture([verb].iter().chain(args), script);
    (output.code, output.out_text() + &output.err)
}

#[test]
fn a_lost_message_is_explained_across_clients_replicas_and_faults() {
    let runs = SavedRuns::of(vec![loss()]);
    let (code, output) = runs.call("explain", &["run-1"], &[]);
    assert_eq!(code, exit::PASS, "{output}");
    insta::assert_snapshot!(output);
}

#[test]
fn any_message_can_be_explained() {
    let runs = SavedRuns::of(vec![delivery()]);
    let (code, output) = runs.call("explain", &["run-1"], &["--message", "pub-1/1"]);
    assert_eq!(code, exit::PASS, "{output}");
    insta::assert_snapshot!(output);
    let refused = |message: &str| runs.call("explain", &["run-1"], &["--message", message]);
    let never = "ferret: pub-1 never published pub-1/9; its last is pub-1/1\n";
    assert_eq!(refused("pub-1/9"), (exit::USAGE, never.to_owned()));
    assert_eq!(refused("con-1/1").1, "ferret: con-1 published nothing\n");
    assert!(refused("417").1.starts_with("ferret: `417` is not a message name: write PUBLISHER/NUMBER"));
}

#[test]
fn a_dropped_message_is_not_explained_as_a_client_settle() {
    let applied = |builder: &mut HistoryBuilder, ms: u64, index: u64, observation: Observation| {
        let index = LogIndex(index);
        let term = Term(1);
        builder.node(ms, 1, Observation::Committed { group: GROUP, index, term }).node(ms, 1, observation);
        builder.node(ms, 1, Observation::Applied { group: GROUP, index, term, hash: index.0, state_hash: index.0 });
    };
    let story = |reason: Reason, settled: Option<u64>| {
        let mut builder = HistoryBuilder::new();
        builder
            .begin()
            .publish(1_000, 1)
            .appended(1_002, 1, 1, 1)
            .assigned(1_010, 1)
            .confirmed(1_012, 1)
            .assigned(1_013, 2);
        builder.node(1_013, 2, Observation::Delivered { group: GROUP, message: 1, channel: 4, count: 0, tag: 1 });
        let delivery = Delivery { message: Some(message(1)), redelivered: false, delivery_count: None, tag: 1 };
        builder.at(1_016, EventKind::Deliver { channel: ChannelId(1), queue: QueueId(0), delivery });
        applied(&mut builder, 2_000, 2, Observation::GivenUp { group: GROUP, message: 1, reason });
        if let Some(ms) = settled {
            applied(&mut builder, ms, 3, Observation::Settled { group: GROUP, message: 1 });
        }
        SavedRuns::of(vec![builder.end()]).call("explain", &["run-1"], &["--message", "pub-1/1"]).1.replace('\n', " ")
    };
    let dropped = story(Reason::DeliveryLimit, Some(2_000));
    let moved = story(Reason::Rejected, Some(2_040));
    let stuck = story(Reason::Rejected, None);
    assert!(
        dropped.contains("orders dropped or dead-lettered it at 2.000 s because it had reached the delivery limit."),
        "{dropped}"
    );
    for output in [&moved, &stuck] {
        assert!(
            output.contains("orders dropped or dead-lettered it at 2.000 s because a client had rejected it."),
            "{output}"
        );
    }
    assert!(!dropped.contains("settle committed") && !dropped.contains("dead-letter queue"), "{dropped}");
    assert!(moved.contains("It reached the dead-letter queue at 2.040 s."), "{moved}");
    assert!(stuck.contains("It never reached the dead-letter queue."), "{stuck}");
}

#[test]
fn a_witness_without_a_message_explains_its_publishers_last_one() {
    let mut builder = HistoryBuilder::new();
    builder.0.faults = vec!["cut the power of n1 (leader of orders) for 2 s".into()];
    builder.begin().publish(1_000, 1).appended(1_002, 1, 1, 1).applied(1_010, 1, 1, 1).confirmed(1_012, 1);
    let other = MessageId { publisher: ClientId(1), ..message(1) };
    builder.at(1_020, EventKind::Publish { message: other, queue: QueueId(0), channel: ChannelId(1) });
    builder.at(1_040, EventKind::PublishOutcome { message: other, outcome: PublishOutcome::Confirmed });
    for (ms, message, tag) in [(1_045, message(1), 1), (1_046, other, 2)] {
        let delivery = Delivery { message: Some(message), redelivered: false, delivery_count: None, tag };
        builder.at(ms, EventKind::Deliver { channel: ChannelId(1), queue: QueueId(0), delivery });
        builder.at(ms + 1, EventKind::Settle { channel: ChannelId(1), tag, settle: Settle::Ack { multiple: false } });
    }
    builder.at(1_050, EventKind::FaultBegan { fault: 0 });
    let what = Stray::Outcome { tag: 398, outcome: PublishOutcome::Confirmed };
    builder.at(1_060, EventKind::Stray { channel: ChannelId(0), what });
    let (_, output) = SavedRuns::of(vec![builder.end()]).call("explain", &["run-1"], &[]);
    let output = output.replace('\n', " ");
    assert!(output.contains("tag 398"), "{output}");
    let last = "The witness names no message; the last one confirmed to its publisher by then was pub-1/1.";
    assert!(output.contains(last) && !output.contains("con-1/1 was published"), "{output}");
}

#[test]
fn a_metadata_violation_omits_messages_and_queue_steps() {
    let mut builder = HistoryBuilder::new();
    builder.0.faults = vec!["let n2 vote in orders".into(), "let n3 join the cluster".into()];
    builder.0.conditions.operated_queues.insert(0, "orders".into());
    let elected = || Observation::BecameLeader { group: GroupId::META, term: Term(1) };
    builder.begin().node(400, 1, Observation::GroupOpened { group: GroupId::META, queue: "meta".into() });
    builder.node(500, 1, elected());
    builder.publish(1_000, 1).appended(1_002, 1, 1, 1).assigned(1_010, 1).confirmed(1_012, 1);
    let delivery = Delivery { message: Some(message(1)), redelivered: false, delivery_count: None, tag: 1 };
    builder.at(1_016, EventKind::Deliver { channel: ChannelId(1), queue: QueueId(0), delivery });
    for (fault, ms) in [(0, 2_000), (1, 3_000)] {
        builder.at(ms, EventKind::FaultBegan { fault }).at(ms + 50, EventKind::FaultEnded { fault });
    }
    builder.node(4_000, 2, elected());
    let (_, output) = SavedRuns::of(vec![builder.end()]).call("explain", &["run-1"], &[]);
    assert!(output.contains("one-leader-per-term") && output.contains("began: let n3 join the cluster"), "{output}");
    assert!(!output.contains("pub-1/1") && !output.contains("began: let n2 vote"), "{output}");
}

#[test]
fn every_crossed_threshold_is_explained() {
    let runs = SavedRuns::of(vec![delivery()]);
    let file = runs.folder.path().join("run-1/told/seed-1/run.json");
    let mut record: RunResult = serde_json::from_slice(&fs::read(&file).expect("a record")).expect("it is a record");
    for text in ["confirm.p99 is 2s, not < 1s", "disk.max is 9 MiB, not < 8MiB"] {
        let verdict = ferret_record::Verdict::Threshold;
        record.add_problem(ferret_record::Reason::Untyped { verdict, text: text.to_owned() });
    }
    fs::write(&file, serde_json::to_vec(&record).expect("it is JSON")).expect("it is written");
    let (_, output) = runs.call("explain", &["run-1"], &[]);
    assert!(output.contains("confirm.p99 is 2s") && output.contains("Also, disk.max is 9 MiB"), "{output}");
}

#[test]
fn a_diff_shows_the_first_different_event_and_changed_metrics() {
    let runs = SavedRuns::of(vec![delivery(), loss()]);
    let (code, output) = runs.call("diff", &["run-1", "run-2"], &[]);
    assert_eq!(code, exit::PASS, "{output}");
    insta::assert_snapshot!(output);
    let (_, same) = runs.call("diff", &["run-1", "run-1"], &[]);
    assert!(same.contains("the histories are equal: 36 events\nno metric changed\n"), "{same}");
}

#[test]
fn a_diff_names_what_only_one_of_two_runs_has() {
    let runs = SavedRuns::of(vec![delivery(), delivery()]);
    let file = runs.folder.path().join("run-2/told/seed-1/run.json");
    let mut record: RunResult = serde_json::from_slice(&fs::read(&file).expect("a record")).expect("it is a record");
    let mut added = record.invariants[0].clone();
    added.name = "newer".to_owned();
    record.invariants.push(added);
    record.invariants.amend(|result| {
        if result.name == "liveness" {
            result.excuse(ferret_record::ByWord::Unrecoverable.because(""));
        }
    });
    record.sometimes.push(SometimesResult { name: "rarely".to_owned(), required: false, count: 3 });
    let point = "raft.message-lost".to_owned();
    let sentence = "a message is lost".to_owned();
    record.chaos.push(ChaosRecord { point, sentence, asked: 900, fired: 7 });
    let name = "unavailable.max".to_owned();
    let limit = "< 400ms".to_owned();
    record.thresholds.push(ThresholdResult {
        name,
        limit,
        measured: Some("1.2s".to_owned()),
        held: false,
        excess: None,
    });
    fs::write(&file, serde_json::to_vec(&record).expect("it is JSON")).expect("it is written");
    let (_, output) = runs.call("diff", &["run-1", "run-2"], &[]);
    insta::assert_snapshot!(output);
    let (_, back) = runs.call("diff", &["run-2", "run-1"], &[]);
    assert_eq!(back.lines().count(), output.lines().count(), "the other way round, as much differs: {back}");
}

#[test]
fn each_invariant_in_a_record_has_its_description() {
    let scenario = Scenario::parse("told.toml", SCENARIO).expect("the scenario is valid");
    let record = build_record(&scenario, 1, &delivery());
    assert!(record.invariants.len() > 10);
    for result in &record.invariants {
        let invariant = Invariant::from_name(&result.name).expect("a known invariant");
        assert_eq!(result.promise, invariant.describe());
    }
}

#[test]
fn a_mismatched_or_truncated_history_is_refused() {
    let runs = SavedRuns::of(vec![delivery()]);
    let file = runs.folder.path().join("run-1/told/seed-1/history.jsonl.gz");
    let mut text = String::new();
    MultiGzDecoder::new(&fs::read(&file).expect("a history")[..]).read_to_string(&mut text).expect("it is text");
    let explain = |text: &str| {
        let mut bytes = GzEncoder::new(Vec::new(), Compression::fast());
        bytes.write_all(text.as_bytes()).expect("it is compressed");
        fs::write(&file, bytes.finish().expect("it is compressed")).expect("it is written");
        runs.call("explain", &["run-1"], &["--message", "pub-1/1"])
    };
    assert_eq!(explain(&text).0, exit::PASS);
    let short = text.trim_end().rsplit_once('\n').expect("there are lines").0;
    let (code, printed) = explain(&format!("{short}\n"));
    assert!(code == exit::USAGE && printed.contains("it has 35 of 36 events"), "{printed}");
    let (code, printed) = explain(&text.replacen("\"trace_hash\":\"", "\"trace_hash\":\"5", 1));
    assert!(code == exit::USAGE && printed.contains("its trace hash is 5"), "{printed}");
    let (_, printed) =
        explain(&text.replacen("\"trace_hash\"", "\"earlier\"", 1).replacen("\"events\"", "\"older\"", 1));
    assert!(printed.contains("pub-1/1 was published"), "an older history format is accepted: {printed}");
}

#[test]
fn a_folder_without_a_run_is_refused() {
    let runs = SavedRuns::of(Vec::new());
    let (code, output) = runs.call("explain", &["."], &[]);
    assert_eq!(code, exit::USAGE);
    assert_eq!(
        output,
        "ferret: DIR/. has no run.json, nor has any folder below it: name a folder that `ferret run` wrote\n"
    );
    let (code, output) = runs.call("diff", &["nowhere", "nowhere"], &[]);
    assert_eq!(code, exit::USAGE);
    assert!(output.starts_with("ferret: DIR/nowhere: No such file"), "{output}");
}

#[test]
fn a_file_that_is_no_record_is_not_taken_for_one_of_another_version() {
    let runs = SavedRuns::of(vec![loss()]);
    let place = "run-1/told/seed-1/run.json";
    let file = runs.folder.path().join(place);
    let hint = "name a folder that `ferret run` wrote, or the run.json in it\n";
    let explained = |text: &str| {
        fs::write(&file, text).expect("it is written");
        runs.call("explain", &[place], &[])
    };
    for (text, why) in [
        (r#"{"mine": 1}"#, ""),
        ("[1]", ""),
        ("{", " (or it is damaged: EOF while parsing an object at line 1 column 1)"),
    ] {
        assert_eq!(explained(text), (exit::USAGE, format!("ferret: DIR/{place} is not a run record{why}: {hint}")));
    }
    let (_, output) = explained(r#"{"version": 1, "trace_hash": "0123"}"#);
    assert!(output.starts_with(&format!("ferret: DIR/{place} was written by another version of Ferret: ")), "{output}");
    std::fs::write(runs.folder.path().join("notes.txt"), "some notes").expect("the folder is writable");
    let output = runs.call("explain", &["notes.txt"], &[]);
    assert_eq!(output, (exit::USAGE, format!("ferret: DIR/notes.txt is not a run record: {hint}")));
}

#[test]
fn explain_picks_the_worst_run_and_diff_requires_exactly_one() {
    let runs = SavedRuns::of(vec![delivery(), loss()]);
    let (_, output) = runs.call("explain", &["."], &[]);
    assert!(output.contains("no-confirmed-loss says that"), "{output}");
    let (code, output) = runs.call("diff", &[".", "run-1"], &[]);
    assert_eq!(code, exit::USAGE);
    assert!(
        output.starts_with("ferret: DIR/. holds 2 runs; name one of them, such as DIR/./run-1/told/seed-1"),
        "{output}"
    );
    let violated = |run: &RunResult| run.invariants.iter().any(|one| one.verdict() == InvariantVerdict::Violated);
    let record = fs::read(runs.folder.path().join("run-1/told/seed-1/run.json")).expect("the run left its record");
    assert!(
        !violated(&serde_json::from_slice(&record).expect("it is a record")),
        "the fault-free run has no violation"
    );
}

#[test]
fn control_characters_in_a_record_are_escaped() {
    let runs = SavedRuns::of(vec![loss(), delivery()]);
    let file = runs.folder.path().join("run-1/told/seed-1/run.json");
    let mut record: RunResult = serde_json::from_slice(&fs::read(&file).expect("it is there")).expect("a record");
    let escapes = "\u{1b}[31m\u{1b}]0;pwn\u{7}\u{9b}2J\u{202e}";
    record.scenario.name += escapes;
    record.replay += escapes;
    fs::write(&file, serde_json::to_vec(&record).expect("it is JSON")).expect("it is written");
    let shown = r"\u{1b}[31m\u{1b}]0;pwn\u{7}\u{9b}2J\u{202e}";
    for (verb, args, options, shown) in [
        ("explain", &["run-1"][..], &[][..], shown.to_owned()),
        ("diff", &["run-1", "run-2"], &[], shown.to_owned()),
        ("export", &["run-1"], &["--format", "openmetrics"], shown.replace('\\', r"\\")),
    ] {
        let (code, output) = runs.call(verb, args, options);
        assert!(code != exit::USAGE && output.contains(&shown), "{verb}: {output}");
        assert!(!output.contains(|c: char| c != '\n' && c.is_control() || c == '\u{202e}'), "{verb}: {output:?}");
    }
    let (code, output) = call("judge", &["no\u{1b}[2Jthing"], &CannedHistories(Mutex::default()));
    assert!(code == exit::INVALID_SCENARIO && output.contains(r"no\u{1b}[2Jthing"), "{output:?}");
}
