//! Resolves a step's targets to nodes, and labels them with their roles.

use std::collections::BTreeSet;

use ferret_scenario::{
    Action, DrawnTarget, Target,
    faults::{ResolvedTargets, format_nodes},
};
use warren_platform::NodeId;

/// Resolves a step's targets to nodes, by their current roles, and labels them.
///
/// `written` has the targets as in the scenario, and `drawn` has them after the seed's random choices. Queues are
/// identified by index. A queue without a leader has no followers. `cluster` is the number of nodes.
pub(crate) fn resolve_targets(
    written: &[Target],
    drawn: &[DrawnTarget],
    cluster: usize,
    queue: impl Fn(usize) -> String,
    leader: impl Fn(usize) -> Option<NodeId>,
    followers: impl Fn(&DrawnTarget) -> Vec<NodeId>,
) -> ResolvedTargets {
    let mut nodes = BTreeSet::new();
    let mut label: Vec<(String, Vec<String>)> = Vec::new();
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
            let name = format_nodes(&found);
            match label.iter_mut().find(|(other, _)| *other == name) {
                Some((_, roles)) => roles.extend(role),
                None => label.push((name, Vec::from_iter(role))),
            }
        }
        nodes.extend(found);
    }

    let label = Vec::from_iter(label.iter().map(|(name, roles)| match &roles[..] {
        [] => name.clone(),
        [_] | [_, _] => format!("{name} ({})", roles.join(", ")),
        [first, others @ ..] => format!("{name} ({first}, and {} more roles)", others.len()),
    }));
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

/// Returns the nodes that an action targets, sorted and without duplicates.
pub fn target_nodes(action: &Action<ResolvedTargets>) -> Vec<NodeId> {
    let mut nodes = BTreeSet::new();
    let _ = action.map(|named| nodes.extend(&named.nodes));
    nodes.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ferret_scenario::Partition;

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
        assert_eq!(isolate.describe(six, &[], &cluster), "isolate n2 (leader of orders) from n1, n3 for 6s");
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
        assert_eq!(action.describe(None, &[], &[]), "cut n2 (leader of orders) → n1, n3, one way");
    }
}
