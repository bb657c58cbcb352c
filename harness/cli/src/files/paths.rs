//! Finds and loads the scenario files named on the command line.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

use ferret_app::unmask_copy;
use ferret_scenario::{Place, Problem, Scenario, ScenarioFiles, SimulatedBroker, Step, text::visible::escape_line};
use ferret_search::{filter::Filter, gate, regressions, unmatched_conditions};

use crate::{
    files::{builtin, reading::read_text},
    terminal::escape::Shown,
};

/// The scenario that `ferret init` writes, and that a command uses if it names none.
pub(crate) const DEFAULT_SCENARIO: &str = "ferret.toml";

/// The scenarios loaded from the command line's paths, and any errors found.
#[derive(Default)]
pub(crate) struct Selection {
    /// The valid scenarios, in command-line order. The files within a folder are sorted by name.
    pub(crate) scenarios: Vec<Scenario>,
    /// The saved regression seeds of each scenario.
    pub(crate) regression_seeds: Vec<Vec<u64>>,
    /// The invalid files, each with its errors.
    pub(crate) invalid: Vec<(PathBuf, Vec<Problem>)>,
    /// Folders named on the command line that contain no scenario.
    pub(crate) empty: Vec<PathBuf>,
    /// Regression seed files whose scenario is missing, so that their seeds would never run.
    pub(crate) orphaned_seed_files: Vec<PathBuf>,
    /// Files that could not be read.
    pub(crate) unreadable: Vec<(PathBuf, io::Error)>,
    /// The conditions of the filter that match no scenario.
    pub(crate) unmatched: Vec<String>,
}

impl Selection {
    pub(crate) fn read(paths: &[PathBuf]) -> Self {
        Self::read_with(paths, Scenario::parse_for_builtin_clients)
    }

    /// Accepts scenarios for built-in clients and scenarios that need an application.
    pub(crate) fn read_for_any_clients(paths: &[PathBuf]) -> Self {
        Self::read_with(paths, Scenario::parse_for_any_clients)
    }

    /// Loads scenarios for a run in which a user's application replaces the built-in clients.
    pub(crate) fn read_for_application(paths: &[PathBuf]) -> Self {
        Self::read_with(paths, Scenario::parse_for_application)
    }

    /// Loads scenarios, and gives each a process that runs `command` in `folder`.
    pub(crate) fn read_with_command(paths: &[PathBuf], command: &[String], folder: &Path) -> Self {
        Self::read_with(paths, |path, text| {
            // Errors must refer to the lines of the file.
            Scenario::parse_for_application(path, text)?;
            Scenario::parse(path, &ferret_scenario::application::with_command(text, command, folder))
        })
    }

    fn read_with(paths: &[PathBuf], parse: impl Fn(&str, &str) -> Result<Scenario, Vec<Problem>>) -> Self {
        let mut selection = Self::default();
        let mut files: Vec<PathBuf> = Vec::new();
        let mut known = BTreeSet::new();
        for path in paths {
            let mut found = Vec::new();
            let own = builtin::files(path).map(|files| files.map(|files| found.extend(files)));
            match own.unwrap_or_else(|| collect(path, &mut found)) {
                Err(error) => selection.unreadable.push((path.clone(), with_builtin_hint(error, path))),
                Ok(()) if found.is_empty() => selection.empty.push(path.clone()),
                Ok(()) => {}
            }
            let (stored, found): (Vec<_>, Vec<_>) = found.into_iter().partition(|file| is_seed_file(file));
            selection
                .orphaned_seed_files
                .extend(stored.into_iter().filter(|file| !regressions::scenario_of(file).exists()));
            for file in found {
                if known.insert(normalize_path(&file)) {
                    files.push(file);
                }
            }
        }
        for file in files {
            // Reject control characters, because the path is printed in reports, in replay commands and by other
            // programs.
            if file.to_string_lossy().contains(char::is_control) {
                let why = "its name has control characters, which terminals would interpret; rename it";
                selection.unreadable.push((file, io::Error::new(io::ErrorKind::InvalidInput, why)));
                continue;
            }
            match read_scenario(&file) {
                Ok(text) => {
                    match ferret_scenario::parse_with_definitions(&file.to_string_lossy(), text, read_scenario, &parse)
                    {
                        Ok(scenario) => selection.add(scenario, &file),
                        Err(problems) => selection.invalid.push((file, problems)),
                    }
                }
                Err(error) => selection.unreadable.push((file, error)),
            }
        }
        selection
    }

