//! The `[[live]]` and `[[explore]]` entries of a policy.

use std::{num::NonZeroUsize, path::PathBuf, time::Duration};

use ferret_scenario::{At, Field};

use super::{
    file::{ExploreTable, File, LiveTable},
    policy::Validator,
};

/// A request for live runs or explorations of some scenarios.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// The line number of the entry's `scenarios` key.
    pub line: u32,
    pub scenarios: Vec<PathBuf>,
    pub broker: EntryBroker,
    /// Whether the entry has the key `broker`. Otherwise each scenario selects its own.
    pub names_broker: bool,
    /// The number of parallel runs.
    pub jobs: Option<NonZeroUsize>,
    pub mode: Mode,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(title = "broker")]
pub enum EntryBroker {
    #[default]
    Warren,
    RabbitMq,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Mode {
    /// `command` is empty unless an application replaces the built-in clients.
    Live { repeat: u32, command: Vec<String> },
    /// `budget` is for each scenario. An entry that names a broker is live by default.
    Explore { depth: u8, budget: Option<Duration>, live: bool },
}

impl Validator<'_> {
    /// Returns the live entries, and then the explorations.
    pub(super) fn entries(&mut self, file: &File) -> Vec<Entry> {
        let mut entries: Vec<Entry> = file.live.iter().filter_map(|at| self.live(&at.value)).collect();
        entries.extend(file.explore.iter().filter_map(|at| self.explore(&at.value)));
        // The text decides, because invalid values have been reported and removed from `file`.
        if self.text.parse::<toml::Table>().is_ok_and(|table| !table.contains_key("scenarios")) {
            self.check_without_scenarios(file);
        }
        entries
    }

    fn live(&mut self, table: &LiveTable) -> Option<Entry> {
        let repeat = value(&table.repeat).unwrap_or(1);
        let command = value(&table.command).unwrap_or_default();
        self.entry(&table.scenarios, &table.broker, &table.jobs, Mode::Live { repeat, command })
    }

    fn explore(&mut self, table: &ExploreTable) -> Option<Entry> {
        let has_broker = table.broker.0.is_some();
        let mode = Mode::Explore {
            depth: value(&table.depth).unwrap_or(1),
            budget: self.budget(&table.budget),
            live: value(&table.live).unwrap_or(has_broker),
        };
        self.entry(&table.scenarios, &table.broker, &table.jobs, mode)
    }

    fn entry(
        &mut self,
        scenarios: &Field<Vec<At<String>>>,
        broker: &Field<EntryBroker>,
        jobs: &Field<usize>,
        mode: Mode,
    ) -> Option<Entry> {
        Some(Entry {
            line: self.line(&scenarios.0.as_ref()?.span),
            scenarios: self.paths(scenarios)?,
            broker: value(broker).unwrap_or_default(),
            names_broker: broker.0.is_some(),
            jobs: value(jobs).and_then(NonZeroUsize::new),
            mode,
        })
    }

    /// Reports a policy that runs nothing, and keys that would have no effect.
    fn check_without_scenarios(&mut self, file: &File) {
        if file.live.is_empty() && file.explore.is_empty() {
            let help = Some("add `scenarios = […]`".to_owned());
            return self.problems.add(&(0..0), "the file lacks `scenarios`", "`scenarios` is missing", help);
        }
        let keys = [
            ("filter", file.filter.0.as_ref().map(|at| &at.span)),
            ("seeds", file.seeds.0.as_ref().map(|at| &at.span)),
            ("[baseline]", file.baseline.0.as_ref().filter(|_| file.explore.is_empty()).map(|at| &at.span)),
            ("[[planted]]", file.planted.iter().find(|at| at.value.scenarios.0.is_none()).map(|at| &at.span)),
        ];
        for (key, span) in keys.into_iter().filter_map(|(key, span)| Some((key, span?))) {
            let message = format!("`{key}` does not apply to `[[live]]` or `[[explore]]`");
            let help = Some("remove it, or add `scenarios = […]` at the top of the file".to_owned());
            self.problems.add(span, message, "the policy has no simulated `scenarios`", help);
        }
    }
}

fn value<T: Clone>(field: &Field<T>) -> Option<T> {
    field.0.as_ref().map(|at| at.value.clone())
}
