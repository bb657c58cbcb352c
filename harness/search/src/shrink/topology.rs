//! Shrink passes that remove queues, clients and nodes.

use ferret_events::QueueId;
use ferret_scenario::{Action, AdminAction, Cluster, Partition, Placement, Reset, Scenario, Target};
use warren_platform::NodeId;

use super::{
    Goal,
    passes::{EXTRA_SEEDS, propose, with},
    shrinker::{Proposal, Reproduction},
};

/// Proposes scenarios with fewer queues, client groups and clients.
pub(super) fn fewer_clients(_: Goal, best: &Reproduction) -> Vec<Proposal> {
    let scenario = &best.scenario;
    let mut proposals = Vec::new();
    if scenario.queues.len() > 1 {
        for queue in 0..scenario.queues.len() {
            proposals.push(propose(one_client_per_group(&only_queue(scenario, queue)), 1));
        }
        for queue in 0..scenario.queues.len() {
            proposals.push(propose(only_queue(scenario, queue), 0));
        }
    }
    proposals.push(propose(one_client_per_group(scenario), 1));
    let names = scenario.publishers.iter().map(|group| &group.name);
    let names = names.chain(scenario.consumers.iter().map(|group| &group.name));
    let names = names.chain(scenario.lockers.iter().map(|group| &group.name));
    let names = names.chain(scenario.subscribers.iter().map(|group| &group.name));
    let names = names.chain(scenario.admins.iter().map(|group| &group.name));
    for name in names.chain(scenario.getters.iter().map(|group| &group.name)) {
        proposals.push(propose(without_client(scenario, name), 1));
    }
    for (group, admins) in scenario.admins.iter().enumerate() {
        for request in 0..admins.requests.len() {
            let fewer = |scenario: &mut Scenario| {
                scenario.admins[group].requests.remove(request);
            };
            proposals.push(propose(with(scenario, fewer), 1));
        }
    }
    let groups = scenario.publishers.len()
        + scenario.consumers.len()
        + scenario.getters.len()
        + scenario.lockers.len()
        + scenario.subscribers.len()
        + scenario.admins.len();
    for group in 0..groups {
        for fewer in [|_: u32| 1, |count: u32| count / 2, |count: u32| count - 1] {
            proposals.push(propose(
                with(scenario, |scenario| {
                    if let Some(count) = count_of(scenario, group) {
                        *count = fewer(*count).max(1);
                    }
                }),
                0,
            ));
        }
    }
    proposals
}

/// Returns the scenario with each client group reduced to one client.
pub(super) fn one_client_per_group(scenario: &Scenario) -> Scenario {
    with(scenario, |scenario| {
        scenario.publishers.iter_mut().for_each(|group| group.count = 1);
        scenario.consumers.iter_mut().for_each(|group| group.count = 1);
        scenario.getters.iter_mut().for_each(|group| group.count = 1);
        scenario.lockers.iter_mut().for_each(|group| group.count = 1);
        scenario.subscribers.iter_mut().for_each(|group| group.count = 1);
        scenario.admins.iter_mut().for_each(|group| group.count = 1);
    })
}

fn count_of(scenario: &mut Scenario, group: usize) -> Option<&mut u32> {
    let publishers = scenario.publishers.iter_mut().map(|group| &mut group.count);
    let consumers = scenario.consumers.iter_mut().map(|group| &mut group.count);
    let getters = scenario.getters.iter_mut().map(|group| &mut group.count);
    let lockers = scenario.lockers.iter_mut().map(|group| &mut group.count);
    let subscribers = scenario.subscribers.iter_mut().map(|group| &mut group.count);
    let admins = scenario.admins.iter_mut().map(|group| &mut group.count);
    publishers.chain(consumers).chain(getters).chain(lockers).chain(admins).chain(subscribers).nth(group)
}

/// Returns the scenario with only `queue` and its clients. Steps that target another queue's leader or followers are
/// redirected to this queue.
pub(super) fn only_queue(scenario: &Scenario, queue: usize) -> Scenario {
    with(scenario, |scenario| {
        scenario.queues = vec![scenario.queues[queue].clone()];
        let is_kept = |other: usize| other == queue;
        let is_same_queue = |to: &QueueId| is_kept(to.0 as usize);
        let rules = &mut scenario.queues[0].rules;
        rules.dead_letters = rules.dead_letters.filter(is_same_queue).map(|_| QueueId(0));
        rules.letters_also.clear();
        if rules.dead_letters.is_none() {
            rules.letter_exchange = None;
            rules.letter_key = None;
        }
        scenario.publishers.retain(|group| is_kept(group.queue));
        scenario.consumers.retain(|group| is_kept(group.queue));
        scenario.getters.retain(|group| is_kept(group.queue));
        for consumers in &mut scenario.consumers {
            consumers.also.clear();
            consumers.habits.forward = consumers.habits.forward.filter(|to| is_kept(*to)).map(|_| 0);
        }
        scenario.lockers.retain(|group| is_kept(group.queue));
        scenario.admins.retain(|group| is_kept(group.queue));
        for exchange in &mut scenario.exchanges {
            exchange.bindings.retain(|binding| is_kept(binding.queue));
            exchange.bindings.iter_mut().for_each(|binding| binding.queue = 0);
        }
        let retarget = |target: &mut Target| match target {
            Target::Leader(queue)
            | Target::Followers(queue)
            | Target::OneFollower(queue)
            | Target::OneLearner(queue) => *queue = 0,
            _ => {}
        };
        connections(scenario).for_each(|(queue, _)| *queue = 0);
        move_clients(scenario, retarget);
        // Remove admin actions on other queues. Also remove triggered steps, because a trigger may refer to another
        // queue.
        scenario.steps.retain(|step| {
            let of_another =
                |admin_action: AdminAction| admin_action.queue().is_some_and(|admin_action| admin_action != queue);
            step.trigger.is_none()
                && !matches!(step.action, Action::Operate { admin_action, .. } if of_another(admin_action))
        });
        for step in &mut scenario.steps {
            step.action = step.action.map(|targets| {
                let mut targets = targets.clone();
                targets.iter_mut().for_each(retarget);
                targets
            });
            if let Action::Operate { admin_action, .. } = &mut step.action {
                *admin_action = admin_action.with_queue(0);
            }
        }
        drop_steps_of_removed_clients(scenario);
    })
}

