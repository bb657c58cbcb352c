//! `--save-failures`: saves failing seeds in regression files next to their scenarios.

use std::{
    collections::BTreeMap,
    io,
    io::Write,
    path::{Path, PathBuf},
};

use ferret_model::Scenario;
use ferret_record::RunRecord;
use ferret_search::{internal::seed_to_store, regressions, regressions::Entry};

use crate::{
    files::{
        reading::read_text,
        writing::{make_folder, write_file},
    },
    terminal::escape::Shown,
};

/// Adds the failing seeds of `records` to their scenarios' regression files, and reports them on `err`. Vacuous and
/// incomplete runs are not saved.
pub(crate) fn save(records: &[RunRecord], scenarios: &[Scenario], err: &mut dyn Write) -> io::Result<()> {
    let mut files: BTreeMap<PathBuf, Vec<Entry>> = BTreeMap::new();
    for record in records {
        if let Some(seed) = seed_to_store(record) {
            let mut of_run = scenarios.iter().filter(|it| it.path == record.scenario.path);
            let aimed = of_run.any(|it| it.needs_survey(record.seed) || it.chains_faults(record.seed));
            let entry = Entry { aimed, ..seed.into() };
            let uses_rabbitmq = record.simulated_rabbitmq().is_some();
            let file = regressions::path_for_broker(Path::new(&record.scenario.path), uses_rabbitmq);
            files.entry(file).or_default().push(entry);
        }
    }
    for (path, fresh) in files {
        // An existing file was already validated when the scenarios were loaded.
        let known = read_text(&path).ok();
        let mut seeds = known.and_then(|text| regressions::parse_entries("", &text).ok()).unwrap_or_default();
        let known: Vec<u64> = seeds.iter().map(|one| one.seed).collect();
        let fresh: Vec<Entry> = fresh.into_iter().filter(|one| !known.contains(&one.seed)).collect();
        if fresh.is_empty() {
            continue;
        }
        let numbers: Vec<String> = fresh.iter().map(|one| one.seed.to_string()).collect();
        seeds.extend(fresh);
        make_folder(path.parent().unwrap_or(Path::new("")))?;
        write_file(&path, regressions::render_entries(&seeds))?;
        writeln!(err, "kept in {}: seed {}", path.shown(), numbers.join(", "))?;
    }
    Ok(())
}
