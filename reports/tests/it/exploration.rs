//! Tests of the page, the summary and the JUnit file of an exploration.

use ferret_reports::{
    ExplorationRecord, ExplorationWarning, FailureCause, FailurePoint, GateFile, RowDetails, RunRecord, SkippedRuns,
    Verdict::{self, Incomplete, Pass, Undecided, Vacuous, Violated},
    render_exploration_markdown, render_gate_summary,
};

use crate::{
    application::{HOSTILE, assert_once_in_order, failed},
    gate::gate,
    sample,
    stored::{self, LinkedRun, render_exploration_html, render_exploration_junit, render_exploration_summary},
};

/// An exploration of one event. The points at the indexes `failures` share a cause.
pub(crate) fn explored(points: &[(&str, Verdict)], failures: &[usize]) -> ExplorationRecord {
    let mut record = ExplorationRecord {
        scenario: "shop".into(),
        untested: vec!["nodes were not killed".into()],
        ..ExplorationRecord::default()
    };
    for (index, &(fault, verdict)) in points.iter().enumerate() {
        let event = "billing acks".into();
        let folder = format!("shop.{index}/seed-1");
        record.points.push(FailurePoint {
            event,
            fault: fault.into(),
            steps: vec!["{}".into()],
            verdict,
            folder,
            names: Vec::new(),
        });
    }
    record.causes.extend((!failures.is_empty()).then(|| FailureCause {
        sentence: "If billing crashes, an order is lost.".into(),
        invariant: "billed-once".into(),
        remedy: "Ack last".into(),
        points: failures.to_vec(),
        reproduce: "ferret live drawn.toml".into(),
        ..FailureCause::default()
    }));
    record
}

/// Returns the page, the summary and the JUnit file.
fn render(record: &ExplorationRecord, baseline: RunRecord, verdict: Verdict) -> [String; 3] {
    let runs = [baseline];
    [
        render_exploration_html(record, verdict, Some(LinkedRun { record: &runs[0], page: "baseline.html" }), ".."),
        render_exploration_summary(record, &runs, verdict),
        render_exploration_junit(record, &runs, verdict),
    ]
}

#[test]
fn causes_precede_the_matrix_and_the_untested_points() {
    let record = explored(&[("crash", Pass), ("crash", Violated), ("cut", Vacuous), ("nack", Pass)], &[1]);
    let [page, summary, junit] = render(&record, sample::passing(1), Violated);
    for text in [&page, &summary] {
        let parts = ["fails at 1 of 3", "an order is lost", "Ack last", "Reproduce", "failed 1/2", "were not killed"];
        assert_once_in_order(text, &parts);
    }
    assert_eq!(page.matches("href=\"../shop.1/seed-1/report.html\"").count(), 2, "the cause and the cell");
    assert!(summary.contains("| billing acks | ❌ failed 1/2 | ⚠️ untested | ok |"), "{summary}");
    assert_once_in_order(&junit, &["without faults", "crash (1)", "crash (2)", "Ack last", "cut (1)", "<skipped"]);
    assert_eq!(junit.matches("<failure").count(), 2, "the point and the verdict");
}

#[test]
fn every_format_names_a_simulated_rabbitmq() {
    let mut baseline = sample::passing(1);
    baseline.scenario.broker = Some("rabbitmq".into());
    baseline.scenario.broker_version = Some("4.2.5".into());
    for text in render(&explored(&[("crash", Pass)], &[]), baseline, Pass) {
        assert!(text.replace('\\', "").contains("RabbitMQ 4.2.5, in virtual time"), "{text}");
    }
}

#[test]
fn junit_fails_exactly_if_the_verdict_does_not_pass() {
    let record = explored(&[("crash", Pass), ("cut", Vacuous), ("nack", Incomplete)], &[]);
    for verdict in Verdict::ALL {
        let [.., junit] = render(&record, sample::passing(1), verdict);
        assert_eq!(junit.contains("<failure") || junit.contains("<error"), verdict != Pass, "{junit}");
        assert_eq!(junit.matches("<skipped").count(), 2);
        assert!(junit.contains("nodes were not killed"));
    }
}

