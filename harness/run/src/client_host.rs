//! Abstracts where clients run: on simulated machines, or in this process against a real cluster.

use std::rc::Rc;

use ferret_sim::{LocalBoxFuture, MachineId, SimPlatform, World};
use warren_platform::{NodeId, Platform};

/// An environment that runs clients. It passes each client a platform at startup.
pub trait ClientHost {
    type Platform: Platform;

    /// Adds a client, and starts it.
    fn add(&self, name: &str, boot: impl Fn(Self::Platform) -> LocalBoxFuture<'static, ()> + 'static) -> MachineId;

    /// Returns a function that maps a node to the `host:port` that this client uses to connect to it.
    fn client_addresses(&self, client: u32) -> Rc<dyn Fn(NodeId) -> String>;

    /// Drops all further traffic of a client without closing its connections.
    fn unplug(client: &Self::Platform);
}

impl ClientHost for World {
    type Platform = SimPlatform;

    fn add(&self, name: &str, boot: impl Fn(SimPlatform) -> LocalBoxFuture<'static, ()> + 'static) -> MachineId {
        self.add_client(name, boot)
    }

    fn client_addresses(&self, _client: u32) -> Rc<dyn Fn(NodeId) -> String> {
        Rc::new(crate::client_address)
    }

    fn unplug(client: &SimPlatform) {
        client.unplug();
    }
}

/// Runs clients on simulated machines. All simulated runs use this one type, so that the clients are compiled once.
pub(crate) struct SimClientHost<'a> {
    pub world: &'a World,
    /// Returns the `host:port` at which the clients reach a node.
    pub address: Rc<dyn Fn(NodeId) -> String>,
}

impl<'a> SimClientHost<'a> {
    /// The clients connect to the nodes without a proxy.
    pub fn direct(world: &'a World) -> Self {
        Self { world, address: Rc::new(crate::client_address) }
    }
}

impl ClientHost for SimClientHost<'_> {
    type Platform = SimPlatform;

    fn add(&self, name: &str, boot: impl Fn(SimPlatform) -> LocalBoxFuture<'static, ()> + 'static) -> MachineId {
        self.world.add_client(name, boot)
    }

    fn client_addresses(&self, _client: u32) -> Rc<dyn Fn(NodeId) -> String> {
        Rc::clone(&self.address)
    }

    fn unplug(client: &SimPlatform) {
        client.unplug();
    }
}
