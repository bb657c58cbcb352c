//! Combines the answers of the nodes into the state of the cluster. `state.erl` answers in each node.

use std::{cmp::Reverse, collections::BTreeMap};

use ferret_events::releases::Version;
use ferret_rabbitmq::leaders::node_id;
use ferret_record::{ClusterState, MetadataStore, NodeService, ReportedNode, ReportedQueue, ReportedQueueType};
use ferret_scenario::{QueueKind, rabbitmq::ExportedQueue};
use ferret_sim::LogLine;
use serde::Deserialize;
use serde_json::Value;
use warren_platform::NodeId;

/// A longer reason for a failed boot is cut. The node's log has all of it.
const REASON_CHARACTERS_MAX: usize = 300;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct NodeAnswer {
    service: NodeService,
    store: Option<MetadataStore>,
    members: Vec<String>,
    partitions: Vec<String>,
    alarms: Vec<String>,
    disabled_flags: Vec<String>,
    queues: Vec<QueueAnswer>,
}

#[derive(Deserialize)]
struct QueueAnswer {
    name: String,
    vhost: String,
    #[serde(rename = "type")]
    kind: ReportedQueueType,
    policy: Option<String>,
    definition: ExportedQueue,
    #[serde(default)]
    exchanges: Vec<String>,
    replicas: Vec<String>,
    /// Whether the answering node runs a replica.
    runs_here: bool,
}

/// The answers to one request.
#[derive(Default)]
pub(super) struct StateReading {
    nodes: BTreeMap<NodeId, ReportedNode>,
    queues: BTreeMap<NodeId, Vec<QueueAnswer>>,
}

impl StateReading {
    /// `known` has what Ferret knows without the node. It stands until the node answers.
    pub fn add_node(&mut self, id: NodeId, known: ReportedNode) {
        self.nodes.insert(id, known);
    }

    pub fn add_answer(&mut self, id: NodeId, answer: NodeAnswer) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.service = answer.service;
        node.store = answer.store;
        node.members = short_names(&answer.members);
        node.partitions = short_names(&answer.partitions);
        node.alarms = answer.alarms;
        node.disabled_flags = answer.disabled_flags;
        self.queues.insert(id, answer.queues);
    }

    pub fn is_complete(&self) -> bool {
        self.nodes.values().all(|node| node.service != NodeService::Silent)
    }

    pub fn state(&self) -> ClusterState {
        // The nodes can disagree, for example if one has formed another cluster. The largest cluster describes a queue.
        let mut listings: Vec<_> = self.queues.iter().collect();
        listings.sort_by_key(|(node, _)| Reverse(self.nodes[node].members.len()));

        let mut queues: BTreeMap<(&str, &str), ReportedQueue> = BTreeMap::new();
        for (node, listing) in listings {
            let release = Version::parse(&self.nodes[node].version);
            for answer in listing {
                let queue = queues.entry((&answer.vhost, &answer.name)).or_insert_with(|| describe(answer, release));
                let name = node.to_string();
                if answer.runs_here && short_names(&answer.replicas).contains(&name) && queue.replicas.contains(&name) {
                    queue.running.push(name);
                    queue.running.sort_unstable();
                }
            }
        }
        ClusterState { nodes: self.nodes.values().cloned().collect(), queues: queues.into_values().collect() }
    }
}

fn describe(answer: &QueueAnswer, release: Version) -> ReportedQueue {
    let kind = QueueKind::from_name(answer.kind.name()).unwrap_or_default();
    let mut effective = answer.definition.effective(kind, release.into());
    // The type and the replicas have these.
    effective.remove("x-queue-type");
    effective.remove("x-quorum-initial-group-size");

    let setting = |(key, value): (String, Value)| {
        let text =
            if let Some(text) = value.as_str().filter(|it| !it.is_empty()) { text.into() } else { value.to_string() };
        (key.strip_prefix("x-").unwrap_or(&key).to_owned(), text)
    };
    ReportedQueue {
        name: answer.name.clone(),
        vhost: answer.vhost.clone(),
        kind: answer.kind,
        policy: answer.policy.clone(),
        settings: effective.into_iter().map(setting).collect::<BTreeMap<_, _>>(),
        exchanges: answer.exchanges.clone(),
        replicas: short_names(&answer.replicas),
        running: Vec::new(),
    }
}

/// Returns `n1` for `n1@localhost`.
fn short_names(names: &[String]) -> Vec<String> {
    names.iter().map(|name| node_id(name).map_or_else(|| name.clone(), |node| node.to_string())).collect()
}

/// Returns the paragraph after `BOOT FAILED` in the log of one boot, on one line.
pub(super) fn boot_failure(log: &[LogLine]) -> Option<String> {
    let banner = log.iter().position(|line| line.text.starts_with('<') && line.text.ends_with("BOOT FAILED"))?;

    // Each line begins with the Erlang process that has logged it. The node also prints the text without that.
    let (process, _) = log[banner].text.split_once(' ')?;
    let lines = log[banner + 1..].iter().filter_map(|line| line.text.strip_prefix(process)).map(str::trim);
    let paragraph = lines.skip_while(|line| line.chars().all(|it| it == '=')).take_while(|line| !line.is_empty());

    let mut reason = Vec::from_iter(paragraph).join(" ");
    if let Some((end, _)) = reason.char_indices().nth(REASON_CHARACTERS_MAX) {
        reason.replace_range(end.., "…");
    }
    (!reason.is_empty()).then_some(reason)
}

#[cfg(test)]
mod tests {
    use ferret_events::Nanos;
    use ferret_sim::MachineId;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_reason_of_a_failed_boot_is_the_paragraph_after_the_banner() {
        let texts = [
            "BOOT FAILED",
            "<0.9.0> BOOT FAILED",
            "<0.9.0> ===========",
            "===========",
            "<0.9.0> Error during startup: {error,",
            "<0.9.0>                        eio}",
            "<0.9.0>",
            "<0.9.0> something else",
        ];
        let log = texts.map(|text| LogLine { at: Nanos(0), machine: MachineId(0), level: "ERROR", text: text.into() });
        assert_eq!(boot_failure(&log).as_deref(), Some("Error during startup: {error, eio}"));
        assert_eq!(boot_failure(&log[2..]), None);
    }

    #[test]
    fn a_replica_runs_only_if_its_own_node_says_so() {
        let mut reading = StateReading::default();
        for (id, runs_here) in [(1, true), (2, false)] {
            let replicas = ["n1@localhost", "n2@localhost", "n3@localhost"];
            let queue = json!({
                "name": "q", "vhost": "/", "type": "quorum", "definition": {}, "replicas": replicas, "runs_here": runs_here
            });
            let answer = serde_json::from_value(json!({ "service": "serving", "queues": [queue] })).unwrap();
            reading.add_node(NodeId(id), ReportedNode::default());
            assert!(!reading.is_complete());
            reading.add_answer(NodeId(id), answer);
        }

        let state = reading.state();
        assert_eq!(state.queues[0].running, ["n1"]);
        assert!(!state.queues[0].can_serve());
    }
}
