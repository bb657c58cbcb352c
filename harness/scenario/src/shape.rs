//! Validates a TOML file against a JSON schema: keys, types, enum values, ranges and required keys.
//!
//! Editors use the same schema, so they agree with `ferret check`. Invalid values are reported and removed, so that the
//! rest of the file can still be validated.

use std::ops::Range;

use serde::de::DeserializeOwned;
use serde_json::Value;
use toml::{
    Spanned,
    de::{DeArray, DeTable, DeValue},
};

use crate::{
    application::aliases::step_key,
    text::problem::{NOT_TOML, Problems, suggestion},
};

/// The most tables in one list, unless its schema has `maxItems`. Checking such a list takes quadratic time, and no run
/// could simulate that many queues, groups of clients or steps.
const TABLES_MAX: usize = 10_000;

/// The most values in one list, and keys in one table. An import lists each definition that it leaves out.
const VALUES_MAX: usize = 100_000;

/// Validates `text` against `schema` and deserializes it. `what` names the file type in messages, such as "scenario".
///
/// Adds all errors to `problems`, and returns `None` if the text cannot be deserialized. Only TOML syntax errors
/// prevent further validation.
pub fn read<T: DeserializeOwned>(
    what: &str,
    example: &str,
    schema: &Value,
    text: &str,
    problems: &mut Problems,
) -> Option<T> {
    match T::deserialize(toml::de::Deserializer::from(validate(what, example, schema, text, problems)?)) {
        Ok(file) => Some(file),
        Err(error) => {
            problems.add(&error.span().unwrap_or(0..0), error.message(), "here", None);
            None
        }
    }
}

/// The first step of [`read`]. Returns the document without its invalid values.
pub fn validate<'t>(
    what: &str,
    example: &str,
    schema: &Value,
    text: &'t str,
    problems: &mut Problems,
) -> Option<Spanned<DeTable<'t>>> {
    let (mut document, syntax) = DeTable::parse_recoverable(text);
    for error in &syntax {
        let span = error.span().unwrap_or(0..0);
        problems.add(&span, NOT_TOML, error.message().replace('\n', "; "), None);
    }
    if !problems.is_empty() {
        return None;
    }
    if document.get_ref().is_empty() {
        problems.add(&(0..0), format!("the {what} is empty"), "nothing here", Some(example.to_owned()));
        return None;
    }
    check(schema, document.get_mut(), problems);
    Some(document)
}

/// Validates `table` against the root `schema` and removes invalid entries.
fn check(schema: &Value, table: &mut DeTable<'_>, problems: &mut Problems) {
    let shape = SchemaValidator { root: schema };
    shape.check_table(schema, table, &(0..0), "the file", problems);
}

struct SchemaValidator<'s> {
    root: &'s Value,
}

