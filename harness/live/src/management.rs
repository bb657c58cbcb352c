//! Exports and imports the definitions of a live cluster through its management API.

use std::{io, time::Duration};

use ferret_app::{DeclaredDefinitions, TestDefinitions, remove_secrets, skipped_entries};
use hyper::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use warren::{
    operator::{self, Reply, Request},
    platform::real::RealAdminTransport,
};

use super::{
    LiveError, READY_TIMEOUT,
    http_api::{ApiError, ApiResult, HttpApi, read_response},
};

const PATH: &str = "/api/definitions";
const EXPORT_TIMEOUT: Duration = Duration::from_secs(15);
/// How the management API of a cluster is reached. Network faults do not affect these connections.
#[derive(Clone)]
pub(super) enum Management {
    /// The operator ports of Warren nodes.
    Operator(RealAdminTransport, Vec<String>),
    /// HTTP endpoints. Empty if the cluster has no known API.
    Http(Vec<HttpApi>),
}

impl Management {
    /// The definitions of the whole cluster, without password hashes.
    pub(super) async fn export(&self) -> ApiResult {
        let mut export = self.call(Method::GET, PATH, String::new(), EXPORT_TIMEOUT).await?;
        if !export["queues"].is_array() {
            return Err(ApiError::NotAnExport);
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

    /// Imports a scenario's definitions into a cluster that Ferret has started. Returns a line for each skipped entry.
    pub(super) async fn import(&self, declared: &DeclaredDefinitions) -> Result<Vec<String>, LiveError> {
        let Some(TestDefinitions { definitions, mut skipped, .. }) = declared.for_import() else {
            return Ok(Vec::new());
        };
        let query = if matches!(self, Self::Operator(..)) { "?skip-unsupported=true" } else { "" };
        let response = self.call(Method::POST, &format!("{PATH}{query}"), definitions.to_string(), READY_TIMEOUT).await;
        let response = response.map_err(|error| {
            LiveError::io("load `[cluster] definitions`")(io::Error::other(declared.mask(&error.to_string())))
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
                let vhost = entry["vhost"].as_str().unwrap_or_default();
                let name = entry["name"].as_str().unwrap_or_default();
                let is_predeclared = name.is_empty() || name.starts_with("amq.");
                if kind == "exchanges" && is_predeclared {
                    continue;
                }
                let [vhost, name] = [vhost, name].map(|name| utf8_percent_encode(name, NON_ALPHANUMERIC));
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
            Self::Operator(transport, addresses) => {
                let request = Request::Api { method: method.to_string(), path: path.to_owned(), body: body.into() };
                match operator::send_request(transport, addresses, &request, timeout).await {
                    Ok(Reply::Api(status, body)) => read_response(status, &body),
                    Ok(_) => Err(ApiError::NotServed),
                    Err(error) => Err(ApiError::Transport(error.into())),
                }
            }
            Self::Http(apis) => {
                let mut result = Err(ApiError::NoAddress);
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

#[derive(Debug, thiserror::Error)]
pub enum ApiCheckError {
    #[error("cannot check --api: {0}")]
    Runtime(io::Error),
    #[error("cannot read the definitions from --api {api}: {error}. {}", remedy(error))]
    Export { api: HttpApi, error: ApiError },
}

fn remedy(error: &ApiError) -> &'static str {
    match error {
        ApiError::Status { status: 401 | 403, .. } => "Check the login: the user needs the tag `administrator`",
        _ => "Check that this is the address of the management API",
    }
}

/// Checks that the API of `--api` exports definitions.
///
/// # Errors
/// If the API cannot be reached, or refuses the request.
pub fn check_api(api: &HttpApi) -> Result<(), ApiCheckError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(ApiCheckError::Runtime)?;
    let export = runtime.block_on(Management::Http(vec![api.clone()]).export());
    export.map(drop).map_err(|error| ApiCheckError::Export { api: api.clone(), error })
}
