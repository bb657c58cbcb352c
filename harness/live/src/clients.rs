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

use ferret_run::{Venue, faults::Conducts};
use ferret_scenario::ClientTrouble;
use ferret_sim::{LocalBoxFuture, MachineId};
use tokio::task::AbortHandle;
use warren::platform::real::RealPlatform;
use warren_platform::NodeId;

use super::{
    existing::Door,
    real::{sleep, spawn},
    wires::{CLIENTS, Wires},
};

/// The offset added to client ids where they share an id space with nodes.
const FIRST: u64 = 1 << 32;

fn party(client: u32) -> NodeId {
    NodeId(FIRST + u64::from(client))
}

struct Client {
    /// Creates the client's future, at the start and after each crash.
    boot: Box<dyn Fn() -> LocalBoxFuture<'static, ()>>,
    task: AbortHandle,
    pace: Rc<Pace>,
}

/// The delay that a slow-client fault adds to each poll of a client.
#[derive(Default)]
struct Pace {
    delay: Cell<Duration>,
    delayed: Cell<u64>,
}

impl Pace {
    /// Runs the client, and sleeps for the current delay before each poll.
    async fn keep(&self, mut client: LocalBoxFuture<'static, ()>) {
        let mut rest: Option<LocalBoxFuture<'static, ()>> = None;
        poll_fn(|context| {
            if !self.delay.get().is_zero() || rest.is_some() {
                let rest = rest.get_or_insert_with(|| Box::pin(sleep(self.delay.get())));
                ready!(rest.as_mut().poll(context));
                self.delayed.set(self.delayed.get() + 1);
            }
            rest = None;
            client.as_mut().poll(context)
        })
        .await;
    }
}

pub struct Clients {
    platform: RealPlatform,
    wires: Wires,
    /// The AMQP address and credentials of each node.
    doors: Rc<BTreeMap<NodeId, Door>>,
    clients: RefCell<Vec<Client>>,
    /// The number of client crashes so far. `reset` counts connection resets.
    crashed: Cell<u64>,
    reset: Cell<u64>,
}

impl Clients {
    pub fn new(platform: RealPlatform, wires: Wires, doors: BTreeMap<NodeId, Door>) -> Self {
        let (clients, crashed, reset) = (RefCell::default(), Cell::default(), Cell::default());
        Self { platform, wires, doors: Rc::new(doors), clients, crashed, reset }
    }
}

impl Venue for Clients {
    type Platform = RealPlatform;

    fn add(&self, _name: &str, boot: impl Fn(RealPlatform) -> LocalBoxFuture<'static, ()> + 'static) -> MachineId {
        let (platform, pace) = (self.platform.clone(), Rc::<Pace>::default());
        let own = Rc::clone(&pace);
        let boot = Box::new(move || -> LocalBoxFuture<'static, ()> {
            let (client, pace) = (boot(platform.clone()), Rc::clone(&own));
            Box::pin(async move { pace.keep(client).await })
        });
        let mut clients = self.clients.borrow_mut();
        clients.push(Client { task: spawn(boot()), boot, pace });
        MachineId(clients.len() as u32 - 1)
    }

    fn client_addresses(&self, client: u32) -> Rc<dyn Fn(NodeId) -> String> {
        let (wires, doors, known) = (self.wires.clone(), Rc::clone(&self.doors), RefCell::new(BTreeMap::new()));
        Rc::new(move |node| {
            let Some(door) = doors.get(&node) else { return String::new() };
            let mut known = known.borrow_mut();
            let laid = known.entry(node).or_insert_with(|| {
                // If no port can be opened, the address is empty and the client sees a connection failure.
                wires.lay_for(party(client), (CLIENTS, node), door.address.clone()).unwrap_or_default()
            });
            door.url(laid)
        })
    }

    /// Does nothing. A live client shares this process, so it cannot vanish without closing its sockets.
    fn unplug(_: &RealPlatform) {}
}

/// The scenario's clients by group name, and the controls for publisher misbehaviour.
pub struct Cast {
    pub clients: Rc<Clients>,
    pub groups: BTreeMap<String, Vec<MachineId>>,
    pub conducts: Conducts,
}

impl Cast {
    fn each(&self, group: &str, mut act: impl FnMut(MachineId, &mut Client)) {
        let mut clients = self.clients.clients.borrow_mut();
        for machine in self.groups.get(group).into_iter().flatten() {
            act(*machine, &mut clients[machine.0 as usize]);
        }
    }

    /// Starts a client fault on every client of `group`, or ends the fault if `begins` is false.
    pub fn trouble(&self, group: &str, trouble: &ClientTrouble, begins: bool) {
        self.each(group, |machine, client| match trouble {
            ClientTrouble::Slow { poll } => client.pace.delay.set(if begins { *poll } else { Duration::ZERO }),
            ClientTrouble::Crash if begins => {
                client.task.abort();
                self.clients.crashed.set(self.clients.crashed.get() + 1);
            }
            ClientTrouble::Crash => client.task = spawn((client.boot)()),
            ClientTrouble::Churn { .. } => {}
            ClientTrouble::ChannelClose { how, every } => {
                if let Some(conduct) = self.conducts.get(&machine) {
                    conduct.end_channels(begins.then_some((*how, *every)));
                }
            }
            ClientTrouble::IgnoreFlow => {
                if let Some(conduct) = self.conducts.get(&machine) {
                    conduct.ignore_flow(begins);
                }
            }
        });
    }

    /// Resets all connections of the group.
    pub fn reset(&self, group: &str) {
        let Clients { wires, reset, .. } = &*self.clients;
        self.each(group, |machine, _| reset.set(reset.get() + wires.reset(party(machine.0))));
    }

    /// How many connections were reset so far.
    pub fn resets(&self) -> u64 {
        self.clients.reset.get()
    }

    /// Returns how often this kind of client fault has taken effect so far.
    pub fn felt(&self, group: &str, trouble: &ClientTrouble) -> u64 {
        let mut felt = 0;
        self.each(group, |machine, client| {
            let conduct = self.conducts.get(&machine);
            felt += match trouble {
                ClientTrouble::Slow { .. } => client.pace.delayed.get(),
                ClientTrouble::Crash | ClientTrouble::Churn { .. } => 0,
                ClientTrouble::ChannelClose { .. } => conduct.map_or(0, |conduct| conduct.channels_ended()),
                ClientTrouble::IgnoreFlow => conduct.map_or(0, |conduct| conduct.forced()),
            }
        });
        match trouble {
            ClientTrouble::Crash => self.clients.crashed.get(),
            ClientTrouble::Churn { .. } => self.resets(),
            _ => felt,
        }
    }
}
