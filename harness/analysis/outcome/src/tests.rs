//! Each test has an outcome that is rejected, and a near twin that is accepted.

use std::{cell::Cell, sync::Arc};

use crate::{
    Inputs, Judgement, Outcome, Part, Rules, Runs, Table, TableKind, Variant, judge, orders::other_orders,
    times::without_times,
};

/// Parses tables such as `orders #id ref = 1 a, 2 b; bills …`. `#` marks a generated key, and `!` another key.
fn outcome(text: &str) -> Outcome {
    let mut outcome = Outcome::default();
    for (head, body) in text.split(';').filter_map(|table| table.split_once('=')) {
        let head: Vec<&str> = head.split_whitespace().collect();
        let marked = |marks: &[char]| head.iter().filter_map(|it| it.strip_prefix(marks)).map(str::to_owned).collect();
        let columns = head[1..].iter().map(|column| column.trim_start_matches(['#', '!']).to_owned());
        let rows = body.split(", ").map(|row| columns.clone().zip(row.split_whitespace().map(str::to_owned)).collect());
        let kind = match head[0] {
            "queue" => TableKind::Messages,
            "hashes" => TableKind::Keys,
            "files" | "other-files" => TableKind::Files,
            "cache" => TableKind::ExpiringKeys,
            "answers" => TableKind::Answers,
            _ => TableKind::Rows,
        };
        let table = Table {
            store: "db".into(),
            name: head[0].into(),
            kind,
            key: marked(&['#', '!']),
            generated: marked(&['#']),
            rows: rows.collect(),
        };
        outcome.add(Part::Table(table), &str::to_owned);
    }
    outcome
}

struct System<F> {
    reference: F,
    late: Option<&'static str>,
    inputs: Inputs,
    rules: Rules,
    runs: Cell<usize>,
}

fn system<F: Fn(&Variant) -> String>(reference: F) -> System<F> {
    System { reference, late: None, inputs: Inputs::default(), rules: Rules::default(), runs: Cell::new(0) }
}

fn constant(text: &'static str) -> System<impl Fn(&Variant) -> String> {
    system(move |_| text.to_owned())
}

impl<F: Fn(&Variant) -> String> Runs for System<F> {
    fn reference(&self, variant: &Variant) -> Option<Arc<Outcome>> {
        self.runs.set(self.runs.get() + 1);
        Some(outcome(&(self.reference)(variant)).into())
    }

    fn late_outcome(&self) -> Option<Arc<Outcome>> {
        self.late.map(|text| outcome(text).into())
    }
}

impl<F: Fn(&Variant) -> String> System<F> {
    fn judge(&self, run: &str) -> Judgement {
        judge(&outcome(run), &outcome(&(self.reference)(&Variant::default())), &self.inputs, &self.rules, self)
    }

    #[track_caller]
    fn accepts(&self, run: &str) -> Judgement {
        let judgement = self.judge(run);
        assert!(judgement.differences.is_empty() && judgement.undecided.is_empty(), "{judgement:?}");
        judgement
    }

    #[track_caller]
    fn rejects(&self, run: &str, expected: &str) {
        let sentence = self.judge(run).differences.first().expect("a difference").describe();
        assert!(sentence.contains(expected), "{sentence}");
    }
}

#[test]
fn a_row_can_be_missing_repeated_different_or_extra() {
    let shop = constant("accounts !id balance = a 30; bills ref = o-1, o-2");
    shop.accepts("accounts !id balance = a 30; bills ref = o-2, o-1");
    assert_eq!(shop.runs.get(), 0, "equal data needs no further reference");

    shop.rejects(
        "accounts !id balance = a 20; bills ref = o-1, o-2",
        "accounts.balance of `a` is 20; without faults it is 30",
    );
    shop.rejects("accounts !id balance = a 30; bills ref = o-1", "lacks the row `o-2`");
    shop.rejects("accounts !id balance = a 30; bills ref = o-1, o-2, o-2", "has the row `o-2` 2 times");
    shop.rejects("accounts !id balance = a 30, b 0; bills ref = o-1, o-2", "has the row `b`, which");
}

#[test]
fn the_time_of_day_may_differ_and_the_date_may_not() {
    let shop = constant("plans !id until at = a 2026-01-31T00:00:01.5Z 1767225601.25");
    shop.accepts("plans !id until at = a 2026-01-31T00:07:09Z 1767226000");
    shop.rejects("plans !id until at = a 2026-03-02T00:00:01.5Z 1767225601.25", "plans.until");
    shop.rejects("plans !id until at = a 2026-01-31T00:00:01.5Z", "is null");
}

#[test]
fn hiding_times_accepts_any_part_of_a_text_and_keeps_other_numbers() {
    let text: Vec<char> = "é1:22:33.4é20260101T000003.é1767225601123.5:é".chars().collect();
    for part in (1..=text.len()).flat_map(|length| text.windows(length)).map(String::from_iter) {
        assert_eq!(without_times(&part).matches('é').count(), part.matches('é').count());
    }
    assert_eq!(without_times("order-12 3:1 4915112345678 1.50"), "order-12 3:1 4915112345678 1.50");
}

