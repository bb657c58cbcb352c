//! Tests how `ferret explain` finds the log entry that holds a message, and how it reports an uncertain match.

use super::*;

#[test]
fn a_message_is_not_matched_to_another_messages_entry() {
    let output = |received: bool, agreed: bool| {
        let mut builder = HistoryBuilder::new();
        // The first publish is dropped but still confirmed. The log entry holds the second publish.
        builder.begin().publish(1_000, 1).publish(1_001, 2).appended(1_002, 1, 1, 1).assigned(1_010, 1);
        builder.confirmed(1_012, 1).confirmed(1_012, 2).assigned(1_013, 2);
        builder.node(1_013, 2, Observation::Delivered { group: GROUP, message: 1, channel: 4, count: 0, tag: 1 });
        if received {
            let delivery = Delivery { message: Some(message(2)), redelivered: false, delivery_count: None, tag: 1 };
            builder.at(1_016, EventKind::Deliver { channel: ChannelId(1), queue: QueueId(0), delivery });
        }
        if !agreed {
            let index = LogIndex(1);
            let term = Term(1);
            builder.node(1_017, 3, Observation::Applied { group: GROUP, index, term, hash: 8, state_hash: 9 });
        }
        let runs = SavedRuns::of(vec![builder.end()]);
        ["pub-1/1", "pub-1/2"].map(|name| runs.call("explain", &["run-1"], &["--message", name]).1.replace('\n', " "))
    };
    let [dropped, carried] = output(true, true);
    assert!(dropped.contains("no entry of the log of orders enqueued it"), "{dropped}");
    assert!(!dropped.contains("Entry 1") && !dropped.contains("entry 1 on each node"), "{dropped}");
    assert!(carried.contains("Entry 1 of the log of orders, which n1 led, carried it as message 1"), "{carried}");
    for (received, agreed) in [(false, true), (true, false)] {
        let [either, _] = output(received, agreed);
        assert!(either.contains("carried it, as far as the order of events shows"), "it may be this one: {either}");
    }
}

#[test]
fn a_lost_entry_is_distinguished_from_its_replacement() {
    let mut builder = HistoryBuilder::new();
    // n1 confirms the first message before its fsync. The next leader writes the second message at the same index.
    builder.begin().publish(1_000, 1).appended(1_002, 1, 1, 1).confirmed(1_003, 1);
    builder.node(2_000, 3, Observation::BecameLeader { group: GROUP, term: Term(2) });
    builder.publish(2_005, 2).appended(2_010, 3, 1, 2).appended(2_020, 1, 1, 2).applied(2_030, 2, 1, 2);
    builder.node(2_031, 2, Observation::Delivered { group: GROUP, message: 1, channel: 4, count: 0, tag: 1 });
    let delivery = Delivery { message: Some(message(2)), redelivered: false, delivery_count: None, tag: 1 };
    builder.at(2_040, EventKind::Deliver { channel: ChannelId(1), queue: QueueId(0), delivery });
    builder.at(2_050, EventKind::NodeDown { node: NodeId(1), how: NodeDown::Killed });
    builder.at(2_060, EventKind::NodeUp { node: NodeId(1) }).node(2_070, 1, recovered(1, 2));
    let history = builder.end();
    let narrator = Narrator::new(&history);
    let named = |text: &str| narrator.messages_in(text).iter().map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!(named("entry 1 of orders (term 2, hash)"), ["pub-1/2"]);
    for either in ["entry 1 of orders", "entry 1 of orders (term 1, hash)"] {
        assert!(named(either).is_empty(), "{either}");
    }
    let (_, output) = SavedRuns::of(vec![history.clone()]).call("explain", &["run-1"], &["--message", "pub-1/1"]);
    let output = output.replace('\n', " ");
    assert!(output.contains("Entry 1 of the log of orders, which n1 led, carried it, as far as"), "{output}");
    assert!(output.contains("At 2.020 s n1 put another entry in its place, of term 2"), "{output}");
    assert!(output.contains("At 2.070 s n1 came back without it") && !output.contains("back with it"), "{output}");
}

#[test]
fn an_entry_that_is_appended_after_an_early_confirm_is_found() {
    let mut builder = HistoryBuilder::new();
    builder.begin().publish(1_000, 1).publish(1_001, 2).appended(1_002, 1, 1, 1).confirmed(1_003, 1);
    builder.appended(1_005, 1, 2, 1).assigned(1_010, 1).confirmed(1_012, 2).assigned(1_013, 2);
    builder.node(1_013, 2, Observation::Delivered { group: GROUP, message: 1, channel: 4, count: 0, tag: 1 });
    let delivery = Delivery { message: Some(message(2)), redelivered: false, delivery_count: None, tag: 1 };
    builder.at(1_016, EventKind::Deliver { channel: ChannelId(1), queue: QueueId(0), delivery });
    let (_, output) = SavedRuns::of(vec![builder.end()]).call("explain", &["run-1"], &["--message", "pub-1/1"]);
    let output = output.replace('\n', " ");
    assert!(output.contains("Entry 2 of the log of orders, which n1 led, carried it, as far as"), "{output}");
}

#[test]
fn an_earlier_entry_at_the_same_index_is_ignored() {
    let mut builder = HistoryBuilder::new();
    builder.begin().publish(1_000, 1).appended(1_001, 3, 1, 1);
    builder.node(1_500, 1, Observation::BecameLeader { group: GROUP, term: Term(2) });
    builder.appended(1_502, 1, 1, 2).appended(1_504, 3, 1, 2).applied(1_510, 1, 1, 2).confirmed(1_512, 1);
    let (_, output) = SavedRuns::of(vec![builder.end()]).call("explain", &["run-1"], &["--message", "pub-1/1"]);
    let output = output.replace('\n', " ");
    assert!(output.contains("Entry 1 of the log of orders, which n1 led"), "{output}");
    assert!(!output.contains("another entry") && !output.contains("appended it again"), "{output}");
}

#[test]
fn message_numbers_and_entry_indices_resolve_to_message_ids() {
    let history = delivery();
    let narrator = Narrator::new(&history);
    let named = |text: &str| narrator.messages_in(text).iter().map(ToString::to_string).collect::<Vec<_>>();
    for text in
        ["n3 settled message 1 of orders, too late", "after entry 1 of orders: n1", "pub-1/1 and message 1 of orders"]
    {
        assert_eq!(named(text), ["pub-1/1"], "{text}");
    }
    for text in ["message 2 of orders", "entry 2 of orders", "message 1 of others", "message 1", "tag 1 of orders"] {
        assert!(named(text).is_empty(), "{text}");
    }
}

#[test]
fn a_message_number_in_a_redeclared_queue_is_resolved_by_time() {
    let mut history = delivery();
    let at = Nanos(history.events.last().expect("something happened").at.0 + 1_000 * MS);
    let observation = Observation::GroupOpened { group: GroupId(GROUP.0 + 1), queue: "orders".to_owned() };
    history.events.push(Event { at, kind: EventKind::Observed { node: NodeId(1), observation } });
    let narrator = Narrator::new(&history);
    let named = |text: &str| narrator.messages_in(text).iter().map(ToString::to_string).collect::<Vec<_>>();
    let given = |seconds: f64| named(&format!("message 1 of orders was given to con-1 at {seconds:.3} s, but"));
    assert_eq!(given(at.seconds() - 0.5), ["pub-1/1"]);
    assert!(given(at.seconds() + 0.5).is_empty());
    assert!(named("message 1 of orders").is_empty(), "either may be meant");
}
