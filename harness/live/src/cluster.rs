//! The nodes of a live run, whether started by Ferret or already running. Starts, kills and pauses them, and routes
//! their traffic through the proxy.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};
use tokio::{net::TcpListener, task::AbortHandle};
use warren_platform::NodeId;

use super::{
    LiveError,
    backend::POLL_INTERVAL,
    existing::{Commands, NodeAction},
    http_api::HttpApi,
    machine::{self, Machine},
    management::Management,
    ports::{Listening, Port},
    proxy::{CLIENTS, NetworkProxy},
    readiness::{Probe, log_tail},
    real::{now, sleep, spawn},
};

/// The command line, environment and data directory of a node that Ferret starts.
pub struct Launch {
    pub program: PathBuf,
    pub arguments: Vec<String>,
    pub variables: Vec<(&'static str, String)>,
    /// The node's data directory.
    pub data: PathBuf,
}

enum Host {
    Managed {
        launch: Launch,
        running: Option<Child>,
        /// Controls the node's disk and clock faults. `None` if the preload library is not in use.
        machine: Option<Box<Machine>>,
    },
    /// A node that was already running. Ferret can control it only through the user's shell commands.
    External { is_up: bool, is_paused: bool },
}

/// The nodes of one run, and the proxy between them.
///
/// On drop, the nodes that Ferret started are killed, and external nodes that Ferret killed or paused are started or
/// resumed.
pub struct Cluster {
    folder: PathBuf,
    hosts: BTreeMap<NodeId, Host>,
    /// The direct AMQP address of each node, which bypasses the proxy.
    clients: BTreeMap<NodeId, String>,
    /// The proxy address at which clients reach each node.
    pub entrances: BTreeMap<NodeId, String>,
    /// Decides whether the ports of an application accept connections.
    listening: BTreeMap<NodeId, Listening>,
    pub wires: NetworkProxy,
    commands: Commands,
    /// The user's shell commands that are still running.
    pending_commands: Vec<(NodeAction, Child)>,
    pub(super) management: Management,
    /// The APIs that must respond before their nodes count as up.
    pub(super) node_apis: BTreeMap<NodeId, HttpApi>,
    boots: BTreeMap<NodeId, Boot>,
}

/// The start of a restarted node.
struct Boot {
    began: Instant,
    /// Finishes when the node serves clients.
    task: AbortHandle,
}

impl Cluster {
    /// Creates a cluster without nodes. Node logs go to `folder`.
    pub fn new(folder: &Path, proxy: NetworkProxy) -> Self {
        Self {
            folder: folder.to_owned(),
            hosts: BTreeMap::new(),
            clients: BTreeMap::new(),
            entrances: BTreeMap::new(),
            listening: BTreeMap::new(),
            wires: proxy,
            commands: Commands::default(),
            pending_commands: Vec::new(),
            management: Management::Http(Vec::new()),
            node_apis: BTreeMap::new(),
            boots: BTreeMap::new(),
        }
    }

    /// Adds a node for Ferret to start. `clients` is the node's AMQP address.
    pub fn add(&mut self, node: NodeId, mut launch: Launch, clients: String) -> Result<(), LiveError> {
        let mut machine = None;
        if self.wires.is_enabled() && machine::is_preload_available() {
            let new = Machine::new(&launch.data)
                .map_err(LiveError::io("create the in-memory files for the preload library"))?;
            launch.variables.extend(new.variables());
            machine = Some(Box::new(new));
        }
        self.hosts.insert(node, Host::Managed { launch, running: None, machine });
        self.open_client_link(node, clients.clone(), clients)
    }

    /// Adds an external node that is already running.
    ///
    /// The run's clients reach it through the address `guard`.
    pub(crate) fn add_running(&mut self, node: NodeId, clients: String, guard: String) -> Result<(), LiveError> {
        self.hosts.insert(node, Host::External { is_up: true, is_paused: false });
        self.open_client_link(node, clients, guard)
    }

    /// Sets the executable for the nodes that are started from now on.
    pub(crate) fn set_program(&mut self, program: &Path) {
        for host in self.hosts.values_mut() {
            if let Host::Managed { launch, .. } = host {
                program.clone_into(&mut launch.program);
            }
        }
    }

