//! `warren ctl`: an operator's requests to a running cluster.

mod api;
mod daily;
mod import;
mod queues;
mod status;
mod table;

use std::{
    io::{IsTerminal, Write, stdout},
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};

use clap::{Args, Subcommand};
use warren::{
    operator::{self, Change, GroupMembers, Reply, Request, listed},
    platform::{
        NodeId,
        real::{RealAsker, Secret},
    },
    routing::{ROOT, full_name, split},
};

use self::{
    api::Api,
    daily::Daily,
    table::{Form, aligned, printable},
};
use crate::{duration, node_id};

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

Any node of the cluster will do; it says who leads the queue, and that one is asked then. What rabbitmqctl does every
day has the same name here, also with its underscores: list_queues.";

/// Look after a running cluster: its nodes, queues, clients and users.
#[derive(Args)]
#[command(after_help = CTL_EXAMPLES)]
pub(crate) struct Ctl {
    /// Where nodes of the cluster await each other, as in --peers or --cluster-listen. One is enough.
    #[arg(long, global = true, value_name = "HOST:PORT,…", value_delimiter = ',', default_value = "127.0.0.1:25672")]
    cluster: Vec<String>,

    /// How long to try.
    #[arg(long, global = true, value_name = "TIME", default_value = "10s", value_parser = duration)]
    within: Duration,

    /// The virtual host of queues, permissions and all else that belongs to one.
    #[arg(short = 'p', long, global = true, value_name = "NAME", default_value = ROOT)]
    vhost: String,

    /// What the nodes know each other by, if they were started with --secret.
    #[arg(long, global = true, value_name = "FILE")]
    secret: Option<PathBuf>,

    /// What rabbitmqctl has, for scripts: there is nothing but results anyway.
    #[arg(short, long, global = true, hide = true)]
    quiet: bool,

    /// Lists without the names of their columns, as rabbitmqctl has it.
    #[arg(short, long, global = true, hide = true)]
    silent: bool,

    #[command(subcommand)]
    verb: CtlVerb,
}

#[derive(Subcommand)]
enum CtlVerb {
    #[command(flatten)]
    Daily(Daily),
    /// Take a node out of service while you work on it: others lead its queues, and its clients have to connect
    /// elsewhere. It goes on as a follower. A new start takes it back, too.
    Drain {
        #[arg(long, value_name = "NODE", value_parser = node_id)]
        node: NodeId,
    },
    /// Take a node back into service.
    Revive {
        #[arg(long, value_name = "NODE", value_parser = node_id)]
        node: NodeId,
    },
    /// Show who leads, votes and follows in the metadata and in each queue.
    Members,
    /// Let another voter lead a queue. Nothing is lost meanwhile; publishes wait for a moment.
    TransferLeader {
        #[arg(long)]
        queue: String,
        /// Who leads from then on.
        #[arg(long, value_name = "NODE", value_parser = node_id)]
        to: NodeId,
    },
    /// Give a node a vote in a queue: it must be caught up. Every node has a replica; voters decide.
    GrowQueue {
        #[arg(long, required_unless_present = "all")]
        queue: Option<String>,
        /// In every queue in which it has none, of all virtual hosts.
        #[arg(long, conflicts_with = "queue")]
        all: bool,
        /// Who votes from then on.
        #[arg(long, value_name = "NODE", value_parser = node_id)]
        node: NodeId,
    },
    /// Take a node's vote in a queue away: its replica goes on without. A leader hands over first.
    ShrinkQueue {
        #[arg(long)]
        queue: String,
        /// Who votes no more from then on.
        #[arg(long, value_name = "NODE", value_parser = node_id)]
        node: NodeId,
    },
    /// Let a node join the cluster: it gets a replica of every queue, and a vote in the metadata. Start it with the
    /// cluster's --founders.
    AddMember {
        /// Its name, which no member had before.
        #[arg(long, value_name = "NODE", value_parser = node_id)]
        node: NodeId,
        /// Where it awaits the other nodes.
        #[arg(long, value_name = "HOST:PORT")]
        address: String,
    },
    /// Take a node out of the cluster, for good: a learner votes in its place where there is one, what its clients
    /// held goes back to the queues, and the node ends. Its name does not come back.
    #[command(alias = "forget-cluster-node")]
    RemoveMember {
        #[arg(long, value_name = "NODE", value_parser = node_id, required_unless_present = "forgotten")]
        node: Option<NodeId>,
        /// As rabbitmqctl takes it.
        #[arg(value_parser = node_id, conflicts_with = "node", hide = true)]
        forgotten: Option<NodeId>,
    },
}

