//! The failures of a cluster, and the step of a timeline that causes each.

use std::collections::{BTreeMap, BTreeSet};

use warren_platform::NodeId;

use crate::rabbitmq::conf;

/// The value of `net_ticktime` in RabbitMQ, unless it is set.
const DEFAULT_TICK_SECONDS: u64 = 60;
/// How long a silent node stays away after the other nodes must have disconnected it.
const DISCONNECTED_SECONDS: u64 = 10;
/// The time in which a node boots, and its queues elect leaders and catch up.
const LIVENESS_SECONDS: u64 = 20;

/// In an upgrade, each node is down for this time. The next one stops after a pause, in which the queues catch up.
const UPGRADE_DOWN_SECONDS: u64 = 2;
const UPGRADE_PAUSE_SECONDS: u64 = 8;
/// A quorum queue changes its format up to 5 s after the last node is back. Feature flags that are enabled before that
/// can lose messages (`scenarios/rabbitmq/bugs/early-feature-flags.md`).
const FLAGS_DELAY_SECONDS: u64 = 10;

/// The size and the zones of the user's cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterLayout {
    pub nodes: Option<u64>,
    /// The number of nodes in each zone.
    pub zones: BTreeMap<String, u64>,
    /// The older installation or image from which the cluster is to be upgraded.
    pub from: Option<String>,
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
        /// The sizes of all zones, with one of these first.
        sizes: Vec<u64>,
    },
    RestartAll,
    Maintenance,
    ReplacedNode,
    Upgrade {
        from: String,
    },
}

/// The effect of a failure on its nodes, apart from the outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Harm {
    None,
    /// Nodes keep running without each other.
    Partitions,
    /// A node loses the writes that it has not synced.
    LosesPower,
    LosesDisk,
    /// The nodes must boot with a newer version.
    ChangesVersion,
}

impl ClusterLayout {
    /// The most nodes that a scenario can have.
    pub const NODES_MAX: u64 = 7;

    pub(super) fn node_count(&self, conf: &str) -> u64 {
        self.stated_nodes(conf).min(Self::NODES_MAX)
    }

    /// Returns an entry for the nodes that the test cluster lacks, if it is smaller than the user's.
    pub(super) fn omitted_nodes(&self, conf: &str) -> Option<String> {
        let stated = self.stated_nodes(conf);
        let most = Self::NODES_MAX;
        (stated > most).then(|| format!("{} of the {stated} nodes: a test cluster has at most {most}", stated - most))
    }

    /// Returns the given number of nodes, or that of the zones, or that of `conf`, or 3.
    fn stated_nodes(&self, conf: &str) -> u64 {
        let keys = conf::settings(conf).map(|setting| setting.key);
        let listed =
            keys.filter(|key| key.starts_with("cluster_formation.classic_config.nodes.")).collect::<BTreeSet<_>>();

        // The list may name only some peers. The operator for Kubernetes writes the hint.
        let hint = conf::find(conf, "cluster_formation.target_cluster_size_hint");
        let of_conf = hint.and_then(|setting| setting.value().parse().ok()).unwrap_or(0).max(listed.len() as u64);

        let counts = [self.nodes.unwrap_or(0), self.zones.values().sum(), of_conf];
        counts.into_iter().find(|count| *count > 0).unwrap_or(3)
    }

    pub(super) fn failures(&self, nodes: u64, conf: &str) -> Vec<Failure> {
        // Erlang disconnects a silent node after at most 1.25 times `net_ticktime`.
        let silent = (tick_seconds(conf) * 5).div_ceil(4) + DISCONNECTED_SECONDS;

        let mut failures = vec![(Kind::Kill, 15), (Kind::PowerLoss, silent)];
        failures.extend((nodes > 1).then_some((Kind::CutOff, silent)));
        failures.extend((nodes > 2).then_some((Kind::CutFromOne, silent)));
        failures.push((Kind::DiskStall, 20));

        let mut by_size: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        for (name, size) in &self.zones {
            by_size.entry(*size).or_default().push(name.clone());
        }
        for (nodes, names) in by_size {
            let mut sizes = Vec::from_iter(self.zones.values().copied());
            sizes.sort_by_key(|size| *size != nodes);
            failures.push((Kind::Zone { names, nodes, sizes }, silent));
        }
        failures.push((Kind::RestartAll, 5));

        failures.extend((nodes > 1).then_some((Kind::Maintenance, 15)));
        // The nodes that remain need a majority to remove the lost one.
        failures.extend((nodes > 2).then_some((Kind::ReplacedNode, silent)));
        let upgrade_seconds = nodes * (UPGRADE_DOWN_SECONDS + UPGRADE_PAUSE_SECONDS);
        failures.extend(self.from.clone().map(|from| (Kind::Upgrade { from }, upgrade_seconds)));
        failures.into_iter().map(|(kind, seconds)| Failure { kind, seconds }).collect()
    }
}

