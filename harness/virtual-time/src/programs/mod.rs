//! Presents the supervisor's processes and connections to `ferret-app`.
//!
//! Every exit enters the trace. Output does not.

mod hosts;
mod stacks;
mod stores;

use std::{
    cell::{OnceCell, RefCell},
    collections::{BTreeMap, BTreeSet},
    io,
    os::unix::process::ExitStatusExt,
    process::ExitStatus,
    rc::{Rc, Weak},
    time::Duration,
};

use ferret_app::{AMQP_PORTS, Child, Launch, Link, Links, LostWrites, Network, Signal, Sleep, proxy::amqp::Proxy};
use ferret_events::Nanos;
use ferret_run::client_address;
use ferret_supervisor::{ConnectionId, Event, ProcessId, Program, Session};
use rustix::io::Errno;
use tokio::io::AsyncReadExt;
use warren_platform::{NodeId, Platform};

use crate::driver::{Connection, Dialled, Driver, Machine, Observer, errno};

pub(crate) use self::stores::KeptServer;
use self::{hosts::NodeAddresses, stacks::StackPoints};
use crate::{balancer::Balancer, tls::Tls};

/// A restart or a check counts as started at the last multiple of this, so that more runs make the same start.
const START_INTERVAL: u64 = 100_000_000;

/// Linux gives up on a handshake after this time, with its default `tcp_syn_retries`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(127);

pub struct Programs {
    pub driver: Rc<Driver>,
    /// Why the supervisor has stopped.
    pub failure: RefCell<Option<String>>,
    /// Set if the connections between processes pass through the simulation.
    pub links: RefCell<Weak<Links>>,
    pub stack_points: RefCell<StackPoints>,
    /// Sentences about the files that a power loss has left alone.
    pub kept_files: RefCell<BTreeSet<String>>,
    pub tls: Rc<Tls>,
    /// Set if the built-in clients connect through a process.
    pub balancer: OnceCell<Rc<Balancer>>,
    /// The ports of the nodes' HTTP plugins.
    http_ports: Vec<u16>,
    state: RefCell<State>,
    /// The machine that runs the supervisor's task, and those of the links.
    machine: Rc<Machine>,
}

#[derive(Default)]
struct State {
    processes: BTreeMap<ProcessId, Spawned>,
    /// The programs that have been started.
    started: BTreeSet<Program>,
    fsyncs: Vec<(u64, String)>,
    /// When a process last exited.
    last_exit: Nanos,
    nodes: NodeAddresses,
    kept: Vec<KeptServer>,
}

struct Spawned {
    launch: Launch,
    /// `None` while the process runs.
    exit: Option<ExitStatus>,
    /// False for a setup command, a probe or a check.
    is_of_scenario: bool,
}

/// The route behind each bridged port.
pub type Ports = Rc<RefCell<BTreeMap<u16, Route>>>;

#[derive(Clone)]
pub struct Route {
    pub proxy: Proxy,
    /// The machine of the process that owns the port.
    pub machine: Rc<Machine>,
    pub node: NodeId,
}

impl Programs {
    pub fn new(
        supervisor: Session,
        machine: Rc<Machine>,
        tls: Rc<Tls>,
        http_ports: Vec<u16>,
        clock: impl Fn() -> Nanos + 'static,
    ) -> Rc<Self> {
        Rc::new(Self {
            driver: Driver::new(supervisor, clock),
            failure: RefCell::default(),
            links: RefCell::default(),
            stack_points: RefCell::default(),
            kept_files: RefCell::default(),
            tls,
            balancer: OnceCell::new(),
            http_ports,
            state: RefCell::default(),
            machine,
        })
    }

    /// Returns the time of the simulation and the command's name for each fsync.
    pub fn fsyncs(&self) -> Vec<(u64, String)> {
        self.state.borrow().fsyncs.clone()
    }

    /// A check and a restart come after runs have diverged, so they get a prelude, which runs can share.
    pub fn spawn(self: &Rc<Self>, program: Program, launch: Launch, is_check: bool) -> io::Result<Rc<dyn Child>> {
        let is_restart = !self.state.borrow_mut().started.insert(program.clone());
        let time = self.start_time(is_check);
        let id = self.change(|supervisor| match is_check || is_restart {
            true => supervisor.spawn_with_prelude(program, time),
            false => supervisor.spawn(program),
        })?;
        self.state.borrow_mut().processes.insert(id, Spawned { launch, exit: None, is_of_scenario: false });
        Ok(Rc::new(Process { programs: Rc::clone(self), id }))
    }

    /// Returns the time from which a program has been loading its code. That is after the end of its predecessor, and
    /// for a check also after the application's last traffic.
    fn start_time(&self, is_check: bool) -> Duration {
        let Nanos(now) = self.driver.now();
        let last_exit = self.state.borrow().last_exit;
        let Nanos(earliest) = if is_check { last_exit.max(self.driver.last_traffic()) } else { last_exit };
        let rounded = now - now % START_INTERVAL;
        Duration::from_nanos(if rounded > earliest { rounded } else { now })
    }

