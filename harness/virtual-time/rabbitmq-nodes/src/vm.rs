//! Starts an Erlang VM that has loaded RabbitMQ's code, and waits to boot a node.
//!
//! Loading and compiling the code is most of the cost of a boot. It is the same for every node and every restart, and
//! happens before the simulation's time begins. So all of them continue from one snapshot.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    path::Path,
    time::Duration,
};

use ferret_app::internal::node_address;
use ferret_rabbitmq::{
    ra::{PROBE_SOURCE, Visibility},
    settings::NodeSettings,
};
use ferret_supervisor::{
    ConnectionId, Event, ProcessId,
    internal::{Disk, HostTable, Program, Session},
};
use warren_platform::NodeId;

use super::{
    agent::{self, Message, Request},
    image::{CONTAINER_NAME, NodeImage},
    installation::Installation,
};

/// The VM's time at which the simulation's time is zero.
pub(super) const LEAD_TIME: Duration = Duration::from_secs(60);
pub(super) const AMQP_PORT: u16 = 5672;
pub(super) const DISTRIBUTION_PORT: u16 = 25672;
/// The greatest size of a cluster. Every VM has a port for each of these nodes, so that all clusters share one.
const NODES_MAX: u64 = 7;

/// Only one thread runs at a time, so further schedulers and pollers would only add switches. A snapshot cannot hold
/// the second mapping of the JIT compiler's code.
const ERLANG_FLAGS: &str = "+S 1:1 +SDcpu 1:1 +SDio 4 +A 1 +IOs false +JMsingle true -start_epmd false \
                            -kernel inet_dist_use_interface {127,0,0,1}";
const CONFIGURATION_FILE: &str = "rabbitmq.conf";
const PLUGINS_FILE: &str = "enabled_plugins";
/// Lists the folders that the agent links for the enabled plugins.
const PLUGIN_FOLDERS_FILE: &str = "plugin_folders";
const PROGRAM_NAME: &str = "rabbitmq";
/// Peer discovery starts a second VM, which must not ask a name server either.
const RESOLVER_FILE: &str = "inetrc";

/// RabbitMQ runs `df`, whose real figures would make two runs differ. This one reports 64 GiB of free space.
const DF_SCRIPT: &str = "#!/bin/sh
echo 'Filesystem 1024-blocks Used Available Capacity Mounted on'
echo 'disk 134217728 67108864 67108864 50% /'
";

