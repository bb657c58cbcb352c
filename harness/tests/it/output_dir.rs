//! Tests how commands treat existing files in the output directory, and how they report inputs that they did not run.

use std::{fs, path::Path};

use ferret_cli::Interrupt;
use ferret_reports::Verdict;

use crate::{
    cli::{FakeSimulator, named},
    exit,
    in_process::{capture_until, path_str},
    workspace::Workspace,
};

/// Runs `ferret ARGS` in-process and returns the exit code and stderr.
fn errors_of(args: &[&str], script: &FakeSimulator) -> (u8, String) {
    let output = capture_until(args, script, &script.interrupted.clone().unwrap_or_default());
    (output.code, output.err)
}

#[test]
fn an_empty_input_folder_is_reported_and_nothing_runs() {
    let folder = tempfile::tempdir().expect("a folder for the test");
    let file = folder.path().join("a.toml");
    let empty = folder.path().join("empty");
    let out = folder.path().join("out");
    fs::write(&file, named("first")).expect("a scenario is written");
    fs::create_dir(&empty).expect("a folder is made");
    for args in [
        vec!["check", path_str(&file), path_str(&empty)],
        vec!["run", path_str(&file), path_str(&empty), "--out", path_str(&out)],
        vec!["check", path_str(&empty), path_str(&file)],
    ] {
        let (code, err) = errors_of(&args, &FakeSimulator::default());
        assert_eq!(code, exit::INVALID_SCENARIO, "{err}");
        assert!(err.contains(&format!("empty  {}: there is no scenario in this folder", path_str(&empty))), "{err}");
    }
    assert!(!out.exists());
    let (code, err) = errors_of(&["check", path_str(&file), path_str(folder.path())], &FakeSimulator::default());
    assert_eq!(code, exit::PASS, "a folder whose files were all named before is not empty: {err}");
}

#[test]
fn old_runs_are_removed_and_unrelated_files_are_kept() {
    let folder = tempfile::tempdir().expect("a folder for the test");
    let first = folder.path().join("a.toml");
    let second = folder.path().join("b.toml");
    fs::write(&first, named("first")).expect("a scenario is written");
    fs::write(&second, named("second")).expect("a scenario is written");
    let out = folder.path().join("out");
    let run = |scenario: &Path, seeds: &str| {
        errors_of(&["run", path_str(scenario), "--seeds", seeds, "--out", path_str(&out)], &FakeSimulator::default())
    };
    assert_eq!(run(&first, "1..3"), (exit::PASS, String::new()));
    fs::write(out.join("notes.txt"), "mine").expect("a note is written");
    let (code, err) = run(&second, "7..8");
    assert_eq!((code, err), (exit::PASS, format!("removed 3 runs of an earlier invocation from {}\n", path_str(&out))));
    assert!(!out.join("first").exists() && out.join("second/seed-7/run.json").exists());
    assert_eq!(fs::read_to_string(out.join("notes.txt")).expect("it is there"), "mine");
}

#[test]
fn a_command_does_not_overwrite_its_input() {
    let folder = tempfile::tempdir().expect("a folder for the test");
    let file = folder.path().join("a.toml");
    fs::write(&file, named("first")).expect("a scenario is written");
    let out = folder.path().join("out");
    let draws = FakeSimulator { draws: true, ..FakeSimulator::default() };
    let (code, err) = errors_of(&["run", path_str(&file), "--swarm", "--seed", "4", "--out", path_str(&out)], &draws);
    assert_eq!((code, err.as_str()), (exit::PASS, ""));
    let drawn = out.join("first/seed-4/drawn.toml");
    for args in
        [vec!["run", path_str(&drawn), "--out", path_str(&out)], vec!["merge", path_str(&out), "--out", path_str(&out)]]
    {
        let (code, err) = errors_of(&args, &FakeSimulator::default());
        assert_eq!(code, exit::USAGE, "{err}");
        assert!(err.contains("is still needed, and --out ") && err.contains("name another folder"), "{err}");
        assert!(drawn.exists());
    }
}

