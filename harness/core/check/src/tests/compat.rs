//! Tests that the released interface gives the same results as the internal one.

use super::*;
use crate::{IncrementalChecker, evidence, internal, queues};

/// A history in which a confirmed message is lost.
fn with_loss() -> History {
    let applied = Observation::Applied { group: GROUP, index: LogIndex(1), term: Term(1), hash: 1, state_hash: 1 };
    let enqueued = story().put(m(1)).observe(N1, Observation::Enqueued { group: GROUP, last: 1 }).observe(N1, applied);
    enqueued.wait(60).put(m(2)).healed().drained().history
}

#[test]
fn the_released_check_finds_the_same_violations() {
    let history = with_loss();
    let config = CheckConfig::default();
    let results = crate::check(&history.clone().into(), &config, &Invariant::ALL);
    assert!(results.iter().any(|result| result.verdict == InvariantVerdict::Violated));
    let typed = check(&history, &config, &Invariant::ALL);
    assert_eq!(results, Vec::from_iter(typed.into_iter().map(ferret_record::compat::InvariantResult::from)));
}

#[test]
fn the_released_ledger_borrows_the_released_history() {
    let history = with_loss();
    let model = internal::ledger::Ledger::new(&history);
    let released_history = history.clone().into();
    let released = evidence::ledger::Ledger::new(&released_history);
    assert_eq!(released.attempts.len(), 2);
    for at in 0..history.events.len() {
        assert_eq!(released.format_event(at), model.format_event(at));
    }
    let effects = &released.applied_log().queues[&GROUP].effects;
    assert_eq!(effects.len(), 2);
    for effect in effects {
        let (.., source) = released.observations().find(|(at, ..)| *at == effect.at).expect("an observation");
        assert!(std::ptr::eq(source, effect.observation));
    }
    assert!(!queues::loss::absence_is_explained(&released)(&released.attempts[0]));
}

#[test]
fn the_released_incremental_checker_keeps_the_same_history() {
    let history = with_loss();
    let mut model = internal::IncrementalChecker::new(history.without_events(), CheckConfig::default(), 4);
    let mut released = IncrementalChecker::new(history.without_events().into(), CheckConfig::default(), 4);
    for event in &history.events {
        model.extend(vec![event.clone()]);
        released.extend(ferret_history::Event::from_model(event.clone()).into_iter().collect());
        assert_eq!(&released.history().to_model(), model.history());
    }
    assert_eq!(released.finish(Vec::new()).to_model(), model.finish(Vec::new()));
}
