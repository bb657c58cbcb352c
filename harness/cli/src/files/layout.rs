//! The names of result files and folders.

use std::{collections::BTreeMap, path::Path};

pub(crate) const SWEEP_FILE: &str = "sweep.json";
pub(crate) const GATE_FILE: &str = "gate.json";
/// The definitions and settings of a table, for a baseline.
pub(crate) const CONFIGURATION_FILE: &str = "configuration.json";
pub(crate) const JUNIT_FILE: &str = "junit.xml";
pub(crate) const MARKDOWN_FILE: &str = "summary.md";
pub(crate) const LOAD_FILE: &str = "load.json";
/// The list of the files that Ferret has written into the folder.
pub(crate) const RECORD_FILE: &str = "written-by-ferret.jsonl";

pub(crate) const EXPLORATION_FILE: &str = "exploration.json";
/// What `ferret merge` needs from one part of an exploration. Its format is internal.
pub(crate) const PART_FILE: &str = "exploration-part.json";
/// The results of the programs of `--against`, for `ferret gate --from`. Its format is internal.
pub(crate) const PROGRAMS_FILE: &str = "programs.json";
pub(crate) const DIFFERENCES_FOLDER: &str = "differences";

pub(crate) const RUN_FILE: &str = "run.json";
pub(crate) const HISTORY_FILE: &str = "history.jsonl.gz";
pub(crate) const REPORT_FILE: &str = "report.html";
/// The scenario that a swarm or an exploration has generated. It repeats the run.
pub(crate) const DRAWN_FILE: &str = "drawn.toml";
pub(crate) const NODES_FOLDER: &str = "nodes";
pub(crate) const REPRODUCER_EXTENSION: &str = "repro.toml";

/// The files in the folder of a single run.
pub(crate) const PER_RUN_FILES: &[&str] = &[RUN_FILE, HISTORY_FILE, REPORT_FILE, DRAWN_FILE];

/// The summary files in the top-level folder of a sweep.
pub(crate) const SUMMARY_FILES: &[&str] = &[
    SWEEP_FILE,
    GATE_FILE,
    CONFIGURATION_FILE,
    EXPLORATION_FILE,
    PART_FILE,
    PROGRAMS_FILE,
    REPORT_FILE,
    JUNIT_FILE,
    MARKDOWN_FILE,
];

/// The user's files with the changes that a gate has tested, and their folder.
const ADVICE_FOLDER: &str = "advice";
pub(crate) const ADVICE_DEFINITIONS: &str = "advice/definitions.json";
pub(crate) const ADVICE_COMMANDS: &str = "advice/commands.sh";
pub(crate) const ADVICE_CONF: &str = "advice/rabbitmq.conf";

/// Returns the folder of a run, relative to the output folder. `scenario` is one of [`folder_names`].
pub(crate) fn run_folder(scenario: &str, seed: u64) -> String {
    format!("{}/seed-{seed}", scenario_folder(scenario))
}

/// Returns the folder for the runs of `scenario`. If a result has that name, it adds `~1`, which no scenario can have.
pub(crate) fn scenario_folder(scenario: &str) -> String {
    let others = [RECORD_FILE, LOAD_FILE, ADVICE_FOLDER, DIFFERENCES_FOLDER];
    let mut results = SUMMARY_FILES.iter().chain(PER_RUN_FILES).chain(&others);
    if results.any(|name| name.eq_ignore_ascii_case(scenario)) { format!("{scenario}~1") } else { scenario.to_owned() }
}

/// Returns a unique name for each scenario: its own, with a numeric suffix for duplicates. Names that differ only in
/// case are duplicates, because they are one folder on macOS and Windows.
pub(crate) fn folder_names(scenarios: &[&str]) -> Vec<String> {
    let mut used: BTreeMap<String, u32> = BTreeMap::new();
    let names = scenarios.iter().map(|name| {
        let count = used.entry(name.to_ascii_lowercase()).or_default();
        *count += 1;
        if *count == 1 { (*name).to_owned() } else { format!("{name}~{count}") }
    });
    names.collect()
}

/// Returns the seed of a folder such as `seed-17`.
pub(crate) fn seed_of_folder(folder: &Path) -> Option<u64> {
    folder.file_name()?.to_str()?.strip_prefix("seed-")?.parse().ok()
}

/// Returns whether a node leaves a file of this name in [`NODES_FOLDER`], such as `n1.log`.
pub(crate) fn is_node_file(name: &str) -> bool {
    let Some((node, extension)) = name.split_once('.') else { return false };
    let is_node = node.strip_prefix('n').is_some_and(|number| number.parse::<u32>().is_ok());
    is_node && ["log", "definitions.json", "unsynced"].contains(&extension)
}

/// Returns the name of a reproducer without its extension, or `None` for another file.
pub(crate) fn reproducer_stem(file: &Path) -> Option<&str> {
    file.file_name()?.to_str()?.strip_suffix(REPRODUCER_EXTENSION)?.strip_suffix('.')
}