#[test]
fn skipped_runs_are_listed_with_seed_and_reason() {
    let folder = tempfile::tempdir().expect("a folder for the test");
    let first = folder.path().join("a.toml");
    let second = folder.path().join("b.toml");
    fs::write(&first, named("first")).expect("a scenario is written");
    fs::write(&second, named("second")).expect("a scenario is written");
    let out = folder.path().join("out");
    let run = |script: &FakeSimulator, more: &[&str]| {
        let args = ["run", path_str(&first), path_str(&second), "--jobs", "1", "--out", path_str(&out)];
        let (code, _) = errors_of(&[&args[..], more].concat(), script);
        let left = |name: &str| fs::read_to_string(out.join(name)).expect(name);
        (code, left("junit.xml"), left("summary.md"))
    };
    let interrupted = || FakeSimulator { interrupted: Some(Interrupt::default()), ..FakeSimulator::default() };
    let (code, junit, summary) = run(&interrupted(), &["--seeds", "1..4"]);
    assert_eq!(code, exit::INCOMPLETE);
    assert!(
        junit.contains("<testsuites name=\"ferret\" tests=\"8\" skipped=\"7\" failures=\"1\" errors=\"0\""),
        "{junit}"
    );
    assert_eq!(junit.matches("<skipped message=\"not run: interrupted\"/>").count(), 7, "{junit}");
    assert!(junit.contains("name=\"seed 4\" classname=\"second\""), "{junit}");
    assert!(summary.contains("7 runs skipped: interrupted"), "{summary}");
    assert!(summary.contains("| first | 2 to 4 |\n| second | 1 to 4 |"), "{summary}");
    let (_, junit, summary) = run(&interrupted(), &["--seeds", "1..60"]);
    assert!(junit.contains("name=\"seeds 51 to 75\"") && junit.contains("tests=\"7\""), "{junit}");
    assert!(junit.contains("message=\"25 of 25 seeds were not run: interrupted\""), "{junit}");
    assert!(summary.contains("119 runs skipped"), "{summary}");
    let fails = FakeSimulator { bad: Some((2, Verdict::Violated)), ..FakeSimulator::default() };
    let (code, junit, summary) = run(&fails, &["--seeds", "1..4", "--max-fail", "1"]);
    assert_eq!(code, exit::VIOLATED);
    assert!(junit.contains("not run: the failure limit was reached"), "{junit}");
    assert!(summary.contains("| first | 3 to 4 |") && summary.contains("| second | 2 to 4 |"), "{summary}");
    let (_, junit, summary) = run(&FakeSimulator::default(), &["--seeds", "1..2"]);
    assert!(junit.contains("skipped=\"0\"") && !junit.contains("<skipped"), "{junit}");
    assert!(!summary.contains("skipped"), "{summary}");
    let (_, junit, summary) =
        run(&FakeSimulator::default(), &["--seeds", "1..", "--max-fail", "1", "--budget", "50ms"]);
    assert!(!junit.contains("<skipped") && !summary.contains("skipped"), "without an end nothing is missing");
}

#[test]
fn unreadable_and_invalid_scenarios_are_reported_as_json() {
    let broken = named("first").replace("nodes = 3", "nods = 3");
    let workspace = Workspace::new(&[("a.toml", &broken)]);
    let output =
        workspace.ferret(&["run", "@a.toml", "@b.toml", "--message-format", "json"], &FakeSimulator::default());
    assert_eq!(output.code, exit::INVALID_SCENARIO, "{}", output.err);
    let objects: Vec<serde_json::Value> =
        output.out.lines().map(|line| serde_json::from_str(line).expect("each line is an object")).collect();
    assert_eq!(objects.len(), 2, "{}", output.out);
    assert_eq!(
        (objects[0]["scenario"].as_str(), objects[0]["verdict"].as_str()),
        (Some("FOLDER/b.toml"), Some("unreadable"))
    );
    assert_eq!(
        (objects[1]["scenario"].as_str(), objects[1]["verdict"].as_str()),
        (Some("FOLDER/a.toml"), Some("invalid"))
    );
    assert_eq!(objects[1]["problems"][0]["line"], 4, "{}", output.out);
}

