//! A model-based test of the bootstrap rules, with founders that lose their disks.
//!
//! Steps are node or operator actions, in any order. Raft is not modelled: a leader exists whenever a majority of
//! members is running and can vote, and it ends a node's probation instantly.

use std::collections::{BTreeMap, BTreeSet};

use proptest::{collection::vec, prelude::*};

use super::*;

/// Identifies one bootstrapped cluster. Nodes of different clusters must never communicate.
type ClusterIndex = usize;

struct Node {
    bootstrap: Bootstrap,
    up: bool,
    /// The cluster in which the current disk votes, if any.
    votes_in: Option<ClusterIndex>,
    /// The clusters in which this node's earlier disks voted.
    earlier_clusters: BTreeSet<ClusterIndex>,
}

struct World {
    founders: Vec<NodeId>,
    nodes: BTreeMap<NodeId, Node>,
    /// The members of each cluster.
    clusters: Vec<BTreeSet<NodeId>>,
    disks: u64,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// A founder on probation announces its disk id to another founder.
    Announce(u64, u64),
    /// One node dials another.
    Dial(u64, u64),
    /// A node's discovery wait ends, after all running nodes have connected to it.
    Listen(u64),
    /// A leader assigns the cluster id, adds a node and ends that node's probation.
    Lead(u64, u64),
    Stop(u64),
    Start(u64),
    Wipe(u64),
}

fn step(nodes: u64) -> impl Strategy<Value = Step> {
    let node = 1..=nodes;
    prop_oneof![
        6 => (node.clone(), node.clone()).prop_map(|(from, to)| Step::Announce(from, to)),
        3 => (node.clone(), node.clone()).prop_map(|(from, to)| Step::Dial(from, to)),
        3 => node.clone().prop_map(Step::Listen),
        3 => (node.clone(), node.clone()).prop_map(|(leader, node)| Step::Lead(leader, node)),
        1 => node.clone().prop_map(Step::Stop),
        2 => node.clone().prop_map(Step::Start),
        1 => node.prop_map(Step::Wipe),
    ]
}

impl World {
    fn new(founders: u64, nodes: u64) -> Self {
        let founders: Vec<NodeId> = (1..=founders).map(NodeId).collect();
        let mut world = Self { founders, nodes: BTreeMap::new(), clusters: Vec::new(), disks: 0 };
        for node in (1..=nodes).map(NodeId) {
            let bootstrap = world.empty(node);
            world.nodes.insert(node, Node { bootstrap, up: true, votes_in: None, earlier_clusters: BTreeSet::new() });
        }
        world
    }

    fn empty(&mut self, node: NodeId) -> Bootstrap {
        self.disks += 1;
        Bootstrap::new(node, DiskId(self.disks), &self.founders, &BTreeMap::new(), None)
    }

    fn get(&mut self, node: u64) -> &mut Node {
        self.nodes.get_mut(&NodeId(node)).expect("a node of the model")
    }

    fn both_up(&self, a: u64, b: u64) -> bool {
        a != b && self.nodes[&NodeId(a)].up && self.nodes[&NodeId(b)].up
    }

    /// Models a handshake and returns whether both nodes accept it. A node with an empty disk learns of its peer's
    /// cluster.
    fn dial(&mut self, a: u64, b: u64) -> bool {
        let reported = [self.get(a).bootstrap.affiliation(), self.get(b).bootstrap.affiliation()];
        let mut accepted = true;
        for (node, theirs) in [(a, reported[1]), (b, reported[0])] {
            let bootstrap = &mut self.get(node).bootstrap;
            match bootstrap.compare_cluster(theirs) {
                ClusterMatch::Compatible => {}
                ClusterMatch::Discovered => {
                    bootstrap.join(if let ClusterAffiliation::To(name) = theirs { Some(name) } else { None });
                }
                ClusterMatch::Different => accepted = false,
            }
        }
        accepted
    }

    /// Connects every running node to `node`. The model assumes that this finishes within the discovery wait.
    fn dial_all(&mut self, node: u64) {
        let others: Vec<u64> =
            self.nodes.keys().map(|other| other.0).filter(|other| self.both_up(node, *other)).collect();
        for other in others {
            self.dial(other, node);
        }
    }

