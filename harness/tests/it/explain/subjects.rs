//! Tests that an explanation follows from the subjects of a finding, and from its sentences only in an old record.

use ferret_record::run_json;
use ferret_search::explain::Story;

use super::*;

#[test]
fn other_words_give_the_same_messages_faults_and_causes() {
    for history in [loss(), miscounted()] {
        let mut record = record_of(&history);
        let expected = Told::of(&record, &history);
        assert_eq!(expected.messages, ["pub-1/1"]);
        assert_eq!(expected.faults, ["power-loss"]);

        reword(&mut record);
        assert_eq!(Told::of(&stored(&record), &history), expected);
    }
}

#[test]
fn an_old_record_is_explained_from_its_sentences() {
    for history in [loss(), miscounted()] {
        let record = record_of(&history);
        let expected = Told::of(&record, &history);

        let mut old = stored(&run_json::RunRecord::from(record));
        assert_eq!(Told::of(&old, &history), expected);
        assert_eq!(Told::of(&stored(&old), &history), expected, "after it is stored again");

        reword(&mut old);
        assert_ne!(Told::of(&old, &history), expected);
    }
}

#[test]
fn a_requeue_in_the_witness_is_explained() {
    let history = miscounted();
    let told = Told::of(&record_of(&history), &history);
    assert!(told.prose[0].starts_with("At 1.100 s orders requeued message 1: "), "{told:?}");
}

/// The parts of an explanation that do not quote the finding.
#[derive(Debug, PartialEq)]
struct Told {
    messages: Vec<String>,
    faults: Vec<String>,
    prose: Vec<String>,
}

impl Told {
    fn of(record: &RunResult, history: &History) -> Self {
        let story = Story::explain(&Narrator::new(history), record, None);
        Self {
            messages: story.lives.iter().map(|life| life.name.to_string()).collect(),
            faults: story.faults.into_iter().map(|fault| fault.kind.to_string()).collect(),
            prose: story.prose,
        }
    }
}

/// The queue requeues a message and does not count that. The witness has the message only by its number.
fn miscounted() -> History {
    let mut builder = HistoryBuilder::new();
    builder.0.faults = vec!["cut the power of n1".into()];
    builder.begin().publish(1_000, 1).appended(1_002, 1, 1, 1).assigned(1_010, 1).confirmed(1_012, 1);
    builder.assigned(1_013, 2);
    builder.node(1_013, 2, Observation::Delivered { group: GROUP, message: 1, channel: 4, count: 0, tag: 1 });
    let delivery = Delivery { message: Some(message(1)), redelivered: false, delivery_count: None, tag: 1 };
    builder.at(1_016, EventKind::Deliver { channel: ChannelId(1), queue: QueueId(0), delivery });

    let is_assignment =
        |event: &&Event| matches!(event.kind, EventKind::Observed { observation: Observation::Assigned { .. }, .. });
    let again = builder.0.events.iter().find(is_assignment).expect("the message was assigned").kind.clone();
    builder.at(1_050, EventKind::FaultBegan { fault: 0 }).appended(1_090, 1, 2, 1);
    builder.node(1_100, 1, Observation::Requeued { group: GROUP, message: 1 });
    builder.at(1_100, again).applied(1_100, 1, 2, 1).end()
}

/// Returns a record with only the violations that the histories above are made for.
fn record_of(history: &History) -> RunResult {
    let mut record = build_record(&Scenario::parse("told.toml", SCENARIO).expect("it is valid"), 1, history);
    let all = std::mem::take(&mut record.invariants);
    let is_kept = |name: &str| ["no-confirmed-loss", "delivery-count"].contains(&name);
    record.invariants.extend(all.iter().filter(|result| is_kept(&result.name)).cloned());
    record
}

fn reword(record: &mut RunResult) {
    record.invariants.amend(|result| {
        for text in result.explanation.iter_mut().chain(result.witness.iter_mut().map(|event| &mut event.what)) {
            *text = "n3 has other words for message 9 of meta".to_owned();
        }
    });
}

fn stored(record: &impl serde::Serialize) -> RunResult {
    serde_json::from_slice(&serde_json::to_vec(record).expect("it is JSON")).expect("it is a record")
}
