//! Parses and validates gate policies: resolves all names and checks that all referenced files exist.

use std::{
    collections::BTreeSet,
    ops::Range,
    path::{Path, PathBuf},
    time::Duration,
};

use ferret_check::Invariant;
use ferret_scenario::{
    At, Field, KnownBug, Metric, Overrides, Sometimes, Threshold, budget, limit, line_of, shape,
    text::problem::{Problem, Problems},
};
use warren_platform::Sabotage;

use super::{
    Tolerance,
    entry::Entry,
    file::{BaselineTable, File, PlantedTable},
    schema,
};
use crate::{filter::Filter, plan::SeedRange, seed_syntax::seed_range};

/// Begins the path of a scenario that is compiled into Ferret.
const BUILTIN: &str = "builtin:";
const EXAMPLE: &str = "a minimal policy:\nversion = 1\nname = \"main\"\nscenarios = [\"smoke\"]";

/// A validated gate policy: the scenarios to run and the requirements on their results.
#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    pub name: String,
    /// The file, as it was named on the command line.
    pub path: String,
    pub scenarios: Vec<PathBuf>,
    /// The line number of the `scenarios` key.
    pub scenarios_line: u32,
    /// The scenario filter, as source text and in parsed form.
    pub filter: Option<(String, Filter)>,
    /// The seeds for all scenarios, or `None` to use each scenario's own seeds.
    pub seeds: Option<SeedRange>,
    pub budget: Option<Duration>,
    pub max_fail: Option<usize>,
    pub sometimes: Vec<WithLine<Sometimes>>,
    pub thresholds: Vec<WithLine<Threshold>>,
    pub planted: Vec<WithLine<Planted>>,
    pub baseline: Option<WithLine<BaselinePolicy>>,
}

/// A policy requirement with its line number in the file.
#[derive(Clone, Debug, PartialEq)]
pub struct WithLine<T> {
    pub line: u32,
    pub what: T,
}

/// A bug that must be caught.
#[derive(Clone, Debug, PartialEq)]
pub struct Planted {
    pub bug: Sabotage,
    /// The scenarios to run the bug in, or `None` to use the gate's scenarios.
    pub scenarios: Option<Vec<PathBuf>>,
    pub seeds: SeedRange,
    /// At least one of these invariants must detect the bug. If empty, any invariant counts.
    pub caught_by: Vec<Invariant>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct BaselinePolicy {
    pub file: PathBuf,
    pub tolerance: Tolerance,
}

/// Everything that a policy file says.
#[derive(Debug)]
pub struct ParsedPolicy {
    pub policy: Policy,
    pub entries: Vec<Entry>,
    pub overrides: Overrides,
    pub against: Option<WithLine<String>>,
    pub accepted_differences: BTreeSet<String>,
}

pub fn parse_policy(path: &str, text: &str) -> Result<ParsedPolicy, Vec<Problem>> {
    let mut problems = Problems::new(path, text);
    if let Some(key) = find_scenario_key(text) {
        let span = text.find(key).map_or(0..0, |at| at..at + key.len());
        let help = "write a policy that names it: `scenarios = [\"FILE\"]`".to_owned();
        problems.add(&span, "this is a scenario, not a policy", "policies have no such key", Some(help));
        return Err(problems.into_sorted());
    }
    let Some(file) = shape::read::<File>("policy", EXAMPLE, schema().as_value(), text, &mut problems) else {
        return Err(problems.into_sorted());
    };
    let folder = Path::new(path).parent().unwrap_or(Path::new(""));
    let mut validator = Validator { problems: &mut problems, text, folder };
    let entries = validator.entries(&file);
    let overrides = validator.overrides(&file);
    let thresholds: Vec<_> =
        file.expect.thresholds.iter().filter_map(|(name, at)| validator.threshold(name, at)).collect();
    let against = file.against.0.as_ref().map(|at| WithLine { line: validator.line(&at.span), what: at.value.clone() });
    let accepted_differences = file.expect.accept_differences.iter().cloned().collect::<BTreeSet<_>>();
    let policy = validator.policy(path, file, thresholds);
    if !problems.is_empty() {
        return Err(problems.into_sorted());
    }
    Ok(ParsedPolicy { policy, entries, overrides, against, accepted_differences })
}

/// Returns a top-level key of `text` that only scenarios have, if any. Detects a scenario passed as a policy.
fn find_scenario_key(text: &str) -> Option<&'static str> {
    let table: toml::Table = text.parse().ok()?;
    ["run", "queues", "timeline"].into_iter().find(|key| table.contains_key(*key))
}