#[test]
fn an_unwritable_output_path_is_reported_before_running() {
    let workspace = Workspace::new(&[("a.toml", &named("first")), ("file", "mine")]);
    let violated = FakeSimulator { bad: Some((1, Verdict::Violated)), ..FakeSimulator::default() };
    for (args, expected) in [
        (&["run", "@a.toml", "--out", "@file/out"][..], "cannot make the folder FOLDER/file/out: "),
        (&["demo", "--out", "@file/out"], "cannot make the folder FOLDER/file/out: "),
        (&["shrink", "@a.toml", "--out", "@file/small.toml"], "cannot make the folder FOLDER/file: "),
        (&["export", "@a.toml", "--format", "events", "--out", "@file/e"], "cannot make the folder FOLDER/file: "),
        (&["man", "@file"], "cannot make the folder FOLDER/file: "),
    ] {
        let output = workspace.ferret(args, &violated);
        assert_eq!((output.code, output.out.as_str()), (exit::USAGE, ""), "{args:?}: {}", output.err);
        assert!(output.err.starts_with(&format!("ferret: {expected}")), "{}", output.err);
        assert!(output.err.ends_with("; name another place\n"), "{}", output.err);
    }
    assert!(violated.ran.into_inner().expect("no run panicked").is_empty(), "it is said before anything runs");
}

#[test]
fn an_ambiguous_run_folder_lists_its_runs() {
    let workspace = Workspace::new(&[("a.toml", &named("first"))]);
    let script = FakeSimulator::default();
    assert_eq!(workspace.ferret(&["run", "@a.toml", "--out", "@out"], &script).code, exit::PASS);
    let listed = "ferret: FOLDER/out holds 2 runs, and all of them pass: name the one that you mean\n  \
                  FOLDER/out/first/seed-1\n  FOLDER/out/first/seed-2\n";
    for args in [&["explain", "@out"][..], &["export", "@out", "--format", "events"]] {
        let output = workspace.ferret(args, &script);
        assert_eq!((output.code, output.out.as_str(), output.err.as_str()), (exit::USAGE, "", listed), "{args:?}");
    }
    assert_eq!(workspace.ferret(&["explain", "@out/first/seed-2"], &script).code, exit::PASS);
}

#[test]
fn control_characters_in_names_of_files_reach_no_terminal_and_no_report() {
    let workspace = Workspace::new(&[("s/a\u{1b}[2J.toml", &named("first")), ("a\u{7}", "mine")]);
    let script = FakeSimulator::default();
    for verb in ["run", "check"] {
        let output = workspace.ferret(&[verb, "@s"], &script);
        assert_eq!((output.code, output.out.as_str()), (exit::INVALID_SCENARIO, ""));
        let expected =
            "FOLDER/s/a\\u{1b}[2J.toml: its name has control characters, which terminals would interpret; rename it";
        assert!(output.err.contains(expected), "{}", output.err);
    }
    for args in [&["explain", "@a\u{7}"][..], &["run", "@s", "--out", "@a\u{7}/out"], &["man", "@a\u{7}"]] {
        let output = workspace.ferret(args, &script);
        assert!(output.code != exit::PASS && !output.err.contains('\u{7}'), "{args:?}: {}", output.err);
    }
}

#[test]
fn a_named_pipe_is_refused_without_blocking() {
    let workspace = Workspace::new(&[("a.toml", &named("first"))]);
    let script = FakeSimulator::default();
    assert_eq!(workspace.ferret(&["run", "@a.toml", "--out", "@out"], &script).code, exit::PASS);
    let pipe = |name: &str| {
        let path = workspace.path(name);
        let _ = fs::remove_file(&path);
        let made = std::process::Command::new("mkfifo").arg(&path).status().expect("there is mkfifo");
        assert!(made.success(), "{name}");
    };
    for name in ["pipe.toml", "out/sweep.json", "out/first/seed-1/run.json", "out/first/seed-2/history.jsonl.gz"] {
        pipe(name);
    }
    for (args, code) in [
        (&["check", "@pipe.toml"][..], exit::INVALID_SCENARIO),
        (&["run", "@pipe.toml"], exit::INVALID_SCENARIO),
        (&["replay", "@pipe.toml"], exit::INVALID_SCENARIO),
        (&["gate", "@pipe.toml"], exit::INVALID_SCENARIO),
        (&["merge", "@out"], exit::INCOMPLETE),
        (&["explain", "@out/first/seed-2"], exit::USAGE),
    ] {
        let output = workspace.ferret(args, &script);
        assert_eq!((output.code, output.out.as_str()), (code, ""), "{args:?}: {}", output.err);
        assert!(
            output.err.contains("this is a pipe or a device: write it to a file first"),
            "{args:?}: {}",
            output.err
        );
    }
}

