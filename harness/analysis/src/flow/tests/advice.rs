//! Each remedy has a run that gets it, and a similar run that does not.

use ferret_record::Remedy;

use super::*;
use crate::flow::advice::Runs;

fn remedy(run: Script, without_faults: Script) -> Option<Remedy> {
    remedy_of_flows(&run.finish(), &without_faults.finish())
}

fn remedy_of_flows(run: &Flow, without_faults: &Flow) -> Option<Remedy> {
    let runs = Runs::new(run, without_faults);
    let advice = match compare(run, without_faults, Some(u64::MAX)).differences.first() {
        Some(difference) => runs.advice_for(difference),
        None => runs.advice_without_difference(),
    };
    advice.map(|advice| advice.remedy)
}

impl Script {
    fn http(self) -> Self {
        self.change(|call| call.protocol = Protocol::Http)
    }

    fn no_rows(self) -> Self {
        self.change(|call| call.reply.as_mut().unwrap().1.rows = Some(0))
    }

    fn on_connection(self, connection: u64) -> Self {
        Self { connection, ..self }
    }
}

#[test]
fn a_repeated_post_needs_a_key_and_a_repeated_insert_a_transaction() {
    let post = |script: Script| script.handle("m-1", "POST /charges").http();
    assert_eq!(remedy(post(post(script())), post(script())), Some(Remedy::IdempotencyKey));

    let with_keys = |second| remedy(post(post(script()).with_key("a")).with_key(second), post(script()));
    assert_eq!(with_keys("b"), Some(Remedy::SameIdempotencyKey));
    assert_eq!(with_keys("a"), None);

    let insert = |script: Script| script.handle("m-1", "INSERT bills");
    assert_eq!(remedy(insert(insert(script())), insert(script())), Some(Remedy::SkipRepeats));
}

#[test]
fn a_repeat_within_one_delivery_is_a_retry_only_on_a_new_connection() {
    let repeated_on = |connection| {
        let first = script().deliver("m-1").call("INSERT bills: m-1");
        let run = first.on_connection(connection).call("INSERT bills: m-1").settle(true);
        remedy(run, script().handle("m-1", "INSERT bills"))
    };
    assert_eq!(repeated_on(1), Some(Remedy::CheckBeforeRetry));
    assert_eq!(repeated_on(0), None);
}

#[test]
fn an_ack_after_an_error_is_blamed_unless_the_handler_retried_or_always_acks_first() {
    let failed = || script().deliver("m-1").call("INSERT bills: m-1").lose();
    let usual = || script().handle("m-1", "INSERT bills");
    assert_eq!(remedy(failed().settle(true), usual()), Some(Remedy::RetryAfterError));
    assert_eq!(remedy(failed().call("SELECT orders: m-1").settle(true), usual()), None);

    let acks_first = || script().deliver("m-1").settle(true).call("INSERT bills: m-1");
    assert_eq!(remedy(acks_first().lose(), acks_first()), Some(Remedy::AckAfterWork));
}

#[test]
fn a_broken_connection_is_blamed_only_if_the_next_message_gets_no_request() {
    let lost_reply = || script().handle("m-1", "INSERT bills").change(|call| call.is_reply_delivered = false);
    let remedy = |run: Script| Some(Runs::new(&run.finish(), &Flow::default()).advice_without_difference()?.remedy);
    assert_eq!(remedy(lost_reply().deliver("m-2").settle(true)), Some(Remedy::RetryAfterError));
    assert_eq!(remedy(lost_reply().handle("m-2", "INSERT bills")), None);
}

#[test]
fn a_marker_is_blamed_only_if_the_next_attempt_meets_it() {
    let marked = || script().deliver("m-1").call("INSERT seen: m-1");
    let then =
        |call| remedy(marked().settle(false).handle("m-1", call), marked().call("INSERT bills: m-1").settle(true));
    assert_eq!(then("SELECT seen"), Some(Remedy::MarkWithWork));
    assert_eq!(then("SELECT prices"), None);
}

