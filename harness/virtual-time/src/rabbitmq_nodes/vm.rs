//! Starts an Erlang VM that has loaded RabbitMQ's code, and waits to boot a node.
//!
//! Loading and compiling the code is most of the cost of a boot. It is the same for every node and every restart, and
//! happens before the simulation's time begins. So all of them continue from one snapshot.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr},
    path::Path,
    time::Duration,
};

use ferret_app::node_address;
use ferret_rabbitmq::ra::{COMPARED_MESSAGES_MAX, PROBE_SOURCE, Visibility};
use ferret_scenario::RABBITMQ_NODES_MAX as NODES_MAX;
use ferret_supervisor::{ConnectionId, Event, HostTable, ProcessId, Program, Session};
use warren_platform::NodeId;

use super::{
    agent::{self, Message, Request},
    files::{CONFIGURATION_FILE, PLUGINS_FILE, RESOLVER_FILE},
    image::{CONTAINER_NAME, NodeImage},
    installation::Installation,
    paths::Paths,
};

/// The VM's time at which the simulation's time is zero.
pub(super) const LEAD_TIME: Duration = Duration::from_secs(60);
pub(super) const AMQP_PORT: u16 = 5672;
pub(super) const DISTRIBUTION_PORT: u16 = 25672;
pub(super) const COOKIE: &str = "ferret";

/// Only one thread runs at a time, so further schedulers and pollers would only add switches. So would an allocator for
/// each thread (`+Mut`), whose blocks a helper thread must return to their owner. A snapshot cannot hold the second
/// mapping of the JIT compiler's code.
pub(super) const ERLANG_FLAGS: &str = "+S 1:1 +SDcpu 1:1 +SDio 4 +A 1 +IOs false +Mut false +JMsingle true \
                                       -start_epmd false -kernel inet_dist_use_interface {127,0,0,1}";
const PROGRAM_NAME: &str = "rabbitmq";

/// The programs and the bridged ports of a session.
pub(super) struct Vm {
    pub command: ProcessId,
    pub agent: ConnectionId,
    /// The reports about Ra. `None` if the probe cannot read this version.
    pub probe: Option<ConnectionId>,
    pub visibility: Visibility,
    pub ports: Ports,
}

/// The ports of Ferret to which an Erlang VM connects.
pub(super) struct Ports {
    pub mapper: u16,
    /// Every VM has a port for each possible node, so that all clusters share one snapshot.
    pub peers: BTreeMap<NodeId, u16>,
    /// A node sends its part of a listing straight to the tool that has asked another node.
    pub tools: u16,
}

impl Ports {
    pub fn open(session: &mut Session) -> io::Result<Self> {
        let mapper = session.listen_delayed()?;
        let open_port = |node| session.listen_delayed().map(|port| (NodeId(node), port));
        let peers = (1..=NODES_MAX).map(open_port).collect::<io::Result<_>>()?;
        Ok(Self { mapper, peers, tools: session.listen_delayed()? })
    }

