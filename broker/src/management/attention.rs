//! Finds cluster problems that need an operator, most severe first. Each has a description and a remedy.

use serde_json::{Value as Json, json};

use super::{cluster_view::ClusterView, objects::has_nobody_to_spare};
use crate::{amqp::AmqpConfig, routing::GROUP_SIZE};

/// A queue without consumers is reported once it has this many messages.
const UNREAD: u64 = 1;

/// The maximum number of queues named in one problem.
const NAMED: usize = 5;

/// The remedy for a missing leader when some nodes are unreachable.
const START: &str = "Start the unreachable nodes: electing a leader needs a majority.";
const NEW_DISKS: &str = "All nodes respond. If this persists, most voters have lost their disks, and the data on \
                         them may be gone: broker/README.md has details under 'When a disk is lost'.";

/// The remedy when two clusters have the same founders. This happens if the second was bootstrapped while no member of
/// the first was reachable.
const FOREIGN: &str = "Stop publishing until you know which cluster has your data. Stop the nodes of the other one, empty \
                       their data folders and restart them to rejoin.";

const IMPORT_FAILED: &str = "Its log lists the entries. Create the missing objects, or restart it with a corrected file \
                             or --skip-unsupported.";
const IMPORT_WAITS: &str = "Its log lists the entries. They are imported once all members are upgraded and reachable.";

pub(super) fn needed(view: &ClusterView, queues: &[Json], config: &AmqpConfig) -> Vec<Json> {
    let named = |wanted: &dyn Fn(&Json) -> bool| {
        let all: Vec<&str> =
            queues.iter().filter(|queue| wanted(queue)).filter_map(|queue| queue["name"].as_str()).collect();
        let more = all.len().saturating_sub(NAMED);
        let mut text = all.iter().take(NAMED).copied().collect::<Vec<_>>().join(", ");
        if more > 0 {
            text.push_str(&format!(" and {more} more"));
        }
        (all.len(), text)
    };
    let nodes = view.members.len();
    let mut found = Vec::new();
    let mut say = |severity: &str, text: String, remedy: &str| {
        found.push(json!({"severity": severity, "text": text, "remedy": remedy}));
    };
    let away: Vec<String> = view.away().map(|node| node.to_string()).collect();
    let remedy = if away.is_empty() { NEW_DISKS } else { START };
    if view.leaderless {
        let text =
            "The cluster has no leader: nothing can be declared, and nodes that have just started refuse clients";
        say("bad", text.to_owned(), remedy);
    }
    let (count, names) = named(&|queue| queue["state"] != "running");
    if count > 0 {
        say("bad", format!("{} no leader: {names}", have(count, "queue")), remedy);
    }
    if !away.is_empty() {
        say(
            "bad",
            format!(
                "{} not answer: {}",
                if away.len() == 1 { "1 node does".to_owned() } else { format!("{} nodes do", away.len()) },
                away.join(", ")
            ),
            if 2 * away.len() < view.members.len() {
                "Restart the node, or remove it permanently: warren ctl remove-member --node NODE."
            } else {
                "Restart these nodes: the remaining nodes are not a majority."
            },
        );
    }
    let has_leaders = count == 0 && !view.leaderless;
    for (node, facts) in view.facts.iter().filter(|(node, _)| !view.drained.contains(node)) {
        let (clients, limit) = (facts["node"]["sockets_used"].as_u64(), facts["node"]["sockets_total"].as_u64());
        if facts["accepts_clients"] == false {
            let remedy =
                "It has not caught up with the cluster, or is loading definitions. If this lasts, read its log.";
            say("bad", format!("{node} does not accept clients"), remedy);
        } else if has_leaders && facts["groups_without_leader"].as_u64() > Some(0) {
            say(
                "bad",
                format!("{node} cannot reach the leaders of some queues"),
                "Check its links to the other nodes.",
            );
        } else if limit.is_some() && clients >= limit {
            say(
                "bad",
                format!("{node} is at its connection limit"),
                "Raise --max-connections or the limit on open files.",
            );
        }
    }
    for (node, facts) in &view.facts {
        if facts["definitions"]["failed"].as_u64() > Some(0) {
            say("bad", format!("The import of --definitions failed on {node}"), IMPORT_FAILED);
        } else if facts["definitions"]["waiting"].as_u64() > Some(0) {
            say("warn", format!("The import of --definitions is incomplete on {node}"), IMPORT_WAITS);
        }
    }
    if !view.foreign.is_empty() {
        let foreign = view.foreign.iter().map(|node| node.to_string()).collect::<Vec<_>>().join(", ");
        say("bad", format!("Another cluster with the same founders exists: {foreign}"), FOREIGN);
    }
    let drained: Vec<String> = view.drained.iter().map(|node| node.to_string()).collect();
    if !drained.is_empty() {
        let all = view.reports.keys().all(|node| view.drained.contains(node));
        say(
            if all { "bad" } else { "warn" },
            format!("Out of service: {}", if all { "every node that runs".to_owned() } else { drained.join(", ") }),
            "After maintenance, return the node to service: warren ctl revive --node NODE.",
        );
    }
    let most = view.reports.values().map(|report| report.contents).max().unwrap_or(0);
    if most > config.contents_alarm() {
        say(
            "bad",
            format!(
                "Publishers are blocked: messages use {} MB of memory (limit {} MB)",
                most >> 20,
                config.contents_max >> 20
            ),
            "Start consumers, purge unneeded queues, or raise --memory.",
        );
    }
    let full: Vec<String> =
        view.reports.values().filter(|report| report.disk_is_low).map(|report| report.node.to_string()).collect();
    if !full.is_empty() {
        say(
            "bad",
            format!("Publishers are blocked: disk space is low on {}", full.join(", ")),
            "Start consumers, purge unneeded queues, or free disk space.",
        );
    }
    let (count, names) = named(&|queue| {
        queue["state"] == "running" && queue["online"] != queue["members"] && has_nobody_to_spare(queue, nodes)
    });
    if count > 0 {
        say(
            "warn",
            format!("{} no member to spare: {names}", have(count, "queue")),
            "One more node failure makes the queue unavailable. Restart the failed nodes.",
        );
    }
    // Do not report queues that were declared with a group size of 1.
    let alone = |queue: &Json| {
        queue["type"] == "quorum"
            && queue["members"].as_array().is_some_and(|members| members.len() == 1)
            && queue["arguments"][GROUP_SIZE] != 1
    };
    let (count, names) = named(&|queue| nodes > 1 && alone(queue));
    if count > 0 {
        say(
            "warn",
            format!("{} only one voter: {names}", have(count, "queue")),
            "The queue is unavailable if that node fails. Add a voter: warren ctl grow-queue --all --node NODE.",
        );
    }
    let blocked =
        view.reports.values().flat_map(|report| &report.connections).filter(|connection| connection.blocked).count();
    // Backpressure is normal under load. Resource alarms and stalled queues are reported separately.
    if blocked > 0 {
        say(
            "note",
            format!(
                "{} blocked by backpressure",
                if blocked == 1 { "1 client is".to_owned() } else { format!("{blocked} clients are") }
            ),
            "A queue is not keeping up with its publishers.",
        );
    }
    let (count, names) = named(&|queue| queue["consumers"] == 0 && queue["messages"].as_u64() >= Some(UNREAD));
    if count > 0 {
        say(
            "note",
            format!("{} messages and no consumers: {names}", have(count, "queue")),
            "The messages stay until they are consumed or the queue is purged.",
        );
    }
    found
}

