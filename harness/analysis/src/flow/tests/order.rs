//! Which runs keep the order of their messages.

use super::*;
use crate::flow::order::is_reordered;

fn handling(bodies: &str) -> Flow {
    bodies.split(' ').fold(script(), |run, body| run.handle(body, "UPDATE t")).finish()
}

#[test]
fn the_first_and_the_last_handling_of_a_message_count() {
    for (bodies, expected) in
        [("a b c", false), ("a b b c", false), ("a c", false), ("a c b", true), ("a b c b", true), ("a b c d", true)]
    {
        assert_eq!(is_reordered(&handling(bodies), &handling("a b c")), expected, "{bodies}");
    }
}

#[test]
fn new_bodies_match_in_the_order_of_their_publishes() {
    let mut run = handling("x y");
    assert!(!is_reordered(&run, &handling("a b")));

    run.messages[1].published = Instant::default();
    assert!(is_reordered(&run, &handling("a b")));
}

#[test]
fn prefetching_keeps_the_order_and_concurrent_handlers_do_not() {
    let begun = || script().deliver("a").deliver("b").call("UPDATE t: a");
    let serial = begun().settle(true).call("UPDATE t: b").settle(true).finish();
    let concurrent = begun().call("UPDATE t: b").call("UPDATE t: a").settle(true).settle(true).finish();

    assert!(!is_reordered(&serial, &serial));
    assert!(is_reordered(&concurrent, &serial));
    assert!(is_reordered(&serial, &concurrent));
}
