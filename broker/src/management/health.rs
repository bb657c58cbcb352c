//! Health checks for load balancers and orchestrators, including those of RabbitMQ's API.

use std::time::Duration;

use hyper::StatusCode;
use serde_json::{Value as Json, json};

use super::{
    Management, objects::is_quorum_critical, principal::Principal, probes::affected_queue, request::ApiRequest,
    response::ApiResponse, values,
};
use crate::{
    cluster::ResourceAlarm,
    platform::{GroupId, NodeId, Platform},
};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The queue that `aliveness-test` uses to test a virtual host.
const ALIVENESS_QUEUE: &str = "aliveness-test";

impl<P: Platform> Management<P> {
    /// Serves `/health/live`, which always passes, and `/health/ready`. A node is ready if it accepts clients, the
    /// metadata has a leader, and its definitions import has not failed.
    pub(super) fn health(&self, check: &str) -> ApiResponse {
        let ready = || self.server.is_open() && self.cluster.has_leader(GroupId::META);
        match check {
            "live" => ApiResponse::json(&json!({"status": "ok"})),
            "ready" if self.import.failed.get() > 0 => {
                failed("the import of this node's definitions failed: its log lists the entries", &json!({}))
            }
            "ready" if ready() => ApiResponse::json(&json!({"status": "ok"})),
            "ready" if self.cluster.is_leaving() => failed("this node is out of service", &json!({})),
            "ready" => {
                failed("this node has not caught up with its cluster, or the cluster has no majority", &json!({}))
            }
            _ => ApiResponse::not_found(),
        }
    }

    pub(super) async fn check(&self, principal: &Principal, check: &[&str]) -> Result<ApiResponse, ApiResponse> {
        let ok = || Ok(ApiResponse::json(&json!({"status": "ok"})));
        let ports = || self.amqp_addresses.iter().filter_map(|address| address.rsplit_once(':')?.1.parse::<u16>().ok());
        let shortage = self.cluster.resource_alarm(self.server.config.contents_alarm());
        match check {
            ["alarms" | "local-alarms"] if let Some(shortage) = shortage => {
                let alarms = self.alarms(shortage).await;
                Ok(failed("There are alarms in effect in the cluster", &json!({"alarms": alarms})))
            }
            ["protocol-listener", protocol] if !self.server.is_open() => {
                Ok(failed("this node does not accept clients", &json!({"missing": protocol, "protocols": []})))
            }
            ["virtual-hosts"] if !self.server.is_open() => Ok(failed("this node does not accept clients", &json!({}))),
            ["alarms" | "local-alarms" | "virtual-hosts" | "node-is-mirror-sync-critical"] => ok(),
            ["port-listener", port] if self.server.is_open() && ports().any(|open| open.to_string() == *port) => ok(),
            ["port-listener", port] => {
                let missing = port.parse::<u16>().map_or_else(|_| json!(port), Json::from);
                Ok(failed("No active listener", &json!({"missing": missing, "ports": ports().collect::<Vec<_>>()})))
            }
            ["protocol-listener", names] if names.split(',').all(|name| matches!(name, "amqp" | "amqp091")) => ok(),
            ["protocol-listener", protocol] => {
                Ok(failed("No active listener", &json!({"missing": protocol, "protocols": ["amqp"]})))
            }
            ["quorum-queues-without-elected-leaders", scope @ ..] => self.check_leaders(principal, scope).await,
            ["commits"] => Ok(self.check_commits(principal).await),
            ["local-commits"] => Ok(self.check_local_commits(principal).await),
            ["certificate-expiration", within, unit] => self.check_certificates(within, unit),
            ["node-is-quorum-critical"] => {
                let mut critical = self.quorum_critical_queues().await;
                if critical.is_empty() {
                    return ok();
                }
                critical.retain(|queue| {
                    principal.can_see(&json!({"vhost": queue["virtual_host"]}), self.cluster.meta().access())
                });
                Ok(failed(
                    "There are quorum queues that would lose their quorum if the target node is shut down",
                    &json!({"queues": critical}),
                ))
            }
            _ => self.probe(check).ok_or_else(ApiResponse::not_found),
        }
    }

