//! One life of a node, from the start of its Erlang VM to its end, as the process of a simulated machine.
//!
//! The machine's faults reach the VM through the tasks of this process. A pause stops them, so the VM is not stepped.
//! A kill drops them, and the cluster keeps the node's files. Each fsync lasts as long as one of the machine's disk.
//!
//! After a kill, the peers get a FIN or a reset. After a power loss, they get neither. The kernel of a paused node
//! still accepts connections and data. A disk stall never holds back reads. All clocks and timers of the VM follow the
//! machine's clock.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet, VecDeque},
    convert::Infallible,
    future::pending,
    io,
    os::unix::process::ExitStatusExt,
    rc::Rc,
    time::Duration,
};

use ferret_events::{Nanos, nanos};
use ferret_rabbitmq::{
    epmd::{self, PortMapper},
    ra::{StepLine, StepTimes},
    settings::node_name,
};
use ferret_sim::{SimPlatform, without_watchdog};
use ferret_supervisor::{ConnectionId, Event, Session, Signal, SyncOutcome};
use tokio::sync::Notify;
use warren_platform::{Disk, NodeId, Platform, Sabotage};

use super::{
    agent::{Agent, Request},
    cluster::Cluster,
    ports::{accept_connections, serve_port_mapper},
    vm::{self, DISTRIBUTION_PORT, LEAD_TIME, Vm, VmError},
};
use crate::driver::{Connection, Driver, Observer};

/// How often the free space of a limited disk is passed on to the node.
const SPACE_INTERVAL: Duration = Duration::from_millis(100);

/// This exceeds the 300 s for which Khepri waits for its peers.
const BOOT_EXPLAINED_AFTER: Duration = Duration::from_secs(400);

pub(super) struct Node {
    pub driver: Rc<Driver>,
    pub agent: Agent,
    pub has_booted: Cell<bool>,
    id: NodeId,
    cluster: Rc<Cluster>,
    platform: SimPlatform,
    vm: Vm,
    mapper: RefCell<PortMapper>,
    /// The addresses of the tools that the VM has looked up, and has not connected to yet.
    wanted_tools: RefCell<VecDeque<String>>,
    /// The ports on which the machine accepts connections.
    open_ports: RefCell<BTreeSet<u16>>,
    /// The number of fsyncs that have begun.
    syncs: Cell<u64>,
    /// While the disk is stalled: the number of calls that had waited for it at the last step.
    stalled_calls: Cell<Option<u64>>,
    /// The output after the last complete line.
    partial_line: RefCell<Vec<u8>>,
    /// The probe's bytes after its last complete report.
    partial_report: RefCell<Vec<u8>>,
    step_times: RefCell<StepTimes>,
    /// The Erlang process of the last step that a fault was aimed at.
    process_of_step: RefCell<String>,
    /// Whether a process has died of [`Self::kill_process_of_step`].
    pub has_killed_process: Cell<bool>,
    was_told_to_stop: Cell<bool>,
    exited: Notify,
}

/// Runs the node of `platform` until it exits.
pub(super) async fn run(cluster: Rc<Cluster>, platform: SimPlatform) {
    cluster.wait_for_turn(&platform).await;
    let installation = cluster.installation.of_node(platform.is_upgraded());
    let mut session = cluster.new_session(installation);
    let vm = match without_watchdog(|| {
        vm::start(&mut session, installation, cluster.modules.get().map_or("", String::as_str))
    }) {
        Ok(vm) => vm,
        Err(error) => {
            cluster.add_summary(without_watchdog(|| session.finish()));
            return fail(&cluster, platform.node(), error).await;
        }
    };
    let life = Life(Node::new(cluster, platform, session, vm));
    let node = &life.0;
    node.begin();
    tokio::select! {
        biased;
        () = node.exited.notified() => {}
        error = node.driver.run(&node.platform, node) => fail(&node.cluster, node.id, error.into()).await,
    }
}

/// Reports an error that ends the run. The node must not appear to have exited meanwhile.
async fn fail(cluster: &Cluster, node: NodeId, error: VmError) {
    if !matches!(error, VmError::Supervisor(ferret_supervisor::Error::Stopped)) {
        cluster.fail(format!("{node}: {error}"));
    }
    pending().await
}

/// Gives the node's files to the cluster when the process ends, however it ends.
struct Life(Rc<Node>);

impl Drop for Life {
    fn drop(&mut self) {
        let Self(node) = self;
        node.cluster.end_life(node.id);
    }
}

