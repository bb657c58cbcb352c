//! Tests of the further references, of the scenario's patterns, and of the rules for queues, keys and answers.

use super::{System, constant, outcome, system, tables};
use crate::outcome::{Doubt, Inputs, Rules, Variant, is_shutdown_harmless, orders::other_orders};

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
    shop.rejects("accounts !id balance = a 30, b 0; bills ref = o-1, o-2", "has the row `b`; without");
}

#[test]
fn another_order_explains_another_winner_but_not_two() {
    let mut shop = system(|it| format!("bonuses user purchase = ann m-{}", it.order.first().unwrap_or(&0)));
    shop.inputs = Inputs { failures: vec![0; 3], may_be_reordered: true, ..Inputs::default() };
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
fn at_least_once_allows_repeated_work_and_no_missing_work() {
    let mut shop = constant("mails to = a, b; stats sent = 2");
    shop.rules.may_repeat = vec!["*".into()];
    shop.accepts("mails to = a, a, b; stats sent = 3");
    shop.rejects("mails to = a, a; stats sent = 2", "lacks the row `b`");
    shop.rejects("mails to = a, b; stats sent = 1", "is 1");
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
    let shop = system(|it| if it.is_shifted { text(2, 2) } else { text(1, 1) });
    shop.accepts(&text(3, 3));
    shop.rejects(&text(3, 4), "names another row");
}

#[test]
fn a_difference_comes_with_the_patterns_that_name_nothing() {
    let mut shop = constant("jobs !id version state = a 1 done");
    shop.rules.ignored = vec!["db:jobs.version".into(), "db:jobs.stat".into()];
    assert_eq!(shop.judge("jobs !id version state = a 2 new").unused_patterns, ["db:jobs.stat"]);
}

#[test]
fn the_suggested_patterns_leave_out_what_another_order_explains() {
    let mut shop = system(|it| format!("stock !id last seen = a m-{} 1", it.order.last().unwrap_or(&1)));
    shop.inputs = Inputs { failures: vec![0; 2], may_be_reordered: true, ..Inputs::default() };

    let differences = shop.judge("stock !id last seen = a m-0 2").differences;
    assert_eq!(differences[0].patterns(), ["db:stock.seen"]);
}

#[test]
fn each_table_may_match_another_order_but_must_match_one() {
    let mut shop = system(|it| format!("a last = m-{0}; b last = m-{0}", it.order.last().unwrap_or(&1)));
    shop.inputs = Inputs { failures: vec![0; 2], may_be_reordered: true, ..Inputs::default() };
    shop.accepts("a last = m-0; b last = m-1");
    shop.rejects("a last = m-0; b last = m-2", "m-2");
}

#[test]
fn a_request_that_no_reference_can_repeat_leaves_growth_in_doubt_but_no_loss() {
    let mut shop = constant("bills ref = a, b");
    shop.inputs.has_uncertain_request = true;
    assert_eq!(shop.judge("bills ref = a, b, b").doubt, Some(Doubt::Request));
    shop.rejects("bills ref = a", "lacks");
}

#[test]
fn without_a_shifted_reference_a_value_is_in_doubt_and_a_missing_row_is_not() {
    let shop = System::of(|it| (!it.is_shifted).then(|| tables("bills !ref at = a 1, b 2")));
    assert_eq!(shop.judge("bills !ref at = a 1, b 3").doubt, Some(Doubt::Variation));
    shop.rejects("bills !ref at = a 1", "lacks");
}

#[test]
fn a_queue_may_have_a_duplicate_but_may_not_lack_a_message() {
    let shop = constant("queue body = a, b");
    shop.accepts("queue body = a, a, b");
    shop.rejects("queue body = a, a", "lacks the message `b`");
}

#[test]
fn a_key_may_be_missing_only_if_the_run_has_outlasted_it() {
    constant("cache !key value ttl = k 1 2026-01-01~00:00:12").accepts("");

    let mut shop =
        system(|it| if it.is_late { "" } else { "cache !key value ttl = k 1 2026-01-01~00:02:00" }.to_owned());
    shop.late = Some("");
    shop.rejects("", "lacks the entry `k`");
}

#[test]
fn a_stale_value_must_be_repaired_and_not_only_expire() {
    let mut shop =
        system(|it| if it.is_late { "" } else { "cache !key value ttl = k 2 2026-01-01~00:02:00" }.to_owned());
    shop.late = Some("cache !key value ttl = k 2 2026-01-01~00:02:00");
    shop.accepts("cache !key value ttl = k 1 2026-01-01~00:02:00");
    shop.late = Some("");
    shop.rejects("cache !key value ttl = k 1 2026-01-01~00:02:00", "is 1");
}

#[test]
fn any_replica_may_do_the_work_but_no_other_process() {
    let mut shop = constant("jobs !id by = a worker-1@host");
    shop.rules.replicas = ["worker-1", "worker-2"].map(str::to_owned).into();
    shop.accepts("jobs !id by = a worker-2@host");
    shop.rejects("jobs !id by = a worker-21@host", "worker-21");
}

#[test]
fn a_shutdown_may_remove_a_file_but_not_store_a_row() {
    let data = |text| outcome(tables(text), &Variant::default());
    let is_harmless = |killed| is_shutdown_harmless(&data(killed), &data("bills ref = a, b"), &Rules::default());
    assert!(is_harmless("bills ref = a, b; files path line = worker.pid 7"));
    assert!(!is_harmless("bills ref = a"));
}

#[test]
fn a_key_may_be_left_only_if_the_reference_has_outlasted_it() {
    let mut shop = constant("");
    shop.late = Some("");
    shop.accepts("cache !key value ttl = k 1 2026-01-01~00:00:12");
    shop.rejects("cache !key value ttl = k 1 2026-01-01~00:02:00", "has the entry `k`");
}

#[test]
fn a_gap_in_a_counter_is_a_difference_of_the_key_alone() {
    let mut shop = constant("tickets !id order = 1 a, 2 b, 3 c");
    let differences = shop.judge("tickets !id order = 1 a, 3 b, 4 c").differences;
    assert!(
        differences.len() == 2 && differences.iter().all(|it| it.patterns() == ["db:tickets.id"]),
        "{differences:?}"
    );

    shop.rules.ignored = vec!["db:tickets.id".into()];
    shop.accepts("tickets !id order = 1 a, 3 b, 4 c");
    shop.rejects("tickets !id order = 1 a, 4 c", "lacks");
}
