//! Inspects and changes the voters of all queues at once.

use std::time::Duration;

use warren::{
    operator::{self, GroupMembers, Reply, Request},
    platform::{NodeId, real::RealAsker},
};

use super::queue_name;

/// Promotes `node` to a voter in every queue. Returns a message with the number of changed queues.
///
/// # Errors
/// Stops at the first failure. Earlier promotions are not undone.
pub(super) async fn grow_all(
    asker: &RealAsker,
    cluster: &[String],
    within: Duration,
    node: NodeId,
) -> Result<String, String> {
    let mut grown = 0;
    for group in groups(asker, cluster, within).await? {
        let Some(queue) = group.queue.filter(|_| !group.members.voters.contains(&node)) else { continue };
        let request = Request::GrowQueue { queue, node };
        operator::ask(asker, cluster, &request, within).await.map_err(|error| error.to_string())?;
        grown += 1;
    }
    Ok(format!("{node} votes in {grown} more queue{}", if grown == 1 { "" } else { "s" }))
}

/// Returns the names of the queues whose only voter is `node`.
pub(super) async fn alone(asker: &RealAsker, cluster: &[String], within: Duration, node: NodeId) -> Vec<String> {
    let groups = groups(asker, cluster, within).await.unwrap_or_default();
    let alone = groups.into_iter().filter(|group| group.members.voters == [node]);
    alone.filter_map(|group| group.queue.as_deref().map(queue_name)).collect()
}

async fn groups(asker: &RealAsker, cluster: &[String], within: Duration) -> Result<Vec<GroupMembers>, String> {
    match operator::ask(asker, cluster, &Request::Members, within).await {
        Ok(Reply::Members(groups)) => Ok(groups),
        Ok(other) => Err(format!("unexpected reply from the cluster: {other:?}")),
        Err(error) => Err(error.to_string()),
    }
}