#[test]
fn only_files_written_by_ferret_are_overwritten() {
    let workspace = Workspace::new(&[("a.toml", &named("first"))]);
    let script = FakeSimulator::default();
    let run = || workspace.ferret(&["run", "@a.toml", "--out", "@out"], &script);
    let names = ["report.html", "summary.md", "junit.xml", "sweep.json", "gate.json", "first/seed-1/run.json"];
    for name in names.into_iter().chain(["first/seed-2/report.html", "first/seed-2/history.jsonl.gz"]) {
        let file = format!("out/{name}");
        workspace.write(&file, "mine");
        let ran = script.ran.lock().expect("no run panicked").len();
        let output = run();
        let expected = format!(
            "ferret: FOLDER/{file} would be replaced, but is not an earlier Ferret result; name another folder with \
             --out, or move it\n"
        );
        assert_eq!((output.code, output.err), (exit::USAGE, expected));
        assert_eq!((workspace.read(&file), script.ran.lock().expect("no run panicked").len()), ("mine".into(), ran));
        fs::remove_file(workspace.path(&file)).expect("it is there");
    }
    assert_eq!((run().code, run().code), (exit::PASS, exit::PASS), "earlier output may be overwritten");
    for name in ["report.html", "first/seed-1/run.json"] {
        let place = workspace.path(&format!("out/{name}"));
        let other = workspace.path("other");
        fs::rename(&place, &other).expect("it is there");
        std::os::unix::fs::symlink(&other, &place).expect("a link is made");
        assert_eq!(run().code, exit::USAGE, "{name} leads out of the folder");
        fs::rename(&other, &place).expect("it is there");
    }
    assert_eq!(run().code, exit::PASS);
}

#[test]
fn a_locked_output_folder_is_refused_and_its_holder_is_named() {
    let workspace = Workspace::new(&[("a.toml", &named("first"))]);
    let script = FakeSimulator::default();
    let run = || workspace.ferret(&["run", "@a.toml", "--out", "@out"], &script);
    assert_eq!(run().code, exit::PASS);
    workspace.write("out/.ferret.lock", "`ferret run b.toml --out out` (process 17)\n");
    let other = fs::File::open(workspace.path("out/.ferret.lock")).expect("it is there");
    other.lock().expect("the lock is free");
    let ran = script.ran.lock().expect("no run panicked").len();
    let output = run();
    assert_eq!((output.code, output.out.as_str()), (exit::USAGE, ""), "{}", output.err);
    assert!(
        output.err.contains("`ferret run b.toml --out out` (process 17) is writing its results there"),
        "{}",
        output.err
    );
    assert_eq!(script.ran.lock().expect("no run panicked").len(), ran);
    assert!(workspace.path("out/first/seed-1/run.json").exists(), "existing results are kept");
    // The lock is released when its file is closed, which also happens if the holder is killed.
    drop(other);
    assert_eq!(run().code, exit::PASS);
    assert!(!workspace.path("out/.ferret.lock").exists());
}

#[test]
fn a_write_failure_keeps_the_verdicts_so_far() {
    let workspace = Workspace::new(&[("a.toml", &named("first"))]);
    for (format, known) in [("human", "pass              first  seed 1"), ("json", "\"seed\":1")] {
        let script =
            FakeSimulator { blocked_path: Some(workspace.path("out/first/seed-2")), ..FakeSimulator::default() };
        let args = ["run", "@a.toml", "--seeds", "1..9", "--jobs", "1", "--out", "@out", "--message-format", format];
        let output = workspace.ferret(&args, &script);
        assert_eq!(output.code, exit::USAGE, "{}{}", output.out, output.err);
        assert!(output.out.contains(known), "{}", output.out);
        assert!(output.err.contains("FOLDER/out/first/seed-2 is a file or a link"), "{}", output.err);
        assert_eq!(script.ran.into_inner().expect("no run panicked"), [1, 2], "no further run starts");
        let summary = workspace.read("out/summary.md");
        assert!(summary.contains("7 runs skipped: "), "{summary}");
        assert!(summary.contains("Ferret needs a folder of that name"), "{summary}");
        fs::remove_file(workspace.path("out/first/seed-2")).expect("it is there");
    }
    let output = workspace.ferret(&["run", "@a.toml", "--out", "@out"], &FakeSimulator::default());
    assert_eq!(output.code, exit::PASS, "partial output does not block the next run: {}", output.err);
}
