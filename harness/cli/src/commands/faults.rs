//! `ferret faults`: lists every fault and step trigger with its fields and an example. The allowed values come from the
//! scenario schema.

use clap::Args;
use ferret_record::PointFault;
use ferret_run::faults::{CATALOGUE, CatalogueEntry, TRIGGERS};
use ferret_scenario::{TRIGGER_EVENTS, application::ProcessFault, schema};
use serde_json::Value;

use crate::{
    error::CommandResult,
    exit_status::Exit,
    terminal::{streams::Streams, style::wrapped},
};

const EXAMPLES: &str = "\
Each example is a step of a scenario's timeline. A target is `leader:Q`, `followers:Q`, `one-follower:Q`,
`one-learner:Q`, `majority`, `minority`, `all`, `any`, `spare`, a node such as `n1`, or a list of them; times
may be ranges such as \"2s..5s\", drawn from the seed. A step begins in one way: `at`, `after`, `before` or `when`;
`every` goes alone or with `at`. A step that turns out to have done nothing fails the run, and so does one whose
trigger never comes, unless it says `may-miss = true`. A swarm (`ferret run --swarm`, or a section `[swarm]`)
draws faults from the seed; `ferret schema` lists the kinds that it can draw.";

/// Keys that any step may have.
const COMMON_STEP_KEYS: [&str; 5] = ["for", "may-miss", "delay", "count", "until"];

/// List every fault and step trigger, with examples
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct FaultsArgs {}

pub(crate) fn faults(streams: &mut Streams<'_>) -> CommandResult {
    let fields = Fields::from_schema();
    let width = streams.out_style.width;
    let all: Vec<&CatalogueEntry> = CATALOGUE.iter().chain(TRIGGERS).collect();
    for (position, listed) in all.iter().enumerate() {
        let before = position.checked_sub(1).map(|before| all[before]);
        if before.is_none_or(|before| before.part != listed.part) {
            let gap = if before.is_none() { "" } else { "\n" };
            writeln!(streams.out, "{gap}{}", listed.part)?;
        }
        writeln!(streams.out, "  {:<16} {}\n      {}", listed.kind, listed.what, listed.example)?;
        // Print a fault's fields once, after its last example.
        if all.get(position + 1).is_none_or(|next| next.kind != listed.kind)
            && let Some(description) = fields.describe_table(listed.kind)
        {
            writeln!(streams.out, "{}", wrapped("      with ", &description, width))?;
        }
    }
    writeln!(streams.out, "\nfor an application")?;
    for fault in ProcessFault::with_links() {
        writeln!(streams.out, "  {:<16} {}\n      {}", fault.key(), fault.summary(), fault.example())?;
    }
    let example = r#"{ before = { acked = 3, process = "billing" }, kill = { process = "billing" } }"#;
    writeln!(
        streams.out,
        "  {:<16} like `after`, but the event's frames wait for the fault\n      {example}",
        "before"
    )?;

    writeln!(streams.out, "\ncolumns of an exploration (JSON, JUnit and the names of folders use the alias)")?;
    for fault in PointFault::all() {
        let mut description = fault.description().to_owned();
        if fault.alias() != fault.name() {
            description = format!("(alias: {}) {description}", fault.alias());
        }
        writeln!(streams.out, "{}", wrapped(&format!("  {:<16} ", fault.name()), &description, width))?;
    }

    writeln!(streams.out, "\nin any step")?;
    for key in COMMON_STEP_KEYS {
        let description = fields.describe_key(key);
        writeln!(streams.out, "{}", wrapped(&format!("  {key:<16} "), &description, width))?;
    }
    writeln!(streams.out, "\nevents for `when` (the step starts at the first occurrence after the load begins)")?;
    for (event, what) in TRIGGER_EVENTS {
        writeln!(streams.out, "  {event:<26} {what}")?;
    }
    writeln!(streams.out, "  NODE is a node such as n1, or any; QUEUE and CLIENTS are names defined in the scenario")?;
    Ok(Exit::Pass)
}

