//! Chooses the node to which a built-in client connects. A target such as `leader:orders` is resolved at each connect.

use std::{cell::RefCell, rc::Rc, time::Duration};

use ferret_clients::link::{Link, LinkSetup};
use ferret_events::ClusterView;
use ferret_scenario::{ClientKind, Placement, Scenario, Target};
use warren_platform::{NodeId, Platform};

/// How long a client waits at its start for the first leader of its target's queue. A cluster that Ferret did not start
/// never reports one.
const FIRST_LEADER_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Places one client.
pub(crate) struct Placer {
    pub(crate) scenario: Rc<Scenario>,
    pub(crate) view: Rc<RefCell<ClusterView>>,
    pub(crate) addresses: Rc<dyn Fn(NodeId) -> String>,
}

impl Placer {
    /// Returns the queue whose replicas the placement refers to.
    pub(crate) fn queue_of(placement: Placement) -> Option<usize> {
        let Placement::At(target) = placement else { return None };
        match target {
            Target::Leader(queue)
            | Target::Followers(queue)
            | Target::OneFollower(queue)
            | Target::OneLearner(queue) => Some(queue),
            Target::Node(_) | Target::Majority | Target::Minority | Target::All | Target::Any => None,
        }
    }

    /// Waits until `queue` has a leader. Declares it with `setup`, unless the scenario has a client for that.
    pub(crate) async fn await_queue<P: Platform>(&self, platform: &P, queue: usize, setup: &LinkSetup) {
        let deadline = platform.now() + FIRST_LEADER_TIMEOUT;
        let mut is_declared = self.scenario.needs_setup();
        let mut nodes = members(&self.view, &self.scenario).into_iter().cycle();

        while self.leader(queue).is_none() && platform.now() < deadline {
            if !is_declared && let Some(node) = nodes.next() {
                let address = (self.addresses)(node);
                is_declared = Link::connect(ClientKind::Native, platform, &address, setup).await.is_ok();
            }
            platform.sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the node and the address for each connection attempt. `member` is the client's position in its group.
    pub(crate) fn selector(self, placement: Placement, member: u32) -> Rc<dyn Fn(usize) -> (NodeId, String)> {
        Rc::new(move |attempt| match self.choose(placement, member as usize, attempt) {
            Some(node) => (node, (self.addresses)(node)),
            None => (NodeId(0), String::new()),
        })
    }

    /// Returns `None` during an election of the target's queue.
    fn choose(&self, placement: Placement, member: usize, attempt: usize) -> Option<NodeId> {
        let nodes = members(&self.view, &self.scenario);
        let spread = nodes[(member + attempt) % nodes.len()];
        let Some(queue) = Self::queue_of(placement) else {
            return Some(if let Placement::At(Target::Node(node)) = placement { node } else { spread });
        };

        // A queue that does not exist needs a client to declare it.
        let Some([mut voters, learners]) = self.view.borrow().members(&self.scenario.queues[queue].name) else {
            return Some(spread);
        };
        let leader = self.leader(queue)?;
        voters.retain(|voter| *voter != leader);

        let pick = |candidates: &[NodeId], turn: usize| candidates.get(turn % candidates.len().max(1)).copied();
        let node = match placement {
            Placement::At(Target::Followers(_)) => pick(&voters, member + attempt),
            Placement::At(Target::OneFollower(_)) => pick(&voters, attempt),
            Placement::At(Target::OneLearner(_)) => pick(&learners, attempt),
            _ => Some(leader),
        };
        Some(node.unwrap_or(spread))
    }

    fn leader(&self, queue: usize) -> Option<NodeId> {
        self.view.borrow().leader(&self.scenario.queues[queue].name)
    }
}

/// Returns the cluster's current members, or the initial nodes if the membership is not known yet.
pub(crate) fn members(view: &Rc<RefCell<ClusterView>>, scenario: &Scenario) -> Vec<NodeId> {
    view.borrow().cluster().unwrap_or_else(|| scenario.cluster.node_ids().collect())
}
