//! The failures of a cluster, and the step of a timeline that causes each.

use std::collections::{BTreeMap, BTreeSet};

use crate::rabbitmq::conf;

/// The value of `net_ticktime` in RabbitMQ, unless it is set.
const DEFAULT_TICK_SECONDS: u64 = 60;
/// How long a silent node stays away after the other nodes must have disconnected it.
const DISCONNECTED_SECONDS: u64 = 10;

/// The size and the zones of the user's cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterLayout {
    pub nodes: Option<u64>,
    /// The number of nodes in each zone.
    pub zones: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    kind: Kind,
    /// How long the failure lasts.
    pub seconds: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Kind {
    Kill,
    PowerLoss,
    CutOff,
    CutFromOne,
    DiskStall,
    /// All nodes are alike, so the zones of one size share their runs.
    Zone {
        names: Vec<String>,
        nodes: u64,
    },
    RestartAll,
}

impl ClusterLayout {
    /// The most nodes that a scenario can have.
    pub const NODES_MAX: u64 = 7;

    /// Returns the given number of nodes, or that of the zones, or that of the peer discovery in `conf`, or 3.
    pub(super) fn node_count(&self, conf: &str) -> u64 {
        let keys = conf::settings(conf).map(|setting| setting.key);
        let listed: BTreeSet<_> =
            keys.filter(|key| key.starts_with("cluster_formation.classic_config.nodes.")).collect();
        let counts = [self.nodes.unwrap_or(0), self.zones.values().sum(), listed.len() as u64];
        counts.into_iter().find(|count| *count > 0).unwrap_or(3).min(Self::NODES_MAX)
    }

    pub(super) fn failures(&self, nodes: u64, conf: &str) -> Vec<Failure> {
        // Erlang disconnects a silent node after at most 1.25 times `net_ticktime`.
        let tick = conf::find(conf, "net_ticktime").and_then(|setting| setting.value().parse::<u16>().ok());
        let silent = (tick.map_or(DEFAULT_TICK_SECONDS, u64::from) * 5).div_ceil(4) + DISCONNECTED_SECONDS;

        let mut failures = vec![(Kind::Kill, 15), (Kind::PowerLoss, silent)];
        failures.extend((nodes > 1).then_some((Kind::CutOff, silent)));
        failures.extend((nodes > 2).then_some((Kind::CutFromOne, silent)));
        failures.push((Kind::DiskStall, 20));

        let mut by_size: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        for (name, size) in &self.zones {
            by_size.entry(*size).or_default().push(name.clone());
        }
        failures.extend(by_size.into_iter().map(|(nodes, names)| (Kind::Zone { names, nodes }, silent)));
        failures.push((Kind::RestartAll, 5));
        failures.into_iter().map(|(kind, seconds)| Failure { kind, seconds }).collect()
    }
}

impl Failure {
    /// Returns the name in tables, policies and folders.
    pub fn name(&self) -> String {
        match &self.kind {
            Kind::Kill => "kill".to_owned(),
            Kind::PowerLoss => "power-loss".to_owned(),
            Kind::CutOff => "cut-off".to_owned(),
            Kind::CutFromOne => "cut-from-one".to_owned(),
            Kind::DiskStall => "disk-stall".to_owned(),
            Kind::Zone { nodes, .. } => format!("zone-of-{nodes}"),
            Kind::RestartAll => "restart-all".to_owned(),
        }
    }

    /// Returns a clause about a queue, such as `its node is killed`.
    pub fn clause(&self) -> String {
        match &self.kind {
            Kind::Kill => "its node is killed".to_owned(),
            Kind::PowerLoss => "its node loses power".to_owned(),
            Kind::CutOff => "its node is cut off from all nodes".to_owned(),
            Kind::CutFromOne => "its node is cut off from the clients' node".to_owned(),
            Kind::DiskStall => "its node's disk stalls".to_owned(),
            Kind::Zone { names, .. } => format!("its node's zone ({}) loses power", names.join(" or ")),
            Kind::RestartAll => "all nodes are killed and restart".to_owned(),
        }
    }

    /// Returns how many nodes the step names in a cluster of `nodes`, if all queues are on the first node.
    pub fn node_count(&self, nodes: u64) -> u64 {
        match self.kind {
            Kind::Kill | Kind::PowerLoss | Kind::CutOff | Kind::DiskStall => 1,
            Kind::CutFromOne => 2,
            Kind::Zone { nodes, .. } => nodes,
            Kind::RestartAll => nodes,
        }
    }

    /// Returns the number of zones for which this failure stands.
    pub fn zone_count(&self) -> usize {
        if let Kind::Zone { names, .. } = &self.kind { names.len() } else { 0 }
    }

    /// Returns the key of the step. `holders` has a quoted target for the node of each queue, and the clients use the
    /// last of the `nodes`.
    pub(super) fn action(&self, holders: &[String], nodes: u64) -> String {
        let holders = holders.join(", ");
        match self.kind {
            Kind::Kill => format!("kill = {{ node = [{holders}] }}"),
            Kind::PowerLoss => format!("power-loss = {{ node = [{holders}] }}"),
            Kind::CutOff => format!("partition = {{ isolate = [{holders}] }}"),
            Kind::CutFromOne => format!("partition = {{ halves = [[{holders}], [\"n{nodes}\"]] }}"),
            Kind::DiskStall => format!("disk-stall = {{ node = [{holders}], what = \"all\" }}"),
            Kind::Zone { nodes: size, .. } => {
                let others: Vec<String> = (2..=size).map(|node| format!("\"n{node}\"")).collect();
                format!("power-loss = {{ node = [{holders}, {}] }}", others.join(", "))
            }
            Kind::RestartAll => "kill = { node = \"all\" }".to_owned(),
        }
    }
}
