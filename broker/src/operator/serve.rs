//! The server side of operator requests: starts the requested change and polls until it has taken effect.

use std::{cell::OnceCell, collections::BTreeMap, future::Future, pin::Pin, rc::Rc, time::Duration};

use bytes::Bytes;

use super::{Change, GroupMembers, NodeReport, Reply, Request, describe_queue, request_once};
use crate::{
    cluster::Cluster,
    platform::{GroupId, NodeId, Platform},
    replication::{DriverHandle, GroupStatus, MemberChange, Refusal, write_operator_frame},
    routing::MetaOperation,
};

/// How long a node waits for a requested change to take effect.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long to wait for another node's reply.
const PEER_REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Handles a management API request: takes method, path and body, and returns status and body.
pub(crate) type ApiHandler = Box<dyn Fn(String, String, Vec<u8>) -> Pin<Box<dyn Future<Output = (u16, Vec<u8>)>>>>;

/// Serves operator requests on a node.
pub(crate) struct AdminServer<P: Platform> {
    pub(super) cluster: Cluster<P>,
    pub(super) driver: DriverHandle,
    /// The cluster addresses of the nodes configured at startup.
    peers: BTreeMap<NodeId, String>,
    /// The management API handler. Unset until the node can serve clients.
    api: OnceCell<ApiHandler>,
}

impl<P: Platform> AdminServer<P> {
    pub(crate) fn new(cluster: Cluster<P>, driver: DriverHandle, peers: BTreeMap<NodeId, String>) -> Rc<Self> {
        Rc::new(Self { cluster, driver, peers, api: OnceCell::new() })
    }

    /// Installs the handler for management API requests. Panics if called twice.
    pub(crate) fn set_api_handler(&self, api: ApiHandler) {
        self.api.set(api).ok().expect("the API handler is set only once");
    }

    /// Spawns a task that handles `request`, the first frame of `stream`, and writes the reply.
    pub(crate) fn spawn_request(self: &Rc<Self>, mut stream: P::Stream, request: Bytes) {
        let server = Rc::clone(self);
        self.cluster.platform().spawn("operator", async move {
            let reply = match postcard::from_bytes::<Request>(&request) {
                Ok(request) => {
                    let change = request.describe_change();
                    let reply = server.handle(request).await;
                    // Log only changes, because monitoring tools send read-only requests constantly.
                    match (change, &reply) {
                        (None, _) | (_, Reply::Elsewhere { .. }) => {}
                        (Some(change), Reply::Refused { reason, .. } | Reply::Later(reason)) => {
                            tracing::info!("operator request: {change}: not done: {reason}");
                        }
                        (Some(change), _) => tracing::info!("operator request: {change}"),
                    }
                    reply
                }
                Err(_) => refused(format!("{} does not understand the request", server.node_id())),
            };
            let reply = postcard::to_stdvec(&reply).expect("plain structs in memory always encode");
            // Ignore errors: the operator may have disconnected.
            write_operator_frame(&mut stream, reply).await.ok();
        });
    }

    pub(super) fn node_id(&self) -> NodeId {
        self.cluster.session().node
    }

    async fn handle(&self, request: Request) -> Reply {
        match request {
            Request::Members => self.members().await,
            Request::TransferLeader { queue, to } => match self.group(&queue).await {
                Ok(group) => self.transfer(group, &queue, to).await,
                Err(reply) => reply,
            },
            Request::GrowQueue { queue, node } => self.change_membership(&queue, MemberChange::Voter(node)).await,
            Request::ShrinkQueue { queue, node } => self.change_membership(&queue, MemberChange::Learner(node)).await,
            Request::AddMember { node, address } => self.add_member(node, address).await,
            Request::RemoveMember { node } => self.remove_member(node).await,
            Request::Report => Reply::Report(Box::new(NodeReport::collect(&self.cluster))),
            Request::WaitingConsumers => Reply::WaitingConsumers(self.cluster.waiting_consumers()),
            Request::CloseConnection { name, reason } => Reply::Closed(self.cluster.clients().close(&name, &reason)),
            Request::Drain { node, drained } => self.drain(node, drained).await,
            Request::IsDrained => Reply::Drained(self.cluster.is_leaving()),
            Request::Behind { queue } => self.replication_lag(&queue).await,
            Request::Api { method, path, body } => match self.api.get() {
                Some(api) => {
                    let (status, body) = api(method, path, body).await;
                    Reply::Api(status, body)
                }
                None => Reply::Later(format!("{} is about to start", self.node_id())),
            },
        }
    }