    /// Sets an environment variable for the nodes that are started from now on.
    pub(super) fn set_variable(&mut self, name: &'static str, value: &str) {
        for host in self.hosts.values_mut() {
            if let Host::Managed { launch, .. } = host {
                launch.variables.retain(|(other, _)| *other != name);
                launch.variables.push((name, value.to_owned()));
            }
        }
    }

    /// Sets the shell commands that kill, start, pause and resume external nodes.
    pub(crate) fn set_commands(&mut self, commands: Commands) {
        self.commands = commands;
    }

    fn open_client_link(&mut self, node: NodeId, clients: String, link_end: String) -> Result<(), LiveError> {
        let address = self.wires.open_link(CLIENTS, node, link_end).map_err(LiveError::io("open a port"))?;
        self.entrances.insert(node, address);
        self.listening.insert(node, Listening::new(clients.clone()));
        self.clients.insert(node, clients);
        Ok(())
    }

    /// Opens a port for an application, which refuses connections while `node` is down.
    pub(super) fn open_port(&self, node: NodeId) -> io::Result<Port> {
        self.listening[&node].open_port()
    }

    pub fn nodes(&self) -> Vec<NodeId> {
        self.hosts.keys().copied().collect()
    }

    /// Returns the direct AMQP addresses of the nodes, which bypass the proxy.
    pub fn clients(&self) -> Vec<String> {
        self.clients.values().cloned().collect()
    }

    /// Waits until these nodes have joined their cluster and serve clients.
    pub async fn ready(&mut self, nodes: &[NodeId], limit: Duration) -> Result<(), LiveError> {
        let began = now();
        for &node in nodes {
            while self.booting().any(|(booting, _)| booting == node) || !self.probe(node).is_serving().await {
                if let Some(&node) = self.exited()?.first() {
                    return Err(LiveError::Ended { node, logs: self.logs_with_tail(node) });
                }
                if began.elapsed() > limit {
                    return Err(LiveError::NotReady {
                        node,
                        seconds: limit.as_secs(),
                        logs: self.logs_with_tail(node),
                    });
                }
                sleep(POLL_INTERVAL).await;
            }
            self.listening[&node].open();
        }
        Ok(())
    }

    fn probe(&self, node: NodeId) -> Probe {
        Probe { amqp: self.clients[&node].clone(), api: self.node_apis.get(&node).cloned() }
    }

    pub(super) fn log(&self, node: NodeId) -> PathBuf {
        self.folder.join(format!("{node}.log"))
    }

    fn logs_with_tail(&self, node: NodeId) -> String {
        format!("{}{}", self.folder.display(), log_tail(&self.log(node)))
    }

    /// Counts a node that was just started as booting until it serves clients, and then calls `on_serving`.
    pub(super) fn watch_boot(&mut self, node: NodeId, on_serving: impl FnOnce() + 'static) {
        self.cancel_boot(node);
        let probe = self.probe(node);
        let task = spawn(async move {
            while !probe.is_serving().await {
                sleep(POLL_INTERVAL).await;
            }
            on_serving();
        });
        self.boots.insert(node, Boot { began: now(), task });
    }

    /// Stops watching a node whose process has ended. Returns whether it was still booting.
    pub(super) fn cancel_boot(&mut self, node: NodeId) -> bool {
        self.boots.remove(&node).filter(|boot| !boot.task.is_finished()).map(|boot| boot.task.abort()).is_some()
    }

    /// The restarted nodes that do not serve clients yet, each with the time since its start.
    pub(super) fn booting(&self) -> impl Iterator<Item = (NodeId, Duration)> {
        let booting = self.boots.iter().filter(|(_, boot)| !boot.task.is_finished());
        booting.map(|(node, boot)| (*node, boot.began.elapsed()))
    }

    /// The nodes that Ferret has started and that have no process now.
    pub(super) fn without_process(&self) -> impl Iterator<Item = NodeId> {
        self.hosts.iter().filter(|(_, host)| matches!(host, Host::Managed { running: None, .. })).map(|(node, _)| *node)
    }

    /// Returns the total resident memory, in bytes, of the nodes that Ferret started and their child processes.
    pub fn memory(&self) -> u64 {
        self.resource_usage().into_iter().flatten().map(|(memory, _)| memory).sum()
    }

