//! The definitions that Ferret imports into a cluster that it has started: the file of `[cluster] definitions`, and the
//! application's user and virtual host.

mod login;

use std::io;

use serde_json::{Value, json};
use warren_protocol::ROOT;

use crate::{Scenario, application::GUEST, rabbitmq::IDENTITY_PARAMETERS};

pub use self::login::ClusterLogin;
use crate::environment::passwords::mask_urls_in;

/// The fields of a user that must not be printed.
const SECRETS: [&str; 2] = ["password", "password_hash"];

/// The definitions that a scenario asks for.
pub struct DeclaredDefinitions {
    /// The file of `definitions`, as an export of a whole cluster.
    pub file: Option<Value>,
    /// The virtual host to which the scenario's queue names refer.
    pub vhost: String,
    pub login: ClusterLogin,
}

impl Default for DeclaredDefinitions {
    fn default() -> Self {
        Self { file: None, vhost: ROOT.to_owned(), login: ClusterLogin::default() }
    }
}

impl DeclaredDefinitions {
    /// # Errors
    /// If the file cannot be read, or if the login refers to a variable that has no value.
    pub fn of(scenario: &Scenario) -> io::Result<Self> {
        let login = ClusterLogin::of(scenario).map_err(io::Error::other)?;
        let (file, of_file) = scenario.definitions_file()?.unzip();
        let vhost = of_file.or_else(|| login.vhost.clone()).unwrap_or_else(|| ROOT.to_owned());
        Ok(Self { file, vhost, login })
    }

    /// Returns the definitions to import, or `None` if a new cluster has everything.
    pub fn for_import(&self) -> Option<TestDefinitions> {
        let has_login = self.login != ClusterLogin::default();
        if !has_login {
            return self.file.as_ref().map(TestDefinitions::of);
        }
        let mut file = self.file.clone().unwrap_or_else(|| json!({}));
        let vhosts = list(&mut file, "vhosts");
        if self.vhost != ROOT && !vhosts.iter().any(|vhost| vhost["name"] == self.vhost) {
            vhosts.push(json!({ "name": self.vhost }));
        }
        let mut import = TestDefinitions::of(&file);
        self.add_user(&mut import.definitions);
        Some(import)
    }

    /// The user keeps the permissions that the file gives it in other virtual hosts.
    fn add_user(&self, definitions: &mut Value) {
        let ClusterLogin { user, password, .. } = &self.login;
        let vhosts = if self.vhost == ROOT { vec![ROOT] } else { vec![ROOT, self.vhost.as_str()] };
        list(definitions, "users").retain(|entry| entry["name"] != *user);
        list(definitions, "users").push(json!({ "name": user, "password": password, "tags": "administrator" }));
        for vhost in vhosts {
            for name in ["permissions", "topic_permissions"] {
                list(definitions, name).retain(|entry| entry["user"] != *user || entry["vhost"] != vhost);
            }
            list(definitions, "permissions").push(all_permissions(user, vhost.into()));
        }
    }

    /// Masks the passwords in the error message of an import.
    pub fn mask(&self, text: &str) -> String {
        let masked = mask_secrets(text, self.file.as_ref().unwrap_or(&Value::Null));
        if self.login.password == GUEST { masked } else { masked.replace(&self.login.password, "PASSWORD") }
    }
}

/// A definitions file as a test cluster imports it.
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
    for parameter in list(definitions, "global_parameters").drain(..) {
        if !IDENTITY_PARAMETERS.iter().any(|name| parameter["name"] == *name) {
            removed.push(format!("global parameter {}", parameter["name"]));
        }
    }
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
    list(definitions, "permissions").extend(vhosts.into_iter().map(|vhost| all_permissions(GUEST, vhost)));
}

fn all_permissions(user: &str, vhost: Value) -> Value {
    json!({ "user": user, "vhost": vhost, "configure": ".*", "write": ".*", "read": ".*" })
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

    fn declared(keys: &str) -> DeclaredDefinitions {
        let text = format!("version = 1\nname = 's'\nrun.duration = '1s'\n[cluster]\nnodes = 1\n{keys}");
        DeclaredDefinitions::of(&Scenario::parse_for_application("s.toml", &text).unwrap()).unwrap()
    }

    #[test]
    fn the_user_and_guest_may_use_the_virtual_host_and_the_root() {
        let declared = declared("user = 'me'\npassword = 'p@ss'\nvhost = '/shop'");
        assert_eq!(declared.login.url("h:1"), "amqp://me:p%40ss@h:1/%2Fshop");
        let mut definitions = declared.for_import().unwrap().definitions;
        assert_eq!(definitions["vhosts"], json!([{ "name": "/shop" }]));
        let allowed = list(&mut definitions, "permissions").iter().map(|it| json!([it["user"], it["vhost"]]));
        assert_eq!(
            allowed.collect::<Value>(),
            json!([["guest", "/shop"], ["guest", "/"], ["me", "/"], ["me", "/shop"]])
        );
    }

    #[test]
    fn a_password_alone_is_that_of_guest() {
        let users = &declared("password = 'other'").for_import().unwrap().definitions["users"];
        assert_eq!(*users, json!([{ "name": "guest", "password": "other", "tags": "administrator" }]));
        assert!(declared("user = 'guest'\nvhost = '/'").for_import().is_none());
    }

    #[test]
    fn an_error_quotes_no_password_of_the_file() {
        let file = json!({ "users": [{ "password": "s3cret", "password_hash": "" }] });
        assert_eq!(mask_secrets("bad user <<s3cret>>", &file), "bad user <<PASSWORD>>");
    }
}
