//! Tests the messages of `ferret replay` and `ferret shrink`, with a fake simulator. Only a passing run counts as
//! evidence of a fix.

use ferret_cli::Interrupt;
use ferret_reports::Verdict;
use ferret_scenario::Scenario;

use crate::{
    cli::{FakeSimulator, named},
    exit,
    workspace::{CommandOutput, Workspace},
};

/// Returns a reproducer for the invariant `violates`, with seed 1, recorded by an earlier build.
fn repro(violates: &str) -> String {
    named("small") + &format!("[repro]\nviolates = \"{violates}\"\ntrace = \"00000000deadbeef\"\nbuild = \"before\"\n")
}

fn replay(text: &str, options: &[&str], script: &FakeSimulator) -> CommandOutput {
    let workspace = Workspace::new(&[("small.repro.toml", text)]);
    let args = ["replay", "@small.repro.toml"].into_iter().chain(options.iter().copied());
    workspace.ferret(&args.collect::<Vec<_>>(), script)
}

fn ends_with(verdict: Verdict) -> FakeSimulator {
    FakeSimulator { bad: Some((1, verdict)), ..FakeSimulator::default() }
}

#[test]
fn in_another_build_only_a_pass_counts_as_fixed() {
    let fixed = replay(&repro("no-confirmed-loss"), &[], &FakeSimulator::default());
    assert_eq!(fixed.code, exit::PASS, "{}", fixed.out);
    assert!(fixed.out.contains("no-confirmed-loss is not violated any more"), "{}", fixed.out);
    for (violates, verdict, code, word) in [
        ("no-confirmed-loss", Verdict::Internal, 1, "internal error"),
        ("no-confirmed-loss", Verdict::Undecided, 102, "undecided"),
        ("no-confirmed-loss", Verdict::Vacuous, 104, "vacuous"),
        ("no-confirmed-loss", Verdict::Incomplete, 5, "incomplete"),
        ("durability", Verdict::Violated, 100, "violated"),
        ("panic", Verdict::Undecided, 102, "undecided"),
    ] {
        let output = replay(&repro(violates), &[], &ends_with(verdict));
        assert_eq!(output.code, code, "{verdict:?}: {}", output.out);
        let message = format!("{violates} was not reproduced, but the run did not pass: {word}");
        assert!(output.out.contains(&message) && !output.out.contains("any more"), "{}", output.out);
    }
}

#[test]
fn a_run_that_ends_before_until_is_not_reported_as_stopped() {
    let until = ["--until", "14s"];
    let output = replay(&repro("durability"), &until, &FakeSimulator { panics: true, ..FakeSimulator::default() });
    assert_eq!(output.code, exit::INTERNAL, "{}", output.out);
    assert!(output.out.contains("because the simulation panicked: the script panics"), "{}", output.out);
    let interrupted = FakeSimulator { interrupted: Some(Interrupt::default()), ..FakeSimulator::default() };
    let output = replay(&repro("durability"), &until, &interrupted);
    assert_eq!(output.code, exit::INCOMPLETE, "{}", output.out);
    assert!(output.out.contains("interrupted at 0.000 s; nothing is judged"), "{}", output.out);
    // Fake runs finish at 0 s, before the `--until` time.
    let output = replay(&repro("no-confirmed-loss"), &until, &ends_with(Verdict::Violated));
    assert_eq!(output.code, 100, "it has come to its end, and is judged: {}", output.out);
    assert!(!output.out.contains("stopped at"), "{}", output.out);
}

#[test]
fn a_spare_that_may_join_is_a_node_too() {
    let spare = repro("durability").replace("nodes = 3", "nodes = 3, spares = 1");
    assert_eq!(replay(&spare, &["--node", "n4"], &FakeSimulator::default()).code, exit::PASS);
    let output = replay(&spare, &["--node", "n5"], &FakeSimulator::default());
    assert_eq!(
        (output.code, output.err.as_str()),
        (exit::USAGE, "ferret: there is no node n5; the nodes are n1 to n4\n")
    );
}

