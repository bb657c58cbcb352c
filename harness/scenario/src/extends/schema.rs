//! The JSON schema for editors, which see one file and not its base.

use schemars::Schema;
use serde_json::{Value, json};

use super::KEY;

/// Returns [`crate::schema`], except that a file with `extends` need not have the keys that its base can supply.
pub fn editor_schema() -> Schema {
    let mut schema = crate::schema().to_value();
    let mut complete = json!({ "required": take_required(&mut schema), "properties": {} });
    let properties = schema["properties"].as_object().cloned().unwrap_or_default();
    for (key, property) in &properties {
        // A key has a table, an array of tables, or a table of tables.
        let member = ["items", "additionalProperties"].into_iter().find(|member| property[member].is_object());
        let reference = member.map_or(property, |member| &property[member])["$ref"].as_str();
        let Some(table) = reference.and_then(|reference| schema.pointer_mut(reference.strip_prefix('#')?)) else {
            continue;
        };
        let Some(required) = take_required(table) else { continue };
        let rule = json!({ "required": required });
        complete["properties"][key] = member.map_or(rule.clone(), |member| json!({ member: rule }));
    }
    schema["if"] = json!({ "not": { "required": [KEY] } });
    schema["then"] = complete;
    schema.try_into().expect("the schema is an object")
}

/// Returns the required keys of a table. Only `name` remains required, because tables merge by it.
fn take_required(table: &mut Value) -> Option<Value> {
    let required = table.as_object_mut()?.remove("required")?;
    if required.as_array()?.contains(&json!("name")) {
        table["required"] = json!(["name"]);
    }
    Some(required)
}