fn have(count: usize, thing: &str) -> String {
    if count == 1 { format!("1 {thing} has") } else { format!("{count} {thing}s have") }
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
        needed(&view, queues, &AmqpConfig::default())
            .iter()
            .map(|it| it["text"].as_str().unwrap_or_default().to_owned())
            .collect()
    }

    #[test]
    fn a_cluster_that_is_well_needs_nobody_and_others_say_why() {
        assert_eq!(texts(&[], &[queue("running", 3, 3, 1)]), Vec::<String>::new());
        assert_eq!(texts(&[], &[queue("minority", 3, 1, 1)]), ["1 queue has no leader: a"]);
        assert_eq!(texts(&[], &[queue("running", 3, 2, 1)]), ["1 queue has no member to spare: a"]);
        assert_eq!(texts(&[], &[queue("running", 5, 4, 1)]), Vec::<String>::new());
        assert_eq!(texts(&[2], &[]), ["1 node does not answer: n2"]);
        assert_eq!(texts(&[], &[queue("running", 1, 1, 0)]), ["1 queue has messages and no consumers: a"]);
    }

    #[test]
    fn a_queue_that_one_node_alone_decides_about_is_named_where_there_are_more() {
        let alone = json!({"name": "a", "type": "quorum", "state": "running", "members": ["n1"], "online": ["n1"], "consumers": 1});
        let texts = |members: &[u64], queue: &Json| {
            let texts = texts(members, std::slice::from_ref(queue));
            texts.into_iter().filter(|text| text.contains("voter")).collect::<Vec<_>>()
        };
        assert_eq!(texts(&[1, 2, 3], &alone), ["1 queue has only one voter: a"]);
        assert!(has_nobody_to_spare(&alone, 3) && !has_nobody_to_spare(&alone, 1));
        assert_eq!(texts(&[1], &alone), Vec::<String>::new());
        let mut asked_for = alone.clone();
        asked_for["arguments"] = json!({ GROUP_SIZE: 1 });
        assert_eq!(texts(&[1, 2, 3], &asked_for), Vec::<String>::new());
    }

    #[test]
    fn a_cluster_without_a_leader_is_in_trouble_also_where_no_queue_is_known() {
        let members = vec![NodeId(1), NodeId(2)];
        let view = ClusterView { members, leaderless: true, ..ClusterView::default() };
        let found = needed(&view, &[], &AmqpConfig::default());
        assert_eq!((&found[0]["severity"], &found[0]["remedy"]), (&json!("bad"), &json!(START)));
        let nobody_away = ClusterView { members: Vec::new(), ..view };
        assert_eq!(needed(&nobody_away, &[], &AmqpConfig::default())[0]["remedy"], NEW_DISKS);
    }
}
