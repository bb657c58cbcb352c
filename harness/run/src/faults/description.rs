//! Resolves a step's targets and describes the step for users: which nodes, in which roles, for how long.

use std::{collections::BTreeSet, time::Duration};

use ferret_scenario::{
    Action, AdminAction, ChannelEnd, ClientFault, DiskError, DrawnTarget, LinkFault, MachineFault, Partition, Queue,
    Reset, Spread, StallScope, Target,
};
use warren_platform::NodeId;

/// The nodes that a step targets, with a label for messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvedTargets {
    /// The target nodes, sorted and without duplicates.
    pub nodes: Vec<NodeId>,
    /// The nodes and their roles as shown to users, such as "n2 (leader of orders)".
    pub label: String,
    /// One explanation for each role that matched no node, such as "orders has no leader".
    pub unresolved: Vec<String>,
}

/// Resolves a step's targets to nodes, by their current roles, and labels them.
///
/// `written` has the targets as in the scenario, and `drawn` has them after the seed's random choices. Queues are
/// identified by index. A queue without a leader has no followers. `cluster` is the number of nodes.
pub fn resolve_targets(
    written: &[Target],
    drawn: &[DrawnTarget],
    cluster: usize,
    queue: impl Fn(usize) -> String,
    leader: impl Fn(usize) -> Option<NodeId>,
    followers: impl Fn(&DrawnTarget) -> Vec<NodeId>,
) -> ResolvedTargets {
    let mut nodes = BTreeSet::new();
    let mut label = Vec::new();
    let mut unresolved = Vec::new();
    let mut drawn = drawn.iter();
    for target in written {
        let count = match target {
            Target::Majority => cluster / 2 + 1,
            Target::Minority => cluster - (cluster / 2 + 1),
            Target::All => cluster,
            Target::Leader(_)
            | Target::Followers(_)
            | Target::OneFollower(_)
            | Target::OneLearner(_)
            | Target::Any
            | Target::Node(_) => 1,
        };
        let mut found = Vec::new();
        for one in drawn.by_ref().take(count) {
            match one {
                DrawnTarget::Leader(queue) => found.extend(leader(*queue)),
                DrawnTarget::Followers(queue)
                | DrawnTarget::OneFollower { queue, .. }
                | DrawnTarget::OneLearner { queue, .. } => {
                    if leader(*queue).is_some() {
                        found.extend(followers(one));
                    }
                }
                DrawnTarget::Node(node) => found.push(*node),
            }
        }
        let role = match *target {
            Target::Leader(of) => Some(format!("leader of {}", queue(of))),
            Target::Followers(of) if found.len() > 1 => Some(format!("followers of {}", queue(of))),
            Target::Followers(of) | Target::OneFollower(of) => Some(format!("follower of {}", queue(of))),
            Target::OneLearner(of) => Some(format!("learner of {}", queue(of))),
            Target::Majority if found.len() > 1 => Some("a majority".into()),
            Target::Minority if found.len() > 1 => Some("a minority".into()),
            Target::Any | Target::Majority | Target::Minority => Some("random".into()),
            Target::All if found.len() > 1 => Some("all nodes".into()),
            Target::All | Target::Node(_) => None,
        };
        if let (Target::Leader(of) | Target::Followers(of) | Target::OneFollower(of) | Target::OneLearner(of), true) =
            (*target, found.is_empty())
        {
            let missing = if leader(of).is_none() { "leader" } else { missing_role(target) };
            unresolved.push(format!("{} has no {missing}", queue(of)));
        } else {
            label.push(match role {
                Some(role) => format!("{} ({role})", format_nodes(&found)),
                None => format_nodes(&found),
            });
        }
        nodes.extend(found);
    }
    let label = if label.is_empty() { format!("no node ({})", unresolved.join(", ")) } else { label.join(", ") };
    ResolvedTargets { nodes: nodes.into_iter().collect(), label, unresolved }
}

/// Returns the name of the missing role when `target` matches no node although the queue has a leader.
fn missing_role(target: &Target) -> &'static str {
    match target {
        Target::OneLearner(_) => "learner",
        Target::Followers(_) | Target::OneFollower(_) => "other voter",
        _ => "leader",
    }
}