pub(crate) fn run(ctl: Ctl) -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return fail(&format!("cannot start: {error}")),
    };
    let mut asker = RealAsker::new();
    if let Some(file) = &ctl.secret {
        asker = match Secret::read(file) {
            Ok(secret) => asker.with_secret(secret),
            Err(error) => return fail(&error.to_string()),
        };
    }
    let of_vhost = |queue: &str| full_name(&ctl.vhost, queue);
    let request = match ctl.verb {
        CtlVerb::Daily(daily) => {
            let api = Api { asker: &asker, cluster: &ctl.cluster, within: ctl.within };
            let form = match (stdout().is_terminal(), ctl.silent) {
                (true, false) => Form::Aligned,
                (_, silent) => Form::Tabs { heads: !silent },
            };
            return match runtime.block_on(daily.run(&api, &ctl.vhost, form)) {
                Ok((text, well)) => {
                    // Whoever reads it may have seen enough.
                    stdout().write_all(text.as_bytes()).ok();
                    if well { ExitCode::SUCCESS } else { ExitCode::FAILURE }
                }
                Err(refusal) => fail(&refusal),
            };
        }
        CtlVerb::Drain { node } => Request::Drain { node, drained: true },
        CtlVerb::Revive { node } => Request::Drain { node, drained: false },
        CtlVerb::Members => Request::Members,
        CtlVerb::TransferLeader { queue, to } => Request::TransferLeader { queue: of_vhost(&queue), to },
        CtlVerb::GrowQueue { queue: Some(queue), node, .. } => Request::GrowQueue { queue: of_vhost(&queue), node },
        CtlVerb::GrowQueue { queue: None, node, .. } => {
            return match runtime.block_on(queues::grow_all(&asker, &ctl.cluster, ctl.within, node)) {
                Ok(grown) => {
                    println!("{grown}");
                    ExitCode::SUCCESS
                }
                Err(refusal) => fail(&refusal),
            };
        }
        CtlVerb::ShrinkQueue { queue, node } => Request::ShrinkQueue { queue: of_vhost(&queue), node },
        CtlVerb::AddMember { node, address } => Request::AddMember { node, address },
        CtlVerb::RemoveMember { node, forgotten } => match node.or(forgotten) {
            Some(node) => Request::RemoveMember { node },
            None => return fail("which node? --node says it"),
        },
    };
    match runtime.block_on(operator::ask(&asker, &ctl.cluster, &request, ctl.within)) {
        Ok(Reply::Members(groups)) => {
            print!("{}", members(&groups));
            ExitCode::SUCCESS
        }
        Ok(Reply::Done(change)) => {
            println!("{change}");
            if let Change::Drained { node, drained: true } = change {
                let alone = queues::alone(&asker, &ctl.cluster, ctl.within, node);
                runtime.block_on(alone).into_iter().for_each(|queue| {
                    println!("but nobody else votes in {queue}, which stops with {node}: warren ctl grow-queue");
                });
            }
            ExitCode::SUCCESS
        }
        Ok(other) => fail(&format!("the cluster answers out of turn: {other:?}")),
        Err(error) => fail(&error.to_string()),
    }
}

fn fail(message: &str) -> ExitCode {
    eprintln!("warren: {message}");
    ExitCode::FAILURE
}

/// A queue's name, with its virtual host if that is not the usual one.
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
        vec![name(group), leader, listed(&group.members.voters), listed(&group.members.learners)]
    };
    aligned(&std::iter::once(head).chain(groups.iter().map(line)).collect::<Vec<_>>())
}
