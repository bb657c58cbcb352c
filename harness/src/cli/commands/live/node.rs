//! `ferret node`: the hidden command that `ferret live` uses to start one Warren node.

use std::{io, path::PathBuf, time::Duration};

use clap::Args;
use ferret_live::NodePlan;
use warren::platform::NodeId;

use crate::cli::{
    exit,
    terminal::{
        refusal::refuse,
        streams::{MessageFormat, Streams},
    },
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

fn parse_peer(text: &str) -> Result<(NodeId, String), String> {
    let (node, address) = text.split_once('=').ok_or("write NUMBER=HOST:PORT")?;
    Ok((NodeId(node.parse().map_err(|_| "the node id must be a number")?), address.to_owned()))
}

pub(crate) fn node(args: NodeArgs, streams: &mut Streams<'_>) -> io::Result<u8> {
    let NodeArgs { node, clients, cluster, peers, data, definitions, consumer_timeout, memory } = args;
    let peers = peers.into_iter().collect();
    let consumer_timeout = consumer_timeout.map(Duration::from_millis);
    let plan = NodePlan { node: NodeId(node), clients, cluster, peers, data, definitions, consumer_timeout, memory };
    match ferret_live::run_node(plan) {
        Ok(()) => Ok(exit::PASS),
        Err(why) => refuse(&why, exit::INTERNAL, MessageFormat::Human, streams),
    }
}
