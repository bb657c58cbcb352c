//! Finds and removes the results of a previous invocation in the `--out` folder.
//!
//! Old runs would look like part of the new sweep, so they are removed file by file. A run's files are removed only if
//! Ferret wrote its `run.json`, and summary files only if Ferret wrote `sweep.json`. All other files stay, including
//! reproducers. Symlinks are not followed. If an unrelated file or symlink has the name of a result file, the command
//! must not start.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use warren_collections::SharedSort;

use crate::files::{
    layout::{
        ADVICE_CONF, ADVICE_DEFINITIONS, ADVICE_FOLDER, DIFFERENCES_FOLDER, HISTORY_FILE, PER_RUN_FILES, REPORT_FILE,
        RUN_FILE, SUMMARY_FILES, SWEEP_FILE,
    },
    node_logs,
    reading::read,
    stored_runs::{read_comparison, read_queue_table},
};

/// The result files of a previous invocation, and their folders (innermost first).
#[derive(Debug, Default)]
pub(crate) struct PreviousOutput {
    files: Vec<PathBuf>,
    folders: Vec<PathBuf>,
    runs: usize,
    conflict: Option<PathBuf>,
}

impl PreviousOutput {
    /// Scans `folder` for previous results. A missing folder counts as empty.
    pub(crate) fn find(folder: &Path) -> io::Result<Self> {
        let mut previous = Self::default();
        if is_ferret_file(&folder.join(SWEEP_FILE), "results_hash") {
            previous.add(folder, SUMMARY_FILES);
            previous.add_advice(folder);
            previous.add_differences(folder);
        }
        previous.record_conflict(folder, SUMMARY_FILES);
        for scenario in folders(folder)? {
            let seeds: Vec<PathBuf> = folders(&scenario)?.into_iter().filter(|seed| is_seed_folder(seed)).collect();
            let (runs, others): (Vec<_>, Vec<_>) =
                seeds.into_iter().partition(|seed| is_ferret_file(&seed.join(RUN_FILE), "trace_hash"));
            for other in others {
                // `drawn.toml` is not a conflict: an aborted run may have left only that file.
                previous.record_conflict(&other, &[RUN_FILE, HISTORY_FILE, REPORT_FILE]);
            }
            let before = previous.runs;
            for run in runs {
                previous.add(&run, PER_RUN_FILES);
                previous.record_conflict(&run, PER_RUN_FILES);
                let logs = node_logs::files(&run);
                previous.folders.extend((!logs.is_empty()).then(|| run.join(node_logs::FOLDER)));
                previous.files.extend(logs);
                previous.folders.push(run);
                previous.runs += 1;
            }
            if previous.runs > before {
                previous.folders.push(scenario);
            }
        }
        Ok(previous)
    }

    /// Returns the first path that has the name of a result file but was not written by Ferret.
    pub(crate) fn conflict(&self) -> Option<&Path> {
        self.conflict.as_deref()
    }

    /// Returns the first previous result file that is one of `inputs`, or inside one of them.
    pub(crate) fn find_input(&self, inputs: &[&Path]) -> Option<&Path> {
        let inputs: Vec<PathBuf> = inputs.iter().filter_map(|input| fs::canonicalize(input).ok()).collect();
        let needed = |file: &&PathBuf| {
            fs::canonicalize(file).is_ok_and(|file| inputs.iter().any(|input| file.starts_with(input)))
        };
        self.files.iter().find(needed).map(PathBuf::as_path)
    }

    /// Removes the previous results and any folders that become empty. Returns the number of runs removed.
    pub(crate) fn remove(&self) -> io::Result<usize> {
        for file in &self.files {
            fs::remove_file(file)?;
        }
        for folder in &self.folders {
            match fs::remove_dir(folder) {
                Err(error) if error.kind() != io::ErrorKind::DirectoryNotEmpty => return Err(error),
                _ => {}
            }
        }
        Ok(self.runs)
    }

    /// Removes only the files in `folder` itself that present the results. `sweep.json` and the runs can restore them.
    pub(crate) fn remove_reports(&self, folder: &Path) -> io::Result<()> {
        let is_report = |file: &&PathBuf| file.parent() == Some(folder) && !file.ends_with(SWEEP_FILE);
        self.files.iter().filter(is_report).try_for_each(fs::remove_file)
    }

    /// Adds the changed files that the previous gate lists as its own.
    fn add_advice(&mut self, folder: &Path) {
        let listed = read_queue_table(folder).ok().flatten().map(|table| table.advice_files).unwrap_or_default();
        let is_folder = fs::symlink_metadata(folder.join(ADVICE_FOLDER)).is_ok_and(|metadata| metadata.is_dir());
        if listed.is_empty() || !is_folder {
            return;
        }
        let names = [ADVICE_DEFINITIONS, ADVICE_CONF].into_iter().filter(|name| listed.iter().any(|it| it == name));
        self.add(folder, &Vec::from_iter(names));
        self.folders.push(folder.join(ADVICE_FOLDER));
    }