#[test]
fn a_folder_is_no_reproducer_even_if_the_first_file_in_it_is_one() {
    let workspace = Workspace::new(&[("r/a.toml", &repro("durability")), ("r/b.toml", &repro("quorum"))]);
    let output = workspace.ferret(&["replay", "@r"], &FakeSimulator::default());
    assert_eq!((output.code, output.out.as_str()), (exit::NOTHING_SELECTED, ""));
    assert_eq!(output.err, "ferret: FOLDER/r is not one scenario; name one file\n");
}

#[test]
fn an_unknown_invariant_in_a_reproducer_is_refused() {
    let output = replay(&repro("no-confirmed-los"), &[], &FakeSimulator::default());
    assert_eq!((output.code, output.out.as_str()), (exit::INVALID_SCENARIO, ""));
    insta::assert_snapshot!(output.err);
    let panicking = FakeSimulator { broker_panics: true, ..ends_with(Verdict::Violated) };
    assert_eq!(replay(&repro("panic"), &[], &panicking).code, 100, "an assertion of the broker's");
}

#[test]
#[ignore = "second tier: slow"]
fn shrinking_keeps_the_name_within_the_limit_and_stable() {
    let workspace = Workspace::new(&[("a.toml", &named(&"l".repeat(100)))]);
    let script = || FakeSimulator { bad: Some((1, Verdict::Violated)), ..FakeSimulator::default() };
    let options = ["--seed", "1", "--budget", "1", "--jobs", "1"];
    let shrunk = |from: &str, to: &str| {
        let output =
            workspace.ferret(&[&["shrink", from, "--out", &format!("@{to}")], &options[..]].concat(), &script());
        assert_eq!(output.code, 100, "{}{}", output.out, output.err);
        Scenario::parse(to, &workspace.read(to)).expect("it is a scenario").name
    };
    let once = shrunk("@a.toml", "small.repro.toml");
    assert!(once.starts_with("lll") && once.ends_with("l-repro") && once.len() == 100, "{once}");
    assert_eq!(shrunk("@small.repro.toml", "again.repro.toml"), once);
}

#[test]
fn a_non_reproducer_file_is_not_overwritten() {
    let workspace = Workspace::new(&[("a.toml", &named("a"))]);
    let before = workspace.read("a.toml");
    let script = FakeSimulator { bad: Some((1, Verdict::Violated)), ..FakeSimulator::default() };
    let output = workspace.ferret(&["shrink", "@a.toml", "--budget", "1", "--out", "@a.toml"], &script);
    assert_eq!((output.code, workspace.read("a.toml")), (exit::USAGE, before));
    assert!(output.err.contains("a.toml exists and is not a reproducer"), "{}", output.err);
}

#[test]
fn an_interrupted_first_run_leaves_the_shrink_incomplete() {
    let workspace = Workspace::new(&[("a.toml", &named("first"))]);
    let script = FakeSimulator { interrupted: Some(Interrupt::default()), ..FakeSimulator::default() };
    let output = workspace.ferret(&["shrink", "@a.toml", "--out", "@small.toml"], &script);
    assert_eq!(
        (output.code, output.out.as_str()),
        (exit::INCOMPLETE, "first with seed 1: interrupted before it was known to fail\n")
    );
    assert!(!workspace.path("small.toml").exists());
}

