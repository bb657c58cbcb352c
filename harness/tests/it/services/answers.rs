//! Tests of an exploration's result: one cause for one mistake, the right fix, and little else.

use std::sync::atomic::AtomicBool;

use ferret_app::Observations;
use ferret_cli::{RunRequest, Simulate, Simulator};
use ferret_engine::{FinishedRun, progress::Progress};
use ferret_record::{RunResult, Source};
use ferret_reports::ExplorationRecord;

use super::Shop;
use crate::in_process::capture;

const PAYMENTS: &str = include_str!("../../../scenarios/services/demo/payments.toml");

impl Shop {
    fn exploration(&self, folder: &str) -> ExplorationRecord {
        serde_json::from_str(&self.0.read(&format!("{folder}/exploration.json"))).unwrap()
    }
}

#[test]
#[ignore = "second tier: makes many runs"]
fn a_missing_key_is_one_cause_and_the_answer_is_short() {
    let shop = Shop::with("");
    shop.0.write("with-key.toml", PAYMENTS);
    shop.0.write(
        "without-key.toml",
        &PAYMENTS.replace(r#""--idempotency-key", "true""#, r#""--idempotency-key", "false""#),
    );

    shop.run("ferret explore without-key.toml --out found > failure.txt", 100);
    let remedies: Vec<_> = shop.exploration("found").cause_details.into_iter().map(|cause| cause.remedy).collect();
    assert_eq!(remedies, [Some(ferret_record::Remedy::IdempotencyKey)]);
    let failure = shop.0.read("failure.txt");
    assert!(failure.lines().count() <= 25, "{failure}");

    shop.run("ferret explore with-key.toml > pass.txt", 0);
    let pass = shop.0.read("pass.txt");
    assert!(pass.lines().count() <= 10 && pass.contains("not tested"), "{pass}");
}

/// Replaces every sentence of Ferret in the record of each run. The output of a check is the user's.
#[derive(Default)]
struct Reworded(Simulator);

fn reword(record: &mut RunResult) {
    // Each run gets other words, so that equal sentences cannot group runs either.
    let word: String = record.trace_hash.bytes().map(|byte| char::from(b'a' + byte % 26)).collect();
    record.invariants.amend(|result| {
        let mut texts = Vec::new();
        if result.finding.source == Source::Ferret {
            texts.extend(&mut result.lost);
        }
        texts.push(&mut result.promise);
        texts.extend(&mut result.explanation);
        texts.extend(&mut result.finding.circumstances);
        texts.extend(result.finding.advice.iter_mut().flat_map(|advice| &mut advice.evidence));
        texts.extend(result.witness.iter_mut().map(|event| &mut event.what));
        replace_all(texts, &word);
    });
    replace_all(
        record.faults.iter_mut().flat_map(|fault| [&mut fault.description, &mut fault.effect]).collect(),
        &word,
    );
}

fn replace_all(texts: Vec<&mut String>, word: &str) {
    for text in texts {
        *text = format!("Other words. Evidence: {word}");
    }
}

impl Simulate for Reworded {
    fn simulate(
        &self,
        request: RunRequest<'_>,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> FinishedRun<Option<Observations>> {
        let mut simulated = self.0.simulate(request, stop, progress);
        reword(&mut simulated.record);
        simulated
    }
}

/// Returns the CSS classes of a page's elements, in order. They give the shape of its diagrams. A `term` is a word of a
/// sentence.
fn classes(page: &str) -> Vec<&str> {
    let all = page.split(" class=\"").skip(1).filter_map(|rest| rest.split('"').next());
    all.filter(|class| *class != "term").collect()
}

#[test]
#[ignore = "second tier: makes many runs"]
fn other_words_change_no_verdict_plan_cause_or_diagram() {
    let shop = Shop::with("").replace("shop.py", r#"os.environ.get("MISTAKE")"#, "'ack-early'");
    shop.0.write("shop.toml", &shop.0.read("shop.toml").replace("\"python3\"", "\"/usr/bin/python3\""));
    let path = |name| shop.0.path(name).display().to_string();
    capture(["explore", &path("shop.toml"), "--out", &path("first")], &Simulator::default());
    capture(["explore", &path("shop.toml"), "--out", &path("other")], &Reworded::default());

    let first = shop.exploration("first");
    let other = shop.exploration("other");
    assert_eq!(first.points, other.points);
    assert_eq!(first.notes, other.notes);

    let causes = |record: &ExplorationRecord| -> Vec<_> {
        let all = record.causes.iter().zip(&record.cause_details);
        all.map(|(cause, details)| (cause.points.clone(), details.remedy.clone())).collect()
    };
    assert_eq!(causes(&first), causes(&other));
    assert_eq!(first.cause_details[0].remedy, Some(ferret_record::Remedy::AckAfterWork), "{:?}", first.causes);

    let failed = &first.points[first.causes[0].points[0]].folder;
    let page = |folder| shop.0.read(&format!("{folder}/{failed}/report.html"));
    assert!(page("other").contains("Other words"));
    assert_eq!(classes(&page("first")), classes(&page("other")));
}

#[test]
#[ignore = "second tier: real processes"]
fn an_idle_replacement_is_not_taken_for_the_consumer_of_an_output_queue() {
    let shop = Shop::with_steps("{ at = '1500ms', deploy = { process = 'billing' } }");
    let shop = shop.replace("shop.py", r#"print("billed", order)"#, "Channel('receipts').publish('receipt-' + order)");

    let output = shop.run("ferret run shop.toml", 0);
    assert!(!output.contains("app-unconsumed"), "{output}");
}
