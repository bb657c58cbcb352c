//! Faults of links and connections.

use std::ops::Range;

use ferret_record::FaultKind;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    Capability, DEFAULTS, Fault, FaultOption, Overlap,
    format::{TomlTargets, format_duration, format_nodes, format_range, percent},
    frames::FRAME_LOSS,
    write_node,
};
use crate::{
    Action, LinkFault, Partition, Reset, Target,
    steps::StepChecker,
    values::{At, DurationRangeText, DurationText, Field, Name, OneOrMany, SizeText, names},
    write::{quoted, time, times},
};

pub(super) const FAULTS: &[Fault] =
    &[PARTITION, ONE_WAY, FLAP, BLACK_HOLE, LATENCY, LOSS, DUPLICATE, REORDER, BANDWIDTH, RESET, FRAME_LOSS];

pub(crate) const PARTITION: Fault = Fault {
    kind: FaultKind::Partition,
    examples: &[
        (
            "nodes are isolated from all other nodes; clients still reach every node",
            r#"{ at = "5s", partition = { isolate = "leader:orders" }, for = "6s" }"#,
        ),
        (
            "nodes in different lists cannot reach each other",
            r#"{ at = "5s", partition = { halves = [["n1"], ["n2", "n3"]] }, for = "6s" }"#,
        ),
        (
            "two halves cannot reach each other; the bridge node reaches both",
            r#"{ at = "5s", partition = { bridge = "one-follower:orders" }, for = "6s" }"#,
        ),
        ("every node reaches a different majority", r#"{ at = "5s", partition = { ring = "all" }, for = "6s" }"#),
    ],
    notes: "In a live run, Ferret's proxy holds the data back. Connections stay open until one side closes them.",
    needs: Some(Capability::PeerLinks),
    overlap: Overlap::Holds,
    no_effect: "no packet was sent on the affected links",
    parse: |checker, step| checker.partition(step.partition.0.as_ref()?).map(Action::Partition),
    write: |action, _| {
        let Action::Partition(partition) = action else { unreachable!() };
        match partition {
            Partition::Isolate(nodes) => format!("{{ isolate = {nodes} }}"),
            Partition::Halves(halves) => {
                let halves: Vec<String> = halves.iter().map(TomlTargets::list).collect();
                format!("{{ halves = [{}] }}", halves.join(", "))
            }
            Partition::Bridge(nodes) => format!("{{ bridge = {nodes} }}"),
            Partition::Ring => "{ ring = \"all\" }".to_owned(),
        }
    },
    describe: |action, cluster| {
        let Action::Partition(partition) = action else { unreachable!() };
        match partition {
            Partition::Isolate(inside) => {
                format!("isolate {inside} from {}", format_nodes(&inside.others(cluster.nodes)))
            }
            Partition::Halves(halves) => {
                let parts: Vec<&str> = halves.iter().map(|half| half.label.as_str()).collect();
                format!("partition {}", parts.join(" | "))
            }
            Partition::Bridge(bridge) => {
                let [one, two] = bridge.other_halves(cluster.nodes).map(|half| format_nodes(&half));
                format!("partition {one} | {two} with {bridge} as the bridge")
            }
            Partition::Ring => "partition the nodes into a ring of overlapping majorities".into(),
        }
    },
    ..DEFAULTS
};

/// The layout of a network partition. Set exactly one key.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct PartitionTable {
    /// Cut these nodes off, as one group, from all other nodes.
    isolate: Field<OneOrMany>,
    /// Groups of nodes. All traffic between different groups is dropped.
    halves: Field<Vec<At<OneOrMany>>>,
    /// Split the other nodes into two halves that cannot reach each other. The given nodes reach both halves.
    bridge: Field<OneOrMany>,
    /// Arrange the nodes in a ring, so that each node reaches a different majority. Requires at least four nodes.
    ring: Field<Name<names::RingName>>,
}