    /// Returns the resident memory in bytes and the data directory of each node, ordered by id. The entry of an
    /// external node is `None`.
    pub(crate) fn resource_usage(&self) -> Vec<Option<(u64, &Path)>> {
        let children = self.hosts.values().filter_map(|host| match host {
            Host::Managed { running, .. } => running.as_ref(),
            Host::External { .. } => None,
        });
        let mut groups: BTreeMap<u32, u64> = children.map(|child| (child.id(), 0)).collect();
        for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
            if let Some(group) = process_group_of(&process.path()) {
                groups.entry(group).and_modify(|memory| *memory += memory_of(&process.path()).unwrap_or(0));
            }
        }
        let sizes = self.hosts.values().map(|host| match host {
            Host::Managed { launch, running, .. } => {
                let memory = running.as_ref().and_then(|child| groups.get(&child.id()));
                Some((memory.copied().unwrap_or(0), &*launch.data))
            }
            Host::External { .. } => None,
        });
        sizes.collect()
    }

    /// Starts the node. Returns false if it is already running.
    pub(crate) fn start_node(&mut self, node: NodeId) -> Result<bool, LiveError> {
        let log = self.log(node);
        match self.hosts.get_mut(&node) {
            Some(Host::Managed { launch, running: running @ None, .. }) => *running = Some(launch.start(&log)?),
            Some(Host::External { is_up: is_up @ false, .. }) => {
                *is_up = true;
                self.spawn_command(NodeAction::Start(node))?;
            }
            _ => return Ok(false),
        }
        self.listening.entry(node).and_modify(Listening::await_restart);
        Ok(true)
    }

