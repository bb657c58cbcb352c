//! Lists the paths that a sweep may write, so that a user's file in one of them is reported before the first run.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use ferret_scenario::Scenario;

use crate::files::{
    layout::{DIFFERENCES_FOLDER, PER_RUN_FILES, RUN_FILE, SUMMARY_FILES, scenario_folder, seed_of_folder},
    node_logs,
};

/// The inputs of a command, and the results that it will write.
#[derive(Default)]
pub(crate) struct PlannedOutput<'a> {
    /// Files and folders that must not be removed as earlier results.
    pub(crate) inputs: Vec<&'a Path>,
    /// The names of the scenarios.
    pub(crate) names: BTreeSet<&'a str>,
    /// Whether a run may write the logs of simulated RabbitMQ nodes.
    pub(crate) has_node_logs: bool,
    /// Whether two releases are compared.
    pub(crate) has_differences: bool,
}

impl<'a> PlannedOutput<'a> {
    /// For a command that simulates these scenarios.
    pub(crate) fn of(scenarios: impl IntoIterator<Item = &'a Scenario>) -> Self {
        let mut planned = Self::default();
        for scenario in scenarios {
            planned.inputs.push(Path::new(&scenario.path));
            planned.names.insert(&scenario.name);
            planned.has_node_logs |= scenario.uses_rabbitmq();
        }
        planned
    }

    /// Returns the paths in `out` that the command may write. It leaves out those whose folder does not exist yet.
    pub(crate) fn paths_in(&self, out: &Path) -> Vec<PathBuf> {
        let mut paths: Vec<PathBuf> = SUMMARY_FILES.iter().map(|name| out.join(name)).collect();

        let folders: BTreeSet<String> = self.names.iter().map(|name| scenario_folder(name)).collect();
        for scenario in entries(out) {
            let name = scenario.file_name().unwrap_or_default().to_string_lossy();
            if folders.contains(&*name) {
                // This path shows a file or a link in place of the folder.
                paths.push(scenario.join("seed-0").join(RUN_FILE));
            } else if !self.is_derived(&name) {
                continue;
            }

            for run in entries(&scenario).into_iter().filter(|run| seed_of_folder(run).is_some()) {
                paths.extend(PER_RUN_FILES.iter().map(|name| run.join(name)));
                if self.has_node_logs {
                    paths.extend(node_logs::paths(&run));
                }
            }
        }

        if self.has_differences {
            // The name of a difference begins with its number.
            let folder = out.join(DIFFERENCES_FOLDER);
            paths.extend(
                entries(&folder).into_iter().filter(|file| is_numbered(file.file_name().unwrap_or_default().to_str())),
            );
            paths.push(folder.join("1-.toml"));
        }
        paths
    }

    /// Returns whether `folder` is that of a duplicate, such as `shop~2`, or of a failure point: `shop.001-ack-cut`.
    fn is_derived(&self, folder: &str) -> bool {
        let mut parts = folder.match_indices(['~', '.']).map(|(place, _)| folder.split_at(place));
        parts.any(|(name, rest)| self.names.contains(name) && (rest.starts_with('~') || is_numbered(rest.get(1..))))
    }
}

/// Returns whether `name` begins with a number and a hyphen.
fn is_numbered(name: Option<&str>) -> bool {
    name.and_then(|name| name.split_once('-')).is_some_and(|(number, _)| number.parse::<u64>().is_ok())
}

/// Lists a folder in the order of the names. Anything else has no entries.
fn entries(folder: &Path) -> Vec<PathBuf> {
    let mut entries: Vec<PathBuf> = fs::read_dir(folder).into_iter().flatten().flatten().map(|it| it.path()).collect();
    entries.sort();
    entries
}