    fn add(&mut self, mut scenario: Scenario, file: &Path) {
        let stored = regressions::path_for_broker(file, scenario.uses_rabbitmq());
        let entries = match read_text(&stored) {
            Ok(text) => match regressions::parse(&stored.to_string_lossy(), &text) {
                Ok(entries) => entries,
                Err(problem) => return self.invalid.push((stored, vec![problem])),
            },
            // The path of a built-in scenario can be too long for a file.
            Err(error) if error.kind() == io::ErrorKind::NotFound || builtin::is_builtin(file) => Vec::new(),
            Err(error) => return self.unreadable.push((stored, error)),
        };
        scenario.application.first_swarm_seeds =
            entries.iter().filter(|it| !it.aimed).map(|it| it.seed).collect::<BTreeSet<_>>();
        self.scenarios.push(scenario);
        self.regression_seeds.push(entries.iter().map(|entry| entry.seed).collect());
    }

    /// Accepts the files that are valid only on RabbitMQ, for example because they have a stream.
    pub(crate) fn read_invalid_for_rabbitmq(&mut self) {
        for (file, problems) in std::mem::take(&mut self.invalid) {
            let text = read_scenario(&file).ok().and_then(|text| ferret_scenario::text_for_rabbitmq(&text));
            let parse = Scenario::parse_for_builtin_clients;
            let path = file.to_string_lossy();
            match text.map(|text| ferret_scenario::parse_with_definitions(&path, text, read_scenario, parse)) {
                Some(Ok(scenario)) => self.add(scenario, &file),
                Some(Err(_)) | None => self.invalid.push((file, problems)),
            }
        }
    }

    /// Moves the scenarios of the other broker to `broker`, and reads their saved seeds for it.
    pub(crate) fn change_broker(&mut self, broker: &SimulatedBroker) {
        self.regression_seeds.clear();
        for scenario in std::mem::take(&mut self.scenarios) {
            let file = PathBuf::from(&scenario.path);
            let is_unchanged = scenario.broker_option() == Some(broker.name());
            match if is_unchanged { Ok(scenario) } else { scenario.with_broker(broker.clone()) } {
                Ok(scenario) => self.add(scenario, &file),
                Err(problems) => self.invalid.push((file, problems)),
            }
        }
    }

    /// Returns each scenario with its saved regression seeds.
    pub(crate) fn with_regression_seeds(&self) -> impl Iterator<Item = (&Scenario, &[u64])> {
        self.scenarios.iter().zip(self.regression_seeds.iter().map(Vec::as_slice))
    }

    /// Retains only the scenarios that match `filter`. Unless none remains, warns of each condition that matches none.
    pub(crate) fn apply_filter(&mut self, filter: &Filter, warnings: &mut dyn io::Write) -> io::Result<()> {
        let unmatched = unmatched_conditions(filter, &self.scenarios);
        self.retain(|scenario| filter.matches(scenario));

        self.unmatched = if self.scenarios.is_empty() { Vec::new() } else { unmatched };
        for condition in &self.unmatched {
            writeln!(
                warnings,
                "warning: `{}` in the filter matches no scenario; check its spelling",
                escape_line(condition)
            )?;
        }
        Ok(())
    }

    pub(crate) fn retain(&mut self, mut is_kept: impl FnMut(&Scenario) -> bool) {
        let both = std::mem::take(&mut self.scenarios).into_iter().zip(std::mem::take(&mut self.regression_seeds));
        (self.scenarios, self.regression_seeds) = both.filter(|(scenario, _)| is_kept(scenario)).unzip();
    }

    /// Adds the valid scenarios of `other`.
    pub(crate) fn append(&mut self, other: Self) {
        self.scenarios.extend(other.scenarios);
        self.regression_seeds.extend(other.regression_seeds);
    }

    /// Returns whether no scenario file was found, valid or invalid.
    pub(crate) fn is_empty(&self) -> bool {
        self.scenarios.is_empty() && self.invalid.is_empty() && self.unreadable.is_empty()
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.invalid.is_empty()
            && self.unreadable.is_empty()
            && self.empty.is_empty()
            && self.orphaned_seed_files.is_empty()
    }
}

