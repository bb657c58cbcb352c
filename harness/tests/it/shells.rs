//! Tests that shell completions and man pages are generated, and that the installed shells and formatters accept them.

use std::{
    fs,
    path::Path,
    process::{Command, Output},
};

use crate::in_process::ferret;

/// Runs `ferret ARGS` in-process, asserts success and returns stdout.
fn output_of(args: &[&str]) -> String {
    let output = ferret(args);
    assert_eq!((output.code, output.err.as_str()), (0, ""));
    output.out_text()
}

/// Runs `command` and returns its output, or `None` if the program is not installed.
fn run_if_installed(command: &mut Command) -> Option<Output> {
    match command.output() {
        Ok(output) => Some(output),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            eprintln!("skipped: no {:?} here", command.get_program());
            None
        }
        Err(error) => panic!("{command:?}: {error}"),
    }
}

fn assert_silent(output: &Output) {
    assert!(output.status.success(), "{output:?}");
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
}

#[test]
fn completions_include_commands_options_and_values() {
    for (shell, mark) in [("bash", "complete -F _ferret"), ("zsh", "#compdef ferret"), ("fish", "complete -c ferret")] {
        let script = output_of(&["completions", shell]);
        assert!(script.contains(mark), "{shell}");
        for part in ["explain", "serve", "max-fail", "confirm-before-sync"] {
            assert!(script.contains(part), "{shell}: {part}");
        }
    }
}

#[test]
fn shells_accept_their_completions() {
    let folder = tempfile::tempdir().expect("a folder for the test");
    for shell in ["bash", "zsh", "fish"] {
        let file = folder.path().join(shell);
        fs::write(&file, output_of(&["completions", shell])).expect("it can be written");
        if let Some(checked) = run_if_installed(Command::new(shell).arg("-n").arg(&file)) {
            assert_silent(&checked);
        }
    }
    let bash = folder.path().join("bash");
    let asked = "source \"$1\"; COMP_WORDS=(ferret run --sabotage confirm-before-s); COMP_CWORD=3; \
                 _ferret ferret confirm-before-s --sabotage; echo \"${COMPREPLY[*]}\"";
    if let Some(completed) = run_if_installed(Command::new("bash").args(["--norc", "-c", asked, "bash"]).arg(&bash)) {
        assert_eq!(String::from_utf8_lossy(&completed.stdout).trim(), "confirm-before-sync");
    }
}

#[test]
fn every_command_has_a_valid_man_page() {
    let folder = tempfile::tempdir().expect("a folder for the test");
    let pages = folder.path().join("pages");
    let printed = output_of(&["man", pages.to_str().expect("a plain name")]);
    let names: Vec<String> = fs::read_dir(&pages)
        .expect("the folder is there")
        .map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned())
        .collect();
    assert!(printed.starts_with(&format!("{} pages written to ", names.len())), "{printed}");
    for verb in ferret_cli::verbs() {
        assert!(names.contains(&format!("ferret-{verb}.1")), "{verb} in {names:?}");
    }
    assert!(names.contains(&"ferret.1".to_owned()) && names.contains(&"ferret-baseline-save.1".to_owned()));
    for name in &names {
        assert_well_formed(&pages.join(name));
    }
    let page = fs::read_to_string(pages.join("ferret-run.1")).expect("a page");
    for (file, synopsis) in [
        ("ferret.1", "\\fBferret\\fR <COMMAND>\n"),
        ("ferret-run.1", "\\fBferret run\\fR [OPTIONS] <PATH>... [\\-\\- <COMMAND>...]\n"),
        ("ferret-export.1", "\\fBferret export\\fR [OPTIONS] \\-\\-format <FORMAT> [RUN]\n"),
        ("ferret-baseline.1", "\\fBferret baseline\\fR <COMMAND>\n"),
        ("ferret-baseline-save.1", "\\fBferret baseline save\\fR <RUN> <FILE>\n"),
    ] {
        let page = fs::read_to_string(pages.join(file)).expect("a page");
        assert!(page.contains(&format!(".SH SYNOPSIS\n{synopsis}")), "{file}: {page}");
    }
    assert!(page.contains("ferret run scenarios/smoke \\-\\-seeds 1..100 \\-\\-verify\\-determinism\n"), "{page}");
}

fn assert_well_formed(page: &Path) {
    if let Some(checked) = run_if_installed(Command::new("mandoc").args(["-T", "lint", "-W", "error"]).arg(page)) {
        assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stdout));
    }
    // Use groff directly, because `man` is only a stub on minimal systems.
    let groff = Command::new("groff").args(["-Kutf8", "-man", "-ww", "-z", "-Tutf8"]).arg(page).output();
    if let Ok(checked) = groff {
        assert_silent(&checked);
    }
}
