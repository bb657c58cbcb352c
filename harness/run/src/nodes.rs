//! Broker nodes as machines of the world: today's Warren, and an older one that the scenario's cluster begins with.

use std::{collections::BTreeMap, rc::Rc, sync::OnceLock, time::Duration};

use ferret_scenario::{BOUNDLESS, Cluster, Scenario};
use ferret_sim::{LocalBoxFuture, MachineId, SimPlatform, World};
use ferret_workload::policies::definitions;
use serde_json::{Value as Json, json};
use warren::{
    node,
    node::{Config, Definitions},
};
use warren_platform::NodeId;

use super::venue::CLIENT_PORT;
use crate::addresses::cluster_address;

/// Small, so that even a short run begins new segments of the log and drops old ones, and that many runs at once do not
/// fill the memory with them.
const SEGMENT_BYTES: u64 = 1 << 20;
/// Small, so that short queues are longer than what a consumer without a limit is given at once.
const WINDOW: u32 = 16;
/// The least, in KiB: nobody guesses passwords here.
const PASSWORD_MEMORY: u32 = 8;

/// Those that the program brings along.
static RELEASES: OnceLock<Vec<Release>> = OnceLock::new();

/// An older Warren, with which clusters can begin (`[cluster] from`).
#[derive(Clone, Copy, Debug)]
pub struct Release {
    pub name: &'static str,
    /// Runs a node until it ends.
    pub run: fn(SimPlatform, Rc<NodePlan>) -> LocalBoxFuture<'static, ()>,
}

/// What every node is told, whichever Warren it is.
#[derive(Clone, Debug)]
pub struct NodePlan {
    pub node: NodeId,
    /// Where clients connect.
    pub client_address: String,
    /// Where nodes await each other.
    pub peers: BTreeMap<NodeId, String>,
    pub founders: Vec<NodeId>,
    /// Entries after which a log is cut behind a snapshot.
    pub compact_after: u64,
    /// The size of a log's files.
    pub segment_bytes: u64,
    /// Bytes that may wait for a queue.
    pub backlog: usize,
    /// Bytes that messages may take of its memory, if there is a limit. The first releases have none.
    pub memory: Option<u64>,
    /// Bytes that a disk must have left, or publishers wait. The first releases do not see how full it is.
    pub disk_min: u64,
    /// Policies, as a file of definitions.
    pub definitions: Option<String>,
    /// How long a client may keep a message. The first releases have no such limit.
    pub consumer_timeout: Duration,
    /// Of a user whom the node makes when it starts, so that an upgrade begins to use what is new.
    pub password: Option<String>,
}

/// Hands older releases in. To be called once, before anything is run; without it there are none.
pub fn bring_releases(releases: Vec<Release>) {
    // A second call changes nothing: the first one's may be in use.
    let _ = RELEASES.set(releases);
}

/// The release that the scenario's cluster begins with, if it names one.
///
/// # Errors
/// In words, if this program does not have it.
pub fn release_of(scenario: &Scenario) -> Result<Option<Release>, String> {
    let Some(name) = &scenario.from else { return Ok(None) };
    let releases = RELEASES.get().map_or(&[][..], Vec::as_slice);
    let found = releases.iter().find(|release| release.name == name);
    found.copied().map(Some).ok_or_else(|| {
        let path = &scenario.path;
        match releases {
            [] => format!(
                "{path}: its cluster begins with Warren {name}, and this program has today's only: `cargo run --release \
                 -p ferret-upgrades --`, in the place of `ferret`, has older ones too"
            ),
            [..] => {
                let known: Vec<&str> = releases.iter().map(|release| release.name).collect();
                format!("{path}: there is no Warren {name} in this program, only {}", known.join(", "))
            }
        }
    })
}

/// Adds the broker nodes to the world. Spares do not run; they are of today.
pub fn add_nodes(world: &World, scenario: &Scenario) -> BTreeMap<NodeId, MachineId> {
    let founders: Vec<NodeId> = scenario.cluster.node_ids().collect();
    let older = release_of(scenario).expect("whoever runs a scenario has made sure of that");
    let boot = |node: NodeId| {
        let plan = Rc::new(plan(scenario, node, &founders));
        let older = older.filter(|_| founders.contains(&node));
        move |platform: SimPlatform| match older.filter(|_| !platform.is_upgraded()) {
            Some(release) => (release.run)(platform, Rc::clone(&plan)),
            None => run_today(platform, &plan),
        }
    };
    let add = |node: NodeId| (node, world.add_machine(&node.to_string(), node, boot(node)));
    let mut machines: BTreeMap<NodeId, MachineId> = scenario.cluster.node_ids().map(add).collect();
    for spare in scenario.cluster.spare_ids() {
        let (node, machine) = add(spare);
        world.kill(machine);
        machines.insert(node, machine);
    }
    machines
}

