//! Assertions inside the application: the JSON lines that the Antithesis SDKs write without their platform.
//!
//! Each command gets two variables with the place for its lines. A simulation records the writes itself. In a live run,
//! `files` follows the files. At the end, `output` splits the writes into lines, `line` parses each one, and `results`
//! turns them into invariants and `sometimes` conditions.

mod files;
mod line;
mod output;
mod results;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use ferret_scenario::application::Application;

pub(crate) use self::results::AssertionResults;
use self::{files::Files, results::Tally};
pub use self::{
    output::{AssertionOutput, Gap, Written},
    results::ASSERTION_PREFIX,
};
use ferret_analysis::ledger::recording::Time;
use ferret_scenario::environment::{Environment, Variables, passwords::Secrets};

/// The file to which an SDK writes.
const FILE_VARIABLE: &str = "ANTITHESIS_SDK_LOCAL_OUTPUT";
/// The folder in which a program without an SDK appends to [`APPENDED_FILE`].
const FOLDER_VARIABLE: &str = "ANTITHESIS_OUTPUT_DIR";
const APPENDED_FILE: &str = "sdk.jsonl";

/// Collects the assertions of one run.
pub struct Assertions {
    source: Source,
    output: AssertionOutput,
    /// The number of starts of each name.
    starts: BTreeMap<String, usize>,
    /// A check may be repeated, and only its last run counts.
    checks: BTreeSet<String>,
    /// The variables that the scenario sets itself, so that Ferret misses the lines.
    overridden: BTreeSet<&'static str>,
}

enum Source {
    /// The host records the writes to this file. All starts have the same variables, so they can share snapshots.
    Host(PathBuf),
    Files(Files),
}

impl Assertions {
    /// `recorded_file` is [`Host::assertion_file`](crate::host::Host::assertion_file).
    pub fn new(application: &Application, recorded_file: Option<PathBuf>) -> Self {
        let environment = Environment::of_checked(application);
        let set: Variables =
            application.commands().flat_map(|it| environment.preview(it)).flatten().collect::<BTreeMap<_, _>>();
        let is_set = |variable: &&str| set.contains_key(*variable);
        Self {
            source: recorded_file.map_or_else(|| Source::Files(Files::default()), Source::Host),
            output: AssertionOutput::default(),
            starts: BTreeMap::new(),
            checks: application.checks.iter().map(|check| check.name.clone()).collect::<BTreeSet<_>>(),
            overridden: [FILE_VARIABLE, FOLDER_VARIABLE].into_iter().filter(is_set).collect::<BTreeSet<_>>(),
        }
    }

    /// Counts a start of the process or check `name`, and returns its variables.
    pub fn prepare_start(&mut self, name: &str) -> Variables {
        let start = self.starts.entry(name.to_owned()).or_default();
        *start += 1;
        let file = match &mut self.source {
            Source::Host(file) => Ok(file.clone()),
            Source::Files(files) => files.file_for_start(name, *start, self.checks.contains(name)),
        };
        let file = match file {
            Ok(file) => file,
            Err(error) => {
                self.output.gaps.insert(Gap::Unreadable(error.to_string()));
                return Variables::new();
            }
        };
        let folder = file.parent().unwrap_or(&file);
        BTreeMap::from_iter([
            (FILE_VARIABLE.to_owned(), file.display().to_string()),
            (FOLDER_VARIABLE.to_owned(), folder.display().to_string()),
        ])
    }

    /// Reads the new lines of a live run.
    pub fn poll(&mut self, now: Time) {
        if let Source::Files(files) = &mut self.source {
            files.poll(now, &mut self.output);
        }
    }

    /// Takes the writes that the host has recorded.
    pub fn set_output(&mut self, output: AssertionOutput) {
        self.output = output;
    }

    /// Judges the lines so far. Locations are shown relative to `folder`. Unless the run `is_over`, a line without its
    /// end may still be completed.
    pub fn results(&self, secrets: &Secrets, folder: &Path, is_over: bool) -> AssertionResults {
        let is_superseded = |written: &Written| {
            let is_earlier = self.starts.get(&written.process).is_some_and(|last| written.start < *last);
            is_earlier && self.checks.contains(&written.process)
        };
        let mut tally = Tally::new(secrets, folder);
        let lines = output::lines(self.output.writes.iter().filter(|written| !is_superseded(written)));
        lines.iter().filter(|line| line.is_complete || is_over).for_each(|line| tally.add(line));
        tally.finish(&self.output.gaps, &self.overridden)
    }
}