/// Describes the fields of timeline steps, using the scenario schema.
struct Fields {
    schema: Value,
}

impl Fields {
    fn from_schema() -> Self {
        Self { schema: schema().to_value() }
    }

    fn resolve<'s>(&'s self, schema: &'s Value) -> &'s Value {
        let pointer = schema.get("$ref").and_then(Value::as_str).and_then(|name| name.strip_prefix('#'));
        pointer.and_then(|pointer| self.schema.pointer(pointer)).unwrap_or(schema)
    }

    fn property(&self, key: &str) -> &Value {
        &self.schema["$defs"]["StepTable"]["properties"][key]
    }

    /// Describes the fields of the step table `kind`, required fields first. Returns `None` if `kind` is not a table.
    fn describe_table(&self, kind: &str) -> Option<String> {
        let table = self.resolve(self.property(kind));
        let properties = table.get("properties")?.as_object()?;
        let required: Vec<&str> =
            table.get("required").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).collect();
        let optional = properties.keys().map(String::as_str).filter(|name| !required.contains(name));
        let one = |name: &str| format!("`{name}`: {}", self.describe_value(&properties[name]));
        let all: Vec<String> = required.iter().copied().chain(optional).map(one).collect();
        let exactly = table.get("description").and_then(Value::as_str).map(|text| format!(". {}", one_line(text)));
        Some(format!("{}{}", all.join("; "), exactly.unwrap_or_default().trim_end_matches('.')))
    }

    fn describe_key(&self, key: &str) -> String {
        self.describe_value(self.property(key))
    }

    /// Describes the allowed values and the meaning of a field.
    fn describe_value(&self, schema: &Value) -> String {
        let resolved = self.resolve(schema);
        let number = |key: &str| resolved.get(key).map(ToString::to_string);
        let what = match (resolved.get("enum").and_then(Value::as_array), resolved.get("title"), &resolved["type"]) {
            (Some(names), ..) => names.iter().map(ToString::to_string).collect::<Vec<_>>().join(" | "),
            (_, Some(Value::String(title)), _) => title.clone(),
            (_, _, Value::String(kind)) => match (kind.as_str(), number("minimum"), number("maximum")) {
                ("array", ..) => format!("list of: {}", self.describe_value(&resolved["items"])),
                ("string", ..) => "name".to_owned(),
                ("boolean", ..) => "true | false".to_owned(),
                (kind, Some(least), Some(most)) => format!("{kind} from {least} to {most}"),
                (kind, Some(least), None) => format!("{kind} from {least}"),
                (kind, ..) => kind.to_owned(),
            },
            _ => "value".to_owned(),
        };
        match schema.get("description").and_then(Value::as_str) {
            Some(meaning) => format!("{what} ({})", one_line(meaning.trim_end_matches('.'))),
            None => what,
        }
    }
}

/// Joins a multi-line description into one line.
fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_descriptions_include_values_and_defaults() {
        let fields = Fields::from_schema();
        let description = |kind| fields.describe_table(kind).expect("a table");
        let error = "`node`: target or list of targets; `what`: \"sync\" | \"read\" | \"no-space\" (";
        assert!(description("disk-error").starts_with(error), "{}", description("disk-error"));
        assert!(
            description("bit-rot").ends_with("`bits`: integer from 1 to 1000 (The number of bits to flip. Default 1)")
        );
        assert!(
            description("clock-jump").ends_with("Set exactly one of `forward` and `back`"),
            "{}",
            description("clock-jump")
        );
        assert!(
            description("after")
                .contains("`confirmed`: integer from 1 to 1000000000 (The number of confirmed publishes)")
        );
        assert_eq!(fields.describe_table("when"), None);
        for listed in CATALOGUE.iter().filter(|listed| listed.kind != "heal") {
            assert!(!description(listed.kind).is_empty(), "{}", listed.kind);
        }
        for key in COMMON_STEP_KEYS {
            assert_ne!(fields.describe_key(key), "value", "{key}");
        }
    }
}
