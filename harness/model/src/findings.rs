//! The names of findings, and the keys of `[expect]` about them: `findings` and the threshold `standstill.max`.
//!
//! The fields of [`Scenario`] and the variants of [`Metric`] are a stable API, so these two keys are read from
//! [`Scenario::text`] when they are needed. So are the liveness checks that `violated` names.

use std::collections::BTreeMap;

use ferret_check::{Invariant, LivenessCheck};
use schemars::{Schema, SchemaGenerator, json_schema};
use serde::Deserialize;

use super::{
    Comparison, Limit, Metric, Problem, Problems, Scenario,
    check::{NO_APPLICATION, NO_CLIENTS},
    fates::ExpectedFates,
    text,
    values::At,
};

pub const ACKS: &str = "app-acks";
pub const DROPS: &str = "app-drops";
pub const DURABILITY: &str = "app-durability";
pub const POISON: &str = "app-poison";

/// The threshold on the longest standstill of an application's client.
pub const STANDSTILL_MAX: &str = "standstill.max";
/// A metric whose limits are written like those of [`STANDSTILL_MAX`].
pub(super) const LIKE_STANDSTILL: Metric = Metric::UnavailableMax;

/// Every finding, with its default severity for an application.
const FINDINGS: [(&str, Severity); 23] = [
    (ACKS, Severity::Fail),
    ("app-channels", Severity::Fail),
    ("app-command", Severity::Fail),
    ("app-confirms", Severity::Fail),
    ("app-crashes", Severity::Warn),
    (DROPS, Severity::Warn),
    (DURABILITY, Severity::Warn),
    ("app-finishes", Severity::Warn),
    ("app-order", Severity::Fail),
    ("app-patience", Severity::Fail),
    (POISON, Severity::Fail),
    ("app-publishes", Severity::Fail),
    ("app-repeats", Severity::Warn),
    ("app-resumes", Severity::Fail),
    ("app-retries", Severity::Fail),
    ("app-returns", Severity::Fail),
    ("app-routing", Severity::Fail),
    ("app-stalls", Severity::Warn),
    ("app-subscribers", Severity::Warn),
    ("app-throughput", Severity::Fail),
    ("app-transient", Severity::Fail),
    ("app-unacked", Severity::Fail),
    ("app-unconsumed", Severity::Fail),
];

/// Whether a finding fails the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    Warn,
    Fail,
}

impl Severity {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Warn => "warn",
            Self::Fail => "fail",
        }
    }

    /// The default for an application. `None` if `name` is not a finding.
    pub fn default_of(name: &str) -> Option<Self> {
        FINDINGS.iter().find(|(known, _)| *known == name).map(|(_, severity)| *severity)
    }
}