impl<'s> SchemaValidator<'s> {
    /// Follows `$ref`.
    fn resolve(&self, schema: &'s Value) -> &'s Value {
        let mut schema = schema;
        while let Some(pointer) = schema.get("$ref").and_then(Value::as_str).and_then(|name| name.strip_prefix('#')) {
            schema = self.root.pointer(pointer).expect("every schema reference resolves");
        }
        schema
    }

    fn check_table(
        &self,
        schema: &'s Value,
        table: &mut DeTable<'_>,
        span: &Range<usize>,
        what: &str,
        problems: &mut Problems,
    ) {
        if !check_length(table.len(), VALUES_MAX, span, what, problems) {
            table.clear();
            return;
        }

        let empty = serde_json::Map::new();
        let properties = schema.get("properties").and_then(Value::as_object).unwrap_or(&empty);
        let known: Vec<&str> = properties.keys().map(String::as_str).collect();
        // The schema for the values of user-defined keys, if the table allows such keys.
        let additional = schema.get("additionalProperties").filter(|schema| schema.is_object());
        for required in schema.get("required").and_then(Value::as_array).into_iter().flatten() {
            let required = required.as_str().expect("required keys are strings");
            if !table.contains_key(required) {
                let help = match type_name(self.resolve(&properties[required])) {
                    "table" => format!("add a table `[{required}]`"),
                    _ => format!("add `{required} = {}`", self.example(&properties[required])),
                };
                problems.add(
                    span,
                    format!("{what} lacks `{required}`"),
                    format!("`{required}` is missing"),
                    Some(help),
                );
            }
        }
        for (key, value) in table.iter() {
            let name: &str = key.get_ref();
            if additional.is_some() || properties.contains_key(name) {
                continue;
            }

            let help = help_for_unquoted_key(name, value.get_ref(), &known)
                .or_else(|| help_for_amqp_term(name).map(str::to_owned))
                .unwrap_or_else(|| suggest(name, &known));
            problems.add(&key.span(), format!("unknown key `{name}`"), format!("not a key of {what}"), Some(help));
        }
        let all = std::mem::take(table);
        let valid = all.into_iter().filter_map(|(key, mut value)| {
            let name: &str = key.get_ref();
            let schema = properties.get(name).or(additional);
            let fits = schema.is_some_and(|schema| self.check_value(schema, &mut value, name, problems));
            fits.then_some((key, value))
        });
        *table = valid.collect();
    }

    /// Validates a value. Returns `false` if it must be removed from the document.
    fn check_value(
        &self,
        schema: &'s Value,
        value: &mut Spanned<DeValue<'_>>,
        name: &str,
        problems: &mut Problems,
    ) -> bool {
        let span = value.span();
        let mut resolved = self.resolve(schema);
        if let Some(alternatives) = resolved.get("anyOf").and_then(Value::as_array) {
            let fits = alternatives.iter().map(|one| self.resolve(one)).find(|one| type_matches(one, value.get_ref()));
            let Some(fit) = fits else {
                self.wrong_type(resolved, value.get_ref(), &span, name, problems);
                return false;
            };
            resolved = fit;
        }
        if !type_matches(resolved, value.get_ref()) {
            self.wrong_type(resolved, value.get_ref(), &span, name, problems);
            return false;
        }
        match value.get_mut() {
            DeValue::Table(table) => {
                let what = format!("`{name}`");
                self.check_table(resolved, table, &span, &what, problems);
                true
            }
            DeValue::Array(items) => {
                self.check_array(resolved, items, &span, name, problems);
                true
            }
            DeValue::String(text) => check_enum(resolved, text, &span, problems),
            // Range limits can appear next to a `$ref` or in the referenced schema.
            DeValue::Integer(number) => {
                let number = i64::from_str_radix(number.as_str(), number.radix()).ok().map(|number| number as f64);
                check_range(schema, number, &span, name, problems)
            }
            DeValue::Float(number) => check_range(schema, number.as_str().parse().ok(), &span, name, problems),
            DeValue::Boolean(_) | DeValue::Datetime(_) => true,
        }
    }

    fn check_array(
        &self,
        schema: &'s Value,
        items: &mut DeArray<'_>,
        span: &Range<usize>,
        name: &str,
        problems: &mut Problems,
    ) {
        if items.is_empty() && schema.get("minItems").is_some() {
            problems.add(span, format!("`{name}` is empty"), "at least one is needed", None);
        }
        let Some(item_schema) = schema.get("items") else { return };
        let all = std::mem::replace(items, std::iter::empty().collect());

        let usual = if type_name(self.resolve(item_schema)) == "table" { TABLES_MAX } else { VALUES_MAX };
        let most = schema.get("maxItems").and_then(Value::as_u64).map_or(usual, |most| most as usize);
        if !check_length(all.len(), most, span, &format!("`{name}`"), problems) {
            return;
        }

        let valid = all
            .into_iter()
            .filter_map(|mut item| self.check_value(item_schema, &mut item, name, problems).then_some(item));
        *items = valid.collect();
    }

    fn wrong_type(
        &self,
        schema: &Value,
        value: &DeValue<'_>,
        span: &Range<usize>,
        name: &str,
        problems: &mut Problems,
    ) {
        let wanted = match schema.get("title").and_then(Value::as_str) {
            Some(title) => title,
            None => type_name(schema),
        };
        let found = match value {
            DeValue::String(_) => "a string",
            DeValue::Integer(_) => "an integer",
            DeValue::Float(_) => "a number",
            DeValue::Boolean(_) => "true or false",
            DeValue::Datetime(_) => "a date",
            DeValue::Array(_) => "a list",
            DeValue::Table(_) => "a table",
        };
        let help = match (wanted, value) {
            (_, DeValue::Integer(number)) if number.as_str().starts_with('-') => {
                format!("write `{name} = {}`", self.example(schema))
            }
            ("duration" | "duration or range", DeValue::Integer(number)) => {
                format!("a duration is a string with a unit: write `{name} = \"{number}s\"` or `\"{number}ms\"`")
            }
            ("size" | "size or range", DeValue::Integer(number))
                if number.as_str().bytes().any(|digit| digit != b'0') =>
            {
                format!("a size is a string with a unit: write `{name} = \"{number}B\"` or `\"{number}KiB\"`")
            }
            _ => format!("write `{name} = {}`", self.example(schema)),
        };
        problems.add(
            span,
            format!("`{name}` has the wrong type"),
            format!("expected {}, found {found}", article(wanted)),
            Some(help),
        );
    }

    /// Returns an example of a valid value, for error messages.
    fn example(&self, schema: &Value) -> String {
        let resolved = match schema.get("$ref").and_then(Value::as_str).and_then(|name| name.strip_prefix('#')) {
            Some(pointer) => self.root.pointer(pointer).unwrap_or(schema),
            None => schema,
        };
        if let Some(example) = resolved.pointer("/examples/0").or_else(|| resolved.pointer("/enum/0")) {
            return example.to_string();
        }
        if let Some(first) = resolved.pointer("/anyOf/0") {
            return self.example(first);
        }
        match type_name(resolved) {
            "integer" | "number" => schema.get("minimum").map_or("1".to_owned(), |least| least.to_string()),
            "boolean" => "true".to_owned(),
            "list" => "[…]".to_owned(),
            "table" => "{ … }".to_owned(),
            _ => "\"…\"".to_owned(),
        }
    }
}

/// Suggests the fault of which `input` is another name, or else a name with a similar spelling.
fn suggest(input: &str, known: &[&str]) -> String {
    // "long-refuse" in a list of situations is a misspelling, and not another name of `refuse`.
    let with_spaces = input.replace(['-', '_'], " ");
    match step_key(input) {
        Some(key) if known.contains(&key) && !known.contains(&with_spaces.as_str()) => format!("did you mean `{key}`?"),
        _ => suggestion(input, known),
    }
}

/// Returns a hint with the scenario equivalent of an AMQP or RabbitMQ option name.
fn help_for_amqp_term(name: &str) -> Option<&'static str> {
    let help = match name.to_lowercase().replace('_', "-").trim_start_matches("x-") {
        "routing-key" => "did you mean `key`?",
        "message-ttl" => "did you mean `ttl`?",
        "expiration" => "did you mean `expires`?",
        "dead-letter-exchange" | "dlx" => "write `dead-letters` with the name of a queue",
        "auto-ack" | "no-ack" => "write `ack = \"auto\"`",
        "qos" | "prefetch-count" => "did you mean `prefetch`?",
        "max-priority" => "did you mean `priorities`?",
        "durable" => "leave it out: every queue and exchange here is durable",
        _ => return None,
    };
    Some(help)
}

