//! Scripted runs of one worker, with the classes and the differences that they must give.

mod advice;
mod certainty;
mod chains;
mod order;

use ferret_record::{Arrow, ArrowOperation, FaultRecord};
use ferret_scenario::application::ProcessFault;

use super::*;
use crate::{flow::effects::compare, wire::words};

/// Builds a flow. Each event takes a millisecond.
#[derive(Default)]
struct Script {
    flow: Flow,
    millis: u64,
    connection: u64,
    is_in_transaction: bool,
}

const NONE: [usize; 0] = [];

fn peer(name: &str) -> Peer {
    Peer { process: name.to_owned(), group: name.to_owned() }
}

impl Script {
    fn now(&mut self) -> Instant {
        self.millis += 1;
        Instant::end_of(self.millis * 1_000_000)
    }

    fn wait(mut self, millis: u64) -> Self {
        self.millis += millis;
        self
    }

    fn deliver(mut self, body: &str) -> Self {
        let began = self.now();
        let words = words(body).map(Word::of).collect();
        self.flow.messages.push(Message { words, body_hash: Word::of(body).0, published: began, ..Message::default() });
        let message = Some(self.flow.messages.len() - 1);
        let origin = Origin::Delivery {
            message,
            queue: "orders".to_owned(),
            is_redelivery: false,
            is_acked: false,
            transit: Transit::default(),
            answer: None,
        };
        self.flow.works.push(Work { peer: peer("worker"), origin, began, ended: None });
        self
    }

    /// Settles the oldest open delivery.
    fn settle(mut self, acks: bool) -> Self {
        let now = self.now();
        let work = self.flow.works.iter_mut().find(|work| work.ended.is_none()).unwrap();
        work.ended = Some(now);
        if let Origin::Delivery { is_acked, answer, .. } = &mut work.origin {
            *is_acked = acks;
            *answer = Some(Answer { sent: now, is_ack: acks, is_automatic: false, transit: Transit::default() });
        }
        self
    }

    /// `text` is a name, and after a colon the values.
    fn call(mut self, text: &str) -> Self {
        let (name, values) = text.split_once(':').unwrap_or((text, ""));
        let kind = match name.split(' ').next().unwrap() {
            "BEGIN" => RequestKind::Begin,
            "COMMIT" => RequestKind::Commit,
            "SAVEPOINT" => RequestKind::Savepoint,
            "ROLLBACK" => RequestKind::RollbackToSavepoint,
            "SELECT" => RequestKind::Read,
            "UPDATE" | "DELETE" => RequestKind::Write,
            _ => RequestKind::Accumulate,
        };
        self.is_in_transaction = (self.is_in_transaction || kind == RequestKind::Begin) && kind != RequestKind::Commit;
        let transaction = if self.is_in_transaction { Transaction::Open } else { Transaction::Committed };
        let sent = self.now();
        let request = Request {
            id: RequestId(0),
            name: name.to_owned(),
            shape: name.to_owned(),
            kind,
            values: words(values).map(Word::of).collect(),
            idempotency_key: None,
            errors: Vec::new(),
        };
        self.flow.calls.push(Call {
            client: peer("worker"),
            server: peer("db"),
            connection: self.connection,
            protocol: Protocol::Postgres,
            request,
            sent,
            arrived: Some(sent),
            reply_began: Some(sent),
            reply: Some((sent, Reply { status: String::new(), is_error: false, rows: Some(1), transaction })),
            is_reply_delivered: true,
            fault: None,
            outcome: Outcome::Void,
            transaction: 0,
            work: None,
        });
        self
    }

    fn change(mut self, change: impl FnOnce(&mut Call)) -> Self {
        change(self.flow.calls.last_mut().unwrap());
        self
    }

    fn with_key(self, key: &str) -> Self {
        self.change(|call| call.request.idempotency_key = Some(Word::of(key)))
    }

