//! Exports and imports the definitions of a live cluster through its management API.

use std::{io, time::Duration};

use hyper::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use warren::{
    operator::{self, Reply, Request},
    platform::real::RealAdminTransport,
};

use super::{
    LiveError, READY_TIMEOUT,
    http_api::{ApiError, ApiResult, HttpApi, read_response},
    mask_urls_in,
};

const PATH: &str = "/api/definitions";
const EXPORT_TIMEOUT: Duration = Duration::from_secs(15);
/// The user of `AMQP_URL` and of the final drain.
const GUEST: &str = "guest";
/// The fields of a user that must not be printed.
const SECRETS: [&str; 2] = ["password", "password_hash"];

/// How the management API of a cluster is reached. Network faults do not affect these connections.
#[derive(Clone)]
pub(super) enum Management {
    /// The operator ports of Warren nodes.
    Operator(Vec<String>),
    /// HTTP endpoints. Empty if the cluster has no known API.
    Http(Vec<HttpApi>),
}

impl Management {
    /// The definitions of the whole cluster, without password hashes.
    pub(super) async fn export(&self) -> ApiResult {
        let mut export = self.call(Method::GET, PATH, String::new(), EXPORT_TIMEOUT).await?;
        if !export["queues"].is_array() {
            return Err(ApiError::Unreachable("the response is not a definitions export".to_owned()));
        }
        for user in list(&mut export, "users").iter_mut().filter_map(Value::as_object_mut) {
            user.retain(|field, _| !SECRETS.contains(&field.as_str()));
        }
        Ok(export)
    }

    /// Imports a definitions file into a cluster that Ferret has started. Returns a line for each skipped entry.
    pub(super) async fn import(&self, file: &Value) -> Result<Vec<String>, LiveError> {
        let mut definitions = file.clone();
        let mut skipped = remove_remote_links(&mut definitions);
        grant_guest_access(&mut definitions);
        let query = if matches!(self, Self::Operator(_)) { "?skip-unsupported=true" } else { "" };
        let response = self.call(Method::POST, &format!("{PATH}{query}"), definitions.to_string(), READY_TIMEOUT).await;
        let response = response.map_err(|error| {
            LiveError::io("load `[cluster] definitions`")(io::Error::other(mask_secrets(&error.to_string(), file)))
        })?;
        let lines = ["skipped", "warnings"].into_iter().filter_map(|name| response[name].as_array()).flatten();
        skipped.extend(lines.filter_map(Value::as_str).map(str::to_owned));
        Ok(skipped)
    }

    /// Deletes all queues and exchanges of a cluster that Ferret has started.
    pub(super) async fn clear(&self) -> Result<(), ApiError> {
        for kind in ["queues", "exchanges"] {
            let path = format!("/api/{kind}?disable_stats=true&columns=vhost,name,exclusive");
            let listed = self.call(Method::GET, &path, String::new(), READY_TIMEOUT).await?;
            for entry in listed.as_array().into_iter().flatten().filter(|entry| entry["exclusive"] != true) {
                let names = ["vhost", "name"].map(|field| entry[field].as_str().unwrap_or_default());
                if kind == "exchanges" && (names[1].is_empty() || names[1].starts_with("amq.")) {
                    continue;
                }
                let [vhost, name] = names.map(|name| utf8_percent_encode(name, NON_ALPHANUMERIC));
                match self
                    .call(Method::DELETE, &format!("/api/{kind}/{vhost}/{name}"), String::new(), READY_TIMEOUT)
                    .await
                {
                    Ok(_) | Err(ApiError::Status { status: 404, .. }) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    /// Tries the nodes in turn until one of them accepts or rejects the request.
    async fn call(&self, method: Method, path: &str, body: String, timeout: Duration) -> ApiResult {
        match self {
            Self::Operator(addresses) => {
                let request = Request::Api { method: method.to_string(), path: path.to_owned(), body: body.into() };
                match operator::send_request(&RealAdminTransport::new(), addresses, &request, timeout).await {
                    Ok(Reply::Api(status, body)) => read_response(status, &body),
                    Ok(_) => Err(ApiError::Unreachable("the node does not serve the API".to_owned())),
                    Err(error) => Err(ApiError::Unreachable(error.to_string())),
                }
            }
            Self::Http(apis) => {
                let mut result = Err(ApiError::Unreachable("no API address is known".to_owned()));
                for api in apis {
                    result = api.call(method.clone(), path, body.clone(), timeout).await;
                    if matches!(result, Ok(_) | Err(ApiError::Status { status: ..500, .. })) {
                        break;
                    }
                }
                result
            }
        }
    }
}

/// Checks that the API of `--api` exports definitions.
///
/// # Errors
/// A message for the user.
pub fn check_api(api: &HttpApi) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot check --api: {error}"))?;
    runtime.block_on(Management::Http(vec![api.clone()]).export()).map(drop).map_err(|error| {
        let remedy = match error {
            ApiError::Status { status: 401 | 403, .. } => "Check the login: the user needs the tag `administrator`",
            _ => "Check that this is the address of the management API",
        };
        format!("cannot read the definitions from --api {api}: {error}. {remedy}")
    })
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
fn mask_secrets(text: &str, file: &Value) -> String {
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
