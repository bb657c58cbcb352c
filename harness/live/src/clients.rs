//! Runs the scenario's clients against a live cluster. Each client is a task in this process, with a separate proxy
//! link to every node.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::poll_fn,
    rc::Rc,
    task::ready,
    time::Duration,
};

use ferret_engine::LocalBoxFuture;
use ferret_events::simulation::MachineId;
use ferret_run::{ClientHost, faults::PublisherControls};
use ferret_scenario::{ClientFault, faults::overlap};
use tokio::task::AbortHandle;
use warren::platform::real::RealPlatform;
use warren_platform::NodeId;

use super::{
    existing::NodeEndpoint,
    proxy::{CLIENTS, LinkDirection, NetworkProxy},
    real::{sleep, spawn},
};

/// The offset added to client ids where they share an id space with nodes.
const CLIENT_ID_OFFSET: u64 = 1 << 32;

fn client_node_id(client: u32) -> NodeId {
    NodeId(CLIENT_ID_OFFSET + u64::from(client))
}

struct Client {
    /// Creates the client's future, at the start and after each crash.
    boot: Box<dyn Fn() -> LocalBoxFuture<'static, ()>>,
    task: AbortHandle,
    poll_delay: Rc<PollDelay>,
}

/// The delay that a slow-client fault adds to each poll of a client.
#[derive(Default)]
struct PollDelay {
    delay: Cell<Duration>,
    delayed: Cell<u64>,
}

impl PollDelay {
    /// Runs the client, and sleeps for the current delay before each poll.
    async fn run(&self, mut client: LocalBoxFuture<'static, ()>) {
        let mut timer: Option<LocalBoxFuture<'static, ()>> = None;
        poll_fn(|context| {
            if !self.delay.get().is_zero() || timer.is_some() {
                let timer = timer.get_or_insert_with(|| Box::pin(sleep(self.delay.get())));
                ready!(timer.as_mut().poll(context));
                self.delayed.set(self.delayed.get() + 1);
            }
            timer = None;
            client.as_mut().poll(context)
        })
        .await;
    }
}

pub struct Clients {
    platform: RealPlatform,
    proxy: NetworkProxy,
    /// The AMQP address and credentials of each node.
    endpoints: Rc<BTreeMap<NodeId, NodeEndpoint>>,
    clients: RefCell<Vec<Client>>,
    /// The active faults of each group.
    faults: RefCell<BTreeMap<String, Vec<ClientFault>>>,
    /// The number of client crashes so far.
    crashed: Cell<u64>,
    /// The number of connections that were reset so far.
    reset: Cell<u64>,
}

impl Clients {
    pub fn new(platform: RealPlatform, proxy: NetworkProxy, endpoints: BTreeMap<NodeId, NodeEndpoint>) -> Self {
        Self {
            platform,
            proxy,
            endpoints: Rc::new(endpoints),
            clients: RefCell::default(),
            faults: RefCell::default(),
            crashed: Cell::default(),
            reset: Cell::default(),
        }
    }
}

impl ClientHost for Clients {
    type Platform = RealPlatform;

    fn add(&self, _name: &str, boot: impl Fn(RealPlatform) -> LocalBoxFuture<'static, ()> + 'static) -> MachineId {
        let platform = self.platform.clone();
        let poll_delay = Rc::<PollDelay>::default();
        let own = Rc::clone(&poll_delay);
        let boot = Box::new(move || -> LocalBoxFuture<'static, ()> {
            let client = boot(platform.clone());
            let poll_delay = Rc::clone(&own);
            Box::pin(async move { poll_delay.run(client).await })
        });
        let mut clients = self.clients.borrow_mut();
        clients.push(Client { task: spawn(boot()), boot, poll_delay });
        MachineId(clients.len() as u32 - 1)
    }

    fn client_addresses(&self, client: u32) -> Rc<dyn Fn(NodeId) -> String> {
        let proxy = self.proxy.clone();
        let endpoints = Rc::clone(&self.endpoints);
        let known = RefCell::new(BTreeMap::new());
        Rc::new(move |node| {
            let Some(endpoint) = endpoints.get(&node) else { return String::new() };
            let mut known = known.borrow_mut();
            let address = known.entry(node).or_insert_with(|| {
                // If no port can be opened, the address is empty and the client sees a connection failure.
                proxy
                    .open_party_link(
                        client_node_id(client),
                        LinkDirection::new(CLIENTS, node),
                        endpoint.address.clone(),
                    )
                    .unwrap_or_default()
            });
            endpoint.url(address)
        })
    }

    /// Does nothing. A live client shares this process, so it cannot vanish without closing its sockets.
    fn unplug(_: &RealPlatform) {}
}