impl Node {
    fn new(cluster: Rc<Cluster>, platform: SimPlatform, session: Session, vm: Vm) -> Rc<Self> {
        let id = platform.node();
        let port_of =
            |(peer, port): (&NodeId, &u16)| (peer.to_string(), if *peer == id { DISTRIBUTION_PORT } else { *port });
        let mut mapper =
            PortMapper::new(vm.ports.mapper, vm.ports.peers.iter().map(port_of).collect::<BTreeMap<_, _>>());
        mapper.skip_registrations(cluster.count_start(id));
        let clock = platform.clone();
        Rc::new(Self {
            driver: Driver::new(session, move || Nanos(nanos(LEAD_TIME + clock.now()))),
            agent: Agent::new(),
            has_booted: Cell::new(false),
            mapper: mapper.into(),
            wanted_tools: RefCell::default(),
            step_times: RefCell::default(),
            open_ports: RefCell::default(),
            syncs: Cell::new(0),
            stalled_calls: Cell::new(None),
            partial_line: RefCell::default(),
            partial_report: RefCell::default(),
            process_of_step: RefCell::default(),
            has_killed_process: Cell::new(false),
            was_told_to_stop: Cell::new(false),
            exited: Notify::new(),
            id,
            cluster,
            platform,
            vm,
        })
    }

    /// Gives the VM the node's files, and boots RabbitMQ.
    fn begin(self: &Rc<Self>) {
        let disk = self.cluster.begin_life(self.id, self, &self.platform);
        self.cluster.replicas.borrow_mut().add_probe(self.id, self.vm.visibility.clone());
        let seed = self.platform.random();
        self.driver.call(|session| {
            if self.cluster.has_timeline_begun() {
                session.reseed(seed);
            } else {
                session.branch(seed);
            }
            session.set_hosts(vm::hosts(self.id));
            session.import_disk(&disk);
            session.hold_syncs(self.vm.command);
        });
        self.spawn("agent", async |node| {
            let connection = node.connection(node.vm.agent);
            // The connection ends with the VM.
            let _ = node.agent.serve(connection, |report| node.cluster.read_report(node.id, report)).await;
        });
        self.spawn("boot", async |node| {
            // The recovery of a restarted node has steps too.
            if node.cluster.watched.steps && node.cluster.has_timeline_begun() {
                let _ = node.agent.ask(&Request::WatchSteps).await;
            }

            let boot = node.agent.ask(&Request::Boot(&node_name(node.id)));
            let reply = tokio::select! {
                biased;
                reply = boot => reply,
                never = node.explain_stalled_boot() => match never {},
            };
            node.has_booted.set(reply.is_ok());
            if reply.is_ok() && node.cluster.has_timeline_begun() {
                node.begin_reports();
            }
        });
        self.spawn("free space", async |node| node.follow_free_space().await);
        self.spawn("stop", async |node| {
            node.platform.told_to_stop().await;
            node.was_told_to_stop.set(true);
            node.driver.change(|session| session.signal(node.vm.command, Signal::Terminate));
        });
    }

    async fn explain_stalled_boot(&self) -> Infallible {
        self.platform.sleep(BOOT_EXPLAINED_AFTER).await;
        drop(self.agent.ask(&Request::Compile(include_str!("stalled_boot.erl"))));
        pending().await
    }

    /// Asks for the reports that the scenario needs. A boot that runs share does not have them.
    pub fn begin_reports(&self) {
        if self.cluster.watched.status {
            drop(self.agent.ask(&Request::WatchStatus));
        }
        if self.cluster.watched.definitions {
            drop(self.agent.ask(&Request::WatchDefinitions));
        }
        if self.cluster.watched.coverage {
            drop(self.agent.ask(&Request::WatchCoverage));
        }
    }

    /// The probe reads the address right after its report of the step, at which the node is held.
    pub fn kill_process_of_step(&self) {
        let process = self.process_of_step.take();
        if let Some(probe) = self.vm.probe.filter(|_| !process.is_empty()) {
            // The fault then has no effect, which the run reports.
            let _ = self.driver.change(|session| session.write(probe, process.as_bytes()));
        }
    }

    fn read_probe_line(&self, line: &[u8]) {
        match StepLine::parse(line) {
            Some(StepLine::Step { class, process }) => {
                if self.platform.report_step(class) {
                    self.process_of_step.replace(process.to_owned());
                }
            }
            Some(StepLine::Killed) => self.has_killed_process.set(true),
            None => {
                if let Some(at) = self.step_times.borrow_mut().date(line) {
                    self.cluster.replicas.borrow_mut().read(self.id, line, at);
                }
            }
        }
    }

    /// Sends the size of a limited disk, less any `disk-fill`, to the agent whenever it changes.
    async fn follow_free_space(&self) {
        let mut known = None;
        while let Ok(usable @ Some(bytes)) = self.platform.disk().free().await {
            if self.has_booted.get() && usable != known {
                known = usable;
                drop(self.agent.ask(&Request::SetUsableSpace(&bytes.to_string())));
            }
            self.platform.sleep(SPACE_INTERVAL).await;
        }
    }

    fn spawn(self: &Rc<Self>, name: &'static str, task: impl AsyncFnOnce(Rc<Self>) + 'static) {
        let node = Rc::clone(self);
        self.platform.spawn(name, async move { task(node).await });
    }

    fn connection(&self, id: ConnectionId) -> Connection {
        Connection::new(&self.driver, id, &self.platform)
    }