#[test]
fn points_that_were_not_tested_do_not_count_as_passes() {
    let mut record = explored(&[("crash", Pass), ("crash", Vacuous)], &[]);
    record.skipped = 3;
    assert_once_in_order(
        &render_exploration_markdown(&record),
        &["passes at 1 failure point; 1 more had no effect; 3 more not run", "ok 1/2"],
    );
}

fn warning(sentence: &str, points: &[usize]) -> ExplorationWarning {
    ExplorationWarning {
        sentence: sentence.to_owned(),
        explanation: sentence.to_owned().into(),
        without_faults: points.is_empty(),
        points: points.to_vec(),
        ..ExplorationWarning::default()
    }
}

#[test]
fn a_warning_marks_only_the_cells_whose_faults_added_it() {
    let mut record = explored(&[("cut", Pass), ("cut", Pass), ("nack", Pass)], &[]);
    record.warnings = vec![warning("Without faults, q is classic", &[]), warning("If cut, billing exits", &[1])];
    let [page, summary, junit] = render(&record, sample::passing(1), Pass);
    for text in [&page, &summary] {
        assert!(text.contains("3 failure points; 1 passed with a warning; 1 warning without faults"), "{text}");
        for part in
            ["If cut, billing exits", "warning 1/2", "with a warning that the fault added", "refuses the message"]
        {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
    assert!(summary.contains("| billing acks | ⚠️ warning 1/2 | ok |"), "{summary}");
    assert!(!junit.contains("<failure") && junit.contains("Warning: If cut, billing exits"), "{junit}");
}

#[test]
fn the_summary_of_a_gate_has_the_matrix_and_states_a_warning_of_every_run_once() {
    let mut baseline = sample::violated(1);
    baseline.verdict = Pass;
    baseline.invariants.truncate(1);
    stored::make_warning(&mut baseline.invariants[0]);
    baseline.invariants[0].explanation = Some("queue q is classic".to_owned());
    let mut point = baseline.clone();
    point.scenario.name = "shop.0".to_owned();
    let record = explored(&[("cut", Pass)], &[]);
    let summary = render_gate_summary(
        &[baseline.into(), point.into()],
        &SkippedRuns::default(),
        Pass,
        &GateFile { gate: &gate("main"), queues: None, against: None },
        &[&record],
    );
    assert_once_in_order(&summary, &["| billing acks | ok |", "nodes were not killed", "queue q is classic"]);
}

#[test]
fn an_undecided_run_is_neither_a_pass_nor_a_failure() {
    let summary = render_exploration_markdown(&explored(&[("cut", Pass), ("cut", Undecided)], &[1]));
    assert_once_in_order(&summary, &["passes at 1 of 2 failure points; 1 undecided", "Undecided at", "undecided 1/2"]);
}

#[test]
fn a_headline_counts_the_points_that_ran() {
    let mut record = explored(&[("cut", Violated)], &[0]);
    record.skipped = 39;
    assert!(render_exploration_markdown(&record).contains("fails at 1 of 1 failure point; 39 more not run"));
}

#[test]
fn a_vacuous_run_with_a_cause_is_a_failure() {
    let record = explored(&[("crash", Pass), ("crash", Vacuous)], &[1]);
    let [page, _, junit] = render(&record, sample::passing(1), Vacuous);
    assert!(page.contains("failed 1/2") && !junit.contains("<skipped"));
}

#[test]
fn a_failed_run_without_faults_is_shown() {
    let (run, _) = failed(&["9 of 10 billed", "one is missing"]);
    for text in render(&explored(&[], &[]), run.clone(), Violated) {
        assert!(text.contains("9 of 10 billed") && text.contains(&run.replay), "{text}");
    }
}

#[test]
fn hostile_text_stays_text() {
    let mut record = explored(&[(HOSTILE, Violated), (HOSTILE, Violated)], &[0, 1, 99]);
    record.warnings.push(warning(HOSTILE, &[0, 1, 99]));
    let point = &mut record.points[1];
    let cause = &mut record.causes[0];
    let texts = [&mut point.event, &mut point.steps[0], &mut point.folder, &mut cause.sentence, &mut cause.remedy];
    for text in texts.into_iter().chain([&mut record.scenario, &mut record.untested[0]]) {
        *text = HOSTILE.into();
    }
    for text in render(&record, sample::passing(1), Violated) {
        assert!(text.contains("&lt;img") && !text.contains("<img") && !text.contains('\u{1b}'), "{text}");
        assert!(!text.lines().any(|line| line.trim_start().starts_with("::")), "{text}");
    }
}

#[test]
fn a_large_summary_says_how_much_it_omits() {
    let mut record = explored(&[("crash", Violated)], &[0]);
    record.causes = vec![record.causes[0].clone(); 5_000];
    let summary = render_exploration_markdown(&record);
    assert!(summary.len() < 130_000 && summary.contains("more causes._") && summary.contains("were not killed"));
}

#[test]
fn requests_have_their_own_table_with_only_their_faults() {
    let mut record =
        explored(&[("crash after", Pass), ("nack", Pass), ("crash after", Pass), ("lose reply", Violated)], &[3]);
    for point in &mut record.points[2..] {
        point.event = "billing commits".into();
    }
    let [page, summary, _] = render(&record, sample::passing(1), Violated);
    let events = "| Event | kill after | nack |\n|---|---|---|\n| billing acks | ok | ok |\n\n";
    let requests = "| Request | kill after | lose-reply |\n|---|---|---|\n| billing commits | ok | ❌ failed |\n";
    assert_once_in_order(&summary, &["an order is lost", events, requests, "after the request took effect"]);
    assert_once_in_order(&page, &["an order is lost", ">Event<", ">nack</th>", ">Request<", "after the request took"]);
}

#[test]
fn pages_name_a_fault_as_its_step_does_and_junit_keeps_the_alias() {
    let mut record = explored(&[("cut", Violated), ("cut", Violated)], &[0, 1]);
    record.points[1].event = "billing publishes".into();

    let [_, stored_earlier, _] = render(&record, sample::passing(1), Violated);
    assert!(stored_earlier.contains("| Event | cut |"), "{stored_earlier}");

    for (event, column) in [("billing acks", "lose-ack"), ("billing publishes", "reset")] {
        let mut row = RowDetails { event: event.into(), ..RowDetails::default() };
        row.columns.insert(column.into());
        record.row_details.push(row);
    }

    let [page, summary, junit] = render(&record, sample::passing(1), Violated);
    let parts = ["(lose-ack, reset)", "| reset | lose-ack |", "| billing acks |  | ❌ failed |", "**lose-ack**"];
    assert_once_in_order(&summary.replace('\\', ""), &parts);
    assert_once_in_order(&page, &["billing publishes: reset", ">lose-ack</th>", "<dt>lose-ack</dt>"]);
    assert!(junit.contains("billing acks: cut (1)"), "{junit}");
}

#[test]
fn notes_follow_the_warnings() {
    let mut record = explored(&[("nack", Pass)], &[]);
    assert!(!render(&record, sample::passing(1), Pass).concat().contains("Notes:"));

    record.warnings.push(warning("If nacked, billing stalls", &[0]));
    record.notes.insert("app-crashes".into(), 2);
    let [page, summary, _] = render(&record, sample::passing(1), Pass);
    for text in [page, summary] {
        assert_once_in_order(&text, &["Warnings under faults", "Notes: app-crashes at 2 points", "billing acks"]);
    }
}
