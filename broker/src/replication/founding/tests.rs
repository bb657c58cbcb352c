//! A model-based test of the bootstrap rules, with founders that lose their disks.
//!
//! Steps are node or operator actions, in any order. Raft is not modelled: a leader exists whenever a majority of
//! members is running and can vote, and it ends a node's probation instantly.

use std::collections::{BTreeMap, BTreeSet};

use proptest::{collection::vec, prelude::*};

use super::*;

/// Identifies one bootstrapped cluster. Nodes of different clusters must never communicate.
type Beginning = usize;

struct Node {
    founding: Founding,
    up: bool,
    /// The cluster in which the current disk votes, if any.
    counts: Option<Beginning>,
    /// The clusters in which this node's earlier disks voted.
    forgotten: BTreeSet<Beginning>,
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
    Tell(u64, u64),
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
        6 => (node.clone(), node.clone()).prop_map(|(from, to)| Step::Tell(from, to)),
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
            let founding = world.empty(node);
            world.nodes.insert(node, Node { founding, up: true, counts: None, forgotten: BTreeSet::new() });
        }
        world
    }

    fn empty(&mut self, node: NodeId) -> Founding {
        self.disks += 1;
        Founding::new(node, DiskId(self.disks), &self.founders, &BTreeMap::new(), None)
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
        let said = [self.get(a).founding.belongs(), self.get(b).founding.belongs()];
        let mut accepted = true;
        for (node, theirs) in [(a, said[1]), (b, said[0])] {
            let founding = &mut self.get(node).founding;
            match founding.kinship(theirs) {
                Kinship::Possible => {}
                Kinship::Forgotten => {
                    founding.settle(if let Belongs::To(name) = theirs { Some(name) } else { None });
                }
                Kinship::Foreign => accepted = false,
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

    fn tell(&mut self, from: u64, to: u64) {
        let disk = self.get(from).founding.disk();
        if self.get(from).counts.is_some() || !self.founders.contains(&NodeId(from)) || !self.dial(from, to) {
            return;
        }
        let to_probation = self.get(to).counts.is_none();
        let founding = &mut self.get(to).founding;
        match founding.hear(NodeId(from), disk, to_probation) {
            Heard::First => {
                founding.wrote(NodeId(from));
            }
            Heard::Known => {}
            Heard::Nothing => return,
        }
        let original = founding.home().is_some_and(|home| home.original);
        self.get(from).founding.recorded(NodeId(to), original);
        self.count(from);
    }

    /// Makes a founder a voter if the bootstrap rules allow it.
    fn count(&mut self, node: u64) {
        if self.get(node).counts.is_some() || !self.get(node).founding.counts() {
            return;
        }
        let anew = self.get(node).founding.home().is_none();
        self.get(node).founding.begin();
        // Join the cluster of any original member that has recorded this disk.
        let disk = self.get(node).founding.disk();
        let with = self.nodes.values().find(|other| {
            let knows = other.founding.known.get(&NodeId(node)) == Some(&(disk, true));
            knows && other.founding.home().is_some_and(|home| home.original)
        });
        let beginning = with.and_then(|other| other.counts).unwrap_or_else(|| {
            self.clusters.push(self.founders.iter().copied().collect());
            self.clusters.len() - 1
        });
        // The invariant: a wiped founder does not bootstrap while a member of an existing cluster is running.
        for other in self.nodes.values().filter(|other| other.up && anew) {
            let elsewhere = other.counts.filter(|other| *other != beginning);
            assert_eq!(elsewhere, None, "n{node} bootstrapped a cluster while another is running");
        }
        let node = self.get(node);
        assert!(!node.forgotten.contains(&beginning), "a replacement disk votes without a leader's fence");
        node.counts = Some(beginning);
    }

    fn lead(&mut self, leader: u64, node: u64) {
        let Some(cluster) = self.get(leader).counts else { return };
        let counts = |nodes: &BTreeMap<NodeId, Node>, member: &NodeId| {
            let member = &nodes[member];
            member.up && member.counts == Some(cluster)
        };
        let voters = self.clusters[cluster].clone();
        let majority = voters.iter().filter(|voter| counts(&self.nodes, voter)).count() * 2 > voters.len();
        if !majority || !self.get(leader).up {
            return;
        }
        // The cluster id is committed, so every running voter learns it.
        let named = voters.iter().find_map(|voter| self.nodes[voter].founding.home().and_then(|home| home.cluster));
        let name = named.unwrap_or(self.get(leader).founding.disk());
        let members: Vec<NodeId> = voters.iter().copied().filter(|voter| counts(&self.nodes, voter)).collect();
        for member in members {
            self.get(member.0).founding.settle(Some(name));
        }
        if self.both_up(leader, node) && self.get(node).counts.is_none() && self.dial(leader, node) {
            self.clusters[cluster].insert(NodeId(node));
            self.get(node).founding.settle(Some(name));
            self.get(node).counts = Some(cluster);
        }
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Tell(from, to) if self.both_up(from, to) => self.tell(from, to),
            Step::Dial(from, to) if self.both_up(from, to) => drop(self.dial(from, to)),
            Step::Listen(node) if self.get(node).up => {
                self.dial_all(node);
                self.get(node).founding.ticks = PATIENCE_TICKS;
                self.count(node);
            }
            Step::Lead(leader, node) => self.lead(leader, node),
            Step::Stop(node) => self.get(node).up = false,
            Step::Start(node) if !self.get(node).up => {
                let founders = self.founders.clone();
                let node_id = NodeId(node);
                let node = self.get(node);
                node.up = true;
                // Only the persisted state survives a restart.
                let old = &node.founding;
                let known = old.known.iter().map(|(node, (disk, _))| (*node, *disk)).collect();
                node.founding = Founding::new(node_id, old.disk(), &founders, &known, old.home());
                self.dial_all(node_id.0);
            }
            Step::Wipe(node) if !self.get(node).up => {
                let empty = self.empty(NodeId(node));
                let node = self.get(node);
                node.forgotten.extend(node.counts.take());
                node.founding = empty;
            }
            _ => {}
        }
    }

    /// Asserts that nodes of different clusters refuse each other once both know their cluster id.
    fn check(&mut self) {
        let named: Vec<(u64, Beginning)> = self
            .nodes
            .iter()
            .filter(|(_, node)| node.founding.home().is_some_and(|home| home.cluster.is_some()))
            .filter_map(|(node, state)| Some((node.0, state.counts?)))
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
    fn no_cluster_begins_beside_one_that_runs(
        founders in 1_u64..=3,
        joining in 0_u64..=2,
        steps in vec(step(5), 1..200),
    ) {
        let nodes = founders + joining;
        let mut world = World::new(founders, nodes);
        for step in steps {
            let (Step::Tell(a, b) | Step::Dial(a, b) | Step::Lead(a, b)) = step else {
                let (Step::Listen(a) | Step::Stop(a) | Step::Start(a) | Step::Wipe(a)) = step else { continue };
                if a <= nodes {
                    world.take(step);
                    world.check();
                }
                continue;
            };
            if a.max(b) <= nodes {
                world.take(step);
                world.check();
            }
        }
    }
}

fn run(world: &mut World, steps: &[Step]) {
    steps.iter().for_each(|step| world.take(*step));
}

#[test]
fn a_single_founder_begins_once_it_has_listened_and_not_again_beside_a_member_that_runs() {
    let mut world = World::new(1, 2);
    world.count(1);
    assert_eq!(world.get(1).counts, None, "too early");
    run(&mut world, &[Step::Listen(1), Step::Lead(1, 1), Step::Lead(1, 2)]);
    assert_eq!((world.get(1).counts, world.get(2).counts), (Some(0), Some(0)));
    run(&mut world, &[Step::Stop(1), Step::Wipe(1), Step::Start(1), Step::Listen(1)]);
    assert_eq!(world.get(1).counts, None, "n1 has learned of the cluster from n2");
    // One voter out of two is no majority, so the cluster stays unavailable but consistent.
    run(&mut world, &[Step::Lead(2, 1), Step::Listen(1)]);
    assert_eq!(world.get(1).counts, None);
}

#[test]
fn three_wiped_founders_do_not_begin_anew_beside_two_members() {
    let mut world = World::new(3, 5);
    let meet: Vec<Step> = (1..=3).flat_map(|a| (1..=3).map(move |b| Step::Tell(a, b))).collect();
    let listen: Vec<Step> = (1..=3).map(Step::Listen).collect();
    let begin = [meet.clone(), listen, meet].concat();
    run(&mut world, &begin);
    assert!((1..=3).all(|node| world.get(node).counts == Some(0)));
    run(&mut world, &[Step::Lead(1, 4), Step::Lead(1, 5)]);
    assert!((4..=5).all(|node| world.get(node).counts == Some(0)));
    let wipe: Vec<Step> = (1..=3).flat_map(|node| [Step::Stop(node), Step::Wipe(node), Step::Start(node)]).collect();
    run(&mut world, &[wipe, begin].concat());
    assert!((1..=3).all(|node| world.get(node).counts.is_none()));
}

#[test]
fn a_founder_that_comes_late_counts_by_the_word_of_one_that_was_there_from_the_beginning() {
    let mut world = World::new(3, 3);
    // All founders record each other's disks, but n3 is down when the other two bootstrap.
    for (a, b) in [(1, 2), (2, 1), (3, 1), (3, 2), (1, 3), (2, 3)] {
        world.take(Step::Tell(a, b));
    }
    run(&mut world, &[Step::Stop(3), Step::Listen(1), Step::Listen(2), Step::Lead(1, 2), Step::Start(3)]);
    assert_eq!((world.get(1).counts, world.get(3).counts), (Some(0), None));
    run(&mut world, &[Step::Tell(3, 1), Step::Tell(3, 2)]);
    assert_eq!(world.get(3).counts, Some(0));
}
