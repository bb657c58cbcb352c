//! `ferret node`: the hidden command that `ferret live` uses to start one Warren node.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use clap::Args;
use ferret_live::{NodePlan, run_node};
use warren::platform::NodeId;

use crate::{
    error::{CommandResult, argument::ArgumentError},
    exit_status::Exit,
};

/// Run one Warren node (`ferret live` starts them)
#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    #[arg(long)]
    node: u64,
    #[arg(long)]
    clients: String,
    #[arg(long)]
    cluster: String,
    #[arg(long = "peer", value_parser = parse_peer)]
    peers: Vec<(NodeId, String)>,
    #[arg(long)]
    data: PathBuf,
    #[arg(long)]
    definitions: Option<PathBuf>,
    /// The consumer timeout, in milliseconds.
    #[arg(long)]
    consumer_timeout: Option<u64>,
    /// The memory limit, in bytes.
    #[arg(long)]
    memory: Option<u64>,
}

fn parse_peer(text: &str) -> Result<(NodeId, String), ArgumentError> {
    let (node, address) = text.split_once('=').ok_or(ArgumentError::MalformedPeer)?;
    Ok((NodeId(node.parse().map_err(|_| ArgumentError::PeerId)?), address.to_owned()))
}

pub(crate) fn node(args: NodeArgs) -> CommandResult {
    let NodeArgs { node, clients, cluster, peers, data, definitions, consumer_timeout, memory } = args;
    let peers = peers.into_iter().collect::<BTreeMap<_, _>>();
    let consumer_timeout = consumer_timeout.map(Duration::from_millis);
    let plan = NodePlan { node: NodeId(node), clients, cluster, peers, data, definitions, consumer_timeout, memory };
    run_node(plan)?;
    Ok(Exit::Pass)
}
