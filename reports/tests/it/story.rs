//! Tests of the story on the page of an application's run.

use ferret_reports::{ApplicationRecord, Arrow, ArrowKind, LinkedId, OutputLine, RunRecord, WorkStory};

use crate::{
    application::{HOSTILE, assert_once_in_order, failed, page, text_between},
    stored::add_remedy_html,
};

const SECOND: u64 = 1_000_000_000;
const LINK: &str = "<a href=\"#id-1\">order-3</a>";

fn arrow(at_ns: u64, to: &str, label: &str) -> Arrow {
    Arrow {
        at_ns,
        from: "billing".into(),
        to: to.into(),
        kind: ArrowKind::Write,
        label: label.into(),
        ..Arrow::default()
    }
}

/// A charge at 10 s loses its reply, and is repeated at 12 s. `output` is printed in between.
fn double_charge(output: &[&str]) -> (RunRecord, ApplicationRecord) {
    let (run, mut application) = failed(&["order-3 was charged 2 times"]);
    let mut charge = arrow(10 * SECOND, "payments", "POST /charges");
    charge.ids = vec!["order-3".into()];
    let mut first = charge.clone();
    first.fault = Some("the reply is lost".into());
    let mut second = charge.clone();
    second.at_ns = 12 * SECOND;
    second.difference = Some("second time".into());
    let linked = LinkedId { id: "order-3".into(), occurrences: vec![arrow(SECOND, "database", "INSERT orders")] };

    let story = WorkStory {
        subject: "charge_order".into(),
        summary: "billing sent it twice".into(),
        participants: vec!["billing".into(), "payments".into()],
        arrows: vec![first, second],
        without_faults: vec![charge, arrow(10 * SECOND, "database", "COMMIT")],
        ids: vec![linked],
    };
    application.story = Some(story);
    let line = |text: &&str| OutputLine { at_ns: 11 * SECOND, text: (*text).into() };
    application.processes[0].output.extend(output.iter().map(line));
    (run, application)
}

fn nearby(output: &[&str]) -> String {
    let (run, application) = double_charge(output);
    text_between(&page(&run, &application), "class=\"nearby\"", "id=\"diagnosis\"")
}

#[test]
fn the_story_follows_the_verdict_and_shows_both_runs() {
    let (run, application) = double_charge(&["retrying"]);
    let screen = text_between(&page(&run, &application), "<main", "id=\"diagnosis\"");
    let this_run =
        ["charged 2 times", "sent it twice", "after ack 3", "Fault: the reply", "2.00 s later", "second time"];
    assert_once_in_order(&screen, &[&this_run[..], &["without faults", "to database: COMMIT", "retrying"]].concat());
}

#[test]
fn a_story_without_a_second_run_has_one_side() {
    let (run, mut application) = double_charge(&[]);
    application.story.as_mut().unwrap().without_faults.clear();
    assert_eq!(page(&run, &application).matches("class=\"side\"").count(), 1);
}

#[test]
fn a_missing_step_is_marked_on_the_side_that_lacks_it() {
    let (run, mut application) = double_charge(&[]);
    application.story.as_mut().unwrap().without_faults[1].difference = Some("missing in this run".into());
    let story = text_between(&page(&run, &application), "id=\"story\"", "</section>");
    assert_once_in_order(&story, &["COMMIT missing in this run", "The same work without faults"]);
    assert_eq!(story.matches("COMMIT").count(), 2);
}

#[test]
fn a_whole_id_links_to_its_occurrences() {
    let (run, application) = double_charge(&["order-30 pre-order-3 /orders/order-3/ lock:order-3"]);
    let page = page(&run, &application);
    assert!(page.contains(&format!("{LINK} was charged 2 times</h1>")));
    assert!(page.contains(&format!("POST /charges</b> {LINK}")));
    let output = format!("order-30 pre-order-3 /orders/{LINK}/ lock:{LINK}");
    assert_eq!(page.matches(&output).count(), 2, "near the fault and in the log");
    assert!(text_between(&page, "id=\"id-1\"", "</details>").contains("INSERT orders"));
}

#[test]
fn a_traceback_stays_whole_among_many_lines() {
    let header = "Traceback (most recent call last):";
    let cause = [header, "  File \"a.py\"", "OperationalError: closed", "It may have crashed.", ""];
    let python = [&cause[..], &["The above exception was the direct cause:", "", header, "  File \"b.py\"", "Retry"]];
    let node = ["Error: read ECONNRESET", "    at TCP.onStreamRead {", "  errno: -104", "}"];
    for traceback in [python.concat(), node.to_vec()] {
        let noise = vec!["polling"; 50];
        let shown = nearby(&[&noise[..], &traceback, &noise].concat());
        assert!(shown.contains(&traceback.join("\n").replace('"', "&quot;")), "{shown}");
        assert!(shown.matches("polling").count() < 20 && shown.contains("log has more"), "{shown}");
        assert!(!shown.contains("resuming"), "it was printed long before the fault");
    }
}

#[test]
fn an_entry_beyond_the_limit_is_left_to_the_log() {
    let shown = nearby(&[vec!["Error: too deep"], vec!["    at recurse"; 500], vec!["exiting"]].concat());
    assert!(!shown.contains("recurse") && shown.contains("exiting") && shown.contains("log has more"), "{shown}");
}

#[test]
fn hostile_text_in_a_story_stays_text() {
    let (run, mut application) = double_charge(&[HOSTILE]);
    let mut hostile = arrow(10 * SECOND, HOSTILE, HOSTILE);
    hostile.detail = HOSTILE.into();
    hostile.reply = HOSTILE.into();
    hostile.ids = vec![HOSTILE.into(), String::new()];
    let story = application.story.as_mut().unwrap();
    story.without_faults = vec![hostile.clone(); 60];
    hostile.fault = Some(HOSTILE.into());
    hostile.difference = Some(HOSTILE.into());
    story.subject = HOSTILE.into();
    story.summary = HOSTILE.into();
    story.arrows.push(hostile.clone());
    story.ids[0].id = HOSTILE.into();
    story.ids[0].occurrences = vec![hostile];
    story.ids.push(LinkedId::default());
    let page = add_remedy_html(&page(&run, &application), &run, "Send a key").unwrap();
    assert!(!page.contains("<img") && !page.contains('\u{1b}'));
    assert!(text_between(&page, "id=\"story\"", "</section>").contains("&lt;img src=x&gt;"));
}

#[test]
fn a_record_without_a_story_has_no_such_field() {
    let (run, application) = failed(&["lost"]);
    let json = serde_json::to_string(&application).unwrap();
    assert!(!json.contains("story") && !page(&run, &application).contains("id=\"story\""));
    assert_eq!(serde_json::from_str::<ApplicationRecord>(&json).unwrap(), application);
}

#[test]
fn only_a_lost_arrow_is_drawn_as_lost() {
    let (run, mut application) = double_charge(&[]);
    application.story.as_mut().unwrap().arrows[0].is_lost = true;
    assert_eq!(page(&run, &application).matches("class=\"shaft lost\"").count(), 1);
}