    async fn drain(&self, node: NodeId, drained: bool) -> Reply {
        if !self.cluster.nodes().contains(&node) {
            return refused(format!("{node} is not a member of this cluster"));
        }
        if node != self.node_id() {
            return self.redirect_to(node);
        }
        if drained && !self.has_peer_in_service().await {
            return refused(format!(
                "cannot drain {node}: no other node accepts clients, so its clients would have nowhere to go"
            ));
        }
        if drained {
            self.cluster.drain().await;
        } else {
            self.cluster.set_leaving(false);
        }
        Reply::Done(Change::Drained { node, drained })
    }

    /// Returns whether any other node is reachable and not drained.
    async fn has_peer_in_service(&self) -> bool {
        let platform = self.cluster.platform();
        for node in self.cluster.nodes().into_iter().filter(|node| *node != self.node_id()) {
            let Reply::Elsewhere { address, .. } = self.redirect_to(node) else { continue };
            let drained = tokio::select! {
                biased;
                reply = request_once(platform, &address, &Request::IsDrained) => reply.map(|reply| reply == Reply::Drained(true)),
                () = platform.sleep(PEER_REPLY_TIMEOUT) => continue,
            };
            if matches!(drained, Ok(false)) {
                return true;
            }
        }
        false
    }

    async fn replication_lag(&self, queue: &str) -> Reply {
        let group = match self.group(queue).await {
            Ok(group) => group,
            Err(reply) => return reply,
        };
        match self.driver.status(group).await {
            Some(status) if status.leader == Some(self.node_id()) => Reply::Behind(status.behind),
            Some(GroupStatus { leader: Some(leader), .. }) => self.redirect_to(leader),
            _ => Reply::Later(format!("{} knows of no leader of {name}", self.node_id(), name = describe_queue(queue))),
        }
    }

    /// Returns a queue's group id. Catches up with the metadata before reporting that the queue does not exist.
    async fn group(&self, queue: &str) -> Result<GroupId, Reply> {
        let known = || self.cluster.meta().queue(queue).map(|queue| queue.group);
        if let Some(group) = known() {
            return Ok(group);
        }
        tokio::select! {
            biased;
            _ = self.cluster.change_meta(MetaOperation::Barrier) => {
                known().ok_or_else(|| refused(format!("there is no {name}", name = describe_queue(queue))))
            }
            () = self.cluster.platform().sleep(CHANGE_TIMEOUT) => {
                Err(Reply::Later(format!("{} does not know whether there is a {name}", self.node_id(), name = describe_queue(queue))))
            }
        }
    }

    async fn members(&self) -> Reply {
        let queues: Vec<(String, GroupId)> =
            self.cluster.meta().queues().map(|(name, queue)| (name.to_owned(), queue.group)).collect();
        let named = queues.into_iter().map(|(name, group)| (Some(name), group));
        let mut groups = Vec::new();
        for (queue, group) in std::iter::once((None, GroupId::META)).chain(named) {
            if let Some(GroupStatus { leader, term, members, .. }) = self.driver.status(group).await {
                groups.push(GroupMembers { queue, leader, term, members });
            }
        }
        Reply::Members(groups)
    }

    async fn transfer(&self, group: GroupId, queue: &str, to: NodeId) -> Reply {
        match self.driver.transfer_leader(group, to).await {
            Ok(()) => {}
            Err(refusal) => return self.refusal_reply(group, queue, refusal).await,
        }
        let own = self.node_id();
        let transferred = self
            .poll_group(group, |status| match status.leader {
                Some(leader) if leader == to => Some(true),
                Some(leader) if leader == own && status.transferring => None,
                Some(_) => Some(false),
                None => None,
            })
            .await;
        match transferred {
            Some(true) => Reply::Done(Change::Leader { from: Some(own), to }),
            Some(false) | None => {
                Reply::Later(format!("{to} did not take {name} over in time", name = describe_queue(queue)))
            }
        }
    }