    pub async fn run(self: Rc<Self>, ports: Ports) {
        let dispatcher = Dispatcher { programs: &self, ports: &ports };
        let error = self.driver.run(&self.machine.platform(), &Rc::new(dispatcher)).await;
        self.failure.replace(Some(error.to_string()));
    }

    fn dispatch(self: &Rc<Self>, event: Event, machine: &Rc<Machine>, ports: &Ports) {
        let platform = machine.platform();
        let State { processes, fsyncs, last_exit, .. } = &mut *self.state.borrow_mut();
        match event {
            Event::Connected { port, connection: id } => {
                let programs = Rc::clone(self);
                match ports.borrow().get(&port).cloned() {
                    Some(route) => programs.spawn_proxy(id, route),
                    None if AMQP_PORTS.contains(&port) => {
                        machine.spawn(Box::pin(programs.serve_usual_port(id, Rc::clone(ports))));
                    }
                    None if self.http_ports.contains(&port) => {
                        machine.spawn(Box::pin(programs.serve_http_port(id, port, Rc::clone(ports))));
                    }
                    None => machine.spawn(Box::pin(programs.serve_link(id, Rc::clone(machine)))),
                }
            }
            Event::Readable(_) => {}
            Event::Output(id, bytes) => processes.get(&id).into_iter().for_each(|it| (it.launch.output)(&bytes)),
            Event::Synced(id) => {
                fsyncs.extend(processes.get(&id).map(|it| (platform.nanos().0, it.launch.name.clone())))
            }
            Event::Exited(id, status) => {
                platform.trace(0, status.into_raw().cast_unsigned().into());
                *last_exit = platform.nanos();
                processes.entry(id).and_modify(|process| process.exit = Some(status));
            }
        }
    }

    fn spawn_proxy(self: Rc<Self>, id: ConnectionId, route: Route) {
        Rc::clone(&route.machine).spawn(Box::pin(self.serve(id, route)));
    }

    /// A process can listen on AMQP's port too, as a load balancer does. The connection is then a link.
    async fn serve_usual_port(self: Rc<Self>, id: ConnectionId, ports: Ports) {
        let machine = Rc::clone(&self.machine);
        match self.route_by_address(id, &ports) {
            Some(route) => self.spawn_proxy(id, route),
            None => self.serve_link(id, machine).await,
        }
    }

    /// Connects a process to an HTTP plugin of a node, or to another process that listens on that port.
    async fn serve_http_port(self: Rc<Self>, id: ConnectionId, port: u16, ports: Ports) {
        let Some(Route { proxy, machine, node }) = self.route_by_address(id, &ports) else {
            let machine = Rc::clone(&self.machine);
            return self.serve_link(id, machine).await;
        };

        Rc::clone(&machine).spawn(Box::pin(async move {
            let mut connection = Connection::new(&self.driver, id, &machine.platform());
            if proxy.refuses() {
                return connection.failure.set(Some(Errno::CONNREFUSED));
            }

            connection.on_read = Some(Box::new(move |bytes| proxy.note_api_traffic(bytes)));
            // The process has seen the error that ends the connection.
            let _ = connection.relay_to(&format!("{node}:{port}")).await;
        }));
    }

