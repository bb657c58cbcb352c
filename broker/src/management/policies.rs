//! The policy endpoints of the management API.

use serde_json::{Value as Json, json};

use super::{
    Management,
    changes::{created, no_content, short_string},
    request::ApiRequest,
    response::ApiResponse,
    values,
};
use crate::{
    platform::Platform,
    routing::{AppliesTo, MetaOperation, Policy, PolicyKey},
};

/// The `apply-to` values of a policy, with RabbitMQ's names.
const APPLIES_TO: [(AppliesTo, &str); 5] = [
    (AppliesTo::All, "all"),
    (AppliesTo::Queues, "queues"),
    (AppliesTo::Exchanges, "exchanges"),
    (AppliesTo::QuorumQueues, "quorum_queues"),
    (AppliesTo::ClassicQueues, "classic_queues"),
];

impl<P: Platform> Management<P> {
    /// Lists either the operator policies or the ordinary policies, ordered by virtual host and name.
    pub(super) fn policies(&self, operator: bool) -> Vec<Json> {
        let meta = self.cluster.meta();
        let of_kind = meta.policies().iter().filter(|(key, _)| key.operator == operator);
        of_kind
            .map(|(key, policy)| {
                let applies_to = APPLIES_TO.iter().find(|(kind, _)| *kind == policy.applies_to).map(|(_, name)| name);
                json!({
                    "vhost": key.vhost, "name": key.name, "pattern": policy.pattern, "apply-to": applies_to,
                    "definition": values::arguments(&policy.definition), "priority": policy.priority,
                })
            })
            .collect()
    }

    pub(super) async fn put_policy(&self, request: &ApiRequest, key: PolicyKey) -> Result<ApiResponse, ApiResponse> {
        short_string(&key.name)?;
        self.check_vhost(&key.vhost)?;
        let policy = policy(&request.json()?, key.operator)?;
        let known = self.cluster.meta().policies().iter().any(|(other, _)| *other == key);
        self.change_policy(key, Some(policy)).await?;
        Ok(created(!known))
    }

    pub(super) async fn delete_policy(&self, key: PolicyKey) -> Result<ApiResponse, ApiResponse> {
        if !self.cluster.meta().policies().iter().any(|(other, _)| *other == key) {
            return Err(ApiResponse::not_found());
        }
        self.change_policy(key, None).await?;
        Ok(no_content())
    }

    pub(super) async fn change_policy(&self, key: PolicyKey, policy: Option<Policy>) -> Result<(), ApiResponse> {
        let changed = self.cluster.change(MetaOperation::SetPolicy { key, policy }).await;
        changed.map_err(|refusal| ApiResponse::bad_request(refusal.text))
    }
}

/// Parses and validates a policy from a request body or a definitions file.
pub(super) fn policy(body: &Json, operator: bool) -> Result<Policy, ApiResponse> {
    let pattern = body["pattern"].as_str().ok_or_else(|| ApiResponse::bad_request("pattern is missing"))?.to_owned();
    let applies_to = match body["apply-to"].as_str() {
        None | Some("") => AppliesTo::default(),
        Some(name) => {
            let known = APPLIES_TO.iter().find(|(_, known)| *known == name).map(|(kind, _)| *kind);
            known.ok_or_else(|| {
                let known = APPLIES_TO.map(|(_, name)| name).join(", ");
                ApiResponse::bad_request(format!("apply-to must be one of {known}, not '{name}'"))
            })?
        }
    };
    let priority = match &body["priority"] {
        Json::Null => 0,
        Json::String(text) => text.parse().map_err(|_| ApiResponse::bad_request("priority must be an integer"))?,
        number => number.as_i64().ok_or_else(|| ApiResponse::bad_request("priority must be an integer"))?,
    };
    let definition = match &body["definition"] {
        // `rabbitmqctl export_definitions` writes the definition of an operator policy as a list of pairs.
        Json::Array(pairs) => {
            let pairs = pairs.iter().filter_map(|pair| Some((pair[0].as_str()?.to_owned(), pair[1].clone())));
            values::to_arguments(&Json::Object(pairs.collect()))?
        }
        definition => values::to_arguments(definition)?,
    };
    let policy = Policy { pattern, applies_to, priority, definition };
    match policy.check(operator) {
        Ok(()) => Ok(policy),
        Err(refusal) => Err(ApiResponse::bad_request(format!("Validation failed\n\n{}", refusal.text))),
    }
}
