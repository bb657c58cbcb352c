//! Derives scenarios from the scenario of an application. The edits keep the file's comments.

use std::path::{Component, Path, PathBuf};

use toml_edit::{InlineTable, Value};

use crate::{
    Problem, Scenario,
    scenario_file::{ScenarioFile, Section},
};

/// The top-level keys of an application.
const TABLES: [&str; 5] = ["application", "services", "processes", "load", "checks"];

/// The name of the process that [`with_command`] adds.
const COMMAND_LINE: &str = "app";
/// Marks a text that differs from its file by that process.
pub(super) const ADDED: &str = "# The last process is from the command line.";

impl Scenario {
    /// Returns the command that [`with_command`] has added, unless the scenario's own file has it.
    pub fn command_line(&self) -> Option<Vec<String>> {
        let process = self.application.processes.last().filter(|_| self.application.has_command_line)?;
        Some(process.command.words.clone())
    }

    /// Returns the scenario with `steps` (inline TOML tables) as its timeline, and with one seed. The swarm and the
    /// expectations that belonged to the old timeline are removed.
    ///
    /// # Errors
    /// If a step is not valid in this scenario.
    pub fn with_steps(&self, steps: &[String], seed: u64) -> Result<Self, Vec<Problem>> {
        let mut file = self.file();
        file.remove_tables(&["swarm", "repro", "timeline"]);
        file.remove(Section::Expect, &["sometimes", "effective-faults", "violated"]);

        // Only a run in which a node restarts can exercise `durability`. A violation of it still counts.
        if file.get(Section::Expect, "invariants").is_some()
            && let Some(invariants) = file.section(Section::Expect)["invariants"].as_array_mut()
        {
            invariants.retain(|name| name.as_str() != Some(crate::Invariant::Durability.name()));
        }

        // A step that does not parse becomes an empty table, which validation reports.
        let table = |step: &String| step.parse().ok().and_then(|value: Value| value.as_inline_table().cloned());
        file.set_steps(steps.iter().map(|step| table(step).unwrap_or_default()).collect());
        file.set_sabotage(self.sabotage);
        file.set_seed(seed);
        file.tidy(Section::Run);
        file.validate(&self.path)
    }

    /// Returns the scenario with `shortcuts = true`.
    ///
    /// # Errors
    /// If a file of the scenario can no longer be read.
    pub fn with_shortcuts(&self) -> Result<Self, Vec<Problem>> {
        let mut file = self.file();
        file.set(Section::Application, "shortcuts", true);
        self.with_file(&file)
    }

    /// Returns the text for a copy of this scenario in `folder`, which must exist. The copy refers to the same programs
    /// and definitions.
    pub fn text_for_folder(&self, folder: &Path) -> String {
        let has_image_file = self.images().iter().any(|image| image.starts_with('.'));
        if !self.has_processes() && !has_image_file {
            return self.text.clone();
        }
        let mut file = self.file();
        let from_copy = |path: &Path| relative(&folder.join("."), path).to_string_lossy().into_owned();
        let directory = from_copy(&self.working_directory());
        if directory != "." || file.get(Section::Application, "folder").is_some() {
            file.set(Section::Application, "folder", directory);
        }
        if let Some(name) = &self.definitions.file {
            file.set(Section::Cluster, "defined-by", from_copy(&Path::new(&self.path).with_file_name(name)));
        }
        let text = file.to_string();
        text.split_inclusive('\n').filter(|line| !line.starts_with("#:schema") && !line.starts_with(ADDED)).collect()
    }
}

/// Returns the scenario `text` with a process that runs `command` in `folder`. The process replaces the built-in
/// clients. Text that is not TOML is returned unchanged, for the parser to report.
pub fn with_command(text: &str, command: &[String], folder: &Path) -> String {
    let Ok(mut file) = text.parse::<ScenarioFile>() else { return text.to_owned() };
    file.remove_tables(&["publishers", "consumers", "getters", "lockers", "subscribers", "admins"]);

    // Other commands are written for the scenario's own folder.
    if !file.has_any(&TABLES) {
        file.set(Section::Application, "folder", &*folder.to_string_lossy());
    }

    let process = [("name", Value::from(COMMAND_LINE)), ("command", Value::from_iter(command))];
    file.push("processes", InlineTable::from_iter(process));
    format!("{file}\n{ADDED}\n")
}

/// Returns the path that leads from the folder `from` to `to`. It is absolute if they share only the root.
pub fn relative(from: &Path, to: &Path) -> PathBuf {
    let [from, to] = [from, to].map(|path| path.canonicalize().unwrap_or_else(|_| path.to_owned()));
    let shared = from.components().zip(to.components()).take_while(|(one, other)| one == other).count();
    if shared <= 1 {
        return to;
    }
    let up = from.components().skip(shared).map(|_| Component::ParentDir);
    let path: PathBuf = up.chain(to.components().skip(shared)).collect();
    if path.as_os_str().is_empty() { ".".into() } else { path }
}
