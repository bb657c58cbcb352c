//! Formats the output of `warren ctl status`, `check` and `quorum-status`.

use std::time::Duration;

use serde_json::{Value as Json, json};
use warren::operator::OperatorTransport;

use super::{
    CtlError,
    api::{ApiClient, Response},
    table::{printable, table},
};

/// A new queue has no leader for a moment, and a busy node may answer late. So a problem must show in this many
/// consecutive samples.
const SAMPLES: usize = 3;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct ProblemReport {
    pub(super) text: String,
    pub(super) is_healthy: bool,
}

/// Returns a report of the cluster's problems. With `notes`, it also includes informational findings.
pub(super) async fn problem_report(api: &ApiClient<'_>, notes: bool) -> Result<ProblemReport, CtlError> {
    let mut overview = api.get("/api/overview").await?;
    for _ in 1..SAMPLES {
        if !overview["attention"].as_array().into_iter().flatten().any(|it| it["severity"] == "bad") {
            break;
        }
        api.transport.sleep(SAMPLE_INTERVAL).await;
        overview = api.get("/api/overview").await?;
    }
    let mut text = String::new();
    let mut is_healthy = true;
    for it in overview["attention"].as_array().into_iter().flatten() {
        let is_note = it["severity"] == "note";
        is_healthy &= is_note;
        if notes || !is_note {
            text += &describe(it);
        }
    }
    // A known problem usually explains a failed commit, and the commit check would only add its timeout.
    if is_healthy {
        let problems = commit_problems(api).await;
        is_healthy = problems.is_empty();
        text.insert_str(0, &problems.iter().map(describe).collect::<String>());
    }
    if text.is_empty() {
        text.push_str("nothing needs you\n");
    }
    Ok(ProblemReport { text, is_healthy })
}

/// Runs the commit health check on every node, and returns the problems found.
async fn commit_problems(api: &ApiClient<'_>) -> Vec<Json> {
    let why = match api.request("GET", "/api/health/checks/commits", None).await {
        // An older node does not have this check.
        Ok(Response { status: 200 | 404, .. }) => return Vec::new(),
        Ok(ref response) if let Some(problems) = response.body["problems"].as_array() => return problems.clone(),
        Ok(response) => response.to_error(),
        Err(error) => error,
    };
    vec![
        json!({"text": format!("The commit check did not finish: {why}"), "remedy": "Run it again with --within 10s."}),
    ]
}

fn describe(problem: &Json) -> String {
    let field = |name: &str| printable(problem[name].as_str().unwrap_or_default());
    let queues: Vec<&str> = problem["queues"].as_array().into_iter().flatten().filter_map(Json::as_str).collect();
    let queues = if queues.is_empty() { String::new() } else { format!(": {}", printable(&queues.join(", "))) };
    format!("{}{queues}\n  {}\n", field("text"), field("remedy"))
}

pub(super) async fn nodes(api: &ApiClient<'_>) -> Result<String, CtlError> {
    let nodes = api.get("/api/nodes").await?;
    let row = |node: &Json| {
        let state = match (node["running"] == true, node["being_drained"] == true) {
            (false, _) => "does not answer",
            (true, true) => "out of service",
            (true, false) => "running",
        };
        let minutes = node["uptime"].as_u64().map(|ms| format!("{} min", ms / 60_000));
        let memory = node["mem_used"].as_u64().map(|bytes| format!("{} MB", bytes >> 20));
        json!({
            "node": node["name"], "state": state, "clients": node["connections"], "memory": memory, "up": minutes,
            "version": node["version"],
        })
    };
    let rows: Vec<Json> = nodes.as_array().into_iter().flatten().map(row).collect();
    Ok(table(&rows, &["node", "state", "clients", "memory", "up", "version"]))
}

/// Formats a table of a queue's voters with their roles, states and replication lag.
pub(super) fn members(queue: &Json) -> String {
    let row = |node: &Json| {
        let name = node.as_str().unwrap_or_default();
        let online = queue["online"].as_array().is_some_and(|online| online.contains(node));
        json!({
            "node": node, "role": if queue["leader"] == *node { "leader" } else { "follower" },
            "state": if online { "running" } else { "away" }, "entries behind": queue["behind"][name],
        })
    };
    let rows: Vec<Json> = queue["members"].as_array().into_iter().flatten().map(row).collect();
    table(&rows, &["node", "role", "state", "entries behind"])
}