    fn announce(&mut self, from: u64, to: u64) {
        let disk = self.get(from).bootstrap.disk();
        if self.get(from).votes_in.is_some() || !self.founders.contains(&NodeId(from)) || !self.dial(from, to) {
            return;
        }
        let to_probation = self.get(to).votes_in.is_none();
        let bootstrap = &mut self.get(to).bootstrap;
        match bootstrap.on_disk_announced(NodeId(from), disk, to_probation) {
            AnnouncedDisk::First => {
                bootstrap.mark_durable(NodeId(from));
            }
            AnnouncedDisk::Known => {}
            AnnouncedDisk::Ignored => return,
        }
        let original = bootstrap.home().is_some_and(|home| home.original);
        self.get(from).bootstrap.on_recorded(NodeId(to), original);
        self.try_bootstrap(from);
    }

    /// Makes a founder a voter if the bootstrap rules allow it.
    fn try_bootstrap(&mut self, node: u64) {
        if self.get(node).votes_in.is_some() || !self.get(node).bootstrap.may_vote() {
            return;
        }
        let is_new = self.get(node).bootstrap.home().is_none();
        self.get(node).bootstrap.complete();
        // Join the cluster of any original member that has recorded this disk.
        let disk = self.get(node).bootstrap.disk();
        let with = self.nodes.values().find(|other| {
            let knows = other.bootstrap.founder_disks.get(&NodeId(node)) == Some(&(disk, true));
            knows && other.bootstrap.home().is_some_and(|home| home.original)
        });
        let cluster = with.and_then(|other| other.votes_in).unwrap_or_else(|| {
            self.clusters.push(self.founders.iter().copied().collect());
            self.clusters.len() - 1
        });
        // The invariant: a wiped founder does not bootstrap while a member of an existing cluster is running.
        for other in self.nodes.values().filter(|other| other.up && is_new) {
            let elsewhere = other.votes_in.filter(|other| *other != cluster);
            assert_eq!(elsewhere, None, "n{node} bootstrapped a cluster while another is running");
        }
        let node = self.get(node);
        assert!(!node.earlier_clusters.contains(&cluster), "a replacement disk votes without a leader's fence");
        node.votes_in = Some(cluster);
    }

