//! The host names of a run, and the faults that change them.
//!
//! In virtual time, each process and each node has an address, and a [`Resolver`] gives the names to the programs. A
//! live run has no resolver, so [`localize`] replaces the names in each command's variables and arguments.

mod localize;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    rc::Rc,
};

use ferret_scenario::{
    Cluster, Scenario,
    application::{Application, Machine, ProcessAction, ProcessFault},
    environment::Variables,
};
use warren_platform::NodeId;

use crate::Launch;

/// The usual ports of AMQP, without and with TLS.
pub const AMQP_PORTS: [u16; 2] = [5672, 5671];
/// Refuses every connection.
const UNUSED_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 77, 0, 254);
/// The address of the first process. Those of the others follow, without the last bytes 0 and 255.
const FIRST_PROCESS: Ipv4Addr = Ipv4Addr::new(127, 77, 1, 1);
const ADDRESSES_PER_BLOCK: u32 = 254;

type Names = BTreeMap<String, Vec<Ipv4Addr>>;

/// The names and addresses that programs see.
#[derive(Clone, Default)]
pub struct HostTable {
    /// The address of the commands with each name.
    pub addresses: BTreeMap<String, Ipv4Addr>,
    pub names: Names,
    /// For each process: entries that replace those of `names`. One without addresses does not resolve.
    pub overrides: BTreeMap<String, Names>,
    /// The server behind each of these ports of 127.0.0.1.
    pub forwarded: BTreeMap<u16, SocketAddr>,
}

/// The part of a host that resolves names for its programs.
pub trait Resolver {
    fn set(&self, table: &HostTable);

    /// Returns how many names the process has looked up, in all its lives.
    fn lookups(&self, process: &str) -> u64;

    /// Returns how many of those lookups have failed because of a fault.
    fn failed_lookups(&self, process: &str) -> u64;
}

pub fn node_address(node: NodeId) -> Ipv4Addr {
    Ipv4Addr::new(127, 77, 0, node.0 as u8)
}

pub(crate) struct HostNames {
    resolver: Option<Rc<dyn Resolver>>,
    application: Application,
    cluster: Cluster,
    machines: BTreeMap<String, Vec<Machine>>,
    /// Has no overrides.
    table: RefCell<HostTable>,
    /// By fault number, so a later step wins.
    faults: RefCell<BTreeMap<u32, DnsFault>>,
}

struct DnsFault {
    processes: Vec<String>,
    names: Names,
    /// Whether the other names still resolve, so that only failed lookups are an effect.
    fails_one_name: bool,
    hits_before: u64,
}

impl HostNames {
    pub fn new(scenario: &Scenario, resolver: Option<Rc<dyn Resolver>>) -> Rc<Self> {
        let application = scenario.application.clone();
        let mut addresses = BTreeMap::new();
        let instances =
            application.processes.iter().flat_map(|it| it.instances().into_iter().map(move |one| (it, one)));
        for (index, (group, process)) in (0..).zip(instances) {
            let offset = index / ADDRESSES_PER_BLOCK * 256 + index % ADDRESSES_PER_BLOCK;
            let address = Ipv4Addr::from_bits(FIRST_PROCESS.to_bits() + offset);
            // A setup command and a probe have the group's name.
            addresses.entry(group.name.clone()).or_insert(address);
            addresses.insert(process, address);
        }
        let hosts = Self {
            resolver,
            machines: application.host_names(scenario.cluster),
            application,
            cluster: scenario.cluster,
            table: HostTable { addresses, ..HostTable::default() }.into(),
            faults: RefCell::default(),
        };
        let names = hosts
            .machines
            .iter()
            .map(|(name, machines)| (name.clone(), hosts.addresses(machines)))
            .collect::<BTreeMap<_, _>>();
        hosts.table.borrow_mut().names = names;
        hosts.publish();
        Rc::new(hosts)
    }