    /// Returns the address of the node that `port` stands for.
    pub fn peer_address(&self, port: u16) -> Option<String> {
        let (peer, _) = self.peers.iter().find(|(_, of_peer)| **of_peer == port)?;
        Some(format!("{peer}:{DISTRIBUTION_PORT}"))
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum VmError {
    #[error(transparent)]
    Supervisor(#[from] ferret_supervisor::Error),
    #[error("cannot start Erlang: {0}")]
    Start(#[from] io::Error),
    #[error("Erlang did not start. Its output: {}", output.trim())]
    NoAgent { output: String },
    #[error("this Erlang cannot load Ferret's modules: {0}")]
    Modules(#[from] agent::AgentError),
}

/// Gives the VM's host name the address of its node, and bridges every port of the other nodes. The replica of a
/// stream listens on a random port, and sends that address to its leader.
pub(super) fn hosts(node: NodeId) -> HostTable {
    const EVERY_PORT: u16 = 0;
    let peers = (1..=NODES_MAX).map(NodeId).filter(|peer| *peer != node);
    HostTable {
        addresses: BTreeMap::from_iter([(PROGRAM_NAME.to_owned(), node_address(node))]),
        bridged: peers.map(|peer| SocketAddr::from((node_address(peer), EVERY_PORT))).collect::<BTreeSet<_>>(),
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
    let ports = Ports::open(session)?;
    let paths = installation.paths_in(session)?;
    session.dedicate();
    let command = session.spawn(program(installation, &paths, &data, agent_port, ports.mapper))?;

    let mut stepper = Stepper { session, now: Duration::ZERO, output: Vec::new() };
    let agent = stepper.run_until(|_, event| match event {
        Event::Connected { port, connection } if port == agent_port => Some(connection),
        _ => None,
    })?;
    stepper.session.accept(agent);
    for source in agent::MODULES {
        stepper.load(agent, &Request::Compile(source))?;
    }
    stepper.load(agent, &Request::LoadBroker)?;
    let (probe, visibility) = stepper.start_probe(agent)?;
    // The first node does not know the further modules yet, and the others branch off here.
    stepper.session.branch(1);
    stepper.load(agent, &Request::LoadModules(modules))?;
    Ok(Vm { command, agent, probe, visibility, ports })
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
        self.run_until(|session, event| reply_in(&event, session, agent))??;
        Ok(())
    }

    fn start_probe(&mut self, agent: ConnectionId) -> Result<(Option<ConnectionId>, Visibility), VmError> {
        let port = self.session.listen_delayed()?;
        let arguments = format!("{port} {COMPARED_MESSAGES_MAX} {PROBE_SOURCE}");
        self.session.write(agent, &Request::StartProbe(&arguments).encode(0))?;

        let mut probe = None;
        let reply = self.run_until(|session, event| {
            if let Event::Connected { connection, .. } = event {
                session.accept(connection);
                probe = Some(connection);
            }
            reply_in(&event, session, agent)
        })?;
        let visibility = Visibility::of_reply(reply.as_deref().map_err(ToString::to_string));
        Ok((probe.filter(|_| reply.is_ok()), visibility))
    }

    fn run_until<T>(&mut self, mut find: impl FnMut(&mut Session, Event) -> Option<T>) -> Result<T, VmError> {
        while self.now < LEAD_TIME {
            let step = self.session.step(self.now)?;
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
fn reply_in(event: &Event, session: &mut Session, agent: ConnectionId) -> Option<agent::Reply> {
    if *event != Event::Readable(agent) {
        return None;
    }
    let mut reply = vec![0; 1 << 16];
    let length = session.read(agent, &mut reply).ok()?;
    match Message::decode(reply.get(size_of::<u32>()..length)?)? {
        Message::Reply { reply, .. } => Some(reply),
        Message::Report(_) => None,
    }
}

/// Returns the variables of every Erlang VM, whether it is a node or a tool.
pub(super) fn erlang_variables(
    installation: &Installation,
    paths: &Paths,
    data: &Path,
    mapper_port: u16,
) -> BTreeMap<String, String> {
    let file = |name: &str| data.join(name).display().to_string();
    let scripts = paths.server.parent().unwrap_or(data);
    let variables = [
        ("PATH", format!("{}:{}:{}:/usr/bin:/bin", file("bin"), paths.erlang.display(), scripts.display())),
        ("HOME", data.display().to_string()),
        ("LANG", "C.UTF-8".to_owned()),
        ("TZ", "UTC0".to_owned()),
        ("ERL_EPMD_ADDRESS", "127.0.0.1".to_owned()),
        ("ERL_EPMD_PORT", mapper_port.to_string()),
        ("ERL_CRASH_DUMP_SECONDS", "0".to_owned()),
        // Ignore the configuration files of a system-wide RabbitMQ.
        ("RABBITMQ_CONFIG_FILES", file("none/*.conf")),
        ("RABBITMQ_ADVANCED_CONFIG_FILE", file("advanced.config")),
        ("RABBITMQ_CONF_ENV_FILE", file("rabbitmq-env.conf")),
    ];
    let mut env = installation.image.as_ref().map(NodeImage::variables).unwrap_or_default();
    env.extend(variables.map(|(name, value)| (name.to_owned(), value)));
    env
}

fn program(installation: &Installation, paths: &Paths, data: &Path, agent_port: u16, mapper_port: u16) -> Program {
    let file = |name: &str| data.join(name).display().to_string();
    let variables = [
        ("ERL_FLAGS", ERLANG_FLAGS.to_owned()),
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
        ("FERRET_INETRC", file(RESOLVER_FILE)),
        ("FERRET_PLUGINS", paths.plugins.display().to_string()),
        ("FERRET_AGENT_PORT", agent_port.to_string()),
    ];
    // Peer discovery passes the cookie on to its VM, which would refuse a second one from `ERL_FLAGS`.
    let arguments = ["-noinput", "-setcookie", COOKIE, "-eval", agent::SOURCE];
    let mut env = erlang_variables(installation, paths, data, mapper_port);
    env.extend(variables.map(|(name, value)| (name.to_owned(), value)));
    Program {
        name: PROGRAM_NAME.to_owned(),
        words: [paths.server.clone().into()].into_iter().chain(arguments.map(Into::into)).collect(),
        env,
        container: installation.image.as_ref().map(|_| CONTAINER_NAME.to_owned()),
        folder: data.to_owned(),
    }
}
