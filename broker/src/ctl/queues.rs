//! Inspects and changes the voters of all queues at once.

use std::time::Duration;

use warren::{
    operator::{self, GroupMembers, Reply, Request},
    platform::{NodeId, real::RealAdminTransport},
};

use super::{CtlError, queue_name};

/// Promotes `node` to a voter in every queue. Returns a message with the number of changed queues.
///
/// # Errors
/// Stops at the first failure. Earlier promotions are not undone.
pub(super) async fn grow_all(
    transport: &RealAdminTransport,
    cluster: &[String],
    timeout: Duration,
    node: NodeId,
) -> Result<String, CtlError> {
    let mut grown = 0;
    for group in groups(transport, cluster, timeout).await? {
        let Some(queue) = group.queue.filter(|_| !group.members.voters.contains(&node)) else { continue };
        let request = Request::GrowQueue { queue, node };
        operator::send_request(transport, cluster, &request, timeout).await?;
        grown += 1;
    }
    Ok(format!("{node} votes in {grown} more queue{}", if grown == 1 { "" } else { "s" }))
}

/// Returns the names of the queues whose only voter is `node`.
pub(super) async fn with_sole_voter(
    transport: &RealAdminTransport,
    cluster: &[String],
    timeout: Duration,
    node: NodeId,
) -> Vec<String> {
    let groups = groups(transport, cluster, timeout).await.unwrap_or_default();
    let alone = groups.into_iter().filter(|group| group.members.voters == [node]);
    alone.filter_map(|group| group.queue.as_deref().map(queue_name)).collect()
}

async fn groups(
    transport: &RealAdminTransport,
    cluster: &[String],
    timeout: Duration,
) -> Result<Vec<GroupMembers>, CtlError> {
    match operator::send_request(transport, cluster, &Request::Members, timeout).await? {
        Reply::Members(groups) => Ok(groups),
        other => Err(CtlError::UnexpectedReply(Box::new(other))),
    }
}