pub(crate) const ONE_WAY: Fault = Fault {
    kind: FaultKind::OneWay,
    examples: &[(
        "packets are dropped in one direction only",
        r#"{ at = "5s", one-way = { from = "leader:orders", to = "all" }, for = "6s" }"#,
    )],
    notes: "In a live run, Ferret's proxy holds the data back. Connections stay open until one side closes them.",
    needs: Some(Capability::PeerLinks),
    overlap: Overlap::Holds,
    no_effect: "no packet was sent on the affected links",
    parse: |checker, step| checker.one_way(step.one_way.0.as_ref()?),
    write: |action, _| {
        let Action::OneWay { from, to } = action else { unreachable!() };
        format!("{{ from = {from}, to = {to} }}")
    },
    describe: |action, _| {
        let Action::OneWay { from, to } = action else { unreachable!() };
        // Omit a sole sender from the receivers: a node's messages to itself do not cross the network.
        let to = match from.nodes[..] {
            [sender] if to.nodes.contains(&sender) && to.nodes.len() > 1 => format_nodes(&from.others(&to.nodes)),
            _ => to.label.clone(),
        };
        format!("cut {from} → {to}, one way,")
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["from", "to"]))]
pub(crate) struct OneWayTable {
    from: Field<OneOrMany>,
    to: Field<OneOrMany>,
}

pub(crate) const FLAP: Fault = Fault {
    kind: FaultKind::Flap,
    examples: &[(
        "nodes are repeatedly isolated and reconnected",
        r#"{ at = "5s", flap = { isolate = "any", period = "600ms" }, for = "6s" }"#,
    )],
    notes: "In a live run, each half of the period lasts at least 10 ms.",
    needs: Some(Capability::PeerLinks),
    overlap: Overlap::Holds,
    no_effect: "no packet was sent on the affected links",
    parse: |checker, step| {
        let table = step.flap.value()?;
        let period = checker.positive_duration(&table.period, None);
        Some(Action::Flap { isolate: checker.targets(&table.isolate)?, period: period? })
    },
    write: |action, _| {
        let Action::Flap { isolate, period } = action else { unreachable!() };
        format!("{{ isolate = {isolate}, period = {} }}", time(*period))
    },
    describe: |action, _| {
        let Action::Flap { isolate, period } = action else { unreachable!() };
        format!("alternately isolate and reconnect {isolate}, {} each,", format_duration(*period / 2))
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["isolate", "period"]))]
pub(crate) struct FlapTable {
    /// Cut these nodes off, as one group, from all other nodes.
    isolate: Field<OneOrMany>,
    /// The length of one cycle. The nodes are isolated for the first half and connected for the second.
    period: Field<DurationText>,
}

pub(crate) const BLACK_HOLE: Fault = Fault {
    kind: FaultKind::BlackHole,
    examples: &[(
        "all packets to and from a node are dropped, including client traffic",
        r#"{ at = "5s", black-hole = { node = "leader:orders" }, for = "6s" }"#,
    )],
    notes: "On an existing cluster, only the traffic of clients is affected.",
    needs: None,
    overlap: Overlap::Holds,
    no_effect: "no packet was sent on the affected links",
    parse: |checker, step| Some(Action::BlackHole { node: checker.targets(&step.black_hole.value()?.node)? }),
    write: write_node,
    describe: |action, _| {
        let Action::BlackHole { node } = action else { unreachable!() };
        format!("drop all packets to and from {node}")
    },
    ..DEFAULTS
};

pub(crate) const LATENCY: Fault = Fault {
    kind: FaultKind::Latency,
    examples: &[(
        "each packet is delayed by a random time from the range",
        r#"{ at = "5s", latency = { from = "leader:orders", to = "all", add = "50ms..150ms" }, for = "6s" }"#,
    )],
    notes: "In a live run, Ferret's proxy delays the data and keeps its order.",
    needs: Some(Capability::PeerLinks),
    hit_label: ("delayed", "packet"),
    overlap: Overlap::Adds,
    no_effect: "no packet was affected",
    parse: |checker, step| {
        let table = step.latency.value()?;
        let add = checker.range(&table.add);
        checker.link_fault(&table.from, &table.to, add.map(LinkFault::Latency))
    },
    write: |action, _| {
        let Action::Weather { from, to, weather: LinkFault::Latency(add) } = action else { unreachable!() };
        format!("{{ from = {from}, to = {to}, add = {} }}", times(*add))
    },
    describe: |action, _| {
        let Action::Weather { from, to, weather: LinkFault::Latency(add) } = action else { unreachable!() };
        format!("add {} of latency to {from} → {to}", format_range(add))
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["from", "to", "add"]))]
pub(crate) struct LatencyTable {
    from: Field<OneOrMany>,
    to: Field<OneOrMany>,
    /// The extra latency: a duration, or a range that is sampled for each datagram.
    add: Field<DurationRangeText>,
}

