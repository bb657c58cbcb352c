//! Finds cluster problems that need an operator, most severe first. Each has a description and a remedy.

use serde_json::{Value as Json, json};

use super::{cluster_view::ClusterView, objects::is_quorum_critical};
use crate::{amqp::AmqpConfig, cluster::ack_progress::STALL_MIN, routing::GROUP_SIZE};

/// A queue without consumers is reported once it has this many messages.
const UNCONSUMED_MESSAGES_MIN: u64 = 1;

/// The maximum number of queues named in one problem.
const NAMED_QUEUES_MAX: usize = 5;

/// Replaces the name of a queue that the user may not see.
pub(super) const HIDDEN: &str = "(hidden)";

/// The remedy for a missing leader when some nodes are unreachable.
const REMEDY_START_NODES: &str = "Start the unreachable nodes: electing a leader needs a majority.";
const REMEDY_LOST_DISKS: &str = "All nodes respond. If this persists, most voters have lost their disks, and the data on them may be gone: See \
     docs/warren/recover.md.";

/// The remedy when two clusters have the same founders. This happens if the second was bootstrapped while no member of
/// the first was reachable.
const REMEDY_TWO_CLUSTERS: &str = "Stop publishing until you know which cluster has your data. Stop the nodes of the other one, empty their data \
     folders and restart them to rejoin.";

const IMPORT_FAILED: &str = "Its log lists the entries. Create the missing objects, or restart it with a corrected file \
                             or --skip-unsupported.";
const IMPORT_WAITS: &str = "Its log lists the entries. They are imported once all members are upgraded and reachable.";

