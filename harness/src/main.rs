//! The entry point of the `ferret` binary.

mod allocator;

use std::process::ExitCode;

use include_dir::{Dir, DirEntry, include_dir};

/// The built-in scenarios. They are embedded here so that editing a scenario does not recompile the library.
const SCENARIOS: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/scenarios");

/// The contents of the subfolders of `scenarios/`. Top-level files (the manual, schemas and gate policy) are left out
/// of the binary.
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
    ferret_cli::register_memory_release(allocator::release_free_memory);
    ferret_cli::run_program(FOLDERS.into_iter().flatten().flat_map(text_files).collect())
}

/// Returns the path and content of every text file at or below `entry`.
fn text_files(entry: &'static DirEntry<'_>) -> Vec<(&'static str, &'static str)> {
    match entry {
        DirEntry::Dir(folder) => folder.entries().iter().flat_map(text_files).collect(),
        DirEntry::File(file) => file.path().to_str().zip(file.contents_utf8()).into_iter().collect(),
    }
}
