//! `--save-failures`: saves failing seeds in regression files next to their scenarios.

use std::{
    collections::BTreeMap,
    io,
    io::Write,
    path::{Path, PathBuf},
};

use ferret_reports::RunRecord;
use ferret_search::{regressions, regressions::StoredSeed};

use crate::cli::{
    files::{
        reading::read_text,
        writing::{make_folder, write_file},
    },
    terminal::escape::Shown,
};

/// Adds the failing seeds of `records` to their scenarios' regression files, and reports them on `err`. Vacuous and
/// incomplete runs are not saved.
pub(crate) fn save(records: &[RunRecord], err: &mut dyn Write) -> io::Result<()> {
    let mut files: BTreeMap<PathBuf, Vec<StoredSeed>> = BTreeMap::new();
    for record in records {
        if let Some(seed) = regressions::of_run(record) {
            files.entry(regressions::path_of(Path::new(&record.scenario.path))).or_default().push(seed);
        }
    }
    for (path, fresh) in files {
        // An existing file was already validated when the scenarios were loaded.
        let known = read_text(&path).ok();
        let mut seeds = known.and_then(|text| regressions::parse("", &text).ok()).unwrap_or_default();
        let known: Vec<u64> = seeds.iter().map(|one| one.seed).collect();
        let fresh: Vec<StoredSeed> = fresh.into_iter().filter(|one| !known.contains(&one.seed)).collect();
        if fresh.is_empty() {
            continue;
        }
        let numbers: Vec<String> = fresh.iter().map(|one| one.seed.to_string()).collect();
        seeds.extend(fresh);
        make_folder(path.parent().unwrap_or(Path::new("")))?;
        write_file(&path, regressions::render(&seeds))?;
        writeln!(err, "kept in {}: seed {}", path.shown(), numbers.join(", "))?;
    }
    Ok(())
}