    /// The last call never arrives, and its connection breaks.
    fn lose(mut self) -> Self {
        self.connection += 1;
        self.is_in_transaction = false;
        self.change(|call| {
            call.arrived = None;
            call.reply = None;
        })
    }

    fn handle(self, body: &str, call: &str) -> Self {
        self.deliver(body).call(&format!("{call}: {body}")).settle(true)
    }

    fn finish(mut self) -> Flow {
        self.flow.analyse();
        self.flow
    }

    fn works(self) -> Vec<Option<usize>> {
        self.finish().calls.iter().map(|call| call.work).collect()
    }
}

fn script() -> Script {
    Script::default()
}

/// Returns how often each differing write took effect.
fn differences(run: Script, without_faults: Script) -> Vec<usize> {
    compare(&run.finish(), &without_faults.finish(), None).differences.iter().map(|it| it.calls.len()).collect()
}

#[test]
fn a_call_belongs_to_the_message_with_its_values_and_otherwise_to_the_oldest() {
    let prefetched = || script().deliver("order-1").deliver("order-2");
    assert_eq!(prefetched().call("INSERT a: order-2").call("INSERT a: order-1").works(), [Some(1), Some(0)]);
    assert_eq!(prefetched().call("INSERT a").settle(true).call("INSERT a").works(), [Some(0), Some(1)]);
    assert_eq!(prefetched().call("BEGIN").call("INSERT a: order-2").call("COMMIT").works(), [Some(1); 3]);
}

#[test]
fn concurrent_handlers_get_their_own_calls_by_a_learned_value_or_else_one_each() {
    let running =
        || script().deliver("order-1").deliver("order-2").call("POST /a: order-1 ann").call("POST /a: order-2 bob");
    assert_eq!(running().call("INCR n: ann").call("INCR n: ann").works()[2..], [Some(0), Some(0)]);
    assert_eq!(running().call("INCR n").call("INCR n").works()[2..], [Some(1), Some(0)]);
}

#[test]
fn work_goes_on_after_an_early_ack_and_a_poll_belongs_to_no_work() {
    let early = script().deliver("order-1").deliver("order-2").settle(true).call("INSERT a: order-1");
    assert_eq!(early.works(), [Some(0)]);
    let polling = script().call("SELECT outbox").call("SELECT outbox").deliver("order-1").call("SELECT outbox");
    assert_eq!(polling.call("INSERT a").works(), [None, None, None, Some(0)]);
}

#[test]
fn a_publish_after_an_ack_belongs_to_no_work_if_its_process_also_publishes_without_any() {
    let publish = |mut script: Script, body: &str| {
        let published = script.now();
        let words = vec![Word::of(body)];
        script.flow.messages.push(Message { publisher: "worker".to_owned(), words, published, ..Message::default() });
        script
    };
    let work_of_last = |script: Script| {
        let flow = publish(script.deliver("first").settle(true).wait(300), "second").finish();
        flow.messages.last().unwrap().work
    };

    assert_eq!(work_of_last(script()), Some(0));
    assert_eq!(work_of_last(publish(script(), "first")), None);
}

#[test]
fn classes_follow_the_statements_and_not_the_load() {
    let mut run = script().handle("refund-1", "INSERT refunds");
    for number in 1..50 {
        run = run.deliver(&format!("order-{number}"));
        run = (0..number).fold(run, |run, _| run.call("INSERT items")).settle(true);
    }
    let classes = run.finish().work_classes();
    let found: Vec<_> = classes.iter().map(|class| (&*class.difference, class.works.len())).collect();
    assert_eq!(found, [(" (with INSERT refunds)", 1), ("", 49)]);
}

#[test]
fn a_handler_that_begins_again_after_an_early_ack_works_on_the_new_message() {
    let handle = |run: Script, body| run.deliver(body).settle(true).call("SELECT settings").call("INSERT a");
    assert_eq!(handle(handle(script(), "order-1"), "order-2").works(), [0, 0, 1, 1].map(Some));

    let before_ack = handle(script(), "order-1").deliver("order-2").call("SELECT settings");
    assert_eq!(before_ack.works(), [0, 0, 1].map(Some));
}

