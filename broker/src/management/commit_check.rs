//! The health checks `local-commits` and `commits`: whether this node, or every node, can commit.
//!
//! Each check costs one entry of the metadata log for each node, so `/api/overview` and `/health/ready` do not run it.

use std::time::Duration;

use serde_json::{Value as Json, json};

use super::{Management, health::failed, principal::Principal, response::ApiResponse};
use crate::{
    operator::{Reply, Request},
    platform::{NodeId, Platform},
    routing::Named,
};

/// How long the check waits for a commit. This exceeds the duration of a leader election under load.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait for another node's result: longer than [`COMMIT_TIMEOUT`], and shorter than the timeout of an
/// operator request.
const REPLY_TIMEOUT: Duration = Duration::from_secs(6);

/// The maximum number of queues named in one problem.
const NAMED_MAX: usize = 5;

impl<P: Platform> Management<P> {
    pub(super) async fn check_local_commits(&self, principal: &Principal) -> ApiResponse {
        check_response(self.commit_problems().await, principal)
    }

    pub(super) async fn check_commits(&self, principal: &Principal) -> ApiResponse {
        let path = "/api/health/checks/local-commits".to_owned();
        let request = Request::Api { method: "GET".to_owned(), path, body: Vec::new() };
        let (mut problems, replies) =
            tokio::join!(self.commit_problems(), self.query_peers_within(&request, REPLY_TIMEOUT));
        for node in self.cluster.nodes().into_iter().filter(|node| *node != self.cluster.session().node) {
            match replies.iter().find(|(from, _)| *from == node).map(|(_, reply)| reply) {
                // An older node does not have this check.
                Some(Reply::Api(200 | 404, _)) => {}
                Some(Reply::Api(_, body))
                    if let Ok(Json::Object(mut body)) = serde_json::from_slice(body)
                        && let Some(Json::Array(found)) = body.remove("problems") =>
                {
                    problems.extend(found);
                }
                _ => problems.push(problem(format!("{node} does not answer the commit check"), "Read its log.")),
            }
        }
        check_response(problems, principal)
    }

    async fn commit_problems(&self) -> Vec<Json> {
        let node = self.cluster.session().node;
        let progress = self.cluster.probe_progress(COMMIT_TIMEOUT).await;
        let mut problems = Vec::new();
        if !progress.metadata_commits {
            problems.push(problem(
                format!("{node} could not commit a metadata change within {COMMIT_TIMEOUT:?}"),
                "Check its log, its disk, and its links to the other nodes.",
            ));
        }
        if !progress.stalled_queues.is_empty() {
            let count = progress.stalled_queues.len();
            let queues = if count == 1 { "1 queue".to_owned() } else { format!("{count} queues") };
            let mut stalled = problem(
                format!("{node} has waited more than {COMMIT_TIMEOUT:?} for {queues} to commit"),
                "Check the disks and links of the voters: warren ctl quorum-status QUEUE.",
            );
            let names = progress.stalled_queues.iter().take(NAMED_MAX);
            stalled["queues"] = names.map(|name| Named(name).to_string()).collect();
            problems.push(stalled);
        }
        if !progress.silent_peers.is_empty() {
            let peers: Vec<String> = progress.silent_peers.iter().map(NodeId::to_string).collect();
            problems.push(problem(
                format!("{node} receives nothing from {}", peers.join(", ")),
                "Check the network between these nodes, in both directions.",
            ));
        }
        problems
    }
}

fn problem(text: String, remedy: &str) -> Json {
    json!({"text": text, "remedy": remedy})
}

/// Builds the check's response. Only administrators see queue names, because the queues can be in any virtual host.
fn check_response(mut problems: Vec<Json>, principal: &Principal) -> ApiResponse {
    if problems.is_empty() {
        return ApiResponse::json(&json!({"status": "ok"}));
    }
    for problem in problems.iter_mut().filter_map(Json::as_object_mut).filter(|_| !principal.is_administrator()) {
        problem.remove("queues");
    }
    let texts: Vec<&str> = problems.iter().filter_map(|problem| problem["text"].as_str()).collect();
    failed(&texts.join("; "), &json!({"problems": problems}))
}