    /// Returns whether each process has its own address, so that it can listen on a usual port.
    pub fn has_addresses(&self) -> bool {
        self.resolver.is_some()
    }

    /// Returns the address on which a command with this name should listen.
    pub fn listening_address(&self, command: &str) -> Ipv4Addr {
        let own = self.table.borrow().addresses.get(command).copied();
        own.filter(|_| self.has_addresses()).unwrap_or(Ipv4Addr::LOCALHOST)
    }

    /// Without a resolver, replaces the host names in the command by the real addresses in Ferret's `variables`.
    pub fn adapt(&self, launch: &mut Launch, variables: &Variables) {
        if !self.has_addresses() {
            localize::localize(launch, variables, &self.application, &self.machines);
        }
    }

    /// Makes the port `public` of 127.0.0.1 lead to `port` of the process.
    pub fn forward(&self, public: u16, process: &str, port: u16) {
        let address = self.listening_address(process);
        self.table.borrow_mut().forwarded.insert(public, (address, port).into());
        self.publish();
    }

    /// The process `new` shares the address of `old`, as it would behind a load balancer.
    pub fn add_replacement(&self, old: &str, new: &str) {
        let address = self.table.borrow().addresses.get(old).copied();
        self.table.borrow_mut().addresses.extend(address.map(|address| (new.to_owned(), address)));
        self.publish();
    }

    pub fn begin_fault(&self, fault: u32, action: &ProcessAction, processes: Vec<String>) {
        let addresses = match action.fault {
            ProcessFault::ChangeDns => self.addresses(&self.application.machines(&action.dns.to, self.cluster)),
            _ => Vec::new(),
        };
        let is_affected = |name: &&String| action.dns.host.as_ref().is_none_or(|host| host == *name);
        let names = self
            .machines
            .keys()
            .filter(is_affected)
            .map(|name| (name.clone(), addresses.clone()))
            .collect::<BTreeMap<_, _>>();
        let fails_one_name = action.fault == ProcessFault::FailDns && action.dns.host.is_some();
        let mut begun = DnsFault { processes, names, fails_one_name, hits_before: 0 };
        begun.hits_before = self.hits(&begun);
        self.faults.borrow_mut().insert(fault, begun);
        self.publish();
    }

    /// Returns the number of lookups that the fault has affected.
    pub fn end_fault(&self, fault: u32) -> u64 {
        let Some(ended) = self.faults.borrow_mut().remove(&fault) else { return 0 };
        self.publish();
        self.hits(&ended) - ended.hits_before
    }

    /// Returns how many lookups of the kind that the fault affects its processes have made since the run began.
    fn hits(&self, fault: &DnsFault) -> u64 {
        let Some(resolver) = &self.resolver else { return 0 };
        let of_process = |process: &String| match fault.fails_one_name {
            true => resolver.failed_lookups(process),
            false => resolver.lookups(process),
        };
        fault.processes.iter().map(of_process).sum()
    }

    fn addresses(&self, machines: &[Machine]) -> Vec<Ipv4Addr> {
        let address = |machine: &Machine| match machine {
            Machine::Node(node) => node_address(*node),
            Machine::Process(name) => self.table.borrow().addresses.get(name).copied().unwrap_or(UNUSED_ADDRESS),
        };
        if machines.is_empty() { vec![UNUSED_ADDRESS] } else { machines.iter().map(address).collect() }
    }

    fn publish(&self) {
        let Some(resolver) = &self.resolver else { return };
        let mut table = self.table.borrow().clone();
        for DnsFault { processes, names, .. } in self.faults.borrow().values() {
            for process in processes {
                let overrides = table.overrides.entry(process.clone()).or_default();
                for (name, addresses) in names {
                    // A name without addresses fails to resolve. A later `change-dns` must not end that failure.
                    if overrides.get(name).is_none_or(|earlier| !earlier.is_empty()) {
                        overrides.insert(name.clone(), addresses.clone());
                    }
                }
            }
        }
        resolver.set(&table);
    }
}