#[test]
fn filling_a_cache_adds_no_path() {
    let miss = script().deliver("order-1").call("GET prices").change(|call| {
        call.protocol = Protocol::Redis;
        call.request.kind = RequestKind::Read;
        call.reply.as_mut().unwrap().1.rows = Some(0);
    });
    let run = miss.call("SETEX prices").call("INSERT bills").settle(true).handle("order-2", "INSERT bills");
    assert_eq!(run.finish().work_classes().len(), 1);
}

#[test]
fn a_write_that_accumulates_twice_differs_unless_it_has_the_same_key_or_changes_nothing() {
    let once = |call| script().handle("order-1", call);
    let twice = |call| once(call).handle("order-1", call);
    assert_eq!(differences(twice("INSERT a"), once("INSERT a")), [2]);
    assert_eq!(differences(twice("UPDATE a"), once("UPDATE a")), NONE);
    let skipped = twice("INSERT a").change(|call| call.reply.as_mut().unwrap().1.rows = Some(0));
    assert_eq!(differences(skipped, once("INSERT a")), NONE);
    let with_keys = |second| once("POST /a").with_key("k-1").handle("order-1", "POST /a").with_key(second);
    assert_eq!(differences(with_keys("k-1"), once("POST /a")), NONE);
    assert_eq!(differences(with_keys("k-2"), once("POST /a")), [2]);
}

#[test]
fn a_write_that_was_never_attempted_is_missing_only_if_a_fault_kept_it_from_connecting() {
    let skipped = script().deliver("order-1").settle(true).finish();
    let without_faults = script().handle("order-1", "POST /a").finish();
    let count = |blocked_until_ns| compare(&skipped, &without_faults, blocked_until_ns).differences.len();
    assert_eq!([count(None), count(Some(u64::MAX))], [0, 1]);
}

#[test]
fn a_write_counts_only_if_its_transaction_commits() {
    let attempt = |run: Script| run.call("BEGIN").call("INSERT a: order-1").call("COMMIT");
    let begun = || attempt(script().deliver("order-1"));
    assert_eq!(differences(attempt(begun().lose()).settle(true), begun().settle(true)), NONE);
    let reply_lost = begun().change(|call| call.is_reply_delivered = false);
    assert_eq!(differences(attempt(reply_lost).settle(true), begun().settle(true)), [2]);
}

#[test]
fn a_missing_write_differs_only_if_its_message_was_acked_after_trouble() {
    let read = || script().deliver("order-1").call("SELECT a: order-1");
    let whole = || read().call("UPDATE a: order-1").settle(true);
    assert_eq!(differences(read().lose().settle(true), whole()), [0]);
    assert_eq!(differences(read().lose().settle(false), whole()), NONE);
    assert_eq!(differences(read().settle(true), whole()), NONE);
    assert_eq!(differences(read().lose().settle(true).wait(5_000).handle("order-1", "UPDATE a"), whole()), NONE);
}

#[test]
fn a_call_that_is_attributed_to_the_wrong_message_is_no_difference() {
    let both = || script().deliver("order-1").deliver("order-2");
    let in_order = both().call("INSERT a").settle(true).call("INSERT a").settle(true);
    let overlapping = both().call("SELECT a").lose().call("INSERT a").call("INSERT a").settle(true).settle(true);
    assert_eq!(differences(overlapping, in_order), NONE);
}

#[test]
fn a_message_with_a_new_body_is_compared_with_its_class() {
    let reference = script().handle("at-1", "INSERT a").handle("at-2", "INSERT a");
    let run = script().handle("at-3", "INSERT a").handle("at-4", "INSERT a").handle("at-4", "INSERT a");
    assert_eq!(differences(run, reference), [2]);
}

