//! The proxy on each *link*: the TCP connections between two of the application's processes.
//!
//! `connection` does the I/O. A `relay` finds the requests and replies of one connection, and forwards them. `faults`
//! has the active faults of all links, and `log` records every call.
//!
//! Without a fault, a link takes no time and changes no byte. Latency, loss and partitions are modelled here, so they
//! mean the same in virtual time and in a live run.

mod connection;
mod faults;
mod log;
mod relay;
#[cfg(test)]
mod tests;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    rc::{Rc, Weak},
};

use ferret_analysis::flow::{Peer, script::Script};
use ferret_scenario::application::{ApplicationTrigger, LinkFault, ProcessAction, RequestFilter, RequestLabels};
use tokio::sync::Notify;

pub use self::connection::{Abort, LinkStream};
pub use self::faults::Effect;
pub(crate) use self::log::CallLog;
use ferret_analysis::ledger::recording::Time;

use self::{faults::LinkFaults, relay::Relay};
use crate::proxy::{
    amqp::interceptor::{Interceptor, Owner},
    machine::Network,
};

/// A message lists at most this many names of requests.
const NAMES_MAX: usize = 20;

/// The links of one run.
pub struct Links {
    interceptor: Rc<Interceptor>,
    processes: RefCell<Vec<Rc<Owner>>>,
    relays: RefCell<Vec<Weak<RefCell<Relay>>>>,
    faults: RefCell<LinkFaults>,
    pub log: RefCell<CallLog>,
    /// The parts that the loads have yet to follow.
    pub scripts: RefCell<Vec<Script>>,
    connections: Cell<u64>,
    fault_ended: Notify,
}

/// The connections from one process to another.
#[derive(Clone)]
pub struct Link {
    links: Rc<Links>,
    client: Rc<Owner>,
    server: Rc<Owner>,
}

impl Links {
    pub(crate) fn new(interceptor: &Rc<Interceptor>) -> Rc<Self> {
        Rc::new(Self {
            interceptor: Rc::clone(interceptor),
            processes: RefCell::default(),
            relays: RefCell::default(),
            faults: RefCell::default(),
            log: RefCell::new(CallLog::new(&interceptor.recorder)),
            scripts: RefCell::default(),
            connections: Cell::new(0),
            fault_ended: Notify::new(),
        })
    }

    pub(crate) fn add_process(&self, owner: &Rc<Owner>) {
        self.processes.borrow_mut().push(Rc::clone(owner));
    }

    /// Returns the link between the processes with these names.
    pub fn between(self: &Rc<Self>, client: &str, server: &str) -> Option<Link> {
        let find = |name| self.processes.borrow().iter().find(|owner| owner.name == name).cloned();
        Some(Link { links: Rc::clone(self), client: find(client)?, server: find(server)? })
    }

    /// `call` is the one at which the step's trigger has fired, if that call is still waiting.
    pub(crate) fn begin_fault(&self, number: u32, kind: LinkFault, action: &ProcessAction, call: Option<usize>) {
        self.faults.borrow_mut().begin(number, kind, action, call);
        if kind == LinkFault::Reset {
            self.for_each_relay(|relay| {
                if self.faults.borrow_mut().hit_link(relay.link(), kind) {
                    relay.reset();
                }
            });
        }
        self.wake();
    }

    /// Makes a fault of one request hit each request that passes its filter.
    pub(crate) fn repeat_fault(&self, number: u32) {
        self.faults.borrow_mut().repeat(number);
    }

    pub(crate) fn hits(&self, number: u32) -> u64 {
        self.faults.borrow().hits(number)
    }

    pub(crate) fn is_fault_over(&self, number: u32) -> bool {
        self.faults.borrow().is_over(number)
    }

    pub(crate) fn end_fault(&self, number: u32) -> Effect {
        self.wake();
        self.fault_ended.notify_waiters();
        self.faults.borrow_mut().end(number)
    }

    /// Discards the requests of a killed process that the proxy was holding. It is as if the process had not got so
    /// far.
    pub(crate) fn note_kill(&self, process: &Rc<Owner>) {
        self.for_each_relay(|relay| {
            if Rc::ptr_eq(&relay.link().client, process) {
                relay.discard_held_requests();
            }
        });
    }

    /// Returns a sentence with the names of the requests that a trigger would count if it had no `name`, or nothing.
    pub(crate) fn other_names(&self, trigger: &ApplicationTrigger) -> String {
        let ApplicationTrigger::Request(trigger) = trigger else { return String::new() };
        let filter = RequestFilter { name: None, ..trigger.filter.clone() };
        let log = self.log.borrow();
        let calls = log.calls.iter().filter(|call| filter.accepts(call.labels()));
        let names = BTreeSet::from_iter(calls.map(|call| &*call.request.name));
        match names.is_empty() {
            true => String::new(),
            false => format!(". The requests were: {}", Vec::from_iter(names.into_iter().take(NAMES_MAX)).join(", ")),
        }
    }

    /// Makes every connection look at its faults and its held data again.
    pub(crate) fn wake(&self) {
        self.for_each_relay(|_| {});
    }

    fn for_each_relay(&self, mut act: impl FnMut(&mut Relay)) {
        let relays: Vec<_> = self.relays.borrow().iter().filter_map(Weak::upgrade).collect();
        for relay in relays {
            let relay = &mut *relay.borrow_mut();
            act(relay);
            relay.waker.wake_by_ref();
        }
    }

    fn add_relay(&self, link: Link, network: Rc<dyn Network>) -> Rc<RefCell<Relay>> {
        let number = self.connections.replace(self.connections.get() + 1);
        let relay = Rc::new(RefCell::new(Relay::new(link, number, network)));
        let mut relays = self.relays.borrow_mut();
        relays.retain(|relay| relay.strong_count() > 0);
        relays.push(Rc::downgrade(&relay));
        relay
    }

    fn now(&self) -> Time {
        self.interceptor.recorder.now()
    }
}

impl Link {
    /// Waits until no partition keeps the client from connecting.
    pub async fn reachable(&self) {
        while self.links.faults.borrow_mut().hit_link(self, LinkFault::Partition) {
            self.links.fault_ended.notified().await;
        }
    }

    pub fn is_server_running(&self) -> bool {
        self.server.child.borrow().is_some()
    }

    fn labels<'a>(&'a self, name: &'a str) -> RequestLabels<'a> {
        let Self { client, server, .. } = self;
        RequestLabels { client: [&client.name, &client.group], server: [&server.name, &server.group], name }
    }

    fn peers(&self) -> [Peer; 2] {
        [&self.client, &self.server].map(|owner| Peer { process: owner.name.clone(), group: owner.group.clone() })
    }
}