    fn lead(&mut self, leader: u64, node: u64) {
        let Some(cluster) = self.get(leader).votes_in else { return };
        let can_vote = |nodes: &BTreeMap<NodeId, Node>, member: &NodeId| {
            let member = &nodes[member];
            member.up && member.votes_in == Some(cluster)
        };
        let voters = self.clusters[cluster].clone();
        let majority = voters.iter().filter(|voter| can_vote(&self.nodes, voter)).count() * 2 > voters.len();
        if !majority || !self.get(leader).up {
            return;
        }
        // The cluster id is committed, so every running voter learns it.
        let named = voters.iter().find_map(|voter| self.nodes[voter].bootstrap.home().and_then(|home| home.cluster));
        let name = named.unwrap_or(self.get(leader).bootstrap.disk());
        let members: Vec<NodeId> = voters.iter().copied().filter(|voter| can_vote(&self.nodes, voter)).collect();
        for member in members {
            self.get(member.0).bootstrap.join(Some(name));
        }
        if self.both_up(leader, node) && self.get(node).votes_in.is_none() && self.dial(leader, node) {
            self.clusters[cluster].insert(NodeId(node));
            self.get(node).bootstrap.join(Some(name));
            self.get(node).votes_in = Some(cluster);
        }
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Announce(from, to) if self.both_up(from, to) => self.announce(from, to),
            Step::Dial(from, to) if self.both_up(from, to) => drop(self.dial(from, to)),
            Step::Listen(node) if self.get(node).up => {
                self.dial_all(node);
                self.get(node).bootstrap.ticks = DISCOVERY_TICKS;
                self.try_bootstrap(node);
            }
            Step::Lead(leader, node) => self.lead(leader, node),
            Step::Stop(node) => self.get(node).up = false,
            Step::Start(node) if !self.get(node).up => {
                let founders = self.founders.clone();
                let node_id = NodeId(node);
                let node = self.get(node);
                node.up = true;
                // Only the persisted state survives a restart.
                let old = &node.bootstrap;
                let known = old.founder_disks.iter().map(|(node, (disk, _))| (*node, *disk)).collect();
                node.bootstrap = Bootstrap::new(node_id, old.disk(), &founders, &known, old.home());
                self.dial_all(node_id.0);
            }
            Step::Wipe(node) if !self.get(node).up => {
                let empty = self.empty(NodeId(node));
                let node = self.get(node);
                node.earlier_clusters.extend(node.votes_in.take());
                node.bootstrap = empty;
            }
            _ => {}
        }
    }

    /// Asserts that nodes of different clusters refuse each other once both know their cluster id.
    fn check(&mut self) {
        let named: Vec<(u64, ClusterIndex)> = self
            .nodes
            .iter()
            .filter(|(_, node)| node.bootstrap.home().is_some_and(|home| home.cluster.is_some()))
            .filter_map(|(node, state)| Some((node.0, state.votes_in?)))
            .collect();
        for &(a, of_a) in &named {
            for &(b, of_b) in named.iter().filter(|(_, of_b)| *of_b != of_a) {
                assert!(!self.dial(a, b), "n{a} of cluster {of_a} talks to n{b} of cluster {of_b}");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "second tier: slow"]
    fn no_second_cluster_bootstraps_while_one_is_running(
        founders in 1_u64..=3,
        joining in 0_u64..=2,
        steps in vec(step(5), 1..200),
    ) {
        let nodes = founders + joining;
        let mut world = World::new(founders, nodes);
        for step in steps {
            let (Step::Announce(a, b) | Step::Dial(a, b) | Step::Lead(a, b)) = step else {
                let (Step::Listen(a) | Step::Stop(a) | Step::Start(a) | Step::Wipe(a)) = step else { continue };
                if a <= nodes {
                    world.apply(step);
                    world.check();
                }
                continue;
            };
            if a.max(b) <= nodes {
                world.apply(step);
                world.check();
            }
        }
    }
}

fn run(world: &mut World, steps: &[Step]) {
    steps.iter().for_each(|step| world.apply(*step));
}

#[test]
fn a_single_founder_bootstraps_only_if_discovery_finds_no_member() {
    let mut world = World::new(1, 2);
    world.try_bootstrap(1);
    assert_eq!(world.get(1).votes_in, None, "too early");
    run(&mut world, &[Step::Listen(1), Step::Lead(1, 1), Step::Lead(1, 2)]);
    assert_eq!((world.get(1).votes_in, world.get(2).votes_in), (Some(0), Some(0)));
    run(&mut world, &[Step::Stop(1), Step::Wipe(1), Step::Start(1), Step::Listen(1)]);
    assert_eq!(world.get(1).votes_in, None, "n1 has learned of the cluster from n2");
    // One voter out of two is no majority, so the cluster stays unavailable but consistent.
    run(&mut world, &[Step::Lead(2, 1), Step::Listen(1)]);
    assert_eq!(world.get(1).votes_in, None);
}

#[test]
fn three_wiped_founders_do_not_bootstrap_while_two_members_run() {
    let mut world = World::new(3, 5);
    let meet: Vec<Step> = (1..=3).flat_map(|a| (1..=3).map(move |b| Step::Announce(a, b))).collect();
    let listen: Vec<Step> = (1..=3).map(Step::Listen).collect();
    let begin = [meet.clone(), listen, meet].concat();
    run(&mut world, &begin);
    assert!((1..=3).all(|node| world.get(node).votes_in == Some(0)));
    run(&mut world, &[Step::Lead(1, 4), Step::Lead(1, 5)]);
    assert!((4..=5).all(|node| world.get(node).votes_in == Some(0)));
    let wipe: Vec<Step> = (1..=3).flat_map(|node| [Step::Stop(node), Step::Wipe(node), Step::Start(node)]).collect();
    run(&mut world, &[wipe, begin].concat());
    assert!((1..=3).all(|node| world.get(node).votes_in.is_none()));
}

#[test]
fn a_late_founder_votes_once_an_original_member_confirms_its_disk() {
    let mut world = World::new(3, 3);
    // All founders record each other's disks, but n3 is down when the other two bootstrap.
    for (a, b) in [(1, 2), (2, 1), (3, 1), (3, 2), (1, 3), (2, 3)] {
        world.apply(Step::Announce(a, b));
    }
    run(&mut world, &[Step::Stop(3), Step::Listen(1), Step::Listen(2), Step::Lead(1, 2), Step::Start(3)]);
    assert_eq!((world.get(1).votes_in, world.get(3).votes_in), (Some(0), None));
    run(&mut world, &[Step::Announce(3, 1), Step::Announce(3, 2)]);
    assert_eq!(world.get(3).votes_in, Some(0));
}