    /// Kills the node with SIGKILL, or an external node with the user's command. Returns false if the node is not
    /// running.
    pub fn kill(&mut self, node: NodeId) -> Result<bool, LiveError> {
        self.listening.get(&node).into_iter().for_each(Listening::close);
        match self.hosts.get_mut(&node) {
            Some(Host::Managed { running, .. }) => Ok(running.take().map(kill_and_wait).is_some()),
            Some(Host::External { is_up: is_up @ true, .. }) => {
                *is_up = false;
                self.spawn_command(NodeAction::Kill(node))?;
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    /// Sends SIGTERM to the node for a graceful shutdown. Returns false if the node is not running.
    pub fn terminate(&self, node: NodeId) -> Result<bool, LiveError> {
        let Some(Host::Managed { running: Some(child), .. }) = self.hosts.get(&node) else { return Ok(false) };
        // A node that shuts down closes its port first.
        self.listening[&node].close();
        let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
        Ok(pid.is_some_and(|pid| kill_process(pid, Signal::TERM).is_ok()))
    }

    /// Deletes the node's data directory. The node must not be running.
    pub fn wipe(&self, node: NodeId) -> Result<(), LiveError> {
        let Some(Host::Managed { launch, .. }) = self.hosts.get(&node) else { return Ok(()) };
        fs::remove_dir_all(&launch.data).map_err(LiveError::io(format!("empty {}", launch.data.display())))
    }

    /// Pauses the node's process (SIGSTOP), or resumes it (SIGCONT) if `paused` is false.
    pub fn pause(&mut self, node: NodeId, paused: bool) -> Result<bool, LiveError> {
        match self.hosts.get_mut(&node) {
            Some(Host::Managed { running: Some(child), .. }) => {
                let signal = if paused { Signal::STOP } else { Signal::CONT };
                let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
                Ok(pid.is_some_and(|pid| kill_process(pid, signal).is_ok()))
            }
            Some(Host::External { is_up: true, is_paused }) if *is_paused != paused => {
                *is_paused = paused;
                self.spawn_command(if paused { NodeAction::Pause(node) } else { NodeAction::Resume(node) })?;
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    /// Returns the control for the node's disk and clock faults, if the node supports them.
    pub fn machine(&mut self, node: NodeId) -> Option<&mut Machine> {
        match self.hosts.get_mut(&node) {
            Some(Host::Managed { machine, .. }) => machine.as_deref_mut(),
            _ => None,
        }
    }

    /// Spawns the user's shell command for this action, without waiting for it to finish.
    fn spawn_command(&mut self, action: NodeAction) -> Result<(), LiveError> {
        if let Some(mut command) = self.commands.of(action) {
            let child = command.spawn().map_err(LiveError::io("start a shell"))?;
            self.pending_commands.push((action, child));
        }
        Ok(())
    }

    /// Returns the nodes whose process has exited by itself since the last call.
    ///
    /// # Errors
    /// Fails if one of the user's shell commands has failed.
    pub fn exited(&mut self) -> Result<Vec<NodeId>, LiveError> {
        let mut failed = None;
        self.pending_commands.retain_mut(|(action, child)| match child.try_wait() {
            Ok(Some(status)) => {
                if !status.success() {
                    failed = Some(LiveError::Order { order: action.to_string(), status });
                }
                false
            }
            _ => true,
        });
        if let Some(failed) = failed {
            return Err(failed);
        }
        let mut exited = Vec::new();
        for (node, host) in &mut self.hosts {
            if let Host::Managed { running: running @ Some(_), .. } = host
                && running.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(Some(_))))
            {
                *running = None;
                exited.push(*node);
            }
        }
        exited.iter().for_each(|node| self.listening[node].close());
        Ok(exited)
    }
}

impl Launch {
    fn start(&self, log: &Path) -> Result<Child, LiveError> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(log)
            .map_err(LiveError::io(format!("write to {}", log.display())))?;
        Command::new(&self.program)
            .args(&self.arguments)
            .envs(self.variables.iter().map(|(name, value)| (name, value)))
            // A node exits when its standard input closes, so it cannot outlive Ferret.
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            // A separate process group keeps Ctrl-C from reaching the nodes, which Ferret needs until the run has
            // ended.
            .process_group(0)
            .spawn()
            .map_err(LiveError::io(format!("start {}", self.program.display())))
    }
}

/// Returns the process group id from a `/proc/PID` directory, or `None` if the process has exited.
fn process_group_of(process: &Path) -> Option<u32> {
    // The command name in parentheses can contain any character. The fields after it are state, parent and process
    // group.
    let stat = fs::read_to_string(process.join("stat")).ok()?;
    stat.rsplit_once(')')?.1.split_whitespace().nth(2)?.parse().ok()
}

fn memory_of(process: &Path) -> Option<u64> {
    let status = fs::read_to_string(process.join("status")).ok()?;
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(resident.trim().trim_end_matches("kB").trim().parse::<u64>().ok()? * 1024)
}

fn kill_and_wait(mut child: Child) {
    // The process may have exited already.
    let _ = child.kill();
    let _ = child.wait();
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for (_, mut child) in self.pending_commands.drain(..) {
            let _ = child.wait();
        }
        for (&node, host) in &mut self.hosts {
            let action = match host {
                Host::Managed { running, .. } => {
                    running.take().into_iter().for_each(kill_and_wait);
                    continue;
                }
                Host::External { is_up: false, .. } => NodeAction::Start(node),
                Host::External { is_paused: true, .. } => NodeAction::Resume(node),
                Host::External { .. } => continue,
            };
            if let Some(mut command) = self.commands.of(action) {
                // If the command fails, the user sees the reason on its standard error.
                let _ = command.status();
            }
        }
    }
}

/// Returns `count` loopback addresses whose ports are currently free.
///
/// The ports are below the ephemeral range, so no outgoing connection takes one before its node has started.
pub async fn free_ports(count: usize) -> Result<Vec<String>, LiveError> {
    const FIRST: u32 = 10_000;
    const COUNT: u32 = 20_000;
    // Runs in parallel must not get the same port before one of them has bound it.
    static TRIED: AtomicU32 = AtomicU32::new(0);
    let begin = std::process::id().wrapping_mul(7_919) % COUNT;
    let mut listeners = Vec::new();
    for _ in 0..COUNT {
        if listeners.len() == count {
            break;
        }
        let port = FIRST + (begin + TRIED.fetch_add(1, Ordering::Relaxed) % COUNT) % COUNT;
        // Skip ports that are in use.
        listeners.extend(TcpListener::bind(format!("127.0.0.1:{port}")).await.ok());
    }
    if listeners.len() < count {
        return Err(LiveError::io("find a free port")(io::ErrorKind::AddrInUse.into()));
    }
    let address = |listener: &TcpListener| listener.local_addr().map(|address| address.to_string());
    listeners.iter().map(address).collect::<Result<_, _>>().map_err(LiveError::io("open a port"))
}
