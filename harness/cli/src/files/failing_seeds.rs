//! `--save-failures`: saves failing seeds in regression files next to their scenarios.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    path::{Path, PathBuf},
};

use ferret_record::RunResult;
use ferret_scenario::Scenario;
use ferret_search::{
    regressions::{self, StoredSeed},
    seed_to_store,
};
use toml_edit::{DocumentMut, Item};

use crate::{
    files::{reading::read_text, writing::rewrite},
    terminal::escape::Shown,
};

/// Adds the failing seeds of `records` to their scenarios' regression files, and reports them on `err`. Vacuous and
/// incomplete runs are not saved.
pub(crate) fn save(records: &[RunResult], scenarios: &[Scenario], err: &mut dyn Write) -> io::Result<()> {
    let mut files: BTreeMap<PathBuf, Vec<StoredSeed>> = BTreeMap::new();
    for record in records {
        if let Some(seed) = seed_to_store(record) {
            let mut of_run = scenarios.iter().filter(|it| it.path == record.scenario.path);
            let aimed = of_run.any(|it| it.needs_survey(record.seed) || it.chains_faults(record.seed));
            let entry = StoredSeed { aimed, ..seed };
            let uses_rabbitmq = record.simulated_rabbitmq().is_some();
            let file = regressions::path_for_broker(Path::new(&record.scenario.path), uses_rabbitmq);
            files.entry(file).or_default().push(entry);
        }
    }
    for (path, fresh) in files {
        // An existing file was already validated when the scenarios were loaded.
        let old = match read_text(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => regressions::render(&[]),
            old => old?,
        };
        let invalid = || io::Error::other(format!("{} has changed, and is no longer valid", path.shown()));
        let mut seeds = regressions::parse("", &old).map_err(|_| invalid())?;
        let known: Vec<u64> = seeds.iter().map(|one| one.seed).collect();
        let fresh: Vec<StoredSeed> = fresh.into_iter().filter(|one| !known.contains(&one.seed)).collect();
        if fresh.is_empty() {
            continue;
        }
        let numbers: Vec<String> = fresh.iter().map(|one| one.seed.to_string()).collect();
        let text = if old == regressions::render(&seeds) {
            seeds.extend(fresh);
            regressions::render(&seeds)
        } else {
            append(&old, &fresh).ok_or_else(invalid)?
        };
        rewrite(&path, &text)?;
        writeln!(err, "kept in {}: seed {}", path.shown(), numbers.join(", "))?;
    }
    Ok(())
}

/// Adds seeds to a file that the user has edited, and keeps its comments.
fn append(text: &str, fresh: &[StoredSeed]) -> Option<String> {
    let mut file: DocumentMut = text.parse().ok()?;
    let added: DocumentMut = regressions::render(fresh).parse().ok()?;
    let added = added["seeds"].as_array()?;

    match file.entry("seeds").or_insert(toml_edit::value(toml_edit::Array::new())) {
        Item::ArrayOfTables(seeds) => {
            seeds.extend(added.iter().filter_map(|seed| Some(seed.as_inline_table()?.clone().into_table())));
        }
        seeds => {
            let seeds = seeds.as_array_mut()?;
            added.iter().for_each(|seed| seeds.push_formatted(seed.clone()));
        }
    }
    Some(file.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_seeds_keep_the_comments_of_the_user() {
        let entry = |seed: u64| format!("{{ seed = {seed}, invariant = \"durability\", reason = \"lost\" }}");
        let fresh = regressions::parse("", &format!("version = 1\nseeds = [{}]", entry(9))).unwrap();
        let list = format!("version = 1\nseeds = [\n  {}, # fixed in May\n]\n", entry(4));
        let tables = "version = 1\n[[seeds]] # fixed in May\nseed = 4\ninvariant = 'durability'\nreason = 'lost'\n";

        for old in [&list, tables] {
            let text = append(old, &fresh).unwrap();
            let seeds = regressions::parse("", &text).unwrap();
            assert_eq!(Vec::from_iter(seeds.iter().map(|entry| entry.seed)), [4, 9]);
            assert!(text.contains("# fixed in May"), "{text}");
        }
    }
}