    /// Adds the programs and logs that the previous gate lists as its own.
    fn add_differences(&mut self, folder: &Path) {
        let inner = folder.join(DIFFERENCES_FOLDER);
        if !fs::symlink_metadata(&inner).is_ok_and(|metadata| metadata.is_dir()) {
            return;
        }
        for difference in read_comparison(folder).map(|comparison| comparison.differences).unwrap_or_default() {
            let Some(stem) = Path::new(&difference.file).file_stem().and_then(|stem| stem.to_str()) else { continue };
            self.add(&inner, &[&format!("{stem}.toml"), &format!("{stem}.log")]);
        }
        self.folders.push(inner);
    }

    fn add(&mut self, folder: &Path, names: &[&str]) {
        let files = names.iter().map(|name| folder.join(name));
        self.files.extend(files.filter(|file| fs::symlink_metadata(file).is_ok_and(|metadata| metadata.is_file())));
    }

    fn record_conflict(&mut self, folder: &Path, names: &[&str]) {
        let mut places = names.iter().map(|name| folder.join(name));
        let conflict = places.find(|place| fs::symlink_metadata(place).is_ok() && !self.files.contains(place));
        self.conflict = self.conflict.take().or(conflict);
    }
}

/// Returns the subfolders of `folder`, sorted by name, excluding symlinks.
fn folders(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut folders = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            folders.push(entry.path());
        }
    }
    folders.shared_sort();
    Ok(folders)
}

/// Returns whether the folder has a name such as `seed-17`.
fn is_seed_folder(folder: &Path) -> bool {
    let name = folder.file_name().and_then(|name| name.to_str());
    name.and_then(|name| name.strip_prefix("seed-")).is_some_and(|seed| seed.parse::<u64>().is_ok())
}

/// Returns whether Ferret wrote `file`: it must be a JSON object with a version and the Ferret-specific `key`.
fn is_ferret_file(file: &Path, key: &str) -> bool {
    let object = read(file).ok().and_then(|text| serde_json::from_slice::<serde_json::Value>(&text).ok());
    object.is_some_and(|object| object["version"].is_u64() && object[key].is_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(folder: &Path, files: &[(&str, &str)]) {
        for (name, text) in files {
            let file = folder.join(name);
            fs::create_dir_all(file.parent().expect("it is in a folder")).expect("a folder is made");
            fs::write(file, text).expect("a file is written");
        }
    }

    const RUN: &str = r#"{ "version": 1, "trace_hash": "00" }"#;

    #[test]
    fn only_previous_results_are_removed() {
        let folder = tempfile::tempdir().expect("a folder for the test");
        let here = folder.path();
        write(
            here,
            &[
                ("sweep.json", r#"{ "version": 1, "results_hash": "00" }"#),
                ("junit.xml", ""),
                ("notes.txt", "mine"),
                ("first/seed-1/run.json", RUN),
                ("first/seed-1/report.html", ""),
                ("second/seed-2/run.json", RUN),
                ("second/seed-2/second-2.repro.toml", "a find"),
                ("second/seed-x/run.json", RUN),
                ("third/seed-3/run.json", r#"{ "mine": true }"#),
                ("third/seed-3/report.html", "mine"),
            ],
        );
        let previous = PreviousOutput::find(here).expect("the folder can be read");
        assert_eq!(
            previous.find_input(&[&here.join("first/seed-1")]),
            Some(here.join("first/seed-1/run.json").as_path())
        );
        assert_eq!(previous.find_input(&[&here.join("notes.txt")]), None);
        assert_eq!(previous.conflict(), Some(here.join("third/seed-3/run.json").as_path()));
        assert_eq!(previous.remove().expect("it can be removed"), 2);
        for (file, stays) in [
            ("sweep.json", false),
            ("junit.xml", false),
            ("notes.txt", true),
            ("first", false),
            ("second/seed-2/run.json", false),
            ("second/seed-2/second-2.repro.toml", true),
            ("second/seed-x/run.json", true),
            ("third/seed-3/run.json", true),
            ("third/seed-3/report.html", true),
        ] {
            assert_eq!(here.join(file).exists(), stays, "{file}");
        }
    }

    #[test]
    fn unrelated_files_are_kept_and_symlinks_are_not_followed() {
        let folder = tempfile::tempdir().expect("a folder");
        let other = tempfile::tempdir().expect("another");
        write(folder.path(), &[("junit.xml", "another program's"), ("sweep.json", "{}")]);
        write(other.path(), &[("seed-1/run.json", RUN)]);
        std::os::unix::fs::symlink(other.path(), folder.path().join("first")).expect("a link is made");
        let previous = PreviousOutput::find(folder.path()).expect("the folder can be read");
        assert_eq!((previous.remove().expect("there is nothing to remove"), previous.files.len()), (0, 0));
        assert!(other.path().join("seed-1/run.json").exists() && folder.path().join("junit.xml").exists());
        assert!(PreviousOutput::find(&folder.path().join("nowhere")).expect("that is fine").files.is_empty());
    }
}
