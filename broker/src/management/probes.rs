//! The health checks that RabbitMQ 4 added for load balancers and the Kubernetes operator.

use serde_json::{Value as Json, json};
use warren_protocol::compile_pattern;

use super::{Management, health::failed, principal::Principal, response::ApiResponse};
use crate::{
    platform::Platform,
    routing::{MatchBudget, Named, full_name, is_found},
};

impl<P: Platform> Management<P> {
    /// Runs a health check, or returns `None` if it is unknown. Most of these checks need no login, so they read only
    /// local state.
    pub(super) fn probe(&self, check: &[&str]) -> Option<ApiResponse> {
        let (connections, connections_max) = self.server.connection_slots();
        Some(match check {
            ["below-node-connection-limit" | "ready-to-serve-clients"] if connections >= connections_max => {
                failed("node connection limit is reached", &json!({"connections": connections}))
            }
            ["below-node-connection-limit"] => passed(),
            ["is-in-service" | "ready-to-serve-clients"] => self.health("ready"),
            ["reached-target-cluster-size"] => {
                let online = self.cluster.online_count();
                let target = self.cluster.nodes().len();
                let reason = format!("target cluster size not reached: {online} of {target} nodes are online");
                if online < target { failed(&reason, &json!({"online": online, "target": target})) } else { passed() }
            }
            ["metadata-store", "initialized"] | ["metadata-store", "initialized", "with-data"] => {
                match self.cluster.meta().cluster() {
                    Some(_) => passed(),
                    None => failed("this node has not received the cluster's metadata yet", &json!({})),
                }
            }
            _ => return None,
        })
    }

    /// Fails if a replicated queue that the user can see has no leader. `scope` is the rest of the path.
    pub(super) async fn check_leaders(
        &self,
        principal: &Principal,
        scope: &[&str],
    ) -> Result<ApiResponse, ApiResponse> {
        let (vhost, pattern) = match *scope {
            ["all-vhosts"] => (None, ""),
            ["all-vhosts", "pattern", pattern] => (None, pattern),
            ["vhost", vhost] => (Some(vhost), ""),
            ["vhost", vhost, "pattern", pattern] => (Some(vhost), pattern),
            _ => return Err(ApiResponse::not_found()),
        };
        let pattern = compile_pattern(pattern)
            .map_err(|error| ApiResponse::bad_request(format!("the pattern is not a regular expression: {error}")))?;
        let mut queues = self.queues(vhost, None).await;
        queues.retain(|queue| queue["leader"].is_null() && principal.can_see(queue, self.cluster.meta().access()));
        let budget = MatchBudget::for_one_request();
        queues.retain(|it| !budget.is_spent() && it["name"].as_str().is_some_and(|name| is_found(&pattern, name)));
        if budget.is_spent() {
            return Err(ApiResponse::bad_request("the pattern is too costly to match: use a simpler one"));
        }
        if queues.is_empty() {
            return Ok(passed());
        }
        let queues: Vec<Json> = queues.iter().map(affected_queue).collect();
        Ok(failed("Detected quorum queues without an elected leader", &json!({"queues": queues})))
    }
}

/// Describes a replicated queue for the response of a failed health check.
pub(super) fn affected_queue(queue: &Json) -> Json {
    let [vhost, name] = ["vhost", "name"].map(|field| queue[field].as_str().unwrap_or_default());
    let readable_name = format!("queue {}", Named(&full_name(vhost, name)));
    json!({"name": name, "readable_name": readable_name, "virtual_host": vhost, "type": "quorum"})
}

fn passed() -> ApiResponse {
    ApiResponse::json(&json!({"status": "ok"}))
}
