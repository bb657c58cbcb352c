//! The names of findings, and their severities.

pub use ferret_record::{FindingName, Severity};
use schemars::{Schema, SchemaGenerator, json_schema};

/// The threshold on the longest standstill of an application's client.
pub(crate) const STANDSTILL_MAX: &str = "standstill.max";

/// Whether a result of this name has a severity, as opposed to an invariant of the broker.
pub fn is_finding(name: &str) -> bool {
    FindingName::from_name(name).is_some()
}

/// The schema of `[expect] findings`.
pub(super) fn schema(_: &mut SchemaGenerator) -> Schema {
    let names = Severity::ALL.map(Severity::name);
    let severity = serde_json::json!({ "type": "string", "title": "severity", "enum": names });
    let properties: serde_json::Map<_, _> =
        FindingName::ALL.iter().map(|name| (name.to_string(), severity.clone())).collect();
    json_schema!({ "type": "object", "properties": properties, "additionalProperties": false })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use ferret_check::{Invariant, LivenessCheck};

    use super::*;
    use crate::Scenario;

    fn text(expect: &str) -> String {
        format!(
            "version = 1\nname = 's'\nrun = {{ duration = '60s' }}\ncluster = {{ nodes = 3 }}\n\
             queues = [{{ name = 'q' }}]\npublishers = [{{ name = 'p', queue = 'q', rate = 1 }}]\n[expect]\n{expect}"
        )
    }

    #[test]
    fn severities_survive_the_swarm_and_rewriting() {
        let expected = BTreeMap::from([(FindingName::Drops, Severity::Fail), (FindingName::Poison, Severity::Warn)]);
        for swarm in ["", "[swarm]", "[swarm]\ncombinations = true"] {
            let text = text(&format!("findings = {{ app-poison = 'warn', app-drops = 'fail' }}\n{swarm}"));
            let drawn = Scenario::parse("s", &text).unwrap().drawn_by_swarm(1);
            assert_eq!(Scenario::parse("s", &drawn.to_toml()).unwrap().expect.severities, expected, "{swarm}");
        }
    }

    #[test]
    fn a_liveness_check_selects_liveness_and_survives_rewriting() {
        let parse = |expect| Scenario::parse("s", &Scenario::parse("s", &text(expect)).unwrap().to_toml()).unwrap();
        assert_eq!(parse("invariants = ['liveness/leaderless']").expect.invariants, [Invariant::Liveness].into());
        assert_eq!(parse("violated = ['liveness/leaderless']").expect.violated_liveness, [LivenessCheck::Leaderless]);
        assert!(parse("violated = ['liveness', 'liveness/leaderless']").expect.violated_liveness.is_empty());
    }

    #[test]
    fn mistakes_are_refused_with_a_suggestion() {
        for (expect, help) in [
            ("findings = { app-poisen = 'warn' }", "`app-poison`"),
            ("findings = { app-poison = 'wran' }", "`warn`"),
            ("findings = { no-confirmed-loss = 'warn' }", ""),
            ("thresholds = { unavailable.max = '< 5s' }", r#"write `"unavailable.max"`"#),
            ("thresholds = { 'standstill.max' = '5s' }", "< 5s"),
            ("thresholds = { 'standstill.max' = '< 5s' }", "unavailable.max"),
        ] {
            let problems = Scenario::parse_for_builtin_clients("s", &text(expect)).unwrap_err();
            assert!(problems[0].help.as_ref().unwrap().contains(help), "{problems:?}");
        }
    }

    #[test]
    fn the_standstill_limit_survives_rewriting() {
        let scenario = Scenario::parse("s", &text("thresholds = { 'standstill.max' = '< 5s' }")).unwrap();
        assert_eq!(Scenario::parse("s", &scenario.to_toml()).unwrap().expect.thresholds[0].text, "< 5s");
    }

    #[test]
    fn the_manual_lists_every_finding_with_its_default() {
        let page =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/findings.md")).unwrap();
        for name in FindingName::ALL {
            let severity = name.default_severity();
            assert!(page.contains(&format!("| `{name}` | {} |", severity.name())), "{name}");
        }
    }
}
