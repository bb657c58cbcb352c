//! A scenario's file as a value, which swarms, shrinking, explorations and overrides edit.
//!
//! The value keeps the file's comments and the order of its keys, and writes back every line that was not edited.
//! Stored baselines need that: they know a scenario by the hash of its text, also one that a swarm has drawn.

use std::{collections::BTreeSet, fmt, str::FromStr, time::Duration};

use toml_edit::{Array, ArrayOfTables, DocumentMut, InlineTable, Item, TableLike, TomlError, Value};
use warren_platform::Sabotage;

use crate::{ClientKind, Invariant, KnownBug, Problem, Scenario, SimulatedBroker, Threshold};

#[derive(Clone, Debug)]
pub(crate) struct ScenarioFile {
    /// A comment above the whole file, with its line breaks.
    heading: Option<String>,
    document: DocumentMut,
}

/// A top-level table of settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Section {
    Run,
    Cluster,
    Application,
    Expect,
}

impl Section {
    fn key(self) -> &'static str {
        match self {
            Self::Run => "run",
            Self::Cluster => "cluster",
            Self::Application => "application",
            Self::Expect => "expect",
        }
    }
}

impl Scenario {
    /// Returns the scenario's file, for an edit.
    pub(crate) fn file(&self) -> ScenarioFile {
        self.text.parse().expect("a scenario has a valid text")
    }

    /// Validates an edited `file` of this scenario. The result keeps what the command line has set beside the file.
    pub(crate) fn with_file(&self, file: &ScenarioFile) -> Result<Self, Vec<Problem>> {
        let mut edited = file.validate(&self.path)?;
        edited.swarm.clone_from(&self.swarm);
        edited.sabotage = self.sabotage;
        edited.run.client = self.run.client;
        Ok(edited)
    }
}

impl ScenarioFile {
    /// The line of each step and of each problem is one of the file's text, so this validates that text.
    pub(crate) fn validate(&self, path: &str) -> Result<Scenario, Vec<Problem>> {
        Scenario::parse(path, &self.to_string())
    }

    /// Returns a table of settings, and adds it if the file has none.
    pub(crate) fn section(&mut self, section: Section) -> &mut Item {
        self.document.entry(section.key()).or_insert_with(toml_edit::table)
    }

    pub(crate) fn get(&self, section: Section, key: &str) -> Option<&Item> {
        self.document.get(section.key())?.get(key)
    }

    pub(crate) fn set(&mut self, section: Section, key: &str, value: impl Into<Value>) {
        self.section(section)[key] = toml_edit::value(value);
    }

    /// Sets a key, unless the file has it.
    pub(crate) fn set_default(&mut self, section: Section, key: &str, value: impl Into<Value>) {
        self.section(section)[key].or_insert(toml_edit::value(value));
    }

    pub(crate) fn remove(&mut self, section: Section, keys: &[&str]) {
        let Some(table) = self.document.get_mut(section.key()).and_then(Item::as_table_like_mut) else { return };
        for key in keys {
            table.remove(key);
        }
    }

    /// Gives a section that is an inline table its usual spaces again, after a key was added.
    pub(crate) fn tidy(&mut self, section: Section) {
        if let Some(table) = self.section(section).as_inline_table_mut() {
            table.fmt();
        }
    }

    pub(crate) fn has_any(&self, tables: &[&str]) -> bool {
        tables.iter().any(|key| self.document.contains_key(key))
    }

    /// Removes top-level tables, and lists of tables.
    pub(crate) fn remove_tables(&mut self, tables: &[&str]) {
        self.document.retain(|key, _| !tables.contains(&key));
    }

    pub(crate) fn keep_tables(&mut self, tables: &[&str]) {
        self.document.retain(|key, _| tables.contains(&key));
    }