    /// Serves a connection that the VM has opened to one of its bridged ports, or to the address of another node.
    async fn serve_outgoing(&self, port: u16, id: ConnectionId) -> io::Result<()> {
        let connection = self.connection(id);
        if port == self.vm.ports.mapper {
            self.driver.change(|session| session.accept(id));
            return serve_port_mapper(connection, |request| self.map_port(request)).await;
        }

        let address = if port == self.vm.ports.tools {
            self.wanted_tools.borrow_mut().pop_front()
        } else {
            self.vm.ports.peer_address(port).or_else(|| {
                let dial = self.driver.call(|session| session.dial(id))?;
                Some(format!("{}:{port}", vm::node_at(dial.server.ip())?))
            })
        };
        connection.relay_to(&address.ok_or(io::ErrorKind::HostUnreachable)?).await
    }

    fn map_port(&self, request: &[u8]) -> epmd::Reply {
        let mut mapper = self.mapper.borrow_mut();
        if let Some(name) = epmd::looked_up_name(request)
            && let Some(address) = self.cluster.commands.borrow().addresses.get(name)
        {
            mapper.add_name(name, self.vm.ports.tools);
            self.wanted_tools.borrow_mut().push_back(address.clone());
        }
        mapper.answer(request)
    }

    async fn sync(&self, ticket: u64) {
        let is_skipped = self.cluster.has_timeline_begun() && self.platform.sabotaged(Sabotage::SkipSync);
        let outcome = match self.platform.disk().sync_names().await {
            Ok(()) if is_skipped => SyncOutcome::Skipped,
            Ok(()) => SyncOutcome::Done,
            Err(_) => SyncOutcome::Failed,
        };
        self.driver.change(|session| session.finish_sync(self.vm.command, ticket, outcome));
    }

    fn add_output(&self, bytes: &[u8]) {
        let mut line = self.partial_line.borrow_mut();
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            line.extend(part);
            if line.ends_with(b"\n") {
                self.cluster.add_log_line(&self.platform, String::from_utf8_lossy(&line).trim_end());
                line.clear();
            }
        }
    }
}

impl Observer for Node {
    fn on_event(self: &Rc<Self>, event: Event) {
        match event {
            // The VM has seen the error that ends a connection.
            Event::Connected { port, connection } => {
                self.spawn("relay", async move |node| drop(node.serve_outgoing(port, connection).await));
            }
            Event::Synced(_) => {
                let ticket = self.syncs.replace(self.syncs.get() + 1);
                self.spawn("fsync", async move |node| node.sync(ticket).await);
            }
            Event::Output(_, bytes) => self.add_output(&bytes),
            Event::Exited(_, status) => {
                self.add_output(b"\n");
                if !self.was_told_to_stop.get() {
                    self.cluster.add_exit(&self.platform, status);
                }
                self.platform.trace(0, status.into_raw().cast_unsigned().into());
                self.exited.notify_one();
            }
            Event::Readable(_) => {}
        }
    }

    fn on_listen(self: &Rc<Self>, port: u16) {
        if self.open_ports.borrow_mut().insert(port) {
            self.spawn("listener", async move |node| {
                let _ = accept_connections(&node.driver, &node.platform, port).await;
                node.open_ports.borrow_mut().remove(&port);
            });
        }
    }

    /// The probe is read at once and not by a task, so that no fault can delay or lose a report.
    fn on_readable(&self, connection: ConnectionId) {
        if Some(connection) != self.vm.probe {
            return;
        }
        let mut reports = self.partial_report.borrow_mut();
        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = self.driver.call(|session| session.read(connection, &mut buffer)) {
            reports.extend(&buffer[..length]);
        }

        let complete = reports.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        for report in reports[..complete].split_inclusive(|byte| *byte == b'\n') {
            self.read_probe_line(report);
        }
        reports.drain(..complete);
    }

    fn on_step_end(&self, monotonic_time: Duration) {
        self.step_times.borrow_mut().add_step(monotonic_time, self.platform.nanos());
    }

    fn before_step(&self) {
        let is_stalled = self.platform.disk().is_stalled();
        if is_stalled != self.stalled_calls.get().is_some() {
            let calls = self.driver.call(|session| {
                session.set_disk_stalled(self.vm.command, is_stalled);
                session.stalled_calls(self.vm.command)
            });
            self.stalled_calls.set(is_stalled.then_some(calls));
        }
    }

    fn after_step(self: &Rc<Self>) {
        let Some(before) = self.stalled_calls.get() else { return };
        let calls = self.driver.call(|session| session.stalled_calls(self.vm.command));
        self.stalled_calls.set(Some(calls));
        for _ in before..calls {
            // An operation of the machine's disk counts as the fault's effect, and ends with the stall.
            self.spawn("stalled call", async |node| {
                let _ = node.platform.disk().list().await;
                node.driver.change(|_| ());
            });
        }
    }
}
