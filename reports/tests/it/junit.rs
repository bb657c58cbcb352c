//! Tests of the JUnit XML output.

use ferret_reports::{RunRecord, SkippedRun, SkippedRuns, Verdict};

use crate::{degenerate, hostile, sample, stored::render_junit};

#[test]
fn a_suite_per_scenario_and_a_case_per_seed() {
    let mut runs = vec![sample::passing(1), sample::violated(2), sample::passing(1)];
    runs[2].scenario.name = "leader-partition".into();
    insta::assert_snapshot!(render_junit(&runs, &SkippedRuns::default()));
}

#[test]
fn a_bug_of_the_harness_is_an_error_and_undecided_is_a_failure() {
    let mut undecided = sample::passing(2);
    undecided.verdict = Verdict::Undecided;
    undecided.invariants[0].name = "my-check".into();
    undecided.invariants[0].verdict = ferret_reports::InvariantVerdict::Undecided;
    let xml = render_junit(&[degenerate(), undecided], &SkippedRuns::default());
    assert!(xml.contains("my-check: undecided"));
    assert!(xml.contains("tests=\"2\" skipped=\"0\" failures=\"1\" errors=\"1\""));
    let has = |element, attribute| xml.lines().any(|line| line.contains(element) && line.contains(attribute));
    assert!(has("<error ", "type=\"Internal error\"") && has("<failure ", "type=\"Undecided\""));
}

#[test]
fn no_text_breaks_the_xml() {
    let xml = render_junit(&[hostile()], &SkippedRuns::default());
    assert!(xml.chars().all(|c| c == '\n' || c >= ' '), "a control character is not XML");
    assert!(!xml.contains("<script") && !xml.contains("]]>") && !xml.contains("<!--"));
    for (line, text) in xml.lines().enumerate() {
        for at in text.match_indices('&').map(|(at, _)| at) {
            let entity = text[at..].split(';').next().unwrap_or_default();
            assert!(entity.len() < 7 && text[at..].contains(';'), "line {line}: a bare ampersand");
        }
    }
}

#[test]
fn no_runs_are_an_empty_report() {
    assert!(render_junit(&[], &SkippedRuns::default()).contains("<testsuites name=\"ferret\" tests=\"0\""));
}

#[test]
fn seeds_that_did_not_run_are_skipped_and_hide_no_failure() {
    let unmade = |seeds: std::ops::RangeInclusive<u64>| SkippedRuns {
        why: "the budget is spent".into(),
        runs: seeds
            .map(|seed| {
                let info = sample::violated(seed).scenario;
                SkippedRun { scenario: info.name, path: info.path, seed }
            })
            .collect(),
    };
    let xml = render_junit(&[sample::violated(1)], &unmade(2..=3));
    assert!(xml.contains("tests=\"3\" skipped=\"2\" failures=\"1\" errors=\"0\""), "{xml}");
    assert_eq!(xml.matches("<skipped message=\"not run: the budget is spent\"/>").count(), 2, "{xml}");
    let xml = render_junit(&[sample::violated(1)], &unmade(2..=40));
    assert!(xml.contains("tests=\"3\" skipped=\"2\" failures=\"1\" errors=\"0\""), "{xml}");
    assert!(xml.contains("24 of 25 seeds were not run: the budget is spent"), "{xml}");

    // The run that passed is not among the skipped ones.
    let passed = RunRecord { scenario: sample::violated(1).scenario, ..sample::passing(1) };
    let xml = render_junit(&[passed], &unmade(2..=25));
    assert!(xml.contains("tests=\"2\" skipped=\"1\" failures=\"0\""), "{xml}");
}

#[test]
fn a_group_with_one_seed_keeps_the_group_name() {
    let names = |last: u64| {
        let runs: Vec<_> = (1..=last).map(sample::passing).collect();
        let xml = render_junit(&runs, &SkippedRuns::default());
        let names = xml.split("<testcase ").skip(1).map(|case| case.split("name=\"").nth(1).unwrap_or_default());
        names.map(|name| name.split('"').next().unwrap_or_default().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(names(26), ["seeds 1 to 25", "seeds 26 to 50"]);
    assert_eq!(names(26), names(27));
    assert_eq!(names(20).len(), 20);
}

#[test]
fn scenario_files_that_share_a_name_get_distinct_suite_names() {
    let mut runs = vec![sample::passing(1), sample::passing(1), sample::violated(2)];
    runs[0].scenario.path = "gate/a.toml".into();
    runs[1].scenario.path = "soak/a.toml".into();
    runs[2].scenario.name = "leader-partition".into();
    let name = runs[0].scenario.name.clone();
    let xml = render_junit(&runs, &SkippedRuns::default());
    for path in ["gate/a.toml", "soak/a.toml"] {
        assert_eq!(xml.matches(&format!("<testsuite name=\"{name} ({path})\"")).count(), 1, "{xml}");
        assert_eq!(xml.matches(&format!("name=\"seed 1\" classname=\"{name} ({path})\"")).count(), 1, "{xml}");
    }
    assert!(xml.contains("<testsuite name=\"leader-partition\""), "a unique name has no path: {xml}");
}

#[test]
fn attributes_keep_whitespace_and_show_forbidden_characters() {
    let mut run = sample::passing(1);
    run.replay = "a\u{0}b\u{1b}[31mc\u{fffe}\u{ffff}\u{202e}\n\t".into();
    let xml = render_junit(&[run], &SkippedRuns::default());
    assert!(xml.contains("\"a\u{2400}b\u{241b}[31mc\u{fffd}\u{fffd}\u{fffd}&#10;&#9;\""), "{xml}");
}