fn plan(scenario: &Scenario, node: NodeId, founders: &[NodeId]) -> NodePlan {
    let Cluster { compact_after, backlog, memory, consumer_timeout, .. } = scenario.cluster;
    let disk_min = match scenario.run.disk.size {
        BOUNDLESS => 0,
        size => size / 4,
    };
    // What a node still writes after it has stopped its publishers is as much smaller as the disk is: by default, 256
    // MiB must be left, files have 16, and 8 may wait for a queue.
    let (segment_bytes, backlog) = match disk_min {
        0 => (SEGMENT_BYTES, backlog),
        least => (SEGMENT_BYTES.min(least / 16), backlog.min(least / 32)),
    };
    NodePlan {
        node,
        client_address: format!("{node}:{CLIENT_PORT}"),
        peers: founders.iter().copied().chain([node]).map(|node| (node, cluster_address(node))).collect(),
        founders: founders.to_vec(),
        compact_after,
        segment_bytes,
        backlog: usize::try_from(backlog).expect("a backlog fits in memory"),
        memory,
        disk_min,
        definitions: definitions(scenario, node).map(|json| json.to_string()),
        consumer_timeout,
        password: scenario.from.as_ref().map(|_| format!("of {node}")),
    }
}

/// The definitions that today's node begins with.
fn definitions_of(plan: &NodePlan) -> Option<Definitions> {
    let mut json: Json = match &plan.definitions {
        Some(text) => serde_json::from_str(text).expect("it was written a moment ago"),
        None => json!({}),
    };
    if let Some(password) = &plan.password {
        json["users"] = json!([{ "name": format!("operator-{}", plan.node), "password": password }]);
    }
    let wanted = plan.definitions.is_some() || plan.password.is_some();
    wanted.then(|| Definitions::read(json.to_string().as_bytes()).expect("the scenario's policies are sound"))
}

fn run_today(platform: SimPlatform, plan: &NodePlan) -> LocalBoxFuture<'static, ()> {
    let node = plan.node;
    let mut config = Config::new(node, plan.client_address.clone(), plan.peers.clone());
    config.founders.clone_from(&plan.founders);
    config.compaction.entries = plan.compact_after;
    config.compaction.tail = plan.compact_after / 4;
    config.wal.segment_bytes = plan.segment_bytes;
    config.definitions = definitions_of(plan);
    config.password_memory = PASSWORD_MEMORY;
    config.clients.backlog_max = plan.backlog;
    if let Some(memory) = plan.memory {
        config.clients.contents_max = memory;
        // Logs may take as much as four that are due for a snapshot. A small node has that in proportion.
        config.compaction.bytes = config.compaction.bytes.min(memory / 8);
    }
    config.clients.window = WINDOW;
    config.disk_min = plan.disk_min;
    if plan.disk_min > 0 {
        config.page_file_bytes = plan.segment_bytes;
    }
    config.clients.consumer_timeout = plan.consumer_timeout;
    Box::pin(async move {
        let stop = platform.told_to_stop();
        if let Err(error) = node::run_until(platform, config, stop).await {
            tracing::warn!(%node, %error, "the node ended");
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_that_the_program_lacks_is_refused_and_told_where_it_is() {
        let text = "version = 1\nname = \"s\"\nrun = { duration = \"1s\" }\ncluster = { nodes = 1 }\n\
                    queues = [{ name = \"q\" }]\npublishers = [{ name = \"p\", queue = \"q\", rate = 1 }]";
        let mut scenario = Scenario::parse("up.toml", text).expect("it is valid");
        assert!(release_of(&scenario).is_ok_and(|release| release.is_none()));
        scenario.from = Some("4a93df2".to_owned());
        let why = release_of(&scenario).expect_err("no test brings any");
        assert!(why.contains("4a93df2") && why.contains("ferret-upgrades"), "{why}");
    }
}