/// The scenario's clients by group name, and the controls for publisher misbehaviour.
pub struct ClientGroups {
    pub clients: Rc<Clients>,
    pub groups: BTreeMap<String, Vec<MachineId>>,
    pub controls: PublisherControls,
}

impl ClientGroups {
    fn for_each_client(&self, group: &str, mut act: impl FnMut(MachineId, &mut Client)) {
        let mut clients = self.clients.clients.borrow_mut();
        for machine in self.groups.get(group).into_iter().flatten() {
            act(*machine, &mut clients[machine.0 as usize]);
        }
    }

    /// Starts a client fault on every client of `group`, or ends the fault if `begins` is false. It combines with the
    /// group's other faults.
    pub fn set_fault(&self, group: &str, fault: &ClientFault, begins: bool) {
        let mut all = self.clients.faults.borrow_mut();
        let active = all.entry(group.to_owned()).or_default();
        let was_down = active.contains(&ClientFault::Crash);
        if begins {
            active.push(fault.clone());
        } else if let Some(position) = active.iter().position(|other| other == fault) {
            active.remove(position);
        }

        let mut poll_delay = Duration::ZERO;
        let mut closes = Vec::new();
        for fault in active.iter() {
            match *fault {
                ClientFault::Slow { poll } => poll_delay += poll,
                ClientFault::ChannelClose { how, every } => closes.push((how, every)),
                ClientFault::Crash | ClientFault::Churn { .. } | ClientFault::IgnoreFlow => {}
            }
        }
        let closes = overlap::most_frequent(closes);
        let is_down = active.contains(&ClientFault::Crash);

        self.for_each_client(group, |machine, client| {
            client.poll_delay.delay.set(poll_delay);
            if let Some(control) = self.controls.get(&machine) {
                control.end_channels(closes);
                control.ignore_flow(active.contains(&ClientFault::IgnoreFlow));
            }

            if is_down && !was_down {
                client.task.abort();
            } else if was_down && !is_down {
                client.task = spawn((client.boot)());
            }
            if begins && *fault == ClientFault::Crash {
                self.clients.crashed.set(self.clients.crashed.get() + 1);
            }
        });
    }

    /// Resets all connections of the group.
    pub fn reset(&self, group: &str) {
        let Clients { proxy, reset, .. } = &*self.clients;
        self.for_each_client(group, |machine, _| reset.set(reset.get() + proxy.reset(client_node_id(machine.0))));
    }

    /// How many connections were reset so far.
    pub fn resets(&self) -> u64 {
        self.clients.reset.get()
    }

    /// Returns how often this kind of client fault has taken effect so far.
    pub fn effect_count(&self, group: &str, fault: &ClientFault) -> u64 {
        let mut count = 0;
        self.for_each_client(group, |machine, client| {
            let control = self.controls.get(&machine);
            count += match fault {
                ClientFault::Slow { .. } => client.poll_delay.delayed.get(),
                ClientFault::Crash | ClientFault::Churn { .. } => 0,
                ClientFault::ChannelClose { .. } => control.map_or(0, |control| control.channels_ended()),
                ClientFault::IgnoreFlow => control.map_or(0, |control| control.forced()),
            }
        });
        match fault {
            ClientFault::Crash => self.clients.crashed.get(),
            ClientFault::Churn { .. } => self.resets(),
            _ => count,
        }
    }
}
