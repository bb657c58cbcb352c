//! Tests that a long run, which prunes settled messages from its history, gives the same verdicts and metrics as with
//! the full history.

use std::{fs, io::Read, sync::atomic::AtomicBool};

use ferret_check::{CheckConfig, Invariant};
use ferret_engine::{FinishedRun, RunOptions, progress::Progress};
use ferret_events::{Event, EventKind, History, Nanos};
use ferret_record::InvariantResult;
use ferret_reports::{InvariantVerdict, Verdict};
use flate2::read::MultiGzDecoder;
use warren::platform::{Observation, Sabotage};

use crate::{
    exit,
    fixture::{self, SECOND},
    in_process::ferret,
};

const HOLD: usize = 5_000;

/// Returns a scenario with several client kinds, queues with and without limits, and repeated power losses and
/// partitions.
fn scenario_text(seconds: u64) -> String {
    format!(
        r#"
version = 1
name = "long"
run = {{ duration = "{seconds}s", tick = "5ms", liveness = "10s", publish-timeout = "5s" }}
cluster = {{ nodes = 3, compact-after = 32 }}
queues = [{{ name = "orders" }}, {{ name = "audit", max-length = 500, priorities = 3 }}]
exchanges = [{{ name = "sales", type = "fanout", queues = ["orders", "audit"] }}]
publishers = [{{ name = "pub", count = 2, queue = "orders", exchange = "sales", rate = 5 }}]
consumers = [{{ name = "con", count = 2, queue = "orders", prefetch = 4, requeue = 0.1 }}]
getters = [{{ name = "get", queue = "audit", rate = 20 }}]

[timeline]
steps = [
  {{ at = "3s", every = "40s", power-loss = {{ node = "leader:orders" }}, for = "2s" }},
  {{ at = "23s", every = "40s", partition = {{ isolate = "leader:orders" }}, for = "4s" }},
]

[expect]
invariants = ["all"]
thresholds = {{ "throughput.min" = ">= 0", "unavailable.max" = "< 10s" }}
"#
    )
}

fn run(seconds: u64, hold: Option<usize>, sabotage: Option<Sabotage>) -> FinishedRun {
    let options = RunOptions { hold, sabotage, ..RunOptions::default() };
    ferret_run::run(
        &fixture::parse(&scenario_text(seconds)),
        1,
        &options,
        &AtomicBool::new(false),
        &Progress::default(),
    )
}

fn verdicts(results: &[InvariantResult]) -> Vec<(&str, InvariantVerdict, Option<&str>)> {
    results.iter().map(|result| (&*result.name, result.verdict(), result.explanation.as_deref())).collect()
}

fn violated(history: &History) -> Vec<String> {
    let results = ferret_check::check(history, &CheckConfig::default(), &Invariant::ALL).into_iter();
    results.filter(|result| result.verdict() == InvariantVerdict::Violated).map(|result| result.name).collect()
}

#[test]
#[ignore = "second tier: slow"]
fn pruning_changes_no_verdict_or_metric() {
    let whole = run(120, None, None);
    let long = run(120, Some(HOLD), None);
    assert_eq!(whole.record.verdict(), Verdict::Pass, "{:?}", whole.record.reason_texts());
    let all = whole.history.events.len();
    let left = long.history.events.len();
    let forgotten = &long.history.forgotten;
    assert_eq!(forgotten.objection, None);
    assert_eq!(left + forgotten.events as usize, all);
    assert!(left * 8 < all, "{left} of {all} events are left");
    let whole = whole.record;
    let long = long.record;
    assert_eq!((whole.verdict(), &whole.trace_hash), (long.verdict(), &long.trace_hash));
    assert_eq!(verdicts(&whole.invariants), verdicts(&long.invariants));
    for (whole, long) in whole.invariants.iter().zip(&long.invariants) {
        // Checks that run only at channel close or after the liveness bound do not count pruned events.
        let counts_later = ["settle-applied", "liveness"].contains(&&*whole.name);
        assert!(whole.checked == long.checked || counts_later && long.checked < whole.checked, "{whole:?}, {long:?}");
    }
    assert_eq!((whole.messages, whole.latency, whole.growth), (long.messages, long.latency, long.growth));
    assert_eq!((whole.timeline, whole.sometimes, whole.thresholds), (long.timeline, long.sometimes, long.thresholds));
}

#[test]
#[ignore = "second tier: slow"]
fn an_early_violation_is_kept_and_pruning_continues() {
    for bug in [Sabotage::RedeliverWithoutFlag, Sabotage::SkipSync] {
        let whole = run(100, None, Some(bug));
        let long = run(100, Some(HOLD), Some(bug));
        assert_eq!(whole.record.verdict(), Verdict::Violated, "{bug:?}");
        let names = |output: &FinishedRun| output.record.violated().map(|it| it.name.clone()).collect::<Vec<_>>();
        assert_eq!(names(&whole), names(&long), "{bug:?}");
        assert!(long.history.events.len() * 3 < whole.history.events.len(), "{bug:?}");
    }
}