pub(crate) const LOSS: Fault = Fault {
    kind: FaultKind::Loss,
    examples: &[(
        "a fraction of the packets is lost",
        r#"{ at = "5s", loss = { from = "all", to = "all", share = 0.1 }, for = "6s" }"#,
    )],
    notes: "The loss is in addition to `loss` under `[run.net]`. In a live run, a lost packet delays its stream \
            by 200 ms, as a TCP retransmission does.",
    needs: Some(Capability::PeerLinks),
    hit_label: ("lost", "packet"),
    overlap: Overlap::Chances,
    no_effect: "no packet was affected",
    parse: |checker, step| {
        let table = step.loss.value()?;
        checker.link_fault(&table.from, &table.to, table.share.value().copied().map(LinkFault::Loss))
    },
    write: |action, _| {
        let Action::Weather { from, to, weather: LinkFault::Loss(share) } = action else { unreachable!() };
        format!("{{ from = {from}, to = {to}, share = {share} }}")
    },
    describe: |action, _| {
        let Action::Weather { from, to, weather: LinkFault::Loss(share) } = action else { unreachable!() };
        format!("lose {} of {from} → {to}", percent(*share))
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["from", "to", "share"]))]
pub(crate) struct ShareTable {
    from: Field<OneOrMany>,
    to: Field<OneOrMany>,
    /// The probability that a datagram is affected.
    #[schemars(range(min = 0, max = 1))]
    share: Field<f64>,
}

pub(crate) const DUPLICATE: Fault = Fault {
    kind: FaultKind::Duplicate,
    examples: &[(
        "a fraction of the packets arrives twice",
        r#"{ at = "5s", duplicate = { from = "all", to = "all", share = 0.2 }, for = "6s" }"#,
    )],
    notes: "The duplicates are in addition to `duplicate` under `[run.net]`.",
    needs: Some(Capability::Packets),
    hit_label: ("duplicated", "packet"),
    overlap: Overlap::Chances,
    no_effect: "no packet was affected",
    parse: |checker, step| {
        let table = step.duplicate.value()?;
        checker.link_fault(&table.from, &table.to, table.share.value().copied().map(LinkFault::Duplicate))
    },
    write: |action, _| {
        let Action::Weather { from, to, weather: LinkFault::Duplicate(share) } = action else { unreachable!() };
        format!("{{ from = {from}, to = {to}, share = {share} }}")
    },
    describe: |action, _| {
        let Action::Weather { from, to, weather: LinkFault::Duplicate(share) } = action else { unreachable!() };
        format!("duplicate {} of {from} → {to}", percent(*share))
    },
    ..DEFAULTS
};

pub(crate) const REORDER: Fault = Fault {
    kind: FaultKind::Reorder,
    examples: &[(
        "a fraction of the packets is overtaken by later ones",
        r#"{ at = "5s", reorder = { from = "all", to = "all", share = 0.2, delay = "10ms..50ms" }, for = "6s" }"#,
    )],
    needs: Some(Capability::Packets),
    hit_label: ("held back", "packet"),
    overlap: Overlap::Chances,
    no_effect: "no packet was affected",
    parse: |checker, step| {
        let table = step.reorder.value()?;
        let values = table.share.value().zip(checker.range(&table.delay));
        checker.link_fault(&table.from, &table.to, values.map(|(&share, delay)| LinkFault::Reorder { share, delay }))
    },
    write: |action, _| {
        let Action::Weather { from, to, weather: LinkFault::Reorder { share, delay } } = action else { unreachable!() };
        format!("{{ from = {from}, to = {to}, share = {share}, delay = {} }}", times(*delay))
    },
    describe: |action, _| {
        let Action::Weather { from, to, weather: LinkFault::Reorder { share, delay } } = action else { unreachable!() };
        format!("hold back {} of {from} → {to} by {}", percent(*share), format_range(delay))
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["from", "to", "share", "delay"]))]
pub(crate) struct ReorderTable {
    from: Field<OneOrMany>,
    to: Field<OneOrMany>,
    /// The probability that a datagram is delayed.
    #[schemars(range(min = 0, max = 1))]
    share: Field<f64>,
    /// The delay of the affected datagrams.
    delay: Field<DurationRangeText>,
}

