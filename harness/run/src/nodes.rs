//! Adds broker nodes to the simulated world. They run the current Warren, or start with an older release in upgrade
//! scenarios.

use std::{collections::BTreeMap, rc::Rc, sync::OnceLock, time::Duration};

use ferret_clients::definitions;
use ferret_scenario::{Cluster, DISK_UNLIMITED, Scenario};
use ferret_sim::{LocalBoxFuture, MachineId, SimPlatform, World};
use serde_json::{Value as Json, json};
use warren::node::{self, Config, Definitions};
use warren_platform::{NodeId, Platform};

use crate::addresses::{client_address, cluster_address};

/// The log segment size. It is small so that short runs roll over and delete segments, and parallel runs use little
/// memory.
const SEGMENT_BYTES: u64 = 1 << 20;
/// The default of `compact-after`.
const COMPACT_AFTER: u64 = 4096;
/// With this divisor, a page fills one sector.
const PAGING_DIVISOR_MAX: u64 = 64;
/// The delivery window of a consumer without a prefetch limit. It is small so that short queues exceed it.
const DELIVERY_WINDOW: u32 = 16;
/// The default delivery limit of RabbitMQ 4.
const DELIVERY_LIMIT: u32 = 20;
/// The memory cost of password hashing in KiB. The minimum is enough, because simulated passwords need no protection.
const PASSWORD_MEMORY: u32 = 8;

/// The older Warren releases that are linked into this program.
static RELEASES: OnceLock<Vec<Release>> = OnceLock::new();

/// An older Warren release that a cluster can start with (`[cluster] from`).
#[derive(Clone, Copy, Debug)]
pub struct Release {
    pub name: &'static str,
    /// Runs a node until it ends.
    pub run: fn(SimPlatform, Rc<NodePlan>) -> LocalBoxFuture<'static, ()>,
}

/// The configuration of a simulated node, for any Warren release.
#[derive(Clone, Debug)]
pub struct NodePlan {
    pub node: NodeId,
    /// The address on which the node accepts AMQP clients.
    pub client_address: String,
    /// The address on which each node accepts peer connections.
    pub peers: BTreeMap<NodeId, String>,
    pub founders: Vec<NodeId>,
    /// The number of log entries that triggers a snapshot and compaction.
    pub compact_after: u64,
    /// The size of a log segment.
    pub segment_bytes: u64,
    /// The maximum size, in bytes, of the publishes that wait to enter a queue.
    pub backlog: usize,
    /// The node's memory limit for messages, in bytes. Early releases ignore it.
    pub memory: Option<u64>,
    /// The free disk space, in bytes, below which publishers are blocked. Early releases ignore it.
    pub disk_min: u64,
    /// The scenario's policies, as definitions JSON.
    pub definitions: Option<String>,
    /// How long a consumer may hold an unacked message. Early releases ignore it.
    pub consumer_timeout: Duration,
    /// The password of a user that the node creates at startup, so that an upgrade exercises newer features.
    pub password: Option<String>,
}

/// Registers the older releases that scenarios can start with. Call it once, before any run. By default there are none.
pub fn register_releases(releases: Vec<Release>) {
    // Ignore a second call, because the releases from the first call may be in use.
    let _ = RELEASES.set(releases);
}

/// The scenario in the file `path` begins with a release that this program does not include.
#[derive(Debug, thiserror::Error)]
pub enum ReleaseError {
    #[error(
        "{path}: its cluster begins with Warren {name}, and this program includes only the current release: \
         `cargo run --release -p ferret-upgrades --`, used instead of `ferret`, includes older releases"
    )]
    NoOlderReleases { path: String, name: String },
    #[error("{path}: there is no Warren {name} in this program, only {}", known.join(", "))]
    Unknown { path: String, name: String, known: Vec<&'static str> },
}

/// Returns the older release that the scenario's cluster starts with, if it names one.
///
/// # Errors
/// If this program does not include that release.
pub fn release_of(scenario: &Scenario) -> Result<Option<Release>, ReleaseError> {
    let Some(name) = scenario.from.as_ref().filter(|_| !scenario.uses_rabbitmq()) else { return Ok(None) };
    let releases = RELEASES.get().map_or(&[][..], Vec::as_slice);
    if let Some(release) = releases.iter().find(|release| release.name == name) {
        return Ok(Some(*release));
    }
    let path = scenario.path.clone();
    let name = name.clone();
    Err(match releases {
        [] => ReleaseError::NoOlderReleases { path, name },
        [..] => ReleaseError::Unknown { path, name, known: releases.iter().map(|release| release.name).collect() },
    })
}

