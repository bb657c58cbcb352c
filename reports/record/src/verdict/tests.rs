use std::collections::BTreeMap;

use super::*;
use crate::{FindingName, Severity, run_json::tests::empty_record};

fn violation(name: impl AsRef<str>) -> InvariantResult {
    InvariantResult::holding(name, "", 1, "messages").violated("1 was lost".to_owned(), "it never came".to_owned())
}

fn judged(results: Vec<InvariantResult>, circumstances: Circumstances) -> RunResult {
    let mut record = empty_record();
    record.judge(results, circumstances);
    record
}

fn stored(record: &RunResult) -> RunResult {
    serde_json::from_value(serde_json::json!(record)).unwrap()
}

#[test]
fn verdict_names_match_their_json_values() {
    for verdict in Verdict::ALL {
        assert_eq!(serde_json::json!(verdict), verdict.name());
        assert_eq!(Verdict::from_name(verdict.name()), Some(verdict));
    }
    assert!(Verdict::ALL.is_sorted(), "the worst last");
    assert_eq!(Verdict::from_name("splendid"), None);
    for verdict in InvariantVerdict::ALL {
        assert_eq!(serde_json::json!(verdict), verdict.name());
    }
}

#[test]
fn each_excuse_removes_the_reason_and_keeps_the_finding_also_in_a_file() {
    let of_results = |kind: &&ExcuseKind| !matches!(kind.effect(), ExcuseEffect::AsConfigured | ExcuseEffect::SetAside);
    for kind in ExcuseKind::ALL.iter().filter(of_results) {
        let mut record = judged(vec![violation("durability")], Circumstances::default());
        assert_eq!(record.verdict(), Verdict::Violated);

        let excuse = super::Excuse { kind: *kind, evidence: "the facts".to_owned() };
        record.invariants.amend(|result| result.excuse(excuse.clone()));
        for record in [stored(&record), record] {
            let result = &record.invariants[0];
            assert_eq!(record.verdict(), Verdict::Pass, "{kind}");
            assert_eq!((result.impact(), result.excuses()), ("1 was lost", std::slice::from_ref(&excuse)));
        }
    }
}

#[test]
fn a_suspicion_is_undecided_until_it_is_excused_or_confirmed() {
    let suspected = || judged(vec![violation("app-acks").as_suspicion()], Circumstances::default());
    assert_eq!(suspected().verdict(), Verdict::Undecided);
    assert!(stored(&suspected()).invariants[0].is_suspected());

    let mut excused = suspected();
    excused.invariants.amend(|result| result.excuse(super::ByExperiment::DoneAfterAll.because("")));
    assert_eq!(excused.verdict(), Verdict::Pass);

    let mut confirmed = suspected();
    confirmed.invariants.amend(|result| result.confirm("It is missing".to_owned()));
    assert_eq!(confirmed.verdict(), Verdict::Violated);
}

#[test]
fn an_undecided_result_cannot_become_a_warning() {
    let mut result = InvariantResult::holding("durability", "", 1, "messages").undecided("no drain".to_owned());
    result.required = true;
    result.excuse(ByWord::Tolerated.because(""));
    assert_eq!(judged(vec![result], Circumstances::default()).verdict(), Verdict::Undecided);
    assert_eq!(violation("durability").undecided(String::new()).verdict(), InvariantVerdict::Violated);
}

#[test]
fn the_severity_of_the_scenario_overrules_an_excuse() {
    let with = |severity| {
        let mut result = violation(FindingName::Crashes);
        result.excuse(ByEvidence::Restarted.because(""));
        let configured = &BTreeMap::from([(FindingName::Crashes, severity)]);
        result.apply(configured);
        (result.verdict(), result.excuses().len())
    };
    assert_eq!(with(Severity::Fail), (InvariantVerdict::Violated, 0));
    assert_eq!(with(Severity::Off), (InvariantVerdict::Vacuous, 2));
}

#[test]
fn a_run_that_is_set_aside_keeps_its_violations_and_does_not_pass() {
    let mut record = judged(vec![violation("durability")], Circumstances::default());
    record.set_aside(&WithoutVerdict::Interrupted.because("by a signal"), vec![Reason::Stopped]);
    for record in [stored(&record), record] {
        assert_eq!((record.verdict(), record.invariants.len()), (Verdict::Incomplete, 0));
        assert_eq!(record.invariants.set_aside()[0].excuses()[0].kind, ExcuseKind::Interrupted);
    }
}

#[test]
fn a_violation_fails_a_stored_run_to_which_it_is_added() {
    let mut record = stored(&empty_record());
    record.invariants.push(violation("durability"));
    assert_eq!(record.verdict(), Verdict::Violated);
}

#[test]
fn an_expected_kind_of_violation_does_not_excuse_another() {
    let verdict = |kinds: &[&str]| {
        let mut result = violation("liveness");
        result.finding.kind = "leaderless".to_owned();
        let expected = [("liveness".to_owned(), kinds.iter().map(|kind| (*kind).to_owned()).collect())].into();
        judged(vec![result], Circumstances { expected, ..Circumstances::default() }).verdict()
    };
    assert_eq!(verdict(&["unsent-delivery"]), Verdict::Violated);
    assert_eq!([verdict(&["leaderless"]), verdict(&[])], [Verdict::Pass; 2]);
}

#[test]
#[should_panic = "left == right"]
fn a_result_cannot_be_replaced() {
    let mut record = judged(vec![violation("durability")], Circumstances::default());
    record.invariants.amend(|result| *result = InvariantResult::holding("durability", "", 1, "messages"));
}