/// Asserts that the invariant is violated in both the full and the pruned history.
fn assert_found_after_pruning(history: &History, name: Invariant) {
    assert!(violated(history).contains(&name.name().to_owned()));
    let left = ferret_check::pruned_history(history, &CheckConfig::default(), HOLD);
    let result = ferret_check::check(&left, &CheckConfig::default(), &[name]).remove(0);
    let printed = result.explanation.clone().unwrap_or_default();
    assert!(
        result.verdict() == InvariantVerdict::Violated && printed.contains("settled before"),
        "{name:?}: {printed}"
    );
    let count = ferret_check::check(&left, &CheckConfig::default(), &[Invariant::DeliveryCount]).remove(0);
    assert_eq!(count.verdict(), InvariantVerdict::Undecided, "the earlier requeue count was pruned");
}

#[test]
#[ignore = "second tier: slow"]
fn a_pruned_message_that_reappears_is_a_violation() {
    let history = run(80, None, None).history;
    assert_eq!(violated(&ferret_check::pruned_history(&history, &CheckConfig::default(), HOLD)), [""; 0]);
    let from = |second: u64| history.events.partition_point(|event| event.at < Nanos(second * SECOND));
    let early = &history.events[from(12)..];
    let late = from(78);

    let is_fresh = |event: &&Event| matches!(event.kind, EventKind::Deliver { delivery, .. } if !delivery.redelivered);
    let mut delivered = history.clone();
    let kind = early.iter().find(is_fresh).expect("messages are delivered").kind.clone();
    delivered.events.insert(late, Event { at: history.events[late].at, kind });
    assert_found_after_pruning(&delivered, Invariant::NoFreshDuplicate);

    let settled = early.iter().find_map(|event| match event.kind {
        EventKind::Observed { observation: Observation::Settled { group, message }, .. } => Some((group, message)),
        _ => None,
    });
    let (group, message) = settled.expect("messages are settled");
    // Make each replica requeue the settled message in every entry that enqueues new messages.
    let put_back = |event: &Event| match event.kind {
        EventKind::Observed { node, observation: Observation::Enqueued { group: of, .. } } if of == group => {
            let observation = Observation::Requeued { group, message };
            Some(Event { at: event.at, kind: EventKind::Observed { node, observation } })
        }
        _ => None,
    };
    let mut requeued = history.clone();
    requeued.events.truncate(late);
    requeued.events.extend(history.events[late..].iter().flat_map(|it| put_back(it).into_iter().chain([it.clone()])));
    assert_found_after_pruning(&requeued, Invariant::NoAckResurrection);
}

#[test]
#[ignore = "second tier: slow"]
fn a_delivery_tag_that_is_used_again_long_after_is_a_violation() {
    let text = r#"
version = 1
name = "tags"
sabotage = "tags-begin-anew"
run = { duration = "90s", tick = "10ms" }
cluster = { nodes = 3, compact-after = 32 }
queues = [{ name = "orders" }]
publishers = [{ name = "pub", count = 2, queue = "orders", rate = 8 }]
consumers = [{ name = "con", count = 2, queue = "orders", requeue = 0.1, work = "10ms..150ms", prefetch = 5 }]
timeline = { steps = [{ at = "30s", partition = { isolate = "leader:orders" }, for = "40s" }] }
"#;
    let history = fixture::run(&fixture::parse(text), 1).history;
    assert_eq!(violated(&history), ["settle-applied"]);
    assert_eq!(violated(&ferret_check::pruned_history(&history, &CheckConfig::default(), 1_000)), ["settle-applied"]);
}

#[test]
#[ignore = "second tier: slow"]
fn a_pruned_run_saves_every_event_and_explains_any_message() {
    let folder = tempfile::tempdir().expect("a folder for the test");
    let path = |name: &str| folder.path().join(name).to_string_lossy().into_owned();
    fs::write(path("long.toml"), scenario_text(60)).expect("the scenario is written");
    let leave = |hold: &str| {
        let (code, printed) =
            ferret(&["run", &path("long.toml"), "--seed", "1", "--hold", hold, "--out", &path(hold)]).printed();
        assert_eq!(code, exit::PASS, "{printed}");
        let run = path(&format!("{hold}/long/seed-1"));
        let mut lines = String::new();
        let file = fs::File::open(format!("{run}/history.jsonl.gz")).expect("the history is there");
        MultiGzDecoder::new(file).read_to_string(&mut lines).expect("it is text");
        let page = fs::read_to_string(format!("{run}/report.html")).expect("the page is there");
        (lines, page, ferret(&["explain", &run, "--message", "pub-1/70", "--hold", hold]).printed())
    };
    let (all, whole_page, whole_story) = leave("all");
    let (lines, page, story) = leave("5000");
    assert!(all == lines, "the histories differ");
    assert_eq!((story.0, &story.1), (exit::PASS, &whole_story.1));
    assert!(page.contains("This run is long") && !whole_page.contains("This run is long"));
    let section = |page: &str, id: &str| {
        let (_, rest) = page.split_once(&format!("<section id=\"{id}\">")).expect("the page has the section");
        rest[..rest.find(if id == "losses" { "</p>" } else { "</section>" }).expect("it ends")].to_owned()
    };
    assert!(page.contains("a retry was received") && !page.contains("no effect that a client observed"));
    for id in ["silences", "recoveries", "losses"] {
        assert_eq!(section(&page, id), section(&whole_page, id));
    }
    let (code, printed) = ferret(&["run", &path("long.toml"), "--hold", "10"]).printed();
    assert!(code == exit::USAGE && printed.contains("from 1000 on, or `all`"), "{printed}");
}
