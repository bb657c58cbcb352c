//! Derives scenarios from the scenario of an application. The edits keep the file's comments.

use std::path::{Component, Path, PathBuf};

use toml_edit::{Array, ArrayOfTables, DocumentMut, InlineTable, Item, Table, Value};

use crate::{Problem, Scenario, swarm::put_steps};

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
        let mut file = self.document();
        file.retain(|key, _| !matches!(key, "swarm" | "repro" | "timeline"));
        if let Some(expect) = file.get_mut("expect").and_then(Item::as_table_like_mut) {
            for key in ["sometimes", "effective-faults", "violated"] {
                expect.remove(key);
            }
            // Only a run in which a node restarts can exercise `durability`. A violation of it still counts.
            if let Some(invariants) = expect.get_mut("invariants").and_then(Item::as_array_mut) {
                invariants.retain(|name| name.as_str() != Some(crate::Invariant::Durability.name()));
            }
        }
        // A step that does not parse becomes an empty table, which validation reports.
        let table = |step: &String| step.parse().ok().and_then(|value: Value| value.as_inline_table().cloned());
        put_steps(&mut file, false, steps.iter().map(|step| table(step).unwrap_or_default()).collect());
        if let Some(sabotage) = self.sabotage {
            file["sabotage"] = sabotage.name().into();
        }
        let seeds = [("from", i64::try_from(seed).unwrap_or(i64::MAX)), ("count", 1)];
        file["run"]["seeds"] = InlineTable::from_iter(seeds).into();
        file["run"].as_inline_table_mut().into_iter().for_each(InlineTable::fmt);
        Self::parse(&self.path, &file.to_string())
    }

    /// Returns the scenario with `shortcuts = true`.
    ///
    /// # Errors
    /// If a file of the scenario can no longer be read.
    pub fn with_shortcuts(&self) -> Result<Self, Vec<Problem>> {
        let mut file = self.document();
        file.entry("application").or_insert(Table::new().into())["shortcuts"] = true.into();
        Ok(Self { sabotage: self.sabotage, ..Self::parse(&self.path, &file.to_string())? })
    }

    /// Returns the text for a copy of this scenario in `folder`, which must exist. The copy refers to the same programs
    /// and definitions.
    pub fn text_for_folder(&self, folder: &Path) -> String {
        let has_image_file = self.images().iter().any(|image| image.starts_with('.'));
        if !self.has_processes() && !has_image_file {
            return self.text.clone();
        }
        let mut file = self.document();
        let from_copy = |path: &Path| relative(&folder.join("."), path).to_string_lossy().into_owned();
        let directory = from_copy(&self.working_directory());
        if directory != "." || file.get("application").is_some_and(|table| table.get("folder").is_some()) {
            file.entry("application").or_insert(Table::new().into())["folder"] = directory.into();
        }
        if let Some(name) = &self.definitions.file {
            file["cluster"]["defined-by"] = from_copy(&Path::new(&self.path).with_file_name(name)).into();
        }
        let text = file.to_string();
        text.split_inclusive('\n').filter(|line| !line.starts_with("#:schema") && !line.starts_with(ADDED)).collect()
    }

    fn document(&self) -> DocumentMut {
        self.text.parse().expect("the text has been parsed before")
    }
}

/// Returns the scenario `text` with a process that runs `command` in `folder`. The process replaces the built-in
/// clients. Text that is not TOML is returned unchanged, for the parser to report.
pub fn with_command(text: &str, command: &[String], folder: &Path) -> String {
    let Ok(mut file) = text.parse::<DocumentMut>() else { return text.to_owned() };
    file.retain(|key, _| !matches!(key, "publishers" | "consumers" | "getters" | "lockers" | "subscribers" | "admins"));
    // Other commands are written for the scenario's own folder.
    if !TABLES.iter().any(|key| file.contains_key(key)) {
        file["application"] = Table::from_iter([("folder", folder.to_string_lossy().as_ref())]).into();
    }
    let process =
        Table::from_iter([("name", Value::from(COMMAND_LINE)), ("command", Array::from_iter(command).into())]);
    match file.entry("processes").or_insert(ArrayOfTables::new().into()) {
        Item::ArrayOfTables(tables) => tables.push(process),
        Item::Value(Value::Array(tables)) => tables.push(process.into_inline_table()),
        _ => {}
    }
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