    /// Returns the tables of a list such as `queues`, in either syntax of TOML.
    pub(crate) fn tables(&mut self, list: &str) -> Vec<&mut dyn TableLike> {
        match self.document.get_mut(list) {
            Some(Item::ArrayOfTables(tables)) => tables.iter_mut().map(|it| it as &mut dyn TableLike).collect(),
            Some(Item::Value(Value::Array(tables))) => {
                tables.iter_mut().filter_map(Value::as_inline_table_mut).map(|it| it as &mut dyn TableLike).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Adds a table to a list. A key of that name that is no list stays, for the validation to report.
    pub(crate) fn push(&mut self, list: &str, table: InlineTable) {
        match self.document.entry(list).or_insert_with(|| Item::ArrayOfTables(ArrayOfTables::new())) {
            Item::ArrayOfTables(tables) => tables.push(table.into_table()),
            Item::Value(Value::Array(tables)) => tables.push(table),
            _ => {}
        }
    }

    pub(crate) fn set_heading(&mut self, comment: String) {
        self.heading = Some(comment);
    }

    pub(crate) fn set_duration(&mut self, duration: Duration) {
        self.set(Section::Run, "duration", format!("{}ms", duration.as_millis()));
    }

    /// Makes `seed` the only seed.
    pub(crate) fn set_seed(&mut self, seed: u64) {
        self.set(Section::Run, "seeds", InlineTable::from_iter([("from", integer(seed)), ("count", 1)]));
    }

    pub(crate) fn set_client(&mut self, client: ClientKind) {
        self.set(Section::Run, "client", client.name());
    }

    pub(crate) fn set_sabotage(&mut self, sabotage: Option<Sabotage>) {
        if let Some(sabotage) = sabotage {
            self.document["sabotage"] = sabotage.name().into();
        }
    }

    /// Sets the number of initial nodes, and lowers each `group-size` to it.
    pub(crate) fn set_nodes(&mut self, nodes: u64) {
        let nodes = integer(nodes);
        self.set(Section::Cluster, "nodes", nodes);

        for queue in self.tables("queues") {
            if let Some(size) = queue.get_mut("group-size")
                && size.as_integer().is_some_and(|size| size > nodes)
            {
                *size = nodes.into();
            }
        }
    }

    pub(crate) fn set_broker(&mut self, broker: &SimulatedBroker) {
        self.set(Section::Cluster, "broker", broker.name());
        match broker.version() {
            Some(version) => self.set(Section::Cluster, "broker-version", version),
            None => self.remove(Section::Cluster, &["broker-version"]),
        }
    }

    pub(crate) fn set_required(&mut self, invariants: &BTreeSet<Invariant>) {
        self.set(Section::Expect, "invariants", Array::from_iter(invariants.iter().map(|it| it.name())));
    }

    pub(crate) fn set_accepted(&mut self, bugs: &BTreeSet<KnownBug>) {
        self.set(Section::Expect, "accept", Array::from_iter(bugs.iter().map(|bug| bug.name())));
    }

    pub(crate) fn set_threshold(&mut self, threshold: &Threshold) {
        self.section(Section::Expect)["thresholds"][threshold.metric.name()] = threshold.text.as_str().into();
    }

    /// Returns the steps, if the timeline has them as an inline list.
    pub(crate) fn inline_steps(&mut self) -> Vec<&mut InlineTable> {
        let steps = self.document.get_mut("timeline").and_then(|timeline| timeline.get_mut("steps")?.as_array_mut());
        steps.into_iter().flat_map(Array::iter_mut).filter_map(Value::as_inline_table_mut).collect()
    }

    pub(crate) fn set_steps(&mut self, steps: Vec<InlineTable>) {
        self.write_steps(Array::new(), steps);
    }

    /// Adds `steps` after those of the file.
    pub(crate) fn add_steps(&mut self, steps: Vec<InlineTable>) {
        let own = self.document.get("timeline").and_then(|timeline| timeline.get("steps")).cloned();
        let own = own.and_then(|own| own.into_value().ok()?.as_array().cloned());
        self.write_steps(own.unwrap_or_default(), steps);
    }

    /// Writes each step on a separate line, so that a report can point to it.
    fn write_steps(&mut self, mut all: Array, steps: Vec<InlineTable>) {
        all.extend(steps);
        for step in all.iter_mut() {
            step.decor_mut().set_prefix("\n  ");
            step.decor_mut().set_suffix("");
        }
        all.set_trailing_comma(true);
        all.set_trailing("\n");
        self.document.entry("timeline").or_insert_with(toml_edit::table)["steps"] = all.into();
    }

    /// Returns the text, with the line numbers that `original` has. For that, it removes a blank line after each added
    /// line where it can, because messages give lines of the user's file.
    pub(crate) fn text_aligned_with(&self, original: &str) -> String {
        let edited = self.to_string();
        let values = edited.parse::<toml::Table>().ok();
        let mut lines: Vec<&str> = edited.split_inclusive('\n').collect();
        let mut index = original.lines().zip(edited.lines()).take_while(|(before, after)| before == after).count();
        while lines.len() > original.lines().count() && index < lines.len() {
            // A blank line may be a part of a multi-line string.
            let keeps_values = || [&lines[..index], &lines[index + 1..]].concat().concat().parse().ok() == values;
            if lines[index].trim().is_empty() && keeps_values() {
                lines.remove(index);
            } else {
                index += 1;
            }
        }
        lines.concat()
    }
}

/// TOML has no integer above `i64::MAX`.
pub(crate) fn integer(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

impl FromStr for ScenarioFile {
    type Err = TomlError;

    fn from_str(text: &str) -> Result<Self, TomlError> {
        Ok(Self { heading: None, document: text.parse()? })
    }
}

impl fmt::Display for ScenarioFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.heading {
            Some(heading) => write!(f, "{heading}{}", self.document.to_string().trim_start()),
            None => self.document.fmt(f),
        }
    }
}