/// Reads a scenario, or a file that it names. If Ferret wrote it as a copy of another one, its masked values are
/// restored.
fn read_scenario(file: &Path) -> io::Result<String> {
    unmask_copy(read_source(file)?, file, read_source)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Reads a file or a built-in scenario.
pub(crate) fn read_source(file: &Path) -> io::Result<String> {
    if let Some(text) = super::overridden::read(file) {
        return text;
    }
    if let Some(Err(unknown)) = builtin::files(file) {
        return Err(unknown);
    }
    builtin::text(file).map_or_else(|| read_text(file), |text| Ok(text.to_owned()))
}

/// Returns `PATH:LINE` of a step. With `extends`, the line in the scenario's text is not that in a file.
pub(crate) fn place_of_step(scenario: &Scenario, step: &Step) -> String {
    let path = &scenario.path;
    let files = read_source(Path::new(path)).ok().and_then(|text| ScenarioFiles::read(path, text, read_source).ok());
    let Place { path, line } = match files.filter(ScenarioFiles::has_base) {
        Some(files) => files.place(&scenario.text, &step.span),
        None => Place { path: path.clone(), line: step.line },
    };
    format!("{}:{line}", path.shown())
}

/// A filter matches none of the scenarios. The message lists the available tags.
#[derive(Debug, thiserror::Error)]
#[error("the filter `{filter}` matches none of {count} scenarios; their tags: {}", format_tags(tags))]
pub(crate) struct NoMatch {
    filter: String,
    count: usize,
    tags: BTreeSet<String>,
}

impl NoMatch {
    pub(crate) fn new(filter: &str, paths: &[PathBuf]) -> Self {
        let all = Selection::read(paths).scenarios;
        Self {
            filter: filter.to_owned(),
            count: all.len(),
            tags: all.into_iter().flat_map(|scenario| scenario.tags).collect::<BTreeSet<_>>(),
        }
    }
}

fn format_tags(tags: &BTreeSet<String>) -> String {
    if tags.is_empty() { "(none)".to_owned() } else { Vec::from_iter(tags.iter().cloned()).join(", ") }
}

/// Replaces a not-found error with a hint if `path` has a built-in equivalent.
fn with_builtin_hint(error: io::Error, path: &Path) -> io::Error {
    match builtin::equivalent_path(path).filter(|_| error.kind() == io::ErrorKind::NotFound) {
        Some(own) => io::Error::new(error.kind(), format!("not found; for the built-in scenarios, use {own}")),
        None => error,
    }
}

/// Normalises a path for deduplication, so that `a.toml` equals `./a.toml`. A symlinked file keeps its name, and
/// therefore its separate regression seeds.
fn normalize_path(file: &Path) -> PathBuf {
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    match (fs::canonicalize(folder), file.file_name()) {
        (Ok(folder), Some(name)) => folder.join(name),
        _ => file.to_owned(),
    }
}

fn is_seed_file(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "seeds")
}

/// Adds `path` to `files`. For a folder, recursively adds its `.toml` and `.seeds` files in sorted order, except gate
/// policies (`gate.toml`, `NAME.gate.toml`).
fn collect(path: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    if !fs::metadata(path)?.is_dir() {
        files.push(path.to_owned());
        return Ok(());
    }
    let mut entries: Vec<PathBuf> =
        fs::read_dir(path)?.map(|entry| entry.map(|entry| entry.path())).collect::<io::Result<_>>()?;
    entries.sort();
    // Skip Ferret's output folder, which contains generated scenarios.
    for entry in entries.into_iter().filter(|entry| !entry.ends_with("target/ferret")) {
        let is_toml = entry.extension().is_some_and(|extension| extension == "toml");
        let is_scenario = is_toml && !gate::is_policy(&entry);
        if entry.is_dir() || is_seed_file(&entry) || is_scenario {
            collect(&entry, files)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_folder_is_not_searched_for_scenarios() {
        let folder = tempfile::tempdir().expect("the temporary folder is writable");
        let left = folder.path().join("target/ferret/1");
        fs::create_dir_all(&left).expect("the temporary folder is writable");
        for file in [folder.path().join("orders.toml"), folder.path().join("gate.toml"), left.join("drawn.toml")] {
            fs::write(file, "").expect("the temporary folder is writable");
        }
        let found = |path: &Path| {
            let mut files = Vec::new();
            collect(path, &mut files).expect("it can be read");
            files
        };
        assert_eq!(found(folder.path()), [folder.path().join("orders.toml")]);
        assert_eq!(found(&left), [left.join("drawn.toml")], "unless it is asked for");
    }
}