    /// Lists the resource alarms that cause `shortage`. Low disk space on any node blocks this node's publishers.
    async fn alarms(&self, shortage: ResourceAlarm) -> Vec<Json> {
        let mut nodes = Vec::new();
        let resource = match shortage {
            ResourceAlarm::Memory => "memory",
            ResourceAlarm::Disk => {
                nodes.extend(self.view().await.reports.values().filter(|it| it.disk_is_low).map(|it| it.node));
                "disk"
            }
            ResourceAlarm::SplitBrain => "older cluster",
        };
        if nodes.is_empty() {
            nodes.push(self.cluster.session().node);
        }
        nodes.iter().map(|node| json!({"node": node.to_string(), "resource": resource})).collect()
    }

    /// Fails the health check if a TLS certificate served to clients expires within the given period.
    fn check_certificates(&self, within: &str, unit: &str) -> Result<ApiResponse, ApiResponse> {
        let days = match unit {
            "days" => 1,
            "weeks" => 7,
            "months" => 30,
            "years" => 365,
            _ => {
                return Err(ApiResponse::bad_request(format!("unknown unit {unit}: use days, weeks, months or years")));
            }
        };
        let within = within.parse::<u32>().ok().filter(|within| *within > 0);
        let within = within.ok_or_else(|| ApiResponse::bad_request("the period must be a positive integer"))?;
        let latest = self.cluster.platform().wall() + DAY * within.saturating_mul(days);
        match self.cluster.platform().certificates_end() {
            Some(end) if end <= latest => {
                let node = self.cluster.session().node.to_string();
                let expired = json!([{"name": node, "certfile_expires_on": end.as_secs()}]);
                Ok(failed("Certificates expiring", &json!({"expired": expired})))
            }
            _ => Ok(ApiResponse::json(&json!({"status": "ok"}))),
        }
    }

    /// Returns the queues that would lose their majority without this node.
    async fn quorum_critical_queues(&self) -> Vec<Json> {
        let own = self.cluster.session().node;
        let nodes = self.cluster.nodes().len();
        let queues = self.queues(None, None).await;
        let online = |queue: &Json, node: NodeId| {
            queue["online"].as_array().is_some_and(|nodes| nodes.iter().any(|it| *it == node.to_string()))
        };
        let needed =
            |queue: &&Json| queue["type"] == "quorum" && online(queue, own) && is_quorum_critical(queue, nodes);
        queues.iter().filter(needed).map(affected_queue).collect()
    }

    /// Runs the aliveness test: publishes a message and fetches it again.
    pub(super) async fn aliveness(&self, request: &ApiRequest, vhost: &str) -> Result<ApiResponse, ApiResponse> {
        self.declare_queue(&request.with_body(&json!({"durable": false})), vhost, ALIVENESS_QUEUE).await?;
        let message = json!({"routing_key": ALIVENESS_QUEUE, "payload": "test_message", "properties": {}});
        self.publish(&request.with_body(&message), vhost, super::api::DEFAULT_EXCHANGE).await?;
        let got =
            self.get(&request.with_body(&json!({"ackmode": "ack_requeue_false"})), vhost, ALIVENESS_QUEUE).await?;
        if got.body.starts_with(b"[{") {
            Ok(ApiResponse::json(&json!({"status": "ok"})))
        } else {
            Ok(failed("the test message was published but not received", &json!({})))
        }
    }
}

pub(super) fn failed(reason: &str, details: &Json) -> ApiResponse {
    let json = values::merge(json!({"status": "failed", "reason": reason}), details);
    ApiResponse { status: StatusCode::SERVICE_UNAVAILABLE, ..ApiResponse::json(&json) }
}
