use std::{collections::BTreeMap, convert::Infallible};

use ferret_reports::{DifferenceRank, DifferenceStanding};
use ferret_run::programs::{Observed, ObservedKind, Program, Setup, Source, Transcript, Verb};

use crate::against::{
    features::accepts,
    investigation::{Investigation, compare_once, investigate},
    releases::{Releases, Side},
    symptom::{RACE_OF_PATHS, symptoms},
};

const PROGRAM: &str = "c1 queue.declare q x-max-length=2 x-message-ttl=5 x-queue-type=quorum
                       c1 queue.declare other
                       c1 basic.publish q id=1 priority=3
                       c1 queue.purge other
                       c2 basic.get q
                       c1 queue.delete q";

/// A broker whose `basic.get` returns the messages that `answer` selects. It gets the number of the side's run.
struct Scripted<F> {
    answer: F,
    runs: BTreeMap<Side, u64>,
}

impl<F: Fn(Side, u64, &Program) -> Observed> Releases for Scripted<F> {
    type Error = Infallible;

    fn run(&mut self, side: Side, program: &Program) -> Result<Transcript, Infallible> {
        let run = self.runs.entry(side).or_default();
        *run += 1;

        let mut steps = vec![BTreeMap::new(); program.steps.len() + 1];
        for (index, step) in program.steps.iter().enumerate() {
            if step.verb == Verb::Get {
                steps[index].insert(Source::Replies(2), vec![(self.answer)(side, *run, program)]);
            }
        }
        Ok(Transcript { steps, log: Vec::new() })
    }
}

fn program(text: &str) -> Program {
    Program::parse(Setup::OneNode, text).unwrap()
}

fn message(number: u64) -> Observed {
    Observed::new(ObservedKind::Message, number)
}

fn empty() -> Observed {
    Observed::new(ObservedKind::Empty, "")
}

fn has(program: &Program, option: &str) -> bool {
    program.steps.iter().any(|step| step.has(option))
}

fn compare(texts: &[&str], answer: impl Fn(Side, u64, &Program) -> Observed) -> Investigation {
    let mut releases = Scripted { answer, runs: BTreeMap::new() };
    let programs = Vec::from_iter(texts.iter().map(|text| program(text)));
    let suspects = compare_once(&programs, &mut releases).unwrap().suspects;
    investigate(suspects.iter().collect(), &mut releases).unwrap()
}

fn names(result: &Investigation) -> Vec<&str> {
    result.findings.iter().map(|finding| finding.difference.name.as_str()).collect()
}

#[test]
fn a_lost_message_is_shrunk_to_the_option_that_it_needs() {
    let loses = |side, _, program: &Program| {
        if side == Side::Newer && has(program, "x-max-length") && has(program, "x-queue-type") {
            empty()
        } else {
            message(1)
        }
    };
    let result = compare(&[PROGRAM, &PROGRAM.replace("priority=3", "")], loses);

    assert_eq!(names(&result), ["missing-messages:max-length+quorum"]);
    let difference = &result.findings[0].difference;
    assert_eq!(difference.steps, ["c1 queue.declare q x-max-length=2 x-queue-type=quorum", "c2 basic.get q"]);
    assert_eq!((difference.older.as_str(), difference.newer.as_str()), ("message 1", "empty"));
    assert_eq!((difference.rank, difference.programs), (DifferenceRank::MissingMessages, 2));
}

#[test]
fn equal_releases_have_no_difference() {
    let result = compare(&[PROGRAM], |_, _, _| message(1));
    assert_eq!((result.findings.len(), result.varying, result.unrepeated), (0, 0, 0));
}

#[test]
fn a_race_is_a_difference_only_if_the_older_release_does_not_have_it() {
    let of_both = compare(&[PROGRAM], |side, run, _| message(1 + (run + u64::from(side == Side::Newer)) % 2));
    assert_eq!((of_both.findings.len(), of_both.varying), (0, 1));

    let of_newer = compare(&[PROGRAM], |side, run, _| message(if side == Side::Newer { 1 + run % 2 } else { 1 }));
    assert_eq!(of_newer.findings[0].difference.standing, DifferenceStanding::New);
}