#[test]
fn sequence_numbers_are_compared_by_the_rows_that_they_name() {
    let shop = constant("orders #id ref = 1 a, 2 b; bills #id order_id cents = 1 1 50, 2 2 70; stats total = 2");
    shop.accepts("orders #id ref = 1 a, 3 b; bills #id order_id cents = 4 1 50, 5 3 70; stats total = 2");
    shop.accepts("orders #id ref = 2 a, 1 b; bills #id order_id cents = 1 2 50, 2 1 70; stats total = 2");
    shop.rejects("orders #id ref = 1 a, 3 b; bills #id order_id cents = 4 3 50, 5 1 70; stats total = 2", "order_id");
    shop.rejects("orders #id ref = 1 a, 3 b; bills #id order_id cents = 1 1 50, 2 3 70; stats total = 3", "total is 3");
}

#[test]
fn random_ids_are_learned_and_must_still_name_their_rows() {
    let text = |one: &str, other: &str, billed: &str| {
        format!(r#"orders !id ref = {one} a, {other} b; bills body = {{"order":"{one}"}}, {{"order":"{billed}"}}"#)
    };
    let shop = system(|it| if it.has_other_seed { text("r", "s", "s") } else { text("p", "q", "q") });
    shop.accepts(&text("x", "y", "y"));
    shop.rejects(&text("x", "y", "z"), "refers to another row");
    shop.rejects(&text("x", "y", "x"), "refers to another row");
}

#[test]
fn another_order_explains_another_winner_but_not_two() {
    let mut shop = system(|it| format!("bonuses user purchase = ann m-{}", it.order.first().unwrap_or(&0)));
    shop.inputs = Inputs { failures: vec![0; 3], may_be_reordered: true };
    assert_eq!(shop.accepts("bonuses user purchase = ann m-1").of_other_order.len(), 1);
    shop.rejects("bonuses user purchase = ann m-7", "m-7");

    shop.inputs.failures = vec![0; 40];
    assert_eq!(shop.judge("bonuses user purchase = ann m-7").undecided.len(), 1);
    shop.rejects("bonuses user purchase = ann m-0, ann m-1", "m-1");
}

#[test]
fn every_order_of_four_inputs_is_tried() {
    assert_eq!([0, 1, 2, 3, 4, 100].map(|count| other_orders(count).len()), [0, 0, 1, 5, 23, 23]);
}

#[test]
fn a_request_may_count_twice_only_if_its_first_attempt_failed() {
    let mut shop = system(|it| format!("stats total = {}", it.order.len().max(2)));
    shop.inputs.failures = vec![0, 0];
    shop.rejects("stats total = 3", "is 3");

    shop.inputs.failures = vec![0, 1];
    assert_eq!(shop.accepts("stats total = 3").of_repeated_input.len(), 1);
    shop.rejects("stats total = 4", "is 4");
}

#[test]
fn a_later_sweep_may_finish_the_work() {
    let mut shop = constant("orders !id state = a paid");
    shop.late = Some("orders !id state = a paid");
    shop.accepts("orders !id state = a new");
    shop.late = Some("orders !id state = a new");
    shop.rejects("orders !id state = a new", "`new`");
}

#[test]
fn data_that_grows_with_time_is_named_as_not_compared() {
    let shop = system(|it| {
        format!("beats n = x{}", ", x".repeat(usize::from(it.is_late) * (5 + usize::from(it.has_other_seed))))
    });
    assert_eq!(shop.accepts("beats n = x, x").gaps.len(), 1);
}

#[test]
fn bookkeeping_is_harmless_and_the_offered_pattern_accepts_only_its_column() {
    let mut shop = constant("jobs !id attempts version state = a 1 1 done");
    assert_eq!(shop.accepts("jobs !id attempts version state = a 2 1 done").harmless.len(), 1);

    shop.rules.ignored = shop.judge("jobs !id attempts version state = a 2 2 done").differences[0].patterns();
    assert_eq!(shop.rules.ignored, ["db:jobs.version"]);
    shop.accepts("jobs !id attempts version state = a 2 2 done");
    shop.rejects("jobs !id attempts version state = a 2 2 new", "jobs.state");
}

#[test]
fn at_least_once_allows_repeated_work_and_no_missing_work() {
    let mut shop = constant("mails to = a, b; stats sent = 2");
    shop.rules.may_repeat = vec!["*".into()];
    shop.accepts("mails to = a, a, b; stats sent = 3");
    shop.rejects("mails to = a, a; stats sent = 2", "lacks the row `b`");
    shop.rejects("mails to = a, b; stats sent = 1", "is 1");
}

#[test]
fn a_queue_may_have_a_duplicate_and_a_cache_may_lack_an_entry() {
    let shop = constant("queue body = a, b; cache !key value = k 1, l 2");
    shop.accepts("queue body = a, a, b; cache !key value = k 1");
    shop.rejects("queue body = a, a; cache !key value = k 1", "lacks the message `b`");
    shop.rejects("queue body = a, b; cache !key value = k 0", "is 0");
}

#[test]
fn an_answer_may_differ_but_may_not_be_that_of_another_request() {
    let shop = constant("answers !request body = 1 one, 2 four");
    shop.accepts("answers !request body = 1 one, 2 pending");
    shop.rejects("answers !request body = 1 one, 2 one", "is `one`");
}

#[test]
fn an_answer_must_have_the_id_that_is_stored() {
    let text = |stored: u32, answered: u32| {
        format!("tickets code seat = ticket-code-{stored:04} A; answers !request code = 1 ticket-code-{answered:04}")
    };
    let shop = system(|it| if it.has_other_seed { text(2, 2) } else { text(1, 1) });
    shop.accepts(&text(3, 3));
    shop.rejects(&text(3, 4), "the answer (request 1) refers to");
}

#[test]
fn a_random_field_of_a_hash_does_not_hide_the_others() {
    let text =
        |token, state, worker| format!("hashes !key !field value = j id {token}, j state {state}, j worker {worker}");
    let shop = system(|it| text(if it.has_other_seed { "p" } else { "q" }, "done", "w:7"));
    shop.accepts(&text("x", "done", "w:8"));
    shop.rejects(&text("x", "running", "w:7"), "value.state");
}

#[test]
fn an_audit_table_may_gain_an_entry_but_may_not_repeat_or_lose_one() {
    let shop = constant("audit_log event result = a applied, b applied");
    assert_eq!(shop.accepts("audit_log event result = a applied, a duplicate, b applied").harmless.len(), 1);
    shop.rejects("audit_log event result = a applied, a applied, b applied", "2 times");
    shop.rejects("audit_log event result = a applied", "lacks");
}

#[test]
fn a_crash_may_leave_a_temporary_file_but_no_copy() {
    let shop = constant("files path line = out/a.txt x");
    shop.accepts("files path line = out/a.txt x; other-files path line = out/.upload-4800 x");
    shop.rejects("files path line = out/a.txt x; other-files path line = out/a-copy.txt x", "a-copy");
}

#[test]
fn a_hidden_file_counts_if_no_process_has_crashed() {
    let mut shop = constant("files path line = out/a.done x");
    shop.rules.has_no_crash = true;
    shop.rejects("files path line = out/a.done x; other-files path line = out/.done x", ".done");
}

#[test]
fn a_shutdown_may_remove_a_file_but_not_store_a_row() {
    let is_harmless =
        |killed| crate::is_shutdown_harmless(&outcome(killed), &outcome("bills ref = a, b"), &Rules::default());
    assert!(is_harmless("bills ref = a, b; files path line = worker.pid 7"));
    assert!(!is_harmless("bills ref = a"));
}

#[test]
fn a_random_code_that_is_sent_must_be_the_stored_one() {
    let text = |stored: u32, sent: u32| format!("vouchers !ref code = a random-{stored}x; queue code = random-{sent}x");
    let shop = system(|it| if it.has_other_seed { text(2, 2) } else { text(1, 1) });
    shop.accepts(&text(3, 3));
    shop.rejects(&text(3, 4), "refers to another row");
}

#[test]
fn a_small_random_number_may_have_any_value() {
    let text = |one, other| format!("prizes !id points = a {one}, b {other}");
    let shop = system(|it| if it.has_other_seed { text(11, 12) } else { text(11, 13) });
    shop.accepts(&text(14, 15));
    shop.rejects("prizes !id points = a 14", "lacks");
}

#[test]
fn a_table_of_varying_length_may_not_repeat_a_row() {
    let shop = system(|it| format!("orders #id ref = 1 a, 2 b, 3 c{}", if it.has_other_seed { "" } else { ", 4 d" }));
    shop.accepts("orders #id ref = 1 a, 2 b, 3 c, 4 d, 5 e");
    shop.rejects("orders #id ref = 1 a, 2 b, 3 b, 4 c, 5 d", "2 times");
    shop.rejects("orders #id ref = 1 w, 2 x, 3 x, 4 y, 5 z", "2 times");
}

#[test]
fn a_stale_value_must_be_repaired_and_not_only_expire() {
    let mut shop = constant("cache !key value = k 2");
    shop.late = Some("cache !key value = k 2");
    shop.accepts("cache !key value = k 1");
    shop.late = Some("");
    shop.rejects("cache !key value = k 1", "is 1");
}

#[test]
fn a_difference_comes_with_the_patterns_that_name_nothing() {
    let mut shop = constant("jobs !id version state = a 1 done");
    shop.rules.ignored = vec!["db:jobs.version".into(), "db:jobs.stat".into()];
    assert_eq!(shop.judge("jobs !id version state = a 2 new").unused_patterns, ["db:jobs.stat"]);
}
