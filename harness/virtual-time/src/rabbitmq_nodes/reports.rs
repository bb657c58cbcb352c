//! Keeps what the agents report about their nodes and about the members of the cluster.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use ferret_rabbitmq::leaders::{Row, node_id};
use ferret_record::ModuleCoverage;
use ferret_run::{NodeStatus, Service};
use ferret_scenario::rabbitmq::RunningQueue;
use serde::Deserialize;
use warren_platform::NodeId;

use crate::rabbitmq_nodes::{effects::CommandEffect, rules::QueueDefinition, state::NodeAnswer};

/// Something that has changed on a node.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Report {
    Queues(Vec<Row>),
    Definitions(Vec<QueueDefinition>),
    Effect(CommandEffect),
    State(NodeAnswer),
    Settings(Vec<RunningQueue>),
    /// The modules in which the node has called further functions.
    Coverage(BTreeMap<String, ReportedModule>),
    #[serde(untagged)]
    Status(StatusReport),
}

#[derive(Deserialize)]
pub(super) struct ReportedModule {
    area: String,
    functions: usize,
    /// The names, separated by spaces.
    unreached: String,
}

impl From<ReportedModule> for ModuleCoverage {
    fn from(ReportedModule { area, functions, unreached }: ReportedModule) -> Self {
        Self { area, functions, unreached: unreached.split_whitespace().map(str::to_owned).collect::<BTreeSet<_>>() }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StatusReport {
    Service(ReportedService),
    /// Empty if the node does not know them.
    Members(Vec<String>),
    Alarms(Vec<Alarm>),
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ReportedService {
    Serving,
    Drained,
    Suspended,
    Stopped,
}

#[derive(Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub(super) enum Alarm {
    Memory,
    Disk,
    #[serde(other)]
    Other,
}

pub(super) struct Statuses {
    by_node: BTreeMap<NodeId, NodeStatus>,
    /// The members that each running node knows.
    lists: BTreeMap<NodeId, Vec<NodeId>>,
    pub members: Vec<NodeId>,
    /// The number of changes of a status or of the members.
    pub changes: u64,
}

impl Statuses {
    pub fn new(members: Vec<NodeId>) -> Self {
        Self { by_node: BTreeMap::new(), lists: BTreeMap::new(), members, changes: 0 }
    }

    pub fn of(&self, node: NodeId) -> NodeStatus {
        self.by_node.get(&node).copied().unwrap_or(NodeStatus::HEALTHY)
    }

    pub fn read(&mut self, node: NodeId, report: StatusReport) {
        let before = (self.of(node), self.members.clone());
        let status = self.by_node.entry(node).or_insert(NodeStatus::HEALTHY);
        match report {
            StatusReport::Service(_) if status.service == Service::Halting => {}
            StatusReport::Service(ReportedService::Serving) => status.service = Service::Serving,
            StatusReport::Service(ReportedService::Drained) => status.service = Service::Drained,
            StatusReport::Service(ReportedService::Suspended) => status.service = Service::Suspended,
            StatusReport::Service(ReportedService::Stopped) => status.service = Service::Stopped,
            StatusReport::Alarms(alarms) => {
                status.has_memory_alarm = alarms.contains(&Alarm::Memory);
                status.has_disk_alarm = alarms.contains(&Alarm::Disk);
            }
            StatusReport::Members(names) => {
                self.lists.insert(node, names.iter().filter_map(|name| node_id(name)).collect());
                self.choose_members();
            }
        }
        self.changes += u64::from((self.of(node), self.members.clone()) != before);
    }

    pub fn note_halting(&mut self, node: NodeId) {
        self.changes += 1;
        self.by_node.insert(node, NodeStatus { service: Service::Halting, ..NodeStatus::HEALTHY });
    }

    pub fn begin_life(&mut self, node: NodeId) {
        self.by_node.remove(&node);
    }

    pub fn end_life(&mut self, node: NodeId) {
        self.lists.remove(&node);
    }

    /// A node that has been reset forms a separate cluster. So the most common list counts, and then the longest.
    fn choose_members(&mut self) {
        let support = |list: &[NodeId]| self.lists.values().filter(|other| *other == list).count();
        let known = self.lists.iter().filter(|(_, list)| !list.is_empty());
        if let Some((_, list)) = known.max_by_key(|(node, list)| (support(list), list.len(), Reverse(**node))) {
            self.members.clone_from(list);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(statuses: &mut Statuses, node: u64, json: &str) {
        let Ok(Report::Status(report)) = serde_json::from_str(json) else { panic!("{json} is no status") };
        statuses.read(NodeId(node), report);
    }

    #[test]
    fn the_members_are_those_that_most_nodes_know() {
        let mut statuses = Statuses::new(Vec::new());
        read(&mut statuses, 2, r#"{"members": ["n1@h", "n2@h", "n3@h"]}"#);
        read(&mut statuses, 1, r#"{"members": ["n1@h"]}"#);
        assert_eq!(statuses.members.len(), 3);

        read(&mut statuses, 2, r#"{"members": ["n2@h", "n3@h"]}"#);
        read(&mut statuses, 3, r#"{"members": []}"#);
        assert_eq!(statuses.members, [NodeId(2), NodeId(3)]);
    }

    #[test]
    fn a_halting_node_stays_so_until_its_next_start() {
        let mut statuses = Statuses::new(Vec::new());
        statuses.note_halting(NodeId(1));
        read(&mut statuses, 1, r#"{"service": "stopped"}"#);
        assert_eq!(statuses.of(NodeId(1)).service, Service::Halting);

        statuses.begin_life(NodeId(1));
        read(&mut statuses, 1, r#"{"alarms": ["disk"]}"#);
        assert_eq!(statuses.of(NodeId(1)), NodeStatus { has_disk_alarm: true, ..NodeStatus::HEALTHY });
    }
}
