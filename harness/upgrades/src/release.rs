//! Starts a simulated node of the older Warren, translating a `NodePlan` into that version's configuration.

use std::rc::Rc;

use ferret_run::{NodePlan, Release};
use ferret_sim::{LocalBoxFuture, SimPlatform};
use warren_4a93df2::{
    node,
    node::{Config, Definitions},
    platform::NodeId,
};

use crate::world::OlderPlatform;

pub const RELEASE: Release = Release { name: "4a93df2", run };

fn run(platform: SimPlatform, plan: Rc<NodePlan>) -> LocalBoxFuture<'static, ()> {
    let node = NodeId(plan.node.0);
    let peers = plan.peers.iter().map(|(peer, address)| (NodeId(peer.0), address.clone())).collect();
    let mut config = Config::new(node, plan.client_address.clone(), peers);
    config.founders = plan.founders.iter().map(|founder| NodeId(founder.0)).collect();
    config.compaction.entries = plan.compact_after;
    config.compaction.tail = plan.compact_after / 4;
    config.wal.segment_bytes = plan.segment_bytes;
    config.definitions = plan
        .definitions
        .as_ref()
        .map(|json| Definitions::read(json.as_bytes()).expect("the older Warren accepts every scenario's definitions"));
    config.clients.backlog_max = plan.backlog;
    Box::pin(async move {
        let stop = platform.told_to_stop();
        if let Err(error) = node::run_until(OlderPlatform::new(platform), config, stop).await {
            tracing::warn!(%node, %error, "the node exited");
        }
    })
}
