//! The names of result files and folders.

use std::collections::BTreeMap;

pub(crate) const SWEEP_FILE: &str = "sweep.json";

pub(crate) const EXPLORATION_FILE: &str = "exploration.json";
/// What `ferret merge` needs from one part of an exploration. Its format is internal.
pub(crate) const PART_FILE: &str = "exploration-part.json";
/// The results of the programs of `--against`, for `ferret gate --from`. Its format is internal.
pub(crate) const PROGRAMS_FILE: &str = "programs.json";
pub(crate) const DIFFERENCES_FOLDER: &str = "differences";
pub(crate) const RUN_FILE: &str = "run.json";

pub(crate) const HISTORY_FILE: &str = "history.jsonl.gz";

pub(crate) const REPORT_FILE: &str = "report.html";

/// The files in the folder of a single run.
pub(crate) const PER_RUN_FILES: &[&str] = &[RUN_FILE, HISTORY_FILE, REPORT_FILE, "drawn.toml"];

/// The summary files in the top-level folder of a sweep.
pub(crate) const SUMMARY_FILES: &[&str] =
    &[SWEEP_FILE, "gate.json", EXPLORATION_FILE, PART_FILE, PROGRAMS_FILE, REPORT_FILE, "junit.xml", "summary.md"];

/// The user's files with the changes that a gate has tested, and their folder.
pub(crate) const ADVICE_FOLDER: &str = "advice";
pub(crate) const ADVICE_DEFINITIONS: &str = "advice/definitions.json";
pub(crate) const ADVICE_CONF: &str = "advice/rabbitmq.conf";

pub(crate) fn seed_folder(seed: u64) -> String {
    format!("seed-{seed}")
}

/// Returns a folder name for each scenario: its name, with a numeric suffix for duplicates.
pub(crate) fn folder_names(scenarios: &[&str]) -> Vec<String> {
    let mut used: BTreeMap<&str, u32> = BTreeMap::new();
    let names = scenarios.iter().map(|name| {
        let count = used.entry(name).or_default();
        *count += 1;
        if *count == 1 { (*name).to_owned() } else { format!("{name}~{count}") }
    });
    names.collect()
}
