//! Which differences the requests alone prove.

use super::*;

fn certainty(run: Script, without_faults: Script) -> Vec<bool> {
    compare(&run.finish(), &without_faults.finish(), None).differences.iter().map(|it| it.is_certain).collect()
}

fn certainty_of_repeating(calls: &[&str]) -> Vec<bool> {
    let handle = |run: Script| calls.iter().fold(run.deliver("order-1"), |run, call| run.call(call)).settle(true);
    certainty(handle(handle(script())), handle(script()))
}

#[test]
fn a_repetition_is_certain_if_the_write_always_accumulates_and_has_a_value_of_the_message() {
    assert_eq!(certainty_of_repeating(&["POST /a: order-1"]), [true]);
    assert_eq!(certainty_of_repeating(&["PATCH /a: order-1"]), [false]);
    assert_eq!(certainty_of_repeating(&["INSERT a"]), [false]);
    assert_eq!(certainty_of_repeating(&["BEGIN", "SELECT b: order-1", "INSERT a", "COMMIT"]), [true]);
}

#[test]
fn a_row_that_is_deleted_and_inserted_again_is_not_repeated() {
    assert!(certainty_of_repeating(&["DELETE a: order-1", "INSERT a: order-1"]).is_empty());
    assert_eq!(certainty_of_repeating(&["DELETE b: order-1", "INSERT a: order-1"]), [true]);
}

#[test]
fn a_write_with_the_values_of_another_message_is_no_repetition() {
    let begun = || script().deliver("report-1 6").call("INSERT a: report-1 6");

    assert_eq!(differences(begun().call("INSERT a: report-2 6"), begun()), NONE);
    assert_eq!(differences(begun().call("INSERT a: report-1 6 new-id"), begun()), [2]);
}

#[test]
fn an_omission_is_certain_only_if_the_write_was_attempted() {
    let read = || script().deliver("order-1").call("SELECT a: order-1");
    let written = || read().call("UPDATE a: order-1");

    assert_eq!(certainty(written().lose().settle(true), written().settle(true)), [true]);
    assert_eq!(certainty(read().lose().settle(true), written().settle(true)), [false]);
}
