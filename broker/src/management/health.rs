//! Health checks for load balancers and orchestrators, including those of RabbitMQ's API.

use std::time::Duration;

use hyper::StatusCode;
use serde_json::{Value as Json, json};

use super::{
    Management, answer::Answer, authority::Authority, objects::has_nobody_to_spare, probes::affected_queue,
    request::Asked, values,
};
use crate::{
    cluster::Shortage,
    platform::{GroupId, NodeId, Platform},
};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The queue that `aliveness-test` uses to test a virtual host.
const ALIVENESS: &str = "aliveness-test";

impl<P: Platform> Management<P> {
    /// Serves `/health/live`, which always passes, and `/health/ready`. A node is ready if it accepts clients, the
    /// metadata has a leader, and its definitions import has not failed.
    pub(super) fn health(&self, check: &str) -> Answer {
        let ready = || self.server.is_open() && self.cluster.has_leader(GroupId::META);
        match check {
            "live" => Answer::json(&json!({"status": "ok"})),
            "ready" if self.import.failed.get() > 0 => {
                failed("the import of this node's definitions failed: its log lists the entries", &json!({}))
            }
            "ready" if ready() => Answer::json(&json!({"status": "ok"})),
            "ready" if self.cluster.is_leaving() => failed("this node is out of service", &json!({})),
            "ready" => {
                failed("this node has not caught up with its cluster, or the cluster has no majority", &json!({}))
            }
            _ => Answer::not_found(),
        }
    }

    pub(super) async fn check(&self, by: &Authority, check: &[&str]) -> Result<Answer, Answer> {
        let ok = || Ok(Answer::json(&json!({"status": "ok"})));
        let ports = || self.listens.iter().filter_map(|address| address.rsplit_once(':')?.1.parse::<u16>().ok());
        let shortage = self.cluster.shortage(self.server.config.contents_alarm());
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
            ["quorum-queues-without-elected-leaders", scope @ ..] => self.check_leaders(by, scope).await,
            ["commits"] => Ok(self.check_commits(by).await),
            ["local-commits"] => Ok(self.check_local_commits(by).await),
            ["certificate-expiration", within, unit] => self.check_certificates(within, unit),
            ["node-is-quorum-critical"] => {
                let mut critical = self.needed_here().await;
                if critical.is_empty() {
                    return ok();
                }
                critical
                    .retain(|queue| by.sees(&json!({"vhost": queue["virtual_host"]}), self.cluster.meta().access()));
                Ok(failed(
                    "There are quorum queues that would lose their quorum if the target node is shut down",
                    &json!({"queues": critical}),
                ))
            }
            _ => self.probe(check).ok_or_else(Answer::not_found),
        }
    }

    /// Lists the resource alarms that cause `shortage`. Low disk space on any node blocks this node's publishers.
    async fn alarms(&self, shortage: Shortage) -> Vec<Json> {
        let mut nodes = Vec::new();
        let resource = match shortage {
            Shortage::Memory => "memory",
            Shortage::Disk => {
                nodes.extend(self.view().await.reports.values().filter(|it| it.disk_is_low).map(|it| it.node));
                "disk"
            }
            Shortage::Veto => "older cluster",
        };
        if nodes.is_empty() {
            nodes.push(self.cluster.session().node);
        }
        nodes.iter().map(|node| json!({"node": node.to_string(), "resource": resource})).collect()
    }

    /// Fails the health check if a TLS certificate served to clients expires within the given period.
    fn check_certificates(&self, within: &str, unit: &str) -> Result<Answer, Answer> {
        let days = match unit {
            "days" => 1,
            "weeks" => 7,
            "months" => 30,
            "years" => 365,
            _ => return Err(Answer::bad_request(format!("unknown unit {unit}: use days, weeks, months or years"))),
        };
        let within = within.parse::<u32>().ok().filter(|within| *within > 0);
        let within = within.ok_or_else(|| Answer::bad_request("the period must be a positive integer"))?;
        let latest = self.cluster.platform().wall() + DAY * within.saturating_mul(days);
        match self.cluster.platform().certificates_end() {
            Some(end) if end <= latest => {
                let node = self.cluster.session().node.to_string();
                let expired = json!([{"name": node, "certfile_expires_on": end.as_secs()}]);
                Ok(failed("Certificates expiring", &json!({"expired": expired})))
            }
            _ => Ok(Answer::json(&json!({"status": "ok"}))),
        }
    }

    /// Returns the queues that would lose their majority without this node.
    async fn needed_here(&self) -> Vec<Json> {
        let (own, nodes) = (self.cluster.session().node, self.cluster.nodes().len());
        let queues = self.queues(None, None).await;
        let online = |queue: &Json, node: NodeId| {
            queue["online"].as_array().is_some_and(|nodes| nodes.iter().any(|it| *it == node.to_string()))
        };
        let needed =
            |queue: &&Json| queue["type"] == "quorum" && online(queue, own) && has_nobody_to_spare(queue, nodes);
        queues.iter().filter(needed).map(affected_queue).collect()
    }

    /// Runs the aliveness test: publishes a message and fetches it again.
    pub(super) async fn aliveness(&self, asked: &Asked, vhost: &str) -> Result<Answer, Answer> {
        self.declare_queue(&asked.with(&json!({"durable": false})), vhost, ALIVENESS).await?;
        let message = json!({"routing_key": ALIVENESS, "payload": "test_message", "properties": {}});
        self.publish(&asked.with(&message), vhost, super::api::DEFAULT_EXCHANGE).await?;
        let got = self.get(&asked.with(&json!({"ackmode": "ack_requeue_false"})), vhost, ALIVENESS).await?;
        if got.body.starts_with(b"[{") {
            Ok(Answer::json(&json!({"status": "ok"})))
        } else {
            Ok(failed("the test message was published but not received", &json!({})))
        }
    }
}

pub(super) fn failed(reason: &str, more: &Json) -> Answer {
    let json = values::extended(json!({"status": "failed", "reason": reason}), more);
    Answer { status: StatusCode::SERVICE_UNAVAILABLE, ..Answer::json(&json) }
}
