//! Adapts the file of `[cluster] definitions` for a cluster that Ferret has started.

use serde_json::{Value, json};

use crate::mask_urls_in;

/// The user of `AMQP_URL` and of the final drain.
const GUEST: &str = "guest";
/// The fields of a user that must not be printed.
const SECRETS: [&str; 2] = ["password", "password_hash"];

/// A definitions file as a test cluster imports it.
#[non_exhaustive]
pub struct TestDefinitions {
    pub definitions: Value,
    /// A line for each entry of the file that was left out.
    pub skipped: Vec<String>,
}

impl TestDefinitions {
    pub fn of(file: &Value) -> Self {
        let mut definitions = file.clone();
        let skipped = remove_remote_links(&mut definitions);
        grant_guest_access(&mut definitions);
        Self { definitions, skipped }
    }
}

/// Returns the entries that the broker's response to an import lists as skipped.
pub fn skipped_entries(response: &Value) -> impl Iterator<Item = String> {
    let lines = ["skipped", "warnings"].into_iter().filter_map(|name| response[name].as_array()).flatten();
    lines.filter_map(Value::as_str).map(str::to_owned)
}

pub fn remove_secrets(export: &mut Value) {
    for user in list(export, "users").iter_mut().filter_map(Value::as_object_mut) {
        user.retain(|field, _| !SECRETS.contains(&field.as_str()));
    }
}

/// The list called `name` of a JSON object. It is created if it is missing.
fn list<'a>(definitions: &'a mut Value, name: &str) -> &'a mut Vec<Value> {
    if !definitions[name].is_array() {
        definitions[name] = json!([]);
    }
    definitions[name].as_array_mut().expect("it is an array")
}

/// Removes shovels, federation and the identity of the exporting cluster: a test cluster must not connect to the
/// brokers that an export names. Returns a line for each removed entry that could affect messages.
fn remove_remote_links(definitions: &mut Value) -> Vec<String> {
    let mut removed = Vec::new();
    list(definitions, "global_parameters").clear();
    list(definitions, "parameters").retain(|parameter| {
        let is_local = matches!(parameter["component"].as_str(), Some("operator_policy" | "vhost-limits"));
        if !is_local {
            removed.push(format!("parameter {} of component {}", parameter["name"], parameter["component"]));
        }
        is_local
    });
    list(definitions, "policies").retain_mut(|policy| {
        let name = policy["name"].to_string();
        let Some(keys) = policy.get_mut("definition").and_then(Value::as_object_mut) else { return true };
        let count = keys.len();
        keys.retain(|key, _| !key.starts_with("federation-"));
        if keys.len() < count {
            removed.push(format!("the federation keys of policy {name}"));
        }
        !keys.is_empty()
    });
    removed
}

/// Makes `guest:guest` an administrator with full permissions in every virtual host, whatever the file says.
fn grant_guest_access(definitions: &mut Value) {
    for (name, field) in [("users", "name"), ("permissions", "user"), ("topic_permissions", "user")] {
        list(definitions, name).retain(|entry| entry[field] != GUEST);
    }
    list(definitions, "users").push(json!({ "name": GUEST, "password": GUEST, "tags": "administrator" }));
    let named = list(definitions, "vhosts").iter().map(|vhost| vhost["name"].clone());
    let vhosts: Vec<Value> = named.filter(|name| *name != "/").chain([json!("/")]).collect();
    let permission = |vhost| json!({ "user": GUEST, "vhost": vhost, "configure": ".*", "write": ".*", "read": ".*" });
    list(definitions, "permissions").extend(vhosts.into_iter().map(permission));
}

/// Masks the passwords of the definitions `file` in an error message, because RabbitMQ may quote an entry that it
/// rejects.
pub fn mask_secrets(text: &str, file: &Value) -> String {
    let users = file["users"].as_array().into_iter().flatten();
    let secrets = users.flat_map(|user| SECRETS.map(|field| user[field].as_str())).flatten();
    secrets
        .filter(|secret| !secret.is_empty())
        .fold(mask_urls_in(text), |text, secret| text.replace(secret, "PASSWORD"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shovels_and_federation_are_not_imported() {
        let mut file = json!({
            "parameters": [{ "component": "shovel", "name": "s" }, { "component": "operator_policy", "name": "o" }],
            "policies": [{ "name": "p", "definition": { "federation-upstream-set": "all", "max-length": 1 } }],
        });
        assert_eq!(remove_remote_links(&mut file).len(), 2);
        assert_eq!(file["parameters"], json!([{ "component": "operator_policy", "name": "o" }]));
        assert_eq!(file["policies"][0]["definition"], json!({ "max-length": 1 }));
    }

    #[test]
    fn an_error_quotes_no_password_of_the_file() {
        let file = json!({ "users": [{ "password": "s3cret", "password_hash": "" }] });
        assert_eq!(mask_secrets("bad user <<s3cret>>", &file), "bad user <<PASSWORD>>");
    }
}