/// Describes a step for users. `queues` supplies the queue names, and `cluster` lists all nodes.
pub fn describe(
    action: &Action<ResolvedTargets>,
    lasts: Option<Duration>,
    queues: &[Queue],
    cluster: &[NodeId],
) -> String {
    let what = match action {
        Action::Partition(Partition::Isolate(inside)) => {
            let others: Vec<NodeId> = cluster.iter().copied().filter(|node| !inside.nodes.contains(node)).collect();
            format!("isolate {} from {}", inside.label, format_nodes(&others))
        }
        Action::Partition(Partition::Halves(halves)) => {
            let parts: Vec<&str> = halves.iter().map(|half| half.label.as_str()).collect();
            format!("partition {}", parts.join(" | "))
        }
        Action::OneWay { from, to } => {
            // Omit a sole sender from the receivers: a node's messages to itself do not cross the network.
            let alone = |node: &NodeId| from.nodes == [*node];
            let to = if to.nodes.iter().any(alone) && to.nodes.len() > 1 {
                format_nodes(&to.nodes.iter().copied().filter(|node| !alone(node)).collect::<Vec<_>>())
            } else {
                to.label.clone()
            };
            format!("cut {} → {to}, one way,", from.label)
        }
        Action::Kill { node } => format!("kill {}", node.label),
        Action::PowerLoss { node } => format!("cut the power of {}", node.label),
        Action::DiskStall { node, what: StallScope::Sync } => format!("stall the syncs of {}", node.label),
        Action::DiskStall { node, what: StallScope::All } => format!("stall the disk of {}", node.label),
        Action::DiskSlow { node, sync } => format!("slow each sync of {} by {}", node.label, format_range(sync)),
        Action::Reset(Reset::Node(node)) => format!("reset the connections of {}", node.label),
        Action::Reset(Reset::Client(name)) => format!("reset the connections of the {name} clients"),
        Action::Pause { node } => format!("pause {}", node.label),
        Action::Heal => "heal everything".into(),
        Action::Restart { node } => format!("restart {}", node.label),
        Action::Partition(Partition::Bridge(bridge)) => {
            let halves = halves(bridge, cluster);
            format!(
                "partition {} | {} with {} as the bridge",
                format_nodes(&halves[0]),
                format_nodes(&halves[1]),
                bridge.label
            )
        }
        Action::Partition(Partition::Ring) => "partition the nodes into a ring of overlapping majorities".into(),
        Action::Weather { from, to, weather: impairment } => {
            let link = format!("{} → {}", from.label, to.label);
            match impairment {
                LinkFault::Latency(add) => format!("add {} of latency to {link}", format_range(add)),
                LinkFault::Loss(share) => format!("lose {} of {link}", percent(*share)),
                LinkFault::Duplicate(share) => format!("duplicate {} of {link}", percent(*share)),
                LinkFault::Reorder { share, delay } => {
                    format!("hold back {} of {link} by {}", percent(*share), format_range(delay))
                }
                LinkFault::Bandwidth { bytes_per_second, .. } => {
                    format!("limit {link} to {bytes_per_second} bytes per second")
                }
            }
        }
        Action::BlackHole { node } => format!("drop all packets to and from {}", node.label),
        Action::Flap { isolate, period } => {
            format!("alternately isolate and reconnect {}, {} each,", isolate.label, format_duration(*period / 2))
        }
        Action::RollingRestart { node, down, stop, .. } => {
            let how = if *stop { "stop and start" } else { "restart" };
            format!("{how} {} one by one, each down for {}", node.label, format_duration(*down))
        }
        Action::Wipe { node } => format!("wipe the disk of {}", node.label),
        Action::Trouble { node, trouble } => match trouble {
            MachineFault::SlowCpu { poll } => {
                format!("slow the CPU of {} to {} per poll", node.label, format_duration(*poll))
            }
            MachineFault::DiskError(DiskError::Sync) => format!("fail the syncs of {}", node.label),
            MachineFault::DiskError(DiskError::Read) => format!("fail the reads of {}", node.label),
            MachineFault::DiskError(DiskError::NoSpace) => format!("fill the disk of {}", node.label),
            MachineFault::BitRot { bits } => format!("flip {bits} bit{} on the disk of {}", plural(*bits), node.label),
            MachineFault::Misdirect { writes } => {
                format!("misdirect {writes} write{} of {}", plural(*writes), node.label)
            }
            MachineFault::LoseFile { prefix } if prefix.is_empty() => format!("delete a file of {}", node.label),
            MachineFault::LoseFile { prefix } => format!("delete a {prefix}* file of {}", node.label),
            MachineFault::BackUp => format!("back up the data folder of {}", node.label),
            MachineFault::Restore => format!("restore the data folder of {}", node.label),
            MachineFault::ClockJump { by_nanos } => {
                let direction = if *by_nanos < 0 { "back" } else { "forward" };
                let by = format_duration(Duration::from_nanos(by_nanos.unsigned_abs()));
                format!("set the wall clock of {} {direction} by {by}", node.label)
            }
            MachineFault::ClockDrift { gain } => {
                format!("run the clocks of {} at {} of their rate", node.label, percent(1.0 + f64::from(*gain) / 1e6))
            }
            MachineFault::ClockFreeze { wall_only: true } => format!("stop the wall clock of {}", node.label),
            MachineFault::ClockFreeze { wall_only: false } => format!("stop the clocks of {}", node.label),
        },
        Action::Client { client, trouble: ClientFault::Slow { poll } } => {
            format!("slow the {client} clients to {} per poll", format_duration(*poll))
        }
        Action::Client { client, trouble: ClientFault::Crash } => format!("crash the {client} clients"),
        Action::Client { client, trouble: ClientFault::Churn { every } } => {
            format!("break the connections of the {client} clients every {}", format_duration(*every))
        }
        Action::Client { client, trouble: ClientFault::ChannelClose { how, every } } => {
            let every = format_duration(*every);
            match how {
                ChannelEnd::Clean => format!("close the channels of the {client} clients every {every}"),
                ChannelEnd::Error => format!("cause channel errors on the {client} clients every {every}"),
                ChannelEnd::Half => format!("truncate messages of the {client} clients every {every}"),
            }
        }
        Action::Client { client, trouble: ClientFault::IgnoreFlow } => {
            format!("make the {client} clients ignore backpressure")
        }
        Action::Operate { node, admin_action } => match admin_action {
            AdminAction::TransferLeader { queue } => {
                format!("make {} the leader of {}", node.label, queues[*queue].name)
            }
            AdminAction::Grow { queue } => format!("promote {} to voter of {}", node.label, queues[*queue].name),
            AdminAction::Shrink { queue } => {
                format!("remove {} from the voters of {}", node.label, queues[*queue].name)
            }
            AdminAction::AddMember => format!("add {} to the cluster", node.label),
            AdminAction::RemoveMember => format!("remove {} from the cluster", node.label),
        },
    };
    match lasts {
        Some(lasts) => format!("{what} for {}", format_duration(lasts)),
        None => what.trim_end_matches(',').to_owned(),
    }
}