pub(crate) const BANDWIDTH: Fault = Fault {
    kind: FaultKind::Bandwidth,
    examples: &[(
        "throughput is limited to `rate` bytes per second; packets that overflow `queue` are dropped",
        r#"{ at = "5s", bandwidth = { from = "leader:orders", to = "all", rate = "50KiB", queue = "64KiB" }, for = "6s" }"#,
    )],
    notes: "A live run ignores `queue`: the sender gets TCP backpressure, and no data is dropped.",
    needs: Some(Capability::PeerLinks),
    hit_label: ("throttled", "packet"),
    overlap: Overlap::Strongest,
    no_effect: "no packet was affected",
    parse: |checker, step| {
        let table = step.bandwidth.value()?;
        let rate = table.rate.size(checker.problems, None);
        let queue = table.queue.size(checker.problems, Some(64 << 10));
        let fault = rate
            .zip(queue)
            .map(|(bytes_per_second, queue_bytes)| LinkFault::Bandwidth { bytes_per_second, queue_bytes });
        checker.link_fault(&table.from, &table.to, fault)
    },
    write: |action, _| {
        let Action::Weather { from, to, weather: LinkFault::Bandwidth { bytes_per_second, queue_bytes } } = action
        else {
            unreachable!()
        };
        format!("{{ from = {from}, to = {to}, rate = \"{bytes_per_second}B\", queue = \"{queue_bytes}B\" }}")
    },
    describe: |action, _| {
        let Action::Weather { from, to, weather: LinkFault::Bandwidth { bytes_per_second, .. } } = action else {
            unreachable!()
        };
        format!("limit {from} → {to} to {bytes_per_second} bytes per second")
    },
    ..DEFAULTS
};

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["from", "to", "rate"]))]
pub(crate) struct BandwidthTable {
    from: Field<OneOrMany>,
    to: Field<OneOrMany>,
    /// The bandwidth limit, in bytes per second.
    rate: Field<SizeText>,
    /// The size of the link's buffer. Datagrams that do not fit are dropped. Default 64KiB.
    queue: Field<SizeText>,
}

pub(crate) const RESET: Fault = Fault {
    kind: FaultKind::Reset,
    examples: &[(
        "established connections of nodes, or of a group of clients, are reset",
        r#"{ at = "5s", reset = { client = "pub" } }"#,
    )],
    notes: "On an existing cluster, only the connections of clients are reset.",
    needs: None,
    option: Some(FaultOption {
        text: "client",
        is_set: |action| matches!(action, Action::Reset(Reset::Client(_))),
        needs: Capability::BuiltinClients,
    }),
    accepts_for: false,
    no_effect: "no connection was established",
    parse: |checker, step| checker.reset(step.reset.0.as_ref()?).map(Action::Reset),
    write: |action, _| {
        let Action::Reset(reset) = action else { unreachable!() };
        match reset {
            Reset::Node(node) => format!("{{ node = {node} }}"),
            Reset::Client(client) => format!("{{ client = {} }}", quoted(client)),
        }
    },
    describe: |action, _| {
        let Action::Reset(reset) = action else { unreachable!() };
        match reset {
            Reset::Node(node) => format!("reset the connections of {node}"),
            Reset::Client(client) => format!("reset the connections of the {client} clients"),
        }
    },
    ..DEFAULTS
};

/// The connections to reset. Set exactly one of `node`, `client` and `process`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct ResetTable {
    /// Every connection of these nodes.
    pub(crate) node: Field<OneOrMany>,
    /// Every connection of this group of clients.
    pub(crate) client: Field<String>,
    /// Every connection of this process of `[[processes]]`.
    pub(crate) process: Field<String>,
    /// With `client`, the broker does not learn that the connections of `process` have ended. Default: `both`.
    pub(crate) side: Field<Name<names::SideName>>,
}

