//! Exports and imports the definitions of a live cluster through its management API.

use std::{io, time::Duration};

use ferret_app::definitions::{for_test_cluster, mask_secrets, remove_secrets, skipped_entries};
use hyper::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use warren::{
    operator::{self, Reply, Request},
    platform::real::RealAdminTransport,
};

use super::LiveError;
use super::READY_TIMEOUT;
use super::http_api::ApiError;
use super::http_api::ApiResult;
use super::http_api::HttpApi;
use super::http_api::read_response;

const PATH: &str = "/api/definitions";
const EXPORT_TIMEOUT: Duration = Duration::from_secs(15);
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
        remove_secrets(&mut export);
        Ok(export)
    }

    /// The entries of a list such as `policies`.
    pub(super) async fn list(&self, name: &str, timeout: Duration) -> Option<Vec<Value>> {
        match self.call(Method::GET, &format!("/api/{name}"), String::new(), timeout).await {
            Ok(Value::Array(entries)) => Some(entries),
            Ok(_) | Err(_) => None,
        }
    }

    /// Imports a definitions file into a cluster that Ferret has started. Returns a line for each skipped entry.
    pub(super) async fn import(&self, file: &Value) -> Result<Vec<String>, LiveError> {
        let (definitions, mut skipped) = for_test_cluster(file);
        let query = if matches!(self, Self::Operator(_)) { "?skip-unsupported=true" } else { "" };
        let response = self.call(Method::POST, &format!("{PATH}{query}"), definitions.to_string(), READY_TIMEOUT).await;
        let response = response.map_err(|error| {
            LiveError::io("load `[cluster] definitions`")(io::Error::other(mask_secrets(&error.to_string(), file)))
        })?;
        skipped.extend(skipped_entries(&response));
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
