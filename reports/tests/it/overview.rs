//! Tests of the order and the folding on the pages of a sweep and of a gate.

use ferret_reports::{RunRecord, SkippedRuns, Verdict};

use crate::{
    application::{HOSTILE, assert_once_in_order},
    exploration::explored,
    gate::gate,
    sample,
    stored::{LinkedRun, render_gate_html, render_overview_html},
};

fn seeds_section(runs: &[RunRecord]) -> String {
    let linked: Vec<_> = runs.iter().map(|record| LinkedRun { record, page: "run.html" }).collect();
    let page = render_overview_html(&linked, &SkippedRuns::default(), Verdict::Violated);
    page.split("<section").find(|part| part.starts_with(" id=\"seeds\"")).expect("the section").to_owned()
}

#[test]
fn failed_seeds_come_first_and_every_seed_has_a_link() {
    let passing = sample::passing(1);
    let mut runs: Vec<_> = (1..=2_000).map(|seed| RunRecord { seed, ..passing.clone() }).collect();
    runs[1_500].verdict = Verdict::Vacuous;
    runs[1_999].verdict = Verdict::Violated;
    runs[1_999].seed = u64::MAX;
    let section = seeds_section(&runs);
    let parts = ["2 of 2,000 runs failed", ">18446744073709551615<", "Vacuous: 1 seed<", ">1501<", "1,978 more seeds"];
    assert_once_in_order(&section, &parts);
    assert_eq!((section.matches("chip bad").count(), section.matches("chip good").count()), (2, 1_998));
}

#[test]
fn folded_failures_are_counted_apart_from_passes() {
    let mut runs = vec![sample::passing(1); 100];
    for (index, run) in runs.iter_mut().enumerate() {
        run.scenario.path = format!("{index}.toml");
        run.verdict = if index < 90 { Verdict::Pass } else { Verdict::Vacuous };
    }
    let parts = ["(90.toml)", "2 more failed scenarios", "(99.toml)", "90 passing scenarios", "(0.toml)"];
    assert_once_in_order(&seeds_section(&runs), &parts);
}

#[test]
fn an_invariant_is_counted_by_result() {
    let section = seeds_section(&[
        RunRecord { scenario: sample::violated(2).scenario, ..sample::passing(1) },
        sample::violated(2),
    ]);
    assert_once_in_order(&section, &["no-confirmed-loss: violated in 1 run", "no-confirmed-loss (in 1 run)"]);
}

#[test]
fn a_gate_shows_checks_changes_and_a_matrix_for_each_exploration() {
    let passed = explored(&[("cut", Verdict::Pass)], &[]);
    let failed = explored(&[("cut", Verdict::Violated)], &[0]);
    let point = LinkedRun { record: &sample::violated(1), page: "shop.0/seed-1/report.html" };
    let page = render_gate_html(&[point], &SkippedRuns::default(), &gate(HOSTILE), &[&passed, &failed]);
    assert!(!page.contains("80 of 120 checks failed"), "the headline names the damage instead");
    assert_once_in_order(&page, &["75 more failed checks", "40 passing checks"]);
    assert_once_in_order(&page, &["Changes from the baseline", "shop fails at", "Ack last", "shop passes at"]);
    assert_eq!(page.matches("class=\"matrix\"").count(), 2);
    assert!(page.contains("href=\"./shop.0/seed-1/report.html\"") && !page.contains("<img"));
    assert!(!page.contains("Seeds and invariants"), "a failure point is not listed as a scenario");
}
