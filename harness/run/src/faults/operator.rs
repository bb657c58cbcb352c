//! The simulated operator: a separate machine that sends admin requests to the nodes over the simulated network.
//!
//! Like `warren ctl`, it tries each node's address until a node names the leader, and retries until the timeout. It has
//! no direct access to node state. Its links behave like client links: only a black hole cuts them.

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    time::Duration,
};

use ferret_events::{EventKind, QueueId};
use ferret_scenario::{AdminAction, faults::ResolvedTargets};
use ferret_sim::{LocalBoxFuture, MachineId, SimPlatform, World};
use tokio::sync::Notify;
use warren::operator::{Change, Reply, Request, RequestError, send_request};
use warren_platform::{NodeId, Platform};

use super::{
    Nemesis,
    maintenance::{Demand, Maintenance},
};
use crate::addresses::cluster_address;

/// The timeout of an admin request, including retries. It is long enough for a leader election to finish.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The handle through which the nemesis passes admin requests to the operator's machine and reads the replies.
#[derive(Clone, Default)]
pub struct Operator(Rc<Shared>);

#[derive(Default)]
struct Shared {
    requests: RefCell<VecDeque<(u32, Request)>>,
    replies: RefCell<BTreeMap<u32, Result<Reply, RequestError>>>,
    request_queued: Notify,
    maintenance: RefCell<BTreeMap<NodeId, Rc<Maintenance>>>,
    /// The nodes in `maintenance` that have no task yet.
    newly_drained: RefCell<Vec<NodeId>>,
}

impl Operator {
    /// Adds the operator's machine to the world. `addresses` are the nodes' peer addresses.
    pub fn add(&self, world: &World, addresses: Vec<String>) -> MachineId {
        let shared = Rc::clone(&self.0);
        let boot = move |platform: SimPlatform| {
            let running = Rc::clone(&shared).run(platform, addresses.clone());
            Box::pin(running) as LocalBoxFuture<'static, ()>
        };
        world.add_client("operator", boot)
    }

    pub(super) fn drain(&self, node: NodeId) -> Demand {
        let start = || {
            self.0.newly_drained.borrow_mut().push(node);
            self.0.request_queued.notify_one();
            Rc::default()
        };
        self.0.maintenance.borrow_mut().entry(node).or_insert_with(start).demand()
    }

    fn send(&self, fault: u32, request: Request) {
        self.0.requests.borrow_mut().push_back((fault, request));
        self.0.request_queued.notify_one();
    }
}

impl Shared {
    async fn run(self: Rc<Self>, platform: SimPlatform, addresses: Vec<String>) {
        loop {
            for node in self.newly_drained.take() {
                platform
                    .spawn("maintenance", Rc::clone(&self.maintenance.borrow()[&node]).enforce(platform.clone(), node));
            }
            let admin_action = self.requests.borrow_mut().pop_front();
            let Some((fault, request)) = admin_action else {
                self.request_queued.notified().await;
                continue;
            };
            let shared = Rc::clone(&self);
            let addresses = addresses.clone();
            let platform_ = platform.clone();
            platform.spawn("errand", async move {
                let reply = send_request(&platform_, &addresses, &request, REQUEST_TIMEOUT).await;
                shared.replies.borrow_mut().insert(fault, reply);
            });
        }
    }
}

impl Nemesis {
    /// Sends the admin request for a step. Returns false if the step's target matches no node.
    pub(super) fn send_admin_request(&mut self, fault: u32, node: &ResolvedTargets, admin_action: AdminAction) -> bool {
        let Some(&node) = node.nodes.first() else { return false };
        let name = |queue: usize| self.scenario.queues[queue].name.clone();
        let request = match admin_action {
            AdminAction::TransferLeader { queue } => Request::TransferLeader { queue: name(queue), to: node },
            AdminAction::Grow { queue } => Request::GrowQueue { queue: name(queue), node },
            AdminAction::Shrink { queue } => Request::ShrinkQueue { queue: name(queue), node },
            AdminAction::AddMember => {
                self.absent.remove(&node);
                self.start(node);
                Request::AddMember { node, address: cluster_address(node) }
            }
            AdminAction::RemoveMember => Request::RemoveMember { node },
        };
        self.operator.send(fault, request);
        true
    }

    /// Records the reply to the fault's admin request. Returns false if the request is still pending.
    pub(super) fn record_admin_reply(&mut self, fault: u32, node: NodeId, admin_action: AdminAction) -> bool {
        let Some(reply) = self.operator.0.replies.borrow_mut().remove(&fault) else { return false };
        if let (Ok(Reply::Done(_)), AdminAction::Grow { queue } | AdminAction::Shrink { queue }) =
            (&reply, admin_action)
        {
            let queue = QueueId(u32::try_from(queue).expect("a scenario has few queues"));
            let votes = matches!(admin_action, AdminAction::Grow { .. });
            self.recorder.record(EventKind::VoterChanged { queue, node, votes });
        }
        let effect = self.impairments.effect(fault);
        match reply {
            Ok(Reply::Done(change)) => {
                if admin_action == AdminAction::RemoveMember {
                    self.absent.insert(node);
                }
                effect.hits += 1;
                effect.hit_label = match change {
                    Change::Leader { .. } => ("changed", "leader"),
                    Change::Voters { .. } => ("changed", "group"),
                    Change::Cluster { .. } => ("changed", "cluster"),
                    Change::Drained { .. } => unreachable!("a drain is not an admin action"),
                };
                effect.notes.push(change.to_string());
            }
            Ok(other) => effect.notes.push(format!("unexpected reply {other:?}")),
            Err(error) => effect.notes.push(error.to_string()),
        }
        if !self.absent.contains(&node) {
            self.cancel_removal(node);
        }
        true
    }
}
