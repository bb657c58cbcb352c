use warren_platform::{GroupId, LogIndex, Term};

use super::{focus::Entry, *};

const GROUP: GroupId = GroupId(2);

fn append(term: u64) -> Observation {
    Observation::Appended { group: GROUP, index: LogIndex(1), term: Term(term), hash: 0 }
}

fn sync() -> Observation {
    Observation::Persisted { group: GROUP, last: LogIndex(1) }
}

fn commit() -> Observation {
    Observation::Committed { group: GROUP, index: LogIndex(1), term: Term(1) }
}

/// Returns the story of entry 1 of term 1, which n1 leads. The observations are a second apart.
fn story(observations: Vec<(u64, Observation)>) -> ReplicaStory {
    let elected = (1, Observation::BecameLeader { group: GROUP, term: Term(1) });
    let entered = (2, Observation::EnteredTerm { group: GROUP, term: Term(1) });
    let event = |(second, (node, observation)): (u64, _)| Event {
        at: Nanos(second * 1_000_000_000),
        kind: EventKind::Observed { node: NodeId(node), observation },
    };
    let events: Vec<Event> = (0..).zip([elected, entered].into_iter().chain(observations)).map(event).collect();

    let history = History { nodes: [1, 2, 3].map(NodeId).into(), ..History::default() };
    let entry = Some(Entry { index: 1, term: 1 });
    let focus = Focus { group: GROUP, name: "q".into(), entry, confirm: None, from: Nanos(0), to: Nanos(u64::MAX) };
    tell(&focus, &history, &Vec::from_iter(&events)).unwrap()
}

#[test]
fn a_commit_without_a_majority_and_the_loss_of_its_entry_are_summarized() {
    let story = story(vec![(1, append(1)), (1, sync()), (1, commit()), (1, append(2))]);
    assert_eq!(
        story.summary,
        [
            "n1 committed at 4.000 s, when only n1 had its entry 1 of term 1.",
            "At 5.000 s, n1 overwrote entry 1 of term 1."
        ]
    );
    assert_eq!(story.events[story.key_event].replicas[0].committed, 1);
    assert_eq!(story.events[story.key_event].replicas[1].last(), 0);
}

#[test]
fn a_commit_with_a_majority_blames_no_node() {
    let story = story(vec![(1, append(1)), (1, sync()), (2, append(1)), (2, sync()), (1, commit())]);
    assert_eq!(story.summary, [""; 0]);

    let messages: Vec<_> = story.events.iter().filter_map(|event| event.message).collect();
    assert_eq!(messages, [[0, 1]]);
}

#[test]
fn a_majority_that_has_not_synced_is_none() {
    let story = story(vec![(1, append(1)), (1, sync()), (2, append(1)), (1, commit())]);
    assert_eq!(story.summary, ["n1 committed at 5.000 s, when only n1 had synced its entry 1 of term 1."]);
}
