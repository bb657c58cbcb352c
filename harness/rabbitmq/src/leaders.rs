//! Tracks the leader and the members of each RabbitMQ queue.
//!
//! The HTTP API alone is not enough during a partition. With Khepri an isolated node keeps running and keeps naming
//! the old leader, and every node's API may block for ten seconds. So the leaders of quorum queues are read from the
//! elections in the nodes' logs. The API supplies members, classic queues, and leaders if elections are not logged.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use ferret_events::ClusterView;
use serde::Deserialize;
use warren_platform::{GroupMembers, Members, NodeId, Term};

use crate::QueueNames;

type View = Rc<RefCell<ClusterView>>;

/// A queue as the API lists it. Its fields depend on its type.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Row {
    name: String,
    vhost: String,
    state: Option<String>,
    /// Set for a quorum queue.
    leader: Option<String>,
    members: Vec<String>,
    /// The node of a classic queue, and its mirrors.
    node: Option<String>,
    slave_nodes: Vec<String>,
}

impl Row {
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the nodes of its leader, its replicas and its mirrors.
    pub fn places(&self) -> Vec<String> {
        self.leader.iter().chain(&self.node).chain(&self.members).chain(&self.slave_nodes).cloned().collect()
    }

    /// Returns the queue's name, if it is a replicated queue with a replica on `node`.
    pub fn name_if_replicated_on(&self, node: NodeId) -> Option<&str> {
        self.members.iter().any(|member| node_id(member) == Some(node)).then_some(&self.name)
    }
}

/// Keeps a view up to date.
pub struct Tracker {
    view: View,
    names: QueueNames,
    nodes: Vec<NodeId>,
    /// The timestamp of the last election, by virtual host and queue. Terms cannot order elections, because they
    /// start again when a queue is deleted and redeclared.
    elections: BTreeMap<(String, String), String>,
}

impl Tracker {
    /// `vhost` is the virtual host to which the scenario's queue names refer.
    pub fn new(view: &View, vhost: &str, nodes: Vec<NodeId>) -> Self {
        Self { view: Rc::clone(view), names: QueueNames::new(vhost), nodes, elections: BTreeMap::new() }
    }

    /// The line must begin with a timestamp that sorts as text.
    pub fn read_log_line(&mut self, node: NodeId, line: &str) {
        let Some(Election { timestamp, vhost, queue }) = election(line) else { return };
        let last = self.elections.entry((vhost.to_owned(), queue.to_owned())).or_default();
        if last.as_str() <= timestamp {
            timestamp.clone_into(last);
            let voters = self.view.borrow().members(queue).map_or_else(|| self.nodes.clone(), |[voters, _]| voters);
            self.update(vhost, queue, Some(node), voters);
        }
    }

    /// Changes the virtual host to which the scenario's queue names refer.
    pub fn prefer_vhost(&mut self, vhost: &str) {
        self.names = QueueNames::new(vhost);
    }

    /// Returns the virtual host of a queue that the scenario names.
    pub fn vhost_of(&self, queue: &str) -> &str {
        self.names.vhost_of(queue)
    }

    /// Returns false if the responding node is in a minority, so that another node should be asked.
    pub fn read_rows(&mut self, rows: Vec<Row>) -> bool {
        let (stale, rows): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|row| row.state.as_deref() == Some("minority"));
        for row in rows {
            let leader = row.leader.or(row.node).as_deref().and_then(node_id);
            let others = row.members.iter().chain(&row.slave_nodes).filter_map(|name| node_id(name));
            let mut voters: Vec<NodeId> = leader.into_iter().chain(others).collect();
            voters.sort();
            voters.dedup();
            let has_logged_election = self.elections.contains_key(&(row.vhost.clone(), row.name.clone()));
            if !has_logged_election {
                self.update(&row.vhost, &row.name, leader, voters);
            } else if !row.members.is_empty() {
                self.update(&row.vhost, &row.name, None, voters);
            }
        }
        stale.is_empty()
    }

    /// Updates the queue's leader and voters in the view. If `leader` is `None`, the known leader is kept.
    fn update(&mut self, vhost: &str, queue: &str, leader: Option<NodeId>, voters: Vec<NodeId>) {
        if self.names.selects(vhost, queue) {
            let members = Members { voters, learners: Vec::new() };
            let group = GroupMembers { queue: Some(queue.to_owned()), leader, term: Term(0), members };
            self.view.borrow_mut().update_from_status(&[group]);
        }
    }
}

struct Election<'a> {
    timestamp: &'a str,
    vhost: &'a str,
    queue: &'a str,
}

/// Parses a log line in which a node becomes a leader.
fn election(line: &str) -> Option<Election<'_>> {
    let (subject, _) = line.split_once("': candidate -> leader in term")?;
    let (timestamp, subject) = subject.split_once("queue '")?;
    let (queue, vhost) = subject.rsplit_once("' in vhost '")?;
    Some(Election { timestamp, vhost, queue })
}

/// Parses a name such as `n2@localhost`.
pub fn node_id(name: &str) -> Option<NodeId> {
    name.strip_prefix('n')?.split('@').next()?.parse().ok().map(NodeId)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn tracker() -> Tracker {
        Tracker::new(&View::default(), "/", NODES.to_vec())
    }

    fn rows(row: Value) -> Vec<Row> {
        vec![serde_json::from_value(row).expect("a row")]
    }

    fn quorum(leader: &str, state: &str) -> Vec<Row> {
        rows(json!({ "name": "q", "vhost": "/", "leader": leader, "state": state, "members": ["n1@h", "n3@h"] }))
    }

    #[test]
    fn a_classic_queue_is_led_by_its_node() {
        let mut tracker = tracker();
        tracker.read_rows(rows(json!({ "name": "c", "node": "n2@h", "slave_nodes": ["n3@h", "n1@h"] })));
        let view = tracker.view.borrow();
        assert_eq!((view.leader("c"), view.members("c")), (Some(NodeId(2)), Some([NODES.to_vec(), vec![]])));
    }

    #[test]
    fn a_node_in_a_minority_is_ignored() {
        let mut tracker = tracker();
        assert!(tracker.read_rows(quorum("n3@h", "running")));
        assert!(!tracker.read_rows(quorum("n1@h", "minority")));
        assert_eq!(tracker.view.borrow().leader("q"), Some(NodeId(3)));
    }

    #[test]
    fn the_latest_election_overrides_the_api() {
        let mut tracker = tracker();
        for (node, time) in [(3, "10:00:09"), (1, "10:00:01")] {
            let line = format!("{time} [notice] <0.9.0> queue 'q' in vhost '/': candidate -> leader in term: {node}");
            tracker.read_log_line(NodeId(node), &line);
        }
        tracker.read_rows(quorum("n1@h", "running"));
        let view = tracker.view.borrow();
        assert_eq!(
            (view.leader("q"), view.members("q")),
            (Some(NodeId(3)), Some([vec![NodeId(1), NodeId(3)], vec![]]))
        );
    }
}