#[test]
fn an_unshrinkable_failure_keeps_its_exit_code_and_is_explained() {
    let workspace = Workspace::new(&[("a.toml", &named("first"))]);
    let shrink = |options: &[&str], verdict| {
        let args = [&["shrink", "@a.toml", "--jobs", "1", "--out", "@small.toml"], options].concat();
        let output = workspace.ferret(&args, &ends_with(verdict));
        assert!(!workspace.path("small.toml").exists());
        (output.code, output.out)
    };
    for (verdict, code, word) in [
        (Verdict::Threshold, 99, "threshold crossed"),
        (Verdict::Vacuous, 104, "vacuous"),
        (Verdict::Undecided, 102, "undecided"),
    ] {
        let why = format!("nothing is violated; it ends with \"{word}\", and only violations and panics are shrunk");
        assert_eq!(shrink(&[], verdict), (code, format!("first with seed 1: {why}\n")));
        let output =
            workspace.ferret(&["run", "@a.toml", "--seed", "1", "--shrink", "--out", "@out"], &ends_with(verdict));
        let message =
            format!("not shrunk        first  seed 1: it ends with \"{word}\", and only violations and panics");
        assert!(output.code == code && output.out.contains(&message), "{}", output.out);
    }
    let (code, message) = shrink(&["--invariant", "durability"], Verdict::Violated);
    let other = "first with seed 1: durability is not violated, but no-confirmed-loss is: shrink it with --invariant \
                 no-confirmed-loss\n";
    assert_eq!((code, message.as_str()), (100, other));
    assert_eq!(shrink(&["--invariant", "durability"], Verdict::Pass).0, exit::PASS);
}

#[test]
fn an_edited_reproducer_does_not_prove_a_fix() {
    let workspace = Workspace::new(&[("a.toml", &named("first"))]);
    let violated = || ends_with(Verdict::Violated);
    let options = ["shrink", "@a.toml", "--budget", "1", "--jobs", "1", "--out", "@small.repro.toml"];
    assert_eq!(workspace.ferret(&options, &violated()).code, 100);
    let written = workspace.read("small.repro.toml");
    let replay = |text: &str, script: &FakeSimulator| {
        workspace.write("small.repro.toml", text);
        let output = workspace.ferret(&["replay", "@small.repro.toml"], script);
        (output.code, output.out.lines().last().unwrap_or_default().to_owned())
    };
    let (code, message) = replay(&written, &violated());
    assert!(code == 100 && message.starts_with("reproduced to the byte: ") && !message.contains("edited"), "{message}");
    let (code, message) = replay(&format!("{written}\n# Seen on a Monday.\n"), &FakeSimulator::default());
    assert!(
        code == 103 && message.starts_with("not deterministic: the same build gave "),
        "a comment is no edit: {message}"
    );

    let edited = written.replacen("version = 1\n", "version = 1\ndescription = \"mine\"\n", 1);
    assert_ne!(edited, written);
    let (code, message) = replay(&edited, &violated());
    assert!(code == 100 && message.ends_with(", although the file was edited since it was written"), "{message}");
    let (code, message) = replay(&edited.replace("trace = \"", "trace = \"f"), &violated());
    let still = "the file was edited since it was written: another trace, but no-confirmed-loss is still violated";
    assert_eq!((code, message.as_str()), (100, still));
    let (code, message) = replay(&edited, &FakeSimulator::default());
    let hint = "no-confirmed-loss is not violated, but this does not prove a fix; if the edit is intended, give \
                the file to `ferret run`";
    assert!(code == 104 && message.contains(hint), "{message}");
    let older: Vec<&str> = edited.lines().filter(|line| !line.starts_with("text-hash")).collect();
    let (code, message) = replay(&older.join("\n"), &FakeSimulator::default());
    assert!(code == 103 && message.starts_with("not deterministic, or the file was edited: "), "{message}");
    let nameless: Vec<&str> = older.iter().copied().filter(|line| !line.starts_with("build")).collect();
    let (code, message) = replay(&nameless.join("\n"), &FakeSimulator::default());
    assert!(code == 104 && message.starts_with("the code may have changed since"), "{message}");
    assert!(message.contains("no-confirmed-loss is not violated, but this does not prove a fix"), "{message}");
    let (code, message) = replay(&nameless.join("\n"), &violated());
    assert!(code == 100 && message.starts_with("reproduced to the byte: "), "{message}");
}