pub(super) fn find(view: &ClusterView, queues: &[Json], config: &AmqpConfig) -> Vec<Json> {
    let named = |wanted: &dyn Fn(&Json) -> bool| {
        let all: Vec<&str> =
            queues.iter().filter(|queue| wanted(queue)).filter_map(|queue| queue["name"].as_str()).collect();
        let more = all.len().saturating_sub(NAMED_QUEUES_MAX);
        let mut text = all.iter().take(NAMED_QUEUES_MAX).copied().collect::<Vec<_>>().join(", ");
        if more > 0 {
            text.push_str(&format!(" and {more} more"));
        }
        (all.len(), text)
    };
    let nodes = view.members.len();
    let mut found = Vec::new();
    let mut add_problem = |severity: &str, text: String, remedy: &str| {
        found.push(json!({"severity": severity, "text": text, "remedy": remedy}));
    };
    let unreachable: Vec<String> = view.unreachable().map(|node| node.to_string()).collect();
    let remedy = if unreachable.is_empty() { REMEDY_LOST_DISKS } else { REMEDY_START_NODES };
    if view.leaderless {
        let text =
            "The cluster has no leader: nothing can be declared, and nodes that have just started refuse clients";
        add_problem("bad", text.to_owned(), remedy);
    }
    let (count, names) = named(&|queue| queue["state"] != "running");
    if count > 0 {
        add_problem("bad", format!("{} no leader: {names}", count_with_verb(count, "queue")), remedy);
    }
    if !unreachable.is_empty() {
        add_problem(
            "bad",
            format!(
                "{} not answer: {}",
                if unreachable.len() == 1 {
                    "1 node does".to_owned()
                } else {
                    format!("{} nodes do", unreachable.len())
                },
                unreachable.join(", ")
            ),
            if 2 * unreachable.len() < view.members.len() {
                "Restart the node, or remove it permanently: warren ctl remove-member --node NODE."
            } else {
                "Restart these nodes: the remaining nodes are not a majority."
            },
        );
    }
    let has_leaders = count == 0 && !view.leaderless;
    for (node, details) in view.details.iter().filter(|(node, _)| !view.drained.contains(node)) {
        let clients = details["node"]["sockets_used"].as_u64();
        let limit = details["node"]["sockets_total"].as_u64();
        if details["accepts_clients"] == false {
            let remedy =
                "It has not caught up with the cluster, or is loading definitions. If this lasts, read its log.";
            add_problem("bad", format!("{node} does not accept clients"), remedy);
        } else if has_leaders && details["groups_without_leader"].as_u64() > Some(0) {
            add_problem(
                "bad",
                format!("{node} cannot reach the leaders of some queues"),
                "Check its links to the other nodes.",
            );
        } else if limit.is_some() && clients >= limit {
            add_problem(
                "bad",
                format!("{node} is at its connection limit"),
                "Raise --max-connections or the limit on open files.",
            );
        }
    }
    for (node, details) in &view.details {
        if details["definitions"]["failed"].as_u64() > Some(0) {
            add_problem("bad", format!("The import of --definitions failed on {node}"), IMPORT_FAILED);
        } else if details["definitions"]["waiting"].as_u64() > Some(0) {
            add_problem("warn", format!("The import of --definitions is incomplete on {node}"), IMPORT_WAITS);
        }
    }
    if !view.other_cluster_nodes.is_empty() {
        let other_cluster = view.other_cluster_nodes.iter().map(|node| node.to_string()).collect::<Vec<_>>().join(", ");
        add_problem(
            "bad",
            format!("Another cluster with the same founders exists: {other_cluster}"),
            REMEDY_TWO_CLUSTERS,
        );
    }
    let drained: Vec<String> = view.drained.iter().map(|node| node.to_string()).collect();
    if !drained.is_empty() {
        let all = view.reports.keys().all(|node| view.drained.contains(node));
        add_problem(
            if all { "bad" } else { "warn" },
            format!("Out of service: {}", if all { "every node that runs".to_owned() } else { drained.join(", ") }),
            "After maintenance, return the node to service: warren ctl revive --node NODE.",
        );
    }
    let contents_max_used = view.reports.values().map(|report| report.contents).max().unwrap_or(0);
    if contents_max_used > config.contents_alarm() {
        add_problem(
            "bad",
            format!(
                "Publishers are blocked: messages use {} MB of memory (limit {} MB)",
                contents_max_used >> 20,
                config.contents_max >> 20
            ),
            "Start consumers, purge unneeded queues, or raise --memory.",
        );
    }
    let full: Vec<String> =
        view.reports.values().filter(|report| report.disk_is_low).map(|report| report.node.to_string()).collect();
    if !full.is_empty() {
        add_problem(
            "bad",
            format!("Publishers are blocked: disk space is low on {}", full.join(", ")),
            "Start consumers, purge unneeded queues, or free disk space.",
        );
    }
    let (count, names) = named(&|queue| {
        queue["state"] == "running" && queue["online"] != queue["members"] && is_quorum_critical(queue, nodes)
    });
    if count > 0 {
        add_problem(
            "warn",
            format!("{} no member to spare: {names}", count_with_verb(count, "queue")),
            "One more node failure makes the queue unavailable. Restart the failed nodes.",
        );
    }
    // Do not report queues that were declared with a group size of 1.
    let single_voter = |queue: &Json| {
        queue["type"] == "quorum"
            && queue["members"].as_array().is_some_and(|members| members.len() == 1)
            && queue["arguments"][GROUP_SIZE] != 1
    };
    let (count, names) = named(&|queue| nodes > 1 && single_voter(queue));
    if count > 0 {
        add_problem(
            "warn",
            format!("{} only one voter: {names}", count_with_verb(count, "queue")),
            "The queue is unavailable if that node fails. Add a voter: warren ctl grow-queue --all --node NODE.",
        );
    }
    let blocked =
        view.reports.values().flat_map(|report| &report.connections).filter(|connection| connection.blocked).count();
    // Backpressure is normal under load. Resource alarms and stalled queues are reported separately.
    if blocked > 0 {
        add_problem(
            "note",
            format!(
                "{} blocked by backpressure",
                if blocked == 1 { "1 client is".to_owned() } else { format!("{blocked} clients are") }
            ),
            "A queue is not keeping up with its publishers.",
        );
    }
    let (count, names) =
        named(&|queue| queue["consumers"] == 0 && queue["messages"].as_u64() >= Some(UNCONSUMED_MESSAGES_MIN));
    if count > 0 {
        add_problem(
            "note",
            format!("{} messages and no consumers: {names}", count_with_verb(count, "queue")),
            "Start a consumer. Until then, a TTL or a length limit can drop or dead-letter the messages.",
        );
    }
    let is_stalled = |queue: &Json| queue["consumers_stalled"].as_u64() > Some(0);
    let (count, names) = named(&is_stalled);
    if count > 0 {
        let visible = queues.iter().filter(|queue| is_stalled(queue) && queue["name"] != HIDDEN);
        let links = visible.take(NAMED_QUEUES_MAX).map(|queue| json!({"vhost": queue["vhost"], "name": queue["name"]}));
        let text = format!("{} a stalled consumer: {names}", count_with_verb(count, "queue"));
        let remedy = format!(
            "It holds messages and has acked none for at least {} s. Check the application, or close its connection \
             to requeue them.",
            STALL_MIN.as_secs()
        );
        // Only a note, because an application's bug must not fail `warren ctl check` and stop a rolling restart.
        let problem =
            json!({"severity": "note", "text": text, "remedy": remedy, "stalled_queues": Vec::from_iter(links)});
        found.insert(found.partition_point(|it| it["severity"] != "note"), problem);
    }
    found
}

