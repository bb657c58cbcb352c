//! `warren ctl`: administration commands for a running cluster.

mod api;
mod commands;
mod connections;
mod error;
mod import;
mod queues;
mod status;
mod table;

use std::{
    io::{IsTerminal, Write, stdout},
    path::PathBuf,
    time::Duration,
};

use clap::{Args, Subcommand};
use warren::{
    operator::{self, Change, GroupMembers, Reply, Request, format_nodes},
    platform::{
        NodeId,
        real::{RealAdminTransport, Secret},
    },
    routing::{ROOT, full_name, split},
};

pub(crate) use self::error::CtlError;
use self::{
    api::ApiClient,
    commands::ApiCommand,
    table::{ListFormat, aligned, printable},
};
use crate::option_values::{duration, node_id};

const CTL_EXAMPLES: &str = "\
  warren ctl status
  warren ctl list-queues name messages consumers
  warren ctl set-permissions -p shop app '^app' '.*' '.*'
  warren ctl drain --node n2
  warren ctl members
  warren ctl transfer-leader --queue orders --to n2
  warren ctl grow-queue --queue orders --node n4
  warren ctl grow-queue --all --node n4
  warren ctl add-member --node n4 --address 10.0.0.4:25672
  warren ctl remove-member --node n2
  warren ctl --cluster 10.0.0.1:25672,10.0.0.2:25672 shrink-queue --queue orders --node n1

You can contact any node: requests are redirected to the queue's leader. Common rabbitmqctl commands have the same
names here, and can also be written with underscores: list_queues.";

/// Manage a running cluster: its nodes, queues, clients and users.
#[derive(Args)]
#[command(after_help = CTL_EXAMPLES)]
pub(crate) struct Ctl {
    /// The cluster addresses of nodes, as in --peers or --cluster-listen. One address is enough.
    #[arg(long, global = true, value_name = "HOST:PORT,…", value_delimiter = ',', default_value = "127.0.0.1:25672")]
    cluster: Vec<String>,

    /// How long to retry before giving up.
    #[arg(long, global = true, value_name = "TIME", default_value = "10s", value_parser = duration)]
    within: Duration,

    /// The virtual host for commands on queues, permissions and other per-vhost objects.
    #[arg(short = 'p', long, global = true, value_name = "NAME", default_value = ROOT)]
    vhost: String,

    /// The file with the cluster secret. Defaults to .warren.secret in the home folder, where a node of this user
    /// generates it. Other users and hosts need a copy.
    #[arg(long, global = true, value_name = "FILE")]
    secret: Option<PathBuf>,

    /// Also reach older nodes that run without a secret. Such a connection is not encrypted.
    #[arg(long, global = true)]
    allow_no_secret: bool,

    /// Accepted for compatibility with rabbitmqctl. Has no effect, because only results are printed.
    #[arg(short, long, global = true, hide = true)]
    quiet: bool,

    /// Omit column headers from lists, as rabbitmqctl does.
    #[arg(short, long, global = true, hide = true)]
    silent: bool,

    #[command(subcommand)]
    verb: CtlVerb,
}

#[derive(Subcommand)]
enum CtlVerb {
    #[command(flatten)]
    Daily(ApiCommand),
    /// Take a node out of service for maintenance: transfer its queue leaderships and disconnect its clients. The node
    /// keeps replicating as a follower. `revive` or a restart returns it to service.
    Drain {
        #[arg(long, value_name = "NODE", value_parser = node_id)]
        node: NodeId,
    },
    /// Return a drained node to service.
    Revive {
        #[arg(long, value_name = "NODE", value_parser = node_id)]
        node: NodeId,
    },
    /// Show the leader, voters and learners of the metadata and of each queue.
    Members,
    /// Transfer a queue's leadership to another voter. No messages are lost; publishes pause briefly.
    TransferLeader {
        #[arg(long)]
        queue: String,
        /// The node that becomes the leader.
        #[arg(long, value_name = "NODE", value_parser = node_id)]
        to: NodeId,
    },
    /// Promote a node to a voter of a queue. The node must be caught up. Every node has a replica, but only voters
    /// count towards the majority.
    GrowQueue {
        #[arg(long, required_unless_present = "all")]
        queue: Option<String>,
        /// Promote the node in all queues of all virtual hosts.
        #[arg(long, conflicts_with = "queue")]
        all: bool,
        /// The node that becomes a voter.
        #[arg(long, value_name = "NODE", value_parser = node_id)]
        node: NodeId,
    },
    /// Demote a voter of a queue to a learner, which keeps its replica. A leader transfers leadership first.
    ShrinkQueue {
        #[arg(long)]
        queue: String,
        /// The node that stops being a voter.
        #[arg(long, value_name = "NODE", value_parser = node_id)]
        node: NodeId,
    },
    /// Add a node to the cluster. The node gets a replica of every queue and becomes a voter of the metadata. Start it
    /// with the cluster's --founders.
    AddMember {
        /// The new node's name, which must never have been used in this cluster.
        #[arg(long, value_name = "NODE", value_parser = node_id)]
        node: NodeId,
        /// The address on which the new node listens for other nodes.
        #[arg(long, value_name = "HOST:PORT")]
        address: String,
    },
    /// Permanently remove a node from the cluster. A learner, if available, replaces it as a voter. Its clients'
    /// unacked messages are requeued, and the node exits. Its name cannot be reused.
    #[command(alias = "forget-cluster-node")]
    RemoveMember {
        #[arg(long, value_name = "NODE", value_parser = node_id, required_unless_present = "forgotten")]
        node: Option<NodeId>,
        /// The node as a positional argument, for compatibility with rabbitmqctl.
        #[arg(value_parser = node_id, conflicts_with = "node", hide = true)]
        forgotten: Option<NodeId>,
    },
}