#[test]
fn a_publish_is_too_early_only_if_the_handler_reads_before_the_commit() {
    let run = |commits_first: bool| {
        let mut run = script().deliver("a-1").call("BEGIN").call("INSERT orders: a-1");
        if commits_first {
            run = run.call("COMMIT");
        }
        run.is_in_transaction = false;
        let run = run.on_connection(1).deliver("m-1").call("SELECT orders: m-1").no_rows();
        let mut flow = run.on_connection(0).call("COMMIT").settle(true).settle(true).finish();
        let mut without_faults = script().handle("a-1", "INSERT orders").handle("m-1", "INSERT bills").finish();

        // The first handler publishes the second message, to another queue.
        for flow in [&mut flow, &mut without_faults] {
            flow.messages[1].work = Some(0);
            let Origin::Delivery { queue, .. } = &mut flow.works[1].origin else { unreachable!() };
            *queue = "bills".to_owned();
        }

        let remedy = remedy_of_flows(&flow, &without_faults);
        assert_eq!(Runs::new(&flow, &flow).advice_without_faults().map(|advice| advice.remedy), remedy);
        remedy
    };
    assert_eq!(run(false), Some(Remedy::PublishAfterCommit));
    assert_eq!(run(true), None);
}

#[test]
fn two_writes_race_only_if_both_reads_precede_them() {
    let run = |write: &str, finds_row: bool, owners: [usize; 4]| {
        let mut run = script().deliver("m-1").deliver("m-2");
        for (position, owner) in owners.iter().enumerate() {
            let has_read = owners[..position].contains(owner);
            run = run.call(if has_read { write } else { "SELECT accounts: alice" });
            if !has_read && !finds_row {
                run = run.no_rows();
            }
        }
        let mut flow = run.finish();
        flow.calls.iter_mut().zip(owners).for_each(|(call, owner)| call.work = Some(owner));
        remedy_of_flows(&flow, &flow)
    };
    let overlapping = [0, 1, 1, 0];
    let in_turn = [0, 0, 1, 1];

    assert_eq!(run("UPDATE accounts", true, overlapping), Some(Remedy::WriteAtomically));
    assert_eq!(run("UPDATE accounts", true, in_turn), None);
    assert_eq!(run("INSERT accounts", false, overlapping), Some(Remedy::LockOrConstrain));
    assert_eq!(run("INSERT accounts", true, overlapping), None);
}

#[test]
fn the_order_is_blamed_only_if_an_older_message_changes_the_same_row_last() {
    let updates = |first, second| script().handle(first, "UPDATE users").handle(second, "UPDATE users");
    let usual = || updates("old alice", "new alice");
    assert_eq!(remedy(updates("new alice", "old alice"), usual()), Some(Remedy::IgnoreOlderVersions));
    assert_eq!(remedy(updates("new alice", "old alice").no_rows(), usual()), None);
    assert_eq!(remedy(updates("new bob", "new alice"), updates("new alice", "new bob")), None);
}

/// One HTTP request, whose handler makes `call` and then publishes.
fn request(call: &str, is_enqueued: bool) -> Flow {
    let mut run = script().call("POST /orders: m-1").http().on_connection(1).call(call);
    let published = run.now();
    let mut flow = run.finish();
    flow.calls[1].work = Some(0);
    flow.messages.push(Message { published, is_enqueued, work: Some(0), ..Message::default() });
    flow
}

#[test]
fn a_request_without_its_message_is_blamed_only_if_it_was_accepted_or_stored() {
    let lost = |call| remedy_of_flows(&request(call, false), &request(call, true));
    assert_eq!(lost("INSERT orders"), Some(Remedy::Outbox));
    assert_eq!(lost("SELECT orders"), Some(Remedy::AnswerAfterConfirm));

    let mut refused = request("SELECT orders", false);
    refused.calls[0].is_reply_delivered = false;
    assert_eq!(remedy_of_flows(&refused, &request("SELECT orders", true)), None);
    assert_eq!(remedy_of_flows(&request("INSERT orders", true), &request("INSERT orders", true)), None);
}
