//! Checks that the broker's sources reach planted bugs only through the `planted!` macro.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Returns the path and text of every Rust file under `folder`.
#[expect(clippy::disallowed_methods, reason = "the test reads the broker's sources")]
fn sources(folder: &Path) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(sources(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push((path.clone(), fs::read_to_string(path).unwrap()));
        }
    }
    found
}

#[test]
fn only_the_macro_and_feature_gated_modules_query_planted_bugs() {
    let mut gated_modules = 0;
    for (path, text) in sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src")) {
        if path.ends_with("src/planted.rs") || path.ends_with("planted_bugs.rs") {
            continue;
        }
        let mut previous = "";
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            let place = format!("{}:{number}", path.display());
            if line.contains("mod planted_bugs") {
                assert_eq!(previous, r#"#[cfg(feature = "planted-bugs")]"#, "{place}: the module must be gated");
                gated_modules += 1;
            }
            let is_platform = path.ends_with("platform/real.rs") || path.ends_with("platform/erased/mod.rs");
            let implements_platform =
                is_platform && ["use ", "fn sabotaged(", "plain_methods!("].iter().any(|start| line.starts_with(start));
            let queries = line.contains("Sabotage") || line.contains("sabotaged");
            assert!(!queries || implements_platform, "{place}: use `planted!`");
            previous = line;
        }
    }
    assert!(gated_modules > 0, "the sources were not found");
}
