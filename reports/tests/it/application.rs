//! Tests of the reports of an application's run: the first screen, the checks, the log, and quoted output.

use std::slice;

use ferret_reports::{
    ApplicationRecord, CheckRecord, InvariantEntry, InvariantVerdict, LinkedMessage, MessageIncident, MessageLedger,
    OutputLine, ProcessLife, ProcessRecord, RunRecord, SkippedRuns, Verdict, WitnessEvent, WitnessKind,
};

use crate::{
    sample,
    stored::{
        self, LinkedRun, add_remedy_html, rejudge_run_html, render_annotations, render_application_html, render_junit,
        render_markdown, render_overview_html,
    },
};

pub(crate) const HOSTILE: &str = "::error::x ##[error] </script><img src=x> <!--events--> ``` ]]> %0A \u{1b}[2J";
const LOST: &str = "order-3 was never billed";

fn event(at_ns: u64, kind: WitnessKind, what: &str) -> WitnessEvent {
    WitnessEvent { at_ns, who: "billing".into(), kind, what: what.into() }
}

/// A run whose check has failed with `output`.
pub(crate) fn failed(output: &[&str]) -> (RunRecord, ApplicationRecord) {
    let mut run = RunRecord { verdict: Verdict::Violated, ..sample::passing(1) };
    run.faults.truncate(1);
    let fault = &mut run.faults[0];
    fault.description = "kill billing after ack 3".into();
    fault.began_ns = Some(20);
    fault.ended_ns = Some(20);
    let acked = event(10, WitnessKind::Client, "acked order-3");
    run.invariants = vec![InvariantEntry {
        name: "billed-once".into(),
        verdict: InvariantVerdict::Violated,
        lost: output.last().map(ToString::to_string),
        explanation: Some(format!("the check exited with status 1. Its output:\n  | {}", output.join("\n  | "))),
        witness: vec![acked.clone(), event(20, WitnessKind::FaultBegan(0), &fault.description)],
        ..run.invariants[0].clone()
    }];
    run.reasons = vec![stored::reason(&run.invariants[0])];

    let line = |at_ns, text: &str| OutputLine { at_ns, text: text.into() };
    let life = |from_ns, to_ns| ProcessLife { from_ns, to_ns, end: to_ns.map(|_| "was killed".into()) };
    let message = LinkedMessage { id: "order-3".into(), names: vec!["orders#2/3".into()], events: vec![acked] };
    let output = output.iter().map(ToString::to_string).collect();
    let application = ApplicationRecord {
        checks: vec![CheckRecord::new("billed-once".into(), "exited".into(), output, vec![message])],
        processes: vec![
            ProcessRecord {
                name: "billing".into(),
                lives: vec![life(0, Some(20)), life(30, None)],
                output: vec![line(40, "resuming")],
            },
            ProcessRecord { name: "database".into(), lives: vec![life(0, None)], output: vec![line(5, "listening")] },
        ],
        ..ApplicationRecord::default()
    };
    (run, application)
}

pub(crate) fn page(run: &RunRecord, application: &ApplicationRecord) -> String {
    render_application_html(run, &sample::events(), &MessageLedger::default(), application)
}

/// The text between two parts of a page, without tags.
pub(crate) fn text_between(page: &str, from: &str, to: &str) -> String {
    let part = page.split_once(from).and_then(|(_, rest)| rest.split_once(to)).expect("the page has both parts").0;
    part.split('<').filter_map(|piece| Some(piece.split_once('>')?.1)).collect()
}

fn first_screen(page: &str) -> String {
    text_between(page, "<main", "id=\"life\"")
}

#[track_caller]
pub(crate) fn assert_once_in_order(text: &str, parts: &[&str]) {
    for part in parts {
        assert_eq!(text.matches(part).count(), 1, "{part}: {text}");
    }
    assert!(parts.is_sorted_by_key(|part| text.find(part)), "{text}");
}

#[test]
fn the_first_screen_has_each_part_of_a_failure_once() {
    let (run, application) = failed(&["9 of 10 billed", LOST]);
    let page = add_remedy_html(&page(&run, &application), &run, "Ack last").unwrap();
    let parts = [LOST, "billed-once", "after ack 3", "status 1", "9 of 10", "acked order-3", "Ack last", &run.replay];
    assert_once_in_order(&first_screen(&page), &parts);
}

#[test]
fn a_finding_shows_its_own_remedy_and_its_first_case_once() {
    let (mut run, application) = failed(&[LOST]);
    run.invariants[0].explanation = Some("at 0.1 s, billing acked order-3. Use manual acks".into());
    run.reasons = vec![stored::reason(&run.invariants[0])];
    let screen = first_screen(&page(&run, &application));
    assert_once_in_order(&screen, &[LOST, "acked order-3", "Usual fix", "Use manual acks"]);
}

#[test]
fn the_failure_point_among_several_faults_is_unknown_without_an_incident() {
    let (mut run, mut application) = failed(&[LOST]);
    run.faults.push(run.faults[0].clone());
    run.faults[1].description = "pause n2".into();
    run.faults[1].began_ns = Some(5);
    let screen = first_screen(&page(&run, &application));
    assert_once_in_order(&screen, &["Unknown", "pause n2", "after ack 3", "Next step", "ferret explore"]);

    let incident = MessageIncident { what: "It came twice".into(), remedy: Some("Skip it".into()), faults: vec![0] };
    application.checks[0].incidents = vec![incident];
    let screen = first_screen(&page(&run, &application));
    assert_once_in_order(&screen, &["after ack 3", "1 more fault", "It came twice", "Usual fix", "Skip it"]);
    assert!(["Unknown", "pause n2", "Next step"].iter().all(|part| !screen.contains(part)), "{screen}");
}