/// Whether a result of this name is about the clients, as opposed to an invariant of the broker.
pub fn is_finding(name: &str) -> bool {
    Severity::default_of(name).is_some()
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PartialFile {
    expect: PartialExpect,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PartialExpect {
    invariants: Vec<String>,
    violated: Vec<String>,
    findings: BTreeMap<String, Severity>,
    fates: ExpectedFates,
    thresholds: BTreeMap<String, At<String>>,
}

impl Scenario {
    /// The severities that the scenario sets, by the name of the finding.
    pub fn severities(&self) -> BTreeMap<String, Severity> {
        self.partial_expect().findings
    }

    #[doc(hidden)]
    pub fn expected_fates(&self) -> ExpectedFates {
        self.partial_expect().fates
    }

    /// The invariants that `[expect] invariants` lists by name, as opposed to through `all`.
    pub fn named_invariants(&self) -> Vec<Invariant> {
        self.partial_expect().invariants.iter().filter_map(|name| crate::expect::invariant_of(name)).collect()
    }

    /// The checks to which `violated` narrows an expected violation of `liveness`. Empty if it does not narrow it.
    pub fn expected_liveness_checks(&self) -> Vec<LivenessCheck> {
        if !self.expect.violated.contains(&Invariant::Liveness) {
            return Vec::new();
        }
        let names = self.partial_expect().violated;
        if names.iter().any(|name| name == Invariant::Liveness.name()) {
            return Vec::new();
        }
        names.iter().filter_map(|name| LivenessCheck::from_name(name)).collect()
    }

    /// The limit on [`STANDSTILL_MAX`], as written and as parsed.
    pub fn standstill_limit(&self) -> Option<(String, Comparison, Limit)> {
        let written = self.partial_expect().thresholds.remove(STANDSTILL_MAX)?.value;
        let (comparison, limit) = text::limit(LIKE_STANDSTILL, &written).ok()?;
        Some((written.trim().to_owned(), comparison, limit))
    }

    /// Whether the scenario can only run with `ferret live SCENARIO -- COMMAND`.
    pub fn needs_application(&self) -> bool {
        let application = self.application();
        application.processes.is_empty()
            && (!self.has_builtin_clients()
                || self.standstill_limit().is_some()
                || !application.checks.is_empty()
                || !application.steps.is_empty())
    }

    /// Parses a scenario that is about to run with its built-in clients.
    pub fn parse_for_builtin_clients(path: &str, text: &str) -> Result<Self, Vec<Problem>> {
        let scenario = Self::parse(path, text)?;
        let limit = scenario.partial_expect().thresholds.remove(STANDSTILL_MAX);
        let Some(limit) = limit.filter(|_| !scenario.has_processes()) else { return Ok(scenario) };
        let message = format!("`{STANDSTILL_MAX}` is measured only for an application");
        let help = "use `unavailable.max`, or run `ferret live SCENARIO -- COMMAND`".to_owned();
        let mut problems = Problems::new(path, text);
        problems.add(&limit.span, message, "this run has built-in clients", Some(help));
        Err(problems.into_sorted())
    }

    /// Parses a scenario for an application if it needs one, and for its built-in clients otherwise.
    pub fn parse_for_any_clients(path: &str, text: &str) -> Result<Self, Vec<Problem>> {
        match Self::parse(path, text) {
            Err(problems)
                if problems.iter().any(|problem| [NO_CLIENTS, NO_APPLICATION].contains(&&*problem.message)) =>
            {
                Self::parse_for_application(path, text)
            }
            parsed => parsed,
        }
    }

    fn partial_expect(&self) -> PartialExpect {
        // The text was validated, unless a caller of the library built the scenario by hand.
        toml::from_str::<PartialFile>(&self.text).unwrap_or_default().expect
    }
}

/// The schema of `[expect] findings`.
pub(super) fn schema(_: &mut SchemaGenerator) -> Schema {
    let names = [Severity::Warn, Severity::Fail].map(Severity::name);
    let severity = serde_json::json!({ "type": "string", "title": "severity", "enum": names });
    let properties: serde_json::Map<_, _> =
        FINDINGS.iter().map(|(name, _)| ((*name).to_owned(), severity.clone())).collect();
    json_schema!({ "type": "object", "properties": properties, "additionalProperties": false })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(expect: &str) -> String {
        format!(
            "version = 1\nname = 's'\nrun = {{ duration = '60s' }}\ncluster = {{ nodes = 3 }}\n\
             queues = [{{ name = 'q' }}]\npublishers = [{{ name = 'p', queue = 'q', rate = 1 }}]\n[expect]\n{expect}"
        )
    }

    #[test]
    fn severities_survive_the_swarm_and_rewriting() {
        let expected = BTreeMap::from([(DROPS.to_owned(), Severity::Fail), (POISON.to_owned(), Severity::Warn)]);
        for swarm in ["", "[swarm]", "[swarm]\ncombinations = true"] {
            let text = text(&format!("findings = {{ app-poison = 'warn', app-drops = 'fail' }}\n{swarm}"));
            let mut drawn = Scenario::parse("s", &text).unwrap().drawn_by_swarm(1);
            // The shrinker resets `expect` in the same way.
            drawn.expect = crate::Expect::default();
            assert_eq!(Scenario::parse("s", &drawn.to_toml()).unwrap().severities(), expected, "{swarm}");
        }
    }

    #[test]
    fn a_liveness_check_selects_liveness_and_survives_rewriting() {
        let parse = |expect| Scenario::parse("s", &Scenario::parse("s", &text(expect)).unwrap().to_toml()).unwrap();
        assert_eq!(parse("invariants = ['liveness/leaderless']").expect.invariants, [Invariant::Liveness].into());
        assert_eq!(parse("violated = ['liveness/leaderless']").expected_liveness_checks(), [LivenessCheck::Leaderless]);
        assert!(parse("violated = ['liveness', 'liveness/leaderless']").expected_liveness_checks().is_empty());
    }

    #[test]
    fn mistakes_are_refused_with_a_suggestion() {
        for (expect, help) in [
            ("findings = { app-poisen = 'warn' }", "`app-poison`"),
            ("findings = { app-poison = 'wran' }", "`warn`"),
            ("findings = { no-confirmed-loss = 'warn' }", ""),
            ("thresholds = { 'standstill.max' = '5s' }", "< 400ms"),
            ("thresholds = { 'standstill.max' = '< 5s' }", "unavailable.max"),
        ] {
            let problems = Scenario::parse_for_builtin_clients("s", &text(expect)).unwrap_err();
            assert!(problems[0].help.as_ref().unwrap().contains(help), "{problems:?}");
        }
    }

    #[test]
    fn the_standstill_limit_survives_rewriting() {
        let scenario = Scenario::parse("s", &text("thresholds = { 'standstill.max' = '< 5s' }")).unwrap();
        assert_eq!(Scenario::parse("s", &scenario.to_toml()).unwrap().standstill_limit().unwrap().0, "< 5s");
    }

    #[test]
    fn the_manual_lists_every_finding_with_its_default() {
        let page =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/ferret/warnings.md")).unwrap();
        for (name, severity) in FINDINGS {
            assert!(page.contains(&format!("| `{name}` | {} |", severity.name())), "{name}");
        }
    }
}
