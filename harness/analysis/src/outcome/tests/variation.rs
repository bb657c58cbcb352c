//! Tests of the experiment with a shifted reference.

use super::{constant, system, with_sequences, with_twin};

#[test]
fn a_time_that_does_not_follow_the_clock_is_compared_exactly() {
    let shop = constant("permits !car until = a 2026-03-04~10:00:00");
    shop.rejects("permits !car until = a 2026-03-04~10:00:01", "is `2026-03-04 10:00:01`");
}

#[test]
fn a_time_that_follows_the_clock_may_be_late_but_may_not_have_another_period() {
    // Each form has one minute after the write: without faults, shifted, after a delay of 5 s, and with two minutes.
    let forms = [
        ["2026-01-01T00:01:01.5Z", "2026-01-01T00:18:08.81Z", "2026-01-01T00:01:06Z", "2026-01-01T00:02:01.5Z"],
        ["1767225661.25", "1767226688.5", "1767225666", "1767225721.25"],
        ["1767225661250", "1767226688500", "1767225666001", "1767225721250"],
        ["Thu~1~Jan~00:01:01", "Thu~1~Jan~00:18:08", "Thu~1~Jan~00:01:06", "Thu~1~Jan~00:02:01"],
        ["a_20260101_000101.csv", "a_20260101_001808.csv", "a_20260101_000106.csv", "a_20260101_000201.csv"],
        ["2461041.500706", "2461041.512593", "2461041.500764", "2461041.501400"],
    ];
    for [usual, shifted, delayed, doubled] in forms {
        let text = |time: &str| format!("leases !id until = a {time}");
        let shop = system(|it| text(if it.is_shifted { shifted } else { usual }));
        assert!(shop.accepts(&text(delayed)).varying.is_empty(), "{usual}");
        shop.rejects(&text(doubled), "leases.until");
        shop.rejects("leases !id = a", "is null");
    }
}

#[test]
fn the_wait_for_late_work_does_not_excuse_a_period() {
    let mut shop = with_twin("leases !id until = a 1767225661", "leases !id until = a 1767226688");
    shop.late = Some("leases !id until = a 1767225721");
    shop.rejects("leases !id until = a 1767225721", "is 1767225721");
}

#[test]
fn sequence_numbers_are_compared_by_the_rows_that_they_name() {
    let shop = with_sequences(
        "orders #id ref = 1 a, 2 b; bills #id order_id cents = 1 1 50, 2 2 70; stats total = 2",
        "orders #id ref = 2101 a, 2102 b; bills #id order_id cents = 2201 2101 50, 2202 2102 70; stats total = 2",
    );
    shop.accepts("orders #id ref = 1 a, 3 b; bills #id order_id cents = 4 1 50, 5 3 70; stats total = 2");
    shop.accepts("orders #id ref = 2 a, 1 b; bills #id order_id cents = 1 2 50, 2 1 70; stats total = 2");
    shop.rejects("orders #id ref = 1 a, 3 b; bills #id order_id cents = 4 3 50, 5 1 70; stats total = 2", "order_id");
    shop.rejects("orders #id ref = 1 a, 3 b; bills #id order_id cents = 1 1 50, 2 2 70; stats total = 2", "order_id");
    shop.rejects("orders #id ref = 1 a, 3 b; bills #id order_id cents = 1 1 50, 2 3 70; stats total = 3", "total is 3");
}

#[test]
fn a_number_that_only_equals_the_id_is_compared_exactly() {
    let shop = with_sequences("bills #id number ref = 1 1 a, 2 2 b", "bills #id number ref = 2101 1 a, 2102 2 b");
    shop.accepts("bills #id number ref = 1 1 a, 3 2 b");
    shop.rejects("bills #id number ref = 1 1 a, 3 3 b", "bills.number of `b` is 3");
}

#[test]
fn only_the_part_of_a_text_that_has_moved_is_hidden() {
    let shop = with_sequences(
        "tickets #id mail = 1 a, 2 b; mails subject = [#1]~order-1, [#2]~order-2",
        "tickets #id mail = 2101 a, 2102 b; mails subject = [#2101]~order-1, [#2102]~order-2",
    );
    shop.accepts("tickets #id mail = 1 a, 3 b; mails subject = [#1]~order-1, [#3]~order-2");
    shop.rejects("tickets #id mail = 1 a, 3 b; mails subject = [#1]~order-1, [#3]~order-3", "order-3");
}