#[test]
fn messages_whose_bodies_are_equal_even_without_faults_differ_by_their_ids() {
    let with_id = |mut run: Script, id: &str| {
        run.flow.messages.last_mut().unwrap().id = Some(Word::of(id));
        run
    };
    let handle_all = |ids: &[&str]| ids.iter().fold(script(), |run, id| with_id(run.handle("one", "INSERT a"), id));
    assert_eq!(differences(handle_all(&["a", "b", "c"]), handle_all(&["a", "b"])), NONE);
    assert_eq!(differences(handle_all(&["a", "b", "b"]), handle_all(&["a", "b"])), [2]);
}

#[test]
fn a_rollback_to_an_outer_savepoint_undoes_the_writes_before_an_inner_one() {
    let begun = || script().deliver("order-1").call("BEGIN").call("SAVEPOINT: a").call("INSERT x");
    let repeated =
        |savepoint| begun().call("SAVEPOINT: b").call(savepoint).call("INSERT x").call("COMMIT").settle(true);
    assert_eq!(differences(repeated("ROLLBACK TO: a"), begun().call("COMMIT").settle(true)), NONE);
    assert_eq!(differences(repeated("ROLLBACK TO: b"), begun().call("COMMIT").settle(true)), [2]);
}

#[test]
fn a_timer_that_fires_again_in_a_longer_run_makes_no_duplicate() {
    let once = || script().handle("tick", "INSERT a");
    assert_eq!(differences(once().wait(30_000).handle("tick", "INSERT a"), once()), NONE);
    assert_eq!(differences(once().wait(3_000).handle("tick", "INSERT a"), once()), [2]);
}

/// Returns the arrows of one operation, in the story of a run whose worker is killed. No text says so.
fn arrows_of(mut flow: Flow, operation: ArrowOperation) -> Vec<Arrow> {
    let faults = &[FaultRecord {
        step: 1,
        line: 1,
        kind: Default::default(),
        description: String::new(),
        began_ns: Some(0),
        ended_ns: Some(0),
        nodes: Vec::new(),
        effect: String::new(),
        bit: true,
        ..FaultRecord::default()
    }];
    flow.process_faults.insert(0, InjectedFault { kind: ProcessFault::Kill, processes: vec!["worker".to_owned()] });

    let evidence = story::Evidence { flow: &flow, without_faults: None, faults, check_lines: &[], differences: &[] };
    evidence.story().unwrap().arrows.into_iter().filter(|arrow| arrow.operation == Some(operation)).collect()
}

#[test]
fn a_fault_is_drawn_on_its_target_and_replaces_only_the_exit_that_it_injects() {
    for (is_injected, exits) in [(true, 0), (false, 1)] {
        let mut flow = script().handle("order-1", "INSERT a").finish();
        flow.changes.push(ProcessChange {
            process: "worker".to_owned(),
            at_ns: 0,
            end: Some(String::new()),
            is_injected,
        });

        assert_eq!(arrows_of(flow.clone(), ArrowOperation::Fault)[0].from, "worker");
        assert_eq!(arrows_of(flow, ArrowOperation::Exit).len(), exits);
    }
}

#[test]
fn a_held_ack_is_drawn_as_late_or_as_lost() {
    for is_lost in [true, false] {
        let mut flow = script().handle("order-1", "INSERT a").finish();
        let Origin::Delivery { answer: Some(answer), .. } = &mut flow.works[0].origin else { panic!("no ack") };
        answer.transit = Transit { held_ns: story::HELD_NS_MIN, is_lost };

        let ack = &arrows_of(flow, ArrowOperation::Ack)[0];
        assert_eq!(ack.is_lost, is_lost);
        assert_eq!(ack.arrived_ns.is_none(), is_lost);
    }
}

#[test]
fn an_encrypted_request_is_a_poll_only_if_it_has_the_length_of_one() {
    let send = |run: Script, length| run.call("request").change(|call| call.request.shape = format!("{length} bytes"));
    let idle = [30, 30].into_iter().fold(script(), send);

    assert_eq!([30, 80].into_iter().fold(idle.deliver("order-1"), send).works(), [None, None, None, Some(0)]);
}