fn tick_seconds(conf: &str) -> u64 {
    let tick = conf::find(conf, "net_ticktime").and_then(|setting| setting.value().parse::<u16>().ok());
    tick.map_or(DEFAULT_TICK_SECONDS, u64::from)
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
            Kind::Maintenance => "maintenance".to_owned(),
            Kind::ReplacedNode => "replaced-node".to_owned(),
            Kind::Upgrade { .. } => "upgrade".to_owned(),
        }
    }

    pub fn harm(&self) -> Harm {
        match self.kind {
            Kind::CutOff | Kind::CutFromOne => Harm::Partitions,
            Kind::PowerLoss | Kind::Zone { .. } => Harm::LosesPower,
            Kind::ReplacedNode => Harm::LosesDisk,
            Kind::Upgrade { .. } => Harm::ChangesVersion,
            Kind::Kill | Kind::DiskStall | Kind::RestartAll | Kind::Maintenance => Harm::None,
        }
    }

    /// Returns the time after the failure within which every client must be served.
    pub(super) fn liveness_seconds(&self, conf: &str) -> u64 {
        if self.harm() != Harm::Partitions {
            return LIVENESS_SECONDS;
        }

        // A channel registers with a quorum queue before its first publish. On an isolated node, RabbitMQ lets that
        // call run into its timeout of `net_ticktime` plus 5 s, even if the partition ends first.
        LIVENESS_SECONDS.max(tick_seconds(conf) + 5 + DISCONNECTED_SECONDS)
    }

    /// Returns whether a policy that accepts the failures in `names` accepts this one.
    ///
    /// A policy may be older than this failure. A drain is the first part of a restart, and a replaced node has lost
    /// its power.
    pub(super) fn is_accepted_by(&self, names: &BTreeSet<String>) -> bool {
        let related = match self.kind {
            Kind::Maintenance => Some("kill"),
            Kind::ReplacedNode => Some("power-loss"),
            _ => None,
        };
        names.contains(&self.name()) || related.is_some_and(|name| names.contains(name))
    }

    /// Returns the version with which the nodes begin, if this is an upgrade.
    pub fn older_version(&self) -> Option<&str> {
        if let Kind::Upgrade { from } = &self.kind { Some(from) } else { None }
    }

    /// Returns how long each node stays stopped, if the nodes stop in turn.
    pub fn turn_seconds(&self) -> Option<u64> {
        self.older_version().map(|_| UPGRADE_DOWN_SECONDS)
    }

    /// Returns a clause about a queue, such as `its node is killed`.
    pub fn clause(&self) -> String {
        match &self.kind {
            Kind::Kill => "its node is killed".to_owned(),
            Kind::PowerLoss => "its node loses power".to_owned(),
            Kind::CutOff => "its node is cut off from all nodes".to_owned(),
            Kind::CutFromOne => "its node is cut off from one other node".to_owned(),
            Kind::DiskStall => "its node's disk stalls".to_owned(),
            Kind::Zone { names, .. } => format!("its node's zone ({}) loses power", names.join(" or ")),
            Kind::RestartAll => "all nodes are killed and restart".to_owned(),
            Kind::Maintenance => "its node is drained for maintenance".to_owned(),
            Kind::ReplacedNode => "its node is lost with its disk, and replaced".to_owned(),
            Kind::Upgrade { .. } => "the nodes are upgraded in turn, and all feature flags are enabled".to_owned(),
        }
    }

    /// Returns how many nodes the step names in a cluster of `nodes`, if all queues are on the first node.
    pub fn node_count(&self, nodes: u64) -> u64 {
        match self.kind {
            Kind::Kill | Kind::PowerLoss | Kind::CutOff | Kind::DiskStall | Kind::Maintenance | Kind::ReplacedNode => 1,
            Kind::CutFromOne => 2,
            Kind::Zone { nodes, .. } => nodes,
            Kind::RestartAll | Kind::Upgrade { .. } => nodes,
        }
    }

    /// Returns whether no node of a cluster of `nodes` runs at some time.
    pub fn stops_all_of(&self, nodes: u64) -> bool {
        self.node_count(nodes) == nodes && (nodes == 1 || self.older_version().is_none())
    }

    /// Returns the number of zones for which this failure stands.
    pub fn zone_count(&self) -> usize {
        if let Kind::Zone { names, .. } = &self.kind { names.len() } else { 0 }
    }

    /// Returns the zone of each node, if this is the loss of a zone. The lost one has the first nodes.
    pub(super) fn zones(&self) -> BTreeMap<NodeId, String> {
        let Kind::Zone { sizes, .. } = &self.kind else { return BTreeMap::new() };
        let names = (1..).zip(sizes).flat_map(|(zone, size)| (0..*size).map(move |_| format!("zone-{zone}")));
        (1..=ClusterLayout::NODES_MAX).map(NodeId).zip(names).collect()
    }

    /// Returns the steps of a failure. `start` has the keys that say when it begins. `holders` has a quoted target for
    /// the node of each queue, and the far clients use the last of the `nodes`.
    pub(super) fn steps(&self, start: &str, holders: &[String], nodes: u64) -> String {
        let holders = holders.join(", ");
        let action = match self.kind {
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
            Kind::Maintenance => format!("drain = {{ node = [{holders}] }}"),
            Kind::ReplacedNode => format!("wipe = {{ node = [{holders}] }}"),
            Kind::Upgrade { .. } => {
                let times = format!("down = \"{UPGRADE_DOWN_SECONDS}s\", pause = \"{UPGRADE_PAUSE_SECONDS}s\"");
                return format!(
                    "{{ {start}, rolling-restart = {{ node = \"all\", how = \"stop\", {times} }} }}, \
                     {{ when = \"finished:previous\", delay = \"{FLAGS_DELAY_SECONDS}s\", \
                     runbook = {{ command = \"rabbitmqctl enable_feature_flag all\" }} }}"
                );
            }
        };
        format!("{{ {start}, {action}, for = \"{}s\" }}", self.seconds)
    }
}
