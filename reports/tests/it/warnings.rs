//! A warning is explained in every rendering, once for each scenario, and is never a violation.

use ferret_reports::{EventLog, RunRecord, SkippedRuns, Verdict};

use crate::{
    sample,
    stored::{self, LinkedRun, render_annotations, render_markdown, render_overview_html, render_run_html},
};

fn warned(seed: u64) -> RunRecord {
    let mut run = sample::passing(seed);
    let result = &mut run.invariants[0];
    result.name = "app-drops".to_owned();
    result.explanation = Some("12 messages expired in <orders>".to_owned());
    stored::make_warning(result);
    run
}

#[test]
fn every_rendering_explains_a_warning_once() {
    let runs = [warned(1), sample::passing(2), warned(3)];
    let unmade = SkippedRuns::default();
    let linked = runs.each_ref().map(|record| LinkedRun { record, page: "report.html" });
    for page in [
        render_markdown(&runs, &unmade, Verdict::Pass),
        render_overview_html(&linked, &unmade, Verdict::Pass),
        render_run_html(&runs[0], &EventLog::default()),
    ] {
        assert_eq!(page.matches("12 messages expired").count(), 1);
        assert!(page.contains("Warning") && !page.contains(" <orders>"));
    }
    let annotations = render_annotations(&runs, None);
    assert!(annotations.starts_with("::warning file=") && annotations.lines().count() == 1, "{annotations}");
    assert!(annotations.ends_with("app-drops (seed 1 and 1 more)::12 messages expired in <orders>\n"));
}

#[test]
fn in_json_a_warning_holds_and_is_marked() {
    let json = serde_json::to_value(warned(1)).unwrap();
    assert_eq!(json["invariants"][0]["verdict"], "holds");
    assert_eq!(json["invariants"][0]["warning"], true);
    assert_eq!(json["invariants"][1].get("warning"), None);
    let read: RunRecord = serde_json::from_value(json).unwrap();
    let read = stored::open(&read);
    assert_eq!((read.warnings().count(), read.violated().count()), (1, 0));
}