/// Applies `change` to the target node of every client group with a fixed placement.
fn move_clients(scenario: &mut Scenario, change: impl Fn(&mut Target)) {
    let place = |node: &mut Placement| {
        if let Placement::At(target) = node {
            change(target);
        }
    };
    connections(scenario).for_each(|(_, node)| place(node));
    scenario.subscribers.iter_mut().for_each(|group| place(&mut group.node));
}

/// Returns the queue index and placement of every client group that uses one of the scenario's queues.
fn connections(scenario: &mut Scenario) -> impl Iterator<Item = (&mut usize, &mut Placement)> {
    let publishers = scenario.publishers.iter_mut().map(|group| (&mut group.queue, &mut group.node));
    let consumers = scenario.consumers.iter_mut().map(|group| (&mut group.queue, &mut group.node));
    let getters = scenario.getters.iter_mut().map(|group| (&mut group.queue, &mut group.node));
    let lockers = scenario.lockers.iter_mut().map(|group| (&mut group.queue, &mut group.node));
    let admins = scenario.admins.iter_mut().map(|group| (&mut group.queue, &mut group.node));
    publishers.chain(consumers).chain(getters).chain(lockers).chain(admins)
}

pub(super) fn without_client(scenario: &Scenario, name: &str) -> Scenario {
    with(scenario, |scenario| {
        scenario.publishers.retain(|group| group.name != name);
        scenario.consumers.retain(|group| group.name != name);
        scenario.getters.retain(|group| group.name != name);
        scenario.lockers.retain(|group| group.name != name);
        scenario.subscribers.retain(|group| group.name != name);
        scenario.admins.retain(|group| group.name != name);
        drop_steps_of_removed_clients(scenario);
    })
}

/// Removes the steps that target clients that are no longer in the scenario.
fn drop_steps_of_removed_clients(scenario: &mut Scenario) {
    let publishers = scenario.publishers.iter().map(|group| group.name.clone());
    let consumers = scenario.consumers.iter().map(|group| group.name.clone());
    let getters = scenario.getters.iter().map(|group| group.name.clone());
    let lockers = scenario.lockers.iter().map(|group| group.name.clone());
    let subscribers = scenario.subscribers.iter().map(|group| group.name.clone());
    let admins = scenario.admins.iter().map(|group| group.name.clone());
    let known: Vec<String> =
        publishers.chain(consumers).chain(getters).chain(lockers).chain(admins).chain(subscribers).collect();
    scenario.steps.retain(|step| match &step.action {
        Action::Client { client, .. } | Action::Reset(Reset::Client(client)) => known.contains(client),
        _ => true,
    });
}

/// Proposes scenarios with fewer nodes.
pub(super) fn fewer_nodes(_: Goal, best: &Reproduction) -> Vec<Proposal> {
    let Cluster { nodes, spares, .. } = best.scenario.cluster;
    // Skip clusters with spares. Spares are numbered after the nodes, so removing nodes would change the targets of
    // steps.
    let fewer = (1..if spares > 0 { 1 } else { nodes })
        .map(|fewer| propose(with(&best.scenario, |scenario| only_nodes(scenario, fewer)), EXTRA_SEEDS));
    fewer.collect()
}

/// Keeps only the first `nodes` nodes. Steps that target a removed node are redirected to a remaining node.
fn only_nodes(scenario: &mut Scenario, nodes: u64) {
    scenario.cluster.nodes = nodes;
    for queue in &mut scenario.queues {
        queue.group_size = queue.group_size.min(nodes);
    }
    let remap = |target: Target| match target {
        Target::Node(node) => Target::Node(NodeId((node.0 - 1) % nodes + 1)),
        other => other,
    };
    move_clients(scenario, |target| *target = remap(*target));
    for step in &mut scenario.steps {
        step.action = step.action.map(|targets| {
            let mut fewer: Vec<Target> = Vec::new();
            for target in targets {
                let target = remap(*target);
                if !fewer.contains(&target) {
                    fewer.push(target);
                }
            }
            fewer
        });
        if let Action::Partition(Partition::Halves(halves)) = &mut step.action {
            let mut seen: Vec<Target> = Vec::new();
            for half in halves.iter_mut() {
                half.retain(|target| !seen.contains(target));
                seen.extend(half.iter().copied());
            }
            halves.retain(|half| !half.is_empty());
        }
    }
}
