//! `[expect] fates`: the queues in which a fate other than an ack is intended.

use std::collections::BTreeMap;

use schemars::{Schema, SchemaGenerator, json_schema};

use crate::{
    Invariant, Scenario,
    scenario_file::{ScenarioFile, Section},
    text::wildcard::matches,
    write::quoted,
};

/// The fates that a scenario can expect. `lost` covers only the losses that a correct broker can have.
const EXPECTABLE: [&str; 8] = ["queued", "purged", "rejected", "expired", "dropped", "unroutable", "returned", "lost"];

/// For each fate, the names of the queues or exchanges in which it is intended. `*` in a name matches any text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpectedFates(pub(crate) BTreeMap<String, Vec<String>>);

impl ExpectedFates {
    /// Returns whether the scenario expects `fate` in the queue or exchange `name`.
    pub fn allows(&self, fate: &str, name: &str) -> bool {
        self.0.get(fate).is_some_and(|patterns| patterns.iter().any(|pattern| matches(pattern, name)))
    }

    /// Returns the entries of the TOML table.
    pub(crate) fn entries(&self) -> Vec<String> {
        let entry = |(fate, names): (&String, &Vec<String>)| {
            let names: Vec<String> = names.iter().map(|name| quoted(name)).collect();
            format!("{fate} = [{}]", names.join(", "))
        };
        self.0.iter().map(entry).collect()
    }
}

impl Scenario {
    /// Returns whether the scenario accepts that a correct broker loses or drops messages of `queue`.
    pub fn accepts_loss(&self, fate: &str, queue: &str) -> bool {
        self.expect.fates.allows(fate, queue) || self.expect.tolerated.contains(&Invariant::NoConfirmedLoss)
    }

    /// Returns the scenario's file, in which `fates` also accepts the losses and drops of `queues`.
    pub(crate) fn file_accepting_losses(&self, queues: &[String]) -> ScenarioFile {
        let mut fates = self.expect.fates.0.clone();
        for fate in ["lost", "dropped"] {
            fates.entry(fate.to_owned()).or_default().extend(queues.iter().cloned());
        }

        let mut file = self.file();
        let table = fates.into_iter().map(|(fate, names)| (fate, toml_edit::Array::from_iter(names)));
        file.set(Section::Expect, "fates", toml_edit::InlineTable::from_iter(table));
        file
    }
}

pub(crate) fn schema(_: &mut SchemaGenerator) -> Schema {
    let names = serde_json::json!({ "type": "array", "items": { "type": "string" }, "examples": [["audit"]] });
    let properties: serde_json::Map<_, _> = EXPECTABLE.iter().map(|fate| ((*fate).to_owned(), names.clone())).collect();
    json_schema!({ "type": "object", "properties": properties, "additionalProperties": false })
}

#[cfg(test)]
mod tests {
    use crate::Scenario;

    fn parse(fates: &str) -> Result<Scenario, Vec<crate::Problem>> {
        let text = format!(
            "version = 1\nname = 's'\nrun.duration = '1s'\ncluster.nodes = 1\nqueues = [{{ name = 'q' }}]\n\
             publishers = [{{ name = 'p', queue = 'q', rate = 1 }}]\nexpect.fates = {fates}"
        );
        Scenario::parse("s", &text)
    }

    #[test]
    fn a_fate_is_expected_only_in_the_named_queues_and_survives_rewriting() {
        let scenario = parse("{ queued = ['audit', 'log.*.old', '*a*b'], expired = ['*'] }").unwrap();
        let fates = Scenario::parse("s", &scenario.to_toml()).unwrap().expect.fates;
        for name in ["audit", "log.web.old", "log..old", "ab", "xaxb"] {
            assert!(fates.allows("queued", name), "{name}");
        }
        for name in ["audits", "log.old", "ba", "b", ""] {
            assert!(!fates.allows("queued", name), "{name}");
        }
        assert!(fates.allows("expired", "anything"));
        assert!(!fates.allows("dropped", "audit"));
    }

    #[test]
    fn a_fate_needs_a_list_and_a_mistake_gets_a_suggestion() {
        assert!(parse("{ lost = ['q'] }").is_ok());
        assert!(parse("{ queued = 'q' }").is_err());
        let problems = parse("{ qeued = ['q'] }").unwrap_err();
        assert!(problems[0].help.as_ref().unwrap().contains("`queued`"), "{problems:?}");
    }
}
