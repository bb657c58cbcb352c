//! Gives the processes their host names, and routes their connections to the usual ports of the nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    rc::Rc,
};

use ferret_app::{AMQP_PORTS, HostTable, Resolver, node_address};
use ferret_supervisor::ConnectionId;
use warren_platform::NodeId;

use super::{Ports, Programs, Route};

/// The node behind each address. `localhost` has the first.
pub(super) type NodeAddresses = BTreeMap<IpAddr, NodeId>;

struct SupervisedResolver(Rc<Programs>);

impl Programs {
    pub fn resolver(self: &Rc<Self>, nodes: impl Iterator<Item = NodeId>) -> Rc<dyn Resolver> {
        let local = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()].map(|ip| (ip, NodeId(1)));
        self.state.borrow_mut().nodes =
            nodes.map(|node| (node_address(node).into(), node)).chain(local).collect::<BTreeMap<_, _>>();
        Rc::new(SupervisedResolver(Rc::clone(self)))
    }

    /// Returns the route of a connection to a node's usual port. That is the route of the client's own `AMQP_URLS`.
    pub(super) fn route_by_address(&self, id: ConnectionId, ports: &Ports) -> Option<Route> {
        let dial = self.call(|supervisor| supervisor.dial(id))?;
        let state = self.state.borrow();
        let node = *state.nodes.get(&dial.server.ip())?;
        let client = state.processes.get(&dial.client).filter(|it| it.is_of_scenario);
        let ports = ports.borrow();
        let mut to_node = ports.values().filter(|route| route.node == node);
        // The first ports are those of setup commands, probes and checks.
        let route = match client {
            Some(process) => to_node.rfind(|route| route.proxy.name() == process.launch.name),
            None => to_node.next(),
        }?;
        if dial.server.ip() == node_address(node) && AMQP_PORTS.contains(&dial.server.port()) {
            route.proxy.note_host_name();
        }
        Some(route.clone())
    }
}

impl Resolver for SupervisedResolver {
    fn set(&self, table: &HostTable) {
        let HostTable { addresses, names, overrides, forwarded } = table.clone();
        let ports = AMQP_PORTS.iter().chain(&self.0.http_ports);
        let with_ports = |&ip: &IpAddr| ports.clone().map(move |port| SocketAddr::new(ip, *port));
        let bridged = self.0.state.borrow().nodes.keys().flat_map(with_ports).collect::<BTreeSet<_>>();
        let table = ferret_supervisor::HostTable { addresses, names, overrides, bridged, forwarded };
        self.0.call(|supervisor| supervisor.set_hosts(table));
    }

    fn lookups(&self, process: &str) -> u64 {
        self.0.call(|supervisor| supervisor.lookups(process)).all
    }

    fn failed_lookups(&self, process: &str) -> u64 {
        self.0.call(|supervisor| supervisor.lookups(process)).failed
    }
}
