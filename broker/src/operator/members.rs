//! Adds and removes cluster members. The metadata changes first. Each Raft group's leader then updates its own
//! membership, and this node polls its local replicas until all have done so.

use super::{
    Change, Reply,
    serve::{AdminServer, CHANGE_TIMEOUT, refused},
};
use crate::{
    platform::{GroupId, NodeId, Platform},
    replication::GroupStatus,
    routing::{MetaOperation, MetaOutcome},
};

impl<P: Platform> AdminServer<P> {
    pub(super) async fn add_member(&self, node: NodeId, address: String) -> Reply {
        let port = address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
        if port.is_none() {
            return refused(format!("'{address}' is not HOST:PORT"));
        }
        let before = self.cluster.nodes();
        if before.contains(&node) && self.is_in_all_groups(node).await {
            return already_done(format!("{node} is a member already"), before);
        }
        if let Err(reply) = self.commit_metadata(MetaOperation::AddMember { node, address }).await {
            return reply;
        }
        if self.poll_until(async || self.is_in_all_groups(node).await).await && self.is_commit_propagated().await {
            Reply::Done(Change::Cluster { before: Some(before), after: self.cluster.nodes() })
        } else {
            Reply::Later(format!(
                "{node} is a member, and not yet part of every group: does it run, and is it reached?"
            ))
        }
    }

    pub(super) async fn remove_member(&self, node: NodeId) -> Reply {
        let before = self.cluster.nodes();
        if node == self.node_id() {
            // Redirect: a node that removes itself is disconnected before it can report the result.
            return match before.iter().find(|other| **other != node) {
                Some(other) => self.redirect_to(*other),
                None => refused(format!("{node} is the last member of the cluster")),
            };
        }
        if self.cluster.meta().removed().contains(&node) && self.is_in_no_group(node).await {
            return already_done(format!("{node} was removed before"), before);
        }
        if let Err(reply) = self.commit_metadata(MetaOperation::RemoveMember { node }).await {
            return reply;
        }
        if self.poll_until(async || self.is_in_no_group(node).await).await && self.is_commit_propagated().await {
            Reply::Done(Change::Cluster { before: Some(before), after: self.cluster.nodes() })
        } else {
            Reply::Later(format!("{node} is no member any more, and not yet taken out of every group"))
        }
    }

    /// Commits a metadata operation. On refusal or timeout, returns the reply for the operator.
    async fn commit_metadata(&self, operation: MetaOperation) -> Result<(), Reply> {
        tokio::select! {
            biased;
            outcome = self.cluster.change_meta(operation) => match outcome {
                MetaOutcome::Refused(refusal) => Err(refused(refusal.text)),
                _ => Ok(()),
            },
            () = self.cluster.platform().sleep(CHANGE_TIMEOUT) => {
                Err(Reply::Later(format!("{} cannot reach a leader of the metadata", self.node_id())))
            }
        }
    }

    /// Returns whether a majority knows that the metadata applied on this node is committed. Checked by committing a
    /// barrier.
    async fn is_commit_propagated(&self) -> bool {
        self.commit_metadata(MetaOperation::Barrier).await.is_ok()
    }

    /// Returns whether the local replicas list `node` as a member of every queue and a voter of the metadata.
    async fn is_in_all_groups(&self, node: NodeId) -> bool {
        self.every_group(|group, status| {
            let votes = status.members.voters.contains(&node);
            votes || group != GroupId::META && status.members.learners.contains(&node)
        })
        .await
    }

    /// Returns whether no local replica lists `node` as a member.
    async fn is_in_no_group(&self, node: NodeId) -> bool {
        let nowhere =
            |status: &GroupStatus| !status.members.voters.contains(&node) && !status.members.learners.contains(&node);
        self.every_group(|_, status| nowhere(status)).await
    }

    async fn every_group(&self, condition: impl Fn(GroupId, &GroupStatus) -> bool) -> bool {
        let queues: Vec<GroupId> = self.cluster.meta().queues().map(|(_, queue)| queue.group).collect();
        // Transient queues have no Raft group.
        let queues = queues.into_iter().filter(|group| !group.is_transient());
        for group in std::iter::once(GroupId::META).chain(queues) {
            match self.driver.status(group).await {
                Some(status) if condition(group, &status) => {}
                _ => return false,
            }
        }
        true
    }
}

fn already_done(reason: String, members: Vec<NodeId>) -> Reply {
    Reply::Refused { reason, already: Some(Change::Cluster { before: None, after: members }) }
}
