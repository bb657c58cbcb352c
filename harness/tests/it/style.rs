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

/// Returns whether the source has a `select!` that polls its branches in a random order, which no seed controls.
fn has_random_select(text: &str) -> bool {
    let code: String =
        text.lines().filter(|line| !line.trim().starts_with("//")).flat_map(str::split_whitespace).collect();
    code.split("select!{").skip(1).any(|branches| !branches.starts_with("biased;"))
}

#[test]
fn every_select_in_simulated_code_is_biased() {
    assert!(has_random_select("select! {\n a = b => c }") && !has_random_select("select! {\n biased; a = b => c }"));
    let not_simulated =
        ["broker/src/process.rs", "broker/src/process", "harness/live", "harness/cli/src", "harness/tests/it/style.rs"];
    for (file, text) in files("rs") {
        let is_exempt = not_simulated.iter().any(|path| file.starts_with(path));
        assert!(is_exempt || !has_random_select(&text), "{}: use `select! {{ biased; … }}`", file.display());
    }
}

/// Returns the text after the tuple at the start of `text`, or `None` if no tuple is there.
fn skip_tuple(text: &str) -> Option<&str> {
    let mut characters = text.strip_prefix('(')?.char_indices();
    let mut depth = 1;
    let mut has_comma = false;
    let mut is_in_string = false;
    while let Some((index, character)) = characters.next() {
        match character {
            '\\' => _ = characters.next(),
            '"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' if depth == 1 => return has_comma.then(|| text[index + 2..].trim_start()),
            ')' | ']' | '}' => depth -= 1,
            ',' => has_comma |= depth == 1,
            _ => {}
        }
    }
    None
}

/// Returns the line numbers of statements that bind a tuple pattern to a tuple expression.
fn paired_bindings(text: &str) -> Vec<usize> {
    let after_value = |statement| {
        let rest = skip_tuple(str::trim_start(statement).strip_prefix("let ")?)?;
        let rest = rest.strip_prefix(": ").map_or(Some(rest), skip_tuple)?;
        skip_tuple(rest.strip_prefix('=')?.trim_start())
    };
    let mut start = 0;
    let mut found = Vec::new();
    for (line, number) in text.split_inclusive('\n').zip(1..) {
        if !line.trim().is_empty() && after_value(&text[start..]).is_some_and(|rest| rest.starts_with(';')) {
            found.push(number);
        }
        start += line.len();
    }
    found
}

#[test]
fn each_binding_has_its_own_statement() {
    for paired in ["let (a, b) = (x, y);", "let (a, b): (u8, u8) =\n    (f(\")\"), y);"] {
        assert_eq!(paired_bindings(&format!("\n    {paired}\n")), [2], "{paired}");
    }
    for plain in ["let (a, b) = f(x, y);", "let (a, b) = (x, y).split();", "let (a, b) = (*pair);"] {
        assert!(paired_bindings(plain).is_empty(), "{plain}");
    }
    let mut paired = Vec::new();
    for (path, text) in files("rs") {
        paired.extend(paired_bindings(&text).into_iter().map(|line| format!("{}:{line}", path.display())));
    }
    assert!(paired.is_empty(), "write one `let` for each binding: {}", paired.join(", "));
}
