//! Source style checks for all crates, covering rules that rustfmt and clippy do not enforce.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The maximum line width. Rustfmt enforces it for code, but not for comments.
const WIDTH_MAX: usize = 120;

pub fn collect_sources(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("a folder of sources") {
        let path = entry.expect("an entry of a folder").path();
        if path.is_dir() {
            collect_sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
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
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace");
    let mut found = Vec::new();
    for crate_ in ["broker", "harness", "reports"] {
        for part in ["src", "tests"] {
            collect_sources(&root.join(crate_).join(part), &mut found);
        }
    }
    assert!(found.len() > 200, "too few source files found: {}", found.len());
    let named = |path: &PathBuf| {
        let text = fs::read_to_string(path).expect("a source file");
        let shown = path.strip_prefix(root).expect("it is of the workspace").display().to_string();
        overlong_comments(&text).into_iter().map(move |line| format!("{shown}:{line}")).collect::<Vec<_>>()
    };
    let wide: Vec<String> = found.iter().flat_map(named).collect();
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
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace");
    for crate_ in ["broker", "harness", "reports"] {
        let (mut found, src) = (Vec::new(), root.join(crate_).join("src"));
        collect_sources(&src, &mut found);
        for file in found {
            let text = fs::read_to_string(&file).expect("a source file");
            let folders = file.strip_prefix(&src).expect("it is below src").components().count();
            for path in included_paths(&text) {
                let up = path.split('/').filter(|part| *part == "..").count();
                assert!(up <= folders, "{}: {path} is outside the crate, and so not in its package", file.display());
            }
        }
    }
}