#[test]
fn a_failed_process_precedes_a_failed_check() {
    let (mut run, application) = failed(&["9 of 10 billed", LOST]);
    let name = "app-command".into();
    let explanation = Some("billing gave up. Its output:\n  | a\n  |   b".into());
    run.invariants.push(InvariantEntry { name, explanation, lost: None, witness: vec![], ..run.invariants[0].clone() });
    run.reasons.extend([stored::reason(&run.invariants[1]), "step 2 had no effect".into()]);
    let screen = first_screen(&page(&run, &application));
    assert_once_in_order(&screen, &["billing gave up", "step 2 had no effect", "a\n  b", LOST]);
}

#[test]
fn only_whole_message_ids_link_to_their_events() {
    let (run, application) = failed(&["order-30 reorder-3 ['order-3'] order-3.", LOST]);
    let page = page(&run, &application);
    let link = "<a href=\"#check-1-message-1\">order-3</a>";
    assert!(page.contains(&format!("order-30 reorder-3 ['{link}'] {link}.\n{link} was never billed</pre>")));
    assert!(text_between(&page, "id=\"check-1-message-1\"", "</details>").contains("acked order-3"));
    assert!(page.contains("href=\"#message=orders%232%2F3\""));
}

#[test]
fn the_log_has_output_lives_and_faults_in_time_order() {
    let (run, application) = failed(&[LOST]);
    let log = text_between(&page(&run, &application), "id=\"log\"", "</details>");
    assert_once_in_order(&log, &["listening", "after ack 3", "was killed", "started again", "resuming"]);
}

#[test]
fn a_simulated_run_says_whether_it_replays() {
    let (run, mut application) = failed(&[LOST]);
    assert!(!first_screen(&page(&run, &application)).contains("Replays"));
    application.replayable = Some(true);
    assert!(first_screen(&page(&run, &application)).contains("exactly"));
    application.replayable = Some(false);
    application.notes = vec!["first: a\nsecond: b".into()];
    let parts = ["Run again", &run.trace_hash, "a second run differed", "first: a\nsecond: b"];
    assert_once_in_order(&first_screen(&page(&run, &application)), &parts);
}

#[test]
fn a_page_with_a_new_verdict_keeps_the_application() {
    let (mut run, application) = failed(&[HOSTILE, LOST]);
    let old = page(&run, &application);
    run.verdict = Verdict::NotDeterministic;
    assert_eq!(rejudge_run_html(&old, &run), Some(page(&run, &application)));
    assert_eq!(rejudge_run_html(&old.replace("id=application>{", "id=application>"), &run), None);
}

#[test]
fn hostile_output_stays_text_in_html() {
    let (run, mut application) = failed(&[HOSTILE, HOSTILE]);
    let process = &mut application.processes[0];
    let message = &mut application.checks[0].messages[0];
    for text in [&mut process.name, &mut process.output[0].text, &mut message.id, &mut message.names[0]] {
        *text = HOSTILE.into();
    }
    process.lives[0].end = Some(HOSTILE.into());
    application.notes = vec![HOSTILE.into()];
    let overview = render_overview_html(&[LinkedRun { record: &run, page: "a" }], &SkippedRuns::default(), run.verdict);
    for page in [add_remedy_html(&page(&run, &application), &run, HOSTILE).unwrap(), overview] {
        assert!(!page.contains("<img") && !page.contains('\u{1b}'));
        assert!(text_between(&page, "<pre", "</pre>").contains("&lt;img src=x&gt;"));
    }
}

#[test]
fn quoted_output_keeps_its_lines_and_is_inert_in_ci_formats() {
    let (run, _) = failed(&[HOSTILE, "```", LOST]);
    let runs = slice::from_ref(&run);
    let unmade = &SkippedRuns::default();
    let markdown = render_markdown(runs, unmade, run.verdict);
    assert_once_in_order(&markdown, &["\n```text\n| ::error::x ## [", "<img", &format!("\n| ```\n| {LOST}\n```\n")]);
    let junit = render_junit(runs, unmade);
    assert_once_in_order(&junit, &["\n  | ::error::x", "&lt;img", "\n  | ```\n"]);
    let annotations = render_annotations(runs, None);
    assert_eq!(annotations.lines().count(), 1);
    assert_once_in_order(&annotations, &["%0A  | ::error::x", "%250A", "%0A  | ```%0A"]);
}

#[test]
fn an_annotation_of_long_output_keeps_the_last_line_and_the_command() {
    let long = "x".repeat(500);
    let (run, _) = failed(&[&long, &long, &long, LOST]);
    let annotations = render_annotations(slice::from_ref(&run), None);
    assert!(annotations.ends_with(&format!("| {LOST}%0AReplay: {}\n", run.replay)), "{annotations}");
}

#[test]
fn backticks_mark_code_in_a_note_and_stay_in_the_output_of_a_check() {
    let (run, mut application) = failed(&["no table `orders`"]);
    application.notes.push("Write `outlasts-load = true`".into());
    let page = page(&run, &application);

    assert!(page.contains("Write <code class=\"term\">outlasts-load = true</code>"));
    assert!(text_between(&page, "<h1", "</h1>").contains("no table `orders`"));
}