impl StepChecker<'_> {
    fn partition(&mut self, at: &At<PartitionTable>) -> Option<Partition<Vec<Target>>> {
        let PartitionTable { isolate, halves, bridge, ring } = &at.value;
        match (&isolate.0, &halves.0) {
            (None, None) if bridge.0.is_some() && ring.0.is_none() => {
                return self.targets(bridge).map(Partition::Bridge);
            }
            (None, None) if ring.0.is_some() && bridge.0.is_none() => {
                if self.roles.nodes < 4 {
                    let help = "a smaller ring is fully connected; add nodes, or use `isolate`".to_owned();
                    self.problems.add(&at.span, "a ring needs at least four nodes", "too few nodes", Some(help));
                }
                return Some(Partition::Ring);
            }
            _ => {}
        }
        let other = bridge.0.is_some() || ring.0.is_some();
        match (&isolate.0, &halves.0) {
            (Some(_), None) if !other => self.targets(isolate).map(Partition::Isolate),
            (None, Some(halves)) if !other => {
                let parts: Vec<Option<Vec<Target>>> =
                    halves.value.iter().map(|part| self.list(&part.value, &part.span)).collect();
                if parts.len() < 2 {
                    let help = "write two lists, such as `halves = [[\"n1\"], [\"n2\", \"n3\"]]`".to_owned();
                    self.problems.add(&halves.span, "a partition needs at least two parts", "too few", Some(help));
                }
                let parts: Vec<Vec<Target>> = parts.into_iter().collect::<Option<_>>()?;
                self.check_disjoint(&parts, &halves.span);
                Some(Partition::Halves(parts))
            }
            (isolate, _) => {
                let both = isolate.is_some() || other;
                self.report_not_exactly_one_key(
                    both,
                    &at.span,
                    "a partition",
                    "`isolate`, `halves`, `bridge` or `ring`",
                );
                None
            }
        }
    }

    /// Reports a target that appears in two parts of a partition.
    fn check_disjoint(&mut self, parts: &[Vec<Target>], span: &Range<usize>) {
        let drawn = |target: &Target| matches!(target, Target::Any | Target::OneFollower(_));
        for (index, part) in parts.iter().enumerate() {
            let elsewhere = parts[index + 1..].iter().flatten();
            if elsewhere.clone().any(|target| !drawn(target) && part.contains(target)) {
                let help = "name each node in one part only".to_owned();
                self.problems.add(
                    span,
                    "the parts of this partition overlap",
                    "a target appears in two parts",
                    Some(help),
                );
                return;
            }
        }
    }

    fn one_way(&mut self, at: &At<OneWayTable>) -> Option<Action<Vec<Target>>> {
        let from = self.targets(&at.value.from);
        let to = self.targets(&at.value.to);
        let from = from?;
        let to = to?;
        if from == to && matches!(from[..], [Target::Node(_) | Target::Leader(_)]) {
            let help = "name two different ends, such as `to = \"all\"`".to_owned();
            self.problems.add(&at.span, "this cuts a node off from itself", "both ends are the same", Some(help));
        }
        Some(Action::OneWay { from, to })
    }

    fn reset(&mut self, at: &At<ResetTable>) -> Option<Reset<Vec<Target>>> {
        match (&at.value.node.0, &at.value.client.0) {
            (Some(_), None) => self.targets(&at.value.node).map(Reset::Node),
            (None, Some(client)) => Some(Reset::Client(self.group(client)?)),
            (node, _) => {
                let both = node.is_some();
                self.report_not_exactly_one_key(both, &at.span, "a reset", "`node` or `client`");
                None
            }
        }
    }

    fn link_fault(
        &mut self,
        from: &Field<OneOrMany>,
        to: &Field<OneOrMany>,
        fault: Option<LinkFault>,
    ) -> Option<Action<Vec<Target>>> {
        let from = self.targets(from);
        let to = self.targets(to);
        Some(Action::Weather { from: from?, to: to?, weather: fault? })
    }
}