pub(crate) fn run(ctl: Ctl) -> Result<(), CtlError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(CtlError::Runtime)?;
    let secret = ctl.secret.as_deref().map(Secret::read).transpose()?;
    let transport = RealAdminTransport::new(secret, ctl.allow_no_secret);
    let of_vhost = |queue: &str| full_name(&ctl.vhost, queue);
    let request = match ctl.verb {
        CtlVerb::Daily(command) => {
            let api = ApiClient { transport: &transport, cluster: &ctl.cluster, timeout: ctl.within };
            let form = match (stdout().is_terminal(), ctl.silent) {
                (true, false) => ListFormat::Aligned,
                (_, silent) => ListFormat::Tabs { headers: !silent },
            };
            print_result(&runtime.block_on(command.run(&api, &ctl.vhost, form))?);
            return Ok(());
        }
        CtlVerb::Drain { node } => Request::Drain { node, drained: true },
        CtlVerb::Revive { node } => Request::Drain { node, drained: false },
        CtlVerb::Members => Request::Members,
        CtlVerb::TransferLeader { queue, to } => Request::TransferLeader { queue: of_vhost(&queue), to },
        CtlVerb::GrowQueue { queue: Some(queue), node, .. } => Request::GrowQueue { queue: of_vhost(&queue), node },
        CtlVerb::GrowQueue { queue: None, node, .. } => {
            println!("{}", runtime.block_on(queues::grow_all(&transport, &ctl.cluster, ctl.within, node))?);
            return Ok(());
        }
        CtlVerb::ShrinkQueue { queue, node } => Request::ShrinkQueue { queue: of_vhost(&queue), node },
        CtlVerb::AddMember { node, address } => Request::AddMember { node, address },
        CtlVerb::RemoveMember { node, forgotten } => {
            Request::RemoveMember { node: node.or(forgotten).ok_or(CtlError::NoNode)? }
        }
    };
    match runtime.block_on(operator::send_request(&transport, &ctl.cluster, &request, ctl.within))? {
        Reply::Members(groups) => print!("{}", members(&groups)),
        Reply::Done(change) => {
            println!("{change}");
            if let Change::Drained { node, drained: true } = change {
                let sole_voter_queues = queues::with_sole_voter(&transport, &ctl.cluster, ctl.within, node);
                runtime.block_on(sole_voter_queues).into_iter().for_each(|queue| {
                    println!("warning: {queue} has no other voter and stops if {node} does: run warren ctl grow-queue");
                });
            }
        }
        other => return Err(CtlError::UnexpectedReply(Box::new(other))),
    }
    Ok(())
}

/// Writes `text` to standard output. Ignores write errors, such as a pipe closed by `head`.
pub(crate) fn print_result(text: &str) {
    stdout().write_all(text.as_bytes()).ok();
}

/// Formats a queue's name, adding its virtual host unless that is "/".
fn queue_name(full_name: &str) -> String {
    match split(full_name) {
        (ROOT, name) => printable(name),
        (vhost, name) => printable(&format!("{name} (in {vhost})")),
    }
}

fn members(groups: &[GroupMembers]) -> String {
    let name = |group: &GroupMembers| group.queue.as_deref().map_or_else(|| "(metadata)".to_owned(), queue_name);
    let head = ["queue", "leader", "voters", "learners"].map(str::to_owned).to_vec();
    let line = |group: &GroupMembers| {
        let leader = group.leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string());
        vec![name(group), leader, format_nodes(&group.members.voters), format_nodes(&group.members.learners)]
    };
    aligned(&std::iter::once(head).chain(groups.iter().map(line)).collect::<Vec<_>>())
}