#[test]
fn a_random_text_may_have_any_joiners() {
    let shop = with_twin("links url = /order-3/Qk9vXzTw", "links url = /order-3/m4Pq7RsA");
    shop.accepts("links url = /order-3/-Zx_81k-");
    shop.rejects("links url = /order-4/-Zx_81k-", "order-4");
}

#[test]
fn a_random_value_does_not_hide_the_other_rows_of_its_column() {
    let shop = with_twin("settings !name value = pid 41, sent 5", "settings !name value = pid 44, sent 5");
    assert_eq!(shop.accepts("settings !name value = pid 50, sent 5").varying.len(), 1);
    shop.accepts("settings !name value = pid 14200, sent 5");
    shop.rejects("settings !name value = pid 50, sent 6", "of `sent` is 6");
}

#[test]
fn random_ids_are_learned_and_must_still_name_their_rows() {
    let text = |one: &str, other: &str, billed: &str| {
        format!(r#"orders !id ref = {one} a, {other} b; bills body = {{"order":"{one}"}}, {{"order":"{billed}"}}"#)
    };
    let shop =
        system(
            |it| if it.is_shifted { text("r1r1r1", "s2s2s2", "s2s2s2") } else { text("p3p3p3", "q4q4q4", "q4q4q4") },
        );
    shop.accepts(&text("x5x5x5", "y6y6y6", "y6y6y6"));
    shop.rejects(&text("x5x5x5", "y6y6y6", "z7z7z7"), "names another row");
    shop.rejects(&text("x5x5x5", "y6y6y6", "x5x5x5"), "names another row");
}

#[test]
fn a_random_code_that_is_sent_must_be_the_stored_one() {
    let text = |stored: u32, sent: u32| {
        format!("vouchers !ref code = a code-{stored}x{stored}y{stored}z; queue code = code-{sent}x{sent}y{sent}z")
    };
    let shop = system(|it| if it.is_shifted { text(2, 2) } else { text(1, 1) });
    shop.accepts(&text(3, 3));
    shop.rejects(&text(3, 4), "names another row");
}

#[test]
fn a_random_number_far_from_those_of_the_references_is_not_equal() {
    let text = |[one, two, three]: [u32; 3]| format!("accounts !name points = a {one}, b {two}, c {three}");
    let shop = system(|it| text(if it.is_shifted { [104, 117, 109] } else { [112, 101, 115] }));
    assert_eq!(shop.accepts(&text([100, 119, 125])).masked.len(), 1);

    let doubled = shop.judge(&text([100, 219, 119]));
    assert_eq!(doubled.doubt, Some(crate::outcome::Doubt::Draw));
    assert_eq!(doubled.undecided[0].describe(), "accounts.points of `b` is 219; without faults it is 101");
}

#[test]
fn a_hidden_id_is_listed_unless_it_has_its_usual_value() {
    let shop = with_twin("resets !name token_hash = a p3p3p3", "resets !name token_hash = a r1r1r1");
    assert_eq!(shop.accepts("resets !name token_hash = a x5x5x5").masked.first().unwrap().1, "token_hash");
    assert!(shop.accepts("resets !name token_hash = a p3p3p3").masked.is_empty());
}

#[test]
fn a_row_that_a_redelivery_has_repeated_needs_no_other_order_and_no_late_reference() {
    let further_runs = |late| {
        let mut shop = constant("notes body = a, b");
        shop.inputs.failures = vec![0, 0];
        shop.inputs.has_repetition = true;
        shop.late = Some(late);
        shop.rejects("notes body = a, b, b", "2 times");
        shop.runs.get()
    };
    // A table that has grown in the wait may do so without faults too.
    assert!(further_runs("notes body = a, b, b") < further_runs("notes body = a, b, b, b"));
    assert_eq!(further_runs("notes body = a, b, b"), 4, "only the shifted reference is asked for");
}

#[test]
fn a_small_random_number_may_have_any_value() {
    let text = |one, other| format!("prizes !id points = a {one}, b {other}, c {other}");
    let shop = system(|it| if it.is_shifted { text(11, 12) } else { text(11, 13) });
    shop.accepts(&text(14, 15));
    shop.rejects("prizes !id points = a 14, b 15", "lacks");
}

#[test]
fn a_table_of_varying_length_may_not_repeat_a_row() {
    let shop = system(|it| format!("orders #id ref = 1 a, 2 b, 3 c{}", if it.is_shifted { "" } else { ", 4 d" }));
    shop.accepts("orders #id ref = 1 a, 2 b, 3 c, 4 d, 5 e");
    shop.rejects("orders #id ref = 1 a, 2 b, 3 b, 4 c, 5 d", "2 times");
    shop.rejects("orders #id ref = 1 w, 2 x, 3 x, 4 y, 5 z", "2 times");
}

#[test]
fn rows_that_grow_with_time_are_named_as_not_compared_and_the_other_rows_count() {
    let beats = |count: usize| format!("events kind = paid{}", ", beat".repeat(count));
    let shop = system(|it| beats(usize::from(it.is_late) * (5 + usize::from(it.is_shifted))));
    assert_eq!(shop.accepts("events kind = paid, beat").gaps.len(), 1);
    shop.rejects("events kind = paid, paid, beat", "`paid` 2 times");
}

#[test]
fn a_hash_that_varies_is_not_compared() {
    let text = |hash| format!("files path content = a.pdf {}", crate::outcome::digest(9, hash).replace(' ', "~"));
    let shop = system(|it| text(if it.is_shifted { 0xa1b2_c3d4_e5f6_a7b8 } else { 0xb2c3_d4e5_f6a7_b8c9 }));
    let gaps = shop.accepts(&text(0xc3d4_e5f6_a7b8_c9d0)).gaps;
    assert_eq!(gaps.first().unwrap().pattern(), "db:files.content");
}

#[test]
fn an_application_that_advanced_sequences_break_hides_only_its_ids() {
    let shop = with_sequences("accounts #id name balance = 1 ann 30", "accounts #id name balance = 2101 ann 0");
    shop.accepts("accounts #id name balance = 2 ann 30");
    shop.rejects("accounts #id name balance = 1 ann 40", "is 40");
}

#[test]
fn a_further_message_must_be_a_duplicate_and_must_name_a_stored_row() {
    let mut shop =
        with_sequences("orders #id = 1, 2; queue body = 1, 2", "orders #id = 2101, 2102; queue body = 2101, 2102");
    shop.accepts("orders #id = 1, 3; queue body = 1, 3, 3");
    shop.rejects("orders #id = 1, 3; queue body = 1, 2, 3", "is 2, which names another row");

    shop.rules.may_repeat = vec!["db:queue".into()];
    shop.rejects("orders #id = 1, 3; queue body = 1, 2, 3", "is 2, which names another row");
}

#[test]
fn an_id_that_many_rows_share_is_not_followed() {
    let text =
        |one: &str, other: &str| format!("jobs !id by = a {one}, b {other}; results !id by = a {one}, b {other}");
    let shop = system(|it| if it.is_shifted { text("b2b2b2", "b2b2b2") } else { text("a1a1a1", "a1a1a1") });
    shop.accepts(&text("a1a1a1", "c3c3c3"));
}

#[test]
fn a_time_with_jitter_may_vary_by_that_much_but_not_by_an_hour() {
    let shop = with_twin("checks !id next = a 1767229210", "checks !id next = a 1767230262");
    shop.accepts("checks !id next = a 1767229255");
    shop.rejects("checks !id next = a 1767232855", "checks.next");
}

#[test]
fn a_drawn_number_may_have_either_sign() {
    with_twin("tilts !id by = a 0.52", "tilts !id by = a -0.31").accepts("tilts !id by = a -0.77");
}

#[test]
fn a_short_binary_value_that_varies_is_not_compared_unless_it_has_the_size_of_a_uuid() {
    for (size, gaps) in [(12, 1), (16, 0)] {
        let text = |byte: u8| format!("states !id value = a {}", crate::outcome::hex(&vec![byte; size]));
        assert_eq!(system(|it| text(u8::from(it.is_shifted))).accepts(&text(2)).gaps.len(), gaps);
    }
}

#[test]
fn a_hash_with_a_named_field_and_an_id_is_described() {
    let shop = constant("hashes !key !field value = stats total 3, stats sku-1 2");
    shop.rejects("hashes !key !field value = stats total 4, stats sku-1 2", "value.total of the entry `stats` is 4");
}

#[test]
fn a_repeated_row_of_hidden_values_is_quoted_with_the_real_ones() {
    let shop = with_sequences(
        "orders #id = 1, 2; mails #id to = 1 #1, 2 #2",
        "orders #id = 21, 22; mails #id to = 31 #21, 32 #22",
    );
    shop.rejects(
        "orders #id = 1, 2; mails #id to = 1 #1, 2 #2, 3 #2",
        "the row (id 2, to `#2`) or a similar one 3 times",
    );
}