/// Splits the nodes other than `bridge` into two halves.
pub fn halves(bridge: &ResolvedTargets, cluster: &[NodeId]) -> [Vec<NodeId>; 2] {
    let others: Vec<NodeId> = cluster.iter().copied().filter(|node| !bridge.nodes.contains(node)).collect();
    let (one, two) = others.split_at(others.len() / 2);
    [one.to_vec(), two.to_vec()]
}

/// Returns the directed links to cut for a ring partition, in which each node reaches only the majority nearest to it.
pub fn ring_partition_links(ring: &[NodeId]) -> Vec<(NodeId, NodeId)> {
    let near = (ring.len() / 2).div_ceil(2);
    let mut far = Vec::new();
    for (one, from) in ring.iter().enumerate() {
        for (two, to) in ring.iter().enumerate() {
            let apart = one.abs_diff(two);
            if apart.min(ring.len() - apart) > near {
                far.push((*from, *to));
            }
        }
    }
    far
}

fn plural(count: u64) -> &'static str {
    if count == 1 { "" } else { "s" }
}

/// Formats a fraction as a percentage, such as "12.5 %".
fn percent(share: f64) -> String {
    format!("{} %", (share * 1e6).round() / 1e4)
}

/// Returns the nodes that an action targets, sorted and without duplicates.
pub fn target_nodes(action: &Action<ResolvedTargets>) -> Vec<NodeId> {
    let mut nodes = BTreeSet::new();
    let _ = action.map(|named| nodes.extend(&named.nodes));
    nodes.into_iter().collect()
}

/// Formats nodes as a list, such as "n1, n3".
pub fn format_nodes(nodes: &[NodeId]) -> String {
    match nodes {
        [] => "no node".to_owned(),
        nodes => nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
    }
}

