//! Source style checks for all crates, covering rules that rustfmt and clippy do not enforce.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// The maximum line width. Rustfmt enforces it for code, but not for comments.
const WIDTH_MAX: usize = 120;

pub fn workspace_root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate is in the workspace")
}

/// Returns the text of every file with this extension in the source folders, keyed by its path in the repository.
pub fn files(extension: &str) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(workspace_root().join(&folder)).expect("the folder is readable") {
            let entry = entry.expect("the entry is readable");
            let path = folder.join(entry.file_name());
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                let is_source = [".github", "broker", "docs", "harness", "reports", "scenarios"]
                    .iter()
                    .any(|top| path.starts_with(top));
                if is_source && !path.ends_with("target") && !path.ends_with("node_modules") {
                    folders.push(path);
                }
            } else if path.extension().is_some_and(|found| found == extension) {
                found.insert(path, fs::read_to_string(entry.path()).expect("the file is text"));
            }
        }
    }
    found
}

/// Returns the line numbers of comments wider than `WIDTH_MAX`.
fn overlong_comments(text: &str) -> Vec<usize> {
    let is_wide = |line: &str| line.trim_start().starts_with("//") && line.chars().count() > WIDTH_MAX;
    text.lines().zip(1..).filter(|(line, _)| is_wide(line)).map(|(_, number)| number).collect()
}

#[test]
fn comments_are_no_wider_than_code() {
    let long = |width: usize| format!("fn f() {{}}\n    // {}\n", "x".repeat(width - 7));
    assert_eq!((overlong_comments(&long(WIDTH_MAX)), overlong_comments(&long(WIDTH_MAX + 1))), (vec![], vec![2]));
    let sources = files("rs");
    assert!(sources.len() > 800, "too few source files found: {}", sources.len());
    let mut wide = Vec::new();
    for (path, text) in sources {
        wide.extend(overlong_comments(&text).into_iter().map(|line| format!("{}:{line}", path.display())));
    }
    assert!(wide.is_empty(), "wrap these comments at {WIDTH_MAX} columns: {}", wide.join(", "));
}

/// Returns the path arguments of the `include_str!` and `include_bytes!` calls in a source file.
fn included_paths(text: &str) -> Vec<&str> {
    let calls = text.split("include_").skip(1).filter_map(|rest| rest.split_once("!(\""));
    calls.filter(|(name, _)| matches!(*name, "str" | "bytes")).filter_map(|(_, rest)| rest.split('"').next()).collect()
}

#[test]
fn included_files_are_inside_their_crate() {
    assert_eq!(included_paths("a(include_str!(\"../b.toml\"), include_bytes!(\"c\"))"), ["../b.toml", "c"]);
    for (file, text) in files("rs") {
        let Some(depth) = file.iter().rev().position(|part| part == "src") else { continue };
        for path in included_paths(&text) {
            let up = path.split('/').filter(|part| *part == "..").count();
            assert!(up <= depth, "{}: {path} is outside the crate, and so not in its package", file.display());
        }
    }
}

/// Returns whether the source uses a part of tokio that draws random numbers, which the simulation cannot seed.
fn uses_tokio_randomness(text: &str) -> bool {
    let code: String =
        text.lines().filter(|line| !line.trim().starts_with("//")).flat_map(str::split_whitespace).collect();
    code.contains("watch::channel")
        || code.contains("watch::Sender")
        || code.split("select!{").skip(1).any(|branches| !branches.starts_with("biased;"))
}

#[test]
fn simulated_code_does_not_use_tokio_randomness() {
    assert!(
        uses_tokio_randomness("select! {\n a = b => c }") && !uses_tokio_randomness("select! {\n biased; a = b => c }")
    );
    let not_simulated = ["broker/src/process.rs", "harness/live", "harness/src/cli", "harness/tests/it/style.rs"];
    for (file, text) in files("rs") {
        let is_exempt = not_simulated.iter().any(|path| file.starts_with(path));
        assert!(
            is_exempt || !uses_tokio_randomness(&text),
            "{}: use `select! {{ biased; … }}`, and no watch channel",
            file.display()
        );
    }
}