/// Adds the broker nodes to the world. Spare nodes are initially stopped, and always run the current release.
pub fn add_nodes(world: &World, scenario: &Scenario) -> BTreeMap<NodeId, MachineId> {
    let founders: Vec<NodeId> = scenario.cluster.node_ids().collect();
    let older = release_of(scenario).expect("the release is checked before the run");
    world.set_paging_divisor(paging_divisor(scenario));
    let boot = |node: NodeId| {
        let plan = Rc::new(plan(scenario, node));
        let config = node_config(scenario, node);
        let older = older.filter(|_| founders.contains(&node));
        move |platform: SimPlatform| match older.filter(|_| !platform.is_upgraded()) {
            Some(release) => (release.run)(platform, Rc::clone(&plan)),
            None => run_current_release(platform, config.clone()),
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

/// The thresholds for paging shrink with `compact-after`. Small pages waste space, so a limited disk keeps its pages.
fn paging_divisor(scenario: &Scenario) -> u64 {
    match scenario.run.disk.size {
        DISK_UNLIMITED => (COMPACT_AFTER / scenario.cluster.compact_after).clamp(1, PAGING_DIVISOR_MAX),
        _ => 1,
    }
}

/// Returns the free disk space below which a node blocks its publishers.
pub fn disk_free_limit(scenario: &Scenario) -> u64 {
    match scenario.run.disk.size {
        DISK_UNLIMITED => 0,
        size => size / 4,
    }
}

fn plan(scenario: &Scenario, node: NodeId) -> NodePlan {
    let founders: Vec<NodeId> = scenario.cluster.node_ids().collect();
    let Cluster { compact_after, backlog, memory, consumer_timeout, .. } = scenario.cluster;
    let disk_min = disk_free_limit(scenario);
    // A node still writes after it has blocked its publishers, so scale those writes with the disk. The ratios match
    // the defaults: 256 MiB of free space, 16 MiB segments, and an 8 MiB backlog for a queue.
    let (segment_bytes, backlog) = match disk_min {
        0 => (SEGMENT_BYTES, backlog),
        least => (SEGMENT_BYTES.min(least / 16), backlog.min(least / 32)),
    };
    let mut definitions = definitions(scenario, node);
    if crate::tenants::has_client_for(scenario, ferret_check::Invariant::TenantIsolation) {
        ferret_clients::add_tenant_definitions(definitions.get_or_insert(json!({})));
    }
    NodePlan {
        node,
        client_address: client_address(node),
        peers: founders
            .iter()
            .copied()
            .chain([node])
            .map(|node| (node, cluster_address(node)))
            .collect::<BTreeMap<_, _>>(),
        founders,
        compact_after,
        segment_bytes,
        backlog: usize::try_from(backlog).expect("a backlog fits in memory"),
        memory,
        disk_min,
        definitions: definitions.map(|json| json.to_string()),
        consumer_timeout,
        password: scenario.from.as_ref().map(|_| format!("of {node}")),
    }
}

/// Returns the definitions that a node of the current release imports at startup.
fn definitions_of(plan: &NodePlan) -> Option<Definitions> {
    let mut json: Json = match &plan.definitions {
        Some(text) => serde_json::from_str(text).expect("the plan holds valid JSON"),
        None => json!({}),
    };
    if let Some(password) = &plan.password {
        json["users"] = json!([{ "name": format!("operator-{}", plan.node), "password": password }]);
    }
    let wanted = plan.definitions.is_some() || plan.password.is_some();
    wanted.then(|| Definitions::parse(json.to_string().as_bytes()).expect("the scenario's policies are valid"))
}

/// Returns the configuration of a simulated node of the current release.
pub fn node_config(scenario: &Scenario, node: NodeId) -> Config {
    let plan = &plan(scenario, node);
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
        // Logs can use four times the compaction threshold, so scale the threshold with the memory limit.
        config.compaction.bytes = config.compaction.bytes.min(memory / 8);
    }
    // An application gets the defaults of `warren serve`.
    match scenario.has_processes() {
        true => config.clients.delivery_limit = Some(DELIVERY_LIMIT),
        false => {
            config.clients.window = DELIVERY_WINDOW;
            // The faults of a short run must reach the deletion of transient queues.
            config.transient_lost_after = config.node_lost_after;
        }
    }
    // These two would change the run of every stored seed. Warren's own tests and live runs cover them.
    config.records_log_end = false;
    config.session_random_bits = 0;
    config.disk_min = plan.disk_min;
    config.page_file_bytes /= paging_divisor(scenario);
    if plan.disk_min > 0 {
        config.page_file_bytes = plan.segment_bytes;
    }
    config.clients.consumer_timeout = plan.consumer_timeout;
    config
}

fn run_current_release(platform: SimPlatform, config: Config) -> LocalBoxFuture<'static, ()> {
    let node = platform.node();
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
    fn the_error_for_a_missing_release_names_ferret_upgrades() {
        let text = "version = 1\nname = \"s\"\nrun = { duration = \"1s\" }\ncluster = { nodes = 1 }\n\
                    queues = [{ name = \"q\" }]\npublishers = [{ name = \"p\", queue = \"q\", rate = 1 }]";
        let mut scenario = Scenario::parse("up.toml", text).expect("it is valid");
        assert!(release_of(&scenario).is_ok_and(|release| release.is_none()));
        scenario.from = Some("4a93df2".to_owned());
        let why = release_of(&scenario).expect_err("no test registers a release").to_string();
        assert!(why.contains("4a93df2") && why.contains("ferret-upgrades"), "{why}");
    }
}