/// The programs and the bridged ports of a session.
pub(super) struct Vm {
    pub command: ProcessId,
    pub agent: ConnectionId,
    /// The reports about Ra. `None` if the probe does not know this version, or could not start.
    pub probe: Option<ConnectionId>,
    pub mapper_port: u16,
    /// The port at which this node reaches each node.
    pub peer_ports: BTreeMap<NodeId, u16>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum VmError {
    #[error(transparent)]
    Supervisor(#[from] ferret_supervisor::Error),
    #[error("cannot start Erlang: {0}")]
    Start(#[from] io::Error),
    #[error("Erlang did not start. Its output: {}", output.trim())]
    NoAgent { output: String },
}

/// Returns the files of a node that has never run.
pub(super) fn first_disk(configuration: &str, settings: &NodeSettings) -> Disk {
    let mut disk = Disk::default();
    disk.add_file(CONFIGURATION_FILE, 0o644, configuration.as_bytes());
    disk.add_file("bin/df", 0o755, DF_SCRIPT.as_bytes());
    disk.add_file(PLUGINS_FILE, 0o644, settings.enabled_plugins().as_bytes());
    let folders = settings.folders.iter().filter_map(|folder| folder.file_name()?.to_str());
    disk.add_file(PLUGIN_FOLDERS_FILE, 0o644, Vec::from_iter(folders).join("\n").as_bytes());
    disk.add_file(
        RESOLVER_FILE,
        0o644,
        b"{lookup, [file]}.\n{resolv_conf, \"\"}.\n{host, {127,0,0,1}, [\"localhost\"]}.\n",
    );
    disk
}

/// Gives the VM's host name the address of its node, and bridges every port of the other nodes. The replica of a
/// stream listens on a random port, and sends that address to its leader.
pub(super) fn hosts(node: NodeId) -> HostTable {
    const EVERY_PORT: u16 = 0;
    let peers = (1..=NODES_MAX).map(NodeId).filter(|peer| *peer != node);
    HostTable {
        addresses: [(PROGRAM_NAME.to_owned(), node_address(node))].into(),
        bridged: peers.map(|peer| SocketAddr::from((node_address(peer), EVERY_PORT))).collect(),
        ..HostTable::default()
    }
}

pub(super) fn node_at(address: IpAddr) -> Option<NodeId> {
    (1..=NODES_MAX).map(NodeId).find(|node| node_address(*node) == address)
}

/// Starts a VM in a new session, and makes it load `modules`.
pub(super) fn start(session: &mut Session, installation: &Installation, modules: &str) -> Result<Vm, VmError> {
    let data = session.data_folder()?;
    let agent_port = session.listen_delayed()?;
    let mapper_port = session.listen_delayed()?;
    let open_port = |node| session.listen_delayed().map(|port| (NodeId(node), port));
    let peer_ports = (1..=NODES_MAX).map(open_port).collect::<io::Result<_>>()?;
    session.dedicate();
    let command = session.spawn(program(installation, &data, agent_port, mapper_port))?;

    let mut stepper = Stepper { session, now: Duration::ZERO, output: Vec::new() };
    let agent = stepper.run_until(|_, event| match event {
        Event::Connected { port, connection } if port == agent_port => Some(connection),
        _ => None,
    })?;
    stepper.session.accept(agent);
    stepper.load(agent, &Request::LoadBroker)?;
    let probe = match Visibility::of(&installation.version).messages_max() {
        Some(messages_max) => stepper.start_probe(agent, messages_max)?,
        None => None,
    };
    // The first node does not know the further modules yet, and the others branch off here.
    stepper.session.branch(1);
    stepper.load(agent, &Request::LoadModules(modules))?;
    Ok(Vm { command, agent, probe, mapper_port, peer_ports })
}

/// Steps a session with a private clock.
struct Stepper<'a> {
    session: &'a mut Session,
    now: Duration,
    output: Vec<u8>,
}

impl Stepper<'_> {
    fn load(&mut self, agent: ConnectionId, request: &Request<'_>) -> Result<(), VmError> {
        // The list is far smaller than the connection's buffer.
        self.session.write(agent, &request.encode(0))?;
        self.run_until(|session, event| reply_in(&event, session, agent).map(drop))
    }

    fn start_probe(&mut self, agent: ConnectionId, messages_max: i64) -> Result<Option<ConnectionId>, VmError> {
        let port = self.session.listen_delayed()?;
        self.session.write(agent, &Request::StartProbe(&format!("{port} {messages_max} {PROBE_SOURCE}")).encode(0))?;

        let mut probe = None;
        let reply = self.run_until(|session, event| {
            if let Event::Connected { connection, .. } = event {
                session.accept(connection);
                probe = Some(connection);
            }
            reply_in(&event, session, agent)
        })?;
        Ok(if matches!(reply, Message::Reply { reply: Ok(_), .. }) { probe } else { None })
    }

    fn run_until<T>(&mut self, mut find: impl FnMut(&mut Session, Event) -> Option<T>) -> Result<T, VmError> {
        while self.now < LEAD_TIME {
            let (step, _) = self.session.step(self.now)?;
            let has_events = !step.events.is_empty();
            let mut found = None;
            for event in step.events {
                match event {
                    Event::Output(_, bytes) => self.output.extend(bytes),
                    other => found = found.or(find(self.session, other)),
                }
            }
            if let Some(found) = found {
                return Ok(found);
            }
            // `find` may have woken the VM.
            if !has_events {
                self.now = step.next.unwrap_or(LEAD_TIME);
            }
        }
        Err(VmError::NoAgent { output: String::from_utf8_lossy(&self.output).into_owned() })
    }
}

/// Reads the agent's reply, if `event` announces one.
fn reply_in(event: &Event, session: &mut Session, agent: ConnectionId) -> Option<Message> {
    if *event != Event::Readable(agent) {
        return None;
    }
    let mut reply = vec![0; 1 << 16];
    let length = session.read(agent, &mut reply).ok()?;
    Message::decode(reply.get(size_of::<u32>()..length)?)
}

fn program(installation: &Installation, data: &Path, agent_port: u16, mapper_port: u16) -> Program {
    let file = |name: &str| data.join(name).display().to_string();
    let variables = [
        (
            "PATH",
            format!("{}:{}:/usr/bin:/bin", file("bin"), installation.path_for_node(&installation.erlang).display()),
        ),
        ("HOME", data.display().to_string()),
        ("LANG", "C.UTF-8".to_owned()),
        ("TZ", "UTC0".to_owned()),
        ("ERL_FLAGS", ERLANG_FLAGS.to_owned()),
        ("ERL_EPMD_ADDRESS", "127.0.0.1".to_owned()),
        ("ERL_EPMD_PORT", mapper_port.to_string()),
        ("ERL_CRASH_DUMP_SECONDS", "0".to_owned()),
        // Smaller tables make smaller snapshots.
        ("ERL_MAX_PORTS", "8192".to_owned()),
        ("RABBITMQ_MAX_NUMBER_OF_PROCESSES", "131072".to_owned()),
        ("RABBITMQ_SCHEDULER_BIND_TYPE", "u".to_owned()),
        // The start script then only executes the VM, and the agent boots RabbitMQ.
        ("RABBITMQ_ALLOW_INPUT", "1".to_owned()),
        ("RABBITMQ_NODE_ONLY", "1".to_owned()),
        ("RABBITMQ_DIST_PORT", DISTRIBUTION_PORT.to_string()),
        ("RABBITMQ_MNESIA_BASE", data.display().to_string()),
        ("RABBITMQ_LOG_BASE", data.display().to_string()),
        ("RABBITMQ_CONFIG_FILE", file(CONFIGURATION_FILE)),
        ("RABBITMQ_ENABLED_PLUGINS_FILE", file(PLUGINS_FILE)),
        ("RABBITMQ_PLUGINS_DIR", file("plugins")),
        // Ignore the configuration files of a system-wide RabbitMQ.
        ("RABBITMQ_CONFIG_FILES", file("none/*.conf")),
        ("RABBITMQ_ADVANCED_CONFIG_FILE", file("advanced.config")),
        ("RABBITMQ_CONF_ENV_FILE", file("rabbitmq-env.conf")),
        ("FERRET_INETRC", file(RESOLVER_FILE)),
        ("FERRET_PLUGINS", installation.path_for_node(&installation.plugins).display().to_string()),
        ("FERRET_AGENT_PORT", agent_port.to_string()),
    ];
    // Peer discovery passes the cookie on to its VM, which would refuse a second one from `ERL_FLAGS`.
    let arguments = ["-noinput", "-setcookie", "ferret", "-eval", agent::SOURCE];
    let mut env = installation.image.as_ref().map(NodeImage::variables).unwrap_or_default();
    env.extend(variables.map(|(name, value)| (name.to_owned(), value)));
    Program {
        name: PROGRAM_NAME.to_owned(),
        words: [installation.path_for_node(&installation.server).into()]
            .into_iter()
            .chain(arguments.map(Into::into))
            .collect(),
        env,
        container: installation.image.as_ref().map(|_| CONTAINER_NAME.to_owned()),
        folder: data.to_owned(),
    }
}