/// TOML reads `confirm.p99` without quotes as a table `confirm` with the key `p99`.
fn help_for_unquoted_key(name: &str, value: &DeValue<'_>, known: &[&str]) -> Option<String> {
    let DeValue::Table(table) = value else { return None };
    let mut dotted = table.keys().map(|inner| format!("{name}.{}", inner.get_ref()));
    let key = dotted.find(|key| known.contains(&key.as_str()))?;
    Some(format!("a key with a dot needs quotes: write `\"{key}\"`"))
}

fn type_name(schema: &Value) -> &str {
    match schema.get("type").and_then(Value::as_str) {
        Some("object") => "table",
        Some("array") => "list",
        Some(name) => name,
        None => "value",
    }
}

fn article(noun: &str) -> String {
    let vowel = noun.starts_with(['a', 'e', 'i', 'o', 'u']);
    format!("{} {noun}", if vowel { "an" } else { "a" })
}

fn type_matches(schema: &Value, value: &DeValue<'_>) -> bool {
    let wanted = schema.get("type").and_then(Value::as_str);
    match value {
        DeValue::String(_) => wanted == Some("string"),
        DeValue::Integer(_) => matches!(wanted, Some("integer" | "number")),
        DeValue::Float(_) => wanted == Some("number"),
        DeValue::Boolean(_) => wanted == Some("boolean"),
        DeValue::Datetime(_) => false,
        DeValue::Array(_) => wanted == Some("array"),
        DeValue::Table(_) => wanted == Some("object"),
    }
}

fn check_enum(schema: &Value, text: &str, span: &Range<usize>, problems: &mut Problems) -> bool {
    let Some(names) = schema.get("enum").and_then(Value::as_array) else { return true };
    let names: Vec<&str> = names.iter().filter_map(Value::as_str).collect();
    if names.contains(&text) {
        return true;
    }
    let what = schema.get("title").and_then(Value::as_str).unwrap_or("name");
    let help = suggest(text, &names);
    problems.add(span, format!("unknown {what} `{text}`"), format!("not {}", article(what)), Some(help));
    false
}

fn check_length(length: usize, most: usize, span: &Range<usize>, what: &str, problems: &mut Problems) -> bool {
    if length > most {
        let help = "remove some, or divide them among several files".to_owned();
        problems.add(span, format!("{what} has {length} entries"), format!("at most {most} are allowed"), Some(help));
    }
    length <= most
}

fn check_range(schema: &Value, number: Option<f64>, span: &Range<usize>, name: &str, problems: &mut Problems) -> bool {
    let bound = |key: &str| schema.get(key).and_then(Value::as_f64);
    let least = bound("minimum");
    let most = bound("maximum");
    let fits = number.is_some_and(|number| {
        number.is_finite() && least.is_none_or(|least| number >= least) && most.is_none_or(|most| number <= most)
    });
    if !fits {
        let allowed = match (least, most) {
            (Some(least), Some(most)) => format!("must be between {least} and {most}"),
            (Some(least), None) => format!("must be at least {least}"),
            (None, Some(most)) => format!("must be at most {most}"),
            (None, None) => "must be a finite 64-bit number".to_owned(),
        };
        problems.add(span, format!("`{name}` is out of range"), allowed, None);
    }
    fits
}