/// Formats a duration in scenario syntax, such as "6s", "1.5s" or "2min". Durations above 1 ms are rounded to
/// milliseconds.
pub fn format_duration(time: Duration) -> String {
    const MILLI: u128 = 1_000_000;
    let nanos = time.as_nanos();
    let (unit, name) = match nanos {
        0 => return "0s".into(),
        _ if nanos.is_multiple_of(3_600_000 * MILLI) => (3_600_000 * MILLI, "h"),
        _ if nanos.is_multiple_of(60_000 * MILLI) => (60_000 * MILLI, "min"),
        _ => return format!("{:?}", round_to_millis(time)),
    };
    format!("{}{name}", nanos / unit)
}

/// Rounds to the nearest millisecond. Durations below 1 ms are unchanged.
fn round_to_millis(time: Duration) -> Duration {
    let milli = Duration::from_millis(1);
    if time < milli {
        time
    } else {
        Duration::from_millis((time + milli / 2).as_millis().try_into().unwrap_or(u64::MAX))
    }
}

fn format_range(spread: &Spread<Duration>) -> String {
    if spread.min == spread.max {
        format_duration(spread.min)
    } else {
        format!("{}..{}", format_duration(spread.min), format_duration(spread.max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(written: &[Target], drawn: &[DrawnTarget], leader: Option<u64>) -> ResolvedTargets {
        let followers = |_: &DrawnTarget| vec![NodeId(1), NodeId(3)];
        resolve_targets(written, drawn, 3, |_| "orders".into(), |_| leader.map(NodeId), followers)
    }

    #[test]
    fn a_node_is_named_with_the_role_for_which_it_was_chosen() {
        let leader = named(&[Target::Leader(0)], &[DrawnTarget::Leader(0)], Some(2));
        assert_eq!((leader.label.as_str(), &leader.nodes[..]), ("n2 (leader of orders)", &[NodeId(2)][..]));
        let isolate = Action::Partition(Partition::Isolate(leader));
        let cluster = [1, 2, 3].map(NodeId);
        let six = Some(Duration::from_secs(6));
        assert_eq!(describe(&isolate, six, &[], &cluster), "isolate n2 (leader of orders) from n1, n3 for 6s");
        let followers = named(&[Target::Followers(0)], &[DrawnTarget::Followers(0)], Some(2));
        assert_eq!(followers.label, "n1, n3 (followers of orders)");
        let drawn = [1, 3].map(|node| DrawnTarget::Node(NodeId(node)));
        assert_eq!(named(&[Target::Majority], &drawn, None).label, "n1, n3 (a majority)");
        assert_eq!(named(&[Target::Any], &drawn[..1], None).label, "n1 (random)");
    }

    #[test]
    fn without_a_leader_there_are_no_followers() {
        let written = [Target::Followers(0), Target::Node(NodeId(2))];
        let drawn = [DrawnTarget::Followers(0), DrawnTarget::Node(NodeId(2))];
        let both = named(&written, &drawn, None);
        assert_eq!((both.label.as_str(), &both.nodes[..]), ("n2", &[NodeId(2)][..]));
        assert_eq!(both.unresolved, ["orders has no leader"]);
        assert_eq!(named(&written[..1], &drawn[..1], None).label, "no node (orders has no leader)");
    }

    #[test]
    fn a_one_way_cut_does_not_name_the_sender_among_the_receivers() {
        let from = named(&[Target::Leader(0)], &[DrawnTarget::Leader(0)], Some(2));
        let all: Vec<DrawnTarget> = [1, 2, 3].map(|node| DrawnTarget::Node(NodeId(node))).to_vec();
        let to = named(&[Target::All], &all, Some(2));
        let action = Action::OneWay { from, to };
        assert_eq!(describe(&action, None, &[], &[]), "cut n2 (leader of orders) → n1, n3, one way");
    }

    #[test]
    fn durations_are_formatted_in_scenario_syntax() {
        let text = |millis: u64| format_duration(Duration::from_millis(millis));
        assert_eq!([text(6_000), text(1_500), text(200), text(120_000)], ["6s", "1.5s", "200ms", "2min"]);
        assert_eq!(format_duration(Duration::from_nanos(3_482_910_023)), "3.483s");
        assert_eq!(format_duration(Duration::from_micros(250)), "250µs");
    }
}
