//! Ferret, on the command line.

use std::process::ExitCode;

use ferret::cli;
use include_dir::{Dir, DirEntry, include_dir};

/// The scenarios that the program brings along. They are not in the library, which would be compiled anew whenever one
/// of them changes.
const SCENARIOS: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/scenarios");

/// What is in its folders. The manual, the schemas and the gate beside them stay out of the program.
static FOLDERS: [&[DirEntry<'_>]; SCENARIOS.entries().len()] = {
    let mut folders: [&[DirEntry<'_>]; _] = [&[]; _];
    let mut next = 0;
    while next < SCENARIOS.entries().len() {
        if let DirEntry::Dir(folder) = &SCENARIOS.entries()[next] {
            folders[next] = folder.entries();
        }
        next += 1;
    }
    folders
};

fn main() -> ExitCode {
    cli::run_program(FOLDERS.into_iter().flatten().flat_map(texts).collect())
}

/// Every text in or below `entry`, with its path.
fn texts(entry: &'static DirEntry<'_>) -> Vec<(&'static str, &'static str)> {
    match entry {
        DirEntry::Dir(folder) => folder.entries().iter().flat_map(texts).collect(),
        DirEntry::File(file) => file.path().to_str().zip(file.contents_utf8()).into_iter().collect(),
    }
}