#[test]
fn an_outcome_that_depends_on_the_batches_of_a_burst_is_decided_without_them() {
    let text = PROGRAM.replace("id=1", "id=1 count=3");
    let is_burst = |program: &Program| has(program, "count") && !has(program, "gap-ms");

    let batched = |side, _, it: &Program| message(if is_burst(it) { 2 + u64::from(side == Side::Newer) } else { 1 });
    let of_both = compare(&[&text], batched);
    assert_eq!((of_both.findings.len(), of_both.varying), (0, 1));

    let of_newer = compare(&[&text], |side, _, it| message(1 + u64::from(side == Side::Newer && is_burst(it))));
    assert_eq!(of_newer.findings[0].difference.standing, DifferenceStanding::New);
}

#[test]
fn a_rare_difference_is_undecided_and_a_single_one_is_counted() {
    let rare = compare(&[PROGRAM], |side, run, _| message(1 + u64::from(side == Side::Newer && run % 3 == 1)));
    assert_eq!(rare.findings[0].difference.standing, DifferenceStanding::Undecided);

    let single = compare(&[PROGRAM], |side, run, _| message(1 + u64::from(side == Side::Newer && run == 1)));
    assert_eq!((single.findings.len(), single.unrepeated), (0, 1));
}

#[test]
fn two_causes_of_a_loss_stay_apart() {
    let loses = |side, _, program: &Program| {
        if side == Side::Newer && (has(program, "x-message-ttl") || has(program, "priority")) {
            empty()
        } else {
            message(1)
        }
    };
    let texts = [PROGRAM.replace("priority=3", ""), PROGRAM.replace("x-message-ttl=5", "")];
    let result = compare(&[&texts[0], &texts[1]], loses);
    assert_eq!(names(&result), ["missing-messages:classic+message-ttl", "missing-messages:priority"]);
}

#[test]
fn programs_with_one_effect_and_a_common_feature_are_grouped() {
    let reorders = |side, _, program: &Program| {
        let has_second_feature = has(program, "x-message-ttl") || has(program, "x-max-length");
        message(1 + u64::from(side == Side::Newer && has(program, "priority") && has_second_feature))
    };
    let texts = [PROGRAM.replace("x-max-length=2", ""), PROGRAM.replace("x-message-ttl=5", "")];
    let result = compare(&[&texts[0], &texts[1]], reorders);

    assert_eq!(names(&result), ["other-messages:classic+priority"]);
    assert_eq!(result.findings[0].difference.variants.len(), 1);
}

#[test]
fn a_changed_header_does_not_hide_a_later_loss_and_a_loss_hides_no_new_crash() {
    let program = program("c2 basic.get q\nc2 basic.get q\nc2 basic.get q");
    let run = |replies: [Observed; 3], crashes: &[&str]| {
        let mut steps = Vec::from_iter(replies.map(|reply| BTreeMap::from([(Source::Replies(2), vec![reply])])));
        let crashes = crashes.iter().map(|call| Observed::new(ObservedKind::Crash, call)).collect();
        steps.push([(Source::Crashes, crashes)].into());
        Transcript { steps, log: Vec::new() }
    };
    let older = run([message(1), message(2), message(3)], &[]);
    let newer = run([message(1).with("header.x", 1), empty(), message(2)], &["rabbit_channel:init/1"]);

    let effects: Vec<String> = symptoms(&program, &older, &newer).into_iter().map(|it| it.effect).collect();
    assert_eq!(effects, ["message.header.x.added", "missing-messages", "crash.rabbit_channel"]);
}

#[test]
fn a_name_accepts_only_its_effect_with_all_its_features() {
    assert!(accepts("other-messages:priority", "other-messages:priority+quorum"));
    assert!(!accepts("other-messages:priority+quorum", "other-messages:classic+priority"));
    assert!(!accepts("other-messages:priority", "missing-messages:priority"));
    assert!(!accepts("", "missing-messages"));
}

#[test]
fn the_order_of_messages_counts_only_within_one_path_into_the_queue() {
    let effect = |newer: [u64; 3]| {
        let observe = |number| {
            let mut observed = message(number);
            if number == 9 {
                observed.fields.insert("header.x-last-death-queue".to_owned(), "other".to_owned());
            }
            observed
        };
        let run = |numbers: [u64; 3]| {
            let deliveries = BTreeMap::from([(Source::Replies(2), numbers.map(observe).to_vec())]);
            Transcript { steps: vec![deliveries, BTreeMap::new()], log: Vec::new() }
        };
        symptoms(&program("c2 basic.get q"), &run([1, 2, 9]), &run(newer)).remove(0).effect
    };
    assert_eq!(effect([1, 9, 2]), RACE_OF_PATHS);
    assert_eq!(effect([2, 9, 1]), "other-messages");
    assert_eq!(effect([1, 2, 2]), "other-messages");
}