    async fn change_membership(&self, queue: &str, change: MemberChange) -> Reply {
        let group = match self.group(queue).await {
            Ok(group) => group,
            Err(reply) => return reply,
        };
        let Some(before) = self.driver.status(group).await else {
            return Reply::Later(format!("{} is about to open {name}", self.node_id(), name = describe_queue(queue)));
        };
        let demoted = matches!(change, MemberChange::Learner(node) if node == self.node_id());
        let can_hand_over = before.leader == Some(self.node_id()) && before.members.voters.len() > 1;
        if demoted && can_hand_over {
            return self.hand_over(group, queue, &before).await;
        }
        if let Err(refusal) = self.driver.change_members(group, change).await {
            return self.refusal_reply(group, queue, refusal).await;
        }
        let node = change.node();
        let after = self
            .poll_group(group, |status| {
                let votes = status.members.voters.contains(&node);
                let done = status.settled && votes == matches!(change, MemberChange::Voter(_));
                done.then(|| status.members.voters.clone())
            })
            .await;
        match after {
            Some(after) => Reply::Done(Change::Voters { before: Some(before.members.voters), after }),
            None => Reply::Later(format!(
                "the change of {name} was begun, and not committed in time",
                name = describe_queue(queue)
            )),
        }
    }

    /// Transfers leadership to another voter so that this node can be demoted, then redirects the operator to the new
    /// leader.
    async fn hand_over(&self, group: GroupId, queue: &str, before: &GroupStatus) -> Reply {
        let own = self.node_id();
        let mut last = Reply::Later(format!("nobody can take {name} over", name = describe_queue(queue)));
        for &to in before.members.voters.iter().filter(|voter| **voter != own) {
            last = self.transfer(group, queue, to).await;
            if let Reply::Done(_) = last {
                return planted!(self.cluster.platform(), self.redirect_to(to), ShrinkHalfDone => last);
            }
        }
        last
    }

    async fn refusal_reply(&self, group: GroupId, queue: &str, refusal: Refusal) -> Reply {
        let status = self.driver.status(group).await;
        if refusal == Refusal::NotLeader {
            let leader = status.and_then(|status| status.leader);
            return match leader.filter(|leader| *leader != self.node_id()) {
                Some(leader) => self.redirect_to(leader),
                None => Reply::Later(format!(
                    "{} knows of no leader of {name}",
                    self.node_id(),
                    name = describe_queue(queue)
                )),
            };
        }
        let already = match refusal {
            Refusal::LeadsAlready(to) => Some(Change::Leader { from: None, to }),
            Refusal::VotesAlready(_) | Refusal::FollowsAlready(_) => {
                status.map(|status| Change::Voters { before: None, after: status.members.voters })
            }
            _ => None,
        };
        let reason = format!("{name}: {refusal}", name = describe_queue(queue));
        if refusal.passes() { Reply::Later(reason) } else { Reply::Refused { reason, already } }
    }

    pub(super) fn redirect_to(&self, node: NodeId) -> Reply {
        match self.cluster.address_of(node).or_else(|| self.peers.get(&node).cloned()) {
            Some(address) => Reply::Elsewhere { node, address },
            None => Reply::Later(format!("{node} leads, and {} does not know where it is", self.node_id())),
        }
    }

    /// Polls until `condition` is true. Returns false after `CHANGE_TIMEOUT`.
    pub(super) async fn poll_until(&self, condition: impl AsyncFn() -> bool) -> bool {
        let platform = self.cluster.platform();
        let deadline = platform.now() + CHANGE_TIMEOUT;
        while platform.now() < deadline {
            if condition().await {
                return true;
            }
            platform.sleep(POLL_INTERVAL).await;
        }
        false
    }

    /// Polls a group's status until `check` returns `Some`. Returns `None` after `CHANGE_TIMEOUT`.
    async fn poll_group<T>(&self, group: GroupId, check: impl Fn(&GroupStatus) -> Option<T>) -> Option<T> {
        let platform = self.cluster.platform();
        let deadline = platform.now() + CHANGE_TIMEOUT;
        while platform.now() < deadline {
            if let Some(found) = self.driver.status(group).await.as_ref().and_then(&check) {
                return Some(found);
            }
            platform.sleep(POLL_INTERVAL).await;
        }
        None
    }
}

pub(super) fn refused(reason: String) -> Reply {
    Reply::Refused { reason, already: None }
}