    /// Makes the simulated connection for a process's `connect`, and then runs its proxy.
    async fn serve(self: Rc<Self>, id: ConnectionId, route: Route) {
        let Route { proxy, machine, node } = route;
        let platform = machine.platform();
        let mut connection = Connection::new(&self.driver, id, &platform);
        if let Some(balancer) = self.balancer.get().cloned() {
            connection.on_read = Some(Box::new(move |bytes| balancer.note_bytes_to(node, bytes)));
        }
        let failure = Rc::clone(&connection.failure);
        let handshake = async {
            if proxy.refuses() {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let stream = platform.dial(&client_address(node))?;
            self.driver.share_timeouts(id, &stream);
            stream.connected().await.map(|()| stream)
        };
        let result = tokio::select! {
            biased;
            // The process has closed its socket.
            _ = connection.read_u8() => Err(io::ErrorKind::ConnectionAborted.into()),
            result = handshake => result,
        };
        match result {
            Ok(stream) => {
                self.change(|supervisor| supervisor.accept(id));
                let connection = self.tls.accept(connection, proxy.name());
                let timeouts = move || self.call(|supervisor| supervisor.timeouts(id));
                proxy.relay(connection, Dialled::new(machine, stream, failure, timeouts), node, || None).await;
            }
            Err(error) => {
                failure.set(Some(errno(&error)));
                proxy.record_failed_dial();
            }
        }
    }

    /// Connects a process to another one, and then runs the proxy of their link.
    async fn serve_link(self: Rc<Self>, id: ConnectionId, machine: Rc<Machine>) {
        let platform = machine.platform();
        let connection = |id| Box::new(Connection::new(&self.driver, id, &platform));
        let mut client = connection(id);
        let Some(link) = self.link_of(id) else { return };
        let timeout = async { platform.sleep(CONNECT_TIMEOUT).await };
        let server = tokio::select! {
            biased;
            () = link.reachable() => self.change(|supervisor| supervisor.connect_link(id)).or(Err(Errno::CONNREFUSED)),
            // The process has closed its socket.
            _ = client.read_u8() => Err(Errno::CONNRESET),
            () = timeout => Err(Errno::TIMEDOUT),
        };
        match server {
            Ok(server) => link.relay(client, connection(server), machine).await,
            Err(errno) => client.failure.set(Some(errno)),
        }
    }

    fn link_of(&self, id: ConnectionId) -> Option<Link> {
        let ends = self.call(|supervisor| supervisor.link_ends(id))?;
        let processes = &self.state.borrow().processes;
        let name = |process| processes.get(&process).map(|spawned| &spawned.launch.name);
        self.links.borrow().upgrade()?.between(name(ends.client)?, name(ends.server)?)
    }

    pub fn call<T>(&self, act: impl FnOnce(&mut Session) -> T) -> T {
        self.driver.call(act)
    }

    fn change<T>(&self, act: impl FnOnce(&mut Session) -> T) -> T {
        self.driver.change(act)
    }
}

struct Dispatcher<'a> {
    programs: &'a Rc<Programs>,
    ports: &'a Ports,
}

impl Observer for Dispatcher<'_> {
    fn on_event(self: &Rc<Self>, event: Event) {
        self.programs.dispatch(event, &self.programs.machine, self.ports);
    }
}

struct Process {
    programs: Rc<Programs>,
    id: ProcessId,
}

impl Child for Process {
    fn signal(&self, signal: Signal) {
        if self.programs.report_exit_if_kept(self.id) {
            return;
        }

        let signal = match signal {
            Signal::Terminate => ferret_supervisor::Signal::Terminate,
            Signal::Kill => ferret_supervisor::Signal::Kill,
            Signal::Pause => ferret_supervisor::Signal::Pause,
            Signal::Resume => ferret_supervisor::Signal::Resume,
        };
        self.programs.change(|supervisor| supervisor.signal(self.id, signal));
    }

    fn status(&self) -> Option<ExitStatus> {
        self.programs.state.borrow().processes[&self.id].exit
    }

    fn note_trigger(&self, fault: u32) {
        self.programs.note_stack_point(Some(fault), Some(self.id));
    }

    fn join_links(&self) {
        self.programs.state.borrow_mut().processes.entry(self.id).and_modify(|it| it.is_of_scenario = true);
        if self.programs.links.borrow().strong_count() > 0 {
            self.programs.call(|supervisor| supervisor.link(self.id));
        }
    }

    fn set_disk_stalled(&self, is_stalled: bool) -> bool {
        self.programs.change(|supervisor| supervisor.set_disk_stalled(self.id, is_stalled));
        true
    }

    fn stalled_calls(&self) -> u64 {
        self.programs.call(|supervisor| supervisor.stalled_calls(self.id))
    }

    fn lose_unsynced(&self, processes: &[String]) -> LostWrites {
        let loss = self.programs.change(|supervisor| supervisor.lose_power(processes));
        let notes = &mut *self.programs.kept_files.borrow_mut();
        for (process, path) in &loss.outside {
            notes.insert(format!(
                "`power-loss` undoes writes only in the run's own files, and {process} has also changed your own {}",
                path.display()
            ));
        }
        if !loss.shared_with.is_empty() {
            notes.insert(format!(
                "`power-loss` kept unsynced files of {} that are shared with {}. To lose those, cut the power of all \
                 of them at the same time",
                processes.join(", "),
                Vec::from_iter(loss.shared_with).join(", ")
            ));
        }
        let unknown_file = loss.mapped.map(|path| path.file_name().unwrap_or_default().to_string_lossy().into_owned());
        LostWrites { bytes: loss.bytes, changes: loss.changes, unknown_file }
    }

    fn write_ages(&self) -> Vec<Duration> {
        let name = self.programs.state.borrow().processes[&self.id].launch.name.clone();
        let times = self.programs.call(|supervisor| supervisor.write_times(&name));
        times.into_iter().map(|time| self.programs.now().saturating_sub(time)).collect()
    }

    fn sleeps(&self) -> Vec<Sleep> {
        let waits = self.programs.call(|supervisor| supervisor.timed_waits(self.id)).into_iter();
        waits.map(|wait| Sleep { remaining: wait.remaining, waits_for_io: wait.waits_for_io }).collect()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.signal(Signal::Kill);
        self.programs.state.borrow_mut().processes.remove(&self.id);
    }
}