/// Converts the raw tables into a [`Policy`]. An invalid value is reported and replaced by a placeholder, so that
/// validation can continue.
pub(super) struct Validator<'a> {
    pub(super) problems: &'a mut Problems,
    pub(super) text: &'a str,
    folder: &'a Path,
}

impl Validator<'_> {
    fn policy(mut self, path: &str, file: File, thresholds: Vec<WithLine<Threshold>>) -> Policy {
        if let Field(Some(version)) = &file.version
            && version.value != 1
        {
            let message = format!("version {} of the format is not known", version.value);
            let help = Some("write `version = 1`".to_owned());
            self.problems.add(&version.span, message, "this Ferret reads version 1", help);
        }
        let is_invalid_name = |name: &str| name.trim().is_empty() || name.contains(char::is_control);
        if let Field(Some(name)) = &file.name
            && is_invalid_name(&name.value)
        {
            // The name is printed in CI annotations and on terminals, which interpret control characters.
            let help = Some("write a word or two, such as \"main\"".to_owned());
            self.problems.add(&name.span, "invalid name", "empty, or with control characters", help);
        }
        let scenarios_line = file.scenarios.0.as_ref().map_or(1, |at| self.line(&at.span));
        let sometimes =
            file.expect.sometimes.iter().filter_map(|at| {
                Some(WithLine { line: self.line(&at.span), what: Sometimes::from_name(&at.value.text)? })
            });
        Policy {
            name: file.name.0.as_ref().map(|at| at.value.clone()).unwrap_or_default(),
            path: path.to_owned(),
            scenarios_line,
            sometimes: sometimes.collect(),
            thresholds,
            scenarios: self.paths(&file.scenarios).unwrap_or_default(),
            filter: self.filter(&file.filter),
            seeds: self.seeds(&file.seeds),
            budget: self.budget(&file.budget),
            max_fail: file.max_fail.0.and_then(|at| usize::try_from(at.value).ok()),
            planted: file.planted.iter().filter_map(|at| self.planted(at)).collect(),
            baseline: file.baseline.0.as_ref().and_then(|at| self.baseline(at)),
        }
    }

    fn overrides(&mut self, file: &File) -> Overrides {
        let names = file.expect.accept.0.as_ref().map(|at| &at.value);
        let accepted = names
            .map(|names| names.iter().filter_map(|it| KnownBug::from_name(&it.value.text)).collect::<BTreeSet<_>>());
        let accepted_cells = self.accepted_cells(file);
        let layout = self.layout(file);
        let Field(Some(At { value: cluster, span })) = &file.cluster else {
            return Overrides { accepted, accepted_cells, ..Overrides::default() };
        };

        let mut scenarios = file.scenarios.0.iter().flat_map(|at| &at.value);
        if !scenarios.any(|path| path.value.starts_with(BUILTIN)) {
            let help = "add `builtin:rabbitmq/gate` to `scenarios`, or move these keys into your scenarios".to_owned();
            self.problems.add(span, "`[cluster]` has no effect", "it applies only to built-in scenarios", Some(help));
        }
        if cluster.definitions.0.is_none() && (cluster.vhost.0.is_some() || cluster.queues.0.is_some()) {
            let help = Some("add `definitions`".to_owned());
            self.problems.add(span, "`vhost` and `queues` have no effect", "they select from the definitions", help);
        }

        Overrides {
            definitions: self.existing_file(&cluster.definitions),
            vhost: cluster.vhost.0.as_ref().map(|at| at.value.clone()),
            queues: cluster.queues.0.as_ref().map(|at| at.value.clone()),
            conf_file: self.existing_file(&cluster.rabbitmq_conf_file),
            plugins_file: self.existing_file(&cluster.enabled_plugins_file),
            disabled_flags: cluster.disabled_feature_flags.0.as_ref().map(|at| at.value.clone()).unwrap_or_default(),
            accepted,
            layout,
            accepted_cells,
        }
    }

    fn existing_file(&mut self, field: &Field<String>) -> Option<String> {
        let at = field.0.as_ref()?;
        if !self.folder.join(&at.value).is_file() {
            let help = Some("paths are relative to the policy's folder".to_owned());
            self.problems.add(&at.span, format!("no file at `{}`", at.value), "not found", help);
        }
        Some(at.value.clone())
    }

    pub(super) fn line(&self, span: &Range<usize>) -> u32 {
        line_of(self.text, span.start)
    }

    /// Resolves a list of paths and reports any that do not exist. Returns `None` if the key is absent.
    pub(super) fn paths(&mut self, field: &Field<Vec<At<String>>>) -> Option<Vec<PathBuf>> {
        let Field(Some(at)) = field else { return None };
        let mut paths = Vec::new();
        for one in &at.value {
            // The command line has the built-in scenarios, and reports an unknown one.
            if one.value.starts_with(BUILTIN) {
                paths.push(PathBuf::from(&one.value));
                continue;
            }
            let path = self.folder.join(&one.value);
            if !path.exists() {
                let help =
                    Some(format!("paths are relative to the policy's folder: {} does not exist", path.display()));
                self.problems.add(&one.span, format!("no scenario at `{}`", one.value), "not found", help);
            }
            paths.push(path);
        }
        Some(paths)
    }

    fn filter(&mut self, field: &Field<String>) -> Option<(String, Filter)> {
        let Field(Some(at)) = field else { return None };
        match Filter::parse(&at.value) {
            Ok(filter) => Some((at.value.clone(), filter)),
            Err(mistake) => {
                // Point at the exact position inside the string, unless TOML escapes shift the offsets.
                let raw = &self.text[at.span.clone()];
                let quote = raw.find(at.value.as_str()).unwrap_or(0);
                let span = match raw.contains(at.value.as_str()) {
                    true => at.span.start + quote + mistake.span.start..at.span.start + quote + mistake.span.end,
                    false => at.span.clone(),
                };
                self.problems.add(&span, "this filter cannot be read", mistake.what, mistake.help);
                None
            }
        }
    }

    fn seeds(&mut self, field: &Field<String>) -> Option<SeedRange> {
        let Field(Some(at)) = field else { return None };
        match seed_range(&at.value) {
            Ok(range) if !range.is_open() => Some(range),
            Ok(_) => {
                let help = Some("write both ends, as in `\"1..20\"`".to_owned());
                self.problems.add(&at.span, "these seeds have no end", "a gate needs a finite range", help);
                None
            }
            Err(wrong) => {
                self.problems.add(
                    &at.span,
                    "invalid seed range",
                    wrong.to_string(),
                    Some("write `\"1..20\"`".to_owned()),
                );
                None
            }
        }
    }

    pub(super) fn budget(&mut self, field: &Field<String>) -> Option<Duration> {
        let Field(Some(at)) = field else { return None };
        budget(&at.value)
            .map_err(|wrong| self.problems.add(&at.span, "invalid duration", wrong.label, Some(wrong.help)))
            .ok()
    }

    fn threshold(&mut self, name: &str, at: &At<String>) -> Option<WithLine<Threshold>> {
        let metric = Metric::from_name(name)?;
        match limit(metric, &at.value) {
            Ok((comparison, limit)) => {
                let what = Threshold { metric, comparison, limit, text: at.value.trim().to_owned() };
                Some(WithLine { line: self.line(&at.span), what })
            }
            Err(wrong) => {
                self.problems.add(&at.span, "invalid limit", wrong.label, Some(wrong.help));
                None
            }
        }
    }

    fn planted(&mut self, at: &At<PlantedTable>) -> Option<WithLine<Planted>> {
        let table = &at.value;
        let Field(Some(bug)) = &table.bug else { return None };
        let names = table.caught_by.0.iter().flat_map(|names| &names.value);
        let what = Planted {
            bug: Sabotage::from_name(&bug.value.text)?,
            scenarios: self.paths(&table.scenarios),
            seeds: self.seeds(&table.seeds).unwrap_or(SeedRange { first: 1, last: Some(5) }),
            caught_by: names.filter_map(|name| Invariant::from_name(&name.value.text)).collect(),
        };
        Some(WithLine { line: self.line(&bug.span), what })
    }

    fn baseline(&mut self, at: &At<BaselineTable>) -> Option<WithLine<BaselinePolicy>> {
        let table = &at.value;
        let mut tolerance = Tolerance::default();
        if let Field(Some(at)) = &table.tolerance
            && let Some(share) = self.percentage(at)
        {
            tolerance.usual = share;
        }
        for (metric, at) in &table.metrics {
            let share = self.percentage(at);
            tolerance.by_metric.extend(share.map(|share| (metric.clone(), share)));
        }
        let Field(Some(file)) = &table.file else { return None };
        let path = self.folder.join(&file.value);
        if !path.exists() {
            let help = Some(format!("create it: ferret baseline save RUN {}", path.display()));
            self.problems.add(&file.span, format!("no baseline at `{}`", file.value), "not found", help);
        }
        Some(WithLine { line: self.line(&file.span), what: BaselinePolicy { file: path, tolerance } })
    }

    fn percentage(&mut self, at: &At<String>) -> Option<f64> {
        super::baseline_syntax::parse_percent(&at.value)
            .map_err(|help| {
                self.problems.add(&at.span, "invalid tolerance", "expected a percentage", Some(help.to_string()))
            })
            .ok()
    }
}