fn count_with_verb(count: usize, noun: &str) -> String {
    if count == 1 { format!("1 {noun} has") } else { format!("{count} {noun}s have") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::NodeId;

    fn queue(state: &str, members: usize, online: usize, consumers: u64) -> Json {
        let nodes = |count| (0..count).map(|n| format!("n{n}")).collect::<Vec<_>>();
        json!({"name": "a", "state": state, "members": nodes(members), "online": nodes(online), "consumers": consumers, "messages": 3})
    }

    fn texts(members: &[u64], queues: &[Json]) -> Vec<String> {
        let members = members.iter().map(|node| NodeId(*node)).collect();
        let view = ClusterView { members, ..ClusterView::default() };
        find(&view, queues, &AmqpConfig::default())
            .iter()
            .map(|it| it["text"].as_str().unwrap_or_default().to_owned())
            .collect()
    }

    #[test]
    fn only_an_unhealthy_cluster_reports_problems() {
        assert_eq!(texts(&[], &[queue("running", 3, 3, 1)]), Vec::<String>::new());
        assert_eq!(texts(&[], &[queue("minority", 3, 1, 1)]), ["1 queue has no leader: a"]);
        assert_eq!(texts(&[], &[queue("running", 3, 2, 1)]), ["1 queue has no member to spare: a"]);
        assert_eq!(texts(&[], &[queue("running", 5, 4, 1)]), Vec::<String>::new());
        assert_eq!(texts(&[2], &[]), ["1 node does not answer: n2"]);
        assert_eq!(texts(&[], &[queue("running", 1, 1, 0)]), ["1 queue has messages and no consumers: a"]);
    }

    #[test]
    fn a_single_voter_queue_is_reported_in_a_multi_node_cluster() {
        let single_voter = json!({"name": "a", "type": "quorum", "state": "running", "members": ["n1"], "online": ["n1"], "consumers": 1});
        let texts = |members: &[u64], queue: &Json| {
            let texts = texts(members, std::slice::from_ref(queue));
            texts.into_iter().filter(|text| text.contains("voter")).collect::<Vec<_>>()
        };
        assert_eq!(texts(&[1, 2, 3], &single_voter), ["1 queue has only one voter: a"]);
        assert!(is_quorum_critical(&single_voter, 3) && !is_quorum_critical(&single_voter, 1));
        assert_eq!(texts(&[1], &single_voter), Vec::<String>::new());
        let mut explicit = single_voter.clone();
        explicit["arguments"] = json!({ GROUP_SIZE: 1 });
        assert_eq!(texts(&[1, 2, 3], &explicit), Vec::<String>::new());
    }

    #[test]
    fn a_leaderless_cluster_is_reported_even_without_queues() {
        let members = vec![NodeId(1), NodeId(2)];
        let view = ClusterView { members, leaderless: true, ..ClusterView::default() };
        let found = find(&view, &[], &AmqpConfig::default());
        assert_eq!((&found[0]["severity"], &found[0]["remedy"]), (&json!("bad"), &json!(REMEDY_START_NODES)));
        let all_reachable = ClusterView { members: Vec::new(), ..view };
        assert_eq!(find(&all_reachable, &[], &AmqpConfig::default())[0]["remedy"], REMEDY_LOST_DISKS);
    }
}
